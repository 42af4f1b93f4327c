//! Restarts: after planned stops and kills, with a different number of workers, and with slow or damaged logs.

use crate::operations::metrics::ask;
use crate::support::client::{Client, call_at, encode, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{allowed, equals, eventually, now};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const KEYS: usize = 2000;

#[track_caller]
fn fill(cluster: &Cluster) {
    let mut client = cluster.client();
    for i in 0..KEYS {
        let (key, value) = (format!("key:{i}"), format!("value:{i}"));
        client.send(&encode(&[b"SET", key.as_bytes(), value.as_bytes()])).expect("a command is sent");
    }
    (0..KEYS).for_each(|i| assert_eq!(client.reply(), "+OK\r\n", "SET {i}"));
}

#[track_caller]
fn assert_filled(cluster: &Cluster) {
    let mut client = cluster.client();
    (0..KEYS).for_each(|i| {
        client.send(&encode(&[b"GET", format!("key:{i}").as_bytes()])).expect("a command is sent");
    });
    for i in 0..KEYS {
        let value = format!("value:{i}");
        assert_eq!(client.reply(), format!("${}\r\n{value}\r\n", value.len()), "key:{i}");
    }
    assert_eq!(client.call("DBSIZE"), format!(":{KEYS}\r\n"));
}

#[test]
fn a_stop_and_another_number_of_workers_keep_everything() {
    let mut cluster = Cluster::start(Options::default());
    fill(&cluster);
    cluster.stop_all();
    let begin = now();
    cluster.start_all();
    let took = begin.elapsed();
    assert!(took < allowed(Duration::from_secs(10)), "the second start took {took:?}");
    assert_filled(&cluster);
    for workers in [2, 1] {
        cluster.node(2).stop();
        cluster.options.workers = workers;
        cluster.start_node(2);
        cluster.wait_until_equal();
        assert_eq!(cluster.node_json(2).expect("it answers")["workers"], workers);
        assert_filled(&cluster);
    }
    // The node whose data moved between workers must also accept writes. With n1 dead, every quorum needs it.
    cluster.kill(0);
    eventually("writes without n1", Duration::from_secs(20), || {
        equals(cluster.client().call("SET key:0 value:0"), "+OK\r\n")
    });
    fill(&cluster);
    assert_filled(&cluster);
}

#[test]
fn a_planned_stop_of_one_node_fails_no_request() {
    let mut cluster = Cluster::start(Options::default());
    let address = cluster.proxy_address;
    let (done, is_done) = std::sync::mpsc::channel::<()>();
    let (began, has_begun) = std::sync::mpsc::channel::<()>();
    let writing = std::thread::spawn(move || {
        let mut client = Client::connect(address);
        let mut count = 0_u64;
        while is_done.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
            let reply = client.call(&format!("SET stop:{} v", count % 1000));
            assert_eq!(reply, "+OK\r\n", "write {count}");
            count += 1;
            if count == 200 {
                began.send(()).expect("the test listens");
            }
        }
        count
    });
    has_begun.recv().expect("writes begin");
    for n in 0..3 {
        cluster.node(n).stop();
        cluster.start_node(n);
        cluster.wait_until_joined(n);
    }
    done.send(()).expect("the writer listens");
    let count = writing.join().expect("no write failed");
    println!("{count} writes during three planned stops");
    cluster.wait_until_equal();
}

#[test]
fn one_node_with_fsync_keeps_what_it_acknowledged() {
    let options = Options { durability: "fsync", ..Options::one_node() };
    let mut cluster = Cluster::start(options);
    fill(&cluster);
    cluster.kill_all();
    cluster.start_all();
    assert_filled(&cluster);
    cluster.stop_all();
    cluster.start_all();
    assert_filled(&cluster);
}

#[test]
fn three_nodes_with_fsync_keep_what_they_acknowledged() {
    let mut cluster = Cluster::start(Options { durability: "fsync", ..Options::default() });
    fill(&cluster);
    cluster.kill_all();
    cluster.start_all();
    assert_filled(&cluster);
    cluster.wait_until_equal();
}

/// Commits a script that runs for minutes in the partition of the key `a`. A second entry follows it, so that the
/// commit index is stored in the log.
#[track_caller]
fn commit_a_slow_entry(cluster: &Cluster) {
    let mut client = cluster.client();
    let settings = "CONFIG SET script-units 10000000000 script-bytes 64kb busy-reply-threshold 0";
    assert_eq!(client.call(settings), "+OK\r\n");
    wait_for_part(&mut client, "EVAL return(#('x'):rep(1e6)) 1 a", "exceeded its memory");
    let leader = cluster.leader_of("a");
    let [mut first, mut second] = [(); 2].map(|()| cluster.node_client(leader));
    let wait_until_unapplied = |entries: u64| {
        eventually("entries behind the script on every node", START, || {
            (0..cluster.options.nodes).try_for_each(|n| {
                let node = cluster.node_json(n)?;
                let mut groups = node["groups"].as_array().into_iter().flatten();
                let slow = groups.find(|group| !group["running_script"].is_null());
                let unapplied =
                    slow.and_then(|slow| Some(slow["commit"].as_u64()? - slow["applied"].as_u64()?));
                if unapplied >= Some(entries) { Ok(()) } else { Err(node.to_string()) }
            })
        });
    };
    first.send(&encode(&[b"EVAL", b"while true do end", b"1", b"a"])).expect("sent");
    wait_until_unapplied(1);
    second.send(&encode(&[b"INCR", b"a"])).expect("sent");
    wait_until_unapplied(2);
}

#[test]
fn a_slow_entry_in_one_log_keeps_no_other_partition_from_serving_after_a_restart() {
    for replicas in [1, 3] {
        let mut cluster = Cluster::start(Options { nodes: replicas.into(), replicas, ..Options::default() });
        assert_eq!(cluster.client().call("SET b 1"), "+OK\r\n");
        cluster.wait_for_preferred_leaders();
        commit_a_slow_entry(&cluster);
        cluster.kill_all();
        (0..replicas.into()).for_each(|n| cluster.start_node(n));
        eventually("the other partition", START, || {
            equals(call_at(cluster.addresses[0].proxy, "GET b")?, "$1\r\n1\r\n")
        });
        let mut client = cluster.node_client(0);
        assert_eq!(client.call("GET a"), "-LOADING Ringfort is starting: a partition replays its log\r\n");
        eventually("one partition that replays", START, || {
            let (status, reason) = ask(cluster.addresses[0].metrics, "GET /health")?;
            let problems = cluster.status()["problems"].to_string();
            let is_named = reason.contains("1 of its 17 groups replay their logs")
                && problems.contains("n1 still replays the log of partition 15");
            if status == 503 && is_named { Ok(()) } else { Err(reason + &problems) }
        });
        // A planned stop does not wait for the replay.
        cluster.stop_node(0);
    }
}

/// Returns the largest file in a node's log folders.
fn log_file(folder: &Path) -> PathBuf {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder").flatten() {
            let path = entry.path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    files.retain(|path| path.parent().is_some_and(|p| p.to_string_lossy().contains("worker-")));
    files.into_iter().max_by_key(|path| fs::metadata(path).expect("a file").len()).expect("a log")
}

#[test]
fn a_damaged_log_is_noticed_and_a_torn_tail_is_cut() {
    let mut cluster = Cluster::start(Options::default());
    fill(&cluster);
    cluster.wait_until_equal();
    cluster.kill(1);
    cluster.kill(2);
    // Append garbage, as a crash in the middle of a write would.
    let torn = log_file(&cluster.node_folder(1));
    let mut file = fs::File::options().append(true).open(&torn).expect("the log");
    file.write_all(&[0x5a; 37]).expect("written");
    cluster.start_node(1);
    cluster.wait_until_serving();
    assert_filled(&cluster);
    // Flip a bit in the middle of the log, as a bad disk would.
    let damaged = log_file(&cluster.node_folder(2));
    let mut bytes = fs::read(&damaged).expect("the log");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    fs::write(&damaged, &bytes).expect("written");
    let lines = cluster.node_with(2, &cluster.config_path(), &cluster.node_folder(2)).refusal();
    assert_eq!(lines.len(), 1, "{lines:?}");
    let name = damaged.file_name().expect("a name").to_string_lossy().into_owned();
    assert!(lines[0].contains(&name), "{lines:?}");
    // With the original bytes restored, the node starts again.
    bytes[middle] ^= 0x10;
    fs::write(&damaged, &bytes).expect("written");
    cluster.start_node(2);
    cluster.wait_until_equal();
    assert_filled(&cluster);
}

#[test]
fn a_planned_stop_keeps_the_newest_map() {
    let mut cluster = Cluster::one_node();
    let mut client = cluster.node_client(0);
    // The node stores the map at a limited rate, so the last change is still unsaved when the stop arrives.
    for timeout in 1001..=1004 {
        assert_eq!(client.call(&format!("CONFIG SET timeout {timeout}")), "+OK\r\n");
    }
    cluster.stop_all();
    let kept = fs::read_to_string(cluster.node_folder(0).join("cluster.json")).expect("a map is kept");
    assert!(kept.contains("1004"), "{kept}");
}
