//! The Raft engine of one group. Only this module and its children use the `raft` crate's types.
//!
//! The crate is a pure state machine. This wrapper adds:
//! - election timeouts from our own seed (`set_timeout`), so that a simulated run repeats to the byte, and
//!   staggered by rank, so that two followers of a dead leader do not split the vote;
//! - longer timeouts after failed elections, whose votes may wait for slow disks;
//! - a restarted voter that withholds its vote for one election timeout, since a leader's lease may still rely on it;
//! - an earlier election after a leader's crash (`promise`);
//! - silence while a group has no work (`rest`);
//! - our own codec for messages (the crate's protobuf parser never sees outside bytes);
//! - a driver that lends entries and keeps its buffers (`rounds`), in place of the crate's `RawNode`;
//! - large entries and catch-up that wait for the worker (`bulk`);
//! - a storage that keeps recent entries in memory and reads older ones back from the log.
//!
//! `batch_append` stays off, because it can attach entries to a message with a different previous index.

mod bulk;
mod convert;
mod divergence;
mod fitness;
mod members;
mod message;
mod promise;
mod replay;
mod rest;
mod rounds;
mod state;
mod storage;
mod timing;

use super::error::StartError;
use super::fitness::Fitness;
use super::limits::Limits;
use super::membership::{Change, Membership};
use crate::log::{HardState, LogEntry};
use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use raft::{Config, StateRole};
use ringfort_ordered::OrderedMap;
use ringfort_wire::GroupId;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

pub(crate) use bulk::BulkProgress;
pub(super) use divergence::Fingerprint;
pub use message::{Message, Promise};
pub(super) use promise::BRIEF_PROMISE_TICKS;
pub(super) use rest::Vouch;
pub(crate) use rounds::{Committed, Round};
pub use state::Follower;

use convert::conf_state;
use rounds::Rounds;
use storage::GroupStorage;

/// Length of one tick, milliseconds.
pub const TICK_MS: u64 = 10;
/// Ticks between a leader's heartbeats while its worker is not idle.
pub(crate) const HEARTBEAT_TICKS: usize = 5;
/// Fewest ticks without a leader after which a follower campaigns; also how long a vote is withheld.
pub(crate) const ELECTION_TICKS_MIN: usize = 40;
/// One more than the most ticks without a leader after which a follower campaigns.
pub const ELECTION_TICKS_MAX: usize = 71;
/// Most ordinary append messages in flight to one follower.
pub(super) const INFLIGHT_MESSAGES_MAX: usize = 256;
/// Most bytes of entries in one append message; one entry alone may be larger.
pub(super) const MESSAGE_BYTES_MAX: u64 = 64 << 10;
/// Most bytes of committed entries that one round returns.
pub(super) const COMMITTED_BYTES_MAX: u64 = 4 << 20;
/// Most bytes of applied entries that a leader keeps in memory for the followers that lack them.
pub(super) const CACHE_BYTES_MAX: usize = 1 << 20;
/// Log size up to which an empty replica is sent the log instead of a snapshot, which costs two syncs.
pub(super) const SEED_LOG_BYTES_MAX: u64 = 64 << 10;

/// Kind of a log entry that holds operations (the crate's `EntryNormal`).
pub const ENTRY_NORMAL: u8 = 0;
/// Kind of a log entry that changes the membership ([`Change`]; the crate's `EntryConfChangeV2`).
pub const ENTRY_CHANGE: u8 = 2;

/// Reads a group's log entries back from disk.
pub(crate) trait EntryReader {
    /// Reads entries `lo..hi` (at least one) of a group, about `bytes_max` bytes.
    ///
    /// # Errors
    /// The entries cannot be read.
    fn read(&self, group: u16, lo: u64, hi: u64, bytes_max: usize) -> std::io::Result<Vec<LogEntry>>;

    /// Bytes of all entries of a group.
    fn bytes(&self, group: u16) -> u64;
}

/// The persisted state from which a replica starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Start {
    /// The group, for reads from the log.
    pub group: u16,
    /// This replica's id.
    pub replica: u64,
    /// The membership at `mark_index`.
    pub membership: Membership,
    /// Term, vote, commit as last persisted.
    pub hard_state: HardState,
    /// The snapshot point: the log starts after this index.
    pub mark_index: u64,
    /// Term of the entry at `mark_index`.
    pub mark_term: u64,
    /// Last entry of the log.
    pub last_index: u64,
    /// First index and term of each run of entries with the same term.
    pub terms: Vec<(u64, u64)>,
    /// The applied index, which is that of the snapshot on disk.
    pub applied: u64,
    /// Position in the order in which voters campaign; 0 is first.
    pub rank: usize,
    /// Seed of the election timeouts.
    pub seed: u64,
    /// Whether this voter may have run before. If so, it withholds its vote for one election timeout.
    pub is_restart: bool,
    /// Limits on messages, entries and caches.
    pub limits: Limits,
}

/// Why a proposal was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica does not lead.
    #[error("not the leader")]
    NotLeader,
    /// Leadership is being transferred. Keep the proposal and retry.
    #[error("leadership is being transferred")]
    Transferring,
    /// A membership change was proposed while another may still be in progress.
    #[error("the membership is being changed")]
    Changing,
}

/// One replica of one group.
pub struct Raft {
    engine: raft::Raft<GroupStorage>,
    rounds: Rounds,
    bulk: bulk::BulkFollowers,
    seed: u64,
    rank: usize,
    /// Number of replicas that have a rank.
    ranks: usize,
    /// This replica's election timeout in ticks, and the term for which it was drawn.
    timeout: (usize, u64),
    /// The leader's rank, and the timeout that holds instead while a leader is known.
    leader_rank: usize,
    follower_timeout: usize,
    backoff: timing::Backoff,
    promises: promise::Promises,
    rest: rest::Rest,
    /// Ticks for which a restarted voter still ignores vote requests.
    silent_ticks: usize,
    /// The membership at the applied index.
    membership: Membership,
    /// The log's last index when the last change of the members was applied.
    changed_at: u64,
    /// The hard state in the log, once all rounds taken so far are persisted.
    hard_state: HardState,
    /// The followers that were active before the last quorum check, which resets the crate's own flags.
    recently_active: Vec<u64>,
    /// Whether a round has been tried since the last tick or message. This prevents a busy loop while committed entries
    /// cannot be read, when the crate always reports work.
    is_waiting: bool,
    fitness: Fitness,
    /// See [`Raft::set_memory_figures`].
    memory_figures: (u64, u64),
    /// See [`Raft::fingerprint`].
    fingerprint: Fingerprint,
    /// For each replica, the term of its last heartbeat response, and the fitness that it reported.
    reported_fitness: OrderedMap<u64, (u64, Fitness)>,
    /// Index of a snapshot that was accepted and is not durable yet. Until then nothing is applied after it, and the
    /// crate must not campaign: it would look for membership changes in a part of the log that is gone.
    installing: Option<u64>,
    /// Whether the replica is replaying its log; see [`replay`].
    is_replaying: bool,
    /// See [`Raft::allow_leading`].
    may_lead: bool,
    /// The part of a tick that a stretched election timer has not counted yet.
    #[cfg(debug_assertions)]
    tick_remainder: u64,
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
    /// The log and the hard state contradict each other; the message says how.
    pub(crate) fn new(start: Start, reader: Rc<dyn EntryReader>) -> Result<Self, StartError> {
        let config = Config {
            id: start.replica,
            election_tick: ELECTION_TICKS_MIN,
            min_election_tick: ELECTION_TICKS_MIN,
            max_election_tick: ELECTION_TICKS_MAX,
            // The worker decides when heartbeats are sent; see `Raft::tick`.
            heartbeat_tick: ELECTION_TICKS_MIN - 1,
            applied: start.applied,
            max_size_per_msg: start.limits.message_bytes,
            max_inflight_msgs: start.limits.inflight_messages,
            check_quorum: true,
            pre_vote: true,
            batch_append: false,
            // Only the meta group broadcasts commits at once, because its followers wait for each map. See
            // `Raft::send_commit`.
            skip_bcast_commit: GroupId(start.group) != GroupId::META,
            // Unlimited, so that the crate need not be informed of applied bytes.
            max_uncommitted_size: u64::MAX,
            ..Config::default()
        };
        // The stored commit index may lag, but everything in the snapshot is committed.
        let commit = start.hard_state.commit.max(start.applied).max(start.mark_index);
        if commit > start.last_index {
            return Err(StartError::CommitAfterLog { commit, last: start.last_index });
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
            last_run: start.terms.last().copied(),
            terms: start.terms,
            cache: VecDeque::new(),
            cache_bytes: 0,
            cache_bytes_max: start.limits.cache_bytes,
            reader,
            snapshot: (start.applied > 0)
                .then(|| (start.mark_index, start.mark_term, start.membership.clone())),
            snapshot_wanted: Cell::new(false),
            may_send: true,
            is_send_wanted: Cell::new(false),
            unreadable: Cell::new(0),
            stuck: Cell::new(0),
            applied: start.applied,
            seed_log_bytes: start.limits.seed_log_bytes,
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        assert_ne!(config.id, raft::INVALID_ID, "a replica has an id");
        let engine = raft::Raft::new(&config, storage, &logger)?;
        let silent_ticks = if start.is_restart { ELECTION_TICKS_MIN } else { 0 };
        let mut raft = Self {
            rounds: Rounds::new(&engine, start.applied, start.limits.committed_bytes),
            engine,
            bulk: bulk::BulkFollowers::default(),
            seed: start.seed,
            rank: start.rank,
            ranks: start.membership.voters.len(),
            timeout: (0, 0), // drawn below, whatever the term
            leader_rank: usize::MAX,
            follower_timeout: 0,
            backoff: timing::Backoff::default(),
            promises: promise::Promises::default(),
            rest: rest::Rest::new(start.limits.slow_beat_ticks),
            silent_ticks,
            membership: start.membership,
            changed_at: 0,
            hard_state: start.hard_state,
            recently_active: Vec::new(),
            is_waiting: false,
            fitness: Fitness::Fit,
            memory_figures: (0, 0),
            fingerprint: Fingerprint::default(),
            reported_fitness: OrderedMap::new(),
            installing: None,
            is_replaying: false,
            may_lead: true,
            #[cfg(debug_assertions)]
            tick_remainder: 0,
        };
        raft.draw_timeout();
        Ok(raft)
    }

    /// Handles a message from a peer. Messages that do not apply are dropped, since the network may duplicate and
    /// delay.
    pub fn step(&mut self, mut message: Message) {
        let kind = message.inner.get_msg_type();
        // A leader's lease may still rely on what this voter acknowledged before it restarted.
        if self.silent_ticks > 0 && message.is_vote_request() {
            return;
        }
        // Followers' ReadIndex messages are handled by the group, not by the crate.
        if matches!(kind, MessageType::MsgReadIndex | MessageType::MsgReadIndexResp) {
            return;
        }
        // Ignore a leadership transfer while this replica must not campaign.
        if kind == MessageType::MsgTimeoutNow && (self.ignores_transfers() || !self.may_lead) {
            return;
        }
        if message.inner.term > self.term() && is_answer(kind) && self.has_recent_leader() {
            // A late response, such as a rejected vote, to a request from before the current leader was known. Its
            // higher term would make this replica forget the leader, whose lease relies on it, and vote for another.
            return;
        }
        if message.leader().is_some_and(|(_, term)| self.term() <= term) {
            self.promises.give(&message);
        }
        if kind == MessageType::MsgHeartbeat && message.inner.commit > self.last_index() {
            return self.report_lost_entries(message);
        }
        if kind == MessageType::MsgHeartbeatResponse && message.inner.index != 0 {
            self.forget_progress(&message);
        }
        let is_heartbeat_wanted = self.note_for_rest(&message);
        self.record_fitness(&mut message);
        self.is_waiting = false;
        // The decoder rejects local message types. Responses from non-members are ignored.
        debug_assert!(!raft::raw_node::is_local_msg(kind));
        if !is_answer(kind) || self.engine.prs().get(message.from()).is_some() {
            let _ = self.engine.step(message.inner);
        }
        if is_heartbeat_wanted {
            self.engine.ping();
        }
        self.set_timeout();
    }

    /// Answers a heartbeat which shows that this log has lost acknowledged entries, as in a folder that was put back from a
    /// copy. The answer's index is the first that the log lacks.
    #[cold]
    fn report_lost_entries(&mut self, heartbeat: Message) {
        let (answer, missing) = (self.engine.msgs.len(), self.last_index() + 1);
        // The crate would panic on a commit index past the log's end. Without its context, the answer confirms no read.
        self.step(Message::new(eraftpb::Message { commit: 0, context: Bytes::new(), ..heartbeat.inner }));
        if let Some(answer) = self.engine.msgs.get_mut(answer).filter(|answer| message::is_heartbeat(answer))
        {
            answer.index = missing;
        }
    }

    /// Searches again for the end of a follower's log, as a new leader does. An idle leader would send it nothing.
    #[cold]
    fn forget_progress(&mut self, Message { inner: answer, .. }: &Message) {
        let next = self.last_index() + 1;
        if self.is_leader()
            && answer.term == self.term()
            && let Some(follower) = self.engine.mut_prs().get_mut(answer.from)
            && answer.index <= follower.matched
        {
            follower.become_probe();
            (follower.matched, follower.next_idx) = (0, next);
        }
    }

    /// Reports a local event about `replica` to the crate. Errors are ignored: they mean that the event is irrelevant.
    fn step_local(&mut self, msg_type: MessageType, replica: u64, reject: bool) {
        let _ = self.engine.step(eraftpb::Message { msg_type, from: replica, reject, ..Default::default() });
    }

    /// Takes the pending heartbeats and heartbeat responses, provided that no other message is pending. The caller must
    /// have no term or vote waiting for the disk, so that the term which a response promises is already in the log.
    ///
    /// Heartbeats could also go through the `raft` crate's `Ready`, at several times the cost.
    pub(crate) fn take_heartbeats(&mut self) -> impl Iterator<Item = Message> {
        let reports = self.reports();
        let raft = &mut self.engine;
        let is_held = (raft.term, raft.vote) == (self.hard_state.term, self.hard_state.vote);
        let count = if is_held && raft.msgs.iter().all(message::is_heartbeat) { raft.msgs.len() } else { 0 };
        raft.msgs.drain(..count).map(move |inner| reports.add_to(inner))
    }

    #[inline]
    fn reports(&self) -> message::Reports {
        message::Reports {
            fitness: self.fitness_to_report(),
            memory_figures: self.memory_figures,
            fingerprint: self.fingerprint,
            is_promise_brief: self.promises.asks_brief,
        }
    }

    /// Sets the number that this replica's appends and heartbeats carry, and the number that its responses to them
    /// carry. 0 means none.
    pub(super) fn set_memory_figures(&mut self, as_leader: u64, as_follower: u64) {
        self.memory_figures = (as_leader, as_follower);
    }

    /// Sends heartbeats now, if this replica leads.
    pub(super) fn ping(&mut self) {
        self.engine.ping();
        self.is_waiting = false;
    }

    /// Whether this follower received a message from its leader so recently that the leader's lease may rely on it.
    fn has_recent_leader(&self) -> bool {
        let raft = &self.engine;
        raft.state == StateRole::Follower
            && raft.leader_id != raft::INVALID_ID
            && raft.election_elapsed < ELECTION_TICKS_MIN
    }

    /// With `false`, the replica steps down and does not campaign. It still votes and appends.
    #[cold]
    pub(super) fn allow_leading(&mut self, is_allowed: bool) {
        // A sole voter wins at once, and the crate panics if a new leader has entries that are not persisted.
        let is_ready = !self.is_singleton() || self.engine.raft_log.persisted == self.last_index();
        self.may_lead = is_allowed && (self.may_lead || is_ready);
        if !is_allowed && self.engine.state != StateRole::Follower {
            self.forget_leader(self.term());
        }
    }

    /// Starts an election now.
    pub(crate) fn campaign(&mut self) {
        if self.installing.is_some() || self.is_replaying || !self.may_lead || !self.engine.promotable() {
            return;
        }
        self.step_local(MessageType::MsgHup, raft::INVALID_ID, false);
        self.set_timeout();
    }

    /// Appends an entry to the leader's log and returns its index.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub(crate) fn propose(&mut self, data: Vec<u8>) -> Result<u64, ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        if self.engine.lead_transferee.is_some() {
            return Err(ProposeError::Transferring);
        }
        let entry = eraftpb::Entry { data: data.into(), ..eraftpb::Entry::default() };
        self.append(entry).ok_or(ProposeError::NotLeader)
    }

    /// Appends an entry to the leader's log, sends it, and returns its index; `None` if the leader is no longer a
    /// member.
    ///
    /// This bypasses the crate's proposal path, which builds a message and would parse a membership change as protobuf.
    fn append(&mut self, entry: eraftpb::Entry) -> Option<u64> {
        let raft = &mut self.engine;
        if raft.prs().get(raft.id).is_none() || !raft.append_entry(&mut [entry]) {
            return None;
        }
        // The entry is not in the storage yet, which therefore could not hold it back.
        match raft.store().may_send {
            true => raft.bcast_append(),
            false => raft.store().is_send_wanted.set(true),
        }
        Some(raft.raft_log.last_index())
    }

    /// Asks a quorum whether this replica still leads; the answer comes from [`Raft::take_round`] with the same context.
    pub(crate) fn read_index(&mut self, context: u64) {
        if self.is_leader() {
            let mut ask = eraftpb::Message { msg_type: MessageType::MsgReadIndex, ..Default::default() };
            let data = Bytes::copy_from_slice(&context.to_le_bytes());
            ask.entries.push(eraftpb::Entry { data, ..Default::default() });
            let _ = self.engine.step(ask);
        }
    }

    /// Builds a follower's ReadIndex request. The group handles these itself, because the crate may drop them silently
    /// and asks a quorum for each.
    pub(crate) fn request_read_index(&self, leader: u64, round: u64) -> Message {
        self.read_message(MessageType::MsgReadIndex, leader, round, 0)
    }

    /// The leader's answer to `round` of `replica`.
    pub(crate) fn answer_read_index(&self, replica: u64, round: u64, index: u64) -> Message {
        self.read_message(MessageType::MsgReadIndexResp, replica, round, index)
    }

    /// Sends the commit index to a follower now, unless it is known to have it. Normally the index travels with the
    /// next entry or heartbeat, since a separate message and its response would double the messages per write.
    pub(crate) fn send_commit(&mut self, replica: u64) {
        let raft = &mut self.engine;
        let committed = raft.raft_log.committed;
        if raft.state == StateRole::Leader
            && raft.prs().get(replica).is_some_and(|follower| follower.committed_index < committed)
        {
            raft.send_append(replica);
        }
    }

    /// Takes it from the leader of `term` that its entry at `index` is committed. Returns whether this follower has that
    /// entry and did not know. By the Log Matching Property (Raft §5.3), all earlier entries are then the leader's too.
    pub(super) fn learn_commit(&mut self, term: u64, index: u64) -> bool {
        let raft = &mut self.engine;
        raft.state == StateRole::Follower && raft.term == term && raft.raft_log.maybe_commit(index, term)
    }

    fn read_message(&self, kind: MessageType, to: u64, round: u64, index: u64) -> Message {
        let mut m = eraftpb::Message::default();
        m.set_msg_type(kind);
        (m.to, m.from, m.term, m.index) = (to, self.replica(), self.term(), index);
        m.context = Bytes::copy_from_slice(&round.to_le_bytes());
        self.reports().add_to(m)
    }

    /// Starts a leadership transfer to `replica`. It is aborted after one election timeout.
    pub(crate) fn transfer_leader(&mut self, replica: u64) {
        if self.is_leader() && self.membership.voters.contains(&replica) {
            self.step_local(MessageType::MsgTransferLeader, replica, false);
        }
    }

    /// Reports that the link to a peer broke, so that the peer is probed before more entries are sent.
    pub(crate) fn report_unreachable(&mut self, replica: u64) {
        self.repeat_report();
        self.recently_active.retain(|&other| other != replica);
        // The peer may come back as a new process, for which its last report does not hold.
        self.reported_fitness.insert(replica, (self.term(), Fitness::Starting));
        self.step_local(MessageType::MsgUnreachable, replica, false);
    }

    /// Reports whether a snapshot was delivered to `replica`.
    pub(crate) fn report_snapshot(&mut self, replica: u64, is_delivered: bool) {
        self.step_local(MessageType::MsgSnapStatus, replica, !is_delivered);
    }

    /// Reports that a snapshot at the applied `index` is on disk, and the log before it is gone. Returns the cached
    /// entries of that part, to be freed on another thread.
    pub(crate) fn compacted(
        &mut self,
        index: u64,
        term: u64,
        membership: Membership,
    ) -> impl std::fmt::Debug + Send + use<> {
        self.engine.mut_store().compact(index, term, membership)
    }

    /// Takes the cached entries of a replica that is being dropped.
    pub(crate) fn take_entries(&mut self) -> impl std::fmt::Debug + Send + use<> {
        std::mem::take(&mut self.engine.mut_store().cache)
    }

    /// Marks the snapshot on disk as unusable. None is sent until a new one is written.
    pub(crate) fn snapshot_lost(&mut self) {
        self.engine.mut_store().snapshot = None;
    }

    /// Whether a snapshot is on disk, as far as is known.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.engine.store().snapshot.is_some()
    }

    /// Whether [`Self::take_snapshot_wanted`] would return `true`.
    pub(crate) fn is_snapshot_wanted(&self) -> bool {
        self.engine.store().snapshot_wanted.get()
    }

    /// Whether a follower needs a snapshot and no suitable one is on disk. Clears the request.
    pub(crate) fn take_snapshot_wanted(&self) -> bool {
        self.engine.store().snapshot_wanted.replace(false)
    }

    /// The snapshot point: the index just before the log's first entry.
    pub fn mark_index(&self) -> u64 {
        self.engine.store().mark_index
    }
}

/// Whether a message is a response to a leader or a candidate.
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
