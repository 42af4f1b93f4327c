//! Which databases exist, which partition has an unsharded one, and which may exchange keys.
//!
//! An [unsharded database](UNSHARDED_DATABASES) lives in one slot, so a key that left or entered it would change its
//! slot, and usually its partition.

use core::ops::RangeInclusive;

use ringfort_resp::Rules;
use ringfort_ring::{UNSHARDED_DATABASES, unsharded_slot};

use super::Done;
use crate::{Store, error::CommandError, number::parse_i64};

impl Store {
    /// Whether a database exists at the feature level of the entry that is being applied.
    #[inline]
    pub fn has_database(&self, database: u8) -> bool {
        database < UNSHARDED_DATABASES.start || database < self.rules.databases()
    }

    /// The slots of this partition that can hold keys of a database.
    ///
    /// # Errors
    /// The database is unsharded, and lives in another partition.
    pub(crate) fn slots_of(&self, database: u8) -> Result<RangeInclusive<u16>, CommandError> {
        let own = self.first_slot()..=self.last_slot();
        match unsharded_slot(database) {
            None => Ok(own),
            Some(slot) if own.contains(&slot.0) => Ok(slot.0..=slot.0),
            Some(_) => Err(CommandError::Misplaced),
        }
    }
}

/// Parses a database index, and checks that the database exists at a feature level.
pub(super) fn parse_database(arg: &[u8], rules: Rules) -> Result<u8, CommandError> {
    checked_database(parse_i32(arg)?, rules)
}

pub(super) fn parse_i32(arg: &[u8]) -> Result<i32, CommandError> {
    parse_i64(arg).ok_or(CommandError::NotInteger)?.try_into().map_err(|_| CommandError::NotInt32)
}

pub(super) fn checked_database(number: i32, rules: Rules) -> Result<u8, CommandError> {
    u8::try_from(number).ok().filter(|number| *number < rules.databases()).ok_or(CommandError::Database)
}

/// Fails if keys cannot pass from one database to the other, because one of them is unsharded.
pub(super) fn check_exchange(one: u8, other: u8) -> Done {
    if one != other && UNSHARDED_DATABASES.contains(&one.max(other)) {
        return Err(CommandError::UnshardedExchange);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Rules, level};

    use crate::Store;
    use crate::commands::testing::{Session, apply};

    /// A session in database 16, on the first of 64 partitions.
    fn unsharded() -> Session {
        let mut session = Session { store: Store::new(0, 255), ..Session::new() };
        session.store.select(16);
        session
    }

    #[test]
    fn an_unsharded_database_takes_any_keys() {
        unsharded().script(
            "MSET age:1 40 age:2 30 {x}a 1 -> +OK
             RENAME {x}a {y}b -> +OK
             COPY {y}b c DB 16 -> :1
             RPUSH ids 1 2 -> :2
             HSET user:2 name ann -> :1
             SORT ids BY age:* GET # GET user:*->name -> *4|$1|2|$3|ann|$1|1|$-1
             SORT ids GET age:* STORE ages -> :2
             DBSIZE -> :7
             KEYS {* -> *1|$4|{y}b
             SCAN 0 MATCH c -> *2|$1|0|*1|$1|c
             FLUSHDB -> +OK
             RANDOMKEY -> $-1
             SET a 1 -> +OK
             RANDOMKEY -> $1|a
             SELECT 0 -> +OK
             FLUSHALL -> +OK
             SELECT 16 -> +OK
             DBSIZE -> :0",
        );
    }

    #[test]
    fn an_unsharded_database_exchanges_no_keys() {
        let mut session = Session::new();
        for (database, other) in [(0, 16), (16, 0), (16, 31), (31, 15)] {
            session.store.select(database);
            session.run("SET k v");
            let digest = session.store.digest();
            for line in [
                format!("MOVE k {other}"),
                format!("COPY k c DB {other}"),
                format!("SWAPDB {database} {other}"),
            ] {
                assert!(session.run(&line).starts_with("-ERR databases 16 to 31 are unsharded"), "{line}");
            }
            assert_eq!(session.store.digest(), digest);
        }
        session.script(
            "SWAPDB 31 31 -> +OK
             SWAPDB 0 1 -> +OK
             MOVE k 31 -> -ERR source and destination objects are the same
             MOVE k 32 -> -ERR DB index is out of range",
        );
    }

    #[test]
    fn earlier_levels_have_sixteen_databases() {
        let mut session = Session::new();
        session.store.set_rules(Rules::at(level::BOUNDS - 1));
        for line in ["MOVE k 16", "COPY k c DB 16", "SWAPDB 0 16", "SWAPDB 16 16"] {
            assert_eq!(session.run(line), "-ERR DB index is out of range", "{line}");
        }
    }

    #[test]
    fn a_partition_refuses_the_unsharded_database_of_another() {
        let mut session = unsharded();
        session.store.select(17);
        for line in ["GET k", "SET k v", "KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB"] {
            assert_eq!(session.run(line), "-ERR key belongs to another partition", "{line}");
        }
        assert_eq!(session.run("FLUSHALL"), "+OK");
    }

    #[test]
    fn the_counts_of_unsharded_databases_follow_those_of_the_others() {
        let mut session = unsharded();
        let zeros = |len| ":0\r\n".repeat(len);
        assert_eq!(session.run_args(Command::Keyspace, &[]), format!("*32\r\n{}", zeros(32)).as_bytes());
        session.script("SET a 1 EX 5 -> +OK\nHSET h f v -> :1\nHEXPIRE h 5 FIELDS 1 f -> *1|:1");
        let counts = format!("*96\r\n{}:2\r\n:1\r\n{}:1\r\n{}", zeros(48), zeros(30), zeros(15));
        assert_eq!(session.run_args(Command::Keyspace, &[]), counts.as_bytes());
    }

    #[test]
    fn a_loop_of_flushes_leaves_no_garbage_behind() {
        let mut session = unsharded();
        for _ in 0..200 {
            apply(&mut session.store, Command::MSet, &[b"a", b"1", b"b", &[0; 200], b"c", &[0; 9000]]);
            apply(&mut session.store, Command::FlushDb, &[]);
        }
        assert!((0..8).any(|_| !session.store.reclaim(8)), "flushed tables pile up");
    }

    #[test]
    fn large_writes_between_flushes_free_garbage_as_fast_as_they_make_it() {
        let keys: Vec<_> = (0..33_000).map(|n| format!("{n:040}")).collect();
        let pairs: Vec<_> = keys.iter().flat_map(|key| [key.as_bytes(); 2]).collect();
        for flush in [Command::FlushAll, Command::FlushDb] {
            let mut session = unsharded();
            apply(&mut session.store, Command::MSet, &pairs);
            apply(&mut session.store, flush, &[]);
            assert!(!session.store.garbage.is_empty(), "{flush:?} has freed all at once");
            apply(&mut session.store, Command::MSet, &pairs);
            assert!(session.store.garbage.is_empty(), "the tables of {flush:?} pile up");
        }
    }
}
