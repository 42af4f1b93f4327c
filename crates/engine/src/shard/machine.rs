//! The replicated state machine of one partition: its keys, sessions and scripts, the slots that transactions hold, and the keys
//! for which clients are blocked.
//!
//! A *session* here is the numbered series of writes from one lane of a proxy (`proxy/src/lane.rs`), not a client's
//! connection. *Log time* is the time that the leader wrote into the entry.
//!
//! # Invariants
//! - `apply` is a function of (state, index, entry) alone: no clock, no randomness, no memory pressure.
//! - Log time goes back only by [`OpKind::TimeReturn`]. The ages of sessions and holds never do.
//! - A session's commands run at most once each, in sequence-number order (RIFL, Lee et al. 2015).

pub(super) mod always_ok;
pub(crate) mod awaited;
mod c_library;
mod costs;
mod deferred;
pub(crate) mod distributed;
mod following;
mod legacy;
pub(super) mod out_of_memory;
mod prefetch;
mod put_back;
mod read;
pub(crate) mod script;
mod sequence_numbers;
mod sessions;
mod snapshot;
mod split;
#[cfg(test)]
mod testing;
mod transaction;
mod turns;
mod unchanged;
mod unconfirmed_runs;
mod undo;
mod units;

pub(crate) use c_library::OTHER_C_LIBRARY;
pub use distributed::HoldView;
pub(crate) use prefetch::fetch_records;
pub(crate) use prefetch::{has_further_keys, prefetch_further_keys, prefetch_keys};
pub use read::ReadOutcome;
pub use sessions::{PARTITION_REPLY_BYTES_MAX, SessionBytes};
pub use snapshot::MachineRestorer;
pub(super) use split::SealStep;
pub(super) use transaction::{LongTry, TryRequest};
pub(super) use turns::Answers;
pub use turns::Turns;

use super::EntryError;
use awaited::AwaitedKeys;
use bytes::Bytes;
use c_library::AgreedAnswers;
use distributed::{Decisions, LongClaim, OpId, Queues};
use out_of_memory::{OUT_OF_MEMORY, decode_limit};
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules, level, rounding};
use ringfort_ring::ImpliedTags;
use ringfort_store::{ApplyContext, KeyLocation, Name, Store, Task};
use ringfort_wire::distributed::step_of;
use ringfort_wire::entry::{Entry, Op, OpKind};
use ringfort_wire::feed::History;
use ringfort_wire::frame::WireError;
use ringfort_wire::request::{Args, CommandBody, Status};
use ringfort_wire::stamp::Stamp;
use script::{Invocation, Scripts};
use sequence_numbers::LastNumbers;
use sessions::{KeptReply, OK, Purpose, Seq, Sessions};
use split::SplitState;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use turns::{Runner, SLICES_PER_TURN, Stopped};
pub(crate) use unconfirmed_runs::LossTimes;
use unconfirmed_runs::UnconfirmedRuns;

/// Idle time after which a session is dropped. Far longer than any proxy's deadline.
const SESSION_IDLE_MS: u64 = 10 * 60 * 1000;

/// Most that one entry adds to the idle time of sessions, from level 2 on. Otherwise a clock that jumps
/// ahead by hours would end every session, and leave the outcome of every pending write unknown.
const IDLE_CLOCK_STEP_MS: u64 = 60 * 1000;

/// Capacity of the reply buffer that is retained between entries.
const REPLY_KEPT_BYTES: usize = 1 << 10;
/// Size from which a session keeps the buffer of a reply instead of a copy.
const MOVED_REPLY_BYTES: usize = 64 << 10;

/// The state machine of a partition's Raft group.
#[derive(Debug)]
pub struct PartitionMachine {
    store: Store,
    sessions: Sessions,
    log_time_ms: u64,
    /// The rules of the highest feature level of any applied entry.
    rules: Rules,
    /// The cluster's rules, which an idle partition has not applied yet. Not replicated: only reads follow them.
    cluster_rules: Rules,
    /// The part of log time that is due to clock jumps, and does not count as idle time of sessions. A return may wrap it.
    clock_jumps_ms: u64,
    /// The latest log time from which the partition has returned; 0 if it never has.
    returned_from_ms: u64,
    /// Index of the last non-empty entry. Stored in snapshots from level 5 on.
    index: u64,
    /// Log time after which the store's watch versions are dropped; 0 if it has none.
    tracked_until_ms: u64,
    scripts: Scripts,
    slots: (u16, u16),
    queues: Queues,
    decisions: Decisions,
    awaited: AwaitedKeys,
    split: SplitState,
    last_numbers: LastNumbers,
    unconfirmed_runs: UnconfirmedRuns,
    long_claim: Option<LongClaim>,
    /// See [`Self::differing_writes`]. It is shared with tasks, and not replicated.
    differing_writes: Arc<AtomicU64>,
    /// What a running snapshot has not written of its head.
    snapshot_head: VecDeque<Bytes>,
    /// Keys evicted since this replica started. Not replicated.
    evicted_keys: u64,
    /// Decisions that the group has not counted yet. Not replicated state.
    new_commits: u64,
    /// No entry above this index has run the writes of a distributed transaction. Not replicated: a snapshot restores it
    /// as its own index.
    run_index: u64,
    /// The node that the current entry's `OOM` replies name; empty if none. No snapshot starts within an entry, so none
    /// needs to hold this.
    full_node: String,
    /// The slots for which the write that is starting has waited; empty at any other time.
    awaited_slots: Vec<ringfort_wire::distributed::HoldName>,
    /// The size up to which the leader has reserved room for scripts and transactions, in logical bytes. 0 if they may
    /// use the whole quota and the overdraft, and always below level 7.
    reserved_bytes: u64,
    /// The partition's logical bytes when the store's undo log was last opened.
    bytes_before_run: u64,
    /// The version of the store's set of following databases.
    following_version: u64,
    /// The [imports that may write](ringfort_wire::following::Following::writers) those databases.
    import_writers: u64,
    /// The history of the entries from level 9 on.
    history: History,
    /// Set while a feed wants what this replica applies. Not replicated.
    recorder: Option<Box<units::Recorder>>,
    /// Reusable reply buffer. Empty between entries.
    reply: Vec<u8>,
}

/// The inputs of one operation: its random seed, the steps per slice, the location of its first key, and its position in
/// its entry.
#[derive(Clone, Copy)]
struct OpContext {
    seed: u64,
    steps: usize,
    location: Option<KeyLocation>,
    position: usize,
}

/// The result of executing a client's operation.
enum Outcome {
    /// The reply was appended.
    Replied,
    /// A large reply was appended. The caller must give its buffer to the operation's session, which saves a copy.
    RepliedLarge,
    /// The operation was not executed, for this reason.
    Refused(Status<'static>),
    /// The operation needs more turns.
    Pending(Task),
    /// The operation was undone, and may [run again](deferred) with more memory.
    Deferred,
    /// The operation waits for a slot, as this member of its queue.
    Waiting(OpId),
}

/// The reply to a write that was skipped, or to a repeated one whose reply was acknowledged or dropped.
const REPLY_GONE: &str = "ERR outcome unknown: the reply of this write is no longer kept";

const MALFORMED: &str = "ERR malformed command";
const LEVEL_TOO_LOW: &str = "ERR this command is not supported by the feature level of the cluster";

/// The location in `store` of a command's first argument. `None` for EXEC and scripts, or if the argument is no key of
/// this store.
pub(crate) fn locate_key(store: &Store, command: &[u8]) -> Option<KeyLocation> {
    let body = CommandBody::decode(command).ok()?;
    let key = body
        .first_arg()
        .filter(|_| body.command != Command::Exec as u16 && !script::is_script(body.command))?;
    store.key_location(Name { key, database: body.database() })
}

/// Parses an encoded command. `None` if it is malformed or unknown to this version.
#[inline]
pub(crate) fn parse(command: &[u8]) -> Option<(CommandBody<'_>, Command, Args<'_>)> {
    let body = CommandBody::decode(command).ok()?;
    Some((body, Command::from_u16(body.command)?, body.args().ok()?))
}

/// Whether an encoded command is a script, or an EXEC, which may hold scripts.
#[cold]
fn may_run_script(command: &[u8]) -> bool {
    let number = command.first_chunk().map(|number| u16::from_le_bytes(*number));
    number.is_some_and(|number| number == Command::Exec as u16 || script::is_script(number))
}

/// Applies the command if it is a SET without options, or an MSET of one key, as most parts of a split MSET are.
/// Returns whether it did, in which case the reply is OK.
#[inline(always)]
fn apply_fast_set(
    store: &mut Store,
    location: Option<KeyLocation>,
    context: &ApplyContext,
    command: &[u8],
) -> bool {
    let (Some(location), Ok(body)) = (location, CommandBody::decode(command)) else { return false };
    let is_set = body.command == Command::Set as u16;
    (is_set || body.command == Command::MSet as u16)
        && store.has_database(body.database())
        && store.following() == 0
        && body.two_args().is_some_and(|args| match is_set {
            true => store.set_at(location, context, args),
            false => store.mset_at(location, context, args),
        })
}

/// Lets the next changes have the stamp of a write, if it has one.
#[inline(always)]
fn follow_stamp(store: &mut Store, body: &CommandBody<'_>) {
    #[cold]
    fn follow(store: &mut Store, body: &CommandBody<'_>, encoded: &[u8]) -> Option<()> {
        let (stamp, args) = (Stamp::decode(encoded)?, body.args().ok()?);
        let keys = Command::from_u16(body.command)?.spec().keys_among(args.len() + 1, |i| args[i - 1]);
        // A write with one rank may have no key.
        let keys = keys.map(|i| args[i - 1]).chain([&[][..]]);
        let ranks = keys.zip(stamp.ranks.iter().copied().map(u32::from_le_bytes));
        store.set_stamp(stamp.id, ranks, (stamp.parts != 0).then_some(encoded));
        Some(())
    }
    if let Some(encoded) = body.stamp() {
        follow(store, body, encoded);
    }
}

/// Checks all operations of an entry, and returns the body of the last one.
#[inline(always)]
fn validate<'a>(entry: &Entry<'a>) -> Result<&'a [u8], WireError> {
    let mut last_body = &[][..];
    for op in entry.ops() {
        let op = op?;
        last_body = op.body;
        if op.kind == OpKind::Limit && decode_limit(&op, entry.rules()).is_none() {
            return Err(WireError::Malformed("memory limit"));
        }
        if op.kind == OpKind::TimeReturn && !entry.rules().returns_time()
            || op.kind == OpKind::Await && !entry.rules().reserves_keys()
        {
            return Err(WireError::Malformed("log operation"));
        }
    }
    Ok(last_body)
}

/// Derives an operation's random seed from that of the previous operation.
fn next_seed(seed: u64) -> u64 {
    seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407)
}

impl PartitionMachine {
    /// Creates the empty state of the slots `first..=last`.
    pub fn new(first: u16, last: u16) -> Self {
        Self {
            store: Store::new(first, last),
            sessions: Sessions::default(),
            log_time_ms: 0,
            rules: Rules::FIRST,
            cluster_rules: Rules::at(level::OLDEST_SERVED),
            clock_jumps_ms: 0,
            returned_from_ms: 0,
            index: 0,
            tracked_until_ms: 0,
            scripts: Scripts::default(),
            slots: (first, last),
            queues: Queues::default(),
            decisions: Decisions::default(),
            awaited: AwaitedKeys::default(),
            split: SplitState::default(),
            last_numbers: LastNumbers::default(),
            unconfirmed_runs: UnconfirmedRuns::default(),
            long_claim: None,
            differing_writes: Arc::default(),
            snapshot_head: VecDeque::new(),
            evicted_keys: 0,
            new_commits: 0,
            run_index: 0,
            full_node: String::new(),
            awaited_slots: Vec::new(),
            reserved_bytes: 0,
            bytes_before_run: 0,
            following_version: 0,
            import_writers: 0,
            history: History::default(),
            recorder: None,
            reply: Vec::new(),
        }
    }

    /// Gives an empty state its cluster's rule for the slots of keys, in place of the rule of Redis.
    #[must_use]
    pub fn with_implied_tags(mut self, tags: &ImpliedTags) -> Self {
        self.store.set_implied_tags(tags);
        self
    }

    /// The keyspace.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Lets the simulator record the effects of entries in its own copy of a partition.
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    pub(super) fn record_changes(&mut self, classes: u16) {
        self.store.record_changes(classes);
    }

    pub(super) fn take_changes(&mut self) -> Vec<ringfort_store::Change> {
        self.store.take_changes()
    }

    pub(super) fn take_announced(&mut self, index: u64) -> Vec<Vec<u8>> {
        self.store.take_announced(index)
    }

    pub(super) fn take_changes_gap(&mut self) -> bool {
        self.store.take_changes_gap()
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Keys evicted since this replica started.
    pub(crate) fn evicted_keys(&self) -> u64 {
        self.evicted_keys
    }

    /// Time of the last applied entry, ms since 1970.
    pub fn log_time_ms(&self) -> u64 {
        self.log_time_ms
    }

    /// Makes all later fencing tokens exceed those of the log time `time_ms`.
    pub(crate) fn skip_tokens(&mut self, time_ms: u64) {
        // The snapshot of a lower level has no tokens.
        self.rules = self.rules.max(Rules::at(level::LOCKS));
        self.store.set_rules(self.rules);
        let mut tokens = *self.store.lock_tokens();
        tokens.skip_to(time_ms);
        self.store.set_lock_tokens(tokens);
    }

    /// The feature level of the state, which also determines its snapshot format.
    pub fn level(&self) -> u16 {
        self.rules.level()
    }

    /// Sets the cluster's rules, by which read-only scripts and transactions run.
    pub(super) fn set_cluster_rules(&mut self, rules: Rules) {
        self.cluster_rules = rules;
    }

    /// The rules of read-only scripts and transactions. They may arrive before the partition has applied an
    /// entry of the cluster's level.
    pub(super) fn read_rules(&self) -> Rules {
        self.rules.max(self.cluster_rules)
    }

    /// The clock that measures how long sessions are idle: log time without its jumps.
    pub fn idle_clock_ms(&self) -> u64 {
        self.log_time_ms.wrapping_sub(self.clock_jumps_ms)
    }

    pub(crate) fn returned_from_ms(&self) -> u64 {
        self.returned_from_ms
    }

    /// Sets the log time back to `time_ms`. The leader has deleted all that had expired, so no key is alive again.
    #[cold]
    fn return_time(&mut self, time_ms: u64) {
        let step_ms = self.log_time_ms.saturating_sub(time_ms);
        self.returned_from_ms = self.returned_from_ms.max(self.log_time_ms);
        self.log_time_ms -= step_ms;
        self.store.set_log_time(self.log_time_ms);
        self.clock_jumps_ms = self.clock_jumps_ms.wrapping_sub(step_ms);
        self.queues.keep_ages_over_return(step_ms);
        self.scripts.forget_exhausted();
    }

    /// Advances index, feature level and log time to those of an entry. Level and time never go back.
    #[inline(always)]
    fn follow(&mut self, index: u64, entry: &Entry<'_>) {
        (self.index, self.rules) = (index, self.rules.max(entry.rules()));
        self.full_node.clear();
        self.store.set_index(index);
        self.store.set_rules(self.rules);
        if self.rules.keeps_history() {
            self.history.push(index, entry.seed);
        }
        let passed_ms = entry.log_time_ms.saturating_sub(self.log_time_ms);
        self.log_time_ms += passed_ms;
        self.store.set_log_time(self.log_time_ms);
        if self.rules.ignores_clock_jumps() {
            self.clock_jumps_ms =
                self.clock_jumps_ms.wrapping_add(passed_ms.saturating_sub(IDLE_CLOCK_STEP_MS));
        }
        if !self.queues.is_empty() {
            self.queues.dismiss_behind_stuck(self.log_time_ms);
        }
    }

    /// Applies one entry to completion. `answer` receives each operation's position in the entry and its outcome, unless
    /// the operation waits for a slot that a transaction holds.
    ///
    /// # Errors
    /// The entry is malformed, or needs another C library. The replica must stop.
    pub fn apply(
        &mut self,
        index: u64,
        entry: &[u8],
        mut answer: impl FnMut(usize, Status<'_>),
    ) -> Result<(), EntryError> {
        let mut turns = Turns::new(usize::MAX);
        // A task may pause whatever its budget is.
        loop {
            self.apply_entry(&mut turns, index, entry, &mut answer)?;
            if !turns.is_stopped() {
                return Ok(());
            }
        }
    }

    /// Like [`PartitionMachine::apply`], but pauses when the turn's budget is spent.
    ///
    /// While `turns` [is stopped](Turns::is_stopped), the caller must pass the same entry again, and must neither read
    /// the state nor start a snapshot.
    ///
    /// # Errors
    /// As for [`PartitionMachine::apply`].
    pub fn apply_in_turns(
        &mut self,
        turns: &mut Turns,
        index: u64,
        entry: &[u8],
        mut answer: impl FnMut(usize, Status<'_>),
    ) -> Result<(), EntryError> {
        self.apply_entry(turns, index, entry, &mut answer)
    }

    /// [`PartitionMachine::apply_in_turns`] for a running replica, which also answers the writes that have waited.
    pub(super) fn apply_entry(
        &mut self,
        turns: &mut Turns,
        index: u64,
        entry: &[u8],
        answers: &mut impl Answers,
    ) -> Result<(), EntryError> {
        // The reads that this thread has executed since the last call may use any C library.
        rounding::forget_foreign_results();
        self.apply_ops(turns, index, entry, &mut AgreedAnswers(answers))?;
        if rounding::has_foreign_result() { Err(EntryError::OtherCLibrary) } else { Ok(()) }
    }

    #[inline(always)]
    fn apply_ops(
        &mut self,
        turns: &mut Turns,
        index: u64,
        entry: &[u8],
        answers: &mut impl Answers,
    ) -> Result<(), WireError> {
        if entry.is_empty() {
            return Ok(()); // a no-op, such as a new leader's first entry
        }
        // First finish the long command at which the entry paused, if there is one.
        if turns.is_stopped() && !self.resume_running(turns, entry, answers)? {
            return Ok(());
        }
        // Validate the whole entry up front, so that a malformed one is never half applied.
        let entry = Entry::decode(entry)?;
        let last_body = validate(&entry)?;
        if (self.seal().is_some() || SealStep::is_step(last_body))
            && self.apply_at_seal(index, &entry, answers)
        {
            return Ok(());
        }
        (turns.waits_to_start_script, turns.waits_for_link) = (false, None);
        // Resume where the entry paused, or else start it by advancing the log time.
        let Stopped { position: first, mut seed, .. } = turns.stopped.take().unwrap_or_else(|| {
            self.follow(index, &entry);
            if self.recorder.is_some() {
                self.begin_recorded_entry();
            }
            Stopped { position: 0, seed: entry.seed, running: None }
        });
        let (steps, mut reply) = (turns.steps, std::mem::take(&mut self.reply));
        let mut ops = entry.ops().map_while(Result::ok);
        ops.by_ref().take(first).for_each(drop);
        let may_wait = !turns.may_start_script || !turns.congested.is_empty();
        for position in first.. {
            if !self.end_unit(turns) {
                turns.stopped = Some(Stopped { position, seed, running: None });
                return Ok(());
            }
            self.follow_fills();
            // Waiting writes and holds whose slots the previous operation has freed come before the next operation.
            if self.queues.has_due()
                && let Err(running) = self.serve_queues(turns, &mut seed, answers)
            {
                turns.stopped = Some(Stopped { position, seed, running });
                return Ok(());
            }
            let from_here = ops.clone();
            let Some(op) = ops.next() else { break };
            // Pause between operations if resources or the budget have run out. This affects only when the rest is
            // applied, not its result, so replicas may pause at different places.
            if may_wait && turns.must_wait(position, op.kind, op.body) || turns.is_spent() {
                turns.stopped = Some(Stopped { position, seed, running: None });
                return Ok(());
            }
            // Record the position, so that a panic can be attributed to this operation.
            super::skip::reach(position);
            let location = turns.prefetched.get_mut().take(&self.store, (index, position), from_here);
            seed = next_seed(seed);
            self.store.set_position(position);
            match op.kind {
                OpKind::OpenSession => {
                    // The position in the log is unique, and the same on every replica.
                    let id = index << 16 | position as u64;
                    // Snapshots of older levels cannot store a session's bound.
                    let bound = if self.rules.bounds_kept_replies() { op.body } else { &[] };
                    self.sessions.open(id, bound, self.idle_clock_ms());
                    answers.answer(position, Status::Opened(id));
                }
                OpKind::Expire => turns.spent += self.apply_expire(&op),
                OpKind::TimeReturn => self.return_time(entry.log_time_ms),
                OpKind::Track => turns.spent += self.apply_track(op.body),
                OpKind::Await => turns.spent += self.apply_await(op.body),
                OpKind::Limit => self.apply_limit(&op, entry.rules()),
                OpKind::Evict => turns.spent += self.apply_evict(&op),
                OpKind::Command | OpKind::Skip => {
                    let op_context = OpContext { seed, steps, location, position };
                    let outcome = match op.session {
                        0 => self.execute(&op, op_context, &mut reply),
                        _ => self.apply_in_session(&op, op_context, &mut reply),
                    };
                    turns.spent += self.store.take_spent();
                    if self.store.has_costs() {
                        answers.report_costs(position, &self.store);
                    }
                    match outcome {
                        Outcome::Replied => answers.answer(position, Status::Done(&reply)),
                        Outcome::RepliedLarge => {
                            let answer = |reply: &[u8]| answers.answer(position, Status::Done(reply));
                            let kept = KeptReply::of_buffer(std::mem::take(&mut reply), answer);
                            self.sessions.keep(op.session, op.seq, kept, self.rules);
                        }
                        Outcome::Refused(status) => answers.answer(position, status),
                        Outcome::Deferred => answers.answer(position, self.defer(&op, turns)),
                        Outcome::Waiting(id) => answers.postpone(position, id),
                        Outcome::Pending(task) => {
                            let running = Some((task, Runner::Op { session: op.session, seq: op.seq }));
                            turns.stopped = Some(Stopped { position: position + 1, seed, running });
                            return Ok(());
                        }
                    }
                    reply.clear();
                }
            }
        }
        if self.recorder.is_some() {
            self.end_recorded_entry();
        }
        reply.shrink_to(REPLY_KEPT_BYTES);
        self.reply = reply;
        // Drop at most one idle session per entry, to keep the cost of an entry bounded.
        self.sessions.forget_if_idle(self.idle_clock_ms().saturating_sub(SESSION_IDLE_MS));
        self.split.forget_old_remains(self.idle_clock_ms());
        self.forget_idle_watch_versions();
        Ok(())
    }

    /// Applies an `Expire`. Returns the steps that it spent.
    fn apply_expire(&mut self, op: &Op<'_>) -> usize {
        let Some((at, key)) = op.body.split_first_chunk::<8>() else { return 0 };
        let name = Name { key, database: self.database_of(op) };
        self.record_expiry(name);
        // A transaction sees its keys as they were at its grant, and a claim as they were at their fill. Only what had
        // expired by then may go.
        let mut at_ms = u64::from_le_bytes(*at).min(self.held_since_ms(name).unwrap_or(u64::MAX));
        // A read may have queued the deletion before the time returned.
        if self.rules.returns_time() {
            at_ms = at_ms.min(self.log_time_ms);
        }
        self.store.expire(name, at_ms);
        self.store.take_spent()
    }

    /// Applies an `Evict`. Returns the steps that it spent.
    fn apply_evict(&mut self, op: &Op<'_>) -> usize {
        let Some((version, key)) = op.body.split_first_chunk::<8>() else { return 0 };
        let name = Name { key, database: self.database_of(op) };
        // The key survives if a write has changed it since the leader chose it, or it is held or reserved.
        let is_evicted =
            self.held_since_ms(name).is_none() && self.store.evict(name, u64::from_le_bytes(*version));
        self.evicted_keys += u64::from(is_evicted);
        self.store.take_spent()
    }

    /// Applies a `Limit` of an entry with these rules.
    fn apply_limit(&mut self, op: &Op<'_>, rules: Rules) {
        let Some((limit, node)) = decode_limit(op, rules) else { return };
        self.store.set_limit(limit);
        self.reserved_bytes = if rules.has_budgets() { op.acked } else { 0 };
        node.clone_into(&mut self.full_node);
    }

    /// The database of an `Expire` or `Evict`. Below level 7 its fifth bit means nothing.
    fn database_of(&self, op: &Op<'_>) -> u8 {
        op.database % self.rules.databases()
    }

    /// Runs one slice of a task that was started on this state. Returns the reply once the task is complete.
    pub(crate) fn resume(&mut self, task: &mut Task) -> Option<Vec<u8>> {
        let reply = task.resume(&mut self.store);
        self.store.take_spent();
        reply
    }

    /// Executes the operation if it is the next in its session. A duplicate gets the kept reply instead.
    fn apply_in_session(&mut self, op: &Op<'_>, op_context: OpContext, reply: &mut Vec<u8>) -> Outcome {
        match self.sessions.check(op.session, op.seq, op.acked, self.idle_clock_ms()) {
            None => return Outcome::Refused(Status::NoSession),
            Some(Seq::Gap { last }) => return Outcome::Refused(Status::Gap(last)),
            // The proxy distinguishes this from a real gap by its seq being `last + 1`. A skip adds no bytes, so it
            // always passes.
            Some(Seq::Full { last }) if self.rules.bounds_kept_replies() && op.kind != OpKind::Skip => {
                return Outcome::Refused(Status::Gap(last));
            }
            Some(Seq::Repeated(Some(kept))) => {
                reply.extend_from_slice(kept);
                self.store.count_spent(kept.len() / super::reads::BYTES_PER_STEP);
                return Outcome::Replied;
            }
            // A proxy may acknowledge the seq of a write that still waits for a slot.
            Some(Seq::Repeated(None)) if self.rules.has_long_holds() => {
                return self.repeat_waiting(op, reply);
            }
            Some(Seq::Repeated(None)) => {
                ReplyWriter::new(reply, Protocol::Resp2).error(REPLY_GONE);
                return Outcome::Replied;
            }
            Some(Seq::Waiting) => return self.repeat_waiting(op, reply),
            Some(Seq::Next | Seq::Full { .. }) => {}
        }
        let kept = if op.kind == OpKind::Skip {
            // The proxy gave this write up. Consume its seq, so that a late copy cannot execute.
            ReplyWriter::new(reply, Protocol::Resp2).error(REPLY_GONE);
            KeptReply::Skipped
        } else {
            match self.execute(op, op_context, reply) {
                Outcome::Replied if MOVED_REPLY_BYTES <= reply.len() => return Outcome::RepliedLarge,
                Outcome::Replied => KeptReply::of(reply),
                waiting @ Outcome::Waiting(_) => {
                    self.sessions.keep(op.session, op.seq, KeptReply::Waiting, self.rules);
                    return waiting;
                }
                // No other outcome uses the seq yet.
                unanswered => return unanswered,
            }
        };
        self.sessions.keep(op.session, op.seq, kept, self.rules);
        Outcome::Replied
    }

    /// Executes a command, unless it must wait for a slot that a transaction holds or for a reserved key.
    #[inline(always)]
    fn execute(&mut self, op: &Op<'_>, op_context: OpContext, reply: &mut Vec<u8>) -> Outcome {
        if self.may_delay_commands()
            && let Some(outcome) = self.wait_for_slots(op, op_context, reply)
        {
            return outcome;
        }
        self.execute_now(op, op_context, reply)
    }

    /// Executes a command, or starts it if it is long.
    #[inline(always)]
    fn execute_now(&mut self, op: &Op<'_>, op_context: OpContext, reply: &mut Vec<u8>) -> Outcome {
        let context = ApplyContext { log_time_ms: self.log_time_ms, seed: op_context.seed };
        if !self.store.is_full() && apply_fast_set(&mut self.store, op_context.location, &context, op.body) {
            reply.extend_from_slice(OK);
            return Outcome::Replied;
        }
        let outcome = self.execute_any(op, op_context, reply);
        self.name_full_node(reply);
        outcome
    }

    /// Decodes a command and passes it to the store, or to the code for transactions or scripts.
    fn execute_any(&mut self, op: &Op<'_>, op_context: OpContext, reply: &mut Vec<u8>) -> Outcome {
        let parsed = CommandBody::decode(op.body).and_then(|body| {
            let args = body.args()?;
            Ok((body, args))
        });
        // To an older replica, a command of an unsharded database is malformed.
        match parsed {
            Ok((body, args)) if self.store.has_database(body.database()) => {
                debug_assert_ne!(
                    crate::failpoint::limit("fatal_command", u64::MAX),
                    u64::from(body.command),
                    "a failpoint"
                );
                self.store.select(body.database());
                self.store.set_importing(body.is_import());
                follow_stamp(&mut self.store, &body);
                let mut writer = ReplyWriter::new(reply, body.protocol);
                let known = Command::from_u16(body.command);
                // Go by the log's feature level, not this binary's, so that old and new replicas give the same reply.
                match known.filter(|command| self.rules.knows(command.spec())) {
                    // An import sends `Follow` before it may write, and again when it has ended.
                    Some(command) if self.is_of_ended_import(&body) && command != Command::Follow => {
                        writer.error(following::ENDED_IMPORT);
                    }
                    Some(command) if self.is_out_of_memory(command, &body) => {
                        writer.error(OUT_OF_MEMORY);
                    }
                    Some(command) => {
                        let spent_before = self.store.spent();
                        let mut task = self.begin_command(op, op_context, &body, command, &args, &mut writer);
                        let spent = self.store.spent().saturating_sub(spent_before);
                        costs::note_if_costly(&self.store, op.body, spent, task.as_mut());
                        if let Some(mut task) = task {
                            // Run the first slice at once, since a potentially long command is often short: LREM may
                            // find its element early.
                            let Some(whole) = task.resume(&mut self.store) else {
                                return Outcome::Pending(task);
                            };
                            writer.raw(&whole);
                        }
                        // Only a deferred run ends without a reply.
                        if reply.is_empty() {
                            return Outcome::Deferred;
                        }
                        self.sequence_number(reply);
                    }
                    None => writer.error(LEVEL_TOO_LOW),
                }
            }
            // A step has fields in place of arguments.
            _ if self.rules.has_holds() && step_of(op.body).is_some() => {
                return self.apply_step(op, op_context, reply);
            }
            _ => ReplyWriter::new(reply, Protocol::Resp2).error(MALFORMED),
        }
        Outcome::Replied
    }

    /// Executes a command that may run here, or returns the task that continues it.
    #[inline(always)]
    fn begin_command(
        &mut self,
        op: &Op<'_>,
        op_context: OpContext,
        body: &CommandBody<'_>,
        command: Command,
        args: &[&[u8]],
        writer: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let OpContext { seed, steps, location, .. } = op_context;
        // Redis serves a blocked client at the fill, so its element must not expire on the way.
        let filled_ms =
            self.claimed_reservation(op.body).map_or(u64::MAX, |reservation| reservation.since_ms);
        let context = ApplyContext { log_time_ms: self.log_time_ms.min(filled_ms), seed };
        match command {
            Command::Exec => {
                let growth = self.growth_limit(op.session != 0);
                self.exec(context, body, args, growth, steps, writer)
            }
            _ if command.is_script() => {
                let invocation = Invocation::new(body, command, args);
                let growth = self.growth_limit(op.session != 0);
                self.apply_script(invocation, seed, growth, steps, writer)
            }
            Command::ConfirmSequenceNumbers => {
                self.confirm_sequence_numbers(args, writer);
                None
            }
            _ if command.is_about_scripts() => {
                self.scripts.execute_admin(command, args, &self.store, self.rules, writer);
                None
            }
            Command::LockAcquire => {
                self.store.acquire_lock(&context, args, writer);
                None
            }
            Command::PutBack => {
                // The elements were popped before the database began to follow, and must not be lost.
                self.store.set_importing(self.store.is_following(body.database()));
                self.put_back(context, body.database(), args, steps, writer)
            }
            _ if put_back::is_blocking_pop(command) => {
                self.pop_for_hub(context, (body.database(), command), args, steps, writer)
            }
            Command::Follow => {
                self.apply_follow(args, writer);
                None
            }
            _ if let Some(location) = location => {
                self.store.apply_at(location, &context, command, args, steps, writer)
            }
            _ => self.store.apply_begin(&context, command, args, steps, writer),
        }
    }

    /// Every session and the number of its last executed write.
    pub fn sessions(&self) -> impl Iterator<Item = (u64, u64)> {
        self.sessions.lasts()
    }

    /// The last executed seq of a session, and the bytes of replies that it can still keep before it is full.
    pub(super) fn session_room(&self, session: u64) -> Option<(u64, usize)> {
        self.sessions.room(session)
    }

    /// The first and the last slot of the partition.
    pub fn slots(&self) -> (u16, u16) {
        self.slots
    }

    /// Every reply that is kept: session, seq, hash.
    pub fn reply_hashes(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.sessions.reply_hashes()
    }

    /// The sizes of the replies that each session keeps.
    pub fn session_bytes(&self) -> Vec<SessionBytes> {
        self.sessions.sizes().collect()
    }

    /// Bytes of kept replies in this replica's memory.
    #[inline]
    pub(super) fn held_reply_bytes(&self) -> usize {
        self.sessions.held_bytes() + self.split.held_reply_bytes()
    }

    /// Frees the bytes of all kept replies. The replicated state stays the same.
    pub(super) fn drop_replies(&mut self) {
        self.sessions.drop_replies(0, 0, self.rules);
        self.split.drop_replies(self.rules);
    }

    /// Whether write `seq` of `session` is applied. Also `true` for an unknown session, since that write will never
    /// come.
    pub(crate) fn is_applied(&self, session: u64, seq: u64) -> bool {
        seq == 0 || self.sessions.last(session).is_none_or(|last| seq <= last)
    }

    /// Digest of keys and sessions: equal on all replicas at the same index.
    pub fn digest(&self) -> u64 {
        self.store.digest() ^ self.head_digest()
    }

    /// Spends up to `steps` steps on freeing memory, and returns whether work may remain. Has no observable effect on the
    /// state.
    pub(crate) fn reclaim(&mut self, steps: usize) -> bool {
        self.store.reclaim(steps)
    }

    /// See [`Store::start_relocation`].
    pub(crate) fn start_relocation(&mut self) {
        self.store.start_relocation();
    }

    /// An empty state of the same slots.
    pub(crate) fn emptied(&self) -> Self {
        Self::new(self.slots.0, self.slots.1)
    }
}

#[cfg(test)]
mod tests;
