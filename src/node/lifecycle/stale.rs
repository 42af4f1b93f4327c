//! Keeps a node of a cache from serving a data folder that may lack acknowledged writes
//! (`docs/internals/lost-partitions.md`).

use crate::config::{Config, NodeConfig};
use crate::meta::replace::can_lose;
use crate::node::control::control_hello;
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

/// The maps of the other nodes that run.
type Running = BTreeMap<NodeId, Box<ClusterMap>>;

/// Sets the folder's files aside if they may be stale. Returns `true` if such files stay because the meta group may need
/// their vote: the replicas of partitions must then be quarantined.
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
    let is_believed = match age {
        FolderAge::Latest => stored.empties_lost_partitions(),
        FolderAge::Older => false,
        // Any folder with sole copies may be from before the key was set.
        FolderAge::Unknown => stored.replicas != 1 || !folder.has_run(),
    };
    // The folder of another cluster is refused later, unchanged.
    if is_believed || stored.name != config.cluster.name {
        return Ok(false);
    }
    let hello = control_hello(&node.id, folder.store_id);
    let prober = Prober { hello, secret, level: stored.feature_level, timeout: PROBE_TIMEOUT };
    let running = ask_others(&prober, config, &stored).await;
    if age == FolderAge::Older {
        anyhow::ensure!(
            !running.is_empty() || stored.is_open() || config.password_file().is_some(),
            "the data folder is older than this node's last run, and no other node answers: start another node first, or \
             empty all folders, which forms a new cluster without a password"
        );
        return set_aside(&folder);
    }
    let newest = running.values().fold(&stored, |a, b| if b.epoch > a.epoch { b } else { a });
    let Some(leases) = newest.node_leases().filter(|leases| leases.is_on) else { return Ok(false) };
    if leases.unconfirmed.contains(&node.id) && !stored.empties_lost_partitions() {
        return Ok(false);
    }
    // The cluster accepts an empty folder only at the address that it knows.
    let is_known = newest
        .node(&node.id)
        .is_some_and(|it| it.store_id == folder.store_id && it.peer == node.advertised_peer());
    let voters = &newest.meta.seats;
    let has_majority =
        voters.iter().filter(|seat| running.contains_key(&seat.node)).count() * 2 > voters.len();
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

async fn ask_others(prober: &Prober<'_>, config: &Config, stored: &ClusterMap) -> Running {
    let mut addresses = PeerAddress::all(config, stored);
    addresses.retain(|at| at.node.0 != prober.hello.node);
    let member = |(_, presence)| match presence {
        Presence::Answered(ack, Some(map)) if map.cluster_id == stored.cluster_id => {
            Some((NodeId(ack.node), map))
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
