//! Liveness mode: only a majority of the nodes is healed, and every client must still be served promptly and
//! continuously.

use super::final_checks::PROBES_LEN;
use super::{Event, World};
use crate::node::{Death, Node};
use crate::options::SECOND;
use crate::settings;
use ringfort_engine::shard::Group;
use ringfort_ring::NodeId;
use ringfort_wire::GroupId;
use ringfort_wire::map::MapReplica;

/// Time after healing, and after each round, within which every client must get one request answered.
pub(super) const PROGRESS_US: u64 = 10 * SECOND;
/// Time within which every client must finish a round: read every key and write to every partition.
const ROUND_US: u64 = 30 * SECOND;
/// Number of rounds that must complete while the other nodes stay broken.
const ROUNDS: u32 = 2;

/// How a node outside the healed majority is broken for good.
#[derive(Debug, Clone, Copy)]
enum PermanentFault {
    Stopped,
    Paused,
    /// No packets reach the node or leave it.
    Isolated,
    /// The node can send but not receive.
    Deaf,
    /// The node can receive but not send.
    Mute,
    /// The node and one node of the majority cannot reach each other. All other paths work.
    Estranged,
    SlowDisk,
    FullDisk,
    /// The node is killed and restarted repeatedly.
    Flapping,
}

const PERMANENT_FAULTS: [PermanentFault; 9] = [
    PermanentFault::Stopped,
    PermanentFault::Paused,
    PermanentFault::Isolated,
    PermanentFault::Deaf,
    PermanentFault::Mute,
    PermanentFault::Estranged,
    PermanentFault::SlowDisk,
    PermanentFault::FullDisk,
    PermanentFault::Flapping,
];

impl World {
    /// Whether every group keeps a majority without these nodes, however far its configuration change has got.
    fn can_spare(&self, nodes: &[usize]) -> bool {
        let map = self.newest_map();
        let is_spared = |id: &NodeId| nodes.iter().any(|&n| self.nodes[n].id == *id);
        map.all_groups().filter(|(_, group)| group.peers().any(|replica| is_spared(&replica.node))).all(
            |(_, group)| {
                let proven = group.replicas.iter().filter(|replica| !group.is_unproven(replica.id));
                let before: Vec<&MapReplica> = proven.chain(&group.leaving).collect();
                // A quarantined replica no longer votes.
                let is_quarantined =
                    |replica: &MapReplica| group.asides.iter().any(|a| a.replica == replica.id);
                let is_left = |replica: &&&MapReplica| {
                    !is_spared(&replica.node) && !group.lost.contains(&replica.id) && !is_quarantined(replica)
                };
                let left = before.iter().filter(is_left).count();
                let after = group.replicas.iter().filter(|replica| !is_spared(&replica.node)).count();
                let is_first = group.replicas.len() > 2 && left < 2;
                2 * left > before.len() && 2 * after > group.replicas.len() && !is_first
            },
        ) && map.all_groups().filter_map(|(_, group)| group.target.as_ref()).all(|target| {
            let left = target.replicas.iter().filter(|id| !is_spared(id)).count();
            2 * left > target.replicas.len()
        }) && map.all_groups().all(|(id, _)| self.keeps_voters(id, &is_spared))
    }

    /// Whether a group's actual voters, as known to its most advanced replica, keep a majority without the spared
    /// nodes. The map does not show whether a leaving replica ever became a voter.
    pub(super) fn keeps_voters(&self, id: GroupId, is_spared: &impl Fn(&NodeId) -> bool) -> bool {
        let replicas: Vec<(&NodeId, &Group)> =
            self.nodes.iter().filter_map(|n| Some((&n.id, n.replica(id, self.splits())?))).collect();
        let Some((_, newest)) = replicas.iter().max_by_key(|(_, group)| group.raft().applied_index()) else {
            return true;
        };
        let is_left = |voter: u64| {
            replicas.iter().any(|(node, group)| group.raft().replica() == voter && !is_spared(node))
        };
        let members = newest.raft().membership();
        [&members.voters, &members.outgoing].into_iter().all(|voters| {
            voters.is_empty() || 2 * voters.iter().filter(|voter| is_left(**voter)).count() > voters.len()
        })
    }

    /// Picks a node that the cluster can do without, or `None` if the membership change in progress needs them all.
    fn spare(&mut self) -> Option<usize> {
        let map = self.newest_map();
        let is_lost =
            |n: &Node| map.node(&n.id).is_some_and(|member| ![0, n.store_id].contains(&member.store_id));
        let lost = self.nodes.iter().position(is_lost);
        let first = self.rng.index(self.nodes.len());
        let all = (first..first + self.nodes.len()).map(|n| n % self.nodes.len());
        all.into_iter().filter(|&n| lost.is_none_or(|lost| lost == n)).find(|&n| self.can_spare(&[n]))
    }

    /// Permanently breaks a minority of the nodes. Called right after all faults were healed.
    pub(super) fn break_rest(&mut self) {
        let first = match self.last_wiped {
            _ if self.options.changes_members() => self.spare(),
            // This node's replicas are still being replaced, so no group can spare any other node.
            Some(node) if !self.is_whole() => Some(node),
            _ => Some(self.rng.index(self.nodes.len())),
        };
        let mut rest: Vec<usize> = first.into_iter().collect();
        let second = self.rng.index(self.nodes.len());
        if let Some(first) = first
            && second != first
            && self.is_whole()
            && self.can_spare(&[first, second])
        {
            rest.push(second);
            self.report.double_losses += 1;
        }
        let core: Vec<usize> = (0..self.nodes.len()).filter(|n| !rest.contains(n)).collect();
        for &node in &core {
            self.after(0, Event::Start { node });
        }
        for &node in &rest {
            let mut ailments = vec![PERMANENT_FAULTS[self.rng.index(PERMANENT_FAULTS.len())]];
            if self.rng.one_in(3) {
                ailments.push(PERMANENT_FAULTS[self.rng.index(PERMANENT_FAULTS.len())]);
            }
            self.line(|| format!("n{} stays broken: {ailments:?}", node + 1));
            for fault in ailments {
                self.break_for_good(node, fault, &core);
            }
        }
    }

    fn break_for_good(&mut self, node: usize, fault: PermanentFault, core: &[usize]) {
        let forever = self.now + 1_000 * SECOND;
        let hosts: Vec<usize> = (0..self.blocked.len()).filter(|&host| host != node).collect();
        match fault {
            PermanentFault::Stopped => {
                if self.nodes[node].is_up {
                    self.die(node, Death::Kill);
                }
                self.nodes[node].is_gone = true;
            }
            PermanentFault::Paused => self.nodes[node].paused_until = forever,
            PermanentFault::Isolated => hosts.iter().for_each(|&host| {
                self.blocked[host][node] += 1;
                self.blocked[node][host] += 1;
            }),
            PermanentFault::Deaf => hosts.iter().for_each(|&host| self.blocked[host][node] += 1),
            PermanentFault::Mute => hosts.iter().for_each(|&host| self.blocked[node][host] += 1),
            PermanentFault::Estranged => {
                let other = core[self.rng.index(core.len())];
                self.blocked[other][node] += 1;
                self.blocked[node][other] += 1;
            }
            PermanentFault::SlowDisk => self.nodes[node].slow_until = forever,
            PermanentFault::FullDisk => {
                self.nodes[node].is_full = true;
                for worker in &self.nodes[node].workers {
                    worker.disk.set_capacity(Some(worker.disk.used_bytes()));
                }
            }
            PermanentFault::Flapping => self.after(0, Event::Flap { node }),
        }
        // Half of the time, also break the node's connections.
        if self.rng.one_in(2) {
            for conn in 0..self.conns.len() {
                if self.conns[conn].ends.contains(&node) {
                    self.break_conn(conn);
                }
            }
        }
    }

    pub(super) fn flap(&mut self, node: usize) {
        if self.nodes[node].is_up {
            self.die(node, Death::Kill);
        }
        let after = self.rng.spread(100_000, 4 * SECOND);
        self.after(after, Event::Flap { node });
    }

    fn left(&self) -> String {
        let probes: Vec<_> =
            self.probes.iter().map(|(client, probes)| (client, probes.len(), probes.last())).collect();
        let pending: Vec<_> =
            self.clients.iter().map(|c| (c.via, c.pending.len(), c.pending.front())).collect();
        let proxies: Vec<_> = self.proxies.iter().map(|p| p.core.unanswered()).collect();
        format!(
            "probes {probes:?}; pending {pending:?}; in proxies {proxies:?}; the map is {:?}; {}",
            self.newest_map(),
            self.leaders()
        )
    }

    pub(super) fn check_majority_progress(&mut self) -> Result<(), String> {
        if self.now < self.healed_at + ROUND_US {
            let stuck = self.probes.iter().filter(|(_, probes)| probes.len() == PROBES_LEN);
            let stuck: Vec<usize> = stuck.map(|(client, _)| *client).collect();
            if !stuck.is_empty() {
                return Err(format!(
                    "liveness: {} s after a majority was healed clients {stuck:?} were not served once: {}",
                    PROGRESS_US / SECOND,
                    self.left()
                ));
            }
            if self.probes.values().any(|probes| !probes.is_empty()) {
                self.after(SECOND, Event::FinalCheck);
                return Ok(());
            }
        }
        if self.probes.values().any(|probes| !probes.is_empty()) {
            return Err(format!(
                "liveness: within {} s a healed majority does not serve everything: {}",
                ROUND_US / SECOND,
                self.left()
            ));
        }
        self.rounds += 1;
        if self.rounds < ROUNDS {
            self.healed_at = self.now;
            self.require((0..self.clients.len()).collect());
            self.after(PROGRESS_US, Event::FinalCheck);
            return Ok(());
        }
        if !self.transactions.is_done() || !self.pipelines.is_done() {
            self.after(SECOND, Event::FinalCheck);
            return Ok(());
        }
        if settings::is_in(self.options.seed) && !self.settings.is_alive() {
            return Err(format!("liveness: no change of the settings is made: {}", self.left()));
        }
        self.queue.clear();
        self.after(0, Event::Settled);
        Ok(())
    }
}
