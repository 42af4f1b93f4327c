//! Batches socket writes when messages for many subscribers arrive in bursts.
//!
//! A write to a socket costs as much as a hundred messages in it, and each turn would otherwise make one per
//! subscriber. A message that arrives alone is sent at once.

use crate::hub::{Hub, HubClients};
use core::mem::take;
use ringfort_ordered::OrderedMap;

/// Fewest subscribers for which the messages of a channel or pattern may be delayed.
const MEMBERS_MIN: usize = 8;
/// Number of messages for one channel or pattern, sent together, that counts as a burst.
const BURST_MESSAGES: usize = 4;
/// The pause after a burst, per subscriber, µs: about the time of three writes. [`PAUSE_MAX_US`] caps the total.
const PAUSE_US: u64 = 25;
const PAUSE_MAX_US: u64 = 2_000;

#[derive(Debug, Default)]
pub(in crate::hub) struct Bursts {
    /// By subscribed name's id, the number of messages in its subscribers' outputs that the host has not been notified
    /// of.
    held: OrderedMap<u64, usize>,
    paused_until_us: u64,
}

impl Bursts {
    /// Returns whether a message for this subscribed name should wait for [`Hub::send_bursts`], and counts it if so.
    pub(in crate::hub) fn hold(&mut self, subscribed: u64, members: usize) -> bool {
        if MEMBERS_MIN <= members {
            *self.held.entry(subscribed).or_default() += 1;
        }
        MEMBERS_MIN <= members
    }

    pub(in crate::hub) fn next_timer_us(&self) -> u64 {
        if self.held.is_empty() { u64::MAX } else { self.paused_until_us }
    }
}

impl Hub {
    pub(in crate::hub) fn send_bursts(&mut self, clients: &mut impl HubClients) {
        if self.now_us < self.bursts.next_timer_us() {
            return;
        }
        let mut pause_us = 0;
        for (id, messages) in take(&mut self.bursts.held) {
            let Some(subscribed) = self.subscribed_names.by_id.get(id) else { continue };
            // The messages are already in the outputs. Fetching a session is what makes the host send them.
            subscribed.members.iter().for_each(|&client| _ = clients.session(client));
            if BURST_MESSAGES <= messages {
                pause_us += PAUSE_US * subscribed.members.len() as u64;
            }
        }
        self.bursts.paused_until_us = self.now_us + pause_us.min(PAUSE_MAX_US);
    }
}
