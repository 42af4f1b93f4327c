//! JSON documents and Bloom filters are types like any other, on real processes. The documents `a` and `b` and the filter `c` lie in
//! three partitions.

use super::distributed::heard;
use crate::membership::split::split;
use crate::support::client::{Client, pipeline, wait_for_part};
use crate::support::cluster::{Cluster, Options};

const READS: &str = "JSON.MGET a absent c b $; BF.MEXISTS c x y z; BF.INFO c; EXPIRETIME a; EXPIRETIME c";

#[test]
fn documents_and_filters_are_types_like_any_other() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let client = &mut cluster.client();
    writes_over_several_slots_are_atomic(client);
    others_learn_of_writes(&cluster);

    // The split puts the values into snapshots, and the next writes are only in the logs.
    assert_eq!(run(client, "EXPIRE a 100000; EXPIRE c 100000"), ":1 :1");
    let before = run(client, READS);
    split(&mut cluster, 32);
    assert_eq!(run(client, READS), before);
    assert_eq!(run(client, "JSON.SET a $ [9]; BF.ADD c z; EXPIRE a 9 NX; EXPIRE c 9 NX"), "+OK :1 :0 :0");
    let before = run(client, READS);
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(run(&mut cluster.client(), READS), before);
    cluster.wait_until_digests_are_equal();

    values_expire_and_are_evicted(&mut cluster.client());
}

/// Sends commands, which are separated by `;`, and returns their replies with each line end replaced by a space.
fn run(client: &mut Client, lines: &str) -> String {
    pipeline(client, lines).concat().trim_end().replace("\r\n", " ")
}

fn writes_over_several_slots_are_atomic(client: &mut Client) {
    assert_eq!(run(client, "JSON.MSET a $ [1] b $ [2]; BF.RESERVE c 0.0001 2"), "+OK +OK");
    assert_eq!(client.exec("JSON.ARRAPPEND a . 3; BF.ADD c x; JSON.ARRLEN a"), "*3\r\n:2\r\n:1\r\n:2\r\n");
    let script = "redis.call('JSON.ARRAPPEND','b','$',redis.call('JSON.ARRPOP','a'))";
    assert_eq!(run(client, &format!("EVAL {script}return(redis.call('BF.ADD','c','y')) 0")), ":1");
    assert_eq!(run(client, "JSON.MGET a absent c b ."), "*4 $3 [1] $-1 $-1 $5 [2,3]");

    let before = run(client, READS);
    assert!(client.call("JSON.MSET a $ 0 absent $.x 0").starts_with("-ERR new objects"));
    assert!(client.call("JSON.MSET a $ 0 c $ 0").starts_with("-WRONGTYPE"));
    // The filter is full, so the item adds a layer. A filter beyond 32 MiB then undoes the run, in one slot or several.
    let calls = "redis.call('BF.ADD','c','z')redis.call('BF.RESERVE','{c}large','0.01','100000000')";
    for refusal in [
        client.exec("JSON.DEL b; JSON.CLEAR a; BF.ADD c z; BF.RESERVE large 0.01 100000000"),
        client.exec("JSON.NUMINCRBY a $[0] 1; BF.RESERVE {a}large 0.01 100000000"),
        client.call(&format!("EVAL {calls} 1 c")),
        client.call(&format!("EVAL {script}{calls} 0")),
    ] {
        assert!(refusal.contains("Nothing was changed"), "{refusal}");
    }
    assert_eq!(run(client, READS), before);
}

fn others_learn_of_writes(cluster: &Cluster) {
    let [mut writer, mut watcher, mut reader, mut subscriber] = [(); 4].map(|()| cluster.client());
    assert_eq!(run(&mut writer, "CONFIG SET notify-keyspace-events Kdg"), "+OK");
    cluster.wait_until_the_map_has_spread();
    subscriber.call("SUBSCRIBE __keyspace@0__:k");
    run(&mut reader, "HELLO 3; CLIENT TRACKING ON");
    // All events are those of one key, so a surplus one would take the place of the next.
    for (read, write, event) in [
        ("JSON.GET k", "JSON.SET k $ [1]", Some("json.set")),
        ("JSON.MGET a k $", "JSON.NUMINCRBY k $[0] 1", Some("json.numincrby")),
        ("JSON.TYPE k", "JSON.MSET b $ 1 k $ [5]", Some("json.mset")),
        ("JSON.ARRLEN k", "JSON.FORGET k $[0]", Some("json.del")),
        ("BF.CARD k", "BF.ADD k x", None),
        ("BF.EXISTS k y", "BF.ADD k y", None),
        ("BF.INFO k", "EXPIRE k 100000", Some("expire")),
    ] {
        reader.call(read);
        watcher.call("WATCH k");
        assert!(!writer.call(write).starts_with('-'), "{write}");
        assert_eq!(watcher.exec("JSON.DEL a"), "*-1\r\n", "{write}");
        assert_eq!(heard(&mut reader, 1), ["k"], "{write}");
        if let Some(event) = event {
            assert_eq!(heard(&mut subscriber, 1), [event]);
        }
    }
    watcher.call("WATCH a k");
    assert_eq!(run(&mut writer, "BF.ADD k x; JSON.DEL a $.absent"), ":0 :0");
    assert_eq!(watcher.exec("BF.CARD k"), "*1\r\n:2\r\n", "those writes have changed nothing");
}

fn values_expire_and_are_evicted(client: &mut Client) {
    assert_eq!(run(client, "PEXPIRE a 1; PEXPIRE c 1"), ":1 :1");
    wait_for_part(client, "DBSIZE", ":2\r\n");
    assert_eq!(run(client, "JSON.GET a; BF.EXISTS c x; DEL b k"), "$-1 :0 :2");
    let large = format!("JSON.SET a $ \"{}\"; BF.RESERVE c 0.01 10000", "v".repeat(10_000));
    assert_eq!(run(client, &large), "+OK +OK");
    assert_eq!(run(client, "CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru"), "+OK");
    wait_for_part(client, "DBSIZE", ":0\r\n");
}
