//! Announces replaced data folders, quarantined replicas and recoveries since `up` started, each once. Does no I/O.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_toolkit::status::recovery::{self, Recovery, Waiting};
use ringfort_wire::ClusterMap;

/// Remembers what has already been announced.
#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// The last known store id of each node, or 0 if it had not joined.
    folders: OrderedMap<NodeId, u128>,
    /// When this program started, in ms since 1970.
    since_ms: u64,
    /// The announced recoveries, as partition and incarnation.
    recovered: OrderedSet<(u16, u32)>,
    waiting: Vec<Waiting>,
}

impl Announcements {
    /// Starts announcing from `since_ms`. `map` is the newest map in the data folders.
    pub(super) fn new(map: Option<&ClusterMap>, since_ms: u64) -> Self {
        Self { folders: map.map(folders).unwrap_or_default(), since_ms, ..Self::default() }
    }

    /// Returns one sentence for each event in `map` that has not been announced yet.
    pub(super) fn sentences(&mut self, map: &ClusterMap, now_ms: u64) -> Vec<String> {
        let mut lines = Vec::new();
        let folders = folders(map);
        for (node, store_id) in &folders {
            if self.folders.get(node).is_some_and(|known| ![0, *store_id].contains(known)) {
                lines.push(format!(
                    "{node} came with another data folder, as its own was lost or set aside: it copies its data from the other nodes, and \
                     nothing is lost unless `ringfort status` says so"
                ));
            }
        }
        self.folders = folders;
        let waiting = recovery::waiting(&map.groups);
        if waiting != self.waiting {
            lines.extend(recovery::problems(&waiting));
            self.waiting = waiting;
        }
        let mut unannounced: Vec<Recovery> = recovery::recoveries(&map.groups);
        unannounced.retain(|recovery| {
            self.since_ms <= recovery.at_ms
                && self.recovered.insert((recovery.partition, recovery.incarnation))
        });
        lines.extend(recovery::sentences(&unannounced, now_ms));
        lines
    }
}

fn folders(map: &ClusterMap) -> OrderedMap<NodeId, u128> {
    let mut folders = OrderedMap::new();
    folders.extend(map.nodes.iter().map(|node| (node.id.clone(), node.store_id)));
    folders
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::meta::recover::{quarantine_report, record_quarantined};
    use ringfort_samples::sample_map;
    use ringfort_wire::QuarantineReport;

    #[test]
    fn each_event_since_the_start_is_announced_once() {
        let mut map = sample_map();
        let mut announcements = Announcements::new(Some(&map), 1_000);
        assert!(announcements.sentences(&map, 2_000).is_empty());
        map.nodes[2].store_id = 99;
        let lines = announcements.sentences(&map, 2_000);
        assert!(lines.len() == 1 && lines[0].starts_with("n3 came with another data folder"), "{lines:?}");
        let replicas = map.groups[0].replicas.clone();
        let incarnation = map.groups[0].incarnation;
        for (number, replica) in replicas.iter().enumerate() {
            let report = QuarantineReport {
                group: 1,
                incarnation,
                aside: quarantine_report(replica.id, true, (1, 9)),
            };
            record_quarantined(&mut map, &[report], 1_500);
            let lines = announcements.sentences(&map, 2_500);
            assert_eq!(lines.len(), 1, "{lines:?}");
            let wanted =
                if number < 2 { "are quarantined" } else { "up to a second of writes before it may be gone" };
            assert!(lines[0].contains(wanted), "{lines:?}");
            assert!(announcements.sentences(&map, 3_000).is_empty());
        }
        // An `up` that starts later does not announce these events.
        assert!(Announcements::new(Some(&map), 2_000).sentences(&map, 3_000).is_empty());
    }
}
