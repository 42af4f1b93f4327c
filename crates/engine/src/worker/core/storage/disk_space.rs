//! Decides what a worker may still write as its disk fills up.
//!
//! Only snapshots let a log shrink, and they need space first. So writes are refused while there is still enough for that.
//! What remains is the *reserve*. It also serves the small log entries that elections and reads over several slots need.
//!
//! The limits derive from `disk_free_min`, by default 256 MiB, and from the *need*: the space that it takes to compact all
//! logs of the node.
//!
//! | free space below | consequence |
//! | --- | --- |
//! | 64 MiB above the next row | the files from before a flush are deleted |
//! | 256 MiB, or the need plus 128 MiB | the disk is *low*: other nodes should lead, and clients' writes are refused |
//! | the need plus 64 MiB, during a compaction | followers take only small entries, so that the compaction can finish |
//! | 4 MiB | the reserve is used up: leaders admit nothing |
//! | 2 MiB | followers take only small entries |

use super::Storage;
use super::flushes::FlushKeeper;
use crate::shard::raft::TICK_MS;
use ringfort_resp::Command;
use ringfort_wire::distributed::{Step, step_of};
use ringfort_wire::request::CommandBody;

/// Ticks for which a leader goes on as usual after its disk has become low (400 ms). Replicas store the same data, so their
/// disks often fill up together, and it takes this long for the followers to notice and report that.
pub(super) const GRACE_TICKS: u64 = 400 / TICK_MS;
/// Ticks for which a low disk needs an eighth more than the limit (10 s). Otherwise a disk near the limit would hand its
/// leaderships back and forth. This must end, because compaction may be unable to free that much.
const HYSTERESIS_TICKS: u64 = 10_000 / TICK_MS;
/// The reserve is used up at `disk_free_min` divided by this. The rest is for votes and for the node's own files.
pub const RESERVE_END_DIVISOR: u64 = 64;
/// Size up to which a Raft message is small. It covers the first entry of a new leader, without which no read is answered.
const SMALL_APPEND_BYTES: usize = 512;

/// The free space of a worker's disk at the last check.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    free_min: u64,
    /// `u64::MAX` while unknown.
    free: u64,
    need: u64,
    /// The tick at which the disk became low.
    low_since: Option<u64>,
    refuses_writes: bool,
    /// Whether a compaction needs what is left.
    awaits_compaction: bool,
    /// The bytes of entries that followers may still take before the next check.
    append_bytes_left: u64,
}

impl DiskSpace {
    pub(crate) fn new(free_min: u64) -> Self {
        Self {
            free_min,
            free: u64::MAX,
            need: 0,
            low_since: None,
            refuses_writes: false,
            awaits_compaction: false,
            append_bytes_left: u64::MAX,
        }
    }

    /// Records a check. Returns whether the [grace period](GRACE_TICKS) starts with it.
    pub(crate) fn update(&mut self, free: u64, need: u64, ticks: u64) -> bool {
        (self.free, self.need) = (free, need);
        let was_low = self.is_low();
        let is_recent = self.low_since.is_some_and(|since| ticks < since + HYSTERESIS_TICKS);
        let is_low = free < self.limit() + if is_recent { self.free_min / 8 } else { 0 };
        self.low_since = is_low.then(|| self.low_since.unwrap_or(ticks));
        self.append_bytes_left = self.append_bytes_max();
        let is_urgent = std::mem::take(&mut self.awaits_compaction) || free < self.reserve_end();

        // A node that starts on a low disk leads nothing yet, and needs no grace period.
        let is_overdue = |since| since <= GRACE_TICKS || since + GRACE_TICKS <= ticks;
        let refuses_writes =
            self.low_since.is_some_and(|since| is_overdue(since) || is_urgent || self.refuses_writes);
        match (self.refuses_writes, refuses_writes) {
            (false, true) => ringfort_net::cluster_event!(
                ERROR,
                Unfit,
                format!(
                    "the disk is almost full, under {} MiB are free: writes are refused until there is room",
                    self.limit() >> 20
                )
            ),
            (true, false) => {
                ringfort_net::cluster_event!(INFO, Unfit, "the disk has room again: writes are accepted")
            }
            _ => {}
        }
        self.refuses_writes = refuses_writes;
        is_low && !was_low && !refuses_writes
    }

    /// Has the files from before a flush deleted shortly before the disk is low. Returns the space that counts as free:
    /// the disk is not low during that deletion, unless it is about to be full.
    pub(super) fn reclaim_from(&mut self, keeper: &dyn FlushKeeper, free: u64, need: u64) -> u64 {
        self.need = need;
        let wanted = self.limit() + self.free_min / 4;
        let is_deleting = keeper.report_space(free < wanted);
        if is_deleting && free >= 2 * self.reserve_end() { wanted } else { free }
    }

    /// Stops large appends until the next check, if they could take the room of a compaction.
    pub(super) fn keep_room_for_compaction(&mut self) {
        if (self.need..self.need + self.free_min / 4).contains(&self.free) {
            self.awaits_compaction = true;
            self.append_bytes_left = 0;
        }
    }

    pub(crate) fn is_low(&self) -> bool {
        self.low_since.is_some()
    }

    /// Whether compaction may write `bytes`. It may go beyond the reserve, because nothing else would bring that back.
    pub(crate) fn can_compact(&self, bytes: u64) -> bool {
        bytes + self.reserve_end().min(self.free / 2) <= self.free
    }

    /// Whether all logs of the node can be compacted.
    pub(super) fn can_compact_all(&self) -> bool {
        self.can_compact(self.need)
    }

    /// The bytes until the disk is low.
    pub(super) fn spare_bytes(&self) -> u64 {
        self.free.saturating_sub(self.limit())
    }

    /// The bytes until the disk is low, or else until it has no room for compaction, or else until it is full.
    pub(super) fn bytes_to_next_limit(&self) -> u64 {
        self.free.checked_sub(self.limit()).or_else(|| self.free.checked_sub(self.need)).unwrap_or(self.free)
    }

    /// The least that is worth a compaction of the node's logs.
    pub(super) fn gain_min(&self) -> u64 {
        self.reserve_end().min(self.free / 4)
    }

    /// The bytes that followers may take between two checks. One that catches up would otherwise fill the disk unnoticed.
    fn append_bytes_max(&self) -> u64 {
        // An entry may add as much to the need as it takes from the free space.
        let spare = self.free.checked_sub(self.need).unwrap_or(self.free) / 2;
        // Followers go further than leaders, so that what a leader has admitted can commit.
        spare.max(self.reserve_end() / 2).min(self.free.saturating_sub(self.reserve_end() / 2))
    }

    fn limit(&self) -> u64 {
        self.free_min.max(self.need + self.free_min / 2)
    }

    fn reserve_end(&self) -> u64 {
        self.free_min / RESERVE_END_DIVISOR
    }
}

impl Storage {
    /// Whether clients' writes are refused for lack of disk space.
    #[inline]
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_space.refuses_writes || self.log_writer.is_failing()
    }

    /// Whether a follower may take a message with `bytes` of entries. Its leader may have room, and would fill this disk.
    #[inline]
    pub(crate) fn can_append(&self, bytes: usize) -> bool {
        !self.log_writer.is_failing()
            && self.can_stage(bytes)
            && (bytes <= SMALL_APPEND_BYTES || bytes as u64 <= self.disk_space.append_bytes_left)
    }

    /// Whether `bytes` can be logged without using the reserve up.
    pub(crate) fn has_reserve_for(&self, bytes: usize) -> bool {
        !self.log_writer.is_failing() && bytes as u64 + self.disk_space.reserve_end() <= self.disk_space.free
    }

    /// Whether the disk is low or full, so that other nodes should lead.
    pub(crate) fn lacks_space(&self) -> bool {
        self.disk_space.is_low() || self.log_writer.is_failing()
    }

    /// Records that a follower has taken `bytes` of entries.
    #[inline]
    pub(crate) fn count_append(&mut self, bytes: usize) {
        self.disk_space.append_bytes_left = self.disk_space.append_bytes_left.saturating_sub(bytes as u64);
    }
}

/// Whether an encoded command is logged although writes are refused, while the reserve lasts.
pub(crate) fn may_use_reserve(command: &[u8]) -> bool {
    // A transaction that only reads has all logged steps too. One that writes is refused at its `Try`, so it must not share
    // its holds.
    step_of(command).is_some()
        && !matches!(Step::decode(command), Ok(Step::Share { .. } | Step::Stage { growth: 1.., .. }))
        || matches!(
            CommandBody::decode(command).ok().and_then(|body| Command::from_u16(body.command)),
            // A script must be loaded even if it only reads. Deleting is the way out if the data itself fills the disk.
            // The messages of runs that are not confirmed would count as lost.
            Some(
                Command::ScriptKeep
                    | Command::ConfirmSequenceNumbers
                    | Command::Del
                    | Command::Unlink
                    | Command::FlushDb
                    | Command::FlushAll
            )
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether there are files from before a flush.
    impl FlushKeeper for bool {
        fn note(
            &self,
            _: u16,
            _: ringfort_store::AppliedFlush,
            _: bool,
            _: &std::sync::Arc<ringfort_wire::ClusterMap>,
        ) {
        }

        fn keep_noted(&self) {}

        fn report_space(&self, is_short: bool) -> bool {
            *self && is_short
        }
    }

    #[test]
    fn no_write_is_refused_while_the_files_from_before_a_flush_are_deleted() {
        for (has_files, free, refuses_writes) in [(true, 100, false), (false, 100, true), (true, 1, true)] {
            let mut space = DiskSpace::new(256);
            let free = space.reclaim_from(&has_files, free, 0);
            space.update(free, 0, 0);
            assert_eq!(space.refuses_writes, refuses_writes);
        }
    }
}
