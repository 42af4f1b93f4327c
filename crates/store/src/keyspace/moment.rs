//! Judges expiry at the *moment* of a transaction over several slots (`docs/internals/distributed-transactions.md`).
//!
//! The moment may be later than the time at which the commands execute, and may come from another node's clock. So it
//! never becomes the store's time. It applies to each stored key that the transaction looks at: what is due by the moment
//! is noted, and the transaction removes it with `ExpireDue`.
//!
//! # Invariants
//! - A key in the undo log is not judged. That was done before its first change, and its expiry may now be one that the
//!   transaction has set.
//! - A lock is not judged, because only its own partition's clock may end its lease.

use core::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use ringfort_resp::{Command, ReplyWriter, parse_i64};

use super::{Reader, Store};
use crate::{
    ExpiredKey, Name, REPLY_BYTES_MAX, Task, commands::CopyOptions, error::CommandError, record::Record,
    task::Started,
};

/// Bytes that a noted key counts besides its name. Its `ExpireDue` needs no more.
const NOTED_KEY_BYTES: usize = 48;

/// A transaction's moment, and what one `Try` has found by it. All times are in milliseconds since 1970.
#[derive(Debug, Default)]
pub struct Moment {
    at_ms: u64,
    /// The time at which the commands execute. The store itself hides what is due by then.
    granted_ms: u64,
    first_expiry_ms: Cell<Option<u64>>,
    due: RefCell<BTreeSet<ExpiredKey>>,
    /// Beyond [`REPLY_BYTES_MAX`], `due` is incomplete.
    due_bytes: Cell<usize>,
}

impl Moment {
    /// The moment `at_ms`, for commands that execute at `granted_ms`.
    pub fn new(at_ms: u64, granted_ms: u64) -> Self {
        Self { at_ms: at_ms.max(granted_ms), granted_ms, ..Self::default() }
    }

    /// The earliest expiry among the keys and fields that were found alive.
    pub fn first_expiry_ms(&self) -> Option<u64> {
        self.first_expiry_ms.get()
    }

    /// The size of all keys that were found due. A `Try` must fail if it is above [`REPLY_BYTES_MAX`].
    pub fn due_bytes(&self) -> usize {
        self.due_bytes.get()
    }

    /// Takes a key that was found due, or that has due fields, with the time for its `ExpireDue`.
    pub fn take_due(&mut self) -> Option<ExpiredKey> {
        self.due.get_mut().pop_first()
    }

    /// Calls `execute` while KEYS, SCAN, RANDOMKEY and the patterns of SORT hide and note what is due by this moment.
    pub fn during<T>(&mut self, store: &mut Store, execute: impl FnOnce(&mut Store) -> T) -> T {
        store.moment = Some(Box::new(core::mem::take(self)));
        let result = execute(store);
        *self = store.moment.take().map(|moment| *moment).unwrap_or_default();
        result
    }

    /// Judges a key. Returns whether it, or one of its fields, expires after the grant and by the moment.
    pub fn look_at(&self, store: &Store, name: Name<'_>) -> bool {
        store.count_key(name.key);
        store.record_of(name).is_some_and(|record| self.judge(store, name, record))
    }

    /// Notes a hash that is about to be copied to another hold, if it has fields that this hold merely hides. The other
    /// hold's time may be earlier, and would show them again.
    pub fn look_at_exported(&self, store: &Store, name: Name<'_>) {
        if store.record_of(name).is_some_and(|record| record.has_due_fields(self.granted_ms)) {
            self.note_due(name, self.granted_ms);
        }
    }

    /// Whether a command names a key that must first be removed, [during](Self::during) a moment.
    #[cold]
    pub fn finds_due(store: &Store, database: u8, command: Command, args: &[&[u8]]) -> bool {
        store.moment.as_ref().is_some_and(|moment| {
            named_keys(store, database, command, args).any(|name| moment.look_at(store, name))
        })
    }

    fn judge(&self, store: &Store, name: Name<'_>, record: Record<'_>) -> bool {
        let (expiry, hash) = (record.expires_at_ms(), record.timed_hash());
        if expiry.is_none() && hash.is_none() || record.is_expired(self.granted_ms) {
            return false;
        }
        if record.is_lock() || store.is_in_undo_log(name) {
            return false;
        }
        let is_gone = record.is_expired(self.at_ms);
        if !is_gone {
            let of_field = hash.and_then(|hash| hash.first_expiry_after(self.at_ms));
            self.first_expiry_ms.set([self.first_expiry_ms(), expiry, of_field].into_iter().flatten().min());
        }
        let is_due =
            is_gone || hash.is_some_and(|hash| hash.due_len(self.at_ms) > hash.due_len(self.granted_ms));
        if is_due {
            self.note_due(name, self.at_ms);
        }
        is_due
    }

    fn note_due(&self, name: Name<'_>, at_ms: u64) {
        if self.due_bytes() <= REPLY_BYTES_MAX && self.due.borrow_mut().insert(ExpiredKey::new(name, at_ms)) {
            self.due_bytes.set(self.due_bytes() + NOTED_KEY_BYTES + name.key.len());
        }
    }
}

impl Reader<'_> {
    /// The time by which to judge a record that the command has found without naming it.
    #[inline]
    pub(crate) fn time_of_unnamed(&self, record: Record<'_>) -> u64 {
        let store = self.store().host.as_deref().unwrap_or_else(|| self.store());
        match &store.moment {
            Some(moment)
                if moment.judge(store, Name { key: record.key(), database: self.database }, record) =>
            {
                moment.at_ms
            }
            _ => self.now_ms(),
        }
    }
}

/// The keys that a command in `database` names, each in the database in which the command looks for it.
pub fn named_keys<'a>(
    store: &Store,
    database: u8,
    command: Command,
    args: &'a [&'a [u8]],
) -> impl Iterator<Item = Name<'a>> + use<'a> {
    let target = match (command, args) {
        (Command::Copy, [_, key, options @ ..]) => CopyOptions::parse(options, database, store.rules)
            .ok()
            .map(|options| Name { key, database: options.database }),
        (Command::Move, [key, number]) => parse_i64(number)
            .and_then(|number| u8::try_from(number).ok())
            .map(|database| Name { key, database }),
        _ => None,
    };
    // No transaction holds an unsharded database.
    let target = target.filter(|name| name.database < ringfort_ring::UNSHARDED_DATABASES.start);
    let arg = move |i: usize| i.checked_sub(1).and_then(|i| args.get(i)).copied().unwrap_or_default();
    let spec = command.spec().subcommand(arg(1)).unwrap_or_else(|| command.spec());
    let keys = spec.keys_among(1 + args.len(), arg).filter(move |i| command != Command::Copy || *i == 1);
    keys.map(move |i| Name { key: arg(i), database }).chain(target)
}

/// Removes a key if it is due by `due.expires_at_ms`, or else its due fields, for about `steps` steps. Returns whether
/// nothing due is left.
pub fn remove_due(store: &mut Store, due: &ExpiredKey, steps: usize) -> bool {
    let Ok(place) = store.locate(due.name()) else { return true };
    let (work_before, at_ms) = (store.work(), due.expires_at_ms);
    while store.touch_at(place, &due.key, at_ms).is_some_and(|at| store.sweep(place, &due.key, at, at_ms)) {
        if store.work().wrapping_sub(work_before) >= steps {
            return false;
        }
    }
    true
}

/// `ExpireDue key time`: removes what is due by the time, which has 8 bytes, with the events of an expiry.
pub(crate) fn expire_due(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let &[key, time] = args else { return Err(CommandError::Arity("exec")) };
    let at_ms = u64::from_le_bytes(time.try_into().map_err(|_| CommandError::Syntax)?);
    let (due, steps) = (ExpiredKey::new(Name { key, database: store.database }, at_ms), store.turn_steps);
    if remove_due(store, &due, steps) {
        reply.ok();
        return Ok(None);
    }
    Ok(Some(Task::from_slices(steps, move |store| {
        remove_due(store, &due, steps).then(|| b"+OK\r\n".to_vec())
    })))
}
