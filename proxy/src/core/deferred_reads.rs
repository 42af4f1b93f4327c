//! Discards the reply to a read whose client has no room for it, and sends the read again when it has.
//!
//! A link serves many clients, so the proxy cannot stop reading it for the sake of one. But a read can be repeated. Once
//! one read of a client is *deferred*, all its later reads in flight are too, and the client decodes nothing more. They
//! are then sent again one command at a time, each when the client needs its reply and a [`ReplyPermit`] is free.
//!
//! # Invariants
//! - While a client has deferred reads, only the replies to its oldest read are kept. A client's replies for one key
//!   arrive in order, so no later read shows an older value than the read that was repeated.
//! - A deferred read stays among its client's pending reads, so later writes of its keys wait for it.
//! - The replies to a read with a permit are always kept, so each permit ends with a reply that can be sent.

use super::split::Rerouter;
use super::{Client, Gathering, Proxy};
use crate::limits::Limits;
use crate::upstream::{Origin, WithdrawnRead};
use ringfort_ordered::OrderedMap;
use ringfort_session::clients::{ClientMemory, PermitUse, ReplyPermit, WorkerClients};
use ringfort_session::link::LinkId;
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, ReplyRoom as _, Ticket};
use ringfort_wire::ClusterMap;
use ringfort_wire::request::ReplyPart;
use std::collections::VecDeque;

/// Size up to which a reply starts no deferral, bytes. It takes little more memory than its request has.
const UNCHECKED_BYTES: usize = 1 << 10;
/// A client's reads are deferred at this multiple of [`Limits::lane_bytes`], 256 MiB, even if memory is plentiful.
const CLIENT_LANES: usize = 16;

/// The deferred reads of all clients of a worker.
#[derive(Debug)]
pub(super) struct DeferredReads {
    by_client: OrderedMap<u64, ClientReads>,
    /// The keys of `by_client`, in the order in which they get permits.
    queue: VecDeque<u64>,
    /// Whether a read was deferred since the lanes were last searched for reads that need not be sent.
    has_new: bool,
    client_bytes_max: usize,
    shared: WorkerClients,
}

#[derive(Debug, Default)]
struct ClientReads {
    reads: OrderedMap<Ticket, Vec<WithdrawnRead>>,
    /// The command that has been sent again, until it is answered.
    resent: Option<(Ticket, ReplyPermit)>,
}

/// The client and the ticket of a call; `None` for a step of a transaction, and for a part that nobody waits for.
pub(super) fn command_of(origin: Origin, gatherings: &Slab<Gathering>) -> Option<(u64, Ticket)> {
    match origin {
        Origin::Whole { client, ticket, .. } => Some((client, ticket)),
        Origin::Part { gather, .. } => {
            gatherings.get(gather).map(|gathering| (gathering.client, gathering.ticket))
        }
        Origin::Step(_) | Origin::Accepted { .. } | Origin::Abandoned => None,
    }
}

impl Client {
    fn has_read_before(&self, ticket: Ticket) -> bool {
        self.reads.oldest().is_some_and(|oldest| oldest < ticket)
    }
}

impl DeferredReads {
    pub(super) fn new(shared: WorkerClients) -> Self {
        let client_bytes_max = Limits::default().lane_bytes * CLIENT_LANES;
        Self {
            by_client: OrderedMap::new(),
            queue: VecDeque::new(),
            has_new: false,
            client_bytes_max,
            shared,
        }
    }

    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.client_bytes_max = limits.lane_bytes.saturating_mul(CLIENT_LANES);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether [`Self::must_defer`] has to be asked about a reply of this size.
    #[inline]
    pub(super) fn checks(&self, bytes: usize) -> bool {
        bytes > UNCHECKED_BYTES.min(self.client_bytes_max) || !self.is_empty()
    }

    fn has_permit(&self, id: u64, ticket: Ticket) -> bool {
        matches!(self.by_client.get(&id), Some(ClientReads { resent: Some((resent, _)), .. }) if *resent == ticket)
    }

    /// Whether a read's client has deferred reads, and this is not its oldest read.
    fn is_behind_oldest(&self, origin: Origin, clients: &Slab<Client>, gatherings: &Slab<Gathering>) -> bool {
        command_of(origin, gatherings).is_some_and(|(id, ticket)| {
            self.by_client.contains_key(&id)
                && clients.get(id).is_some_and(|client| client.has_read_before(ticket))
        })
    }

    /// Whether a reply of `bytes` bytes to a read must be discarded.
    #[inline(never)]
    pub(super) fn must_defer(
        &self,
        origin: Origin,
        bytes: usize,
        clients: &Slab<Client>,
        gatherings: &Slab<Gathering>,
    ) -> bool {
        let Some((id, ticket)) = command_of(origin, gatherings) else { return false };
        let Some(client @ Client { session, .. }) = clients.get(id) else { return false };
        match self.by_client.get(&id) {
            Some(ClientReads { resent: Some((resent, _)), .. }) if *resent == ticket => return false,
            Some(_) if client.has_read_before(ticket) => return true,
            _ => {}
        }
        let has_room = session.reply_bytes() + bytes <= self.client_bytes_max && session.has_room_for(bytes);
        // A whole reply needs no permit, because it waits for no other part.
        let can_be_sent = || {
            matches!(origin, Origin::Whole { .. })
                && session.needs_reply(ticket)
                && !ClientMemory(self.shared.all()).is_nearly_full()
        };
        !has_room && !can_be_sent()
    }

    /// Keeps a read for later.
    #[cold]
    pub(super) fn add(
        &mut self,
        read: WithdrawnRead,
        clients: &mut Slab<Client>,
        gatherings: &Slab<Gathering>,
    ) {
        let Some((id, ticket)) = command_of(read.origin, gatherings) else { return };
        let Some(client) = clients.get_mut(id) else { return };
        client.session.count_host_bytes(0, read.held_bytes());
        let deferred = self.by_client.entry(id).or_insert_with(|| {
            client.session.set_deferred_reads(true);
            self.queue.push_back(id);
            ClientReads::default()
        });
        deferred.reads.entry(ticket).or_default().push(read);
        self.has_new = true;
    }

    /// Divides each read among the `factor` children of its partition.
    pub(super) fn split(
        &mut self,
        map: &ClusterMap,
        factor: u16,
        clients: &mut Slab<Client>,
        rerouter: &mut Rerouter<'_>,
    ) {
        let held_bytes = |reads: &[WithdrawnRead]| reads.iter().map(WithdrawnRead::held_bytes).sum();
        for (id, deferred) in &mut self.by_client {
            for reads in deferred.reads.values_mut() {
                let before = held_bytes(reads);
                for WithdrawnRead { partition: p, origin, body } in core::mem::take(reads) {
                    let parts = rerouter.divide(map, p * factor..(p + 1) * factor, origin, body).into_iter();
                    reads.extend(parts.map(|(partition, origin, body)| WithdrawnRead {
                        partition,
                        origin,
                        body,
                    }));
                }
                if let Some(client) = clients.get_mut(*id) {
                    client.session.count_host_bytes(before, held_bytes(reads));
                }
            }
        }
    }
}

impl Proxy {
    /// Defers the read with this request id if its reply of `bytes` bytes has no room. Its lane then ignores the reply.
    #[inline(never)]
    pub(super) fn defer_without_room(&mut self, link: LinkId, request: u64, bytes: usize) {
        let must_defer = |origin| self.deferred.must_defer(origin, bytes, &self.clients, &self.gatherings);
        if let Some(read) = self.upstream.withdraw_answered(link, request, must_defer) {
            self.deferred.add(read, &mut self.clients, &self.gatherings);
        }
    }

    /// Like [`Self::defer_without_room`], for each part of a large reply.
    pub(super) fn defer_large(&mut self, link: LinkId, part: &ReplyPart<'_>) {
        let is_first = !self.upstream.has_parts_of(link, part.id);
        let Self { deferred, clients, gatherings, departed, .. } = self;
        // A node then refuses the other reads of a departed client, so that they wait for a permit instead of holding credit.
        let is_departed = |(id, ticket)| departed.contains(&id) && !deferred.has_permit(id, ticket);
        let must_defer = |origin| match is_first {
            true => {
                deferred.must_defer(origin, part.whole_len as usize, clients, gatherings)
                    || command_of(origin, gatherings).is_some_and(is_departed)
            }
            // The first part may have overtaken the refusal of an earlier read, which will be repeated and see newer values.
            false => deferred.is_behind_oldest(origin, clients, gatherings),
        };
        if let Some(read) = self.upstream.withdraw_answered(link, part.id, must_defer) {
            deferred.add(read, clients, gatherings);
        }
    }

    /// Defers a client's read that a node has refused, because too many large replies are waiting for the link.
    #[cold]
    pub(super) fn defer_refused(&mut self, link: LinkId, request: u64) {
        let has_client = |origin| {
            command_of(origin, &self.gatherings).is_some_and(|(id, _)| self.clients.get(id).is_some())
        };
        if let Some(read) = self.upstream.withdraw_answered(link, request, has_client) {
            self.deferred.add(read, &mut self.clients, &self.gatherings);
        }
    }

    /// Defers the reads in the lanes whose replies would only be discarded.
    pub(super) fn defer_queued_reads(&mut self) {
        if !self.deferred.has_new {
            return;
        }
        let is_discarded = |origin| self.deferred.is_behind_oldest(origin, &self.clients, &self.gatherings);
        let reads = self.upstream.withdraw_queued(is_discarded);
        for read in reads {
            self.deferred.add(read, &mut self.clients, &self.gatherings);
        }
        self.deferred.has_new = false;
    }

    /// Sends the deferred reads that have room now, and resumes the clients that have none left.
    #[cold]
    pub(super) fn resume_deferred_reads(&mut self) {
        let mut queue = core::mem::take(&mut self.deferred.queue);
        queue.iter().for_each(|&id| self.drop_stale_reads(id));
        // Return all permits first, so that they go to the clients that have waited longest.
        queue.retain(|&id| self.settle_deferred(id));
        let (served, waiting): (VecDeque<u64>, _) =
            queue.into_iter().partition(|&id| self.resend_oldest(id).is_some());
        self.deferred.queue = waiting;
        self.deferred.queue.extend(served);
    }

    /// Ends the deferred reads that a client's session will send again. They would wait for an earlier one, which it sends
    /// again only after them.
    fn drop_stale_reads(&mut self, id: u64) {
        let Some((client, deferred)) = self.clients.get_mut(id).zip(self.deferred.by_client.get_mut(&id))
        else {
            return;
        };
        let stale = deferred.reads.extract_if(.., |ticket, _| client.session.is_stale(*ticket));
        let stale: Vec<WithdrawnRead> = stale.flat_map(|(_, reads)| reads).collect();
        client.session.count_host_bytes(stale.iter().map(WithdrawnRead::held_bytes).sum(), 0);
        stale.into_iter().for_each(|read| self.deliver(read.origin, Answer::Copied(b"-ERR stale\r\n")));
    }

    /// Returns the permit of a client's answered read. Returns whether the client still has deferred reads.
    fn settle_deferred(&mut self, id: u64) -> bool {
        if let Some((client, deferred)) = self.clients.get_mut(id).zip(self.deferred.by_client.get_mut(&id)) {
            deferred.resent.take_if(|(ticket, _)| client.reads.oldest() != Some(*ticket));
            // A session that ends with an error ignores all its outstanding replies.
            let has_reads = deferred.reads.keys().any(|ticket| !client.session.ignores_reply(*ticket));
            if has_reads || deferred.resent.is_some() {
                return true;
            }
            client.session.set_deferred_reads(false);
            self.plan_decode(id);
            self.touch(id);
        }
        for read in self.deferred.by_client.remove(&id).unwrap_or_default().reads.into_values().flatten() {
            if let Origin::Part { gather, .. } = read.origin {
                self.remove_gathering(gather);
            }
        }
        false
    }

    /// Sends a client's oldest deferred command again. Returns `None` if it must wait.
    fn resend_oldest(&mut self, id: u64) -> Option<()> {
        let (client, deferred) = (self.clients.get_mut(id)?, self.deferred.by_client.get_mut(&id)?);
        let oldest = deferred.reads.first_entry()?;
        let ticket = *oldest.key();
        if client.has_read_before(ticket) || !client.session.needs_reply(ticket) {
            return None;
        }
        // A command that a node has refused once more still has its permit.
        if deferred.resent.is_none() {
            deferred.resent =
                Some((ticket, ReplyPermit::acquire(&self.shared, PermitUse::Read, self.upstream.now_us())?));
        }
        for read in oldest.remove() {
            client.session.count_host_bytes(read.held_bytes(), 0);
            self.upstream.submit_read(id, &mut client.last_writes, read);
        }
        Some(())
    }
}
