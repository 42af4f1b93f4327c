//! The hub serves clients that wait for events at the nodes: subscribers, blocked clients and client-side caches.
//!
//! Each worker of a proxy or a node has one hub, which is the clients' end of the [hub protocol](ringfort_wire::hub).
//! It does no I/O and reads no clock.
//!
//! ```text
//!  Session --HubOp--> subscriptions, publications, queries --> links --HubRequest--> nodes' workers
//!     ^                       |         ^                                                 |
//!     +---- push, reply ------+         +---- leader terms, in order <----HubEvent--------+
//! ```
//!
//! A hub sleeps until a client first needs it. Until then it sends and receives nothing.

mod caches;
mod links;
mod pubsub;
mod questions;
mod split;
mod terms;
mod waits;

pub use crate::commands::info::{DatabaseCounts, PendingInfo};
pub use pubsub::event_order::STAMP_US;
pub use waits::{HUB_CLIENT, InternalCommand};

use crate::clients::WorkerClients;
use crate::link::LinkId;
use crate::session::hub_ops::HubOp;
use crate::{Session, Ticket};
use core::mem::take;
use pubsub::{
    bursts, confirmations, deliveries, events, late, order, publications, queries, subscribed_names,
    subscriptions, unconfirmed,
};
use ringfort_resp::error_reply;
use ringfort_ring::{NodeId, PartitionCount, Slot};
use ringfort_wire::hub::{HubEvent, REFUSED};
use ringfort_wire::{ClusterMap, Sequence, WireError};

/// Interval between checks of deadlines and silent links, µs.
const SWEEP_US: u64 = 100_000;
/// Longest time for which a command is retried, µs. It is well within the time for which hubs remember messages to drop
/// duplicates.
const DEADLINE_MAX_US: u64 = 30_000_000;

/// The clients of a worker, as its hub sees them.
pub trait HubClients {
    /// Returns a client's session. The host must afterwards check it for output and for having ended.
    fn session(&mut self, client: u64) -> Option<&mut Session>;
    /// Like [`HubClients::session`], but the host need not check the session yet.
    #[inline]
    fn session_quietly(&mut self, client: u64) -> Option<&mut Session> {
        self.session(client)
    }
    /// Answers a command and resumes decoding for its client.
    fn answer(&mut self, client: u64, ticket: Ticket, reply: &[u8]);
    /// Drops a client that [`Hub::close`] has kept.
    fn remove(&mut self, client: u64);
    /// The number of this worker if the client sees it as a node of its own, because it connected to the worker's port.
    fn lone_worker(&self, _client: u64) -> Option<u16> {
        None
    }
}

/// A command that waits for the hub.
#[derive(Debug, Clone, Copy)]
struct Caller {
    client: u64,
    ticket: Ticket,
}

impl Caller {
    fn answer(self, reply: &[u8], clients: &mut impl HubClients) {
        if let Some(session) = clients.session(self.client) {
            session.end_hub_op(self.ticket);
        }
        clients.answer(self.client, self.ticket, reply);
        if let Some(session) = clients.session(self.client) {
            session.hub_op_done();
        }
    }

    fn fail(self, error: &str, clients: &mut impl HubClients) {
        self.answer(&error_reply(error), clients);
    }
}

/// One worker's subscriptions, blocked clients and client-side caches, and its links to the nodes.
#[derive(Debug)]
pub struct Hub {
    /// Random id by which nodes and other hubs know this hub.
    id: u64,
    /// The node whose client port this hub serves; `None` in a proxy.
    home: Option<NodeId>,
    shared: WorkerClients,
    deadline_us: u64,
    now_us: u64,
    next_sweep_us: u64,
    is_awake: bool,
    has_channels: bool,
    /// Whether something has happened that pending subscriptions or queries may be waiting for.
    has_changes: bool,
    /// Whether a `Synced` has arrived since `changes` were last settled.
    has_new_synced: bool,
    partitions: Option<PartitionCount>,
    split: split::Split,
    links: links::Links,
    /// The leader terms being followed, indexed by partition.
    term_feeds: Vec<terms::TermFeeds>,
    subscribed_names: subscribed_names::SubscribedNames,
    waits: waits::Waits,
    events: events::Events,
    caches: caches::Caches,
    changes: Vec<subscriptions::Change>,
    publications: publications::Publications,
    commit_order: order::CommitOrder,
    confirmations: confirmations::Confirmations,
    received_sequence_numbers: late::ReceivedSequenceNumbers,
    deliveries: deliveries::Deliveries,
    bursts: bursts::Bursts,
    unconfirmed: unconfirmed::Unconfirmed,
    queries: queries::Queries,
    /// The replies to [questions](Hub::ask) that the host has not taken yet, each after its question's id.
    replies: Vec<(u64, Vec<u8>)>,
    /// Clients whose sessions hold hub operations.
    scheduled: Vec<u64>,
    /// Disconnected clients that still have something to publish.
    lingering: Vec<u64>,
}

impl Hub {
    /// Creates a sleeping hub. `id` must be random, `home` is the node whose port it serves (`None` in a proxy), and
    /// `deadline_us` is how long a command may take.
    pub fn new(id: u64, home: Option<NodeId>, deadline_us: u64, shared: WorkerClients) -> Self {
        Self {
            id,
            home,
            shared,
            deadline_us: deadline_us.min(DEADLINE_MAX_US),
            now_us: 0,
            next_sweep_us: 0,
            is_awake: false,
            has_channels: false,
            has_changes: false,
            has_new_synced: false,
            partitions: None,
            split: Default::default(),
            links: Default::default(),
            term_feeds: Vec::new(),
            subscribed_names: Default::default(),
            waits: Default::default(),
            events: Default::default(),
            caches: Default::default(),
            changes: Vec::new(),
            publications: Default::default(),
            commit_order: Default::default(),
            confirmations: Default::default(),
            received_sequence_numbers: Default::default(),
            deliveries: Default::default(),
            bursts: Default::default(),
            unconfirmed: Default::default(),
            queries: Default::default(),
            replies: Vec::new(),
            scheduled: Vec::new(),
            lingering: Vec::new(),
        }
    }

    /// Adopts a newer map of the same cluster.
    pub fn follow_map(&mut self, map: &ClusterMap) {
        self.follow_partitions(map);
        self.follow_letters(map);
        self.waits.follow_fence(map);
    }

    /// Whether the host must call [`Hub::turn`].
    #[inline]
    pub fn is_awake(&self) -> bool {
        self.is_awake
    }

    /// Whether clients have used channels, for which a node's hub needs links to other nodes.
    pub fn has_channels(&self) -> bool {
        self.has_channels
    }

    /// Returns the time by which the next turn must run; `None` while the hub sleeps.
    pub fn next_wakeup_us(&self) -> Option<u64> {
        self.is_awake
            .then(|| self.next_sweep_us.min(self.waits.next_timer_us()).min(self.bursts.next_timer_us()))
    }

    /// Schedules a session that [has hub operations](Session::has_hub_ops) for the next turn.
    pub fn schedule(&mut self, client: u64) {
        self.is_awake = true;
        self.scheduled.push(client);
    }

    /// Handles a client's disconnection. Returns `false` if its session still has something to publish; the host must
    /// then keep it until [`HubClients::remove`].
    pub fn close(&mut self, client: u64, session: &mut Session) -> bool {
        self.stop_tracking(client);
        self.leave_all(client);
        self.wake_waiter(client);
        let lingers = session.abandon();
        if lingers {
            self.is_awake = true;
            self.lingering.push(client);
        }
        !lingers
    }

    /// Handles the body of a [`HubEvent`] received on a link.
    ///
    /// # Errors
    /// The event is malformed. The caller should drop the link.
    pub fn handle_event(
        &mut self,
        link: LinkId,
        body: &[u8],
        now_us: u64,
        clients: &mut impl HubClients,
    ) -> Result<(), WireError> {
        let mut event = HubEvent::decode(body)?;
        if let HubEvent::Ready { sequence, number } = event {
            self.take_ready(Sequence(sequence), number);
            return Ok(());
        }
        if let HubEvent::Sealed { .. } | HubEvent::Sequenced { .. } = event {
            self.take_seal_or_sequence_numbers(link, &event, body);
            return Ok(());
        }
        // Check the time first, so that a process that was suspended knows that this event may be old.
        self.pass_time(now_us, clients);
        if !self.admit_event(link, &mut event, body) {
            return Ok(());
        }
        if !self.receive(link, &event) {
            self.has_new_synced |= matches!(event, HubEvent::Synced { .. });
            return Ok(());
        }
        // Confirm subscriptions before a leader's next message. If a new channel's messages waited for the turn, those of
        // the client's older channels would overtake them.
        if self.has_new_synced && event.partition().is_some() {
            self.settle_changes(clients);
        }
        match event {
            HubEvent::Answer { question, part, count, names } => {
                self.take_answer(question, part, count, names)
            }
            _ => self.route_event(link, &event, clients),
        }
        Ok(())
    }

    /// Applies an event from the leader term that the hub follows.
    fn apply_event(&mut self, event: &HubEvent<'_>, clients: &mut impl HubClients) {
        match *event {
            HubEvent::Message { partition, publisher, number, ids, channel, payload }
                if self.deliveries.is_new(partition, publisher, number) =>
            {
                self.subscribed_names.record_message(ids, channel);
                match self.received_sequence_numbers.is_late(publisher, number) {
                    true => self.refuse_message(partition, ids, clients),
                    false => self.deliver(partition, ids, channel, payload, clients),
                }
            }
            HubEvent::AfterGap { partition, ids } => self.refuse_message(partition, ids, clients),
            HubEvent::Lost { partition, ages_us } => self.take_losses(partition, ages_us, clients),
            HubEvent::Entered { id, .. } | HubEvent::Offer { id, .. } | HubEvent::Held { id, .. } => {
                self.waits.apply_event(id, event, self.now_us)
            }
            HubEvent::Ranked { partition, id, rank } => self.events.note_stamp(partition, (id, rank)),
            HubEvent::Announced { partition, stamp } => self.take_announcement(partition, stamp, clients),
            HubEvent::Event { .. } | HubEvent::Told { .. } | HubEvent::Untold { .. } => {
                self.take_event(event, clients)
            }
            HubEvent::Changed { .. }
            | HubEvent::Prefixed { .. }
            | HubEvent::Flushed { .. }
            | HubEvent::Vouched { .. } => self.take_change(event, clients),
            HubEvent::Published { partition, number, subscribers: REFUSED, .. } => {
                self.refused(partition, number, clients);
            }
            HubEvent::Published { partition, number, subscribers, .. } => {
                self.published(partition, number, subscribers, clients);
            }
            _ => {}
        }
    }

    /// Called when the hub starts to follow a leader term, which may be the same term on a new link.
    fn term_started(&mut self, partition: u16) {
        self.waits.term_changed(partition);
        self.renew_trust(partition);
        self.resume_publications(partition);
        self.resume_order(partition);
        self.has_changes = true;
    }

    /// Called when the followed term will send no more events, because it has ended or its link is lost.
    fn term_ended(&mut self, partition: u16) {
        self.waits.term_changed(partition);
        self.renew_trust(partition);
        self.queries.resend(partition);
        self.has_changes = true;
    }

    /// Runs the sessions' hub operations and expires what has taken too long. Afterwards there may be
    /// [output](Hub::take_output).
    pub fn turn(&mut self, now_us: u64, clients: &mut impl HubClients) {
        self.pass_time(now_us, clients);
        self.settle_split(clients);
        self.attach_links();
        // Answering one operation can release the client's next one, so repeat until nothing changes.
        loop {
            self.take_hub_ops(clients);
            if !take(&mut self.has_changes) {
                break;
            }
            self.settle_changes(clients);
            self.settle_starts(clients);
            self.settle_queries(clients);
        }
        self.announce_waiting_runs();
        self.serve_waiters(clients);
        self.lingering.retain(|&client| {
            let lingers = clients.session(client).is_some_and(Session::abandon);
            if !lingers {
                clients.remove(client);
            }
            lingers
        });
        self.settle_caches(clients);
        self.send_bursts(clients);
        // Sync last, so that it covers every subscription change of this turn.
        self.links.sync();
        self.shared.all().pushes().count_delivered(take(&mut self.deliveries.count));
    }

    /// Starts every hub operation that is ready. A client with operations that must still wait stays scheduled.
    fn take_hub_ops(&mut self, clients: &mut impl HubClients) {
        let mut scheduled = take(&mut self.scheduled);
        scheduled.sort_unstable();
        scheduled.dedup();
        scheduled.retain(|&client| {
            while let Some(session) = clients.session(client) {
                self.track(client, session);
                if session.hub_ops.take_reset() {
                    self.leave_all(client);
                }
                if take(&mut session.hub_ops.has_new_rights) {
                    self.check_subscriptions(client, session);
                }
                let Some((ticket, hub_op)) = session.take_hub_op() else { return session.has_hub_ops() };
                self.begin(Caller { client, ticket }, hub_op, clients);
            }
            false
        });
        self.scheduled = scheduled;
    }

    fn begin(&mut self, caller: Caller, hub_op: HubOp, clients: &mut impl HubClients) {
        match hub_op {
            HubOp::Wait(wait) => self.wait(caller, *wait, clients),
            HubOp::Publish(message) => self.publish(caller, message, clients),
            HubOp::Track(options) => self.start_tracking(caller, options, clients),
            HubOp::Subscribe(topic, names) => self.subscribe(caller, topic, &names, clients),
            HubOp::Unsubscribe(topic, names) => self.unsubscribe(caller, topic, names, clients),
            HubOp::Query(query) => self.query(caller, query, clients.lone_worker(caller.client)),
            HubOp::Carried(wrapped) => self.unwrap_carried(caller, &wrapped, clients),
        }
    }

    /// Advances the hub's clock, never backwards, and checks the timeouts every [`SWEEP_US`].
    fn pass_time(&mut self, now_us: u64, clients: &mut impl HubClients) {
        self.now_us = self.now_us.max(now_us);
        if self.now_us < self.next_sweep_us {
            return;
        }
        self.notice_pause();
        self.next_sweep_us = self.now_us + SWEEP_US;
        self.sweep_terms(clients);
        self.sweep_links();
        self.sweep_caches();
        self.sweep_order(clients);
        self.sweep_events(clients);
        self.sweep_publications(clients);
        self.send_confirmations();
        self.deliveries.sweep();
        self.has_changes = true;
    }

    fn partition_of(&self, slot: Slot) -> u16 {
        self.partitions.map_or(0, |all| all.of(slot).0)
    }

    fn all_partitions(&self) -> core::ops::Range<u16> {
        0..self.term_feeds.len() as u16
    }
}
