//! Sends batches of commands to the partitions' leaders, and repeats them until they succeed.
//!
//! The commands go to the nodes' own ports, where nobody retries them for us and a repeated command is executed again.
//! So a batch must be [safe to repeat](super::commands). It must also not take effect *after* its repetition: a
//! connection whose replies are missing is reset, so that its unsent bytes are dropped, and then killed on its node.
//!
//! A split changes what the number of a partition means, so work that names partitions is then
//! [done again](Connections::across_splits).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_client::routes::{Pool, RouteTable, redirection};
use ringfort_client::terminal::escape;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, Rejection};
use ringfort_ring::{ImpliedTags, NodeId, PartitionCount, PartitionId};
use ringfort_toolkit::access::client::{AccessDenied, Client};
use ringfort_toolkit::access::cluster::{Retry, is_retryable};
use ringfort_toolkit::access::find;
use ringfort_toolkit::process;
use ringfort_toolkit::status::{NodeState, Status};

use super::commands::Batch;
use crate::incarnations::Incarnations;

/// How long one batch may keep failing. That outlasts an election, and the restart of a majority.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a batch may be refused for lack of memory or disk. Leaders learn of freed memory within a second.
const FULL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may be silent after a small batch, at first. Each MiB adds a second, and each failure doubles it.
const SILENCE_S: u64 = 5;
/// Most connections that one thread keeps open.
const CONNECTIONS_MAX: usize = 32;

/// What all threads know about the cluster.
pub(super) struct Leaders {
    /// The highest count that a node has reported.
    partitions: Mutex<PartitionCount>,
    pub(super) tags: ImpliedTags,
    /// For each partition, the node to try first.
    routes: Mutex<RouteTable>,
    /// The import or restore whose mark new connections give their commands; `None` if they are those of a client.
    import_id: Mutex<Option<u32>>,
    /// Whether the work that all connections share has failed, so that no batch is sent any more.
    is_abandoned: AtomicBool,
}

/// The connections of one thread.
pub(super) struct Connections {
    leaders: Arc<Leaders>,
    pool: Pool<Connection>,
    /// The connections on which attempts of the present work got no replies.
    lost: Vec<Identity>,
    /// The number of attempts that may have taken effect.
    pub(super) attempts: u64,
    /// Whether the work that these connections share with others has failed, so that no batch is sent any more.
    is_abandoned: Arc<AtomicBool>,
}

struct Connection {
    client: Client,
    identity: Identity,
    /// The count that the node had when it was last asked; 0 before that.
    partitions: u16,
}

/// The part of `RINGFORT MAP` that a split changes.
#[derive(serde::Deserialize)]
struct MapProbe {
    partitions: PartitionCount,
}

/// The error of a batch that names partitions which have split.
#[derive(Debug, thiserror::Error)]
#[error("the partitions have split")]
struct HasSplit;

/// A connection's `id` and `addr` in CLIENT INFO. Together they differ from those of any client of another process.
type Identity = [String; 2];

/// Why an attempt failed.
enum Failure {
    /// Another address leads the partition.
    Moved(String),
    /// The node cannot execute the batch now, but it or another one may soon.
    Retryable(anyhow::Error),
    Full(anyhow::Error),
    Final(anyhow::Error),
}

impl Leaders {
    /// Starts with the leaders in `status`.
    ///
    /// # Errors
    /// No node of the cluster answers.
    pub(super) fn new(status: &Status, import_id: Option<u32>) -> anyhow::Result<Self> {
        let count = u16::try_from(status.partitions.len()).ok().and_then(PartitionCount::new);
        let partitions = count.context("the cluster map has a wrong number of partitions")?;
        let running =
            status.nodes.iter().position(|node| node.state != NodeState::Down).with_context(|| {
                let first = status
                    .nodes
                    .iter()
                    .find_map(|node| Some(format!(" ({}: {})", node.client, node.problem.as_ref()?)));
                format!(
                    "no node answers{}; the keys go straight to the nodes' client ports",
                    first.unwrap_or_default()
                )
            })?;
        let node = |id: &NodeId| status.nodes.iter().position(|node| node.id == *id);
        let leaders = status.partitions.iter().map(|partition| partition.leader.as_ref().and_then(node));
        Ok(Self {
            partitions: Mutex::new(partitions),
            tags: Vec::from_iter(status.implied_tags.iter().map(|tag| tag.prefix.clone())).try_into()?,
            routes: Mutex::new(RouteTable::new(
                status.nodes.iter().map(|node| node.client.clone()).collect(),
                leaders.map(|leader| leader.or(Some(running))),
            )),
            import_id: Mutex::new(import_id),
            is_abandoned: AtomicBool::new(false),
        })
    }

    pub(super) fn partitions(&self) -> PartitionCount {
        *self.partitions.lock()
    }

    /// The client addresses of the nodes. That of the command line may belong to a node that dies during the load.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.routes.lock().addresses().to_vec()
    }

    /// Gives the connections that open from now on the mark of this restore.
    pub(super) fn set_import_id(&self, id: u32) {
        *self.import_id.lock() = Some(id);
    }

    /// Records a count that a node has reported. Children start with the leader of their parent.
    pub(super) fn learn(&self, count: PartitionCount) {
        let mut known = self.partitions.lock();
        if count.get() > known.get() {
            self.routes.lock().split(usize::from(count.get() / known.get()));
            *known = count;
        }
    }

    fn ask_count(&self, connection: &mut Connection) -> anyhow::Result<()> {
        let MapProbe { partitions } = find::query_json(&mut connection.client, "MAP")?;
        connection.partitions = partitions.get();
        self.learn(partitions);
        Ok(())
    }

    /// Returns the incarnations in the newest map that a node has.
    ///
    /// # Errors
    /// No node answers.
    pub(super) fn incarnations(&self) -> anyhow::Result<Incarnations> {
        let maps =
            find::in_parallel(&self.addresses(), |address| find::query_map(&mut find::connect(address)?));
        let map = maps.into_iter().flatten().max_by_key(|map| map.epoch);
        map.as_ref()
            .map(Incarnations::of)
            .context("the cluster no longer answers, or was recovered during the load")
    }

    /// Makes every batch fail at its next attempt.
    pub(super) fn abandon(&self) {
        self.is_abandoned.store(true, Relaxed);
    }

    fn connect(&self, address: &str) -> anyhow::Result<Connection> {
        let mut client = find::connect(address)?;
        let info = client.call(&["CLIENT", "INFO"])?;
        let info = String::from_utf8_lossy(info.as_bytes().unwrap_or_default()).into_owned();
        let field = |name| info.split(' ').find_map(|field| field.strip_prefix(name)).map(str::to_owned);
        let (id, addr) =
            field("id=").zip(field("addr=")).context("CLIENT INFO does not name the connection")?;
        let import_id = *self.import_id.lock();
        client.prepare_for_writes(import_id)?;
        Ok(Connection { client, identity: [id, addr], partitions: 0 })
    }
}

impl Connections {
    pub(super) fn new(leaders: Arc<Leaders>) -> Self {
        Self {
            leaders,
            pool: Pool::new(CONNECTIONS_MAX),
            lost: Vec::new(),
            attempts: 0,
            is_abandoned: Arc::default(),
        }
    }

    /// Creates the connections of another thread, which are abandoned together with these.
    pub(super) fn sibling(&self) -> Self {
        Self { is_abandoned: self.is_abandoned.clone(), ..Self::new(self.leaders.clone()) }
    }

    /// Makes every batch of these connections and their siblings fail at its next attempt.
    pub(super) fn abandon(&self) {
        self.is_abandoned.store(true, Relaxed);
    }

    /// Does `work` with the cluster's count, and again with the new one if a split interrupts it.
    ///
    /// # Errors
    /// Any other error of `work`.
    pub(super) fn across_splits<T>(
        &mut self,
        mut work: impl FnMut(&mut Self, PartitionCount) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        loop {
            let count = self.leaders.partitions();
            match work(self, count) {
                Err(error) if error.is::<HasSplit>() => {}
                result => {
                    self.lost.clear();
                    return result;
                }
            }
        }
    }

    /// Checks that no split has preceded the batches so far. DBSIZE and FLUSHDB need that, because they succeed in
    /// whichever partition has the number by then.
    ///
    /// # Errors
    /// The cluster no longer has `count` partitions, or fails for long.
    pub(super) fn confirm_count(&mut self, count: PartitionCount) -> anyhow::Result<()> {
        // After a split, only a node with the new map answers a read.
        let mut batch = Batch::of(0, PartitionId(0), count);
        batch.push(&[b"DBSIZE"]);
        loop {
            self.run(PartitionId(0), &batch)?;
            let mut answered = self.pool.take_last().context("the connection was not kept")?;
            match self.leaders.ask_count(&mut answered) {
                Ok(()) if answered.partitions == count.get() => return Ok(()),
                Ok(()) => return Err(HasSplit.into()),
                // A new connection asks before its first batch, so a lasting failure ends the next round.
                Err(_) => process::pause(Retry::PAUSE),
            }
        }
    }

    /// Executes a batch on the leader of a partition, and returns the replies of the attempt in which all succeeded.
    ///
    /// # Errors
    /// The cluster refuses a command, or the batch keeps failing for too long.
    pub(super) fn run(&mut self, partition: PartitionId, batch: &Batch) -> anyhow::Result<Vec<Value>> {
        let mut retry = Retry::new(RETRY_TIMEOUT).first_at_once().start();
        let mut while_full = Retry::new(FULL_TIMEOUT);
        let at = usize::from(partition.0);
        loop {
            let is_abandoned = self.is_abandoned.load(Relaxed) || self.leaders.is_abandoned.load(Relaxed);
            anyhow::ensure!(!is_abandoned, "the load has failed");
            anyhow::ensure!(batch.count.is_none_or(|count| count == self.leaders.partitions()), HasSplit);
            let node = self.leaders.routes.lock().server(at);
            let address = self.leaders.routes.lock().addresses()[node].clone();
            let error = match self.attempt(&address, batch) {
                Ok(replies) => return Ok(replies),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Full(error)) if while_full.is_over() => return Err(error),
                Err(Failure::Full(error)) => error,
                Err(Failure::Moved(to)) => {
                    self.leaders.routes.lock().redirect(at..at + 1, &to);
                    anyhow::anyhow!("{address} redirects to {to}")
                }
                Err(Failure::Retryable(error)) => {
                    self.leaders.routes.lock().avoid(at..at + 1, node);
                    error
                }
            };
            retry.wait_after(error).with_context(|| {
                format!(
                    "partition {at} has not answered for {} s (see `ringfort status`)",
                    RETRY_TIMEOUT.as_secs()
                )
            })?;
        }
    }

    /// Sends a batch once.
    fn attempt(&mut self, address: &str, batch: &Batch) -> Result<Vec<Value>, Failure> {
        let failed = |error: anyhow::Error| match error.is::<AccessDenied>() {
            true => Failure::Final(error),
            false => Failure::Retryable(error.context(address.to_owned())),
        };
        let mut connection = match self.pool.take(address) {
            Some(connection) => connection,
            None => self.leaders.connect(address).map_err(failed)?,
        };
        for [id, addr] in &self.lost {
            connection.client.call(&["CLIENT", "KILL", "ID", id, "ADDR", addr]).map_err(failed)?;
        }
        // A node with fewer partitions may refuse the selection, and would execute the rest in another database.
        let count = batch.count.map_or(0, PartitionCount::get);
        if connection.partitions < count {
            self.leaders.ask_count(&mut connection).map_err(failed)?;
            if connection.partitions != count {
                return Err(failed(anyhow::anyhow!("it has {} partitions", connection.partitions)));
            }
        }
        let silence =
            Duration::from_secs((SILENCE_S + (batch.bytes.len() >> 20) as u64) << self.lost.len().min(3));
        let replies = match connection.client.pipeline(&batch.bytes, batch.len, silence) {
            Ok(replies) => replies,
            Err(error) => {
                self.attempts += 1;
                connection.client.reset();
                self.lost.push(connection.identity);
                return Err(failed(error));
            }
        };
        // The first reply is that to the selection.
        let is_redirected = replies.iter().skip(1).all(|it| it.as_error().and_then(redirection).is_some());
        self.attempts += u64::from(!is_redirected);
        // An earlier attempt may have executed an XADD. The writer checks the stream's length in the end.
        let added_before = ErrorClass::Rejected(Rejection::StreamIdTooSmall);
        let mut errors = replies.iter().filter_map(Value::as_error);
        let is_accepted = |error: &str| {
            batch.accepted_error.is_some_and(|text| error.contains(text))
                && ErrorClass::of_text(error) != ErrorClass::NoPerm
        };
        let error = errors.find(|error| ErrorClass::of_text(error) != added_before && !is_accepted(error));
        let failure = error.map(|error| Failure::of(address, error));
        // After a split, a batch is refused, or redirected for ever between the leaders of the children.
        if batch.count.is_some() && matches!(failure, Some(Failure::Final(_) | Failure::Moved(_))) {
            self.leaders.ask_count(&mut connection).map_err(failed)?;
            if connection.partitions > count {
                return Err(Failure::Final(HasSplit.into()));
            }
        }
        self.pool.put(address, connection);
        failure.map_or(Ok(replies), Err)
    }
}

impl Failure {
    fn of(address: &str, reply: &str) -> Self {
        let error = anyhow::anyhow!("{address} answers: {}", escape(reply));
        if let Some(to) = redirection(reply) {
            return Self::Moved(to);
        }
        match ErrorClass::of_text(reply) {
            class if class == ErrorClass::Moved || is_retryable(reply) => Self::Retryable(error),
            ErrorClass::OutOfMemory { .. } | ErrorClass::Misconf => Self::Full(error),
            _ => Self::Final(error),
        }
    }
}
