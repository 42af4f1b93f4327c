//! An RDB file that is being written, with the checksum that will end it.

use std::fs::File;
use std::io::{self, Write};

use ringfort_rdb::payload::Checksum;
use ringfort_rdb::write::file::END;

pub(crate) struct SummedFile {
    pub(crate) file: File,
    /// The bytes written so far.
    pub(crate) bytes: u64,
    checksum: Checksum,
    sync_bytes: Option<u64>,
}

impl SummedFile {
    /// The file is synced after every `sync_bytes`, if they are given.
    pub(crate) fn new(file: File, sync_bytes: Option<u64>) -> Self {
        Self { file, bytes: 0, checksum: Checksum::default(), sync_bytes }
    }

    /// Writes the end mark and the checksum.
    pub(crate) fn end(&mut self) -> io::Result<()> {
        self.write_all(&[END])?;
        self.write_all(&self.checksum.to_bytes())
    }
}

impl Write for SummedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.checksum.write(&bytes[..written]);
        self.bytes += written as u64;
        if self.sync_bytes.is_some_and(|interval| self.bytes % interval < written as u64) {
            self.file.sync_data()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
