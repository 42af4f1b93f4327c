//! The requests and events that keep messages in the order of their [stamps](crate::stamps), from feature level 9 on.
//!
//! They travel among the [`HubRequest`](super::HubRequest)s and [`HubEvent`](super::HubEvent)s. They are types of their own
//! because those enums are released and exhaustive.

use super::codec::{Field, messages};
use crate::frame::{self, Kind, Reader, WireError};
use crate::leads::LeaderTerm;

/// Whether a frame's body is an [`OrderRequest`] or an [`OrderEvent`].
#[inline]
pub fn is_about_order(body: &[u8]) -> bool {
    matches!(body.first(), Some(50..60))
}

messages! {
    /// A message from a hub to the leader of the last partition.
    OrderRequest in Watch {
        /// Precedes the `Publish` of a stamped message. `stamps` is empty if they are those of the hub's previous one in
        /// this leader term. `is_last` marks the last message of its run.
        50 Stamped { is_last: bool, stamps: &'a [u8] }
        /// Requests [`OrderEvent::Ready`] for each stamp of a run that the hub holds back.
        51 Await { partition: u16, office: LeaderTerm, stamps: &'a [u8] }
        /// Tells a new leader the last run of each sequence that earlier leaders have acknowledged to this hub.
        52 Delivered { partition: u16, office: LeaderTerm, stamps: &'a [u8] }
    }
}

messages! {
    /// A message from the leader of the last partition to a hub.
    OrderEvent in Note {
        /// Precedes the `Message` with this publisher and number. `stamps` is empty if they are those of the previous
        /// such event.
        50 Stamped { partition: u16, publisher: u64, number: u64, stamps: &'a [u8] }
        /// The run with this number need not wait any longer for the earlier runs of this sequence.
        51 Ready { sequence: u16, number: u64 }
    }
}
