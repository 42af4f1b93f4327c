//! Keeps the [marks](crate::shard::machine::awaited) in a partition's log in step with its leader's wait queues, and ends the
//! reservations for which no waiter will come.
//!
//! # Invariants
//! - A key has at most one step in flight, so the applied state shows what the next step must change.
//! - A client that arrives while a key is reserved gets no offer for it while earlier waiters may need the elements.

use crate::shard::Group;
use crate::shard::machine::PartitionMachine;
use crate::shard::machine::awaited::{AwaitStep, Reservation};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_store::{KeyId, ListEnds, Name};
use std::collections::VecDeque;

/// Time for which a new leader keeps all reservations, µs. The hubs must find it, and register their waiters again.
const GRACE_US: u64 = 500_000;
/// Time between two searches for unused marks, µs. A mark outlasts its last waiter by one or two of them, so that a client
/// which polls an empty key does not write each time.
const SWEEP_US: u64 = 2_000_000;
/// Time after which the transactions behind a reservation start again, µs. The claim of a BLMOVE may need a slot that they
/// hold in another partition, and must get it well before its offer lapses.
const RESTART_HOLDS_US: u64 = 25_000;

/// What the waiters of one key need.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// The ends of a list from which they pop. `None` if nobody waits for a fill.
    pub(super) ends: Option<ListEnds>,
    /// Whether any of them is more than a newcomer.
    pub(super) has_joined_waiters: bool,
    /// Whether the key is reserved, and has something for a waiter of a responsive hub.
    pub(super) is_owed: bool,
}

/// What the mark of a key allows its wait queues.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Review {
    /// Whether new clients may get offers, because their claims cannot take what is reserved for earlier ones.
    pub(super) admits_newcomers: bool,
    /// Whether a step is in flight, after which the key needs another review.
    pub(super) is_pending: bool,
    /// Whether the key needs another review even if nothing happens to it.
    pub(super) needs_poll: bool,
}

/// What the leader remembers of a key with waiters.
#[derive(Debug, Default)]
struct WaitedKey {
    /// The log index of the last reservation that had waiters to serve.
    owed_index: u64,
    /// The time at which the transactions behind that reservation start again, µs.
    restart_us: u64,
}

/// The marks of one partition, during one leader term.
#[derive(Debug, Default)]
pub(super) struct Marks {
    waited: OrderedMap<KeyId, WaitedKey>,
    /// The keys that have lost their last waiter since the last sweep.
    recent: OrderedSet<KeyId>,
    /// The steps that are not applied yet.
    pending: OrderedMap<KeyId, AwaitStep>,
    /// Those that this turn has added.
    unlogged: Vec<AwaitStep>,
    /// The others, each with the number of its batch, oldest first.
    logged: VecDeque<(u64, KeyId)>,
    /// Whether the feature level and the disk allow new marks.
    can_mark: bool,
    /// `None` until the state is readable, at the start of a term and after a seal.
    grace_until_us: Option<u64>,
    next_sweep_us: u64,
}

impl Marks {
    /// Whether no step is in flight.
    pub(super) fn is_settled(&self) -> bool {
        self.pending.is_empty()
    }

    /// Notes that the state is not readable. Claims that a seal has refused need time to come again.
    pub(super) fn pause(&mut self, is_sealed: bool) {
        self.grace_until_us.take_if(|_| is_sealed);
    }

    /// Prepares the reviews of a turn.
    pub(super) fn begin(
        &mut self,
        group: &Group,
        machine: &PartitionMachine,
        is_disk_full: bool,
        now_us: u64,
    ) {
        self.can_mark = !is_disk_full;
        if self.grace_until_us.is_none() {
            self.grace_until_us = Some(if machine.awaited().is_empty() { 0 } else { now_us + GRACE_US });
            self.next_sweep_us = now_us + SWEEP_US;
        }
        while let Some((_, id)) = self.logged.pop_front_if(|(batch, _)| group.is_batch_done(*batch)) {
            self.pending.remove(&id);
        }
    }

    fn is_in_grace(&self, now_us: u64) -> bool {
        self.grace_until_us.is_none_or(|until_us| now_us < until_us)
    }

    /// Decides on the next step for a key whose waiters or value have changed.
    pub(super) fn review(
        &mut self,
        machine: &PartitionMachine,
        name: Name<'_>,
        demand: Demand,
        now_us: u64,
    ) -> Review {
        let (id, awaited) = (KeyId::of(name), machine.awaited());
        let Some(ends) = demand.ends else {
            self.recent.extend(self.waited.remove(&id).map(|_| id));
            return Review { admits_newcomers: true, ..Review::default() };
        };
        self.waited.entry(id).or_default();
        let (reservation, mark) = (awaited.reservation(id), awaited.mark(id));
        let marked_ends = mark.map(|mark| mark.ends);
        let needed_ends = ends.union(marked_ends.unwrap_or_default());
        let lacks_mark = marked_ends != Some(needed_ends);
        let step = match reservation {
            _ if self.pending.contains_key(&id) => None,
            Some(reservation) if demand.is_owed => self.restart_of_holds(machine, id, reservation, now_us),
            Some(_) if self.is_in_grace(now_us) => None,
            Some(Reservation { index, .. }) if demand.has_joined_waiters => {
                Some(AwaitStep::Release { id, index })
            }
            // Without the mark, the writes that have waited do not reserve the key again, one after the other.
            Some(_) => Some(AwaitStep::Unmark(id)),
            None if lacks_mark && self.can_mark && awaited.has_room() => {
                Some(machine.mark_step(name, needed_ends))
            }
            None => None,
        };
        step.into_iter().for_each(|step| self.push(step));
        let pending = self.pending.get(&id);
        let is_ending = |reservation: Reservation| match pending {
            Some(AwaitStep::Release { index, .. }) => *index == reservation.index,
            other => matches!(other, Some(AwaitStep::Unmark(_))),
        };
        Review {
            admits_newcomers: reservation.is_none_or(is_ending),
            is_pending: pending.is_some(),
            needs_poll: reservation.is_some() || lacks_mark && pending.is_none(),
        }
    }

    /// The step that breaks a possible deadlock between a claim and the transactions that wait for it, if that is due.
    fn restart_of_holds(
        &mut self,
        machine: &PartitionMachine,
        id: KeyId,
        reservation: Reservation,
        now_us: u64,
    ) -> Option<AwaitStep> {
        let key = self.waited.get_mut(&id)?;
        let is_new = std::mem::replace(&mut key.owed_index, reservation.index) != reservation.index;
        if !is_new && now_us < key.restart_us {
            return None;
        }
        key.restart_us = now_us + RESTART_HOLDS_US;
        (!is_new && machine.has_waiting_hold(id)).then_some(AwaitStep::RestartHolds(id))
    }

    /// Unmarks the keys without waiters: the reserved ones at once, and the others once they have long had none.
    pub(super) fn remove_unused(&mut self, machine: &PartitionMachine, now_us: u64) {
        if self.is_in_grace(now_us) {
            return;
        }
        let mut unused: Vec<KeyId> = machine.awaited().reserved().collect();
        if self.next_sweep_us <= now_us {
            self.next_sweep_us = now_us + SWEEP_US;
            let recent = std::mem::take(&mut self.recent);
            unused.extend(machine.awaited().marked().filter(|id| !recent.contains(id)));
        }
        for id in unused {
            if !self.waited.contains_key(&id) && !self.pending.contains_key(&id) {
                self.push(AwaitStep::Unmark(id));
            }
        }
    }

    fn push(&mut self, step: AwaitStep) {
        let earlier = self.pending.insert(step.id(), step);
        debug_assert!(earlier.is_none(), "a key has at most one step in flight");
        self.unlogged.push(step);
    }

    /// Queues the steps of this turn for the log.
    pub(super) fn log(&mut self, group: &mut Group) {
        if !self.unlogged.is_empty() {
            let steps = std::mem::take(&mut self.unlogged);
            let batch = group.log_await_steps(&steps);
            self.logged.extend(steps.iter().map(|step| (batch, step.id())));
        }
    }
}
