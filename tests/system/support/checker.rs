//! The consistency checker in the background, for exactly as long as a test disturbs its cluster.

use super::cluster::Cluster;
use super::wait::{DEADLINE, eventually, is_long_run};
use ringfort_loadgen::check::{self, Report};
use ringfort_ordered::OrderedMap;
use ringfort_testing::short_or_long;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

/// Operations per second of a paced load. At full speed, one test would take a whole core from the others.
const PACED_RATE: f64 = 500.0;

/// Returns the rate of a load that lasts for seconds. A long run has no limit.
pub(crate) fn paced_rate() -> Option<f64> {
    (!is_long_run()).then_some(PACED_RATE)
}

/// A running check. Dropping it ends the load.
pub(crate) struct Checker {
    end: oneshot::Sender<()>,
    thread: JoinHandle<Report>,
}

impl Checker {
    /// Starts a check, and waits until its load has reached the nodes. It runs until [`Self::finish`], and in a long run
    /// for at least `options.duration`.
    #[track_caller]
    pub(crate) fn start(cluster: &Cluster, options: check::Options) -> Self {
        let duration_min = if is_long_run() { options.duration } else { Duration::ZERO };
        let options = check::Options { duration: 10 * DEADLINE, ..options };
        let (end, ended) = oneshot::channel();
        let until = async move {
            tokio::time::sleep(duration_min).await;
            let _ = ended.await;
        };
        let thread = std::thread::spawn(move || check::run(&options, until).expect("the check can run"));
        let checker = Self { end, thread };
        checker.wait_for_progress(cluster);
        checker
    }

    /// Starts a check through the proxy, for a disturbance that takes many seconds. Only a long run has it at full
    /// speed, and for at least `long_seconds`.
    #[track_caller]
    pub(crate) fn paced(cluster: &Cluster, long_seconds: u64) -> Self {
        let rate = paced_rate();
        Self::start(
            cluster,
            check::Options { rate, ..cluster.check_options(Duration::from_secs(long_seconds)) },
        )
    }

    /// Waits until the cluster has served more of the load, then ends the check and returns its report.
    #[track_caller]
    pub(crate) fn finish(self, cluster: &Cluster) -> Report {
        self.wait_for_progress(cluster);
        drop(self.end);
        self.thread.join().expect("the check ends")
    }

    /// Waits until the load has added some hundred log entries.
    #[track_caller]
    fn wait_for_progress(&self, cluster: &Cluster) {
        let before = applied_entries(cluster);
        eventually("load", DEADLINE, || {
            assert!(!self.thread.is_finished(), "the check has ended early");
            match applied_entries(cluster).saturating_sub(before) {
                entries if entries >= short_or_long(250, 500) => Ok(()),
                entries => Err(format!("{entries} entries")),
            }
        });
    }
}

/// Sums the highest applied index of each partition, over the nodes that answer.
fn applied_entries(cluster: &Cluster) -> u64 {
    let mut highest = OrderedMap::new();
    for node in (0..cluster.addresses.len()).filter_map(|n| cluster.node_json(n).ok()) {
        for group in node["groups"].as_array().into_iter().flatten() {
            let applied = highest.entry(group["partition"].as_u64()).or_insert(0);
            *applied = group["applied"].as_u64().unwrap_or(0).max(*applied);
        }
    }
    highest.values().sum()
}
