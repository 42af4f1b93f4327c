//! What becomes of the source's writes around the cut-over: they are applied, also counted, or only reported as late.

use ringfort_ordered::OrderedMap;
use std::collections::VecDeque;

/// Most late writes that are listed.
const LISTED_MAX: u64 = 20;
/// Most deletions of a primary that wait to be judged. Beyond that they count as writes.
const DELETIONS_MAX: usize = 100_000;

/// The state that a cut-over shares with the threads that apply the streams, a batch of commands at a time.
#[derive(Debug, Default)]
pub struct Writes {
    /// How many batches have begun and not ended.
    pub(super) batches: usize,
    /// Whether a new batch must wait. Otherwise busy streams might never all be between two batches.
    pub(super) is_suspended: bool,
    pub(super) is_stopped: bool,
    pub(super) is_counting: bool,
    pub(super) counted: u64,
    /// The deletions that are not judged yet, by the index of their primary, the oldest first.
    deletions: OrderedMap<usize, VecDeque<Deletion>>,
    late: u64,
    warnings: Vec<String>,
}

/// A deletion of something that lives on in the cluster. It is a client's write, an expiry or an eviction.
#[derive(Debug)]
pub struct Deletion {
    /// The replication offset after the command.
    pub offset: u64,
    /// The command and its key, fit for printing.
    pub what: String,
}

impl Writes {
    /// Begins a batch, unless it must wait. Returns whether it has begun.
    pub fn begin_batch(&mut self) -> bool {
        let may_begin = !self.is_suspended;
        self.batches += usize::from(may_begin);
        may_begin
    }

    /// Ends a batch, also one that has failed.
    pub fn end_batch(&mut self) {
        self.batches -= 1;
    }

    /// Whether the streams must change nothing any more.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether a batch must [count](Self::count) its writes and [add](Self::add_deletion) its deletions first.
    pub fn is_counting(&self) -> bool {
        self.is_counting
    }

    /// Counts a client's write in a stream.
    pub fn count(&mut self, what: &str) {
        self.counted += 1;
        if self.is_stopped {
            self.report_late(what);
        }
    }

    /// Keeps a deletion until the counters of the primary with this index show whether a client has written.
    pub fn add_deletion(&mut self, primary: usize, deletion: Deletion) {
        let waiting = self.deletions.entry(primary).or_default();
        if waiting.len() < DELETIONS_MAX { waiting.push_back(deletion) } else { self.count(&deletion.what) }
    }

    /// How many writes the source has executed after the cut-over. The import fails unless there is none.
    pub fn late(&self) -> u64 {
        self.late
    }

    /// Takes the warnings of late writes.
    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    pub(super) fn report_late(&mut self, what: &str) {
        self.late += 1;
        if self.late <= LISTED_MAX {
            self.warnings
                .push(format!("the source has executed {what} after the cut-over, and the cluster has not"));
        }
    }

    /// Judges a primary's deletions up to the offset `checked`. Its clients have not written after the offset `written`.
    pub(super) fn judge_deletions(&mut self, primary: usize, checked: u64, written: u64) {
        while let Some(deletion) =
            self.deletions.entry(primary).or_default().pop_front_if(|it| it.offset <= checked)
        {
            if deletion.offset <= written {
                self.report_late(&deletion.what);
            }
        }
    }

    /// Forgets the deletions that wait to be judged, all of which the cluster applies. Returns their number.
    pub(super) fn take_deletions(&mut self) -> usize {
        std::mem::take(&mut self.deletions).values().map(VecDeque::len).sum()
    }
}
