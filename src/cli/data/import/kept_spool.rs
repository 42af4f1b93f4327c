//! The spool of `--state`: a stream in named files, which outlast the process.
//!
//! Each file is named by the offset of its first byte, and has records of a length (4 bytes), a CRC-32C (4) and the bytes.
//!
//! # Invariants
//! - Bytes are synced before they are read. So the rest of a transaction that is partly applied is never lost.
//! - Only the last file can end in a torn record.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{Condvar, Mutex};

use super::spool::TOO_FAR_BEHIND;

/// Bytes from which a file takes no more. A restart reads up to two files in vain.
const FILE_BYTES: u64 = if cfg!(test) { 20 } else { 16 << 20 };
/// Most files of one spool, which makes 64 GiB.
const FILES_MAX: usize = 4096;
const RECORD_BYTES_MAX: usize = 64 << 10;
const HEAD_BYTES: usize = 8;

/// A queue of bytes between one writing and one reading thread.
pub(super) struct KeptSpool {
    dir: PathBuf,
    tail: Mutex<Tail>,
    cursor: Mutex<Cursor>,
    has_grown: Condvar,
}

struct Tail {
    /// The first offset of each file.
    starts: VecDeque<u64>,
    file: Arc<File>,
    file_bytes: u64,
    end: u64,
}

struct Cursor {
    file: BufReader<File>,
    /// The offset of the next record.
    offset: u64,
    /// Bytes before this offset are passed over.
    start: u64,
    synced: u64,
}

impl KeptSpool {
    /// Creates an empty spool whose stream begins at `offset`.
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
        let mut starts: Vec<u64> = Vec::new();
        for entry in fs::read_dir(dir)? {
            starts.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
        }
        starts.sort_unstable();
        let first = *starts.iter().rfind(|offset| **offset <= start).ok_or_else(lacks)?;
        let mut end = starts.last().copied().unwrap_or(first);
        let file = File::options().read(true).write(true).open(path(dir, end))?;
        let (mut records, mut buffer) = (BufReader::new(&file), vec![0; RECORD_BYTES_MAX]);
        let mut file_bytes = 0;
        loop {
            let len = match read_record(&mut records, &mut buffer) {
                Err(error) if is_damage(&error) => break,
                len => len?,
            };
            end += len as u64;
            file_bytes += (HEAD_BYTES + len) as u64;
        }
        if end < start {
            return Err(lacks());
        }
        file.set_len(file_bytes)?;
        let cursor =
            Cursor { file: BufReader::new(File::open(path(dir, first))?), offset: first, start, synced: 0 };
        let tail = Tail { starts: starts.into(), file: Arc::new(file), file_bytes, end };
        Ok(Self { dir: dir.to_owned(), tail: tail.into(), cursor: cursor.into(), has_grown: Condvar::new() })
    }

    /// The offset after the last byte.
    pub(super) fn end(&self) -> u64 {
        self.tail.lock().end
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// The disk or the spool is full.
    pub(super) fn write(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut tail = self.tail.lock();
        anyhow::ensure!(tail.starts.len() <= FILES_MAX, TOO_FAR_BEHIND);
        let written = bytes.chunks(RECORD_BYTES_MAX).try_for_each(|record| tail.append(&self.dir, record));
        self.has_grown.notify_one();
        written.with_context(|| format!("cannot write to {}", self.dir.display()))
    }

    /// Takes the next bytes into `buffer`, which must have room for a record. Returns 0 if none come within `wait`.
    ///
    /// # Errors
    /// The disk fails, or a file is [damaged](is_damage).
    pub(super) fn read(&self, buffer: &mut [u8], wait: Duration) -> io::Result<usize> {
        let (mut cursor, mut tail) = (self.cursor.lock(), self.tail.lock());
        self.has_grown.wait_while_for(&mut tail, |tail| tail.end == cursor.offset, wait);
        let (last_file, end) = (Arc::clone(&tail.file), tail.end);
        // The writer must not wait for the sync.
        drop(tail);
        if cursor.synced <= cursor.offset && cursor.offset < end {
            last_file.sync_data()?;
            cursor.synced = end;
        }
        let mut filled = 0;
        while cursor.offset < cursor.synced && buffer.len() - filled >= RECORD_BYTES_MAX {
            if cursor.file.fill_buf()?.is_empty() {
                cursor.file = BufReader::new(File::open(path(&self.dir, cursor.offset))?);
            }
            let len = read_record(&mut cursor.file, &mut buffer[filled..])?;
            let passed = cursor.start.saturating_sub(cursor.offset).min(len as u64) as usize;
            buffer.copy_within(filled + passed..filled + len, filled);
            filled += len - passed;
            cursor.offset += len as u64;
        }
        Ok(filled)
    }

    /// Removes the files that end before `offset`.
    pub(super) fn free(&self, offset: u64) -> io::Result<()> {
        let starts = &mut self.tail.lock().starts;
        while starts.get(1).is_some_and(|next| *next <= offset) {
            fs::remove_file(path(&self.dir, starts[0]))?;
            starts.pop_front();
        }
        Ok(())
    }
}

impl Tail {
    fn append(&mut self, dir: &Path, bytes: &[u8]) -> io::Result<()> {
        if self.file_bytes >= FILE_BYTES {
            self.file.sync_data()?;
            self.file = Arc::new(create_file(dir, self.end)?);
            self.file_bytes = 0;
            self.starts.push_back(self.end);
        }
        let head = [bytes.len() as u32, crc32c::crc32c(bytes)].map(u32::to_le_bytes);
        self.file.write_all_at(&[head.as_flattened(), bytes].concat(), self.file_bytes)?;
        self.file_bytes += (HEAD_BYTES + bytes.len()) as u64;
        self.end += bytes.len() as u64;
        Ok(())
    }
}

/// Whether an error says that the files do not hold what was written.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData | ErrorKind::NotFound)
}

fn read_record(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut head = [[0; 4]; 2];
    file.read_exact(head.as_flattened_mut())?;
    let [len, checksum] = head.map(u32::from_le_bytes);
    // A power loss may leave zeros, which would pass for an empty record.
    let bytes = buffer.get_mut(..len as usize).filter(|_| len != 0).ok_or(ErrorKind::InvalidData)?;
    file.read_exact(bytes)?;
    if crc32c::crc32c(bytes) == checksum { Ok(bytes.len()) } else { Err(ErrorKind::InvalidData.into()) }
}

fn create_file(dir: &Path, offset: u64) -> io::Result<File> {
    let file = File::create_new(path(dir, offset))?;
    File::open(dir)?.sync_all().map(|()| file)
}

fn path(dir: &Path, offset: u64) -> PathBuf {
    dir.join(format!("{offset:020}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rest(spool: &KeptSpool) -> io::Result<String> {
        let mut buffer = vec![0; 2 * RECORD_BYTES_MAX];
        let len = spool.read(&mut buffer, Duration::ZERO)?;
        Ok(String::from_utf8_lossy(&buffer[..len]).into_owned())
    }

    #[test]
    fn a_reopened_spool_goes_on_behind_a_torn_record_and_notices_damage() {
        let folder = ringfort_testing::TempFolder::new();
        let dir = folder.0.as_path();
        let spool = KeptSpool::create(dir, 100).unwrap();
        b"abcdefghijklmnopqr".chunks(3).for_each(|bytes| spool.write(bytes).unwrap());
        assert_eq!(rest(&spool).unwrap(), "abcdefghijklmnopqr");
        spool.free(110).unwrap();
        let damage = |start| File::options().write(true).open(path(dir, start))?.write_all_at(&[0; 9], 20);
        damage(112).unwrap();
        assert!([105, 116].iter().all(|start| KeptSpool::open(dir, *start).is_err()));
        let spool = KeptSpool::open(dir, 110).unwrap();
        spool.write(b"PQ").unwrap();
        assert_eq!((spool.end(), &rest(&spool).unwrap()[..]), (117, "klmnoPQ"));
        damage(106).unwrap();
        assert!(is_damage(&rest(&KeptSpool::open(dir, 110).unwrap()).unwrap_err()));
    }
}
