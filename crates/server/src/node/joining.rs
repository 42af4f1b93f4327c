//! How a node with an empty data folder forms a cluster or joins one, and how the members admit it.

use super::control::{Control, PROBE_TIMEOUT};
use super::settle::LOADING;
use anyhow::Context as _;
use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_cluster::meta::form::{self, NOT_FORMED, NOT_JOINED, Own, Step};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::worker::WorkerMessage;
use ringfort_engine::worker::shell::Input;
use ringfort_net::event;
use ringfort_net::peer;
use ringfort_net::presence::PeerAddress;
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Invitation, ProbeAck};
use ringfort_wire::{ClusterMap, FrameKind, MetaChange, frame};
use std::time::Duration;

/// Pause between two rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Pause between two attempts to join or rejoin an existing cluster.
const JOIN_INTERVAL: Duration = Duration::from_millis(200);
/// Most nodes of the file in a round of probes, except for the node that would form the cluster.
const PROBED_MAX: usize = 8;
/// How long an empty node must find no cluster before it assumes that this is the cluster's first start.
const FIRST_START_US: u64 = 1_000_000;

/// Whom an empty node asks for its cluster, and what it has heard.
struct Search {
    /// The other nodes of the config file, the one with the lowest id first.
    others: Vec<PeerAddress>,
    /// The meta group of the cluster that was last heard of.
    voters: Vec<PeerAddress>,
    rounds: usize,
    /// The probes so far of the nodes behind the first.
    probed: usize,
    /// The nodes that have answered their last probe.
    answered: OrderedSet<NodeId>,
    /// The last reason of each node that has refused a link.
    refusals: OrderedMap<NodeId, String>,
    has_found_cluster: bool,
}

impl Search {
    fn new(config: &Config, own: &NodeId) -> Self {
        let address =
            |node: &NodeConfig| PeerAddress { node: node.id.clone(), address: node.advertised_peer() };
        let mut others: Vec<_> = config.nodes.iter().filter(|node| node.id != *own).map(address).collect();
        sort::by(&mut others, Ord::cmp);
        let (answered, refusals) = Default::default();
        Self {
            others,
            voters: Vec::new(),
            rounds: 0,
            probed: 0,
            answered,
            refusals,
            has_found_cluster: false,
        }
    }

    /// Makes the next rounds begin with these voters. The file's addresses count before theirs, which may be out of date.
    fn follow(&mut self, voters: Vec<(NodeId, String)>, config: &Config) {
        let address = |(node, address): (NodeId, String)| PeerAddress {
            address: config.node(&node).map_or(address, NodeConfig::advertised_peer),
            node,
        };
        self.voters = voters.into_iter().map(address).collect();
    }

    /// The nodes to probe now. Only the node with the lowest id needs an answer from each.
    fn next_round(&mut self, own: &NodeId) -> Vec<PeerAddress> {
        self.rounds += 1;
        // A node that has sent a map may be cut off and out of date, so each round starts with another.
        let rotated = |nodes: &[PeerAddress], by: usize| -> Vec<PeerAddress> {
            nodes.iter().cycle().skip(by % nodes.len().max(1)).take(nodes.len()).cloned().collect()
        };
        let mut nodes = rotated(&self.voters, self.rounds);
        match self.others.split_first().filter(|(first, _)| first.node < *own) {
            Some((first, rest)) => {
                nodes.push(first.clone());
                // While the first node answers, it searches for all, and a large file's other nodes are needed only as a check.
                let is_found = self.answered.contains(&first.node) && PROBED_MAX < rest.len();
                let count = if is_found { 1 } else { PROBED_MAX - 1 };
                nodes.extend(rotated(rest, self.probed).into_iter().take(count));
                self.probed += count;
            }
            None => nodes.extend(self.others.iter().cloned()),
        }
        let mut seen = OrderedSet::from([own.clone()]);
        nodes.retain(|at| seen.insert(at.node.clone()));
        nodes
    }

    /// Whether this may be the cluster's first start, and only nodes that come later in the file are missing. Nodes may be
    /// started in that order, each once the previous one is settled, so the node must then report that it is.
    fn awaits_only_later_nodes(&self, config: &Config, own: &NodeId) -> bool {
        let mut earlier = config.nodes.iter().take_while(|node| node.id != *own);
        !self.has_found_cluster
            && self.refusals.is_empty()
            && self.answered.len() < self.others.len()
            && earlier.all(|node| self.answered.contains(&node.id))
    }
}

/// The nodes of the meta group, with their peer addresses.
pub(super) fn voters(map: &ClusterMap) -> Vec<(NodeId, String)> {
    map.meta.nodes().into_iter().filter_map(|id| Some((id.clone(), map.node(id)?.peer.clone()))).collect()
}

impl Control {
    /// Returns this node's map: the one on disk, or else that of the cluster which it forms or joins. Waits as long as
    /// that takes.
    ///
    /// # Errors
    /// The config allows no placement, the map cannot be stored, or the cluster does not accept this folder.
    pub(super) async fn join_cluster(&self, cluster_id: u128) -> anyhow::Result<ClusterMap> {
        if let Some(map) = self.folder.map()? {
            let known = map.node(&self.node);
            anyhow::ensure!(
                known.is_some() || map.name != self.config.cluster.name,
                "node {} has left cluster '{}': its data folder can be deleted, and the node taken out of the config file",
                self.node,
                map.name
            );
            let own = known.is_some_and(|n| [0, self.store_id].contains(&n.store_id));
            anyhow::ensure!(
                map.name == self.config.cluster.name,
                "the data folder belongs to cluster '{}', but the config file names cluster '{}'",
                map.name,
                self.config.cluster.name
            );
            anyhow::ensure!(
                own,
                "the data folder's map does not know node {} with this folder: restore node.json and cluster.json, or start \
                 once with --rebuild",
                self.node
            );
            return self.stored_or_successor(map).await;
        }
        // A new cluster, or a new folder's places, would take the place of the replicas in the logs.
        anyhow::ensure!(
            !self.folder.has_run(),
            "the data folder holds logs, but cluster.json is missing: restore that file, or copy it from another node's folder"
        );
        self.find_cluster(cluster_id).await
    }

    /// Probes the other nodes in rounds, until `form::step` says to form a cluster or to join one.
    async fn find_cluster(&self, cluster_id: u128) -> anyhow::Result<ClusterMap> {
        let mut last_wait = String::new();
        let mut wait = |state: &str, why: String| {
            if why != last_wait {
                *self.shared.join_obstacle.lock() = Some(format!("{state}: {why}"));
                event!(INFO, "{why}");
                last_wait = why;
            }
        };
        let mut search = Search::new(&self.config, &self.node);
        let started_us = SystemClock.now().boot_us;
        let machine_bytes = ringfort_net::process::machine_memory();
        loop {
            let invitation =
                self.invitation.borrow().clone().filter(|it| it.name == self.config.cluster.name);
            invitation.iter().for_each(|invitation| search.follow(invitation.voters.clone(), &self.config));
            let (answers, level) = self.probe_round(&mut search, invitation.as_ref()).await;
            let map =
                answers.last().and_then(|(_, answer)| ClusterMap::from_json(&answer.as_ref()?.map).ok());
            search.follow(map.as_ref().map(voters).unwrap_or_default(), &self.config);
            let has_waited = started_us + FIRST_START_US <= SystemClock.now().boot_us;
            let is_ready = has_waited && search.awaits_only_later_nodes(&self.config, &self.node);
            *self.unsettled.lock() = (!is_ready).then(|| LOADING.to_owned());
            let (store_id, workers) = (self.store_id, self.shared.workers);
            let own = Own { id: &self.node, store_id, cluster_id, level, workers, machine_bytes };
            match (form::step(&self.config, own, &answers)?, &map) {
                (Step::Form(mut map), _) => {
                    if let Some(password) = self.config.load_password()? {
                        map.set_first_password(password.as_bytes());
                    }
                    failpoint::hit(Point::ClusterFormed)?;
                    // Store the map before any other node sees it. Otherwise a crash could make this node form a second
                    // cluster.
                    self.folder.keep_map(&map)?;
                    event!(INFO, cluster = %map.name, "this node has formed the cluster");
                    return Ok(*map);
                }
                (Step::Join(map), _) => {
                    failpoint::hit(Point::ClusterJoined)?;
                    self.folder.keep_map(&map)?;
                    event!(INFO, cluster = %map.name, "this node has joined the cluster");
                    return Ok(*map);
                }
                (Step::Stranger(why), _) => anyhow::bail!("{why}"),
                (Step::Rejoin { old_store, cluster }, map) => {
                    let why =
                        self.request_rejoin(map.as_ref().context("the answer has no map")?, old_store).await;
                    wait(NOT_JOINED, why.unwrap_or_else(|| match old_store {
                        0 => format!("cluster '{cluster}' expects node {}: it joins", self.node),
                        _ => format!(
                            "cluster '{cluster}' knows node {} by another data folder: it will copy its data from the other nodes",
                            self.node
                        ),
                    }));
                }
                (Step::Wait(why), map) => wait(if map.is_some() { NOT_JOINED } else { NOT_FORMED }, why),
            }
            // All nodes of a large file may be searching, and each answer with a map costs a voter time.
            let rounds = self.config.nodes.len().div_ceil(PROBED_MAX) as u32;
            tokio::time::sleep(rounds * if map.is_some() { JOIN_INTERVAL } else { PROBE_INTERVAL }).await;
        }
    }

    /// Probes the nodes whose turn it is, until one has a map. Returns the answers, and the highest feature level that all
    /// who have answered support.
    async fn probe_round(
        &self,
        search: &mut Search,
        invitation: Option<&Invitation>,
    ) -> (Vec<(NodeId, Option<ProbeAck>)>, u16) {
        let (mut answers, mut level) = (Vec::new(), level::NEWEST);
        for PeerAddress { node, address } in search.next_round(&self.node) {
            let answer = match self.probe(&node, &address).await {
                Err(error) if error.downcast_ref().is_some_and(peer::is_refusal) => {
                    if search.refusals.insert(node.clone(), error.to_string()) != Some(error.to_string()) {
                        event!(WARN, node = %self.node, peer = %node, %error, "a peer refuses the link");
                    }
                    None
                }
                answer => answer.ok(),
            };
            level = answer.as_ref().map_or(level, |(_, known)| level.min(*known));
            // An invited node forms no cluster, and joins none that the other new nodes have formed.
            let is_wanted = |answer: &ProbeAck| {
                let id = || ClusterMap::from_json(&answer.map).ok().map(|map| map.cluster_id);
                invitation.is_none_or(|invitation| id() == Some(invitation.cluster_id))
            };
            let answer = answer.map(|(answer, _)| answer).filter(is_wanted);
            let has_cluster = answer.as_ref().is_some_and(|answer| !answer.map.is_empty());
            _ = if answer.is_some() {
                search.answered.insert(node.clone())
            } else {
                search.answered.remove(&node)
            };
            answers.push((node, answer));
            if has_cluster {
                search.has_found_cluster = true;
                break;
            }
        }
        (answers, level)
    }

    /// Handles a node's request to rejoin with an empty data folder, and proposes it if the meta group's leader is
    /// here.
    ///
    /// `Ok` does not mean that it was committed. The requester sees that in the map.
    pub(super) async fn admit_rejoin(&self, body: &[u8]) -> Result<(), String> {
        let write = MetaChange::from_json(body)?;
        let MetaChange::Replace { node, new_store, .. } = &write else {
            return Err("a data folder was expected".into());
        };
        let map = self.shared.map().ok_or(NOT_FORMED)?;
        let known = map.node(node).ok_or_else(|| format!("node {node} is not a member"))?;
        // Only one process can listen at the node's address. If it has the new folder, nothing is serving the old one.
        let answer = self.probe(node, &known.peer).await.ok();
        match answer.map(|(a, _)| format!("{:032x}", a.store_id)) {
            Some(store) if store == *new_store => {}
            Some(store) if store == format!("{:032x}", known.store_id) => {
                return Err(format!("node {node} still runs with the data folder that the cluster knows"));
            }
            _ => return Err(format!("node {node} does not answer at its address {}", known.peer)),
        }
        if let Some(inbox) = self.inboxes.borrow().first() {
            inbox.push(Input::Worker(WorkerMessage::Meta(write.to_json())));
        }
        Ok(())
    }

    /// Asks the meta group to accept this empty data folder in place of `old_store`. Returns the last refusal, if
    /// any.
    pub(super) async fn request_rejoin(&self, map: &ClusterMap, old_store: u128) -> Option<String> {
        let write = MetaChange::Replace {
            node: self.node.clone(),
            old_store: format!("{old_store:032x}"),
            new_store: format!("{:032x}", self.store_id),
        };
        let mut question = Vec::new();
        frame::put(&mut question, FrameKind::MetaReport, |o| o.extend_from_slice(&write.to_json()));
        let mut why = None;
        let voters = map.meta.nodes();
        // The meta group's leader may be a node that is leaving, which the config file no longer lists.
        let others = self
            .config
            .peer_addresses(map)
            .into_iter()
            .filter(|at| at.node != self.node && voters.contains(&at.node));
        for PeerAddress { node, address } in others {
            let mut answer = Vec::new();
            let asked = self.query(&node, &address, 2 * PROBE_TIMEOUT, &question, &mut answer).await;
            if matches!(asked, Ok((FrameKind::MetaReport, _))) && !answer.is_empty() {
                why = Some(format!("node {node}: {}", String::from_utf8_lossy(&answer)));
            }
        }
        why
    }
}
