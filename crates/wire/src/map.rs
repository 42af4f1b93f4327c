//! The cluster map: the members, the placement of each partition's replicas, and the settings, versioned by an epoch.
//!
//! The map says which replicas a group *should* have. The group's own Raft log decides which replicas
//! actually vote, and the group reports its progress to the meta group.

mod access;
mod cluster_state;
mod divergence;
mod durability;
mod error;
mod functions;
mod leaders;
pub(crate) mod leases;
mod shared_row;
mod sizing;
pub mod split;
pub mod succession;
mod update;
mod users;
mod worker_ports;

pub use access::ACCESS_SETTINGS;
pub use durability::{DurabilityChange, DurabilityStep};
pub use error::MapError;
pub use leaders::LeaderPreference;
pub use leases::{LeaseRequest, LeaseStep, NodeLeases, TokenRange};
pub use shared_row::MapGroup;
pub use sizing::{Machine, PROXY_RATIO, Sizing};
pub use worker_ports::WorkerPorts;

use crate::GroupId;
use crate::following::{self, Following};
use cluster_state::ClusterState;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Rules, level};
use ringfort_ring::{NodeId, NodeSpec, PartitionCount, PartitionId, Placement, ReplicaSet};
use serde::{Deserialize, Serialize};

/// The prefix of a serialised map above the first feature level. Version 0.1.0 does not check levels. This prefix makes
/// its parser fail and print the text, before it can read log entries that it cannot execute.
const GUARD: &[u8] = br#"{"feature_level":"of a cluster that needs Ringfort 0.2.0 or newer","#;

/// Membership and placement at one epoch. The meta group owns it; everyone else holds a copy with its epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// A random id, generated when the cluster forms, and again if it is recovered without its meta group.
    #[serde(with = "hex")]
    pub cluster_id: u128,
    /// The cluster's name.
    pub name: String,
    /// The map's version, which increases with every change.
    pub epoch: u64,
    /// The number of partitions.
    pub partitions: PartitionCount,
    /// Replicas wanted for each partition.
    pub replicas: u16,
    /// Whether an acknowledged write is on disk (`fsync`) or in the page cache (`buffered`).
    pub fsync: bool,
    /// Members, ordered by id.
    pub nodes: Vec<MapNode>,
    /// The meta group.
    pub meta: MapGroup,
    /// The shard groups; index = partition.
    pub groups: Vec<MapGroup>,
    /// The next unused replica id.
    pub next_replica: u64,
    /// The cluster's [feature level](level), which every participating process must support.
    pub feature_level: u16,
    /// The settings changed by CONFIG SET, under their Redis names. A missing one has its default. May contain a
    /// password, so it must not be shown to clients.
    #[serde(default, skip_serializing_if = "OrderedMap::is_empty")]
    pub settings: OrderedMap<String, String>,
    /// How replicas are moved.
    #[serde(default)]
    pub moving: Moving,
    /// Ids of the nodes that have left the cluster. They can never rejoin.
    #[serde(default, skip_serializing_if = "OrderedSet::is_empty")]
    pub former_nodes: OrderedSet<NodeId>,
    /// The epoch of the last requested change to members, weights, targets or durability. A plan names it, so that a
    /// stale plan is refused.
    #[serde(default)]
    pub planned_epoch: u64,
    /// The membership change in progress, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<MapChange>,
}

/// How replicas are moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// Maximum bytes per second that a node sends, and that it receives.
    pub bytes_per_s: u64,
    /// Maximum number of replicas that a node receives at the same time.
    pub at_once: u16,
    /// Seconds after which a node that does not answer has its replicas replaced.
    pub down_after_s: u32,
}

impl Default for Moving {
    /// The values for a config file that sets none of them.
    fn default() -> Self {
        Self { bytes_per_s: 64 << 20, at_once: 2, down_after_s: 300 }
    }
}

/// A membership change in progress, with the state to restore if it is aborted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapChange {
    /// When the change was first requested, in ms since 1970.
    pub at_ms: u64,
    /// Number of replicas that must be transferred, counted when the change was last requested.
    pub total: u32,
    /// Whether the change is being rolled back.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_abort: bool,
    /// Whether the cluster started the change itself, because a node went down or came back.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_repair: bool,
    /// The members before the change.
    pub nodes: Vec<MapNode>,
    /// The number of replicas per partition before the change.
    pub replicas: u16,
    /// The limits on moving replicas before the change.
    pub moving: Moving,
}

/// A member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapNode {
    /// The node's id.
    pub id: NodeId,
    /// The address for Redis clients.
    pub client: String,
    /// The address for Redis clients that use TLS; `None` if the node has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_client: Option<String>,
    /// The address for other nodes and proxies.
    pub peer: String,
    /// The node's relative share of the replicas.
    pub weight: u32,
    /// The node's failure domain.
    pub zone: String,
    /// The id of the node's data folder; 0 until the node has joined.
    #[serde(with = "hex")]
    pub store_id: u128,
    /// Whether the node will be removed once it holds no replica.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_leaving: bool,
    /// Whether the node should lead no group that another node can lead.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_drained: bool,
    /// Whether the node has been unreachable for so long that its replicas move to other nodes, if there is room, until
    /// it returns.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_down: bool,
    /// The key `memory`: the bytes of data that the node can hold. With 0, that follows from its machine.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub memory: u64,
    /// What the node has reported of its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Machine>,
}

/// The fields of a [`MapGroup`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRow {
    /// Incremented when the group restarts after losing its majority. Frames of another incarnation are dropped.
    pub incarnation: u32,
    /// The replicas that the group should have, ordered by node. Its own log decides which ones actually take part.
    #[serde(rename = "seats")] // Its name in stored maps, and in the JSON that users read.
    pub replicas: Vec<MapReplica>,
    /// Replicas that have lost their place but may still take part. They are removed once the group reports that they
    /// have left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<MapReplica>,
    /// Replicas that were given a place and are not known to vote yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joining: Vec<u64>,
    /// Replicas that were leaving and got their place back, but may have lost their vote meanwhile. One that has lost it
    /// never votes again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returned: Vec<u64>,
    /// The replicas in `leaving` whose data folders are lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<u64>,
    /// The epoch at which an exchange of replicas was last reversed; 0 for never. Before the group reports such a
    /// change as done, it must have stopped acting on older maps.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub turned_epoch: u64,
    /// The placement and leader that the group is moving towards; `None` once it has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<ReplicaSet>,
    /// The placement before the membership change in progress, if that change affects this group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<ReplicaSet>,
    /// The voters with which the group started. Empty until they differ from `replicas`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    founders: Vec<u64>,
    /// The preferred leader, which leads whenever it can and has no deputy.
    pub leader: NodeId,
    /// The node that leads instead while the preferred leader is drained, or the key `leaders` wants another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deputy: Option<NodeId>,
    /// Quarantined replicas, which will never take part again under their ids. Each waits until a leader lets a new
    /// replica take its place, or until the group restarts in a new incarnation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub asides: Vec<MapQuarantine>,
    /// How the current incarnation started; `None` for the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<MapRecovery>,
    /// When an operator accepted data loss so that the group can restart, in ms since 1970. Cleared by the restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss_accepted_ms: Option<u64>,
    /// Empty except in the meta group.
    #[serde(flatten)]
    cluster: ClusterState,
    /// Whether all replicas must quarantine themselves, because the whole cluster is being recovered.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    is_stopped: bool,
}

/// A quarantined replica, and the end of its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapQuarantine {
    /// The replica.
    pub replica: u64,
    /// Whether the end of its log may be missing. If not, it was quarantined only because other replicas are suspect.
    pub is_suspect: bool,
    /// Term of its last entry.
    pub term: u64,
    /// Index of its last entry.
    pub index: u64,
}

/// The record of how a group restarted in a new incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapRecovery {
    /// The time of the restart, in ms since 1970.
    pub at_ms: u64,
    /// The recovery source: the old replica whose state was kept, and its node. `None` if the group restarted empty.
    pub from: Option<MapReplica>,
    /// Number of replicas that had reported the end of their log.
    pub heard: u16,
    /// Number of reporting replicas that were suspect.
    pub suspects: u16,
    /// How many replicas there were.
    pub replicas: u16,
    /// Whether an operator accepted that more than the last second may be lost.
    #[serde(default)]
    pub is_loss_accepted: bool,
    /// Whether the new incarnation has yet to be confirmed as running.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_awaited: bool,
}

/// One replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapReplica {
    /// The node that holds the replica.
    pub node: NodeId,
    /// The replica's Raft id, which is never reused.
    #[serde(rename = "replica")]
    pub id: u64,
}

impl ClusterMap {
    /// The group with this id; `None` if the cluster has no such partition.
    pub fn group(&self, id: GroupId) -> Option<&MapGroup> {
        match id.partition() {
            None => Some(&self.meta),
            Some(PartitionId(p)) => self.groups.get(usize::from(p)),
        }
    }

    /// Every group with its id: the meta group, then the partitions.
    pub fn all_groups(&self) -> impl Iterator<Item = (GroupId, &MapGroup)> {
        core::iter::once((GroupId::META, &self.meta))
            .chain(self.groups.iter().zip(1..).map(|(group, id)| (GroupId(id), group)))
    }

    /// A member by its id.
    pub fn node(&self, id: &NodeId) -> Option<&MapNode> {
        // A map for clients may list workers in place of nodes, and so be out of order.
        match self.nodes.binary_search_by(|node| node.id.cmp(id)) {
            Ok(at) => self.nodes.get(at),
            Err(_) => self.nodes.iter().find(|node| node.id == *id),
        }
    }

    /// The members that are not leaving, as the input of a placement.
    pub fn members(&self) -> Vec<NodeSpec> {
        let spec =
            |node: &MapNode| NodeSpec { id: node.id.clone(), weight: node.weight, zone: node.zone.clone() };
        self.nodes.iter().filter(|node| !node.is_leaving).map(spec).collect()
    }

    /// The present replicas of all partitions.
    pub fn placed(&self) -> Placement {
        Placement { partitions: self.groups.iter().map(|group| group.placed()).collect() }
    }

    /// How many followers are sure to hold each committed write: a majority of the voters, less the leader. While
    /// `replicas` grows, the partition with the fewest voters decides.
    pub fn sure_followers(&self) -> u16 {
        let growing = self.change.iter().flat_map(|_| &self.groups);
        let voters = growing
            .map(|group| group.replicas.iter().filter(|replica| !group.is_unproven(replica.id)).count());
        voters.fold(usize::from(self.replicas), usize::min) as u16 / 2
    }

    /// The rules of the cluster's feature level.
    #[inline]
    pub fn rules(&self) -> Rules {
        Rules::at(self.feature_level)
    }

    /// The running imports, and the databases that follow their sources.
    pub fn following(&self) -> &Following {
        self.state().following.as_deref().unwrap_or(Following::NONE)
    }

    /// Changes the running imports, and raises the epoch if that has an effect. From level 7 on.
    pub fn change_following(&mut self, change: following::Change) {
        let mut following = self.following().clone();
        following.apply(change);
        if following != *self.following() {
            self.state_mut().following = Some(Box::new(following));
            self.epoch += 1;
        }
    }

    /// Serialises the map as JSON, in the format of its feature level.
    pub fn to_json(&self) -> Vec<u8> {
        let mut json = serde_json::to_vec(self).expect("a map has only string keys and plain values");
        let draft = level::draft_of(self.feature_level);
        if draft != 0 {
            json.splice(1..1, format!(r#""feature_level_draft":{draft},"#).into_bytes());
        }
        if self.rules().marks_formats() {
            json.splice(..1, GUARD.iter().copied());
        }
        json
    }

    /// Reads a map from JSON and checks that it is consistent.
    ///
    /// # Errors
    /// The map is malformed or inconsistent, or of a later level or another draft.
    pub fn from_json(bytes: &[u8]) -> Result<Self, MapError> {
        /// The fields that the map of every later version will still have.
        #[derive(Deserialize)]
        struct Level {
            feature_level: u16,
            #[serde(default)]
            feature_level_draft: u8,
        }
        let json = match bytes.strip_prefix(GUARD) {
            Some(rest) => &[b"{", rest].concat(),
            None => bytes,
        };
        // Check the level first: a map of another level or draft may have fields that this build cannot parse.
        if let Ok(Level { feature_level: level, feature_level_draft: draft }) = serde_json::from_slice(json) {
            if level::NEWEST < level {
                return Err(MapError::LaterLevel(level));
            }
            // Only `to_json` writes the draft. A map without the guard is the view of `RINGFORT MAP`, which nobody stores.
            if bytes.starts_with(GUARD) {
                level::check_draft(level, draft).map_err(MapError::OtherDraft)?;
            }
        }
        Self::from_json_of_any_level(json)
    }

    /// Like [`Self::from_json`], for a reply to `RINGFORT MAP` that is only described, so that a later level does no harm.
    ///
    /// # Errors
    /// The map is malformed or inconsistent.
    pub fn from_json_of_any_level(json: &[u8]) -> Result<Self, MapError> {
        let map = Self::from_reply(json)?;
        map.check()?;
        Ok(map)
    }

    /// Reads a reply to `RINGFORT MAP`, of any level. Use this instead of `serde_json`, which would compile the decoder again.
    ///
    /// # Errors
    /// The reply is no map.
    pub fn from_reply(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }

    /// Checks what the readers of a map rely on.
    fn check(&self) -> Result<(), MapError> {
        self.check_beside(|_, _| false)
    }

    fn check_beside(&self, is_checked: impl Fn(GroupId, &MapGroup) -> bool) -> Result<(), MapError> {
        let count = self.partitions.get();
        if PartitionCount::new(count).is_none() || self.groups.len() != usize::from(count) {
            return Err(MapError::GroupCount(self.groups.len(), count));
        }
        if !self.has_sound_splits() {
            return Err(MapError::Splits);
        }
        let members: OrderedSet<&NodeId> = self.nodes.iter().map(|node| &node.id).collect();
        for (id, group) in self.all_groups().filter(|(id, group)| !is_checked(*id, group)) {
            let placed =
                group.target.iter().chain(&group.before).flat_map(|replica_set| &replica_set.replicas);
            let mut named = group.peers().map(|replica| &replica.node).chain(placed);
            if let Some(node) = named.find(|node| !members.contains(node)) {
                return Err(MapError::UnknownNode(id, node.clone()));
            }
        }
        Ok(())
    }
}

impl MapNode {
    /// The address to give to a client, depending on whether it connected by TLS.
    pub fn address(&self, is_tls: bool) -> &str {
        match &self.tls_client {
            Some(address) if is_tls => address,
            _ => &self.client,
        }
    }
}

impl MapGroup {
    /// Creates the first incarnation of a group with these replicas.
    pub fn new(replicas: Vec<MapReplica>, leader: NodeId) -> Self {
        Self::from(GroupRow {
            incarnation: 1,
            replicas,
            leaving: Vec::new(),
            joining: Vec::new(),
            returned: Vec::new(),
            lost: Vec::new(),
            turned_epoch: 0,
            target: None,
            before: None,
            founders: Vec::new(),
            leader,
            deputy: None,
            asides: Vec::new(),
            recovery: None,
            loss_accepted_ms: None,
            cluster: ClusterState::default(),
            is_stopped: false,
        })
    }
}

impl GroupRow {
    /// Restarts the group in a new incarnation with `replicas`, all of which are new replicas.
    ///
    /// The only founding voter is the new replica on the node of `recovery.from`, whose state it takes over. Without a
    /// recovery source it is the first replica, which starts empty.
    pub fn refound(&mut self, replicas: Vec<MapReplica>, recovery: MapRecovery) {
        let successor =
            recovery.from.as_ref().and_then(|from| replicas.iter().find(|mapped| mapped.node == from.node));
        self.founders = successor.or_else(|| replicas.first()).map(|mapped| mapped.id).into_iter().collect();
        self.joining = replicas.iter().map(|mapped| mapped.id).collect();
        self.joining.retain(|replica| !self.founders.contains(replica));
        self.replicas = replicas;
        self.leaving.clear();
        self.lost.clear();
        self.returned.clear();
        self.turned_epoch = 0;
        self.asides.clear();
        self.incarnation += 1;
        self.recovery = Some(recovery);
        self.loss_accepted_ms = None;
        self.is_stopped = false;
    }

    /// Makes the new replica `replica` the only founder of a group that has lost all its data.
    pub fn found_by(&mut self, replica: u64) {
        self.founders = vec![replica];
        self.joining.retain(|&joining| joining != replica);
        self.leaving.retain(|mapped| self.replicas.iter().all(|other| other.node != mapped.node));
    }

    /// Whether this incarnation takes over the state that `replica` held in the earlier incarnation `of`.
    pub fn is_recovered_from(&self, replica: u64, of: u32) -> bool {
        let from = self.recovery.as_ref().and_then(|r| r.from.as_ref());
        of < self.incarnation && from.is_some_and(|from| from.id == replica)
    }

    /// The replicas whose logs are considered in a recovery: all placed ones, and the leaving ones that are neither
    /// lost nor replaced by another replica on the same node.
    pub fn counted(&self) -> impl Iterator<Item = &MapReplica> {
        let is_left = |replica: &&MapReplica| {
            self.replica_on(&replica.node).is_none() && !self.lost.contains(&replica.id)
        };
        self.replicas.iter().chain(self.leaving.iter().filter(is_left))
    }

    /// Whether a replica's log is considered in a recovery; see [`Self::counted`].
    pub fn counts(&self, replica: u64) -> bool {
        self.counted().any(|mapped| mapped.id == replica)
    }

    /// Whether so many replicas are suspect or lost that the rest may not be a majority.
    pub fn lacks_majority(&self) -> bool {
        let is_suspect =
            |replica: &MapReplica| self.quarantined(replica.id).is_some_and(|report| report.is_suspect);
        // A replica that replaces a lost one may not be a voter yet, so it does not count as healthy.
        let is_new = |replica: &MapReplica| self.leaving.iter().any(|old| old.node == replica.node);
        let healthy = self.replicas.iter().filter(|replica| !is_suspect(replica) && !is_new(replica)).count();
        self.asides.iter().any(|report| report.is_suspect) && healthy * 2 <= self.replicas.len()
    }

    /// Whether replicas that have no leader should quarantine themselves, so that the group can be recovered.
    pub fn is_given_up(&self) -> bool {
        self.lacks_majority() || self.loss_accepted_ms.is_some()
    }

    /// The quarantine record of a replica; `None` if it is not quarantined.
    pub fn quarantined(&self, replica: u64) -> Option<&MapQuarantine> {
        self.asides.iter().find(|report| report.replica == replica)
    }

    /// The voters with which the group started, before any membership change in its log.
    pub fn founders(&self) -> Vec<u64> {
        if self.founders.is_empty() {
            return self.replicas.iter().map(|s| s.id).collect();
        }
        self.founders.clone()
    }

    /// Every replica that may take part.
    pub fn peers(&self) -> impl Iterator<Item = &MapReplica> {
        self.replicas.iter().chain(&self.leaving)
    }

    /// Whether a replica is joining or leaving, or a recovery has yet to be reported.
    pub fn is_changing(&self) -> bool {
        !(self.joining.is_empty() && self.returned.is_empty() && self.leaving.is_empty())
            || self.recovery.as_ref().is_some_and(|recovery| recovery.is_awaited)
    }

    /// The nodes of all replicas that may take part. This includes leaving ones, because one of them may still lead.
    pub fn nodes(&self) -> OrderedSet<&NodeId> {
        self.peers().map(|replica| &replica.node).collect()
    }

    /// Replaces the places. Replicas that lose their place start leaving, and leaving ones that get a place return. New
    /// replicas must have ids that were never used.
    pub fn set_replicas(&mut self, replicas: Vec<MapReplica>) {
        // Record the founders before the replicas change: until now they may have been implied by the replicas.
        self.founders = self.founders();
        let before = core::mem::replace(&mut self.replicas, replicas);
        for mapped in self.replicas.iter().filter(|mapped| !before.contains(mapped)) {
            let comes_back = self.leaving.contains(mapped);
            let list = if comes_back { &mut self.returned } else { &mut self.joining };
            list.push(mapped.id);
        }
        self.leaving.extend(before);
        self.leaving.retain(|mapped| !self.replicas.contains(mapped));
        let is_placed = |replica: &u64| self.replicas.iter().any(|mapped| mapped.id == *replica);
        self.joining.retain(is_placed);
        self.returned.retain(is_placed);
        self.lost.retain(|replica| self.leaving.iter().any(|mapped| mapped.id == *replica));
        self.drop_quarantines();
    }

    /// Drops the quarantine records of replicas that a recovery no longer considers, so that it does not wait for them.
    fn drop_quarantines(&mut self) {
        let mut asides = core::mem::take(&mut self.asides);
        asides.retain(|report| self.counts(report.replica));
        self.asides = asides;
    }

    /// Gives the place on `node` to the new replica `replica`, and marks the old one as leaving and lost. Returns
    /// `false` if the node has no place.
    pub fn replace_replica(&mut self, node: &NodeId, replica: u64) -> bool {
        let is_placed = self.replica_on(node).is_some();
        if is_placed {
            let mut replicas = self.replicas.clone();
            for mapped in replicas.iter_mut().filter(|mapped| mapped.node == *node) {
                mapped.id = replica;
            }
            self.set_replicas(replicas);
            self.lose(node);
        }
        is_placed
    }

    /// The node that should lead now.
    pub fn wanted_leader(&self) -> &NodeId {
        self.deputy.as_ref().unwrap_or(&self.leader)
    }

    /// Marks the leaving replicas on `node` as lost, so that they cannot return.
    pub fn lose(&mut self, node: &NodeId) {
        let on_node = self.leaving.iter().filter(|mapped| mapped.node == *node).map(|mapped| mapped.id);
        let news: Vec<u64> = on_node.filter(|replica| !self.lost.contains(replica)).collect();
        self.lost.extend(news);
        self.drop_quarantines();
    }

    /// Removes replicas that have left the group. If one of them had got its place back, a new replica takes that place,
    /// with an id from `next_replica`. Returns whether anything changed.
    pub fn forget(&mut self, replicas: &[u64], next_replica: &mut u64) -> bool {
        let before = self.leaving.len();
        self.leaving.retain(|mapped| !replicas.contains(&mapped.id));
        self.lost.retain(|replica| !replicas.contains(replica));
        let mut is_changed = self.leaving.len() < before;
        let founders = self.founders();
        for mapped in &mut self.replicas {
            // The group removed this replica before it saw the place return, and a replica id is used only once.
            if replicas.contains(&mapped.id) && self.returned.contains(&mapped.id) {
                self.returned.retain(|replica| *replica != mapped.id);
                mapped.id = *next_replica;
                self.joining.push(mapped.id);
                *next_replica += 1;
                self.founders.clone_from(&founders);
                is_changed = true;
            }
        }
        self.drop_quarantines();
        is_changed
    }

    /// Whether a placed replica is not known to be a voter.
    pub fn is_unproven(&self, replica: u64) -> bool {
        self.joining.contains(&replica) || self.returned.contains(&replica)
    }

    /// The nodes of the group's replicas, and its preferred leader.
    pub fn placed(&self) -> ReplicaSet {
        let mut replicas: Vec<NodeId> = self.replicas.iter().map(|replica| replica.node.clone()).collect();
        replicas.sort_unstable();
        ReplicaSet { replicas, leader: self.leader.clone() }
    }

    /// Whether the group's members match its replicas, as far as the map knows. Only then may the next replica change.
    pub fn is_settled(&self) -> bool {
        self.leaving.is_empty()
            && self.joining.is_empty()
            && self.returned.is_empty()
            && !self.is_recovering()
    }

    /// Whether any replica is quarantined, or the group is restarting in a new incarnation.
    pub fn is_recovering(&self) -> bool {
        !self.asides.is_empty()
            || self.is_stopped
            || self.loss_accepted_ms.is_some()
            || self.recovery.as_ref().is_some_and(|recovery| recovery.is_awaited)
    }

    /// The replica on `node`, if there is one.
    pub fn replica_on(&self, node: &NodeId) -> Option<u64> {
        self.replicas.iter().find(|s| s.node == *node).map(|s| s.id)
    }

    /// The node of a replica.
    pub fn node_of(&self, replica: u64) -> Option<&NodeId> {
        self.peers().find(|s| s.id == replica).map(|s| &s.node)
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_zero(number: &u64) -> bool {
    *number == 0
}

mod hex {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(id: &u128, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&format!("{id:032x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<u128, D::Error> {
        let text = String::deserialize(d)?;
        u128::from_str_radix(&text, 16).map_err(|_| D::Error::custom("an id is 32 hexadecimal digits"))
    }
}
