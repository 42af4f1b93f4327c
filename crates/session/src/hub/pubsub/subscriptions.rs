//! SUBSCRIBE, UNSUBSCRIBE and their variants. The client gets its confirmation once the leaders have the change, so
//! that the next PUBLISH counts correctly.

use super::subscribed_names::{EVERYWHERE, SubscribedName, split_place};
use crate::Session;
use crate::clients::DisconnectReason;
use crate::commands::pubsub::SUBSCRIBE_WAIT_US;
use crate::hub::split::Factor;
use crate::hub::{Caller, Hub, HubClients};
use crate::link::LANE_SILENCE_US;
use ringfort_ordered::OrderedSet;
use ringfort_resp::ReplyWriter;
use ringfort_wire::acl::{Denial, Reason};
use ringfort_wire::hub::Topic;

pub(in crate::hub) const TOO_MANY: &str =
    "TRYAGAIN This process has too many subscriptions; end some, or use another proxy";

/// A change of one client's subscriptions that waits for the leaders.
#[derive(Debug)]
pub(in crate::hub) struct Change {
    caller: Caller,
    /// Ids of the names that the client subscribes to. Empty when it unsubscribes.
    joined: Vec<u64>,
    places: OrderedSet<u16>,
    serial: u64,
    deadline_us: u64,
    reply: Vec<u8>,
}

impl Change {
    pub(in crate::hub) fn split(&mut self, factor: Factor) {
        self.places = self.places.iter().flat_map(|place| split_place(*place, factor)).collect();
    }
}

impl Hub {
    fn change(&mut self, caller: Caller, patience_us: u64) -> Change {
        self.has_changes = true;
        let (serial, deadline_us) = (self.links.serial(), self.now_us + patience_us);
        Change {
            caller,
            joined: Vec::new(),
            places: OrderedSet::new(),
            serial,
            deadline_us,
            reply: Vec::new(),
        }
    }

    pub(in crate::hub) fn subscribe(
        &mut self,
        caller: Caller,
        topic: Topic,
        names: &[Vec<u8>],
        clients: &mut impl HubClients,
    ) {
        if !self.subscribed_names.has_room(names) {
            return caller.fail(TOO_MANY, clients);
        }
        let Some(session) = clients.session(caller.client) else { return };
        // The user may have lost a channel while the command waited for those before it.
        if let Some(rights) = session.connection.newest_rights()
            && let Some(name) =
                names.iter().find(|name| !rights.allow_subscription(name, topic == Topic::Pattern))
        {
            let error = session.connection.deny(&rights, &Denial::new(Reason::Channel, name));
            return caller.fail(&error, clients);
        }
        self.has_channels = true;
        let mut change = self.change(caller, SUBSCRIBE_WAIT_US);
        let out = &mut ReplyWriter::new(&mut change.reply, session.protocol());
        for name in names {
            if let Some((id, place)) = self.join(caller.client, topic, name) {
                change.joined.push(id);
                change.places.insert(place);
            }
            self.confirm(caller.client, topic, "subscribe", Some(name), out);
        }
        if change.places.contains(&EVERYWHERE) {
            self.events.order.begin_listening(self.now_us);
        }
        self.changes.push(change);
    }

    /// Disconnects a client whose user has lost one of its channels or patterns, as Redis does.
    #[cold]
    pub(in crate::hub) fn check_subscriptions(&mut self, client: u64, session: &mut Session) {
        let Some(rights) = session.connection.newest_rights() else { return };
        let has_lost = |topic| {
            let names = self.subscribed_names.names_of(client, topic);
            names.iter().any(|name| !rights.allow_subscription(name, topic == Topic::Pattern))
        };
        if [Topic::Channel, Topic::Pattern, Topic::Shard].into_iter().any(has_lost) {
            self.leave_all(client);
            session.ending.disconnect();
        }
    }

    /// Unsubscribes from `names`, or from all names of this topic if `names` is empty.
    pub(in crate::hub) fn unsubscribe(
        &mut self,
        caller: Caller,
        topic: Topic,
        names: Vec<Vec<u8>>,
        clients: &mut impl HubClients,
    ) {
        let Some(session) = clients.session(caller.client) else { return };
        let names =
            if names.is_empty() { self.subscribed_names.names_of(caller.client, topic) } else { names };
        let mut change = self.change(caller, LANE_SILENCE_US);
        let out = &mut ReplyWriter::new(&mut change.reply, session.protocol());
        for name in &names {
            let place = self.subscribed_names.find(topic, name).and_then(|id| self.leave(caller.client, id));
            change.places.extend(place);
            self.confirm(caller.client, topic, "unsubscribe", Some(name), out);
        }
        if names.is_empty() {
            self.confirm(caller.client, topic, "unsubscribe", None, out);
        }
        self.changes.push(change);
    }

    fn confirm(&self, client: u64, topic: Topic, verb: &str, name: Option<&[u8]>, out: &mut ReplyWriter<'_>) {
        let [channels, patterns, shards] = self.subscribed_names.counts_of(client);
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

    /// Whether the leaders of all partitions concerned have confirmed the change.
    fn is_confirmed(&self, change: &Change) -> bool {
        change.places.iter().all(|&place| {
            let mut partitions = if place == EVERYWHERE { self.all_partitions() } else { place..place + 1 };
            partitions.all(|p| {
                self.leader(p).is_some_and(|(link, _)| self.links.synced(link, place) >= change.serial)
            })
        })
    }

    /// Answers the subscription changes that all leaders have confirmed or that have timed out.
    pub(in crate::hub) fn settle_changes(&mut self, clients: &mut impl HubClients) {
        self.has_new_synced = false;
        for change in core::mem::take(&mut self.changes) {
            let client = change.caller.client;
            let Some(session) = clients.session(client).filter(|session| !session.is_over()) else {
                self.leave_all(client);
                change.caller.answer(b"", clients);
                continue;
            };
            match self.is_confirmed(&change) {
                false if self.now_us < change.deadline_us => self.changes.push(change),
                // An unsubscription that times out succeeds anyway, because this hub has already stopped delivering.
                false if !change.joined.is_empty() => {
                    session.close();
                    self.leave_all(client);
                    change.caller.answer(b"", clients);
                }
                _ => {
                    for &id in &change.joined {
                        if let Some(subscribed) = self.subscribed_names.by_id.get_mut(id) {
                            subscribed.members.insert(client);
                        }
                    }
                    session.set_subscriptions(self.subscribed_names.counts_of(client));
                    change.caller.answer(&change.reply, clients);
                    // The buffered messages must follow the confirmation.
                    self.deliver_unconfirmed(client, change.joined, change.serial, clients);
                }
            }
        }
        if self.changes.is_empty() {
            self.unconfirmed = Default::default();
        }
    }

    /// Disconnects the subscribers of each name that this partition serves and for which `has_missed` is true.
    pub(in crate::hub) fn disconnect_subscribers(
        &mut self,
        partition: u16,
        has_missed: impl Fn(&SubscribedName) -> bool,
        clients: &mut impl HubClients,
    ) {
        let subscribed_names =
            self.subscribed_names.concerned(partition).filter(|subscribed| has_missed(subscribed));
        let affected: OrderedSet<u64> =
            subscribed_names.flat_map(|subscribed| &subscribed.members).copied().collect();
        self.disconnect(partition, affected, clients);
    }

    /// Disconnects subscribers that may have missed a message of this partition.
    pub(super) fn disconnect(
        &mut self,
        partition: u16,
        affected: OrderedSet<u64>,
        clients: &mut impl HubClients,
    ) {
        self.unconfirmed.forget(partition);
        if !affected.is_empty() {
            tracing::warn!(
                partition,
                clients = affected.len(),
                "subscribers may have missed messages and are disconnected"
            );
        }
        for client in affected {
            self.leave_all(client);
            if let Some(session) = clients.session(client) {
                session.disconnect_for(DisconnectReason::Missed);
            }
        }
    }
}
