//! Delivers published messages to the hubs that have subscribers, in order of arrival.
//!
//! A message waits until the leader knows that it still led after the message arrived, like a read. A deposed leader
//! would not know the newest subscribers.

use super::order::Sequenced;
use super::topics::Subscription;
use super::{HubService, only_partition_of};
use crate::worker::ports::PortTable;
use ringfort_wire::SequenceNumber;
use ringfort_wire::hub::{HubEvent, HubRequest, NAME_BYTES_MAX, REFUSED, Topic};
use ringfort_wire::leads::LeaderTerm;
use std::collections::VecDeque;
use std::mem::take;
use std::ops::Range;

/// Size of a partition's queue at which a hub that publishes more is forgotten. A hub keeps to 1 MiB plus one message
/// in flight.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// Largest payload. No client can send more, and together with its subscription ids it fits in a frame.
const PAYLOAD_BYTES_MAX: usize = 48 << 20;
/// Capacity that an emptied buffer keeps.
const KEPT_BYTES: usize = 64 << 10;

#[derive(Debug)]
struct QueuedPublication {
    hub_key: u64,
    number: u64,
    topic: Topic,
    channel_len: usize,
    len: usize,
    sequenced: Option<Sequenced>,
    /// The first ReadIndex round that was issued after the message arrived; 0 until a turn has seen it.
    round: u64,
}

/// The publications that await delivery in one leader term.
#[derive(Debug, Default)]
pub(super) struct PublicationQueue {
    waiting: VecDeque<QueuedPublication>,
    bytes: Vec<u8>,
    sequence_number_bytes: usize,
    /// Whether the last turn could deliver none of the waiting publications.
    pub(super) is_stalled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Publishing {
    /// Partitions that have queued publications.
    partitions: Vec<u16>,
    /// Encoded `Published` events. `answered` says which range of them goes to which hub.
    answers: Vec<u8>,
    answered: Vec<(u64, Range<usize>)>,
    /// Whether a message went to a hub other than its publisher's, and so by another route than its acknowledgement.
    has_crossed: bool,
    found: Vec<Subscription>,
    ids: Vec<[u8; 8]>,
}

impl Publishing {
    /// Queues the answer to a publication.
    fn answer(&mut self, hub_key: u64, partition: u16, number: u64, subscribers: u64) {
        let Self { answers, answered, .. } = self;
        let start = answers.len();
        HubEvent::Published { partition, number, subscribers, hubs: &[] }.encode(answers);
        match answered.last_mut() {
            Some((last, range)) if *last == hub_key => range.end = answers.len(),
            _ => answered.push((hub_key, start..answers.len())),
        }
    }
}

impl HubService {
    pub(super) fn queue_publication(
        &mut self,
        hub_key: u64,
        request: &HubRequest<'_>,
        ports: &mut PortTable,
    ) {
        let HubRequest::Publish { partition, leader_term, number, topic, channel, payload } = *request else {
            return;
        };
        let sequenced = self.hubs.attached.get_mut(hub_key).and_then(|hub| hub.sequence_numbers.next.take());
        let Some(leader) =
            self.leader_states.get_mut(&partition).filter(|leader| leader.leader_term == leader_term)
        else {
            return;
        };
        let (PublicationQueue { waiting, bytes, sequence_number_bytes, .. }, len) =
            (&mut leader.publications, channel.len() + payload.len());
        if QUEUED_BYTES_MAX
            <= bytes.len() + *sequence_number_bytes + waiting.len() * size_of::<QueuedPublication>()
            || NAME_BYTES_MAX + PAYLOAD_BYTES_MAX < len
        {
            return self.hubs.forget(hub_key, ports);
        }
        if waiting.is_empty() {
            self.publishing.partitions.push(partition);
        }
        *sequence_number_bytes += sequenced.as_ref().map_or(0, |sequenced| sequenced.new_bytes);
        waiting.push_back(QueuedPublication {
            hub_key,
            number,
            topic,
            channel_len: channel.len(),
            len,
            sequenced,
            round: 0,
        });
        bytes.extend_from_slice(channel);
        bytes.extend_from_slice(payload);
    }

    /// Assigns a ReadIndex round to the new publications and probes. `next_round` returns the next round of a
    /// partition.
    pub(in crate::worker) fn await_rounds(&mut self, mut next_round: impl FnMut(u16) -> u64) {
        self.await_rounds_of_probes(&mut next_round);
        for partition in &self.publishing.partitions {
            let round = next_round(*partition);
            let waiting = self
                .leader_states
                .get_mut(partition)
                .into_iter()
                .flat_map(|leader| &mut leader.publications.waiting);
            waiting.rev().take_while(|new| new.round == 0).for_each(|new| new.round = round);
        }
    }

    /// Delivers the publications whose round is confirmed. `proven` returns the last confirmed round of a partition and
    /// leader term.
    pub(in crate::worker) fn publish(
        &mut self,
        proven: impl Fn(u16, LeaderTerm) -> u64,
        ports: &mut PortTable,
    ) {
        let mut partitions = take(&mut self.publishing.partitions);
        partitions.retain(|&partition| {
            let Some(leader) = self.leader_states.get_mut(&partition) else { return false };
            let (round, mut queue, mut start) =
                (proven(partition, leader.leader_term), take(&mut leader.publications), 0);
            let count = queue.waiting.partition_point(|waiting| waiting.round <= round);
            leader.has_published |= count != 0;
            for waiting in queue.waiting.drain(..count) {
                self.deliver(partition, &waiting, &queue.bytes[start..start + waiting.len], ports);
                start += waiting.len;
                queue.sequence_number_bytes -= waiting.sequenced.map_or(0, |sequenced| sequenced.new_bytes);
            }
            queue.bytes.drain(..start);
            let has_more = !queue.waiting.is_empty();
            queue.is_stalled = has_more && count == 0;
            if !has_more {
                queue.bytes.shrink_to(KEPT_BYTES);
                queue.waiting.shrink_to(KEPT_BYTES / size_of::<QueuedPublication>());
            }
            self.leader_states.entry(partition).and_modify(|leader| leader.publications = queue);
            has_more
        });
        self.publishing.partitions = partitions;
        self.send_ready(ports);
        // If a message went to another hub, acknowledge it only in the next turn. A process that is killed between two
        // socket writes must not have acknowledged a message that it has not sent: the subscribers would be
        // disconnected.
        if !take(&mut self.publishing.has_crossed) {
            self.answer_publishers(ports);
        }
    }

    fn deliver(&mut self, partition: u16, waiting: &QueuedPublication, bytes: &[u8], ports: &mut PortTable) {
        let QueuedPublication { hub_key, number, topic, channel_len, .. } = *waiting;
        let Some(publisher) = self.hubs.attached.get(hub_key).map(|attached| attached.hub) else { return };
        if only_partition_of(topic, ports).is_some_and(|only| only != partition) {
            return self.publishing.answer(hub_key, partition, number, REFUSED);
        }
        let is_after_gap = waiting
            .sequenced
            .as_ref()
            .is_some_and(|sequenced| self.follows_gap(partition, &sequenced.sequence_numbers));
        let Publishing { has_crossed, found, ids, .. } = &mut self.publishing;
        let (channel, payload) = bytes.split_at(channel_len);
        let subscribers = self.topics.find(topic, channel, found);
        for of_one in found.chunk_by(|a, b| a.0 == b.0) {
            let to = of_one[0].0;
            ids.clear();
            ids.extend(of_one.iter().map(|(_, id)| id.to_le_bytes()));
            if is_after_gap {
                self.hubs.send(to, &HubEvent::AfterGap { partition, ids }, ports);
            }
            if let Some(Sequenced { sequence_numbers, .. }) = &waiting.sequenced {
                self.hubs.send_sequence_numbers(to, (partition, publisher, number), sequence_numbers, ports);
            }
            self.hubs.send(
                to,
                &HubEvent::Message { partition, publisher, number, ids, channel, payload },
                ports,
            );
            *has_crossed |= to != hub_key;
        }
        self.publishing.answer(hub_key, partition, number, subscribers);
        if let Some(Sequenced { sequence_numbers, is_last: true, .. }) = &waiting.sequenced
            && let Some(leader) = self.leader_states.get_mut(&partition)
        {
            SequenceNumber::decode_all(sequence_numbers)
                .for_each(|sequence_number| leader.sequencer.deliver(sequence_number));
        }
    }

    /// Whether [`HubService::answer_publishers`] has something to do.
    pub(in crate::worker) fn owes_answers(&self) -> bool {
        !self.publishing.answered.is_empty()
    }

    pub(in crate::worker) fn answer_publishers(&mut self, ports: &mut PortTable) {
        let Publishing { answers, answered, .. } = &mut self.publishing;
        for (hub_key, range) in answered.drain(..) {
            if let Some(route) = self.hubs.attached.get(hub_key).map(|attached| attached.route) {
                self.hubs.put(route, ports, |out| out.extend_from_slice(&answers[range]));
            }
        }
        answers.clear();
        answers.shrink_to(KEPT_BYTES);
    }
}
