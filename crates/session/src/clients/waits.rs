//! Works out where a slow command waited: in its lane, on the link, in its leader's queue, for the commit, or in execution.
//!
//! No request carries a time. A proxy knows when it last sent a command, which ends the time in the lane. A node's worker
//! reports a [`Timing`] whenever an entry, a read or a whole turn has taken half of the slow log's limit, right behind the
//! replies. The two are matched here by link, partition and time. Whatever the timings do not explain was spent on the link,
//! or on a node's own port in the queue.

use super::WorkerClients;
use super::slow_log::SlowEntry;
use crate::link::LinkId;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::working::{Subject, Timing};
use serde::Serialize;
use std::collections::VecDeque;

/// Number of timings that are kept for commands which are still unanswered.
const TIMINGS_MAX: usize = 256;
/// A timing that arrives later than this after a reply belongs to another turn, µs.
const FOLLOWS_WITHIN_US: u64 = 1000;
/// The shortest time that is ever reported, µs. Otherwise a limit of 0 would add a frame to every turn.
const REPORTED_US_MIN: u64 = 1000;

/// The worker of a node that executed a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// A worker of this node.
    Worker(usize),
    /// The other end of a link of this proxy's worker.
    Link(usize, LinkId),
}

/// The last timings that the process has received, each with its time of arrival in µs. The newest is first.
#[derive(Debug, Default)]
pub(super) struct Timings(VecDeque<(Source, u64, Timing)>);

/// The way of a slow command, and the timings that apply to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trace {
    source: Source,
    /// [`Subject::Turn`] for a read of several partitions.
    subject: Subject,
    /// When the command left for the leader that answered it, µs.
    sent_us: u64,
    /// The length of the long turns that ended while the command was in flight, µs.
    earlier_turns_us: u64,
    /// The length of the turn that answered the command, if it was long, µs.
    own_turn_us: Option<u64>,
    /// The timing of the command's partition.
    timing: Option<Timing>,
    /// Whether `timing` followed the reply. One that came earlier is the command's own only if the reply was large.
    is_final: bool,
}

/// The parts of a command's time, which add up to it.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Waits {
    lane_us: u64,
    link_us: u64,
    queue_us: u64,
    commit_us: u64,
    execution_us: u64,
}

impl Trace {
    /// Takes a timing that arrived before the reply. The newest must come first.
    fn add_earlier(&mut self, timing: Timing) {
        if timing.subject == Subject::Turn {
            self.earlier_turns_us += timing.total_us();
        } else if timing.subject == self.subject {
            self.timing.get_or_insert(timing);
        }
    }

    /// Takes a timing that followed the reply.
    fn add_later(&mut self, timing: Timing) {
        if timing.subject == Subject::Turn {
            self.own_turn_us.get_or_insert_with(|| timing.total_us());
        } else if timing.subject == self.subject && !self.is_final {
            (self.timing, self.is_final) = (Some(timing), true);
        }
    }

    /// Divides a command's time. A timing is that of the oldest request in an entry or a turn, so it may be too long for
    /// this one, which then has missed the first of the waiting.
    pub(super) fn waits(&self, entry: &SlowEntry) -> Waits {
        let in_flight_us = entry.answered_us.saturating_sub(self.sent_us).min(entry.us);
        let [queue_us, commit_us, execution_us] = match self.timing {
            Some(timing) => [timing.queue_us, timing.commit_us, timing.execution_us].map(u64::from),
            None => [0, 0, self.own_turn_us.unwrap_or(0)],
        };
        let mut left_us = in_flight_us;
        let [execution_us, commit_us, queue_us] = [execution_us, commit_us, queue_us + self.earlier_turns_us]
            .map(|us| {
                let us = us.min(left_us);
                left_us -= us;
                us
            });
        let (link_us, queue_us) = match self.source {
            Source::Link(..) => (left_us, queue_us),
            Source::Worker(_) => (0, queue_us + left_us),
        };
        Waits { lane_us: entry.us - in_flight_us, link_us, queue_us, commit_us, execution_us }
    }
}

impl WorkerClients {
    /// A number that changes whenever this worker adds to the slow log.
    #[inline]
    pub fn slow_mark(&self) -> u64 {
        self.me().slow_mark.load(Relaxed)
    }

    /// Records that the commands which this worker has logged since [`mark`](Self::slow_mark) were answered on `link`, to
    /// which they were sent at `sent_us`.
    #[cold]
    pub fn trace_on_link(&self, mark: u64, link: LinkId, subject: Subject, sent_us: u64) {
        self.trace(mark, Source::Link(self.worker, link), subject, sent_us);
    }

    /// Records that the command which this worker has logged since `mark` was executed on this node.
    pub(crate) fn trace_on_node(&self, mark: u64, slot: Slot, is_write: bool) {
        if mark == self.slow_mark() {
            return;
        }
        let Some(partitions) = self.clients.slow_log.lock().partitions else { return };
        let partition @ PartitionId(number) = partitions.of(slot);
        // A node has one more part than workers, for the clients that connect before it serves.
        let owner = usize::from(number) % (self.clients.workers.len() - 1).max(1);
        let subject = if is_write { Subject::Writes(partition) } else { Subject::Reads(partition) };
        self.trace(mark, Source::Worker(owner), subject, 0);
    }

    fn trace(&self, mark: u64, source: Source, subject: Subject, sent_us: u64) {
        let log = &mut *self.clients.slow_log.lock();
        let logged = log.entries.iter_mut().take_while(|entry| entry.id >= mark);
        for entry in logged.filter(|entry| entry.worker == self.worker) {
            let sent_us = sent_us.max(entry.answered_us.saturating_sub(entry.us));
            let (own_turn_us, timing) = (None, None);
            let mut trace =
                Trace { source, subject, sent_us, earlier_turns_us: 0, own_turn_us, timing, is_final: false };
            let earlier =
                log.timings.0.iter().filter(|(from, at_us, _)| *from == source && *at_us >= sent_us);
            earlier.for_each(|(_, _, timing)| trace.add_earlier(*timing));
            entry.trace = Some(trace);
        }
    }

    /// The time from which a node's worker reports a [`Timing`], µs.
    #[inline]
    pub fn timing_us_min(&self) -> u64 {
        u64::try_from(self.clients.limits.slow_us.load(Relaxed))
            .map_or(u64::MAX, |us| (us / 2).max(REPORTED_US_MIN))
    }

    /// Takes a timing that has just arrived on `link`.
    pub fn add_link_timing(&self, link: LinkId, timing: Timing) {
        self.add_timing(Source::Link(self.worker, link), self.now_us(), timing);
    }

    /// Takes a timing of this node's worker, from the turn that started at `started_us`.
    pub fn add_own_timing(&self, started_us: u64, timing: Timing) {
        self.add_timing(Source::Worker(self.worker), started_us, timing);
    }

    fn add_timing(&self, source: Source, at_us: u64, timing: Timing) {
        let mut log = self.clients.slow_log.lock();
        // Look no further than the entries that a worker can add in a second, however long the slow log is.
        let newest = log.entries.iter_mut().take(super::slow_log::ENTRIES_PER_SECOND as usize);
        let traces = newest
            .filter(|entry| at_us <= entry.answered_us + FOLLOWS_WITHIN_US)
            .flat_map(|entry| &mut entry.trace);
        traces.filter(|trace| trace.source == source).for_each(|trace| trace.add_later(timing));
        log.timings.0.push_front((source, at_us, timing));
        log.timings.0.truncate(TIMINGS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Clients;

    const LINK: LinkId = LinkId { node: 1, worker: 0 };
    const WRITES: Subject = Subject::Writes(PartitionId(3));

    /// Returns the waits, in ms, of a write that was decoded at 100 ms, sent at 110 ms and answered at 200 ms. Each timing
    /// has its time of arrival, and follows the reply if that is 200 ms or later.
    fn waits(timings: &[(u64, LinkId, Subject, [u64; 3])]) -> [u64; 5] {
        let worker = Clients::new(1, Default::default()).worker(0);
        let add = |is_later: bool| {
            for (at_ms, link, subject, ms) in timings.iter().filter(|(at_ms, ..)| (*at_ms >= 200) == is_later)
            {
                worker.set_now(at_ms * 1000);
                worker.add_link_timing(*link, Timing::new(*subject, ms.map(|ms| ms * 1000)));
            }
        };
        add(false);
        let (args, addr, name) = Default::default();
        worker.log_slow(|| SlowEntry {
            id: 0,
            unix_s: 0,
            us: 100_000,
            args,
            addr,
            name,
            worker: 0,
            answered_us: 200_000,
            trace: None,
        });
        worker.trace_on_link(0, LINK, WRITES, 110_000);
        add(true);
        let entry = &worker.all().slow_log().lock().newest(1)[0];
        let Waits { lane_us, link_us, queue_us, commit_us, execution_us } =
            entry.trace.as_ref().unwrap().waits(entry);
        [lane_us, link_us, queue_us, commit_us, execution_us].map(|us| us / 1000)
    }

    #[test]
    fn the_time_goes_where_the_timings_say_and_the_rest_to_the_link() {
        assert_eq!(waits(&[]), [10, 90, 0, 0, 0]);
        assert_eq!(
            waits(&[(150, LINK, WRITES, [0, 9, 0]), (200, LINK, WRITES, [5, 70, 10])]),
            [10, 5, 5, 70, 10]
        );
        assert_eq!(waits(&[(200, LINK, WRITES, [500, 70, 10])]), [10, 0, 10, 70, 10]);
        // The worker was busy with another command, and then with this one.
        assert_eq!(
            waits(&[(170, LINK, Subject::Turn, [0, 0, 60]), (200, LINK, Subject::Turn, [0, 0, 25])]),
            [10, 5, 60, 0, 25]
        );
    }

    #[test]
    fn timings_of_other_commands_are_ignored() {
        let others = [
            (105, LINK, WRITES, [0, 50, 0]),
            (200, LinkId { node: 2, worker: 0 }, WRITES, [0, 50, 0]),
            (200, LINK, Subject::Reads(PartitionId(3)), [50, 0, 0]),
            (200, LINK, Subject::Writes(PartitionId(4)), [0, 50, 0]),
            (210, LINK, WRITES, [0, 50, 0]),
        ];
        assert_eq!(waits(&others), [10, 90, 0, 0, 0]);
    }
}
