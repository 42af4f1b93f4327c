//! Applies the steps of batches that share their holds (`docs/internals/shared-holds.md`).
//!
//! Such a hold brings its commands, and they are executed without a `Try`. So whatever could refuse them is checked before the
//! grant. A batch that fails such a check starts again with exclusive holds.
//!
//! # Invariants
//! - A partition runs the batches of a home once, in the order of that home's log.
//! - No write of a granted batch is refused.

use super::queues::{Batch, Due, Hold, Operation, Priority};
use super::run::Replies;
use super::slots::whole_slots;
use super::{Conditions, LongClaim, NAME_STEPS, OpId, Sender};
use crate::shard::backpressure::may_return_data;
use crate::shard::machine::always_ok::is_always_ok;
use crate::shard::machine::{MALFORMED, OpContext, Outcome, PartitionMachine, Runner, next_seed, parse};
use crate::shard::skip;
use bytes::Bytes;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::{Slot, UNSHARDED_DATABASES};
use ringfort_store::{Moment, Name, Task, named_keys, returnable_bytes};
use ringfort_wire::distributed::{
    AttemptId, Decision, HELD_KEYS_MAX, HoldName, OrderedBatch, SharedGrant, Step, StepAnswer, Write,
    WriteSource, Writes, needs_whole_slots, put_removal,
};
use ringfort_wire::entry::{OPS_MAX, Op};
use ringfort_wire::stamp::Stamp;
use ringfort_wire::transaction::Commands;

/// Bytes of the keys that a batch may return data from, in one partition. Every replica stores the replies.
const RETURNED_BYTES_MAX: usize = 1 << 20;
/// Bytes of held commands, and of expected and stored replies, at which a partition shares no further hold.
const SHARED_BYTES_MAX: usize = 8 << 20;
/// Most bytes of stored replies. They exceed what was expected only if keys have grown under their holds.
const STORED_BYTES_MAX: usize = 32 << 20;
/// Bytes that are expected of a reply without data.
const SHORT_REPLY_BYTES: usize = 16;

/// What the commands of a batch use.
#[derive(Debug, Default)]
struct Uses {
    names: Vec<HoldName>,
    written: Vec<HoldName>,
    /// See [`Batch::reply_bytes`].
    reply_bytes: usize,
}

impl PartitionMachine {
    pub(super) fn apply_shared_step(
        &mut self,
        op: &Op<'_>,
        op_context: OpContext,
        step: Step<'_>,
        reply: &mut Vec<u8>,
    ) -> Outcome {
        let place = self.op_id(op_context);
        match step {
            // A proxy may learn of a new level before this partition, whose snapshots cannot store a batch until then.
            Step::Share { .. } if !self.rules.shares_holds() => StepAnswer::Unshared(None).encode(reply),
            Step::Share { known_fence, .. } if known_fence < self.decisions.fence() => {
                StepAnswer::Fenced(self.decisions.fence()).encode(reply)
            }
            Step::Share { id, number, home, may_wait, growth, seed, commands, .. } => match self
                .examine(commands)
            {
                Ok(Uses { names, written, reply_bytes }) => {
                    let (commands, reply_bytes) = (Bytes::copy_from_slice(commands), reply_bytes as u32);
                    let batch =
                        Some(Box::new(Batch { commands, seed, written, reply_bytes, granted_at: (0, 0) }));
                    let hold =
                        Hold { attempt: id, number, home, growth, is_import: false, grant: None, batch };
                    return self.share(op, place, hold, names, may_wait, reply);
                }
                Err(refusal) => refusal.encode(reply),
            },
            Step::Order { id, index, moment_ms, decision } if self.rules.shares_holds() => {
                self.order(OrderedBatch { id, moment_ms }, index, decision, reply)
            }
            Step::RunShared { batches } if let Some(&OrderedBatch { id: last, .. }) = batches.last() => {
                self.store.count_spent(NAME_STEPS * batches.len());
                for batch in batches {
                    if self.queues.granted_batch(batch.id).is_some() {
                        self.queues.due.push_back(Due::Run(batch));
                    }
                }
                if self.queues.granted_batch(last).is_some_and(|(_, batch)| batch.reply_bytes != 0) {
                    self.queues.due.push_back(Due::Replies(place, Sender::of(op), last));
                    return Outcome::Waiting(place);
                }
                self.replies_of_batch(last).encode(reply);
            }
            _ => ReplyWriter::new(reply, Protocol::Resp2).error(MALFORMED),
        }
        Outcome::Replied
    }

    /// Finds what a batch uses, or the answer that keeps it from sharing.
    fn examine(&self, commands: &[u8]) -> Result<Uses, StepAnswer<'static>> {
        let (store, mut uses, mut left) = (&self.store, Uses::default(), Commands(commands));
        if store.following() | store.loading() | store.restoring() != 0 {
            return Err(StepAnswer::Unshared(None));
        }
        let (mut count, mut is_all_ok, mut value_bytes, mut returned_bytes, mut largest) =
            (0, true, 0, 0, (0, None));
        for encoded in &mut left {
            let is_plain = |(body, command, _): &(ringfort_wire::request::CommandBody<'_>, Command, _)| {
                self.rules.knows(command.spec())
                    && !needs_whole_slots(*command)
                    && !UNSHARDED_DATABASES.contains(&body.database())
            };
            let (body, command, args) = parse(encoded).filter(is_plain).ok_or(StepAnswer::Unshared(None))?;
            let (spec, database) = (command.spec(), body.database());
            let returns_data =
                if spec.is_write { may_return_data(encoded) } else { !has_short_reply(command) };
            count += 1;
            is_all_ok = is_all_ok && is_always_ok(encoded, store);
            for key in spec.keys_among(args.len() + 1, |i| args[i - 1]).map(|i| args[i - 1]) {
                let (slot, name) = (store.implied_tags().slot_of(key), Name { key, database });
                // Redis serves blocked clients between two commands, which needs a `Try` to check.
                let is_awaited = !self.awaited.is_empty()
                    && (self.is_awaited(name) || self.meets_reservation(&[HoldName::of_slot(slot.0)]));
                if is_awaited || !(self.slots.0..=self.slots.1).contains(&slot.0) {
                    return Err(StepAnswer::Unshared(Some(slot)));
                }
                let own = HoldName::of_key(slot, key);
                // A read of several keys with one tag can then come just ahead of the hold.
                uses.names.push(if store.implied_tags().is_tagged(key) { own.whole_slot() } else { own });
                uses.written.extend(spec.is_write.then_some(own));
                if returns_data {
                    let bytes = returnable_bytes(store, name);
                    returned_bytes += bytes;
                    value_bytes += if returns_whole_value(command) { bytes } else { 0 };
                    largest = largest.max((bytes, Some(slot)));
                }
            }
        }
        store.count_spent(NAME_STEPS * uses.names.len());
        for names in [&mut uses.names, &mut uses.written] {
            HoldName::normalize(names);
            if names.len() > HELD_KEYS_MAX {
                *names = whole_slots(names);
            }
        }
        uses.reply_bytes = if is_all_ok { 0 } else { SHORT_REPLY_BYTES * count + returned_bytes };
        match () {
            () if !left.0.is_empty() => Err(StepAnswer::Unshared(None)),
            () if value_bytes >= RETURNED_BYTES_MAX => Err(StepAnswer::NeedsRoom(value_bytes as u64)),
            () if returned_bytes >= RETURNED_BYTES_MAX => Err(StepAnswer::Unshared(largest.1)),
            () => Ok(uses),
        }
    }

    fn share(
        &mut self,
        op: &Op<'_>,
        place: OpId,
        mut hold: Hold,
        mut names: Vec<HoldName>,
        may_wait: bool,
        reply: &mut Vec<u8>,
    ) -> Outcome {
        // The attempt's `Release` may come late. With two holds it would run twice.
        self.release(hold.attempt, hold.number);
        let bytes = self.queues.shared_bytes()
            + self.decisions.reply_bytes()
            + hold.batch.as_ref().map_or(0, |batch| batch.bytes());
        if bytes > SHARED_BYTES_MAX || hold.growth != 0 && !self.has_room_for_hold() {
            StepAnswer::Unshared(None).encode(reply);
            return Outcome::Replied;
        }
        match self.queues.obstacle(place, &names, &hold) {
            None => {
                let grant = SharedGrant {
                    keeps_replies: hold.batch.as_ref().is_some_and(|batch| batch.reply_bytes != 0),
                    is_contended: names.iter().any(|name| self.queues.is_shared(*name)),
                };
                hold.grant(self.conditions());
                self.record_grant(hold.attempt);
                self.join(op, place, names, Operation::Hold(hold), Priority::Normal);
                self.queues.number_grant(place, self.index);
                self.answer_grant(reply);
                grant.put(reply);
            }
            Some(name) if !may_wait && !self.queues.is_stuck(&[name], self.log_time_ms) => {
                StepAnswer::Busy(Slot(name.slot())).encode(reply)
            }
            Some(_) => {
                // As for an exclusive hold, this lets a read of several keys come just ahead.
                for name in
                    names.iter_mut().filter(|name| self.queues.by_name().first_conflict(**name).is_some())
                {
                    *name = name.whole_slot();
                }
                HoldName::normalize(&mut names);
                return self.join_queues(op, place, names, || Operation::Hold(hold), Priority::Normal, reply);
            }
        }
        Outcome::Replied
    }

    /// Grants a shared hold that has waited, unless it could not share if it arrived now. Appends its answer.
    pub(super) fn grant_late(&mut self, place: OpId, reply: &mut Vec<u8>) {
        let Some(Hold { attempt, batch: Some(batch), .. }) =
            self.queues.member(place).and_then(|member| member.hold())
        else {
            return;
        };
        let (attempt, keeps_replies) = (*attempt, batch.reply_bytes != 0);
        if let Err(refusal) = self.examine(&batch.commands) {
            self.queues.remove(place);
            return refusal.encode(reply);
        }
        self.record_grant(attempt);
        self.queues.grant(place, self.conditions());
        self.queues.number_grant(place, self.index);
        self.answer_grant(reply);
        SharedGrant { keeps_replies, is_contended: true }.put(reply);
    }

    /// Decides a batch of which this partition is the home, and gives it the next place in the order.
    fn order(&mut self, batch: OrderedBatch, index: u64, decision: Decision<'_>, reply: &mut Vec<u8>) {
        let is_new = !self.decisions.contains(batch.id);
        let answer =
            match is_new && self.queues.granted_batch(batch.id).is_some() && !self.decisions.can_order() {
                true => self.abort(batch.id),
                false => self.commit(batch.id, index, decision),
            };
        if is_new && answer == StepAnswer::Committed {
            let batch = self.decisions.append(batch, decision, self.log_time_ms);
            self.queues.due.push_back(Due::Run(batch));
        }
        answer.encode(reply);
        reply.extend_from_slice(self.decisions.orders_through(batch.id).map_or(&[], |orders| orders.0));
    }

    /// Frees the keys of a committed batch, and executes its commands.
    ///
    /// # Errors
    /// The commands need more turns.
    pub(super) fn run_batch(
        &mut self,
        OrderedBatch { id, moment_ms }: OrderedBatch,
        steps: usize,
    ) -> Result<(), (Task, Runner)> {
        let Some((place, _)) = self.queues.granted_batch(id) else { return Ok(()) };
        // The writes that wait for the keys go on only after the batch, even if it takes several turns.
        let Some(member) = self.queues.remove(place) else { return Ok(()) };
        let Operation::Hold(Hold { home, grant: Some(mut granted), batch: Some(batch), .. }) =
            member.operation
        else {
            return Ok(());
        };
        self.run_index = self.index;
        let decision = self
            .recorder
            .as_ref()
            .and_then(|_| self.decisions.get(id))
            .map(|decision| decision.as_bytes().to_vec());
        self.record_part(id, decision.as_deref().map(Decision::new), Some(home));
        // No log time follows another partition's clock, so a later moment only ends the keys that the batch names.
        granted.time_ms = granted.time_ms.max(moment_ms.min(self.log_time_ms));
        let mut writes = Vec::with_capacity(2 * batch.commands.len());
        let removals = self.put_removals(&batch.commands, moment_ms, granted, &mut writes);
        let (mut seed, mut count) = (batch.seed, 0);
        for command in Commands(&batch.commands) {
            (seed, count) = (next_seed(seed), count + usize::from(!Stamp::is_announcement(command)));
            Write::new(seed, None, WriteSource::Command(command)).encode(&mut writes);
        }
        let replies =
            Replies::new((batch.reply_bytes != 0).then_some(count), removals, self.room_for_replies());
        let bytes = self.store.logical_bytes() + member.claim.growth;
        skip::reach_in(place.index, place.position.into());
        // The changes are not those of the client whose step has brought the batch's turn.
        self.store.set_position(OPS_MAX);
        match self.execute_batch(granted, Writes::new(&writes), replies, steps) {
            Ok(replies) => self.finish_batch(id, replies),
            Err(task) => {
                self.long_claim = Some(LongClaim { index: self.index, bytes });
                return Err((task, Runner::Batch(id, place)));
            }
        }
        Ok(())
    }

    /// Appends a write for each named key that expires after the time of `granted` and by the moment. Returns their number.
    fn put_removals(
        &self,
        commands: &[u8],
        moment_ms: u64,
        granted: Conditions,
        writes: &mut Vec<u8>,
    ) -> usize {
        if moment_ms <= granted.time_ms || !self.store.has_expiries() {
            return 0;
        }
        let mut moment = Moment::new(moment_ms, granted.time_ms);
        for (body, command, args) in Commands(commands).filter_map(parse) {
            for name in named_keys(&self.store, body.database(), command, &args) {
                moment.look_at(&self.store, name);
            }
        }
        let due = std::iter::from_fn(|| moment.take_due());
        due.map(|due| put_removal(writes, due.database, &due.key, due.expires_at_ms)).count()
    }

    pub(super) fn room_for_replies(&self) -> usize {
        STORED_BYTES_MAX.saturating_sub(self.decisions.reply_bytes())
    }

    /// Keeps the replies of a batch that has run, if it has any.
    pub(in crate::shard::machine) fn finish_batch(&mut self, id: AttemptId, replies: Vec<u8>) {
        skip::reach_in(self.index, OPS_MAX);
        if !replies.is_empty() {
            self.decisions.keep_replies(id, replies.into());
        }
    }

    /// The answer to a `RunShared` whose last batch has run, here or before a split.
    pub(in crate::shard::machine) fn replies_of_batch(&self, id: AttemptId) -> StepAnswer<'_> {
        let replies = self.decisions.replies_of(id).or_else(|| self.split.replies_of_batch(id));
        replies.map_or(StepAnswer::Done, |reply| StepAnswer::Tried {
            reply,
            writes: Writes::new(&[]),
            work: 0,
        })
    }
}

/// Whether a command that returns data from a key returns all of it.
fn returns_whole_value(command: Command) -> bool {
    use Command as C;
    matches!(command, C::Get | C::MGet | C::GetEx | C::GetDel | C::GetSet | C::Set)
}

/// Whether the reply to a read is short, however large its keys are.
#[rustfmt::skip]
fn has_short_reply(command: Command) -> bool {
    use Command as C;
    matches!(
        command,
        C::Exists | C::Touch | C::Type | C::Ttl | C::PTtl | C::ExpireTime | C::PExpireTime | C::StrLen | C::GetBit
            | C::HLen | C::HExists | C::HStrLen | C::LLen | C::SCard | C::SIsMember | C::SMIsMember | C::XLen
            | C::ZCard | C::ZCount | C::ZScore | C::ZMScore | C::ZRank | C::ZRevRank
    )
}
