//! Sends the steps of distributed transactions.
//!
//! Only `Hold` is a write of its lane's session, because it must be applied at most once. Every other step may be repeated,
//! and is [urgent](crate::lane::Lane::push_urgent_read): the writes that fill the session's window and the link's credit may
//! be waiting for that very step.

use super::{Origin, Upstream, flight_key};
use crate::lane::{Call, ReadOrder, What};
use crate::transaction::StepOrigin;
use ringfort_resp::Command;
use ringfort_ring::PartitionId;
use ringfort_session::link::LinkId;

impl Upstream {
    /// Queues an encoded step, even if its lane is full.
    pub(crate) fn submit_step(&mut self, origin: StepOrigin, body: Vec<u8>) {
        let (p, deadline_us) = (origin.partition.0, self.now_us + self.deadline_us);
        let count = usize::from(self.partition_count());
        let Some(partition) = self.partitions[..count].get_mut(usize::from(p)) else { return };
        let call = Call { origin: Origin::Step(origin), deadline_us, body };
        if origin.step == Command::Hold {
            partition.holds_until_us = deadline_us;
            // The transaction's client sends nothing that must follow the `Hold`, so any write may overtake it.
            partition.lane.push_client_write(call, false);
        } else {
            partition.lane.push_urgent_read(call, ReadOrder::default());
        }
        self.calls += 1;
        self.make_ready(p);
    }

    /// The `Try` that a request on a link is, if it still needs its answer.
    pub(crate) fn try_of(&self, link: LinkId, request: u64) -> Option<StepOrigin> {
        let flight = self.flights.get(flight_key(request)).filter(|flight| flight.link == link)?;
        let What::Read(key) = flight.what else { return None };
        match self.partitions[usize::from(flight.lane)].lane.reader(key)? {
            Origin::Step(origin) if origin.step == Command::Try => Some(*origin),
            _ => None,
        }
    }

    /// The partition of a request on a link, if a later `Hold` would have to wait for it.
    pub(crate) fn lane_of_write(&self, link: LinkId, request: u64) -> Option<PartitionId> {
        let flight = self.flights.get(flight_key(request)).filter(|flight| flight.link == link)?;
        matches!(flight.what, What::Write { .. } | What::Skip { .. }).then_some(PartitionId(flight.lane))
    }

    /// Whether a partition's lane has a link to its leader, and gets its answers.
    pub(crate) fn is_reachable(&self, PartitionId(p): PartitionId) -> bool {
        let partition = &self.partitions[usize::from(p)];
        partition.lane.reaches_leader()
            && partition.leader.is_some_and(|node| self.up_link(p, node).is_some())
    }

    /// Whether a `Hold` may be waiting in a partition's lane, and is not just about to leave.
    pub(crate) fn is_backed_up(&self, PartitionId(p): PartitionId) -> bool {
        let partition = &self.partitions[usize::from(p)];
        !partition.is_ready && partition.lane.is_backed_up()
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Limits;
    use ringfort_wire::hello::Channel;
    use ringfort_wire::{Reply, Request, RequestKind, Status, frame};

    const LINK: LinkId = LinkId { node: 0, worker: 0 };

    /// The ids and kinds of the requests that leave now.
    fn send(upstream: &mut Upstream) -> Vec<(u64, RequestKind)> {
        upstream.send(&mut Vec::new());
        let (output, mut requests) = (core::mem::take(upstream.link_output(LINK).unwrap()), Vec::new());
        let mut rest = &output[..];
        while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
            let request = Request::decode(frame.body).unwrap();
            requests.push((request.id, request.kind));
            rest = &rest[frame.consumed..];
        }
        requests
    }

    #[test]
    fn a_hold_is_sent_again_although_a_read_that_waits_for_it_has_taken_the_credit() {
        let mut upstream = Upstream::new(1, 5_000_000);
        upstream.set_limits(Limits { credit_bytes: 1, ..Limits::default() });
        upstream.update_map(crate::testing::map(1, 16));
        upstream.link_up(LINK, 1);
        upstream.partitions[0].lane.opened(1);
        upstream
            .submit_step(StepOrigin { attempt: 1, partition: PartitionId(0), step: Command::Hold }, vec![0]);
        let [(hold, RequestKind::Write)] = send(&mut upstream)[..] else { panic!("the hold has not left") };
        let read = Call { origin: Origin::Abandoned, deadline_us: 5_000_000, body: vec![0] };
        upstream.partitions[0].lane.push_read(read, ReadOrder::default());

        upstream.handle_reply(LINK, &Reply { id: hold, status: Status::Retry });
        upstream.set_now(100_000);
        let kinds: Vec<_> = send(&mut upstream).into_iter().map(|(_, kind)| kind).collect();
        assert_eq!(kinds, [RequestKind::Read, RequestKind::Write]);
        upstream.check_invariants();
    }
}
