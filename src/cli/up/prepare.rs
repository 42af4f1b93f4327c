//! Prepares a start of `up`: loads the config file, locks the data folder and checks the free disk space.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};

use super::follow::{Stamp, stamp};
use crate::cli::output::bytes;
use crate::cli::{built_in_path, config_path};
use crate::config::{Config, LOCAL_TOML, reason};
use crate::files;
use crate::node::{owner, read_map};
use crate::worker::core::DISK_FREE_MIN;
use ringfort_wire::ClusterMap;

/// Loads the named config, else `configs/local.toml`, else the built-in one, which is first written to the data folder
/// unless an earlier start did that. Returns the config, its path and its stamp.
pub(super) fn config(
    named: Option<PathBuf>,
    data_dir: Option<&Path>,
) -> anyhow::Result<(Config, PathBuf, Stamp)> {
    // Take the stamp before reading, so that a concurrent write is noticed later.
    let load = |path: PathBuf| -> anyhow::Result<_> {
        let stamp = stamp(&path);
        Ok((Config::load(&path)?, path, stamp))
    };
    if let Some(path) = config_path(named, data_dir) {
        return load(path);
    }
    let path = built_in_path(data_dir);
    path.parent().map_or(Ok(()), make_folder)?;
    // Write a temporary file and rename it, so that a crash cannot leave a partial config.
    let temporary = path.with_extension("toml.new");
    std::fs::write(&temporary, LOCAL_TOML)
        .and_then(|()| std::fs::rename(&temporary, &path))
        .map_err(|error| anyhow::anyhow!("cannot write {}: {}", path.display(), reason(&error)))?;
    load(path)
}

/// Creates and locks the data folder. The lock is held until the returned file is dropped.
pub(super) fn lock(data_dir: &Path) -> anyhow::Result<File> {
    make_folder(data_dir)?;
    let path = data_dir.join("up.lock");
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        // Do not truncate yet: the file may hold the process id of the current lock holder.
        .truncate(false)
        .open(&path)
        .map_err(|error| anyhow::anyhow!("cannot write {}: {}", path.display(), reason(&error)))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        let mut holder = String::new();
        let _ = (&mut file).take(16).read_to_string(&mut holder);
        anyhow::bail!(
            "another `ringfort up` (pid {}) runs on {}: stop it, or name another folder with --data-dir",
            holder.trim(),
            data_dir.display()
        );
    }
    file.set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(file)
}

/// Returns the path of the generated config that the processes start with. It holds the accepted parts of the user's
/// file, plus the nodes that have not left yet.
pub(super) fn generated_config_path(data_dir: &Path) -> PathBuf {
    data_dir.join("up.toml")
}

/// Returns the newest cluster map stored by the nodes in `data_dir`, or `None` if no cluster has formed there.
///
/// # Errors
/// The folder cannot be listed, or this build can read none of the maps, for example because they are of another draft.
pub(super) fn newest_map(data_dir: &Path) -> anyhow::Result<Option<ClusterMap>> {
    let (mut maps, mut first_error) = (Vec::new(), None);
    for name in files::list(data_dir, |_| true)? {
        let folder = data_dir.join(&name);
        // A node's folder is named after the node. Ignore everything else, including copies of such a folder.
        if !owner(&folder).is_ok_and(|node| node.is_some_and(|node| node.0 == name)) {
            continue;
        }
        match read_map(&folder) {
            Ok(map) => maps.extend(map),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    match (maps.into_iter().max_by_key(|map| map.epoch), first_error) {
        (None, Some(error)) => Err(error),
        (newest, _) => Ok(newest),
    }
}

/// Writes the generated config that the processes start with.
///
/// # Errors
/// The config is invalid, or the file cannot be written.
pub(super) fn write_generated_config(data_dir: &Path, config: &Config) -> anyhow::Result<()> {
    let text = config.to_toml();
    Config::parse(&text, "it")?;
    let path = generated_config_path(data_dir);
    let temporary = path.with_extension("toml.new");
    let head = "# What `ringfort up` runs its processes with. It is written anew: edit the file that you gave to `up`.\n";
    std::fs::write(&temporary, format!("{head}{text}"))
        .and_then(|()| std::fs::rename(&temporary, &path))
        .map_err(|error| anyhow::anyhow!("cannot write {}: {}", path.display(), reason(&error)))
}

fn make_folder(folder: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder).map_err(|error| {
        anyhow::anyhow!("cannot make the data folder {}: {}", folder.display(), reason(&error))
    })
}

/// Returns a warning if the data folder's disk has so little free space that writes will be refused.
pub(super) fn low_space_warning(data_dir: &Path) -> Option<String> {
    let disk = rustix::fs::statvfs(data_dir).ok()?;
    warning_for_free_space(disk.f_bavail.saturating_mul(disk.f_frsize), data_dir)
}

fn warning_for_free_space(free_bytes: u64, data_dir: &Path) -> Option<String> {
    (free_bytes < DISK_FREE_MIN).then(|| format!(
            "the disk of {} has {} free, and under {} writes are refused: make room, or name another folder with --data-dir",
    data_dir.display(), bytes(free_bytes), bytes(DISK_FREE_MIN)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A temporary folder for one test, removed on drop.
    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            Self(std::env::temp_dir().join(format!("ringfort-up-{name}-{}", std::process::id())))
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn the_second_up_on_a_folder_is_refused() {
        let folder = Folder::new("lock");
        let first = lock(&folder.0).unwrap();
        let error = lock(&folder.0).unwrap_err().to_string();
        let expected = format!(
            "another `ringfort up` (pid {}) runs on {}: stop it, or name another folder with --data-dir",
            std::process::id(),
            folder.0.display()
        );
        assert_eq!(error, expected);
        drop(first);
        lock(&folder.0).unwrap();
    }

    #[test]
    fn an_impossible_folder_is_one_clear_line() {
        let error = lock(Path::new("/dev/null/x")).unwrap_err().to_string();
        assert_eq!(error, "cannot make the data folder /dev/null/x: not a directory");
    }

    #[test]
    fn the_low_space_warning_names_the_limit() {
        assert_eq!(warning_for_free_space(DISK_FREE_MIN, Path::new("d")), None);
        let text = warning_for_free_space(100 << 20, Path::new("d")).unwrap();
        assert!(text.starts_with("the disk of d has 100.0 MiB free, and under 256.0 MiB writes"), "{text}");
    }

    #[test]
    fn the_built_in_config_is_kept_once_written() {
        let folder = Folder::new("built-in");
        std::fs::create_dir_all(&folder.0).unwrap();
        let edited = LOCAL_TOML.replace("\"demo\"", "\"edited\"");
        std::fs::write(folder.0.join("local.toml"), &edited).unwrap();
        // Named explicitly, as the tests run where configs/local.toml exists.
        let (config, ..) = config(Some(folder.0.join("local.toml")), Some(&folder.0)).unwrap();
        assert_eq!(config.cluster.name, "edited");
    }
}
