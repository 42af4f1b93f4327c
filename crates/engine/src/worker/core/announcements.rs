//! Announcements: what a worker sends unasked. It sends the partitions that it [leads](ringfort_wire::leads) to every
//! node and proxy, and its [worker stats](ringfort_wire::worker_stats) to proxies.
//!
//! Both are sent when they change, and on each new link. Nodes also get a repeat with some of the heartbeats, so that
//! they notice silence. An idle proxy gets nothing.

use super::finisher_log::FinisherLog;
use super::{Core, PUBLISH_TICKS};
use crate::clock::Now;
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::totals::Totals;
use ringfort_session::transaction_stats::PartitionStats;
use ringfort_wire::internal::WorkerReport;
use ringfort_wire::leads::{self, LeaderTerm, Leads};
use ringfort_wire::worker_stats::WorkerStats;

/// Time after which the announcement is repeated along with the next heartbeats, µs.
const REPEAT_US: u64 = 450_000;
/// Resident memory is rounded up to this step. Otherwise the stats would change every second.
const RESIDENT_STEP_BYTES: u64 = 1 << 20;

/// The last announcement and worker stats, and who has yet to receive them.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// The announced term, indexed by group; 0 if none.
    terms: Vec<u64>,
    /// The last announcement, encoded.
    frame: Vec<u8>,
    announced_us: u64,
    /// Whether the next turn must announce.
    pub(super) is_due: bool,
    /// Proxy links that lack the latest announcement or worker stats.
    pub(super) stale_links: Vec<u64>,
    report: WorkerReport,
    /// The counters of replicas that have been removed.
    past: Totals,
    finisher_log: FinisherLog,
}

impl Announcements {
    /// Keeps the counters of a replica that ends.
    pub(super) fn keep_counters(&mut self, group: &Group) {
        self.past.add(&Totals::of(group));
    }

    /// Forgets the sizes of partitions that have split, which a proxy would take for those of children.
    pub(super) fn forget_sizes(&mut self) {
        self.report.stats.led_bytes.clear();
    }

    /// Schedules an announcement if a replica has gained or lost leadership.
    #[inline]
    pub(super) fn check_leadership(&mut self, group: &Group) {
        let announced = self.terms.get(usize::from(group.id().0)).copied().unwrap_or(0);
        let term = if group.raft().is_leader() { group.raft().term() } else { 0 };
        if term != announced {
            // Announce a loss at once, but a new leader only when it has applied an entry of its own term.
            self.is_due |= announced != 0 || announced_term(group).is_some();
        }
    }
}

fn announced_term(group: &Group) -> Option<LeaderTerm> {
    let raft = group.raft();
    (raft.is_leader() && raft.is_own_term_applied())
        .then(|| LeaderTerm { incarnation: group.incarnation(), term: raft.term() })
}

impl Core {
    /// Sends the announcements that are due.
    #[inline]
    pub(super) fn send_announcements(&mut self, now: Now) {
        if self.announcements.is_due {
            self.announce(now);
        }
        if !self.announcements.stale_links.is_empty() {
            self.announce_to_proxies();
        }
    }

    /// Ages the announcements of other nodes, and repeats this worker's.
    pub(super) fn tick_announcements(&mut self, is_beat: bool, now: Now) {
        if self.options.worker == 0 && self.ticks.is_multiple_of(PUBLISH_TICKS) {
            self.shared.leaders.age();
        }
        if is_beat && self.announcements.announced_us + REPEAT_US <= now.boot_us {
            self.announce(now);
        }
    }

    #[cold]
    fn announce(&mut self, now: Now) {
        (self.announcements.is_due, self.announcements.announced_us) = (false, now.boot_us);
        self.announcements.terms.clear();
        let mut offices = Vec::new();
        for (id, leader_term) in
            self.groups.iter().filter_map(|group| Some((group.id(), announced_term(group)?)))
        {
            self.announcements.terms.resize(id.0.into(), 0);
            self.announcements.terms.push(leader_term.term);
            offices.extend(id.partition().map(|partition| (partition, leader_term)));
        }
        let (node, worker) = (self.options.node.clone(), self.options.worker);
        let leads = Leads { node, worker, workers: self.shared.workers, offices };
        self.shared.leaders.receive(&leads, self.splits());
        if self.options.limits.feature_level < leads::LEVEL {
            return;
        }
        let mut frame = Vec::new();
        leads.encode_after(self.splits(), &mut frame);
        let is_changed = frame != self.announcements.frame;
        // A worker that leads nothing says so once, and does not repeat it.
        if is_changed || !leads.offices.is_empty() {
            self.ports.send_to_nodes(leads::LEVEL, &frame);
        }
        if is_changed {
            self.announcements.frame = frame;
            self.announcements.stale_links = self.ports.links.keys();
        }
    }

    /// Sends the announcement and worker stats to the proxies that lack them. A link without room gets only the latest,
    /// later.
    #[cold]
    fn announce_to_proxies(&mut self) {
        let limits = &self.options.limits;
        self.announcements.stale_links.retain(|&id| {
            let link = self.ports.links.get_mut(id);
            let Some(link) = link.filter(|link| leads::LEVEL <= link.level.min(limits.feature_level)) else {
                return false;
            };
            let has_room = link.replies.room(limits) != 0;
            if has_room {
                link.replies.put_frames(|out| {
                    out.extend_from_slice(&self.announcements.frame);
                    self.announcements.report.encode(out);
                });
                self.ports.touched_links.push(id);
            }
            !has_room
        });
    }

    /// Keeps the counters of a replica that is being removed, and forgets whom it followed.
    pub(super) fn retire(&mut self, group: &Group) {
        if let Some(partition) = group.id().partition() {
            self.announcements.keep_counters(group);
            self.shared.leaders.end_replica(partition, self.splits());
            self.end_leader_term(partition);
            self.announcements.is_due = true;
        }
    }

    /// Sums the replicas' sizes and counters, publishes them to the node, and updates the worker stats for proxies.
    pub(super) fn publish_totals(&mut self) {
        let (mut totals, mut replica_bytes, mut led_bytes) = (self.announcements.past, 0, Vec::new());
        for group in self.groups.iter() {
            let (Some(partition), Some(store)) = (group.id().partition(), group.store()) else { continue };
            totals.add(&Totals::of(group));
            totals.transactions.add(group.transaction_gauges());
            replica_bytes += store.logical_bytes();
            led_bytes.extend(group.raft().is_leader().then(|| (partition, store.logical_bytes())));
        }
        totals.led_bytes_max = totals.led_bytes_max.max(led_bytes.iter().map(|(_, bytes)| bytes).sum());
        self.announcements.past.led_bytes_max = totals.led_bytes_max;
        // A replica's counts fall when it undoes a run of several turns, and Prometheus would take that for a restart.
        totals.events = totals.events.zip(self.announcements.report.stats.events, u64::max);
        self.shared.publish_totals(self.options.worker, totals);
        self.announcements.finisher_log.follow(&totals.transactions, self.ticks * TICK_MS);
        let resident_bytes = self.shared.usage.lock().rss_bytes.next_multiple_of(RESIDENT_STEP_BYTES);
        let scripts = self.groups.iter().filter_map(|group| Some(group.script_status()?.kept)).max();
        let [scripts, script_bytes] = scripts.unwrap_or_default();
        let stats = WorkerStats {
            run: self.shared.run_id as u64,
            events: totals.events,
            resident_bytes: resident_bytes / u64::from(self.shared.workers.max(1)),
            replica_bytes,
            led_bytes,
        };
        let PartitionStats { held_slots, waiting_writes, decisions, .. } = totals.transactions;
        let report = WorkerReport { stats, scripts, script_bytes, held_slots, waiting_writes, decisions };
        if report != self.announcements.report {
            self.announcements.report = report;
            self.announcements.stale_links = self.ports.links.keys();
        }
    }
}
