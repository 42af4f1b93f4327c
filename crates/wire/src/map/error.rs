//! Why bytes are not a cluster map that this build can use.

use crate::GroupId;
use ringfort_resp::level::{self, OtherDraft};
use ringfort_ring::NodeId;

/// A cluster map, or an update of one, cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// The JSON is not that of a map. Holds the parser's message.
    #[error("cluster map: {0}")]
    Malformed(String),
    /// The map has this feature level, which a later version has written.
    #[error("cluster map: {}", level::too_old("this process", level::NEWEST, *.0))]
    LaterLevel(u16),
    /// The map was written with another draft of its level.
    #[error("cluster map: {}", .0.data_message())]
    OtherDraft(OtherDraft),
    /// The number of groups, and that of the partitions.
    #[error("cluster map: {0} groups for {1} partitions")]
    GroupCount(usize, u16),
    /// The recorded splits contradict the number of partitions.
    #[error("cluster map: its splits do not lead to its number of partitions")]
    Splits,
    /// A group names a node that is no member.
    #[error("cluster map: group {0} has a replica on the unknown node {1}")]
    UnknownNode(GroupId, NodeId),
    /// An update builds on a map that the receiver does not have.
    #[error("an update is for another cluster map")]
    OtherBase,
}

impl From<serde_json::Error> for MapError {
    fn from(error: serde_json::Error) -> Self {
        Self::Malformed(error.to_string())
    }
}
