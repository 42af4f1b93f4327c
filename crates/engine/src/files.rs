//! Operations on files, and errors that name their operation and their path.
//!
//! The standard library reports only "Permission denied". An operator needs to know what was tried, and on which file.

mod private;
mod replace;

pub use private::{create_folder, make_private, private};
pub use replace::{Readers, ReplaceOptions, rename_durably, replace};

use ringfort_ordered::sort;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// The free space of a file system that has no limit. Sums of it do not overflow.
pub(crate) const UNLIMITED_BYTES: u64 = 1 << 50;

/// What an [`io::Error`] holds after [`PathContext::at`].
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {cause}", path.display())]
pub(crate) struct PathError {
    operation: &'static str,
    pub(crate) path: PathBuf,
    /// Part of the message and not a `source`, so that the message is complete wherever it is printed.
    pub(crate) cause: io::Error,
}

/// Adds the operation and the path to an error of the file system.
pub trait PathContext {
    /// The error becomes "cannot OPERATION PATH: CAUSE" and keeps its kind.
    fn at(self, operation: &'static str, path: &Path) -> Self;
}

impl<T> PathContext for io::Result<T> {
    #[inline]
    fn at(self, operation: &'static str, path: &Path) -> Self {
        self.map_err(|cause| {
            io::Error::new(cause.kind(), PathError { operation, path: path.to_owned(), cause })
        })
    }
}

/// Undoes [`PathContext::at`], for a caller whose own message names the file.
pub fn cause(error: io::Error) -> io::Error {
    error.downcast::<PathError>().map_or_else(|error| error, |error| error.cause)
}

/// Takes an exclusive `flock` on `path` without waiting, and holds it until the returned file is closed. The file is
/// created if it is missing, and keeps its content. The outer error is that of opening it, and names no path.
pub fn lock(path: &Path) -> io::Result<Result<File, TryLockError>> {
    let file = private().create(true).truncate(false).open(path)?;
    Ok(file.try_lock().map(|()| file))
}

/// Like [`lock`], for a reader: the lock is shared, and the file is not created.
pub fn lock_shared(path: &Path) -> io::Result<Result<File, TryLockError>> {
    let file = File::open(path)?;
    Ok(file.try_lock_shared().map(|()| file))
}

/// The folder that contains `path`.
pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

/// The sorted names in `folder` that `is_wanted` accepts. Other entries are not even examined, so they may be unreadable.
/// Ringfort gives no file a name that is not UTF-8, so such names are left out.
pub fn list(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).at("list", folder)? {
        names.extend(entry.at("list", folder)?.file_name().into_string().ok().filter(|name| is_wanted(name)));
    }
    sort::by(&mut names, Ord::cmp);
    Ok(names)
}

/// Reads a whole file; `None` if it does not exist.
pub fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).at("read", path),
    }
}

/// Removes a file, unless it does not exist.
pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.at("remove", path),
    }
}

/// The bytes that are free for the files in `folder`. A file system that counts no blocks, such as ramfs, has no limit.
pub fn free_bytes(folder: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(folder).map_err(io::Error::from).at("get the free space of", folder)?;
    Ok(if stat.f_blocks == 0 { UNLIMITED_BYTES } else { stat.f_bavail.saturating_mul(stat.f_frsize) })
}

/// Makes a file, or the names in a folder, durable.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path).and_then(|file| file.sync_all()).at("sync", path)
}

/// Parses a number in a file name, but only in the form in which Ringfort writes it: `7`, not `07` or `+7`.
pub(crate) fn parse_number<T: std::str::FromStr + ToString>(digits: &str) -> Option<T> {
    digits.parse().ok().filter(|number: &T| number.to_string() == digits)
}
