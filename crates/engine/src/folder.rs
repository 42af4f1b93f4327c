//! The files of a node's data folder, which the node and the tools read. `crates/server/src/node/folder.rs` lists them.

pub mod checksum;
pub mod kept;
pub mod layout;
pub mod skips;
mod stopped;

pub use stopped::StoppedFolder;

use crate::files::{self, PathContext as _};
use crate::log::names::is_segment;
use anyhow::Context as _;
use layout::{BOOT_FILE, LOADING_FILE, MAP_FILE, NODE_FILE};
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

/// Suffix of the boot file after a planned stop.
pub const CLEAN: &str = " clean";

const RESTORE_NODE_FILE: &str = "restore the file, or correct it and delete the blank last line, or \
    start once with --rebuild if the other nodes have the data";

const RESTORE_MAP_FILE: &str = "restore the file, or copy it from another node's folder";

/// The content of `node.json`: which node owns the folder, and how its logs are laid out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The node.
    pub node: NodeId,
    /// Random id of this folder, in hexadecimal. It lets the cluster notice that a node's disk was replaced.
    pub store_id: String,
    /// Number of workers among which the logs are divided.
    pub workers: u16,
    /// Raised each time the logs are redistributed among another number of workers.
    pub generation: u32,
    /// Whether replicas have run on these logs. If so, a missing log means lost data and not a first start.
    #[serde(default)]
    pub has_run: bool,
}

impl Identity {
    /// Parses the store id. `folder` is the path of the data folder.
    pub fn store_id(&self, folder: &Path) -> anyhow::Result<u128> {
        u128::from_str_radix(&self.store_id, 16).with_context(|| {
            format!(
                "{}/{NODE_FILE} is damaged: store_id is not hexadecimal; {RESTORE_NODE_FILE}",
                folder.display()
            )
        })
    }

    /// Checks that the data folder at `folder` has the logs of exactly these workers. A `node.json` of an older version has no
    /// checksum, and a wrong number in it would have intact logs removed.
    pub fn check_layout(&self, folder: &Path) -> anyhow::Result<()> {
        if !self.has_run {
            return Ok(());
        }
        let logs = layout::generation_path(folder, self.generation);
        let own: Vec<_> = (0..self.workers).map(|worker| layout::worker_path(&logs, worker)).collect();
        for (worker, path) in own.iter().enumerate() {
            // An empty folder, such as a mount point without its volume, is no empty log: the replicas would forget their votes.
            anyhow::ensure!(
                path.try_exists().at("examine", path)? && !files::list(path, is_segment)?.is_empty(),
                "the log in {} is missing: the logs of worker {worker} are lost, or {NODE_FILE} is damaged; if the disk \
                 cannot be restored, start once with --rebuild",
                path.display()
            );
        }
        for other in layout::workers(&logs)?.iter().filter(|path| !own.contains(path)) {
            anyhow::ensure!(
                layout::log_files(other).unwrap_or_default().is_empty(),
                "{}/{NODE_FILE} is damaged: it does not count the worker whose log is in {}; {RESTORE_NODE_FILE}",
                folder.display(),
                other.display()
            );
        }
        Ok(())
    }
}

/// Returns the cluster map in the data folder at `path`, or `None` if it is missing or unreadable.
pub fn kept_map(path: &Path) -> Option<ClusterMap> {
    read_map(path).ok().flatten()
}

/// Reads the cluster map in the data folder at `path`. Returns `None` if the node has not joined a cluster yet.
///
/// # Errors
/// The file is unreadable or damaged, or has a format that this version does not support.
pub fn read_map(path: &Path) -> anyhow::Result<Option<ClusterMap>> {
    checksum::read(&path.join(MAP_FILE), RESTORE_MAP_FILE, ClusterMap::from_json)
}

/// Returns the node that owns the data folder at `path`, or `None` if it is not a data folder.
///
/// # Errors
/// `node.json` is unreadable or damaged.
pub fn owner(path: &Path) -> anyhow::Result<Option<NodeId>> {
    Ok(read_identity(path)?.map(|identity| identity.node))
}

/// Reads `node.json` in the data folder at `path`, if it exists.
pub fn read_identity(path: &Path) -> anyhow::Result<Option<Identity>> {
    checksum::read(&path.join(NODE_FILE), RESTORE_NODE_FILE, |json| serde_json::from_slice(json))
}

/// The number of each worker's last write, if the last process has recorded a planned stop with these logs.
pub fn writes_at_planned_stop(path: &Path, identity: &Identity) -> Option<Vec<u64>> {
    let boot = fs::read_to_string(path.join(BOOT_FILE)).ok()?;
    let (_boot_id, record) = boot.strip_suffix(CLEAN)?.split_once(' ')?;
    let (generation, writes): (u32, _) = serde_json::from_str(record).ok()?;
    (generation == identity.generation).then_some(writes)
}

/// Whether `folder` is that of a single server which has only a part of the files of Redis.
pub fn is_half_loaded(folder: &Path) -> bool {
    folder.join(LOADING_FILE).exists()
}
