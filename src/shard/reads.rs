//! Reads of the leader: under the lease, else by ReadIndex (Ongaro thesis, 6.4), one round shared by all that wait.
//!
//! A read is executed first, into the worker's [`ExecutedReads`], and answered later, by [`Group::finish_read`]: under the lease
//! only if the clock, read after the execution, is still within it; after a confirmed round without looking at the clock.
//!
//! Reads of a follower, for clients that said READONLY, go the same way. Its rounds are questions to the leader, which
//! answers with its applied index as it answers a read; a round counts once the follower has applied that index. What was
//! acknowledged before a round was issued is then here. A follower has an *age* in place of a lease: it answers at once
//! while its last round was issued, by its own clock, less than [`Group::set_read_age_max`] ago; else a read waits for a
//! round that is issued after it came.

mod many;
mod order;

pub(crate) use many::PartRead;

use super::long::{LONG_READS_MAX, LongRead};
use super::{Group, Machine, Origin, Ports, Submission, machine::ReadOutcome};
use crate::clock::Now;
use order::{Connection, WaitingConnections};
use ringfort_store::LargeValue;
use ringfort_wire::GroupId;
use ringfort_wire::entry::{Op, OpKind};
use ringfort_wire::request::Status;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

/// Most reads that wait for a lease, a round or a write; beyond, a read is answered `Busy`.
pub const READS_MAX: usize = 16384;
/// Most bytes of the commands of waiting reads; beyond, a read is answered `Busy`.
pub const READS_BYTES_MAX: usize = 16 << 20;
/// Bytes of executed reads at which further reads wait for the next turn.
const EXECUTED_BYTES_MAX: usize = 16 << 20;
/// The same in steps of work on collections: some ten milliseconds.
const EXECUTED_STEPS_MAX: usize = 1 << 19;
/// Bytes of a reply that is not kept among them which count as a step.
pub(super) const BYTES_PER_STEP: usize = EXECUTED_BYTES_MAX / EXECUTED_STEPS_MAX;
/// Capacity for the bytes of executed reads that is kept from turn to turn.
const EXECUTED_KEPT_BYTES: usize = 1 << 20;
/// Executed reads for which memory is kept from turn to turn.
const EXECUTED_KEPT: usize = 1024;
/// Time after which a waiting read is answered `Busy`. Time in which the replica works towards it does not count, and nothing
/// else that it waits for takes so long in a healthy group.
const READ_WAIT_US: u64 = 10_000_000;
/// Time after which a read that waits on a follower is sent to the leader: no round came, or its index is far.
const FOLLOWER_WAIT_US: u64 = 1_000_000;
/// Most questions of followers that a leader keeps from one turn to the next; one that is lost is asked again.
const FOLLOWER_REQUESTS_MAX: usize = 64;
/// Time after which another ReadIndex round is sent: the library may have dropped the last one.
const ROUND_RETRY_US: u64 = 100_000;
/// Rounds whose confirmation is still accepted, so that one which takes longer than the retry counts, or whose index is not
/// applied.
const ROUNDS_MAX: usize = 16;

/// The reads of one group.
#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: VecDeque<WaitingRead>,
    waiting_bytes: usize,
    connections: WaitingConnections,
    /// How many of the first waiting reads were executed in this turn, and could not be answered.
    requeued: usize,
    pub(super) last_round: u64,
    /// The rounds that count for nothing yet, oldest first.
    rounds: VecDeque<Round>,
    /// The last round, of this term when this replica leads, that was confirmed and whose index is applied: number, time of
    /// issue; 0 = none.
    pub(super) confirmed: (u64, u64),
    /// Whether a read came since the last round was issued: only then is lease or age renewed.
    pub(super) is_used: bool,
    /// Whether reads of this turn wait for [`Group::finish_read`].
    pub(super) has_unfinished: bool,
    /// What followers asked since the last turn: replica, its round.
    follower_requests: Vec<(u64, u64)>,
    /// Age below which a follower answers at once.
    age_max_us: u64,
    /// Whether reads waited in vain on this follower: until a round counts, others are sent to the leader at once.
    is_behind: bool,
    /// The term of which this replica, as its leader, has applied an entry.
    applied_term: u64,
}

/// A question whether this replica still leads (to a quorum), or how far it must apply (to its leader).
#[derive(Debug)]
struct Round {
    number: u64,
    issued_us: u64,
    /// Set by the answer.
    index: Option<u64>,
}

/// A read as it is executed.
#[derive(Debug, Clone, Copy)]
struct ReadCommand<'a> {
    origin: Origin,
    session: u64,
    seq: u64,
    body: &'a [u8],
    since_us: u64,
    /// It waits until this batch is applied (a write of the same client, the deletion of an expired key).
    after_batch: u64,
    /// When it met something expired. It is executed again at that time, or the log's: at the clock's, a hash whose fields expire
    /// one after the other would have it wait for ever.
    time_ms: Option<u64>,
    /// Whether a follower may answer it.
    may_follow: bool,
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
    /// ReadIndex round whose confirmation, or that of any later one, allows it; 0 = none yet.
    round: u64,
    /// Bytes of its reply, for which there was no room; 0 = not known.
    reply_bytes: usize,
    /// Whether it has turned out to be long, and found no place.
    is_long: bool,
}

/// The reads of one turn, of all groups of a worker, that are executed and not answered yet.
#[derive(Debug, Default)]
pub struct ExecutedReads {
    reads: Vec<ExecutedRead>,
    /// Their replies and commands.
    bytes: Vec<u8>,
    steps: usize,
    /// Counts the long reads, which go on in later turns.
    long_read_permits: Option<Rc<()>>,
}

impl ExecutedReads {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.reads.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Hands each to `finish`, to be answered by [`Group::finish_read`] of its group, in their order.
    pub fn drain(&mut self, mut finish: impl FnMut(GroupId, ExecutedRead, &[u8])) {
        for read in self.reads.drain(..) {
            finish(read.group, read, &self.bytes);
        }
        self.reads.shrink_to(EXECUTED_KEPT);
        self.steps = 0;
        self.bytes.clear();
        self.bytes.shrink_to(EXECUTED_KEPT_BYTES);
    }

    /// Counts the work of a read that was answered at once.
    pub(super) fn count(&mut self, steps: usize) {
        self.steps += steps;
    }

    /// Whether another read may be executed before these are answered.
    pub fn has_room(&self) -> bool {
        self.bytes.len() < EXECUTED_BYTES_MAX && self.steps < EXECUTED_STEPS_MAX
    }

    /// Whether another long read may begin.
    pub fn has_long_read_permit(&self) -> bool {
        self.long_read_permits.as_ref().map_or(0, Rc::strong_count) <= LONG_READS_MAX
    }
}

/// A read that was executed: its command and its reply lie in the bytes of [`ExecutedReads`].
#[derive(Debug)]
pub struct ExecutedRead {
    group: GroupId,
    origin: Origin,
    session: u64,
    seq: u64,
    since_us: u64,
    /// Whether a round that was issued after the read had come counts: then neither lease nor age is needed.
    is_confirmed: bool,
    /// Whether a follower may answer it, and one executed it.
    may_follow: bool,
    is_followers: bool,
    /// Whether it has only begun, as the group's [`LongRead`].
    is_long: bool,
    command: (usize, usize),
    reply: (usize, usize),
    /// What follows the reply, with a line end.
    value: Option<LargeValue>,
}

impl ExecutedRead {
    /// Who waits for its answer.
    pub fn origin(&self) -> Origin {
        self.origin
    }
}

/// How a read comes to its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// From a client; only the leader may answer it.
    ForLeader,
    /// From a client that is content with what a follower has.
    ForReplica,
    /// Back from the port that had parked it. It is older than all waiting reads of its connection.
    Unparked,
}

/// What became of the attempt to execute a read.
enum Attempt {
    /// Executed, so that [`Group::finish_read`] answers it; or the port keeps it until there is room for its reply.
    Done,
    /// Not before this batch is applied (0 = something else must happen first).
    After(u64),
    /// The same, since something was expired at this time.
    Expired(u64, u64),
    /// Not before there is room for its reply of so many bytes.
    NoRoom(usize),
    /// Not before another long read is done.
    NoPermit,
}

impl Reads {
    /// How many reads wait.
    pub(super) fn waiting_len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether reads wait.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Forgets the rounds of a term that is over; what was asked then proves nothing now.
    pub(super) fn forget_rounds(&mut self) {
        self.rounds.clear();
        self.confirmed = (0, 0);
        for read in &mut self.waiting {
            read.round = 0;
        }
    }

    /// Whether reads wait that only a leader may answer.
    pub(super) fn is_leader_waited_for(&self) -> bool {
        self.waiting.iter().any(|r| !r.may_follow)
    }

    /// Takes the origins of all reads that only a leader may answer.
    pub(super) fn take_leaders(&mut self) -> impl Iterator<Item = Origin> + use<> {
        let (others, leaders) = std::mem::take(&mut self.waiting).into_iter().partition(|r| r.may_follow);
        self.waiting = others;
        let leaders: VecDeque<WaitingRead> = leaders;
        self.waiting_bytes -= leaders.iter().map(|r| r.body.len()).sum::<usize>();
        leaders.into_iter().map(|r| r.origin)
    }

    /// `round` was confirmed at `index`; returns when it was issued.
    pub(super) fn confirm(&mut self, round: u64, index: u64) -> Option<u64> {
        let at = self.rounds.iter().position(|r| r.number == round)?;
        self.rounds[at].index = Some(index);
        let issued_us = self.rounds[at].issued_us;
        // An answer to an earlier one would say less.
        self.rounds.retain(|r| round <= r.number || r.index.is_some());
        Some(issued_us)
    }

    /// Everything up to `applied` is applied: rounds that were confirmed up to there count.
    fn settle(&mut self, applied: u64) {
        while let Some(round) = self.rounds.front()
            && round.index.is_some_and(|index| index <= applied)
        {
            self.confirmed = (round.number, round.issued_us);
            self.is_behind = false;
            self.rounds.pop_front();
        }
    }

    /// Notes a round that is issued now and returns its number; `None`: one is under way, or there are too many.
    ///
    /// Numbers follow the clock, so that no answer to an earlier life of this process fits.
    fn issue(&mut self, now_us: u64) -> Option<u64> {
        if self
            .rounds
            .back()
            .is_some_and(|r| r.index.is_none() && now_us.saturating_sub(r.issued_us) <= ROUND_RETRY_US)
        {
            return None;
        }
        if ROUNDS_MAX <= self.rounds.len() {
            let at = self.rounds.iter().position(|r| r.index.is_none())?;
            self.rounds.remove(at);
        }
        self.last_round = now_us.max(self.last_round + 1);
        self.rounds.push_back(Round { number: self.last_round, issued_us: now_us, index: None });
        self.is_used = false;
        // A read that waits for an earlier round keeps it: any confirmation from that one on will do.
        for read in self.waiting.iter_mut().filter(|r| r.round == 0) {
            read.round = self.last_round;
        }
        Some(self.last_round)
    }

    /// Whether a read waits for a round that was not confirmed.
    fn needs_round(&self) -> bool {
        let confirmed = self.rounds.iter().rev().find(|r| r.index.is_some()).map(|r| r.number);
        let confirmed = confirmed.unwrap_or(self.confirmed.0);
        self.waiting.iter().any(|r| r.round == 0 || confirmed < r.round)
    }

    /// Whether this follower holds all that was acknowledged up to `age_us` before `now_us`.
    fn is_younger(&self, age_us: u64, now_us: u64) -> bool {
        self.confirmed.0 != 0 && now_us < self.confirmed.1 + age_us
    }

    /// A follower asks how far it must apply; kept for the next turn.
    pub(super) fn add_follower_request(&mut self, replica: u64, round: u64) {
        self.follower_requests.retain(|(other, _)| *other != replica);
        if self.follower_requests.len() < FOLLOWER_REQUESTS_MAX {
            self.follower_requests.push((replica, round));
        }
    }

    /// Gives up the rounds that are under way: the leader that was asked leads no more.
    pub(super) fn forget_inflight_rounds(&mut self) {
        self.rounds.retain(|r| r.index.is_some());
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.waiting.len() < READS_MAX && self.waiting_bytes + bytes <= READS_BYTES_MAX
    }

    /// Puts a read at `position` among the waiting ones.
    fn keep(&mut self, position: usize, read: ReadCommand<'_>, is_long: bool) {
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
                round: 0,
                reply_bytes: 0,
                is_long,
            },
        );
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
        }
    }
}

impl Group {
    /// Executes a read, or keeps it until it may be executed.
    pub fn read(
        &mut self,
        s: Submission<'_>,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        self.take_read(s, Arrival::ForLeader, now, ports, executed);
    }

    /// As [`Group::read`], for a client that is content with what a follower has.
    pub fn read_as_replica(
        &mut self,
        s: Submission<'_>,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        self.take_read(s, Arrival::ForReplica, now, ports, executed);
    }

    /// Sets the age up to which a follower answers reads at once, µs; 0: each waits for a round that is issued after it
    /// came.
    pub fn set_read_age_max(&mut self, us: u64) {
        self.reads.age_max_us = us;
    }

    /// Executes a read, or keeps it until it may be executed.
    pub(crate) fn take_read(
        &mut self,
        s: Submission<'_>,
        arrival: Arrival,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) {
        let (is_leader, may_follow) = (self.raft.is_leader(), arrival == Arrival::ForReplica);
        if !is_leader && !may_follow {
            self.answer_not_leader(s.origin, ports);
            return;
        }
        if self.oversees_script(&s, ports) {
            return;
        }
        self.reads.is_used = true;
        let is_covered = self.is_covered(now.boot_us);
        // One that has heard of no leader since its start has nobody to ask.
        let is_new = self.known_leader == 0 && self.raft.leader().is_none();
        if !is_leader && (self.reads.is_behind || is_new || self.is_replaying()) && !is_covered {
            self.answer_not_leader(s.origin, ports);
            return;
        }
        let mut read = ReadCommand {
            origin: s.origin,
            session: s.session,
            seq: s.seq,
            body: s.body,
            since_us: now.boot_us,
            after_batch: if s.is_after_queued { self.last_batch } else { 0 },
            time_ms: None,
            may_follow,
        };
        let mut is_long = false;
        let is_next = arrival == Arrival::Unparked || !self.follows_earlier_read(s.origin, ports);
        if is_next && is_covered && executed.has_room() {
            match self.execute_read(read, false, now, ports, executed) {
                Attempt::Done => return,
                Attempt::After(batch) => read.after_batch = batch,
                Attempt::Expired(batch, ms) => (read.after_batch, read.time_ms) = (batch, Some(ms)),
                Attempt::NoRoom(_) => {}
                Attempt::NoPermit => is_long = true,
            }
        }
        if self.reads.has_room(s.body.len()) {
            let position = if arrival == Arrival::Unparked { 0 } else { usize::MAX };
            self.reads.keep(position, read, is_long);
        } else {
            self.answer_read(s.origin, Status::Busy, ports);
        }
    }

    /// Answers a read, or a follower's question. A question without an answer is asked again.
    fn answer_read(&self, origin: Origin, status: Status<'_>, ports: &mut impl Ports) {
        let Origin::Follower { replica, round } = origin else { return ports.reply(origin, status) };
        if let Status::Done(index) = status
            && let Ok(index) = index.try_into()
            && let Some(node) = self.node_of(replica)
        {
            let answer = self.raft.answer_read_index(replica, round, u64::from_le_bytes(index));
            ports.send(self.id, self.incarnation, node, &answer);
        }
    }

    fn answer_not_leader(&self, origin: Origin, ports: &mut impl Ports) {
        self.answer_read(origin, Status::NotLeader(self.leader_hint()), ports);
    }

    /// The conditions of a lease read that do not depend on the time. An entry of the own term is applied, so everything
    /// that an earlier leader acknowledged is; what this one acknowledged is, because it answers after it applied.
    #[inline]
    pub(super) fn is_lease_usable(&mut self) -> bool {
        if !self.raft.is_leader() {
            return false;
        }
        // Once that is so it stays so while the term lasts.
        let term = self.raft.term();
        if self.reads.applied_term != term && self.raft.is_own_term_applied() {
            self.reads.applied_term = term;
        }
        self.reads.applied_term == term
    }

    /// Whether a read may be executed at once: under the leader's lease, or at the follower's age.
    #[inline]
    pub(super) fn is_covered(&mut self, now_us: u64) -> bool {
        if self.raft.is_leader() {
            // Followers may have applied, and shown, all that is committed, while this one waits for its own disk.
            self.is_lease_usable()
                && self.raft.applied_index() == self.raft.commit_index()
                && self.lease.covers(self.raft.term(), now_us)
        } else {
            self.reads.is_younger(self.reads.age_max_us, now_us)
        }
    }

    /// Executes a read, if what it waits for is applied and there is room for its reply.
    fn execute_read(
        &mut self,
        read: ReadCommand<'_>,
        is_confirmed: bool,
        now: Now,
        ports: &mut impl Ports,
        executed: &mut ExecutedReads,
    ) -> Attempt {
        if self.is_busy() || !self.is_batch_done(read.after_batch) {
            return Attempt::After(read.after_batch);
        }
        let Machine::Partition(machine) = &self.machine else { return Attempt::After(u64::MAX) };
        let room = ports.room(read.origin);
        if room < usize::MAX {
            // Values of megabytes are not copied only to be thrown away.
            let value_bytes = machine.value_bytes(read.body);
            if room < value_bytes {
                return park(self.id, read, value_bytes, ports, executed);
            }
        }
        let is_followers = !self.raft.is_leader();
        let (now_ms, lookups) = (self.floor.time_ms(machine.log_time_ms(), now), self.lookups());
        let now_ms = read.time_ms.unwrap_or(now_ms);
        let scratch = &mut executed.bytes;
        let start = scratch.len();
        let (outcome, task) = match read.origin {
            Origin::Follower { replica, .. } => {
                self.raft.send_commit(replica);
                scratch.extend_from_slice(&self.raft.applied_index().to_le_bytes());
                (ReadOutcome::Done, None)
            }
            _ if !is_followers && !machine.is_applied(read.session, read.seq) => {
                (ReadOutcome::AwaitsWrite, None)
            }
            _ => machine.read_begin(now_ms, is_followers, self.limits.turn_steps, read.body, scratch),
        };
        executed.steps += machine.store().take_spent();
        let value = match outcome {
            ReadOutcome::AwaitsWrite => return Attempt::After(read.after_batch),
            ReadOutcome::Expired(keys) => {
                self.take_back_lookups(lookups);
                self.queue_deletions(keys);
                return Attempt::Expired(self.last_batch, now_ms);
            }
            ReadOutcome::Untracked => {
                let track = Op { kind: OpKind::Track, database: 0, session: 0, seq: 0, acked: 0, body: &[] };
                self.push(Origin::None, &track);
                return Attempt::After(self.last_batch);
            }
            ReadOutcome::Done | ReadOutcome::Refused => None,
            ReadOutcome::Large(value) => Some(value),
        };
        let is_long = task.is_some();
        if let Some(task) = task {
            if !self.has_long_read_permit(read.origin, ports, executed) {
                self.take_back_lookups(lookups);
                return Attempt::NoPermit;
            }
            let _permit = Rc::clone(executed.long_read_permits.get_or_insert_default());
            self.long.read =
                Some(LongRead { origin: read.origin, task, is_allowed: false, ticks: 0, _permit });
        }
        let scratch = &mut executed.bytes;
        let reply = (start, scratch.len());
        let value_bytes = value.as_ref().map_or(0, |value| value.as_ref().len() + b"\r\n".len());
        let reply_bytes = reply.1 - reply.0 + value_bytes;
        if room < reply_bytes {
            scratch.truncate(start);
            self.take_back_lookups(lookups);
            return park(self.id, read, reply_bytes, ports, executed);
        }
        ports.reserve(read.origin, reply_bytes);
        if is_long || value.is_some() || self.limits.large_reply_bytes < reply_bytes {
            ports.delay_later_reads(self.id, read.origin);
        }
        scratch.extend_from_slice(read.body);
        let command = (reply.1, scratch.len());
        (self.reads.has_unfinished, self.reads.requeued) = (true, 0);
        executed.reads.push(ExecutedRead {
            group: self.id,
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

    /// There must be room for a reply of any length: that is known too late.
    fn has_long_read_permit(&self, origin: Origin, ports: &impl Ports, executed: &ExecutedReads) -> bool {
        self.long.read.is_none() && executed.has_long_read_permit() && ports.room(origin) == usize::MAX
    }

    /// Since when a long read waits for a place, µs, if one does.
    pub fn long_read_waits_since(&self) -> Option<u64> {
        self.reads.waiting.iter().find(|read| read.is_long).map(|read| read.since_us)
    }

    /// Executes the reads that may be executed now, and issues a round on behalf of those that may not.
    pub fn serve_reads(&mut self, now: Now, ports: &mut impl Ports, executed: &mut ExecutedReads) {
        self.check_role(ports);
        for (replica, round) in std::mem::take(&mut self.reads.follower_requests) {
            let origin = Origin::Follower { replica, round };
            let ask = Submission { origin, session: 0, seq: 0, acked: 0, is_after_queued: false, body: &[] };
            self.read(ask, now, ports, executed);
        }
        self.reads.settle(self.raft.applied_index());
        self.serve_waiting(now, ports, executed);
        if self.raft.is_leader() {
            self.start_quorum_round(now);
        } else {
            self.start_follower_round(now, ports);
        }
    }

    /// Whether reads ask for [`Group::serve_reads`]: some wait, or lease or age is to be renewed because they came.
    pub fn has_reads_to_serve(&self, now: Now) -> bool {
        self.reads.is_waiting() || !self.reads.follower_requests.is_empty() || self.must_renew(now)
    }

    /// Whether reads wait.
    pub fn has_waiting_reads(&self) -> bool {
        self.reads.is_waiting()
    }

    /// Whether lease or age is to be renewed because reads came.
    #[inline]
    pub fn must_renew(&self, now: Now) -> bool {
        self.reads.is_used
            && match self.raft.is_leader() {
                true => self.lease.is_half_gone(self.raft.term(), now.boot_us),
                false => !self.reads.is_younger(self.reads.age_max_us / 2, now.boot_us),
            }
    }

    fn start_quorum_round(&mut self, now: Now) {
        if (self.must_renew(now) || self.reads.needs_round())
            && self.raft.is_own_term_committed()
            && let Some(round) = self.reads.issue(now.boot_us)
        {
            self.activity.read_rounds += 1;
            self.raft.read_index(round);
        }
    }

    fn start_follower_round(&mut self, now: Now, ports: &mut impl Ports) {
        if (self.must_renew(now) || self.reads.needs_round())
            && let Some(leader) = self.raft.leader()
            && let Some(round) = self.reads.issue(now.boot_us)
            && let Some(node) = self.node_of(leader)
        {
            ports.send(self.id, self.incarnation, node, &self.raft.request_read_index(leader, round));
            self.activity.read_rounds += 1;
        }
    }

    fn serve_waiting(&mut self, now: Now, ports: &mut impl Ports, executed: &mut ExecutedReads) {
        let is_covered = self.is_covered(now.boot_us);
        let is_leader = self.raft.is_leader();
        let confirmed = self.reads.confirmed.0;
        // The reads that go on waiting enter again in their order, so each one sees only those before it.
        self.reads.connections.clear();
        let mut draining = BTreeSet::new();
        for _ in 0..self.reads.waiting.len() {
            let Some(mut read) = self.reads.waiting.pop_front() else { break };
            let is_confirmed = read.round != 0 && read.round <= confirmed;
            let mut is_over = false;
            let is_held = self.is_held_by_earlier_read(read.origin, ports);
            let mut has_room =
                !is_held && (read.reply_bytes == 0 || read.reply_bytes <= ports.room(read.origin));
            has_room &= !read.is_long || self.has_long_read_permit(read.origin, ports, executed);
            if has_room && (is_covered || is_confirmed) && executed.has_room() {
                match self.execute_read(read.command(), is_confirmed, now, ports, executed) {
                    Attempt::Done => is_over = true,
                    Attempt::After(batch) => read.after_batch = batch,
                    Attempt::Expired(batch, ms) => (read.after_batch, read.time_ms) = (batch, Some(ms)),
                    Attempt::NoRoom(bytes) => (has_room, read.reply_bytes) = (false, bytes),
                    Attempt::NoPermit => (has_room, read.is_long) = (false, true),
                }
            }
            let waited_us = now.boot_us.saturating_sub(read.since_us);
            if !is_over && has_room && !is_leader && waited_us > FOLLOWER_WAIT_US {
                self.reads.is_behind = true;
                self.answer_not_leader(read.origin, ports);
                is_over = true;
            }
            if !is_over && let Some(busy) = self.busy_error() {
                self.answer_read(read.origin, Status::Refused(busy), ports);
                is_over = true;
            }
            if is_over && read.reply_bytes != 0 {
                draining.extend(Connection::of(read.origin));
            }
            // A proxy takes its replies as fast as it can. A client of the node's port is waited for only while it does.
            let is_taking_replies = matches!(read.origin, Origin::Link { .. })
                || Connection::of(read.origin).is_some_and(|connection| draining.contains(&connection));
            let waits_for_work = self.has_long_work() || read.is_long && !executed.has_long_read_permit();
            if is_leader && waits_for_work || !has_room && is_taking_replies {
                read.stalled_since_us = now.boot_us;
            }
            if !is_over && now.boot_us.saturating_sub(read.stalled_since_us) > READ_WAIT_US {
                self.answer_read(read.origin, Status::Busy, ports);
                is_over = true;
            }
            if is_over {
                self.reads.waiting_bytes -= read.body.len();
            } else {
                self.reads.connections.add(read.origin, self.holds_later_reads(&read));
                self.reads.waiting.push_back(read);
            }
        }
    }

    /// Answers an executed read whose round was confirmed, or whose lease or age still covers `now`, which is taken after it
    /// was executed; another one waits for a round. `bytes` is what [`ExecutedReads::drain`] hands over with it. Returns the
    /// age of this follower, µs, if that is what let it answer.
    pub fn finish_read(
        &mut self,
        read: ExecutedRead,
        bytes: &[u8],
        now: Now,
        ports: &mut impl Ports,
    ) -> Option<u64> {
        self.reads.has_unfinished = false;
        let is_leader = self.raft.is_leader();
        let is_covered = match read.is_followers {
            true => self.reads.is_younger(self.reads.age_max_us, now.boot_us),
            false => is_leader && self.lease.covers(self.raft.term(), now.boot_us),
        };
        // It goes on only if it passes here, and has not been given up since.
        let long = self.long.read.take_if(|long| read.is_long && long.origin == read.origin);
        // A read must not be answered before an earlier one of its connection is executed again.
        let follows_requeued = || {
            let (own, mut requeued) =
                (Connection::of(read.origin), self.reads.waiting.iter().take(self.reads.requeued));
            own.is_some() && requeued.any(|earlier| Connection::of(earlier.origin) == own)
        };
        if !is_covered && !read.is_confirmed || read.is_long && long.is_none() || follows_requeued() {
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
                };
                // It is older than the reads of its connection that were not executed.
                self.reads.keep(self.reads.requeued, again, read.is_long);
                self.reads.requeued += 1;
            } else {
                self.answer_not_leader(read.origin, ports);
            }
            return None;
        }
        let mut age_us = None;
        if read.is_followers {
            self.activity.follower_reads += 1;
            if !read.is_confirmed {
                let age = now.boot_us.saturating_sub(self.reads.confirmed.1);
                self.activity.follower_age_us_max = self.activity.follower_age_us_max.max(age);
                age_us = Some(age);
            }
        } else if !matches!(read.origin, Origin::Follower { .. }) {
            let by = match read.is_confirmed {
                true => &mut self.activity.round_reads,
                false => &mut self.activity.lease_reads,
            };
            *by += 1;
        }
        let reply = &bytes[read.reply.0..read.reply.1];
        match (long, read.value) {
            (Some(long), _) => self.long.read = Some(LongRead { is_allowed: true, ..long }),
            (None, Some(value)) => ports.reply_large(read.origin, reply, value),
            (None, None) => self.answer_read(read.origin, Status::Done(reply), ports),
        }
        age_us
    }
}

/// Gives a read whose reply of so many bytes finds no room to the port, which asks again when there is.
fn park(
    group: GroupId,
    read: ReadCommand<'_>,
    reply_bytes: usize,
    ports: &mut impl Ports,
    executed: &ExecutedReads,
) -> Attempt {
    let ReadCommand { origin, session, seq, body, since_us, .. } = read;
    // A parked read comes back as the oldest of its connection. An earlier one of this turn may still have to be executed
    // again, so this one stays in the group until the next turn.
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
