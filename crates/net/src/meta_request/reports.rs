//! Polls all nodes for reports on a change that the meta group has committed.

use crate::directory::Directory;
use crate::peer::invalid;
use core::convert::Infallible;
use core::time::Duration;
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_wire::hello::Hello;
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret, frame};
use serde::de::DeserializeOwned;
use std::io;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Pause after a node's first report. It doubles up to [`POLL_MAX`].
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(16);
/// How long a node may take for the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a node is tried again whose link has failed.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// What is known about one node.
#[derive(Debug, Clone)]
pub(super) enum NodeProgress<R> {
    Connecting,
    /// The node is down, cut off, or too old to report.
    Unreachable,
    /// The node has accepted the link, and has not reported yet.
    Asked,
    Reported(R),
}

/// How long to wait in all if no report changes any more, and the outcome after that time.
pub(super) type Verdict = (Duration, Result<(), &'static str>);

/// A question to all nodes of a map.
pub(super) struct Poll<'a> {
    pub(super) map: &'a ClusterMap,
    pub(super) hello: &'a Hello,
    pub(super) secret: Option<&'a PeerSecret>,
    /// The kind of the request and of the report.
    pub(super) kind: FrameKind,
    /// The epoch of the change.
    pub(super) epoch: u64,
    /// How long a node may take for a report. Its last one is forgotten then.
    pub(super) report_timeout: Duration,
}

impl Poll<'_> {
    /// Polls until the verdict on the nodes, in the order of the map, is due.
    ///
    /// # Errors
    /// The text of the error reply.
    pub(super) async fn run<R: DeserializeOwned + Clone>(
        &self,
        judge: impl Fn(&[NodeProgress<R>]) -> Verdict,
    ) -> Result<(), String> {
        let (progress, mut changes) = watch::channel(vec![NodeProgress::Connecting; self.map.nodes.len()]);
        let progress = &progress;
        let polls = self.map.nodes.iter().enumerate().map(|(n, node)| {
            Box::pin(async move {
                let record = |state| progress.send_modify(|nodes| nodes[n] = state);
                loop {
                    let Err(error) = self.poll(&node.id, &record).await;
                    tracing::debug!(node = %node.id, %error, "this node does not report on a change");
                    record(NodeProgress::Unreachable);
                    sleep(RECONNECT_PAUSE).await;
                }
            })
        });
        let mut polls: Vec<_> = polls.collect();
        let started = Instant::now();
        loop {
            tokio::select! {
                Some(()) = next_finished(&mut polls) => {}
                _ = timeout(POLL_MAX, changes.changed()) => {}
            }
            let (wait, outcome) = judge(&changes.borrow_and_update());
            if started.elapsed() >= wait {
                return outcome.map_err(str::to_owned);
            }
        }
    }

    /// Asks one node for its report again and again.
    async fn poll<R: DeserializeOwned>(
        &self,
        node: &NodeId,
        record: &impl Fn(NodeProgress<R>),
    ) -> io::Result<Infallible> {
        let (mut link, _) = Directory::default()
            .connect_within(CONNECT_TIMEOUT, self.map, node, self.hello, self.secret)
            .await?;
        record(NodeProgress::Asked);
        let (mut request, mut answer) = (Vec::new(), Vec::new());
        frame::put(&mut request, self.kind, |out| out.extend(self.epoch.to_le_bytes()));
        let mut pause = POLL_MIN;
        loop {
            link.write_all(&request).await?;
            if timeout(self.report_timeout, link.read_frame(&mut answer)).await?? != self.kind {
                return Err(invalid("the node did not answer with a report"));
            }
            record(NodeProgress::Reported(serde_json::from_slice(&answer)?));
            sleep(pause).await;
            pause = (pause * 2).min(POLL_MAX);
        }
    }
}
