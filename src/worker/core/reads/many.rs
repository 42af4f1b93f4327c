//! [Reads of many partitions](ringfort_wire::many) in one request of a proxy.
//!
//! A part is executed when a read that came in its place would be: with its batch, or else when the turn has applied what is
//! committed. So neither overtakes the other. Every request is answered by the next turn.

use super::{WorkerCore, level_of};
use crate::clock::Now;
use crate::log::Disk;
use crate::shard::machine::locate_key;
use crate::shard::reads::PartRead;
use crate::shard::{Origin, Ports as _};
use ringfort_resp::Command;
use ringfort_session::Host as _;
use ringfort_store::{KeyLocation, PrefetchStage, Store};
use ringfort_wire::many::{self, Answered, PARTS_MAX, ReadMany};
use ringfort_wire::request::{CommandBody, Reply, Status};
use ringfort_wire::{FEATURE_LEVEL, GroupId};
use smallvec::SmallVec;
use std::ops::Range;

/// Bytes of the parts of one turn, with their commands and replies, from which on others are declined.
const BYTES_MAX: usize = 16 << 20;
/// Room in each buffer that is kept from turn to turn, bytes.
const KEPT_BYTES: usize = 256 << 10;
/// Parts for which the processor fetches at once.
const FETCH_PARTS: usize = 32;
/// None of these takes long.
const COMMANDS: [u16; 3] = [Command::MGet as u16, Command::Exists as u16, Command::Touch as u16];

/// The requests since the last turn.
#[derive(Debug, Default)]
pub(super) struct ManyReads {
    /// Link, id and parts of each.
    requests: Vec<(u64, u64, Range<usize>)>,
    parts: Vec<Part>,
    /// So many of them were tried.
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
    /// `Uncovered` until it is tried.
    read: PartRead,
}

impl ManyReads {
    pub(super) fn is_empty(&self) -> bool {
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

impl<D: Disk> WorkerCore<D> {
    /// Takes a request that has its credit.
    pub(in crate::worker::core) fn queue_many(&mut self, link: u64, request: &ReadMany<'_>) {
        let (many, origin) = (&mut self.batch.many, Origin::Link { link, id: request.id });
        if BYTES_MAX < many.bytes() + request.parts.len() {
            return self.ports.reply(origin, Status::Busy);
        }
        let level = self.view.map().map_or(0, |map| map.feature_level);
        let first = many.parts.len();
        for (partition, body) in many::parts(request.parts) {
            let is_known = CommandBody::decode(body).is_ok_and(|body| COMMANDS.contains(&body.command))
                && (FEATURE_LEVEL <= level || level_of(body) <= level);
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

    /// Executes the parts that came since the last call.
    pub(super) fn execute_many(&mut self, now: Now) {
        while self.batch.many.tried_len < self.batch.many.parts.len() {
            let next = self.batch.many.tried_len
                ..self.batch.many.parts.len().min(self.batch.many.tried_len + FETCH_PARTS);
            self.batch.many.tried_len = next.end;
            self.fetch_parts(next.clone());
            self.execute_parts(next, now);
        }
    }

    /// Executes the parts that no lease covered before the turn's rounds.
    pub(in crate::worker::core) fn execute_uncovered(&mut self, now: Now) {
        self.execute_parts(0..self.batch.many.tried_len, now);
    }

    /// Has the processor fetch what the first key of each part leads to.
    fn fetch_parts(&self, parts: Range<usize>) {
        let find = |part: &Part| {
            let store = self.groups.get(part.group)?.store()?;
            let location = locate_key(store, &self.batch.many.bodies[part.body.clone()])?;
            store.prefetch(location, PrefetchStage::Slot);
            Some((store, location))
        };
        let locations: SmallVec<[(&Store, KeyLocation); FETCH_PARTS]> =
            self.batch.many.parts[parts].iter().filter_map(find).collect();
        for stage in PrefetchStage::AFTER_SLOT {
            locations.iter().for_each(|(store, location)| store.prefetch(*location, stage));
        }
    }

    fn execute_parts(&mut self, parts: Range<usize>, now: Now) {
        for at in parts {
            if self.batch.many.parts[at].read != PartRead::Uncovered {
                continue;
            }
            // A large reply leaves in parts of its own.
            let most =
                BYTES_MAX.saturating_sub(self.batch.many.bytes()).min(self.options.limits.large_reply_bytes);
            let ManyReads { parts, bodies, replies, .. } = &mut self.batch.many;
            let (part, start) = (&mut parts[at], replies.len());
            let id = part.group;
            let Some(group) = self.groups.get_mut(id) else { continue };
            let room = self.ports.room(part.origin).min(most);
            part.read = group.read_part(&bodies[part.body.clone()], room, now, replies);
            part.reply = start..replies.len();
            self.ports.reserve(part.origin, part.reply.len());
            if group.has_reads_to_serve(now) {
                self.schedule(id);
            }
        }
    }

    /// Answers all requests, with the parts whose leases still cover `after`. Other reads are answered after them.
    pub(super) fn finish_many(&mut self, after: Now) {
        if self.batch.many.is_empty() {
            return;
        }
        // The commands are not needed any more.
        let ManyReads { requests, parts, bodies: answers, replies, .. } = &mut self.batch.many;
        for (link, id, range) in requests.drain(..) {
            let Some(state) = self.ports.links.get_mut(link) else { continue };
            answers.clear();
            for part in &parts[range] {
                let mut answer = None;
                if let PartRead::Executed { term, applied_index } = part.read
                    && self.groups.get_mut(part.group).is_some_and(|group| group.finish_part(term, after))
                {
                    self.clients.stats().asked_by_proxy();
                    answer = Some(Answered { applied_index, reply: &replies[part.reply.clone()] });
                }
                many::put_answer(answers, answer);
            }
            if state.replies.is_flushed() {
                self.ports.touched_links.push(link);
            }
            state.replies.put_whole(&Reply { id, status: Status::Done(answers) });
            state.unanswered = state.unanswered.saturating_sub(1);
        }
        self.batch.many.clear();
    }
}
