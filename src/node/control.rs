//! The node's control plane: answering control links, joining the cluster, and keeping the cluster map current and on disk.

use super::folder::Folder;
use super::settle::{LOADING, Unsettled};
use super::witness::Witness;
use ringfort_cluster::config::Config;
use ringfort_cluster::meta::form::{self, NOT_FORMED, NOT_JOINED, Own, Step};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::worker::WorkerMessage;
use ringfort_engine::worker::shared::{Links, Shared};
use ringfort_engine::worker::shell::{Inbox, Input};
use ringfort_net::link::{self, Link};
use ringfort_net::presence::PeerAddress;
use ringfort_net::{ProxyRegistry, decode_events, meta, peer};
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_session::journal;
use ringfort_wire::frame::clock::ClockRequest;
use ringfort_wire::frame::{self, MAP_WAIT_MS_MAX};
use ringfort_wire::hello::{Channel, Hello, HelloAck, ProbeAck};
use ringfort_wire::settings::SettingsReport;
use ringfort_wire::{ClusterMap, FrameKind, MetaAnswer, MetaChange, PeerSecret};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Timeout of a probe's handshake at each of the node's addresses, and then of its answer.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of the handshake with a member, at each of its addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// How long an empty node must find no cluster before it assumes that this is the cluster's first start.
const FIRST_START_US: u64 = 1_000_000;
/// Timeout of a write to the meta group. The requester does not wait longer either.
const META_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a write to the meta group. It leaves room for the largest FUNCTION RESTORE, encoded as JSON.
const META_WRITE_BYTES_MAX: usize = 3 * ringfort_wire::functions::LIBRARIES_BYTES_MAX;
/// How long another node may hold a long poll for a newer map. Also the pause after a failed one.
const MAP_WAIT: Duration = Duration::from_secs(1);
/// Number of map requests that a member of the meta group sends to one node before it tries another.
const MEMBER_QUERIES: u32 = 4;
/// Failed polls for the map after which the next member is asked at once. So many may be down while clients wait for this
/// node to learn of a cut-over's fence.
const QUICK_RETRIES: u64 = 2;
const _: () = assert!(MAP_WAIT.as_millis() <= MAP_WAIT_MS_MAX as u128);
/// Minimum time between two writes of the map to disk. Moving partitions produces dozens of maps per second, and each
/// write syncs twice. A slightly old map is enough, because other nodes report newer ones.
const KEEP_INTERVAL: Duration = Duration::from_millis(500);
/// Pause between two attempts to join or rejoin an existing cluster.
const JOIN_INTERVAL: Duration = Duration::from_millis(200);

/// State shared by the tasks on the node's main thread.
pub(super) struct Control {
    pub(super) config: Config,
    pub(super) node: NodeId,
    pub(super) store_id: u128,
    pub(super) folder: Folder,
    /// What tells this node from a copy of it on the same machine.
    pub(super) place: String,
    pub(super) witness: Witness,
    pub(super) shared: Arc<Shared>,
    /// The peer secret that every link must prove it knows.
    pub(super) secret: Option<PeerSecret>,
    /// The feature level of the map in the data folder at the start; 0 if there was none.
    pub(super) stored_level: u16,
    /// Time of the last warning about a refused link, in µs since boot.
    pub(super) warned_us: Cell<u64>,
    /// Counts the open links that have completed their handshake.
    pub(super) links: Links,
    pub(super) proxies: ProxyRegistry,
    pub(super) access_leases: super::access_leases::AccessLeases,
    pub(super) events: super::events::NodeEvents,
    /// The state that `/health/settled` reports.
    pub(super) unsettled: Unsettled,
    /// The source of the node's report to the page.
    pub(super) metrics: Arc<super::metrics::Metrics>,
    /// The workers' input queues. Empty until the workers run.
    pub(super) inboxes: RefCell<Vec<Arc<Inbox>>>,
}

impl Control {
    /// Answers the requests on a control link, one at a time, until it closes.
    pub(super) async fn answer_queries(
        &self,
        mut stream: Link,
        hello: &Hello,
        from: SocketAddr,
    ) -> anyhow::Result<()> {
        let mut body = Vec::new();
        loop {
            let kind = stream.read_frame(&mut body).await?;
            let mut out = Vec::new();
            match kind {
                FrameKind::Probe => ProbeAck {
                    node: self.node.0.clone(),
                    store_id: self.store_id,
                    config_hash: self.config.hash(),
                    map: self.map_for_probe(),
                }
                .encode(&mut out),
                FrameKind::Leads => {
                    // Read the count first, so that the leaders of parents never pass for those of children.
                    let splits = self.shared.leaders.splits();
                    self.shared.leaders.own_leads().encode(splits, &mut out);
                }
                FrameKind::ClockRequest => {
                    self.shared
                        .clock_reply(&ClockRequest::decode(&body)?, SystemClock.now())
                        .encode(&mut out);
                }
                FrameKind::PageReport => self.metrics.put_report(&mut out),
                FrameKind::ProxyReady => {
                    let is_ready = self.metrics.proxy_not_ready().is_none();
                    let is_slow = is_ready && self.shared.health.slow_reason().is_some();
                    frame::put(&mut out, FrameKind::ProxyReady, |o| {
                        o.push(if is_slow { 2 } else { is_ready.into() });
                        o.extend(super::sentinel::reached_partitions(&self.shared).to_le_bytes());
                    });
                }
                FrameKind::ProxyHello => return Ok(self.proxies.register(stream, &body).await?),
                FrameKind::ClusterQuery => {
                    self.proxies.answer(&mut stream, &body, |query| self.metrics.answer_query(query)).await?;
                }
                FrameKind::MapGet => {
                    let mut r = frame::Reader::new(&body, "question for the map");
                    let (epoch, wait_ms) = (r.u64()?, r.u32()?.min(MAP_WAIT_MS_MAX));
                    let wait = Duration::from_millis(wait_ms.into());
                    // Long poll. If no newer map arrives in time, the reply is empty.
                    let _ = tokio::time::timeout(wait, self.shared.newer_than(epoch)).await;
                    let newer = self.shared.map().filter(|m| m.epoch > epoch);
                    frame::put(&mut out, FrameKind::Map, |o| {
                        if let Some(map) = newer {
                            o.extend_from_slice(&map.to_json_after(epoch));
                        }
                    });
                }
                FrameKind::MetaChange if body.len() <= META_WRITE_BYTES_MAX => {
                    self.record_pending_address(&body);
                    let answer = self.meta_write(&body).await?;
                    if matches!(answer, MetaAnswer::Done(_)) {
                        super::events::record_change(hello, from, &body);
                    }
                    answer.encode(&mut out);
                }
                FrameKind::Events => {
                    decode_events(&body).for_each(|event| journal().receive(event));
                    frame::put(&mut out, FrameKind::Events, |_| ());
                }
                FrameKind::Condition => return self.report_condition(stream, hello.feature_level).await,
                FrameKind::FolderReport => self.answer_about_folder(hello.store_id, &body, &mut out)?,
                FrameKind::Map => match self.found_successor(&body).await {
                    Ok(()) => MetaAnswer::Done(self.map_for_probe()).encode(&mut out),
                    Err(error) => MetaAnswer::Refused(format!("{error:#}")).encode(&mut out),
                },
                FrameKind::SettingsReport => {
                    let epoch = frame::Reader::new(&body, "question about the settings").u64()?;
                    let report = serde_json::to_vec(&self.report_settings(epoch).await?)?;
                    frame::put(&mut out, FrameKind::SettingsReport, |o| o.extend_from_slice(&report));
                }
                FrameKind::AccessLease => {
                    let grant =
                        serde_json::to_vec(&self.grant_access_lease(serde_json::from_slice(&body)?).await?)?;
                    frame::put(&mut out, FrameKind::AccessLease, |o| o.extend_from_slice(&grant));
                }
                FrameKind::AccessReport => {
                    let epoch = frame::Reader::new(&body, "question about a change").u64()?;
                    let report = serde_json::to_vec(&self.report_access(epoch))?;
                    frame::put(&mut out, FrameKind::AccessReport, |o| o.extend_from_slice(&report));
                }
                FrameKind::LogEnds => {
                    let ends = serde_json::to_vec(&self.log_ends())?;
                    frame::put(&mut out, FrameKind::LogEnds, |o| o.extend_from_slice(&ends));
                }
                FrameKind::MetaReport => {
                    let outcome = self.admit_rejoin(&body).await;
                    let text = outcome.err().unwrap_or_default();
                    frame::put(&mut out, FrameKind::MetaReport, |o| o.extend_from_slice(text.as_bytes()));
                }
                _ => anyhow::bail!("a frame of another kind on a control link"),
            }
            stream.write_all(&out).await?;
        }
    }

    /// Asks all workers whether their replicas follow the settings of `epoch`.
    pub(super) async fn report_settings(&self, epoch: u64) -> anyhow::Result<SettingsReport> {
        let asked: Vec<_> = self.inboxes.borrow().iter().map(|inbox| inbox.ask_settings(epoch)).collect();
        let mut sum = SettingsReport::default();
        for report in asked {
            sum.add(&report.await?);
        }
        Ok(sum)
    }

    /// Submits a write to this node's replica of the meta group.
    ///
    /// # Errors
    /// The replica did not answer in time, so the outcome is unknown.
    async fn meta_write(&self, body: &[u8]) -> anyhow::Result<MetaAnswer> {
        let inbox = self.inboxes.borrow().first().cloned();
        let Some(inbox) = inbox else { return Ok(MetaAnswer::NotLeader(String::new())) };
        let (sender, answer) = oneshot::channel();
        inbox.push(Input::MetaWrite(body.to_vec(), sender));
        Ok(tokio::time::timeout(META_WRITE_TIMEOUT, answer).await??)
    }

    /// Handles a node's request to rejoin with an empty data folder, and proposes it if the meta group's leader is
    /// here.
    ///
    /// `Ok` does not mean that it was committed. The requester sees that in the map.
    async fn admit_rejoin(&self, body: &[u8]) -> Result<(), String> {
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

    /// Asks every other node to accept this empty data folder in place of `old_store`. Returns the last refusal, if
    /// any.
    async fn request_rejoin(&self, map: &ClusterMap, old_store: u128) -> Option<String> {
        let write = MetaChange::Replace {
            node: self.node.clone(),
            old_store: format!("{old_store:032x}"),
            new_store: format!("{:032x}", self.store_id),
        };
        let mut question = Vec::new();
        frame::put(&mut question, FrameKind::MetaReport, |o| o.extend_from_slice(&write.to_json()));
        let mut why = None;
        // The meta group's leader may be a node that is leaving, which the config file no longer lists.
        let others = self.config.peer_addresses(map).into_iter().filter(|at| at.node != self.node);
        for PeerAddress { node, address } in others {
            let mut answer = Vec::new();
            let asked = self.query(&node, &address, 2 * PROBE_TIMEOUT, &question, &mut answer).await;
            if matches!(asked, Ok((FrameKind::MetaReport, _))) && !answer.is_empty() {
                why = Some(format!("node {node}: {}", String::from_utf8_lossy(&answer)));
            }
        }
        why
    }

    /// Builds the handshake message for a control link.
    pub(super) fn hello(&self) -> Hello {
        control_hello(&self.node, self.store_id)
    }

    /// Opens a control link to a member.
    pub(super) async fn connect(&self, map: &ClusterMap, node: &NodeId) -> std::io::Result<(Link, HelloAck)> {
        let (directory, secret) = (&self.shared.directory, self.secret.as_ref());
        directory.connect_within(CONNECT_TIMEOUT, map, node, &self.hello(), secret).await
    }

    /// Sends a write to the meta group, and adopts the resulting map.
    pub(super) async fn change_map(&self, map: &ClusterMap, write: &MetaChange) -> Result<(), String> {
        self.shared.set_map(&self.submit(map, write).await?);
        Ok(())
    }

    /// Sends a write to the meta group, and returns the resulting map.
    pub(super) async fn submit(&self, map: &ClusterMap, write: &MetaChange) -> Result<ClusterMap, String> {
        let (directory, secret) = (&self.shared.directory, self.secret.as_ref());
        meta::submit(directory, map, &self.hello(), secret, write, META_WRITE_TIMEOUT).await
    }

    /// Tells clients and tools why the node does not start yet, and logs each new reason.
    pub(super) fn report_obstacle(&self, reason: String) {
        if self.shared.join_obstacle.lock().replace(reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!("{reason}");
        }
    }

    /// Sends one request to a node on a new link. `time` limits the handshake at each address, and then the answer.
    async fn query(
        &self,
        node: &NodeId,
        address: &str,
        time: Duration,
        question: &[u8],
        answer: &mut Vec<u8>,
    ) -> anyhow::Result<(FrameKind, HelloAck)> {
        let check = |ack: &HelloAck| peer::expect_node(ack, node);
        let (mut stream, ack) =
            link::connect_within(time, address, &self.hello(), self.secret.as_ref(), check).await?;
        let answered = async {
            stream.write_all(question).await?;
            stream.read_frame(answer).await
        };
        Ok((tokio::time::timeout(time, answered).await??, ack))
    }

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
            if map.is_open() && self.config.cluster.password_file.is_some() {
                tracing::warn!(
                    "the cluster has no password: password_file applies only when a cluster forms; run `redis-cli acl \
                     setuser default '>PASSWORD'`"
                );
            }
            return self.stored_or_successor(map).await;
        }
        // A new cluster, or a new folder's seats, would take the place of the replicas in the logs.
        anyhow::ensure!(
            !self.folder.has_run(),
            "the data folder holds logs, but cluster.json is missing: restore that file, or copy it from another node's folder"
        );
        // The folder is empty. Probe the other nodes in rounds, until `form::step` says to form or join.
        let mut last_wait = String::new();
        let mut wait = |state: &str, why: String| {
            if why != last_wait {
                *self.shared.join_obstacle.lock() = Some(format!("{state}: {why}"));
                tracing::info!("{why}");
                last_wait = why;
            }
        };
        let mut refusals = BTreeMap::new();
        let (started_us, mut may_be_first) = (SystemClock.now().boot_us, true);
        let mut others: Vec<_> = self.config.nodes.iter().filter(|n| n.id != self.node).collect();
        loop {
            let mut answers = Vec::new();
            let mut has_cluster = false;
            let mut level = level::NEWEST;
            for node in &others {
                let address = node.advertised_peer();
                let answer = match self.probe(&node.id, &address).await {
                    Err(error) if error.downcast_ref().is_some_and(peer::is_refusal) => {
                        let said = refusals.insert(node.id.clone(), error.to_string());
                        if said != Some(error.to_string()) {
                            tracing::warn!(node = %self.node, peer = %node.id, %error, "a peer refuses the link");
                        }
                        None
                    }
                    answer => answer.ok(),
                };
                let answer = answer.map(|(answer, known)| {
                    level = level.min(known);
                    answer
                });
                has_cluster = answer.as_ref().is_some_and(|a| !a.map.is_empty());
                answers.push((node.id.clone(), answer));
                if has_cluster {
                    break; // one map proves that the cluster exists
                }
            }
            // The node that sent a map may be cut off and out of date, so start the next round after it.
            others.rotate_left(answers.len());
            // Nodes may be started in config order, each once the previous one is settled. On a first start, report
            // settled while only later nodes are missing, or the cluster could never form.
            may_be_first &= !has_cluster && refusals.is_empty();
            let earlier = self.config.nodes.iter().take_while(|node| node.id != self.node).count();
            let awaits_later =
                answers.iter().position(|(_, answer)| answer.is_none()).is_some_and(|n| earlier <= n);
            let is_ready =
                may_be_first && awaits_later && started_us + FIRST_START_US <= SystemClock.now().boot_us;
            *self.unsettled.lock() = (!is_ready).then(|| LOADING.to_owned());
            let own = Own { id: &self.node, store_id: self.store_id, cluster_id, level };
            match form::step(&self.config, own, &answers)? {
                Step::Form(mut map) => {
                    if let Some(password) = self.config.load_password()? {
                        map.set_first_password(password.as_bytes());
                    }
                    failpoint::hit(Point::ClusterFormed)?;
                    // Store the map before any other node sees it. Otherwise a crash could make this node form a second
                    // cluster.
                    self.folder.keep_map(&map)?;
                    tracing::info!(cluster = %map.name, "this node has formed the cluster");
                    return Ok(*map);
                }
                Step::Join(map) => {
                    failpoint::hit(Point::ClusterJoined)?;
                    self.folder.keep_map(&map)?;
                    tracing::info!(cluster = %map.name, "this node has joined the cluster");
                    return Ok(*map);
                }
                Step::Stranger(why) => anyhow::bail!("{why}"),
                Step::Rejoin { old_store, cluster } => {
                    let json = answers.pop().and_then(|(_, answer)| answer).map(|answer| answer.map);
                    let map = ClusterMap::from_json(&json.unwrap_or_default()).map_err(anyhow::Error::msg)?;
                    let why = self.request_rejoin(&map, old_store).await;
                    wait(NOT_JOINED, why.unwrap_or_else(|| match old_store {
                        0 => format!("cluster '{cluster}' expects node {}: it joins", self.node),
                        _ => format!(
                            "cluster '{cluster}' knows node {} by another data folder: it will copy its data from the other nodes",
                            self.node
                        ),
                    }));
                }
                Step::Wait(why) => wait(if has_cluster { NOT_JOINED } else { NOT_FORMED }, why),
            }
            tokio::time::sleep(if has_cluster { JOIN_INTERVAL } else { PROBE_INTERVAL }).await;
        }
    }

    /// Probes a node. Returns its answer and the highest feature level that it supports.
    pub(super) async fn probe(&self, node: &NodeId, address: &str) -> anyhow::Result<(ProbeAck, u16)> {
        let mut question = Vec::new();
        frame::put(&mut question, FrameKind::Probe, |_| {});
        let mut answer = Vec::new();
        let (kind, ack) = self.query(node, address, PROBE_TIMEOUT, &question, &mut answer).await?;
        anyhow::ensure!(kind == FrameKind::ProbeAck, "a probe was answered by something else");
        Ok((ProbeAck::decode(&answer)?, ack.feature_level))
    }

    /// Keeps this node's map current by polling the members of the meta group, which get new maps first.
    ///
    /// A member polls only occasionally, in case its own replica lags. After failures any node is asked,
    /// because the meta group may have moved.
    pub(super) async fn follow_map(self: Rc<Self>) {
        let (mut turn, mut failures) = (0, 0);
        loop {
            let Some(map) = self.shared.map() else { return };
            // A store id of 0 means that this node left the cluster and was added again. It must join like a new node.
            if map.node(&self.node).is_some_and(|node| node.store_id == 0) {
                self.request_rejoin(&map, 0).await;
            }
            let is_member = map.meta.replica_on(&self.node).is_some();
            if is_member {
                tokio::time::sleep(MAP_WAIT).await;
            }
            let is_searching = failures > if is_member { 0 } else { QUICK_RETRIES };
            let may_query =
                |id: &NodeId| *id != self.node && (is_searching || map.meta.nodes().contains(&id));
            let others: Vec<_> = map.nodes.iter().filter(|node| may_query(&node.id)).collect();
            let other = others.get(turn % others.len().max(1));
            turn += 1;
            let has_followed = match other {
                Some(other) => self.follow_from(&map, &other.id, is_member).await.is_ok(),
                None => false,
            };
            failures = if has_followed { 0 } else { failures + 1 };
            if failures > QUICK_RETRIES {
                tokio::time::sleep(MAP_WAIT).await;
            }
        }
    }

    /// Fetches newer maps from one node, until it has had none for [`MAP_WAIT`].
    ///
    /// A member of the meta group gets maps through its replica anyway. It only checks for missed ones,
    /// [`MEMBER_QUERIES`] times per link.
    async fn follow_from(&self, map: &ClusterMap, node: &NodeId, is_member: bool) -> anyhow::Result<()> {
        let wait = if is_member { Duration::ZERO } else { MAP_WAIT };
        let mut queries_left = if is_member { MEMBER_QUERIES } else { 1 };
        let (directory, secret) = (&self.shared.directory, self.secret.as_ref());
        let connected = directory.connect_within(PROBE_TIMEOUT, map, node, &self.hello(), secret).await;
        let (mut stream, _) = connected.inspect_err(|error| self.shared.link_failed(error))?;
        let (mut question, mut answer) = (Vec::new(), Vec::new());
        while let Some(known) = self.shared.map() {
            question.clear();
            frame::put_map_get(&mut question, known.epoch, wait.as_millis() as u32);
            stream.write_all(&question).await?;
            let answered = stream.read_frame(&mut answer);
            let kind = tokio::time::timeout(wait + PROBE_TIMEOUT, answered).await??;
            anyhow::ensure!(kind == FrameKind::Map, "a question for the map was answered by something else");
            if answer.is_empty() {
                queries_left -= 1;
                if queries_left == 0 || known.meta.replica_on(&self.node).is_some() != is_member {
                    break;
                }
                tokio::time::sleep(MAP_WAIT).await;
                continue;
            }
            let map = ClusterMap::from_json_after(&answer, Some(&known)).map_err(anyhow::Error::msg)?;
            if map.cluster_id != known.cluster_id {
                self.shared.turned_away.notify_one();
                anyhow::bail!("the node is of another cluster now");
            }
            self.shared.set_map(&map);
        }
        Ok(())
    }

    /// Writes newer maps to disk, normally at most once per [`KEEP_INTERVAL`]. `kept` is the map that is already
    /// stored.
    ///
    /// It publishes the stored epoch, because workers remove a replica only once the map on disk no longer lists it.
    pub(super) async fn keep_maps(self: Rc<Self>, mut kept: Arc<ClusterMap>) {
        self.shared.set_kept(kept.epoch);
        let mut had_key = false;
        loop {
            self.shared.newer_than(kept.epoch).await;
            let Some(map) = self.shared.map() else { return };
            if map.node(&self.node).is_none() && kept.node(&self.node).is_some() {
                tracing::info!(node = %self.node, "this node has left the cluster: it can be stopped");
            }
            if map.splits() != kept.splits() {
                failpoint::pass(Point::SplitDecided);
            }
            // Follow the key only once, or each failure to store the map could restart all partitions again.
            if map.empties_lost_partitions() && !kept.empties_lost_partitions() && !had_key {
                self.follow_key(&kept, &map);
            }
            had_key = map.empties_lost_partitions();
            match self.folder.keep_map_in_background(&map).await {
                Ok(()) => {
                    kept = map;
                    self.shared.set_kept(kept.epoch);
                    let _ = tokio::time::timeout(KEEP_INTERVAL, self.urgent_map(&kept)).await;
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(error, "the cluster map could not be kept; it is tried again");
                    tokio::time::sleep(MAP_WAIT).await;
                }
            }
        }
    }

    /// Waits for a map that must be stored at once, because the next start depends on it: this node has left, the
    /// users, the functions or the durability have changed, or the feature level has risen so that an older version must refuse to start.
    /// After a split, the children wait for it.
    async fn urgent_map(&self, kept: &ClusterMap) {
        let mut epoch = kept.epoch;
        loop {
            self.shared.newer_than(epoch).await;
            match self.shared.map() {
                Some(map)
                    if map.node(&self.node).is_some()
                        && map.feature_level == kept.feature_level
                        && (map.fsync, map.wants_fsync()) == (kept.fsync, kept.wants_fsync())
                        && map.splits() == kept.splits()
                        && map.access_epoch() == kept.access_epoch()
                        && map.has_access_of(kept) =>
                {
                    epoch = map.epoch;
                }
                _ => return,
            }
        }
    }

    /// Reports this process's worker ports to the meta group whenever the map has different ones.
    ///
    /// It keeps running, because the map at startup may be stale.
    pub(super) async fn report_worker_ports(self: Rc<Self>) {
        let wanted = self.shared.worker_ports();
        let write = MetaChange::WorkerPorts(self.node.clone(), wanted);
        while let Some(map) = self.shared.map() {
            if map.node(&self.node).is_none() || map.worker_ports(&self.node) == wanted {
                self.shared.newer_than(map.epoch).await;
                continue;
            }
            if let Err(error) = self.change_map(&map, &write).await {
                tracing::debug!(%error, "the cluster map does not name the workers' ports yet");
            }
            tokio::time::sleep(MAP_WAIT).await;
        }
    }
}

/// The handshake message for a control link from `node`.
pub(super) fn control_hello(node: &NodeId, store_id: u128) -> Hello {
    Hello {
        feature_level: level::NEWEST,
        channel: Channel::Control,
        cluster_id: 0,
        node: node.0.clone(),
        store_id,
        worker: 0,
        to_worker: 0,
        nonce: None,
    }
}
