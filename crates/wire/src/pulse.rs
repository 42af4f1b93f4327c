//! The pulse of a node, and the answer of a keeper of the board, from level 11 on (`docs/internals/pulse.md`).
//!
//! Each frame says what its sender has of the other side, and the next one carries whatever is missing. So frames may be lost,
//! repeated or late. No guarantee depends on any of them.

use crate::ClusterMap;
use crate::codec::{fields, framed, variants};
use ringfort_ordered::OrderedSet;
use ringfort_ring::NodeId;

/// The number of nodes that keep a board, if the cluster has so many.
const KEEPERS: usize = 5;

/// What a note is about. A node has at most one note for each topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The body of a worker's [`Leads`](crate::leads::Leads).
    Leads(u16),
    /// The body of a worker's [`Usage`](crate::usage::Usage).
    Usage(u16),
    /// What keeps the node from leading, in words.
    Condition,
    /// The id and the progress of the node's data folder.
    Folder,
    /// Whether the node's proxy port is ready.
    ProxyPort,
}

variants!(Topic { 0 Leads(worker), 1 Usage(worker), 2 Condition, 3 Folder, 4 ProxyPort });

impl Topic {
    /// Whether a change is passed on at once, and by every keeper. The other notes change all the time under load.
    pub fn is_urgent(self) -> bool {
        !matches!(self, Self::Usage(_) | Self::Folder)
    }
}

/// What a node tells all others about one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// What the note is about.
    pub topic: Topic,
    /// Counts the changes of all notes of the node's process, from 1.
    pub version: u64,
    /// The content, which a keeper does not read.
    pub body: Vec<u8>,
}

fields!(Note { topic, version, body });

/// One run of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// The node.
    pub node: NodeId,
    /// A random number that is chosen at each start.
    pub run: u64,
    /// The number of its workers.
    pub workers: u16,
}

fields!(Process { node, run, workers });

/// What a keeper knows of a node's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// The node's pulses arrive in time.
    Alive,
    /// The node's pulses arrive, but one of its workers has not ticked lately.
    Stalled,
    /// A pulse is overdue.
    Late,
    /// The keeper's link to the node has closed since the last pulse.
    Closed,
}

variants!(Liveness { 0 Alive, 1 Stalled, 2 Late, 3 Closed });

/// A node's periodic message to a keeper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulse {
    /// The sender.
    pub from: Process,
    /// See [`Liveness::Stalled`].
    pub is_stalled: bool,
    /// Whether the keeper must answer even if it has no news.
    pub wants_answer: bool,
    /// The time until the next pulse to this keeper.
    pub next_ms: u16,
    /// The keeper's run, and the last change of its board that the sender has.
    pub seen: (u64, u64),
    /// Whether the answer should also have the notes that are not [urgent](Topic::is_urgent).
    pub wants_all_notes: bool,
    /// The version up to which the keeper has confirmed the sender's notes.
    pub kept_version: u64,
    /// All later notes.
    pub notes: Vec<Note>,
}

framed!(Pulse { from, is_stalled, wants_answer, next_ms, seen, wants_all_notes, kept_version; ..notes });

/// A node's row of a board, with only the notes that have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Who has sent the last pulse.
    pub process: Process,
    /// Whether the pulses go on.
    pub liveness: Liveness,
    /// The changed notes.
    pub notes: Vec<Note>,
}

fields!(Row { process, liveness, notes });

/// A keeper's answer to a pulse that wants one, or lacks news. Urgent news may cause one more before the next pulse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoardNews {
    /// The keeper.
    pub from: Process,
    /// The recipient's run, and the version up to which the keeper has its notes.
    pub kept: (u64, u64),
    /// The rows show the board's changes after the first number, up to the second.
    pub changes: (u64, u64),
    /// See [`Pulse::wants_all_notes`].
    pub has_all_notes: bool,
    /// The rows that have changed.
    pub rows: Vec<Row>,
}

framed!(BoardNews { from, kept, changes, has_all_notes; ..rows });

impl ClusterMap {
    /// Whether the nodes send pulses, in place of messages between all pairs.
    pub fn has_pulse(&self) -> bool {
        self.feature_level >= ringfort_resp::level::PULSE
    }

    /// The nodes that every process talks to: the members of the meta group, and further ones up to five. In a cluster of that
    /// size, no message then needs a third node.
    pub fn keepers(&self) -> OrderedSet<&NodeId> {
        let mut keepers = self.meta.nodes();
        for node in self.nodes.iter().filter(|node| node.store_id != 0) {
            if keepers.len() >= KEEPERS {
                break;
            }
            keepers.insert(&node.id);
        }
        keepers
    }
}
