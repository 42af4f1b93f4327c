//! `ringfort transfer` moves the leadership of a partition to another of its replicas.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::find::{Target, connect};
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::{NodeState, NodeStatus, PartitionStatus, Status, fetch_status};
use ringfort_toolkit::terminal::output::out;
use ringfort_toolkit::terminal::waiting::name_wait;

/// Timeout for the new leader to take over. A leader transfers its leadership only after it has led for 5 s.
const WAIT_US: u64 = 10_000_000;
/// Time between two status polls.
const POLL: Duration = Duration::from_millis(100);

/// Move the leadership of a partition to another node.
///
/// The node must have an up-to-date replica. It becomes the partition's preferred leader, and leads whenever it can
/// until the next transfer, or until the next `ringfort apply` if the file's `leaders` wants another node.
/// No acknowledged write is lost; commands wait for a few milliseconds.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort transfer 12 n2
  ringfort transfer 12 n2 --at 127.0.0.1:7001")]
pub(in crate::cli) struct Args {
    /// Number of the partition, from 0
    #[arg(value_name = "PARTITION")]
    partition: u16,
    /// Id of the node
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    target: Target,
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    let (number, node) = (args.partition, args.node.as_str());
    let status = fetch_status(&args.target)?;
    let before = check_transfer(&status, number, node)?;
    let addresses = status.nodes.iter().filter(|node| node.state == NodeState::Up).map(|node| &node.client);
    let address = addresses.clone().next().context("no node is up")?;
    name_wait(format!("{node} to take over: {}", obstacle(&status, node)));
    connect(address)?.change(&["RINGFORT", "TRANSFER", &number.to_string(), node])?;
    let started_us = SystemClock.now().boot_us;
    loop {
        let waited_us = SystemClock.now().boot_us.saturating_sub(started_us);
        let status = fetch_status(&args.target)?;
        let leader = partition(&status, number)?.leader.as_ref();
        if leader.is_some_and(|leader| leader.0 == node) {
            let seconds = waited_us as f64 / 1e6;
            let how_long = if status.leadership.is_gathered() {
                "until the next `ringfort apply`"
            } else {
                "from now on"
            };
            out(&format!(
                "partition {number}: {before} -> {node} in {seconds:.1} s; {node} is its preferred leader {how_long}"
            ));
            return Ok(());
        }
        anyhow::ensure!(
            waited_us < WAIT_US,
            "{node} is the preferred leader of partition {number} now, but does not lead it after {} s: {}",
            WAIT_US / 1_000_000,
            obstacle(&status, node)
        );
        pause(POLL);
    }
}

/// Checks that the leadership can be transferred to `node`, and returns the id of the current leader.
fn check_transfer(status: &Status, number: u16, node: &str) -> anyhow::Result<String> {
    let partition = partition(status, number)?;
    let names = |ids: Vec<&str>| ids.join(", ");
    let known = names(status.nodes.iter().map(|node| node.id.0.as_str()).collect());
    anyhow::ensure!(
        status.nodes.iter().any(|known| known.id.0 == node),
        "there is no node '{node}'; the nodes are {known}"
    );
    let holders = names(partition.replicas.iter().map(|id| id.0.as_str()).collect());
    anyhow::ensure!(
        partition.replicas.iter().any(|holder| holder.0 == node),
        "{node} has no replica of partition {number}; its replicas are on {holders}"
    );
    anyhow::ensure!(
        !status.nodes.iter().any(|known| known.id.0 == node && known.drained),
        "{node} is drained: `ringfort undrain {node}` lets it lead again"
    );
    let leader =
        partition.leader.as_ref().with_context(|| format!("partition {number} has no leader now"))?;
    anyhow::ensure!(
        leader.0 != node || partition.preferred.0 != node,
        "{node} leads partition {number} already"
    );
    anyhow::ensure!(
        !partition.lagging.iter().any(|lagging| lagging.0 == node),
        "{node} is not up to date with partition {number}: {}",
        obstacle(status, node)
    );
    Ok(leader.0.clone())
}

/// Says what keeps `node` from leading, or else where to look.
fn obstacle(status: &Status, node: &str) -> String {
    match status.nodes.iter().find(|known| known.id.0 == node) {
        Some(NodeStatus { is_disk_full: true, .. }) => "its disk is full".to_owned(),
        Some(NodeStatus { is_disk_slow: true, .. }) => "its disk is slow".to_owned(),
        Some(NodeStatus { clock_error_ms: Some(_), .. }) => "its clock is wrong".to_owned(),
        Some(NodeStatus { slow_reason: Some(reason), .. }) => format!("its {reason} is slow"),
        _ => "see `ringfort status`".to_owned(),
    }
}

fn partition(status: &Status, number: u16) -> anyhow::Result<&PartitionStatus> {
    status.partitions.get(usize::from(number)).with_context(|| {
        format!("there is no partition {number}; they are 0 to {}", status.partitions.len() - 1)
    })
}
