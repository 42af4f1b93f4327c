//! What a worker tells unasked: what it [leads](ringfort_wire::leads), to every node and proxy, and its
//! [tally](ringfort_wire::worker_stats), to proxies.
//!
//! Both are told when they change, and on each new link. Nodes are told again with some of the heartbeats, so that they notice
//! silence. An idle proxy is sent nothing.

use super::{PUBLISH_TICKS, WorkerCore};
use crate::clock::Now;
use crate::log::Disk;
use crate::shard::Group;
use crate::worker::totals::Totals;
use ringfort_session::script_cache::IN_WORKER_STATS;
use ringfort_wire::leads::{self, LeaderTerm, Leads};
use ringfort_wire::worker_stats::WorkerStats;

/// Time after which the next heartbeats take the announcement along.
const REPEAT_US: u64 = 450_000;
/// Resident memory is told in such steps, or it would be news every second.
const RESIDENT_STEP_BYTES: u64 = 1 << 20;

/// What was told, and who is still to be.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// By group, the term that was announced; 0: none.
    terms: Vec<u64>,
    /// That announcement.
    frame: Vec<u8>,
    announced_us: u64,
    /// Whether the next turn announces.
    pub(super) is_due: bool,
    /// Links of proxies that lack the last announcement or tally.
    pub(super) stale_links: Vec<u64>,
    stats: WorkerStats,
    /// Of replicas that have ended.
    past: Totals,
}

impl Announcements {
    /// Looks whether a replica has come to lead, or leads no more.
    #[inline]
    pub(super) fn check_leadership(&mut self, group: &Group) {
        let announced = self.terms.get(usize::from(group.id().0)).copied().unwrap_or(0);
        let term = if group.raft().is_leader() { group.raft().term() } else { 0 };
        if term != announced {
            self.is_due |= announced != 0 || announced_term(group).is_some();
        }
    }
}

fn announced_term(group: &Group) -> Option<LeaderTerm> {
    let raft = group.raft();
    (raft.is_leader() && raft.is_own_term_applied())
        .then(|| LeaderTerm { incarnation: group.incarnation(), term: raft.term() })
}

impl<D: Disk> WorkerCore<D> {
    /// Tells what is due.
    #[inline]
    pub(super) fn send_announcements(&mut self, now: Now) {
        if self.announcements.is_due {
            self.announce(now);
        }
        if !self.announcements.stale_links.is_empty() {
            self.announce_to_proxies();
        }
    }

    /// Lets announcements age, and repeats this worker's.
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
        self.shared.leaders.receive(&leads);
        if self.options.limits.feature_level < leads::LEVEL {
            return;
        }
        let mut frame = Vec::new();
        leads.encode(&mut frame);
        let is_changed = frame != self.announcements.frame;
        if is_changed || !leads.offices.is_empty() {
            self.ports.send_to_nodes(leads::LEVEL, &frame);
        }
        if is_changed {
            self.announcements.frame = frame;
            self.announcements.stale_links = self.ports.links.keys();
        }
    }

    /// A proxy that leaves its replies untaken is told later, and only the latest.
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
                    self.announcements.stats.encode(out);
                });
                self.ports.touched_links.push(id);
            }
            !has_room
        });
    }

    /// Keeps the counts of a replica that ends, and forgets whom it followed.
    pub(super) fn retire(&mut self, group: &Group) {
        if let Some(partition) = group.id().partition() {
            self.announcements.past.add(&Totals::of(group));
            self.shared.leaders.end_replica(partition);
            self.end_leader_term(partition);
            self.announcements.is_due = true;
        }
    }

    /// Adds up what the replicas hold and have counted, for this node and for proxies.
    pub(super) fn publish_totals(&mut self) {
        let (mut totals, mut replica_bytes, mut led_bytes) = (self.announcements.past, 0, Vec::new());
        for group in self.groups.iter() {
            let (Some(partition), Some(store)) = (group.id().partition(), group.store()) else { continue };
            totals.add(&Totals::of(group));
            replica_bytes += store.logical_bytes();
            led_bytes.extend(group.raft().is_leader().then(|| (partition, store.logical_bytes())));
        }
        totals.led_bytes_max = totals.led_bytes_max.max(led_bytes.iter().map(|(_, bytes)| bytes).sum());
        self.announcements.past.led_bytes_max = totals.led_bytes_max;
        self.shared.publish_totals(self.options.worker, totals);
        let resident_bytes = self.shared.usage.lock().rss_bytes.next_multiple_of(RESIDENT_STEP_BYTES);
        let scripts = self.groups.iter().filter_map(|group| Some(group.script_status()?.kept)).max();
        led_bytes.extend(
            IN_WORKER_STATS.into_iter().zip(scripts.unwrap_or_default()).filter(|entry| entry.1 != 0),
        );
        let stats = WorkerStats {
            run: self.shared.run_id as u64,
            events: totals.events,
            resident_bytes: resident_bytes / u64::from(self.shared.workers.max(1)),
            replica_bytes,
            led_bytes,
        };
        if stats != self.announcements.stats {
            self.announcements.stats = stats;
            self.announcements.stale_links = self.ports.links.keys();
        }
    }
}
