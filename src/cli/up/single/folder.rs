//! Where a single server has its data: in a folder in `dir`, or only in memory.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use ringfort_engine::files::{self, PathContext as _};
use ringfort_engine::folder::is_half_loaded;
use ringfort_toolkit::process;
use rustix::fs::Access;

use super::notices::Notices;
use super::options::{Defaults, Options};
use super::record;
use super::redis_files::RedisFiles;
use crate::cli::up::prepare;

/// Ends the name of a folder that is kept.
const SUFFIX: &str = ".ringfort";
const LOCK_FILE: &str = "up.lock";
/// Pause between two attempts to lock the folder.
const LOCK_PAUSE: Duration = Duration::from_millis(10);
/// Enough attempts for an earlier server that has confirmed SHUTDOWN to finish its other clients (5.5 s) and sync its log.
const LOCK_ATTEMPTS: u32 = 800;

/// The node's data folder.
#[derive(Default)]
pub(super) struct DataFolder {
    /// The absolute path; `None` if the server keeps nothing.
    pub(super) path: Option<PathBuf>,
    /// The path within `dir` of the manifest of the append-only files; `None` under `appendonly no`.
    manifest: Option<PathBuf>,
    _lock: Option<File>,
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

/// The other servers' folders in the `dir` of the folder at `path`.
fn folders_beside(path: &Path) -> impl Iterator<Item = PathBuf> {
    let dir = files::folder_of(path);
    let names = files::list(dir, |name| name.ends_with(SUFFIX)).unwrap_or_default();
    names.into_iter().map(move |name| dir.join(name)).filter(move |other| other != path)
}

fn is_in_use(path: &Path) -> bool {
    matches!(files::lock_shared(&path.join(LOCK_FILE)), Ok(Err(TryLockError::WouldBlock)))
}

/// Whether a server that is gone has left writes in the folder at `path` that may be in no file of Redis.
fn has_unsaved_writes(path: &Path) -> bool {
    has_data(path) && !record::is_saved(path) && !is_half_loaded(path) && !is_in_use(path)
}

/// Refuses append-only files whose latest writes may be only in a folder beside `path`. Redis would find those writes under any
/// `dbfilename`.
fn check_append_only(path: &Path, manifest: &Path) -> anyhow::Result<()> {
    for other in folders_beside(path).filter(|other| record::appends_to(other, manifest)) {
        ensure!(
            !is_in_use(&other),
            "the server that runs on {} has the same append-only files: stop it, or give this one another --appendfilename",
            other.display()
        );
        ensure!(
            !has_unsaved_writes(&other),
            "{} may have writes that the append-only files lack: start and stop the server once with its earlier --dbfilename, \
             or move that folder away to do without those writes; a separate server needs another --appendfilename",
            other.display()
        );
    }
    Ok(())
}

fn lock(folder: &Path) -> anyhow::Result<File> {
    let path = folder.join(LOCK_FILE);
    for _ in 0..LOCK_ATTEMPTS {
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
    ///
    /// # Errors
    /// The data is to be kept, and cannot be; or the append-only files belong to another folder.
    pub(super) fn open(options: &Options, files: &RedisFiles, notices: &Notices) -> anyhow::Result<Self> {
        if !options.uses_dir() {
            return Ok(Self::default());
        }
        let path = std::path::absolute(path_of(options))?;
        let manifest = options.persistence.appends.then(|| files.manifest_name());
        if let Some(manifest) = &manifest {
            check_append_only(&path, manifest)?;
        }
        if !path.exists()
            && let Some(other) = folders_beside(&path).find(|other| has_data(other))
        {
            notices.note(&format!("the data in {} is not loaded", other.display()));
        }
        if options.keeps_data() {
            let cure = "to run without keeping any write, give --save \"\" --appendonly no";
            return Self::kept(path, manifest, notices).map_err(|error| anyhow!("{error:#}\n{cure}"));
        }
        if has_unsaved_writes(&path) {
            notices.warn(&format!(
                "{} may have writes that the files of Redis lack, so it stays in use until a SHUTDOWN SAVE",
                path.display()
            ));
            return Self::kept(path, manifest, notices);
        }
        notices.note("the data is deleted when the server stops; --appendonly yes keeps it");
        Ok(Self::default())
    }

    pub(super) fn is_kept(&self) -> bool {
        self.path.is_some()
    }

    /// Must be called before the folder takes a write.
    ///
    /// # Errors
    /// The folder cannot be written, or another server has taken the append-only files since [`DataFolder::open`].
    pub(super) fn begin_writes(&self) -> anyhow::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        // The mark precedes the check, so of two servers that start together at least one sees the other.
        record::mark_appends(path, self.manifest.as_deref())?;
        if let Some(manifest) = &self.manifest
            && let Err(error) = check_append_only(path, manifest)
        {
            record::mark_appends(path, None)?;
            return Err(error);
        }
        Ok(record::mark_unsaved(path)?)
    }

    fn kept(path: PathBuf, manifest: Option<PathBuf>, notices: &Notices) -> anyhow::Result<Self> {
        files::create_folder(&path).at("create", &path)?;
        rustix::fs::access(&path, Access::WRITE_OK).map_err(std::io::Error::from).at("write to", &path)?;
        path.parent().map_or(Ok(()), files::sync)?;
        let lock = lock(&path)?;
        files::make_private(&path, |_| true);
        if let Some(problem) = prepare::low_space_warning(&path) {
            let problem = problem.replace("--data-dir", "--dir");
            // A server with data still serves reads, and deletions that may free the space.
            ensure!(has_data(&path), problem);
            notices.warn(&problem);
        }
        notices.note(&format!("the data is kept in {}", path.display()));
        Ok(Self { path: Some(path), manifest, _lock: Some(lock) })
    }
}
