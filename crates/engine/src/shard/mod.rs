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
//! # The parts
//! [`Group`] has one struct for each subject, and only that subject's module sees the struct's fields:
//!
//! - `Leadership` (`handover.rs`) decides when to transfer leadership, and to whom;
//! - `Reads` holds the waiting reads and the ReadIndex rounds;
//! - `Memory` admits writes and evicts, and `Expiry` deletes expired keys;
//! - `Transactions` serves the transactions over several slots, and `ScriptMonitor` watches long scripts;
//! - `Sealing` (`split.rs`) stops the partition for a split, and `Divergence` compares the replica with the others;
//! - `Unpersisted` (`rounds.rs`) holds messages back until the log is durable.
//!
//! They share only the `Context`, which has Raft, the machine, the time, the lease, the `Writes` and the `Long` work. A
//! part's methods take it and those other parts that they need. What the worker calls, and what involves several parts, is
//! a method of [`Group`], in the module of its subject.
//!
//! # Invariants
//! - `applied <= committed <= last`; log time goes back only when nothing is left that has expired by it.
//! - Each [`Origin`] gets at most one reply, and a write gets it only after its entry is applied. Under
//!   `acknowledge leader` the write may be [accepted](Ports::accept) before that.
//! - A leader's read sees the state at a moment after it arrived, at which no other replica could lead.

mod acceptance;
pub(crate) mod backpressure;
pub mod backup;
mod context;
pub(crate) mod divergence;
mod doze;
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

use crate::clock::{ClusterTime, Now};
use crate::log::LogEntry;
use context::Context;
pub use divergence::Diverged;
use error::ApplyCause;
pub(crate) use error::ApplyError;
pub use error::{EntryError, SnapshotError};
use fitness::Fitness;
use machine::PartitionMachine;
use machine::script::Running;
use membership::{Step, Wanted};
use memory::Memory;
use raft::{EntryReader, Message, Raft, Start};
use reads::Reads;
use ringfort_cluster::meta::MetaMachine;
use ringfort_cluster::meta::leaders::Tier;
use ringfort_ring::{NodeId, Slot};
use ringfort_session::Ticket;
use ringfort_store::{LargeValue, Store};
use ringfort_wire::GroupId;
use ringfort_wire::entry::OPS_MAX;
use ringfort_wire::request::Status;
use rounds::{Taken, Unpersisted};
pub use status::GroupStatus;
use std::rc::Rc;
use std::sync::Arc;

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
    /// Reports the costs that `store` has noted, if the reply that `origin` is about to get cannot wait for the turn's report.
    fn report_costs_for(&mut self, _origin: Origin, _store: &Store) {}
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
    /// Whether `origin` has no room for the answer to a transaction's `Try`. That of a repeated one is expected to be short.
    fn delays_try(&self, origin: Origin, _is_repeated: bool) -> bool {
        self.is_congested(origin)
    }
    /// Tells `origin` that its request waits for the replies to others.
    fn report_delayed(&mut self, _origin: Origin) {}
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
    cx: Context,
    leadership: handover::Leadership,
    reads: Reads,
    memory: Memory,
    expiry: expiry::Expiry,
    transactions: transactions::Transactions,
    scripts: scripts::ScriptMonitor,
    sealing: split::Sealing,
    divergence: divergence::Divergence,
    unpersisted: Unpersisted,
    taken: Taken,
    snapshots: snapshot_size::SnapshotState,
    /// The term in which this replica led at the last role check; 0 if it did not lead.
    led_term: u64,
    /// What the entries that this replica proposed have expired.
    expired: status::ExpiredCounts,
    /// The batch with this replica's last proposal of the following databases.
    following_batch: u64,
    /// The version of the functions that was queued last, and its batch.
    proposed_functions: (u64, u64),
    seed: u64,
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
            leadership: handover::Leadership::new(start.replicas.tiers()),
            reads: Reads::default(),
            memory: Memory::new(seed, start.id),
            expiry: expiry::Expiry::default(),
            transactions: transactions::Transactions::default(),
            scripts: scripts::ScriptMonitor::default(),
            sealing: split::Sealing::default(),
            divergence: Default::default(),
            unpersisted: Unpersisted::default(),
            taken: Taken::default(),
            snapshots: snapshot_size::SnapshotState::new(&start.machine),
            led_term: 0,
            expired: Default::default(),
            following_batch: 0,
            proposed_functions: (0, 0),
            seed,
            cx: Context::new(start.id, start.incarnation, start.replicas, limits, raft, start.machine),
        })
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.cx.id
    }

    /// The group's incarnation. Frames that carry another incarnation are not meant for this group.
    pub fn incarnation(&self) -> u32 {
        self.cx.incarnation
    }

    /// The partition's keyspace; `None` for the meta group.
    pub fn store(&self) -> Option<&Store> {
        self.cx.store()
    }

    /// The newest feature level that this process knows.
    pub fn known_level(&self) -> u16 {
        self.cx.limits.feature_level
    }

    /// The replicated state machine.
    pub fn machine(&self) -> &Machine {
        &self.cx.machine
    }

    /// The partition's state machine; `None` for the meta group.
    #[inline]
    pub(crate) fn partition_mut(&mut self) -> Option<&mut PartitionMachine> {
        match &mut self.cx.machine {
            Machine::Partition(machine) => Some(machine),
            Machine::Meta(_) => None,
        }
    }

    /// The Raft engine.
    pub fn raft(&self) -> &Raft {
        &self.cx.raft
    }

    #[inline]
    pub(crate) fn raft_mut(&mut self) -> &mut Raft {
        &mut self.cx.raft
    }

    /// The leader's node, when known.
    pub fn leader(&self) -> Option<&NodeId> {
        self.cx.raft.leader().and_then(|r| self.cx.node_of(r))
    }

    #[inline]
    pub(crate) fn node_of(&self, replica: u64) -> Option<&NodeId> {
        self.cx.node_of(replica)
    }

    /// The nodes of all replicas that may take part.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.cx.replicas.peers.iter().map(|(_, node)| node)
    }

    /// Sets whether the boards vouch for this replica's leader, or for all its followers. It never rests before the first call.
    /// Returns whether that ends a rest.
    pub(crate) fn set_vouched(&mut self, is_vouched: bool) -> bool {
        self.cx.raft.set_vouch(if is_vouched { raft::Vouch::Given } else { raft::Vouch::Missing })
    }

    fn replica_on(&self, node: &NodeId) -> Option<u64> {
        self.cx.replicas.peers.iter().find(|(_, n)| n == node).map(|(r, _)| *r)
    }

    /// Updates the group's view of the cluster map.
    pub(crate) fn set_replicas(&mut self, replicas: MappedReplicas) {
        if replicas.preferred != self.cx.replicas.preferred {
            self.leadership.forget_slow_predecessors();
        }
        self.cx.replicas = replicas;
        self.set_tiers(self.cx.replicas.tiers());
    }

    /// Sets the tier of each replica, until the next call of [`Self::set_replicas`].
    pub(crate) fn set_tiers(&mut self, tiers: Vec<(u64, Tier)>) {
        self.leadership.set_tiers(&mut self.cx, tiers);
    }

    /// On the leader, takes the next step towards the membership that the map wants, and returns that step. See
    /// [`membership`].
    ///
    /// If `is_busy` is set, no learner is added.
    pub(crate) fn reconcile(&mut self, is_busy: bool) -> Step {
        if !self.cx.raft.is_leader() || self.cx.raft.is_changing() || self.cx.raft.is_transferring() {
            return Step::Wait;
        }
        let (own, last) = (self.cx.raft.replica(), self.cx.raft.last_index());
        let MappedReplicas { epoch, turned_epoch, wanted, joining, returned, .. } = &self.cx.replicas;
        let (epoch, turned_epoch) = (*epoch, *turned_epoch);
        let wanted = Wanted { epoch, replicas: wanted, joining, returned, turned_epoch };
        let step = self.cx.raft.membership().step(wanted, own, &self.cx.raft.followers(), last);
        match &step {
            Step::Change(membership::Change::AddLearner(_)) if is_busy => return Step::Wait,
            Step::Change(change) => match self.cx.raft.change(change, epoch) {
                Ok(index) => {
                    ringfort_net::event!(DEBUG, group = %self.cx.id, index, ?change, "applying a membership change");
                    if let membership::Change::Enter { add, remove } = change {
                        ringfort_net::event!(DEBUG, group = %self.cx.id, ?add, ?remove, "replacing a replica");
                    }
                }
                Err(_) => return Step::Wait,
            },
            Step::Transfer(transferee) => self.leadership.transfer_to_leave(&mut self.cx, *transferee),
            // Report a result only once a majority knows that the last change is committed.
            Step::Done | Step::Lacking(_) if !self.cx.raft.settle() => return Step::Wait,
            Step::Done | Step::Lacking(_) | Step::Wait => {}
        }
        step
    }

    /// Whether this replica leads and the current voters are final, even if the map wants further changes.
    pub(crate) fn has_settled(&mut self) -> bool {
        let members = self.cx.raft.membership();
        !members.is_joint() && self.cx.replicas.turned_epoch <= members.epoch && self.cx.raft.settle()
    }

    /// Whether this replica leads and is replicating to a learner that responds.
    pub(crate) fn is_seeding(&self) -> bool {
        let learners = &self.cx.raft.membership().learners;
        self.cx.raft.is_leader()
            && !learners.is_empty()
            && self.cx.raft.followers().iter().any(|f| f.is_active && learners.contains(&f.replica))
    }

    /// Whether this replica would answer a read under its lease at `now`.
    pub fn covers_reads(&self, now: Now) -> bool {
        self.cx.raft.is_leader()
            && !self.cx.is_sealed()
            && self.cx.raft.is_own_term_applied()
            && !self.cx.lags_in_level()
            && self.cx.lease.covers(self.cx.raft.term(), now.boot_us)
    }

    /// Lets the replica of a partition lead only until `until_us`, if that is `Some`. Returns whether it has stepped down.
    pub(crate) fn set_node_lease(&mut self, until_us: Option<u64>, now_us: u64) -> bool {
        let was_leader = self.cx.raft.is_leader();
        self.cx.lease.limit(until_us.filter(|_| self.cx.id != GroupId::META).unwrap_or(u64::MAX));
        self.cx.raft.allow_leading(self.may_lead(now_us));
        was_leader && !self.cx.raft.is_leader()
    }

    fn may_lead(&self, now_us: u64) -> bool {
        self.cx.lease.covers_node(now_us) && self.cx.knows_time() && self.cx.has_level_to_lead()
    }

    /// Lets the replica of a partition log entries only before the time `limit_ms`, if that is `Some`.
    pub(crate) fn limit_time(&mut self, limit_ms: Option<u64>) {
        self.cx.lease.time_limit_ms = limit_ms.filter(|_| self.cx.id != GroupId::META);
    }

    #[inline]
    pub(crate) fn is_past_time_limit(&self, now: Now) -> bool {
        self.cx.lease.time_limit_ms.is_some_and(|limit_ms| self.cx.time_ms(now) >= limit_ms)
    }

    /// The time that the partition's next fencing token would stand for.
    pub(crate) fn token_time_ms(&self, now: Now) -> u64 {
        self.cx.time_ms(now).max(self.cx.store().map_or(0, |store| store.lock_tokens().last_ms()))
    }

    /// Whether this replica leads, and its node's lease would let it serve at `now`.
    pub fn may_serve(&self, now: Now) -> bool {
        self.cx.raft.is_leader() && self.cx.lease.covers_node(now.boot_us)
    }

    /// Whether this replica is the preferred leader.
    pub(crate) fn is_preferred(&self) -> bool {
        self.cx.replicas.preferred == self.cx.raft.replica()
    }

    /// Whether no leader of this group has ever reached this replica.
    pub(crate) fn has_had_no_leader(&self) -> bool {
        self.cx.raft.last_index() == 0 && self.leadership.known_leader() == 0
    }

    /// Leaves the group's first election to the preferred replica, for the next tick.
    pub(crate) fn await_preferred_leader(&mut self) {
        if self.has_had_no_leader() && !self.is_preferred() {
            self.cx.raft.restart_timer();
        }
    }

    /// Whether the group has never had a leader and this replica should be the first.
    pub(crate) fn awaits_first_leader(&self) -> bool {
        self.is_preferred() && (self.cx.raft.term() == 0 || self.is_new_child())
    }

    /// Drains the proposal times (µs) of the entries that this leader has applied since the last call.
    pub(crate) fn take_proposed(&mut self) -> impl Iterator<Item = u64> {
        self.cx.times.take_proposed()
    }

    /// Digest of the state, equal on all replicas that have applied the same entries. O(bytes held).
    pub fn digest(&self) -> u64 {
        match &self.cx.machine {
            Machine::Partition(m) => m.digest(),
            Machine::Meta(m) => m.digest(),
        }
    }

    /// Advances the clock by `ticks`. A leader sends heartbeats if `is_beat` is set. Returns whether the group has work
    /// to do.
    pub(crate) fn tick(&mut self, ticks: u64, is_beat: bool, ports: &mut impl Ports) -> bool {
        self.divergence.tick(&mut self.cx, &self.unpersisted, ticks, is_beat);
        // An election cannot end before this replica's vote, or its request for votes, has left.
        self.cx.raft.tick(if self.unpersisted.has_unsent_vote(&self.cx) { 0 } else { ticks }, is_beat);
        self.cx.long.tick(ticks, ports);
        self.scripts.tick(&self.cx, ticks);
        self.memory.tick(&mut self.cx, &mut self.expiry, ticks);
        if self.transactions.has_any(&self.cx) {
            self.age_transactions(ticks, ports);
        }
        self.unpersisted.send_heartbeats(&mut self.cx, ports);
        self.leadership.tick(ticks, &self.cx.raft);
        // A leader that is slow or cannot write holds up the whole group, so it tries to transfer leadership.
        if !self.cx.raft.fitness().is_fit() && self.cx.raft.is_leader() {
            self.leadership.transfer_to_fitter(&mut self.cx);
        }
        if self.leadership.age_transfer(&mut self.cx, ticks) {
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
        if self.divergence.ignores(&mut self.cx, &self.unpersisted, &message) {
            return self.has_work();
        }
        let is_heartbeat = message.is_heartbeat();
        if let Some((replica, round)) = message.as_read_index_request() {
            self.reads.add_follower_request(replica, round);
        } else if let Some((round, index)) = message.as_read_index_response() {
            // A leader's own rounds are confirmed by its quorum alone.
            if !self.cx.raft.is_leader() {
                self.reads.confirm(round, index);
            }
        } else if !(self.cx.long.is_backlog_full(&self.cx.limits)
            && message.is_append()
            && message.snapshot_index().is_none())
        {
            // Appends are dropped while the apply backlog is full, which bounds it. The leader resends them.
            let report = message.memory_figure();
            self.cx.raft.step(message);
            // The response is built when it is sent, so it already counts the entries that have just arrived.
            if let Some((replica, is_response, figure)) = report {
                self.memory.take_report(&mut self.cx, replica, is_response, figure);
            }
            self.unpersisted.send_heartbeats(&mut self.cx, ports);
        }
        !is_heartbeat || self.has_work()
    }

    /// Reports that the link to `node` broke.
    pub(crate) fn unreachable(&mut self, node: &NodeId) {
        if let Some(replica) = self.replica_on(node) {
            self.cx.raft.report_unreachable(replica);
        }
    }

    /// Reports that `node` has refused a connection, so that its process has probably ended.
    pub(crate) fn gone(&mut self, node: &NodeId) {
        if let Some(replica) = self.replica_on(node) {
            self.cx.raft.report_gone(replica);
        }
    }

    /// Frees a bounded amount of the memory of deleted keys, and returns whether work may remain.
    pub(crate) fn reclaim(&mut self) -> bool {
        self.partition_mut().is_some_and(|machine| machine.reclaim(RECLAIM_STEPS))
    }

    /// Has [`Self::reclaim`] move the values that can keep sparse pages of the allocator resident.
    pub(crate) fn start_relocation(&mut self) {
        if let Machine::Partition(machine) = &mut self.cx.machine {
            machine.start_relocation();
        }
    }

    /// Bytes of replies that this replica keeps for its sessions.
    #[inline]
    pub(crate) fn held_reply_bytes(&self) -> usize {
        self.cx.partition().map_or(0, PartitionMachine::held_reply_bytes)
    }

    /// Frees the replies kept for sessions, and returns the number of bytes freed.
    pub(crate) fn drop_replies(&mut self) -> usize {
        let before = self.held_reply_bytes();
        if let Machine::Partition(machine) = &mut self.cx.machine {
            machine.drop_replies();
        }
        before - self.held_reply_bytes()
    }

    fn apply_change(&mut self, entry: &LogEntry) -> Result<(), ApplyError> {
        let applied = match entry.kind {
            raft::ENTRY_CHANGE => self.cx.raft.apply_change(&entry.data),
            other => Err(ApplyCause::UnknownKind(other)),
        };
        applied.map_err(|cause| ApplyError::new(self.cx.id, entry.index, cause))?;
        // A quorum of the old members need not intersect a quorum of the new ones, so their confirmations are void.
        self.cx.lease.members_changed(self.cx.now_us);
        self.reads.forget_rounds();
        Ok(())
    }

    /// Detects a change of leader or term, and answers the requests that depended on this replica's leadership.
    #[inline]
    fn check_role(&mut self, ports: &mut impl Ports) {
        let led_term = if self.cx.raft.is_leader() { self.cx.raft.term() } else { 0 };
        if led_term != self.led_term || self.cx.raft.leader() != Some(self.leadership.known_leader()) {
            self.change_role(led_term, ports);
        }
        if led_term == 0 && (!self.cx.writes.queue.is_empty() || self.reads.awaits_leader()) {
            self.redirect_waiters(ports);
        }
    }

    #[cold]
    fn change_role(&mut self, led_term: u64, ports: &mut impl Ports) {
        let has_handed_over = led_term == 0 && self.cx.transferee.is_some();
        if let Some(previous) = self.cx.raft.leader().and_then(|leader| self.leadership.follow(leader)) {
            self.cx.transferee = None;
            self.cx.counters.leader_changes += u64::from(previous != 0);
            self.leadership.update_rank(&mut self.cx);
            // The previous leader will not answer this follower's pending ReadIndex requests.
            self.reads.forget_inflight_rounds();
        }
        if led_term != self.led_term {
            self.cx.counters.elections_won += u64::from(led_term != 0);
            self.led_term = led_term;
            self.cx.writes.acceptance = None;
            self.sealing = split::Sealing::default();
            self.expiry = expiry::Expiry::default();
            self.reads.forget_rounds();
            self.leadership.change_term(has_handed_over);
            let changes = self.give_up_proposals(ports);
            self.memory.reset_for_new_term(changes.into_iter());
        }
    }

    /// Answers `NotLeader` to all queued writes, and to all reads that need the leader.
    #[cold]
    fn redirect_waiters(&mut self, ports: &mut impl Ports) {
        let hint = self.cx.leader_hint().to_owned();
        let queued = self.cx.writes.queue.take_all().into_iter().flat_map(|b| b.origins);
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
        let queued = self.cx.writes.queue.take_all().into_iter().flat_map(|batch| batch.origins);
        for origin in queued.chain(std::mem::take(&mut self.reads).into_origins()) {
            if !matches!(origin, Origin::Follower { .. }) {
                ports.reply(origin, Status::NotHere(epoch));
            }
        }
    }

    /// Whether the next turn has work for this group. Waiting reads count, since they may have become executable.
    pub(crate) fn has_work(&self) -> bool {
        self.cx.raft.has_ready()
            || self.has_proposable()
            || self.reads.is_waiting()
            || self.transactions.has_waiting_tries()
            || self.cx.raft.is_snapshot_wanted()
    }

    /// Whether the group is idle, so that the next ticks do not matter: nothing is in flight, a leader has nothing to
    /// send, and a follower is in contact with its leader.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.cx.writes.queue.is_empty()
            && self.cx.writes.inflight.is_empty()
            && !self.reads.is_waiting()
            && !self.unpersisted.has_snapshot()
            && !self.cx.long.has_work()
            && !self.transactions.has_any(&self.cx)
            && self.cx.writes.acceptance.is_none()
            && !self.is_writing_snapshot()
            && self.cx.raft.is_quiescent()
    }

    /// Replaces the state with that of an installed snapshot, and returns the old state.
    pub(crate) fn install(&mut self, machine: Machine) -> Machine {
        self.snapshots = snapshot_size::SnapshotState::new(&machine);
        // Hit and miss counters are local statistics, so they survive the replacement.
        if let Machine::Partition(new) = &machine {
            new.store().set_lookups(self.cx.lookups());
        }
        self.cx.floor = time::Floor::NONE;
        std::mem::replace(&mut self.cx.machine, machine)
    }

    /// Frees the partition's state at once. The caller must [install](Self::install) another before anything else uses the replica.
    pub(crate) fn drop_state(&mut self) {
        if let Machine::Partition(machine) = &self.cx.machine {
            self.install(Machine::Partition(Box::new(machine.emptied())));
        }
    }

    /// Consumes the replica, and returns its large parts so that they can be freed on another thread.
    pub(crate) fn into_garbage(mut self) -> impl std::fmt::Debug + Send {
        (self.cx.machine, self.cx.raft.take_entries())
    }

    /// Whether the log should be compacted: its size, plus a weight for entries that are slow to apply, exceeds both
    /// `bytes_min` and the size of the data.
    pub(crate) fn is_compaction_due(&self, log_bytes: u64, bytes_min: u64) -> bool {
        let data = self.cx.store().map_or(0, Store::logical_bytes);
        // A snapshot would slow a replay down, and the rest of the log would soon require another one.
        !self.is_writing_snapshot()
            && !self.is_replaying()
            && log_bytes + self.cx.long.log_weight() > bytes_min.max(data)
    }

    /// Whether this replica has applied a seal.
    #[inline]
    pub fn is_sealed(&self) -> bool {
        self.cx.is_sealed()
    }

    #[inline]
    pub(crate) fn follow_level(&mut self) {
        self.cx.follow_level()
    }

    /// Sets the cluster's time. A replica that has waited for it may lead from now on.
    pub(crate) fn set_cluster_time(&mut self, time: ClusterTime, now_us: u64) {
        let has_waited = !self.cx.knows_time();
        self.cx.cluster_time = time;
        if self.may_lead(now_us) {
            self.cx.raft.allow_leading(true);
            // A sole voter has no rival to wait for.
            if has_waited && self.cx.raft.is_singleton() {
                self.cx.raft.campaign();
            }
        }
    }

    /// The time of the last applied entry, in ms since 1970; 0 for the meta group.
    #[inline]
    pub fn log_time_ms(&self) -> u64 {
        self.cx.log_time_ms()
    }

    /// The partition's time in ms since 1970.
    #[inline]
    pub fn time_ms(&self, now: Now) -> u64 {
        self.cx.time_ms(now)
    }

    #[inline]
    pub(crate) fn running_script(&self) -> Option<Arc<Running>> {
        self.cx.running_script()
    }
}
