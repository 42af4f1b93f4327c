//! `ringfort restart-all` restarts one node after the other, each only when the cluster can do without it.

mod lock_out;

use std::process::Command;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::find::{Target, connect, in_parallel, query_json};
use ringfort_toolkit::access::poller::Poller;
use ringfort_toolkit::status::{NodeState, NodeStatus, Status, fetch_status};
use ringfort_toolkit::terminal::output::{counted, out};
use serde::Deserialize;

use super::drain::{check_node_exists, leads};

/// Time between two lines that say what is being waited for.
const REPORT_US: u64 = 5_000_000;

/// Restart all nodes, one after the other, without a failed request.
///
/// For each node: waits until all replicas are up to date, drains the node, runs COMMAND in a shell, waits until a new
/// process of the node has caught up, and undrains it. Stops at the first failure. A node that was drained before stays
/// drained.
///
/// Clients of a separate proxy notice nothing. Clients on the ports of the restarted node must reconnect.
///
/// It refuses a cluster below feature level 10, which cannot be upgraded node by node to this version.
///
/// It refuses to begin if the restarted nodes would turn their clients away: if a cluster beyond loopback has neither a
/// password nor the key protected_mode.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort restart-all --with 'ssh {host} systemctl restart ringfort-node@{id}'
  ringfort restart-all --at cache-1:7000 --with './upgrade {host}'
  ringfort restart-all --from cache-3 --with 'docker restart {id}'")]
pub(in crate::cli) struct Args {
    /// Shell command that restarts one node; {id} becomes its id, and {host} the host of its client address
    #[arg(long, value_name = "COMMAND", value_parser = template)]
    with: String,
    /// Skip the nodes before this one, in the order of `ringfort status`
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Longest wait for a drain, or for a node to come back and catch up
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = ringfort_client::duration::seconds::<u32>)]
    timeout: u32,
    #[command(flatten)]
    target: Target,
}

fn template(text: &str) -> Result<String, &'static str> {
    let names_node = text.contains("{id}") || text.contains("{host}");
    names_node.then(|| text.to_owned()).ok_or("it must name the node with {id} or {host}")
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    let status = fetch_status(&args.target)?;
    lock_out::check(&args.target, &status)?;
    let from = args.from.as_deref();
    from.map_or(Ok(()), |from| check_node_exists(&status.nodes, from))?;
    // Fill in all commands first, so that a refusal changes nothing.
    let commands = commands_for(&args.with, &status.nodes)?.into_iter();
    let commands: Vec<_> =
        commands.skip_while(|(node, _)| from.is_some_and(|from| node.id.0 != from)).collect();
    let cluster = Cluster::new(args.target, &status, args.timeout);
    for (node, command) in &commands {
        let id = &node.id;
        cluster
            .restart(node, command)
            .with_context(|| format!("stopped at {id} (go on with --from {id})"))?;
    }
    out(&format!(
        "done: {} of {} restarted",
        commands.len(),
        counted(status.nodes.len() as u64, "node", "nodes")
    ));
    Ok(())
}

/// Returns each node with its command.
///
/// # Errors
/// A command cannot be filled in, or is the same for two nodes, and so would stop both while only one is drained.
fn commands_for<'a>(
    template: &str,
    nodes: &'a [NodeStatus],
) -> anyhow::Result<Vec<(&'a NodeStatus, String)>> {
    let mut commands: Vec<(&NodeStatus, String)> = Vec::new();
    for node in nodes {
        let command = command_for(template, &node.id.0, &node.client)?;
        if let Some((other, _)) = commands.iter().find(|(_, other)| *other == command) {
            anyhow::bail!(
                "{} and {} share a host, so the command must name the node with {{id}}",
                other.id,
                node.id
            );
        }
        commands.push((node, command));
    }
    Ok(commands)
}

/// Fills a node's id and host into the operator's command.
///
/// # Errors
/// The id or host could mean something to a shell. Both come from the network.
fn command_for(template: &str, id: &str, client: &str) -> anyhow::Result<String> {
    let host = client.rsplit_once(':').map_or(client, |(host, _)| host).trim_matches(['[', ']']);
    for word in [id, host] {
        let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
        anyhow::ensure!(is_plain && !word.starts_with('-'), "'{word}' cannot be put into a shell command");
    }
    Ok(template.replace("{id}", id).replace("{host}", host))
}

/// The cluster whose nodes are restarted.
struct Cluster {
    /// Where to ask for the map. There are several, because `--at` may name the node that is being restarted.
    targets: Vec<Target>,
    timeout_s: u32,
}

impl Cluster {
    fn new(target: Target, status: &Status, timeout_s: u32) -> Self {
        let at = |node: &NodeStatus| Target {
            config: None,
            at: Some(node.client.clone()),
            tls: target.tls.clone(),
        };
        let targets = std::iter::once(target.clone()).chain(status.nodes.iter().map(at)).collect();
        Self { targets, timeout_s }
    }

    fn restart(&self, node: &NodeStatus, command: &str) -> anyhow::Result<()> {
        let id = node.id.0.as_str();
        self.wait_until(check_settled)?;
        out(&format!("{id}: draining"));
        connect(&node.client)?.change(&["RINGFORT", "DRAIN", id])?;
        let restarted = self.restart_drained(node, command);
        if node.drained {
            out(&format!("{id}: stays drained, as it was before; `ringfort undrain {id}` ends that"));
            return restarted;
        }
        // Undrain after a failure too. Otherwise the next run would take the drain for the operator's, and keep it.
        let undrained = self.wait_until(|status| {
            let serving =
                status.nodes.iter().find(|node| node.state == NodeState::Up).context("no node is up")?;
            connect(&serving.client)?.change(&["RINGFORT", "UNDRAIN", id]).map(drop)
        });
        restarted.and(undrained)
    }

    fn restart_drained(&self, node: &NodeStatus, command: &str) -> anyhow::Result<()> {
        let id = node.id.0.as_str();
        self.wait_until(|status| {
            anyhow::ensure!(
                leads(status, id) == 0,
                "{id} still leads {}",
                counted(leads(status, id) as u64, "group", "groups")
            );
            // Another node may have failed during the drain.
            check_settled(status)
        })?;
        let old_run = run_id(node)?;
        out(&format!("{id}: running {command}"));
        let exit = Command::new("sh").args(["-c", command]).status().context("cannot run sh")?;
        anyhow::ensure!(exit.success(), "the command has failed ({exit})");
        // The command may return before the old process has ended, while everything still looks settled.
        self.wait_until(|_| {
            let run = run_id(node).with_context(|| format!("{id} does not answer"))?;
            anyhow::ensure!(run != old_run, "{id} still runs its old process");
            Ok(())
        })?;
        self.wait_until(check_settled)?;
        out(&format!("{id}: restarted and up to date"));
        Ok(())
    }

    /// Polls the status until `check` accepts it.
    ///
    /// # Errors
    /// The last error of `check`, after the timeout.
    fn wait_until(&self, check: impl Fn(&Status) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let started_us = SystemClock.now().boot_us;
        let mut reported_us = started_us;
        loop {
            let Err(why) = self.status().and_then(|status| check(&status)) else { return Ok(()) };
            let now_us = SystemClock.now().boot_us;
            if why.is::<AccessDenied>() || now_us - started_us >= u64::from(self.timeout_s) * 1_000_000 {
                return Err(why.context(format!("gave up after {} s", (now_us - started_us) / 1_000_000)));
            }
            if now_us - reported_us >= REPORT_US {
                out(&format!("waiting: {why:#}"));
                reported_us = now_us;
            }
            Poller::pause();
        }
    }

    fn status(&self) -> anyhow::Result<Status> {
        let mut answers = self.targets.iter().map(fetch_status);
        let first = answers.next().context("there is no node to ask")?;
        first.or_else(|error| answers.flatten().next().ok_or(error))
    }
}

/// The part of a reply to `RINGFORT NODE` that the status does not keep.
#[derive(Deserialize)]
struct Replicas {
    groups: Vec<Replica>,
}

#[derive(Deserialize)]
struct Replica {
    /// `None` for the meta group.
    partition: Option<u16>,
    is_replaying: bool,
}

/// Fails, with the reason, unless every group has all its replicas up to date, so that any one node may stop.
fn check_settled(status: &Status) -> anyhow::Result<()> {
    for node in &status.nodes {
        anyhow::ensure!(node.state == NodeState::Up, "{} is {}", node.id, node.state.as_str());
        anyhow::ensure!(!node.is_disk_full, "the disk of {} is full", node.id);
    }
    let behind = status.partitions.iter().filter(|partition| !partition.lagging.is_empty()).count();
    anyhow::ensure!(
        behind == 0,
        "{} a replica that is not up to date",
        counted(behind as u64, "partition has", "partitions have")
    );
    let is_still =
        status.moves.done == status.moves.total && status.learners == 0 && status.waiting.is_empty();
    anyhow::ensure!(is_still, "replicas are being moved or rebuilt");
    let checks = in_parallel(&status.nodes, |node| {
        let Replicas { groups } = query_json(&mut connect(&node.client)?, "NODE")?;
        // A replica that replays its log has all entries, so its leader sees no lag. But it cannot lead yet.
        anyhow::ensure!(groups.iter().all(|group| !group.is_replaying), "{} replays its log", node.id);
        let is_meta_behind =
            groups.iter().any(|group| group.partition.is_none()) && !status.meta_live.contains(&node.id);
        anyhow::ensure!(!is_meta_behind, "the meta group's replica on {} is not up to date", node.id);
        Ok(())
    });
    checks.into_iter().collect()
}

/// Returns the id that a node's process has drawn at its start.
fn run_id(node: &NodeStatus) -> anyhow::Result<String> {
    let info = connect(&node.client)?.call(&["INFO", "server"])?;
    let text = String::from_utf8_lossy(info.as_bytes().unwrap_or_default());
    text.lines()
        .find_map(|line| line.strip_prefix("run_id:"))
        .map(str::to_owned)
        .context("INFO has no run_id")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_reach_the_shell() {
        assert_eq!(command_for("ssh {host} up {id}", "n1", "[::1]:7000").unwrap(), "ssh ::1 up n1");
        for (id, client) in
            [("n1;ls", "a:1"), ("n1", "$(ls):1"), ("n1", "-oProxyCommand:1"), ("{host}", "a:1")]
        {
            assert!(command_for("ssh {host} up {id}", id, client).is_err(), "{id} {client}");
        }
        assert!(template("systemctl restart ringfort").is_err());
    }

    /// The status of a cluster whose nodes do not answer.
    fn sample() -> Status {
        let map = ringfort_samples::sample_map();
        let answers = map.nodes.iter().map(|_| Err(anyhow::anyhow!("connection refused"))).collect();
        let map = ringfort_session::map_json(&map, |_| None);
        ringfort_toolkit::status::merge_json(&map, answers).unwrap().0
    }

    #[test]
    fn no_command_stands_for_two_nodes() {
        let mut nodes = sample().nodes;
        nodes.iter_mut().for_each(|node| node.client = "cache:7000".to_owned());
        assert!(commands_for("ssh {host} reboot", &nodes).is_err());
        assert!(commands_for("ssh {host} restart {id}", &nodes).is_ok());
    }

    #[test]
    fn no_node_is_stopped_while_another_is_down() {
        assert_eq!(check_settled(&sample()).unwrap_err().to_string(), "n1 is down");
    }
}
