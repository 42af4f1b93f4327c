//! The numbered databases of a partition. Each has its own tables, and records do not store their database. Flushing or
//! swapping a database therefore only moves a pointer, and iterating over one never meets the keys of another.

use crate::{
    DATABASES, Name, Policy,
    keyspace::{counts::KeyCounts, slots::SlotTables},
    record::{Record, hash_key},
};

/// Segments that a search for the keys that expire first may read, besides one for each key. They take a few milliseconds.
const SPARE_SEGMENTS: usize = 512;

/// The databases, by number. A database is allocated on its first write, and behaves as an empty one until then.
#[derive(Debug)]
pub(crate) struct Databases {
    slots_len: usize,
    /// The [following](super::following) databases, with bit n for database n.
    pub(super) following: u32,
    all: [Option<Box<Database>>; DATABASES as usize],
}

/// The keys of one database.
#[derive(Debug)]
pub(crate) struct Database {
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
        Self { slots_len, following: 0, all: Default::default() }
    }

    /// Number of slots.
    pub(crate) fn slots_len(&self) -> usize {
        self.slots_len
    }

    #[inline]
    pub(crate) fn get(&self, number: u8) -> Option<&Database> {
        self.all.get(usize::from(number))?.as_deref()
    }

    /// Returns a database for writing, and allocates it if necessary.
    #[inline]
    pub(crate) fn open(&mut self, number: u8) -> &mut Database {
        self.all[usize::from(number)].get_or_insert_with(|| Database::new(self.slots_len))
    }

    /// Takes a database out, and leaves an empty one in its place.
    pub(crate) fn take(&mut self, number: u8) -> Option<Box<Database>> {
        self.all.get_mut(usize::from(number))?.take()
    }

    /// Puts a database back that [`Databases::take`] took out. Its place must be empty.
    pub(crate) fn put_back(&mut self, number: u8, database: Box<Database>) {
        self.all[usize::from(number)] = Some(database);
    }

    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        self.all.swap(one.into(), other.into());
    }

    /// Iterates over the allocated databases, with their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, &Database)> {
        (0..DATABASES).filter_map(|number| Some((number, self.get(number)?)))
    }

    /// Like [`Databases::iter`], without the following databases, in which nothing expires.
    pub(crate) fn expiring(&self) -> impl Iterator<Item = (u8, &Database)> {
        self.iter().filter(|(number, _)| !self.is_following(*number))
    }

    #[inline]
    pub(crate) fn is_following(&self, number: u8) -> bool {
        self.following.wrapping_shr(number.into()) & 1 == 1
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Database> {
        self.all.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// The sums over the records of a database.
    pub(crate) fn totals(&self, number: u8) -> Totals {
        self.get(number).map(|database| database.totals).unwrap_or_default()
    }

    /// Up to `max` keys of all databases that expire no later than `until_ms`, as pairs of expiry and record, soonest
    /// first. O(`max`): if very many keys expire in the same millisecond, or many bounds are outdated, the search may miss
    /// some. It corrects the bounds that it meets, so the next search gets further.
    ///
    /// In the sharded databases it leaves out the `spared` slots, which are indexes into the tables, ascending.
    pub(crate) fn soonest(&self, until_ms: u64, max: usize, spared: &[u16]) -> Vec<(u64, NamedRecord<'_>)> {
        self.soonest_within(until_ms, max, max.saturating_add(SPARE_SEGMENTS), spared)
    }

    /// Like [`Databases::soonest`], but searches up to `segments_max` segments of each database.
    pub(crate) fn soonest_within(
        &self,
        until_ms: u64,
        max: usize,
        segments_max: usize,
        spared: &[u16],
    ) -> Vec<(u64, NamedRecord<'_>)> {
        let mut found = Vec::new();
        for (database, Database { tables, .. }) in self.expiring() {
            let spared = if ringfort_ring::UNSHARDED_DATABASES.contains(&database) { &[] } else { spared };
            let soonest = tables.soonest(until_ms, max, segments_max, spared).into_iter();
            found.extend(
                soonest.map(|next| (next.expires_at_ms, NamedRecord { database, record: next.record })),
            );
        }
        found.sort_by_key(|(expires_at_ms, _)| *expires_at_ms);
        found.truncate(max);
        found
    }

    /// Finds key number `nth` among the keys that `count` counts, going through the databases in order. Returns the
    /// database's number, the database, and the key's number within it.
    pub(crate) fn of_nth(
        &self,
        mut nth: usize,
        count: impl Fn(Totals) -> usize,
    ) -> Option<(u8, &Database, usize)> {
        for (number, database) in self.iter() {
            match nth.checked_sub(count(database.totals)) {
                Some(rest) => nth = rest,
                None => return Some((number, database, nth)),
            }
        }
        None
    }
}

impl Database {
    #[cold]
    #[inline(never)]
    fn new(slots_len: usize) -> Box<Self> {
        let (tables, counts) = (SlotTables::new(slots_len, hash_key), KeyCounts::new(slots_len));
        Box::new(Self { tables, counts, totals: Totals::default() })
    }

    /// Replaces `old` by `new` in this database's totals, and in the totals of `all` databases.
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
    pub(crate) fn of_key(logical_bytes: u64, expires_at_ms: Option<u64>) -> Self {
        Self { keys: 1, expires: usize::from(expires_at_ms.is_some()), logical_bytes }
    }

    /// The totals of a single record.
    #[inline(always)]
    pub(crate) fn of(record: Record<'_>) -> Self {
        Self::of_key(record.logical_bytes(), record.expires_at_ms())
    }

    /// Totals with bytes but no key, for the elements of a large collection.
    pub(crate) const fn of_bytes(logical_bytes: u64) -> Self {
        Self { keys: 0, expires: 0, logical_bytes }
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
