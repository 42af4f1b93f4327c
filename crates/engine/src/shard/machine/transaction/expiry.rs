//! Makes a [`Try`](super::dry_run) see its keys as they are at its transaction's [`Moment`].
//!
//! Before the first command, the named keys that are due by the moment are removed. Due keys that a command finds without
//! naming them are only hidden. Both kinds become the first writes of the `Try`, or a slower clock would bring them back.

use crate::shard::machine::distributed::Conditions;
use crate::shard::machine::parse;
use ringfort_ordered::OrderedSet;
use ringfort_resp::Command;
use ringfort_store::{ExpiredKey, Moment, Name, Store, named_keys, remove_due};
use ringfort_wire::distributed::{TryOptions, moment_of, put_removal};
use ringfort_wire::frame::Reader;
use ringfort_wire::transaction::{Commands, WatchedKey};

/// The expiries that one `Try` has met.
#[derive(Debug, Default)]
pub(super) struct TryExpiry {
    /// `None` if the time of the grant decides alone.
    moment: Option<Moment>,
    /// Encoded size of the commands whose keys are judged.
    judged_bytes: usize,
    /// A hash whose due fields need more turns.
    unfinished: Option<ExpiredKey>,
    /// The encoded `ExpireDue` writes so far.
    removals: Vec<u8>,
}

impl TryExpiry {
    pub(super) fn new(store: &Store, options: TryOptions, granted: Conditions) -> Self {
        // Nothing expires for an import. An overlay may have expiries although the store has none.
        let is_judged = granted.rules.judges_expiry_at_grant()
            && !granted.is_import
            && (store.has_expiries() || options.overlay != 0);
        let moment =
            moment_of(options).filter(|_| is_judged).map(|at_ms| Moment::new(at_ms, granted.time_ms));
        Self { moment, ..Self::default() }
    }

    /// Judges encoded watched keys. Returns whether an expiry has changed one of them between the grant and the moment.
    pub(super) fn changes_watched_key(&self, store: &Store, watched_keys: &[u8]) -> bool {
        let Some(moment) = &self.moment else { return false };
        let mut reader = Reader::new(watched_keys, "watched keys");
        std::iter::from_fn(|| WatchedKey::decode(&mut reader).ok())
            .any(|WatchedKey { database, key, .. }| moment.look_at(store, Name { key, database }))
    }

    /// Removes the due keys that `commands` name, for about `steps` steps. Returns whether the commands can start. The
    /// overlay must be installed, because its keys must not be judged by what the store had before.
    pub(super) fn remove_named(&mut self, store: &mut Store, commands: &[u8], steps: usize) -> bool {
        let Some(moment) = &mut self.moment else { return true };
        let (work_before, mut left) = (store.work(), Commands(&commands[self.judged_bytes..]));
        while store.work().wrapping_sub(work_before) <= steps {
            if let Some(due) = self.unfinished.take().or_else(|| moment.take_due()) {
                if remove_due(store, &due, steps) {
                    add_removal(store, &due, &mut self.removals);
                } else {
                    self.unfinished = Some(due);
                }
            } else if let Some(command) = left.next() {
                look_at_named(moment, store, command);
                self.judged_bytes = commands.len() - left.0.len();
            } else {
                return true;
            }
        }
        false
    }

    /// Calls `execute`, which runs commands, [during](Moment::during) the moment.
    pub(super) fn during<T>(&mut self, store: &mut Store, execute: impl FnOnce(&mut Store) -> T) -> T {
        match &mut self.moment {
            Some(moment) => moment.during(store, execute),
            None => execute(store),
        }
    }

    /// An upper bound on what the removals add to the answer, in bytes.
    pub(super) fn removals_bytes(&self) -> usize {
        self.moment.as_ref().map_or(0, Moment::due_bytes)
    }

    /// Puts all removals in front of the commands' encoded `writes`.
    pub(super) fn with_removals(&mut self, store: &Store, writes: Vec<u8>) -> Vec<u8> {
        while let Some(hidden) = self.moment.as_mut().and_then(Moment::take_due) {
            add_removal(store, &hidden, &mut self.removals);
        }
        if self.removals.is_empty() { writes } else { [std::mem::take(&mut self.removals), writes].concat() }
    }

    /// The earliest expiry among the keys and fields that were found alive.
    pub(super) fn first_expiry_ms(&self) -> Option<u64> {
        self.moment.as_ref()?.first_expiry_ms()
    }
}

/// Judges the keys that an encoded command names in its hold.
fn look_at_named(moment: &Moment, store: &Store, command: &[u8]) {
    let (mut parsed, mut copied_keys) = (parse(command), OrderedSet::new());
    // A copied key may be in this store too, but belongs to another hold, whose overlay is not installed.
    if let Some((_, Command::WithCopiedKeys, args)) = &parsed
        && let [inner, ref rest @ ..] = args[..]
    {
        let name = |&[database, key, _]: &[_; 3]| Some(Name { key, database: *<[u8]>::first(database)? });
        copied_keys.extend(rest.as_chunks().0.iter().filter_map(name));
        parsed = parse(inner);
    }
    let Some((body, command, args)) = parsed else { return };
    for name in named_keys(store, body.database(), command, &args).filter(|name| !copied_keys.contains(name))
    {
        if !moment.look_at(store, name) && command == Command::Export {
            moment.look_at_exported(store, name);
        }
    }
}

fn add_removal(store: &Store, due: &ExpiredKey, writes: &mut Vec<u8>) {
    // Only its import may remove a key of a following database.
    if !store.is_following(due.database) {
        put_removal(writes, due.database, &due.key, due.expires_at_ms);
    }
}
