//! When and how a report was measured, and on which servers.

use ringfort_client::Endpoint;
use serde::Serialize;

use ringfort_load::server;

/// What a report says beyond the measurement. It holds no password.
#[derive(Debug, Clone, Serialize)]
pub struct Context<S> {
    /// The load generator's version.
    pub version: &'static str,
    /// The start of the measurement, such as `2026-03-01T14:05:09Z`.
    pub date: String,
    /// The targets.
    pub servers: Vec<Server>,
    /// The options of the measurement.
    pub setup: S,
}

/// A target, and how it was connected to.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Server {
    /// `HOST:PORT`.
    pub address: String,
    /// The server's name and version; `None` if INFO does not say.
    pub version: Option<String>,
    /// The user who logged in, if one did.
    pub user: Option<String>,
    /// The selected database.
    pub database: u8,
    /// Whether the connections were encrypted.
    pub tls: bool,
    /// Whether the commands went to the nodes of a cluster.
    pub cluster: bool,
}

/// What `--json` writes.
#[derive(Debug, Serialize)]
pub struct Document<'a, S, R> {
    /// The circumstances.
    #[serde(flatten)]
    pub context: &'a Context<S>,
    /// The figures.
    #[serde(flatten)]
    pub results: &'a R,
}

impl<S> Context<S> {
    /// Creates the context of a measurement that starts now.
    pub fn now(setup: S, servers: Vec<Server>) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            date: format!("{:.0}", jiff::Timestamp::now()),
            servers,
            setup,
        }
    }
}

impl Server {
    /// Asks the server for its version. Call it before the measurement, which the server may not survive.
    pub(crate) fn ask(endpoint: &Endpoint, is_cluster: bool) -> Self {
        Self {
            address: endpoint.address.clone(),
            version: server::version(endpoint),
            user: endpoint.login.as_ref().map(|login| login.user.clone()),
            database: endpoint.database,
            tls: endpoint.tls.is_some(),
            cluster: is_cluster,
        }
    }
}
