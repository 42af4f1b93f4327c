//! SUBSCRIBE, UNSUBSCRIBE and their kin. They are confirmed when the leaders know, so whoever publishes next counts right.

use super::subscribed_names::{EVERYWHERE, Subject};
use crate::clients::Cut;
use crate::hub::{Audience, Caller, Hub};
use crate::link::{Failure, LANE_SILENCE_US};
use ringfort_resp::ReplyWriter;
use ringfort_wire::watch::Topic;
use std::collections::BTreeSet;

pub(in crate::hub) const TOO_MANY: &str =
    "TRYAGAIN This process has too many subscriptions; end some, or use another proxy";

/// A change of one client's subscriptions that waits for the leaders.
#[derive(Debug)]
pub(in crate::hub) struct Change {
    caller: Caller,
    /// The subjects of which it becomes a member; none if it leaves.
    joined: Vec<u64>,
    places: BTreeSet<u16>,
    serial: u64,
    deadline_us: u64,
    reply: Vec<u8>,
}

impl Hub {
    fn change(&mut self, caller: Caller, patience_us: u64) -> Change {
        self.is_stirred = true;
        let (serial, deadline_us) = (self.links.serial(), self.now_us + patience_us);
        Change { caller, joined: Vec::new(), places: BTreeSet::new(), serial, deadline_us, reply: Vec::new() }
    }

    pub(in crate::hub) fn subscribe(
        &mut self,
        caller: Caller,
        topic: Topic,
        names: &[Vec<u8>],
        audience: &mut impl Audience,
    ) {
        if !self.subjects.has_room(names) {
            return caller.fail(TOO_MANY, audience);
        }
        let Some(session) = audience.session(caller.client) else { return };
        self.has_channels = true;
        let mut change = self.change(caller, self.deadline_us);
        let out = &mut ReplyWriter::new(&mut change.reply, session.protocol());
        for name in names {
            if let Some((id, place)) = self.join(caller.client, topic, name) {
                change.joined.push(id);
                change.places.insert(place);
            }
            self.confirm(caller.client, topic, "subscribe", Some(name), out);
        }
        self.changes.push(change);
    }

    /// Without names: from all of that topic.
    pub(in crate::hub) fn unsubscribe(
        &mut self,
        caller: Caller,
        topic: Topic,
        names: Vec<Vec<u8>>,
        audience: &mut impl Audience,
    ) {
        let Some(session) = audience.session(caller.client) else { return };
        let names = if names.is_empty() { self.subjects.names_of(caller.client, topic) } else { names };
        let mut change = self.change(caller, LANE_SILENCE_US);
        let out = &mut ReplyWriter::new(&mut change.reply, session.protocol());
        for name in &names {
            change
                .places
                .extend(self.subjects.find(topic, name).and_then(|id| self.leave(caller.client, id)));
            self.confirm(caller.client, topic, "unsubscribe", Some(name), out);
        }
        if names.is_empty() {
            self.confirm(caller.client, topic, "unsubscribe", None, out);
        }
        self.changes.push(change);
    }

    fn confirm(&self, client: u64, topic: Topic, verb: &str, name: Option<&[u8]>, out: &mut ReplyWriter<'_>) {
        let [channels, patterns, shards] = self.subjects.counts_of(client);
        let (prefix, count) = match topic {
            Topic::Shard => ("s", shards),
            Topic::Pattern => ("p", channels + patterns),
            Topic::Channel | Topic::Prefix => ("", channels + patterns),
        };
        out.push(3);
        out.bulk([prefix, verb].concat().as_bytes());
        match name {
            Some(name) => out.bulk(name),
            None => out.null(),
        }
        out.integer(count as i64);
    }

    /// A partition whose leader is not known to have a change.
    fn unaware_of(&self, change: &Change) -> Option<u16> {
        change.places.iter().find_map(|&place| {
            let mut partitions = if place == EVERYWHERE { self.all_partitions() } else { place..place + 1 };
            partitions.find(|&p| {
                self.leader(p).is_none_or(|(link, _)| self.links.synced(link, place) < change.serial)
            })
        })
    }

    pub(in crate::hub) fn settle_changes(&mut self, audience: &mut impl Audience) {
        for change in core::mem::take(&mut self.changes) {
            let client = change.caller.client;
            let Some(session) = audience.session(client).filter(|session| !session.is_over()) else {
                self.leave_all(client);
                change.caller.answer(b"", audience);
                continue;
            };
            match self.unaware_of(&change) {
                Some(_) if self.now_us < change.deadline_us => self.changes.push(change),
                Some(partition) if !change.joined.is_empty() => {
                    for id in change.joined {
                        self.leave(client, id);
                    }
                    session.set_subscriptions(self.subjects.counts_of(client));
                    change.caller.fail(&Failure::NotExecuted.text(partition), audience);
                }
                _ => {
                    for &id in &change.joined {
                        if let Some(subject) = self.subjects.by_id.get_mut(id) {
                            subject.members.insert(client);
                        }
                    }
                    session.set_subscriptions(self.subjects.counts_of(client));
                    change.caller.answer(&change.reply, audience);
                    self.deliver_early(client, change.joined, change.serial, audience);
                }
            }
        }
        if self.changes.is_empty() {
            self.early = Default::default();
        }
    }

    /// Disconnects the members of those subjects of a partition that may have missed something.
    pub(in crate::hub) fn cut_subscribers(
        &mut self,
        partition: u16,
        has_missed: impl Fn(&Subject) -> bool,
        audience: &mut impl Audience,
    ) {
        self.early.forget(partition);
        let subjects = self.subjects.concerned(partition).filter(|subject| has_missed(subject));
        let clients: BTreeSet<u64> = subjects.flat_map(|subject| &subject.members).copied().collect();
        if !clients.is_empty() {
            tracing::warn!(
                partition,
                clients = clients.len(),
                "subscribers may have missed messages and are disconnected"
            );
        }
        for client in clients {
            self.leave_all(client);
            if let Some(session) = audience.session(client) {
                session.cut_for(Cut::Missed);
            }
        }
    }

    /// On a node's port, as in Redis Cluster: subscriptions to shard channels end when another node has their slot.
    pub(in crate::hub) fn end_moved_shard_channels(&mut self, partition: u16, audience: &mut impl Audience) {
        let leader = self.leader(partition).and_then(|(link, _)| self.links.node(link));
        if self.home.is_none() || leader == self.home.as_ref() {
            return;
        }
        let shards = self.subjects.at(partition).filter(|(_, subject)| subject.topic == Topic::Shard);
        let shards: Vec<_> =
            shards.map(|(id, subject)| (id, subject.name.to_vec(), subject.members.clone())).collect();
        for (id, name, members) in shards {
            for client in members {
                self.leave(client, id);
                let Some(session) = audience.session(client) else { continue };
                let mut push = Vec::new();
                let out = &mut ReplyWriter::new(&mut push, session.protocol());
                self.confirm(client, Topic::Shard, "unsubscribe", Some(&name), out);
                session.push(&push);
                session.set_subscriptions(self.subjects.counts_of(client));
            }
        }
    }
}
