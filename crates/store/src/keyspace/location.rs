//! Entry points for commands whose first key has already been located for prefetching. They avoid computing the key's
//! slot and hash a second time.
//!
//! The location must be what [`Store::key_location`] returns for that key. Debug builds check this.

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    ApplyContext, KeyLocation, Name, ReadContext, SHORT_KEY_BYTES_MAX, Store, Task, VALUE_BYTES_MAX,
    keyspace::KeyPlace, record::Content,
};

/// The place of the current command's first argument, which is identified by its address and length.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Located {
    address: usize,
    len: usize,
    place: KeyPlace,
}

impl Located {
    /// Returns the cached place if `name` refers to that very argument, in the same database.
    #[inline]
    pub(crate) fn place_of(self, name: Name<'_>) -> Option<KeyPlace> {
        let is_same = (self.address, self.len) == (name.key.as_ptr().addr(), name.key.len());
        (is_same && self.place.name(name.key).database == name.database).then_some(self.place)
    }
}

impl Store {
    /// Like [`Store::apply_begin`], given the location of the first argument.
    #[inline]
    #[must_use]
    pub fn apply_at(
        &mut self,
        location: KeyLocation,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        self.cache_location(location, args);
        let task = self.apply_begin(ctx, command, args, steps, reply);
        // The cache identifies the key by its address, so it must not outlive the arguments.
        self.located.set(None);
        task
    }

    /// Applies a SET without options; the caller writes the OK. Returns `false`, and changes nothing, if the key or
    /// value is so long that the general path must judge it.
    #[inline(always)]
    pub fn set_at(
        &mut self,
        KeyLocation(place): KeyLocation,
        ctx: &ApplyContext,
        [key, value]: [&[u8]; 2],
    ) -> bool {
        debug_assert_eq!(self.key_location(place.name(key)), Some(KeyLocation(place)));
        if SHORT_KEY_BYTES_MAX < key.len() || VALUE_BYTES_MAX < value.len() {
            return false;
        }
        self.prepare(ctx, Command::Set, &[key, value]);
        let at = self.touch_at(place, key, ctx.log_time_ms);
        self.put_at(place, at, Content::new(place.name(key), value, None));
        if self.effects.is_some() {
            self.record_set(place.name(key), value);
        }
        true
    }

    /// Like [`Store::set_at`], for an MSET of one key.
    pub fn mset_at(
        &mut self,
        KeyLocation(place): KeyLocation,
        ctx: &ApplyContext,
        [key, value]: [&[u8]; 2],
    ) -> bool {
        debug_assert_eq!(self.key_location(place.name(key)), Some(KeyLocation(place)));
        if SHORT_KEY_BYTES_MAX < key.len() || VALUE_BYTES_MAX < value.len() {
            return false;
        }
        self.prepare(ctx, Command::MSet, &[key, value]);
        self.count_args(&[key, value]);
        self.put(place, Content::new(place.name(key), value, None));
        if self.effects.is_some() {
            self.record_set(place.name(key), value);
        }
        true
    }

    /// Prefetches the part of database 0 with which every key's lookup begins.
    #[inline]
    pub fn prefetch_database(&self) {
        if let Some(database) = self.databases.get(0) {
            database.stripes.iter().for_each(|stripe| stripe.tables.prefetch_head());
        }
    }

    /// Prefetches what a key's lookup shares with the others in its stripe.
    #[inline]
    pub fn prefetch_stripe(&self, KeyLocation(place): KeyLocation) {
        if let Some(tables) = self.tables(place) {
            crate::prefetch(tables, 1);
        }
    }

    /// Executes a read, given the location of its first argument, which also selects the database. Returns `false` and
    /// writes nothing if a key has expired, the value is large, or the read needs several turns.
    pub fn read_at(
        &self,
        location: KeyLocation,
        ctx: &ReadContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        // Only the general path knows whether the read is that of an import.
        if self.loading() != 0 {
            return false;
        }
        let (start, mut expired) = (reply.len(), Vec::new());
        self.cache_location(location, args);
        let (large, task) =
            self.read_begin(location.0.name(b"").database, ctx, command, args, reply, &mut expired);
        self.located.set(None);
        let is_whole = large.is_none() && task.is_none() && expired.is_empty();
        if !is_whole {
            reply.truncate(start);
        }
        is_whole
    }

    /// Executes a GET, and counts it as a use of the key. Returns `false` and writes nothing if the key has expired,
    /// holds another type, or has a value longer than `bytes_max`, or if a database is loading.
    #[inline]
    pub fn get_at(
        &self,
        location: KeyLocation,
        key: &[u8],
        now_ms: u64,
        bytes_max: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        debug_assert_eq!(self.key_location(location.0.name(key)), Some(location));
        if self.loading() != 0 {
            return false;
        }
        self.count_key(key);
        let Some(record) = self.find(location.0, key) else {
            self.count_lookup(location.0, false);
            reply.null();
            return true;
        };
        match record.string() {
            Ok(value) if value.len() <= bytes_max && !record.is_expired(now_ms) => {
                record.set_mark(self.usage.used_mark(record.mark(), now_ms));
                self.count_lookup(location.0, true);
                self.count_bytes(value.len());
                reply.bulk(value);
                true
            }
            _ => false,
        }
    }

    /// Whether eviction would learn something from a use of the key now: the key exists, and has had few uses or no
    /// recent one.
    pub fn is_use_new(&self, KeyLocation(place): KeyLocation, key: &[u8], now_ms: u64) -> bool {
        self.find(place, key).is_some_and(|record| !self.usage.has_recent_uses(record.mark(), now_ms))
    }

    /// Counts a read on another replica as a use of the key here.
    pub fn record_use(&self, KeyLocation(place): KeyLocation, key: &[u8], now_ms: u64) {
        if let Some(record) = self.find(place, key) {
            record.set_mark(self.usage.used_mark(record.mark(), now_ms));
        }
    }

    /// Whether a read counts as a use of its key. As in Redis, reading only a key's metadata does not.
    pub fn counts_as_use(command: Command) -> bool {
        Self::is_use(true, command)
    }

    /// Whether keys are evicted by their use, under an LRU or LFU policy with a limit.
    #[inline]
    pub fn evicts_by_use(&self) -> bool {
        self.usage.limit.quota_bytes != 0 && self.usage.limit.policy.goes_by_use()
    }

    #[inline]
    fn cache_location(&self, KeyLocation(place): KeyLocation, args: &[&[u8]]) {
        debug_assert!(
            args.first().is_none_or(|key| self.key_location(place.name(key)) == Some(KeyLocation(place)))
        );
        self.located.set(args.first().map(|key| Located {
            address: key.as_ptr().addr(),
            len: key.len(),
            place,
        }));
    }
}
