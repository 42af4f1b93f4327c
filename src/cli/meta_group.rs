//! Sends changes to the meta group, through the peer ports of its nodes.

use std::time::Duration;

use ringfort_loadgen::terminal::escape;
use ringfort_net::{link, meta};
use ringfort_wire::hello::{Channel, Hello, ProbeAck};
use ringfort_wire::{ClusterMap, FEATURE_LEVEL, Kind, MetaWrite, PeerSecret, frame, level};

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

    /// Fetches the map from the first node of `config` that has one. Unlike RINGFORT MAP, this needs no user.
    ///
    /// # Errors
    /// No node of this cluster answers with a map. The message has each node's reason.
    pub(super) fn map(&self, config: &Config) -> anyhow::Result<ClusterMap> {
        let mut failures = Vec::new();
        for node in &config.nodes {
            let address = node.advertised_peer();
            let asked = async { tokio::time::timeout(REQUEST_TIMEOUT, self.map_at(&address)).await? };
            let why = match self.runtime.block_on(asked) {
                Ok(map) if map.name == config.cluster.name => return Ok(map),
                Ok(map) => format!("it belongs to cluster '{}'", map.name),
                Err(error) => format!("{error:#}"),
            };
            failures.push(format!("node {} at {address}: {}", node.id, escape(&why)));
        }
        anyhow::bail!("no node answers with the cluster map:\n{}", failures.join("\n"))
    }

    async fn map_at(&self, address: &str) -> anyhow::Result<ClusterMap> {
        // A cluster whose links may still be plain has no users.
        let (hello, secret) = (&self.hello, self.secret.as_ref());
        let (mut link, _) =
            link::connect_within(REQUEST_TIMEOUT, address, hello, secret, level::BOUNDS, |_| Ok(())).await?;
        let (mut question, mut answer) = (Vec::new(), Vec::new());
        frame::put(&mut question, Kind::Probe, |_| {});
        link.write_all(&question).await?;
        let kind = link.read_frame(&mut answer).await?;
        anyhow::ensure!(kind == Kind::ProbeAck, "a probe was answered by something else");
        let json = ProbeAck::decode(&answer)?.map;
        anyhow::ensure!(!json.is_empty(), "it has no map yet");
        ClusterMap::from_json(&json).map_err(anyhow::Error::msg)
    }

    /// Submits a change, and returns a map that includes it.
    ///
    /// # Errors
    /// The text of the error reply: the change was refused, or was not confirmed in time.
    pub(super) fn write(&self, map: &ClusterMap, change: &MetaWrite) -> Result<ClusterMap, String> {
        self.runtime.block_on(meta::write(map, &self.hello, self.secret.as_ref(), change, REQUEST_TIMEOUT))
    }
}
