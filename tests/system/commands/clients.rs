//! Commands that affect other connections, across all workers: CLIENT LIST, KILL and PAUSE, MONITOR, SLOWLOG and
//! passwords.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options};
use crate::support::tool::outcome;
use crate::support::wait::{equals, eventually, starts_with};
use std::time::Duration;

/// Deadline for a changed setting to reach a process.
const HEARD: Duration = Duration::from_secs(5);

fn start() -> Cluster {
    Cluster::start(Options { workers: 2, ..Options::one_node() })
}

fn id(client: &mut Client) -> String {
    client.call("CLIENT ID").trim_matches([':', '\r', '\n']).to_owned()
}

/// Tests a node's embedded proxy and its client port. Each has two workers and assigns connections to them in turn.
#[test]
fn clients_of_all_workers_are_listed_paused_watched_and_killed() {
    let cluster = start();
    let mut admin = Client::connect(cluster.addresses[0].proxy);
    // The embedded proxy may receive the map a moment after the standalone one.
    eventually("the proxy takes a setting", HEARD, || {
        equals(admin.call("CONFIG SET maxmemory-policy allkeys-lfu"), "+OK\r\n")
    });
    admin.call("SET used v");
    eventually("the policy holds", HEARD, || starts_with(admin.call("OBJECT FREQ used"), ":"));
    admin.call("DEL used");
    for address in [cluster.addresses[0].proxy, cluster.addresses[0].client] {
        let [mut admin, mut one, mut two] = [0; 3].map(|_| Client::connect(address));
        one.call("CLIENT SETNAME one");
        two.call("CLIENT SETNAME two");
        let list = admin.call("CLIENT LIST");
        assert!(list.contains(" name=one ") && list.contains(" name=two "), "{list}");
        assert!(list.contains(&format!(" laddr={address} ")), "{list}");

        let mut monitor = Client::connect(address);
        assert_eq!(monitor.call("MONITOR"), "+OK\r\n");
        one.call("SET k one");
        two.call("GET k");
        for expected in [r#"] "SET" "k" "one""#, r#"] "GET" "k""#] {
            let line = monitor.reply();
            assert!(line.ends_with(&format!("{expected}\r\n")), "{line}");
        }

        // A script's commands follow its own line, whether it is logged, read or part of a transaction.
        let (get, incr) = ("return(redis.call('get',KEYS[1]))", "return(redis.call('incr','{k}n'))");
        assert_eq!(one.call(&format!("EVAL_RO {get} 1 k")), "$3\r\none\r\n");
        for line in ["RINGFORT MAP", "MULTI", &format!("EVAL {incr} 1 k"), "DEL {k}n"] {
            one.call(line);
        }
        assert_eq!(one.call("EXEC"), "*2\r\n:1\r\n:1\r\n");
        for expected in [
            r#"] "EVAL_RO" "#,
            r#"[0 lua] "get" "k""#,
            r#"] "MULTI""#,
            r#"] "EVAL" "#,
            r#"[0 lua] "incr" "{k}n""#,
            r#"] "DEL" "#,
            r#"] "EXEC""#,
        ] {
            let line = monitor.reply();
            assert!(line.contains(expected), "{expected} in {line}");
        }

        // The LFU counter is probabilistic, but the first access always increments it.
        one.call("SET used v");
        let uses = |client: &mut Client| client.call("OBJECT FREQ used");
        assert_eq!(two.call("CLIENT NO-TOUCH on"), "+OK\r\n");
        assert_eq!([two.call("GET used"), uses(&mut two)], ["$1\r\nv\r\n", ":5\r\n"]);
        assert_eq!([one.call("GET used"), uses(&mut one)], ["$1\r\nv\r\n", ":6\r\n"]);
        assert_eq!(one.call("DEL used"), ":1\r\n");

        // A pause of writes lets reads through. A pause ends after its timeout, or by CLIENT UNPAUSE.
        assert_eq!(admin.call("CLIENT PAUSE 200 WRITE"), "+OK\r\n");
        assert_eq!(one.call("GET k"), "$3\r\none\r\n");
        assert_eq!([one.call("SET k 1"), two.call("SET k 2")], ["+OK\r\n", "+OK\r\n"]);
        assert_eq!(admin.call("CLIENT PAUSE 1000000000 ALL"), "+OK\r\n");
        for client in [&mut one, &mut two] {
            client.send(b"SET k 3\r\n").unwrap();
        }
        assert_eq!(admin.call("CLIENT UNPAUSE"), "+OK\r\n");
        assert_eq!([one.reply(), two.reply()], ["+OK\r\n", "+OK\r\n"]);

        for mut client in [one, two] {
            let id = id(&mut client);
            assert_eq!(admin.call(&format!("CLIENT KILL ID {id}")), ":1\r\n");
            assert_eq!(client.rest(), "");
        }
        assert_eq!(admin.call("SLOWLOG RESET"), "+OK\r\n");
        assert!(admin.call("MODULE LIST").starts_with("*2\r\n*8\r\n$4\r\nname\r\n$6\r\nReJSON\r\n"));
        let stats = admin.call("MEMORY STATS");
        assert!(
            stats.contains("\r\nkeys.count\r\n:1\r\n") && stats.contains("\r\ndb.0\r\n*4\r\n"),
            "{stats}"
        );
        let info = admin.call("INFO everything");
        for line in ["cmdstat_set:calls=", "latency_percentiles_usec_get:p50=", "used_memory:", "db0:keys=1,"]
        {
            assert!(info.contains(&format!("\r\n{line}")), "{line} in {info}");
        }
    }
}

#[test]
fn a_password_holds_for_every_process_and_the_tools_know_it() {
    let cluster = start();
    let mut admin = cluster.client();
    assert_eq!(admin.call("CONFIG SET requirepass secret slowlog-log-slower-than 0"), "+OK\r\n");
    for address in [cluster.proxy_address, cluster.addresses[0].proxy, cluster.addresses[0].client] {
        eventually(&format!("{address} asks for the password"), HEARD, || {
            starts_with(Client::connect(address).call("GET k"), "-NOAUTH ")
        });
        let mut client = Client::connect(address);
        assert!(client.call("AUTH default wrong").starts_with("-WRONGPASS "));
        assert_eq!(client.call("AUTH secret"), "+OK\r\n");
        assert_eq!(client.call("SET k v"), "+OK\r\n");
        let log = client.call("SLOWLOG GET");
        assert!(log.contains("$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n") && !log.contains("secret"), "{log}");
    }
    assert_eq!(admin.call("GET k"), "$1\r\nv\r\n", "who was there stays");
    let status =
        |password| outcome(cluster.tool("status --json").env("RINGFORT_PASSWORD", password)).0 == Some(0);
    assert_eq!(["wrong", "secret"].map(status), [false, true]);

    // MONITOR shows nothing of a poll, not even its login.
    let mut monitors = [cluster.proxy_address, cluster.addresses[0].client].map(|address| {
        let [mut monitor, mut other] = [address; 2].map(Client::connect);
        assert_eq!([other.call("AUTH secret"), monitor.call("AUTH secret")], ["+OK\r\n"; 2]);
        assert_eq!(monitor.call("MONITOR"), "+OK\r\n");
        (monitor, other)
    });
    assert!(status("secret"));
    for (monitor, other) in &mut monitors {
        other.call("ECHO end");
        let line = monitor.reply();
        assert!(line.contains("ECHO"), "{line}");
    }
}
