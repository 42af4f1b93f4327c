//! `ringfort drain` moves all leaderships off a node, so that it can be stopped without a pause. `ringfort undrain`
//! reverses that.

use std::io::IsTerminal as _;

use anyhow::Context as _;
use ringfort_toolkit::access::find::{Target, connect};
use ringfort_toolkit::access::poller::Poller;
use ringfort_toolkit::status::{NodeState, NodeStatus, Status, fetch_status};
use ringfort_toolkit::terminal::output::{bar, out, out_in_place};
use ringfort_toolkit::terminal::waiting::name_wait;

/// Move all leaderships off a node, so that it can be stopped.
///
/// The node keeps its replicas, which still receive every write and vote. Its leaderships, including that of the meta
/// group, go to the other replicas until `ringfort undrain`, even across restarts. A drained node
/// still leads a partition that no other node can lead. To move the data off a node, remove it from the config file
/// instead (`ringfort apply`).
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort drain n2
  ringfort drain n2 --at 127.0.0.1:7001 --no-wait")]
pub(in crate::cli) struct Args {
    /// Id of the node
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    target: Target,
    /// Return once the cluster has accepted the request, without waiting for the transfers
    #[arg(long)]
    no_wait: bool,
}

/// Let a drained node lead again.
///
/// The node's leaderships return one at a time. Each transfer pauses its partition for a few milliseconds.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort undrain n2
  ringfort undrain n2 --at 127.0.0.1:7001")]
pub(in crate::cli) struct UndrainArgs {
    /// Id of the node
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    target: Target,
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    let Args { node, target, no_wait } = args;
    let first = leads(&send_command(&target, "DRAIN", &node)?, &node);
    if no_wait {
        out(&format!("{node} is drained: its leaderships are being transferred ({first} now)"));
        return Ok(());
    }
    let is_terminal = std::io::stdout().is_terminal();
    let (mut poller, mut last_shown) = (Poller::default(), usize::MAX);
    let status = loop {
        let Some(status) = poller.record(fetch_status(&target))? else { continue };
        let left = leads(&status, &node);
        if left == 0 {
            break status;
        }
        if left != last_shown {
            let line = progress(first.max(left), left);
            if is_terminal {
                out_in_place(&line)
            } else {
                _ = out(&line)
            }
            last_shown = left;
        }
        name_wait(format!("other nodes to take over from {node}; `ringfort status` shows whether they can"));
        Poller::pause();
    };
    if is_terminal && last_shown != usize::MAX {
        out_in_place("");
    }
    out(&advice(&status.nodes, &node));
    Ok(())
}

/// Says whether a node that leads nothing can be stopped.
fn advice(nodes: &[NodeStatus], node: &str) -> String {
    match nodes.iter().find(|other| other.id.0 != node && other.state != NodeState::Up) {
        Some(NodeStatus { id, state, .. }) => format!(
            "{node} leads nothing, but {id} is {}: without {node}, partitions may lose their majority",
            state.as_str()
        ),
        None => format!("{node} leads nothing: it can be stopped"),
    }
}

pub(in crate::cli) fn undrain(args: UndrainArgs) -> anyhow::Result<()> {
    let node = &args.node;
    send_command(&args.target, "UNDRAIN", node)?;
    out(&format!("{node} is not drained: its preferred leaderships return to it"));
    Ok(())
}

/// Sends `RINGFORT <command> <node>` to a running node. Returns the cluster's status from just before the command.
fn send_command(target: &Target, command: &str, node: &str) -> anyhow::Result<Status> {
    let status = fetch_status(target)?;
    check_node_exists(&status.nodes, node)?;
    let serving = status.nodes.iter().find(|node| node.state == NodeState::Up).context("no node is up")?;
    connect(&serving.client)?.change(&["RINGFORT", command, node])?;
    Ok(status)
}

/// Fails, suggesting the closest id, unless `node` is one of `nodes`.
pub(in crate::cli) fn check_node_exists(nodes: &[NodeStatus], node: &str) -> anyhow::Result<()> {
    let ids = || nodes.iter().map(|node| node.id.0.as_str());
    if ids().any(|id| id == node) {
        return Ok(());
    }
    let nearest = ids().min_by_key(|id| strsim::damerau_levenshtein(node, id)).unwrap_or_default();
    let all = ids().collect::<Vec<_>>().join(", ");
    anyhow::bail!("there is no node '{node}'; did you mean '{nearest}'? The nodes are {all}")
}

/// Counts the groups that a node leads, including the meta group.
pub(in crate::cli) fn leads(status: &Status, node: &str) -> usize {
    let partitions = status.nodes.iter().find(|known| known.id.0 == node).map_or(0, |known| known.leaders);
    let has_meta = status.meta_leader.as_ref().is_some_and(|leader| leader.0 == node);
    partitions + usize::from(has_meta)
}

/// Formats a progress line such as `[=======>                      ] 5 of 22 handed over`.
fn progress(first: usize, left: usize) -> String {
    let done = first - left;
    format!("{} {done} of {first} handed over", bar(done as u64, first as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_says_how_many_are_handed_over() {
        assert_eq!(progress(22, 17), "[======>                       ] 5 of 22 handed over");
        assert_eq!(progress(22, 22), format!("[>{}] 0 of 22 handed over", " ".repeat(29)));
    }
}
