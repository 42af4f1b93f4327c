//! Parses the URL of a source. No error and no `Debug` output shows any part of it that may be a password.

use std::ffi::OsStr;
use std::path::Path;

use ringfort_client::{Url, UrlError};

/// Parses a source. Returns `None` if it is a file.
///
/// # Errors
/// The text is a malformed URL.
pub(super) fn parse(source: &OsStr) -> anyhow::Result<Option<Url>> {
    let text = source.to_string_lossy();
    match Url::parse(&text) {
        // The error about a missing file would show the text, which may be a mistyped URL.
        Err(UrlError::Scheme) if text.contains([':', '@']) && !Path::new(source).exists() => {
            anyhow::bail!("the source is neither a file nor a URL: {}", Url::FORM)
        }
        Err(UrlError::Scheme) => Ok(None),
        url => Ok(Some(url?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        let shown = |bytes: Option<Vec<u8>>| String::from_utf8(bytes.unwrap_or_default()).unwrap();
        let url = super::parse(OsStr::new(text)).map_err(|error| format!("{error:#}"))?;
        Ok(url.map_or_else(String::new, |url| {
            format!("{} {} {}|{}", url.is_tls, url.address, shown(url.user), shown(url.password))
        }))
    }

    #[test]
    fn urls_name_a_server_and_a_login() {
        for (text, expected) in [
            ("dump.rdb", ""),
            ("redis://cache", "false cache:6379 |"),
            ("REDISS://app@10.0.0.1:7/", "true 10.0.0.1:7 app|"),
            ("redis://:a@b/c:d@[::1]", "false [::1]:6379 |a@b/c:d"),
            ("valkey://a%40:%2f%zz%@[::1]:7", "false [::1]:7 a@|/%zz%"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_path_names_one_database() {
        let database = |text| super::parse(OsStr::new(text)).unwrap().unwrap().database;
        assert_eq!(
            ["redis://a/", "redis://a/0", "redis://:b/1@a:7/3"].map(database),
            [None, Some(0), Some(3)]
        );
    }

    #[test]
    fn no_error_shows_a_password() {
        for text in [
            "redis://app:secret",
            "redis://app:secret@",
            "redis://app:secret@cache:port",
            "redis://:secret@cache/three",
            "redis://cache?password=secret",
            "redis:/app:secret@cache",
            "http://app:secret@cache",
            "secret@cache",
        ] {
            assert!(parse(text).is_err_and(|error| !error.contains("secret")), "{text}");
        }
    }
}
