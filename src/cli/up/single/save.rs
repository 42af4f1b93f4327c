//! Writes the server's data as the files of Redis: the RDB file, and with `appendonly yes` a new base of the append-only files.
//!
//! All files are complete under temporary names before the first gets its name.
//!
//! # Invariants
//! - No file is replaced that has appeared or changed since the server's load or its last save.
//! - Before a file is replaced or marked, it is copied to a folder `unloaded-*` if the server has not loaded it wholly, and
//!   else to `original-*` if another server has written it. That server may be unable to open the new file.
//! - The server's append-only files are [marked](stale) whenever it takes writes.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::files::{self, PathContext as _};
use ringfort_ordered::sort;
use ringfort_rdb::payload::Checksum;
use ringfort_session::{Persistence, SaveJob, Saves};
use ringfort_toolkit::access::find::OWN_SERVER;
use ringfort_transfer::backup::{self, ServerSave};
use ringfort_wire::ClusterMap;

use super::RemovedOnDrop;
use super::notices::Notices;
use super::origin::Origin;
use super::record::{self, LOADED_FILE, Record};
use super::redis_files::{RedisFile, RedisFiles};
use super::stale;
use super::systemd::Systemd;
use ringfort_server::node::OwnServer;

/// The saves of one run.
pub(super) struct Saver {
    pub(super) files: RedisFiles,
    pub(super) folder: Option<PathBuf>,
    pub(super) record: Record,
    pub(super) origin: Origin,
    pub(super) notices: Notices,
    pub(super) systemd: Systemd,
}

/// A file that does not have its name yet.
struct NewFile {
    /// The path within `dir`.
    name: PathBuf,
    target: PathBuf,
    temporary: RemovedOnDrop,
}

impl Saver {
    /// The state of the saves at the start. Nobody has counted the unsaved writes of an earlier run, so they are one change.
    pub(super) fn saves(&self, persistence: Persistence, has_unsaved_writes: bool) -> Saves {
        let dump = self.files.list(true, false).pop().filter(|dump| self.record.find(dump).is_some());
        let saved = dump.and_then(|dump| dump.modified?.duration_since(UNIX_EPOCH).ok());
        let (files, origin) = (self.files.clone(), self.origin.clone());
        let begin_appending = move || match files.passed_over().filter(|_| !stale::is_marked(&files)) {
            Some(path) => Err(not_loaded(&path)),
            None => stale::mark(&files, &origin).map_err(|error| error.to_string()),
        };
        let saved_s = saved.unwrap_or_default().as_secs();
        Saves::new(persistence, saved_s, has_unsaved_writes.into(), Box::new(begin_appending))
    }

    /// Must be called before the server takes a write.
    ///
    /// # Errors
    /// The append-only files cannot be kept or marked.
    pub(super) fn begin_writes(&mut self, appends: bool) -> anyhow::Result<()> {
        // Without `appends`, the files of an earlier run become stale too. Any others may belong to another server.
        let earlier = self.known_files(false, true).unwrap_or_default();
        if appends || earlier.iter().any(|file| file.is_loaded) {
            self.keep(&self.known_files(true, true)?)?;
            stale::mark(&self.files, &self.origin)?;
        }
        Ok(())
    }

    /// Does `job`.
    ///
    /// # Errors
    /// A file cannot be written, or must not be replaced.
    pub(super) fn save(
        &mut self,
        server: &OwnServer,
        map: &ClusterMap,
        job: SaveJob,
        saves: Arc<Saves>,
    ) -> anyhow::Result<()> {
        let started_us = SystemClock.now().boot_us;
        let _busy = job.is_final.then(|| self.systemd.extend_timeout());
        self.known_files(job.writes_dump, job.appends)?;
        let append_only = job.appends.then(|| self.files.next_append_only()).transpose()?;
        let base = append_only.as_ref().map(|next| next.base.clone());
        let names = job.writes_dump.then(|| self.files.dump_name.clone()).into_iter().chain(base);
        let mut new_files = names.map(|name| self.new_file(&name)).collect::<io::Result<Vec<_>>>()?;
        let (first, others) = new_files.split_first().context("the save has no file to write")?;

        let server = server.clone();
        OWN_SERVER.get_or_init(|| Box::new(move || server.connect()));
        let save = ServerSave { origin: self.origin.text(), cut_taken: Box::new(move || saves.cut_taken()) };
        let progress = super::load::progress();
        let mut written = backup::save(map, &first.temporary.0, self.origin.server(), save, &progress)?;
        written.name = first.target.display().to_string();
        others.iter().try_for_each(|other| copy(&first.temporary.0, &other.temporary.0))?;
        // The manifest comes last, so that it never names a missing file.
        for (name, text) in append_only.iter().flat_map(|next| &next.texts) {
            new_files.push(self.new_file(name)?.with_text(text)?);
        }
        if let Some((next, last)) = append_only.zip(new_files.last()).filter(|_| !job.is_final) {
            let mark = if next.texts.is_empty() { stale::command() } else { stale::line() };
            stale::append(&last.temporary.0, &mark)?;
        }
        if let Err(error) = self.replace_files(&new_files, job).and_then(|()| self.record_save(job)) {
            // The server goes on after a failed SHUTDOWN, whose files may have their names already.
            if job.is_final && job.appends && self.known_files(false, true).is_ok() {
                stale::mark(&self.files, &self.origin)?;
            }
            return Err(error);
        }
        if job.is_final {
            // The report says which servers can open the file, and what they need for that.
            written.report(&progress, started_us);
        }
        Ok(())
    }

    fn record_save(&self, job: SaveJob) -> anyhow::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        // CONFIG SET may have changed `appendonly` since the start.
        record::mark_appends(folder, job.appends.then(|| self.files.manifest_name()).as_deref())?;
        if job.is_final {
            record::mark_saved(folder)?;
        }
        Ok(())
    }

    fn new_file(&self, name: &Path) -> io::Result<NewFile> {
        let path = self.files.dir.join(name);
        // A symbolic link stays, and its target is replaced.
        let target = fs::canonicalize(&path).unwrap_or(path);
        let folder = files::folder_of(&target);
        files::create_folder(folder).at("create", folder)?;
        let file_name = name.file_name().unwrap_or_default().display();
        // With one name, a save replaces what a crash has left. But servers without a folder may share a `dbfilename`.
        let owner =
            if self.folder.is_some() { "ringfort".to_owned() } else { std::process::id().to_string() };
        let temporary = RemovedOnDrop(folder.join(format!("temp-{owner}-{file_name}")));
        Ok(NewFile { name: name.to_owned(), target, temporary })
    }

    /// The records of the present RDB file, append-only files, or both. Fails if one of them is unknown.
    fn known_files(&self, has_dump: bool, has_append_only: bool) -> anyhow::Result<Vec<RedisFile>> {
        let known = |file: &RedisFile| {
            self.record.find(file).cloned().with_context(|| not_loaded(&self.files.dir.join(&file.name)))
        };
        self.files.list(has_dump, has_append_only).iter().map(known).collect()
    }

    fn replace_files(&mut self, new_files: &[NewFile], job: SaveJob) -> anyhow::Result<()> {
        // Two servers may save to one name. On a file system without locks, the check alone must do.
        let dir = File::open(&self.files.dir).at("open", &self.files.dir)?;
        let _ = dir.lock();
        self.keep(&self.known_files(job.writes_dump, job.appends)?)?;
        let is_new = |name: &PathBuf| new_files.iter().any(|file| file.name == *name);
        let mut old_parts = if job.appends { self.files.part_names() } else { Vec::new() };
        old_parts.retain(|name| !is_new(name));

        let known_files = self.record.files.len();
        let entries = new_files.iter().filter_map(|file| RedisFile::examine(&file.name, &file.temporary.0));
        self.record.files.extend(entries.map(|file| RedisFile { is_loaded: true, ..file }));
        self.write_record()?;
        for file in new_files {
            files::rename_durably(&file.temporary.0, &file.target)?;
        }
        files::sync(&self.files.dir)?;

        let entries = self.record.files.split_off(known_files);
        self.record.files.retain(|file| !is_new(&file.name) && !old_parts.contains(&file.name));
        self.record.files.extend(entries);
        self.write_record()?;
        Ok(old_parts.iter().try_for_each(|name| files::remove_if_present(&self.files.dir.join(name)))?)
    }

    /// Copies those of the `replaced` files that have data which was not loaded, or that another server may need.
    fn keep(&mut self, replaced: &[RedisFile]) -> io::Result<()> {
        let is_needed = |file: &&RedisFile| !(file.is_kept || file.is_loaded && self.files.is_own(file));
        let needed: Vec<&RedisFile> = replaced.iter().filter(is_needed).collect();
        let Some(last) = needed.last() else { return Ok(()) };
        // The append-only files come last, and if they are loaded, nothing is missed in an RDB file beside them.
        let is_loaded = last.is_loaded;
        let prefix = if is_loaded { "original" } else { "unloaded" };
        // A name from the content makes a save that fails again and again use the same folder.
        let mut content = Checksum::default();
        needed.iter().for_each(|file| content.write(file.fingerprint.as_bytes()));
        let folder = self.files.dir.join(format!("{prefix}-{:016x}", u64::from_le_bytes(content.to_bytes())));
        let mut names: Vec<PathBuf> = needed.iter().map(|file| file.name.clone()).collect();
        if last.name != self.files.dump_name {
            // Redis refuses a manifest that names a missing part, even if that was empty.
            names.extend(self.files.part_names());
        }
        let names = sort::distinct(names);
        for name in names.iter().filter(|name| self.files.dir.join(name).is_file()) {
            let path = folder.join(name);
            let parent = files::folder_of(&path);
            files::create_folder(parent).at("create", parent)?;
            copy(&self.files.dir.join(name), &path)?;
            [parent, &folder, &self.files.dir].into_iter().try_for_each(files::sync)?;
        }
        self.record.files.iter_mut().for_each(|file| file.is_kept |= names.contains(&file.name));
        let folder = folder.display();
        match is_loaded {
            true => {
                self.notices.note(&format!("{folder} keeps the files of the previous server, as a way back"))
            }
            false => self
                .notices
                .warn(&format!("{folder} keeps the replaced files, whose data may not all have been loaded")),
        }
        self.write_record()
    }

    fn write_record(&mut self) -> io::Result<()> {
        self.folder.as_deref().map_or(Ok(()), |folder| self.record.write(folder, LOADED_FILE))
    }
}

impl NewFile {
    fn with_text(self, text: &str) -> io::Result<Self> {
        let path = &self.temporary.0;
        let mut file = files::private().create(true).truncate(true).open(path).at("create", path)?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).at("write", path)?;
        Ok(self)
    }
}

fn not_loaded(path: &Path) -> String {
    format!("{} has data that this server has not loaded: move it away", path.display())
}

/// Copies a file durably. A hard link would not do: `cp backup.rdb dump.rdb` would change both files.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    files::remove_if_present(to)?;
    fs::copy(from, to).at("write", to)?;
    files::sync(to)
}
