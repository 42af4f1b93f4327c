//! The replicated state of one partition: its keys and its sessions.
//!
//! # Invariants
//! - `apply` is a function of (state, index, entry) alone: no clock, no randomness, no memory pressure.
//! - Log time never goes back, whatever an entry says.
//! - A session's command is executed at most once, and in the order of its seq (RIFL, Lee et al. 2015).

use core::ops::Range;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_store::{
    ApplyContext, ExpiredKey, LargeValue, MemoryLimit, Name, Progress, Reach, Restorer, Spot, Store,
};
use ringfort_wire::entry::{Entry, Op, OpKind};
use ringfort_wire::frame::{Reader, WireError, put_bytes};
use ringfort_wire::level;
use ringfort_wire::request::{CommandBody, SESSION_WINDOW, SESSIONS_MAX, Status};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

/// Sessions that have been silent for so long are forgotten; far beyond any proxy's deadline.
const SESSION_IDLE_MS: u64 = 10 * 60 * 1000;

/// What an entry adds to a silence at most, from [`level::QUIET_LEAPS`] on: a clock that leaps ahead by hours would end every
/// session else, and each write that waits for its answer would have an unknown outcome.
const SILENCE_STEP_MS: u64 = 60 * 1000;

/// Operations whose records the processor fetches at once.
const PREFETCH_OPS: usize = 16;

/// Capacity of the buffer of replies that is kept from entry to entry.
const REPLY_KEPT_BYTES: usize = 1 << 10;

/// The state machine of a shard group.
#[derive(Debug)]
pub struct PartitionMachine {
    store: Store,
    sessions: BTreeMap<u64, Session>,
    log_time_ms: u64,
    /// The highest [feature level](level) of the entries that were applied.
    level: u16,
    /// What of the log time is no silence of sessions.
    leapt_ms: u64,
    slots: (u16, u16),
    snapshot_head: Option<Vec<u8>>,
    /// Keys evicted since the start; of this replica alone.
    evicted_keys: u64,
    /// The buffer of replies; empty between two entries.
    reply: Vec<u8>,
    /// Where the entry goes on that is not whole yet.
    stopped: Option<Stopped>,
}

/// An operation that needs more turns.
#[derive(Debug)]
struct Stopped {
    /// Its place in the entry.
    position: usize,
    /// What the random numbers of the operations from it on come from.
    seed: u64,
    /// What of its reply is written.
    reply: Vec<u8>,
}

/// What became of an operation of a session.
enum Outcome {
    /// The reply was appended.
    Replied,
    /// It is refused.
    Refused(Status<'static>),
    /// It needs more turns.
    Pending,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Session {
    /// Last executed seq.
    last: u64,
    /// [Quiet time](PartitionMachine::quiet_ms) of its last operation.
    used_ms: u64,
    /// Replies of the seqs up to `last`, newest last; those which the proxy has acknowledged are gone.
    replies: VecDeque<StoredReply>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum StoredReply {
    /// `+OK`, the most common one.
    Ok,
    /// The seq was given up before it was executed.
    Skipped,
    Bytes(Box<[u8]>),
}

const OK: &[u8] = b"+OK\r\n";

/// The answer to a seq that was given up or whose reply was acknowledged.
const REPLY_GONE: &str = "ERR outcome unknown: the reply of this write is no longer kept";

/// The answer to a command that may need memory when there is none left; the text is Redis's.
const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// What became of a read.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The reply was appended.
    Done,
    /// The head of the reply was appended; the value and a line end follow.
    Large(LargeValue),
    /// Nothing was appended: these keys are past their expiry and must be deleted by the log first.
    Expired(Vec<ExpiredKey>),
    /// Nothing was appended: a write of the same connection, sent before it, is not applied yet.
    AwaitsWrite,
    /// The command is not one that this version can read; an error was appended.
    Refused,
}

/// Where the record of a command's first argument stands, if that is a key of this store.
pub fn spot_of(store: &Store, command: &[u8]) -> Option<Spot> {
    store.spot(Name::of_first(CommandBody::decode(command).ok()?.first_arg()?))
}

impl From<Progress> for Outcome {
    fn from(progress: Progress) -> Self {
        match progress {
            Progress::Done => Self::Replied,
            Progress::Pending => Self::Pending,
        }
    }
}

impl PartitionMachine {
    /// Creates the empty state of the slots `first..=last`.
    pub fn new(first: u16, last: u16) -> Self {
        Self {
            store: Store::new(first, last),
            sessions: BTreeMap::new(),
            log_time_ms: 0,
            level: level::FIRST,
            leapt_ms: 0,
            slots: (first, last),
            snapshot_head: None,
            evicted_keys: 0,
            reply: Vec::new(),
            stopped: None,
        }
    }

    /// The keys.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Keys evicted since this replica started.
    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys
    }

    /// Time of the last applied entry, ms since 1970.
    pub fn log_time_ms(&self) -> u64 {
        self.log_time_ms
    }

    /// The feature level of the state: its snapshot has the form of that level.
    pub fn level(&self) -> u16 {
        self.level
    }

    /// The time by which silence is measured: the log time without the leaps of a clock.
    fn quiet_ms(&self) -> u64 {
        self.log_time_ms - self.leapt_ms
    }

    /// Follows the time and the level of an entry; neither goes back.
    fn follow(&mut self, entry: &Entry<'_>) {
        self.level = self.level.max(entry.feature_level);
        let passed_ms = entry.log_time_ms.saturating_sub(self.log_time_ms);
        self.log_time_ms += passed_ms;
        if level::QUIET_LEAPS <= self.level {
            self.leapt_ms += passed_ms.saturating_sub(SILENCE_STEP_MS);
        }
    }

    /// Applies one entry; `answer` gets the outcome of each operation with its position in the entry.
    ///
    /// # Errors
    /// The entry is malformed. All replicas hold the same bytes, so all of them stop: nothing is executed in part,
    /// because an entry is checked whole before its first operation.
    pub fn apply(
        &mut self,
        index: u64,
        entry: &[u8],
        answer: impl FnMut(usize, Status<'_>),
    ) -> Result<(), WireError> {
        let progress = self.apply_for(usize::MAX, index, entry, false, answer)?;
        debug_assert_eq!(progress, Progress::Done, "no command looks at more elements");
        Ok(())
    }

    /// As [`PartitionMachine::apply`], but an operation that looks at more than about `steps` elements needs more turns: until
    /// the entry is [done](Progress::Done), it is to be given again, and nothing else is to be asked of the state but the next
    /// bytes of a snapshot. `is_fetched`: it has been through [`PartitionMachine::spots_ahead`], and the processor has fetched
    /// what they lead to.
    ///
    /// # Errors
    /// As there.
    pub fn apply_for(
        &mut self,
        steps: usize,
        index: u64,
        entry: &[u8],
        is_fetched: bool,
        mut answer: impl FnMut(usize, Status<'_>),
    ) -> Result<Progress, WireError> {
        if entry.is_empty() {
            return Ok(Progress::Done); // a new leader's first entry
        }
        let entry = Entry::decode(entry)?;
        let mut ops = 0;
        for op in entry.ops() {
            let op = op?;
            ops += 1;
            if op.kind == OpKind::Limit && MemoryLimit::decode(op.body).is_none() {
                return Err(WireError::Malformed("memory limit"));
            }
        }
        let Stopped { position: first, mut seed, mut reply } = self.stopped.take().unwrap_or_else(|| {
            self.follow(&entry);
            Stopped { position: 0, seed: entry.seed, reply: std::mem::take(&mut self.reply) }
        });
        let mut ahead = entry.ops().skip(first);
        for (position, op) in entry.ops().enumerate().skip(first) {
            if (position - first) % PREFETCH_OPS == 0 {
                let window = ahead.by_ref().take(PREFETCH_OPS);
                let is_window_fetched = is_fetched && position == 0;
                // One that is alone would only wait for itself.
                match is_window_fetched || ops == 1 {
                    true => window.for_each(drop),
                    false => self.prefetch(window),
                }
            }
            let op = op?;
            // Each operation draws from its own seed, derived from the entry's.
            let before = seed;
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            match op.kind {
                OpKind::OpenSession => {
                    let id = index << 16 | position as u64;
                    self.open_session(id);
                    answer(position, Status::Opened(id));
                }
                OpKind::Expire => {
                    if let Some((at, key)) = op.body.split_first_chunk::<8>() {
                        self.store.expire(Name { key, database: op.database }, u64::from_le_bytes(*at));
                    }
                }
                OpKind::Limit => {
                    if let Some(limit) = MemoryLimit::decode(op.body) {
                        self.store.set_limit(limit);
                    }
                }
                OpKind::Evict => {
                    if let Some((version, key)) = op.body.split_first_chunk::<8>() {
                        let name = Name { key, database: op.database };
                        let is_evicted = self.store.evict(name, u64::from_le_bytes(*version));
                        self.evicted_keys += u64::from(is_evicted);
                    }
                }
                OpKind::Command | OpKind::Skip => {
                    let outcome = match op.session {
                        0 => self.execute(&op, seed, steps, &mut reply),
                        _ => self.apply_in_session(&op, seed, steps, &mut reply),
                    };
                    match outcome {
                        Outcome::Replied => answer(position, Status::Done(&reply)),
                        Outcome::Refused(status) => answer(position, status),
                        Outcome::Pending => {
                            self.stopped = Some(Stopped { position, seed: before, reply });
                            return Ok(Progress::Pending);
                        }
                    }
                    reply.clear();
                }
            }
        }
        reply.shrink_to(REPLY_KEPT_BYTES);
        self.reply = reply;
        self.forget_idle_session();
        Ok(Progress::Done)
    }

    /// Tells where the first operations of an entry (at most 16) have their keys, and has the processor fetch the first thing on
    /// the way to each. Returns how many there are.
    pub fn spots_ahead<'a>(&'a self, entry: &[u8], tell: &mut impl FnMut(&'a Store, Spot)) -> usize {
        let Ok(entry) = Entry::decode(entry) else { return 0 };
        self.spots_of(entry.ops().take(PREFETCH_OPS)).map(|spot| tell(&self.store, spot)).count()
    }

    /// Where operations have their keys. The processor fetches the first thing on the way to each.
    fn spots_of<'a>(
        &self,
        ops: impl Iterator<Item = Result<Op<'a>, WireError>>,
    ) -> impl Iterator<Item = Spot> {
        let commands = ops.flatten().filter(|op| op.kind == OpKind::Command);
        commands.filter_map(|op| {
            let spot = spot_of(&self.store, op.body)?;
            self.store.prefetch(spot, Reach::Slot);
            Some(spot)
        })
    }

    /// Has the processor fetch the records of operations that are applied next.
    fn prefetch<'a>(&self, ops: impl Iterator<Item = Result<Op<'a>, WireError>>) {
        let spots: SmallVec<[Spot; PREFETCH_OPS]> = self.spots_of(ops).collect();
        for reach in Reach::AFTER_SLOT {
            spots.iter().for_each(|spot| self.store.prefetch(*spot, reach));
        }
    }

    /// Executes the operation if its seq is the session's next.
    fn apply_in_session(&mut self, op: &Op<'_>, seed: u64, steps: usize, reply: &mut Vec<u8>) -> Outcome {
        let now = self.quiet_ms();
        let Some(session) = self.sessions.get_mut(&op.session) else {
            return Outcome::Refused(Status::NoSession);
        };
        session.used_ms = now;
        // The replies kept are those of (last - len, last]; drop what the proxy has seen, and what passes the window.
        let keep = session.last.saturating_sub(op.acked).min(SESSION_WINDOW) as usize;
        while session.replies.len() > keep {
            session.replies.pop_front();
        }
        // The proxy has the replies up to `acked`. If some of those writes are not here, the group has started anew without
        // them: they are lost, the proxy will not send them again, and no late copy of them may be executed.
        session.last = session.last.max(op.acked.min(op.seq.saturating_sub(1)));
        if op.seq > session.last.saturating_add(1) {
            return Outcome::Refused(Status::Gap(session.last));
        }
        if op.seq <= session.last {
            let back = (session.last - op.seq) as usize;
            let stored = session.replies.len().checked_sub(back + 1).and_then(|i| session.replies.get(i));
            match stored {
                Some(StoredReply::Ok) => reply.extend_from_slice(OK),
                Some(StoredReply::Bytes(bytes)) => reply.extend_from_slice(bytes),
                // Given up, or acknowledged already: nobody waits for this answer any more.
                Some(StoredReply::Skipped) | None => {
                    ReplyWriter::new(reply, Protocol::Resp2).error(REPLY_GONE);
                }
            }
            return Outcome::Replied;
        }
        let stored = if op.kind == OpKind::Skip {
            ReplyWriter::new(reply, Protocol::Resp2).error(REPLY_GONE);
            StoredReply::Skipped
        } else {
            if let Outcome::Pending = self.execute(op, seed, steps, reply) {
                return Outcome::Pending;
            }
            if reply == OK { StoredReply::Ok } else { StoredReply::Bytes(reply.as_slice().into()) }
        };
        if let Some(session) = self.sessions.get_mut(&op.session) {
            session.last = op.seq;
            session.replies.push_back(stored);
        }
        Outcome::Replied
    }

    /// Executes a command, or goes on with it.
    fn execute(&mut self, op: &Op<'_>, seed: u64, steps: usize, reply: &mut Vec<u8>) -> Outcome {
        let context =
            ApplyContext { log_time_ms: self.log_time_ms, seed, level: self.level, database: op.database };
        let parsed = CommandBody::decode(op.body).and_then(|body| {
            let args = body.args()?;
            Ok((body, args))
        });
        match parsed {
            Ok((body, args)) => {
                let mut writer = ReplyWriter::new(reply, body.protocol);
                if self.store.is_busy() {
                    return self.store.go_on(steps, &mut writer).into();
                }
                let known = Command::from_u16(body.command);
                match known.filter(|command| command.spec().feature_level <= self.level) {
                    Some(command) if self.is_out_of_memory(command) => {
                        writer.error(OUT_OF_MEMORY);
                    }
                    Some(command) => {
                        return self.store.apply_begin(&context, command, &args, steps, &mut writer).into();
                    }
                    None => {
                        writer.error("ERR this command is not supported by the feature level of the cluster")
                    }
                }
            }
            Err(_) => ReplyWriter::new(reply, Protocol::Resp2).error("ERR malformed command"),
        }
        Outcome::Replied
    }

    /// Whether a command is refused since it may need memory.
    fn is_out_of_memory(&self, command: Command) -> bool {
        let stores_anew = || {
            let commands = [Command::Copy, Command::SUnionStore, Command::SInterStore, Command::SDiffStore];
            level::COLLECTIONS <= self.level && commands.contains(&command)
        };
        self.store.is_full() && command.spec().may_need_memory() || self.store.is_overfull() && stores_anew()
    }

    fn open_session(&mut self, id: u64) {
        if self.sessions.len() >= SESSIONS_MAX {
            let oldest = self.sessions.iter().min_by_key(|(id, s)| (s.used_ms, **id)).map(|(&id, _)| id);
            if let Some(oldest) = oldest {
                self.sessions.remove(&oldest);
            }
        }
        self.sessions.insert(id, Session { used_ms: self.quiet_ms(), ..Session::default() });
    }

    /// Forgets the session with the lowest id if it is idle; one an entry, so that no entry pays for many.
    fn forget_idle_session(&mut self) {
        let idle_before = self.quiet_ms().saturating_sub(SESSION_IDLE_MS);
        if let Some(first) = self.sessions.first_entry()
            && first.get().used_ms < idle_before
        {
            first.remove();
        }
    }

    /// Every session and the number of its last executed write.
    pub fn sessions(&self) -> impl Iterator<Item = (u64, u64)> {
        self.sessions.iter().map(|(&id, session)| (id, session.last))
    }

    /// Every reply that is kept: session, seq, hash.
    pub fn reply_hashes(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.sessions.iter().flat_map(|(&id, session)| {
            session.replies.iter().rev().zip(0..).map(move |(reply, back)| {
                let bytes = match reply {
                    StoredReply::Ok => OK,
                    StoredReply::Skipped => b"",
                    StoredReply::Bytes(bytes) => bytes,
                };
                (id, session.last - back, twox_hash::XxHash3_64::oneshot(bytes))
            })
        })
    }

    /// Whether the write `seq` of `session` is applied; a session that is gone waits for nothing.
    pub fn is_applied(&self, session: u64, seq: u64) -> bool {
        seq == 0 || self.sessions.get(&session).is_none_or(|s| seq <= s.last)
    }

    /// Executes a read of a leader at `now_ms`; `out` receives the reply.
    pub fn read(
        &self,
        now_ms: u64,
        session: u64,
        seq: u64,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> ReadOutcome {
        if !self.is_applied(session, seq) {
            return ReadOutcome::AwaitsWrite;
        }
        self.execute_read(now_ms, false, command, out)
    }

    /// Executes a read of a follower at `now_ms`; `out` receives the reply. It deletes nothing, so keys past their expiry are
    /// absent.
    pub fn read_as_replica(&self, now_ms: u64, command: &[u8], out: &mut Vec<u8>) -> ReadOutcome {
        self.execute_read(now_ms, true, command, out)
    }

    fn execute_read(&self, now_ms: u64, is_replica: bool, command: &[u8], out: &mut Vec<u8>) -> ReadOutcome {
        let Ok(body) = CommandBody::decode(command) else {
            ReplyWriter::new(out, Protocol::Resp2).error("ERR malformed command");
            return ReadOutcome::Refused;
        };
        let known = Command::from_u16(body.command).filter(|c| !c.spec().is_write);
        let (Some(command), Ok(args)) = (known, body.args()) else {
            ReplyWriter::new(out, body.protocol)
                .error("ERR this read is not supported by the version of this node");
            return ReadOutcome::Refused;
        };
        let mut expired = Vec::new();
        let now_ms = now_ms.max(self.log_time_ms);
        let reply = &mut ReplyWriter::new(out, body.protocol);
        let is_use = !body.is_no_touch;
        let large = if is_replica {
            self.store.read_as_replica(is_use, now_ms, command, &args, reply)
        } else {
            self.store.read_large(is_use, now_ms, command, &args, reply, &mut expired)
        };
        match large {
            _ if !expired.is_empty() => ReadOutcome::Expired(expired),
            Some(value) => ReadOutcome::Large(value),
            None => ReadOutcome::Done,
        }
    }

    /// Bytes of the values that a read returns; 0 for commands that return none as they are.
    pub fn value_bytes(&self, command: &[u8]) -> usize {
        let Ok(body) = CommandBody::decode(command) else { return 0 };
        match (Command::from_u16(body.command), body.args()) {
            (Some(command), Ok(args)) => self.store.value_bytes(command, &args),
            _ => 0,
        }
    }

    /// Digest of keys and sessions: equal on all replicas at the same index.
    pub fn digest(&self) -> u64 {
        let mut head = Vec::new();
        self.encode_head(&mut head);
        self.store.digest() ^ twox_hash::XxHash3_64::oneshot(&head)
    }

    /// Does so many steps to give memory back; changes nothing that can be observed.
    pub fn reclaim(&mut self, steps: usize) {
        self.store.reclaim(steps);
    }

    /// Begins a snapshot of the present state; writes may go on meanwhile.
    ///
    /// Its bytes: length of the head (4, never 0), the head, the keys. Above the first level a 0 (4) and the level (2) come first.
    pub fn snapshot_begin(&mut self) {
        let mut head = Vec::new();
        self.encode_head(&mut head);
        let mut framed = Vec::with_capacity(head.len() + 10);
        if level::FIRST < self.level {
            framed.extend_from_slice(&[0; 4]);
            framed.extend_from_slice(&self.level.to_le_bytes());
        }
        put_bytes(&mut framed, &head);
        self.snapshot_head = Some(framed);
        self.store.snapshot_begin(self.level);
    }

    /// Appends about `bytes` more bytes of the snapshot; true at its end.
    pub fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        if let Some(head) = self.snapshot_head.take() {
            out.extend_from_slice(&head);
        }
        self.store.snapshot_next(bytes, out)
    }

    /// Gives the snapshot up.
    pub fn snapshot_abort(&mut self) {
        self.snapshot_head = None;
        self.store.snapshot_abort();
    }

    /// Log time and sessions: time (8); from [`level::QUIET_LEAPS`] on what of it is no silence (8); count (4); each session: id,
    /// last, used (8 each), count of replies (4), each a tag (0 OK, 1 skipped, 2 bytes) and for bytes a length (4) and the bytes.
    /// Then, if one was ever set, the memory limit.
    fn encode_head(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.log_time_ms.to_le_bytes());
        if level::QUIET_LEAPS <= self.level {
            out.extend_from_slice(&self.leapt_ms.to_le_bytes());
        }
        out.extend_from_slice(&(self.sessions.len() as u32).to_le_bytes());
        for (id, session) in &self.sessions {
            for n in [*id, session.last, session.used_ms] {
                out.extend_from_slice(&n.to_le_bytes());
            }
            out.extend_from_slice(&(session.replies.len() as u32).to_le_bytes());
            for reply in &session.replies {
                match reply {
                    StoredReply::Ok => out.push(0),
                    StoredReply::Skipped => out.push(1),
                    StoredReply::Bytes(bytes) => {
                        out.push(2);
                        put_bytes(out, bytes);
                    }
                }
            }
        }
        if *self.store.limit() != MemoryLimit::default() {
            out.extend_from_slice(&self.store.limit().encode());
        }
    }

    fn decode_head(&mut self, head: &[u8]) -> Result<(), WireError> {
        let mut r = Reader::new(head, "snapshot head");
        self.log_time_ms = r.u64()?;
        if level::QUIET_LEAPS <= self.level {
            self.leapt_ms = r.u64()?;
            if self.log_time_ms < self.leapt_ms {
                return Err(r.malformed());
            }
        }
        for _ in 0..r.u32()? {
            let id = r.u64()?;
            let mut session = Session { last: r.u64()?, used_ms: r.u64()?, replies: VecDeque::new() };
            for _ in 0..r.u32()? {
                session.replies.push_back(match r.u8()? {
                    0 => StoredReply::Ok,
                    1 => StoredReply::Skipped,
                    2 => StoredReply::Bytes(r.bytes()?.into()),
                    _ => return Err(r.malformed()),
                });
            }
            self.sessions.insert(id, session);
        }
        if !r.is_empty() {
            let error = r.malformed();
            self.store.set_limit(MemoryLimit::decode(r.rest()).ok_or(error)?);
        }
        Ok(())
    }

    /// Starts to read a snapshot into a fresh state.
    pub fn restorer(&self) -> MachineRestorer {
        MachineRestorer { slots: self.slots, head: Vec::new(), body: None }
    }
}

/// Reads a snapshot, in any pieces.
#[derive(Debug)]
pub struct MachineRestorer {
    slots: (u16, u16),
    /// What has come of the head; empty once that is read.
    head: Vec<u8>,
    /// The state without its keys, and these, which come into a store of their own.
    body: Option<(PartitionMachine, Restorer)>,
}

impl MachineRestorer {
    /// Takes the next bytes.
    ///
    /// # Errors
    /// The snapshot is malformed, or of a later version; the sentence says how.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), String> {
        if let Some((_, store)) = &mut self.body {
            return store.push(bytes).map_err(|e| e.to_string());
        }
        self.head.extend_from_slice(bytes);
        let Some((level, head)) = split_head(&self.head) else { return Ok(()) };
        if level::NEWEST < level {
            return Err(level::too_old("this process", level::NEWEST, level));
        }
        let mut machine = PartitionMachine { level, ..PartitionMachine::new(self.slots.0, self.slots.1) };
        machine.decode_head(&self.head[head.clone()]).map_err(|e| e.to_string())?;
        let mut store = Store::restorer(self.slots.0, self.slots.1, level);
        store.set_limit(*machine.store.limit(), machine.log_time_ms);
        store.push(&self.head[head.end..]).map_err(|e| e.to_string())?;
        self.body = Some((machine, store));
        self.head = Vec::new();
        Ok(())
    }

    /// Ends the snapshot.
    ///
    /// # Errors
    /// It is incomplete or malformed.
    pub fn finish(self) -> Result<PartitionMachine, String> {
        let (mut machine, store) = self.body.ok_or("the snapshot ends before its sessions do")?;
        machine.store = store.finish().map_err(|e| e.to_string())?;
        Ok(machine)
    }
}

/// The level of a snapshot and where its head stands; `None` while not all of that has come.
fn split_head(bytes: &[u8]) -> Option<(u16, Range<usize>)> {
    let number = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let (level, at) = match number(0)? {
        0 => (u16::from_le_bytes(*bytes.get(4..)?.first_chunk()?), 6),
        _ => (level::FIRST, 0),
    };
    let head = at + 4..at + 4 + number(at)?;
    (head.end <= bytes.len()).then_some((level, head))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_store::Policy;
    use ringfort_wire::entry::EntryBuilder;

    fn incr(session: u64, seq: u64, acked: u64) -> Vec<u8> {
        entry(level::FIRST, (Command::Incr, &[b"k"]), session, seq, acked)
    }

    fn entry(level: u16, command: (Command, &[&[u8]]), session: u64, seq: u64, acked: u64) -> Vec<u8> {
        let (command, args) = command;
        let mut body = Vec::new();
        CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind: OpKind::Command, database: 0, session, seq, acked, body: &body });
        builder.finish(level, 1000, 7)
    }

    fn apply(machine: &mut PartitionMachine, index: u64, entry: &[u8]) -> String {
        let mut out = String::new();
        machine.apply(index, entry, |_, status| out = format!("{status:?}")).unwrap();
        out
    }

    fn with_session() -> PartitionMachine {
        let mut machine = PartitionMachine::new(0, 16383);
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" });
        assert_eq!(apply(&mut machine, 1, &builder.finish(1, 1, 0)), "Opened(65536)");
        machine
    }

    #[test]
    fn a_write_sent_again_is_answered_not_repeated() {
        let mut machine = with_session();
        let first = apply(&mut machine, 2, &incr(65536, 1, 0));
        assert_eq!(apply(&mut machine, 3, &incr(65536, 1, 0)), first);
        assert_ne!(apply(&mut machine, 4, &incr(65536, 2, 1)), first);
    }

    #[test]
    fn a_command_waits_for_its_level() {
        let mut machine = with_session();
        let sadd: (_, &[&[u8]]) = (Command::SAdd, &[b"s", b"member"]);
        let early = apply(&mut machine, 2, &entry(level::COLLECTIONS - 1, sadd, 65536, 1, 0));
        assert_eq!(machine.store.len(), 0, "a replica of the version before has no sets");
        let sent_again = apply(&mut machine, 3, &entry(level::COLLECTIONS, sadd, 65536, 1, 0));
        assert_eq!(sent_again, early);
        apply(&mut machine, 4, &entry(level::COLLECTIONS, sadd, 65536, 2, 0));
        assert_eq!(machine.store.len(), 1);
    }

    #[test]
    fn a_gap_executes_nothing() {
        let mut machine = with_session();
        let before = machine.store.digest();
        assert_eq!(apply(&mut machine, 2, &incr(65536, 2, 0)), "Gap(0)");
        assert_eq!(machine.store.digest(), before);
    }

    #[test]
    fn a_session_goes_on_behind_acknowledged_writes_that_are_lost() {
        let mut machine = with_session();
        apply(&mut machine, 2, &incr(65536, 1, 0));
        // 2 to 7 were acknowledged by a history that is lost.
        let next = apply(&mut machine, 3, &incr(65536, 8, 7));
        assert!(next.starts_with("Done"), "{next}");
        assert_eq!(apply(&mut machine, 4, &incr(65536, 8, 7)), next, "answered, not repeated");
        let before = machine.store.digest();
        for seq in 1..=7 {
            apply(&mut machine, 5, &incr(65536, seq, seq - 1));
            assert_eq!(machine.store.digest(), before, "a late copy of {seq} executes nothing");
        }
        assert_eq!(
            apply(&mut machine, 6, &incr(65536, 10, u64::MAX)),
            apply(&mut machine, 7, &incr(65536, 10, 9))
        );
    }

    #[test]
    fn an_unknown_session_executes_nothing() {
        let mut machine = with_session();
        assert_eq!(apply(&mut machine, 2, &incr(9, 1, 0)), "NoSession");
        assert_eq!(machine.store.len(), 0);
    }

    #[test]
    fn a_skipped_seq_is_never_executed() {
        let mut machine = with_session();
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind: OpKind::Skip, database: 0, session: 65536, seq: 1, acked: 0, body: b"" });
        apply(&mut machine, 2, &builder.finish(1, 1, 0));
        assert!(apply(&mut machine, 3, &incr(65536, 1, 0)).starts_with("Done"));
        assert_eq!(machine.store.len(), 0);
    }

    #[test]
    fn snapshot_carries_sessions() {
        let mut machine = with_session();
        let first = apply(&mut machine, 2, &incr(65536, 1, 0));
        let mut restored = restored(&mut machine);
        assert_eq!(restored.digest(), machine.digest());
        assert_eq!(apply(&mut restored, 3, &incr(65536, 1, 0)), first);
    }

    /// Opens a session at `level` and has a clock leap ahead by an hour; whether the session is there after it.
    fn survives_a_leap(level: u16, is_restored: bool) -> bool {
        const HOUR_MS: u64 = 3_600_000;
        let open = Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" };
        let skip = Op { kind: OpKind::Skip, database: 0, session: 9, seq: 1, acked: 0, body: b"" };
        let mut machine = PartitionMachine::new(0, 16383);
        for (index, op, time_ms) in
            [(1, &open, 1_000), (2, &skip, 1_000 + HOUR_MS), (3, &skip, 1_001 + HOUR_MS)]
        {
            let mut builder = EntryBuilder::default();
            builder.push(op);
            apply(&mut machine, index, &builder.finish(level, time_ms, 0));
            if is_restored {
                let before = machine.digest();
                machine = restored(&mut machine);
                assert_eq!((machine.digest(), machine.level()), (before, level));
            }
        }
        machine.sessions.contains_key(&65536)
    }

    fn restored(machine: &mut PartitionMachine) -> PartitionMachine {
        let mut bytes = Vec::new();
        machine.snapshot_begin();
        while !machine.snapshot_next(1, &mut bytes) {}
        let mut restorer = machine.restorer();
        bytes.chunks(5).try_for_each(|piece| restorer.push(piece)).unwrap();
        restorer.finish().unwrap()
    }

    #[test]
    fn a_clock_that_leaps_ahead_ends_no_session_from_level_2_on() {
        for is_restored in [false, true] {
            assert!(!survives_a_leap(level::FIRST, is_restored), "as the first version executes it");
            assert!(survives_a_leap(level::QUIET_LEAPS, is_restored));
        }
    }

    #[test]
    fn a_session_that_is_silent_for_long_is_forgotten_at_each_level() {
        for level in level::FIRST..=level::NEWEST {
            let mut machine = with_session();
            for minute in 1..=12 {
                apply(
                    &mut machine,
                    1 + minute,
                    &EntryBuilder::default().finish(level, 1 + minute * 60_000, 0),
                );
                assert_eq!(machine.sessions.is_empty(), 10 < minute, "level {level}, minute {minute}");
            }
        }
    }

    #[test]
    fn a_level_never_falls_and_a_later_one_is_not_read() {
        let mut machine = with_session();
        for level in [2, 1] {
            apply(&mut machine, 2, &EntryBuilder::default().finish(level, 5, 0));
            assert_eq!(machine.level(), 2);
        }
        machine.level = level::NEWEST + 1;
        let mut bytes = Vec::new();
        machine.snapshot_begin();
        while !machine.snapshot_next(1, &mut bytes) {}
        let refused = machine.restorer().push(&bytes).unwrap_err();
        assert!(refused.contains("install the version of Ringfort that the other nodes have"), "{refused}");
    }

    fn entry_of(ops: &[(OpKind, &[u8])]) -> Vec<u8> {
        let mut builder = EntryBuilder::default();
        for (kind, body) in ops {
            builder.push(&Op { kind: *kind, database: 0, session: 0, seq: 0, acked: 0, body });
        }
        builder.finish(1, 1000, 7)
    }

    fn command(line: &str) -> Vec<u8> {
        let words: Vec<&str> = line.split(' ').collect();
        let spec = ringfort_resp::commands::lookup(words[0].as_bytes()).unwrap();
        let mut body = Vec::new();
        CommandBody::encode(&mut body, spec.command as u16, Protocol::Resp2, words[1..].iter());
        body
    }

    #[test]
    fn a_full_partition_refuses_what_may_need_memory() {
        let mut machine = PartitionMachine::new(0, 16383);
        let limit = MemoryLimit { quota_bytes: 40, ..MemoryLimit::default() };
        apply(&mut machine, 1, &entry_of(&[(OpKind::Limit, &limit.encode())]));
        let mut index = 1;
        let mut run = |machine: &mut PartitionMachine, line: &str| {
            index += 1;
            apply(machine, index, &entry_of(&[(OpKind::Command, &command(line))]))
        };
        let oom = format!("{:?}", Status::Done(format!("-{OUT_OF_MEMORY}\r\n").as_bytes()));
        let ok = format!("{:?}", Status::Done(OK));
        assert_eq!(run(&mut machine, "SET a 12345"), ok, "38 bytes");
        assert_eq!(run(&mut machine, "SET b 12345"), ok, "the limit was not passed before it");
        for line in ["SET a 1", "APPEND a 1", "INCR n", "MSET x 1", "COPY a c"] {
            assert_eq!(run(&mut machine, line), oom, "{line}");
        }
        for line in ["GET a", "EXPIRE a 10", "PERSIST a", "DEL a"] {
            assert_ne!(run(&mut machine, line), oom, "{line}");
        }
        assert_eq!(run(&mut machine, "SET a 1"), ok, "there is room again");
    }

    #[test]
    fn nothing_is_stored_anew_far_beyond_the_limit() {
        let mut machine = PartitionMachine::new(0, 16383);
        let limit = MemoryLimit { quota_bytes: 40, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
        apply(&mut machine, 1, &entry_of(&[(OpKind::Limit, &limit.encode())]));
        let run =
            |machine: &mut _, line: &str| apply(machine, 2, &entry_of(&[(OpKind::Command, &command(line))]));
        let ok = format!("{:?}", Status::Done(OK));
        for line in ["SET a 12345", "SET b 12345", "SET c 12345"] {
            assert_eq!(run(&mut machine, line), ok);
        }
        let copied = run(&mut machine, "COPY a d");
        apply(&mut machine, 3, &EntryBuilder::default().finish(level::COLLECTIONS, 1000, 7));
        assert_ne!(run(&mut machine, "COPY a e"), copied, "the first level has no such rule");
        assert_eq!(machine.store.len(), 4);
        assert_eq!(run(&mut machine, "SET e 12345"), ok, "room is made for what is new");
    }

    #[test]
    fn a_read_without_touch_is_no_use() {
        let mut machine = PartitionMachine::new(0, 16383);
        let limit = MemoryLimit { policy: Policy::AllKeysLfu, ..MemoryLimit::default() };
        let set = command("SET a 1");
        apply(&mut machine, 1, &entry_of(&[(OpKind::Limit, &limit.encode()), (OpKind::Command, &set)]));
        let read = |body: &[u8]| {
            let mut reply = Vec::new();
            assert_eq!(machine.read(1000, 0, 0, body, &mut reply), ReadOutcome::Done);
            String::from_utf8(reply).unwrap()
        };
        let mut get = command("GET a");
        CommandBody::mark_no_touch(&mut get);
        assert_eq!(read(&get), "$1\r\n1\r\n");
        assert_eq!(read(&command("OBJECT FREQ a")), ":5\r\n");
        assert_eq!(read(&command("GET a")), "$1\r\n1\r\n");
        assert_eq!(read(&command("OBJECT FREQ a")), ":6\r\n", "the first use always counts");
    }

    #[test]
    fn snapshot_carries_the_memory_limit() {
        let mut machine = with_session();
        let before = machine.digest();
        let limit = MemoryLimit { quota_bytes: 9, ..MemoryLimit::default() };
        apply(&mut machine, 2, &entry_of(&[(OpKind::Limit, &limit.encode())]));
        assert_ne!(machine.digest(), before, "replicas with other limits are not equal");
        machine.snapshot_begin();
        let mut bytes = Vec::new();
        while !machine.snapshot_next(1, &mut bytes) {}
        let mut restorer = machine.restorer();
        restorer.push(&bytes).unwrap();
        let restored = restorer.finish().unwrap();
        assert_eq!((restored.store().limit(), restored.digest()), (&limit, machine.digest()));
    }

    #[test]
    fn an_unreadable_memory_limit_executes_nothing() {
        let mut machine = PartitionMachine::new(0, 16383);
        let entry = entry_of(&[(OpKind::Command, &command("SET a 1")), (OpKind::Limit, &[9; 21])]);
        assert!(machine.apply(1, &entry, |_, _| ()).is_err());
        assert_eq!(machine.store().len(), 0);
    }

    #[test]
    fn log_time_never_goes_back() {
        let mut machine = with_session();
        apply(&mut machine, 2, &incr(65536, 1, 0));
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" });
        apply(&mut machine, 3, &builder.finish(1, 5, 0));
        assert_eq!(machine.log_time_ms(), 1000);
    }
}
