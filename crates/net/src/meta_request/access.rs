//! Delays the reply to a change of the users or functions until no process can use the old ones.

use super::reports::{NodeProgress, Poll};
use core::time::Duration;
use ringfort_session::access_lease::{AccessReport, LEASE_US, holds_everywhere};
use ringfort_wire::hello::Hello;
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret};

/// How long the nodes may take to store the change, and the leases from before then to end.
const WAIT_MAX: Duration = Duration::from_micros(2 * LEASE_US + 500_000);
/// The last report of a node that has fallen silent would name its holders for ever.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

const NOT_EVERYWHERE: &str = "ERR outcome unknown: the change is stored, but so many nodes have not confirmed it that they \
                              could serve clients without it. Repeat it when they are back";

/// Waits until every process has the users, access settings and functions of `map`, or has lost its lease.
///
/// # Errors
/// The text of the error reply.
pub async fn wait_until_everywhere(
    map: &ClusterMap,
    hello: &Hello,
    secret: Option<&PeerSecret>,
) -> Result<(), String> {
    let epoch = map.access_epoch();
    if epoch == 0 {
        return Ok(());
    }
    let judge = |nodes: &[NodeProgress<AccessReport>]| {
        let reports = map.nodes.iter().zip(nodes).filter_map(|(node, progress)| match progress {
            NodeProgress::Reported(report) => Some((&node.id, report)),
            _ => None,
        });
        match holds_everywhere(map, &reports.collect::<Vec<_>>()) {
            true => (Duration::ZERO, Ok(())),
            false => (WAIT_MAX, Err(NOT_EVERYWHERE)),
        }
    };
    let kind = FrameKind::AccessReport;
    Poll { map, hello, secret, kind, epoch, report_timeout: REPORT_TIMEOUT }.run(judge).await
}
