//! What all threads of a node see of the pulse: they post the node's own notes, and read what is known of the other nodes.

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::pulse::{Note, Process, Topic};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The notes of this node, and what the boards say of all nodes.
#[derive(Debug, Default)]
pub struct SharedPulse {
    own: Mutex<OrderedMap<Topic, Note>>,
    /// The versions of the last urgent note, and of the last such note that the keepers have confirmed.
    urgent_version: AtomicU64,
    delivered_version: AtomicU64,
    heard: RwLock<OrderedMap<NodeId, HeardNode>>,
    /// Counts the changes of any verdict.
    verdicts: AtomicU64,
    has_board: AtomicBool,
}

/// What the fresh boards say of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Some keeper gets its pulses.
    pub(super) is_heard: bool,
    /// Some keeper misses them, or has heard that a worker stalls.
    pub(super) is_doubted: bool,
    /// Some keeper's link to it has closed.
    pub(super) is_closed: bool,
    /// This node is a keeper, and misses its pulses.
    pub(super) is_missed_here: bool,
}

/// What is known of one node, which may be this one.
#[derive(Debug)]
pub struct HeardNode {
    run: u64,
    workers: u16,
    verdict: Verdict,
    notes: OrderedMap<Topic, Note>,
}

impl HeardNode {
    pub(super) fn new(process: &Process) -> Self {
        Self {
            run: process.run,
            workers: process.workers,
            verdict: Verdict::default(),
            notes: OrderedMap::new(),
        }
    }

    /// Keeps a note unless it is outdated, and returns whether it did.
    pub(super) fn insert(&mut self, note: &Note) -> bool {
        let is_new = self.notes.get(&note.topic).is_none_or(|known| known.version < note.version);
        if is_new {
            self.notes.insert(note.topic, note.clone());
        }
        is_new
    }

    /// The run that has posted the notes.
    pub fn run(&self) -> u64 {
        self.run
    }

    /// The number of the node's workers.
    pub fn workers(&self) -> u16 {
        self.workers
    }

    /// Whether some keeper gets the node's pulses.
    pub fn is_heard(&self) -> bool {
        self.verdict.is_heard
    }

    /// Whether the boards vouch for the node: it is heard, and no keeper doubts it.
    pub fn is_vouched(&self) -> bool {
        self.verdict.is_heard && !self.verdict.is_doubted
    }

    /// Whether some keeper's link to the node has closed.
    pub fn is_closed(&self) -> bool {
        self.verdict.is_closed
    }

    /// Whether the node's pulses do not arrive here, although they should.
    pub fn is_missed_here(&self) -> bool {
        self.verdict.is_missed_here
    }

    /// The node's last note on a topic.
    pub fn note(&self, topic: Topic) -> Option<&Note> {
        self.notes.get(&topic)
    }

    /// All of the node's notes, in the order of their topics.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        self.notes.values()
    }
}

impl SharedPulse {
    /// Replaces this node's note on a topic. Returns whether that has changed it.
    pub fn post(&self, topic: Topic, body: &[u8]) -> bool {
        let mut own = self.own.lock();
        if own.get(&topic).is_some_and(|note| note.body == body) {
            return false;
        }
        let version = own.values().map(|note| note.version).max().unwrap_or(0) + 1;
        own.insert(topic, Note { topic, version, body: body.to_vec() });
        if topic.is_urgent() {
            self.urgent_version.store(version, Relaxed);
        }
        true
    }

    /// What is known of the members that have ever been heard.
    pub fn heard(&self) -> RwLockReadGuard<'_, OrderedMap<NodeId, HeardNode>> {
        self.heard.read()
    }

    /// Whether any keeper has answered lately.
    pub fn has_board(&self) -> bool {
        self.has_board.load(Relaxed)
    }

    /// Whether a keeper that answers still lacks an urgent note of this node.
    pub(in crate::worker) fn has_undelivered_notes(&self) -> bool {
        self.has_board() && self.delivered_version.load(Relaxed) < self.urgent_version()
    }

    /// A number that changes whenever the boards begin or cease to vouch for a node.
    pub(in crate::worker) fn verdicts(&self) -> u64 {
        self.verdicts.load(Relaxed)
    }

    pub(super) fn notes_after(&self, version: u64) -> Vec<Note> {
        self.own.lock().values().filter(|note| version < note.version).cloned().collect()
    }

    pub(super) fn urgent_version(&self) -> u64 {
        self.urgent_version.load(Relaxed)
    }

    pub(super) fn set_delivered(&self, version: u64) {
        self.delivered_version.store(version, Relaxed);
    }

    pub(super) fn set_has_board(&self, has_board: bool) {
        self.has_board.store(has_board, Relaxed);
    }

    pub(super) fn heard_mut(&self) -> RwLockWriteGuard<'_, OrderedMap<NodeId, HeardNode>> {
        self.heard.write()
    }

    /// Returns whether the verdict has changed.
    pub(super) fn set_verdict(&self, node: &NodeId, verdict: Verdict) -> bool {
        let before =
            self.heard.write().get_mut(node).map(|heard| std::mem::replace(&mut heard.verdict, verdict));
        let is_changed = before.is_some_and(|before| before != verdict);
        self.verdicts.fetch_add(is_changed.into(), Relaxed);
        is_changed
    }
}
