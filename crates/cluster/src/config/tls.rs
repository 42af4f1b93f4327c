//! Loads the certificate and key files named in `[tls]`.

use super::{Config, ConfigError, FileKey, TlsConfig};
use ringfort_net::tls::{Tls, TlsFile, TlsFiles};
use std::path::{Path, PathBuf};

impl TlsConfig {
    /// Returns the keys that name files.
    pub(super) fn keys(&mut self) -> impl Iterator<Item = &mut FileKey> {
        let Self { cert_file, key_file, ca_file, .. } = self;
        [Some(cert_file), Some(key_file), ca_file.as_mut()].into_iter().flatten()
    }

    /// Returns the paths of the certificate, key and authority files.
    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.keys().map(|key| &mut key.path)
    }

    /// Reads and validates the files. `config_file` is used only in errors.
    ///
    /// # Errors
    /// A file is unreadable or invalid. The message names its config key and line.
    fn load(&self, config_file: &Path) -> Result<Tls, ConfigError> {
        let path = |key: &FileKey| key.path.clone();
        let files = TlsFiles {
            cert: path(&self.cert_file),
            key: path(&self.key_file),
            ca: self.ca_file.as_ref().map(path),
            auth_clients: self.auth_clients,
        };
        Tls::load(files).map_err(|error| {
            let (name, line) = match error.file {
                TlsFile::Cert => ("cert_file", self.cert_file.line),
                TlsFile::Key => ("key_file", self.key_file.line),
                TlsFile::Ca => ("ca_file", self.ca_file.as_ref().map_or(1, |key| key.line)),
            };
            ConfigError::of_line(config_file, line, format!("'{name}' in [tls]: {error}"))
        })
    }
}

impl Config {
    /// Whether the tools reach the nodes only by TLS.
    pub fn needs_tls(&self) -> bool {
        self.nodes.iter().any(|node| !node.has_plain_client())
    }

    /// Reads and validates the files named in `[tls]`. Returns `None` without that section. `config_file` is used only
    /// in errors.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn load_tls(&self, config_file: &Path) -> Result<Option<Tls>, ConfigError> {
        self.tls.as_ref().map(|tls| tls.load(config_file)).transpose()
    }
}
