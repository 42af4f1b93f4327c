//! The formats that Ringfort's processes exchange and store: frames, log entries and the cluster map. There is no I/O
//! here.
//!
//! All integers are little-endian. A frame on a link is
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | length of what follows (kind and body), at most [`FRAME_BYTES_MAX`] |
//! | 4 | 1 | [`FrameKind`] |
//! | 5 | .. | body |
//!
//! - [`frame`]: splitting a buffer into frames, and the helpers that read and write their bodies.
//! - [`hello`]: the handshake that opens every link, and the frames by which an empty cluster forms.
//! - [`request`]: a command for one partition and its answer.
//! - [`transaction`]: how WATCH and EXEC are encoded as requests; [`distributed`]: the steps of a transaction over
//!   several slots.
//! - [`script`]: the commands about scripts; [`functions`]: libraries of functions; [`monitored`]: what MONITOR shows
//!   of a script.
//! - [`many`]: a read of several partitions in one request; [`read_index`]: how far followers must apply before they read.
//! - [`leads`], [`worker_report`], [`working`]: a worker's reports of its leadership, its [counters](mod@counters) and its progress.
//! - [`hub`]: requests and events for pub/sub, blocking commands and tracking; [`carried`]: what a script publishes.
//! - [`entry`]: what a Raft log entry of a partition holds.
//! - [`map`]: the cluster map with its epoch; [`budget`]: how much memory it gives each node.
//! - [`meta`]: changes to the cluster map, which the meta group makes.
//! - [`following`]: the databases that an import keeps equal to another server's.
//! - [`backup`]: what `ringfort backup` asks of a node.
//! - [`acl`]: users, their rules and their rights.
//! - [`secret`]: the peer secret and its proofs.
//! - [`settings`]: the table of the cluster's settings.

pub mod acl;
pub mod backup;
pub mod budget;
pub mod carried;
mod codec;
pub mod counters;
pub mod distributed;
pub mod entry;
pub mod feed;
mod flush;
pub mod following;
pub mod frame;
pub mod functions;
pub mod hello;
pub mod hub;
pub mod leads;
pub mod many;
pub mod map;
pub mod meta;
pub mod monitored;
pub mod pulse;
mod put_back;
pub mod read_index;
pub mod request;
pub mod script;
pub mod secret;
mod sequence_numbers;
pub mod settings;
pub mod stamp;
pub mod transaction;
pub mod usage;
mod version;
pub mod worker_report;
pub mod working;

pub use flush::{FLUSH_UNDO_SECONDS, FlushReach, FlushTime};
pub use frame::{FRAME_BYTES_MAX, FrameKind, WireError};
pub use map::ClusterMap;
pub use meta::{Apply, Down, Member, MetaAnswer, MetaChange, QuarantineReport};
pub use put_back::{EXPIRING, KeyExpiry, put_key_expiry, take_key_expiry};
pub use request::{Reply, Request, RequestKind, Status};
pub use secret::PeerSecret;
pub use sequence_numbers::{NEXT_SEQUENCE_NUMBERS, Sequence, SequenceNumber};
pub use version::Version;

/// Number of a Raft group: 0 is the meta group, partition p is group p + 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupId(pub u16);

impl GroupId {
    /// The meta group.
    pub const META: Self = Self(0);

    /// The group that replicates `partition`. There are at most 1024 partitions; validate an untrusted number first.
    pub const fn of(partition: ringfort_ring::PartitionId) -> Self {
        Self(partition.0 + 1)
    }

    /// The partition that this group replicates; `None` for the meta group.
    pub const fn partition(self) -> Option<ringfort_ring::PartitionId> {
        match self.0 {
            0 => None,
            n => Some(ringfort_ring::PartitionId(n - 1)),
        }
    }
}

impl core::fmt::Display for GroupId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self.partition() {
            None => f.write_str("meta"),
            Some(p) => write!(f, "p{}", p.0),
        }
    }
}
