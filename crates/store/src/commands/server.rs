//! DBSIZE, FLUSHALL, FLUSHDB and SWAPDB, which act on whole databases of the partition.

use ringfort_resp::{Command, ReplyWriter};
use ringfort_ring::UNSHARDED_DATABASES;

use super::databases::{check_exchange, checked_database, parse_i32};
use super::{Done, is_option};
use crate::{DATABASES, Store, error::CommandError, keyspace::Reader};

/// Steps of work for a FLUSHDB, plus one for each slot. They pay for the tables that the next write allocates.
const FLUSH_STEPS: usize = 256;

/// Rounds of freeing garbage after a FLUSHDB, and the pieces of each. They suffice for the tables of a few keys.
const FLUSH_RECLAIM_ROUNDS: usize = 4 * crate::keyspace::databases::STRIPES_MAX;
const FLUSH_RECLAIM_PIECES: usize = 8;
/// The writes of more keys than this have freed that much garbage themselves.
const FLUSH_RECLAIM_KEYS_MAX: usize = 32_768;

/// `DBSIZE`: the number of keys in this partition. As in Redis, expired keys count until they are removed.
pub(super) fn dbsize(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    if !args.is_empty() {
        return Err(CommandError::Arity("dbsize"));
    }
    reader.store().slots_of(reader.database)?;
    reply.integer(reader.keys_len() as i64);
    Ok(())
}

/// Reports key counts for INFO, as 32, 48 or 96 numbers.
///
/// The first 32 are, for each of the databases 0 to 15, the number of keys and the number of keys with an expiry. The
/// next 16 are each database's number of hashes with expiring fields. The last 48 are the same for databases 16 to 31.
///
/// The reply has the shortest length that leaves out only zeros. So it needs no feature level: a longer reply appears
/// only with data that all proxies understand, and the replies of all partitions can be added up element by element.
pub(super) fn keyspace(reader: &mut Reader<'_>, reply: &mut ReplyWriter<'_>) -> Done {
    const BLOCK: usize = UNSHARDED_DATABASES.start as usize;
    let store = reader.store();
    let timed_len = |database| store.databases().get(database).map_or(0, |keys| keys.timed_len());
    let mut counts = Vec::new();
    for block in [0..UNSHARDED_DATABASES.start, UNSHARDED_DATABASES] {
        counts.extend(block.clone().flat_map(|database| store.lens_in(database)).chain(block.map(timed_len)));
    }
    let is_end = |len: &usize| counts[*len..].iter().all(|count| *count == 0);
    let len = [2 * BLOCK, 3 * BLOCK].into_iter().find(is_end).unwrap_or(counts.len());
    reply.array(len);
    counts[..len].iter().for_each(|count| reply.integer(*count as i64));
    Ok(())
}

/// `FLUSHALL [ASYNC | SYNC]`, `FLUSHDB [ASYNC | SYNC]`. Both modes remove the keys at once and free the memory
/// incrementally.
pub(super) fn flush(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    match args {
        [] => {}
        [mode] if is_option(mode, "async") || is_option(mode, "sync") => {}
        _ => return Err(CommandError::Syntax),
    }
    let (keys, bytes) = (store.len(), store.logical_bytes());
    match command {
        Command::FlushDb => flush_selected(store)?,
        _ => (0..DATABASES).for_each(|database| store.flush(database)),
    }
    store.changes.count.raise_to(keys - store.len());
    store.record_flush(bytes.saturating_sub(store.logical_bytes()));
    reply.ok();
    Ok(())
}

/// Removes the keys of the selected database.
fn flush_selected(store: &mut Store) -> Done {
    store.slots_of(store.database)?;
    let keys = store.databases().totals(store.database).keys;
    let is_allocated = store.databases().get(store.database).is_some();
    store.flush(store.database);
    // A script may fill and flush its database in a loop. It must pay for new tables each time, and must not leave
    // old ones behind faster than they are freed.
    store.count_work(FLUSH_STEPS + store.databases().slots_len());
    if is_allocated && keys <= FLUSH_RECLAIM_KEYS_MAX {
        for _ in 0..FLUSH_RECLAIM_ROUNDS {
            store.reclaim_for_command(FLUSH_RECLAIM_PIECES);
        }
    }
    Ok(())
}

/// `SWAPDB index1 index2`.
pub(super) fn swapdb(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [one, other] = args else { return Err(CommandError::Arity("swapdb")) };
    let one = parse_i32(one).map_err(|_| CommandError::SwapIndex("first"))?;
    let other = parse_i32(other).map_err(|_| CommandError::SwapIndex("second"))?;
    let (one, other) = (checked_database(one, store.rules)?, checked_database(other, store.rules)?);
    check_exchange(one, other)?;
    store.swap(one, other);
    // Every partition executes the command, but it is one change.
    store.changes.count.raise_to(usize::from(store.first_slot() == 0));
    reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Command;

    use crate::commands::testing::{self, Session};
    use crate::{ApplyContext, Name, Store};

    #[test]
    fn dbsize_and_flushall() {
        Session::new().script(
            "MSET a 1 b 2 -> +OK
             EXPIRE a 10 -> :1
             DBSIZE -> :2
             FLUSHALL -> +OK
             DBSIZE -> :0
             GET a -> $-1
             SET a 1 -> +OK
             FLUSHALL ASYNC -> +OK
             FLUSHALL sync -> +OK
             DBSIZE -> :0
             SET a 1 -> +OK
             FLUSHDB ASYNC -> +OK
             DBSIZE -> :0
             FLUSHDB NOW -> -ERR syntax error
             FLUSHALL NOW -> -ERR syntax error
             FLUSHALL SYNC ASYNC -> -ERR syntax error",
        );
    }

    #[test]
    fn refuses_what_is_no_keyspace_command_or_no_key_of_ours() {
        let mut session = Session::new();
        assert_eq!(session.run("PING"), "-ERR command is not served here");
        assert_eq!(session.read("SET k v").0, "-ERR command is not served here");
        // "foo" is in slot 12182.
        session.store = Store::new(0, 12181);
        assert_eq!(session.run("SET foo v"), "-ERR key belongs to another partition");
        assert_eq!(session.run("MGET foo"), "-ERR key belongs to another partition");
        assert!(!session.store.expire(Name::of_first(b"foo"), 1));
        session.store = Store::new(12182, 12182);
        assert_eq!(session.run("SET foo v"), "+OK");
        assert_eq!(session.store.slot_len(12182), 1);
        assert_eq!(session.store.slot_len(12183), 0);
        assert_eq!(session.store.slot_len(0), 0);
    }

    #[test]
    fn no_number_of_arguments_panics() {
        let mut session = Session::new();
        let args: [&[u8]; 5] = [b"k", b"1", b"EX", b"10", b"GET"];
        for spec in ringfort_resp::commands::all() {
            for len in 0..=args.len() {
                for now_ms in [0, u64::MAX] {
                    session.now_ms = now_ms;
                    assert!(!session.run_args(spec.command, &args[..len]).is_empty());
                    let mut out = Vec::new();
                    let mut reply = ringfort_resp::ReplyWriter::new(&mut out, Default::default());
                    session.store.read(now_ms, spec.command, &args[..len], &mut reply, &mut Vec::new());
                }
            }
        }
        let ctx = ApplyContext { log_time_ms: u64::MAX, ..testing::CONTEXT };
        let mut out = Vec::new();
        let mut reply = ringfort_resp::ReplyWriter::new(&mut out, Default::default());
        session.store.apply(&ctx, Command::Get, &[b"k"], &mut reply);
    }
}
