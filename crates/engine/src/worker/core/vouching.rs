//! Tells the replicas what the [boards](crate::worker::pulse) say of the nodes that they depend on, which lets them rest.

use super::Core;
use crate::worker::WorkerMessage;
use crate::worker::pulse::HeardNode;
use ringfort_ring::NodeId;
use ringfort_wire::leads::LeaderTerm;

impl Core {
    /// Acts on the verdicts that have changed since the last call, and returns whether there are any.
    pub(super) fn follow_verdicts(&mut self) -> bool {
        let (verdicts, leaders) = (self.cx.shared.pulse.verdicts(), self.cx.shared.leaders.version());
        if std::mem::replace(&mut self.cx.leaders_version, leaders) != leaders {
            self.cx.groups.wake_all();
            self.vouch_for_groups();
        }
        if std::mem::replace(&mut self.cx.verdicts, verdicts) == verdicts {
            return false;
        }
        self.cx.groups.wake_all();
        // The followers of one leader must begin to count at the same time, or the first would be refused its votes.
        if self.cx.options.worker == 0 {
            (1..self.cx.shared.workers)
                .for_each(|other| self.cx.ports.workers.send(other, WorkerMessage::Verdicts));
        }
        self.vouch_for_groups();
        true
    }

    pub(super) fn vouch_for_groups(&mut self) {
        let cx = &mut self.cx;
        if !cx.ports.map.as_ref().is_some_and(|map| map.has_pulse()) {
            return;
        }
        let heard = cx.shared.pulse.heard();
        let is_vouched = |node: &NodeId| {
            heard.get(node).is_some_and(HeardNode::is_vouched)
                && (*node == cx.options.node || cx.ports.peers.level(node).is_some())
        };
        for group in cx.groups.awake_mut() {
            // The meta group never rests: its few heartbeats cost little, and all else depends on it.
            let Some(partition) = group.id().partition() else { continue };
            let term = LeaderTerm { incarnation: group.incarnation(), term: group.raft().term() };
            let are_nodes_vouched = match group.raft().is_leader() {
                true => group.nodes().all(is_vouched),
                false => group.leader().is_some_and(is_vouched),
            };
            if group
                .set_vouched(are_nodes_vouched && cx.shared.leaders.is_announced(partition, cx.splits, term))
            {
                cx.time.count_every_tick();
            }
        }
    }
}
