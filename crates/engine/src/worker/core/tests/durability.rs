//! Changes of `durability`, with a power loss imagined between the steps.

use super::*;
use crate::laws::{CheckResult, synced_under_fsync};
use ringfort_wire::map::DurabilityStep;
use std::sync::Arc;

/// Time in which a step of a change reaches every node.
const STEP_US: u64 = 600_000;

/// Three nodes with 16 partitions, their disks, and the maps in their data folders.
struct Nodes {
    cluster: Cluster,
    disks: [MemDisk; 3],
    stored: [ClusterMap; 3],
}

impl Nodes {
    fn new(fsync: bool) -> Self {
        let mut map = ClusterMap { fsync, ..sample_map() };
        map.partitions = ringfort_ring::PartitionCount::new(16).unwrap();
        map.groups.truncate(16);
        let disks: [MemDisk; 3] = std::array::from_fn(|_| MemDisk::new());
        let mut cluster = Cluster::new(&map, 1_000_000);
        cluster.nodes = (1..).zip(&disks).map(|(n, disk)| start(n, &map, disk, false)).collect();
        let mut nodes = Self { cluster, disks, stored: std::array::from_fn(|_| map.clone()) };
        nodes.run(2_000_000);
        nodes
    }

    /// Advances time. Unlike [`Cluster::run`], it also finishes the syncs that a tick starts without a turn.
    fn run(&mut self, us: u64) {
        for _ in 0..us / 50_000 {
            self.cluster.run(50_000, |_| false);
            for (n, core) in self.cluster.nodes.iter_mut().enumerate() {
                let jobs = core.take_jobs();
                match &mut self.cluster.stalled {
                    Some((stalled, held)) if *stalled == n => held.extend(jobs),
                    _ => jobs.into_iter().for_each(|job| core.job_done(job.run()).unwrap()),
                }
            }
        }
    }

    fn map(&self) -> Arc<ClusterMap> {
        self.cluster.nodes[0].cx.shared.map().unwrap()
    }

    fn awaited(&self) -> Vec<String> {
        self.map().durability_change().awaited().iter().map(NodeId::to_string).collect()
    }

    /// Submits a step as an operator would, at node 0, which leads the meta group.
    fn submit(&mut self, step: &DurabilityStep) -> MetaAnswer {
        self.cluster.nodes[0].meta_write(1, &MetaChange::Durability(step.clone()).to_json());
        self.run(STEP_US);
        self.cluster.nodes[0].take_meta_answers().remove(0).1
    }

    fn request(&mut self, fsync: bool) -> MetaAnswer {
        self.submit(&DurabilityStep::Request { fsync, planned_epoch: self.map().planned_epoch })
    }

    fn store_maps(&mut self, nodes: &[usize]) {
        for &n in nodes {
            self.stored[n] = (*self.cluster.nodes[n].cx.shared.map().unwrap()).clone();
            self.cluster.nodes[n].cx.shared.set_kept(self.stored[n].epoch);
        }
        self.run(STEP_US);
    }

    /// Stalls the disk of node 2, and writes to a partition that node 0 leads.
    fn write_with_stalled_disk(&mut self) {
        self.cluster.stalled.get_or_insert((2, Vec::new()));
        let is_led = |group: &&Group| group.raft().is_leader() && group.id() != GroupId::META;
        let led = self.cluster.nodes[0].groups().find(is_led).unwrap().id();
        let body = &[&[0; 8][..], b"k"].concat();
        let write = Submission::without_session(Origin::None, body);
        self.cluster.nodes[0].submit_write(led, OpKind::Expire, write);
        self.run(100_000);
    }

    /// Checks what a power loss would leave of node 2 against `map`.
    fn check(&self, map: &ClusterMap) -> CheckResult {
        let options = LogOptions { last_stop: LastStop::Machine, ..LogOptions::default() };
        let (_, left) = Log::open(Arc::new(self.disks[2].synced()), options).unwrap();
        let mut groups = self.cluster.nodes[2].groups();
        groups.try_for_each(|group| {
            synced_under_fsync(map, group, left.iter().find(|log| log.group == group.id().0))
        })
    }

    /// Gives node 2 the newest map, as its poll of the other nodes would while its own meta replica waits for the disk.
    fn poll_map(&mut self) {
        self.cluster.nodes[2].cx.shared.set_map(&self.map());
        self.cluster.nodes[2].turn(&At(at(self.cluster.now_us))).unwrap();
    }
}

#[test]
fn a_node_waits_for_syncs_until_it_has_stored_the_change_to_buffered() {
    let mut nodes = Nodes::new(true);
    assert!(matches!(nodes.request(false), MetaAnswer::Done(_)));
    assert!(!nodes.cluster.nodes[2].cx.shared.map().unwrap().fsync);
    nodes.write_with_stalled_disk();
    let old = nodes.stored[2].clone();
    assert_eq!(nodes.check(&old), Ok(()));
    nodes.store_maps(&[0, 1, 2]);
    nodes.write_with_stalled_disk();
    assert_eq!(nodes.check(&nodes.stored[2]), Ok(()));
    assert!(nodes.check(&old).is_err(), "the node no longer waits for its disk");
}

#[test]
fn fsync_is_promised_only_once_every_node_has_stored_the_request_and_synced() {
    let mut nodes = Nodes::new(false);
    nodes.write_with_stalled_disk();
    nodes.request(true);
    nodes.poll_map();
    nodes.store_maps(&[0, 2]);
    assert_eq!(nodes.awaited().first().map(String::as_str), Some("n2"), "n2 could restart in buffered mode");
    nodes.store_maps(&[1]);
    assert_eq!(nodes.check(&nodes.map()), Ok(()));
    assert_eq!((nodes.awaited(), nodes.map().fsync), (vec!["n3".to_owned()], false));
    let (_, held) = nodes.cluster.stalled.take().unwrap();
    finish(&mut nodes.cluster.nodes[2], held);
    nodes.run(STEP_US);
    assert!(nodes.map().fsync);
    nodes.write_with_stalled_disk();
    assert_eq!(nodes.check(&nodes.map()), Ok(()));
}

#[test]
fn no_client_reports_for_a_node() {
    let mut nodes = Nodes::new(false);
    let report = DurabilityStep::Synced { node: NodeId("n2".into()), epoch: 1 };
    assert!(matches!(nodes.submit(&report), MetaAnswer::Refused(_)));
    assert_eq!(nodes.map().epoch, 1);
}
