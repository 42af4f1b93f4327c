//! Carries a query to every node and proxy, over control links.
//!
//! No file lists the proxies, and a node may be unable to connect to one. So each proxy keeps a link to every
//! [keeper](ClusterMap::keepers), on which that node asks ([`registration`], [`registry`]). The asker sends its query to all
//! nodes, and each passes it on. A proxy is thus reached as long as it reaches any keeper, and neither a leader nor a worker takes part. A node's cluster port
//! registers in the same way, for CLIENT PAUSE and UNPAUSE.
//!
//! | frame | direction | JSON body | an empty body |
//! | --- | --- | --- | --- |
//! | `ProxyHello` | proxy to node | `ProxyIdentity` | the proxy stops |
//! | `ClusterQuery` | asker to node, node to proxy | `QueryFrame` | a heartbeat |
//! | `ClusterAnswer` | proxy to node | `ProxyAnswer` | answers a heartbeat |
//! | `ClusterAnswer` | node to asker | `NodeFrame` | |

pub(crate) mod registration;
pub(crate) mod registry;

use crate::link::Link;
use crate::page::Process;
use crate::system::{random, wall_us};
use core::cell::RefCell;
use core::convert::Infallible;
use core::future::poll_fn;
use core::time::Duration;
use ringfort_ordered::OrderedSet;
use ringfort_resolver::next_finished;
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_session::clients::{Clients, Drain};
use ringfort_session::{Answers, DRAINED, NodeFrame, Query, QueryBatch, QueryFrame};
use ringfort_wire::hello::{Channel, Hello};
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::io;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How long a node may take, with its wait for the proxies.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a query that is only for proxies waits for the last nodes, which rarely know a further proxy.
const MINORITY_WAIT: Duration = Duration::from_millis(100);
/// How long CLIENT PAUSE waits for the writes in flight. It outlasts a failover, and the proxy still answers in time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two heartbeats on a proxy's idle link.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Most different queries of one port in flight. Others wait.
const RUNNING_MAX: usize = 8;
/// Least time between the starts of two queries of one port. Each opens a link to every node, so a client that asks in a
/// loop could otherwise use up the machine's ports.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// Longest pause before a query is repeated. One that took longer has waited rather than worked.
const REPEAT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Carries out the queries of the clients of the process's main port, for as long as it is polled. `now_us` reads the
/// clock of the port's workers.
pub async fn serve_cluster_queries(process: &dyn Process, now_us: &dyn Fn() -> u64) -> Infallible {
    let clients = process.clients();
    let run = async |batch: QueryBatch| {
        let query = batch.query.clone();
        let started = Instant::now();
        let mut answers = ask_cluster(process, query.clone()).await;
        if let (Query::Pause(_), Some(port_id)) = (&query, clients.cluster_queries().port_id()) {
            answers.add_own(port_id, process.is_node(), drain(clients, now_us).await);
        }
        batch.finish(&answers, clients, wall_us() / 1000);
        // Long lists are work for the threads that accept connections. A client that asks in a loop gets half of their time.
        sleep(started.elapsed().min(REPEAT_PAUSE_MAX)).await;
        query
    };
    let (mut queries, mut running) = (Vec::new(), Vec::new());
    let mut next_start = Instant::now();
    loop {
        let next_batch = async {
            sleep_until(next_start).await;
            poll_fn(|cx| clients.cluster_queries().poll_batch(cx, &queries)).await
        };
        tokio::select! {
            batch = next_batch, if queries.len() < RUNNING_MAX => {
                next_start = Instant::now() + START_INTERVAL;
                queries.push(batch.query.clone());
                running.push(Box::pin(run(batch)));
            }
            Some(done) = next_finished(&mut running) => queries.retain(|query| *query != done),
        }
    }
}

/// Asks all nodes at once.
pub async fn ask_cluster(process: &dyn Process, query: Query) -> Answers {
    let Some(map) = process.map() else { return Answers::default() };
    let is_for_proxies =
        matches!(query, Query::ClientList | Query::ProxyActivity) || query.controls_clients();
    let except_port = process.clients().cluster_queries().port_id().filter(|_| query != Query::Activity);
    let frame = QueryFrame { id: random(), except_port, query };
    let answers = RefCell::new(Answers::new(map.nodes.iter().map(|node| node.id.0.clone())));
    let registries = registries(&map);
    let has_registry = |index: usize| registries.contains(&&map.nodes[index].id);
    let ask = async |index: usize| {
        let mut link = connect(process, &map, &map.nodes[index].id).await?;
        send(&mut link, FrameKind::ClusterQuery, &serde_json::to_vec(&frame)?).await?;
        loop {
            let part = serde_json::from_slice(&receive(&mut link, FrameKind::ClusterAnswer).await?)?;
            let is_last = matches!(part, NodeFrame::Own(_));
            answers.borrow_mut().add(index, part);
            if is_last {
                return io::Result::Ok(());
            }
        }
    };
    let mut running: Vec<_> = (0..map.nodes.len()).map(|index| Box::pin(ask(index))).collect();
    let mut deadline = Instant::now() + NODE_TIMEOUT;
    while let Ok(Some(outcome)) = timeout_at(deadline, next_finished(&mut running)).await {
        if let Err(error) = outcome {
            tracing::debug!(%error, "a node does not answer a cluster query");
        }
        if is_for_proxies && answers.borrow().has_all_proxies(has_registry) {
            deadline = deadline.min(Instant::now() + MINORITY_WAIT);
        }
    }
    answers.take()
}

/// The nodes with which the proxies register.
fn registries(map: &ClusterMap) -> OrderedSet<&NodeId> {
    if map.has_pulse() { map.keepers() } else { map.nodes.iter().map(|node| &node.id).collect() }
}

/// Waits for the writes that a paused port has in flight, and returns its answer to the pause.
async fn drain(clients: &Clients, now_us: &dyn Fn() -> u64) -> String {
    let (mut drain, started) = (Drain::begin(clients), Instant::now());
    while !drain.is_done(now_us()) {
        if started.elapsed() >= DRAIN_TIMEOUT {
            return String::new();
        }
        sleep((started.elapsed() / 4).max(Duration::from_millis(1))).await;
    }
    DRAINED.to_owned()
}

async fn connect(process: &dyn Process, map: &ClusterMap, node: &NodeId) -> io::Result<Link> {
    let hello = control_hello(map);
    Ok(process.directory().connect_within(NODE_TIMEOUT, map, node, &hello, process.secret()).await?.0)
}

/// Opens a control link that speaks for no node.
pub fn control_hello(map: &ClusterMap) -> Hello {
    Hello {
        feature_level: level::NEWEST,
        channel: Channel::Control,
        cluster_id: map.cluster_id,
        node: String::new(),
        store_id: 0,
        worker: 0,
        to_worker: 0,
        nonce: None,
    }
}

pub(crate) async fn send(link: &mut Link, kind: FrameKind, body: &[u8]) -> io::Result<()> {
    let mut frame = Vec::new();
    frame::put(&mut frame, kind, |out| out.extend_from_slice(body));
    link.write_all(&frame).await
}

pub(crate) async fn receive(link: &mut Link, expected: FrameKind) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    let kind = link.read_frame(&mut body).await?;
    if kind == expected { Ok(body) } else { Err(io::Error::other("a frame of another kind")) }
}
