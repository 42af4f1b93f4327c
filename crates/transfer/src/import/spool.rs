//! Keeps the part of a stream that is received but not applied yet, on disk.
//!
//! A primary drops a replica that is 256 MiB behind, so the stream must be read at full speed while the copy is loaded. The
//! spool is a [`Queue`] whose records have a length (4 bytes), a CRC-32C (4) and the bytes. With `--state`, its files are
//! named by their first offsets, and outlast the process. Otherwise they have no names, and each is freed once it is read.
//!
//! # Invariants
//! - Named files are synced before they are read. So the rest of a transaction that is partly applied is never lost.
//! - Only the last file can end in a torn record.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use ringfort_ordered::OrderedMap;

use crate::load::{no_room, spool_file};
use crate::segments::{Extent, Queue, Reader, Storage};

/// Bytes from which a named file takes no more. A restart reads up to two files in vain.
const NAMED_FILE_BYTES: u64 = if cfg!(test) { 20 } else { 16 << 20 };
/// Files without a name are larger, because each keeps a descriptor.
const UNNAMED_FILE_BYTES: u64 = if cfg!(test) { 30 } else { 256 << 20 };
const SPOOL_BYTES_MAX: u64 = 64 << 30;
const RECORD_BYTES_MAX: usize = 64 << 10;
const HEAD_BYTES: usize = 8;

/// A queue of bytes between one writing and one reading thread.
pub(super) struct Spool {
    files: Files,
    queue: Mutex<Queue<Files>>,
    /// The reader, and what it may read without a further sync.
    reader: Mutex<(Reader<Files>, Extent)>,
    has_grown: Condvar,
}

#[derive(Clone)]
enum Files {
    Named(PathBuf),
    Unnamed(Arc<Mutex<OrderedMap<u64, Arc<File>>>>),
}

impl Default for Spool {
    /// An empty spool of files without names.
    fn default() -> Self {
        let files = Files::Unnamed(Arc::default());
        Self::new(Queue::new(files.clone(), OrderedMap::new(), None, 0), files, 0)
    }
}

impl Spool {
    /// Creates an empty spool in `dir`, whose stream begins at `offset`.
    pub(super) fn create(dir: &Path, offset: u64) -> io::Result<Self> {
        create_file(dir, offset)?;
        Self::open(dir, offset)
    }

    /// Opens a spool for reading from `start`, and cuts off what a crash has torn.
    ///
    /// # Errors
    /// The disk fails, or the spool lacks that offset.
    pub(super) fn open(dir: &Path, start: u64) -> io::Result<Self> {
        let lacks = || io::Error::other("a part of the stream is missing");
        let mut sizes = OrderedMap::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if let Some(offset) = entry.file_name().to_str().and_then(|name| name.parse::<u64>().ok()) {
                sizes.insert(offset, entry.metadata()?.len());
            }
        }
        let files = Files::Named(dir.to_owned());
        files.open_segment(*sizes.keys().rfind(|offset| **offset <= start).ok_or_else(lacks)?)?;
        let (&last, size) = sizes.iter_mut().next_back().ok_or_else(lacks)?;
        let file = Arc::new(File::options().read(true).write(true).open(path(dir, last))?);
        let mut records = BufReader::new(Arc::clone(&file));
        let mut end = last;
        *size = 0;
        loop {
            let len = match Files::read_record(&mut records) {
                Err(error) if is_damage(&error) => break,
                bytes => bytes?.len(),
            };
            end += len as u64;
            *size += (HEAD_BYTES + len) as u64;
        }
        if end < start {
            return Err(lacks());
        }
        file.set_len(*size)?;
        Ok(Self::new(Queue::new(files.clone(), sizes, Some(file), end), files, start))
    }

    fn new(queue: Queue<Files>, files: Files, start: u64) -> Self {
        let reader = Mutex::new((Reader::new(files.clone(), start), Extent::default()));
        Self { files, queue: queue.into(), reader, has_grown: Condvar::new() }
    }

    /// The offset after the last byte.
    pub(super) fn end(&self) -> u64 {
        self.queue.lock().end()
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// The disk or the spool is full.
    pub(super) fn write(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let file_bytes = if self.files.are_named() { NAMED_FILE_BYTES } else { UNNAMED_FILE_BYTES };
        let mut queue = self.queue.lock();
        anyhow::ensure!(
            queue.sizes().len() as u64 <= SPOOL_BYTES_MAX / file_bytes,
            "the import is 64 GiB behind: the source writes faster than it can follow"
        );
        for bytes in bytes.chunks(RECORD_BYTES_MAX) {
            if let Some((full, _)) = queue.last().filter(|(_, size)| *size >= file_bytes) {
                self.files.sync(full).map_err(|error| self.files.explain(error))?;
                queue.close_segment();
            }
            let head = [bytes.len() as u32, crc32c::crc32c(bytes)].map(u32::to_le_bytes);
            let record = [head.as_flattened(), bytes].concat();
            queue.append(bytes.len(), |files, file, size| {
                file.write_all_at(&record, size).map_err(|error| files.explain(error))?;
                Ok(size + record.len() as u64)
            })?;
        }
        self.has_grown.notify_one();
        Ok(())
    }

    /// Takes the next bytes into `buffer`, which must have room for a record. Returns 0 if none come within `wait`.
    ///
    /// # Errors
    /// The disk fails, or a file is [damaged](is_damage).
    pub(super) fn read(&self, buffer: &mut [u8], wait: Duration) -> io::Result<usize> {
        let (reader, synced) = &mut *self.reader.lock();
        if !self.files.are_named() {
            self.free(reader.offset())?;
        }
        if reader.offset() >= synced.end || !self.files.are_named() {
            let mut queue = self.queue.lock();
            self.has_grown.wait_while_for(&mut queue, |queue| queue.end() == reader.offset(), wait);
            let extent = queue.extent();
            let last = queue.last().map(|(file, _)| Arc::clone(file));
            // The writer must not wait for the sync.
            drop(queue);
            if let Some(last) = last.filter(|_| reader.offset() < extent.end) {
                self.files.sync(&last)?;
            }
            *synced = extent;
        }
        let mut filled = 0;
        while reader.offset() < synced.end && buffer.len() - filled >= RECORD_BYTES_MAX {
            let bytes = reader.read(synced)?;
            buffer[filled..][..bytes.len()].copy_from_slice(&bytes);
            filled += bytes.len();
        }
        Ok(filled)
    }

    /// Removes the files that end before `offset`.
    pub(super) fn free(&self, offset: u64) -> io::Result<()> {
        self.queue.lock().trim(offset, None)
    }
}

impl Files {
    fn are_named(&self) -> bool {
        matches!(self, Self::Named(_))
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        if self.are_named() { file.sync_data() } else { Ok(()) }
    }

    fn explain(&self, error: io::Error) -> anyhow::Error {
        match self {
            Self::Named(dir) => {
                anyhow::Error::new(error).context(format!("cannot write to {}", dir.display()))
            }
            Self::Unnamed(_) => no_room(&error),
        }
    }
}

impl Storage for Files {
    type File = Arc<File>;
    type Records = BufReader<Arc<File>>;
    type WriteError = anyhow::Error;

    fn create_segment(&self, start: u64) -> anyhow::Result<Arc<File>> {
        match self {
            Self::Named(dir) => create_file(dir, start).map(Arc::new).map_err(|error| self.explain(error)),
            Self::Unnamed(files) => {
                let file = Arc::new(spool_file()?);
                files.lock().insert(start, Arc::clone(&file));
                Ok(file)
            }
        }
    }

    fn open_segment(&self, start: u64) -> io::Result<Self::Records> {
        Ok(BufReader::new(match self {
            Self::Named(dir) => File::open(path(dir, start))?.into(),
            // The only reader takes the file, which disappears when that reader goes on to the next.
            Self::Unnamed(files) => files.lock().remove(&start).ok_or(ErrorKind::NotFound)?,
        }))
    }

    fn remove_segment(&self, start: u64) -> io::Result<()> {
        if let Self::Named(dir) = self { fs::remove_file(path(dir, start)) } else { Ok(()) }
    }

    fn read_record(records: &mut Self::Records) -> io::Result<Vec<u8>> {
        let mut head = [[0; 4]; 2];
        records.read_exact(head.as_flattened_mut())?;
        let [len, checksum] = head.map(u32::from_le_bytes);
        // A power loss may leave zeros, which would pass for an empty record.
        if len == 0 || len as usize > RECORD_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        let mut bytes = vec![0; len as usize];
        records.read_exact(&mut bytes)?;
        if crc32c::crc32c(&bytes) == checksum { Ok(bytes) } else { Err(ErrorKind::InvalidData.into()) }
    }
}

/// Whether an error says that the files do not hold what was written.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData | ErrorKind::NotFound)
}

fn create_file(dir: &Path, offset: u64) -> io::Result<File> {
    let file = ringfort_engine::files::private().read(true).create_new(true).open(path(dir, offset))?;
    File::open(dir)?.sync_all().map(|()| file)
}

fn path(dir: &Path, offset: u64) -> PathBuf {
    dir.join(format!("{offset:020}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_in_order_and_read_files_are_freed() {
        let (spool, mut read) = (Spool::default(), Vec::new());
        for round in 0..3 {
            (0..5).for_each(|n| spool.write(&[5 * round + n; 3]).unwrap());
            let mut buffer = vec![0; RECORD_BYTES_MAX];
            while let len @ 1.. = spool.read(&mut buffer, Duration::ZERO).unwrap() {
                read.extend_from_slice(&buffer[..len]);
            }
            assert_eq!(spool.queue.lock().sizes().len(), 1);
            assert!(matches!(&spool.files, Files::Unnamed(files) if files.lock().is_empty()));
        }
        assert_eq!(read, (0..15).flat_map(|n| [n; 3]).collect::<Vec<u8>>());
    }

    fn rest(spool: &Spool) -> io::Result<String> {
        let mut buffer = vec![0; 2 * RECORD_BYTES_MAX];
        let len = spool.read(&mut buffer, Duration::ZERO)?;
        Ok(String::from_utf8_lossy(&buffer[..len]).into_owned())
    }

    #[test]
    fn a_reopened_spool_goes_on_behind_a_torn_record_and_notices_damage() {
        let folder = ringfort_testing::TempFolder::new();
        let dir = folder.0.as_path();
        let spool = Spool::create(dir, 100).unwrap();
        b"abcdefghijklmnopqr".chunks(3).for_each(|bytes| spool.write(bytes).unwrap());
        assert_eq!(rest(&spool).unwrap(), "abcdefghijklmnopqr");
        spool.free(110).unwrap();
        let damage = |start| File::options().write(true).open(path(dir, start))?.write_all_at(&[0; 9], 20);
        damage(112).unwrap();
        assert!([105, 116].iter().all(|start| Spool::open(dir, *start).is_err()));
        let spool = Spool::open(dir, 110).unwrap();
        spool.write(b"PQ").unwrap();
        assert_eq!((spool.end(), &rest(&spool).unwrap()[..]), (117, "klmnoPQ"));
        damage(106).unwrap();
        assert!(is_damage(&rest(&Spool::open(dir, 110).unwrap()).unwrap_err()));
    }
}
