//! Tells whether a data folder has all that its node has acknowledged (`docs/internals/folders.md`).
//!
//! Nothing in a folder can prove that, because a copy or a rolled-back volume takes the proof back too. So the folder's
//! [`Progress`] is compared with records outside it: the [note](super::note), and [what the peers
//! remember](crate::node::witness). The record of a planned stop shows only that a log has lost its end.

use super::note::NoteFile;
use super::{Folder, last_stop, lock, rebuild, write_durably};
use ringfort_cluster::folders::Progress;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::files;
use ringfort_engine::folder::layout::{self, BEHIND_FILE, RUN_FILE};
use ringfort_engine::folder::{Identity, read_identity, writes_at_planned_stop};
use ringfort_engine::log::{LastStop, LogError, ReadOnlyDisk, Recovered};
use ringfort_engine::worker::Shared;
use ringfort_net::event;
use ringfort_ring::NodeId;
use ringfort_wire::GroupId;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// How a folder compares with the note.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) enum FolderAge {
    /// The folder has all writes of its last run on this machine.
    Latest,
    /// The folder has gone back, and may have forgotten votes too.
    Older,
    /// The note is missing or proves nothing, as after a restart of the machine.
    #[default]
    Unknown,
}

/// What a folder held before this process changed anything in it.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Contents {
    pub(in crate::node) progress: Progress,
    pub(in crate::node) age: FolderAge,
    /// The node's replica of the meta group, if the log has one.
    pub(in crate::node) meta: Option<Recovered>,
}

/// A locked data folder in which this process has changed nothing yet.
pub(in crate::node) struct FoundFolder<'a> {
    path: &'a Path,
    identity: Identity,
    pub(in crate::node) store_id: u128,
    pub(in crate::node) contents: Contents,
    /// The run in the note; 0 if there is none.
    pub(in crate::node) noted_run: u64,
    /// Why a log cannot be used. Such a log counts as empty.
    pub(in crate::node) damage: Option<anyhow::Error>,
    _lock: File,
}

impl<'a> FoundFolder<'a> {
    /// Reads all logs, and compares them with the note. Returns `None` unless `path` is a data folder of `node`.
    pub(in crate::node) fn read(
        path: &'a Path,
        node: &NodeId,
        boot_id: Option<&str>,
        place: &str,
    ) -> anyhow::Result<Option<Self>> {
        if !path.join(layout::NODE_FILE).exists() {
            return Ok(None);
        }
        let _lock = lock(path)?;
        let Some(identity) = read_identity(path)?.filter(|identity| identity.node == *node) else {
            return Ok(None);
        };
        // A folder of a later version must be refused as such, and not for its logs.
        ringfort_engine::folder::read_map(path)?;
        let store_id = identity.store_id(path)?;
        let last_stop = last_stop(path, &identity, boot_id);
        let run = read_number(path, RUN_FILE)?.unwrap_or(0);
        let progress = Progress { run, generation: identity.generation, writes: Vec::new() };
        let contents = Contents { progress, ..Contents::default() };
        let mut found = Self { path, identity, store_id, contents, noted_run: 0, damage: None, _lock };
        found.read_logs(last_stop)?;
        if let Some(noted) = NoteFile::new(store_id, boot_id, place).read(run) {
            found.contents.age = age(&found.contents.progress, &noted, last_stop);
            found.noted_run = noted.run;
        }
        Ok(Some(found))
    }

    fn read_logs(&mut self, last_stop: LastStop) -> anyhow::Result<()> {
        let logs = layout::generation_path(self.path, self.identity.generation);
        let paths: Vec<_> =
            (0..self.identity.workers).map(|worker| layout::worker_path(&logs, worker)).collect();
        let results: Vec<_> = std::thread::scope(|scope| {
            let read = |path: &PathBuf| ReadOnlyDisk { path: path.clone(), end: None }.read_log(last_stop);
            let threads: Vec<_> = paths.iter().map(|path| scope.spawn(move || read(path))).collect();
            threads.into_iter().map(|thread| thread.join()).collect()
        });
        for (result, path) in results.into_iter().zip(&paths) {
            let locate = |error| anyhow::Error::from(error).context(format!("in {}", path.display()));
            let (written, groups) = match result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                Ok(log) => log,
                Err(error @ LogError::Damaged { .. }) => {
                    self.damage = Some(locate(error));
                    (0, Vec::new())
                }
                Err(error) => return Err(locate(error)),
            };
            self.contents.progress.writes.push(written);
            let meta = groups.into_iter().find(|found| found.group == GroupId::META.0);
            self.contents.meta = self.contents.meta.take().or(meta);
        }
        Ok(())
    }

    pub(in crate::node) fn has_run(&self) -> bool {
        self.identity.has_run
    }

    /// Checks that `node.json` describes the logs that are there.
    pub(in crate::node) fn check_layout(&self) -> anyhow::Result<()> {
        self.identity.check_layout(self.path)
    }

    /// Returns the folder of a log that is shorter than at the planned stop which the file `boot` records.
    pub(in crate::node) fn shortened_log(&self) -> Option<PathBuf> {
        let (own, writes) = (&self.contents.progress, writes_at_planned_stop(self.path, &self.identity)?);
        let (worker, _) = (0..).zip(own.writes.iter().zip(&writes)).find(|(_, (own, then))| own < then)?;
        Some(layout::worker_path(&layout::generation_path(self.path, own.generation), worker))
    }

    /// See [`Folder::mark_behind`].
    pub(in crate::node) fn mark_behind(&self) -> anyhow::Result<()> {
        mark_behind(self.path, self.noted_run)
    }

    /// Moves the node's files into a subfolder, as `--rebuild` does, and returns that subfolder.
    pub(in crate::node) fn set_aside(&self) -> anyhow::Result<PathBuf> {
        let aside = rebuild::move_files(self.path)?;
        // The events explain the loss. There may be none, and the node can do without them.
        let _ = fs::rename(aside.join(layout::EVENTS_FILE), self.path.join(layout::EVENTS_FILE));
        Ok(aside)
    }

    /// Deletes the node's data.
    pub(in crate::node) fn empty(&self) -> anyhow::Result<()> {
        // With the files set aside first, a crash never leaves only some of them in use.
        self.set_aside()?;
        Ok(rebuild::remove_damaged(self.path, None)?)
    }
}

fn age(own: &Progress, noted: &Progress, last_stop: LastStop) -> FolderAge {
    let is_same_run = (own.run, own.generation) == (noted.run, noted.generation);
    match (own.is_behind(noted), is_same_run) {
        (false, true) => FolderAge::Latest,
        // A later run was on another machine, and this one cannot know where it ended.
        (false, false) => FolderAge::Unknown,
        // A failed sync loses writes too, but none that were synced.
        (true, true) if last_stop == LastStop::Machine => FolderAge::Unknown,
        (true, _) => FolderAge::Older,
    }
}

impl Folder {
    /// Durably records that the folder has gone back from the run `seen_run`. The evidence itself may not last until the
    /// replicas are quarantined: a reboot takes the note, and the peers may stop.
    pub(in crate::node) fn mark_behind(&self, seen_run: u64) -> anyhow::Result<()> {
        mark_behind(&self.path, seen_run)
    }

    /// Whether the folder has gone back, and its replicas are not quarantined yet.
    pub(in crate::node) fn is_behind(&self) -> io::Result<bool> {
        Ok(self.lock.is_some() && read_number(&self.path, BEHIND_FILE)?.is_some())
    }

    /// Removes the mark of [`Self::mark_behind`]. A new run must have begun, or the old evidence would still apply.
    pub(in crate::node) fn clear_behind(&self) -> io::Result<()> {
        files::remove_if_present(&self.path.join(BEHIND_FILE))?;
        files::sync(&self.path)
    }

    /// The synced state of the logs, as the workers have published it. `None` before [`Self::begin_run`].
    pub(in crate::node) fn progress(&self, shared: &Shared) -> Option<Progress> {
        let writes = shared.worker_statuses().iter().map(|worker| worker.synced_write).collect();
        let run = Some(self.run.get()).filter(|run| *run != 0)?;
        Some(Progress { run, generation: self.identity.generation, writes })
    }

    /// Starts a new run, in which the workers note their writes. Suspect replicas must be durably marked by now.
    pub(in crate::node) fn begin_run(&self, shared: &Shared, place: &str) {
        if self.lock.is_some()
            && let Err(error) = self.try_begin_run(shared, place)
        {
            self.void_note();
            event!(
                WARN,
                error = format!("{error:#}"),
                "this node cannot note its progress in shared memory: its next start counts as one after a reboot"
            );
        }
    }

    fn try_begin_run(&self, shared: &Shared, place: &str) -> anyhow::Result<()> {
        let last_run = read_number(&self.path, RUN_FILE)?.max(read_number(&self.path, BEHIND_FILE)?);
        // With the time, copies of one folder do not count to the same number on two machines.
        let run = SystemClock.now().wall_ms.max(last_run.unwrap_or(0).saturating_add(1));
        // The folder comes first, or a crash would make it look older than the note.
        write_durably(&self.path, RUN_FILE, run.to_string().as_bytes())?;
        self.run.set(run);
        let note = match self.note.get() {
            Some(note) => note,
            None => {
                let file = NoteFile::new(self.store_id()?, self.boot_id.as_deref(), place);
                let note = file.create(self.identity.workers)?;
                self.note.get_or_init(|| note)
            }
        };
        shared.noted_writes.get_or_init(|| note.writes());
        note.set_run(run, self.identity.generation);
        Ok(())
    }

    /// Voids the note, so that the next process does not take the folder for a proven one.
    pub(in crate::node) fn void_note(&self) {
        if let Some(note) = self.note.get() {
            note.set_run(0, self.identity.generation);
        } else if let Ok(store_id) = self.store_id() {
            NoteFile::new(store_id, self.boot_id.as_deref(), "").remove();
        }
    }
}

fn mark_behind(folder: &Path, seen_run: u64) -> anyhow::Result<()> {
    let run = read_number(folder, BEHIND_FILE)?.unwrap_or(0).max(seen_run);
    write_durably(folder, BEHIND_FILE, run.to_string().as_bytes())
}

/// Reads a file that holds the number of a run. A damaged one counts as 0, which at worst causes a needless repair.
fn read_number(folder: &Path, name: &str) -> io::Result<Option<u64>> {
    let bytes = files::read_if_present(&folder.join(name))?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).parse().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_engine::log::{FsDisk, Log, LogOptions};
    use ringfort_testing::TempFolder;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    #[test]
    fn only_the_end_of_the_last_run_is_believed() {
        let (temporary, node) = (TempFolder::new(), NodeId("n1".into()));
        let (path, store_id) = (&temporary.0, crate::node::random().unwrap());
        let (segment, run_file) = (path.join("logs-1/worker-1/log-0000000001.seg"), path.join(RUN_FILE));
        let open = || Folder::open(path, &node, 2, store_id, Some("boot".into())).unwrap();
        let find = |boot, place| FoundFolder::read(path, &node, Some(boot), place).unwrap().unwrap();
        let age = |boot| find(boot, "here").contents.age;
        // Returns the files as they were before the run's only write, and after it.
        let run = || {
            let (folder, shared) = (open(), Shared::new(node.clone(), store_id, 2, 1, 1, 1));
            folder.record_boot().and_then(|()| folder.record_run()).unwrap();
            folder.begin_run(&shared, "here");
            let open_log = |worker| {
                Log::open(Arc::new(FsDisk::open(folder.worker_path(worker)).unwrap()), LogOptions::default())
            };
            let [_, (mut log, _)] = [0, 1].map(|worker| open_log(worker).unwrap());
            let copy = || [&segment, &run_file].map(|file| (file, fs::read(file).unwrap()));
            let live = copy();
            log.stage_remove_group(1).unwrap();
            shared.noted_writes.get().unwrap()[1].store(log.write().unwrap(), Ordering::Release);
            [live, copy()]
        };
        let ([empty, stopped], [live, last]) = (run(), run());
        for (copy, expected) in [
            (empty, FolderAge::Older),
            (stopped, FolderAge::Older),
            (live, FolderAge::Older),
            (last, FolderAge::Latest),
        ] {
            copy.iter().for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
            assert_eq!([age("boot"), age("next")], [expected, FolderAge::Unknown]);
        }
        assert_eq!(find("boot", "there").contents.age, FolderAge::Latest, "it has moved");
        fs::write(&run_file, u64::MAX.to_string()).unwrap();
        assert_eq!(age("boot"), FolderAge::Unknown, "it has run elsewhere");
        fs::remove_file(&run_file).unwrap();
        assert_eq!(age("boot"), FolderAge::Older, "it is from an older version");
        assert_eq!(find("boot", "there").contents.age, FolderAge::Unknown, "the note is of a copy");
        open().void_note();
        assert_eq!(age("boot"), FolderAge::Unknown);

        fs::write(path.join(layout::EVENTS_FILE), "").unwrap();
        find("boot", "here").empty().unwrap();
        assert!(!segment.exists() && path.join(layout::EVENTS_FILE).exists());
        assert!(files::list(path, |name| name.starts_with("damaged")).unwrap().is_empty());
        open();
    }

    #[test]
    fn a_log_must_reach_the_write_of_its_planned_stop() {
        let (temporary, node) = (TempFolder::new(), NodeId("n1".into()));
        let folder = Folder::open(&temporary.0, &node, 1, 7, None).unwrap();
        let worker = folder.worker_path(0);
        let (mut log, _) =
            Log::open(Arc::new(FsDisk::open(&worker).unwrap()), LogOptions::default()).unwrap();
        log.stage_remove_group(1).unwrap();
        folder.record_clean_stop(&[log.write().unwrap()]).unwrap();
        drop((log, folder));
        let segment = worker.join("log-0000000001.seg");
        let whole = fs::read(&segment).unwrap();
        for (len, expected) in [(whole.len(), None), (whole.len() - 1, Some(&worker)), (0, Some(&worker))] {
            fs::write(&segment, &whole[..len]).unwrap();
            let found = FoundFolder::read(&temporary.0, &node, None, "").unwrap().unwrap();
            assert_eq!(found.shortened_log().as_ref(), expected);
        }
    }
}
