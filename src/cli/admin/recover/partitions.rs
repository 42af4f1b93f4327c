//! Restarts partitions that have lost their majority, in a cluster whose meta group still has one.

use ringfort_net::gate;
use ringfort_ordered::OrderedSet;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_cluster::meta::partitions_named;
use ringfort_cluster::meta::recover::unreported;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::{NodeState, PartitionStatus, Status};
use ringfort_toolkit::terminal::confirm::Consent;
use ringfort_toolkit::terminal::output::{counted, out};
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::map::MapGroup;
use ringfort_wire::{ClusterMap, GroupId, MetaChange};

use super::survey::{Survey, names};

/// Timeout for the partitions to restart. The surviving replicas need a few seconds to report where their logs end.
const WAIT_US: u64 = 60_000_000;
/// Time between two rounds of recovery requests.
const POLL: Duration = Duration::from_secs(1);

/// Lists the `lost` partitions, and with `consent` restarts them.
pub(super) fn run(
    target: &Target,
    status: &Status,
    lost: &[u16],
    consent: Option<Consent>,
) -> anyhow::Result<()> {
    if lost.is_empty() {
        out("every selected partition has a leader: there is nothing to recover");
        return Ok(());
    }
    for partition in status.partitions.iter().filter(|p| lost.contains(&p.id.0)) {
        out(&format!(
            "partition {} has no leader; its replicas: {}",
            partition.id.0,
            replicas(status, partition)
        ));
    }
    let Some(consent) = consent else {
        out(
            "start the nodes that are down if possible; otherwise --accept-loss continues with the remaining replicas",
        );
        return Ok(());
    };
    let config = target.file()?.0;
    let meta_group = MetaGroup::of(&config, "recover")?;
    let before = target.map()?;
    gate::check_level(before.feature_level)?;
    let running = Survey::of(&meta_group, &config, &before).survivor_ids();
    let restarting: Vec<u16> = selected(&before, lost)
        .filter(|(_, group)| is_restarting(group, &running))
        .map(|(id, _)| id)
        .collect();
    anyhow::ensure!(
        restarting.is_empty(),
        "an earlier recovery is still restarting {}: wait for it with `ringfort status --watch`",
        partitions_named(&restarting)
    );
    consent.confirm(&format!("all that only the lost replicas held of {}", partitions_named(lost)))?;

    let started_us = SystemClock.now().boot_us;
    let mut map = before.clone();
    let running = loop {
        let survey = Survey::of(&meta_group, &config, &map);
        let running = survey.survivor_ids();
        map = survey.map.filter(|newer| newer.epoch > map.epoch).unwrap_or(map);
        // A partition has restarted once its incarnation changes. Each request names the old incarnation, so repeating it
        // cannot restart the partition twice.
        let pairs = selected(&map, lost).zip(selected(&before, lost));
        let waiting: Vec<_> =
            pairs.filter(|(now, was)| now.1.incarnation == was.1.incarnation).map(|(now, _)| now).collect();
        if waiting.is_empty() {
            break running;
        }
        let mut awaited = OrderedSet::new();
        for (partition, group) in &waiting {
            // The restart deletes every log that was not reported, so it waits for a node that is only slow.
            let slow: Vec<_> =
                unreported(group).map(|mapped| &mapped.node).filter(|id| running.contains(id)).collect();
            if slow.is_empty() || group.loss_accepted_ms.is_none() {
                let write = MetaChange::RecoverAmong {
                    group: GroupId::of(PartitionId(*partition)).0,
                    incarnation: group.incarnation,
                    running: running.clone(),
                };
                meta_group.write(&map, &write).context("the meta group")?;
            }
            awaited.extend(slow);
        }
        if SystemClock.now().boot_us >= started_us + WAIT_US {
            let cure = match awaited.is_empty() {
                true => "try again".to_owned(),
                false => format!(
                    "try again once {} can report where their logs end, or are stopped",
                    names(awaited)
                ),
            };
            anyhow::bail!(
                "{} not restarted in time: {cure}",
                counted(waiting.len() as u64, "partition has", "partitions have")
            );
        }
        name_wait("the partitions to restart");
        pause(POLL);
    };
    for (partition, group) in selected(&map, lost) {
        let founder = group.founders().first().and_then(|replica| group.node_of(*replica));
        let place = match founder {
            Some(node) if running.contains(node) => format!(", on {}", names([node])),
            Some(node) => format!(", but only once {} is started again", names([node])),
            None => String::new(),
        };
        out(&format!("partition {partition} restarts with {}{place}", super::restarted_with(group)));
    }
    Ok(())
}

fn selected<'a>(map: &'a ClusterMap, partitions: &'a [u16]) -> impl Iterator<Item = (u16, &'a MapGroup)> {
    (0..).zip(&map.groups).filter(|(partition, _)| partitions.contains(partition))
}

/// Whether a group has no leader only because its founder, on a running node, has yet to take over the old log.
fn is_restarting(group: &MapGroup, running: &OrderedSet<NodeId>) -> bool {
    let mut voters = group.replicas.iter().filter(|replica| !group.is_unproven(replica.id));
    group.recovery.as_ref().is_some_and(|recovery| recovery.is_awaited)
        && voters.all(|replica| running.contains(&replica.node) && group.quarantined(replica.id).is_none())
}

fn replicas(status: &Status, partition: &PartitionStatus) -> String {
    let state = |id: &NodeId| {
        let node = status.nodes.iter().find(|node| node.id == *id);
        format!("{id} ({})", node.map_or(NodeState::Down, |node| node.state).as_str())
    };
    partition.replicas.iter().map(state).collect::<Vec<_>>().join(", ")
}
