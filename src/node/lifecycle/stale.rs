//! Keeps a node of a cache from serving a data folder that may lack acknowledged writes
//! (`docs/internals/lost-partitions.md`).

use crate::config::{Config, NodeConfig};
use crate::meta::form::NOT_JOINED;
use crate::meta::replace::can_lose;
use crate::node::control::{Control, control_hello};
use crate::node::folder::progress::{FolderAge, FoundFolder};
use crate::node::folder::read_map;
use crate::node::presence::{PeerAddress, Presence, Prober};
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, PeerSecret};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Timeout of each step of a probe. A silent node delays the start by twice this time.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

const WAITING: &str = "this node cannot prove that its data folder is the latest, and waits for more nodes of the meta \
    group; if they are lost, see docs/operate/cache.md";

/// What another node of the cluster has answered.
struct Answer {
    map: Box<ClusterMap>,
    /// A node that still waits answers with its stored map.
    is_running: bool,
}

type Answers = BTreeMap<NodeId, Answer>;

/// Sets the folder's files aside if they may be stale. Returns `true` if such files stay because the cluster may need
/// them: the node must then [`wait_for_voters`].
pub(super) async fn check_folder(
    path: &Path,
    config: &Config,
    node: &NodeConfig,
    secret: Option<&PeerSecret>,
    boot_id: Option<&str>,
) -> anyhow::Result<bool> {
    let Some(folder) = FoundFolder::lock(path, &node.id)? else { return Ok(false) };
    let age = folder.age(boot_id)?;
    let Some(stored) = read_map(path)? else {
        return if age == FolderAge::Older { set_aside(&folder) } else { Ok(false) };
    };
    let file_has_key = config.keys().empties_lost_partitions;
    let is_believed = match age {
        FolderAge::Latest => stored.empties_lost_partitions(),
        FolderAge::Older => false,
        // Any folder with sole copies may be from before the key was set.
        FolderAge::Unknown => stored.replicas != 1 && !file_has_key || !folder.has_run(),
    };
    // The folder of another cluster is refused later, unchanged.
    if is_believed || stored.name != config.cluster.name {
        return Ok(false);
    }
    let hello = control_hello(&node.id, folder.store_id);
    let prober = Prober { hello, secret, level: stored.feature_level, timeout: PROBE_TIMEOUT };
    let answers = ask_others(&prober, config, &stored).await;
    if age == FolderAge::Older {
        anyhow::ensure!(
            !answers.is_empty() || stored.is_open() || config.password_file().is_some(),
            "the data folder is older than this node's last run, and no other node answers: start another node first, or \
             empty all folders, which forms a new cluster without a password"
        );
        return set_aside(&folder);
    }
    let newest = newest_map(&stored, &answers);
    if !has_followed_key(&node.id, &stored, newest) {
        // A silent node may know that the key was set.
        return Ok(file_has_key);
    }
    // The cluster accepts an empty folder only at the address that it knows.
    let is_known = newest
        .node(&node.id)
        .is_some_and(|it| it.store_id == folder.store_id && it.peer == node.advertised_peer());
    let voters = &newest.meta.seats;
    let is_running = |node: &NodeId| answers.get(node).is_some_and(|it| it.is_running);
    let has_majority = voters.iter().filter(|seat| is_running(&seat.node)).count() * 2 > voters.len();
    if is_known && has_majority && newest.meta.is_settled() && can_lose(newest, &node.id) {
        // Every restart of the machine ends here, so a kept copy would double what the disk must hold.
        folder.empty()?;
        ringfort_net::cluster_event!(
            WARN,
            Node,
            "the data folder may lack acknowledged writes, so it was emptied"
        );
        return Ok(false);
    }
    ringfort_net::cluster_event!(
        WARN,
        Node,
        "the data folder may lack acknowledged writes, so its partitions restart empty"
    );
    Ok(true)
}

/// Waits until the node may vote even if its folder has gone back. Returns the map with which it starts, and whether its
/// replicas of partitions must be quarantined.
pub(super) async fn wait_for_voters(
    control: &Control,
    mut stored: ClusterMap,
) -> anyhow::Result<(ClusterMap, bool)> {
    loop {
        let answers = ask_others(&control.prober(&stored), &control.config, &stored).await;
        if may_vote(&control.node, &stored, &answers) {
            *control.shared.join_obstacle.lock() = None;
            let is_suspect = has_followed_key(&control.node, &stored, newest_map(&stored, &answers));
            return Ok((stored, is_suspect));
        }
        if control.shared.join_obstacle.lock().replace(format!("{NOT_JOINED}: {WAITING}")).is_none() {
            tracing::warn!("{WAITING}");
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
        stored = control.stored_or_successor(stored).await?;
    }
}

/// Whether every majority of the meta group has a voter that knows of the last restart of a partition.
fn may_vote(node: &NodeId, stored: &ClusterMap, answers: &Answers) -> bool {
    let newest = newest_map(stored, answers);
    let incarnations = |map: &ClusterMap| map.groups.iter().map(|it| u64::from(it.incarnation)).sum::<u64>();
    let (mut unheard, mut behind) = (0, 0);
    for seat in &newest.meta.seats {
        let answer = answers.get(&seat.node).map(|it| &*it.map);
        let map = if seat.node == *node { Some(stored) } else { answer };
        // This node counts as unheard: it may have forgotten what it has committed with the silent voters.
        unheard += usize::from(answer.is_none());
        behind += usize::from(map.is_none_or(|map| incarnations(map) < incarnations(newest)));
    }
    let voters = newest.meta.seats.len();
    (voters == 1 || unheard * 2 <= voters) && behind * 2 <= voters
}

/// Whether the key is on, and `node` has run under it.
fn has_followed_key(node: &NodeId, stored: &ClusterMap, newest: &ClusterMap) -> bool {
    let leases = newest.node_leases().filter(|leases| leases.is_on);
    leases.is_some_and(|leases| stored.empties_lost_partitions() || !leases.unconfirmed.contains(node))
}

fn newest_map<'a>(stored: &'a ClusterMap, answers: &'a Answers) -> &'a ClusterMap {
    answers.values().map(|it| &*it.map).fold(stored, |a, b| if b.epoch > a.epoch { b } else { a })
}

async fn ask_others(prober: &Prober<'_>, config: &Config, stored: &ClusterMap) -> Answers {
    let mut addresses = PeerAddress::all(config, stored);
    addresses.retain(|at| at.node.0 != prober.hello.node);
    let member = |(_, presence)| match presence {
        Presence::Answered(ack, Some(map)) if map.cluster_id == stored.cluster_id => {
            Some((NodeId(ack.node), Answer { map, is_running: ack.cluster_id != 0 }))
        }
        _ => None,
    };
    prober.probe_all(addresses).await.into_iter().filter_map(member).collect()
}

fn set_aside(folder: &FoundFolder<'_>) -> anyhow::Result<bool> {
    let aside = folder.set_aside()?;
    ringfort_net::cluster_event!(
        WARN,
        Node,
        "the data folder may lack acknowledged writes, so it was set aside; this node starts empty",
        folder = %aside.display()
    );
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::internal::samples::sample_map;

    #[test]
    fn a_folder_votes_only_if_no_majority_can_have_missed_a_restart() {
        let (old, mut new) = (sample_map(), sample_map());
        new.epoch += 1;
        new.groups[0].incarnation += 1;
        let [own, second, third] = &old.meta.seats[..] else { panic!("three voters") };
        for (stored, others, expected) in [
            (&old, vec![], false),
            (&old, vec![&old], false),
            (&old, vec![&old, &old], true),
            (&old, vec![&old, &new], false),
            (&old, vec![&new, &new], true),
            (&new, vec![&old, &new], true),
        ] {
            let others =
                others.into_iter().map(|map| Answer { map: Box::new(map.clone()), is_running: false });
            let answers: Answers =
                [second.node.clone(), third.node.clone()].into_iter().zip(others).collect();
            assert_eq!(may_vote(&own.node, stored, &answers), expected);
        }
    }
}
