//! The entries that one replica has recorded for feeds, in memory (`docs/internals/feed.md#recording`).
//!
//! # Invariants
//! A recording has all units of every entry above [`Recording::start`] that its replica has applied. Whatever loses
//! units moves that index past them, so a feed finds a gap and never skips one.

use super::{Group, Machine};
use ringfort_wire::feed::{Answer, Cursor, History, Progress, RecordedEntry};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Size of a chunk of small entries. A read searches one chunk, and memory is counted and freed by chunks.
const CHUNK_BYTES: usize = 4 << 10;
/// Largest buffer that is copied and reused. A larger one becomes a chunk itself.
const REUSED_BYTES_MAX: usize = 64 << 10;

/// The memory of one worker's recordings, which the node's other threads read.
#[derive(Debug, Default)]
pub(crate) struct RecordingAccount {
    pub(crate) bytes: AtomicU64,
    /// All bytes that were ever added.
    pub(crate) recorded_bytes: AtomicU64,
    /// The setting `repl-backlog-size`.
    pub(crate) node_bytes_max: AtomicU64,
}

/// The encoded [entries](RecordedEntry) of one replica, oldest first.
#[derive(Debug)]
pub(crate) struct Recording {
    start: u64,
    chunks: VecDeque<Chunk>,
    account: Arc<RecordingAccount>,
}

/// One or more whole entries.
#[derive(Debug)]
struct Chunk {
    bytes: Vec<u8>,
    last_index: u64,
    last_time_ms: u64,
}

impl Recording {
    pub(crate) fn new(start: u64, account: Arc<RecordingAccount>) -> Self {
        Self { start, chunks: VecDeque::new(), account }
    }

    /// The index after which no unit is missing.
    pub(crate) fn start(&self) -> u64 {
        self.start
    }

    /// An index above which there is no unit.
    pub(crate) fn last_index(&self) -> u64 {
        self.chunks.back().map_or(self.start, |chunk| chunk.last_index)
    }

    /// Most bytes of one entry. Its length must also fit in 32 bits, with one more effect.
    #[inline]
    pub(super) fn entry_bytes_max(&self) -> usize {
        self.account.node_bytes_max.load(Relaxed).min(1 << 30) as usize
    }

    /// Adds an encoded entry, or several of which the last has this index, and leaves `entry` empty.
    #[inline]
    pub(crate) fn push(&mut self, index: u64, time_ms: u64, entry: &mut Vec<u8>) {
        match self.chunks.back_mut().filter(|chunk| chunk.bytes.capacity() - chunk.bytes.len() >= entry.len())
        {
            Some(chunk) => {
                chunk.bytes.extend_from_slice(entry);
                (chunk.last_index, chunk.last_time_ms) = (index, time_ms);
            }
            None => self.push_chunk(index, time_ms, entry),
        }
        Self::recycle(entry);
    }

    /// Empties the buffer of an entry, and frees it if it is large.
    #[inline]
    pub(super) fn recycle(entry: &mut Vec<u8>) {
        entry.clear();
        if entry.capacity() > REUSED_BYTES_MAX {
            *entry = Vec::new();
        }
    }

    fn push_chunk(&mut self, last_index: u64, last_time_ms: u64, entry: &mut Vec<u8>) {
        let bytes = if entry.len() > REUSED_BYTES_MAX {
            entry.shrink_to_fit();
            std::mem::take(entry)
        } else {
            let mut bytes =
                Vec::with_capacity(if entry.len() > CHUNK_BYTES / 4 { entry.len() } else { CHUNK_BYTES });
            bytes.extend_from_slice(entry);
            bytes
        };
        // Small entries between large ones would otherwise take a whole chunk each.
        if let Some(last) = self.chunks.back_mut().filter(|last| last.bytes.len() < last.bytes.capacity() / 2)
        {
            let sparse = std::mem::take(&mut last.bytes);
            last.bytes = sparse.as_slice().into();
            self.account.bytes.fetch_sub((sparse.capacity() - last.bytes.capacity()) as u64, Relaxed);
        }
        self.account.bytes.fetch_add(bytes.capacity() as u64, Relaxed);
        self.account.recorded_bytes.fetch_add(bytes.capacity() as u64, Relaxed);
        self.chunks.push_back(Chunk { bytes, last_index, last_time_ms });
    }

    /// The log time of what [`Self::drop_oldest`] would drop.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.chunks.front().map(|chunk| chunk.last_time_ms)
    }

    /// Drops some of the oldest entries, and returns their bytes.
    pub(crate) fn drop_oldest(&mut self) -> u64 {
        let Some(chunk) = self.chunks.pop_front() else { return 0 };
        self.start = chunk.last_index;
        self.account.bytes.fetch_sub(chunk.bytes.capacity() as u64, Relaxed);
        chunk.bytes.capacity() as u64
    }

    /// Drops entries up to `index`. Some of them may stay.
    pub(crate) fn drop_through(&mut self, index: u64) {
        while self.chunks.front().is_some_and(|chunk| chunk.last_index <= index) {
            self.drop_oldest();
        }
    }

    /// Restarts the recording after an entry that could not be recorded, or that another recording has.
    pub(crate) fn restart_after(&mut self, index: u64) {
        self.drop_through(index);
        self.start = self.start.max(index);
    }

    /// Appends the answer to a cursor that is not before the start, and takes its entries' bytes off `room`. `progress` is
    /// what to report if nothing is left unread. An entry above `whole_bytes_max` goes in pieces.
    pub(crate) fn read(
        &self,
        cursor: Cursor,
        mut progress: Progress,
        whole_bytes_max: usize,
        room: &mut usize,
        out: &mut Vec<u8>,
    ) {
        let (mut entries, mut last_index) = (Vec::new(), cursor.after.index);
        for (entry, bytes) in self.entries_after(last_index) {
            if entries.is_empty() && (cursor.offset != 0 || bytes.len() > whole_bytes_max && *room != 0) {
                let rest = bytes.get(cursor.offset as usize..).unwrap_or_default();
                let piece = &rest[..rest.len().min(*room)];
                *room -= piece.len();
                return Answer::Piece { bytes: piece, total: bytes.len() as u32 }.encode(out);
            }
            if bytes.len() > *room {
                (progress.through, progress.unread_since_ms) = (last_index, Some(entry.time_ms));
                break;
            }
            entries.extend_from_slice(bytes);
            *room -= bytes.len();
            last_index = entry.index;
        }
        Answer::Entries { entries: &entries, progress }.encode(out);
    }

    /// All encoded entries, in chunks that divide none.
    pub(crate) fn chunks(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.chunks.iter().map(|chunk| &chunk.bytes[..])
    }

    /// The entries above `index`, each with its encoding.
    pub(crate) fn entries_after(&self, index: u64) -> impl Iterator<Item = (RecordedEntry<'_>, &[u8])> {
        let chunks = self.chunks.range(self.chunks.partition_point(|chunk| chunk.last_index <= index)..);
        let entries = chunks.flat_map(|chunk| {
            let mut rest = &chunk.bytes[..];
            RecordedEntry::decode_all(rest).map_while(move |entry| {
                let entry = entry.ok()?;
                Some((entry, rest.split_off(..RecordedEntry::HEADER_BYTES + entry.units.len())?))
            })
        });
        entries.skip_while(move |(entry, _)| entry.index <= index)
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.drop_through(u64::MAX);
    }
}

impl Group {
    /// The history of what this replica has applied, from the index `from` on.
    pub(crate) fn history(&self, from: u64) -> History {
        let Machine::Partition(machine) = &self.cx.machine else { return History::default() };
        machine.history().between(from, self.cx.raft.applied_index())
    }

    /// What this replica has recorded, and how far that reaches.
    pub(crate) fn recording(&self) -> Option<(&Recording, Progress)> {
        let machine = self.cx.partition()?;
        let (recording, applied) = (machine.recording()?, self.cx.raft.applied_index());
        let is_leader = self.cx.raft.is_leader()
            && self.cx.raft.is_own_term_applied()
            && applied >= self.cx.raft.commit_index();
        Some((
            recording,
            Progress { through: applied.max(recording.last_index()), unread_since_ms: None, is_leader },
        ))
    }
}
