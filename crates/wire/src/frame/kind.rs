//! The kinds of frames and their numbers.
//!
//! Three messages share the number of another one, and the link's channel tells them apart. A new message gets a row with a
//! number of its own. Send it only to a peer that knows its feature level, because an unknown number ends the link.

use super::WireError;
use crate::hello::Channel;

/// Declares [`FrameKind`] and both directions of its encoding from one table. The first row that matches a frame counts.
macro_rules! frame_kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal $(on $channel:ident)?,)*) => {
        /// What a frame holds.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum FrameKind {
            $($(#[$doc])* $name,)*
        }

        impl FrameKind {
            /// The kind's number in the header of a frame.
            #[inline]
            pub const fn number(self) -> u8 {
                match self {
                    $(Self::$name => $number,)*
                }
            }

            /// The kind that a number stands for on a channel.
            ///
            /// # Errors
            /// This version does not know the number.
            #[inline]
            pub const fn decode(number: u8, channel: Channel) -> Result<Self, WireError> {
                Ok(match number {
                    $($number $(if matches!(channel, Channel::$channel))? => Self::$name,)*
                    _ => return Err(WireError::UnknownKind(number)),
                })
            }
        }
    };
}

frame_kinds! {
    /// Opens a link ([`crate::hello::Hello`]).
    Hello = 1,
    /// Accepts a link ([`crate::hello::HelloAck`]).
    HelloAck = 2,
    /// Refuses a link. The body is the reason, as text.
    HelloRefuse = 3,
    /// Asks the side that connects to prove that it knows the peer secret; see [`crate::hello`].
    Challenge = 4,
    /// The answer to a challenge.
    Proof = 5,
    /// A command for a partition ([`crate::Request`]).
    Request = 10,
    /// A leader's answer to a ReadIndex request.
    ReadIndexReply = 11 on Raft,
    /// The reply to a request ([`crate::Reply`]).
    Reply = 11,
    /// One part of a large reply ([`crate::request::ReplyPart`]).
    ReplyPart = 12,
    /// Acknowledges one part of a large reply; no body. A node sends only a few unacknowledged parts (its limit
    /// `parts_ahead`), so a small reply never queues behind many bytes.
    PartTaken = 13,
    /// Cancels the rest of a large reply, because its client is gone or it has timed out. The body is the request id (8
    /// bytes). Both sides treat the request as answered, and parts in transit are acknowledged as usual. The node may
    /// refuse the other reads of the same connection.
    RestUnwanted = 14,
    /// A node is working on requests that it has not answered ([`crate::working`]).
    Working = 15,
    /// A follower's [ReadIndex](crate::read_index) request.
    ReadIndex = 16 on Raft,
    /// Reads of several partitions ([`crate::many`]).
    ReadMany = 16,
    /// The partitions that a worker leads ([`crate::leads`]), sent to proxies and nodes. On a control link, an empty body
    /// asks the node for its announcements.
    Leads = 17,
    /// A node's report for the status page: the JSON of RINGFORT NODE and a JSON object of its activity, each after its
    /// length (4 bytes). An empty body asks for it.
    PageReport = 18 on Control,
    /// A worker's report in the form of [level 10](crate::worker_report::level10).
    WorkerStats = 18,
    /// A worker's counters and sizes ([`crate::worker_report`]), sent to proxies from level 11 on.
    WorkerReport = 19,
    /// Requests the cluster map if it is newer than an epoch (8 bytes). The node may wait for such a map for the given
    /// number of milliseconds (4 bytes, at most [`MAP_WAIT_MS_MAX`]). One more byte says that the answer may be an
    /// [update](crate::ClusterMap::to_update) of the last map on this link.
    MapGet = 20,
    /// The cluster map, as JSON. The body is empty if the node has no newer map. Sent to a node, it
    /// is the first map of a recovered cluster; the answer is a [`FrameKind::MetaAnswer`].
    Map = 21,
    /// A change for the meta group ([`crate::MetaChange`]).
    MetaChange = 22,
    /// The answer to a meta write ([`crate::MetaAnswer`]).
    MetaAnswer = 23,
    /// A hub's request to a worker ([`crate::hub::HubRequest`]).
    HubRequest = 24,
    /// A worker's event for a hub ([`crate::hub::HubEvent`]).
    HubEvent = 25,
    /// A Raft message of one group.
    Raft = 30,
    /// Starts a snapshot transfer, with the snapshot's length and its Raft message.
    SnapshotBegin = 31,
    /// The next bytes of a snapshot.
    SnapshotChunk = 32,
    /// Ends a snapshot transfer.
    SnapshotEnd = 33,
    /// On a Raft link, a group's report to the meta group ([`crate::MetaChange::Left`]), which is never answered. On a
    /// control link, a node's request to be admitted ([`crate::MetaChange::Replace`]), whose answer is empty or the
    /// reason for refusing.
    MetaReport = 34,
    /// Asks a node for its [clock](super::clock).
    ClockRequest = 70,
    /// A reading of a node's clock.
    ClockReply = 71,
    /// Asks a node for its state before a cluster exists.
    Probe = 40,
    /// The answer to a probe ([`crate::hello::ProbeAck`]).
    ProbeAck = 41,
    /// Asks a node where the logs of the groups that it leads end; no body. The answer is of the same kind: a JSON object
    /// of group numbers and indexes.
    LogEnds = 45,
    /// Whether a node's proxy is ready, as one byte that is 1 or 0, or the request for that. If the request is not empty, a
    /// node that is ready but slow answers 2.
    ProxyReady = 46,
    /// A proxy's worker has no request open, and sends none until the split attempt with this number has ended.
    Quiet = 47,
    /// Whether a node follows the settings of an epoch, or the request for that.
    SettingsReport = 48,
    /// A proxy registers with a node, or announces its stop.
    ProxyHello = 49,
    /// A query for all nodes or proxies.
    ClusterQuery = 50,
    /// One process's answer to such a query.
    ClusterAnswer = 51,
    /// Events for a node to keep, as lines of JSON; or the empty confirmation.
    Events = 52,
    /// What keeps a node from leading, in words; or the request to send that every second.
    Condition = 53,
    /// An [invitation](crate::hello::Invitation) to a new member, as JSON; or the empty confirmation.
    Invitation = 54,
    /// The [use](crate::usage) of the partitions that a worker leads, sent to nodes.
    Usage = 55,
    /// A node's [pulse](crate::pulse).
    Pulse = 56,
    /// The answer to a pulse.
    BoardNews = 57,
    /// How far a node's data folder has got, or what another node remembers of that.
    FolderReport = 58,
    /// A request for an access lease, or its grant.
    AccessLease = 60,
    /// Who may lack a change of the users or functions, or the request for that.
    AccessReport = 61,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, Frame};

    #[test]
    fn every_released_kind_keeps_its_number_and_meaning() {
        use FrameKind::*;
        #[rustfmt::skip]
        let released = [
            (1, Hello), (2, HelloAck), (3, HelloRefuse), (4, Challenge), (5, Proof), (10, Request),
            (11, Reply), (12, ReplyPart), (13, PartTaken), (14, RestUnwanted), (15, Working), (16, ReadMany),
            (17, Leads), (18, WorkerStats), (20, MapGet), (21, Map), (22, MetaChange), (23, MetaAnswer),
            (24, HubRequest), (25, HubEvent), (30, Raft), (31, SnapshotBegin), (32, SnapshotChunk),
            (33, SnapshotEnd), (34, MetaReport), (40, Probe), (41, ProbeAck), (45, LogEnds),
        ];
        for (number, kind) in released {
            for channel in [Channel::Raft, Channel::Requests, Channel::Snapshot, Channel::Control] {
                let expected = match (kind, channel) {
                    (ReadMany, Channel::Raft) => ReadIndex,
                    (Reply, Channel::Raft) => ReadIndexReply,
                    (WorkerStats, Channel::Control) => PageReport,
                    _ => kind,
                };
                assert_eq!((FrameKind::decode(number, channel), expected.number()), (Ok(expected), number));
            }
        }
    }

    #[test]
    fn a_frame_is_awaited_unless_its_kind_is_unknown() {
        let mut out = Vec::new();
        frame::put(&mut out, FrameKind::ReadIndex, |out| out.push(7));
        for cut in 0..out.len() {
            assert_eq!(frame::next(&out[..cut], Channel::Raft), Ok(None));
        }
        let frame = Frame { kind: FrameKind::ReadIndex, body: &[7], consumed: 6 };
        assert_eq!(frame::next(&out, Channel::Raft), Ok(Some(frame)));
        assert_eq!(frame::next(&[9, 0, 0, 0, 99], Channel::Raft), Err(WireError::UnknownKind(99)));
    }
}
