//! One replica of one Raft group, as a synchronous state machine. It has no I/O and no clock: inputs are arguments, and
//! effects leave through [`Ports`].
//!
//! The worker ([`crate::worker`]) drives each group through these steps in every turn:
//!
//! 1. [`Group::write`] queues writes, [`Group::read`] executes reads that the lease covers;
//! 2. [`Group::propose`] makes **one** log entry of all queued writes (see [`INFLIGHT_MAX`]);
//! 3. [`Group::take_round`] returns what must be logged; [`Group::apply_taken`] applies committed entries and replies;
//! 4. [`Group::persisted`] releases votes and acknowledgements once the log is as durable as the mode requires;
//! 5. [`Group::finish_read`] checks the lease again **after** a read was executed, and only then answers it.
//!
//! [`Group::resume`] runs one slice of a command that spans several turns; see [`long`].
//!
//! # Invariants
//! - `applied <= committed <= last`; log time goes back only when nothing is left that has expired by it.
//! - Each [`Origin`] gets at most one reply, and a write gets it only after its entry is applied. Under
//!   `acknowledge leader` the write may be [accepted](Ports::accept) before that.
//! - A leader's read sees the state at a moment after it arrived, at which no other replica could lead.

mod acceptance;
pub(crate) mod backpressure;
pub mod backup;
pub(crate) mod divergence;
mod error;
mod expiry;
pub(crate) mod fast_path;
pub(crate) mod fitness;
mod following;
pub(crate) mod functions;
mod handover;
mod hubs;
pub(crate) mod lease;
pub mod limits;
pub mod long;
pub mod machine;
pub mod membership;
pub mod memory;
mod prefetch;
pub mod raft;
pub(crate) mod rank;
pub mod reads;
pub(crate) mod recording;
mod replay;
mod rounds;
pub mod scripts;
mod served_level;
pub mod skip;
mod snapshot_size;
mod snapshots;
pub mod split;
mod status;
#[cfg(test)]
mod tests;
mod time;
mod timing;
pub(crate) mod transactions;
mod write_queue;
mod writes;

use crate::clock::{ClusterTime, Now, Trust};
use crate::log::LogEntry;
pub use divergence::Diverged;
use error::ApplyCause;
pub(crate) use error::ApplyError;
pub use error::SnapshotError;
use fitness::Fitness;
use lease::Lease;
use limits::Limits;
use machine::PartitionMachine;
use membership::{Step, Wanted};
use memory::Memory;
use raft::{EntryReader, FastMessage, Message, Raft, Start};
use reads::Reads;
use ringfort_cluster::meta::MetaMachine;
use ringfort_cluster::meta::leaders::Tier;
use ringfort_ring::{NodeId, Slot};
use ringfort_session::Ticket;
use ringfort_store::{LargeValue, Store};
use ringfort_wire::GroupId;
use ringfort_wire::counters::Counters;
use ringfort_wire::entry::OPS_MAX;
use ringfort_wire::request::Status;
use rounds::{Taken, Unpersisted};
pub use status::GroupStatus;
use std::collections::VecDeque;
use std::rc::Rc;
use write_queue::WriteQueue;
use writes::Inflight;

/// Most entries of full size that a leader has proposed and not yet seen committed.
pub(crate) const INFLIGHT_MAX: usize = 4;
/// Size at which queued writes are split into several entries. A single write may be larger.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Most bytes of writes that may wait to be proposed. Further writes are answered `Busy`.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Steps of freeing memory per call of [`Group::reclaim`]. Each takes a few microseconds.
const RECLAIM_STEPS: usize = 8;
/// Most entries by which a transferee may lag. It can catch up on these within a few milliseconds.
const BEHIND_MAX: u64 = 256;
/// Ticks that a replica leads before it returns leadership to the preferred replica. This is longer than a planned stop
/// of that replica takes; otherwise leadership would bounce between the two.
const RETURN_TICKS: u64 = 500;

/// The recipient of a reply. Opaque to the group, which only passes it back to the worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// No reply is expected.
    None,
    /// Request `id` of a proxy's link.
    Link {
        /// The link's id within the worker.
        link: u64,
        /// The request's id on that link.
        id: u64,
    },
    /// A client of the node's own port, on this worker or another one.
    Client {
        /// The worker that holds the connection.
        worker: u16,
        /// The client's id within that worker.
        client: u64,
        /// The command's position among the client's replies.
        ticket: Ticket,
        /// Hash slot of the command's keys, for a redirection.
        slot: Slot,
        /// Whether the client uses TLS, and must be redirected to a TLS address.
        is_tls: bool,
    },
    /// One part of a split command, whose replies this node joins.
    Gather {
        /// The worker that joins the replies.
        worker: u16,
        /// The split command's id within that worker.
        gather: u64,
    },
    /// A follower's ReadIndex request: up to which index must it apply to see every acknowledged write?
    Follower {
        /// The follower's replica id.
        replica: u64,
        /// The follower's number for this round, echoed in the response.
        round: u64,
    },
    /// A change of the cluster map that came over the peer port.
    Meta {
        /// The request's id within the worker.
        number: u64,
    },
}

/// The outputs of a group: replies to clients and messages to peers. Implemented by the worker.
pub trait Ports {
    /// Answers `origin`.
    fn reply(&mut self, origin: Origin, status: Status<'_>);
    /// Answers a read with `head`, then `value`, then CRLF.
    fn reply_large(&mut self, origin: Origin, head: &[u8], value: LargeValue);
    /// Answers a read with a reply that need not be copied.
    fn reply_owned(&mut self, origin: Origin, reply: Vec<u8>) {
        self.reply(origin, Status::Done(&reply));
    }
    /// Reports that the write of `origin` is in the leader's log and will be answered with OK, so that its client need not
    /// wait for the commit. Returns the recipient of the real reply.
    fn accept(&mut self, origin: Origin) -> Origin {
        origin
    }
    /// Answers a request that was not executed, because `group` is sealed for a split.
    fn refuse_sealed(&mut self, _group: GroupId, origin: Origin, _access: Access, _body: &[u8]) {
        self.reply(origin, Status::Busy);
    }
    /// Size in bytes of the largest reply that `origin` can take now. A read with a larger reply is parked.
    fn room(&self, origin: Origin) -> usize;
    /// Whether `origin` can take the reply to a long read, whose size is not known in advance.
    fn has_room_for_long_read(&self, origin: Origin) -> bool {
        self.room(origin) == usize::MAX
    }
    /// Whether [`Ports::is_congested`] may be true for any origin. It is asked for every entry, so it must be cheap.
    fn has_congested_links(&self) -> bool {
        false
    }
    /// Whether `origin` is so far behind with its replies that a write which may return data should not start.
    fn is_congested(&self, _origin: Origin) -> bool {
        false
    }
    /// Whether `origin` has no room for the answer to a transaction's `Try`.
    fn delays_tries(&self, origin: Origin) -> bool {
        self.is_congested(origin)
    }
    /// Whether `origin` is further behind than a congested one, so that a write which has started should pause too.
    fn is_full(&self, _origin: Origin) -> bool {
        false
    }
    /// Reserves output space for the reply to a read that was executed in this turn.
    fn reserve(&mut self, origin: Origin, bytes: usize);
    /// Holds a read until there is room for `reply_bytes`, and then resubmits it. `since_us` is its arrival time.
    ///
    /// Returns `false` if the read was not taken, in which case the group must keep it and retry.
    fn park(&mut self, group: GroupId, read: Submission<'_>, reply_bytes: usize, since_us: u64) -> bool;
    /// Records that the reply to a read of `group` will leave late, because it is large or slow to compute. Later reads
    /// of the connection must not overtake it.
    fn delay_later_reads(&mut self, _group: GroupId, _origin: Origin) {}
    /// Undoes [`Ports::delay_later_reads`] for a read that must be executed again.
    fn cancel_delay(&mut self, _origin: Origin) {}
    /// Whether another read of the same connection and group is parked, or has a delayed reply that is still unsent.
    fn has_delayed_read(&self, _group: GroupId, _origin: Origin) -> bool {
        false
    }
    /// Sends a Raft message to a replica on node `to`.
    fn send(&mut self, group: GroupId, incarnation: u32, to: &NodeId, message: &Message);
    /// Like [`Ports::send`], for an ordinary entry or its acknowledgement.
    fn send_fast(&mut self, group: GroupId, incarnation: u32, to: &NodeId, message: &FastMessage<'_>) {
        self.send(group, incarnation, to, &message.to_message());
    }
}

/// The replicated state machine of a group.
#[derive(Debug)]
pub enum Machine {
    /// Keys and sessions of a partition.
    Partition(Box<PartitionMachine>),
    /// The cluster map.
    Meta(Box<MetaMachine>),
}

impl Machine {
    /// The feature level of the state, which also determines its snapshot format.
    pub fn level(&self) -> u16 {
        match self {
            Self::Partition(m) => m.level(),
            Self::Meta(m) => m.level(),
        }
    }

    /// Starts a snapshot of the current state.
    pub(crate) fn snapshot_begin(&mut self) {
        match self {
            Self::Partition(m) => m.snapshot_begin(),
            Self::Meta(m) => m.snapshot_begin(),
        }
    }

    /// Appends roughly `bytes` bytes of the snapshot to `out`. Returns `true` when the snapshot is complete.
    pub(crate) fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        match self {
            Self::Partition(m) => m.snapshot_next(bytes, out),
            Self::Meta(m) => m.snapshot_next(out),
        }
    }

    fn evicted_keys(&self) -> u64 {
        match self {
            Self::Partition(m) => m.evicted_keys(),
            Self::Meta(_) => 0,
        }
    }
}

/// What a command does to its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It may change the keyspace.
    Write,
    /// It only reads, and the leader must answer.
    Read,
    /// It only reads, and the client sent READONLY, so a follower may answer.
    ReadReplica,
}

/// A read or write submitted to a group, by a client or by the node itself.
#[derive(Debug, Clone, Copy)]
pub struct Submission<'a> {
    /// The recipient of the reply.
    pub origin: Origin,
    /// Session of the sender, 0 = none.
    pub session: u64,
    /// For a write, its sequence number. For a read, the sequence number of the write that it must see.
    pub seq: u64,
    /// The sender has received all replies up to this sequence number.
    pub acked: u64,
    /// Whether a read must see all writes queued so far. Set for a client that has writes in flight and no session.
    pub is_after_queued: bool,
    /// The encoded command.
    pub body: &'a [u8],
}

impl<'a> Submission<'a> {
    /// A command that is never resent, and that waits for no earlier write of its sender.
    pub(crate) fn without_session(origin: Origin, body: &'a [u8]) -> Self {
        Self { origin, session: 0, seq: 0, acked: 0, is_after_queued: false, body }
    }
}

/// What the cluster map says of a group's replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MappedReplicas {
    /// Epoch of the map.
    pub epoch: u64,
    /// The cluster's feature level, at which a leader encodes new entries.
    pub level: u16,
    /// The replicas that should be voters.
    pub wanted: Vec<u64>,
    /// Wanted replicas that are not yet known to be voters, and were never asked to leave.
    pub joining: Vec<u64>,
    /// Wanted replicas that were asked to leave earlier, and may have left already.
    pub returned: Vec<u64>,
    /// Epoch of the last map that reverted a change which an earlier map had requested.
    pub turned_epoch: u64,
    /// Replica id and node of every possible member, including members that are leaving.
    pub peers: Vec<(u64, NodeId)>,
    /// The replica that leads when it can.
    pub preferred: u64,
    /// Replicas on drained nodes, which lead only when no other replica can.
    pub drained: Vec<u64>,
    /// This replica's position in the order in which voters campaign; 0 is first.
    pub rank: usize,
}

impl MappedReplicas {
    /// The tiers as far as the replicas tell them, which is while the leaders are spread.
    fn tiers(&self) -> Vec<(u64, Tier)> {
        self.drained.iter().map(|replica| (*replica, Tier::Drained)).collect()
    }

    fn node_of(&self, replica: u64) -> Option<&NodeId> {
        self.peers.iter().find(|(r, _)| *r == replica).map(|(_, node)| node)
    }
}

/// One replica of one group.
#[derive(Debug)]
pub struct Group {
    id: GroupId,
    incarnation: u32,
    replicas: MappedReplicas,
    raft: Raft,
    machine: Machine,
    /// Boot-clock time of the last turn.
    now_us: u64,
    cluster_time: ClusterTime,
    floor: time::Floor,
    /// What the entries that this replica proposed have expired.
    expired: status::ExpiredCounts,
    leadership: handover::Leadership,
    /// The term in which this replica led at the last role check; 0 if it did not lead.
    led_term: u64,
    queue: WriteQueue,
    inflight: VecDeque<Inflight>,
    reads: Reads,
    lease: Lease,
    divergence: divergence::Divergence,
    unpersisted: Unpersisted,
    taken: Taken,
    long: long::Long,
    scripts: scripts::ScriptMonitor,
    transactions: transactions::Transactions,
    /// `None` unless this leader gets writes under `acknowledge leader`.
    acceptance: Option<Box<acceptance::Acceptance>>,
    expiry: expiry::Expiry,
    /// The batch with this replica's last proposal of the following databases.
    following_batch: u64,
    sealing: split::Sealing,
    memory: Memory,
    snapshots: snapshot_size::SnapshotState,
    /// The totals that the replica counts itself; see [`Group::counters`].
    counters: Counters,
    times: timing::Times,
    seed: u64,
    limits: Limits,
}

/// The arguments of [`Group::new`].
#[derive(Debug)]
pub(crate) struct GroupStart {
    /// The group.
    pub id: GroupId,
    /// The group's incarnation.
    pub incarnation: u32,
    /// What the cluster map says about the group's replicas.
    pub replicas: MappedReplicas,
    /// The persisted Raft state and the bounds of the log.
    pub raft: Start,
    /// The state machine at index `raft.applied`.
    pub machine: Machine,
}

impl Group {
    /// Starts a replica.
    ///
    /// # Errors
    /// The log and the snapshot contradict each other.
    pub(crate) fn new(start: GroupStart, reader: Rc<dyn EntryReader>) -> Result<Self, error::StartError> {
        let (seed, limits, rank) = (start.raft.seed, start.raft.limits, start.raft.rank);
        let mut raft = Raft::new(start.raft, reader)?;
        raft.set_rank_among(rank, start.replicas.wanted.len());
        Ok(Self {
            id: start.id,
            incarnation: start.incarnation,
            leadership: handover::Leadership::new(start.replicas.tiers()),
            replicas: start.replicas,
            now_us: 0,
            cluster_time: ClusterTime::own(Trust::Guessed),
            floor: time::Floor::NONE,
            expired: Default::default(),
            raft,
            snapshots: snapshot_size::SnapshotState::new(&start.machine),
            machine: start.machine,
            led_term: 0,
            queue: WriteQueue::default(),
            inflight: VecDeque::new(),
            reads: Reads::default(),
            lease: Lease::default(),
            divergence: Default::default(),
            unpersisted: Unpersisted::default(),
            taken: Taken::default(),
            long: long::Long::new(limits.turn_steps),
            scripts: scripts::ScriptMonitor::default(),
            transactions: transactions::Transactions::default(),
            acceptance: None,
            expiry: expiry::Expiry::default(),
            following_batch: 0,
            sealing: split::Sealing::default(),
            memory: Memory::new(seed, start.id),
            counters: Counters::default(),
            times: timing::Times::default(),
            seed,
            limits,
        })
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The group's incarnation. Frames that carry another incarnation are not meant for this group.
    pub fn incarnation(&self) -> u32 {
        self.incarnation
    }

    /// The partition's keyspace; `None` for the meta group.
    pub fn store(&self) -> Option<&Store> {
        match &self.machine {
            Machine::Partition(machine) => Some(machine.store()),
            Machine::Meta(_) => None,
        }
    }

    /// The newest feature level that this process knows.
    pub fn known_level(&self) -> u16 {
        self.limits.feature_level
    }

    /// The replicated state machine.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// The Raft engine.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    #[inline]
    pub(crate) fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    /// The leader's node, when known.
    pub fn leader(&self) -> Option<&NodeId> {
        self.raft.leader().and_then(|r| self.node_of(r))
    }

    /// Name of the node to which clients should be redirected; empty if there is no likely leader.
    fn leader_hint(&self) -> &str {
        let likely = self.raft.leader().or_else(|| self.leadership.transferee());
        likely.and_then(|replica| self.node_of(replica)).map_or("", |node| &node.0)
    }

    pub(crate) fn node_of(&self, replica: u64) -> Option<&NodeId> {
        self.replicas.node_of(replica)
    }

    fn replica_on(&self, node: &NodeId) -> Option<u64> {
        self.replicas.peers.iter().find(|(_, n)| n == node).map(|(r, _)| *r)
    }

    /// Updates the group's view of the cluster map.
    pub(crate) fn set_replicas(&mut self, replicas: MappedReplicas) {
        if replicas.preferred != self.replicas.preferred {
            self.leadership.forget_slow_predecessors();
        }
        self.replicas = replicas;
        self.set_tiers(self.replicas.tiers());
    }

    /// Sets the tier of each replica, until the next call of [`Self::set_replicas`].
    pub(crate) fn set_tiers(&mut self, tiers: Vec<(u64, Tier)>) {
        self.leadership.set_tiers(tiers);
        self.update_rank();
    }

    /// On the leader, takes the next step towards the membership that the map wants, and returns that step. See
    /// [`membership`].
    ///
    /// If `is_busy` is set, no learner is added.
    pub(crate) fn reconcile(&mut self, is_busy: bool) -> Step {
        if !self.raft.is_leader() || self.raft.is_changing() || self.raft.is_transferring() {
            return Step::Wait;
        }
        let (own, last) = (self.raft.replica(), self.raft.last_index());
        let MappedReplicas { epoch, turned_epoch, wanted, joining, returned, .. } = &self.replicas;
        let (epoch, turned_epoch) = (*epoch, *turned_epoch);
        let wanted = Wanted { epoch, replicas: wanted, joining, returned, turned_epoch };
        let step = self.raft.membership().step(wanted, own, &self.raft.followers(), last);
        match &step {
            Step::Change(membership::Change::AddLearner(_)) if is_busy => return Step::Wait,
            Step::Change(change) => match self.raft.change(change, epoch) {
                Ok(index) => {
                    ringfort_net::event!(DEBUG, group = %self.id, index, ?change, "applying a membership change");
                    if let membership::Change::Enter { add, remove } = change {
                        ringfort_net::event!(INFO, group = %self.id, ?add, ?remove, "replacing a replica");
                    }
                }
                Err(_) => return Step::Wait,
            },
            Step::Transfer(transferee) => self.transfer_to_leave(*transferee),
            // Report a result only once a majority knows that the last change is committed.
            Step::Done | Step::Lacking(_) if !self.raft.settle() => return Step::Wait,
            Step::Done | Step::Lacking(_) | Step::Wait => {}
        }
        step
    }

    /// Whether this replica leads and the current voters are final, even if the map wants further changes.
    pub(crate) fn has_settled(&mut self) -> bool {
        let members = self.raft.membership();
        !members.is_joint() && self.replicas.turned_epoch <= members.epoch && self.raft.settle()
    }

    /// Whether this replica leads and is replicating to a learner that responds.
    pub(crate) fn is_seeding(&self) -> bool {
        let learners = &self.raft.membership().learners;
        self.raft.is_leader()
            && !learners.is_empty()
            && self.raft.followers().iter().any(|f| f.is_active && learners.contains(&f.replica))
    }

    /// Whether this replica would answer a read under its lease at `now`.
    pub fn covers_reads(&self, now: Now) -> bool {
        self.raft.is_leader()
            && !self.is_sealed()
            && self.raft.is_own_term_applied()
            && !self.lags_in_level()
            && self.lease.covers(self.raft.term(), now.boot_us)
    }

    /// Lets the replica of a partition lead only until `until_us`, if that is `Some`. Returns whether it has stepped down.
    pub(crate) fn set_node_lease(&mut self, until_us: Option<u64>, now_us: u64) -> bool {
        let was_leader = self.raft.is_leader();
        self.lease.limit(until_us.filter(|_| self.id != GroupId::META).unwrap_or(u64::MAX));
        self.raft.allow_leading(self.may_lead(now_us));
        was_leader && !self.raft.is_leader()
    }

    fn may_lead(&self, now_us: u64) -> bool {
        self.lease.covers_node(now_us) && self.knows_time() && self.has_level_to_lead()
    }

    /// Lets the replica of a partition log entries only before the time `limit_ms`, if that is `Some`.
    pub(crate) fn limit_time(&mut self, limit_ms: Option<u64>) {
        self.lease.time_limit_ms = limit_ms.filter(|_| self.id != GroupId::META);
    }

    #[inline]
    pub(crate) fn is_past_time_limit(&self, now: Now) -> bool {
        self.lease.time_limit_ms.is_some_and(|limit_ms| self.time_ms(now) >= limit_ms)
    }

    /// The time that the partition's next fencing token would stand for.
    pub(crate) fn token_time_ms(&self, now: Now) -> u64 {
        self.time_ms(now).max(self.store().map_or(0, |store| store.lock_tokens().last_ms()))
    }

    /// Whether this replica leads, and its node's lease would let it serve at `now`.
    pub fn may_serve(&self, now: Now) -> bool {
        self.raft.is_leader() && self.lease.covers_node(now.boot_us)
    }

    /// Whether this replica is the preferred leader.
    pub(crate) fn is_preferred(&self) -> bool {
        self.replicas.preferred == self.raft.replica()
    }

    /// Whether the group has never had a leader and this replica should be the first.
    pub(crate) fn awaits_first_leader(&self) -> bool {
        self.is_preferred() && (self.raft.term() == 0 || self.is_new_child())
    }

    /// Drains the proposal times (µs) of the entries that this leader has applied since the last call.
    pub(crate) fn take_proposed(&mut self) -> impl Iterator<Item = u64> {
        self.times.take_proposed()
    }

    /// Digest of the state, equal on all replicas that have applied the same entries. O(bytes held).
    pub fn digest(&self) -> u64 {
        match &self.machine {
            Machine::Partition(m) => m.digest(),
            Machine::Meta(m) => m.digest(),
        }
    }

    /// Starts an election now: the first leader of a new cluster need not wait for a timeout.
    pub(crate) fn campaign(&mut self) {
        self.raft.campaign();
    }

    /// Advances the clock by `ticks`. A leader sends heartbeats if `is_beat` is set. Returns whether the group has work
    /// to do.
    pub(crate) fn tick(&mut self, ticks: u64, is_beat: bool, ports: &mut impl Ports) -> bool {
        self.tick_divergence(ticks, is_beat);
        // An election cannot end before this replica's vote, or its request for votes, has left.
        self.raft.tick(if self.has_unsent_vote() { 0 } else { ticks }, is_beat);
        self.age_long_read(ticks, ports);
        self.age_script(ticks);
        self.tick_memory(ticks);
        if self.has_transactions() {
            self.age_transactions(ticks, ports);
        }
        self.send_heartbeats(ports);
        self.leadership.tick(ticks, &self.raft);
        // A leader that is slow or cannot write holds up the whole group, so it tries to transfer leadership.
        if !self.raft.fitness().is_fit() && self.raft.is_leader() {
            self.transfer_to_fitter();
        }
        if self.leadership.age_transfer(ticks, &self.raft) {
            self.give_up_proposals(ports);
        }
        self.has_work()
    }

    /// Sets whether this node's disk is full or slow. A replica that lags in applying long commands counts as degraded
    /// too.
    ///
    /// A degraded leader transfers leadership to a follower that is known to be healthy, and other leaders avoid a
    /// degraded replica as transferee.
    fn set_disk_degraded(&mut self, is_disk_degraded: bool) {
        self.set_fitness(if is_disk_degraded { Fitness::CannotWrite } else { Fitness::Fit });
    }

    /// Handles a message from a peer. Returns whether the group has work to do.
    pub fn step(&mut self, message: Message, ports: &mut impl Ports) -> bool {
        if self.ignores(&message) {
            return self.has_work();
        }
        let is_heartbeat = message.is_heartbeat();
        if let Some((replica, round)) = message.as_read_index_request() {
            self.reads.add_follower_request(replica, round);
        } else if let Some((round, index)) = message.as_read_index_response() {
            // A leader's own rounds are confirmed by its quorum alone.
            if !self.raft.is_leader() {
                self.reads.confirm(round, index);
            }
        } else if !(self.is_backlog_full() && message.is_append() && message.snapshot_index().is_none()) {
            // Appends are dropped while the apply backlog is full, which bounds it. The leader resends them.
            let report = message.memory_figure();
            self.raft.step(message);
            // The response is built when it is sent, so it already counts the entries that have just arrived.
            if let Some((replica, is_response, figure)) = report {
                self.take_report(replica, is_response, figure);
            }
            self.send_heartbeats(ports);
        }
        !is_heartbeat || self.has_work()
    }

    /// Reports that the link to `node` broke.
    pub(crate) fn unreachable(&mut self, node: &NodeId) {
        if let Some(replica) = self.replica_on(node) {
            self.raft.report_unreachable(replica);
        }
    }

    /// Reports whether the snapshot for `replica` was delivered.
    pub(crate) fn snapshot_sent(&mut self, replica: u64, is_delivered: bool) {
        self.raft.report_snapshot(replica, is_delivered);
    }

    /// Frees a bounded amount of the memory of deleted keys, and returns whether work may remain.
    pub(crate) fn reclaim(&mut self) -> bool {
        let Machine::Partition(machine) = &mut self.machine else { return false };
        machine.reclaim(RECLAIM_STEPS)
    }

    /// Has [`Self::reclaim`] move the values that can keep sparse pages of the allocator resident.
    pub(crate) fn start_relocation(&mut self) {
        if let Machine::Partition(machine) = &mut self.machine {
            machine.start_relocation();
        }
    }

    /// Bytes of replies that this replica keeps for its sessions.
    #[inline]
    pub(crate) fn held_reply_bytes(&self) -> usize {
        match &self.machine {
            Machine::Partition(machine) => machine.held_reply_bytes(),
            Machine::Meta(_) => 0,
        }
    }

    /// Frees the replies kept for sessions, and returns the number of bytes freed.
    pub(crate) fn drop_replies(&mut self) -> usize {
        let before = self.held_reply_bytes();
        if let Machine::Partition(machine) = &mut self.machine {
            machine.drop_replies();
        }
        before - self.held_reply_bytes()
    }

    fn send(&self, message: &Message, ports: &mut impl Ports) {
        if let Some(node) = self.node_of(message.to()) {
            ports.send(self.id, self.incarnation, node, message);
        }
    }

    fn apply_change(&mut self, entry: &LogEntry) -> Result<(), ApplyError> {
        let applied = match entry.kind {
            raft::ENTRY_CHANGE => self.raft.apply_change(&entry.data),
            other => Err(ApplyCause::UnknownKind(other)),
        };
        applied.map_err(|cause| ApplyError::new(self.id, entry.index, cause))?;
        // A quorum of the old members need not intersect a quorum of the new ones, so their confirmations are void.
        self.lease.members_changed(self.now_us);
        self.reads.forget_rounds();
        Ok(())
    }

    /// Detects a change of leader or term, and answers the requests that depended on this replica's leadership.
    #[inline]
    fn check_role(&mut self, ports: &mut impl Ports) {
        let led_term = if self.raft.is_leader() { self.raft.term() } else { 0 };
        if led_term != self.led_term || self.raft.leader() != Some(self.leadership.known_leader()) {
            self.change_role(led_term, ports);
        }
        if led_term == 0 && (!self.queue.is_empty() || self.reads.awaits_leader()) {
            self.redirect_waiters(ports);
        }
    }

    #[cold]
    fn change_role(&mut self, led_term: u64, ports: &mut impl Ports) {
        let has_handed_over = led_term == 0 && self.leadership.transferee().is_some();
        if let Some(previous) = self.raft.leader().and_then(|leader| self.leadership.follow(leader)) {
            self.counters.leader_changes += u64::from(previous != 0);
            self.update_rank();
            // The previous leader will not answer this follower's pending ReadIndex requests.
            self.reads.forget_inflight_rounds();
        }
        if led_term != self.led_term {
            self.counters.elections_won += u64::from(led_term != 0);
            self.led_term = led_term;
            self.acceptance = None;
            self.sealing = split::Sealing::default();
            self.expiry = expiry::Expiry::default();
            self.reads.forget_rounds();
            self.leadership.change_term(has_handed_over);
            let changes = self.give_up_proposals(ports);
            self.reset_memory_for_new_term(changes.into_iter());
        }
    }

    /// Answers `NotLeader` to all queued writes, and to all reads that need the leader.
    #[cold]
    fn redirect_waiters(&mut self, ports: &mut impl Ports) {
        let hint = self.leader_hint().to_owned();
        let queued = self.queue.take_all().into_iter().flat_map(|b| b.origins);
        for origin in queued.chain(self.reads.take_leaders()) {
            // A follower retries its ReadIndex request with the next leader by itself.
            if !matches!(origin, Origin::Follower { .. }) {
                ports.reply(origin, Status::NotLeader(&hint));
            }
        }
    }

    /// Answers all requests, because the replica is being dropped. `epoch` is that of the node's map.
    ///
    /// A proxy gets the credit of a request back only with its answer.
    pub(crate) fn give_up_requests(&mut self, epoch: u64, ports: &mut impl Ports) {
        self.give_up_long_work(ports);
        // The other replicas may still commit what was proposed.
        self.lose_inflight(u64::MAX, ports);
        self.refuse_if_sealed(ports);
        let queued = self.queue.take_all().into_iter().flat_map(|batch| batch.origins);
        for origin in queued.chain(std::mem::take(&mut self.reads).into_origins()) {
            if !matches!(origin, Origin::Follower { .. }) {
                ports.reply(origin, Status::NotHere(epoch));
            }
        }
    }

    /// Whether the next turn has work for this group. Waiting reads count, since they may have become executable.
    pub(crate) fn has_work(&self) -> bool {
        self.raft.has_ready()
            || self.has_proposable()
            || self.reads.is_waiting()
            || self.has_waiting_tries()
            || self.raft.is_snapshot_wanted()
    }

    /// Whether the group is idle, so that the next ticks do not matter: nothing is in flight, a leader has nothing to
    /// send, and a follower is in contact with its leader.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.queue.is_empty()
            && self.inflight.is_empty()
            && !self.reads.is_waiting()
            && !self.unpersisted.has_snapshot()
            && !self.has_long_work()
            && !self.has_transactions()
            && self.acceptance.is_none()
            && !self.is_writing_snapshot()
            && self.raft.is_quiescent()
    }

    /// Replaces the state with that of an installed snapshot, and returns the old state.
    pub(crate) fn install(&mut self, machine: Machine) -> Machine {
        self.snapshots = snapshot_size::SnapshotState::new(&machine);
        // Hit and miss counters are local statistics, so they survive the replacement.
        if let Machine::Partition(new) = &machine {
            new.store().set_lookups(self.lookups());
        }
        self.floor = time::Floor::NONE;
        std::mem::replace(&mut self.machine, machine)
    }

    /// Frees the partition's state at once. The caller must [install](Self::install) another before anything else uses the replica.
    pub(crate) fn drop_state(&mut self) {
        if let Machine::Partition(machine) = &self.machine {
            self.install(Machine::Partition(Box::new(machine.emptied())));
        }
    }

    /// Consumes the replica, and returns its large parts so that they can be freed on another thread.
    pub(crate) fn into_garbage(mut self) -> impl std::fmt::Debug + Send {
        (self.machine, self.raft.take_entries())
    }

    /// Whether the log should be compacted: its size, plus a weight for entries that are slow to apply, exceeds both
    /// `bytes_min` and the size of the data.
    pub(crate) fn is_compaction_due(&self, log_bytes: u64, bytes_min: u64) -> bool {
        let data = match &self.machine {
            Machine::Partition(m) => m.store().logical_bytes(),
            Machine::Meta(_) => 0,
        };
        // A snapshot would slow a replay down, and the rest of the log would soon require another one.
        !self.is_writing_snapshot()
            && !self.is_replaying()
            && log_bytes + self.long.log_weight() > bytes_min.max(data)
    }
}
