//! The operations of the meta group.

use super::{Addresses, Apply, Down, QuarantineReport};
use crate::map::leases::LeaseStep;
use crate::map::split::SplitStep;
use crate::map::{DurabilityStep, Machine, WorkerPorts};
use crate::{acl, following};
use core::net::SocketAddr;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use serde::{Deserialize, Serialize};

/// An idempotent change of whichever cluster map is current when it is applied.
///
/// The names of variants and fields are stored in logs. The variants that serde skips have another encoding, so use
/// [`Self::to_json`] and [`Self::from_json`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MetaChange {
    /// Changes the given [settings](crate::settings), and keeps the others.
    Set(OrderedMap<String, String>),
    /// Sets a node's address for TLS clients; `None` if it has none.
    TlsClient(NodeId, Option<SocketAddr>),
    /// Sets the ports of a node's workers; `None` if they have none of their own. Needs
    /// level 5.
    WorkerPorts(NodeId, Option<WorkerPorts>),
    /// Records a node's machine. Needs level 10.
    Machine(NodeId, Machine),
    /// Sets a node's addresses. Needs level 5.
    Addresses(Addresses),
    /// Makes a node the preferred leader of a partition. The node must hold one of its replicas.
    Lead(u16, NodeId),
    /// Sets the key `leaders`. Needs level 8.
    Leaders {
        /// `auto`, a node or a zone. Empty to spread the leaders.
        name: String,
        /// The [`planned_epoch`](crate::ClusterMap::planned_epoch) of the map that the change is based on, for
        /// compare-and-set.
        planned_epoch: u64,
    },
    /// With `true`, drains a node: it leads no group that another node can lead. `false` undoes that.
    Drain(NodeId, bool),
    /// Replaces every replica in a node's lost data folder with a new one in its current folder.
    Replace {
        /// The node.
        node: NodeId,
        /// The folder that the cluster knew, as hexadecimal digits.
        old_store: String,
        /// The folder that the node has now.
        new_store: String,
    },
    /// Sets the members and the target placement of the partitions.
    Apply(Box<Apply>),
    /// Aborts the membership change in progress, and restores the previous state.
    Abort,
    /// A node's heartbeat to the leader of the meta group. It is never written to the log.
    Here(NodeId),
    /// Sets which nodes are down, as determined by the leader of the meta group.
    Down(Box<Down>),
    /// Raises the cluster's feature level; a lower level changes nothing. The meta leader first checks that everyone
    /// supports it.
    Level(u16),
    /// Reports, per group, the replicas that have become voters.
    Arrived(Vec<(u16, Vec<u64>)>),
    /// Reports, per group, the replicas that no longer take part.
    Left(Vec<(u16, Vec<u64>)>),
    /// Reports quarantined replicas.
    Aside(Vec<QuarantineReport>),
    /// Gives the places of quarantined replicas to new ones, in groups that have a leader. Holds pairs of group and
    /// replica.
    #[serde(rename = "reseat")]
    ReplaceReplicas(Vec<(u16, u64)>),
    /// Restarts a group from its surviving data, if it is still in the given incarnation.
    Recover {
        /// The group.
        group: u16,
        /// The group's current incarnation.
        incarnation: u32,
        /// Whether an operator accepts that more than the last second of writes may be lost.
        #[serde(default)]
        accept_loss: bool,
    },
    /// Like [`Self::Recover`] with an accepted loss, but a group that has no replica left restarts on a running node. Needs
    /// level 9.
    RecoverAmong {
        /// The group.
        group: u16,
        /// The group's current incarnation.
        incarnation: u32,
        /// The members that have answered the operator.
        running: OrderedSet<NodeId>,
    },
    /// Changes the function libraries. The outcome is recorded in the map. Needs
    /// level 6.
    Functions(Box<crate::functions::Change>),
    /// Takes a step in a split. Needs level 8.
    Split(SplitStep),
    /// Concerns the key `lost_partitions`. Needs level 9.
    Lease(LeaseStep),
    /// Takes a step in a change of the durability.
    #[serde(skip)]
    Durability(DurabilityStep),
    /// Changes the running imports.
    #[serde(skip)]
    Import(following::Change),
    /// Replaces the lines of some users.
    #[serde(skip)]
    Users(acl::Change),
    /// A client's command that changes users. Its own process turns it into [`Self::Users`], so it is never sent.
    #[serde(skip)]
    UserRequest(acl::Request),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::NodeLeases;
    use ringfort_ring::ImpliedTags;

    /// The clusters in `tests/data` are sharded and keep their lost partitions, so they have none of these.
    #[test]
    fn stored_forms_of_level_9_are_still_read() {
        for stored in [
            r#"{"lease":{"set":{"is_on":true,"planned_epoch":3}}}"#,
            r#"{"lease":{"confirm":["n1",4]}}"#,
            r#"{"lease":{"reserve":5}}"#,
            r#"{"recover_among":{"group":1,"incarnation":2,"running":["n1"]}}"#,
        ] {
            assert_eq!(MetaChange::from_json(stored.as_bytes()).unwrap().to_json(), stored.as_bytes());
        }
        let stored = r#"{"is_on":true,"epoch":4,"unconfirmed":["n1"],"before":false,"tokens":{"floor_ms":1,"limit_ms":2}}"#;
        let leases: NodeLeases = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&leases).unwrap(), stored);
        assert!(!serde_json::from_str::<ImpliedTags>(r#"[""]"#).unwrap().is_sharded());
    }
}
