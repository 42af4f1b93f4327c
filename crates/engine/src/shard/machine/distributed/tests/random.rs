//! Random transactions have the same replies and leave the same keys whether they are tried and run, or are one plain EXEC.

use super::overlays::{Series, joined, scan_all};
use super::*;
use crate::shard::machine::next_seed;
use ringfort_store::Thresholds;

/// `K` stands for a key of any type, `S`, `H`, `E`, `L`, `Z` and `X` for a key of one type, and `N` for a small number.
const COMMANDS: &str = "SET S N; SET S N PX N; SET K N KEEPTTL GET; GET K; INCR S; APPEND S N; SETRANGE S N x; GETDEL S; \
    GETEX S PX N; MSET S N S N; MSETNX S N K N; SETBIT S N 1; BITOP XOR S S S; BITFIELD S INCRBY u4 N N; PFADD S N; DEL K K; \
    EXISTS K; PEXPIRE K N; PERSIST K; PTTL K; RENAME K K; COPY K K REPLACE; MOVE K 1; OBJECT ENCODING E; \
    HSET H N N N N N N; HSET H N N N N N N; HDEL H N; HINCRBY H N N; HPEXPIRE H N FIELDS 2 N N; HPERSIST H FIELDS 1 N; \
    HGETALL H; HRANDFIELD H N; HGETDEL H FIELDS 1 N; SADD E N N N N; SADD E a N b N; SPOP E; SPOP E 2; SRANDMEMBER E; \
    SMOVE E E N; SUNIONSTORE E E E; SDIFFSTORE E E K; SORT E ALPHA STORE L; RPUSH L N N N; LPOP L; LMOVE L L LEFT RIGHT; \
    LREM L 0 N; BLPOP L L 0; LSET L N x; ZADD Z N N N N N N; ZINCRBY Z N N; ZPOPMIN Z; ZUNIONSTORE Z 2 Z E; ZRANDMEMBER Z N; \
    XADD X * N N; XTRIM X MAXLEN N; XGROUP CREATE X g 0 MKSTREAM; XREADGROUP GROUP g N COUNT 1 STREAMS X >; \
    XREADGROUP GROUP g N STREAMS X X > >; XAUTOCLAIM X g N N 0; XINFO STREAM X FULL; \
    EVAL redis.call('sadd',KEYS[1],math.random(9))~return~redis.call('spop',KEYS[1]) 1 E; \
    EVAL redis.pcall('incr',KEYS[1])~return~redis.call('hset',KEYS[1],redis.call('time')[2],1) 1 K";

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = next_seed(self.0);
        (self.0 >> 33) as usize % end
    }

    fn command(&mut self, templates: &[&str]) -> String {
        let words = templates[self.below(templates.len())].split(' ').map(|word| {
            let kind = if word == "K" { ["S", "H", "E", "L", "Z", "X"][self.below(6)] } else { word };
            match kind {
                "S" | "H" | "E" | "L" | "Z" | "X" => format!("{{{}}}{kind}", ["f", "b"][self.below(2)]),
                "N" => (1 + self.below(9)).to_string(),
                _ => word.to_owned(),
            }
        });
        words.collect::<Vec<_>>().join(" ")
    }
}

/// A partition whose small thresholds let collections change their encoding.
fn with_small_thresholds(steps: usize) -> Partition {
    let thresholds = Thresholds {
        hash_entries: 3,
        set_integers: 3,
        set_entries: 3,
        sorted_set_entries: 3,
        ..Thresholds::default()
    };
    let mut p = Partition::in_slices(steps).without_follower();
    p.set_limit(MemoryLimit { thresholds, ..MemoryLimit::default() });
    p
}

#[test]
fn trying_and_running_equals_one_exec() {
    let templates: Vec<_> = COMMANDS.split("; ").collect();
    for (seed, steps) in (0..9).zip([1, 5, 2048].into_iter().cycle()) {
        let random = &mut Random(seed);
        let [mut plain, mut tried] = [2048, steps].map(with_small_thresholds);
        for id in 0..40 {
            let texts: Vec<_> = (0..1 + random.below(8)).map(|_| random.command(&templates)).collect();
            let exec = exec(&[], &texts);
            plain.now_ms = tried.now_ms + random.below(3) as u64;
            tried.now_ms = plain.now_ms;
            let expected = plain.send(&exec);
            // This is the seed that the plain EXEC has derived from its entry.
            let exec_seed = next_seed(plain.index).swap_bytes();
            tried.send(&hold(id, "f b"));
            let answer = tried.try_exec(id, exec_seed, &exec);
            assert_eq!(shown(&answer), expected, "seed {seed}: {texts:?}");
            tried.now_ms += random.below(3) as u64;
            if random.below(2) == 0 {
                tried.expire();
            }
            tried.send(&run(id, &writes_of(&answer, &queued(&texts))));
            assert_eq!(tried.leader.differing_writes(), 0, "seed {seed}: {texts:?}");
            // The reads of a plain EXEC delete the expired keys that they find, so the keys are equal only without those.
            if random.below(3) == 0 {
                plain.now_ms = tried.now_ms;
                plain.expire();
                tried.expire();
                assert_eq!(
                    tried.leader.store().digest(),
                    plain.leader.store().digest(),
                    "seed {seed}: {texts:?}"
                );
            }
        }
        tried.leader.store().check_invariants();
    }
}

#[test]
fn trying_one_by_one_on_an_overlay_equals_executing_one_by_one() {
    let scan = scan_all();
    // TIME differs between two executions, and only a `Run` moves it on.
    let mut templates: Vec<_> =
        COMMANDS.split("; ").filter(|template| !template.contains("'time'")).collect();
    templates.extend([
        "KEYS *",
        &scan,
        "MOVE K 0",
        "COPY K K DB 1",
        "SETRANGE S 70000 N",
        "STRLEN S",
        "OBJECT ENCODING K",
    ]);
    templates.extend(["SORT E BY {f}* GET {f}* ALPHA", "HPTTL H FIELDS 2 N N", "XPENDING X g"]);
    for (seed, steps) in (0..9).zip([1, 5, 2048].into_iter().cycle()) {
        let random = &mut Random(seed);
        let [mut plain, mut tried] = [2048, steps].map(with_small_thresholds);
        for id in 0..8 {
            plain.now_ms = tried.now_ms;
            let mut series = Series::begin(&mut tried, id, "f b");
            for _ in 0..random.below(60) {
                let texts: Vec<_> = (0..1 + random.below(2))
                    .map(|_| (u8::from(random.below(5) == 0), random.command(&templates)))
                    .collect();
                let commands = joined(texts.iter().map(|(database, text)| in_database(*database, text)));
                let expected = plain.send(&encode(Command::Exec, &[&[], &commands[..]]));
                let (exec_seed, digest) = (next_seed(plain.index).swap_bytes(), tried.leader.digest());
                assert_eq!(
                    series.keep_encoded(&mut tried, exec_seed, &commands),
                    expected,
                    "seed {seed}: {texts:?}"
                );
                assert_eq!(tried.leader.digest(), digest, "seed {seed}: {texts:?}");
                if random.below(10) == 0 {
                    tried.now_ms += 1;
                    tried.expire();
                }
            }
            tried.send(&run(id, &series.writes));
            assert_eq!(tried.leader.differing_writes(), 0, "seed {seed}");
            plain.now_ms = tried.now_ms;
            plain.expire();
            tried.expire();
            assert_eq!(tried.leader.store().digest(), plain.leader.store().digest(), "seed {seed}");
            tried.now_ms += random.below(4) as u64;
        }
        tried.leader.store().check_invariants();
    }
}
