//! Commands with over a million arguments, and the longest keys.

use crate::support::client::encode;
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
