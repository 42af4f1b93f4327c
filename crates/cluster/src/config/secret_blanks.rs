//! Warns of invisible characters around a password or a peer secret. They are part of it, and must stay so: running
//! clusters rely on them.

use super::{Config, secret, secret_file};
use ringfort_wire::secret::SECRET_BYTES_MAX;
use std::path::Path;

impl Config {
    /// Returns a warning for each such file. One that cannot be read is left to the code that needs it.
    pub fn secret_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        // A pipe can be read only once.
        if let Some(path) = self.cluster.password_file.as_deref().filter(|path| path.is_file())
            && let Ok(Some(password)) = self.load_password()
            && let Some(flaw) = flaw(&password)
        {
            warnings.push(format!(
                "the password in {} {flaw}, which clients must send too: remove it before the cluster has it, or later \
                 change the password with ACL SETUSER",
                path.display()
            ));
        }
        if let Some(path) = &self.cluster.peer_secret_file {
            warnings.extend(of_peer_secret(path));
            warnings.extend(of_peer_secret(&path.with_added_extension(secret::ALSO_EXTENSION)));
        }
        warnings
    }
}

fn of_peer_secret(path: &Path) -> Option<String> {
    let bytes = path.is_file().then(|| secret_file::read(path, "", "", SECRET_BYTES_MAX))?.ok()?;
    // Random bytes may end in anything.
    let text = str::from_utf8(&bytes).ok()?;
    let text = text.strip_suffix('\n').unwrap_or(text);
    let flaw = flaw(text.strip_suffix('\r').unwrap_or(text))?;
    Some(format!(
        "the peer secret in {} {flaw}, which is part of the secret: every machine needs exactly this file",
        path.display()
    ))
}

/// Describes an invisible character at either end, and shows nothing else of the secret.
fn flaw(secret: &str) -> Option<String> {
    let name = |character: char| match character {
        '\n' => Some("a blank line"),
        '\r' => Some("a blank (a carriage return)"),
        '\u{feff}' => Some("a byte order mark"),
        '\u{200b}' => Some("a zero-width space"),
        _ => character.is_whitespace().then_some("a blank"),
    };
    let at_end = secret.chars().next_back().and_then(name).map(|name| format!("ends with {name}"));
    at_end.or_else(|| secret.chars().next().and_then(name).map(|name| format!("begins with {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn blanks_around_a_secret_are_kept_and_named() {
        let folder = ringfort_testing::TempFolder::new();
        let text = crate::config::LOCAL_TOML.replace("_file = \"\"", "_file = \"secret\"");
        let config = Config::load(&folder.write("x.toml", &text)).unwrap();
        // A peer secret drops a lone CR, and a password with a second line is refused.
        for (form, count) in
            [("S", 0), ("S\r\n", 0), ("S\r", 1), ("S\n\n", 1), ("S\t", 2), ("\u{feff}S", 2), ("S \n", 2)]
        {
            let path = folder.write("secret", &form.replace('S', "01234567 89abcdef"));
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
            let warnings = config.secret_warnings();
            assert!(
                warnings.len() == count && !warnings.concat().contains("abcdef"),
                "{form:?}: {warnings:?}"
            );
        }
        assert_eq!(config.load_password().unwrap().unwrap(), "01234567 89abcdef ");
    }
}
