//! Divides the time for which a connection waits among its commands, for the slow log and `INFO commandstats`.
//!
//! The commands of a pipeline or a transaction wait together, and are often answered together. If each were charged its own
//! latency, one slow command would make all look slow. So a command that is answered takes a share of the time that no
//! other has taken yet:
//!
//! - Each unanswered command is due a few microseconds.
//! - The rest goes to those that have done much work, in proportion to it. Whoever executes them [reports](Cost) that.
//! - If there are none, a wait that belongs in the slow log goes to the oldest command, and a shorter one to all alike.
//!
//! # Invariants
//! - No moment is charged to two commands of a connection, and no command is charged more than its latency.

use super::{Pending, Session};
use crate::Ticket;
use crate::multi::transaction::Transaction;
use crate::replies::CommandInfo;
use ringfort_resp::cost::{Cost, Label};
use ringfort_resp::{Command, Scope};
use ringfort_wire::request::CommandBody;

/// The time that an ordinary command may take, µs. A pipeline that is slow only by its length thus has no slow command.
const ORDINARY_US: u64 = 10;
/// A shorter wait than this is divided evenly, without a look at the reports, µs.
const SHORT_WAIT_US: u64 = 1000;
/// The work of a command from which the session looks for it, in steps. That takes much longer than the search.
const SOUGHT_STEPS_MIN: u32 = 16 << 10;

/// The account of one connection's time.
#[derive(Debug, Default)]
pub(crate) struct Charges {
    /// All time before this moment has been charged, µs.
    until_us: u64,
    /// The number of the worker's reports that have been looked at.
    seen: u64,
    /// The unanswered commands that have done much work, each once and with its steps.
    costly: Vec<(Place, u64)>,
}

/// A command's ticket, and its position in its transaction or else 0.
type Place = (Ticket, usize);

/// A command that is being answered.
#[derive(Clone, Copy)]
pub(crate) struct Answered<'a> {
    pub(crate) ticket: Ticket,
    pub(crate) asked: &'a CommandInfo,
    /// The transaction of which it is a command, with its position there.
    pub(crate) within: Option<(&'a Transaction, usize)>,
    /// Whether all earlier commands are answered.
    pub(crate) is_oldest: bool,
    /// The number of other commands that wait.
    pub(crate) others: usize,
}

/// An unanswered command that a report may be about.
struct Candidate {
    place: Place,
    command: Command,
    /// `None` if the arguments were not kept.
    label: Option<Label>,
    args_len: usize,
}

impl Charges {
    /// Charges a command that no other waits with, and that has waited for `latency_us` until `now_us`.
    #[inline(always)]
    pub(crate) fn take_all(&mut self, latency_us: u64, now_us: u64) -> u64 {
        latency_us.min(now_us.saturating_sub(core::mem::replace(&mut self.until_us, now_us)))
    }

    /// Divides the work of a report among the `candidates` that it may be about.
    fn add(&mut self, cost: Cost, candidates: &[Candidate]) {
        let named = || candidates.iter().filter(|one| one.command as u16 == cost.label.command);
        let shares: Vec<_> = if named().any(|one| one.command.spec().scope == Scope::Split) {
            // The work of such a command grows with its keys.
            named().map(|one| (one.place, one.args_len as u64)).collect()
        } else {
            let label = named().any(|one| one.label == Some(cost.label)).then_some(cost.label);
            let same = named().filter(|one| one.label == label);
            same.take(cost.starts.max(1).into()).map(|one| (one.place, 1)).collect()
        };
        let whole = shares.iter().map(|(_, share)| share).sum::<u64>().max(1);
        for (place, share) in shares {
            let steps = u64::from(cost.steps) * share / whole;
            match self.costly.iter_mut().find(|(known, _)| *known == place) {
                Some((_, sum)) => *sum += steps,
                None if steps >= Cost::STEPS_MIN as u64 => self.costly.push((place, steps)),
                None => {}
            }
        }
    }
}

impl Session {
    /// Returns the time that an answered command is charged, in µs.
    #[inline(always)]
    pub(crate) fn charge(&mut self, answered: Answered<'_>) -> u64 {
        let now_us = self.connection.clients.now_us();
        let latency_us = now_us.saturating_sub(answered.asked.at_us);
        if answered.others == 0 {
            self.charges.costly.clear();
            return self.charges.take_all(latency_us, now_us);
        }
        let oldest = if answered.is_oldest { None } else { self.replies.oldest() };
        let since_us = self.charges.until_us.max(oldest.map_or(answered.asked.at_us, |oldest| oldest.at_us));
        let open_us = now_us.saturating_sub(since_us);
        let us = match open_us < SHORT_WAIT_US && self.charges.costly.is_empty() {
            true => open_us / (answered.others as u64 + 1),
            false => self.share_of_long_wait(answered, since_us, open_us),
        };
        self.charges.until_us = since_us + us.min(latency_us);
        us.min(latency_us)
    }

    #[inline(never)]
    fn share_of_long_wait(&mut self, answered: Answered<'_>, since_us: u64, open_us: u64) -> u64 {
        if self.connection.clients.has_new_costs(self.charges.seen) {
            self.find_costly(answered, since_us);
        }
        let commands = answered.others as u64 + 1;
        let ordinary_us = ORDINARY_US.min(open_us / commands);
        let rest_us = open_us - ordinary_us * commands;
        if self.charges.costly.is_empty() {
            return match self.connection.clients.is_slow(rest_us) {
                true => ordinary_us + if answered.is_oldest { rest_us } else { 0 },
                false => open_us / commands,
            };
        }
        let own = (answered.ticket, answered.within.map_or(0, |(_, position)| position));
        let (mut own_steps, mut other_steps) = (0, 0);
        self.charges.costly.retain(|&(place, steps)| {
            let is_waiting = place != own && !self.replies.is_answered(place.0);
            own_steps += if place == own { steps } else { 0 };
            other_steps += if is_waiting { steps } else { 0 };
            is_waiting
        });
        let share = u128::from(rest_us) * u128::from(own_steps) / u128::from(own_steps + other_steps).max(1);
        ordinary_us + share as u64
    }

    /// Finds the commands that the new reports are about.
    #[cold]
    fn find_costly(&mut self, answered: Answered<'_>, since_us: u64) {
        let costs = self.connection.clients.new_costs(&mut self.charges.seen, since_us);
        let costs: Vec<_> = costs.into_values().filter(|cost| cost.steps >= SOUGHT_STEPS_MIN).collect();
        if costs.is_empty() {
            return;
        }
        let is_reported = |command: u16| costs.iter().any(|cost| cost.label.command == command);
        let others = self.replies.unanswered_commands().filter(|(ticket, _)| *ticket != answered.ticket);
        let others = others.filter_map(|(ticket, _)| Some((ticket, self.replies.asked(ticket)?)));
        let mut candidates = Vec::new();
        for (ticket, asked) in core::iter::once((answered.ticket, *answered.asked)).chain(others) {
            let within = match self.pending.get(&ticket) {
                Some(Pending::Exec(multi)) => Some((&**multi, 0)),
                _ => answered.within.filter(|_| ticket == answered.ticket),
            };
            if let Some((multi, first)) = within {
                for (position, encoded) in multi.commands().enumerate().skip(first) {
                    if let Ok(body) = CommandBody::decode(encoded)
                        && let Some(command) =
                            Command::from_u16(body.command).filter(|_| is_reported(body.command))
                    {
                        let (place, label) = ((ticket, position), body.label());
                        candidates.push(Candidate { place, command, label, args_len: body.args_len() });
                    }
                }
            } else if !asked.is_counted && is_reported(asked.spec.command as u16) {
                let (command, args) = (asked.spec.command, self.recent_args.get(asked.args));
                let label = args.map(|args| Label::of(command, &mut args.iter().skip(1).map(Vec::as_slice)));
                let args_len = self.recent_args.args_len(asked.args).unwrap_or(1);
                candidates.push(Candidate { place: (ticket, 0), command, label, args_len });
            }
        }
        for cost in costs {
            self.charges.add(cost, &candidates);
        }
    }
}
