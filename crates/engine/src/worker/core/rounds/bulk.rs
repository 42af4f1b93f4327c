//! Sends *bulk*: large entries, and the entries with which a follower catches up.
//!
//! Bulk takes a second connection to the follower's worker, so that heartbeats and small writes never queue behind it. All
//! groups share that link's *window* of unacknowledged bytes, and send one message each in turn.
//!
//! # Invariants
//! - A link has less than its window in flight, plus one message.
//! - A follower's appends are on only one of the two connections at a time. Raft allows any order, but an append that
//!   overtakes another is rejected, and both are sent again.
//! - Every message leaves the window: by its acknowledgement, a rejection, a new term, a broken connection or a timeout.

use super::Rounds;
use crate::clock::{Clock, Now};
use crate::shard::Group;
use crate::shard::limits::Limits;
use crate::shard::raft::BulkProgress;
use crate::worker::core::Context;
use crate::worker::core::context::groups::Groups;
use crate::worker::core::context::run_queue::RunQueue;
use crate::worker::ports::{PortTable, put_raft_frame, worker_of};
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use std::collections::VecDeque;

/// The smallest window, in messages: 2 MiB by default.
const WINDOW_MESSAGES: usize = 32;
/// The smallest window under the tiny limits of tests.
const WINDOW_BYTES_MIN: usize = 4096;
/// The window grows by its smallest size for each such part of the round trip, which allows 250 MiB/s.
const WINDOW_GROWTH_US: u64 = 8_000;
/// The largest window, as a multiple of the smallest.
const WINDOW_FACTOR_MAX: usize = 16;
/// Most groups among which the bytes of ordinary messages are divided.
const SHARING_GROUPS_MAX: usize = 512;
/// Time after which a message that has left this node counts as lost. A follower with a full disk answers none.
const TIMEOUT_US: u64 = 1_000_000;
/// A large message gets more time, to be read and written at this rate.
const SLOWEST_BYTES_PER_US: usize = 4;
/// A turn builds messages for as long as its other work has taken, within these bounds. So a follower catches up under
/// any load, and clients of a calm leader hardly wait.
const TURN_US_MIN: u64 = 250;
const TURN_US_MAX: u64 = 5_000;

/// Takes frames for one worker of a node out of a buffer, or leaves them there while it has no connection. Returns the
/// number of all bytes that it has taken and not yet sent.
pub(super) type SendBulk<'a> = dyn FnMut(&NodeId, u16, &mut Vec<u8>) -> usize + 'a;

/// The links that have bulk followers or unsent frames, by node and worker.
#[derive(Debug, Default)]
pub(crate) struct BulkLinks(OrderedMap<(NodeId, u16), Link>);

#[derive(Debug, Default)]
struct Link {
    /// In the order in which they get their next message.
    followers: VecDeque<Follower>,
    output: Vec<u8>,
    /// The bytes of all frames so far, and of those that have left this node.
    built_bytes: usize,
    sent_bytes: usize,
    /// The shortest time so far from building a message to its acknowledgement.
    round_trip_us: Option<u64>,
    /// The part of the window that is free.
    room: usize,
    is_broken: bool,
}

#[derive(Debug)]
struct Follower {
    group: u16,
    replica: u64,
    progress: BulkProgress,
    in_flight: VecDeque<Append>,
    /// The time from which the timeout of the oldest append counts.
    waits_since_us: u64,
    /// Whether it gets a message as soon as the window has room.
    is_ready: bool,
}

#[derive(Debug, Default)]
struct Append {
    last_index: u64,
    /// 0 for the appends that are still on the first connection.
    bytes: usize,
    /// The link's `built_bytes` after this frame.
    end: usize,
    built_us: u64,
}

fn smallest_window(limits: &Limits) -> usize {
    (limits.message_bytes as usize).saturating_mul(WINDOW_MESSAGES).max(WINDOW_BYTES_MIN)
}

/// The size beyond which no round trip lets a window grow.
pub fn largest_window(limits: &Limits) -> usize {
    smallest_window(limits).saturating_mul(WINDOW_FACTOR_MAX)
}

/// The bytes that one of so many groups may have in flight to a follower in ordinary messages.
pub(crate) fn small_bytes(limits: &Limits, groups: usize) -> usize {
    smallest_window(limits) / groups.clamp(1, SHARING_GROUPS_MAX)
}

impl BulkLinks {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the last turn has left messages unbuilt only for lack of time.
    #[inline]
    pub(crate) fn wants_turn(&self) -> bool {
        !self.is_empty() && self.0.values().any(|link| link.next_ready().is_some())
    }

    /// Queues a group's new bulk follower on its link.
    #[cold]
    pub(crate) fn add(&mut self, group: &mut Group, replica: u64, ports: &PortTable, now: Now) {
        let worker_on =
            |node: &NodeId| Some((node.clone(), worker_of(group.id(), ports.peers.linked_workers(node)?)));
        let to = group.node_of(replica).and_then(worker_on);
        let (Some(to), Some(progress)) = (to, group.raft().bulk_progress(replica)) else {
            return group.raft_mut().end_bulk(replica, true);
        };
        let ordinary = Append { last_index: progress.next_index - 1, ..Append::default() };
        self.0.entry(to).or_default().followers.push_back(Follower {
            group: group.id().0,
            replica,
            progress,
            in_flight: (!progress.is_probing).then_some(ordinary).into_iter().collect(),
            waits_since_us: now.boot_us,
            is_ready: false,
        });
    }

    /// Records that a connection to a node's worker has broken.
    pub(crate) fn link_down(&mut self, node: &NodeId, worker: u16) {
        if let Some(link) = self.0.get_mut(&(node.clone(), worker)) {
            link.is_broken = true;
        }
    }

    #[inline(never)]
    pub(crate) fn turn(&mut self, cx: &mut Context, clock: &dyn Clock, started: Now) {
        let now_us = clock.now().boot_us;
        self.0.retain(|_, link| {
            link.update(&mut cx.groups, &mut cx.run_queue, &cx.options.limits, now_us);
            // A link that is forgotten too early would start again with a free window, behind its own unsent frames.
            !link.followers.is_empty() || link.sent_bytes < link.built_bytes
        });
        let end_us = now_us + now_us.saturating_sub(started.boot_us).clamp(TURN_US_MIN, TURN_US_MAX);
        while self.wants_turn() {
            self.0.values_mut().for_each(|link| link.build_next(&mut cx.groups, &mut cx.run_queue, now_us));
            if end_us <= clock.now().boot_us {
                break;
            }
        }
    }

    /// Offers each link's frames to `send`, which also tells how far the earlier ones have got.
    #[inline]
    pub(crate) fn send(&mut self, send: &mut SendBulk<'_>) {
        for ((node, worker), link) in &mut self.0 {
            let unsent = send(node, *worker, &mut link.output) + link.output.len();
            link.sent_bytes = link.built_bytes.saturating_sub(unsent);
        }
    }
}

impl Link {
    /// Follows the progress of the followers, and removes those that need no more bulk or have lost it.
    fn update(&mut self, groups: &mut Groups, run_queue: &mut RunQueue, limits: &Limits, now_us: u64) {
        self.followers.retain_mut(|follower| {
            let Some(raft) = groups.get_mut(follower.group).map(Group::raft_mut) else { return false };
            let mut is_lost = false;
            if let Some(progress) = raft.bulk_progress(follower.replica)
                && progress.term == follower.progress.term
            {
                follower.follow(progress, &mut self.round_trip_us, now_us);
                is_lost = self.is_broken || follower.has_timed_out(self.sent_bytes, now_us);
                follower.is_ready = follower.in_flight.front().is_none_or(|oldest| oldest.bytes != 0)
                    && raft.has_bulk(follower.replica, follower.in_flight.len());
                if !is_lost && (follower.is_ready || !follower.in_flight.is_empty()) {
                    return true;
                }
            }
            raft.end_bulk(follower.replica, is_lost);
            if raft.has_ready() {
                run_queue.push(follower.group);
            }
            false
        });
        if self.followers.is_empty() {
            // The link may stay for the frames that the connection has taken. Nobody needs the other frames,
            // and a later follower must not count as lost because of an earlier break.
            self.built_bytes -= std::mem::take(&mut self.output).len();
            self.is_broken = false;
        }
        let factor = 1 + (self.round_trip_us.unwrap_or(0) / WINDOW_GROWTH_US) as usize;
        let window = smallest_window(limits).saturating_mul(factor).min(largest_window(limits));
        let in_flight: usize =
            self.followers.iter().flat_map(|f| &f.in_flight).map(|append| append.bytes).sum();
        // A frame that nobody waits for any longer still takes memory until it is sent.
        let used = in_flight.max(self.built_bytes - self.sent_bytes);
        self.room = window.saturating_sub(used);
    }

    /// The position of the follower that gets the next message, if the window has room.
    fn next_ready(&self) -> Option<usize> {
        (self.room != 0).then(|| self.followers.iter().position(|follower| follower.is_ready))?
    }

    /// Builds one message for the first follower that is ready, which then goes to the back.
    fn build_next(&mut self, groups: &mut Groups, run_queue: &mut RunQueue, now_us: u64) {
        let Some(mut follower) = self.next_ready().and_then(|at| self.followers.remove(at)) else { return };
        let Some(group) = groups.get_mut(follower.group) else { return };
        let Some((append, last_index)) = group.raft_mut().next_bulk(follower.replica) else {
            group.raft_mut().end_bulk(follower.replica, true);
            return run_queue.push(follower.group);
        };
        let before = self.output.len();
        put_raft_frame(&mut self.output, group.id(), group.incarnation(), |out| append.encode(out));
        let bytes = self.output.len() - before;
        self.built_bytes += bytes;
        self.room = self.room.saturating_sub(bytes);
        follower.in_flight.push_back(Append { last_index, bytes, end: self.built_bytes, built_us: now_us });
        follower.progress = group.raft().bulk_progress(follower.replica).unwrap_or(follower.progress);
        follower.is_ready = group.raft().has_bulk(follower.replica, follower.in_flight.len());
        self.followers.push_back(follower);
    }
}

impl Follower {
    /// Forgets the appends that are acknowledged or rejected.
    fn follow(&mut self, progress: BulkProgress, round_trip_us: &mut Option<u64>, now_us: u64) {
        while let Some(append) =
            self.in_flight.pop_front_if(|oldest| oldest.last_index <= progress.match_index)
        {
            self.waits_since_us = now_us;
            if append.bytes != 0 {
                let took_us = now_us.saturating_sub(append.built_us);
                *round_trip_us = Some(round_trip_us.unwrap_or(took_us).min(took_us));
            }
        }
        let before = std::mem::replace(&mut self.progress, progress);
        // In both cases Raft starts again from what the follower is known to have.
        if progress.next_index < before.next_index || progress.is_probing != before.is_probing {
            self.in_flight.clear();
        }
    }

    fn has_timed_out(&mut self, sent_bytes: usize, now_us: u64) -> bool {
        // A slow link loses nothing, and one that stands still is closed. So the time counts only once a frame has left.
        let Some(oldest) = self.in_flight.front().filter(|oldest| oldest.end <= sent_bytes) else {
            self.waits_since_us = now_us;
            return false;
        };
        self.waits_since_us + TIMEOUT_US + ((oldest.bytes / SLOWEST_BYTES_PER_US) as u64) < now_us
    }
}

impl Rounds {
    /// Frees the windows of what is acknowledged or lost, and fills them again. The turn has started at `started`.
    #[inline]
    pub(crate) fn build_bulk(&mut self, cx: &mut Context, clock: &dyn Clock, started: Now) {
        if !self.bulk.is_empty() {
            self.bulk.turn(cx, clock, started);
        }
    }
}
