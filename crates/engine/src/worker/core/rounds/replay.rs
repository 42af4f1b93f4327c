//! The order in which a worker's partitions [replay their logs](crate::shard::Group::is_replaying) after a restart.
//!
//! The shortest log goes first, so that as many partitions as possible serve early. A partition whose batch takes long lets the next
//! one begin, so one slow entry delays only its own partition. The meta group does not wait here: the first turn applies its log.

use super::long::LongWork;
use crate::clock::{Clock, Now};
use crate::worker::core::context::groups::Groups;
use crate::worker::core::{Core, Partitions};
use anyhow::Context as _;
use ringfort_wire::GroupId;

/// Ticks after which a batch counts as slow. An ordinary one takes a few milliseconds.
const SLOW_BATCH_TICKS: u64 = 2;

/// The partitions that replay, shortest log first.
#[derive(Debug, Default)]
pub(crate) struct ReplayQueue(Vec<Replaying>);

#[derive(Debug)]
struct Replaying {
    group: GroupId,
    log_bytes: u64,
    /// The worker's tick at which the group read its last batch.
    batch_tick: u64,
}

/// Marks an error that ended a worker while it applied entries during a replay. Such an error says nothing against the disk.
#[derive(Debug, thiserror::Error)]
#[error("the log cannot be replayed")]
pub struct ReplayFailed;

/// A clock that always shows the same time.
struct FixedClock(Now);

impl ReplayQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads a batch for the first group that needs one, unless an earlier group is still applying a recent batch.
    /// Returns whether it read one.
    fn read_next_batch(&mut self, groups: &mut Groups, long: &mut LongWork, ticks: u64) -> bool {
        for replaying in &mut self.0 {
            let Some(group) = groups.get_mut(replaying.group.0).filter(|group| group.is_replaying()) else {
                continue;
            };
            if !group.has_long_work() {
                group.read_replay_batch();
                replaying.batch_tick = ticks;
                long.enqueue_first(group);
                return true;
            }
            if ticks < replaying.batch_tick + SLOW_BATCH_TICKS {
                break;
            }
        }
        false
    }
}

impl Clock for FixedClock {
    fn now(&self) -> Now {
        self.0
    }
}

impl Core {
    /// Applies all that the logs of the partitions hold as committed, and writes nothing. Without this call the turns do the same
    /// in slices, and serve each partition as soon as it is done.
    ///
    /// # Errors
    /// An entry cannot be applied: the process must stop.
    pub fn replay(&mut self, now: Now) -> anyhow::Result<()> {
        while !self.partitions.replays.is_empty() {
            self.continue_replay(&FixedClock(now), now)?;
        }
        self.publish();
        Ok(())
    }

    /// Starts the replay of every partition that has committed entries after its snapshot.
    pub(crate) fn begin_replay(&mut self) {
        for id in (1..self.run_queue.groups_len() as u16).map(GroupId) {
            self.begin_replay_of(id);
            // A child that waits for its parent's log to be read is loading too.
            if self.awaits_child(id) {
                self.set_replaying(id, true);
            }
        }
    }

    /// Starts the replay of a partition that has just started, if it has committed entries after its snapshot.
    pub(crate) fn begin_replay_of(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(id.0) else { return };
        group.begin_replay();
        let is_replaying = group.is_replaying();
        self.set_replaying(id, is_replaying);
        if is_replaying {
            let log_bytes = self.log.borrow().group_bytes(self.stored_id(id.0));
            let position = self.partitions.replays.0.partition_point(|other| other.log_bytes <= log_bytes);
            self.partitions.replays.0.insert(position, Replaying { group: id, log_bytes, batch_tick: 0 });
        }
    }

    /// Tells the node whether its replica of a partition is loading.
    pub(crate) fn set_replaying(&self, id: GroupId, is_replaying: bool) {
        if let Some(partition) = id.partition() {
            self.shared.leaders.set_replaying(partition, self.splits(), is_replaying);
        }
    }

    /// Does the turn's share of long work, and then reads and applies at most one batch.
    #[cold]
    pub(crate) fn continue_replay(&mut self, clock: &dyn Clock, now: Now) -> anyhow::Result<()> {
        self.run_long_slices(clock, now).context(ReplayFailed)?;
        // A batch is read, applied and checked in one turn. By the next one the follower of a busy leader would always have a new
        // entry, and its replay would never end.
        let Partitions { replays, long, .. } = &mut self.partitions;
        if replays.read_next_batch(&mut self.groups, long, self.time.ticks()) {
            self.run_long_slices(clock, now).context(ReplayFailed)?;
        }
        self.end_finished_replays();
        Ok(())
    }

    /// Removes the groups that have caught up, or have left this worker.
    fn end_finished_replays(&mut self) {
        self.note_flushes();
        let has_ended = |replaying: &mut Replaying| {
            self.groups.get_mut(replaying.group.0).is_none_or(|group| {
                group.end_replay_if_done();
                !group.is_replaying()
            })
        };
        let ended: Vec<GroupId> =
            self.partitions.replays.0.extract_if(.., has_ended).map(|ended| ended.group).collect();
        for &id in &ended {
            self.set_replaying(id, false);
            self.schedule(id.0);
        }
        if !ended.is_empty() && self.shared.leaders.replaying().is_empty() {
            ringfort_net::event!(INFO, node = %self.options.node, "all partitions have replayed their logs");
        }
    }
}
