//! MULTI, EXEC, DISCARD and UNWATCH in a session.
//!
//! Commands are queued in the session. EXEC hands all that have keys to the host as one [`ClientCommand`]. If they span
//! several slots, which only a proxy allows, it has [`Slots::Many`]. The other commands (PING, PUBLISH, ...) run only after
//! the host has replied, because a changed watched key cancels them too. Until then the session decodes nothing.

mod evaluated;
pub(crate) mod queued;
mod rights;
pub(crate) mod state;
pub(crate) mod transaction;
pub(crate) mod watched;

pub use queued::{OwnedCommand, QueuedCommands};

use crate::clients::hot_keys::Sample;
use crate::commands::pubsub;
use crate::commands::script::{self, Request};
use crate::dispatch::{Dispatch, cross_slot, slots_of};
use crate::replies::recent_args;
use crate::session::charges::Answered;
use crate::session::hub_ops::QueuedHubOp;
use crate::session::{Due, Pending};
use crate::stats::Times;
use crate::{Answer, Args, ClientCommand, Host, Mode, Session, Slots, Ticket, connection};
use ringfort_resp::{
    Command, CommandDecoder, CommandSpec, DISCARDED, ErrorClass, Limits, ReplyWriter, Scope, reply,
};
use ringfort_wire::carried::reports::Publishes;
use ringfort_wire::request::CommandBody;
use transaction::{Step, Transaction};

const OK: &[u8] = b"+OK\r\n";
const NO_REPLY: &[u8] = b"-ERR no reply\r\n";
const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";

/// Whether a command is queued inside MULTI rather than executed at once.
pub(crate) fn is_queued(spec: &CommandSpec) -> bool {
    use Command::{Discard, Exec, Multi, Quit, Reset, Watch};
    !matches!(spec.command, Multi | Exec | Discard | Watch | Quit | Reset)
}

/// The error of an EXEC that is refused with `error`.
fn aborted(error: &str) -> String {
    format!("{DISCARDED}{}", error.strip_prefix("ERR ").unwrap_or(error))
}

impl Session {
    /// Executes the MULTI, EXEC, DISCARD or UNWATCH at `start`. Returns a ticket if an EXEC must go to the host.
    pub(crate) fn transact(
        &mut self,
        spec: &'static CommandSpec,
        start: usize,
        host: &dyn Host,
    ) -> Option<Ticket> {
        let reply: &[u8] = match (spec.command, self.multi.is_open()) {
            (Command::Exec, true) => return self.exec(start, host),
            (Command::Exec, false) => b"-ERR EXEC without MULTI\r\n",
            (Command::Discard, false) => b"-ERR DISCARD without MULTI\r\n",
            (Command::Multi, true) => b"-ERR MULTI calls can not be nested\r\n",
            (Command::Multi, false) => {
                self.multi.begin(&self.connection, host);
                OK
            }
            // DISCARD inside a transaction, or UNWATCH outside one. Inside one, UNWATCH is queued.
            _ => {
                self.multi.end(&self.connection.record);
                OK
            }
        };
        self.answer_at_once(spec, start, reply);
        None
    }

    /// Whether the client watches a key.
    #[inline]
    pub fn is_watching(&self) -> bool {
        self.multi.is_watching()
    }

    /// Answers a command with an error without executing it. An open transaction will then abort at EXEC.
    pub(crate) fn reject(&mut self, spec: Option<&'static CommandSpec>, error: &str) {
        // As in Redis, a rejected EXEC ends the transaction at once.
        if spec.is_some_and(|spec| spec.command == Command::Exec) {
            self.multi.end(&self.connection.record);
            return self.refuse(spec, &aborted(error));
        }
        if let Some(multi) = self.multi.transaction_mut() {
            multi.is_aborted = true;
        }
        self.refuse(spec, error);
    }

    /// Queues the command that starts at `start`.
    pub(crate) fn queue(
        &mut self,
        spec: &'static CommandSpec,
        dispatch: Dispatch,
        start: usize,
        host: &dyn Host,
    ) {
        let Some(multi) = self.multi.transaction_mut() else { return };
        let (whole, args) = self.input.command(start, multi.database);
        let protocol = self.connection.protocol();
        // Format the MONITOR line now, while the arguments are at hand.
        let line = self.connection.monitor_line(spec, args);
        let is_monitored = line.is_some() && spec.command.is_script();
        let wants_report = spec.command.is_script()
            && self.connection.tracks_script(Ticket(self.replies.last_ticket().0.wrapping_add(1)));
        let args = Args { is_monitored, wants_report, ..script::mark(spec, args, host) };
        let args = self.flush.attach(spec, args);
        multi.calls_functions |= spec.command.is_function_call();
        let is_about_replies =
            matches!(spec.command, Command::Hello | Command::Monitor) || spec.name == "client|reply";
        let mut queued = match dispatch {
            // Without a map it is not known whether this client needs a password.
            _ if host.map().is_none() => Err(crate::session::NO_MAP.to_owned()),
            // The client gets QUEUED now, and the error as an element of EXEC's reply.
            Dispatch::Fails(_, error) => {
                multi.push_own(spec, Step::Failure(error.as_str().into()), error.len())
            }
            Dispatch::MetaRequest(..) | Dispatch::Reply(..) => Err(NOT_ALLOWED.to_owned()),
            _ if spec.command == Command::SSubscribe => {
                let error = "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client";
                multi.push_own(spec, Step::Failure(error.into()), error.len())
            }
            _ if spec.name == "script|load" => {
                multi.push_own(spec, Step::Loaded(NO_REPLY.into()), whole.len())
            }
            Dispatch::Host(..)
                if matches!(
                    spec.command,
                    Command::Script | Command::Function | Command::Follow | Command::Ringfort
                ) =>
            {
                Err(NOT_ALLOWED.to_owned())
            }
            // The other commands would run whether or not the lock was granted.
            _ if spec.command == Command::LockAcquire => Err(NOT_ALLOWED.to_owned()),
            // EXEC cannot wait for other processes.
            _ if matches!(spec.name, "ringfort|top" | "ringfort|disconnect") => Err(NOT_ALLOWED.to_owned()),
            _ if self.connection.controls_other_ports(self.mode, spec, host) => Err(NOT_ALLOWED.to_owned()),
            _ if is_about_replies => Err(NOT_ALLOWED.to_owned()),
            // Reads queued after CLIENT TRACKING ON would not be tracked.
            _ if crate::commands::tracking::is_start(spec, args) => Err(NOT_ALLOWED.to_owned()),
            _ if matches!(spec.command, Command::SlotCount | Command::SlotKeys) => {
                Err(NOT_ALLOWED.to_owned())
            }
            // The commands queued after SELECT are encoded with the new database. The connection itself switches only
            // at EXEC.
            _ if spec.command == Command::Select => match connection::database_of(args.get(1), host) {
                Ok(database) => {
                    multi.database = database;
                    multi.push_own(spec, Step::Connection(whole.into()), whole.len())
                }
                Err(error) => multi.push_own(spec, Step::Failure(error.into()), error.len()),
            },
            _ if spec.scope == Scope::Connection => {
                multi.push_own(spec, Step::Connection(whole.into()), whole.len())
            }
            _ if matches!(spec.scope, Scope::AllPartitions | Scope::Cursor)
                && slots_of(spec, args, &self.connection.tags) == Slots::None =>
            {
                match multi.can_be_distributed() {
                    true => multi.push_for_all_slots(spec, protocol, args, &self.connection.tags),
                    false => Err(cross_slot::of_all_slots(spec)),
                }
            }
            Dispatch::Host(_, Slots::Many) if matches!(spec.command, Command::Sort | Command::SortRo) => {
                multi.push_for_all_slots(spec, protocol, args, &self.connection.tags)
            }
            Dispatch::Host(_, slots) if spec.command.is_function_call() => multi.push(
                spec,
                slots,
                protocol,
                Request::call(spec, slots, args, host).args(),
                &self.connection.tags,
            ),
            Dispatch::Host(_, slots) => multi.push(spec, slots, protocol, args, &self.connection.tags),
            // Keys in several slots that the host cannot use together: `push` fails, with an error that names two of them.
            _ => multi.push(spec, Slots::Many, protocol, args, &self.connection.tags),
        };
        // The line counts towards the transaction's size.
        if let (Ok(()), Some(line)) = (&queued, line) {
            queued = multi.reserve(line.len()).map(|()| multi.shown.push((multi.steps.len() - 1, line)));
        }
        self.answer_queued(spec, queued);
    }

    /// Replies QUEUED, or rejects the command with the error in `queued`.
    pub(crate) fn answer_queued(&mut self, spec: &'static CommandSpec, queued: Result<(), String>) {
        match queued {
            Ok(()) if self.is_silent => {}
            Ok(()) => self.replies.write_raw(|out| out.extend_from_slice(b"+QUEUED\r\n")),
            Err(error) => self.reject(Some(spec), &error),
        }
        self.multi.record_queued(&self.connection.record);
    }

    /// Ends the open transaction. Returns EXEC's ticket if a partition must execute it.
    fn exec(&mut self, start: usize, host: &dyn Host) -> Option<Ticket> {
        // EXEC clears the watched keys whatever its outcome.
        let (multi, watched) = self.multi.end(&self.connection.record);
        let mut multi = multi?;
        let ticket = self.expect(multi.spec(), start);
        if multi.returns_data {
            self.replies.expect_data();
        }
        if multi.calls_functions {
            multi.set_functions_version(host.map().map_or(0, |map| map.functions().version));
        }
        let restricted = match self.connection.rights.as_deref().filter(|_| !multi.is_aborted) {
            Some(rights) => self.connection.restrict(&mut multi, rights).map_err(|why| aborted(&why)),
            None => Ok(()),
        };
        match restricted
            .and_then(|()| multi.seal(&watched, host.map().map(|map| map.partitions), &self.connection.tags))
        {
            _ if multi.is_aborted => {
                self.answer_error(ticket, "EXECABORT Transaction discarded because of previous errors.");
            }
            Err(error) => self.answer_error(ticket, &error),
            // A WATCH failed, so nothing guarantees that its keys are unchanged. Reply as if one had changed.
            Ok(_) if watched.is_blind => {
                let mut nil = Vec::new();
                ReplyWriter::new(&mut nil, self.protocol()).null_array();
                self.answer(ticket, &nil);
            }
            // No command or watched key needs a partition.
            Ok(false) => self.finish_exec(ticket, &multi, b"*0\r\n", host),
            Ok(true) => {
                let ask_slot =
                    multi.first_key().and_then(|key| self.connection.ask_slot_of_key(self.mode, key));
                self.replies.set_last_ask_slot(ask_slot);
                // The connection's own commands run when the reply arrives, and later commands must see their effects.
                // Held MONITOR lines are shown then too, and later lines must follow them.
                if multi.is_mixed || multi.has_monitored_scripts {
                    self.awaited.begin(ticket);
                }
                // No command may overtake a distributed transaction, which is not sent as one request. A script may turn out
                // to need one.
                if multi.slots() == Slots::Many || self.mode == Mode::Proxy && multi.has_scripts() {
                    self.batch.require();
                }
                if multi.is_mixed && multi.spec().is_write {
                    multi.publishes = Publishes::of_messages(multi.publications()).filter(|publishes| {
                        host.map().is_some_and(|map| publishes.is_sequenced(map.rules()))
                    });
                }
                if multi.may_script_publish {
                    self.publishers.add(ticket, multi.slots());
                }
                self.executing_bytes += multi.held_bytes;
                self.pending.insert(ticket, Pending::Exec(multi));
                return Some(ticket);
            }
        }
        if multi.has_monitored_scripts {
            self.connection.show_transaction(&mut multi, b"");
        }
        None
    }

    /// Builds the host's command for a pending EXEC.
    pub(crate) fn exec_command(&self, ticket: Ticket) -> Option<ClientCommand<'_>> {
        let Pending::Exec(multi) = self.pending.get(&ticket)? else { return None };
        let command = self.client_command(ticket, multi.spec(), multi.slots(), multi.args());
        // The watched keys are no longer in `self.multi`, but must still be checked at the leader.
        let is_readonly = command.is_readonly && !multi.has_watched_keys() && !multi.has_fence();
        Some(ClientCommand { is_readonly, ..command })
    }

    /// The transaction of an EXEC that the host has yet to answer.
    pub(crate) fn pending_exec(&mut self, ticket: Ticket) -> Option<&mut Transaction> {
        if let Pending::Exec(multi) = self.pending.get_mut(&ticket)? { Some(multi) } else { None }
    }

    /// Handles the partition's reply to EXEC.
    pub(crate) fn answer_exec(&mut self, ticket: Ticket, mut multi: Box<Transaction>, answer: Answer<'_>) {
        self.executing_bytes -= multi.held_bytes;
        let without_lists = multi
            .has_monitored_scripts
            .then(|| self.connection.show_transaction(&mut multi, &answer.bytes()));
        let answer = without_lists.as_deref().map_or(answer, Answer::Copied);
        let bytes = answer.bytes();
        // Anything but an array is an error or an abort, and the connection's own commands are then dropped too.
        if let Some(replies) = reply::array_elements(&bytes) {
            self.count_executed(ticket, &multi, &replies);
            if multi.is_mixed {
                // The remaining commands need the host, which is only available in `next`.
                self.due = Some(Due::Finish(ticket, multi, bytes.into_owned()));
                return;
            }
        } else if ErrorClass::of(&bytes) == Some(ErrorClass::OutcomeUnknown) {
            self.record_unknown_exec(ticket, &multi);
        }
        self.answer_with(ticket, answer);
    }

    /// Records the commands that the partition executed in the statistics and the slow log. Each has the latency of
    /// the whole EXEC, and is charged a part of it.
    fn count_executed(&mut self, ticket: Ticket, multi: &Transaction, replies: &[&[u8]]) {
        let (asked, is_next) = (self.replies.asked(ticket), self.replies.is_next(ticket));
        let latency_us =
            asked.map_or(0, |asked| self.connection.clients.now_us().saturating_sub(asked.at_us));
        let specs = multi.steps.iter().filter(|(_, step)| matches!(step, Step::Partition));
        for (position, (((spec, _), reply), command)) in specs.zip(replies).zip(multi.commands()).enumerate()
        {
            let (within, is_oldest) = (Some((multi, position)), is_next && position == 0);
            let others = self.replies.unanswered() + replies.len() - position - 1;
            let us = asked
                .as_ref()
                .map_or(0, |asked| self.charge(Answered { ticket, asked, within, is_oldest, others }));
            let clients = &self.connection.clients;
            self.connection.count(spec, Times { latency_us, charged_us: us }, reply.strip_prefix(b"-"));
            self.notice_flush(reply.strip_prefix(b"-"));
            if spec.scope == Scope::AllPartitions
                && *reply == OK
                && let Some(event) = self.queued_flush(ticket, command)
            {
                event.record();
            }
            let shown = || {
                let mut args = CommandBody::decode(command).and_then(|body| body.args()).unwrap_or_default();
                // A function call carries an extra last argument that the client did not send.
                args.truncate(args.len().saturating_sub(spec.command.is_function_call().into()));
                args.insert(0, spec.command.spec().name.as_bytes());
                recent_args::as_shown(args.into_iter())
            };
            if clients.is_slow(us) {
                self.connection.log_slow(us, shown);
            }
            if clients.is_sample_due() {
                clients.sample(|| {
                    let keys = recent_args::keys(spec, &shown()).map(<[u8]>::to_vec).collect();
                    Sample::new(&self.connection, keys, us, command.len() + reply.len())
                });
            }
        }
    }

    /// Executes the connection's own commands of a transaction, and merges their replies with the partition's in queue
    /// order.
    pub(crate) fn finish_exec(
        &mut self,
        ticket: Ticket,
        multi: &Transaction,
        answer: &[u8],
        host: &dyn Host,
    ) {
        let mut replies = reply::array_elements(answer).unwrap_or_default().into_iter();
        let (mut out, mut decoder, protocol) =
            (Vec::new(), CommandDecoder::new(Limits::default()), self.protocol());
        ReplyWriter::new(&mut out, protocol).array(multi.steps.len());
        let (mut hub_ops, mut messages, mut place) = (Vec::new(), multi.script_messages.iter().peekable(), 0);
        for (spec, step) in &multi.steps {
            match step {
                // A reply this large ends the session anyway, so stop building it.
                _ if crate::OUTPUT_BYTES_MAX < out.len() => break,
                // A script's reply waits for its messages.
                Step::Partition => {
                    while let Some((_, spec, whole)) = messages.next_if(|(of_script, ..)| *of_script <= place)
                    {
                        hub_ops.push(QueuedHubOp { offset: out.len(), spec, whole, is_of_script: true });
                    }
                    place += 1;
                    out.extend_from_slice(replies.next().unwrap_or(NO_REPLY));
                }
                Step::Failure(error) => {
                    ReplyWriter::new(&mut out, protocol).error(error);
                    self.connection.count(spec, Times::NONE, Some(error.as_bytes()));
                }
                Step::Loaded(reply) => {
                    out.extend_from_slice(reply);
                    self.connection.count(spec, Times::NONE, reply.strip_prefix(b"-"));
                }
                // The hub answers later. Remember the offset at which its reply belongs.
                Step::Connection(whole) if pubsub::is_hub_op(spec) => {
                    hub_ops.push(QueuedHubOp { offset: out.len(), spec, whole, is_of_script: false })
                }
                Step::Connection(whole) => {
                    decoder.decode(whole).expect("it was decoded before");
                    self.connection.execute(spec, Args::new(&decoder, whole, 0), host, &mut out);
                }
            }
        }
        self.answer_around(ticket, &out, &hub_ops, multi.sequence_counter.clone());
        self.hub_op_done();
        if self.connection.is_killed() {
            self.close();
        }
    }
}
