//! The pieces of very large writes.

use super::*;
use ringfort_wire::distributed::{Write, WriteSource};

fn stage_with(id: u64, position: u32, growth: u64, text: &str) -> Vec<u8> {
    let mut writes = Vec::new();
    Write::new(0, None, WriteSource::Command(&command(text))).encode(&mut writes);
    let writes = Writes::new(&writes);
    Step::Stage { id: attempt(id), home: HOME, known_fence: u64::MAX, growth, position, writes }.encode()
}

fn stage(id: u64, position: u32, text: &str) -> Vec<u8> {
    stage_with(id, position, 100, text)
}

#[test]
fn pieces_stop_nobody_and_run_once_as_one_step() {
    let mut partition = Partition::in_slices(1);
    assert_eq!(partition.send(&stage(1, 0, "RPUSH f a b")), "Done");
    assert_eq!(
        [(); 2].map(|()| partition.send(&stage(1, 1, "RPUSH f c"))),
        ["Done"; 2],
        "a step may arrive twice"
    );
    assert_eq!(partition.leader.queues().growth(), 200);
    assert_eq!(partition.write("RPUSH f first"), ":1");

    // An attempt that must wait elsewhere gives up its hold, but not its pieces.
    partition.send(&hold(1, "f"));
    partition.send(&release(1, 1));
    assert_eq!(partition.send(&hold(1, "f")), "Granted");
    assert_eq!(partition.write("RPUSH f last"), WAITS);
    let pieces = run(1, Writes::PIECES.as_bytes());
    assert_eq!(partition.send(&pieces), WAITS);
    assert_eq!(partition.late(), ["*2|:3|:4", ":5"]);
    assert_eq!(partition.send(&pieces), WAITS);
    assert_eq!(partition.late(), ["*2|:3|:4"]);
    assert_eq!(partition.peek("LLEN f"), ":5");
    assert!(partition.leader.queues().is_empty());
}

#[test]
fn the_home_runs_its_pieces_with_the_decision() {
    let mut partition = Partition::new();
    partition.send(&stage(1, 0, "MSET f 1 b 2"));
    partition.send(&hold(1, "f b"));
    assert_eq!(partition.send(&commit(1, 3, Writes::PIECES.as_bytes(), &[])), "Committed");
    assert_eq!(partition.peek("EXISTS f b"), ":2");
}

#[test]
fn an_aborted_attempt_loses_its_pieces_and_cannot_go_on() {
    let mut partition = Partition::new();
    partition.send(&stage(1, 0, "MSET f 1"));
    assert!(partition.leader.has_transactions());
    assert_eq!(partition.send(&resolve(1)), "Aborted");
    assert_eq!(partition.send(&stage(1, 1, "MSET b 1")), "Lost");
    assert!(!partition.leader.has_transactions());
}

#[test]
fn a_full_partition_takes_only_pieces_that_add_nothing() {
    let mut partition = Partition::new();
    partition.write("SET f 1");
    partition.set_limit(MemoryLimit { quota_bytes: 1, ..MemoryLimit::default() });
    assert!(partition.send(&stage(1, 0, "MSET b 1")).contains("OOM"));
    assert_eq!(partition.send(&stage_with(2, 0, 0, "DEL f")), "Done");
}
