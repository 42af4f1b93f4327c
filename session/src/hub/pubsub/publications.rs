//! PUBLISH: numbered for each partition, and sent again to each new office until one answers.
//!
//! An answer names the hubs that should get the message. The publisher keeps the last number of each as a *receipt*, and shows
//! it to the next office. So a hub learns of a message that a leader acknowledged and took with it, before any later one of
//! that publisher, and no publisher waits for a subscriber.

use crate::Ticket;
use crate::commands::pubsub::Message;
use crate::hub::{Audience, Caller, Hub, SWEEP_US};
use crate::link::Failure;
use crate::slab::Slab;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_wire::carried;
use ringfort_wire::watch::{Numbers, Watch};
use std::collections::{BTreeMap, VecDeque};

/// Unanswered bytes of one partition at which no more are sent.
const WINDOW_BYTES: usize = 1 << 20;
/// Bytes of all publications of a hub at which more are refused. Each client is held up long before.
const QUEUED_BYTES_MAX: usize = 256 << 20;
/// Sweeps with a leader for which a receipt is kept: by then its hub has the message, or has noticed the silence.
const RECEIPT_SWEEPS: u64 = 20_000_000 / SWEEP_US;

const TOO_MANY: &str = "TRYAGAIN Too many messages wait to be published; the command was not executed";

#[derive(Debug, Clone, Copy)]
enum Publisher {
    Client(Caller),
    /// A key of [`Publications::carriers`].
    Script(u64),
}

#[derive(Debug)]
struct Publication {
    publisher: Publisher,
    number: u64,
    message: Message,
    deadline_us: u64,
    was_sent: bool,
}

/// A script's reply, which waits for what it has carried.
#[derive(Debug)]
struct Carrier {
    caller: Caller,
    reply: Vec<u8>,
    missing: usize,
}

/// The publications for one partition.
#[derive(Debug, Default)]
struct Outlet {
    queue: VecDeque<Publication>,
    /// How many of them were sent to the office that is followed, and their bytes.
    sent: usize,
    sent_bytes: usize,
    /// By hub: the number, and the sweeps that are left.
    receipts: BTreeMap<u64, (u64, u64)>,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct Publications {
    outlets: BTreeMap<u16, Outlet>,
    carriers: Slab<Carrier>,
    last_number: u64,
    queued_bytes: usize,
    reply: Vec<u8>,
}

impl Publications {
    fn pop_if(&mut self, partition: u16, is_it: impl FnOnce(&Publication) -> bool) -> Option<Publication> {
        let outlet =
            self.outlets.get_mut(&partition).filter(|outlet| outlet.queue.front().is_some_and(is_it))?;
        let first = outlet.queue.pop_front()?;
        self.queued_bytes -= first.message.held_bytes();
        if outlet.sent != 0 {
            outlet.sent -= 1;
            outlet.sent_bytes -= first.message.held_bytes();
        }
        Some(first)
    }

    /// `outcome`: the number of subscribers, or the text of an error.
    fn finish(
        &mut self,
        publisher: Publisher,
        message: &Message,
        outcome: Result<u64, &str>,
        audience: &mut impl Audience,
    ) {
        match publisher {
            Publisher::Client(caller) => {
                if let Some(session) = audience.session(caller.client) {
                    session.published(message);
                }
                self.reply.clear();
                let mut out = ReplyWriter::new(&mut self.reply, Protocol::Resp2);
                match outcome {
                    Ok(subscribers) => out.integer(subscribers.cast_signed()),
                    Err(error) => out.error(error),
                }
                caller.answer(&self.reply, audience);
            }
            Publisher::Script(key) => {
                let Some(carrier) = self.carriers.get_mut(key) else { return };
                carrier.missing -= 1;
                if carrier.missing == 0 {
                    // The script has run, whatever became of its messages.
                    carrier.caller.answer(&carrier.reply, audience);
                    self.queued_bytes -= carrier.reply.len();
                    self.carriers.remove(key);
                }
            }
        }
    }
}

impl Hub {
    /// Publishes what a reply [carries](carried), also if its client is gone, and then answers the client.
    pub fn publish_carried(
        &mut self,
        client: u64,
        ticket: Ticket,
        wrapped: &[u8],
        now_us: u64,
        audience: &mut impl Audience,
    ) {
        (self.is_awake, self.now_us) = (true, self.now_us.max(now_us));
        match audience.session(client) {
            Some(session) => {
                session.add_carried(ticket, wrapped);
                self.attend(client);
            }
            None => self.unwrap_carried(Caller { client, ticket }, wrapped, audience),
        }
    }

    pub(in crate::hub) fn unwrap_carried(
        &mut self,
        caller: Caller,
        wrapped: &[u8],
        audience: &mut impl Audience,
    ) {
        let (list, reply) = carried::split(wrapped).unwrap_or_default();
        let missing = carried::publications(list).count();
        if missing == 0 {
            return caller.fail("ERR a node sent a malformed reply", audience);
        }
        self.publications.queued_bytes += reply.len();
        let key = self.publications.carriers.insert(Carrier { caller, reply: reply.to_vec(), missing });
        for (is_shard, channel, payload) in carried::publications(list) {
            self.enqueue(Publisher::Script(key), Message::new(is_shard, channel, payload), audience);
        }
    }

    pub(in crate::hub) fn publish(&mut self, caller: Caller, message: Message, audience: &mut impl Audience) {
        self.enqueue(Publisher::Client(caller), message, audience);
    }

    fn enqueue(&mut self, publisher: Publisher, message: Message, audience: &mut impl Audience) {
        self.has_channels = true;
        let (partition, all) = (self.partition_of(message.channel()), &mut self.publications);
        if QUEUED_BYTES_MAX <= all.queued_bytes {
            self.shared.all().pushes().count_unpublished();
            return all.finish(publisher, &message, Err(TOO_MANY), audience);
        }
        all.queued_bytes += message.held_bytes();
        all.last_number += 1;
        let (number, deadline_us) = (all.last_number, self.now_us + self.deadline_us);
        let publication = Publication { publisher, number, message, deadline_us, was_sent: false };
        all.outlets.entry(partition).or_default().queue.push_back(publication);
        self.send_publications(partition);
    }

    fn send_publications(&mut self, partition: u16) {
        let Some((link, office)) = self.leader(partition) else { return };
        let Some(outlet) = self.publications.outlets.get_mut(&partition) else { return };
        while outlet.sent_bytes < WINDOW_BYTES
            && let Some(Publication { number, message, was_sent, .. }) = outlet.queue.get_mut(outlet.sent)
        {
            let (number, topic, channel, payload) =
                (*number, message.topic, message.channel(), message.payload());
            self.links.send(link, &Watch::Publish { partition, office, number, topic, channel, payload });
            *was_sent = true;
            outlet.sent += 1;
            outlet.sent_bytes += message.held_bytes();
        }
    }

    pub(in crate::hub) fn resume_publications(&mut self, partition: u16) {
        let Some((link, office)) = self.leader(partition) else { return };
        let Some(outlet) = self.publications.outlets.get_mut(&partition) else { return };
        let pairs = outlet.receipts.iter().flat_map(|(hub, (number, _))| [*hub, *number]);
        let receipts: Vec<_> = pairs.map(u64::to_le_bytes).collect();
        self.links.send(link, &Watch::Resume { partition, office, receipts: &receipts });
        (outlet.sent, outlet.sent_bytes) = (0, 0);
        self.send_publications(partition);
    }

    pub(in crate::hub) fn published(
        &mut self,
        partition: u16,
        number: u64,
        subscribers: u64,
        hubs: Numbers<'_>,
        audience: &mut impl Audience,
    ) {
        let all = &mut self.publications;
        let Some(done) = all.pop_if(partition, |first| first.number == number) else { return };
        let receipts = hubs.iter().map(|hub| (u64::from_le_bytes(*hub), (number, RECEIPT_SWEEPS)));
        all.outlets.entry(partition).or_default().receipts.extend(receipts);
        all.finish(done.publisher, &done.message, Ok(subscribers), audience);
        self.send_publications(partition);
    }

    pub(in crate::hub) fn sweep_publications(&mut self, audience: &mut impl Audience) {
        for partition in self.publications.outlets.keys().copied().collect::<Vec<_>>() {
            while let Some(late) =
                self.publications.pop_if(partition, |first| first.deadline_us <= self.now_us)
            {
                let failure = if late.was_sent { Failure::Unknown } else { Failure::NotExecuted };
                self.shared.all().pushes().count_unpublished();
                self.publications.finish(
                    late.publisher,
                    &late.message,
                    Err(&failure.text(partition)),
                    audience,
                );
            }
            self.send_publications(partition);
            let aging = u64::from(self.leader(partition).is_some());
            self.publications.outlets.entry(partition).or_default().receipts.retain(|_, (_, left)| {
                *left -= aging;
                *left != 0
            });
        }
        self.publications.outlets.retain(|_, outlet| !outlet.queue.is_empty() || !outlet.receipts.is_empty());
    }
}
