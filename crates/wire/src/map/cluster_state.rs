//! The private part of the [`ClusterMap`].

use super::access::AccessChange;
use super::leaders::LeaderPreference;
use super::leases::NodeLeases;
use super::sizing::Sizing;
use super::split::SplitState;
use super::succession::FormerId;
use super::users::Users;
use super::worker_ports::NodePorts;
use super::{ClusterMap, DurabilityChange};
use crate::following::Following;
use crate::functions::Functions;
use ringfort_ring::ImpliedTags;
use serde::{Deserialize, Serialize};

/// State of the whole cluster, which the map's JSON has among the fields of the meta group.
///
/// Replicas compare digests of that JSON. So the fields keep their order, and each is left out while it is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClusterState {
    /// The last change of the durability ([`ClusterMap::durability_change`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) durability: Option<Box<DurabilityChange>>,
    /// The worker ports that nodes have reported ([`ClusterMap::worker_ports`]).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) worker_ports: Vec<NodePorts>,
    /// The function libraries ([`ClusterMap::functions`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) functions: Option<Box<Functions>>,
    /// Recent changes of the access settings ([`ClusterMap::access_epoch`]), oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) access_changes: Vec<AccessChange>,
    /// The running imports ([`ClusterMap::following`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) following: Option<Box<Following>>,
    /// The users ([`ClusterMap::user_line`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) users: Option<Box<Users>>,
    /// The ids that the cluster had before its recoveries, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former_ids: Vec<FormerId>,
    /// The key `leaders` ([`ClusterMap::leader_preference`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) leaders: Option<Box<LeaderPreference>>,
    /// The key `implied_tags` ([`ClusterMap::implied_tags`]).
    #[serde(default, skip_serializing_if = "ImpliedTags::is_empty")]
    implied_tags: ImpliedTags,
    /// The splits of the partitions ([`ClusterMap::split_state`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) split: Option<Box<SplitState>>,
    /// The key `lost_partitions` ([`ClusterMap::node_leases`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) node_leases: Option<Box<NodeLeases>>,
    /// The keys that are `"auto"` ([`ClusterMap::sizing`]).
    #[serde(default, skip_serializing_if = "Sizing::is_fixed")]
    pub(super) sizing: Sizing,
}

impl ClusterMap {
    /// The cluster's rule for the slots of keys, which never changes.
    #[inline]
    pub fn implied_tags(&self) -> &ImpliedTags {
        &self.meta.cluster.implied_tags
    }

    /// Sets the rule in the first map of a cluster. In a later map, that would put stored keys out of reach.
    pub fn set_implied_tags(&mut self, tags: ImpliedTags) {
        self.state_mut().implied_tags = tags;
    }

    pub(super) fn state(&self) -> &ClusterState {
        &self.meta.cluster
    }

    pub(super) fn state_mut(&mut self) -> &mut ClusterState {
        &mut self.meta.cluster
    }
}

#[cfg(test)]
mod tests {
    use crate::map::MapGroup;

    #[test]
    fn the_state_is_stored_among_the_fields_of_its_group() {
        let empty = r#"{"incarnation":1,"seats":[],"leader":"n1"}"#;
        let full = concat!(
            r#"{"incarnation":1,"seats":[],"leader":"n1","loss_accepted_ms":1,"#,
            r#""durability":{"epoch":2,"awaited":["n1"]},"#,
            r#""worker_ports":[{"node":"n1","workers":2,"first":7000}],"#,
            r#""functions":{"version":3,"libraries":[{"name":"a","code":"\n","functions":[],"version":3}],"#,
            r#""receipts":[{"id":18446744073709551615,"epoch":3}],"forgotten_epoch":0},"#,
            r#""access_changes":[{"epoch":4,"at_ms":5}],"#,
            r#""following":{"version":6,"imports":[]},"#,
            r#""users":{"version":7,"by_name":{"a":{"line":"off","created_epoch":7}}},"#,
            r#""former_ids":["ffffffffffffffffffffffffffffffff"],"is_stopped":true}"#,
        );
        for json in [empty, full] {
            let group: MapGroup = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&group).unwrap(), json);
        }
    }
}
