//! Runs the steps of a [`Scan`] through the lanes.

use super::{Client, Gathering, Proxy};
use crate::scan::{Scan, ScanStep};
use crate::upstream::Upstream;
use ringfort_session::Ticket;
use ringfort_session::slab::Slab;

impl Client {
    /// Takes the first step of the client's SCAN. Nothing more is decoded until the call is answered.
    #[cold]
    pub(super) fn start_scan(
        &mut self,
        id: u64,
        ticket: Ticket,
        (scan, step): (Scan, ScanStep),
        upstream: &mut Upstream,
        gatherings: &mut Slab<Gathering>,
    ) {
        match step {
            ScanStep::Reply(reply) => {
                self.reads.remove(ticket);
                self.session.answer(ticket, &reply);
            }
            ScanStep::Read(reads) => {
                self.session.await_reply(ticket);
                let gather = gatherings.insert(Gathering::of_scan(id, ticket, scan));
                upstream.submit_reads(id, &mut self.last_writes, gather, reads);
            }
        }
    }
}

impl Proxy {
    /// Takes a later step of a SCAN, or drops the SCAN if its client is gone.
    pub(super) fn take_scan_step(&mut self, gather: u64, step: ScanStep) {
        let reads = match step {
            ScanStep::Read(reads) => reads,
            ScanStep::Reply(reply) => return self.answer_gathered(gather, &reply),
        };
        let client = self.gatherings.get(gather).map(|gathering| gathering.client);
        match client.and_then(|id| Some((id, self.clients.get_mut(id)?))) {
            // The last writes are kept while the SCAN is unanswered, so its later steps see them too.
            Some((id, client)) => self.upstream.submit_reads(id, &mut client.last_writes, gather, reads),
            None => drop(self.gatherings.remove(gather)),
        }
    }
}
