//! Remembers how far the data folders of the other members have got, so that one which is put back is noticed after a
//! reboot too (`docs/internals/folders.md`).
//!
//! A node announces each new run to the keepers, and then posts its progress for the pulse every second. A starting
//! node asks what they remember. A link carries this in a frame of the kind `FolderReport`: the request
//! holds the sender's [`Progress`] or `null`, and the answer a [`Report`], both as JSON.

use super::control::Control;
use ringfort_cluster::folders::{FolderState, Progress};
use ringfort_net::event;
use ringfort_net::presence::PeerAddress;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_wire::pulse::Topic;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How long a silent member delays a round of questions.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Least time between two writes of the file, unless a member has begun a new run.
const KEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The last reported progress of the other members' folders, by store id in hexadecimal.
pub(super) type SeenFolders = OrderedMap<String, Progress>;

/// What a node knows about the data folders of its cluster.
#[derive(Default)]
pub(super) struct Witness {
    /// The state of the node's own folder.
    pub(super) state: Cell<FolderState>,
    seen: RefCell<SeenFolders>,
    changed: Notify,
    new_run: Notify,
}

impl Witness {
    pub(super) fn new(seen: SeenFolders) -> Self {
        Self { seen: seen.into(), ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
struct Report {
    state: FolderState,
    progress: Option<Progress>,
    /// What the node remembers of the asking node's folder.
    seen: Option<Progress>,
}

/// A member's answer.
pub(super) struct Answer {
    pub(super) state: FolderState,
    /// What the member remembers of this node's folder.
    pub(super) seen: Option<Progress>,
    /// `None` if the member has an empty folder.
    pub(super) map: Option<ClusterMap>,
}

impl Control {
    /// Asks all other members of `map` about their folders and this one. Those that stay silent are left out.
    pub(super) async fn ask_about_folders(&self, map: &ClusterMap) -> OrderedMap<NodeId, Answer> {
        self.ask_some_about_folders(map, |_| true).await
    }

    /// Tells the keepers of a new run at once. The other members learn of it from their boards.
    pub(super) async fn announce_run(&self, map: &ClusterMap) {
        let keepers = map.keepers();
        self.ask_some_about_folders(map, |node| !map.has_pulse() || keepers.contains(&node)).await;
    }

    async fn ask_some_about_folders(
        &self,
        map: &ClusterMap,
        is_asked: impl Fn(&NodeId) -> bool,
    ) -> OrderedMap<NodeId, Answer> {
        let mut addresses = self.config.peer_addresses(map);
        addresses.retain(|at| at.node != self.node && is_asked(&at.node));
        let mut running: Vec<_> =
            addresses.iter().map(|at| Box::pin(self.ask_about_folder(map, at))).collect();
        let mut answers = OrderedMap::new();
        while let Some(outcome) = next_finished(&mut running).await {
            let Some((node, answer)) = outcome else { continue };
            // A node may run with its own folder at one of its addresses, and with an empty one at the other.
            if answer.state != FolderState::Lost || !answers.contains_key(&node) {
                answers.insert(node, answer);
            }
        }
        answers
    }

    /// Asks at one address. Returns `None` unless a member answers in time.
    pub(super) async fn ask_about_folder(
        &self,
        map: &ClusterMap,
        at: &PeerAddress,
    ) -> Option<(NodeId, Answer)> {
        timeout(ANSWER_TIMEOUT, self.exchange_reports(map, at)).await.ok()?.ok()
    }

    async fn exchange_reports(&self, map: &ClusterMap, at: &PeerAddress) -> anyhow::Result<(NodeId, Answer)> {
        let prober = self.prober();
        let (mut link, ack) = prober.connect(&at.address).await?;
        let node = NodeId(ack.node);
        anyhow::ensure!(node != self.node, "this is the own process");
        let Some(theirs) = prober.map(&mut link).await? else {
            let is_lost =
                node == at.node && map.node(&node).is_some_and(|member| member.store_id != ack.store_id);
            anyhow::ensure!(is_lost, "it has yet to join");
            return Ok((node, Answer { state: FolderState::Lost, seen: None, map: None }));
        };
        anyhow::ensure!(theirs.cluster_id == map.cluster_id, "it is of another cluster");
        let newest = if theirs.epoch > map.epoch { &theirs } else { map };
        if newest.node(&node).is_none_or(|member| member.store_id != ack.store_id) {
            return Ok((node, Answer { state: FolderState::Lost, seen: None, map: Some(theirs) }));
        }
        let mut bytes = Vec::new();
        self.put_progress(&mut bytes);
        link.write_all(&bytes).await?;
        let kind = link.read_frame(&mut bytes).await?;
        anyhow::ensure!(kind == FrameKind::FolderReport, "an answer of another kind");
        let report: Report = serde_json::from_slice(&bytes)?;
        self.remember(ack.store_id, report.progress);
        Ok((node, Answer { state: report.state, seen: report.seen, map: Some(theirs) }))
    }

    /// Answers the question of the node with the folder `store_id`.
    pub(super) fn answer_about_folder(
        &self,
        store_id: u128,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        self.receive_progress(store_id, body)?;
        let seen = self.witness.seen.borrow().get(&format!("{store_id:032x}")).cloned();
        let report =
            Report { state: self.witness.state.get(), progress: self.folder.progress(&self.shared), seen };
        let json = serde_json::to_vec(&report)?;
        frame::put(out, FrameKind::FolderReport, |out| out.extend(json));
        Ok(())
    }

    /// Appends a frame with this node's progress.
    pub(super) fn put_progress(&self, out: &mut Vec<u8>) {
        let json = serde_json::json!(self.folder.progress(&self.shared)).to_string();
        frame::put(out, FrameKind::FolderReport, |out| out.extend(json.as_bytes()));
    }

    /// Posts this node's progress for the pulse, after the id of its folder.
    pub(super) fn post_progress(&self) {
        let json = serde_json::json!(self.folder.progress(&self.shared)).to_string();
        self.shared.pulse.post(Topic::Folder, &[&self.store_id.to_le_bytes(), json.as_bytes()].concat());
    }

    /// Handles a note of [`Self::post_progress`].
    pub(super) fn receive_folder_note(&self, note: &[u8]) {
        if let Some((store_id, json)) = note.split_first_chunk()
            && let Err(error) = self.receive_progress(u128::from_le_bytes(*store_id), json)
        {
            event!(DEBUG, %error, "a note about a data folder is malformed");
        }
    }

    /// Handles the body of a frame of [`Self::put_progress`].
    pub(super) fn receive_progress(&self, store_id: u128, body: &[u8]) -> serde_json::Result<()> {
        serde_json::from_slice(body).map(|progress| self.remember(store_id, progress))
    }

    fn remember(&self, store_id: u128, progress: Option<Progress>) {
        let map = || self.shared.map().or_else(|| Some(self.folder.map().ok()??.into()));
        let Some((progress, map)) = progress.and_then(|progress| Some((progress, map()?))) else { return };
        let (mut seen, id) = (self.witness.seen.borrow_mut(), format!("{store_id:032x}"));
        if seen.get(&id) == Some(&progress) {
            return;
        }
        if seen.get(&id).is_none_or(|before| before.run != progress.run) {
            self.witness.new_run.notify_one();
        }
        // The report counts even if it is lower. Its node has passed its check, and must not be suspected at every start.
        if seen.insert(id, progress).is_none() {
            let listed: OrderedSet<String> =
                map.nodes.iter().map(|node| format!("{:032x}", node.store_id)).collect();
            seen.retain(|id, _| listed.contains(id));
        }
        self.witness.changed.notify_one();
    }

    /// Stores what this node remembers, whenever that has changed.
    pub(super) async fn keep_seen_folders(self: Rc<Self>) {
        loop {
            self.witness.changed.notified().await;
            self.store_seen_folders().await;
            let _ = timeout(KEEP_INTERVAL, self.witness.new_run.notified()).await;
        }
    }

    pub(super) async fn store_seen_folders(&self) {
        let seen = self.witness.seen.borrow().clone();
        if !seen.is_empty()
            && let Err(error) = self.folder.keep_seen_folders(&seen).await
        {
            // A full disk is reported elsewhere, and an older file is still true.
            event!(DEBUG, error = format!("{error:#}"), "the progress of the other nodes is not stored");
        }
    }
}
