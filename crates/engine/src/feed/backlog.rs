//! Keeps the end of a feed's stream on disk, for readers that are behind and for the feed's next process.
//!
//! A *segment* is named after the offset of its first byte, and has whole batches. A batch is a row of records, of which
//! the last has the checkpoint:
//!
//! | size | field of a record, little-endian |
//! | --- | --- |
//! | 4, 4 | length of the stream's bytes; length of the checkpoint, or 0 |
//! | 4, 4 | CRC-32C of those two parts; CRC-32C of the three numbers before |
//! | .. | the stream's bytes, and the checkpoint |
//!
//! A batch that is cut short was never synced, so no reader has seen it. A wrong checksum may be in a batch that a reader
//! has, whose offsets must not get other bytes, so it ends the stream.

use std::collections::BTreeMap;
use std::io;

use super::{Batch, Checkpoint};
use crate::log::{Disk, DiskFile};

const HEADER_BYTES: u64 = 16;
/// Most bytes of the stream in a record. A reader keeps one record in memory.
const RECORD_BYTES_MAX: usize = 256 << 10;
/// Size at which a segment takes no further batch. A start reads the last one, and a new reader searches one.
const SEGMENT_BYTES: u64 = 16 << 20;

/// The writing side of a backlog.
#[derive(Debug)]
pub struct Backlog<D: Disk> {
    disk: D,
    bytes_max: u64,
    /// The size of each segment, by its first offset.
    segments: BTreeMap<u64, u64>,
    /// The last segment, if it takes further batches.
    file: Option<D::File>,
    /// The offset after the last batch.
    end: u64,
}

/// Where an earlier process has left off.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The checkpoint of the last whole batch.
    pub checkpoint: Checkpoint,
    /// The offset after that batch.
    pub offset: u64,
    /// Whether readers may have had more.
    pub is_damaged: bool,
}

/// The durable part of a stream at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extent {
    /// The first offset of each segment.
    starts: Vec<u64>,
    /// The offset after the last batch.
    pub end: u64,
}

/// The place of one reader in a backlog.
#[derive(Debug)]
pub struct BacklogReader<D: Disk> {
    disk: D,
    offset: u64,
    segment: Option<OpenSegment<D::File>>,
}

#[derive(Debug)]
struct OpenSegment<F> {
    file: F,
    start: u64,
    /// Where the next record begins, in the file and in the stream.
    file_offset: u64,
    offset: u64,
}

impl<D: Disk> Backlog<D> {
    /// Opens a backlog that may take about `bytes_max` on the disk.
    ///
    /// # Errors
    /// The disk fails.
    pub fn open(disk: D, bytes_max: u64) -> io::Result<(Self, Recovered)> {
        let mut segments = BTreeMap::new();
        for start in disk.list()?.iter().filter_map(|name| start_of(name)) {
            segments.insert(start, disk.open(&name_of(start))?.bytes()?);
        }
        let mut recovered = Recovered::default();
        let mut has_batch = false;
        let mut empty = Vec::new();
        while !has_batch && let Some((start, _)) = segments.pop_last() {
            let mut segment = OpenSegment::open(&disk, start)?;
            has_batch = segment.recover(&mut recovered)?;
            if has_batch {
                // A process that was killed may have left its last batch in the page cache.
                segment.file.sync()?;
                segments.insert(start, segment.file.bytes()?);
            } else {
                empty.push(start);
            }
        }
        // After damage the intact segments go first, so that no later start takes them for the whole stream.
        if recovered.is_damaged {
            for start in std::mem::take(&mut segments).into_keys() {
                disk.remove(&name_of(start))?;
                disk.sync_folder()?;
            }
        }
        empty.into_iter().try_for_each(|start| disk.remove(&name_of(start)))?;
        disk.sync_folder()?;
        Ok((Self { disk, bytes_max, segments, file: None, end: recovered.offset }, recovered))
    }

    /// What readers may get.
    pub fn extent(&self) -> Extent {
        Extent { starts: self.segments.keys().copied().collect(), end: self.end }
    }

    /// Appends a batch and syncs it, and removes the segments that are too old.
    ///
    /// # Errors
    /// The disk fails or is full. The caller must try the very same batch again, since it may be on the disk after all.
    pub fn append(&mut self, batch: &Batch) -> io::Result<()> {
        if let Err(error) = self.write(batch) {
            // A shorter backlog is better than a stream that stands still.
            if error.kind() == io::ErrorKind::StorageFull {
                self.remove_oldest();
            }
            return Err(error);
        }
        self.end += batch.bytes.len() as u64;
        while let Some(second) = self.segments.keys().nth(1)
            && (*second <= batch.checkpoint.first_offset
                || self.segments.values().sum::<u64>() > self.bytes_max)
            && self.remove_oldest()
        {}
        Ok(())
    }

    /// After a failure the next call starts a segment, because a second sync of the same file would prove nothing.
    fn write(&mut self, batch: &Batch) -> io::Result<()> {
        let (file, start, mut bytes) = match (self.file.take(), self.segments.last_key_value()) {
            (Some(file), Some((&start, &bytes))) if start >= batch.checkpoint.first_offset => {
                (file, start, bytes)
            }
            _ => (self.disk.create(&name_of(self.end))?, self.end, 0),
        };
        let mut pieces = batch.bytes.chunks(RECORD_BYTES_MAX).peekable();
        while let Some(piece) = pieces.next() {
            let record = encode_record(piece, pieces.peek().is_none().then_some(&batch.checkpoint));
            file.write_at(bytes, &record)?;
            bytes += record.len() as u64;
        }
        file.sync()?;
        if start == self.end {
            self.disk.sync_folder()?;
        }
        self.segments.insert(start, bytes);
        self.file = (bytes < SEGMENT_BYTES.min(self.bytes_max / 8)).then_some(file);
        Ok(())
    }

    /// Returns whether a segment was removed. The last one stays, for its checkpoint.
    fn remove_oldest(&mut self) -> bool {
        let Some(&start) = self.segments.keys().next().filter(|_| self.segments.len() > 1) else {
            return false;
        };
        let failure = self.disk.remove(&name_of(start)).err();
        failure.is_none_or(|error| error.kind() == io::ErrorKind::NotFound)
            && self.segments.remove(&start).is_some()
    }
}

impl Extent {
    /// The lowest offset from which a reader can continue.
    pub fn start(&self) -> u64 {
        self.starts.first().copied().unwrap_or(self.end)
    }
}

impl<D: Disk> BacklogReader<D> {
    /// Starts after the first `offset` bytes of the stream.
    pub fn new(disk: D, offset: u64) -> Self {
        Self { disk, offset, segment: None }
    }

    /// The offset after the bytes that were read.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next bytes, which are empty at the end of `extent`.
    ///
    /// # Errors
    /// `NotFound` if the bytes were removed, `InvalidData` or `UnexpectedEof` if they are damaged, or the disk fails.
    pub fn read(&mut self, extent: &Extent) -> io::Result<Vec<u8>> {
        if self.offset >= extent.end {
            return Ok(Vec::new());
        }
        let &start =
            extent.starts.iter().rfind(|start| **start <= self.offset).ok_or(io::ErrorKind::NotFound)?;
        let open = self.segment.take().filter(|segment| segment.start == start);
        let segment = self.segment.insert(open.map_or_else(|| OpenSegment::open(&self.disk, start), Ok)?);
        loop {
            let (mut bytes, _) = segment.next_record()?;
            if segment.offset > self.offset {
                bytes.drain(..bytes.len() - (segment.offset - self.offset) as usize);
                self.offset = segment.offset;
                return Ok(bytes);
            }
        }
    }
}

impl<F: DiskFile> OpenSegment<F> {
    fn open(disk: &impl Disk<File = F>, start: u64) -> io::Result<Self> {
        Ok(Self { file: disk.open(&name_of(start))?, start, file_offset: 0, offset: start })
    }

    /// Finds the last whole batch. Returns whether there is one.
    fn recover(&mut self, recovered: &mut Recovered) -> io::Result<bool> {
        let mut last = None;
        let error = loop {
            match self.next_record() {
                Ok((_, checkpoint)) if checkpoint.is_empty() => {}
                Ok((_, checkpoint)) => last = Some((checkpoint, self.offset)),
                Err(error) => break error,
            }
        };
        match error.kind() {
            io::ErrorKind::UnexpectedEof => {}
            io::ErrorKind::InvalidData => recovered.is_damaged = true,
            _ => return Err(error),
        }
        let Some((checkpoint, offset)) = last else { return Ok(false) };
        recovered.offset = offset;
        match Checkpoint::decode(&checkpoint) {
            Ok(checkpoint) => recovered.checkpoint = checkpoint,
            Err(_) => recovered.is_damaged = true,
        }
        Ok(true)
    }

    /// Returns the stream's bytes and the checkpoint of the next record.
    fn next_record(&mut self) -> io::Result<(Vec<u8>, Vec<u8>)> {
        let mut header = [[0; 4]; 4];
        self.file.read_at(self.file_offset, header.as_flattened_mut())?;
        let [stream_bytes, checkpoint_bytes, body_sum, header_sum] = header.map(u32::from_le_bytes);
        verify(header[..3].as_flattened(), header_sum)?;
        let body_bytes = u64::from(stream_bytes) + u64::from(checkpoint_bytes);
        if body_bytes > 2 * RECORD_BYTES_MAX as u64 && body_bytes > self.file.bytes()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut body = vec![0; body_bytes as usize];
        self.file.read_at(self.file_offset + HEADER_BYTES, &mut body)?;
        verify(&body, body_sum)?;
        self.file_offset += HEADER_BYTES + body_bytes;
        self.offset += u64::from(stream_bytes);
        let checkpoint = body.split_off(stream_bytes as usize);
        Ok((body, checkpoint))
    }
}

fn encode_record(stream: &[u8], checkpoint: Option<&Checkpoint>) -> Vec<u8> {
    let mut record = [&[0; HEADER_BYTES as usize][..], stream].concat();
    checkpoint.into_iter().for_each(|checkpoint| checkpoint.encode(&mut record));
    let (header, body) = record.split_at_mut(HEADER_BYTES as usize);
    let (numbers, sum) = header.split_at_mut(12);
    let fields = [stream.len() as u32, (body.len() - stream.len()) as u32, crc32c::crc32c(body)];
    numbers.copy_from_slice(fields.map(u32::to_le_bytes).as_flattened());
    sum.copy_from_slice(&crc32c::crc32c(numbers).to_le_bytes());
    record
}

fn verify(bytes: &[u8], sum: u32) -> io::Result<()> {
    if crc32c::crc32c(bytes) == sum { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
}

fn name_of(start: u64) -> String {
    format!("backlog-{start:019}")
}

fn start_of(name: &str) -> Option<u64> {
    let start = u64::try_from(name.strip_prefix("backlog-")?.parse::<i64>().ok()?).ok()?;
    (name_of(start) == name).then_some(start)
}
