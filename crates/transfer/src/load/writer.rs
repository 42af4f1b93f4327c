//! Collects keys into a batch for each partition, and writes the batches on several threads.
//!
//! Strings without an expiry share one MSET, so that the cluster does its work per command once for a thousand keys.
//! Batches overtake each other, which is harmless because a source has each key once.
//!
//! Memory is bounded: the open batches hold about 16 MiB, and each thread has one batch with one more waiting.

use std::ops::Range;
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::Context as _;
use crossbeam::channel::{Sender, bounded};
use parking_lot::Mutex;
use ringfort_net::system::spawn_thread;
use ringfort_ordered::OrderedMap;
use ringfort_rdb::Value;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId, Slot};
use ringfort_toolkit::terminal::progress::Counts;

use super::commands::{self, Batch, Sink};
use super::leaders::{Connections, Leaders};
use super::{Content, KeyRecord, missing, quoted};

/// Batches in flight.
const THREADS: usize = 8;
/// Bytes of all open batches together, and of one, at which a batch is sent.
const OPEN_BYTES: usize = 16 << 20;
const BATCH_BYTES: usize = 256 << 10;
/// Keys at which a batch is sent. A node takes that many commands of a connection at once.
const BATCH_KEYS: usize = 1000;
/// How often a value is written in pieces before its wrong length is an error.
pub(super) const ATTEMPTS_MAX: usize = 3;

/// Writes keys to the cluster. A key is certain to be stored only once [`Writer::finish`] has succeeded.
pub(crate) struct Writer {
    /// The count by which keys are collected. After a split, a batch is divided when it is sent.
    partitions: PartitionCount,
    tags: ImpliedTags,
    /// The database of the open batches.
    database: u8,
    /// The open batch of each partition.
    open: Vec<Open>,
    /// `None` once the threads have been told to end.
    queue: Option<Sender<(u8, Open)>>,
    threads: Vec<JoinHandle<()>>,
    /// The first error of any thread.
    error: Arc<Mutex<Option<anyhow::Error>>>,
    /// For large values, which the caller's thread writes itself.
    connections: Connections,
    /// `Some` if keys that exist are skipped.
    skipped: Option<Arc<Skipped>>,
    /// The keys and bytes that the cluster has acknowledged.
    written: Arc<Counts>,
}

/// The skipped keys that the caller has not taken yet.
pub(super) type Skipped = Mutex<Vec<SkippedKey>>;

pub(super) struct SkippedKey {
    pub(super) database: u8,
    pub(super) key: Vec<u8>,
    /// Whether an earlier attempt of this load may have created the key.
    pub(super) is_resent: bool,
}

/// A batch that is being filled.
#[derive(Default)]
struct Open {
    keys: Vec<OpenKey>,
    /// The bytes of all keys.
    encoded: Batch,
}

struct OpenKey {
    slot: Slot,
    bytes: Range<usize>,
    /// The number of commands in those bytes; `None` if they are a key and a value for the MSET.
    commands: Option<usize>,
    /// Empty unless keys that exist are skipped.
    name: Vec<u8>,
}

impl Open {
    fn write(
        &self,
        database: u8,
        connections: &mut Connections,
        skipped: Option<&Skipped>,
    ) -> anyhow::Result<()> {
        let first_attempt = connections.attempts;
        connections.across_splits(|connections, count| {
            let is_second_round = connections.attempts != first_attempt;
            let mut existing = Vec::new();
            let mut by_partition: OrderedMap<PartitionId, Vec<&OpenKey>> = OrderedMap::new();
            for key in &self.keys {
                by_partition.entry(count.of(key.slot)).or_default().push(key);
            }
            for (partition, keys) in by_partition {
                let (strings, others): (Vec<_>, Vec<_>) =
                    keys.into_iter().partition(|key| key.commands.is_none());
                let mut batch = Batch::of(database, partition, count);
                if !strings.is_empty() {
                    batch.start(1 + 2 * strings.len()).bulk(b"MSET");
                }
                for key in strings.iter().chain(&others) {
                    batch.bytes.extend_from_slice(&self.encoded.bytes[key.bytes.clone()]);
                    batch.len += key.commands.unwrap_or(0);
                }
                batch.accepted_error = skipped.map(|_| missing::NAME_TAKEN);
                let before = connections.attempts;
                let replies = connections.run(partition, &batch)?;
                let is_resent = is_second_round || connections.attempts > before + 1;
                if skipped.is_some() {
                    let refused =
                        replies.iter().skip(1).zip(others).filter(|(it, _)| it.as_bytes() != Some(b"OK"));
                    existing.extend(refused.map(|(_, key)| SkippedKey {
                        database,
                        key: key.name.clone(),
                        is_resent,
                    }));
                }
            }
            if let Some(skipped) = skipped {
                skipped.lock().append(&mut existing);
            }
            Ok(())
        })
    }
}

/// Executes each piece of a large value before it takes the next.
pub(super) struct Direct<'a> {
    connections: &'a mut Connections,
    written: &'a Counts,
    pub(super) database: u8,
    pub(super) slot: Slot,
    pub(super) piece: Batch,
    /// The reply to the last command, if it was an integer.
    last_integer: Option<i64>,
}

impl Writer {
    pub(super) fn start(
        leaders: &Arc<Leaders>,
        skipped: Option<Arc<Skipped>>,
        written: Arc<Counts>,
    ) -> anyhow::Result<Self> {
        let (queue, batches) = bounded::<(u8, Open)>(1);
        let (error, own) = (Arc::new(Mutex::new(None)), Connections::new(leaders.clone()));
        let spawn = |_| {
            let (batches, mut connections, first_error) = (batches.clone(), own.sibling(), error.clone());
            let (skipped, written) = (skipped.clone(), written.clone());
            spawn_thread("load", move || {
                if let Err(error) = batches.iter().try_for_each(|(database, open)| {
                    open.write(database, &mut connections, skipped.as_deref())?;
                    written.add(open.keys.len() as u64, open.encoded.bytes.len() as u64);
                    anyhow::Ok(())
                }) {
                    // Record the cause before the other threads fail because of it.
                    first_error.lock().get_or_insert(error);
                    connections.abandon();
                }
            })
        };
        let threads = (0..THREADS).map(spawn).collect::<Result<_, _>>().context("cannot start a thread")?;
        let partitions = leaders.partitions();
        Ok(Self {
            partitions,
            tags: leaders.tags.clone(),
            database: 0,
            open: partitions.iter().map(|_| Open::default()).collect(),
            queue: Some(queue),
            threads,
            error,
            connections: own,
            skipped,
            written,
        })
    }

    /// Writes a key in `database`. The [`Filter`](super::Filter) must have routed it there.
    ///
    /// # Errors
    /// This key or an earlier one could not be written.
    pub(crate) fn put(&mut self, database: u8, record: &KeyRecord) -> anyhow::Result<()> {
        let slot = self.tags.slot_in(database, &record.key);
        let partition = self.partitions.of(slot);
        if let Some(value) = record.value.large() {
            let written = self.put_large(database, slot, record, value);
            return written
                .map(|()| self.written.add(1, 0))
                .map_err(|error| self.cause(error.context(format!("key {}", quoted(&record.key)))));
        }
        if database != self.database {
            self.send_all()?;
            self.database = database;
        }
        let bytes_max = BATCH_BYTES.min(OPEN_BYTES / self.open.len());
        let open = &mut self.open[usize::from(partition.0)];
        let (start, commands_before) = (open.encoded.bytes.len(), open.encoded.len);
        let mut name = Vec::new();
        let commands = if self.skipped.is_some() {
            name.extend_from_slice(&record.key);
            missing::write(record, &mut open.encoded)?;
            Some(1)
        } else if let (Content::Plain(Value::String(string)), None) = (&record.value, record.expires_ms) {
            let mut out = ReplyWriter::new(&mut open.encoded.bytes, Protocol::Resp2);
            out.bulk(&record.key);
            out.bulk(string);
            None
        } else {
            commands::write(record, &mut open.encoded)?;
            Some(open.encoded.len - commands_before)
        };
        open.keys.push(OpenKey { slot, bytes: start..open.encoded.bytes.len(), commands, name });
        if open.keys.len() == BATCH_KEYS
            || open.encoded.bytes.len() + size_of_val(&open.keys[..]) >= bytes_max
        {
            self.send(partition)?;
        }
        Ok(())
    }

    /// Waits until all keys are acknowledged.
    ///
    /// # Errors
    /// A key could not be written.
    pub(crate) fn finish(mut self) -> anyhow::Result<()> {
        self.send_all()?;
        self.join();
        self.error.lock().take().map_or(Ok(()), Err)
    }

    fn send_all(&mut self) -> anyhow::Result<()> {
        self.partitions.iter().try_for_each(|partition| self.send(partition))
    }

    fn send(&mut self, partition: PartitionId) -> anyhow::Result<()> {
        let open = std::mem::take(&mut self.open[usize::from(partition.0)]);
        if open.keys.is_empty() {
            return Ok(());
        }
        // After an error every thread ends with its next batch, so the queue closes.
        let is_queued = self.queue.as_ref().is_some_and(|queue| queue.send((self.database, open)).is_ok());
        if is_queued { Ok(()) } else { Err(self.cause(anyhow::anyhow!("the load has failed"))) }
    }

    /// Returns the first error of the threads, which makes everything else fail, or else `error`.
    fn cause(&self, error: anyhow::Error) -> anyhow::Error {
        self.error.lock().take().unwrap_or(error)
    }

    fn put_large(
        &mut self,
        database: u8,
        slot: Slot,
        record: &KeyRecord,
        value: &Value,
    ) -> anyhow::Result<()> {
        let connections = &mut self.connections;
        let mut direct = Direct {
            connections,
            written: &self.written,
            database,
            slot,
            piece: Batch::default(),
            last_integer: None,
        };
        if let Some(skipped) = &self.skipped {
            if !missing::write_large(record, value, &self.tags, &mut direct)? {
                skipped.lock().push(SkippedKey { database, key: record.key.to_vec(), is_resent: false });
            }
            return Ok(());
        }
        let Some((count, len)) = commands::length(value) else {
            return commands::write(record, &mut direct).and_then(|()| direct.end_piece());
        };
        // Between two pieces the key may be evicted, and a stream's entry may be refused while a later one is added.
        for _ in 0..ATTEMPTS_MAX {
            commands::write_pieces(&record.key, value, &mut direct)?;
            if direct.call(count, &[&record.key])? == Some(len as i64) {
                return commands::write_expiry(record, &mut direct).and_then(|()| direct.end_piece());
            }
        }
        anyhow::bail!("the key was evicted or changed by a client while it was written")
    }

    fn join(&mut self) {
        self.queue = None;
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                self.error.lock().get_or_insert_with(|| anyhow::anyhow!("a thread has panicked"));
            }
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.queue.is_some() {
            self.connections.abandon();
            self.join();
        }
    }
}

impl Direct<'_> {
    /// Ends the piece with one more command. Returns the reply to that, if it is an integer.
    pub(super) fn call(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<Option<i64>> {
        self.command(command, args)?;
        self.end_piece()?;
        Ok(self.last_integer)
    }
}

impl Sink for Direct<'_> {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
        self.piece.command(command, args)
    }

    fn end_piece(&mut self) -> anyhow::Result<()> {
        let piece = std::mem::take(&mut self.piece);
        if piece.len > 0 {
            let replies = self.connections.across_splits(|connections, count| {
                let mut batch = Batch::of(self.database, count.of(self.slot), count);
                batch.bytes.extend_from_slice(&piece.bytes);
                batch.len += piece.len;
                batch.accepted_error = piece.accepted_error;
                connections.run(count.of(self.slot), &batch)
            })?;
            self.written.add(0, piece.bytes.len() as u64);
            self.last_integer = replies.last().and_then(|reply| reply.as_integer());
        }
        Ok(())
    }
}
