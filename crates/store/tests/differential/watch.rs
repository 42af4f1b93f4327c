//! Watches a key across each random command. The store must report a change exactly when Redis aborts the transaction.

use std::collections::BTreeSet;

use ringfort_resp::{Protocol, commands};
use ringfort_store::Name;

use super::{
    BATCH_LEN, Ours, Reference,
    generator::{Generator, VERSION, Words, fields::is_of_this_run, shown},
    number,
};

const COMMANDS_LEN: u64 = 30_000;
/// Write commands that the generator does not produce.
const NOT_SENT: [&str; 2] = ["delifeq", "restore"];

/// Write commands that WATCH does not notice, because they leave a stream's entries unchanged.
const NOT_SEEN: [&str; 6] = ["xack", "xautoclaim", "xclaim", "xnack", "xreadgroup", "xsetid"];

/// A command, and the key that is watched while it runs.
struct Case {
    words: Words,
    key: Vec<u8>,
    database: u8,
    has_changed: bool,
    /// Whether the command added to a sorted set and changed its encoding, which counts as a change
    /// (docs/use/transactions.md#watch).
    is_converted: bool,
    /// Whether the key is absent before and after the command.
    stays_absent: bool,
}

#[test]
fn watched_keys_change_when_they_do_in_redis() {
    let Some(mut redis) = Reference::start(Protocol::Resp2) else { return };
    let seed = number("SEED").unwrap_or(20_261_225);
    let (mut generator, mut ours) = (Generator::alone(seed), Ours::new(Protocol::Resp2));
    let mut markers = BTreeSet::new();
    for _ in 0..number("COMMANDS").unwrap_or(COMMANDS_LEN) / BATCH_LEN as u64 {
        let (mut cases, mut sent) = (Vec::new(), Vec::new());
        for words in super::batch(&mut generator) {
            let selected = ours.database;
            let case = Case::run(words, &mut generator, &mut ours);
            sent.extend(case.for_redis(selected));
            cases.push(case);
        }
        redis.send(&sent);
        for case in cases {
            let [.., reply, _, exec] = [(); Case::SENT].map(|()| redis.reply());
            if case.has_changed && case.is_converted && reply == b":0\r\n" {
                continue;
            }
            // Up to Redis 7.4, SET with an expiry in the past stores the key first. Redis 8 skips that.
            if case.stays_absent
                && *VERSION >= (8, 0)
                && case.words[0].to_ascii_lowercase().starts_with(b"set")
            {
                continue;
            }
            assert_eq!(
                case.has_changed,
                exec == b"*-1\r\n",
                "SEED={seed}: {} in database {}, by {}-> {}",
                case.key.escape_ascii(),
                case.database,
                shown(&case.words),
                reply.escape_ascii()
            );
            markers.extend(case.has_changed.then(|| case.words[0].to_ascii_lowercase()));
        }
    }
    for spec in commands::all().iter().filter(|spec| spec.is_write && !NOT_SENT.contains(&spec.name)) {
        let has_changed = markers.contains(spec.name.as_bytes());
        assert!(
            !is_of_this_run(spec.name) || has_changed != NOT_SEEN.contains(&spec.name),
            "whether {} ever changed a watched key",
            spec.name
        );
    }
}

impl Case {
    /// Number of commands sent to Redis per case.
    const SENT: usize = 7;

    fn run(words: Words, generator: &mut Generator, ours: &mut Ours) -> Self {
        let keys: Vec<_> = words.iter().filter(|word| word.windows(4).any(|part| part == b"key:")).collect();
        let key = if keys.is_empty() { generator.key() } else { generator.one_of(&keys).clone() };
        let database = if generator.random(4) == 0 { generator.database() } else { ours.database };
        let adds = ["zadd", "geoadd"].iter().any(|name| words[0].eq_ignore_ascii_case(name.as_bytes()));
        let ask: Words = vec!["OBJECT".into(), "ENCODING".into(), key.clone()];
        let encoding = adds.then(|| ours.run(&ask, true));
        let name = Name { key: &key, database };
        ours.store.set_index(ours.applied);
        ours.store.track_names(&ringfort_store::Store::encode_tracked_names([name]), 0);
        let (index, existed) = (ours.applied, ours.store.exists_at(name, ours.now_ms));
        ours.store.set_index(index + 1);
        ours.run(&words, true);
        let has_changed = ours.store.has_changed(name, index, existed, ours.now_ms);
        let is_converted = encoding.is_some_and(|before| before != ours.run(&ask, true));
        let stays_absent = !existed && !ours.store.exists_at(name, ours.now_ms);
        Self { words, key, database, has_changed, is_converted, stays_absent }
    }

    fn for_redis(&self, selected: u8) -> [Words; Self::SENT] {
        let select = |database: u8| vec!["SELECT".into(), database.to_string().into_bytes()];
        [
            select(self.database),
            // Removes the key if it has expired.
            vec!["EXISTS".into(), self.key.clone()],
            vec!["WATCH".into(), self.key.clone()],
            select(selected),
            self.words.clone(),
            vec!["MULTI".into()],
            vec!["EXEC".into()],
        ]
    }
}
