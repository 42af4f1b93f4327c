//! Acts as a replica of one primary: receives its RDB file, and then spools its stream.
//!
//! A broken connection is continued from the primary's backlog. If that no longer reaches back, the import cannot go on.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;

use super::source::{Primary, Source};
use super::spool::Spool;
use crate::cli::access::client::Client;
use crate::cli::access::find::in_parallel;
use crate::cli::data::load::{Input, no_room, spool_file};
use crate::cli::process::pause;
use crate::cli::terminal::progress::{Progress, Total};
use crate::clock::{Clock as _, SystemClock};
use crate::replication::{Piece, Transfer, TransferError};

/// Time between two acknowledgements. The primary starts the stream only after one that follows the file by a moment.
const ACK_US: u64 = 200_000;
/// Silence after which a connection counts as broken. By default a primary sends a PING every 10 s.
const SILENCE_US: u64 = 120_000_000;
/// How long a broken connection is tried again.
const RECONNECT_US: u64 = 60_000_000;
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The resolution of the lag in time.
const ARRIVAL_US: u64 = 100_000;

/// What the threads of one primary share. Offsets are those of its replication stream.
pub(super) struct Feed<'a> {
    pub(super) primary: &'a Primary,
    pub(super) spool: Spool,
    /// The complete RDB file, until it is taken.
    pub(super) file: Mutex<Option<File>>,
    /// The replication id to which the offsets refer.
    pub(super) id: Mutex<Option<String>>,
    /// The offset that the file corresponds to.
    pub(super) start: AtomicU64,
    pub(super) received: AtomicU64,
    /// The offset up to which every command is acknowledged by the cluster.
    pub(super) applied: AtomicU64,
    /// Offsets, each with the time at which the bytes after it began to arrive.
    arrivals: Mutex<VecDeque<(u64, u64)>>,
    /// When the connection broke, unless it has been continued.
    broken_us: Mutex<Option<u64>>,
}

/// The receiving side of one primary.
pub(super) struct Receiver<'a> {
    source: &'a Source,
    feed: &'a Feed<'a>,
    progress: &'a Progress,
    /// The replication id; `None` until the primary has named it.
    id: Option<String>,
    /// The RDB file while it is incomplete.
    file: Option<File>,
}

/// Why a connection has ended.
enum Failure {
    /// Another connection may continue it.
    Broken(anyhow::Error),
    Final(anyhow::Error),
}

/// Receives the RDB file of each primary, and nothing after it.
///
/// # Errors
/// A primary refuses or fails, or there is no room for the files.
pub(super) fn copy(source: &Source, progress: &Progress) -> anyhow::Result<Vec<Input>> {
    progress.phase("receiving", Total::Unknown);
    let copies = in_parallel(&source.primaries, |primary| {
        let feed = Feed::new(primary);
        Receiver::new(source, &feed, progress).run(|| feed.file.lock().is_some())?;
        feed.file.into_inner().map(|file| primary.input(file)).context("the transfer has ended early")
    });
    copies.into_iter().collect()
}

impl<'a> Feed<'a> {
    pub(super) fn new(primary: &'a Primary) -> Self {
        let (spool, file, id, start, received, applied, arrivals, broken_us) = Default::default();
        Self { primary, spool, file, id, start, received, applied, arrivals, broken_us }
    }

    /// For how many µs the connection has been broken, if it is.
    pub(super) fn disconnected_us(&self) -> Option<u64> {
        self.broken_us.lock().map(|since_us| SystemClock.now().boot_us.saturating_sub(since_us))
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

    fn add(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let (offset, now_us) =
            (self.received.fetch_add(bytes.len() as u64, SeqCst), SystemClock.now().boot_us);
        let mut arrivals = self.arrivals.lock();
        if arrivals.back().is_none_or(|(_, at_us)| at_us + ARRIVAL_US <= now_us) {
            arrivals.push_back((offset, now_us));
        }
        drop(arrivals);
        self.spool.write(bytes)
    }
}

impl<'a> Receiver<'a> {
    pub(super) fn new(source: &'a Source, feed: &'a Feed<'a>, progress: &'a Progress) -> Self {
        Self { source, feed, progress, id: None, file: None }
    }

    /// Receives until `is_done`.
    ///
    /// # Errors
    /// The primary refuses, a broken connection cannot be continued, or the spool is full.
    pub(super) fn run(self, is_done: impl Fn() -> bool) -> anyhow::Result<()> {
        self.run_until_promoted(is_done, &AtomicBool::new(false))
    }

    /// Like [`Receiver::run`], but once `is_promoted`, a primary that goes away ends the work.
    ///
    /// # Errors
    /// See [`Receiver::run`].
    pub(super) fn run_until_promoted(
        mut self,
        is_done: impl Fn() -> bool,
        is_promoted: &AtomicBool,
    ) -> anyhow::Result<()> {
        let address = &self.feed.primary.address;
        loop {
            let now_us = || SystemClock.now().boot_us;
            let error = match self.receive(&is_done) {
                Ok(()) => return Ok(()),
                Err(Failure::Broken(_)) if is_done() => return Ok(()),
                // A primary that has only closed this connection may still execute writes, which must be reported.
                Err(Failure::Broken(_)) if is_promoted.load(SeqCst) && !self.source.is_up(address) => {
                    return Ok(());
                }
                Err(Failure::Broken(error)) if self.id.is_some() && self.file.is_none() => {
                    if self.feed.disconnected_us().is_none() {
                        self.progress.warn(&format!("the source {address}: {error:#}; connecting again"));
                    }
                    let broken_us = *self.feed.broken_us.lock().get_or_insert_with(now_us);
                    if now_us() < broken_us + RECONNECT_US {
                        pause(RECONNECT_PAUSE);
                        continue;
                    }
                    error
                }
                Err(Failure::Broken(error) | Failure::Final(error)) => error,
            };
            return Err(error.context(format!("the source {address}")));
        }
    }

    /// Receives on one connection until `is_done`.
    fn receive(&mut self, is_done: &impl Fn() -> bool) -> Result<(), Failure> {
        let mut connection = self.request().map_err(Failure::Broken)?;
        let (mut transfer, mut heard_us, mut acknowledged_us) =
            (Transfer::default(), SystemClock.now().boot_us, 0);
        let mut has_stream = false;
        while !is_done() {
            let (bytes, now_us) =
                (connection.read_bytes().map_err(Failure::Broken)?, SystemClock.now().boot_us);
            heard_us = if bytes.is_empty() { heard_us } else { now_us };
            if now_us > heard_us + SILENCE_US {
                return Err(Failure::Broken(anyhow::anyhow!("it has been silent for two minutes")));
            }
            transfer.push(bytes);
            while let Some(piece) = transfer.next_piece().map_err(|error| self.failure(error))? {
                has_stream |= matches!(piece, Piece::FileEnd | Piece::Continued(_));
                self.take(piece).map_err(Failure::Final)?;
            }
            // Acknowledge only what is applied, so that a WAIT at the source does not count a mere spool as a replica.
            if has_stream && now_us >= acknowledged_us + ACK_US {
                let offset = self.feed.applied.load(SeqCst).to_string();
                connection.send_command(&["REPLCONF", "ACK", &offset]).map_err(Failure::Broken)?;
                acknowledged_us = now_us;
            }
        }
        Ok(())
    }

    /// Connects, and asks for the whole data or for the rest of the stream.
    fn request(&self) -> anyhow::Result<Client> {
        let mut connection = self.source.connect(&self.feed.primary.address)?;
        // Servers refuse what they do not know. Without a version, Valkey 9 breaks off at a hash field that expires.
        drop(connection.try_call(&["REPLCONF", "capa", "eof", "capa", "psync2"])?);
        drop(connection.try_call(&["REPLCONF", "version", "9.0.0"])?);
        match &self.id {
            None => connection.send_command(&["PSYNC", "?", "-1"])?,
            Some(id) => {
                connection.send_command(&["PSYNC", id, &(self.feed.received.load(SeqCst) + 1).to_string()])?
            }
        }
        Ok(connection)
    }

    fn failure(&self, error: TransferError) -> Failure {
        match self.id {
            None => Failure::Final(anyhow::anyhow!("{error}; --scan copies a server without PSYNC")),
            Some(_) => Failure::Broken(error.into()),
        }
    }

    fn take(&mut self, piece: Piece<'_>) -> anyhow::Result<()> {
        match (piece, &mut self.file) {
            (Piece::Full { .. }, _) if self.id.is_some() => anyhow::bail!(
                "it cannot continue its stream, because it has restarted or its repl-backlog-size is too small"
            ),
            (Piece::Full { id, offset }, _) => {
                (self.id, self.file) = (Some(id), Some(spool_file()?));
                let feed = self.feed;
                feed.id.lock().clone_from(&self.id);
                [&feed.start, &feed.received, &feed.applied]
                    .iter()
                    .for_each(|counter| counter.store(offset, SeqCst));
            }
            (Piece::Continued(id), _) if self.id.is_some() => {
                self.id = id.or_else(|| self.id.take());
                *self.feed.broken_us.lock() = None;
                self.feed.id.lock().clone_from(&self.id);
            }
            (Piece::File(bytes), Some(file)) => {
                file.write_all(bytes).map_err(|error| no_room(&error))?;
                self.progress.add(0, bytes.len() as u64);
            }
            (Piece::FileEnd, Some(file)) => {
                file.rewind()?;
                *self.feed.file.lock() = self.file.take();
            }
            (Piece::Stream(bytes), _) => self.feed.add(bytes)?,
            _ => anyhow::bail!(TransferError::Malformed),
        }
        Ok(())
    }
}
