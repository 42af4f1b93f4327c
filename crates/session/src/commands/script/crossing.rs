//! Sends a script again as a distributed transaction after its partition has answered [`CROSSES_SLOTS`], in the client's order.
//!
//! A script that crosses slots has changed nothing, and so has the EXEC that contains it. The session stops decoding, waits for
//! all earlier commands, and hands the command to the host again under its ticket, with [`Slots::Many`].
//!
//! In a [batch](crate::batch) nothing was sent behind the script. Under the order `key`, a script that was [expected to
//! stay](crate::script_cache) may have been overtaken, and is then answered with TRYAGAIN instead.
//!
//! # Invariants
//! - A script is sent again only if no later command of its client has been executed, or can be before it.

use super::{Job, Request, first_key};
use crate::dispatch::distributed::can_distribute;
use crate::script_cache::ScriptUse;
use crate::session::Due;
use crate::{Args, Host, Mode, Session, Ticket};
use ringfort_lua::Sha;
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, CommandSpec};
use ringfort_ring::{ImpliedTags, unsharded_slot};
use ringfort_wire::script::CROSSES_SLOTS;

const OVERTAKEN: &str = "TRYAGAIN The script needs more than its slot, but later commands of the pipeline were already sent. \
    Nothing was changed; send it again, and later commands will wait for it";

/// A session's commands that have crossed slots and are not answered yet.
#[derive(Debug, Default)]
pub(crate) struct CrossSlotScripts {
    tickets: OrderedSet<Ticket>,
    /// The one that the host has again.
    sent: Option<Ticket>,
}

impl CrossSlotScripts {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }

    /// The ticket that the host has again, if any.
    pub(crate) fn sent(&self) -> Option<Ticket> {
        self.sent
    }
}

/// What a command means for an earlier script that crosses slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LaterCommand {
    /// The command needs no partition, or will be executed after the script.
    Harmless,
    /// The command is an unanswered script, which may cross slots too.
    Undecided,
    /// The command has been executed, or cannot be stopped.
    Overtakes,
}

/// Marks a command if it is a script that the host can run as a distributed transaction.
#[inline]
pub(crate) fn mark<'a>(spec: &CommandSpec, args: Args<'a>, host: &dyn Host) -> Args<'a> {
    let may_cross_slots =
        spec.command.is_script() && unsharded_slot(args.database).is_none() && can_distribute(host);
    Args { may_cross_slots, ..args }
}

/// Identifies what a script command runs. `version` is that of a function's library, and otherwise 0.
///
/// An implied tag does not count as a tag here. The script was not written for one slot, and crosses slots if a job id has braces.
#[inline]
pub(super) fn script_use(args: Args<'_>, version: u64, tags: &ImpliedTags) -> ScriptUse {
    // That a script crosses slots in a sharded database says nothing about its runs in an unsharded one.
    let version = if unsharded_slot(args.database).is_some() { !version } else { version };
    let is_tagged = !tags.is_sharded() || first_key(args).is_some_and(|key| key.contains(&b'{'));
    ScriptUse::new(args.get(1), version, is_tagged)
}

impl Session {
    /// Answers a command whose partition has replied [`CROSSES_SLOTS`]. `body` is the command as the host has
    /// [encoded](crate::ClientCommand::encode) it, because the session keeps no copy of a script that it has pipelined.
    #[cold]
    pub fn answer_cross_slot(&mut self, ticket: Ticket, body: &[u8]) {
        if !self.pending.contains_key(&ticket) && !self.replies.is_answered(ticket) {
            let spec = self.replies.asked(ticket).map(|asked| asked.spec);
            let Some(request) = spec.and_then(|spec| Request::decode(spec, body)) else {
                return self.answer_error(ticket, "ERR a node sent a malformed reply");
            };
            let script = script_use(request.args(), 0, &self.connection.tags);
            self.keep_job(ticket, Box::new(Job::run(request).observing(Some(script))));
        }
        self.answer(ticket, CROSSES_SLOTS);
    }

    /// Makes all workers await the script of a job that has crossed slots.
    pub(super) fn remember_cross_slot(&self, job: &Job) {
        let clients = &self.connection.clients;
        let Some(script) = job.script else { return };
        if !clients.scripts().pipelining.record_cross_slot(script) {
            return;
        }
        clients.all().remember_cross_slot(script);
        // Many clients send a script's text once, and then its SHA1.
        if matches!(job.request.spec.command, Command::Eval | Command::EvalRo) {
            clients.all().remember_cross_slot(script.renamed(&Sha::of(job.request.args().get(1)).hex()));
        }
    }

    /// Schedules a command that has crossed slots. The command must be in `pending`, with [`Slots::Many`].
    pub(crate) fn schedule_cross_slot(&mut self, ticket: Ticket) {
        self.cross_slot.tickets.insert(ticket);
        self.follow_cross_slot();
    }

    /// Sends or refuses the commands that have crossed slots, as far as the replies so far allow. Call it after every reply.
    #[inline]
    pub(crate) fn follow_cross_slot(&mut self) {
        if !self.cross_slot.is_empty() {
            self.resolve_cross_slot();
        }
    }

    #[cold]
    fn resolve_cross_slot(&mut self) {
        let CrossSlotScripts { tickets, sent } = &mut self.cross_slot;
        tickets.retain(|ticket| !self.replies.is_answered(*ticket));
        sent.take_if(|sent| tickets.first().is_none_or(|first| *first > *sent));
        let Some(&first) = tickets.first().filter(|_| sent.is_none()) else { return };
        let mut is_undecided = false;
        for ticket in (first.0 + 1..=self.replies.last_ticket().0).rev().map(Ticket) {
            match self.later_command(ticket) {
                LaterCommand::Harmless => {}
                LaterCommand::Undecided => is_undecided = true,
                LaterCommand::Overtakes => return self.refuse_cross_slot_before(ticket),
            }
        }
        if !is_undecided && self.replies.is_next(first) {
            (self.cross_slot.sent, self.due) = (Some(first), Some(Due::Again(first)));
        }
    }

    fn later_command(&self, ticket: Ticket) -> LaterCommand {
        match (self.replies.asked(ticket), self.hub_ops.queued(ticket)) {
            (None, _) => LaterCommand::Harmless,
            _ if self.cross_slot.tickets.contains(&ticket) || self.batch.is_unsent(ticket) => {
                LaterCommand::Harmless
            }
            (_, Some(hub_op)) if hub_op.is_script_reply() => LaterCommand::Overtakes,
            // A hub operation starts only when all earlier commands are answered.
            (_, Some(_)) => LaterCommand::Harmless,
            (Some(asked), None) if asked.spec.command.is_script() && !self.replies.is_answered(ticket) => {
                LaterCommand::Undecided
            }
            _ => LaterCommand::Overtakes,
        }
    }

    fn refuse_cross_slot_before(&mut self, overtaking: Ticket) {
        // Remove the tickets first, because each answer comes back to `resolve_cross_slot`.
        let later = self.cross_slot.tickets.split_off(&overtaking);
        for ticket in core::mem::replace(&mut self.cross_slot.tickets, later) {
            self.answer_error(ticket, OVERTAKEN);
        }
    }

    /// Whether an unanswered command may still cross slots. A later command must then take a ticket, by which the session notices
    /// that it has overtaken that command.
    #[inline]
    pub fn may_cross_slots(&self) -> bool {
        let is_script =
            |ticket| self.replies.asked(ticket).is_some_and(|asked| asked.spec.command.is_script());
        let first = self.replies.first_ticket().0;
        !self.pending.is_empty()
            || (first..first + self.replies.unanswered() as u64).map(Ticket).any(is_script)
    }

    /// Whether a script is in flight that the session would have to send again if it crosses slots, and whose writes would
    /// otherwise be lost.
    pub(crate) fn has_pipelined_script(&self) -> bool {
        let is_write_script = |ticket| {
            let asked = self.replies.asked(ticket).filter(|_| !self.replies.is_answered(ticket));
            asked.is_some_and(|asked| asked.spec.is_write && asked.spec.command.is_script())
        };
        let first = self.replies.first_ticket().0;
        self.mode == Mode::Proxy
            && (first..first + self.replies.unanswered() as u64).map(Ticket).any(is_write_script)
    }
}
