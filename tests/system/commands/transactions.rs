//! MULTI, EXEC, WATCH and databases on real processes. Their replies are compared with Redis's in `tests/system/differential`.

use crate::support::client::{Client, moved_to, pipeline};
use crate::support::cluster::{Cluster, Options, START, assert_clean};
use crate::support::wait::eventually;
use ringfort_loadgen::check;
use std::time::Duration;

const OK: &str = "+OK\r\n";
const QUEUED: &str = "+QUEUED\r\n";
const NIL: &str = "*-1\r\n";

/// Runs commands, separated by `;`, in a transaction and returns the reply to EXEC.
fn exec(client: &mut Client, lines: &str) -> String {
    pipeline(client, &format!("MULTI; {lines}; EXEC")).pop().expect("a reply")
}

#[track_caller]
fn wait_for_reply(client: &mut Client, line: &str, parts: &[&str]) {
    eventually(&format!("{parts:?} in {line}"), START, || {
        let reply = client.call(line);
        if parts.iter().all(|part| reply.contains(part)) { Ok(()) } else { Err(reply) }
    });
}

#[test]
fn watches_outlive_their_leader_and_databases_a_restart() {
    let mut cluster = Cluster::start(Options::default());
    let mut writer = cluster.client();
    let [mut same, mut before, mut after, mut restarted] =
        ["same", "before", "after", "restarted"].map(|name| {
            let mut client = cluster.client();
            assert_eq!(
                pipeline(&mut client, &format!("SELECT 1; SET {{k}}{name} 1; WATCH {{k}}{name}")),
                [OK; 3]
            );
            client
        });
    // A write to the same name in another database does not count as a change. A write of the same value does.
    assert_eq!(pipeline(&mut writer, "SET {k}same 7; SELECT 1; SET {k}before 1"), [OK; 3]);
    cluster.kill(cluster.leader_of("k"));
    wait_for_reply(&mut writer, "SET {k}after 1", &[OK]);
    assert_eq!(exec(&mut same, "INCR {k}same; GET {k}after"), "*2\r\n:2\r\n$1\r\n1\r\n");
    assert_eq!(exec(&mut before, "INCR {k}same"), NIL);
    assert_eq!(exec(&mut after, "GET {k}same"), NIL);

    assert_eq!(
        pipeline(&mut writer, "SET {k}restarted 1 EX 1000; MOVE {k}after 2; SWAPDB 2 15"),
        [OK, ":1\r\n", OK]
    );
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(exec(&mut restarted, "INCR {k}same"), NIL);
    assert_eq!(
        pipeline(&mut writer, "GET {k}same; SELECT 0; GET {k}same; SELECT 15; KEYS *"),
        ["$1\r\n2\r\n", OK, "$1\r\n7\r\n", OK, "*1\r\n$8\r\n{k}after\r\n"]
    );
    wait_for_reply(
        &mut writer,
        "INFO keyspace",
        &["db0:keys=1,expires=0,", "db1:keys=3,expires=1,", "db15:keys=1,"],
    );
    cluster.wait_until_digests_are_equal();
}

#[test]
fn writes_to_other_keys_abort_no_transaction_also_across_a_failover() {
    let mut cluster = Cluster::start(Options::default());
    let mut writer = cluster.client();
    let mut watchers: Vec<Client> = (0..10).map(|_| cluster.client()).collect();
    for (n, watcher) in watchers.iter_mut().enumerate() {
        assert_eq!(watcher.call(&format!("WATCH {{k}}lock:{n}")), OK);
    }
    let others: Vec<String> = (0..10_000).map(|n| format!("{{k}}other:{n} 1")).collect();
    assert_eq!(writer.call(&format!("MSET {}", others.join(" "))), OK);
    cluster.kill(cluster.leader_of("k"));
    wait_for_reply(&mut writer, "SET {k}lock:0 1", &[OK]);
    for (n, watcher) in watchers.iter_mut().enumerate() {
        assert_eq!(exec(watcher, &format!("INCR {{k}}lock:{n}")), if n == 0 { NIL } else { "*1\r\n:1\r\n" });
    }
}

#[test]
fn a_node_redirects_transactions_and_has_one_database() {
    let cluster = Cluster::start(Options::default());
    cluster.wait_for_preferred_leaders();
    let leader = cluster.leader_of("k");
    let mut follower = cluster.node_client((leader + 1) % 3);
    eventually("redirections", START, || {
        for lines in ["WATCH k; UNWATCH", "MULTI; INCR k; EXEC", "MULTI; GET k; EXEC"] {
            let replies = pipeline(&mut follower, lines);
            if replies.iter().find_map(|reply| moved_to(reply)) != Some(cluster.addresses[leader].client) {
                return Err(format!("{lines}: {replies:?}"));
            }
        }
        Ok(())
    });
    let mut client = cluster.node_client(leader);
    assert_eq!(
        pipeline(&mut client, "SELECT 1; SELECT 0"),
        ["-ERR SELECT is not allowed in cluster mode\r\n", OK]
    );
    let replies = pipeline(&mut client, "MULTI; INCR k; INCR other; EXEC");
    assert!(replies[2].starts_with("-CROSSSLOT ") && replies[3].starts_with("-EXECABORT "), "{replies:?}");
    assert_eq!(client.call("WATCH k"), OK);
    assert_eq!(exec(&mut client, "INCR k; INCR {k}2"), "*2\r\n:1\r\n:1\r\n");
    assert_eq!([client.call("WATCH k"), cluster.client().call("SET k 1")], [OK; 2]);
    assert_eq!(exec(&mut client, "INCR k"), NIL);
}

#[test]
fn a_full_partition_refuses_a_whole_transaction() {
    let cluster = Cluster::start(Options { maxmemory: 256 << 10, ..Options::one_node() });
    let mut client = cluster.client();
    assert_eq!(pipeline(&mut client, "CONFIG SET maxmemory-policy noeviction; SET k 1; SELECT 1"), [OK; 3]);
    wait_for_reply(&mut client, &format!("APPEND k {}", "v".repeat(4096)), &["-OOM "]);
    assert_eq!(client.call("SELECT 0"), OK);
    let refused = exec(&mut client, "DEL k; SET {k}2 v");
    assert!(refused.starts_with("-EXECABORT Transaction discarded because of: OOM "), "{refused}");
    assert_eq!(
        exec(&mut client, "GET {k}2; DEL k"),
        "*2\r\n$-1\r\n:1\r\n",
        "what needs no memory is executed"
    );
    assert_eq!(pipeline(&mut client, "SELECT 1; FLUSHDB"), [OK; 2]);
    assert_eq!(
        exec(&mut client, "SETRANGE k 99999 v; SET {k}2 v"),
        "*2\r\n:100000\r\n+OK\r\n",
        "begun, it goes on"
    );
    // The script stores more than its leader has reserved, so it is undone and sent again with the writes behind it.
    let script = "redis.call('incr',KEYS[1])return(redis.call('setrange',KEYS[2],2e5,'v'))";
    let replies =
        pipeline(&mut client, &format!("FLUSHDB; EVAL {script} 2 {{k}}n k; DEL k; GETDEL {{k}}n; EXISTS k"));
    assert_eq!(replies, [OK, ":200001\r\n", ":1\r\n", "$1\r\n1\r\n", ":0\r\n"]);
    let refused = exec(&mut client, "SET k 1; SETRANGE {k}2 40000000 v; PUBLISH news k");
    assert!(refused.starts_with("-EXECABORT") && refused.contains("Nothing was changed"), "{refused}");
    assert_eq!(client.call("EXISTS k"), ":0\r\n");
}

#[test]
fn operators_see_transactions_and_databases() {
    let cluster = Cluster::one_node();
    let [mut admin, mut client, mut monitor] = [(); 3].map(|()| cluster.client());
    assert_eq!(admin.call("CONFIG SET slowlog-log-slower-than 0"), OK);
    assert_eq!(pipeline(&mut client, "SELECT 3; MULTI; DECR k; DECR k"), [OK, OK, QUEUED, QUEUED]);
    wait_for_reply(&mut admin, "CLIENT LIST", &[" flags=x db=3 ", " multi=2 "]);
    assert_eq!([client.call("DISCARD"), monitor.call("MONITOR")], [OK; 2]);

    assert_eq!(exec(&mut client, "INCR k; INCR k"), "*2\r\n:1\r\n:2\r\n");
    for command in [r#""MULTI""#, r#""INCR" "k""#, r#""INCR" "k""#, r#""EXEC""#] {
        let line = monitor.reply();
        assert!(line.contains(" [3 ") && line.ends_with(&format!("] {command}\r\n")), "{command}: {line}");
    }
    wait_for_reply(&mut admin, "SLOWLOG GET -1", &["$4\r\nincr\r\n$1\r\nk\r\n"]);
    let calls = ["cmdstat_multi:calls=2,", "cmdstat_incr:calls=2,", "cmdstat_exec:calls=1,"];
    wait_for_reply(&mut admin, "INFO commandstats", &calls);
    let stats = admin.call("INFO commandstats");
    assert!(!stats.contains("cmdstat_decr:"), "what was discarded was never called: {stats}");
}

#[test]
fn transfers_keep_their_sum_while_a_node_is_killed() {
    let mut cluster = Cluster::start(Options::default());
    let through_proxy = check::Options { keys: 64, ..cluster.check_options(Duration::from_secs(120)) };
    let targets = cluster.addresses.iter().map(|a| a.client.to_string()).collect();
    let at_nodes = check::Options { targets, is_cluster: true, ..through_proxy.clone() };
    let checks = [through_proxy, at_nodes].map(|options| {
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        (
            end,
            std::thread::spawn(move || {
                check::run(&check::Options { has_transactions: true, ..options }, async {
                    ended.await.unwrap_or(())
                })
            }),
        )
    });
    for mut client in [cluster.client(), cluster.node_client(1)] {
        wait_for_execs(&mut client);
    }
    cluster.kill(1);
    wait_for_execs(&mut cluster.client());
    for (end, checking) in checks {
        drop(end);
        let report = checking.join().expect("the check ends").expect("the check can run");
        let transactions = report.transactions.expect("they are enabled");
        assert_clean(&report);
        assert!(transactions.is_conclusive(), "{transactions}");
    }
}

/// Waits until the process that `client` is connected to has executed 100 more EXECs.
pub(crate) fn wait_for_execs(client: &mut Client) {
    let mut execs = || {
        let stats = client.call("INFO commandstats");
        let calls = stats.split_once("cmdstat_exec:calls=").and_then(|(_, rest)| rest.split(',').next());
        calls.map_or(0, |calls| calls.parse::<u64>().expect("a number"))
    };
    let wanted = execs() + 100;
    eventually("transactions", START, || if execs() >= wanted { Ok(()) } else { Err("too few".to_owned()) });
}
