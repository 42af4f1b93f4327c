//! A worker's folder, opened so that nothing in it can change.
//!
//! Opening a log or its snapshots repairs them: it cuts off a torn tail, writes the last bytes again, and removes obsolete
//! files. None of that alters what is read afterwards, so this [`Disk`] ignores those repairs.

use super::record::{WRITE_HEADER_BYTES, WriteHeader};
use super::{LastStop, LogError, PADDED_WRITE_BYTES_MAX, PADDING_BYTES, Recovered, names, recover};
use crate::files::{self, PathContext as _};
use ringfort_disk::{Disk, DiskFile};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

/// A [`Disk`] in a real folder, which needs no permission to write.
#[derive(Clone, Debug)]
pub struct ReadOnlyDisk {
    /// The folder.
    pub path: PathBuf,
    /// The name of a file, and a length after which it is not read.
    pub end: Option<(String, u64)>,
}

/// A file of a [`ReadOnlyDisk`].
#[derive(Debug)]
struct ReadOnlyFile {
    file: File,
    bytes_max: u64,
}

impl ReadOnlyDisk {
    /// The size of all segments, including a torn tail, but without padding.
    pub fn segments_bytes(&self) -> io::Result<u64> {
        files::list(&self.path, names::is_segment)?.iter().map(|name| unpadded_bytes(self, name)).sum()
    }

    /// Reads the whole log, and returns the number of its last write and its groups. A missing log counts as empty.
    pub fn read_log(self, last_stop: LastStop) -> Result<(u64, Vec<Recovered>), LogError> {
        if matches!(self.path.try_exists(), Ok(false)) {
            return Ok((0, Vec::new()));
        }
        let log = recover::inspect(&self, last_stop)?;
        Ok(log.map_or((0, Vec::new()), |log| {
            (log.written, log.index.groups.iter_from(0).map(|(id, group)| group.recovered(id)).collect())
        }))
    }
}

/// The length of a segment without its padding. If a worker is writing to it, that is the end of one of its recent writes.
pub(crate) fn unpadded_bytes(disk: &dyn Disk, name: &str) -> io::Result<u64> {
    let (file, sequence) = (disk.open(name)?, names::segment_sequence(name).unwrap_or(0));
    let len = file.bytes()?;
    // If there is padding, the last write begins in this part.
    let start = len.saturating_sub(PADDING_BYTES + PADDED_WRITE_BYTES_MAX);
    let mut tail = vec![0; (len - start) as usize];
    file.read_at(start, &mut tail)?;
    let end_of_write = |at: usize| {
        let header = WriteHeader::decode(&tail[at..], sequence, start + at as u64)?;
        Some(at + WRITE_HEADER_BYTES + header.records_bytes as usize)
    };
    let last_end = (0..tail.len()).rev().find_map(end_of_write).filter(|end| *end <= tail.len());
    // Anything else behind that write is a torn header, or the next write under way.
    let end = |end: usize| end + tail[end..].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    Ok(last_end.map_or(len, |last_end| start + end(last_end) as u64))
}

impl Disk for ReadOnlyDisk {
    fn create(&self, _name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Err(io::Error::other("the log is missing or empty, and the folder is only read"))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path.join(name);
        let bytes_max =
            self.end.as_ref().filter(|(last, _)| last == name).map_or(u64::MAX, |(_, bytes)| *bytes);
        Ok(Arc::new(ReadOnlyFile { file: File::open(&path).at("open", &path)?, bytes_max }))
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        files::list(&self.path, names::is_in_use)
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
        self.file.read_exact_at(buffer, offset)
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len().min(self.bytes_max))
    }

    fn truncate(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    fn reserve(&self, _offset: u64, _bytes: u64) {}

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
