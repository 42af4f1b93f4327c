//! Owns what a worker tells others about itself: announcements, its status, and the answers to long queries.
//!
//! Nothing here changes a replica's data. Proxies and other nodes get [announcements] and [timings]. The node's other
//! threads find the status, the [digests] and the [largest keys](largest_keys) in [`Shared`](crate::worker::Shared).

mod announcements;
mod digests;
mod finisher_log;
mod largest_keys;
pub(super) mod settings_report;
pub(super) mod stats;
mod timings;
mod usage;

use super::{Context, Storage};
use crate::clock::Now;
use crate::shard::Group;
use crate::worker::shared::ReplicaStatuses;
use crate::worker::status::{DatabaseSizes, WorkerStatus};
use announcements::Announcements;
use digests::Digests;
use largest_keys::Search;
use ringfort_wire::map::split::FIRST_FACTOR_MAX;
use stats::RateSample;

/// The last reports of one worker, and the searches for the next ones.
#[derive(Default)]
pub(super) struct Reporting {
    announcements: Announcements,
    rate_sample: RateSample,
    reports_timings: bool,
    digests: Digests,
    key_search: Search,
    /// The version of the partitions' sizes that the worker's budget follows.
    sizes_version: u64,
}

impl Reporting {
    #[inline]
    pub(super) fn announcements(&mut self) -> &mut Announcements {
        &mut self.announcements
    }

    /// Announces the worker's use if that is due, and returns whether the size of any partition has changed since the last call.
    pub(super) fn exchange_usage(&mut self, cx: &mut Context, now: Now) -> bool {
        self.announcements.check_usage(cx, now);
        // The budgets are work for all partitions of the cluster, and in a large one some size changes at every tick.
        let slowness = u64::from(cx.ports.map.as_deref().map_or(1, crate::worker::leaders::slowness));
        if slowness > 1 && !cx.time.is_every(slowness * super::PUBLISH_TICKS) {
            return false;
        }
        let version = cx.shared.leaders.sizes_version();
        std::mem::replace(&mut self.sizes_version, version) != version
    }

    /// Drops the searches at a split, and has the new partitions announced.
    pub(super) fn forget_partitions(&mut self) {
        self.digests = Digests::default();
        self.key_search = Search::default();
        self.announcements.request();
    }

    /// Starts the digests and continues the search for large keys, if they are wanted; called every 100 ms.
    pub(super) fn answer_queries(&mut self, cx: &Context) {
        self.digests.start(cx);
        self.key_search.resume(cx);
    }

    /// Whether digests need further turns.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        self.digests.has_work()
    }

    /// Computes a slice of the digests, if any are missing.
    #[inline]
    pub(super) fn continue_digests(&mut self, cx: &Context) {
        if self.digests.has_work() {
            self.digests.resume(cx);
        }
    }

    /// Publishes the status of the replicas to the node.
    pub(super) fn publish(&mut self, cx: &Context) {
        self.announcements.publish_totals(cx);
        let stripes = cx.groups.iter().map(Group::stripes).min().unwrap_or(FIRST_FACTOR_MAX);
        cx.shared.splits.publish_stripes(cx.options.worker, stripes);
        let groups = || cx.groups.iter();
        let replicas = ReplicaStatuses {
            groups: groups().map(Group::status).collect(),
            databases: groups()
                .filter_map(|group| Some((group.id(), DatabaseSizes::of(group.store()?))))
                .collect(),
            scripts: groups().filter_map(|group| Some((group.id(), group.script_status()?))).collect(),
            stuck_slots: groups().filter_map(Group::stuck_slots).collect(),
            proxy_scripts: groups().flat_map(Group::proxy_scripts).collect(),
        };
        cx.shared.publish(cx.options.worker, cx.splits, replicas);
    }
}

/// Publishes the worker's gauges and histograms to the node.
pub(super) fn publish_status(cx: &Context, storage: &Storage, now: Now) {
    let log = storage.log();
    let links = &cx.ports.links;
    let status = WorkerStatus {
        published_us: now.boot_us,
        log_bytes: log.disk_bytes(),
        log_segments: log.segments_len() as u64,
        synced_write: log.synced(),
        links: links.len() as u64,
        proxy_level: links.values().map(|link| link.level).min(),
        link_requests: links.values().map(|link| link.unanswered as u64).sum(),
        is_disk_full: storage.is_disk_full(),
        is_disk_slow: storage.is_disk_slow(),
        ..cx.status.clone()
    };
    cx.shared.publish_worker(cx.options.worker, status);
}
