//! A `redis-server` replicates a cluster through `ringfort feed`, while the cluster executes random commands. Their keys must
//! be equal after each round, and the replica must have refused no command.
//!
//! `SEED=n` and `COMMANDS=n` work as in the other tests. `scripts/release-check newer-servers` runs this with Redis 8.8 and Valkey 9.1.

use super::generator::{Generator, VERSION, Words};
use super::link::words;
use super::{number, transactions};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::contents::contents;
use crate::support::feed::Feed;
use crate::support::redis::Redis;
use crate::support::wait::eventually;
use std::net::SocketAddr;

/// Commands between two comparisons. A later write could hide a difference.
const ROUND_LEN: u64 = 1000;
/// All but the consumers' times, which a replica of Redis takes from its own clock too, and the lag, which follows from these.
const STREAM_FIELDS: &str = "length last-generated-id max-deleted-entry-id entries-added recorded-first-entry-id entries \
    groups name last-delivered-id entries-read pel-count pending empty-consumers";
/// A trim from the middle of a stream, a group that has read more than was added, and a RESTORE above the replica's limits.
const RARE_WRITES: &str = "XGROUP CREATE rare g 0 MKSTREAM; XADD rare 1 f v; XADD rare 2 f v; XADD rare 3 f v; \
    XREADGROUP GROUP g c COUNT 2 STREAMS rare >; XACK rare g 2; XTRIM rare MAXLEN 0 ACKED; \
    XGROUP CREATE rare h 1 ENTRIESREAD 3; XREADGROUP GROUP h c NOACK STREAMS rare >; SORT {large} ALPHA STORE {large}";
/// Raises a greatest deleted ID of 0-0 to 0-1, as a trim from the middle of a stream does on a server without ACKED.
const RAISE_DELETED_ID: &str = "local info, fields = redis.pcall('XINFO', 'STREAM', KEYS[1]), {} \
    for i = 1, #info, 2 do fields[info[i]] = info[i + 1] end \
    if fields['max-deleted-entry-id'] == '0-0' then \
    redis.pcall('XSETID', KEYS[1], fields['last-generated-id'], 'MAXDELETEDID', '0-1') end";

#[test]
fn a_replica_of_the_feed_has_equal_keys() {
    let flags = "--propagation-error-behavior panic --proto-max-bulk-len 1mb --client-query-buffer-limit 1mb";
    let Some(replica) = Redis::start(&flags.split(' ').collect::<Vec<_>>()) else { return };
    let (seed, len) = (number("SEED").unwrap_or(20_261_228), number("COMMANDS").unwrap_or(ROUND_LEN / 5));
    let cluster = Cluster::start(Options { workers: 2, ..Options::one_node() });
    let target = match *VERSION {
        (9, minor) => format!("valkey-9.{}", minor.min(1)),
        version if version >= (8, 8) => "redis-8.8".to_owned(),
        _ => "redis-7.0".to_owned(),
    };
    let Feed { process: feed, address } = Feed::start(&cluster, &format!("--for {target} --databases 32"));
    let (mut ours, mut theirs) = (cluster.client(), Client::connect(replica.address));
    assert_eq!(theirs.call(&format!("REPLICAOF {} {}", address.ip(), address.port())), "+OK\r\n");
    let mut catch_up = |mark: u64| {
        cluster.client().call(&format!("SET mark {mark}"));
        eventually("the replica to catch up", START, || match theirs.try_call("GET mark") {
            Ok(reply) if reply.ends_with(&format!("\n{mark}\r\n")) => Ok(()),
            Ok(_) => Err(format!("SEED={seed}: {}", feed.output())),
            Err(_) => panic!("SEED={seed}: the replica has refused one of the first {mark} commands"),
        });
    };
    catch_up(0);
    ours.call_words(&words(&format!("RPUSH {{large}} {0} {0}", "v".repeat(550_000))));
    RARE_WRITES.split("; ").for_each(|line| assert!(!ours.call(line).starts_with('-'), "{line}"));
    catch_up(1);
    compare(cluster.proxy_address, replica.address, &target, seed);
    ours.call("DEL rare {large}");
    let mut generator = Generator::among_others(seed, ["{0}", "1:"].map(str::to_owned).into());
    let (mut sent, mut keys) = (0, 0);
    while sent < len {
        let end = len.min(sent + ROUND_LEN);
        while sent < end {
            let mut all = step(&mut generator);
            if target != "redis-8.8" {
                all = all.into_iter().flat_map(without_redis_8_states).collect();
            }
            all.iter().for_each(|words| drop(ours.call_words(words)));
            sent += all.len() as u64;
        }
        catch_up(sent);
        keys += compare(cluster.proxy_address, replica.address, &target, seed);
    }
    let info = Client::connect(address).call("INFO");
    assert!(info.contains("sync_full:1\r"), "a second copy would hide differences: {}", feed.output());
    println!("SEED={seed} {target}: {sent} commands, {keys} equal keys");
}

fn step(generator: &mut Generator) -> Vec<Words> {
    let all = match generator.random(400) {
        0 => vec![words("SET a 1"), words(generator.one_of(&["FLUSHDB", "SWAPDB 0 1"])), words("SET b 2")],
        1..10 => vec![generator.database_command()],
        10..30 => return transactions::step_over_slots(generator, |_| true),
        // The key has expired by the replica's clock when its renewal arrives.
        30..35 => ["SET renewed 1 PX 2", "APPEND renewed 1", "PEXPIRE renewed 900000"].map(words).into(),
        _ => generator.step(),
    };
    if generator.random(4) == 0 { [vec![words("MULTI")], all, vec![words("EXEC")]].concat() } else { all }
}

/// Keeps the cluster out of the two states of a stream that only Redis 8.8 can reach; see
/// `docs/internals/feed.md#recording`. [`RARE_WRITES`] checks what becomes of the trim's state on other servers.
fn without_redis_8_states(command: Words) -> Vec<Words> {
    let is_named = |name: &str| command[0].eq_ignore_ascii_case(name.as_bytes());
    let has_acked = command.iter().skip(2).any(|word| word.eq_ignore_ascii_case(b"acked"));
    if is_named("xnack") {
        Vec::new()
    } else if has_acked && (is_named("xtrim") || is_named("xadd")) {
        let raise = vec![b"EVAL".into(), RAISE_DELETED_ID.into(), b"1".into(), command[1].clone()];
        vec![command, raise]
    } else {
        vec![command]
    }
}

/// Returns the number of keys, once they are equal. The writes of other partitions may arrive after the mark.
fn compare(ours: SocketAddr, theirs: SocketAddr, target: &str, seed: u64) -> usize {
    eventually("equal data", START, || {
        let [ours, mut theirs] =
            [ours, theirs].map(|address| contents(&mut Client::connect(address), STREAM_FIELDS));
        // A server without ACKED cannot reach the state after that trim; see `docs/internals/feed.md#recording`.
        for text in theirs.get_mut("0 rare").filter(|_| target != "redis-8.8").into_iter().flatten() {
            *text = text.replace("deleted-entry-id 0-1", "deleted-entry-id 0-0");
        }
        match ours.keys().chain(theirs.keys()).find(|key| ours.get(*key) != theirs.get(*key)) {
            None => Ok(ours.len()),
            Some(key) => Err(format!(
                "SEED={seed}: {key} is {:?}, and on the replica {:?}",
                ours.get(key),
                theirs.get(key)
            )),
        }
    })
}
