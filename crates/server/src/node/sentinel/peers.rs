//! Learns whether the proxies of the other nodes with a Sentinel port are ready, from their notes or by asking them.
//!
//! Announcements show only that leaders are alive, and a node that is named as a replica may lead nothing.

use super::addresses::Table;
use super::masters::Readiness;
use crate::node::control::Control;
use crate::node::direct_link::{DirectLink, Role};
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::pulse::Topic;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Pause between two questions to a node.
const QUERY_PAUSE: Duration = Duration::from_millis(300);
/// How long the boards may doubt a node before it is asked. With the timeout of the handshake, that makes about [`DOWN_AFTER`].
const PATIENCE: Duration = Duration::from_millis(750);
/// A node that takes longer for an answer counts as down.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(2);

/// The nodes that are being watched.
#[derive(Default)]
pub(super) struct Peers(OrderedMap<NodeId, Peer>);

#[derive(Clone, Copy)]
struct Answer {
    readiness: Readiness,
    /// The partitions that the node reaches; `None` while it is down.
    count: Option<u16>,
}

const DOWN: Answer = Answer { readiness: Readiness::Down, count: None };

impl Answer {
    /// Reads what [`Control::proxy_readiness`] returns.
    fn decode(bytes: &[u8]) -> Self {
        let count = bytes.get(1..).and_then(|count| count.try_into().ok()).map(u16::from_le_bytes);
        match bytes.first() {
            Some(1) => Self { readiness: Readiness::Fit, count },
            Some(2) => Self { readiness: Readiness::Slow, count },
            _ => DOWN,
        }
    }
}

impl Control {
    /// Whether this node's proxy is down (0), ready (1) or slow (2), and then how many partitions it reaches.
    pub(in crate::node) fn proxy_readiness(&self) -> [u8; 3] {
        let is_ready = self.metrics.proxy_not_ready().is_none();
        let is_slow = is_ready && self.shared.health.slow_reason().is_some();
        let [low, high] = super::reached_partitions(&self.shared).to_le_bytes();
        [if is_slow { 2 } else { is_ready.into() }, low, high]
    }

    /// Posts the readiness of this node's proxy for the pulse, and returns what the other nodes make of it.
    pub(super) fn post_readiness(&self) -> (Readiness, Option<u16>) {
        let note = self.proxy_readiness();
        self.shared.pulse.post(Topic::ProxyPort, &note);
        let Answer { readiness, count } = Answer::decode(&note);
        (readiness, count)
    }
}

struct Peer {
    answer: Rc<Cell<Answer>>,
    link: DirectLink,
}

impl Peers {
    /// Watches exactly the nodes of `table`, and takes their latest notes.
    pub(super) fn follow(&mut self, table: &Table, map: &ClusterMap, control: &Rc<Control>) {
        self.0.retain(|node, _| table.contains_key(node));
        let (role, all) = (Role::of(&control.shared, map), control.shared.pulse.heard());
        for node in table.keys() {
            let new = || Peer { answer: Rc::new(Cell::new(DOWN)), link: DirectLink::default() };
            let Peer { answer, link } = self.0.entry(node.clone()).or_insert_with(new);
            let watch = || watch(Rc::clone(control), node.clone(), Rc::clone(answer));
            if let Some(heard) = link.follow(role, all.get(node), PATIENCE, watch) {
                answer.set(heard.note(Topic::ProxyPort).map_or(DOWN, |note| Answer::decode(&note.body)));
            }
        }
    }

    pub(super) fn readiness(&self, node: &NodeId) -> Readiness {
        self.0.get(node).map_or(Readiness::Down, |peer| peer.answer.get().readiness)
    }

    /// How many partitions each ready node reaches.
    pub(super) fn reached_partitions(&self) -> impl Iterator<Item = (&NodeId, u16)> {
        self.0.iter().filter_map(|(node, peer)| Some((node, peer.answer.get().count?)))
    }
}

async fn watch(control: Rc<Control>, node: NodeId, answer: Rc<Cell<Answer>>) {
    loop {
        keep_asking(&control, &node, &answer).await;
        answer.set(DOWN);
        sleep(QUERY_PAUSE).await;
    }
}

/// Returns when the link fails.
async fn keep_asking(control: &Control, node: &NodeId, answer: &Cell<Answer>) -> Option<Infallible> {
    let (mut link, _) = control.connect(&*control.shared.map()?, node).await.ok()?;
    loop {
        let mut bytes = Vec::new();
        frame::put(&mut bytes, FrameKind::ProxyReady, |body| body.push(1));
        link.write_all(&bytes).await.ok()?;
        let kind = timeout(DOWN_AFTER, link.read_frame(&mut bytes)).await.ok()?.ok()?;
        answer.set(if kind == FrameKind::ProxyReady { Answer::decode(&bytes) } else { DOWN });
        sleep(QUERY_PAUSE).await;
    }
}
