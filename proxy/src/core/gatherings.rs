//! Collects the replies to the parts of split commands, and counts them towards the memory of their clients.

use super::deferred_reads::command_of;
use super::{Client, Proxy};
use crate::gather::{Gather, Join};
use crate::scan::{Scan, ScanStep};
use crate::upstream::Origin;
use ringfort_resp::reply;
use ringfort_session::clients::{ClientMemory, SMALL_REPLY_BYTES};
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, ClientCommand, Freshness, Host as _, OwnedCommand, ReplyRoom as _, Ticket};

/// A split command that is waiting for the replies to its parts.
#[derive(Debug)]
pub(crate) struct Gathering {
    pub(super) client: u64,
    pub(super) ticket: Ticket,
    parts: Parts,
    /// Bytes of replies that the client's session counts for this command.
    counted: usize,
    /// The gathering and the part that take the joined reply, if that part's partition has split.
    outer: Option<(u64, u32)>,
    /// Whether the parts of a read that has asked for its version may be true of different moments.
    pub(super) is_torn: bool,
    /// The command, if the parts are [copies of its keys](super::set_reads).
    pub(super) of_copies: Option<Box<OwnedCommand>>,
}

/// What takes the replies to a command's parts.
#[derive(Debug)]
enum Parts {
    Joined(Gather),
    Scan(Box<Scan>),
}

impl Gathering {
    pub(crate) fn new(client: u64, command: &ClientCommand<'_>, join: Join, parts: usize) -> Self {
        Self::of_parts(client, command.ticket, Parts::Joined(Gather::new(join, command.protocol, parts)))
    }

    pub(super) fn of_scan(client: u64, ticket: Ticket, scan: Scan) -> Self {
        Self::of_parts(client, ticket, Parts::Scan(Box::new(scan)))
    }

    fn of_parts(client: u64, ticket: Ticket, parts: Parts) -> Self {
        Self { client, ticket, parts, counted: 0, outer: None, is_torn: false, of_copies: None }
    }

    /// A gathering whose joined reply goes to `origin`; `None` if no client waits for that.
    pub(super) fn in_place_of(
        origin: Origin,
        command: &ClientCommand<'_>,
        join: Join,
        parts: usize,
        gatherings: &Slab<Self>,
    ) -> Option<Self> {
        let (client, ticket) = command_of(origin, gatherings)?;
        let outer = if let Origin::Part { gather, part } = origin { Some((gather, part)) } else { None };
        // The parts into which a split divides a read ask for no version.
        Some(Self { ticket, outer, is_torn: true, ..Self::new(client, command, join, parts) })
    }

    /// Takes the reply to one part. Returns what follows, once all parts have answered.
    #[inline]
    pub(super) fn answer(
        &mut self,
        part: usize,
        reply: &[u8],
        clients: &mut Slab<Client>,
    ) -> Option<ScanStep> {
        let (step, bytes) = match &mut self.parts {
            Parts::Joined(parts) => (parts.answer(part, reply).map(ScanStep::Reply), parts.held_bytes()),
            Parts::Scan(scan) => (scan.answer(part, reply), scan.held_bytes()),
        };
        if bytes != self.counted && !matches!(step, Some(ScanStep::Reply(_))) {
            self.count(bytes, clients);
        }
        step
    }

    fn count(&mut self, bytes: usize, clients: &mut Slab<Client>) {
        if let Some(client) = clients.get_mut(self.client) {
            client.session.count_host_bytes(core::mem::replace(&mut self.counted, bytes), bytes);
        }
    }
}

impl Proxy {
    pub(super) fn deliver_part(&mut self, gather: u64, part: usize, reply: &[u8]) {
        if reply.len() > SMALL_REPLY_BYTES
            && let Some(Gathering { parts: Parts::Joined(parts), .. }) = self.gatherings.get_mut(gather)
        {
            parts.limit_to(ClientMemory(self.shared.all()).collected_bytes_max(), reply.len());
        }
        if let Some(gathering) = self.gatherings.get_mut(gather)
            && let Some(step) = gathering.answer(part, reply, &mut self.clients)
        {
            let step = match (&gathering.parts, self.upstream.map()) {
                (Parts::Scan(scan), Some(map)) => scan.end_if_split(step, map.partitions),
                _ => step,
            };
            self.take_scan_step(gather, step);
        }
    }

    pub(super) fn answer_gathered(&mut self, gather: u64, joined: &[u8]) {
        let Some(Gathering { client, ticket, outer, is_torn, parts, of_copies, .. }) =
            self.remove_gathering(gather)
        else {
            return;
        };
        if let Some(command) = of_copies {
            return self.answer_from_copies(client, *command, joined, is_torn);
        }
        if let Some((gather, part)) = outer {
            self.gatherings.get_mut(gather).into_iter().for_each(|outer| outer.is_torn |= is_torn);
            return self.deliver_part(gather, part as usize, joined);
        }
        let freshness = match parts {
            _ if !is_torn => Freshness::Quiet,
            // A key that RANDOMKEY has found in one partition existed then, whatever the others held.
            Parts::Joined(parts) if parts.is_choice() && reply::bulk_content(joined).is_some() => {
                Freshness::Changed
            }
            _ => Freshness::Torn,
        };
        self.answer_read(client, ticket, Answer::in_parts(joined), freshness);
    }

    /// Removes a gathering. Further replies to its parts are dropped.
    pub(super) fn remove_gathering(&mut self, gather: u64) -> Option<Gathering> {
        let mut gathering = self.gatherings.remove(gather)?;
        gathering.count(0, &mut self.clients);
        Some(gathering)
    }
}
