//! Sends changes to the meta group, through the peer ports of its nodes.

use std::time::Duration;

use ringfort_net::meta;
use ringfort_wire::hello::{Channel, Hello};
use ringfort_wire::{ClusterMap, FEATURE_LEVEL, MetaWrite, PeerSecret};

use crate::config::Config;

/// Timeout for one request, however many nodes have to be tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A blocking client of the meta group.
pub(super) struct MetaGroup {
    runtime: tokio::runtime::Runtime,
    secret: Option<PeerSecret>,
    hello: Hello,
}

impl MetaGroup {
    /// Creates a client with the peer secret of `config`. The nodes see `command` as the caller's name.
    ///
    /// # Errors
    /// The secret cannot be read.
    pub(super) fn of(config: &Config, command: &str) -> anyhow::Result<Self> {
        let hello = Hello {
            feature_level: FEATURE_LEVEL,
            channel: Channel::Control,
            cluster_id: 0,
            node: command.to_owned(),
            store_id: 0,
            worker: 0,
            to_worker: 0,
            nonce: None,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { runtime, secret: config.load_peer_secret()?, hello })
    }

    /// Submits a change, and returns a map that includes it.
    ///
    /// # Errors
    /// The text of the error reply: the change was refused, or was not confirmed in time.
    pub(super) fn write(&self, map: &ClusterMap, change: &MetaWrite) -> Result<ClusterMap, String> {
        self.runtime.block_on(meta::write(map, &self.hello, self.secret.as_ref(), change, REQUEST_TIMEOUT))
    }
}
