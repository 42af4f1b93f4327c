//! The numbered databases of a partition. Each has its own tables, and records do not store their database. Flushing or
//! swapping a database therefore only moves a pointer, and iterating over one never meets the keys of another.
//!
//! A database consists of up to four *stripes*, or 64 if it has all slots, each with the tables of an equal range of slots. They
//! share no memory, so a [split](super::divide) moves no key. Replicas may differ in their stripes, so no replicated result depends on them.

use crate::{
    DATABASES, Name, Policy,
    keyspace::{KeyPlace, counts::KeyCounts, slots::SlotTables},
    record::{Record, hash_key},
};

/// Segments that a search for the keys that expire first may read, besides one for each key. They take a few milliseconds.
const SPARE_SEGMENTS: usize = 512;

/// Most stripes of a database. Each one in use leaves some pages of its arena partly empty.
pub(crate) const STRIPES_MAX: usize = 4;
/// The stripes of a database that has all slots: as many as 16 partitions have together.
const STRIPES_OF_ALL_SLOTS: usize = 16 * STRIPES_MAX;
/// The slots of the smallest partition. No split could use a smaller stripe.
const STRIPE_SLOTS_MIN: usize = 16;

/// The databases, by number. A database is allocated on its first write, and behaves as an empty one until then.
#[derive(Debug)]
pub(crate) struct Databases {
    slots_len: usize,
    /// The number of low bits in which the slots of one stripe differ, counted from the partition's first slot.
    stripe_bits: u8,
    /// Has those bits set.
    table_mask: u16,
    /// The [following](super::following) databases, with bit n for database n.
    pub(super) following: u32,
    /// The following databases whose keys are incomplete, because a restore or an import is loading them.
    pub(super) loading: u32,
    /// The following databases that a restore has claimed, in which a client's write gets LOADING.
    pub(super) restoring: u32,
    all: [Database; DATABASES as usize],
}

/// The keys of one database.
#[derive(Debug, Default)]
pub(crate) struct Database {
    /// In the order of their slots. Empty while the database is not allocated.
    pub(crate) stripes: Box<[Stripe]>,
}

/// The keys that one database has in a range of slots.
#[derive(Debug)]
pub(crate) struct Stripe {
    /// The slot of the first table, counted from the partition's first slot.
    pub(crate) offset: u16,
    pub(crate) tables: SlotTables,
    pub(crate) counts: KeyCounts,
    pub(crate) totals: Totals,
}

/// Sums over a set of records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) keys: usize,
    /// Number of keys that have an expiry.
    pub(crate) expires: usize,
    pub(crate) locks: usize,
    pub(crate) logical_bytes: u64,
}

/// A record together with its database.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NamedRecord<'a> {
    pub(crate) database: u8,
    pub(crate) record: Record<'a>,
}

impl Databases {
    /// Creates empty databases with `slots_len` slots each.
    pub(crate) fn new(slots_len: usize) -> Self {
        let stripes = if slots_len == usize::from(ringfort_ring::SLOTS) {
            STRIPES_OF_ALL_SLOTS
        } else if slots_len.is_power_of_two() {
            (slots_len / STRIPE_SLOTS_MIN).clamp(1, STRIPES_MAX)
        } else {
            1
        };
        let stripe_bits = (slots_len / stripes).next_power_of_two().trailing_zeros() as u8;
        Self {
            slots_len,
            stripe_bits,
            table_mask: (1 << stripe_bits) - 1,
            following: 0,
            loading: 0,
            restoring: 0,
            all: Default::default(),
        }
    }

    /// Number of stripes of each allocated database.
    pub(crate) fn stripes_len(&self) -> usize {
        self.slots_len.div_ceil(1 << self.stripe_bits)
    }

    /// The index of a place's slot in the tables of its stripe.
    #[inline]
    pub(super) fn table_of(&self, place: KeyPlace) -> usize {
        usize::from(place.table & self.table_mask)
    }

    /// The stripe of a place; `None` if its database is not allocated.
    #[inline]
    pub(super) fn stripe_of(&self, place: KeyPlace) -> Option<&Stripe> {
        self.stripe(place.database, place.table() >> self.stripe_bits)
    }

    /// Hands the stripes to `factor` equal ranges of the slots. `factor` must divide the number of stripes.
    pub(super) fn divide(self, factor: usize) -> Vec<Self> {
        let stripes_len = self.stripes_len() / factor;
        let slots_len = self.slots_len / factor;
        let mut parts: Vec<_> =
            (0..factor).map(|_| Self { slots_len, all: Default::default(), ..self }).collect();
        for (number, database) in self.all.into_iter().enumerate() {
            let mut stripes = database
                .stripes
                .into_iter()
                .map(|stripe| Stripe { offset: stripe.offset % slots_len as u16, ..stripe });
            for part in &mut parts {
                let stripes: Box<[_]> = stripes.by_ref().take(stripes_len).collect();
                // An unsharded database has keys in one part only.
                if !stripes.iter().all(|stripe| stripe.tables.is_unused()) {
                    part.all[number] = Database { stripes };
                }
            }
        }
        parts
    }

    /// Number of slots.
    pub(crate) fn slots_len(&self) -> usize {
        self.slots_len
    }

    #[inline]
    pub(crate) fn get(&self, number: u8) -> Option<&Database> {
        self.all.get(usize::from(number)).filter(|database| !database.stripes.is_empty())
    }

    /// A stripe of a database; `None` if the database is not allocated.
    #[inline]
    pub(crate) fn stripe(&self, database: u8, stripe: usize) -> Option<&Stripe> {
        self.all.get(usize::from(database))?.stripes.get(stripe)
    }

    /// Returns the stripe of a place for writing, and allocates its database if necessary.
    #[inline]
    pub(crate) fn open(&mut self, place: KeyPlace) -> &mut Stripe {
        let database = &mut self.all[usize::from(place.database)];
        let stripe = place.table() >> self.stripe_bits;
        if stripe >= database.stripes.len() {
            database.allocate(self.slots_len, self.stripe_bits);
        }
        &mut database.stripes[stripe]
    }

    /// Takes a database out, and leaves an empty one in its place.
    pub(crate) fn take(&mut self, number: u8) -> Option<Database> {
        self.all
            .get_mut(usize::from(number))
            .map(core::mem::take)
            .filter(|database| !database.stripes.is_empty())
    }

    /// Puts a database back that [`Databases::take`] took out. Its place must be empty.
    pub(crate) fn put_back(&mut self, number: u8, database: Database) {
        self.all[usize::from(number)] = database;
    }

    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        self.all.swap(one.into(), other.into());
    }

    /// Iterates over the allocated databases, with their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, &Database)> {
        (0..DATABASES).filter_map(|number| Some((number, self.get(number)?)))
    }

    /// Iterates over the stripes of all allocated databases, each with the number of its database.
    pub(crate) fn stripes(&self) -> impl Iterator<Item = (u8, &Stripe)> {
        self.iter().flat_map(|(number, database)| database.stripes.iter().map(move |stripe| (number, stripe)))
    }

    /// Like [`Databases::stripes`], without the following databases, in which nothing expires.
    pub(crate) fn expiring(&self) -> impl Iterator<Item = (u8, &Stripe)> {
        self.stripes().filter(|(number, _)| !self.is_following(*number))
    }

    #[inline]
    pub(crate) fn is_following(&self, number: u8) -> bool {
        self.following.wrapping_shr(number.into()) & 1 == 1
    }

    pub(crate) fn stripes_mut(&mut self) -> impl Iterator<Item = &mut Stripe> {
        self.all.iter_mut().flat_map(|database| &mut database.stripes)
    }

    /// The sums over the records of a database.
    pub(crate) fn totals(&self, number: u8) -> Totals {
        self.get(number).map(Database::totals).unwrap_or_default()
    }

    /// Up to `max` keys of all databases that expire no later than `until_ms`, as pairs of expiry and record, soonest
    /// first. O(`max`): if very many keys expire in the same millisecond, or many bounds are outdated, the search may miss
    /// some. It corrects the bounds that it meets, so the next search gets further.
    ///
    /// In the sharded databases it leaves out the `spared` slots, which count from the partition's first slot, ascending.
    pub(crate) fn soonest(&self, until_ms: u64, max: usize, spared: &[u16]) -> Vec<(u64, NamedRecord<'_>)> {
        self.soonest_within(until_ms, max, max.saturating_add(SPARE_SEGMENTS / self.stripes_len()), spared)
    }

    /// Like [`Databases::soonest`], but searches up to `segments_max` segments of each stripe.
    pub(crate) fn soonest_within(
        &self,
        mut until_ms: u64,
        max: usize,
        segments_max: usize,
        spared: &[u16],
    ) -> Vec<(u64, NamedRecord<'_>)> {
        let mut found = Vec::new();
        for (database, Stripe { offset, tables, .. }) in self.expiring() {
            let spared = if ringfort_ring::UNSHARDED_DATABASES.contains(&database) { &[] } else { spared };
            let spared: Vec<_> = spared.iter().filter_map(|slot| slot.checked_sub(*offset)).collect();
            let soonest = tables.soonest(until_ms, max, segments_max, &spared).into_iter();
            found.extend(
                soonest.map(|next| (next.expires_at_ms, NamedRecord { database, record: next.record })),
            );
            // The sort is stable, so equal expiries stay in the order of their slots, whatever the stripes are.
            found.sort_by_key(|(expires_at_ms, _)| *expires_at_ms);
            found.truncate(max);
            if found.len() == max {
                until_ms = found.last().map_or(0, |(expires_at_ms, _)| *expires_at_ms);
            }
        }
        found
    }
}

/// Finds key number `nth` among the keys that `count` counts, going through `stripes` in order. Returns its stripe, and
/// the key's number within that.
pub(crate) fn find_nth<T>(
    stripes: impl Iterator<Item = T>,
    mut nth: usize,
    count: impl Fn(&T) -> usize,
) -> Option<(T, usize)> {
    for stripe in stripes {
        match nth.checked_sub(count(&stripe)) {
            Some(rest) => nth = rest,
            None => return Some((stripe, nth)),
        }
    }
    None
}

impl Database {
    #[cold]
    #[inline(never)]
    fn allocate(&mut self, slots_len: usize, stripe_bits: u8) {
        assert!(self.stripes.is_empty(), "a place is one of this store");
        let len = slots_len.min(1 << stripe_bits);
        let stripes = (0..slots_len).step_by(len).map(|offset| Stripe {
            offset: offset as u16,
            tables: SlotTables::new(len, hash_key),
            counts: KeyCounts::new(len),
            totals: Totals::NONE,
        });
        self.stripes = stripes.collect();
    }

    /// The sums over the records of all stripes.
    pub(crate) fn totals(&self) -> Totals {
        let mut totals = Totals::NONE;
        self.stripes.iter().for_each(|stripe| totals.replace(Totals::NONE, stripe.totals));
        totals
    }

    /// Number of hashes that have fields with an expiry.
    pub(crate) fn timed_len(&self) -> usize {
        self.stripes.iter().map(|stripe| stripe.tables.timed_len()).sum()
    }

    /// The tables with a slot, and the slot's index in them. `offset` counts from the partition's first slot.
    #[inline]
    pub(crate) fn table(&self, offset: usize) -> Option<(&SlotTables, usize)> {
        let len = self.stripes.first()?.tables.slots_len();
        Some((&self.stripes.get(offset / len)?.tables, offset % len))
    }

    /// Like [`Stripe::random_near`], among all stripes.
    pub(crate) fn random_near(&self, nth: usize, random: impl FnMut() -> usize) -> Option<Record<'_>> {
        let (stripe, nth) = find_nth(self.stripes.iter(), nth, |stripe| stripe.totals.keys)?;
        stripe.random_near(nth, random)
    }
}

impl Stripe {
    /// Replaces `old` by `new` in this stripe's totals, and in the totals of `all` databases.
    #[inline]
    pub(crate) fn recount(&mut self, all: &mut Totals, old: Totals, new: Totals) {
        self.totals.replace(old, new);
        all.replace(old, new);
    }

    /// A random record from the slot that holds key number `nth`. With a random `nth`, all records are equally likely.
    /// O(log slots).
    pub(crate) fn random_near(&self, nth: usize, random: impl FnMut() -> usize) -> Option<Record<'_>> {
        self.tables.random_of(self.counts.table_of(nth as u32), random)
    }
}

impl Totals {
    /// The totals of no records.
    pub(crate) const NONE: Self = Self::of_bytes(0);

    /// The totals of a single key.
    #[inline]
    pub(crate) fn of_key(logical_bytes: u64, expires_at_ms: Option<u64>, is_lock: bool) -> Self {
        Self {
            keys: 1,
            expires: usize::from(expires_at_ms.is_some()),
            locks: usize::from(is_lock),
            logical_bytes,
        }
    }

    /// The totals of a single record.
    #[inline(always)]
    pub(crate) fn of(record: Record<'_>) -> Self {
        Self::of_key(record.logical_bytes(), record.expires_at_ms(), record.is_lock())
    }

    /// Totals with bytes but no key, for the elements of a large collection.
    pub(crate) const fn of_bytes(logical_bytes: u64) -> Self {
        Self { keys: 0, expires: 0, locks: 0, logical_bytes }
    }

    /// Number of the keys that a policy may evict.
    pub(crate) fn candidates(self, policy: Policy) -> usize {
        if policy.is_volatile() { self.expires } else { self.keys }
    }

    /// Subtracts `old` and adds `new`.
    #[inline]
    pub(crate) fn replace(&mut self, old: Self, new: Self) {
        self.keys = self.keys + new.keys - old.keys;
        self.expires = self.expires + new.expires - old.expires;
        self.locks = self.locks + new.locks - old.locks;
        self.logical_bytes = self.logical_bytes + new.logical_bytes - old.logical_bytes;
    }
}

impl<'a> NamedRecord<'a> {
    pub(crate) fn name(self) -> Name<'a> {
        Name { key: self.record.key(), database: self.database }
    }
}

#[cfg(test)]
mod tests;
