//! Finds the members of the [queues](super::queues) by their [names](HoldName).
//!
//! A member never waits under the name of a key: it takes the whole slot instead. So a slot's queue begins with any number of
//! different keys, which are all at its front. The members that name the whole slot follow by their [`Place`]. That is also the
//! order of this index.

use super::OpId;
use ringfort_ordered::OrderedSet;
use ringfort_wire::distributed::HoldName;

/// Number of slots whose queues are allocated together.
const PAGE_SLOTS: usize = u64::BITS as usize;

type Entry = (HoldName, OpId);

/// Divides the members that name a whole slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Granted,
    /// The claim of a blocked client.
    Claim,
    Other,
}

/// Orders the members of a queue: by rank, and then as in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) rank: Rank,
    pub(super) id: OpId,
}

/// The queue of one slot. Most have at most one entry, because batches hold many keys for a short time.
#[derive(Debug, Default)]
enum Queue {
    #[default]
    Empty,
    One((HoldName, Place)),
    Several(OrderedSet<(HoldName, Place)>),
}

/// The queues of a partition, by slot.
#[derive(Debug, Default)]
pub(super) struct NameIndex {
    pages: Vec<Option<Box<[Queue; PAGE_SLOTS]>>>,
    /// For each page, a bit for each queue that is not empty. Every read and write asks, and the pages are rarely cached.
    occupied: Vec<u64>,
}

impl NameIndex {
    /// Starts to load the queues of `names`, so that their cache misses overlap.
    pub(super) fn prefetch(&self, names: &[HoldName]) {
        for (page, bit) in names.iter().map(|name| place_of(name.slot())) {
            if let Some(Some(queues)) = self.pages.get(page) {
                ringfort_store::prefetch(&raw const queues[bit], 1);
            }
        }
    }

    pub(super) fn insert(&mut self, name: HoldName, place: Place) {
        let queue = self.queue_mut(name.slot());
        match queue {
            Queue::Empty => *queue = Queue::One((name, place)),
            Queue::One(other) => *queue = Queue::Several([*other, (name, place)].into()),
            Queue::Several(entries) => drop(entries.insert((name, place))),
        }
        let (page, bit) = place_of(name.slot());
        self.occupied[page] |= 1 << bit;
    }

    pub(super) fn remove(&mut self, name: HoldName, place: Place) {
        let queue = self.queue_mut(name.slot());
        let (was_queued, is_empty) = match queue {
            Queue::Empty => (false, true),
            Queue::One(entry) => (*entry == (name, place), *entry == (name, place)),
            Queue::Several(entries) => (entries.remove(&(name, place)), entries.is_empty()),
        };
        debug_assert!(was_queued, "a member stands in the queues under all its names");
        if is_empty {
            *queue = Queue::Empty;
            let (page, bit) = place_of(name.slot());
            self.occupied[page] &= !(1 << bit);
        }
    }

    /// The slots whose queues are not empty, ascending.
    pub(super) fn slots(&self) -> impl Iterator<Item = u16> {
        let pages = self.occupied.iter().enumerate().filter(|(_, bits)| **bits != 0);
        pages.flat_map(|(page, bits)| {
            let set = (0..PAGE_SLOTS).filter(move |bit| bits >> bit & 1 == 1);
            set.map(move |bit| (page * PAGE_SLOTS + bit) as u16)
        })
    }

    /// The first entry that conflicts with `name`.
    #[inline]
    pub(super) fn first_conflict(&self, name: HoldName) -> Option<Entry> {
        match self.queue(name.slot()) {
            Queue::Empty => None,
            _ => self.first_conflict_in_queue(name),
        }
    }

    fn first_conflict_in_queue(&self, name: HoldName) -> Option<Entry> {
        if !name.is_key() {
            return self.rest_of_slot(HoldName::first_in(name.slot())).next();
        }
        // A whole slot follows its keys, so one lookup dismisses most keys.
        match self.rest_of_slot(name).next()? {
            (other, _) if other != name && other.is_key() => self.rest_of_slot(name.whole_slot()).next(),
            conflict => Some(conflict),
        }
    }

    /// The entries that conflict with `name`, and have no other such entry ahead of them. The earliest conflicting member is
    /// among them, and so is every conflicting hold that is granted.
    pub(super) fn front(&self, name: HoldName) -> impl Iterator<Item = Entry> {
        let first = self.first_conflict(name);
        let first_key = first.filter(|(first, _)| first.is_key() && !name.is_key());
        let others = first_key.into_iter().flat_map(|(first, _)| self.rest_of_slot(first).skip(1));
        first.into_iter().chain(others.take_while(|(other, _)| other.is_key()))
    }

    /// All entries that conflict with `name`.
    pub(super) fn conflicts(&self, name: HoldName) -> impl Iterator<Item = Entry> {
        self.rest_of_slot(HoldName::first_in(name.slot()))
            .filter(move |(other, _)| other.conflicts_with(name))
    }

    /// The members that name a whole slot, in their order.
    pub(super) fn of_whole_slot(&self, slot: u16) -> impl Iterator<Item = OpId> {
        self.rest_of_slot(HoldName::of_slot(slot)).map(|(_, id)| id)
    }

    /// The entries of a slot's queue from the name `from` on.
    fn rest_of_slot(&self, from: HoldName) -> impl Iterator<Item = Entry> {
        let (one, several) = match self.queue(from.slot()) {
            Queue::Empty => (None, None),
            Queue::One(entry) => (Some(*entry).filter(|(name, _)| from <= *name), None),
            Queue::Several(entries) => {
                (None, Some(entries.range((from, Place { rank: Rank::Granted, id: OpId::MIN })..).copied()))
            }
        };
        one.into_iter().chain(several.into_iter().flatten()).map(|(name, place)| (name, place.id))
    }

    #[inline]
    fn queue(&self, slot: u16) -> &Queue {
        let (page, bit) = place_of(slot);
        match self.occupied.get(page) {
            Some(bits)
                if bits >> bit & 1 == 1
                    && let Some(queues) = &self.pages[page] =>
            {
                &queues[bit]
            }
            _ => const { &Queue::Empty },
        }
    }

    #[inline]
    fn queue_mut(&mut self, slot: u16) -> &mut Queue {
        let (page, bit) = place_of(slot);
        if self.pages.len() <= page {
            self.pages.resize_with(page + 1, || None);
            self.occupied.resize(page + 1, 0);
        }
        &mut self.pages[page].get_or_insert_with(|| Box::new([const { Queue::Empty }; PAGE_SLOTS]))[bit]
    }
}

/// The page of a slot, and its position there.
#[inline]
fn place_of(slot: u16) -> (usize, usize) {
    (usize::from(slot) / PAGE_SLOTS, usize::from(slot) % PAGE_SLOTS)
}
