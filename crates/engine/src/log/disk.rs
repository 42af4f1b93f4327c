//! [`FsDisk`], which implements [`Disk`] on a real folder.

use super::names;
use crate::failpoint::{note, note_sync, note_write};
use crate::files::{self, PathContext as _};
use crossbeam::channel::{self, Sender};
use parking_lot::Mutex;
use ringfort_disk::{Disk, DiskFile};
use ringfort_net::faults;
use ringfort_net::system::spawn_thread;
use ringfort_ordered::OrderedMap;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

/// Maximum number of files queued for deletion in the background. Beyond that, the caller deletes the file itself.
const REMOVALS_MAX: usize = 256;

/// A [`Disk`] in a real folder. Its errors name the operation and the full path.
#[derive(Clone, Debug)]
pub struct FsDisk {
    folder: Arc<PathBuf>,
    remover: Arc<Remover>,
    /// For a server without a disk, the files that take the folder's place.
    memory: Option<Arc<MemoryFiles>>,
}

/// Files in memory, by name. Each is freed with its last handle.
#[derive(Debug, Default)]
struct MemoryFiles(std::panic::AssertUnwindSafe<Mutex<OrderedMap<String, Arc<dyn DiskFile>>>>);

impl MemoryFiles {
    fn insert(&self, name: &str, file: Arc<dyn DiskFile>) {
        self.0.lock().insert(name.to_owned(), file);
    }

    fn remove(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.0.lock().remove(name).ok_or(io::ErrorKind::NotFound)?)
    }
}

/// Deletes files on a background thread. One deletion can take a tenth of a second (ext4 with `discard` waits for the
/// device to release the blocks), which is too long to block a worker.
#[derive(Debug, Default)]
struct Remover {
    /// The paths to delete. `None` if the thread could not be started, or is being stopped.
    queue: Option<Sender<PathBuf>>,
    thread: Option<JoinHandle<()>>,
    is_ended: Arc<AtomicBool>,
    /// The number for the next `.removed` name.
    next: AtomicU64,
}

impl Remover {
    fn start() -> Self {
        let (queue, paths) = channel::bounded::<PathBuf>(REMOVALS_MAX);
        let is_ended = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&is_ended);
        let thread = spawn_thread("remove", move || {
            for path in paths.iter().take_while(|_| !ends.load(Ordering::Relaxed)) {
                remove_now(&path);
            }
        });
        let thread = thread.ok();
        Self { queue: thread.is_some().then_some(queue), thread, is_ended, next: AtomicU64::new(0) }
    }

    fn remove(&self, path: PathBuf) {
        let Some(queue) = &self.queue else { return remove_now(&path) };
        if let Err(refused) = queue.try_send(path) {
            remove_now(&refused.into_inner());
        }
    }
}

impl Drop for Remover {
    /// Waits only for the deletion in progress. The remaining files are deleted when the folder is opened again.
    fn drop(&mut self) {
        self.is_ended.store(true, Ordering::Relaxed);
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn remove_now(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        ringfort_net::event!(WARN, path = %path.display(), %error, "cannot remove an obsolete file");
    }
}

impl FsDisk {
    /// Opens `folder`, creating it and its parents if it is missing.
    ///
    /// # Errors
    /// The folder cannot be created, synced or listed.
    pub fn open(folder: impl Into<PathBuf>) -> io::Result<Self> {
        let folder = folder.into();
        if !folder.is_dir() {
            files::create_folder(&folder).at("create", &folder)?;
            // Sync the parent, or a power loss could drop the new folder with everything that was synced inside it.
            if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                files::sync(parent)?;
            }
        }
        let remover = Remover::start();
        // Finish the deletions that the previous process left queued.
        for name in files::list(&folder, names::is_removed)? {
            remover.remove(folder.join(name));
        }
        Ok(Self { folder: Arc::new(folder), remover: Arc::new(remover), memory: None })
    }

    /// Creates a disk without a folder, of which nothing outlives the process.
    pub(crate) fn in_memory() -> Self {
        Self { folder: Arc::default(), remover: Arc::default(), memory: Some(Arc::default()) }
    }

    /// Returns the folder's path.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }
}

impl Disk for FsDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path(name);
        if let Some(memory) = &self.memory {
            let file = crate::platform::memory_file(name).at("create", &path)?;
            memory.insert(name, Arc::new(FsFile { file, path, is_in_memory: true }));
            return self.open(name);
        }
        refuse_when_full().at("create", &path)?;
        let file = files::private().read(true).create(true).truncate(true).open(&path).at("create", &path)?;
        note(|| format!("create {}", path.display()));
        Ok(Arc::new(FsFile { file, path, is_in_memory: false }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(memory) = &self.memory {
            return Ok(memory.0.lock().get(name).ok_or(io::ErrorKind::NotFound)?.clone());
        }
        let path = self.path(name);
        let file = fs::File::options().read(true).write(true).open(&path).at("open", &path)?;
        Ok(Arc::new(FsFile { file, path, is_in_memory: false }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if let Some(memory) = &self.memory {
            return memory.remove(from).map(|file| memory.insert(to, file));
        }
        let (from, to) = (self.path(from), self.path(to));
        fs::rename(&from, &to).at("rename", &from)?;
        note(|| format!("rename {} {}", from.display(), to.display()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if let Some(memory) = &self.memory {
            return memory.remove(name).map(drop);
        }
        let path = self.path(name);
        let removed = loop {
            let number = self.remover.next.fetch_add(1, Ordering::Relaxed);
            let removed = self.path(&names::removed_name(name, number));
            // Skip a name that an earlier process left behind.
            if !removed.exists() {
                break removed;
            }
        };
        // Rename now, so that the name is free at once, and leave the slow deletion to the background thread.
        match fs::rename(&path, &removed) {
            Ok(()) => self.remover.remove(removed),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(error).at("remove", &path),
            // A full disk may have no space for another name, so delete the file directly.
            Err(_) => fs::remove_file(&path).at("remove", &path)?,
        }
        note(|| format!("remove {}", path.display()));
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        if let Some(memory) = &self.memory {
            return Ok(memory.0.lock().keys().cloned().collect());
        }
        let mut listed = Vec::new();
        for name in files::list(self.folder(), |name| names::name_before_removal(name).is_none())? {
            let path = self.path(&name);
            // Symbolic links are followed: an operator may have moved a large file to another volume.
            let file = fs::metadata(&path).and_then(|metadata| {
                if metadata.is_file() { Ok(()) } else { Err(io::Error::other("it is not a file")) }
            });
            match file {
                Ok(()) => listed.push(name),
                // Omitting a segment or a snapshot would silently lose its data. Only foreign names may be skipped.
                Err(error) if names::is_in_use(&name) => return Err(error).at("open", &path),
                Err(_) => {}
            }
        }
        Ok(listed)
    }

    fn sync_folder(&self) -> io::Result<()> {
        if self.memory.is_some() {
            return Ok(());
        }
        note_sync("sync-folder", self.folder(), || files::sync(self.folder()))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        if self.memory.is_some() {
            return Ok(files::UNLIMITED_BYTES);
        }
        if faults::is_disk_full() {
            return Ok(0);
        }
        files::free_bytes(self.folder())
    }
}

/// Fails with ENOSPC while RINGFORT FAULT simulates a full disk.
fn refuse_when_full() -> io::Result<()> {
    if faults::is_disk_full() { Err(rustix::io::Errno::NOSPC.into()) } else { Ok(()) }
}

/// A file of an [`FsDisk`].
#[derive(Debug)]
struct FsFile {
    file: fs::File,
    /// The path by which the file was opened.
    path: PathBuf,
    is_in_memory: bool,
}

impl DiskFile for FsFile {
    fn is_reserved(&self) -> bool {
        ringfort_session::open_files::is_reserved(&self.file)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        refuse_when_full().and_then(|()| self.file.write_all_at(bytes, offset)).at("write", &self.path)?;
        note_write(&self.path, offset, bytes);
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset).at("read", &self.path)
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata().at("examine", &self.path)?.len())
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes).at("truncate", &self.path)?;
        note(|| format!("cut {} {bytes}", self.path.display()));
        Ok(())
    }

    fn reserve(&self, offset: u64, bytes: u64) {
        // Ignore errors: not every file system supports preallocation.
        if !self.is_in_memory {
            let _ = crate::platform::preallocate(&self.file, offset, bytes);
        }
    }

    fn pad(&self, range: std::ops::Range<u64>) {
        if !self.is_in_memory {
            let _ = self.write_at(range.start, &vec![0; (range.end - range.start) as usize]);
        }
    }

    fn sync(&self) -> io::Result<()> {
        if self.is_in_memory {
            return Ok(());
        }
        faults::delay_sync();
        note_sync("sync", &self.path, || self.file.sync_data()).at("sync", &self.path)
    }

    fn write_back(&self) -> io::Result<()> {
        crate::platform::write_back(&self.file).at("write out", &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::{Clock as _, SystemClock};
    use ringfort_testing::TempFolder;

    const WAIT_US: u64 = 30_000_000;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = entries.map(|name| name.into_string().unwrap()).collect();
        names.sort_unstable();
        names
    }

    fn until_there_are(folder: &Path, expected: &[&str]) {
        let begun_us = SystemClock.now().boot_us;
        while names(folder) != expected {
            assert!(SystemClock.now().boot_us < begun_us + WAIT_US, "{:?} are left", names(folder));
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_removed_name_is_gone_at_once_and_may_be_used_again() {
        let folder = TempFolder::missing();
        let disk = FsDisk::open(&folder.0).unwrap();
        let old = disk.create("a").unwrap();
        old.write_at(0, b"old").unwrap();
        for _ in 0..2 * REMOVALS_MAX {
            disk.remove("a").unwrap();
            assert!(disk.list().unwrap().is_empty());
            disk.create("a").unwrap().write_at(0, b"new").unwrap();
        }
        until_there_are(&folder, &["a"]);
        let mut bytes = [0; 3];
        disk.open("a").unwrap().read_at(0, &mut bytes).unwrap();
        assert_eq!(&bytes, b"new");
        old.read_at(0, &mut bytes).unwrap();
        assert_eq!(&bytes, b"old", "an open handle keeps its file");
        assert_eq!(disk.remove("b").unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn reserving_space_does_not_make_a_file_longer() {
        let folder = TempFolder::missing();
        let disk = FsDisk::open(&folder.0).unwrap();
        let file = disk.create("a").unwrap();
        file.write_at(0, b"text").unwrap();
        file.reserve(4, 1 << 20);
        file.sync().unwrap();
        assert_eq!(disk.open("a").unwrap().bytes().unwrap(), 4);
        file.write_at(4, b" and more").unwrap();
        assert_eq!(file.bytes().unwrap(), 13);
    }

    #[test]
    fn pending_removals_are_finished_by_the_next_process() {
        let folder = TempFolder::missing();
        fs::create_dir_all(&folder).unwrap();
        let write = |name: &str| fs::write(folder.join(name), b"x").unwrap();
        ["notes.0.removed", "snap-1-2.snap.0.removed", "snap-1-2.tmp.7.removed"].into_iter().for_each(write);
        let disk = FsDisk::open(&folder.0).unwrap();
        assert!(disk.list().unwrap().is_empty());
        until_there_are(&folder, &["notes.0.removed"]);
        // A leftover file that has the first `.removed` name must not be overwritten.
        ["a", "a.0.removed"].into_iter().for_each(write);
        disk.remove("a").unwrap();
        until_there_are(&folder, &["a.0.removed", "notes.0.removed"]);
    }

    #[test]
    fn a_linked_segment_is_listed_and_a_broken_link_is_an_error() {
        let folder = TempFolder::missing();
        let disk = FsDisk::open(&folder.0).unwrap();
        let (segment, target) = (names::segment_name(2), folder.join("moved"));
        fs::write(&target, b"x").unwrap();
        std::os::unix::fs::symlink(&target, disk.path(&segment)).unwrap();
        std::os::unix::fs::symlink("nowhere", disk.path("foreign")).unwrap();
        assert_eq!(disk.list().unwrap(), [&segment, "moved"]);
        fs::remove_file(target).unwrap();
        let error = disk.list().unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot open {}: ", disk.path(&segment).display())), "{error}");
    }
}
