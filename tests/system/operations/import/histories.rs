//! Puts back the folders of a first site, its feed, an import and a second site.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::several::follow;
use super::{Pair, ends, two_primaries, wait_for};
use crate::compatibility::data::copy;
use crate::support::client::{Client, wait_for_part};
use crate::support::cluster::Cluster;
use crate::support::feed::Feed;
use crate::support::process::Process;
use crate::support::redis::Redis;

const FLAGS: &str = "--for redis-7.0";

/// A cluster with a feed, and a second cluster whose Redis may become a replica of that feed.
struct Sites {
    feed: Feed,
    first: Cluster,
    second: Pair,
}

impl Sites {
    fn start() -> Option<Self> {
        let second = Pair::start()?;
        let first = Cluster::one_node();
        Some(Self { feed: Feed::start(&first, FLAGS), first, second })
    }

    fn attach_replica(&mut self) {
        self.second.write(&format!("REPLICAOF {} {}", self.feed.address.ip(), self.feed.address.port()));
    }

    fn import(&mut self, flags: &str) -> Process {
        let words =
            format!("import redis://{} --state {} {flags}", self.feed.address, self.state().display());
        self.second.spawn(words.trim_end())
    }

    fn state(&self) -> PathBuf {
        self.second.cluster.folder.0.join("state")
    }

    fn feed_folder(&self) -> PathBuf {
        self.first.folder.0.join("feed")
    }

    /// Adds keys of one slot, each in a log entry of its own.
    fn add(&self, prefix: &str, count: usize) {
        let mut client = self.first.client();
        (0..count).for_each(|n| assert_eq!(client.call(&format!("INCR {{k}}{prefix}{n}")), ":1\r\n"));
    }

    #[track_caller]
    fn site_has(&self, keys: usize) {
        wait_for(&mut self.second.cluster.client(), "DBSIZE", &format!(":{keys}\r\n"));
    }

    #[track_caller]
    fn replica_has(&mut self, keys: usize) {
        wait_for(&mut self.second.source, "DBSIZE", &format!(":{keys}\r\n"));
    }
}

fn keep(folder: &Path) {
    // A socket cannot be copied.
    drop(fs::remove_file(folder.join("feed.sock")));
    copy(folder, &folder.with_extension("copy"));
}

fn put_back(folder: &Path) {
    fs::remove_dir_all(folder).expect("the folder is removed");
    fs::rename(folder.with_extension("copy"), folder).expect("the copy is renamed");
}

fn while_stopped(cluster: &mut Cluster, change: impl FnOnce(&Path)) {
    cluster.stop_all();
    change(&cluster.node_folder(0));
    cluster.start_all();
}

/// The request of a reader that has all of a feed's stream.
fn psync(feed: SocketAddr) -> String {
    let info = Client::connect(feed).call("INFO");
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).expect("the field");
    format!(
        "PSYNC {} {}",
        field("master_replid:"),
        field("master_repl_offset:").parse::<u64>().expect("a number") + 1
    )
}

#[test]
fn the_readers_of_a_cluster_that_has_gone_back_keep_their_data_until_the_loss_is_accepted() {
    let Some(mut sites) = Sites::start() else { return };
    sites.attach_replica();
    while_stopped(&mut sites.first, keep);
    sites.add("undone", 5);
    let import = sites.import("");
    import.wait_until_it_says("copied 5 keys");
    sites.replica_has(5);
    while_stopped(&mut sites.first, put_back);
    sites.feed.wait_for("--accept-loss");
    ends(import, false, "`ringfort import` with --accept-loss");
    sites.add("new", 30);
    sites.feed.restart(&sites.first, FLAGS);
    assert!(Client::connect(sites.feed.address).call("SYNC").starts_with("-GONEBACK"));
    sites.replica_has(5);

    sites.feed.restart(&sites.first, &format!("{FLAGS} --accept-loss"));
    sites.replica_has(30);
    ends(sites.import(""), false, "cannot show the writes that this reader has");
    sites.site_has(5);
    let _import = sites.import("--accept-loss");
    sites.site_has(30);
}

#[test]
fn a_feed_that_has_gone_back_gives_a_copy_unless_its_cluster_may_have_too() {
    let Some(mut sites) = Sites::start() else { return };
    sites.attach_replica();
    sites.add("first", 1);
    sites.replica_has(1);
    sites.feed.restart(&sites.first, FLAGS);
    sites.feed.wait_for("sync_partial_ok:1");
    sites.add("second", 1);
    sites.replica_has(2);
    let ahead = psync(sites.feed.address);
    wait_for_part(&mut sites.first.node_client(0), "RINGFORT NODE", r#""readers":1"#);
    sites.feed.process.kill();
    let files = fs::read_dir(sites.feed_folder()).unwrap().map(|entry| entry.unwrap().path());
    fs::remove_file(files.filter(|path| path.extension().is_none()).max().unwrap()).unwrap();
    sites.add("third", 30);
    sites.feed.restart(&sites.first, FLAGS);
    sites.replica_has(32);
    let mut late = Client::connect(sites.feed.address);
    late.send(format!("{ahead}\r\n").as_bytes()).unwrap();
    sites.feed.wait_for("sync_full:2\r\nsync_partial_ok:0");

    let while_both_are_stopped = |sites: &mut Sites, change: fn(&Path)| {
        sites.feed.process.kill();
        change(&sites.feed_folder());
        while_stopped(&mut sites.first, change);
        sites.feed.restart(&sites.first, FLAGS);
    };
    while_both_are_stopped(&mut sites, keep);
    sites.add("undone", 1);
    sites.replica_has(33);
    while_both_are_stopped(&mut sites, put_back);
    sites.feed.wait_for("a reader is ahead");
    sites.replica_has(33);
}

#[test]
fn a_second_site_copies_again_if_it_or_the_folder_of_its_import_has_gone_back() {
    let Some(mut sites) = Sites::start() else { return };
    let mut import = sites.import("");
    import.wait_until_it_says("copied 0 keys");
    while_stopped(&mut sites.second.cluster, keep);
    sites.add("undone", 3);
    sites.site_has(3);
    while_stopped(&mut sites.second.cluster, put_back);
    sites.add("new", 1);
    import.wait_until_it_says("copied 4 keys");

    import.kill();
    keep(&sites.state());
    import = sites.import("");
    import.wait_until_it_says("continuing at offset");
    sites.add("unknown", 1);
    sites.site_has(5);
    import.kill();
    put_back(&sites.state());
    while_stopped(&mut sites.second.cluster, keep);
    sites.add("later", 1);
    sites.import("").wait_until_it_says("copied 6 keys");

    while_stopped(&mut sites.second.cluster, put_back);
    sites.import("").wait_until_it_says("copied 6 keys");
    sites.site_has(6);
}

#[test]
fn a_restore_reaches_a_second_site_and_a_later_empty_copy_does_not() {
    let Some(mut sites) = Sites::start() else { return };
    let run = |first: &Cluster, words: &[&str]| {
        let [file, config] =
            [first.folder.0.join("old.rdb"), first.config_path()].map(|path| path.display().to_string());
        ends(
            Process::start(
                &[words, &[&file, "--config", &config]].concat(),
                &first.folder.0.join("tool.log"),
            ),
            true,
            "",
        );
    };
    sites.add("old", 1);
    run(&sites.first, &["backup"]);
    sites.add("new", 9);
    sites.import("").wait_until_it_says("copied 10 keys");
    run(&sites.first, &["restore", "--replace", "--yes"]);
    let import = sites.import("");
    import.wait_until_it_says("copied 1 key");
    assert_eq!(sites.first.node_client(0).call("FLUSHDB"), "+OK\r\n");
    ends(import, false, "is empty");
    sites.site_has(1);
}

#[test]
fn a_redis_that_restarts_from_an_older_file_replaces_nothing() {
    let Some(mut pair) = Pair::start() else { return };
    let folder = pair.cluster.folder.0.display().to_string();
    let address = crate::support::cluster::free_ports(1)[0];
    let (host, port) = (address.ip().to_string(), address.port().to_string());
    let start = || {
        Redis::start(&["--dir", &folder, "--bind", &host, "--port", &port, "--repl-diskless-sync-delay", "0"])
    };
    let (redis, mut source) = (start(), Client::connect(address));
    let import = follow(&mut pair, &format!("redis://{address}"));
    // Redis refuses SAVE until it has noticed the end of the child that sent the copy.
    wait_for_part(&mut source, "INFO persistence", "rdb_bgsave_in_progress:0");
    assert_eq!(["MSET a 1 b 1", "SAVE", "SET lost 1"].map(|line| source.call(line)), ["+OK\r\n"; 3]);
    wait_for(&mut pair.cluster.client(), "DBSIZE", ":3\r\n");
    drop(redis);
    let _redis = start();
    ends(import, false, "has probably gone back");
    assert_eq!(pair.cluster.client().call("DBSIZE"), ":3\r\n");
}

#[test]
fn a_database_is_neither_read_nor_backed_up_while_its_keys_are_replaced() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET a 1");
    let import = follow(&mut pair, "URL");
    // The next load fails after its deletion.
    let mut client = pair.cluster.client();
    client.call("ACL SETUSER default -mset -discard");
    super::sources::write_in_a_burst(&mut pair, "SET b 1");
    ends(import, false, "NOPERM");
    client.call("ACL SETUSER default +@all");
    for line in [
        "GET a",
        "TTL a",
        "MGET a b",
        "EXISTS a b",
        "SUNION a b",
        "SCAN 0",
        "KEYS *",
        "DBSIZE",
        "RANDOMKEY",
        "EVAL return(redis.call('GET',KEYS[1])) 1 a",
        "EVAL_RO return(redis.call('GET',KEYS[1])) 1 a",
    ] {
        for reply in [client.call(line), client.exec(line)] {
            assert!(reply.contains("LOADING"), "{line}: {reply}");
        }
    }
    assert!(pair.cluster.node_client(0).call("GET a").starts_with("-LOADING"));
    assert!(client.call("INFO keyspace").starts_with('$'));
    assert_eq!(client.call("SELECT 1") + &client.call("GET a"), "+OK\r\n$-1\r\n");
    pair.expect(
        &format!("backup {}/half.rdb", pair.cluster.folder.0.display()),
        false,
        "has loaded only a part",
    );
    let _import = follow(&mut pair, "URL --replace");
    assert_eq!(pair.cluster.client().call("EXISTS a b"), ":2\r\n");
}

#[test]
fn an_import_finds_the_keys_of_one_primary_in_a_loading_database() {
    let Some(mut pair) = Pair::start() else { return };
    let (servers, [mut one, mut other]) = two_primaries();
    other.call("SET a 1");
    one.call("MSET b 1 {b}gone 1");
    one.call("CONFIG SET repl-backlog-size 16384");
    let imports =
        [1, 16].map(|to| follow(&mut pair, &format!("redis://{} --database 0:{to}", servers[0].address)));
    let pages = format!("SET b {};", "x".repeat(20_000)).repeat(9);
    assert!(one.exec(&format!("CLIENT KILL TYPE replica;{pages}DEL {{b}}gone")).starts_with('*'));
    let mut client = pair.cluster.client();
    for (import, database) in imports.iter().zip([1, 16]) {
        import.wait_until_it_says("copied 1 key");
        assert_eq!(client.call(&format!("SELECT {database}")) + &client.call("DBSIZE"), "+OK\r\n:2\r\n");
    }
}
