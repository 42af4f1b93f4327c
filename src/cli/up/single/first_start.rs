//! Loads the files of Redis into a new folder, and at later starts warns of files that have changed.
//!
//! The files' fingerprints are written to [`LOADING_FILE`] before the node first runs. That file becomes [`LOADED_FILE`] once
//! the data is complete and synced, and before any client is served. So a start that finds the first name may delete the data.
//! SAVE records its file there too. A server that keeps nothing has no such record, and loads only a file of SAVE.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use ringfort_wire::{ClusterMap, PeerSecret};

use super::folder::{self, DataFolder};
use super::notices::Notices;
use super::options::{Defaults, Options};
use super::redis_files::{Chosen, Fingerprints, RedisFiles};
use crate::cli::access::find::{OWN_SERVER, Target};
use crate::cli::data::backup;
use crate::cli::data::import::append_only;
use crate::cli::data::load::{self, Scope, Setup};
use crate::cli::terminal::progress::{self, Progress, Stdout};
use crate::node::{self, FirstLoad, OwnServer, Save};
use ringfort_engine::internal::files::{self, PathContext as _, Readers, ReplaceOptions};

const LOADING_FILE: &str = "loading.json";
const LOADED_FILE: &str = "loaded.json";

/// A load that has been recorded in the folder, if there is one.
struct Load {
    folder: Option<PathBuf>,
    files: RedisFiles,
    chosen: Chosen,
    options: load::Options,
    refuses_truncated: bool,
    notices: Notices,
}

/// Whether `folder` is that of a single server which has only a part of the files of Redis.
pub(in crate::cli) fn is_half_loaded(folder: &Path) -> bool {
    folder.join(LOADING_FILE).exists()
}

/// Returns what this start must load, and warns of the files that it does not.
///
/// # Errors
/// It is unclear which files to load, or the folder cannot be written.
pub(super) fn prepare(
    options: &Options,
    folder: &DataFolder,
    notices: &Notices,
) -> anyhow::Result<Option<Box<dyn FirstLoad>>> {
    let files = RedisFiles::new(options)?;
    let chosen = match &folder.path {
        Some(folder) => choose_for_folder(&files, folder, notices)?,
        None => choose_without_folder(&files, options, notices)?,
    };
    let Some(chosen) = chosen else { return Ok(None) };
    Ok(Some(Box::new(Load {
        folder: folder.path.clone(),
        files,
        chosen,
        options: load::Options {
            skip_unsupported: options.skips_unsupported,
            // The settings and users in a backup do not apply, since each start takes those of its options.
            of_server: Some(Setup::default()),
            ..load::Options::default()
        },
        refuses_truncated: options.refuses_truncated,
        notices: notices.clone(),
    })))
}

/// Whether a server without a folder loads the RDB file. A folder that it does not use may have newer data.
fn loads_saved_file(files: &RedisFiles, options: &Options) -> bool {
    folder::kept_path(options).is_none()
        && !folder::has_data(&folder::path_of(options))
        && backup::is_written_by_save(&files.dump())
}

fn choose_without_folder(
    files: &RedisFiles,
    options: &Options,
    notices: &Notices,
) -> anyhow::Result<Option<Chosen>> {
    if loads_saved_file(files, options) {
        return Ok(Some(Chosen::Dump(files.dump())));
    }
    if (options.defaults == Defaults::Redis || options.dir.is_some())
        && let Some(name) = files.fingerprints().keys().next()
    {
        let problem = format!(
            "{} has data of Redis, which is not loaded because this server keeps no data",
            files.dir.join(name).display()
        );
        anyhow::ensure!(options.dir.is_none(), "{problem}: move it away, or add --appendonly yes");
        notices.warn(&problem);
    }
    Ok(None)
}

fn choose_for_folder(files: &RedisFiles, folder: &Path, notices: &Notices) -> anyhow::Result<Option<Chosen>> {
    let loading = folder.join(LOADING_FILE);
    if loading.try_exists().at("examine", &loading)? {
        notices.note("an earlier start has not finished loading the data of Redis, so this one starts over");
        node::delete_data(folder)?;
        files::remove_if_present(&loading)?;
        files::sync(folder)?;
    }
    if folder::has_data(folder) {
        warn_of_changes(files, folder, notices);
        return Ok(None);
    }
    let chosen = files.choose().map_err(|error| with_cure(&error))?;
    if let Some(problem) = files.passed_over(chosen.as_ref()) {
        notices
            .warn(&format!("{problem}: to load it, move {} away and add --appendonly yes", folder.display()));
    }
    let Some(chosen) = chosen else { return Ok(None) };
    let fingerprints = serde_json::to_vec_pretty(&files.fingerprints())?;
    files::replace(&loading, &loading.with_added_extension("tmp"), &fingerprints, ReplaceOptions::default())?;
    Ok(Some(chosen))
}

impl FirstLoad for Load {
    fn write(&self, url: &str, peer_secret: Option<PeerSecret>) -> anyhow::Result<()> {
        // The environment may ask the tools for TLS, which the server's own port does not have.
        ringfort_client::use_plain_connections();
        // Stdout has only the line that says that the server is ready.
        let progress = Progress::new(progress::Options::default(), Stdout::Data);
        let announce = |path: &PathBuf| self.notices.note(&format!("loading {}", path.display()));
        let written = match &self.chosen {
            Chosen::Dump(path) => {
                announce(path);
                let target = Target { config: None, at: Some(url.to_owned()), tls: Default::default() };
                load::load_file(path, &target, &self.options, Scope::Cluster, &progress)
                    .map_err(|error| error.context(path.display().to_string()))
            }
            Chosen::AppendOnly(parts) => {
                parts.iter().for_each(announce);
                append_only::load(parts, url, peer_secret, &self.options, &progress).and_then(|truncation| {
                    let Some(truncation) = truncation else { return Ok(()) };
                    anyhow::ensure!(!self.refuses_truncated, "{truncation}, and aof-load-truncated is off");
                    self.notices.warn(&format!("{truncation}, which is left out"));
                    Ok(())
                })
            }
        };
        written.map_err(|error| with_cure(&error))
    }

    fn finish(&self) -> anyhow::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        files::rename_durably(&folder.join(LOADING_FILE), &folder.join(LOADED_FILE))?;
        // Redis may still be running.
        warn_of_changes(&self.files, folder, &self.notices);
        Ok(())
    }
}

/// Returns what SAVE does: it writes the RDB file, and records it as one that needs no loading.
pub(super) fn saver(options: &Options, folder: &DataFolder) -> std::io::Result<Save> {
    let (files, folder) = (RedisFiles::new(options)?, folder.path.clone());
    let has_loaded = folder.is_none() && loads_saved_file(&files, options);
    // What this process has loaded or written, whether or not a folder records it.
    let known = RefCell::new(if has_loaded { files.fingerprints() } else { Fingerprints::new() });
    Ok(Box::new(move |server: &OwnServer, map: &ClusterMap, saves| {
        let (name, path) = (Path::new(&files.dump_name), files.dump());
        let mut loaded = folder.as_deref().map(read_loaded).unwrap_or_default();
        loaded.extend(known.borrow().clone());
        let (checked, own) = (files.clone(), loaded.get(name).cloned());
        let hooks = backup::SaveHooks {
            cut_taken: Box::new(move || saves.cut_taken()),
            check_target: Box::new(move || check_own_dump(&checked, own.as_ref())),
        };
        OWN_SERVER.get_or_init(|| server.clone());
        backup::save(map, &path, hooks)?;
        loaded.extend(files.fingerprints().remove_entry(name));
        known.replace(loaded.clone());
        let Some(folder) = &folder else { return Ok(()) };
        let record = folder.join(LOADED_FILE);
        let options = ReplaceOptions { readers: Readers::Owner, skips_syncs: false, failpoints: None };
        Ok(files::replace(
            &record,
            &record.with_extension("tmp"),
            &serde_json::to_vec_pretty(&loaded)?,
            options,
        )?)
    }))
}

/// Fails if there is an RDB file with another fingerprint than `own`.
fn check_own_dump(files: &RedisFiles, own: Option<&String>) -> std::io::Result<()> {
    if files.fingerprints().get(Path::new(&files.dump_name)).is_none_or(|present| Some(present) == own) {
        return Ok(());
    }
    Err(std::io::Error::other(format!(
        "{} has data that this server has not loaded: move it away",
        files.dump().display()
    )))
}

fn read_loaded(folder: &Path) -> Fingerprints {
    serde_json::from_slice(&fs::read(folder.join(LOADED_FILE)).unwrap_or_default()).unwrap_or_default()
}

fn warn_of_changes(files: &RedisFiles, folder: &Path, notices: &Notices) {
    let loaded = read_loaded(folder);
    for (name, _) in files.fingerprints().iter().filter(|(name, now)| loaded.get(*name) != Some(now)) {
        notices.warn(&format!(
            "{} is not loaded: it is new or has changed, and the server has its own data in {}; to start from the files of \
             Redis, stop the server and move that folder away",
            files.dir.join(name).display(),
            folder.display()
        ));
    }
}

fn with_cure(error: &anyhow::Error) -> anyhow::Error {
    anyhow!(
        "cannot load the data of Redis: {error:#}\nits files are unchanged; to start without them, move them away"
    )
}
