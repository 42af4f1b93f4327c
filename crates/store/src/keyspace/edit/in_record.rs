//! Changing a compact collection in its record's own allocation. A change then moves only the bytes behind it, or copies
//! the record once if it grows.
//!
//! The allocation is taken out of the table for the duration of one change, and the record keeps its key with an empty
//! value. Afterwards the allocation returns, or the record is replaced or removed like any other.
//!
//! # Invariants
//! A record ends up with the same body, and an allocation of the same size class, as if it had been written from a copy.

use crate::{
    Store,
    keyspace::{KeyPlace, databases::Totals, slots::RecordPosition},
    record::{
        Content, Kind,
        arena::{BODY_BYTES_MAX, DefragMode},
        packed::size_class,
    },
    task::{BYTES_PER_STEP, WRITE},
    types::compact::RunBuf,
};

impl Store {
    /// Takes the collection out of a boxed record. The undo log must not be recording.
    #[inline(never)]
    pub(super) fn take_run(&mut self, place: KeyPlace, at: RecordPosition) -> RunBuf {
        self.before_write(place);
        let stripe = self.databases.open(place);
        let whole = Totals::of(stripe.tables.record(at));
        let body = stripe.tables.take_boxed(at).expect("the record is boxed");
        let emptied = stripe.tables.record(at);
        let start = emptied.body().len();
        stripe.recount(&mut self.totals, whole, Totals::of(emptied));
        RunBuf::in_body(body.into_vec(), start)
    }

    /// Makes `run` the value of the record that [`Store::take_run`] has emptied.
    #[inline(never)]
    pub(super) fn return_run(
        &mut self,
        place: KeyPlace,
        at: RecordPosition,
        key: &[u8],
        (kind, run): (Kind, RunBuf),
    ) {
        let stripe = self.databases.open(place);
        let emptied = stripe.tables.record(at);
        let (mark, expires_at_ms) = (emptied.mark(), emptied.expires_at_ms());
        let content =
            Content { name: place.name(key), kind, is_large: false, value: run.as_bytes(), expires_at_ms };
        let len = content.body_len();
        // The header depends on the kind and on the value's length.
        let has_same_header = emptied.kind() == kind && run.body_len() == Some(len);
        // An allocator need not free anything when an allocation shrinks, so a body that has shrunk enough must move.
        let is_tight = len > BODY_BYTES_MAX && size_class(len) == size_class(run.capacity());
        let totals = Totals::of_key(content.logical_bytes(), expires_at_ms, kind == Kind::Lock);
        stripe.recount(&mut self.totals, Totals::of(emptied), totals);
        if has_same_header && is_tight {
            stripe.tables.return_boxed(at, run.into_memory());
        } else {
            stripe.tables.replace(at, mark, content);
        }
    }

    /// Does for a collection that was changed in its record what [`Store::put_at`] does besides writing the record. The
    /// work must be equal, because other replicas may edit a copy.
    #[inline(never)]
    pub(super) fn count_change(&mut self, place: KeyPlace, key: &[u8]) {
        // The record may have moved into the arena.
        let record = self.find(place, key).expect("its key is the same");
        self.count_work(WRITE + record.stored().len() / BYTES_PER_STEP);
        self.count_use(record);
        self.changes.push_written(place.name(key));
        self.databases.open(place).tables.defrag(DefragMode::Busy);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use crate::{Store, Thresholds, commands::testing::Session, record::Name};

    const KEY: &str = "{t}";

    /// Commands for each type. `M` stands for a member, `V` for a value and `N` for a small number. The first command
    /// fills the collection, and is repeated at the start.
    const COMMANDS: [&[&str]; 5] = [
        &[
            "HSET K M V M V",
            "HSET K M V",
            "HSETNX K M V",
            "HINCRBY K M N",
            "HDEL K M M",
            "HEXPIRE K 99 FIELDS 1 M",
        ],
        &[
            "RPUSH K V V",
            "LPUSH K V",
            "LPOP K N",
            "RPOP K",
            "LSET K N V",
            "LREM K 0 V",
            "LTRIM K 1 -2",
            "RPOPLPUSH K K",
        ],
        &[
            "ZADD K N M N M",
            "ZADD K GT N M",
            "ZINCRBY K N M",
            "ZREM K M",
            "ZPOPMIN K N",
            "ZREMRANGEBYRANK K N N",
        ],
        &["SADD K M M", "SADD K M", "SREM K M M", "SPOP K", "SPOP K N", "SPOP K 999"],
        &["SADD K I I I I I I I I I I I I", "SADD K I", "SREM K I", "SPOP K N", "SADD K M"],
    ];

    fn line(pattern: &str, mut number: u64, value_len_max: u64) -> String {
        let word = |word| {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let n = number >> 33;
            match word {
                "K" => KEY.into(),
                "M" => format!("member-{:040}", n % 60),
                "V" => "v".repeat((1 + n % 8 * value_len_max / 8) as usize),
                "N" => (n % 9).to_string(),
                "I" => (n << 20).to_string(),
                _ => word.to_string(),
            }
        };
        pattern.split(' ').map(word).collect::<Vec<_>>().join(" ")
    }

    /// All that a replica can tell about the key, down to the bytes of its record.
    fn observe(store: &mut Store) -> impl PartialEq + core::fmt::Debug + use<> {
        let record = store.record_of(Name::of_first(KEY.as_bytes())).filter(|record| !record.is_large());
        let record = record.map(|record| (record.body().to_vec(), record.is_boxed(), record.mark()));
        (record, store.digest(), store.logical_bytes(), store.work(), store.take_changes())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 60, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// An open undo log makes a store edit copies, so the second store is the reference. The longest values take
        /// records past 4 KiB, where their header changes, and past 64 KiB, where they become shareable.
        #[test]
        fn editing_in_the_record_equals_editing_a_copy(
            commands in prop::sample::select(&COMMANDS[..]),
            value_len_max in prop::sample::select(&[64, 250, 4000][..]),
            steps in prop::collection::vec((0_usize..16, any::<u64>()), 60),
        ) {
            let [mut in_record, mut copying] = [Session::of_tag(), Session::of_tag()];
            for session in [&mut in_record, &mut copying] {
                session.store.set_thresholds(Thresholds { hash_value_bytes: 4000, ..Thresholds::default() });
                session.store.record_changes(u16::MAX);
            }
            for (choice, number) in (0..24).map(|n| (0, n)).chain(steps) {
                let pattern = match choice {
                    14 => "EXPIRE K 100",
                    15 => "PERSIST K",
                    _ => commands[choice % commands.len()],
                };
                let line = line(pattern, number, value_len_max);
                copying.store.undo_begin();
                let expected = copying.run(&line);
                copying.store.undo_commit();
                prop_assert_eq!(in_record.run(&line), expected, "{}", pattern);
                prop_assert_eq!(observe(&mut in_record.store), observe(&mut copying.store), "{}", pattern);
            }
        }
    }

    fn with_boxed_list() -> Session {
        let mut session = Session::of_tag();
        session.run(&format!("RPUSH {KEY} a b {}", "v".repeat(2000)));
        session
    }

    #[test]
    fn a_record_stays_in_place_while_it_keeps_its_length() {
        let mut session = with_boxed_list();
        let address = |store: &Store| store.record_of(KEY.into()).unwrap().body().as_ptr();
        let before = address(&session.store);
        session.script("LSET {t} 0 x -> +OK\nLINDEX {t} 0 -> $1|x");
        assert_eq!(address(&session.store), before);
    }

    #[test]
    fn a_running_snapshot_keeps_the_old_value() {
        let mut session = with_boxed_list();
        let (slot, digest, mut bytes) = (session.store.first_slot(), session.store.digest(), Vec::new());
        session.store.snapshot_begin_at(3);
        session.script("LSET {t} 0 x -> +OK");
        while !session.store.snapshot_next(usize::MAX, &mut bytes) {}
        let mut restorer = Store::restorer_at(slot, slot, 3);
        restorer.push(&bytes).unwrap();
        assert_eq!(restorer.finish().unwrap().digest(), digest);
    }
}
