//! A cluster with `sharded = false` on every port, and the ways of its keys to a sharded cluster and back.

use crate::operations::backup::folder::back_up_folder;
use crate::support::client::{call_at, wait_for_part};
use crate::support::cluster::{Cluster, Options, START, free_ports};
use crate::support::feed::Feed;
use crate::support::process::Process;
use crate::support::tool::stdout_of;
use crate::support::wait::{contains, equals, eventually, starts_with};
use ringfort_testing::slot_of;

const OK: &str = "+OK\r\n";
const FILL: &str = "for n = 1, 3000 do redis.call('SET', 'site:' .. n, n) end";
/// Deletes the keys of a prefix, as the caches of web applications do.
const FLUSH: &str =
    "local at = 0 repeat local batch = redis.call('SCAN', at, 'MATCH', 'site:*') at = tonumber(batch[1])
    for _, key in ipairs(batch[2]) do redis.call('DEL', key) end until at == 0 return redis.call('DBSIZE')";

#[test]
fn every_port_names_the_leader_of_the_one_slot() {
    let mut cluster = Cluster::prepare(Options { is_sharded: false, ..Options::default() });
    let (sentinels, mut text) = (free_ports(3), cluster.config_text());
    for (n, sentinel) in (1..).zip(&sentinels) {
        let id = format!("id = \"n{n}\"\n");
        text = text.replace(&id, &format!("{id}sentinel = \"{sentinel}\"\n"));
    }
    cluster.write_config(text);
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    assert_eq!(cluster.client().call("MSET a 1 {b} 2"), OK);
    assert_eq!(cluster.client().call("CONFIG SET sentinel-names a"), OK);
    // Start again if the leader changes meanwhile.
    eventually("one leader on all ports", START, || {
        let leader = cluster.leader_of("a");
        let (mut own, mut other) = (cluster.node_client(leader), cluster.node_client((leader + 1) % 3));
        let addresses = cluster.addresses[leader];
        contains(
            call_at(sentinels[0], "SENTINEL GET-MASTER-ADDR-BY-NAME a")?,
            &addresses.proxy.port().to_string(),
        )?;
        let (ip, port) = (addresses.client.ip().to_string(), addresses.client.port());
        let range = format!("*1\r\n*5\r\n:0\r\n:16383\r\n*4\r\n${}\r\n{ip}\r\n:{port}\r\n", ip.len());
        starts_with(other.call("CLUSTER SLOTS"), &range)?;
        let moved = &format!("-MOVED {} {ip}:{port}\r\n", slot_of(b"a").0)[..];
        for line in ["GET a", "MGET a {b}", "BLPOP a 0", "EVAL return 1 a", "SPUBLISH a m"] {
            equals(other.call(line), moved)?;
        }
        equals(other.exec("DBSIZE;GET a"), moved)?;
        starts_with(other.exec("DBSIZE"), "-MOVED 0 ")?;
        starts_with(other.call("DBSIZE"), "-CLUSTERDOWN This node leads no slots")?;
        equals(own.exec("DBSIZE;EXISTS a {b}"), "*2\r\n:2\r\n:2\r\n")?;
        equals(own.call("SCAN 0 MATCH {b}*"), "*2\r\n$1\r\n0\r\n*1\r\n$3\r\n{b}\r\n")?;
        ('a'..='h').try_for_each(|channel| equals(own.call(&format!("SPUBLISH {channel} m")), ":0\r\n"))
    });
}

#[test]
fn keys_reach_a_sharded_cluster_by_the_feed_and_return_in_a_backup() {
    let mut one = Cluster::start(Options { is_sharded: false, workers: 2, ..Options::one_node() });
    let (sharded, mut client) = (Cluster::one_node(), one.client());
    one.wait_for_preferred_leaders();
    assert_eq!(client.call("MSET a 1 {b} 2 c 3"), OK);
    let feed = Feed::start(&one, "--for ringfort");
    let mut import = sharded.tool(&format!("import redis://{}", feed.address));
    let import =
        Process::spawn(import.env("TMPDIR", &sharded.folder.0), &sharded.folder.0.join("import.log"));
    import.wait_until_it_says("following the source");
    assert_eq!(client.exec("MOVE a 1;MOVE {b} 1;FLUSHDB;SWAPDB 0 1"), "*4\r\n:1\r\n:1\r\n+OK\r\n+OK\r\n");
    assert_eq!(client.call("RENAME a {d}"), OK);
    wait_for_part(&mut sharded.client(), "EXISTS {b} {d}", ":2");
    feed.wait_for("sync_full:1\r");
    stdout_of(&mut one.tool(&format!("compare redis://{}", sharded.proxy_address)));

    let file = one.folder.0.join("backup.rdb").display().to_string();
    stdout_of(&mut sharded.tool(&format!("backup {file}")));
    drop((import, feed));
    assert_eq!(client.call("MSET {d} 5 e 6"), OK);
    stdout_of(&mut one.tool(&format!("restore {file} --replace --yes")));
    assert_eq!(client.call("DBSIZE"), ":2\r\n");
    one.stop_all();
    assert_eq!(back_up_folder(&one.node_folder(0), &[]).unwrap().0.number("{d}"), 1);
}

#[test]
fn the_flush_of_a_prefix_costs_little_for_each_key() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    assert_eq!(client.call("SET other 1"), OK);
    assert_eq!(client.call_words(&["EVAL", FILL, "0"]), b"$-1\r\n");
    assert_eq!(client.call("CONFIG SET script-units 135000"), OK);
    assert_eq!(String::from_utf8_lossy(&client.call_words(&["EVAL", FLUSH, "0"])), ":1\r\n");
    // The proxy guesses that a key which was found is still there.
    for (between, reply) in [("", b":1\r\n"), ("redis.call('DEL', 'a', 'other')", b":0\r\n")] {
        assert_eq!(client.call("SET other 1"), OK);
        let script =
            format!("local key = redis.call('SCAN', 0)[2][1] {between} return redis.call('DEL', key)");
        assert_eq!(client.call_words(&["EVAL", &script, "0"]), reply);
    }
}
