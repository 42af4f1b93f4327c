//! Changes for the meta group which clients of one worker asked for and which are under way.
//!
//! A core only lists them; its shell carries them out beside the turns and gives each its outcome.

use crate::Ticket;
use crate::slab::Slab;
use ringfort_wire::MetaWrite;

/// Most errands of one worker that are under way; the next is answered [`TOO_MANY`].
pub const META_REQUESTS_MAX: usize = 64;
/// What a client is told beyond [`META_REQUESTS_MAX`].
pub const TOO_MANY: &str =
    "TRYAGAIN too many changes of the cluster's settings are in progress; nothing was changed";

/// The errands of one worker.
#[derive(Debug, Default)]
pub struct MetaRequests {
    in_flight: Slab<(u64, Ticket)>,
    new: Vec<(u64, MetaWrite)>,
}

impl MetaRequests {
    /// Begins an errand for a client's command. Returns whether there is room for it.
    pub fn begin(&mut self, client: u64, ticket: Ticket, write: MetaWrite) -> bool {
        let has_room = self.in_flight.len() < META_REQUESTS_MAX;
        if has_room {
            let id = self.in_flight.insert((client, ticket));
            self.new.push((id, write));
        }
        has_room
    }

    /// Takes the errands that are new, with their numbers.
    pub fn take(&mut self) -> Vec<(u64, MetaWrite)> {
        core::mem::take(&mut self.new)
    }

    /// An errand is over; returns the client's command that waits for it.
    pub fn end(&mut self, meta_request: u64) -> Option<(u64, Ticket)> {
        self.in_flight.remove(meta_request)
    }
}

/// The reply for an errand's outcome.
pub fn reply(outcome: &Result<(), String>) -> Vec<u8> {
    match outcome {
        Ok(()) => b"+OK\r\n".to_vec(),
        Err(error) => format!("-{}\r\n", error.replace(['\r', '\n'], " ")).into_bytes(),
    }
}
