//! Changing streams. A command validates everything beforehand, so that the change itself cannot fail.

use ringfort_ordered::OrderedMap;
use ringfort_resp::{Protocol, ReplyWriter};

use super::{Call, Pace, SEARCH, Started, TURNS_AT_ONCE, Task, at_once};
use crate::{
    Event, Name, Store,
    error::CommandError,
    keyspace::{KeyPlace, changes::Cause, slots::RecordPosition},
    record::Record,
    types::{
        large::{Body, Large},
        stream::Stream,
    },
};

impl Store {
    /// Looks up a stream that is about to be written; `None` if the key does not exist. An expired key is removed.
    ///
    /// # Errors
    /// The key holds another type, or belongs to another partition.
    pub(crate) fn touch_stream(&mut self, key: &[u8]) -> Result<Option<&Stream>, CommandError> {
        // Every caller next searches for a group or an entry, so count that search here.
        self.count_work(SEARCH);
        let record = self.touch(self.place(key)?, key, self.expiry_time_ms());
        Ok(record.map(Record::value).unwrap_or_default().stream()?)
    }

    /// Stores a stream under a key that does not exist yet, and records `event`.
    pub(crate) fn put_stream(&mut self, place: KeyPlace, key: &[u8], stream: Stream, event: Event) {
        self.changes.cause = Cause::Event(event);
        self.put_large(
            place,
            None,
            key,
            Large { value_version: self.value_version, body: stream.into_body() },
            None,
        );
    }

    /// Calls `change` on the stream at `at`; `None` if the record is not a stream. The caller records the keyspace
    /// event.
    #[inline]
    pub(crate) fn update_stream<T>(
        &mut self,
        place: KeyPlace,
        at: RecordPosition,
        change: impl FnOnce(&mut Stream) -> T,
    ) -> Option<T> {
        let mut done = None;
        self.update_large(place, at, |body| {
            if let Body::Stream(stream) = body {
                done = Some(change(stream));
            }
            done.is_some()
        });
        done
    }

    /// Calls `change` on the stream that was just found under `key`, and records the event that it returns.
    ///
    /// # Errors
    /// The key belongs to another partition.
    pub(crate) fn edit_stream(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Stream) -> Option<Event>,
    ) -> Result<(), CommandError> {
        let mut change = Some(change);
        self.edit_with_journal(key, &mut |stream| change.take()?(stream))
    }

    /// Takes `change` by reference, so that this code is compiled once rather than for each command.
    fn edit_with_journal(
        &mut self,
        key: &[u8],
        change: &mut dyn FnMut(&mut Stream) -> Option<Event>,
    ) -> Result<(), CommandError> {
        let place = self.place(key)?;
        let mut journal = self.take_journal(key);
        let change = |stream: &mut Stream| {
            stream.groups.journal = journal.take();
            let event = change(stream);
            journal = stream.groups.journal.take();
            event
        };
        if let Some(event) = self.find_at(place, key).and_then(|at| self.update_stream(place, at, change)?) {
            self.changes.push_of_stream(event, place.name(key));
        }
        self.keep_journal(key, journal);
        Ok(())
    }

    /// Like [`Store::edit_stream`] for each key in order, and as a task if `cost`, the estimated total of steps, is
    /// high.
    ///
    /// # Errors
    /// A key belongs to another partition.
    pub(crate) fn edit_streams_in_turns(
        &mut self,
        keys: &[&[u8]],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        cost: usize,
        mut change: impl AsyncFnMut(&mut Stream, &mut Call<'_>) -> Option<Event> + 'static,
    ) -> Started {
        if self.needs_turns(cost) {
            let check = async |_: &Stream, _: &mut Pace| Ok(());
            return Ok(Some(self.edit_streams_later(keys, args, reply.protocol(), check, change)));
        }
        let mut call = Call::new(self, args, reply, Pace::UNLIMITED);
        for key in keys {
            self.edit_stream(key, |stream| at_once(change(stream, &mut call)))?;
        }
        self.count_work(call.pace.spent());
        self.changes.count.raise_to(call.changed);
        Ok(None)
    }

    /// Like [`Store::edit_streams_in_turns`] for one stream, after a validation that may be too long for one turn.
    ///
    /// # Errors
    /// `check` fails, or the key belongs to another partition.
    pub(crate) fn check_and_edit_stream_in_turns(
        &mut self,
        key: &[u8],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        cost: usize,
        check: impl AsyncFn(&Stream, &mut Pace) -> Result<(), CommandError> + 'static,
        change: impl AsyncFnMut(&mut Stream, &mut Call<'_>) -> Option<Event> + 'static,
    ) -> Started {
        if self.needs_turns(cost) {
            return Ok(Some(self.edit_streams_later(&[key], args, reply.protocol(), check, change)));
        }
        let mut pace = Pace::UNLIMITED;
        let stream = self.stream_at(Name { key, database: self.database }, self.expiry_time_ms());
        let checked = stream.map_or(Ok(()), |stream| at_once(check(stream, &mut pace)));
        // A task is charged for a failed check too, and all replicas must charge the same.
        self.count_work(pace.spent());
        checked?;
        self.edit_streams_in_turns(&[key], args, reply, cost, change)
    }

    fn needs_turns(&self, cost: usize) -> bool {
        self.turn_steps.saturating_mul(TURNS_AT_ONCE) < cost
    }

    #[cold]
    fn edit_streams_later(
        &self,
        keys: &[&[u8]],
        args: &[&[u8]],
        protocol: Protocol,
        check: impl AsyncFn(&Stream, &mut Pace) -> Result<(), CommandError> + 'static,
        mut change: impl AsyncFnMut(&mut Stream, &mut Call<'_>) -> Option<Event> + 'static,
    ) -> Task {
        let (database, now_ms) = (self.database, self.expiry_time_ms());
        let keys: Vec<_> = keys.iter().map(|key| key.to_vec()).collect();
        Task::new(args, protocol, self.turn_steps, async move |store, call| {
            // Work on copies, so that the store holds no partial change between turns. A key that is named twice has
            // one copy.
            let (mut copies, mut events) = (OrderedMap::new(), Vec::new());
            for name in keys.iter().map(|key| Name { key, database }) {
                let share = || store.borrow().stream_at(name, now_ms).map(Stream::share).unwrap_or_default();
                let copy = copies.entry(name.key).or_insert_with(share);
                if copy.groups.journal.is_none() {
                    copy.groups.journal = store.borrow_mut().take_journal(name.key);
                }
                check(copy, &mut call.pace).await?;
                events.extend(change(copy, call).await.map(|event| (event, name)));
            }
            // Swap in all copies within one turn.
            let mut store = store.borrow_mut();
            for (key, copy) in copies {
                store.edit_stream(key, |stream| {
                    call.garbage.push(core::mem::replace(stream, copy).into_body());
                    None
                })?;
            }
            events.into_iter().for_each(|(event, name)| store.changes.push_of_stream(event, name));
            Ok(())
        })
    }
}
