//! A lane queues the requests of one proxy worker for one partition, and retries them without executing a write twice.
//!
//! After a lost link or a change of leader, the proxy cannot know whether a write was executed. So each write carries a
//! session id and a sequence number (seq), and the partition executes only seq = last + 1 (RIFL, Lee et al. 2015, with
//! a window). This session belongs to the lane, and is unrelated to a client's `Session`. The partition's side of it is
//! in `crates/engine/src/shard/machine/sessions.rs`.
//!
//! A lane that is unsure simply resends all unanswered writes, in order and under the same numbers:
//!
//! ```text
//!            push_write            first sending: gets its seq            reply
//!  client ---------------> waiting -----------------------> sent ----------------> answered
//!                             |                              |
//!                    deadline | not executed        deadline | unknown; goes on as Skip{seq}
//! ```
//!
//! A *round* is one attempt, in which every unanswered request is sent once, to one node. A failure (a change of
//! leader, a lost link, a gap in the seqs, a timeout) ends the round, and [`Lane::restart_round`] starts the next one. A late
//! result from an earlier round is still delivered, but a late rejection does not end the current round. Neither does a
//! leader that is merely slow; see [`backpressure`].
//!
//! Each transmission of a write is a *copy*. A copy is *in doubt* until a node replies that it will never execute it. A
//! write that times out is replaced by a *skip*, a no-op that uses up its seq so that later writes can follow.
//!
//! # Invariants
//! - `sent` holds the seqs `next_seq - sent.len() .. next_seq`, at most [`SESSION_WINDOW`] of them. All lower seqs are
//!   answered or [detached].
//! - Every unanswered write in `sent[..cursor]` was sent in this round. The writes from the cursor on were not, or were
//!   sent after a write that the partition rejected.
//! - No copy of a write in `waiting` is in doubt.
//! - A read is sent only when each write that it must see is answered or was sent in this round.
//! - A read overtakes only earlier reads that wait for a write which it need not see, so each client's reads keep their
//!   order. A [lone] read may overtake any, because none of them is its client's. [`URGENT`] requests belong to no client's
//!   order.

mod accepted;
mod backpressure;
mod bundled;
mod detached;
mod last_writes;
mod lone;
mod overtaking;
mod refusals;
mod split;
mod timeouts;
mod urgent;
mod withdrawn;

pub(crate) use last_writes::LastWrites;

use crate::limits::Limits;
use backpressure::Backpressure;
use overtaking::NUMBER_STEP;
use ringfort_ordered::sort;
use ringfort_session::slab::Slab;
use ringfort_wire::RequestKind;
use ringfort_wire::request::SESSION_WINDOW;
use std::collections::VecDeque;

/// Number of queued commands at which a lane is full. A client that adds to a full lane is blocked.
pub(crate) const LANE_REQUESTS_MAX: usize = 8192;
/// Bytes of queued commands at which a lane is full. The command that crosses the limit is still accepted.
pub(crate) const LANE_BYTES_MAX: usize = 16 << 20;

/// After this many consecutive failed rounds, a lane keeps only one request in flight until one succeeds. A partition
/// without a leader is retried often, and need not receive a whole window of requests each time.
const PROBE_FAILURES: u32 = 2;

/// A session that has been idle for this long is replaced before the next write, in µs. This is half of the time after
/// which a partition forgets a session.
const SESSION_RENEW_US: u64 = 300_000_000;

/// A lane's estimate of a commit at most doubles with each reply, and rises by this much more, in µs. One pause, or one wait for
/// a hold, then hardly delays the notice of the next failure.
const COMMIT_RISE_US: u64 = 150_000;

/// The deadline of a write that never times out.
pub(crate) const NO_DEADLINE: u64 = u64::MAX;
/// In place of a deadline, marks an [accepted] write, which neither times out nor can be refused.
const ACCEPTED: u64 = NO_DEADLINE - 1;

/// An encoded command, with its deadline and the recipient of its reply.
#[derive(Debug)]
pub(crate) struct Call<O> {
    /// The recipient of the reply.
    pub(crate) origin: O,
    /// The time at which the lane stops retrying, or [`NO_DEADLINE`] or [`ACCEPTED`].
    pub(crate) deadline_us: u64,
    /// The encoded command.
    pub(crate) body: Vec<u8>,
}

impl<O> Call<O> {
    fn has_deadline(&self) -> bool {
        self.deadline_us < ACCEPTED
    }

    fn is_accepted(&self) -> bool {
        self.deadline_us == ACCEPTED
    }
}

/// A write's position in its lane, above 0. Unlike its seq, it stays the same when the session is replaced.
pub(crate) type WriteNumber = u64;
/// A read's position in its lane, counted from 1.
pub(crate) type ReadNumber = u64;
/// The number of a request that overtakes all others; see [`urgent`].
const URGENT: ReadNumber = 0;

/// What a lane needs to know to keep a read in order with the other commands of its client.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadOrder {
    /// The client's latest write to this partition, which the read must see; 0 for none.
    pub(crate) after: WriteNumber,
    /// The client's [connection number on a link](ringfort_wire::request::connection_of); 0 for none.
    pub(crate) connection: u16,
    /// Whether the read is a whole command, and its client has no earlier read that is unanswered.
    pub(crate) is_lone: bool,
}

/// A write that has been assigned a seq.
#[derive(Debug)]
struct Write<O> {
    number: WriteNumber,
    state: WriteState<O>,
}

#[derive(Debug)]
enum WriteState<O> {
    /// Waiting for its reply.
    Open {
        call: Call<O>,
        /// Number of copies sent that no node has rejected. At 0, none of the copies sent so far was or will be
        /// executed.
        in_doubt: u32,
    },
    /// Timed out or refused. The client has its error, but the partition still needs a skip for this seq.
    Skipped {
        /// Number of copies, of the write or of its skip, that no node has rejected.
        in_doubt: u32,
    },
    /// Answered or [detached], and kept only until all earlier writes are answered too.
    Answered,
}

impl<O> WriteState<O> {
    fn in_doubt(&self) -> u32 {
        match self {
            Self::Open { in_doubt, .. } | Self::Skipped { in_doubt } => *in_doubt,
            Self::Answered => 0,
        }
    }
}

#[derive(Debug)]
struct Read<O> {
    call: Call<O>,
    number: ReadNumber,
    /// The latest write of the same client, which this read must see; 0 for none.
    after: WriteNumber,
    connection: u16,
    is_lone: bool,
}

/// Identifies the request of a lane that a reply belongs to. `Read` holds a key of `Lane::reads_sent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum What {
    Open,
    Write { session: u64, seq: u64 },
    Skip { session: u64, seq: u64 },
    Read(u64),
}

/// A request that the lane wants sent, with the fields of its frame.
#[derive(Debug)]
pub(crate) struct Outgoing<'a> {
    pub(crate) what: What,
    pub(crate) kind: RequestKind,
    pub(crate) session: u64,
    pub(crate) seq: u64,
    pub(crate) acked: u64,
    pub(crate) connection: u16,
    pub(crate) command: &'a [u8],
}

/// The request queue of one partition. `O` identifies the recipient of a reply.
#[derive(Debug)]
pub(crate) struct Lane<O> {
    /// Maximum number of writes in `sent`.
    window: u64,
    /// The number of queued commands, and of their bytes, at which the lane is full.
    full: (usize, usize),
    /// The session id that the partition assigned; `None` until a session is open.
    session: Option<u64>,
    /// When the lane last had a write to send.
    session_used_us: u64,
    /// Whether a request to open a session is in flight in this round.
    is_opening: bool,
    /// Whether a write goes next when both writes and reads are queued.
    is_write_next: bool,
    next_number: WriteNumber,
    next_seq: u64,
    /// Writes that have a seq, in order, starting with the oldest unanswered one.
    sent: VecDeque<Write<O>>,
    detached: detached::Detached<O>,
    /// Index in `sent` of the next write to send in this round.
    cursor: usize,
    /// Writes that have no seq yet, in order.
    waiting: VecDeque<(WriteNumber, Call<O>)>,
    /// Reads that may be sent at any time.
    reads: VecDeque<Read<O>>,
    /// The search for a [lone] read in `reads` continues after this number.
    searched: ReadNumber,
    /// Reads that are held back until the write that they must see has been sent in this round.
    reads_after: VecDeque<Read<O>>,
    /// A lower bound of `after` over `reads_after`, which lets `free_reads` skip its scan.
    least_after: WriteNumber,
    /// Reads in flight.
    reads_sent: Slab<Read<O>>,
    /// One bit per connection number, modulo 64, that has a read in `reads_sent`. It may have false positives.
    connections_sent: u64,
    last_read: ReadNumber,
    /// Number of this partition's reads that are in flight in bundles.
    bundled: usize,
    /// Whether the answers to the bundled reads must be discarded. No read is sent until all of those have returned.
    is_recalling: bool,
    /// See [`Self::awaits_parent`].
    awaits_parent: bool,
    /// Bytes in `waiting`, `reads` and `reads_after`.
    queued_bytes: usize,
    /// No write is sent before this time, because the partition refuses writes (its disk is full, say). Reads continue.
    write_resume_us: u64,
    backpressure: Backpressure,
    round: u64,
    /// Number of consecutive failed rounds.
    failures: u32,
    /// Whether the last round has ended only because the leader could not take a request.
    is_leader_busy: bool,
    /// Number of unanswered requests of this round.
    in_flight: usize,
    /// How many of those are [lone] requests.
    lone_in_flight: usize,
    /// When the last reply or progress report arrived, or when a request was sent while none was in flight.
    received_us: u64,
    /// About how long the partition has lately taken to commit, in µs.
    commit_us: u64,
}

impl<O> Default for Lane<O> {
    fn default() -> Self {
        Self {
            window: SESSION_WINDOW,
            full: (LANE_REQUESTS_MAX, LANE_BYTES_MAX),
            session: None,
            session_used_us: 0,
            is_opening: false,
            is_write_next: true,
            next_number: NUMBER_STEP,
            next_seq: 1,
            sent: VecDeque::new(),
            detached: detached::Detached::default(),
            cursor: 0,
            waiting: VecDeque::new(),
            reads: VecDeque::new(),
            searched: 0,
            reads_after: VecDeque::new(),
            least_after: WriteNumber::MAX,
            reads_sent: Slab::default(),
            connections_sent: 0,
            last_read: 0,
            bundled: 0,
            is_recalling: false,
            awaits_parent: false,
            queued_bytes: 0,
            write_resume_us: 0,
            backpressure: Backpressure::default(),
            round: 1,
            failures: 0,
            is_leader_busy: false,
            in_flight: 0,
            lone_in_flight: 0,
            received_us: 0,
            commit_us: 0,
        }
    }
}

impl<O> Lane<O> {
    /// Applies new limits. Requests that are already queued stay.
    pub(crate) fn set_limits(&mut self, limits: &Limits) {
        self.window = limits.write_window.clamp(1, SESSION_WINDOW);
        self.full = (limits.lane_requests, limits.lane_bytes);
    }

    /// Queues a write. Returns its number, which later reads of the same client pass in their [`ReadOrder`].
    pub(crate) fn push_write(&mut self, call: Call<O>) -> WriteNumber {
        self.push_write_at(0, call)
    }

    #[inline]
    fn push_write_at(&mut self, offset: WriteNumber, call: Call<O>) -> WriteNumber {
        let number = self.next_number + offset;
        self.next_number += NUMBER_STEP;
        self.queued_bytes += call.body.len();
        self.waiting.push_back((number, call));
        number
    }

    /// Queues a read.
    #[inline(always)]
    pub(crate) fn push_read(&mut self, call: Call<O>, ReadOrder { after, connection, is_lone }: ReadOrder) {
        self.queued_bytes += call.body.len();
        self.last_read += 1;
        let read = Read { call, number: self.last_read, after, connection, is_lone };
        // Read-your-writes: the read must not reach the leader before an unanswered write of its client.
        if self.last_open(after).is_some() {
            self.least_after = self.least_after.min(after);
            self.reads_after.push_back(read)
        } else {
            self.reads.push_back(read)
        }
    }

    /// Whether the next request may exceed the lane's share of the link's credit.
    ///
    /// This prevents deadlock. The requests that hold the share may be left over from earlier rounds, or may wait for a
    /// write that has to be resent.
    #[inline]
    pub(crate) fn must_send(&self) -> bool {
        // Lone requests do not count, or a steady stream of them would keep all others waiting.
        self.in_flight <= self.lone_in_flight
            || self.cursor == 0 && !self.sent.is_empty() && self.write_resume_us <= self.received_us
    }

    /// Whether the queues have reached their limit, so that clients should be blocked.
    pub(crate) fn is_full(&self) -> bool {
        let queued = self.waiting.len() + self.reads.len() + self.reads_after.len();
        let (requests, bytes) = self.full;
        requests <= queued || bytes <= self.queued_bytes
    }

    /// Bytes of queued commands beyond the lane's limit.
    pub(crate) fn excess_bytes(&self) -> usize {
        let (_, bytes_max) = self.full;
        self.queued_bytes.saturating_sub(bytes_max)
    }

    /// Whether the lane has nothing to send. It may still be waiting for replies.
    pub(crate) fn is_drained(&self) -> bool {
        self.cursor == self.sent.len()
            && self.waiting.is_empty()
            && !self.has_queued_reads()
            && !self.detached.has_unsent()
    }

    /// The id of the open session.
    pub(crate) fn session(&self) -> Option<u64> {
        self.session
    }

    /// The number of the current round.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// The number of consecutive failed rounds.
    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    /// Since when the requests of this round have been waiting without any reply; `None` if none is in flight.
    pub(crate) fn silent_since_us(&self) -> Option<u64> {
        (self.in_flight > 0).then_some(self.received_us)
    }

    /// Records that a request which may have needed a commit has succeeded after `us`.
    #[inline]
    pub(crate) fn time_commit(&mut self, us: u64) {
        self.commit_us = us.min(2 * self.commit_us + COMMIT_RISE_US);
    }

    /// The silence that slow disks explain: a request may wait for the sync that is under way, and then for its own.
    pub(crate) fn expected_silence_us(&self) -> u64 {
        2 * self.commit_us
    }

    /// Whether a write, or the request to open a session, was sent in this round and is unanswered.
    pub(crate) fn has_writes_in_flight(&self) -> bool {
        self.is_opening || self.cursor > 0 || !self.detached.writes.is_empty()
    }

    /// The latest write up to `number` that is still open, meaning neither answered nor skipped.
    ///
    /// A read must wait for this write if `number` is its client's latest. Checking `number` alone is not enough,
    /// because it may be answered before an earlier write of the same client.
    #[inline]
    fn last_open(&self, number: WriteNumber) -> Option<WriteNumber> {
        if number == 0 { None } else { self.find_open(number) }
    }

    fn find_open(&self, number: WriteNumber) -> Option<WriteNumber> {
        // Every write in `waiting` is open, and newer than all writes in `sent`.
        let waiting = self.waiting.partition_point(|(n, _)| *n <= number);
        if let Some((n, _)) = waiting.checked_sub(1).and_then(|i| self.waiting.get(i)) {
            return Some(*n);
        }
        let sent = self.sent.partition_point(|write| write.number <= number);
        let mut back = self.sent.range(..sent).rev();
        back.find(|write| matches!(write.state, WriteState::Open { .. })).map(|write| write.number)
    }

    fn first_seq(&self) -> u64 {
        self.next_seq - self.sent.len() as u64
    }

    /// The highest seq up to which all replies have arrived. The partition may drop its copies of those replies.
    fn acked(&self) -> u64 {
        self.first_seq() - 1
    }

    /// Returns the next request, and records it as sent at `now_us`.
    ///
    /// `has_room` receives the size of a command in bytes, and returns whether the link has credit for it.
    #[inline(always)]
    pub(crate) fn next_request(
        &mut self,
        now_us: u64,
        has_room: impl Fn(usize) -> bool,
    ) -> Option<Outgoing<'_>> {
        if self.is_probing() {
            return None;
        }
        let what = self.choose(now_us, &has_room, &has_room)?;
        self.count_sent(now_us);
        Some(self.outgoing(what))
    }

    /// Whether a single request is in flight after repeated failures, and the rest must wait for its reply.
    #[inline]
    pub(crate) fn is_probing(&self) -> bool {
        self.failures >= PROBE_FAILURES && self.in_flight > 0
    }

    #[inline]
    fn count_sent(&mut self, now_us: u64) {
        // Start the silence timer now, so that time spent idle does not count against the node.
        if self.in_flight == 0 {
            self.received_us = now_us;
        }
        self.in_flight += 1;
    }

    /// Picks the next request and moves it from its queue to `sent` or `reads_sent`.
    #[inline(always)]
    fn choose(
        &mut self,
        now_us: u64,
        has_room: &impl Fn(usize) -> bool,
        has_room_for_read: &impl Fn(usize) -> bool,
    ) -> Option<What> {
        let has_writes =
            (self.cursor < self.sent.len() || !self.waiting.is_empty() || self.detached.has_unsent())
                && self.write_resume_us <= now_us;
        if has_writes {
            if self.sent.is_empty()
                && self.detached.writes.is_empty()
                && self.session.is_some()
                && now_us.saturating_sub(self.session_used_us) > SESSION_RENEW_US
            {
                // The partition may have expired this session, which would leave any write sent under it in doubt.
                // Nothing is unanswered, so it is safe to start a new one.
                self.forget_session();
                self.backpressure.awaited_seq = 0;
            }
            self.session_used_us = now_us;
        }
        match self.session {
            // Writes need a session. Reads do not, and continue while it is being opened.
            None if has_writes && !self.is_opening => {
                if has_room(0) {
                    self.is_opening = true;
                    return Some(What::Open);
                }
                return None;
            }
            Some(session) if has_writes => {
                // Alternate between reads and writes. When credit is scarce, a steady stream of writes would otherwise
                // starve the reads.
                if !core::mem::replace(&mut self.is_write_next, true)
                    && let Some(number) = self.choose_read(has_room_for_read)
                {
                    return Some(What::Read(number));
                }
                if let Some(what) = self.choose_write(session, has_room) {
                    self.is_write_next = false;
                    return Some(what);
                }
            }
            _ => {}
        }
        self.choose_read(has_room_for_read).map(What::Read)
    }

    fn choose_write(&mut self, session: u64, has_room: &impl Fn(usize) -> bool) -> Option<What> {
        if self.detached.has_unsent() {
            return self.detached.take_unsent(has_room).map(|seq| What::Write { session, seq });
        }
        if !self.is_window_open() {
            return None;
        }
        if self.backpressure.was_full {
            self.backpressure.was_full = false;
            self.advance_unpipelined_writes();
        }
        // First resend the writes that already have a seq: the partition executes seqs only in order.
        while self.cursor < self.sent.len() {
            let seq = self.first_seq() + self.cursor as u64;
            let what = match &mut self.sent[self.cursor].state {
                WriteState::Answered => None,
                WriteState::Skipped { in_doubt } if has_room(0) => {
                    *in_doubt += 1;
                    Some(What::Skip { session, seq })
                }
                WriteState::Open { call, in_doubt } if has_room(call.body.len()) => {
                    // From now on this copy may be executed, until a node rejects it.
                    *in_doubt += 1;
                    Some(What::Write { session, seq })
                }
                // Out of credit. Sending a later, smaller write instead would leave a gap.
                WriteState::Skipped { .. } | WriteState::Open { .. } => return None,
            };
            self.cursor += 1;
            if what.is_some() {
                return what;
            }
        }
        // Then assign the next seq to a new write. The partition remembers only a window of replies per session, so no
        // more than that may be unanswered.
        let (_, call) = self.waiting.front()?;
        if self.sent.len() as u64 >= self.window || !has_room(call.body.len()) {
            return None;
        }
        let (number, call) = self.waiting.pop_front()?;
        self.queued_bytes -= call.body.len();
        let seq = self.next_seq;
        self.next_seq += 1;
        self.sent.push_back(Write { number, state: WriteState::Open { call, in_doubt: 1 } });
        self.cursor += 1;
        Some(What::Write { session, seq })
    }

    /// Moves the oldest read that may be sent to `reads_sent`, and returns its key there.
    fn choose_read(&mut self, has_room: &impl Fn(usize) -> bool) -> Option<u64> {
        let from_after = match self.reads_after.front() {
            // Bundled reads are coming back to be resent, and a later read must not overtake them.
            _ if self.is_recalling => return None,
            None => false,
            Some(read) if self.reads.front().is_some_and(|other| other.number < read.number) => false,
            Some(read) if self.can_send_after(read.after) => true,
            Some(_) if self.reads.is_empty() => return None,
            // The oldest read waits for a write. Reads of other clients may overtake it, but first release those whose
            // writes have finished, or a client's later read could overtake its earlier one.
            Some(_) => {
                self.free_reads();
                false
            }
        };
        let queue = if from_after { &mut self.reads_after } else { &mut self.reads };
        if !has_room(queue.front()?.call.body.len()) {
            return None;
        }
        let read = queue.pop_front()?;
        Some(self.send_read(read))
    }

    /// Moves a read that has left its queue to `reads_sent`, and returns its key there.
    #[inline(always)]
    fn send_read(&mut self, read: Read<O>) -> u64 {
        self.queued_bytes -= read.call.body.len();
        // A bit may stand for several reads, so the bits can be cleared only when no read is in flight.
        if self.reads_sent.len() == 0 {
            self.connections_sent = 0;
        }
        self.connections_sent |= 1 << (read.connection % 64);
        self.reads_sent.insert(read)
    }

    /// Moves the reads whose writes have finished from `reads_after` to `reads`, keeping `reads` in order.
    fn free_reads(&mut self) {
        if self.last_open(self.least_after).is_some() {
            return;
        }
        let (waiting, mut free) = core::mem::take(&mut self.reads_after)
            .into_iter()
            .partition(|read| self.last_open(read.after).is_some());
        self.reads_after = waiting;
        self.least_after = self.reads_after.iter().map(|read| read.after).min().unwrap_or(WriteNumber::MAX);
        self.reads.append(&mut free);
        sort::by_key(self.reads.make_contiguous(), |read| read.number);
    }

    /// Whether a read that must see the writes up to `after` may be sent: each of them has either finished or been sent
    /// in this round.
    fn can_send_after(&self, after: WriteNumber) -> bool {
        let sent =
            self.cursor.checked_sub(1).and_then(|last| self.sent.get(last)).map_or(0, |write| write.number);
        self.last_open(after).is_none_or(|open| open <= sent)
    }

    #[inline(always)]
    fn outgoing(&self, what: What) -> Outgoing<'_> {
        let acked = self.acked();
        match what {
            What::Open => Outgoing {
                what,
                kind: RequestKind::OpenSession,
                session: 0,
                seq: 0,
                acked: 0,
                connection: 0,
                command: &[],
            },
            What::Write { session, seq } => {
                let command = match self.write(seq).map(|write| &write.state) {
                    Some(WriteState::Open { call, .. }) => &call.body[..],
                    _ => self.detached.body(seq),
                };
                Outgoing { what, kind: RequestKind::Write, session, seq, acked, connection: 0, command }
            }
            What::Skip { session, seq } => {
                Outgoing { what, kind: RequestKind::Skip, session, seq, acked, connection: 0, command: &[] }
            }
            What::Read(number) => {
                let read = self.reads_sent.get(number);
                // Name the write that the read must see, so that the leader holds the read until it is applied.
                let seq = read.and_then(|r| self.seq_of(self.last_open(r.after)?)).unwrap_or(0);
                let seq = if self.detached.writes.is_empty() {
                    seq
                } else {
                    seq.max(self.detached_seq_for(number))
                };
                let session = if seq == 0 { 0 } else { self.session.unwrap_or(0) };
                let (connection, command) =
                    read.map_or((0, &[][..]), |read| (read.connection, &read.call.body));
                Outgoing { what, kind: RequestKind::Read, session, seq, acked: 0, connection, command }
            }
        }
    }

    fn seq_of(&self, number: WriteNumber) -> Option<u64> {
        let i = self.sent.binary_search_by_key(&number, |write| write.number).ok()?;
        Some(self.first_seq() + i as u64)
    }

    /// The index in `sent` of the write with this seq; `None` if it is outside the window.
    fn position(&self, seq: u64) -> Option<usize> {
        let i = usize::try_from(seq.checked_sub(self.first_seq())?).ok()?;
        (i < self.sent.len()).then_some(i)
    }

    fn write(&self, seq: u64) -> Option<&Write<O>> {
        self.sent.get(self.position(seq)?)
    }

    /// Records that a request of `round` got a reply, whatever its status. Returns whether `round` is the current one.
    pub(crate) fn heard(&mut self, round: u64, now_us: u64) -> bool {
        let is_current = round == self.round;
        if is_current {
            self.in_flight = self.in_flight.saturating_sub(1);
            self.received_us = now_us;
        }
        is_current
    }

    /// Resets the count of failed rounds, because the leader has been reached.
    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Records the id of the session that the partition has opened.
    pub(crate) fn opened(&mut self, session: u64) {
        self.is_opening = false;
        // A retried request may open a second session. Keep the first, under which writes may have been sent. The
        // unused one expires.
        self.session.get_or_insert(session);
    }

    /// Marks a write or skip as answered. Returns the write's call, or `None` if its client already has an answer.
    pub(crate) fn settle(&mut self, session: u64, seq: u64) -> Option<Call<O>> {
        // Seqs restart at 1 in each session, so a late reply from an old session would match the wrong write.
        if self.session != Some(session) {
            return None;
        }
        if !self.detached.writes.is_empty()
            && let Some(call) = self.detached.remove(seq)
        {
            return Some(call);
        }
        let position = self.position(seq)?;
        let state = core::mem::replace(&mut self.sent[position].state, WriteState::Answered);
        self.drop_answered();
        self.follow_answer();
        match state {
            WriteState::Open { call, .. } => Some(call),
            WriteState::Skipped { .. } | WriteState::Answered => None,
        }
    }

    /// Advances the window past the answered writes at its front.
    fn drop_answered(&mut self) {
        while self.sent.front().is_some_and(|write| matches!(write.state, WriteState::Answered)) {
            self.sent.pop_front();
            self.cursor = self.cursor.saturating_sub(1);
        }
    }

    /// Records that a node has not executed its copy of a write or skip and never will, so that copy is no longer in doubt.
    pub(crate) fn disown(&mut self, session: u64, seq: u64) {
        if self.session == Some(session) {
            self.detached.resend(seq);
        }
        if self.session == Some(session)
            && let Some(position) = self.position(seq)
            && let WriteState::Open { in_doubt, .. } | WriteState::Skipped { in_doubt } =
                &mut self.sent[position].state
        {
            *in_doubt = in_doubt.saturating_sub(1);
        }
    }

    /// Removes a read whose reply has arrived. Returns its call, or `None` if it was answered, timed out or requeued.
    pub(crate) fn settle_read(&mut self, number: u64) -> Option<Call<O>> {
        self.reads_sent.remove(number).map(|read| read.call)
    }

    /// The recipient of the reply to a read in flight.
    pub(crate) fn reader(&self, number: u64) -> Option<&O> {
        self.reads_sent.get(number).map(|read| &read.call.origin)
    }

    /// The recipient of the reply to a write in flight.
    pub(crate) fn writer(&self, session: u64, seq: u64) -> Option<&O> {
        if let Some((_, call)) = self.detached.writes.get(&seq).filter(|_| self.session == Some(session)) {
            return Some(&call.origin);
        }
        match &self.write(seq).filter(|_| self.session == Some(session))?.state {
            WriteState::Open { call, .. } => Some(&call.origin),
            WriteState::Skipped { .. } | WriteState::Answered => None,
        }
    }

    /// Ends the round, so that every unanswered request is sent again. The writes keep their seqs.
    pub(crate) fn restart_round(&mut self, is_failure: bool) {
        // `URGENT` is the lowest number, so this requeues every read in flight.
        self.restart_round_from(URGENT, is_failure);
    }

    fn restart_round_from(&mut self, first_read: ReadNumber, is_failure: bool) {
        self.round += 1;
        self.failures = self.failures.saturating_add(u32::from(is_failure));
        self.in_flight = 0;
        self.lone_in_flight = 0;
        self.is_opening = false;
        self.cursor = 0;
        self.backpressure.awaited_seq = 0;
        // `sent` may now begin with seqs that the partition has used, and those must not go to other writes.
        self.backpressure.was_full = false;
        self.detached.resend_all();
        self.is_leader_busy = false;
        self.recall_reads(first_read);
    }

    fn forget_session(&mut self) {
        self.session = None;
        self.next_seq = 1;
        self.cursor = 0;
        self.backpressure.sent_seq_end = 0;
    }

    /// Abandons the session. Returns the writes whose outcome is unknown, and requeues the others for the next session.
    pub(crate) fn lose_session(&mut self) -> Vec<Call<O>> {
        self.forget_session();
        let mut unknown = self.detached.take_due(NO_DEADLINE);
        // Go from newest to oldest, so that pushing to the front of `waiting` preserves the order.
        while let Some(Write { number, state }) = self.sent.pop_back() {
            match state {
                WriteState::Open { call, in_doubt: 0 } => {
                    self.queued_bytes += call.body.len();
                    self.waiting.push_front((number, call));
                }
                // A new session cannot detect a duplicate from the old one, so resending could execute it twice.
                WriteState::Open { call, .. } => unknown.push(call),
                WriteState::Skipped { .. } | WriteState::Answered => {}
            }
        }
        unknown
    }

    /// Whether `last`, the last seq that the partition has executed, is below one that it has already answered. If so,
    /// the partition has lost state and the session cannot continue.
    pub(crate) fn is_behind(&self, last: u64) -> bool {
        last < self.acked()
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        assert!(self.sent.len() as u64 <= SESSION_WINDOW, "more writes were sent than the window holds");
        assert!(!self.is_recalling || self.bundled != 0, "reads wait for no bundle");
        assert!(self.cursor <= self.sent.len(), "the cursor passed the end");
        assert!(
            !matches!(self.sent.front().map(|w| &w.state), Some(WriteState::Answered)),
            "an answer is kept"
        );
        assert!(self.session.is_some() || self.sent.is_empty(), "writes were sent without a session");
        let waiting = self.waiting.iter().map(|(_, call)| call.body.len());
        let reads = self.reads.iter().chain(&self.reads_after).map(|read| read.call.body.len());
        assert_eq!(waiting.chain(reads).sum::<usize>(), self.queued_bytes, "bytes are miscounted");
    }
}

#[cfg(test)]
mod tests;
