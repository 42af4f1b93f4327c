//! `ringfort apply` changes the cluster to match a config file and shows the progress. `ringfort abort` reverts that
//! change.

mod pace;
mod split;
mod steps;

use std::io::IsTerminal as _;
use std::path::PathBuf;

use ringfort_client::terminal::escape;
use ringfort_cluster::config::{Config, closing_change};
use ringfort_cluster::meta::plan::split::listed;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::sort;
use ringfort_ring::NodeId;
use ringfort_toolkit::access::find::{
    Proposal, Target, address_of, connect, description, map_from, query_json,
};
use ringfort_toolkit::access::meta_group::{MetaGroup, ProposalError};
use ringfort_toolkit::access::poller::Poller;
use ringfort_toolkit::settings;
use ringfort_toolkit::status::{Moves, NodeState, Status, durability_sentence, split_progress};
use ringfort_toolkit::terminal::confirm::{Consent, announcement};
use ringfort_toolkit::terminal::output::{
    ColorChoice, Style, bar, bytes, counted, cut, out, out_in_place, width,
};
use ringfort_toolkit::terminal::waiting::{Muted, name_wait};
use ringfort_wire::map::{DurabilityStep, LeaseStep};
use ringfort_wire::{ClusterMap, MetaChange};

use super::plan::{Planned, fetch_cluster, with_status};
pub(super) use pace::Pace;
use steps::PlanSteps;

/// Maximum number of attempts if the membership changes concurrently. Each attempt makes a new plan.
const ATTEMPTS: usize = 3;
/// Number of cheap polls of one node's map between two full status polls: on a terminal, and with redirected output.
const MAP_POLLS: (u32, u32) = (4, 20);
/// Longest wait for the next transfer of a leadership, µs. A leader tries one every 5 s.
const TRANSFER_WAIT_US: u64 = 12_000_000;

/// The part of the cluster map that is read between two full status polls.
#[derive(Debug, serde::Deserialize)]
struct MapProbe {
    change: Option<serde::de::IgnoredAny>,
}

/// Apply a config file to the running cluster.
///
/// Prints the plan, submits it to the cluster and shows the progress until it is done. Clients are served throughout.
/// You can interrupt the command once it shows progress: the cluster continues by itself. Running the command again
/// submits whatever is missing, and shows the progress.
/// Applying a different file replaces the change in progress; `ringfort abort` reverts it, except for `partitions`,
/// `durability`, `lost_partitions` and the settings.
///
/// When it succeeds, each key of the file is in force, or is named with the processes that need a restart for it.
/// New nodes can be started before or after this command: nothing moves to them until they have joined.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort apply configs/local.toml
  ringfort apply configs/local.toml --no-wait
  ringfort apply fewer-nodes.toml --at 127.0.0.1:7001 --yes")]
#[command(mut_arg("yes", |yes| yes.help("Do not ask before copies are deleted, keys evicted or partitions split, and allow the removal of more than one node")))]
pub(super) struct Args {
    #[command(flatten)]
    proposal: Proposal,
    #[command(flatten)]
    consent: Consent,
    /// Carry out only the plan to which `ringfort plan` gave this id, and refuse if the cluster or the file has changed since
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
    /// Return once the cluster has accepted the change, without waiting for the moves
    #[arg(long)]
    no_wait: bool,
    /// When to use colours
    #[arg(long, value_enum, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    color: ColorChoice,
}

/// Abort the membership change in progress.
///
/// Replicas that have moved are moved back, and nodes that were added leave again, so the cluster returns to its state
/// before the change. That takes time too: `ringfort status` shows the progress.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort abort
  ringfort abort --config prod.toml --no-wait")]
pub(super) struct AbortArgs {
    /// The file that describes the cluster [default: configs/local.toml, else data/demo/local.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Return once the cluster has accepted the abort, without waiting for the moves
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    tls: ringfort_client::tls::Flags,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let mut attempt = 1;
    let mut confirmed = None;
    let (planned, epoch) = loop {
        let planned = Planned::of(&args.proposal)?;
        anyhow::ensure!(
            !(planned.may_be_twin && planned.plan.is_empty()),
            "{}; if you mean the new cluster, give --at one of its nodes",
            super::plan::MAY_BE_TWIN
        );
        if let Some(id) = args.plan.as_deref().filter(|id| !id.trim().eq_ignore_ascii_case(&planned.id())) {
            anyhow::bail!(
                "the plan is now {}, not {}: the cluster or the file has changed, or the id is mistyped. Review it again with `ringfort plan`",
                planned.id(),
                escape(id)
            );
        }
        // A retry makes a new plan but does not print it again.
        if attempt == 1 {
            planned.show(Style::of_stdout(args.color));
        }
        if planned.plan.is_empty() {
            // There is nothing to submit, but an earlier change may still be in progress, so wait for that one.
            let epoch = planned.map.planned_epoch;
            break (planned, epoch);
        }
        let removed = planned.removed();
        // Several missing nodes more likely mean the wrong file than an intended removal.
        anyhow::ensure!(
            removed.len() < 2 || args.consent.yes,
            "the file lacks {} nodes of the cluster ({}): add --yes if all of them are to leave",
            removed.len(),
            removed.join(", ")
        );
        // The new plan of a retry may delete more than was confirmed.
        if let Some(warning) = warning_of(&planned).filter(|warning| confirmed.as_ref() != Some(warning)) {
            args.consent.confirm_announcement(&warning)?;
            confirmed = Some(warning);
        }
        match propose(&planned, |line| _ = out(line)) {
            Ok(epoch) => break (planned, epoch),
            // A new plan, as some splits need, has not been reviewed.
            Err(ProposalError::Outdated(_)) if attempt < ATTEMPTS && args.plan.is_none() => attempt += 1,
            Err(error) => anyhow::bail!(error),
        }
    };
    if args.no_wait {
        return Ok(());
    }
    settings::wait_until_spread(&args.proposal.target(), &planned.settings.changes);
    let (config, target) = (&planned.config, &args.proposal.target());
    let started_us = SystemClock.now().boot_us;
    let ended = wait(config, target, epoch, attempt > 1 || !planned.plan.is_empty())?;
    let moves_leaders = planned.changes_leaders() || planned.plan.leader_changes > 0;
    let leaders = moves_leaders.then(|| wait_for_leaders(config, target, epoch)).transpose()?;
    ended.iter().for_each(|map| report_done(map, started_us));
    match leaders {
        Some(Err(absent)) => {
            _ = out(&format!("other nodes lead some partitions until {absent} can: see `ringfort status`"))
        }
        Some(Ok(sentence)) if planned.changes_leaders() => _ = out(&sentence),
        _ => {}
    }
    Ok(())
}

fn report_done(map: &ClusterMap, started_us: u64) {
    let seconds = SystemClock.now().boot_us.saturating_sub(started_us) as f64 / 1e6;
    out(&format!("done in {seconds:.1} s: cluster {} at epoch {}", map.name, map.epoch));
}

pub(super) fn abort(args: AbortArgs) -> anyhow::Result<()> {
    let target = Target { config: args.config, at: None, tls: args.tls };
    let config = target.file()?.0;
    let (map, _) = fetch_cluster(&config, &target)?;
    if let Some(loss) = loss_of_abort(&map) {
        args.consent.confirm(&loss)?;
        // An abort names no change, so it would also revert one that was made while the question was open.
        anyhow::ensure!(
            fetch_cluster(&config, &target)?.0.planned_epoch <= map.planned_epoch,
            "another change has replaced this one, so nothing was aborted: see `ringfort status`"
        );
    }
    let map = MetaGroup::of(&config, "abort")?.write(&map, &MetaChange::Abort)?;
    out("the change is aborted: the cluster returns to its previous state");
    if args.no_wait {
        return Ok(());
    }
    let started_us = SystemClock.now().boot_us;
    wait(&config, &target, map.planned_epoch, true)?.iter().for_each(|map| report_done(map, started_us));
    Ok(())
}

/// Announces the parts of a plan that need consent: a split that the file names, and deletions.
fn warning_of(planned: &Planned) -> Option<String> {
    let loss = loss_of(planned);
    if planned.wanted.partitions == planned.map.partitions || planned.wanted.are_partitions_auto {
        return loss.as_deref().map(announcement);
    }
    let loss = loss.map(|loss| format!(", and will lose {loss}")).unwrap_or_default();
    Some(format!(
        "{} will split into {} partitions for good{loss}",
        description(),
        planned.wanted.partitions.get()
    ))
}

/// Says which copies and keys a plan deletes. `None` if it only adds copies, or moves them between nodes that stay.
pub(super) fn loss_of(planned: &Planned) -> Option<String> {
    let copies = loss(&planned.map, planned.wanted.replicas, &planned.removed());
    let keys = planned.settings.evicts.then(|| "the keys that are evicted to fit maxmemory".to_owned());
    copies.into_iter().chain(keys).reduce(|copies, keys| format!("{copies}, and {keys}"))
}

/// Says which copies an abort deletes: those that the change in progress adds.
fn loss_of_abort(map: &ClusterMap) -> Option<String> {
    let before = map.change.as_ref().filter(|change| !change.is_abort)?;
    let added = map.nodes.iter().filter(|node| before.nodes.iter().all(|old| old.id != node.id));
    loss(map, before.replicas, &added.map(|node| node.id.0.as_str()).collect::<Vec<_>>())
}

/// Says what the cluster of `map` loses if it goes on with `replicas` copies, and without the `removed` nodes.
fn loss(map: &ClusterMap, replicas: u16, removed: &[&str]) -> Option<String> {
    let nodes = format!("{} {}", if removed.len() == 1 { "node" } else { "nodes" }, removed.join(", "));
    let dropped = map.replicas.saturating_sub(replicas);
    let copies = format!("{dropped} of the {} copies of every key", map.replicas);
    match (dropped, removed) {
        (0, []) => None,
        (0, _) => Some(format!("{nodes}, whose copies are deleted once other nodes have them")),
        (_, []) => Some(copies),
        _ => Some(format!("{copies}, and {nodes}")),
    }
}

/// Submits a plan to the meta group, and returns the epoch at which it was accepted. `report` prints a line about each delay.
///
/// # Errors
/// The peer secret cannot be read, or the meta group has not accepted all of the plan.
pub(super) fn propose(planned: &Planned, report: fn(&str)) -> Result<u64, ProposalError> {
    let meta_group = MetaGroup::of(&planned.config, "apply")
        .map_err(|error| ProposalError::Refused(format!("{error:#}")))?;
    let write = |map: &ClusterMap, change: &MetaChange| meta_group.write(map, change);
    let mut steps = PlanSteps::new(&write);
    let mut request = planned.plan.request(&planned.map, &planned.wanted);
    // An open cluster must not wait for a split, which may be cancelled.
    if let Some(password) = &planned.settings.password {
        let map = meta_group
            .current_map(&planned.map)
            .map_err(|error| ProposalError::Unconfirmed(error.to_string()))?;
        if let Some(change) = closing_change(&map, password).map_err(ProposalError::Refused)? {
            steps.write(&map, &change)?;
        }
    }
    // The split precedes the other changes, so that none of them is made if it is cancelled.
    if planned.wanted.partitions != planned.map.partitions {
        let map = split::run(&mut steps, &planned.map, planned.wanted.partitions, report)?;
        if planned.plan.is_provisional {
            return Err(ProposalError::Outdated("the partitions have split; plan again".to_owned()));
        }
        // Without another change, the cluster places the children itself once their snapshots are written.
        let keeps_auto = planned.wanted.are_partitions_auto == map.sizing().are_partitions_auto;
        if planned.plan.changes.len() <= 1 && keeps_auto {
            return Ok(map.planned_epoch);
        }
        request.planned_epoch = map.planned_epoch;
    }
    // The settings precede the moves, which the plan has judged by the new memory limit.
    let values = settings::values_of(&planned.settings.changes);
    if !values.is_empty() {
        let map = steps.write(&planned.map, &MetaChange::Set(values))?;
        if !planned.changes_members {
            return Ok(map.planned_epoch);
        }
    } else if !planned.changes_members {
        return Ok(planned.map.planned_epoch);
    }
    let mut map = steps.write(&planned.map, &MetaChange::Apply(Box::new(request)))?;
    if planned.wanted.fsync != planned.map.wants_fsync() {
        let step = DurabilityStep::Request { fsync: planned.wanted.fsync, planned_epoch: map.planned_epoch };
        map = steps.write(&map, &MetaChange::Durability(step))?;
    }
    if planned.empties_lost_partitions != map.empties_lost_partitions() {
        let step =
            LeaseStep::Set { is_on: planned.empties_lost_partitions, planned_epoch: map.planned_epoch };
        map = steps.write(&map, &MetaChange::Lease(step))?;
    }
    // This follows the members, so that an abort of their change restores the leaders too.
    if planned.changes_leaders() {
        let name = planned.leaders.name.clone();
        map = steps.write(&map, &MetaChange::Leaders { name, planned_epoch: map.planned_epoch })?;
    }
    Ok(map.planned_epoch)
}

/// Shows the progress of the change that was planned at `epoch` until it is done. `is_new` is true if this process
/// submitted the change. Returns the last map, unless there was no change to wait for.
fn wait(config: &Config, target: &Target, epoch: u64, is_new: bool) -> anyhow::Result<Option<ClusterMap>> {
    let is_terminal = std::io::stdout().is_terminal();
    let started_us = SystemClock.now().boot_us;
    let (mut poller, mut last) = (Poller::default(), String::new());
    let (mut pace, mut voters) = (Pace::default(), Vec::<String>::new());
    for poll in 0.. {
        // Asking every process for its map would cost a large cluster more than the moves do.
        let of_voter =
            voters.get(poll % voters.len().max(1)).and_then(|at| with_status(map_from(at).ok()?).ok());
        let Some((map, status)) =
            poller.record(of_voter.map_or_else(|| fetch_cluster(config, target), Ok))?
        else {
            continue;
        };
        let is_up =
            |id: &&NodeId| status.nodes.iter().any(|node| node.id == **id && node.state == NodeState::Up);
        let members = map.meta.nodes().into_iter().filter(is_up).filter_map(|id| map.node(id));
        voters = members.map(|node| address_of(node).to_owned()).collect();
        // A lagging node may answer with a map from before the change. That map must not be mistaken for completion.
        let is_old = map.planned_epoch < epoch;
        let seconds = SystemClock.now().boot_us.saturating_sub(started_us) as f64 / 1e6;
        if !is_old && !is_changing(&map) {
            if is_terminal && !last.is_empty() {
                out_in_place("");
            }
            return Ok((is_new || !last.is_empty()).then_some(map));
        }
        anyhow::ensure!(
            map.planned_epoch <= epoch,
            "another change has replaced this one: `ringfort status --watch` shows the progress"
        );
        let mut has_news = false;
        if !is_old {
            let line = progress_of(&map, &status, &mut pace, seconds, width());
            has_news = line != last;
            if is_terminal {
                out_in_place(&line);
            } else if has_news {
                out(&line);
            }
            last = line;
        }
        // The pause after a new line is no sign of trouble.
        let _muted = has_news.then(Muted::default);
        name_wait("the change to go on; `ringfort status` shows what holds it up");
        pause(&map, if is_terminal { MAP_POLLS.0 } else { MAP_POLLS.1 });
    }
    Ok(None)
}

/// Waits for the transfers that follow the change at `epoch`. Returns a sentence on where the leaders are, or else the nodes
/// that cannot lead now. That is no error, because leaders are only a preference.
fn wait_for_leaders(config: &Config, target: &Target, epoch: u64) -> anyhow::Result<Result<String, String>> {
    let (mut poller, mut fewest, mut progress_us) = (Poller::default(), usize::MAX, 0);
    loop {
        let Some((map, status)) = poller.record(fetch_cluster(config, target))? else { continue };
        let wanted = map.groups.iter().map(|group| group.wanted_leader()).zip(&status.partitions);
        let awaited: Vec<&str> = wanted
            .filter(|(node, partition)| partition.leader.as_ref() != Some(node))
            .map(|(node, _)| node.0.as_str())
            .collect();
        let now_us = SystemClock.now().boot_us;
        if awaited.is_empty() && map.planned_epoch >= epoch {
            let sentence =
                status.leadership.sentences.first().map_or("the leaders are spread", String::as_str);
            return Ok(Ok(sentence.to_owned()));
        }
        // A slow node gets no leadership for half a minute.
        let cannot_lead = |id: &&str| {
            let mut nodes = status.nodes.iter().filter(|node| node.id.0 == *id);
            nodes.any(|node| node.state == NodeState::Down || node.is_disk_slow || node.slow_reason.is_some())
        };
        if awaited.len() < fewest {
            (fewest, progress_us) = (awaited.len(), now_us);
        } else if now_us > progress_us + TRANSFER_WAIT_US || fewest > 0 && awaited.iter().all(cannot_lead) {
            return Ok(Err(sort::distinct(awaited).join(", ")));
        }
        name_wait("the leaders to move");
        // A poll costs the nodes as much as they have replicas.
        (0..map.partitions.get().div_ceil(64)).for_each(|_| Poller::pause());
    }
}

/// Waits until the next full status poll, which costs every node and proxy time that they could spend on clients.
/// Meanwhile it polls only one node's map, and returns early if the change has ended or that node does not answer.
fn pause(map: &ClusterMap, map_polls: u32) {
    let mut members = map.nodes.iter().filter(|node| !node.is_leaving);
    let mut client = members.find_map(|node| connect(address_of(node)).ok());
    // A larger map is read less often.
    let pauses = u32::from(map.partitions.get().div_ceil(128)).min(map_polls);
    for _ in 0..map_polls / pauses {
        (0..pauses).for_each(|_| Poller::pause());
        let seen: Option<MapProbe> = client.as_mut().and_then(|client| query_json(client, "MAP").ok());
        if seen.is_none_or(|seen| seen.change.is_none()) {
            return;
        }
    }
}

/// Whether replicas are moving, a split has yet to finish, or nodes have yet to sync their logs for a change to `fsync`.
pub(super) fn is_changing(map: &ClusterMap) -> bool {
    map.change.is_some() || split::is_running(map) || map.wants_fsync() != map.fsync
}

/// Formats the progress of the moves or, once they are done, of the change to `fsync` or the split.
pub(super) fn progress_of(
    map: &ClusterMap,
    status: &Status,
    pace: &mut Pace,
    seconds: f64,
    width: usize,
) -> String {
    let silent = status.nodes.iter().filter(|node| node.state == NodeState::Down).map(|node| &node.id);
    let silent = listed(silent).map(|nodes| format!("no answer from {nodes}; ")).unwrap_or_default();
    match durability_sentence(map.durability_change().awaited())
        .or_else(|| split_progress(map.split_state()?))
    {
        Some(sentence) if map.change.is_none() => {
            cut(&format!("{silent}{sentence}"), width.saturating_sub(1))
        }
        _ => {
            let sent = pace.sent(&status.moves, seconds);
            let waits = waits(map, status, sent.is_none());
            progress(&status.moves, sent.filter(|_| waits.is_empty()).unwrap_or(0), seconds, &waits, width)
        }
    }
}

/// Returns a suffix for the progress line that names the nodes which hold the moves up. Empty if there are none.
fn waits(map: &ClusterMap, status: &Status, is_stalled: bool) -> String {
    let absent: Vec<&str> =
        map.nodes.iter().filter(|n| n.store_id == 0 && !n.is_leaving).map(|n| n.id.0.as_str()).collect();
    if !absent.is_empty() {
        return format!("; waiting for {} to start", absent.join(", "));
    }
    let joining = map
        .groups
        .iter()
        .flat_map(|group| group.replicas.iter().filter(|replica| group.joining.contains(&replica.id)));
    let receivers: Vec<_> = joining.map(|replica| &replica.node).collect();
    let silent =
        status.nodes.iter().filter(|node| node.state == NodeState::Down && receivers.contains(&&node.id));
    let silent = listed(silent.map(|node| &node.id)).map(|nodes| format!("; no answer from {nodes}"));
    let overdue =
        listed(receivers.into_iter().filter(|_| is_stalled)).map(|nodes| format!("; waiting for {nodes}"));
    silent.or(overdue).unwrap_or_default()
}

/// Formats a progress line such as `[=====>    ] 12 of 48 replicas, 2 in progress, 1.2 MiB left, 3.1 MiB/s, 4 s left`.
/// Parts are omitted to fit `width`.
fn progress(moves: &Moves, sent: u64, seconds: f64, waits: &str, width: usize) -> String {
    let rate = if seconds > 0.0 { sent as f64 / seconds } else { 0.0 };
    let (speed, time) = if rate > 0.0 {
        (format!(", {}/s", bytes(rate as u64)), format!(", {:.0} s left", moves.bytes_left as f64 / rate))
    } else {
        Default::default()
    };
    let bar = bar(moves.done, moves.total);
    let count = format!("{} of {}", moves.done, counted(moves.total, "replica", "replicas"));
    let forms = [
        format!(
            "{bar} {count}, {} in progress, {} left{speed}{time}{waits}",
            moves.active,
            bytes(moves.bytes_left)
        ),
        format!("{bar} {count}{time}{waits}"),
    ];
    let fitting = forms.into_iter().find(|line| line.len() < width);
    fitting.unwrap_or_else(|| cut(&format!("{count}{waits}"), width.saturating_sub(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_says_what_is_left() {
        let moves = Moves { total: 48, done: 12, active: 2, bytes_left: 3 << 20, seconds_left: 1 };
        assert_eq!(
            progress(&moves, 1 << 20, 2.0, "; waiting for n4 to start", 200),
            "[=======>                      ] 12 of 48 replicas, 2 in progress, 3.0 MiB left, 512.0 KiB/s, 6 s left; \
             waiting for n4 to start"
        );
        assert_eq!(
            progress(&moves, 1 << 20, 2.0, "", 80),
            "[=======>                      ] 12 of 48 replicas, 6 s left"
        );
        assert_eq!(progress(&moves, 0, 2.0, "; waiting", 40), "12 of 48 replicas; waiting");
        let done = Moves { total: 0, done: 0, active: 0, bytes_left: 0, seconds_left: 0 };
        let line = progress(&done, 0, 0.0, "", 200);
        assert_eq!(line, format!("[{}] 0 of 0 replicas, 0 in progress, 0 B left", "=".repeat(30)));
    }
}
