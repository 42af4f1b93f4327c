//! A server together with the way to connect to it.

use std::fmt;

use crate::login::Login;
use crate::target::{TargetError, login_of, parse};
use crate::tls::{self, Connector, Flags};
use crate::url::UrlError;

/// A server, and how to connect to it. `Debug` shows only the address.
#[derive(Clone)]
pub struct Endpoint {
    /// `HOST:PORT`.
    pub address: String,
    /// The arguments of AUTH; `None` sends no AUTH.
    pub login: Option<Login>,
    /// `None` makes a plain connection.
    pub tls: Option<&'static Connector>,
    /// The database to select.
    pub database: u8,
}

impl Endpoint {
    /// Parses the targets of a command line. One without a login in its URL gets that of the process.
    ///
    /// If some URLs ask for TLS, the files of `flags` are meant for those, and the other targets stay plain unless
    /// `--tls` is given.
    ///
    /// # Errors
    /// A URL is malformed, or a file of the flags is unusable.
    pub fn parse_all(targets: &[&str], flags: &Flags) -> Result<Vec<Self>, TargetError> {
        let urls = targets.iter().map(|target| parse(target)).collect::<Result<Vec<_>, _>>()?;
        let has_tls_url = urls.iter().any(|url| url.is_tls);
        let flags_apply_to_all = !has_tls_url || flags.is_demanded();
        let mut flags = flags.clone();
        flags.tls |= has_tls_url;
        flags.install(None)?;
        let endpoints = urls.into_iter().map(|url| {
            Ok(Self {
                login: login_of(&url)?.or_else(Login::current),
                tls: tls::installed().filter(|_| url.is_tls || flags_apply_to_all),
                database: url.database.unwrap_or(0).try_into().map_err(|_| UrlError::Database)?,
                address: url.address,
            })
        });
        endpoints.collect()
    }

    /// Another node of the same cluster.
    #[must_use]
    pub fn at(&self, address: &str) -> Self {
        Self { address: address.to_owned(), ..self.clone() }
    }
}

/// `HOST:PORT` with the login and the TLS of the process.
impl<T: AsRef<str> + ?Sized> From<&T> for Endpoint {
    fn from(address: &T) -> Self {
        Self {
            address: address.as_ref().to_owned(),
            login: Login::current(),
            tls: tls::installed(),
            database: 0,
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("address", &self.address).finish_non_exhaustive()
    }
}
