//! `ringfort plan` shows what applying a config file would do, and changes nothing.

mod lost_partitions;
mod offline;
mod password;
mod restarts;
mod settings;
mod twin;
mod view;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use ringfort_cluster::config::{Config, ConfigError, Place};
use ringfort_cluster::meta::plan::split::{SplitRoom, auto_count, plan_split};
use ringfort_cluster::meta::plan::{
    Difference, ObservedCluster, ObservedGroup, ObservedNode, Plan, Refusal, Wanted, plan_change,
};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{NodeId, PartitionCount};
use ringfort_toolkit::access::find::{
    IS_IT_RUNNING, OtherName, Proposal, Target, check_new_addresses, map_of,
};
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::{self, NodeState, Status, fetch_status_of};
use ringfort_toolkit::terminal::output::{ColorChoice, Style, counted, out, width};
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::LeaderPreference;
use ringfort_wire::settings::{MAXMEMORY, MAXMEMORY_POLICY};

use restarts::Restarts;
use twox_hash::XxHash3_64;

pub(super) use settings::SettingsPlan;
pub(super) use twin::MAY_BE_TWIN;

/// Maximum number of attempts to plan while the refusals are transient.
const ATTEMPTS: usize = 10;
/// Time between two attempts to plan.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Exit code when the file asks for changes.
const CHANGES: u8 = 2;

/// Show what applying a config file would do, without changing anything.
///
/// Compares the file's nodes, their weights, zones, memory and addresses, `partitions`, `replicas`, `leaders`, `durability`,
/// `lost_partitions`, `password_file`, the limits on moves and the settings with the running cluster. Prints what would move where, what that
/// costs, and any warnings. It also names the processes that need a restart for other keys, such as those of TLS.
///
/// HOLDS counts the partitions of which a node has a replica, and LEADS those that it should lead. PEAK is the data
/// that the node receives while the replicas that it gives up may still be there. Exits with 0 if there is nothing to
/// do, 2 if there are changes, and 1 if they are refused or the cluster does not answer.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort plan configs/local.toml
  ringfort plan more-nodes.toml --at 127.0.0.1:7001
  ringfort plan more-nodes.toml --from configs/local.toml
  ringfort plan more-nodes.toml --json | jq '.replicas_moved, .minimum'")]
pub(super) struct Args {
    #[command(flatten)]
    proposal: Proposal,
    /// Compare with a new cluster of this file, and ask no node; also show what the loss of each node or zone leaves
    #[arg(long, value_name = "OLD", conflicts_with_all = ["at", "port", "reuse_ids", "without_new_nodes"])]
    from: Option<PathBuf>,
    /// Print JSON, with every move
    #[arg(long)]
    json: bool,
    /// When to use colours
    #[arg(long, value_enum, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    color: ColorChoice,
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let planned = match &args.from {
        Some(old) => offline::plan(old, &args.proposal.file)?,
        None => Planned::of(&args.proposal)?,
    };
    if args.json {
        out(&serde_json::to_string_pretty(&Shown {
            plan: &planned.plan,
            notes: &planned.notes,
            id: planned.id(),
        })?);
    } else {
        planned.show(Style::of_stdout(args.color));
        if args.from.is_some() {
            out(&view::losses(&planned.plan, Style::of_stdout(args.color), width()));
        } else if !planned.plan.is_empty() {
            out(&format!(
                "id       {0}: `ringfort apply --plan {0}` carries out no other plan",
                planned.id()
            ));
            if planned.plan.is_provisional {
                out("         it then stops after the split, on whose result the moves depend");
            }
        }
    }
    Ok(if planned.plan.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(CHANGES) })
}

/// What `ringfort plan --json` prints.
#[derive(serde::Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    plan: &'a Plan,
    notes: &'a [String],
    id: String,
}

/// What a plan follows of a config file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    File,
    /// `partitions`, `leaders` and `lost_partitions` stay as they are.
    Members,
}

/// A plan together with its inputs.
pub(super) struct Planned {
    pub(super) config: Config,
    pub(super) map: ClusterMap,
    pub(super) wanted: Wanted,
    pub(super) leaders: LeaderPreference,
    /// Whether `lost_partitions` will be `"empty"`.
    pub(super) empties_lost_partitions: bool,
    pub(super) plan: Plan,
    pub(super) settings: SettingsPlan,
    /// Whether the plan changes more than settings.
    pub(super) changes_members: bool,
    /// What the operator should know besides the changes, one sentence each.
    pub(super) notes: Vec<String>,
    /// The keys of the file that the cluster cannot follow, each with the reason.
    left_out: Vec<(Place, String)>,
    /// Whether some of the notes ask for a restart.
    needs_restart: bool,
    /// Whether the cluster is new and empty, and nothing shows that it is the one in use.
    pub(super) may_be_twin: bool,
    file: String,
}

impl Planned {
    /// Queries the cluster and plans the change to the proposed file. Retries if all refusals are transient.
    ///
    /// # Errors
    /// The file is invalid, the cluster does not answer, or the change is refused.
    pub(super) fn of(proposal: &Proposal) -> anyhow::Result<Self> {
        let file = &proposal.file;
        let config = proposal.config()?;
        let mut attempt = 1;
        loop {
            let (mut map, status) = fetch_cluster(&config, &proposal.target())
                .map_err(|error| with_places(error, &config, file))?;
            let may_be_twin = if proposal.at.is_some() {
                check_new_addresses(&config, &file.display().to_string(), &map)?;
                false
            } else {
                twin::check(&config, &map, &status)?
            };
            let mut wanted = Wanted::of_config(&config, &map);
            if proposal.without_new_nodes {
                leave_out_new_nodes(&mut wanted, &map)?;
            }
            // The other keys change in the second step: `leaders` may name a new node, a higher `maxmemory` may need one, and
            // new partitions would be placed twice.
            let scope = if wanted.nodes.len() == config.nodes.len() { Scope::File } else { Scope::Members };
            if proposal.reuse_ids {
                map.former_nodes.retain(|id| !wanted.nodes.contains_key(id));
            }
            let name = file.display().to_string();
            let settings = match scope {
                Scope::File => SettingsPlan::fetch(&config, &name, (&map, &status), &|_| true),
                Scope::Members => Ok(SettingsPlan::default()),
            };
            let restarts = Restarts::fetch(&config, file, &proposal.target(), &status);
            let planned =
                settings.and_then(|it| Self::with(config.clone(), wanted, scope, it, &name, (map, status)));
            match planned.and_then(Self::complete) {
                Ok(mut planned) => {
                    planned.notes.extend(may_be_twin.then(|| MAY_BE_TWIN.to_owned()));
                    planned.notes.extend(restarts.notes());
                    planned.may_be_twin = may_be_twin;
                    planned.needs_restart = restarts.is_any_needed();
                    return Ok(planned);
                }
                Err(refusals) if attempt < ATTEMPTS && refusals.iter().all(|refusal| refusal.may_pass) => {
                    attempt += 1;
                    name_wait("the cluster to be ready for this change");
                    pause(RETRY_DELAY);
                }
                Err(refusals) => return Err(refused(file, refusals)),
            }
        }
    }

    /// Refuses a plan that leaves a key out, so that the success of `apply` means that the file holds.
    fn complete(self) -> Result<Self, Vec<Refusal>> {
        let refusal = |(place, text)| Refusal { place, text, may_pass: false };
        if self.left_out.is_empty() {
            Ok(self)
        } else {
            Err(self.left_out.into_iter().map(refusal).collect())
        }
    }

    /// Plans as much of `config` as the cluster can follow, with a note for each other key. Of the settings, only those
    /// that are `due` change. `file` names the config in messages.
    ///
    /// # Errors
    /// The change is refused.
    pub(super) fn new(
        config: Config,
        due: &OrderedSet<String>,
        file: &str,
        cluster: (ClusterMap, Status),
    ) -> Result<Self, Vec<Refusal>> {
        let wanted = Wanted::of_config(&config, &cluster.0);
        let settings =
            SettingsPlan::fetch(&config, file, (&cluster.0, &cluster.1), &|name| due.contains(name))?;
        let mut planned = Self::with(config, wanted, Scope::File, settings, file, cluster)?;
        planned.notes.extend(planned.left_out.drain(..).map(|(_, text)| text));
        Ok(planned)
    }

    /// Plans the change to `wanted`, and to the other keys of `config` that are in `scope`.
    ///
    /// # Errors
    /// The change is refused.
    pub(super) fn with(
        config: Config,
        wanted: Wanted,
        scope: Scope,
        settings: SettingsPlan,
        file: &str,
        (mut map, status): (ClusterMap, Status),
    ) -> Result<Self, Vec<Refusal>> {
        // `RINGFORT MAP` shows no setting's value, but the plan's checks of the memory need these two.
        map.settings.insert(MAXMEMORY.to_owned(), status.maxmemory_bytes.to_string());
        map.settings
            .extend(status.maxmemory_policy.clone().map(|policy| (MAXMEMORY_POLICY.to_owned(), policy)));
        let rooms =
            status.nodes.iter().filter_map(|node| Some((node.id.clone(), node.split_room?))).collect();
        let planned = Self::observing(config, wanted, scope, settings, file, (map, &facts(&status), &rooms))?;
        match status.nodes.iter().find(|node| node.has_diverged && !planned.plan.moves.is_empty()) {
            None => Ok(planned),
            Some(node) => {
                let text = format!(
                    "{} has diverged, and a move could stop that node: save its keys and rebuild it first",
                    node.id
                );
                Err(vec![Refusal { place: Place::File, text, may_pass: false }])
            }
        }
    }

    /// Like [`Self::with`], for a cluster that need not exist.
    fn observing(
        config: Config,
        mut wanted: Wanted,
        scope: Scope,
        mut settings: SettingsPlan,
        file: &str,
        (mut map, observed, rooms): (ClusterMap, &ObservedCluster, &OrderedMap<NodeId, SplitRoom>),
    ) -> Result<Self, Vec<Refusal>> {
        // The map still lists a node that was added again among the former nodes.
        for member in &map.nodes {
            map.former_nodes.remove(&member.id);
        }
        settings.apply_to(&mut map);
        let (mut notes, mut left_out) =
            (std::mem::take(&mut settings.notes), std::mem::take(&mut settings.left_out));
        left_out.extend(config.sharded_note(&map).map(|text| (Place::Cluster("sharded"), text)));
        left_out.extend(config.implied_tags_note(&map).map(|text| (Place::Cluster("implied_tags"), text)));
        let keys = Some(&config.cluster).filter(|_| scope == Scope::File);
        let empties_lost_partitions =
            keys.map_or_else(|| map.empties_lost_partitions(), |keys| keys.empties_lost_partitions);
        let leaders = match keys.and_then(|keys| keys.leaders.clone()) {
            Some(name) => LeaderPreference { name, ..LeaderPreference::default() },
            None => map.leader_preference().clone(),
        };
        if scope == Scope::Members {
            (wanted.partitions, wanted.are_partitions_auto) =
                (map.partitions, map.sizing().are_partitions_auto);
        } else if wanted.are_partitions_auto {
            wanted.partitions = auto_count(&map, &wanted, &leaders, observed, rooms);
        } else if wanted.partitions.get() < map.partitions.get() {
            left_out
                .push((Place::Cluster("partitions"), fewer_partitions(wanted.partitions, map.partitions)));
            wanted.partitions = map.partitions;
        }
        let split = (wanted.partitions != map.partitions)
            .then(|| plan_split(&map, &wanted, &leaders, observed, rooms));
        let mut plan = match split {
            // Nobody has asked for this split, so it must not hold up the change, such as the replacement of a dead node.
            Some(Err(refusals)) if wanted.are_partitions_auto && refusals.iter().any(|it| !it.may_pass) => {
                wanted.partitions = map.partitions;
                let plan = plan_change(&map, &wanted, &leaders, observed)?;
                notes.push(format!("a later `ringfort apply` splits the partitions: {}", refusals[0].text));
                plan
            }
            Some(plan) => plan?,
            None => plan_change(&map, &wanted, &leaders, observed)?,
        };
        lost_partitions::add_to(&mut plan, &map, empties_lost_partitions);
        lost_partitions::check(&map, empties_lost_partitions)?;
        let changes_members = !plan.is_empty();
        plan.warnings.extend(config.zone_warning().filter(|_| changes_members));
        settings.add_to(&mut plan, &map);
        if let Some(path) = config.cluster.password_file.as_ref().filter(|_| settings.password.is_some()) {
            let (from, to) = (Some(String::new()), Some(path.display().to_string()));
            plan.changes.push(Difference { node: None, key: "password_file", from, to });
        }
        Ok(Self {
            config,
            map,
            wanted,
            leaders,
            empties_lost_partitions,
            plan,
            settings,
            changes_members,
            notes,
            left_out,
            needs_restart: false,
            may_be_twin: false,
            file: file.to_owned(),
        })
    }

    /// Stands for this cluster, its last change of members, and all that the plan changes and moves. Sizes do not count.
    pub(super) fn id(&self) -> String {
        let Self { map, plan, .. } = self;
        let parts =
            (map.cluster_id.to_string(), map.planned_epoch, &plan.changes, &plan.moves, &plan.meta_moves);
        format!("{:012x}", XxHash3_64::oneshot(serde_json::json!(parts).to_string().as_bytes()) >> 16)
    }

    /// Prints the plan as text.
    pub(super) fn show(&self, style: Style) {
        out(&self.text(style, width()));
    }

    /// Formats the plan as text.
    pub(super) fn text(&self, style: Style, width: usize) -> String {
        let Self { config, map, plan, notes, file, .. } = self;
        if plan.is_empty() && self.needs_restart {
            return view::render_restart(plan, notes, map, file, style, width);
        }
        view::render(plan, notes, map, config.cluster.moving, file, style, width)
    }

    /// Whether the plan changes the key `leaders`, or ends the exceptions to it.
    pub(super) fn changes_leaders(&self) -> bool {
        let now = self.map.leader_preference();
        now.name != self.leaders.name || now.transferred != self.leaders.transferred
    }

    /// Returns the ids of the nodes that the plan removes.
    pub(super) fn removed(&self) -> Vec<&str> {
        let removed = self.plan.changes.iter().filter(|change| change.node.is_some() && change.to.is_none());
        removed.filter_map(|change| change.node.as_ref()).map(|id| id.0.as_str()).collect()
    }
}

/// The problem of a file that has fewer partitions than its cluster.
pub(super) fn fewer_partitions(file: PartitionCount, cluster: PartitionCount) -> String {
    format!(
        "partitions is {}, which only a new cluster gets: this one keeps its {}. Write that number or \"auto\", or remove the key",
        file.get(),
        cluster.get()
    )
}

/// Reduces a wanted membership to the first of two steps, which needs no node that is not running yet.
///
/// # Errors
/// The members that stay cannot hold all replicas.
fn leave_out_new_nodes(wanted: &mut Wanted, map: &ClusterMap) -> anyhow::Result<()> {
    wanted.nodes.retain(|id, _| map.node(id).is_some_and(|node| node.store_id != 0));
    wanted.replicas = wanted.replicas.min(map.replicas);
    anyhow::ensure!(
        wanted.nodes.len() >= usize::from(wanted.replicas),
        "only {} of the cluster's nodes would stay, for {}: add the new nodes first, then remove the old ones",
        wanted.nodes.len(),
        counted(wanted.replicas.into(), "replica", "replicas")
    );
    Ok(())
}

/// Fetches the newest map of the cluster of `config`, and the status that its nodes report.
///
/// # Errors
/// No node answers.
pub(super) fn fetch_cluster(config: &Config, target: &Target) -> anyhow::Result<(ClusterMap, Status)> {
    match &target.config {
        Some(file) => fetch_from_all(config, &file.display().to_string()),
        None => with_status(target.map_json()?),
    }
}

/// Fetches the newest map and the status through all processes of `config`. `file` names the config in messages.
///
/// # Errors
/// No node answers.
pub(super) fn fetch_from_all(config: &Config, file: &str) -> anyhow::Result<(ClusterMap, Status)> {
    with_status(map_of(config, file)?)
}

/// Fetches the map with its settings and users, through the peer ports.
fn whole_map(config: &Config, map: &ClusterMap) -> anyhow::Result<ClusterMap> {
    Ok(MetaGroup::of(config, "plan")?.current_map(map)?)
}

/// If `error` says that the cluster has another name than `config`, points at the lines of `file` that cannot change.
fn with_places(error: anyhow::Error, config: &Config, file: &Path) -> anyhow::Error {
    let refusals = error.downcast_ref::<OtherName>().and_then(|other| {
        let map = ClusterMap::from_json(other.map.to_string().as_bytes()).ok()?;
        let wanted = Wanted { partitions: map.partitions, ..Wanted::of_config(config, &map) };
        plan_change(&map, &wanted, map.leader_preference(), &ObservedCluster::default()).err()
    });
    refusals.map_or(error, |refusals| refused(file, refusals))
}

fn refused(file: &Path, refusals: Vec<Refusal>) -> anyhow::Error {
    ConfigError::at(file, refusals.into_iter().map(|refusal| (refusal.place, refusal.text))).into()
}

/// Parses a reply to `RINGFORT MAP` and fetches the status of the nodes in that map.
pub(super) fn with_status(json: serde_json::Value) -> anyhow::Result<(ClusterMap, Status)> {
    let map = ClusterMap::from_json(json.to_string().as_bytes())?;
    let status = fetch_status_of(&json)?;
    // A proxy answers with its cached map even if every node is down.
    let is_alive = status.nodes.iter().any(|node| node.state != NodeState::Down);
    anyhow::ensure!(is_alive, "no node of cluster {} answers; {IS_IT_RUNNING}", map.name);
    Ok((map, status))
}

/// Converts the status into the planner's input.
fn facts(status: &Status) -> ObservedCluster {
    // A leader that does not answer may have died a moment ago, so no majority is built on it.
    let answers =
        |id: &&NodeId| status.nodes.iter().any(|node| node.id == **id && node.state != NodeState::Down);
    let partition = |partition: &status::PartitionStatus| ObservedGroup {
        leader: partition.leader.clone(),
        live: partition
            .replicas
            .iter()
            .filter(|id| !partition.lagging.contains(id))
            .filter(answers)
            .cloned()
            .collect(),
        keys: partition.keys,
        bytes: partition.bytes,
    };
    let node = |node: &status::NodeStatus| -> (NodeId, ObservedNode) {
        let is_up = node.state != NodeState::Down;
        (node.id.clone(), ObservedNode { is_up, workers: node.workers, memory_bytes: node.memory_bytes })
    };
    ObservedCluster {
        partitions: status.partitions.iter().map(partition).collect(),
        meta: ObservedGroup {
            leader: status.meta_leader.clone(),
            live: status.meta_live.iter().filter(answers).cloned().collect(),
            ..ObservedGroup::default()
        },
        nodes: status.nodes.iter().map(node).collect(),
    }
}
