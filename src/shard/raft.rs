//! The Raft engine of one group: only this module and those below it name the `raft` crate's types.
//!
//! The crate is a pure state machine; this wrapper gives it what it lacks here:
//! - election timeouts from our own seed (`set_timeout`), so that a simulated run repeats to the byte, and
//!   staggered by rank, so that two followers of a dead leader do not split the vote;
//! - a restarted voter that stays silent for one election timeout (it has forgotten whom it promised its vote's lease);
//! - our own codec for messages (the crate's protobuf parser never sees outside bytes);
//! - a driver that lends entries and keeps its buffers (`rounds`), in place of the crate's `RawNode`;
//! - a storage that keeps recent entries in memory and reads older ones back from the log.
//!
//! `batch_append` stays off: it glues entries onto a message with another previous index.

mod convert;
mod members;
mod message;
mod replay;
mod rounds;
mod state;
mod storage;
mod timing;

use super::limits::Limits;
use super::membership::{Change, Membership};
use crate::log::{HardState, LogEntry};
use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use raft::{Config, StateRole};
use ringfort_wire::GroupId;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

pub use message::Message;
pub use rounds::Ready;
pub(crate) use rounds::Round;
pub use state::Follower;

use convert::conf_state;
use rounds::Rounds;
use storage::GroupStorage;

/// Length of one tick, milliseconds.
pub const TICK_MS: u64 = 10;
/// Ticks between a leader's heartbeats while anything goes on in its worker.
pub const HEARTBEAT_TICKS: usize = 5;
/// Fewest ticks without a leader after which a follower campaigns; also how long a vote is withheld.
pub const ELECTION_TICKS_MIN: usize = 40;
/// One more than the most ticks without a leader after which a follower campaigns.
pub const ELECTION_TICKS_MAX: usize = 71;
/// Most append messages on their way to one follower.
pub(super) const INFLIGHT_MESSAGES_MAX: usize = 64;
/// Most bytes of entries in one append message; one entry alone may be larger.
pub(super) const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Most bytes of committed entries that one ready hands out.
pub(super) const COMMITTED_BYTES_MAX: u64 = 4 << 20;
/// Bytes of recent entries that a leader keeps in memory for its followers.
pub(super) const CACHE_BYTES_MAX: usize = 1 << 20;
/// Bytes of a log up to which a replica that has nothing gets it, and no snapshot, which costs two syncs.
pub(super) const SEED_LOG_BYTES_MAX: u64 = 64 << 10;

/// Kind of a log entry that holds operations (the crate's `EntryNormal`).
pub const ENTRY_NORMAL: u8 = 0;
/// Kind of a log entry that changes the membership ([`Change`]; the crate's `EntryConfChangeV2`).
pub const ENTRY_CHANGE: u8 = 2;

/// What a group's log and snapshots can give back from disk.
pub trait EntryReader {
    /// Reads entries `lo..hi` (at least one) of a group, about `bytes_max` bytes.
    ///
    /// # Errors
    /// The disk does not give them; the sentence says why.
    fn read(&self, group: u16, lo: u64, hi: u64, bytes_max: usize) -> Result<Vec<LogEntry>, String>;

    /// Bytes of all entries of a group.
    fn bytes(&self, group: u16) -> u64;
}

/// Where a group's log starts, and who takes part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// The group, for reads from the log.
    pub group: u16,
    /// This replica.
    pub replica: u64,
    /// Who takes part, at the mark.
    pub membership: Membership,
    /// Term, vote, commit as last persisted.
    pub hard_state: HardState,
    /// The log starts after this index...
    pub mark_index: u64,
    /// ...whose entry had this term.
    pub mark_term: u64,
    /// Last entry of the log.
    pub last_index: u64,
    /// Runs of entries of one term: first index, term.
    pub terms: Vec<(u64, u64)>,
    /// State machine's index: what the snapshot on disk holds.
    pub applied: u64,
    /// Place in the order in which the voters campaign: 0 is the first.
    pub rank: usize,
    /// Seed of the election timeouts.
    pub seed: u64,
    /// Whether this voter may have voted in an earlier life: it then stays silent for one election timeout.
    pub is_restart: bool,
    /// Bounds of what it has under way.
    pub limits: Limits,
}

/// Why a proposal was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica does not lead.
    #[error("not the leader")]
    NotLeader,
    /// Leadership is being handed over: keep the proposal and try again.
    #[error("leadership is being transferred")]
    Transferring,
    /// Of a change of the membership: another one may be under way.
    #[error("the membership is being changed")]
    Changing,
}

/// One replica of one group.
pub struct Raft {
    engine: raft::Raft<GroupStorage>,
    rounds: Rounds,
    seed: u64,
    rank: usize,
    /// The election timeout of this replica in its term, and that term.
    timeout: (usize, u64),
    silent_ticks: usize,
    /// Who takes part at the applied index.
    membership: Membership,
    /// The log's last index when the last change of the members was applied.
    changed_at: u64,
    /// What the log holds, or will when the readies that were taken are persisted.
    hard_state: HardState,
    /// Who had been heard of when the crate last forgot it: it does at each check of the quorum.
    recently_active: Vec<u64>,
    /// Whether the crate has had its turn since the last tick or message: while this replica cannot read what it must apply,
    /// there always is something to do.
    is_waiting: bool,
    /// Whether this node's disk lacks room, or is slow.
    is_disk_degraded: bool,
    /// Of each replica the last term in which its answer to a heartbeat said that its disk has room and is quick.
    healthy_disk_terms: BTreeMap<u64, u64>,
    /// Index of a snapshot that was accepted and is not durable yet. Until then nothing is applied after it, and the
    /// crate must not campaign: it would look for membership changes in a part of the log that is gone.
    installing: Option<u64>,
    /// Whether it is in a [`replay`].
    is_replaying: bool,
}

impl std::fmt::Debug for Raft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raft")
            .field("replica", &self.engine.id)
            .field("term", &self.term())
            .finish_non_exhaustive()
    }
}

impl Raft {
    /// Starts a replica where its log and snapshot end.
    ///
    /// # Errors
    /// Log and hard state contradict each other; the sentence says how.
    pub fn new(start: Start, reader: Rc<dyn EntryReader>) -> Result<Self, String> {
        let config = Config {
            id: start.replica,
            election_tick: ELECTION_TICKS_MIN,
            min_election_tick: ELECTION_TICKS_MIN,
            max_election_tick: ELECTION_TICKS_MAX,
            // The worker says when: see [`Raft::tick`].
            heartbeat_tick: ELECTION_TICKS_MIN - 1,
            applied: start.applied,
            max_size_per_msg: start.limits.message_bytes,
            max_inflight_msgs: start.limits.inflight_messages,
            check_quorum: true,
            pre_vote: true,
            batch_append: false,
            // The meta group's followers wait for each map; see `Raft::send_commit` for the others.
            skip_bcast_commit: GroupId(start.group) != GroupId::META,
            // No limit, so the crate need not be told what is handed out.
            max_uncommitted_size: u64::MAX,
            ..Config::default()
        };
        let commit = start.hard_state.commit.max(start.applied).max(start.mark_index);
        if commit > start.last_index {
            return Err(format!(
                "committed index {commit} lies after the log's last index {}",
                start.last_index
            ));
        }
        let mut hard_state = eraftpb::HardState::default();
        hard_state.term = start.hard_state.term;
        hard_state.vote = start.hard_state.vote;
        hard_state.commit = commit;
        let storage = GroupStorage {
            group: start.group,
            conf: conf_state(&start.membership),
            hard_state,
            mark_index: start.mark_index,
            mark_term: start.mark_term,
            last_index: start.last_index,
            terms: start.terms,
            cache: VecDeque::new(),
            cache_bytes: 0,
            cache_bytes_max: start.limits.cache_bytes,
            reader,
            snapshot: (start.applied > 0)
                .then(|| (start.mark_index, start.mark_term, start.membership.clone())),
            snapshot_wanted: Cell::new(false),
            unreadable: Cell::new(0),
            stuck: Cell::new(0),
            applied: start.applied,
            seed_log_bytes: start.limits.seed_log_bytes,
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        assert_ne!(config.id, raft::INVALID_ID, "a replica has an id");
        let engine = raft::Raft::new(&config, storage, &logger).map_err(|e| e.to_string())?;
        let silent_ticks = if start.is_restart { ELECTION_TICKS_MIN } else { 0 };
        let mut raft = Self {
            rounds: Rounds::new(&engine, start.applied, start.limits.committed_bytes),
            engine,
            seed: start.seed,
            rank: start.rank,
            timeout: (0, 0), // drawn below, whatever the term
            silent_ticks,
            membership: start.membership,
            changed_at: 0,
            hard_state: start.hard_state,
            recently_active: Vec::new(),
            is_waiting: false,
            is_disk_degraded: false,
            healthy_disk_terms: BTreeMap::new(),
            installing: None,
            is_replaying: false,
        };
        raft.draw_timeout();
        Ok(raft)
    }

    /// Takes a message of a peer. Messages that make no sense here are dropped: the network may repeat and delay.
    pub fn step(&mut self, mut message: Message) {
        let kind = message.0.get_msg_type();
        if self.silent_ticks > 0
            && matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
        {
            return;
        }
        if matches!(kind, MessageType::MsgReadIndex | MessageType::MsgReadIndexResp) {
            return;
        }
        let cannot_lead = self.installing.is_some() || self.is_replaying;
        if (self.silent_ticks > 0 || cannot_lead) && kind == MessageType::MsgTimeoutNow {
            return;
        }
        if message.0.term > self.term() && is_answer(kind) && self.has_recent_leader() {
            // An answer to what it asked before it heard of its leader, as a vote that is refused. It would forget that leader,
            // who counts on it, and then vote for another.
            return;
        }
        if kind == MessageType::MsgHeartbeat && message.0.commit > self.last_index() {
            // The leader believes that this log holds more than it does: it lost a part of what it had acknowledged.
            return;
        }
        self.record_disk_health(&mut message);
        self.is_waiting = false;
        // Messages that a replica only sends to itself are not decoded. An answer of one that is no member counts for nothing.
        debug_assert!(!raft::raw_node::is_local_msg(kind));
        if !is_answer(kind) || self.engine.prs().get(message.from()).is_some() {
            let _ = self.engine.step(message.0);
        }
        self.set_timeout();
    }

    /// Tells the crate of an event here that concerns `replica`. What it refuses, it has no use for.
    fn step_local(&mut self, msg_type: MessageType, replica: u64, reject: bool) {
        let _ = self.engine.step(eraftpb::Message { msg_type, from: replica, reject, ..Default::default() });
    }

    /// Takes the heartbeats and the answers to heartbeats that wait to be sent, if nothing else does. The caller has no hard
    /// state that waits for the disk: such an answer promises only a term, which the log then holds.
    ///
    /// They could as well be a part of a [`Ready`], at several times the cost.
    pub fn take_heartbeats(&mut self) -> impl Iterator<Item = Message> {
        let is_fit = !self.is_disk_degraded;
        let raft = &mut self.engine;
        let is_held = (raft.term, raft.vote) == (self.hard_state.term, self.hard_state.vote);
        let count = if is_held && raft.msgs.iter().all(message::is_heartbeat) { raft.msgs.len() } else { 0 };
        raft.msgs.drain(..count).map(move |mut message| {
            message::set_disk_healthy(&mut message, is_fit);
            Message(message)
        })
    }

    /// Reads what an answer to a heartbeat says of its sender's disk, which is not for the crate.
    fn record_disk_health(&mut self, message: &mut Message) {
        if let Some(is_fit) = message.take_disk_healthy()
            && message.0.term == self.term()
            && self.engine.prs().get(message.from()).is_some()
        {
            self.healthy_disk_terms.insert(message.from(), if is_fit { message.0.term } else { 0 });
        }
    }

    /// Says whether this node's disk lacks room, or is slow: its leaders hear of it.
    pub fn set_disk_degraded(&mut self, is_disk_degraded: bool) {
        self.is_disk_degraded = is_disk_degraded;
    }

    /// Whether this node's disk lacks room, or is slow.
    pub fn is_disk_degraded(&self) -> bool {
        self.is_disk_degraded
    }

    /// Whether it follows a leader of whom it has heard so lately that the leader may count on it.
    fn has_recent_leader(&self) -> bool {
        let raft = &self.engine;
        raft.state == StateRole::Follower
            && raft.leader_id != raft::INVALID_ID
            && raft.election_elapsed < ELECTION_TICKS_MIN
    }

    /// Starts an election now.
    pub fn campaign(&mut self) {
        if self.installing.is_some() || self.is_replaying || !self.engine.promotable() {
            return;
        }
        self.step_local(MessageType::MsgHup, raft::INVALID_ID, false);
        self.set_timeout();
    }

    /// Appends an entry to the leader's log and returns its index.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub fn propose(&mut self, data: Vec<u8>) -> Result<u64, ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        if self.engine.lead_transferee.is_some() {
            return Err(ProposeError::Transferring);
        }
        let entry = eraftpb::Entry { data: data.into(), ..eraftpb::Entry::default() };
        self.append(entry).ok_or(ProposeError::NotLeader)
    }

    /// Appends an entry to the leader's log, sends it, and returns its index; `None`: the leader is no member any more.
    ///
    /// The crate's own way in makes a message of it, and would parse a change of the members as protobuf.
    fn append(&mut self, entry: eraftpb::Entry) -> Option<u64> {
        let raft = &mut self.engine;
        if raft.prs().get(raft.id).is_none() || !raft.append_entry(&mut [entry]) {
            return None;
        }
        raft.bcast_append();
        Some(raft.raft_log.last_index())
    }

    /// Asks a quorum whether this replica still leads; the answer comes as [`Ready::reads`] with the same context.
    pub fn read_index(&mut self, context: u64) {
        if self.is_leader() {
            let mut ask = eraftpb::Message { msg_type: MessageType::MsgReadIndex, ..Default::default() };
            let data = Bytes::copy_from_slice(&context.to_le_bytes());
            ask.entries.push(eraftpb::Entry { data, ..Default::default() });
            let _ = self.engine.step(ask);
        }
    }

    /// A follower's question to its leader how far it must apply. It is ours, not the crate's, which would drop it silently
    /// and ask a quorum each time.
    pub fn request_read_index(&self, leader: u64, round: u64) -> Message {
        self.read_message(MessageType::MsgReadIndex, leader, round, 0)
    }

    /// The leader's answer to `round` of `replica`.
    pub fn answer_read_index(&self, replica: u64, round: u64, index: u64) -> Message {
        self.read_message(MessageType::MsgReadIndexResp, replica, round, index)
    }

    /// Tells a follower at once what is committed, if it is not known to know. Else that goes with the next entry or heartbeat:
    /// a message of its own, and its answer, would double the messages of a write.
    pub fn send_commit(&mut self, replica: u64) {
        let raft = &mut self.engine;
        let committed = raft.raft_log.committed;
        if raft.state == StateRole::Leader
            && raft.prs().get(replica).is_some_and(|follower| follower.committed_index < committed)
        {
            raft.send_append(replica);
        }
    }

    fn read_message(&self, kind: MessageType, to: u64, round: u64, index: u64) -> Message {
        let mut m = eraftpb::Message::default();
        m.set_msg_type(kind);
        (m.to, m.from, m.term, m.index) = (to, self.replica(), self.term(), index);
        m.context = Bytes::copy_from_slice(&round.to_le_bytes());
        Message(m)
    }

    /// Begins to hand leadership to `replica`. Ends by itself after one election timeout.
    pub fn transfer_leader(&mut self, replica: u64) {
        if self.is_leader() && self.membership.voters.contains(&replica) {
            self.step_local(MessageType::MsgTransferLeader, replica, false);
        }
    }

    /// The link to a peer broke: probe it before sending more.
    pub fn report_unreachable(&mut self, replica: u64) {
        self.recently_active.retain(|&other| other != replica);
        self.step_local(MessageType::MsgUnreachable, replica, false);
    }

    /// A snapshot was delivered to `replica`, or could not be.
    pub fn report_snapshot(&mut self, replica: u64, is_delivered: bool) {
        self.step_local(MessageType::MsgSnapStatus, replica, !is_delivered);
    }

    /// A snapshot at `index` (applied), with these members, is on disk; the log before it is gone. Returns what was in memory of
    /// it: many entries, to be freed on another thread.
    pub fn compacted(
        &mut self,
        index: u64,
        term: u64,
        membership: Membership,
    ) -> impl std::fmt::Debug + Send + use<> {
        self.engine.mut_store().compact(index, term, membership)
    }

    /// Takes the entries that are in memory, of a replica that ends.
    pub fn take_entries(&mut self) -> impl std::fmt::Debug + Send + use<> {
        std::mem::take(&mut self.engine.mut_store().cache)
    }

    /// The snapshot on disk is of no use: none is sent until there is another one.
    pub fn snapshot_lost(&mut self) {
        self.engine.mut_store().snapshot = None;
    }

    /// Whether a snapshot is on disk, as far as is known.
    pub fn has_snapshot(&self) -> bool {
        self.engine.store().snapshot.is_some()
    }

    /// Whether [`Self::take_snapshot_wanted`] has something.
    pub fn is_snapshot_wanted(&self) -> bool {
        self.engine.store().snapshot_wanted.get()
    }

    /// Whether a follower needs a snapshot and none that serves is on disk. Reading clears it.
    pub fn take_snapshot_wanted(&self) -> bool {
        self.engine.store().snapshot_wanted.replace(false)
    }

    /// The log's first index - 1, which a snapshot covers.
    pub fn mark_index(&self) -> u64 {
        self.engine.store().mark_index
    }
}

/// Whether a message answers one of a leader or of a candidate.
fn is_answer(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
    )
}

#[cfg(test)]
pub(super) mod tests;
