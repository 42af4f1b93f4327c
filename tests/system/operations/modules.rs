//! JSON documents and Bloom filters in backups, feeds, imports and comparisons.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, START};
use crate::support::feed::Feed;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::tool::exits_with;
use crate::support::wait::{equals, eventually};

#[track_caller]
fn write(cluster: &Cluster, lines: &str) {
    let mut client = cluster.client();
    for line in lines.split("; ") {
        let reply = client.call_words(&line.split(' ').collect::<Vec<_>>());
        assert!(!reply.starts_with(b"-"), "{line}: {}", reply.escape_ascii());
    }
}

#[track_caller]
fn run(cluster: &Cluster, line: &str, code: i32, text: &str) {
    exits_with(cluster.tool(line).current_dir(&cluster.folder.0), code, text).expect("its result");
}

#[test]
fn both_types_reach_a_second_site_and_come_back_from_a_backup() {
    let (first, second) = (Cluster::one_node(), Cluster::one_node());
    write(&first, &format!(r#"JSON.SET large $ {{"n":[1],"text":"{}"}}"#, "x".repeat(5000)));
    write(&first, "EXPIRE large 9000; BF.INSERT full CAPACITY 2 NONSCALING ITEMS a");
    let feed = Feed::start(&first, "--for ringfort");
    let line = format!("import redis://{}", feed.address);
    let import = Process::spawn(&mut second.tool(&line), &second.folder.0.join("import.log"));
    import.wait_until_it_says("copied 2 keys");
    write(&first, "JSON.NUMINCRBY large $.n[-1] 0.1; JSON.MSET a $ [1] b $ [2]; JSON.DEL a $[0]");
    write(&first, "BF.MADD full b c; BF.RESERVE grown 0.01 1; BF.MADD grown a b c d; COPY grown {grown}copy");
    run(&second, "promote", 0, "switch now");
    let compare = format!("compare redis://{} --wait 0", first.proxy_address);
    run(&second, &compare, 0, "equal: compared 5 keys");

    second.wait_until_the_map_has_spread();
    run(&second, "backup all.rdb", 0, "needs the JSON module");
    write(&second, "JSON.NUMINCRBY large $.n[0] 1e-15; BF.ADD grown e");
    run(&second, &compare, 3, "2 differed");
    run(&second, "restore all.rdb --merge", 0, "loaded 5 keys");
    run(&second, &compare, 0, "equal: compared 5 keys");
}

#[test]
fn a_replica_without_the_modules_gets_neither_type() {
    let Some(redis) = Redis::start(&["--propagation-error-behavior", "panic"]) else { return };
    let cluster = Cluster::one_node();
    let mut feed = Feed::start(&cluster, "--for redis-7.0");
    let mut replica = Client::connect(redis.address);
    write(&cluster, "SET plain 1");
    replica.call(&format!("REPLICAOF {} {}", feed.address.ip(), feed.address.port()));
    eventually("the copy", START, || equals(replica.call("DBSIZE"), ":1\r\n"));

    write(&cluster, "JSON.SET document $ 1");
    feed.process.wait_until_it_says("\"document\" in database 0 is a JSON document: add --modules");
    write(&cluster, "DEL document; BF.ADD filter a");
    feed.restart(&cluster, "--for redis-7.0");
    feed.process
        .wait_until_it_says("\"filter\" in database 0 is a Bloom filter, at which a Valkey would exit");
    assert_eq!(replica.call("DBSIZE"), ":1\r\n");
}
