//! Decides when the transactions of a worker's clients start, and which of them together.
//!
//! A transaction waits here, holding nothing, while it shares a slot with a running group or with an earlier waiter, or while
//! the running groups are in too many partitions. All that are free start together. There is no timer, so a lone transaction
//! loses nothing, and groups grow with the load.
//!
//! Waiting for a slot only saves work, because the partitions order all attempts anyway. So nobody waits here for a slow
//! group, or for the slots of a transaction that runs alone. Shared holds take no turns, so their slots do not count at all.
//!
//! # Invariants
//! - A client has at most one transaction here, because its session starts no further step meanwhile.

use super::member::{BYTES_MAX, COMMANDS_MAX, Kind, Member};
use super::slot_set::SlotSet;
use crate::limits::Limits;
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionCount;
use ringfort_session::clients::{HeldBytes, WorkerClients};
use std::collections::VecDeque;

/// Most members of a group.
pub(in crate::transaction) const MEMBERS_MAX: usize = 128;
/// The sum of the partitions of the running groups from which no further one starts. That turns a burst into a few large
/// groups. Transactions that run alone have as many again.
pub(in crate::transaction) const PARTS_MAX: usize = 1024;

/// How often a transaction can join another group after its own has dissolved. Alone, its failed attempts count towards a refusal.
const RETURNS_MAX: u8 = 8;

/// [`MEMBERS_MAX`] and [`PARTS_MAX`], or less if the worker's lanes and links hold less.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    members: usize,
    parts: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { members: MEMBERS_MAX, parts: PARTS_MAX }
    }
}

#[derive(Debug, Default)]
struct Group {
    members: Vec<Member>,
    commands: usize,
    bytes: usize,
    started_us: u64,
    /// The partitions that the group counts with in [`InUse`]; 0 once nobody waits for it.
    parts: usize,
    failed_attempts: u8,
}

impl Group {
    fn of(member: Member) -> Self {
        let mut lone = Self::default();
        lone.push(member);
        lone
    }

    fn admits(&self, member: &Member, bounds: Bounds) -> bool {
        self.members.first().is_none_or(|first| {
            first.kind != Kind::Alone
                && (first.kind, first.protocol) == (member.kind, member.protocol)
                && (first.is_shared, first.delays) == (member.is_shared, member.delays)
                && self.members.len() < bounds.members
                && self.commands + member.commands <= COMMANDS_MAX
                && self.bytes + member.bytes <= BYTES_MAX
        })
    }

    fn push(&mut self, member: Member) {
        self.commands += member.commands;
        self.bytes += member.bytes;
        self.members.push(member);
    }

    fn is_alone(&self) -> bool {
        self.members[0].kind == Kind::Alone
    }
}

/// What waiters wait for.
#[derive(Debug, Default)]
struct InUse {
    /// No two groups that count here share a slot.
    slots: SlotSet,
    parts: usize,
    lone_parts: usize,
}

impl InUse {
    fn add(&mut self, group: &mut Group, partitions: PartitionCount) {
        let slots: usize = group.members.iter().map(|member| member.slots.len()).sum();
        group.parts = slots.clamp(1, partitions.get().into());
        if group.is_alone() {
            self.lone_parts += group.parts;
        } else {
            self.parts += group.parts;
            group.members.iter().for_each(|member| self.slots.insert(member.exclusive_slots()));
        }
    }

    fn remove(&mut self, group: &mut Group) {
        let parts = core::mem::take(&mut group.parts);
        if group.is_alone() {
            self.lone_parts -= parts;
        } else if parts != 0 {
            self.parts -= parts;
            group.members.iter().for_each(|member| self.slots.remove(member.exclusive_slots()));
        }
    }
}

/// The transactions of a worker's clients, from their arrival to their reply.
#[derive(Debug, Default)]
pub(in crate::transaction) struct Queue {
    /// The transactions that have not started, the longest waiting first.
    waiting: VecDeque<Member>,
    /// The running groups, by the client of their first member.
    running: OrderedMap<u64, Group>,
    in_use: InUse,
    bounds: Bounds,
    /// Whether a transaction has arrived, ended or become slow since the last [`Self::start`].
    has_changed: bool,
    waiting_bytes: usize,
    held: HeldBytes,
}

impl Queue {
    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.bounds.members = limits.lane_requests.clamp(1, MEMBERS_MAX);
        self.bounds.parts = limits.credit_requests.clamp(1, PARTS_MAX);
    }

    pub(in crate::transaction) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    pub(super) fn push(&mut self, member: Member) {
        self.waiting_bytes += member.bytes;
        self.has_changed = true;
        self.waiting.push_back(member);
    }

    /// Counts the waiting commands towards the memory of all clients. A running transaction counts its own.
    pub(super) fn count_memory(&mut self, clients: &WorkerClients) {
        self.held.set(clients.all(), self.waiting_bytes);
    }

    /// Forms the groups that can start, and returns the first client of each.
    ///
    /// A transaction that `needs_suspect` partition starts alone and at once, because it must get its error in time.
    pub(super) fn start(
        &mut self,
        partitions: PartitionCount,
        now_us: u64,
        needs_suspect: impl Fn(&Member) -> bool,
    ) -> Vec<u64> {
        self.has_changed = false;
        let mut started = Vec::new();
        // Each pass forms one group, and starts the transactions that run alone.
        while !self.waiting.is_empty() {
            let (mut group, mut taken) = (Group::default(), self.in_use.slots.clone());
            for _ in 0..self.waiting.len() {
                let Some(mut member) = self.waiting.pop_front() else { break };
                if needs_suspect(&member) {
                    started.push(self.run(Group::of(member), now_us));
                } else if member.kind != Kind::Alone {
                    let awaited = taken.first_of(member.exclusive_slots());
                    if awaited.is_none()
                        && self.in_use.parts < self.bounds.parts
                        && group.admits(&member, self.bounds)
                    {
                        group.push(member);
                        continue;
                    }
                    // Later transactions must not keep taking the slots of one that stays behind.
                    member.awaited = member.awaited.or(awaited);
                    taken.insert(member.exclusive_slots());
                    self.waiting.push_back(member);
                } else if self.in_use.lone_parts < self.bounds.parts {
                    let mut lone = Group::of(member);
                    self.in_use.add(&mut lone, partitions);
                    started.push(self.run(lone, now_us));
                } else {
                    self.waiting.push_back(member);
                }
            }
            if group.members.is_empty() {
                break;
            }
            self.in_use.add(&mut group, partitions);
            started.push(self.run(group, now_us));
        }
        started
    }

    /// Records that a group runs, and returns its first client.
    fn run(&mut self, group: Group, now_us: u64) -> u64 {
        let first = group.members[0].client;
        self.waiting_bytes -= group.bytes;
        let other = self.running.insert(first, Group { started_us: now_us, ..group });
        debug_assert!(other.is_none(), "a client has one transaction at a time");
        first
    }

    /// The members of the running group that begins with a client. There are none for a claim of the hub.
    pub(super) fn members_mut(&mut self, first: u64) -> &mut [Member] {
        self.running.get_mut(&first).map_or(&mut [], |group| &mut group.members)
    }

    /// Counts an attempt of a group that has failed, and returns how many have.
    pub(super) fn count_attempt(&mut self, first: u64) -> u8 {
        self.running.get_mut(&first).map_or(0, |group| {
            group.failed_attempts += 1;
            group.failed_attempts
        })
    }

    /// Stops waiting for the groups that had started by `started_us`.
    pub(super) fn pass(&mut self, started_us: Option<u64>) {
        for group in
            self.running.values_mut().filter(|group| group.parts != 0 && Some(group.started_us) <= started_us)
        {
            self.in_use.remove(group);
            self.has_changed = true;
        }
    }

    /// Ends a group that has changed nothing. Each of its members will run alone.
    pub(in crate::transaction) fn dissolve(&mut self, first: u64) {
        if let Some(group) = self.running.get_mut(&first) {
            self.in_use.remove(group);
            group.members.iter_mut().for_each(|member| member.kind = Kind::Alone);
        }
        self.end(first, 0);
    }

    /// Whether the only member of a running group could [return](Self::regroup) to join others.
    pub(in crate::transaction) fn may_regroup(&self, first: u64) -> bool {
        self.running
            .get(&first)
            .is_some_and(|group| !group.is_alone() && group.members[0].returns < RETURNS_MAX)
    }

    /// Ends a group that has changed nothing and has met no limit. Its members form new groups.
    ///
    /// If they all ran alone, they would take turns on a common key, and the groups behind them would become slow too.
    pub(in crate::transaction) fn regroup(&mut self, first: u64) {
        if let Some(group) = self.running.get_mut(&first) {
            self.in_use.remove(group);
            for member in &mut group.members {
                member.returns += 1;
                member.kind = if member.returns > RETURNS_MAX { Kind::Alone } else { member.kind };
            }
        }
        self.end(first, 0);
    }

    /// Ends a group of which the first members are `answered`. The others wait again, ahead of all waiters.
    pub(super) fn end(&mut self, first: u64, answered: usize) {
        let Some(mut group) = self.running.remove(&first) else { return };
        self.in_use.remove(&mut group);
        for member in group.members.into_iter().skip(answered).rev() {
            self.waiting_bytes += member.bytes;
            self.waiting.push_front(member);
        }
        self.has_changed |= !self.waiting.is_empty();
    }
}
