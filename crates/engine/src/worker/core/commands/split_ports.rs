//! Takes the clients of the node's own port through a split.
//!
//! Sessions pause from the announcement until the children have leaders. A command that is under way meanwhile, or that
//! comes before a cancelled seal is lifted, is [deferred](crate::worker::deferred) by the worker that owns its group.
//!
//! # Invariants
//! - A command names the count by which it was routed, and reaches no group of another count under that number.
//! - A command for a parent reaches the child through the parent's worker, behind those that wait there. Its client starts
//!   nothing under the new count until it is answered. So the commands of one client and slot keep their order.

use super::Commands;
use super::leader_wait::awaits_leader;
use crate::clock::Now;
use crate::shard::backup::is_backup_request;
use crate::shard::machine::parse;
use crate::shard::{Access, Origin, Ports as _};
use crate::worker::core::{Context, Core, Hubs, Replicas};
use crate::worker::deferred::{DeferredCommand, Destination};
use crate::worker::exchange::Item;
use crate::worker::ports::worker_of;
use ringfort_proxy::gather::{Gather, Join};
use ringfort_resp::{Command, Protocol, ScanArgs};
use ringfort_ring::{PartitionId, Slot, unsharded_slot};
use ringfort_session::Host as _;
use ringfort_session::hub::HUB_CLIENT;
use ringfort_wire::map::split::children_of;
use ringfort_wire::request::Status;
use ringfort_wire::{ClusterMap, GroupId};

/// Longest pause for an open attempt, µs. The meta group ends an attempt sooner, unless it has lost its majority.
const PAUSE_US: u64 = 2_000_000;

/// The reply to a command that has waited for a split in vain.
const SPLITTING: &[u8] = b"-TRYAGAIN The partition is being split; the command was not executed\r\n";

/// The pause of the sessions for the last attempt that the worker has seen.
#[derive(Debug, Default)]
pub(super) struct SplitPause {
    attempt: u64,
    until_us: u64,
}

impl Core {
    /// Ends everything that names a parent by its number alone. The worker calls this just before it leaves the count of
    /// `old`.
    pub(in crate::worker::core) fn split_ports(&mut self, old: &ClusterMap, now: Now) {
        self.cx.ports.now_us = now.boot_us;
        self.cx.clients.pause_for_split(true);
        self.cx.ports.clients.values_mut().for_each(|client| client.session.await_unanswered());
        self.commands.defer_batched_reads(&mut self.cx);
        self.commands.local_reads.decline_all();
        old.partitions.iter().for_each(|parent| self.hubs.end_leader_term(&mut self.cx, parent));
    }

    /// Pauses or resumes the sessions, and executes the deferred commands that need not wait any more. It must run before
    /// the turn's fast path, which would overtake them.
    #[inline]
    pub(in crate::worker::core) fn serve_ports_in_split(&mut self, now: Now) {
        if let Some(attempt) = open_attempt_number(&self.cx) {
            if self.commands.split_pause.attempt != attempt {
                self.commands.split_pause = SplitPause { attempt, until_us: now.boot_us + PAUSE_US };
            }
            self.hubs.report_quiet(attempt);
        }
        self.cx.clients.pause_for_split(self.commands.needs_pause(&self.cx, &self.replicas));
        if !self.cx.ports.deferred.is_empty() {
            self.release_deferred(now);
        }
    }

    /// Like [`Core::execute`], for a group of this worker's count or of an older one.
    #[inline]
    pub(super) fn execute_at(
        &mut self,
        origin: Origin,
        to: Destination,
        access: Access,
        is_after_queued: bool,
        body: &[u8],
        now: Now,
    ) {
        // A backup names the count itself, and its pins stay on the parent's worker.
        if to.splits == self.cx.splits || is_backup_request(body) {
            return self.execute(origin, to.group, access, is_after_queued, body, now);
        }
        let owner = worker_of(to.group, self.cx.shared.workers);
        if owner == self.cx.options.worker {
            defer(&mut self.cx, to, DeferredCommand::new(origin, access, body, now.boot_us));
        } else {
            self.cx.ports.workers.put(
                owner,
                Item::Command { origin, group: to.encode(), access, is_after_queued },
                body,
            );
        }
    }

    #[cold]
    fn release_deferred(&mut self, now: Now) {
        let ready: Vec<_> = self
            .cx
            .ports
            .deferred
            .destinations()
            .filter(|to| can_release(&self.cx, &self.replicas, *to))
            .collect();
        for to in ready {
            for command in self.cx.ports.deferred.take(to) {
                if to.splits == self.cx.splits {
                    self.execute(command.origin, to.group, command.access, true, &command.body, now);
                } else if self.reroute(to, &command, now).is_none() {
                    self.cx.ports.reply_bytes(command.origin, SPLITTING);
                }
            }
        }
        for (group, origin) in self.cx.ports.deferred.expire(now.boot_us) {
            match is_in_split(&self.cx, &self.replicas, group) {
                true => self.cx.ports.reply_bytes(origin, SPLITTING),
                false => self.cx.ports.reply(origin, Status::NotHere(self.cx.shared.epoch())),
            }
        }
    }

    /// Passes a parent's command to the child with its slot, or to all children if it concerns the whole parent. Returns
    /// `None` if it is malformed.
    fn reroute(&mut self, parent: Destination, deferred: &DeferredCommand, now: Now) -> Option<()> {
        let DeferredCommand { origin, access, ref body, .. } = *deferred;
        let map = self.cx.view.map()?;
        let (old, new) = (map.partitions_after(parent.splits)?, map.partitions);
        let (head, command, args) = parse(body)?;
        // After RINGFORT SELECT, a client's DBSIZE or FLUSHDB concerns the whole partition.
        let is_of_partition = matches!(command, Command::DbSize | Command::FlushDb)
            && unsharded_slot(head.database()).is_none();
        let single = match origin {
            Origin::Client { client, slot, .. } if client == HUB_CLIENT || !is_of_partition => {
                Some((origin, slot))
            }
            // The child stops at its own end, and the client continues from there.
            _ if command == Command::Scan => {
                Some((origin, Slot(ScanArgs::parse(&args).ok()?.cursor?.slot())))
            }
            _ => None,
        };
        if let Some((origin, slot)) = single {
            self.execute(origin, GroupId::of(new.of(slot)), access, true, body, now);
            return Some(());
        }
        let children = children_of(parent.group.partition()?, old, new);
        let join = Join::everywhere(command, self.commands.random.next(), true);
        let gather = self.cx.ports.gather(Gather::new(join, head.protocol, children.clone().count()), origin);
        for child in children {
            let part = match origin {
                Origin::Gather { .. } => self.part_of_led(gather, command, head.protocol, true),
                _ => gather,
            };
            self.execute(part, GroupId::of(child), access, true, body, now);
        }
        Some(())
    }

    /// Executes a command on those partitions that turn out to be led by this node, among the ones whose slots this worker
    /// had after `splits` splits. The node's other workers do their share by the same count, so each slot is covered once.
    #[cold]
    pub(super) fn execute_on_children(
        &mut self,
        origin: Origin,
        splits: u8,
        command: Command,
        protocol: Protocol,
        body: &[u8],
        now: Now,
    ) {
        // The client's earlier commands may still wait for the parents.
        self.release_deferred(now);
        let Some(children) = self.placed_children(splits) else {
            return self.cx.ports.reply_bytes(origin, SPLITTING);
        };
        let random = self.commands.random.next();
        let join = || Join::everywhere(command, random, true);
        let empty = Gather::empty(join(), protocol);
        if children.is_empty() {
            return self.cx.ports.reply_bytes(origin, &empty);
        }
        let gather = self.cx.ports.gather(Gather::new(join(), protocol, children.len()), origin);
        let access = if command.spec().is_write { Access::Write } else { Access::Read };
        for child in children {
            let part = self.cx.ports.part_if_led(gather, empty.clone());
            self.execute(part, GroupId::of(child), access, true, body, now);
        }
    }

    fn placed_children(&self, splits: u8) -> Option<Vec<PartitionId>> {
        let map = self.cx.view.map()?;
        let old = map.partitions_after(splits)?;
        let is_own = |parent: &PartitionId| {
            worker_of(GroupId::of(*parent), self.cx.shared.workers) == self.cx.options.worker
        };
        let is_placed = |child: &PartitionId| {
            map.group(GroupId::of(*child))
                .is_some_and(|group| group.replica_on(&self.cx.options.node).is_some())
        };
        let children = old.iter().filter(is_own).flat_map(|parent| children_of(parent, old, map.partitions));
        Some(children.filter(is_placed).collect())
    }
}

impl Commands {
    /// Whether a seal would disturb no client of this worker's port.
    pub(crate) fn are_ports_quiet(&self, hubs: &Hubs, attempt: u64) -> bool {
        self.split_pause.attempt == attempt && hubs.is_quiet()
    }

    /// Whether [`Core::serve_ports_in_split`] has something to do.
    #[inline]
    pub(super) fn has_split_work_on_ports(&self, cx: &Context, replicas: &Replicas) -> bool {
        cx.clients.is_paused_for_split() && !self.needs_pause(cx, replicas)
            || !cx.ports.deferred.is_empty()
                && cx.ports.deferred.destinations().any(|to| can_release(cx, replicas, to))
    }

    #[inline]
    fn needs_pause(&self, cx: &Context, replicas: &Replicas) -> bool {
        replicas.are_children_starting()
            || cx.ports.now_us < self.split_pause.until_us && open_attempt_number(cx).is_some()
    }
}

#[inline]
fn open_attempt_number(cx: &Context) -> Option<u64> {
    Some(cx.ports.map.as_ref()?.split_attempt()?.number)
}

/// Whether a command for one of this worker's groups must be [deferred](defer).
#[inline]
pub(super) fn must_defer(
    cx: &Context,
    replicas: &Replicas,
    to: Destination,
    access: Access,
    is_after_queued: bool,
) -> bool {
    is_in_split(cx, replicas, to.group)
            || awaits_leader(cx, to.group, access)
            // A read that needs no leader waits only for the commands of its own client.
            || cx.ports.deferred.has(to) && (access != Access::ReadReplica || is_after_queued)
}

#[cold]
pub(super) fn defer(cx: &mut Context, to: Destination, command: DeferredCommand) {
    match cx.ports.deferred.is_full() {
        true => cx.ports.reply(command.origin, Status::Busy),
        false => cx.ports.deferred.push(to, command),
    }
}

/// Whether a split keeps this worker from executing or redirecting the commands of a group.
#[inline]
fn is_in_split(cx: &Context, replicas: &Replicas, id: GroupId) -> bool {
    match cx.groups.get(id.0) {
        Some(group) => group.is_sealed() || replicas.are_children_starting() && group.leader().is_none(),
        None => {
            (replicas.are_children_starting() || replicas.awaits_child(cx, id)) && !is_led_elsewhere(cx, id)
        }
    }
}

fn is_led_elsewhere(cx: &Context, id: GroupId) -> bool {
    let leader = id.partition().and_then(|partition| cx.view.leader_of(partition));
    leader.is_some_and(|leader| *leader != cx.options.node)
}

fn can_release(cx: &Context, replicas: &Replicas, to: Destination) -> bool {
    to.splits < cx.splits
        || to.splits == cx.splits
            && !is_in_split(cx, replicas, to.group)
            && !awaits_leader(cx, to.group, Access::Write)
}
