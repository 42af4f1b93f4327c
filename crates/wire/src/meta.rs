//! Changes to the cluster map that clients and nodes request from the meta group, and the answers.
//!
//! | frame | body |
//! | --- | --- |
//! | `MetaChange` | a [`MetaChange`] as JSON |
//! | `MetaAnswer` | 1 byte: 0 done, 1 not the leader, 2 refused, 3 ask again; then the map as JSON, the leader's node id, the error, nothing |
//!
//! Every [`MetaChange`] is idempotent, so a sender that gets no answer simply retries.

mod change;
mod codec;
mod error;

pub use change::MetaChange;
pub use error::MetaError;

use crate::codec::{framed, variants};
use crate::map::{MapQuarantine, Moving};
use ringfort_ring::{NodeId, ReplicaSet};
use serde::{Deserialize, Serialize};

/// Maximum number of settings in the map.
pub const SETTINGS_MAX: usize = 256;
/// Maximum total size of the settings' names and values, in bytes.
pub const SETTINGS_BYTES_MAX: usize = 64 << 10;

/// A node's addresses, each as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// The node.
    pub node: NodeId,
    /// The id of the node's data folder, as hexadecimal digits.
    pub store: String,
    /// The address for Redis clients.
    pub client: String,
    /// The address for Redis clients that use TLS.
    pub tls_client: Option<String>,
    /// The address for other nodes and proxies.
    pub peer: String,
}

/// A planned membership change: the new members and the final placement of the replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Apply {
    /// The [`planned_epoch`](crate::ClusterMap::planned_epoch) of the map that the plan is based on, for
    /// compare-and-set.
    pub planned_epoch: u64,
    /// The members, ordered by id; all others leave.
    pub nodes: Vec<Member>,
    /// Number of replicas of each partition.
    pub replicas: u16,
    /// How replicas move.
    pub moving: Moving,
    /// The target placement of each partition.
    pub partitions: Vec<ReplicaSet>,
    /// The target placement of the meta group.
    pub meta: ReplicaSet,
    /// Whether `partitions` is `"auto"`. Needs level 10.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub are_partitions_auto: bool,
}

/// The nodes that are down, and the placement of the replicas until they return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Down {
    /// The [`planned_epoch`](crate::ClusterMap::planned_epoch) of the map that the plan is based on, for
    /// compare-and-set.
    pub planned_epoch: u64,
    /// The members that are down; all others are not.
    pub nodes: Vec<NodeId>,
    /// The target placement of each partition.
    pub partitions: Vec<ReplicaSet>,
    /// The target placement of the meta group.
    pub meta: ReplicaSet,
}

/// The desired configuration of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub id: NodeId,
    /// The address for Redis clients.
    pub client: String,
    /// The address for other nodes and proxies.
    pub peer: String,
    /// The node's relative share of the replicas.
    pub weight: u32,
    /// The node's failure domain.
    pub zone: String,
    /// The key `memory`; 0 if the node lacks it. Needs level 10.
    #[serde(default, skip_serializing_if = "crate::map::is_zero")]
    pub memory: u64,
}

/// Maximum number of reports in one [`MetaChange::Aside`].
pub const QUARANTINE_REPORTS_MAX: usize = 256;

/// A quarantined replica's report to the meta group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineReport {
    /// The replica's group.
    pub group: u16,
    /// The incarnation of the group in which it took part.
    pub incarnation: u32,
    /// The replica's id and the end of its log.
    #[serde(flatten)]
    pub aside: MapQuarantine,
}

/// The outcome of a [`MetaChange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetaAnswer {
    /// The change is applied. Holds a map that includes it, as JSON.
    Done(Vec<u8>),
    /// Not applied, because this node does not lead the meta group. Holds the leader's node id, or is empty if unknown.
    NotLeader(String),
    /// Not applied, and it never will be. Holds the text of the error reply.
    Refused(String),
    /// The outcome is unknown. Retry.
    Again,
}

variants!(MetaAnswer { 0 Done(..map), 1 NotLeader(..leader), 2 Refused(..error), 3 Again });
framed!(MetaAnswer);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, FrameKind};
    use crate::hello::Channel;

    #[test]
    fn answers_round_trip() {
        for answer in [
            MetaAnswer::Done(b"{}".to_vec()),
            MetaAnswer::NotLeader("n1".into()),
            MetaAnswer::NotLeader(String::new()),
            MetaAnswer::Refused("ERR no".into()),
            MetaAnswer::Again,
        ] {
            let mut out = Vec::new();
            answer.encode(&mut out);
            let frame = frame::next(&out, Channel::Requests).unwrap().unwrap();
            assert_eq!(frame.kind, FrameKind::MetaAnswer);
            assert_eq!(MetaAnswer::decode(frame.body), Ok(answer));
        }
        for malformed in [&b""[..], b"\x04", b"\x01\xff"] {
            assert!(MetaAnswer::decode(malformed).is_err());
        }
    }

    #[test]
    fn an_address_is_one_json_object() {
        let write = MetaChange::TlsClient(NodeId("n1".into()), Some("127.0.0.1:7".parse().unwrap()));
        assert_eq!(write.to_json(), br#"{"tls_client":["n1","127.0.0.1:7"]}"#);
        assert_eq!(MetaChange::from_json(&write.to_json()), Ok(write));
    }

    #[test]
    fn a_change_of_settings_is_one_json_object() {
        let write = MetaChange::Set([("timeout".to_owned(), "5".to_owned())].into());
        assert_eq!(write.to_json(), br#"{"set":{"timeout":"5"}}"#);
        assert_eq!(MetaChange::from_json(&write.to_json()), Ok(write));
        assert!(MetaChange::from_json(b"{}").is_err());
    }
}
