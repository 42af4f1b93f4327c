//! The kinds of frames and their numbers.
//!
//! The released [`Kind`](super::Kind), which describes the bodies, cannot grow. So three messages share the number of
//! another one, and the link's channel tells them apart. A new message gets a row with a number of its own. Send it only
//! to a peer that knows its feature level, because an unknown number ends the link.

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
    /// Opens a link.
    Hello = 1,
    /// Accepts a link.
    HelloAck = 2,
    /// Refuses a link.
    HelloRefuse = 3,
    /// Asks for a proof of the peer secret.
    Challenge = 4,
    /// The answer to a challenge.
    Proof = 5,
    /// A command for a partition.
    Request = 10,
    /// A leader's answer to a ReadIndex request.
    ReadIndexReply = 11 on Raft,
    /// The reply to a request.
    Reply = 11,
    /// One part of a large reply.
    ReplyPart = 12,
    /// Acknowledges one part of a large reply.
    PartTaken = 13,
    /// Cancels the rest of a large reply.
    RestUnwanted = 14,
    /// One of the messages of [`Working`](crate::working::Working), whose decoder tells them apart.
    Working = 15,
    /// A follower's [ReadIndex](crate::read_index) request.
    ReadIndex = 16 on Raft,
    /// Reads of several partitions.
    ReadMany = 16,
    /// The partitions that a worker leads.
    Leads = 17,
    /// A node's report for the status page, or the request for it.
    PageReport = 18 on Control,
    /// A worker's memory use and counters.
    WorkerStats = 18,
    /// Requests the cluster map.
    MapGet = 20,
    /// The cluster map.
    Map = 21,
    /// A change for the meta group.
    MetaChange = 22,
    /// The outcome of a change for the meta group.
    MetaAnswer = 23,
    /// A hub's request to a worker.
    HubRequest = 24,
    /// A worker's event for a hub.
    HubEvent = 25,
    /// A Raft message of one group.
    Raft = 30,
    /// Starts a snapshot transfer.
    SnapshotBegin = 31,
    /// The next bytes of a snapshot.
    SnapshotChunk = 32,
    /// Ends a snapshot transfer.
    SnapshotEnd = 33,
    /// A node's report to the meta group.
    MetaReport = 34,
    /// Asks a node for its [clock](super::clock).
    ClockRequest = 70,
    /// A reading of a node's clock.
    ClockReply = 71,
    /// Asks a node for its state before a cluster exists.
    Probe = 40,
    /// The answer to a probe.
    ProbeAck = 41,
    /// Where the logs of a node's groups end, or the request for that.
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
    /// How far a node's data folder has got, or what another node remembers of that.
    FolderReport = 58,
    /// A request for an access lease, or its grant.
    AccessLease = 60,
    /// Who may lack a change of the users or functions, or the request for that.
    AccessReport = 61,
}

/// A frame at the start of a link's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkFrame<'a> {
    /// The kind of frame.
    pub kind: FrameKind,
    /// The bytes after the header.
    pub body: &'a [u8],
    /// The size of the whole frame, including its header.
    pub consumed: usize,
}

/// Parses the first frame in the input of a link. Returns `None` while it is incomplete.
///
/// # Errors
/// The length or the kind is invalid. The caller should drop the link.
#[inline]
pub fn next_frame(input: &[u8], channel: Channel) -> Result<Option<LinkFrame<'_>>, WireError> {
    let Some((number, consumed)) = super::header(input)? else { return Ok(None) };
    let kind = FrameKind::decode(number, channel)?;
    Ok(input.get(super::FRAME_HEADER_BYTES..consumed).map(|body| LinkFrame { kind, body, consumed }))
}

/// Appends a frame whose body `write` appends.
pub fn put_frame(out: &mut Vec<u8>, kind: FrameKind, write: impl FnOnce(&mut Vec<u8>)) {
    super::put_numbered(out, kind.number(), write);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    #[test]
    fn every_released_kind_keeps_its_number_and_meaning() {
        for released in (0..=u8::MAX).filter_map(Kind::from_u8) {
            for channel in [Channel::Raft, Channel::Requests, Channel::Snapshot, Channel::Control] {
                let expected = match (released, channel) {
                    (Kind::ReadMany, Channel::Raft) => "ReadIndex",
                    (Kind::Reply, Channel::Raft) => "ReadIndexReply",
                    (Kind::Tally, Channel::Control) => "PageReport",
                    (Kind::Tally, _) => "WorkerStats",
                    (Kind::MetaWrite, _) => "MetaChange",
                    (Kind::Watch, _) => "HubRequest",
                    (Kind::Note, _) => "HubEvent",
                    _ => &format!("{released:?}"),
                };
                let kind = FrameKind::decode(released as u8, channel).unwrap();
                assert_eq!((format!("{kind:?}").as_str(), kind.number()), (expected, released as u8));
            }
        }
    }

    #[test]
    fn a_frame_is_awaited_unless_its_kind_is_unknown() {
        let mut out = Vec::new();
        put_frame(&mut out, FrameKind::ReadIndex, |out| out.push(7));
        for cut in 0..out.len() {
            assert_eq!(next_frame(&out[..cut], Channel::Raft), Ok(None));
        }
        let frame = LinkFrame { kind: FrameKind::ReadIndex, body: &[7], consumed: 6 };
        assert_eq!(next_frame(&out, Channel::Raft), Ok(Some(frame)));
        assert_eq!(next_frame(&[9, 0, 0, 0, 99], Channel::Raft), Err(WireError::UnknownKind(99)));
    }
}
