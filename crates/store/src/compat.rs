//! Names of earlier releases, and entry points that only old callers and tests use.

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    ExpiredKey, KeyLocation, LargeValue, Name, Poppable, ReadContext, Store, Task, keyspace::Reader,
};

#[doc(no_inline)]
pub use crate::{KeyLocation as Spot, Poppable as Supply, PrefetchStage as Reach};

impl Store {
    /// Executes a read in database 0. It changes nothing but usage marks and counters, which are local to this replica.
    ///
    /// If keys have expired at `now_ms`, they are added to `expired` and no reply is written. The caller commits their
    /// conditional deletion ([`Store::expire`]) and reads again, so that a key which one client saw expire cannot
    /// reappear under a leader with a slower clock. Otherwise one reply is written. A key that is named twice may be
    /// added twice.
    pub fn read(
        &self,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        let reader = &mut Reader::new(self, 0, now_ms, Self::is_use(true, command));
        Self::finish(reader, command, args, reply, expired);
    }

    /// Like [`Store::read`], but only TOUCH counts as a use of the keys (CLIENT NO-TOUCH).
    pub fn peek(
        &self,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        let reader = &mut Reader::new(self, 0, now_ms, Self::is_use(false, command));
        Self::finish(reader, command, args, reply, expired);
    }

    /// Like [`Store::read`] if `is_use` is set, or else [`Store::peek`]. If the reply is a single large value, only its
    /// header is written, and the value is returned instead of being copied.
    pub fn read_large(
        &self,
        is_use: bool,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) -> Option<LargeValue> {
        let ctx = ReadContext { now_ms, is_use, is_replica: false, steps: usize::MAX };
        self.read_begin_in(0, &ctx, command, args, reply, expired).0
    }

    /// Like [`Store::read_large`], for a replica that cannot propose deletions: expired keys are treated as absent, and
    /// a reply is always written.
    pub fn read_as_replica(
        &self,
        is_use: bool,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Option<LargeValue> {
        let ctx = ReadContext { now_ms, is_use, is_replica: true, steps: usize::MAX };
        self.read_begin_in(0, &ctx, command, args, reply, &mut Vec::new()).0
    }

    /// Former name of [`Store::key_location`].
    #[deprecated(since = "0.3.0", note = "renamed to `key_location`")]
    #[inline]
    pub fn spot<'a>(&self, name: impl Into<Name<'a>>) -> Option<KeyLocation> {
        self.key_location(name)
    }

    /// Former name of [`Store::key_location_in`].
    #[deprecated(since = "0.3.0", note = "renamed to `key_location_in`")]
    #[inline]
    pub fn spot_in(&self, slot: u16, name: Name<'_>) -> Option<KeyLocation> {
        self.key_location_in(slot, name)
    }

    /// Former name of [`Store::poppable`].
    #[deprecated(since = "0.3.0", note = "renamed to `poppable`")]
    pub fn supply(&self, name: Name<'_>, now_ms: u64) -> Poppable {
        self.poppable(name, now_ms)
    }

    /// Former name of [`Store::record_changes`].
    #[deprecated(since = "0.3.0", note = "renamed to `record_changes`")]
    pub fn watch(&mut self, classes: u16) {
        self.record_changes(classes);
    }

    /// Former name of [`Store::recorded_classes`].
    #[deprecated(since = "0.3.0", note = "renamed to `recorded_classes`")]
    pub fn wants(&self) -> u16 {
        self.recorded_classes()
    }

    /// Former name of [`Store::encode_watch_versions`].
    #[deprecated(since = "0.3.0", note = "renamed to `encode_watch_versions`")]
    pub fn encode_marks(&self, out: &mut Vec<u8>) {
        self.encode_watch_versions(out);
    }

    /// Former name of [`Store::decode_watch_versions`].
    #[deprecated(since = "0.3.0", note = "renamed to `decode_watch_versions`")]
    #[must_use]
    pub fn decode_marks(&mut self, bytes: &[u8]) -> bool {
        self.decode_watch_versions(bytes)
    }

    /// Former name of [`Store::estimated_work`].
    #[deprecated(since = "0.3.0", note = "renamed to `estimated_work`")]
    #[inline]
    pub fn hidden_work(&self, database: u8, command: Command, words: &[&[u8]]) -> u64 {
        self.estimated_work(database, command, words)
    }
}

impl Task {
    /// Former name of [`Task::resume`].
    #[deprecated(since = "0.3.0", note = "renamed to `resume`")]
    pub fn go_on(&mut self, store: &mut Store) -> Option<Vec<u8>> {
        self.resume(store)
    }
}
