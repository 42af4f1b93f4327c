//! DBSIZE, FLUSHALL, FLUSHDB and SWAPDB, which act on whole databases of the partition.

use ringfort_resp::{Command, ReplyWriter};

use super::{Done, is_option};
use crate::{DATABASES, Store, error::CommandError, keyspace::Reader, number::parse_i64};

/// `DBSIZE`: the number of keys in this partition. As in Redis, expired keys count until they are removed.
pub(super) fn dbsize(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    if !args.is_empty() {
        return Err(CommandError::Arity("dbsize"));
    }
    reply.integer(reader.keys_len() as i64);
    Ok(())
}

/// Reports key counts for INFO: for each database, the number of keys and the number of keys with an expiry.
///
/// If any hash has expiring fields, the number of such hashes in each database follows. By then all proxies understand
/// this longer form.
pub(super) fn keyspace(reader: &mut Reader<'_>, reply: &mut ReplyWriter<'_>) -> Done {
    let timed_len =
        |database| reader.store().databases().get(database).map_or(0, |keys| keys.tables.timed_len());
    let timed = 0..if (0..DATABASES).any(|database| timed_len(database) != 0) { DATABASES } else { 0 };
    reply.array(2 * usize::from(DATABASES) + timed.len());
    for len in
        (0..DATABASES).flat_map(|database| reader.store().lens_in(database)).chain(timed.map(timed_len))
    {
        reply.integer(len as i64);
    }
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
    match command {
        Command::FlushDb => store.flush(store.database),
        _ => (0..DATABASES).for_each(|database| store.flush(database)),
    }
    reply.ok();
    Ok(())
}

/// `SWAPDB index1 index2`.
pub(super) fn swapdb(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [one, other] = args else { return Err(CommandError::Arity("swapdb")) };
    let one = parse_i32(one).map_err(|_| CommandError::SwapIndex("first"))?;
    let other = parse_i32(other).map_err(|_| CommandError::SwapIndex("second"))?;
    store.swap(checked_database(one)?, checked_database(other)?);
    reply.ok();
    Ok(())
}

/// Parses a database index, and checks its range.
pub(super) fn parse_database(arg: &[u8]) -> Result<u8, CommandError> {
    checked_database(parse_i32(arg)?)
}

fn parse_i32(arg: &[u8]) -> Result<i32, CommandError> {
    parse_i64(arg).ok_or(CommandError::NotInteger)?.try_into().map_err(|_| CommandError::NotInt32)
}

fn checked_database(number: i32) -> Result<u8, CommandError> {
    u8::try_from(number).ok().filter(|number| *number < DATABASES).ok_or(CommandError::Database)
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
