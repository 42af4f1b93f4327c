//! Every command with several keys, on random keys of all types and encodings.

use std::collections::BTreeSet;

use ringfort_resp::{Command, Protocol, ReplyWriter, Scope, commands};

use super::{Pair, numbers, slices, split};
use crate::{Event, Name, Store, Thresholds, eviction::memory::next_random};

/// A letter after `$` stands for a key: `s` of a string, `p` of a HyperLogLog, `h` of a hash, `e` of a set, `l` of a list,
/// `z` of a sorted set, `x` of a stream, `j` of a document, `f` of a filter, and `k` for any of them. `$n` is a small number,
/// `$m` many numbers, and `$d` a database.
const FILLING: &str = "SET $s $n; SET $s abc$n PX 9$n; SETRANGE $s 66000 x; PFADD $p $n $n; PFADD $p $m; HSET $h $n $n; \
    HSETEX $h PX 9$n FIELDS 1 $n v; SADD $e $n $n; SADD $e a$n; SADD $e $m; RPUSH $l $n $n; RPUSH $l $m; ZADD $z $n $n; \
    ZADD $z $m; GEOADD $z 1.$n 1 $n; XADD $x * f $n; XGROUP CREATE $x g 0 MKSTREAM; PEXPIRE $k 9$n; SPOP $e; \
    JSON.SET $j . [$n]; BF.ADD $f $n";
const SEVERAL_KEYS: &str = "RENAME $k $k; RENAMENX $k $k; COPY $k $k; COPY $k $k DB $d REPLACE; COPY $k $k DB x; DEL $k $k; \
    UNLINK $k $k; EXISTS $k $k; TOUCH $k $k; MGET $s $k; MSET $s 1 $k 2; MSETNX $s 1 $k 2; MSETEX 2 $s 1 $k 2 XX PX 9$n; \
    LCS $s $k LEN; BITOP XOR $s $s $s; BITOP NOT $k $s; PFCOUNT $p $p; PFMERGE $p $p $p; SINTER $e $e; SUNION $e $k; \
    SDIFF $e $e; SINTERCARD 2 $e $e; SINTERSTORE $k $e $e; SUNIONSTORE $e $e $e; SDIFFSTORE $e $e $e; SMOVE $e $e $n; \
    ZUNION 2 $z $e WITHSCORES; ZINTER 2 $z $z; ZDIFF 2 $z $z; ZINTERCARD 2 $z $e; ZUNIONSTORE $z 2 $z $z WEIGHTS 2 $n; \
    ZINTERSTORE $k 2 $z $e; ZDIFFSTORE $z 2 $z $z; ZUNIONSTORE $z 3 $z; ZRANGESTORE $z $z 0 $n; ZMPOP 2 $z $z MIN; \
    BZMPOP 0 2 $z $z MAX COUNT $n; BZPOPMIN $z $z 0; BZPOPMAX $z $z 0; LMOVE $l $l LEFT RIGHT; LMOVE $l $l UP DOWN; \
    RPOPLPUSH $l $k; BLMOVE $l $l RIGHT RIGHT 0; BRPOPLPUSH $l $l 0; LMPOP 2 $l $l LEFT; BLMPOP 0 2 $l $l RIGHT COUNT $n; \
    BLPOP $l $l 0; BRPOP $l $l 0; SORT $l STORE $k; SORT $e ALPHA STORE $l; SORT A:l BY A:s* GET A:h*->1 GET # STORE $l; \
    SORT $l BY C:s* ALPHA STORE $l; GEOSEARCHSTORE $z $z FROMLONLAT 1 1 BYRADIUS 90 km; GEORADIUS $z 1 1 90 km STORE $k; \
    GEORADIUSBYMEMBER $z $n 90 km STOREDIST $z; XREAD STREAMS $x $x 0 0; XREADGROUP GROUP g c$n COUNT 1 STREAMS $x $x > >; \
    XREADGROUP GROUP g c STREAMS $x $x 0 >; JSON.MGET $j $k [0]; JSON.MSET $j . [$n] $j . [1]; \
    JSON.MSET $j . [2] $k [0] $n";

fn expand(templates: &str, state: &mut u64) -> String {
    let mut below = |bound: usize| next_random(state) as usize % bound;
    let templates: Vec<_> = templates.split("; ").collect();
    let mut parts = templates[below(templates.len())].split('$');
    let mut line = parts.next().unwrap().to_owned();
    for (letter, rest) in parts.map(|part| part.split_at(1)) {
        let letter =
            if letter == "k" { ["s", "p", "h", "e", "l", "z", "x", "j", "f"][below(9)] } else { letter };
        line += &match letter {
            "n" => below(10).to_string(),
            "m" => numbers(2 * (1 + below(50))),
            "d" => below(2).to_string(),
            _ => format!("{}:{letter}{}", ["A", "A", "B", "C"][below(4)], ["", "", "1"][below(3)]),
        };
        line += rest;
    }
    line
}

/// The key, database, event and module command of a change, and whether it has created the key.
type SeenEvent = (Vec<u8>, u8, Event, Option<Command>, bool);

/// Removes all that has expired, and returns the events before that, ordered by key.
fn settle(store: &mut Store, now_ms: u64) -> Vec<SeenEvent> {
    let changes = store.take_changes().into_iter();
    let events =
        changes.map(|it| (it.key.clone(), it.database, it.event, it.module_command, it.is_new)).collect();
    for key in store.due(now_ms, 1000) {
        store.expire(key.name(), key.expires_at_ms);
    }
    store.take_changes();
    events
}

fn watched_changes(stores: &[Store], args: &[&[u8]], index: u64, now_ms: u64) -> Vec<bool> {
    let names = args.iter().flat_map(|key| [0, 1].map(|database| Name { key, database }));
    let has_changed = |name| {
        let store = stores.iter().find(|store| store.key_location(name).is_some())?;
        Some(store.has_changed(name, index - 1, false, now_ms))
    };
    names.filter_map(has_changed).collect()
}

fn run(seed: u64, changing: &mut BTreeSet<Command>) {
    let (mut pair, mut whole, state) =
        (Pair::new([3, usize::MAX][seed as usize % 2]), Store::new(0, 3), &mut { seed });
    for store in pair.stores.iter_mut().chain([&mut whole]) {
        store.set_thresholds(Thresholds {
            set_integers: 30,
            set_entries: 9,
            sorted_set_entries: 9,
            ..Thresholds::default()
        });
        store.record_changes(u16::MAX);
    }
    for index in 1..600 {
        let is_filling = index < 60 || next_random(state).is_multiple_of(2);
        let line = expand(if is_filling { FILLING } else { SEVERAL_KEYS }, state);
        let ((command, words), draw) = (split(&line), next_random(state) as usize);
        let (args, now_ms) = (slices(&words), pair.ctx.log_time_ms + 1);
        (pair.ctx.log_time_ms, pair.database) = (now_ms, u8::from(draw % 11 == 0));
        pair.protocol = [Protocol::Resp2, Protocol::Resp3][draw % 2];
        // The events of an expiry depend on which step meets the key first.
        let has_expired = !whole.due(now_ms, 1).is_empty();
        for store in pair.stores.iter_mut().chain([&mut whole]) {
            let names = args.iter().take(9).flat_map(|key| [0, 1].map(|database| Name { key, database }));
            store.set_index(index - 1);
            store.track_names(&Store::encode_tracked_names(names), now_ms);
            store.set_index(index);
        }
        let host = if command == Command::Sort { 0 } else { draw % 3 };
        let answer = if is_filling { pair.write(&line) } else { pair.run_at(host, &line) };
        let mut expected = Vec::new();
        whole.select(pair.database);
        whole.apply(&pair.ctx, command, &args, &mut ReplyWriter::new(&mut expected, pair.protocol));
        let case = format!("seed {seed}, step {index}: {line}");
        assert_eq!(answer.escape_ascii().to_string(), expected.escape_ascii().to_string(), "{case}");
        let watched = [&pair.stores[..], core::slice::from_ref(&whole)]
            .map(|all| watched_changes(all, &args, index, now_ms));
        let mut events = [
            pair.stores.iter_mut().flat_map(|store| settle(store, now_ms)).collect(),
            settle(&mut whole, now_ms),
        ];
        events
            .iter_mut()
            .for_each(|events| events.sort_by_key(|(key, database, ..)| (key.clone(), *database)));
        if is_filling {
            continue;
        }
        assert!(
            has_expired || events[0] == events[1] && watched[0] == watched[1],
            "{case}: {events:?} {watched:?}"
        );
        assert_eq!(pair.stores[0].digest().wrapping_add(pair.stores[1].digest()), whole.digest(), "{case}");
        assert_eq!(
            pair.stores[0].logical_bytes() + pair.stores[1].logical_bytes(),
            whole.logical_bytes(),
            "{case}"
        );
        changing.extend((!has_expired && !events[0].is_empty()).then_some(command));
    }
    pair.stores.iter().for_each(Store::check_invariants);
}

#[test]
fn copied_keys_give_the_replies_keys_and_events_of_one_store() {
    let mut changing = BTreeSet::new();
    let writes =
        SEVERAL_KEYS.split("; ").map(|line| split(line).0).filter(|command| !Store::is_read(*command));
    let writes: BTreeSet<_> = writes.collect();
    for seed in 0..12 {
        // A short run goes on until it has seen every write.
        if seed < ringfort_testing::repetitions(12) || changing != writes {
            run(seed, &mut changing);
        }
    }
    assert_eq!(changing, writes, "every write has changed something");
}

#[test]
fn every_command_with_several_keys_is_among_the_random_ones() {
    let listed: BTreeSet<_> = SEVERAL_KEYS.split("; ").map(|line| split(line).0).collect();
    for spec in commands::all().iter().filter(|spec| {
        spec.scope != Scope::Connection && spec.command != Command::Watch && !spec.command.is_script()
    }) {
        let has_several = ["2", "store", "streams"].iter().any(|word| {
            let arg = |_| word.as_bytes();
            (5..12).any(|argc| spec.keys_among(argc, arg).count() > 1)
        });
        assert_eq!(listed.contains(&spec.command), has_several, "{}", spec.name);
    }
}
