//! Keeps the files of a cut pinned on every replica, until their partition has been read.
//!
//! A node drops a pin that is not renewed. Each node therefore has a thread here, so that neither a slow output nor a dead
//! node lets the other pins lapse.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_client::terminal::escape;
use ringfort_net::system::spawn_thread;
use ringfort_resp::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_ring::PartitionId;
use ringfort_toolkit::access::cluster::{Cluster, name_of};
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;
use ringfort_wire::backup::Request;
use ringfort_wire::map::MapNode;

use super::cut::Cut;
use super::nodes::{Node, unexpected};

/// Time between two renewals. A pin lasts 30 s.
const RENEWAL: Duration = Duration::from_secs(2);
/// Most pins that are requested at once. A new pin copies the locations of its log's entries, while clients wait.
const BATCH_LEN: usize = 8;
/// Time between two attempts to pin the followers that lag, and the most attempts. Renewals go on trying.
const FOLLOWER_POLLS: (Duration, u32) = (Duration::from_millis(25), 20);

/// A node refuses a further backup.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct TooManyBackups(String);

/// The pins of one cut. Dropping this releases them.
pub(crate) struct Pins {
    /// The number of partitions, counted from the first, that are no longer needed.
    released: Arc<AtomicU32>,
    /// Each thread ends when its sender is dropped.
    threads: Vec<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Pins {
    /// Pins the cut on all replicas that answer.
    ///
    /// # Errors
    /// Some partition is pinned nowhere.
    pub(crate) fn start(cluster: &Cluster, cut: &Cut) -> anyhow::Result<Self> {
        let requests =
            |node: &MapNode| cluster.partitions_on(node).into_iter().map(|p| cut.pin(p)).collect::<Vec<_>>();
        let nodes: Vec<_> = cluster.answering().collect();
        let splits = cluster.map.splits();
        cut.await_snapshot(splits);
        let answers = in_parallel(&nodes, |node| pin_first(node, splits, requests(node)));
        // Start the threads before any refusal is reported, because they also release what has been pinned.
        let mut pins = Self { released: Arc::default(), threads: Vec::new() };
        for node in &cluster.map.nodes {
            let ((stop, stopped), released) = (mpsc::channel(), Arc::clone(&pins.released));
            let keeper =
                Keeper { node: node.clone(), splits, backup: cut.backup, pins: requests(node), released };
            let thread = spawn_thread("pins", move || keeper.run(&stopped))?;
            pins.threads.push((stop, thread));
        }
        let mut outcomes: Vec<_> =
            cut.probes.iter().map(|_| Err(anyhow::anyhow!("no replica answers"))).collect();
        for (node, replies) in nodes.iter().zip(&answers) {
            for (partition, reply) in replies {
                if ErrorClass::of_value(reply) == Some(ErrorClass::Busy)
                    && let Some((_code, why)) = reply.as_error().and_then(|text| text.split_once(' '))
                {
                    return Err(TooManyBackups(escape(why)).into());
                }
                let outcome = &mut outcomes[usize::from(partition.0)];
                if outcome.is_err() {
                    *outcome = reply.as_integer().ok_or_else(|| unexpected(reply).context(name_of(node)));
                }
            }
        }
        for (partition, outcome) in outcomes.into_iter().enumerate() {
            outcome.map_err(|error| error.context(format!("partition {partition}")))?;
        }
        Ok(pins)
    }

    /// Releases a partition and all before it.
    pub(super) fn release_through(&self, partition: PartitionId) {
        self.released.store(u32::from(partition.0) + 1, Relaxed);
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        self.released.store(u32::MAX, Relaxed);
        // Drop all senders before the first join, so that the threads finish side by side.
        let threads: Vec<_> = self.threads.drain(..).map(|(_, thread)| thread).collect();
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

/// Pins a node's replicas, and waits a moment for those that lag. Returns every reply.
fn pin_first(node: &MapNode, splits: u8, mut pins: Vec<(PartitionId, Request)>) -> Vec<(PartitionId, Value)> {
    let mut answers = Vec::new();
    let Ok(mut connection) = Node::connect(node, splits) else { return answers };
    for _ in 0..FOLLOWER_POLLS.1 {
        let mut lagging = Vec::new();
        for batch in pins.chunks(BATCH_LEN) {
            let Ok(replies) = connection.exchange(batch) else { return answers };
            for (pin, reply) in batch.iter().zip(replies) {
                lagging.extend((ErrorClass::of_value(&reply) == Some(ErrorClass::TryAgain)).then_some(*pin));
                answers.push((pin.0, reply));
            }
        }
        if lagging.is_empty() {
            break;
        }
        pins = lagging;
        pause(FOLLOWER_POLLS.0);
    }
    answers
}

/// Renews and releases the pins on one node.
struct Keeper {
    node: MapNode,
    splits: u8,
    backup: u64,
    /// The pins that the node has not confirmed as released.
    pins: Vec<(PartitionId, Request)>,
    released: Arc<AtomicU32>,
}

impl Keeper {
    fn run(mut self, stopped: &mpsc::Receiver<()>) {
        let mut connection = None;
        while !self.pins.is_empty() {
            let is_last = stopped.recv_timeout(RENEWAL) != Err(RecvTimeoutError::Timeout);
            // After a failure the next round connects again. A node that stays away drops the pins by itself.
            connection = connection.or_else(|| Node::connect(&self.node, self.splits).ok());
            connection = connection.and_then(|mut node| self.renew(&mut node).ok().map(|()| node));
            if is_last {
                return;
            }
        }
    }

    fn renew(&mut self, connection: &mut Node) -> anyhow::Result<()> {
        let released = self.released.load(Relaxed);
        let is_needed = |partition: PartitionId| u32::from(partition.0) >= released;
        let unpin = Request::Unpin { backup: self.backup };
        let requests: Vec<_> =
            self.pins.iter().map(|&(p, pin)| (p, if is_needed(p) { pin } else { unpin })).collect();
        // A renewal copies nothing, so its batches can be larger.
        for batch in requests.chunks(8 * BATCH_LEN) {
            connection.exchange(batch)?;
        }
        self.pins.retain(|(partition, _)| is_needed(*partition));
        Ok(())
    }
}
