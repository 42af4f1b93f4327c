//! Changing a collection: it is taken out of its record, passed to the command's closure, and stored again.
//!
//! The code here handles what all such commands share: the type check, conversion between the compact and the large
//! form, deletion of a collection that has become empty, keyspace events, and the counting of work.
//!
//! A large collection is changed in place, and a compact one in a copy.

use crate::keyspace::watch_versions::deletion::Deletion;
use crate::{
    Event, Store,
    error::CommandError,
    keyspace::{KeyPlace, changes::Cause, slots::RecordPosition},
    record::{Content, Kind, Record},
    task::{BYTES_PER_STEP, CHANGE, SEARCH},
    types::{
        Collection, Form,
        compact::{CompactRun, RunBuf},
        large::Large,
    },
};

/// Maximum capacity of the edit buffer that is kept for the next compact collection.
const MEMORY_KEPT_BYTES: usize = 1 << 16;

/// A command opens its collection once, and a second time if it ran as a task and must store the changed copy. Whatever
/// must happen exactly once per command, however many turns it takes, belongs to the first pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Removes some expired fields, and counts the work of opening the collection.
    First,
    /// Stores the result of a task.
    Second,
}

impl Store {
    /// Calls `change` on a key's collection, or on an empty one if the key does not exist. The key keeps its expiry,
    /// and is deleted if no elements remain.
    ///
    /// # Errors
    /// The key holds another type, or `change` failed. A `change` that fails must have changed nothing.
    pub(crate) fn edit<C: Collection, T>(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        change: impl FnOnce(&mut C) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        self.count_work(SEARCH / 2);
        self.edit_with(place, key, Pass::First, change)
    }

    /// Like [`Store::edit`], for a caller that counts the work of `change` itself.
    #[inline]
    pub(crate) fn edit_with<C: Collection, T>(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        pass: Pass,
        change: impl FnOnce(&mut C) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let (mut change, mut result) = (Some(change), None);
        self.edit_either_form(place, key, pass, &mut |collection| {
            result = change.take().map(|change| change(collection)).transpose()?;
            Ok(())
        })?;
        result.ok_or(CommandError::WrongType)
    }

    /// Takes `change` by reference, so that this code is compiled once for each type rather than for each command.
    fn edit_either_form<C: Collection>(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        pass: Pass,
        change: &mut dyn FnMut(&mut C) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let now_ms = self.expiry_time_ms();
        let at = match pass {
            Pass::First => self.touch_at(place, key, now_ms),
            // The first pass has removed the key if it had expired, and nothing was applied since.
            Pass::Second => self.find_at(place, key),
        };
        let record = at.map(|at| self.record(place, at));
        record.map_or(Ok(()), |record| C::check(record.kind()))?;
        record.into_iter().for_each(|record| self.count_use(record));
        match at.filter(|_| record.is_some_and(Record::is_large)) {
            Some(at) => {
                if pass == Pass::First {
                    self.count_work(CHANGE);
                    if record.is_some_and(|record| record.has_due_fields(now_ms)) {
                        self.sweep(place, key, at, now_ms);
                    }
                }
                self.edit_large(place, key, at, change)
            }
            None => self.edit_compact(place, key, at, pass, change),
        }
    }

    fn edit_compact<C: Collection>(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        at: Option<RecordPosition>,
        pass: Pass,
        change: &mut dyn FnMut(&mut C) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let thresholds = *self.thresholds();
        let (mut collection, expires_at_ms, (old_len, old_bytes)) = match at {
            None => (C::new(thresholds, core::mem::take(&mut self.memory)), None, (0, 0)),
            Some(at) => {
                let memory = core::mem::take(&mut self.memory);
                let record = self.record(place, at);
                let (kind, expires_at_ms) = (record.kind(), record.expires_at_ms());
                let run = RunBuf::of(CompactRun::new(record.stored()), memory);
                let size = (run.as_run().len(), run.as_run().bytes_len());
                (C::open(kind, Form::Compact(run), thresholds), expires_at_ms, size)
            }
        };
        if pass == Pass::First {
            self.count_work(collection.scan_steps() + old_bytes / BYTES_PER_STEP);
        }
        let len_before = collection.len();
        let done = change(&mut collection);
        let (is_changed, len) = (collection.is_changed(), collection.len());
        self.changes.count.raise_to(len.abs_diff(len_before));
        debug_assert!(done.is_ok() || !is_changed, "a command that is refused changes nothing");
        if is_changed {
            if at.is_some() && len == 0 {
                // The key is about to be deleted. As in Redis, the command's own event precedes the `del` event.
                self.changes.push_written(place.name(key));
            } else if let Cause::Both(_, Event::HDel) = self.changes.cause
                && at.is_none()
            {
                // HSETEX with an expiry in the past: the key was created and deleted at once.
                self.changes.push_written(place.name(key));
                self.changes.push(Event::Del, place.name(key));
            }
        }
        let (kind, form) = collection.close();
        if is_changed {
            if let Form::Large(_) = form {
                // The collection has outgrown its compact form, and all its old entries were inserted into a tree.
                self.count_work(old_len * SEARCH / 2);
            }
            self.put_form(place, at, key, (kind, form), expires_at_ms);
        } else {
            self.keep(form);
        }
        done
    }

    fn edit_large<C: Collection>(
        &mut self,
        place: KeyPlace,
        key: &[u8],
        at: RecordPosition,
        change: &mut dyn FnMut(&mut C) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let (thresholds, expires_at_ms) = (*self.thresholds(), self.record(place, at).expires_at_ms());
        let (mut done, mut is_changed) = (Err(CommandError::WrongType), false);
        let (mut len_before, mut len) = (0, None);
        let (mut compact, now_ms) = (None, self.expiry_time_ms());
        let mut placeholder = self.placeholder.take();
        self.update_large(place, at, |body| {
            let taken = core::mem::replace(body, placeholder.take().unwrap_or_default());
            let mut collection = C::open(taken.kind(), Form::Large(taken), thresholds);
            collection.set_time(now_ms);
            len_before = collection.len();
            done = change(&mut collection);
            (is_changed, len) = (collection.is_changed(), Some(collection.len()));
            match collection.close() {
                (_, Form::Large(changed)) => placeholder = Some(core::mem::replace(body, changed)),
                small => compact = Some(small),
            }
            is_changed
        });
        self.placeholder = placeholder;
        self.changes.count.raise_to(len.map_or(0, |len| len.abs_diff(len_before)));
        if let Some(form) = compact {
            if let (_, Form::Compact(run)) = &form {
                // The collection has become compact, and all its entries were copied out of the tree.
                self.count_work(run.as_run().len());
            }
            self.put_form(place, Some(at), key, form, expires_at_ms);
        } else if is_changed {
            self.changes.push_written(place.name(key));
        }
        if len == Some(0) {
            self.remove_emptied(place, key);
        }
        done
    }

    /// Replaces a key's value by `collection`, without an expiry. Deletes the key if the collection is empty.
    pub(crate) fn put_collection(&mut self, place: KeyPlace, key: &[u8], collection: impl Collection) {
        self.changes.push_expiry_change(place.name(key));
        self.changes.push_deletion(Deletion::Key(place.name(key)));
        self.put_form(place, self.find_at(place, key), key, collection.close(), None);
    }

    /// Like [`Store::put_collection`], with an expiry. `at` is the key's current position, or `None` if the key is new.
    pub(crate) fn put_form(
        &mut self,
        place: KeyPlace,
        at: Option<RecordPosition>,
        key: &[u8],
        (kind, form): (Kind, Form),
        expires_at_ms: Option<u64>,
    ) {
        if form.is_empty() {
            self.remove_emptied(place, key);
            return self.keep(form);
        }
        match form {
            Form::Compact(run) => {
                let (name, value) = (place.name(key), run.as_bytes());
                self.put_at(place, at, Content { name, kind, is_large: false, value, expires_at_ms });
                self.keep(Form::Compact(run));
            }
            Form::Large(body) => {
                self.put_large(
                    place,
                    at,
                    key,
                    Large { value_version: self.value_version, body },
                    expires_at_ms,
                );
            }
        }
    }

    /// Keeps the buffer of a compact collection for the next edit.
    fn keep(&mut self, form: Form) {
        if let Form::Compact(run) = form {
            self.keep_memory(run.into_memory());
        }
    }

    /// Returns the edit buffer to the store for reuse, unless it has grown large.
    pub(crate) fn keep_memory(&mut self, memory: Vec<u8>) {
        if memory.capacity() <= MEMORY_KEPT_BYTES {
            self.memory = memory;
        }
    }
}

#[cfg(test)]
mod long_tests;
#[cfg(test)]
mod tests;
