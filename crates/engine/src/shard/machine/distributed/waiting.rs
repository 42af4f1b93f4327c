//! Lets commands wait for keys and slots that a transaction holds, and for [reserved](super::reserved) keys.
//!
//! A write joins the [queues](super::queues) of its slots, and is executed by the operation that frees the way. It has used
//! its seq by then, so the later writes of its session go on. A read is not logged: its leader notes how far the log has
//! come, and executes it once all members up to there have left.

use super::queues::{Dismissal, Due, Hold, Member, Operation, Priority};
use super::reserved::Passage;
use super::slots::{CommandNames, UNSHARDED, name_of, names_of, slots_among, whole_slots};
use super::{LongClaim, OpId, Sender};
use crate::shard::backpressure::may_return_data;
use crate::shard::backup::is_backup_request;
use crate::shard::machine::sessions::KeptReply;
use crate::shard::machine::undo::BUSY_SLOT;
use crate::shard::machine::{
    Answers, OpContext, Outcome, PartitionMachine, REPLY_GONE, ReadOutcome, Runner, Turns, may_run_script,
    next_seed,
};
use crate::shard::reads::BYTES_PER_STEP;
use crate::shard::skip::{self, LogPosition};
use bytes::Bytes;
use ringfort_resp::{Command, Protocol, ReplyWriter, Scope};
use ringfort_ring::{Slot, UNSHARDED_DATABASES};
use ringfort_store::{KeyId, Name, Task};
use ringfort_wire::distributed::{AttemptId, HoldName, StepAnswer};
use ringfort_wire::entry::{OPS_MAX, Op, OpKind};
use ringfort_wire::request::{CommandBody, Status};
use ringfort_wire::script::{CROSSES_SLOTS, name_slot};

/// The reply to a command whose slot is [stuck](super::queues::PATIENCE_MS).
pub(in crate::shard) const SLOT_STUCK: &[u8] =
    b"-TRYAGAIN A transaction holds the slot of a key and cannot finish yet: the command was not executed\r\n";
const TOO_MANY_WAITING: &[u8] =
    b"-TRYAGAIN Too many commands wait for slots that transactions hold: the command was not executed\r\n";
const REPLIES_TOO_LARGE: &[u8] =
    b"-TRYAGAIN The commands that waited for a transaction have too large replies: the command was not executed\r\n";

/// The reads that may find or count keys which they do not name.
const READS_OF_ALL_KEYS: [Command; 8] = {
    use Command::{DbSize, Exec, Keys, Keyspace, RandomKey, Scan, SlotCount, SlotKeys};
    [DbSize, Exec, Keys, Keyspace, RandomKey, Scan, SlotCount, SlotKeys]
};

/// Steps charged to the turn for each member that is executed, granted or dismissed.
const MEMBER_STEPS: usize = 16;
/// Most undeclared slots for which a script waits. It starts again for each, so one that needs more is left to its proxy.
const BUSY_SLOTS_MAX: usize = 8;

/// A write that has left its queues to be executed.
#[derive(Debug)]
pub(in crate::shard::machine) struct WaitingWrite {
    id: OpId,
    /// What returns to the queues if the write meets a reserved key.
    member: Member,
    command: Bytes,
}

impl WaitingWrite {
    /// The operation that executes the write. It has no session, because its seq is used up and it cannot be sent again.
    fn op(&self) -> Op<'_> {
        Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &self.command }
    }

    /// Records the write's own place in the log, so that a crash names the operation to skip.
    pub(in crate::shard::machine) fn reach(&self) {
        skip::reach_in(self.id.index, self.id.position.into());
    }
}

/// What a replica has noted of a read in a partition with queues.
#[derive(Debug)]
pub(in crate::shard) struct QueuedRead {
    /// The read waits for the members up to this log index.
    last_index: u64,
    names: CommandNames,
    /// The last entry at the read's arrival. The read does not wait for keys that later entries reserve.
    arrival_index: u64,
    reserved_names: CommandNames,
    is_claim: bool,
    /// Whether the read is the probe of a backup, which is behind the writes of all clients.
    is_probe: bool,
    /// The read's command, if that must see all acknowledged writes even without names.
    of_all_keys: Option<Command>,
    /// Whether the read has several slots, and is sent again if it has come ahead of a hold.
    is_judged: bool,
    /// Whether the read needs several slots at one moment. They might never be free together, so a proxy sends it again as a
    /// write, which keeps its place in their queues.
    pub(in crate::shard) prefers_log: bool,
}

/// Whether a [`QueuedRead`] may be executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum ReadTurn {
    Now,
    /// A later hold has been granted at this log time. The read comes just before that hold, and must not see a key expire
    /// that the transaction still sees.
    At(u64),
    Wait,
    /// A later hold has a part of what the read needs in this slot, and such holds could follow each other for ever. The read
    /// must wait, and its leader must log a [`slot_barrier`].
    Overtaken(Slot),
    /// The read must be answered with [`SLOT_STUCK`].
    Stuck,
}

/// Encodes a command that waits for a whole slot and changes nothing: the call of a script that cannot exist. Holds that
/// arrive meanwhile wait behind it, and so take the whole slot.
pub(in crate::shard) fn slot_barrier(slot: Slot) -> Vec<u8> {
    let mut command = Vec::new();
    CommandBody::encode(
        &mut command,
        Command::EvalShaRo as u16,
        Protocol::Resp2,
        ["", &name_slot(slot)].iter(),
    );
    command
}

impl PartitionMachine {
    /// Lets a write wait if it conflicts with a member of the queues or a reservation. Returns `None` if it may be executed now.
    #[inline(never)]
    pub(in crate::shard::machine) fn wait_for_slots(
        &mut self,
        op: &Op<'_>,
        op_context: OpContext,
        reply: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let names = names_of(op.body, self.slots, self.store.implied_tags());
        // A client may be owed one key while it claims another, so no claim may stand behind what waits for reservations.
        let priority = match !self.awaited.is_empty() && CommandBody::is_claim(op.body) {
            true => Priority::Claim,
            false => Priority::Normal,
        };
        let must_queue = match priority {
            Priority::Claim => self.is_any_held(&names),
            // A write that may meet a reserved key or a busy slot gets its turn at once, and has a place to return to.
            Priority::Normal => {
                names.iter().any(|name| self.queues.has_conflict(*name))
                    || self.passage_of(op.body, &[]) != Passage::Free
                    || self.may_use_any_slot(op.body, self.rules)
            }
        };
        must_queue.then(|| {
            // A connection's writes within one slot keep their order, so no later one may pass with another key.
            let slots = whole_slots(&names);
            let write = || Operation::Write(Bytes::copy_from_slice(op.body));
            self.join_queues(op, self.op_id(op_context), slots, write, priority, reply)
        })
    }

    fn is_any_held(&self, names: &[HoldName]) -> bool {
        names.iter().any(|name| self.queues.held_since_ms(*name).is_some())
    }

    /// Puts an operation into the queues of `names`, or refuses it.
    pub(super) fn join_queues(
        &mut self,
        op: &Op<'_>,
        id: OpId,
        names: Vec<HoldName>,
        operation: impl FnOnce() -> Operation,
        priority: Priority,
        reply: &mut Vec<u8>,
    ) -> Outcome {
        self.store.count_spent(super::NAME_STEPS * names.len());
        if self.queues.is_stuck(&names, self.log_time_ms) {
            reply.extend_from_slice(SLOT_STUCK);
        } else if self.queues.has_room() || self.end_reservations_on(&names) {
            // Full queues go on without the blocked clients, so that no command is refused for their sake.
            self.join(op, id, names, operation(), priority);
            return Outcome::Waiting(id);
        } else {
            reply.extend_from_slice(TOO_MANY_WAITING);
        }
        Outcome::Replied
    }

    /// The write or hold with this seq of a session, if it is waiting.
    pub(in crate::shard) fn waiting_write(&self, session: u64, seq: u64) -> Option<OpId> {
        self.queues.waiting_of(session, seq..=seq)
    }

    /// Handles a copy or a skip of a write or hold that is waiting.
    #[cold]
    pub(in crate::shard::machine) fn repeat_waiting(&mut self, op: &Op<'_>, reply: &mut Vec<u8>) -> Outcome {
        match self.waiting_write(op.session, op.seq) {
            Some(id) if op.kind == OpKind::Command => return Outcome::Waiting(id),
            Some(id) => self.queues.dismiss(id, Dismissal::Skipped),
            None => {}
        }
        ReplyWriter::new(reply, Protocol::Resp2).error(REPLY_GONE);
        Outcome::Replied
    }

    /// Drops the writes that wait in a snapshot, and that `ringfort recover --skip` names.
    pub(crate) fn skip_waiting(&mut self, place: LogPosition) {
        self.queues.skip(place.index, place.position);
    }

    /// Executes, grants and answers the members that are due. `seed` is that of the previous operation.
    ///
    /// # Errors
    /// Applying must pause. Holds the task of a write that has started and needs more turns, if that is the reason.
    #[inline(never)]
    pub(in crate::shard::machine) fn serve_queues(
        &mut self,
        turns: &mut Turns,
        seed: &mut u64,
        answers: &mut dyn Answers,
    ) -> Result<(), Option<(Task, Runner)>> {
        let mut reply = Vec::new();
        while let Some(&due) = self.queues.due.front() {
            if turns.is_spent() || self.must_pause_for(due, turns, answers) {
                return Err(None);
            }
            self.queues.due.pop_front();
            reply.clear();
            match due {
                Due::Turn(id) => self.take_turn(id, turns, seed, &mut reply, answers).map_err(Some)?,
                Due::Answer(id, sender, dismissal) => {
                    match dismissal {
                        Dismissal::Stuck => reply.extend_from_slice(SLOT_STUCK),
                        Dismissal::Released => StepAnswer::Lost.encode(&mut reply),
                        Dismissal::Skipped => ReplyWriter::new(&mut reply, Protocol::Resp2).error(REPLY_GONE),
                    }
                    self.answer_late(id, sender, &reply, answers);
                }
                Due::Run(batch) => self.run_batch(batch, turns.steps).map_err(Some)?,
                Due::Pieces(place, id) if let Some(running) = self.run_pieces(place, id, turns.steps) => {
                    return Err(Some(running));
                }
                Due::Pieces(..) => {}
                Due::Replies(id, sender, batch) => {
                    self.replies_of_batch(batch).encode(&mut reply);
                    self.answer_late(id, sender, &reply, answers);
                }
            }
            turns.spent += MEMBER_STEPS + self.store.take_spent() + reply.len() / BYTES_PER_STEP;
            self.follow_fills();
            if !self.end_unit(turns) {
                return Err(None);
            }
        }
        Ok(())
    }

    /// Whether a write that is due lacks memory for a script or room for its reply, like [`Turns::must_wait`].
    fn must_pause_for(&self, due: Due, turns: &mut Turns, answers: &dyn Answers) -> bool {
        let Due::Turn(id) = due else { return false };
        let Some(Operation::Write(command)) = self.queues.member(id).map(|member| &member.operation) else {
            return false;
        };
        turns.waits_to_start_script = !turns.may_start_script && may_run_script(command);
        turns.waits_to_answer = (!answers.has_room(id) && may_return_data(command)).then_some(id);
        turns.waits_to_start_script || turns.waits_to_answer.is_some()
    }

    /// Grants or executes a member that is first in all its queues.
    ///
    /// # Errors
    /// The member is a write that needs more turns.
    fn take_turn(
        &mut self,
        id: OpId,
        turns: &mut Turns,
        seed: &mut u64,
        reply: &mut Vec<u8>,
        answers: &mut dyn Answers,
    ) -> Result<(), (Task, Runner)> {
        let is_free = |member: &&Member| member.is_next() && !self.queues.is_held_up(id, member);
        let Some(member) = self.queues.member(id).filter(is_free) else { return Ok(()) };
        let sender = member.sender;
        if member.hold().is_some_and(|hold| hold.batch.is_some()) {
            self.grant_late(id, reply);
            self.answer_late(id, sender, reply, answers);
            return Ok(());
        }
        let passage = match &member.operation {
            _ if member.priority == Priority::Claim => Passage::Free,
            Operation::Write(command) => self.passage_of(command, &member.names),
            Operation::Hold(_) if self.meets_reservation(&member.names) => Passage::Closed,
            Operation::Hold(_) => Passage::Free,
        };
        if passage == Passage::Closed {
            return Ok(());
        }
        let Operation::Write(command) = &member.operation else {
            if let Operation::Hold(hold) = &member.operation {
                self.record_grant(hold.attempt);
            }
            self.queues.grant(id, self.conditions());
            self.answer_grant(reply);
            self.answer_late(id, sender, reply, answers);
            return Ok(());
        };
        let command = command.clone();
        let (limit, bytes) =
            (member.claim.limit(&self.store), self.store.logical_bytes() + member.claim.growth);
        let full_node = member.claim.full_node.clone();
        let Some(member) = self.queues.remove(id) else { return Ok(()) };
        // Only a write of one slot can have been passed by batches.
        if let [slot] = member.names[..] {
            self.record_among_batches(slot);
        }
        let write = WaitingWrite { id, member, command };
        self.store.guard_reserved_keys(passage == Passage::Guarded);
        if !self.sessions.has_room_for_late_reply(sender.session) && may_return_data(&write.command) {
            reply.extend_from_slice(REPLIES_TOO_LARGE);
        } else {
            write.reach();
            // The changes must not be taken for those of the operation that has freed the way: its client may have asked
            // not to be told of its own changes.
            self.store.set_position(OPS_MAX);
            *seed = next_seed(*seed);
            let op_context = OpContext { seed: *seed, steps: turns.steps, location: None, position: OPS_MAX };
            let present_node = full_node.map(|node| std::mem::replace(&mut self.full_node, node));
            self.awaited_slots.clone_from(&write.member.names);
            let outcome =
                self.under_limit(limit, |machine| machine.execute_now(&write.op(), op_context, reply));
            self.awaited_slots.clear();
            if let Some(node) = present_node {
                self.full_node = node;
            }
            if let Outcome::Pending(task) = outcome {
                self.long_claim = Some(LongClaim { index: self.index, bytes });
                return Err((task, Runner::Waiting(Box::new(write))));
            }
        }
        self.finish_waiting(write, reply, turns, answers);
        Ok(())
    }

    /// Answers a write that has waited and is now executed. Its `reply` is empty if it was undone, for lack of memory or
    /// because it has met a reserved key.
    pub(in crate::shard::machine) fn finish_waiting(
        &mut self,
        write: WaitingWrite,
        reply: &[u8],
        turns: &mut Turns,
        answers: &mut dyn Answers,
    ) {
        skip::reach_in(self.index, OPS_MAX);
        let has_met_reserved_key = self.store.has_met_reserved_key();
        self.store.guard_reserved_keys(false);
        let reply = match reply {
            &[BUSY_SLOT, low, high] => {
                let slot = HoldName::of_slot(u16::from_le_bytes([low, high]));
                let declared = names_of(&write.command, self.slots, self.store.implied_tags());
                if self.queues.is_stuck(&[slot], self.log_time_ms) {
                    SLOT_STUCK
                } else if write.member.names.len() >= declared.len() + BUSY_SLOTS_MAX {
                    CROSSES_SLOTS
                } else {
                    let WaitingWrite { id, mut member, .. } = write;
                    member.names.insert(member.names.partition_point(|name| *name < slot), slot);
                    return self.queues.join(id, member);
                }
            }
            [] if has_met_reserved_key => return self.queues.insert(write.id, write.member),
            [] if let Status::Done(try_again) = self.defer(&write.op(), turns) => try_again,
            reply => reply,
        };
        self.answer_late(write.id, write.member.sender, reply, answers);
    }

    fn answer_late(&mut self, id: OpId, sender: Sender, reply: &[u8], answers: &mut dyn Answers) {
        self.sessions.keep_late(sender.session, sender.seq, KeptReply::of(reply), self.rules);
        answers.answer_late(id, reply);
    }

    /// The log time since which a key is reserved, or a transaction holds it or its whole slot; `None` if neither is so.
    #[inline]
    pub(in crate::shard) fn held_since_ms(&self, name: Name<'_>) -> Option<u64> {
        if !self.may_delay_commands() {
            return None;
        }
        let reserved_ms = self.awaited.reservation(KeyId::of(name)).map(|reservation| reservation.since_ms);
        self.queues.held_since_ms(self.hold_name(name)).into_iter().chain(reserved_ms).min()
    }

    /// The attempt that holds a key or its whole slot.
    pub(in crate::shard::machine) fn holder_of(&self, name: Name<'_>) -> Option<AttemptId> {
        (!self.queues.is_empty()).then(|| self.queues.holder_of(self.hold_name(name)))?
    }

    pub(in crate::shard::machine) fn hold_name(&self, name: Name<'_>) -> HoldName {
        if UNSHARDED_DATABASES.contains(&name.database) {
            HoldName::of_slot(UNSHARDED)
        } else {
            name_of(name.key, self.store.implied_tags())
        }
    }

    /// Executes a read at `now_ms`, which may be before log time; see [`ReadTurn::At`].
    ///
    /// A read over all keys ignores the queues. It hides a key that has expired since it was held, because the log
    /// would not delete that key.
    #[inline]
    pub(in crate::shard) fn read_beside_holds(
        &self,
        now_ms: u64,
        is_replica: bool,
        steps: usize,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> (ReadOutcome, Option<Task>) {
        let mut begun = self.read_begin_at(now_ms, is_replica, steps, command, out);
        if let (ReadOutcome::Expired(keys), _) = &mut begun {
            keys.retain(|key| {
                self.held_since_ms(key.name()).is_none_or(|since_ms| key.expires_at_ms <= since_ms)
            });
            if keys.is_empty() {
                return self.read_begin_at(now_ms, true, steps, command, out);
            }
        }
        begun
    }

    /// Notes what a read must wait for. The replica must be able to execute it otherwise.
    pub(in crate::shard) fn queue_read(&self, command: &[u8]) -> QueuedRead {
        let names = names_of(command, self.slots, self.store.implied_tags());
        // A read can come just before a hold in one slot. A transaction must be in one place of the serial order for all
        // its slots, so it waits until they are all free.
        let (body, has_several_slots) = (CommandBody::decode(command).ok(), slots_among(&names).count() > 1);
        let name = body.and_then(|body| Command::from_u16(body.command));
        let is_strict = has_several_slots && name == Some(Command::Exec);
        QueuedRead {
            last_index: if is_strict { u64::MAX } else { self.index },
            names,
            arrival_index: self.index,
            reserved_names: self.reserved_names_of(command),
            is_claim: CommandBody::is_claim(command),
            is_probe: is_backup_request(command),
            of_all_keys: name.filter(|name| READS_OF_ALL_KEYS.contains(name)),
            is_judged: has_several_slots && body.is_some_and(|body| body.wants_version()),
            prefers_log: has_several_slots
                && self.read_rules().spans_slots()
                && name.is_some_and(|name| name != Command::Watch && name.spec().scope != Scope::Split),
        }
    }

    /// Whether a read may be executed at `now_ms`. `after` holds the session and the seq of the last write that it must see,
    /// which are both 0 for a client without a session; it is `None` if there is no such write.
    pub(in crate::shard) fn read_turn(
        &self,
        read: &QueuedRead,
        after: Option<(u64, u64)>,
        now_ms: u64,
    ) -> ReadTurn {
        let is_earlier = |id: OpId| id.index <= read.last_index;
        // A read without slots stands in no queue, so it must look for the writes of its client itself.
        if read.names.is_empty() {
            let write = after.and_then(|(session, seq)| match read.is_probe {
                true => self.queues.first_waiting_write(),
                false => self.queues.waiting_of(session, 0..=seq),
            });
            // A batch may be acknowledged before it has run.
            let batch = self
                .queues
                .writing_batches()
                .next()
                .filter(|(id, _)| read.of_all_keys.is_some() && is_earlier(*id));
            return match batch {
                // INFO must work during an incident.
                Some((_, member)) if member.is_stuck(now_ms) => match read.of_all_keys {
                    Some(Command::Keyspace) => ReadTurn::Now,
                    _ => ReadTurn::Stuck,
                },
                None if !write.is_some_and(is_earlier) => ReadTurn::Now,
                _ => ReadTurn::Wait,
            };
        }
        // A later claim may have overtaken earlier members.
        let is_claim = |id| self.queues.member(id).is_some_and(|member| member.priority == Priority::Claim);
        let mut ahead = read.names.iter().flat_map(|name| self.queues.by_name().front(*name));
        let mut writers = read.names.iter().flat_map(|name| self.writers_of(*name));
        let oldest = self.awaited.reservations_on(&read.reserved_names).min_by_key(|oldest| oldest.index);
        let turn = match oldest {
            Some(reservation) if read.is_claim && !self.is_any_held(&read.names) => {
                ReadTurn::At(reservation.since_ms)
            }
            Some(reservation) if reservation.index <= read.arrival_index => ReadTurn::Wait,
            _ if ahead.any(|(_, id)| is_earlier(id) || is_claim(id)) => ReadTurn::Wait,
            _ if writers.any(|(_, id, _)| is_earlier(id)) => ReadTurn::Wait,
            _ => self.turn_before_later_holds(read, now_ms),
        };
        match turn {
            ReadTurn::Wait | ReadTurn::Overtaken(_) if self.queues.is_stuck(&read.names, now_ms) => {
                ReadTurn::Stuck
            }
            turn => turn,
        }
    }

    /// Whether a follower's read must wait. It may ignore exclusive holds, but a batch can be acknowledged before it has run.
    pub(in crate::shard) fn is_behind_batch(&self, read: &QueuedRead) -> bool {
        let is_earlier = |id: OpId| id.index <= read.arrival_index;
        let mut writers = read.names.iter().flat_map(|name| self.writers_of(*name));
        writers.any(|(_, id, hold)| hold.batch.is_some() && is_earlier(id))
            || read.of_all_keys.is_some_and(|command| command != Command::Keyspace)
                && self.queues.writing_batches().any(|(id, _)| is_earlier(id))
    }

    /// The granted holds that may change `name`.
    fn writers_of(&self, name: HoldName) -> impl Iterator<Item = (HoldName, OpId, &Hold)> {
        self.queues.grants_on(name).filter(move |(.., hold)| hold.may_write(name))
    }

    /// The turn of a read with which only later members conflict.
    fn turn_before_later_holds(
        &self,
        QueuedRead { names, is_judged, .. }: &QueuedRead,
        now_ms: u64,
    ) -> ReadTurn {
        for of_slot in names.chunk_by(|a, b| a.slot() == b.slot()).filter(|_| !is_judged) {
            // The read would show a held key as it was before its transaction, beside a free key that a client has written
            // after seeing that transaction elsewhere.
            let mut grants = of_slot.iter().flat_map(|name| self.writers_of(*name));
            if let Some((held, ..)) = grants.find(|(held, ..)| held.is_key() && of_slot != [*held]) {
                let is_awaited = self.queues.by_name().of_whole_slot(held.slot()).next().is_some();
                let can_wait = self.queues.has_room() && !self.queues.is_stuck(&[held.whole_slot()], now_ms);
                return if can_wait && !is_awaited {
                    ReadTurn::Overtaken(Slot(held.slot()))
                } else {
                    ReadTurn::Wait
                };
            }
        }
        // The grant of another key in the slot may be older than the read, and would bring an expired key back.
        let grants = names.iter().flat_map(|name| self.writers_of(*name));
        let grants_ms = grants.filter_map(|(.., hold)| Some(hold.grant?.time_ms));
        grants_ms.min().map_or(ReadTurn::Now, ReadTurn::At)
    }
}
