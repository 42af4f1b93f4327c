//! `ringfort status` fetches the cluster map and each node's replicas, and merges them into one report.

mod acknowledge;
mod cuts;
mod feeds;
mod health;
mod implied_tags;
mod imports;
mod leaders;
mod lookups;
mod memory;
mod merge;
pub(super) mod recovery;
mod split;
mod transactions;
mod trouble;
mod unreachable;
mod view;

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use super::access::find::{self, Target, in_parallel, query_node, try_each_address};
use super::terminal::output::{ColorChoice, Style, WIDTH_UNLIMITED, cut, out, terminal_size};
use health::Health;
pub(super) use health::durability_sentence;
pub(super) use merge::{ClusterMap, Moves, NodeState, NodeStatus, PartitionStatus, Status};
use merge::{check_id, merge};
use ringfort_engine::clock::{Clock as _, SystemClock};
pub(super) use split::split_progress;

/// Time between two refreshes with `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long the other nodes may go on naming a leader that has died, µs.
const CONFIRM_US: u64 = 1_600_000;
/// Time between two polls while a leader does not answer.
const CONFIRM_POLL: Duration = Duration::from_millis(200);

/// A title, and the sentences under it.
pub(super) type Section = (&'static str, Vec<String>);

/// Show nodes, groups, leaders and keys of a running cluster.
///
/// Queries the nodes in the file, or all nodes known to the address given with --at. Without either, and without a
/// default file, it takes /etc/ringfort/cluster.toml.
///
/// LEADS counts the partitions that a node leads, and HOLDS those of which it has a replica. LAG is the largest number
/// of log entries by which one of its replicas is behind. Columns are dropped to fit a narrow terminal.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort status
  ringfort status --watch
  ringfort status --config configs/production.toml
  ringfort status --at 127.0.0.1:7001
  ringfort status --json | jq -r '.problems[]'")]
pub(super) struct Args {
    #[command(flatten)]
    target: Target,
    /// Refresh every second, in place, until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Print JSON; with --watch, one line per refresh
    #[arg(long)]
    json: bool,
    /// Exit with 0 if the health is ok, 3 if degraded, 4 if down, and 1 if it cannot be learned
    #[arg(long, conflicts_with = "watch")]
    exit_code: bool,
    /// When to use colours
    #[arg(long, value_enum, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    color: ColorChoice,
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let args = Args { target: args.target.or_installed(), ..args };
    if args.watch {
        return watch(args).map(|()| ExitCode::SUCCESS);
    }
    if !args.json {
        super::terminal::waiting::start();
    }
    let mut status = fetch_checked(&args.target, CONFIRM_US)?;
    if args.exit_code && status.health != Health::Down {
        status.problems.extend(unreachable::cut_off_proxy(&args.target));
        status.health = Health::of(&status.partitions, &status.problems);
    }
    if args.json {
        out(&serde_json::to_string_pretty(&status)?);
    } else {
        let (width, _) = terminal_size().unwrap_or((WIDTH_UNLIMITED, 0));
        out(&view::render(&status, Style::of_stdout(args.color), width));
    }
    Ok(if args.exit_code { status.health.exit_code().into() } else { ExitCode::SUCCESS })
}

fn fetch_checked(target: &Target, wait_us: u64) -> anyhow::Result<Status> {
    let status = fetch_confirmed(target, wait_us)?;
    unreachable::check_hidden_nodes(target, &status)?;
    Ok(status)
}

/// Like [`fetch_status`], but believes in a cut, or in a leader that does not answer, only if it is still reported after `wait_us`.
///
/// # Errors
/// No process answers.
pub(super) fn fetch_confirmed(target: &Target, wait_us: u64) -> anyhow::Result<Status> {
    let deadline_us = SystemClock.now().boot_us + wait_us;
    loop {
        // Read the clock first: the answers of a slow poll are as old as its start.
        let is_last = SystemClock.now().boot_us >= deadline_us;
        let status = fetch_status(target)?;
        let leads = |node: &NodeStatus| node.leaders > 0 || status.meta_leader.as_ref() == Some(&node.id);
        let has_silent_leader = status.nodes.iter().any(|node| node.state == NodeState::Down && leads(node));
        // A node that has just returned answers before the others have linked to it again.
        if is_last || !has_silent_leader && cuts::problems(&status.nodes).is_empty() {
            return Ok(status);
        }
        super::process::pause(CONFIRM_POLL);
    }
}

/// Fetches the newest map and queries all its nodes.
///
/// # Errors
/// No process answers.
pub(super) fn fetch_status(target: &Target) -> anyhow::Result<Status> {
    fetch_status_of(&target.map(|map: &ClusterMap| map.epoch)?)
}

/// Queries the nodes of `map` and merges their replies. A node that does not answer is reported as down.
///
/// # Errors
/// The map is inconsistent, or a missing leader may be on a node that this process has no access to.
pub(super) fn fetch_status_of(map: &ClusterMap) -> anyhow::Result<Status> {
    let answers = in_parallel(&map.nodes, |node| {
        // A host name may still resolve to an address that now belongs to another node.
        try_each_address(node.address(), |mut client| check_id(node, query_node(&mut client)?))
    });
    let obstacle = unreachable::obstacle(map, &answers, ringfort_client::tls::installed().is_some());
    let mut status = merge(map, answers)?;
    if let Some(error) = obstacle.filter(|_| status.health == Health::Down) {
        return Err(error);
    }
    let own = ringfort_net::resolver().problems().into_iter().map(|problem| (problem.host, problem.text));
    if let Some(problem) = lookups::of_this_machine(map, &status.nodes, own.collect()) {
        status.problems.push(problem);
        status.health = Health::of(&status.partitions, &status.problems);
    }
    status.at_ms = SystemClock.now().wall_ms;
    Ok(status)
}

/// Merges a reply to RINGFORT MAP with each node's reply to RINGFORT NODE, in the order of the map. Also returns what
/// `ringfort status` says beside the problems.
///
/// # Errors
/// The map is inconsistent.
pub(super) fn merge_json(
    map: &str,
    nodes: impl Iterator<Item = anyhow::Result<impl AsRef<[u8]>>>,
) -> anyhow::Result<(Status, Vec<Section>)> {
    let answers = nodes.map(|json| Ok(serde_json::from_slice(json?.as_ref())?));
    let mut status = merge(&serde_json::from_str(map)?, answers.collect())?;
    status.at_ms = SystemClock.now().wall_ms;
    let mut notes = view::sections(&status);
    notes.push(("upgrade", super::admin::upgrade::Upgrade::of(&status).sentence().into_iter().collect()));
    Ok((status, notes))
}

/// Refreshes the status until Ctrl-C: in place on a terminal, otherwise one report after another. If the cluster does
/// not answer, the error is shown and polling continues.
fn watch(args: Args) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let polling = async {
        let mut ticks = tokio::time::interval(WATCH_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut is_first = true;
        loop {
            ticks.tick().await;
            // Each refresh shows what a new `ringfort status` would, also after a recovery has changed the cluster's id.
            find::forget();
            let target = args.target.clone();
            let status = tokio::task::spawn_blocking(move || fetch_checked(&target, 0)).await?;
            if !show(&args, status, std::mem::replace(&mut is_first, false))? {
                return Ok(());
            }
        }
    };
    let result = runtime.block_on(async {
        tokio::select! {
            result = polling => result,
            stopped = tokio::signal::ctrl_c() => Ok(stopped?),
        }
    });
    // Do not wait for a poll that is still blocked on its timeouts.
    runtime.shutdown_background();
    result
}

/// Prints one refresh. Returns `false` once stdout is closed.
fn show(args: &Args, status: anyhow::Result<Status>, is_first: bool) -> anyhow::Result<bool> {
    if args.json {
        let line = match status {
            Ok(status) => serde_json::to_string(&status)?,
            Err(error) => serde_json::json!({ "error": format!("{error:#}") }).to_string(),
        };
        return Ok(out(&line));
    }
    let style = Style::of_stdout(args.color);
    let text = |width| match &status {
        Ok(status) => view::render(status, style, width),
        Err(error) => format!("error: {}", cut(&format!("{error:#}"), width.saturating_sub(7))),
    };
    if !std::io::stdout().is_terminal() {
        return Ok(out(&format!("{}{}", if is_first { "" } else { "\n" }, text(WIDTH_UNLIMITED))));
    }
    let (width, height) = terminal_size().unwrap_or((80, 24));
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(in_place(&text(width), height, is_first).as_bytes());
    Ok(written.and_then(|()| stdout.flush()).is_ok())
}

/// Returns the escape sequences that draw `text` over the top of a terminal with `height` lines. To avoid flicker, only
/// the first call clears the screen; later ones erase the rest of each line and everything below the text.
pub(super) fn in_place(text: &str, height: usize, is_first: bool) -> String {
    let mut bytes = String::from(if is_first { "\x1b[2J\x1b[H" } else { "\x1b[H" });
    for line in text.lines().take(height.saturating_sub(1)) {
        bytes += line;
        bytes += "\x1b[K\r\n";
    }
    bytes + "\x1b[J"
}

/// Returns the status of a cluster with two nodes, one of which is down.
#[cfg(test)]
pub(super) fn sample() -> Status {
    let (map, answers) = merge::tests::two_nodes_one_down();
    merge(&map, answers).expect("the map is right")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_replaces_the_last_one_and_never_scrolls() {
        assert_eq!(in_place("a\nb\nc", 3, true), "\x1b[2J\x1b[Ha\x1b[K\r\nb\x1b[K\r\n\x1b[J");
        assert_eq!(in_place("a", 24, false), "\x1b[Ha\x1b[K\r\n\x1b[J");
    }
}
