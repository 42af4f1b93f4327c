//! Temporary folders.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};

use tempfile::TempDir;

/// The number of folders that the tests of this process have now.
static FOLDERS: Mutex<usize> = Mutex::new(0);
static FOLDER_DROPPED: Condvar = Condvar::new();

/// Runs a test that starts processes, while no test of this process has a [`TempFolder`].
///
/// A new process shares all open files of its parent until its program starts. It would so keep a folder locked that
/// another test has just closed, and is about to open again.
pub fn without_temp_folders<T>(test: impl FnOnce() -> T) -> T {
    // A failed test poisons the mutex, but leaves the number right.
    let folders = FOLDERS.lock().unwrap_or_else(PoisonError::into_inner);
    let _none = FOLDER_DROPPED.wait_while(folders, |folders| *folders > 0);
    test()
}

/// The path of a folder for one test. The folder is removed on drop, also if the test fails.
#[derive(Debug)]
pub struct TempFolder(pub PathBuf, #[expect(dead_code, reason = "its drop removes the folder")] TempDir);

impl TempFolder {
    /// Creates an empty folder.
    #[expect(clippy::new_without_default, reason = "a default value should not write to the disk")]
    pub fn new() -> Self {
        let folder = TempDir::with_prefix("ringfort-test-").expect("the temporary folder can be written");
        *FOLDERS.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        Self(folder.path().to_owned(), folder)
    }

    /// Returns a path at which nothing exists yet, for code that must create its own folder.
    pub fn missing() -> Self {
        let mut folder = Self::new();
        folder.0.push("folder");
        folder
    }

    /// Returns the path of the file `name` as text, for a command line.
    pub fn argument(&self, name: &str) -> String {
        self.join(name).to_str().expect("a UTF-8 path").to_owned()
    }

    /// Writes the file `name`, and returns its path.
    #[track_caller]
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.join(name);
        std::fs::write(&path, text).expect("the file can be written");
        path
    }

    /// Reads the file `name`.
    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.join(name)).expect("the file was written")
    }
}

impl Drop for TempFolder {
    fn drop(&mut self) {
        *FOLDERS.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        FOLDER_DROPPED.notify_all();
    }
}

impl Deref for TempFolder {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl AsRef<Path> for TempFolder {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}
