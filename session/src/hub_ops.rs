//! Commands that a session leaves to its [hub](crate::hub).
//!
//! A deed begins when the commands before it are answered: `SET k v` and `PUBLISH ch k` must not tell of `k` before it is
//! written. Publications do not wait for each other. Behind any other deed nothing is decoded until it is answered.

use crate::commands::pubsub::{self, Message, Query};
use crate::multi::transaction::{Step, Transaction};
use crate::replies::CommandInfo;
use crate::session::{Due, Pending};
use crate::{Args, Session, Ticket};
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

#[derive(Debug, Default)]
pub(crate) struct HubOps {
    queue: VecDeque<(Ticket, HubOp)>,
    /// The commands before this ticket are answered, or are publications that have begun.
    passed: u64,
    /// Memory of the names in deeds, which counts among what the session executes until all are answered.
    name_bytes: usize,
    /// Whether RESET has ended the subscriptions, and the hub does not know yet.
    is_reset: bool,
}

impl Session {
    /// Whether the hub has to [attend](crate::hub::Hub::schedule) to it.
    #[inline]
    pub fn has_hub_ops(&self) -> bool {
        !self.hub_ops.queue.is_empty() || self.hub_ops.is_reset || self.has_tracked()
    }

    /// Leaves the command that starts at `start` to the hub.
    pub(crate) fn defer(&mut self, spec: &'static CommandSpec, start: usize) {
        let hub_op = pubsub::hub_op(spec, Args::new(&self.decoder, &self.input[start..], 0));
        // Confirmations are pushes, which CLIENT REPLY does not drop.
        self.is_silent &= !pubsub::is_subscription(spec);
        let ticket = self.expect(spec, start);
        self.add_hub_op(ticket, hub_op);
    }

    pub(crate) fn add_hub_op(&mut self, ticket: Ticket, hub_op: HubOp) {
        if let HubOp::Publish(message) = &hub_op {
            self.executing_bytes += message.held_bytes();
        }
        if let HubOp::Subscribe(_, names)
        | HubOp::Unsubscribe(_, names)
        | HubOp::Query(Query::Subscribers(_, names)) = &hub_op
        {
            let bytes: usize = names.iter().map(|name| size_of_val(name) + name.len()).sum();
            self.hub_ops.name_bytes += bytes;
            self.executing_bytes += bytes;
        }
        if !matches!(hub_op, HubOp::Publish(_)) || PUBLISHING_BYTES_MAX <= self.executing_bytes {
            self.awaited = Some(ticket);
        }
        self.hub_ops.queue.push_back((ticket, hub_op));
    }

    /// Replies come in any order; their publications leave in that of the commands.
    pub(crate) fn add_carried(&mut self, ticket: Ticket, wrapped: &[u8]) {
        let at = self.hub_ops.queue.partition_point(|(earlier, _)| *earlier < ticket);
        self.hub_ops.queue.insert(at, (ticket, HubOp::Carried(wrapped.to_vec())));
        self.executing_bytes += wrapped.len();
        self.count_held();
    }

    /// Answers an EXEC whose reply lacks those of its deeds, each of which belongs at an offset. They get tickets of their
    /// own: nothing was decoded behind the EXEC, so the pieces follow each other.
    pub(crate) fn answer_around(
        &mut self,
        exec: Ticket,
        reply: &[u8],
        hub_ops: &[(usize, &'static CommandSpec, &[u8])],
    ) {
        let is_silent = self.replies.asked(exec).is_none_or(|asked| asked.is_silent);
        let end_before = |i: usize| hub_ops.get(i).map_or(reply.len(), |(offset, ..)| *offset);
        self.answer(exec, &reply[..end_before(0)]);
        for (i, &(offset, spec, whole)) in hub_ops.iter().enumerate() {
            let mut decoder = CommandDecoder::new(Limits::default());
            decoder.decode(whole).expect("it was decoded before");
            let args = Args::new(&decoder, whole, 0);
            let asked = self.connection.record_command(spec, whole, args, &mut self.recent_args);
            let is_dropped = is_silent && !pubsub::is_subscription(spec);
            let ticket = self.replies.expect_one(CommandInfo { is_silent: is_dropped, ..asked });
            self.add_hub_op(ticket, pubsub::hub_op(spec, args));
            self.hold_pushes(ticket);
            if !is_silent {
                self.replies.write_raw(|out| out.extend_from_slice(&reply[offset..end_before(i + 1)]));
            }
        }
    }

    /// The next deed that may begin.
    pub(crate) fn take_hub_op(&mut self) -> Option<(Ticket, HubOp)> {
        let HubOps { queue, passed, .. } = &mut self.hub_ops;
        let ((ticket, hub_op), first) = (queue.front()?, self.replies.first_ticket());
        if hub_op.publishes() {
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
        if let HubOp::Carried(wrapped) = hub_op {
            self.executing_bytes -= wrapped.len();
        }
        queue.pop_front()
    }

    /// The hub is about to answer a command.
    pub(crate) fn end_hub_op(&mut self, ticket: Ticket) {
        if self.awaited == Some(ticket) {
            self.executing_bytes -= core::mem::take(&mut self.hub_ops.name_bytes);
        }
    }

    /// The hub is done with a message of this client.
    pub(crate) fn published(&mut self, message: &Message) {
        self.executing_bytes -= message.held_bytes();
    }

    pub(crate) fn reset_subscriptions(&mut self) {
        self.hub_ops.is_reset |= self.is_subscriber();
        self.set_subscriptions([0; 3]);
    }

    pub(crate) fn take_reset(&mut self) -> bool {
        core::mem::take(&mut self.hub_ops.is_reset)
    }

    /// The client is gone. Returns whether publications still wait for writes of it, which are executed all the same.
    pub(crate) fn abandon(&mut self) -> bool {
        self.is_disconnected = true;
        let publishes = |multi: &Transaction| {
            multi
                .steps
                .iter()
                .any(|(spec, step)| matches!(step, Step::Connection(_)) && pubsub::is_publication(spec))
        };
        self.hub_ops.queue.iter().any(|(_, hub_op)| hub_op.publishes())
            || matches!(&self.due, Some(Due::Finish(_, multi, _)) if publishes(multi))
            || self
                .pending
                .values()
                .any(|pending| matches!(pending, Pending::Exec(multi) if publishes(multi)))
    }

    pub(crate) fn free_hub_ops(&mut self) {
        self.hub_ops.queue.shrink_to_fit();
    }
}
