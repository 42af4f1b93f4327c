//! What `--at` and `--target` take in every tool: `HOST:PORT`, or a URL, which may also ask for TLS and give a login.

use crate::login::Login;
use crate::tls::{Flags, TlsError};
use crate::url::{Url, UrlError};

/// Why the servers of a command line cannot be used. No text shows a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// A URL is malformed.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// A file of the TLS flags is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The tool would act on other databases than the one that is named.
    #[error("the URL names a database, but this tool cannot be limited to it: leave out the path")]
    Database,
    /// A process has one login, which must not reach a server that it was not meant for.
    #[error("the addresses differ in their login or in TLS: give all the same")]
    Mixed,
    /// The user or the password is binary.
    #[error("the login of the URL is not UTF-8: write % as %25")]
    Encoding,
}

/// Replaces each of `targets` by its `HOST:PORT`, and makes the process connect as they and `tls` ask.
///
/// # Errors
/// See [`TargetError`].
pub fn install_targets(targets: Vec<&mut String>, tls: &Flags) -> Result<(), TargetError> {
    let url = reduce_to_addresses(targets)?;
    if let Some(login) = login_of(&url)? {
        login.install();
    }
    let mut flags = tls.clone();
    flags.tls |= url.is_tls;
    Ok(flags.install(None)?)
}

/// Whether `text` is meant as a URL, even a mistyped one, and so must not appear in an error.
pub fn is_url(text: &str) -> bool {
    text.contains(['/', '@'])
}

pub(crate) fn parse(target: &str) -> Result<Url, UrlError> {
    if is_url(target) { Url::parse(target) } else { Ok(Url { address: target.to_owned(), ..Url::default() }) }
}

pub(crate) fn login_of(url: &Url) -> Result<Option<Login>, TargetError> {
    Login::of_url(url).map_err(|_| TargetError::Encoding)
}

/// Returns what the targets have in common.
fn reduce_to_addresses(targets: Vec<&mut String>) -> Result<Url, TargetError> {
    let mut previous: Option<Url> = None;
    for target in targets {
        let url = parse(target)?;
        // Applications' URLs end in /0 by habit.
        if url.database.is_some_and(|database| database != 0) {
            return Err(TargetError::Database);
        }
        if previous.is_some_and(|other| {
            other.is_tls != url.is_tls || other.user != url.user || other.password != url.password
        }) {
            return Err(TargetError::Mixed);
        }
        target.clone_from(&url.address);
        previous = Some(url);
    }
    Ok(previous.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_become_addresses_if_they_agree() {
        for (line, expected) in [
            ("a:1 redis://b valkey://[::1]:3/0", Ok("a:1 b:6379 [::1]:3")),
            ("rediss://u:p@a:1 rediss://u:p@b:2", Ok("a:1 b:2")),
            ("redis://:p@a:1 b:2", Err(TargetError::Mixed)),
            ("a:1 rediss://b:2", Err(TargetError::Mixed)),
            ("redis://a:1/3", Err(TargetError::Database)),
            ("u:p@a:1", Err(UrlError::Scheme.into())),
        ] {
            let mut targets: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let outcome = reduce_to_addresses(targets.iter_mut().collect());
            assert_eq!(outcome.map(|_| targets.join(" ")), expected.map(str::to_owned), "{line}");
        }
    }
}
