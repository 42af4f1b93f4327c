//! Requests that overtake everything else in a lane, because the other requests may be waiting for them: SCRIPT KILL, and the
//! steps that end the holds of a transaction.
//!
//! They may be repeated freely and need no session, so the lane keeps them with its reads, even those that are logged.

use super::{Call, Lane, Outgoing, PROBE_FAILURES, Read, ReadOrder, URGENT, What};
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
        self.reads.insert(position, Read { call, number: URGENT, after: 0, connection: 0 });
    }

    /// Whether an urgent request is queued. It must then be sent with [`Self::next_urgent`] before any other.
    #[inline]
    pub(crate) fn has_urgent(&self) -> bool {
        self.reads.front().is_some_and(|read| read.number == URGENT)
    }

    /// Like [`Self::next_request`], for the oldest urgent request.
    pub(crate) fn next_urgent(
        &mut self,
        now_us: u64,
        has_room: impl Fn(usize) -> bool,
    ) -> Option<Outgoing<'_>> {
        if self.failures >= PROBE_FAILURES && self.in_flight > 0 {
            return None;
        }
        let read = self.reads.pop_front_if(|read| has_room(read.call.body.len()))?;
        self.queued_bytes -= read.call.body.len();
        let is_logged = step_of(&read.call.body).is_some_and(|step| step.spec().is_write);
        let what = What::Read(self.reads_sent.insert(read));
        self.count_sent(now_us);
        let kind = if is_logged { RequestKind::Write } else { RequestKind::Read };
        Some(Outgoing { kind, ..self.outgoing(what) })
    }
}
