//! Answers the reads of the node's proxy port from the node's own replicas.
//!
//! The proxy hands over a client's reads as a batch ([`LocalReplicas`]). A read of a partition that this worker leads
//! needs only the lease. For a partition that it follows, the batch waits for the leader's [index](read_index). The reads
//! of other workers' partitions [cross](crossing) to those workers, where they wait as batches of their own.
//!
//! An MGET or EXISTS is [one read for each key](several_keys).
//!
//! A read is tried once. If it is declined, the proxy sends it to the leader, so no failure needs handling here beyond a
//! bound on the wait.

mod crossing;
pub(super) mod read_index;
mod several_keys;

use crate::clock::Now;
use crate::shard::Group;
use crate::shard::fast_path::FastRead;
use crate::shard::machine::fetch_records;
use crate::shard::reads::ExecutedReads;
use crate::worker::core::{Context, Core, Storage};
use crate::worker::ports::worker_of;
use ringfort_proxy::LocalReplicas;
use ringfort_resp::{Command, CommandSpec, ReplyWriter};
use ringfort_ring::{NodeId, PartitionId, Slot};
use ringfort_session::{Args, ClientCommand, OUTPUT_PAUSE_BYTES, Slots};
use ringfort_store::{KeyLocation, Name, PrefetchStage, Store};
use ringfort_wire::{ClusterMap, GroupId};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::ops::Range;

/// Longest wait of a batch, µs. Only a stalled worker of this node makes it wait longer than for a ReadIndex reply.
const WAIT_US: u64 = 2 * read_index::TIMEOUT_US;
/// Reads that are prefetched together.
const FETCH_READS: usize = 32;
/// Most finished batches that are kept for their allocations.
const SPARES_MAX: usize = 64;

/// The batches of one worker.
#[derive(Debug, Default)]
pub(crate) struct LocalReads {
    /// The batch that is being filled.
    open: Batch,
    /// Ordered by id.
    waiting: Vec<Batch>,
    /// The proxy's batches that wait no more. The first is being answered if `is_answering`.
    ready: VecDeque<Batch>,
    is_answering: bool,
    spares: Vec<Batch>,
    last_id: u64,
    /// Whether a batch may have become ready since the last turn.
    has_news: bool,
    /// The time of the last turn, which is after the reads of all ready batches had arrived.
    now: Now,
    /// Whether this node has a replica of each partition, in the map of `replicas_epoch`.
    replicas: Vec<bool>,
    replicas_epoch: u64,
    /// Counts the work of one turn's local reads, apart from that of other reads, which they must not starve.
    work: ExecutedReads,
    requests: read_index::Requests,
    crossing: crossing::Crossing,
}

/// Some reads of one client.
#[derive(Debug, Default)]
struct Batch {
    id: u64,
    /// The worker whose proxy has the client, if that is another one.
    sender: Option<u16>,
    /// The proxy's tag for the batch, or the id that it has on `sender`.
    tag: u64,
    /// When a turn first saw the batch, µs; 0 before.
    since_us: u64,
    /// A ReadIndex request with this number or a higher one is sent after the reads have arrived.
    request: u64,
    reads: Vec<Read>,
    /// The groups whose leader may not have answered yet.
    awaited_groups: Vec<u16>,
    /// Number of other workers that have not answered yet.
    awaited_workers: usize,
    /// Whether a read needs a follower or another worker. If not, all reads see the partitions at one moment.
    is_scattered: bool,
    /// Number of leading `reads` whose records are prefetched.
    fetched: usize,
    /// The replies of other workers or, in a batch from another worker, the encoded reads.
    bytes: Vec<u8>,
}

#[derive(Debug, Clone)]
enum Read {
    Here(OwnRead),
    /// A read of another worker's partition, which has not been answered.
    Sent {
        partition: PartitionId,
        /// The highest index that this worker had heard of the partition when the read was added.
        heard: u64,
    },
    /// A read that another worker has answered, with the range of its reply in [`Batch::bytes`].
    Answered {
        reply: Range<usize>,
        is_quiet: bool,
    },
    Declined,
}

/// A read of one of this worker's partitions.
#[derive(Debug, Clone, Copy)]
struct OwnRead {
    group: u16,
    command: Command,
    database: u8,
    location: KeyLocation,
    /// The index that the replica had applied when the read was added.
    heard: u64,
}

impl LocalReads {
    pub(crate) fn new(seed: u64) -> Self {
        Self { requests: read_index::Requests::new(seed), ..Self::default() }
    }

    pub(super) fn has_news(&self) -> bool {
        self.has_news
    }

    /// Declines all reads, because a split gives their groups' ids to others.
    pub(super) fn decline_all(&mut self) {
        for batch in self.waiting.iter_mut().chain(&mut self.ready).chain([&mut self.open]) {
            batch.awaited_groups.clear();
            batch.reads.fill(Read::Declined);
        }
        self.crossing.forget_indexes();
        self.has_news = true;
    }

    /// A count that rises by one with each ReadIndex request.
    #[cfg(test)]
    pub(crate) fn requests_sent(&self) -> u64 {
        self.requests.next_number()
    }

    /// Whether `node` has a replica of a partition.
    #[inline]
    fn is_placed(&mut self, partition: PartitionId, map: &ClusterMap, node: &NodeId) -> bool {
        if self.replicas_epoch != map.epoch {
            self.replicas_epoch = map.epoch;
            self.replicas = map.groups.iter().map(|group| group.replica_on(node).is_some()).collect();
        }
        self.replicas.get(usize::from(partition.0)) == Some(&true)
    }

    /// Lets the open batch wait, and opens the next.
    fn submit(&mut self, sender: Option<u16>, tag: u64) {
        let batch = std::mem::replace(&mut self.open, self.spares.pop().unwrap_or_default());
        self.last_id += 1;
        self.waiting.push(Batch {
            id: self.last_id,
            sender,
            tag,
            request: self.requests.next_number(),
            ..batch
        });
        self.has_news = true;
    }

    fn reuse(&mut self, batch: Batch) {
        let Batch { mut reads, mut awaited_groups, bytes, sender, .. } = batch;
        if sender.is_none() {
            self.crossing.free_replies(bytes.len());
        }
        if self.spares.len() < SPARES_MAX {
            reads.clear();
            awaited_groups.clear();
            self.spares.push(Batch { reads, awaited_groups, ..Batch::default() });
        }
    }

    /// Adds the place for another worker's reply to the open batch, unless this node has no replica for `slot`.
    #[inline]
    fn add_other_read(&mut self, cx: &Context, slot: Slot) -> bool {
        let Some(map) = &cx.ports.map else { return false };
        let partition = map.partitions.of(slot);
        let is_placed = self.is_placed(partition, map, &cx.options.node);
        if is_placed {
            self.open.reads.push(Read::Sent { partition, heard: self.crossing.heard(partition) });
            self.open.is_scattered = true;
        }
        is_placed
    }

    /// Answers the read with this index in the first ready batch. `args` lacks the command's name.
    #[inline(always)]
    fn answer_ready_read<'a>(
        &mut self,
        cx: &mut Context,
        index: usize,
        args: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let Some(batch) = self.ready.front() else { return false };
        match batch.reads.get(index) {
            Some(&Read::Here(read)) => {
                let request = batch.request;
                if batch.fetched <= index {
                    fetch_ahead(self.ready.iter_mut(), index, |group| cx.groups.get(group));
                }
                self.execute_local_read(cx, read, request, args, reply)
            }
            Some(Read::Answered { reply: range, .. }) => {
                reply.raw(&batch.bytes[range.clone()]);
                true
            }
            Some(Read::Sent { .. } | Read::Declined) | None => false,
        }
    }

    /// Whether the reply to a read of the first ready batch is true of a moment that all such reads of the batch share.
    #[inline]
    fn is_quiet(&self, cx: &Context, index: usize, key: &[u8]) -> bool {
        let Some(batch) = self.ready.front() else { return false };
        match batch.reads.get(index) {
            Some(Read::Here(read)) => {
                cx.groups.get(read.group).is_some_and(|group| match batch.is_scattered {
                    true => group
                        .version_at(read.location, key, self.now)
                        .is_some_and(|v| v.is_quiet_since(read.heard)),
                    false => group.raft().is_leader(),
                })
            }
            Some(Read::Answered { is_quiet, .. }) => *is_quiet,
            Some(Read::Sent { .. } | Read::Declined) | None => false,
        }
    }

    /// Adds a read of one of this worker's partitions to the open batch, unless it is better sent to the leader.
    #[inline]
    fn add_own_read(
        &mut self,
        cx: &Context,
        storage: &Storage,
        spec: &CommandSpec,
        slot: Slot,
        name: Name<'_>,
    ) -> bool {
        let Some(map) = cx.ports.map.as_ref().filter(|map| spec.feature_level <= map.feature_level) else {
            return false;
        };
        let id = GroupId::of(map.partitions.of(slot)).0;
        let Some(group) = cx.groups.get(id) else { return false };
        let Some(location) = group.store().and_then(|store| store.key_location_in(slot.0, name)) else {
            return false;
        };
        let Self { open, requests, now, .. } = self;
        if !group.raft().is_leader() {
            // A replica applies only what it has written, so asking for the leader's index would waste a round trip.
            if storage.log().is_append_late() || !requests.want(group, &cx.ports, now.boot_us) {
                return false;
            }
            open.awaited_groups.push(id);
            open.is_scattered = true;
        }
        open.reads.push(Read::Here(OwnRead {
            group: id,
            command: spec.command,
            database: name.database,
            location,
            heard: group.readable_index(),
        }));
        true
    }

    /// Ends the waits that are over, and asks the leaders for the new reads. Must run after the turn has applied what the
    /// leaders' replies have committed.
    #[inline]
    pub(crate) fn serve(&mut self, cx: &mut Context, now: Now) {
        (self.now, self.has_news) = (now, false);
        if !self.waiting.is_empty() || !self.requests.is_idle() {
            self.end_local_waits(cx, now);
        }
    }

    fn end_local_waits(&mut self, cx: &mut Context, now: Now) {
        self.work = ExecutedReads::default();
        self.requests.expire(now.boot_us);
        self.requests.send(&cx.options, &mut cx.ports, now.boot_us);
        let mut crossed = Vec::new();
        for batch in self.waiting.extract_if(.., |batch| batch.is_ready(&self.requests, now.boot_us)) {
            match batch.sender {
                None => self.ready.push_back(batch),
                Some(_) => crossed.push(batch),
            }
        }
        self.answer_crossing_reads(cx, crossed);
    }

    /// Answers a read of a ready batch, whose number of a ReadIndex request is `request`.
    #[inline]
    fn execute_local_read<'a>(
        &mut self,
        cx: &mut Context,
        read: OwnRead,
        request: u64,
        args: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let Some(group) = cx.groups.get_mut(read.group).filter(|_| self.work.has_room()) else {
            return false;
        };
        let Self { requests, now, work, .. } = self;
        let fast = FastRead {
            command: read.command,
            args: args.clone(),
            spot: read.location,
            room: OUTPUT_PAUSE_BYTES,
            copies_large: true,
        };
        if group.raft().is_leader() {
            let is_answered = group.read_fast_path(fast, *now, reply, work);
            if group.must_renew(*now) {
                cx.run_queue.push(read.group);
            }
            return is_answered;
        }
        let Some(answer) = requests.answer(read.group, request) else { return false };
        // Decide on the report first: the read itself marks the key as used.
        if let (Some(store), Some(key)) = (group.store(), args.clone().next()) {
            requests.sample_use(&read, key, store, answer.time_ms);
        }
        group.read_as_follower(fast, &answer, reply, work)
    }
}

impl Batch {
    fn is_ready(&mut self, requests: &read_index::Requests, now_us: u64) -> bool {
        while self.awaited_groups.pop_if(|group| requests.is_settled(*group, self.request)).is_some() {}
        if self.since_us == 0 {
            self.since_us = now_us;
        }
        self.awaited_groups.is_empty() && self.awaited_workers == 0 || self.since_us + WAIT_US <= now_us
    }
}

impl LocalReplicas for Core {
    fn add_read(&mut self, read: &ClientCommand<'_>) -> bool {
        let Slots::One(slot) = read.slots else { return false };
        let name = Name { key: read.args.get(1), database: read.database() };
        match other_owner(&self.cx, slot) {
            None => self.commands.local_reads.add_own_read(&self.cx, &self.storage, read.spec, slot, name),
            Some(owner) => {
                let is_added = self.commands.local_reads.add_other_read(&self.cx, slot);
                if is_added {
                    let LocalReads { crossing, open, .. } = &mut self.commands.local_reads;
                    crossing.add(owner, open.reads.len() - 1, |out| read.encode(out));
                }
                is_added
            }
        }
    }

    fn submit_reads(&mut self, tag: u64) {
        self.cx.time.mark_active();
        self.commands.local_reads.submit(None, tag);
        self.commands.local_reads.send_crossing_reads(&mut self.cx);
    }

    fn take_ready(&mut self) -> Option<u64> {
        let local = &mut self.commands.local_reads;
        if local.is_answering
            && let Some(answered) = local.ready.pop_front()
        {
            local.reuse(answered);
        }
        local.is_answering = !local.ready.is_empty();
        local.ready.front().map(|batch| batch.tag)
    }

    fn answer_read(&mut self, index: usize, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool {
        self.commands.local_reads.answer_ready_read(&mut self.cx, index, args.rest(), reply)
    }

    fn is_quiet(&self, index: usize, key: &[u8]) -> bool {
        self.commands.local_reads.is_quiet(&self.cx, index, key)
    }

    fn add_keys(&mut self, read: &ClientCommand<'_>, slots: &[Slot]) -> bool {
        self.commands.local_reads.add_several_keys(&self.cx, &self.storage, read, slots)
    }

    fn answer_keys(
        &mut self,
        first: usize,
        command: Command,
        args: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        self.commands.local_reads.answer_several_keys(&mut self.cx, first, command, args, reply)
    }
}

/// The worker that owns the partition of `slot`, unless that is this one.
#[inline]
fn other_owner(cx: &Context, slot: Slot) -> Option<u16> {
    let partition = cx.ports.map.as_ref()?.partitions.of(slot);
    Some(worker_of(GroupId::of(partition), cx.shared.workers)).filter(|owner| *owner != cx.options.worker)
}

/// Prefetches the records of the next reads, from `index` of the first batch on, so that their cache misses overlap even
/// if each client has one read.
fn fetch_ahead<'a, 'b>(
    batches: impl Iterator<Item = &'b mut Batch>,
    mut index: usize,
    group: impl Fn(u16) -> Option<&'a Group>,
) {
    let mut locations: SmallVec<[(&Store, KeyLocation); FETCH_READS]> = SmallVec::new();
    let mut room = FETCH_READS;
    for batch in batches {
        batch.fetched = batch.reads.len().min(index + room);
        for read in &batch.reads[index..batch.fetched] {
            if let Read::Here(read) = read
                && let Some(store) = group(read.group).and_then(Group::store)
            {
                store.prefetch(read.location, PrefetchStage::Slot);
                locations.push((store, read.location));
            }
        }
        (room, index) = (room - (batch.fetched - index), 0);
        if room == 0 {
            break;
        }
    }
    // A single prefetch has nothing to overlap with.
    if locations.len() > 1 {
        fetch_records(locations.iter().copied());
    }
}
