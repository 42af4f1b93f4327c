//! What a node remembers of the leases that it has granted, and when the nodes' reports prove that a change holds.

use super::{Grant, Holder, LEASE_US, LeaseRequest, Quorums, RENEW_US};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use serde::{Deserialize, Serialize};

/// The grants of one node that may still be in use.
#[derive(Debug, Default)]
pub struct Grants {
    /// The end of the last grant, by its holder and the oldest epoch with which it can be used. Each link adds an entry for
    /// each answer at most, and an entry lasts for a lease.
    until_us: OrderedMap<(Holder, u64), u64>,
    next_sweep_us: u64,
}

/// A node's answer to the question who may lack the change of some epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The node itself.
    pub holder: Holder,
    /// Whether the node has stored the change, so that not even its next run vouches for an older map.
    pub has_change: bool,
    /// Who may still use a grant of this node with an older map.
    pub outdated: OrderedSet<Holder>,
}

impl Grants {
    /// Records that leases which are not listed here may have begun up to now.
    pub fn assume_unknown(&mut self, now_us: u64) {
        self.until_us.insert((Holder::Unknown, 0), now_us + LEASE_US);
    }

    /// Takes note of the epoch that a request confirms.
    pub fn receive(&mut self, LeaseRequest { holder, epoch, .. }: LeaseRequest) {
        // A node may have lent its earlier grants to others, who have confirmed nothing.
        if matches!(holder, Holder::Proxy(_)) {
            let earlier = self.until_us.extract_if((holder, 0)..=(holder, epoch), |_, _| true);
            if let Some(until_us) = earlier.map(|(_, until_us)| until_us).max() {
                self.until_us.insert((holder, epoch), until_us);
            }
        }
    }

    /// Answers a request that arrived at `received_us`. The node has `map`, and a lease until `own_until_us`.
    pub fn grant(
        &mut self,
        request: LeaseRequest,
        received_us: u64,
        map: &ClusterMap,
        own_until_us: u64,
        now_us: u64,
    ) -> Grant {
        if self.next_sweep_us <= now_us {
            self.next_sweep_us = now_us + RENEW_US;
            self.until_us.retain(|_, until_us| now_us < *until_us);
        }
        let (epoch, until_us) = (map.access_epoch(), now_us + LEASE_US);
        self.until_us.insert((request.holder, epoch.max(request.epoch)), until_us);
        let lent_us = own_until_us.min(until_us).saturating_sub(received_us);
        Grant { epoch, vouched_us: until_us - received_us, lent_us }
    }

    /// Reports on the change of `epoch`, for the node `holder` that has stored the map of `stored_epoch`.
    pub fn report(&self, holder: Holder, stored_epoch: u64, epoch: u64, now_us: u64) -> AccessReport {
        let running = self.until_us.iter().filter(|(_, until_us)| now_us < **until_us);
        let outdated = running.filter(|((_, oldest), _)| *oldest < epoch).map(|((holder, _), _)| *holder);
        AccessReport { holder, has_change: epoch <= stored_epoch, outdated: outdated.collect() }
    }
}

/// Whether the `reports` prove that no process can use a map from before their change. `map` has that change.
pub fn holds_everywhere(map: &ClusterMap, reports: &[(&NodeId, &AccessReport)]) -> bool {
    let confirmed: OrderedMap<_, _> =
        reports.iter().copied().filter(|(_, report)| report.has_change).collect();
    // A node that has yet to join has no map.
    let may_lack_change =
        |id: &NodeId| !confirmed.contains_key(id) && map.node(id).is_some_and(|node| node.store_id != 0);
    // A node that has confirmed has the change itself, and names those to whom it has lent a lease.
    let is_confirmed = |holder: &Holder| confirmed.values().any(|report| report.holder == *holder);
    !Quorums::of(map).is_any_among(may_lack_change)
        && confirmed.values().flat_map(|report| &report.outdated).all(is_confirmed)
}
