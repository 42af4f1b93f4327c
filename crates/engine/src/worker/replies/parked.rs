//! The order in which parked reads go on: connection by connection, in rounds.
//!
//! The parts of many split commands arrive partition by partition. In that order, no command would be complete before nearly
//! all were, and the proxy would hold all their replies at once. So every node serves the lowest connection first.
//!
//! A round serves one read of each connection and group, so no connection can starve another.

use super::ParkedRead;
use ringfort_ordered::OrderedMap;
use ringfort_wire::GroupId;
use ringfort_wire::request::{CONNECTION_SHIFT, CREDIT_REQUESTS};
use std::num::NonZeroU16;

/// Parked reads of one link.
#[derive(Debug, Default)]
pub(super) struct ParkedReads {
    /// The reads of this round, by connection and order of arrival. Empty only if `next` is too.
    current: OrderedMap<(u64, u64), ParkedRead>,
    next: OrderedMap<(u64, u64), ParkedRead>,
    arrivals: u64,
    /// The id of the read that this round has served, by connection and group.
    served: OrderedMap<(u64, GroupId), u64>,
}

impl ParkedReads {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.current.len() + self.next.len()
    }

    pub(super) fn push(&mut self, read: ParkedRead) {
        // A read that was taken and has found no room after all stays in this round.
        let is_served = self.served.get(&connection_and_group(&read)).is_some_and(|id| *id != read.id);
        let must_wait = is_served || CREDIT_REQUESTS <= self.served.len();
        let round = if must_wait { &mut self.next } else { &mut self.current };
        self.arrivals += 1;
        round.insert((read.id >> CONNECTION_SHIFT, self.arrivals), read);
    }

    /// Takes the next read, if its reply has at most `room` bytes.
    #[inline]
    pub(super) fn pop(&mut self, room: usize) -> Option<ParkedRead> {
        let read = self.current.first_entry().filter(|first| first.get().reply_bytes <= room)?.remove();
        self.served.insert(connection_and_group(&read), read.id);
        self.end_empty_round();
        Some(read)
    }

    fn end_empty_round(&mut self) {
        if self.current.is_empty() {
            self.current = std::mem::take(&mut self.next);
            self.served.clear();
        }
    }

    /// Removes the reads of one connection, and returns their ids.
    pub(super) fn take_ids_of(&mut self, connection: NonZeroU16) -> Vec<u64> {
        let own = (connection.get().into(), 0)..=(connection.get().into(), u64::MAX);
        let rounds = [&mut self.current, &mut self.next].into_iter();
        let ids = rounds
            .flat_map(|round| round.extract_if(own.clone(), |_, _| true))
            .map(|(_, read)| read.id)
            .collect();
        self.end_empty_round();
        ids
    }

    /// Removes all reads, and returns their ids.
    pub(super) fn take_ids(&mut self) -> impl Iterator<Item = u64> + use<> {
        let Self { current, next, .. } = std::mem::take(self);
        current.into_values().chain(next.into_values()).map(|read| read.id)
    }
}

fn connection_and_group(read: &ParkedRead) -> (u64, GroupId) {
    (read.id >> CONNECTION_SHIFT, read.group)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(connection: u64, group: u16, number: u64) -> ParkedRead {
        let id = connection << CONNECTION_SHIFT | number;
        ParkedRead { id, group: GroupId(group), session: 0, seq: 0, body: Vec::new(), reply_bytes: 10 }
    }

    #[test]
    fn a_round_serves_each_connection_once_in_all_its_groups() {
        let mut parked = ParkedReads::default();
        for read in [read(2, 1, 0), read(1, 1, 1), read(2, 2, 2), read(1, 2, 3)] {
            parked.push(read);
        }
        assert_eq!(parked.pop(9), None);
        let first = parked.pop(10).unwrap();
        parked.push(first);
        assert_eq!(parked.pop(10), Some(read(1, 2, 3)));
        parked.push(read(1, 2, 4));
        let rest: Vec<_> = std::iter::from_fn(|| parked.pop(10)).collect();
        assert_eq!(rest, [read(1, 1, 1), read(2, 1, 0), read(2, 2, 2), read(1, 2, 4)]);
        assert!(parked.is_empty() && parked.served.is_empty());
    }

    #[test]
    fn the_next_round_starts_when_the_last_connection_of_this_one_is_removed() {
        let mut parked = ParkedReads::default();
        [read(1, 1, 0), read(2, 1, 1)].into_iter().for_each(|read| parked.push(read));
        assert_eq!(parked.pop(10), Some(read(1, 1, 0)));
        parked.push(read(1, 1, 2));
        assert_eq!(parked.take_ids_of(NonZeroU16::new(2).unwrap()), [read(2, 1, 1).id]);
        assert_eq!(parked.pop(10), Some(read(1, 1, 2)));
    }
}
