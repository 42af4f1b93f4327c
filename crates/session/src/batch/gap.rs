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

use crate::Ticket;
use crate::connection::Connection;
use crate::dispatch::Dispatch;
use crate::multi::transaction::Transaction;
use crate::replies::ReplyQueue;
use crate::session::input::Input;
use crate::session::resends::has_effect;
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

    /// Whether the host has [left input](crate::Session::leave_input_unread) in the socket since its last read.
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

    /// Decides whether input that is about to be appended belongs to the gap.
    #[inline]
    pub(crate) fn notice_input(&mut self, bytes: usize, input: &Input, connection: &Connection) {
        if self.is_open() {
            self.count_input(bytes, !input.is_all_decoded(), connection.clients.now_us());
        }
        let full_bytes = if connection.is_tls { FULL_READ_BYTES / 2 } else { FULL_READ_BYTES };
        self.unread_us = (bytes >= full_bytes).then(|| connection.clients.now_us());
    }

    pub(super) fn leave_input(&mut self) {
        self.unread_us = Some(u64::MAX);
    }

    /// Makes all undecoded input a gap, if a command's `error` calls for one. Returns whether it does.
    pub(super) fn open(
        &mut self,
        spec: &CommandSpec,
        error: &str,
        has_backlog: bool,
        replies: &ReplyQueue,
        connection: &Connection,
    ) -> bool {
        let cause = error.trim_ascii_end();
        if !opens_gap(spec, cause) {
            return false;
        }
        let now_us = connection.clients.now_us();
        let has_backlog = has_backlog || self.may_have_unread(now_us);
        let kind = if spec.is_write { "write" } else { "command" };
        *self = Self {
            error: Some(format!("{REFUSED} {kind} has failed: {cause:.200}").into()),
            first: replies.next_ticket().0,
            refuses_reads: self.is_open() && self.refuses_reads,
            later_bytes: 0,
            backlog_bytes: if has_backlog { BACKLOG_BYTES_MAX } else { 0 },
            unread_us: has_backlog.then(|| self.unread_us.unwrap_or(0).max(now_us)),
        };
        true
    }

    /// Extends the gap to the decoded writes from the ticket with this number on.
    pub(super) fn stop_writes_from(&mut self, first: u64) {
        self.first = first;
    }

    /// Decides whether the gap refuses reads too. Returns the reply to a command that it refuses.
    pub(super) fn refuse(&mut self, refuses_reads: bool) -> Vec<u8> {
        self.refuses_reads = refuses_reads;
        error_reply(self.error.as_deref().unwrap_or_default())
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
