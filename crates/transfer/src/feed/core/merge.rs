//! Merges the units of all partitions into one order in which no transaction is divided.
//!
//! Two transactions may run in opposite orders in two partitions, so keeping each partition's order would deadlock. But
//! nothing else writes a held key between its grant and its part, so the part may move forward to the grant:
//!
//! 1. Any head of a queue but a part is sent, or dropped if it is a grant.
//! 2. A part at a head waits until all parts of its attempt have arrived, and none of their grants is queued.
//! 3. Then the attempt's expiries and parts leave all queues as one [`Block`].
//!
//! An attempt waits only for attempts that ran before one of its grants, and so committed earlier. Hence there is no cycle.
//!
//! Under a shared hold, the earlier batches of its home and some waiting writes and expiries do change its keys. So a batch at
//! a head first lets those go, wherever they are queued:
//!
//! 4. An earlier batch of the same home in any of its queues takes its place. That one has committed earlier too.
//! 5. Once it is ready, each [shared unit](UnitKind::Shared) of that home ahead of its parts is sent, if the grant of the unit's
//!    holder has left the queue. All else that the unit must follow is before that grant, or is an earlier batch or shared unit.
//!    And a unit that the batch must follow has a holder which was granted no later than the batch itself.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_wire::distributed::AttemptId;
use ringfort_wire::feed::{Position, RecordedEntry, UnitKind};

use super::Gap;
use super::checkpoint::{Bookmark, Place};

/// More than the memory of a queued unit beyond its effects.
const UNIT_BYTES: usize = 256;
/// Units for which an empty queue keeps its memory.
const SPARE_UNITS: usize = 128;
const FIRST_PLACE: Place = Place { index: 0, unit: 0 };

/// The queues of all partitions of one count.
#[derive(Debug)]
pub(super) struct Merge {
    queues: Vec<Queue>,
    /// The attempts of which a part is queued.
    attempts: OrderedMap<AttemptId, Attempt>,
    /// The queue that is looked at first.
    turn: usize,
}

/// Encoded effects that a reader must see together.
#[derive(Debug, Default)]
pub(super) struct Block {
    /// These come before the parts.
    pub(super) expiries: Vec<Bytes>,
    /// A unit that belongs to no transaction is the only part of its block.
    pub(super) parts: Vec<(PartitionId, Bytes)>,
}

#[derive(Debug)]
struct Queue {
    /// All units up to here have arrived.
    received: Position,
    /// The first one is never [`Kind::Sent`].
    units: VecDeque<Queued>,
    bytes: usize,
    /// The units before this place were sent by an earlier process.
    start: Place,
    /// The units that were sent ahead of the first unsent one.
    ahead: OrderedSet<Place>,
    /// No unit of a higher index was sent.
    sent_index: u64,
    /// The attempts with a queued grant or expiry, whose part has not arrived.
    holds: OrderedMap<AttemptId, Hold>,
    /// The queued parts of batches with shared holds, by their homes.
    batches: OrderedMap<(PartitionId, Place), AttemptId>,
    /// The queued shared units by their homes, each with the grant of its holder, unless that was sent before it arrived.
    shared: OrderedMap<(PartitionId, Place), Option<Place>>,
    /// Set once all units before a split have arrived.
    first_child: Option<Position>,
}

#[derive(Debug)]
struct Queued {
    place: Place,
    time_ms: u64,
    kind: Kind,
    effects: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    /// A grant or an expiry.
    Held(AttemptId),
    /// A part, with the home if its holds were shared.
    Part(AttemptId, Option<PartitionId>),
    /// A shared unit, with its home.
    Shared(PartitionId),
    Sent,
}

#[derive(Debug, Default)]
struct Hold {
    last_grant: Option<Place>,
    expiries: Vec<Place>,
}

#[derive(Debug, Default)]
struct Attempt {
    /// The partitions beside the home, once the home's part has arrived.
    others: Option<Vec<PartitionId>>,
    parts: OrderedMap<PartitionId, (Hold, Place)>,
}

impl Merge {
    /// Continues at these bookmarks, one for each partition.
    pub(super) fn new(bookmarks: impl IntoIterator<Item = Bookmark>) -> Self {
        Self { queues: bookmarks.into_iter().map(Queue::new).collect(), attempts: OrderedMap::new(), turn: 0 }
    }

    /// Where a later process continues.
    pub(super) fn bookmarks(&self) -> Vec<Bookmark> {
        self.queues.iter().map(Queue::bookmark).collect()
    }

    pub(super) fn partitions(&self) -> usize {
        self.queues.len()
    }

    pub(super) fn splits(&self) -> u8 {
        self.queues[0].received.splits
    }

    /// An upper bound on the memory of the queues.
    pub(super) fn bytes(&self) -> usize {
        self.queues.iter().map(|queue| queue.bytes).sum()
    }

    /// The log time of the oldest unsent unit.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.queues.iter().filter_map(|queue| Some(queue.units.front()?.time_ms)).min()
    }

    /// The position after which a partition must be read. `None` if it does not exist, or was read up to its split.
    pub(super) fn wanted(&self, partition: usize) -> Option<Position> {
        self.queues.get(partition).filter(|queue| queue.first_child.is_none()).map(|queue| queue.received)
    }

    /// Whether further units of a partition may let the merge go on.
    pub(super) fn awaits(&self, partition: PartitionId) -> bool {
        let awaits = |queue: &Queue| {
            let Some(Queued { kind: Kind::Part(id, home), .. }) = queue.units.front() else { return false };
            self.attempts.get(&self.first_to_go(*id, *home)).is_some_and(|attempt| {
                let may_have_part = attempt.others.as_ref().is_none_or(|others| others.contains(&partition));
                may_have_part && !attempt.parts.contains_key(&partition)
            })
        };
        self.queues[usize::from(partition.0)].units.is_empty() || self.queues.iter().any(awaits)
    }

    /// Queues the next entries of a partition, which has no other units up to the index `through`. Returns `None` if they
    /// are malformed, after which the merge must not be used.
    pub(super) fn push(&mut self, partition: PartitionId, entries: &Bytes, through: u64) -> Option<()> {
        let partitions = self.queues.len();
        let queue = &mut self.queues[usize::from(partition.0)];
        for entry in RecordedEntry::decode_all(entries) {
            let entry = entry.ok().filter(|entry| entry.index > queue.received.index)?;
            queue.received.index = entry.index;
            for (number, unit) in (0..).zip(entry.units()) {
                let (unit, place) = (unit.ok()?, Place { index: entry.index, unit: number });
                if place < queue.start || queue.ahead.contains(&place) {
                    continue;
                }
                let kind = match unit.kind {
                    UnitKind::Plain => Kind::Plain,
                    UnitKind::Granted(id) => {
                        queue.holds.entry(id).or_default().last_grant = Some(place);
                        Kind::Held(id)
                    }
                    UnitKind::Expired(id) => {
                        queue.holds.entry(id).or_default().expiries.push(place);
                        Kind::Held(id)
                    }
                    UnitKind::Shared { holder, home } => {
                        queue
                            .shared
                            .insert((home, place), queue.holds.get(&holder).and_then(|hold| hold.last_grant));
                        Kind::Shared(home)
                    }
                    UnitKind::Part { attempt: id, others, home } => {
                        queue.batches.extend(home.map(|home| ((home, place), id)));
                        let hold = queue.holds.remove(&id).unwrap_or_default();
                        self.attempts.entry(id).or_default().add(
                            partition,
                            (hold, place),
                            others,
                            partitions,
                        )?;
                        Kind::Part(id, home)
                    }
                };
                let effects = entries.slice_ref(unit.effects.as_bytes());
                queue.bytes += UNIT_BYTES + effects.len();
                queue.units.push_back(Queued { place, time_ms: entry.time_ms, kind, effects });
            }
        }
        queue.received.index = queue.received.index.max(through);
        queue.trim();
        Some(())
    }

    /// Notes that a partition has split, and has no further units.
    pub(super) fn end(&mut self, partition: PartitionId, first_child: Position) {
        self.queues[usize::from(partition.0)].first_child = Some(first_child);
    }

    /// Returns the merge of the `count` children, once all parents have ended. Call it when no block is left.
    pub(super) fn children(&self, count: PartitionCount) -> Result<Option<Self>, Gap> {
        let firsts: Option<Vec<_>> = self.queues.iter().map(|queue| queue.first_child).collect();
        let Some(firsts) = firsts else { return Ok(None) };
        // Parents are sealed without holds, so no attempt spans a split.
        if self.queues.iter().any(|queue| !queue.units.is_empty()) {
            return Err(Gap::MissingPart);
        }
        let child = |partition: PartitionId| {
            let first = firsts[usize::from(partition.0) * firsts.len() / usize::from(count.get())];
            Bookmark::at(Position { partition, splits: self.splits() + 1, ..first })
        };
        Ok(Some(Self::new(count.iter().map(child))))
    }

    /// Lets another queue go first, so that a busy partition starves no other.
    pub(super) fn rotate(&mut self) {
        self.turn = (self.turn + 1) % self.queues.len();
    }

    /// Puts the next units into `block`, but none beyond `cut`. Returns whether there are any.
    pub(super) fn take_block(&mut self, cut: Option<&[Position]>, block: &mut Block) -> bool {
        block.expiries.clear();
        block.parts.clear();
        for _ in 0..self.queues.len() {
            let queue = &self.queues[self.turn];
            let index_max = cut.map_or(u64::MAX, |cut| cut[self.turn].index);
            let head = queue.units.front().filter(|head| head.place.index <= index_max);
            match head.map(|head| (head.kind, head.place)) {
                Some((Kind::Part(id, home), _))
                    if let id = self.first_to_go(id, home)
                        && self.is_ready(id) =>
                {
                    match home.and_then(|home| self.shared_unit_before(id, home)) {
                        Some((partition, place)) => self.take_unit(partition, place, block),
                        None => self.take_attempt(id, block),
                    }
                    return true;
                }
                Some((Kind::Part(..), _)) | None => self.rotate(),
                Some((_, place)) => {
                    self.take_unit(PartitionId(self.turn as u16), place, block);
                    return true;
                }
            }
        }
        false
    }

    fn take_unit(&mut self, partition: PartitionId, place: Place, block: &mut Block) {
        let effects = self.queues[usize::from(partition.0)].take(place);
        block.parts.extend(effects.map(|effects| (partition, effects)));
    }

    /// The attempt that must go first of all, if `id` is to go. Only one with shared holds has a `home`.
    fn first_to_go(&self, id: AttemptId, home: Option<PartitionId>) -> AttemptId {
        let earlier = |id: &AttemptId| {
            let home = home?;
            self.attempts.get(id)?.parts.iter().find_map(|(partition, (_, place))| {
                let batches = &self.queues[usize::from(partition.0)].batches;
                batches.range((home, FIRST_PLACE)..(home, *place)).next().map(|(_, earlier)| *earlier)
            })
        };
        // Only malformed units could form a cycle.
        std::iter::successors(Some(id), earlier).take(self.attempts.len()).last().unwrap_or(id)
    }

    /// A shared unit that must go before the batch `id`, or may as well.
    fn shared_unit_before(&self, id: AttemptId, home: PartitionId) -> Option<(PartitionId, Place)> {
        self.attempts.get(&id)?.parts.iter().find_map(|(partition, (_, part))| {
            let queue = &self.queues[usize::from(partition.0)];
            let mut ahead = queue.shared.range((home, FIRST_PLACE)..(home, *part));
            ahead.find(|(_, grant)| **grant < Some(queue.next())).map(|((_, place), _)| (*partition, *place))
        })
    }

    fn is_ready(&self, id: AttemptId) -> bool {
        let Some(Attempt { others: Some(others), parts }) = self.attempts.get(&id) else { return false };
        let is_past_grants = |(partition, (hold, _)): (&PartitionId, &(Hold, Place))| {
            hold.last_grant < Some(self.queues[usize::from(partition.0)].next())
        };
        others.iter().all(|other| parts.contains_key(other)) && parts.iter().all(is_past_grants)
    }

    fn take_attempt(&mut self, id: AttemptId, block: &mut Block) {
        for (partition, (hold, place)) in self.attempts.remove(&id).unwrap_or_default().parts {
            let queue = &mut self.queues[usize::from(partition.0)];
            // An expiry that stayed behind would delete what the attempt has written.
            block.expiries.extend(hold.expiries.into_iter().filter_map(|expiry| queue.take(expiry)));
            block.parts.extend(queue.take(place).map(|effects| (partition, effects)));
        }
    }

    /// Whether all units up to these positions were sent.
    pub(super) fn has_sent(&self, positions: &[Position]) -> bool {
        positions.iter().all(|position| {
            let has_sent = |queue: &Queue| {
                let is_done = queue.first_child.is_some() && queue.units.is_empty();
                queue.is_of(position) && (is_done || queue.next().index > position.index)
            };
            position.splits < self.splits()
                || self.queues.get(usize::from(position.partition.0)).is_some_and(has_sent)
        })
    }

    /// Whether no unit beyond a cut was sent.
    pub(super) fn is_before(&self, cut: &[Position]) -> bool {
        let is_before = |(queue, at): (&Queue, &Position)| queue.is_of(at) && queue.sent_index <= at.index;
        cut.first().is_some_and(|first| first.splits > self.splits())
            || cut.len() == self.queues.len() && self.queues.iter().zip(cut).all(is_before)
    }
}

impl Attempt {
    /// Returns `None` for a second part of a partition, or if `others` has one that does not exist.
    fn add(
        &mut self,
        partition: PartitionId,
        part: (Hold, Place),
        others: Option<Vec<PartitionId>>,
        partitions: usize,
    ) -> Option<()> {
        let all_exist = others.iter().flatten().all(|other| usize::from(other.0) < partitions);
        self.others = self.others.take().or(others);
        (self.parts.insert(partition, part).is_none() && all_exist).then_some(())
    }
}

impl Queue {
    fn new(Bookmark { after, sent_units, ahead }: Bookmark) -> Self {
        let start = Place { index: after.index.saturating_add(1), unit: sent_units };
        let in_order = if sent_units == 0 { after.index } else { start.index };
        Self {
            received: after,
            units: VecDeque::new(),
            bytes: 0,
            start,
            sent_index: ahead.last().map_or(in_order, |place| place.index),
            ahead,
            holds: OrderedMap::new(),
            batches: OrderedMap::new(),
            shared: OrderedMap::new(),
            first_child: None,
        }
    }

    fn is_of(&self, position: &Position) -> bool {
        (self.received.splits, self.received.incarnation) == (position.splits, position.incarnation)
    }

    /// All units before this place were sent.
    fn next(&self) -> Place {
        let unreceived = Place { index: self.received.index.saturating_add(1), unit: 0 }.max(self.start);
        self.units.front().map_or(unreceived, |head| head.place)
    }

    fn bookmark(&self) -> Bookmark {
        let next = self.next();
        let after = Position { index: next.index - 1, ..self.received };
        Bookmark { after, sent_units: next.unit, ahead: self.ahead.clone() }
    }

    /// Marks a unit as sent, and returns its effects. `None` if it has left the queue already.
    fn take(&mut self, place: Place) -> Option<Bytes> {
        let is_head = self.units.front()?.place == place;
        let at = if is_head { 0 } else { self.units.binary_search_by_key(&place, |unit| unit.place).ok()? };
        let unit = &mut self.units[at];
        let effects = unit.effects.clone();
        // An attempt that is aborted records nothing, so its last queued unit must end its entry.
        let is_last = |hold: &Hold| hold.last_grant.max(hold.expiries.last().copied()) == Some(place);
        match std::mem::replace(&mut unit.kind, Kind::Sent) {
            Kind::Held(id) if self.holds.get(&id).is_some_and(is_last) => _ = self.holds.remove(&id),
            Kind::Part(_, Some(home)) => _ = self.batches.remove(&(home, place)),
            Kind::Shared(home) => _ = self.shared.remove(&(home, place)),
            _ => {}
        }
        self.sent_index = self.sent_index.max(place.index);
        if is_head {
            self.trim();
        } else {
            self.ahead.insert(place);
        }
        Some(effects)
    }

    /// Forgets all that precedes the first unsent unit.
    fn trim(&mut self) {
        while let Some(unit) = self.units.pop_front_if(|unit| unit.kind == Kind::Sent) {
            self.bytes -= UNIT_BYTES + unit.effects.len();
        }
        while self.ahead.first().is_some_and(|first| *first < self.next()) {
            self.ahead.pop_first();
        }
        if self.units.is_empty() {
            self.units.shrink_to(SPARE_UNITS);
        }
    }
}
