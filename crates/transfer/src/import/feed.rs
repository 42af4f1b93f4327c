//! What the threads of one primary share. Offsets are those of its replication stream.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use ringfort_engine::clock::{Clock as _, SystemClock};

use super::replica_set::ReplicaSet;
use super::source::Primary;
use super::source_history::{Relation, SourceHistory};
use super::spool::Spool;
use super::state::KeptStream;
use crate::import::core::Checkpoint;
use crate::import::core::cut_over::StreamView;

/// The resolution of the lag in time.
const ARRIVAL_US: u64 = 100_000;

/// The import of one primary, and of its successors.
pub(super) struct Feed<'a> {
    /// The slots, and the address at the start of the import.
    pub(super) primary: &'a Primary,
    pub(super) servers: ReplicaSet,
    pub(super) history: Mutex<SourceHistory>,
    /// Whether the cluster may lack what was written since the load of the primary's last copy began.
    pub(super) has_lost_writes: AtomicBool,
    /// The stream that is being received.
    stream: Mutex<Arc<Stream>>,
    /// The latest complete copy, until it is taken.
    pub(super) copy: Mutex<Option<FullCopy>>,
    /// Whether a thread loads a copy or applies a stream, which may be one that has ended.
    pub(super) is_applying: AtomicBool,
    /// When the connection broke, unless there is a new one.
    pub(super) broken_us: Mutex<Option<u64>>,
    /// About how many keys the primary had when it was last followed.
    pub(super) keys: AtomicU64,
    /// How many new copies its commands have needed in quick succession.
    pub(super) needed_copies: AtomicU64,
    /// The [time of the source](Checkpoint::source_ms) that the cluster has reached. `None` while it may have a part of a copy
    /// or of a transaction.
    pub(super) complete_until_ms: Mutex<Option<u64>>,
    /// The last such time that was known.
    pub(super) reached_ms: Mutex<Option<u64>>,
}

/// An RDB file, with the stream that follows it.
pub(super) struct FullCopy {
    pub(super) file: File,
    pub(super) stream: Arc<Stream>,
    pub(super) relation: Relation,
}

/// The commands after one copy.
#[derive(Default)]
pub(super) struct Stream {
    spool: Spool,
    /// With `--state`, the files that take the place of `spool`.
    pub(super) kept: Option<KeptStream>,
    /// Where this process begins to read.
    pub(super) start: Checkpoint,
    /// The offset up to which all complete commands are applied; `None` before the first read.
    pub(super) examined: Mutex<Option<u64>>,
    pub(super) received: AtomicU64,
    /// The offset up to which every command is acknowledged by the cluster.
    pub(super) applied: AtomicU64,
    /// The offset of the last write among those commands, or of the copy.
    pub(super) written: AtomicU64,
    /// Whether the cluster has the copy.
    pub(super) is_loaded: AtomicBool,
    /// Whether only a new copy can continue the import.
    pub(super) has_ended: AtomicBool,
    /// Offsets, each with the time at which the bytes after it began to arrive.
    arrivals: Mutex<VecDeque<(u64, u64)>>,
}

/// The stream has a command whose effect only a new copy can bring.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NeedsCopy(pub(super) String);

impl<'a> Feed<'a> {
    pub(super) fn new(primary: &'a Primary) -> Self {
        let stream = Mutex::new(Arc::new(Stream { has_ended: true.into(), ..Stream::default() }));
        let servers = ReplicaSet::new(&primary.address);
        Self {
            primary,
            servers,
            stream,
            copy: Mutex::default(),
            is_applying: AtomicBool::new(false),
            broken_us: Mutex::default(),
            keys: AtomicU64::new(0),
            needed_copies: AtomicU64::new(0),
            complete_until_ms: Mutex::default(),
            reached_ms: Mutex::default(),
            history: Mutex::default(),
            has_lost_writes: AtomicBool::new(false),
        }
    }

    pub(super) fn stream(&self) -> Arc<Stream> {
        self.stream.lock().clone()
    }

    pub(super) fn view(&self) -> StreamView {
        let stream = self.stream();
        // Offsets, ids and the end are read in this order, so that an id never appears with another stream's offsets.
        let applied = stream.applied.load(SeqCst);
        let received = stream.received.load(SeqCst);
        let complete_until_ms = *self.complete_until_ms.lock();
        let ids = self.servers.ids();
        StreamView {
            received,
            applied,
            needs_copy: self.applied().is_none(),
            complete_until_ms,
            is_connected: self.disconnected_us().is_none(),
            primary: self.servers.primary(),
            ids,
        }
    }

    /// Records that the cluster has whole transactions up to `source_ms`, which is 0 if the source has told no time.
    pub(super) fn set_complete_until(&self, source_ms: u64) {
        *self.complete_until_ms.lock() = Some(source_ms);
        *self.reached_ms.lock() = (source_ms != 0).then_some(source_ms);
    }

    /// Ends the stream, and starts another at `start`.
    pub(super) fn start_stream(&self, start: Checkpoint, kept: Option<KeptStream>) {
        let received = kept.as_ref().map_or(start.offset, |kept| kept.spool.end());
        let mut stream = self.stream.lock();
        stream.has_ended.store(true, SeqCst);
        *stream = Arc::new(Stream {
            kept,
            start,
            received: received.into(),
            applied: start.offset.into(),
            written: start.offset.into(),
            ..Stream::default()
        });
    }

    /// The offset that the cluster has reached; `None` while it waits for a copy.
    pub(super) fn applied(&self) -> Option<u64> {
        let stream = self.stream.lock();
        (stream.is_loaded.load(SeqCst) && !stream.has_ended.load(SeqCst)).then(|| stream.applied.load(SeqCst))
    }

    /// Whether a copy is complete, and no earlier stream is being applied.
    pub(super) fn can_load(&self) -> bool {
        self.copy.lock().is_some() && !self.is_applying.load(SeqCst)
    }

    /// Whether anything that has arrived is still on its way into the cluster.
    pub(super) fn is_busy(&self) -> bool {
        self.copy.lock().is_some() || self.is_applying.load(SeqCst)
    }

    /// For how many µs the connection has been broken, if it is.
    pub(super) fn disconnected_us(&self) -> Option<u64> {
        self.broken_us.lock().map(|since_us| SystemClock.now().boot_us.saturating_sub(since_us))
    }
}

impl Stream {
    /// An offset after which no write was received. A source that has lost only PINGs has not gone back.
    pub(super) fn last_write(&self) -> u64 {
        let received = self.received.load(SeqCst);
        if self.applied.load(SeqCst) < received { received } else { self.written.load(SeqCst) }
    }

    /// The bytes that are received but not applied, and for how many µs the oldest of them have waited.
    pub(super) fn lag(&self) -> (u64, u64) {
        let (applied, mut arrivals) = (self.applied.load(SeqCst), self.arrivals.lock());
        let bytes = self.received.load(SeqCst).saturating_sub(applied);
        while arrivals.get(1).is_some_and(|(offset, _)| *offset <= applied) {
            arrivals.pop_front();
        }
        let oldest = arrivals.front().filter(|_| bytes != 0);
        (bytes, oldest.map_or(0, |(_, at_us)| SystemClock.now().boot_us - at_us))
    }

    /// Appends received bytes.
    ///
    /// # Errors
    /// The disk or the spool is full.
    pub(super) fn add(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let (offset, now_us) =
            (self.received.fetch_add(bytes.len() as u64, SeqCst), SystemClock.now().boot_us);
        let mut arrivals = self.arrivals.lock();
        if arrivals.back().is_none_or(|(_, at_us)| at_us + ARRIVAL_US <= now_us) {
            arrivals.push_back((offset, now_us));
        }
        drop(arrivals);
        self.spool().write(bytes)
    }

    pub(super) fn spool(&self) -> &Spool {
        self.kept.as_ref().map_or(&self.spool, |kept| &kept.spool)
    }
}
