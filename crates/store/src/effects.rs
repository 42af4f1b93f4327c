//! Records the [effects](Effect) of applied commands, for a feed (`docs/internals/feed.md#recording`).
//!
//! The caller lends the store an [`EffectLog`] for the duration of a log entry. Expiry and eviction add their effects at
//! once. A command adds its own when it has finished, by its [rule](rules), and so after the removal of all that it has
//! found expired. What is read from a key's [value](values) may be long, and is then deferred until the operation has ended.
//!
//! # Invariants
//! - Recording changes no reply, no state and no count of [work](Store::work), nor where a command pauses.
//! - A rollback leaves no effect.
//! - The effects do not depend on the size of slices.

mod modules;
mod rules;
pub(crate) mod streams;
#[cfg(test)]
mod tests;
mod values;

use core::ops::Range;

use ringfort_ordered::OrderedMap;
use ringfort_rdb::Texts;
use ringfort_resp::{Command, Effect};

use crate::{
    Event, Name, Store, Task,
    task::BYTES_PER_STEP,
    types::{element::Element, value::OwnedValue},
};
use modules::ChangedNode;
use streams::Journal;
use values::Wanted;

/// Most elements in an effect that lists fields, members or IDs.
const LISTED_MAX: usize = 1024;
/// Bytes at which such a list ends early, so that any server takes the command.
const LISTED_BYTES: usize = 1 << 20;

/// The effects of one log entry so far.
#[derive(Debug, Default)]
pub struct EffectLog {
    /// The encoded effects. Between two operations, the caller may add and remove bytes of its own.
    pub bytes: Vec<u8>,
    /// The size beyond which the log [overflows](Self::has_overflowed).
    pub bytes_max: usize,
    deferred: Vec<Deferred>,
    /// The estimated size of the deferred effects.
    deferred_bytes: usize,
    /// The lengths of `bytes` and `deferred` when the undo log was opened.
    undo_lens: (usize, usize),
    /// The database, the name and the arguments of a command that has become a task.
    running: Option<(u8, Command, Texts)>,
    /// What the running command has changed in each stream.
    journals: OrderedMap<Vec<u8>, Journal>,
    /// The ranks that the running command removes from a sorted set.
    ranks: Range<usize>,
    /// What the running command has changed in each document, unless that is the root.
    changed_nodes: OrderedMap<Vec<u8>, ChangedNode>,
    /// The stored size of the filter that the running command has found.
    filter_len: Option<usize>,
}

/// Effects that are still to be read from a copy of a value.
#[derive(Debug)]
struct Deferred {
    /// Where they belong in the log's bytes.
    offset: usize,
    estimated_bytes: usize,
    database: u8,
    key: Vec<u8>,
    value: OwnedValue,
    wanted: Wanted,
}

/// The keyspace events of the running command, which tell what it has changed.
#[derive(Debug, Default)]
pub(crate) struct CommandEvents {
    pub(crate) is_collecting: bool,
    events: Vec<(Event, Range<usize>)>,
    keys: Vec<u8>,
}

/// Appends the effects of one database, until they are too many.
struct EffectWriter<'a> {
    bytes: &'a mut Vec<u8>,
    bytes_max: usize,
    database: u8,
}

impl EffectLog {
    /// About the memory that the log holds.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        self.bytes.len() + self.deferred_bytes
    }

    /// Whether the log is too large, and may lack effects. Only a rollback mends that.
    #[inline]
    pub fn has_overflowed(&self) -> bool {
        self.held_bytes() > self.bytes_max
    }

    /// Whether the bytes are incomplete until the task of [`Store::complete_effects`] has ended.
    #[inline]
    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    #[inline]
    fn writer(&mut self, database: u8) -> EffectWriter<'_> {
        let bytes_max = self.bytes_max.saturating_sub(self.deferred_bytes);
        EffectWriter { bytes: &mut self.bytes, bytes_max, database }
    }
}

impl Store {
    /// Records effects in `log` from now on. No operation may be unfinished.
    #[inline]
    pub fn begin_effects(&mut self, log: Box<EffectLog>) {
        self.effects = Some(log);
    }

    /// The log in which effects are being recorded.
    #[inline]
    pub fn effect_log(&mut self) -> Option<&mut EffectLog> {
        self.effects.as_deref_mut()
    }

    /// Stops recording, also in the middle of an operation, and returns the log without what is deferred.
    #[inline]
    pub fn end_effects(&mut self) -> Option<Box<EffectLog>> {
        if self.effects.as_ref().is_some_and(|log| log.deferred_bytes != 0 || log.running.is_some()) {
            self.discard_unfinished(0);
        }
        self.effects.take()
    }

    /// Returns a task that writes the deferred effects in slices of `steps` steps. Nothing may be applied meanwhile.
    pub fn complete_effects(&mut self, steps: usize) -> Task {
        Task::unlogged(steps, values::write_deferred)
    }

    /// Prepares to record a write that is about to start.
    #[inline(never)]
    pub(crate) fn begin_recorded_write(&mut self, command: Command, args: &[&[u8]]) {
        if command.is_bloom() {
            let filter_len = args.first().and_then(|key| self.filter_len(self.database, key));
            self.effects.iter_mut().for_each(|log| log.filter_len = filter_len);
        }
        self.changes.collect_events(true);
    }

    /// Records a write that has answered `reply`, or leaves that to its task.
    #[inline(never)]
    pub(crate) fn end_recorded_write(
        &mut self,
        command: Command,
        args: &[&[u8]],
        task: Option<&mut Task>,
        reply: &[u8],
    ) {
        match (task, &mut self.effects) {
            (Some(task), Some(log)) => {
                task.set_recorded();
                log.running = Some((self.database, command, args.iter().collect()));
            }
            _ => self.record_command(self.database, command, args, reply),
        }
    }

    /// Records the write whose task has ended with `reply`.
    pub(crate) fn end_recorded_task(&mut self, reply: &[u8]) {
        if let Some((database, command, args)) = self.effects.as_mut().and_then(|log| log.running.take()) {
            self.record_command(database, command, &args.iter().collect::<Vec<_>>(), reply);
        }
    }

    fn record_command(&mut self, database: u8, command: Command, args: &[&[u8]], reply: &[u8]) {
        if let Some(mut log) = self.effects.take() {
            let len_before = log.bytes.len();
            // A command that fails has changed nothing.
            if !reply.starts_with(b"-") {
                rules::Finished { store: self, database, command, args, reply }.record(&mut log);
            }
            log.journals.clear();
            log.changed_nodes.clear();
            self.count_spent((log.bytes.len() - len_before) / BYTES_PER_STEP);
            self.effects = Some(log);
        }
        self.changes.collect_events(false);
    }

    /// Records a SET without options.
    #[inline(never)]
    pub(crate) fn record_set(&mut self, name: Name<'_>, value: &[u8]) {
        if let Some(log) = &mut self.effects {
            log.writer(name.database).put(Command::Set, [name.key, value]);
        }
    }

    /// Records that a key is about to expire or be evicted.
    #[inline(never)]
    pub(crate) fn record_removal(&mut self, name: Name<'_>) {
        if self.record_of(name).is_some_and(|record| !record.is_lock())
            && let Some(log) = &mut self.effects
        {
            log.writer(name.database).put(Command::Del, [name.key]);
            // A command that finds its filter expired creates another, perhaps of the same size.
            log.filter_len = None;
        }
    }

    /// Records that the `len` fields with the earliest expiries are about to leave a hash.
    #[inline(never)]
    pub(crate) fn record_sweep(&mut self, name: Name<'_>, len: u64) {
        let Some(mut log) = self.effects.take() else { return };
        match self.record_of(name).and_then(|record| record.timed_hash()) {
            Some(hash) if len < hash.sum().len => {
                let fields = hash.earliest_fields().take(len as usize).map(text_of);
                log.writer(name.database).put_listed(Command::HDel, name.key, fields);
            }
            _ => log.writer(name.database).put(Command::Del, [name.key]),
        }
        self.effects = Some(log);
    }

    /// Tells which ranks the running command is about to remove from a sorted set.
    pub(crate) fn record_ranks(&mut self, ranks: Range<usize>) {
        if let Some(log) = &mut self.effects {
            log.ranks = ranks;
        }
    }

    /// Remembers where a rollback returns to.
    #[inline]
    pub(crate) fn mark_effects(&mut self) {
        if let Some(log) = &mut self.effects {
            log.undo_lens = (log.bytes.len(), log.deferred.len());
        }
    }

    /// Drops the effects since the undo log was opened.
    pub(crate) fn take_effects_back(&mut self) {
        if let Some(log) = &mut self.effects {
            let (bytes_len, deferred_len) = log.undo_lens;
            log.bytes.truncate(bytes_len);
            self.discard_unfinished(deferred_len);
        }
    }

    /// Forgets the running command, and all deferred effects but the first `kept_len`.
    fn discard_unfinished(&mut self, kept_len: usize) {
        self.changes.collect_events(false);
        let Some(log) = &mut self.effects else { return };
        log.running = None;
        log.changed_nodes.clear();
        log.journals.clear();
        let values = log.deferred.drain(kept_len..).filter_map(|deferred| deferred.value.into_large());
        values.for_each(|body| self.garbage.push_large(body));
        log.deferred_bytes = log.deferred.iter().map(|deferred| deferred.estimated_bytes).sum();
    }
}

impl CommandEvents {
    /// The number of events, and sixteen times as many bytes of keys, for which room is kept between commands.
    const KEPT_LEN: usize = 64;

    pub(crate) fn reset(&mut self, is_collecting: bool) {
        self.is_collecting = is_collecting;
        self.events.clear();
        self.events.shrink_to(Self::KEPT_LEN);
        self.keys.clear();
        self.keys.shrink_to(16 * Self::KEPT_LEN);
    }

    /// Adds an event, unless it is an expiry, whose effect is not the command's.
    #[inline]
    pub(crate) fn push(&mut self, event: Event, key: &[u8]) {
        if self.is_collecting && !matches!(event, Event::Expired | Event::HExpired) {
            self.events.push((event, self.keys.len()..self.keys.len() + key.len()));
            self.keys.extend_from_slice(key);
        }
    }

    /// Takes back the `del` of a hash whose last field has expired.
    pub(crate) fn forget_last(&mut self) {
        self.events.pop();
    }

    fn iter(&self) -> impl Iterator<Item = (Event, &[u8])> {
        self.events.iter().map(|(event, key)| (*event, &self.keys[key.clone()]))
    }
}

impl EffectWriter<'_> {
    #[inline]
    fn is_full(&self) -> bool {
        self.bytes.len() > self.bytes_max
    }

    #[inline]
    fn put<'w>(&mut self, command: Command, args: impl IntoIterator<Item = &'w [u8]>) {
        if !self.is_full() {
            Effect::put(self.bytes, self.database, command, args);
        }
    }

    /// Appends `command key element [element ...]` as often as the elements need.
    fn put_listed(&mut self, command: Command, key: &[u8], elements: impl Iterator<Item = impl AsRef<[u8]>>) {
        let mut elements = elements.peekable();
        while elements.peek().is_some() {
            let (mut listed, mut bytes) = (Vec::new(), 0);
            while let Some(element) = elements.next_if(|_| listed.len() < LISTED_MAX && bytes < LISTED_BYTES)
            {
                bytes += element.as_ref().len();
                listed.push(element);
            }
            self.put(command, [key].into_iter().chain(listed.iter().map(AsRef::as_ref)));
        }
    }
}

fn text_of(element: Element<'_>) -> Vec<u8> {
    element.text(&mut Default::default()).to_vec()
}

/// The decimal text of a number or a stream ID.
fn decimal(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}
