//! Shows where the keys of each implied tag are. Does no I/O.

use ringfort_ring::{ImpliedTags, NodeId, PartitionCount, PartitionId};
use serde::Serialize;

use super::merge::PartitionStatus;
use crate::terminal::output::{bytes, counted};

/// A smaller partition is not worth a line, however empty the others are.
const LARGE_BYTES_MIN: u64 = 1 << 20;

/// One prefix of `implied_tags`, or the empty one that stands for `sharded = false`.
#[derive(Debug, Serialize)]
pub struct ImpliedTagStatus {
    /// The prefix.
    pub prefix: String,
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

/// The label of the [`sentences`].
pub(super) fn label(tags: &[ImpliedTagStatus]) -> &'static str {
    if tags.iter().any(|tag| tag.prefix.is_empty()) { "unsharded" } else { "implied tags" }
}

/// One line for all prefixes, and one for each whose partition is far above the mean size. The nodes do not count a
/// prefix's own keys, so any other size would mostly be that of other keys.
pub(super) fn sentences(tags: &[ImpliedTagStatus], mean_bytes: u64) -> Vec<String> {
    if let Some(tag) = tags.iter().find(|tag| tag.prefix.is_empty()) {
        let leader = tag.leader.as_ref().map_or("no node", |leader| leader.0.as_str());
        return vec![format!("databases 0 to 15 are in partition {}, which {leader} leads", tag.partition.0)];
    }
    let all = tags.iter().map(|tag| format!("{:?}", tag.prefix)).reduce(|all, next| format!("{all}, {next}"));
    let large =
        tags.iter().filter(|tag| tag.partition_bytes > mean_bytes.saturating_mul(2).max(LARGE_BYTES_MIN));
    let large = large.filter_map(|tag| {
        Some(format!(
            "{:?} is in partition {}, which has {} and {} on {}",
            tag.prefix,
            tag.partition.0,
            counted(tag.partition_keys, "key", "keys"),
            bytes(tag.partition_bytes),
            tag.leader.as_ref()?
        ))
    });
    all.into_iter().chain(large).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_partition_gets_a_line_of_its_own() {
        let tags = [("a:", 100), ("b:", 3 << 20)].map(|(prefix, partition_bytes)| ImpliedTagStatus {
            prefix: prefix.to_owned(),
            slot: 0,
            partition: PartitionId(4),
            leader: Some(NodeId("n1".to_owned())),
            partition_keys: 1,
            partition_bytes,
        });
        assert_eq!(sentences(&tags, 2 << 20), [r#""a:", "b:""#]);
        assert_eq!(
            sentences(&tags, 10)[1..],
            [r#""b:" is in partition 4, which has 1 key and 3.0 MiB on n1"#]
        );
    }
}
