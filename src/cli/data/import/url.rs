//! Parses the URL of a source. No error and no `Debug` output shows any part of it that may be a password.

use std::ffi::OsStr;
use std::path::Path;

use anyhow::Context as _;

const FORM: &str = "the form is redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS";
const DEFAULT_PORT: u16 = 6379;

/// A server, and how to log in.
pub(super) struct Url {
    pub(super) is_tls: bool,
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
    /// The only database to import; `None` for all.
    pub(super) database: Option<u64>,
}

impl Url {
    /// Parses a source. Returns `None` if it is a file.
    ///
    /// # Errors
    /// The text is a malformed URL.
    pub(super) fn parse(source: &OsStr) -> anyhow::Result<Option<Self>> {
        let text = source.to_string_lossy();
        let (is_tls, rest) = match text.split_once("://") {
            Some((scheme, rest)) if ["redis", "valkey"].contains(&&*scheme.to_ascii_lowercase()) => {
                (false, rest)
            }
            Some((scheme, rest)) if ["rediss", "valkeys"].contains(&&*scheme.to_ascii_lowercase()) => {
                (true, rest)
            }
            // The error about a missing file would show the text, which may be a mistyped URL.
            _ if text.contains([':', '@']) && !Path::new(source).exists() => {
                anyhow::bail!("the source is neither a file nor a URL: {FORM}")
            }
            _ => return Ok(None),
        };
        // A password may contain any character, so the last `@` ends it.
        let (login, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (server, path) = server.split_once('/').unwrap_or((server, ""));
        let database = (!path.is_empty()).then(|| path.parse::<u64>()).transpose().ok();
        let database = database.with_context(|| format!("the URL has no valid database: {FORM}"))?;
        let address =
            address(server).with_context(|| format!("the URL has no valid host and port: {FORM}"))?;
        Ok(Some(Self { is_tls, address, user: decode(user), password: decode(password), database }))
    }
}

/// Checks `HOST[:PORT]`, and adds the default port.
fn address(server: &str) -> Option<String> {
    let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (server, DEFAULT_PORT),
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(ip) => ip.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)),
    };
    is_valid.then(|| format!("{host}:{port}"))
}

/// Replaces each `%XX` by its byte. Returns `None` for an empty text.
fn decode(text: &str) -> Option<Vec<u8>> {
    let (mut rest, mut bytes) = (text.as_bytes(), Vec::new());
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    while let Some(first) = rest.split_off_first() {
        match (first, rest) {
            (b'%', [high, low, after @ ..]) if let Some((high, low)) = digit(high).zip(digit(low)) => {
                bytes.push((high * 16 + low) as u8);
                rest = after;
            }
            _ => bytes.push(*first),
        }
    }
    (!bytes.is_empty()).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        let shown = |bytes: Option<Vec<u8>>| String::from_utf8(bytes.unwrap_or_default()).unwrap();
        let url = Url::parse(OsStr::new(text)).map_err(|error| format!("{error:#}"))?;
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
        let database = |text| Url::parse(OsStr::new(text)).unwrap().unwrap().database;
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
