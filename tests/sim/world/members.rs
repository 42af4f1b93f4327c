//! Simulates an operator who keeps adding and removing nodes, and aborting those changes.

use super::folders::REJOIN_US;
use super::report::Role;
use super::{Event, World};
use crate::net::Host;
use crate::node::{Death, Node};
use crate::options::{Fault, SECOND};
use ringfort_cluster::meta::moves::aim_of;
use ringfort_cluster::meta::replace::can_lose;
use ringfort_ring::{NodeId, NodeSpec, Placement, ReplicaSet, place};
use ringfort_wire::{Apply, ClusterMap, GroupId, Member, MetaChange};

/// Base of the request numbers of membership changes. It separates them from changes of settings, which count from 1.
pub(super) const CHANGES: u64 = 1 << 40;
/// Minimum number of members, so that a partition can have three replicas.
const MEMBERS_MIN: usize = 3;

/// Where the ring wants the partitions of `map` among these members.
pub(super) fn placement(map: &ClusterMap, nodes: &[Member], replicas: u16) -> Vec<ReplicaSet> {
    let specs: Vec<NodeSpec> =
        nodes.iter().map(|m| NodeSpec { id: m.id.clone(), weight: m.weight, zone: m.zone.clone() }).collect();
    let now = Placement { partitions: map.groups.iter().map(aim_of).collect() };
    place(Some(&now), &specs, map.partitions, replicas).expect("there are enough members").partitions
}

impl World {
    /// Sends a random membership change or an abort to some node. After the last fault, it does so only while the
    /// cluster is waiting for a node that will not return.
    pub(super) fn change_members(&mut self) {
        let most = if self.is_healed { SECOND } else { self.options.change_us };
        let after = 1 + self.rng.below(most);
        self.after(after, Event::Change);
        let map = self.newest_map();
        if self.is_healed && !self.is_any_awaited(&map) {
            return;
        }
        let write = if map.change.is_some() && self.rng.one_in(4) {
            MetaChange::Abort
        } else {
            let Some(wanted) = self.other_members(&map) else { return };
            MetaChange::Apply(Box::new(wanted))
        };
        let node = self.rng.index(self.nodes.len());
        let Some(core) = &mut self.nodes[node].workers[0].core else { return };
        self.next_change += 1;
        core.meta_write(CHANGES + self.next_change, &write.to_json());
        self.line(|| format!("n{} is asked for {}", node + 1, String::from_utf8_lossy(&write.to_json())));
        self.want_turn(node, 0);
        self.want_flush(node, 0);
    }

    /// Whether an operator must remove a member: one that has vanished, or one whose lost data folder the cluster
    /// refuses to replace.
    fn is_any_awaited(&self, map: &ClusterMap) -> bool {
        let is_refused =
            |n: &Node, store_id: u128| ![0, n.store_id].contains(&store_id) && !can_lose(map, &n.id);
        let is_awaited = |n: &Node| {
            let member = map.node(&n.id).filter(|member| !member.is_leaving);
            member.is_some_and(|member| n.has_vanished || is_refused(n, member.store_id))
        };
        self.nodes.iter().any(is_awaited)
    }

    /// A node as a member of weight 1.
    pub(super) fn member(&self, node: usize) -> Member {
        Member {
            id: self.nodes[node].id.clone(),
            client: format!("127.0.0.1:{}", 7001 + node),
            peer: format!("127.0.0.1:{}", 7101 + node),
            weight: 1,
            zone: self.options.zone_of(node),
            memory: 0,
        }
    }

    fn other_members(&mut self, map: &ClusterMap) -> Option<Apply> {
        // The operator eventually learns which nodes have vanished.
        let knows = self.is_healed || self.rng.one_in(2);
        // A node that has left may return only with a new folder, because an id is not reused while its node runs.
        let may_join =
            |n: &Node| !(knows && n.has_vanished) && (map.node(&n.id).is_some() || n.kept.is_none());
        let mut numbers: Vec<usize> = (0..self.nodes.len()).filter(|&n| may_join(&self.nodes[n])).collect();
        let has_five = self.options.has_five() && numbers.len() >= 5;
        let fewest = if has_five && !self.rng.one_in(4) { 5 } else { MEMBERS_MIN };
        for _ in 0..self.rng.range(0, numbers.len().saturating_sub(fewest) as u64) {
            let gone = self.rng.index(numbers.len());
            numbers.remove(gone);
        }
        if numbers.len() < MEMBERS_MIN {
            return None;
        }
        let nodes: Vec<Member> = numbers
            .into_iter()
            .map(|n| Member { weight: self.rng.range(1, 3) as u32, ..self.member(n) })
            .collect();
        let has_five = has_five && nodes.len() >= 5;
        let replicas = match map.replicas {
            _ if self.options.is_cache() => 1,
            _ if self.is_healed => 3,
            _ if has_five => [1, 3, 3, 3, 5, 5, 5, 5][self.rng.index(8)],
            5 => 3,
            replicas if self.rng.one_in(8) => 4 - replicas,
            replicas => replicas,
        };
        let partitions = placement(map, &nodes, replicas);
        let mut meta: Vec<_> = nodes.iter().map(|m| m.id.clone()).collect();
        while meta.len() > if has_five { 5 } else { MEMBERS_MIN } {
            meta.remove(self.rng.index(meta.len()));
        }
        let leader = meta[self.rng.index(meta.len())].clone();
        Some(Apply {
            planned_epoch: map.planned_epoch,
            nodes,
            replicas,
            moving: map.moving,
            partitions,
            meta: ReplicaSet { replicas: meta, leader },
            are_partitions_auto: false,
        })
    }

    /// Makes a node vanish with its folder, preferably one that is receiving replicas.
    pub(super) fn vanish(&mut self, node: usize) {
        let map = self.newest_map();
        let receives = |n: &usize| {
            let unproven = |(_, group): (GroupId, &ringfort_wire::map::MapGroup)| {
                group.replica_on(&self.nodes[*n].id).is_some_and(|replica| group.is_unproven(replica))
            };
            map.all_groups().any(unproven)
        };
        let receivers: Vec<usize> = (0..self.nodes.len()).filter(receives).collect();
        let node = if receivers.is_empty() || self.rng.one_in(4) {
            node
        } else {
            receivers[self.rng.index(receivers.len())]
        };
        let lost = self.report.wipes;
        if map.node(&self.nodes[node].id).is_some() {
            self.count_victim(Fault::Vanish, node);
            self.wipe(node);
        }
        if lost < self.report.wipes {
            self.line(|| format!("n{} is gone for good", node + 1));
            self.nodes[node].has_vanished = true;
            self.report.vanished += 1;
        }
    }

    /// Whether a vanished node must stay down. Once the cluster has removed it, a new node may use its name.
    pub(super) fn stays_away(&mut self, node: usize) -> bool {
        if self.nodes[node].has_vanished && self.newest_map().node(&self.nodes[node].id).is_some() {
            self.after(REJOIN_US, Event::Start { node });
            return true;
        }
        self.nodes[node].has_vanished = false;
        false
    }

    /// Counts a fault that hits a host during a membership change, once for each role that the host has in it.
    pub(super) fn count_victim(&mut self, fault: Fault, host: Host) {
        if !self.options.changes_members() || self.is_healed {
            return;
        }
        let map = self.newest_map();
        if map.change.is_none() {
            return;
        }
        let Some(node) = self.nodes.get(host) else {
            *self.report.victims.entry((fault, Role::Proxy)).or_default() += 1;
            return;
        };
        let leads = |id: GroupId| {
            let groups = node.workers.iter().filter_map(|w| w.core.as_ref()?.group(id));
            groups.into_iter().any(|group| group.raft().is_leader())
        };
        let moving = || map.all_groups().filter(|(_, group)| !group.is_settled());
        let is_joining = |id: &NodeId| {
            moving().any(|(_, group)| group.replica_on(id).is_some_and(|replica| group.is_unproven(replica)))
        };
        let is_leaving =
            |id: &NodeId| moving().any(|(_, group)| group.leaving.iter().any(|mapped| mapped.node == *id));
        let mut roles = Vec::new();
        roles.extend(moving().any(|(id, _)| leads(id)).then_some(Role::Leader));
        roles.extend(leads(GroupId::META).then_some(Role::MetaLeader));
        roles.extend(is_joining(&node.id).then_some(Role::Joining));
        roles.extend(is_leaving(&node.id).then_some(Role::Leaving));
        if roles.is_empty() {
            roles.push(Role::Other);
        }
        for role in roles {
            *self.report.victims.entry((fault, role)).or_default() += 1;
        }
    }

    /// Replaces a node that the cluster has removed with an empty one, which may be added again.
    pub(super) fn leave_for_good(&mut self, node: usize) {
        self.line(|| format!("n{} has left the cluster", node + 1));
        self.report.left += 1;
        if self.nodes[node].is_up {
            self.die(node, Death::Kill);
        } else {
            self.after(1_000, Event::Start { node });
        }
        self.nodes[node].wipe();
    }
}
