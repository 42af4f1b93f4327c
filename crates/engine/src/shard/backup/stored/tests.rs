//! Two logs that end, start and are known to be committed anywhere within their transactions.

use super::*;
use crate::log::{HardState, LastStop, Log, LogEntry, LogOptions, SnapshotFiles, SnapshotHeader};
use crate::shard::machine::distributed::testing::{attempt, command, commit, release, run};
use crate::shard::raft::ENTRY_NORMAL;
use ringfort_resp::level;
use ringfort_testing::{MemDisk, slot_of};
use ringfort_wire::distributed::{Decision, Write, WriteSource};
use ringfort_wire::request::CommandBody;
use ringfort_wire::{FlushReach, FlushTime, GroupId};
use std::sync::Arc;

/// The hash tags of the home and of the other partition.
const TAGS: [&str; 2] = ["{t3}", "{t10}"];
/// A second slot of the other partition.
const FURTHER_TAG: &str = "{t14}";

/// Backs up two logs, and returns the number of keys in each partition.
///
/// Transaction T creates a key in each. A log has the words `holdT.NUMBER`, `releaseT.NUMBER`, `commitT.HOLD`, `runT`
/// and `forgetT` for steps, `furtherT.NUMBER` for a hold on a second slot,
/// `set` for a write in the same slot, `wait` for ten seconds, `snapshot`, and `|` for the
/// commit index if that is not the end. A log ends before the word `until`, which is a FLUSHALL with a time.
fn back_up(logs: [&str; 2]) -> ([usize; 2], StoredCut) {
    back_up_with(logs, |replica| replica)
}

/// Like [`back_up`], with the replicas that `adapt` returns.
fn back_up_with(
    logs: [&str; 2],
    adapt: fn(StoredReplica<'_>) -> StoredReplica<'_>,
) -> ([usize; 2], StoredCut) {
    let count = PartitionCount::new(16).unwrap();
    let logs = [0, 1].map(|p| store(count, PartitionId(p), logs[usize::from(p)]));
    let mut partitions = StoredPartitions::new(count, Default::default());
    for (p, log) in count.iter().zip(&logs) {
        let mut replica = adapt(log.replica(GroupId::of(p)).unwrap().unwrap());
        if let Some(flush) = replica.flushes().unwrap().first() {
            replica.stop_before(flush.place);
        }
        partitions.add(p, replica).unwrap();
    }
    let cut = partitions.cut(1000);
    ([0, 1].map(|p| partitions.rebuild(PartitionId(p), &cut).unwrap().store().len()), cut)
}

fn store(count: PartitionCount, p: PartitionId, words: &str) -> StoredLog {
    let (disk, group, (first, last)) = (MemDisk::new(), GroupId::of(p).0, count.slots(p));
    let (mut log, _) = Log::open(Arc::new(disk.clone()), LogOptions::default()).unwrap();
    let mut machine = PartitionMachine::new(first.0, last.0);
    let (mut index, mut time_ms, mut commit) = (0, 1_000_000, None);
    for word in ["forget0"].into_iter().chain(words.split_whitespace()) {
        match word {
            "|" => commit = Some(index),
            "wait" => time_ms += 10_000,
            "snapshot" => snapshot(&disk, group, index, &mut machine),
            _ => {
                let (mut entry, body) = (EntryBuilder::default(), &encode(TAGS[usize::from(p.0)], word));
                entry.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
                let data = entry.finish(level::NEWEST, time_ms, 0);
                index += 1;
                machine.apply(index, &data, |_, _| {}).unwrap();
                log.stage_entries(
                    group,
                    &[LogEntry { index, term: 1, kind: ENTRY_NORMAL, data: data.into() }],
                )
                .unwrap();
            }
        }
    }
    log.stage_hard_state(group, &HardState { term: 1, vote: 0, commit: commit.unwrap_or(index) }).unwrap();
    log.write().unwrap();
    StoredLog::open(Arc::new(disk.written()), LastStop::Process).unwrap()
}

fn snapshot(disk: &MemDisk, group: u16, index: u64, machine: &mut PartitionMachine) {
    let header = SnapshotHeader {
        group,
        feature_level: level::NEWEST,
        incarnation: 1,
        index,
        term: 1,
        conf: Default::default(),
    };
    let (mut writer, mut state) =
        (SnapshotFiles::load(Arc::new(disk.clone())).unwrap().create(header).unwrap(), Vec::new());
    machine.snapshot_begin();
    while !machine.snapshot_next(1 << 20, &mut state) {}
    writer.chunk(&state).unwrap();
    writer.finish().unwrap().run().unwrap();
}

fn encode(tag: &str, word: &str) -> Vec<u8> {
    let mut digits = word.chars().filter_map(|digit| digit.to_digit(10));
    let (id, number) = (digits.next().unwrap_or(0).into(), digits.next().unwrap_or(0) as u8);
    let writes = |tag, hold| {
        let mut out = Vec::new();
        Write::new(0, None, WriteSource::Command(&command(&format!("SET {tag}{id} v"))))
            .under_hold(hold)
            .encode(&mut out);
        out
    };
    let hold = |key: &str| {
        let slots = vec![slot_of(key.as_bytes())];
        Step::Hold {
            id: attempt(id),
            number,
            home: PartitionId(0),
            may_wait: true,
            known_fence: u64::MAX,
            growth: 0,
            slots,
        }
        .encode()
    };
    match word.trim_end_matches(|last: char| !last.is_alphabetic()) {
        "hold" => hold(tag),
        "further" => hold(FURTHER_TAG),
        "commit" => {
            let mut decision = Vec::new();
            Decision::put(&mut decision, PartitionId(1), Writes::new(&writes(TAGS[1], number)));
            commit(id, 0, &writes(tag, 0), &decision)
        }
        "until" => {
            let mut flush = command("FLUSHALL");
            CommandBody::append_rights(
                &mut flush,
                0,
                &FlushTime { sent_ms: 7, reach: FlushReach::All }.encode(),
            );
            flush
        }
        "run" => run(id, &writes(tag, 0)),
        "release" => release(id, number),
        "forget" => Step::Forget { ids: vec![attempt(id)], is_from_finisher: false }.encode(),
        _ => command(&format!("SET {tag} v")),
    }
}

#[track_caller]
fn assert_whole(logs: [&str; 2], expected: [usize; 2]) {
    let (keys, cut) = back_up(logs);
    assert_eq!((keys, cut.divided.len(), cut.unverified.len()), (expected, 0, 0));
}

#[test]
fn a_decided_transaction_is_completed() {
    assert_whole(["hold1.1 commit1", "hold1.1"], [1, 1]);
    assert_whole(["hold1.1 commit1 forget1", "hold1.1 set"], [1, 2]);
    assert_whole(["hold1.1 commit1 snapshot", "hold1.1 snapshot"], [1, 1]);
    assert_whole(["hold1.1 | commit1", "hold1.1 run1"], [1, 1]);
    assert_whole(["hold1.1 commit1.2", "hold1.1 further1.2"], [1, 1]);
    assert_whole(["hold1.2 commit1", "hold1.1 release1.1 hold1.2"], [1, 1]);
}

#[test]
fn an_undecided_transaction_is_dropped_and_frees_the_writes_behind_it() {
    assert_whole(["hold1.1 | commit1", "hold1.1 set"], [0, 1]);
    assert_whole(["hold1.1 release1.1 commit1", "hold1.1"], [0, 0]);
}

#[test]
fn a_transaction_that_a_partition_cannot_run_is_left_out_everywhere() {
    assert_whole(["set hold1.1 commit1", ""], [1, 0]);
    assert_whole(["hold1.1 commit1", "| hold1.1 run1"], [0, 0]);
    assert_whole(["hold1.1", "hold1.1 run1"], [0, 0]);
    assert_whole(["hold1.1 commit1.2", "hold1.1"], [0, 0]);
    assert_whole(["hold1.2 commit1", "hold1.1"], [0, 0]);
    assert_whole(["hold2.1 commit2 hold1.1 commit1", "hold1.1 run1"], [0, 0]);
}

#[test]
fn log_time_tells_a_compacted_transaction_from_one_that_has_not_arrived() {
    assert_whole(["hold1.1 commit1", "hold1.1 run1 snapshot wait set"], [1, 2]);
    assert_whole(["wait hold1.1 commit1", "snapshot"], [0, 0]);
    let (keys, cut) = back_up(["hold1.1 commit1", "hold1.1 run1 snapshot"]);
    assert_eq!((keys, cut.unverified.len()), ([1, 1], 1));
    assert_eq!(back_up(["hold1.1", "hold1.1 run1 snapshot"]).1.unverified.len(), 1);
    assert_eq!(back_up(["hold1.1 commit1 forget1 snapshot", "hold1.1"]).1.unverified.len(), 1);
}

#[test]
fn whole_logs_give_the_writes_beyond_the_commit_indexes_and_no_unreported_half() {
    for (logs, expected, unverified) in [
        (["| set", "| set"], [1, 1], 0),
        (["| hold1.1 commit1 set", "| hold1.1"], [2, 1], 0),
        (["| set until", "| until set"], [1, 0], 0),
        (["hold1.1 | commit1", "hold1.1 release1.1"], [0, 0], 0),
        (["hold1.1 | commit1", "hold1.1 release1.1 snapshot wait set"], [1, 1], 1),
        (["hold1.1 commit1", "hold1.1 run1 snapshot wait set"], [1, 2], 0),
    ] {
        let (keys, cut) = back_up_with(logs, |replica| replica.with_whole_log());
        assert_eq!((keys, cut.divided.len(), cut.unverified.len()), (expected, 0, unverified), "{logs:?}");
    }
}

#[test]
fn a_half_that_cannot_be_left_out_is_reported() {
    for home in ["hold1.1 commit1 snapshot set", "hold1.1 commit1 wait set"] {
        let (keys, cut) = back_up([home, ""]);
        assert_eq!((keys, cut.divided.len()), ([2, 0], 1));
    }
}

#[test]
fn an_earlier_time_has_only_the_transactions_that_were_decided_by_then() {
    assert_whole(["set until", "wait wait set until"], [1, 1]);
    assert_whole(["hold1.1 commit1 until", "hold1.1 until run1"], [1, 1]);
    assert_whole(["hold1.1 until commit1", "hold1.1 set until run1"], [0, 0]);
    assert_whole(["hold1.1 commit1 wait set until", "until hold1.1 run1"], [0, 0]);
}

#[test]
fn a_transaction_in_both_logs_places_the_others_whatever_the_clocks() {
    let home = "hold1.1 commit1 hold2.1 commit2 hold3.1 commit3 until";
    let other = "hold1.1 run1 snapshot hold2.1 run2 until";
    for (home_ahead, other_ahead) in [("", ""), ("wait", ""), ("", "wait")] {
        let (keys, cut) = back_up([&format!("{home_ahead} {home}"), &format!("{other_ahead} {other}")]);
        assert_eq!((keys, cut.divided.len()), ([2, 2], 0));
    }
}
