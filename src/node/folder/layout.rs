//! Which entries of a data folder are Ringfort's, and how they are removed.
//!
//! A data folder is often the top of a volume, and operators and their tools leave things in it: `lost+found`, `.snapshot`,
//! copies, swap files. Any folder within it may be a mount point or a symbolic link. Therefore:
//!
//! - an entry is ours only if both its name and its location are exactly those that Ringfort uses;
//! - files are removed one by one, and a folder only when it is empty;
//! - a removal never follows a symbolic link, which might lead to a backup or to the logs in use.

use ringfort_engine::files::{self, parse_number};
use ringfort_engine::log::names::is_log_file;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(in crate::node) const NODE_FILE: &str = "node.json";
pub(super) const MAP_FILE: &str = "cluster.json";
pub(super) const BOOT_FILE: &str = "boot";
pub(in crate::node) const SKIPS_FILE: &str = "skips.json";
pub(in crate::node) const EVENTS_FILE: &str = "events.jsonl";
pub(super) const DIVERGED_FILE: &str = "diverged.json";
pub(super) const RUN_FILE: &str = "run";
pub(super) const BEHIND_FILE: &str = "behind";
pub(super) const PEERS_FILE: &str = "peers.json";
pub(super) const LOCK_FILE: &str = "lock";

pub(super) fn generation_path(folder: &Path, generation: u32) -> PathBuf {
    folder.join(format!("logs-{generation}"))
}

pub(super) fn worker_path(generation: &Path, worker: u16) -> PathBuf {
    generation.join(format!("worker-{worker}"))
}

/// Whether `name`, at the top of a data folder, is one of the node's state files or a temporary version of one.
pub(super) fn is_state_file(name: &str) -> bool {
    let stem = name.strip_suffix(".tmp");
    // `ringfort recover --skip` holds no lock, so its temporary file has the process id in its name.
    let process_id = stem.and_then(|stem| stem.strip_prefix(SKIPS_FILE)?.strip_prefix('.'));
    [NODE_FILE, MAP_FILE, BOOT_FILE, RUN_FILE, BEHIND_FILE, PEERS_FILE, EVENTS_FILE, DIVERGED_FILE]
        .contains(&stem.unwrap_or(name))
        || name == SKIPS_FILE
        || process_id.and_then(parse_number::<u32>).is_some()
}

/// Whether `name`, at the top of a data folder with logs of `generation`, is something that the node has written.
pub(super) fn is_ours(name: &str, generation: u32) -> bool {
    let number = |prefix| name.strip_prefix(prefix).and_then(parse_number::<u64>);
    is_state_file(name)
        || name == LOCK_FILE
        || number("logs-") == Some(generation.into())
        || number(super::kept::PREFIX).is_some()
        || super::rebuild::is_damaged_name(name)
}

/// Lists the generations of logs that are ours: `current`, all earlier ones, and those directly after it, which an
/// interrupted redistribution left behind. So a folder such as `logs-2024` is foreign. If `current` is `None`, all
/// count.
pub(super) fn generations(folder: &Path, current: Option<u32>) -> io::Result<Vec<u32>> {
    let parse =
        |name: &str| parse_number::<u32>(name.strip_prefix("logs-")?).filter(|&generation| generation != 0);
    let mut generations: Vec<u32> =
        files::list(folder, |_| true)?.iter().filter_map(|name| parse(name)).collect();
    generations.sort_unstable();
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
pub(super) fn workers(generation: &Path) -> io::Result<Vec<PathBuf>> {
    paths(generation, |name| name.strip_prefix("worker-").and_then(parse_number::<u16>).is_some())
}

/// Lists the segments and snapshots in a worker's folder.
pub(super) fn log_files(worker: &Path) -> io::Result<Vec<PathBuf>> {
    paths(worker, is_log_file)
}

pub(super) fn paths(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    Ok(files::list(folder, is_wanted)?.iter().map(|name| folder.join(name)).collect())
}

/// Whether a generation's folder holds a segment or a snapshot, also behind a symbolic link.
pub(super) fn has_logs(generation: &Path) -> io::Result<bool> {
    if generation.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(false);
    }
    workers(generation)?
        .iter()
        .try_fold(false, |has_logs, worker| Ok(has_logs || !log_files(worker)?.is_empty()))
}

/// Removes the segments and snapshots of a generation, and the folders that become empty.
pub(super) fn remove_generation(generation: &Path) -> io::Result<()> {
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
pub(super) fn remove_if_empty(folder: &Path) {
    let _ = fs::remove_dir(folder);
}

/// Whether this is a folder, and not a symbolic link to one.
pub(super) fn is_real_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}
