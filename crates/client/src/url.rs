//! Parses the URL of a server. No error and no `Debug` output shows any part of it that may be a password.

const DEFAULT_PORT: u16 = 6379;

/// A server, and how to log in.
#[derive(Default)]
pub struct Url {
    /// Whether the scheme asks for TLS.
    pub is_tls: bool,
    /// `HOST:PORT`.
    pub address: String,
    /// The user, if the URL names one.
    pub user: Option<Vec<u8>>,
    /// The password, if the URL has one.
    pub password: Option<Vec<u8>>,
    /// The database, if the URL names one.
    pub database: Option<u64>,
}

/// The part of a URL that is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The text does not start like the URL of a Redis or Valkey.
    #[error("the URL has no valid scheme: {}", Url::FORM)]
    Scheme,
    /// The host or the port.
    #[error("the URL has no valid host and port: {}", Url::FORM)]
    Address,
    /// The path.
    #[error("the URL has no valid database: {}", Url::FORM)]
    Database,
}

impl Url {
    /// Explains URLs in an error.
    pub const FORM: &str =
        "the form is redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS";

    /// Parses a URL.
    ///
    /// # Errors
    /// The text does not have the [form](Self::FORM).
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = text.split_once("://").ok_or(UrlError::Scheme)?;
        let is_tls = match &*scheme.to_ascii_lowercase() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(UrlError::Scheme),
        };
        // A password may contain any character, so the last `@` ends it.
        let (login, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (server, path) = server.split_once('/').unwrap_or((server, ""));
        let database =
            (!path.is_empty()).then(|| path.parse().map_err(|_| UrlError::Database)).transpose()?;
        let address = address(server).ok_or(UrlError::Address)?;
        Ok(Self { is_tls, address, user: decode(user), password: decode(password), database })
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
