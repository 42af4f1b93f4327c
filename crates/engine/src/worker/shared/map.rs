//! The newest cluster map that a node knows, and how far it is stored.

use super::Shared;
use parking_lot::RwLock;
use ringfort_resp::level;
use ringfort_wire::ClusterMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use tokio::sync::watch;

/// The map, with copies of those of its numbers that workers poll.
#[derive(Debug, Default)]
pub(super) struct KnownMap {
    map: RwLock<Option<Arc<ClusterMap>>>,
    epoch: AtomicU64,
    /// Notifies waiters of each new epoch.
    epochs: watch::Sender<u64>,
    /// The cluster's feature level; 0 without a map.
    level: AtomicU16,
    /// Epoch of the map in the data folder. A restart never sees an older one.
    kept_epoch: AtomicU64,
}

/// A process does not know the cluster's feature level.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", level::too_old(who, *known, *level))]
pub struct TooOld {
    who: &'static str,
    known: u16,
    level: u16,
}

impl Shared {
    /// The cluster map; `None` before the cluster has formed.
    pub fn map(&self) -> Option<Arc<ClusterMap>> {
        self.known.map.read().clone()
    }

    /// The newest map whose count of partitions is stored. Children must not start before that, because a restart with an
    /// older map would not know that they have run.
    pub(super) fn map_for_workers(&self) -> Option<Arc<ClusterMap>> {
        let newest = self.known.map.read();
        self.splits.map_before_unstored(self.kept_epoch()).or_else(|| newest.clone())
    }

    /// The epoch of the cluster map; 0 without a map.
    pub fn epoch(&self) -> u64 {
        self.known.epoch.load(Ordering::Acquire)
    }

    /// Installs `map` if it is newer than the current one. Returns whether it was.
    pub fn set_map(&self, map: &ClusterMap) -> bool {
        // By a successor's map, the workers of a node that was given up for lost would delete their replicas.
        self.set_map_if(map, |known| known.epoch < map.epoch && known.cluster_id == map.cluster_id)
    }

    /// Like [`Self::set_map`], but also takes the map of a recovered cluster. The node must have stored it.
    pub fn set_successor(&self, map: &ClusterMap) {
        self.set_map_if(map, |known| ringfort_wire::map::succession::replaces(map, known));
    }

    fn set_map_if(&self, map: &ClusterMap, replaces: impl FnOnce(&ClusterMap) -> bool) -> bool {
        let mut current = self.known.map.write();
        if current.as_ref().is_some_and(|known| !replaces(known)) {
            return false;
        }
        if let Some(old) = current.as_ref().filter(|old| old.splits() != map.splits()) {
            self.splits.hold_back(old, map, self.kept_epoch());
        }
        let is_urgent = current.as_ref().is_some_and(|old| {
            old.split_attempt() != map.split_attempt()
                || old.following().version() != map.following().version()
        });
        *current = Some(Arc::new(map.clone()));
        self.clients.follow(map);
        self.leaders.follow_map(map);
        self.known.level.store(map.feature_level, Ordering::Release);
        // Store the epoch last: workers poll it, and must then find everything above updated.
        self.known.epoch.store(map.epoch, Ordering::Release);
        drop(current);
        self.known.epochs.send_replace(map.epoch);
        // Clients wait during a split or a cut-over, and an idle worker would sleep for up to 100 ms.
        if is_urgent {
            self.clients.wake_workers();
        }
        true
    }

    /// Records that the map of `epoch` is durable in the data folder.
    pub fn set_kept(&self, epoch: u64) {
        let before = self.known.kept_epoch.fetch_max(epoch, Ordering::Release);
        if self.splits.map_before_unstored(before).is_some() {
            self.clients.wake_workers();
        }
    }

    /// The epoch of the map in the data folder; 0 if there is none. A restart never sees an older one.
    pub fn kept_epoch(&self) -> u64 {
        self.known.kept_epoch.load(Ordering::Acquire)
    }

    /// The cluster's feature level; 0 without a map.
    pub fn level(&self) -> u16 {
        self.known.level.load(Ordering::Acquire)
    }

    /// Checks that a process which knows feature levels up to `known` may take part in the cluster. The error text
    /// calls it `who`.
    ///
    /// # Errors
    /// The cluster's feature level is above `known`.
    pub fn admit(&self, who: &'static str, known: u16) -> Result<(), TooOld> {
        let level = self.level();
        if level <= known { Ok(()) } else { Err(TooOld { who, known, level }) }
    }

    /// Waits until the cluster's feature level rises above `known`.
    pub async fn outgrows(&self, known: u16) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.known.epochs.subscribe().wait_for(|_| known < self.level()).await;
    }

    /// Waits until there is a map newer than `epoch`.
    pub async fn newer_than(&self, epoch: u64) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.known.epochs.subscribe().wait_for(|_| self.epoch() > epoch).await;
    }
}
