//! Decides when the transactions of a worker's clients start, and which of them together.
//!
//! A transaction waits here, holding nothing, while it shares a slot with a running group or with an earlier waiter, or while
//! the running groups are in too many partitions. All that are free start together. There is no timer, so a lone transaction
//! loses nothing, and groups grow with the load.
//!
//! Waiting for a slot only saves work, because the partitions order all attempts anyway. So nobody waits here for a slow
//! group, or for the slots of a transaction that runs alone.
//!
//! # Invariants
//! - A client has members in at most one running group, and they are its oldest transactions, in their order.

use super::member::{BYTES_MAX, COMMANDS_MAX, Kind, Member};
use super::slot_set::SlotSet;
use crate::limits::Limits;
use ringfort_ring::PartitionCount;
use ringfort_session::Ticket;
use ringfort_session::clients::{HeldBytes, WorkerClients};
use std::collections::{BTreeMap, VecDeque};

/// Most members of a group.
pub(in crate::transaction) const MEMBERS_MAX: usize = 128;
/// The sum of the partitions of the running groups from which no further one starts. That turns a burst into a few large
/// groups. Transactions that run alone have as many again.
pub(in crate::transaction) const PARTS_MAX: usize = 1024;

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
    fn admits(&self, member: &Member, bounds: Bounds) -> bool {
        self.members.first().is_none_or(|first| {
            first.kind != Kind::Alone
                && (first.kind, first.protocol) == (member.kind, member.protocol)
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
            group.members.iter().for_each(|member| self.slots.insert(&member.slots));
        }
    }

    fn remove(&mut self, group: &mut Group) {
        let parts = core::mem::take(&mut group.parts);
        if group.is_alone() {
            self.lone_parts -= parts;
        } else if parts != 0 {
            self.parts -= parts;
            group.members.iter().for_each(|member| self.slots.remove(&member.slots));
        }
    }
}

/// The transactions of a worker's clients, from their arrival to their reply.
#[derive(Debug, Default)]
pub(in crate::transaction) struct Queue {
    /// The transactions that have not started, for each client that has an unanswered one.
    waiting: BTreeMap<u64, VecDeque<Member>>,
    /// The clients that have waiting transactions and no running one, the longest waiting first.
    ready: VecDeque<u64>,
    /// The running groups, by the client of their first member.
    running: BTreeMap<u64, Group>,
    in_use: InUse,
    bounds: Bounds,
    /// Whether a transaction has arrived, ended or become slow since the last [`Self::start`].
    has_changed: bool,
    /// Whether a transaction waits for its client to read earlier replies.
    has_full_client: bool,
    waiting_bytes: usize,
    held: HeldBytes,
}

impl Queue {
    pub(super) fn set_limits(&mut self, limits: &Limits) {
        self.bounds.members = limits.lane_requests.clamp(1, MEMBERS_MAX);
        self.bounds.parts = limits.credit_requests.clamp(1, PARTS_MAX);
    }

    pub(in crate::transaction) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.has_changed | self.has_full_client
    }

    pub(super) fn push(&mut self, member: Member) {
        self.waiting_bytes += member.bytes;
        self.has_changed = true;
        let own = self.waiting.entry(member.client).or_insert_with(|| {
            self.ready.push_back(member.client);
            VecDeque::new()
        });
        own.push_back(member);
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
        has_room: impl Fn(u64, Ticket) -> bool,
        needs_suspect: impl Fn(&Member) -> bool,
    ) -> Vec<u64> {
        (self.has_changed, self.has_full_client) = (false, false);
        let mut started = Vec::new();
        let mut run = |group: Group| {
            self.waiting_bytes -= group.bytes;
            started.push(group.members[0].client);
            self.running.insert(group.members[0].client, Group { started_us: now_us, ..group });
        };
        // Each pass forms one group, and starts the transactions that run alone.
        while !self.ready.is_empty() {
            let (mut group, mut taken) = (Group::default(), self.in_use.slots.clone());
            self.ready.retain(|client| {
                let Some(own) = self.waiting.get_mut(client) else { return false };
                if !has_room(*client, own[0].ticket) {
                    self.has_full_client = true;
                    return true;
                }
                let is_suspect = needs_suspect(&own[0]);
                if is_suspect || own[0].kind == Kind::Alone {
                    let Some(member) =
                        own.pop_front_if(|_| is_suspect || self.in_use.lone_parts < self.bounds.parts)
                    else {
                        return true;
                    };
                    let mut lone = Group::default();
                    lone.push(member);
                    if !is_suspect {
                        self.in_use.add(&mut lone, partitions);
                    }
                    run(lone);
                    return false;
                }
                let before = own.len();
                while let Some(member) = own.pop_front_if(|member| {
                    self.in_use.parts < self.bounds.parts
                        && group.admits(member, self.bounds)
                        && taken.first_of(&member.slots).is_none()
                        && !needs_suspect(member)
                }) {
                    group.push(member);
                }
                // Later transactions must not keep taking the slots of one that stays behind.
                if own.len() == before {
                    let waiter = &mut own[0];
                    waiter.awaited = waiter.awaited.or_else(|| taken.first_of(&waiter.slots));
                    taken.insert(&waiter.slots);
                }
                own.len() == before
            });
            if group.members.is_empty() {
                break;
            }
            self.in_use.add(&mut group, partitions);
            run(group);
        }
        started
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
    pub(super) fn pass(&mut self, started_us: u64) {
        for group in
            self.running.values_mut().filter(|group| group.parts != 0 && group.started_us <= started_us)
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

    /// Ends a group of which the first members are `answered`. The others wait again, ahead of all waiters.
    pub(super) fn end(&mut self, first: u64, answered: usize) {
        let Some(mut group) = self.running.remove(&first) else { return };
        self.in_use.remove(&mut group);
        while let Some(member) = group.members.pop() {
            let (client, is_answered) = (member.client, group.members.len() < answered);
            let own = self.waiting.entry(client).or_default();
            if !is_answered {
                self.waiting_bytes += member.bytes;
                own.push_front(member);
            }
            // The members of one client are adjacent.
            if group.members.last().is_some_and(|earlier| earlier.client == client) {
                continue;
            }
            if own.is_empty() {
                self.waiting.remove(&client);
            } else if is_answered {
                self.ready.push_back(client);
            } else {
                self.ready.push_front(client);
            }
        }
        self.has_changed |= !self.ready.is_empty();
    }
}
