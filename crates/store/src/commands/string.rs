//! GET, MGET, MSET, MSETNX, INCR, INCRBY, DECR, DECRBY, APPEND.

pub(super) mod bounded;
pub(super) mod comparison;
pub(super) mod float;
pub(super) mod lcs;
pub(super) mod ranges;
pub(super) mod set;

use ringfort_resp::{I64_DIGITS_MAX, ReplyWriter, format_i64};

use self::bounded::Operand;
use super::Done;
use crate::{
    Store, VALUE_BYTES_MAX,
    error::CommandError,
    keyspace::{KeyPlace, Reader},
    number::parse_i64,
    record::{Content, Record},
};

/// An error of DELEX, INCREX, MSETEX or a condition of SET.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StringError {
    #[error("ERR must be exactly 16 hexadecimal characters")]
    DigestLength,
    #[error("ERR Key should be of string type if conditions are specified")]
    ComparedType,
    #[error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")]
    Comparison,
    #[error("ERR invalid numkeys value")]
    KeyCount,
    #[error("ERR wrong number of key-value pairs")]
    MissingPairs,
    #[error("ERR {0} is not an integer or out of range")]
    NotInteger(Operand),
    #[error("ERR {0} is not a valid float")]
    NotFloat(Operand),
    #[error("ERR BYFLOAT increment cannot be Infinity")]
    InfiniteIncrement,
    #[error("ERR value cannot be Infinity")]
    InfiniteValue,
    #[error("ERR LBOUND can't be greater than UBOUND")]
    CrossedBounds,
    #[error("ERR ENX flag requires an expiration")]
    EnxWithoutExpiry,
    #[error("ERR applied increment would overflow")]
    AppliedOverflow,
    #[error("ERR applied increment would be Infinity")]
    AppliedInfinite,
}

/// `GET key`.
pub(super) fn get(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("get")) };
    let record = reader.get(key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let Some(record) = record else {
        reply.null();
        return Ok(());
    };
    let value = record.string()?;
    // A large value is shared with the caller instead of copied, so only its header is written here.
    match reader.take_large(record) {
        Some(bytes) => reply.bulk_head(bytes),
        None => reply.bulk(value),
    }
    Ok(())
}

/// `MGET key [key ...]`.
pub(super) fn mget(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    if args.is_empty() {
        return Err(CommandError::Arity("mget"));
    }
    // As in Redis, a key of another type yields nil rather than an error.
    let mut value = |key: &&[u8]| Ok(reader.get(key)?.and_then(|record| record.string().ok()));
    let values = args.iter().map(&mut value).collect::<Result<Vec<_>, CommandError>>()?;
    if reader.expired.is_empty() {
        // Each value takes its bytes, and at most 16 more for its length and line ends.
        let bytes: usize = values.iter().map(|value| value.map_or(0, <[u8]>::len) + 16).sum();
        if bytes > reader.store().limit().reply_bytes_max() {
            return Err(CommandError::ReplyTooLong);
        }
        reply.array(values.len());
        // A buffer that grew by doubling would copy a large reply twice more. The spare bytes are those that `bulk` asks for.
        reply.reserve(bytes + 16);
        for value in values {
            write_value(value, reply);
        }
    }
    Ok(())
}

/// `MSET key value [key value ...]`. Sets all keys or, after an error, none.
pub(super) fn mset(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    for (place, [key, value]) in place_pairs(store, args, "mset")? {
        store.put(place, Content::new(place.name(key), value, None));
    }
    store.changes.count.raise_to(args.len() / 2);
    reply.ok();
    Ok(())
}

/// `MSETNX key value [key value ...]`: 1 if all keys were set, or 0 if one already exists and none was set.
pub(super) fn msetnx(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let pairs = place_pairs(store, args, "msetnx")?;
    let is_free = pairs.iter().all(|(place, [key, _])| store.touch(*place, key, now_ms).is_none());
    if is_free {
        store.changes.count.raise_to(pairs.len());
        for (place, [key, value]) in pairs {
            store.put(place, Content::new(place.name(key), value, None));
        }
    }
    reply.integer(i64::from(is_free));
    Ok(())
}

/// A key's place in the store, with the key and the value to write.
type PlacedPair<'a> = (KeyPlace, [&'a [u8]; 2]);

/// Validates and locates all pairs before any is written, so that an error leaves no partial write.
fn place_pairs<'a>(
    store: &Store,
    args: &[&'a [u8]],
    name: &'static str,
) -> Result<Vec<PlacedPair<'a>>, CommandError> {
    let (pairs, []) = args.as_chunks::<2>() else { return Err(CommandError::Arity(name)) };
    if pairs.is_empty() {
        return Err(CommandError::Arity(name));
    }
    let place = |pair: &[&'a [u8]; 2]| {
        check_value_len(pair[1].len())?;
        Ok((store.place_for_write(pair[0])?, *pair))
    };
    pairs.iter().map(place).collect()
}

/// `INCR key`.
pub(super) fn incr(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("incr")) };
    add(store, now_ms, key, 1, reply)
}

/// `INCRBY key increment`.
pub(super) fn incrby(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, increment] = args else { return Err(CommandError::Arity("incrby")) };
    let increment = parse_i64(increment).ok_or(CommandError::NotInteger)?;
    add(store, now_ms, key, increment, reply)
}

/// `DECR key`.
pub(super) fn decr(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("decr")) };
    add(store, now_ms, key, -1, reply)
}

/// `DECRBY key decrement`.
pub(super) fn decrby(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, decrement] = args else { return Err(CommandError::Arity("decrby")) };
    let decrement = parse_i64(decrement).ok_or(CommandError::NotInteger)?;
    let increment = decrement.checked_neg().ok_or(CommandError::DecrementOverflow)?;
    add(store, now_ms, key, increment, reply)
}

/// `APPEND key value`.
pub(super) fn append(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, suffix] = args else { return Err(CommandError::Arity("append")) };
    let place = store.place_for_write(key)?;
    let old_len = store.touch(place, key, now_ms).map(Record::string).transpose()?.map(<[u8]>::len);
    let len = old_len.unwrap_or(0).saturating_add(suffix.len());
    check_value_len(len)?;
    store.limit().check_extension(old_len.unwrap_or(0), len)?;
    match old_len {
        None => store.put(place, Content::new(place.name(key), suffix, None)),
        // As in Redis, appending nothing still counts as a write to the key.
        Some(_) if suffix.is_empty() => store.changes.push_written(place.name(key)),
        Some(_) => store.append(place, key, suffix),
    }
    reply.integer(len as i64);
    Ok(())
}

/// Adds `increment` to an integer string, keeps its expiry, and replies with the sum. A missing key counts as 0.
fn add(store: &mut Store, now_ms: u64, key: &[u8], increment: i64, reply: &mut ReplyWriter<'_>) -> Done {
    let place = store.place_for_write(key)?;
    let old = store.touch(place, key, now_ms);
    let value = old.map_or(Ok(&b"0"[..]), Record::string)?;
    let value = parse_i64(value).ok_or(CommandError::NotInteger)?;
    let expires_at_ms = old.and_then(Record::expires_at_ms);
    let sum = value.checked_add(increment).ok_or(CommandError::Overflow)?;
    store.put(place, Content::new(place.name(key), format_i64(sum, &mut [0; I64_DIGITS_MAX]), expires_at_ms));
    reply.integer(sum);
    Ok(())
}

/// Writes a string record's value, or nil for `None`. Fails without writing if the record has another type.
pub(super) fn write_string(record: Option<Record<'_>>, reply: &mut ReplyWriter<'_>) -> Done {
    write_value(record.map(Record::string).transpose()?, reply);
    Ok(())
}

fn write_value(value: Option<&[u8]>, reply: &mut ReplyWriter<'_>) {
    match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
}

pub(super) fn check_value_len(len: usize) -> Done {
    if len <= VALUE_BYTES_MAX { Ok(()) } else { Err(CommandError::ValueTooLong) }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Protocol, ReplyWriter, Rules};

    use crate::commands::testing::Session;
    use crate::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

    #[test]
    fn a_large_value_is_shared_as_it_was_when_it_was_read() {
        let mut session = Session::new();
        let value = vec![b'v'; 100_000];
        session.run_args(Command::Set, &[b"k", &value]);
        session.run("SET small v");
        let read = |session: &Session, command, args: &[&[u8]]| {
            let (mut out, mut expired) = (Vec::new(), Vec::new());
            let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
            let context = crate::ReadContext {
                now_ms: session.now_ms,
                is_use: true,
                is_replica: false,
                steps: usize::MAX,
            };
            let (large, _) = session.store.read_begin(0, &context, command, args, reply, &mut expired);
            (out, large)
        };
        let (head, large) = read(&session, Command::Get, &[b"k"]);
        assert_eq!(head, b"$100000\r\n");
        for line in ["APPEND k x", "SETRANGE k 0 y", "DEL k"] {
            session.run(line);
            assert_eq!(large.as_ref().unwrap().as_ref(), value, "{line}");
        }
        // Other commands, and GET of a small value, copy the value into the reply.
        session.run_args(Command::Set, &[b"k", &value]);
        let (reply, large) = read(&session, Command::MGet, &[b"k"]);
        assert!(large.is_none() && value.len() < reply.len());
        let (reply, large) = read(&session, Command::Get, &[b"small"]);
        assert!(large.is_none() && reply == b"$1\r\nv\r\n");
    }

    #[test]
    fn writes_treat_an_expired_key_as_absent() {
        let mut session = Session::new();
        for (write, reply, value) in [
            ("SET k w NX", "+OK", "$1|w"),
            ("SET k w XX", "$-1", "$-1"),
            ("SET k w GET", "$-1", "$1|w"),
            ("SET k w KEEPTTL", "+OK", "$1|w"),
            ("INCR k", ":1", "$1|1"),
            ("APPEND k w", ":1", "$1|w"),
            ("SETNX k w", ":1", "$1|w"),
            ("GETSET k w", "$-1", "$1|w"),
            ("GETDEL k", "$-1", "$-1"),
            ("GETEX k PERSIST", "$-1", "$-1"),
            ("DELIFEQ k 7", ":0", "$-1"),
            ("DELEX k", ":0", "$-1"),
            ("DIGEST k", "$-1", "$-1"),
            ("MSETEX 1 k w NX KEEPTTL", ":1", "$1|w"),
            ("SET k w IFNE 7", "+OK", "$1|w"),
            ("SET k w IFEQ 7", "$-1", "$-1"),
            ("SETRANGE k 0 w", ":1", "$1|w"),
            ("DECR k", ":-1", "$2|-1"),
            ("INCRBYFLOAT k .5", "$3|0.5", "$3|0.5"),
            ("MSETNX k w", ":1", "$1|w"),
            ("RENAME k k", "-ERR no such key", "$-1"),
            ("EXPIREAT k 9000000000", ":0", "$-1"),
            ("MSET k w", "+OK", "$1|w"),
        ] {
            session.script("SET k 7 PX 10 -> +OK");
            session.now_ms += 10;
            assert_eq!(session.run(write), reply, "{write}");
            assert_eq!(session.run("GET k"), value, "{write}");
            assert_eq!(session.store.expires_len(), 0, "{write}");
            session.run("DEL k");
        }
    }

    #[test]
    fn mget_and_mset() {
        Session::new().script(
            "MSET a 1 b 2 a 3 -> +OK
             MGET a b c a -> *4|$1|3|$1|2|$-1|$1|3
             SET a v EX 10 -> +OK
             MSET a 1 -> +OK
             TTL a -> :-1
             MSET a -> -ERR wrong number of arguments for 'mset' command
             MSET a 1 b -> -ERR wrong number of arguments for 'mset' command",
        );
    }

    #[test]
    fn incr_and_incrby() {
        Session::new().script(
            "INCR n -> :1
             INCRBY n 41 -> :42
             INCRBY n -2 -> :40
             GET n -> $2|40
             EXPIRE n 100 -> :1
             INCR n -> :41
             TTL n -> :100
             INCRBY n 1.5 -> -ERR value is not an integer or out of range
             SET n 01 -> +OK
             INCR n -> -ERR value is not an integer or out of range
             SET n 9223372036854775807 -> +OK
             INCR n -> -ERR increment or decrement would overflow
             INCRBY n -1 -> :9223372036854775806
             SET n -9223372036854775808 -> +OK
             INCRBY n -1 -> -ERR increment or decrement would overflow
             GET n -> $20|-9223372036854775808",
        );
    }

    #[test]
    fn append_keeps_the_expiry() {
        let mut session = Session::new();
        session.script(
            "APPEND k ab -> :2
             EXPIRE k 100 -> :1
             APPEND k cd -> :4
             GET k -> $4|abcd
             TTL k -> :100",
        );
        assert_eq!(session.run_args(Command::Append, &[b"new", b""]), b":0\r\n");
        assert_eq!(session.run("EXISTS new"), ":1");
    }

    #[test]
    fn refuses_values_and_keys_above_their_limits() {
        const TOO_LONG: &[u8] = b"-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
        const KEY_TOO_LONG: &[u8] = b"-ERR key exceeds maximum allowed size (1048576 bytes)\r\n";
        let mut session = Session::new();
        let value = vec![b'v'; VALUE_BYTES_MAX + 1];
        assert_eq!(session.run_args(Command::Set, &[b"k", &value]), TOO_LONG);
        assert_eq!(session.run_args(Command::MSet, &[b"a", b"1", b"k", &value]), TOO_LONG);
        assert_eq!(session.run_args(Command::MSetEx, &[b"2", b"a", b"1", b"k", &value]), TOO_LONG);
        assert_eq!(session.run("DBSIZE"), ":0");
        assert_eq!(session.run_args(Command::Set, &[b"k", &value[1..]]), b"+OK\r\n");
        assert_eq!(session.run_args(Command::Append, &[b"k", b"x"]), TOO_LONG);
        assert_eq!(session.run_args(Command::Append, &[b"k", b""]), b":33554432\r\n");
        let key = vec![b'k'; KEY_BYTES_MAX + 1];
        assert_eq!(session.run_args(Command::Set, &[&key, b"v"]), KEY_TOO_LONG);
        assert_eq!(session.run_args(Command::Incr, &[&key]), KEY_TOO_LONG);
        assert_eq!(session.run_args(Command::Append, &[&key, b"v"]), KEY_TOO_LONG);
        assert_eq!(session.run_args(Command::MSet, &[b"a", b"1", &key, b"v"]), KEY_TOO_LONG);
        assert_eq!(session.run_args(Command::Get, &[&key]), b"$-1\r\n");
        assert_eq!(session.run_args(Command::Del, &[&key]), b":0\r\n");
        assert_eq!(session.run_args(Command::Set, &[&key[1..], b"v"]), b"+OK\r\n");
        assert_eq!(session.run_args(Command::Get, &[&key[1..]]), b"$1\r\nv\r\n");
        session.store.set_rules(Rules::at(9));
        assert_eq!(session.run_args(Command::Set, &[&key[..65_535], b"v"]), b"+OK\r\n");
        assert_eq!(
            session.run_args(Command::Set, &[&key[..65_536], b"v"]),
            b"-ERR key exceeds maximum allowed size (65535 bytes)\r\n"
        );
    }

    #[test]
    fn msetnx_sets_all_or_nothing() {
        let mut session = Session::new();
        session.script(
            "MSETNX a 1 b 2 a 3 -> :1
             MGET a b -> *2|$1|3|$1|2
             MSETNX c 1 b 9 -> :0
             EXISTS c -> :0
             MSETNX c 1 d -> -ERR wrong number of arguments for 'msetnx' command
             PEXPIRE b 5 -> :1",
        );
        session.now_ms += 5;
        session.script("MSETNX c 1 b 9 -> :1\nPTTL b -> :-1");
    }

    #[test]
    fn decr_and_decrby() {
        Session::new().script(
            "DECR n -> :-1
             DECRBY n 41 -> :-42
             DECRBY n -2 -> :-40
             DECRBY n x -> -ERR value is not an integer or out of range
             DECRBY n -9223372036854775808 -> -ERR decrement would overflow
             SET n -9223372036854775808 -> +OK
             DECR n -> -ERR increment or decrement would overflow",
        );
    }
}
