//! A node's data folder: its identity, its lock, and the evidence of how the last process stopped.
//!
//! | file | what |
//! | --- | --- |
//! | `lock` | held by the running node; has the [`super::disk_reserve`] |
//! | `node.json` | [`Identity`]: written at the first start, and when the number of workers changes |
//! | `cluster.json` | the last cluster map seen |
//! | `boot` | the machine's boot id at the last start, if it has one; after a planned stop also the ends of the logs, and `clean` |
//! | `events.jsonl` | see [`super::events`] |
//! | `run`, `behind` | see [`progress`] |
//! | `peers.json` | see [`super::witness`] |
//! | `diverged.json` | see [`diverged`] |
//! | `skips.json` | see [`ringfort_engine::folder::skips`] |
//! | `logs-G/worker-W/` | log and snapshots of worker W; G is the generation in `node.json` |
//! | `before-flush-N/` | see [`ringfort_engine::folder::kept`] |
//! | `damaged-ID/`, `rebuilding.json` | see [`rebuild`] |
//!
//! The JSON files have a [`checksum`]. Everything else in the folder is foreign and is left alone: see [`layout`].

mod diverged;
mod keeper;
mod note;
pub(super) mod progress;
mod rebuild;

pub use rebuild::delete_data;
pub(super) use rebuild::set_aside;

use super::witness::SeenFolders;
use anyhow::Context as _;
use note::Note;
use parking_lot::Mutex;
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::files::{self, PathContext as _, Readers, ReplaceOptions};
use ringfort_engine::folder::layout::{self, BOOT_FILE, LOCK_FILE, MAP_FILE, NODE_FILE, PEERS_FILE};
use ringfort_engine::folder::{CLEAN, Identity, checksum, read_identity, read_map};
use ringfort_engine::log::names::{is_recordings, is_segment, parse_snapshot_name};
use ringfort_engine::log::{FsDisk, LastStop, Log, LogError, LogOptions, SyncJob, parse_stored_id};
use ringfort_net::event;
use ringfort_net::system::spawn_thread;
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, GroupId};
use std::cell::Cell;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

/// The path of a [`Folder::without_disk`]. No real folder can have it.
const NO_FOLDER: &str = "/dev/null";

/// An open, locked data folder.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    identity: Identity,
    /// The machine's current boot id, or `None` if the system does not expose it.
    boot_id: Option<String>,
    /// The thread that stored a map last, and may still be doing so.
    map_thread: Mutex<Option<JoinHandle<()>>>,
    /// Held while the peers' progress is stored.
    peers_file: tokio::sync::Mutex<()>,
    /// The number of this process's run; 0 until that has begun.
    run: Cell<u64>,
    note: OnceLock<Note>,
    /// `None` for a node without a disk.
    lock: Option<File>,
}

impl Drop for Folder {
    fn drop(&mut self) {
        self.join_map_thread();
    }
}

/// Keeps other processes out of the data folder for as long as the returned file is open.
fn lock(path: &Path) -> anyhow::Result<File> {
    let (shown, lock_path) = (path.display(), path.join(LOCK_FILE));
    let opened = files::lock(&lock_path).at("open", &lock_path);
    match opened.with_context(|| format!("cannot write to the data folder {shown}"))? {
        Err(TryLockError::WouldBlock) => {
            anyhow::bail!("the data folder {shown} is in use by another process")
        }
        locked => Ok(locked.map_err(io::Error::from).at("lock", &lock_path)?),
    }
}

impl Folder {
    /// Opens and locks the folder of `node`, creating it if necessary, and redistributes its logs if `workers` has
    /// changed.
    ///
    /// `store_id` is used only for a new folder. `boot_id` is the result of [`boot_id`].
    ///
    /// # Errors
    /// The folder is unwritable, damaged or in use, or belongs to another node.
    pub(super) fn open(
        path: &Path,
        node: &NodeId,
        workers: u16,
        store_id: u128,
        boot_id: Option<String>,
    ) -> anyhow::Result<Self> {
        let shown = path.display();
        files::create_folder(path).with_context(|| format!("cannot make the data folder {shown}"))?;
        let lock = lock(path)?;
        // Finish an interrupted rebuild before reading anything: the node must never run on only some of its files.
        rebuild::finish_interrupted(path)?;
        let identity = match read_identity(path)? {
            Some(identity) => identity,
            None => {
                anyhow::ensure!(
                    !rebuild::has_orphaned_logs(path)?,
                    "the data folder {shown} holds logs, but {NODE_FILE} is missing: restore that file, or start once with \
                     --rebuild"
                );
                failpoint::hit(Point::FolderMade)
                    .with_context(|| format!("cannot write to the data folder {shown}"))?;
                let store_id = format!("{store_id:032x}");
                let identity =
                    Identity { node: node.clone(), store_id, workers, generation: 1, has_run: false };
                write_durably(path, NODE_FILE, &serde_json::to_vec_pretty(&identity)?)?;
                identity
            }
        };
        anyhow::ensure!(
            identity.node == *node,
            "the data folder {shown} is node {}'s, not node {node}'s: give each node its own --data-dir",
            identity.node
        );
        // A folder that this build cannot use must be refused before anything in it changes.
        read_map(path)?;
        files::make_private(path, |name| layout::is_ours(name, identity.generation));
        let mut folder = Self {
            path: path.to_owned(),
            identity,
            boot_id,
            map_thread: Mutex::default(),
            peers_file: Default::default(),
            run: Cell::new(0),
            note: OnceLock::new(),
            lock: Some(lock),
        };
        folder.adjust_disk_reserve();
        folder.identity.check_layout(path)?;
        if folder.identity.workers != workers {
            let divided =
                folder.redistribute_logs(workers).inspect_err(|error| folder.forget_boot_after(error));
            divided.with_context(|| {
                format!("the logs in {shown} cannot be divided among another number of workers")
            })?;
        }
        for worker in 0..workers {
            let path = folder.worker_path(worker);
            files::create_folder(&path).at("make the folder", &path)?;
            // The logs may be behind a symbolic link, which was not followed above.
            files::make_private(&path, |_| true);
            files::sync(&path)?;
        }
        // Remove other generations only now that the valid logs are known to exist.
        folder.remove_other_generations()?;
        let sync = || -> io::Result<()> {
            failpoint::hit(Point::FolderWorkers)?;
            files::sync(&layout::generation_path(path, folder.identity.generation))?;
            files::sync(path)
        };
        sync().with_context(|| format!("cannot sync the data folder {shown}"))?;
        Ok(folder)
    }

    /// The folder of a single server that keeps nothing. It stores nothing, and any access below its path fails.
    pub(super) fn without_disk(node: &NodeId, workers: u16, store_id: u128) -> Self {
        let store_id = format!("{store_id:032x}");
        let identity = Identity { node: node.clone(), store_id, workers, generation: 1, has_run: false };
        Self {
            path: NO_FOLDER.into(),
            identity,
            boot_id: None,
            map_thread: Mutex::default(),
            peers_file: Default::default(),
            run: Cell::new(0),
            note: OnceLock::new(),
            lock: None,
        }
    }

    /// Allocates or frees the [`super::disk_reserve`], as the free space requires.
    pub(super) fn adjust_disk_reserve(&self) {
        self.lock.iter().for_each(super::disk_reserve::adjust);
    }

    /// Returns the folder's random id.
    ///
    /// # Errors
    /// `node.json` was damaged.
    pub(super) fn store_id(&self) -> anyhow::Result<u128> {
        self.identity.store_id(&self.path)
    }

    /// Returns the folder of a worker's log.
    pub(super) fn worker_path(&self, worker: u16) -> PathBuf {
        layout::worker_path(&layout::generation_path(&self.path, self.identity.generation), worker)
    }

    /// Reads the stored cluster map. Returns `None` if the node has not joined a cluster yet.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub(super) fn map(&self) -> anyhow::Result<Option<ClusterMap>> {
        if self.lock.is_some() { read_map(&self.path) } else { Ok(None) }
    }

    /// Stores the cluster map durably.
    ///
    /// # Errors
    /// The write or the sync failed.
    pub(super) fn keep_map(&self, map: &ClusterMap) -> anyhow::Result<()> {
        self.join_map_thread();
        write_durably(&self.path, MAP_FILE, &map.to_json())
    }

    /// Like [`Self::keep_map`], but a stalled disk does not block the calling thread, which also accepts the clients.
    pub(super) async fn keep_map_in_background(&self, map: &ClusterMap) -> anyhow::Result<()> {
        self.join_map_thread();
        let (path, json) = (self.path.clone(), map.to_json());
        let (sender, result) = tokio::sync::oneshot::channel();
        let store = move || drop(sender.send(write_durably(&path, MAP_FILE, &json)));
        *self.map_thread.lock() = Some(spawn_thread("map", store)?);
        result.await?
    }

    /// Reads what the node remembers of its peers' folders. A damaged file counts as empty, and their next reports replace it.
    pub(super) fn seen_folders(&self) -> SeenFolders {
        let path = self.lock.as_ref().map(|_| self.path.join(PEERS_FILE));
        let read =
            path.map(|path| checksum::read(&path, "it is replaced", |json| serde_json::from_slice(json)));
        read.and_then(|read| read.inspect_err(|error| event!(WARN, "{error:#}")).ok()?).unwrap_or_default()
    }

    /// Stores what the node remembers of its peers' folders, on another thread because the disk may stall.
    pub(super) async fn keep_seen_folders(&self, seen: &SeenFolders) -> anyhow::Result<()> {
        let _writing = self.peers_file.lock().await;
        let (path, json) = (self.path.clone(), serde_json::to_vec(seen)?);
        let (sender, result) = tokio::sync::oneshot::channel();
        let store = move || drop(sender.send(write_durably(&path, PEERS_FILE, &json)));
        spawn_thread("peers", store)?;
        result.await?
    }

    /// Waits for a map that is being stored, so that it cannot replace a newer one or be written without the lock.
    fn join_map_thread(&self) {
        if let Some(thread) = self.map_thread.lock().take() {
            let _ = thread.join();
        }
    }

    /// Moves the node's files into a subfolder, so that its next start finds none. The workers must have stopped.
    ///
    /// # Errors
    /// A file operation failed.
    pub(super) fn set_aside(&self) -> anyhow::Result<()> {
        self.join_map_thread();
        rebuild::move_files(&self.path).map(drop)
    }

    /// Whether replicas have run on these logs before.
    pub(super) fn has_run(&self) -> bool {
        self.identity.has_run
    }

    /// Durably records that replicas have run on these logs, and adds the checksums that an older version has not written.
    ///
    /// # Errors
    /// The write or the sync failed.
    pub(super) fn record_run(&self) -> anyhow::Result<()> {
        for name in [NODE_FILE, MAP_FILE].into_iter().filter(|_| self.lock.is_some()) {
            let bytes = files::read_if_present(&self.path.join(name))?;
            if let Some(json) = bytes.filter(|bytes| checksum::split(bytes).is_none()) {
                write_durably(&self.path, name, &json)?;
            }
        }
        if self.identity.has_run {
            return Ok(());
        }
        let identity = Identity { has_run: true, ..self.identity.clone() };
        write_durably(&self.path, NODE_FILE, &serde_json::to_vec_pretty(&identity)?)
    }

    /// Determines from the boot id whether only the last process stopped, or the whole machine. Without a boot id,
    /// every unplanned stop counts as a stop of the machine.
    pub(super) fn last_stop(&self) -> LastStop {
        last_stop(&self.path, &self.identity, self.boot_id.as_deref())
    }

    /// Whether the last process has recorded a planned stop.
    pub(super) fn has_stopped_cleanly(&self) -> bool {
        fs::read_to_string(self.path.join(BOOT_FILE)).is_ok_and(|boot| boot.ends_with(CLEAN))
    }

    /// Records a planned stop, with the number of each worker's last write. Everything must be synced by now, so that a later
    /// reboot loses nothing.
    ///
    /// # Errors
    /// The write or the sync failed.
    pub(super) fn record_clean_stop(&self, writes: &[u64]) -> anyhow::Result<()> {
        let ends = serde_json::json!((self.identity.generation, writes));
        let id = self.boot_id.as_deref().unwrap_or_default();
        write_durably(&self.path, BOOT_FILE, format!("{id} {ends}{CLEAN}").as_bytes())
    }

    /// Calls [`Self::forget_boot`] if `error`, which ended the startup, is a failed sync.
    pub(super) fn forget_boot_after(&self, error: &anyhow::Error) {
        if error.chain().any(|cause| cause.downcast_ref().is_some_and(LogError::is_failed_sync)) {
            self.forget_boot();
        }
    }

    /// Removes the boot file, so that the next start assumes a machine crash. The page cache cannot be trusted after a
    /// failed sync.
    pub(super) fn forget_boot(&self) {
        if self.lock.is_none() {
            return;
        }
        let removed = files::remove_if_present(&self.path.join(BOOT_FILE));
        if let Err(error) = removed.and_then(|()| files::sync(&self.path)) {
            event!(ERROR,
                %error, file = %self.path.join(BOOT_FILE).display(),
                "the note of the machine's boot could not be removed: remove this file before the node starts again"
            );
        }
    }

    /// Records the current boot id, which erases the evidence of how the last process stopped.
    ///
    /// Call it only after all logs are open and suspect replicas are marked, and before anything is acknowledged.
    ///
    /// # Errors
    /// The write or the sync failed.
    pub(super) fn record_boot(&self) -> anyhow::Result<()> {
        write_durably(&self.path, BOOT_FILE, self.boot_id.as_deref().unwrap_or_default().as_bytes())
    }

    /// Redistributes the logs among another number of workers, by copying every group into a new generation of logs and
    /// then switching to it. A crash before the switch leaves the old generation valid.
    fn redistribute_logs(&mut self, workers: u16) -> anyhow::Result<()> {
        let next = Identity { workers, generation: self.next_generation()?, ..self.identity.clone() };
        let root = layout::generation_path(&self.path, next.generation);
        let options = LogOptions { last_stop: self.last_stop(), ..LogOptions::default() };
        let mut targets = Vec::new();
        for worker in 0..workers {
            let path = layout::worker_path(&root, worker);
            targets.push((Log::open(Arc::new(FsDisk::open(&path)?), options)?.0, path));
        }
        failpoint::hit(Point::RehomeBegin)?;
        for worker in 0..self.identity.workers {
            let from = self.worker_path(worker);
            if !from.try_exists().at("examine", &from)? || files::list(&from, is_segment)?.is_empty() {
                continue;
            }
            let (log, groups) = Log::open(Arc::new(FsDisk::open(&from)?), options)
                .with_context(|| format!("in {}", from.display()))?;
            for group in groups {
                let (id, _) = parse_stored_id(group.group);
                let (target, to) =
                    &mut targets[usize::from(ringfort_engine::worker::worker_of(GroupId(id), workers))];
                target.copy_group(&log, &group)?;
                copy_snapshots(&from, to, group.group)?;
                failpoint::hit(Point::RehomeCopied)?;
            }
            // Each new worker picks its own recordings. A failure costs a feed at most a gap.
            for name in files::list(&from, is_recordings)? {
                let source = from.join(&name);
                for to in targets.iter().map(|(_, to)| to.join(&name)).filter(|to| !to.exists()) {
                    let _ = fs::hard_link(&source, &to).or_else(|_| fs::copy(&source, &to).map(drop));
                }
            }
        }
        // Sync all copies before `node.json` points to them. Writing that file is the atomic switch.
        for (mut log, path) in targets {
            log.sync_job().map_or(Ok(()), SyncJob::run)?;
            files::sync(&path)?;
        }
        files::sync(&root)?;
        failpoint::hit(Point::RehomeSynced)?;
        write_durably(&self.path, NODE_FILE, &serde_json::to_vec_pretty(&next)?)?;
        failpoint::hit(Point::RehomeSwitched)?;
        event!(
            INFO,
            from = self.identity.workers,
            to = workers,
            "the logs were divided among another number of workers"
        );
        self.identity = next;
        Ok(())
    }

    /// Finds the first generation after the valid one whose folder is free for new logs. A foreign entry may occupy a
    /// name.
    fn next_generation(&self) -> anyhow::Result<u32> {
        // An interrupted redistribution may have left a partial copy, which is removed here.
        let generations = layout::generations(&self.path, Some(self.identity.generation))?;
        let is_free = |generation: &u32| {
            let path = layout::generation_path(&self.path, *generation);
            !generations.contains(generation)
                || layout::remove_generation(&path)
                    .and_then(|()| layout::has_logs(&path))
                    .is_ok_and(|has_logs| !has_logs)
        };
        (self.identity.generation..=u32::MAX)
            .skip(1)
            .find(is_free)
            .context("no number is left for another generation")
    }

    /// Removes all generations but the valid one. They only waste space, so a failed removal does not stop the node.
    fn remove_other_generations(&self) -> anyhow::Result<()> {
        let valid = self.identity.generation;
        let resolve = |generation| layout::generation_path(&self.path, generation).canonicalize().ok();
        for generation in layout::generations(&self.path, Some(valid))? {
            // The valid generation may be a symbolic link to the folder of another one.
            if generation == valid || resolve(generation) == resolve(valid) {
                continue;
            }
            failpoint::hit(Point::RehomeRemove)?;
            if let Err(error) = layout::remove_generation(&layout::generation_path(&self.path, generation)) {
                event!(WARN, %error, "an old generation of logs is not removed: delete it by hand");
            }
        }
        Ok(())
    }
}

fn last_stop(path: &Path, identity: &Identity, boot_id: Option<&str>) -> LastStop {
    // On a folder that has run, a missing boot file is what `forget_boot` leaves after a failed sync.
    let Ok(then) = fs::read_to_string(path.join(BOOT_FILE)) else {
        return if identity.has_run { LastStop::Machine } else { LastStop::Process };
    };
    if then.ends_with(CLEAN) || boot_id == Some(&then) { LastStop::Process } else { LastStop::Machine }
}

fn copy_snapshots(from: &Path, to: &Path, group: u16) -> anyhow::Result<()> {
    for name in files::list(from, |name| parse_snapshot_name(name).is_some_and(|(of, _)| of == group))? {
        let (source, target) = (from.join(&name), to.join(&name));
        fs::copy(&source, &target)
            .with_context(|| format!("cannot copy {} to {}", source.display(), target.display()))?;
        files::sync(&target)?;
    }
    Ok(())
}

/// Returns the machine's current boot id, or `None` if the system does not expose it.
pub(super) fn boot_id() -> Option<String> {
    let id = ringfort_net::boot_id();
    if id.is_none() {
        event!(
            WARN,
            "the machine's boot id cannot be read: an unplanned end of this process will count as a stop of the machine"
        );
    }
    id
}

/// Replaces a file atomically and durably. A JSON file gets its checksum.
fn write_durably(folder: &Path, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
    if folder == Path::new(NO_FOLDER) {
        return Ok(());
    }
    let failpoints = match name {
        NODE_FILE => Some([Point::NodeFileTorn, Point::NodeFileRename, Point::NodeFileRenamed]),
        MAP_FILE => Some([Point::MapFileTorn, Point::MapFileRename, Point::MapFileRenamed]),
        BOOT_FILE => Some([Point::BootFileTorn, Point::BootFileRename, Point::BootFileRenamed]),
        _ => None,
    };
    let bytes = if name.ends_with(".json") { &checksum::append(bytes.to_vec()) } else { bytes };
    // The map's settings contain the cluster's password.
    let options = ReplaceOptions { readers: Readers::Owner, skips_syncs: false, failpoints };
    files::replace(&folder.join(name), &folder.join(format!("{name}.tmp")), bytes, options)
        .with_context(|| format!("cannot write {}/{name}", folder.display()))
}

#[cfg(test)]
mod tests;
