//! OBJECT ENCODING, FREQ, IDLETIME and REFCOUNT, MEMORY USAGE.

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    commands::{Done, is_option},
    error::CommandError,
    eviction::memory::idle_seconds,
    keyspace::Reader,
    number::parse_i64,
    record::{Kind, Record},
};

/// Longest string, in bytes, that Redis stores in one allocation with its header (`embstr`).
const EMBSTR_BYTES_MAX: usize = 44;
/// Redis shares one object among all keys for each non-negative integer below this limit.
const SHARED_INTEGERS: i64 = 10_000;
/// The reference count that Redis reports for a shared integer.
const SHARED_REFCOUNT: i64 = i32::MAX as i64;

/// `OBJECT ENCODING key`, `OBJECT REFCOUNT key`: what Redis would report if SET had written the value. Redis itself
/// depends on the value's history: after APPEND and SETRANGE it is `raw`, and after INCRBYFLOAT never `int`.
///
/// `OBJECT FREQ key`, `OBJECT IDLETIME key`: this replica's access statistics. FREQ needs an LFU policy, and IDLETIME
/// any other.
pub(crate) fn object(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let spec = match Command::Object.spec().validate(args.iter().copied()) {
        Ok(spec) => spec,
        Err(error) => {
            reply.error(&error);
            return Ok(());
        }
    };
    let [_, key] = args else { return Err(CommandError::NotServed) };
    let record = reader.get(key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let Some(record) = record else {
        reply.null();
        return Ok(());
    };
    let usage = &reader.store().usage;
    if spec.name == "object|freq" {
        if !usage.limit.policy.is_lfu() {
            return Err(CommandError::FreqNotTracked);
        }
        reply.integer(usage.lfu_count(record.mark(), reader.now_ms()).into());
    } else if spec.name == "object|idletime" {
        if usage.limit.policy.is_lfu() {
            return Err(CommandError::IdleTimeNotTracked);
        }
        reply.integer(idle_seconds(record.mark(), reader.now_ms()).into());
    } else if spec.name == "object|encoding" {
        // A hash with expiring fields is always stored in the large form. Report Redis's compact encoding if it is
        // within the thresholds.
        if record.timed_hash().is_some() {
            let store = reader.store();
            store.count_work(record.hash()?.len().min(store.thresholds().hash_entries as usize));
        }
        let is_small = record.timed_hash().is_some() && record.hash()?.is_within(reader.store().thresholds());
        reply.bulk(if is_small { "listpackex" } else { encoding(record) }.as_bytes());
    } else {
        let integer = record.string().ok().and_then(parse_i64);
        let is_shared = integer.is_some_and(|n| (0..SHARED_INTEGERS).contains(&n));
        reply.integer(if is_shared { SHARED_REFCOUNT } else { 1 });
    }
    Ok(())
}

/// Returns the name of the encoding that Redis would use for the record.
fn encoding(record: Record<'_>) -> &'static str {
    match (record.kind(), record.stored()) {
        (Kind::String, value) if parse_i64(value).is_some() => "int",
        (Kind::String, value) if value.len() <= EMBSTR_BYTES_MAX => "embstr",
        (Kind::String | Kind::Json | Kind::Bloom, _) => "raw",
        (Kind::Set | Kind::Hash, _) if record.is_large() => "hashtable",
        (Kind::List, _) if record.is_large() => "quicklist",
        (Kind::SortedSet, _) if record.is_large() => "skiplist",
        (Kind::Set | Kind::Hash | Kind::List | Kind::SortedSet, _) => "listpack",
        (Kind::Integers, _) => "intset",
        (Kind::Stream, _) => "stream",
        (Kind::Lock, _) => "lock",
    }
}

/// `MEMORY USAGE key [SAMPLES count]`: the record's logical size in bytes, as counted against `maxmemory`.
pub(crate) fn memory(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    if let Err(error) = Command::Memory.spec().validate(args.iter().copied()) {
        reply.error(&error);
        return Ok(());
    }
    let [_, key, options @ ..] = args else { return Err(CommandError::NotServed) };
    let mut options = options.iter();
    while let Some(name) = options.next() {
        let count = options.next().filter(|_| is_option(name, "samples")).ok_or(CommandError::Syntax)?;
        if parse_i64(count).ok_or(CommandError::NotInteger)? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    let record = reader.get(key)?;
    if reader.expired.is_empty() {
        match record {
            Some(record) => reply.integer(record.logical_bytes() as i64),
            None => reply.null(),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;
    use crate::{MemoryLimit, Policy};

    #[test]
    fn object_encoding_and_refcount() {
        let mut session = Session::new();
        for (value, encoding, refcount) in [
            ("1", "$3|int", ":2147483647"),
            ("9999", "$3|int", ":2147483647"),
            ("10000", "$3|int", ":1"),
            ("-1", "$3|int", ":1"),
            ("01", "$6|embstr", ":1"),
            ("v", "$6|embstr", ":1"),
            (&"v".repeat(44), "$6|embstr", ":1"),
            (&"v".repeat(45), "$3|raw", ":1"),
        ] {
            session.run(&format!("SET k {value}"));
            assert_eq!(session.run("OBJECT ENCODING k"), encoding, "{value}");
            assert_eq!(session.run("object refcount k"), refcount, "{value}");
        }
        assert_eq!(session.run("OBJECT ENCODING x"), "$-1");
    }

    #[test]
    fn object_freq_and_idletime_go_by_the_policy() {
        let mut session = Session::new();
        session.run("SET k v");
        session.now_ms += 25_000;
        let read = |session: &Session, line: &str| session.read(line).0;
        assert_eq!(read(&session, "OBJECT IDLETIME k"), ":25");
        for question in ["EXISTS k", "TTL k", "TYPE k", "MEMORY USAGE k", "OBJECT ENCODING k"] {
            read(&session, question);
            assert_eq!(read(&session, "OBJECT IDLETIME k"), ":25", "{question} is no use");
        }
        assert!(
            read(&session, "OBJECT FREQ k").starts_with("-ERR An LFU maxmemory policy is not selected, ")
        );
        for using in ["GET k", "MGET x k", "STRLEN k", "GETRANGE k 0 1", "TOUCH k"] {
            session.now_ms += 9_000;
            assert_ne!(read(&session, "OBJECT IDLETIME k"), ":0");
            read(&session, using);
            assert_eq!(read(&session, "OBJECT IDLETIME k"), ":0", "{using} is a use");
        }
        session.store.set_limit(MemoryLimit { policy: Policy::VolatileLfu, ..MemoryLimit::default() });
        session.run("SET new v");
        assert_eq!(read(&session, "OBJECT FREQ new"), ":5");
        assert!(
            read(&session, "OBJECT IDLETIME k").starts_with("-ERR An LFU maxmemory policy is selected, ")
        );
        for subcommand in ["FREQ", "IDLETIME"] {
            assert_eq!(read(&session, &format!("OBJECT {subcommand} x")), "$-1");
        }
        read(&session, "GET new");
        assert_eq!(read(&session, "OBJECT FREQ new"), ":6");
    }

    #[test]
    fn memory_usage_is_the_logical_size() {
        let mut session = Session::new();
        session.script(
            "MEMORY USAGE k -> $-1
             SET k v -> +OK
             MEMORY USAGE k -> :34
             EXPIRE k 10 -> :1
             MEMORY USAGE k SAMPLES 0 -> :42
             MEMORY USAGE k SAMPLES -1 -> -ERR syntax error
             MEMORY USAGE k SAMPLES -> -ERR syntax error
             MEMORY USAGE k SAMPLES x -> -ERR value is not an integer or out of range
             MEMORY USAGE k BAD 1 -> -ERR syntax error",
        );
        assert_eq!(session.store.logical_bytes(), 42);
    }
}
