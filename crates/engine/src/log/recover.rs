//! Replays the segments at startup and repairs a torn tail. See *Recovery* in the [module](super).

use std::collections::VecDeque;
use std::sync::Arc;

use ringfort_ordered::OrderedMap;

use super::index::{Index, Location, Replay};
use super::record::{
    self, HeaderFault, RecordFault, SEGMENT_HEADER_BYTES, SegmentHeader, WRITE_HEADER_BYTES, WRITE_MAGIC,
    WriteHeader,
};
use super::{LastStop, LogError, Segment, segment_name, segment_sequence};
use crate::failpoint::{self, Point};
use ringfort_disk::{Disk, DiskFile};

/// Size of the pieces in which the tail of the log is rewritten.
const COPY_BYTES: usize = 1 << 20;

/// What a log holds. After [`recover`], all of it is durable.
pub(super) struct Recovery {
    pub(super) segments: OrderedMap<u32, Segment>,
    pub(super) index: Index,
    /// Number of the last write.
    pub(super) written: u64,
}

/// The position at which replay stopped, and the reason.
struct Stop {
    segment: u32,
    offset: usize,
    what: &'static str,
}

/// The state of the replay so far.
struct Scan {
    segments: OrderedMap<u32, Segment>,
    replay: Replay,
    written: u64,
    /// The writes that no later write reports as durable, each as its number, segment and offset.
    tail: VecDeque<(u64, u32, usize)>,
}

/// Replays the segments of `disk`, truncates a torn tail, and makes the rest durable.
pub(super) fn recover(
    disk: &dyn Disk,
    last_stop: LastStop,
    feature_level: u16,
) -> Result<Recovery, LogError> {
    let sequences = list_or_create(disk, feature_level)?;
    let (scan, stop) = scan(disk, &sequences, last_stop)?;
    // Truncate only after every segment has been searched: if this is damage, the files must stay untouched.
    if let Some(stop) = stop {
        failpoint::pass(Point::LogCut);
        truncate_tail(disk, &sequences, &stop, &scan)?;
        failpoint::pass(Point::LogCutDone);
    }
    // Padding that a failed sync has lost would never be written again.
    if let Some((&sequence, last)) = scan.segments.last_key_value() {
        let cut = || if last.file.bytes()? == last.bytes { Ok(()) } else { last.file.truncate(last.bytes) };
        cut().map_err(|error| LogError::io("truncate", segment_name(sequence), error))?;
    }
    // What was just read may exist only in the page cache. Make it durable before the node acts on it, or a power loss
    // could take back entries that it has acknowledged.
    rewrite_tail(&scan)?;
    for (&sequence, segment) in &scan.segments {
        segment.file.sync().map_err(|error| LogError::io("sync", segment_name(sequence), error))?;
    }
    disk.sync_folder().map_err(|error| LogError::io("sync the folder of", "the log", error))?;
    failpoint::pass(Point::LogRecovered);
    finish(scan)
}

/// Like [`recover`], but changes nothing. Returns `None` if the log has no write.
pub(super) fn inspect(disk: &dyn Disk, last_stop: LastStop) -> Result<Option<Recovery>, LogError> {
    let sequences = list_segments(disk)?;
    if !has_begun(disk, &sequences)? {
        return Ok(None);
    }
    finish(scan(disk, &sequences, last_stop)?.0).map(Some)
}

/// Replays the segments, and returns where a torn tail starts.
fn scan(disk: &dyn Disk, sequences: &[u32], last_stop: LastStop) -> Result<(Scan, Option<Stop>), LogError> {
    let mut scan =
        Scan { segments: OrderedMap::new(), replay: Replay::default(), written: 0, tail: VecDeque::new() };
    // Replay up to the first bad write. After that, only search the remaining bytes for proof that it was durable.
    let mut stop: Option<Stop> = None;
    for &sequence in sequences {
        let name = segment_name(sequence);
        let (file, bytes) = read_segment(disk, &name)?;
        if stop.is_none() {
            stop = scan.missing_before(sequence);
        }
        match &stop {
            None => stop = scan.replay_segment(sequence, file, &bytes)?,
            Some(stop) => check_torn(stop, sequence, 0, &bytes, scan.written, last_stop)?,
        }
        // The proof may also be in the rest of the segment in which the replay stopped.
        if let Some(stop) = stop.as_ref().filter(|stop| stop.segment == sequence) {
            let rest = bytes.get(stop.offset..).unwrap_or_default();
            check_torn(stop, sequence, stop.offset, rest, scan.written, last_stop)?;
        }
    }
    Ok((scan, stop))
}

fn finish(scan: Scan) -> Result<Recovery, LogError> {
    let last = scan.segments.last_key_value().map(|(&sequence, segment)| (sequence, segment.bytes));
    // Gaps can be detected only now, because moved entries are replayed after the entries that follow them.
    let index = scan.replay.finish().map_err(|_missing| {
        let (sequence, offset) = last.unwrap_or((1, 0));
        LogError::Damaged {
            file: segment_name(sequence),
            offset,
            what: "entries of an earlier segment are missing",
        }
    })?;
    Ok(Recovery { segments: scan.segments, index, written: scan.written })
}

fn list_segments(disk: &dyn Disk) -> Result<Vec<u32>, LogError> {
    let names = disk.list().map_err(|error| LogError::io("list the folder of", "the log", error))?;
    let mut sequences: Vec<u32> = names.iter().filter_map(|name| segment_sequence(name)).collect();
    sequences.sort_unstable();
    Ok(sequences)
}

/// Whether the log's creation was completed.
fn has_begun(disk: &dyn Disk, sequences: &[u32]) -> Result<bool, LogError> {
    Ok(match sequences {
        [] => false,
        // A crash or a failed sync may have interrupted the log's creation. The file then holds at most a header, so it
        // is safe to create it again, unless a later release wrote it.
        [1] => {
            let (_, bytes) = read_segment(disk, &segment_name(1))?;
            let header = SegmentHeader::decode(&bytes);
            SEGMENT_HEADER_BYTES < bytes.len() || matches!(header, Err(HeaderFault::Version(_)))
        }
        _ => true,
    })
}

/// Returns the sequences of all segments. If the log is new, creates the first segment, which [`recover`] then syncs.
fn list_or_create(disk: &dyn Disk, feature_level: u16) -> Result<Vec<u32>, LogError> {
    let sequences = list_segments(disk)?;
    if has_begun(disk, &sequences)? {
        return Ok(sequences);
    }
    let name = segment_name(1);
    let header = SegmentHeader { feature_level, sequence: 1, first_write: 1 }.encode();
    let file = disk.create(&name).map_err(|error| LogError::io("create", &name, error))?;
    let written = failpoint::hit(Point::LogBegin).and_then(|()| file.write_at(0, &header));
    written.map_err(|error| LogError::io("write", &name, error))?;
    failpoint::pass(Point::LogBegun);
    // The end of recovery syncs the header before anything relies on it.
    Ok(vec![1])
}

fn read_segment(disk: &dyn Disk, name: &str) -> Result<(Arc<dyn DiskFile>, Vec<u8>), LogError> {
    let read = || {
        let file = disk.open(name)?;
        let bytes = usize::try_from(file.bytes()?).map_err(|_| std::io::ErrorKind::FileTooLarge)?;
        let mut buffer = vec![0; bytes];
        file.read_at(0, &mut buffer)?;
        Ok((file, buffer))
    };
    read().map_err(|error| LogError::io("read", name, error))
}

impl Scan {
    /// Returns a stop at the end of the last replayed segment if `sequence` does not directly follow it.
    fn missing_before(&self, sequence: u32) -> Option<Stop> {
        let (&last, segment) = self.segments.last_key_value()?;
        let offset = usize::try_from(segment.bytes).unwrap_or(usize::MAX);
        (last + 1 != sequence).then_some(Stop {
            segment: last,
            offset,
            what: "the segment after it is missing",
        })
    }

    /// Replays the writes of one segment. Returns where the replay had to stop, or `None` if the segment is intact.
    fn replay_segment(
        &mut self,
        sequence: u32,
        file: Arc<dyn DiskFile>,
        bytes: &[u8],
    ) -> Result<Option<Stop>, LogError> {
        let stop = |offset, what| Some(Stop { segment: sequence, offset, what });
        let is_oldest = self.segments.is_empty();
        let header = match SegmentHeader::decode(bytes) {
            Ok(header) if header.sequence == sequence => header,
            Ok(_) | Err(HeaderFault::Damaged) => {
                let what = "the header of the segment does not match its checksum";
                // The oldest segment's header cannot be torn: it was synced before the log was first used, or before
                // the segments in front of it were deleted.
                if is_oldest {
                    return Err(LogError::Damaged { file: segment_name(sequence), offset: 0, what });
                }
                return Ok(stop(0, what));
            }
            Err(HeaderFault::Version(_)) => {
                return Err(LogError::Version { file: segment_name(sequence), offset: 8 });
            }
        };
        // Earlier writes were deleted with their segments, so the numbering resumes from this header.
        if is_oldest {
            self.written = header.first_write.saturating_sub(1);
        }
        let mut offset = SEGMENT_HEADER_BYTES;
        let mut fault = None;
        // A write starts with its magic, so only padding is all zeros. If it hides a lost write, the next one's number shows that.
        while bytes[offset..].iter().any(|byte| *byte != 0) {
            match self.replay_write(sequence, offset, bytes) {
                Ok(end) => offset = end,
                Err(RecordFault::Damaged) => {
                    fault = stop(offset, "a write is incomplete or does not match its checksum");
                    break;
                }
                // The checksum is valid but the record is unknown, so a later release wrote it. Truncating it as a torn
                // tail would destroy data.
                Err(RecordFault::Unknown) => {
                    return Err(LogError::Version { file: segment_name(sequence), offset: offset as u64 });
                }
            }
        }
        if offset == SEGMENT_HEADER_BYTES && !is_oldest {
            // The header was written together with the first write, so the whole segment is discarded.
            return Ok(stop(
                0,
                "the first write of the segment is incomplete or does not match its checksum",
            ));
        }
        let (first_write, last_write) = (header.first_write, self.written);
        self.segments.insert(sequence, Segment { file, bytes: offset as u64, first_write, last_write });
        Ok(fault)
    }

    /// Replays the write at `offset` if it is intact and has the next number. Returns the offset of its end.
    fn replay_write(&mut self, segment: u32, offset: usize, bytes: &[u8]) -> Result<usize, RecordFault> {
        let header =
            WriteHeader::decode(&bytes[offset..], segment, offset as u64).ok_or(RecordFault::Damaged)?;
        let start = offset + WRITE_HEADER_BYTES;
        let end = start.saturating_add(header.records_bytes as usize);
        let records = bytes.get(start..end).ok_or(RecordFault::Damaged)?;
        // An intact write with another number means that writes before it are missing, or that it is stale.
        if header.write != self.written + 1 {
            return Err(RecordFault::Damaged);
        }
        // Verify every record before applying any, so that a write is recovered completely or not at all.
        let mut at = 0;
        for _ in 0..header.records {
            at += record::decode(records.get(at..).unwrap_or_default())?.bytes;
        }
        if at != records.len() {
            return Err(RecordFault::Damaged);
        }
        let mut at = 0;
        while let Some(framed) = record::parse(&records[at..]) {
            let place = Location {
                segment,
                offset: u32::try_from(start + at).map_err(|_| RecordFault::Unknown)?,
                bytes: u32::try_from(framed.bytes).map_err(|_| RecordFault::Unknown)?,
            };
            self.replay.apply(&framed, place);
            at += framed.bytes;
        }
        self.written = header.write;
        self.tail.push_back((header.write, segment, offset));
        // Writes that this header reports as durable need no rewrite at the end of recovery.
        while self.tail.front().is_some_and(|&(write, ..)| write <= header.synced) {
            self.tail.pop_front();
        }
        Ok(end)
    }
}

/// Rewrites in place the writes that may never have been synced.
///
/// After a failed sync the kernel marks the lost pages as clean. They read back as if they were on disk, and a later
/// sync succeeds without writing them (Rebello et al., *Can Applications Recover from fsync Failures?*, USENIX ATC
/// 2020). Writing the same bytes at the same offset makes the pages dirty again, and cannot harm what is already on
/// disk.
fn rewrite_tail(scan: &Scan) -> Result<(), LogError> {
    let Some(&(_, first, offset)) = scan.tail.front() else { return Ok(()) };
    failpoint::pass(Point::LogTail);
    for (&sequence, segment) in scan.segments.range(first..) {
        // A segment's header was written with its first write, so it is rewritten with it too.
        let mut at = if sequence == first && SEGMENT_HEADER_BYTES < offset { offset as u64 } else { 0 };
        while at < segment.bytes {
            let bytes = usize::try_from(segment.bytes - at).unwrap_or(COPY_BYTES).min(COPY_BYTES);
            let mut buffer = vec![0; bytes];
            let copied = segment.file.read_at(at, &mut buffer);
            copied
                .and_then(|()| segment.file.write_at(at, &buffer))
                .map_err(|error| LogError::io("write the end of", segment_name(sequence), error))?;
            at += bytes as u64;
        }
    }
    Ok(())
}

/// Searches `bytes`, which start at `offset` in segment `sequence`, for a write header that proves the data at `stop`
/// was once intact. Fails with [`LogError::Damaged`] if there is one.
fn check_torn(
    stop: &Stop,
    sequence: u32,
    offset: usize,
    bytes: &[u8],
    written: u64,
    last_stop: LastStop,
) -> Result<(), LogError> {
    // Lengths cannot be trusted after a bad write, so try every offset. A header's checksum covers its position, so
    // header-like bytes in a client's value do not match.
    for (at, window) in bytes.windows(WRITE_HEADER_BYTES).enumerate() {
        if !window.starts_with(WRITE_MAGIC) {
            continue;
        }
        let Some(header) = WriteHeader::decode(window, sequence, (offset + at) as u64) else { continue };
        let is_proof = match last_stop {
            // Unsynced blocks reach the disk in any order, so a later write is proof only if it reports the missing one
            // as durable.
            LastStop::Machine => written < header.synced,
            // A process crash can tear only the last write, whose own header may be intact. Any write after it is
            // proof.
            LastStop::Process => written + 1 < header.write,
        };
        if is_proof {
            let (file, offset) = (segment_name(stop.segment), stop.offset as u64);
            return Err(LogError::Damaged { file, offset, what: stop.what });
        }
    }
    Ok(())
}

/// Removes everything from `stop` on. The order does not matter: no new write is made until the caller has synced the
/// result, and if a crash leaves a part behind, the next recovery stops at the same place.
fn truncate_tail(disk: &dyn Disk, sequences: &[u32], stop: &Stop, scan: &Scan) -> Result<(), LogError> {
    for &sequence in sequences.iter().filter(|sequence| !scan.segments.contains_key(*sequence)) {
        let name = segment_name(sequence);
        disk.remove(&name).map_err(|error| LogError::io("remove", &name, error))?;
    }
    if let Some(segment) = scan.segments.get(&stop.segment) {
        let name = segment_name(stop.segment);
        segment.file.truncate(segment.bytes).map_err(|error| LogError::io("truncate", &name, error))?;
    }
    Ok(())
}
