//! Acknowledgement by the leader alone: a leader *accepts* a marked write when it has proposed it, and its client gets OK
//! without waiting for the commit.
//!
//! Replies come from `apply`, so the leader accepts only what its [forecast] shows to be executed with the reply OK. Any
//! other write is answered after its commit as usual. The lease must hold too, so that no other replica serves reads.
//!
//! The state does not show an accepted write before its commit. So every later read of its slot waits until it is applied,
//! and so does a read that may touch any slot. Writes, scripts and holds need nothing: they come later in the log.
//!
//! A group has this state only from its first marked write until [`IDLE_TICKS`] after the last, and never beyond a term.

mod forecast;

use super::machine::parse;
use super::raft::{Raft, TICK_MS};
use super::writes::Writes;
use super::{Group, Machine, Ports};
use crate::clock::Now;
use forecast::Forecast;
use ringfort_ordered::OrderedMap;
use ringfort_ring::SLOTS;
use ringfort_wire::entry::Entry;

/// Ticks after the last marked write for which a leader keeps its lease renewed. A write that finds no lease waits for
/// the majority, and with many partitions each sees few writes.
const IDLE_TICKS: u64 = 60_000 / TICK_MS;

/// What a leader keeps while it gets marked writes.
#[derive(Debug)]
pub(super) struct Acceptance {
    forecast: Forecast,
    /// The entry of the last accepted write.
    last: AcceptedEntry,
    /// The entry of the last accepted write of each slot. Applied ones are dropped at the next tick.
    by_slot: OrderedMap<u16, AcceptedEntry>,
    /// Number of the last batch that got a marked write.
    marked_batch: u64,
    idle_ticks: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct AcceptedEntry {
    index: u64,
    batch: u64,
}

impl Acceptance {
    /// The entry of the last accepted write of a slot. [`slots_of`](super::machine::distributed::slots_of) has one number
    /// beyond the slots, for all unsharded databases.
    fn last_in(&self, slot: u16) -> AcceptedEntry {
        if slot < SLOTS { self.by_slot.get(&slot).copied().unwrap_or_default() } else { self.last }
    }
}

impl Writes {
    /// The slots with a write that this leader has answered, and that is not yet committed.
    pub(super) fn uncommitted_accepted_slots(&self, raft: &Raft) -> impl Iterator<Item = u16> {
        let slots = self.acceptance.iter().flat_map(|acceptance| &acceptance.by_slot);
        slots.filter(|(_, entry)| entry.index > raft.commit_index()).map(|(slot, _)| *slot)
    }

    /// Whether a write that this leader has answered is not applied yet.
    #[inline]
    pub(super) fn has_accepted_writes(&self, raft: &Raft) -> bool {
        self.acceptance.as_ref().is_some_and(|acceptance| acceptance.last.index > raft.applied_index())
    }

    /// The batch that must be applied before a read of `slots` is executed, so that it sees all accepted writes.
    pub(super) fn accepted_batch_in(&self, raft: &Raft, slots: &[u16]) -> Option<u64> {
        let acceptance = self.acceptance.as_ref()?;
        // A read without slots looks at all keys, like SCAN, or is a follower's request for the index that it must apply.
        let last = slots.iter().map(|slot| acceptance.last_in(*slot)).max().unwrap_or(acceptance.last);
        (last.index > raft.applied_index()).then_some(last.batch)
    }

    /// Whether a marked write waits to be proposed.
    pub(super) fn has_queued_acceptable_write(&self) -> bool {
        let (Some(acceptance), Some(next)) = (&self.acceptance, self.queue.front()) else { return false };
        next.number <= acceptance.marked_batch
    }
}

impl Group {
    /// Like [`Group::accepted_index_in`], for all slots.
    #[cfg(test)]
    pub(crate) fn accepted_index(&self) -> u64 {
        self.cx.writes.acceptance.as_ref().map_or(0, |acceptance| acceptance.last.index)
    }

    /// The highest log index of an entry with a write to `slot` that this leader has answered before its commit. It is 0
    /// or at most the applied index if no such write is outstanding.
    #[inline]
    pub(crate) fn accepted_index_in(&self, slot: u16) -> u64 {
        self.cx.writes.acceptance.as_ref().map_or(0, |acceptance| acceptance.last_in(slot).index)
    }

    /// Notes that the write which was queued last is marked.
    pub(crate) fn note_acceptable_write(&mut self) {
        // A single replica is its own majority. The meta group's writes are JSON, whose letters look like the mark.
        if self.cx.raft.is_singleton() || !matches!(self.cx.machine, Machine::Partition(_)) {
            return;
        }
        let last_index = self.cx.raft.last_index();
        let acceptance = self.cx.writes.acceptance.get_or_insert_with(|| {
            Box::new(Acceptance {
                forecast: Forecast::after(last_index),
                last: AcceptedEntry::default(),
                by_slot: OrderedMap::new(),
                marked_batch: 0,
                idle_ticks: 0,
            })
        });
        (acceptance.marked_batch, acceptance.idle_ticks) = (self.cx.writes.queue.last_batch(), 0);
    }

    /// Accepts the marked writes that are sure to succeed in the entry which was proposed last. `data` is that entry.
    #[inline(never)]
    pub(super) fn accept_writes(&mut self, data: &[u8], now: Now, ports: &mut impl Ports) {
        let is_covered = self.cx.is_lease_usable() && self.cx.lease.covers(self.cx.raft.term(), now.boot_us);
        let (applied, growth) = (self.cx.raft.applied_index(), self.cx.writes.growth_in_flight());
        let (Some(acceptance), Some(proposed), Machine::Partition(machine), Ok(entry)) = (
            &mut self.cx.writes.acceptance,
            self.cx.writes.inflight.back_mut(),
            &self.cx.machine,
            Entry::decode(data),
        ) else {
            return;
        };
        let accepted = AcceptedEntry { index: proposed.index, batch: proposed.batch };
        // A sole copy has two voters while it moves. Under a node's lease, a lost write must not bring an old value back.
        let may_accept = is_covered && !self.cx.lease.is_limited();
        let mut forecast = acceptance.forecast.of_entry(machine, applied, proposed.index, growth);
        for (op, origin) in entry.ops().flatten().zip(&mut proposed.origins) {
            // The forecast must see every operation, also while nothing may be accepted.
            if forecast.is_sure_ok(&op)
                && may_accept
                && let Some((body, command, args)) = parse(op.body)
            {
                let arg = |i: usize| i.checked_sub(1).and_then(|i| args.get(i)).copied().unwrap_or_default();
                for key in command.spec().keys_among(args.len() + 1, arg) {
                    let slot = machine.store().implied_tags().slot_in(body.database(), arg(key));
                    acceptance.by_slot.insert(slot.0, accepted);
                }
                acceptance.last = accepted;
                *origin = ports.accept(*origin);
            }
        }
    }

    /// Lets time pass for a leader with marked writes. Returns whether it needs a round to renew its lease.
    #[inline]
    pub(crate) fn age_acceptance(&mut self, ticks: u64, now: Now) -> bool {
        let Some(acceptance) = &mut self.cx.writes.acceptance else { return false };
        let applied = self.cx.raft.applied_index();
        acceptance.by_slot.retain(|_, entry| entry.index > applied);
        acceptance.forecast.forget_applied(applied);
        acceptance.idle_ticks += ticks;
        if acceptance.idle_ticks > IDLE_TICKS && acceptance.last.index <= applied {
            self.cx.writes.acceptance = None;
            return false;
        }
        self.reads.mark_used();
        self.reads.must_renew(&self.cx, now)
    }
}
