//! A planned stop: finishes the proxy's requests, transfers leaderships, stops the workers, then records the clean stop.

use super::serve::Services;
use super::workers::{Workers, end_error};
use crate::node::control::Control;
use ringfort_cluster::node_report::NodeState;
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::worker::shared::Shared;
use ringfort_engine::worker::shell::{Inbox, Input};
use ringfort_net::event;
use ringfort_proxy::server::{POPS_GRACE, StopCheck, UnconfirmedWrites};
use rustix::process::Signal;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// How long a stopping node waits for its leadership transfers.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a stopping node checks whether its leadership transfers and pops are done.
const LEAVE_POLL: Duration = Duration::from_millis(10);

pub(super) async fn stop(
    control: &Control,
    services: Services,
    workers: Workers,
    signals: &mut StopSignals,
) -> anyhow::Result<()> {
    let Workers { inboxes, mut ended } = workers;
    let shared = &control.shared;
    shared.set_state(NodeState::Leaving);
    control.announce_stop();
    let proxy_stop = services.proxy.as_ref().map(StopCheck::of);
    let leave = async {
        let pops_timeout = sleep(POPS_GRACE);
        // Let the built-in proxy answer its pending requests while this node is still the leader.
        if let Some(proxy) = services.proxy {
            proxy.finish().await;
        }
        hand_over(shared, &inboxes).await;
        await_pops(&inboxes, pops_timeout).await;
    };
    tokio::select! {
        () = leave => {}
        end = ended.recv() => {
            control.folder.forget_boot();
            return Err(end_error(end));
        }
        () = signals.requested() => {} // a second signal skips the wait
    }
    failpoint::hit(Point::StopLeft)?;
    for inbox in &inboxes {
        inbox.push(Input::Stop);
    }
    for _ in &inboxes {
        let end = ended.recv().await;
        if !matches!(end, Some((_, Ok(())))) {
            control.folder.forget_boot();
            return Err(end_error(end));
        }
    }
    tokio::join!(control.finish_events(), control.store_seen_folders());
    failpoint::hit(Point::StopNote)?;
    if let Some(map) = shared.map().filter(|map| shared.kept_epoch() < map.epoch)
        && let Err(error) = control.folder.keep_map(&map)
    {
        event!(
            WARN,
            error = format!("{error:#}"),
            "the cluster map could not be kept: an older one is there"
        );
    }
    // This is the last write, because it tells the next start that everything is synced.
    let writes: Vec<_> = shared.worker_statuses().iter().map(|worker| worker.synced_write).collect();
    control.folder.record_clean_stop(&writes)?;
    event!(INFO, node = %control.node, "stopped");
    anyhow::ensure!(inboxes.iter().all(|inbox| inbox.are_pops_done()), UnconfirmedWrites);
    Ok(proxy_stop.iter().try_for_each(StopCheck::result)?)
}

/// Transfers all leaderships to other nodes, waiting at most [`LEAVE_TIMEOUT`].
async fn hand_over(shared: &Shared, inboxes: &[Arc<Inbox>]) {
    event!(INFO, node = %shared.node, "handing leaderships over");
    for inbox in inboxes {
        inbox.push(Input::Leave);
    }
    let left = until(|| inboxes.iter().all(|inbox| inbox.has_left()));
    if tokio::time::timeout(LEAVE_TIMEOUT, left).await.is_err() {
        event!(WARN, node = %shared.node, "some leaderships could not be handed over, or a blocking pop is still in flight");
    }
}

/// Waits until the pops of the cluster port's clients are delivered or put back.
async fn await_pops(inboxes: &[Arc<Inbox>], timeout: Sleep) {
    let are_done = || inboxes.iter().all(|inbox| inbox.are_pops_done());
    if are_done() {
        return;
    }
    event!(INFO, "waiting for blocking pops that are still in flight");
    tokio::select! {
        () = until(are_done) => {}
        () = timeout => event!(WARN, "the elements of blocking pops in flight may be lost by the shutdown"),
    }
}

async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(LEAVE_POLL).await;
    }
}

/// Receives the signals that request a stop: SIGTERM and SIGINT.
pub(super) struct StopSignals {
    term: tokio::signal::unix::Signal,
    int: tokio::signal::unix::Signal,
}

impl StopSignals {
    pub(super) fn new() -> anyhow::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())? })
    }

    pub(super) async fn requested(&mut self) {
        self.next().await;
    }

    pub(super) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.term.recv() => Signal::TERM,
            _ = self.int.recv() => Signal::INT,
        }
    }
}
