//! Where a single server has its data: in a folder in `dir`, or only in memory.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{bail, ensure};
use rustix::fs::Access;

use super::notices::Notices;
use super::options::{Defaults, Options};
use crate::cli::process;
use crate::cli::up::prepare;
use ringfort_engine::internal::files::{self, PathContext as _};

/// Ends the name of a folder that is kept.
const SUFFIX: &str = ".ringfort";
/// Pause between two attempts to lock the folder.
const LOCK_PAUSE: Duration = Duration::from_millis(10);
/// Enough attempts for an earlier server that has confirmed SHUTDOWN to finish its other clients (5.5 s) and sync its log.
const LOCK_ATTEMPTS: u32 = 800;
/// Enough attempts for an earlier server to notice a signal that was sent just before this start.
const SERVING_LOCK_ATTEMPTS: u32 = 50;

/// The node's data folder.
#[derive(Default)]
pub(super) struct DataFolder {
    /// The absolute path; `None` if the server keeps nothing.
    pub(super) path: Option<PathBuf>,
    _lock: Option<File>,
    /// A second lock, which the server releases when it begins to stop. It tells a new server whether waiting is of use.
    pub(super) serving_lock: Option<File>,
}

/// Creates `dir`.
pub(super) fn create_dir(options: &Options) -> anyhow::Result<()> {
    let dir = options.dir();
    // Redis refuses a missing folder, which may be a volume that is not mounted.
    ensure!(options.defaults != Defaults::Redis || dir.is_dir(), "dir: there is no folder {}", dir.display());
    Ok(fs::create_dir_all(dir).at("create", dir)?)
}

/// Whether a node has run on the folder at `path`. One that is damaged or unreadable counts, so that nothing replaces it.
pub(super) fn has_data(path: &Path) -> bool {
    let is_of_node = |name: &str| ["node.json", "cluster.json"].contains(&name) || name.starts_with("logs-");
    match files::list(path, is_of_node) {
        Ok(names) => !names.is_empty(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// The folder that a server with these options would keep. Its name comes from `dbfilename`, by which servers share a `dir`.
pub(super) fn path_of(options: &Options) -> PathBuf {
    let name = &options.db_file_name;
    options.dir().join(format!("{}{SUFFIX}", name.strip_suffix(".rdb").unwrap_or(name)))
}

/// The folder in which the data is to be kept, if it is.
pub(super) fn kept_path(options: &Options) -> Option<PathBuf> {
    let path = path_of(options);
    // Like Redis, load what is there even under `save ""`.
    let is_loaded = (options.dir.is_some() || options.defaults == Defaults::Redis) && has_data(&path);
    (is_loaded || options.asks_for_persistence() || options.redis_would_save()).then_some(path)
}

/// Locks the file `name` in `folder`.
fn lock(folder: &Path, name: &str, attempts: u32) -> anyhow::Result<File> {
    let path = folder.join(name);
    for _ in 0..attempts {
        match files::lock(&path).at("create", &path)? {
            Ok(file) => return Ok(file),
            Err(TryLockError::WouldBlock) => process::pause(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => bail!("cannot lock {}: {error}", folder.display()),
        }
    }
    bail!(
        "another server runs on {}: stop it, or give this one another --dir or --dbfilename",
        folder.display()
    )
}

impl DataFolder {
    /// Creates the folder or locks the one that is there, and says what becomes of the data.
    pub(super) fn open(options: &Options, notices: &Notices) -> anyhow::Result<Self> {
        let is_redis = options.defaults == Defaults::Redis;
        let kept = kept_path(options);
        let uses_dir = is_redis || kept.is_some() || options.dir.is_some();
        if uses_dir && !kept.as_ref().is_some_and(|path| path.exists()) {
            let others = files::list(options.dir(), |name| name.ends_with(SUFFIX)).unwrap_or_default();
            if let Some(other) =
                others.iter().map(|name| options.dir().join(name)).find(|path| has_data(path))
            {
                notices.note(&format!("the data in {} is not loaded", other.display()));
            }
        }
        let folder = match kept {
            Some(path) if is_redis && !options.asks_for_persistence() => Self::kept_by_default(&path)
                .or_else(|error| {
                    notices.warn(&format!(
                        "the server starts empty, and its data is deleted when it stops: {error:#}"
                    ));
                    anyhow::Ok(Self::default())
                }),
            Some(path) => Self::kept(&path, LOCK_ATTEMPTS),
            None => {
                if uses_dir {
                    notices.note("the data is deleted when the server stops; --appendonly yes keeps it");
                }
                Ok(Self::default())
            }
        }?;
        if let Some(path) = &folder.path {
            notices.note(&format!("the data is kept in {}", path.display()));
            if let Some(problem) = prepare::low_space_warning(path) {
                notices.warn(&problem.replace("--data-dir", "--dir"));
            }
        }
        Ok(folder)
    }

    pub(super) fn is_kept(&self) -> bool {
        self.path.is_some()
    }

    /// Like [`Self::kept`], but does not wait for a server that goes on serving, and takes no disk that would refuse writes.
    fn kept_by_default(path: &Path) -> anyhow::Result<Self> {
        let folder = Self::kept(path, SERVING_LOCK_ATTEMPTS)?;
        if let Some(problem) = prepare::low_space_warning(path)
            && !has_data(path)
        {
            bail!(problem.replace("--data-dir", "--dir"));
        }
        Ok(folder)
    }

    fn kept(path: &Path, serving_lock_attempts: u32) -> anyhow::Result<Self> {
        let path = std::path::absolute(path)?;
        files::create_folder(&path).at("create", &path)?;
        rustix::fs::access(&path, Access::WRITE_OK).map_err(std::io::Error::from).at("write to", &path)?;
        path.parent().map_or(Ok(()), files::sync)?;
        let serving_lock = Some(lock(&path, "serving.lock", serving_lock_attempts)?);
        let lock = Some(lock(&path, "up.lock", LOCK_ATTEMPTS)?);
        files::make_private(&path, |_| true);
        Ok(Self { path: Some(path), _lock: lock, serving_lock })
    }
}
