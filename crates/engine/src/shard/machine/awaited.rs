//! The keys for which clients are blocked, and their reservations (`docs/internals/blocking.md`).
//!
//! The leader logs a *mark* for each key that has waiters. An operation that fills a marked key *reserves* it, and other
//! commands on the key then [wait](super::distributed) while the waiters' claims pass. The elements stay in the key.
//! The reservation ends when the key is gone, or when the leader logs that no waiter is owed anything.
//!
//! # Invariants
//! - Only marked keys are reserved.
//! - The store has exactly the marked keys as its awaited ones.

use super::PartitionMachine;
use core::ops::RangeInclusive;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_store::{AwaitedChanges, AwaitedKey, KeyId, ListEnds, Name};
use ringfort_wire::distributed::HoldName;
use ringfort_wire::frame::{Reader, WireError};

/// Most marks of one partition. They take about 30 MiB of memory, and 4 MiB of a snapshot.
const MARKS_MAX: usize = 1 << 18;
/// Steps charged to the turn for each [`AwaitStep`].
const AWAIT_STEPS: usize = 16;

/// The mark of a key for which clients are blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    name: HoldName,
    database: u8,
    pub(crate) ends: ListEnds,
}

/// Keeps a filled key for its blocked clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reservation {
    /// The log index of the last fill.
    pub(crate) index: u64,
    /// The log time of that fill, at which claims judge the key's expiry.
    pub(crate) since_ms: u64,
    /// The number of fills in that entry. Only that entry asks for it, so snapshots leave it out.
    pub(super) fills: usize,
}

/// A part of an `Await` operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AwaitStep {
    /// Marks a key, unless the partition has [`MARKS_MAX`] others.
    Mark(KeyId, Mark),
    /// Removes the mark of a key, and with it any reservation.
    Unmark(KeyId),
    /// Ends a reservation, unless the key was filled again after the entry at `index`.
    Release { id: KeyId, index: u64 },
    /// Makes the transactions that wait for a key's slot start again, and so free their other slots.
    RestartHolds(KeyId),
}

/// The marks and reservations of a partition.
#[derive(Debug, Default)]
pub(crate) struct AwaitedKeys {
    marks: OrderedMap<KeyId, Mark>,
    reservations: OrderedMap<KeyId, Reservation>,
    reserved_names: OrderedSet<(HoldName, KeyId)>,
}

impl AwaitedKeys {
    /// Whether no key is marked.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.marks.len() < MARKS_MAX
    }

    #[inline]
    pub(crate) fn has_reservations(&self) -> bool {
        !self.reservations.is_empty()
    }

    pub(crate) fn marked(&self) -> impl Iterator<Item = KeyId> {
        self.marks.keys().copied()
    }

    pub(crate) fn reserved(&self) -> impl Iterator<Item = KeyId> {
        self.reservations.keys().copied()
    }

    /// The slot of each reserved key.
    pub(super) fn reserved_slots(&self) -> impl Iterator<Item = u16> {
        self.reserved_names.iter().map(|(name, _)| name.slot())
    }

    pub(crate) fn mark(&self, id: KeyId) -> Option<Mark> {
        self.marks.get(&id).copied()
    }

    pub(crate) fn reservation(&self, id: KeyId) -> Option<Reservation> {
        self.reservations.get(&id).copied()
    }

    /// The reservations that conflict with any of `names`.
    pub(in crate::shard) fn reservations_on(&self, names: &[HoldName]) -> impl Iterator<Item = Reservation> {
        self.reserved_among(names).filter_map(|id| self.reservation(id))
    }

    pub(super) fn reserved_among(&self, names: &[HoldName]) -> impl Iterator<Item = KeyId> {
        names.iter().take_while(|_| self.has_reservations()).flat_map(|name| {
            let first = if name.is_key() { *name } else { HoldName::first_in(name.slot()) };
            self.reserved_names.range((first, KeyId(0))..=(*name, KeyId(u64::MAX))).map(|(_, id)| *id)
        })
    }

    /// The part that belongs to a child with these slots.
    pub(super) fn within(&self, slots: RangeInclusive<u16>) -> Self {
        let mut part = Self::default();
        for (id, mark) in &self.marks {
            let slot =
                ringfort_ring::unsharded_slot(mark.database).map_or_else(|| mark.name.slot(), |slot| slot.0);
            if slots.contains(&slot) {
                part.insert(*id, *mark, self.reservation(*id));
            }
        }
        part
    }

    fn insert(&mut self, id: KeyId, mark: Mark, reservation: Option<Reservation>) {
        self.remove(id);
        self.marks.insert(id, mark);
        if let Some(reservation) = reservation {
            self.reservations.insert(id, reservation);
            self.reserved_names.insert((mark.name, id));
        }
    }

    fn remove(&mut self, id: KeyId) {
        if let Some(mark) = self.marks.remove(&id) {
            self.reservations.remove(&id);
            self.reserved_names.remove(&(mark.name, id));
        }
    }

    fn for_store(&self, id: KeyId) -> Option<AwaitedKey> {
        Some(AwaitedKey { ends: self.mark(id)?.ends, is_reserved: self.reservations.contains_key(&id) })
    }

    /// Appends the count (4) and for each key its id (8), its [mark](Mark::encode), and whether it is reserved (1). A
    /// reservation adds its index and its time (8 each).
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.marks.len() as u32).to_le_bytes());
        for (id, mark) in &self.marks {
            out.extend_from_slice(&id.0.to_le_bytes());
            mark.encode(out);
            out.push(self.reservations.contains_key(id).into());
            if let Some(Reservation { index, since_ms, .. }) = self.reservation(*id) {
                out.extend([index, since_ms].into_iter().flat_map(u64::to_le_bytes));
            }
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut keys = Self::default();
        for _ in 0..r.u32()? {
            let (id, mark) = (KeyId(r.u64()?), Mark::decode(r)?);
            let reservation = match r.u8()? {
                0 => None,
                _ => Some(Reservation { index: r.u64()?, since_ms: r.u64()?, fills: 0 }),
            };
            keys.insert(id, mark, reservation);
        }
        Ok(keys)
    }
}

impl Mark {
    /// Appends the name (6), the database (1) and the ends (1), of which the left one is the lowest bit.
    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.name.to_bytes());
        out.extend([self.database, u8::from(self.ends.left) | u8::from(self.ends.right) << 1]);
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (name, database, ends) = (HoldName::from_bytes(r.array()?), r.u8()?, r.u8()?);
        if database >= ringfort_store::DATABASES || !name.is_key() {
            return Err(r.malformed());
        }
        Ok(Self { name, database, ends: ListEnds { left: ends & 1 != 0, right: ends & 2 != 0 } })
    }
}

impl AwaitStep {
    pub(crate) fn id(self) -> KeyId {
        let (Self::Mark(id, _) | Self::Unmark(id) | Self::Release { id, .. } | Self::RestartHolds(id)) = self;
        id
    }

    /// Appends the id (8), the number of the variant (1), and a [mark](Mark::encode) or an index (8) if it has one.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id().0.to_le_bytes());
        match self {
            Self::Mark(_, mark) => {
                out.push(0);
                mark.encode(out);
            }
            Self::Unmark(_) => out.push(1),
            Self::Release { index, .. } => {
                out.push(2);
                out.extend_from_slice(&index.to_le_bytes());
            }
            Self::RestartHolds(_) => out.push(3),
        }
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let id = KeyId(r.u64()?);
        match r.u8()? {
            0 => Ok(Self::Mark(id, Mark::decode(r)?)),
            1 => Ok(Self::Unmark(id)),
            2 => Ok(Self::Release { id, index: r.u64()? }),
            3 => Ok(Self::RestartHolds(id)),
            _ => Err(r.malformed()),
        }
    }
}

impl PartitionMachine {
    /// The keys for which clients are blocked.
    #[inline]
    pub(crate) fn awaited(&self) -> &AwaitedKeys {
        &self.awaited
    }

    /// Whether a key has a mark.
    pub fn is_awaited(&self, name: Name<'_>) -> bool {
        self.awaited.mark(KeyId::of(name)).is_some()
    }

    /// The step that marks a key whose clients pop from these `ends`.
    pub(crate) fn mark_step(&self, name: Name<'_>, ends: ListEnds) -> AwaitStep {
        let mark = Mark { name: self.reserved_name(name), database: name.database, ends };
        AwaitStep::Mark(KeyId::of(name), mark)
    }

    /// Whether a transaction waits for the slot of a marked key.
    pub(crate) fn has_waiting_hold(&self, id: KeyId) -> bool {
        self.awaited.mark(id).is_some_and(|mark| self.queues.waiting_holds(mark.name.slot()).next().is_some())
    }

    /// Applies an `Await`. Returns the steps that it spent.
    #[inline(never)]
    pub(super) fn apply_await(&mut self, body: &[u8]) -> usize {
        let (mut reader, mut spent) = (Reader::new(body, "awaited keys"), 0);
        while let Ok(step) = AwaitStep::decode(&mut reader) {
            let (id, known) = (step.id(), self.awaited.mark(step.id()));
            let reservation = self.awaited.reservation(id);
            match (step, known) {
                (AwaitStep::Mark(_, mark), _) if known.is_some() || self.awaited.has_room() => {
                    self.set_mark(id, mark, reservation);
                }
                (AwaitStep::Unmark(_), _) => {
                    self.end_reservation(id);
                    self.awaited.remove(id);
                    self.store.set_awaited(id, None);
                }
                (AwaitStep::Release { index, .. }, _)
                    if reservation.is_some_and(|own| own.index == index) =>
                {
                    self.end_reservation(id);
                }
                (AwaitStep::RestartHolds(_), Some(mark)) => self.queues.dismiss_holds(mark.name.slot()),
                _ => {}
            }
            spent += AWAIT_STEPS;
        }
        spent
    }

    /// Reserves the marked keys that the last operation has filled, and frees those that it has removed.
    #[inline(always)]
    pub(super) fn follow_fills(&mut self) {
        if self.store.has_awaited_changes() {
            self.reserve_filled_keys();
        }
    }

    #[inline(never)]
    fn reserve_filled_keys(&mut self) {
        let AwaitedChanges { mut fills, swapped_databases } = self.store.take_awaited_changes();
        if swapped_databases != 0 {
            // A mark does not have its key's bytes, so it is left to the leader to find out which keys are still empty.
            let swapped =
                self.awaited.marks.iter().filter(|(_, mark)| swapped_databases >> mark.database & 1 == 1);
            fills.extend(swapped.map(|(id, _)| (*id, 1)));
        }
        for (id, fills) in fills {
            let earlier = self.awaited.reservation(id).filter(|earlier| earlier.index == self.index);
            match self.awaited.mark(id) {
                Some(mark) if fills != 0 => {
                    let fills = fills + earlier.map_or(0, |earlier| earlier.fills);
                    self.set_mark(
                        id,
                        mark,
                        Some(Reservation { index: self.index, since_ms: self.log_time_ms, fills }),
                    );
                }
                _ => self.end_reservation(id),
            }
        }
    }

    /// Ends the reservation of a key, if it has one, and lets the commands behind it go on.
    pub(super) fn end_reservation(&mut self, id: KeyId) {
        if let Some(mark) = self.awaited.mark(id).filter(|_| self.awaited.reservation(id).is_some()) {
            self.set_mark(id, mark, None);
            self.queues.wake(mark.name.slot());
        }
    }

    fn set_mark(&mut self, id: KeyId, mark: Mark, reservation: Option<Reservation>) {
        self.awaited.insert(id, mark, reservation);
        self.store.set_awaited(id, self.awaited.for_store(id));
    }

    /// Names the marked keys to a store that was restored or divided.
    pub(super) fn name_awaited_keys(&mut self) {
        self.awaited.marked().for_each(|id| self.store.set_awaited(id, self.awaited.for_store(id)));
    }
}
