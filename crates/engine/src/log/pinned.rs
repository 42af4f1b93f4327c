//! A group's state at one log index, kept readable for a backup while the log goes on.
//!
//! That state is the group's snapshot file and the entries from there up to the index. Neither file ever changes those
//! bytes, and a removed file stays readable through an open handle. So [`Pinned`] only keeps handles and locations. It
//! holds back no compaction, and keeps at most the disk space that was in use when it was made.
//!
//! It reads as one stream: the exact bytes of the snapshot file, then the records of the entries. The node checks
//! nothing, because [`PinnedDecoder`] verifies every checksum at the other end.

use std::sync::Arc;

use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;

use super::index::Location;
use super::names::segment_name;
use super::record::{self, RECORD_HEADER_BYTES, Record};
use super::snapshot::{Fault, Verifier};
use super::{Log, LogError, SnapshotReader, WRITE_BYTES_MAX};
use ringfort_disk::DiskFile;

/// The files and locations of a group's state at one index. Reading blocks on the disk.
#[derive(Debug)]
pub(crate) struct Pinned {
    snapshot_index: u64,
    snapshot_bytes: u64,
    first_segment: Option<u32>,
    /// A lock, because a file's handle need not be `Sync`.
    files: Mutex<Files>,
}

#[derive(Debug)]
struct Files {
    snapshot: Option<Arc<dyn DiskFile>>,
    segments: OrderedMap<u32, Arc<dyn DiskFile>>,
    places: Vec<Location>,
    /// The entry at which the last read ended, so that the next one need not count from the start.
    cursor: Cursor,
}

/// An entry, as its position in `places` and its offset among the bytes of the entries.
#[derive(Debug, Clone, Copy, Default)]
struct Cursor {
    position: usize,
    offset: u64,
}

impl Log {
    /// Pins `snapshot`, and the entries of `group` that follow it up to `index`. The caller must know that those entries
    /// are committed. Returns `None` if the snapshot is newer than `index`, or the log lacks an entry.
    pub(crate) fn pin(&self, group: u16, snapshot: Option<SnapshotReader>, index: u64) -> Option<Pinned> {
        let snapshot_index = snapshot.as_ref().map_or(0, |reader| reader.header().index);
        let mut places: Vec<Location> = Vec::new();
        if index.checked_sub(snapshot_index)? != 0 {
            let live = self.index.groups.get(group).filter(|live| index <= live.last())?;
            let first = (snapshot_index + 1).checked_sub(live.first)? as usize;
            places.extend(live.places.range(first..=(index - live.first) as usize));
        }
        let mut segments = OrderedMap::new();
        for run in places.chunk_by(|a, b| a.segment == b.segment) {
            segments.insert(run[0].segment, self.segments.get(&run[0].segment)?.file.clone());
        }
        let (snapshot, snapshot_bytes) = snapshot.map(SnapshotReader::into_file).unzip();
        Some(Pinned {
            snapshot_index,
            snapshot_bytes: snapshot_bytes.unwrap_or(0),
            first_segment: segments.keys().next().copied(),
            files: Mutex::new(Files { snapshot, segments, places, cursor: Cursor::default() }),
        })
    }
}

impl Pinned {
    /// Whether the snapshot's handle has a reserved descriptor.
    pub(crate) fn is_reserved(&self) -> bool {
        self.files.lock().snapshot.as_ref().is_some_and(|file| file.is_reserved())
    }

    /// The size of the snapshot file with which the stream starts; 0 if there is none.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Whether a file that has been removed still takes disk space for this. `snapshot_index` is that of the group's
    /// current snapshot.
    pub(crate) fn keeps_removed_files(&self, log: &Log, snapshot_index: u64) -> bool {
        self.snapshot_index != 0 && self.snapshot_index != snapshot_index
            || self.first_segment.is_some_and(|first| !log.segments.contains_key(&first))
    }

    /// Fills `out` with the bytes of the stream from `offset` on. Returns their number, which is less than the length of
    /// `out` only at the end.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) fn read(&self, offset: u64, out: &mut [u8]) -> Result<usize, LogError> {
        let mut files = self.files.lock();
        let len = self.snapshot_bytes.saturating_sub(offset).min(out.len() as u64) as usize;
        if let Some(file) = files.snapshot.as_ref().filter(|_| len != 0) {
            file.read_at(offset, &mut out[..len])
                .map_err(|error| LogError::io("read", "a snapshot", error))?;
        }
        Ok(len + files.read_entries(offset.saturating_sub(self.snapshot_bytes), &mut out[len..])?)
    }
}

impl Files {
    fn read_entries(&mut self, mut offset: u64, out: &mut [u8]) -> Result<usize, LogError> {
        if offset < self.cursor.offset {
            self.cursor = Cursor::default();
        }
        let mut filled = 0;
        while let Some(place) = self.places.get(self.cursor.position).filter(|_| filled < out.len()) {
            let end = self.cursor.offset + u64::from(place.bytes);
            if end <= offset {
                self.cursor = Cursor { position: self.cursor.position + 1, offset: end };
                continue;
            }
            let len = ((end - offset) as usize).min(out.len() - filled);
            let file = self.segments.get(&place.segment).ok_or(LogError::Failed)?;
            file.read_at(u64::from(place.offset) + (offset - self.cursor.offset), &mut out[filled..][..len])
                .map_err(|error| LogError::io("read", segment_name(place.segment), error))?;
            (filled, offset) = (filled + len, offset + len as u64);
        }
        Ok(filled)
    }
}

/// A part of a pinned state.
pub(crate) enum PinnedPart<'a> {
    /// The next bytes of the state in the snapshot. Their checksum may follow only later.
    State(&'a [u8]),
    /// The snapshot is complete and intact.
    SnapshotEnd,
    /// The next entry.
    Entry { index: u64, kind: u8, data: &'a [u8] },
}

/// Verifies the stream of a [`Pinned`], in pieces of any size, and divides it into its parts.
#[derive(Debug)]
pub(crate) struct PinnedDecoder {
    group: u16,
    verifier: Verifier,
    snapshot_bytes_left: u64,
    /// The index of the snapshot or entry that was decoded last.
    index: u64,
    /// The start of a record whose end has not arrived.
    rest: Vec<u8>,
}

/// Why a [`PinnedDecoder`] has stopped.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PinnedError<E> {
    #[error(transparent)]
    Snapshot(#[from] Fault),
    #[error("the end of the snapshot is missing")]
    NoEnd,
    #[error("the record of entry {0} is damaged")]
    Record(u64),
    /// The caller could not use a part.
    #[error("{0}")]
    Part(E),
}

impl PinnedDecoder {
    pub(crate) fn new(group: u16, snapshot_bytes: u64) -> Self {
        let verifier = Verifier::new(group);
        Self { group, verifier, snapshot_bytes_left: snapshot_bytes, index: 0, rest: Vec::new() }
    }

    /// The index of the stream's snapshot, once that is known.
    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        self.verifier.index()
    }

    /// The index that the stream has reached; `None` within a snapshot or a record.
    pub(crate) fn index(&self) -> Option<u64> {
        (self.snapshot_bytes_left == 0 && self.rest.is_empty()).then_some(self.index)
    }

    /// Decodes the next bytes, and passes their parts to `take`.
    ///
    /// # Errors
    /// The bytes are damaged, or `take` has failed.
    pub(crate) fn push<E>(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(PinnedPart<'_>) -> Result<(), E>,
    ) -> Result<(), PinnedError<E>> {
        let (snapshot, records) = bytes.split_at(self.snapshot_bytes_left.min(bytes.len() as u64) as usize);
        if !snapshot.is_empty() {
            let mut taken = Ok(());
            self.verifier.feed(snapshot, |state| {
                if taken.is_ok() {
                    taken = take(PinnedPart::State(state));
                }
            })?;
            taken.map_err(PinnedError::Part)?;
            self.snapshot_bytes_left -= snapshot.len() as u64;
            if self.snapshot_bytes_left == 0 {
                self.index = self.verifier.complete_index().ok_or(PinnedError::NoEnd)?;
                take(PinnedPart::SnapshotEnd).map_err(PinnedError::Part)?;
            }
        }
        self.rest.extend_from_slice(records);
        let mut rest = &self.rest[..];
        while let Some(&[_, _, _, _, length @ ..]) = rest.first_chunk::<8>() {
            let len = (u32::from_le_bytes(length) as usize).saturating_add(RECORD_HEADER_BYTES);
            if len > rest.len() && len <= WRITE_BYTES_MAX {
                break;
            }
            let next = self.index + 1;
            match record::decode(rest).map(|framed| (framed.group, framed.record)) {
                Ok((group, Record::Entry { index, kind, data, .. }))
                    if (group, index) == (self.group, next) =>
                {
                    take(PinnedPart::Entry { index, kind, data }).map_err(PinnedError::Part)?;
                }
                _ => return Err(PinnedError::Record(next)),
            }
            (self.index, rest) = (next, &rest[len..]);
        }
        let decoded = self.rest.len() - rest.len();
        self.rest.drain(..decoded);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{entry, maintain, open, put, sync};
    use super::super::{SnapshotFiles, SnapshotHeader, SnapshotPoint};
    use super::*;
    use bytes::Bytes;
    use ringfort_testing::MemDisk;
    use std::convert::Infallible;

    /// Gives group 1 a snapshot at `index` that holds `state`, and drops the entries up to there.
    fn compact(log: &mut Log, files: &mut SnapshotFiles, index: u64, state: &[u8]) {
        let header =
            SnapshotHeader { group: 1, feature_level: 1, incarnation: 0, index, term: 1, conf: Bytes::new() };
        let mut writer = files.create(header).unwrap();
        writer.chunk(state).unwrap();
        writer.finish().unwrap().run().unwrap();
        files.complete(1, index).unwrap();
        log.stage_mark(1, &SnapshotPoint { index, term: 1, conf: Bytes::new() }, true).unwrap();
        log.write().unwrap();
    }

    /// The state and the entries of a stream, joined.
    fn decode(
        pinned: &Pinned,
        stream: &[u8],
        piece_len: usize,
    ) -> Result<(Vec<u8>, Option<u64>), PinnedError<Infallible>> {
        let (mut decoder, mut all) = (PinnedDecoder::new(1, pinned.snapshot_bytes()), Vec::new());
        for piece in stream.chunks(piece_len) {
            decoder.push(piece, |part| {
                if let PinnedPart::State(data) | PinnedPart::Entry { data, .. } = part {
                    all.extend_from_slice(data);
                }
                Ok(())
            })?;
        }
        Ok((all, decoder.index()))
    }

    #[test]
    fn a_pin_outlives_compaction_and_no_damage_passes() {
        let disk = MemDisk::new();
        let ((mut log, _), mut files) =
            (open(&disk, 256), SnapshotFiles::load(Arc::new(disk.clone())).unwrap());
        for index in 1..=9 {
            put(&mut log, 1, &[entry(index, 1, &index.to_string())]).unwrap();
        }
        compact(&mut log, &mut files, 3, b"state");
        let pin = |log: &Log, files: &SnapshotFiles, index| log.pin(1, files.open(1).unwrap(), index);
        assert!(
            pin(&log, &files, 2).is_none()
                && pin(&log, &files, 3).is_some()
                && pin(&log, &files, 10).is_none()
        );
        let pinned = pin(&log, &files, 7).unwrap();
        assert!(!pinned.keeps_removed_files(&log, 3));
        compact(&mut log, &mut files, 9, b"later");
        for _ in 0..20 {
            sync(&mut log);
            maintain(&mut log).unwrap();
        }
        assert!(pinned.keeps_removed_files(&log, 3), "a segment is gone");

        for piece_len in [1, 7, 1000] {
            let (mut stream, mut piece) = (Vec::new(), vec![0; piece_len]);
            while let len @ 1.. = pinned.read(stream.len() as u64, &mut piece).unwrap() {
                stream.extend_from_slice(&piece[..len]);
            }
            let whole = Ok((b"state4567".to_vec(), Some(7)));
            assert_eq!(decode(&pinned, &stream, piece_len), whole);
            for at in 0..stream.len() {
                let mut damaged = stream.clone();
                damaged[at] ^= 1;
                for bytes in [&damaged[..], &stream[..at]] {
                    assert!(!matches!(decode(&pinned, bytes, piece_len), Ok((_, Some(7)))), "byte {at}");
                }
            }
        }
    }
}
