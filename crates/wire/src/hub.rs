//! The protocol behind pub/sub, blocking commands and client-side caching. A *hub* sends [`HubRequest`]s to a node's
//! worker on behalf of its clients, and receives [`HubEvent`]s.
//!
//! Every worker that has clients has a hub. None of this state is logged: it ends with the link, and the hub sets it up
//! again.
//!
//! ```text
//!  hub     Attach, Subscribe .., Sync                    Publish
//!  worker                         Synced, LeaderTerm ..    Message (to hubs), Published      Farewell
//! ```
//!
//! A frame's body is the number of its variant (1 byte), then the fields in order. Byte strings have a length prefix (4
//! bytes). An event that names a partition belongs to the leader term in the last [`HubEvent::LeaderTerm`] for that
//! partition on its link.

mod claim;

pub use claim::{SYNCED_LOG, decode_group_wait, encode_group_wait};

use crate::codec::{Field, variants};
use crate::frame::{self, FrameKind, Reader, WireError};
use crate::leads::LeaderTerm;
use ringfort_ring::PartitionCount;

/// Maximum number of subscriptions of one hub. A link with more is dropped.
pub const SUBSCRIPTIONS_MAX: usize = 1_000_000;
/// Maximum total size of one hub's subscription names, in bytes.
pub const NAMES_BYTES_MAX: usize = 64 << 20;
/// Maximum length of one subscription name, in bytes.
pub const NAME_BYTES_MAX: usize = 64 << 10;
/// Maximum total size of one hub's entries in wait queues, in bytes.
pub const WAIT_ENTRIES_BYTES_MAX: usize = 256 << 20;
/// The bytes that a wait entry counts in addition to its key and group.
pub const WAIT_ENTRY_BYTES: usize = 256;

/// A bit in the `letters` of [`HubRequest::Notify`], above those of the letters. It reports that the cluster has reached
/// level 7, so that PUBLISH goes only through the [`publish_partition`].
pub const ONE_PUBLISH_PARTITION: u16 = 1 << 15;
/// The `subscribers` of a [`HubEvent::Published`] whose message was not published, because it must go through the
/// [`publish_partition`].
pub const REFUSED: u64 = u64::MAX;
/// The `part` of a [`HubRequest::Count`] that asks for the number which a publication to the channel would answer, so with
/// the matching patterns. The answer has part 0.
pub const RECEIVERS: u32 = u32::MAX;

/// The partition that publishes the messages of all channels but shard channels. It is the last one.
pub fn publish_partition(partitions: PartitionCount) -> u16 {
    partitions.get() - 1
}

/// What can be subscribed to. Each kind has its own names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// SUBSCRIBE.
    Channel,
    /// PSUBSCRIBE.
    Pattern,
    /// SSUBSCRIBE.
    Shard,
    /// CLIENT TRACKING with BCAST.
    Prefix,
}

variants!(Topic { 0 Channel, 1 Pattern, 2 Shard, 3 Prefix });

impl Topic {
    /// All topics, indexed by their wire number.
    pub const ALL: [Self; 4] = [Self::Channel, Self::Pattern, Self::Shard, Self::Prefix];

    /// Whether a subscription to `name` may receive keyspace events. For patterns it may give false positives.
    pub fn may_receive_events(self, name: &[u8]) -> bool {
        const HEAD: &[u8] = b"__key";
        match self {
            Self::Channel => name.starts_with(HEAD),
            Self::Pattern => {
                name.iter().take_while(|byte| !b"*?[\\".contains(byte)).zip(HEAD).all(|(a, b)| a == b)
            }
            Self::Shard | Self::Prefix => false,
        }
    }
}

/// The hash that identifies a tracked key. As in Redis, tracking ignores the database.
pub fn key_hash(key: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(key)
}

/// The number of [classes](channel_class) of channels.
pub const CHANNEL_CLASSES: usize = u64::BITS as usize;

/// The class of a channel or shard channel. A partition remembers only the classes to which a run has published.
pub fn channel_class(channel: &[u8]) -> usize {
    key_hash(channel) as usize % CHANNEL_CLASSES
}

/// What a blocked client is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitKind {
    /// An element of a list.
    List,
    /// A member of a sorted set.
    SortedSet,
    /// A newer entry of a stream, which every waiting client receives.
    Stream,
    /// A stream entry that the consumer group has not read.
    Group,
    /// Not a key, but followers that have everything applied so far (WAIT).
    Followers,
}

variants!(WaitKind { 0 List, 1 SortedSet, 2 Stream, 3 Group, 4 Followers });

/// The `after` of a [`HubRequest::Enter`] that waits for a lock to be free. Such an entry has the kind [`WaitKind::List`], and
/// its `group` is the owner.
pub const FREE_LOCK: &[u8] = b"lock";
/// The `after` of a [`HubRequest::Enter`] that pops from the head of a list.
pub const LEFT_END: &[u8] = b"left";
/// The `after` of a [`HubRequest::Enter`] that pops from the tail of a list.
pub const RIGHT_END: &[u8] = b"right";

/// A list of encoded 64-bit numbers.
pub type Numbers<'a> = &'a [[u8; 8]];

/// Declares the enum that frames of the [`FrameKind`] with the same name hold.
macro_rules! messages {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$about:meta])* $number:literal $variant:ident { $($field:ident: $type:ty),* })*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "each variant explains its fields")]
        pub enum $name<'a> {
            $($(#[$about])* $variant { $($field: $type),* },)*
        }

        variants!($name<'a> { $($number $variant { $($field),* }),* });

        impl<'a> $name<'a> {
            /// Appends the frame.
            pub fn encode(&self, out: &mut Vec<u8>) {
                frame::put(out, FrameKind::$name, |out| self.put(out));
            }

            /// Reads the frame's body.
            ///
            /// # Errors
            /// The body is malformed. The caller should drop the link.
            pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
                let mut r = Reader::new(body, concat!(stringify!($name), " frame"));
                let message = Self::get(&mut r)?;
                if r.is_empty() { Ok(message) } else { Err(r.malformed()) }
            }
        }
    };
}

messages! {
    /// A message from a hub to a worker. One that names a `leader_term` is dropped unless the worker leads in
    /// that term.
    HubRequest {
        /// Starts with no subscriptions, wait entries or tracked keys, and ends this hub's attachments with a lower
        /// serial on any link. `is_foreign` marks the hub of another node, whose clients get no events about keys here.
        1 Attach { hub: u64, serial: u64, is_foreign: bool }
        /// Requests [`HubEvent::Synced`]. The first `Sync` completes the attachment.
        2 Sync { serial: u64 }
        /// Sets the number of clients subscribed to a name; 0 unsubscribes. Events refer to it by `id`. Followers store
        /// it too.
        3 Subscribe { id: u64, topic: Topic, subscribers: u32, name: &'a [u8] }
        /// Only version 0.6.0 sends this, and it is ignored.
        4 Resume { partition: u16, leader_term: LeaderTerm, receipts: Numbers<'a> }
        /// Publishes a message. `number` increases per hub and partition, and stays the same when the message is
        /// resent.
        5 Publish {
            partition: u16, leader_term: LeaderTerm, number: u64,
            topic: Topic, channel: &'a [u8], payload: &'a [u8]
        }
        /// Requests the number of subscribers of a channel or, for [`Topic::Pattern`], the number of patterns. The hub of
        /// the worker's own node is told only of the subscribers of proxies, here and in the answer to `List`.
        6 Count { question: u64, part: u32, topic: Topic, name: &'a [u8] }
        /// Requests the matching channels in the partitions that the worker leads.
        7 List { question: u64, topic: Topic, pattern: &'a [u8] }
        /// Adds a blocked client to a key's wait queue, as entry `id`. `is_first` means that no leader has answered for
        /// it yet. `after` is the stream ID given in its command.
        8 Enter {
            partition: u16, leader_term: LeaderTerm, id: u64, waited_us: u64, is_first: bool,
            need: WaitKind, database: u8, key: &'a [u8], group: &'a [u8], after: &'a [u8]
        }
        /// Declines an offer. The entry keeps its position in the wait queue.
        9 Pass { partition: u16, id: u64 }
        /// Removes an entry from its wait queue.
        10 Leave { partition: u16, id: u64 }
        /// Passes on the [`EventLetters`](crate::settings::EventLetters) from the map of `epoch`, which the worker may
        /// not have yet. `letters` also has the bit [`ONE_PUBLISH_PARTITION`].
        30 Notify { epoch: u64, letters: u16 }
        /// Requests [`HubEvent::Changed`] for the key with this [`key_hash`].
        31 Track { partition: u16, leader_term: LeaderTerm, hash: u64 }
        /// Stops tracking a key.
        32 Untrack { partition: u16, hash: u64 }
        /// Requests [`HubEvent::Vouched`]. `asked_us` is the current time on the hub's clock.
        33 Probe { partition: u16, leader_term: LeaderTerm, asked_us: u64 }
        /// Precedes the `Publish` of a sequenced message. `sequence_numbers` is empty if they are those of the hub's previous one in
        /// this leader term. `is_last` marks the last message of its run. This request and the next two are sent to the
        /// leader of the last partition.
        50 Sequenced { is_last: bool, sequence_numbers: &'a [u8] }
        /// Requests [`HubEvent::Ready`] for each sequence number of a run that the hub holds back.
        51 Await { partition: u16, leader_term: LeaderTerm, sequence_numbers: &'a [u8] }
        /// Tells a new leader the last run of each sequence that earlier leaders have acknowledged to this hub.
        52 Delivered { partition: u16, leader_term: LeaderTerm, sequence_numbers: &'a [u8] }
    }
}

messages! {
    /// A message from a worker to a hub.
    HubEvent {
        /// All requests before this [`HubRequest::Sync`] have taken effect.
        1 Synced { serial: u64 }
        /// The worker leads the partition in this term, and no leader between `previous_term` and this one has served.
        /// `has_told` means that something was already published in this term, which the hub may have missed. Only here
        /// do the top three bits of `partition` count the cluster's splits.
        2 LeaderTerm { partition: u16, leader_term: LeaderTerm, previous_term: u64, has_told: bool }
        /// The last event of a leader term.
        3 Farewell { partition: u16 }
        /// A heartbeat, sent at most every 200 ms.
        4 Beat {}
        /// The hub has fallen behind and was detached.
        5 Forgot {}
        /// A publication, for the subscriptions `ids`.
        6 Message { partition: u16, publisher: u64, number: u64, ids: Numbers<'a>, channel: &'a [u8], payload: &'a [u8] }
        /// Only version 0.6.0 sends this, and it is ignored.
        7 Due { partition: u16, publisher: u64, number: u64 }
        /// Acknowledges a publication with its number of subscribers, or reports it as [`REFUSED`]. Only version 0.6.0
        /// fills and reads `hubs`.
        8 Published { partition: u16, number: u64, subscribers: u64, hubs: Numbers<'a> }
        /// Answers [`HubRequest::Count`] or [`HubRequest::List`]. For a list, `names` has as many of the `count` names
        /// as fit, each with a length prefix.
        9 Answer { question: u64, part: u32, count: u64, names: &'a [u8] }
        /// Answers [`HubRequest::Enter`]. `is_faulty` means that a pop would fail with an error. `after` is the stream
        /// ID after which the client reads.
        10 Entered { partition: u16, id: u64, is_offered: bool, is_faulty: bool, after: &'a [u8] }
        /// The number of followers that have what an entry of [`WaitKind::Followers`] waits for.
        20 Held { partition: u16, id: u64, followers: u16 }
        /// The key may now have something for this wait entry.
        11 Offer { partition: u16, id: u64 }
        /// A keyspace event for the subscriptions `ids`, with its log index and its position within that entry.
        12 Event { partition: u16, index: u64, number: u64, ids: Numbers<'a>, channel: &'a [u8], payload: &'a [u8] }
        /// Precedes an `Event` whose write has a [stamp](crate::stamp).
        60 Ranked { partition: u16, id: u64, rank: u32 }
        /// The partition has sent all events of this encoded stamp's id.
        61 Announced { partition: u16, stamp: &'a [u8] }
        /// All subscribed keyspace events up to this log index have been sent.
        30 Told { partition: u16, index: u64 }
        /// Follows [`HubEvent::LeaderTerm`] if keyspace events are enabled. This leader sends no events up to this log
        /// index.
        31 Untold { partition: u16, index: u64 }
        /// A tracked key has changed, or was evicted from the tracking table. If the change came from this hub,
        /// `author` is its request on this link or its client on the node's port, and the key stays tracked. Otherwise
        /// `author` is 0.
        13 Changed { partition: u16, hash: u64, author: u64 }
        /// A key with the prefixes `ids` has changed.
        32 Prefixed { partition: u16, author: u64, ids: Numbers<'a>, key: &'a [u8] }
        /// All changes that had been acknowledged when this [`HubRequest::Probe`] arrived have been sent.
        33 Vouched { partition: u16, asked_us: u64 }
        /// Any key of the partition may have changed, and none is tracked any more.
        14 Flushed { partition: u16 }
        /// The next message for the subscriptions `ids` follows a run whose messages have not come.
        15 AfterGap { partition: u16, ids: Numbers<'a> }
        /// Runs of this partition have never been confirmed, so their messages may be lost. `ages_us` has the age of the newest
        /// such run for each [class](channel_class), or `u64::MAX` for none.
        16 Lost { partition: u16, ages_us: Numbers<'a> }
        /// A split has sealed the partition. Unless that attempt is cancelled, the partition has sent its last message and its
        /// last keyspace event.
        40 Sealed { partition: u16, attempt: u64 }
        /// Precedes the `Message` with this publisher and number. `sequence_numbers` is empty if they are those of the previous
        /// such event.
        50 Sequenced { partition: u16, publisher: u64, number: u64, sequence_numbers: &'a [u8] }
        /// The run with this number need not wait any longer for the earlier runs of this sequence.
        51 Ready { sequence: u16, number: u64 }
    }
}

impl HubEvent<'_> {
    /// The partition whose leader term this event belongs to; `None` for events about the link as a whole.
    pub fn partition(&self) -> Option<u16> {
        match *self {
            Self::LeaderTerm { partition, .. }
            | Self::Farewell { partition }
            | Self::Message { partition, .. }
            | Self::Due { partition, .. }
            | Self::Published { partition, .. }
            | Self::Held { partition, .. }
            | Self::Entered { partition, .. }
            | Self::Offer { partition, .. }
            | Self::Event { partition, .. }
            | Self::Ranked { partition, .. }
            | Self::Announced { partition, .. }
            | Self::Told { partition, .. }
            | Self::Untold { partition, .. }
            | Self::Prefixed { partition, .. }
            | Self::Vouched { partition, .. }
            | Self::Changed { partition, .. }
            | Self::AfterGap { partition, .. }
            | Self::Lost { partition, .. }
            | Self::Sealed { partition, .. }
            | Self::Sequenced { partition, .. }
            | Self::Flushed { partition } => Some(partition),
            Self::Synced { .. }
            | Self::Beat {}
            | Self::Forgot {}
            | Self::Answer { .. }
            | Self::Ready { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::Channel;

    #[test]
    fn a_hub_event_is_decoded_only_when_it_is_complete() {
        let ids = &[[1; 8], [2; 8]];
        let event =
            HubEvent::Message { partition: 3, publisher: 4, number: 5, ids, channel: b"c", payload: b"" };
        let mut bytes = Vec::new();
        event.encode(&mut bytes);
        let body = frame::next(&bytes, Channel::Requests).unwrap().unwrap().body;
        assert_eq!(HubEvent::decode(body), Ok(event));
        assert!((0..body.len()).all(|end| HubEvent::decode(&body[..end]).is_err()));
        assert!(HubEvent::decode(&[body, &[0]].concat()).is_err());
    }
}
