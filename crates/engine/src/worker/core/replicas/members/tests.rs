use super::*;
use crate::clock::{Clock, ClusterTime, Trust};
use crate::log::LogOptions;
use crate::shard::Machine;
use crate::worker::core::tests::Still;
use crate::worker::shared::Shared;
use crate::worker::{Core, WorkerOptions};
use ringfort_ring::NodeId;
use ringfort_samples::sample_map;
use ringfort_testing::MemDisk;
use ringfort_wire::entry::OpKind;
use ringfort_wire::map::{MapGroup, MapNode, MapRecovery, MapReplica};
use std::sync::Arc;

/// The group whose replicas change. Its first members are only on n2 and n3.
const GROUP: GroupId = GroupId(5);

fn n1() -> NodeId {
    NodeId("n1".into())
}

fn without_n1() -> ClusterMap {
    let mut map = sample_map();
    map.groups[4].replicas.retain(|s| s.node != n1());
    map
}

/// The next epoch of `map`, in which the group has `replica` on n1, or no replica there.
fn later(map: &ClusterMap, replica: Option<u64>) -> ClusterMap {
    let mut map = ClusterMap { epoch: map.epoch + 1, ..map.clone() };
    let others = map.groups[4].replicas.iter().filter(|s| s.node != n1()).cloned();
    let replicas = replica.map(|replica| MapReplica { node: n1(), id: replica }).into_iter().chain(others);
    let replicas = replicas.collect();
    map.groups[4].set_replicas(replicas);
    map.next_replica = map.next_replica.max(replica.map_or(0, |r| r + 1));
    map
}

fn start(map: &ClusterMap, disk: &MemDisk, has_run: bool) -> Core {
    crate::worker::core::tests::start(1, map, disk, has_run)
}

/// Gives the worker a map that is durable in its data folder, and runs the turns and jobs that follow.
fn follow(core: &mut Core, map: &ClusterMap) {
    core.cx.shared.set_kept(map.epoch);
    follow_unkept(core, map);
}

/// Gives the worker a map that is not durable yet, and runs the turns and jobs that follow.
fn follow_unkept(core: &mut Core, map: &ClusterMap) {
    core.cx.shared.set_map(map);
    for _ in 0..3 {
        core.turn(&Still).unwrap();
        core.tick(1, Still.now()).unwrap();
        core.turn(&Still).unwrap();
        for job in core.take_jobs() {
            core.job_done(job.run()).unwrap();
        }
    }
}

fn replica(core: &Core) -> Option<u64> {
    core.group(GROUP).map(|g| g.raft().replica())
}

#[test]
fn a_replica_begins_leaves_and_ends_as_the_map_says_and_after_restarts() {
    let disk = MemDisk::new();
    let first = without_n1();
    let fresh = first.next_replica;
    let mut core = start(&first, &disk, false);
    assert_eq!(replica(&core), None);
    let placed = later(&first, Some(fresh));
    follow(&mut core, &placed);
    assert_eq!(replica(&core), Some(fresh));
    let members = core.group(GROUP).unwrap().raft().membership();
    assert!(!members.contains(fresh) && members.voters.len() == 2, "the group began without it: {members:?}");
    assert!(!core.group(GROUP).unwrap().raft().is_leader());

    // Restart with the map that places the replica, and then with an older one that does not know it.
    drop(core);
    assert_eq!(replica(&start(&placed, &disk, true)), Some(fresh));
    let mut core = start(&first, &disk, true);
    assert_eq!(replica(&core), None, "it waits for a map that knows it");
    follow(&mut core, &placed);
    assert_eq!(replica(&core), Some(fresh), "the same one, with its log");

    // The replica runs while it is leaving, and ends when the map drops it.
    let leaving = later(&placed, None);
    follow(&mut core, &leaving);
    assert_eq!(replica(&core), Some(fresh));
    let mut gone = ClusterMap { epoch: leaving.epoch + 1, ..leaving.clone() };
    gone.groups[4].leaving.clear();
    drop(core);
    let mut other = start(&leaving, &disk, true);
    follow(&mut other, &gone);
    assert_eq!(replica(&other), None);
    assert!(other.storage.log().group(GROUP.0).is_none(), "its log is gone");
    drop(other);

    // A new place on the same node gets a new replica id.
    let again = later(&gone, Some(gone.next_replica));
    let mut core = start(&gone, &disk, true);
    follow(&mut core, &again);
    assert_eq!(replica(&core), Some(gone.next_replica));
}

#[test]
fn a_replica_that_was_unknown_at_the_start_and_is_forgotten_then_makes_room_for_the_next() {
    let disk = MemDisk::new();
    let first = without_n1();
    let placed = later(&first, Some(first.next_replica));
    drop(start(&placed, &disk, false));
    let mut core = start(&first, &disk, true);
    let mut gone = later(&placed, None);
    gone.groups[4].leaving.clear();
    follow(&mut core, &later(&gone, Some(gone.next_replica)));
    assert_eq!(replica(&core), Some(gone.next_replica));
}

#[test]
fn what_a_restart_finds_of_a_forgotten_replica_is_removed() {
    let disk = MemDisk::new();
    let first = without_n1();
    let placed = later(&first, Some(first.next_replica));
    drop(start(&placed, &disk, false));
    let mut gone = later(&placed, None);
    gone.groups[4].leaving.clear();
    let core = start(&gone, &disk, true);
    assert_eq!(replica(&core), None);
    assert!(core.storage.log().group(GROUP.0).is_none());
}

#[test]
fn a_node_that_left_and_rejoins_starts_afresh_with_its_folder() {
    let disk = MemDisk::new();
    let map = sample_map();
    let mut core = start(&map, &disk, false);
    let own = map.node(&n1()).unwrap().store_id;
    let mut again = ClusterMap { epoch: map.epoch + 7, ..map };
    let groups = std::iter::once(&mut again.meta).chain(&mut again.groups);
    groups.for_each(|group| group.replicas.retain(|mapped| mapped.node != n1()));
    again.nodes.iter_mut().filter(|n| n.id == n1()).for_each(|n| n.store_id = 0);
    follow(&mut core, &again);
    assert_eq!((replica(&core), core.storage.log().group(GROUP.0).is_some()), (None, false));
    again.nodes.iter_mut().filter(|n| n.id == n1()).for_each(|n| n.store_id = own);
    let fresh = again.next_replica;
    follow(&mut core, &later(&again, Some(fresh)));
    assert_eq!(replica(&core), Some(fresh));
}

#[test]
fn a_node_that_the_cluster_knows_by_another_folder_stops() {
    let disk = MemDisk::new();
    let map = sample_map();
    let mut core = start(&map, &disk, false);
    let mut other = ClusterMap { epoch: map.epoch + 1, ..map };
    other.nodes.iter_mut().filter(|n| n.id == n1()).for_each(|n| n.store_id += 1);
    core.cx.shared.set_map(&other);
    let error = core.turn(&Still).unwrap_err().to_string();
    assert!(error.contains("by another data folder now"), "{error}");
}

#[test]
fn a_node_that_left_the_cluster_ends_its_replicas_and_keeps_running() {
    let disk = MemDisk::new();
    let map = sample_map();
    let mut core = start(&map, &disk, false);
    let mut without = ClusterMap { epoch: map.epoch + 1, ..map };
    without.nodes.retain(|node| node.id != n1());
    for group in core::iter::once(&mut without.meta).chain(&mut without.groups) {
        group.replicas.retain(|replica| replica.node != n1());
        group.leader = group.replicas[0].node.clone();
    }
    follow(&mut core, &without);
    assert_eq!(core.groups().count(), 0);
    assert!(core.storage.log().group(GROUP.0).is_none(), "its logs are gone");
}

fn again(core: Core, map: &ClusterMap, disk: &MemDisk, is_suspect: bool) -> Core {
    let options = WorkerOptions { is_restart: true, has_run: true, is_suspect, ..core.cx.options.clone() };
    drop(core);
    let store_id = map.node(&n1()).unwrap().store_id;
    let shared = Arc::new(Shared::new(n1(), store_id, 1, 1, 7000, 10));
    shared.set_map(map);
    Core::new(options, shared, map, Arc::new(disk.clone())).unwrap()
}

fn is_quarantined(core: &Core) -> bool {
    core.group(GROUP).is_none() && core.replicas.quarantine.contains(GROUP.0)
}

/// Writes two log entries for the group, each of which opens a session.
fn write_entries(core: &Core) {
    let mut builder = ringfort_wire::entry::EntryBuilder::default();
    let open = ringfort_wire::entry::Op {
        kind: OpKind::OpenSession,
        database: 0,
        session: 0,
        seq: 0,
        acked: 0,
        body: b"",
    };
    builder.push(&open);
    let data: bytes::Bytes = builder.finish(1, 5, 0).into();
    let entry = |index| crate::log::LogEntry { index, term: 1, kind: 0, data: data.clone() };
    let mut log = core.storage.log_mut();
    log.stage_entries(GROUP.0, &[entry(1), entry(2)]).unwrap();
    log.stage_hard_state(GROUP.0, &crate::log::HardState { term: 1, vote: 0, commit: 0 }).unwrap();
    log.write().unwrap();
    log.sync_job().unwrap().run().unwrap();
}

/// The map after all replicas of the group were quarantined, with the longest log on n1.
fn next_incarnation(map: &ClusterMap) -> ClusterMap {
    let mut map = map.clone();
    for replica in map.groups[4].replicas.clone() {
        let index = if replica.node == n1() { 2 } else { 1 };
        let aside = ringfort_cluster::meta::recover::quarantine_report(replica.id, true, (1, index));
        let report =
            ringfort_wire::QuarantineReport { group: GROUP.0, incarnation: map.groups[4].incarnation, aside };
        ringfort_cluster::meta::recover::record_quarantined(&mut map, &[report], 1);
    }
    assert_eq!(map.groups[4].incarnation, 2);
    map
}

#[test]
fn a_leaving_leader_of_the_meta_group_receives_reports_as_well() {
    let mut map = sample_map();
    let receiver = MapNode { id: NodeId("n4".into()), store_id: 44, ..map.nodes[0].clone() };
    map.nodes.push(receiver);
    let mut core = start(&map, &MemDisk::new(), false);
    map.epoch += 1;
    let mut replicas = map.meta.replicas.clone();
    let leader = std::mem::replace(&mut replicas[1].node, NodeId("n4".into()));
    replicas[1].id = map.next_replica;
    map.next_replica += 1;
    map.meta.set_replicas(replicas);
    follow(&mut core, &map);
    core.cx.ports.peers.flush(false, |_, _, _| {});
    core.meta.report_to_meta(&mut core.cx, &MetaChange::Left(vec![(3, vec![8])]));
    let mut recipients = Vec::new();
    core.cx.ports.peers.flush(false, |node, _, _| recipients.push(node.clone()));
    assert!(recipients.contains(&leader) && recipients.contains(&NodeId("n4".into())), "{recipients:?}");
}

#[test]
fn a_suspect_replica_does_not_run_until_a_new_one_has_its_place() {
    let disk = MemDisk::new();
    let map = sample_map();
    let core = start(&map, &disk, false);
    let old = replica(&core).unwrap();
    let core = again(core, &map, &disk, true);
    assert!(is_quarantined(&core));
    assert!(core.group(GroupId::META).is_some(), "the meta group syncs everything first");
    let mut core = again(core, &map, &disk, false);
    assert!(is_quarantined(&core), "no restart forgets it");
    let mut replaced = map.clone();
    let aside = ringfort_cluster::meta::recover::quarantine_report(old, true, (0, 0));
    let report = ringfort_wire::QuarantineReport { group: GROUP.0, incarnation: 1, aside };
    ringfort_cluster::meta::recover::record_quarantined(&mut replaced, &[report], 1);
    follow(&mut core, &replaced);
    assert!(is_quarantined(&core));
    ringfort_cluster::meta::recover::replace_replicas(&mut replaced, &[(GROUP.0, old)]);
    follow(&mut core, &replaced);
    assert_eq!(replica(&core), Some(map.next_replica));
    assert_eq!(core.group(GROUP).unwrap().raft().last_index(), 0, "it begins with nothing");
    assert!(!core.replicas.quarantine.contains(GROUP.0));
}

#[test]
fn a_diverged_replica_is_reported_only_once_its_group_must_restart() {
    let (disk, mut map) = (MemDisk::new(), sample_map());
    let mut core = start(&map, &disk, false);
    core.stop_diverged(GROUP).unwrap();
    // Any write of another group would count as that of the quarantine.
    core.replicas.quarantine.assign_write(1);
    for (loss_accepted_ms, reports, diverged) in [(None, 0, 1), (Some(1), 1, 0)] {
        map.epoch += 1;
        map.groups[4].loss_accepted_ms = loss_accepted_ms;
        follow(&mut core, &map);
        core.process_quarantined().unwrap();
        assert!(is_quarantined(&core));
        assert_eq!(core.replicas.quarantine.reports(&map, u64::MAX).len(), reports);
        assert_eq!(core.cx.shared.diverged.lock().len(), diverged);
    }
    assert!(is_quarantined(&again(core, &map, &disk, false)), "a reported quarantine is final");
}

#[test]
fn a_worker_stops_instead_of_deleting_a_diverged_replica() {
    let (disk, map) = (MemDisk::new(), sample_map());
    let mut core = start(&map, &disk, false);
    core.stop_diverged(GROUP).unwrap();
    let mut moved = later(&map, None);
    follow(&mut core, &moved);
    moved.epoch += 1;
    moved.groups[4].leaving.clear();
    core.cx.shared.set_kept(moved.epoch);
    core.cx.shared.set_map(&moved);
    assert!(core.turn(&Still).unwrap_err().is::<crate::shard::Diverged>());
    assert!(is_quarantined(&core));
}

#[test]
fn a_founder_that_ended_does_not_run_again_under_the_older_map_that_was_kept() {
    let disk = MemDisk::new();
    let map = sample_map();
    let mut core = start(&map, &disk, false);
    assert!(map.groups[4].founders().contains(&replica(&core).unwrap()));
    let mut without = later(&map, None);
    without.groups[4].leaving.clear();
    follow(&mut core, &without);
    assert_eq!(replica(&core), None);
    let mut core = again(core, &map, &disk, false);
    assert_eq!(replica(&core), None, "it has forgotten what it promised");
    assert!(core.group(GroupId::META).is_some());
    follow(&mut core, &later(&without, Some(map.next_replica)));
    assert_eq!(replica(&core), Some(map.next_replica));
}

#[test]
fn a_later_replica_that_ended_does_not_run_again_under_the_older_map_that_was_kept() {
    let disk = MemDisk::new();
    let first = without_n1();
    let fresh = first.next_replica;
    let mut core = start(&first, &disk, false);
    let placed = later(&first, Some(fresh));
    follow(&mut core, &placed);
    assert_eq!(replica(&core), Some(fresh));
    let mut without = later(&placed, None);
    without.groups[4].leaving.clear();
    follow(&mut core, &without);
    assert_eq!(replica(&core), None);
    let mut core = again(core, &placed, &disk, false);
    assert_eq!(replica(&core), None, "it has forgotten what it promised");
    follow(&mut core, &later(&without, Some(fresh + 1)));
    assert_eq!(replica(&core), Some(fresh + 1));
}

#[test]
fn the_log_of_a_replica_that_ended_stays_until_no_start_can_take_it_for_a_new_one() {
    let disk = MemDisk::new();
    let first = without_n1();
    let placed = later(&first, Some(first.next_replica));
    let mut without = later(&placed, None);
    without.groups[4].leaving.clear();
    let mut core = start(&first, &disk, false);
    follow_unkept(&mut core, &placed);
    let promise = crate::log::HardState { term: 7, vote: placed.next_replica, commit: 0 };
    core.storage.log_mut().stage_hard_state(GROUP.0, &promise).unwrap();
    follow_unkept(&mut core, &without);
    assert_eq!(replica(&core), None);
    // Restart with a map from before the replica existed. A lagging node then sends the map that places it.
    let mut core = again(core, &first, &disk, false);
    follow_unkept(&mut core, &placed);
    let term = core.group(GROUP).expect("it goes on").raft().term();
    assert_eq!((replica(&core), term), (Some(first.next_replica), 7), "it knows what it promised");
    follow_unkept(&mut core, &without);
    assert!(core.storage.log().group(GROUP.0).is_some());
    follow(&mut core, &without);
    assert!(core.storage.log().group(GROUP.0).is_none(), "nobody can take it for a new one now");
}

#[test]
fn a_group_restarts_with_all_that_the_recovery_source_holds_whenever_it_crashes() {
    for seed in 0..12 {
        let mut disk = MemDisk::new();
        let map = sample_map();
        let core = start(&map, &disk, false);
        write_entries(&core);
        let mut core = again(core, &map, &disk, true);
        assert!(is_quarantined(&core));
        let next = next_incarnation(&map);
        // Depending on the seed, kill the node between two steps of the conversion, or lose its unsynced writes too.
        if seed > 0 {
            core.cx.shared.set_map(&next);
            for _ in 0..1 + seed % 3 {
                core.turn(&Still).unwrap();
            }
            drop(core.take_jobs());
            let options = core.cx.options.clone();
            drop(core);
            if seed % 2 == 0 {
                disk.kill()
            } else {
                disk.crash(seed)
            }
            let map = if seed % 4 < 2 { &map } else { &next };
            core = again(start_with(options, map, &disk), map, &disk, false);
        }
        follow(&mut core, &next);
        core.cx
            .groups
            .iter_mut()
            .for_each(|group| group.set_cluster_time(ClusterTime::own(Trust::Agreed), 0));
        core.cx.run_queue.push(GROUP.0);
        follow(&mut core, &ClusterMap { epoch: next.epoch + 1, ..next.clone() });
        let group = core.group(GROUP).expect("it runs");
        let founder = next.groups[4].replica_on(&n1()).unwrap();
        assert_eq!((group.raft().replica(), group.incarnation()), (founder, 2));
        assert!(group.raft().is_leader(), "nobody else could");
        assert!(group.raft().applied_index() > ringfort_cluster::meta::recover::first_index(2));
        let Machine::Partition(machine) = group.machine() else { panic!("a partition") };
        assert!([1, 2].iter().all(|index| !machine.is_applied(index << 16, 1)), "both sessions are there");
        assert!(machine.is_applied(3 << 16, 1), "an unknown session waits for nothing");
    }
}

fn start_with(options: WorkerOptions, map: &ClusterMap, disk: &MemDisk) -> Core {
    let store_id = map.node(&n1()).unwrap().store_id;
    let shared = Arc::new(Shared::new(n1(), store_id, 1, 1, 7000, 10));
    shared.set_map(map);
    let options = WorkerOptions { is_suspect: false, log: LogOptions::default(), ..options };
    Core::new(options, shared, map, Arc::new(disk.clone())).unwrap()
}

#[test]
fn the_others_begin_with_nothing_and_frames_of_the_old_incarnation_are_void() {
    let disk = MemDisk::new();
    let mut map = sample_map();
    let replicas = &mut map.groups[4].replicas;
    replicas.iter_mut().filter(|mapped| mapped.node == n1()).for_each(|mapped| mapped.id += 1000);
    map.next_replica += 1000;
    let mut core = start(&map, &disk, false);
    write_entries(&core);
    core = again(core, &map, &disk, true);
    let mut next = map.clone();
    for mapped in map.groups[4].replicas.clone() {
        let index = if mapped.node == n1() { 2 } else { 3 };
        let aside = ringfort_cluster::meta::recover::quarantine_report(mapped.id, true, (1, index));
        let report = ringfort_wire::QuarantineReport { group: GROUP.0, incarnation: 1, aside };
        ringfort_cluster::meta::recover::record_quarantined(&mut next, &[report], 1);
    }
    follow(&mut core, &next);
    let group = core.group(GROUP).expect("it runs");
    assert_eq!((group.incarnation(), group.raft().last_index()), (2, 0));
    assert!(!group.raft().membership().contains(group.raft().replica()));
    let replica = group.raft().replica();
    let heartbeat = |incarnation: u32| {
        let numbers = [replica, replica + 1, 9, 0, 0, 0, 0, 0, 0];
        let mut body = [&GROUP.0.to_le_bytes()[..], &incarnation.to_le_bytes(), &[8]].concat();
        body.extend(numbers.iter().flat_map(|n| n.to_le_bytes()));
        body.extend([0; 9]);
        body
    };
    let mut term_after = |incarnation| {
        core.handle_peer_frame(ringfort_wire::FrameKind::Raft, &heartbeat(incarnation), Still.now()).unwrap();
        core.group(GROUP).expect("it runs").raft().term()
    };
    assert_eq!(term_after(1), 0, "it is not for this incarnation");
    assert_eq!(term_after(2), 9);
}

#[test]
fn a_lost_log_is_no_beginning() {
    let map = sample_map();
    drop(start(&map, &MemDisk::new(), false));
    let store_id = map.node(&n1()).unwrap().store_id;
    let shared = Arc::new(Shared::new(n1(), store_id, 1, 1, 7000, 10));
    let placed = later(&without_n1(), Some(map.next_replica));
    for map in [&map, &placed] {
        let options = start(map, &MemDisk::new(), false).cx.options;
        let options = WorkerOptions { has_run: true, ..options };
        let error = Core::new(options, Arc::clone(&shared), map, Arc::new(MemDisk::new())).unwrap_err();
        assert!(error.to_string().contains("its log is missing"), "{error}");
    }
}

#[test]
fn a_group_that_restarts_empty_waits_for_room_on_a_full_disk() {
    let first = without_n1();
    let mut next = later(&first, Some(first.next_replica));
    let group = &mut next.groups[4];
    *group = MapGroup::new(vec![MapReplica { node: n1(), id: first.next_replica }], n1());
    group.incarnation = 2;
    group.recovery = Some(MapRecovery {
        at_ms: 1,
        from: None,
        heard: 0,
        suspects: 0,
        replicas: 2,
        is_loss_accepted: true,
        is_awaited: true,
    });
    // The room runs out in the snapshot, or in the log.
    for room in (0..600).step_by(60) {
        let disk = MemDisk::new();
        let mut core = start(&first, &disk, false);
        disk.set_capacity(Some(disk.used_bytes() + room));
        follow(&mut core, &next);
        disk.set_capacity(None);
        let has_started = (0..200).any(|_| {
            follow(&mut core, &next);
            replica(&core) == Some(first.next_replica)
        });
        assert!(has_started, "with {room} bytes");
    }
}
