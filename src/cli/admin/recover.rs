//! `ringfort recover` restarts partitions, or a whole cluster, that have permanently lost their majority.

mod cluster;
mod partitions;
mod skip;
mod survey;

use std::path::PathBuf;
use std::time::Duration;

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::skip::LogPosition;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::{PartitionStatus, Status, fetch_confirmed, fetch_status};
use ringfort_toolkit::terminal::confirm::Consent;
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::map::MapGroup;

/// How long a partition must be leaderless to count as lost. An election takes far less, so it is not mistaken for a
/// loss.
const LEADERLESS_US: u64 = 5_000_000;
/// Time between two polls of the partitions' leaders.
const LEADER_POLL: Duration = Duration::from_millis(200);

/// Restart partitions, or a cluster, that have permanently lost their majority.
///
/// Without --accept-loss, this only lists the partitions that have had no leader for 5 s, and where their replicas are.
/// With it, each of them restarts from the surviving replica with the most recent log, or empty on a running node.
/// Writes that only the lost replicas held are gone, and a node that returns later with such a replica drops it. So
/// first start every node that can still be started.
///
/// If the meta group has lost its majority too, the nodes that still run go on as a cluster with a new identity; one
/// node is enough. The lost nodes must then stay stopped, or return with empty data folders.
///
/// The nodes are contacted at their peer ports, with the file's peer secret.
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
pub(in crate::cli) struct Args {
    /// The file that describes the cluster [default: configs/local.toml, else data/demo/local.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Only this partition
    #[arg(long, value_name = "PARTITION")]
    partition: Option<u16>,
    /// Restart the partitions, and accept the loss of writes
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    consent: Consent,
    /// Skip this log entry of the partition, or only operation N of it
    #[arg(long, value_name = "INDEX[:N]", requires_all = ["partition", "data_dir"], conflicts_with = "accept_loss")]
    skip: Option<LogPosition>,
    /// With --skip: the data folder of one node
    #[arg(long, value_name = "DIR", requires = "skip")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    tls: ringfort_client::tls::Flags,
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    let target = Target { config: args.config, at: None, tls: args.tls };
    if let (Some(place), Some(partition), Some(folder)) = (args.skip, args.partition, &args.data_dir) {
        return skip::run(&target, folder, partition, place);
    }
    let (status, lost) = leaderless(&target, args.partition)?;
    let consent = args.accept_loss.then_some(args.consent);
    if status.meta_leader.is_some() {
        return partitions::run(&target, &status, &lost, consent);
    }
    // Whoever accepts the loss in one partition has not accepted it in all.
    cluster::run(&target, &status, consent.filter(|_| args.partition.is_none()))
}

/// Finds the partitions (or just `only`) that have no leader in any poll for [`LEADERLESS_US`]. Returns the last status
/// and their numbers. If that status has no leader of the meta group, there has been none for as long.
///
/// # Errors
/// No node answers.
fn leaderless(target: &Target, only: Option<u16>) -> anyhow::Result<(Status, Vec<u16>)> {
    // Followers name a leader that has just died for a moment longer, and one poll with a leader rules a partition out.
    fetch_confirmed(target, LEADERLESS_US)?;
    let started_us = SystemClock.now().boot_us;
    let mut meta_led_us = started_us;
    let mut lost: Option<Vec<u16>> = None;
    loop {
        let status = fetch_status(target)?;
        let was_lost = |id: u16| lost.as_ref().is_none_or(|lost| lost.contains(&id));
        let is_lost = |p: &&PartitionStatus| {
            p.leader.is_none() && only.is_none_or(|only| p.id.0 == only) && was_lost(p.id.0)
        };
        let now_lost: Vec<u16> = status.partitions.iter().filter(is_lost).map(|p| p.id.0).collect();
        let now_us = SystemClock.now().boot_us;
        if status.meta_leader.is_some() {
            meta_led_us = now_us;
        }
        let is_decided = match status.meta_leader {
            Some(_) => now_lost.is_empty() || now_us >= started_us + LEADERLESS_US,
            None => now_us >= meta_led_us + LEADERLESS_US,
        };
        if is_decided {
            return Ok((status, now_lost));
        }
        lost = Some(now_lost);
        name_wait("the partitions to elect leaders");
        pause(LEADER_POLL);
    }
}

/// Says what a group has kept in its last restart.
fn restarted_with(group: &MapGroup) -> String {
    let from = group.recovery.as_ref().and_then(|recovery| recovery.from.as_ref());
    from.map_or_else(
        || "nothing".to_owned(),
        |replica| format!("what {} held", survey::names([&replica.node])),
    )
}
