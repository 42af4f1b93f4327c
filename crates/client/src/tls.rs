//! The client's side of TLS, for the load generator and for the subcommands of `ringfort`.
//!
//! A [`Connector`] holds whom to trust and which certificate to show. [`Flags`] makes one from the command line, with the
//! flags of `redis-cli`, and installs it for all connections of the process to the cluster. A tool never falls back to a
//! plain connection, because that would send the password in the clear.

mod verify;

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection};

use verify::Verifier;

/// Largest file of certificates or keys that is read. A system's bundle of authorities has about 250 KB.
const PEM_BYTES_MAX: u64 = 4 << 20;

static INSTALLED: OnceLock<Option<Connector>> = OnceLock::new();

/// The flags that make a tool connect by TLS. Each has an environment variable.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "tls_flags")]
pub struct Flags {
    /// Connect by TLS; the flags below imply it [env: RINGFORT_TLS=yes]
    #[arg(long, help_heading = "TLS")]
    pub(crate) tls: bool,
    /// PEM file with the authorities to trust, instead of the system's [env: RINGFORT_CACERT]
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    cacert: Option<PathBuf>,
    /// PEM file with a client certificate [env: RINGFORT_CERT]
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    cert: Option<PathBuf>,
    /// PEM file with the key of --cert, unless that file has it too [env: RINGFORT_KEY]
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    key: Option<PathBuf>,
    /// The name that servers' certificates must have, instead of their host [env: RINGFORT_SNI]
    #[arg(long, value_name = "NAME", help_heading = "TLS")]
    sni: Option<String>,
}

impl Flags {
    /// Makes the process connect by TLS from now on, if a flag or its environment variable asks for it. Does nothing
    /// once a connector is installed.
    ///
    /// A server's own `chain` of certificates asks for TLS too. Unless the user names the authorities, the certificates
    /// in that PEM file are trusted beside the system's, if it can be read.
    ///
    /// # Errors
    /// A file of the flags is unreadable or invalid.
    pub fn install(&self, chain: Option<&Path>) -> Result<(), TlsError> {
        if INSTALLED.get().is_some() {
            return Ok(());
        }
        let path = |flag: &Option<PathBuf>, name| flag.clone().or_else(|| variable(name).map(PathBuf::from));
        let options = Options {
            ca: path(&self.cacert, "RINGFORT_CACERT"),
            cert: path(&self.cert, "RINGFORT_CERT"),
            key: path(&self.key, "RINGFORT_KEY"),
            server_name: self.sni.clone().or_else(|| variable("RINGFORT_SNI")),
            chain: chain.map(Path::to_owned),
        };
        if self.is_demanded() || options != Options::default() {
            let connector = Connector::new(&options)?;
            INSTALLED.get_or_init(|| Some(connector));
        }
        Ok(())
    }

    /// Whether `--tls` or its variable is given, and not only implied by another flag.
    pub(crate) fn is_demanded(&self) -> bool {
        self.tls || variable("RINGFORT_TLS").is_some_and(|value| !matches!(value.as_str(), "no" | "0"))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the connector that [`Flags::install`] has installed. `None`: the process makes plain connections.
pub fn installed() -> Option<&'static Connector> {
    INSTALLED.get()?.as_ref()
}

/// Makes the process connect without TLS, whatever its environment says. Call it before the first connection.
pub fn install_none() {
    INSTALLED.get_or_init(|| None);
}

/// What a [`Connector`] is made from. The default trusts the system's authorities and shows no certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// PEM: the authorities to trust, or a server's self-signed certificate.
    pub ca: Option<PathBuf>,
    /// PEM: the client's certificate, then those that lead to its authority.
    pub cert: Option<PathBuf>,
    /// PEM: the key of `cert`, not encrypted. `None`: `cert` has the key too.
    pub key: Option<PathBuf>,
    /// The name that a server's certificate must have. `None`: the host that is connected to.
    pub server_name: Option<String>,
    /// See [`Flags::install`].
    pub chain: Option<PathBuf>,
}

impl Options {
    /// Makes the connector for servers that are named by URLs. `is_tls` says whether one of those asks for TLS.
    ///
    /// # Errors
    /// A file is invalid, or there are options although no URL asks for TLS.
    pub fn connector(&self, is_tls: bool) -> Result<Option<Connector>, TlsError> {
        if !is_tls && *self != Self::default() {
            return Err(TlsError("TLS needs a URL that starts with rediss://".to_owned()));
        }
        is_tls.then(|| Connector::new(self)).transpose()
    }
}

/// Why no [`Connector`] can be made, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);

impl TlsError {
    fn of_file(path: &Path, what: impl std::fmt::Display) -> Self {
        Self(format!("{}: {what}", path.display()))
    }
}

/// Starts TLS sessions with servers.
#[derive(Debug, Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
}

impl Connector {
    /// Reads and checks the files.
    ///
    /// # Errors
    /// A file is unreadable or invalid, or the server name is no host name.
    pub fn new(options: &Options) -> Result<Self, TlsError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let trusted = match &options.ca {
            Some(path) => certificates(path)?,
            None => {
                let chain = options.chain.as_deref().and_then(|path| certificates(path).ok());
                [rustls_native_certs::load_native_certs().certs, chain.unwrap_or_default()].concat()
            }
        };
        let verifier = Verifier::new(trusted, Arc::clone(&provider)).ok_or_else(|| match &options.ca {
            Some(path) => TlsError::of_file(path, "holds only damaged certificates"),
            None => {
                TlsError("this system has no certificate authorities: name a PEM file of them".to_owned())
            }
        })?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = match (&options.cert, &options.key) {
            (None, None) => builder.with_no_client_auth(),
            (None, Some(key)) => return Err(TlsError::of_file(key, "a key needs its certificate too")),
            (Some(cert), key) => {
                let key = key.as_ref().unwrap_or(cert);
                builder.with_client_auth_cert(certificates(cert)?, private_key(key)?).map_err(|_| {
                    TlsError::of_file(key, format!("is not the key of the certificate in {}", cert.display()))
                })?
            }
        };
        let server_name = options.server_name.as_deref().map(server_name).transpose()?;
        Ok(Self { config: Arc::new(config), server_name })
    }

    /// Starts a session with the server at `HOST:PORT`. The caller moves its bytes.
    ///
    /// # Errors
    /// The host is neither a name nor an IP address.
    pub fn start(&self, address: &str) -> io::Result<ClientConnection> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => server_name(host).map_err(io::Error::other)?,
        };
        ClientConnection::new(Arc::clone(&self.config), name).map_err(io::Error::other)
    }
}

/// Rewords an error of a TLS session so that it names the cause. Other errors stay as they are.
pub fn explain(error: io::Error) -> io::Error {
    use AlertDescription::{BadCertificate, CertificateRequired, DecryptError, UnknownCA};
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature | CertificateError::Other(_),
        )) => "no trusted authority has signed its certificate: name the authority's PEM file",
        Some(rustls::Error::AlertReceived(CertificateRequired)) => "it requires a client certificate",
        Some(rustls::Error::AlertReceived(UnknownCA | BadCertificate | DecryptError)) => {
            "it refuses the client certificate"
        }
        Some(rustls::Error::InvalidMessage(_)) => "it does not speak TLS on this port",
        _ => return error,
    };
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(host.to_owned()).map_err(|_| TlsError(format!("{host:?} is not a host name")))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(contents(path)?.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        TlsError::of_file(path, "holds no certificate: name a PEM file with BEGIN CERTIFICATE")
    })
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(contents(path)?.as_bytes()).map_err(|_| {
        TlsError::of_file(
            path,
            "holds no private key without a passphrase: name a PEM file with BEGIN PRIVATE KEY",
        )
    })
}

/// Reads a PEM file, without the byte-order marks and the indentation that editors add.
fn contents(path: &Path) -> Result<String, TlsError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(PEM_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| TlsError::of_file(path, format!("cannot be read: {}", error.kind())))?;
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}
