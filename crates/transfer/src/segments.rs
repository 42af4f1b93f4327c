//! A queue of bytes on disk, for the backlog of a feed and the spool of an import.
//!
//! The stream is divided into *segments*: files of records, each known by the offset of its first byte in the stream. Bytes
//! are appended to the last segment, and space is freed by removing the first. A [`Reader`] shares only an [`Extent`] with
//! the [`Queue`], so a writer never waits while old bytes come from the disk.

use ringfort_ordered::OrderedMap;
use std::io;

/// Where the segments are, and the format of their records. All methods fail if the disk does.
pub trait Storage {
    /// A segment that is open for writing.
    type File;
    /// A segment that is open for reading, with the position of its next record.
    type Records;
    /// Why a segment cannot be created or written.
    type WriteError;

    /// Creates the empty segment that begins at the offset `start`.
    fn create_segment(&self, start: u64) -> Result<Self::File, Self::WriteError>;
    /// Opens a segment at its first record.
    fn open_segment(&self, start: u64) -> io::Result<Self::Records>;
    /// Removes a segment. A reader that has opened it can go on.
    fn remove_segment(&self, start: u64) -> io::Result<()>;
    /// Returns the stream's bytes in the next record.
    fn read_record(records: &mut Self::Records) -> io::Result<Vec<u8>>;
}

/// The writing side of a queue.
pub struct Queue<S: Storage> {
    storage: S,
    /// The size of each segment's file, by its first offset.
    sizes: OrderedMap<u64, u64>,
    /// The last segment, if it takes further records.
    file: Option<S::File>,
    end: u64,
}

/// The part of a stream that a queue has at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extent {
    /// The first offset of each segment.
    starts: Vec<u64>,
    /// The offset after the last byte.
    pub end: u64,
}

/// The place of one reader in a queue.
pub struct Reader<S: Storage> {
    storage: S,
    offset: u64,
    /// The segment whose next record begins at `offset`, with its first offset.
    segment: Option<(u64, S::Records)>,
}

impl<S: Storage> Queue<S> {
    /// Continues the segments with these [sizes](Self::sizes) at the offset `end`: in `file`, or else in a new segment.
    pub(crate) fn new(storage: S, sizes: OrderedMap<u64, u64>, file: Option<S::File>, end: u64) -> Self {
        Self { storage, sizes, file, end }
    }

    /// The size of each segment's file, by its first offset.
    pub(crate) fn sizes(&self) -> &OrderedMap<u64, u64> {
        &self.sizes
    }

    /// The last segment and its size, unless it is closed.
    pub fn last(&self) -> Option<(&S::File, u64)> {
        self.file.as_ref().zip(self.sizes.values().next_back().copied())
    }

    /// The offset after the last byte.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// What a reader can get now.
    pub(crate) fn extent(&self) -> Extent {
        Extent { starts: self.sizes.keys().copied().collect(), end: self.end }
    }

    /// Appends `len` bytes of the stream. `write` gets a file and its size, adds the records, and returns the new size.
    ///
    /// # Errors
    /// A segment cannot be created, or `write` fails. The extent then stays as it was.
    pub fn append(
        &mut self,
        len: usize,
        write: impl FnOnce(&S, &S::File, u64) -> Result<u64, S::WriteError>,
    ) -> Result<(), S::WriteError> {
        if let Some((file, size)) = self.file.as_ref().zip(self.sizes.values_mut().next_back()) {
            *size = write(&self.storage, file, *size)?;
        } else {
            let file = self.storage.create_segment(self.end)?;
            self.sizes.insert(self.end, write(&self.storage, &file, 0)?);
            self.file = Some(file);
        }
        self.end += len as u64;
        Ok(())
    }

    /// Makes the next bytes start a segment.
    pub(crate) fn close_segment(&mut self) {
        self.file = None;
    }

    /// Removes the oldest segments while they end before `offset`, or all together exceed `bytes_max`. The last one stays.
    ///
    /// # Errors
    /// The disk fails.
    pub fn trim(&mut self, offset: u64, bytes_max: Option<u64>) -> io::Result<()> {
        while let Some((&first, &second)) = self.sizes.keys().zip(self.sizes.keys().skip(1)).next()
            && (second <= offset || bytes_max.is_some_and(|max| self.sizes.values().sum::<u64>() > max))
        {
            self.storage.remove_segment(first)?;
            self.sizes.remove(&first);
        }
        Ok(())
    }
}

impl Extent {
    /// The lowest offset from which a reader can continue.
    pub fn start(&self) -> u64 {
        self.starts.first().copied().unwrap_or(self.end)
    }
}

impl<S: Storage> Reader<S> {
    /// Starts after the first `offset` bytes of the stream.
    pub fn new(storage: S, offset: u64) -> Self {
        Self { storage, offset, segment: None }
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
        let begun = extent.starts.partition_point(|start| *start <= self.offset);
        let &start = extent.starts[..begun].last().ok_or(io::ErrorKind::NotFound)?;
        let (mut records, mut reached) = match self.segment.take() {
            Some((open, records)) if open == start => (records, self.offset),
            _ => (self.storage.open_segment(start)?, start),
        };
        loop {
            let mut bytes = S::read_record(&mut records)?;
            reached += bytes.len() as u64;
            if reached > self.offset {
                bytes.drain(..bytes.len() - (reached - self.offset) as usize);
                self.offset = reached;
                self.segment = Some((start, records));
                return Ok(bytes);
            }
        }
    }
}
