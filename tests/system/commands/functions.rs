//! Functions on real processes. Their replies are compared with Redis's in `tests/system/differential`.

use crate::commands::scripts::pipeline;
use crate::support::client::{Client, encode, encode_line, wait_for_part};
use crate::support::cluster::{Cluster, Options};

const LOADED: &str = "$3\r\nlib\r\n";

/// Loads a library whose function `add` adds `step`. The code is padded so that a new replica of a group that holds it
/// is filled by snapshot, not from the log.
fn load(client: &mut Client, options: &[&[u8]], step: u32) -> String {
    let code = format!(
        "#!lua name=lib
        local function reading(name, f) redis.register_function{{function_name = name, callback = f, flags = {{'no-writes'}}}} end
        redis.register_function('add', function(keys, args) return redis.call('incrby', keys[1] or args[1], {step}) end)
        reading('step', function() return {step} end)
        reading('spin', function() while true do end end){}",
        " ".repeat(70_000)
    );
    client
        .send(&encode(&[&[&b"FUNCTION"[..], b"LOAD"], options, &[code.as_bytes()]].concat()))
        .expect("sent");
    client.reply()
}

#[test]
fn a_call_gets_the_same_results_in_a_partition_and_in_the_proxy() {
    let cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    let code = "#!lua name=lib
        local state = {calls = 0}
        local function all(keys) for _, key in ipairs(keys) do redis.call('sadd', key, 'b', 'aa', 'a') end end
        redis.register_function('count', function(keys) all(keys) pcall(function() state.calls = 1 end) end)
        redis.register_function('sort', function(keys) all(keys) return redis.call('sort', keys[1], 'by', '_') end)
        redis.register_function('get', function(keys) return redis.call('sort_ro', keys[1], 'by', '_', 'get', '#', 'get', 'x*') end)
        redis.register_function('scale', function() return math.floor(100000 * 10^-5) end)";
    client.send(&encode(&[b"FUNCTION", b"LOAD", code.as_bytes()])).expect("sent");
    assert_eq!(client.reply(), LOADED);
    for keys in ["1 a", "2 a b"] {
        let error = client.call(&format!("FCALL count {keys}"));
        assert!(error.contains("variable 'state.calls'") && error.contains("Nothing was changed"), "{error}");
        let calls = format!("EXISTS a b; FCALL scale {keys}; FCALL sort {keys}");
        assert_eq!(pipeline(&mut client, &calls), ":0 :1 *3 $1 a $2 aa $1 b");
        assert_eq!(pipeline(&mut client, &format!("FCALL get {keys}")), "*6 $1 a $-1 $2 aa $-1 $1 b $-1");
        client.call("DEL a b");
    }
}

#[test]
fn a_library_runs_everywhere_at_once_and_lasts_like_data() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let mut client = cluster.client();
    assert_eq!(client.call("CONFIG SET script-units 10000000000"), "+OK\r\n");
    assert_eq!(load(&mut client, &[], 1), LOADED);
    let calls = "FCALL add 1 a; FCALL_RO step 1 b; FCALL add 0 c; MULTI; FCALL add 1 d; EXEC";
    assert_eq!(pipeline(&mut client, calls), ":1 :1 :1 +OK +QUEUED *1 :1");
    assert!(!client.call("RINGFORT MAP").contains("register_function"));

    // The library can be replaced after the leader of the meta group has died.
    let lost = cluster.meta_leader();
    cluster.kill(lost);
    assert_eq!(load(&mut client, &[b"REPLACE"], 10), LOADED);
    assert_eq!(pipeline(&mut client, calls), ":11 :10 :11 +OK +QUEUED *1 :11");

    // The library reaches a node that lost its data, and survives a restart of the whole cluster.
    std::fs::remove_dir_all(cluster.node_folder(lost)).expect("removed");
    cluster.start_node(lost);
    cluster.wait_until_joined(lost);
    cluster.wait_until_whole();
    cluster.stop_all();
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    let (mut client, leader) = (cluster.client(), cluster.leader_of("a"));
    assert_eq!(pipeline(&mut client, calls), ":21 :10 :21 +OK +QUEUED *1 :21");

    // A cluster-aware client sends these commands to every node, and each must succeed.
    let mut nodes = [0, 1, 2].map(|n| cluster.node_client((leader + n) % 3));
    assert_eq!(load(&mut nodes[0], &[], 100), "-ERR Library 'lib' already exists\r\n");
    assert_eq!(nodes.each_mut().map(|node| node.call("FUNCTION DELETE lib")), ["+OK\r\n"; 3]);
    assert_eq!(nodes.each_mut().map(|node| load(node, &[], 100)), [LOADED; 3]);
    assert!(
        pipeline(&mut nodes[1], "READONLY; FCALL step 1 a").starts_with("+OK -MOVED "),
        "it has older code"
    );
    assert_eq!(pipeline(&mut nodes[0], "FCALL step 1 a; FCALL add 1 a"), ":100 :121");
    wait_for_part(&mut nodes[1], "FCALL step 1 a", ":100\r\n");
    wait_for_part(&mut client, "FCALL step 1 b", ":100\r\n");

    nodes[0].send(&encode_line("FCALL spin 1 a")).expect("sent");
    wait_for_part(&mut client, "FUNCTION STATS", "*4\r\n$5\r\nfcall\r\n$4\r\nspin\r\n$1\r\n1\r\n$1\r\na\r\n");
    assert_eq!(client.call("FUNCTION KILL"), "+OK\r\n");
    assert!(nodes[0].reply().starts_with("-ERR Script killed by user"));
    cluster.wait_until_digests_are_equal();
}
