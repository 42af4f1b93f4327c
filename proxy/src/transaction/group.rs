//! Group commit: one attempt executes the transactions of many clients, its *members*, one after the other.
//!
//! A commit group is an EXEC with the commands of all its members, so attempts and partitions see one ordinary transaction.
//! [`queue`] decides which transactions start together. This file begins a group, divides its reply, and *dissolves* it if
//! anything goes wrong before `Commit`. After a refusal its members run alone, so that nobody gets another's error. After a
//! delay they form new groups, in which those that may have caused it are apart from the others.
//!
//! # Invariants
//! - The members are fixed before the first `Hold`. A later member would run at a time before its own request.
//! - A group that may be committed never dissolves.

mod member;
mod pace;
mod queue;
mod slot_set;

pub(super) use pace::Arrivals;
pub(super) use queue::Queue;
#[cfg(test)]
pub(super) use queue::{MEMBERS_MAX, PARTS_MAX};
pub(super) use slot_set::SlotSet;

use super::attempt::End;
use super::plan::Plan;
use super::{Coordinator, Transaction, sharing};
use crate::limits::Limits;
use member::{Kind, Member};
use ringfort_resp::{level, reply};
use ringfort_ring::{PartitionId, Slot};
use ringfort_session::OwnedCommand;
use ringfort_wire::ClusterMap;
use std::sync::Arc;

/// Least age from which a group dissolves if it still waits for holds or runs scripts, in µs. It may be behind a long script, or
/// contain one, and most of its members have nothing to do with that.
pub(super) const SLOW_US: u64 = 500_000;
/// Most attempts of a group. A script without keys needs one to find its first slots.
const ATTEMPTS_MAX: u8 = 4;

impl Coordinator {
    pub(crate) fn set_limits(&mut self, limits: &Limits) {
        self.groups.set_limits(limits);
        self.environment.has_tiny_pieces = limits.has_tiny_pieces;
    }

    /// Queues a client's EXEC, script or command that needs several slots. The client must have no other unanswered one.
    pub(crate) fn submit(
        &mut self,
        client: u64,
        mut command: OwnedCommand,
        may_join: bool,
        map: &ClusterMap,
        now_us: u64,
    ) {
        self.follow_map(map);
        if self.environment.has_tiny_pieces
            && map.feature_level >= level::SHARED_HOLDS
            && command.pieces().is_none()
        {
            command.divide(None);
        }
        let mut member = Member::new(client, command, may_join);
        member.is_shared &= sharing::is_possible(map) && !self.sharing.expects_refusal(&member.slots, now_us);
        self.arrivals.add(&member);
        self.groups.push(member);
    }

    /// Whether [`Self::start_groups`] should be called at once.
    #[inline]
    pub(crate) fn may_start_group(&self) -> bool {
        self.groups.has_changed() && !self.is_collecting()
    }

    /// Starts the queued transactions that need not wait.
    pub(crate) fn start_groups(&mut self, now_us: u64) {
        let Some(map) = self.environment.map.clone() else { return };
        self.environment.now_us = now_us;
        if self.is_collecting() {
            return;
        }
        self.arrivals = Arrivals::default();
        let has_suspects = self.partitions.iter().any(|partition| partition.is_suspect);
        // A member whose slot a long transaction holds would dissolve its group too.
        let needs_suspect = |member: &Member| {
            let is_suspect = |p: PartitionId| self.partitions[usize::from(p.0)].is_suspect;
            has_suspects && member.slots.iter().any(|slot| is_suspect(map.partitions.of(*slot)))
                || self.held_slots.first_of(member.slots.iter().copied()).is_some()
        };
        let started = self.groups.start(map.partitions, now_us, needs_suspect);
        for client in started {
            let clients: Vec<_> =
                self.groups.members_mut(client).iter().map(|member| member.client).collect();
            let (stamper, members) = (self.stamper(&clients, &map), self.groups.members_mut(client));
            let Some(owned) = member::join(members) else { continue };
            let command = owned.command();
            let mut plan = match owned.pieces() {
                Some(_) => Plan::of_owned(Arc::clone(&owned), false, stamper, &map),
                None => Plan::of(&command, stamper, &map),
            };
            plan.is_shared = members[0].is_shared && plan.interactive_command().is_none();
            if members.len() > 1 {
                plan.strategy.members = members.iter().map(|member| member.commands).collect();
                plan.strategy.is_of_pipelines = members.iter().all(|member| member.is_batch);
                let publisher = |(i, member): (usize, &Member)| {
                    let slots = Some(member.slots.iter().copied().collect());
                    Some((i, super::attempt::Publisher { publishes: member.publishes?, slots }))
                };
                plan.strategy.publishers = members.iter().enumerate().filter_map(publisher).collect();
                // Only the proxy's own execution keeps the messages of each script apart.
                if members[0].kind == Kind::Interactive {
                    plan.make_interactive();
                }
            }
            for slot in members.iter_mut().filter_map(|member| member.awaited.take()) {
                let exec = || plan.exec_with_keys_of(map.partitions.of(slot));
                self.observer.slot_busy(slot, map.implied_tags(), now_us, exec);
            }
            self.begin_planned(client, &command, plan);
        }
        self.groups.count_memory(&self.clients);
    }

    /// Whether a transaction is a group that must dissolve now that its attempt has come to this end.
    pub(super) fn must_dissolve(&mut self, transaction: &Transaction, end: &End) -> bool {
        transaction.plan.is_group()
            && match end {
                End::Committed { .. } | End::Unknown(_) => false,
                End::Again => self.groups.count_attempt(transaction.client) >= ATTEMPTS_MAX,
                _ => true,
            }
    }

    /// Dissolves the groups that are [slow](SLOW_US) if that helps any member, and lets the queue go on beside all other slow
    /// transactions.
    pub(super) fn pass_slow_groups(&mut self) {
        let now_us = self.environment.now_us;
        self.groups.pass(now_us.checked_sub(self.patience.for_holds(SLOW_US)));
        let (mut computing, mut delayed) = (Vec::new(), Vec::new());
        let old = self.attempts.iter().take_while(|(_, entry)| entry.1.started_us() + SLOW_US <= now_us);
        for (number, entry) in old.filter(|(_, entry)| entry.0.plan.is_group() && !entry.1.has_sent_commit())
        {
            let (Transaction { client, plan, .. }, attempt) = &**entry;
            let executed_us = attempt.executed_us(now_us);
            let is_slow = match attempt.is_taking_holds() {
                true => attempt.started_us() + self.patience.for_holds(SLOW_US) <= now_us,
                false => executed_us >= self.patience.for_commits(SLOW_US),
            };
            let awaits = |slot: &Slot| attempt.may_await(*slot, plan.partition_count.of(*slot));
            let members = self.groups.members_mut(*client);
            if is_slow
                && executed_us != 0
                && !(attempt.is_waiting() && 2 * attempt.round(now_us).0 >= SLOW_US)
            {
                computing.push(*number);
            } else if is_slow && !members.iter().all(|member| member.slots.iter().any(awaits)) {
                let causes = members.iter_mut().filter(|member| member.slots.iter().any(awaits));
                let causes = causes.map(|member| member.delays = member.delays.saturating_add(1)).count();
                // A script may wait for a slot that it has not declared. A home without keys is left if it stays silent.
                match causes {
                    0 => computing.extend((executed_us != 0).then_some(*number)),
                    _ => delayed.push(*number),
                }
            }
        }
        // No member gets the reply of a group that dissolves.
        computing.into_iter().for_each(|number| self.end(number, End::NotExecuted(Vec::new())));
        for entry in delayed.into_iter().filter_map(|number| self.attempts.remove(&number)) {
            self.observer.restarted();
            entry.1.release(&mut self.output);
            self.groups.regroup(entry.0.client);
        }
    }

    /// Answers a committed transaction. The members of a group for which `reply` has nothing have not begun, and wait again.
    pub(super) fn answer_committed(&mut self, transaction: &Transaction, reply: Vec<u8>) {
        if transaction.is_answered {
            return;
        }
        let mut answered = 0;
        if transaction.plan.is_group() {
            let mut rest = &reply[reply::item(&reply, 0).ok().flatten().map_or(0, |(_, head)| head)..];
            for member in self.groups.members_mut(transaction.client) {
                if rest.is_empty() {
                    break;
                }
                let own = transaction.plan.sequenced(answered, member.take_reply(&mut rest));
                self.output.replies.push((member.client, member.ticket, own));
                answered += 1;
            }
        } else {
            self.output.replies.push((
                transaction.client,
                transaction.ticket,
                transaction.plan.sequenced(0, reply),
            ));
            answered = 1;
        }
        if let Some(stamper) =
            transaction.plan.strategy.stamper.as_ref().filter(|_| transaction.plan.is_announced)
        {
            for (client, ..) in self.output.replies.iter().rev().take(answered) {
                self.last_stamps.set(*client, stamper.id, self.environment.now_us);
            }
        }
        (0..answered).for_each(|_| self.observer.committed());
        self.groups.end(transaction.client, answered);
    }

    /// Gives a transaction that is not known to be committed its reply; in a group, every member gets it.
    pub(super) fn answer_all(&mut self, transaction: &Transaction, reply: &[u8]) {
        let others = self.groups.members_mut(transaction.client).iter().skip(1);
        let others = others.map(|member| (member.client, member.ticket));
        for (client, ticket) in [(transaction.client, transaction.ticket)].into_iter().chain(others) {
            self.observer.refused(reply);
            self.output.replies.push((client, ticket, reply.to_vec()));
        }
        self.groups.end(transaction.client, usize::MAX);
    }
}
