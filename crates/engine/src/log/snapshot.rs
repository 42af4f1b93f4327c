//! Snapshot files, each of which holds the state of one group at one index of its log.
//!
//! # Files
//! A snapshot is written as `snap-<group>-<number>.tmp`, synced, and then renamed to `snap-<group>-<index>.snap`, so a
//! file with the final name is always complete. [`SnapshotFiles::load`] removes leftover temporary files. Integers are
//! little-endian, and checksums are CRC32C (Castagnoli). A file starts with a header:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | `RFSNAPSH` |
//! | 8 | 2 | version of this format, 1 |
//! | 10 | 2 | feature level of the writer, with its draft ([`level::encode`]) |
//! | 12 | 2 | group |
//! | 14 | 2 | zero |
//! | 16 | 4 | incarnation of the group |
//! | 20 | 4 | bytes of the membership, n |
//! | 24 | 8 | index of the last entry that the state contains |
//! | 32 | 8 | term of that entry |
//! | 40 | n | membership; opaque |
//! | 40 + n | 4 | CRC of all before |
//!
//! Every format version keeps the positions of the version, of n and of this checksum. The version is trusted only if
//! the checksum matches, so that corruption is not mistaken for a later release.
//!
//! Chunks follow, each with the size of its data (4 bytes, never 0), the CRC of its data (4 bytes) and the data. The
//! file ends with a trailer:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | 0 (no chunk has this size) |
//! | 4 | 8 | bytes of data of all chunks |
//! | 12 | 8 | number of chunks |
//! | 20 | 4 | CRC of the sizes and CRCs (8 bytes a chunk) of all chunks, in order |
//! | 24 | 4 | CRC of bytes 0..24 of the trailer |
//!
//! A snapshot is sent to another node as the file's exact bytes.
//!
//! # Order
//! A snapshot must be durable (its [`SnapshotJob`] has run) **before** the log's snapshot point that relies on it is
//! staged. So after a crash a group's snapshot may be ahead of its snapshot point, but never behind it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ringfort_ordered::OrderedMap;
use ringfort_resp::level;

use super::LogError;
use super::names::{is_temporary, parse_snapshot_name, snapshot_name, temporary_name};
use super::record::Fields;
use crate::failpoint::{self, Point};
use ringfort_disk::{Disk, DiskFile};

/// Maximum size of one chunk.
pub(crate) const CHUNK_BYTES_MAX: usize = 1 << 30;

/// Maximum size of the membership in a header.
pub(crate) const CONF_BYTES_MAX: usize = 1 << 20;

/// A snapshot goes to the device in pieces of this size, because the log's syncs queue behind each. One takes 8 ms at 125 MB/s.
const WRITE_BACK_BYTES: u64 = 1 << 20;

/// The action in the error of a snapshot that the device has not taken. Only that file is lost.
pub(crate) const WRITE_OUT: &str = "write out";

const MAGIC: &[u8; 8] = b"RFSNAPSH";
const FORMAT_VERSION: u16 = 1;
const FIXED_HEADER_BYTES: usize = 40;
const CRC_BYTES: usize = 4;
const CHUNK_HEADER_BYTES: usize = 8;
const TRAILER_BYTES: usize = 28;

/// A snapshot's metadata: its group and its position in that group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The group's number.
    pub group: u16,
    /// Feature level of the state's encoding.
    pub feature_level: u16,
    /// Incarnation of the group.
    pub incarnation: u32,
    /// Index of the last entry that the state contains.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Membership at that entry; opaque to the log.
    pub conf: Bytes,
}

/// Why bytes cannot be read as a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    #[error("the snapshot is of a later version of Ringfort")]
    Version,
    #[error("{}", .0.data_message())]
    Draft(level::OtherDraft),
}

fn other_draft(file: &str, other: level::OtherDraft) -> LogError {
    LogError::io("read", file, std::io::Error::other(other.data_message()))
}

impl SnapshotHeader {
    fn encode(&self) -> Result<Vec<u8>, LogError> {
        let bytes = self.conf.len();
        let conf_bytes = u32::try_from(bytes).ok().filter(|_| bytes <= CONF_BYTES_MAX);
        let conf_bytes = conf_bytes.ok_or(LogError::TooLarge { bytes, max: CONF_BYTES_MAX })?;
        let mut out = Vec::with_capacity(FIXED_HEADER_BYTES + bytes + CRC_BYTES);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        out.extend_from_slice(&level::encode(self.feature_level).to_le_bytes());
        out.extend_from_slice(&self.group.to_le_bytes());
        out.extend_from_slice(&[0; 2]);
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out.extend_from_slice(&conf_bytes.to_le_bytes());
        out.extend_from_slice(&self.index.to_le_bytes());
        out.extend_from_slice(&self.term.to_le_bytes());
        out.extend_from_slice(&self.conf);
        out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
        Ok(out)
    }

    /// Returns the size of the whole header, given its fixed part.
    fn encoded_bytes(fixed: &[u8]) -> Result<usize, Fault> {
        const SHORT: Fault = Fault::Damaged("the header is incomplete");
        let mut fields = Fields(fixed);
        if &fields.array::<8>().ok_or(SHORT)? != MAGIC {
            return Err(Fault::Damaged("this is not a snapshot file"));
        }
        let mut fields = Fields(fixed.get(20..).ok_or(SHORT)?);
        let conf_bytes = fields.u32().ok_or(SHORT)? as usize;
        // The checksum is not verified yet, so bound the size before anything is allocated for it.
        if CONF_BYTES_MAX < conf_bytes {
            return Err(Fault::Damaged("the membership in the header is too large"));
        }
        Ok(FIXED_HEADER_BYTES + conf_bytes + CRC_BYTES)
    }

    fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        const DAMAGED: Fault = Fault::Damaged("the header does not match its checksum");
        let end = bytes.len().checked_sub(CRC_BYTES).ok_or(DAMAGED)?;
        let (body, crc) = bytes.split_at_checked(end).ok_or(DAMAGED)?;
        // Verify the checksum before the version, so that a flipped bit is not taken for a later release.
        if Fields(crc).u32() != Some(crc32c::crc32c(body)) {
            return Err(DAMAGED);
        }
        let mut fields = Fields(body.get(8..).ok_or(DAMAGED)?);
        if fields.u16() != Some(FORMAT_VERSION) {
            return Err(Fault::Version);
        }
        let mut parse = || {
            let (feature_level, group, _zero) = (fields.u16()?, fields.u16()?, fields.u16()?);
            let (incarnation, _conf_bytes) = (fields.u32()?, fields.u32()?);
            Some((feature_level, group, incarnation, fields.u64()?, fields.u64()?))
        };
        let (feature_level, group, incarnation, index, term) = parse().ok_or(DAMAGED)?;
        let feature_level = level::decode(feature_level).map_err(Fault::Draft)?;
        let conf = Bytes::copy_from_slice(fields.rest());
        Ok(Self { group, feature_level, incarnation, index, term, conf })
    }
}

/// Running totals over the chunks. The trailer stores them, to detect missing or reordered chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    bytes: u64,
    chunks: u64,
    crc: u32,
}

impl Totals {
    fn add(&mut self, chunk_header: &[u8; CHUNK_HEADER_BYTES], bytes: usize) {
        self.bytes += bytes as u64;
        self.chunks += 1;
        self.crc = crc32c::crc32c_append(self.crc, chunk_header);
    }

    fn encode(&self) -> [u8; TRAILER_BYTES] {
        let mut out = [0; TRAILER_BYTES];
        out[4..12].copy_from_slice(&self.bytes.to_le_bytes());
        out[12..20].copy_from_slice(&self.chunks.to_le_bytes());
        out[20..24].copy_from_slice(&self.crc.to_le_bytes());
        let crc = crc32c::crc32c(&out[..24]);
        out[24..28].copy_from_slice(&crc.to_le_bytes());
        out
    }
}

fn chunk_header(data: &[u8]) -> Result<[u8; CHUNK_HEADER_BYTES], LogError> {
    let bytes = data.len();
    let size = u32::try_from(bytes).ok().filter(|_| bytes <= CHUNK_BYTES_MAX);
    let size = size.ok_or(LogError::TooLarge { bytes, max: CHUNK_BYTES_MAX })?;
    let mut out = [0; CHUNK_HEADER_BYTES];
    out[..4].copy_from_slice(&size.to_le_bytes());
    out[4..].copy_from_slice(&crc32c::crc32c(data).to_le_bytes());
    Ok(out)
}

/// The snapshot files of all groups of one worker. Each group has at most one current snapshot.
#[derive(Debug)]
pub struct SnapshotFiles {
    disk: Arc<dyn Disk>,
    /// Index of the current snapshot of each group that has one.
    current: OrderedMap<u16, u64>,
    /// Number in the name of the next temporary file.
    next_temporary: u64,
}

impl SnapshotFiles {
    /// Finds the snapshots on `disk`. Removes unfinished files, and all but the newest snapshot of each group.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn load(disk: Arc<dyn Disk>) -> Result<Self, LogError> {
        let folder = |action, error| LogError::io(action, "the snapshots", error);
        // Sync the folder first. A newer snapshot's name may be visible but not durable, and after removing the older
        // one a crash would then lose both.
        disk.sync_folder().map_err(|error| folder("sync the folder of", error))?;
        let names = disk.list().map_err(|error| folder("list the folder of", error))?;
        let mut files = Self { disk, current: OrderedMap::new(), next_temporary: 0 };
        for name in names {
            if is_temporary(&name) {
                files.remove_file(&name)?;
            } else if let Some((group, index)) = parse_snapshot_name(&name) {
                files.complete(group, index)?;
            }
        }
        Ok(files)
    }

    /// Returns each group that has a snapshot, with that snapshot's index.
    pub fn current(&self) -> impl Iterator<Item = (u16, u64)> {
        self.current.iter().map(|(&group, &index)| (group, index))
    }

    /// Returns the index of the current snapshot of `group`, or 0 if it has none.
    pub(crate) fn index_of(&self, group: u16) -> u64 {
        self.current.get(&group).copied().unwrap_or(0)
    }

    /// Starts writing a snapshot. Dropping the writer before it is finished removes the file.
    ///
    /// # Errors
    /// [`LogError::Full`], [`LogError::Io`], [`LogError::TooLarge`] for the membership.
    pub fn create(&mut self, header: SnapshotHeader) -> Result<SnapshotWriter, LogError> {
        let encoded = header.encode()?;
        let mut output = self.create_temporary(header.group)?;
        output.append(&encoded)?;
        Ok(SnapshotWriter { output, header, totals: Totals::default() })
    }

    /// Starts receiving a snapshot of `group` as raw bytes. Dropping the result before it is finished removes the file.
    ///
    /// # Errors
    /// [`LogError::Full`], [`LogError::Io`].
    pub fn create_incoming(&mut self, group: u16) -> Result<IncomingSnapshot, LogError> {
        let output = self.create_temporary(group)?;
        Ok(IncomingSnapshot { output, verifier: Verifier::new(group) })
    }

    /// Finishes receiving a snapshot, and returns the job that makes it durable. The bytes were verified as they
    /// arrived, so this only checks that none are missing.
    ///
    /// # Errors
    /// [`LogError::Received`] if bytes are missing. The file is then removed.
    pub fn finish_incoming(&mut self, incoming: IncomingSnapshot) -> Result<SnapshotJob, LogError> {
        let IncomingSnapshot { output, verifier } = incoming;
        match (verifier.state, verifier.header) {
            (State::Done, Some(header)) => Ok(SnapshotJob { output, header }),
            _ => Err(LogError::Received { offset: output.bytes, what: "the end is missing" }),
        }
    }

    /// Makes the snapshot of `group` at `index` the current one, and removes the older one. Its job must have run.
    ///
    /// If a newer snapshot was completed first, this one is removed instead. The removal happens on the calling thread
    /// and is not synced: if a crash brings the file back, the next load removes it.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn complete(&mut self, group: u16, index: u64) -> Result<(), LogError> {
        match self.current.insert(group, index) {
            // With an equal index both are the same file, which must not be removed.
            Some(old) if old != index => {
                self.current.insert(group, old.max(index));
                self.remove_file(&snapshot_name(group, old.min(index)))
            }
            _ => Ok(()),
        }
    }

    /// Removes a snapshot of `group` whose job has run but which is no longer needed. The current snapshot is never
    /// removed.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub(crate) fn discard(&mut self, group: u16, index: u64) -> Result<(), LogError> {
        if self.current.get(&group) == Some(&index) {
            Ok(())
        } else {
            self.remove_file(&snapshot_name(group, index))
        }
    }

    /// Removes the snapshot of `group`. Call it only once the group's removal from the log is durable, or a crash could
    /// leave a snapshot point without its snapshot.
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn remove(&mut self, group: u16) -> Result<(), LogError> {
        match self.current.remove(&group) {
            Some(index) => self.remove_file(&snapshot_name(group, index)),
            None => Ok(()),
        }
    }

    /// Opens the current snapshot of `group`, or returns `None` if it has none. The reader stays valid when a newer
    /// snapshot replaces the file.
    ///
    /// # Errors
    /// After [`LogError::Damaged`] or [`LogError::Version`] the node must stop. [`LogError::Io`] if the file cannot be
    /// read.
    pub fn open(&self, group: u16) -> Result<Option<SnapshotReader>, LogError> {
        match self.current.get(&group) {
            Some(&index) => {
                SnapshotReader::open(&*self.disk, snapshot_name(group, index), group, index).map(Some)
            }
            None => Ok(None),
        }
    }

    fn create_temporary(&mut self, group: u16) -> Result<Output, LogError> {
        let name = temporary_name(group, self.next_temporary);
        self.next_temporary += 1;
        let created = failpoint::hit(Point::SnapshotCreate).and_then(|()| self.disk.create(&name));
        let file = created.map_err(|error| LogError::io("create", &name, error))?;
        Ok(Output { disk: self.disk.clone(), file, name, bytes: 0, is_kept: false })
    }

    fn remove_file(&self, name: &str) -> Result<(), LogError> {
        let removed = failpoint::hit(Point::SnapshotRemove).and_then(|()| self.disk.remove(name));
        removed.map_err(|error| LogError::io("remove", name, error))
    }
}

/// A temporary file that is being written. It is removed on drop unless it has been renamed.
#[derive(Debug)]
struct Output {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    name: String,
    bytes: u64,
    is_kept: bool,
}

impl Output {
    fn append(&mut self, mut bytes: &[u8]) -> Result<(), LogError> {
        while !bytes.is_empty() {
            let room = (WRITE_BACK_BYTES - self.bytes % WRITE_BACK_BYTES) as usize;
            let (piece, rest) = bytes.split_at(room.min(bytes.len()));
            self.write(piece)?;
            if piece.len() == room {
                self.file.write_back().map_err(|error| LogError::io(WRITE_OUT, &self.name, error))?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Like [`Self::append`], but never waits for the device.
    fn write(&mut self, bytes: &[u8]) -> Result<(), LogError> {
        let write = |bytes: &[u8]| self.file.write_at(self.bytes, bytes);
        let written = failpoint::torn(Point::SnapshotWriteTorn, bytes, write);
        written.map_err(|error| LogError::io("write", &self.name, error))?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if !self.is_kept {
            // If the removal fails, the next load removes the file.
            let _ = self.disk.remove(&self.name);
        }
    }
}

/// Writes a snapshot, chunk by chunk.
#[derive(Debug)]
pub struct SnapshotWriter {
    output: Output,
    header: SnapshotHeader,
    totals: Totals,
}

impl SnapshotWriter {
    /// Appends one chunk of at most [`CHUNK_BYTES_MAX`] bytes. An empty chunk is skipped.
    ///
    /// # Errors
    /// [`LogError::TooLarge`] for an oversized chunk. After [`LogError::Full`] or [`LogError::Io`], drop the writer.
    pub fn chunk(&mut self, data: &[u8]) -> Result<(), LogError> {
        // A size of 0 marks the trailer, so an empty chunk cannot be stored.
        if data.is_empty() {
            return Ok(());
        }
        let header = chunk_header(data)?;
        self.output.append(&header)?;
        self.output.append(data)?;
        self.totals.add(&header, data.len());
        Ok(())
    }

    /// Writes the trailer and returns the job that makes the file durable. The snapshot becomes current once that job
    /// has run and [`SnapshotFiles::complete`] is called.
    ///
    /// # Errors
    /// [`LogError::Full`] or [`LogError::Io`]. The file is then removed.
    pub fn finish(mut self) -> Result<SnapshotJob, LogError> {
        self.output.write(&self.totals.encode())?;
        Ok(SnapshotJob { output: self.output, header: self.header })
    }
}

/// Receives a snapshot as raw bytes, in order, and verifies them as they arrive.
#[derive(Debug)]
pub struct IncomingSnapshot {
    output: Output,
    verifier: Verifier,
}

impl IncomingSnapshot {
    /// Appends the next bytes, and passes the chunk data in them to `content`, piece by piece.
    ///
    /// A chunk's checksum is verified only at its end, so nothing built from that data may be used until
    /// [`SnapshotFiles::finish_incoming`] succeeds.
    ///
    /// # Errors
    /// [`LogError::Received`] as soon as the bytes are known to be wrong, [`LogError::Version`], [`LogError::Full`] or
    /// [`LogError::Io`]. Drop the snapshot after any error.
    pub fn write(&mut self, bytes: &[u8], content: impl FnMut(&[u8])) -> Result<(), LogError> {
        self.verifier.feed(bytes, content).map_err(|fault| match fault {
            Fault::Damaged(what) => LogError::Received { offset: self.output.bytes, what },
            Fault::Version => LogError::Version { file: self.output.name.clone(), offset: 8 },
            Fault::Draft(other) => other_draft(&self.output.name, other),
        })?;
        self.output.append(bytes)
    }

    /// Returns the number of bytes received so far, which is the offset at which the sender continues.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.output.bytes
    }

    /// Returns the header, or `None` if it has not fully arrived yet.
    #[must_use]
    pub fn header(&self) -> Option<&SnapshotHeader> {
        self.verifier.header.as_ref()
    }
}

/// Makes a snapshot durable under its final name. It can run on any thread, and blocks on the disk.
#[must_use = "the snapshot is dropped unless the job runs"]
#[derive(Debug)]
pub struct SnapshotJob {
    output: Output,
    header: SnapshotHeader,
}

impl SnapshotJob {
    /// Returns the snapshot's header.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Opens the temporary file, which is complete but not yet durable.
    ///
    /// # Errors
    /// After [`LogError::Damaged`] or [`LogError::Version`] the snapshot is unusable. [`LogError::Io`] if the file
    /// cannot be read.
    pub fn open(&self) -> Result<SnapshotReader, LogError> {
        let Output { disk, name, .. } = &self.output;
        SnapshotReader::open(&**disk, name.clone(), self.header.group, self.header.index)
    }

    /// Syncs the file, renames it to its final name, and syncs the folder.
    ///
    /// # Errors
    /// After [`LogError::Full`] or [`LogError::Io`] the snapshot must not be used, and the older one stays current. If
    /// the folder could not be synced ([`LogError::is_failed_sync`]), names of the log's files may be lost too, and the
    /// node must stop.
    pub fn run(mut self) -> Result<(), LogError> {
        let Output { disk, file, name, .. } = &self.output;
        // Sync before the rename: otherwise a crash could leave an incomplete file under the final name, and the next
        // load would remove the older snapshot in its favour.
        let synced = failpoint::hit(Point::SnapshotSync).and_then(|()| file.sync());
        // Unlike a failed sync of the log, this is no worse than a failed write: the file is dropped, and the next
        // attempt writes a new one.
        synced.map_err(|error| LogError::io(WRITE_OUT, name, error))?;
        let target = snapshot_name(self.header.group, self.header.index);
        let renamed = failpoint::hit(Point::SnapshotRename).and_then(|()| disk.rename(name, &target));
        renamed.map_err(|error| LogError::io("rename", name, error))?;
        let disk = disk.clone();
        self.output.is_kept = true;
        // The rename is durable only after the folder is synced. Until then the log must not be compacted.
        let synced = failpoint::hit(Point::SnapshotRenamed).and_then(|()| disk.sync_folder());
        synced.map_err(|error| LogError::io("sync the folder of", target, error))?;
        failpoint::pass(Point::SnapshotDurable);
        Ok(())
    }
}

/// Reads a snapshot file.
#[derive(Debug)]
pub struct SnapshotReader {
    file: Arc<dyn DiskFile>,
    name: String,
    header: SnapshotHeader,
    bytes: u64,
    /// Offset of the next chunk. The chunks end at `chunks_end`.
    at: u64,
    chunks_end: u64,
    totals: Totals,
    /// The trailer as stored in the file, which `totals` must match after the last chunk.
    expected: [u8; TRAILER_BYTES],
    /// Offset of the next byte for [`Self::next_raw`]. `verifier` has checked the bytes before it.
    raw_at: u64,
    verifier: Verifier,
}

impl SnapshotReader {
    fn open(disk: &dyn Disk, name: String, group: u16, index: u64) -> Result<Self, LogError> {
        let io_error = |error| LogError::io("read", &name, error);
        let fault = |fault| match fault {
            Fault::Damaged(what) => LogError::Damaged { file: name.clone(), offset: 0, what },
            Fault::Version => LogError::Version { file: name.clone(), offset: 8 },
            Fault::Draft(other) => other_draft(&name, other),
        };
        let file = disk.open(&name).map_err(io_error)?;
        let bytes = file.bytes().map_err(io_error)?;
        let short = Fault::Damaged("the file is too short");
        if bytes < (FIXED_HEADER_BYTES + CRC_BYTES + TRAILER_BYTES) as u64 {
            return Err(fault(short));
        }
        let mut fixed = [0; FIXED_HEADER_BYTES];
        file.read_at(0, &mut fixed).map_err(io_error)?;
        let header_bytes = SnapshotHeader::encoded_bytes(&fixed).map_err(fault)?;
        let chunks_end = bytes - TRAILER_BYTES as u64;
        if chunks_end < header_bytes as u64 {
            return Err(fault(short));
        }
        let mut encoded = vec![0; header_bytes];
        file.read_at(0, &mut encoded).map_err(io_error)?;
        let header = SnapshotHeader::decode(&encoded).map_err(fault)?;
        // A file that was renamed or copied by mistake has valid checksums, so compare its header with its name.
        if (header.group, header.index) != (group, index) {
            return Err(fault(Fault::Damaged("the header belongs to another snapshot")));
        }
        // Check the trailer now, so that a truncated file is rejected before any chunk is loaded.
        let mut expected = [0; TRAILER_BYTES];
        file.read_at(chunks_end, &mut expected).map_err(io_error)?;
        if expected[..4] != [0; 4] || Fields(&expected[24..]).u32() != Some(crc32c::crc32c(&expected[..24])) {
            let what = "the trailer does not match its checksum";
            return Err(LogError::Damaged { file: name, offset: chunks_end, what });
        }
        let (at, totals) = (header_bytes as u64, Totals::default());
        let verifier = Verifier::new(group);
        Ok(Self { file, name, header, bytes, at, chunks_end, totals, expected, raw_at: 0, verifier })
    }

    /// Returns the snapshot's header.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the open file and its size.
    pub(super) fn into_file(self) -> (Arc<dyn DiskFile>, u64) {
        (self.file, self.bytes)
    }

    /// Appends up to `bytes` further raw bytes of the file to `out`, verifying them on the way. Returns their number,
    /// or 0 at the end of the file. After an error, `out` may hold damaged bytes.
    ///
    /// # Errors
    /// After [`LogError::Damaged`] or [`LogError::Version`] the file is unusable. [`LogError::Io`] if the read fails.
    pub fn next_raw(&mut self, bytes: usize, out: &mut Vec<u8>) -> Result<usize, LogError> {
        let left = usize::try_from(self.bytes - self.raw_at).unwrap_or(usize::MAX);
        let start = out.len();
        out.resize(start + bytes.min(left), 0);
        let raw = out.get_mut(start..).unwrap_or_default();
        self.file.read_at(self.raw_at, raw).map_err(|error| LogError::io("read", &self.name, error))?;
        // Verify on the sending side too, so that a damaged local file is not mistaken for a bad transfer.
        let fed = self.verifier.feed(raw, |_| {});
        let is_cut = raw.len() == left && self.verifier.state != State::Done;
        let fault = match fed {
            Err(Fault::Version) => return Err(LogError::Version { file: self.name.clone(), offset: 8 }),
            Err(Fault::Draft(other)) => return Err(other_draft(&self.name, other)),
            Err(Fault::Damaged(what)) => Some(what),
            Ok(()) => is_cut.then_some("the end is missing"),
        };
        match fault {
            Some(what) => Err(LogError::Damaged { file: self.name.clone(), offset: self.raw_at, what }),
            None => {
                self.raw_at += raw.len() as u64;
                Ok(raw.len())
            }
        }
    }

    /// Returns the next verified chunk. Returns `None` after the last one, provided that the trailer matches the
    /// chunks.
    ///
    /// # Errors
    /// After [`LogError::Damaged`] the node must stop. [`LogError::Io`] if the read fails.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, LogError> {
        if self.at == self.chunks_end {
            if self.totals.encode() != self.expected {
                return Err(self.damaged("chunks are missing"));
            }
            return Ok(None);
        }
        let left = self.chunks_end - self.at;
        if left < CHUNK_HEADER_BYTES as u64 {
            return Err(self.damaged("a chunk is incomplete"));
        }
        let header = self.read(self.at, CHUNK_HEADER_BYTES)?;
        let mut fields = Fields(&header);
        let (Some(size), Some(crc)) = (fields.u32(), fields.u32()) else {
            return Err(self.damaged("a chunk is incomplete"));
        };
        // Check the size against the file's length, so that a damaged size cannot cause a huge allocation.
        if size == 0 || left - (CHUNK_HEADER_BYTES as u64) < u64::from(size) {
            return Err(self.damaged("the size of a chunk is wrong"));
        }
        let data = self.read(self.at + CHUNK_HEADER_BYTES as u64, size as usize)?;
        if crc32c::crc32c(&data) != crc {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        if let Some(header) = header.first_chunk() {
            self.totals.add(header, data.len());
        }
        self.at += CHUNK_HEADER_BYTES as u64 + u64::from(size);
        Ok(Some(data))
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Bytes, LogError> {
        let mut buffer = BytesMut::zeroed(bytes);
        self.file.read_at(offset, &mut buffer).map_err(|error| LogError::io("read", &self.name, error))?;
        Ok(buffer.freeze())
    }

    fn damaged(&self, what: &'static str) -> LogError {
        LogError::Damaged { file: self.name.clone(), offset: self.at, what }
    }
}

/// Verifies a snapshot as a stream, in pieces of any size, without keeping a chunk in memory.
#[derive(Debug)]
pub(super) struct Verifier {
    group: u16,
    header: Option<SnapshotHeader>,
    state: State,
    /// The bytes of a header or trailer that have arrived so far.
    pending: Vec<u8>,
    totals: Totals,
}

/// The part of the file that is expected next: `Fixed -> Header -> (Chunk -> Data)* -> Trailer -> Done`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Fixed,
    /// The rest of the header. The value is the size of the whole header.
    Header(usize),
    Chunk,
    Data {
        left: usize,
        crc: u32,
        expected: u32,
    },
    Trailer,
    Done,
}

impl Verifier {
    pub(super) fn new(group: u16) -> Self {
        Self { group, header: None, state: State::Fixed, pending: Vec::new(), totals: Totals::default() }
    }

    /// The snapshot's index, once its header has arrived.
    pub(super) fn index(&self) -> Option<u64> {
        self.header.as_ref().map(|header| header.index)
    }

    /// The snapshot's index, once all its bytes have been verified.
    pub(super) fn complete_index(&self) -> Option<u64> {
        self.header.as_ref().filter(|_| self.state == State::Done).map(|header| header.index)
    }

    /// Verifies the next bytes, and passes the chunk data in them to `content`.
    pub(super) fn feed(&mut self, mut bytes: &[u8], mut content: impl FnMut(&[u8])) -> Result<(), Fault> {
        while !bytes.is_empty() {
            let wanted = match self.state {
                State::Fixed => FIXED_HEADER_BYTES,
                State::Header(all) => all,
                State::Chunk => CHUNK_HEADER_BYTES,
                State::Trailer => TRAILER_BYTES,
                State::Data { left, crc, expected } => {
                    let (data, rest) = bytes.split_at(left.min(bytes.len()));
                    bytes = rest;
                    content(data);
                    self.feed_data(left - data.len(), crc32c::crc32c_append(crc, data), expected)?;
                    continue;
                }
                State::Done => return Err(Fault::Damaged("there are bytes after the trailer")),
            };
            // A header or trailer may be split across calls, so buffer it until it is complete.
            let (part, rest) = bytes.split_at((wanted - self.pending.len()).min(bytes.len()));
            self.pending.extend_from_slice(part);
            bytes = rest;
            if self.pending.len() == wanted {
                self.take_pending()?;
            }
        }
        Ok(())
    }

    fn feed_data(&mut self, left: usize, crc: u32, expected: u32) -> Result<(), Fault> {
        self.state = State::Data { left, crc, expected };
        if left == 0 {
            if crc != expected {
                return Err(Fault::Damaged("a chunk does not match its checksum"));
            }
            self.state = State::Chunk;
        }
        Ok(())
    }

    /// Processes the complete header or trailer in `pending`.
    fn take_pending(&mut self) -> Result<(), Fault> {
        match self.state {
            // Keep the fixed part in `pending`, since the header's checksum covers it.
            State::Fixed => self.state = State::Header(SnapshotHeader::encoded_bytes(&self.pending)?),
            State::Header(_) => {
                let header = SnapshotHeader::decode(&self.pending)?;
                if header.group != self.group {
                    return Err(Fault::Damaged("this is the snapshot of another group"));
                }
                self.header = Some(header);
                self.pending.clear();
                self.state = State::Chunk;
            }
            State::Chunk => self.take_chunk_header()?,
            State::Trailer => {
                if self.pending != self.totals.encode() {
                    return Err(Fault::Damaged("the trailer does not match the chunks"));
                }
                self.pending.clear();
                self.state = State::Done;
            }
            State::Data { .. } | State::Done => {}
        }
        Ok(())
    }

    fn take_chunk_header(&mut self) -> Result<(), Fault> {
        let mut fields = Fields(&self.pending);
        let (Some(size), Some(expected)) = (fields.u32(), fields.u32()) else {
            return Err(Fault::Damaged("a chunk is incomplete"));
        };
        let left = size as usize;
        if left == 0 {
            // A size of 0 starts the trailer, so keep these bytes in `pending`.
            self.state = State::Trailer;
            return Ok(());
        }
        if CHUNK_BYTES_MAX < left {
            return Err(Fault::Damaged("a chunk is too large"));
        }
        if let Some(header) = self.pending.first_chunk() {
            self.totals.add(header, left);
        }
        self.pending.clear();
        self.state = State::Data { left, crc: 0, expected };
        Ok(())
    }
}

#[cfg(test)]
mod tests;
