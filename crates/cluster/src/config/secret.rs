//! Loads the peer secret from its file, and a second one that is accepted too while the secret is being changed.

use super::user_secret::UserSecret;
use super::{Config, NodeConfig, secret_file};
use ringfort_wire::PeerSecret;
use ringfort_wire::secret::SECRET_BYTES_MAX;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// What the file of the second secret adds to the name of the first. A config key instead would have to come and go with
/// each change of the secret.
pub(super) const ALSO_EXTENSION: &str = "also";

impl Config {
    /// The file of the peer secret: the one that the config names, or else the one that this user's `up` has made.
    pub fn peer_secret_path(&self) -> Option<PathBuf> {
        self.cluster.peer_secret_file.clone().or_else(|| self.user_secret().find())
    }

    /// The secret that this user's processes share if the config names none.
    pub fn user_secret(&self) -> UserSecret {
        UserSecret::new(&self.cluster.name, self.nodes.iter().map(NodeConfig::advertised_peer))
    }

    /// Reads the peer secret, and the second one if there is a file for it. Returns `None` if the config names
    /// none, and no node or proxy of this user has made one.
    ///
    /// # Errors
    /// A file is unreadable or accessible to all users, or a secret is too short or too long.
    pub fn load_peer_secret(&self) -> anyhow::Result<Option<PeerSecret>> {
        match &self.cluster.peer_secret_file {
            Some(path) => read(path).map(Some),
            None => self.user_secret().load(),
        }
    }

    /// Like [`Self::load_peer_secret`], but makes the user's secret if there is none.
    ///
    /// # Errors
    /// Also if the user has no private folder.
    pub fn load_or_make_peer_secret(&self) -> anyhow::Result<PeerSecret> {
        match self.load_peer_secret()? {
            Some(secret) => Ok(secret),
            // Without addresses, because only `up` may record them.
            None => Ok(read(&UserSecret::new(&self.cluster.name, []).make()?)?.optional()),
        }
    }
}

/// Reads a peer secret from its file, and the second one from the file beside it.
pub fn read(path: &Path) -> anyhow::Result<PeerSecret> {
    let secret = read_one(path, "peer_secret_file")?;
    let also = path.with_added_extension(ALSO_EXTENSION);
    // An empty file counts as none, because Compose needs a file for each secret that it mounts.
    // After any other error than a missing file, reading fails too and says why.
    if also.metadata().map_or_else(|error| error.kind() == ErrorKind::NotFound, |file| file.len() == 0) {
        return Ok(secret);
    }
    let second = read_one(&also, "beside peer_secret_file")?;
    ringfort_net::event!(INFO, file = %also.display(), "a second peer secret is accepted: remove it once no process uses it");
    Ok(secret.accepting(second))
}

fn read_one(path: &Path, key: &str) -> anyhow::Result<PeerSecret> {
    let bytes = secret_file::read(path, "the peer secret", key, SECRET_BYTES_MAX)?;
    PeerSecret::new(&bytes).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_bad_secret_file_is_one_line_that_says_what_to_do() {
        let folder = ringfort_testing::TempFolder::new();
        let path = folder.join("secret");
        let written = |text: &str, mode: u32| {
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            read(&path).map(|_| ()).map_err(|error| error.to_string())
        };
        let shown = path.display();
        assert_eq!(written("0123456789abcdef\n", 0o640), Ok(()));
        assert_eq!(
            written("0123456789abcdef\n", 0o644).unwrap_err(),
            format!(
                "the peer secret {shown} is open to everyone on this machine (mode 644): chmod o-rwx {shown}, and make \
                 a new one if somebody else may have read it; in a container, mount it read-only instead"
            )
        );
        let short = written("secret\n", 0o600).unwrap_err();
        assert!(
            short.starts_with(&format!("{shown}: the peer secret has 6 bytes: use 16 to 4096")),
            "{short}"
        );
        assert!(written(&"x".repeat(SECRET_BYTES_MAX + 2), 0o600).is_err());
        assert_eq!(written(&format!("{}\r\n", "x".repeat(SECRET_BYTES_MAX)), 0o600), Ok(()));
        fs::write(folder.join("secret.also"), "").unwrap();
        assert_eq!(written("0123456789abcdef", 0o440), Ok(()), "an empty second file is none");
        fs::write(folder.join("secret.also"), "short").unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("secret.also"));
        // A link to itself is inaccessible even to root.
        fs::remove_file(folder.join("secret.also")).unwrap();
        std::os::unix::fs::symlink("secret.also", folder.join("secret.also")).unwrap();
        let inaccessible = read(&path).unwrap_err().to_string();
        assert!(
            inaccessible.contains("secret.also (beside peer_secret_file) cannot be read"),
            "{inaccessible}"
        );
        let missing = read(&folder.join("none")).unwrap_err().to_string();
        assert!(
            missing.ends_with("(peer_secret_file) cannot be read: no such file or directory"),
            "{missing}"
        );
    }
}
