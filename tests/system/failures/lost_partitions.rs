//! A cache with one copy, under `lost_partitions = "empty"`.

use super::faults::require_cuts;
use super::recovery::lose_folder;
use crate::membership::split::split;
use crate::support::client::{call_at, wait_for_part};
use crate::support::cluster::{Cluster, HAND_OVER, Options, START, free_ports};
use crate::support::pausing_relay::PausingRelay;
use crate::support::process::Process;
use crate::support::tool::{exits_with, stdout_of, subcommand};
use crate::support::wait::{contains, equals, eventually};
use ringfort_testing::client::encode_line;
use rustix::process::Signal;
use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;

const SET_ASIDE: &str = "it was set aside";
const NO_LOCKS: &str = "-ERR this cache grants no locks";
const NIL: &str = "$-1\r\n";
/// Every form of read that misses, and some with bad arguments. `@` stands for the key.
const READS: &str = "GET @;MGET @ @;HMGET @ a b;ZMSCORE @ a;GEOHASH @ a;GEOPOS @ a;SMISMEMBER @ a;HGET @ a;LINDEX @ 0;\
    ZSCORE @ a;GEODIST @ a b;ZRANK @ a;ZREVRANK @ a WITHSCORE;SRANDMEMBER @;SRANDMEMBER @ 2;HRANDFIELD @;HRANDFIELD @ 2;\
    ZRANDMEMBER @;ZRANDMEMBER @ 2;EXISTS @;TOUCH @;STRLEN @;GETBIT @ 1;BITCOUNT @;LLEN @;XLEN @;HLEN @;HEXISTS @ a;\
    HSTRLEN @ a;SCARD @;SISMEMBER @ a;ZCARD @;ZCOUNT @ 0 1;ZLEXCOUNT @ - +;PFCOUNT @;TTL @;PTTL @;EXPIRETIME @;\
    PEXPIRETIME @;GETRANGE @ 0 1;SUBSTR @ 0 1;TYPE @;HGETALL @;SMEMBERS @;HKEYS @;HVALS @;LRANGE @ 0 1;XRANGE @ - +;\
    XREVRANGE @ + -;GEOSEARCH @ FROMLONLAT 0 0 BYRADIUS 1 m;ZRANGE @ 0 1;ZRANGEBYSCORE @ 0 1;ZRANGEBYLEX @ - +;\
    ZREVRANGE @ 0 1;ZREVRANGEBYSCORE @ 1 0;ZREVRANGEBYLEX @ + -;LRANGE @ a b;ZCOUNT @ a b";

fn prepare() -> Cluster {
    Cluster::prepare(Options { replicas: 1, leaders: None, ..Options::default() })
}

fn add_key(cluster: &Cluster, down_after: &str) {
    let keys = format!("[cluster]\nlost_partitions = \"empty\"\ndown_after = \"{down_after}\"\n");
    cluster.write_config(cluster.config_text().replace("[cluster]\n", &keys));
}

/// One key of each partition that the map has on n3, or else of each other partition.
fn keys(cluster: &Cluster, is_on_n3: bool) -> Vec<String> {
    let map = cluster.map_json();
    let partitions = (0..16).filter(|p| (map["groups"][usize::from(*p)]["leader"] == "n3") == is_on_n3);
    partitions.map(|p| cluster.key_in(p, "k")).collect()
}

/// Sends `line` for each key, which replaces `@`, until it gets `reply`.
#[track_caller]
fn wait_for(cluster: &Cluster, keys: &[String], line: &str, reply: &str) {
    let mut client = cluster.client();
    for key in keys {
        eventually(line, HAND_OVER, || equals(client.call(&line.replace('@', key)), reply));
    }
}

#[track_caller]
fn assert_first_answers_miss(cluster: &Cluster, keys: &[String]) {
    // Unlike a read, GETEX waits for the partition.
    let mut client = cluster.client();
    for key in keys {
        let reply = eventually("an answer", HAND_OVER, || {
            let reply = client.call(&format!("GETEX {key}"));
            if reply.starts_with('$') { Ok(reply) } else { Err(reply) }
        });
        assert_eq!(reply, NIL);
    }
}

/// Waits until n3 has so many partitions, and none restarts or moves.
#[track_caller]
fn wait_for_share(cluster: &Cluster, partitions: usize) {
    eventually("the share of n3", HAND_OVER, || {
        equals((keys(cluster, true).len(), cluster.map_json()["change"].is_null()), (partitions, true))
    });
}

/// Copies a data folder over the files of another one, which keep their inodes.
fn copy_in_place(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the folder is made");
    // The lock file has only the reserve, which is large.
    for entry in fs::read_dir(from).expect("a folder").flatten().filter(|entry| entry.file_name() != "lock") {
        match fs::read(entry.path()) {
            Ok(bytes) => fs::write(to.join(entry.file_name()), bytes).expect("the file is written"),
            Err(_) if entry.path().is_dir() => copy_in_place(&entry.path(), &to.join(entry.file_name())),
            Err(_) => {} // a temporary file of a running node
        }
    }
}

/// Makes a stopped node's folder look as after a restart of its machine: a later run voids the note.
fn void_note(cluster: &Cluster, n: usize) {
    fs::write(cluster.node_folder(n).join("run"), (1_u64 << 60).to_string()).expect("the file is written");
}

#[test]
fn a_dead_nodes_keys_miss_until_others_take_them_and_it_gets_its_share_back() {
    let mut cluster = prepare();
    add_key(&cluster, "10s");
    cluster.start_all();
    let (lost, kept) = (keys(&cluster, true), keys(&cluster, false));
    wait_for(&cluster, &[&lost[..], &kept].concat(), "SET @ 1", "+OK\r\n");
    let [mut watcher, mut tracker] = [(); 2].map(|()| cluster.client());
    assert_eq!(watcher.call(&format!("WATCH {}", lost[0])), "+OK\r\n");
    for line in ["HELLO 3", "CLIENT TRACKING ON", &format!("GET {}", lost[0])] {
        tracker.call(line);
    }
    let mut caching = cluster.client();
    assert_eq!(caching.call("CLIENT TRACKING ON"), "+OK\r\n");
    let lock = format!("LOCK.ACQUIRE {{{}}}lock owner 600000", lost[0]);
    for mut client in [cluster.client(), cluster.node_client(2)] {
        contains(client.call(&lock), NO_LOCKS).unwrap();
    }
    // This backup blocks on its pipe before it has read the last partition of n3.
    wait_for(&cluster, &lost[..1], "SETRANGE {@}large 2999999 x", ":3000000\r\n");
    // In an outage, INFO has the counts that the proxy has last heard of.
    eventually("the report of n3", START, || {
        contains(cluster.client().call("INFO"), "ringfort_db0_bytes:300")
    });
    let mut running = cluster.tool("backup -").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    running.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    lose_folder(&mut cluster, 2);
    let running = std::thread::spawn(move || running.wait_with_output().unwrap());
    let mut backup = subcommand(["backup", "--config"]);
    backup.arg(cluster.config_path()).arg(cluster.folder.0.join("cache.rdb"));
    let backup = std::thread::spawn(move || exits_with(&mut backup, 1, "has restarted empty"));
    watcher.send(&encode_line(&format!("GET {}", lost[0]))).unwrap();
    caching.send(&encode_line(&format!("GET {}", lost[0]))).unwrap();
    let refused = ["DEL @", "EVAL_RO return(1) 1 @", "WATCH @", "HSCAN @ 0", "LOCK.INFO @"].map(|line| {
        let mut client = cluster.client();
        client.send(&encode_line(&line.replace('@', &lost[0]))).unwrap();
        client
    });
    for hello in ["HELLO 2", "HELLO 3"] {
        let mut client = cluster.client();
        client.call(hello);
        for read in READS.split(';') {
            let absent = client.call(&read.replace('@', &format!("{{{}}}absent", kept[0])));
            assert_eq!(client.call(&read.replace('@', &lost[0])), absent, "{read} after {hello}");
        }
    }
    wait_for(&cluster, &lost, &format!("MGET @ {}", kept[0]), "*2\r\n$-1\r\n$1\r\n1\r\n");
    let mut client = cluster.client();
    client.call(&format!("MGET{}", format!(" {}", lost[0]).repeat(1000)));
    let info = client.call("INFO");
    let misses = info.lines().find_map(|line| line.strip_prefix("keyspace_misses:")?.parse::<u64>().ok());
    assert!(misses > Some(1000) && !info.contains(&format!("db0:keys={},", kept.len())), "{info}");
    assert!(client.call("INFO keyspace").starts_with("-CLUSTERDOWN"));
    for reply in
        refused.map(|mut client| client.reply()).into_iter().chain([watcher.reply(), caching.reply()])
    {
        assert!(reply.starts_with("-CLUSTERDOWN") || reply.contains("outcome unknown"), "{reply}");
    }
    assert!(tracker.reply().contains("invalidate"));

    wait_for_share(&cluster, 0);
    // The proxy's sessions are lost too, which must not fail the first write of each partition.
    lost[1..].iter().for_each(|key| assert_eq!(cluster.client().call(&format!("SET {key} 2")), "+OK\r\n"));
    wait_for(&cluster, &lost[..1], "DEL @", ":0\r\n");
    assert_eq!(watcher.exec(&format!("SET {} 3", lost[0])), "*-1\r\n");
    contains(cluster.client().call(&format!("{lock} WAIT 0")), NO_LOCKS).unwrap();

    backup.join().unwrap().unwrap();
    contains(String::from_utf8(running.join().unwrap().stderr).unwrap(), "has restarted empty").unwrap();

    cluster.start_node(2);
    wait_for_share(&cluster, 5);
    wait_for(&cluster, &lost[1..], "GET @", "$1\r\n2\r\n");
    wait_for(&cluster, &kept, "GET @", "$1\r\n1\r\n");
}

#[test]
fn a_restart_keeps_the_data_but_a_folder_that_may_be_older_starts_empty() {
    let mut cluster = prepare();
    cluster.start_all();
    // No session refuses a client that waits already, so the leader must.
    let [mut holder, mut waiter] = [(); 2].map(|()| cluster.client());
    let token = holder.value("LOCK.ACQUIRE lock holder 600000").as_integer().unwrap();
    waiter.send(&encode_line("LOCK.ACQUIRE lock waiter 600000 WAIT 0")).unwrap();
    eventually("a waiter", START, || contains(holder.call("INFO clients"), "blocked_clients:1"));
    add_key(&cluster, "5m");
    let tool = |name| subcommand([name, cluster.config_path().to_str().unwrap()]);
    exits_with(&mut tool("plan"), 2, "acknowledged writes can be lost").unwrap();
    stdout_of(&mut tool("apply"));
    eventually("all nodes confirm", START, || {
        equals(cluster.map_json()["meta"]["node_leases"]["unconfirmed"].to_string(), "[]")
    });
    assert_eq!(holder.call(&format!("LOCK.RELEASE lock {token}")), ":1\r\n");
    contains(waiter.reply(), NO_LOCKS).unwrap();
    let (keys, kept) = (keys(&cluster, true), keys(&cluster, false));
    wait_for(&cluster, &[&keys[..], &kept].concat(), "SET @ old", "+OK\r\n");
    let (folder, copy) = (cluster.node_folder(2), cluster.folder.0.join("copy"));
    cluster.kill(2);
    cluster.start_node(2);
    wait_for(&cluster, &keys, "GET @", "$3\r\nold\r\n");
    copy_in_place(&folder, &copy);
    wait_for(&cluster, &keys, "SET @ new", "+OK\r\n");
    let is_empty_after_start = |cluster: &mut Cluster, warning| {
        cluster.start_node(2);
        cluster.node(2).wait_until_it_says(warning);
        (0..2).filter(|_| warning != SET_ASIDE).for_each(|n| cluster.start_node(n));
        assert_first_answers_miss(cluster, &keys);
        wait_for(cluster, &keys, "SET @ new", "+OK\r\n");
    };
    cluster.kill(2);
    copy_in_place(&copy, &folder);
    is_empty_after_start(&mut cluster, SET_ASIDE);

    // Node n3 reboots with a copy of its first data folder, whose id the cluster map no longer has.
    cluster.kill(2);
    fs::remove_dir_all(&folder).unwrap();
    copy_in_place(&copy, &folder);
    void_note(&cluster, 2);
    is_empty_after_start(&mut cluster, SET_ASIDE);

    // The folder has run on another machine, and the meta group may need its vote.
    (0..3).for_each(|n| cluster.kill(n));
    void_note(&cluster, 2);
    is_empty_after_start(&mut cluster, "its partitions restart empty");
    wait_for(&cluster, &kept, "GET @", "$3\r\nold\r\n");
    let at = cluster.proxy_address.to_string();
    let check = ["check", "--cache", "--at", &at, "--duration", "1s", "--rate", "300", "--keys", "20"];
    exits_with(&mut subcommand(check), 0, "stale 0").unwrap();
}

/// Returns a cache and a restore of its `cache.rdb`, which waits for n3.
fn start_paused_restore() -> (Cluster, Process) {
    let mut cluster = prepare();
    add_key(&cluster, "5m");
    cluster.start_all();
    wait_for(&cluster, &keys(&cluster, true), "SET @ 1", "+OK\r\n");
    let [file, log] = ["cache.rdb", "restore.log"].map(|name| cluster.folder.0.join(name));
    stdout_of(cluster.tool("backup").arg(&file));
    assert_eq!(cluster.node_client(2).call("CLIENT PAUSE 60000 WRITE"), "+OK\r\n");
    let restore = Process::spawn(cluster.tool("restore --merge --json").arg(&file), &log);
    restore.wait_until_it_says("loading");
    (cluster, restore)
}

#[test]
fn a_restore_fails_if_a_partition_restarts_empty_meanwhile() {
    let (mut cluster, mut restore) = start_paused_restore();
    lose_folder(&mut cluster, 2);
    cluster.start_node(2);
    wait_for_part(&mut cluster.node_client(0), "CLIENT UNPAUSE", "+OK");
    assert_eq!(restore.exit_status(HAND_OVER).code(), Some(1), "{}", restore.output());
    contains(restore.output(), "restarted during the load").unwrap();
    stdout_of(cluster.tool("restore --merge").arg(cluster.folder.0.join("cache.rdb")));
}

#[test]
fn a_split_does_not_hide_from_a_restore_that_a_partition_has_restarted_empty() {
    let (mut cluster, mut restore) = start_paused_restore();
    let keys = keys(&cluster, true);
    restore.signal(Signal::STOP);
    lose_folder(&mut cluster, 2);
    cluster.start_node(2);
    wait_for_part(&mut cluster.node_client(0), "CLIENT UNPAUSE", "+OK");
    // The new partitions serve another database, and refuse the writes of the restore's like the old ones.
    let mut client = cluster.client();
    for key in &keys {
        assert_eq!(client.call("SELECT 1"), "+OK\r\n");
        eventually("the partition", HAND_OVER, || equals(client.call(&format!("GETEX {key}")), NIL));
        assert_eq!(client.call("SELECT 0"), "+OK\r\n");
        eventually("a refusal", START, || contains(client.call(&format!("GETEX {key}")), "-LOADING"));
    }
    split(&mut cluster, 32);
    restore.signal(Signal::CONT);
    assert_eq!(restore.exit_status(HAND_OVER).code(), Some(1), "{}", restore.output());
    contains(restore.output(), "may have restarted").unwrap();
    stdout_of(cluster.tool("restore --merge").arg(cluster.folder.0.join("cache.rdb")));
}

#[test]
fn a_comparison_is_not_checked_if_a_partition_of_either_side_restarts_empty_meanwhile() {
    let mut cluster = prepare();
    add_key(&cluster, "5m");
    cluster.start_all();
    wait_for(&cluster, &keys(&cluster, true), "SET @ 1", "+OK\r\n");
    let other = Cluster::one_node();
    let [cache, empty] = [cluster.proxy_address, other.proxy_address];
    // Each comparison waits until the loss has made the two sides equal.
    let comparisons =
        [(cache, empty), (empty, cache), (empty, cluster.addresses[0].client)].map(|(url, at)| {
            let line = format!("compare redis://{url} --at {at} --wait 600 --json");
            let comparison =
                Process::spawn(&mut subcommand(line.split(' ')), &cluster.folder.0.join(at.to_string()));
            comparison.wait_until_it_says("looking again");
            comparison
        });
    lose_folder(&mut cluster, 2);
    cluster.start_node(2);
    for mut comparison in comparisons {
        assert_eq!(comparison.exit_status(HAND_OVER).code(), Some(1), "{}", comparison.output());
        contains(comparison.output(), "restarted during the comparison").unwrap();
    }
}

#[test]
fn an_import_by_scan_warns_if_a_partition_of_its_source_restarts_empty_meanwhile() {
    let mut source = prepare();
    add_key(&source, "5m");
    source.start_all();
    let (lost, kept) = (keys(&source, true), keys(&source, false));
    wait_for(&source, &[&lost[..], &kept].concat(), "SET @ 1", "+OK\r\n");
    let target = Cluster::one_node();
    let relay = PausingRelay::start(source.proxy_address, "PTTL");
    let line = format!("import redis://{} --scan", relay.address);
    let mut import = Process::spawn(&mut target.tool(&line), &target.folder.0.join("import.log"));
    relay.while_paused(|| {
        lose_folder(&mut source, 2);
        source.start_node(2);
        wait_for(&source, &lost, "GETEX @", NIL);
    });
    assert!(import.exit_status(HAND_OVER).success(), "{}", import.output());
    contains(import.output(), "restarted during the scan").unwrap();
    contains(import.output(), "writes to a Ringfort").unwrap();
    wait_for(&target, &kept, "GET @", "$1\r\n1\r\n");

    assert_eq!(source.client().call("ACL SETUSER few on >secret +@all -ringfort ~*"), "+OK\r\n");
    let line = format!("import redis://few:secret@{} --scan --replace", source.proxy_address);
    exits_with(&mut target.tool(&line), 0, "without +ringfort|map").unwrap();
}

/// Returns a stopped cache in which n3 has a folder from before `lost_partitions`, and the keys that are old there.
fn revert_folder_from_before_the_key() -> (Cluster, Vec<String>) {
    let mut cluster = prepare();
    cluster.start_all();
    let keys = keys(&cluster, true);
    wait_for(&cluster, &keys, "SET @ old", "+OK\r\n");
    let (folder, copy) = (cluster.node_folder(2), cluster.folder.0.join("copy"));
    copy_in_place(&folder, &copy);
    add_key(&cluster, "5m");
    stdout_of(&mut subcommand(["apply", cluster.config_path().to_str().expect("a UTF-8 path")]));
    eventually("n1 stores that all nodes have confirmed", START, || {
        let json = fs::read(cluster.node_folder(0).join("cluster.json")).expect("a stored map");
        let map: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
        equals(map["meta"]["node_leases"]["unconfirmed"].to_string(), "[]")
    });
    wait_for(&cluster, &keys, "SET @ new", "+OK\r\n");
    (0..3).for_each(|n| cluster.kill(n));
    fs::remove_dir_all(&folder).expect("the folder is removed");
    copy_in_place(&copy, &folder);
    (cluster, keys)
}

#[test]
fn after_a_power_cut_the_nodes_wait_for_each_other_and_a_folder_from_before_the_key_starts_empty() {
    let (mut cluster, keys) = revert_folder_from_before_the_key();
    for n in [2, 0, 1] {
        void_note(&cluster, n);
        cluster.start_node(n);
        if n == 2 {
            cluster.node(n).wait_until_it_says("waits for more nodes");
        }
    }
    wait_for(&cluster, &keys, "GETEX @", NIL);
}

#[test]
fn a_node_that_has_forgotten_the_key_loses_its_old_values_when_it_meets_the_others() {
    let (mut cluster, keys) = revert_folder_from_before_the_key();
    cluster.write_config(cluster.config_text());
    void_note(&cluster, 2);
    cluster.start_node(2);
    eventually("n3 runs alone", START, || equals(cluster.leads(2)?, keys.len()));
    (0..2).for_each(|n| cluster.start_node(n));
    wait_for(&cluster, &keys, "GETEX @", NIL);
}

/// Neither n2 nor n3 can know whether n1 and a later state of n2 have replaced the partitions of n3.
#[test]
fn a_majority_that_needs_a_rebooted_voter_serves_again_but_none_of_its_values() {
    let mut cluster = prepare();
    add_key(&cluster, "5m");
    cluster.start_all();
    let keys = keys(&cluster, true);
    wait_for(&cluster, &keys, "SET @ old", "+OK\r\n");
    cluster.kill_all();
    void_note(&cluster, 1);
    cluster.start_node(1);
    // A restart of the process must not make the folder look proven.
    cluster.node(1).wait_until_it_says("replaying=");
    cluster.kill(1);
    (1..3).for_each(|n| cluster.start_node(n));
    assert_first_answers_miss(&cluster, &keys);
}

#[test]
fn a_one_way_cut_is_reported_and_sentinel_names_the_third_node() {
    if !require_cuts() {
        return;
    }
    let (mut cluster, sentinels) = (prepare(), free_ports(3));
    let mut text = cluster.config_text();
    for (n, sentinel) in (1..).zip(&sentinels) {
        text = text.replace(&format!("\"n{n}\"\n"), &format!("\"n{n}\"\nsentinel = \"{sentinel}\"\n"));
    }
    // The key stays off, so that it does not matter which node leads the meta group.
    cluster.write_config(text);
    (0..3).for_each(|n| cluster.start_node_with(n, &["--faults"]));
    cluster.start_all();
    let master = cluster.leader_of("mymaster");
    let [other, third] = [(master + 1) % 3, (master + 2) % 3];
    assert!(
        cluster
            .node_client(other)
            .call(&format!("RINGFORT FAULT CUT n{} 600000", master + 1))
            .starts_with('$')
    );
    cluster.node(master).wait_until_it_says("cannot reach a peer");
    let cut = format!("n{} cannot reach n{}:", master + 1, other + 1);
    eventually(&cut, HAND_OVER, || exits_with(&mut cluster.tool("status --exit-code"), 3, &cut));
    let port = cluster.addresses[third].proxy.port().to_string();
    for at in sentinels {
        eventually("the master", HAND_OVER, || {
            contains(call_at(at, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?, &port)
        });
    }
    cluster.node_client(other).call("RINGFORT FAULT HEAL");
    eventually("health", HAND_OVER, || exits_with(&mut cluster.tool("status --exit-code"), 0, ""));
}
