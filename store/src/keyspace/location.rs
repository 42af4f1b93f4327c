//! Commands whose first key has been located already, for its prefetch: its slot and hash are not reckoned again.
//!
//! The spot must be what [`Store::key_location`] gives for that key; debug builds check it.

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    ApplyContext, KEY_BYTES_MAX, KeyLocation, Name, ReadContext, Store, Task, VALUE_BYTES_MAX,
    keyspace::KeyPlace, record::Content,
};

/// The first argument of the command that is being executed, by its address and length, and its place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Located {
    address: usize,
    len: usize,
    place: KeyPlace,
}

impl Located {
    /// The place of a name whose key is that very argument.
    #[inline]
    pub(crate) fn place_of(self, name: Name<'_>) -> Option<KeyPlace> {
        let is_same = (self.address, self.len) == (name.key.as_ptr().addr(), name.key.len());
        (is_same && self.place.name(name.key).database == name.database).then_some(self.place)
    }
}

impl Store {
    /// As [`Store::apply_begin`], with the spot of the first argument.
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
        self.note_located(location, args);
        let task = self.apply_begin(ctx, command, args, steps, reply);
        self.located.set(None);
        task
    }

    /// Applies a SET without options, whose reply is OK. `false`: it is too large, and nothing has changed.
    #[inline]
    pub fn set_at(
        &mut self,
        KeyLocation(place): KeyLocation,
        ctx: &ApplyContext,
        [key, value]: [&[u8]; 2],
    ) -> bool {
        debug_assert_eq!(self.key_location(place.name(key)), Some(KeyLocation(place)));
        if KEY_BYTES_MAX < key.len() || VALUE_BYTES_MAX < value.len() {
            return false;
        }
        self.prepare(ctx, Command::Set, &[key, value]);
        let at = self.touch_at(place, key, ctx.log_time_ms);
        self.put_at(place, at, Content::new(place.name(key), value, None));
        true
    }

    /// Answers a read in the database of `location`, which is that of the first argument. `false`: nothing is written, since a key
    /// has expired, the value is large, or it takes long.
    pub fn read_at(
        &self,
        location: KeyLocation,
        ctx: &ReadContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let (start, mut expired) = (reply.len(), Vec::new());
        self.note_located(location, args);
        let (large, task) =
            self.read_begin_in(location.0.name(b"").database, ctx, command, args, reply, &mut expired);
        self.located.set(None);
        let is_whole = large.is_none() && task.is_none() && expired.is_empty();
        if !is_whole {
            reply.truncate(start);
        }
        is_whole
    }

    /// The same for a GET that counts as a use, of a string of up to `bytes_max`.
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
        self.count_key(key);
        let Some(record) = self.find(location.0, key) else {
            self.count_lookup(false);
            reply.null();
            return true;
        };
        match record.string() {
            Ok(value) if value.len() <= bytes_max && !record.is_expired(now_ms) => {
                record.set_mark(self.usage.used_mark(record.mark(), now_ms));
                self.count_lookup(true);
                self.count_bytes(value.len());
                reply.bulk(value);
                true
            }
            _ => false,
        }
    }

    #[inline]
    fn note_located(&self, KeyLocation(place): KeyLocation, args: &[&[u8]]) {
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
