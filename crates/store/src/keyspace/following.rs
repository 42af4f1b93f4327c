//! Databases that are *following* another server, whose commands an import repeats here with some delay.
//!
//! Only that server may decide that a key has expired: it may have renewed the key in a command that is still on its way.
//! So the import's commands run at the time 0, at which nothing has expired, and reads only hide what is due.
//!
//! # Invariants
//! - Nothing but the import changes a following database: no client, no expiry and no eviction.
//! - The import changes no other database.
//! - Nothing but an import reads a database that is *loading*, in which a key may only be missing for now.

use ringfort_resp::{Command, ReplyWriter, loading_error, parse_i64, read_only_error};

use super::Reader;
use crate::{ReadContext, Store, Task, commands::CopyOptions, error::CommandError};

impl Store {
    /// The set of following databases, with bit n for database n.
    #[inline]
    pub fn following(&self) -> u32 {
        self.databases.following
    }

    /// Sets the following databases. They are not part of the digest or of a snapshot, so the caller must persist them.
    pub fn set_following(&mut self, databases: u32) {
        self.databases.following = databases;
    }

    /// Whether a database is following.
    #[inline]
    pub fn is_following(&self, database: u8) -> bool {
        self.databases.is_following(database)
    }

    /// The set of loading databases.
    #[inline]
    pub fn loading(&self) -> u32 {
        self.databases.loading
    }

    /// Sets the loading databases, which the caller must persist too.
    pub fn set_loading(&mut self, databases: u32) {
        self.databases.loading = databases;
    }

    /// The set of the following databases that a restore has claimed.
    pub fn restoring(&self) -> u32 {
        self.databases.restoring
    }

    /// Sets the databases that a restore has claimed, which the caller must persist too.
    pub fn set_restoring(&mut self, databases: u32) {
        self.databases.restoring = databases;
    }

    /// Whether a client's read must be refused. INFO goes on counting keys, as it does in Redis.
    #[inline]
    pub(crate) fn refuses_read(&self, database: u8, command: Command) -> bool {
        self.loading().wrapping_shr(database.into()) & 1 == 1 && command != Command::Keyspace
    }

    /// The error of a client's read of a loading database.
    #[cold]
    pub(crate) fn loading_error(&self) -> CommandError {
        CommandError::Following(loading_error(self.rules))
    }

    /// The error of a client's write to a set of databases; `None` if none of them is following.
    #[cold]
    pub fn refusal_of_write(&self, databases: u32) -> Option<&'static str> {
        if databases & self.restoring() != 0 {
            return Some(loading_error(self.rules));
        }
        (databases & self.following() != 0).then(|| read_only_error(self.following(), self.rules))
    }

    /// Like [`Store::read_begin`], for an import's read of a following database, which may be loading.
    #[cold]
    pub fn read_for_import(
        &self,
        database: u8,
        ctx: &ReadContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let mut reader = Reader::new(self, database, ctx.now_ms, false).in_turns(ctx.steps);
        Self::finish(&mut reader, command, args, reply, &mut Vec::new());
        reader.task
    }

    /// Sets whether the commands that are applied from now on come from an import.
    #[inline]
    pub fn set_importing(&mut self, is_importing: bool) {
        self.is_importing = is_importing;
    }

    /// Whether the commands that are applied now come from an import.
    #[inline]
    pub fn is_importing(&self) -> bool {
        self.is_importing
    }

    /// The time by which the command that is being applied judges expiries, in milliseconds since 1970.
    #[inline]
    pub(crate) fn expiry_time_ms(&self) -> u64 {
        if self.is_importing { 0 } else { self.usage.log_time_ms }
    }

    /// Checks that the sender of a write may change all databases that the write concerns.
    #[inline]
    pub(crate) fn check_writer(&self, command: Command, args: &[&[u8]]) -> Result<(), CommandError> {
        if self.following() == 0 && !self.is_importing { Ok(()) } else { self.check_databases(command, args) }
    }

    #[cold]
    fn check_databases(&self, command: Command, args: &[&[u8]]) -> Result<(), CommandError> {
        // An invalid number names no database, and the command itself then refuses it.
        let named =
            |arg: &[u8]| parse_i64(arg).and_then(|n| 1_u32.checked_shl(n.try_into().ok()?)).unwrap_or(0);
        let selected = 1_u32 << self.database;
        let written = match (command, args) {
            (Command::FlushAll, _) => u32::MAX,
            (Command::SwapDb, [one, other]) => named(one) | named(other),
            (Command::Move, [_, target]) => selected | named(target),
            // COPY counts as a write of its source too, because it would remove a source that is due.
            (Command::Copy, [_, _, options @ ..]) => {
                let options = CopyOptions::parse(options, self.database, self.rules);
                selected | options.map_or(0, |options| 1 << options.database)
            }
            _ => selected,
        };
        if self.is_importing {
            return if written & !self.following() == 0 { Ok(()) } else { Err(CommandError::NotFollowing) };
        }
        self.refusal_of_write(written).map_or(Ok(()), |error| Err(CommandError::Following(error)))
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{START_MS, Session};
    use crate::{Evictor, MemoryLimit, Name, Policy};

    fn importing() -> Session {
        let mut session = Session::new();
        session.store.set_following(1);
        session.store.set_importing(true);
        session
    }

    #[test]
    fn an_import_renews_what_is_long_past_its_expiry() {
        let (mut session, later) = (importing(), START_MS + 1000);
        session.script(&format!(
            "SET string a PXAT 5 -> +OK
             APPEND string b -> :2
             RENAME string renamed -> +OK
             RPUSH list a -> :1
             PEXPIREAT list 5 -> :1
             RPUSH list b -> :2
             SADD set a -> :1
             PEXPIREAT set 5 -> :1
             SUNIONSTORE union set -> :1
             HSETEX hash PXAT 5 FIELDS 1 field 1 -> :1
             HINCRBY hash field 1 -> :2
             PEXPIREAT renamed {later} -> :1"
        ));
        session.store.set_importing(false);
        session.script("STRLEN renamed -> :2\nEXISTS list set hash -> :0\nHLEN hash -> :0\nDBSIZE -> :5");
        assert!(!session.store.may_have_expired(u64::MAX));
        assert_eq!(session.store.expired_batch(u64::MAX, 100).keys, []);
        assert_eq!(session.store.due(u64::MAX, 100), []);
        assert!(!session.store.expire(Name::of_first(b"list"), 5));

        session.store.set_following(0);
        assert_eq!(session.store.expired_batch(START_MS, 100).keys.len(), 3);
    }

    #[test]
    fn an_import_may_give_xx_beside_another_condition_as_valkey_does() {
        importing().script(
            "HSET hash never 1 -> :1
             HSETEX hash PXAT 10 FIELDS 1 early 1 -> :1
             HSETEX hash PXAT 30 FIELDS 1 late 1 -> :1
             HPEXPIREAT hash 20 XX LT FIELDS 3 never early late -> *3|:0|:0|:1
             HPEXPIREAT hash 15 GT XX FIELDS 3 never early late -> *3|:0|:1|:0
             HPEXPIREAT hash 40 XX FIELDS 2 never late -> *2|:0|:1
             HPEXPIREAT hash 20 XX NX FIELDS 1 late -> -ERR Multiple condition flags specified
             HPEXPIREAT hash 20 GT LT FIELDS 1 late -> -ERR Multiple condition flags specified",
        );
    }

    #[test]
    fn each_database_takes_the_writes_of_either_the_import_or_the_clients() {
        let mut session = importing();
        session.script("SET k v -> +OK");
        for line in ["MOVE k 1", "COPY k k DB 1", "SWAPDB 0 1", "FLUSHALL"] {
            assert!(session.run(line).contains("is not following"), "{line}");
        }
        session.store.set_importing(false);
        for line in ["SET k w", "DEL k", "FLUSHDB", "XGROUP DESTROY k g", "MOVE k 1", "COPY k k DB 1"] {
            assert!(session.run(line).starts_with("-READONLY"), "{line}");
        }
        session.store.select(1);
        session.script("SET k v -> +OK\nMOVE k 2 -> :1\nSWAPDB 1 2 -> +OK");
        for line in ["MOVE k 0", "COPY k k DB 0 REPLACE", "SWAPDB 2 0", "FLUSHALL"] {
            assert!(session.run(line).starts_with("-READONLY"), "{line}");
        }
    }

    #[test]
    fn writes_get_loading_from_a_restore_and_readonly_from_an_import() {
        let mut session = Session::new();
        session.store.set_following(0b101);
        session.store.set_restoring(0b001);
        assert!(session.run("SET k v").starts_with("-LOADING"));
        session.script("EXISTS k -> :0");
        session.store.select(1);
        session.script("SET k v -> +OK");
        for line in ["MOVE k 0", "COPY k k DB 0", "SWAPDB 1 0", "FLUSHALL"] {
            assert!(session.run(line).starts_with("-LOADING"), "{line}");
        }
        assert!(session.run("MOVE k 2").starts_with("-READONLY"));
    }

    #[test]
    fn only_the_other_databases_give_victims() {
        for (_, policy) in Policy::ALL.into_iter().filter(|(_, policy)| policy.evicts()) {
            let mut session = importing();
            session.store.set_limit(MemoryLimit { quota_bytes: 1 << 20, policy, ..MemoryLimit::default() });
            session.script("SET followed v PXAT 5 -> +OK");
            session.store.set_importing(false);
            session.store.select(1);
            session.script("SET own v EX 100 -> +OK");
            let victims = session.store.victims(&mut Evictor::new(1), u64::MAX, 10);
            assert_eq!(victims.iter().map(|victim| victim.database).collect::<Vec<_>>(), [1], "{policy:?}");
            session.store.set_following(0b11);
            assert!(!session.store.evict(victims[0].name(), victims[0].digest));
        }
    }
}
