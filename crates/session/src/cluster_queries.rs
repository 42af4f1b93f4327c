//! Queries that every node or proxy of the cluster answers, such as CLIENT LIST on a proxy.
//!
//! A session only queues its query here. A task of the process's shell takes it, collects the [`Answers`], and signals the
//! session. Sessions that wait with equal queries share one collection, which always begins after their commands arrived.

mod answers;

use crate::clients::Clients;
use crate::commands::client_list::{KillFilter, PauseRequest};
use crate::viewers::Viewer;
pub use answers::{Answers, DRAINED, NodeFrame, ProxyAnswer, ProxyIdentity};
use core::task::{Context, Poll, Waker};
use parking_lot::Mutex;
use ringfort_wire::acl::Rights;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};

/// Most commands of one port that wait for their collection to begin. Each connection has at most one.
const WAITING_MAX: usize = 16_384;
/// Most bytes of CLIENT LIST that a proxy sends to others: about 50,000 clients. Its newest clients are left out.
const LIST_BYTES_MAX: usize = 16 << 20;
/// Most characters of a field in those lines, so that one client's name cannot displace the other clients.
const FIELD_CHARS_MAX: usize = 1024;

/// What the processes are asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The lines of CLIENT LIST, from every proxy.
    ClientList,
    /// The activity of every separate proxy. The page gets that of the nodes with their reports.
    ProxyActivity,
    /// The activity of every node and separate proxy.
    Activity,
    /// RINGFORT BIGKEYS of every node.
    LargestKeys,
    /// Closes the connections of this user, and counts them.
    Disconnect(String),
    /// CLIENT KILL on every proxy, which counts the connections.
    Kill(KillFilter),
    /// CLIENT PAUSE on every proxy and cluster port, which answers [`DRAINED`] once it has no write in flight.
    Pause(PauseRequest),
    /// CLIENT UNPAUSE on every proxy and cluster port.
    Unpause,
}

impl Query {
    /// Whether this is a CLIENT KILL, PAUSE or UNPAUSE.
    pub fn controls_clients(&self) -> bool {
        matches!(self, Self::Kill(_) | Self::Pause(_) | Self::Unpause)
    }
}

/// A query on a link.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QueryFrame {
    /// A random number. Every node passes the query on, and a proxy executes only the first copy.
    pub id: u64,
    /// The id of the port that asks, if it has answered for its own clients.
    pub except_port: Option<u64>,
    /// What is asked.
    pub query: Query,
}

/// The text from which a session makes its reply, or that of an error reply.
pub(crate) type QueryOutcome = Result<Arc<str>, String>;

/// A command that waits for the answers.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) query: Query,
    pub(crate) client: u64,
    /// `None` if the user may do everything.
    pub(crate) rights: Option<Arc<Rights>>,
    pub(crate) outcome: Arc<OnceLock<QueryOutcome>>,
}

/// The queries of one port's clients.
#[derive(Debug, Default)]
pub struct ClusterQueries {
    /// A random number for this run of the port. It is unset while no shell serves the queries.
    port_id: OnceLock<u64>,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    commands: Vec<Waiter>,
    shell: Option<Waker>,
}

/// The commands that share one collection.
#[derive(Debug)]
pub struct QueryBatch {
    /// What they all ask.
    pub query: Query,
    waiters: Vec<Waiter>,
}

impl ClusterQueries {
    /// The id of this port; `None` before [`Clients::join_cluster_view`].
    pub fn port_id(&self) -> Option<u64> {
        self.port_id.get().copied()
    }

    /// Queues a command. Returns `false` if too many wait.
    pub(crate) fn push(&self, waiter: Waiter) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.commands.len() >= WAITING_MAX {
            return false;
        }
        waiting.commands.push(waiter);
        if let Some(shell) = waiting.shell.take() {
            shell.wake();
        }
        true
    }

    /// Takes the oldest command whose query is not `running`, and all others with that query.
    pub fn poll_batch(&self, cx: &Context<'_>, running: &[Query]) -> Poll<QueryBatch> {
        let mut waiting = self.waiting.lock();
        let mut queries = waiting.commands.iter().map(|waiter| &waiter.query);
        let Some(query) = queries.find(|query| !running.contains(query)).cloned() else {
            waiting.shell = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let waiters = waiting.commands.extract_if(.., |waiter| waiter.query == query).collect();
        Poll::Ready(QueryBatch { query, waiters })
    }
}

impl QueryBatch {
    /// Passes the outcome to each session. `now_ms` is the time since 1970.
    pub fn finish(self, answers: &Answers, clients: &Clients, now_ms: u64) {
        let joined: QueryOutcome = answers.join(&self.query).map(Arc::from);
        // Thousands of clients may wait, and this thread also accepts connections. So parse once for equal rights.
        let mut by_rights: Vec<(Option<Arc<Rights>>, QueryOutcome)> = Vec::new();
        for Waiter { query, client, rights, outcome } in self.waiters {
            let Some(record) = clients.record(client) else { continue };
            let index = by_rights.iter().position(|(known, _)| *known == rights).unwrap_or(by_rights.len());
            if index == by_rights.len() {
                let viewer = Viewer::with_rights(rights.as_deref().cloned());
                by_rights
                    .push((rights, joined.clone().and_then(|text| for_viewer(&query, text, viewer, now_ms))));
            }
            outcome.get_or_init(|| by_rights[index].1.clone());
            clients.signal(&record);
        }
    }
}

/// Returns what `viewer` gets of the joined answers.
fn for_viewer(query: &Query, joined: Arc<str>, viewer: Viewer, now_ms: u64) -> QueryOutcome {
    let json = match query {
        Query::Activity => crate::viewers::top_json(&joined, viewer, now_ms),
        Query::LargestKeys => crate::viewers::restrict_largest(&joined, viewer),
        _ => return Ok(joined),
    };
    json.map(Arc::from).map_err(|error| format!("ERR a process has sent an invalid report: {error}"))
}

impl Clients {
    /// Lets this port's clients send cluster queries, and starts to sample their commands. `port_id` is a random number, and
    /// `now_ms` the time since 1970.
    pub fn join_cluster_view(&self, port_id: u64, now_ms: u64) {
        self.cluster_queries().port_id.get_or_init(|| port_id);
        self.sample_always(now_ms);
    }

    /// Returns this proxy's answer to [`Query::ClientList`]. `now_us` is of the workers' clock.
    pub fn list_for_others(&self, now_us: u64) -> String {
        let (mut lines, mut line) = (String::new(), String::new());
        for record in self.records() {
            line.clear();
            record.write_line(now_us, &mut line);
            if line.len() > FIELD_CHARS_MAX {
                let fields = line.trim_end().split(' ').map(|field| format!("{field:.FIELD_CHARS_MAX$}"));
                line = fields.collect::<Vec<_>>().join(" ") + "\n";
            }
            if lines.len() + line.len() > LIST_BYTES_MAX {
                break;
            }
            lines += &line;
        }
        lines
    }

    /// Kills the connections of `user` but the one with the id `except`, and counts them.
    pub fn disconnect(&self, user: &str, except: Option<u64>) -> usize {
        let mut records = self.records();
        records.retain(|record| Some(record.id) != except && record.admission.user_name() == user);
        records.iter().for_each(|record| self.kill(record));
        records.len()
    }
}
