//! What the sessions of a port know of its [access lease](crate::access_lease).
//!
//! The shell adopts a map before it publishes a lease that needs it, which signals the sessions whose users have changed. A
//! worker copies the lease just before it takes its signals. So a session that sees a lease has handled those changes.

use super::{Clients, Record, WorkerClients};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicU64};
use parking_lot::Mutex;
use ringfort_ordered::OrderedSet;
use ringfort_wire::ClusterMap;

/// The end of the lease of a port that needs none: that of a single server.
pub(super) const NO_LEASE_NEEDED: u64 = u64::MAX;

/// The state of a port's lease, as its shell publishes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseState {
    /// The end of the lease, on the workers' clock.
    pub until_us: u64,
    /// Whether the shell has tried in vain to renew it, so that the port counts as cut off.
    pub is_lost: bool,
    /// How long a command still waits for a lease then.
    pub wait_us: u64,
}

#[derive(Debug)]
pub(super) struct PortLease {
    until_us: AtomicU64,
    is_lost: AtomicBool,
    wait_us: AtomicU64,
    /// The epoch that a worker's map must have under the lease.
    epoch: AtomicU64,
    /// The ids of the connections to signal at the next [`Clients::publish_lease`].
    waiting: Mutex<OrderedSet<u64>>,
}

impl Default for PortLease {
    fn default() -> Self {
        Self {
            until_us: NO_LEASE_NEEDED.into(),
            is_lost: false.into(),
            wait_us: 0.into(),
            epoch: 0.into(),
            waiting: Mutex::default(),
        }
    }
}

impl PortLease {
    pub(super) fn until_us(&self) -> u64 {
        self.until_us.load(Acquire)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Relaxed)
    }
}

impl Clients {
    /// Lets the port serve with `map`, or a later one, under this lease. Without a lease, call it several times a second:
    /// the connections that wait have no other timer.
    pub fn publish_lease(&self, map: &ClusterMap, state: LeaseState, now_us: u64) {
        self.follow_users(map);
        let lease = &self.lease;
        let waiting = {
            let mut waiting = lease.waiting.lock();
            lease.epoch.store(map.access_epoch(), Relaxed);
            lease.is_lost.store(state.is_lost, Relaxed);
            lease.wait_us.store(state.wait_us, Relaxed);
            lease.until_us.store(state.until_us, Release);
            core::mem::take(&mut *waiting)
        };
        if now_us < state.until_us {
            self.confirm_logins(state.until_us);
        }
        waiting.into_iter().filter_map(|id| self.record(id)).for_each(|record| self.signal(&record));
    }

    /// Ends the lease until the next [`Clients::publish_lease`]. Call it before the first client connects.
    pub fn require_lease(&self) {
        self.lease.until_us.store(0, Release);
        for worker in &self.workers {
            worker.lease_until_us.store(0, Relaxed);
        }
    }

    /// Whether the port has no lease, and has tried in vain to get one.
    pub(crate) fn has_lost_lease(&self) -> bool {
        self.lease.is_lost()
    }

    /// See [`LeaseState::wait_us`].
    pub(crate) fn lease_wait_us(&self) -> u64 {
        self.lease.wait_us.load(Relaxed)
    }
}

impl WorkerClients {
    /// Whether no change of the users can have been answered that this worker's sessions do not know.
    #[inline]
    pub(crate) fn has_lease(&self) -> bool {
        self.now_us() < self.me().lease_until_us.load(Relaxed)
    }

    /// Whether the worker's `map` is recent enough for the lease.
    #[inline]
    pub(crate) fn may_use(&self, map: &ClusterMap) -> bool {
        self.clients.lease.epoch.load(Relaxed) <= map.epoch
    }

    /// Has a connection signalled when the lease may have changed.
    #[cold]
    pub(crate) fn await_lease(&self, record: &Record) {
        let mut waiting = self.clients.lease.waiting.lock();
        waiting.insert(record.id);
        // The worker's copy may be all that is behind.
        if !self.has_lease() && self.now_us() < self.clients.lease.until_us() {
            self.clients.signal(record);
        }
    }
}
