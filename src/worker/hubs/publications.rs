//! A leader passes publications on in their order, each when it knows that it led after that one came: a leader that is cut
//! off does not know the newest subscribers.

use super::Watchers;
use super::topics::Subscription;
use crate::worker::ports::PortTable;
use ringfort_wire::leads::Office;
use ringfort_wire::watch::{NAME_BYTES_MAX, Note, Numbers, Topic, Watch};
use std::collections::VecDeque;
use std::mem::take;
use std::ops::Range;

/// Bytes that wait in one partition at which a hub that sends more is forgotten. Each keeps to 1 MiB and one message.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// No client can send more, and with its ids it fits a frame.
const PAYLOAD_BYTES_MAX: usize = 48 << 20;
/// Capacity of a queue that is kept.
const KEPT_BYTES: usize = 64 << 10;

#[derive(Debug)]
struct Waiting {
    watcher: u64,
    number: u64,
    topic: Topic,
    channel_len: usize,
    len: usize,
    /// The first ReadIndex round that was issued after it came; 0 until a turn has seen it.
    round: u64,
}

/// The publications that wait in one office.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Waiting>,
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Publishing {
    /// Partitions in which some wait.
    partitions: Vec<u16>,
    /// Frames of `Published`, and the watchers whose they are.
    answers: Vec<u8>,
    answered: Vec<(u64, Range<usize>)>,
    /// Whether one of those messages went another way than its answer will.
    has_crossed: bool,
    found: Vec<Subscription>,
    ids: Vec<[u8; 8]>,
    hubs: Vec<[u8; 8]>,
}

impl Watchers {
    /// Shows each hub what a publisher knows to have been sent to it.
    pub(super) fn resume(
        &mut self,
        watcher: u64,
        partition: u16,
        office: Office,
        receipts: Numbers<'_>,
        ports: &mut PortTable,
    ) {
        let Some(post) = self.posts.get_mut(&partition).filter(|post| post.office == office) else { return };
        let Some(publisher) = self.hubs.attached.get(watcher).map(|watcher| watcher.hub) else { return };
        for [hub, number] in receipts.as_chunks().0.iter().map(|pair| pair.map(u64::from_le_bytes)) {
            post.has_told = true;
            if let Some((to, _)) = self.hubs.find(hub) {
                self.hubs.tell(to, &Note::Due { partition, publisher, number }, ports);
            }
        }
    }

    pub(super) fn queue_publication(&mut self, watcher: u64, watch: &Watch<'_>, ports: &mut PortTable) {
        let Watch::Publish { partition, office, number, topic, channel, payload } = *watch else { return };
        let Some(post) = self.posts.get_mut(&partition).filter(|post| post.office == office) else { return };
        let (Queue { waiting, bytes }, len) = (&mut post.publications, channel.len() + payload.len());
        if QUEUED_BYTES_MAX <= bytes.len() + waiting.len() * size_of::<Waiting>()
            || NAME_BYTES_MAX + PAYLOAD_BYTES_MAX < len
        {
            return self.hubs.forget(watcher, ports);
        }
        if waiting.is_empty() {
            self.publishing.partitions.push(partition);
        }
        waiting.push_back(Waiting { watcher, number, topic, channel_len: channel.len(), len, round: 0 });
        bytes.extend_from_slice(channel);
        bytes.extend_from_slice(payload);
    }

    /// Asks each partition in which publications or probes wait for its next round.
    pub(in crate::worker) fn await_rounds(&mut self, mut next_round: impl FnMut(u16) -> u64) {
        self.await_rounds_of_probes(&mut next_round);
        for partition in &self.publishing.partitions {
            let round = next_round(*partition);
            let waiting =
                self.posts.get_mut(partition).into_iter().flat_map(|post| &mut post.publications.waiting);
            waiting.rev().take_while(|new| new.round == 0).for_each(|new| new.round = round);
        }
    }

    /// Passes on what waits for no later round than `proven` names for its partition and office.
    pub(in crate::worker) fn publish(&mut self, proven: impl Fn(u16, Office) -> u64, ports: &mut PortTable) {
        let mut partitions = take(&mut self.publishing.partitions);
        partitions.retain(|&partition| {
            let Some(post) = self.posts.get_mut(&partition) else { return false };
            let (round, mut queue, mut start) =
                (proven(partition, post.office), take(&mut post.publications), 0);
            let count = queue.waiting.partition_point(|waiting| waiting.round <= round);
            post.has_told |= count != 0;
            for waiting in queue.waiting.drain(..count) {
                self.pass_on(partition, &waiting, &queue.bytes[start..start + waiting.len], ports);
                start += waiting.len;
            }
            queue.bytes.drain(..start);
            let has_more = !queue.waiting.is_empty();
            if !has_more {
                queue.bytes.shrink_to(KEPT_BYTES);
                queue.waiting.shrink_to(KEPT_BYTES / size_of::<Waiting>());
            }
            self.posts.entry(partition).and_modify(|post| post.publications = queue);
            has_more
        });
        self.publishing.partitions = partitions;
        // Else they wait for the next turn: a process that is killed between two writes must not have acknowledged what it
        // has not sent, or its subscribers would be cut.
        if !take(&mut self.publishing.has_crossed) {
            self.answer_publishers(ports);
        }
    }

    fn pass_on(&mut self, partition: u16, waiting: &Waiting, bytes: &[u8], ports: &mut PortTable) {
        let Waiting { watcher, number, topic, channel_len, .. } = *waiting;
        let Some(publisher) = self.hubs.attached.get(watcher).map(|watcher| watcher.hub) else { return };
        let Publishing { answers, answered, has_crossed, found, ids, hubs, .. } = &mut self.publishing;
        let (channel, payload) = bytes.split_at(channel_len);
        let subscribers = self.topics.find(topic, channel, found);
        hubs.clear();
        hubs.extend(self.departed.keys().map(|hub| hub.to_le_bytes()));
        for of_one in found.chunk_by(|a, b| a.0 == b.0) {
            let to = of_one[0].0;
            ids.clear();
            ids.extend(of_one.iter().map(|(_, id)| id.to_le_bytes()));
            self.hubs.tell(to, &Note::Message { partition, publisher, number, ids, channel, payload }, ports);
            hubs.extend(self.hubs.attached.get(to).map(|watcher| watcher.hub.to_le_bytes()));
            *has_crossed |= to != watcher;
        }
        let start = answers.len();
        Note::Published { partition, number, subscribers, hubs }.encode(answers);
        match answered.last_mut() {
            Some((last, range)) if *last == watcher => range.end = answers.len(),
            _ => answered.push((watcher, start..answers.len())),
        }
    }

    /// Whether [`Watchers::answer_publishers`] has something to do.
    pub(in crate::worker) fn owes_answers(&self) -> bool {
        !self.publishing.answered.is_empty()
    }

    pub(in crate::worker) fn answer_publishers(&mut self, ports: &mut PortTable) {
        let Publishing { answers, answered, .. } = &mut self.publishing;
        for (watcher, range) in answered.drain(..) {
            if let Some(holder) = self.hubs.attached.get(watcher).map(|watcher| watcher.holder) {
                self.hubs.put(holder, ports, |out| out.extend_from_slice(&answers[range]));
            }
        }
        answers.clear();
        answers.shrink_to(KEPT_BYTES);
    }
}
