//! Seals a partition's state for a split, and divides it among the children (`docs/internals/splits.md`).
//!
//! `Seal` and `Unseal` count only as the single operation of their entry, so a seal never falls within an entry.
//!
//! # Invariants
//! - A sealed state has no queue, and changes in nothing but its seal. So all replicas have equal children, however much
//!   of the log they have applied behind the seal.
//! - No attempt seals a partition twice, and none lifts the seal of a later one.

mod remains;

use super::{Answers, PartitionMachine, Purpose, SESSION_IDLE_MS, parse};
use crate::shard::split::{Division, Seal};
use remains::Remains;
use ringfort_cluster::meta::recover::{INCARNATION_SHIFT, first_index};
use ringfort_resp::{Command, Protocol, Rules};
use ringfort_wire::entry::{Entry, OpKind};
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::request::{CommandBody, Status};

/// A logged change of the seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum SealStep {
    Seal(Seal),
    /// All attempts up to this number are cancelled.
    Unseal(u64),
}

/// A partition's replicated state of splits.
#[derive(Debug, Default)]
pub(super) struct SplitState {
    seal: Option<Seal>,
    /// The highest number of an attempt that has sealed or unsealed the partition.
    last_number: u64,
    /// The index at which each partition was sealed from which this one descends.
    ancestors: Vec<u64>,
    /// Of those ancestors that had the same first slot, the oldest first.
    remains: Vec<Remains>,
}

impl SealStep {
    /// Whether an encoded command is `Seal` or `Unseal`.
    #[inline]
    pub(in crate::shard) fn is_step(command: &[u8]) -> bool {
        let number = command.first_chunk().map(|number| u16::from_le_bytes(*number));
        number.is_some_and(|number| number == Command::Seal as u16 || number == Command::Unseal as u16)
    }

    /// Encodes the command. Its argument is the [seal](encode_seal), or the number (8 bytes).
    pub(in crate::shard) fn encode(self) -> Vec<u8> {
        let (command, arg) = match self {
            Self::Seal(seal) => (Command::Seal, encode_seal(seal)),
            Self::Unseal(number) => (Command::Unseal, number.to_le_bytes().to_vec()),
        };
        let mut body = Vec::new();
        CommandBody::encode(&mut body, command as u16, Protocol::Resp2, [arg].iter());
        body
    }

    fn of_entry(entry: &Entry<'_>) -> Option<Self> {
        let mut ops = entry.ops().flatten();
        let op = ops.next().filter(|op| op.kind == OpKind::Command && op.session == 0)?;
        let (_, command, args) = parse(op.body)?;
        let mut r = Reader::new(args.first()?, "seal");
        match command {
            _ if ops.next().is_some() || !entry.rules().has_splits() => None,
            Command::Seal => decode_seal(&mut r).ok().map(Self::Seal),
            Command::Unseal => r.u64().ok().map(Self::Unseal),
            _ => None,
        }
    }
}

impl PartitionMachine {
    /// The seal, while the state has one.
    #[inline]
    pub fn seal(&self) -> Option<Seal> {
        self.split.seal
    }

    /// Whether the state has the seal of this split, and its store has enough stripes.
    pub(crate) fn can_divide(&self, division: &Division) -> bool {
        self.seal().is_some_and(|seal| seal.number == division.number)
            && self.store.stripes().is_multiple_of(division.factor)
    }

    /// The first states of the children, in the order of their slots; none unless the state [can be divided](Self::can_divide).
    /// The time does not depend on the number of keys.
    pub fn divide(mut self, division: &Division) -> Vec<Self> {
        if !self.can_divide(division) {
            return Vec::new();
        }
        let until_ms = self.idle_clock_ms().saturating_add(SESSION_IDLE_MS);
        self.split.remains.push(Remains::new(division.splits, until_ms, self.sessions, &self.decisions));
        self.split.ancestors.push(self.index);
        let index = first_index(division.incarnation);
        let mut children = Vec::new();
        for mut store in self.store.divide(division.factor) {
            store.set_index(index);
            let empty = Self::new(store.first_slot(), store.last_slot());
            children.push(Self {
                last_numbers: self.last_numbers.within(store.first_slot()..=store.last_slot()),
                unconfirmed_runs: self.unconfirmed_runs.within(store.first_slot()..=store.last_slot()),
                awaited: self.awaited.within(store.first_slot()..=store.last_slot()),
                store,
                log_time_ms: self.log_time_ms,
                rules: self.rules,
                cluster_rules: self.cluster_rules,
                clock_jumps_ms: self.clock_jumps_ms,
                returned_from_ms: self.returned_from_ms,
                index,
                run_index: index,
                tracked_until_ms: self.tracked_until_ms,
                scripts: self.scripts.inherit(),
                // Like the quota, this lasts only until the child's leader logs a limit ahead of its first write.
                reserved_bytes: self.reserved_bytes,
                following_version: self.following_version,
                import_writers: self.import_writers,
                history: self.history.clone(),
                split: SplitState {
                    seal: None,
                    last_number: self.split.last_number,
                    ancestors: self.split.ancestors.clone(),
                    remains: std::mem::take(&mut self.split.remains),
                },
                ..empty
            });
        }
        children.iter_mut().for_each(Self::name_awaited_keys);
        children
    }

    /// Whether a split has created the partition.
    pub(in crate::shard) fn has_parent(&self) -> bool {
        !self.split.ancestors.is_empty()
    }

    /// Whether the state has come from the one at `index`, which may be an ancestor's.
    pub(super) fn descends_from(&self, index: u64) -> bool {
        let reaches = |last: &u64| index <= *last && index >> INCARNATION_SHIFT == last >> INCARNATION_SHIFT;
        reaches(&self.index) || self.split.ancestors.iter().any(reaches)
    }

    /// Whether a step would change the present state.
    pub(in crate::shard) fn is_effective(&self, step: SealStep) -> bool {
        match step {
            // A committed transaction keeps its hold until it has run here, so none is cut in two.
            SealStep::Seal(seal) => seal.number > self.split.last_number && self.queues.is_empty(),
            SealStep::Unseal(number) => self.seal().is_some_and(|seal| seal.number <= number),
        }
    }

    /// Applies an entry that is a `Seal` or `Unseal`, or that meets a seal. Returns `false` for any other.
    #[cold]
    pub(super) fn apply_at_seal(&mut self, index: u64, entry: &Entry<'_>, answers: &mut dyn Answers) -> bool {
        let is_sealed = self.seal().is_some();
        let Some(step) = SealStep::of_entry(entry) else {
            if is_sealed {
                (0..entry.ops().count()).for_each(|position| answers.answer(position, Status::Busy));
            }
            return is_sealed;
        };
        if self.is_effective(step) {
            if !is_sealed {
                self.follow(index, entry);
            }
            (self.split.seal, self.split.last_number) = match step {
                SealStep::Seal(seal) => (Some(seal), seal.number),
                SealStep::Unseal(number) => (None, number),
            };
        }
        answers.answer(0, Status::Done(super::OK));
        true
    }
}

impl SplitState {
    /// Appends the last number (8 bytes) and three lists, each behind its length (1): the [seal](encode_seal) if there is
    /// one, the indexes of the ancestors (8 each), and the [remains](Remains::encode).
    pub(super) fn encode(&self, rules: Rules, purpose: Purpose, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.last_number.to_le_bytes());
        out.push(self.seal.is_some().into());
        out.extend(self.seal.into_iter().flat_map(encode_seal));
        out.push(self.ancestors.len() as u8);
        out.extend(self.ancestors.iter().flat_map(|index| index.to_le_bytes()));
        out.push(self.remains.len() as u8);
        self.remains.iter().for_each(|remains| remains.encode(rules, purpose, out));
    }

    pub(super) fn decode(r: &mut Reader<'_>, rules: Rules) -> Result<Self, WireError> {
        Ok(Self {
            last_number: r.u64()?,
            seal: if r.u8()? == 0 { None } else { Some(decode_seal(r)?) },
            ancestors: (0..r.u8()?).map(|_| r.u64()).collect::<Result<_, _>>()?,
            remains: (0..r.u8()?).map(|_| Remains::decode(r, rules)).collect::<Result<_, _>>()?,
        })
    }
}

/// The number (8 bytes), the incarnation (4) and the term (8).
fn encode_seal(Seal { number, term }: Seal) -> Vec<u8> {
    [&number.to_le_bytes()[..], &term.incarnation.to_le_bytes(), &term.term.to_le_bytes()].concat()
}

fn decode_seal(r: &mut Reader<'_>) -> Result<Seal, WireError> {
    Ok(Seal { number: r.u64()?, term: LeaderTerm { incarnation: r.u32()?, term: r.u64()? } })
}

#[cfg(test)]
mod tests;
