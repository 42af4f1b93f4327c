//! Watches: a *hub* tells a node's worker what its clients want to hear of ([`HubRequest`]), and is sent [`HubEvent`]s.
//!
//! Each worker that holds clients has a hub. Nothing of this enters a log; it ends with the link and is set again.
//!
//! ```text
//!  hub     Attach, Subscribe .., Sync                    Publish
//!  worker                         Synced, Office ..        Message (to hubs), Published      Farewell
//! ```
//!
//! A frame's body is the number of its variant (1) and the fields in their order; bytes stand behind their length (4).
//! A note that names a partition belongs to the last [`HubEvent::Office`] of that partition on its link.

mod codec;

use crate::frame::{self, Kind, Reader, WireError};
use crate::leads::LeaderTerm;
use codec::{Field, messages};

/// The feature level that a node must know to be sent a [`HubRequest`].
pub const LEVEL: u16 = crate::level::SCRIPTS;
/// Most subscriptions of one hub; a link with more is dropped.
pub const SUBSCRIPTIONS_MAX: usize = 1_000_000;
/// Most bytes of their names.
pub const NAMES_BYTES_MAX: usize = 64 << 20;
/// Longest of them.
pub const NAME_BYTES_MAX: usize = 64 << 10;
/// Most bytes of one hub's places in lines.
pub const WAIT_ENTRIES_BYTES_MAX: usize = 256 << 20;
/// What a place counts beside its key and group.
pub const WAIT_ENTRY_BYTES: usize = 256;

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

impl Topic {
    /// All of them, by their numbers.
    pub const ALL: [Self; 4] = [Self::Channel, Self::Pattern, Self::Shard, Self::Prefix];

    /// Whether a subscription to a name may get keyspace events. Of patterns it errs towards yes.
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

/// What stands for a tracked key. As in Redis, it is the same in all databases.
pub fn key_hash(key: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(key)
}

/// What a waiter needs of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitKind {
    /// An element of a list.
    List,
    /// A member of a sorted set.
    SortedSet,
    /// A later entry of a stream; all who wait get it.
    Stream,
    /// An entry that its group has not read.
    Group,
    /// No key: followers that hold what is applied now.
    Followers,
}

impl WaitKind {
    const ALL: [Self; 5] = [Self::List, Self::SortedSet, Self::Stream, Self::Group, Self::Followers];
}

/// Numbers of eight bytes each.
pub type Numbers<'a> = &'a [[u8; 8]];

messages! {
    /// What a hub tells a worker. What names an office is dropped unless the worker holds that office.
    HubRequest in Watch {
        /// Begins anew, without watches. It ends what this hub has attached under a lower serial, on any link.
        /// `is_foreign`: the hub is another node's, whose clients hear nothing of keys here.
        1 Attach { hub: u64, serial: u64, is_foreign: bool }
        /// Asks for [`HubEvent::Synced`]. The first one ends the attaching.
        2 Sync { serial: u64 }
        /// So many clients have subscribed to a name, which notes call `id`; 0 ends it. Followers keep it too.
        3 Subscribe { id: u64, topic: Topic, subscribers: u32, name: &'a [u8] }
        /// Comes before a hub's first publication in an office. `receipts`: pairs of a hub and the last number that was
        /// [acknowledged](HubEvent::Published) as sent to it.
        4 Resume { partition: u16, office: LeaderTerm, receipts: Numbers<'a> }
        /// Numbers rise for each hub and partition, and stay when a publication is sent again.
        5 Publish { partition: u16, office: LeaderTerm, number: u64, topic: Topic, channel: &'a [u8], payload: &'a [u8] }
        /// Asks for the subscribers of a channel; of [`Topic::Pattern`], for the number of patterns.
        6 Count { question: u64, part: u32, topic: Topic, name: &'a [u8] }
        /// Asks for the channels that match, in the partitions that the worker leads.
        7 List { question: u64, topic: Topic, pattern: &'a [u8] }
        /// A waiter takes the place `id` in the line of a key. `is_first`: no leader has answered for it yet.
        /// `after`: the ID that its command names for the stream.
        8 Enter {
            partition: u16, office: LeaderTerm, id: u64, waited_us: u64, is_first: bool,
            need: WaitKind, database: u8, key: &'a [u8], group: &'a [u8], after: &'a [u8]
        }
        /// It gives an offer back, and keeps its place.
        9 Pass { partition: u16, id: u64 }
        /// It leaves the line.
        10 Leave { partition: u16, id: u64 }
        /// The [`EventLetters`](crate::settings::EventLetters) in the map of that epoch, which the worker may not have yet.
        30 Notify { epoch: u64, letters: u16 }
        /// Asks for [`HubEvent::Changed`] of the key with this [`key_hash`].
        31 Track { partition: u16, office: LeaderTerm, hash: u64 }
        /// Takes that back.
        32 Untrack { partition: u16, hash: u64 }
        /// Asks for [`HubEvent::Vouched`]. `asked_us`: now, by the hub's clock.
        33 Probe { partition: u16, office: LeaderTerm, asked_us: u64 }
    }
}

messages! {
    /// What a worker tells a hub.
    HubEvent in Note {
        /// All that came before this [`HubRequest::Sync`] is set.
        1 Synced { serial: u64 }
        /// The worker leads. No office between `previous_term` and this one has served. `has_told`: this one has, before the
        /// hub was attached.
        2 Office { partition: u16, office: LeaderTerm, previous_term: u64, has_told: bool }
        /// The last note of an office.
        3 Farewell { partition: u16 }
        /// The worker lives; every 200 ms at most.
        4 Beat {}
        /// The hub has not kept up and is attached no more.
        5 Forgot {}
        /// A publication, for the subscriptions `ids`.
        6 Message { partition: u16, publisher: u64, number: u64, ids: Numbers<'a>, channel: &'a [u8], payload: &'a [u8] }
        /// A hub that has not seen this message has missed it.
        7 Due { partition: u16, publisher: u64, number: u64 }
        /// A publication was sent to so many subscribers. `hubs`: those that should get it.
        8 Published { partition: u16, number: u64, subscribers: u64, hubs: Numbers<'a> }
        /// Answers [`HubRequest::Count`], or [`HubRequest::List`] with as many of `count` names (4 + n each) as fit.
        9 Answer { question: u64, part: u32, count: u64, names: &'a [u8] }
        /// Answers [`HubRequest::Enter`]. `is_faulty`: a claim would get an error. `after`: the ID behind which it reads.
        10 Entered { partition: u16, id: u64, is_offered: bool, is_faulty: bool, after: &'a [u8] }
        /// So many followers hold what a place of [`WaitKind::Followers`] asks about.
        20 Held { partition: u16, id: u64, followers: u16 }
        /// The key may have something for this waiter.
        11 Offer { partition: u16, id: u64 }
        /// A keyspace event, with its place in the log and within its entry, for the subscriptions `ids`.
        12 Event { partition: u16, index: u64, number: u64, ids: Numbers<'a>, channel: &'a [u8], payload: &'a [u8] }
        /// All events up to this entry have been sent, as far as they were subscribed to.
        30 Told { partition: u16, index: u64 }
        /// Follows [`HubEvent::Office`] while events are on: it sends none up to this entry.
        31 Untold { partition: u16, index: u64 }
        /// A tracked key has changed, or has had to make room. `author`: the request on this link that did it, or this hub's
        /// client on the node's port; only then does the key stay tracked. 0: anything else.
        13 Changed { partition: u16, hash: u64, author: u64 }
        /// A key with the prefixes `ids` has changed.
        32 Prefixed { partition: u16, author: u64, ids: Numbers<'a>, key: &'a [u8] }
        /// All changes have been sent that were acknowledged when this [`HubRequest::Probe`] came.
        33 Vouched { partition: u16, asked_us: u64 }
        /// Any key of the partition may have changed, and none is tracked any more.
        14 Flushed { partition: u16 }
    }
}

impl HubEvent<'_> {
    /// The partition to whose office it belongs.
    pub fn partition(&self) -> Option<u16> {
        match *self {
            Self::Office { partition, .. }
            | Self::Farewell { partition }
            | Self::Message { partition, .. }
            | Self::Due { partition, .. }
            | Self::Published { partition, .. }
            | Self::Held { partition, .. }
            | Self::Entered { partition, .. }
            | Self::Offer { partition, .. }
            | Self::Event { partition, .. }
            | Self::Told { partition, .. }
            | Self::Untold { partition, .. }
            | Self::Prefixed { partition, .. }
            | Self::Vouched { partition, .. }
            | Self::Changed { partition, .. }
            | Self::Flushed { partition } => Some(partition),
            Self::Synced { .. } | Self::Beat {} | Self::Forgot {} | Self::Answer { .. } => None,
        }
    }
}

pub use crate::compat::hub::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hub_event_is_decoded_only_when_it_is_complete() {
        let ids = &[[1; 8], [2; 8]];
        let event =
            HubEvent::Message { partition: 3, publisher: 4, number: 5, ids, channel: b"c", payload: b"" };
        let mut bytes = Vec::new();
        event.encode(&mut bytes);
        let body = frame::next(&bytes).unwrap().unwrap().body;
        assert_eq!(HubEvent::decode(body), Ok(event));
        assert!((0..body.len()).all(|end| HubEvent::decode(&body[..end]).is_err()));
        assert!(HubEvent::decode(&[body, &[0]].concat()).is_err());
    }
}
