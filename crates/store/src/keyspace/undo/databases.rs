//! Undoes flushes and swaps of databases, in a time that does not depend on their keys.
//!
//! A database's *home* is the number that it had when the undo log was opened. The first flush of a database keeps its
//! tables. Whatever is written to the empty database that replaces it is dropped as a whole by a rollback.

use super::Undo;
use crate::{
    DATABASES, LockTokens, Store,
    keyspace::{
        databases::{Database, Totals},
        reclaim::Reclaim,
    },
};

/// The flushes and swaps since the undo log was opened.
#[derive(Debug)]
pub(super) struct MovedDatabases {
    /// The home of each database, by its current number.
    homes: [u8; DATABASES as usize],
    /// At most one for each home.
    flushed: Vec<Flushed>,
    /// The tokens before the first swap, which has revoked some.
    tokens: Option<LockTokens>,
}

/// A database as it was before its first flush.
#[derive(Debug)]
struct Flushed {
    home: u8,
    /// `None` if the database was not allocated, or while the running snapshot has it.
    database: Option<Database>,
    /// The number under which the running snapshot has the database.
    origin: Option<u8>,
}

impl Store {
    /// Disposes of the database that a flush has taken out of the store: to the running snapshot if that still has to
    /// write it, otherwise to the undo log or the garbage.
    pub(in crate::keyspace) fn retire_database(&mut self, number: u8, mut database: Option<Database>) {
        let bytes = database.as_ref().map_or(0, |database| database.totals().logical_bytes as usize);
        let origin = self.snapshot.as_mut().and_then(|snapshot| snapshot.freeze(number, &mut database));
        // A flush is recorded even if the database was not allocated. Replicas differ in that, and must still agree on
        // which keys get an entry.
        if let Some(moved) = self.undo.moved_mut()
            && let Some(home) = moved.home_of(number)
        {
            moved.flushed.push(Flushed { home, database, origin });
            self.undo.held_bytes += bytes;
        } else if let Some(database) = database {
            self.garbage.push_database(database);
        }
    }

    /// Disposes of a flushed database that a snapshot had under the number `origin`, and no longer needs.
    pub(crate) fn release_frozen(&mut self, origin: u8, database: Database) {
        let mut all =
            self.undo.moved.iter_mut().chain(&mut self.undo.marked).flat_map(|moved| &mut moved.flushed);
        match all.find(|flushed| flushed.origin == Some(origin)) {
            Some(flushed) => (flushed.database, flushed.origin) = (Some(database), None),
            None => self.garbage.push_database(database),
        }
    }

    /// Moves every database back to its home, and brings back those that were flushed.
    pub(super) fn restore_databases(&mut self) {
        let Some(moved) = self.undo.moved.take() else { return };
        let MovedDatabases { mut homes, flushed, tokens } = *moved;
        self.tokens = tokens.unwrap_or(self.tokens);
        for number in 0..DATABASES {
            while homes[usize::from(number)] != number {
                let home = homes[usize::from(number)];
                self.exchange(number, home);
                homes.swap(number.into(), home.into());
            }
        }
        for Flushed { home, database, origin } in flushed {
            if let Some(new) = self.databases.take(home) {
                self.totals.replace(new.totals(), Totals::NONE);
                self.garbage.push_database(new);
            }
            if let Some(old) = database.or_else(|| self.snapshot.as_mut()?.thaw(origin?, home)) {
                self.totals.replace(Totals::NONE, old.totals());
                self.databases.put_back(home, old);
            }
        }
    }
}

impl Undo {
    /// Follows a swap of two databases.
    pub(in crate::keyspace) fn swap(&mut self, one: u8, other: u8, tokens: &LockTokens) {
        if let Some(moved) = self.moved_mut() {
            moved.tokens.get_or_insert(*tokens);
            moved.homes.swap(one.into(), other.into());
        }
    }

    /// The flushes and swaps so far, for adding one; `None` unless the log records.
    fn moved_mut(&mut self) -> Option<&mut MovedDatabases> {
        let none =
            || MovedDatabases { homes: core::array::from_fn(|i| i as u8), flushed: Vec::new(), tokens: None };
        self.is_recording().then(|| &mut **self.moved.get_or_insert_with(|| Box::new(none())))
    }
}

impl MovedDatabases {
    /// The home of a database; `None` if it has been flushed.
    pub(super) fn home_of(&self, number: u8) -> Option<u8> {
        let home = self.homes[usize::from(number)];
        self.flushed.iter().all(|flushed| flushed.home != home).then_some(home)
    }

    /// Whether a database has left its home.
    pub(super) fn is_swapped(&self, number: u8) -> bool {
        self.homes[usize::from(number)] != number
    }

    /// Hands the flushed databases to `garbage`, after a commit.
    #[cold]
    pub(super) fn discard(self, garbage: &mut Reclaim) {
        for database in self.flushed.into_iter().filter_map(|flushed| flushed.database) {
            garbage.push_database(database);
        }
    }
}
