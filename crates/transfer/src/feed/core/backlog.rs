//! Keeps the end of a feed's stream on disk, for readers that are behind and for the feed's next process.
//!
//! Each [segment](crate::segments) has whole batches. A batch is a row of records, of which the last has the checkpoint:
//!
//! | size | field of a record, little-endian |
//! | --- | --- |
//! | 4, 4 | length of the stream's bytes; length of the checkpoint, or 0 |
//! | 4, 4 | CRC-32C of those two parts; CRC-32C of the three numbers before |
//! | .. | the stream's bytes, and the checkpoint |
//!
//! A batch that is cut short was never synced, so no reader has seen it. A wrong checksum may be in a batch that a reader
//! has, whose offsets must not get other bytes, so it ends the stream.

use std::io;
use std::sync::Arc;

use ringfort_disk::{Disk, DiskFile};
use ringfort_ordered::OrderedMap;

use super::{Batch, Checkpoint};
use crate::segments::{Extent, Queue, Reader, Storage};

const HEADER_BYTES: u64 = 16;
/// Most bytes of the stream in a record. A reader keeps one record in memory.
const RECORD_BYTES_MAX: usize = 256 << 10;
/// Size at which a segment takes no further batch. A start reads the last one, and a new reader searches one.
const SEGMENT_BYTES: u64 = 16 << 20;

/// The writing side of a backlog.
pub struct Backlog {
    queue: Queue<Arc<dyn Disk>>,
    bytes_max: u64,
}

/// Reads the stream from the files of a [`Backlog`].
pub type BacklogReader = Reader<Arc<dyn Disk>>;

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

/// A segment that is being read.
#[derive(Debug)]
pub struct OpenSegment {
    file: Arc<dyn DiskFile>,
    /// Where the next record begins, in the file and in the stream.
    file_offset: u64,
    offset: u64,
}

impl Backlog {
    /// Opens a backlog that may take about `bytes_max` on the disk.
    ///
    /// # Errors
    /// The disk fails.
    pub fn open(disk: Arc<dyn Disk>, bytes_max: u64) -> io::Result<(Self, Recovered)> {
        let mut segments = OrderedMap::new();
        for start in disk.list()?.iter().filter_map(|name| start_of(name)) {
            segments.insert(start, disk.open(&name_of(start))?.bytes()?);
        }
        let mut recovered = Recovered::default();
        let mut has_batch = false;
        let mut empty = Vec::new();
        while !has_batch && let Some((start, _)) = segments.pop_last() {
            let mut segment = disk.open_segment(start)?;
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
        Ok((Self { queue: Queue::new(disk, segments, None, recovered.offset), bytes_max }, recovered))
    }

    /// What readers may get.
    pub fn extent(&self) -> Extent {
        self.queue.extent()
    }

    /// Appends a batch and syncs it, and removes the segments that are too old.
    ///
    /// # Errors
    /// The disk fails or is full. The caller must try the very same batch again, since it may be on the disk after all.
    pub fn append(&mut self, batch: &Batch) -> io::Result<()> {
        let first_offset = batch.checkpoint.first_offset;
        if self.queue.sizes().last_key_value().is_some_and(|(start, size)| {
            *start < first_offset || *size >= SEGMENT_BYTES.min(self.bytes_max / 8)
        }) {
            self.queue.close_segment();
        }
        if let Err(error) =
            self.queue.append(batch.bytes.len(), |disk, file, size| write(&**disk, &**file, size, batch))
        {
            // A second sync of the same file would prove nothing.
            self.queue.close_segment();
            // A shorter backlog is better than a stream that stands still.
            if error.kind() == io::ErrorKind::StorageFull
                && let Some(&second) = self.queue.sizes().keys().nth(1)
            {
                drop(self.queue.trim(second, None));
            }
            return Err(error);
        }
        // After a failure, the next batch tries again.
        drop(self.queue.trim(first_offset, Some(self.bytes_max)));
        Ok(())
    }
}

impl Storage for Arc<dyn Disk> {
    type File = Arc<dyn DiskFile>;
    type Records = OpenSegment;
    type WriteError = io::Error;

    fn create_segment(&self, start: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.create(&name_of(start))
    }

    fn open_segment(&self, start: u64) -> io::Result<Self::Records> {
        Ok(OpenSegment { file: self.open(&name_of(start))?, file_offset: 0, offset: start })
    }

    fn remove_segment(&self, start: u64) -> io::Result<()> {
        match self.remove(&name_of(start)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }

    fn read_record(records: &mut Self::Records) -> io::Result<Vec<u8>> {
        records.next_record().map(|(bytes, _)| bytes)
    }
}

impl OpenSegment {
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

/// Adds a batch durably to a file of `size` bytes, and returns the new size.
fn write(disk: &dyn Disk, file: &dyn DiskFile, size: u64, batch: &Batch) -> io::Result<u64> {
    let mut end = size;
    let mut pieces = batch.bytes.chunks(RECORD_BYTES_MAX).peekable();
    while let Some(piece) = pieces.next() {
        let record = encode_record(piece, pieces.peek().is_none().then_some(&batch.checkpoint));
        file.write_at(end, &record)?;
        end += record.len() as u64;
    }
    file.sync()?;
    if size == 0 {
        disk.sync_folder()?;
    }
    Ok(end)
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
