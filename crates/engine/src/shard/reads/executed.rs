//! Holds the replies of a turn's reads until the worker has read the clock again, and bounds the work that a turn spends on reads.

use crate::shard::Origin;
use crate::shard::long::LONG_READS_MAX;
use crate::shard::machine::distributed::OverlayAccount;
use ringfort_store::LargeValue;
use ringfort_wire::GroupId;
use std::rc::Rc;

/// Bytes of executed reads at which further reads wait for the next turn.
const EXECUTED_BYTES_MAX: usize = 16 << 20;
/// Steps of work on collections at which further reads wait for the next turn: about 10 ms.
const EXECUTED_STEPS_MAX: usize = 1 << 19;
/// Reply bytes that count as one step, for replies that are not buffered in [`ExecutedReads`].
pub(in crate::shard) const BYTES_PER_STEP: usize = EXECUTED_BYTES_MAX / EXECUTED_STEPS_MAX;
/// Capacity for the bytes of executed reads that is kept from turn to turn.
const EXECUTED_KEPT_BYTES: usize = 1 << 20;
/// Executed reads for which memory is kept from turn to turn.
const EXECUTED_KEPT: usize = 1024;
/// Reads that were executed in this turn and are not yet answered, across all groups of a worker.
#[derive(Debug, Default)]
pub struct ExecutedReads {
    pub(super) reads: Vec<ExecutedRead>,
    /// The replies and commands of `reads`, back to back.
    pub(super) bytes: Vec<u8>,
    pub(super) steps: usize,
    /// Each running long read holds a clone, so the reference count tracks how many there are.
    pub(super) long_read_permits: Option<Rc<()>>,
    /// Counts the overlays that the worker's `Try` steps have left; `None` before its first `Try`.
    pub(in crate::shard) overlays: Option<OverlayAccount>,
}

impl ExecutedReads {
    /// Whether no executed read awaits its answer.
    pub(crate) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Passes each read to `finish` in execution order. `finish` must call [`Group::finish_read`](crate::shard::Group::finish_read) on the read's group.
    pub fn drain(&mut self, mut finish: impl FnMut(GroupId, ExecutedRead, &[u8])) {
        for read in self.reads.drain(..) {
            finish(read.group, read, &self.bytes);
        }
        self.reads.shrink_to(EXECUTED_KEPT);
        self.steps = 0;
        self.bytes.clear();
        self.bytes.shrink_to(EXECUTED_KEPT_BYTES);
    }

    /// Counts the work of a read that was answered at once.
    pub(in crate::shard) fn count(&mut self, steps: usize) {
        self.steps += steps;
    }

    /// Whether this turn's budget of bytes and steps allows another read.
    pub(crate) fn has_room(&self) -> bool {
        self.bytes.len() < EXECUTED_BYTES_MAX && self.steps < EXECUTED_STEPS_MAX
    }

    /// Whether another long read may start.
    pub(crate) fn has_long_read_permit(&self) -> bool {
        self.long_read_permits.as_ref().map_or(0, Rc::strong_count) <= LONG_READS_MAX
    }
}

/// A read that was executed. Its command and reply are ranges in the buffer of [`ExecutedReads`].
#[derive(Debug)]
pub struct ExecutedRead {
    pub(super) group: GroupId,
    pub(super) origin: Origin,
    pub(super) session: u64,
    pub(super) seq: u64,
    pub(super) since_us: u64,
    /// Whether a round issued after the read's arrival has settled. If so, neither lease nor age is checked.
    pub(super) is_confirmed: bool,
    /// Whether a follower may answer the read.
    pub(super) may_follow: bool,
    /// Whether this replica was a follower when it executed the read.
    pub(super) is_followers: bool,
    /// Whether the read has only started, and continues as the group's long read.
    pub(super) is_long: bool,
    pub(super) command: (usize, usize),
    pub(super) reply: (usize, usize),
    /// A large value that is sent after `reply`, followed by CRLF.
    pub(super) value: Option<LargeValue>,
}

impl ExecutedRead {
    /// The recipient of the reply.
    pub fn origin(&self) -> Origin {
        self.origin
    }
}
