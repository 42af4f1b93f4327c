//! The keyspace of a partition: [`Store`], and the primitive operations on keys from which commands are built.
//!
//! Each database has one hash table per slot ([`slots`]). A command computes a key's [`KeyPlace`], looks up its record
//! ([`find`]), and changes it through the methods in [`writes`].

pub(crate) mod bucket;
mod change_count;
pub(crate) mod changes;
mod counts;
pub(crate) mod databases;
pub(crate) mod digest;
mod divide;
pub(crate) mod edit;
pub(crate) mod expiry;
mod find;
pub(crate) mod flushes;
mod following;
pub(crate) mod import_places;
mod in_place;
mod invariants;
pub(crate) mod largest;
mod last_changes;
mod location;
pub(crate) mod lookups;
pub(crate) mod moment;
pub(crate) mod poppable;
mod prefetch;
mod reader;
pub(crate) mod reclaim;
pub(crate) mod relocation;
mod scratch;
mod slot_keys;
pub(crate) mod slots;
pub(crate) mod undo;
pub(crate) mod watch_versions;
mod writes;

pub use prefetch::PrefetchStage;
pub(crate) use reader::Reader;

use core::cell::Cell;

use ringfort_resp::Rules;
use ringfort_ring::{ImpliedTags, SLOTS};

use crate::{
    Limit, LockTokens, MemoryLimit,
    effects::EffectLog,
    eviction::memory::Usage,
    keyspace::{
        changes::Changes,
        databases::{Databases, Totals},
        location::Located,
        lookups::Counters,
        reclaim::Reclaim,
        slots::SlotTables,
        undo::Undo,
    },
    record::Name,
    snapshot::Snapshot,
    task::work::StepCounters,
    types::{Thresholds, large::Body},
};

/// The keyspace of the slots of one partition.
///
/// # Invariants
/// - Every record is stored exactly once: in its database, in the table of its key's slot, under its key's hash.
/// - Every record of an unsharded database is in that database's slot.
/// - `len`, `logical_bytes`, `expires_len` and the counts of each table are the sums over the records.
/// - A range of hashes that a running snapshot has not written yet still holds what it held when the snapshot started.
///
/// Only `put`, `update`, `remove`, `flush` and `swap`, and their variants for collections, change the tables.
#[derive(Debug)]
pub struct Store {
    /// First slot of the partition.
    first: u16,
    tags: ImpliedTags,
    /// Database of the command that is being applied.
    pub(crate) database: u8,
    /// The rules of the entry that is being applied.
    pub(crate) rules: Rules,
    /// Whether the command that is being applied comes from an [import](following).
    is_importing: bool,
    import_places: import_places::ImportPlaces,
    /// Seed of the operation that is being applied. It becomes the version of the large collections that it changes.
    pub(crate) value_version: u64,
    databases: Databases,
    /// Sums over all databases.
    totals: Totals,
    pub(crate) usage: Usage,
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) garbage: Reclaim,
    pub(crate) changes: Changes,
    last_changes: last_changes::LastChanges,
    /// Set only while an entry is recorded for a feed.
    pub(crate) effects: Option<Box<EffectLog>>,
    undo: Undo,
    /// Set only while the commands of a transaction's `Try` execute.
    moment: Option<Box<moment::Moment>>,
    pub(crate) tokens: LockTokens,
    /// The limit that has refused an applied command since [`Store::take_refusal`] was last called.
    pub(crate) refusal: Cell<Option<Limit>>,
    largest_flush: Cell<Option<flushes::AppliedFlush>>,
    /// Reusable buffer in which compact collections are edited.
    pub(crate) memory: Vec<u8>,
    /// An empty collection that fills the place of a large one while that is edited. It is reused, because creating and
    /// dropping one changes a reference count that all threads share.
    placeholder: Option<Body>,
    /// Work budget per turn for the command that is being applied, in steps.
    pub(crate) turn_steps: usize,
    pub(crate) steps: StepCounters,
    pub(crate) counters: Counters,
    /// Location of the current command's first key, if the caller has computed it already.
    pub(crate) located: Cell<Option<Located>>,
    /// Set only in a [scratch store](scratch): the partition's store while a command runs, and an empty one in between.
    host: Option<Box<Self>>,
}

/// The database, table and hash of a key, whether the key exists or not. [`Store::prefetch`] takes it, and prefetching
/// a location from another store is harmless.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyLocation(pub(crate) KeyPlace);

/// The database, table and hash of a key, whether the key exists or not. [`KeyLocation`] is its public wrapper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyPlace {
    /// The key's slot, counted from the partition's first slot. The stripe is not kept here: while a read waits, a snapshot may
    /// replace the store by one with other stripes.
    table: u16,
    database: u8,
    /// The key's hash.
    hash: u64,
}

impl Store {
    /// Creates an empty keyspace for the slots `first..=last`.
    ///
    /// # Panics
    /// If `first..=last` is not a valid range of slots.
    pub fn new(first: u16, last: u16) -> Self {
        assert!(first <= last, "the first slot is not after the last");
        assert!(last < SLOTS, "a slot is below {SLOTS}");
        let slots = usize::from(last - first) + 1;
        Self {
            first,
            tags: ImpliedTags::default(),
            database: 0,
            rules: Rules::NEWEST,
            is_importing: false,
            import_places: Default::default(),
            value_version: 0,
            databases: Databases::new(slots),
            totals: Totals::default(),
            usage: Usage::default(),
            snapshot: None,
            garbage: Reclaim::default(),
            changes: Changes::default(),
            last_changes: Default::default(),
            effects: None,
            undo: Undo::default(),
            moment: None,
            tokens: LockTokens::default(),
            refusal: Cell::new(None),
            largest_flush: Cell::new(None),
            memory: Vec::new(),
            placeholder: None,
            turn_steps: usize::MAX,
            steps: StepCounters::default(),
            counters: Counters::default(),
            located: Cell::new(None),
            host: None,
        }
    }

    /// The cluster's rule for the slots of keys.
    #[inline]
    pub fn implied_tags(&self) -> &ImpliedTags {
        &self.tags
    }

    /// Replaces the rule of Redis, which a new store has.
    ///
    /// # Panics
    /// If the store has keys.
    pub fn set_implied_tags(&mut self, tags: &ImpliedTags) {
        assert!(self.is_empty(), "the slot of a stored key never changes");
        self.tags.clone_from(tags);
    }

    /// First slot of the partition.
    pub fn first_slot(&self) -> u16 {
        self.first
    }

    /// Last slot of the partition, inclusive.
    pub fn last_slot(&self) -> u16 {
        self.first + (self.databases.slots_len() - 1) as u16
    }

    /// Number of keys in all databases, including expired keys that have not been removed yet.
    pub fn len(&self) -> usize {
        self.totals.keys
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.totals.keys == 0
    }

    /// Deterministic size of all records, bytes: equal on replicas that applied the same log.
    pub fn logical_bytes(&self) -> u64 {
        self.totals.logical_bytes
    }

    /// The memory limit; see [`Store::is_full`].
    pub fn limit(&self) -> &MemoryLimit {
        &self.usage.limit
    }

    /// Sets the memory limit and the size thresholds for compact collections. An existing collection that exceeds the
    /// new thresholds is converted on its next write. The limit is not part of the digest or of a snapshot, so the
    /// caller must persist it.
    pub fn set_limit(&mut self, limit: MemoryLimit) {
        self.usage.limit = limit;
    }

    /// The sizes up to which collections use the compact encoding.
    pub fn thresholds(&self) -> &Thresholds {
        &self.usage.limit.thresholds
    }

    #[cfg(test)]
    pub(crate) fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.usage.limit.thresholds = thresholds;
    }

    /// Number of keys that have an expiry.
    pub fn expires_len(&self) -> usize {
        self.totals.expires
    }

    /// Returns the number of keys in one database, and the number of them that have an expiry.
    pub fn lens_in(&self, database: u8) -> [usize; 2] {
        let totals = self.databases.totals(database);
        [totals.keys, totals.expires]
    }

    /// Number of keys in a database that a feed copies, which are all but the locks.
    pub fn copied_len_in(&self, database: u8) -> usize {
        let totals = self.databases.totals(database);
        totals.keys - totals.locks
    }

    /// Number of keys that the eviction policy may evict.
    pub(crate) fn candidates_len(&self) -> usize {
        self.totals.candidates(self.usage.limit.policy)
    }

    pub(crate) fn databases(&self) -> &Databases {
        &self.databases
    }

    #[inline]
    fn tables(&self, place: KeyPlace) -> Option<&SlotTables> {
        self.databases.stripe_of(place).map(|stripe| &stripe.tables)
    }

    /// The tables of a database, and a slot's index in them. `None` if the database has no tables, or the slot belongs
    /// to another partition.
    fn table(&self, database: u8, slot: u16) -> Option<(&SlotTables, usize)> {
        self.databases.get(database)?.table(slot.checked_sub(self.first)?.into())
    }
}

impl KeyPlace {
    /// A hash of the key and its database.
    #[inline]
    pub(crate) fn name_hash(self) -> u64 {
        self.hash.rotate_left(self.database.into())
    }

    /// The place of the same key in another database.
    pub(crate) fn in_database(self, database: u8) -> Self {
        Self { database, ..self }
    }

    /// Combines `key` with the database of this place.
    #[inline]
    pub(crate) fn name(self, key: &[u8]) -> Name<'_> {
        Name { key, database: self.database }
    }

    fn table(self) -> usize {
        self.table.into()
    }
}

#[cfg(test)]
mod tests;
