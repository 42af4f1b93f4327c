//! A node's resident memory follows its data.

use crate::support::client::{Client, encode, pipeline};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, eventually};

const MIB: usize = 1 << 20;

/// Sends the command `name` for each of the `keys`, with the arguments `rest`.
fn call_each(client: &mut Client, name: &str, keys: impl Iterator<Item = usize>, rest: &[&[u8]]) {
    let keys: Vec<_> = keys.map(|key| key.to_string()).collect();
    for keys in keys.chunks(64) {
        let commands = keys.iter().map(|key| encode(&[&[name.as_bytes(), key.as_bytes()], rest].concat()));
        client.send(&commands.collect::<Vec<_>>().concat()).expect("sent");
        keys.iter().for_each(|_| assert_ne!(client.try_reply().expect("a reply")[0], b'-'));
    }
}

#[track_caller]
fn wait_for_at_most(cluster: &mut Cluster, bytes: usize) {
    // The portable advice leaves pages resident until memory is short.
    if ringfort_resp::is_portable() {
        return;
    }
    eventually("less resident memory", START, || match cluster.node(0).anonymous_rss() {
        resident if resident <= bytes => Ok(()),
        resident => Err(format!("{} MiB instead of {}", resident / MIB, bytes / MIB)),
    });
}

#[test]
#[cfg(target_os = "linux")]
fn huge_pages_are_off() {
    let mut cluster = Cluster::one_node();
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.node(0).id())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

#[test]
fn memory_returns_after_deletions_and_a_flush() {
    let mut cluster = Cluster::one_node();
    let mut client = cluster.client();
    let empty = cluster.node(0).anonymous_rss();
    call_each(&mut client, "SET", 0..8000, &[&[b'v'; 5000]]);
    call_each(&mut client, "DEL", (0..8000).filter(|key| key % 10 != 0), &[]);
    wait_for_at_most(&mut cluster, empty + 20 * MIB);
    // The hashes are large collections, whose memory is the allocator's.
    call_each(&mut client, "SET", 0..5000, &[&[b'v'; 5000]]);
    call_each(&mut client, "HSET", 8000..13_000, &[b"field", &[b'v'; 5000]]);
    assert_eq!(client.call("FLUSHALL"), "+OK\r\n");
    wait_for_at_most(&mut cluster, empty + 20 * MIB);
}

#[test]
fn memory_stays_near_the_limit_while_values_grow() {
    const LIMIT: usize = 20 * MIB;
    let mut cluster = Cluster::start(Options { maxmemory: LIMIT as u64, ..Options::one_node() });
    let mut client = cluster.client();
    assert_eq!(client.call("CONFIG SET maxmemory-policy volatile-random"), "+OK\r\n");
    let empty = cluster.node(0).anonymous_rss();
    let mut next = 0;
    for len in [2400, 4800, 9600, 20_000] {
        let value = vec![b'v'; len];
        // One key in 16 cannot be evicted, and stays among the gaps that the others leave.
        for _ in 0..LIMIT / len / 16 {
            call_each(&mut client, "SET", next..next + 1, &[&value]);
            call_each(&mut client, "SET", next + 1..next + 16, &[&value, b"EX", b"1000"]);
            next += 16;
        }
    }
    wait_for_at_most(&mut cluster, empty + LIMIT * 3 / 2 + 16 * MIB);
}

#[test]
fn memory_returns_although_some_long_strings_and_large_collections_stay() {
    let mut cluster = Cluster::one_node();
    let mut client = cluster.client();
    let empty = cluster.node(0).anonymous_rss();
    call_each(&mut client, "SET", 0..640, &[&vec![b'v'; 150_000]]);
    call_each(&mut client, "HSET", 640..32_000, &[b"field", &[b'v'; 2500]]);
    call_each(&mut client, "DEL", (0..32_000).filter(|key| key % 16 != 0), &[]);
    // The values had 170 MiB, and those that stay have 11. The allocator also keeps some tens for buffers.
    wait_for_at_most(&mut cluster, empty + 80 * MIB);
    assert_eq!(client.call("DBSIZE"), ":2000\r\n");
}

/// The memory of a node whose key `memory` is 128 MiB.
const NODE_BYTES: usize = 256 * MIB;

/// Starts a node that has [`NODE_BYTES`], and its proxy port.
fn small_node(policy: &str) -> Cluster {
    let mut cluster = Cluster::prepare(Options { maxmemory: 0, ..Options::one_node() });
    cluster.write_config(cluster.config_text().replace("[[node]]\n", "[[node]]\nmemory = '128mb'\n"));
    cluster.start_all();
    cluster.wait_until_serving();
    assert_eq!(cluster.client().call(&format!("CONFIG SET maxmemory-policy {policy}")), "+OK\r\n");
    cluster
}

/// Lets 40 clients at once write 300 MB in pipelines, and returns how many writes were refused. After each pipeline, the node
/// must be within its memory.
fn write_too_much(cluster: &mut Cluster) -> usize {
    let proxy = cluster.addresses[0].proxy;
    let node = &*cluster.node(0);
    let write = |(number, mut client): (usize, Client)| {
        let value = vec![b'v'; [20_000, 500_000][number % 2]];
        let keys: Vec<_> = (0..7_500_000 / value.len()).map(|key| format!("{number}:{key}")).collect();
        let mut refused = 0;
        for keys in keys.chunks(1_500_000 / value.len()) {
            let commands: Vec<_> = keys.iter().map(|key| encode(&[b"SET", key.as_bytes(), &value])).collect();
            client.send(&commands.concat()).expect("sent");
            for reply in keys.iter().map(|_| client.reply()) {
                assert!(reply == "+OK\r\n" || reply.starts_with("-OOM"), "{reply}");
                refused += usize::from(reply != "+OK\r\n");
            }
            // The kernel's own peak would include the pages of the program's file, which come and go.
            let resident = node.anonymous_rss();
            assert!(resident <= NODE_BYTES, "{} MiB", resident / MIB);
        }
        refused
    };
    std::thread::scope(|scope| {
        let clients = (0..40).map(|_| Client::connect(proxy)).enumerate();
        let writers: Vec<_> = clients.map(|client| scope.spawn(move || write(client))).collect();
        writers.into_iter().map(|writer| writer.join().expect("it is answered")).sum()
    })
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_without_maxmemory_stays_within_its_memory_under_many_writers() {
    for (policy, is_refusing) in [("noeviction", true), ("allkeys-lru", false)] {
        let mut cluster = small_node(policy);
        assert_eq!(write_too_much(&mut cluster) != 0, is_refusing, "{policy}");
        assert_eq!(cluster.client().call("FLUSHALL"), "+OK\r\n");
        eventually("room after the flush", START, || contains(cluster.client().call("SET key value"), "+OK"));
    }
}

#[test]
fn a_command_whose_copies_would_not_fit_is_refused() {
    let cluster = small_node("noeviction");
    let mut client = Client::connect(cluster.addresses[0].proxy);
    let mut set = |mib: usize| {
        client.send(&encode(&[b"SET", b"key", &vec![b'v'; mib * MIB]])).expect("sent");
        client.reply()
    };
    eventually("a refusal", START, || contains(set(20), "-OOM this server has no memory for a command"));
    assert_eq!(set(2), "+OK\r\n");
    // This one is refused before it has arrived, and the connection stays, so no library would repeat the INCR.
    let value = vec![b'v'; 30 * MIB];
    let large = encode(&[b"MSET", b"a", &value, b"b", &value, b"c", &value]);
    client.send(&[encode(&[b"INCR", b"count"]), large, encode(&[b"GET", b"count"])].concat()).expect("sent");
    let replies = [(); 3].map(|()| client.reply());
    assert!(
        replies[0] == ":1\r\n" && replies[1].starts_with("-OOM") && replies[2] == "$1\r\n1\r\n",
        "{replies:?}"
    );
}

#[test]
fn the_log_and_status_warn_of_a_share_that_does_not_fit() {
    let mut cluster = Cluster::start(Options { maxmemory: 1 << 50, ..Options::one_node() });
    cluster.node(0).wait_until_it_says("does not fit: 1073741824 MiB of data");
    assert_eq!(cluster.client().call(&format!("CONFIG SET maxmemory {}", 1_u64 << 49)), "+OK\r\n");
    cluster.node(0).wait_until_it_says("does not fit: 536870912 MiB of data");
    let wait_for_warning = |is_expected| {
        eventually("the status", START, || {
            let output = cluster.tool("status").output().expect("it runs");
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let has_warning = text.contains("share of maxmemory does not fit");
            if output.status.success() && has_warning == is_expected { Ok(()) } else { Err(text) }
        });
    };
    wait_for_warning(true);
    assert_eq!(cluster.client().call("CONFIG SET maxmemory 1mb"), "+OK\r\n");
    wait_for_warning(false);
}

#[test]
fn a_reply_a_value_or_a_script_that_would_not_fit_is_refused() {
    let cluster = small_node("noeviction");
    let mut client = Client::connect(cluster.addresses[0].proxy);
    assert_eq!(client.call("SETRANGE {k}v 999999 v"), ":1000000\r\n");
    assert_eq!(client.call(&format!("RPUSH {{k}}list{}", " v".repeat(40))), ":40\r\n");
    let mget = |count| format!("MGET{}", " {k}v".repeat(count));
    eventually("a refusal", START, || {
        let reply = cluster.node_client(0).call(&mget(40));
        contains(reply[..100.min(reply.len())].to_owned(), "-ERR the reply is too large")
    });
    // A proxy reads it again in pieces, which may have a quarter of the memory.
    assert!(client.call(&mget(20)).starts_with("*20\r\n"));
    assert!(client.call(&mget(100)).starts_with("-ERR the reply is too large"));
    assert!(client.call(&mget(10)).starts_with("*10\r\n"));
    assert!(
        client
            .call("SORT {k}list BY {k}* ALPHA")
            .starts_with("-ERR the patterns of SORT find more than 16 MiB")
    );

    assert_eq!(client.call(&format!("JSON.SET {{k}}document $ [{}0]", "0,".repeat(999))), "+OK\r\n");
    assert_eq!(client.call("BF.RESERVE {k}filter 0.01 400 EXPANSION 32768"), "+OK\r\n");
    let items: String = (0..500).map(|n| format!(" {n}")).collect();
    client
        .send(&encode(&[
            b"JSON.SET",
            b"{k}document",
            b"$[*]",
            format!("\"{}\"", "v".repeat(20_000)).as_bytes(),
        ]))
        .expect("sent");
    contains(client.reply(), "a 16th of the smallest node's memory").unwrap();
    for (line, error) in [
        (format!("BF.MADD {{k}}filter{items}").as_str(), "a 16th of the smallest node's memory"),
        ("SORT {k}list BY nosort GET {k}* STORE {k}made", "find more than 16 MiB"),
        ("SETRANGE {k}made 20000000 v", "a 16th of the smallest node's memory"),
        ("SETBIT {k}made 160000000 1", "a 16th of the smallest node's memory"),
        ("BITFIELD {k}made SET u8 160000000 1", "a 16th of the smallest node's memory"),
        ("BF.RESERVE {k}made 0.01 15000000", "a 16th of the smallest node's memory"),
    ] {
        contains(client.call(line), error).unwrap();
    }
    assert_eq!(client.call("EXISTS {k}made"), ":0\r\n");

    // No partition's part is too large by itself, but all partitions try theirs at once.
    let padding = b"for i = 1, 600 do redis.call('SETRANGE', 'made:' .. i, 4e6, 'v') end";
    client.send(&encode(&[b"EVAL", padding, b"0"])).expect("sent");
    contains(client.reply(), "-TRYAGAIN Too many large transactions").unwrap();
    assert_eq!(client.call("EXISTS made:1"), ":0\r\n");

    let transaction = format!("MULTI; INCR {{k}}count{}; EXEC", "; GET {k}v".repeat(40));
    let replies = pipeline(&mut client, &transaction);
    contains(replies[42].clone(), "a 16th of the smallest node's memory").unwrap();
    assert_eq!(client.call("EXISTS {k}count"), ":0\r\n");
    for script in [
        "local t = {} for i = 1, 40 do t[i] = ('x'):rep(1e6) .. i end",
        "local t = {('x'):rep(1e6)} for i = 2, 40 do t[i] = t[1] end return t",
    ] {
        eventually("a refusal", START, || {
            client.send(&encode(&[b"EVAL", script.as_bytes(), b"1", b"{k}v"])).expect("sent");
            contains(client.reply().chars().take(100).collect::<String>(), "script exceeded its memory")
        });
    }
}
