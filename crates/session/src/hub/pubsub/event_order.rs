//! Puts the keyspace events of all partitions into the order of their connections (`docs/internals/message-order.md`).
//!
//! The events of one [stamp](ringfort_wire::stamp) form a *unit*. It leaves, sorted by rank, once all its partitions have
//! announced it, the previous units of its connections have left, and no earlier event of its keys is held. All three follow the
//! serial order of the writes, so they form no cycle.

use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_wire::stamp::Stamp;
use std::collections::VecDeque;

/// How long a unit waits for its partitions, µs. A hub that hears nothing for so long disconnects the subscribers anyway.
const PARTS_US: u64 = 5_000_000;
/// How long it waits for a previous unit of which nothing has come, µs. That write may have been refused.
const PREVIOUS_US: u64 = 1_000_000;
/// Both are divided by this while what is missing may be from before the hub has listened.
const YOUNG_DIVISOR: u64 = 10;
/// Time without a stamp after which a new subscription may be the first one, µs.
const SILENCE_US: u64 = 100_000;
/// How long a proxy names a connection's last write as the previous one, µs. A hub remembers it for twice as long at least.
pub const STAMP_US: u64 = 2_000_000;
/// Bytes of held events from which the oldest units leave at once.
const HELD_BYTES_MAX: usize = 64 << 20;
/// Bytes that an event or a unit counts besides its text.
const ENTRY_BYTES: usize = 192;

/// An event that waits.
#[derive(Debug)]
pub(in crate::hub) struct HeldEvent {
    pub(super) partition: u16,
    pub(super) ids: Vec<[u8; 8]>,
    pub(super) channel: Vec<u8>,
    pub(super) payload: Vec<u8>,
    pub(super) rank: u32,
}

#[derive(Debug, Default)]
struct Unit {
    /// 0 for an event without a stamp.
    id: u64,
    since_us: u64,
    events: Vec<HeldEvent>,
    bytes: usize,
    names: OrderedSet<u64>,
    /// The number of names in whose queues the unit is not first.
    blocked: usize,
    announced_by: OrderedSet<u16>,
    is_complete: bool,
    /// The previous units that have not left.
    previous: Vec<u64>,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct EventOrder {
    /// By a number that counts their first arrivals.
    units: OrderedMap<u64, Unit>,
    last_number: u64,
    numbers: OrderedMap<u64, u64>,
    /// The units with events of each key or hash tag, in the order of its partition.
    queues: OrderedMap<u64, VecDeque<u64>>,
    /// Each id that is waited for, with a unit that waits.
    followers: OrderedSet<(u64, u64)>,
    /// The ids that have left since `left_since_us`, and in the period before.
    left: [OrderedSet<u64>; 2],
    left_since_us: u64,
    listening_since_us: u64,
    last_stamp_us: u64,
    bytes: usize,
    /// The events that have left, and are to be delivered.
    pub(super) ready: Vec<HeldEvent>,
}

impl EventOrder {
    /// Notes that the leaders may only now begin to send stamps.
    pub(in crate::hub) fn begin_listening(&mut self, now_us: u64) {
        if self.last_stamp_us + SILENCE_US <= now_us {
            self.listening_since_us = now_us;
        }
    }

    /// Whether an event with this stamp's id, or with 0 for none, can be delivered without [`Self::hold`].
    pub(super) fn passes(&self, id: u64, name: impl FnOnce() -> u64) -> bool {
        (id == 0 || self.has_left(id)) && (self.queues.is_empty() || !self.queues.contains_key(&name()))
    }

    /// Adds an event to its unit. `name` stands for its key, or for all keys whose events must keep their order.
    pub(super) fn hold(&mut self, id: u64, name: u64, event: HeldEvent, now_us: u64) {
        let number = self.number_of(if self.has_left(id) { 0 } else { id }, now_us);
        let Some(unit) = self.units.get_mut(&number) else { return };
        if unit.names.insert(name) {
            let queue = self.queues.entry(name).or_default();
            unit.blocked += usize::from(!queue.is_empty());
            queue.push_back(number);
        }
        let bytes = ENTRY_BYTES + event.channel.len() + event.payload.len() + size_of_val(&event.ids[..]);
        (unit.bytes, self.bytes) = (unit.bytes + bytes, self.bytes + bytes);
        unit.events.push(event);
        self.make_room();
    }

    /// Takes the word of a partition that it has sent all events of a stamp. A new leader may repeat that.
    pub(super) fn announce(&mut self, partition: u16, stamp: Stamp<'_>, now_us: u64) {
        self.last_stamp_us = now_us;
        if self.has_left(stamp.id) {
            return;
        }
        let number = self.number_of(stamp.id, now_us);
        let previous = stamp.previous.iter().copied().map(u64::from_le_bytes);
        let previous: Vec<_> = previous.filter(|id| !self.has_left(*id)).collect();
        let Some(unit) = self.units.get_mut(&number) else { return };
        if unit.announced_by.insert(partition) {
            self.followers.extend(previous.iter().map(|id| (*id, number)));
            unit.previous.extend(previous);
        }
        unit.is_complete |= unit.announced_by.len() >= stamp.parts.into();
        self.release(vec![number]);
        self.make_room();
    }

    /// Gives up what has been missing for too long.
    pub(super) fn sweep(&mut self, now_us: u64) {
        if self.left_since_us + 2 * STAMP_US <= now_us {
            (self.left_since_us, self.left) =
                (now_us, [OrderedSet::new(), core::mem::take(&mut self.left[0])]);
        }
        let (mut relieved, mut overdue) = (Vec::new(), Vec::new());
        for (&number, unit) in &mut self.units {
            let has_waited = |limit_us: u64, young_us: u64| {
                let is_young = unit.since_us < self.listening_since_us + young_us;
                unit.since_us + limit_us / if is_young { YOUNG_DIVISOR } else { 1 } <= now_us
            };
            overdue.extend(has_waited(PARTS_US, 0).then_some(number));
            let (parts_are_late, previous_are_late) =
                (has_waited(PARTS_US, PREVIOUS_US / 2), has_waited(PREVIOUS_US, 2 * STAMP_US));
            unit.is_complete |= parts_are_late;
            if previous_are_late {
                for id in unit.previous.extract_if(.., |id| !self.numbers.contains_key(id)) {
                    self.followers.remove(&(id, number));
                }
                relieved.push(number);
            }
        }
        relieved.reverse();
        self.release(relieved);
        overdue.into_iter().for_each(|number| self.force(number));
    }

    fn has_left(&self, id: u64) -> bool {
        self.left.iter().any(|ids| ids.contains(&id))
    }

    /// The number of the unit with this id, which is begun if there is none.
    fn number_of(&mut self, id: u64, now_us: u64) -> u64 {
        self.numbers.get(&id).copied().unwrap_or_else(|| {
            self.last_number += 1;
            self.bytes += ENTRY_BYTES;
            let unit =
                Unit { id, since_us: now_us, bytes: ENTRY_BYTES, is_complete: id == 0, ..Unit::default() };
            self.units.insert(self.last_number, unit);
            self.numbers.extend((id != 0).then_some((id, self.last_number)));
            self.last_number
        })
    }

    fn make_room(&mut self) {
        while let Some(&oldest) = self.units.keys().next().filter(|_| self.bytes > HELD_BYTES_MAX) {
            self.force(oldest);
        }
    }

    /// Lets those of some units leave that wait for nothing, the last one first, and then all that have waited only for them.
    fn release(&mut self, mut candidates: Vec<u64>) {
        while let Some(number) = candidates.pop() {
            let is_free = |unit: &Unit| unit.is_complete && unit.blocked == 0 && unit.previous.is_empty();
            if self.units.get(&number).is_some_and(is_free) {
                self.leave(number, &mut candidates);
            }
        }
    }

    /// Lets a unit leave whatever it lacks, behind the held units that must precede it.
    fn force(&mut self, number: u64) {
        let (mut path, mut seen, mut candidates) = (vec![number], OrderedSet::from([number]), Vec::new());
        while let Some(&last) = path.last() {
            let earlier = self.units.get(&last).into_iter().flat_map(|unit| {
                let firsts = unit.names.iter().filter_map(|name| self.queues.get(name)?.front());
                firsts.chain(unit.previous.iter().filter_map(|id| self.numbers.get(id)))
            });
            let length = path.len();
            path.extend(earlier.filter(|number| seen.insert(**number)));
            if path.len() == length {
                path.pop();
                self.leave(last, &mut candidates);
            }
        }
        self.release(candidates);
    }

    /// Makes a unit's events ready, and adds the units that may follow it to `candidates`.
    fn leave(&mut self, number: u64, candidates: &mut Vec<u64>) {
        let Some(unit) = self.units.remove(&number) else { return };
        self.bytes -= unit.bytes;
        self.numbers.remove(&unit.id);
        self.left[0].extend(Some(unit.id).filter(|id| *id != 0));
        unit.previous.iter().for_each(|id| _ = self.followers.remove(&(*id, number)));
        for name in &unit.names {
            let Some(queue) = self.queues.get_mut(name) else { continue };
            let place = queue.iter().position(|other| *other == number);
            place.and_then(|place| queue.remove(place));
            match queue.front() {
                None => _ = self.queues.remove(name),
                Some(&next) if place == Some(0) => {
                    self.units.entry(next).and_modify(|next| next.blocked -= 1);
                    candidates.push(next);
                }
                Some(_) => {}
            }
        }
        while let Some(&(_, next)) = self.followers.range((unit.id, 0)..=(unit.id, u64::MAX)).next() {
            self.followers.remove(&(unit.id, next));
            self.units.entry(next).and_modify(|next| next.previous.retain(|id| *id != unit.id));
            candidates.push(next);
        }
        // The events of one rank are those of one write, and keep their order.
        let mut events: Vec<_> = (0u32..).zip(unit.events).collect();
        sort::by_key(&mut events, |(arrival, event)| (event.rank, *arrival));
        self.ready.extend(events.into_iter().map(|(_, event)| event));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER_US: u64 = 60_000_000;

    impl EventOrder {
        /// Holds an event whose key is the first letter of `text`.
        fn add(&mut self, id: u64, rank: u32, text: &str) {
            let event =
                HeldEvent { partition: 0, ids: Vec::new(), channel: Vec::new(), payload: text.into(), rank };
            self.hold(id, text.as_bytes()[0].into(), event, LATER_US);
        }

        fn end(&mut self, partition: u16, id: u64, parts: u16, previous: &[u64]) -> String {
            let previous: Vec<_> = previous.iter().map(|id| id.to_le_bytes()).collect();
            self.announce(partition, Stamp { id, parts, previous: &previous, ranks: &[] }, LATER_US);
            self.taken()
        }

        fn taken(&mut self) -> String {
            self.ready
                .drain(..)
                .map(|event| String::from_utf8(event.payload).unwrap())
                .collect::<Vec<_>>()
                .join(" ")
        }
    }

    #[test]
    fn a_unit_waits_for_its_parts_its_connection_and_its_keys() {
        let mut order = EventOrder::default();
        order.add(2, 0, "d2");
        assert_eq!(order.end(3, 2, 1, &[1]), "");
        order.add(1, 1, "b1");
        assert_eq!([order.end(0, 1, 2, &[]), order.end(0, 1, 2, &[])], ["", ""]);
        assert!(order.passes(0, || b'x'.into()) && !order.passes(0, || b'd'.into()));
        order.add(0, 0, "d0");
        order.add(3, 0, "x3");
        assert_eq!(order.end(0, 3, 1, &[]), "x3");
        order.add(1, 0, "a1");
        order.add(1, 2, "c1");
        assert_eq!(order.end(1, 1, 2, &[]), "a1 b1 c1 d2 d0");
        assert_eq!((order.end(1, 1, 2, &[]), order.bytes), (String::new(), 0));
    }

    #[test]
    fn what_never_comes_is_given_up_and_sooner_after_a_subscription() {
        for (listening_since_us, divisor) in [(0, 1), (LATER_US, YOUNG_DIVISOR)] {
            let mut order = EventOrder { listening_since_us, ..EventOrder::default() };
            order.add(1, 0, "a1");
            order.add(2, 0, "b2");
            assert_eq!([order.end(0, 1, 2, &[]), order.end(0, 2, 1, &[9])], ["", ""]);
            for (after_us, expected) in
                [(PREVIOUS_US - 10, ""), (PREVIOUS_US, "b2"), (PARTS_US - 10, ""), (PARTS_US, "a1")]
            {
                order.sweep(LATER_US + after_us / divisor);
                assert_eq!(order.taken(), expected);
            }
            assert!(order.units.is_empty() && order.queues.is_empty() && order.followers.is_empty());
        }
    }

    #[test]
    fn a_unit_that_must_leave_keeps_the_order_of_its_keys() {
        let mut order = EventOrder::default();
        order.add(1, 0, "a1");
        order.add(2, 0, "b2");
        order.add(1, 1, "b1");
        order.force(1);
        assert_eq!(order.taken(), "b2 a1 b1");
    }
}
