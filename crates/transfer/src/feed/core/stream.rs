//! A feed's stream: what to ask the nodes, and the batches that their answers become.
//!
//! # Invariants
//! - The order of the merge cannot be reproduced. So a batch must be durable before a reader gets it, and before its
//!   positions are sent to the nodes.
//! - Nothing is skipped under one id: whatever cannot be sent ends the stream.
//! - No unit is taken from a log that differs from the one that was read before.

use std::sync::Arc;

use ringfort_engine::clock::Now;
use ringfort_ordered::sort;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::{Answer, Cursor, History, Position, StateId};
use twox_hash::XxHash3_64;

use super::checkpoint::Bookmark;
use super::encode::Encoder;
use super::ids::FormerIds;
use super::merge::{Block, Merge};
use super::sources::{Sources, WAIT_MS};
use super::{Checkpoint, Dialect, Failure, Gap, Recovered, Server, Stop};

/// Memory of unsent units from which only the awaited partitions are read. Twice as much is a gap.
pub const QUEUED_BYTES_MAX: usize = 256 << 20;
/// Bytes at which a batch takes no further block.
const BATCH_BYTES: usize = 4 << 20;
/// Time between two PINGs. They keep replicas from timing out, and store the positions of idle partitions.
const PING_US: u64 = 1_000_000;

/// The state of one feed.
#[derive(Debug)]
pub struct Feed {
    map: Arc<ClusterMap>,
    /// The next checkpoint, without its bookmarks.
    checkpoint: Checkpoint,
    /// The offset after the last batch.
    offset: u64,
    encoder: Encoder,
    /// `None` before the first stream, and after a gap or a stop.
    stream: Option<Stream>,
    stopped: Option<Stop>,
    /// The epoch of the newest known function libraries, and their sources.
    libraries: Option<(u64, Vec<Vec<u8>>)>,
    ping_due_us: u64,
    reads: usize,
    queued_bytes_max: usize,
}

/// The next bytes of the stream, which are never empty, and the state after them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Whole commands and transactions.
    pub bytes: Vec<u8>,
    /// To be stored with the bytes.
    pub checkpoint: Checkpoint,
}

#[derive(Debug)]
struct Stream {
    merge: Merge,
    sources: Sources,
    limit: Limit,
}

/// How far the merge may go.
#[derive(Debug)]
enum Limit {
    None,
    /// Not at all, because a cut is being taken.
    Held,
    Cut(Vec<Position>),
}

impl Feed {
    /// Continues after the last batch of a backlog. `queued_bytes_max` is [`QUEUED_BYTES_MAX`], except in tests.
    pub fn new(
        map: Arc<ClusterMap>,
        dialect: Dialect,
        recovered: Recovered,
        queued_bytes_max: usize,
    ) -> Self {
        let Recovered { mut checkpoint, offset, is_damaged } = recovered;
        let bookmarks = std::mem::take(&mut checkpoint.bookmarks);
        if !bookmarks.is_empty() && checkpoint.histories.len() != bookmarks.len() {
            checkpoint.histories = bookmarks.iter().map(|it| History::unknown(it.after.index)).collect();
        }
        let mut feed = Self {
            map: Arc::clone(&map),
            stream: (!bookmarks.is_empty())
                .then(|| Stream::new(Merge::new(bookmarks), checkpoint.complete_ms)),
            checkpoint,
            offset,
            encoder: Encoder::new(dialect, map.implied_tags().clone()),
            stopped: None,
            libraries: None,
            ping_due_us: 0,
            reads: 0,
            queued_bytes_max,
        };
        if feed.checkpoint.has_gone_back {
            feed.stopped = Some(Stop::GoneBack(feed.checkpoint.last_gap.clone()));
            // After damage, the backlog has removed the batch that recorded the stop.
            feed.encoder.command(&["PING"]);
        } else if is_damaged {
            feed.fail(Gap::Damaged.into());
        } else if feed.stream.is_some() && feed.checkpoint.dialect != dialect.fingerprint() {
            feed.fail(Gap::OtherDialect.into());
        }
        feed.set_map(map);
        feed
    }

    /// Gives what this process sends an [id of its own](super::ids), made from a `random` one. Call it before the first batch.
    pub fn renew_id(&mut self, random: String) {
        if !self.checkpoint.id.is_empty() {
            self.checkpoint.replace_id(random, self.offset);
        }
    }

    /// Forgets what the readers have got, so that all copy afresh.
    pub(crate) fn accept_loss(&mut self) {
        self.stopped = None;
        self.checkpoint.has_gone_back = false;
        self.checkpoint.id.clear();
        self.checkpoint.former = FormerIds::default();
        self.checkpoint.histories.clear();
        self.fail(Gap::AcceptedLoss.into());
    }

    /// See [`Checkpoint::state_ids`].
    pub(crate) fn state_ids(&self) -> Vec<StateId> {
        self.checkpoint.state_ids()
    }

    /// See [`Checkpoint::has_forgotten`].
    pub fn has_forgotten(&self, id: &[u8], offset: u64) -> bool {
        self.checkpoint.has_forgotten(id, offset)
    }

    /// Stops unless the leaders' `histories` include the `state_ids` that the feed had before it asked for them. Reads cannot show
    /// that a log is too short, since any replica may lag.
    pub(crate) fn check_histories(&mut self, state_ids: &[StateId], histories: &[History]) {
        if let Some(partition) = StateId::first_lost(state_ids, histories) {
            self.stop(Stop::lost(partition));
        }
    }

    /// The newest known map.
    pub fn map(&self) -> &Arc<ClusterMap> {
        &self.map
    }

    /// Takes a map of the cluster, unless a newer one is known.
    pub fn set_map(&mut self, map: Arc<ClusterMap>) {
        if map.epoch < self.map.epoch {
            return;
        }
        self.map = map;
        let Some(Stream { merge, .. }) = &self.stream else { return };
        let recovered = self.map.groups.iter().enumerate().position(|(p, group)| {
            merge
                .wanted(p)
                .is_some_and(|at| at.splits == self.map.splits() && at.incarnation < group.incarnation)
        });
        if let Some(partition) = recovered {
            self.fail(Gap::Recovered(partition as u16).into());
        }
    }

    /// The replication id, while there is a stream.
    pub fn id(&self) -> Option<&str> {
        self.stream.as_ref().map(|_| &*self.checkpoint.id)
    }

    /// The offset after all that was merged, including the next batch.
    pub fn offset(&self) -> u64 {
        self.offset + self.encoder.bytes() as u64
    }

    /// The number of streams that have ended, and why the last one has.
    pub(crate) fn gaps(&self) -> (u64, &str) {
        (self.checkpoint.gaps, &self.checkpoint.last_gap)
    }

    /// Why this process starts no further stream.
    pub(crate) fn stopped(&self) -> Option<&Stop> {
        self.stopped.as_ref()
    }

    /// The memory of unsent units.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.stream.as_ref().map_or(0, |stream| stream.merge.bytes() + stream.sources.bytes())
    }

    /// The age of the oldest change that may be missing from the batches so far.
    pub(crate) fn lag_ms(&self, now: Now) -> u64 {
        // A read that is still waiting says that its partitions have nothing new.
        let complete_ms = self.stream.as_ref().map(|stream| stream.complete_ms(2 * u64::from(WAIT_MS)));
        match complete_ms.unwrap_or(self.checkpoint.complete_ms) {
            0 => 0,
            complete_ms => now.wall_ms.saturating_sub(complete_ms),
        }
    }

    /// Whether the shell must take a cut, and call [`Feed::start`]. The last batch of the previous stream comes first.
    pub fn needs_start(&self) -> bool {
        self.stream.is_none() && self.stopped.is_none() && self.encoder.bytes() == 0
    }

    /// Starts a stream with a new id, after a cut that was taken at the Unix time `at_ms` while the nodes recorded.
    /// The `histories` are those of the cut, as far as they are known.
    pub fn start(&mut self, id: String, cut: &[Position], histories: &[History], at_ms: u64) {
        if self.needs_start() {
            self.stream = Some(Stream::new(Merge::new(cut.iter().copied().map(Bookmark::at)), at_ms));
            self.checkpoint.replace_id(id, self.offset);
            let history = |at: &Position| {
                histories
                    .get(usize::from(at.partition.0))
                    .cloned()
                    .unwrap_or_else(|| History::unknown(at.index))
            };
            self.checkpoint.histories = cut.iter().map(history).collect();
            self.checkpoint.first_offset = self.offset;
            self.checkpoint.dialect = self.encoder.dialect.fingerprint();
            self.ping_due_us = 0;
        }
    }

    /// Ends the stream, and starts no other.
    pub fn stop(&mut self, stop: impl Into<Stop>) {
        if self.stopped.is_none() {
            self.fail(Failure::Stop(stop.into()));
        }
    }

    fn fail(&mut self, failure: Failure) {
        self.stream = None;
        self.checkpoint.gaps = self.checkpoint.gaps.saturating_add(1);
        self.checkpoint.last_gap = failure.to_string();
        // A last batch stores the end. Otherwise a restart would meet the same change again, even after the cure.
        self.encoder.command(&["PING"]);
        if let Failure::Stop(stop) = failure {
            self.checkpoint.has_gone_back = matches!(stop, Stop::GoneBack(_));
            self.stopped = Some(stop);
        }
    }

    /// The epoch of the newest known function libraries, and their sources.
    pub(crate) fn libraries(&self) -> Option<(u64, &[Vec<u8>])> {
        self.libraries.as_ref().map(|(epoch, codes)| (*epoch, &codes[..]))
    }

    /// Takes the libraries of a node that had the map of `epoch` before it was asked, and sends them if they differ.
    pub(crate) fn set_libraries(&mut self, epoch: u64, codes: Vec<Vec<u8>>) {
        if self.libraries.as_ref().is_some_and(|(known, _)| *known > epoch) {
            return;
        }
        // Checking a library runs its code, and most maps change no library.
        let known = self.libraries.as_ref().map_or(&[][..], |(_, known)| known);
        let mut changed = codes.iter().filter(|code| !known.contains(code));
        if let Err(lacking) = changed.try_for_each(|code| self.encoder.dialect.admit_library(code)) {
            self.stop(lacking);
        }
        self.libraries = Some((epoch, codes));
        let codes = self.libraries.iter().flat_map(|(_, codes)| codes);
        let payload = ringfort_rdb::functions::dump(codes.map(Vec::as_slice));
        let hash = XxHash3_64::oneshot(&payload);
        if std::mem::replace(&mut self.checkpoint.libraries_hash, hash) != hash && self.stream.is_some() {
            self.encoder.command(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"FLUSH"]);
        }
    }

    /// Asks the replicas to acknowledge their offsets at once.
    pub(crate) fn request_acks(&mut self) {
        if self.stream.is_some() && self.encoder.bytes() < BATCH_BYTES {
            self.encoder.command(&["REPLCONF", "GETACK", "*"]);
        }
    }

    /// Returns what to read next from one of a node's `workers`, which may be nothing for now.
    pub fn cursors(&mut self, node: &NodeId, worker: u16, workers: u16, now: Now) -> Vec<Cursor> {
        let is_full = self.queued_bytes() > self.queued_bytes_max;
        let Some(Stream { merge, sources, .. }) = &mut self.stream else { return Vec::new() };
        let partitions = (usize::from(worker)..merge.partitions()).step_by(workers.max(1).into());
        let mut cursors: Vec<_> = partitions
            .filter_map(|partition| merge.wanted(partition))
            .filter(|after| !is_full || merge.awaits(after.partition))
            .filter_map(|after| sources.cursor(&self.map, node, after, now))
            .collect();
        if is_full {
            // Large entries that arrive side by side could overflow, although each of them fits.
            let furthest = sources.incomplete().filter(|(_, partition)| merge.awaits(*partition)).max();
            let furthest = furthest.map(|(_, partition)| partition);
            cursors.retain(|cursor| cursor.offset == 0 || Some(cursor.after.partition) == furthest);
        }
        // The bytes of a reply go to its first cursors. Counting would let workers that take turns always start alike.
        self.reads += 1;
        let first = XxHash3_64::oneshot(&self.reads.to_le_bytes()) as usize % cursors.len().max(1);
        cursors.rotate_left(first);
        // One large entry is finished before the next begins, which bounds their memory.
        sort::by_key(&mut cursors, |cursor| cursor.offset == 0);
        cursors
    }

    /// Takes a node's reply to a read of `cursors`, or `None` if the read has failed.
    pub fn handle_reply(&mut self, node: &NodeId, cursors: &[Cursor], reply: Option<&[u8]>, now: Now) {
        let Some(Stream { merge, sources, .. }) = &mut self.stream else { return };
        if reply.is_none() {
            sources.drop_pieces_of(node);
        }
        let answers = reply.and_then(|reply| Answer::decode_with_histories(reply).ok());
        let answers = answers.filter(|answers| answers.len() == cursors.len()).unwrap_or_default();
        let handled = cursors.iter().enumerate().try_for_each(|(nth, cursor)| {
            // Another node may have answered meanwhile.
            if merge.wanted(cursor.after.partition.0.into()) != Some(cursor.after) {
                return Ok(());
            }
            let Some((answer, history)) = answers.get(nth) else {
                sources.fail(&self.map, node, cursor.after, now);
                return Ok(());
            };
            let partition = usize::from(cursor.after.partition.0);
            let known = &mut self.checkpoint.histories[partition];
            let is_same_log = match (history, answer) {
                (Some(history), _) => known.join(history),
                (None, Answer::Entries { progress, .. }) => known.join(&History::unknown(progress.through)),
                (None, _) => true,
            };
            if !is_same_log {
                return Err(Stop::lost(partition).into());
            }
            if let Answer::Piece { total, .. } = *answer
                && total as usize > 2 * self.queued_bytes_max
            {
                return Err(Gap::TooLarge { partition: cursor.after.partition.0, mib: total >> 20 }.into());
            }
            sources.handle(&self.map, merge, node, (*cursor, *answer), now)
        });
        if let Err(failure) = handled {
            self.fail(failure);
        } else if self.queued_bytes() > 2 * self.queued_bytes_max {
            self.fail(Gap::Overflow.into());
        }
    }

    /// Stops the merge, so that it stays before a cut that is taken afterwards.
    pub fn hold(&mut self) {
        self.set_limit(Limit::Held);
    }

    /// Lets the merge go on exactly up to `cut`. Returns false if it is past that already, or has no stream.
    pub fn stop_at(&mut self, cut: &[Position]) -> bool {
        let is_before = self.stream.as_ref().is_some_and(|stream| stream.merge.is_before(cut));
        self.set_limit(if is_before { Limit::Cut(cut.to_vec()) } else { Limit::None });
        is_before
    }

    /// Ends [`Feed::hold`] and [`Feed::stop_at`].
    pub fn release(&mut self) {
        self.set_limit(Limit::None);
    }

    fn set_limit(&mut self, limit: Limit) {
        if let Some(stream) = &mut self.stream {
            stream.limit = limit;
        }
    }

    /// Whether the batches so far have all changes up to these positions.
    pub fn has_sent(&self, positions: &[Position]) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.merge.has_sent(positions))
    }

    /// Merges what can be sent. Call it after each reply, and at least every second.
    pub fn take_batch(&mut self, now: Now) -> Option<Batch> {
        if let Some(Err(failure)) = self.stream.as_mut().map(|it| it.merge_into(&mut self.encoder, &self.map))
        {
            self.fail(failure);
        }
        if let Some(stream) = &self.stream {
            stream.pass_on_histories(&mut self.checkpoint.histories);
            self.checkpoint.complete_ms = stream.complete_ms(0);
            if now.boot_us >= self.ping_due_us {
                self.ping_due_us = now.boot_us + PING_US;
                match self.encoder.dialect.server {
                    // A second site tells from this time how much it may lack.
                    Server::Ringfort => {
                        self.encoder.command(&["PING", &self.checkpoint.complete_ms.to_string()])
                    }
                    _ => self.encoder.command(&["PING"]),
                }
            }
        }
        let bytes = Some(self.encoder.take()).filter(|bytes| !bytes.is_empty())?;
        self.offset += bytes.len() as u64;
        let bookmarks = self.stream.as_ref().map(|stream| stream.merge.bookmarks()).unwrap_or_default();
        for (history, bookmark) in self.checkpoint.histories.iter_mut().zip(&bookmarks) {
            *history = history.between(bookmark.after.index, 0);
        }
        let checkpoint = Checkpoint { bookmarks, ..self.checkpoint.clone() };
        Some(Batch { bytes, checkpoint })
    }
}

impl Stream {
    fn new(merge: Merge, complete_ms: u64) -> Self {
        Self { sources: Sources::new(merge.partitions(), complete_ms), merge, limit: Limit::None }
    }

    /// The Unix time in ms before which all changes were merged, if the nodes' answers stay true for `valid_ms`.
    fn complete_ms(&self, valid_ms: u64) -> u64 {
        self.sources.complete_ms().saturating_add(valid_ms).min(self.merge.oldest_ms().unwrap_or(u64::MAX))
    }

    /// Gives each child its parent's history, if the merge has just passed a split.
    fn pass_on_histories(&self, histories: &mut Vec<History>) {
        let count = self.merge.partitions();
        if histories.len() != count {
            let children = self.merge.bookmarks().into_iter().enumerate();
            *histories = children
                .map(|(child, first)| {
                    histories[child * histories.len() / count].between(0, first.after.index)
                })
                .collect();
        }
    }

    fn merge_into(&mut self, encoder: &mut Encoder, map: &ClusterMap) -> Result<(), Failure> {
        let Self { merge, sources, limit } = self;
        let cut = match limit {
            Limit::Held => return Ok(()),
            Limit::Cut(cut) if cut[0].splits == merge.splits() => Some(&cut[..]),
            Limit::Cut(_) | Limit::None => None,
        };
        let mut block = Block::default();
        merge.rotate();
        while merge.take_block(cut, &mut block) {
            encoder.block(&block, merge.partitions())?;
            if encoder.bytes() >= BATCH_BYTES {
                return Ok(());
            }
        }
        if cut.is_none()
            && let Some(count) = merge.splits().checked_add(1).and_then(|splits| map.partitions_after(splits))
            && let Some(children) = merge.children(count)?
        {
            *sources = Sources::new(children.partitions(), sources.complete_ms());
            *merge = children;
        }
        Ok(())
    }
}
