//! Asks the other nodes with a Sentinel port whether their proxies are ready.
//!
//! Announcements show only that leaders are alive, and a node that is named as a replica may lead nothing.

use super::addresses::Table;
use super::masters::Readiness;
use crate::node::control::Control;
use ringfort_ring::NodeId;
use ringfort_wire::internal::{FrameKind, put_frame};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

/// Pause between two questions to a node.
const QUERY_PAUSE: Duration = Duration::from_millis(300);
/// A node that takes longer for an answer counts as down.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(2);

/// The nodes that are being asked.
#[derive(Default)]
pub(super) struct Peers(BTreeMap<NodeId, Peer>);

struct Peer {
    readiness: Rc<Cell<Readiness>>,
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
                let readiness = Rc::new(Cell::new(Readiness::Down));
                let task = spawn_local(watch(Rc::clone(control), node.clone(), Rc::clone(&readiness)));
                Peer { readiness, task }
            });
        }
    }

    pub(super) fn readiness(&self, node: &NodeId) -> Readiness {
        self.0.get(node).map_or(Readiness::Down, |peer| peer.readiness.get())
    }
}

async fn watch(control: Rc<Control>, node: NodeId, readiness: Rc<Cell<Readiness>>) {
    loop {
        keep_asking(&control, &node, &readiness).await;
        readiness.set(Readiness::Down);
        sleep(QUERY_PAUSE).await;
    }
}

/// Returns when the link fails.
async fn keep_asking(control: &Control, node: &NodeId, readiness: &Cell<Readiness>) -> Option<Infallible> {
    let (mut link, _) = control.connect(&*control.shared.map()?, node).await.ok()?;
    loop {
        let mut bytes = Vec::new();
        // A request with a body allows the answer 2, "ready but slow".
        put_frame(&mut bytes, FrameKind::ProxyReady, |body| body.push(1));
        link.write_all(&bytes).await.ok()?;
        let kind = timeout(DOWN_AFTER, link.read_control_frame(&mut bytes)).await.ok()?.ok()?;
        readiness.set(match (kind, &bytes[..]) {
            (FrameKind::ProxyReady, [1]) => Readiness::Fit,
            (FrameKind::ProxyReady, [2]) => Readiness::Slow,
            _ => Readiness::Down,
        });
        sleep(QUERY_PAUSE).await;
    }
}
