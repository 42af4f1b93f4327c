//! The feed's connections to the nodes.
//!
//! Each node has a thread that keeps it recording, and fetches its map and the function libraries. Each of its workers has
//! a thread that reads units. So a node that hangs delays no other.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::{OrderedMap, sort};
use ringfort_resp::Value;
use ringfort_ring::NodeId;
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::access::cluster::{ask_in_turn, connect_to, with_connection};
use ringfort_toolkit::access::find::{address_of, check_map, connect, in_parallel};
use ringfort_toolkit::process::pause;
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::{KEEP_MS, Kept, Position, READ_BYTES_MAX, Request};
use ringfort_wire::functions::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX};

use super::report::Report;
use super::shared::{Job, Shared};
use crate::feed::core::{Stop, WAIT_MS};

/// Time between two KEEPs. A node holds the units of that time beyond those that are unsent.
const KEEP_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a small reply, so that a worker answers a few hundred reads a second and not one for each write.
const READ_PAUSE: Duration = Duration::from_millis(4);
/// Time between two looks whether a worker has become a source.
const IDLE_PAUSE: Duration = Duration::from_millis(20);
/// Pause after a failed read.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Most workers that a node can have.
const WORKERS_MAX: u16 = 256;
/// Rounds of KEEP for which all nodes may show an older map than the feed's, as they do until the meta group has a leader.
const OLDER_MAP_ROUNDS: u32 = 30;

/// The outcome of the last KEEP on a node.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeState {
    pub(super) failure: Option<String>,
    /// How long the node's buffers would last at the current rate of writes; `None` without writes.
    pub(super) margin_s: Option<u64>,
    workers: u16,
    /// The epoch of the node's map; `None` after a failure.
    epoch: Option<u64>,
}

struct Keeper {
    node: NodeId,
    client: Option<Client>,
    has_failed: bool,
    /// Each worker's last reply, and its boot time.
    replies: OrderedMap<u16, (Kept, u64)>,
}

/// Makes the nodes record, and starts reading them.
///
/// # Errors
/// No node records.
pub(super) fn start(shared: &Arc<Shared>) -> anyhow::Result<()> {
    keep_all(shared);
    if let Some(failure) = common_failure(shared) {
        anyhow::bail!(failure);
    }
    shared.spawn("nodes", supervise)
}

/// Sends each node a KEEP with the current report.
pub(super) fn keep_all(shared: &Shared) {
    in_parallel(&shared.map().nodes, |node| Keeper::new(node.id.clone()).renew(shared));
}

/// Calls `query` with one node after the other until it succeeds, first with those that have answered lately.
pub(super) fn ask_any<T>(shared: &Shared, query: impl Fn(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let (map, states) = (shared.map(), shared.nodes.lock().clone());
    let mut nodes: Vec<_> = map.nodes.iter().collect();
    sort::by_key(&mut nodes, |node| states.get(&node.id).is_none_or(|state| state.failure.is_some()));
    ask_in_turn(nodes, |node| format!("node {}", node.id), |node| query(connect(address_of(node))?))
}

/// Gives the core a node's map and libraries, if they are new. Returns the map's epoch.
pub(super) fn fetch_map(shared: &Shared, client: &mut Client) -> anyhow::Result<u64> {
    fetch_other_map(shared, client, None)
}

/// Like [`fetch_map`], unless the node still has the epoch that was `seen` on this connection. The feed's own epoch would not
/// do, because a cluster that has gone back uses it a second time.
fn fetch_other_map(shared: &Shared, client: &mut Client, seen: Option<u64>) -> anyhow::Result<u64> {
    #[derive(serde::Deserialize)]
    struct Head {
        epoch: u64,
    }
    let reply = client.call(&["RINGFORT", "MAP"])?;
    let json = reply.as_bytes().unwrap_or_default();
    let Head { epoch } = serde_json::from_slice(json).context("RINGFORT MAP returned no map")?;
    if seen == Some(epoch) || shared.feed.lock().libraries().is_some_and(|(known, _)| known > epoch) {
        return Ok(epoch);
    }
    // A recovery changes the cluster's id under open connections.
    check_map(&reply)?;
    let map = ClusterMap::from_json(json)?;
    shared.change(|feed| feed.set_map(Arc::new(map)));
    let dump = client.call(&["FUNCTION", "DUMP"])?;
    let dump = dump.as_bytes().unwrap_or_default();
    let codes = ringfort_rdb::functions::restore(dump, FUNCTIONS_MAX, LIBRARIES_BYTES_MAX)?;
    shared.change(|feed| feed.set_libraries(epoch, codes));
    Ok(epoch)
}

/// Starts the threads of each node and worker that has none, and searches the cluster while no node answers.
fn supervise(shared: &Arc<Shared>) {
    // Each thread holds a clone of its token. It ends when its node or worker is gone.
    let mut tokens: OrderedMap<(NodeId, Option<u16>), Arc<()>> = OrderedMap::new();
    let mut older_rounds = 0;
    loop {
        older_rounds = if are_all_maps_older(shared) { older_rounds + 1 } else { 0 };
        if older_rounds == OLDER_MAP_ROUNDS {
            shared.change(|feed| feed.stop(Stop::gone_back("the cluster's map has gone back")));
        }
        tokens.retain(|_, token| Arc::strong_count(token) > 1);
        for node in &shared.map().nodes {
            for worker in (0..workers_of(shared, &node.id)).map(Some).chain([None]) {
                let token = tokens.entry((node.id.clone(), worker)).or_default();
                if Arc::strong_count(token) == 1 {
                    spawn_thread(shared, node.id.clone(), worker, Arc::clone(token));
                }
            }
        }
        let failure = common_failure(shared);
        shared.set_problem(Job::Nodes, failure.clone());
        // All nodes may have got other addresses.
        if failure.is_some()
            && let Ok(map) = shared.setup.target.map()
        {
            shared.change(|feed| feed.set_map(Arc::new(map)));
        }
        pause(KEEP_INTERVAL);
    }
}

fn spawn_thread(shared: &Arc<Shared>, node: NodeId, worker: Option<u16>, token: Arc<()>) {
    let spawned = shared.spawn(worker.map_or("keep", |_| "read"), move |shared| {
        match worker {
            Some(worker) => read(shared, &node, worker),
            None => Keeper::new(node).run(shared),
        }
        drop(token);
    });
    if let Err(error) = spawned {
        tracing::warn!("{error:#}");
    }
}

/// Describes one node's failure, if all have failed.
fn common_failure(shared: &Shared) -> Option<String> {
    let nodes = shared.nodes.lock();
    let (node, first) = nodes.first_key_value().filter(|_| nodes.values().all(|it| it.failure.is_some()))?;
    Some(format!("no node records for the feed; node {node}: {}", first.failure.as_ref()?))
}

fn are_all_maps_older(shared: &Shared) -> bool {
    let known = shared.map().epoch;
    shared.nodes.lock().values().all(|state| state.epoch.is_some_and(|epoch| epoch < known))
}

fn workers_of(shared: &Shared, node: &NodeId) -> u16 {
    shared.nodes.lock().get(node).map_or(0, |state| state.workers)
}

fn open(shared: &Shared, node: &NodeId) -> anyhow::Result<Client> {
    connect_to(shared.map().node(node).context("it has left the cluster")?)
}

fn read(shared: &Shared, node: &NodeId, worker: u16) {
    let mut connection = None;
    while let Some(workers) = Some(workers_of(shared, node)).filter(|workers| worker < *workers) {
        let cursors = shared.feed.lock().cursors(node, worker, workers, SystemClock.now());
        if cursors.is_empty() {
            pause(IDLE_PAUSE);
            continue;
        }
        let request = Request::Read {
            wait_ms: WAIT_MS,
            bytes: READ_BYTES_MAX,
            cursors: cursors.clone(),
            with_histories: true,
        };
        let call = |client: &mut Client| client.call(&request.words(worker));
        let reply = with_connection(&mut connection, || open(shared, node), call)
            .inspect_err(|error| tracing::debug!(%node, worker, "a read has failed: {error:#}"));
        let bytes = reply.as_ref().ok().and_then(Value::as_bytes);
        shared.change(|feed| feed.handle_reply(node, &cursors, bytes, SystemClock.now()));
        match bytes {
            Some(bytes) if bytes.len() > READ_BYTES_MAX as usize / 4 => {}
            Some(_) => pause(READ_PAUSE),
            None => pause(RECONNECT_PAUSE),
        }
    }
}

impl Keeper {
    fn new(node: NodeId) -> Self {
        Self { node, client: None, has_failed: false, replies: OrderedMap::new() }
    }

    fn run(mut self, shared: &Shared) {
        while shared.map().node(&self.node).is_some() {
            self.renew(shared);
            pause(KEEP_INTERVAL);
        }
        shared.nodes.lock().remove(&self.node);
    }

    fn renew(&mut self, shared: &Shared) {
        let state = self.keep(shared).unwrap_or_else(|error| NodeState {
            failure: Some(format!("{error:#}")),
            margin_s: None,
            epoch: None,
            // A read that fails sends its partitions elsewhere at once.
            workers: workers_of(shared, &self.node).max(1),
        });
        self.has_failed = state.failure.is_some();
        let before = shared.nodes.lock().insert(self.node.clone(), state.clone());
        match (before.and_then(|before| before.failure), state.failure) {
            (None, Some(failure)) => {
                tracing::warn!(node = %self.node, "a node does not serve the feed: {failure}")
            }
            (Some(_), None) => tracing::info!(node = %self.node, "a node serves the feed again"),
            _ => {}
        }
    }

    fn keep(&mut self, shared: &Shared) -> anyhow::Result<NodeState> {
        let before = shared.nodes.lock().get(&self.node).cloned();
        let seen = before.as_ref().and_then(|before| before.epoch).filter(|_| self.client.is_some());
        // The connection is put back only after a success.
        let mut client = self.client.take().map_or_else(|| open(shared, &self.node), Ok)?;
        let epoch = fetch_other_map(shared, &mut client, seen)?;
        if self.has_failed {
            shared.checks.note_return();
        }
        let (positions, report) = (kept_positions(shared), Report::of(shared).to_json());
        let request = Request::Keep { feed: shared.setup.number, positions, report };
        let mut state = NodeState { workers: 1, epoch: Some(epoch), ..NodeState::default() };
        let mut worker = 0;
        while worker < state.workers {
            let reply = client.call(&request.words(worker))?;
            let reply = reply.as_bytes().unwrap_or_default();
            let kept = Kept::decode(reply)?;
            if before.is_none() && worker == 0 {
                shared.checks.note_previous_report(&reply[Kept::BYTES..]);
            }
            state.workers = kept.workers.min(WORKERS_MAX);
            state.margin_s = state.margin_s.into_iter().chain(self.margin_s(worker, kept)).min();
            worker += 1;
        }
        self.client = Some(client);
        Ok(state)
    }

    fn margin_s(&mut self, worker: u16, kept: Kept) -> Option<u64> {
        let now_us = SystemClock.now().boot_us;
        let (before, before_us) = self.replies.insert(worker, (kept, now_us))?;
        let recorded = kept.recorded_bytes.checked_sub(before.recorded_bytes)?;
        let room = kept.bytes_max.saturating_sub(kept.bytes);
        Some(room.saturating_mul((now_us - before_us) / 1000).checked_div(recorded)?.min(KEEP_MS) / 1000)
    }
}

/// The positions up to which the nodes may drop their units.
fn kept_positions(shared: &Shared) -> Vec<Position> {
    if shared.feed.lock().stopped().is_none() {
        return shared.durable().checkpoint.positions();
    }
    // A stopped feed needs no unit, and sends KEEP only for its report.
    let map = shared.map();
    let groups = map.partitions.iter().zip(&map.groups);
    groups
        .map(|(partition, group)| Position {
            splits: map.splits(),
            partition,
            incarnation: group.incarnation,
            index: u64::MAX,
        })
        .collect()
}
