//! The keyspace of a partition: [`Store`], and the primitive operations on keys from which commands are built.
//!
//! Each database has one hash table per slot ([`slots`]). A command computes a key's [`KeyPlace`], looks up its record,
//! and changes it through the methods here. They keep everything in step that depends on the records: the totals, a
//! running snapshot, the undo log, keyspace events, WATCH and the usage marks.

pub(crate) mod bucket;
pub(crate) mod changes;
pub(crate) mod counts;
pub(crate) mod databases;
pub(crate) mod digest;
mod divide;
pub(crate) mod edit;
pub(crate) mod expiry;
pub(crate) mod flushes;
mod following;
pub(crate) mod import_places;
mod in_place;
pub(crate) mod largest;
pub(crate) mod location;
pub(crate) mod lookups;
pub(crate) mod moment;
pub(crate) mod poppable;
mod prefetch;
mod reader;
pub(crate) mod reclaim;
mod scratch;
pub(crate) mod slots;
pub(crate) mod undo;
pub(crate) mod watch_versions;

pub(crate) use reader::Reader;

use core::{cell::Cell, ops::Range};

use ringfort_resp::level;
use ringfort_ring::internal::ImpliedTags;
use ringfort_ring::{SLOTS, unsharded_slot};

use crate::{
    ExpiredKey, KEY_BYTES_MAX, Limit, LockTokens, MemoryLimit, VALUE_BYTES_MAX,
    effects::EffectLog,
    error::CommandError,
    eviction::memory::Usage,
    keyspace::{
        changes::{Changes, Event},
        databases::{Databases, Stripe, Totals},
        location::Located,
        lookups::Counters,
        reclaim::Reclaim,
        slots::{HashRanges, RecordPosition, SlotTables},
        undo::Undo,
    },
    record::{Content, EXPIRY_MS_MAX, Kind, Name, Record, arena::DefragMode, hash_key},
    snapshot::Snapshot,
    task::{BYTES_PER_STEP, CHANGE, LOOKUP, WRITE, work::WorkCounters},
    types::{
        Thresholds,
        large::{Body, Large},
    },
};

/// Maximum number of keys that `CLUSTER GETKEYSINSLOT` returns, and that it reads to find the first ones in byte order.
const SORTED_SLOT_KEYS_MAX: usize = if cfg!(test) { 1 << 10 } else { 1 << 16 };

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
    /// The feature level of the entry that is being applied.
    pub(crate) level: u16,
    /// Whether the command that is being applied comes from an [import](following).
    is_importing: bool,
    import_places: import_places::ImportPlaces,
    /// Seed of the operation that is being applied. It becomes the version of the large collections that it changes.
    pub(crate) stamp: u64,
    databases: Databases,
    /// Sums over all databases.
    totals: Totals,
    pub(crate) usage: Usage,
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) garbage: Reclaim,
    pub(crate) changes: Changes,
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
    pub(crate) steps: usize,
    pub(crate) work: WorkCounters,
    pub(crate) counters: Counters,
    /// Location of the current command's first key, if the caller has computed it already.
    pub(crate) located: Cell<Option<Located>>,
    /// Set only in a [scratch store](scratch): the partition's store while a command runs, and an empty one in between.
    host: Option<Box<Self>>,
}

/// One of the memory accesses that a key lookup makes.
///
/// Each stage's address is read from the previous stage, so prefetching a later stage blocks on memory if the earlier
/// one is not cached yet (about 100 ns in a large keyspace). A caller with several keys prefetches the first stage for
/// all of them, then the second, and so on, and only then executes the commands. The cache misses then overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrefetchStage {
    /// The slot's entry in the database.
    Slot,
    /// The segment of the slot's hash table that holds the key.
    Segment,
    /// The bucket at which the lookup starts.
    Bucket,
    /// The first record that the lookup would compare.
    Record,
}

impl PrefetchStage {
    /// All stages, in lookup order.
    pub const ALL: [Self; 4] = [Self::Slot, Self::Segment, Self::Bucket, Self::Record];
    /// All stages that depend on an earlier one, in lookup order.
    pub const AFTER_SLOT: [Self; 3] = [Self::Segment, Self::Bucket, Self::Record];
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
            level: level::NEWEST,
            is_importing: false,
            import_places: Default::default(),
            stamp: 0,
            databases: Databases::new(slots),
            totals: Totals::default(),
            usage: Usage::default(),
            snapshot: None,
            garbage: Reclaim::default(),
            changes: Changes::default(),
            effects: None,
            undo: Undo::default(),
            moment: None,
            tokens: LockTokens::default(),
            refusal: Cell::new(None),
            largest_flush: Cell::new(None),
            memory: Vec::new(),
            placeholder: None,
            steps: usize::MAX,
            work: WorkCounters::default(),
            counters: Counters::default(),
            located: Cell::new(None),
            host: None,
        }
    }

    /// The cluster's rule for the slots of keys.
    #[doc(hidden)]
    #[inline]
    pub fn implied_tags(&self) -> &ImpliedTags {
        &self.tags
    }

    /// Replaces the rule of Redis, which a new store has.
    ///
    /// # Panics
    /// If the store has keys.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn copied_len_in(&self, database: u8) -> usize {
        let totals = self.databases.totals(database);
        totals.keys - totals.locks
    }

    /// Number of keys in a slot, over all databases; 0 for a slot of another partition.
    pub fn slot_len(&self, slot: u16) -> usize {
        self.databases.iter().map(|(database, _)| self.slot_len_in(database, slot)).sum()
    }

    /// Number of keys in a slot of one database; 0 for a slot of another partition.
    pub(crate) fn slot_len_in(&self, database: u8, slot: u16) -> usize {
        self.table(database, slot).map_or(0, |(tables, table)| tables.len_of(table))
    }

    /// The first `max` keys of a slot of database 0, in byte order. O(k + max log max) for a slot with k keys.
    pub fn keys_in_slot(&self, slot: u16, max: usize) -> Vec<Vec<u8>> {
        let keys = self.first_in_byte_order(self.records_of_slot(0, slot).map(Record::key).collect(), max);
        keys.into_iter().map(<[u8]>::to_vec).collect()
    }

    /// Like [`Store::keys_in_slot`], in any database. From [`level::internal::SCAN_BOUNDS`] on, a large slot costs only O(max log max): its
    /// keys are then chosen by their hashes, alike on every replica.
    ///
    /// # Errors
    /// From that level on, there would be more than [`SORTED_SLOT_KEYS_MAX`] keys.
    pub(crate) fn slot_keys_in(
        &self,
        database: u8,
        slot: u16,
        max: usize,
    ) -> Result<Vec<&[u8]>, CommandError> {
        let Some((tables, table)) = self.table(database, slot) else { return Ok(Vec::new()) };
        let len = tables.len_of(table);
        let is_small = self.level < level::internal::SCAN_BOUNDS || len <= SORTED_SLOT_KEYS_MAX;
        if !is_small && max > SORTED_SLOT_KEYS_MAX {
            return Err(CommandError::TooManySlotKeys);
        }
        let ranges = if is_small { HashRanges::WHOLE } else { HashRanges::for_keys(len) };
        let mut keys = Vec::new();
        for number in 0..ranges.count() {
            keys.extend(tables.records_in(table, ranges.get(number)).map(Record::key));
            if keys.len() >= max {
                break;
            }
        }
        Ok(self.first_in_byte_order(keys, max))
    }

    fn first_in_byte_order<'a>(&self, mut keys: Vec<&'a [u8]>, max: usize) -> Vec<&'a [u8]> {
        self.count_work(keys.len() * LOOKUP + keys.len().min(max) * WRITE);
        if max < keys.len() {
            keys.select_nth_unstable(max);
            keys.truncate(max);
        }
        keys.sort_unstable();
        keys
    }

    /// Removes a key if its expiry is exactly `expires_at_ms`. Otherwise removes some of its hash fields that have
    /// expired by that time. Returns whether anything was removed.
    ///
    /// The condition lets a SET, EXPIRE or PERSIST win that was committed after the leader found the key expired.
    pub fn expire<'a>(&mut self, name: impl Into<Name<'a>>, expires_at_ms: u64) -> bool {
        let name = name.into();
        let (Ok(place), false) = (self.locate(name), self.is_following(name.database)) else { return false };
        let is_same = self.find(place, name.key).is_some_and(|r| r.expires_at_ms() == Some(expires_at_ms));
        is_same && self.remove_as(Event::Expired, place, name.key)
            || self.find_at(place, name.key).is_some_and(|at| self.sweep(place, name.key, at, expires_at_ms))
    }

    /// Returns up to `max` keys that have expired at `now_ms`, oldest expiry first, for the leader to propose. O(1) if
    /// nothing has expired.
    ///
    /// Hashes with expired fields follow the keys, and may take at least half of the `max` entries. A hash with many
    /// expired fields is listed several times.
    pub fn due(&self, now_ms: u64, max: usize) -> Vec<ExpiredKey> {
        let hashes: Vec<_> = self.due_hashes(now_ms).take(max).collect();
        if self.totals.expires == 0 {
            return hashes;
        }
        let due = self
            .databases
            .soonest_within(now_ms, max - hashes.len().min(max / 2), usize::MAX, &[])
            .into_iter();
        due.map(|(expires_at_ms, key)| ExpiredKey::new(key.name(), expires_at_ms))
            .chain(hashes)
            .take(max)
            .collect()
    }

    /// Does up to `max` small steps of freeing garbage, such as flushed tables, and of defragmenting sparse pages.
    /// Returns whether work remains. A worker calls this between commands; writes also do a few steps. It has no
    /// observable effect.
    pub fn reclaim(&mut self, max: usize) -> bool {
        // New keys are about to fill the cells that eviction has freed, so their pages would only be faulted in again.
        let mode = if self.usage.is_evicting() { DefragMode::Busy } else { DefragMode::Idle };
        let defrag =
            |Stripe { tables, .. }: &mut Stripe| tables.compact() || (0..max).all(|_| tables.defrag(mode));
        self.garbage.step_when_idle(max) || self.databases.stripes_mut().any(defrag)
    }

    /// The slot of the key at `location`, which must be a location in this store.
    #[inline]
    pub fn slot_at(&self, KeyLocation(place): KeyLocation) -> u16 {
        self.first + place.table
    }

    /// Computes the location of a key; `None` if its slot belongs to another partition.
    #[inline]
    pub fn key_location<'a>(&self, name: impl Into<Name<'a>>) -> Option<KeyLocation> {
        let name = name.into();
        self.key_location_in(self.tags.slot_in(name.database, name.key).0, name)
    }

    /// Like [`Store::key_location`], for a key whose slot is already known.
    #[inline]
    pub fn key_location_in(&self, slot: u16, name: Name<'_>) -> Option<KeyLocation> {
        let table = slot.checked_sub(self.first).filter(|i| usize::from(*i) < self.databases.slots_len())?;
        Some(KeyLocation(KeyPlace { table, database: name.database, hash: hash_key(name.key) }))
    }

    /// Prefetches one stage of a key's lookup into the CPU cache. Changes nothing.
    #[inline(always)]
    pub fn prefetch(&self, KeyLocation(place): KeyLocation, stage: PrefetchStage) {
        let table = self.databases.table_of(place);
        if let Some(tables) = self.tables(place)
            && table < tables.slots_len()
        {
            tables.prefetch(table, place.hash, stage);
        }
    }

    /// Checks every invariant of the type. O(n log n); for tests.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        let mut totals = Totals::default();
        for (number, stripe) in self.databases.stripes() {
            self.check_stripe(number, stripe);
            totals.replace(Totals::NONE, stripe.totals);
        }
        assert_eq!(self.totals, totals, "the counters are the sums over the databases");
        if let Some(snapshot) = &self.snapshot {
            snapshot.check_invariants(self.databases.slots_len());
        }
    }

    fn check_stripe(&self, database: u8, Stripe { offset, tables, counts, totals }: &Stripe) {
        let mut sums = Totals::NONE;
        tables.check_invariants();
        if let Some(slot) = unsharded_slot(database) {
            assert_eq!(
                self.slot_len_in(database, slot.0),
                self.databases.totals(database).keys,
                "unsharded_in_one_slot: every record of an unsharded database is in its slot"
            );
        }
        let used = tables.used_slots();
        for &i in &used {
            let mut names = std::collections::BTreeSet::new();
            for record in tables.records_of(i) {
                let name = Name { key: record.key(), database };
                let place = self.locate(name).expect("the key's slot is of this partition");
                assert_eq!(place.table, offset + i as u16, "a record stands in its slot's table");
                assert!(names.insert(name), "a key stands in its table once");
                assert!(self.find(place, name.key).is_some(), "a record is found under its key");
                assert!(name.key.len() <= KEY_BYTES_MAX, "a key is within its limit");
                assert!(record.stored().len() <= VALUE_BYTES_MAX, "a value is within its limit");
                sums.replace(Totals::NONE, Totals::of(record));
                if let Some(expires_at_ms) = record.expires_at_ms() {
                    assert!(expires_at_ms <= EXPIRY_MS_MAX, "an expiry is within its limit");
                }
            }
        }
        let tables_of_keys = used.into_iter().map(|i| (i, tables.len_of(i)));
        let mut nth = 0;
        for (i, len) in tables_of_keys.filter(|(_, len)| *len != 0) {
            assert_eq!(counts.table_of(nth), i, "the counts are those of the tables");
            nth += len as u32;
            assert_eq!(counts.table_of(nth - 1), i, "the counts are those of the tables");
        }
        assert_eq!(*totals, sums, "the counters are the sums over the records");
    }

    /// Computes the place of a key, or reuses the one that the caller passed in with the command.
    ///
    /// # Errors
    /// The key's slot belongs to another partition.
    #[inline]
    pub(crate) fn locate(&self, name: Name<'_>) -> Result<KeyPlace, CommandError> {
        match self.located.get().and_then(|located| located.place_of(name)) {
            Some(place) => Ok(place),
            None => match self.key_location(name) {
                Some(KeyLocation(place)) => Ok(place),
                None => self.place_in_scratch(name).ok_or(CommandError::Misplaced),
            },
        }
    }

    /// Computes the place of `key` in the database of the command that is being applied.
    ///
    /// # Errors
    /// The key's slot belongs to another partition.
    #[inline]
    pub(crate) fn place(&self, key: &[u8]) -> Result<KeyPlace, CommandError> {
        self.locate(Name { key, database: self.database })
    }

    /// Like [`Store::place`], for a key that the command may create.
    ///
    /// # Errors
    /// The key is too long, or its slot belongs to another partition.
    #[inline]
    pub(crate) fn place_for_write(&self, key: &[u8]) -> Result<KeyPlace, CommandError> {
        if key.len() > KEY_BYTES_MAX {
            return Err(CommandError::KeyTooLong);
        }
        self.place(key)
    }

    /// Looks up the record of a key, even if it has expired.
    #[inline]
    pub(crate) fn find(&self, place: KeyPlace, key: &[u8]) -> Option<Record<'_>> {
        let tables = self.tables(place)?;
        tables.find(self.databases.table_of(place), place.hash, key).map(|at| tables.record(at))
    }

    /// Looks up a record by name, even if it has expired. `None` also for a key of another partition.
    pub(crate) fn record_of(&self, name: Name<'_>) -> Option<Record<'_>> {
        self.find(self.locate(name).ok()?, name.key)
    }

    /// Looks up the record of a key that is about to be written. An expired key is removed, and `None` is returned.
    pub(crate) fn touch(&mut self, place: KeyPlace, key: &[u8], now_ms: u64) -> Option<Record<'_>> {
        self.touch_at(place, key, now_ms).map(|at| self.record(place, at))
    }

    /// Like [`Store::touch`], for a write that returns the value and therefore counts as a hit or a miss.
    pub(crate) fn touch_to_read(&mut self, place: KeyPlace, key: &[u8], now_ms: u64) -> Option<Record<'_>> {
        let at = self.touch_at(place, key, now_ms);
        self.count_lookup(place, at.is_some());
        at.map(|at| self.record(place, at))
    }

    /// Like [`Store::touch`], but returns the record's position.
    pub(crate) fn touch_at(&mut self, place: KeyPlace, key: &[u8], now_ms: u64) -> Option<RecordPosition> {
        self.count_key(key);
        let tables = self.tables(place)?;
        let at = tables.find(self.databases.table_of(place), place.hash, key)?;
        if tables.record(at).is_expired(now_ms) {
            self.remove_expired(place, key, at, now_ms);
            return None;
        }
        Some(at)
    }

    /// Counts a use of a record by a write command, even if the command leaves the record unchanged.
    pub(crate) fn count_use(&self, record: Record<'_>) {
        record.set_mark(self.usage.used_mark(record.mark(), self.usage.log_time_ms));
    }

    /// The record at a position that a lookup has just returned.
    #[inline(always)]
    pub(crate) fn record(&self, place: KeyPlace, at: RecordPosition) -> Record<'_> {
        self.tables(place).expect("a record was found there").record(at)
    }

    /// Inserts a record, or replaces the existing record of its key.
    pub(crate) fn put(&mut self, place: KeyPlace, content: Content<'_>) {
        self.count_key(content.name.key);
        self.put_at(place, self.find_at(place, content.name.key), content);
    }

    /// Like [`Store::put`], without a second lookup. `at` is the key's current position, or `None` if the key is new.
    pub(crate) fn put_at(&mut self, place: KeyPlace, at: Option<RecordPosition>, content: Content<'_>) {
        debug_assert_eq!(
            at,
            self.find_at(place, content.name.key),
            "the key is looked up once, before the change"
        );
        self.count_work(WRITE + content.value.len() / BYTES_PER_STEP);
        self.before_write(place);
        self.changes.push_put(content.name, at.is_none());
        self.save_key(place, at, content.name.key);
        let new = Totals::of_key(content.logical_bytes(), content.expires_at_ms, content.kind == Kind::Lock);
        let table = self.databases.table_of(place);
        let stripe = self.databases.open(place);
        if let Some(at) = at {
            let old = stripe.tables.record(at);
            let (mark, is_large) = (old.mark(), old.is_large());
            stripe.recount(&mut self.totals, Totals::of(old), new);
            // The old record holds the only reference to its large collection, so detach that before overwriting it.
            if is_large {
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.count_released(stripe.tables.record(at));
                }
                self.garbage.release(&mut stripe.tables, at);
            }
            stripe.tables.replace(at, self.usage.used_mark(mark, self.usage.log_time_ms), content);
        } else {
            stripe.recount(&mut self.totals, Totals::NONE, new);
            stripe.tables.insert(table, place.hash, self.usage.new_mark(place.name_hash()), content);
            stripe.counts.add(table);
        }
        stripe.tables.defrag(DefragMode::Busy);
    }

    /// Like [`Store::put_at`], for a large collection. The record holds only the collection's number.
    pub(crate) fn put_large(
        &mut self,
        place: KeyPlace,
        at: Option<RecordPosition>,
        key: &[u8],
        large: Large,
        expires_at_ms: Option<u64>,
    ) {
        self.count_work(CHANGE);
        let stripe = self.databases.open(place);
        stripe.recount(&mut self.totals, Totals::NONE, Totals::of_bytes(large.logical_bytes()));
        let (kind, is_timed) = (large.body.kind(), large.timed_hash().is_some());
        self.counters.timed_fields_added += large.timed_fields_len();
        let number = stripe.tables.insert_large(large).to_le_bytes();
        let name = place.name(key);
        self.put_at(place, at, Content { name, kind, is_large: true, value: &number, expires_at_ms });
        // `put_at` may have moved the record, so its position is looked up again.
        if is_timed && let Some(at) = self.find_at(place, key) {
            self.databases.open(place).tables.update_field_expiry(at, false);
        }
    }

    /// Calls `change` on a large collection in place. If it returns `true`, the collection gets a new version. Does
    /// nothing if the record is not a large collection. The caller records the keyspace event.
    pub(crate) fn update_large(
        &mut self,
        place: KeyPlace,
        at: RecordPosition,
        change: impl FnOnce(&mut Body) -> bool,
    ) {
        self.before_write(place);
        self.save_collection(place, at);
        let stripe = self.databases.open(place);
        let Some(large) = stripe.tables.large_mut(at) else { return };
        let (old_bytes, timed_before) = (large.logical_bytes(), large.timed_fields_len());
        if !change(&mut large.body) {
            return;
        }
        large.stamp = self.stamp;
        let new_bytes = large.logical_bytes();
        if timed_before != 0 || large.timed_hash().is_some() {
            self.counters.timed_fields_added += large.timed_fields_len().saturating_sub(timed_before);
            stripe.tables.update_field_expiry(at, timed_before != 0);
        }
        stripe.recount(&mut self.totals, Totals::of_bytes(old_bytes), Totals::of_bytes(new_bytes));
        self.count_use(self.record(place, at));
    }

    /// Copies the source's value and expiry to the target. Does nothing if the source does not exist.
    pub(crate) fn copy(&mut self, (from, source): (KeyPlace, &[u8]), (to, target): (KeyPlace, &[u8])) {
        let Some(record) = self.find(from, source) else { return };
        let expires_at_ms = record.expires_at_ms();
        if let Some(large) = record.large() {
            // The copy shares the source's tree, which is copied on write.
            let large = Large { stamp: self.stamp, body: large.body.share() };
            return self.put_large(to, self.find_at(to, target), target, large, expires_at_ms);
        }
        let (kind, value) = (record.kind(), record.stored().to_vec());
        self.count_bytes(value.len());
        let content = Content { name: to.name(target), kind, is_large: false, value: &value, expires_at_ms };
        self.put(to, content);
    }

    /// Like [`Store::copy`], but also removes the source and records `event` for it.
    pub(crate) fn rename(&mut self, event: Event, (from, source): (KeyPlace, &[u8]), to: (KeyPlace, &[u8])) {
        self.changes.push(event, from.name(source));
        self.copy((from, source), to);
        self.remove_record(from, source);
    }

    /// Preallocates an empty slot's table for `keys` keys that are about to be inserted.
    pub(crate) fn reserve(&mut self, place: KeyPlace, keys: u32) {
        let table = self.databases.table_of(place);
        self.databases.open(place).tables.reserve(table, keys);
    }

    /// Appends to a string value. Does nothing if the key does not exist.
    pub(crate) fn append(&mut self, place: KeyPlace, key: &[u8], suffix: &[u8]) {
        self.changes.push_written(place.name(key));
        self.update(place, key, 0..0, |tables, at, mark| {
            tables.overwrite(at, mark, tables.record(at).stored().len(), suffix);
        });
    }

    /// Overwrites a string value from `offset` on, padding it with zero bytes if it is shorter. Does nothing if the key
    /// does not exist.
    pub(crate) fn overwrite(&mut self, place: KeyPlace, key: &[u8], offset: usize, patch: &[u8]) {
        self.changes.push_written(place.name(key));
        self.update(place, key, offset..offset + patch.len(), |tables, at, mark| {
            tables.overwrite(at, mark, offset, patch);
        });
    }

    /// Sets or clears a key's expiry. Does nothing if the key does not exist.
    pub(crate) fn set_expiry(&mut self, place: KeyPlace, key: &[u8], expires_at_ms: Option<u64>) {
        let event = if expires_at_ms.is_some() { Event::Expire } else { Event::Persist };
        self.changes.push(event, place.name(key));
        self.update(place, key, 0..0, |tables, at, mark| {
            tables.set_expiry(at, mark, expires_at_ms);
        });
    }

    /// Changes a record in place. `change` receives the record's position and new usage mark, and must not alter the
    /// key. It may lengthen the value, but of the old bytes it may change only those in `overwritten`.
    fn update(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        overwritten: Range<usize>,
        change: impl FnOnce(&mut SlotTables, RecordPosition, u32),
    ) {
        self.before_write(place);
        let Some(at) = self.find_at(place, key) else { return };
        self.save_part(place, at, overwritten);
        self.count_copy_on_write(place, at);
        let table = self.databases.table_of(place);
        let stripe = self.databases.open(place);
        let old = stripe.tables.record(at);
        let (mark, old) = (old.mark(), Totals::of(old));
        change(&mut stripe.tables, at, self.usage.used_mark(mark, self.usage.log_time_ms));
        // The change may have moved the record to an allocation of another size.
        let at = stripe.tables.find(table, place.hash, key).expect("its key is the same");
        let new = Totals::of(stripe.tables.record(at));
        stripe.recount(&mut self.totals, old, new);
        stripe.tables.defrag(DefragMode::Busy);
        // A long record is changed in place, so only its growth counts as written.
        self.count_key(key);
        self.count_work(
            WRITE + new.logical_bytes.saturating_sub(old.logical_bytes) as usize / BYTES_PER_STEP,
        );
    }

    /// Removes a key; returns whether it was there.
    pub(crate) fn remove(&mut self, place: KeyPlace, key: &[u8]) -> bool {
        self.changes.push_expiry_change(place.name(key));
        self.remove_as(Event::Del, place, key)
    }

    /// Removes a key whose last element is gone. Unlike after [`Store::remove`], a put-back restores its expiry.
    pub(crate) fn remove_emptied(&mut self, place: KeyPlace, key: &[u8]) {
        self.remove_as(Event::Del, place, key);
    }

    /// Like [`Store::remove`], but records `event`, such as an expiry or an eviction, instead of a deletion.
    pub(crate) fn remove_as(&mut self, event: Event, place: KeyPlace, key: &[u8]) -> bool {
        if event != Event::Del && self.effects.is_some() {
            self.record_removal(place.name(key));
        }
        let is_removed = self.remove_record(place, key);
        if is_removed {
            self.counters.expired += u64::from(event == Event::Expired);
            self.changes.push(event, place.name(key));
        }
        is_removed
    }

    /// Removes a key without recording an event; returns whether it existed.
    fn remove_record(&mut self, place: KeyPlace, key: &[u8]) -> bool {
        let Some(at) = self.find_at(place, key) else { return false };
        self.count_work(WRITE);
        self.before_write(place);
        self.save_key(place, Some(at), key);
        let table = self.databases.table_of(place);
        let stripe = self.databases.open(place);
        let old = stripe.tables.record(at);
        let is_large = old.is_large();
        stripe.recount(&mut self.totals, Totals::of(old), Totals::NONE);
        if is_large {
            if let Some(snapshot) = &mut self.snapshot {
                snapshot.count_released(stripe.tables.record(at));
            }
            self.garbage.release(&mut stripe.tables, at);
        }
        stripe.tables.remove(table, place.hash, at);
        stripe.counts.sub(table);
        stripe.tables.defrag(DefragMode::Busy);
        true
    }

    /// Removes every key of a database. O(1): its tables are detached, and freed later.
    pub(crate) fn flush(&mut self, number: u8) {
        let Some(database) = self.databases.take(number) else { return self.retire_database(number, None) };
        let flushed = database.totals();
        self.totals.replace(flushed, Totals::NONE);
        if flushed.keys != 0 {
            self.changes.push_reset(number, false);
        }
        // If most keys are gone, the evicted ones would be gone too.
        // A rollback would bring the keys back, though.
        if self.totals.keys <= flushed.keys && !self.is_undo_open() {
            self.usage.forget_evictions();
        }
        self.retire_database(number, Some(database));
    }

    /// Swaps the contents of two databases, and ends their locks. O(1).
    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        if one == other {
            return;
        }
        self.exchange(one, other);
        self.undo.swap(one, other, &self.tokens);
        for number in [one, other] {
            self.tokens.revoke(number);
            self.changes.push_reset(number, self.databases.totals(number).keys != 0);
        }
    }

    /// Like [`Store::swap`], but neither the undo log nor an observer learns of it.
    fn exchange(&mut self, one: u8, other: u8) {
        self.databases.swap(one, other);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.swap(one, other);
        }
    }

    /// Number of keys that the eviction policy may evict.
    pub(crate) fn candidates_len(&self) -> usize {
        self.totals.candidates(self.usage.limit.policy)
    }

    /// The records of a slot in no particular order; none for a slot of another partition.
    fn records_of_slot(&self, database: u8, slot: u16) -> impl Iterator<Item = Record<'_>> {
        self.table(database, slot).into_iter().flat_map(|(tables, table)| tables.records_of(table))
    }

    /// Iterates over a slot's records in groups of a few dozen, starting with the group that covers the hash `from`.
    /// That group may include lower hashes. All hashes in a group are less than those in the next group.
    pub(crate) fn portions_of_slot(
        &self,
        database: u8,
        slot: u16,
        from: u64,
    ) -> impl Iterator<Item = impl Iterator<Item = Record<'_>>> {
        self.table(database, slot)
            .into_iter()
            .flat_map(move |(tables, table)| tables.segments_of(table, from))
    }

    pub(crate) fn databases(&self) -> &Databases {
        &self.databases
    }

    #[inline]
    pub(crate) fn find_at(&self, place: KeyPlace, key: &[u8]) -> Option<RecordPosition> {
        self.tables(place)?.find(self.databases.table_of(place), place.hash, key)
    }

    /// Counts the copy that a change in place will make of a long record that a snapshot or a reply still shares.
    #[inline]
    fn count_copy_on_write(&self, place: KeyPlace, at: RecordPosition) {
        // Only this replica shares the record, so these steps end the turn but are not part of a script's budget.
        self.count_spent(self.record(place, at).copy_on_write_bytes() / BYTES_PER_STEP);
    }

    /// Must precede every change to a key: a running snapshot that has not reached the key's range yet serialises it now.
    #[inline(always)]
    fn before_write(&mut self, place: KeyPlace) {
        if self.snapshot.is_some() {
            self.write_ahead(place);
        }
    }

    #[cold]
    fn write_ahead(&mut self, place: KeyPlace) {
        if let Some(snapshot) = &mut self.snapshot {
            let steps = snapshot.write_ahead(place.database, place.table(), place.hash, &self.databases);
            // Replicas take snapshots at different times, so these steps end the turn but are not part of a script's budget.
            self.count_spent(steps);
        }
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
