//! Requests that overtake everything else in a lane, because the other requests may be waiting for them: SCRIPT KILL, and the
//! steps that end the holds of a transaction.
//!
//! Urgent requests may be repeated freely and need no session, so the lane keeps them with its reads, even those that are logged.

use super::{Call, Lane, Outgoing, Read, ReadOrder, URGENT, What};
use ringfort_wire::RequestKind;
use ringfort_wire::distributed::step_of;

impl<O> Lane<O> {
    /// Queues a request ahead of all ordinary ones, unless it must first see a write of its client.
    pub(crate) fn push_urgent_read(&mut self, call: Call<O>, order: ReadOrder) {
        if self.last_open(order.after).is_some() {
            return self.push_read(call, order);
        }
        self.queued_bytes += call.body.len();
        let position = self.reads.partition_point(|read| read.number == URGENT);
        self.reads.insert(position, Read { call, number: URGENT, after: 0, connection: 0, is_lone: false });
    }

    /// Whether an urgent request is queued. It must then be sent with [`Self::next_urgent`] before any other.
    #[inline]
    pub(crate) fn has_urgent(&self) -> bool {
        self.reads.front().is_some_and(|read| read.number == URGENT)
    }

    /// Like [`Self::next_request`], for the oldest urgent request that has room. Urgent requests may arrive in any order.
    pub(crate) fn next_urgent(
        &mut self,
        now_us: u64,
        has_room: impl Fn(usize) -> bool,
    ) -> Option<Outgoing<'_>> {
        if self.is_probing() {
            return None;
        }
        let mut urgent = self.reads.iter().take_while(|read| read.number == URGENT);
        let position = urgent.position(|read| has_room(read.call.body.len()))?;
        let read = self.reads.remove(position)?;
        self.queued_bytes -= read.call.body.len();
        let is_logged = step_of(&read.call.body).is_some_and(|step| step.spec().is_write);
        let what = What::Read(self.reads_sent.insert(read));
        self.count_sent(now_us);
        let kind = if is_logged { RequestKind::Write } else { RequestKind::Read };
        Some(Outgoing { kind, ..self.outgoing(what) })
    }

    /// Like [`Self::next_request`], but leaves the reads.
    pub(crate) fn next_write(
        &mut self,
        now_us: u64,
        has_room: impl Fn(usize) -> bool,
    ) -> Option<Outgoing<'_>> {
        if self.is_probing() {
            return None;
        }
        let what = self.choose(now_us, &has_room, &|_| false)?;
        self.count_sent(now_us);
        Some(self.outgoing(what))
    }

    /// Ends a round in which the leader has `rejected` a request. The other urgent requests in flight stay there, and
    /// belong to the new round: the leader has queued them, and further copies would keep its queue full.
    pub(crate) fn restart_round_at_leader(&mut self, rejected: What) {
        if let What::Read(key) = rejected
            && let Some(read) = self.reads_sent.remove(key)
        {
            self.queue_again(read);
        }
        self.restart_round_from(URGENT + 1, true);
        self.in_flight = self.reads_sent.len();
        self.is_leader_busy = true;
    }

    /// Whether a write waits in the lane although its session is open, and so perhaps for the answers to others.
    pub(crate) fn is_backed_up(&self) -> bool {
        self.session.is_some() && (!self.waiting.is_empty() || self.cursor < self.sent.len())
    }

    /// Whether the lane's requests arrive at the leader, even if that has no room for them.
    pub(crate) fn reaches_leader(&self) -> bool {
        self.failures == 0 || self.is_leader_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Limits;
    use ringfort_wire::distributed::{AttemptId, Step};

    fn call(origin: u64, body: Vec<u8>) -> Call<u64> {
        Call { origin, deadline_us: origin, body }
    }

    /// Sends the next urgent request of at most 100 bytes, and returns its key and its kind.
    fn send(lane: &mut Lane<u64>) -> Option<(u64, RequestKind)> {
        let Outgoing { what, kind, session, seq, .. } = lane.next_urgent(0, |bytes| bytes <= 100)?;
        assert_eq!((session, seq), (0, 0));
        let What::Read(key) = what else { panic!("{what:?} has a seq") };
        Some((key, kind))
    }

    #[test]
    fn a_step_passes_a_full_window_and_queued_reads() {
        let mut lane = Lane::default();
        lane.set_limits(&Limits { write_window: 1, ..Limits::default() });
        lane.opened(1);
        (1..=2).for_each(|origin| _ = lane.push_write(call(origin, vec![0])));
        assert!(lane.next_request(0, |_| true).is_some() && lane.next_request(0, |_| true).is_none());
        lane.push_read(call(3, vec![0]), ReadOrder::default());
        let id = AttemptId::new(1, 1);
        for (step, expected) in [
            (Step::Release { id, number: 1 }, RequestKind::Write),
            (Step::KeepAlive { ids: vec![id] }, RequestKind::Read),
        ] {
            lane.push_urgent_read(call(4, step.encode()), ReadOrder::default());
            assert!(lane.has_urgent());
            let (key, kind) = send(&mut lane).unwrap();
            assert_eq!((kind, lane.reader(key)), (expected, Some(&4)));
        }
        assert!(!lane.has_urgent() && send(&mut lane).is_none());
        lane.check_invariants();
    }

    #[test]
    fn a_busy_leader_gets_no_second_copy_of_a_step_that_it_has_taken() {
        let mut lane = Lane::default();
        (1..=2).for_each(|origin| lane.push_urgent_read(call(origin, vec![0]), ReadOrder::default()));
        let [(taken, _), (rejected, _)] = [(); 2].map(|()| send(&mut lane).unwrap());
        lane.restart_round_at_leader(What::Read(rejected));
        assert!(lane.reaches_leader() && lane.silent_since_us().is_some());
        let (copy, _) = send(&mut lane).unwrap();
        assert_eq!([lane.reader(taken), lane.reader(copy)], [Some(&1), Some(&2)]);
        assert!(!lane.has_urgent());
        lane.restart_round(true);
        assert!(!lane.reaches_leader() && lane.reader(taken).is_none());
        lane.check_invariants();
    }

    #[test]
    fn a_small_step_passes_a_large_one_that_lacks_credit() {
        let mut lane = Lane::default();
        lane.push_urgent_read(call(1, vec![0; 101]), ReadOrder::default());
        lane.push_urgent_read(call(2, vec![0]), ReadOrder::default());
        let (key, _) = send(&mut lane).unwrap();
        assert_eq!(lane.reader(key), Some(&2));
        assert!(lane.has_urgent() && send(&mut lane).is_none());
        lane.check_invariants();
    }

    #[test]
    fn a_step_that_is_sent_again_stays_urgent_and_keeps_its_deadline() {
        let mut lane = Lane::default();
        (1..=3).for_each(|origin| lane.push_urgent_read(call(origin, vec![0]), ReadOrder::default()));
        let [(first, _), _] = [(); 2].map(|()| send(&mut lane).unwrap());
        // The third request takes the place of the first among those in flight.
        lane.settle_read(first);
        send(&mut lane);
        lane.restart_round(true);
        assert_eq!(lane.expire(2).not_executed.iter().map(|call| call.origin).collect::<Vec<_>>(), [2]);
        assert!(lane.has_urgent());
    }
}
