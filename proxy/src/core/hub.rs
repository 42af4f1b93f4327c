//! Connects a proxy worker to its [hub](ringfort_session::hub), which uses the same links as the lanes.

use super::deferred_reads::command_of;
use super::{Client, ClientId, Proxy};
use crate::upstream::Origin;
use core::mem::replace;
use ringfort_session::hub::{HUB_CLIENT, Hub, HubClients};
use ringfort_session::link::LinkId;
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, FinalSave, Session, Ticket};
use ringfort_wire::WireError;

struct ProxyHubClients<'a> {
    clients: &'a mut Slab<Client>,
    touched: &'a mut Vec<ClientId>,
    to_decode: &'a mut Vec<u64>,
}

impl HubClients for ProxyHubClients<'_> {
    #[inline]
    fn session(&mut self, id: u64) -> Option<&mut Session> {
        let client = self.clients.get_mut(id)?;
        if !replace(&mut client.is_touched, true) {
            self.touched.push(ClientId(id));
        }
        Some(&mut client.session)
    }

    #[inline]
    fn session_quietly(&mut self, id: u64) -> Option<&mut Session> {
        self.clients.get_mut(id).map(|client| &mut client.session)
    }

    fn answer(&mut self, id: u64, ticket: Ticket, reply: &[u8]) {
        let Some(client) = self.clients.get_mut(id) else { return };
        client.session.answer(ticket, reply);
        client.reads.remove(ticket);
        client.is_held = false;
        if client.wants_next() && !replace(&mut client.is_to_decode, true) {
            self.to_decode.push(id);
        }
        // Called for its side effect of marking the client as touched.
        self.session(id);
    }

    fn remove(&mut self, id: u64) {
        self.clients.remove(id);
    }
}

impl Proxy {
    /// Handles a [`HubEvent`](ringfort_wire::hub::HubEvent) frame.
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn link_hub_event(&mut self, link: LinkId, body: &[u8], now_us: u64) -> Result<(), WireError> {
        self.set_now(now_us);
        let (hub, mut clients) = self.hub();
        hub.handle_event(link, body, now_us, &mut clients)
    }

    #[inline(never)]
    pub(super) fn turn_hub(&mut self, now_us: u64) {
        let (hub, mut clients) = self.hub();
        hub.turn(now_us, &mut clients);
        self.hub
            .take_internal_commands()
            .into_iter()
            .for_each(|command| self.upstream.submit_internal(command));
        for (ticket, body) in self.hub.take_internal_transactions() {
            self.begin_claim(ticket, body);
        }
        self.pass_on_hub_replies();
        let ends = self.output_ends.take();
        self.hub.take_output(|link, frames| {
            if let Some(output) = self.upstream.link_output(link) {
                let end_in = |ends: &[(LinkId, usize)]| {
                    ends.iter().find(|(id, _)| *id == link).map_or(0, |(_, end)| *end)
                };
                // Insert the hub's frames before the bundles of this pass; see `record_output_ends`.
                let at = ends.as_deref().map_or(output.len(), end_in);
                output.extend_from_slice(frames);
                output[at..].rotate_right(frames.len());
            }
        });
    }

    #[cold]
    pub(super) fn publish_carried(&mut self, id: u64, ticket: Ticket, reply: &Answer<'_>) {
        if self.clients.get_mut(id).is_some_and(|client| core::mem::take(&mut client.is_held)) {
            self.plan_decode(id);
        }
        let now_us = self.shared.now_us();
        let (hub, mut clients) = self.hub();
        hub.publish_carried(id, ticket, &reply.bytes(), now_us, &mut clients);
    }

    /// Passes the reply to an internal command to the hub. A reply for a client that has disconnected is dropped.
    #[cold]
    pub(super) fn answer_hub(&mut self, id: u64, ticket: Ticket, reply: &Answer<'_>) {
        if id == HUB_CLIENT {
            self.hub.internal_command_done(ticket, reply.bytes().into_owned());
        }
    }

    /// Whether a pop for a blocking command is in flight, or its element is being put back.
    pub fn has_claims(&self) -> bool {
        self.hub.has_claims()
    }

    pub(crate) fn has_unconfirmed_runs(&self) -> bool {
        self.hub.has_unconfirmed_runs()
    }

    pub(crate) fn has_pops(&self) -> bool {
        self.hub.has_pops()
    }

    /// Starts the save of a SHUTDOWN SAVE once no blocking pop is in flight, or the file could miss the put-back of an
    /// element. A single server has only this worker.
    pub(crate) fn start_final_save(&self) {
        if FinalSave::is_requested(self.shared.all()) && !self.has_pops() {
            FinalSave::start(self.shared.all());
        }
    }

    /// Whether the client is in a blocking command.
    pub(crate) fn client_is_waiting(&self, id: ClientId) -> bool {
        self.clients.get(id.0).is_some_and(|client| client.session.is_blocked())
    }

    /// Records the length of each link's output. Bundles are written there during decoding, but the hub's requests to
    /// track their keys must precede them.
    #[inline(never)]
    pub(super) fn record_output_ends(&mut self) {
        let links = self.links_with_output().into_iter();
        self.output_ends =
            Some(links.filter_map(|link| Some((link, self.upstream.link_output(link)?.len()))).collect());
    }

    #[inline(never)]
    pub(super) fn record_author(&mut self, link: LinkId, request: u64, origin: Origin) {
        let client = match origin {
            Origin::Step(origin) => self.coordinator.client_of(origin.attempt),
            _ => command_of(origin, &self.gatherings).map(|(client, _)| client),
        };
        if let Some(client) =
            client.filter(|id| self.clients.get(*id).is_some_and(|client| client.session.is_no_loop()))
        {
            self.hub.record_author(link, request, client);
        }
    }

    fn hub(&mut self) -> (&mut Hub, ProxyHubClients<'_>) {
        let Self { hub, clients, touched, to_decode, .. } = self;
        (hub, ProxyHubClients { clients, touched, to_decode })
    }
}

#[cfg(test)]
mod tests;
