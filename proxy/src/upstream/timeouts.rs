//! Notices silent nodes, and fails the calls that are past their deadline.

use super::{Next, Origin, Upstream};
use ringfort_ring::PartitionId;
use ringfort_session::link::{Failure, LANE_SILENCE_US};

/// A node may be silent for one more µs for so many bytes of steps in flight. Sending a large `Commit` again would only make
/// a slow node slower.
const STEP_BYTES_PER_US: usize = 4;

impl Upstream {
    /// Checks for silent nodes and expired deadlines. Returns each failed call with its partition.
    pub(crate) fn sweep(&mut self) -> Vec<(u16, Origin, Failure)> {
        let mut given_up = self.end_lost_sessions();
        self.sweep_silence();
        if self.calls == 0 {
            return given_up;
        }
        // Bundles first: their parts return to the lanes, where an expired one fails in this same sweep.
        self.sweep_bundles();
        for p in 0..self.partitions.len() as u16 {
            let is_discounted = self.unreachable_discount_us != 0 && !self.is_reachable(PartitionId(p));
            let discount_us = if is_discounted { self.unreachable_discount_us } else { 0 };
            let partition = &mut self.partitions[usize::from(p)];
            let expired = partition.lane.expire(self.now_us + discount_us);
            let owner = partition.owners.start;
            let is_silent = self.is_silent(p);
            if is_silent || expired.has_skips {
                // The new round sends skips for the writes that timed out.
                self.fail(p, Next::Other);
            }
            // The lane may have room again, and `send` unblocks clients only for lanes that are ready.
            if !expired.unknown.is_empty() || !expired.not_executed.is_empty() {
                self.make_ready(p);
            }
            self.calls -= expired.unknown.len() + expired.not_executed.len();
            given_up.extend(expired.unknown.into_iter().map(|call| (owner, call.origin, Failure::Unknown)));
            given_up.extend(
                expired.not_executed.into_iter().map(|call| (owner, call.origin, Failure::NotExecuted)),
            );
        }
        given_up
    }

    /// Whether the node has left a lane without a reply for so long that another replica should be tried.
    ///
    /// Reads may be queued behind large replies to other lanes, so for them any bytes on the link show that the node is
    /// alive. The same applies to a lane that is waiting for credit, which a silent node would never return.
    fn is_silent(&self, p: u16) -> bool {
        let partition = &self.partitions[usize::from(p)];
        let link = partition.leader.and_then(|node| {
            let links = &self.nodes.get(node)?.links;
            links.get(usize::from(partition.owners.start) % links.len())
        });
        let extra_us = link.map_or(0, |link| link.used_by_urgent.bytes / STEP_BYTES_PER_US) as u64
            + partition.lane.expected_silence_us();
        let is_long_ago = |since_us: u64| since_us + LANE_SILENCE_US + extra_us <= self.now_us;
        let is_link_silent = link.is_none_or(|link| is_long_ago(link.silent_since_us));
        match partition.lane.silent_since_us() {
            Some(since_us) => {
                is_long_ago(since_us) && (partition.lane.has_writes_in_flight() || is_link_silent)
            }
            None => is_link_silent && link.is_some_and(|link| link.starved.contains(&p)),
        }
    }
}
