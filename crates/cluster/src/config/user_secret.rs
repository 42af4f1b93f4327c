//! The peer secret that a user's processes share if the config names none, so that other users of the machine cannot reach
//! the peer ports.
//!
//! Nodes, proxies and tools have only the config in common, or a copy of it. So the secret is kept in a folder of the user:
//!
//! | file | content |
//! | --- | --- |
//! | `CLUSTER.secret` | the secret |
//! | `CLUSTER@ADDRESS` | nothing; it shows that `up` has run a node of this cluster at this peer address |
//!
//! A cluster with a file of the second kind has always had the secret. For any other it is
//! [optional](ringfort_wire::PeerSecret::optional). Only `up` writes those files, because 0.6.0 takes the secret if it finds
//! one: a node that went back to that version would be shut out by those that have never left it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ringfort_wire::PeerSecret;
use rustix::process::geteuid;

use super::reason;
use super::secret::read;

/// The permission bits that let the group or other users write.
const OTHERS_WRITE: u32 = 0o022;
/// The folder that the packaged units share. They have no writable home, and each has a `/tmp` of its own.
const UNITS_FOLDER: &str = "/var/lib/ringfort-secrets";

/// Where the peer secret of one cluster may be.
pub struct UserSecret {
    /// In order of preference.
    folders: Vec<PathBuf>,
    cluster: String,
    peers: Vec<String>,
}

impl UserSecret {
    /// Describes the secret of the cluster with this name and these peer addresses.
    pub fn new(cluster: &str, peers: impl IntoIterator<Item = String>) -> Self {
        Self { folders: folders(), cluster: cluster.to_owned(), peers: peers.into_iter().collect() }
    }

    /// Returns the file of the secret, if this user's `up` has run the cluster.
    pub(super) fn find(&self) -> Option<PathBuf> {
        self.folder_of_up().map(|folder| self.secret_path(folder))
    }

    /// Reads the secret, if a process of this user has made one.
    ///
    /// # Errors
    /// The file of the secret is unreadable or accessible to all users, or the secret is too short or too long.
    pub fn load(&self) -> anyhow::Result<Option<PeerSecret>> {
        if let Some(path) = self.find() {
            return read(&path).map(Some);
        }
        let path = self.folders_with_secret().next().map(|folder| self.secret_path(folder));
        path.map(|path| read(&path).map(PeerSecret::optional)).transpose()
    }

    /// Makes the secret unless it exists, and records that `up` runs nodes at the peer addresses. Returns its file.
    ///
    /// # Errors
    /// None of the folders can be used. The message says why for each.
    pub fn make(&self) -> anyhow::Result<PathBuf> {
        let mut failures = Vec::new();
        for folder in self.folder_of_up().into_iter().chain(self.folders_with_secret()).chain(&self.folders) {
            match self.make_in(folder) {
                Ok(path) => return Ok(path),
                Err(error) => failures.push(format!("{}: {}", folder.display(), reason(&error))),
            }
        }
        anyhow::bail!(
            "there is no private folder for a peer secret ({}): name one in XDG_STATE_HOME, or set peer_secret_file",
            failures.join("; ")
        )
    }

    fn folder_of_up(&self) -> Option<&PathBuf> {
        self.folders_with_secret().find(|folder| self.peer_paths(folder).any(|path| path.exists()))
    }

    fn folders_with_secret(&self) -> impl Iterator<Item = &PathBuf> {
        // A name that a server has sent must not lead out of the folder.
        self.folders.iter().filter(|folder| {
            !self.cluster.contains('/') && check_private(folder).is_ok() && self.secret_path(folder).exists()
        })
    }

    fn make_in(&self, folder: &Path) -> io::Result<PathBuf> {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        check_private(folder)?;
        let path = self.secret_path(folder);
        if !path.exists() {
            write_random(&path)?;
        }
        for peer in self.peer_paths(folder).filter(|peer| !peer.exists()) {
            File::options().create(true).append(true).mode(0o600).open(peer)?;
        }
        Ok(path)
    }

    fn secret_path(&self, folder: &Path) -> PathBuf {
        folder.join(format!("{}.secret", self.cluster))
    }

    fn peer_paths(&self, folder: &Path) -> impl Iterator<Item = PathBuf> {
        self.peers.iter().map(move |peer| folder.join(format!("{}@{peer}", self.cluster)))
    }
}

fn folders() -> Vec<PathBuf> {
    let user = geteuid().as_raw();
    // Under `sudo`, HOME may be another user's. A service often has none.
    let home = std::env::home_dir().filter(|home| home.metadata().is_ok_and(|home| home.uid() == user));
    let states =
        [std::env::var_os("XDG_STATE_HOME").map(PathBuf::from), home.map(|home| home.join(".local/state"))];
    let states = states.into_iter().flatten().filter(|state| state.is_absolute());
    let of_units = Some(PathBuf::from(UNITS_FOLDER)).filter(|folder| check_private(folder).is_ok());
    // Not TMPDIR, which differs between the sessions of one user.
    let temporary = format!("/tmp/ringfort-{user}").into();
    states.map(|state| state.join("ringfort")).chain(of_units).chain([temporary]).collect()
}

/// Refuses a folder in which another user could have put a secret, and a symbolic link, which could be redirected.
fn check_private(folder: &Path) -> io::Result<()> {
    let metadata = folder.symlink_metadata()?;
    if metadata.is_dir() && metadata.uid() == geteuid().as_raw() && metadata.mode() & OTHERS_WRITE == 0 {
        Ok(())
    } else {
        Err(io::Error::other("it is a link, or another user can write to it"))
    }
}

/// Creates `path` with a random secret. Of two processes that do this at once, both end up with the first one's.
fn write_random(path: &Path) -> io::Result<()> {
    let secret: String = ringfort_net::peer::nonce()?.iter().map(|byte| format!("{byte:02x}")).collect();
    let temporary = path.with_added_extension(format!("{:016x}", ringfort_net::system::random()));
    let mut file = File::options().create_new(true).write(true).mode(0o600).open(&temporary)?;
    // Unlike a renaming, a link never replaces a secret that is in use.
    let linked = writeln!(file, "{secret}")
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::hard_link(&temporary, path));
    fs::remove_file(&temporary)?;
    linked.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_testing::TempFolder;
    use std::os::unix::fs::PermissionsExt as _;

    fn secret(folders: &[PathBuf], cluster: &str, peers: &[&str]) -> UserSecret {
        let peers = peers.iter().map(|peer| (*peer).to_owned());
        UserSecret { folders: folders.to_vec(), ..UserSecret::new(cluster, peers) }
    }

    #[test]
    fn a_config_gets_the_secret_by_its_name_and_any_one_address() {
        let home = TempFolder::new();
        let folders = [home.join("state/ringfort")];
        assert_eq!(secret(&folders, "a", &["h:1"]).find(), None);
        let path = secret(&folders, "a", &["h:1", "h:2"]).make().unwrap();
        let first = fs::read(&path).unwrap();
        assert_eq!(secret(&folders, "a", &["h:3", "h:2"]).find().as_ref(), Some(&path));
        assert_eq!(secret(&folders, "a", &["h:3"]).find(), None);
        assert_eq!(secret(&folders, "b", &["h:1"]).find(), None);
        assert_eq!(secret(&folders, "../ringfort/a", &["h:1"]).find(), None);
        assert_eq!(fs::read(secret(&folders, "a", &["h:3"]).make().unwrap()).unwrap(), first);
        write_random(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), first, "the loser of a race replaces nothing");
        assert_ne!(fs::read(secret(&folders, "b", &["h:1"]).make().unwrap()).unwrap(), first);
    }

    #[test]
    fn a_secret_is_found_in_any_folder_and_optional_until_up_has_run_the_cluster() {
        let home = TempFolder::new();
        let folders = ["first", "second"].map(|name| home.join(name));
        let is_required = || secret(&folders, "a", &["h:1"]).load().unwrap().map(|it| it.is_required());
        assert_eq!(is_required(), None);
        let path = secret(&folders[1..], "a", &[]).make().unwrap();
        assert_eq!(is_required(), Some(false));
        assert_eq!(secret(&folders, "a", &["h:1"]).make().unwrap(), path);
        assert_eq!(is_required(), Some(true));
    }

    #[test]
    fn a_folder_that_others_could_have_filled_is_passed_over() {
        let home = TempFolder::new();
        let folders = ["open", "link", "file/below", "own"].map(|name| home.join(name));
        for planted in [folders[0].clone(), home.join("target")] {
            secret(&[planted], "a", &["h:1"]).make().unwrap();
        }
        fs::set_permissions(&folders[0], fs::Permissions::from_mode(0o777)).unwrap();
        std::os::unix::fs::symlink("target", &folders[1]).unwrap();
        home.write("file", "");
        assert_eq!(secret(&folders, "a", &["h:1"]).find(), None);
        let refusal = secret(&folders[..3], "a", &["h:1"]).make().unwrap_err().to_string();
        assert!(
            refusal.contains("another user can write") && refusal.ends_with("peer_secret_file"),
            "{refusal}"
        );
        assert_eq!(secret(&folders, "a", &["h:1"]).make().unwrap(), folders[3].join("a.secret"));
    }
}
