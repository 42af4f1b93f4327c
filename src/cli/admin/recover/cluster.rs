//! Recovers a cluster whose meta group has lost its majority. [`ringfort_cluster::meta::successor`] describes the protocol.

use ringfort_ordered::{OrderedSet, sort};
use ringfort_resp::level::OLDEST_SERVED;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_cluster::config::Config;
use ringfort_cluster::meta::partitions_named;
use ringfort_cluster::meta::successor::{self, Remains};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ring::NodeId;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::{NodeState, Status};
use ringfort_toolkit::terminal::confirm::Consent;
use ringfort_toolkit::terminal::output::out;
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::ClusterMap;

use super::survey::{Survey, names};

/// Time between two looks at the recovery's progress.
const POLL: Duration = Duration::from_millis(200);
/// How long the map may stay unchanged. In that time a worker replays and stores one partition.
const PROGRESS_TIMEOUT_US: u64 = 600_000_000;
/// How long a survivor may fail to answer.
const SILENCE_TIMEOUT_US: u64 = 15_000_000;

/// The cluster as its survivors know it.
#[derive(PartialEq)]
struct Loss {
    map: ClusterMap,
    survivors: OrderedSet<NodeId>,
    lost: OrderedSet<NodeId>,
    /// The peer address of the first survivor, which founds the new meta group.
    founder_address: String,
}

/// Says what a recovery would lose, and with `consent` carries it out. `status` shows no leader of the meta group.
pub(super) fn run(target: &Target, status: &Status, consent: Option<Consent>) -> anyhow::Result<()> {
    let config = target.file()?.0;
    let meta_group = MetaGroup::of(&config, "recover")?;
    let shown = target.map()?;
    let loss = Loss::of(Survey::of(&meta_group, &config, &shown))?;
    if let Some(node) = status.nodes.iter().find(|n| n.state == NodeState::Up && loss.lost.contains(&n.id)) {
        anyhow::bail!(
            "node {} answers on its client port but not on its peer port: repair that link",
            node.id
        );
    }
    anyhow::ensure!(
        loss.survivors.iter().any(|id| config.node(id).is_some()),
        "the file lists none of the remaining nodes ({}), so empty nodes that start with it would form a second cluster: \
         add them to the file on every machine",
        names(&loss.survivors)
    );
    out(&loss.describe().join("\n"));
    let lost = names(&loss.lost);
    let consent = consent.with_context(|| {
        format!(
            "the meta group has no leader, and nothing was changed: start {lost} if possible, with a file that has the \
             present addresses; otherwise `ringfort recover --accept-loss` recovers the whole cluster"
        )
    })?;
    consent.confirm(&format!("all that only {lost} held"))?;
    // The question may have been open for a long time.
    let is_unchanged = Loss::of(Survey::of(&meta_group, &config, &loss.map))? == loss;
    anyhow::ensure!(is_unchanged, "the cluster has changed meanwhile, so nothing was recovered: try again");

    let (cluster_id, now_ms) = (ringfort_server::node::random()?, SystemClock.now().wall_ms);
    let first =
        successor::first_map(&loss.map, &loss.survivors, cluster_id, now_ms).context("no node is left")?;
    anyhow::ensure!(
        successor::is_separate(&loss.map, &first, &loss.survivors),
        "a recovered cluster shares nothing with its lost nodes: epoch {} -> {}, with the survivors {:?}",
        loss.map.epoch,
        first.epoch,
        loss.survivors
    );
    meta_group.found_successor(&loss.founder_address, &first)?;
    out("the cluster has a new identity, and its partitions are restarting");
    let map = wait(&meta_group, &config, first, &loss.survivors).context(
        "the recovery has not finished; it goes on while the survivors run, as `ringfort status` shows",
    )?;
    for (with, partitions) in sort::groups(map.groups.iter().map(super::restarted_with).zip(0..)) {
        out(&format!("{} restarted with {with}", partitions_named(&partitions)));
    }
    out(&format!(
        "the cluster serves again, with too few replicas: start {lost} with empty data folders, or apply a file with other \
         nodes"
    ));
    Ok(())
}

impl Loss {
    /// Checks that the meta group's majority is gone, and that the survivors can go on without it.
    fn of(survey: Survey) -> anyhow::Result<Self> {
        let survivors = survey.survivor_ids();
        if let Some(sentence) = survey.doubtful.values().next() {
            anyhow::bail!(
                "{sentence}; a recovery beside it could make two clusters, so repair or stop it first"
            );
        }
        let (Some(map), Some(founder)) = (survey.map, survey.survivors.values().next()) else {
            anyhow::bail!(
                "no member answers on its peer port: start every node that still has its data folder"
            );
        };
        let joined = map.nodes.iter().filter(|node| node.store_id != 0).map(|node| &node.id);
        let lost: OrderedSet<NodeId> = joined.filter(|id| !survivors.contains(id)).cloned().collect();
        anyhow::ensure!(
            !lost.is_empty() && Remains::of(&map.meta, &survivors) != Remains::Majority,
            "the meta group has no leader, but enough of its nodes answer ({}), so nothing is recovered: wait until they \
             have started, or repair the links between them",
            names(&survivors)
        );
        Ok(Self { map, survivors, lost, founder_address: founder.clone() })
    }

    /// Says what may be lost, and what the operator must see to.
    fn describe(&self) -> Vec<String> {
        let (lost, left) = (names(&self.lost), names(&self.survivors));
        let mut lines = vec![format!("the meta group has lost its majority; lost: {lost}; left: {left}")];
        let remains = self.map.groups.iter().map(|group| Remains::of(group, &self.survivors));
        for (remains, partitions) in sort::groups(remains.zip(0..)) {
            let what = match remains {
                Remains::Nothing => "no replica is left, so all keys are lost",
                _ if self.map.empties_lost_partitions() => {
                    "all keys are lost, because lost_partitions = \"empty\" keeps no replica that may hold old values"
                }
                Remains::Learners => {
                    "only replicas that were still being copied are left, so all keys may be lost"
                }
                Remains::Minority => {
                    "acknowledged writes that had not reached the remaining replicas are lost"
                }
                Remains::Majority => "a majority of the replicas is left, with every committed write",
            };
            lines.push(format!("{}: {what}", partitions_named(&partitions)));
        }
        lines.push(
            "the last changes of users, settings and functions may be lost, and the last transactions may survive in part"
                .to_owned(),
        );
        if self.map.feature_level < OLDEST_SERVED {
            lines.push(format!(
                "a recovery raises the feature level to {OLDEST_SERVED}, so stop every process older than 0.6.0"
            ));
        }
        lines.push(format!(
            "after a recovery, {lost} must stay stopped until their data folders are emptied: where they cannot reach {left}, \
             they could serve as a second cluster"
        ));
        lines
    }
}

/// Waits until all survivors belong to the cluster of `map` and all its groups run. Returns the map that shows it.
fn wait(
    meta_group: &MetaGroup,
    config: &Config,
    mut map: ClusterMap,
    survivors: &OrderedSet<NodeId>,
) -> anyhow::Result<ClusterMap> {
    let mut changed_us = SystemClock.now().boot_us;
    let mut answered_us = changed_us;
    loop {
        name_wait("the surviving nodes");
        pause(POLL);
        let survey = Survey::of(meta_group, config, &map);
        let now_us = SystemClock.now().boot_us;
        let silent = OrderedSet::from_iter(survivors.difference(&survey.survivor_ids()).cloned());
        if let Some(newer) = survey.map.filter(|newer| newer.epoch > map.epoch) {
            map = newer;
            changed_us = now_us;
        }
        if silent.is_empty() {
            answered_us = now_us;
            if map.all_groups().all(|(_, group)| !group.is_recovering()) {
                return Ok(map);
            }
        }
        anyhow::ensure!(
            now_us < answered_us + SILENCE_TIMEOUT_US,
            "no answer with the new identity from {}",
            names(&silent)
        );
        anyhow::ensure!(
            now_us < changed_us + PROGRESS_TIMEOUT_US,
            "it makes no progress: see the nodes' logs"
        );
    }
}
