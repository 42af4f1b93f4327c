//! Loads the certificate and key files named in `[tls]`.

use super::{Config, ConfigError, Place};
use ringfort_net::tls::{Tls, TlsFile, TlsFiles};
use std::path::Path;

impl Config {
    /// Whether the tools reach the nodes only by TLS.
    pub fn needs_tls(&self) -> bool {
        self.nodes.iter().any(|node| !node.has_plain_client())
    }

    /// Reads and validates the files named in `[tls]`. Returns `None` without that section. `config_file` is used only
    /// in errors.
    ///
    /// # Errors
    /// A file is unreadable or invalid. The message names its config key and line.
    pub fn load_tls(&self, config_file: &Path) -> Result<Option<Tls>, ConfigError> {
        let Some(tls) = self.tls.clone() else { return Ok(None) };
        let files = TlsFiles {
            cert: tls.cert_file,
            key: tls.key_file,
            ca: tls.ca_file,
            auth_clients: tls.auth_clients,
        };
        Tls::load(files).map(Some).map_err(|error| {
            let key = match error.file {
                TlsFile::Cert => "cert_file",
                TlsFile::Key => "key_file",
                TlsFile::Ca => "ca_file",
            };
            ConfigError::at(config_file, [(Place::Tls(key), format!("'{key}' in [tls]: {error}"))])
        })
    }
}
