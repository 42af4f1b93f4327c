//! Keeps client libraries from resending a pipeline that has written.
//!
//! Libraries take `CLUSTERDOWN`, `TRYAGAIN` and `LOADING` to mean that the server has executed nothing, which holds for one
//! Redis. So go-redis resends a whole pipeline whose first reply has such a code, and redis-py one with such a code anywhere.
//! Here one partition may refuse while another executes. So these errors keep their code only if no write of the pipeline has
//! been executed or still can be. Otherwise they get the prefix [`NOT_EXECUTED`], on which no library acts.
//!
//! The cluster client of redis-py divides a pipeline among several connections, and resends all of it for one `CLUSTERDOWN` or
//! `LOADING`. A cluster port cannot know what the others have executed, so it gives that library only errors after which it
//! repeats the one command.
//!
//! The protocol does not mark where a pipeline ends. It counts as ended when the client has been sent all its replies.
//!
//! Libraries also resend after 5 s without a reply. The hosts' [deadline](crate::link::DEADLINE_US) is shorter, and a
//! [gap](crate::batch::gap) keeps a pipeline from waiting for a second one.

use crate::batch::gap::{BACKLOG_DELAY_US, is_failure, is_made_up};
use crate::commands::pubsub::is_publication;
use crate::link::DEADLINE_US;
use crate::{Args, Host, Mode, Session, Ticket};
use ringfort_resp::decode::split_whole;
use ringfort_resp::{Command, CommandSpec, ErrorClass, NOT_EXECUTED, Scope, commands};
use ringfort_ring::ImpliedTags;

/// Least bytes after which a library may pause in the middle of a pipeline. redis-py sends pieces of 6,000.
pub(crate) const PIECE_BYTES_MIN: usize = 4 << 10;
/// How long a cluster port waits for a leader that has a command, µs. A command that finds no leader fails first, because its
/// error says more.
const OVERDUE_US: u64 = DEADLINE_US + 250_000;

const OVERDUE_READ: &str = "CLUSTERDOWN The partition did not answer in time; the command was not executed";
const OVERDUE_WRITE: &str =
    "ERR outcome unknown: the partition did not confirm the command in time; it may or may not be executed";

/// The commands that a client has sent since it last had all its replies.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// The number of its first ticket.
    first: u64,
    /// When the last input arrived, µs, if it had at least [`PIECE_BYTES_MIN`].
    piece_us: Option<u64>,
    /// See [`Session::set_executes_nothing`].
    executes_nothing: bool,
}

/// Whether a command must not be executed twice.
pub(crate) fn has_effect(spec: &CommandSpec) -> bool {
    spec.is_write || is_publication(spec)
}

/// Whether a library resends commands after this error.
pub(crate) fn invites_resend(error: &[u8]) -> bool {
    matches!(ErrorClass::of_text(error), ErrorClass::ClusterDown | ErrorClass::TryAgain | ErrorClass::Loading)
}

impl Session {
    /// Promises that the host refuses every command of this session, so that a client can safely resend any pipeline.
    pub fn set_executes_nothing(&mut self) {
        self.pipeline.executes_nothing = true;
    }

    /// Begins a new pipeline, unless the `bytes` of input that are about to be appended continue the last one.
    #[inline]
    pub(super) fn follow_pipeline(&mut self, bytes: usize) {
        if self.is_pipeline_answered() && !self.expects_piece() {
            self.replies.writes = 0;
            self.pipeline.first = self.replies.first_ticket().0;
        }
        self.pipeline.piece_us = (bytes >= PIECE_BYTES_MIN).then(|| self.connection.clients.now_us());
    }

    #[inline]
    fn is_pipeline_answered(&self) -> bool {
        self.replies.unanswered() == 0 && self.replies.output_bytes() == 0 && self.input.is_all_decoded()
    }

    /// Ends the connection. A library resends what is unanswered then, so a pipeline with writes gets its replies first.
    pub(crate) fn disconnect_after_writes(&mut self) {
        if self.replies.writes == 0 || self.is_pipeline_answered() {
            self.ending.disconnect();
        } else {
            self.end_input();
        }
    }

    /// Whether more of the pipeline may be on its way. One large command is no sign of that.
    #[inline]
    fn expects_piece(&self) -> bool {
        self.batch.gap.has_left_input()
            || self.pipeline.piece_us.is_some_and(|us| {
                self.connection.clients.now_us() < us + BACKLOG_DELAY_US
                    && self.replies.next_ticket().0 > self.pipeline.first + 1
            })
    }

    /// Takes note of the `error` that is about to answer a ticket. Returns the reply to send in its place, if any.
    #[cold]
    pub(super) fn reword_answer(&mut self, ticket: Ticket, error: &[u8]) -> Option<Vec<u8>> {
        let spec = self.replies.asked(ticket).filter(|_| !self.replies.is_answered(ticket))?.spec;
        // One Redis would pass on a script's own error too, whatever the script has written.
        if is_made_up(spec, &String::from_utf8_lossy(error)) {
            return None;
        }
        let class = ErrorClass::of_text(error);
        if has_effect(spec)
            && (class == ErrorClass::Moved || is_failure(error) && class != ErrorClass::OutcomeUnknown)
        {
            self.replies.writes = self.replies.writes.saturating_sub(1);
        }
        let prefix = self.prefix_against_resend(Some(spec), error, Some(ticket))?;
        Some([b"-", prefix.as_bytes(), error].concat())
    }

    /// What must precede `error` so that no library repeats a write. `ticket` is that of the command, if it has one.
    pub(super) fn prefix_against_resend(
        &self,
        spec: Option<&CommandSpec>,
        error: &[u8],
        ticket: Option<Ticket>,
    ) -> Option<&'static str> {
        if !invites_resend(error) || self.pipeline.executes_nothing {
            return None;
        }
        if self.expects_piece()
            || self.may_have_written(ticket)
            || !self.batch.gap.is_open() && self.may_decode_write()
        {
            return Some(NOT_EXECUTED);
        }
        // A command on all keys is in no such pipeline, and its CLUSTERDOWN makes the client ask for the slots.
        let is_divided = spec.is_some_and(CommandSpec::has_keys) && self.may_divide_pipelines();
        (is_divided && ErrorClass::of_text(error) != ErrorClass::TryAgain).then_some("TRYAGAIN ")
    }

    /// Whether the client may be the cluster client of redis-py, or of its fork for Valkey.
    fn may_divide_pipelines(&self) -> bool {
        let library = &self.connection.record.names.lock().lib_name;
        self.mode == Mode::Node && ["redis-py", "valkey-py"].iter().any(|name| library.starts_with(name))
    }

    /// The error with which a node that is cut off sends such a client away. TRYAGAIN would keep it here for ever. A
    /// redirection to this node makes it ask for the slots again, and cannot lead it to a dead node, where it would resend all.
    pub(super) fn redirection_to_self(
        &self,
        spec: &CommandSpec,
        args: Args<'_>,
        host: &dyn Host,
    ) -> Option<String> {
        let key = args.keys(spec).next().filter(|_| self.may_divide_pipelines())?;
        let (map, slot) = (host.map()?, ImpliedTags::NONE.slot_of(key));
        let address = map.client_address(host.my_node()?, map.partitions.of(slot), self.is_tls())?;
        Some(format!("MOVED {} {address}", slot.0))
    }

    /// Whether a decoded write of the pipeline has been executed, or still can be. `refused` is a ticket that no longer counts
    /// among the writes, although it is unanswered.
    pub(crate) fn may_have_written(&self, refused: Option<Ticket>) -> bool {
        let stopped = self.batch.gap.first_ticket().map_or(0, |first| {
            let writes = self.replies.unanswered_commands().filter(|(_, spec)| spec.is_write);
            writes.filter(|(ticket, _)| *ticket >= first && Some(*ticket) != refused).count()
        });
        self.replies.writes > stopped
    }

    /// Whether the input that has arrived may lead to a further write.
    fn may_decode_write(&self) -> bool {
        let (input, mut start, mut args) = (self.input.undecoded(), 0, Vec::new());
        // Each error of a pipeline comes here, so only a short rest is worth searching.
        while input.len() < PIECE_BYTES_MIN
            && let Some(end) = split_whole(input, start, &mut args)
            && let Some(spec) = args.first().and_then(|name| commands::lookup(&input[name.clone()]))
            && !(has_effect(spec) || spec.command == Command::Exec)
        {
            start = end;
            args.clear();
        }
        start < input.len() || self.multi.transaction().is_some_and(|multi| !multi.is_aborted)
    }

    /// Whether the client of a cluster port is about to give up on a pipeline with writes, as when the disks of a majority hang.
    /// `working_us` is the last time at which the node ran a long command, for which a client waits.
    pub fn is_overdue(&self, working_us: u64) -> bool {
        self.replies.oldest().is_some_and(|oldest| {
            oldest.at_us.max(working_us) + OVERDUE_US <= self.connection.clients.now_us()
                && self.replies.writes != 0
                && self.awaits_partition(self.replies.first_ticket(), oldest.spec)
                // Reads also wait for a client that does not take its replies.
                && self.replies.output_bytes() == 0
                && !self.memory.is_limited()
                && self.due.is_none()
                // Ringfort's own tools resend nothing blindly.
                && self.connection.import_mark == 0
                && !self.has_selected_partition()
        })
    }

    /// Answers the commands of an [overdue](Self::is_overdue) session with errors. The host's replies to them are ignored.
    pub fn fail_overdue(&mut self) {
        for (ticket, spec) in self.replies.unanswered_commands().collect::<Vec<_>>() {
            if self.awaits_partition(ticket, spec) && self.cancel_job(ticket) {
                self.answer_error(ticket, if spec.is_write { OVERDUE_WRITE } else { OVERDUE_READ });
            }
        }
    }

    /// Whether nothing but a partition's reply ends a command. The hub, the meta group and a transaction have deadlines of their own.
    fn awaits_partition(&self, ticket: Ticket, spec: &CommandSpec) -> bool {
        spec.scope != Scope::Connection
            && !self.awaited.is_blocking(ticket)
            && self.memory.large_command != Some(ticket)
            && self.hub_ops.queued(ticket).is_none()
    }
}
