//! Handles what nodes announce without being asked: which partitions they [lead](ringfort_wire::leads), and their
//! [reports](ringfort_wire::worker_report).

use super::{Next, Upstream};
use ringfort_ordered::OrderedMap;
use ringfort_session::counters::DataStats;
use ringfort_session::hub::DatabaseCounts;
use ringfort_session::link::LinkId;
use ringfort_wire::WireError;
use ringfort_wire::counters::{Counters, DatabaseCounters, Table as _};
use ringfort_wire::leads::{LeaderTerm, Leads};
use ringfort_wire::worker_report::{Databases, WorkerReport};

/// The latest announcements of all nodes.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// For each partition, the newest leader term announced on a link that is still up. Empty before any announcement.
    terms: Vec<Option<(LeaderTerm, LinkId)>>,
    /// For each partition, its size in bytes as last reported by its leader.
    bytes: Vec<u64>,
    peak_bytes: u64,
    /// For each partition, its databases as last reported by its leader.
    databases: Vec<Option<Databases>>,
    /// The last announcement on each link that is up, after the number of splits that its worker had followed.
    leads: OrderedMap<LinkId, (u8, Leads)>,
    reports: OrderedMap<LinkId, WorkerReport>,
    /// The final counters of processes that have since restarted, so that the totals never decrease.
    past: Counters,
}

impl Announcements {
    /// Forgets the leader terms of a lost link, and its share of the summed gauges. Its totals are kept.
    pub(super) fn lose(&mut self, link: LinkId) {
        self.leads.remove(&link);
        for term in &mut self.terms {
            term.take_if(|(_, by)| *by == link);
        }
        if let Some(report) = self.reports.get_mut(&link) {
            report.counters = report.counters.only(|row| row.only_grows || row.is_highest);
        }
    }

    /// The link on which a leader of partition `p` was announced, unless it is of an incarnation before `incarnation`.
    pub(super) fn leader_link(&self, p: u16, incarnation: u32) -> Option<LinkId> {
        let (term, link) = (*self.terms.get(usize::from(p))?)?;
        (term.incarnation >= incarnation).then_some(link)
    }

    /// The totals for the cluster; `None` until a node has reported its stats.
    pub(super) fn figures(&self) -> Option<DataStats> {
        (!self.reports.is_empty()).then(|| DataStats {
            counters: self.counters(),
            partitions: self.bytes.len() as u64,
            used_bytes: self.used_bytes(),
            peak_bytes: self.peak_bytes,
        })
    }

    /// The sum of all workers' counters.
    pub(super) fn counters(&self) -> Counters {
        let mut sum = self.past;
        self.reports.values().for_each(|report| sum.add(&report.counters));
        sum
    }

    /// The sums of the last reported key counts; `None` unless each partition has reported.
    pub(super) fn key_counts(&self) -> Option<DatabaseCounts> {
        let is_complete = !self.databases.is_empty() && self.databases.iter().all(Option::is_some);
        let counts =
            |(database, sum): (u8, DatabaseCounters)| (database.into(), [sum.keys, sum.expiring_keys, 0]);
        is_complete.then(|| self.databases().into_iter().map(counts).collect())
    }

    /// The last reported bytes of each partition.
    pub(super) fn partition_bytes(&self) -> Vec<Option<u64>> {
        self.bytes
            .iter()
            .zip(&self.databases)
            .map(|(bytes, counts)| counts.as_ref().map(|_| *bytes))
            .collect()
    }

    /// The sums of the last reported counters of each database.
    pub(super) fn databases(&self) -> OrderedMap<u8, DatabaseCounters> {
        let mut sums = OrderedMap::<u8, DatabaseCounters>::new();
        for (database, counters) in self.databases.iter().flatten().flatten() {
            sums.entry(*database).or_default().add(counters);
        }
        sums
    }

    /// The logical bytes of all replicas on a node; `None` while its links are down.
    pub(super) fn replica_bytes(&self, node: usize) -> Option<u64> {
        let of_node =
            self.reports.iter().filter(|(link, _)| link.node == node && self.leads.contains_key(link));
        of_node.map(|(_, report)| report.counters.replica_bytes).reduce(u64::saturating_add)
    }

    fn used_bytes(&self) -> u64 {
        self.bytes.iter().copied().fold(0, u64::saturating_add)
    }
}

impl Upstream {
    /// Handles a worker's announcement of the partitions that it leads.
    pub(crate) fn handle_leads(&mut self, link: LinkId, body: &[u8]) -> Result<(), WireError> {
        self.announcements.leads.insert(link, (Leads::splits(body), Leads::decode(body)?));
        self.apply_leads(link);
        Ok(())
    }

    /// Whether the partitions in a worker's reports are those of the map. It announces each change of its count.
    pub(super) fn has_same_count(&self, link: LinkId) -> bool {
        let announced = self.announcements.leads.get(&link).zip(self.map.as_ref());
        announced.is_none_or(|((splits, _), map)| *splits == map.splits())
    }

    /// Replaces what is known of the parents by what workers have said of the children before the map arrived. They do
    /// not repeat it.
    pub(super) fn apply_early_announcements(&mut self) {
        self.announcements.terms.fill(None);
        self.announcements.bytes.clear();
        self.announcements.databases.clear();
        for link in self.announcements.leads.keys().copied().collect::<Vec<_>>() {
            self.apply_leads(link);
            self.apply_sizes(link);
        }
    }

    fn apply_leads(&mut self, link: LinkId) {
        let count = self.partition_count();
        self.announcements.terms.resize(count.into(), None);
        let Some((_, leads)) = self.announcements.leads.get(&link).filter(|_| self.has_same_count(link))
        else {
            return;
        };
        for (p, term) in leads.partitions(count).collect::<Vec<_>>() {
            let known = &mut self.announcements.terms[usize::from(p)];
            match term {
                // Only a newer term counts, because a deposed leader may still announce its old one.
                Some(term) if known.is_none_or(|(known, _)| known < term) => {
                    *known = Some((term, link));
                    self.switch_to(p, link.node);
                    self.parent_lanes(p).into_iter().for_each(|parent| self.switch_to(parent, link.node));
                }
                // A worker can withdraw only its own claim.
                None if known.is_some_and(|(_, by)| by == link) => *known = None,
                Some(_) | None => {}
            }
        }
    }

    /// Redirects a lane to a new leader at once, even if it is backing off or waiting for another node.
    fn switch_to(&mut self, p: u16, node: usize) {
        if self.partitions[usize::from(p)].leader != Some(node) {
            self.fail(p, Next::Node(node));
        }
        // Cancel any backoff, including the one that `fail` may just have set.
        let partition = &mut self.partitions[usize::from(p)];
        partition.lane.succeeded();
        partition.resume_at_us = self.now_us;
        self.make_ready(p);
    }

    /// The node that is known to lead partition `p`. Before the first announcement, this is the node that the lane
    /// sends to.
    pub(super) fn known_leader(&self, p: usize) -> Option<usize> {
        match self.announcements.terms.get(p) {
            Some(term) => term.map(|(_, link)| link.node),
            None => self.partitions.get(p)?.leader,
        }
    }

    fn apply_sizes(&mut self, link: LinkId) {
        let (count, has_same_count) = (self.partition_count(), self.has_same_count(link));
        let announcements = &mut self.announcements;
        announcements.bytes.resize(count.into(), 0);
        announcements.databases.resize(count.into(), None);
        let Some(report) = announcements.reports.get_mut(&link).filter(|_| has_same_count) else { return };
        for (partition, bytes) in core::mem::take(&mut report.led_bytes) {
            if let Some(known) = announcements.bytes.get_mut(usize::from(partition.0)) {
                *known = bytes;
            }
        }
        for (partition, counts) in core::mem::take(&mut report.databases) {
            if let Some(known) = announcements.databases.get_mut(usize::from(partition.0)) {
                *known = Some(counts);
            }
        }
        announcements.peak_bytes = announcements.peak_bytes.max(announcements.used_bytes());
    }

    /// Stores what a worker has reported.
    pub(crate) fn handle_worker_report(&mut self, link: LinkId, report: WorkerReport) {
        let announcements = &mut self.announcements;
        // A different run id means that the node has restarted, and its counters have started again from zero.
        let run = report.run;
        if let Some(ended) = announcements.reports.insert(link, report).filter(|before| before.run != run) {
            announcements.past.add(&ended.counters.only(|row| row.only_grows));
        }
        self.apply_sizes(link);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Proxy;
    use crate::testing;
    use ringfort_ring::NodeId;
    use ringfort_session::clients::{Address, Clients};
    use ringfort_testing::slot_of;
    use ringfort_wire::frame::FRAME_HEADER_BYTES;

    #[test]
    fn a_lane_that_waits_for_a_silent_node_turns_to_the_one_that_announces_itself() {
        let (clients, map) = (Clients::new(1, Default::default()), testing::map(3, 16));
        let partition = map.partitions.of(slot_of(b"k"));
        let mut proxy = Proxy::new(1, 5_000_000, clients.worker(0));
        assert!(proxy.update_map(map));
        (0..3).for_each(|node| assert!(proxy.link_up(LinkId { node, worker: 0 }, 1, 0)));
        let client = proxy.client_open(clients.accept(1).unwrap(), &Address::default());
        proxy.client_data(client, b"GET k\r\n");
        let asked = |proxy: &mut Proxy| {
            proxy.turn(0);
            proxy.check_invariants();
            let link = proxy.links_with_output().pop()?;
            proxy.take_link_output(link, &mut Vec::new());
            Some(link)
        };
        let old = asked(&mut proxy).unwrap();
        let new = LinkId { node: (old.node + 1) % 3, worker: 0 };
        for (link, term, expected) in [(old, 1, None), (new, 2, Some(new)), (new, 2, None), (old, 1, None)] {
            let (leader_terms, mut frame) =
                (vec![(partition, LeaderTerm { incarnation: 1, term })], Vec::new());
            Leads { node: NodeId("any".into()), worker: 0, workers: 1, leader_terms }.encode(0, &mut frame);
            proxy.link_leads(link, &frame[FRAME_HEADER_BYTES..], 0).unwrap();
            assert_eq!(asked(&mut proxy), expected, "term {term}");
        }
    }
}
