//! RINGFORT TRANSFER, DRAIN and UNDRAIN, which move leadership, and RINGFORT UPGRADE, which raises the feature level.

use crate::connection::NOT_INTEGER;
use crate::session::NO_MAP;
use crate::{Args, Host};
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, MetaChange};

/// Parses `RINGFORT TRANSFER partition node` into a meta request. The error is the text of the error reply.
pub(crate) fn change(args: Args<'_>, host: &dyn Host) -> Result<MetaChange, String> {
    let map = host.map().ok_or(NO_MAP)?;
    let text = |i| String::from_utf8_lossy(args.get(i)).into_owned();
    let (partition, node) = (text(2), NodeId(text(3)));
    let number = partition.parse::<u16>().ok().filter(|number| *number < map.partitions.get());
    let Some(number) = number else {
        return Err(format!(
            "ERR there is no partition {partition}; they are 0 to {}",
            map.partitions.get() - 1
        ));
    };
    check_member(map, &node)?;
    let replicas = &map.groups[usize::from(number)].replicas;
    if !replicas.iter().any(|replica| replica.node == node) {
        let holders = names(replicas.iter().map(|replica| &replica.node).collect());
        return Err(format!(
            "ERR {node} has no replica of partition {number}; its replicas are on {holders}"
        ));
    }
    Ok(MetaChange::Lead(number, node))
}

/// Parses `RINGFORT DRAIN node` or `UNDRAIN node` into a meta request. The error is the text of the error reply.
pub(crate) fn drain(args: Args<'_>, is_drained: bool, host: &dyn Host) -> Result<MetaChange, String> {
    let map = host.map().ok_or(NO_MAP)?;
    let node = NodeId(String::from_utf8_lossy(args.get(2)).into_owned());
    check_member(map, &node)?;
    Ok(MetaChange::Drain(node, is_drained))
}

/// Parses `RINGFORT UPGRADE level` into a meta request. The error is the text of the error reply.
pub(crate) fn upgrade(args: Args<'_>, host: &dyn Host) -> Result<MetaChange, String> {
    let map = host.map().ok_or(NO_MAP)?;
    let level = core::str::from_utf8(args.get(2)).ok().and_then(|text| text.parse().ok());
    match level {
        Some(level) if map.feature_level <= level => Ok(MetaChange::Level(level)),
        Some(_) => {
            Err(format!("ERR the cluster is at feature level {}: there is no way back", map.feature_level))
        }
        None => Err(NOT_INTEGER.to_owned()),
    }
}

fn check_member(map: &ClusterMap, node: &NodeId) -> Result<(), String> {
    if map.node(node).is_some() {
        return Ok(());
    }
    let all = names(map.nodes.iter().map(|node| &node.id).collect());
    Err(format!("ERR there is no node '{node}'; the nodes are {all}"))
}

fn names(nodes: Vec<&NodeId>) -> String {
    nodes.iter().map(|id| id.0.as_str()).collect::<Vec<_>>().join(", ")
}
