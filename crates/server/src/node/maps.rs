//! Keeps the node's cluster map current and on disk, and passes it on to other processes.

use super::control::{Control, PROBE_TIMEOUT};
use ringfort_engine::failpoint::{self, Point};
use ringfort_net::event;
use ringfort_net::system::until_next;
use ringfort_ring::NodeId;
use ringfort_wire::frame::{self, MAP_WAIT_MS_MAX};
use ringfort_wire::{ClusterMap, FrameKind, WireError};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long another node may hold a long poll for a newer map. Also the pause after a failed one.
const MAP_WAIT: Duration = Duration::from_secs(1);
/// How long the steps of other nodes' moves are collected for one answer. Each new map is work for its whole size.
const OTHERS_STEPS_WAIT: Duration = Duration::from_millis(400);
/// Number of requests without a newer map after which another node is asked. This one may lag, which the access lease's answers
/// would show sooner.
const EMPTY_ANSWERS_MAX: u32 = 60;
/// Failed polls for the map after which the next member is asked at once. So many may be down while clients wait for this
/// node to learn of a cut-over's fence.
const QUICK_RETRIES: u64 = 2;
const _: () = assert!(MAP_WAIT.as_millis() <= MAP_WAIT_MS_MAX as u128);
/// Minimum time between two writes of the map to disk. Moving partitions produces dozens of maps per second, and each
/// write syncs twice. A slightly old map is enough, because other nodes report newer ones.
const KEEP_INTERVAL: Duration = Duration::from_millis(500);
/// While replicas move, each so many partitions add that time once more, because the whole map is written.
const KEPT_PARTITIONS: u16 = 128;

impl Control {
    /// Answers a long poll for the map. If no newer map arrives in time, the reply is empty. `sent` is the last map on this link.
    pub(super) async fn answer_map_get(
        &self,
        question: &[u8],
        asker: &str,
        sent: &mut Option<Arc<ClusterMap>>,
        out: &mut Vec<u8>,
    ) -> Result<(), WireError> {
        let mut r = frame::Reader::new(question, "question for the map");
        let (epoch, wait) = (r.u64()?, Duration::from_millis(r.u32()?.min(MAP_WAIT_MS_MAX).into()));
        // The nodes ask again at once, so their answers may as well share a wake-up.
        let deadline =
            Instant::now() + if wait == MAP_WAIT && !asker.is_empty() { until_next(wait) } else { wait };
        let _ = timeout_at(deadline, self.shared.newer_than(epoch)).await;
        if let Some(base) = sent.as_ref().filter(|base| base.epoch == epoch) {
            let concerning = async {
                while let Some(map) = self.shared.map().filter(|map| !map.concerns(base, asker)) {
                    self.shared.newer_than(map.epoch).await;
                }
            };
            let _ = timeout_at(deadline.min(Instant::now() + OTHERS_STEPS_WAIT), concerning).await;
        }
        let Some(map) = self.shared.map().filter(|map| map.epoch > epoch) else {
            frame::put(out, FrameKind::Map, |_| ());
            return Ok(());
        };
        // Another map of that epoch may come from a node that has diverged, so only this link's own counts.
        let json = match sent.replace(Arc::clone(&map)).filter(|base| base.epoch == epoch && !r.is_empty()) {
            Some(base) => map.to_update(&base),
            None => map.to_json_after(epoch),
        };
        frame::put(out, FrameKind::Map, |out| out.extend_from_slice(&json));
        Ok(())
    }

    /// Keeps this node's map current by polling the members of the meta group, which get new maps first.
    ///
    /// A member polls only occasionally, in case its own replica lags. After failures any node is asked,
    /// because the meta group may have moved.
    pub(super) async fn follow_map(self: Rc<Self>) {
        let (mut turn, mut failures) = (0, 0);
        loop {
            let Some(map) = self.shared.map() else { return };
            // A store id of 0 means that this node left the cluster and was added again. It must join like a new node.
            if map.node(&self.node).is_some_and(|node| node.store_id == 0) {
                self.request_rejoin(&map, 0).await;
            }
            let is_member = map.meta.replica_on(&self.node).is_some();
            if is_member {
                tokio::time::sleep(MAP_WAIT).await;
            }
            let is_searching = failures > if is_member { 0 } else { QUICK_RETRIES };
            let may_query =
                |id: &NodeId| *id != self.node && (is_searching || map.meta.nodes().contains(&id));
            let others: Vec<_> = map.nodes.iter().filter(|node| may_query(&node.id)).collect();
            let other = others.get(turn % others.len().max(1));
            turn += 1;
            let has_followed = match other {
                Some(other) => self.follow_from(&map, &other.id, is_member).await.is_ok(),
                None => false,
            };
            failures = if has_followed { 0 } else { failures + 1 };
            if failures > QUICK_RETRIES {
                tokio::time::sleep(MAP_WAIT).await;
            }
        }
    }

    /// Fetches newer maps from one node, on one link for about a minute.
    ///
    /// A member of the meta group gets maps through its replica anyway, and only checks for missed ones.
    async fn follow_from(&self, map: &ClusterMap, node: &NodeId, is_member: bool) -> anyhow::Result<()> {
        let wait = if is_member { Duration::ZERO } else { MAP_WAIT };
        let mut queries_left = if map.meta.nodes().contains(&node) { EMPTY_ANSWERS_MAX } else { 1 };
        let (directory, secret) = (&self.shared.directory, self.secret.as_ref());
        let connected = directory.connect_within(PROBE_TIMEOUT, map, node, &self.hello(), secret).await;
        let (mut stream, _) = connected.inspect_err(|error| self.shared.link_failed(error))?;
        let (mut question, mut answer) = (Vec::new(), Vec::new());
        while let Some(known) = self.shared.map() {
            question.clear();
            frame::put_map_get(&mut question, known.epoch, wait.as_millis() as u32);
            stream.write_all(&question).await?;
            let answered = stream.read_frame(&mut answer);
            let kind = tokio::time::timeout(wait + PROBE_TIMEOUT, answered).await??;
            anyhow::ensure!(kind == FrameKind::Map, "a question for the map was answered by something else");
            if answer.is_empty() {
                queries_left -= 1;
                if queries_left == 0 || known.meta.replicas != map.meta.replicas {
                    break;
                }
                tokio::time::sleep(MAP_WAIT - wait).await;
                continue;
            }
            let map = ClusterMap::from_json_after(&answer, Some(&known))?;
            if map.cluster_id != known.cluster_id {
                self.shared.turned_away.notify_one();
                anyhow::bail!("the node is of another cluster now");
            }
            self.shared.set_map(&map);
        }
        Ok(())
    }

    /// Writes newer maps to disk, normally at most once per [`KEEP_INTERVAL`]. `kept` is the map that is already
    /// stored.
    ///
    /// It publishes the stored epoch, because workers remove a replica only once the map on disk no longer lists it.
    pub(super) async fn keep_maps(self: Rc<Self>, mut kept: Arc<ClusterMap>) {
        self.shared.set_kept(kept.epoch);
        let mut had_key = false;
        loop {
            self.shared.newer_than(kept.epoch).await;
            let Some(map) = self.shared.map() else { return };
            if map.node(&self.node).is_none() && kept.node(&self.node).is_some() {
                event!(INFO, node = %self.node, "this node has left the cluster: it can be stopped");
            }
            if map.splits() != kept.splits() {
                failpoint::pass(Point::SplitDecided);
            }
            // Follow the key only once, or each failure to store the map could restart all partitions again.
            if map.empties_lost_partitions() && !kept.empties_lost_partitions() && !had_key {
                self.follow_key(&kept, &map);
            }
            had_key = map.empties_lost_partitions();
            match self.folder.keep_map_in_background(&map).await {
                Ok(()) => {
                    kept = map;
                    self.shared.set_kept(kept.epoch);
                    let further = kept.change.as_ref().map_or(0, |_| kept.partitions.get() / KEPT_PARTITIONS);
                    let pause = KEEP_INTERVAL * u32::from(1 + further);
                    let _ = tokio::time::timeout(pause, self.urgent_map(&kept)).await;
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    event!(WARN, error, "the cluster map could not be kept; it is tried again");
                    tokio::time::sleep(MAP_WAIT).await;
                }
            }
        }
    }

    /// Waits for a map that must be stored at once, because the next start depends on it: this node has left, the
    /// users, the functions or the durability have changed, or the feature level has risen so that an older version must refuse to start.
    /// After a split, the children wait for it, and after a move, the removal of the last files.
    async fn urgent_map(&self, kept: &ClusterMap) {
        let mut epoch = kept.epoch;
        loop {
            self.shared.newer_than(epoch).await;
            match self.shared.map() {
                Some(map)
                    if map.node(&self.node).is_some()
                        && map.feature_level == kept.feature_level
                        && (map.fsync, map.wants_fsync()) == (kept.fsync, kept.wants_fsync())
                        && map.splits() == kept.splits()
                        && (map.change.is_some() || kept.change.is_none())
                        && map.access_epoch() == kept.access_epoch()
                        && map.has_access_of(kept) =>
                {
                    epoch = map.epoch;
                }
                _ => return,
            }
        }
    }
}
