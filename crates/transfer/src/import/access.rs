//! How to reach the servers of a source: their login and TLS. Each server of a pool may have its own.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use ringfort_client::tls::{self, Connector};
use ringfort_client::{Transport, Url};
use ringfort_cluster::config::reason;
use ringfort_resp::ErrorClass;
use ringfort_toolkit::access::client::{Busy, Client, Limits, error_reply};

/// Environment variable with the source's password. Unlike a URL, other users of the machine cannot see it.
const PASSWORD: &str = "RINGFORT_SOURCE_PASSWORD";
/// The source may be silent for long, because DUMP of a large value takes seconds.
const LIMITS: Limits = Limits::for_data(Duration::from_secs(60)).waiting_while_busy(BUSY_TIMEOUT);
/// How long a server may be busy or loading before an import starts, or during a scan. Loading 100 GB takes minutes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3600);
/// For a caller that tries again, and has other servers to look after meanwhile.
const SHORT_LIMITS: Limits = Limits::for_data(Duration::from_secs(3)).waiting_while_busy(Duration::ZERO);

/// The flags for a `rediss://` URL.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "source_tls")]
pub(crate) struct TlsFlags {
    /// PEM file with the authorities to trust, instead of the system's
    #[arg(long, value_name = "FILE", help_heading = "TLS of the source")]
    source_cacert: Option<PathBuf>,
    /// PEM file with a client certificate
    #[arg(long, value_name = "FILE", help_heading = "TLS of the source")]
    source_cert: Option<PathBuf>,
    /// PEM file with the key of --source-cert, unless that file has it too
    #[arg(long, value_name = "FILE", help_heading = "TLS of the source")]
    source_key: Option<PathBuf>,
    /// The name that the source's certificates must have, instead of their host
    #[arg(long, value_name = "NAME", help_heading = "TLS of the source")]
    source_sni: Option<String>,
}

/// The login and TLS of one URL. They also apply to the replicas of its server, and to all nodes of a Redis Cluster.
pub(crate) struct Access {
    user: Option<Vec<u8>>,
    password: Option<Vec<u8>>,
    tls: Option<Connector>,
}

impl TlsFlags {
    /// Returns the connector for `urls`, or `None` if none of them uses TLS.
    ///
    /// # Errors
    /// The flags are invalid, or apply to no URL.
    pub(super) fn connector(&self, urls: &[Url]) -> anyhow::Result<Option<Connector>> {
        let options = tls::Options {
            ca: self.source_cacert.clone(),
            cert: self.source_cert.clone(),
            key: self.source_key.clone(),
            server_name: self.source_sni.clone(),
            chain: None,
        };
        Ok(options.connector(urls.iter().any(|url| url.is_tls))?)
    }
}

impl Access {
    pub(super) fn new(url: &Url, tls: Option<&Connector>) -> Self {
        let password = std::env::var_os(PASSWORD).filter(|text| !text.is_empty());
        Self::with_password(url, password.map(OsString::into_vec), tls)
    }

    /// `password` counts unless the URL has one.
    pub(crate) fn with_password(url: &Url, password: Option<Vec<u8>>, tls: Option<&Connector>) -> Self {
        Self {
            user: url.user.clone(),
            password: url.password.clone().or(password),
            tls: tls.filter(|_| url.is_tls).cloned(),
        }
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects to a server, and logs in.
    ///
    /// # Errors
    /// The server does not answer, or refuses the login.
    pub(crate) fn connect(&self, address: &str) -> anyhow::Result<Client> {
        self.log_in(self.open(address, LIMITS)?, "")
    }

    /// Like [`Access::connect`], for a server that has never answered. The error suggests TLS if that may be the cause.
    pub(super) fn connect_first(&self, address: &str) -> anyhow::Result<Client> {
        let advice = if self.is_tls() { "" } else { "; if the port has TLS, use rediss://" };
        self.log_in(self.open(address, LIMITS)?, advice)
    }

    /// Like [`Access::connect`], but each call fails at once if the server is busy, and after seconds if it is silent.
    pub(super) fn connect_without_waiting(&self, address: &str) -> anyhow::Result<Client> {
        self.connect_with(address, SHORT_LIMITS)
    }

    /// Like [`Access::connect`], but sends nothing if there is no login.
    pub(crate) fn connect_with(&self, address: &str, limits: Limits) -> anyhow::Result<Client> {
        let connection = self.open(address, limits)?;
        // A replica that loads or has lost its link may refuse PING, and can still be paused.
        if self.user.is_none() && self.password.is_none() {
            Ok(connection)
        } else {
            self.log_in(connection, "")
        }
    }

    /// Like [`Access::connect`], without the login.
    pub(super) fn connect_anonymously(&self, address: &str) -> anyhow::Result<Client> {
        self.open(address, LIMITS)
    }

    /// `address` is `HOST:PORT`, or the path of a Unix socket from twemproxy's file.
    fn open(&self, address: &str, limits: Limits) -> anyhow::Result<Client> {
        if !address.starts_with('/') {
            return Client::open(address, self.tls.as_ref(), limits);
        }
        // A client only reads, writes and sets timeouts, which is the same for both kinds of socket.
        let transport =
            UnixStream::connect(address).map(|socket| Transport::Plain(OwnedFd::from(socket).into()));
        transport.and_then(|it| Client::over(it, limits)).map_err(|error| anyhow::Error::msg(reason(&error)))
    }

    /// Logs in, and adds `advice` to the error if the connection fails.
    fn log_in(&self, mut connection: Client, advice: &str) -> anyhow::Result<Client> {
        let login: Vec<&[u8]> = match (&self.user, &self.password) {
            (Some(user), password) => vec![b"AUTH", user, password.as_deref().unwrap_or_default()],
            (None, Some(password)) => vec![b"AUTH", password],
            (None, None) => vec![b"PING"],
        };
        // The error is never shown after AUTH, because a server may quote the arguments.
        let reply = connection
            .try_call(&login)
            .map_err(|error| if error.is::<Busy>() { error } else { anyhow::anyhow!("{error:#}{advice}") })?;
        match (reply.as_error(), login.len()) {
            (None, _) => Ok(connection),
            (Some(error), 1) if ErrorClass::of_text(error) == ErrorClass::NoAuth => {
                anyhow::bail!("it needs a password: set {PASSWORD}")
            }
            (Some(error), 1) => Err(error_reply(error)),
            // A pool has one password, which some of its servers may not need.
            (Some(_), 2) if connection.call(&["PING"]).is_ok() => Ok(connection),
            (Some(_), _) => anyhow::bail!("it refuses the user and password"),
        }
    }
}
