//! Takes the host's replies to the steps of a batch, and answers the entries that get no reply of their own.

use super::gap::{LONG_WAIT_US, is_failure};
use super::{Entry, Freshness, Joined, Kind};
use crate::session::Pending;
use crate::session::resends::{PIECE_BYTES_MIN, invites_resend};
use crate::{Answer, Host, Session, Slots, Ticket};
use core::ops::Range;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, CommandSpec, ErrorClass, ReplyWriter, discard_cause, reply};
use ringfort_wire::monitored;

const MALFORMED: &[u8] = b"-ERR a node sent a malformed reply\r\n";
const AMONG_UNKNOWN: &[u8] = b"-TRYAGAIN The read stands between writes that were not confirmed\r\n";

impl Session {
    /// Whether the host still has the read with this ticket, although it will be sent again.
    #[inline]
    pub fn is_stale(&self, ticket: Ticket) -> bool {
        !self.batch.reads.is_settled() && self.batch.is_unsent(ticket)
    }

    /// Decides whether a reply is wanted, before the host [answers](Session::answer) with it. The host must call this once for
    /// each read that asks for its version, and may call it for any other command, as [`Freshness::Quiet`].
    #[inline]
    pub fn takes_reply(&mut self, ticket: Ticket, freshness: Freshness, error: Option<&[u8]>) -> bool {
        freshness == Freshness::Quiet && self.batch.reads.is_settled() && error.is_none()
            || matches!(self.pending.get(&ticket), Some(Pending::Joined(_)))
            || self.batch.judge_reply(ticket, freshness, error, &mut self.replies)
    }

    /// Answers the unsent reads of the partitions that have just failed other reads. Each of their steps would otherwise wait
    /// for a deadline of its own.
    pub(super) fn fail_reads_of_silent_partitions(&mut self, host: &dyn Host) {
        let Some(map) = host.map().filter(|_| !self.batch.reads.timeouts.is_empty()) else { return };
        let timeouts = core::mem::take(&mut self.batch.reads.timeouts).into_iter();
        let errors: OrderedMap<_, _> =
            timeouts.map(|(slot, error)| (map.partitions.of(slot), error)).collect();
        for index in self.batch.sent..self.batch.entries.len() {
            if let Entry { ticket, spec, kind: Kind::Read, slots: Slots::One(slot), .. } =
                self.batch.entries[index]
                && !spec.is_write
                && let Some(error) = errors.get(&map.partitions.of(slot))
            {
                self.answer(ticket, error);
            }
        }
    }

    /// Refuses the next writes of a partition that has just been full, up to a command that could free memory. No EXEC with them
    /// would succeed, so each would take a commit of its own.
    pub(super) fn refuse_writes_of_full_partition(&mut self, host: &dyn Host) {
        let Some(((full, error), map)) = self.batch.writes.full.take().zip(host.map()) else { return };
        for index in self.batch.sent..self.batch.entries.len() {
            match self.batch.entries[index] {
                Entry { spec, kind: Kind::Read, .. } if !spec.is_write => {}
                Entry { ticket, spec, kind: Kind::Write, slots, .. }
                    if spec.may_need_memory() && !spec.command.is_script() =>
                {
                    if matches!(slots, Slots::One(slot) if map.partitions.of(slot) == map.partitions.of(full))
                        && !self.replies.is_answered(ticket)
                    {
                        self.answer(ticket, &error);
                    }
                }
                _ => break,
            }
        }
        // `answer` takes each error above for a new refusal by the partition, and sets `full` again.
        self.batch.writes.full = None;
    }

    /// Divides the reply to an EXEC among its entries, or lets them be sent again.
    pub(crate) fn answer_joined(&mut self, ticket: Ticket, mut joined: Joined, answer: &Answer<'_>) {
        self.pending.extend(joined.first.take().map(|first| (ticket, first)));
        // A session that has dropped its replies has dropped its batch too.
        if self.replies.is_answered(ticket) {
            return;
        }
        let answer = answer.bytes();
        if let Ok(Some((reply::Item::Array(_), head))) = reply::item(&answer, 0) {
            self.batch.writes.widen();
            return self.answer_each(joined.entries, &answer[head..]);
        }
        if !self.batch.retries_joined(&joined, &answer, &self.connection) {
            self.fail_each(joined.entries, &answer);
        }
    }

    /// Answers the entries of an EXEC with its error. A read cannot run again, because it could see the writes behind it.
    fn fail_each(&mut self, entries: Range<usize>, answer: &[u8]) {
        let error = discard_cause(answer).map_or_else(|| answer.to_vec(), |cause| [b"-", cause].concat());
        let has_only_reads = self.batch.entries[entries.start].kind == Kind::Read;
        for i in entries {
            let Entry { ticket, spec, .. } = self.batch.entries[i];
            self.answer(ticket, if spec.is_write || has_only_reads { &error } else { AMONG_UNKNOWN });
        }
    }

    /// Answers each entry from the front of the `elements` of an EXEC's reply.
    fn answer_each(&mut self, entries: Range<usize>, mut elements: &[u8]) {
        let mut array = Vec::new();
        for i in entries {
            let Entry { ticket, kind, .. } = self.batch.entries[i];
            let (all, count) = (elements, kind.commands());
            for _ in 0..count {
                elements =
                    elements.strip_prefix(crate::replies::OK).unwrap_or_else(|| monitored::split(elements).2);
            }
            match (&all[..all.len() - elements.len()], kind) {
                ([], _) => self.answer(ticket, MALFORMED),
                (own, Kind::Exec(_)) => {
                    array.clear();
                    ReplyWriter::new(&mut array, self.protocol()).array(count);
                    array.extend_from_slice(own);
                    self.answer(ticket, &array);
                }
                (own, _) => self.answer(ticket, own),
            }
        }
    }

    /// Records that the host leaves input in the socket for now, although the session wants it.
    pub fn leave_input_unread(&mut self) {
        self.batch.gap.leave_input();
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
            self.batch.notice_full_memory(ticket, error);
        }
        let (is_late, is_batched) =
            (self.has_waited_long(ticket) && is_failure(error), self.connection.is_batched());
        let is_step = spec.is_write && is_batched;
        let has_backlog = if is_batched { !self.reads_ahead() } else { self.has_undecoded_piece() };
        let gap = &mut self.batch.gap;
        if !(is_step || is_late)
            || !gap.open(spec, &String::from_utf8_lossy(error), has_backlog, &self.replies, &self.connection)
        {
            return;
        }
        let unsent = self.batch.sent..self.batch.entries.len();
        if is_step {
            // The writes that the host has beside this one share its fate.
            gap.stop_writes_from(
                ticket.0 + u64::from(ErrorClass::of_text(error) == ErrorClass::OutcomeUnknown),
            );
        } else if let Some(next) = self.batch.entries.get(unsent.start) {
            gap.stop_writes_from(next.ticket.0.max(ticket.0 + 1));
        }
        let refuses_reads = is_late && self.may_have_written(None);
        let refusal = self.batch.gap.refuse(refuses_reads);
        for index in unsent {
            let later = self.batch.entries[index].ticket;
            let is_refused =
                self.replies.asked(later).is_some_and(|asked| asked.spec.is_write || refuses_reads);
            if later > ticket && is_refused && self.cancel_job(later) {
                self.answer(later, &refusal);
            }
        }
        if is_step {
            self.refuse_publications_behind(ticket, &refusal);
        }
    }

    /// Like [`Self::notice_error`], for the command just decoded, which the session itself refuses.
    #[cold]
    pub(crate) fn notice_refusal(&mut self, spec: &CommandSpec, error: &str) {
        let is_step = (spec.is_write || spec.command == Command::Exec) && self.connection.is_batched();
        // The process refuses all commands for now. With a gap that holds for the whole pipeline, as in a Redis that is loading.
        if is_step || invites_resend(error.as_bytes()) {
            let has_backlog = self.has_undecoded_piece();
            self.batch.gap.open(spec, error, has_backlog, &self.replies, &self.connection);
        }
    }

    fn has_undecoded_piece(&self) -> bool {
        self.input.undecoded_bytes() >= PIECE_BYTES_MIN
    }
}
