//! Derives the cluster's time from the wall clocks of several nodes, so that a minority of wrong clocks changes nothing.
//!
//! A node's own clock counts, and those of the keepers, which it reads with its pulses. It keeps the cluster's time as an
//! [offset](ringfort_wire::frame::clock) from its boot clock, and moves that only as far as a majority of these clocks is
//! certainly ahead or behind. So a wall clock that jumps has no effect even for a moment, and a node that hears too few
//! others keeps the time that it has. With all readings, the result is their median.
//!
//! A node that starts has no time to keep. It takes that of a majority that agrees, or of a node that has heard one.
//! Failing both it must guess, and the [`Trust`] of its time tells its replicas what they may do.

use crate::clock::{ClusterTime, Now, Trust};
use core::ops::RangeInclusive;
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_ring::NodeId;
use ringfort_wire::frame::clock::{ClockReply, offset_ms};

/// A clock that differs from the cluster's time by more is wrong. It is right again within half of this.
const WRONG_MS: u64 = 500;
/// How long a clock must differ before it counts as wrong. When all clocks jump together, the readings take less to show that.
const WRONG_AFTER_US: u64 = 1_000_000;
/// Age at which a reading is dropped. Otherwise the past error of one clock could join the present error of another.
const READING_US_MAX: u64 = 2_500_000;
/// How long a starting node waits for further clocks while those that it has read are no majority that agrees.
const GUESS_AFTER_US: u64 = 2_000_000;
/// How long it waits if it has read none. Partitions with one copy are not served meanwhile.
const ALONE_AFTER_US: u64 = 10_000_000;

/// What a node knows about the time, and about its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStatus {
    /// The cluster's time.
    pub time: ClusterTime,
    /// How far the node's wall clock is ahead of it. Negative if it is behind.
    pub error_ms: i64,
    /// Whether that is so much, and for so long, that other nodes should lead.
    pub is_wrong: bool,
}

/// The readings of the other nodes' clocks, and the time that follows from them. A node's first worker has the only one in use.
#[derive(Debug)]
pub(super) struct ClusterClock {
    status: ClockStatus,
    readings: OrderedMap<NodeId, Reading>,
    /// The boot clock at the first update.
    started_us: Option<u64>,
    /// When the node's own clock was last seen to be right.
    right_at_us: Option<u64>,
}

#[derive(Debug)]
struct Reading {
    asked_us: u64,
    /// The offsets that the node's wall clock can have.
    wall: RangeInclusive<i64>,
    /// The offsets that the majority's time can have, if the answering node knows that time.
    agreed: Option<RangeInclusive<i64>>,
}

impl ClusterClock {
    pub(super) fn new(time: ClusterTime) -> Self {
        let status = ClockStatus { time, error_ms: 0, is_wrong: false };
        Self { status, readings: OrderedMap::new(), started_us: None, right_at_us: None }
    }

    /// Whether the time is not in doubt, and the node's own clock is still near it.
    pub(super) fn is_steady(&self, now: Now) -> bool {
        !self.is_in_doubt() && now.wall_ms.abs_diff(self.status.time.ms(now)) <= WRONG_MS / 2
    }

    /// Whether the other clocks should be read more often than usual, because the time is in doubt.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.status.time.trust != Trust::Agreed || self.status.error_ms.unsigned_abs() > WRONG_MS / 2
    }

    /// Records the reply of another member.
    pub(super) fn handle_reply(&mut self, reply: ClockReply, now: Now) {
        let Some(wall) = reply.offsets(reply.wall_ms, now.boot_us) else { return };
        let agreed = reply.agreed_ms.and_then(|time_ms| reply.offsets(time_ms, now.boot_us));
        self.readings.insert(reply.node, Reading { asked_us: reply.asked_us, wall, agreed });
    }

    /// Follows the readings and the node's own clock. `others` are the other members, and `logged_ms` gives the latest
    /// time in this node's logs.
    pub(super) fn update(
        &mut self,
        others: &[&NodeId],
        logged_ms: impl FnOnce() -> u64,
        now: Now,
    ) -> ClockStatus {
        let members = OrderedSet::from_iter(others.iter().copied());
        self.readings.retain(|node, reading| {
            members.contains(node) && now.boot_us.saturating_sub(reading.asked_us) <= READING_US_MAX
        });
        let waited_us = now.boot_us.saturating_sub(*self.started_us.get_or_insert(now.boot_us));
        let (before, own) = (self.status.time, offset_ms(now.wall_ms, now.boot_us));
        self.status.time = if others.is_empty() {
            ClusterTime::own(Trust::Agreed)
        } else if let Some(offset_ms) = self.agreed_offset(own, others.len() + 1) {
            ClusterTime { offset_ms: Some(offset_ms), trust: Trust::Agreed }
        } else if self.readings.is_empty() {
            let is_alone = before.trust == Trust::Unknown && waited_us >= ALONE_AFTER_US;
            if is_alone { ClusterTime::own(Trust::Alone) } else { before }
        } else if waited_us >= GUESS_AFTER_US || self.readings.len() == others.len() {
            let offset_ms = self.guess(own, offset_ms(logged_ms(), now.boot_us));
            ClusterTime { offset_ms: Some(offset_ms), trust: Trust::Guessed }
        } else {
            before
        };
        self.judge_own_clock(now);
        self.status
    }

    /// The offset of the majority's time; `None` if this node has yet to learn it.
    fn agreed_offset(&self, own: i64, members: usize) -> Option<i64> {
        let bounds = self.majority_bounds(own, members);
        let offset = if self.status.time.trust == Trust::Agreed {
            self.status.time.offset_ms.unwrap_or(own)
        } else if bounds.is_some_and(|(low, high)| low.abs_diff(high) <= WRONG_MS) {
            own
        } else {
            let agreed = self.readings.values().find_map(|reading| reading.agreed.as_ref())?;
            own.clamp(*agreed.start(), *agreed.end())
        };
        Some(bounds.map_or(offset, |(low, high)| offset.clamp(low, high)))
    }

    /// The highest offset that a majority of the clocks has certainly reached, and the lowest that a majority has certainly
    /// not passed; `None` without the readings of a majority. Two majorities share a clock, so the first is not above the second.
    fn majority_bounds(&self, own: i64, members: usize) -> Option<(i64, i64)> {
        let lows = self.sorted(own, RangeInclusive::start);
        let highs = self.sorted(own, RangeInclusive::end);
        Some((*lows.iter().nth_back(members / 2)?, *highs.get(members / 2)?))
    }

    /// Chooses the earliest clock, because a time that is ahead deletes keys for good. A clock that is behind what the node
    /// has logged is passed over, unless all are.
    fn guess(&self, own: i64, logged: i64) -> i64 {
        let clocks = self.sorted(own, RangeInclusive::start);
        let possible = clocks.iter().find(|offset| offset.saturating_add_unsigned(WRONG_MS) >= logged);
        possible.or_else(|| clocks.first()).copied().unwrap_or(own)
    }

    /// One bound of each clock's offset, in ascending order.
    fn sorted(&self, own: i64, bound: fn(&RangeInclusive<i64>) -> &i64) -> Vec<i64> {
        let mut offsets: Vec<i64> =
            self.readings.values().map(|reading| *bound(&reading.wall)).chain([own]).collect();
        sort::by(&mut offsets, Ord::cmp);
        offsets
    }

    fn judge_own_clock(&mut self, now: Now) {
        let status = &mut self.status;
        status.error_ms = now.wall_ms.wrapping_sub(status.time.ms(now)).cast_signed();
        let error_ms_max = if status.is_wrong { WRONG_MS / 2 } else { WRONG_MS };
        let is_right = status.error_ms.unsigned_abs() <= error_ms_max;
        if is_right && status.time.trust >= Trust::Guessed {
            self.right_at_us = Some(now.boot_us);
        }
        status.is_wrong = !is_right && self.right_at_us.is_none_or(|us| now.boot_us >= us + WRONG_AFTER_US);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;
    const START_MS: u64 = 1_700_000_000_000;

    /// A node of a cluster. Its boot clock is the true time since `START_MS`.
    struct Node {
        clock: ClusterClock,
        others: Vec<NodeId>,
        now_us: u64,
        logged_ms: u64,
    }

    impl Node {
        fn of(members: usize) -> Self {
            let others = (1..members).map(|n| NodeId(format!("n{n}"))).collect();
            Self {
                clock: ClusterClock::new(ClusterTime::own(Trust::Unknown)),
                others,
                now_us: 0,
                logged_ms: 0,
            }
        }

        fn now(&self, error_ms: i64) -> Now {
            let wall_ms = (START_MS + self.now_us / 1000).saturating_add_signed(error_ms);
            Now { boot_us: self.now_us, wall_ms }
        }

        fn hear(&mut self, other: usize, error_ms: i64, agreed_error_ms: Option<i64>) {
            let reply = ClockReply {
                asked_us: self.now_us,
                wall_ms: self.now(error_ms).wall_ms,
                agreed_ms: agreed_error_ms.map(|error_ms| self.now(error_ms).wall_ms),
                node: self.others[other].clone(),
            };
            self.clock.handle_reply(reply, self.now(0));
        }

        /// Lets `ms` pass and reads clocks with the given errors. Returns the error of the cluster's time, and its trust.
        fn after(&mut self, ms: u64, own_ms: i64, others_ms: &[i64]) -> (i64, Trust) {
            self.now_us += ms * 1000;
            others_ms.iter().enumerate().for_each(|(other, error_ms)| self.hear(other, *error_ms, None));
            let (now, others) = (self.now(own_ms), Vec::from_iter(&self.others));
            let time = self.clock.update(&others, || self.logged_ms, now).time;
            (time.ms(now).cast_signed() - self.now(0).wall_ms.cast_signed(), time.trust)
        }
    }

    #[test]
    fn a_minority_of_wrong_clocks_moves_nothing() {
        for wrong in [DAY, -DAY, 300] {
            let mut node = Node::of(3);
            assert_eq!(node.after(0, wrong, &[0, 0]), (0, Trust::Agreed), "from the start");
            assert_eq!(node.after(100, 0, &[wrong, 0]), (0, Trust::Agreed));
            assert_eq!(node.after(3_000, wrong, &[0]), (0, Trust::Agreed), "with a node down");
            assert_eq!(node.after(3_000, wrong, &[]), (0, Trust::Agreed), "cut off");
            let mut node = Node::of(5);
            assert_eq!(node.after(0, 0, &[0, 0]), (0, Trust::Agreed));
            assert_eq!(
                node.after(100, wrong, &[wrong, 0]),
                (0, Trust::Agreed),
                "two of three that are heard"
            );
        }
    }

    #[test]
    fn the_time_follows_a_majority_in_both_directions() {
        let mut node = Node::of(3);
        assert_eq!(node.after(0, 0, &[DAY, DAY]).0, DAY);
        assert_eq!(node.after(100, 0, &[0, DAY]).0, 0);
        assert_eq!(Node::of(1).after(0, DAY, &[]), (DAY, Trust::Agreed));
    }

    #[test]
    fn an_old_error_does_not_join_a_new_one() {
        let mut node = Node::of(3);
        node.after(0, 0, &[DAY, 0]);
        assert_eq!(node.after(3_000, DAY, &[]).0, 0);
    }

    #[test]
    fn a_starting_node_takes_the_time_that_another_has_kept() {
        let mut node = Node::of(3);
        assert_eq!(node.after(0, DAY, &[0]).1, Trust::Unknown);
        node.hear(0, 0, Some(0));
        assert_eq!(node.after(10, DAY, &[]), (0, Trust::Agreed));
        assert!(node.clock.status.is_wrong, "it must get no leaders meanwhile");
    }

    #[test]
    fn without_a_majority_the_earliest_possible_clock_is_guessed() {
        let mut node = Node::of(3);
        node.after(0, DAY, &[]);
        assert_eq!(node.after(9_999, DAY, &[]).1, Trust::Unknown);
        assert_eq!(node.after(1, DAY, &[]), (DAY, Trust::Alone));
        assert_eq!(node.after(100, DAY, &[0]), (0, Trust::Guessed));
        node.logged_ms = START_MS;
        assert_eq!(node.after(100, -DAY, &[0]), (0, Trust::Guessed));
        assert_eq!(Node::of(2).after(0, 0, &[DAY]), (0, Trust::Guessed), "there is nobody to wait for");
    }

    #[test]
    fn a_clock_is_wrong_after_a_second_and_right_again_when_it_is_clearly_near() {
        let mut node = Node::of(3);
        let steps = [(0, 0), (900, DAY), (100, DAY), (100, 400), (100, 200), (2_000, -400), (2_000, -600)];
        let verdicts = steps.map(|(ms, error_ms)| {
            node.after(ms, error_ms, &[0, 0]);
            assert_eq!(node.clock.status.error_ms, error_ms);
            node.clock.status.is_wrong
        });
        assert_eq!(verdicts, [false, false, true, true, false, false, true]);
    }
}
