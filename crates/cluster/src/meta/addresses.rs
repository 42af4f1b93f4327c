//! Keeps a node's advertised addresses up to date in the cluster map. Each node reports its own.

use ringfort_ordered::OrderedMap;
use ringfort_wire::map::MapNode;
use ringfort_wire::meta::{Addresses, MetaError};
use ringfort_wire::{ClusterMap, MetaChange};

/// The entry of the map's settings in which nodes keep the table of their Sentinel ports. CONFIG does not know it.
pub const SENTINELS: &str = "sentinels";

/// Whether a [`MetaChange::Set`] only replaces the table of Sentinel ports.
pub fn is_sentinel_report(pairs: &OrderedMap<String, String>) -> bool {
    pairs.len() == 1 && pairs.contains_key(SENTINELS)
}

/// Whether the report comes from `node`, running on the data folder that the cluster knows it by.
pub fn is_from_member(reported: &Addresses, node: &MapNode) -> bool {
    node.id == reported.node && format!("{:032x}", node.store_id) == reported.store
}

/// Applies [`MetaChange::Addresses`].
pub(super) fn set(map: &mut ClusterMap, reported: Addresses) -> Result<(), MetaError> {
    // Below this level, reply exactly like an older version that cannot parse the operation.
    if !map.rules().has_address_reports() {
        return Err(MetaError::Malformed);
    }
    let node = map.nodes.iter_mut().find(|node| is_from_member(&reported, node));
    let node = node.ok_or(MetaError::NoSuchFolder)?;
    let new = MapNode {
        client: reported.client,
        tls_client: reported.tls_client,
        peer: reported.peer,
        ..node.clone()
    };
    map.epoch += u64::from(*node != new);
    *node = new;
    Ok(())
}

/// Returns the write that puts this node's addresses into the map, or `None` if they are up to date or the node is no member.
pub fn next_write(map: &ClusterMap, own: &Addresses) -> Option<MetaChange> {
    let node = map.nodes.iter().find(|node| is_from_member(own, node))?;
    let is_current = node.client == own.client && node.peer == own.peer && node.tls_client == own.tls_client;
    (!is_current).then(|| MetaChange::Addresses(own.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::sample_map;
    use ringfort_resp::level;

    fn moved(map: &ClusterMap) -> Addresses {
        Addresses {
            node: map.nodes[0].id.clone(),
            store: format!("{:032x}", map.nodes[0].store_id),
            client: "[::1]:1".to_owned(),
            tls_client: None,
            peer: "localhost:2".to_owned(),
        }
    }

    #[test]
    fn only_the_known_folder_moves_a_node() {
        let mut map = sample_map();
        let own = moved(&map);
        assert!(set(&mut map, Addresses { store: "f".repeat(32), ..own.clone() }).is_err());
        for _ in 0..2 {
            set(&mut map, own.clone()).unwrap();
            assert_eq!((map.epoch, next_write(&map, &own)), (sample_map().epoch + 1, None));
        }
        assert_eq!(map.client_address(&own.node, ringfort_ring::PartitionId(0), false).unwrap(), "::1:1");
    }

    #[test]
    fn an_entry_of_an_older_level_moves_no_node() {
        let mut map = ClusterMap { feature_level: level::FIRST, ..sample_map() };
        let own = moved(&map);
        assert_eq!(set(&mut map, own.clone()), Err(MetaError::Malformed));
    }
}
