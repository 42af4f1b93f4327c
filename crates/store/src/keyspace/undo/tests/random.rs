//! Runs random transactions on two replicas, which slice them differently and stop the undone ones at different points.
//! Both must always equal a model: a store without an undo log that applies only the committed transactions.

use ringfort_resp::{Protocol, ReplyWriter, Rules};

use super::{numbers, roll_back, split};
use crate::{
    ApplyContext, Change, ExpiredKey, MemoryLimit, Name, Policy, Store, Thresholds,
    commands::testing::{START_MS, Session},
    eviction::memory::next_random,
};

const DATABASES: u8 = 3;

/// In a command, a capital letter after `$` stands for a key: `S` of a string, `H` of a hash, `E` of a set, `L` of a list,
/// `Z` of a sorted set, `X` of a stream, and `K` for any of them. `$n` is a small number, `$t` a time to live, `$d` a
/// database, `$m` many numbers, and `$w` a word of 100 bytes.
const STRINGS: &str = "SET $S $n; SET $K $n PX $t; SET $S $w KEEPTTL; INCR $S; APPEND $S $w; SETRANGE $S $n ab; SETBIT $S $n 1; \
    BITFIELD $S INCRBY u8 $n 3 SET u4 90 $n; GETEX $S PX $t; GETDEL $S; MSET $S 1 $K 2; BITOP XOR $S $S $S; GET $S; \
    SETRANGE $S 2000 x; PFADD $S $n; INCRBYFLOAT $S 0.5; DELEX $K; DELEX $S IFNE $n; MSETEX 2 $S 1 $K 2 PX $t; \
    INCREX $S UBOUND $n PX $t ENX; INCREX $S PXAT 1; MSETEX 2 $S 1 $S $w KEEPTTL; MSETEX 2 $S 1 $S 2 PXAT 1";
const LONG_STRINGS: &str = "SETRANGE $S 66000 x; SETRANGE $S 66000 x; SETRANGE $S 65990 $w; SETRANGE $S $n $w; APPEND $S $w; \
    SETBIT $S $n 1; SETBIT $S 528900 1; BITFIELD $S INCRBY u8 $n 3 INCRBY i64 52790$n 1; PEXPIRE $S $t; PERSIST $S; SET $S v; \
    RENAME $S $S; SETRANGE $S 1 $m$m$m";
const COLLECTIONS: &str = "HSET $H $n $n; HSET $H $m; HDEL $H $n $n; HINCRBY $H $n 1; HPEXPIRE $H $t FIELDS 2 $n $n; \
    HPEXPIRE $H $t FIELDS 1 0; HPERSIST $H FIELDS 1 $n; HGETALL $H; SADD $E $n; SADD $E $w; SADD $E $m; SREM $E $m; SPOP $E $n; \
    SMOVE $E $E $n; SUNIONSTORE $K $E $E; SMEMBERS $E; RPUSH $L $m; LPUSH $L $w; LPOP $L $n; LTRIM $L 0 $n; LREM $L 0 $n; \
    LSET $L 0 $w; LMOVE $L $L LEFT RIGHT; SORT $L ALPHA STORE $K; ZADD $Z $n $n; ZADD $Z $m; ZPOPMIN $Z $n; \
    ZREMRANGEBYRANK $Z 1 -2; ZUNIONSTORE $Z 2 $Z $E; ZRANGE $Z 0 -1 WITHSCORES";
const STREAMS: &str = "XADD $X * f $w; XADD $X * f $n; XADD $X MAXLEN $n * f v; XGROUP CREATE $X g 0 MKSTREAM; \
    XREADGROUP GROUP g c$n COUNT 2 STREAMS $X >; XREADGROUP GROUP g c STREAMS $X $X 0 >; XAUTOCLAIM $X g c$n 0 -; \
    XREADGROUP GROUP g c CLAIM 0 COUNT 2 STREAMS $X >; XADD $X $n f v; XNACK $X g FAIL IDS 2 $n $n FORCE; \
    XACKDEL $X g IDS 2 $n $n; XDELEX $X DELREF IDS 2 $n $n; XADD $X DELREF MAXLEN 1 * f v; XTRIM $X MAXLEN 0 ACKED; \
    XGROUP DELCONSUMER $X g c$n; XGROUP DESTROY $X g; XGROUP SETID $X g 0; XTRIM $X MAXLEN 1; XINFO STREAM $X FULL";
/// Documents use the keys of hashes, and filters those of strings.
const MODULES: &str = "JSON.SET $H . [[$n],$n]; JSON.SET $H [1] $n; JSON.ARRAPPEND $H [0] $m; JSON.ARRPOP $H; JSON.DEL $H; \
    JSON.NUMINCRBY $H ..* 1; JSON.MSET $H . [[],1] $K . [$n]; JSON.GET $H; BF.ADD $S $n; BF.MADD $S $m; BF.CARD $S";
const LONG_FILTERS: &str = "BF.INSERT $S CAPACITY 50000 ITEMS $n; BF.INSERT $S CAPACITY 2 EXPANSION 25000 ITEMS $t $t; \
    BF.INSERT $S NOCREATE ITEMS $t; BF.INSERT $S NOCREATE ITEMS $m; PEXPIRE $S $t; RENAME $S $S; DEL $S; TYPE $S";
const KEYS: &str = "DEL $K $K; RENAME $K $K; COPY $K $K REPLACE; COPY $K $K DB $d REPLACE; MOVE $K $d; PEXPIRE $K $t; \
    PERSIST $K; EXISTS $K $K; OBJECT ENCODING $K; RANDOMKEY";
const WHOLE_DATABASES: &str = "FLUSHDB; SWAPDB $d $d; SWAPDB $d $d; FLUSHALL";

/// A command of a transaction.
#[derive(Debug)]
struct Op {
    database: u8,
    seed: u64,
    line: String,
}

/// Everything that a client or another replica can learn about a store.
#[derive(Debug, PartialEq)]
struct Observed {
    digest: u64,
    logical_bytes: u64,
    lens: Vec<[usize; 2]>,
    watch_versions: Vec<u8>,
    changes: Vec<Change>,
    due: Vec<ExpiredKey>,
    expired: [u64; 3],
}

/// A snapshot in progress: its output so far, and the digest that it must restore.
struct RunningSnapshot {
    bytes: Vec<u8>,
    digest: u64,
}

struct History {
    random: u64,
    commands: Vec<&'static str>,
    keys_per_type: u64,
    now_ms: u64,
    model: Store,
    /// The first one runs commands at once. The second one runs them in the smallest slices, and writes snapshots.
    replicas: [Store; 2],
    snapshot: Option<RunningSnapshot>,
}

impl History {
    fn new(seed: u64, commands: &[&'static str], keys_per_type: u64) -> Self {
        let keys: Vec<_> = "SHELZX".chars().map(|kind| format!("{{t}}{kind}0")).collect();
        let store = || {
            let mut store = Session::of_tag().store;
            let thresholds = Thresholds {
                hash_entries: 4,
                set_integers: 4,
                set_entries: 4,
                sorted_set_entries: 4,
                ..Thresholds::default()
            };
            let (quota_bytes, policy) = (1 << 40, Policy::AllKeysLru);
            store.set_limit(MemoryLimit { quota_bytes, policy, thresholds, ..MemoryLimit::default() });
            store.record_changes(u16::MAX);
            store.track();
            let names = (0..DATABASES)
                .flat_map(|database| keys.iter().map(move |key| Name { key: key.as_bytes(), database }));
            store.track_names(&Store::encode_tracked_names(names), START_MS);
            store
        };
        Self {
            random: seed,
            commands: commands.iter().flat_map(|lines| lines.split("; ")).collect(),
            keys_per_type,
            now_ms: START_MS,
            model: store(),
            replicas: [store(), store()],
            snapshot: None,
        }
    }

    fn below(&mut self, end: u64) -> u64 {
        next_random(&mut self.random) % end
    }

    fn op(&mut self) -> Op {
        let number = self.below(self.commands.len() as u64) as usize;
        let mut parts = self.commands[number].split('$');
        let mut line = parts.next().unwrap().to_owned();
        for part in parts {
            let (kind, rest) = part.split_at(1);
            line += &match kind {
                "n" => self.below(8).to_string(),
                "t" => (1 + self.below(60)).to_string(),
                "d" => self.below(DATABASES.into()).to_string(),
                "m" => numbers([6, 120, 900][self.below(21) as usize / 10]),
                "w" => format!("{:w<100}", self.below(8)),
                "K" => self.key(None),
                kind => self.key(Some(kind)),
            };
            line += rest;
        }
        let database = (self.below(8) as u8).saturating_sub(8 - DATABASES);
        Op { database, seed: self.below(u64::MAX), line }
    }

    fn key(&mut self, kind: Option<&str>) -> String {
        let any = ["S", "H", "E", "L", "Z", "X"][self.below(6) as usize];
        format!("{{t}}{}{}", kind.unwrap_or(any), self.below(self.keys_per_type))
    }

    fn run(mut self, transactions: u64) {
        for number in 0..transactions {
            self.now_ms += self.below(8);
            if self.snapshot.is_none() && self.below(2) == 0 {
                self.replicas[1].snapshot_begin(Rules::NEWEST);
                self.snapshot = Some(RunningSnapshot { bytes: Vec::new(), digest: self.model.digest() });
            }
            // Several transactions share a log entry, and with it the numbering of their changes.
            for store in self.replicas.iter_mut().chain([&mut self.model]) {
                store.set_index(1 + number / 2);
            }
            let ops: Vec<_> = (0..=self.below(14)).map(|_| self.op()).collect();
            self.replicas.iter_mut().for_each(Store::undo_begin);
            if self.below(2) == 0 {
                self.commit(&ops)
            } else {
                self.cut(&ops)
            }
            let expected = observe(&mut self.model, self.now_ms);
            for store in &mut self.replicas {
                store.check_invariants();
                assert!(observe(store, self.now_ms) == expected, "transaction {number}: {ops:?}");
            }
        }
    }

    fn commit(&mut self, ops: &[Op]) {
        for op in ops {
            let expected = execute(&mut self.model, op, self.now_ms, usize::MAX, usize::MAX);
            for (store, steps) in self.replicas.iter_mut().zip([usize::MAX, 1]) {
                assert_eq!(execute(store, op, self.now_ms, steps, usize::MAX), expected, "{op:?}");
            }
            assert_eq!(self.replicas[0].undo_bytes(), self.replicas[1].undo_bytes(), "{op:?}");
            self.between_slices();
        }
        self.replicas.iter_mut().for_each(Store::undo_commit);
    }

    /// Runs all commands on one replica, stops the other anywhere, also inside a command, and rolls both back.
    fn cut(&mut self, ops: &[Op]) {
        for op in ops {
            execute(&mut self.replicas[0], op, self.now_ms, usize::MAX, usize::MAX);
        }
        roll_back(&mut self.replicas[0], usize::MAX);
        let last = self.below(ops.len() as u64) as usize;
        for (number, op) in ops[..=last].iter().enumerate() {
            let slices_max = if number == last { self.below(20) as usize } else { usize::MAX };
            execute(&mut self.replicas[1], op, self.now_ms, 1, slices_max);
            self.between_slices();
        }
        while !self.replicas[1].undo_roll_back(1) {
            self.between_slices();
        }
    }

    /// Does what a worker may do while an undo log is open.
    fn between_slices(&mut self) {
        let (choice, store) = (self.below(24), &mut self.replicas[1]);
        assert_eq!(store.take_changes(), [], "no change leaves before the commit");
        store.reclaim(1);
        let Some(snapshot) = &mut self.snapshot else { return };
        if choice == 0 {
            store.snapshot_abort();
            self.snapshot = None;
        } else if choice < 6
            && store.snapshot_next(if choice == 1 { usize::MAX } else { 1 }, &mut snapshot.bytes)
        {
            let mut restorer = Store::restorer(store.first_slot(), store.last_slot(), Rules::NEWEST);
            restorer.push(&snapshot.bytes).unwrap();
            assert_eq!(restorer.finish().unwrap().digest(), snapshot.digest, "a snapshot shows its start");
            self.snapshot = None;
        }
    }
}

/// Applies a command, and returns its reply and its work. `None` if it is abandoned after `slices_max` slices.
fn execute(
    store: &mut Store,
    op: &Op,
    now_ms: u64,
    steps: usize,
    slices_max: usize,
) -> Option<(Vec<u8>, usize)> {
    let ((command, args), mut reply, before) = (split(&op.line), Vec::new(), store.work());
    let context = ApplyContext { log_time_ms: now_ms, seed: op.seed };
    store.select(op.database);
    let task = store.apply_begin(
        &context,
        command,
        &args,
        steps,
        &mut ReplyWriter::new(&mut reply, Protocol::Resp2),
    );
    if let Some(mut task) = task {
        reply = (0..slices_max).find_map(|_| task.resume(store))?;
    }
    Some((reply, store.work() - before))
}

fn observe(store: &mut Store, now_ms: u64) -> Observed {
    let (mut watch_versions, mut due) = (Vec::new(), store.expired_batch(now_ms + 20, 1 << 20).keys);
    store.encode_watch_versions(&mut watch_versions);
    due.sort();
    Observed {
        digest: store.digest(),
        logical_bytes: store.logical_bytes(),
        lens: (0..DATABASES).map(|database| store.lens_in(database)).collect(),
        watch_versions,
        changes: store.take_changes(),
        due,
        expired: [store.expired_keys(), store.expired_fields(), store.expiries_added()],
    }
}

/// Runs a history. `SEEDS=n` runs n of them.
fn check(commands: &[&'static str], keys_per_type: u64, transactions: u64) {
    for seed in 1..=std::env::var("SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        println!("seed {seed}");
        History::new(seed, commands, keys_per_type).run(transactions);
    }
}

#[test]
fn strings_are_undone() {
    check(&[STRINGS, KEYS], 4, 200);
}

#[test]
fn long_strings_are_undone() {
    check(&[LONG_STRINGS], 2, 80);
}

#[test]
fn collections_are_undone() {
    check(&[COLLECTIONS, KEYS], 2, 120);
}

#[test]
fn documents_and_filters_are_undone() {
    check(&[MODULES, MODULES, KEYS], 2, 80);
    check(&[LONG_FILTERS], 2, 60);
}

#[test]
fn streams_are_undone() {
    check(&[STREAMS, STREAMS, STREAMS, KEYS], 2, 150);
}

#[test]
fn flushes_and_swaps_are_undone() {
    check(&[STRINGS, COLLECTIONS, STREAMS, KEYS, WHOLE_DATABASES, WHOLE_DATABASES], 2, 200);
}
