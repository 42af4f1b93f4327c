//! The order in which a worker's partitions [replay their logs](crate::shard::Group::is_replaying) after a restart.
//!
//! The shortest log goes first, so that as many partitions as possible serve early. A partition whose batch takes long lets the next
//! one begin, so one slow entry delays only its own partition. The meta group does not wait here: the first turn applies its log.

use super::Rounds;
use super::long::LongWork;
use crate::clock::{Clock, Now};
use crate::worker::core::context::groups::Groups;
use crate::worker::core::{Context, Hubs, Replicas, Storage};
use anyhow::Context as _;
use ringfort_wire::GroupId;

/// Ticks after which a batch counts as slow. An ordinary one takes a few milliseconds.
const SLOW_BATCH_TICKS: u64 = 2;

/// The partitions that replay, shortest log first.
#[derive(Debug, Default)]
pub(super) struct ReplayQueue(Vec<Replaying>);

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

impl ReplayQueue {
    pub(super) fn is_empty(&self) -> bool {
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

impl Rounds {
    /// Starts the replay of every partition that has committed entries after its snapshot.
    pub(crate) fn begin_replay(&mut self, cx: &mut Context, storage: &Storage, replicas: &Replicas) {
        for id in (1..cx.run_queue.groups_len() as u16).map(GroupId) {
            self.begin_replay_of(cx, storage, id);
            // A child that waits for its parent's log to be read is loading too.
            if replicas.awaits_child(cx, id) {
                cx.set_replaying(id, true);
            }
        }
    }

    /// Starts the replay of a partition that has just started, if it has committed entries after its snapshot.
    pub(crate) fn begin_replay_of(&mut self, cx: &mut Context, storage: &Storage, id: GroupId) {
        let Some(group) = cx.groups.get_mut(id.0) else { return };
        group.begin_replay();
        let is_replaying = group.is_replaying();
        cx.set_replaying(id, is_replaying);
        if is_replaying {
            let log_bytes = storage.log().group_bytes(cx.stored_id(id.0));
            let position = self.replays.0.partition_point(|other| other.log_bytes <= log_bytes);
            self.replays.0.insert(position, Replaying { group: id, log_bytes, batch_tick: 0 });
        }
    }

    /// Does the turn's share of long work, and then reads and applies at most one batch.
    #[cold]
    pub(super) fn continue_replay(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        hubs: &mut Hubs,
        clock: &dyn Clock,
        now: Now,
    ) -> anyhow::Result<()> {
        self.run_long_slices(cx, hubs, clock, now).context(ReplayFailed)?;
        // A batch is read, applied and checked in one turn. By the next one the follower of a busy leader would always have a new
        // entry, and its replay would never end.
        if self.replays.read_next_batch(&mut cx.groups, &mut self.long, cx.time.ticks()) {
            self.run_long_slices(cx, hubs, clock, now).context(ReplayFailed)?;
        }
        self.end_finished_replays(cx, storage);
        Ok(())
    }

    /// Removes the groups that have caught up, or have left this worker.
    fn end_finished_replays(&mut self, cx: &mut Context, storage: &Storage) {
        storage.note_flushes(cx);
        let has_ended = |replaying: &mut Replaying| {
            cx.groups.get_mut(replaying.group.0).is_none_or(|group| {
                group.raft_mut().end_replay_if_done();
                !group.is_replaying()
            })
        };
        let ended: Vec<GroupId> = self.replays.0.extract_if(.., has_ended).map(|ended| ended.group).collect();
        for &id in &ended {
            cx.set_replaying(id, false);
            cx.run_queue.push(id.0);
        }
        if !ended.is_empty() && cx.shared.leaders.replaying().is_empty() {
            ringfort_net::event!(INFO, node = %cx.options.node, "all partitions have replayed their logs");
        }
    }
}
