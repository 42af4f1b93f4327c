//! Lets batches collect while the last group is still running, so that a busy worker has few large groups.
//!
//! A group costs each of its partitions about as much as ten writes do, however few of its keys lie there. Batches of random
//! keys seldom share a slot, and would otherwise each start at once.

use super::member::{Kind, Member};
use crate::transaction::Coordinator;

/// Keys for each partition from which a group is worth starting beside others.
const KEYS_PER_PARTITION: usize = 32;
/// Age from which an attempt makes nobody wait, in µs. It may be held up itself, or its nodes may be far away.
const RECENT_US: u64 = 20_000;

/// What has arrived since transactions last started.
#[derive(Debug, Default)]
pub(in crate::transaction) struct Arrivals {
    members: usize,
    keys: usize,
    /// Whether one of them is no batch, and would gain nothing by waiting.
    has_other_kind: bool,
}

impl Arrivals {
    pub(super) fn add(&mut self, member: &Member) {
        self.members += 1;
        self.keys += member.slots.len();
        self.has_other_kind |= member.kind != Kind::Batch;
    }
}

impl Coordinator {
    /// Whether the waiting transactions are too few for a group, while recent batches keep every partition busy.
    pub(super) fn is_collecting(&self) -> bool {
        let (Arrivals { members, keys, has_other_kind }, partitions) =
            (&self.arrivals, self.partitions.len());
        if *has_other_kind
            || *members >= super::queue::MEMBERS_MAX
            || *keys >= KEYS_PER_PARTITION * partitions
        {
            return false;
        }
        let newest = self.attempts.values().rev().map(|entry| &**entry);
        let recent =
            newest.take_while(|(_, attempt)| self.environment.now_us < attempt.started_us() + RECENT_US);
        let batches = recent.filter(|(transaction, _)| {
            transaction.plan.interactive_command().is_none() && !transaction.is_answered
        });
        batches.map(|(transaction, _)| transaction.plan.parts.len()).sum::<usize>() >= partitions
    }
}
