//! Runs a client's [`Scan`] over the partitions that this node leads.

use crate::clock::Now;
use crate::shard::Access;
use crate::worker::core::Core;
use crate::worker::deferred::Destination;
use crate::worker::ports::{PARTITION_MISSED, count_part, is_not_led};
use crate::worker::shared::View;
use ringfort_proxy::scan::{Scan, ScanStep};
use ringfort_session::clients::HeldBytes;
use ringfort_session::slab::Slab;
use ringfort_session::{ClientCommand, Host as _, Ticket};
use ringfort_wire::GroupId;

/// The unanswered SCAN commands of this worker's clients. A client has at most one.
pub(super) type Scans = Slab<ClientScan>;

#[derive(Debug)]
pub(super) struct ClientScan {
    client: u64,
    ticket: Ticket,
    scan: Scan,
    /// The number of splits before the call started. It goes on naming the partitions of that count.
    splits: u8,
    held: HeldBytes,
}

/// Starts a SCAN over the partitions that the client's port serves. Returns `None` without a cluster map.
pub(crate) fn start(command: &ClientCommand<'_>, view: &View) -> Option<(Scan, ScanStep)> {
    Some(Scan::start(command, view.map()?, |partition| {
        view.leads(partition) || view.has_leaderless(GroupId::of(partition))
    }))
}

impl Core {
    /// Starts the reads of a client's SCAN. Nothing more of the client is decoded until the call is answered.
    #[cold]
    pub(super) fn start_scan(
        &mut self,
        client: u64,
        ticket: Ticket,
        (scan, step): (Scan, ScanStep),
        now: Now,
    ) {
        let splits = self.cx.splits;
        let Some(state) = self.cx.ports.clients.get_mut(client) else { return };
        state.session.await_reply(ticket);
        let key = self.commands.scans.insert(ClientScan {
            client,
            ticket,
            scan,
            splits,
            held: HeldBytes::default(),
        });
        self.take_scan_step(key, step, now);
    }

    /// Passes the partitions' replies to their scans, and starts the steps that follow.
    #[cold]
    pub(in crate::worker::core) fn continue_scans(&mut self, now: Now) {
        for (key, part, reply) in std::mem::take(&mut self.cx.ports.scan_replies) {
            let Some(state) = self.commands.scans.get_mut(key) else { continue };
            // A scan is never redirected: the other node would go on through its own partitions.
            let reply = if is_not_led(&reply) {
                PARTITION_MISSED
            } else {
                count_part(&mut state.held, self.cx.clients.all(), &reply)
            };
            if let Some(step) = state.scan.answer(part, reply) {
                self.take_scan_step(key, step, now);
            }
        }
    }

    fn take_scan_step(&mut self, key: u64, step: ScanStep, now: Now) {
        let reads = match step {
            ScanStep::Read(reads) => reads,
            ScanStep::Reply(reply) => {
                let Some(ClientScan { client, ticket, .. }) = self.commands.scans.remove(key) else { return };
                return self.cx.ports.client_reply(client, ticket, &reply);
            }
        };
        let Some(&ClientScan { splits, .. }) = self.commands.scans.get(key) else { return };
        for (part, (partition, body)) in reads.into_iter().enumerate() {
            let origin = self.cx.ports.scan_part(key, part);
            let to = Destination { splits, group: GroupId::of(partition) };
            // Each read waits for the partition's queued writes, because the client's own may be among them.
            self.execute_at(origin, to, Access::Read, true, &body, now);
        }
    }
}
