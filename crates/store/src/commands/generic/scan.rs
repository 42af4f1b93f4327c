//! Commands that enumerate keys: SCAN, KEYS, CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT.
//!
//! Keys are returned by slot and hash, or sorted, but never in hash table order, which differs between replicas. A
//! key's *position* is the part of its hash that fits in a cursor; several keys can share one. Expired keys are
//! skipped, but unlike in other reads they are not deleted first.

use ringfort_resp::scan::{
    BATCH_BYTES_MAX, COUNT_MAX, Cursor, CursorFormat, ScanArgs, check_cursor, parse_pattern,
};
use ringfort_resp::{Glob, GlobProgress, ReplyWriter};
use ringfort_ring::SLOTS;

use crate::{
    REPLY_BYTES_MAX,
    commands::Done,
    error::CommandError,
    keyspace::Reader,
    legacy,
    number::parse_i64,
    record::{Record, hash_key},
    task::{BYTES_PER_STEP, PARSED_BYTES_PER_STEP},
};

/// Steps of work, a few milliseconds, after which a SCAN ends early. Only long keys or a heavily backtracking pattern
/// reach it.
const SCAN_STEPS_MAX: usize = 1 << 18;

/// Maximum number of keys that KEYS examines between two chances to pause.
const KEYS_AT_ONCE: usize = 128;
/// Steps of matching after which KEYS ends a batch early, so that it can pause.
const PIECE_STEPS_MAX: usize = 1 << 14;

/// Steps of work to look into a slot.
const SLOT_STEPS: usize = 1;
/// Steps of work to fetch, hash and sort a short key.
const KEY_STEPS: usize = 4;

/// Steps of work for the keys that are sorted only because they share a table segment with the wanted ones.
pub(super) const SEGMENT_STEPS: usize = 32 * KEY_STEPS;

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`: the next cursor, and a batch of this partition's keys.
/// After the partition's last key, the cursor points to the start of the next partition.
///
/// In a sharded database both cursors are full numbers. The caller, which joins the partitions or serves a script,
/// converts them from and to their [`CursorFormat`]. In an unsharded database the cursor is a position without a slot,
/// which is short enough as it is.
pub(crate) fn scan(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    if reader.rules().bounds_scans() {
        check_cursor(args)?;
    }
    let args = ScanArgs::parse(args)?;
    let filter = Filter::new(args.pattern, args.type_name);
    let mut steps = filter.compile_steps;
    let unsharded = reader.store().implied_tags().only_slot(reader.database);
    let cursor = match unsharded {
        Some(slot) => args.cursor.filter(|at| at.slot() == 0).map(|at| Cursor::new(slot.0, at.position())),
        None => args.cursor,
    };
    let (next, keys) = match cursor {
        Some(cursor) => batch(reader, cursor, args.count, &filter, &mut steps)?,
        None => (Cursor::slot_start(SLOTS), Vec::new()),
    };
    // After a slot's last key, `next` is the start of another slot, whose position 0 ends the scan.
    let next = if unsharded.is_some() { next.position() } else { next.number() };
    reader.store().count_work(steps);
    reply.array(2);
    reply.bulk(next.to_string().as_bytes());
    write_keys(&keys, reply);
    Ok(())
}

/// Examines about `count` keys from `cursor` on. Returns the next cursor and the keys that pass the filter, and adds
/// its work to `steps`.
fn batch<'a>(
    reader: &Reader<'a>,
    cursor: Cursor,
    count: u64,
    filter: &Filter<'_>,
    steps: &mut usize,
) -> Result<(Cursor, Vec<&'a [u8]>), CommandError> {
    let store = reader.store();
    let slots = store.slots_of(reader.database)?;
    if !slots.contains(&cursor.slot()) {
        return Err(CommandError::Misplaced);
    }
    let mut left = count.min(COUNT_MAX) as usize;
    let (mut keys, mut bytes) = (Vec::new(), 0);
    let mut start = cursor.position();
    // Without the bounds, a SCAN has no limit on its steps, and returns more than `count` keys of a large slot.
    let (steps_max, calls_max) = if reader.rules().bounds_scans() {
        (SCAN_STEPS_MAX, usize::MAX)
    } else {
        (usize::MAX, legacy::SCAN_SLOT_CALLS_MAX)
    };
    let is_sharded = store.implied_tags().only_slot(reader.database).is_none();
    let format = if is_sharded { CursorFormat::of(store.rules) } else { CursorFormat::FULL };
    for slot in cursor.slot()..=*slots.end() {
        if left == 0 || *steps > steps_max {
            return Ok((Cursor::slot_start(slot), keys));
        }
        let len = store.slot_len_in(reader.database, slot);
        if len == 0 {
            (*steps, start) = (*steps + SLOT_STEPS, 0);
            continue;
        }
        let wanted = left.max(len.div_ceil(calls_max));
        let found = first_of_slot_in(format, reader, slot, start, wanted);
        *steps += fetch_steps(reader, slot, &found);
        let mut end = None;
        for (position, record) in &found {
            // Stop early only where a client's cursor can point. Otherwise the scan would repeat keys, and might not end.
            let shared = format.shared_with(*position);
            if (BATCH_BYTES_MAX <= bytes || *steps > steps_max) && end.is_some_and(|end| end <= *position) {
                return Ok((Cursor::new(slot, shared.start), keys));
            }
            end = Some(shared.end);
            if filter.takes(*record, reader, steps) {
                bytes += record.key().len();
                keys.push(record.key());
            }
        }
        // A full batch means that the slot may have more keys, so the next call resumes in it.
        if let Some(end) = end
            && wanted <= found.len()
        {
            return Ok((Cursor::new(slot, end), keys));
        }
        left = left.saturating_sub(found.len());
        start = 0;
    }
    Ok((Cursor::slot_start(slots.end() + 1), keys))
}

/// Returns the first `wanted` records of a slot from position `start` on, ordered by position and key, plus all others
/// that share the last position. Returns fewer at the end of the slot.
pub(super) fn first_of_slot<'a>(
    reader: &Reader<'a>,
    slot: u16,
    start: u64,
    wanted: usize,
) -> Vec<(u64, Record<'a>)> {
    first_of_slot_in(CursorFormat::FULL, reader, slot, start, wanted)
}

/// Like [`first_of_slot`], but adds all records whose positions `format` cannot tell from the last one.
fn first_of_slot_in<'a>(
    format: CursorFormat,
    reader: &Reader<'a>,
    slot: u16,
    start: u64,
    wanted: usize,
) -> Vec<(u64, Record<'a>)> {
    let (mut found, mut end) = (Vec::new(), u64::MAX);
    for portion in reader.store().portions_of_slot(reader.database, slot, Cursor::hash_min(start)) {
        add_sorted(portion, start, &mut found);
        end = found.get(wanted - 1).map_or(end, |(last, _)| format.shared_with(*last).end);
        // A position lies within one segment of the table, but those that share a short cursor may go on in the next.
        if found.last().is_some_and(|(last, _)| end <= last + 1) {
            break;
        }
    }
    found.truncate(found.partition_point(|(position, _)| *position < end));
    found
}

/// Returns the steps to charge for a call of [`first_of_slot`]. They are computed from logical sizes, because the
/// segments actually read differ between replicas.
pub(super) fn fetch_steps(reader: &Reader<'_>, slot: u16, found: &[(u64, Record<'_>)]) -> usize {
    let others = reader.store().slot_len_in(reader.database, slot) - found.len();
    let key_bytes: usize = found.iter().map(|(_, record)| record.key().len()).sum();
    SLOT_STEPS
        + found.len() * KEY_STEPS
        + key_bytes / BYTES_PER_STEP
        + (others * KEY_STEPS).min(SEGMENT_STEPS)
}

/// Appends to `found` the records from position `start` on, ordered by position and key.
fn add_sorted<'a>(records: impl Iterator<Item = Record<'a>>, start: u64, found: &mut Vec<(u64, Record<'a>)>) {
    let first = found.len();
    found.extend(records.map(|record| (position(record), record)).filter(|(position, _)| start <= *position));
    found[first..].sort_unstable_by_key(|(position, record)| (*position, record.key()));
}

fn position(record: Record<'_>) -> u64 {
    Cursor::position_of(hash_key(record.key()))
}

/// `KEYS pattern`: the matching keys of this partition. Scans all of its keys, in O(n).
pub(crate) fn keys(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [pattern] = args else { return Err(CommandError::Arity("keys")) };
    let (slots, steps) = (reader.store().slots_of(reader.database)?, reader.keys_len() * KEY_STEPS);
    let has_all_slots = slots.clone().count() == usize::from(SLOTS);
    let bytes_max = crate::KEYS_BYTES_MAX.min(reader.store().limit().command_bytes as usize);
    reader.walk(&[], &[pattern], reply, async move |inputs, call| {
        if has_all_slots {
            call.reply_bytes_max = bytes_max;
        }
        let (filter, mut count) = (Filter::new(parse_pattern(call.args[0])?, None), 0);
        call.pace.expect(steps).await;
        call.pace.spend(filter.compile_steps).await;
        for slot in slots.clone() {
            let mut next = Some(0);
            while let Some(start) = next {
                let steps = inputs.look(|reader| {
                    let found = first_of_slot(reader, slot, start, KEYS_AT_ONCE);
                    let behind = found.get(KEYS_AT_ONCE - 1).map(|(last, _)| Cursor::new(slot, last + 1));
                    next = behind.filter(|cursor| cursor.slot() == slot).map(Cursor::position);
                    let (fetched_steps, mut steps, mut last) = (fetch_steps(reader, slot, &found), 0, None);
                    for (position, record) in found {
                        if steps > PIECE_STEPS_MAX && last.is_some_and(|last| last < position) {
                            next = Some(position);
                            break;
                        }
                        last = Some(position);
                        if filter.takes(record, reader, &mut steps) {
                            call.reply.bulk(record.key());
                            count += 1;
                        }
                    }
                    fetched_steps + steps
                });
                call.check_reply_len().map_err(|_| CommandError::KeysTooLong)?;
                call.pace.spend(steps).await;
            }
        }
        call.write_head(|reply| reply.array(count));
        Ok(())
    })?;
    // The task looks up keys as it runs, so no write may be applied until it finishes.
    reader.needs_keyspace();
    Ok(())
}

/// `CLUSTER COUNTKEYSINSLOT slot`. As in Redis, expired keys count until they are removed.
pub(crate) fn slot_count(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [_, slot] = args else { return Err(CommandError::Arity("cluster|countkeysinslot")) };
    let slot = parse_i64(slot).ok_or(CommandError::NotInteger)?;
    let slot = checked_slot(slot).ok_or(CommandError::Slot)?;
    reply.integer(reader.store().slot_len_in(reader.database, slot) as i64);
    Ok(())
}

/// `CLUSTER GETKEYSINSLOT slot count`: up to `count` keys of the slot, sorted. They are the first ones in byte order,
/// except that from level 7 on those of a slot with more than 65,536 keys are chosen by their hashes.
pub(crate) fn slot_keys(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [_, slot, count] = args else { return Err(CommandError::Arity("cluster|getkeysinslot")) };
    let slot = parse_i64(slot).ok_or(CommandError::NotInteger)?;
    let count = parse_i64(count).ok_or(CommandError::NotInteger)?;
    let count = usize::try_from(count).map_err(|_| CommandError::SlotOrCount)?;
    let slot = checked_slot(slot).ok_or(CommandError::SlotOrCount)?;
    let keys = reader.store().slot_keys_in(reader.database, slot, count)?;
    if REPLY_BYTES_MAX < keys.iter().map(|key| key.len() + REPLY_KEY_BYTES).sum() {
        return Err(CommandError::KeysTooLong);
    }
    write_keys(&keys, reply);
    Ok(())
}

/// The RESP framing bytes that are counted for one key in a reply.
const REPLY_KEY_BYTES: usize = "$65535\r\n\r\n".len();

fn checked_slot(slot: i64) -> Option<u16> {
    u16::try_from(slot).ok().filter(|slot| *slot < SLOTS)
}

fn write_keys(keys: &[impl AsRef<[u8]>], reply: &mut ReplyWriter<'_>) {
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bulk(key.as_ref()));
}

/// Returns the steps of work to compile a pattern. Each range in a class, such as `a-z`, is tested against all 256
/// bytes.
pub(crate) fn compile_steps(pattern: &[u8]) -> usize {
    let ranges =
        if pattern.contains(&b'[') { pattern.iter().filter(|byte| **byte == b'-').count() } else { 0 };
    (pattern.len() + 256 * ranges) / PARSED_BYTES_PER_STEP
}

/// The MATCH and TYPE filters of SCAN and KEYS.
struct Filter<'a> {
    glob: Option<Glob>,
    type_name: Option<&'a [u8]>,
    /// Steps of work that the pattern took to compile.
    compile_steps: usize,
}

impl<'a> Filter<'a> {
    fn new(pattern: Option<&[u8]>, type_name: Option<&'a [u8]>) -> Self {
        Self { glob: pattern.map(Glob::new), type_name, compile_steps: pattern.map_or(0, compile_steps) }
    }

    /// Whether a key is live and passes the filters. Adds the work of matching it to `steps`.
    fn takes(&self, record: Record<'_>, reader: &Reader<'_>, steps: &mut usize) -> bool {
        !reader.hides(record)
            && self
                .type_name
                .is_none_or(|name| name.eq_ignore_ascii_case(record.kind().type_name().as_bytes()))
            && self.glob.as_ref().is_none_or(|glob| {
                let mut progress = GlobProgress::default();
                let is_match = glob.resume(record.key(), &mut progress, usize::MAX);
                *steps += progress.comparisons() / PARSED_BYTES_PER_STEP;
                is_match == Some(true)
            })
            // This comes last, because a transaction may remove only the keys that it has asked for.
            && !record.is_expired(reader.time_of_unnamed(record))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringfort_resp::reply::{Value, parse};
    use ringfort_resp::{Command, Protocol, Rules, level};

    use super::*;
    use crate::Store;
    use crate::commands::testing::{Session, apply};

    /// Runs one SCAN, and returns the next cursor and the keys.
    fn call(store: &Store, now_ms: u64, cursor: u64, options: &[&str]) -> (u64, Vec<Vec<u8>>) {
        let cursor = cursor.to_string();
        let args: Vec<&[u8]> =
            std::iter::once(cursor.as_bytes()).chain(options.iter().map(|o| o.as_bytes())).collect();
        let (mut out, mut expired) = (Vec::new(), Vec::new());
        let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
        store.read(now_ms, Command::Scan, &args, &mut reply, &mut expired);
        assert_eq!(expired, []);
        let (Value::Array(parts), _) = parse(&out).unwrap().unwrap() else {
            panic!("{}", out.escape_ascii())
        };
        let next = str::from_utf8(parts[0].as_bytes().unwrap()).unwrap().parse().unwrap();
        let keys = parts[1].elements().unwrap().iter().map(|key| key.as_bytes().unwrap().to_vec());
        (next, keys.collect())
    }

    /// Runs a full scan. Returns all keys, including any duplicates, and the number of calls.
    fn scan_all(session: &Session, options: &[&str]) -> (Vec<Vec<u8>>, usize) {
        let (mut cursor, mut all, mut calls) = (0, Vec::new(), 0);
        loop {
            let (next, keys) = call(&session.store, session.now_ms, cursor, options);
            all.extend(keys);
            calls += 1;
            assert!(next == 0 || cursor < next, "the cursor moves on");
            cursor = next;
            if next == 0 {
                return (all, calls);
            }
        }
    }

    fn filled(keys: impl Iterator<Item = String>) -> Session {
        let mut session = Session::new();
        keys.for_each(|key| apply(&mut session.store, Command::Set, &[key.as_bytes(), b"v"]));
        session
    }

    #[test]
    fn a_scan_returns_each_key_once() {
        for count in ["1", "7", "100", "1000000", "9223372036854775807"] {
            let session = filled((0..500).map(|i| format!("k{i}")));
            let (keys, calls) = scan_all(&session, &["COUNT", count]);
            assert_eq!(keys.len(), 500);
            assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), 500);
            let count: usize = count.parse().unwrap();
            assert!(calls <= 500 / count + 1, "{calls} calls of COUNT {count}");
        }
    }

    #[test]
    fn a_large_slot_is_cut_by_hash() {
        let session = filled((0..20_000).map(|i| format!("{{t}}{i}")).chain((0..50).map(|i| i.to_string())));
        let (keys, calls) = scan_all(&session, &["COUNT", "10"]);
        assert_eq!((keys.len(), keys.iter().collect::<BTreeSet<_>>().len()), (20_050, 20_050));
        assert!((2005..=2006).contains(&calls), "{calls} calls");
        let (_, calls) = scan_all(&session, &["COUNT", "1000"]);
        assert!(calls <= 22, "{calls} calls");
    }

    #[test]
    fn keys_that_share_a_short_cursor_come_in_one_batch() {
        let format = CursorFormat::SHORT;
        let start_of = |key: &str| format.shared_with(Cursor::position_of(hash_key(key.as_bytes()))).start;
        let mut all: Vec<_> =
            (0..20_000).map(|i| format!("{{t}}{i}")).map(|key| (start_of(&key), key)).collect();
        all.sort();
        let pairs: Vec<_> = all.chunk_by(|a, b| a.0 == b.0).filter(|shared| shared.len() == 2).collect();
        assert!(pairs.len() > 1);
        let mut session = filled(pairs.concat().into_iter().map(|(_, key)| key));
        let mut sent = 0;
        for _ in &pairs {
            let cursor = format.decode(Cursor::from_number(sent).unwrap()).unwrap();
            let (next, keys) = call(&session.store, session.now_ms, cursor.number(), &["COUNT", "1"]);
            sent = format.encode(next);
            assert!(keys.len() == 2 && sent < 10_u64.pow(12), "{sent} after {keys:?}");
        }
        session.store.set_rules(Rules::at(level::BOUNDS - 1));
        assert_eq!(scan_all(&session, &["COUNT", "1"]).1, 2 * pairs.len() + 1);
    }

    #[test]
    fn a_logged_scan_obeys_count_in_a_large_slot_from_its_level_on() {
        let mut session = Session::of_tag();
        (0..1024)
            .for_each(|i| apply(&mut session.store, Command::Set, &[format!("{{t}}{i}").as_bytes(), b"v"]));
        let line = format!("SCAN {} COUNT 1", Cursor::slot_start(session.store.first_slot()).number());
        assert!(session.run(&line).contains("|*1|"));
        session.store.set_rules(Rules::at(level::BOUNDS - 1));
        assert!(session.run(&line).contains("|*4|"));
    }

    #[test]
    fn the_cursor_of_an_unsharded_database_is_a_position() {
        for (database, slot) in [(16, 0), (17, 1365), (31, 16383)] {
            let mut session = Session { store: Store::new(slot, slot), ..Session::new() };
            session.store.select(database);
            (0..95)
                .for_each(|i| apply(&mut session.store, Command::Set, &[format!("k{i}").as_bytes(), b"v"]));
            let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
            for call in 0..10 {
                let reply = session.run(&format!("SCAN {cursor} COUNT 10"));
                let lines: Vec<_> = reply.split('|').collect();
                seen.extend(lines.iter().filter(|line| line.starts_with('k')).map(|key| (*key).to_owned()));
                cursor = lines[2].to_owned();
                assert_eq!((lines[3], cursor == "0"), if call < 9 { ("*10", false) } else { ("*5", true) });
                assert!(cursor.len() <= 12, "{cursor}");
            }
            assert_eq!(seen.len(), 95);
            assert_eq!(session.run(&format!("SCAN {}", 1_u64 << 39)), "*2|$1|0|*0");
        }
    }

    #[test]
    fn keys_that_stay_are_found_whatever_happens_to_others() {
        let mut session =
            filled((0..400).map(|i| format!("stay{i}")).chain((0..2000).map(|i| format!("{{t}}{i}"))));
        let (mut cursor, mut seen, mut step) = (0, BTreeSet::new(), 0);
        loop {
            let (next, keys) = call(&session.store, session.now_ms, cursor, &["COUNT", "10"]);
            seen.extend(keys);
            // Between calls, the tables grow and shrink, and now and then the store is restored from a snapshot.
            for i in 0..20 {
                let (new, old) = (step * 20 + i, step / 2 * 20 + i);
                apply(&mut session.store, Command::Set, &[format!("{{t}}new{new}").as_bytes(), b"v"]);
                apply(&mut session.store, Command::Del, &[format!("{{t}}new{old}").as_bytes()]);
            }
            if step % 20 == 0 {
                session.store.snapshot_begin(Rules::at(3));
                let mut bytes = Vec::new();
                while !session.store.snapshot_next(1 << 16, &mut bytes) {}
                let mut restorer = Store::restorer(0, SLOTS - 1, Rules::at(3));
                restorer.push(&bytes).unwrap();
                session.store = restorer.finish().unwrap();
            }
            step += 1;
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        assert!((0..400).all(|i| seen.contains(format!("stay{i}").as_bytes())));
        assert!((0..2000).all(|i| seen.contains(format!("{{t}}{i}").as_bytes())));
    }

    #[test]
    fn a_partition_ends_where_the_next_begins() {
        let mut store = Store::new(1024, 2047);
        let key = (0..).map(|i| i.to_string()).find(|key| store.place(key.as_bytes()).is_ok()).unwrap();
        apply(&mut store, Command::Set, &[key.as_bytes(), b"v"]);
        let start = Cursor::slot_start(1024).number();
        let next = Cursor::slot_start(2048).number();
        assert_eq!(call(&store, 1, start, &[]), (next, vec![key.clone().into_bytes()]));
        assert_eq!(call(&store, 1, next - 1, &[]), (next, vec![]));
        assert_eq!(call(&store, 1, u64::MAX, &[]), (0, vec![]));
        let mut reply = Vec::new();
        store.read(
            1,
            Command::Scan,
            &[b"0"],
            &mut ReplyWriter::new(&mut reply, Protocol::Resp2),
            &mut Vec::new(),
        );
        assert_eq!(reply, b"-ERR key belongs to another partition\r\n");
    }

    #[test]
    fn filters_leave_out_what_does_not_match_or_is_expired() {
        let mut session = filled((0..40).map(|i| format!("k{i}")));
        session.run("SET k1 v PX 5");
        session.now_ms += 5;
        let (mut keys, _) = scan_all(&session, &["MATCH", "k1*", "COUNT", "100"]);
        keys.sort();
        assert_eq!(keys.len(), 10);
        assert_eq!(keys[0], b"k10");
        assert_eq!(scan_all(&session, &["TYPE", "String"]).0.len(), 39);
        assert_eq!(scan_all(&session, &["TYPE", "list"]).0.len(), 0);
        assert_eq!(session.read("KEYS k1*").0.split('|').count(), 1 + 2 * 10);
        assert_eq!(session.read("KEYS k").0, "*0");
        assert_eq!(session.read("KEYS k39").0, "*1|$3|k39");
    }

    #[test]
    fn a_batch_of_long_keys_ends_early() {
        let session = filled((0..100).map(|i| format!("{{t}}{i:060000}")));
        let (next, keys) = call(&session.store, session.now_ms, 0, &["COUNT", "1000"]);
        assert_ne!(next, 0);
        assert!((17..20).contains(&keys.len()), "{}", keys.len());
        assert_eq!(scan_all(&session, &["COUNT", "1000"]).0.len(), 100);
    }

    #[test]
    fn slots_are_counted_and_listed() {
        let session = filled(["{t}b", "{t}a", "{t}c", "x"].map(String::from).into_iter());
        let read = |command, args: &[&[u8]]| {
            let mut out = Vec::new();
            let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
            session.store.read(session.now_ms, command, args, &mut reply, &mut Vec::new());
            String::from_utf8(out).unwrap()
        };
        let slot = ringfort_testing::slot_of(b"t").0.to_string();
        let slot = slot.as_bytes();
        assert_eq!(read(Command::SlotCount, &[b"", slot]), ":3\r\n");
        assert_eq!(read(Command::SlotKeys, &[b"", slot, b"2"]), "*2\r\n$4\r\n{t}a\r\n$4\r\n{t}b\r\n");
        assert_eq!(read(Command::SlotKeys, &[b"", slot, b"0"]), "*0\r\n");
        assert_eq!(read(Command::SlotCount, &[b"", b"16384"]), "-ERR Invalid slot\r\n");
        assert_eq!(read(Command::SlotKeys, &[b"", slot, b"-1"]), "-ERR Invalid slot or number of keys\r\n");
    }
}
