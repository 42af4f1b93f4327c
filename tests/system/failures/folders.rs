//! A node's data folder is a copy, has gone back, or is damaged, and the node has evidence of that.

use crate::compatibility::data::copy;
use crate::operations::backup::folder::back_up_folder;
use crate::support::client::call_at;
use crate::support::cluster::{Cluster, Options, START, free_ports};
use crate::support::note::remove_note;
use crate::support::tool::stdout_of;
use crate::support::wait::{contains, equals, eventually};
use std::fs;
use std::path::PathBuf;

const OLD: &str = "$3\r\nold\r\n";
const NEW: &str = "$3\r\nnew\r\n";
const GONE_BACK: &str = "as if it was put back";

fn start(options: Options) -> Cluster {
    let mut cluster = Cluster::start(Options { durability: "fsync", ..options });
    cluster.use_real_timers();
    set(&cluster, 0, "old");
    cluster
}

/// Writes through the proxy of node `n`.
fn set(cluster: &Cluster, n: usize, value: &str) {
    let line = format!("SET k {value}");
    eventually("a write", START, || equals(call_at(cluster.addresses[n].proxy, &line)?, "+OK\r\n"));
}

/// Checks the first value that the proxy of node `n` returns.
#[track_caller]
fn assert_value(cluster: &Cluster, n: usize, expected: &str) {
    let value = eventually("a value", START, || match call_at(cluster.addresses[n].proxy, "GET k")? {
        error if error.starts_with('-') => Err(error),
        value => Ok(value),
    });
    assert_eq!(value, expected);
}

fn copy_path(cluster: &Cluster, n: usize) -> PathBuf {
    cluster.folder.0.join(format!("copy-{n}"))
}

fn save(cluster: &Cluster, n: usize) {
    copy(&cluster.node_folder(n), &copy_path(cluster, n));
}

fn revert_folder(cluster: &Cluster, n: usize) {
    fs::remove_dir_all(cluster.node_folder(n)).expect("the folder is removed");
    copy(&copy_path(cluster, n), &cluster.node_folder(n));
}

/// Gives node `n` other addresses, which the next config text has.
fn move_node(cluster: &mut Cluster, n: usize) {
    let (node, ports) = (&mut cluster.addresses[n], free_ports(4));
    [node.client, node.peer, node.proxy, node.metrics] = ports.try_into().expect("four ports");
}

/// Returns a stopped cluster in which n1 and n3 have acknowledged the new value without n2, and n3 has lost it.
fn lose_a_write_on_n3() -> Cluster {
    let mut cluster = start(Options::default());
    cluster.stop_all();
    save(&cluster, 2);
    [0, 2].into_iter().for_each(|n| cluster.start_node(n));
    set(&cluster, 0, "new");
    eventually("n1 stores the run of n3", START, || {
        let read = |n, name| {
            fs::read_to_string(cluster.node_folder(n).join(name)).map_err(|error| error.to_string())
        };
        contains(read(0, "peers.json")?, &read(2, "run")?)
    });
    cluster.kill_all();
    revert_folder(&cluster, 2);
    cluster
}

#[test]
fn a_folder_that_was_put_back_waits_for_the_node_with_its_writes() {
    let mut cluster = lose_a_write_on_n3();
    (1..3).for_each(|n| cluster.start_node(n));
    cluster.node(2).wait_until_it_says("it waits for n1;");
    // The evidence must outlast a reboot during the wait.
    cluster.kill(2);
    remove_note(&cluster.node_folder(2));
    cluster.start_node(2);
    cluster.node(2).wait_until_it_says("it waits for n1;");
    cluster.start_node(0);
    assert_value(&cluster, 2, NEW);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
}

#[test]
fn after_a_reboot_a_peer_remembers_how_far_the_folder_had_got() {
    let mut cluster = lose_a_write_on_n3();
    (0..3).for_each(|n| remove_note(&cluster.node_folder(n)));
    // The node runs before it meets any evidence.
    cluster.start_node(2);
    eventually("a running n3", START, || equals(cluster.groups_on(2)?.is_empty(), false));
    cluster.start_node(0);
    cluster.node(2).wait_until_it_says("it waits for n2;");
    cluster.start_node(1);
    assert_value(&cluster, 2, NEW);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
}

#[test]
fn folders_that_were_all_put_back_serve_the_newest_data_once_all_are_there() {
    let mut cluster = start(Options::default());
    cluster.stop_all();
    (0..2).for_each(|n| save(&cluster, n));
    cluster.start_all();
    set(&cluster, 2, "new");
    assert_eq!(cluster.client().call("CONFIG SET timeout 71"), "+OK\r\n");
    cluster.wait_until_digests_are_equal();
    cluster.stop_all();
    save(&cluster, 2);
    cluster.start_all();
    set(&cluster, 2, "lost");
    cluster.stop_all();
    (0..3).for_each(|n| revert_folder(&cluster, n));

    (0..2).for_each(|n| cluster.start_node(n));
    (0..2).for_each(|n| cluster.node(n).wait_until_it_says("it waits for n3;"));
    cluster.start_all();
    assert_value(&cluster, 0, NEW);
    contains(cluster.client().call("CONFIG GET timeout"), "71").unwrap();
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
    contains(stdout_of(&mut cluster.tool("events")), "too many data folders were put back").unwrap();
}

#[test]
fn no_crash_is_taken_for_a_folder_that_was_put_back() {
    let mut cluster = start(Options::default());
    for (workers, has_rebooted) in [(1, false), (2, true), (1, true)] {
        cluster.kill_all();
        for folder in (0..3).map(|n| cluster.node_folder(n)).filter(|_| has_rebooted) {
            remove_note(&folder);
            fs::write(folder.join("boot"), "another boot").expect("written");
        }
        cluster.options.workers = workers;
        cluster.start_all();
        set(&cluster, 0, "new");
        (0..3).for_each(|n| assert!(!cluster.node(n).output().contains(GONE_BACK)));
    }
}

/// Cuts the log of the stopped node `n` within the new value. Returns the segment, and what is left of it.
fn cut_log(cluster: &Cluster, n: usize) -> (PathBuf, Vec<u8>) {
    let segment = cluster.node_folder(n).join("logs-1/worker-0/log-0000000001.seg");
    let mut bytes = fs::read(&segment).expect("a segment");
    bytes.truncate(bytes.windows(3).rposition(|window| window == b"new").expect("the value"));
    fs::write(&segment, &bytes).expect("the segment is written");
    remove_note(&cluster.node_folder(n));
    (segment, bytes)
}

#[test]
fn a_log_that_is_shorter_than_at_its_planned_stop_is_repaired() {
    let mut cluster = start(Options::default());
    set(&cluster, 2, "new");
    cluster.wait_until_equal();
    cluster.stop_node(2);
    cut_log(&cluster, 2);
    cluster.start_node(2);
    cluster.node(2).wait_until_it_says("shorter than at the node's planned stop");
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
}

#[test]
fn a_sole_copy_with_a_short_log_or_a_damaged_small_file_is_refused_and_kept() {
    let mut cluster = start(Options { workers: 1, ..Options::one_node() });
    set(&cluster, 0, "new");
    cluster.stop_all();
    let folder = cluster.node_folder(0);
    let refusal =
        |cluster: &Cluster| cluster.node_with(0, &cluster.config_path(), &folder).refusal().concat();
    for (name, right, wrong) in
        [("node.json", "\"workers\": 1", "\"workers\": 3"), ("cluster.json", "true", "false")]
    {
        let (path, whole) = (folder.join(name), fs::read_to_string(folder.join(name)).expect("the file"));
        for damaged in [whole.replacen(right, wrong, 1), String::new()] {
            fs::write(&path, damaged).expect("written");
            contains(refusal(&cluster), &format!("{name} is damaged")).unwrap();
        }
        fs::remove_file(&path).expect("removed");
        contains(refusal(&cluster), &format!("{name} is missing")).unwrap();
        fs::write(&path, whole).expect("written");
    }
    let (segment, left) = cut_log(&cluster, 0);
    contains(refusal(&cluster), "shorter than at the node's planned stop").unwrap();
    contains(back_up_folder(&folder, &[]).err().expect("a refusal"), "shorter than at").unwrap();
    assert_eq!(fs::read(segment).ok(), Some(left));
    fs::remove_file(folder.join("boot")).expect("the advice is followed");
    cluster.start_node(0);
    assert_value(&cluster, 0, OLD);
}

#[test]
fn a_copy_with_other_addresses_does_not_take_the_place_of_its_original() {
    let mut cluster = start(Options::default());
    cluster.stop_node(0);
    save(&cluster, 0);
    let staging = Cluster::prepare(Options::default());
    let copy = staging.node_with(0, &staging.config_path(), &copy_path(&cluster, 0));
    copy.wait_until_it_says("--moved");
    assert!(call_at(staging.addresses[0].client, "SET k new").is_ok_and(|reply| reply.starts_with('-')));
    cluster.start_node(0);
    assert_value(&cluster, 0, OLD);
    assert!(!cluster.node(0).output().contains(GONE_BACK));
}

#[test]
fn a_cluster_moves_to_new_addresses_once_one_node_confirms_that() {
    let mut cluster = start(Options::default());
    cluster.stop_all();
    (0..3).for_each(|n| move_node(&mut cluster, n));
    cluster.write_config(cluster.config_text());
    (0..2).for_each(|n| cluster.start_node(n));
    (0..2).for_each(|n| cluster.node(n).wait_until_it_says("--moved"));
    cluster.start_node_with(2, &["--moved"]);
    (0..3).for_each(|n| assert_value(&cluster, n, OLD));
}
