//! Stops the writes behind one that has failed for a cause that one Redis lacks.
//!
//! The client has sent them in the belief that the earlier write would take effect first. So the *gap* holds all commands
//! that had arrived by the time of the failure. Its writes are refused, and its reads go on. What arrives later is the
//! client's own decision.
//!
//! A gap also follows any command that has failed after a long wait, on every port and under either order. The client will soon
//! resend its pipeline, and the rest must not wait again and be executed beside that copy. If the pipeline has written, even its
//! reads are refused, so that all replies arrive in time.
//!
//! Commands that have arrived may still wait in the socket. If the session has a sign of such a *backlog*, the gap grows with
//! the input until the session has caught up with its client.

use crate::dispatch::Dispatch;
use crate::multi::transaction::Transaction;
use crate::session::resends::{PIECE_BYTES_MIN, has_effect, invites_resend};
use crate::{Session, Ticket};
use ringfort_resp::{Command, CommandSpec, ErrorClass, NOTHING_CHANGED, error_reply};

/// The error for a write that a cache with one copy retries in the background. It stops no other write, because its key may
/// vanish anyway.
pub const PARTITION_LOST: &str =
    "ERR outcome unknown: the key's partition does not answer; the write may still be executed if it returns";

/// The start of the error for a command in a gap. The cause follows.
const REFUSED: &str = "TRYAGAIN The command was not executed, because an earlier";
/// One of these is in each failure that Ringfort reports. A script may make up an error with the same code.
const OWN_WORDS: [&str; 4] = ["not executed", "outcome unknown", "Ringfort ", "Redis is busy"];

/// Most bytes of a backlog: more than socket buffers hold.
const BACKLOG_BYTES_MAX: usize = 16 << 20;
/// Time within which a backlog reaches a session that waits for input, µs.
pub(crate) const BACKLOG_DELAY_US: u64 = 100_000;
/// The time from which a command has waited long, µs. It lies between a failover and the hosts' deadline.
pub(super) const LONG_WAIT_US: u64 = 2_500_000;
/// Bytes that a host reads from a socket at once. With TLS it may stop at half as many.
const FULL_READ_BYTES: usize = 64 << 10;

/// The part of a session's input whose writes are refused.
#[derive(Debug, Default)]
pub(crate) struct Gap {
    /// The error for those writes; `None` while there is no gap.
    error: Option<Box<str>>,
    /// The first ticket from which no unanswered write will be executed.
    first: u64,
    refuses_reads: bool,
    /// The number of bytes at the end of the input that are behind the gap.
    later_bytes: usize,
    /// The number of bytes by which the gap may still grow.
    backlog_bytes: usize,
    /// The last time at which the socket may have held unread input, µs; `None` if the last read has emptied it.
    unread_us: Option<u64>,
}

impl Gap {
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.error.is_some()
    }

    /// The first ticket from which no unanswered write will be executed; `None` while there is no gap.
    pub(crate) fn first_ticket(&self) -> Option<Ticket> {
        self.is_open().then_some(Ticket(self.first))
    }

    /// Whether the command from which the input has so many `bytes` is in the gap.
    pub(crate) fn contains(&self, bytes: usize) -> bool {
        self.is_open() && bytes > self.later_bytes
    }

    /// Replaces a command that changes something by its refusal, if it is in the gap. `bytes` counts the input from that
    /// command on. The first command behind the gap closes it.
    #[cold]
    pub(crate) fn check(
        &mut self,
        dispatch: Dispatch,
        multi: Option<&Transaction>,
        bytes: usize,
        now_us: u64,
    ) -> Dispatch {
        self.error.take_if(|_| bytes <= self.later_bytes);
        let (Some(error), Some(spec)) = (&self.error, dispatch.executes()) else { return dispatch };
        // A session that still has commands may not have been reading.
        self.unread_us = self.unread_us.map(|us| us.max(now_us));
        let is_refused_read = self.refuses_reads && matches!(dispatch, Dispatch::Host(..));
        match multi {
            None if has_effect(spec) || is_refused_read => Dispatch::Fails(spec, error.to_string()),
            Some(multi)
                if spec.command == Command::Exec
                    && (self.refuses_reads
                        || multi.spec().is_write
                        || multi.publications().next().is_some()) =>
            {
                Dispatch::error(spec, &**error)
            }
            _ => dispatch,
        }
    }

    /// Whether the host has [left input](Session::leave_input_unread) in the socket since its last read.
    #[inline]
    pub(crate) fn has_left_input(&self) -> bool {
        self.unread_us == Some(u64::MAX)
    }

    fn may_have_unread(&self, now_us: u64) -> bool {
        self.unread_us.is_some_and(|us| now_us < us.saturating_add(BACKLOG_DELAY_US))
    }

    #[cold]
    fn count_input(&mut self, bytes: usize, has_undecoded: bool, now_us: u64) {
        let is_behind_client = has_undecoded || self.may_have_unread(now_us);
        if is_behind_client && self.backlog_bytes != 0 {
            self.backlog_bytes = self.backlog_bytes.saturating_sub(bytes);
        } else {
            self.backlog_bytes = 0;
            self.later_bytes = self.later_bytes.saturating_add(bytes);
        }
    }
}

/// Whether the text of an error tells of a partition that could not execute a command, and not of the command itself.
pub(crate) fn is_failure(error: &[u8]) -> bool {
    use ErrorClass::{Busy, ClusterDown, Loading, Misconf, OutcomeUnknown, TryAgain};
    let class = ErrorClass::of_cause(&String::from_utf8_lossy(error));
    matches!(class, Busy | ClusterDown | Loading | Misconf | OutcomeUnknown | TryAgain)
}

/// Whether a script has made up its `error`.
pub(crate) fn is_made_up(spec: &CommandSpec, error: &str) -> bool {
    spec.command.is_script() && !OWN_WORDS.iter().any(|words| error.contains(words))
}

/// Whether a command that ends with `error` can stop the writes behind it.
fn opens_gap(spec: &CommandSpec, error: &str) -> bool {
    // One Redis has no limit at which it undoes a script or a transaction.
    let is_undone = error.contains(NOTHING_CHANGED);
    (is_failure(error.as_bytes()) && !is_made_up(spec, error) || is_undone)
        && !error.contains(REFUSED)
        && error != PARTITION_LOST
}

impl Session {
    /// Decides whether input that is about to be appended belongs to the gap.
    #[inline]
    pub(crate) fn notice_input(&mut self, bytes: usize) {
        let (gap, clients) = (&mut self.batch.gap, &self.connection.clients);
        if gap.is_open() {
            gap.count_input(bytes, !self.input.is_all_decoded(), clients.now_us());
        }
        let full_bytes = if self.connection.is_tls { FULL_READ_BYTES / 2 } else { FULL_READ_BYTES };
        gap.unread_us = (bytes >= full_bytes).then(|| clients.now_us());
    }

    /// Records that the host leaves input in the socket for now, although the session wants it.
    pub fn leave_input_unread(&mut self) {
        self.batch.gap.unread_us = Some(u64::MAX);
    }

    /// Whether the command with this ticket has waited so long that its pipeline has no time for another such wait.
    pub(crate) fn has_waited_long(&self, ticket: Ticket) -> bool {
        self.replies
            .asked(ticket)
            .is_some_and(|asked| asked.at_us + LONG_WAIT_US <= self.connection.clients.now_us())
    }

    /// Opens a gap behind the command with this ticket, if the `error` with which it is about to fail calls for one.
    #[cold]
    pub(crate) fn notice_error(&mut self, ticket: Ticket, error: &[u8]) {
        let asked = self.replies.asked(ticket).filter(|_| !self.replies.is_answered(ticket));
        let Some(spec) = asked.map(|asked| asked.spec) else { return };
        if spec.is_write {
            self.notice_full_memory(ticket, error);
        }
        let (is_late, is_batched) =
            (self.has_waited_long(ticket) && is_failure(error), self.connection.is_batched());
        let is_step = spec.is_write && is_batched;
        let has_backlog = if is_batched { !self.reads_ahead() } else { self.has_undecoded_piece() };
        if !(is_step || is_late) || !self.open_gap(spec, &String::from_utf8_lossy(error), has_backlog) {
            return;
        }
        let unsent = self.batch.sent..self.batch.entries.len();
        if is_step {
            // The writes that the host has beside this one share its fate.
            self.batch.gap.first =
                ticket.0 + u64::from(ErrorClass::of_text(error) == ErrorClass::OutcomeUnknown);
        } else if let Some(next) = self.batch.entries.get(unsent.start) {
            self.batch.gap.first = next.ticket.0.max(ticket.0 + 1);
        }
        let refuses_reads = is_late && self.may_have_written(None);
        self.batch.gap.refuses_reads = refuses_reads;
        let refusal = error_reply(self.batch.gap.error.as_deref().unwrap_or_default());
        for index in unsent {
            let later = self.batch.entries[index].ticket;
            let is_refused =
                self.replies.asked(later).is_some_and(|asked| asked.spec.is_write || refuses_reads);
            if later > ticket && is_refused && self.cancel_job(later) {
                self.answer(later, &refusal);
            }
        }
    }

    /// Like [`Self::notice_error`], for the command just decoded, which the session itself refuses.
    #[cold]
    pub(crate) fn notice_refusal(&mut self, spec: &CommandSpec, error: &str) {
        let is_step = (spec.is_write || spec.command == Command::Exec) && self.connection.is_batched();
        // The process refuses all commands for now. With a gap that holds for the whole pipeline, as in a Redis that is loading.
        if is_step || invites_resend(error.as_bytes()) {
            self.open_gap(spec, error, self.has_undecoded_piece());
        }
    }

    fn has_undecoded_piece(&self) -> bool {
        self.input.undecoded_bytes() >= PIECE_BYTES_MIN
    }

    /// Makes all undecoded input a gap, if a command's `error` calls for one. Returns whether it does.
    fn open_gap(&mut self, spec: &CommandSpec, error: &str, has_backlog: bool) -> bool {
        let cause = error.trim_ascii_end();
        if !opens_gap(spec, cause) {
            return false;
        }
        let now_us = self.connection.clients.now_us();
        let has_backlog = has_backlog || self.batch.gap.may_have_unread(now_us);
        let kind = if spec.is_write { "write" } else { "command" };
        self.batch.gap = Gap {
            error: Some(format!("{REFUSED} {kind} has failed: {cause:.200}").into()),
            first: self.replies.next_ticket().0,
            refuses_reads: self.batch.gap.is_open() && self.batch.gap.refuses_reads,
            later_bytes: 0,
            backlog_bytes: if has_backlog { BACKLOG_BYTES_MAX } else { 0 },
            unread_us: has_backlog.then(|| self.batch.gap.unread_us.unwrap_or(0).max(now_us)),
        };
        true
    }
}
