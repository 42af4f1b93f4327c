//! A `redis-server` replicates a cluster through `ringfort feed`, while the cluster executes random commands. Their keys must
//! be equal after each round, and the replica must have refused no command.
//!
//! `SEED=n` and `COMMANDS=n` work as in the other tests. `scripts/checks/feed-replicas` runs this with three servers.

use super::generator::{Generator, VERSION, Words};
use super::link::words;
use super::{number, transactions};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::contents::contents;
use crate::support::feed::Feed;
use crate::support::redis::Redis;
use crate::support::wait::eventually;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Commands between two comparisons. A later write could hide a difference.
const ROUND_LEN: u64 = 1000;
const STREAM_FIELDS: &str = "length last-generated-id max-deleted-entry-id entries-added entries groups name last-delivered-id pel-count pending";

#[test]
fn a_replica_of_the_feed_has_equal_keys() {
    let Some(replica) = Redis::start(&["--propagation-error-behavior", "panic"]) else { return };
    let (seed, len) = (number("SEED").unwrap_or(20_261_228), number("COMMANDS").unwrap_or(ROUND_LEN / 5));
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, workers: 2, ..Options::default() });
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
    let mut generator = Generator::among_others(seed, ["{0}", "1:"].map(str::to_owned).into());
    let (mut sent, mut keys) = (0, 0);
    while sent < len {
        let end = len.min(sent + ROUND_LEN);
        while sent < end {
            let mut all = step(&mut generator);
            all.retain(|words| target == "redis-8.8" || !words[0].eq_ignore_ascii_case(b"xnack"));
            all.iter().for_each(|words| drop(ours.call_words(words)));
            sent += all.len() as u64;
        }
        catch_up(sent);
        keys += compare(cluster.proxy_address, replica.address, seed);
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

/// Returns the number of keys, once they are equal. The writes of other partitions may arrive after the mark.
fn compare(ours: SocketAddr, theirs: SocketAddr, seed: u64) -> usize {
    eventually("equal data", START, || {
        let [ours, theirs]: [BTreeMap<_, _>; 2] = [ours, theirs].map(|address| {
            let mut all = contents(&mut Client::connect(address), STREAM_FIELDS);
            // See `docs/internals/details/recording.md`.
            all.values_mut().flatten().for_each(|text| *text = text.replace("entry-id 0-1", "entry-id 0-0"));
            all
        });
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
