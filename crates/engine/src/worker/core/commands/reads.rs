//! Executes reads in batches, so that their cache misses overlap.
//!
//! In a large store a single read waits for memory four times, about 100 ns each: for its slot, segment, bucket and
//! record. So reads are queued as they arrive, and the turn prefetches for many of them before it executes any.
//!
//! A read on the general path is answered in two steps: it is executed, and its reply is released once a later reading
//! of the clock shows that the lease still holds.

mod many;

use super::Commands;
use super::leader_wait::defer_leaderless_read;
use super::links::{LEVEL_TOO_LOW, level_of};
use crate::clock::Now;
use crate::shard::fast_path::FastRead;
use crate::shard::machine::{fetch_records, has_further_keys, locate_key, parse, prefetch_further_keys};
use crate::shard::reads::Arrival;
use crate::shard::{Access, Group, Origin, Ports as _, Submission};
use crate::worker::core::{Context, Rounds};
use ringfort_resp::{Command, ReplyWriter, Scope, level};
use ringfort_session::Host as _;
use ringfort_store::{KeyLocation, PrefetchStage, Store};
use ringfort_wire::GroupId;
use ringfort_wire::request::Status;
use smallvec::SmallVec;
use std::ops::Range;

/// Reads that are prefetched together. A CPU fetches about this many cache lines at once.
const BATCH_READS: usize = 32;
/// Most reads, and command bytes, that wait for the turn. At either limit the batch runs at once, on the general path.
const QUEUED_READS: usize = 4096;
const BATCH_BYTES: usize = 256 << 10;

/// Reads that are executed at the start of the turn.
#[derive(Debug, Default)]
pub(super) struct ReadBatch {
    reads: Vec<BatchedRead>,
    bodies: Vec<u8>,
    many: many::ManyReads,
}

impl ReadBatch {
    /// Removes the reads that have arrived on links, and returns their origins.
    pub(super) fn take_reads_of_links(&mut self) -> Vec<Origin> {
        let of_links = self.reads.extract_if(.., |read| matches!(read.origin, Origin::Link { .. }));
        of_links.map(|read| read.origin).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reads.is_empty() && self.many.is_empty()
    }
}

#[derive(Debug)]
struct BatchedRead {
    group: GroupId,
    origin: Origin,
    session: u64,
    seq: u64,
    is_after_queued: bool,
    allows_follower: bool,
    body: Range<usize>,
    location: Option<KeyLocation>,
}

impl BatchedRead {
    fn access(&self) -> Access {
        if self.allows_follower { Access::ReadReplica } else { Access::Read }
    }
}

impl Commands {
    /// Queues a read of one of this worker's partitions, to be executed by the next turn at the latest. If
    /// `allows_follower`, a follower may answer it.
    pub(super) fn queue_read(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        read: Submission<'_>,
        allows_follower: bool,
        now: Now,
    ) {
        // During an upgrade some nodes may not know the command. Refuse it, so that every node gives the same answer.
        if let Some(map) = cx.view.map()
            && map.feature_level < level::NEWEST
            && map.feature_level < level_of(read.body)
        {
            return cx.ports.reply(read.origin, Status::Refused(LEVEL_TOO_LOW));
        }
        // Start the first prefetch now, so that the slot is in the cache when the turn runs.
        let store = cx.groups.get(group.0).and_then(Group::store);
        let location = store.and_then(|store| {
            let location = locate_key(store, read.body)?;
            store.prefetch(location, PrefetchStage::Slot);
            Some(location)
        });
        let start = self.batch.bodies.len();
        self.batch.bodies.extend_from_slice(read.body);
        self.batch.reads.push(BatchedRead {
            group,
            origin: read.origin,
            session: read.session,
            seq: read.seq,
            is_after_queued: read.is_after_queued,
            allows_follower,
            body: start..self.batch.bodies.len(),
            location,
        });
        // A full batch runs outside a turn. It may not use the fast path, which needs a time read after the reads
        // arrived.
        if self.batch.reads.len() >= QUEUED_READS || self.batch.bodies.len() >= BATCH_BYTES {
            self.execute_batch(cx, now, false);
        }
    }

    /// Executes the queued reads in order. `now` must have been read after they arrived.
    pub(crate) fn execute_reads(&mut self, cx: &mut Context, now: Now) {
        // No fast path while multi-key reads are pending: the proxy resends a part that is declined at the end of the
        // turn, and no later read may have been answered by then.
        self.execute_batch(cx, now, self.batch.many.is_empty());
    }

    /// Takes the reads of the node's own port out of the batch, because their groups are about to be divided.
    pub(super) fn defer_batched_reads(&mut self, cx: &mut Context) {
        for read in self.batch.reads.extract_if(.., |read| !matches!(read.origin, Origin::Link { .. })) {
            cx.ports.refuse_sealed(read.group, read.origin, read.access(), &self.batch.bodies[read.body]);
        }
    }

    fn execute_batch(&mut self, cx: &mut Context, now: Now, may_use_fast_path: bool) {
        self.execute_many(cx, now);
        if self.batch.reads.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.batch);
        for reads in batch.reads.chunks(BATCH_READS) {
            // A single prefetch has nothing to overlap with.
            if reads.len() > 1 {
                let of_store =
                    |read: &BatchedRead| Some((cx.groups.get(read.group.0)?.store()?, read.location?));
                let locations: SmallVec<[(&Store, KeyLocation); BATCH_READS]> =
                    reads.iter().filter_map(of_store).collect();
                fetch_records(locations.iter().copied());
            }
            for read in reads {
                let submission = Submission {
                    origin: read.origin,
                    session: read.session,
                    seq: read.seq,
                    acked: 0,
                    is_after_queued: read.is_after_queued,
                    body: &batch.bodies[read.body.clone()],
                };
                if has_further_keys(submission.body) {
                    fetch_further_keys(cx, read.group, submission.body);
                }
                if !may_use_fast_path || self.answer_on_fast_path(cx, read, &submission, now).is_none() {
                    let arrival = if read.allows_follower { Arrival::ForReplica } else { Arrival::ForLeader };
                    if !defer_leaderless_read(cx, read.group, &submission, read.access()) {
                        self.submit_read(cx, read.group, submission, arrival, now);
                    }
                }
            }
        }
        batch.reads.clear();
        batch.bodies.clear();
        batch.bodies.shrink_to(BATCH_BYTES);
        self.batch = batch;
    }

    /// Answers a read from a proxy or another worker on the [fast path](crate::shard::fast_path). `None` if it must
    /// take the general path.
    fn answer_on_fast_path(
        &mut self,
        cx: &mut Context,
        read: &BatchedRead,
        submission: &Submission<'_>,
        now: Now,
    ) -> Option<()> {
        let (body, command, args) = parse(submission.body)?;
        let spec = command.spec();
        let has_one_key = || (spec.keys.first, spec.keys.last, spec.keys.count) == (1, 1, 0);
        let is_eligible = spec.scope == Scope::Slot
            && !spec.is_write
            && !body.is_no_touch
            && (!body.wants_version() || has_one_key());
        let group = cx.groups.get_mut(read.group.0)?;
        let (room, small_bytes) = (cx.ports.room(read.origin), cx.options.limits.large_reply_bytes);
        // Only the general path checks the size of the values before it copies them.
        if room < small_bytes || room < usize::MAX && command == Command::MGet {
            return None;
        }
        // The fast path replies at once, so the read must not overtake a write or an earlier read of its connection.
        if !is_eligible
            || !cx.executed.has_room()
            || !group.has_applied_before(submission)
            || group.follows_earlier_read(read.origin, &cx.ports)
        {
            return None;
        }
        self.scratch.clear();
        if body.wants_version() {
            group.version_at(read.location?, args.first()?, now)?.put(&mut self.scratch);
        }
        let fast =
            FastRead { command, args: args.iter().copied(), spot: read.location?, room, copies_large: false };
        if !group.read_fast_path(
            fast,
            now,
            &mut ReplyWriter::new(&mut self.scratch, body.protocol),
            &mut cx.executed,
        ) {
            self.scratch.shrink_to(small_bytes);
            return None;
        }
        // Renew the lease before it runs out, so that later reads stay on the fast path.
        if group.must_renew(now) {
            cx.run_queue.push(read.group.0);
        }
        if self.scratch.len() <= small_bytes {
            cx.ports.reply_bytes(read.origin, &self.scratch);
        } else {
            // A large reply leaves in parts. Hold the connection's later reads back so that they do not overtake it.
            cx.ports.reserve(read.origin, self.scratch.len());
            cx.ports.delay_later_reads(read.group, read.origin);
            cx.ports.reply_owned(read.origin, std::mem::take(&mut self.scratch));
        }
        Some(())
    }

    /// Answers the executed reads that the lease or a ReadIndex round covers. `after` must have been read after they
    /// were executed.
    pub(crate) fn finish_reads(&mut self, cx: &mut Context, rounds: &mut Rounds, after: Now) {
        self.finish_many(cx, after);
        let mut executed = std::mem::take(&mut cx.executed);
        executed.drain(|id, read, bytes| match cx.groups.get_mut(id.0) {
            Some(group) => {
                let age_us = group.finish_read(read, bytes, after, &mut cx.ports);
                rounds.long_work_mut().enqueue(group);
                if let Some(age_us) = age_us {
                    cx.status.follower_reads.record(age_us);
                }
                // A read that the lease no longer covers now waits for a ReadIndex round.
                if group.has_reads_to_serve(after) {
                    cx.run_queue.push(id.0);
                }
            }
            // The replica was removed after it executed the read.
            None => cx.ports.reply(read.origin(), Status::NotHere(cx.shared.epoch())),
        });
        cx.executed = executed;
    }
}

/// Prefetches the records of a command's keys besides the first, which has been prefetched with its batch.
#[inline(never)]
fn fetch_further_keys(cx: &Context, group: GroupId, command: &[u8]) {
    let Some(store) = cx.groups.get(group.0).and_then(Group::store) else { return };
    let mut locations: SmallVec<[KeyLocation; BATCH_READS]> = SmallVec::new();
    prefetch_further_keys(store, command, &mut |location| locations.push(location));
    fetch_records(locations.iter().map(|location| (store, *location)));
}
