//! RANDOMKEY: a partition's share of it in a sharded database, and the whole command in an unsharded one.

use ringfort_resp::ReplyWriter;
use ringfort_resp::scan::Cursor;
use ringfort_ring::unsharded_slot;

use super::scan::{SEGMENT_STEPS, fetch_steps, first_of_slot};
use crate::{commands::Done, error::CommandError, keyspace::Reader, record::hash_key};

/// Maximum number of draws with which a share of RANDOMKEY tries to find a key that has not expired.
const RANDOM_TRIES: usize = 100;

/// Number of neighbouring keys among which RANDOMKEY chooses in an unsharded database. The first key after a random
/// position alone would be a biased choice: its chance is the gap between its hash and the one before it.
const CANDIDATES: usize = 16;

/// `RANDOMKEY` in an unsharded database, or `RANDOMKEY seed` for a partition's share.
pub(crate) fn random_key(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    reader.store().slots_of(reader.database)?;
    match (args, reader.store().implied_tags().only_slot(reader.database)) {
        ([], Some(slot)) => of_slot(reader, slot.0, reply),
        ([seed], _) if unsharded_slot(reader.database).is_none() => share(reader, seed, reply),
        _ => Err(CommandError::Arity("randomkey")),
    }
}

/// Replies with one of the first live keys at or after a random position, wrapping around, or nil if there is none.
///
/// Transactions and scripts run this on every replica, so it goes by the order of hashes and not by the table's layout.
fn of_slot(reader: &mut Reader<'_>, slot: u16, reply: &mut ReplyWriter<'_>) -> Done {
    let random = hash_key(&reader.random().to_le_bytes());
    let (first, len) = (Cursor::position_of(random), reader.keys_len());
    reader.walk(&[], &[], reply, async move |inputs, call| {
        let (mut start, mut unseen, mut candidates) = (first, len, Vec::new());
        // Any number of keys may have expired without being removed, so the search must be able to pause.
        while unseen != 0 && candidates.len() < CANDIDATES {
            let steps = inputs.look(|reader| {
                let found = first_of_slot(reader, slot, start, CANDIDATES);
                start = found.get(CANDIDATES - 1).map_or(0, |(last, _)| last + 1);
                let records = found.iter().take(unseen).map(|(_, record)| record);
                let live = records.filter(|record| !reader.hides(**record));
                candidates.extend(live.map(|record| record.key().to_vec()));
                unseen = unseen.saturating_sub(found.len());
                fetch_steps(reader, slot, &found)
            });
            call.pace.spend(steps).await;
        }
        // The position took the high bits of the random number, so the choice takes its low bits.
        match usize::from(random as u16).checked_rem(candidates.len()) {
            Some(chosen) => call.reply.bulk(&candidates[chosen]),
            None => call.reply.null(),
        }
        Ok(())
    })?;
    reader.needs_keyspace();
    Ok(())
}

/// Executes one partition's share of RANDOMKEY, with a random `seed` of 8 bytes.
///
/// Replies with the partition's key count, which is needed to join the replies of all partitions, and a uniformly
/// chosen key. Replies 0 and nil if it finds no live key. It draws a position in the hash tables, whose layout differs
/// between replicas, so it is only for reads outside the log.
fn share(reader: &Reader<'_>, seed: &[u8], reply: &mut ReplyWriter<'_>) -> Done {
    let mut state = u64::from_le_bytes(seed.try_into().map_err(|_| CommandError::Syntax)?);
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize
    };
    let (database, len) = (reader.store().databases().get(reader.database), reader.keys_len());
    reader.store().count_work(SEGMENT_STEPS / 4);
    let found = (0..RANDOM_TRIES).find_map(|_| {
        let record = database?.random_near(random().checked_rem(len)?, &mut random)?;
        (!reader.hides(record) && !record.is_expired(reader.time_of_unnamed(record))).then(|| record.key())
    });
    reply.array(2);
    reply.integer(if found.is_some() { len as i64 } else { 0 });
    match found {
        Some(key) => reply.bulk(key),
        None => reply.null(),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ringfort_resp::reply::{Value, parse};
    use ringfort_resp::{Command, Protocol};

    use super::*;
    use crate::Store;
    use crate::commands::testing::{Session, apply};

    fn filled(database: u8, keys: impl Iterator<Item = String>) -> Session {
        let mut session =
            Session { store: Store::new(0, if database == 16 { 0 } else { 16383 }), ..Session::new() };
        session.store.select(database);
        keys.for_each(|key| apply(&mut session.store, Command::Set, &[key.as_bytes(), b"v"]));
        session
    }

    #[test]
    fn each_key_is_as_random_as_any_other() {
        let mut session = filled(0, (0..5).map(|i| format!("{{t}}{i}")).chain((0..5).map(|i| i.to_string())));
        session.run("SET gone v PX 1");
        session.now_ms += 1;
        let mut counts = BTreeMap::new();
        let mut random = 7_u64;
        for _ in 0..2000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let mut out = Vec::new();
            let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
            session.store.read(
                session.now_ms,
                Command::RandomKey,
                &[&(random >> 8).to_le_bytes()],
                &mut reply,
                &mut Vec::new(),
            );
            let (value, _) = parse(&out).unwrap().unwrap();
            let [Value::Integer(11), Value::Bulk(key)] = value.elements().unwrap() else {
                panic!("{value:?}")
            };
            *counts.entry(key.clone()).or_insert(0) += 1;
        }
        assert_eq!(counts.len(), 10);
        assert!(counts.values().all(|n| (130..270).contains(n)), "{counts:?}");
        session.run("FLUSHALL");
        let mut out = Vec::new();
        let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
        session.store.read(session.now_ms, Command::RandomKey, &[&[0; 8]], &mut reply, &mut Vec::new());
        assert_eq!(out, b"*2\r\n:0\r\n$-1\r\n");
    }

    #[test]
    fn an_unsharded_database_chooses_evenly_among_its_live_keys() {
        for len in [2, 40] {
            let mut session = filled(16, (0..len).map(|i| i.to_string()));
            session.run("SET gone v PX 1");
            session.now_ms += 1;
            let mut counts = BTreeMap::new();
            (0..50 * len).for_each(|_| *counts.entry(session.run("RANDOMKEY")).or_insert(0) += 1);
            assert_eq!(counts.len(), len);
            assert!(counts.values().all(|n| (15..110).contains(n)), "{counts:?}");
        }
    }

    #[test]
    fn a_live_key_is_found_among_any_number_of_expired_ones() {
        let mut session = filled(16, core::iter::empty());
        for i in 0..500 {
            apply(&mut session.store, Command::Set, &[i.to_string().as_bytes(), b"v", b"PX", b"1"]);
        }
        session.now_ms += 1;
        session.script("RANDOMKEY -> $-1\nSET live v -> +OK\nRANDOMKEY -> $4|live\nRANDOMKEY -> $4|live");
    }

    #[test]
    fn the_choice_in_the_log_does_not_depend_on_the_layout_of_the_table() {
        let mut one = filled(16, (0..100).map(|i| i.to_string()));
        let mut other = filled(16, (0..1000).rev().map(|i| i.to_string()));
        (100..1000).for_each(|i| apply(&mut other.store, Command::Del, &[i.to_string().as_bytes()]));
        // A read outside the log advances this replica's own random numbers.
        let context =
            crate::ReadContext { now_ms: other.now_ms, is_use: true, is_replica: false, steps: usize::MAX };
        let mut out = Vec::new();
        let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
        other.store.read_begin(16, &context, Command::RandomKey, &[], reply, &mut Vec::new());
        for _ in 0..20 {
            let before = [one.store.work(), other.store.work()];
            assert_eq!(one.run("RANDOMKEY"), other.run("RANDOMKEY"));
            assert_eq!(one.store.work() - before[0], other.store.work() - before[1]);
        }
    }
}
