//! A worker tells all nodes how large and how busy the partitions are that it leads: [`FrameKind::Usage`], from level 10 on.
//!
//! | size | field |
//! | --- | --- |
//! | 1 | the number of splits that the worker has followed |
//! | 2, 1 | the worker, and whether it is busy |
//! | 4 + n | the node |
//! | 2, 8, 4 each | partition, bytes, commands a second |
//!
//! [Budgets](crate::budget) follow the bytes, and leaders the commands. No guarantee depends on either being current.

use crate::frame::{self, FrameKind, Reader, WireError};
use ringfort_ring::{NodeId, PartitionId};

/// The use of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionUsage {
    /// Logical bytes.
    pub bytes: u64,
    /// The leader's recent reads and writes.
    pub commands_per_s: u32,
}

/// What one worker reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The number of splits that led to these partitions.
    pub splits: u8,
    /// The worker's node.
    pub node: NodeId,
    /// The worker's number.
    pub worker: u16,
    /// Whether the worker has had little time to spare for a minute.
    pub is_busy: bool,
    /// The partitions that it leads.
    pub partitions: Vec<(PartitionId, PartitionUsage)>,
}

impl Usage {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::Usage, |out| {
            out.push(self.splits);
            out.extend(self.worker.to_le_bytes());
            out.push(self.is_busy.into());
            frame::put_bytes(out, self.node.0.as_bytes());
            for (partition, usage) in &self.partitions {
                out.extend(partition.0.to_le_bytes());
                out.extend(usage.bytes.to_le_bytes());
                out.extend(usage.commands_per_s.to_le_bytes());
            }
        });
    }

    /// Reads the frame's body.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "use of partitions");
        let (splits, worker, is_busy) = (r.u8()?, r.u16()?, r.u8()? != 0);
        let node = NodeId(str::from_utf8(r.bytes()?).map_err(|_| r.malformed())?.to_owned());
        let mut partitions = Vec::new();
        while !r.is_empty() {
            partitions
                .push((PartitionId(r.u16()?), PartitionUsage { bytes: r.u64()?, commands_per_s: r.u32()? }));
        }
        Ok(Self { splits, node, worker, is_busy, partitions })
    }
}
