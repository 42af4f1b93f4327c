//! The view of the keyspace that read-only commands get: one database at one point in time.

use crate::error::CommandError;
use crate::record::Record;
use crate::{ExpiredKey, LargeValue, Name, Store, Task};
use ringfort_resp::Rules;

/// The context of one read: its database, time and options, and its results other than the reply.
pub(crate) struct Reader<'a> {
    store: &'a Store,
    pub(crate) database: u8,
    now_ms: u64,
    /// Whether finding a key counts as a use of it, for eviction.
    is_use: bool,
    /// Seed for random elements. `None` for a read outside the log, which may use any random source.
    seed: Option<u64>,
    /// Whether expired keys are treated as absent without being reported.
    hides_expired: bool,
    /// The expired keys that the read met. If there are any, the command must not write its reply.
    pub(crate) expired: Vec<ExpiredKey>,
    /// Whether a large value may be left out of the reply.
    takes_large: bool,
    /// A large value that was left out of the reply. The caller sends it after the reply, followed by CRLF.
    pub(crate) large: Option<LargeValue>,
    /// Work budget per turn, in steps.
    pub(crate) steps: usize,
    /// The task that will produce the reply, if the read needs several turns.
    pub(crate) task: Option<Task>,
}

impl Store {
    /// Whether a read since the last call has hidden a key or field that expires after the log time, without reporting it.
    #[inline]
    pub fn take_hid_expiry(&self) -> bool {
        self.counters.hid_expiry.take()
    }
}

impl<'a> Reader<'a> {
    /// Creates a view of one database at `now_ms`. `is_use`: finding a key counts as a use of it.
    pub(crate) fn new(store: &'a Store, database: u8, now_ms: u64, is_use: bool) -> Self {
        Self {
            store,
            database,
            now_ms,
            is_use,
            seed: None,
            hides_expired: store.is_following(database),
            expired: Vec::new(),
            takes_large: false,
            large: None,
            steps: usize::MAX,
            task: None,
        }
    }

    /// Lets a long read return a task that does `steps` steps per turn.
    pub(crate) fn in_turns(self, steps: usize) -> Self {
        Self { steps, ..self }
    }

    /// Derives random elements from `seed`, for a logged read that every replica must answer alike.
    pub(crate) fn with_seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Whether every replica executes the read.
    pub(crate) fn is_logged(&self) -> bool {
        self.seed.is_some()
    }

    /// The rules by which the read is answered. A read outside the log follows the newest, because its reply is not
    /// replicated, and a partition learns the cluster's level only with its next entry.
    pub(crate) fn rules(&self) -> Rules {
        if self.is_logged() { self.store().rules } else { Rules::NEWEST }
    }

    /// A random number, which for a logged read is its seed.
    pub(crate) fn random(&self) -> u64 {
        self.seed.unwrap_or_else(|| self.store.usage.random())
    }

    /// Lets GET leave a large value out of its reply.
    pub(crate) fn taking_large(self) -> Self {
        Self { takes_large: true, ..self }
    }

    /// Takes a record's value for sending separately, if it is large and the caller allows that. Returns its length if
    /// so.
    pub(crate) fn take_large(&mut self, record: Record<'_>) -> Option<usize> {
        if self.takes_large {
            self.large = record.large_value();
        }
        self.large.as_ref().map(|value| value.as_ref().len())
    }

    /// Treats expired keys as absent without reporting them.
    pub(crate) fn hiding_expired(self) -> Self {
        Self { hides_expired: true, ..self }
    }

    /// The store, for queries that do not depend on the time.
    pub(crate) fn store(&self) -> &'a Store {
        self.store
    }

    /// Number of keys in the database, including expired keys that have not been removed yet.
    pub(crate) fn keys_len(&self) -> usize {
        self.store.databases.totals(self.database).keys
    }

    /// The time of the read, milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether a key has expired that the read will not report.
    #[inline]
    pub(crate) fn hides(&self, record: Record<'_>) -> bool {
        let is_expired = record.is_expired(self.now_ms);
        if is_expired {
            self.note_hidden(record);
        }
        is_expired
    }

    /// Notes if more of a record has expired by the time of the read than by the log time. In a following database, the
    /// import's source decides what has expired.
    #[cold]
    fn note_hidden(&self, record: Record<'_>) {
        let (store, now_ms) = (self.store, self.now_ms);
        let log_time_ms = store.usage.log_time_ms;
        let has_due_field =
            record.timed_hash().is_some_and(|it| it.due_len(now_ms) > it.due_len(log_time_ms));
        if (record.is_expired(now_ms) || has_due_field)
            && !record.is_expired(log_time_ms)
            && !store.is_following(self.database)
        {
            store.counters.hid_expiry.set(true);
        }
    }

    /// Whether a hash with expired fields must be hidden from this read: either all its fields have expired, or it is
    /// reported as expired because the log time must first catch up with the time of the read.
    #[cold]
    fn must_hide(&mut self, name: Name<'_>, record: Record<'_>) -> bool {
        let is_reported = !self.hides_expired && self.store.usage.log_time_ms < self.now_ms;
        if is_reported {
            self.expired.push(ExpiredKey::new(name, self.now_ms));
        } else {
            self.note_hidden(record);
        }
        is_reported || record.is_expired(self.now_ms)
    }

    /// Looks up a key that is not among the command's arguments, as the patterns of SORT do. A scratch store does not have
    /// such keys, so they come from its host. The reader must be [hiding expired keys](Self::hiding_expired).
    pub(crate) fn get_unnamed(&mut self, key: &[u8]) -> Option<Record<'a>> {
        let Some(host) = &self.store.host else { return self.get(key).ok().flatten() };
        self.store.count_key(key);
        let record = host.record_of(Name { key, database: self.database });
        record.filter(|record| !record.is_expired(self.now_ms)).inspect(|record| host.count_use(*record))
    }

    /// Looks up a key. A key that has expired, or has expired fields, may be reported in `expired` and returned as
    /// absent.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Record<'a>>, CommandError> {
        let name = Name { key, database: self.database };
        self.store.count_key(key);
        let place = self.store.locate(name)?;
        let Some(record) = self.store.find(place, key) else {
            self.store.count_lookup(place, false);
            return Ok(None);
        };
        match record.expires_at_ms() {
            Some(expires_at_ms) if expires_at_ms <= self.now_ms => {
                self.store.count_lookup(place, false);
                if self.hides_expired {
                    self.note_hidden(record);
                } else {
                    self.expired.push(ExpiredKey::new(name, expires_at_ms));
                }
                Ok(None)
            }
            _ if record.has_due_fields(self.now_ms) && self.must_hide(name, record) => {
                self.store.count_lookup(place, false);
                Ok(None)
            }
            _ => {
                self.store.count_lookup(place, true);
                if self.is_use {
                    record.set_mark(self.store.usage.used_mark(record.mark(), self.now_ms));
                }
                Ok(Some(record))
            }
        }
    }
}
