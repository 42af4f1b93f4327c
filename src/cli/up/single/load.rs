//! Decides at each start whether the data comes from the files of Redis or from the server's folder, and loads the files.
//!
//! The files count, unless they are those that the server has itself loaded or written: its folder is then at least as new.
//! If both the files and the folder have data that the other lacks, the start is refused.

use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use ringfort_engine::files;
use ringfort_engine::folder::is_half_loaded;
use ringfort_engine::folder::layout::LOADING_FILE;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::terminal::progress::{self, Progress, Stdout};
use ringfort_transfer::import::append_only::{self, AppendOnly};
use ringfort_transfer::import::core::SourceModules;
use ringfort_transfer::load::{self, Scope, Setup};
use ringfort_wire::PeerSecret;

use super::folder::{self, DataFolder};
use super::notices::Notices;
use super::options::Options;
use super::origin::{self, Origin};
use super::record::{self, LOADED_FILE, Record};
use super::redis_files::{Chosen, RedisFile, RedisFiles};
use super::stale;
use ringfort_server::node::{self, FirstLoad};

/// Where the data of a run comes from.
pub(super) struct Start {
    pub(super) record: Record,
    pub(super) origin: Origin,
    /// `None` if the server starts from its folder, or empty.
    pub(super) load: Option<Box<dyn FirstLoad>>,
    /// Whether the last run has left writes in the folder that the files may lack.
    pub(super) has_unsaved_writes: bool,
}

struct Load {
    folder: Option<PathBuf>,
    chosen: Chosen,
    modules: SourceModules,
    options: load::Options,
    allows_truncation: bool,
    damaged_bytes_max: u64,
    notices: Notices,
}

/// Decides what this start loads, and empties the folder for that.
///
/// # Errors
/// Some data would be lost or ignored, or the folder cannot be written.
pub(super) fn prepare(
    options: &Options,
    files: &RedisFiles,
    folder: &DataFolder,
    notices: &Notices,
) -> anyhow::Result<Start> {
    let appends = options.persistence.appends;
    let mut present = files.list(true, appends);
    let chosen = files.choose(appends).map_err(|error| with_cure(&error));
    let first_file = chosen.as_ref().ok().and_then(|chosen| chosen.as_ref()?.paths().first());
    let first_file = first_file.filter(|path| RedisFile::examine(path, path).is_some());
    // An append-only file without an RDB base names no writer, but the RDB file beside it may.
    let of_dump = Origin::of(Some(&files.dump()), options.is_named_valkey);
    let suggests_valkey = of_dump.is_valkey;
    let origin = first_file.map_or(of_dump, |path| Origin::of(Some(path), suggests_valkey));
    if !options.uses_dir() && !loads_own_dump(options, files) {
        return Ok(Start { record: Record::default(), origin, load: None, has_unsaved_writes: false });
    }
    if let Some(path) = files.passed_over().filter(|_| !appends) {
        notices.warn(&format!("{} is not loaded, because appendonly is off", path.display()));
    }
    let used_folder = folder.path.as_deref().filter(|path| folder::has_data(path) && !is_half_loaded(path));
    if let Some(folder) = used_folder {
        let record = Record::read(folder)?;
        let changed: Vec<&RedisFile> = present.iter().filter(|file| record.lacks(file)).collect();
        if changed.is_empty() {
            check_not_deleted(&record, files, folder)?;
            return Ok(Start { record, origin, load: None, has_unsaved_writes: !record::is_saved(folder) });
        }
        check_replacement(&changed, files, folder, options)?;
    }
    let chosen = chosen?;
    if appends {
        stale::check_unmarked(files).map_err(|error| with_cure(&error))?;
    }
    if let Some(folder) = used_folder {
        notices
            .note(&format!("the files of Redis have changed, and replace the data in {}", folder.display()));
    }
    for file in &mut present {
        file.is_loaded =
            !options.skips_unsupported && chosen.as_ref().is_some_and(|it| files.includes(it, file));
    }
    let mut record = Record::new(present);
    if let Some(folder) = &folder.path {
        empty_folder(folder, &mut record, chosen.is_some())?;
    }
    let load = chosen.map(|chosen| -> Box<dyn FirstLoad> {
        Box::new(Load {
            folder: folder.path.clone(),
            chosen,
            modules: modules(&origin, options),
            options: load_options(options),
            allows_truncation: !options.refuses_truncated,
            damaged_bytes_max: options.damaged_bytes_max,
            notices: notices.clone(),
        })
    });
    Ok(Start { record, origin, load, has_unsaved_writes: false })
}

/// Whether a bare `up --single` loads the RDB file. Any other file in its working directory belongs to another server.
fn loads_own_dump(options: &Options, files: &RedisFiles) -> bool {
    origin::is_written_by_save(&files.dump()) && !folder::has_data(&folder::path_of(options))
}

/// Refuses a start after the files of the last stop were deleted. Redis would start empty, but the folder is the last copy.
fn check_not_deleted(record: &Record, files: &RedisFiles, folder: &Path) -> anyhow::Result<()> {
    let paths: Vec<PathBuf> = record.files.iter().map(|file| files.dir.join(&file.name)).collect();
    let Some(last) = paths.last().filter(|_| record::is_saved(folder)) else { return Ok(()) };
    ensure!(
        paths.iter().any(|path| path.metadata().is_ok_and(|file| file.len() != 0)),
        "{} is gone, but {} still has its data: to start empty, delete that folder too; to keep the data, delete {}",
        last.display(),
        folder.display(),
        folder.join(LOADED_FILE).display()
    );
    Ok(())
}

/// Refuses to replace the data in `folder` if that loses writes, or if Redis would not load any of the `changed` files.
fn check_replacement(
    changed: &[&RedisFile],
    files: &RedisFiles,
    folder: &Path,
    options: &Options,
) -> anyhow::Result<()> {
    let names: Vec<String> =
        changed.iter().map(|file| files.dir.join(&file.name).display().to_string()).collect();
    let problem = format!("new or changed since the server's last load or save: {}", names.join(", "));
    let chosen = files.choose(options.persistence.appends).map_err(|error| with_cure(&error))?;
    ensure!(
        chosen.as_ref().is_some_and(|chosen| changed.iter().any(|file| files.includes(chosen, file))),
        "{problem}\nwith appendonly yes, the append-only files are loaded instead: move either them or this file away"
    );
    ensure!(
        record::is_saved(folder),
        "{problem}\n{} may have writes that these files lack: move the folder away to load the files, or the files to \
         keep the folder's data",
        folder.display()
    );
    // A damaged file must not cost the data that the folder still has.
    if let Some(Chosen::Dump(path)) = &chosen {
        let checked = load::check_file(path, &load_options(options), &progress());
        checked.map_err(|error| with_cure(&error.context(path.display().to_string())))?;
    }
    Ok(())
}

/// Deletes the data of earlier runs. The record comes first, so that the next start finishes this after a crash.
fn empty_folder(folder: &Path, record: &mut Record, will_load: bool) -> anyhow::Result<()> {
    let has_data = is_half_loaded(folder) || folder::has_data(folder);
    if has_data || will_load {
        record.write(folder, LOADING_FILE)?;
    }
    if has_data {
        node::delete_data(folder)?;
    }
    if has_data && !will_load {
        finish_load(folder)?;
    }
    Ok(())
}

fn finish_load(folder: &Path) -> std::io::Result<()> {
    files::rename_durably(&folder.join(LOADING_FILE), &folder.join(LOADED_FILE))
}

/// As in Redis, the commands of an append-only file get the `bf-*` settings of the server that loads them.
fn modules(origin: &Origin, options: &Options) -> SourceModules {
    let mut modules = origin.modules();
    modules.bloom_defaults = Some(SourceModules::BLOOM_SETTINGS.map(|name| options.settings[name].clone()));
    modules
}

fn load_options(options: &Options) -> load::Options {
    load::Options {
        skip_unsupported: options.skips_unsupported,
        // The settings and users in a backup do not apply, since each start takes those of its options.
        of_server: Some(Setup::default()),
        has_no_clients: true,
        ..load::Options::default()
    }
}

/// Reports on stderr, because stdout has only the line that says that the server is ready.
pub(super) fn progress() -> Progress {
    Progress::new(progress::Options::default(), Stdout::Data)
}

impl FirstLoad for Load {
    fn write(&self, url: &str, peer_secret: Option<PeerSecret>) -> anyhow::Result<()> {
        // The environment may ask the tools for TLS, which the server's own port does not have.
        ringfort_client::tls::install_none();
        self.chosen.paths().iter().for_each(|path| self.notices.note(&format!("loading {}", path.display())));
        let written = match &self.chosen {
            Chosen::Dump(path) => {
                let target = Target { config: None, at: Some(url.to_owned()), tls: Default::default() };
                load::load_file(path, &target, &self.options, Scope::Cluster, &progress())
                    .map_err(|error| error.context(path.display().to_string()))
            }
            Chosen::AppendOnly(parts) => {
                let aof = AppendOnly {
                    parts,
                    modules: self.modules.clone(),
                    allows_truncation: self.allows_truncation,
                    damaged_bytes_max: self.damaged_bytes_max,
                };
                append_only::load(&aof, url, peer_secret, &self.options, &progress()).map(|left_out| {
                    left_out.iter().for_each(|end| self.notices.warn(&format!("{end}, which is left out")));
                })
            }
        };
        written.map_err(|error| with_cure(&error))
    }

    fn finish(&self) -> anyhow::Result<()> {
        Ok(self.folder.as_deref().map_or(Ok(()), finish_load)?)
    }
}

fn with_cure(error: &anyhow::Error) -> anyhow::Error {
    anyhow!(
        "cannot load the data of Redis: {error:#}\nits files are unchanged; to start without them, move them away"
    )
}
