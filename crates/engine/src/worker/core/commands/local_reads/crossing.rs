//! Takes the reads of a batch to the node's other workers that own their partitions, and brings the replies back.
//!
//! Reads and replies both travel as a list of parts: the read's index in its batch (2 bytes), and the encoded command or
//! the reply (4 + n). A read that is declined has no part among the replies.

use super::{Batch, LocalReads, Read, fetch_ahead};
use crate::shard::machine::parse;
use crate::worker::core::{Context, Storage};
use crate::worker::exchange::Item;
use ringfort_resp::ReplyWriter;
use ringfort_ring::PartitionId;
use ringfort_store::Name;
use ringfort_wire::Version;
use ringfort_wire::frame::Reader;

/// Bytes of replies for one batch at which a worker declines the remaining reads. A lane sends large replies with less
/// copying, and only as fast as the client takes them.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Most bytes of other workers' replies that wait here for the rest of their batches. Further replies are dropped.
const HELD_BYTES_MAX: usize = 16 << 20;
/// Capacity that the buffer for one worker keeps.
const KEPT_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct Crossing {
    /// The open batch's reads for each worker, indexed by worker number.
    parts: Vec<Vec<u8>>,
    held_bytes: usize,
    /// The highest index in any reply, by partition. It grows on demand.
    heard: Vec<u64>,
}

impl Crossing {
    /// Adds the read with this index in the open batch. `encode` appends its command.
    pub(crate) fn add(&mut self, worker: u16, index: usize, encode: impl FnOnce(&mut Vec<u8>)) {
        let at = usize::from(worker);
        if self.parts.len() <= at {
            self.parts.resize_with(at + 1, Vec::new);
        }
        put_part(&mut self.parts[at], index as u16, |out| {
            encode(out);
            true
        });
    }

    #[inline]
    pub(super) fn heard(&self, partition: PartitionId) -> u64 {
        self.heard.get(usize::from(partition.0)).copied().unwrap_or(0)
    }

    fn hear(&mut self, PartitionId(p): PartitionId, index: u64) {
        self.heard.resize(self.heard.len().max(usize::from(p) + 1), 0);
        // One worker answers in order, so the last index is the highest, unless the partition has started anew.
        self.heard[usize::from(p)] = index;
    }

    pub(super) fn forget_indexes(&mut self) {
        self.heard.clear();
    }

    pub(super) fn free_replies(&mut self, bytes: usize) {
        self.held_bytes -= bytes;
    }
}

/// Appends a part, unless `write` returns `false`. Returns what `write` does.
fn put_part(out: &mut Vec<u8>, index: u16, write: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
    let start = out.len();
    out.extend_from_slice(&index.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    let is_written = write(out);
    match is_written {
        true => {
            let len = (out.len() - start - 6) as u32;
            out[start + 2..start + 6].copy_from_slice(&len.to_le_bytes());
        }
        false => out.truncate(start),
    }
    is_written
}

fn parts(bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    let mut r = Reader::new(bytes, "part");
    std::iter::from_fn(move || Some((r.u16().ok()?, r.bytes().ok()?)))
}

impl LocalReads {
    /// Takes another worker's replies for the batch `id`, unless that batch has stopped waiting.
    pub(crate) fn take_crossing_replies(&mut self, id: u64, bytes: &[u8]) {
        let Ok(at) = self.waiting.binary_search_by_key(&id, |batch| batch.id) else { return };
        let batch = &mut self.waiting[at];
        batch.awaited_workers -= 1;
        self.has_news = true;
        if HELD_BYTES_MAX < self.crossing.held_bytes + bytes.len() {
            return;
        }
        batch.bytes.reserve(bytes.len());
        for (index, mut reply) in parts(bytes) {
            let Read::Sent { partition, heard } = batch.reads[usize::from(index)] else { continue };
            let (start, mut is_quiet) = (batch.bytes.len(), false);
            if let Some((version, rest)) = Version::split(reply) {
                (reply, is_quiet) = (rest, version.is_quiet_since(heard));
                self.crossing.hear(partition, version.index);
            }
            batch.bytes.extend_from_slice(reply);
            self.crossing.held_bytes += reply.len();
            batch.reads[usize::from(index)] = Read::Answered { reply: start..batch.bytes.len(), is_quiet };
        }
    }

    /// Sends the other workers their reads of the batch that was submitted last.
    pub(super) fn send_crossing_reads(&mut self, cx: &mut Context) {
        let Some(batch) = self.waiting.last_mut() else { return };
        for (to, parts) in (0..).zip(&mut self.crossing.parts).filter(|(_, parts)| !parts.is_empty()) {
            cx.ports.workers.put(to, Item::LocalReads { worker: cx.options.worker, batch: batch.id }, parts);
            batch.awaited_workers += 1;
            parts.clear();
            parts.shrink_to(KEPT_BYTES);
        }
    }

    /// Takes the reads that `worker` has sent of its batch `id`, as a batch of this worker.
    pub(crate) fn take_crossing_reads(
        &mut self,
        cx: &Context,
        storage: &Storage,
        worker: u16,
        id: u64,
        bytes: &[u8],
    ) {
        for (index, body) in parts(bytes) {
            let is_added = parse(body).is_some_and(|(body, command, args)| {
                let (key, database) = (args.first().copied().unwrap_or_default(), body.database());
                let slot = cx.ports.map.as_ref().map(|map| map.implied_tags().slot_in(database, key));
                slot.is_some_and(|slot| {
                    self.add_own_read(cx, storage, command.spec(), slot, Name { key, database })
                })
            });
            put_part(&mut self.open.bytes, index, |out| {
                out.extend_from_slice(if is_added { body } else { &[] });
                is_added
            });
        }
        self.submit(Some(worker), id);
    }

    /// Executes the ready batches of other workers, and sends the replies.
    pub(super) fn answer_crossing_reads(&mut self, cx: &mut Context, mut batches: Vec<Batch>) {
        let mut replies = Vec::new();
        for at in 0..batches.len() {
            let bodies = std::mem::take(&mut batches[at].bytes);
            for (number, (index, body)) in parts(&bodies).enumerate() {
                if BATCH_BYTES_MAX <= replies.len() {
                    break;
                }
                if batches[at].fetched <= number {
                    fetch_ahead(batches[at..].iter_mut(), number, |group| cx.groups.get(group));
                }
                let batch = &batches[at];
                if let (Read::Here(read), Some((body, _, args))) = (&batch.reads[number], parse(body)) {
                    put_part(&mut replies, index, |out| {
                        if body.wants_version()
                            && let Some((group, key)) = cx.groups.get(read.group).zip(args.first())
                            && let Some(version) = group.version_at(read.location, key, self.now)
                        {
                            version.put(out);
                        }
                        let reply = &mut ReplyWriter::new(out, body.protocol);
                        self.execute_local_read(cx, *read, batch.request, args.iter().copied(), reply)
                    });
                }
            }
            if let Batch { sender: Some(worker), tag, .. } = batches[at] {
                cx.ports.workers.put(worker, Item::LocalReplies { batch: tag }, &replies);
            }
            replies.clear();
        }
        batches.into_iter().for_each(|batch| self.reuse(batch));
    }
}
