//! A replica's part in a split (`docs/internals/splits.md`): the leader logs the seal, a sealed replica serves
//! nobody, and its state is divided among the children.
//!
//! # Invariants
//! - A leader proposes nothing behind its own `Seal` until that is applied, and nothing but `Seal` and `Unseal` while it is
//!   sealed. So it never accepts a write that a seal keeps from being executed.
//! - A sealed replica executes no read, and confirms no follower's.
//! - Requests are refused in their order: entries in flight, then queued writes, then waiting reads.

use super::machine::{PartitionMachine, SealStep};
use super::memory::Change;
use super::write_queue::Batch;
use super::{Access, Context, Group, Machine, Origin, Ports, Submission};
use ringfort_cluster::meta::recover::first_index;
use ringfort_wire::entry::{Entry, Op, OpKind};
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::map::split::FIRST_FACTOR_MAX;
use ringfort_wire::request::Status;
use ringfort_wire::{ClusterMap, GroupId};

use ringfort_wire::map::split::CHILD_TERM;

/// The seal of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seal {
    /// The number of the attempt to split.
    pub number: u64,
    /// The term of the leader that logged the seal.
    pub term: LeaderTerm,
}

/// A split that the meta group has decided.
#[derive(Debug, Clone, Copy)]
pub struct Division {
    /// The number of the attempt.
    pub number: u64,
    /// The number of children of each parent.
    pub factor: u16,
    /// The number of splits before this one.
    pub splits: u8,
    /// The children's first incarnation.
    pub incarnation: u32,
}

impl Division {
    /// The split whose parents a map still lists.
    pub fn of(map: &ClusterMap) -> Option<Self> {
        let parents = map.parents()?;
        Some(Self {
            number: parents.number,
            factor: map.partitions.get() / parents.partitions.get(),
            splits: map.splits() - 1,
            incarnation: parents.incarnation,
        })
    }
}

/// The kind of a request that was meant for a parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LateRequest {
    /// A request that is not logged.
    Read,
    /// An operation for the log.
    Write(OpKind),
}

/// What a leader remembers about seals during its term.
#[derive(Debug, Default)]
pub(super) struct Sealing {
    wanted: Option<SealStep>,
    /// The last batch that was queued before a `Seal` was wanted. It goes first, so that its writes need not be refused.
    after_batch: u64,
    /// The index of the step in flight, until the followers have been told of its commit; otherwise 0.
    proposed_index: u64,
}

impl Sealing {
    /// Whether this replica is sealed, or leads and has a seal in flight.
    #[inline]
    pub(super) fn is_active(&self, cx: &Context) -> bool {
        self.proposed_index != 0 || cx.is_sealed()
    }

    /// Whether [`Group::next_seal_entry`] takes the place of the usual proposals.
    #[inline]
    pub(super) fn is_next(&self, cx: &Context) -> bool {
        self.is_active(cx) || self.wanted.is_some() && self.due_step(cx).is_some()
    }

    /// Whether [`Group::next_seal_entry`] has something to do.
    #[cold]
    pub(super) fn has_work(&self, cx: &Context) -> bool {
        self.is_step_applied(cx)
            || can_refuse(cx) && !cx.writes.queue.is_empty()
            || self.due_step(cx).is_some()
    }

    fn is_step_applied(&self, cx: &Context) -> bool {
        (1..=cx.raft.applied_index()).contains(&self.proposed_index)
    }

    /// The wanted step, if it can be proposed now and would take effect on the applied state.
    #[cold]
    fn due_step(&self, cx: &Context) -> Option<SealStep> {
        let (step, machine) = (self.wanted?, cx.partition()?);
        let is_next = match cx.is_sealed() {
            true => cx.writes.inflight.is_empty(),
            false => cx.writes.queue.next_batch() > self.after_batch,
        };
        let can_propose = cx.raft.is_leader()
            && cx.raft.is_own_term_applied()
            && !cx.raft.is_transferring()
            && self.proposed_index == 0;
        (is_next && can_propose && machine.is_effective(step)).then_some(step)
    }
}

impl Group {
    /// Makes a leader log the seal of an attempt, as soon as no slot has a queue. Level-triggered: call it periodically.
    /// Returns whether the group has work to do.
    pub(crate) fn request_seal(&mut self, number: u64) -> bool {
        let Some(term) = self.leader_term() else { return false };
        let wanted = Some(SealStep::Seal(Seal { number, term }));
        if self.sealing.wanted != wanted {
            self.sealing.wanted = wanted;
            self.sealing.after_batch = self.cx.writes.queue.last_batch();
        }
        self.sealing.has_work(&self.cx)
    }

    /// Like [`Group::request_seal`], once all attempts up to `number` are cancelled: lifts a seal of any of them.
    pub(crate) fn request_unseal(&mut self, number: u64) -> bool {
        // The seal of a later attempt replaces an earlier one.
        if !matches!(self.sealing.wanted, Some(SealStep::Seal(seal)) if seal.number > number) {
            self.sealing.wanted = self.sealing.is_active(&self.cx).then_some(SealStep::Unseal(number));
        }
        self.sealing.has_work(&self.cx)
    }

    /// The seal that this replica has applied.
    #[inline]
    pub fn seal(&self) -> Option<Seal> {
        self.cx.partition()?.seal()
    }

    /// Whether this replica is sealed, or leads and has a seal in flight.
    #[inline]
    pub fn is_sealing(&self) -> bool {
        self.sealing.is_active(&self.cx)
    }

    /// The largest factor by which the state can be divided in memory.
    pub fn stripes(&self) -> u16 {
        self.cx.store().map_or(FIRST_FACTOR_MAX, |store| store.stripes())
    }

    /// See [`PartitionMachine::can_divide`].
    pub(crate) fn can_divide(&self, division: &Division) -> bool {
        self.cx.partition().is_some_and(|machine| machine.can_divide(division))
    }

    /// Ends a replica that has given up its requests. Returns its [children](PartitionMachine::divide), and what should be
    /// freed on another thread.
    pub(crate) fn divide(
        mut self,
        division: &Division,
    ) -> (Vec<PartitionMachine>, impl std::fmt::Debug + Send + use<>) {
        let entries = self.cx.raft.take_entries();
        match self.cx.machine {
            Machine::Partition(machine) if machine.can_divide(division) => {
                (machine.divide(division), (None, entries))
            }
            machine => (Vec::new(), (Some(machine), entries)),
        }
    }

    /// See [`PartitionMachine::answer_from_remains`].
    pub(crate) fn answer_late(
        &self,
        splits: u8,
        request: LateRequest,
        s: &Submission<'_>,
        ports: &mut impl Ports,
    ) {
        // A new replica has no remains until it has received the state.
        let has_state = self.cx.raft.applied_index() >= first_index(self.cx.incarnation);
        match self.cx.partition().filter(|_| has_state) {
            Some(machine) => {
                machine.answer_from_remains(splits, request, s, |status| ports.reply(s.origin, status))
            }
            None => ports.reply(s.origin, Status::NotLeader(self.cx.leader_hint())),
        }
    }

    /// Whether this is a replica of a child that has seen no election yet.
    pub(super) fn is_new_child(&self) -> bool {
        self.cx.raft.term() == CHILD_TERM
            && self.cx.raft.last_index() == first_index(self.cx.incarnation)
            && self.cx.partition().is_some_and(PartitionMachine::has_parent)
    }

    /// Finishes the last `Seal` or `Unseal`, and returns the entry of the next one if that is due.
    #[cold]
    pub(super) fn next_seal_entry(&mut self, ports: &mut impl Ports) -> Option<(Batch, Change)> {
        if self.sealing.is_step_applied(&self.cx) {
            self.sealing.proposed_index = 0;
            // No further entry would carry the commit index, and all clients wait for the slowest follower.
            self.cx.raft.followers().iter().for_each(|follower| self.cx.raft.send_commit(follower.replica));
        }
        self.refuse_if_sealed(ports);
        let step = self.sealing.due_step(&self.cx)?;
        if self.cx.is_sealed() {
            // A new leader may have proposed a limit before it met the seal, and must not take that for applied.
            self.memory.reset_for_new_term(std::iter::empty());
            self.cx.writes.acceptance = None;
        }
        let mut batch = Batch {
            number: self.cx.writes.queue.next_batch(),
            origins: vec![Origin::None],
            ..Batch::default()
        };
        let body = &step.encode();
        batch.builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
        self.sealing.proposed_index = self.cx.raft.last_index() + 1;
        let mut change = Change::default();
        change.add_no_writes();
        Some((batch, change))
    }

    /// Refuses the queued writes and the waiting reads of a sealed replica.
    #[inline]
    pub(super) fn refuse_if_sealed(&mut self, ports: &mut impl Ports) {
        if can_refuse(&self.cx) {
            self.refuse_waiters(ports);
        }
    }

    /// Refuses the writes of the oldest entry in flight, which this leader proposed before it met an earlier leader's seal.
    #[cold]
    pub(super) fn refuse_own_entry(&mut self, data: &[u8], ports: &mut impl Ports) {
        if let (Some(own), Ok(entry)) = (self.cx.writes.inflight.front_mut(), Entry::decode(data)) {
            refuse_writes(self.cx.id, entry.ops().flatten(), std::mem::take(&mut own.origins), ports);
        }
    }

    #[cold]
    fn refuse_waiters(&mut self, ports: &mut impl Ports) {
        for Batch { builder, origins, .. } in self.cx.writes.queue.take_all() {
            refuse_writes(self.cx.id, builder.ops().flatten(), origins, ports);
        }
        self.reads.refuse_sealed(self.cx.id, ports);
    }
}

#[inline]
fn can_refuse(cx: &Context) -> bool {
    cx.is_sealed() && cx.writes.inflight.is_empty()
}

fn refuse_writes<'a>(
    group: GroupId,
    ops: impl Iterator<Item = Op<'a>>,
    origins: Vec<Origin>,
    ports: &mut impl Ports,
) {
    for (op, origin) in ops.zip(origins).filter(|(_, origin)| *origin != Origin::None) {
        ports.refuse_sealed(group, origin, Access::Write, op.body);
    }
}
