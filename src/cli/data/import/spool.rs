//! Keeps the part of a stream that is received but not applied yet, on disk.
//!
//! A primary drops a replica that is 256 MiB behind, so the stream must be read at full speed while the copy is loaded. The
//! spool is a queue of unnamed files, each of which is freed once it is read.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::cli::data::load::{no_room, spool_file};

/// Bytes from which a file takes no more.
const FILE_BYTES: u64 = if cfg!(test) { 8 } else { 256 << 20 };
/// Most files of one spool, which makes 64 GiB.
const FILES_MAX: usize = 256;
pub(super) const TOO_FAR_BEHIND: &str =
    "the import is 64 GiB behind: the source writes faster than it can follow";

/// A queue of bytes between one writing and one reading thread.
#[derive(Default)]
pub(super) struct Spool {
    parts: Mutex<VecDeque<Part>>,
    has_grown: Condvar,
}

#[derive(Clone)]
struct Part {
    file: Arc<File>,
    written: u64,
    read: u64,
}

impl Spool {
    /// Appends bytes.
    ///
    /// # Errors
    /// The disk or the spool is full.
    pub(super) fn write(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut parts = self.parts.lock();
        if parts.back().is_none_or(|last| last.written >= FILE_BYTES) {
            anyhow::ensure!(parts.len() < FILES_MAX, TOO_FAR_BEHIND);
            parts.push_back(Part { file: Arc::new(spool_file()?), written: 0, read: 0 });
        }
        if let Some(last) = parts.back_mut() {
            last.file.write_all_at(bytes, last.written).map_err(|error| no_room(&error))?;
            last.written += bytes.len() as u64;
        }
        self.has_grown.notify_one();
        Ok(())
    }

    /// Takes the next bytes into `buffer`, and returns their number. It is 0 if none come within `wait`.
    ///
    /// # Errors
    /// The disk fails.
    pub(super) fn read(&self, buffer: &mut [u8], wait: Duration) -> std::io::Result<usize> {
        let mut parts = self.parts.lock();
        parts.pop_front_if(|first| first.read == first.written && first.written >= FILE_BYTES);
        let is_empty =
            |parts: &mut VecDeque<Part>| parts.front().is_none_or(|first| first.read == first.written);
        self.has_grown.wait_while_for(&mut parts, is_empty, wait);
        let Some(first) = parts.front_mut() else { return Ok(0) };
        let (Part { file, read, .. }, len) =
            (first.clone(), (first.written - first.read).min(buffer.len() as u64));
        first.read += len;
        // The writer must not wait while old bytes come from the disk.
        drop(parts);
        file.read_exact_at(&mut buffer[..len as usize], read).map(|()| len as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_in_order_and_read_files_are_freed() {
        let (spool, mut read) = (Spool::default(), Vec::new());
        for round in 0..3 {
            (0..5).for_each(|n| spool.write(&[5 * round + n; 3]).unwrap());
            let mut buffer = [0; 4];
            while let len @ 1.. = spool.read(&mut buffer, Duration::ZERO).unwrap() {
                read.extend_from_slice(&buffer[..len]);
            }
            assert!(spool.parts.lock().len() <= 1);
        }
        assert_eq!(read, (0..15).flat_map(|n| [n; 3]).collect::<Vec<u8>>());
    }
}
