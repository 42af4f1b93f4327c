//! Files the replies of a session's commands, its own and the host's, and counts them for the statistics and the slow
//! log.

use super::charges::Answered;
use super::resends::invites_resend;
use super::{Host, Mode, Pending, Session};
use crate::clients::hot_keys::Sample;
use crate::commands::{info, monitor, pubsub};
use crate::connection::unauthenticated::Allowance;
use crate::replies::{self, CommandInfo, recent_args};
use crate::stats::Times;
use crate::{Answer, Ticket};
use ringfort_resp::{Command, CommandSpec, ReplyWriter, error_reply};

impl Session {
    /// Answers a command that [`Session::next`] returned. A ticket that is already answered is ignored.
    pub fn answer(&mut self, ticket: Ticket, reply: &[u8]) {
        self.answer_with(ticket, Answer::Copied(reply));
    }

    /// Like [`Session::answer`], but also accepts a shared reply.
    #[inline]
    pub fn answer_with(&mut self, ticket: Ticket, reply: Answer<'_>) {
        // Most writes answer `+OK`, which needs no buffer and is too small to matter for the memory accounting.
        if matches!(reply, Answer::Copied(replies::OK))
            && self.awaited.ticket().is_none()
            && self.pending.is_empty()
        {
            let is_next = self.replies.is_next(ticket);
            if let Some(asked) = self.replies.answer_ok(ticket) {
                self.answered(ticket, &asked, None, replies::OK.len(), is_next);
            }
        } else {
            self.answer_any(ticket, reply);
        }
    }

    fn answer_any(&mut self, ticket: Ticket, reply: Answer<'_>) {
        // `answer_pending` comes back here with the final reply. The entry is gone by then, so that reply passes
        // through.
        if !self.pending.is_empty()
            && let Some(pending) = self.pending.remove(&ticket)
        {
            // The client may never see this error, but has waited for it all the same.
            if let Answer::Copied([b'-', error @ ..]) = reply
                && !matches!(pending, Pending::Joined(_))
                && self.has_waited_long(ticket)
            {
                self.notice_error(ticket, error);
            }
            return self.answer_pending(ticket, pending, reply);
        }
        self.awaited.end(ticket);
        let error = match reply {
            Answer::Copied(reply) => reply.strip_prefix(b"-"),
            Answer::Shared(_) => None,
        };
        let reworded;
        let mut reply = reply;
        if let Some(error) = error {
            if let Some(ask) = self.connection.ask_in_place_of(&self.replies, ticket, &reply.bytes()) {
                return self.answer(ticket, &ask);
            }
            self.record_limit(ticket, error);
            self.notice_error(ticket, error);
            if let Some(other) = self.reword_answer(ticket, error) {
                reworded = other;
                reply = Answer::Copied(&reworded);
            }
        }
        self.notice_flush(error);
        // Check before filing the reply, which advances the queue.
        let is_next = self.replies.is_next(ticket);
        let reply_bytes = reply.len();
        let copied = if let Answer::Copied(copied) = reply { copied } else { &[] };
        let Some(asked) = self.replies.answer(ticket, reply) else { return };
        if asked.spec.is_write {
            self.batch.notice_reply(asked.spec, copied);
        }
        self.answered(ticket, &asked, error, reply_bytes, is_next);
        self.count_held();
    }

    /// Records an answered command in the statistics and the slow log. `is_oldest` is true if all earlier commands were
    /// answered.
    #[inline(always)]
    pub(crate) fn answered(
        &mut self,
        ticket: Ticket,
        asked: &CommandInfo,
        error: Option<&[u8]>,
        reply_bytes: usize,
        is_oldest: bool,
    ) {
        if !asked.is_counted {
            let others = self.replies.unanswered();
            let us = self.charge(Answered { ticket, asked, within: None, is_oldest, others });
            let clients = &self.connection.clients;
            let latency_us = clients.now_us().saturating_sub(asked.at_us);
            self.connection.count(asked.spec, Times { latency_us, charged_us: us }, error);
            // As in Redis, the slow log shows the commands of a transaction in place of its EXEC.
            if clients.is_slow(us) && asked.spec.command != Command::Exec {
                self.log_slow(asked, us);
            }
            if clients.is_sample_due() {
                self.sample(asked, us, reply_bytes);
            }
        }
        // The arguments kept for the slow log can only be freed from the front.
        if is_oldest {
            match self.replies.oldest() {
                Some(oldest) => self.recent_args.forget_before(oldest.args),
                None => self.recent_args.clear(),
            }
        }
    }

    fn answer_pending(&mut self, ticket: Ticket, pending: Pending, answer: Answer<'_>) {
        match pending {
            Pending::Info(info) => self.answer(ticket, &info.complete(&answer.bytes())),
            Pending::Memory(protocol, stats) => {
                let (counts, mut whole) = (answer.bytes(), Vec::new());
                stats.write(
                    Some(&info::database_counts(&counts)),
                    &mut ReplyWriter::new(&mut whole, protocol),
                );
                // Without the counts of every partition, the reply would claim that there are no keys.
                self.answer(ticket, if counts.starts_with(b"-") { &counts } else { &whole });
            }
            Pending::Watch(database, keys) => {
                let answer = answer.bytes();
                let reply = self.multi.watch(database, keys, &answer, &self.connection.record);
                self.answer(ticket, reply);
            }
            Pending::Exec(multi) => self.answer_exec(ticket, multi, answer),
            Pending::Script(job) => self.answer_job(ticket, job, answer),
            Pending::Joined(joined) => self.answer_joined(ticket, *joined, &answer),
            Pending::Audit(audit) => self.answer_audited(ticket, *audit, answer),
            Pending::Load(_) | Pending::Deletion(_) if answer.bytes().starts_with(b"-") => {
                self.answer_with(ticket, answer)
            }
            Pending::Load(name) => {
                let mut reply = Vec::new();
                ReplyWriter::new(&mut reply, self.protocol()).bulk(&name);
                self.answer(ticket, &reply);
            }
            Pending::Deletion(count) => self.answer(ticket, format!(":{count}\r\n").as_bytes()),
        }
    }

    /// Answers a command with an error such as `CROSSSLOT Keys in request don't hash to the same slot`.
    pub fn answer_error(&mut self, ticket: Ticket, error: &str) {
        self.answer(ticket, &error_reply(error));
    }

    /// Answers the command at `start` with a fixed reply, behind any replies that are still outstanding.
    pub(crate) fn answer_at_once(&mut self, spec: &'static CommandSpec, start: usize, reply: &[u8]) {
        if !self.is_silent {
            self.replies.write_raw(|out| out.extend_from_slice(reply));
        }
        self.connection.count(spec, Times::NONE, reply.strip_prefix(b"-"));
        self.log_if_all_are_slow(spec, start);
    }

    /// Adds a command that took no measurable time to the slow log, if the threshold is zero.
    fn log_if_all_are_slow(&self, spec: &CommandSpec, start: usize) {
        if self.connection.clients.is_slow(0) {
            let args = self.input.args(start, 0);
            self.connection.log_slow(0, || recent_args::as_shown(monitor::redacted(spec, args).into_iter()));
        }
    }

    /// Reserves a ticket for the reply to the command that starts at `start`.
    #[inline(always)]
    pub(crate) fn expect(&mut self, spec: &'static CommandSpec, start: usize) -> Ticket {
        let (whole, args) = self.input.command(start, 0);
        let asked = self.connection.record_command(spec, whole, args, &mut self.recent_args);
        self.replies.check_set_options(spec, args);
        let ask_slot = self.connection.ask_slot(self.mode, spec, args);
        self.replies.expect_one(CommandInfo { is_silent: self.is_silent, ask_slot, ..asked })
    }

    /// Answers a command with an error without executing it, and counts it as rejected.
    pub(crate) fn refuse(&mut self, spec: Option<&'static CommandSpec>, error: &str) {
        self.connection.count_error(spec, error.as_bytes());
        if let Some(spec) = spec {
            self.connection.clients.stats().rejected(spec);
            // Libraries subscribe once on each connection, and never repeat that after an error.
            if pubsub::is_subscribe(spec) && !self.multi.is_open() && invites_resend(error.as_bytes()) {
                return self.close();
            }
            self.notice_refusal(spec, error);
        }
        // A refused piece ends its whole command.
        self.is_silent |= self.divided.take().is_some_and(|divided| divided.is_silent);
        if !self.is_silent {
            let prefix = self.prefix_against_resend(spec, error.as_bytes(), None).unwrap_or_default();
            self.replies.write(self.connection.protocol(), |w| w.error(&[prefix, error].concat()));
        }
    }

    /// Executes a command of the connection itself, whose arguments start at `start`.
    pub(crate) fn execute(&mut self, spec: &'static CommandSpec, start: usize, host: &dyn Host) {
        if matches!(spec.command, Command::Client | Command::Ringfort)
            && self.begin_cluster_query(spec, start, host)
        {
            return;
        }
        let connection = &mut self.connection;
        let args = self.input.args(start, 0);
        let mut unseen = Vec::new();
        if self.is_silent {
            connection.execute(spec, args, host, &mut unseen);
        } else {
            self.replies.write_raw(|out| connection.execute(spec, args, host, out));
        }
        self.log_if_all_are_slow(spec, start);
        if spec.command == Command::Reset {
            self.multi.end(&self.connection.record);
            self.reset_subscriptions();
            self.input.allow(Allowance::Unauthenticated);
        }
        // CLIENT REPLY ON is answered even though replies were off when it arrived.
        let is_on_again = self.connection.take_reply_on();
        if self.is_silent && is_on_again {
            self.replies.write_raw(|out| out.append(&mut unseen));
        }
        if spec.command == Command::Quit || self.connection.is_killed() {
            self.close();
        }
    }

    #[cold]
    fn log_slow(&self, asked: &CommandInfo, us: u64) {
        // A feed's requests wait for writes, many times a second, and would push all other entries out. So would the
        // cluster queries of a dashboard.
        if matches!(asked.spec.name, "ringfort|feed" | "ringfort|top" | "ringfort|bigkeys" | "client|list") {
            return;
        }
        let (clients, mut slot) = (&self.connection.clients, None);
        let mark = clients.slow_mark();
        self.connection.log_slow(us, || {
            let args = self.recent_args.get(asked.args).unwrap_or_else(|| vec![asked.spec.name.into()]);
            slot = recent_args::keys(asked.spec, &args).next().map(|key| self.connection.tags.slot_of(key));
            args
        });
        // A proxy knows the way that the command took, and adds it when the reply has been filed.
        if let Some(slot) = slot.filter(|_| self.mode == Mode::Node && !asked.spec.is_blocking) {
            clients.trace_on_node(mark, slot, asked.spec.is_write);
        }
    }

    #[cold]
    fn sample(&self, asked: &CommandInfo, us: u64, reply_bytes: usize) {
        self.connection.clients.sample(|| {
            let args = self.recent_args.get(asked.args).unwrap_or_default();
            let keys = recent_args::keys(asked.spec, &args).map(<[u8]>::to_vec).collect();
            // A blocked client takes none of the server's time.
            let us = if asked.spec.is_blocking { 0 } else { us };
            Sample::new(&self.connection, keys, us, self.recent_args.command_bytes(asked.args) + reply_bytes)
        });
    }

    /// Decodes nothing more until the command that [`Session::next`] returned last, with this ticket, is answered. A
    /// host calls this for a command that it executes in several steps, which later commands must not overtake.
    pub fn await_reply(&mut self, ticket: Ticket) {
        self.awaited.begin(ticket);
    }

    /// Marks the command with this ticket as blocking. Until it is answered nothing is decoded, and a client that
    /// closes its side of the connection counts as gone.
    pub fn block(&mut self, ticket: Ticket) {
        self.awaited.block(ticket);
    }

    /// Whether a blocking command is unanswered.
    #[inline]
    pub fn is_blocked(&self) -> bool {
        self.awaited.is_blocked()
    }

    /// Ends the blocked state; call it before answering. The time spent blocked counts neither as latency nor as idle
    /// time.
    pub(crate) fn end_wait(&mut self) {
        self.connection.record.blocking.end();
        if let Some(asked) = self.replies.oldest().filter(|_| self.is_blocked()) {
            self.connection.asked(asked.spec);
            self.replies.restart_oldest(self.connection.clients.now_us());
        }
    }
}
