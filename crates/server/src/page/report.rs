//! Gathers `/page.json`: the report of `ringfort status --json`, the ring, the moves, and the activity of each process.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::page::Process;
use ringfort_net::{ask_cluster, control_hello, decode_events};
use ringfort_ordered::{OrderedSet, sort};
use ringfort_resolver::next_finished;
use ringfort_ring::{HashRing, NodeId, NodeSpec, TOKENS_PER_WEIGHT};
use ringfort_session::{Event, EventKind, Query};
use ringfort_toolkit::events::{Merged, merge};
use ringfort_toolkit::status::{self, Section, Status};
use ringfort_wire::frame::{self, Reader};
use ringfort_wire::map::MapGroup;
use ringfort_wire::{ClusterMap, FrameKind, settings};
use serde::Serialize;

use super::{EVENTS_PER_KIND, Server};

/// Time after which a node that has not answered counts as down. It is that of `ringfort status`.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A ring with more tokens is drawn without them, because they could not be told apart.
const TOKENS_MAX: u32 = 2048;

/// The part of the report that this process makes itself.
#[derive(Serialize)]
struct Report<'a> {
    server: &'a Server,
    refresh_ms: u128,
    status: Status,
    /// The number of partitions of which no majority of the replicas answers.
    without_majority: usize,
    notes: Vec<Section>,
    /// Whether the cluster evicts keys, so that a full node is normal.
    evicts: bool,
    /// Each token's position on the ring, from 0 to 65535, and the index of its node.
    tokens: Vec<(u64, usize)>,
    moves: Vec<Move<'a>>,
    events: Vec<Merged>,
    /// The kinds of which a node may have more events than it has sent.
    cut_event_kinds: OrderedSet<EventKind>,
}

/// A partition whose replicas are changing.
#[derive(Serialize)]
struct Move<'a> {
    partition: usize,
    /// The nodes that are copying the partition now.
    joining: Vec<&'a NodeId>,
    /// The nodes that will get a replica later.
    planned: Vec<&'a NodeId>,
    /// The nodes that give up their replicas.
    leaving: Vec<&'a NodeId>,
}

/// A node's answer. The texts are JSON.
struct Answer {
    /// The reply to RINGFORT NODE.
    node: String,
    activity: String,
    events: Vec<Event>,
}

impl Answer {
    fn cut_event_kinds(&self) -> impl Iterator<Item = EventKind> {
        let kinds = self.events.chunk_by(|a, b| a.kind == b.kind);
        kinds.filter_map(|events| Some(events.get(EVENTS_PER_KIND - 1)?.kind))
    }
}

/// Time between two reports. A report's cost grows with the replicas and the nodes, and so does this.
pub(super) fn interval(map: &ClusterMap) -> Duration {
    let replicas: usize = map.groups.iter().map(|group| group.replicas.len()).sum();
    Duration::from_millis((4 * replicas + 250 * map.nodes.len()).max(2000) as u64)
}

/// Asks all nodes and proxies at once, and returns the JSON.
///
/// # Errors
/// The map is inconsistent.
pub(super) async fn gather(
    map: &ClusterMap,
    process: &dyn Process,
    server: &Server,
) -> anyhow::Result<String> {
    let ask_in_time = async |(at, node)| {
        let answer = tokio::time::timeout(TIMEOUT, ask(map, process, node)).await;
        (at, answer.unwrap_or_else(|_| Err(anyhow::anyhow!("no reply within {} s", TIMEOUT.as_secs()))))
    };
    let mut running: Vec<_> =
        map.nodes.iter().map(|node| &node.id).enumerate().map(|node| Box::pin(ask_in_time(node))).collect();
    let mut answers = Vec::new();
    let ask_nodes = async {
        while let Some(answer) = next_finished(&mut running).await {
            answers.push(answer);
        }
    };
    let ((), proxies) = tokio::join!(ask_nodes, ask_cluster(process, Query::ProxyActivity));
    let proxies = proxies.proxies_json();
    let ids: serde_json::Value = map.nodes.iter().map(|node| node.id.0.as_str()).collect();
    sort::by_key(&mut answers, |(at, _)| *at);
    let of_nodes =
        answers.iter().map(|(_, answer)| answer.as_ref().map_or("null", |answer| &answer.activity));
    let of_nodes = of_nodes.collect::<Vec<_>>().join(",");
    // A node has reported on its clients like any other node.
    let of_proxy =
        server.node.is_none().then(|| process.clients().activity_json(Some(map), SystemClock.now().wall_ms));
    let events = merge(
        answers.iter().flat_map(|(_, answer)| answer).flat_map(|answer| answer.events.clone()).collect(),
    );
    let cut_event_kinds =
        answers.iter().flat_map(|(_, answer)| answer).flat_map(Answer::cut_event_kinds).collect();
    let nodes = answers.into_iter().map(|(_, answer)| answer.map(|answer| answer.node.into())).collect();
    let (status, notes) = status::merge_json(&ringfort_session::map_json(map, |_| None), nodes)?;
    let cluster = serde_json::to_string(&Report {
        server,
        refresh_ms: interval(map).as_millis(),
        without_majority: status.without_majority().len(),
        status,
        notes,
        evicts: map.setting(settings::MAXMEMORY_POLICY) != "noeviction",
        tokens: tokens(map),
        moves: map.groups.iter().enumerate().filter_map(move_of).collect(),
        events,
        cut_event_kinds,
    })?;
    // The activities are most of the bytes, and are passed on without parsing.
    Ok(format!(
        r#"{{"cluster":{cluster},"node_ids":{ids},"nodes":[{of_nodes}],"proxies":{proxies},"proxy":{}}}"#,
        of_proxy.as_deref().unwrap_or("null")
    ))
}

async fn ask(map: &ClusterMap, process: &dyn Process, node: &NodeId) -> anyhow::Result<Answer> {
    let hello = control_hello(map);
    let plain = |error: std::io::Error| anyhow::anyhow!(ringfort_cluster::config::reason(&error));
    let link = process.directory().connect_within(TIMEOUT, map, node, &hello, process.secret());
    let (mut stream, _) = link.await.map_err(plain)?;
    let mut bytes = Vec::new();
    frame::put(&mut bytes, FrameKind::PageReport, |_| ());
    stream.write_all(&bytes).await.map_err(plain)?;
    let kind = stream.read_frame(&mut bytes).await.map_err(plain)?;
    let mut r = (kind == FrameKind::PageReport)
        .then(|| Reader::new(&bytes, "report"))
        .context("it sends no report")?;
    Ok(Answer {
        node: r.text()?.to_owned(),
        activity: r.text()?.to_owned(),
        events: decode_events(r.bytes()?).collect(),
    })
}

fn tokens(map: &ClusterMap) -> Vec<(u64, usize)> {
    if map.nodes.iter().map(|node| node.weight).sum::<u32>() > TOKENS_MAX / TOKENS_PER_WEIGHT {
        return Vec::new();
    }
    let specs = map.nodes.iter().map(|node| NodeSpec {
        id: node.id.clone(),
        weight: node.weight,
        zone: node.zone.clone(),
    });
    let ring = HashRing::new(&specs.collect::<Vec<_>>());
    ring.tokens().iter().map(|(position, node)| (position >> 48, *node)).collect()
}

fn move_of((partition, group): (usize, &MapGroup)) -> Option<Move<'_>> {
    let placed = || group.replicas.iter().map(|mapped| &mapped.node);
    let wanted = group.target.as_ref().map(|target| &target.replicas);
    let joining: Vec<_> = group.joining.iter().filter_map(|replica| group.node_of(*replica)).collect();
    let planned: Vec<_> =
        wanted.into_iter().flatten().filter(|node| placed().all(|placed| placed != *node)).collect();
    let unwanted = placed().filter(|node| wanted.is_some_and(|wanted| !wanted.contains(node)));
    let leaving: Vec<_> = group.leaving.iter().map(|mapped| &mapped.node).chain(unwanted).collect();
    (joining.len() + planned.len() + leaving.len() != 0).then_some(Move {
        partition,
        joining,
        planned,
        leaving,
    })
}
