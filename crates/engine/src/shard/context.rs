//! What all parts of a group work on: its Raft log and state machine, its time and lease, and the writes and the long work
//! that are under way.
//!
//! This is the only state that the parts share. Each of their methods that needs it takes it as `cx`.

use super::expiry::push_expire;
use super::lease::Lease;
use super::limits::Limits;
use super::long::Long;
use super::machine::PartitionMachine;
use super::machine::script::Running;
use super::memory::entry_bounds;
use super::raft::{Follower, Message, Raft};
use super::time::Floor;
use super::timing::Times;
use super::writes::Writes;
use super::{Machine, MappedReplicas, Origin, Ports};
use crate::clock::{ClusterTime, Trust};
use ringfort_resp::level::PULSE;
use ringfort_ring::NodeId;
use ringfort_store::{ExpiredKey, Lookups, Store};
use ringfort_wire::GroupId;
use ringfort_wire::counters::Counters;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use std::sync::Arc;

/// The state that a group passes to each of its parts.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) id: GroupId,
    pub(super) incarnation: u32,
    pub(super) replicas: MappedReplicas,
    pub(super) limits: Limits,
    pub(super) raft: Raft,
    pub(super) machine: Machine,
    /// Boot-clock time of the last turn.
    pub(super) now_us: u64,
    pub(super) cluster_time: ClusterTime,
    pub(super) floor: Floor,
    pub(super) lease: Lease,
    /// Target of the current leadership transfer. Clients are redirected there until the new leader is known.
    pub(super) transferee: Option<u64>,
    pub(super) writes: Writes,
    pub(super) long: Long,
    /// The totals that the replica counts itself; see [`Group::counters`](super::Group::counters).
    pub(super) counters: Counters,
    pub(super) times: Times,
    /// The last term in which this replica, as leader, applied an entry of its own term.
    applied_term: u64,
}

impl Context {
    pub(super) fn new(
        id: GroupId,
        incarnation: u32,
        replicas: MappedReplicas,
        limits: Limits,
        raft: Raft,
        machine: Machine,
    ) -> Self {
        Self {
            id,
            incarnation,
            replicas,
            limits,
            raft,
            machine,
            now_us: 0,
            cluster_time: ClusterTime::own(Trust::Guessed),
            floor: Floor::NONE,
            lease: Lease::default(),
            transferee: None,
            writes: Writes::default(),
            long: Long::new(limits.turn_steps),
            counters: Counters::default(),
            times: Times::default(),
            applied_term: 0,
        }
    }

    /// Records that a leader is about to send a round that can renew its lease.
    #[inline]
    pub(super) fn issue_round(&mut self, now_us: u64) {
        let is_brief = self.lease.issue(now_us, self.replicas.level >= PULSE);
        self.raft.ask_brief_promises(is_brief);
    }

    /// Renews the lease, because a quorum has confirmed the round that was issued at `issued_us`.
    #[inline]
    pub(super) fn confirm_round(&mut self, term: u64, issued_us: u64) {
        self.lease.time_round(issued_us, self.now_us);
        self.lease.confirm(term, issued_us);
    }

    /// Queues an operation that the leader logs of its own accord, and that nobody gets a reply to.
    pub(super) fn push_own(&mut self, kind: OpKind, body: &[u8]) {
        self.push(Origin::None, &Op { kind, database: 0, session: 0, seq: 0, acked: 0, body });
    }

    /// Whether a follower is a voter that responds, needs no snapshot, and is close to the end of the log.
    pub(super) fn could_lead(&self, follower: &Follower) -> bool {
        let last = self.raft.last_index();
        let is_near = last.saturating_sub(self.limits.behind) <= follower.match_index;
        follower.is_voter && follower.is_active && follower.is_replicating && is_near
    }

    /// Whether this replica leads and has applied an entry of its own term (Raft §8) and of a level that is served.
    ///
    /// It has then applied every write that earlier leaders acknowledged. Its own acknowledged writes are applied too,
    /// because it replies only after applying.
    #[inline]
    pub(super) fn is_lease_usable(&mut self) -> bool {
        if !self.raft.is_leader() {
            return false;
        }
        // Cache the result: once true, it stays true for the rest of the term.
        let term = self.raft.term();
        if self.applied_term != term && self.raft.is_own_term_applied() && !self.lags_in_level() {
            self.applied_term = term;
        }
        self.applied_term == term
    }

    /// Whether this replica has applied a seal.
    #[inline]
    pub(super) fn is_sealed(&self) -> bool {
        self.partition().and_then(PartitionMachine::seal).is_some()
    }

    #[inline]
    pub(super) fn partition(&self) -> Option<&PartitionMachine> {
        match &self.machine {
            Machine::Partition(machine) => Some(machine),
            Machine::Meta(_) => None,
        }
    }

    #[inline]
    pub(super) fn push(&mut self, origin: Origin, op: &Op<'_>) {
        self.push_with(origin, op.body.len(), |builder| builder.push(op));
    }

    #[inline]
    pub(super) fn push_with(
        &mut self,
        origin: Origin,
        body_bytes: usize,
        push: impl FnOnce(&mut EntryBuilder),
    ) {
        self.writes.queue.push_with(entry_bounds(self), origin, body_bytes, push);
    }

    /// The partition's keyspace; `None` for the meta group.
    #[inline]
    pub(super) fn store(&self) -> Option<&Store> {
        self.partition().map(PartitionMachine::store)
    }

    /// Name of the node to which clients should be redirected; empty if there is no likely leader.
    pub(super) fn leader_hint(&self) -> &str {
        let likely = self.raft.leader().or(self.transferee);
        likely.and_then(|replica| self.node_of(replica)).map_or("", |node| &node.0)
    }

    #[inline]
    pub(super) fn node_of(&self, replica: u64) -> Option<&NodeId> {
        self.replicas.node_of(replica)
    }

    pub(super) fn send(&self, message: &Message, ports: &mut impl Ports) {
        if let Some(node) = self.node_of(message.to()) {
            ports.send(self.id, self.incarnation, node, message);
        }
    }

    /// The suspended script, if any.
    pub(super) fn running_script(&self) -> Option<Arc<Running>> {
        match &self.machine {
            Machine::Partition(machine) if self.long.has_work() => machine.running_script(),
            _ => None,
        }
    }

    #[inline]
    pub(super) fn lookups(&self) -> Lookups {
        self.store().map(Store::lookups).unwrap_or_default()
    }

    /// Resets the hit and miss counters to `before`, for lookups whose replies no client receives from this replica.
    #[inline]
    pub(super) fn restore_lookups(&self, before: Lookups) {
        if let Some(store) = self.store() {
            store.set_lookups(before);
        }
    }

    /// Queues deletions of expired keys. Each is conditional, so that a write which changes the expiry first wins.
    pub(super) fn queue_deletions(&mut self, due: Vec<ExpiredKey>) {
        for key in &due {
            self.push_with(Origin::None, size_of::<u64>() + key.key.len(), |builder| {
                push_expire(builder, key)
            });
        }
    }
}
