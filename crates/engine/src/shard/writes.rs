//! The write path of a group. A write is queued, batched into one entry with the other writes of its turn, proposed,
//! applied once committed, and answered.
//!
//! The worker drives these steps from `crates/engine/src/worker/core/rounds/mod.rs`. `PartitionMachine::apply_entry` (`machine.rs`)
//! executes the entry, and each reply goes through `Ports::reply` to the write's `Origin`, such as a proxy's link.
//!
//! At most [`INFLIGHT_MAX`](super::INFLIGHT_MAX) entries are in flight, or more small ones to distant followers and under
//! [`acknowledge leader`](super::acceptance). The queue is bounded in bytes, and a write that does not fit is answered `Busy`.

use super::acceptance::Acceptance;
use super::expiry::Deletions;
use super::machine::Answers as _;
use super::memory::{Change, entry_bounds};
use super::reads::BYTES_PER_STEP;
use super::status::ExpiredCounts;
use super::timing::EntryTimes;
use super::transactions::overtaking::{Overtaking, ends_hold, is_holders_piece};
use super::write_queue::{Batch, WriteQueue};
use super::{ApplyCause, ApplyError, Group, Machine, Origin, Ports, Submission, raft};
use crate::clock::Now;
use crate::log::LogEntry;
use ringfort_wire::entry::{Entry, Op, OpKind};
use ringfort_wire::request::{CommandBody, Status};
use std::collections::VecDeque;

/// How many times the usual number of entries may be in flight, if they are small.
const INFLIGHT_FACTOR: usize = 64;
/// Bytes of queued writes from which a proposal needs a part of the turn's budget.
const LARGE_PROPOSAL_BYTES: usize = 64 << 10;
/// Size from which an entry's bytes count as work when it is applied. Storing a value takes few steps, whatever its size.
const LARGE_ENTRY_BYTES: usize = 256 << 10;

/// The writes that a leader has not answered or applied yet.
#[derive(Debug, Default)]
pub(super) struct Writes {
    pub(super) queue: WriteQueue,
    /// The entries that are proposed and not yet applied, oldest first.
    pub(super) inflight: VecDeque<Inflight>,
    /// `None` unless this leader gets writes under `acknowledge leader`.
    pub(super) acceptance: Option<Box<Acceptance>>,
    /// The bytes of the queue, if it had only steps that end holds after its last addition; otherwise 0.
    step_bytes: usize,
    pub(super) overtaking: Overtaking,
    /// The last batch with a step that was answered before it was applied.
    pub(super) foreseen_batch: u64,
    /// The error for a `Try` that has writes, while the node accepts none.
    pub(super) refusal: Option<&'static [u8]>,
}

/// What a leader remembers of an entry that it has proposed.
#[derive(Debug)]
pub(super) struct Inflight {
    pub(super) batch: u64,
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) proposed_us: u64,
    pub(super) times: EntryTimes,
    pub(super) origins: Vec<Origin>,
    pub(super) change: Change,
}

impl Inflight {
    #[inline]
    pub(super) fn is_of(&self, entry: &LogEntry) -> bool {
        (self.index, self.term) == (entry.index, entry.term)
    }
}

impl Writes {
    /// Whether `batch` and all earlier batches are applied, or were lost with the leadership.
    ///
    /// Reads wait for batch numbers because a batch's log index is unknown until it is proposed: membership changes and
    /// empty entries may come first.
    #[inline]
    pub(super) fn is_batch_done(&self, batch: u64) -> bool {
        let queued = self.queue.front().map(|b| b.number);
        self.inflight.front().map(|i| i.batch).or(queued).is_none_or(|oldest| batch < oldest)
    }

    pub(super) fn growth_in_flight(&self) -> u64 {
        self.inflight.iter().map(|entry| entry.change.estimated_growth()).fold(0, u64::saturating_add)
    }

    /// Whether the node accepts no writes.
    #[inline]
    pub(super) fn are_refused(&self) -> bool {
        self.refusal.is_some()
    }
}

impl Group {
    /// Queues a write; see [`OpKind`]. It is answered once it is applied, or when it is refused or lost.
    pub(crate) fn write(&mut self, kind: OpKind, s: Submission<'_>, ports: &mut impl Ports) {
        if !self.cx.raft.is_leader() {
            ports.reply(s.origin, Status::NotLeader(self.cx.leader_hint()));
            return;
        }
        // The steps that end a hold must not be turned away because of writes that may be waiting for that hold.
        let ends_hold = ends_hold(kind, s.body);
        if ends_hold && self.transactions.delays(&s) {
            return;
        }
        if kind == OpKind::Command && self.transactions.takes_copy(&self.cx, &s, ports) {
            return;
        }
        if let Some(busy) =
            self.scripts.busy_error(&self.cx).filter(|_| kind == OpKind::Command && !ends_hold)
        {
            ports.reply(s.origin, Status::Refused(busy));
            return;
        }
        // An empty queue accepts a write of any size; otherwise an oversized one could never succeed. Those steps do not
        // count here, because each refusal makes attempts release their holds, just ahead of the write's next copy.
        let (queued, limit) = (self.cx.writes.queue.bytes(), self.cx.limits.queue_bytes);
        let has_only_steps = queued == 0 || queued == self.cx.writes.step_bytes;
        let is_piece = is_holders_piece(kind, s.session, s.body);
        if queued + s.body.len() > limit
            && if ends_hold || is_piece { queued > 2 * limit } else { !has_only_steps }
        {
            ports.reply(s.origin, Status::Busy);
            return;
        }
        self.cx.counters.writes += 1;
        self.cx.push(
            s.origin,
            &Op { kind, database: 0, session: s.session, seq: s.seq, acked: s.acked, body: s.body },
        );
        self.cx.writes.step_bytes =
            if ends_hold && has_only_steps { self.cx.writes.queue.bytes() } else { 0 };
        if ends_hold {
            self.cx.writes.note_overtaking_step();
        } else if is_piece {
            self.cx.writes.note_holders_piece();
        } else if CommandBody::is_acceptable(s.body) {
            self.note_acceptable_write();
        }
    }

    /// The number that the writes of `entry` had in the queue, if this replica has proposed and not yet applied them.
    pub fn batch_of(&self, entry: &LogEntry) -> Option<u64> {
        self.cx.writes.inflight.iter().find(|own| own.is_of(entry)).map(|own| own.batch)
    }

    /// Whether [`Group::write_with`] may be called.
    #[inline]
    pub(crate) fn takes_writes(&self) -> bool {
        self.cx.raft.is_leader()
            && self.cx.writes.queue.bytes() < self.cx.limits.queue_bytes / 2
            && !self.has_overdue_script()
            && !self.sealing.is_active(&self.cx)
    }

    /// Queues a command without a session, whose `body_bytes` are encoded straight into the entry.
    #[inline]
    pub(crate) fn write_with(
        &mut self,
        origin: Origin,
        body_bytes: usize,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let op = Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &[] };
        self.cx.push_with(origin, body_bytes, |builder| builder.push_with(&op, body_bytes, encode));
    }

    #[inline]
    pub(crate) fn is_batch_done(&self, batch: u64) -> bool {
        self.cx.writes.is_batch_done(batch)
    }

    /// Whether queued writes, deletions of expired keys or evictions could be proposed now.
    pub(crate) fn has_proposable(&self) -> bool {
        if self.sealing.is_next(&self.cx) {
            return self.sealing.has_work(&self.cx);
        }
        self.may_propose_any() || self.may_have_overtaking_steps() && self.may_propose_steps()
    }

    /// Whether the steps that end holds may be proposed although the usual entries in flight wait for a long command.
    fn may_propose_steps(&self) -> bool {
        self.delays_batches()
            && self.cx.writes.inflight.len() < INFLIGHT_FACTOR * self.cx.limits.inflight_entries
            && self.cx.raft.is_leader()
            && !self.cx.raft.is_transferring()
    }

    #[inline]
    fn may_propose_any(&self) -> bool {
        (!self.cx.writes.queue.is_empty()
            && (!self.expiry.are_writes_held(&self.cx) && !self.memory.delays_writes()
                || self.may_have_overtaking_steps())
            || self.expiry.has_search_to_do(&self.cx)
            || self.memory.has_keys_to_examine(&self.cx))
            && (self.cx.writes.inflight.len() < self.cx.limits.inflight_entries
                || self.has_room_for_small_entry())
            && !self.memory.awaits_entries(&self.cx)
            && self.cx.raft.is_leader()
            && !self.cx.raft.is_transferring()
    }

    /// Whether the queued writes may be proposed although the usual number of entries is in flight. Otherwise they would
    /// wait for a second long round trip, or for a first one that their clients need not wait for. All entries together
    /// stay within the bytes of the usual number, on which the memory budget relies.
    fn has_room_for_small_entry(&self) -> bool {
        let usual = self.cx.limits.inflight_entries;
        // Behind a long command, a write that is not yet in the log can still be refused.
        let is_distant = self.cx.times.are_commits_slow()
            && !self.cx.writes.queue.is_empty()
            && !self.cx.long.delays_entries();
        (is_distant || self.cx.writes.has_queued_acceptable_write())
            && self.cx.writes.inflight.len() < INFLIGHT_FACTOR * usual
            && self.cx.writes.growth_in_flight()
                < (usual as u64).saturating_sub(1) * self.memory.usual_entry_growth(&self.cx)
    }

    /// Like [`Group::propose`], unless `admits` refuses the bytes of the queued writes.
    #[inline]
    pub(crate) fn propose_if(
        &mut self,
        admits: impl FnOnce(usize) -> bool,
        now: Now,
        ports: &mut impl Ports,
    ) {
        // A membership change that this turn applies needs the time in any case, to end the lease.
        self.cx.now_us = now.boot_us;
        let bytes = self.cx.writes.queue.bytes();
        if bytes < LARGE_PROPOSAL_BYTES || !self.has_proposable() || admits(bytes) {
            self.propose(now, ports);
        }
    }

    /// Proposes the queued writes as log entries, while there is room for more in flight.
    pub(crate) fn propose(&mut self, now: Now, ports: &mut impl Ports) {
        self.cx.now_us = now.boot_us;
        // The partition may have restarted elsewhere, and would never see a write that is acknowledged here.
        if !self.cx.lease.covers_node(now.boot_us) {
            self.cx.raft.allow_leading(false);
        }
        // The clock may have jumped since the last tick, and the next incarnation's tokens must exceed all of this one.
        if self.is_past_time_limit(now) {
            self.cx.raft.allow_leading(false);
        }
        self.check_role(ports);
        while self.has_proposable() {
            let (mut batch, change) = if self.sealing.is_next(&self.cx) {
                let Some(step) = self.next_seal_entry(ports) else { continue };
                step
            } else {
                let is_usual = !self.may_have_overtaking_steps() || self.may_propose_any();
                let next = if is_usual { self.next_entry(now) } else { None };
                let Some(next) = next.or_else(|| self.take_overtaking_steps()) else { return };
                next
            };
            // The leader puts the time and a random seed into the entry, so that applying it is deterministic.
            let log_time = self.cx.stamp(now);
            self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(now.wall_ms | 1);
            // This node's map may lag behind the log, and the level must never go back.
            let level = self.cx.replicas.level.max(self.cx.machine.level());
            let data = batch.builder.finish(level, log_time, self.seed);
            self.cx.writes.queue.reuse_builder(batch.builder);
            let is_measured = change.is_measured;
            let copy = self.cx.writes.acceptance.is_some().then(|| data.clone());
            self.cx.issue_round(now.boot_us);
            match self.cx.raft.propose(data) {
                Ok(index) => {
                    self.cx.writes.inflight.push_back(Inflight {
                        batch: batch.number,
                        index,
                        term: self.cx.raft.term(),
                        proposed_us: now.boot_us,
                        times: self.cx.times.propose(batch.number, now.boot_us),
                        origins: batch.origins,
                        change,
                    });
                    if let Some(data) = copy {
                        self.accept_writes(&data, now, ports);
                    }
                }
                // The engine dropped the entry, so it is in no log and the writes can safely go to another node.
                Err(_) => {
                    self.sealing = Default::default();
                    self.memory.forget(&change);
                    for origin in batch.origins {
                        ports.reply(origin, Status::NotLeader(""));
                    }
                }
            }
            // The next entry of any partition on this node must see the growth, and the append message carries it.
            if is_measured {
                self.memory.update_account(&mut self.cx);
            }
        }
    }

    /// Builds the next entry: deletions of expired keys, then evictions, then the oldest queued writes. If the writes
    /// must wait, the deletions go alone. Returns `None` if there is nothing to propose now.
    #[inline]
    fn next_entry(&mut self, now: Now) -> Option<(Batch, Change)> {
        self.cx.writes.queue.limit_front(entry_bounds(&self.cx));
        let mut change = Change::default();
        let deletions = self.expiry.prepare(&mut self.cx, &mut self.memory, now, &mut change);
        // Expired keys go first, so this partition evicts nothing while it has any.
        if self.memory.has_keys_to_examine(&self.cx)
            && deletions.as_ref().is_none_or(|deletions| deletions.builder.is_empty())
            && let Some(evictions) = self.memory.take_evictions(&self.cx, &self.expiry)
        {
            return Some(evictions);
        }
        let Some(deletions) = deletions else {
            let batch = self.memory.take_writes(&mut self.cx, 0, &mut change)?;
            return Some((batch, change));
        };
        let Deletions { mut builder, delays_writes } = deletions;
        let Self { cx, memory, .. } = self;
        let writes = if delays_writes { None } else { memory.take_writes(cx, builder.len(), &mut change) };
        if builder.is_empty() {
            return Some((writes?, change));
        }
        let writes = writes.unwrap_or_else(|| {
            change.add_no_writes();
            Batch { number: self.cx.writes.queue.next_batch(), ..Batch::default() }
        });
        // Replies are matched to origins by position, so each deletion needs a placeholder.
        let origins = std::iter::repeat_n(Origin::None, builder.len()).chain(writes.origins).collect();
        builder.append(&writes.builder);
        Some((Batch { number: writes.number, builder, origins }, change))
    }

    /// Whether entries are proposed and not yet applied.
    pub(crate) fn has_inflight(&self) -> bool {
        !self.cx.writes.inflight.is_empty()
    }

    /// Applies committed entries in order. Those that do not finish in this turn are held for later turns.
    pub(super) fn apply(&mut self, entries: &[LogEntry], ports: &mut impl Ports) -> Result<(), ApplyError> {
        let mut applied = None;
        self.cx.long.turns.begin();
        for entry in entries {
            // Once one entry is held, all later ones must queue behind it.
            match !self.cx.long.delays_entries() && self.apply_entry(entry, ports)? {
                true => applied = Some(entry.index),
                false => self.delay_entry(entry),
            }
        }
        applied.into_iter().for_each(|index| self.cx.raft.applied(index));
        Ok(())
    }

    /// Applies an entry, or resumes applying it. Returns whether it is complete; until then it stays in flight.
    pub(super) fn apply_entry(
        &mut self,
        entry: &LogEntry,
        ports: &mut impl Ports,
    ) -> Result<bool, ApplyError> {
        // Fail the proposals that this entry has passed or, if it comes from another term, overwritten.
        self.lose_inflight(entry.index, ports);
        let is_own = self.cx.writes.inflight.front().is_some_and(|own| own.is_of(entry));
        if !is_own {
            self.lose_inflight(entry.index + 1, ports);
        }
        if entry.kind != raft::ENTRY_NORMAL {
            return self.apply_change(entry).map(|()| true);
        }
        let (lookups, expired_before) = (self.cx.lookups(), ExpiredCounts::of(self.cx.store()));
        if !is_own && !entry.data.is_empty() {
            // The proposer's time may be behind this replica's extrapolated time, which would expire keys early here.
            self.cx.floor = super::time::Floor::NONE;
        }
        if is_own && let Some(own) = self.cx.writes.inflight.front_mut() {
            own.times.started_us.get_or_insert(self.cx.times.turn_us);
        }
        if is_own && self.cx.is_sealed() {
            self.refuse_own_entry(&entry.data, ports);
        }
        // Only the proposer has clients to answer.
        let own = self.cx.writes.inflight.front_mut().filter(|_| is_own);
        let origins = own.map_or(&mut [][..], |own| &mut own.origins);
        if ports.has_congested_links() || !self.cx.long.turns.congested.is_empty() {
            super::backpressure::find_congested(&mut self.cx.long.turns, origins, ports);
        }
        let mut recipients = self.transactions.recipients(origins, ports);
        let (id, known) = (self.cx.id, self.cx.limits.feature_level);
        let cannot = |cause| ApplyError::new(id, entry.index, cause);
        let check_level = |needed: u16| match needed <= known {
            true => Ok(()),
            false => Err(cannot(ApplyCause::NewerLevel { known, needed })),
        };
        // Stop rather than apply an entry that this version might interpret differently from the other replicas.
        check_level(Entry::level_of(&entry.data))?;
        Entry::check_draft(&entry.data).map_err(|other| cannot(ApplyCause::OtherDraft(other)))?;
        let (evicted_before, spent_before) = (self.cx.machine.evicted_keys(), self.cx.long.turns.spent);
        match &mut self.cx.machine {
            Machine::Partition(m) => super::skip::applying(id, entry.index, || {
                m.apply_entry(&mut self.cx.long.turns, entry.index, &entry.data, &mut recipients)
            })
            .map_err(ApplyCause::Skippable),
            Machine::Meta(m) => m
                .apply(&entry.data, &mut |position, status: Status<'_>| recipients.answer(position, status))
                .map_err(ApplyCause::Malformed),
        }
        .map_err(cannot)?;
        self.cx.long.count_work(self.cx.long.turns.spent - spent_before, entry.data.len());
        // Check again: an operation in the entry can raise the meta group's level.
        check_level(self.cx.machine.level())?;
        self.divergence.remember_map(&self.cx, entry.index);
        let commits = if let Machine::Partition(m) = &mut self.cx.machine { m.take_new_commits() } else { 0 };
        // Only the proposer counts commits, evictions, expiries and lookups, so that each is counted once per cluster.
        if is_own {
            self.cx.counters.transaction_commits += commits;
            self.cx.counters.evicted_keys += self.cx.machine.evicted_keys() - evicted_before;
            self.expired.add_change(expired_before, ExpiredCounts::of(self.cx.store()));
        } else {
            self.cx.restore_lookups(lookups);
        }
        if is_own
            && !self.cx.long.is_busy()
            && let Some(own) = self.cx.writes.inflight.pop_front()
        {
            if own.term == self.led_term {
                // The commit proves that a quorum followed this leader after the entry was proposed.
                self.cx.confirm_round(own.term, own.proposed_us);
            }
            self.cx.times.answer_entry(&own);
            self.memory.forget(&own.change);
            if own.change.is_measured {
                self.memory.measured_entry_applied(&mut self.cx, &own.change);
            }
            self.cx.writes.queue.reuse_origins(own.origins);
        }
        if LARGE_ENTRY_BYTES <= entry.data.len() && !self.cx.long.is_busy() {
            self.cx.long.turns.spent =
                self.cx.long.turns.spent.saturating_add(entry.data.len() / BYTES_PER_STEP);
        }
        Ok(!self.cx.long.is_busy())
    }

    /// Gives up on the proposals with an index below `end`, and answers their writes with `Retry`.
    #[inline]
    pub(super) fn lose_inflight(&mut self, end: u64, ports: &mut impl Ports) {
        while self.cx.writes.inflight.front().is_some_and(|front| front.index < end)
            && let Some(lost) = self.cx.writes.inflight.pop_front()
        {
            self.memory.forget(&lost.change);
            for origin in lost.origins {
                ports.reply(origin, Status::Retry);
            }
        }
    }

    /// Answers `Retry` to the writes of a past term, which may or may not commit under the next leader. Returns the changes
    /// of their entries.
    ///
    /// A client of the node's own port cannot retry safely. So after a transfer, whose target has the whole log, its write
    /// stays in flight until this replica applies it.
    #[cold]
    pub(super) fn give_up_proposals(&mut self, ports: &mut impl Ports) -> Vec<Change> {
        // Entries that are committed and only wait to be applied are still answered, whoever leads.
        let held =
            self.cx.writes.inflight.partition_point(|inflight| inflight.index <= self.cx.long.last_held());
        let has_handed_over = self.leadership.has_handed_over();
        let stays = |origin: &Origin| {
            has_handed_over && matches!(origin, Origin::Client { .. } | Origin::Gather { .. })
        };
        let mut changes = Vec::new();
        for mut entry in self.cx.writes.inflight.split_off(held) {
            for origin in entry.origins.iter_mut().filter(|origin| !stays(origin)) {
                ports.reply(std::mem::replace(origin, Origin::None), Status::Retry);
            }
            changes.push(std::mem::take(&mut entry.change));
            if entry.origins.iter().any(stays) {
                self.cx.writes.inflight.push_back(entry);
            }
        }
        changes
    }
}
