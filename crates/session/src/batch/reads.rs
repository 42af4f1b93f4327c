//! Sends consecutive reads at once, and repeats those whose replies could be out of order.
//!
//! A *quiet* reply was already true when its read was handed to the host, so quiet replies are in order wherever they come
//! from. Any other reply is true of some later moment. It is kept, and so are the replies directly behind it from the same
//! partition, which executes them in order. The run is *cut* there, and the reads behind the cut are sent again.
//!
//! If others keep writing the keys, each run gets a single reply and may wait a commit for it. So after a few cuts the
//! remaining reads go as one EXEC.
//!
//! # Invariants
//! - No reply behind a cut reaches the client, unless it is a failure, which shows no data.
//! - Each run gets its first read answered, or counts a tear for it.

use super::{BATCH_BYTES_MAX, Batch, Entry, Kind, Units, gap};
use crate::replies::ReplyQueue;
use crate::session::Handed;
use crate::{Host, PIPELINE_MAX, Slots, Ticket};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ErrorClass};
use ringfort_ring::Slot;

/// How often the parts of a read may fail to fit together before it becomes a transaction.
const TEARS_MAX: u8 = 2;
/// Least number of reads that a run may have. The limit follows what the last run has got answered, so that a hot key does
/// not make a long pipeline repeat itself again and again.
const READS_MIN: usize = 8;
/// The cuts behind changed replies after which a batch sends its reads as an EXEC, if at least [`READS_MIN`] remain.
const CUTS_MAX: usize = 3;
/// How the errors begin for which an MGET is read again in pieces.
const TOO_LARGE: &[u8] = b"ERR the reply is too large";

/// What the host has found out about the reply to a read that [asks for its version](crate::ClientCommand::wants_version).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The reply has been true since the host got the read.
    Quiet,
    /// The reply is true of some moment since then.
    Changed,
    /// Like `Changed`, but the read has run ahead of a transaction that earlier reads of its slot may have come after.
    AheadOfHold,
    /// The reply is joined from parts that may be true of different moments.
    Torn,
}

/// The reads that the host has.
#[derive(Debug)]
pub(super) struct SentReads {
    /// How many more reads may join; 0 between runs.
    room: usize,
    /// Most reads of the next run.
    limit: usize,
    /// The position of the run's first entry.
    first: usize,
    /// Whether the parts of a split read must fit together.
    is_atomic: bool,
    pub(super) units: Units,
    /// The number of reads behind a cut whose replies have yet to arrive.
    stale: usize,
    /// How often a changed reply has cut a run of this batch.
    cuts: usize,
    /// The replies to the reads whose partitions have not answered in time, by slot.
    pub(super) timeouts: OrderedMap<Slot, Vec<u8>>,
}

impl Default for SentReads {
    fn default() -> Self {
        Self {
            room: 0,
            limit: PIPELINE_MAX,
            first: 0,
            is_atomic: false,
            units: Units::default(),
            stale: 0,
            cuts: 0,
            timeouts: OrderedMap::new(),
        }
    }
}

impl SentReads {
    /// Starts a run with the read at `position`.
    pub(super) fn begin(&mut self, position: usize, host: &dyn Host) {
        self.first = position;
        self.is_atomic = host.is_multikey_atomic();
        self.units = Units::of(host);
        self.room = self.limit;
    }

    /// Whether a command may be sent beside the reads of this run.
    #[inline]
    pub(super) fn admits(&self, next: &Entry) -> bool {
        self.room != 0 && next.kind.is_read()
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

    /// Forgets the reads of a batch that has ended.
    pub(super) fn clear(&mut self) {
        self.end();
        (self.stale, self.cuts) = (0, 0);
        if !self.timeouts.is_empty() {
            self.timeouts.clear();
        }
    }

    fn widen(&mut self) {
        self.limit = PIPELINE_MAX.min(2 * self.limit);
    }
}

impl Batch {
    /// Counts the next entry as a read of the run, and returns it.
    #[inline]
    pub(super) fn send_read(&mut self, handed: Handed) -> Handed {
        self.reads.room -= 1;
        self.sent += 1;
        if self.reads.room == 0 {
            self.reads.widen();
            self.is_closed = true;
        }
        handed.with_version()
    }

    /// The number of the next reads that go as one EXEC of at most `entries_max`, because their keys keep changing.
    pub(super) fn contended_reads(&mut self, entries_max: usize, replies: &ReplyQueue) -> Option<usize> {
        if self.reads.cuts < CUTS_MAX {
            return None;
        }
        let next = &self.entries[self.sent..];
        let fits = |entry: &&Entry| {
            entry.kind == Kind::Read
                && !entry.is_tried()
                && entry.unsharded == next[0].unsharded
                && entry.bytes.end - next[0].bytes.start <= BATCH_BYTES_MAX
                && !replies.is_answered(entry.ticket)
        };
        let count = next.iter().take(entries_max).take_while(fits).count();
        (count >= READS_MIN).then(|| {
            // A batch ends with its first run, so a short limit would leave the next one too few reads to join.
            self.reads.limit = PIPELINE_MAX;
            count
        })
    }

    #[inline(never)]
    pub(super) fn judge_reply(
        &mut self,
        ticket: Ticket,
        freshness: Freshness,
        error: Option<&[u8]>,
        replies: &mut ReplyQueue,
    ) -> bool {
        let Some(index) = self.position(ticket).filter(|index| self.entries[*index].kind.is_read()) else {
            return true;
        };
        let (entry, is_stale) = (&mut self.entries[index], index >= self.sent);
        if is_stale {
            debug_assert!(self.reads.stale != 0, "the host answers only the reads that it has");
            self.reads.stale = self.reads.stale.saturating_sub(1);
        }
        let is_tried = entry.is_tried();
        if let Some(error) = error.filter(|error| gap::is_failure(error) && !(is_tried && is_stale)) {
            if let (ErrorClass::ClusterDown, Slots::One(slot)) = (ErrorClass::of_text(error), entry.slots) {
                self.reads.timeouts.insert(slot, [b"-", error].concat());
            }
            // A failed write stops the later ones, also those that are on their way as reads.
            if is_tried {
                self.cut_run(index + 1, replies);
            }
            return true;
        }
        if is_tried && self.ends_try(ticket, error) {
            if !is_stale {
                self.repeat_from(index, replies);
            }
            return false;
        }
        let entry = &mut self.entries[index];
        match freshness {
            _ if is_stale => false,
            _ if error.is_some_and(|error| error.starts_with(TOO_LARGE))
                && entry.spec.command == Command::MGet =>
            {
                (entry.kind, entry.slots, entry.is_large) = (Kind::Alone, Slots::Many, true);
                self.repeat_from(index, replies);
                false
            }
            Freshness::Quiet => true,
            Freshness::Torn if self.reads.is_atomic => {
                entry.tears += 1;
                if entry.tears == TEARS_MAX {
                    entry.kind = Kind::Alone;
                    entry.slots = Slots::Many;
                }
                self.repeat_from(index, replies);
                false
            }
            Freshness::AheadOfHold if index != self.reads.first => {
                self.repeat_from(index, replies);
                false
            }
            Freshness::Changed | Freshness::AheadOfHold | Freshness::Torn => {
                self.cut_behind(index, replies);
                true
            }
        }
    }

    /// Cuts the run behind a read that is not quiet, and behind those that its partition executes after it.
    fn cut_behind(&mut self, index: usize, replies: &mut ReplyQueue) {
        let (entries, sent) = (&self.entries, self.sent);
        // A reply that has come earlier may be older, for example if the link was lost in between.
        let follows =
            |next: &&Entry| self.reads.units.join(next, &entries[index]) && !replies.is_answered(next.ticket);
        let cut = index + 1 + entries[index + 1..sent].iter().take_while(follows).count();
        if cut < sent {
            self.reads.cuts += 1;
            self.cut_run(cut, replies);
        }
    }

    /// Cuts the run in front of a read whose reply has just been dropped.
    fn repeat_from(&mut self, index: usize, replies: &mut ReplyQueue) {
        self.cut_run(index + 1, replies);
        self.sent = index;
    }

    /// Takes back the reads from the entry at `cut` on.
    fn cut_run(&mut self, cut: usize, replies: &mut ReplyQueue) {
        for entry in &self.entries[cut..self.sent] {
            match replies.is_answered(entry.ticket) {
                true => replies.take_back(entry.ticket, gap::is_failure),
                false => self.reads.stale += 1,
            }
        }
        self.sent = cut;
        self.is_closed = true;
        self.reads.room = 0;
        self.reads.limit = (2 * (cut - self.reads.first)).clamp(READS_MIN, PIPELINE_MAX);
    }
}
