//! Shows where the keys of each implied tag are. Does no I/O.

use super::merge::PartitionStatus;
use crate::cli::terminal::output::{bytes, grouped};
use ringfort_ring::internal::ImpliedTags;
use ringfort_ring::{NodeId, PartitionCount, PartitionId};
use serde::Serialize;

/// One prefix of `implied_tags`.
#[derive(Debug, Serialize)]
pub(in crate::cli) struct ImpliedTagStatus {
    pub(in crate::cli) prefix: String,
    slot: u16,
    partition: PartitionId,
    leader: Option<NodeId>,
    /// The size of the whole partition; 0 without a leader.
    partition_keys: u64,
    partition_bytes: u64,
}

/// Finds the partition of each prefix.
pub(super) fn locate(
    tags: &ImpliedTags,
    count: PartitionCount,
    partitions: &[PartitionStatus],
) -> Vec<ImpliedTagStatus> {
    let located = tags.iter().filter_map(|(prefix, slot)| {
        let partition = partitions.get(usize::from(count.of(slot).0))?;
        Some(ImpliedTagStatus {
            prefix: prefix.to_owned(),
            slot: slot.0,
            partition: partition.id,
            leader: partition.leader.clone(),
            partition_keys: partition.keys,
            partition_bytes: partition.bytes,
        })
    });
    located.collect()
}

/// One line for each prefix.
pub(super) fn sentences(tags: &[ImpliedTagStatus]) -> Vec<String> {
    let sentence = |tag: &ImpliedTagStatus| {
        let state = tag.leader.as_ref().map_or_else(
            || "no leader".to_owned(),
            |leader| {
                format!("{} keys and {} on {leader}", grouped(tag.partition_keys), bytes(tag.partition_bytes))
            },
        );
        format!("{:?} is in partition {}, which has {state}", tag.prefix, tag.partition.0)
    };
    tags.iter().map(sentence).collect()
}
