//! `ringfort recover` restarts partitions that have permanently lost their majority.

mod skip;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_wire::{ClusterMap, MetaWrite};

use super::find::Target;
use super::meta_group::MetaGroup;
use super::output::out;
use super::process::pause;
use super::status::{NodeState, PartitionStatus, Status, fetch_status};
use crate::clock::{Clock as _, SystemClock};
use crate::shard::skip::LogPosition;

/// How long a partition must be leaderless to count as lost. An election takes far less, so it is not mistaken for a
/// loss.
const LEADERLESS_US: u64 = 5_000_000;
/// Time between two polls of the partitions' leaders.
const LEADER_POLL: Duration = Duration::from_millis(200);
/// Timeout for the partitions to restart. The surviving replicas need a few seconds to report where their logs end.
const WAIT_US: u64 = 60_000_000;
/// Time between two rounds of recovery requests.
const POLL: Duration = Duration::from_secs(1);

/// Restart partitions that have permanently lost their majority.
///
/// Without --accept-loss, this only lists the partitions that have had no leader for 5 s, and where their replicas are.
/// With it, each of them restarts from the surviving replica with the most recent log, or empty if none survives.
/// Writes that only the lost replicas held are gone, and a node that returns later with such a replica drops it. So
/// first start every node that can still be started.
///
/// The meta group must have a majority. It is contacted at its peer ports, with the file's peer secret.
///
/// --skip is for a log entry that crashes every replica; a node that crashes this way prints the command to run. It
/// needs no running node: run it on the data folder of each node of the partition, then restart them. It is refused
/// while a majority is healthy.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort recover
  ringfort recover --config prod.toml --accept-loss
  ringfort recover --config prod.toml --partition 12 --accept-loss
  ringfort recover --data-dir data/demo/n1 --partition 12 --skip 4711:0")]
pub(super) struct Args {
    /// The file that describes the cluster [default: configs/local.toml, else data/demo/local.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Only this partition
    #[arg(long, value_name = "PARTITION")]
    partition: Option<u16>,
    /// Restart the partitions, and accept the loss of writes
    #[arg(long)]
    accept_loss: bool,
    /// Skip this log entry of the partition, or only operation N of it
    #[arg(long, value_name = "INDEX[:N]", requires_all = ["partition", "data_dir"], conflicts_with = "accept_loss")]
    skip: Option<LogPosition>,
    /// With --skip: the data folder of one node
    #[arg(long, value_name = "DIR", requires = "skip")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    tls: ringfort_loadgen::tls::Flags,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let target = Target { config: args.config, at: None, tls: args.tls };
    if let (Some(place), Some(partition), Some(folder)) = (args.skip, args.partition, &args.data_dir) {
        return skip::run(&target, folder, partition, place);
    }
    let (status, lost) = leaderless(&target, args.partition)?;
    let lost: Vec<&PartitionStatus> = status.partitions.iter().filter(|p| lost.contains(&p.id.0)).collect();
    if lost.is_empty() {
        out("every selected partition has a leader: there is nothing to recover");
        return Ok(());
    }
    for partition in &lost {
        out(&format!(
            "partition {} has no leader; its replicas: {}",
            partition.id.0,
            replicas(&status, partition)
        ));
    }
    if !args.accept_loss {
        out(
            "start the nodes that are down if possible; otherwise --accept-loss continues with the remaining replicas",
        );
        return Ok(());
    }
    let meta_group = MetaGroup::of(&target.file()?.0, "recover")?;
    let mut map: ClusterMap = target.map(|map: &ClusterMap| map.epoch)?;
    // A partition has restarted once its incarnation changes. Each request names the old incarnation, so repeating it
    // cannot restart the partition twice.
    let wanted: Vec<(u16, u32)> = lost
        .iter()
        .filter_map(|p| Some((p.id.0, map.groups.get(usize::from(p.id.0))?.incarnation)))
        .collect();
    let started_us = SystemClock.now().boot_us;
    loop {
        let is_waiting = |(partition, incarnation): &&(u16, u32)| {
            map.groups.get(usize::from(*partition)).is_some_and(|group| group.incarnation == *incarnation)
        };
        let waiting: Vec<(u16, u32)> = wanted.iter().filter(is_waiting).copied().collect();
        if waiting.is_empty() {
            break;
        }
        let waited_us = SystemClock.now().boot_us.saturating_sub(started_us);
        anyhow::ensure!(
            waited_us < WAIT_US,
            "{} partitions have not restarted in time: try again",
            waiting.len()
        );
        for (partition, incarnation) in waiting {
            let write = MetaWrite::Recover { group: partition + 1, incarnation, accept_loss: true };
            map = meta_group.write(&map, &write).map_err(anyhow::Error::msg).context("the meta group")?;
        }
        pause(POLL);
    }
    for (partition, _) in &wanted {
        let recovery = map.groups.get(usize::from(*partition)).and_then(|group| group.recovery.as_ref());
        let from = recovery.and_then(|recovery| recovery.from.as_ref());
        let with = from.map_or_else(|| "nothing".to_owned(), |seat| format!("what {} held", seat.node));
        out(&format!("partition {partition} restarts with {with}"));
    }
    Ok(())
}

/// Finds the partitions (or just `only`) that have no leader in any poll for [`LEADERLESS_US`]. Returns the last status
/// and their numbers.
///
/// # Errors
/// The meta group has no leader either, or no node answers.
fn leaderless(target: &Target, only: Option<u16>) -> anyhow::Result<(Status, Vec<u16>)> {
    let started_us = SystemClock.now().boot_us;
    let mut lost: Option<Vec<u16>> = None;
    loop {
        let status = fetch_status(target)?;
        let was_lost = |id: u16| lost.as_ref().is_none_or(|lost| lost.contains(&id));
        let is_lost = |p: &&PartitionStatus| {
            p.leader.is_none() && only.is_none_or(|only| p.id.0 == only) && was_lost(p.id.0)
        };
        let now_lost: Vec<u16> = status.partitions.iter().filter(is_lost).map(|p| p.id.0).collect();
        let is_long = LEADERLESS_US <= SystemClock.now().boot_us.saturating_sub(started_us);
        if status.meta_leader.is_some() && (now_lost.is_empty() || is_long) {
            return Ok((status, now_lost));
        }
        anyhow::ensure!(
            !is_long,
            "the meta group has no leader, so nothing can be changed: start the nodes that hold its replicas (one of one, \
             two of three, three of five), with a file that has their present addresses. If their folders are \
             permanently lost, the cluster cannot be recovered: start a new one with empty folders"
        );
        lost = Some(now_lost);
        pause(LEADER_POLL);
    }
}

fn replicas(status: &Status, partition: &PartitionStatus) -> String {
    let state = |id: &ringfort_ring::NodeId| {
        let node = status.nodes.iter().find(|node| node.id == *id);
        format!("{id} ({})", node.map_or(NodeState::Down, |node| node.state).as_str())
    };
    partition.replicas.iter().map(state).collect::<Vec<_>>().join(", ")
}
