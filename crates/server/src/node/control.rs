//! The node's control plane: the state of its main thread, and the control links on which it asks and answers.

use super::folder::Folder;
use super::settle::Unsettled;
use super::witness::Witness;
use ringfort_cluster::config::Config;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::shared::{Links, Shared};
use ringfort_engine::worker::shell::{Inbox, Input};
use ringfort_net::event;
use ringfort_net::link::{self, Link};
use ringfort_net::{ProxyRegistry, decode_events, meta, peer};
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_session::journal;
use ringfort_wire::frame::{self, clock::ClockRequest};
use ringfort_wire::hello::{Channel, Hello, HelloAck, Invitation, ProbeAck};
use ringfort_wire::settings::SettingsReport;
use ringfort_wire::{ClusterMap, FrameKind, MetaAnswer, MetaChange, PeerSecret};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Timeout of a probe's handshake at each of the node's addresses.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of the answer on a new link. The node has just answered the handshake, but all others may be asking it too.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of the handshake with a member, at each of its addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a write to the meta group. The requester does not wait longer either.
const META_WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a write to the meta group. It leaves room for the largest FUNCTION RESTORE, encoded as JSON.
const META_WRITE_BYTES_MAX: usize = 3 * ringfort_wire::functions::LIBRARIES_BYTES_MAX;
/// Pause between two reports to the meta group.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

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
    /// The last invitation of a cluster that has this node as a new member.
    pub(super) invitation: watch::Sender<Option<Invitation>>,
    pub(super) looks: super::looks::Looks,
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
        let (mut body, mut sent_map) = (Vec::new(), None);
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
                    frame::put(&mut out, FrameKind::ProxyReady, |o| o.extend(self.proxy_readiness()));
                }
                FrameKind::ProxyHello => return Ok(self.proxies.register(stream, &body).await?),
                FrameKind::ClusterQuery => {
                    self.proxies.answer(&mut stream, &body, |query| self.metrics.answer_query(query)).await?;
                }
                FrameKind::MapGet => self.answer_map_get(&body, &hello.node, &mut sent_map, &mut out).await?,
                FrameKind::Invitation => {
                    self.invitation.send_replace(Some(serde_json::from_slice(&body)?));
                    frame::put(&mut out, FrameKind::Invitation, |_| ());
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
                FrameKind::Condition => return self.report_condition(stream).await,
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
            event!(WARN, "{reason}");
        }
    }

    /// Sends one request to a node on a new link. `time` limits the handshake at each address.
    pub(super) async fn query(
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
        Ok((tokio::time::timeout(ANSWER_TIMEOUT, answered).await??, ack))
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

    /// Sends the write that is `due` under the map, whenever there is one. It keeps running, because the map at startup may be
    /// stale.
    pub(super) async fn keep_reported(&self, due: impl Fn(&ClusterMap) -> Option<MetaChange>) {
        while let Some(map) = self.shared.map() {
            let Some(write) = map.node(&self.node).and_then(|_| due(&map)) else {
                self.shared.newer_than(map.epoch).await;
                continue;
            };
            if let Err(error) = self.change_map(&map, &write).await {
                event!(DEBUG, %error, ?write, "the cluster map does not have this node's report yet");
            }
            tokio::time::sleep(REPORT_PAUSE).await;
        }
    }

    /// Reports this process's worker ports to the meta group whenever the map has different ones.
    pub(super) async fn report_worker_ports(self: Rc<Self>) {
        let ports = self.shared.worker_ports();
        let write = || MetaChange::WorkerPorts(self.node.clone(), ports);
        self.keep_reported(|map| (map.worker_ports(&self.node) != ports).then(write)).await;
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
