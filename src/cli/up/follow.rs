//! Keeps the cluster of `ringfort up` in line with its config file. Added nodes are started and join; removed nodes are
//! emptied and stopped.
//!
//! ```text
//! the file, stable for 500 ms --valid--> Due --accepted--> InProgress --all moves done--> Settled
//!      \--invalid: reported once          \--refused: reported; the next save retries------^
//! ```
//! Every poll recomputes the remaining work ([`decide::todo`]), so the next poll makes up for a failed one.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringfort_cluster::config::{Config, ConfigError, NodeConfig, Place};
use ringfort_cluster::meta::plan::{Refusal, Wanted};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::folder::kept_map;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::level;
use ringfort_ring::{NodeId, PartitionCount};
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::find;
use ringfort_toolkit::access::meta_group::ProposalError;
use ringfort_toolkit::access::port_offset::PortOffset;
use ringfort_toolkit::status::upgrade::Upgrade;
use ringfort_toolkit::status::{NodeState, Status};
use ringfort_toolkit::terminal::confirm::{Consent, announcement};
use ringfort_toolkit::terminal::output::{ColorChoice, Style, width};
use ringfort_wire::ClusterMap;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::announcements::Announcements;
use super::child::{Child, Phase};
use super::decide::{self, Ignored, Todo};
use super::{LABEL, Plan, node_spec, ports, prepare, report, show};
use crate::cli::admin::upgrade;
use crate::cli::apply;
use crate::cli::plan::{Planned, Scope, SettingsPlan, fetch_from_all};
use ringfort_server::node::delete_data;

/// Time between two checks of the file.
const POLL: Duration = Duration::from_millis(250);
/// How long the file must be unchanged before it is read, since an editor may still be writing.
const STABLE_US: u64 = 500_000;
/// Time between two polls of the cluster while there is work to do.
const BUSY_POLL: Duration = Duration::from_millis(500);
/// Each so many nodes add that time once more, because a poll asks all of them.
const NODES_PER_POLL: usize = 8;
/// Time between two polls of the cluster while idle. These polls only feed announcements, and each one wakes every
/// node.
const IDLE_POLL: Duration = Duration::from_secs(10);
/// Number of polls to wait for a refusal caused by the cluster's state to clear, for example while replicas catch up.
const ATTEMPTS: u32 = 10;
/// Longest time by which a node that does not start delays the banner of a cluster that needs an upgrade.
const UPGRADE_WAIT_US: u64 = 10_000_000;
/// Minimum time between two progress lines.
const PROGRESS_US: u64 = 2_000_000;

/// The cluster's map and status from one poll.
type ClusterView = (ClusterMap, Status);

/// Keeps the file's nodes running and applies changes of the file to the cluster.
pub(super) struct Reconciler<'a> {
    up: &'a Plan,
    phase: watch::Receiver<Phase>,
    children: OrderedMap<NodeId, Child>,
    /// The file's last valid content, with the running values for settings that cannot change.
    file: Config,
    /// The config that the processes run with.
    running: Config,
    state: State,
    watch: FileWatch,
    /// Epoch of the newest map received so far.
    epoch: u64,
    announcements: Announcements,
    /// The last reported reason for waiting, kept so that it is printed only once.
    last_obstacle: String,
    /// The last reported error in the file, kept so that it is printed only once.
    last_file_error: String,
    /// Whether the operator has been told that the cluster is not raised to a draft feature level.
    has_announced_draft: bool,
    /// The feature level to which this process has raised the cluster; 0 if it has not.
    raised_level: u16,
    /// Whether the last plan had notes.
    has_notes: bool,
    /// Whether the last save has changed keys that the running processes cannot follow.
    has_ignored_keys: bool,
    /// The settings that a save has asked for, until the cluster has them. A start asks for none, since it must not undo
    /// a CONFIG SET.
    due_settings: OrderedSet<String>,
    /// The value of `partitions` in the last valid file, if that is a number.
    named_partitions: Option<PartitionCount>,
    /// Whether a save has changed that value. A split cannot be undone, so an edit of another key must not start one.
    can_split: bool,
}

/// The progress of applying the file.
enum State {
    /// The file has yet to be submitted to the cluster.
    Due {
        /// Number of transient refusals so far.
        attempts: u32,
        /// Whether the plan has been shown.
        is_shown: bool,
        /// Whether this is the file as it was at startup, for which an empty plan is not reported.
        is_first: bool,
    },
    /// The cluster has accepted the change and is carrying it out.
    InProgress {
        /// The epoch at which the change was accepted.
        epoch: u64,
        started_us: u64,
        pace: apply::Pace,
        /// When the last progress line was printed.
        shown_us: u64,
        /// The last progress line.
        shown: String,
    },
    /// There is nothing to submit until the file changes.
    Settled {
        /// Whether the cluster still differs from the file.
        is_refused: bool,
    },
}

impl State {
    const DUE: Self = Self::Due { attempts: 0, is_shown: false, is_first: false };
    const REFUSED: Self = Self::Settled { is_refused: true };
    const SETTLED: Self = Self::Settled { is_refused: false };

    fn in_progress(epoch: u64) -> Self {
        let started_us = SystemClock.now().boot_us;
        Self::InProgress {
            epoch,
            started_us,
            pace: apply::Pace::default(),
            shown_us: 0,
            shown: String::new(),
        }
    }
}

impl<'a> Reconciler<'a> {
    /// Starts the nodes.
    pub(super) fn new(up: &'a Plan, phase: watch::Receiver<Phase>) -> Self {
        let start = |node: &NodeConfig| {
            let child = Child::start(node_spec(up, &node.id), Phase::StopNodes, phase.clone());
            (node.id.clone(), child)
        };
        // Read the map before starting the nodes, which may overwrite it.
        let announcements = Announcements::new(
            prepare::newest_map(&up.data_dir).ok().flatten().as_ref(),
            SystemClock.now().wall_ms,
        );
        Self {
            up,
            announcements,
            children: up.running.nodes.iter().map(start).collect(),
            phase,
            file: up.config.clone(),
            running: up.running.clone(),
            state: State::Due { attempts: 0, is_shown: false, is_first: true },
            watch: FileWatch::new(up.file.clone(), up.stamp),
            epoch: 0,
            last_obstacle: String::new(),
            last_file_error: String::new(),
            has_announced_draft: false,
            raised_level: 0,
            has_notes: false,
            has_ignored_keys: false,
            due_settings: OrderedSet::new(),
            named_partitions: up.named_partitions,
            can_split: false,
        }
    }

    /// Returns the node processes, ordered by node id.
    pub(super) fn children(&self) -> impl Iterator<Item = &Child> {
        self.children.values()
    }

    /// Stops following the file and returns the node processes.
    pub(super) fn into_children(self) -> Vec<Child> {
        self.children.into_values().collect()
    }

    /// Finishes an upgrade, and waits until every process has the new level, so that the first client can use it. Gives up
    /// after [`UPGRADE_WAIT_US`]: a later poll then finishes the upgrade.
    pub(super) async fn upgrade_before_ready(&mut self) {
        let stored = prepare::newest_map(&self.up.data_dir).ok().flatten();
        if stored.is_none_or(|map| map.feature_level >= level::NEWEST_FINAL) {
            return;
        }
        let deadline_us = SystemClock.now().boot_us + UPGRADE_WAIT_US;
        while SystemClock.now().boot_us < deadline_us {
            if self.fetch().await.is_err_and(|error| error.is::<AccessDenied>()) {
                return;
            }
            let (config, name) = (self.running.clone(), self.file_name());
            let level_of = |map: &serde_json::Value| map["feature_level"].as_u64();
            let maps = blocking(move || find::maps_of(&config, &name)).await;
            if maps.is_ok_and(|maps| maps.iter().all(|map| level_of(map) >= Some(level::NEWEST_FINAL.into())))
            {
                return;
            }
            sleep(POLL).await;
        }
    }

    /// Follows the file until the future is dropped.
    pub(super) async fn run(&mut self) {
        loop {
            let is_busy = self.is_busy();
            tokio::select! {
                () = self.watch.changed() => self.reload(),
                () = sleep(BUSY_POLL * self.running.nodes.len().div_ceil(NODES_PER_POLL) as u32), if is_busy => self.step().await,
                () = sleep(IDLE_POLL), if !is_busy => self.poll_idle().await,
            }
        }
    }

    /// Whether the cluster needs frequent polls: a change is pending, or a running node is not in the file and someone
    /// else may remove it.
    fn is_busy(&self) -> bool {
        let is_in_file = |node: &NodeConfig| self.file.node(&node.id).is_some();
        !matches!(self.state, State::Settled { .. }) || !self.running.nodes.iter().all(is_in_file)
    }

    /// Reloads the file, and schedules a change if it is valid and differs.
    fn reload(&mut self) {
        let path = &self.up.file;
        let shown = path.display();
        let read = || -> anyhow::Result<Config> {
            let config = Config::load(path)?;
            config.load_tls(path)?;
            config.load_peer_secret()?;
            self.up.offset.apply(config)
        };
        let config = read();
        let named_partitions = config.as_ref().ok().and_then(Config::fixed_partitions);
        if self.watch.has_changed() {
            return; // the file was being written, so the read may be partial
        }
        let config = match config {
            Ok(config) => config,
            Err(error) => {
                let text = format!("{error:#}");
                if text != self.last_file_error {
                    text.lines().for_each(report);
                    report(&format!("{shown} cannot be used as it is: nothing is changed"));
                    self.last_file_error = text;
                }
                return;
            }
        };
        self.last_file_error.clear();
        self.last_obstacle.clear();
        let (file, ignored) = decide::keep(&self.running, config);
        self.has_ignored_keys = !ignored.is_empty();
        report_ignored(path, ignored);
        let has_new_partitions = named_partitions != self.named_partitions;
        self.named_partitions = named_partitions;
        self.can_split |= has_new_partitions;
        // CONFIG SET may have changed the cluster, so the settings of an unchanged file are compared again.
        if file == self.file
            && !has_new_partitions
            && file.settings.is_empty()
            && matches!(self.state, State::Settled { is_refused: false })
        {
            return;
        }
        report(&format!("{shown} has changed"));
        let before = std::mem::replace(&mut self.running.cluster, file.cluster.clone());
        // A node that restarts would otherwise set the password of a key that is gone.
        if before.password_file != file.cluster.password_file
            && let Err(error) = self.write_generated_config()
        {
            tracing::debug!(%error, "the processes get the new password_file with the file's other changes");
        }
        // The shipped file spells out defaults in `[cluster]`, so those keys count only when they are edited.
        let (before, mut due) = (self.file.stated_settings(), file.stated_settings());
        due.retain(|name, value| file.settings.contains_key(name) || before.get(name) != Some(value));
        self.due_settings.extend(due.into_keys());
        self.file = file;
        self.state = State::DUE;
    }

    /// Polls the cluster only to print announcements. Errors are ignored, since no change is waiting.
    async fn poll_idle(&mut self) {
        let _ = self.fetch().await;
    }

    /// Fetches the newest map and the status, prints announcements, and finishes an upgrade that is ready. Returns
    /// `None` if the map is older than one seen before, or than the end of the upgrade.
    async fn fetch(&mut self) -> anyhow::Result<Option<ClusterView>> {
        let (config, name) = (self.running.clone(), self.file_name());
        let data_dir = self.up.data_dir.clone();
        let fetch = move || {
            // The data folders say which cluster is this one, also after a recovery has changed its id.
            let kept = config.nodes.iter().filter_map(|node| kept_map(&data_dir.join(&node.id.0)));
            if let Some(map) = kept.max_by_key(|map| map.epoch) {
                find::adopt(&map)?;
            }
            fetch_from_all(&config, &name)
        };
        let (map, status) = blocking(fetch).await?;
        if map.epoch < self.epoch || map.feature_level < self.raised_level {
            return Ok(None);
        }
        self.epoch = map.epoch;
        self.announcements.sentences(&map, status.at_ms).iter().for_each(|sentence| report(sentence));
        Ok(self.finish_upgrade(status).await?.map(|status| (map, status)))
    }

    /// Raises the feature level once all processes have started, since they all run the same version. A draft level is
    /// left to the operator, because the next build could no longer open the data. Returns `None` if the level was
    /// raised, because a plan from the old status would refuse what the new level allows.
    async fn finish_upgrade(&mut self, mut status: Status) -> anyhow::Result<Option<Status>> {
        let upgrade = Upgrade::of(&status);
        let Upgrade::Ready(known) = upgrade else { return Ok(Some(status)) };
        let level = known.min(level::NEWEST_FINAL);
        if status.feature_level < level {
            let raised;
            (raised, status) = blocking(move || (upgrade::raise(&status, level), status)).await;
            if let Err(error) = raised {
                tracing::debug!(%error, "the feature level is not raised yet");
                return Ok(Some(status));
            }
            report(&format!("the upgrade is finished: the cluster is at feature level {level}"));
            self.raised_level = level;
            return Ok(None);
        }
        if level < known && !std::mem::replace(&mut self.has_announced_draft, true) {
            let next = upgrade.sentence().unwrap_or_default();
            report(&format!("the cluster stays at feature level {level}; {next}"));
        }
        Ok(Some(status))
    }

    /// Polls the cluster once and takes the next step.
    async fn step(&mut self) {
        let (map, status) = match self.fetch().await {
            Ok(Some(view)) => view,
            Ok(None) => return,
            Err(error) if error.is::<AccessDenied>() => {
                return self.report_waiting(&format!(
                    "{error}; restart `up` with it so that changes to the file are applied"
                ));
            }
            Err(error) => return self.report_waiting(&format!("{error:#}")),
        };
        let todo = decide::todo(&self.file, &self.running, &map);
        self.stop(&todo.stop, &map).await;
        match self.state {
            State::Due { .. } => self.propose(todo, (map, status)).await,
            State::InProgress { .. } => self.report_progress(&map, &status),
            State::Settled { .. } => {}
        }
    }

    /// Stops the processes of nodes that are not members.
    async fn stop(&mut self, ids: &[NodeId], map: &ClusterMap) {
        for id in ids {
            let folder = self.up.data_dir.join(&id.0);
            let why =
                if map.former_nodes.contains(id) { "has left the cluster" } else { "is not in the cluster" };
            report(&format!(
                "{id} {why}: its process is stopped; its data stays in {} and can be deleted",
                folder.display()
            ));
            self.stop_child(id).await;
            self.running.nodes.retain(|node| node.id != *id);
            if let Err(error) = self.write_generated_config() {
                report(&format!("{error:#}"));
            }
        }
    }

    /// Takes the next step towards the file: starts new processes, then changes addresses one node at a time, then
    /// submits all other changes together.
    async fn propose(&mut self, todo: Todo, mut view: ClusterView) {
        if let Some((id, kept)) = self.find_stale_data(&view.0) {
            return self.delete_stale_data(&id, &kept, &view.0).await;
        }
        // A former node's id is normally refused, since its process or data may still exist. Here both are known to be
        // gone.
        view.0.former_nodes.retain(|id| self.file.node(id).is_none());
        if let Err(error) = self.start(todo.start) {
            return self.refused(&format!("{error:#}"));
        }
        if let Some(node) = todo.readdress {
            return self.readdress(node, view).await;
        }
        let State::Due { attempts, is_shown, is_first } = self.state else { return };
        let (mut config, name) = (self.file.clone(), self.file_name());
        let ignored =
            if self.can_split { None } else { decide::keep_partitions(&view.0, &mut config.cluster) };
        let due = self.due_settings.clone();
        let mut planned = match blocking(move || Planned::new(config, &due, &name, view)).await {
            Ok(planned) => planned,
            Err(refusals) => {
                // A refusal that points at no key of the file is caused by the cluster's state, and may clear.
                let may_pass = refusals.iter().all(|refusal| refusal.place == Place::File);
                if may_pass && attempts < ATTEMPTS {
                    self.state = State::Due { attempts: attempts + 1, is_shown, is_first };
                    return;
                }
                return self.refused(&lines_of(&self.up.file, refusals));
            }
        };
        planned.notes.extend(ignored.map(|(_, note)| note));
        self.has_notes = !planned.notes.is_empty();
        if planned.plan.is_empty() {
            self.due_settings.clear();
            planned.notes.iter().for_each(|note| report(note));
            // The map already matches the file, but its moves may be unfinished, for example after a restart of `up`.
            if apply::is_changing(&planned.map) {
                self.state = State::in_progress(planned.map.planned_epoch);
                return;
            }
            if !is_first && planned.notes.is_empty() && !self.has_ignored_keys {
                let map = &planned.map;
                report(&format!(
                    "cluster {} is as {} says, at epoch {}",
                    map.name,
                    self.file_name(),
                    map.epoch
                ));
            }
            self.state = State::SETTLED;
            return;
        }
        if !is_shown {
            show(&planned.text(Style::of_stdout(ColorChoice::Auto), width()));
            self.state = State::Due { attempts, is_shown: true, is_first };
        }
        if let Some(advice) = self.needs_apply(&planned) {
            report(&advice);
            self.state = State::REFUSED;
            return;
        }
        if let Some(loss) = apply::loss_of(&planned).filter(|_| !is_shown) {
            report(&format!("warning: {}", announcement(&loss)));
        }
        match blocking(move || apply::propose(&planned, report)).await {
            Ok(epoch) => {
                self.due_settings.clear();
                self.epoch = self.epoch.max(epoch);
                self.state = State::in_progress(epoch);
            }
            // The map changed since the plan was made. Stay in `Due`, so that the next poll plans again.
            Err(ProposalError::Outdated(_)) => {}
            // The meta group has not confirmed the change, so the request is repeated.
            Err(ProposalError::Unconfirmed(why)) => self.report_waiting(&why),
            Err(ProposalError::Refused(why)) => self.refused(&why),
        }
    }

    /// If saving the file is not consent enough for a plan, returns the advice to run `ringfort apply`.
    fn needs_apply(&self, planned: &Planned) -> Option<String> {
        let file = self.file_name();
        let command = match self.up.offset {
            PortOffset::NONE => format!("ringfort apply {file}"),
            _ => format!("ringfort apply {file} --port {}", self.up.listen.port()),
        };
        let removed = planned.removed();
        // As in `ringfort apply`, removing several nodes needs an explicit --yes.
        if removed.len() > 1 {
            return Some(format!(
                "{file} lacks {} nodes of the cluster ({}): if all of them are to leave, run `{command} --yes`",
                removed.len(),
                removed.join(", ")
            ));
        }
        // The question is left to `ringfort apply`: here it would scroll away, and the file could change meanwhile.
        let must_ask = planned.wanted.replicas < planned.map.replicas && Consent::default().is_needed();
        let loss = apply::loss_of(planned).filter(|_| must_ask)?;
        Some(format!("with {file}, {}: if you want that, run `{command}`", announcement(&loss)))
    }

    /// Finds a node that should be added but whose folder still holds a member's data. Returns its id and the map
    /// stored there.
    fn find_stale_data(&self, map: &ClusterMap) -> Option<(NodeId, ClusterMap)> {
        let mut new = self.file.nodes.iter().map(|node| &node.id).filter(|id| map.node(id).is_none());
        new.find_map(|id| Some((id.clone(), kept_map(&self.up.data_dir.join(&id.0))?)))
    }

    /// Deletes the data of a former node, so that it can join as a new one. Its replicas moved to other nodes when it
    /// left.
    async fn delete_stale_data(&mut self, id: &NodeId, kept: &ClusterMap, map: &ClusterMap) {
        let is_ours = kept.cluster_id == map.cluster_id;
        if is_ours && map.epoch < kept.epoch {
            // The node may be a member that the answering nodes do not know of yet, so its data must not be deleted.
            return self.report_waiting(&format!("{id} has a newer map than the nodes that answer"));
        }
        self.stop_child(id).await;
        self.running.nodes.retain(|node| node.id != *id);
        let folder = self.up.data_dir.join(&id.0);
        let shown = folder.display();
        if !is_ours {
            return self.refused(&format!("{shown} holds data of another cluster: move it away"));
        }
        match delete_data(&folder) {
            Ok(()) => report(&format!(
                "{id} was in the cluster before: the data in {shown} is deleted, it joins empty"
            )),
            Err(error) => self.refused(&format!("cannot delete the data in {shown}: {error:#}")),
        }
    }

    /// Starts the processes of newly added nodes.
    fn start(&mut self, nodes: Vec<NodeConfig>) -> anyhow::Result<()> {
        if nodes.is_empty() {
            return Ok(());
        }
        for node in &nodes {
            ports::check_node_ports(node, None, &self.up.file)?;
        }
        let before = self.running.clone();
        // Write the processes' config file first, since a new node reads its addresses from it.
        self.running.nodes.extend(nodes.iter().cloned());
        if let Err(error) = self.write_generated_config() {
            self.running = before;
            return Err(error);
        }
        for NodeConfig { id, .. } in &nodes {
            report(&format!("starting {id}, data in {}", self.up.data_dir.join(&id.0).display()));
            self.start_child(id);
        }
        Ok(())
    }

    /// Restarts a node at its new addresses. This waits until all other nodes and replicas are healthy, so only one
    /// node is down at a time.
    async fn readdress(&mut self, node: NodeConfig, view: ClusterView) {
        let id = node.id.clone();
        let Some(old) = self.running.node(&id).cloned() else { return };
        if !old.has_plain_client() || !node.has_plain_client() {
            return self.refused(&format!(
                "without a plain port, {id} takes new addresses only when `up` starts again"
            ));
        }
        if let Some(obstacle) = obstacle(&view.1, &id) {
            return self.report_waiting(&format!("{id} stays at its addresses for now: {obstacle}"));
        }
        if let Err(error) = ports::check_node_ports(&node, Some(&old), &self.up.file) {
            return self.refused(&format!("{error:#}"));
        }
        let (map, _) = &view;
        let mut wanted = Wanted::of_map(map);
        if let Some(member) = wanted.nodes.get_mut(&id) {
            member.client = node.advertised_client();
            member.peer = node.advertised_peer();
        }
        // With fewer than three replicas, the meta group has no majority without this node. It must then accept the
        // change before the node stops.
        let submits_first = map.meta.replica_on(&id).is_some() && map.meta.replicas.len() < 3;
        let (config, name) = (self.running.clone(), self.file_name());
        let plan =
            move || Planned::with(config, wanted, Scope::Members, SettingsPlan::default(), &name, view);
        let planned = match blocking(plan).await {
            Ok(planned) => planned,
            Err(refusals) => return self.refused(&lines_of(&self.up.file, refusals)),
        };
        report(&format!(
            "{id} moves from {} to {} (peer {} to {}): it is stopped, the map is updated, and it is restarted",
            old.client, node.client, old.peer, node.peer
        ));
        let submit = || {
            blocking(move || if planned.plan.is_empty() { Ok(0) } else { apply::propose(&planned, report) })
        };
        let submitted = match submits_first {
            true => {
                let submitted = submit().await;
                self.stop_child(&id).await;
                submitted
            }
            false => {
                self.stop_child(&id).await;
                submit().await
            }
        };
        let submitted = submitted.map_err(anyhow::Error::from);
        if submitted.is_ok() {
            self.running.nodes.iter_mut().filter(|running| running.id == id).for_each(|running| {
                (running.client, running.peer) = (node.client, node.peer);
            });
        }
        let written = self.write_generated_config();
        // Restart the node even if the change failed. It then runs at its old addresses.
        self.start_child(&id);
        match submitted.and_then(|epoch| written.map(|()| epoch)) {
            Ok(epoch) => {
                self.epoch = self.epoch.max(epoch);
                self.state = State::DUE;
            }
            Err(error) => self.refused(&format!("{error:#}")),
        }
    }

    /// Prints the progress of the change, and settles when it is done or has been replaced.
    fn report_progress(&mut self, map: &ClusterMap, status: &Status) {
        let file = self.file_name();
        let State::InProgress { epoch, started_us, pace, shown_us, shown } = &mut self.state else { return };
        // This map is from before the change was accepted.
        if map.planned_epoch < *epoch {
            return;
        }
        let now_us = SystemClock.now().boot_us;
        let seconds = now_us.saturating_sub(*started_us) as f64 / 1e6;
        if map.planned_epoch != *epoch {
            report(&format!(
                "somebody else has changed the cluster since (`ringfort apply`, `abort`): it is not as {file} says; save the \
                 file again to apply it"
            ));
            self.state = State::REFUSED;
            return;
        }
        if !apply::is_changing(map) {
            let except = if self.has_notes || self.has_ignored_keys { ", except for the notes" } else { "" };
            report(&format!(
                "done in {seconds:.1} s: cluster {} is as {file} says{except}, at epoch {}",
                map.name, map.epoch
            ));
            self.state = State::SETTLED;
            return;
        }
        let line = apply::progress_of(map, status, pace, seconds, width().saturating_sub(LABEL.len()));
        if line != *shown && *shown_us + PROGRESS_US <= now_us {
            report(&line);
            (*shown, *shown_us) = (line, now_us);
        }
    }

    fn start_child(&mut self, id: &NodeId) {
        let child = Child::start(node_spec(self.up, id), Phase::StopNodes, self.phase.clone());
        self.children.insert(id.clone(), child);
    }

    async fn stop_child(&mut self, id: &NodeId) {
        if let Some(child) = self.children.get(id) {
            child.dismiss();
            child.ended().await;
        }
        self.children.remove(id);
    }

    fn write_generated_config(&mut self) -> anyhow::Result<()> {
        // The cluster has formed, so no process needs the key, and the node that it names may be gone.
        self.running.cluster.leaders = None;
        prepare::write_generated_config(&self.up.data_dir, &self.running)
    }

    fn file_name(&self) -> String {
        self.up.file.display().to_string()
    }

    /// Reports a transient obstacle, unless it is the one reported last.
    fn report_waiting(&mut self, problem: &str) {
        if problem != self.last_obstacle {
            report(&format!("waiting: {problem}"));
            problem.clone_into(&mut self.last_obstacle);
        }
    }

    /// Reports a refusal, and gives up until the file is saved again.
    fn refused(&mut self, problem: &str) {
        problem.lines().for_each(report);
        report(&format!(
            "the cluster is not as {} says; it is tried again when the file is saved",
            self.file_name()
        ));
        self.state = State::REFUSED;
    }
}

/// Prints which keys of the file at `path` are ignored.
pub(super) fn report_ignored(path: &Path, ignored: Vec<Ignored>) {
    ConfigError::at(path, ignored).lines().iter().for_each(|line| report(line));
}

fn lines_of(path: &Path, refusals: Vec<Refusal>) -> String {
    ConfigError::at(path, refusals.into_iter().map(|refusal| (refusal.place, refusal.text))).to_string()
}

/// Returns why node `id` cannot be stopped safely now, or `None` if it can.
fn obstacle(status: &Status, id: &NodeId) -> Option<String> {
    let down = status.nodes.iter().find(|node| node.id != *id && node.state != NodeState::Up);
    let degraded = status.partitions.iter().find(|partition| {
        partition.leader.is_none() || partition.lagging.iter().any(|lagging| lagging != id)
    });
    let of_node = down.map(|node| format!("{} is {}", node.id, node.state.as_str()));
    of_node.or_else(|| Some(format!("partition {} lacks a leader or has a lagging replica", degraded?.id.0)))
}

/// Runs blocking work on another thread, so that the children stay supervised.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// File metadata that changes whenever the content does. `None` if the file does not exist.
pub(super) type Stamp = Option<[i64; 6]>;

/// Reads a file's [`Stamp`].
pub(super) fn stamp(path: &Path) -> Stamp {
    let about = std::fs::metadata(path).ok()?;
    let (ino, size) = (about.ino().cast_signed(), about.size().cast_signed());
    Some([about.mtime(), about.mtime_nsec(), about.ctime(), about.ctime_nsec(), ino, size])
}

/// Detects that a file has changed and then stayed unchanged for a while. It polls, which works on every file system
/// and also notices an editor that replaces the file.
struct FileWatch {
    path: PathBuf,
    seen: Stamp,
    since_us: u64,
    taken: Stamp,
}

impl FileWatch {
    /// Creates a watch. `taken` is the file's stamp when it was last read.
    fn new(path: PathBuf, taken: Stamp) -> Self {
        Self { path, seen: taken, since_us: 0, taken }
    }

    /// Waits until the file differs from the version last read and is stable.
    ///
    /// # Cancel safety
    /// Cancelling loses nothing, since all state is kept in `self`.
    async fn changed(&mut self) {
        loop {
            let (now_us, stamp) = (SystemClock.now().boot_us, stamp(&self.path));
            if stamp != self.seen {
                (self.seen, self.since_us) = (stamp, now_us);
            }
            if self.seen != self.taken && STABLE_US <= now_us.saturating_sub(self.since_us) {
                self.taken = self.seen;
                return;
            }
            sleep(POLL).await;
        }
    }

    /// Whether the file has changed since [`Self::changed`] returned.
    fn has_changed(&self) -> bool {
        stamp(&self.path) != self.taken
    }
}
