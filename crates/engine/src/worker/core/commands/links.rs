//! Decodes the requests on proxy links, and submits reads and writes to their groups.

pub(super) mod split;
mod unwanted;

use super::Commands;
use crate::clock::Now;
use crate::shard::functions::may_call;
use crate::shard::machine::OTHER_C_LIBRARY;
use crate::shard::reads::Arrival;
use crate::shard::{Group, Origin, Ports as _, Submission};
use crate::worker::core::rounds::prefetch_group;
use crate::worker::core::storage::may_use_reserve;
use crate::worker::core::{Context, Core, Storage};
use crate::worker::hubs::HubRoute;
use crate::worker::ports::{LINK_BYTES_KEPT, Link};
use crate::worker::replies::{ParkedRead, UNPARKED_PARTS};
use ringfort_resp::Command;
use ringfort_resp::lock::REFUSED_IN_CACHE;
use ringfort_ring::PartitionId;
use ringfort_session::Host as _;
use ringfort_wire::distributed::step_of;
use ringfort_wire::entry::OpKind;
use ringfort_wire::frame::{self, WireError};
use ringfort_wire::hello::Channel;
use ringfort_wire::many::ReadMany;
use ringfort_wire::map::split::with_splits;
use ringfort_wire::request::{CREDIT_REQUESTS, CommandBody, Request, RequestKind, Status};
use ringfort_wire::{FrameKind, GroupId};
use split::{answer_other_count, handle_quiet};
use unwanted::drop_unwanted;

/// The reply to a write while the disk is almost full. MISCONF is Redis's prefix for a server that cannot persist.
pub(crate) const DISK_FULL: &[u8] =
    b"-MISCONF Ringfort refuses writes: the disk of the leader is almost full; free space or add a node\r\n";

/// The reply to a command that needs a higher feature level than the cluster's.
pub(super) const LEVEL_TOO_LOW: &[u8] =
    b"-ERR this command is not supported by the feature level of the cluster\r\n";

impl Core {
    /// Registers the link of a proxy that knows feature levels up to `level`, and returns its id.
    pub fn link_open(&mut self, level: u16) -> u64 {
        let link = self.cx.ports.links.insert(Link::new(level));
        self.reporting.announcements().add_link(link);
        link
    }

    /// Removes a proxy's link. Its requests are still executed, but their replies are dropped.
    pub fn link_close(&mut self, link: u64) {
        self.cx.ports.links.remove(link);
        if let Some(hub_service) = self.hubs.service_mut() {
            hub_service.detach(HubRoute::Link(link));
        }
    }

    /// Handles bytes received on a proxy's link.
    ///
    /// # Errors
    /// The bytes are malformed, or exceed the link's credit. The caller drops the link.
    pub fn link_data(&mut self, link: u64, bytes: &[u8], now: Now) -> Result<(), WireError> {
        self.cx.time.mark_active();
        self.cx.ports.now_us = now.boot_us;
        let Some(state) = self.cx.ports.links.get_mut(link) else { return Ok(()) };
        let mut input = std::mem::take(&mut state.input);
        if input.is_empty() {
            let taken = self.requests(link, bytes, now)?;
            input.extend_from_slice(&bytes[taken..]);
        } else {
            input.extend_from_slice(bytes);
            input.drain(..self.requests(link, &input, now)?);
            if input.is_empty() {
                input.shrink_to(LINK_BYTES_KEPT);
            }
        }
        if let Some(state) = self.cx.ports.links.get_mut(link) {
            state.input = input;
        }
        Ok(())
    }

    /// Handles the complete frames at the start of `input`, and returns their total length.
    fn requests(&mut self, link: u64, input: &[u8], now: Now) -> Result<usize, WireError> {
        let mut start = 0;
        while let Some(frame) = frame::next(&input[start..], Channel::Requests)? {
            match frame.kind {
                FrameKind::Request => self.request(link, &Request::decode(frame.body)?, now)?,
                FrameKind::ReadMany => {
                    self.take_credit(link)?;
                    self.commands.queue_many(&mut self.cx, link, &ReadMany::decode(frame.body)?);
                }
                FrameKind::HubRequest => {
                    self.hubs.take_hub_request(&mut self.cx, HubRoute::Link(link), frame.body)?
                }
                FrameKind::Quiet => handle_quiet(&mut self.cx, link, frame.body)?,
                FrameKind::PartTaken => self.cx.ports.part_taken(link),
                FrameKind::RestUnwanted => {
                    let id =
                        frame.body.try_into().map_err(|_| WireError::Malformed("id of an unwanted reply"))?;
                    drop_unwanted(&mut self.cx, link, u64::from_le_bytes(id));
                }
                _ => {}
            }
            start += frame.consumed;
        }
        Ok(start)
    }

    fn take_credit(&mut self, link: u64) -> Result<(), WireError> {
        let Some(state) = self.cx.ports.links.get_mut(link) else { return Ok(()) };
        state.unanswered += 1;
        if state.unanswered > CREDIT_REQUESTS + state.extra_credit {
            return Err(WireError::Malformed("use of the link's credit"));
        }
        Ok(())
    }

    fn request(&mut self, link: u64, request: &Request<'_>, now: Now) -> Result<(), WireError> {
        self.take_credit(link)?;
        let origin = Origin::Link { link, id: request.id };
        let partitions = self.cx.view.map().map_or(0, |m| m.partitions.get());
        // A number of another count keeps some of its top bits, and so is out of range.
        let partition = PartitionId(request.partition.0 ^ with_splits(0, self.cx.splits));
        if partition.0 >= partitions {
            answer_other_count(&mut self.cx, origin, request);
            return Ok(());
        }
        let id = GroupId::of(partition);
        let submission = Submission {
            origin,
            session: request.session,
            seq: request.seq,
            acked: request.acked,
            is_after_queued: false,
            body: request.command,
        };
        self.cx.clients.stats().asked_by_proxy();
        match request.kind {
            RequestKind::Read if step_of(request.command).is_some() => {
                self.commands.read_step(&mut self.cx, id, submission, now)?
            }
            RequestKind::Read => self.commands.queue_read(&mut self.cx, id, submission, false, now),
            RequestKind::Write => {
                self.commands.admit_write(&mut self.cx, &self.storage, id, OpKind::Command, submission)
            }
            RequestKind::OpenSession => {
                self.commands.open_session(&mut self.cx, &self.storage, id, submission)
            }
            RequestKind::Skip => {
                self.commands.admit_write(&mut self.cx, &self.storage, id, OpKind::Skip, submission)
            }
        }
        Ok(())
    }

    /// The next bytes to send on a link, and whether they belong to a large reply. Report what was sent with
    /// [`Self::link_sent`], after which there may be more. A bulk reply yields one part per
    /// [`Self::link_let_bulk`].
    pub fn link_output(&mut self, link: u64) -> (&[u8], bool) {
        let Some(state) = self.cx.ports.links.get_mut(link) else { return (&[], false) };
        state.replies.output(&self.cx.options.limits)
    }

    /// Allows one part of a bulk reply to be sent.
    pub fn link_let_bulk(&mut self, link: u64) {
        if let Some(state) = self.cx.ports.links.get_mut(link) {
            state.replies.let_bulk();
        }
    }

    /// Whether a part of a bulk reply waits for [`Self::link_let_bulk`].
    pub(crate) fn link_has_bulk(&self, link: u64) -> bool {
        self.cx.ports.links.get(link).is_some_and(|state| state.replies.has_bulk(&self.cx.options.limits))
    }

    /// Drops `count` sent bytes from a link's output, and executes the parked reads for which that made room.
    pub fn link_sent(&mut self, link: u64, count: usize, now: Now) {
        if let Some(state) = self.cx.ports.links.get_mut(link) {
            state.replies.sent(count);
        }
        self.commands.unpark(&mut self.cx, &self.storage, link, now);
    }

    /// Whether a link should be read. False while too many of its replies are unsent.
    pub(crate) fn link_wants_input(&self, link: u64) -> bool {
        let limit = self.cx.options.limits.reply_room_bytes;
        self.cx.ports.links.get(link).is_some_and(|state| state.replies.small_bytes() < limit)
    }

    /// Takes the links that have gained output since the last call.
    pub fn take_touched_links(&mut self, now: Now) -> Vec<u64> {
        let mut touched = std::mem::take(&mut self.cx.ports.touched_links);
        touched.sort_unstable();
        touched.dedup();
        for &link in &touched {
            self.commands.unpark(&mut self.cx, &self.storage, link, now);
        }
        touched
    }
}

impl Commands {
    /// Proposes a new session. The leader puts the session's limit in the entry, so that all replicas apply the same
    /// one.
    pub(crate) fn open_session(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        id: GroupId,
        submission: Submission<'_>,
    ) {
        let bound = u32::try_from(cx.options.limits.reply_room_bytes / 4).unwrap_or(u32::MAX).to_le_bytes();
        self.submit_write(cx, storage, id, OpKind::OpenSession, Submission { body: &bound, ..submission });
    }

    pub(super) fn submit_read(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        mut submission: Submission<'_>,
        arrival: Arrival,
        now: Now,
    ) {
        if may_call(submission.body) {
            let Some(is_queued) = self.provide_functions(cx, id, submission.origin, submission.body) else {
                return;
            };
            // If the functions that it calls are still queued, the read must wait until they are applied.
            submission.is_after_queued |= is_queued;
        }
        let Some(group) = cx.groups.get_mut(id.0) else {
            cx.ports.reply(submission.origin, Status::NotHere(cx.shared.epoch()));
            return;
        };
        if arrival == Arrival::ForReplica {
            group.set_read_age_max(self.read_age_us_max);
        }
        group.take_read(submission, arrival, now, &mut cx.ports, &mut cx.executed);
        if group.has_reads_to_serve(now) || group.has_proposable() {
            cx.run_queue.push(id.0);
        }
    }

    /// Queues a write at its group, or refuses it. The path continues in `Group::write` (`crates/engine/src/shard/writes.rs`).
    pub(crate) fn submit_write(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        id: GroupId,
        kind: OpKind,
        submission: Submission<'_>,
    ) {
        prefetch_group(cx, storage, id.0);
        let level = cx.view.map().map_or(0, |map| map.feature_level);
        // Operations of the meta group are not client commands.
        let is_command = kind == OpKind::Command && id != GroupId::META;
        if is_command
            && may_call(submission.body)
            && !storage.is_disk_full()
            && self.provide_functions(cx, id, submission.origin, submission.body).is_none()
        {
            return;
        }
        // Sessions and skips may use the reserve, because a `Hold` needs them. So may the meta group, to add a node.
        let is_full = storage.is_disk_full()
            && !(storage.has_reserve_for(submission.body.len())
                && (!is_command || may_use_reserve(submission.body)));
        #[cfg(debug_assertions)]
        let is_full = is_full || is_command && crate::failpoint::refuses_step(submission.body);
        let is_refused_lock = is_command
            && submission.body.starts_with(&(Command::LockAcquire as u16).to_le_bytes())
            && cx.view.map().is_some_and(|map| map.empties_lost_partitions());
        // Only the leader refuses a write. Any other replica must redirect it, because the leader may well accept it.
        match cx.groups.get_mut(id.0) {
            Some(group) if group.raft().is_leader() && is_command && level < level_of(submission.body) => {
                cx.ports.reply(submission.origin, Status::Refused(LEVEL_TOO_LOW));
            }
            // Sessions refuse it first, unless their map is older or the client was already waiting.
            Some(group) if group.raft().is_leader() && is_refused_lock => {
                cx.ports.reply(submission.origin, Status::Refused(REFUSED_IN_CACHE.as_bytes()));
            }
            // In the log it would stop every replica that has this node's C library.
            Some(group)
                if group.lacks_c_library()
                    && group.raft().is_leader()
                    && is_command
                    && group
                        .may_need_c_library(submission.body, cx.view.map().map(|map| map.functions())) =>
            {
                cx.ports.reply(submission.origin, Status::Refused(OTHER_C_LIBRARY));
            }
            // A `Release` is small, and comes once for each hold. Refusing it would keep reads waiting too.
            Some(group)
                if group.raft().is_leader()
                    && is_full
                    && step_of(submission.body) != Some(Command::Release) =>
            {
                cx.ports.reply(submission.origin, Status::Refused(DISK_FULL));
            }
            Some(group) => group.write(kind, submission, &mut cx.ports),
            None => cx.ports.reply(submission.origin, Status::NotHere(cx.shared.epoch())),
        }
        cx.run_queue.push(id.0);
    }

    /// Makes sure that a group has the functions that a command calls. Returns whether they are among its queued
    /// writes, or `None` if the command was refused and has been answered.
    #[inline(never)]
    pub(super) fn provide_functions(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        origin: Origin,
        command: &[u8],
    ) -> Option<bool> {
        // The command may come from another worker that already has a newer map.
        cx.view.refresh();
        let (Some(group), Some(map)) = (cx.groups.get_mut(id.0), cx.view.map()) else {
            return Some(false);
        };
        let provided = group.provide_functions(command, map.functions(), &mut self.libraries_allowance);
        provided.map_err(|status| cx.ports.reply(origin, status)).ok()
    }

    /// Executes the parked reads and submits the delayed writes of a link whose replies now have room.
    fn unpark(&mut self, cx: &mut Context, storage: &Storage, link: u64, now: Now) {
        cx.ports.now_us = now.boot_us;
        // A read that has to wait for its group takes no room yet, so room alone would not end this loop. If no read
        // gives a reply, the next tick goes on.
        let small_bytes = cx.options.limits.large_reply_bytes;
        let mut unparked_bytes = 0;
        while unparked_bytes / UNPARKED_PARTS <= small_bytes
            && let most = cx.ports.large_room()
            && let Some(state) = cx.ports.links.get_mut(link)
            && let Some(parked) = state.replies.take_parked(most, &cx.options.limits)
        {
            let ParkedRead { id, group, session, seq, body, reply_bytes } = parked;
            unparked_bytes += reply_bytes.min(small_bytes);
            let origin = Origin::Link { link, id };
            let read = Submission { origin, session, seq, acked: 0, is_after_queued: false, body: &body };
            self.submit_read(cx, group, read, Arrival::Unparked, now);
        }
        if cx.ports.links.get(link).is_some_and(|state| state.replies.admission.has_delayed()) {
            self.admit_delayed_writes(cx, storage, link);
        }
        // Resume the reads that were waiting behind a reply which has now been sent.
        while let Some(group) = cx.ports.links.get_mut(link).and_then(|state| state.replies.take_released()) {
            if cx.groups.get(group.0).is_some_and(Group::has_waiting_reads) {
                cx.run_queue.push(group.0);
            }
        }
    }

    /// Calls [`Self::unpark`] for every link, since the pause after a large reply may have ended.
    pub(crate) fn unpark_all(&mut self, cx: &mut Context, storage: &Storage, now: Now) {
        for link in cx.ports.links.keys() {
            self.admit_delayed_writes(cx, storage, link);
            if cx.ports.links.get(link).is_some_and(|state| state.replies.has_parked()) {
                self.unpark(cx, storage, link, now);
            }
        }
    }
}

/// The feature level that every node needs for a command. `u16::MAX` for a malformed body or an unknown command number,
/// which some replicas might execute and others not.
pub(super) fn level_of(body: &[u8]) -> u16 {
    let Ok(body) = CommandBody::decode(body) else { return u16::MAX };
    Command::from_u16(body.command).map_or(u16::MAX, |command| command.spec().feature_level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::{Protocol, level};

    #[test]
    fn no_level_is_enough_for_a_command_that_is_not_known() {
        let level = |command: u16| {
            let mut body = Vec::new();
            CommandBody::encode(&mut body, command, Protocol::Resp2, [b"k"].iter());
            level_of(&body)
        };
        for spec in ringfort_resp::commands::all() {
            assert_eq!(level(spec.command as u16), spec.feature_level);
            assert!((1..=level::NEWEST).contains(&spec.feature_level), "{}", spec.name);
        }
        assert_eq!((level(9999), level_of(b"x")), (u16::MAX, u16::MAX));
    }
}
