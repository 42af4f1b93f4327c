//! Where a single server has its data: in a folder in `dir`, or in a temporary one.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::options::{Defaults, Options};
use crate::cli::process;
use crate::cli::terminal::output::err;
use crate::cli::up::prepare;
use crate::files::{self, PathContext as _};

/// Ends the name of a folder that is kept.
const SUFFIX: &str = ".ringfort";
/// Pause between two attempts to lock the folder.
const LOCK_PAUSE: Duration = Duration::from_millis(10);
/// Enough attempts for an earlier server that has confirmed SHUTDOWN to finish its other clients (5.5 s) and sync its log.
const LOCK_ATTEMPTS: u32 = 800;

/// The node's data folder. A temporary one is deleted with its content on drop.
pub(super) struct DataFolder {
    /// The absolute path.
    pub(super) path: PathBuf,
    /// The lock on a folder that is kept.
    lock: Option<File>,
}

/// Creates `dir`, and returns the notes on what becomes of the data.
///
/// # Errors
/// `dir` has data of Redis, which the server would seem to have lost.
pub(super) fn check(options: &Options) -> anyhow::Result<Vec<String>> {
    let dir = options.dir();
    let is_redis = options.defaults == Defaults::Redis;
    // Redis refuses a missing folder, which may be a volume that is not mounted.
    ensure!(!is_redis || dir.is_dir(), "dir: there is no folder {}", dir.display());
    fs::create_dir_all(dir).at("create", dir)?;
    let kept = kept_path(options);
    let uses_dir = kept.is_some() || options.dir.is_some();
    let mut notes = Vec::new();
    if !uses_dir && !is_redis {
        return Ok(notes);
    }
    for name in [&options.db_file_name, &options.append_file_name, &options.append_dir_name] {
        let path = dir.join(name);
        if !name.is_empty() && has_content(&path) {
            let problem = format!(
                "{} has data of Redis, which is not loaded at the start: move it away, and then load an RDB file by \
                 `ringfort restore FILE --at HOST:PORT`, or copy a running Redis by `ringfort import`",
                path.display()
            );
            ensure!(!uses_dir, problem);
            notes.push(problem);
        }
    }
    if !kept.as_ref().is_some_and(|path| path.exists()) {
        let others = files::list(dir, |name| name.ends_with(SUFFIX)).unwrap_or_default();
        notes.extend(
            others.first().map(|name| format!("the data in {} is not loaded", dir.join(name).display())),
        );
    }
    notes.push(match kept {
        Some(path) => format!("the data is kept in {}", path.display()),
        None => "the data is deleted when the server stops; --appendonly yes keeps it".to_owned(),
    });
    Ok(notes)
}

/// Whether `path` is a file or a folder that is not empty.
fn has_content(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        Err(_) => path.metadata().is_ok_and(|file| file.len() > 0),
    }
}

/// The folder in which the data is kept, if it is. Its name comes from `dbfilename`, by which servers share a `dir`.
fn kept_path(options: &Options) -> Option<PathBuf> {
    let name = &options.db_file_name;
    let path = options.dir().join(format!("{}{SUFFIX}", name.strip_suffix(".rdb").unwrap_or(name)));
    // Like Redis, load what is there even under `save ""`.
    let is_loaded = (options.dir.is_some() || options.defaults == Defaults::Redis) && path.exists();
    (is_loaded || options.asks_for_persistence()).then_some(path)
}

impl DataFolder {
    /// Creates the folder, or locks the one that is there.
    pub(super) fn open(options: &Options) -> anyhow::Result<Self> {
        let folder = kept_path(options).map_or_else(Self::temporary, |path| Self::kept(&path))?;
        if let Some(problem) = prepare::low_space_warning(&folder.path) {
            let cure = if folder.is_kept() { "--dir" } else { "TMPDIR" };
            err(&format!("warning: {}", problem.replace("--data-dir", cure)));
        }
        Ok(folder)
    }

    pub(super) fn is_kept(&self) -> bool {
        self.lock.is_some()
    }

    fn kept(path: &Path) -> anyhow::Result<Self> {
        let path = std::path::absolute(path)?;
        DirBuilder::new().mode(0o700).recursive(true).create(&path).at("create", &path)?;
        path.parent().map_or(Ok(()), files::sync)?;
        let lock_path = path.join("up.lock");
        let lock = File::create(&lock_path).at("create", &lock_path)?;
        for _ in 0..LOCK_ATTEMPTS {
            match lock.try_lock() {
                Ok(()) => return Ok(Self { path, lock: Some(lock) }),
                Err(TryLockError::WouldBlock) => process::pause(LOCK_PAUSE),
                Err(TryLockError::Error(error)) => bail!("cannot lock {}: {error}", path.display()),
            }
        }
        bail!(
            "another server runs on {}: stop it, or give this one another --dir or --dbfilename",
            path.display()
        )
    }

    fn temporary() -> anyhow::Result<Self> {
        let name = format!("ringfort-single-{:016x}", crate::node::random()? as u64);
        let path = std::path::absolute(std::env::temp_dir().join(name))?;
        // Not recursive, so that a folder or link which is there already is refused, and never deleted.
        let made = DirBuilder::new().mode(0o700).create(&path);
        made.with_context(|| format!("cannot make the folder {}: set TMPDIR", path.display()))?;
        Ok(Self { path, lock: None })
    }
}

impl Drop for DataFolder {
    fn drop(&mut self) {
        if !self.is_kept()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            err(&format!("warning: cannot delete {}: {error}", self.path.display()));
        }
    }
}
