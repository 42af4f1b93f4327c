//! Detects when every replica on this node has caught up once since it started or was cut off, for `/health/settled`.
//!
//! A follower cannot see that it lags, because heartbeats carry no index beyond its own log. So this module asks the
//! leaders where their logs end. A voter that has applied that index one round later is in sync.

use super::control::Control;
use parking_lot::Mutex;
use ringfort_engine::shard::GroupStatus;
use ringfort_net::link::Link;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Time that a replica has to reach its leader's last index. Workers publish their indexes every 100 ms.
const ROUND: Duration = Duration::from_millis(300);
/// Timeout for a leader's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a rolling restart must not proceed to the next node yet, or `None` if it may.
pub(super) type Unsettled = Arc<Mutex<Option<String>>>;

/// The reason that is reported until the replicas run.
pub(super) const LOADING: &str = "it finds its cluster or reads its data";

/// The last index of each group's log.
type LogEnds = OrderedMap<u16, u64>;

impl Control {
    /// Runs until each of this node's replicas in the map has been in sync once.
    pub(super) async fn settle(self: Rc<Self>) {
        let (mut settled, mut ends, mut links) = (OrderedSet::new(), LogEnds::new(), OrderedMap::new());
        while let Some(map) = self.shared.map() {
            let mut statuses = self.shared.statuses();
            settled.extend(
                statuses.iter().filter(|status| is_in_sync(status, &ends)).map(|status| status.replica),
            );
            let replicas = map
                .all_groups()
                .flat_map(|(_, group)| &group.replicas)
                .filter(|replica| replica.node == self.node);
            let behind = replicas.filter(|replica| !settled.contains(&replica.id)).count();
            *self.unsettled.lock() =
                (behind != 0).then(|| format!("{behind} of its replicas have not caught up yet"));
            if behind == 0 {
                return;
            }
            // For the replicas that are still behind, fetch the indexes that they must reach by the next round.
            statuses.retain(|status| !settled.contains(&status.replica));
            ends.clear();
            for leader in
                statuses.iter().filter_map(|status| status.leader.as_ref()).collect::<OrderedSet<_>>()
            {
                let Ok(reported) = self.query_log_ends(&map, leader, &mut links).await else { continue };
                let led = statuses.iter().filter(|status| status.leader.as_ref() == Some(leader));
                ends.extend(led.filter_map(|status| Some((status.id.0, *reported.get(&status.id.0)?))));
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    /// Returns the last log index of each group that this node leads.
    pub(super) fn log_ends(&self) -> LogEnds {
        self.shared
            .statuses()
            .iter()
            .filter(|status| status.is_leader)
            .map(|status| (status.id.0, status.last))
            .collect()
    }

    /// Keeps the link among `links` for the next round.
    async fn query_log_ends(
        &self,
        map: &ClusterMap,
        leader: &NodeId,
        links: &mut OrderedMap<NodeId, Link>,
    ) -> anyhow::Result<LogEnds> {
        if *leader == self.node {
            return Ok(self.log_ends());
        }
        let mut stream = match links.remove(leader) {
            Some(link) => link,
            None => self.connect(map, leader).await?.0,
        };
        let mut bytes = Vec::new();
        frame::put(&mut bytes, FrameKind::LogEnds, |_| {});
        stream.write_all(&bytes).await?;
        let kind = tokio::time::timeout(ANSWER_TIMEOUT, stream.read_frame(&mut bytes)).await??;
        anyhow::ensure!(kind == FrameKind::LogEnds, "an answer of another kind");
        links.insert(leader.clone(), stream);
        Ok(serde_json::from_slice(&bytes)?)
    }
}

fn is_in_sync(status: &GroupStatus, ends: &LogEnds) -> bool {
    status.membership.voters.contains(&status.replica)
        && ends.get(&status.id.0).is_some_and(|end| *end <= status.applied)
}
