//! Compares a plan's estimated duration with a model of the nodes.
//!
//! In the model, concurrent transfers share a node's send or receive rate evenly, and each step of a configuration
//! change takes a fixed time. The real meta group decides which replicas move when.

use super::*;
use crate::meta::{moves, replace};

/// The model's time step. The constants below give the fixed delays of a move: before the transfer starts, until the
/// new replica votes, and until the old one is removed.
const LOOK_MS: u64 = 10;
const BEGIN_MS: u64 = 30;
const VOTE_MS: u64 = 60;
const LEAVE_MS: u64 = 150;

/// A replica that receives its group's state.
struct Transfer {
    group: u16,
    replica: MapReplica,
    from: NodeId,
    begins_ms: u64,
    /// Bytes that have not been sent yet.
    unsent: u64,
    /// Bytes that have not been received yet.
    missing: u64,
    votes_ms: Option<u64>,
}

/// Nodes that carry out the change of a map.
struct Model {
    map: ClusterMap,
    /// Size of each replica's state.
    bytes: u64,
    now_ms: u64,
    transfers: Vec<Transfer>,
    /// Groups that are removing a replica, each with the time at which it is done.
    leaving: Vec<(u16, u64)>,
}

impl Model {
    /// Simulates the change that `map` has just started, and returns its duration in seconds.
    fn seconds(map: ClusterMap, bytes: u64) -> f64 {
        let mut model = Self { map, bytes, now_ms: 0, transfers: Vec::new(), leaving: Vec::new() };
        moves::advance(&mut model.map);
        while model.map.change.is_some() {
            assert!(model.now_ms < 100_000_000, "it never ends");
            model.begin();
            model.pass_bytes();
            model.now_ms += LOOK_MS;
            model.end();
        }
        model.now_ms as f64 / 1000.0
    }

    fn begin(&mut self) {
        for (id, group) in self.map.all_groups() {
            for replica in group.replicas.iter().filter(|replica| group.joining.contains(&replica.id)) {
                if self.transfers.iter().all(|transfer| transfer.replica.id != replica.id) {
                    let bytes = if id.partition().is_some() { self.bytes } else { 0 };
                    self.transfers.push(Transfer {
                        group: id.0,
                        replica: replica.clone(),
                        from: moves::seeder(group).clone(),
                        begins_ms: self.now_ms + BEGIN_MS,
                        unsent: bytes,
                        missing: bytes,
                        votes_ms: None,
                    });
                }
            }
            let leaves = group.joining.is_empty() && !group.leaving.is_empty();
            if leaves && self.leaving.iter().all(|(group, _)| *group != id.0) {
                self.leaving.push((id.0, self.now_ms + LEAVE_MS));
            }
        }
    }

    fn pass_bytes(&mut self) {
        let look = self.map.moving.bytes_per_s * LOOK_MS / 1000;
        let has_begun = |transfer: &&mut Transfer| transfer.begins_ms <= self.now_ms;
        let (mut sends, mut receives) = (OrderedMap::new(), OrderedMap::new());
        for transfer in self.transfers.iter_mut().filter(has_begun) {
            *sends.entry(transfer.from.clone()).or_insert(0) += u64::from(transfer.unsent > 0);
            *receives.entry(transfer.replica.node.clone()).or_insert(0) += u64::from(transfer.missing > 0);
        }
        for transfer in self.transfers.iter_mut().filter(has_begun) {
            let sent = look / sends[&transfer.from].max(1);
            transfer.unsent = transfer.unsent.saturating_sub(sent);
            let received = look / receives[&transfer.replica.node].max(1);
            transfer.missing = transfer.missing.saturating_sub(received).max(transfer.unsent);
            if transfer.missing == 0 {
                transfer.votes_ms.get_or_insert(self.now_ms + VOTE_MS);
            }
        }
    }

    fn end(&mut self) {
        let now_ms = self.now_ms;
        let votes = |transfer: &mut Transfer| transfer.votes_ms.is_some_and(|at_ms| at_ms <= now_ms);
        for transfer in self.transfers.extract_if(.., votes) {
            moves::arrived(&mut self.map, &[(transfer.group, vec![transfer.replica.id])]);
            moves::advance(&mut self.map);
        }
        for (id, _) in self.leaving.extract_if(.., |(_, at_ms)| *at_ms <= now_ms) {
            let (_, group) = self.map.all_groups().find(|(group, _)| group.0 == id).expect("it is there");
            let gone = group.leaving.iter().map(|replica| replica.id).collect();
            replace::left(&mut self.map, &[(id, gone)]);
            moves::advance(&mut self.map);
        }
    }
}

/// Returns the duration that the plan estimates and the duration in the model, in seconds.
fn planned_and_taken(map: &ClusterMap, wanted: &Wanted, bytes: u64) -> (f64, f64) {
    // In a snapshot, a key takes 25 bytes less than its logical size.
    let plan = plan_change(map, wanted, map.leader_preference(), &observe(map, 1, bytes + 25))
        .expect("a healthy cluster is refused nothing");
    let mut next = map.clone();
    moves::apply(&mut next, &plan.request(map, wanted), 1).expect("it was just planned");
    for node in &mut next.nodes {
        node.store_id = node.store_id.max(1);
    }
    (plan.cost.seconds as f64, Model::seconds(next, bytes))
}

/// Size of each replica's state.
const BYTES: u64 = 1300 << 10;

#[test]
fn a_change_takes_about_as_long_as_its_plan_says() {
    for seed in 1..=ringfort_testing::repetitions(40) {
        let mut random = seed;
        let mut map = sample_map();
        let mut newest = map.nodes.len();
        map.nodes.iter_mut().for_each(|node| node.zone.clear());
        for step in 0..8 {
            let mut wanted = Wanted::of_map(&map);
            for _ in 0..=next(&mut random) % 3 {
                change(&mut wanted, &mut newest, false, &mut random);
            }
            wanted.moving.at_once = 1 + (next(&mut random) % 4) as u16;
            wanted.moving.bytes_per_s = 1 << (20 + next(&mut random) % 5);
            let (planned_s, taken_s) = planned_and_taken(&map, &wanted, BYTES);
            // A plan assumes that nothing else moves during a move's fixed steps, and rounds up to whole seconds.
            let is_right = 0.55 * planned_s - 2.0 <= taken_s && taken_s <= 1.3 * planned_s;
            assert!(is_right, "seed {seed}, step {step}: planned {planned_s} s, took {taken_s} s");
            map = done(&map, &wanted, &planned(&map, &wanted));
        }
    }
}

/// The remaining nodes receive as much as they send. With moves in arbitrary order, they would wait for each other.
#[test]
fn nodes_that_both_receive_and_send_do_not_wait_for_each_other() {
    let map = sample_map();
    let mut five = Wanted::of_map(&map);
    add(&mut five, 4, "");
    add(&mut five, 5, "");
    let map = done(&map, &five, &planned(&map, &five));
    let mut three = five;
    three.nodes.retain(|id, _| !matches!(id.0.as_str(), "n4" | "n5"));
    for megabytes_per_s in [1, 2, 4] {
        three.moving.bytes_per_s = megabytes_per_s << 20;
        let (planned_s, taken_s) = planned_and_taken(&map, &three, BYTES);
        assert!((0.9..1.15).contains(&(taken_s / planned_s)), "planned {planned_s} s, took {taken_s} s");
    }
}
