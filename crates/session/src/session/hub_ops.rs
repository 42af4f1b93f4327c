//! Commands that a session leaves to its [hub](crate::hub).
//!
//! A hub operation starts only when the commands before it are answered: after `SET k v`, `PUBLISH ch k` must not
//! announce `k` before it is written. Publications do not wait for each other. After any other hub operation, nothing
//! is decoded until it is answered.

use super::awaited::Awaited;
use crate::commands::pubsub::{self, Message, Query, SequenceCounter};
use crate::multi::transaction::Transaction;
use crate::replies::{CommandInfo, ReplyQueue};
use crate::session::{Due, NO_MAP, Pending};
use crate::{Args, Host, Session, Ticket};
use ringfort_resp::{CommandDecoder, CommandSpec, Limits};
use ringfort_wire::hub::Topic;
use std::collections::VecDeque;

/// Bytes of a client's unanswered publications at which nothing more is decoded.
const PUBLISHING_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) enum HubOp {
    Wait(Box<crate::commands::blocking::Wait>),
    Publish(Message),
    Track(crate::commands::tracking::TrackingOptions),
    Subscribe(Topic, Vec<Vec<u8>>),
    Unsubscribe(Topic, Vec<Vec<u8>>),
    Query(Query),
    /// A script's reply that [carries](ringfort_wire::carried) publications.
    Carried(Vec<u8>),
}

impl HubOp {
    fn publishes(&self) -> bool {
        matches!(self, Self::Publish(_) | Self::Carried(_))
    }
}

/// A command of a transaction that its hub executes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueuedHubOp<'a> {
    /// Where its reply belongs in that of the EXEC.
    pub(crate) offset: usize,
    pub(crate) spec: &'static CommandSpec,
    /// The command as a client sends it.
    pub(crate) whole: &'a [u8],
    /// Whether it is the message of a script, which has no reply.
    pub(crate) is_of_script: bool,
}

#[derive(Debug, Default)]
pub(crate) struct HubOps {
    queue: VecDeque<(Ticket, HubOp)>,
    /// Every command before this ticket is answered, or is a publication that has started.
    passed: u64,
    /// The PUBLISH or SPUBLISH that started last.
    last_publication: Option<Ticket>,
    /// Bytes of the names in hub operations. They count towards `Session::executing_bytes` until all operations are
    /// answered.
    name_bytes: usize,
    /// Whether RESET has ended the subscriptions, and the hub does not know yet.
    is_reset: bool,
    /// Whether the user has changed, and the hub has not checked the subscriptions yet.
    pub(crate) has_new_rights: bool,
}

impl HubOps {
    /// The hub operation of a ticket, if it has not started.
    pub(crate) fn queued(&self, ticket: Ticket) -> Option<&HubOp> {
        let queue = &self.queue;
        queue.binary_search_by_key(&ticket, |(queued, _)| *queued).ok().map(|i| &queue[i].1)
    }

    /// Stops decoding until the PUBLISH or SPUBLISH that started last is answered, and returns its ticket. A message may
    /// then wait for that answer, because no RESET or HELLO can come in between.
    ///
    /// Returns `None` if it is answered, or if decoding already waits for a command that may be answered first.
    #[inline]
    pub(crate) fn await_publication(&self, replies: &ReplyQueue, awaited: &mut Awaited) -> Option<Ticket> {
        let ticket = self.last_publication.filter(|ticket| !replies.is_answered(*ticket))?;
        match awaited.ticket() {
            Some(later) if ticket < later => {
                self.queue.back().is_some_and(|(queued, _)| *queued == later).then_some(ticket)
            }
            _ => {
                awaited.begin(ticket);
                Some(ticket)
            }
        }
    }

    pub(crate) fn take_reset(&mut self) -> bool {
        core::mem::take(&mut self.is_reset)
    }

    pub(super) fn free_buffer(&mut self) {
        self.queue.shrink_to_fit();
    }
}

impl Session {
    /// Whether the session must be [scheduled](crate::hub::Hub::schedule) at the hub.
    #[inline]
    pub fn has_hub_ops(&self) -> bool {
        !self.hub_ops.queue.is_empty()
            || self.hub_ops.is_reset
            || self.hub_ops.has_new_rights
            || self.has_tracked()
    }

    /// Leaves the command that starts at `start` to the hub.
    pub(crate) fn defer(&mut self, spec: &'static CommandSpec, start: usize) {
        let hub_op = pubsub::hub_op(spec, self.input.args(start, 0));
        // Confirmations are pushes, which CLIENT REPLY does not drop.
        self.is_silent &= !pubsub::is_subscription(spec);
        let ticket = self.expect(spec, start);
        self.add_hub_op(ticket, hub_op);
    }

    pub(crate) fn add_hub_op(&mut self, ticket: Ticket, hub_op: HubOp) {
        if let HubOp::Publish(message) = &hub_op {
            self.executing_bytes += message.held_bytes();
            self.replies.writes += 1;
            self.batch.note_publication();
        }
        if let HubOp::Subscribe(_, names)
        | HubOp::Unsubscribe(_, names)
        | HubOp::Query(Query::Subscribers(_, names)) = &hub_op
        {
            let bytes: usize = names.iter().map(|name| size_of_val(name) + name.len()).sum();
            self.hub_ops.name_bytes += bytes;
            self.executing_bytes += bytes;
        }
        // Publications are pipelined up to a limit. Any other operation stops decoding until it is answered.
        if !matches!(hub_op, HubOp::Publish(_)) || PUBLISHING_BYTES_MAX <= self.executing_bytes {
            self.awaited.begin(ticket);
        }
        self.hub_ops.queue.push_back((ticket, hub_op));
    }

    /// Answers the publications behind `ticket` that have not started with a `refusal`.
    pub(crate) fn refuse_publications_behind(&mut self, ticket: Ticket, refusal: &[u8]) {
        for (later, hub_op) in core::mem::take(&mut self.hub_ops.queue) {
            match hub_op {
                HubOp::Publish(message) if later > ticket => {
                    self.published(&message);
                    self.answer(later, refusal);
                }
                _ => self.hub_ops.queue.push_back((later, hub_op)),
            }
        }
    }

    /// Queues the publications in a script's reply. Replies arrive in any order, so they are inserted by ticket to
    /// publish in command order.
    pub(crate) fn add_carried(&mut self, ticket: Ticket, wrapped: &[u8]) {
        let at = self.hub_ops.queue.partition_point(|(earlier, _)| *earlier < ticket);
        self.hub_ops.queue.insert(at, (ticket, HubOp::Carried(wrapped.to_vec())));
        self.executing_bytes += wrapped.len();
        self.count_held();
    }

    /// Answers an EXEC whose `reply` lacks the replies of its hub operations, each of which belongs at an offset.
    ///
    /// Each operation gets a ticket of its own. Nothing was decoded after the EXEC, so the pieces are consecutive in
    /// the output.
    pub(crate) fn answer_around(
        &mut self,
        exec: Ticket,
        reply: &[u8],
        hub_ops: &[QueuedHubOp<'_>],
        mut sequence_counter: SequenceCounter,
    ) {
        let is_silent = self.replies.asked(exec).is_none_or(|asked| asked.is_silent);
        let end_before = |i: usize| hub_ops.get(i).map_or(reply.len(), |hub_op| hub_op.offset);
        self.answer(exec, &reply[..end_before(0)]);
        for (i, &QueuedHubOp { offset, spec, whole, is_of_script }) in hub_ops.iter().enumerate() {
            let mut decoder = CommandDecoder::new(Limits::default());
            decoder.decode(whole).expect("it was decoded before");
            let args = Args::new(&decoder, whole, 0);
            let asked = self.connection.record_command(spec, whole, args, &mut self.recent_args);
            let is_dropped = is_of_script || is_silent && !pubsub::is_subscription(spec);
            let ticket = self.replies.expect_one(CommandInfo { is_silent: is_dropped, ..asked });
            let mut hub_op = pubsub::hub_op(spec, args);
            if let HubOp::Publish(message) = &mut hub_op {
                sequence_counter.sequence_number(message);
            }
            self.add_hub_op(ticket, hub_op);
            self.delay_pushes(ticket);
            if !is_silent {
                self.replies.write_raw(|out| out.extend_from_slice(&reply[offset..end_before(i + 1)]));
            }
        }
    }

    /// Takes the next hub operation, if the commands before it allow it to start.
    pub(crate) fn take_hub_op(&mut self) -> Option<(Ticket, HubOp)> {
        let HubOps { queue, passed, last_publication, .. } = &mut self.hub_ops;
        let ((ticket, hub_op), first) = (queue.front()?, self.replies.first_ticket());
        if hub_op.publishes() {
            // Skip over answered commands. Earlier publications need only have started, and `passed` is already beyond
            // those.
            *passed = first.0.max(*passed);
            while *passed < ticket.0 && self.replies.is_answered(Ticket(*passed)) {
                *passed += 1;
            }
            if *passed < ticket.0 {
                return None;
            }
            *passed = ticket.0 + 1;
        } else if first < *ticket {
            return None;
        }
        match hub_op {
            HubOp::Carried(wrapped) => self.executing_bytes -= wrapped.len(),
            HubOp::Publish(_) => *last_publication = Some(*ticket),
            _ => {}
        }
        queue.pop_front()
    }

    /// Releases the accounting for names, just before the hub answers the awaited operation.
    pub(crate) fn end_hub_op(&mut self, ticket: Ticket) {
        if self.awaited.ticket() == Some(ticket) {
            self.executing_bytes -= core::mem::take(&mut self.hub_ops.name_bytes);
        }
    }

    /// Releases the accounting for a message that the hub has finished publishing.
    pub(crate) fn published(&mut self, message: &Message) {
        self.executing_bytes -= message.held_bytes();
    }

    pub(crate) fn reset_subscriptions(&mut self) {
        self.hub_ops.is_reset |= self.is_subscriber();
        self.set_subscriptions([0; 3]);
    }

    /// Marks the client as gone. Returns whether publications are still waiting for its writes, which are executed
    /// regardless.
    pub(crate) fn abandon(&mut self) -> bool {
        self.ending.disconnect();
        let publishes = |multi: &Transaction| multi.publications().next().is_some();
        self.hub_ops.queue.iter().any(|(_, hub_op)| hub_op.publishes())
            || matches!(&self.due, Some(Due::Finish(_, multi, _)) if publishes(multi))
            || self
                .pending
                .values()
                .any(|pending| matches!(pending, Pending::Exec(multi) if publishes(multi)))
    }

    /// Leaves the CLIENT TRACKING ON that starts at `start` to the hub.
    pub(crate) fn defer_tracking(&mut self, spec: &'static CommandSpec, start: usize, host: &dyn Host) {
        let options = match host.map() {
            None => Err(NO_MAP.to_owned()),
            Some(_) => self.connection.tracking_options(self.input.args(start, 0)),
        };
        match options.and_then(|options| options.check(self.connection.cache.options()).map(|()| options)) {
            Ok(options) => {
                let ticket = self.expect(spec, start);
                self.add_hub_op(ticket, HubOp::Track(options));
            }
            Err(error) => self.refuse(Some(spec), &error),
        }
    }
}
