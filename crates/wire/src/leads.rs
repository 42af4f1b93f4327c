//! A worker announces the partitions that it leads: [`FrameKind::Leads`].
//!
//! | size | field |
//! | --- | --- |
//! | 2, 2 | the worker, with the number of splits that it has followed in the top three bits, and its node's number of workers |
//! | 4 + n | the node |
//! | 2, 4, 8 each | partition, incarnation, term; by rising partition |
//!
//! The list is complete: a worker does not lead any of its partitions that is missing. So each frame repairs the effect
//! of a lost or late one. It is only a routing hint, and no guarantee depends on it.

use crate::codec::{Field as _, fields};
use crate::frame::{self, FrameKind, Reader, WireError};
use crate::map::split::{splits_of, with_splits, without_splits};
use ringfort_ring::{NodeId, PartitionId};

/// Identifies one leader's period of leading a partition. A later one compares greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderTerm {
    /// The group's incarnation. Raft terms start again in each.
    pub incarnation: u32,
    /// Raft's term.
    pub term: u64,
}

fields!(LeaderTerm { incarnation, term });

/// What one worker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leads {
    /// The worker's node.
    pub node: NodeId,
    /// The worker's number.
    pub worker: u16,
    /// The node's number of workers.
    pub workers: u16,
    /// The partitions that the worker leads and in which it has applied an entry of its own term, in ascending order.
    pub leader_terms: Vec<(PartitionId, LeaderTerm)>,
}

fields!(Leads { worker, workers, node; ..leader_terms });

impl Leads {
    /// Appends the frame of a worker whose partitions are those after so many splits.
    pub fn encode(&self, splits: u8, out: &mut Vec<u8>) {
        let marked = Self { worker: with_splits(self.worker, splits), ..self.clone() };
        frame::put(out, FrameKind::Leads, |out| marked.put(out));
    }

    /// The number of splits that a frame's body names.
    pub fn splits(body: &[u8]) -> u8 {
        body.first_chunk().map_or(0, |worker| splits_of(u16::from_le_bytes(*worker)))
    }

    /// Reads the frame's body.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "list of led partitions");
        let mut leads = Self::get(&mut r)?;
        leads.worker = without_splits(leads.worker);
        let is_valid = leads.worker < leads.workers && leads.leader_terms.is_sorted_by(|a, b| a.0 < b.0);
        if is_valid { Ok(leads) } else { Err(r.malformed()) }
    }

    /// Each partition below `count` that belongs to this worker, with its leader term if the worker leads it.
    pub fn partitions(&self, count: u16) -> impl Iterator<Item = (u16, Option<LeaderTerm>)> {
        (self.worker..count).step_by(self.workers.max(1).into()).map(|p| {
            let found = self.leader_terms.binary_search_by_key(&p, |(partition, _)| partition.0);
            (p, found.ok().map(|at| self.leader_terms[at].1))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leads_come_back_as_they_were_and_impossible_ones_are_refused() {
        let again = |leads: &Leads| {
            let mut bytes = Vec::new();
            leads.encode(0, &mut bytes);
            Leads::decode(&bytes[frame::FRAME_HEADER_BYTES..])
        };
        let led = (PartitionId(3), LeaderTerm { incarnation: 2, term: 7 });
        let leads = Leads { node: NodeId("n1".into()), worker: 1, workers: 2, leader_terms: vec![led] };
        assert_eq!(again(&leads).as_ref(), Ok(&leads));
        assert_eq!(leads.partitions(4).collect::<Vec<_>>(), [(1, None), (3, Some(led.1))]);
        assert!(again(&Leads { workers: 0, ..leads.clone() }).is_err());
        assert!(again(&Leads { leader_terms: vec![led, led], ..leads }).is_err());
    }
}
