//! Opens the data folder of a stopped node for reading. Nothing in it is created, repaired or removed.

use super::kept::KeptFiles;
use super::layout::{self, BOOT_FILE, LOCK_FILE, MAP_FILE, NODE_FILE};
use super::{CLEAN, read_identity, read_map, writes_at_planned_stop};
use crate::files::{self, PathContext as _};
use crate::log::{LastStop, ReadOnlyDisk};
use crate::shard::skip::Skip;
use anyhow::Context as _;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// A data folder on which no node runs.
#[derive(Debug)]
pub struct StoppedFolder {
    /// The folder's owner.
    pub node: NodeId,
    /// The map that the node has saved last. The meta group's log may lead to a newer one.
    pub map: ClusterMap,
    /// The folder of each worker; at least one.
    pub disks: Vec<ReadOnlyDisk>,
    /// What its replicas skip in their logs.
    pub skips: Vec<Skip>,
    /// Whether its machine may have stopped too.
    pub last_stop: LastStop,
    /// Whether the node has recorded a planned stop.
    pub is_stop_planned: bool,
    /// The number of each worker's last write at that stop; empty if it is not recorded.
    pub last_writes: Vec<u64>,
    /// `Some` if these are not the present files, but those from before a flush.
    pub kept: Option<KeptFiles>,
    /// Keeps a node from starting. `None` for a copy of a folder that lacks the lock file.
    _lock: Option<File>,
}

impl StoppedFolder {
    /// Opens the folder at `path`.
    ///
    /// # Errors
    /// A node runs on the folder, it is no data folder of a cluster's member, or it cannot be read.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        let lock = lock_shared(path)?;
        let identity = read_identity(path)?
            .with_context(|| format!("{shown} is not the data folder of one node: it has no {NODE_FILE}"))?;
        anyhow::ensure!(identity.workers != 0, "{shown}/{NODE_FILE} is damaged: it names no worker");
        let map = read_map(path)?
            .with_context(|| format!("{shown} has no {MAP_FILE}: its node has not joined a cluster"))?;
        let boot = files::read_if_present(&path.join(BOOT_FILE))?.unwrap_or_default();
        let is_stop_planned = boot.ends_with(CLEAN.as_bytes());
        let is_same_boot = ringfort_net::boot_id().is_some_and(|id| id.as_bytes() == boot);
        let logs = layout::generation_path(path, identity.generation);
        Ok(Self {
            last_writes: writes_at_planned_stop(path, &identity).unwrap_or_default(),
            node: identity.node,
            map,
            disks: (0..identity.workers)
                .map(|worker| ReadOnlyDisk { path: layout::worker_path(&logs, worker), end: None })
                .collect(),
            skips: crate::folder::skips::read(path)?,
            last_stop: if is_stop_planned || is_same_boot { LastStop::Process } else { LastStop::Machine },
            is_stop_planned,
            kept: None,
            _lock: lock,
        })
    }

    /// Opens the files that this folder, which is at `path`, has kept from before flushes.
    pub fn before_flushes(&self, path: &Path) -> io::Result<Vec<Self>> {
        let open = |path: &PathBuf| {
            let kept = KeptFiles::read(path).ok()??;
            let disk =
                |(end, worker)| ReadOnlyDisk { path: layout::worker_path(path, worker), end: Some(end) };
            Some(Self {
                node: self.node.clone(),
                map: super::kept_map(path).filter(|map| map.cluster_id == self.map.cluster_id)?,
                disks: kept.ends.iter().cloned().zip(0..=u16::MAX).map(disk).collect(),
                skips: self.skips.clone(),
                last_stop: LastStop::Machine,
                is_stop_planned: false,
                last_writes: Vec::new(),
                kept: Some(kept),
                _lock: None,
            })
        };
        Ok(KeptFiles::paths(path)?.iter().filter_map(open).collect())
    }
}

fn lock_shared(folder: &Path) -> anyhow::Result<Option<File>> {
    let path = folder.join(LOCK_FILE);
    match files::lock_shared(&path).at("open", &path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Ok(Err(TryLockError::WouldBlock)) => {
            anyhow::bail!("the data folder {} is in use: stop its node first", folder.display())
        }
        opened => Ok(Some(opened?.map_err(io::Error::from).at("lock", &path)?)),
    }
}
