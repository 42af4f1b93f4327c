//! Serves bundles: proxy requests that carry [reads of many partitions](ringfort_wire::many).
//!
//! A part is executed at the same point as a single read that arrived in its place: with the read batch, or else after
//! the turn has applied what is committed. So neither kind overtakes the other. Every request is answered by the next
//! turn; a part that cannot be served by then is declined, and the proxy resends it alone.

use crate::clock::Now;
use crate::shard::machine::{fetch_records, prefetch_keys};
use crate::shard::reads::PartRead;
use crate::shard::{Group, Origin, Ports as _};
use crate::worker::core::commands::links::level_of;
use crate::worker::core::{Commands, Context};
use ringfort_resp::{Command, level};
use ringfort_ring::PartitionId;
use ringfort_session::Host as _;
use ringfort_store::{KeyLocation, Store};
use ringfort_wire::GroupId;
use ringfort_wire::many::{self, Answered, PARTS_MAX, ReadMany};
use ringfort_wire::map::split::with_splits;
use ringfort_wire::request::{CommandBody, Reply, Status};
use smallvec::SmallVec;
use std::ops::Range;

/// Most bytes that the parts of one turn may hold, including commands and replies. Further ones are declined.
const BYTES_MAX: usize = 16 << 20;
/// Capacity that each buffer keeps between turns, bytes.
const KEPT_BYTES: usize = 256 << 10;
/// Keys that are prefetched together.
const FETCH_KEYS: usize = 32;
/// The commands allowed in a bundle. None of them runs long.
const COMMANDS: [u16; 3] = [Command::MGet as u16, Command::Exists as u16, Command::Touch as u16];

/// The bundles that have arrived since the last turn.
#[derive(Debug, Default)]
pub(super) struct ManyReads {
    /// For each request: its link, its id, and its range in `parts`.
    requests: Vec<(u64, u64, Range<usize>)>,
    parts: Vec<Part>,
    /// Number of leading `parts` that have been tried at least once.
    tried_len: usize,
    bodies: Vec<u8>,
    replies: Vec<u8>,
}

#[derive(Debug)]
struct Part {
    origin: Origin,
    group: u16,
    body: Range<usize>,
    reply: Range<usize>,
    /// The part's outcome; `Uncovered` until it is tried.
    read: PartRead,
}

impl ManyReads {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    fn bytes(&self) -> usize {
        size_of_val(&self.parts[..]) + self.bodies.len() + self.replies.len()
    }

    fn clear(&mut self) {
        self.requests.clear();
        self.parts.clear();
        self.parts.shrink_to(KEPT_BYTES / size_of::<Part>());
        self.tried_len = 0;
        for buffer in [&mut self.bodies, &mut self.replies] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES);
        }
    }
}

impl Commands {
    /// Queues a bundle. The caller has already charged it to the link's credit.
    pub(crate) fn queue_many(&mut self, cx: &mut Context, link: u64, request: &ReadMany<'_>) {
        let own_count = with_splits(0, cx.splits);
        let (many, origin) = (&mut self.batch.many, Origin::Link { link, id: request.id });
        if BYTES_MAX < many.bytes() + request.parts.len() {
            return cx.ports.reply(origin, Status::Busy);
        }
        let level = cx.view.map().map_or(0, |map| map.feature_level);
        let first = many.parts.len();
        for (partition, body) in many::parts(request.parts) {
            let partition = PartitionId(partition.0 ^ own_count);
            // Decline a part with another command, or whose partition is invalid or of another count. The group of a
            // declined part is only a placeholder.
            let is_known = CommandBody::decode(body).is_ok_and(|body| COMMANDS.contains(&body.command))
                && (level::NEWEST <= level || level_of(body) <= level);
            let (group, read) = match is_known && usize::from(partition.0) < PARTS_MAX {
                true => (GroupId::of(partition).0, PartRead::Uncovered),
                false => (GroupId::META.0, PartRead::Declined),
            };
            let start = many.bodies.len();
            many.bodies.extend_from_slice(body);
            many.parts.push(Part { origin, group, body: start..many.bodies.len(), reply: 0..0, read });
        }
        many.requests.push((link, request.id, first..many.parts.len()));
    }

    /// Answers all queued bundles with none of their parts.
    pub(crate) fn decline_many(&mut self, cx: &mut Context, now: Now) {
        self.batch.many.parts.iter_mut().for_each(|part| part.read = PartRead::Declined);
        self.finish_many(cx, now);
    }

    /// Executes the parts that have arrived since the last call.
    pub(super) fn execute_many(&mut self, cx: &mut Context, now: Now) {
        while self.batch.many.tried_len < self.batch.many.parts.len() {
            let first = self.batch.many.tried_len;
            let next = first..first + self.fetch_parts(cx, first);
            self.batch.many.tried_len = next.end;
            self.execute_parts(cx, next, now);
        }
    }

    /// Retries the parts that no lease covered before the turn's rounds.
    pub(crate) fn execute_uncovered(&mut self, cx: &mut Context, now: Now) {
        self.execute_parts(cx, 0..self.batch.many.tried_len, now);
    }

    /// Prefetches the records of about [`FETCH_KEYS`] keys, from the part `first` on. Returns the number of those parts.
    fn fetch_parts(&self, cx: &Context, first: usize) -> usize {
        let mut locations: SmallVec<[(&Store, KeyLocation); 2 * FETCH_KEYS]> = SmallVec::new();
        let mut fetched = 0;
        for part in &self.batch.many.parts[first..] {
            if locations.len() >= FETCH_KEYS {
                break;
            }
            if let Some(store) = cx.groups.get(part.group).and_then(Group::store) {
                let body = &self.batch.many.bodies[part.body.clone()];
                prefetch_keys(store, body, |location| locations.push((store, location)));
            }
            fetched += 1;
        }
        fetch_records(locations.iter().copied());
        fetched
    }

    fn execute_parts(&mut self, cx: &mut Context, parts: Range<usize>, now: Now) {
        for at in parts {
            if self.batch.many.parts[at].read != PartRead::Uncovered {
                continue;
            }
            // A part with a large reply is declined, because large replies must be sent in pieces.
            let most =
                BYTES_MAX.saturating_sub(self.batch.many.bytes()).min(cx.options.limits.large_reply_bytes);
            let ManyReads { parts, bodies, replies, .. } = &mut self.batch.many;
            let (part, start) = (&mut parts[at], replies.len());
            let id = part.group;
            let Some(group) = cx.groups.get_mut(id) else { continue };
            let room = cx.ports.room(part.origin).min(most);
            part.read = group.read_part(&bodies[part.body.clone()], room, now, replies);
            part.reply = start..replies.len();
            cx.ports.reserve(part.origin, part.reply.len());
            if group.has_reads_to_serve(now) {
                cx.run_queue.push(id);
            }
        }
    }

    /// Answers every bundle, with the replies of the parts whose lease still holds at `after`. Must run before other
    /// reads are answered.
    pub(super) fn finish_many(&mut self, cx: &mut Context, after: Now) {
        if self.batch.many.is_empty() {
            return;
        }
        // The commands are no longer needed, so their buffer is reused for the answers.
        let ManyReads { requests, parts, bodies: answers, replies, .. } = &mut self.batch.many;
        for (link, id, range) in requests.drain(..) {
            let Some(state) = cx.ports.links.get_mut(link) else { continue };
            answers.clear();
            for part in &parts[range] {
                let mut answer = None;
                // Check the lease again: it may have ended while the part was executed. A part without an answer is
                // declined.
                if let PartRead::Executed { term, applied_index } = part.read
                    && cx.groups.get_mut(part.group).is_some_and(|group| group.finish_part(term, after))
                {
                    cx.clients.stats().asked_by_proxy();
                    answer = Some(Answered { applied_index, reply: &replies[part.reply.clone()] });
                }
                many::put_answer(answers, answer);
            }
            if state.replies.is_flushed() {
                cx.ports.touched_links.push(link);
            }
            state.replies.put_whole(&Reply { id, status: Status::Done(answers) });
            state.unanswered = state.unanswered.saturating_sub(1);
        }
        self.batch.many.clear();
    }
}
