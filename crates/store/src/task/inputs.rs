//! Work that only reads the values of some keys. Since it changes nothing, it is first tried at once. If it turns out
//! to be long, it is abandoned and restarted as a task.

use core::{cell::RefCell, pin::pin};

use ringfort_ordered::OrderedMap;
use ringfort_resp::{Protocol, ReplyWriter};

use super::{Boxed, Call, Pace, Started, TURNS_AT_ONCE, Task, poll};
use crate::{
    Name, Store, Thresholds,
    error::CommandError,
    keyspace::Reader,
    record::Record,
    types::{
        Collection,
        value::{OwnedValue, Value},
    },
};

/// The inputs of a command's closure.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    /// The values of the command's keys, in order.
    pub(crate) values: &'a [Value<'a>],
    keyspace: Keyspace<'a>,
    database: u8,
    pub(crate) now_ms: u64,
}

/// Access to the store: direct when the command runs at once, or through the cell of its task.
#[derive(Clone, Copy)]
enum Keyspace<'a> {
    Here(&'a Store),
    Lent(&'a RefCell<Store>),
}

/// The closure of a command that has become a task.
type BoxedBody<T> = Box<dyn for<'a> FnOnce(Inputs<'a>, &'a mut Call<'_>) -> Boxed<'a, T>>;
/// What stores the result of that closure.
type BoxedFinish<T> = Box<dyn FnOnce(&mut Store, T)>;

fn boxed<T: 'static>(
    body: impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<T, CommandError> + 'static,
) -> BoxedBody<T> {
    Box::new(|inputs, call| Box::pin(async move { body(inputs, call).await }))
}

impl<'a> Inputs<'a> {
    /// The value of the first key.
    pub(crate) fn first(&self) -> Value<'a> {
        self.values.first().copied().unwrap_or_default()
    }

    /// Calls `look` with a reader for looking up further keys. Expired keys are absent. A read that uses this must call
    /// [`Reader::needs_keyspace`].
    pub(crate) fn look<T>(&self, look: impl FnOnce(&mut Reader<'_>) -> T) -> T {
        let at =
            |store: &Store| look(&mut Reader::new(store, self.database, self.now_ms, true).hiding_expired());
        match self.keyspace {
            Keyspace::Here(store) => at(store),
            Keyspace::Lent(store) => at(&store.borrow()),
        }
    }

    /// The sizes up to which collections use the compact encoding.
    pub(crate) fn thresholds(&self) -> Thresholds {
        self.look(|reader| *reader.store().thresholds())
    }
}

impl<'a> Reader<'a> {
    /// Runs `body` on the values of `keys` to write a read's reply, either at once or as [`Reader::task`]. Does nothing
    /// if an expired key was reported.
    ///
    /// # Errors
    /// A key belongs to another partition, or `body` failed.
    pub(crate) fn walk(
        &mut self,
        keys: &[&[u8]],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<(), CommandError> + 'static,
    ) -> Result<(), CommandError> {
        let values: &[Value<'_>] = match keys {
            [key] => &[self.value(key)?],
            keys => &self.values(keys)?,
        };
        if !self.expired.is_empty() {
            return Ok(());
        }
        let (done, _) = self.try_at_once(values, args, reply, &body);
        done.unwrap_or_else(|| {
            let task = self.defer(keys, values, args, reply.protocol(), boxed(body), Box::new(|_, ()| {}));
            self.task = Some(Task { needs_keyspace: false, ..task });
            Ok(())
        })
    }

    /// Declares that the task left by [`Reader::walk`] [looks up](Inputs::look) further keys, so nothing may be applied
    /// while it runs.
    pub(crate) fn needs_keyspace(&mut self) {
        self.task.iter_mut().for_each(|task| task.needs_keyspace = true);
    }

    fn value(&mut self, key: &[u8]) -> Result<Value<'a>, CommandError> {
        Ok(self.get(key)?.map(Record::value).unwrap_or_default())
    }

    fn values(&mut self, keys: &[&[u8]]) -> Result<Vec<Value<'a>>, CommandError> {
        keys.iter().map(|key| self.value(key)).collect()
    }

    /// Tries to run `body` to completion. Returns its result, or `None` if it takes too long, and the steps that it
    /// counted.
    fn try_at_once<T>(
        &self,
        values: &[Value<'_>],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: &impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<T, CommandError>,
    ) -> (Option<Result<T, CommandError>>, usize) {
        let (keyspace, database, now_ms) = (Keyspace::Here(self.store()), self.database, self.now_ms());
        let mut call =
            Call::new(self.store(), args, reply, Pace::of_trial(self.steps.saturating_mul(TURNS_AT_ONCE)));
        let work_before = self.store().work();
        let made = poll(pin!(body(Inputs { values, keyspace, database, now_ms }, &mut call)));
        self.store().count_work(call.pace.spent());
        if made.is_none() {
            // The task starts over. A replica with larger slices does the work only once, and both must count the same.
            self.store().discard_work_since(work_before);
        }
        match made {
            Some(Ok(_)) => self.store().changes.count.raise_to(call.changed),
            _ => call.reply.truncate(call.start),
        }
        (made, call.pace.spent())
    }

    /// Creates a task that runs `body` on owned copies of the values, and passes its result to `finish`.
    #[cold]
    fn defer<T: 'static>(
        &self,
        keys: &[&[u8]],
        values: &[Value<'_>],
        args: &[&[u8]],
        protocol: Protocol,
        body: BoxedBody<T>,
        finish: BoxedFinish<T>,
    ) -> Task {
        let (database, now_ms) = (self.database, self.now_ms());
        let (kept, places) = self.keep(keys, values);
        Task::new(args, protocol, self.steps, async move |store, call| {
            let values: Vec<_> = places.iter().map(|at| kept[*at].value()).collect();
            let made =
                body(Inputs { values: &values, keyspace: Keyspace::Lent(store), database, now_ms }, call)
                    .await;
            // Let go of shared values first, or a `finish` that changes one in place would copy it.
            call.garbage.extend(kept.into_iter().filter_map(OwnedValue::into_large));
            made.map(|made| finish(&mut store.borrow_mut(), made))
        })
    }

    /// Makes owned copies of the `values` of `keys`, and returns the index of each value's copy. A key that is named many
    /// times is copied once, and a long flat value is only shared.
    fn keep(&self, keys: &[&[u8]], values: &[Value<'_>]) -> (Vec<OwnedValue>, Vec<usize>) {
        let (mut kept, mut seen) = (Vec::new(), OrderedMap::new());
        let share = |key: &[u8]| self.store().record_of(Name { key, database: self.database })?.large_value();
        let place = |(key, value): (&&[u8], &Value<'_>)| {
            *seen.entry(value.address()).or_insert_with(|| {
                kept.push(match (value, share(key)) {
                    (Value::Stored(kind, _), Some(shared)) => OwnedValue::Shared(*kind, shared),
                    _ => value.keep(),
                });
                kept.len() - 1
            })
        };
        let places = keys.iter().zip(values).map(place).collect();
        (kept, places)
    }
}

impl Store {
    /// Runs `body` on the values of `keys` to compute a result and write the reply. `finish` then stores the result.
    ///
    /// # Errors
    /// A key belongs to another partition, or `body` failed.
    pub(crate) fn compute<T: 'static>(
        &mut self,
        keys: &[&[u8]],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<T, CommandError> + 'static,
        finish: impl FnOnce(&mut Self, T) + 'static,
    ) -> Started {
        let now_ms = self.expiry_time_ms();
        // Remove expired keys first, so that the reader below has none to report.
        for key in keys {
            self.touch(self.place(key)?, key, now_ms);
        }
        let mut reader = Reader::new(self, self.database, now_ms, true).in_turns(self.turn_steps);
        let values = reader.values(keys)?;
        let (made, spent) = reader.try_at_once(&values, args, reply, &body);
        let Some(made) = made else {
            return Ok(Some(reader.defer(
                keys,
                &values,
                args,
                reply.protocol(),
                boxed(body),
                Box::new(finish),
            )));
        };
        self.free_garbage(spent);
        finish(self, made?);
        Ok(None)
    }

    /// Like [`Store::compute`], for a collection that replaces the value of `target` and has no expiry.
    pub(crate) fn compute_into<C: Collection + 'static>(
        &mut self,
        target: &[u8],
        keys: &[&[u8]],
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        body: impl AsyncFn(Inputs<'_>, &mut Call<'_>) -> Result<C, CommandError> + 'static,
    ) -> Started {
        let (place, target) = (self.place_for_write(target)?, target.to_vec());
        self.touch(place, &target, self.expiry_time_ms());
        self.compute(keys, args, reply, body, move |store, made| store.put_collection(place, &target, made))
    }
}
