//! Holds the messages of a run back until those of the earlier runs of its slots are ahead (`docs/internals/message-order.md`).
//!
//! An earlier run is ahead once its last message is in this hub's outbox, or once the last partition's leader says so.
//! Messages wait here and not in the outbox, because the outbox keeps the order of all clients of the hub.
//!
//! # Invariants
//! - The messages of one client leave in the order in which they came.

use super::publications::Publication;
use crate::commands::pubsub::{Message, Sequenced};
use crate::hub::{Hub, HubClients};
use core::mem::take;
use ringfort_ordered::OrderedMap;
use ringfort_wire::hub::HubRequest;
use ringfort_wire::{Sequence, SequenceNumber};

/// A client, and the position of its message among all that have waited.
type Place = (u64, u64);

#[derive(Debug)]
struct Waiting {
    publication: Publication,
    /// How many of its sequence numbers are in [`CommitOrder::awaited`].
    missing: usize,
}

#[derive(Debug)]
struct Awaited {
    previous: u64,
    place: Place,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct CommitOrder {
    waiting: OrderedMap<Place, Waiting>,
    last_position: u64,
    /// The sequence numbers whose previous run is not ahead yet, by sequence and number.
    awaited: OrderedMap<(Sequence, u64), Awaited>,
    /// The clients whose first message may be free to leave.
    woken: Vec<u64>,
    /// The waiting messages of which the leader has not been told.
    unannounced: Vec<Place>,
    /// The highest number of a run whose last message has left, and of one whose last message a leader has acknowledged.
    released: OrderedMap<Sequence, u64>,
    acknowledged: OrderedMap<Sequence, u64>,
}

/// The encoded sequence numbers of a message, if it has the wanted place in its run.
fn sequence_numbers_if(message: &Message, is_wanted: fn(&Sequenced) -> bool) -> &[u8] {
    message
        .sequenced
        .as_ref()
        .filter(|sequenced| is_wanted(sequenced))
        .map_or(&[], |sequenced| &sequenced.sequence_numbers)
}

fn raise(numbers: &mut OrderedMap<Sequence, u64>, sequence_number: SequenceNumber) {
    let number = numbers.entry(sequence_number.sequence).or_default();
    *number = sequence_number.number.max(*number);
}

impl CommitOrder {
    fn push(&mut self, client: u64, publication: Publication) {
        self.last_position += 1;
        let place = (client, self.last_position);
        let awaited_before = self.awaited.len();
        let sequence_numbers = sequence_numbers_if(&publication.message, |sequenced| sequenced.is_first);
        for SequenceNumber { sequence, previous, number } in SequenceNumber::decode_all(sequence_numbers) {
            if previous > self.released.get(&sequence).copied().unwrap_or(0) {
                self.awaited.entry((sequence, number)).or_insert(Awaited { previous, place });
            }
        }
        self.waiting.insert(place, Waiting { publication, missing: self.awaited.len() - awaited_before });
        self.unannounced.push(place);
        self.woken.push(client);
    }

    /// Takes a message that waits for nothing.
    fn pop(&mut self) -> Option<Publication> {
        while let Some(&client) = self.woken.last() {
            match self.waiting.range((client, 0)..=(client, u64::MAX)).next() {
                Some((&place, Waiting { missing: 0, .. })) => return self.remove(place),
                _ => self.woken.pop(),
            };
        }
        None
    }

    /// Takes a message out, and ends the waits for its run if it is the last one.
    fn remove(&mut self, place: Place) -> Option<Publication> {
        let Waiting { publication, missing } = self.waiting.remove(&place)?;
        if missing != 0 {
            for sequence_number in
                SequenceNumber::decode_all(sequence_numbers_if(&publication.message, |sequenced| {
                    sequenced.is_first
                }))
            {
                self.end_wait(sequence_number.sequence, sequence_number.number);
            }
        }
        for sequence_number in
            SequenceNumber::decode_all(sequence_numbers_if(&publication.message, |sequenced| {
                sequenced.is_last
            }))
        {
            raise(&mut self.released, sequence_number);
            while let Some((&(sequence, number), next)) =
                self.awaited.range((sequence_number.sequence, 0)..).next()
                && sequence == sequence_number.sequence
                && next.previous <= sequence_number.number
            {
                self.end_wait(sequence, number);
            }
        }
        Some(publication)
    }

    fn end_wait(&mut self, sequence: Sequence, number: u64) {
        if let Some(Awaited { place, .. }) = self.awaited.remove(&(sequence, number))
            && let Some(waiting) = self.waiting.get_mut(&place)
        {
            waiting.missing -= 1;
            self.woken.push(place.0);
        }
    }

    /// Records that a leader has acknowledged a message.
    pub(super) fn acknowledge(&mut self, message: &Message) {
        let sequence_numbers =
            SequenceNumber::decode_all(sequence_numbers_if(message, |sequenced| sequenced.is_last));
        sequence_numbers.for_each(|sequence_number| raise(&mut self.acknowledged, sequence_number));
    }
}

impl Hub {
    /// Sends a client's message as soon as the order of commits and the client's earlier messages allow.
    pub(super) fn send_in_order(&mut self, client: u64, publication: Publication) {
        if publication.message.sequenced.is_none() && self.commit_order.waiting.is_empty() {
            return self.number_and_route(publication);
        }
        self.commit_order.push(client, publication);
        self.release_ready();
    }

    /// Handles a leader's word that a run need not wait any longer in one sequence.
    pub(in crate::hub) fn take_ready(&mut self, sequence: Sequence, number: u64) {
        self.commit_order.end_wait(sequence, number);
        self.release_ready();
    }

    fn release_ready(&mut self) {
        while let Some(publication) = self.commit_order.pop() {
            self.number_and_route(publication);
        }
    }

    /// Tells the leader of the runs that still wait at the end of a turn. It gets all their sequence numbers, so that it knows in
    /// each sequence that they are not lost.
    pub(in crate::hub) fn announce_waiting_runs(&mut self) {
        for place in take(&mut self.commit_order.unannounced) {
            let partition = self.last_partition();
            if let Some(waiting) = self.commit_order.waiting.get(&place)
                && let sequence_numbers @ [_, ..] =
                    sequence_numbers_if(&waiting.publication.message, |sequenced| sequenced.is_first)
                && let Some((link, leader_term)) = self.leader(partition)
            {
                self.links.send(link, &HubRequest::Await { partition, leader_term, sequence_numbers });
            }
        }
    }

    /// Tells a new leader of the last partition what is delivered and what waits.
    pub(in crate::hub) fn resume_order(&mut self, partition: u16) {
        let Some((link, leader_term)) = self.leader(partition).filter(|_| partition == self.last_partition())
        else {
            return;
        };
        let mut sequence_numbers = Vec::new();
        for (&sequence, &number) in &self.commit_order.acknowledged {
            SequenceNumber { sequence, previous: 0, number }.encode(&mut sequence_numbers);
        }
        if !sequence_numbers.is_empty() {
            self.links.send(
                link,
                &HubRequest::Delivered { partition, leader_term, sequence_numbers: &sequence_numbers },
            );
        }
        self.commit_order.unannounced = self.commit_order.waiting.keys().copied().collect();
    }

    /// Ends the waits that have reached their deadline.
    pub(in crate::hub) fn sweep_order(&mut self, clients: &mut impl HubClients) {
        let partition = self.last_partition();
        let waiting = self.commit_order.waiting.iter();
        let overdue = waiting.filter(|(_, waiting)| waiting.publication.deadline_us <= self.now_us);
        for place in overdue.map(|(place, _)| *place).collect::<Vec<_>>() {
            let Some(mut publication) = self.commit_order.remove(place) else { continue };
            self.commit_order.woken.push(place.0);
            // A script's reply does not show a failed message, so one that can be sent is not dropped for its order.
            if self.leader(partition).is_some() {
                publication.deadline_us = self.now_us + self.deadline_us;
                self.number_and_route(publication);
            } else {
                self.fail_unsent(partition, &publication, clients);
            }
        }
        self.release_ready();
    }
}
