//! Blocking commands beside later commands, and during a leadership transfer, the death of a leader, and a planned stop.

use crate::support::client::{Client, encode_line, moved_to, pipeline, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use rustix::process::Signal;
use std::net::Shutdown;

/// Sends a blocking command, and returns once the process that `witness` is connected to reports `count` blocked
/// clients.
fn block(mut client: Client, line: &str, witness: &mut Client, count: usize) -> Client {
    client.send(&encode_line(line)).expect("it is open");
    wait_for_part(witness, "INFO clients", &format!("blocked_clients:{count}\r\n"));
    client
}

/// A blocking command, a pipeline that fills its key and uses it again, and the end of what Redis answers to each.
const SIGNALS: [[&str; 4]; 12] = [
    ["BLPOP k 0", "RPUSH k go;RPUSHX k later;EXISTS k", "go", ":0"],
    ["BLPOP k 0", "RPUSH k go;LLEN k", "go", ":0"],
    ["BLPOP other k 0", "LPUSH k go;LPUSH k later;LPOP k", "go", "later"],
    ["BRPOP k 0", "RPUSH source go;RENAME source k;DEL k", "go", ":0"],
    ["BLMPOP 0 1 k LEFT", "RPUSH k go;FLUSHALL;EXISTS k", "go", ":0"],
    ["BLPOP k 0", "SET a 1;SET b 1;RPUSH k go;SET c 1;LPOP k", "go", "$-1"],
    ["BLPOP k 0", "MULTI;RPUSH k go;PEXPIRE k 1;EXEC;EXISTS k", "go", ":0"],
    ["BLMOVE k target LEFT LEFT 0", "RPUSH k go;DEL k other", "go", ":0"],
    ["BZPOPMIN k 0", "ZADD k 7 go;ZADD k 1 later;ZCARD k", "7", ":1"],
    ["BZMPOP 0 1 k MIN", "ZADD k 7 go;EVAL return(redis.call('del',KEYS[1])) 1 k", "7", ":0"],
    ["XREAD BLOCK 0 STREAMS k other $ $", "XADD k * f go;DEL k", "go", ":1"],
    [
        "XREADGROUP GROUP g a BLOCK 0 STREAMS s >",
        "XADD s * f go;XREADGROUP GROUP g b STREAMS s >",
        "go",
        "*-1",
    ],
];

#[test]
fn a_waiter_is_served_before_the_next_command() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let mut client = cluster.client();
    for [wait, lines, element, last_reply] in SIGNALS {
        // On a busy machine an offer can lapse, so a case gets further attempts.
        let is_served = (0..3).any(|_| {
            pipeline(&mut client, "FLUSHALL;XGROUP CREATE s g 0 MKSTREAM");
            wait_for_part(&mut client, "INFO clients", "blocked_clients:0\r\n");
            let mut waiter = block(cluster.client(), wait, &mut client, 1);
            let replies = pipeline(&mut client, lines);
            replies.last().is_some_and(|reply| reply.trim_end().ends_with(last_reply))
                && waiter.reply().trim_end().ends_with(element)
        });
        assert!(is_served, "{wait}: {lines}");
    }
}

#[test]
fn waiters_keep_their_order_through_a_hand_over_and_a_kill() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let (first, mut client) = (cluster.leader_of("jobs"), cluster.client());
    let heir = (first + 1) % 3;
    assert_eq!(client.call("XGROUP CREATE {jobs}log g 0 MKSTREAM"), "+OK\r\n");
    assert_eq!([client.call("WAIT 2 0"), cluster.node_client(first).call("WAIT 9 0")], [":2\r\n"; 2]);
    let waiters = [1, 2, 3].map(|n| block(cluster.client(), "BLPOP urgent jobs 0", &mut client, n));
    let mut reader = block(cluster.client(), "XREAD BLOCK 0 STREAMS {jobs}log $", &mut client, 4);

    // A client that is blocked on a node's own port is redirected when the leadership moves.
    assert_eq!(
        moved_to(&cluster.node_client(heir).call("BLPOP jobs 0")),
        Some(cluster.addresses[first].client)
    );
    let large = "x".repeat(1 << 20);
    assert_eq!(client.call(&format!("RPUSH {{jobs}}large {large}")), ":1\r\n");
    assert!(cluster.node_client(first).call("BLPOP {jobs}large 0").contains(&large));
    let mut direct = block(cluster.node_client(first), "BLPOP jobs 0", &mut cluster.node_client(first), 1);
    let partition =
        ringfort_testing::slot_of(b"jobs").0 / (ringfort_ring::SLOTS / cluster.options.partitions);
    assert_eq!(client.call(&format!("RINGFORT TRANSFER {partition} n{}", heir + 1)), "+OK\r\n");
    assert_eq!(moved_to(&direct.reply()), Some(cluster.addresses[heir].client));

    // The proxy's clients stay blocked through the transfer and the kill, and are served in their original order.
    cluster.kill(heir);
    assert_eq!(client.call(&format!("XADD {{jobs}}log 1 f {large}")), "$3\r\n1-0\r\n");
    assert!(reader.reply().contains(&large));
    assert_eq!(client.call("WAIT 2 50"), ":1\r\n");
    for (n, mut waiter) in waiters.into_iter().enumerate() {
        assert_eq!(client.call(&format!("RPUSH jobs {n}")), ":1\r\n");
        assert_eq!(waiter.reply(), format!("*2\r\n$4\r\njobs\r\n$1\r\n{n}\r\n"));
    }
    let slow = client.call("SLOWLOG GET -1");
    assert!(!slow.to_uppercase().contains("BLPOP"), "{slow}");

    // `+` reads the last entry of each stream. It blocks only while all of them are empty, and still reads one entry.
    let last_entry = "*1\r\n*2\r\n$6\r\nprices\r\n*1\r\n*2\r\n$3\r\n2-0\r\n*2\r\n$1\r\nf\r\n$1\r\nb\r\n";
    let mut reader = block(cluster.client(), "XREAD BLOCK 0 STREAMS rates prices + +", &mut client, 1);
    for line in ["MULTI", "XADD prices 1 f a", "XADD prices 2 f b", "EXEC"] {
        client.call(line);
    }
    assert_eq!(reader.reply(), last_entry);
    for line in ["XREAD STREAMS rates prices + +", "XREAD BLOCK 0 STREAMS prices +"] {
        assert_eq!(client.call(line), last_entry, "{line}");
    }

    // CLAIM also waits for an entry to be released or to become idle, here in streams of two slots.
    for line in [
        "XGROUP CREATE rates g 0 MKSTREAM",
        "XGROUP CREATE prices g 0",
        "XREADGROUP GROUP g a STREAMS prices >",
    ] {
        client.call(line);
    }
    let claim = |idle_ms| format!("XREADGROUP GROUP g b BLOCK 0 CLAIM {idle_ms} STREAMS rates prices > >");
    let mut consumer = block(cluster.client(), &claim(3_600_000), &mut client, 1);
    assert_eq!(
        ["XDEL prices 1", "XNACK prices g FAIL IDS 2 1 2"].map(|line| client.call(line)),
        [":1\r\n", ":2\r\n"]
    );
    for (deliveries, reply) in (1..).zip([consumer.reply(), client.call(&claim(200)), client.call(&claim(0))])
    {
        assert!(reply.starts_with("*1\r\n*2\r\n$6\r\nprices\r\n*1\r\n*4\r\n$3\r\n2-0\r\n"), "{reply}");
        assert!(reply.ends_with(&format!(":{deliveries}\r\n")), "{reply}");
    }

    // A blocked consumer gets an error when its group or stream disappears.
    for (end, error) in
        [("XGROUP DESTROY s g", "-NOGROUP"), ("FLUSHALL", "-NOGROUP"), ("SET s v", "-WRONGTYPE")]
    {
        assert_eq!(client.call("XGROUP CREATE s g 0 MKSTREAM"), "+OK\r\n");
        let mut consumer =
            block(cluster.client(), "XREADGROUP GROUP g c BLOCK 0 STREAMS s >", &mut client, 1);
        client.call(end);
        assert!(consumer.reply().starts_with(error), "{end}");
    }
    let mut last = block(cluster.client(), "BLPOP jobs 0", &mut client, 1);
    cluster.stop_proxy();
    assert_eq!(last.rest(), "");
}

#[derive(Clone, Copy, PartialEq)]
enum Majority {
    Returns,
    StaysAway,
}

/// Stops the proxy, or else the leading node, while the pop of one of its clients waits for a majority. Returns whether
/// the process has waited for the pop. On a busy machine the pop may not begin, or be committed before the followers have
/// stopped, or the majority may return too late.
fn stop_during_a_pop(is_of_proxy: bool, majority: Majority) -> bool {
    let mut cluster = Cluster::start(Options::default());
    cluster.wait_for_preferred_leaders();
    let leader = cluster.leader_of("jobs");
    let followers = [1, 2].map(|n| (leader + n) % 3);
    let connect = |to_proxy| if to_proxy { cluster.client() } else { cluster.node_client(leader) };
    let [mut near, mut admin] = [is_of_proxy; 2].map(connect);
    // A first pop opens the lane's session. Without one, the second would not reach the log.
    assert_eq!(near.call("RPUSH jobs first"), ":1\r\n");
    assert!(near.call("BLPOP jobs 0").contains("first"));
    let mut waiter = block(connect(is_of_proxy), "BLPOP jobs 0", &mut near, 1);

    // The pause keeps the waiter from using its offer until the followers have stopped.
    assert_eq!(near.call("CLIENT PAUSE 600000 WRITE"), "+OK\r\n");
    // Only a port that starts later is not paused.
    let far = cluster.addresses[followers[0]].proxy;
    cluster.kill(followers[0]);
    cluster.start_node(followers[0]);
    cluster.wait_until_proxy_serves(far);
    let mut far = Client::connect(far);
    assert_eq!(
        [far.call("RPUSH jobs x"), far.call("EXPIREAT jobs 9000000000"), near.call("LLEN jobs")],
        [":1\r\n"; 3]
    );
    followers.iter().for_each(|n| cluster.node(*n).signal(Signal::STOP));
    // The port acts at once, and answers only when it has given up on the ports of the followers.
    admin.send(b"CLIENT UNPAUSE\r\n").expect("sent");
    // The pop has begun by the time that a later write is answered.
    near.call("DEL {jobs}other");
    waiter.sender().shutdown(Shutdown::Write).expect("it is open");

    let process = if is_of_proxy { cluster.proxy() } else { cluster.node(leader) };
    process.signal(Signal::TERM);
    let has_waited = eventually("the stop", START, || {
        let waits = process.output().contains("waiting for blocking pops");
        (waits || !process.is_running()).then_some(waits).ok_or_else(|| process.output())
    });
    if has_waited && majority == Majority::StaysAway {
        if !ringfort_testing::is_long_run() {
            // A second signal ends the wait.
            process.signal(Signal::TERM);
        }
        assert_eq!(process.exit_status(START).code(), Some(1), "{}", process.output());
        assert!(process.output().contains("stopped with unconfirmed writes"), "{}", process.output());
        return true;
    }
    followers.iter().for_each(|n| cluster.node(*n).signal(Signal::CONT));
    let process = if is_of_proxy { cluster.proxy() } else { cluster.node(leader) };
    let has_given_up = !process.exit_status(START).success();
    assert_eq!(
        has_given_up,
        process.output().contains("stopped with unconfirmed writes"),
        "{}",
        process.output()
    );
    if has_given_up || waiter.rest().ends_with("\r\nx\r\n") {
        return false;
    }
    if is_of_proxy {
        cluster.start_proxy();
    } else {
        cluster.start_node(leader);
    }
    cluster.wait_until_serving();
    let mut client = cluster.client();
    assert_eq!([client.call("LLEN jobs"), client.call("EXPIRETIME jobs")], [":1\r\n", ":9000000000\r\n"]);
    has_waited
}

#[test]
fn a_stopping_proxy_waits_until_it_has_put_an_element_back() {
    assert!((0..5).any(|_| stop_during_a_pop(true, Majority::Returns)));
}

#[test]
fn a_stopping_node_waits_until_it_has_put_an_element_back() {
    assert!((0..5).any(|_| stop_during_a_pop(false, Majority::Returns)));
}

#[test]
fn a_proxy_that_stops_with_a_pop_in_flight_fails() {
    assert!((0..5).any(|_| stop_during_a_pop(true, Majority::StaysAway)));
}

#[test]
fn a_node_that_stops_with_a_pop_in_flight_fails() {
    assert!((0..5).any(|_| stop_during_a_pop(false, Majority::StaysAway)));
}
