//! Checks leader discovery. A node or proxy that has been connected to a partition's latest leader for a second must
//! know that it leads, whatever else is broken and whatever was lost or delayed before.

use super::World;
use crate::net::{Host, Use};
use crate::options::SECOND;
use ringfort_engine::worker::{View, worker_of};
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionId;
use ringfort_session::Host as _;
use ringfort_wire::GroupId;
use ringfort_wire::leads::LeaderTerm;
use std::sync::Arc;

/// Time between two checks of which leaders the hosts know.
const CHECK_US: u64 = 50_000;

#[derive(Default)]
pub(super) struct Knowledge {
    /// Each partition's latest leader term, and the node that leads in it.
    latest: OrderedMap<PartitionId, (LeaderTerm, usize)>,
    /// Since when a host has been unaware of a leader term, despite being connected. The key includes the connection's
    /// life.
    wrong_since: OrderedMap<(Host, PartitionId, LeaderTerm, u64), u64>,
    checks_at: u64,
}

impl World {
    /// Records the leaders on a worker after its turn, and periodically checks that all hosts know them.
    pub(super) fn check_leads(&mut self, node: usize, worker: usize) -> Result<(), String> {
        let groups = self.nodes[node].workers[worker].core.iter().flat_map(|core| core.groups());
        for group in groups.filter(|group| group.raft().is_leader()) {
            let Some(partition) = group.id().partition() else { continue };
            let led = (LeaderTerm { incarnation: group.incarnation(), term: group.raft().term() }, node);
            let latest = self.knowledge.latest.entry(partition).or_default();
            *latest = led.max(*latest);
        }
        if self.now < self.knowledge.checks_at {
            return Ok(());
        }
        self.knowledge.checks_at =
            self.now + if self.options.growth.is_empty() { CHECK_US } else { 2 * SECOND };
        let mut wrong_since = OrderedMap::new();
        for (&partition, &(leader_term, leader)) in &self.knowledge.latest {
            for host in 0..self.nodes.len() + self.proxies.len() {
                let Some(life) = self.is_wrong_by(host, partition, leader) else { continue };
                let key = (host, partition, leader_term, life);
                let since = self.knowledge.wrong_since.get(&key).copied().unwrap_or(self.now);
                if since + SECOND < self.now {
                    let (host, leader) = (self.host_name(host), self.host_name(leader));
                    return Err(format!(
                        "after a second {host} does not know that {leader} leads {partition:?}"
                    ));
                }
                wrong_since.insert(key, since);
            }
        }
        self.knowledge.wrong_since = wrong_since;
        Ok(())
    }

    /// If `host` does not know the leader although it should, returns the life of the connection between them.
    fn is_wrong_by(&self, host: Host, partition: PartitionId, leader: usize) -> Option<u64> {
        let (group, node) = (GroupId::of(partition), &self.nodes[leader]);
        let worker = worker_of(group, node.workers_len());
        // Only a host with the newest count can know the leaders of its partitions.
        let splits = self.splits();
        let raft = node.replica(group, splits)?.raft();
        let (is_named, what) = match host.checked_sub(self.nodes.len()) {
            Some(proxy) => {
                self.link_of(proxy, leader, worker)?;
                let proxy = &self.proxies[proxy];
                proxy.core.map().filter(|map| map.splits() == splits)?;
                (proxy.core.leader_of(partition) == Some(&node.id), Use::Requests { worker })
            }
            None => {
                let core = self.nodes[host].cores().next().filter(|core| core.splits() == splits)?;
                let view = View::new(Arc::clone(core.shared()));
                view.map()?.node(&node.id)?;
                (view.leader_of(partition) == Some(&node.id), Use::Peers)
            }
        };
        let is_excused = is_named
            || !(raft.is_leader() && raft.is_own_term_applied())
            || self.is_blocked(leader, host)
            || self.now < self.paused_until(host).max(node.paused_until) + CHECK_US
            || self.late.values().any(|late| late.to == host);
        if is_excused {
            return None;
        }
        let between = [[host, leader], [leader, host]];
        let conn = self.conns.iter().find(|conn| conn.what == what && between.contains(&conn.ends))?;
        conn.is_up.then_some(conn.life)
    }
}
