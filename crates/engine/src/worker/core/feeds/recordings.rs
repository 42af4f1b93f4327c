//! All recordings of a worker: those of its running replicas, and those that have outlived theirs.
//!
//! A recording ends when its replica leaves, splits, stops or installs a snapshot. It stays until the feeds have read it, because
//! no other node need have those units.
//!
//! # Invariants
//! After a turn, either the node's recordings fit in `repl-backlog-size`, or this worker's fit in an equal share of it.

use crate::shard::Group;
use crate::shard::recording::{Recording, RecordingAccount};
use crate::worker::core::context::groups::Groups;
use crate::worker::shared::Shared;
use ringfort_ordered::sort;
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::{History, Position};
use ringfort_wire::map::split;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Most ended recordings of a worker: two for each partition of the largest cluster. Beyond that the oldest go.
const ENDED_MAX: usize = 2048;
/// A full worker frees this part of its share more than it must, so that it does not search in every turn.
const SLACK_DIVISOR: u64 = 64;

#[derive(Debug)]
pub(in crate::worker::core) struct Recordings {
    pub(super) is_on: bool,
    pub(super) account: Arc<RecordingAccount>,
    pub(super) ended: VecDeque<Ended>,
    /// What the account includes for entries that are partly applied.
    unfinished_bytes: u64,
}

/// A recording that gets no more entries.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) recording: Recording,
    /// The last entry that its replica has applied.
    pub(super) end: Position,
    pub(super) history: History,
    /// The attempt to split that has sealed the replica, until its outcome is known.
    pub(super) seal: Option<u64>,
    /// Where the feed goes on, if the partition has split there.
    pub(super) first_child: Option<Position>,
}

impl Recordings {
    pub(crate) fn new(account: Arc<RecordingAccount>, is_on: bool) -> Self {
        Self { is_on, account, ended: VecDeque::new(), unfinished_bytes: 0 }
    }

    /// Makes a replica record, if the worker does. `applied` is the index of the replica's state.
    pub(crate) fn begin(&self, group: &mut Group, applied: u64) {
        if let Some(machine) = group.partition_mut().filter(|_| self.is_on) {
            machine.start_recording(applied, &self.account);
            self.skip_recorded(group);
        }
    }

    /// Keeps a replay from recording what the last process has saved. That would take the memory twice, and a feed might
    /// join the pieces of two encodings of one entry.
    pub(super) fn skip_recorded(&self, group: &mut Group) {
        // A child's incarnation is above those of all parents.
        let is_own = |end: &Position| {
            Some(end.partition) == group.id().partition() && end.incarnation == group.incarnation()
        };
        let last = self.ended.iter().map(|ended| ended.end).filter(is_own).max();
        if let (Some(last), Some(recording)) = (last, recording_of(group)) {
            recording.restart_after(last.index);
        }
    }

    /// Takes over the recording of a replica whose state is about to go.
    pub(crate) fn end(&mut self, group: &mut Group, splits: u8) {
        if let Some(end) = position_of(group, splits)
            && let Some(recording) = group.partition_mut().and_then(|machine| machine.stop_recording())
        {
            self.keep(Ended {
                history: group.history(recording.start()),
                recording,
                end,
                seal: group.seal().map(|seal| seal.number),
                first_child: None,
            });
        }
    }

    pub(super) fn keep(&mut self, ended: Ended) {
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(ended);
    }

    /// Gives the recordings that end at a seal the outcome of its attempt, once `map` has that.
    pub(crate) fn follow_split(&mut self, map: &ClusterMap) {
        let closed = map.last_split_number().saturating_sub(u64::from(map.split_attempt().is_some()));
        for ended in &mut self.ended {
            if let Some(number) = ended.seal.take_if(|number| *number <= closed)
                && let Some(parents) = map.parents().filter(|parents| parents.number == number)
            {
                let first =
                    split::children_of(ended.end.partition, parents.partitions, map.partitions).next();
                ended.first_child = first.map(|partition| Position {
                    splits: map.splits(),
                    partition,
                    incarnation: parents.incarnation,
                    index: ringfort_cluster::meta::recover::first_index(parents.incarnation),
                });
            }
        }
    }

    /// Starts all recordings, or drops them.
    pub(super) fn switch(&mut self, is_on: bool, groups: &mut Groups) {
        self.is_on = is_on;
        self.ended.clear();
        self.count_unfinished(0);
        for group in groups.iter_mut() {
            group.partition_mut().and_then(|machine| machine.stop_recording());
            let applied = group.raft().applied_index().max(group.raft().mark_index());
            self.begin(group, applied);
        }
    }

    /// Drops the units of each partition up to the index that `released_index` gives for it.
    pub(crate) fn release(
        &mut self,
        groups: &mut Groups,
        splits: u8,
        released_index: impl Fn(&Position) -> Option<u64>,
    ) {
        for group in groups.iter_mut() {
            if let Some(index) = position_of(group, splits).and_then(|position| released_index(&position))
                && let Some(recording) = recording_of(group)
            {
                recording.drop_through(index);
            }
        }
        self.ended.retain_mut(|ended| {
            let Some(index) = released_index(&ended.end) else { return true };
            ended.recording.drop_through(index);
            // A feed that has all units of a parent may still need to learn that they were the last.
            index
                < if ended.seal.is_some() || ended.first_child.is_some() { u64::MAX } else { ended.end.index }
        });
    }

    /// Restores the module's invariant. Only a worker that `has_long_work` has entries that are partly applied.
    #[inline]
    pub(crate) fn bound(&mut self, groups: &mut Groups, shared: &Shared, has_long_work: bool) {
        if has_long_work || self.unfinished_bytes != 0 {
            let machines = groups.iter_mut().filter_map(Group::partition_mut);
            self.count_unfinished(machines.map(|machine| machine.unfinished_effect_bytes() as u64).sum());
        }
        if self.excess(shared) != 0 {
            self.make_room(groups, shared);
        }
    }

    fn count_unfinished(&mut self, bytes: u64) {
        self.account.bytes.fetch_sub(std::mem::replace(&mut self.unfinished_bytes, bytes), Relaxed);
        self.account.bytes.fetch_add(bytes, Relaxed);
    }

    fn share(&self, shared: &Shared) -> u64 {
        self.account.node_bytes_max.load(Relaxed) / u64::from(shared.workers.max(1))
    }

    /// The bytes that this worker must free.
    #[inline]
    fn excess(&self, shared: &Shared) -> u64 {
        match self.account.bytes.load(Relaxed).saturating_sub(self.share(shared)) {
            0 => 0,
            own => own.min(shared.feeds.bytes().saturating_sub(self.account.node_bytes_max.load(Relaxed))),
        }
    }

    /// Drops the oldest units, and then the largest unfinished entries.
    #[cold]
    fn make_room(&mut self, groups: &mut Groups, shared: &Shared) {
        let (wanted, mut freed) = (self.excess(shared) + self.share(shared) / SLACK_DIVISOR, 0);
        let ended = self.ended.iter_mut().map(|ended| &mut ended.recording);
        let mut all: Vec<_> = groups.iter_mut().filter_map(recording_of).chain(ended).collect();
        let age = |number: usize, recording: &Recording| Some(Reverse((recording.oldest_ms()?, number)));
        let mut oldest: BinaryHeap<_> = all.iter().enumerate().filter_map(|(n, it)| age(n, it)).collect();
        while freed < wanted
            && let Some(Reverse((_, number))) = oldest.pop()
        {
            freed += all[number].drop_oldest();
            oldest.extend(age(number, all[number]));
        }
        let machines = groups.iter_mut().filter_map(Group::partition_mut);
        let mut unfinished: Vec<_> = machines.map(|it| (it.unfinished_effect_bytes() as u64, it)).collect();
        sort::by_key(&mut unfinished, |(bytes, _)| *bytes);
        while oldest.is_empty()
            && self.excess(shared) != 0
            && let Some((bytes @ 1.., machine)) = unfinished.pop()
        {
            machine.abandon_recorded_entry();
            self.count_unfinished(self.unfinished_bytes.saturating_sub(bytes));
        }
    }
}

fn recording_of(group: &mut Group) -> Option<&mut Recording> {
    group.partition_mut()?.recording_mut()
}

/// How far a replica has recorded; `None` if it does not record.
pub(super) fn position_of(group: &Group, splits: u8) -> Option<Position> {
    let (partition, incarnation) = (group.id().partition()?, group.incarnation());
    Some(Position { splits, partition, incarnation, index: group.recording()?.1.through })
}
