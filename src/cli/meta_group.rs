//! Sends changes to the meta group, through the peer ports of its nodes.

use std::time::Duration;

use ringfort_loadgen::terminal::escape;
use ringfort_net::{link, meta, peer};
use ringfort_wire::hello::{Channel, Hello, ProbeAck};
use ringfort_wire::{ClusterMap, FEATURE_LEVEL, Kind, MetaWrite, PeerSecret, frame, level};

use super::find::{Answer, choose, in_parallel};
use crate::config::Config;

/// Timeout for one request, however many nodes have to be tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// No peer port has answered with a map, and none has refused the peer secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct PeerPortsUnreachable(String);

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

    /// Finds the cluster of `config` at its peer ports, and returns its newest map. Unlike RINGFORT MAP, this needs no user.
    ///
    /// # Errors
    /// No node of this cluster answers with a map, and the message has each node's reason; or another cluster answers too.
    pub(super) fn map(&self, config: &Config) -> anyhow::Result<ClusterMap> {
        let replies = in_parallel(&config.nodes, |node| {
            let address = node.advertised_peer();
            let asked = async { tokio::time::timeout(REQUEST_TIMEOUT, self.map_at(&address)).await? };
            let map = self.runtime.block_on(asked)?;
            anyhow::Ok((Answer::new(&address, serde_json::from_slice(&map.to_json())?)?, map))
        });
        let answers: Vec<&Answer> = replies.iter().flatten().map(|(answer, _)| answer).collect();
        choose(config, "the config file", &answers)?;
        let (mut maps, mut failures, mut is_refused) = (Vec::new(), Vec::new(), false);
        for (node, reply) in config.nodes.iter().zip(replies) {
            match reply.and_then(|(answer, map)| Ok(answer.check().map(|()| map)?)) {
                Ok(map) => maps.push(map),
                Err(error) => {
                    is_refused |= error.downcast_ref().is_some_and(peer::is_refusal);
                    let why = escape(&format!("{error:#}"));
                    failures.push(format!("node {} at {}: {why}", node.id, node.advertised_peer()));
                }
            }
        }
        maps.into_iter().max_by_key(|map| map.epoch).ok_or_else(|| {
            let text = format!("no node answers with the cluster map:\n{}", failures.join("\n"));
            if is_refused { anyhow::anyhow!(text) } else { PeerPortsUnreachable(text).into() }
        })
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
