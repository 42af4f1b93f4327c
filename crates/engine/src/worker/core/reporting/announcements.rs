//! Announcements: what a worker sends unasked. It sends the partitions that it [leads](ringfort_wire::leads) to every
//! node and proxy, and its [report](ringfort_wire::worker_report) to proxies.
//!
//! Nodes also get the [use](super::usage) of those partitions.
//!
//! Both are sent when they change, and on each new link. Nodes get them as notes of the [pulse](crate::worker::pulse). An idle
//! proxy gets nothing.

use super::finisher_log::FinisherLog;
use super::usage::UsageMeter;
use crate::clock::Now;
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::WorkerMessage;
use crate::worker::core::Context;
use crate::worker::core::level10::broadcast;
use crate::worker::core::{HOUSEKEEPING_TICKS, PUBLISH_TICKS};
use crate::worker::leaders::slowness;
use crate::worker::status::DatabaseSizes;
use ringfort_resp::level;
use ringfort_wire::counters::{Counters, Table as _};
use ringfort_wire::frame::FRAME_HEADER_BYTES;
use ringfort_wire::leads::{LeaderTerm, Leads};
use ringfort_wire::pulse::Topic;
use ringfort_wire::worker_report::{WorkerReport, level10, sent_part};

/// Time after which the announcement is repeated along with the next heartbeats, µs.
const REPEAT_US: u64 = 450_000;
/// Resident memory is rounded up to this step. Otherwise the report would change every second.
const RESIDENT_STEP_BYTES: u64 = 1 << 20;

/// The last announcement and report, and who has yet to receive them.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    /// The announced term, indexed by group; 0 if none.
    terms: Vec<u64>,
    /// The last announcement, encoded.
    frame: Vec<u8>,
    announced_us: u64,
    /// Whether the next turn must announce.
    is_due: bool,
    /// Proxy links that lack the latest announcement or report.
    stale_links: Vec<u64>,
    report: WorkerReport,
    /// The tick from which a changed report is sent again.
    report_due_at: u64,
    /// The counters of replicas that have been removed.
    past: Counters,
    finisher_log: FinisherLog,
    usage: UsageMeter,
}

impl Announcements {
    /// Keeps the counters of a replica that ends.
    pub(crate) fn keep_counters(&mut self, group: &Group) {
        self.past.add(&group.counters());
    }

    /// Forgets the sizes of partitions that have split, which a proxy would take for those of children.
    pub(crate) fn forget_sizes(&mut self) {
        self.report.led_bytes.clear();
    }

    /// Schedules an announcement if a replica has gained or lost leadership.
    #[inline]
    pub(crate) fn check_leadership(&mut self, group: &Group) {
        let announced = self.terms.get(usize::from(group.id().0)).copied().unwrap_or(0);
        let term = if group.raft().is_leader() { group.raft().term() } else { 0 };
        if term != announced {
            // Announce a loss at once, but a new leader only when it has applied an entry of its own term.
            self.is_due |= announced != 0 || announced_term(group).is_some();
        }
    }

    /// Makes the next turn announce.
    pub(crate) fn request(&mut self) {
        self.is_due = true;
    }

    pub(crate) fn add_link(&mut self, link: u64) {
        self.stale_links.push(link);
    }

    /// Sends what has changed to the nodes and proxies that lack it.
    #[inline]
    pub(crate) fn send_news(&mut self, cx: &mut Context, now: Now) {
        if self.is_due {
            self.announce(cx, now);
        }
        if !self.stale_links.is_empty() {
            self.send_to_proxies(cx);
        }
    }

    /// Repeats the announcement if that is due. Call it when heartbeats are sent, so that both share a write.
    pub(crate) fn repeat(&mut self, cx: &mut Context, now: Now) {
        // While nodes join, some may not know yet that announcements last longer.
        let map = cx.ports.map.as_ref().filter(|map| map.change.is_none() || map.has_pulse());
        let slowness = map.map_or(1, |map| slowness(map));
        if self.announced_us + REPEAT_US * u64::from(slowness) <= now.boot_us {
            self.announce(cx, now);
        }
    }

    /// Announces at once if the use has changed much.
    pub(super) fn check_usage(&mut self, cx: &mut Context, now: Now) {
        if self.usage.has_news(cx) {
            self.announce_usage(cx, now);
        }
    }

    fn announce_usage(&mut self, cx: &mut Context, now: Now) {
        let (usage, mut frame) = (self.usage.measure(cx, now), Vec::new());
        usage.encode(&mut frame);
        tell_nodes(cx, Topic::Usage(usage.worker), &frame);
        cx.shared.leaders.receive_usage(usage);
    }

    /// Tells all nodes which partitions this worker leads.
    #[cold]
    pub(crate) fn announce(&mut self, cx: &mut Context, now: Now) {
        (self.is_due, self.announced_us) = (false, now.boot_us);
        self.terms.clear();
        let mut led = Vec::new();
        for (id, leader_term) in
            cx.groups.iter().filter_map(|group| Some((group.id(), announced_term(group)?)))
        {
            self.terms.resize(id.0.into(), 0);
            self.terms.push(leader_term.term);
            led.extend(id.partition().map(|partition| (partition, leader_term)));
        }
        let (node, worker) = (cx.options.node.clone(), cx.options.worker);
        let leads = Leads { node, worker, workers: cx.shared.workers, leader_terms: led };
        cx.shared.leaders.receive(&leads, cx.splits);
        let mut frame = Vec::new();
        leads.encode(cx.splits, &mut frame);
        let is_changed = frame != self.frame;
        // A worker that leads nothing says so once, and does not repeat it.
        if is_changed || !leads.leader_terms.is_empty() {
            tell_nodes(cx, Topic::Leads(worker), &frame);
            // The use comes second, because a node takes it only from the announced leader.
            self.announce_usage(cx, now);
        }
        if is_changed {
            self.frame = frame;
            self.stale_links = cx.ports.links.keys();
        }
    }

    /// Sends the announcement and report to the proxies that lack them. A link without room gets only the latest,
    /// later.
    #[cold]
    fn send_to_proxies(&mut self, cx: &mut Context) {
        let limits = &cx.options.limits;
        let encode = if cx.shared.level() >= level::NUMBERED_COUNTERS {
            WorkerReport::encode
        } else {
            level10::encode
        };
        self.stale_links.retain(|&id| {
            let Some(link) = cx.ports.links.get_mut(id) else { return false };
            let has_room = link.replies.room(limits) != 0;
            if has_room {
                link.replies.put_frames(|out| {
                    out.extend_from_slice(&self.frame);
                    encode(&self.report, out);
                });
                cx.ports.touched_links.push(id);
            }
            !has_room
        });
    }

    /// Sums the replicas' sizes and counters, publishes them to the node, and updates the report for proxies.
    pub(super) fn publish_totals(&mut self, cx: &Context) {
        let (mut totals, mut led_bytes, mut databases) = (self.past, Vec::new(), Vec::new());
        totals.add(&cx.counters);
        for group in cx.groups.iter() {
            let (Some(partition), Some(store)) = (group.id().partition(), group.store()) else { continue };
            totals.add(&group.counters());
            totals.add(&group.gauges());
            led_bytes.extend(group.raft().is_leader().then(|| (partition, store.logical_bytes())));
            databases.extend(announced_term(group).map(|_| (partition, DatabaseSizes::of(store).0)));
        }
        totals.led_bytes_max = led_bytes.iter().map(|(_, bytes)| bytes).sum();
        let resident_bytes = cx.shared.usage.lock().rss_bytes.next_multiple_of(RESIDENT_STEP_BYTES);
        totals.resident_bytes = resident_bytes / u64::from(cx.shared.workers.max(1));
        let scripts = cx.groups.iter().filter_map(|group| Some(group.script_status()?.kept)).max();
        [totals.scripts, totals.script_bytes] = scripts.unwrap_or_default();
        let published = &cx.shared.published_by(cx.options.worker).totals;
        // A replica's counts fall when it undoes a run of several turns. This also keeps the peak in `led_bytes_max`.
        let totals = totals.not_below(&published.lock());
        *published.lock() = totals;
        self.finisher_log.follow(&totals, cx.time.ticks() * TICK_MS);
        let run = cx.shared.run_id as u64;
        let report = WorkerReport { run, counters: sent_part(totals), led_bytes, databases };
        if report != self.report && self.report_due_at <= cx.time.ticks() {
            // Every node may have a proxy, and the reports of all to all would soon be most of the traffic.
            let nodes = cx.ports.map.as_ref().map_or(0, |map| map.nodes.len() as u64);
            self.report_due_at =
                cx.time.ticks() + (nodes.saturating_sub(3) * PUBLISH_TICKS).min(HOUSEKEEPING_TICKS);
            self.report = report;
            self.stale_links = cx.ports.links.keys();
        }
    }
}

fn tell_nodes(cx: &mut Context, topic: Topic, frame: &[u8]) {
    // The note is ready for the moment at which the level is raised.
    let is_news = cx.shared.pulse.post(topic, &frame[FRAME_HEADER_BYTES..]) && topic.is_urgent();
    match &cx.ports.map {
        Some(map) if !map.has_pulse() => broadcast(cx, frame),
        _ if !is_news => {}
        _ if cx.options.worker == 0 => cx.time.mark_active(),
        _ => cx.ports.workers.send(0, WorkerMessage::Posted),
    }
}

fn announced_term(group: &Group) -> Option<LeaderTerm> {
    let raft = group.raft();
    (raft.is_leader() && raft.is_own_term_applied())
        .then(|| LeaderTerm { incarnation: group.incarnation(), term: raft.term() })
}
