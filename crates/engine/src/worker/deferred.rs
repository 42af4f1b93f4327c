//! The commands of the node's own port that wait because their partition is sealed for a split, or between two leaders.
//!
//! A proxy keeps each request until it is answered, and can resend it. On this port nobody else has a copy.

use crate::shard::{Access, Origin};
use ringfort_ordered::OrderedMap;
use ringfort_session::link::DEADLINE_US;
use ringfort_wire::GroupId;
use ringfort_wire::map::split::{splits_of, with_splits, without_splits};
use std::collections::VecDeque;

/// Bytes of waiting commands at which a worker refuses further ones.
const BYTES_MAX: usize = 64 << 20;

/// A group together with the count that its id refers to. Those of older counts sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Destination {
    pub(super) splits: u8,
    pub(super) group: GroupId,
}

impl Destination {
    /// The form in which it travels between workers.
    #[inline]
    pub(super) fn encode(self) -> GroupId {
        GroupId(with_splits(self.group.0, self.splits))
    }

    #[inline]
    pub(super) fn decode(GroupId(number): GroupId) -> Self {
        Self { splits: splits_of(number), group: GroupId(without_splits(number)) }
    }
}

/// A command that has certainly not been executed.
#[derive(Debug)]
pub(super) struct DeferredCommand {
    pub(super) origin: Origin,
    pub(super) access: Access,
    pub(super) body: Vec<u8>,
    since_us: u64,
}

impl DeferredCommand {
    pub(super) fn new(origin: Origin, access: Access, body: &[u8], now_us: u64) -> Self {
        Self { origin, access, body: body.to_vec(), since_us: now_us }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.body.len()
    }
}

/// The commands of one group, in the order in which they must be executed.
///
/// A group returns its writes in order, but its reads at any time. All writes may go before them, because a session
/// starts no write while an earlier read of its keys is unanswered.
#[derive(Debug, Default)]
struct Queue {
    returned_writes: VecDeque<DeferredCommand>,
    returned_reads: VecDeque<DeferredCommand>,
    /// The commands that were deferred before they reached the group.
    arrived: VecDeque<DeferredCommand>,
}

impl Queue {
    fn parts(&mut self) -> [&mut VecDeque<DeferredCommand>; 3] {
        [&mut self.returned_writes, &mut self.returned_reads, &mut self.arrived]
    }
}

/// The waiting commands of one worker's groups.
#[derive(Debug, Default)]
pub(super) struct DeferredCommands {
    queues: OrderedMap<Destination, Queue>,
    bytes: usize,
}

impl DeferredCommands {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    #[inline]
    pub(super) fn has(&self, to: Destination) -> bool {
        self.queues.contains_key(&to)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = Destination> {
        self.queues.keys().copied()
    }

    /// Adds a command that has just arrived.
    pub(super) fn push(&mut self, to: Destination, command: DeferredCommand) {
        self.bytes += command.bytes();
        self.queues.entry(to).or_default().arrived.push_back(command);
    }

    /// Adds a command that its group, or the batch of reads, had taken already. Their own limits bound these.
    pub(super) fn push_returned(&mut self, to: Destination, command: DeferredCommand) {
        self.bytes += command.bytes();
        let queue = self.queues.entry(to).or_default();
        match command.access {
            Access::Write => queue.returned_writes.push_back(command),
            Access::Read | Access::ReadReplica => queue.returned_reads.push_back(command),
        }
    }

    /// Takes the commands of a group, in order.
    pub(super) fn take(&mut self, to: Destination) -> Vec<DeferredCommand> {
        let mut queue = self.queues.remove(&to).unwrap_or_default();
        let commands: Vec<_> = queue.parts().into_iter().flat_map(std::mem::take).collect();
        self.bytes -= commands.iter().map(DeferredCommand::bytes).sum::<usize>();
        commands
    }

    /// Drops the commands that have waited too long, and returns their groups and origins.
    pub(super) fn expire(&mut self, now_us: u64) -> Vec<(GroupId, Origin)> {
        let mut expired = Vec::new();
        for (to, part) in self.queues.iter_mut().flat_map(|(to, queue)| queue.parts().map(|part| (to, part)))
        {
            while let Some(late) = part.pop_front_if(|command| command.since_us + DEADLINE_US <= now_us) {
                self.bytes -= late.bytes();
                expired.push((to.group, late.origin));
            }
        }
        self.queues.retain(|_, queue| queue.parts().iter().any(|part| !part.is_empty()));
        expired
    }
}
