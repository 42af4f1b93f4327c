//! Locks with fencing tokens, through a proxy and on a node's port.

use crate::support::client::{Client, encode_line, wait_for_part};
use crate::support::cluster::{Cluster, Options, assert_clean};
use ringfort_loadgen::check::{self, Locking};
use std::time::Duration;

const OK: &str = "+OK\r\n";
const NIL: &str = "$-1\r\n";
const DISCARDED: &str =
    "-EXECABORT Transaction discarded because of: FENCED The token does not hold the lock\r\n";
/// A lease that outlasts the test, in milliseconds.
const LONG: u32 = 600_000;

#[test]
fn only_the_holder_of_a_lock_writes() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    a_fence_guards_any_keys(&cluster);
    a_fence_guards_a_script(&cluster);
    no_command_carries_a_lock_to_another_slot(&cluster);
    whatever_frees_a_lock_serves_its_waiter(&cluster);
    a_nodes_port_serves_locks(&cluster);
    cluster.wait_until_digests_are_equal();
    waiters_keep_their_order_through_a_kill(&mut cluster);
}

#[test]
fn the_checker_finds_old_writes_only_without_a_fence() {
    let cluster = Cluster::start(Options::default());
    let options = check::Options { rate: Some(500.0), ..cluster.check_options(Duration::from_secs(2)) };
    let [fenced, set_nx] = [Locking::Fenced, Locking::SetNx].map(|locking| {
        let options = check::Options { locking: Some(locking), ..options.clone() };
        check::run(&options, std::future::pending()).expect("the check runs")
    });
    assert_clean(&fenced);
    assert!(fenced.locks.is_some_and(|locks| locks.is_conclusive()), "{:?}", fenced.locks);
    assert!(set_nx.locks.is_some_and(|locks| locks.old_writes > 0), "{:?}", set_nx.locks);
    assert!(!set_nx.is_clean());
}

#[track_caller]
fn token(reply: &str) -> u64 {
    reply.trim_start_matches(':').trim_end().parse().unwrap_or_else(|_| panic!("no token: {reply}"))
}

#[track_caller]
fn acquire(client: &mut Client, lock: &str, owner: &str) -> u64 {
    token(&client.call(&format!("LOCK.ACQUIRE {lock} {owner} {LONG}")))
}

/// Returns a new client of the proxy once it waits for a lock, as the last of `count` blocked clients.
fn waiter(cluster: &Cluster, lock: &str, owner: &str, count: usize) -> Client {
    let mut client = cluster.client();
    client.send(&encode_line(&format!("LOCK.ACQUIRE {lock} {owner} {LONG} WAIT 0"))).expect("it is open");
    wait_for_part(&mut cluster.client(), "INFO clients", &format!("blocked_clients:{count}\r\n"));
    client
}

fn a_fence_guards_any_keys(cluster: &Cluster) {
    let ([a, lock, b], mut client) = ([1, 6, 11].map(|p| cluster.key_in(p, "multi")), cluster.client());
    let near = format!("{{{lock}}}n");
    // One slot; a batch over three partitions; and a transaction that the proxy executes command by command.
    for writes in [format!("SET {near} v"), format!("MSET {a} v {b} v"), format!("SET {a} v; RENAME {a} {b}")]
    {
        let old = acquire(&mut client, &lock, "ann");
        let lines = format!("{writes}; LOCK.RELEASE {lock} {old}; LOCK.FENCE {lock} {old}");
        assert!(client.exec(&lines).ends_with("+OK\r\n:1\r\n+OK\r\n"), "{writes}");
        assert_ne!(client.call(&format!("DEL {near} {a} {b}")), ":0\r\n");

        let new = acquire(&mut client, &lock, "bob");
        assert!(new > old);
        assert_eq!(client.exec(&lines), DISCARDED, "{writes}");
        assert_eq!(client.call(&format!("EXISTS {near} {a} {b}")), ":0\r\n");
        assert_eq!(client.call(&format!("LOCK.RELEASE {lock} {new}")), ":1\r\n");
    }
    assert_eq!(client.call("MULTI"), OK);
    assert!(client.call(&format!("LOCK.ACQUIRE {lock} ann {LONG}")).starts_with("-ERR Command not allowed"));
    assert!(client.call("EXEC").starts_with("-EXECABORT"));
}

fn a_fence_guards_a_script(cluster: &Cluster) {
    let ([lock, far], mut client) = ([2, 7].map(|p| cluster.key_in(p, "script")), cluster.client());
    let guarded = "redis.call('LOCK.FENCE',KEYS[1],ARGV[1]);return(redis.call('INCR',KEYS[2]))";
    let caught =
        "redis.call('LOCK.RELEASE',KEYS[1],ARGV[1]);return(redis.pcall('LOCK.FENCE',KEYS[1],ARGV[1]).err)";
    let nested = "return(redis.call('LOCK.ACQUIRE',KEYS[1],'ann',1000))";
    for key in [format!("{{{lock}}}n"), far] {
        let token = acquire(&mut client, &lock, "ann");
        let mut eval = |script| client.call(&format!("EVAL {script} 2 {lock} {key} {token}"));
        assert_eq!(eval(guarded), ":1\r\n");
        assert_eq!(eval(caught), "$39\r\nFENCED The token does not hold the lock\r\n");
        assert!(eval(guarded).starts_with("-FENCED"));
        assert!(eval(nested).starts_with("-ERR LOCK.ACQUIRE is not allowed"));
        assert_eq!(client.call(&format!("GET {key}")), "$1\r\n1\r\n");
    }
}

fn no_command_carries_a_lock_to_another_slot(cluster: &Cluster) {
    let ([lock, other], mut client) = ([3, 8].map(|p| cluster.key_in(p, "carry")), cluster.client());
    let fence = format!("LOCK.FENCE {lock} {}", acquire(&mut client, &lock, "ann"));
    // The command runs where the larger key is, so the lock is first the host's own key and then a copied key.
    for value in ["v".to_owned(), "v".repeat(1000)] {
        assert_eq!(client.call(&format!("SET {other} {value}")), OK);
        for line in [format!("RENAME {lock} {other}"), format!("COPY {lock} {other} REPLACE")] {
            assert!(client.call(&line).starts_with("-WRONGTYPE A lock"), "{line}");
        }
    }
    assert_eq!(client.call(&fence), OK);
    assert_eq!(client.call(&format!("RENAME {other} {lock}")), OK);
    assert!(client.call(&fence).starts_with("-FENCED"));
    assert!(client.call(&format!("LOCK.ACQUIRE {lock} ann {LONG} WAIT 0")).starts_with("-WRONGTYPE"));
}

fn whatever_frees_a_lock_serves_its_waiter(cluster: &Cluster) {
    let mut client = cluster.client();
    let mut last = token(&client.call(&format!("LOCK.ACQUIRE job first {LONG} WAIT 1")));
    assert_eq!(client.call(&format!("LOCK.ACQUIRE job other {LONG} WAIT 20")), NIL);
    assert_eq!(token(&client.call(&format!("LOCK.ACQUIRE job first {LONG} WAIT 0"))), last);
    let ends = ["LOCK.RELEASE job TOKEN", "LOCK.RENEW job TOKEN 1", "DEL job", "FLUSHALL", "SWAPDB 0 1"];
    for (n, end) in ends.into_iter().enumerate() {
        let mut next = waiter(cluster, "job", &format!("owner{n}"), 1);
        client.call(&end.replace("TOKEN", &last.to_string()));
        let granted = token(&next.reply());
        assert!(granted > last, "{end}");
        last = granted;
    }
}

fn a_nodes_port_serves_locks(cluster: &Cluster) {
    let leader = cluster.leader_of("direct");
    let (mut client, mut follower) = (cluster.node_client(leader), cluster.node_client((leader + 1) % 3));
    let fence = format!(
        "LOCK.FENCE direct {}",
        token(&client.call(&format!("LOCK.ACQUIRE direct ann {LONG} WAIT 0")))
    );
    assert_eq!(client.call(&format!("LOCK.ACQUIRE direct bob {LONG} WAIT 20")), NIL);
    assert_eq!(client.exec(&format!("INCR {{direct}}n; {fence}")), "*2\r\n:1\r\n+OK\r\n");
    assert_eq!(follower.call("READONLY"), OK);
    wait_for_part(&mut follower, "LOCK.INFO direct", "ann");
    for reply in [follower.call(&fence), follower.exec(&fence)] {
        assert!(reply.starts_with("-MOVED"), "a follower has checked a fence: {reply}");
    }
}

fn waiters_keep_their_order_through_a_kill(cluster: &mut Cluster) {
    let mut client = cluster.client();
    let mut last = acquire(&mut client, "queue", "first");
    let [gone, waiters @ ..] = [1, 2, 3, 4].map(|n| waiter(cluster, "queue", &format!("owner{n}"), n));
    drop(gone);
    wait_for_part(&mut client, "INFO clients", "blocked_clients:3\r\n");
    cluster.kill(cluster.leader_of("{queue}"));
    wait_for_part(&mut client, &format!("LOCK.FENCE queue {last}"), OK);
    for mut waiter in waiters {
        assert_eq!(client.call(&format!("LOCK.RELEASE queue {last}")), ":1\r\n");
        let granted = token(&waiter.reply());
        assert!(granted > last);
        last = granted;
    }
}
