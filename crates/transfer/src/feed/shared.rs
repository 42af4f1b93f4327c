//! What the threads of a feed share. Only the lock of the fence is held while another is taken, or during I/O.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{Condvar, Mutex};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::system::spawn_thread;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::process::pause;
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::Position;
use tokio::sync::watch;

use super::copies::Orders;
use super::folder::Folder;
use super::history::Checks;
use super::nodes::NodeState;
use super::readers::Readers;
use crate::feed::core::{Checkpoint, Dialect, Feed};
use crate::fence::Fence;
use crate::segments::Extent;

/// Time between two looks at a condition. The steps of a cut-over add up while clients cannot write.
const POLL: Duration = Duration::from_millis(2);

/// What never changes.
pub(super) struct Setup {
    /// Names the feed in its requests.
    pub(super) number: u64,
    pub(super) dialect: Dialect,
    pub(super) folder: Folder,
    pub(super) target: Target,
    pub(super) address: SocketAddr,
    /// Whether readers must show a certificate.
    pub(super) checks_certificates: bool,
}

pub(super) struct Shared {
    pub(super) setup: Setup,
    pub(super) feed: Mutex<Feed>,
    /// Signals that `feed` may have a batch.
    pub(super) news: Condvar,
    pub(super) durable: watch::Sender<Arc<Durable>>,
    /// The nodes that were asked to record at least once.
    pub(super) nodes: Mutex<OrderedMap<NodeId, NodeState>>,
    pub(super) readers: Mutex<Readers>,
    pub(super) orders: Orders,
    pub(super) checks: Checks,
    pub(super) fence: Mutex<Option<Fence>>,
    problems: Mutex<OrderedMap<Job, String>>,
}

/// The state after the last synced batch.
pub(super) struct Durable {
    pub(super) checkpoint: Checkpoint,
    /// Empty until this process has written a batch, and so has judged the stream that it found.
    pub(super) extent: Extent,
}

/// A point in one stream.
#[derive(Debug, Clone)]
pub(super) struct StreamOffset {
    pub(super) id: String,
    pub(super) offset: u64,
}

/// What can fail and is tried again, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Backlog,
    Nodes,
    Start,
    Copy,
}

/// A moment of the boot clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline(u64);

impl Shared {
    pub(super) fn new(setup: Setup, feed: Feed, checkpoint: Checkpoint) -> Self {
        Self {
            setup,
            feed: Mutex::new(feed),
            news: Condvar::new(),
            durable: watch::Sender::new(Arc::new(Durable { checkpoint, extent: Extent::default() })),
            nodes: Mutex::default(),
            readers: Mutex::default(),
            orders: Orders::default(),
            checks: Checks::default(),
            fence: Mutex::default(),
            problems: Mutex::default(),
        }
    }

    pub(super) fn spawn(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce(&Arc<Self>) + Send + 'static,
    ) -> anyhow::Result<()> {
        let shared = Arc::clone(self);
        // With a box, the large code that starts a thread is compiled once.
        let work: Box<dyn FnOnce() + Send> = Box::new(move || work(&shared));
        let thread = spawn_thread(name, work);
        thread.map(drop).context("cannot start a thread")
    }

    pub(super) fn map(&self) -> Arc<ClusterMap> {
        Arc::clone(self.feed.lock().map())
    }

    /// Asks the nodes for their leaders.
    pub(super) fn cluster(&self) -> Cluster {
        Cluster::of(ClusterMap::clone(&self.map()))
    }

    pub(super) fn durable(&self) -> Arc<Durable> {
        Arc::clone(&self.durable.borrow())
    }

    /// Changes the core, and wakes the writer of the backlog.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Feed) -> T) -> T {
        let result = change(&mut self.feed.lock());
        self.news.notify_one();
        result
    }

    /// The replication id, or why there is no stream.
    pub(super) fn stream_id(&self) -> anyhow::Result<String> {
        id_of(&self.feed.lock()).map(str::to_owned)
    }

    /// Waits until the stream `id` has all changes up to `positions`, and calls `then` before anything else changes it.
    /// Returns its offset after that, once that is durable.
    pub(super) fn reach(
        &self,
        id: &str,
        positions: &[Position],
        deadline: Deadline,
        mut then: impl FnMut(&mut Feed),
    ) -> anyhow::Result<StreamOffset> {
        let offset = deadline.wait("the feed is behind the cluster", || {
            self.change(|feed| {
                anyhow::ensure!(id_of(feed)? == id, "the stream has ended: {}", feed.gaps().1);
                Ok(feed.has_sent(positions).then(|| {
                    then(feed);
                    feed.offset()
                }))
            })
        })?;
        deadline.wait("the feed cannot write its backlog", || {
            let durable = self.durable();
            Ok((durable.checkpoint.id == id && durable.extent.end >= offset).then_some(()))
        })?;
        Ok(StreamOffset { id: id.to_owned(), offset })
    }

    /// Notes why a job has failed, or with `None` that it has succeeded. Only changes are logged.
    pub(super) fn set_problem(&self, job: Job, problem: Option<String>) {
        let before = match &problem {
            Some(text) => self.problems.lock().insert(job, text.clone()),
            None => self.problems.lock().remove(&job),
        };
        match (before, problem) {
            (before, Some(text)) if before.as_ref() != Some(&text) => tracing::warn!("{text}"),
            (Some(before), None) => tracing::info!("this has ended: {before}"),
            _ => {}
        }
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problems.lock().values().next().cloned()
    }
}

fn id_of(feed: &Feed) -> anyhow::Result<&str> {
    match feed.stopped() {
        Some(stop) => Err(anyhow::Error::new(stop.clone()).context("the feed has stopped")),
        None => feed.id().context("the feed is starting its stream"),
    }
}

impl Durable {
    /// Whether a reader that has the stream `id` up to `offset` needs no copy.
    pub(super) fn continues(&self, id: &[u8], offset: u64) -> bool {
        let Self { checkpoint, extent } = self;
        checkpoint.continues(id, offset) && (extent.start()..=extent.end).contains(&offset)
    }
}

impl Deadline {
    pub(super) fn after(time: Duration) -> Self {
        Self(SystemClock.now().boot_us.saturating_add(time.as_micros() as u64))
    }

    pub(super) fn is_over(self) -> bool {
        SystemClock.now().boot_us >= self.0
    }

    /// Calls `poll` until it returns a value or fails. At the deadline, the error is `late`.
    pub(super) fn wait<T>(
        self,
        late: &str,
        mut poll: impl FnMut() -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        loop {
            if let Some(value) = poll()? {
                return Ok(value);
            }
            anyhow::ensure!(!self.is_over(), "{late}");
            pause(POLL);
        }
    }
}
