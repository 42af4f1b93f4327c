//! Decodes a session's input, and hands each command to the part of the system that answers it.

use super::flush::TimedFlush;
use super::{Due, Handed, Host, Mode, Next, Pending, Session};
use crate::commands::memory::MemoryStats;
use crate::commands::{acl, auth, function, info, pubsub, tracking};
use crate::connection::order::is_harmless_in_batch;
use crate::dispatch::distributed::needs_order;
use crate::dispatch::{CROSSSLOT, Dispatch, classify};
use crate::divided::fits_a_request;
use crate::events::{Episode, Event, journal};
use crate::standalone::ServerCommand;
use crate::{Args, ClientCommand, Slots, Ticket, multi};
use core::ops::ControlFlow;
use ringfort_resp::{Command, CommandSpec, Scope, Status};
use ringfort_wire::settings::is_read_by_replicas;
use ringfort_wire::{FlushTime, MetaChange};

impl Session {
    /// Returns the next command for the host, after answering any earlier ones that the session handles itself.
    ///
    /// Returns `None` if more input is needed, if the session is at a limit ([`Session::wants_next`] says when to
    /// resume), if it is closing, or if a meta request is ready ([`Session::take_meta_request`]).
    #[inline]
    pub fn next(&mut self, host: &dyn Host) -> Option<ClientCommand<'_>> {
        let handed = match self.mode {
            Mode::Proxy => self.next_in_order(host),
            Mode::Node => self.next_decoded(host),
        };
        if handed.is_none() {
            self.update_held();
        }
        self.command_of(handed?)
    }

    /// Decodes commands until one needs the host, and reserves its ticket.
    #[inline(always)]
    pub(crate) fn next_decoded(&mut self, host: &dyn Host) -> Option<Handed> {
        let (mut spec, slots, may_cross_slots) = match self.next_for_host(host)? {
            Next::Decoded(spec, slots) => (spec, slots, false),
            Next::Script(spec, slots) => (spec, slots, true),
            Next::Exec(ticket) => return Some(Handed::Pending(ticket)),
            Next::Again(ticket) => return Some(Handed::Again(ticket)),
        };
        if self.divided.is_some() {
            return Some(self.hand_large(spec));
        }
        let ticket = self.expect(spec, self.input.last_start());
        if spec.scope == Scope::AllPartitions {
            self.audit_flush(ticket, spec.command);
        }
        let args = self.input.args(self.input.last_start(), self.connection.database);
        match spec.command {
            Command::Info | Command::Memory if spec.scope == Scope::Connection => {
                // Only the key counts need the partitions. Keep the rest of the reply, and give the host a command
                // without arguments that counts keys.
                let (protocol, clients) = (self.connection.protocol(), &self.connection.clients);
                let pending = match spec.command {
                    Command::Info => {
                        Pending::Info(Box::new(info::PendingInfo::new(args.rest(), protocol, host, clients)))
                    }
                    _ => Pending::Memory(protocol, Box::new(MemoryStats::of(host, clients.all()))),
                };
                self.pending.insert(ticket, pending);
                spec = Command::Keyspace.spec();
            }
            Command::Watch => {
                let keys = args.rest().map(<[u8]>::to_vec).collect();
                self.pending.insert(ticket, Pending::Watch(args.database, keys));
                // A later command must not run before the versions of the watched keys are known.
                self.awaited.begin(ticket);
            }
            _ => {}
        }
        let is_acceptable = self.connection.marks_acceptable(spec.command);
        Some(Handed::Input { ticket, spec, slots, may_cross_slots, is_acceptable, wants_version: false })
    }

    /// Builds the host's command.
    #[inline(always)]
    pub(crate) fn command_of(&self, handed: Handed) -> Option<ClientCommand<'_>> {
        match handed {
            Handed::Input { ticket, spec, slots, may_cross_slots, is_acceptable, wants_version } => {
                let args = self.input.args(self.input.last_start(), self.connection.database);
                let mut args = Args { may_cross_slots, is_acceptable, wants_version, ..args };
                if spec.command == Command::Keyspace {
                    args.ranges = &args.ranges[..1];
                } else if spec.scope == Scope::AllPartitions {
                    args = self.flush.attach(spec, args);
                }
                Some(self.client_command(ticket, spec, slots, args))
            }
            Handed::Pending(ticket) | Handed::Again(ticket) => {
                self.exec_command(ticket).or_else(|| self.job_command(ticket))
            }
            Handed::Large(ticket, spec) => {
                let args = self.input.args(self.input.last_start(), self.connection.database);
                Some(self.client_command(ticket, spec, Slots::Many, Args { is_large: true, ..args }))
            }
            Handed::Entry { index, wants_version } => self.entry_command(index, wants_version),
            Handed::Joined(ticket) => self.joined_command(ticket),
        }
    }

    /// Builds the host's command for the entries of the batch that are joined under this ticket.
    fn joined_command(&self, ticket: Ticket) -> Option<ClientCommand<'_>> {
        let Pending::Joined(joined) = self.pending.get(&ticket)? else { return None };
        let (spec, slots, args) = self.batch.joined_command(joined);
        Some(self.client_command(ticket, spec, slots, args))
    }

    #[inline]
    pub(crate) fn client_command<'a>(
        &'a self,
        ticket: Ticket,
        spec: &'static CommandSpec,
        slots: Slots,
        args: Args<'a>,
    ) -> ClientCommand<'a> {
        // Reads after WATCH go to the leader: a follower could return data older than the version that WATCH saw.
        let is_watching = || spec.command == Command::Watch || self.multi.is_watching();
        // A follower may not know yet that a lock has passed to another owner.
        let needs_leader = || is_watching() || spec.command == Command::LockFence;
        ClientCommand {
            ticket,
            spec,
            protocol: self.connection.protocol(),
            slots,
            // Only a leader sends invalidations, so a tracking client must not read from a follower.
            is_readonly: self.connection.is_readonly() && !needs_leader() && !self.connection.is_tracking(),
            is_no_touch: self.connection.is_no_touch(),
            args,
            implied_tags: &self.connection.tags,
        }
    }

    /// Takes back the command that [`Session::next`] returned last, unanswered. The next call returns it again, under
    /// the same ticket. The host may do that only while it has another command of the session that is no part of a batch.
    pub fn return_command(&mut self) {
        debug_assert!(!self.batch.is_closed(), "a step of a batch has nothing to wait for");
        let ticket = self.awaited.ticket().unwrap_or_else(|| self.replies.last_ticket());
        // An EXEC or a script job cannot be decoded again, because its state has moved to `pending`.
        if matches!(self.pending.get(&ticket), Some(Pending::Exec(_) | Pending::Script(_))) {
            self.due = Some(Due::Again(ticket));
            return;
        }
        // Any other command is still in the input: rewind to it and release its ticket.
        self.awaited.cancel();
        self.input.seek(self.input.last_start());
        self.next_command.mark_returned();
        // The command gets a new entry when it is decoded again.
        if matches!(self.pending.get(&ticket), Some(Pending::Audit(_))) {
            self.pending.remove(&ticket);
        }
        self.replies.cancel_expected_reply();
    }

    /// Takes the change that the client has requested of the meta group. Answer it with [`Session::answer`], like any
    /// command.
    pub fn take_meta_request(&mut self) -> Option<(Ticket, MetaChange)> {
        self.meta_request.take()
    }

    /// Finishes due work, then decodes and dispatches commands until one needs the host.
    fn next_for_host(&mut self, host: &dyn Host) -> Option<Next> {
        match self.due.take() {
            Some(Due::Again(ticket)) => return Some(Next::Again(ticket)),
            Some(Due::Finish(ticket, multi, answer)) => {
                self.finish_exec(ticket, &multi, &answer, host);
                self.batch.end_if_answered(&self.replies);
            }
            None => {}
        }
        while self.can_decode() {
            let start = self.input.start();
            match self.input.decode() {
                Ok(Status::Complete { .. }) => {}
                Ok(Status::Incomplete) => {
                    self.skip_if_too_large();
                    break;
                }
                Err(error) => {
                    self.handle_undecodable(&error, host);
                    continue;
                }
            }
            if !fits_a_request(self.input.arg_count(), self.input.start() - start) {
                self.divide(start, host);
                continue;
            }
            if self.refuse_if_too_large(start) {
                continue;
            }
            // An empty command, such as a blank line, gets no reply.
            if self.input.arg_count() != 0
                && let Some(next) = self.dispatch(start, host)
            {
                self.input.hand_over(start);
                if let Next::Decoded(spec, slots) = next
                    && self.divided.is_some()
                    && self.pass_piece(spec, slots)
                {
                    continue;
                }
                return Some(next);
            }
        }
        // Compact the input only here: a command returned above still borrows it, and may be put back.
        self.input.compact();
        None
    }

    /// Dispatches the command just decoded, which starts at `start`. Single-key commands skip [`classify`] if the
    /// connection allows it.
    #[inline]
    fn dispatch(&mut self, start: usize, host: &dyn Host) -> Option<Next> {
        let args = self.input.args(start, self.connection.database);
        let can_use_fast_path = !self.next_command.is_returned()
            && self.divided.is_none()
            && !self.batch.gap.is_open()
            && self.connection.can_use_fast_path();
        let fast = can_use_fast_path.then(|| self.connection.classify_fast(args)).flatten();
        let Some((spec, slot)) = fast else {
            return self.dispatch_classified(start, host);
        };
        self.connection.asked(spec);
        self.is_silent = false;
        let Some(multi) = self.multi.transaction_mut() else {
            return Some(Next::Decoded(spec, Slots::One(slot)));
        };
        // A queued SELECT has changed the transaction's database, but not yet the connection's.
        let slot = if multi.database == args.database {
            slot
        } else {
            self.connection.tags.slot_in(multi.database, args.get(1))
        };
        let queued =
            multi.push(spec, Slots::One(slot), self.connection.protocol(), args, &self.connection.tags);
        self.answer_queued(spec, queued);
        None
    }

    /// Whether a command that may need the hub can stand between the writes of a batch. A message leaves once the writes
    /// before it are answered, and nobody can tell that the later ones have not waited for it.
    fn may_stand_in_batch(&self, spec: &CommandSpec, args: Args<'_>, host: &dyn Host) -> bool {
        // An SPUBLISH takes another way than the messages before it, and could overtake them.
        spec.command == Command::Publish
            || matches!(spec.command, Command::Wait | Command::WaitAof)
                && self.wait_of(spec, args, host).is_none()
    }

    /// Dispatches a command on the general path. Returns it if the host must execute it.
    #[inline(never)]
    fn dispatch_classified(&mut self, start: usize, host: &dyn Host) -> Option<Next> {
        if self.yield_after_judging(start) {
            return None;
        }
        let refusal = if self.is_map_confirmed(host) {
            None
        } else {
            self.dispatch_without_lease(start, host).continue_value()?
        };
        let database = self.database();
        let args = self.input.args(start, database);
        let mut dispatch = refusal.unwrap_or_else(|| classify(self.mode, args, &mut self.connection, host));
        if self.batch.gap.is_open() {
            let (bytes, now_us) = (self.input.bytes().len() - start, self.connection.clients.now_us());
            dispatch = self.batch.gap.check(dispatch, self.multi.transaction(), bytes, now_us);
        }
        if self.connection.clients.is_paused_for_split() && Self::waits_for_split(&dispatch) {
            self.input.seek(start);
            self.next_command.pause();
            return None;
        }
        // A change of the functions waits under any order: an FCALL in flight could otherwise run the changed library.
        // Likewise, a write in flight could meet the limits of a later CONFIG SET.
        let changes_replicas = match &dispatch {
            Dispatch::MetaRequest(_, MetaChange::Set(pairs)) => {
                pairs.keys().any(|name| is_read_by_replicas(name))
            }
            other => matches!(other, Dispatch::MetaRequest(_, MetaChange::Functions(_))),
        };
        let needs_order = !self.multi.is_open() && needs_order(&dispatch, args, host);
        let must_wait = if self.divided.is_some() {
            self.replies.unanswered() != 0
        } else if self.connection.joins_batch(&dispatch, &self.multi) {
            self.connection.order.end_run();
            false
        } else if !self.batch.is_empty()
            && matches!(dispatch, Dispatch::Connection(spec) if self.may_stand_in_batch(spec, args, host))
        {
            false
        } else {
            let is_behind_batch = !self.batch.is_empty() && !is_harmless_in_batch(&dispatch, &self.multi);
            self.replies.unanswered() != 0
                && (is_behind_batch
                    || changes_replicas
                    || needs_order
                    || matches!(dispatch, Dispatch::Server(_)))
                || self.publishers.delays(&dispatch, self.multi.transaction(), &self.replies)
                || self.connection.waits_for_order(&dispatch, args, &self.multi, &self.replies)
        };
        if must_wait {
            // Rewind before any side effect, and decode the command again when the earlier ones are answered.
            self.input.seek(start);
            self.awaited.begin(self.replies.last_unanswered());
            return None;
        }
        // Inside MULTI, some errors are queued too, because Redis reports them only at EXEC.
        let queued =
            self.multi.transaction().and_then(|_| dispatch.accepted()).filter(|spec| multi::is_queued(spec));
        // Do the bookkeeping once per command. One that was put back has been through it already.
        if !self.next_command.take_returned() {
            if let Some(spec) = dispatch.executes() {
                // Check the pause before any side effect, because a held command is decoded again.
                let clients = &self.connection.clients;
                if clients.all().pause().holds(true, clients.now_us())
                    && let ControlFlow::Break(next) = self.check_pause(spec, start, host)
                {
                    return next;
                }
                self.connection.asked(spec);
                if FlushTime::is_carried_by(spec.command as u16) {
                    let (_, args) = self.input.command(start, database);
                    self.flush = TimedFlush::new(spec, args, self.mode, &self.connection);
                }
                // Monitors see queued commands at EXEC, just before the EXEC itself.
                if self.connection.clients.all().is_monitored() && queued.is_none() {
                    let args = self.input.args(start, database);
                    self.connection.show_command(spec, args, self.multi.transaction_mut(), host);
                }
            }
            self.is_silent = self.connection.take_silence();
            self.next_command.end_probe();
            if self.connection.is_tracking() {
                // A transaction that is bound to abort reads nothing, so its keys are not tracked. The command has no
                // ticket yet; it will get the next one.
                let is_dropped =
                    queued.is_some() && self.multi.transaction().is_some_and(|multi| multi.is_aborted);
                let (spec, ticket) = (
                    dispatch.executes().filter(|_| !is_dropped),
                    self.replies.last_ticket().0.wrapping_add(1),
                );
                let args = self.input.args(start, database);
                self.connection.record_reads(spec, args, self.multi.transaction(), ticket);
            }
        }
        if let Some(spec) = queued {
            self.queue(spec, dispatch, start, host);
            return self.prepare_queued(spec, start, host);
        }
        if needs_order {
            self.batch.require();
        }
        let args = self.input.args(start, database);
        match dispatch {
            Dispatch::Host(spec, slots)
                if spec.command.is_script()
                    || matches!(spec.command, Command::Script | Command::Function) =>
            {
                return self.script(spec, slots, start, host);
            }
            Dispatch::Host(spec, slots) if spec.is_blocking => {
                return self.wait_for_keys(spec, slots, start, host);
            }
            Dispatch::Host(spec, slots) if spec.command != Command::Watch => {
                return Some(Next::Decoded(spec, slots));
            }
            Dispatch::Host(watch, _) if self.multi.is_open() => {
                self.answer_at_once(watch, start, b"-ERR WATCH inside MULTI is not allowed\r\n");
            }
            Dispatch::Host(watch, slots) => match self.multi.admit_watch(args) {
                Ok(()) => return Some(Next::Decoded(watch, slots)),
                // `admit` has already marked the watched keys as incomplete, so the next EXEC will not run.
                Err(error) => self.refuse(Some(watch), error),
            },
            Dispatch::Transaction(spec) => return self.transact(spec, start, host).map(Next::Exec),
            Dispatch::MetaRequest(spec, write) => {
                let ticket = self.expect(spec, start);
                let load = function::loaded_library(spec, &write).map(Pending::Load);
                let pending = load.or_else(|| acl::deleted_users(&write, host).map(Pending::Deletion));
                self.pending.extend(pending.map(|pending| (ticket, pending)));
                self.audit(ticket, Event::of_change(&write, self.asked_ms(ticket)));
                self.meta_request = Some((ticket, write));
                // Later commands must see the change, so stop decoding until it is answered.
                self.awaited.begin(ticket);
            }
            Dispatch::Reply(spec, reply) => self.answer_at_once(spec, start, reply),
            Dispatch::CrossSlot(spec) => self.reject(Some(spec), CROSSSLOT),
            // Unlike `reject`, `refuse` does not abort an open transaction.
            Dispatch::Fails(spec, error) => self.refuse(Some(spec), &error),
            Dispatch::Error(spec, error) => self.reject(spec, &error),
            // No leader may count a client that is gone among the subscribers.
            Dispatch::Connection(spec) if self.ending.has_departed() && pubsub::is_subscription(spec) => {
                self.close()
            }
            Dispatch::Connection(spec) if pubsub::is_hub_op(spec) => self.defer(spec, start),
            Dispatch::Connection(spec) if matches!(spec.command, Command::Wait | Command::WaitAof) => {
                self.wait_for_followers(spec, start, host)
            }
            Dispatch::Connection(spec) if tracking::is_start(spec, args) => {
                self.defer_tracking(spec, start, host)
            }
            Dispatch::Connection(spec) => self.execute(spec, start, host),
            Dispatch::Server(_) if self.multi.is_open() => {
                self.reject(None, "ERR Command not allowed inside a transaction");
            }
            Dispatch::Server(ServerCommand::Shutdown) => {
                self.input.pass_rest();
                self.shut_down();
            }
            Dispatch::Server(ServerCommand::ShutdownSave { mode, is_forced }) => {
                self.save_and_shut_down(mode, is_forced, start);
            }
            Dispatch::Server(command) => self.save(command, start),
            Dispatch::Denied => {
                journal().continue_episode(Episode::ProtectedMode, self.connection.clients.wall_us() / 1000);
                self.close_with(auth::DENIED);
            }
            Dispatch::Http => {
                self.connection.warn_of_http();
                self.ending.disconnect();
            }
        }
        None
    }
}
