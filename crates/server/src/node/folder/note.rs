//! The note in shared memory in which a node records its [`Progress`]. It outlasts the process, but not the machine.
//!
//! It consists of 64-bit words:
//!
//! | word | content |
//! | --- | --- |
//! | 0 | the number of the run, which the folder's file `run` has too; 0 if the note is void |
//! | 1 | the generation of the logs |
//! | 2 | a hash of the node's *place*, which tells it from a copy that runs on the same machine; 0 for any place |
//! | [`STRIDE`] × (W + 1) | the number of a write in the log of worker W, beyond which nothing is acknowledged |

use crate::platform;
use ringfort_cluster::folders::Progress;
use ringfort_engine::files::{self, PathContext as _};
use ringfort_ordered::sort;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Words between those of two workers, so that they share no cache line.
const STRIDE: usize = 16;
/// Most notes that one user keeps of stopped nodes. Each takes a page, and nobody removes the note of a deleted folder.
const NOTES_MAX: usize = 1024;

/// Where the note of one data folder is, and for which node it speaks.
#[derive(Debug)]
pub(super) struct NoteFile {
    path: PathBuf,
    place: u64,
}

/// The note of the running process.
#[derive(Debug)]
pub(super) struct Note {
    words: &'static [AtomicU64],
    /// Keeps other processes from removing the note as that of a stopped node.
    _lock: File,
}

impl NoteFile {
    /// `place` is the node's peer address, or the path of a single server's folder.
    pub(super) fn new(store_id: u128, boot_id: Option<&str>, place: &str) -> Self {
        let name = format!("ringfort-{store_id:032x}-{}", boot_id.unwrap_or_default());
        let place = twox_hash::XxHash3_64::oneshot(place.as_bytes());
        Self { path: platform::shared_memory_folder().join(name), place }
    }

    /// Returns what the note says, unless it says nothing about a folder whose last run was `run`.
    pub(super) fn read(&self, run: u64) -> Option<Progress> {
        self.path.symlink_metadata().ok().filter(is_own)?;
        let bytes = fs::read(&self.path).ok()?;
        let words: Vec<_> = bytes.as_chunks().0.iter().copied().map(u64::from_ne_bytes).collect();
        let &[noted_run @ (1..), generation, place, ..] = &words[..] else { return None };
        let writes = words.iter().copied().step_by(STRIDE).skip(1).collect();
        let progress = Progress { run: noted_run, generation: generation.try_into().ok()?, writes };
        (noted_run == run || [0, self.place].contains(&place)).then_some(progress)
    }

    /// Replaces the note by a void one.
    pub(super) fn create(&self, workers: u16) -> io::Result<Note> {
        files::remove_if_present(&self.path)?;
        remove_oldest(files::folder_of(&self.path), NOTES_MAX);
        let create = || {
            let mut file =
                File::options().read(true).write(true).create_new(true).mode(0o600).open(&self.path)?;
            file.try_lock()?;
            // Allocate the pages now: a store to a page for which there is no room would end the process.
            file.write_all(&vec![0; (usize::from(workers) + 1) * STRIDE * size_of::<u64>()])?;
            let words = platform::map_words(&file)?;
            words[2].store(self.place, Ordering::Release);
            Ok(Note { words, _lock: file })
        };
        create().at("create", &self.path)
    }

    pub(super) fn remove(&self) {
        // There may be none. A file that cannot be removed is another user's, and is never believed.
        let _ = fs::remove_file(&self.path);
    }
}

impl Note {
    /// The word of each worker.
    pub(super) fn writes(&self) -> Vec<&'static AtomicU64> {
        self.words.iter().step_by(STRIDE).skip(1).collect()
    }

    pub(super) fn set_run(&self, run: u64, generation: u32) {
        self.words[1].store(generation.into(), Ordering::Release);
        self.words[0].store(run, Ordering::Release);
    }
}

/// Every user can create files in shared memory, but cannot replace those of others.
fn is_own(file: &fs::Metadata) -> bool {
    file.is_file() && file.uid() == rustix::process::geteuid().as_raw()
}

/// Removes the notes of stopped nodes that are older than the newest `kept` notes. A failure only wastes memory.
fn remove_oldest(folder: &Path, kept: usize) {
    let is_note = |name: &str| {
        let id = name.strip_prefix("ringfort-").and_then(|rest| rest.split_once('-'));
        id.is_some_and(|(id, _)| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    let paths = ringfort_engine::folder::layout::paths(folder, is_note).unwrap_or_default();
    if paths.len() <= kept {
        return;
    }
    let dated = |path: PathBuf| Some((path.symlink_metadata().ok().filter(is_own)?.modified().ok()?, path));
    let mut notes: Vec<_> = paths.into_iter().filter_map(dated).collect();
    sort::by(&mut notes, Ord::cmp);
    for (_, path) in notes.iter().rev().skip(kept) {
        if matches!(files::lock_shared(path), Ok(Ok(_))) {
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_testing::TempFolder;

    #[test]
    fn only_the_oldest_notes_of_stopped_nodes_are_removed() {
        let folder = TempFolder::new();
        let paths = [1, 2, 3].map(|id| folder.0.join(format!("ringfort-{id:032x}-boot")));
        let [running, ..] = paths.each_ref().map(|path| files::lock(path).unwrap().unwrap());
        let foreign = folder.0.join("ringfort-other-file");
        fs::write(&foreign, "").unwrap();
        remove_oldest(&folder.0, 1);
        assert_eq!(paths.map(|path| path.exists()), [true, false, true]);
        assert!(foreign.exists());
        drop(running);
    }
}
