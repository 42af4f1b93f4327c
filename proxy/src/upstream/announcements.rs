//! What nodes tell unasked: who [leads](ringfort_wire::leads), and their [tallies](ringfort_wire::tally).

use super::{Next, Upstream};
use ringfort_session::data_stats::Figures;
use ringfort_session::link::LinkId;
use ringfort_session::script_cache::IN_TALLY;
use ringfort_wire::leads::{self, Leads, Office};
use ringfort_wire::tally::{KeyEvents, Tally};
use std::collections::BTreeMap;

/// What was heard.
#[derive(Debug, Default)]
pub(super) struct News {
    /// By partition, the latest office whose link is up. Empty until a node has announced anything.
    offices: Vec<Option<(Office, LinkId)>>,
    /// By partition, as its leader told them last.
    bytes: Vec<u64>,
    peak_bytes: u64,
    tallies: BTreeMap<LinkId, Tally>,
    /// Of processes that have been started again.
    past: KeyEvents,
}

impl News {
    /// A link is lost; its counts stay.
    pub(super) fn lose(&mut self, link: LinkId) {
        for office in &mut self.offices {
            office.take_if(|(_, by)| *by == link);
        }
        if let Some(tally) = self.tallies.get_mut(&link) {
            (tally.resident_bytes, tally.replica_bytes) = (0, 0);
        }
    }

    /// The sums over the cluster; `None` until a node has told any.
    pub(super) fn figures(&self) -> Option<Figures> {
        let mut events = self.past;
        self.tallies.values().for_each(|tally| events.add(tally.events));
        let sum = |of: fn(&Tally) -> u64| self.tallies.values().map(of).fold(0, u64::saturating_add);
        (!self.tallies.is_empty()).then(|| Figures {
            events,
            partitions: self.bytes.len() as u64,
            used_bytes: self.used_bytes(),
            peak_bytes: self.peak_bytes,
            resident_bytes: sum(|tally| tally.resident_bytes),
            replica_bytes: sum(|tally| tally.replica_bytes),
        })
    }

    pub(super) fn scripts(&self) -> [u64; 2] {
        let told = || self.tallies.values().flat_map(|tally| &tally.led_bytes);
        IN_TALLY.map(|id| told().filter(|told| told.0 == id).map(|told| told.1).max().unwrap_or(0))
    }

    fn used_bytes(&self) -> u64 {
        self.bytes.iter().copied().fold(0, u64::saturating_add)
    }
}

impl Upstream {
    /// Takes the announcement of the worker behind a link.
    pub(crate) fn hear_leads(&mut self, link: LinkId, leads: &Leads) {
        self.news.offices.resize(self.places.len(), None);
        for (p, office) in leads.partitions(self.places.len() as u16) {
            let known = &mut self.news.offices[usize::from(p)];
            match office {
                Some(office) if known.is_none_or(|(known, _)| known < office) => {
                    *known = Some((office, link));
                    self.turn_to(p, link.node);
                }
                None if known.is_some_and(|(_, by)| by == link) => *known = None,
                Some(_) | None => {}
            }
        }
    }

    /// Has a lane ask a new leader now, whether it pauses or waits for another node.
    fn turn_to(&mut self, p: u16, node: usize) {
        if self.places[usize::from(p)].leader != Some(node) {
            self.fail(p, Next::Node(node));
        }
        let place = &mut self.places[usize::from(p)];
        place.lane.succeeded();
        place.resume_at_us = self.now_us;
        self.make_ready(p);
    }

    /// The node that is known to lead. Older versions announce nothing: among them it is the one that the lane asks.
    pub(super) fn known_leader(&self, p: usize) -> Option<usize> {
        match self.news.offices.get(p) {
            Some(Some((_, link))) => Some(link.node),
            Some(None) if leads::LEVEL <= self.map.as_ref()?.feature_level => None,
            _ => self.places.get(p)?.leader,
        }
    }

    /// Takes the tally of the worker behind a link.
    pub(crate) fn hear_tally(&mut self, link: LinkId, mut tally: Tally) {
        let news = &mut self.news;
        news.bytes.resize(self.places.len(), 0);
        for (partition, bytes) in core::mem::take(&mut tally.led_bytes) {
            if let Some(known) = news.bytes.get_mut(usize::from(partition.0)) {
                *known = bytes;
            } else if IN_TALLY.contains(&partition) {
                tally.led_bytes.push((partition, bytes));
            }
        }
        news.peak_bytes = news.peak_bytes.max(news.used_bytes());
        let run = tally.run;
        if let Some(ended) = news.tallies.insert(link, tally).filter(|before| before.run != run) {
            news.past.add(ended.events);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Proxy;
    use crate::testing;
    use ringfort_ring::{NodeId, slot_of};
    use ringfort_session::clients::{Address, Clients};
    use ringfort_wire::frame::FRAME_HEADER_BYTES;

    #[test]
    fn a_lane_that_waits_for_a_silent_node_turns_to_the_one_that_announces_itself() {
        let (clients, map) = (Clients::new(1), testing::map(3, 16));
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
            let (offices, mut frame) = (vec![(partition, Office { incarnation: 1, term })], Vec::new());
            Leads { node: NodeId("any".into()), worker: 0, workers: 1, offices }.encode(&mut frame);
            proxy.link_leads(link, &frame[FRAME_HEADER_BYTES..], 0).unwrap();
            assert_eq!(asked(&mut proxy), expected, "term {term}");
        }
    }
}
