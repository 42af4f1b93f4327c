//! Delivers a node's reply to the client, split command or transaction that waits for it.

use super::Proxy;
use crate::scan::ScanStep;
use crate::upstream::{BundledPart, Origin, Outcome, WithdrawnRead, is_of_bundle};
use bytes::Bytes;
use ringfort_resp::{Command, error_reply};
use ringfort_ring::PartitionId;
use ringfort_session::clients::ClientMemory;
use ringfort_session::hub::HUB_CLIENT;
use ringfort_session::link::{Failure, LinkId};
use ringfort_session::{Answer, Freshness, TOO_MANY_LARGE, Ticket};
use ringfort_wire::request::ReplyPart;
use ringfort_wire::working::Subject;
use ringfort_wire::{Reply, Status, Version, WireError};

/// The placeholder for a large reply that was discarded because no client needs it.
const UNWANTED: &[u8] = b"-ERR the client is gone\r\n";

impl Proxy {
    /// Handles a part of a large reply. Once the reply is complete, delivers it and returns its pieces. If no client
    /// needs the reply any more, asks the node not to send the rest.
    ///
    /// # Errors
    /// The part does not match the earlier parts. The caller should drop the link.
    pub fn link_part(
        &mut self,
        link: LinkId,
        part: &ReplyPart<'_>,
        now_us: u64,
    ) -> Result<Option<Vec<Bytes>>, WireError> {
        self.defer_large(link, part);
        if !self.upstream.has_parts_of(link, part.id)
            && let Some(origin) = self.upstream.try_of(link, part.id)
        {
            self.coordinator.note_large_answer(origin, part.whole_len as usize, now_us);
            self.follow_coordinator();
        }
        self.upstream.delay_large_replies(ClientMemory(self.shared.all()).delays_large_replies(now_us));
        let has_client = |origin| match origin {
            Origin::Whole { client, .. } => client == HUB_CLIENT || self.clients.get(client).is_some(),
            Origin::Part { gather, .. } => {
                self.gatherings.get(gather).is_some_and(|g| self.clients.get(g.client).is_some())
            }
            Origin::Step(origin) if origin.step == Command::Try => {
                self.coordinator.wants_answers_of(origin.attempt)
            }
            Origin::Step(_) | Origin::Accepted { .. } => true,
            Origin::Abandoned => false,
        };
        if !self.upstream.is_waited_for(part, has_client) {
            self.upstream.refuse_part(link, part);
            // Settle the request as `Done`: a write has been executed even though its reply is dropped.
            self.handle_large_reply(
                link,
                &Reply { id: part.id, status: Status::Done(UNWANTED) },
                None,
                now_us,
            );
            return Ok(None);
        }
        let whole = self.upstream.take_part(link, part)?;
        if let Some(pieces) = whole.as_deref() {
            // A session looks for errors only in whole replies, and would let later writes pass one in pieces.
            let skipped =
                pieces.first().and_then(|first| Version::split(first)).map_or(0, |_| Version::BYTES);
            let error = (pieces.iter().flatten().nth(skipped) == Some(&b'-')).then(|| pieces.concat());
            let reply = Reply { id: part.id, status: Status::Done(error.as_deref().unwrap_or_default()) };
            self.handle_large_reply(link, &reply, error.is_none().then_some(pieces), now_us);
        }
        Ok(whole)
    }

    /// Handles a reply from a link.
    pub fn link_reply(&mut self, link: LinkId, reply: &Reply<'_>, now_us: u64) {
        if is_of_bundle(reply) {
            return self.handle_bundle(link, reply, now_us);
        }
        match reply.status {
            Status::Done(bytes) if self.deferred.checks(bytes.len()) => {
                self.defer_without_room(link, reply.id, bytes.len())
            }
            Status::Refused(TOO_MANY_LARGE) => self.defer_refused(link, reply.id),
            _ => {}
        }
        self.handle_reply(link, reply, None, now_us);
    }

    #[inline(never)]
    fn handle_bundle(&mut self, link: LinkId, reply: &Reply<'_>, now_us: u64) {
        self.set_now(now_us);
        let (mut whole, partitions) = (None, self.upstream.partition_count());
        self.upstream.handle_bundle(link, reply, |BundledPart { gather, part, partition, body }, reply| {
            let origin = Origin::Part { gather, part };
            if self.deferred.checks(reply.len())
                && self.deferred.must_defer(origin, reply.len(), &self.clients, &self.gatherings)
            {
                let read = WithdrawnRead { partition, origin, body: body.to_vec() };
                self.deferred.add(read, &mut self.clients, &self.gatherings);
            } else if let Some(gathering) = self.gatherings.get_mut(gather)
                && let reply = self.heard.judge_part((partitions, partition), reply, gathering, &self.clients)
                && let Some(ScanStep::Reply(joined)) =
                    gathering.answer(part as usize, reply, &mut self.clients)
            {
                whole = Some((gather, joined));
            }
        });
        if let Some((gather, joined)) = whole {
            let mark = self.shared.slow_mark();
            self.answer_gathered(gather, &joined);
            if mark != self.shared.slow_mark() {
                // A bundle waits in no lane.
                self.shared.trace_on_link(mark, link, Subject::Turn, 0);
            }
        }
    }

    /// Calls [`Self::handle_reply`], which is inlined only for small replies.
    #[inline(never)]
    fn handle_large_reply(&mut self, link: LinkId, reply: &Reply<'_>, pieces: Option<&[Bytes]>, now_us: u64) {
        self.handle_reply(link, reply, pieces, now_us);
    }

    /// Handles the reply to a lane's request. For a large reply, `pieces` replaces the payload and is not copied.
    #[inline(always)]
    fn handle_reply(&mut self, link: LinkId, reply: &Reply<'_>, pieces: Option<&[Bytes]>, now_us: u64) {
        self.set_now(now_us);
        let (p, outcome) = self.upstream.handle_reply(link, reply);
        let bytes = match reply.status {
            Status::Done(bytes) | Status::Refused(bytes) => bytes,
            _ => &[],
        };
        match outcome {
            Outcome::Nothing => {}
            Outcome::Deliver(origin) => {
                if self.hub.has_trackers() {
                    self.record_author(link, reply.id, origin);
                }
                let mark = self.shared.slow_mark();
                let answer = match pieces {
                    None => Answer::Copied(bytes),
                    Some(pieces) => Answer::Shared(pieces.to_vec()),
                };
                self.deliver_judged(p, origin, answer);
                if mark != self.shared.slow_mark() {
                    self.trace_slow(mark, link, PartitionId(p), origin);
                }
            }
            Outcome::CrossesSlots(origin, body) => self.distribute(origin, body),
            Outcome::NeedsLog(origin) => {
                if let Origin::Whole { client, .. } = origin
                    && let Some(client) = self.clients.get_mut(client)
                {
                    client.session.note_needed_log();
                }
            }
            Outcome::DeliverAll(origins) => {
                origins.into_iter().for_each(|origin| self.deliver(origin, Answer::Copied(bytes)))
            }
            Outcome::Lost(origins) => {
                origins.into_iter().for_each(|origin| self.deliver_failure(p, origin, Failure::Unknown));
            }
        }
    }

    /// Adds to the slow log's new entries which request has answered them.
    #[cold]
    fn trace_slow(&self, mark: u64, link: LinkId, partition: PartitionId, origin: Origin) {
        // A step ends a transaction of many requests, whose time does not divide like that of one.
        if matches!(origin, Origin::Whole { .. } | Origin::Part { .. }) {
            let (sent_us, is_read) = self.upstream.last_answered;
            let subject = if is_read { Subject::Reads(partition) } else { Subject::Writes(partition) };
            self.shared.trace_on_link(mark, link, subject, sent_us);
        }
    }

    #[inline(always)]
    pub(super) fn deliver(&mut self, origin: Origin, reply: Answer<'_>) {
        match origin {
            Origin::Whole { client, ticket, .. } => self.answer(client, ticket, reply),
            Origin::Part { gather, part } => {
                self.deliver_part(gather, part as usize, &reply.bytes());
            }
            Origin::Step(origin) => self.answer_step(origin, Some(&reply.bytes())),
            Origin::Accepted { client } => self.confirm_accepted(client, &reply.bytes()),
            Origin::Abandoned => {}
        }
    }

    pub(super) fn deliver_failure(&mut self, p: u16, origin: Origin, failure: Failure) {
        if let Origin::Step(origin) = origin {
            return self.answer_step(origin, None);
        }
        self.deliver(origin, Answer::Copied(&error_reply(failure.text(p))));
    }

    #[inline]
    pub(super) fn answer(&mut self, id: u64, ticket: Ticket, reply: Answer<'_>) {
        self.answer_read(id, ticket, reply, Freshness::Quiet);
    }

    /// Answers any command. Only a read that has asked for its version can be other than quiet.
    pub(super) fn answer_read(&mut self, id: u64, ticket: Ticket, reply: Answer<'_>, freshness: Freshness) {
        // The reply also carries messages that a script published, which the hub has to send on.
        if reply.is_wrapped() {
            return self.publish_carried(id, ticket, &reply);
        }
        // No client has the id `HUB_CLIENT`, so the reply to a pop for a blocked client goes to the hub here.
        let Some(client) = self.clients.get_mut(id) else { return self.answer_hub(id, ticket, &reply) };
        let error = if let Answer::Copied(reply) = reply { reply.strip_prefix(b"-") } else { None };
        if client.session.takes_reply(ticket, freshness, error) {
            client.session.answer_with(ticket, reply);
        }
        client.reads.remove(ticket);
        // This may be the read that a held write waits for. If not, `decode` holds the write again.
        client.is_held = false;
        if !client.keeps_output || client.session.unanswered() == 0 || client.session.is_ordered() {
            self.send_output(id);
        }
        self.plan_decode(id);
    }
}
