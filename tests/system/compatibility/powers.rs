//! Powers at level 10, on nodes whose C library rounds them differently than version 0.6.0 does.

use super::gate::old_cluster;
use crate::support::client::{call_at, pipeline};
use crate::support::cluster::{Cluster, START};
use crate::support::process::Process;
use crate::support::tool::exits_with;
use crate::support::wait::eventually;
use ringfort_lua::Sha;
use ringfort_resp::rounding::Rounding;

const REFUSAL: &str = "C library cannot compute powers";

/// Starts a cluster at level 10 whose nodes use the functions that glibc has for processors without FMA.
fn cluster_without_fma() -> (Cluster, [Process; 3]) {
    let mut cluster = old_cluster(10);
    cluster.use_real_timers();
    let nodes = [0, 1, 2].map(|n| {
        let mut node = cluster.tool(&format!("node --parent-pipe --workers 1 --id n{}", n + 1));
        node.arg("--data-dir").arg(cluster.node_folder(n));
        node.env("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-FMA,-FMA4,-AVX2");
        Process::spawn(&mut node, &cluster.folder.join(format!("without-fma-{n}.log")))
    });
    cluster.start_proxy();
    cluster.wait_until_all_serve();
    nodes[0].wait_until_it_says("rounds powers differently than feature level 10");
    (cluster, nodes)
}

#[test]
fn writes_that_show_a_power_are_refused_until_the_level_is_raised() {
    let (cluster, mut nodes) = cluster_without_fma();
    let mut client = cluster.client();
    let library = "#!lua name=l\nredis.register_function('f', function() return 10^1.5 end)";
    assert_eq!(client.call_words(&["FUNCTION", "LOAD", library]), b"$1\r\nl\r\n");
    assert!(client.call("SCRIPT LOAD return(10^1.5)").starts_with("$40"));
    assert_eq!(client.call("JSON.SET j $ 10.0"), "+OK\r\n");
    let writes = [
        "EVAL return(10^1.5) 1 k",
        "EVAL return(ARGV[1]^1.5) 1 k 10",
        "EVAL return(math.exp(1)) 1 k",
        &format!("EVALSHA {} 1 k", Sha::of(b"return(10^1.5)")),
        "FCALL f 1 k",
        "JSON.NUMPOWBY j $ 1.5",
        "MULTI;SET {j}a 1;JSON.NUMPOWBY j $ 1.5;EXEC",
        "MULTI;SET k 1;JSON.NUMPOWBY j $ 1.5;EXEC",
    ];
    let mut last_reply =
        |lines: &str| pipeline(&mut client, lines).pop().expect("a reply").trim_end().to_owned();
    for write in writes {
        let reply = last_reply(write);
        assert!(reply.contains(REFUSAL), "{write}: {reply}");
    }
    let direct = cluster.node_client(cluster.leader_of("{j}a")).call("JSON.NUMPOWBY j $ 1.5");
    assert!(direct.contains(REFUSAL), "{direct}");

    // A read leaves no mark for the next entry, and neither exact powers nor logarithms need the library.
    assert_eq!(last_reply("EVAL_RO return(10^1.5+math.exp(0)) 1 k"), ":32");
    assert_eq!(last_reply("EVAL return(2^10+math.log(3)+math.log10(100)) 1 k"), ":1027");
    assert_eq!(last_reply("EXISTS k {j}a"), ":0");

    eventually("the raise", START, || exits_with(&mut cluster.tool("upgrade --finish"), 0, "feature level"));
    for write in writes {
        eventually(write, START, || {
            let reply = last_reply(write);
            if reply.contains("ERR") { Err(reply) } else { Ok(()) }
        });
    }
    assert!(nodes.iter_mut().all(Process::is_running));
}

#[test]
fn an_entry_that_hides_its_power_stops_the_nodes_unanswered_until_they_have_the_right_library() {
    // The stop is no error of the script, which `pcall` could catch.
    let power = "select(2,pcall(loadstring('return(10^23)')))";
    let (mut cluster, mut nodes) = cluster_without_fma();
    let leader = cluster.leader_of("k");
    let write = format!("EVAL redis.call('SET',KEYS[1],tostring({power}==1e23)) 1 k");
    let reply = call_at(cluster.addresses[leader].client, &write);
    assert!(reply.is_err(), "{reply:?}");
    nodes[leader].fails_with("it computes a power at feature level 10");
    drop(nodes);

    (0..3).for_each(|n| cluster.start_node(n));
    if Rounding::Glibc.is_unavailable() {
        return cluster.node(leader).fails_with("it computes a power at feature level 10");
    }
    cluster.wait_until_all_serve();
    assert_eq!(cluster.client().call("GET k"), "$5\r\nfalse\r\n");
    cluster.wait_until_equal();
}
