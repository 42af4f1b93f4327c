//! Tells whether a data folder has all that its node has acknowledged, under `lost_partitions = "empty"`.
//!
//! Nothing in a folder can prove that, because a copy or a rolled-back volume takes the proof back too. So the node notes
//! its progress in shared memory, which outlasts the process but not the machine. The *note* consists of 64-bit words:
//!
//! | word | content |
//! | --- | --- |
//! | 0 | the number of the run, which the folder's file `run` has too; 0 while the key is off |
//! | 1 | the generation of the logs |
//! | [`STRIDE`] × (W + 1) | the number of a write in the log of worker W, beyond which nothing is acknowledged |

use super::layout::{self, RUN_FILE};
use super::{Folder, Identity, last_stop, lock, read_identity, rebuild, write_durably};
use crate::clock::{Clock as _, SystemClock};
use crate::log::LastStop;
use crate::platform;
use crate::worker::Shared;
use ringfort_engine::internal::ReadOnlyDisk;
use ringfort_engine::internal::files::{self, PathContext as _};
use ringfort_ring::NodeId;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Words between those of two workers, so that they share no cache line.
const STRIDE: usize = 16;

/// How a folder compares with the note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum FolderAge {
    /// The folder has all writes of its last run on this machine.
    Latest,
    /// The folder has gone back, and may have forgotten votes too.
    Older,
    /// The note is missing or proves nothing, as after a restart of the machine.
    Unknown,
}

/// A locked data folder in which this process has changed nothing yet.
pub(in crate::node) struct FoundFolder<'a> {
    path: &'a Path,
    identity: Identity,
    pub(in crate::node) store_id: u128,
    _lock: File,
}

impl<'a> FoundFolder<'a> {
    /// Returns `None` unless `path` is a data folder of `node`.
    pub(in crate::node) fn lock(path: &'a Path, node: &NodeId) -> anyhow::Result<Option<Self>> {
        if !path.join(layout::NODE_FILE).exists() {
            return Ok(None);
        }
        let _lock = lock(path)?;
        Ok(read_identity(path)?.filter(|identity| identity.node == *node).and_then(|identity| {
            Some(Self { path, store_id: u128::from_str_radix(&identity.store_id, 16).ok()?, identity, _lock })
        }))
    }

    pub(in crate::node) fn has_run(&self) -> bool {
        self.identity.has_run
    }

    /// Compares the folder with the note. This reads all logs, if there is a note of the same run.
    pub(in crate::node) fn age(&self, boot_id: Option<&str>) -> anyhow::Result<FolderAge> {
        let note = read_note(&note_path(self.store_id, boot_id)).unwrap_or_default();
        let &[run @ (1..), generation, ..] = &note[..] else { return Ok(FolderAge::Unknown) };
        let own = (read_run(self.path)?, u64::from(self.identity.generation));
        if own != (run, generation) {
            // A later run was on another machine, and this one cannot know where it ended.
            return Ok(if own < (run, generation) { FolderAge::Older } else { FolderAge::Unknown });
        }
        let logs = layout::generation_path(self.path, self.identity.generation);
        for (worker, &noted) in (0..self.identity.workers).zip(note.iter().step_by(STRIDE).skip(1)) {
            let disk = ReadOnlyDisk { path: layout::worker_path(&logs, worker), end: None };
            if disk.last_write()? < noted {
                // A failed sync loses writes too, but none that the meta group relies on.
                let is_explained = last_stop(self.path, &self.identity, boot_id) == LastStop::Machine;
                return Ok(if is_explained { FolderAge::Unknown } else { FolderAge::Older });
            }
        }
        Ok(FolderAge::Latest)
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

impl Folder {
    /// Starts a new run, in which the workers note their writes. Suspect replicas must be durably marked by now.
    pub(in crate::node) fn begin_note(&self, shared: &Shared) {
        if let Err(error) = self.try_begin_note(shared) {
            self.end_note();
            tracing::warn!(
                error = format!("{error:#}"),
                "this node cannot note its progress in shared memory: its next start will be empty"
            );
        }
    }

    fn try_begin_note(&self, shared: &Shared) -> anyhow::Result<()> {
        // With the time, copies of one folder do not count to the same number on two machines.
        let run = SystemClock.now().wall_ms.max(read_run(&self.path)?.saturating_add(1));
        // The folder comes first, or a crash would make it look older than the note.
        write_durably(&self.path, RUN_FILE, run.to_string().as_bytes())?;
        let note = match self.note.get() {
            Some(note) => note,
            None => {
                let path = note_path(self.store_id()?, self.boot_id.as_deref());
                let note = create_note(&path, self.identity.workers).at("create", &path)?;
                self.note.get_or_init(|| note)
            }
        };
        shared.noted_writes.get_or_init(|| note.iter().step_by(STRIDE).skip(1).collect());
        note[1].store(self.identity.generation.into(), Ordering::Release);
        note[0].store(run, Ordering::Release);
        Ok(())
    }

    /// Voids the note, because the key is off.
    pub(in crate::node) fn end_note(&self) {
        if let Some(note) = self.note.get() {
            note[0].store(0, Ordering::Release);
        } else if let Ok(store_id) = self.store_id() {
            // Usually there is none. A file that cannot be removed is another user's, and is never believed.
            let _ = fs::remove_file(note_path(store_id, self.boot_id.as_deref()));
        }
    }
}

fn note_path(store_id: u128, boot_id: Option<&str>) -> PathBuf {
    platform::shared_memory_folder().join(format!("ringfort-{store_id:032x}-{}", boot_id.unwrap_or_default()))
}

/// The number of the folder's last run under the key; 0 if it has had none.
fn read_run(folder: &Path) -> io::Result<u64> {
    let bytes = files::read_if_present(&folder.join(RUN_FILE))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).parse().unwrap_or(0))
}

fn read_note(path: &Path) -> Option<Vec<u64>> {
    // Every user can create files in that folder, but cannot replace those of others.
    let is_own = |file: &fs::Metadata| file.is_file() && file.uid() == rustix::process::geteuid().as_raw();
    path.symlink_metadata().ok().filter(is_own)?;
    Some(fs::read(path).ok()?.as_chunks().0.iter().copied().map(u64::from_ne_bytes).collect())
}

fn create_note(path: &Path, workers: u16) -> io::Result<&'static [AtomicU64]> {
    files::remove_if_present(path)?;
    let mut file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    // Allocate the pages now: a store to a page for which there is no room would end the process.
    file.write_all(&vec![0; (usize::from(workers) + 1) * STRIDE * size_of::<u64>()])?;
    platform::map_words(&file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{FsDisk, Log, LogOptions};
    use ringfort_testing::TempFolder;

    #[test]
    fn only_the_end_of_the_last_run_is_believed() {
        let (temporary, node) = (TempFolder::new(), NodeId("n1".into()));
        let (path, store_id) = (&temporary.0, crate::node::random().unwrap());
        let (segment, run_file) = (path.join("logs-1/worker-1/log-0000000001.seg"), path.join(RUN_FILE));
        let open = || Folder::open(path, &node, 2, store_id, Some("boot".into())).unwrap();
        let age = |boot| FoundFolder::lock(path, &node).unwrap().unwrap().age(Some(boot)).unwrap();
        // Returns the files as they were before the run's only write, and after it.
        let run = || {
            let (folder, shared) = (open(), Shared::new(node.clone(), store_id, 2, 1, 1, 1));
            folder.record_boot().and_then(|()| folder.record_run()).unwrap();
            folder.begin_note(&shared);
            let (mut log, _) =
                Log::open(FsDisk::open(folder.worker_path(1)).unwrap(), LogOptions::default()).unwrap();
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
        fs::write(&run_file, u64::MAX.to_string()).unwrap();
        assert_eq!(age("boot"), FolderAge::Unknown, "it has run elsewhere");
        fs::remove_file(&run_file).unwrap();
        assert_eq!(age("boot"), FolderAge::Older, "it is from before the key");
        open().end_note();
        assert_eq!(age("boot"), FolderAge::Unknown);

        fs::write(path.join(layout::EVENTS_FILE), "").unwrap();
        FoundFolder::lock(path, &node).unwrap().unwrap().empty().unwrap();
        assert!(!segment.exists() && path.join(layout::EVENTS_FILE).exists());
        assert!(files::list(path, |name| name.starts_with("damaged")).unwrap().is_empty());
        open();
    }
}
