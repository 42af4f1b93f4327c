//! A flush is undone by `backup --until` and `restore --missing`.

use super::folder::{back_up_folder, wait_until_the_folder_has};
use crate::compatibility::data::entries;
use crate::membership::split::split;
use crate::support::client::{Client, encode, pipeline};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::stdout_of;
use crate::support::wait::{equals, eventually};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::decode_events;
use std::path::Path;

const OK: &str = "+OK\r\n";

/// Returns a time that is later than all commands so far, and earlier than all that follow.
fn pass_time() -> String {
    let middle_ms = SystemClock.now().wall_ms + 5;
    eventually("a later time", START, || equals(SystemClock.now().wall_ms > middle_ms + 5, true));
    middle_ms.to_string()
}

/// The times that the flushes in a folder carry, oldest first.
fn flush_times(folder: &Path) -> Vec<String> {
    let said = back_up_folder(folder, &["--until", "0s", "--accept-loss"]).expect("a backup").1;
    let line = said.lines().find_map(|line| line.strip_prefix("flushes in the logs: ")).expect(&said);
    line.split(", ").map(str::to_owned).collect()
}

fn call(client: &mut Client, words: &[&str]) -> String {
    client.send(&encode(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())).expect("sent");
    client.reply()
}

fn load_library(client: &mut Client, name: &str, result: u8) {
    let code =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
    assert!(call(client, &["FUNCTION", "LOAD", &code]).starts_with('$'));
}

#[test]
fn each_kind_of_flush_is_found_by_its_time() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::one_node() });
    let (mut client, folder) = (cluster.client(), cluster.node_folder(0));
    let keys = [0, 5, 15].map(|partition| cluster.key_in(partition, "key"));
    let flushes = [
        "FLUSHALL",
        "FLUSHDB ASYNC",
        "MULTI;SET inside 1;FLUSHALL;EXEC",
        "EVAL redis.call('flushdb') 0",
        "SWAPDB 0 1",
        "SELECT 16;MULTI;FLUSHDB;EXEC;SELECT 0",
        "PING",
    ];
    pipeline(&mut client, "SET deleted 1;DEL deleted");
    let empty_time = pass_time();
    for (round, flush) in (1..).zip(flushes) {
        // The writes may share their entries with the flush, except in the partitions that it does not reach.
        let writes = keys.each_ref().map(|key| format!("SET {key} {round}")).join(";");
        if flush.starts_with("SELECT") {
            pipeline(&mut client, &writes);
            pass_time();
        }
        let replies = pipeline(&mut client, &format!("{writes};{flush}"));
        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{replies:?}");
        pass_time();
    }
    load_library(&mut client, "old", 1);
    let plain_time = pass_time();
    assert_eq!(cluster.node_client(0).call("FLUSHALL"), OK);
    assert_eq!(client.call("FUNCTION FLUSH"), OK);
    cluster.kill_all();

    let too_early = back_up_folder(&folder, &["--until", "1d"]);
    assert!(too_early.is_err_and(|said| said.contains("the earliest time")));
    for (time, why) in [("2999-01-01T00:00:00Z", "in the future"), (empty_time.as_str(), "no keys")] {
        assert!(back_up_folder(&folder, &["--until", time]).is_err_and(|said| said.contains(why)), "{why}");
    }
    let too_late = back_up_folder(&folder, &["--until", &pass_time()]);
    assert!(too_late.is_err_and(|said| said.contains("stopped unplanned, and the latest time")));
    let said = back_up_folder(&folder, &["--until", &pass_time(), "--accept-loss"]).expect("a backup").1;
    assert!(said.contains("the logs end at"), "{said}");
    let times = flush_times(&folder);
    assert_eq!(times.len(), flushes.len(), "{times:?}");
    for (round, time) in (1..).zip(&times).chain([(7, &plain_time)]) {
        let (content, said) = back_up_folder(&folder, &["--until", time]).expect("a backup");
        assert_eq!(keys.each_ref().map(|key| content.number(key)), [round; 3], "{said}");
        assert_eq!(
            (content.number("inside"), content.libraries.len()),
            (0, usize::from(round == 7)),
            "{said}"
        );
        assert_eq!(said.contains("just before the flush"), *time != plain_time, "{said}");
    }
}

#[test]
fn the_scripts_in_the_millisecond_before_a_scripts_flush_are_kept() {
    let mut cluster = Cluster::start(Options::one_node());
    let (mut client, folder) = (cluster.client(), cluster.node_folder(0));
    assert_eq!(client.call("SELECT 16"), OK);
    let write = |n| format!("EVAL redis.call('set',KEYS[1],1) 1 key{n}");
    let writes: Vec<_> = (0..20).map(write).collect();
    pipeline(&mut client, &format!("{};EVAL redis.call('flushdb') 0;{}", writes.join(";"), write(20)));
    let time = eventually("the event of the flush", START, || {
        let events = stdout_of(&mut cluster.tool("events"));
        let line = events.lines().find(|line| line.contains("in a script"));
        line.and_then(|line| line.split(' ').next()).map(str::to_owned).ok_or_else(|| events.clone())
    });
    cluster.stop_node(0);
    let (content, said) = back_up_folder(&folder, &["--until", &time]).expect("a backup");
    assert_eq!(content.keys.len(), writes.len(), "{said}");
}

#[test]
fn flushed_keys_come_back_after_a_split_and_a_restart_and_newer_ones_stay() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::one_node() });
    let (mut client, folder) = (cluster.client(), cluster.node_folder(0));
    let element = "e".repeat(1 << 20);
    for key in ["large", "taken"].repeat(5) {
        assert!(call(&mut client, &["RPUSH", key, &element]).starts_with(':'));
    }
    let before = "MSET a old b old;SET c old EXAT 4000000000;HSET h f old;HSET i f old;\
                  ACL SETUSER gone on +get;ACL SETUSER changed on +get";
    pipeline(&mut client, before);
    ["gone", "changed"].iter().for_each(|name| load_library(&mut client, name, 1));
    pass_time();
    assert_eq!(client.call("FLUSHALL"), OK);
    pass_time();
    let after = "SET small 1;FLUSHALL;FUNCTION FLUSH;ACL DELUSER gone;ACL SETUSER changed off;\
                 MSET a new taken new;HSET h g new";
    pipeline(&mut client, after);
    load_library(&mut client, "changed", 2);
    // A split replaces every log by snapshots.
    split(&mut cluster, 32);
    cluster.stop_node(0);
    cluster.options.workers = 1;
    cluster.start_node(0);
    cluster.wait_until_serving();
    cluster.stop_node(0);
    let (file, time) = (cluster.folder.0.join("before.rdb"), flush_times(&folder).remove(0));
    let mut backup = crate::support::tool::subcommand(["backup", "--until", &time, "--data-dir"]);
    stdout_of(backup.arg(&folder).arg(&file));
    cluster.start_node(0);
    cluster.wait_until_serving();

    assert_eq!(cluster.node_client(0).call("CONFIG SET flush-undo-seconds 86400"), OK);
    let said = stdout_of(cluster.tool("restore --missing --users").arg(&file));
    assert!(!said.contains("flush-undo-seconds"), "{said}");
    for part in [
        "loaded 4 keys and 1 function",
        "skipped 3 keys",
        "'a' in",
        "'h' in",
        "'taken' in",
        "1 created, 0 changed",
    ] {
        assert!(said.contains(part), "{said}");
    }
    let reads = "DBSIZE;MGET a b taken;EXPIRETIME c;HLEN h;HLEN i;LLEN large;TTL large";
    let replies = pipeline(&mut client, reads).concat().replace("\r\n", " ");
    assert_eq!(replies, ":7 *3 $3 new $3 old $3 new :4000000000 :1 :1 :5 :-1 ");
    eventually("the functions", START, || {
        equals(pipeline(&mut client, "FCALL gone 0;FCALL changed 0").concat(), ":1\r\n:2\r\n")
    });
    let full = std::fs::File::options().write(true).open("/dev/full").expect("a device");
    assert!(!cluster.tool("backup -").stdout(full).output().expect("a run").status.success());
    eventually("the events", START, || {
        let events = cluster.node_client(0).call("RINGFORT EVENTS");
        equals(
            ["starts to load", "has loaded 4 keys", "a backup has failed"].map(|it| events.contains(it)),
            [true; 3],
        )
    });
    // The keys that exist need no memory.
    assert_eq!(cluster.node_client(0).call("CONFIG SET maxmemory 12mb"), OK);
    assert!(stdout_of(cluster.tool("restore --missing").arg(&file)).contains("loaded 0 keys"));

    assert_eq!(client.call("CONFIG SET flush-undo-seconds 0"), OK);
    eventually("the deletion", START, || {
        equals(entries(&folder).iter().any(|path| path.to_string_lossy().contains("before-flush")), false)
    });
    cluster.kill_all();
    let refusal = back_up_folder(&folder, &["--until", &time]).err().expect("a refusal");
    let earliest = refusal.split_once("that they have after it is ").expect(&refusal).1;
    assert!(back_up_folder(&folder, &["--until", &earliest[..time.len()]]).is_ok(), "{refusal}");
}

#[test]
fn logs_that_end_before_the_time_count_only_as_a_majority() {
    let mut cluster = Cluster::start(Options::default());
    assert_eq!(cluster.client().call("SET a 1"), OK);
    cluster.wait_until_equal();
    let (before, folder) = (pass_time(), cluster.node_folder(2));
    cluster.stop_node(2);
    eventually("a write without the node", START, || equals(cluster.client().call("SET b 2"), OK));
    wait_until_the_folder_has(&cluster, 0, "b");
    let after = pass_time();
    let refusal = back_up_folder(&folder, &["--until", &after]).err().expect("a refusal");
    assert!(refusal.contains("stopped earlier, and the latest time"), "{refusal}");

    // The node returns alone, so it has later events but cannot catch up.
    cluster.stop_all();
    cluster.start_node(2);
    eventually("the stored start", START, || {
        let bytes = std::fs::read(folder.join("events.jsonl")).unwrap_or_default();
        let starts = decode_events(&bytes).filter(|event| event.text.starts_with("node n3 has started"));
        let last_ms = starts.map(|event| event.time_ms).max();
        equals(last_ms > after.parse::<u64>().ok(), true)
    });
    cluster.kill(2);
    let (own, other) = (folder.display().to_string(), cluster.node_folder(0).display().to_string());
    // The node ran at the first time, but its folder cannot show that it was neither paused nor cut off.
    for (time, numbers) in [(&before, [1, 0]), (&after, [1, 2])] {
        for flags in [&["--until", time.as_str()][..], &["--until", time, "--data-dir", &own]] {
            let refusal = back_up_folder(&folder, flags).err().expect("a refusal");
            assert!(refusal.contains("may not have caught up"), "{refusal}");
        }
        let (content, said) =
            back_up_folder(&folder, &["--until", time, "--data-dir", &other]).expect("a backup");
        assert_eq!(["a", "b"].map(|key| content.number(key)), numbers, "{said}");
    }
}

#[test]
fn several_folders_need_a_time_and_one_cluster() {
    let mut clusters = [Cluster::one_node(), Cluster::one_node()];
    clusters.iter_mut().for_each(Cluster::stop_all);
    let (folder, other) = (clusters[0].node_folder(0), clusters[1].node_folder(0).display().to_string());
    let refusal = |flags: &[&str]| back_up_folder(&folder, flags).err().expect("a refusal");
    assert!(refusal(&["--data-dir", &other]).contains("several data folders need --until"));
    assert!(refusal(&["--data-dir", &other, "--until", "0s"]).contains("belongs to another cluster"));
}
