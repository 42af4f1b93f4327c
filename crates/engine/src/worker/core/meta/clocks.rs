//! Exchanges readings of the clocks with the other nodes, and passes the [cluster's time](crate::worker::cluster_clock) to this
//! worker's replicas and clients.

use super::Meta;
use crate::clock::{ClusterTime, Now, Trust};
use crate::shard::Group;
use crate::shard::fitness::Fitness;
use crate::shard::raft::TICK_MS;
use crate::worker::Shared;
use crate::worker::cluster_clock::ClusterClock;
use crate::worker::core::{Context, HOUSEKEEPING_TICKS};
use ringfort_ring::NodeId;
use ringfort_wire::frame::clock::{ClockReply, ClockRequest};
use ringfort_wire::{ClusterMap, WireError};

/// Ticks between two requests for the other clocks while the time is in doubt (50 ms).
const DOUBT_TICKS: u64 = 50 / TICK_MS;
/// Ticks between two updates of the time if no reading arrives (100 ms).
const UPDATE_TICKS: u64 = 100 / TICK_MS;

/// A worker's view of the time.
#[derive(Debug)]
pub(super) struct Clocks {
    time: ClusterTime,
    cluster_clock: ClusterClock,
    /// The tick of the last request; `None` if the next tick must send one.
    asked_at: Option<u64>,
}

impl Clocks {
    pub(super) fn new(map: &ClusterMap, own: &NodeId) -> Self {
        let time = ClusterTime::own(match other_clocks(map, own).first() {
            Some(_) => Trust::Unknown,
            None => Trust::Agreed,
        });
        Self { time, cluster_clock: ClusterClock::new(time), asked_at: None }
    }
}

impl Meta {
    /// The cluster's time as of the last tick.
    #[inline]
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        self.clocks.time
    }

    /// Makes the next tick ask the other nodes, because one has become reachable.
    pub(crate) fn ask_for_clocks_soon(&mut self) {
        self.clocks.asked_at = None;
    }

    /// Runs at every tick, before the replicas tick. Returns the best fitness that the node's clock allows.
    pub(crate) fn tick_clocks(&mut self, cx: &mut Context, now: Now) -> Fitness {
        if cx.options.worker == 0 {
            // A worker without work looks at once only if its own clock has jumped.
            let is_dozing = cx.time.is_idle()
                && !cx.groups.has_awake_partition()
                && self.clocks.cluster_clock.is_steady(now);
            if cx.time.is_every(if is_dozing { HOUSEKEEPING_TICKS } else { UPDATE_TICKS }) {
                self.update_cluster_clock(cx, now);
            }
            self.ask_for_clocks(cx, now);
        }
        let status = *cx.shared.clock.lock();
        if let Some(status) = status.filter(|status| status.time != self.clocks.time) {
            self.clocks.time = status.time;
            cx.groups.wake_all();
        }
        cx.groups.awake_mut().for_each(|group| group.set_cluster_time(self.clocks.time, now.boot_us));
        if status.is_some_and(|status| status.is_wrong) { Fitness::WrongClock } else { Fitness::Fit }
    }

    pub(crate) fn handle_clock_reply(
        &mut self,
        cx: &Context,
        body: &[u8],
        now: Now,
    ) -> Result<(), WireError> {
        let reply = ClockReply::decode(body)?;
        if cx.options.worker == 0 {
            self.clocks.cluster_clock.handle_reply(reply, now);
            // Otherwise the next tick will do: an update for each of many replies would take much time.
            if self.clocks.cluster_clock.is_in_doubt() {
                self.update_cluster_clock(cx, now);
            }
        }
        Ok(())
    }

    /// A pulse that wants an answer asks its keeper for the clock. This asks all of them, when that is not enough.
    fn ask_for_clocks(&mut self, cx: &mut Context, now: Now) {
        let Some(map) = cx.ports.map.clone() else { return };
        let every = match self.clocks.cluster_clock.is_in_doubt() {
            true => DOUBT_TICKS,
            false if map.has_pulse() => u64::MAX,
            false => HOUSEKEEPING_TICKS,
        };
        if self.clocks.asked_at.is_none_or(|at| cx.time.ticks() - at >= every) {
            self.clocks.asked_at = Some(cx.time.ticks());
            let request = ClockRequest { sent_us: now.boot_us, node: cx.options.node.clone() };
            for node in other_clocks(&map, &cx.options.node) {
                cx.ports.peers.send_to_worker(node, 0, |out| request.encode(out));
            }
        }
    }

    fn update_cluster_clock(&mut self, cx: &Context, now: Now) {
        let Some(map) = cx.shared.map() else { return };
        let others = other_clocks(&map, &cx.options.node);
        let logged_ms = || cx.groups.iter().map(Group::log_time_ms).max().unwrap_or(0);
        *cx.shared.clock.lock() = Some(self.clocks.cluster_clock.update(&others, logged_ms, now));
    }
}

pub(crate) fn handle_clock_request(cx: &mut Context, body: &[u8], now: Now) -> Result<(), WireError> {
    let request = ClockRequest::decode(body)?;
    let reply = cx.shared.clock_reply(&request, now);
    cx.ports.peers.send_to_worker(&request.node, 0, |out| reply.encode(out));
    Ok(())
}

impl Shared {
    /// The cluster's time at `now`, in ms since 1970; `None` while the node waits for the other clocks.
    pub fn time_ms(&self, now: Now) -> Option<u64> {
        let time = (*self.clock.lock())?.time;
        (time.trust != Trust::Unknown).then(|| time.ms(now))
    }

    /// Answers a request for this node's clock.
    pub fn clock_reply(&self, request: &ClockRequest, now: Now) -> ClockReply {
        let agreed = self.clock.lock().filter(|status| status.time.trust == Trust::Agreed);
        ClockReply {
            asked_us: request.sent_us,
            wall_ms: now.wall_ms,
            agreed_ms: agreed.map(|status| status.time.ms(now)),
            node: self.node.clone(),
        }
    }
}

/// The other nodes whose clocks count. One that has never joined may not exist.
fn other_clocks<'a>(map: &'a ClusterMap, own: &NodeId) -> Vec<&'a NodeId> {
    let asked = if map.has_pulse() { map.keepers() } else { map.nodes.iter().map(|node| &node.id).collect() };
    asked
        .into_iter()
        .filter(|node| *node != own && map.node(node).is_some_and(|node| node.store_id != 0))
        .collect()
}
