//! Sends batches of commands to the partitions' leaders, and repeats them until they succeed.
//!
//! The commands go to the nodes' own ports, where nobody retries them for us and a repeated command is executed again.
//! So a batch must be [safe to repeat](super::commands). It must also not take effect *after* its repetition: a
//! connection whose replies are missing is reset, so that its unsent bytes are dropped, and then killed on its node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_loadgen::terminal::escape;
use ringfort_resp::internal::{ErrorClass, Rejection, parse_redirect};
use ringfort_resp::reply::Value;
use ringfort_ring::internal::ImpliedTags;
use ringfort_ring::{NodeId, PartitionCount, PartitionId};

use super::commands::Batch;
use crate::cli::access::client::{AccessDenied, Client};
use crate::cli::access::find;
use crate::cli::process;
use crate::cli::status::{NodeState, Status};
use crate::clock::{Clock as _, SystemClock};

/// How long one batch may keep failing. That outlasts an election, and the restart of a majority.
const PATIENCE_S: u64 = 120;
/// How long a batch may be refused for lack of memory or disk. Leaders learn of freed memory within a second.
const FULL_PATIENCE_S: u64 = 5;
/// How long a node may be silent after a small batch, at first. Each MiB adds a second, and each failure doubles it.
const SILENCE_S: u64 = 5;
/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(50);
/// Most connections that one thread keeps open.
const CONNECTIONS_MAX: usize = 32;

/// What all threads know about the cluster.
pub(super) struct Leaders {
    pub(super) partitions: PartitionCount,
    pub(super) tags: ImpliedTags,
    /// The client addresses of all nodes.
    nodes: Vec<String>,
    /// For each partition, the address to try first.
    addresses: Mutex<Vec<String>>,
    /// The commands that start each connection.
    greeting: Vec<Vec<String>>,
    /// Whether the work that all connections share has failed, so that no batch is sent any more.
    is_abandoned: AtomicBool,
}

/// The connections of one thread.
pub(super) struct Connections {
    leaders: Arc<Leaders>,
    /// The open connections, the most recently used last.
    open: Vec<Connection>,
    /// The index of the node to ask when a leader is unknown.
    next_node: usize,
    /// Whether the work that these connections share with others has failed, so that no batch is sent any more.
    is_abandoned: Arc<AtomicBool>,
}

struct Connection {
    address: String,
    client: Client,
    identity: Identity,
}

/// A connection's `id` and `addr` in CLIENT INFO. Together they differ from those of any client of another process.
type Identity = [String; 2];

/// Why an attempt failed.
enum Failure {
    /// Another address leads the partition.
    Moved(String),
    /// The node cannot execute the batch now, but it or another one may soon.
    Passing(anyhow::Error),
    Full(anyhow::Error),
    Final(anyhow::Error),
}

impl Leaders {
    /// Starts with the leaders in `status`.
    ///
    /// # Errors
    /// No node of the cluster answers.
    pub(super) fn new(status: &Status, greeting: &[&[&str]]) -> anyhow::Result<Self> {
        let count = u16::try_from(status.partitions.len()).ok().and_then(PartitionCount::new);
        let partitions = count.context("the cluster map has a wrong number of partitions")?;
        let running = status.nodes.iter().find(|node| node.state != NodeState::Down).with_context(|| {
            let first = status
                .nodes
                .iter()
                .find_map(|node| Some(format!(" ({}: {})", node.client, node.problem.as_ref()?)));
            format!(
                "no node answers{}; the keys go straight to the nodes' client ports",
                first.unwrap_or_default()
            )
        })?;
        let node = |id: &NodeId| status.nodes.iter().find(|node| node.id == *id);
        let leaders = status.partitions.iter().map(|partition| partition.leader.as_ref().and_then(node));
        let words = |command: &&[&str]| command.iter().map(|word| (*word).to_owned()).collect();
        Ok(Self {
            partitions,
            tags: ImpliedTags::new(status.implied_tags.iter().map(|tag| &tag.prefix))?,
            nodes: status.nodes.iter().map(|node| node.client.clone()).collect(),
            addresses: Mutex::new(leaders.map(|leader| leader.unwrap_or(running).client.clone()).collect()),
            greeting: greeting.iter().map(words).collect(),
            is_abandoned: AtomicBool::new(false),
        })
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
        // The setting `pipeline-order` could otherwise make each command wait for the one before.
        client.call(&["CLIENT", "ORDER", "KEY"])?;
        // Under the setting `acknowledge leader`, a failover could lose a batch that has been answered.
        client.call(&["CLIENT", "ACKNOWLEDGE", "MAJORITY"])?;
        for command in &self.greeting {
            client.call(&command.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        Ok(Connection { address: address.to_owned(), client, identity: [id, addr] })
    }
}

impl Connections {
    pub(super) fn new(leaders: Arc<Leaders>) -> Self {
        Self { leaders, open: Vec::new(), next_node: 0, is_abandoned: Arc::default() }
    }

    /// Creates the connections of another thread, which are abandoned together with these.
    pub(super) fn sibling(&self) -> Self {
        Self { is_abandoned: self.is_abandoned.clone(), ..Self::new(self.leaders.clone()) }
    }

    /// Makes every batch of these connections and their siblings fail at its next attempt.
    pub(super) fn abandon(&self) {
        self.is_abandoned.store(true, Relaxed);
    }

    /// Executes a batch on the leader of a partition, and returns the replies of the attempt in which all succeeded.
    ///
    /// # Errors
    /// The cluster refuses a command, or the batch keeps failing for too long.
    pub(super) fn run(&mut self, partition: PartitionId, batch: &Batch) -> anyhow::Result<Vec<Value>> {
        let now_s = || SystemClock.now().boot_us / 1_000_000;
        let (started_s, mut full_since_s, mut lost) = (now_s(), None, Vec::new());
        let (at, mut has_moved) = (usize::from(partition.0), false);
        loop {
            let is_abandoned = self.is_abandoned.load(Relaxed) || self.leaders.is_abandoned.load(Relaxed);
            anyhow::ensure!(!is_abandoned, "the load has failed");
            let address = self.leaders.addresses.lock()[at].clone();
            let error = match self.attempt(&address, batch, &mut lost) {
                Ok(replies) => return Ok(replies),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Full(error))
                    if now_s() > *full_since_s.get_or_insert_with(now_s) + FULL_PATIENCE_S =>
                {
                    return Err(error);
                }
                Err(Failure::Full(error)) => error,
                Err(Failure::Moved(to)) => {
                    let error = anyhow::anyhow!("{address} redirects to {to}");
                    self.leaders.addresses.lock()[at] = to;
                    // Only the first redirection is followed at once, because nodes may point at each other.
                    if !std::mem::replace(&mut has_moved, true) {
                        continue;
                    }
                    error
                }
                Err(Failure::Passing(error)) => {
                    self.next_node = (self.next_node + 1) % self.leaders.nodes.len();
                    let known = &mut self.leaders.addresses.lock()[at];
                    // Another thread may have found the new leader meanwhile.
                    if *known == address {
                        known.clone_from(&self.leaders.nodes[self.next_node]);
                    }
                    error
                }
            };
            if now_s() > started_s + PATIENCE_S {
                let failed = format!(
                    "partition {} has not answered for {PATIENCE_S} s (see `ringfort status`)",
                    partition.0
                );
                return Err(error.context(failed));
            }
            process::pause(PAUSE);
        }
    }

    /// Sends a batch once. `lost` lists the connections on which earlier attempts got no replies.
    fn attempt(
        &mut self,
        address: &str,
        batch: &Batch,
        lost: &mut Vec<Identity>,
    ) -> Result<Vec<Value>, Failure> {
        let failed = |error: anyhow::Error| match error.is::<AccessDenied>() {
            true => Failure::Final(error),
            false => Failure::Passing(error.context(address.to_owned())),
        };
        let mut connection = match self.open.iter().position(|connection| connection.address == address) {
            Some(at) => self.open.remove(at),
            None => self.leaders.connect(address).map_err(failed)?,
        };
        for [id, addr] in &*lost {
            connection.client.call(&["CLIENT", "KILL", "ID", id, "ADDR", addr]).map_err(failed)?;
        }
        let silence =
            Duration::from_secs((SILENCE_S + (batch.bytes.len() >> 20) as u64) << lost.len().min(3));
        let replies = match connection.client.pipeline(&batch.bytes, batch.len, silence) {
            Ok(replies) => replies,
            Err(error) => {
                connection.client.reset();
                lost.push(connection.identity);
                return Err(failed(error));
            }
        };
        if self.open.len() == CONNECTIONS_MAX {
            self.open.remove(0);
        }
        self.open.push(connection);
        // An earlier attempt may have executed an XADD. The writer checks the stream's length in the end.
        let added_before = ErrorClass::Rejected(Rejection::StreamIdTooSmall);
        match replies
            .iter()
            .filter_map(Value::as_error)
            .find(|error| ErrorClass::of_text(error) != added_before)
        {
            None => Ok(replies),
            Some(error) => Err(Failure::of(address, error)),
        }
    }
}

impl Failure {
    fn of(address: &str, reply: &str) -> Self {
        let error = anyhow::anyhow!("{address} answers: {}", escape(reply));
        if let Some((_slot, to)) = parse_redirect(reply) {
            return Self::Moved(bracketed(&escape(to)));
        }
        match ErrorClass::of_text(reply) {
            // The command was not executed or may not have been, and can succeed later.
            ErrorClass::Moved
            | ErrorClass::ClusterDown
            | ErrorClass::TryAgain
            | ErrorClass::Loading
            | ErrorClass::Busy
            | ErrorClass::OutcomeUnknown => Self::Passing(error),
            ErrorClass::OutOfMemory { .. } | ErrorClass::Misconf => Self::Full(error),
            _ => Self::Final(error),
        }
    }
}

/// Puts the IPv6 address of a `HOST:PORT` in brackets, which MOVED may leave out.
fn bracketed(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => address.to_owned(),
    }
}
