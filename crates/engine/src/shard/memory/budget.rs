//! The books of a node's memory budget: what all its replicas hold, and what one worker's leaders have in flight.
//!
//! The leaders on other nodes learn of a write only when its entry reaches them, so several could use the same room.
//! Each worker therefore has a *window*, which bounds the growth of its uncommitted entries. The windows of all workers
//! together are half the room, plus a 32nd of the budget. Entries that add very little need no place in the window, so
//! a partition whose entries do not commit cannot stop the small writes of the others.

use super::resident::{Governor, Resident, Sample};
use super::share;
use crate::shard::INFLIGHT_MAX;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_store::MemoryLimit;
use ringfort_wire::budget::{self, PartitionSizes};
use ringfort_wire::{ClusterMap, GroupId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Eviction keeps the budget divided by this free, and all windows together exceed the room by as much.
const HEADROOM_RATIO: u64 = 32;
/// A cluster without `maxmemory` keeps no books while half of each node's memory could take this much more than all data.
/// Nobody writes that much between two announcements of the sizes.
const UNCOUNTED_BYTES: u64 = 2 << 30;

/// The sums over all replicas of one node, which its workers share.
#[derive(Debug, Default)]
pub(crate) struct NodeMemory {
    /// Logical bytes that the replicas hold once their logs are applied.
    bytes: AtomicU64,
    /// The part of `bytes` that belongs to replicas which have not heard from a leader lately.
    stale_bytes: AtomicU64,
    /// Keys that the replicas have evicted, as leaders or as followers.
    evicted_keys: AtomicU64,
    /// The keys that the policy may evict, in the replicas that know their size.
    evictable_keys: AtomicU64,
    /// Logical bytes of those keys.
    evictable_bytes: AtomicU64,
    pub(crate) resident: Resident,
}

impl NodeMemory {
    /// Lets `governor` judge a sample of the node's resident memory.
    pub(crate) fn observe(&self, governor: &mut Governor, sample: Sample) {
        governor.observe(sample, self.bytes.load(Relaxed), &self.resident);
    }
}

/// What the cluster map says about a node's memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// The eviction settings, with a partition's equal share as the quota.
    pub(super) limit: MemoryLimit,
    /// The node's budget; 0 if there is no limit.
    pub(super) bytes: u64,
    /// The smallest budget of any node while the data is even.
    pub(super) smallest_bytes: u64,
    /// The number of windows in the cluster, if all nodes had as many workers as this one.
    pub(super) windows: u64,
}

impl Settings {
    /// A partition's equal share of `maxmemory`.
    pub(super) fn share(&self) -> u64 {
        self.limit.quota_bytes
    }

    /// Whether a logged limit has these settings, whatever its quota is.
    pub(super) fn are_in(&self, logged: &MemoryLimit) -> bool {
        logged.quota_bytes != 0 && *logged == MemoryLimit { quota_bytes: logged.quota_bytes, ..self.limit }
    }

    /// The bytes that eviction keeps free.
    pub(super) fn headroom(&self) -> u64 {
        self.bytes / HEADROOM_RATIO
    }

    /// The size of a worker's window, given the room that one of its partitions has.
    pub(super) fn window(&self, room: i64) -> u64 {
        // Nodes report their room only below half of their budget, so no more than that is certain to be free.
        let room = room.max(0).cast_unsigned().min(self.smallest_bytes / 2);
        (room / 2 + self.smallest_bytes / HEADROOM_RATIO) / self.windows.max(1)
    }

    /// The growth that each partition may have in flight outside of the window. All of it together is the headroom.
    pub(super) fn unwindowed(&self) -> u64 {
        self.share().min(self.bytes) / HEADROOM_RATIO
    }

    /// The most growth of an entry that needs no place in the window.
    pub(super) fn small(&self) -> u64 {
        self.unwindowed() / INFLIGHT_MAX as u64
    }
}

/// One worker's view of its node's budget, shared by the worker's groups.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    node: Arc<NodeMemory>,
    settings: Cell<Settings>,
    /// The budget of every node that has one.
    budgets: RefCell<OrderedMap<NodeId, u64>>,
    /// The growth of the uncommitted entries that have a place in the window.
    uncommitted_bytes: Cell<u64>,
    /// The groups that wait for a place in the window, in the order in which they get one.
    waiting: RefCell<VecDeque<GroupId>>,
    /// Whether the first waiting group should try again.
    is_retry_due: Cell<bool>,
}

impl Budget {
    /// Creates a worker's view, without a limit.
    pub(crate) fn new(node: Arc<NodeMemory>) -> Rc<Self> {
        Rc::new(Self { node, ..Self::default() })
    }

    /// Takes the settings of `node`, which has `workers` workers, from the map and the partitions' sizes.
    pub(crate) fn follow(&self, map: &ClusterMap, sizes: &PartitionSizes, node: &NodeId, workers: u16) {
        let (mut limit, mut budgets) = (share(map), budget::of_members(map, sizes));
        // A node that holds next to nothing of a full cluster must not close the windows of the others.
        let mut smallest_bytes = budget::even(map).into_values().min().unwrap_or(0);
        // Windows and headroom are parts of a budget, so one beyond a node's real memory would make them too large.
        let memories = budget::memories(map);
        if let Some(&least) = memories.values().min() {
            if limit.quota_bytes == 0 && sizes.iter().flatten().sum::<u64>() + UNCOUNTED_BYTES > least / 2 {
                (limit.quota_bytes, smallest_bytes) = (u64::MAX, u64::MAX);
                budgets.clone_from(&memories);
            }
            for (node, bytes) in &mut budgets {
                *bytes = memories.get(node).map_or(*bytes, |memory| *memory.min(bytes));
            }
            smallest_bytes = smallest_bytes.min(least);
            let all = memories.values().fold(0, |all: u64, bytes| all.saturating_add(*bytes));
            limit.quota_bytes =
                limit.quota_bytes.min(all.div_ceil(u64::from(map.replicas) * map.groups.len() as u64));
        }
        self.set(limit, budgets, node, workers);
        self.settings.set(Settings { smallest_bytes, ..self.settings.get() });
    }

    pub(in crate::shard) fn set(
        &self,
        limit: MemoryLimit,
        budgets: OrderedMap<NodeId, u64>,
        node: &NodeId,
        workers: u16,
    ) {
        self.settings.set(Settings {
            limit,
            bytes: budgets.get(node).copied().unwrap_or(0),
            smallest_bytes: budgets.values().copied().min().unwrap_or(0),
            windows: budgets.len() as u64 * u64::from(workers),
        });
        self.budgets.replace(budgets);
    }

    /// The figures of the node that a replica's tick reads, in thousandths of the budget.
    pub(crate) fn rough_figures(&self) -> [u64; 3] {
        let (node, budget) = (&self.node, self.settings.get().bytes);
        [node.bytes.load(Relaxed), node.stale_bytes.load(Relaxed), node.resident.allowed_bytes().min(budget)]
            .map(|bytes| bytes.checked_div(budget.div_ceil(1000)).unwrap_or(0))
    }

    /// The group whose turn in the window may have come since the last call.
    #[inline]
    pub(crate) fn take_retry(&self) -> Option<GroupId> {
        self.is_retry_due.take().then(|| self.waiting.borrow().front().copied())?
    }
}

/// One replica's part of the sums. Dropping it takes that part out again.
#[derive(Debug)]
pub(super) struct Account {
    budget: Rc<Budget>,
    group: GroupId,
    bytes: u64,
    stale_bytes: u64,
    evicted_keys: u64,
    evictable_keys: u64,
    evictable_bytes: u64,
    uncommitted_bytes: u64,
    is_waiting: bool,
}

impl Account {
    pub(super) fn new(budget: Rc<Budget>, group: GroupId) -> Self {
        Self {
            budget,
            group,
            bytes: 0,
            stale_bytes: 0,
            evicted_keys: 0,
            evictable_keys: 0,
            evictable_bytes: 0,
            uncommitted_bytes: 0,
            is_waiting: false,
        }
    }

    pub(super) fn settings(&self) -> Settings {
        self.budget.settings.get()
    }

    /// The bytes for which this replica is counted.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts this replica with `bytes`, which may be outdated if `is_stale` is set.
    pub(super) fn set_bytes(&mut self, bytes: u64, is_stale: bool) {
        replace_part(&self.budget.node.bytes, &mut self.bytes, bytes);
        replace_part(&self.budget.node.stale_bytes, &mut self.stale_bytes, if is_stale { bytes } else { 0 });
    }

    /// Publishes how many keys this replica has evicted, and returns a number that changes whenever a replica on the
    /// node evicts.
    pub(super) fn exchange_evicted_keys(&mut self, evicted_keys: u64) -> u64 {
        replace_part(&self.budget.node.evicted_keys, &mut self.evicted_keys, evicted_keys);
        self.budget.node.evicted_keys.load(Relaxed)
    }

    /// Publishes how many keys of this replica may be evicted, and their mean size.
    pub(super) fn set_evictable(&mut self, keys: u64, mean_bytes: u64) {
        replace_part(&self.budget.node.evictable_keys, &mut self.evictable_keys, keys);
        replace_part(&self.budget.node.evictable_bytes, &mut self.evictable_bytes, keys * mean_bytes);
    }

    /// The mean size of the evictable keys on the node.
    pub(super) fn mean_evictable_bytes(&self) -> u64 {
        self.budget.node.evictable_bytes.load(Relaxed) / self.budget.node.evictable_keys.load(Relaxed).max(1)
    }

    /// The budget of a node, by this worker's map.
    pub(super) fn budget_of(&self, node: &NodeId) -> Option<u64> {
        self.budget.budgets.borrow().get(node).copied()
    }

    /// The bytes of the node's other replicas, and the part of its budget for which it has no [real memory](super::resident).
    pub(super) fn other_bytes(&self) -> u64 {
        let Budget { node, settings, .. } = &*self.budget;
        let unusable_bytes = settings.get().bytes.saturating_sub(node.resident.allowed_bytes());
        node.bytes.load(Relaxed).saturating_sub(self.bytes) + unusable_bytes
    }

    /// Like [`Account::other_bytes`], but without the stale replicas. A node that returns or replays its logs has old
    /// sizes beside new ones, and nothing may be evicted for their sum.
    pub(super) fn other_current_bytes(&self) -> u64 {
        let stale_bytes = self.budget.node.stale_bytes.load(Relaxed).saturating_sub(self.stale_bytes);
        self.other_bytes().saturating_sub(stale_bytes)
    }

    /// Sets the growth of this group's uncommitted entries that have a place in the window.
    pub(super) fn set_uncommitted(&mut self, bytes: u64) {
        let Budget { uncommitted_bytes, is_retry_due, .. } = &*self.budget;
        is_retry_due.set(is_retry_due.get() || bytes < self.uncommitted_bytes);
        uncommitted_bytes.set(uncommitted_bytes.get() - self.uncommitted_bytes + bytes);
        self.uncommitted_bytes = bytes;
    }

    /// Queues this group for the window, and returns whether it is first and `bytes` fit. An empty window takes an entry
    /// of any size. The group keeps its place until [`Account::stop_waiting`].
    pub(super) fn wait_for_window(&mut self, bytes: u64, window: u64) -> bool {
        let mut waiting = self.budget.waiting.borrow_mut();
        if !std::mem::replace(&mut self.is_waiting, true) {
            waiting.push_back(self.group);
        }
        let used = self.budget.uncommitted_bytes.get();
        waiting.front() == Some(&self.group) && (used == 0 || used + bytes <= window)
    }

    /// Gives up this group's place in the queue for the window, if it has one.
    pub(super) fn stop_waiting(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            self.budget.waiting.borrow_mut().retain(|group| *group != self.group);
            self.budget.is_retry_due.set(true);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.set_bytes(0, false);
        self.set_evictable(0, 0);
        self.set_uncommitted(0);
        self.stop_waiting();
    }
}

/// Replaces `part` of `sum` by `new`. The sum is left alone if nothing changes, because all workers read its cache line.
fn replace_part(sum: &AtomicU64, part: &mut u64, new: u64) {
    if *part != new {
        sum.fetch_add(new.wrapping_sub(std::mem::replace(part, new)), Relaxed);
    }
}
