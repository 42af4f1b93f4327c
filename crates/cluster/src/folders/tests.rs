use super::FolderState::{Behind, Current, Lost, Unchecked};
use super::RepairStep::{Start, StartAfterCommit};
use super::*;
use crate::samples::sample_map;

const OLD: FolderState = Behind { meta_end: (2, 90) };
const NEWER: FolderState = Behind { meta_end: (3, 10) };

fn id(number: usize) -> NodeId {
    NodeId(format!("n{number}"))
}

fn wait_for(numbers: &[usize]) -> RepairStep {
    RepairStep::Wait(numbers.iter().copied().map(id).collect())
}

/// The step of node `number`, if n1, n2 and so on have `states`.
fn step(map: &ClusterMap, states: &[FolderState], number: usize) -> RepairStep {
    let states = (1..).map(id).zip(states.iter().copied()).collect();
    Survey { map, states: &states }.next_step(&id(number))
}

#[test]
fn a_folder_is_behind_an_earlier_state_with_a_later_run_or_write() {
    let progress = |run, generation, writes: [u64; 2]| Progress { run, generation, writes: writes.into() };
    let own = progress(5, 2, [10, 20]);
    for seen in [progress(6, 2, [0, 0]), progress(5, 3, [0, 0]), progress(5, 2, [9, 21])] {
        assert!(own.is_behind(&seen), "{seen:?}");
    }
    for seen in [own.clone(), progress(4, 2, [99, 99]), progress(5, 1, [99, 99]), progress(5, 2, [9, 20])] {
        assert!(!own.is_behind(&seen), "{seen:?}");
    }
}

#[test]
fn one_folder_waits_until_the_others_are_a_majority_without_it() {
    let map = sample_map();
    assert_eq!(step(&map, &[Unchecked, Current, OLD], 3), wait_for(&[1]));
    assert_eq!(step(&map, &[Current, Current, OLD], 3), StartAfterCommit);
}

#[test]
fn the_newest_logs_complete_a_bare_majority_once_all_members_are_there() {
    let map = sample_map();
    let steps = |states: [FolderState; 3]| [1, 2, 3].map(|number| step(&map, &states, number));
    assert_eq!(step(&map, &[OLD, OLD], 1), wait_for(&[3]));
    assert_eq!(steps([OLD, OLD, NEWER]), [Start, wait_for(&[1, 3]), Start]);
    assert_eq!(steps([OLD, OLD, Current])[..2], [Start, wait_for(&[1])]);
    assert_eq!(step(&map, &[Current, OLD, Current], 2), StartAfterCommit);
    assert_eq!(step(&map, &[Lost, Current, OLD], 3), Start);
    assert_eq!(step(&map, &[Lost, Lost, OLD], 3), Start);
}

#[test]
fn a_partition_without_a_current_majority_waits_for_its_own_nodes() {
    let mut map = sample_map();
    map.groups[0].replicas[0].node = id(4);
    let states = [Current, Current, OLD];
    assert_eq!(step(&map, &states, 3), wait_for(&[4]));
    map.groups[0].loss_accepted_ms = Some(1);
    assert_eq!(step(&map, &states, 3), StartAfterCommit);
    map.groups[1].replicas.retain(|replica| replica.node == id(3));
    assert_eq!(step(&map, &states, 3), StartAfterCommit, "nobody else has a sole copy");
}

#[test]
fn one_kept_address_ties_a_file_to_its_folder() {
    let mut map = sample_map();
    map.nodes[1].peer = "localhost:7".to_owned();
    let shares = |addresses: [&str; 2]| shares_an_address(&map, addresses.into_iter().map(str::to_owned));
    assert!(shares(["staging:7", "localhost:7"]));
    assert!(!shares(["staging:7", "127.0.0.1:7"]));
}
