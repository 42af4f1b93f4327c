//! Tracks the meta requests in flight: changes of the cluster map that one worker's clients are waiting for.
//!
//! The worker's core only lists them here. Its I/O shell executes them outside the turns and reports each outcome.

use crate::Ticket;
use crate::slab::Slab;
use ringfort_resp::error_reply;
use ringfort_wire::MetaChange;

/// Most meta requests in flight for one worker. Further ones are answered with [`TOO_MANY`].
pub const META_REQUESTS_MAX: usize = 64;
/// The error for a request beyond [`META_REQUESTS_MAX`].
pub const TOO_MANY: &str =
    "TRYAGAIN too many changes of the cluster's settings are in progress; nothing was changed";

/// The meta requests of one worker.
#[derive(Debug, Default)]
pub struct MetaRequests {
    in_flight: Slab<(u64, Ticket)>,
    new: Vec<(u64, MetaChange)>,
}

impl MetaRequests {
    /// Starts a meta request for a client's command. Returns `false` if too many are in flight.
    pub fn begin(&mut self, client: u64, ticket: Ticket, write: MetaChange) -> bool {
        let has_room = self.in_flight.len() < META_REQUESTS_MAX;
        if has_room {
            let id = self.in_flight.insert((client, ticket));
            self.new.push((id, write));
        }
        has_room
    }

    /// Takes the requests that were started since the last call, with their ids.
    pub fn take(&mut self) -> Vec<(u64, MetaChange)> {
        core::mem::take(&mut self.new)
    }

    /// Ends a request, and returns the client and ticket that are waiting for it.
    pub fn end(&mut self, meta_request: u64) -> Option<(u64, Ticket)> {
        self.in_flight.remove(meta_request)
    }
}

/// Encodes the outcome of a meta request as a reply.
pub fn reply(outcome: &Result<(), String>) -> Vec<u8> {
    match outcome {
        Ok(()) => b"+OK\r\n".to_vec(),
        Err(error) => error_reply(error),
    }
}
