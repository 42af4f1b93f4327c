//! Backups across a split: from a parent's pin, from a child's, and from a folder that has not settled.

use super::{KEYS, Node};
use crate::log::LastStop;
use crate::shard::backup::{Probe, Replay, StoredLog, StoredPartitions, StoredReplica};
use crate::worker::Core;
use ringfort_resp::reply::Value;
use ringfort_ring::PartitionId;
use ringfort_session::clients::Address;
use ringfort_wire::GroupId;
use ringfort_wire::backup::Request;
use ringfort_wire::map::split::{splits_of, with_splits};
use std::sync::Arc;

impl Node {
    fn ask(&mut self, partition: PartitionId, request: Request) -> Value {
        let place = self.shared.clients.accept(10).expect("there is room");
        let client = self.workers[0].client_open(place, &Address::default());
        self.workers[0].client_data(client, (request.command(partition) + "\r\n").as_bytes(), self.now);
        self.run(1);
        for worker in &mut self.workers {
            worker.take_backup_reads().into_iter().for_each(|read| worker.backup_read_done(read.run()));
        }
        self.run(2);
        let (reply, _) = self.workers[0].client_output(client).expect("the client is connected");
        let (reply, _) = ringfort_resp::reply::parse(reply).expect("it is RESP").expect("it is complete");
        self.workers[0].client_close(client);
        reply
    }

    fn pin(&mut self, partition: PartitionId, cut: &Probe) -> u64 {
        let reply =
            self.ask(partition, Request::Pin { backup: 1, incarnation: cut.incarnation, index: cut.index });
        reply.as_integer().expect("it is pinned").cast_unsigned()
    }

    /// Checks that a backup of the folder has the keys of the running partitions.
    fn check_folder(&mut self) {
        // Let the workers record their commit indexes.
        self.run(25);
        let logs = Vec::from_iter(
            self.disks.iter().map(|disk| StoredLog::open(Arc::new(disk.written()), LastStop::Process)),
        );
        let map = &self.stored;
        let mut partitions = StoredPartitions::new(map.partitions, map.implied_tags().clone());
        for partition in map.partitions.iter() {
            let replica = StoredReplica::find(&logs, map, &self.shared.node, GroupId::of(partition));
            partitions
                .add(partition, replica.expect("it is intact").expect("it exists"))
                .expect("it replays");
        }
        let cut = partitions.cut(0);
        let rebuilt =
            map.partitions.iter().map(|p| partitions.rebuild(p, &cut).expect("it replays").store().digest());
        let running =
            self.workers.iter().flat_map(Core::groups).filter_map(|group| Some(group.store()?.digest()));
        assert_eq!(rebuilt.fold(0, u64::wrapping_add), running.fold(0, u64::wrapping_add));
        assert_eq!(partitions.keys(), KEYS as u64);
    }
}

#[test]
fn a_parents_pin_outlives_its_files_beside_that_of_the_child_with_its_number() {
    let mut node = Node::new("buffered");
    let [parent, child] = [0, 1].map(|splits| PartitionId(with_splits(2, splits)));
    let before = Probe::of_reply(&node.ask(parent, Request::Probe)).unwrap();
    node.pin(parent, &before);
    node.announce(32);
    node.increment_to(3);
    node.settle(32);
    assert!(node.ask(parent, Request::Probe).as_error().is_some());
    let after = Probe::of_reply(&node.ask(child, Request::Probe)).unwrap();
    for (partition, cut) in [(child, after), (parent, before)] {
        let count = node.map().partitions_after(splits_of(partition.0)).unwrap();
        let mut replay =
            Replay::new(ringfort_ring::ImpliedTags::NONE, count, partition, node.pin(partition, &cut));
        let piece = node.ask(partition, Request::Read { backup: 1, offset: 0, bytes: 1 << 16 });
        replay.push(piece.as_bytes().unwrap()).unwrap();
        replay.finish(&cut).unwrap();
    }
}

#[test]
fn a_folder_is_backed_up_before_its_children_have_logs_or_snapshots() {
    let mut node = Node::new("buffered");
    node.stores_maps = false;
    node.announce(32);
    node.run_until(|node| node.map().splits() == 1);
    node.stored = node.map();
    node.check_folder();

    let mut node = Node::with_unsaved_children("buffered");
    node.check_folder();
    node.holds = |_, _| false;
    node.settle(32);
    node.check_folder();
}
