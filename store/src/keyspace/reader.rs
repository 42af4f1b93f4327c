//! What a read sees of the keyspace: one database at one time.

use crate::{ExpiredKey, LargeValue, Name, Store, Task, error::CommandError, record::Record};

/// One read's view of the store at a time.
pub(crate) struct Reader<'a> {
    store: &'a Store,
    pub(crate) database: u8,
    now_ms: u64,
    /// Whether finding a key is a use of it.
    is_use: bool,
    /// For random elements; `None`: any will do.
    seed: Option<u64>,
    /// Whether keys past their expiry are just absent.
    hides_expired: bool,
    /// Keys found past their expiry; the reply is not to be written when there are any.
    pub(crate) expired: Vec<ExpiredKey>,
    /// Whether a large value may be left out of the reply.
    takes_large: bool,
    /// The value that is to be sent behind the reply, with a line end.
    pub(crate) large: Option<LargeValue>,
    /// Steps of a turn.
    pub(crate) steps: usize,
    /// What makes the reply, if that takes long.
    pub(crate) task: Option<Task>,
}

impl<'a> Reader<'a> {
    /// Makes a view of a database of `store` at `now_ms`; `is_use`: finding a key is a use of it.
    pub(crate) fn new(store: &'a Store, database: u8, now_ms: u64, is_use: bool) -> Self {
        Self {
            store,
            database,
            now_ms,
            is_use,
            seed: None,
            hides_expired: false,
            expired: Vec::new(),
            takes_large: false,
            large: None,
            steps: usize::MAX,
            task: None,
        }
    }

    /// Has a long read leave a task, whose turns have so many steps.
    pub(crate) fn in_turns(self, steps: usize) -> Self {
        Self { steps, ..self }
    }

    /// Has random elements follow from a seed: for a read that every replica executes.
    pub(crate) fn with_seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Whether every replica executes the read.
    pub(crate) fn is_logged(&self) -> bool {
        self.seed.is_some()
    }

    /// A random number.
    pub(crate) fn random(&self) -> u64 {
        self.seed.unwrap_or_else(|| self.store.usage.random())
    }

    /// Has GET leave a large value out of its reply.
    pub(crate) fn taking_large(self) -> Self {
        Self { takes_large: true, ..self }
    }

    /// Leaves the value of a record out of the reply, if it is large and that is wanted; returns its length.
    pub(crate) fn take_large(&mut self, record: Record<'_>) -> Option<usize> {
        if self.takes_large {
            self.large = record.large_value();
        }
        self.large.as_ref().map(|value| value.as_ref().len())
    }

    /// Has keys past their expiry be absent, without a note of them.
    pub(crate) fn hiding_expired(self) -> Self {
        Self { hides_expired: true, ..self }
    }

    /// The store, for what does not depend on the time.
    pub(crate) fn store(&self) -> &'a Store {
        self.store
    }

    /// Number of keys of its database; those past their expiry count until they are removed.
    pub(crate) fn keys_len(&self) -> usize {
        self.store.databases.totals(self.database).keys
    }

    /// The time of the read, milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether a hash with due fields is not to be shown: it has no others, or it is noted since the log's time must catch up first.
    #[cold]
    fn is_withheld(&mut self, name: Name<'_>, record: Record<'_>) -> bool {
        let is_noted = !self.hides_expired && self.store.usage.log_time_ms < self.now_ms;
        if is_noted {
            self.expired.push(ExpiredKey::new(name, self.now_ms));
        }
        is_noted || record.is_expired(self.now_ms)
    }

    /// The record of a key; notes it when it is past its expiry, or a field of it is.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Record<'a>>, CommandError> {
        let name = Name { key, database: self.database };
        self.store.count_key(key);
        let Some(record) = self.store.find(self.store.locate(name)?, key) else {
            self.store.count_lookup(false);
            return Ok(None);
        };
        match record.expires_at_ms() {
            Some(expires_at_ms) if expires_at_ms <= self.now_ms => {
                self.store.count_lookup(false);
                if !self.hides_expired {
                    self.expired.push(ExpiredKey::new(name, expires_at_ms));
                }
                Ok(None)
            }
            _ if record.has_due_fields(self.now_ms) && self.is_withheld(name, record) => {
                self.store.count_lookup(false);
                Ok(None)
            }
            _ => {
                self.store.count_lookup(true);
                if self.is_use {
                    record.set_mark(self.store.usage.used_mark(record.mark(), self.now_ms));
                }
                Ok(Some(record))
            }
        }
    }
}
