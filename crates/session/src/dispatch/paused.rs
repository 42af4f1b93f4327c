//! Which commands CLIENT PAUSE and a split hold back. The first pause belongs to the process (`clients/pause.rs`), and
//! the second to the worker.

use crate::commands::pubsub;
use crate::commands::script::body_slots;
use crate::dispatch::{Dispatch, slots_of};
use crate::multi::transaction::{Step, Transaction};
use crate::session::Next;
use crate::{Host, Session};
use core::ops::ControlFlow;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::{Command, CommandSpec};
use ringfort_wire::request::CommandBody;

/// Comparisons with a user's patterns after which a session lets its worker do other work, about 10 ms.
const JUDGING_WORK_MAX: usize = 4 << 20;

impl Session {
    /// Holds the command at `start` until the next turn, if judging has taken long. Returns whether it does.
    #[inline]
    pub(crate) fn yield_after_judging(&mut self, start: usize) -> bool {
        // During CLIENT PAUSE the host resumes nobody, so even a read would wait for the end of the pause.
        if self.connection.judging_work < JUDGING_WORK_MAX || self.connection.clients.is_paused() {
            return false;
        }
        self.input.seek(start);
        self.next_command.pause();
        self.connection.judging_work = 0;
        // The signal makes sure that there is a next turn.
        self.connection.clients.all().signal(&self.connection.record);
        true
    }

    /// Makes [`Session::yield_after_judging`] hold the next command.
    pub(crate) fn yield_before_next_command(&mut self) {
        self.connection.judging_work = JUDGING_WORK_MAX;
    }

    /// Whether the next command is waiting for the end of CLIENT PAUSE, or for the next turn. Call [`Session::resume`] in
    /// the first later turn without a pause.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.next_command.awaits_resume()
    }

    /// Resumes decoding after CLIENT PAUSE has ended.
    pub fn resume(&mut self) {
        self.next_command.resume();
        self.connection.set_paused(false);
    }

    /// Tells a [`Drain`](crate::clients::Drain) that waits for this session if no write is in flight.
    pub(crate) fn report_writes_in_flight(&self) {
        let may_have_writes = &self.connection.record.may_have_writes;
        if may_have_writes.load(Relaxed) && !self.has_writes_in_flight() {
            may_have_writes.store(false, Relaxed);
        }
    }

    fn has_writes_in_flight(&self) -> bool {
        // A blocked client writes only while it claims an element.
        let is_waiting =
            |ticket| self.awaited.is_blocking(ticket) && self.connection.record.blocking.is_blocked();
        let is_write = |spec: &CommandSpec| spec.is_write || pubsub::is_publication(spec);
        self.ending.has_pops_in_flight()
            || self.replies.unanswered_commands().any(|(ticket, spec)| is_write(spec) && !is_waiting(ticket))
    }

    /// Whether a command needs the partitions, or to know their leaders. Others go on during a split, so that health
    /// checks and `ringfort apply` get their answers.
    #[cold]
    pub(crate) fn waits_for_split(dispatch: &Dispatch) -> bool {
        match dispatch {
            Dispatch::Host(..) | Dispatch::Reply(..) => true,
            Dispatch::Transaction(spec) => spec.command == Command::Exec,
            Dispatch::Connection(spec) => {
                pubsub::is_hub_op(spec) || matches!(spec.command, Command::Cluster | Command::Wait)
            }
            _ => false,
        }
    }

    /// Decides during a pause whether the command at `start` goes on. If not, the input is rewound so that the command
    /// is decoded again, either after the pause or after the request that is returned.
    ///
    /// Unlike in Redis, CLIENT UNPAUSE is never held back, so that an overlong pause can be ended.
    #[cold]
    pub(crate) fn check_pause(
        &mut self,
        spec: &'static CommandSpec,
        start: usize,
        host: &dyn Host,
    ) -> ControlFlow<Option<Next>> {
        let clients = &self.connection.clients;
        let is_held = match self.may_write(spec, start, host) {
            _ if clients.all().pause().holds(false, clients.now_us()) => spec.name != "client|unpause",
            Some(may_write) => may_write,
            // As in Redis, a script that nobody has counts as a write.
            None if !self.next_command.begin_probe() => true,
            None => {
                let probe = self.start_probe(spec, start, host);
                self.input.seek(start);

                return ControlFlow::Break(Some(probe));
            }
        };
        if !is_held {
            return ControlFlow::Continue(());
        }
        self.input.seek(start);
        self.next_command.pause();
        self.connection.set_paused(true);
        ControlFlow::Break(None)
    }

    /// Whether the command at `start` may write or publish. `None` for an EVALSHA whose flags only a partition knows.
    fn may_write(&self, spec: &CommandSpec, start: usize, host: &dyn Host) -> Option<bool> {
        match self.multi.transaction() {
            Some(multi) if spec.command == Command::Exec => {
                Some(!multi.is_aborted && self.may_transaction_write(multi, host))
            }
            _ if spec.is_write && spec.command.is_script() => {
                let args = self.input.args(start, self.database());
                let slots =
                    body_slots(slots_of(spec, args, &self.connection.tags), args, &self.connection.tags);
                let traits = self.known_traits(spec.command, args.get(1), slots, host)?;
                Some(!traits.is_read_only)
            }
            _ => Some(spec.is_write || pubsub::is_publication(spec)),
        }
    }

    fn may_transaction_write(&self, multi: &Transaction, host: &dyn Host) -> bool {
        let mut commands = multi.commands();
        multi.steps.iter().any(|(spec, step)| {
            if !matches!(step, Step::Partition) {
                return pubsub::is_publication(spec);
            }
            let command = commands.next().filter(|_| spec.command.is_script());
            let script = command.and_then(|command| CommandBody::decode(command).ok()?.first_arg());
            let traits =
                script.and_then(|script| self.known_traits(spec.command, script, multi.slots(), host));
            spec.is_write && !traits.is_some_and(|traits| traits.is_read_only)
        })
    }
}
