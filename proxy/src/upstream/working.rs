//! Postpones timeouts for as long as a leader [reports that it is working](ringfort_wire::working).
//!
//! A dead or paused leader reports nothing, so an outage still shows after one deadline.

use super::{Credit, Flight, Link, Origin, Upstream, flight_key};
use crate::lane::What;
use ringfort_session::link::LinkId;
use ringfort_wire::distributed::{HoldReport, UNKILLABLE_BUSY, WAITING_REQUESTS_MAX};
use ringfort_wire::working::Working;

/// How long a lane pauses its writes after a report of an overdue script, in µs. Reports come every 100 ms.
const OVERDUE_US: u64 = 150_000;

impl Upstream {
    /// Starts the shutdown: every command gets a reply or an error within one more deadline, even if its leader is
    /// working.
    pub(crate) fn begin_stop(&mut self) {
        self.postponable_until_us = self.now_us + self.deadline_us;
    }

    /// Handles a leader's [acceptance](Working::Accepted) of a write. Returns the recipient of the write's reply, for the
    /// caller to answer and replace, or `None` if its client should wait for the commit after all.
    pub(crate) fn accept(&mut self, link: LinkId, request: u64) -> Option<&mut Origin> {
        let flight = self.flights.get(flight_key(request)).filter(|flight| flight.link == link)?;
        let lane = &mut self.partitions[usize::from(flight.lane)].lane;
        let What::Write { session, seq } = flight.what else { return None };
        // A stopping proxy might not live to resend the write. And after a failed round, the node may no longer lead.
        let is_stopping = self.postponable_until_us != u64::MAX;
        // A split would divide an accepted write.
        let has_client = matches!(
            lane.writer(session, seq),
            Some(Origin::Whole { is_atomic: false, .. } | Origin::Part { .. })
        );
        (has_client && !is_stopping && flight.round == lane.round())
            .then(|| lane.keep_accepted(session, seq))?
    }

    /// Frees the credit and the window of the requests that wait for a long hold, so that those of other slots go on.
    pub(crate) fn pass_waiting(&mut self, id: LinkId, report: &HoldReport) {
        if !self.has_same_count(id) {
            return;
        }
        let p = report.partition.0;
        let link = self.nodes.get_mut(id.node).and_then(|node| node.links.get_mut(usize::from(id.worker)));
        let (Some(link), Some(partition)) = (link, self.partitions.get_mut(usize::from(p))) else { return };
        for request in &report.waiting {
            let flight = self.flights.get_mut(flight_key(*request));
            let Some(flight) = flight.filter(|flight| flight.link == id && flight.lane == p) else {
                continue;
            };
            if let What::Write { session, seq } = flight.what
                && flight.round == partition.lane.round()
            {
                partition.lane.detach(session, seq);
            }
            if !flight.is_waiting
                && flight.credit != Credit::Urgent
                && link.waiting_requests < WAITING_REQUESTS_MAX
            {
                flight.is_waiting = true;
                link.begin_waiting(flight);
            }
        }
        core::mem::take(&mut link.starved).into_iter().for_each(|p| self.make_ready(p));
        self.working(id, Working::Partition(report.partition));
    }

    /// Handles a progress report. Returns the writes that are refused because of an overdue script, each with its
    /// error.
    pub(crate) fn working(&mut self, link: LinkId, working: Working) -> Vec<(Origin, &'static [u8])> {
        let (p, overdue) = match working {
            Working::Request(id) | Working::Late(id)
                if let Some(flight) = self.flights.get(flight_key(id)) =>
            {
                (flight.lane, None)
            }
            _ if !self.has_same_count(link) => return Vec::new(),
            Working::Partition(partition) => (partition.0, None),
            Working::Overdue(partition, overdue) => (partition.0, Some(overdue.error())),
            Working::Unkillable(partition) => (partition.0, Some(UNKILLABLE_BUSY)),
            _ => return Vec::new(),
        };
        // Trust only the believed leader. A former one may still be sending replies while the lane waits for another
        // node.
        let Some(partition) =
            self.partitions.get_mut(usize::from(p)).filter(|partition| partition.leader == Some(link.node))
        else {
            return Vec::new();
        };
        partition.lane.wait_on(self.now_us, self.postponable_until_us.min(self.now_us + self.deadline_us));
        let mut refused = Vec::new();
        if let Some(error) = overdue {
            let resume_us = self.now_us + OVERDUE_US;
            refused
                .extend(partition.lane.refuse_unsent(resume_us).into_iter().map(|call| (call.origin, error)));
            self.asleep.insert((resume_us, p));
            self.calls -= refused.len();
        }
        self.make_ready(p);
        refused
    }
}

impl Link {
    fn begin_waiting(&mut self, flight: &Flight) {
        self.waiting_requests += 1;
        self.used.requests -= 1;
        self.share_of(flight).requests -= 1;
    }

    /// Counts a request again whose reply is about to return its credit.
    #[cold]
    pub(super) fn end_waiting(&mut self, flight: &Flight) {
        self.waiting_requests -= 1;
        self.used.requests += 1;
        self.share_of(flight).requests += 1;
    }
}
