//! Connects the [pulse](crate::worker::pulse) to the first worker's links and clocks, and to the node's table of leaders.

use super::Meta;
use crate::clock::Now;
use crate::worker::core::Context;
use crate::worker::core::context::time::TICK_US;
use crate::worker::leaders::slowness;
use crate::worker::pulse::{Output, PULSE_TICKS, Pulses};
use ringfort_ring::NodeId;
use ringfort_wire::frame::clock::ClockRequest;
use ringfort_wire::leads::Leads;
use ringfort_wire::pulse::{BoardNews, Note, Process, Pulse, Topic};
use ringfort_wire::usage::Usage;
use ringfort_wire::{ClusterMap, FrameKind, WireError};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const PULSE_US: u64 = PULSE_TICKS * TICK_US;
/// A worker that has not ticked for so long stalls. An idle one ticks every 100 ms.
const STALLED_US: u64 = 250_000;
/// Pulses between two renewals of a node's announcements, in a small cluster.
const RENEWAL_PULSES: usize = 4;

/// The first worker's pulse.
#[derive(Debug)]
pub(super) struct NodePulse {
    pulses: Pulses,
    /// Whether this node may leave out wake-ups and pulses. A keeper must notice late pulses, and a cache's node must renew its lease.
    may_be_late: bool,
    /// When pulses were last due.
    due_us: u64,
    /// How often the announcements have aged, and how often they still must after the last change of these versions of the verdicts
    /// and the leaders.
    aged: usize,
    ages_left: u8,
    versions: (u64, u64),
    /// The number of splits for which the table of leaders has got all notes.
    splits: u8,
}

impl NodePulse {
    pub(super) fn new(cx: &Context) -> Self {
        let shared = &cx.shared;
        let own = Process { node: shared.node.clone(), run: shared.run_id as u64, workers: shared.workers };
        Self {
            pulses: Pulses::new(own, Arc::clone(&shared.pulse)),
            may_be_late: false,
            due_us: 0,
            aged: 0,
            ages_left: 0,
            versions: (u64::MAX, 0),
            splits: cx.splits,
        }
    }

    /// Returns the number of pulses that are due. A worker with long turns makes up for those that it has missed, or the keepers
    /// would doubt it just when it can least answer.
    fn count_due(&mut self, cx: &Context, now: Now) -> usize {
        let elapsed_us = now.boot_us.saturating_sub(self.due_us);
        let count = (elapsed_us + PULSE_US / 2) / PULSE_US;
        if self.may_be_late && count < 2 && cx.time.may_leave_out(now.wall_ms) {
            return 0;
        }
        self.due_us = now.boot_us;
        let has_left_out =
            self.may_be_late && count == 2 && cx.time.may_leave_out(now.wall_ms + PULSE_US / 1000);
        if has_left_out { 1 } else { count.clamp(1, u8::MAX.into()) as usize }
    }

    /// Renews some of the announcements of the nodes that are heard. The others expire.
    fn renew_announcements(&mut self, cx: &Context, map: &ClusterMap) {
        let splits = cx.shared.leaders.splits();
        // The table ignores what is said of other partitions, and a note may have come before the map of a split.
        let has_split = std::mem::replace(&mut self.splits, splits) != splits;
        let period = if has_split { 1 } else { RENEWAL_PULSES * usize::from(slowness(map)) };
        let all = cx.shared.pulse.heard();
        self.aged += 1;
        let due = all.iter().skip(self.aged % period).step_by(period);
        for (_, heard) in due.filter(|(node, heard)| heard.is_heard() && **node != cx.options.node) {
            heard.notes().for_each(|note| announce(cx, note));
        }
    }
}

impl Meta {
    /// Follows the members and keepers of a new map.
    pub(crate) fn follow_keepers(&mut self, cx: &Context, map: &ClusterMap) {
        let keepers = map.keepers();
        self.pulse.may_be_late =
            map.has_pulse() && !keepers.contains(&&cx.options.node) && map.node_leases().is_none();
        if cx.options.worker == 0 && map.has_pulse() {
            self.pulse.pulses.follow(&map.nodes.iter().map(|node| &node.id).collect(), &keepers);
        }
    }

    pub(crate) fn may_pulse_late(&self) -> bool {
        self.pulse.may_be_late
    }

    /// Runs at every tick, before the replicas tick. `is_due` is set every [`PULSE_TICKS`].
    pub(crate) fn tick_pulse(&mut self, cx: &mut Context, ticks: u64, is_due: bool, now: Now) {
        let is_drowsy = self.pulse.may_be_late && cx.time.is_drowsy();
        let ticked_us = now.boot_us + u64::from(is_drowsy) * PULSE_US;
        cx.shared.published_by(cx.options.worker).ticked_us.store(ticked_us, Relaxed);
        if cx.options.worker != 0 || !cx.ports.map.as_ref().is_some_and(|map| map.has_pulse()) {
            return;
        }
        let ticked_us = |worker| cx.shared.published_by(worker).ticked_us.load(Relaxed);
        let is_stalled = (1..cx.shared.workers).any(|worker| ticked_us(worker) + STALLED_US < now.boot_us);
        let due = if is_due { self.pulse.count_due(cx, now) } else { 0 };
        self.pulse.pulses.allow_half_rate(is_drowsy);
        self.pulse.pulses.tick(ticks, due, is_stalled);
        self.send_pulses(cx, now.boot_us);
        if self.pulse.pulses.is_about_to_accuse() {
            cx.time.count_every_tick();
        }
        if is_due {
            let has_started = cx.time.ticks() > 10 * PULSE_TICKS;
            cx.shared.leaders.set_cut_off(has_started && !cx.shared.pulse.has_board());
        }
    }

    /// Lets the announcements of the nodes expire that are not heard. One lifetime after the last change, none of them is left, and
    /// this costs nothing. Runs every 100 ms.
    pub(crate) fn age_announcements(&mut self, cx: &Context) {
        let (pulse, shared) = (&mut self.pulse, &cx.shared);
        let map = cx.ports.map.as_ref().filter(|map| map.has_pulse() && shared.pulse.has_board());
        let versions = (shared.pulse.verdicts(), shared.leaders.version());
        if std::mem::replace(&mut pulse.versions, versions) != versions || map.is_none() {
            pulse.ages_left = shared.leaders.life();
            shared.stirred.notify_one();
        }
        if pulse.ages_left != 0 {
            map.into_iter().for_each(|map| pulse.renew_announcements(cx, map));
            pulse.ages_left = (pulse.ages_left - 1).max(shared.leaders.age().into());
        }
    }

    pub(crate) fn pulse_link_up(&mut self, node: &NodeId) {
        self.pulse.pulses.link_up(node);
    }

    pub(crate) fn pulse_link_down(&mut self, node: &NodeId) {
        self.pulse.pulses.link_down(node);
    }

    /// Handles a pulse, or the answer to one.
    pub(crate) fn handle_pulse_frame(
        &mut self,
        cx: &mut Context,
        kind: FrameKind,
        body: &[u8],
        now: Now,
    ) -> Result<(), WireError> {
        if kind == FrameKind::BoardNews {
            self.pulse.pulses.handle_news(BoardNews::decode(body)?);
        } else {
            let mut pulse = Pulse::decode(body)?;
            // The board counts from the last tick, by which the next pulse would be due too early.
            pulse.next_ms = pulse.next_ms.saturating_add(cx.time.uncounted_ms(now) as u16);
            self.failure_detector.record_heartbeat(pulse.from.node.clone(), cx.time.ticks());
            self.pulse.pulses.handle_pulse(pulse);
        }
        self.send_pulses(cx, now.boot_us);
        Ok(())
    }

    /// Carries out what the pulse has decided.
    fn send_pulses(&mut self, cx: &mut Context, now_us: u64) {
        for output in self.pulse.pulses.take_output() {
            match output {
                Output::Pulse(keeper, pulse) => cx.ports.peers.send_to_worker(&keeper, 0, |out| {
                    pulse.encode(out);
                    // The reading comes back in the same packet as the answer.
                    if pulse.wants_answer {
                        ClockRequest { sent_us: now_us, node: pulse.from.node }.encode(out);
                    }
                }),
                Output::News(node, news) => cx.ports.peers.send_to_worker(&node, 0, |out| news.encode(out)),
                Output::Note(note) if matches!(note.topic, Topic::Condition | Topic::ProxyPort) => {
                    cx.shared.stirred.notify_one()
                }
                Output::Note(note) => announce(cx, &note),
                Output::Gone(node) => cx.shared.leaders.forget(&node),
            }
        }
    }
}

/// Passes a worker's announcement to the table of leaders. Notes of other topics are read by the node's main thread.
fn announce(cx: &Context, Note { topic, body, .. }: &Note) {
    let leaders = &cx.shared.leaders;
    // A note is only a hint, so a malformed one is no reason to drop the link of the keeper that has passed it on.
    _ = match topic {
        Topic::Leads(_) => Leads::decode(body).map(|leads| leaders.receive(&leads, Leads::splits(body))),
        Topic::Usage(_) => Usage::decode(body).map(|usage| leaders.receive_usage(usage)),
        Topic::Condition | Topic::Folder | Topic::ProxyPort => Ok(()),
    };
}
