//! Describes recovered partitions and quarantined replicas. Does no I/O.

use ringfort_cluster::meta::partitions_named;
use ringfort_cluster::meta::recover::unreported;
use ringfort_ring::NodeId;
use ringfort_wire::map::MapGroup;
use serde::Serialize;

use crate::terminal::output::counted;

/// How a partition was restarted after a loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// The partition.
    pub partition: u16,
    /// When the partition restarted, in ms since 1970.
    pub at_ms: u64,
    /// The incarnation that the recovery has started.
    pub incarnation: u32,
    /// The node whose replica was the recovery source. `None` if no replica was left and the partition restarted empty.
    pub from: Option<NodeId>,
    /// Number of replicas that had reported where their logs end.
    pub heard: u16,
    /// Number of the reporting replicas that may have lost their last second of writes.
    pub suspects: u16,
    /// Number of replicas that the partition had.
    pub replicas: u16,
    /// Whether an operator accepted the loss.
    pub(crate) is_loss_accepted: bool,
}

/// A partition with quarantined replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Waiting {
    /// The partition.
    pub partition: u16,
    /// The nodes of the quarantined replicas.
    pub aside: Vec<NodeId>,
    /// The nodes whose replicas have not reported where their logs end. Nothing waits for them if the partition has a
    /// leader.
    pub(crate) unheard: Vec<NodeId>,
}

/// Returns the last recovery of each partition that had one.
pub fn recoveries(groups: &[MapGroup]) -> Vec<Recovery> {
    let of = |(partition, group): (u16, &MapGroup)| {
        let recovery = group.recovery.as_ref()?;
        Some(Recovery {
            partition,
            at_ms: recovery.at_ms,
            incarnation: group.incarnation,
            from: recovery.from.as_ref().map(|replica| replica.node.clone()),
            heard: recovery.heard,
            suspects: recovery.suspects,
            replicas: recovery.replicas,
            is_loss_accepted: recovery.is_loss_accepted,
        })
    };
    (0..).zip(groups).filter_map(of).collect()
}

/// Returns the partitions with quarantined replicas.
pub fn waiting(groups: &[MapGroup]) -> Vec<Waiting> {
    let all = (0..).zip(groups).filter(|(_, group)| !group.asides.is_empty());
    all.map(|(partition, group)| Waiting {
        partition,
        aside: group.asides.iter().filter_map(|aside| group.node_of(aside.replica)).cloned().collect(),
        unheard: unreported(group).map(|replica| replica.node.clone()).collect(),
    })
    .collect()
}

/// Describes the quarantined replicas. Partitions in the same situation share one sentence.
pub fn problems(waiting: &[Waiting]) -> Vec<String> {
    let names = |nodes: &[NodeId]| nodes.iter().map(|id| id.0.as_str()).collect::<Vec<_>>().join(", ");
    sentences_by_key(
        waiting,
        |w| (names(&w.aside), names(&w.unheard)),
        |w| w.partition,
        |(aside, unheard), partitions| {
            let wait = if unheard.is_empty() { String::new() } else { format!(" and wait for {unheard}") };
            format!(
                "replicas on {aside} are quarantined, because their machines stopped uncleanly, a folder was put back or a write is skipped,{wait}: {partitions}"
            )
            .replace(",:", ":")
        },
    )
}

/// Describes the recoveries. Those with the same source, outcome and rounded age share one sentence.
pub fn sentences(recoveries: &[Recovery], now_ms: u64) -> Vec<String> {
    let key = |r: &Recovery| {
        let from = r.from.as_ref().map(|id| id.0.clone());
        (ago(now_ms.saturating_sub(r.at_ms)), from, r.heard, r.replicas, r.is_loss_accepted)
    };
    sentences_by_key(
        recoveries,
        key,
        |r| r.partition,
        |(ago, from, heard, replicas, is_loss_accepted), partitions| {
            let lost = match (from, is_loss_accepted) {
                (None, _) => "with nothing: all that they held is lost".to_owned(),
                (Some(node), true) => format!("with what {node} held: what only lost replicas held is gone"),
                // The map does not record which of the two causes it was.
                (Some(node), false) => format!(
                    "with what {node} held: up to a second of writes before it may be gone, or all since the copy if \
                     folders were put back"
                ),
            };
            format!(
                "{partitions} restarted {ago} ago {lost} ({heard} of {} reported)",
                counted((*replicas).into(), "replica", "replicas")
            )
        },
    )
}

/// Groups `items` by `key` and makes one sentence per group, in order of first appearance.
fn sentences_by_key<T, K: PartialEq>(
    items: &[T],
    key: impl Fn(&T) -> K,
    partition: impl Fn(&T) -> u16,
    sentence: impl Fn(&K, &str) -> String,
) -> Vec<String> {
    let mut kinds: Vec<(K, Vec<u16>)> = Vec::new();
    for item in items {
        let of = key(item);
        match kinds.iter_mut().find(|(kind, _)| *kind == of) {
            Some((_, partitions)) => partitions.push(partition(item)),
            None => kinds.push((of, vec![partition(item)])),
        }
    }
    kinds.iter().map(|(kind, partitions)| sentence(kind, &partitions_named(partitions))).collect()
}

/// Formats an age such as `40 s`, `5 min`, `7 h` or `3 days`.
pub(super) fn ago(ms: u64) -> String {
    let s = ms / 1000;
    match s {
        0..120 => format!("{s} s"),
        120..7_200 => format!("{} min", s / 60),
        7_200..172_800 => format!("{} h", s / 3_600),
        _ => format!("{} days", s / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::meta::recover::{quarantine_report, record_quarantined};
    use ringfort_samples::sample_map;
    use ringfort_wire::QuarantineReport;

    #[test]
    fn partitions_in_the_same_state_share_one_sentence() {
        let mut map = sample_map();
        let quarantine = |map: &mut ringfort_wire::ClusterMap, partition: u16, node: &str, is_suspect| {
            let group = &map.groups[usize::from(partition)];
            let replica = group.replica_on(&NodeId(node.into())).unwrap();
            let report = QuarantineReport {
                group: partition + 1,
                incarnation: group.incarnation,
                aside: quarantine_report(replica, is_suspect, (1, if node == "n2" { 9 } else { 8 })),
            };
            record_quarantined(map, &[report], 1_000);
        };
        for partition in 0..3 {
            quarantine(&mut map, partition, "n1", true);
            quarantine(&mut map, partition, "n2", true);
        }
        assert_eq!(
            problems(&waiting(&map.groups)),
            [
                "replicas on n1, n2 are quarantined, because their machines stopped uncleanly, a folder was put back or a write is skipped, and wait for n3: partitions 0-2"
            ]
        );
        for partition in 0..3 {
            quarantine(&mut map, partition, "n3", false);
        }
        assert!(waiting(&map.groups).is_empty());
        let recoveries = recoveries(&map.groups);
        assert_eq!((recoveries.len(), recoveries[2].incarnation, recoveries[2].suspects), (3, 2, 2));
        assert_eq!(
            sentences(&recoveries, 241_000),
            [
                "partitions 0-2 restarted 4 min ago with what n2 held: up to a second of writes before it may be gone, \
                 or all since the copy if folders were put back (3 of 3 replicas reported)"
            ]
        );
    }
}
