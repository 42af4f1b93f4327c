//! Sends changes to the meta group, through the peer ports of its nodes.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_cluster::config::Config;
use ringfort_net::directory::Directory;
use ringfort_net::meta_request::wait_until_everywhere;
use ringfort_net::presence::{PeerAddress, Presence, Prober};
use ringfort_net::{meta, peer};
use ringfort_ordered::OrderedSet;
use ringfort_resp::{ErrorClass, level};
use ringfort_wire::hello::{Channel, Hello};
use ringfort_wire::map::ACCESS_SETTINGS;
use ringfort_wire::{ClusterMap, FrameKind, MetaAnswer, MetaChange, PeerSecret};

use super::find::{Answer, choose, in_parallel};

/// Timeout for one request, however many nodes have to be tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the start of a recovery, in which the node looks for the lost ones and stores a map.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(30);
/// Part of the meta group's error reply to a plan that was made from an outdated map.
const PLAN_AGAIN: &str = "plan again";

/// No peer port has answered with a map, and none has refused the peer secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct PeerPortsUnreachable(String);

/// Why the meta group has not accepted a change or a plan. Each variant has the text for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// The plan was made from an outdated map, so a new one may succeed.
    #[error("{0}")]
    Outdated(String),
    /// The meta group has not answered, so the plan may be sent again.
    #[error("{0}")]
    Unconfirmed(String),
    /// Sending it again would not help.
    #[error("{0}")]
    Refused(String),
}

/// Classifies an error reply of the meta group.
impl From<String> for ProposalError {
    fn from(reply: String) -> Self {
        match ErrorClass::of_text(&reply) {
            ErrorClass::ClusterDown | ErrorClass::OutcomeUnknown => Self::Unconfirmed(reply),
            _ if reply.contains(PLAN_AGAIN) => Self::Outdated(reply),
            _ => Self::Refused(reply),
        }
    }
}

/// A blocking client of the meta group.
pub struct MetaGroup {
    runtime: tokio::runtime::Runtime,
    secret: Option<PeerSecret>,
    hello: Hello,
}

impl MetaGroup {
    /// Creates a client with the peer secret of `config`. The nodes see `command` as the caller's name.
    ///
    /// # Errors
    /// The secret cannot be read.
    pub fn of(config: &Config, command: &str) -> anyhow::Result<Self> {
        let hello = Hello {
            feature_level: level::NEWEST,
            channel: Channel::Control,
            cluster_id: 0,
            node: command.to_owned(),
            store_id: 0,
            worker: 0,
            to_worker: 0,
            nonce: None,
        };
        let runtime = ringfort_net::system::runtime()?;
        Ok(Self { runtime, secret: config.load_peer_secret()?, hello })
    }

    /// Finds the cluster of `config` at its peer ports, and returns its newest map. Unlike RINGFORT MAP, this needs no user.
    ///
    /// # Errors
    /// No node of this cluster answers with a map, and the message has each node's reason; or another cluster answers too.
    pub fn map(&self, config: &Config) -> anyhow::Result<ClusterMap> {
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
        let prober = self.prober();
        let (mut link, _) = prober.connect(address).await?;
        prober.map(&mut link).await?.context("it has no map yet")
    }

    /// Finds out what runs at each of the peer addresses.
    pub fn probe_all(&self, addresses: OrderedSet<PeerAddress>) -> Vec<(PeerAddress, Presence)> {
        self.runtime.block_on(self.prober().probe_all(addresses))
    }

    /// Asks the node at `address` to restart the meta group with `map`, the first map of a recovered cluster.
    ///
    /// # Errors
    /// The node has refused, or the outcome is unknown. The message says which.
    pub fn found_successor(&self, address: &str, map: &ClusterMap) -> anyhow::Result<()> {
        let prober = Prober { timeout: FOUNDING_TIMEOUT, ..self.prober() };
        let answer = self.runtime.block_on(async {
            let (mut link, _) = prober.connect(address).await?;
            let body =
                prober.exchange(&mut link, FrameKind::Map, &map.to_json(), FrameKind::MetaAnswer).await?;
            anyhow::Ok(MetaAnswer::decode(&body)?)
        });
        let node = format!("the node at {}", escape(address));
        match answer.with_context(|| format!("the recovery may have begun, but {node} has not answered"))? {
            MetaAnswer::Done(_) => Ok(()),
            MetaAnswer::Refused(why) => anyhow::bail!("{node} refuses the recovery: {}", escape(&why)),
            _ => anyhow::bail!("{node} has not understood the request for a recovery"),
        }
    }

    fn prober(&self) -> Prober<'_> {
        Prober { hello: self.hello.clone(), secret: self.secret.as_ref(), timeout: REQUEST_TIMEOUT }
    }

    /// Returns the committed map of the cluster of `map`, with the users and settings that RINGFORT MAP leaves out.
    ///
    /// # Errors
    /// The meta group has not answered.
    pub fn current_map(&self, map: &ClusterMap) -> Result<ClusterMap, ProposalError> {
        self.write(map, &MetaChange::Users(ringfort_wire::acl::Change::default()))
    }

    /// Submits a change, and returns a map that includes it. A change of who is admitted then holds everywhere.
    ///
    /// # Errors
    /// The change was refused, or was not confirmed in time.
    pub fn write(&self, map: &ClusterMap, change: &MetaChange) -> Result<ClusterMap, ProposalError> {
        self.secret.iter().for_each(|secret| secret.note_level(map.feature_level));
        let directory = Directory::default();
        let answer =
            meta::submit(&directory, map, &self.hello, self.secret.as_ref(), change, REQUEST_TIMEOUT);
        let map = self.runtime.block_on(answer)?;
        let changes_access = match change {
            MetaChange::Users(change) => !change.is_empty(),
            MetaChange::Set(pairs) => ACCESS_SETTINGS.iter().any(|name| pairs.contains_key(*name)),
            _ => false,
        };
        if changes_access {
            self.runtime.block_on(wait_until_everywhere(&map, &self.hello, self.secret.as_ref()))?;
        }
        Ok(map)
    }
}
