//! Commands with over a million arguments, and the longest keys.

use crate::support::client::{Client, encode};
use crate::support::cluster::Cluster;

const OK: &str = "+OK\r\n";

#[test]
fn a_whole_cache_is_cleared_by_one_command() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    assert_eq!(client.call("MSET c:0 a c:500000 b c:1099999 c kept d"), OK);
    let keys: Vec<_> = (0..1_100_000).map(|n| format!("c:{n}")).collect();
    let args: Vec<_> =
        ["DEL"].into_iter().chain(keys.iter().map(String::as_str)).map(str::as_bytes).collect();
    client.send(&[encode(&args), encode(&[b"DBSIZE"])].concat()).expect("sent");
    assert_eq!([client.reply(), client.reply()], [":3\r\n", ":1\r\n"]);
}

pub(crate) fn a_very_large_command_takes_effect_wholly_or_not_at_all() {
    let cluster = Cluster::one_node();
    let value = vec![b'v'; 700_000];
    for (address, tag) in [(cluster.proxy_address, ""), (cluster.addresses[0].client, "{t}")] {
        let (mut writer, mut reader) = (Client::connect(address), Client::connect(address));
        let keys: Vec<_> = (0..100).map(|n| format!("{tag}page:{n}")).collect();
        let pairs = keys.iter().flat_map(|key| [key.as_bytes(), &value]);
        let mset: Vec<_> = [&b"MSET"[..]].into_iter().chain(pairs).collect();
        let exists = format!("EXISTS {}", keys.join(" "));

        let too_long = format!("{tag}{}", "k".repeat((1 << 20) + 1));
        writer.send(&encode(&[&mset[..], &[too_long.as_bytes(), b"v"]].concat())).expect("sent");
        assert!(writer.reply().starts_with("-ERR key exceeds"));
        assert_eq!(reader.call(&exists), ":0\r\n");

        writer.send(&encode(&mset)).expect("sent");
        std::thread::scope(|scope| {
            let reply = scope.spawn(|| writer.reply());
            while !reply.is_finished() {
                assert!([":0\r\n", ":100\r\n"].contains(&reader.call(&exists).as_str()));
            }
            assert_eq!(reply.join().expect("a reply"), OK);
        });
        assert_eq!(reader.call(&exists), ":100\r\n");
    }
    let keys: Vec<_> = (0..100).map(|n| format!("page:{n}")).collect();
    let all = cluster.client().call(&format!("MGET {}", keys.join(" ")));
    assert!(all == format!("*100\r\n{}", format!("$700000\r\n{}\r\n", "v".repeat(700_000)).repeat(100)));
}

#[test]
fn the_longest_key_is_tracked_awaited_and_kept() {
    let mut cluster = Cluster::one_node();
    let key = "k".repeat(1 << 20);
    let (mut writer, mut reader) = (cluster.client(), cluster.client());
    assert_eq!(
        writer.call(&format!("SET {key}k v")),
        "-ERR key exceeds maximum allowed size (1048576 bytes)\r\n"
    );

    reader.send(&encode(&[b"BLPOP", key.as_bytes(), b"0"])).expect("sent");
    assert_eq!(writer.call(&format!("RPUSH {key} job")), ":1\r\n");
    assert!(reader.reply().ends_with("k\r\n$3\r\njob\r\n"));

    reader.call("HELLO 3");
    assert_eq!(reader.call("CLIENT TRACKING ON"), OK);
    assert_eq!(reader.call(&format!("GET {key}")), "_\r\n");
    assert_eq!(writer.call(&format!("SET {key} v")), OK);
    assert!(reader.reply().starts_with(">2\r\n$10\r\ninvalidate\r\n"));

    // The proxy parses the replies of a transaction over several slots, and this error quotes its key.
    for line in ["MULTI", "SET a 1", &format!("XPENDING x{} group", &key[1..])] {
        writer.call(line);
    }
    assert!(writer.call("EXEC").starts_with("*2\r\n+OK\r\n-NOGROUP"));

    cluster.kill_all();
    cluster.start_all();
    assert_eq!(cluster.client().call(&format!("GET {key}")), "$1\r\nv\r\n");
}
