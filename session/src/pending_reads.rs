//! Keeps a client's writes from overtaking its own reads.

use crate::{ClientCommand, Slots, Ticket};
use ringfort_resp::Scope;
use ringfort_ring::{Slot, slot_of};
use std::collections::VecDeque;

/// The slots touched by one client's unanswered reads.
///
/// A pipeline must behave as if its commands ran one after the other. The partition ensures that a read sees earlier
/// writes. This type ensures that it does not see a later write of the same client: that write waits until the reads of
/// its slots are answered. Commands on other slots overtake freely.
#[derive(Debug, Default)]
pub struct PendingReads(VecDeque<(Ticket, u16)>);

/// Stands for every slot (DBSIZE), or for a range that is not tracked exactly (SCAN).
const ALL_SLOTS: u16 = u16::MAX;

impl PendingReads {
    /// Records a read that was handed to the host.
    pub fn add(&mut self, command: &ClientCommand<'_>) {
        each_slot(command, |slot| self.0.push_back((command.ticket, slot)));
    }

    /// Forgets an answered command. Does nothing if the ticket is not a recorded read.
    pub fn remove(&mut self, ticket: Ticket) {
        // Replies mostly arrive in request order, so try the front first.
        if self.0.front().is_none_or(|(first, _)| ticket <= *first) {
            while self.0.front().is_some_and(|(t, _)| *t == ticket) {
                self.0.pop_front();
            }
            return;
        }
        let start = self.0.partition_point(|(t, _)| *t < ticket);
        let count = self.0.range(start..).take_while(|(t, _)| *t == ticket).count();
        self.0.drain(start..start + count);
    }

    /// Whether an unanswered read touches `slot`.
    #[inline]
    pub fn has(&self, slot: Slot) -> bool {
        self.0.iter().any(|(_, s)| *s == slot.0 || *s == ALL_SLOTS)
    }

    /// Whether `write` has to wait: put it back into its session until the next command is answered.
    pub fn conflicts_with(&self, write: &ClientCommand<'_>) -> bool {
        let mut is_conflict = false;
        if !self.0.is_empty() {
            each_slot(write, |slot| {
                is_conflict |= slot == ALL_SLOTS || self.has(Slot(slot));
            });
        }
        is_conflict
    }
}

fn each_slot(command: &ClientCommand<'_>, mut visit: impl FnMut(u16)) {
    match command.slots {
        Slots::None => visit(ALL_SLOTS),
        Slots::One(_) if command.spec.scope == Scope::Cursor => visit(ALL_SLOTS),
        Slots::One(slot) => visit(slot.0),
        Slots::Many => {
            let keys = command.spec.keys_among(command.args.len(), |i| command.args.get(i));
            keys.for_each(|key| visit(slot_of(command.args.get(key)).0));
        }
    }
}
