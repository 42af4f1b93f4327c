//! `ringfort recover --skip` marks a log entry to be skipped. It works on a data folder, because all nodes may be down,
//! including the meta group.

use std::path::Path;

use anyhow::Context as _;
use ringfort_engine::folder::{read_map, skips};
use ringfort_engine::shard::skip::LogPosition;
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::find::{SeveralClusters, Target};
use ringfort_toolkit::status::{NodeState, fetch_status};
use ringfort_toolkit::terminal::output::out;

pub(super) fn run(target: &Target, folder: &Path, partition: u16, place: LogPosition) -> anyhow::Result<()> {
    let shown = folder.display();
    let map = read_map(folder)?.with_context(|| {
        format!("{shown}/cluster.json cannot be read: give --data-dir the folder of one node")
    })?;
    let (config, file) = target.file()?;
    anyhow::ensure!(
        config.cluster.name == map.name,
        "{shown} belongs to cluster '{}', and {file} does not: correct --config",
        map.name
    );
    let group = map
        .groups
        .get(usize::from(partition))
        .with_context(|| format!("there is no partition {partition}"))?;
    anyhow::ensure!(
        !is_healthy(target, partition)?,
        "a majority of partition {partition} is healthy, so nothing is skipped: if only one node crashes at an entry, start it \
         once with --rebuild"
    );
    let node = skips::record(folder, group, place).with_context(|| format!("the data folder {shown}"))?;
    let nodes: Vec<&str> = group.nodes().into_iter().map(|node| node.0.as_str()).collect();
    out(&format!("recorded for the next start of {node}: partition {partition} skips {place}"));
    out(&format!("do this for each of {}, then restart them", nodes.join(", ")));
    Ok(())
}

/// Whether the partition has a leader and a majority of its nodes is up. An unreachable cluster counts as `false`.
fn is_healthy(target: &Target, partition: u16) -> anyhow::Result<bool> {
    let status = match fetch_status(target) {
        Ok(status) => status,
        // A cluster that denies access, or answers beside another one, is running, so it must not be taken for dead.
        Err(error) if error.is::<AccessDenied>() || error.is::<SeveralClusters>() => return Err(error),
        Err(_) => return Ok(false),
    };
    Ok(status.partitions.iter().any(|p| {
        let up =
            status.nodes.iter().filter(|node| node.state == NodeState::Up && p.replicas.contains(&node.id));
        p.id.0 == partition && p.leader.is_some() && p.replicas.len() < 2 * up.count()
    }))
}
