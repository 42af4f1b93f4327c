//! Scripts on real processes. Their replies are compared with Redis's in `tests/system/differential`.

use crate::support::client::{Client, encode, moved_to, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, eventually};
use ringfort_lua::Sha;

const OK: &str = "+OK\r\n";

// These scripts contain no spaces, because `encode_line` splits commands at spaces.
const INCR: &str = "return(redis.call('incr',KEYS[1]))";
const KEYLESS: &str = "return(redis.call('incr',ARGV[1]))";
const DOUBLE: &str = "return(redis.call('incrby',KEYS[1],redis.call('get',KEYS[1])))";
const GET: &str = "return(0+redis.call('get',KEYS[1]))";

fn sha(script: &str) -> Sha {
    Sha::of(script.as_bytes())
}

/// Sends commands, separated by `;`, as one pipeline, and returns their replies with each line end replaced by a space.
pub(crate) fn pipeline(client: &mut Client, lines: &str) -> String {
    crate::support::client::pipeline(client, lines).concat().trim_end().replace("\r\n", " ")
}

#[test]
fn a_script_runs_everywhere_after_a_failover_and_a_restart() {
    let mut cluster = Cluster::start(Options { workers: 2, has_slow_requests: true, ..Options::default() });
    let (mut client, [incr, keyless, double, get]) =
        (cluster.client(), [INCR, KEYLESS, DOUBLE, GET].map(sha));
    assert_eq!(
        pipeline(
            &mut client,
            &format!("SCRIPT LOAD {INCR}; EVAL {KEYLESS} 0 a; EVAL {DOUBLE} 1 a; EVAL_RO {GET} 1 a")
        ),
        format!("$40 {incr} :1 :2 :2")
    );
    let leader = cluster.leader_of("a");
    cluster.kill(leader);
    cluster.restart_proxy();
    cluster.wait_until_serving();
    // Only the partition of `a` has the bodies of DOUBLE and GET, so the new proxy must fetch them. No later command
    // may overtake a script meanwhile.
    let lines = format!(
        "EVALSHA {incr} 1 b; GET b; EVALSHA {double} 1 b; INCR b; MULTI; EVALSHA_RO {get} 1 b; EXEC; INCR b"
    );
    assert_eq!(pipeline(&mut cluster.client(), &lines), ":1 $1 1 :2 :3 +OK +QUEUED *1 :3 :4");

    cluster.start_node(leader);
    cluster.kill_all();
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    let (mut client, leader) = (cluster.client(), cluster.leader_of("c"));
    assert_eq!(pipeline(&mut client, &format!("EVALSHA {keyless} 0 b; INCR b")), ":5 :6");
    let lines = format!("EVALSHA {incr} 1 c; EVALSHA {double} 1 c; EVALSHA {keyless} 0 c");
    let [mut node, mut follower] = [leader, (leader + 1) % 3].map(|n| cluster.node_client(n));
    assert_eq!(pipeline(&mut node, &lines), ":1 :2 :3");
    assert_eq!(
        moved_to(&follower.call(&format!("EVALSHA {keyless} 0 c"))),
        Some(cluster.addresses[leader].client)
    );
    assert_eq!(follower.call("READONLY"), OK);
    wait_for_part(&mut follower, &format!("EVALSHA_RO {get} 1 c"), ":3\r\n");
    let mut listener = cluster.client();
    listener.call("SUBSCRIBE news");
    for client in [&mut client, &mut node] {
        let publish = "EVAL redis.call('publish','news',ARGV[1])return(redis.call('exists','c'))";
        assert_eq!(
            pipeline(client, &format!("{publish} 0 one; MULTI; {publish} 1 c two; EXEC")),
            ":1 +OK +QUEUED *1 :1"
        );
        assert!(listener.reply().ends_with("one\r\n") && listener.reply().ends_with("two\r\n"));
        wait_for_part(client, "INFO memory", "number_of_cached_scripts:5\r\n");
    }

    assert_eq!(
        pipeline(&mut client, &format!("SCRIPT EXISTS {incr} x; SCRIPT FLUSH; SCRIPT EXISTS {incr}")),
        "*2 :1 :0 +OK *1 :0"
    );
    assert!(node.call(&format!("EVALSHA {incr} 1 c")).starts_with("-NOSCRIPT "));
    cluster.wait_until_digests_are_equal();
}

#[test]
fn an_operator_sees_a_long_script_and_kills_it() {
    let cluster = Cluster::start(Options { has_slow_requests: true, ..Options::one_node() });
    // The script shares the proxy's lane with the writes that get BUSY, and they must not disturb it.
    let (mut admin, mut runner) = (cluster.client(), cluster.client());
    assert!(admin.call("SCRIPT KILL").starts_with("-NOTBUSY "));
    let large = "return(#('x'):rep(1e6))";
    for (bytes, reply) in [("64kb", "exceeded its memory"), ("256mb", ":1000000")] {
        assert_eq!(
            admin
                .call(&format!("CONFIG SET script-units 10000000000 script-bytes {bytes} lua-time-limit 10")),
            OK
        );
        wait_for_part(&mut admin, &format!("EVAL {large} 1 a"), reply);
    }
    let endless = "#!lua flags=no-writes\nwhile true do end";
    runner.send(&encode(&[b"EVAL", endless.as_bytes(), b"1", b"a"])).expect("sent");
    eventually("the script in the status", START, || {
        contains(cluster.status()["problems"].to_string(), &format!("script {} has held", sha(endless)))
    });
    for client in [&mut admin, &mut cluster.node_client(0)] {
        assert!(client.call("INCR a").starts_with("-BUSY "));
        assert_eq!(client.call("SET b 1"), OK);
    }
    assert_eq!(pipeline(&mut admin, "SCRIPT KILL; INCR a"), "+OK :1");
    assert!(runner.reply().starts_with("-ERR Script killed by user"));
    assert!(runner.call("SLOWLOG GET -1").contains(endless));

    // The script's events take over 64 MiB, and the subscriber must not miss them unnoticed.
    let mut subscriber = cluster.client();
    assert_eq!(admin.call("CONFIG SET notify-keyspace-events EA lua-time-limit 5000"), OK);
    assert!(subscriber.call("SUBSCRIBE __keyevent@0__:incrby").contains("subscribe"));
    let noisy = b"local key = '{a}' .. ('x'):rep(6e4) for i = 1, 1200 do redis.call('incr', key) end";
    admin.send(&encode(&[b"EVAL", noisy, b"1", b"a"])).expect("sent");
    assert_eq!(admin.reply(), "$-1\r\n");
    assert!(!subscriber.rest().contains("message"));
}
