//! Lets a pipeline go on behind a command that no later one may overtake, as long as the later ones are of its own kind.
//!
//! Such consecutive commands are a *series*. Any other command waits until the series is answered.

use crate::dispatch::Dispatch;
use crate::{Args, Host, Session, Slots, Ticket, multi};
use ringfort_resp::Command;
use ringfort_ring::Slot;

/// Most bytes of a command behind which a series goes on. The host has a copy of each, beyond the session's own limits.
const COMMAND_BYTES_MAX: usize = 32 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Series {
    /// Distributed transactions, which the host keeps in order and may commit together.
    Transactions,
    /// Writing scripts of one slot that may roam. They are collected, and [travel as one EXEC](crate::commands::script::joined).
    Scripts(Slot),
}

impl Session {
    /// The series that the next command must either join or wait for.
    #[inline]
    pub(crate) fn open_series(&self) -> Option<Series> {
        self.connection.order.series().filter(|_| self.replies.unanswered() != 0)
    }

    /// Whether the command at `start` can be dispatched while `series` is unanswered.
    #[inline(never)]
    pub(crate) fn joins(&self, series: Series, dispatch: &Dispatch, start: usize, host: &dyn Host) -> bool {
        let args = Args::new(&self.decoder, &self.input[start..], self.database());
        self.allows_series(host)
            && match (dispatch, &self.multi) {
                (Dispatch::Host(spec, slots), None) if spec.command.is_script() => {
                    self.series_of_script(spec, *slots, args, host) == Some(series)
                }
                _ if series != Series::Transactions => false,
                (Dispatch::Host(spec, _), None) => {
                    !spec.is_blocking && self.begins_distributed(dispatch, args, host)
                }
                (Dispatch::Transaction(spec), None) => spec.command == Command::Multi,
                (Dispatch::Transaction(spec), Some(multi)) => {
                    spec.command == Command::Exec && multi.slots() == Slots::Many
                }
                // Queueing a script may look for its body, which an EVAL of the series has yet to store.
                (Dispatch::Host(spec, _), Some(_)) => multi::is_queued(spec) && !spec.command.is_script(),
                _ => false,
            }
    }

    /// Whether further input follows the command just decoded, and could join it in a series.
    pub(crate) fn may_continue_series(&self, host: &dyn Host) -> bool {
        self.start < self.input.len() && self.allows_series(host)
    }

    /// MONITOR's lines, CLIENT PAUSE and imports rely on one transaction at a time.
    fn allows_series(&self, host: &dyn Host) -> bool {
        let clients = &self.connection.clients;
        host.orders_transactions()
            && self.connection.import_mark == 0
            && !clients.all().is_monitored()
            && !clients.all().pause().holds(true, clients.now_us())
    }

    /// Keeps later commands behind a distributed transaction of `bytes` bytes that the host is about to get.
    pub(crate) fn follow_transaction(&mut self, ticket: Ticket, bytes: usize, host: &dyn Host) {
        if bytes <= COMMAND_BYTES_MAX && self.may_continue_series(host) {
            self.connection.order.begin_series(Series::Transactions);
        } else {
            self.end_series(ticket);
        }
    }

    /// Decodes nothing more until a command is answered.
    pub(crate) fn end_series(&mut self, awaited: Ticket) {
        self.connection.order.end_series();
        self.awaited = Some(awaited);
    }
}
