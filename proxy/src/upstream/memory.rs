//! What lanes and links do when clients have no room for replies: they give reads back, and delay large replies.

use super::{Origin, Upstream, flight_key};
use crate::lane::{Call, What};
use ringfort_session::link::LinkId;
use ringfort_wire::{FrameKind, frame};

/// A read that is in no lane and no bundle.
#[derive(Debug)]
pub(crate) struct WithdrawnRead {
    pub(crate) partition: u16,
    pub(crate) origin: Origin,
    pub(crate) body: Vec<u8>,
}

impl WithdrawnRead {
    fn of(partition: u16, Call { origin, body, .. }: Call<Origin>) -> Self {
        Self { partition, origin, body }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of::<Self>() + self.body.capacity()
    }
}

impl Upstream {
    /// Whether some parts of the large reply to this request have arrived already.
    pub(crate) fn has_parts_of(&mut self, link: LinkId, request: u64) -> bool {
        self.link_mut(link).and_then(|link| link.large.as_ref()).is_some_and(|large| large.id() == request)
    }

    /// Takes the read with this request id out of its lane, if `is_taken` accepts it.
    pub(crate) fn withdraw_answered(
        &mut self,
        link: LinkId,
        request: u64,
        is_taken: impl FnOnce(Origin) -> bool,
    ) -> Option<WithdrawnRead> {
        let flight = self.flights.get(flight_key(request)).filter(|flight| flight.link == link)?;
        let What::Read(key) = flight.what else { return None };
        let call =
            self.partitions[usize::from(flight.lane)].lane.withdraw_sent(key, |origin| is_taken(*origin))?;
        self.calls -= 1;
        Some(WithdrawnRead::of(flight.lane, call))
    }

    /// Takes the unsent reads that `is_taken` accepts out of all lanes.
    pub(crate) fn withdraw_queued(&mut self, is_taken: impl Fn(Origin) -> bool) -> Vec<WithdrawnRead> {
        let mut reads = Vec::new();
        for (p, partition) in (0..).zip(&mut self.partitions) {
            let calls = partition.lane.withdraw_queued(|origin| is_taken(*origin));
            reads.extend(calls.into_iter().map(|call| WithdrawnRead::of(p, call)));
        }
        self.calls -= reads.len();
        // The lanes may have room for blocked clients now.
        reads.iter().for_each(|read| self.make_ready(read.partition));
        reads
    }

    /// Bytes by which the lanes exceed their limit. Each client may add one command of any size to a full lane.
    pub(crate) fn excess_bytes(&self) -> usize {
        self.partitions.iter().map(|partition| partition.lane.excess_bytes()).sum()
    }

    /// Sets whether the parts of large replies stay unacknowledged. A node then sends only small replies, and reports
    /// that it is working on the others.
    pub(crate) fn delay_large_replies(&mut self, is_delaying: bool) {
        if core::mem::replace(&mut self.delays_large_replies, is_delaying) && !is_delaying {
            for link in self.nodes.iter_mut().flat_map(|node| &mut node.links) {
                for _ in 0..core::mem::take(&mut link.unacknowledged_parts) {
                    frame::put(&mut link.output, FrameKind::PartTaken, |_| ());
                }
            }
        }
    }
}
