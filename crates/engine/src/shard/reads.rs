//! Reads that bypass the log. A leader serves them under its lease, or else by ReadIndex (Ongaro's thesis, 6.4), with
//! one round shared by all waiting reads.
//!
//! A read is first executed into the worker's [`ExecutedReads`], and answered later by [`Group::finish_read`]. A lease
//! read is answered only if the lease still holds *after* the execution, since the thread may have been suspended in
//! between. A read whose round was confirmed needs no clock check.
//!
//! Follower reads, for clients that sent READONLY, work the same way. A follower's round is a request to the leader,
//! which treats it as a read and returns its applied index. The round is *settled* once the follower has applied that
//! index: it then has every write that was acknowledged before the round was issued.
//!
//! Instead of a lease, a follower has an *age*: the time, on its own clock, since its last settled round was issued.
//! While the age is below [`Group::set_read_age_max`] it answers at once. Otherwise a read waits for a round issued
//! after its arrival.

mod executed;
mod follower;
mod many;
mod order;
mod rounds;
mod waits;

pub(super) use executed::BYTES_PER_STEP;
pub use executed::{ExecutedRead, ExecutedReads};
pub(crate) use many::PartRead;

use super::backup::{Probe, is_backup_request};
use super::long::LongRead;
use super::machine::distributed::{QueuedRead, ReadTurn, SLOT_STUCK, slot_barrier};
use super::machine::{PartitionMachine, ReadOutcome};
use super::scripts::ScriptMonitor;
use super::{Access, Context, Group, Machine, Origin, Ports, Submission};
use crate::clock::Now;
use order::{Connection, WaitingConnections, delays_later_reads};
use ringfort_ordered::OrderedSet;
use ringfort_resp::Command;
use ringfort_store::Task;
use ringfort_wire::GroupId;
use ringfort_wire::entry::OpKind;
use ringfort_wire::request::NEEDS_LOG;
use ringfort_wire::request::Status;
use rounds::Round;
use std::collections::VecDeque;
use std::rc::Rc;

/// Most reads that may wait for a lease, a round or a write. Further reads are answered `Busy`.
pub(crate) const READS_MAX: usize = 16384;
/// Most bytes that the commands of waiting reads may occupy. Further reads are answered `Busy`.
const READS_BYTES_MAX: usize = 16 << 20;
/// Time after which a waiting read is answered `Busy`. Time in which the replica makes progress towards the read does
/// not count, and no other wait is this long in a healthy group.
const READ_WAIT_US: u64 = 10_000_000;
/// Time after which a follower redirects a waiting read to the leader, because no round was answered or it lags too
/// far.
const FOLLOWER_WAIT_US: u64 = 1_000_000;
/// The reads of one group.
#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: VecDeque<WaitingRead>,
    waiting_bytes: usize,
    connections: WaitingConnections,
    /// Number of reads at the front of `waiting` that were executed in this turn and must be executed again.
    requeued: usize,
    last_round: u64,
    /// Rounds that are unconfirmed, or whose index is not yet applied. Oldest first.
    rounds: VecDeque<Round>,
    /// Number and issue time (µs) of the last settled round: confirmed, with its index applied. On a leader it belongs
    /// to the current term. `(0, 0)` if there is none.
    confirmed: (u64, u64),
    /// Whether a read has arrived since the last round was issued.
    is_used: bool,
    /// The time up to which a leader renews its lease although no read has arrived.
    renews_until_us: u64,
    has_unfinished: bool,
    /// Replica id and round number of the ReadIndex requests that followers sent since the last turn.
    follower_requests: Vec<(u64, u64)>,
    /// Age below which a follower answers at once.
    age_max_us: u64,
    /// Whether a read has timed out on this follower. Until a round settles, further reads are redirected at once.
    is_behind: bool,
}

/// A borrowed view of a read, for executing it.
#[derive(Debug, Clone, Copy)]
struct ReadCommand<'a> {
    origin: Origin,
    session: u64,
    seq: u64,
    body: &'a [u8],
    since_us: u64,
    /// The batch that must be applied first. It holds a write of the same client, or the deletion of an expired key.
    after_batch: u64,
    /// The time at which the read found expired data. It is retried at that time, or at log time if that is later. With
    /// the current time, a hash whose fields expire one after another could starve it.
    time_ms: Option<u64>,
    /// Whether a follower may answer it.
    may_follow: bool,
    /// What it waits for in the queues of its slots, if it has met one.
    queued: Option<&'a QueuedRead>,
}

#[derive(Debug)]
struct WaitingRead {
    origin: Origin,
    session: u64,
    seq: u64,
    body: Vec<u8>,
    since_us: u64,
    /// The time from which [`READ_WAIT_US`] counts.
    stalled_since_us: u64,
    after_batch: u64,
    time_ms: Option<u64>,
    may_follow: bool,
    queued: Option<Box<QueuedRead>>,
    /// The read may run once this ReadIndex round, or a later one, has settled. 0 if none has been issued for it yet.
    round: u64,
    /// Size of the reply, if an earlier attempt found no room for it; otherwise 0.
    reply_bytes: usize,
    /// Whether the read turned out to be long, and waits for a permit.
    is_long: bool,
    /// Whether it has come back from being parked.
    is_unparked: bool,
}

/// How a read comes to its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// From a client; only the leader may answer it.
    ForLeader,
    /// From a client that accepts a follower's answer.
    ForReplica,
    /// Resubmitted after being parked. It is older than all waiting reads of its connection.
    Unparked,
}

/// The outcome of an attempt to execute a read.
enum Attempt {
    /// The read was executed and awaits [`Group::finish_read`], or it was parked with [`Ports::park`].
    Done,
    /// Retry once this batch is applied. 0 means that the read waits for something other than a batch.
    After(u64),
    /// The read found expired data. Holds the batch that deletes it, and the time (ms) at which to retry the read.
    Expired(u64, u64),
    /// Retry once there is room for a reply of this many bytes.
    NoRoom(usize),
    /// Retry once another long read has finished.
    NoPermit,
    /// Retry once the transactions and writes that are ahead in the queues of the read's slots have ended.
    Queued(Box<QueuedRead>),
}

impl Reads {
    /// Counts the lease or age as in use, so that it is renewed.
    #[inline]
    pub(super) fn mark_used(&mut self) {
        self.is_used = true;
    }

    /// Whether reads of this turn wait for [`Group::finish_read`].
    #[inline]
    pub(super) fn has_unfinished(&self) -> bool {
        self.has_unfinished
    }

    /// How many reads wait.
    pub(super) fn waiting_len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether reads wait.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The recipients of the reads that have met the queue of a slot.
    pub(super) fn waiting_for_slots(&self) -> impl Iterator<Item = Origin> {
        self.waiting.iter().filter(|read| read.queued.is_some()).map(|read| read.origin)
    }

    /// The recipients of all waiting reads.
    pub(super) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.waiting.iter().map(|read| read.origin)
    }

    /// Whether reads wait that only a leader may answer.
    pub(super) fn awaits_leader(&self) -> bool {
        self.waiting.iter().any(|r| !r.may_follow)
    }

    /// Removes all reads that only a leader may answer, and returns their origins.
    pub(super) fn take_leaders(&mut self) -> impl Iterator<Item = Origin> + use<> {
        let (others, leaders) = std::mem::take(&mut self.waiting).into_iter().partition(|r| r.may_follow);
        self.waiting = others;
        let leaders: VecDeque<WaitingRead> = leaders;
        self.waiting_bytes -= leaders.iter().map(|r| r.body.len()).sum::<usize>();
        leaders.into_iter().map(|r| r.origin)
    }

    /// Refuses all waiting reads, because `group` is sealed.
    pub(super) fn refuse_sealed(&mut self, group: GroupId, ports: &mut impl Ports) {
        (self.waiting_bytes, self.requeued) = (0, 0);
        self.connections.clear();
        for WaitingRead { origin, body, may_follow, .. } in std::mem::take(&mut self.waiting) {
            match origin {
                // A follower asks again by itself.
                Origin::Follower { .. } => {}
                // A probe is meant for this group, and for none of its children.
                _ if is_backup_request(&body) => ports.reply(origin, Status::Busy),
                _ if may_follow => ports.refuse_sealed(group, origin, Access::ReadReplica, &body),
                _ => ports.refuse_sealed(group, origin, Access::Read, &body),
            }
        }
    }

    /// The origins of all waiting reads.
    pub(super) fn into_origins(self) -> impl Iterator<Item = Origin> {
        self.waiting.into_iter().map(|read| read.origin)
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.waiting.len() < READS_MAX && self.waiting_bytes + bytes <= READS_BYTES_MAX
    }

    /// Inserts a read into the waiting queue at `position`, or at the end if that is out of range.
    fn keep(
        &mut self,
        position: usize,
        read: ReadCommand<'_>,
        is_long: bool,
        queued: Option<Box<QueuedRead>>,
    ) {
        self.waiting_bytes += read.body.len();
        self.connections.add(read.origin, true);
        self.waiting.insert(
            position.min(self.waiting.len()),
            WaitingRead {
                origin: read.origin,
                session: read.session,
                seq: read.seq,
                body: read.body.to_vec(),
                since_us: read.since_us,
                stalled_since_us: read.since_us,
                after_batch: read.after_batch,
                time_ms: read.time_ms,
                may_follow: read.may_follow,
                queued,
                round: 0,
                reply_bytes: 0,
                is_unparked: false,
                is_long,
            },
        );
    }

    /// Whether a read may be executed at once: the leader's lease holds, or the follower is fresh enough.
    #[inline]
    pub(super) fn is_covered(&self, cx: &mut Context, now_us: u64) -> bool {
        if cx.raft.is_leader() {
            // Followers may already have applied and served every committed entry while the leader waits for its own
            // disk. Reading before it has caught up would go back in time.
            cx.is_lease_usable()
                && cx.raft.applied_index() == cx.raft.commit_index()
                && cx.lease.covers(cx.raft.term(), now_us)
        } else {
            self.is_younger(self.age_max_us, now_us)
        }
    }

    /// Executes a read, if what it waits for is applied and there is room for its reply.
    fn execute_read(
        &mut self,
        cx: &mut Context,
        read: ReadCommand<'_>,
        is_confirmed: bool,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) -> Attempt {
        // A partly applied entry must not be visible, and a client must see its own earlier writes.
        if cx.long.is_busy() || !cx.writes.is_batch_done(read.after_batch) {
            return Attempt::After(read.after_batch);
        }
        if cx.lags_in_level() {
            cx.follow_level();
            return Attempt::After(read.after_batch);
        }
        let Machine::Partition(machine) = &cx.machine else { return Attempt::After(u64::MAX) };
        // The children may have newer data. `serve_reads` refuses the read, behind the writes that came before it.
        if machine.seal().is_some() {
            return Attempt::After(read.after_batch);
        }
        // This comes before the read can be parked. An earlier read of its connection may wait for the same write, and a
        // parked read would pass that one.
        let is_followers = !cx.raft.is_leader();
        if !is_followers && !machine.is_applied(read.session, read.seq) {
            return Attempt::After(read.after_batch);
        }
        let room = ports.room(read.origin);
        if room < usize::MAX {
            // Check the size first, to avoid copying megabytes that would be thrown away.
            let value_bytes = machine.value_bytes(read.body);
            if room < value_bytes {
                return park(cx, read, value_bytes, ports, executed);
            }
        }
        let (now_ms, lookups) = (cx.time_ms(now), cx.lookups());
        // The time may have returned since the read's first attempt, or since the grant of a hold.
        let mut read_ms = read.time_ms.map_or(now_ms, |ms| ms.clamp(machine.log_time_ms(), now_ms));
        let mut is_ahead_of_hold = false;
        // The client's writes are applied by now, so the read's place in the queues is behind them.
        if cx.slot_waits_of(read.body).has_queue {
            let mut noted = None;
            let queued = read.queued.unwrap_or_else(|| noted.insert(machine.queue_read(read.body)));
            let after = (read.seq != 0 || read.after_batch != 0).then_some((read.session, read.seq));
            let turn = match is_followers {
                true if machine.is_behind_batch(queued) => ReadTurn::Wait,
                true => ReadTurn::Now,
                false => machine.read_turn(queued, after, now_ms),
            };
            match turn {
                ReadTurn::Now => {}
                ReadTurn::At(_) | ReadTurn::Wait | ReadTurn::Overtaken(_)
                    if queued.prefers_log && matches!(read.origin, Origin::Link { .. }) =>
                {
                    answer_read(cx, read.origin, Status::Done(NEEDS_LOG), ports);
                    return Attempt::Done;
                }
                ReadTurn::At(granted_ms) => {
                    read_ms = granted_ms.min(now_ms);
                    is_ahead_of_hold = true;
                }
                ReadTurn::Wait => {
                    return noted
                        .map_or(Attempt::After(read.after_batch), |noted| Attempt::Queued(Box::new(noted)));
                }
                ReadTurn::Overtaken(slot) => {
                    cx.push_own(OpKind::Command, &slot_barrier(slot));
                    return Attempt::After(cx.writes.queue.last_batch());
                }
                ReadTurn::Stuck => {
                    answer_read(cx, read.origin, Status::Refused(SLOT_STUCK), ports);
                    return Attempt::Done;
                }
            }
        }
        let scratch = &mut executed.bytes;
        let start = scratch.len();
        let (outcome, task) = match read.origin {
            // A follower's ReadIndex request. Send it the commit index too, or it could not apply that far before the
            // next entry or heartbeat.
            Origin::Follower { replica, .. } => {
                cx.raft.send_commit(replica);
                scratch.extend_from_slice(&cx.raft.applied_index().to_le_bytes());
                (ReadOutcome::Done, None)
            }
            // Other partitions may have run a batch whose `Order` is not applied here yet.
            _ if is_backup_request(read.body) && !cx.writes.is_batch_done(cx.writes.foreseen_batch) => {
                return Attempt::After(cx.writes.foreseen_batch);
            }
            _ if is_backup_request(read.body) => {
                Probe::write(machine, cx.incarnation, cx.raft.applied_index(), scratch);
                (ReadOutcome::Done, None)
            }
            _ if !is_followers
                && let Some(outcome) = machine.prepare_watch(read_ms, read.time_ms.is_some(), read.body) =>
            {
                (outcome, None)
            }
            // The write must get its refusal, even if it would change nothing.
            _ if cx.writes.are_refused()
                && read.body.starts_with(&(Command::Unchanged as u16).to_le_bytes()) =>
            {
                machine.put_version(read.body, read_ms, is_ahead_of_hold, scratch);
                scratch.extend_from_slice(NEEDS_LOG);
                (ReadOutcome::Done, None)
            }
            _ => {
                machine.put_version(read.body, read_ms, is_ahead_of_hold, scratch);
                machine.read_beside_holds(read_ms, is_followers, cx.limits.turn_steps, read.body, scratch)
            }
        };
        executed.steps += machine.store().take_spent();
        // A task cannot wait for an entry later, and may meet any key.
        let must_log_time = cx.has_hidden_unlogged_expiry(read_ms)
            || task.as_ref().is_some_and(Task::needs_keyspace)
                && read_ms > machine.log_time_ms()
                && machine.store().is_anything_due(read_ms);
        let value = match outcome {
            ReadOutcome::Done | ReadOutcome::Large(_) if must_log_time => {
                executed.bytes.truncate(start);
                cx.restore_lookups(lookups);
                // A follower waits for the entry with which its leader deletes the key.
                if !is_followers && cx.writes.queue.is_empty() {
                    cx.writes.queue.start_batch();
                }
                return Attempt::Expired(cx.writes.queue.last_batch(), read_ms);
            }
            ReadOutcome::AwaitsWrite => return Attempt::After(read.after_batch),
            ReadOutcome::Expired(keys) => {
                // Expiry goes through the log, so that no replica can show the key again later. The retry counts its
                // own hits and misses.
                executed.bytes.truncate(start);
                cx.restore_lookups(lookups);
                cx.queue_deletions(keys);
                return Attempt::Expired(cx.writes.queue.last_batch(), read_ms);
            }
            ReadOutcome::Untracked => {
                cx.push_own(OpKind::Track, &PartitionMachine::track_body(read.body));
                return Attempt::After(cx.writes.queue.last_batch());
            }
            ReadOutcome::Done | ReadOutcome::Refused => None,
            ReadOutcome::Large(value) => Some(value),
        };
        // A read that exceeded its step budget continues in later turns, if it gets a permit.
        let is_long = task.is_some();
        if let Some(task) = task {
            let version = executed.bytes.split_off(start);
            if !has_long_read_permit(cx, read.origin, ports, executed) {
                cx.restore_lookups(lookups);
                return Attempt::NoPermit;
            }
            let _permit = Rc::clone(executed.long_read_permits.get_or_insert_default());
            cx.long.read = Some(LongRead {
                origin: read.origin,
                task,
                version,
                is_allowed: false,
                ticks: 0,
                since_us: read.since_us,
                started_us: now.boot_us,
                _permit,
            });
        }
        let scratch = &mut executed.bytes;
        let reply = (start, scratch.len());
        let value_bytes = value.as_ref().map_or(0, |value| value.as_ref().len() + b"\r\n".len());
        let reply_bytes = reply.1 - reply.0 + value_bytes;
        // The reply does not fit. Discard it, and execute the read again when there is room.
        if room < reply_bytes && !is_long {
            scratch.truncate(start);
            cx.restore_lookups(lookups);
            return park(cx, read, reply_bytes, ports, executed);
        }
        ports.reserve(read.origin, reply_bytes);
        if is_long || value.is_some() || cx.limits.large_reply_bytes < reply_bytes {
            ports.delay_later_reads(cx.id, read.origin);
        }
        // Keep the command too: `finish_read` requeues it if the lease has run out by then.
        scratch.extend_from_slice(read.body);
        let command = (reply.1, scratch.len());
        (self.has_unfinished, self.requeued) = (true, 0);
        executed.reads.push(ExecutedRead {
            group: cx.id,
            origin: read.origin,
            session: read.session,
            seq: read.seq,
            since_us: read.since_us,
            is_confirmed,
            may_follow: read.may_follow,
            is_followers,
            is_long,
            command,
            reply,
            value,
        });
        Attempt::Done
    }

    fn serve_waiting(
        &mut self,
        cx: &mut Context,
        scripts: &ScriptMonitor,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        let is_covered = self.is_covered(cx, now.boot_us);
        let is_leader = cx.raft.is_leader();
        let confirmed = self.confirmed.0;
        // Rotate through the queue once. Reads that keep waiting are re-registered in order, so each read is held back
        // only by earlier ones.
        self.connections.clear();
        // Connections for which a read that had waited for output space finished in this pass.
        let mut draining = OrderedSet::new();
        let mut is_slot_awaited = false;
        for _ in 0..self.waiting.len() {
            let Some(mut read) = self.waiting.pop_front() else { break };
            let is_confirmed = read.round != 0 && read.round <= confirmed;
            let mut is_over = false;
            // Execute the read if order, output space and lease or round all allow it.
            let is_held = self.is_held_by_earlier_read(cx, read.origin, ports);
            let mut has_room =
                !is_held && (read.reply_bytes == 0 || read.reply_bytes <= ports.room(read.origin));
            has_room &= !read.is_long || has_long_read_permit(cx, read.origin, ports, executed);
            if has_room && (is_covered || is_confirmed) && executed.has_room() {
                match self.execute_read(cx, read.command(), is_confirmed, now, ports, executed) {
                    Attempt::Done => is_over = true,
                    Attempt::After(batch) => read.after_batch = batch,
                    Attempt::Expired(batch, ms) => (read.after_batch, read.time_ms) = (batch, Some(ms)),
                    Attempt::NoRoom(bytes) => (has_room, read.reply_bytes) = (false, bytes),
                    Attempt::NoPermit => (has_room, read.is_long) = (false, true),
                    Attempt::Queued(noted) => read.queued = Some(noted),
                }
            }
            // A follower that cannot catch up in time redirects the client to the leader.
            let waited_us = now.boot_us.saturating_sub(read.since_us);
            if !is_over && has_room && !is_leader && waited_us > FOLLOWER_WAIT_US {
                self.is_behind = true;
                answer_not_leader(cx, read.origin, ports);
                is_over = true;
            }
            // While a script is over its time limit, fail the read instead of letting it wait.
            if !is_over && let Some(busy) = scripts.busy_error(cx) {
                // A slow follower may still be in a script that its leader has long finished.
                let status =
                    if is_leader { Status::Refused(busy) } else { Status::NotLeader(cx.leader_hint()) };
                answer_read(cx, read.origin, status, ports);
                is_over = true;
            }
            if is_over && read.reply_bytes != 0 {
                draining.extend(Connection::of(read.origin));
            }
            // Restart the timeout while the read's wait is making progress. A proxy always drains its replies as fast
            // as it can; a direct client gets more time only while it is seen to drain them.
            let is_taking_replies = matches!(read.origin, Origin::Link { .. })
                || Connection::of(read.origin).is_some_and(|connection| draining.contains(&connection));
            let waits_for_work = cx.long.has_work() || read.is_long && !executed.has_long_read_permit();
            // A hold ends or gets stuck, so a read that waits for one, or behind such a read, needs no timeout.
            is_slot_awaited |= read.queued.is_some();
            let waits_for_slot = read.queued.is_some() || is_held && is_slot_awaited;
            if is_leader && (waits_for_work || waits_for_slot) || !has_room && is_taking_replies {
                read.stalled_since_us = now.boot_us;
            }
            if !is_over && now.boot_us.saturating_sub(read.stalled_since_us) > READ_WAIT_US {
                answer_read(cx, read.origin, Status::Busy, ports);
                is_over = true;
            }
            if is_over {
                self.waiting_bytes -= read.body.len();
            } else {
                self.connections.add(read.origin, delays_later_reads(cx, &read));
                self.waiting.push_back(read);
            }
        }
    }
}

impl WaitingRead {
    fn command(&self) -> ReadCommand<'_> {
        ReadCommand {
            origin: self.origin,
            session: self.session,
            seq: self.seq,
            body: &self.body,
            since_us: self.since_us,
            after_batch: self.after_batch,
            time_ms: self.time_ms,
            may_follow: self.may_follow,
            queued: self.queued.as_deref(),
        }
    }
}

impl Group {
    /// Executes a read that only the leader may answer, or queues it until it can be executed.
    pub(crate) fn read(
        &mut self,
        s: Submission<'_>,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        self.take_read(s, Arrival::ForLeader, now, ports, executed);
    }

    /// Like [`Group::read`], but a follower may answer too.
    #[cfg(test)]
    pub(crate) fn read_as_replica(
        &mut self,
        s: Submission<'_>,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        self.take_read(s, Arrival::ForReplica, now, ports, executed);
    }

    /// Sets the staleness, in µs, up to which a follower answers reads at once. With 0, every read waits for a round
    /// issued after its arrival.
    pub(crate) fn set_read_age_max(&mut self, us: u64) {
        self.reads.age_max_us = us;
    }

    /// Executes a read, or queues it until it can be executed.
    pub(crate) fn take_read(
        &mut self,
        s: Submission<'_>,
        arrival: Arrival,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        let (is_leader, may_follow) = (self.cx.raft.is_leader(), arrival == Arrival::ForReplica);
        if !is_leader && !may_follow {
            answer_not_leader(&self.cx, s.origin, ports);
            return;
        }
        if self.answer_script_control(&s, ports) {
            return;
        }
        self.reads.is_used = true;
        let is_covered = self.reads.is_covered(&mut self.cx, now.boot_us);
        // A follower that has seen no leader since it started has nobody to ask for a read index.
        let is_new = self.leadership.known_leader() == 0 && self.cx.raft.leader().is_none();
        // Redirect at once if waiting for a round would probably time out.
        if !is_leader
            && ((self.reads.is_behind || is_new || self.is_replaying()) && !is_covered
                || !self.cx.knows_time())
        {
            answer_not_leader(&self.cx, s.origin, ports);
            return;
        }
        let accepted_batch = || self.cx.accepted_batch_for(s.body).unwrap_or(0);
        let mut read = ReadCommand {
            origin: s.origin,
            session: s.session,
            seq: s.seq,
            body: s.body,
            since_us: now.boot_us,
            after_batch: if s.is_after_queued { self.cx.writes.queue.last_batch() } else { accepted_batch() },
            time_ms: None,
            may_follow,
            queued: None,
        };
        let (mut is_long, mut queued) = (false, None);
        // Reads of one connection run in order, or a later one could see an older state than an earlier one.
        let is_next =
            arrival == Arrival::Unparked || !self.reads.follows_earlier_read(&self.cx, s.origin, ports);
        if is_next && is_covered && executed.has_room() {
            match self.reads.execute_read(&mut self.cx, read, false, now, ports, executed) {
                Attempt::Done => return,
                Attempt::After(batch) => read.after_batch = batch,
                Attempt::Expired(batch, ms) => (read.after_batch, read.time_ms) = (batch, Some(ms)),
                Attempt::NoRoom(_) => {}
                Attempt::NoPermit => is_long = true,
                Attempt::Queued(noted) => queued = Some(noted),
            }
        }
        if !self.reads.has_room(s.body.len()) {
            answer_read(&self.cx, s.origin, Status::Busy, ports);
        } else if arrival == Arrival::Unparked {
            // The read goes to the front, since it is the oldest of its connection. But it stays behind those that were
            // unparked before it, or they might find no room again and again.
            let position = self.reads.waiting.iter().take_while(|other| other.is_unparked).count();
            self.reads.keep(position, read, is_long, queued);
            self.reads.waiting[position].is_unparked = true;
        } else {
            self.reads.keep(usize::MAX, read, is_long, queued);
        }
    }

    /// Arrival time (µs) of the first long read that waits for a permit, if any.
    pub(crate) fn long_read_waits_since(&self) -> Option<u64> {
        self.reads.waiting.iter().find(|read| read.is_long).map(|read| read.since_us)
    }

    /// Executes the waiting reads that can run now, and issues a round for the others.
    pub(crate) fn serve_reads(&mut self, now: Now, ports: &mut impl Ports, executed: &mut ExecutedReads) {
        self.check_role(ports);
        let Reads { waiting, rounds, follower_requests, is_used, .. } = &self.reads;
        if !is_used && waiting.is_empty() && rounds.is_empty() && follower_requests.is_empty() {
            return;
        }
        // A follower's request is served as a read, so that a deposed leader cannot return a stale index.
        for (replica, round) in std::mem::take(&mut self.reads.follower_requests) {
            let origin = Origin::Follower { replica, round };
            let ask = Submission::without_session(origin, &[]);
            self.read(ask, now, ports, executed);
        }
        self.refuse_if_sealed(ports);
        if self.cx.raft.is_leader() || !self.divergence.has_uncompared_entries(&self.cx) {
            self.reads.settle(self.cx.raft.applied_index());
        }
        self.reads.serve_waiting(&mut self.cx, &self.scripts, now, ports, executed);
        if self.cx.raft.is_leader() {
            self.reads.start_quorum_round(&mut self.cx, now);
        } else {
            self.reads.start_follower_round(&mut self.cx, now, ports);
        }
    }

    /// Whether [`Group::serve_reads`] has work: reads or followers are waiting, or the lease or age needs renewal.
    pub(crate) fn has_reads_to_serve(&self, now: Now) -> bool {
        self.reads.is_waiting()
            || !self.reads.follower_requests.is_empty()
            || self.reads.must_renew(&self.cx, now)
    }

    /// Whether reads wait.
    pub(crate) fn has_waiting_reads(&self) -> bool {
        self.reads.is_waiting()
    }

    /// Answers an executed read if its round was confirmed, or if the lease or age still covers `now`. Otherwise
    /// requeues or redirects it.
    ///
    /// `now` must have been read after the execution, and `bytes` is the buffer from [`ExecutedReads::drain`]. Returns
    /// the follower's age in µs if the read was answered on the strength of that age.
    pub(crate) fn finish_read(
        &mut self,
        read: ExecutedRead,
        bytes: &[u8],
        now: Now,
        ports: &mut impl Ports,
    ) -> Option<u64> {
        self.reads.has_unfinished = false;
        let is_leader = self.cx.raft.is_leader();
        let is_covered = match read.is_followers {
            true => self.reads.is_younger(self.reads.age_max_us, now.boot_us),
            false => is_leader && self.cx.lease.covers(self.cx.raft.term(), now.boot_us),
        };
        // A long read continues only if it passes the check below, and has not been aborted in the meantime.
        let long = self.cx.long.read.take_if(|long| read.is_long && long.origin == read.origin);
        // A read must not be answered before an earlier one of its connection is executed again.
        let follows_requeued = || {
            let (own, mut requeued) =
                (Connection::of(read.origin), self.reads.waiting.iter().take(self.reads.requeued));
            own.is_some() && requeued.any(|earlier| Connection::of(earlier.origin) == own)
        };
        if !is_covered && !read.is_confirmed || read.is_long && long.is_none() || follows_requeued() {
            // Discard the reply: another leader may have accepted writes before it was computed, or it would overtake
            // an earlier read.
            if is_leader || read.may_follow {
                let again = ReadCommand {
                    origin: read.origin,
                    session: read.session,
                    seq: read.seq,
                    body: &bytes[read.command.0..read.command.1],
                    since_us: read.since_us,
                    after_batch: 0,
                    time_ms: None,
                    may_follow: read.may_follow,
                    queued: None,
                };
                // A delayed read holds up all others of its connection, so it and the earlier one would wait for each other.
                if follows_requeued() {
                    ports.cancel_delay(read.origin);
                }
                // Insert it ahead of the reads that were never executed, which arrived later.
                self.reads.keep(self.reads.requeued, again, read.is_long, None);
                self.reads.requeued += 1;
            } else {
                answer_not_leader(&self.cx, read.origin, ports);
            }
            return None;
        }
        // The read is valid. Update the statistics, then reply, or let a long read continue.
        let mut age_us = None;
        if read.is_followers {
            self.cx.counters.follower_reads += 1;
            if !read.is_confirmed {
                let age = now.boot_us.saturating_sub(self.reads.confirmed.1);
                self.cx.counters.follower_age_us_max = self.cx.counters.follower_age_us_max.max(age);
                age_us = Some(age);
            }
        } else if !matches!(read.origin, Origin::Follower { .. }) {
            let by = match read.is_confirmed {
                true => &mut self.cx.counters.round_reads,
                false => &mut self.cx.counters.lease_reads,
            };
            *by += 1;
        }
        if read.since_us < self.cx.times.turn_us && !read.is_long {
            self.cx.times.answer_read(read.since_us, self.cx.times.turn_us);
        }
        let reply = &bytes[read.reply.0..read.reply.1];
        match (long, read.value) {
            (Some(long), _) => self.cx.long.read = Some(LongRead { is_allowed: true, ..long }),
            (None, Some(value)) => ports.reply_large(read.origin, reply, value),
            (None, None) => answer_read(&self.cx, read.origin, Status::Done(reply), ports),
        }
        age_us
    }

    /// Marks the lease as used, as a read does. Returns the lowest number that a future ReadIndex round can have.
    pub(crate) fn await_round(&mut self) -> u64 {
        self.reads.is_used = true;
        self.next_round()
    }

    /// The last round that proves this replica's leadership. Under the lease it is `u64::MAX`, which covers every round
    /// awaited before `now`.
    pub(crate) fn proven_round(&self, now: Now) -> u64 {
        if self.covers_reads(now) { u64::MAX } else { self.reads.confirmed.0 }
    }

    #[inline]
    pub(crate) fn follows_earlier_read(&self, origin: Origin, ports: &impl Ports) -> bool {
        self.reads.follows_earlier_read(&self.cx, origin, ports)
    }

    pub(crate) fn take_reads_of_connection(&mut self, origin: Origin) -> Vec<Origin> {
        self.reads.take_of_connection(origin)
    }

    #[inline]
    pub(crate) fn must_renew(&self, now: Now) -> bool {
        self.reads.must_renew(&self.cx, now)
    }

    pub(crate) fn keep_lease(&mut self, now: Now) -> bool {
        self.reads.keep_lease(&mut self.cx, now)
    }

    /// The lowest number that a future round can have.
    pub(crate) fn next_round(&self) -> u64 {
        self.reads.last_round + 1
    }

    /// The number of the last round that was confirmed, and whose index is applied.
    pub(crate) fn settled_round(&self) -> u64 {
        self.reads.confirmed.0
    }

    pub(crate) fn ask_quorum(&mut self, now: Now) {
        self.reads.ask_quorum(&mut self.cx, now)
    }
}

/// Answers a read or a follower's ReadIndex request. A follower gets no error replies: it simply asks again.
fn answer_read(cx: &Context, origin: Origin, status: Status<'_>, ports: &mut impl Ports) {
    let Origin::Follower { replica, round } = origin else { return ports.reply(origin, status) };
    if let Status::Done(index) = status
        && let Ok(index) = index.try_into()
        && let Some(node) = cx.node_of(replica)
    {
        let answer = cx.raft.answer_read_index(replica, round, u64::from_le_bytes(index));
        ports.send(cx.id, cx.incarnation, node, &answer);
    }
}

fn answer_not_leader(cx: &Context, origin: Origin, ports: &mut impl Ports) {
    answer_read(cx, origin, Status::NotLeader(cx.leader_hint()), ports);
}

/// Whether a long read may start. Its reply size is not known in advance, so `origin` must have unlimited room.
fn has_long_read_permit(cx: &Context, origin: Origin, ports: &impl Ports, executed: &ExecutedReads) -> bool {
    cx.long.read.is_none() && executed.has_long_read_permit() && ports.has_room_for_long_read(origin)
}

/// Parks a read whose reply does not fit. The worker resubmits it when there is room for `reply_bytes`.
fn park(
    cx: &Context,
    read: ReadCommand<'_>,
    reply_bytes: usize,
    ports: &mut impl Ports,
    executed: &ExecutedReads,
) -> Attempt {
    // A parked read loses its place in the queues of its slots, and would wait for later holds each time it returns. Only a
    // large reply needs its turn among the parked reads to get room at all.
    if read.queued.is_some() && reply_bytes <= cx.limits.large_reply_bytes {
        return Attempt::NoRoom(reply_bytes);
    }
    let (group, ReadCommand { origin, session, seq, body, since_us, .. }) = (cx.id, read);
    // A parked read returns as the oldest of its connection. An earlier read of this turn may still have to be executed
    // again, so keep this one in the group until the next turn.
    if let own @ Some(Connection::Proxy { .. }) = Connection::of(origin)
        && executed
            .reads
            .iter()
            .any(|earlier| earlier.group == group && Connection::of(earlier.origin) == own)
    {
        return Attempt::After(read.after_batch);
    }
    let submission = Submission { origin, session, seq, acked: 0, is_after_queued: false, body };
    match ports.park(group, submission, reply_bytes, since_us) {
        true => Attempt::Done,
        false => Attempt::NoRoom(reply_bytes),
    }
}
