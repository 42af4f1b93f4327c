//! Decides when a worker compacts its log.
//!
//! Usually each group gets a snapshot when its own log is large. But many small logs can fill a disk too, and they share
//! their segments, so a snapshot of one frees nothing. When [space](super::disk_space) gets short, the worker therefore
//! does a *full compaction*:
//!
//! 1. It seals the newest segment, so that later records go to another one.
//! 2. It writes a snapshot of each group for which that is worthwhile, one after the other.
//! 3. It copies what is still live out of the sealed segments, and deletes them.
//!
//! None of this is recorded. After a crash the worker finds the space short again, and starts another compaction.

use super::disk_space::GRACE_TICKS;
use super::snapshots::cause;
use super::{Storage, ignore_disk_full};
use crate::log::{LogError, RewriteRead, parse_stored_id};
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::core::{Context, HOUSEKEEPING_TICKS, Job};
use ringfort_ordered::sort;
use ringfort_wire::{ClusterMap, GroupId};

/// Ticks between two checks of the free disk space (100 ms). While it is short, every tick checks it.
const DISK_SPACE_TICKS: u64 = 100 / TICK_MS;
/// A file system frees nothing less than a block.
const GAIN_BYTES_MIN: u64 = 4096;
/// A shorter log gets no snapshot, because even an empty snapshot has half this size.
const SNAPSHOT_GAIN_BYTES_MIN: u64 = 1024;
/// Bytes that are worth writing in order to free one.
const WRITTEN_PER_FREED: u64 = 16;
/// A full compaction with a small gain waits this many times as long as the last one took. It may rewrite all data.
const REST_FACTOR: u64 = 4;
/// The replicas' thresholds for a snapshot are spread over this many percent below the nominal one.
const SPREAD_PERCENT: usize = 30;
/// The distance between the thresholds of consecutive groups. It has no common factor with the spread, so all values occur.
const GROUP_STEP_PERCENT: usize = 7;

/// The state of a worker's full compactions.
#[derive(Debug, Default)]
pub(super) struct Compaction {
    running: Option<FullCompaction>,
    /// Tick until which only a large gain starts the next one.
    rest_until: u64,
    /// Tick until which none starts, because the last one has failed.
    retry_at: u64,
}

#[derive(Debug)]
struct FullCompaction {
    started_at: u64,
    /// The groups that still need a snapshot. The next one is last.
    waiting: Vec<u16>,
    /// The group whose snapshot has been requested, and the index of its previous snapshot.
    requested: Option<(u16, u64)>,
}

impl Compaction {
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    fn is_writing_snapshots(&self) -> bool {
        self.running.as_ref().is_some_and(|full| full.requested.is_some() || !full.waiting.is_empty())
    }
}

impl Storage {
    /// Requests a snapshot of each group whose own log is large.
    pub(crate) fn compact_large_logs(&mut self, cx: &Context) {
        for group in cx.groups.iter() {
            let id = group.id().0;
            let bytes = self.log.borrow().group_bytes(cx.stored_id(id));
            let percent = cx.ports.map.as_ref().map_or(100, |map| threshold_percent(map, group));
            // A snapshot that does not fit would take the reserve again and again.
            if group.is_compaction_due(bytes * 100 / percent, cx.options.compact_bytes_min)
                && self.disk_space.can_compact(group.next_snapshot().bytes)
            {
                self.snapshots.request(id);
            }
        }
    }

    /// Whether this tick must measure the free space.
    pub(crate) fn is_space_check_due(&self, cx: &Context) -> bool {
        let is_dozing =
            cx.time.is_idle() && !cx.groups.has_awake_partition() && !cx.time.is_every(HOUSEKEEPING_TICKS);
        cx.time.is_every(DISK_SPACE_TICKS) && !is_dozing
            || self.disk_space.is_low()
            || self.compaction.is_running()
    }

    /// Measures the free space, and starts or continues a full compaction if it is short. None starts during a replay.
    pub(crate) fn check_disk_space(&mut self, cx: &mut Context, is_replaying: bool) {
        // Space that cannot be measured counts as enough.
        let free = self.log.borrow().disk_free().unwrap_or(u64::MAX);
        let need = cx.shared.publish_compaction_need(cx.options.worker, compaction_need(cx));
        self.note_flushes(cx);
        let keeper = cx.shared.flush_keeper.get();
        let free = keeper.map_or(free, |keeper| self.disk_space.reclaim_from(&**keeper, free, need));
        if self.disk_space.update(free, need, cx.time.ticks()) {
            cx.groups.iter_mut().for_each(|group| group.postpone_transfer(GRACE_TICKS));
        }
        *cx.shared.spare_disk_bytes.lock() = Some(self.disk_space.spare_bytes());
        if !is_replaying {
            self.start_full_compaction(cx);
        }
        // A compaction that has only just started needs its room too, and so does one that waits for another attempt.
        if self.compaction.is_running() || cx.time.ticks() < self.compaction.retry_at {
            self.disk_space.keep_room_for_compaction();
        }
        self.continue_full_compaction(cx);
    }

    /// Starts a full compaction if it frees enough. A new one may replace one that is copying, which can take long.
    fn start_full_compaction(&mut self, cx: &mut Context) {
        if self.compaction.is_writing_snapshots()
            || cx.time.ticks() < self.compaction.retry_at
            || self.log.borrow().has_staged()
        {
            return;
        }
        let workers = u64::from(cx.shared.workers.max(1));
        let gain_min = (self.disk_space.gain_min() / workers).max(GAIN_BYTES_MIN);
        // Start well before the next limit, because writes go on meanwhile. On a low disk the logs hardly grow, so waiting
        // for a large gain could take for ever.
        let gain_wanted = match self.disk_space.is_low() && self.compaction.rest_until <= cx.time.ticks() {
            true => gain_min,
            false => gain_min.max(self.disk_space.bytes_to_next_limit() / 2 / workers),
        };
        let group_gain_min = gain_wanted / 2 / cx.groups.iter().count().max(1) as u64;
        let gains = || {
            cx.groups.iter().filter_map(|group| Some((group, self.snapshot_gain(cx, group, group_gain_min)?)))
        };
        let can_copy = !self.compaction.is_running() && self.is_copying_worthwhile();
        let dead_bytes = if can_copy { self.log.borrow().dead_bytes() } else { 0 };
        let gain = dead_bytes + gains().map(|(_, gain)| gain).sum::<u64>();
        if gain < gain_wanted {
            return;
        }
        // If not all snapshots fit, those should come first that free the most for the space that they take.
        let mut groups: Vec<_> = gains().collect();
        sort::by_key(&mut groups, |(group, gain)| gain / group.next_snapshot().growth().max(1));
        let waiting: Vec<u16> = groups.iter().map(|(group, _)| group.id().0).collect();
        ringfort_net::event!(
            DEBUG,
            gain,
            snapshots = waiting.len(),
            "disk space is short: compacting the whole log"
        );
        self.log.borrow_mut().seal(gain_min / 2);
        self.compaction.running =
            Some(FullCompaction { started_at: cx.time.ticks(), waiting, requested: None });
        cx.time.mark_active();
    }

    /// The bytes that a snapshot of `group` makes obsolete. `None` if it is impossible, or if they are fewer than `gain_min`
    /// and few for the snapshot's size, so that the entries are better copied.
    fn snapshot_gain(&self, cx: &Context, group: &Group, gain_min: u64) -> Option<u64> {
        let next = group.next_snapshot();
        let gain = self.log.borrow().group_bytes(cx.stored_id(group.id().0)) + next.shrinkage();
        let is_worthwhile = gain >= gain_min.min(next.bytes / WRITTEN_PER_FREED).max(SNAPSHOT_GAIN_BYTES_MIN);
        (is_worthwhile && self.can_snapshot(cx, group)).then_some(gain)
    }

    fn can_snapshot(&self, cx: &Context, group: &Group) -> bool {
        let (space, next) = (&self.disk_space, group.next_snapshot());
        // If some groups must keep their logs, deleting a segment takes room for a copy of their entries.
        let leaves_room =
            || next.growth() == 0 || space.can_compact(next.growth() + cx.options.log.segment_bytes);
        group.needs_snapshot(group.raft().applied_index())
            && (space.can_compact_all() || space.can_compact(next.bytes) && leaves_room())
    }

    /// Whether the live records of the oldest segment fit on the disk, and enough of the log is dead to copy them.
    fn is_copying_worthwhile(&self) -> bool {
        let log = self.log.borrow();
        let bytes = log.oldest_live_bytes();
        self.disk_space.can_compact(bytes) && bytes / WRITTEN_PER_FREED <= log.dead_bytes()
    }

    fn continue_full_compaction(&mut self, cx: &mut Context) {
        let Some(mut full) = self.compaction.running.take() else { return };
        let is_running = if self.log_writer.is_failing() {
            false
        } else {
            // The last snapshot point may still be staged, and the entries before it then count as live.
            self.continue_snapshots(cx, &mut full)
                || self.log.borrow().has_staged()
                || self.continue_copying(cx)
        };
        if is_running {
            self.compaction.running = Some(full);
            return;
        }
        self.log.borrow_mut().set_freeing_sealed(false);
        self.compaction.rest_until = cx.time.ticks() + REST_FACTOR * (cx.time.ticks() - full.started_at);
        if self.log.borrow().has_sealed() {
            self.compaction.retry_at = cx.time.ticks() + HOUSEKEEPING_TICKS;
        }
    }

    /// Requests the next snapshot once the last one has ended. Returns `false` when all have.
    fn continue_snapshots(&mut self, cx: &Context, full: &mut FullCompaction) -> bool {
        if let Some((id, previous_index)) = full.requested
            && let Some(group) = cx.groups.get(id)
        {
            if group.is_writing_snapshot() || self.snapshots.is_requested(id) {
                return true;
            }
            if group.raft().mark_index() == previous_index {
                self.compaction.retry_at = cx.time.ticks() + HOUSEKEEPING_TICKS;
            }
        }
        let mut groups = std::iter::from_fn(|| full.waiting.pop()).filter_map(|id| cx.groups.get(id));
        let next = groups.find(|group| self.can_snapshot(cx, group));
        full.requested = next.map(|group| (group.id().0, group.raft().mark_index()));
        full.requested.inspect(|&(id, _)| self.snapshots.request(id)).is_some()
    }

    /// Has the log free its sealed segments. Returns `false` when they are gone, or cannot be freed.
    fn continue_copying(&mut self, cx: &mut Context) -> bool {
        // Only a sync deletes segments, and the periodic one may be a second away.
        self.sync(cx);
        self.log.borrow_mut().set_freeing_sealed(true);
        self.log.borrow().has_sealed()
            && self.is_copying_worthwhile()
            && !self.log_writer.is_maintenance_paused(cx.time.ticks())
    }

    /// Frees dead log segments, one small piece for each of the `ticks` because commands wait meanwhile. That makes up to 6 MiB/s.
    pub(crate) fn free_segments(&mut self, cx: &mut Context, ticks: u64) -> Result<(), LogError> {
        for _ in 0..ticks {
            if self.log.borrow().has_staged() || self.log_writer.is_maintenance_paused(cx.time.ticks()) {
                break;
            }
            let maintained = self.log.borrow_mut().maintain();
            maintained.or_else(|error| self.handle_maintenance_error(cx, error))?;
            let job = self.log.borrow_mut().rewrite_job();
            cx.jobs.extend(job.map(Job::Rewrite));
        }
        Ok(())
    }

    /// Takes the live records that a job has read from an old segment.
    pub(crate) fn rewrite_read(
        &mut self,
        cx: &Context,
        result: Result<RewriteRead, LogError>,
    ) -> Result<(), LogError> {
        let read = self.log.borrow_mut().rewrite_read(result);
        read.or_else(|error| self.handle_maintenance_error(cx, error))
    }

    /// Handles a failure to free old log segments. An unreadable entry cannot be copied out of its segment, so a
    /// snapshot replaces it once it is applied.
    fn handle_maintenance_error(&mut self, cx: &Context, error: LogError) -> Result<(), LogError> {
        let LogError::Unreadable { group, index, source } = error else { return ignore_disk_full(error) };

        let (id, _) = parse_stored_id(group);
        let state = cx.groups.get(id).filter(|_| cx.stored_id(id) == group);
        if state.is_some_and(|state| index <= state.raft().applied_index()) {
            self.snapshots.request(id);
        }
        // Log the error once per entry, not at every retry.
        if self.log_writer.pause_maintenance(group, index, cx.time.ticks()) {
            let error = cause(&source);
            ringfort_net::event!(ERROR,
                group = %GroupId(id), index, error,
                "an entry cannot be read back from the log: its segment is kept until a snapshot has taken its place"
            );
        }
        Ok(())
    }
}

/// The space that new snapshots of all groups take before any segment can be deleted: what they have grown by, and the
/// largest old snapshot, which stays until its successor is durable.
fn compaction_need(cx: &Context) -> u64 {
    let (mut growth, mut largest, mut written) = (0, 0, 0);
    for next in cx.groups.iter().map(Group::next_snapshot) {
        growth += next.growth();
        largest = next.bytes.min(next.replaced_bytes).max(largest);
        written += next.written_bytes;
    }
    (growth + largest).saturating_sub(written)
}

/// The part of the nominal size at which a replica compacts its log.
///
/// The logs of a group's replicas grow together, and under an even load those of all groups do. With one threshold, all disks
/// would be busy with snapshots at once, and no majority would be quick.
fn threshold_percent(map: &ClusterMap, group: &Group) -> u64 {
    let replicas = map.group(group.id()).map_or(&[][..], |spec| &spec.replicas);
    let rank = replicas.iter().position(|replica| replica.id == group.raft().replica());
    let by_rank = rank.map_or(0, |rank| rank * SPREAD_PERCENT / replicas.len());
    let by_group = usize::from(group.id().0) * GROUP_STEP_PERCENT;
    (100 - (by_rank + by_group) % SPREAD_PERCENT) as u64
}
