//! Cluster-wide settings: a CONFIG SET through any process reaches all of them and survives restarts.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options};
use crate::support::wait::{equals, eventually};
use std::net::SocketAddr;
use std::time::Duration;

/// Deadline for a process to learn of a setting that was changed through another one.
const HEARD: Duration = Duration::from_secs(5);

fn get(client: &mut Client, name: &str) -> String {
    let reply = client.call(&format!("CONFIG GET {name}"));
    reply.rsplit("\r\n").nth(1).unwrap_or_default().to_owned()
}

#[track_caller]
fn all_see(addresses: &[SocketAddr], name: &str, value: &str) {
    for address in addresses {
        let mut client = Client::connect(*address);
        eventually(&format!("{address} shows {name} {value}"), HEARD, || {
            equals(get(&mut client, name), value)
        });
    }
}

/// Uses five nodes, so that two of them have no replica of the meta group and only follow its map.
#[test]
fn a_setting_holds_for_every_process_and_is_kept() {
    let mut cluster = Cluster::start(Options { nodes: 5, workers: 2, ..Options::default() });
    let mut everywhere = vec![cluster.proxy_address];
    everywhere.extend(cluster.addresses.iter().flat_map(|a| [a.client, a.proxy]));

    // The process that accepted a CONFIG SET shows the new value at once.
    for (n, address) in everywhere.iter().enumerate() {
        let mut client = Client::connect(*address);
        assert!(client.call("SHUTDOWN NOSAVE").starts_with("-ERR SHUTDOWN is not supported"));
        let value = 100 + n;
        assert_eq!(client.call(&format!("CONFIG SET timeout {value} slowlog-max-len {value}")), "+OK\r\n");
        let mut other = Client::connect(*address);
        assert_eq!(get(&mut client, "timeout"), value.to_string());
        assert_eq!(get(&mut other, "slowlog-max-len"), value.to_string(), "another connection");
    }
    all_see(&everywhere, "timeout", &(100 + everywhere.len() - 1).to_string());

    // A CONFIG SET with one invalid argument changes nothing.
    let mut client = cluster.client();
    let before = client.call("CONFIG GET *");
    assert_eq!(
        client.call("CONFIG SET timeout 5 maxmemory-policy sometimes"),
        "-ERR CONFIG SET failed (possibly related to argument 'maxmemory-policy') - argument(s) must be one of the following: \
         volatile-lru, volatile-lfu, volatile-random, volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction\r\n"
    );
    assert_eq!(client.call("CONFIG SET appendonly no"), "+OK\r\n");
    assert!(client.call("CONFIG SET appendfsync no").contains("can't set immutable config"));
    assert!(client.call("CONFIG REWRITE").starts_with("-ERR CONFIG REWRITE is not needed"));
    assert_eq!(client.call("CONFIG GET *"), before);

    // The config file gives only the initial value of maxmemory. A value that is set later survives a restart.
    assert_eq!(get(&mut client, "maxmemory"), (1u64 << 30).to_string());
    assert_eq!(client.call("CONFIG SET maxmemory 64mb"), "+OK\r\n");
    for n in 0..5 {
        cluster.kill(n);
    }
    cluster.start_all();
    all_see(&everywhere, "maxmemory", &(64u64 << 20).to_string());
}

#[test]
fn a_setting_is_changed_without_the_node_that_led_and_not_without_a_majority() {
    let mut cluster = Cluster::start(Options::default());
    // The node with the lowest id is the preferred leader of the meta group.
    cluster.kill(0);
    let mut client = cluster.client();
    assert_eq!(client.call("CONFIG SET timeout 7"), "+OK\r\n");
    assert_eq!(cluster.node_client(1).call("CONFIG SET slowlog-max-len 7"), "+OK\r\n");
    cluster.kill(1);
    let refused = client.call("CONFIG SET timeout 8");
    assert!(refused.starts_with("-CLUSTERDOWN ") || refused.starts_with("-ERR outcome unknown"), "{refused}");
    cluster.start_all();
    assert_eq!(cluster.node_client(0).call("CONFIG SET timeout 9"), "+OK\r\n");
    let addresses: Vec<SocketAddr> = cluster.addresses.iter().map(|a| a.client).collect();
    all_see(&addresses, "timeout", "9");
    all_see(&addresses, "slowlog-max-len", "7");
}

/// Settings, the commands that follow them in one pipeline, and a part of the last reply.
const FOLLOWED: [(&str, &[&str], &str); 12] = [
    ("maxmemory-policy allkeys-lfu", &["OBJECT FREQ KEY"], ":"),
    ("maxmemory-policy noeviction", &["OBJECT FREQ KEY"], "not selected"),
    ("maxmemory 1", &["SET KEY 1"], "-OOM"),
    ("maxmemory 0", &["SET KEY 1"], "+OK"),
    ("hash-max-listpack-entries 0", &["DEL KEY", "HSET KEY f v", "OBJECT ENCODING KEY"], "hashtable"),
    ("maxmemory 1", &["SET KEY 1"], "-OOM"),
    ("maxmemory 1gb", &["SET KEY 1"], "+OK"),
    ("hash-max-ziplist-entries 9", &["DEL KEY", "HSET KEY f v", "OBJECT ENCODING KEY"], "listpack"),
    ("script-units 1000", &["EVAL_RO 'for i = 1, 9000 do end return 7' 1 KEY"], "script-units"),
    ("script-units 50000000", &["EVAL 'for i = 1, 9000 do end return 7' 1 KEY"], ":7"),
    ("slowlog-log-slower-than 0", &["ECHO logged", "SLOWLOG GET"], "logged"),
    ("slowlog-log-slower-than -1", &["SLOWLOG RESET", "SLOWLOG LEN"], ":0"),
];

#[test]
fn the_next_command_follows_a_setting_on_every_kind_of_port() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let key = cluster.key_in(5, "key");
    let leader = cluster.leader_of(&key);
    assert_eq!(cluster.client().call(&format!("SET {key} 1")), "+OK\r\n");
    let (own, other) = (cluster.addresses[leader], cluster.addresses[(leader + 1) % 3]);
    for address in [cluster.proxy_address, own.client, other.proxy] {
        let mut client = Client::connect(address);
        for (setting, commands, expected) in FOLLOWED {
            let pipeline =
                format!("CONFIG SET {setting}\r\n{}\r\n", commands.join("\r\n").replace("KEY", &key));
            assert_eq!(client.call_raw(&pipeline), "+OK\r\n", "{setting}");
            let replies: Vec<String> = commands.iter().map(|_| client.reply()).collect();
            assert!(replies[commands.len() - 1].contains(expected), "{setting} at {address}: {replies:?}");
        }
        // The write waits for room before it is refused, and the second change must not overtake it meanwhile.
        let pipeline = format!("CONFIG SET maxmemory 1\r\nSET {key} 1\r\nCONFIG SET maxmemory 0\r\n");
        let replies = [client.call_raw(&pipeline), client.reply(), client.reply()];
        assert!(replies[1].starts_with("-OOM"), "{address}: {replies:?}");
    }
}
