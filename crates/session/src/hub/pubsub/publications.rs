//! PUBLISH: each message is numbered, queued for its partition, and resent to each new leader until one answers.
//!
//! No publisher ever waits for a subscriber, so a leader may fail after it has acknowledged a message and before it has
//! delivered it. A subscriber's hub [notices that](crate::hub::terms) by itself.

use crate::Ticket;
use crate::commands::pubsub::{Message, SequenceCounter, Sequenced};
use crate::hub::{Caller, Hub, HubClients};
use crate::link::Failure;
use crate::session::audit::{flush_event, record_unknown};
use crate::slab::Slab;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ErrorClass, Protocol, ReplyWriter, write_command};
use ringfort_wire::carried::{self, reports};
use ringfort_wire::hub::HubRequest;
use std::collections::VecDeque;
use std::sync::Arc;

/// Bytes in flight to one partition at which no more publications are sent.
const WINDOW_BYTES: usize = 1 << 20;
/// Total bytes of a hub's publications at which further ones are refused. Each single client is paused long before.
const QUEUED_BYTES_MAX: usize = 256 << 20;

const TOO_MANY: &str = "TRYAGAIN Too many messages wait to be published; the command was not executed";
const UNPUBLISHED: &[u8] =
    b"-ERR outcome unknown: the script has run, but its messages may not be published\r\n";

#[derive(Debug, Clone, Copy)]
enum Publisher {
    Client(Caller),
    /// A key of [`Publications::script_replies`].
    Script(u64),
}

#[derive(Debug)]
pub(super) struct Publication {
    publisher: Publisher,
    /// 0 while the message waits for those of earlier commits.
    number: u64,
    pub(super) message: Message,
    pub(super) deadline_us: u64,
    /// Whether the message was sent to any leader.
    was_sent: bool,
}

/// A script's reply, held back until the messages that it carried are published.
#[derive(Debug)]
struct ScriptReply {
    caller: Caller,
    reply: Vec<u8>,
    missing: usize,
    /// Whether a message has failed of which no partition knows, so that only the reply can tell of it.
    has_unnoticed_loss: bool,
}

/// The publications for one partition.
#[derive(Debug, Default)]
struct Outbox {
    queue: VecDeque<Publication>,
    /// How many publications at the front of `queue` were sent to the current leader. `sent_bytes` is their size.
    sent: usize,
    sent_bytes: usize,
    /// The sequence numbers that were last sent to the current leader.
    sent_sequence_numbers: Option<Arc<[u8]>>,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct Publications {
    outboxes: OrderedMap<u16, Outbox>,
    script_replies: Slab<ScriptReply>,
    last_number: u64,
    queued_bytes: usize,
    reply: Vec<u8>,
}

impl Publications {
    /// Whether the messages of a script or a transaction are on their way.
    pub(super) fn has_runs(&self) -> bool {
        let mut queued = self.outboxes.values().flat_map(|outbox| &outbox.queue);
        self.script_replies.len() != 0 || queued.any(|publication| publication.message.run.is_some())
    }

    fn pop_if(&mut self, partition: u16, is_it: impl FnOnce(&Publication) -> bool) -> Option<Publication> {
        let outbox =
            self.outboxes.get_mut(&partition).filter(|outbox| outbox.queue.front().is_some_and(is_it))?;
        let first = outbox.queue.pop_front()?;
        self.queued_bytes -= first.message.held_bytes();
        if outbox.sent != 0 {
            outbox.sent -= 1;
            outbox.sent_bytes -= first.message.held_bytes();
        }
        Some(first)
    }

    /// Reports the end of a publication to its publisher. `outcome` is the number of subscribers, or the text of an
    /// error.
    fn finish(
        &mut self,
        publisher: Publisher,
        message: &Message,
        outcome: Result<u64, &str>,
        clients: &mut impl HubClients,
    ) {
        match publisher {
            Publisher::Client(caller) => {
                if let Some(session) = clients.session(caller.client) {
                    session.published(message);
                }
                self.reply.clear();
                let mut out = ReplyWriter::new(&mut self.reply, Protocol::Resp2);
                match outcome {
                    Ok(subscribers) => out.integer(subscribers.cast_signed()),
                    Err(error) => out.error(error),
                }
                caller.answer(&self.reply, clients);
            }
            Publisher::Script(key) => {
                let Some(script_reply) = self.script_replies.get_mut(key) else { return };
                script_reply.missing -= 1;
                script_reply.has_unnoticed_loss |= outcome.is_err() && message.run.is_none();
                if script_reply.missing == 0 {
                    // A run with sequence numbers has written, so its reply stands. It is not confirmed if a message has failed.
                    let reply =
                        if script_reply.has_unnoticed_loss { UNPUBLISHED } else { &script_reply.reply };
                    script_reply.caller.answer(reply, clients);
                    self.queued_bytes -= script_reply.reply.len();
                    self.script_replies.remove(key);
                }
            }
        }
    }
}

impl Hub {
    /// Publishes the messages that a reply [carries](carried), even if its client is gone, and then answers the client.
    pub fn publish_carried(
        &mut self,
        client: u64,
        ticket: Ticket,
        wrapped: &[u8],
        now_us: u64,
        clients: &mut impl HubClients,
    ) {
        (self.is_awake, self.now_us) = (true, self.now_us.max(now_us));
        match clients.session(client) {
            Some(session) => {
                session.add_carried(ticket, wrapped);
                self.schedule(client);
            }
            None => self.unwrap_carried(Caller { client, ticket }, wrapped, clients),
        }
    }

    pub(in crate::hub) fn unwrap_carried(
        &mut self,
        caller: Caller,
        wrapped: &[u8],
        clients: &mut impl HubClients,
    ) {
        let (list, reply) = carried::split(wrapped).unwrap_or_default();
        if list.is_empty() {
            return caller.fail("ERR a node sent a malformed reply", clients);
        }
        for (user, denial) in carried::denials(list) {
            match clients.session(caller.client) {
                Some(session) => session.connection.log_denial(user, &denial, "lua"),
                None => {
                    let now_ms = self.shared.wall_us() / 1000;
                    self.shared.all().acl_log().add_denial(user, &denial, "lua", String::new(), now_ms);
                }
            }
        }
        for (command, database, time_ms) in reports::flushes(list) {
            let Some(event) = flush_event(command, database, " in a script", time_ms) else { continue };
            let event = match clients.session(caller.client) {
                Some(session) => session.connection.sign(event),
                None => event,
            };
            match ErrorClass::of(reply) {
                Some(ErrorClass::OutcomeUnknown) => record_unknown(event),
                _ => event.record(),
            }
        }
        let messages = sequenced_messages(caller, list, clients);
        if let Some(session) = clients.session(caller.client) {
            self.track_reported(caller, list, session);
        }
        let missing = messages.len();
        if missing == 0 {
            return caller.answer(reply, clients);
        }
        self.publications.queued_bytes += reply.len();
        let key = self.publications.script_replies.insert(ScriptReply {
            caller,
            reply: reply.to_vec(),
            missing,
            has_unnoticed_loss: false,
        });
        for message in messages {
            self.enqueue(caller.client, Publisher::Script(key), message, clients);
        }
    }

    pub(in crate::hub) fn publish(
        &mut self,
        caller: Caller,
        message: Message,
        clients: &mut impl HubClients,
    ) {
        self.enqueue(caller.client, Publisher::Client(caller), message, clients);
    }

    fn enqueue(
        &mut self,
        client: u64,
        publisher: Publisher,
        message: Message,
        clients: &mut impl HubClients,
    ) {
        self.has_channels = true;
        let all = &mut self.publications;
        if QUEUED_BYTES_MAX <= all.queued_bytes {
            self.shared.all().pushes().count_unpublished();
            return all.finish(publisher, &message, Err(TOO_MANY), clients);
        }
        all.queued_bytes += message.held_bytes();
        let deadline_us = self.now_us + self.deadline_us;
        self.send_in_order(
            client,
            Publication { publisher, number: 0, message, deadline_us, was_sent: false },
        );
    }

    /// Gives a publication the next number, and queues it for its partition.
    pub(super) fn number_and_route(&mut self, mut publication: Publication) {
        self.publications.last_number += 1;
        publication.number = self.publications.last_number;
        let partition = self.partition_of_channel(publication.message.topic, publication.message.channel());
        self.publications.outboxes.entry(partition).or_default().queue.push_back(publication);
        self.send_publications(partition);
    }

    /// Fails a publication that a leader has refused, because by its map another partition is the last one.
    pub(in crate::hub) fn refused(&mut self, partition: u16, number: u64, clients: &mut impl HubClients) {
        if let Some(refused) = self.publications.pop_if(partition, |first| first.number == number) {
            self.fail_publication(partition, &refused, clients);
            self.send_publications(partition);
        }
    }

    /// Fails a publication that has not reached an outbox.
    pub(super) fn fail_unsent(
        &mut self,
        partition: u16,
        failed: &Publication,
        clients: &mut impl HubClients,
    ) {
        self.publications.queued_bytes -= failed.message.held_bytes();
        self.fail_publication(partition, failed, clients);
    }

    fn fail_publication(&mut self, partition: u16, failed: &Publication, clients: &mut impl HubClients) {
        let failure = if failed.was_sent { Failure::Unknown } else { Failure::NotExecuted };
        self.shared.all().pushes().count_unpublished();
        self.publications.finish(failed.publisher, &failed.message, Err(&failure.text(partition)), clients);
    }

    fn send_publications(&mut self, partition: u16) {
        let Some((link, leader_term)) = self.leader(partition) else { return };
        let Some(outbox) = self.publications.outboxes.get_mut(&partition) else { return };
        while outbox.sent_bytes < WINDOW_BYTES
            && let Some(Publication { number, message, was_sent, .. }) = outbox.queue.get_mut(outbox.sent)
        {
            if let Some(Sequenced { sequence_numbers, is_last, .. }) = &message.sequenced {
                let last = outbox.sent_sequence_numbers.replace(Arc::clone(sequence_numbers));
                let sequence_numbers = if last.is_some_and(|last| Arc::ptr_eq(&last, sequence_numbers)) {
                    &[]
                } else {
                    &sequence_numbers[..]
                };
                self.links.send(link, &HubRequest::Sequenced { is_last: *is_last, sequence_numbers });
            }
            let (number, topic, channel, payload) =
                (*number, message.topic, message.channel(), message.payload());
            self.links
                .send(link, &HubRequest::Publish { partition, leader_term, number, topic, channel, payload });
            *was_sent = true;
            outbox.sent += 1;
            outbox.sent_bytes += message.held_bytes();
        }
    }

    /// Sends a new leader the unanswered publications again.
    pub(in crate::hub) fn resume_publications(&mut self, partition: u16) {
        let Some(outbox) = self.publications.outboxes.get_mut(&partition) else { return };
        (outbox.sent, outbox.sent_bytes) = (0, 0);
        outbox.sent_sequence_numbers = None;
        self.send_publications(partition);
    }

    pub(in crate::hub) fn published(
        &mut self,
        partition: u16,
        number: u64,
        subscribers: u64,
        clients: &mut impl HubClients,
    ) {
        let all = &mut self.publications;
        // Ignore an answer for a publication that has already expired or been answered.
        let Some(done) = all.pop_if(partition, |first| first.number == number) else { return };
        all.finish(done.publisher, &done.message, Ok(subscribers), clients);
        self.commit_order.acknowledge(&done.message);
        if let Some(run) = done.message.run.filter(|run| run.count_published()) {
            self.confirmations.add(Arc::clone(&run.sequence_numbers));
            // Under load there would always be runs that wait for the sweep, and the stop with them.
            if self.waits.is_stopping {
                self.send_confirmations();
            }
        }
        self.send_publications(partition);
    }

    /// Hands each parent's unanswered publications to its children. A publication keeps its number, by which hubs drop it if
    /// the parent has delivered it.
    pub(in crate::hub) fn split_publications(&mut self) {
        let parents = core::mem::take(&mut self.publications.outboxes);
        for publication in parents.into_values().flat_map(|outbox| outbox.queue) {
            let child = self.partition_of_channel(publication.message.topic, publication.message.channel());
            self.publications.outboxes.entry(child).or_default().queue.push_back(publication);
        }
    }

    /// Fails the publications that are past their deadline.
    pub(in crate::hub) fn sweep_publications(&mut self, clients: &mut impl HubClients) {
        for partition in self.publications.outboxes.keys().copied().collect::<Vec<_>>() {
            while let Some(late) =
                self.publications.pop_if(partition, |first| first.deadline_us <= self.now_us)
            {
                self.fail_publication(partition, &late, clients);
            }
            self.send_publications(partition);
        }
        self.publications.outboxes.retain(|_, outbox| !outbox.queue.is_empty());
    }
}

/// The messages in the `list` in front of a reply. If that is the reply to an EXEC with PUBLISH or SPUBLISH commands, its
/// transaction gets them instead, with the sequence numbers for all.
fn sequenced_messages(caller: Caller, list: &[u8], clients: &mut impl HubClients) -> Vec<Message> {
    let (sequence_numbers, session) = (reports::sequence_numbers(list), clients.session(caller.client));
    let multi = session.and_then(|session| session.pending_exec(caller.ticket));
    let of_scripts = carried::publications(list).map(|(is_shard, ..)| is_shard);
    let are_shard: Vec<_> = of_scripts.chain(multi.iter().flat_map(|multi| multi.publications())).collect();
    let mut counter =
        sequence_numbers.map(|numbers| SequenceCounter::new(numbers, &are_shard)).unwrap_or_default();
    if let Some(multi) = multi.filter(|multi| multi.publications().next().is_some()) {
        for ((is_shard, channel, payload), place) in carried::publications(list).zip(reports::places(list)) {
            let (spec, mut whole) =
                (if is_shard { Command::SPublish } else { Command::Publish }.spec(), Vec::new());
            write_command(&[spec.name.as_bytes(), channel, payload], &mut whole);
            multi.script_messages.push((place, spec, whole));
        }
        multi.sequence_counter = counter;
        return Vec::new();
    }
    let message = |(is_shard, channel, payload)| {
        let mut message = Message::new(is_shard, channel, payload);
        counter.sequence_number(&mut message);
        message
    };
    carried::publications(list).map(message).collect()
}
