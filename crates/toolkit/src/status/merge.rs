//! Merges the cluster map and the nodes' replies into a [`Status`]. Does no I/O.

mod leader;

use ringfort_cluster::config::{Durability, StartKeys};
use ringfort_cluster::meta::leaders::Succession;
use ringfort_cluster::meta::moves::{aim_of, received};
use ringfort_cluster::meta::plan::split::{Demand, SplitRoom};
use ringfort_cluster::meta::zones::{self, ZoneLoss};
use ringfort_cluster::node_report::{
    self, FeedStatus, ImportStatus, LeaderAcknowledged, NodeReport, Role, Transactions,
};
use ringfort_ordered::OrderedSet;
use ringfort_ring::{NodeId, PartitionId, ReplicaSet};
use ringfort_wire::following::Fence;
use ringfort_wire::map::MapNode;
use ringfort_wire::{ClusterMap, budget};
use serde::{Deserialize, Serialize};

use super::health::{self, Health};
use super::implied_tags::{self, ImpliedTagStatus};
use super::leaders::Leadership;
use super::lookups;
use super::memory::DatabaseStatus;
use super::recovery::{self, Recovery, Waiting};
use super::split::SplitStatus;
use super::trouble::LastTrouble;
use crate::access::find::address_of;
use leader::{Leader, is_in_sync};

/// What `ringfort status --json` prints.
#[derive(Debug, Serialize)]
pub struct Status {
    /// The cluster's name.
    pub name: String,
    /// The version of the map.
    pub epoch: u64,
    /// The cluster's feature level, which `ringfort upgrade` raises.
    pub feature_level: u16,
    /// The durability that the cluster promises: `buffered` or `fsync`.
    pub durability: &'static str,
    /// The nodes for which a change to `fsync` waits.
    #[serde(skip_serializing_if = "OrderedSet::is_empty")]
    pub(crate) awaited_for_fsync: OrderedSet<NodeId>,
    /// The overall health.
    pub health: Health,
    /// The state of the partitions, in one sentence.
    pub summary: String,
    /// One sentence per problem.
    pub problems: Vec<String>,
    /// Non-loopback addresses that serve clients without a password.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub open_addresses: Vec<String>,
    /// The databases that follow an import.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub following: Vec<u8>,
    /// The fence of a cut-over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) feeds: Vec<FeedStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) imports: Vec<ImportStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_trouble: Option<LastTrouble>,
    /// Where the leaders are, and where they should be.
    pub leadership: Leadership,
    /// The split in progress, or the need for one.
    pub split: SplitStatus,
    /// The prefixes of `implied_tags`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub implied_tags: Vec<ImpliedTagStatus>,
    /// The node that leads the meta group, which owns the map and the settings.
    pub meta_leader: Option<NodeId>,
    /// Nodes whose replicas of the meta group are in sync with its leader.
    #[serde(skip)]
    pub meta_live: Vec<NodeId>,
    /// Keys of the partitions that have a leader, as the leader counts them.
    pub keys: u64,
    /// Logical bytes of the partitions that have a leader, as the leader counts them.
    pub bytes: u64,
    /// The cluster's `maxmemory`, computed from the leaders' shares of it; 0 if there is no limit or no leader.
    pub maxmemory_bytes: u64,
    /// Whether that follows the nodes.
    pub is_maxmemory_auto: bool,
    /// The cluster's `maxmemory-policy`; `None` if there is no leader.
    #[serde(skip)]
    pub maxmemory_policy: Option<String>,
    /// In the order of the map.
    pub nodes: Vec<NodeStatus>,
    /// By number.
    pub partitions: Vec<PartitionStatus>,
    /// The unsharded databases that have keys and a leader.
    pub databases: Vec<DatabaseStatus>,
    /// Transactions over several slots, summed over the nodes that answer.
    pub transactions: Transactions,
    /// The setting `acknowledge`, and the writes that the nodes' own ports have answered before their commit.
    pub(crate) leader_acknowledged: LeaderAcknowledged,
    /// The progress of a change of the members.
    pub moves: Moves,
    /// Number of new replicas that are still copying their data and do not vote yet.
    pub learners: usize,
    /// Partitions with quarantined replicas.
    pub waiting: Vec<Waiting>,
    /// The most recent recovery of each partition that had one.
    pub recoveries: Vec<Recovery>,
    /// When the status was fetched, in ms since 1970.
    pub at_ms: u64,
}

impl Status {
    /// The partitions of which no majority of the replicas answers.
    pub fn without_majority(&self) -> Vec<&PartitionStatus> {
        health::without_majority(&self.nodes, &self.partitions)
    }
}

/// The status of one node.
#[derive(Debug, Serialize)]
pub struct NodeStatus {
    /// The node.
    pub id: NodeId,
    /// The address at which this process reaches its cluster port.
    pub client: String,
    /// The address of its peer port.
    pub peer: String,
    /// Empty if it has none.
    pub zone: String,
    /// Whether it serves.
    pub state: NodeState,
    /// Whether the node is drained, so that it leads only what no other node can lead.
    pub drained: bool,
    /// Why the node counts as down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Whether the node has been silent for `down_after`, so that its replicas have moved or are moving to other nodes,
    /// as far as there is room.
    pub is_replaced: bool,
    /// Whether the node's disk is so full that it refuses writes.
    pub is_disk_full: bool,
    /// Whether the node's disk is so slow that other nodes should lead.
    pub is_disk_slow: bool,
    /// What the node waits for, if it is slow: `cpu`, `disk` or `network`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_reason: Option<String>,
    /// How far the node's clock is ahead of the cluster's time, if it is wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_error_ms: Option<i64>,
    /// The time since the start of the process. An older node does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) uptime_s: Option<u64>,
    /// The age of the node's oldest write that is not synced. An older node does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unsynced_ms: Option<u64>,
    /// The node's Ringfort version, or `None` if it is down.
    pub version: Option<String>,
    /// The newest feature level that the node supports, or `None` if it is down.
    pub feature_level: Option<u16>,
    /// The newest feature level that all proxies connected to the node support, or `None` if none is connected.
    pub(crate) proxy_level: Option<u16>,
    /// Number of partitions that the node leads.
    pub leaders: usize,
    /// Number of partitions placed on the node.
    pub replicas: usize,
    /// Keys in all of the node's replicas, or `None` if it is down.
    pub keys: Option<u64>,
    /// Logical bytes in all of the node's replicas, or `None` if it is down.
    pub bytes: Option<u64>,
    /// The most logical bytes that the node's replicas may hold; `None` if there is no limit or the node is down.
    pub budget_bytes: Option<u64>,
    /// Its budget in a full cluster with even data.
    #[serde(skip)]
    pub(super) even_budget_bytes: Option<u64>,
    /// Whether the node has used up its budget, or nearly so.
    pub(crate) is_memory_full: bool,
    /// Commands that the node executed in the last second, or `None` if it is down.
    pub(crate) ops_per_second: Option<u64>,
    /// The share of a CPU that the node's busiest worker used in the last minute, or `None` if it is down.
    pub(crate) busy_percent: Option<u8>,
    /// The largest number of log entries by which one of the node's replicas is behind, according to the leaders.
    /// `None` if no leader reports on the node.
    pub lag: Option<u64>,
    /// The peers to which the node cannot open a link.
    #[serde(skip)]
    pub(super) unreached: OrderedSet<NodeId>,
    /// Whether a replica on the node has diverged from its majority.
    #[serde(skip)]
    pub has_diverged: bool,
    /// Number of the node's worker threads.
    #[serde(skip)]
    pub workers: Option<u16>,
    /// `None` unless the node is up, and of a version that can split.
    #[serde(skip)]
    pub split_room: Option<SplitRoom>,
    /// Memory of the node's machine.
    #[serde(skip)]
    pub memory_bytes: Option<u64>,
    /// `None` if the node is down, or of an older version.
    #[serde(skip)]
    pub started_with: Option<StartKeys>,
}

/// Where a node is in its life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node serves clients.
    Up,
    /// The node is loading its data from disk.
    Loading,
    /// The node is transferring its leaderships before it stops.
    Leaving,
    /// The node does not answer.
    Down,
}

impl From<node_report::NodeState> for NodeState {
    fn from(state: node_report::NodeState) -> Self {
        match state {
            node_report::NodeState::Up => Self::Up,
            node_report::NodeState::Loading => Self::Loading,
            node_report::NodeState::Leaving => Self::Leaving,
        }
    }
}

impl NodeState {
    /// The name in reports.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Loading => "loading",
            Self::Leaving => "leaving",
            Self::Down => "down",
        }
    }
}

/// The status of one partition.
#[derive(Debug, Serialize)]
pub struct PartitionStatus {
    /// The partition.
    pub id: PartitionId,
    /// First and last slot.
    slots: [u16; 2],
    /// The node that leads in the highest term, by its own word or, if it does not answer, by that of the others.
    pub leader: Option<NodeId>,
    /// The nodes that should have a replica.
    pub replicas: Vec<NodeId>,
    /// Number of replicas that have the leader's log, apart from entries in flight. 0 without a leader.
    pub(crate) in_sync: usize,
    /// The nodes whose replicas are not in sync.
    pub lagging: Vec<NodeId>,
    /// The node that should lead.
    pub preferred: NodeId,
    /// Number of keys, as the leader counts them. 0 without a leader.
    pub keys: u64,
    /// Logical bytes, as the leader counts them. 0 without a leader.
    pub bytes: u64,
}

/// Progress of a placement change, counted in replicas that have to be copied to a node.
#[derive(Debug, Default, Clone, Serialize)]
pub struct Moves {
    /// Replicas that the change copies in total. 0 if no change is in progress.
    pub total: u64,
    /// Replicas that have been copied and have joined their groups.
    pub done: u64,
    /// Replicas that are being copied now.
    pub active: u64,
    /// Logical bytes that remain to be copied.
    pub bytes_left: u64,
    /// Estimated time left if one node receives everything at the configured `move_rate`.
    pub seconds_left: u64,
}

impl core::fmt::Display for Moves {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        if self.done == self.total {
            return f.write_str("no moves");
        }
        write!(f, "moves {} of {} done, {} s left", self.done, self.total, self.seconds_left)
    }
}

/// Merges the map with `answers`, which has one entry per node in the map's order.
pub(super) fn merge(map: &ClusterMap, answers: Vec<anyhow::Result<NodeReport>>) -> Status {
    let (count, members, placement) = (map.partitions, map.members(), map.placed().partitions);
    let checked = map.nodes.iter().zip(answers).map(|(node, answer)| check_id(node, answer?));
    let answers: Vec<Result<NodeReport, String>> =
        checked.map(|answer| answer.map_err(|error| format!("{error:#}"))).collect();
    let up: Vec<&NodeReport> = answers.iter().flatten().collect();
    let leaders: Vec<Option<Leader<'_>>> =
        count.iter().map(|partition| Leader::of(Some(partition), &up)).collect();

    // A drained node stays the preferred leader, but the ring's choice means nothing while the leaders are gathered.
    let succession = Succession::new(&map.leader_preference().name, map.replicas, &members);
    let deputy_of = |id: PartitionId| {
        map.groups.get(usize::from(id.0))?.deputy.as_ref().filter(|_| !succession.entries.is_empty())
    };
    // Each partition is described from its leader's point of view.
    let partition = |((id, replica_set), leader): ((PartitionId, &ReplicaSet), &Option<Leader<'_>>)| {
        let (first, last) = count.slots(id);
        PartitionStatus {
            id,
            slots: [first.0, last.0],
            leader: leader.as_ref().map(|leader| leader.node.clone()),
            replicas: replica_set.replicas.clone(),
            in_sync: leader.as_ref().map_or(0, |leader| leader.in_sync.len()),
            lagging: replica_set
                .replicas
                .iter()
                .filter(|node| !is_in_sync(node, leader.as_ref()))
                .cloned()
                .collect(),
            preferred: deputy_of(id).unwrap_or(&replica_set.leader).clone(),
            keys: leader.as_ref().map_or(0, |leader| leader.group.keys),
            bytes: leader.as_ref().map_or(0, |leader| leader.group.bytes),
        }
    };
    let partitions: Vec<_> = count.iter().zip(&placement).zip(&leaders).map(partition).collect();
    let nodes =
        map.nodes.iter().zip(&answers).map(|(node, answer)| node_status(node, answer, &placement, &leaders));
    let nodes: Vec<NodeStatus> = nodes.collect();
    let meta_leader = Leader::of(None, &up);
    let meta_live = map.nodes.iter().map(|node| &node.id);
    let meta_live = meta_live.filter(|id| is_in_sync(id, meta_leader.as_ref())).cloned().collect();
    let meta_leader = meta_leader.map(|leader| leader.node.clone());
    let waiting = recovery::waiting(&map.groups);
    let aims = map.groups.iter().map(aim_of);
    let awaited: OrderedSet<NodeId> = aims.flat_map(|replica_set| replica_set.replicas).collect();
    // Collect the problems last, since they are derived from the nodes and partitions above.
    let mut problems = health::problems(&nodes, &partitions, meta_leader.is_some(), map.feature_level);
    let replicas = partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0);
    let leaderless = up.iter().filter(|answer| knows_no_leader(answer));
    problems.extend(leaderless.filter_map(|answer| health::cut_off(&answer.id, &partitions)));
    problems.extend(super::cuts::problems(&nodes));
    problems.extend(health::absences(&nodes, &partitions, replicas, &awaited, map.moving.down_after_s));
    problems.extend(health::out_of_memory(
        up.iter().filter(|answer| answer.is_out_of_memory).map(|answer| &answer.id),
    ));
    let refusing: OrderedSet<&String> = up.iter().flat_map(|answer| &answer.refusing_ports).collect();
    problems.extend(refusing.into_iter().map(|port| health::refusal(port)));
    problems.extend(health::regrowing(&map.groups));
    problems.extend(crate::status::following::problems(map.following()));
    problems.extend(recovery::problems(&waiting));
    problems.extend(up.iter().filter_map(|answer| health::divergence(&answer.id, &answer.diverged)));
    problems.extend(up.iter().filter_map(|answer| {
        let replaying = answer.groups.iter().filter(|group| group.is_replaying);
        health::replay(
            &answer.id,
            &replaying.filter_map(|group| Some(group.partition?.0)).collect::<Vec<_>>(),
        )
    }));
    let led = up.iter().flat_map(|answer| &answer.groups).filter(|group| group.role == Role::Leader);
    problems.extend(
        led.filter_map(|group| health::long_script(group.partition?, group.running_script.as_ref()?)),
    );
    let transactions = super::transactions::sum(up.iter().map(|answer| &answer.transactions));
    problems.extend(super::transactions::problems(&transactions));
    problems
        .extend(up.iter().filter_map(|answer| lookups::of_node(map, &answer.id, &answer.lookup_problems)));
    let feeds = super::feeds::latest(up.iter().flat_map(|answer| &answer.feeds));
    problems.extend(super::feeds::problems(&feeds));
    let imports = super::imports::latest(up.iter().flat_map(|answer| &answer.imports));
    problems.extend(super::imports::problems(&imports));
    problems.extend(zones::dangers_of(map).iter().map(ZoneLoss::sentence));
    let fence = map.following().fence();
    let health = Health::of(&partitions, &problems);
    // Partitions that have restarted on their survivors have fewer replicas than they should.
    let summary = health::summarize(&partitions, replicas.max(map.replicas.into()));
    let database = |leader: &Leader<'_>| {
        let (size, partition) = leader.group.database.zip(leader.group.partition)?;
        Some(DatabaseStatus { size, partition, leader: leader.node.clone() })
    };
    let share_bytes = leaders.iter().flatten().map(|leader| leader.group.quota).max().unwrap_or(0);
    let workers_of = |id: &NodeId| nodes.iter().find(|node| node.id == *id)?.workers;
    let sizes = partitions.iter().map(|partition| partition.bytes).collect();
    let demand = Demand::new(&members, map.replicas, &succession, workers_of, sizes);
    Status {
        split: SplitStatus::new(
            &map.split_state().cloned().unwrap_or_default(),
            count.get(),
            map.sizing().are_partitions_auto,
            if map.implied_tags().is_sharded() { demand.shortages(count) } else { Vec::new() },
        ),
        maxmemory_bytes: share_bytes.saturating_mul(count.get().into()),
        is_maxmemory_auto: map.sizing().is_maxmemory_auto,
        maxmemory_policy: leaders.iter().flatten().next().map(|leader| leader.group.policy.clone()),
        name: map.name.clone(),
        epoch: map.epoch,
        feature_level: map.feature_level,
        durability: Durability::of(map.fsync).as_str(),
        awaited_for_fsync: map.durability_change().awaited().clone(),
        health,
        summary,
        problems,
        open_addresses: Vec::new(),
        following: crate::status::following::imported_databases(map.following()),
        fence,
        feeds,
        imports,
        last_trouble: LastTrouble::among(up.iter().flat_map(|answer| &answer.last_trouble)),
        leadership: Leadership::new(
            map.leader_preference(),
            &succession,
            &nodes,
            super::leaders::Spread::of(map),
        ),
        implied_tags: implied_tags::locate(map.implied_tags(), count, &partitions),
        meta_leader,
        meta_live,
        keys: leaders.iter().flatten().map(|leader| leader.group.keys).sum(),
        bytes: leaders.iter().flatten().map(|leader| leader.group.bytes).sum(),
        nodes,
        partitions,
        databases: leaders.iter().flatten().filter_map(database).collect(),
        transactions,
        leader_acknowledged: super::acknowledge::sum(up.iter().map(|answer| &answer.leader_acknowledged)),
        moves: moves(map, &leaders),
        learners: leaders.iter().flatten().map(|leader| leader.group.learners.len()).sum(),
        waiting,
        recoveries: recovery::recoveries(&map.groups),
        at_ms: 0,
    }
}

/// Describes a node from its own answer, and from what the leaders say of it.
fn node_status(
    node: &MapNode,
    answer: &Result<NodeReport, String>,
    placement: &[ReplicaSet],
    leaders: &[Option<Leader<'_>>],
) -> NodeStatus {
    let report = answer.as_ref().ok();
    let replicas = report.map(|it| it.groups.iter().filter(|group| group.partition.is_some()));
    let bytes = replicas.clone().map(|replicas| replicas.map(|replica| replica.bytes).sum());
    let budget_bytes = report.map(|it| it.budget_bytes).filter(|bytes| *bytes != 0);
    NodeStatus {
        id: node.id.clone(),
        client: address_of(node).to_owned(),
        peer: node.peer.clone(),
        zone: node.zone.clone(),
        state: report.map_or(NodeState::Down, |it| it.state.into()),
        drained: node.is_drained,
        problem: answer.as_ref().err().cloned(),
        is_replaced: node.is_down,
        unreached: report.map(|it| it.unreached.clone()).unwrap_or_default(),
        has_diverged: report.is_some_and(|it| !it.diverged.is_empty()),
        is_disk_full: report.is_some_and(|it| it.is_disk_full),
        is_disk_slow: report.is_some_and(|it| it.is_disk_slow),
        slow_reason: report.and_then(|it| it.slow_reason.clone()),
        clock_error_ms: report.and_then(|it| it.clock_error_ms),
        uptime_s: report.and_then(|it| it.uptime_s),
        unsynced_ms: report.and_then(|it| it.unsynced_ms),
        version: report.map(|it| it.version.clone()),
        feature_level: report.map(|it| it.feature_level),
        proxy_level: report.and_then(|it| it.proxy_level),
        leaders: leaders.iter().flatten().filter(|leader| *leader.node == node.id).count(),
        replicas: placement.iter().filter(|replica_set| replica_set.replicas.contains(&node.id)).count(),
        keys: replicas.map(|replicas| replicas.map(|replica| replica.keys).sum()),
        bytes,
        budget_bytes,
        even_budget_bytes: report.and_then(|it| it.even_budget_bytes.or(budget_bytes)),
        is_memory_full: bytes.zip(budget_bytes).is_some_and(|(used, budget)| budget::is_full(used, budget)),
        ops_per_second: report.map(|it| it.commands_per_s),
        busy_percent: report.and_then(|it| it.busy_percent),
        lag: leaders.iter().flatten().flat_map(|leader| leader.lag_of(&node.id)).max(),
        workers: report.map(|it| it.workers),
        split_room: report.and_then(|it| it.split_room.filter(|_| it.state == node_report::NodeState::Up)),
        started_with: report.and_then(|it| it.started_with.clone()),
        memory_bytes: report.and_then(|it| it.memory_bytes),
    }
}

/// Computes the progress of the membership change, if there is one.
fn moves(map: &ClusterMap, leaders: &[Option<Leader<'_>>]) -> Moves {
    let Some(change) = &map.change else { return Moves::default() };
    let (mut active, mut left, mut bytes_left) = (0, 0, 0);
    for (at, group) in map.groups.iter().enumerate() {
        let joining = if group.before.is_some() { group.joining.len() as u64 } else { 0 };
        let lacking = joining + u64::from(received(group));
        let bytes = leaders.get(at).and_then(Option::as_ref).map_or(0, |leader| leader.group.bytes);
        active += joining;
        left += lacking;
        bytes_left += lacking * bytes;
    }
    let total = u64::from(change.total);
    Moves {
        total,
        done: total.saturating_sub(left),
        active,
        bytes_left,
        seconds_left: bytes_left.div_ceil(map.moving.bytes_per_s.max(1)),
    }
}

fn knows_no_leader(node: &NodeReport) -> bool {
    node.state == node_report::NodeState::Up
        && !node.groups.is_empty()
        && node.groups.iter().all(|group| group.leader.is_none() && !group.is_replaying)
}

/// Returns `answer` if it comes from `node`, and an error if another node answered at that address.
pub(super) fn check_id(node: &MapNode, answer: NodeReport) -> anyhow::Result<NodeReport> {
    anyhow::ensure!(answer.id == node.id, "the node at {} is {}", node.client, answer.id);
    Ok(answer)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::status::parse_map;
    use serde_json::json;

    fn map_json() -> serde_json::Value {
        let replicas = json!([{"node": "n1", "replica": 1}, {"node": "n2", "replica": 2}]);
        let group = json!({"incarnation": 1, "seats": replicas, "leader": "n1"});
        json!({
            "cluster_id": "c", "name": "demo", "epoch": 7, "partitions": 16, "replicas": 2, "fsync": false,
            "nodes": [
                {"id": "n1", "client": "127.0.0.1:7001", "peer": "127.0.0.1:7101", "weight": 1, "zone": "a", "store_id": "1"},
                {"id": "n2", "client": "127.0.0.1:7002", "peer": "127.0.0.1:7102", "weight": 1, "zone": "b", "store_id": "2"},
            ],
            "meta": group, "groups": vec![&group; 16], "next_replica": 3, "feature_level": 1,
        })
    }

    fn map() -> ClusterMap {
        parse_map(&map_json()).expect("the shape of RINGFORT MAP")
    }

    /// Builds a node's reply. Each of `groups` is a partition, a role, a term and a number of keys.
    fn answer(id: &str, groups: &[(Option<u16>, &str, u64, u64)]) -> NodeReport {
        let group = |(partition, role, term, keys): &(Option<u16>, &str, u64, u64)| {
            json!({"partition": partition, "role": role, "leader": "n1", "term": term, "commit": 1, "applied": 1,
                   "last": 1, "keys": keys, "bytes": keys * 2,
                   "followers": if *role == "leader" { json!([{"node": "n2", "behind": 3, "in_sync": true}]) } else { json!([]) }})
        };
        let groups: Vec<_> = groups.iter().map(group).collect();
        serde_json::from_value(json!({
            "id": id, "state": "up", "store_id": "s", "workers": 1, "commands_per_s": 12_500, "term_meta": 1, "groups": groups,
            "version": "0.6.0", "feature_level": 10, "epoch": 7,
        }))
        .expect("the shape of RINGFORT NODE")
    }

    pub(in super::super) fn two_nodes_one_down() -> (ClusterMap, Vec<anyhow::Result<NodeReport>>) {
        let groups = [
            (None, "leader", 9, 99_999),
            (Some(0), "leader", 2, 1_000),
            (Some(1), "leader", 2, 200),
            (Some(2), "follower", 2, 3),
        ];
        (map(), vec![Ok(answer("n1", &groups)), Err(anyhow::anyhow!("connection refused"))])
    }

    #[test]
    fn the_leader_is_the_one_of_the_highest_term() {
        let stale = answer("n1", &[(Some(0), "leader", 4, 10)]);
        let fresh = answer("n2", &[(Some(0), "leader", 5, 20), (Some(1), "follower", 9, 0)]);
        let status = merge(&map(), vec![Ok(stale), Ok(fresh)]);
        assert_eq!(status.partitions[0].leader, Some(NodeId("n2".to_owned())));
        assert_eq!(status.partitions[1].leader, None);
        assert_eq!([status.nodes[0].leaders, status.nodes[1].leaders], [0, 1]);
        assert_eq!((status.keys, status.bytes), (20, 40));
    }

    #[test]
    fn only_a_voter_is_believed_about_a_leader_that_does_not_answer() {
        for (voters, is_replaying, expected) in [
            (vec![0], false, Health::Degraded),
            (vec![0], true, Health::Down),
            (vec![7], false, Health::Down),
        ] {
            let groups: Vec<_> = (0..16).map(|partition| (Some(partition), "follower", 3, 10)).collect();
            let mut follower = answer("n2", &groups);
            for group in &mut follower.groups {
                group.voters.clone_from(&voters);
                group.is_replaying = is_replaying;
            }
            let status = merge(&map(), vec![Err(anyhow::anyhow!("timed out")), Ok(follower)]);
            assert_eq!(status.health, expected);
            if expected == Health::Degraded {
                assert_eq!(
                    (status.keys, status.nodes[0].leaders, status.partitions[0].in_sync),
                    (160, 16, 2)
                );
                assert!(!status.problems.concat().contains("the replicas of n1"), "{:?}", status.problems);
            }
        }
    }

    #[test]
    fn announcements_count_for_a_partition_of_which_no_replica_answers() {
        let mut other = answer("n2", &[(Some(0), "follower", 1, 0)]);
        other.announced_leaders = ["n1", "n1", "n2"].map(|id| Some(NodeId(id.to_owned()))).to_vec();
        let status = merge(&map(), vec![Err(anyhow::anyhow!("timed out")), Ok(other)]);
        assert_eq!([0, 1, 2, 3].map(|n| status.partitions[n].leader.is_some()), [false, true, false, false]);
        assert!(status.problems.concat().contains("the keys of partition 1 are not counted"));
    }

    #[test]
    fn json_has_the_agreed_shape() {
        let (map, answers) = two_nodes_one_down();
        let status = serde_json::to_value(merge(&map, answers)).unwrap();
        assert_eq!(status["epoch"], 7);
        assert_eq!(
            status["nodes"][0],
            json!({"id": "n1", "client": "127.0.0.1:7001", "peer": "127.0.0.1:7101", "zone": "a",
                   "state": "up", "drained": false, "leaders": 2, "replicas": 16, "keys": 1203, "bytes": 2406, "ops_per_second": 12_500, "busy_percent": null,
                   "lag": 0, "is_replaced": false, "budget_bytes": null, "is_memory_full": false,
                   "is_disk_full": false, "is_disk_slow": false,
                   "version": "0.6.0", "feature_level": 10, "proxy_level": null})
        );
        assert_eq!(status["nodes"][1]["state"], "down");
        assert_eq!(status["nodes"][1]["problem"], "connection refused");
        assert_eq!(
            status["partitions"][15],
            json!({"id": 15, "slots": [15360, 16383], "leader": null, "replicas": ["n1", "n2"], "in_sync": 0,
                   "lagging": ["n1", "n2"], "preferred": "n1", "keys": 0, "bytes": 0})
        );
        assert_eq!(
            status["moves"],
            json!({"total": 0, "done": 0, "active": 0, "bytes_left": 0, "seconds_left": 0})
        );
    }

    #[test]
    fn a_full_disk_is_a_problem_and_so_is_a_slow_one() {
        let problems_of = |is_full: bool, is_slow: bool| {
            let mut one = answer("n1", &[(None, "leader", 9, 0)]);
            (one.is_disk_full, one.is_disk_slow) = (is_full, is_slow);
            merge(&map(), vec![Ok(one), Ok(answer("n2", &[]))]).problems
        };
        let full = "the disk of n1 is full: it leads only what no other node can lead, and refuses writes to it; free space";
        let slow = "the disk of n1 is slow: a sync took longer than half a second, so other nodes take over the affected partitions where they can";
        let reported = |is_full, is_slow| {
            let problems = problems_of(is_full, is_slow);
            (problems.iter().any(|problem| problem == full), problems.iter().any(|problem| problem == slow))
        };
        for (is_full, is_slow) in [(false, false), (true, false), (false, true), (true, true)] {
            assert_eq!(reported(is_full, is_slow), (is_full, is_slow));
        }
    }

    #[test]
    fn the_summary_counts_the_replicas_that_a_recovery_has_yet_to_add() {
        let groups: Vec<_> = (0..16).map(|partition| (Some(partition), "leader", 1, 0)).collect();
        let mut map = map();
        map.replicas = 3;
        map.groups.iter_mut().for_each(|group| group.replicas.truncate(1));
        let status = merge(&map, vec![Ok(answer("n1", &groups)), Err(anyhow::anyhow!("lost"))]);
        assert_eq!(status.summary, "all 16 partitions have a leader, 16 have fewer than 3 of 3 replicas");
    }

    #[test]
    fn a_node_is_called_cut_off_only_if_there_is_a_leader_to_reach() {
        for (role, knows_leader, expected) in
            [("leader", false, true), ("leader", true, false), ("follower", false, false)]
        {
            let mut one = answer("n1", &[(Some(0), "follower", 1, 0)]);
            one.groups[0].leader = knows_leader.then(|| NodeId("n2".to_owned()));
            let status = merge(&map(), vec![Ok(one), Ok(answer("n2", &[(Some(0), role, 2, 0)]))]);
            assert_eq!(status.problems.join("\n").contains("n1 reaches no leader"), expected);
        }
    }

    #[test]
    fn a_failed_import_is_a_problem() {
        for has_failed in [false, true] {
            let (mut map, (_, answers)) = (map_json(), two_nodes_one_down());
            let import =
                json!({"id": 1, "databases": 8, "is_promotion_requested": false, "is_replaced": has_failed});
            map["meta"]["following"] = json!({"version": 1, "imports": [import]});
            let problems = merge(&parse_map(&map).unwrap(), answers).problems.join("\n");
            assert_eq!(problems.contains("the import into database 3 has failed"), has_failed);
        }
    }

    #[test]
    fn another_node_at_an_address_counts_as_down() {
        let status = merge(&map(), vec![Ok(answer("n1", &[])), Ok(answer("n9", &[]))]);
        assert_eq!(status.nodes[1].state, NodeState::Down);
        assert_eq!(status.nodes[1].problem.as_deref(), Some("the node at 127.0.0.1:7002 is n9"));
    }

    #[test]
    fn a_map_that_contradicts_itself_is_refused() {
        let mut map = map_json();
        map["groups"].as_array_mut().unwrap().pop();
        assert_eq!(parse_map(&map).unwrap_err().to_string(), "cluster map: 15 groups for 16 partitions");
    }

    #[test]
    fn a_map_of_a_later_level_is_described() {
        let mut map = map_json();
        (map["feature_level"], map["unknown"]) = (json!(200), json!(1));
        assert_eq!(merge(&parse_map(&map).unwrap(), two_nodes_one_down().1).feature_level, 200);
    }
}
