//! While messages come in bursts, many subscribers are written to less often.
//!
//! A write to a socket costs as much as a hundred messages in it, and each turn would make one for each subscriber.
//! A message that comes alone leaves at once.

use crate::hub::{Hub, HubClients};
use core::mem::take;
use std::collections::BTreeMap;

/// Members from which on a subject's messages may wait.
const MEMBERS_MIN: usize = 8;
/// Messages of one subject that make a burst when they leave together.
const BURST_MESSAGES: usize = 4;
/// The pause after a burst, µs: about three writes' time for each of its subscribers, up to a limit.
const PAUSE_US: u64 = 25;
const PAUSE_MAX_US: u64 = 2_000;

#[derive(Debug, Default)]
pub(in crate::hub) struct Bursts {
    /// By subject, the messages in its members' outputs of which the host does not know.
    held: BTreeMap<u64, usize>,
    paused_until_us: u64,
}

impl Bursts {
    /// Whether a message for a subject waits for [`Hub::send_bursts`].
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
            subscribed.members.iter().for_each(|&client| _ = clients.session(client));
            if BURST_MESSAGES <= messages {
                pause_us += PAUSE_US * subscribed.members.len() as u64;
            }
        }
        self.bursts.paused_until_us = self.now_us + pause_us.min(PAUSE_MAX_US);
    }
}
