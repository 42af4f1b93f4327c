//! Finds out whether the cluster still has all that the import has written (`docs/internals/histories.md`). If it has gone back,
//! the import copies again.
//!
//! The [places](super::apply) show that for a cluster that has gone back as a whole. They are in a few partitions only, so this
//! module asks all partitions for their histories.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_toolkit::process::pause;
use ringfort_wire::feed::{History, StateId};

use super::live::{Live, uptime};
use crate::backup::cut;
use crate::import::core::cut_over::POLL;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a check that must not be left out waits for leaders. That outlasts the restart of a node.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const LOST_WRITES: &str = "this cluster has gone back, and lacks writes of the import";

#[derive(Default)]
pub(super) struct ClusterHistory {
    /// The state of each partition at the last check.
    pub(super) state_ids: Vec<StateId>,
    /// The leaders that have answered then.
    leaders: Option<Cluster>,
    is_denied: bool,
}

impl Live<'_> {
    /// Checks the partitions every second, until the import ends.
    ///
    /// # Errors
    /// The folder cannot be written.
    pub(super) fn watch_cluster(&self) -> anyhow::Result<()> {
        let mut due = uptime();
        while !self.threads.is_over() {
            if uptime() >= due && self.cluster.databases() != 0 {
                drop(self.try_check_cluster()?);
                due = uptime() + INTERVAL;
            }
            pause(POLL);
        }
        Ok(())
    }

    /// Checks the partitions now, and [notes](Self::note_lost_writes) a loss.
    ///
    /// # Errors
    /// The folder cannot be written, or a partition has no leader for long.
    pub(super) fn check_cluster(&self) -> anyhow::Result<()> {
        let until = uptime() + LEADER_TIMEOUT;
        while let Some(error) = self.try_check_cluster()? {
            anyhow::ensure!(uptime() < until, "cannot check that the cluster has all writes: {error:#}");
            pause(POLL / 10);
        }
        Ok(())
    }

    /// Returns why the leaders could not be asked, if another attempt may succeed.
    fn try_check_cluster(&self) -> anyhow::Result<Option<anyhow::Error>> {
        let map = self.cluster.map()?;
        let mut known = self.cluster_history.lock();
        if known.is_denied {
            return Ok(None);
        }
        let leaders = known.leaders.take().filter(|_| known.state_ids.len() == map.groups.len());
        let leaders = leaders.unwrap_or_else(|| Cluster::of(map.clone()));
        let histories = match cut::histories(&leaders) {
            Ok(histories) => histories,
            Err(error) if error.is::<AccessDenied>() => {
                self.progress.warn(
                    "without +ringfort|backup, the import does not check each partition for lost writes",
                );
                known.is_denied = true;
                return Ok(None);
            }
            Err(error) => return Ok(Some(error)),
        };
        // Record the loss first, since the new state ids no longer show it.
        if StateId::first_lost(&known.state_ids, &histories).is_some() {
            self.note_lost_writes()?;
        }
        known.leaders = Some(leaders);
        let state_ids: Vec<StateId> = histories.iter().map(History::state_id).collect();
        if state_ids != known.state_ids {
            self.save(|saved| saved.state_ids.clone_from(&state_ids))?;
            known.state_ids = state_ids;
        }
        Ok(None)
    }

    /// Makes each primary need a new copy, also after a restart.
    pub(super) fn note_lost_writes(&self) -> anyhow::Result<()> {
        self.feeds.iter().for_each(|feed| feed.has_lost_writes.store(true, SeqCst));
        self.save(|saved| saved.stream.iter_mut().for_each(|stream| stream.has_lost_writes = true))
    }
}
