//! Owns what a worker does for the cluster as a whole, mostly through the meta group.
//!
//! Every node [reports] to that group, holds a [lease](leases) from it, sends its [pulse], and compares its [clock](clocks)
//! with others. The group's leader checks the [changes] that clients request, [detects failures](failure_detector),
//! [evens out memory and load](balancer), [decides splits](split_decision), lifts the [fence] of a cut-over, and [raises](raise) an old feature level.

mod balancer;
pub(super) mod changes;
pub(super) mod clocks;
mod failure_detector;
mod fence;
mod leases;
mod pulse;
pub(super) mod raise;
mod reports;
mod split_decision;

use super::Context;
use crate::worker::node_lease::{LeaseRequests, NodeLease};
use balancer::Balancer;
use clocks::Clocks;
use failure_detector::FailureDetector;
use fence::FenceTimer;
use pulse::NodePulse;
use ringfort_wire::ClusterMap;
use split_decision::SplitDecision;

/// One worker's part in running the cluster.
pub(super) struct Meta {
    pulse: NodePulse,
    clocks: Clocks,
    lease: NodeLease,
    lease_requests: LeaseRequests,
    failure_detector: FailureDetector,
    balancer: Balancer,
    split_decision: SplitDecision,
    fence_timer: FenceTimer,
}

impl Meta {
    pub(super) fn new(cx: &Context, map: &ClusterMap) -> Self {
        let mut meta = Self {
            pulse: NodePulse::new(cx),
            clocks: Clocks::new(map, &cx.options.node),
            lease: NodeLease::new(map),
            lease_requests: LeaseRequests::default(),
            failure_detector: FailureDetector::default(),
            balancer: Balancer::default(),
            split_decision: SplitDecision::default(),
            fence_timer: FenceTimer::default(),
        };
        meta.follow_keepers(cx, map);
        meta
    }

    /// This worker's view of the node's lease.
    pub(super) fn lease(&self) -> &NodeLease {
        &self.lease
    }

    pub(super) fn lease_mut(&mut self) -> &mut NodeLease {
        &mut self.lease
    }

    /// Proposes the changes that the silence of a node or of a cut-over, or the use of the nodes, calls for; called every second.
    pub(super) fn check_timeouts(&mut self, cx: &mut Context) {
        if let Some(change) = self.failure_detector.run(cx) {
            self.propose_meta_write(cx, &change.to_json());
        }
        for change in self.balancer.run(cx) {
            reports::queue_meta_write(cx, &change.to_json());
        }
        if let Some(change) = self.fence_timer.check(&cx.groups, &cx.ports, cx.time.ticks()) {
            self.propose_meta_write(cx, &change.to_json());
        }
    }
}
