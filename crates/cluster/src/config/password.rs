//! The key `password_file`, which gives the user `default` a password while it has none.

use super::{Config, secret_file};
use ringfort_wire::acl::{DEFAULT_USER, Request};
use ringfort_wire::{ClusterMap, MetaChange};

/// Most bytes of the password, as for `requirepass`.
const PASSWORD_BYTES_MAX: usize = 512;

impl Config {
    /// Reads the first password, without a final newline. Returns `None` if the config names no file.
    ///
    /// # Errors
    /// The file is unreadable or accessible to all users, or does not hold one line of text.
    pub fn load_password(&self) -> anyhow::Result<Option<String>> {
        let Some(path) = self.cluster.password_file.as_deref() else { return Ok(None) };
        let bytes = secret_file::read(path, "the password", "password_file", PASSWORD_BYTES_MAX)?;
        let password = parse(&bytes).ok_or_else(|| {
            anyhow::anyhow!(
                "{}: a password file has one line of 1 to {PASSWORD_BYTES_MAX} bytes of UTF-8",
                path.display()
            )
        })?;
        Ok(Some(password.to_owned()))
    }
}

/// Returns the change that gives `default` this password and keeps its rights, if `map` asks for none. It is a
/// compare-and-set, so it never replaces a password that `map` does not show yet.
///
/// # Errors
/// The text of the error reply.
pub fn closing_change(map: &ClusterMap, password: &str) -> Result<Option<MetaChange>, String> {
    let rule = format!(">{password}");
    let change = || Request::set(DEFAULT_USER.as_bytes(), [rule.as_bytes()].into_iter())?.to_change(map);
    map.is_open().then(|| change().map(MetaChange::Users)).transpose()
}

fn parse(bytes: &[u8]) -> Option<&str> {
    let mut lines = str::from_utf8(bytes).ok()?.lines();
    // An empty password would leave the cluster open.
    lines.next().filter(|line| (1..=PASSWORD_BYTES_MAX).contains(&line.len()) && lines.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_password_is_one_line_that_is_not_empty() {
        for good in ["a b", "a b\n", "a b\r\n"] {
            assert_eq!(parse(good.as_bytes()), Some("a b"));
        }
        for bad in [&b""[..], b"\n", b"a\nb", b"\xff", &[b'x'; PASSWORD_BYTES_MAX + 1]] {
            assert_eq!(parse(bad), None);
        }
    }

    #[test]
    fn the_key_is_written_again_and_all_nodes_must_agree_on_having_it() {
        let with = |path: &str| {
            let text = crate::config::LOCAL_TOML
                .replace("password_file = \"\"", &format!("password_file = {path:?}"));
            Config::parse(&text, "x.toml").unwrap()
        };
        let config = with("/a");
        assert_eq!(config.cluster.password_file.as_deref(), Some(Path::new("/a")));
        assert_eq!(Config::parse(&config.to_toml(), "written").unwrap(), config);
        assert!(config.hash() == with("/b").hash() && config.hash() != with("").hash());
    }
}
