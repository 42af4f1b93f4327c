//! Sends consecutive reads at once, and repeats those whose replies could be out of order.
//!
//! A *quiet* reply was already true when its read was handed to the host, so quiet replies are in order wherever they come
//! from. Any other reply is true of some later moment. It is kept, and so are the replies directly behind it from the same
//! slot, which a partition executes in order. The run is *cut* there, and the reads behind the cut are sent again.
//!
//! # Invariants
//! - No reply behind a cut reaches the client, unless it is a failure, which shows no data.
//! - Each run gets its first read answered, or counts a tear for it.

use super::{Entry, Kind, gap};
use crate::session::Handed;
use crate::{Host, PIPELINE_MAX, Session, Slots, Ticket};
use ringfort_resp::level;

/// How often the parts of a read may fail to fit together before it becomes a transaction.
const TEARS_MAX: u8 = 2;
/// Least number of reads that a run may have. The limit follows what the last run has got answered, so that a hot key does
/// not make a long pipeline repeat itself again and again.
const READS_MIN: usize = 8;

/// What the host has found out about the reply to a read that [asks for its version](crate::ClientCommand::wants_version).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The reply has been true since the host got the read.
    Quiet,
    /// The reply is true of some moment since then.
    Changed,
    /// The reply is joined from parts that may be true of different moments.
    Torn,
}

/// The reads that the host has.
#[derive(Debug)]
pub(super) struct Run {
    /// How many more reads may join; 0 between runs.
    room: usize,
    /// Most reads of the next run.
    limit: usize,
    /// The position of the run's first entry.
    first: usize,
    /// Set below the feature level at which reads have versions. Only reads of these slots may join then.
    only_slots: Option<(Slots, u8)>,
    /// Whether the parts of a split read must fit together.
    is_atomic: bool,
    /// The number of reads behind a cut whose replies have yet to arrive.
    stale: usize,
}

impl Default for Run {
    fn default() -> Self {
        Self { room: 0, limit: PIPELINE_MAX, first: 0, only_slots: None, is_atomic: false, stale: 0 }
    }
}

impl Run {
    /// Starts a run with a read. Returns `false` if that read must be a transaction instead.
    pub(super) fn begin(&mut self, first: &Entry, host: &dyn Host) -> bool {
        let has_versions = host.map().is_some_and(|map| map.feature_level >= level::ONE_ORDER);
        self.only_slots = (!has_versions).then_some((first.slots, first.unsharded));
        (self.is_atomic, self.first) = (host.is_multikey_atomic(), usize::MAX);
        let is_split = !matches!(first.slots, Slots::One(_));
        self.room = match first.slots {
            Slots::Many if !has_versions && self.is_atomic => 0,
            _ if !has_versions && is_split => 1,
            _ => self.limit,
        };
        self.room != 0
    }

    /// Whether a command may be sent beside the reads of this run.
    #[inline]
    pub(super) fn admits(&self, next: &Entry) -> bool {
        self.room != 0
            && next.kind.is_read()
            && self.only_slots.is_none_or(|only| only == (next.slots, next.unsharded))
    }

    /// Whether the host has no read that must be sent again.
    #[inline]
    pub(super) fn is_settled(&self) -> bool {
        self.stale == 0
    }

    pub(super) fn end(&mut self) {
        if core::mem::take(&mut self.room) != 0 {
            self.widen();
        }
    }

    fn widen(&mut self) {
        self.limit = PIPELINE_MAX.min(2 * self.limit);
    }
}

impl Session {
    /// Counts the next entry as a read of the run, and returns it.
    #[inline]
    pub(super) fn send_read(&mut self, handed: Handed) -> Handed {
        let batch = &mut self.batch;
        batch.reads.first = batch.reads.first.min(batch.sent);
        batch.reads.room -= 1;
        batch.sent += 1;
        if batch.reads.room == 0 {
            batch.reads.widen();
            batch.is_closed = true;
        }
        handed.with_version(batch.reads.only_slots.is_none())
    }

    /// Whether the host still has the read with this ticket, although it will be sent again.
    #[inline]
    pub fn is_stale(&self, ticket: Ticket) -> bool {
        self.batch.reads.stale != 0 && self.batch.is_unsent(ticket)
    }

    /// Decides whether a reply is wanted, before the host [answers](Session::answer) with it. The host must call this once for
    /// each read that asks for its version, and may call it for any other command, as [`Freshness::Quiet`].
    #[inline]
    pub fn takes_reply(&mut self, ticket: Ticket, freshness: Freshness, error: Option<&[u8]>) -> bool {
        freshness == Freshness::Quiet && self.batch.reads.stale == 0
            || self.judge_reply(ticket, freshness, error)
    }

    #[inline(never)]
    fn judge_reply(&mut self, ticket: Ticket, freshness: Freshness, error: Option<&[u8]>) -> bool {
        let Some(index) = self.batch.position(ticket) else { return true };
        let (batch, is_failure) = (&mut self.batch, error.is_some_and(gap::is_failure));
        if batch.sent <= index {
            batch.reads.stale = batch.reads.stale.saturating_sub(1);
            return is_failure;
        }
        let entry = &mut batch.entries[index];
        if freshness == Freshness::Quiet || is_failure || !entry.kind.is_read() {
            return true;
        }
        if freshness == Freshness::Torn && batch.reads.is_atomic {
            entry.tears += 1;
            if entry.tears == TEARS_MAX {
                (entry.kind, entry.slots) = (Kind::Alone, Slots::Many);
            }
            self.cut_run(index + 1);
            self.batch.sent = index;
            return false;
        }
        let place = (entry.slots, entry.unsharded);
        let is_in_order =
            |next: &&Entry| matches!(place.0, Slots::One(_)) && (next.slots, next.unsharded) == place;
        let cut = index + 1 + batch.entries.range(index + 1..batch.sent).take_while(is_in_order).count();
        if cut < batch.sent {
            self.cut_run(cut);
        }
        true
    }

    /// Takes back the reads from the entry at `cut` on.
    fn cut_run(&mut self, cut: usize) {
        let batch = &mut self.batch;
        for entry in batch.entries.range(cut..batch.sent) {
            match self.replies.is_answered(entry.ticket) {
                true => self.replies.take_back(entry.ticket, gap::is_failure),
                false => batch.reads.stale += 1,
            }
        }
        (batch.sent, batch.is_closed, batch.reads.room) = (cut, true, 0);
        batch.reads.limit = (2 * cut.saturating_sub(batch.reads.first)).clamp(READS_MIN, PIPELINE_MAX);
    }
}
