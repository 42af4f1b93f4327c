//! The queue of clients that wait for the same condition on one key: first come, first served.
//!
//! The exception is a hub that has let offers expire, whose waiters come last. Otherwise a stalled proxy would delay an
//! element once for each of its waiters.

use ringfort_ordered::OrderedSet;

/// A waiter's position in the queue. The earliest to block sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePosition {
    pub(super) since_us: i64,
    pub(super) hub_key: u64,
    pub(super) id: u64,
}

/// One hub's waiters, except those that hold an unexpired offer.
#[derive(Debug, Default)]
struct HubWaiters {
    hub_key: u64,
    waiting: OrderedSet<QueuePosition>,
    expired: OrderedSet<QueuePosition>,
}

#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    by_hub: Vec<HubWaiters>,
    offered: OrderedSet<QueuePosition>,
    /// Waiters that have had no answer yet.
    new: OrderedSet<QueuePosition>,
    /// Clients that have only just sent their command, and get no offer until they are [admitted](Self::admit).
    newcomers: OrderedSet<QueuePosition>,
}

impl WaitQueue {
    pub(super) fn join(&mut self, position: QueuePosition, is_new: bool) {
        self.waiters_of(position).waiting.insert(position);
        if is_new {
            self.new.insert(position);
        }
    }

    pub(super) fn arrive(&mut self, position: QueuePosition) {
        self.newcomers.insert(position);
    }

    /// Lets the clients that have [arrived](Self::arrive) join.
    pub(super) fn admit(&mut self) {
        std::mem::take(&mut self.newcomers).into_iter().for_each(|position| self.join(position, true));
    }

    /// Takes an offer back; its waiter keeps its position.
    pub(super) fn pass(&mut self, position: QueuePosition) {
        if self.offered.remove(&position) || self.waiters_of(position).expired.remove(&position) {
            self.join(position, false);
        }
    }

    pub(super) fn expire_offer(&mut self, position: QueuePosition) {
        if self.offered.remove(&position) {
            self.waiters_of(position).expired.insert(position);
        }
    }

    pub(super) fn leave(&mut self, position: QueuePosition) {
        self.pass(position);
        self.new.remove(&position);
        self.newcomers.remove(&position);
        self.waiters_of(position).waiting.remove(&position);
        self.by_hub.retain(|waiters| !waiters.waiting.is_empty() || !waiters.expired.is_empty());
    }

    /// Picks the waiter for the next offer, and returns whether this is its first answer. `None` if `supply` offers are
    /// outstanding or nobody waits.
    pub(super) fn offer(&mut self, supply: usize) -> Option<(QueuePosition, bool)> {
        if supply <= self.offered.len() {
            return None;
        }
        let by_hub = self.by_hub.iter_mut().filter(|waiters| !waiters.waiting.is_empty());
        let waiters =
            by_hub.min_by_key(|waiters| (waiters.expired.len(), waiters.waiting.first().copied()))?;
        let position = waiters.waiting.pop_first()?;
        self.offered.insert(position);
        Some((position, self.new.remove(&position)))
    }

    pub(super) fn take_new(&mut self) -> OrderedSet<QueuePosition> {
        std::mem::take(&mut self.new)
    }

    /// Number of waiters that have joined, and have no offer.
    pub(super) fn waiting(&self) -> usize {
        self.by_hub.iter().map(|waiters| waiters.waiting.len()).sum()
    }

    /// Whether a waiter has joined whose hub has let no offer expire.
    pub(super) fn has_responsive_waiter(&self) -> bool {
        let is_stalled =
            |hub_key| self.by_hub.iter().any(|hub| hub.hub_key == hub_key && !hub.expired.is_empty());
        self.by_hub.iter().any(|hub| hub.expired.is_empty() && !hub.waiting.is_empty())
            || self.offered.iter().any(|position| !is_stalled(position.hub_key))
    }

    pub(super) fn has_joined_waiters(&self) -> bool {
        !self.by_hub.is_empty() || !self.offered.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.has_joined_waiters() && self.newcomers.is_empty()
    }

    fn waiters_of(&mut self, QueuePosition { hub_key, .. }: QueuePosition) -> &mut HubWaiters {
        let at = self.by_hub.binary_search_by_key(&hub_key, |waiters| waiters.hub_key).unwrap_or_else(|at| {
            self.by_hub.reserve_exact(1);
            self.by_hub.insert(at, HubWaiters { hub_key, ..HubWaiters::default() });
            at
        });
        &mut self.by_hub[at]
    }
}
