//! The clients' end of [watches](ringfort_wire::watch). Each worker of a proxy or a node has one hub. No I/O, no clock.
//!
//! ```text
//!  Session --deed--> subscriptions, publications, questions --> links --Watch--> nodes' workers
//!     ^                       |         ^                                             |
//!     +---- push, reply ------+         +---- offices (one after the other) <--Note---+
//! ```
//!
//! A hub sleeps until a client needs it: it sends nothing, and is sent nothing.

mod caches;
mod links;
mod pubsub;
mod terms;
mod waits;

pub use waits::{HUB_CLIENT, Order};

use crate::clients::WorkerClients;
use crate::hub_ops::Deed;
use crate::link::LinkId;
use crate::{Session, Ticket};
use core::mem::take;
use pubsub::{
    bursts, deliveries, events, publications, queries, subscribed_names, subscriptions, unconfirmed,
};
use ringfort_ring::{NodeId, PartitionCount, slot_of};
use ringfort_wire::watch::Note;
use ringfort_wire::{ClusterMap, WireError};

/// Interval at which deadlines and silence are looked at, µs.
const SWEEP_US: u64 = 100_000;
/// Longest that a command is tried, µs: well within the time for which hubs remember what they have seen.
const DEADLINE_MAX_US: u64 = 30_000_000;

/// The clients of a worker, as its hub sees them.
pub trait Audience {
    /// A client's session. The host looks at its output and its end afterwards.
    fn session(&mut self, client: u64) -> Option<&mut Session>;
    /// The same, but the host need not look at it yet.
    #[inline]
    fn session_quietly(&mut self, client: u64) -> Option<&mut Session> {
        self.session(client)
    }
    /// Answers a command, and lets its client go on.
    fn answer(&mut self, client: u64, ticket: Ticket, reply: &[u8]);
    /// Drops a client that [`Hub::close`] has kept.
    fn remove(&mut self, client: u64);
}

/// A command that waits for the hub.
#[derive(Debug, Clone, Copy)]
struct Caller {
    client: u64,
    ticket: Ticket,
}

impl Caller {
    fn answer(self, reply: &[u8], audience: &mut impl Audience) {
        if let Some(session) = audience.session(self.client) {
            session.end_deed(self.ticket);
        }
        audience.answer(self.client, self.ticket, reply);
        if let Some(session) = audience.session(self.client) {
            session.deed_done();
        }
    }

    fn fail(self, error: &str, audience: &mut impl Audience) {
        self.answer(format!("-{error}\r\n").as_bytes(), audience);
    }
}

/// One worker's watches.
#[derive(Debug)]
pub struct Hub {
    /// Random; others know it by this.
    id: u64,
    /// The node whose port it serves; `None` in a proxy.
    home: Option<NodeId>,
    shared: WorkerClients,
    deadline_us: u64,
    now_us: u64,
    next_sweep_us: u64,
    is_awake: bool,
    has_channels: bool,
    /// Whether something has happened that subscriptions or questions may wait for.
    is_stirred: bool,
    partitions: Option<PartitionCount>,
    links: links::Links,
    /// By partition.
    successions: Vec<terms::Succession>,
    subjects: subscribed_names::Subjects,
    waits: waits::Waits,
    events: events::Events,
    caches: caches::Caches,
    changes: Vec<subscriptions::Change>,
    publications: publications::Publications,
    deliveries: deliveries::Deliveries,
    bursts: bursts::Bursts,
    early: unconfirmed::Early,
    questions: queries::Questions,
    /// Clients whose sessions hold deeds.
    attended: Vec<u64>,
    /// Clients that are gone, and still have something to publish.
    lingering: Vec<u64>,
}

impl Hub {
    /// A hub that sleeps. `id`: random; `home`: the node whose port it serves; `deadline_us`: how long a command may take.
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
            is_stirred: false,
            partitions: None,
            links: Default::default(),
            successions: Vec::new(),
            subjects: Default::default(),
            waits: Default::default(),
            events: Default::default(),
            caches: Default::default(),
            changes: Vec::new(),
            publications: Default::default(),
            deliveries: Default::default(),
            bursts: Default::default(),
            early: Default::default(),
            questions: Default::default(),
            attended: Vec::new(),
            lingering: Vec::new(),
        }
    }

    /// Takes a newer map of the same cluster.
    pub fn follow_map(&mut self, map: &ClusterMap) {
        self.partitions = Some(map.partitions);
        self.successions.resize_with(map.partitions.get().into(), Default::default);
        self.follow_seats(map);
        self.follow_letters(map);
    }

    /// Whether it needs turns.
    #[inline]
    pub fn is_awake(&self) -> bool {
        self.is_awake
    }

    /// Whether clients have used channels, for which a node's hub needs links to other nodes.
    pub fn has_channels(&self) -> bool {
        self.has_channels
    }

    /// The latest time for the next turn.
    pub fn next_wakeup_us(&self) -> Option<u64> {
        self.is_awake
            .then(|| self.next_sweep_us.min(self.waits.next_timer_us()).min(self.bursts.next_timer_us()))
    }

    /// Has the next turn look at a session that [has deeds](Session::has_deeds).
    pub fn attend(&mut self, client: u64) {
        self.is_awake = true;
        self.attended.push(client);
    }

    /// A client is gone. `false`: its session still has something to publish, and stays until [`Audience::remove`].
    pub fn close(&mut self, client: u64, session: &mut Session) -> bool {
        self.stop_tracking(client);
        self.leave_all(client);
        self.stir_waiter(client);
        let lingers = session.abandon();
        if lingers {
            self.is_awake = true;
            self.lingering.push(client);
        }
        !lingers
    }

    /// Takes the body of a [`Note`] that came on a link.
    ///
    /// # Errors
    /// It is malformed: drop the link.
    pub fn note(
        &mut self,
        link: LinkId,
        body: &[u8],
        now_us: u64,
        audience: &mut impl Audience,
    ) -> Result<(), WireError> {
        let note = Note::decode(body)?;
        // First, or a process that stood still would take old notes for a sign that all is well.
        self.pass_time(now_us, audience);
        if !self.hear(link, &note) {
            return Ok(());
        }
        match note {
            Note::Answer { question, part, count, names } => self.take_answer(question, part, count, names),
            _ => self.sort_note(link, &note, audience),
        }
        Ok(())
    }

    /// Takes a note of the office that is followed.
    fn take_note(&mut self, note: &Note<'_>, audience: &mut impl Audience) {
        match *note {
            Note::Message { partition, publisher, number, ids, channel, payload }
                if self.deliveries.is_new(partition, publisher, number) =>
            {
                self.deliver(partition, ids, channel, payload, audience);
            }
            Note::Due { partition, publisher, number }
                if self.deliveries.is_new(partition, publisher, number) =>
            {
                self.cut_subscribers(partition, |_| true, audience);
            }
            Note::Entered { id, .. } | Note::Offer { id, .. } | Note::Held { id, .. } => {
                self.waits.take_note(id, note, self.now_us)
            }
            Note::Event { .. } | Note::Told { .. } | Note::Untold { .. } => self.take_event(note, audience),
            Note::Changed { .. } | Note::Prefixed { .. } | Note::Flushed { .. } | Note::Vouched { .. } => {
                self.take_change(note, audience)
            }
            Note::Published { partition, number, subscribers, hubs } => {
                self.published(partition, number, subscribers, hubs, audience);
            }
            _ => {}
        }
    }

    /// The hub follows an office from now on, perhaps the same one on a new link.
    fn office_begun(&mut self, partition: u16, audience: &mut impl Audience) {
        self.waits.office_changed(partition);
        self.renew_trust(partition);
        self.resume_publications(partition);
        self.end_moved_shard_channels(partition, audience);
        self.is_stirred = true;
    }

    /// The office that was followed tells no more: it has ended, or its link has.
    fn office_ended(&mut self, partition: u16) {
        self.waits.office_changed(partition);
        self.renew_trust(partition);
        self.questions.ask_again(partition);
        self.is_stirred = true;
    }

    /// Does what sessions ask for, and gives up what took too long. Afterwards there may be [output](Hub::take_output).
    pub fn turn(&mut self, now_us: u64, audience: &mut impl Audience) {
        self.pass_time(now_us, audience);
        self.attach_links();
        loop {
            self.take_deeds(audience);
            if !take(&mut self.is_stirred) {
                break;
            }
            self.settle_changes(audience);
            self.settle_starts(audience);
            self.settle_questions(audience);
        }
        self.serve_waiters(audience);
        self.lingering.retain(|&client| {
            let lingers = audience.session(client).is_some_and(Session::abandon);
            if !lingers {
                audience.remove(client);
            }
            lingers
        });
        self.settle_caches(audience);
        self.send_bursts(audience);
        self.links.sync();
        self.shared.all().pushes().count_delivered(take(&mut self.deliveries.count));
    }

    fn take_deeds(&mut self, audience: &mut impl Audience) {
        let mut attended = take(&mut self.attended);
        attended.sort_unstable();
        attended.dedup();
        attended.retain(|&client| {
            while let Some(session) = audience.session(client) {
                self.track(client, session);
                if session.take_reset() {
                    self.leave_all(client);
                }
                let Some((ticket, deed)) = session.take_deed() else { return session.has_deeds() };
                self.begin(Caller { client, ticket }, deed, audience);
            }
            false
        });
        self.attended = attended;
    }

    fn begin(&mut self, caller: Caller, deed: Deed, audience: &mut impl Audience) {
        match deed {
            Deed::Wait(wait) => self.wait(caller, *wait, audience),
            Deed::Publish(message) => self.publish(caller, message, audience),
            Deed::Track(options) => self.start_tracking(caller, options, audience),
            Deed::Subscribe(topic, names) => self.subscribe(caller, topic, &names, audience),
            Deed::Unsubscribe(topic, names) => self.unsubscribe(caller, topic, names, audience),
            Deed::Ask(query) => self.ask(caller, query),
            Deed::Carried(wrapped) => self.unwrap_carried(caller, &wrapped, audience),
        }
    }

    fn pass_time(&mut self, now_us: u64, audience: &mut impl Audience) {
        self.now_us = self.now_us.max(now_us);
        if self.now_us < self.next_sweep_us {
            return;
        }
        self.next_sweep_us = self.now_us + SWEEP_US;
        self.sweep_offices(audience);
        self.sweep_links();
        self.sweep_caches();
        self.sweep_publications(audience);
        self.deliveries.sweep();
        self.is_stirred = true;
    }

    fn partition_of(&self, name: &[u8]) -> u16 {
        self.partitions.map_or(0, |all| all.of(slot_of(name)).0)
    }

    fn all_partitions(&self) -> core::ops::Range<u16> {
        0..self.successions.len() as u16
    }
}
