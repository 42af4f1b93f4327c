//! Connects the hubs to the [sequencer](super::sequencer), and passes the sequence numbers of messages on to their subscribers' hubs.
//!
//! A run may have thousands of sequence numbers and of messages. So on each link its sequence numbers are sent only with the first of
//! consecutive messages.

use super::sequencer::{Ready, Sequencer};
use super::{AttachedHubs, HubRoute, HubService};
use crate::worker::ports::PortTable;
use ringfort_wire::SequenceNumber;
use ringfort_wire::hub::{HubEvent, HubRequest};
use ringfort_wire::leads::LeaderTerm;
use std::rc::Rc;

/// What [`HubRequest::Sequenced`] has said of a message.
#[derive(Debug)]
pub(super) struct Sequenced {
    pub(super) sequence_numbers: Rc<[u8]>,
    pub(super) is_last: bool,
    /// The size of the sequence numbers, unless an earlier message has brought them.
    pub(super) new_bytes: usize,
}

/// The sequence numbers on the link of one attached hub.
#[derive(Debug, Default)]
pub(super) struct LinkSequenceNumbers {
    /// For the hub's next `Publish`.
    pub(super) next: Option<Sequenced>,
    last_received: Rc<[u8]>,
    last_sent: Rc<[u8]>,
}

impl AttachedHubs {
    /// Sends the sequence numbers of the message that a hub is about to get.
    pub(super) fn send_sequence_numbers(
        &mut self,
        hub_key: u64,
        (partition, publisher, number): (u16, u64, u64),
        sequence_numbers: &Rc<[u8]>,
        ports: &mut PortTable,
    ) {
        let Some(hub) = self.attached.get_mut(hub_key).filter(|hub| hub.is_listening) else { return };
        let last = std::mem::replace(&mut hub.sequence_numbers.last_sent, Rc::clone(sequence_numbers));
        let sequence_numbers = if Rc::ptr_eq(&last, sequence_numbers) { &[] } else { &sequence_numbers[..] };
        let route = hub.route;
        self.put(route, ports, |out| {
            HubEvent::Sequenced { partition, publisher, number, sequence_numbers }.encode(out)
        });
    }
}

impl HubService {
    /// Handles a request of the hub at `route`.
    pub(super) fn take_order_request(&mut self, route: HubRoute, request: &HubRequest<'_>) {
        let Some(&hub_key) = self.hubs.by_route.get(&route) else { return };
        match *request {
            HubRequest::Sequenced { is_last, sequence_numbers } => {
                let Some(link) = self.hubs.attached.get_mut(hub_key).map(|hub| &mut hub.sequence_numbers)
                else {
                    return;
                };
                if !sequence_numbers.is_empty() {
                    link.last_received = sequence_numbers.into();
                }
                link.next = Some(Sequenced {
                    sequence_numbers: Rc::clone(&link.last_received),
                    is_last,
                    new_bytes: sequence_numbers.len(),
                });
            }
            HubRequest::Await { partition, leader_term, sequence_numbers } => {
                let Some(sequencer) = self.sequencer(partition, leader_term) else { return };
                SequenceNumber::decode_all(sequence_numbers)
                    .for_each(|sequence_number| sequencer.wait(hub_key, sequence_number));
            }
            HubRequest::Delivered { partition, leader_term, sequence_numbers } => {
                let Some(sequencer) = self.sequencer(partition, leader_term) else { return };
                SequenceNumber::decode_all(sequence_numbers)
                    .for_each(|sequence_number| sequencer.deliver(sequence_number));
            }
            _ => {}
        }
    }

    fn sequencer(&mut self, partition: u16, leader_term: LeaderTerm) -> Option<&mut Sequencer> {
        let leader = self.leader_states.get_mut(&partition)?;
        (leader.leader_term == leader_term).then_some(&mut leader.sequencer)
    }

    /// Whether the subscribers of a message with these sequence numbers would get it behind a gap.
    pub(super) fn follows_gap(&self, partition: u16, sequence_numbers: &[u8]) -> bool {
        self.leader_states
            .get(&partition)
            .is_some_and(|leader| leader.sequencer.follows_gap(sequence_numbers))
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
