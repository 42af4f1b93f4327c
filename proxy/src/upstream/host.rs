//! What a client's session may ask its proxy about the cluster and the process.

use super::Upstream;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::counters::DataStats;
use ringfort_session::hub::DatabaseCounts;
use ringfort_session::{Host, ProcessInfo, RingfortQuery, map_json};
use ringfort_wire::ClusterMap;
use ringfort_wire::counters::DatabaseCounters;

impl Host for Upstream {
    fn map(&self) -> Option<&ClusterMap> {
        self.map.as_ref()
    }

    fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        let leader = self.known_leader(partition.0.into())?;
        self.nodes.get(leader).map(|node| &node.id)
    }

    fn scripts(&self) -> [u64; 2] {
        let counters = self.announcements.counters();
        [counters.scripts, counters.script_bytes]
    }

    fn my_node(&self) -> Option<&NodeId> {
        None
    }

    fn is_multikey_atomic(&self) -> bool {
        self.is_multikey_atomic
    }

    fn lost_partitions(&self) -> &[u16] {
        &self.silence.missing
    }

    fn facts(&self) -> ProcessInfo {
        self.process_info.clone()
    }

    fn figures(&self) -> Option<DataStats> {
        self.announcements.figures()
    }

    fn key_counts(&self) -> Option<DatabaseCounts> {
        self.announcements.key_counts()
    }

    fn partition_bytes(&self) -> Vec<Option<u64>> {
        self.announcements.partition_bytes()
    }

    fn databases(&self) -> ringfort_ordered::OrderedMap<u8, DatabaseCounters> {
        self.announcements.databases()
    }

    fn node_bytes(&self) -> Vec<(&NodeId, u64)> {
        let members = self.nodes.iter().enumerate().filter(|(_, node)| node.is_member);
        members.filter_map(|(n, node)| Some((&node.id, self.announcements.replica_bytes(n)?))).collect()
    }

    fn ringfort(&self, query: RingfortQuery) -> Result<String, String> {
        match query {
            RingfortQuery::Map => {
                let map = self.map.as_ref().ok_or_else(|| "no cluster map yet".to_owned())?;
                let json = map_json(map, |partition| self.leader_of(partition));
                Ok(match (json.strip_suffix('}'), &self.started_with) {
                    (Some(fields), Some(keys)) => format!(r#"{fields},"started_with":{keys}}}"#),
                    _ => json,
                })
            }
            RingfortQuery::Node | RingfortQuery::Digest => Err("this is a proxy; ask a node".to_owned()),
        }
    }

    fn log_levels(&self) -> Option<String> {
        ringfort_net::logging::levels()
    }

    fn set_log_levels(&self, levels: &str) -> Result<(), String> {
        ringfort_net::logging::set_levels(levels)
    }

    fn fault(&self, args: &[&[u8]]) -> Result<String, String> {
        ringfort_net::faults::command(args)
    }
}
