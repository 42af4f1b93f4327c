//! The node's part in events: it watches its peers, the leaders, the map and its memory, and keeps the journal in a file.
//!
//! All of this runs on the main thread, and reads only what the workers publish anyway.

mod clock;
mod cpu;
mod divergence;
mod file;
mod leaders;
mod moves;
mod peers;

use super::control::Control;
use file::EventFile;
use leaders::LeaderChanges;
use peers::Peers;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::system::spawn_local;
use ringfort_net::{EVENTS_PAUSE, EventPublisher};
use ringfort_session::{Episode, Event, EventKind, journal};
use ringfort_wire::MetaChange;
use ringfort_wire::hello::Hello;
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// How long a stop waits for the last events to be sent and stored.
const FINISH_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time between two checks of the memory and of the last trouble, which read every replica and every event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After so long a pause of the process, a change of leaders has no known time.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The time in which a node that was paused or cut off learns what it has missed.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The tasks that record and keep a node's events.
#[derive(Default)]
pub(super) struct NodeEvents {
    is_stopping: watch::Sender<bool>,
    is_finished: watch::Sender<bool>,
    keeper: Cell<Option<JoinHandle<()>>>,
}

/// Loads the earlier events from the data folder, if the node has one, records the start, and spawns the tasks.
pub(super) fn start(control: &Rc<Control>, folder: Option<&Path>) {
    let file = folder.map(EventFile::load);
    let is_unplanned = control.folder.has_run() && !control.folder.has_stopped_cleanly();
    let how = if is_unplanned { "restarted after an unplanned stop" } else { "started" };
    let text = format!("node {} has {how}, with version {}", control.node, env!("CARGO_PKG_VERSION"));
    Event { is_trouble: is_unplanned, ..Event::new(EventKind::Node, text, now_ms()) }.record();

    let publisher =
        EventPublisher::new(Arc::<super::metrics::Metrics>::clone(&control.metrics), control.hello());
    let is_finished = control.events.is_finished.subscribe();
    let looking = Rc::clone(control);
    control.events.keeper.set(Some(spawn_local(async move {
        let next_look = async || looking.next_look().await;
        let finished = async { drop(is_finished.clone().changed().await) };
        let kept = async {
            if let Some(file) = file {
                file.keep(is_finished.clone(), &next_look).await;
            }
        };
        tokio::join!(publisher.run_until(finished, &next_look), kept);
    })));
    spawn_local(observe(Rc::clone(control)));
}

impl Control {
    /// Tells the peers that the coming stop is planned.
    pub(super) fn announce_stop(&self) {
        self.events.is_stopping.send_replace(true);
        self.post_condition();
        peers::planned_stop(&self.node).record();
    }

    /// Logs, sends and stores the last events.
    pub(super) async fn finish_events(&self) {
        // An operator may stop the node as soon as `status` shows a divergence.
        if self.shared.has_disk {
            divergence::record(self, &mut self.folder.diverged().unwrap_or_default());
        }
        self.events.is_finished.send_replace(true);
        if let Some(keeper) = self.events.keeper.take() {
            let _ = timeout(FINISH_TIMEOUT, keeper).await;
        }
    }
}

/// Records a change that a tool has made through the peer port. A node or a proxy records its clients' changes itself.
pub(super) fn record_change(hello: &Hello, from: SocketAddr, change: &[u8]) {
    let is_tool = hello.store_id == 0 && !hello.node.is_empty();
    if is_tool
        && let Ok(change) = MetaChange::from_json(change)
        && let Some(event) = Event::of_change(&change, now_ms())
    {
        event.sent_by("", &from.to_string(), &format!("ringfort-{}", hello.node)).record();
    }
}

async fn observe(control: Rc<Control>) {
    let shared = &control.shared;
    let mut diverged = shared.diverged.lock().clone();
    shared.newer_than(0).await;
    let Some(mut map) = shared.map() else { return };
    let (mut peers, mut leaders) = (Peers::default(), LeaderChanges::default());
    let (mut checked, mut shortage) = (Instant::now(), cpu::CpuShortage::default());
    let (mut is_clock_wrong, mut seen_versions) = (false, None);
    let mut current_from = Instant::now();
    peers.follow(&map, &control.node);
    moves::zones(&map, now_ms()).for_each(Event::record);
    loop {
        let slept = Instant::now();
        control.next_look().await;
        if slept.elapsed() > PAUSE_MAX || control.metrics.contact.is_cut_off() && peers.are_all_lost() {
            current_from = Instant::now() + CATCH_UP;
        }
        let has_missed_some = Instant::now() < current_from;
        if let Some(newer) = shared.map().filter(|newer| newer.epoch != map.epoch) {
            // A node that catches up would give old changes today's time. The others have recorded them.
            if control.unsettled.lock().is_none() && !has_missed_some {
                moves::changes(&map, &newer, now_ms()).into_iter().for_each(Event::record);
            }
            moves::restarts(&map, &newer).into_iter().for_each(Event::record);
            map = newer;
            peers.follow(&map, &control.node);
        }
        control.post_condition();
        peers.read_notes(&map, &control);
        *shared.absent_peers.lock() = peers.absent();
        let own = match shared.health.slow_reason() {
            None => cpu::Own::Fit,
            Some(_) if shared.health.is_recovering() => cpu::Own::Recovering,
            Some(_) => cpu::Own::Waiting,
        };
        let boot_ms = SystemClock.now().boot_us / 1000;
        shared.health.excuse_cpu(shortage.update(own, peers.waiting_for_cpu(), map.nodes.len(), boot_ms));
        clock::record_change(shared, &mut is_clock_wrong);
        if has_missed_some {
            leaders = LeaderChanges::default();
        }
        let versions = Some((map.epoch, shared.leaders.version())).filter(|_| !has_missed_some);
        let is_same = std::mem::replace(&mut seen_versions, versions) == versions && versions.is_some();
        let current = map
            .partitions
            .iter()
            .take_while(|_| !is_same)
            .map(|partition| shared.leaders.of(partition, &map));
        if let Some(event) = leaders.update(current, &map, |node| peers.problem_of(node, &control), now_ms())
        {
            event.record();
        }
        if checked.elapsed() + EVENTS_PAUSE / 2 >= CHECK_INTERVAL {
            checked = Instant::now();
            control.post_progress();
            divergence::record(&control, &mut diverged);
            *shared.last_trouble.lock() = journal().last_trouble();
            if shared.is_out_of_memory() {
                journal().continue_episode(Episode::OutOfMemory, now_ms());
            }
        }
    }
}

fn now_ms() -> u64 {
    SystemClock.now().wall_ms
}

/// Formats `1 partition` or `2 partitions`.
fn partitions(count: usize) -> String {
    format!("{count} partition{}", if count == 1 { "" } else { "s" })
}
