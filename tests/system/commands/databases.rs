//! The unsharded databases on real processes. Their replies are compared with Redis's in `tests/system/differential`.

use crate::support::client::{encode, encode_line, pipeline};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{equals, eventually};

const OK: &str = "+OK\r\n";

#[test]
fn database_16_takes_any_keys_together_and_outlives_its_leader() {
    let mut cluster = Cluster::start(Options::default());
    let (mut client, mut sharded, mut waiter) = (cluster.client(), cluster.client(), cluster.client());
    assert_eq!(sharded.call("SET a sharded"), OK);
    assert!(sharded.call("CONFIG GET databases").ends_with("\r\n32\r\n"));
    assert!(cluster.node_client(0).call("SELECT 16").contains("only a proxy"));

    assert_eq!(pipeline(&mut client, "SELECT 16; MSET a 1 b 2; RENAME a c; DBSIZE"), [OK, OK, OK, ":2\r\n"]);
    assert_eq!(client.call("WATCH b c"), OK);
    assert_eq!(
        pipeline(&mut client, "MULTI; FLUSHDB; INCR d; KEYS *; RANDOMKEY; SCAN 0; EXEC")[6],
        "*5\r\n+OK\r\n:1\r\n*1\r\n$1\r\nd\r\n$1\r\nd\r\n*2\r\n$1\r\n0\r\n*1\r\n$1\r\nd\r\n"
    );
    let script = b"redis.call('set', 'e', 1) return redis.call('incr', 'd') + redis.call('dbsize')";
    client.send(&encode(&[b"EVAL", script, b"0"])).expect("sent");
    assert_eq!(client.reply(), ":4\r\n");
    for line in ["MOVE d 0", "COPY d d DB 17", "SWAPDB 0 16", "CLUSTER COUNTKEYSINSLOT 0"] {
        assert!(client.call(line).starts_with("-ERR "), "{line}");
    }

    assert_eq!(waiter.call("SELECT 16"), OK);
    waiter.send(&encode_line("BLMOVE jobs taken LEFT LEFT 0")).expect("sent");
    // The key `06S` is in slot 0, like all of database 16.
    assert_eq!(sharded.call("CLUSTER KEYSLOT 06S"), ":0\r\n");
    cluster.kill(cluster.leader_of("06S"));
    eventually("a new leader", START, || equals(client.call("GET d"), "$1\r\n2\r\n"));
    assert_eq!(client.call("RPUSH jobs job"), ":1\r\n");
    assert_eq!(waiter.reply(), "$3\r\njob\r\n");

    assert_eq!(sharded.call("DBSIZE"), ":1\r\n");
    assert_eq!(pipeline(&mut client, "DBSIZE; FLUSHALL; DBSIZE"), [":3\r\n", OK, ":0\r\n"]);
    assert_eq!(sharded.call("DBSIZE"), ":0\r\n");
}
