//! The steps of a very large write (`docs/internals/long-commands.md#pieces`).
//!
//! A write that does not fit in one log entry is cut into pieces. They are *staged* in their partitions, a few at a time, before
//! the attempt takes any hold. Each partition then tries only its first piece, which is enough to find what refuses the whole
//! command, such as a key of another type. `Commit` and `Run` carry no writes, and the replies come with the answers to `Run`.
//!
//! Any other transaction whose writes do not fit one `Commit` stages them after its last `Try`, while it keeps its holds.

use super::{Attempt, End, MALFORMED, Phase, State, writes_too_large};
use crate::route::{self, Route};
use crate::transaction::plan::Plan;
use crate::transaction::{Environment, Output, StepOrigin};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Command, error_reply, level, reply};
use ringfort_session::{ClientCommand, PIECE_ELEMENTS_MAX, Pieces};
use ringfort_store::check_element;
use ringfort_wire::distributed::{ARG_BYTES, Step, StepAnswer, Write, WriteSource, Writes};
use ringfort_wire::request::CommandBody;

/// Most elements and bytes of the pieces that are on their way at once, unless that is only one.
const ROUND_ELEMENTS_MAX: usize = 4 * PIECE_ELEMENTS_MAX;
const ROUND_BYTES_MAX: usize = 8 << 20;

impl Attempt {
    /// Sends the next pieces, or asks for the holds after the last one.
    pub(super) fn stage(
        &mut self,
        environment: &Environment,
        plan: &mut Plan,
        out: &mut Output,
    ) -> Option<End> {
        let owned = std::sync::Arc::clone(plan.command());
        let (whole, pieces) = (owned.command(), owned.pieces()?);
        if self.staged_elements == pieces.elements() {
            self.phase = Phase::Holding;
            self.take_holds(plan, out);
            return None;
        }
        let round = if environment.has_tiny_pieces { 1 } else { ROUND_ELEMENTS_MAX };
        let end = pieces.elements().min(self.staged_elements + round);
        let (mut staged, mut bytes) = (OrderedMap::<_, (u64, Vec<u8>)>::new(), 0);
        while self.staged_elements < end {
            let elements = pieces.piece_from(self.staged_elements, end - self.staged_elements);
            if let Err(error) =
                pieces.check(elements.clone(), |element| check_element(whole.spec.command, element))
            {
                return Some(End::NotExecuted(error_reply(error)));
            }
            let Some(piece) = pieces.piece(elements.clone(), &whole) else {
                return Some(End::NotExecuted(error_reply(MALFORMED)));
            };
            bytes += piece.command().args.body_bytes();
            if bytes > ROUND_BYTES_MAX && !staged.is_empty() {
                break;
            }
            self.staged_elements = elements.end;
            for (i, command) in parts_of(&piece.command(), plan) {
                let (growth, writes) = staged.entry(i).or_default();
                if let Some(stamper) =
                    plan.strategy.stamper.as_ref().filter(|_| self.parts[i].pieces == 0 && writes.is_empty())
                {
                    let partitions: OrderedSet<_> =
                        pieces.slots().map(|slot| plan.partition_count.of(slot)).collect();
                    stamper.announce(partitions.len(), true, writes);
                    plan.is_announced = true;
                }
                let args = CommandBody::decode(&command).map_or(0, |body| body.args_len());
                *growth +=
                    if whole.spec.may_need_memory() { (command.len() + ARG_BYTES * args) as u64 } else { 0 };
                Write::new(self.seed.wrapping_add(elements.end as u64), None, WriteSource::Command(&command))
                    .encode(writes);
                plan.parts[i].try_piece(&command);
            }
        }
        for (i, (growth, writes)) in staged {
            let (id, home, part) = (self.id, self.parts[0].partition, &mut self.parts[i]);
            let (known_fence, position) = (if i == 0 { self.known_fence } else { u64::MAX }, part.pieces);
            let step = Step::Stage { id, home, known_fence, growth, position, writes: Writes::new(&writes) };
            out.send(id.number(), part.partition, &step);
            (part.state, part.pieces) = (State::Asked, position + 1);
            self.unanswered += 1;
        }
        None
    }

    /// Asks the home to commit the tried writes, or begins to stage them.
    pub(super) fn commit_writes(
        &mut self,
        environment: &Environment,
        plan: &Plan,
        out: &mut Output,
    ) -> Option<End> {
        let can_stage =
            || environment.map.as_ref().is_some_and(|map| map.feature_level >= level::SHARED_HOLDS);
        let is_large = self.writes_bytes > plan.commit_bytes_max();
        if (is_large || environment.has_tiny_pieces) && can_stage() {
            self.stage_writes(environment, plan, out);
        } else if is_large {
            return Some(writes_too_large(plan.commit_bytes_max()));
        } else {
            self.begin_phase(Phase::Committing, 0..1, plan, out);
        }
        None
    }

    /// Sends the next pieces of the tried writes, or the `Commit` after the last one.
    #[cold]
    pub(super) fn stage_writes(&mut self, environment: &Environment, plan: &Plan, out: &mut Output) {
        self.phase = Phase::StagingWrites;
        let (id, home) = (self.id, self.parts[0].partition);
        let mut room = if environment.has_tiny_pieces { 1 } else { ROUND_BYTES_MAX };
        for part in &mut self.parts {
            let left = &part.writes[part.staged_bytes..];
            let mut later = Writes::new(left);
            while left.len() - later.as_bytes().len() < room && later.next().is_some() {}
            let bytes = left.len() - later.as_bytes().len();
            if bytes == 0 {
                continue;
            }
            // No fence is needed: once the attempt is aborted, its `Commit` finds no hold.
            let (growth, position, writes) = (bytes as u64, part.pieces, Writes::new(&left[..bytes]));
            let step = Step::Stage { id, home, known_fence: u64::MAX, growth, position, writes };
            // The lane may be full of writes that wait for this attempt's holds, so the step must overtake them as a `Run` does.
            let origin = StepOrigin { attempt: id.number(), partition: part.partition, step: Command::Run };
            out.requests.push((origin, step.encode()));
            (part.state, part.pieces, part.staged_bytes) =
                (State::Asked, position + 1, part.staged_bytes + bytes);
            room = room.saturating_sub(bytes);
            self.unanswered += 1;
        }
        if self.unanswered == 0 {
            for part in self.parts.iter_mut().filter(|part| part.pieces != 0) {
                part.writes = Writes::PIECES.as_bytes().to_vec();
            }
            self.writes_bytes = self.parts.iter().map(|part| part.writes.len()).sum();
            self.begin_phase(Phase::Committing, 0..1, plan, out);
        }
    }

    /// Takes the answer to the `Try` of a part's first piece.
    pub(super) fn piece_tried(&mut self, i: usize, answer: Option<StepAnswer<'_>>) -> Result<State, End> {
        match answer {
            Some(StepAnswer::Tried { reply: [b'*', b'1', b'\r', b'\n', error @ ..], .. })
                if error.starts_with(b"-") =>
            {
                return Err(End::NotExecuted(error.to_vec()));
            }
            Some(StepAnswer::Error(error)) => return Err(End::NotExecuted(error.to_vec())),
            // The staged pieces have claimed the room.
            Some(StepAnswer::Tried { .. } | StepAnswer::NeedsRoom(_)) => {}
            _ => return Err(End::Again),
        }
        let part = &mut self.parts[i];
        if part.pieces != 0 {
            (part.writes, part.lacks_replies) = (Writes::PIECES.as_bytes().to_vec(), true);
            self.writes_bytes += part.writes.len();
        }
        Ok(State::Held)
    }

    /// Joins the replies that the partitions have kept for the pieces of `command`.
    pub(super) fn join_pieces(&self, command: Command, pieces: &Pieces) -> Vec<u8> {
        let mut joined = pieces.begin_reply();
        for reply in self.parts.iter().flat_map(|part| reply::array_elements(&part.replies)).flatten() {
            if let Some(error) = reply.strip_prefix(b"-") {
                return [b"-ERR outcome unknown: only some pieces of the command have succeeded: ", error]
                    .concat();
            }
            joined.push(reply);
            // The reply ends at the first item that a full filter has refused.
            if command.is_bloom() && reply.windows(3).any(|bytes| bytes == b"\r\n-") {
                break;
            }
        }
        joined.finish()
    }
}

/// Divides a piece among its partitions. Returns the index of each part of the plan, with its encoded command.
fn parts_of(piece: &ClientCommand<'_>, plan: &mut Plan) -> Vec<(usize, Vec<u8>)> {
    let part = |partition, mut command, keys: &[route::Key]| {
        plan.strategy.stamper.iter().for_each(|stamper| stamper.stamp_part(&mut command, keys));
        (plan.position(partition).expect("the plan has the slots of all pieces"), command)
    };
    let parts = match route::route(piece, plan.partition_count) {
        Route::Split(keys) => route::parts(&keys)
            .map(|keys| part(keys[0].partition(), route::encode_part(piece, keys, Vec::new()), keys))
            .collect(),
        Route::One(partition) => vec![part(partition, route::encode_whole(piece, Vec::new()), &[])],
        Route::All => unreachable!("a command in pieces has keys"),
    };
    plan.strategy.stamper.iter_mut().for_each(|stamper| stamper.pass(piece.args.len()));
    parts
}
