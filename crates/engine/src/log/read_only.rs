//! A worker's folder, opened so that nothing in it can change.
//!
//! Opening a log or its snapshots repairs them: it cuts off a torn tail, writes the last bytes again, and removes obsolete
//! files. None of that alters what is read afterwards, so this [`Disk`] ignores those repairs.

use super::{Disk, DiskFile, names};
use crate::files::{self, PathContext as _};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

/// A [`Disk`] in the real folder at this path, which needs no permission to write.
#[derive(Clone, Debug)]
pub struct ReadOnlyDisk(pub PathBuf);

/// A file of a [`ReadOnlyDisk`].
#[derive(Clone, Debug)]
pub struct ReadOnlyFile(Arc<File>);

impl ReadOnlyDisk {
    /// The size of all segments, including a torn tail.
    pub fn segments_bytes(&self) -> io::Result<u64> {
        files::list(&self.0, names::is_segment)?.iter().map(|name| self.open(name)?.bytes()).sum()
    }
}

impl Disk for ReadOnlyDisk {
    type File = ReadOnlyFile;

    fn create(&self, _name: &str) -> io::Result<ReadOnlyFile> {
        Err(io::Error::other("the log is missing or empty, and the folder is only read"))
    }

    fn open(&self, name: &str) -> io::Result<ReadOnlyFile> {
        let path = self.0.join(name);
        Ok(ReadOnlyFile(Arc::new(File::open(&path).at("open", &path)?)))
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        files::list(&self.0, names::is_in_use)
    }

    fn sync_folder(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
}

impl DiskFile for ReadOnlyFile {
    fn write_at(&self, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn truncate(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    fn reserve(&self, _offset: u64, _bytes: u64) {}

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
