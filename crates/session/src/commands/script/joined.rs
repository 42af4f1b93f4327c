//! Sends the scripts of a [series](crate::dispatch::series) without waiting behind each.
//!
//! Scripts that need several slots go to the host one by one, which keeps their order. Writing scripts of one slot travel as
//! one EXEC, so that none can overtake one that roams: the partition executes either all of them or none. In the second case
//! they are [sent again](super::roaming) in their order, each as a command of its own.

use super::{Job, Request, body_slots, roaming, script_use};
use crate::dispatch::series::Series;
use crate::session::{Next, Pending};
use crate::{Answer, Args, Host, Session, Slots, Ticket};
use ringfort_resp::{Command, CommandSpec, ErrorClass, reply};
use ringfort_wire::monitored;
use ringfort_wire::script::ROAMS;
use ringfort_wire::transaction::put_command;

/// Most bytes of the scripts of one EXEC.
const BYTES_MAX: usize = 1 << 20;

/// Scripts that are in flight as one EXEC, under the ticket of the first. The jobs of the others stay pending.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(super) exec: Request,
    first: Pending,
    tickets: Vec<Ticket>,
}

impl Session {
    /// The series that a script can be part of.
    pub(crate) fn series_of_script(
        &self,
        spec: &CommandSpec,
        slots: Slots,
        args: Args<'_>,
        host: &dyn Host,
    ) -> Option<Series> {
        let traits = self.prepare(spec, body_slots(slots, args, &self.connection.tags), args, host).ok()?;
        let keeps_roaming =
            || self.connection.clients.scripts().pipelining.take_skip(script_use(spec, args, host));
        let is_small = self.executing_bytes + args.body_bytes() <= BYTES_MAX;
        match slots {
            _ if !roaming::mark(spec, args, host).may_roam => None,
            Slots::Many => Some(Series::Transactions),
            _ if self.collected.is_empty() && keeps_roaming() => Some(Series::Transactions),
            Slots::One(slot) if spec.is_write && !traits.is_read_only && is_small => {
                Some(Series::Scripts(slot))
            }
            _ => None,
        }
    }

    /// Adds the script at `start` to a series. Returns it if the host gets it now.
    #[inline(never)]
    pub(super) fn add_to_series(
        &mut self,
        series: Series,
        spec: &'static CommandSpec,
        start: usize,
        host: &dyn Host,
    ) -> Option<Next> {
        let args = Args::new(&self.decoder, &self.input[start..], self.connection.database);
        let (args, bytes) = (Args { may_roam: true, ..args }, args.body_bytes());
        let (slots, script) = match series {
            Series::Transactions => (Slots::Many, None),
            Series::Scripts(slot) => (Slots::One(slot), Some(script_use(spec, args, host))),
        };
        let request = match spec.command.is_function_call() {
            true => Request::call(spec, slots, args, host),
            false => Request::copy(spec, slots, args),
        };
        let job = Job::run(request.restricted(self.connection.rights.as_deref())).observing(script);
        let ticket = self.expect(spec, start);
        self.keep_job(ticket, Box::new(job));
        if series == Series::Transactions {
            self.follow_transaction(ticket, bytes, host);
            return Some(Next::Exec(ticket));
        }
        self.connection.order.begin_series(series);
        self.collected.push(ticket);
        None
    }

    /// Hands the collected scripts to the host, and awaits them.
    #[inline(never)]
    pub(crate) fn send_collected(&mut self) -> Option<Next> {
        let tickets = core::mem::take(&mut self.collected);
        let ticket = *tickets.first()?;
        self.end_series(ticket);
        if tickets.len() > 1 {
            let (mut commands, slots) = (Vec::new(), self.job_command(ticket)?.slots);
            for script in tickets.iter().filter_map(|ticket| self.job_command(*ticket)) {
                put_command(&mut commands, |out| script.encode(out));
            }
            let mut exec = Request::new(Command::Exec, slots, [&[][..], &commands]);
            exec.spec = &crate::multi::transaction::WRITING_EXEC;
            let first = self.pending.remove(&ticket)?;
            self.pending.insert(ticket, Pending::Joined(Box::new(Joined { exec, first, tickets })));
        }
        Some(Next::Exec(ticket))
    }

    /// Divides the reply to the EXEC among its scripts.
    pub(crate) fn answer_joined(&mut self, ticket: Ticket, joined: Joined, answer: &Answer<'_>) {
        let (Joined { first, tickets, .. }, answer) = (joined, answer.bytes());
        self.pending.insert(ticket, first);
        // Only these errors may be due to another script, and they say that nothing was executed.
        let is_discarded = matches!(
            ErrorClass::of(&answer),
            Some(ErrorClass::ExecAbort | ErrorClass::NoScript | ErrorClass::OutOfMemory { .. })
        );
        if *answer == *ROAMS {
            for ticket in &tickets {
                if let Some(Pending::Script(job)) = self.pending.get_mut(ticket) {
                    job.request.slots = Slots::Many;
                }
            }
            self.hold_all_roaming(tickets);
        } else if is_discarded {
            self.hold_all_roaming(tickets);
        } else if answer.starts_with(b"*") {
            let mut rest = &answer[reply::item(&answer, 0).ok().flatten().map_or(0, |(_, head)| head)..];
            for ticket in tickets {
                let own;
                (own, _, rest) = monitored::split(rest);
                self.answer(
                    ticket,
                    if own.is_empty() { b"-ERR a node sent a malformed reply\r\n" } else { own },
                );
            }
        } else {
            tickets.into_iter().for_each(|ticket| self.answer(ticket, &answer));
        }
    }
}
