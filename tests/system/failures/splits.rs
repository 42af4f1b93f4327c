//! A node is killed, or loses its power, at each step of a split.
//!
//! A cluster splits only a few times, so each step gets a new one. A short run tries one step, without the checker.

use super::failpoints::{Load, control, prepare};
use super::power::lose_power_now;
use crate::membership::moves::command;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::wait::eventually;
use ringfort_engine::failpoint::Point;
use ringfort_engine::log::parse_stored_id;
use ringfort_testing::is_long_run;
use std::fs;
use std::os::unix::process::ExitStatusExt as _;

const KEYS: usize = 100;
/// Under load, the parents get snapshots too.
const CONTROL: &str = "limit.compact_bytes_min=16384\nlimit.journal=1\nlimit.poll_ms=50\n";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// The node returns with another number of workers.
    Kill,
    PowerLoss,
    /// Under `fsync`.
    PowerLossEverywhere,
}

#[test]
fn a_crash_at_any_step_of_a_split_loses_nothing() {
    at_each_step(Fault::Kill, &[Point::SplitChild]);
}

#[test]
fn a_loss_of_power_at_any_step_of_a_split_loses_nothing() {
    at_each_step(Fault::PowerLossEverywhere, &[Point::SplitRemove]);
    at_each_step(Fault::PowerLoss, &[]);
}

/// The failpoints of a split, in the order of their table.
pub(super) fn split_points() -> Vec<Point> {
    Point::ALL.iter().copied().filter(|point| point.name().starts_with("split.")).collect()
}

fn at_each_step(fault: Fault, sample: &[Point]) {
    let points = if is_long_run() { split_points() } else { sample.to_vec() };
    for (i, point) in points.into_iter().enumerate() {
        split_with(fault, i % 3, point);
    }
}

#[expect(clippy::print_stdout, reason = "names the step of a failure")]
fn split_with(fault: Fault, n: usize, point: Point) {
    println!("{fault:?} of n{} at {}", n + 1, point.name());
    let durability = if fault == Fault::PowerLossEverywhere { "fsync" } else { "buffered" };
    let workers = if is_long_run() { 2 } else { 1 };
    let mut cluster = prepare(Options { durability, workers, ..Options::default() });
    // Only a node that has lost its parents from memory reads their files.
    let first_point = if point == Point::SplitInherit { Point::SplitStored } else { point };
    let arm =
        |cluster: &Cluster, point: Point| control(cluster, n, &format!("{CONTROL}{}=crash\n", point.name()));
    (0..3).for_each(|n| control(&cluster, n, CONTROL));
    arm(&cluster, first_point);
    cluster.start_all();
    write_keys(&cluster, "before");
    let load = is_long_run().then(|| Load::start(&cluster));

    cluster.options.partitions = 32;
    cluster.write_config(cluster.config_text());
    apply_until_crash(&mut cluster, n);
    if point != first_point {
        arm(&cluster, point);
        cluster.start_node(n);
        assert_eq!(cluster.node(n).exit_status(START).signal(), Some(9));
    }
    write_keys(&cluster, "meanwhile");

    control(&cluster, n, "");
    let stopped = if fault == Fault::PowerLossEverywhere { 0..3 } else { n..n + 1 };
    stopped.clone().for_each(|n| cluster.kill(n));
    match fault {
        Fault::Kill => cluster.options.workers += 1,
        _ => stopped.for_each(|n| lose_power_now(&cluster, n)),
    }
    cluster.start_all();
    // The attempt was cancelled if the node had not reported its seals.
    eventually("a finished split", 2 * START, || match command(&cluster, &["apply", "FILE", "--yes"]) {
        (Some(0), _) => Ok(()),
        (_, said) => Err(said),
    });
    load.into_iter().for_each(Load::end);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
    for name in ["before", "meanwhile"] {
        let keys = Vec::from_iter((0..KEYS).map(|key| format!("{name}:{key}")));
        expect_reply(&cluster, &format!("EXISTS {}", keys.join(" ")), &format!(":{KEYS}\r\n"));
    }
    (0..3).for_each(|n| wait_for_childrens_snapshots_alone(&cluster, n));
}

fn write_keys(cluster: &Cluster, name: &str) {
    let pairs = Vec::from_iter((0..KEYS).map(|key| format!("{name}:{key} v")));
    expect_reply(cluster, &format!("MSET {}", pairs.join(" ")), "+OK\r\n");
}

#[track_caller]
fn expect_reply(cluster: &Cluster, line: &str, expected: &str) {
    let reply = eventually("a reply that is no error", START, || {
        let reply = cluster.client().try_call(line).map_err(|error| error.to_string())?;
        if reply.starts_with('-') { Err(reply) } else { Ok(reply) }
    });
    assert_eq!(reply, expected);
}

/// Applies the config file until node `n` has crashed. On a busy machine, `apply` may give up before.
fn apply_until_crash(cluster: &mut Cluster, n: usize) {
    let (file, log) = (cluster.config_path(), cluster.folder.0.join("apply.log"));
    let start = || Process::start(&["apply", &file.to_string_lossy(), "--yes"], &log);
    let mut apply = start();
    eventually("a crash", 2 * START, || {
        if !apply.is_running() {
            apply = start();
        }
        if cluster.node(n).is_running() { Err(apply.output()) } else { Ok(()) }
    });
    assert_eq!(cluster.node(n).exit_status(START).signal(), Some(9), "{}", cluster.node(n).output());
}

/// Waits until node `n` has a snapshot of every child, and none of a parent.
fn wait_for_childrens_snapshots_alone(cluster: &Cluster, n: usize) {
    let list = |folder| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    eventually("the children's snapshots", START, || {
        let files = list(cluster.node_folder(n)).flat_map(list).flat_map(list);
        let ids = files.filter_map(|file| {
            file.file_name()?.to_str()?.strip_suffix(".snap")?.split('-').nth(1)?.parse().ok()
        });
        let mut groups: Vec<_> = ids.map(parse_stored_id).filter(|&(group, _)| group != 0).collect();
        groups.sort_unstable();
        let children = Vec::from_iter((1..=cluster.options.partitions).map(|group| (group, 1)));
        if groups == children { Ok(()) } else { Err(format!("n{}: {groups:?}", n + 1)) }
    });
}
