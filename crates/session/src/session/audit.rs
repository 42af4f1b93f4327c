//! Records the [events](crate::events) that a client's commands cause.
//!
//! An event waits for the command's reply, so that a refused command leaves none. If the reply does not tell the outcome, or
//! the session ends first, the event says so.

use super::{Pending, Session};
use crate::connection::Connection;
use crate::events::{Event, EventKind, shortened};
use crate::multi::transaction::Transaction;
use crate::{Answer, Ticket};
use ringfort_lua::Sha;
use ringfort_resp::{Command, DATABASE_LOADING, ErrorClass, NOTHING_CHANGED, parse_i64};
use ringfort_wire::FlushTime;
use ringfort_wire::request::CommandBody;

/// The limits that an event names. It never quotes an error, which a script can make up from stored values.
const SCRIPT_LIMITS: [&str; 4] = ["script-units", "script-bytes", "script-time-limit", "maxmemory"];
/// The session keeps only so many bytes of an argument until the reply.
const KEPT_ARG_BYTES: usize = 128;

/// The event of an unanswered command, and what else waits for its reply.
#[derive(Debug)]
pub(crate) struct Audit {
    event: Event,
    inner: Option<Pending>,
}

/// The event for a command if it is a flush or a swap. `place` follows its name.
pub(crate) fn flush_event(command: Command, database: u8, place: &str, time_ms: u64) -> Option<Event> {
    let text = match command {
        Command::FlushAll => format!("FLUSHALL{place}"),
        Command::FlushDb => format!("FLUSHDB of database {database}{place}"),
        Command::SwapDb => format!("SWAPDB{place}"),
        _ => return None,
    };
    Some(Event::new(EventKind::Flush, text, time_ms))
}

/// The databases among the arguments of a swap, each after a space. A flush has none.
fn swapped<'a>(args: impl Iterator<Item = &'a [u8]>) -> String {
    args.take(2).filter_map(parse_i64).map(|database| format!(" {database}")).collect()
}

pub(crate) fn record_unknown(mut event: Event) {
    event.text += " (outcome unknown)";
    event.record();
}

impl Connection {
    /// Names this client as the cause of `event`.
    pub(crate) fn sign(&self, event: Event) -> Event {
        let record = &self.record;
        event.sent_by(&record.admission.user_name(), &record.address.peer, &record.names.lock().name)
    }
}

impl Session {
    /// When the unanswered command with this ticket was decoded, ms since 1970.
    pub(crate) fn asked_ms(&self, ticket: Ticket) -> u64 {
        let clients = &self.connection.clients;
        let age_us =
            self.replies.asked(ticket).map_or(0, |asked| clients.now_us().saturating_sub(asked.at_us));
        clients.wall_us().saturating_sub(age_us) / 1000
    }

    /// Records `event` when the command with this ticket is answered.
    #[cold]
    pub(crate) fn audit(&mut self, ticket: Ticket, event: Option<Event>) {
        let Some(event) = event else { return };
        let audit = Audit { event: self.connection.sign(event), inner: self.pending.remove(&ticket) };
        self.pending.insert(ticket, Pending::Audit(Box::new(audit)));
    }

    /// Audits the command that has just got this ticket, if it is a flush or a swap.
    #[inline(never)]
    pub(super) fn audit_flush(&mut self, ticket: Ticket, command: Command) {
        if !FlushTime::is_carried_by(command as u16) {
            return;
        }
        let mut place = swapped(self.input.args(self.input.last_start(), 0).rest());
        if self.connection.partition.is_some() {
            place += " in one partition";
        }
        // `ringfort backup --until` looks for exactly the time that the flush carries.
        let time_ms = self.flush.sent_ms().unwrap_or_else(|| self.asked_ms(ticket));
        self.audit(ticket, flush_event(command, self.connection.database, &place, time_ms));
    }

    #[cold]
    pub(super) fn answer_audited(&mut self, ticket: Ticket, audit: Audit, answer: Answer<'_>) {
        match ErrorClass::of(&answer.bytes()) {
            None => audit.event.record(),
            Some(ErrorClass::OutcomeUnknown) => record_unknown(audit.event),
            // RINGFORT DISCONNECT has acted on this port, whatever the others answer.
            Some(_) if audit.event.kind == EventKind::Clients => record_unknown(audit.event),
            Some(ErrorClass::Rejected(_) | ErrorClass::ReadOnly) => {}
            Some(ErrorClass::Loading) if answer.bytes()[1..].starts_with(DATABASE_LOADING.as_bytes()) => {}
            // One partition's error does not undo the flush in the others.
            Some(_) if audit.event.kind == EventKind::Flush => record_unknown(audit.event),
            Some(_) => {}
        }
        self.pending.extend(audit.inner.map(|inner| (ticket, inner)));
        self.answer_with(ticket, answer);
    }

    /// The event for an encoded command of the EXEC with this ticket, if it is a flush or a swap.
    #[cold]
    pub(crate) fn queued_flush(&self, ticket: Ticket, command: &[u8]) -> Option<Event> {
        let body = CommandBody::decode(command).ok().filter(|body| FlushTime::is_carried_by(body.command))?;
        let place = swapped(body.args().ok()?.into_iter()) + " in MULTI";
        let time_ms = FlushTime::of(&body).map_or_else(|| self.asked_ms(ticket), |time| time.sent_ms);
        let event = flush_event(Command::from_u16(body.command)?, body.database(), &place, time_ms)?;
        Some(self.connection.sign(event))
    }

    /// Records the flushes of an EXEC that may or may not have been executed.
    #[cold]
    pub(crate) fn record_unknown_exec(&self, ticket: Ticket, multi: &Transaction) {
        multi.commands().filter_map(|command| self.queued_flush(ticket, command)).for_each(record_unknown);
    }

    /// Records the commands that are unanswered when the session ends. They may still be executed.
    pub(super) fn record_unanswered(&self) {
        for (ticket, pending) in &self.pending {
            match pending {
                Pending::Audit(audit) => record_unknown(audit.event.clone()),
                Pending::Exec(multi) => self.record_unknown_exec(*ticket, multi),
                _ => {}
            }
        }
    }

    /// Records that a script or a transaction has met a limit, if `error` says so. Call it before the reply is filed.
    #[cold]
    pub(super) fn record_limit(&self, ticket: Ticket, error: &[u8]) {
        let Some(asked) = self.replies.asked(ticket) else { return };
        let command = asked.spec.command;
        if !command.is_script() && command != Command::Exec {
            return;
        }
        let error = String::from_utf8_lossy(error);
        let Some((cause, rest)) =
            error.rsplit_once(NOTHING_CHANGED).filter(|(_, rest)| rest.contains("limit"))
        else {
            return;
        };
        let named_in = |text: &str| SCRIPT_LIMITS.into_iter().find(|limit| text.contains(limit));
        let limit = named_in(rest).or_else(|| named_in(cause)).unwrap_or("of a fixed size");
        let args = self.recent_args.get(asked.args).unwrap_or_default();
        let subject = match (command, args.get(1).filter(|arg| arg.len() <= KEPT_ARG_BYTES)) {
            (Command::Exec, _) => "a transaction".to_owned(),
            (_, None) => "a script".to_owned(),
            (Command::Eval | Command::EvalRo, Some(body)) => {
                format!("script {}", shortened(Sha::of(body).hex()))
            }
            (_, Some(name)) if command.is_function_call() => format!("function {}", shortened(name)),
            (_, Some(sha)) => format!("script {}", shortened(sha)),
        };
        let text = format!("{subject} has met the limit {limit}, and was undone");
        self.connection
            .sign(Event::trouble(EventKind::Script, text, self.connection.clients.wall_us() / 1000))
            .record();
    }
}
