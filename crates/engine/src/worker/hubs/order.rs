//! Connects the hubs to the [sequencer](super::sequencer), and passes the stamps of messages on to their subscribers' hubs.
//!
//! A run may have thousands of stamps and of messages. So on each link its stamps are sent only with the first of
//! consecutive messages.

use super::sequencer::{Ready, Sequencer};
use super::{AttachedHubs, HubRoute, HubService};
use crate::worker::ports::PortTable;
use ringfort_wire::Stamp;
use ringfort_wire::hub::{HubEvent, HubRequest};
use ringfort_wire::leads::LeaderTerm;
use std::rc::Rc;

/// What [`HubRequest::Stamped`] has said of a message.
#[derive(Debug)]
pub(super) struct Stamped {
    pub(super) stamps: Rc<[u8]>,
    pub(super) is_last: bool,
    /// The size of the stamps, unless an earlier message has brought them.
    pub(super) new_bytes: usize,
}

/// The stamps on the link of one attached hub.
#[derive(Debug, Default)]
pub(super) struct LinkStamps {
    /// For the hub's next `Publish`.
    pub(super) next: Option<Stamped>,
    last_received: Rc<[u8]>,
    last_sent: Rc<[u8]>,
}

impl AttachedHubs {
    /// Sends the stamps of the message that a hub is about to get.
    pub(super) fn send_stamps(
        &mut self,
        hub_key: u64,
        (partition, publisher, number): (u16, u64, u64),
        stamps: &Rc<[u8]>,
        ports: &mut PortTable,
    ) {
        let Some(hub) = self.attached.get_mut(hub_key).filter(|hub| hub.is_listening) else { return };
        let last = std::mem::replace(&mut hub.stamps.last_sent, Rc::clone(stamps));
        let stamps = if Rc::ptr_eq(&last, stamps) { &[] } else { &stamps[..] };
        let route = hub.route;
        self.put(route, ports, |out| HubEvent::Stamped { partition, publisher, number, stamps }.encode(out));
    }
}

impl HubService {
    /// Handles a request of the hub at `route`.
    pub(super) fn take_order_request(&mut self, route: HubRoute, request: &HubRequest<'_>) {
        let Some(&hub_key) = self.hubs.by_route.get(&route) else { return };
        match *request {
            HubRequest::Stamped { is_last, stamps } => {
                let Some(link) = self.hubs.attached.get_mut(hub_key).map(|hub| &mut hub.stamps) else {
                    return;
                };
                if !stamps.is_empty() {
                    link.last_received = stamps.into();
                }
                link.next = Some(Stamped {
                    stamps: Rc::clone(&link.last_received),
                    is_last,
                    new_bytes: stamps.len(),
                });
            }
            HubRequest::Await { partition, leader_term, stamps } => {
                let Some(sequencer) = self.sequencer(partition, leader_term) else { return };
                Stamp::decode_all(stamps).for_each(|stamp| sequencer.wait(hub_key, stamp));
            }
            HubRequest::Delivered { partition, leader_term, stamps } => {
                let Some(sequencer) = self.sequencer(partition, leader_term) else { return };
                Stamp::decode_all(stamps).for_each(|stamp| sequencer.deliver(stamp));
            }
            _ => {}
        }
    }

    fn sequencer(&mut self, partition: u16, leader_term: LeaderTerm) -> Option<&mut Sequencer> {
        let leader = self.leader_states.get_mut(&partition)?;
        (leader.leader_term == leader_term).then_some(&mut leader.sequencer)
    }

    /// Whether the subscribers of a message with these stamps would get it behind a gap.
    pub(super) fn follows_gap(&self, partition: u16, stamps: &[u8]) -> bool {
        self.leader_states.get(&partition).is_some_and(|leader| leader.sequencer.follows_gap(stamps))
    }

    /// Tells the hubs which runs are ready, after this turn's deliveries.
    pub(super) fn send_ready(&mut self, ports: &mut PortTable) {
        // Runs wait only at the last partition, which is the highest one of the worker that leads it.
        let Some(leader) = self.leader_states.values_mut().next_back() else { return };
        // During a split, or without a majority, the awaited messages may be in this leader's own queue.
        if !leader.publications.is_stalled {
            leader.sequencer.sweep(ports.now_us);
        }
        for Ready { hub_key, sequence, number } in leader.sequencer.take_ready() {
            if let Some(route) = self.hubs.attached.get(hub_key).map(|hub| hub.route) {
                self.hubs
                    .put(route, ports, |out| HubEvent::Ready { sequence: sequence.0, number }.encode(out));
            }
        }
    }
}
