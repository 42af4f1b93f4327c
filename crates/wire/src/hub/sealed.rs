//! The event by which a leader tells its hubs that a split has sealed its partition.
//!
//! It travels among the [`HubEvent`](super::HubEvent)s, and belongs to a leader term as they do. It is a type of its own
//! because that enum is released and exhaustive.

use crate::frame::{self, Kind, Reader};

/// The first byte of the body, which no variant of `HubEvent` has.
const VARIANT: u8 = 40;

/// Unless the attempt is cancelled, the partition has sent its last message and its last keyspace event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealedEvent {
    /// The partition.
    pub partition: u16,
    /// The number of the attempt to split.
    pub attempt: u64,
}

impl SealedEvent {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, Kind::Note, |out| {
            out.push(VARIANT);
            out.extend_from_slice(&self.partition.to_le_bytes());
            out.extend_from_slice(&self.attempt.to_le_bytes());
        });
    }

    /// Reads a frame's body; `None` if it is anything else.
    #[inline]
    pub fn decode(body: &[u8]) -> Option<Self> {
        let mut r = Reader::new(body.strip_prefix(&[VARIANT])?, "Note frame");
        let event = Self { partition: r.u16().ok()?, attempt: r.u64().ok()? };
        r.is_empty().then_some(event)
    }
}
