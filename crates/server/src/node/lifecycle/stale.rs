//! Keeps a node of a cache from serving a data folder that may lack acknowledged writes
//! (`docs/internals/lost-partitions.md`).

use crate::node::control::{Control, control_hello};
use crate::node::folder::progress::{FolderAge, FoundFolder};
use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_cluster::meta::form::NOT_JOINED;
use ringfort_cluster::meta::replace::can_lose;
use ringfort_engine::worker::MetaVote;
use ringfort_net::presence::{Presence, Prober};
use ringfort_net::system::spawn_local;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, PeerSecret};
use std::rc::Rc;
use std::time::Duration;

/// Timeout of each step of a probe. A silent node delays the start by twice this time.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two rounds of probes, or two checks of the node's vote.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

const WAITING: &str = "the data folder may be from before `lost_partitions` was set, so this node waits for more nodes of \
    the meta group; if they are lost, start it without that key";

/// What another node of the cluster has answered.
struct Answer {
    map: Box<ClusterMap>,
    /// A node that still waits answers with its stored map.
    is_running: bool,
}

type Answers = OrderedMap<NodeId, Answer>;

/// Sets the folder's files aside if they may be stale. Returns `true` if such files stay because the cluster may need
/// them: the node must then [`wait_for_voters`].
pub(super) async fn check_folder(
    folder: &FoundFolder<'_>,
    stored: Option<ClusterMap>,
    config: &Config,
    node: &NodeConfig,
    secret: Option<&PeerSecret>,
) -> anyhow::Result<bool> {
    let Some(stored) = stored else {
        // The copy is from before the node joined. A folder that has run without a map is refused later.
        let is_empty_copy = folder.contents.age == FolderAge::Older && !folder.has_run();
        return if is_empty_copy { set_aside(folder) } else { Ok(false) };
    };
    let file_has_key = config.cluster.empties_lost_partitions;
    let age = match folder.contents.age {
        age if stored.empties_lost_partitions() => age,
        // The replicas of a folder that has gone back are quarantined, whatever `lost_partitions` is in the cluster's map.
        FolderAge::Older => return Ok(false),
        // A run without the key cannot vouch that the folder has never had it.
        FolderAge::Latest | FolderAge::Unknown => FolderAge::Unknown,
    };
    let is_believed = match age {
        FolderAge::Latest => true,
        FolderAge::Older => false,
        // Any folder with sole copies may be from before the key was set.
        FolderAge::Unknown => stored.replicas != 1 && !file_has_key || !folder.has_run(),
    };
    if is_believed {
        return Ok(false);
    }
    let hello = control_hello(&node.id, folder.store_id);
    let prober = Prober { hello, secret, timeout: PROBE_TIMEOUT };
    let answers = ask_others(&prober, config, &stored).await;
    if age == FolderAge::Older {
        anyhow::ensure!(
            !answers.is_empty() || stored.is_open() || config.cluster.password_file.is_some(),
            "the data folder is older than this node's last run, and no other node answers: start another node first, or \
             empty all folders, which forms a new cluster without a password"
        );
        return set_aside(folder);
    }
    let newest = newest_map(&stored, &answers);
    if !has_followed_key(&node.id, &stored, newest) {
        // A silent node may know that `lost_partitions` was set.
        return Ok(file_has_key);
    }
    // The cluster accepts an empty folder only at the address that it knows.
    let member = newest.node(&node.id).filter(|it| it.store_id != 0 && it.peer == node.advertised_peer());
    // A reboot gives a node's folder a new id, so any copy from before the last one has been replaced.
    if member.is_some_and(|it| it.store_id != folder.store_id) && newest.epoch > stored.epoch {
        return set_aside(folder);
    }
    let is_known = member.is_some_and(|it| it.store_id == folder.store_id);
    let voters = &newest.meta.replicas;
    let is_running = |node: &NodeId| answers.get(node).is_some_and(|it| it.is_running);
    let has_majority = voters.iter().filter(|replica| is_running(&replica.node)).count() * 2 > voters.len();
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

/// If the stored map lacks `lost_partitions`, waits for the maps of a majority of the meta group. Returns the map with
/// which the node starts, and whether its replicas of partitions must be quarantined.
pub(super) async fn wait_for_voters(
    control: &Control,
    mut stored: ClusterMap,
) -> anyhow::Result<(ClusterMap, bool)> {
    // A node of a cache serves nothing without a lease, and `recover` needs it running if it is the only survivor.
    if stored.empties_lost_partitions() {
        return Ok((stored, true));
    }
    loop {
        let answers = ask_others(&control.prober(), &control.config, &stored).await;
        let newest = newest_map(&stored, &answers);
        let voters = &newest.meta.replicas;
        let heard = voters
            .iter()
            .filter(|replica| replica.node == control.node || answers.contains_key(&replica.node));
        if heard.count() * 2 > voters.len() {
            *control.shared.join_obstacle.lock() = None;
            let is_suspect = has_followed_key(&control.node, &stored, newest);
            return Ok((stored, is_suspect));
        }
        control.report_obstacle(format!("{NOT_JOINED}: {WAITING}"));
        tokio::time::sleep(PROBE_INTERVAL).await;
        stored = control.stored_or_successor(stored).await?;
    }
}

impl Control {
    /// Handles the first map with `lost_partitions = "empty"`, before it is stored.
    pub(in crate::node) fn follow_key(self: &Rc<Self>, stored: &ClusterMap, map: &ClusterMap) {
        let is_member =
            |map: &ClusterMap| map.node(&self.node).is_some_and(|node| node.store_id == self.store_id);
        // A node confirms only a map that it has stored, so this folder has gone back. One that joins later never confirms.
        if is_member(stored) && is_member(map) && has_followed_key(&self.node, stored, map) {
            self.limit_vote(MetaVote::restart_after(map.epoch));
        } else {
            self.begin_run();
        }
    }

    /// Begins a new run of the data folder, and announces it to the keepers. A limited vote puts that off.
    pub(super) fn begin_run(self: &Rc<Self>) {
        if *self.shared.meta_vote.lock() != MetaVote::Full {
            return;
        }
        self.folder.begin_run(&self.shared, &self.place);
        let control = Rc::clone(self);
        spawn_local(async move {
            if let Some(map) = control.shared.map() {
                control.announce_run(&map).await;
            }
        });
    }

    /// Limits the node's vote. The note begins only when that has ended, or the next process would trust the folder.
    pub(super) fn limit_vote(self: &Rc<Self>, vote: MetaVote) {
        *self.shared.meta_vote.lock() = vote;
        self.folder.void_note();
        let control = Rc::clone(self);
        spawn_local(async move {
            let shared = &control.shared;
            while *shared.meta_vote.lock() != MetaVote::Full {
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            control.begin_run();
        });
    }
}

/// Whether `lost_partitions = "empty"` is in force, and `node` has run under it.
fn has_followed_key(node: &NodeId, stored: &ClusterMap, newest: &ClusterMap) -> bool {
    let leases = newest.node_leases().filter(|leases| leases.is_on);
    leases.is_some_and(|leases| stored.empties_lost_partitions() || !leases.unconfirmed.contains(node))
}

fn newest_map<'a>(stored: &'a ClusterMap, answers: &'a Answers) -> &'a ClusterMap {
    answers.values().map(|it| &*it.map).fold(stored, |a, b| if b.epoch > a.epoch { b } else { a })
}

async fn ask_others(prober: &Prober<'_>, config: &Config, stored: &ClusterMap) -> Answers {
    let mut addresses = config.peer_addresses(stored);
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
