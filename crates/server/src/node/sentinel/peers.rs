//! Asks the other nodes with a Sentinel port whether their proxies are ready.
//!
//! Announcements show only that leaders are alive, and a node that is named as a replica may lead nothing.

use super::addresses::Table;
use super::masters::Readiness;
use crate::node::control::Control;
use ringfort_net::system::spawn_local;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::{FrameKind, frame};
use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Pause between two questions to a node.
const QUERY_PAUSE: Duration = Duration::from_millis(300);
/// A node that takes longer for an answer counts as down.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(2);

/// The nodes that are being asked.
#[derive(Default)]
pub(super) struct Peers(OrderedMap<NodeId, Peer>);

#[derive(Clone, Copy)]
struct Answer {
    readiness: Readiness,
    /// The partitions that the node reaches; `None` while it is down.
    count: Option<u16>,
}

const DOWN: Answer = Answer { readiness: Readiness::Down, count: None };

struct Peer {
    answer: Rc<Cell<Answer>>,
    task: JoinHandle<()>,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Peers {
    /// Asks exactly the nodes of `table` from now on.
    pub(super) fn follow(&mut self, table: &Table, control: &Rc<Control>) {
        self.0.retain(|node, _| table.contains_key(node));
        for node in table.keys() {
            self.0.entry(node.clone()).or_insert_with(|| {
                let answer = Rc::new(Cell::new(DOWN));
                let task = spawn_local(watch(Rc::clone(control), node.clone(), Rc::clone(&answer)));
                Peer { answer, task }
            });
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
        let (state, count) = bytes.split_first()?;
        let count = count.try_into().ok().map(u16::from_le_bytes);
        answer.set(match (kind, state) {
            (FrameKind::ProxyReady, 1) => Answer { readiness: Readiness::Fit, count },
            (FrameKind::ProxyReady, 2) => Answer { readiness: Readiness::Slow, count },
            _ => DOWN,
        });
        sleep(QUERY_PAUSE).await;
    }
}
