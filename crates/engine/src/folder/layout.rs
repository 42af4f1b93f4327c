//! Which entries of a data folder are Ringfort's, and how they are removed.
//!
//! A data folder is often the top of a volume, and operators and their tools leave things in it: `lost+found`, `.snapshot`,
//! copies, swap files. Any folder within it may be a mount point or a symbolic link. Therefore:
//!
//! - an entry is ours only if both its name and its location are exactly those that Ringfort uses;
//! - files are removed one by one, and a folder only when it is empty;
//! - a removal never follows a symbolic link, which might lead to a backup or to the logs in use.

use crate::files::{self, parse_number};
use crate::log::names::is_log_file;
use ringfort_ordered::sort;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The folder's [`Identity`](super::Identity).
pub const NODE_FILE: &str = "node.json";
/// The last cluster map that the node has seen.
pub const MAP_FILE: &str = "cluster.json";
/// The machine's boot id at the last start, and the record of a planned stop.
pub const BOOT_FILE: &str = "boot";
/// See [`skips`](super::skips).
pub(crate) const SKIPS_FILE: &str = "skips.json";
/// The node's journal.
pub const EVENTS_FILE: &str = "events.jsonl";
/// The replicas that have diverged.
pub const DIVERGED_FILE: &str = "diverged.json";
/// The number of the node's latest run.
pub const RUN_FILE: &str = "run";
/// Exists if the folder is known to have gone back.
pub const BEHIND_FILE: &str = "behind";
/// How far the other nodes' folders have got.
pub const PEERS_FILE: &str = "peers.json";
/// Locked by the running node.
pub const LOCK_FILE: &str = "lock";
/// Exists while a single server loads the files of Redis.
pub const LOADING_FILE: &str = "loading.json";
/// The subfolder of a rebuild that cannot read the store id from `node.json`.
pub const DAMAGED_UNKNOWN: &str = "damaged-unknown";

/// The folder of one generation of logs.
pub fn generation_path(folder: &Path, generation: u32) -> PathBuf {
    folder.join(format!("logs-{generation}"))
}

/// The folder of a worker's log and snapshots.
pub fn worker_path(generation: &Path, worker: u16) -> PathBuf {
    generation.join(format!("worker-{worker}"))
}

/// Whether `name`, at the top of a data folder, is one of the node's state files or a temporary version of one.
pub fn is_state_file(name: &str) -> bool {
    let stem = name.strip_suffix(".tmp");
    // `ringfort recover --skip` holds no lock, so its temporary file has the process id in its name.
    let process_id = stem.and_then(|stem| stem.strip_prefix(SKIPS_FILE)?.strip_prefix('.'));
    [NODE_FILE, MAP_FILE, BOOT_FILE, RUN_FILE, BEHIND_FILE, PEERS_FILE, EVENTS_FILE, DIVERGED_FILE]
        .contains(&stem.unwrap_or(name))
        || name == SKIPS_FILE
        || process_id.and_then(parse_number::<u32>).is_some()
}

/// Whether `name`, at the top of a data folder with logs of `generation`, is something that the node has written.
pub fn is_ours(name: &str, generation: u32) -> bool {
    let number = |prefix| name.strip_prefix(prefix).and_then(parse_number::<u64>);
    is_state_file(name)
        || name == LOCK_FILE
        || number("logs-") == Some(generation.into())
        || number(super::kept::PREFIX).is_some()
        || is_damaged_name(name)
}

/// Lists the generations of logs that are ours: `current`, all earlier ones, and those directly after it, which an
/// interrupted redistribution left behind. So a folder such as `logs-2024` is foreign. If `current` is `None`, all
/// count.
pub fn generations(folder: &Path, current: Option<u32>) -> io::Result<Vec<u32>> {
    let parse =
        |name: &str| parse_number::<u32>(name.strip_prefix("logs-")?).filter(|&generation| generation != 0);
    let mut generations: Vec<u32> =
        files::list(folder, |_| true)?.iter().filter_map(|name| parse(name)).collect();
    sort::by(&mut generations, Ord::cmp);
    let mut last = current.unwrap_or(u32::MAX);
    generations.retain(|&generation| {
        if generation - 1 == last {
            last = generation;
        }
        generation <= last
    });
    Ok(generations)
}

/// Lists the entries of a generation's folder that are named like a worker's folder.
pub fn workers(generation: &Path) -> io::Result<Vec<PathBuf>> {
    paths(generation, |name| name.strip_prefix("worker-").and_then(parse_number::<u16>).is_some())
}

/// Lists the segments and snapshots in a worker's folder.
pub fn log_files(worker: &Path) -> io::Result<Vec<PathBuf>> {
    paths(worker, is_log_file)
}

/// Lists the entries of `folder` whose names are wanted.
pub fn paths(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    Ok(files::list(folder, is_wanted)?.iter().map(|name| folder.join(name)).collect())
}

/// Whether a generation's folder holds a segment or a snapshot, also behind a symbolic link.
pub fn has_logs(generation: &Path) -> io::Result<bool> {
    if generation.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(false);
    }
    workers(generation)?
        .iter()
        .try_fold(false, |has_logs, worker| Ok(has_logs || !log_files(worker)?.is_empty()))
}

/// Removes the segments and snapshots of a generation, and the folders that become empty.
pub fn remove_generation(generation: &Path) -> io::Result<()> {
    if !is_real_folder(generation) {
        return Ok(());
    }
    for worker in workers(generation)?.iter().filter(|worker| is_real_folder(worker)) {
        log_files(worker)?.iter().try_for_each(|file| files::remove_if_present(file))?;
        remove_if_empty(worker);
    }
    remove_if_empty(generation);
    Ok(())
}

/// Removes a folder, unless it holds something, is a mount point or is a symbolic link. Such a folder does no harm.
pub fn remove_if_empty(folder: &Path) {
    let _ = fs::remove_dir(folder);
}

/// Whether this is a folder, and not a symbolic link to one.
pub fn is_real_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}

/// Whether `name` is that of a subfolder into which a rebuild has moved the node's files.
pub fn is_damaged_name(name: &str) -> bool {
    let is_store_id = |id: &str| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name == DAMAGED_UNKNOWN || name.strip_prefix("damaged-").is_some_and(is_store_id)
}
