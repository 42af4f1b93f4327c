//! The file operations that a log needs.
//!
//! The engine implements them on a real folder, and `tests/support` in memory, with simulated crashes and injected
//! failures. This crate lets both do so without depending on each other.
//!
//! A disk is a flat folder: its names contain no separators.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// A folder that holds the log and the snapshots of one worker.
///
/// Nothing is durable until it is synced: a file's data by
/// [`DiskFile::sync`], and the creation, renaming and removal of names by [`Disk::sync_folder`].
pub trait Disk: fmt::Debug + Send + Sync {
    /// Creates the empty file `name` for reading and writing, replacing any existing file of that name.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens the existing file `name` for reading and writing.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or any other error of the operating system.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames `from` to `to`, atomically replacing any file of that name.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes the name `name`. Open handles can still read the file, and its space may be freed only a little later.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the names of all files, sorted.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Makes all creations, renames and removals so far durable.
    ///
    /// # Errors
    /// Any error of the operating system. It is then unknown which changes are durable.
    fn sync_folder(&self) -> io::Result<()>;

    /// Returns the free space on this folder's file system, in bytes.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// An open file of a [`Disk`].
pub trait DiskFile: fmt::Debug + Send + Sync {
    /// Whether the handle has one of the descriptors that are reserved for logs and links.
    fn is_reserved(&self) -> bool {
        false
    }

    /// Writes all of `bytes` at `offset`, which must not be beyond the end of the file.
    ///
    /// # Errors
    /// Any error of the operating system. Part of `bytes` may then be in the file.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// [`io::ErrorKind::UnexpectedEof`] if the file ends too early, or any other error of the operating system.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn bytes(&self) -> io::Result<u64>;

    /// Truncates the file to a length of `bytes`.
    ///
    /// # Errors
    /// Any error of the operating system.
    fn truncate(&self, bytes: u64) -> io::Result<()>;

    /// Preallocates `bytes` from `offset` on, so that writes there need not wait for block allocation. The file's
    /// length does not change. This is only a hint, and a failure is ignored.
    fn reserve(&self, offset: u64, bytes: u64);

    /// Lengthens a file that ends within `range` with zeros, up to the end of that range. Later writes there then change
    /// neither its length nor its blocks, and so are cheaper to sync. This is only a hint, and a failure is ignored.
    fn pad(&self, _range: Range<u64>) {}

    /// Makes the content and length of the file durable.
    ///
    /// # Errors
    /// Any error of the operating system. It is then unknown what is durable, and a later success proves nothing.
    fn sync(&self) -> io::Result<()>;

    /// Waits until the device has taken what was written, so that a later sync is short. Nothing need be durable.
    ///
    /// # Errors
    /// As for [`Self::sync`].
    fn write_back(&self) -> io::Result<()> {
        self.sync()
    }
}
