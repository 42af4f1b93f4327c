//! Detects nodes that are down. The pulses reach every member of the meta group, whose leader marks the silent nodes in
//! the map ([`ringfort_cluster::meta::down`]).

use crate::shard::Machine;
use crate::shard::raft::TICK_MS;
use crate::worker::core::{Context, HOUSEKEEPING_TICKS, level10};
use ringfort_cluster::meta::down::{down_change, is_monitored};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::level::OLDEST_SERVED;
use ringfort_ring::NodeId;
use ringfort_wire::settings::MAXMEMORY;
use ringfort_wire::{GroupId, MetaChange};

/// Longest gap between two heartbeats of a live node, in ticks (3 s). A member gets one at least every second.
const PAUSE_TICKS: u64 = 3 * HOUSEKEEPING_TICKS;
/// Ticks for which a node that was down must send heartbeats to count as back (5 s). A node in a restart loop thus
/// stays down.
const BACK_TICKS: u64 = 5 * HOUSEKEEPING_TICKS;

/// The node heartbeats that the meta group's leader has received.
#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    /// The leader term in which the detector runs; 0 while this worker does not lead.
    term: u64,
    /// For each node, the tick of this term at which the detector first expected its heartbeats.
    expected_since: OrderedMap<NodeId, u64>,
    /// For each node, the ticks of the first and last heartbeat of its current unbroken series.
    last_seen: OrderedMap<NodeId, (u64, u64)>,
    /// The last epoch, down nodes and used sixteenths of `maxmemory` that needed no change to the map.
    known: Option<(u64, OrderedSet<NodeId>, Option<u64>)>,
}

impl FailureDetector {
    /// Records the heartbeat of a member.
    pub(super) fn record_heartbeat(&mut self, node: NodeId, ticks: u64) {
        let (first, last) = self.last_seen.entry(node).or_insert((ticks, ticks));
        if *last + PAUSE_TICKS < ticks {
            *first = ticks;
        }
        *last = ticks;
    }

    /// Whether a node is down: it has been silent for `down_after` ticks or, if it `was_down`, has not been back for
    /// long enough.
    fn is_down(&mut self, node: &NodeId, was_down: bool, ticks: u64, down_after: u64) -> bool {
        // The time before a node has joined is no silence. A cache would give up the partitions that move to that node.
        let since = *self.expected_since.entry(node.clone()).or_insert(ticks);
        match self.last_seen.get(node) {
            Some((first, last)) if was_down => last + PAUSE_TICKS < ticks || ticks < first + BACK_TICKS,
            None if was_down => true,
            last_seen => last_seen.map_or(since, |(_, last)| since.max(*last)) + down_after <= ticks,
        }
    }

    /// On the meta group's leader, checks the other nodes. Runs every second, on worker 0. Returns the change to propose.
    pub(super) fn run(&mut self, cx: &mut Context) -> Option<MetaChange> {
        let map = cx.ports.map.clone().filter(|_| cx.options.worker == 0)?;
        if !is_monitored(&map) {
            *self = Self::default();
            return None;
        }
        if !map.has_pulse() {
            level10::report_here(cx, &map);
        }
        self.detect(cx)
    }

    fn detect(&mut self, cx: &Context) -> Option<MetaChange> {
        let (own, ticks) = (cx.options.node.clone(), cx.time.ticks());
        let group = cx.groups.get(GroupId::META.0)?;
        let map = match group.machine() {
            Machine::Meta(meta) if group.raft().is_leader() && group.raft().is_own_term_applied() => {
                // Below this level, a silent node may be an older one that runs, but whose links are refused.
                meta.map().filter(|map| map.feature_level >= OLDEST_SERVED)
            }
            _ => None,
        };
        let Some(map) = map else {
            self.term = 0;
            return None;
        };
        let term = group.raft().term();
        // A new leader starts afresh, so that it counts only silence that it has observed itself.
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        self.last_seen.retain(|id, _| map.node(id).is_some());
        self.expected_since.retain(|id, _| map.node(id).is_some_and(|node| node.store_id != 0));
        let down_after = u64::from(map.moving.down_after_s) * 1000 / TICK_MS;
        // Skip nodes that have never joined: they hold nothing that could move elsewhere.
        let members = map.nodes.iter().filter(|node| node.id != own && node.store_id != 0);
        let down: OrderedSet<NodeId> = members
            .filter(|node| self.is_down(&node.id, node.is_down, ticks, down_after))
            .map(|node| node.id.clone())
            .collect();
        let bytes = Vec::from_iter(cx.shared.leaders.sizes(map.splits()).iter().map(|it| it.unwrap_or(0)));
        // Replicas that wait for room are placed again whenever the cluster's use has changed by a sixteenth of its limit.
        let limit = map.setting_integer(MAXMEMORY).cast_unsigned();
        let fullness = bytes.iter().sum::<u64>().checked_div(limit / 16).filter(|_| !down.is_empty());
        let state = (map.epoch, down, fullness);
        if self.known.as_ref() == Some(&state) || group.has_inflight() {
            return None;
        }
        let Some(change) = down_change(map, &state.1, &bytes) else {
            self.known = Some(state);
            return None;
        };
        for node in &map.nodes {
            match (node.is_down, state.1.contains(&node.id)) {
                (false, true) => {
                    ringfort_net::cluster_event!(WARN, Node, format!("node {} has been silent for too long: it counts as down", node.id), node = %node.id);
                }
                (true, false) => {
                    ringfort_net::cluster_event!(INFO, Node, format!("node {} no longer counts as down", node.id), node = %node.id)
                }
                _ => {}
            }
        }
        Some(MetaChange::Down(Box::new(change)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_marks_a_node_down_and_steady_heartbeats_bring_it_back() {
        let node = NodeId("n2".into());
        let mut detector = FailureDetector::default();
        assert!(!detector.is_down(&node, false, 1000, 1000));
        assert!(!detector.is_down(&node, false, 1999, 1000) && detector.is_down(&node, false, 2000, 1000));
        detector.record_heartbeat(node.clone(), 1500);
        assert!(!detector.is_down(&node, false, 2499, 1000) && detector.is_down(&node, false, 2500, 1000));
        detector.record_heartbeat(node.clone(), 3000);
        assert!(detector.is_down(&node, true, 3000 + BACK_TICKS, 1000), "it was heard once only");
        for beat in 0..=5 {
            detector.record_heartbeat(node.clone(), 5000 + beat * HOUSEKEEPING_TICKS);
        }
        assert!(detector.is_down(&node, true, 5000 + BACK_TICKS - 1, 1000));
        assert!(!detector.is_down(&node, true, 5000 + BACK_TICKS, 1000));
        assert!(detector.is_down(&NodeId("n3".into()), true, 9999, 1000), "nothing was heard of it yet");
    }

    #[test]
    fn a_node_that_joins_late_has_the_whole_time_for_its_first_heartbeat() {
        let (node, mut detector) = (NodeId("n4".into()), FailureDetector::default());
        for (ticks, is_down) in [(5000, false), (5999, false), (6000, true)] {
            assert_eq!(detector.is_down(&node, false, ticks, 1000), is_down, "at {ticks}");
        }
    }
}
