//! What other clients see of a flush or a swap in a transaction. The steps that take a cluster share that of `distributed`.

use super::distributed::keys;
use crate::support::client::{encode_line, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{equals, eventually};

pub(super) fn others_learn_of_a_flush(cluster: &Cluster) {
    let [a, list, lock] = keys(cluster, "flushed");
    let [mut client, mut watcher, mut reader, mut waiter] = [(); 4].map(|()| cluster.client());
    client.call(&format!("SET {a} 1"));
    watcher.call(&format!("WATCH {a}"));
    let refusal = client.exec(&format!("FLUSHALL; SETRANGE {a} 40000000 v"));
    assert!(refusal.contains("Nothing was changed"), "{refusal}");
    assert_eq!(watcher.exec(&format!("GET {a}")), "*1\r\n$1\r\n1\r\n");

    let token = client.call(&format!("LOCK.ACQUIRE {lock} me 100000"));
    assert!(token.starts_with(':'), "{token}");
    let renew = format!("LOCK.RENEW {lock} {} 100000", token[1..].trim());
    let reply = client.exec(&format!("{renew}; SWAPDB 0 1; SWAPDB 0 1; {renew}"));
    assert_eq!(reply, "*4\r\n:1\r\n+OK\r\n+OK\r\n:0\r\n");

    watcher.call(&format!("WATCH {a}"));
    for line in ["HELLO 3", "CLIENT TRACKING ON", &format!("GET {a}")] {
        reader.call(line);
    }
    waiter.send(&encode_line(&format!("BLPOP {list} 0"))).expect("it is open");
    wait_for_part(&mut client, "INFO clients", "blocked_clients:1\r\n");
    let reply =
        client.exec(&format!("RPUSH {list} gone; FLUSHDB; SELECT 9; RPUSH {list} new; SWAPDB 0 9; DBSIZE"));
    assert!(reply.ends_with("+OK\r\n:0\r\n"), "{reply}");
    assert!(waiter.reply().ends_with("new\r\n"));
    assert!(reader.reply().contains("invalidate"));
    assert_eq!(watcher.exec(&format!("GET {a}")), "*-1\r\n");
}

pub(super) fn an_unsharded_database_can_flush_all(cluster: &Cluster) {
    let [mut sharded, mut unsharded] = [(); 2].map(|()| cluster.client());
    for line in ["SELECT 16", "SET a 5", "WATCH a"] {
        unsharded.call(line);
    }
    let reply = unsharded.exec("INCR a; FLUSHALL; INCR a; RENAME a b; KEYS *");
    assert_eq!(reply, "*5\r\n:6\r\n+OK\r\n:1\r\n+OK\r\n*1\r\n$1\r\nb\r\n");
    let script = "EVAL redis.call('incr','b')redis.call('flushall')return(redis.call('incr','b')) 0";
    assert_eq!([sharded.call(script), unsharded.call("DBSIZE")], [":1\r\n", ":0\r\n"]);
    assert_eq!([unsharded.call(script), sharded.call("DBSIZE")], [":1\r\n", ":0\r\n"]);
    assert_eq!(unsharded.exec(&format!("INCR b; {script}")), "*2\r\n:2\r\n:1\r\n");
}

#[test]
fn a_swap_that_fails_has_swapped_nothing() {
    let mut cluster = Cluster::start(Options { replicas: 1, leaders: None, ..Options::default() });
    let keys: Vec<_> = (0..16).map(|partition| cluster.key_in(partition, "key")).collect();
    let mut client = cluster.client();
    assert_eq!(client.call(&format!("MSET {} 1", keys.join(" 1 "))), "+OK\r\n");
    cluster.kill(2);
    assert!(client.call("SWAPDB 0 1").starts_with('-'));
    cluster.start_node(2);
    cluster.wait_until_serving();
    eventually("all keys in database 0", START, || equals(client.call("DBSIZE"), ":16\r\n"));
}
