//! The steps of a transaction over several slots, and their answers (`docs/internals/distributed-transactions.md`).
//!
//! A step is an internal [command](crate::request::CommandBody), so lanes and the log carry it like any other. It has the
//! header of a command without arguments, and then its own fields. Code that looks for a command's keys therefore finds
//! none in a step.
//!
//! | step | travels as | fields after the header |
//! | --- | --- | --- |
//! | `Hold` | a write of a session | attempt (16), number (1), home (2), may wait (1), known fence (8), growth (8), slots (2 each) |
//! | `HoldKeys` | a `Hold` | the same, with 2 added to "may wait", and names (6 each) in place of the slots |
//! | `Try` | a read | attempt (16), seed (8), [`TryOptions`] (10 or 18), an EXEC |
//! | `Commit` | a write without a session | attempt (16), index (8), length (4) and [writes](Write) of the home, [`Decision`] |
//! | `Run` | a write without a session | attempt (16), [writes](Write) |
//! | `Release` | a write without a session | attempt (16), number (1) |
//! | `Resolve` | a write without a session | attempt (16) |
//! | `Forget` | a write without a session | whether a finisher sends it (1), attempts (16 each) |
//! | `KeepAlive` | a read | attempts (16 each) |
//! | `Renew` | a write without a session | attempts (16 each) |
//! | `Announce` | a read | see `long_holds.rs` |
//! | `Share` | a `Hold` | those of `Hold`, with 4 added to "may wait", and a seed (8) and commands in place of the slots |
//! | `Stage` | a `Hold`, but without a session once its attempt has holds | those of `Hold`, with 8 in place of "may wait", and a position (4) and writes in place of the slots |
//! | `Order` | a write without a session | attempt (16), index (8), moment (8), [`Decision`] |
//! | `RunShared` | a write without a session | [batches](OrderedBatch) (24 each) |

mod answer;
pub mod copied_keys;
mod known_blocks;
mod long_holds;
mod moment;
mod names;
mod shared;
mod try_options;
mod writes;

pub use answer::StepAnswer;
pub use known_blocks::KnownBlocks;
pub use long_holds::{
    Announcement, ExecutionState, HoldReport, SCRIPT_TIME_LIMIT, UNKILLABLE_BUSY, WAITING_REQUESTS_MAX,
};
pub use moment::{
    grant_time, moment_of, put_first_expiry, put_grant_time, put_removal, split_first_expiry, split_removals,
    with_moment,
};
pub use names::{HELD_KEYS_MAX, HoldName, needs_whole_slots};
pub use shared::{OrderedBatch, Orders, SharedGrant};
pub use try_options::TryOptions;
pub use writes::{Decision, WRITES_BYTES_MAX, Write, WriteSource, Writes};

use crate::frame::{Reader, WireError, put_bytes};
use crate::request::CommandBody;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::{PartitionId, Slot};

/// The number in a `Release` that covers every hold of its attempt.
pub const ALL_HOLDS: u8 = u8::MAX;

/// Stands for a partition's unsharded databases in a `Hold` that has all slots of that partition.
pub const UNSHARDED_SLOT: Slot = Slot(ringfort_ring::SLOTS);

/// Why a partition undoes an EXEC or a `Try` whose replies do not fit one frame.
pub const REPLIES_TOO_LARGE: &[u8] =
    b"ERR the replies of the transaction are too large; ask for less at once";

/// Logical bytes that a write is expected to add for each argument, besides the argument itself.
pub const ARG_BYTES: usize = 32;

/// Size of a step's header, in bytes.
const HEADER_BYTES: usize = 7;
/// The flag of a `Hold` that may wait.
const MAY_WAIT: u8 = 1;
/// The flag of a `Hold` that has names in place of slots.
const HAS_NAMES: u8 = 2;
/// The flag of a `Hold` that has commands in place of slots.
const HAS_COMMANDS: u8 = 4;
/// The flag of a `Hold` that has a piece in place of slots.
const HAS_PIECE: u8 = 8;

/// Identifies one attempt of a transaction. A transaction that starts again gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttemptId(u128);

impl AttemptId {
    /// The id of attempt `number` of the proxy worker that has drawn the random number `worker`.
    pub fn new(worker: u64, number: u64) -> Self {
        Self(u128::from(worker) << 64 | u128::from(number))
    }

    /// The attempt's number within its proxy worker.
    pub fn number(self) -> u64 {
        self.0 as u64
    }

    /// Appends the id (16 bytes).
    pub fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }

    /// Reads an id.
    ///
    /// # Errors
    /// Too few bytes are left.
    pub fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        r.u128().map(Self)
    }
}

impl core::fmt::Display for AttemptId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{:016x}-{}", self.0 >> 64, self.number())
    }
}

/// One step of a distributed transaction, for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step<'a> {
    /// Asks for slots, in databases 0 to 15 at once.
    Hold {
        /// The attempt.
        id: AttemptId,
        /// Counts the attempt's holds in this partition, so that a late `Release` cannot end a later hold.
        number: u8,
        /// The partition that logs the attempt's decision.
        home: PartitionId,
        /// Whether the hold may join a queue. Otherwise it is granted at once, or not at all.
        may_wait: bool,
        /// The home's fence, as the proxy knew it when the attempt began. `u64::MAX` for any other partition.
        known_fence: u64,
        /// The logical bytes that the attempt's writes may add to this partition.
        growth: u64,
        /// The slots, ascending.
        slots: Vec<Slot>,
    },
    /// Executes commands on the held slots, and undoes them.
    Try {
        /// The attempt.
        id: AttemptId,
        /// The seed from which the commands' seeds are derived.
        seed: u64,
        /// The hold, and how this `Try` relates to the attempt's earlier ones.
        options: TryOptions,
        /// The encoded [EXEC](crate::transaction) with this partition's watched keys and commands.
        exec: &'a [u8],
    },
    /// Logs the decision in the home, and executes the home's writes.
    Commit {
        /// The attempt.
        id: AttemptId,
        /// The log index at which the home granted the attempt's hold.
        index: u64,
        /// The writes of the home.
        writes: Writes<'a>,
        /// The writes of all other partitions.
        decision: Decision<'a>,
    },
    /// Executes the writes of a committed attempt, and frees its slots.
    Run {
        /// The attempt.
        id: AttemptId,
        /// The writes of this partition.
        writes: Writes<'a>,
    },
    /// Removes the holds of an attempt, granted or waiting.
    Release {
        /// The attempt.
        id: AttemptId,
        /// The number of the last hold to remove, or [`ALL_HOLDS`].
        number: u8,
    },
    /// Asks the home for the outcome of an attempt, and aborts it if it is undecided.
    Resolve {
        /// The attempt.
        id: AttemptId,
    },
    /// Drops decisions whose writes have run everywhere.
    Forget {
        /// The attempts.
        ids: Vec<AttemptId>,
        /// Whether the home's finisher sends the step, so that the proxy may not know the outcome yet.
        is_from_finisher: bool,
    },
    /// Shows that the proxy of some attempts is alive. The answer shows that the partition is serving.
    KeepAlive {
        /// The attempts.
        ids: Vec<AttemptId>,
    },
    /// Like `Hold`, but asks for single keys too. It needs feature level 8.
    HoldKeys {
        /// The attempt.
        id: AttemptId,
        /// Counts the attempt's holds in this partition, so that a late `Release` cannot end a later hold.
        number: u8,
        /// The partition that logs the attempt's decision.
        home: PartitionId,
        /// Whether the hold may join a queue. Otherwise it is granted at once, or not at all.
        may_wait: bool,
        /// The home's fence, as the proxy knew it when the attempt began. `u64::MAX` for any other partition.
        known_fence: u64,
        /// The logical bytes that the attempt's writes may add to this partition.
        growth: u64,
        /// The encoded names, normalized.
        names: &'a [[u8; HoldName::BYTES]],
    },
    /// Restarts the time after which the granted holds of some attempts are stuck.
    Renew {
        /// The attempts.
        ids: Vec<AttemptId>,
    },
    /// Like `Hold`, but brings the commands of a batch, and shares their keys with the other batches of its home.
    Share {
        /// The attempt.
        id: AttemptId,
        /// Counts the attempt's holds in this partition. A new one replaces the earlier ones.
        number: u8,
        /// The partition whose log orders the batch.
        home: PartitionId,
        /// Whether the hold may wait. Otherwise it is granted at once, or not at all.
        may_wait: bool,
        /// The home's fence, as the proxy knew it when the attempt began. `u64::MAX` for any other partition.
        known_fence: u64,
        /// The logical bytes that the commands may add to this partition.
        growth: u64,
        /// The seed from which the commands' seeds are derived.
        seed: u64,
        /// This partition's commands, encoded as in an EXEC. The home may have none.
        commands: &'a [u8],
    },
    /// Leaves a piece of a very large write, for the `Commit` or `Run` whose writes are [the pieces](Writes::PIECES).
    Stage {
        /// The attempt.
        id: AttemptId,
        /// The partition that logs the attempt's decision.
        home: PartitionId,
        /// The home's fence, as the proxy knew it when the attempt began. `u64::MAX` for any other partition.
        known_fence: u64,
        /// The logical bytes that the piece may add to this partition.
        growth: u64,
        /// The number of the attempt's earlier pieces in this partition.
        position: u32,
        /// The commands of the piece.
        writes: Writes<'a>,
    },
    /// Like `Commit`, for a batch with shared holds. The answer `Committed` is followed by [`Orders`].
    Order {
        /// The attempt.
        id: AttemptId,
        /// The log index at which the home granted the attempt's hold.
        index: u64,
        /// The time of the attempt's latest grant.
        moment_ms: u64,
        /// The other partitions, without writes.
        decision: Decision<'a>,
    },
    /// Executes those of some committed batches that still have their holds, and answers with the replies of the last one.
    RunShared {
        /// In the order of their home's log.
        batches: Vec<OrderedBatch>,
    },
}

/// The step that an encoded command is; `None` for any other command.
#[inline]
pub fn step_of(command: &[u8]) -> Option<Command> {
    let number = u16::from_le_bytes(*command.first_chunk()?);
    if number < Command::Hold as u16 {
        return None;
    }
    Command::from_u16(number).filter(|command| {
        number <= Command::KeepAlive as u16 || (Command::Renew..=Command::RunShared).contains(command)
    })
}

impl<'a> Step<'a> {
    /// The internal command that the step is.
    pub fn command(&self) -> Command {
        match self {
            Self::Hold { .. } | Self::HoldKeys { .. } | Self::Share { .. } | Self::Stage { .. } => {
                Command::Hold
            }
            Self::Try { .. } => Command::Try,
            Self::Commit { .. } => Command::Commit,
            Self::Run { .. } => Command::Run,
            Self::Release { .. } => Command::Release,
            Self::Resolve { .. } => Command::Resolve,
            Self::Forget { .. } => Command::Forget,
            Self::KeepAlive { .. } => Command::KeepAlive,
            Self::Renew { .. } => Command::Renew,
            Self::Order { .. } => Command::Order,
            Self::RunShared { .. } => Command::RunShared,
        }
    }

    /// Encodes the step as a command.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        let out = &mut bytes;
        CommandBody::encode(out, self.command() as u16, Protocol::Resp2, core::iter::empty::<&[u8]>());
        match self {
            Self::Hold { id, number, home, may_wait, known_fence, growth, .. }
            | Self::HoldKeys { id, number, home, may_wait, known_fence, growth, .. }
            | Self::Share { id, number, home, may_wait, known_fence, growth, .. } => {
                let kind = match self {
                    Self::HoldKeys { .. } => HAS_NAMES,
                    Self::Share { .. } => HAS_COMMANDS,
                    _ => 0,
                };
                id.encode(out);
                out.push(*number);
                out.extend_from_slice(&home.0.to_le_bytes());
                out.push((u8::from(*may_wait) * MAY_WAIT) | kind);
                out.extend_from_slice(&known_fence.to_le_bytes());
                out.extend_from_slice(&growth.to_le_bytes());
                if let Self::Hold { slots, .. } = self {
                    out.extend(slots.iter().flat_map(|slot| slot.0.to_le_bytes()));
                } else if let Self::HoldKeys { names, .. } = self {
                    out.extend_from_slice(names.as_flattened());
                } else if let Self::Share { seed, commands, .. } = self {
                    out.extend_from_slice(&seed.to_le_bytes());
                    out.extend_from_slice(commands);
                }
            }
            Self::Stage { id, home, known_fence, growth, position, writes } => {
                id.encode(out);
                out.push(0);
                out.extend_from_slice(&home.0.to_le_bytes());
                out.push(HAS_PIECE);
                out.extend([known_fence, growth].into_iter().flat_map(|field| field.to_le_bytes()));
                out.extend_from_slice(&position.to_le_bytes());
                out.extend_from_slice(writes.as_bytes());
            }
            Self::Try { id, seed, options, exec } => {
                id.encode(out);
                out.extend_from_slice(&seed.to_le_bytes());
                options.encode(out);
                out.extend_from_slice(exec);
            }
            Self::Commit { id, index, writes, decision } => {
                id.encode(out);
                out.extend_from_slice(&index.to_le_bytes());
                put_bytes(out, writes.as_bytes());
                out.extend_from_slice(decision.as_bytes());
            }
            Self::Run { id, writes } => {
                id.encode(out);
                out.extend_from_slice(writes.as_bytes());
            }
            Self::Release { id, number } => {
                id.encode(out);
                out.push(*number);
            }
            Self::Resolve { id } => id.encode(out),
            Self::Forget { ids, is_from_finisher } => {
                out.push(u8::from(*is_from_finisher));
                ids.iter().for_each(|id| id.encode(out));
            }
            Self::KeepAlive { ids } | Self::Renew { ids } => ids.iter().for_each(|id| id.encode(out)),
            Self::Order { id, index, moment_ms, decision } => {
                id.encode(out);
                out.extend_from_slice(&index.to_le_bytes());
                out.extend_from_slice(&moment_ms.to_le_bytes());
                out.extend_from_slice(decision.as_bytes());
            }
            Self::RunShared { batches } => batches.iter().for_each(|batch| batch.encode(out)),
        }
        bytes
    }

    /// Decodes a command that [is a step](step_of).
    ///
    /// # Errors
    /// The command is no step, or is malformed.
    pub fn decode(command: &'a [u8]) -> Result<Self, WireError> {
        let r = &mut Reader::new(command, "step of a transaction");
        r.array::<HEADER_BYTES>()?;
        Ok(match step_of(command) {
            Some(Command::Hold) => decode_hold(r)?,
            Some(Command::Try) => Self::Try {
                id: AttemptId::decode(r)?,
                seed: r.u64()?,
                options: TryOptions::decode(r)?,
                exec: r.rest(),
            },
            Some(Command::Commit) => Self::Commit {
                id: AttemptId::decode(r)?,
                index: r.u64()?,
                writes: Writes::new(r.bytes()?),
                decision: Decision::new(r.rest()),
            },
            Some(Command::Run) => Self::Run { id: AttemptId::decode(r)?, writes: Writes::new(r.rest()) },
            Some(Command::Release) => Self::Release { id: AttemptId::decode(r)?, number: r.u8()? },
            Some(Command::Resolve) => Self::Resolve { id: AttemptId::decode(r)? },
            Some(Command::Forget) => {
                Self::Forget { is_from_finisher: r.u8()? != 0, ids: decode_all(r, AttemptId::decode)? }
            }
            Some(Command::KeepAlive) => Self::KeepAlive { ids: decode_all(r, AttemptId::decode)? },
            Some(Command::Renew) => Self::Renew { ids: decode_all(r, AttemptId::decode)? },
            Some(Command::Order) => Self::Order {
                id: AttemptId::decode(r)?,
                index: r.u64()?,
                moment_ms: r.u64()?,
                decision: Decision::new(r.rest()),
            },
            Some(Command::RunShared) => Self::RunShared { batches: decode_all(r, OrderedBatch::decode)? },
            _ => return Err(r.malformed()),
        })
    }
}

fn decode_hold<'a>(r: &mut Reader<'a>) -> Result<Step<'a>, WireError> {
    let (id, number, home) = (AttemptId::decode(r)?, r.u8()?, PartitionId(r.u16()?));
    let (flags, known_fence, growth) = (r.u8()?, r.u64()?, r.u64()?);
    let may_wait = flags & MAY_WAIT != 0;
    if flags & HAS_PIECE != 0 {
        return Ok(Step::Stage {
            id,
            home,
            known_fence,
            growth,
            position: r.u32()?,
            writes: Writes::new(r.rest()),
        });
    }
    if flags & HAS_COMMANDS != 0 {
        let (seed, commands) = (r.u64()?, r.rest());
        return Ok(Step::Share { id, number, home, may_wait, known_fence, growth, seed, commands });
    }
    if flags & HAS_NAMES == 0 {
        let slots = decode_all(r, |r| r.u16().map(Slot))?;
        return Ok(Step::Hold { id, number, home, may_wait, known_fence, growth, slots });
    }
    let (names, []) = r.rest().as_chunks() else { return Err(r.malformed()) };
    Ok(Step::HoldKeys { id, number, home, may_wait, known_fence, growth, names })
}

/// Reads items until no byte is left.
fn decode_all<'a, T>(
    r: &mut Reader<'a>,
    decode: impl Fn(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    core::iter::from_fn(|| (!r.is_empty()).then(|| decode(r))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_round_trips_and_has_no_key() {
        let (id, mut writes, mut decision) = (AttemptId::new(7, 9), Vec::new(), Vec::new());
        let write = Write::new(3, Some(b":1\r\n"), WriteSource::Command(b"command")).under_hold(2);
        write.encode(&mut writes);
        Decision::put(&mut decision, PartitionId(5), Writes::new(&writes));
        let (writes, decision) = (Writes::new(&writes), Decision::new(&decision));
        assert!(writes.eq([write]) && decision.eq([(PartitionId(5), writes)]));
        let slots = vec![Slot(1), Slot(16383)];
        for step in [
            Step::Hold {
                id,
                number: 2,
                home: PartitionId(3),
                may_wait: true,
                known_fence: 4,
                growth: 5,
                slots,
            },
            Step::HoldKeys {
                id,
                number: 2,
                home: PartitionId(3),
                may_wait: false,
                known_fence: 4,
                growth: 5,
                names: &[[1; 6], [2; 6]],
            },
            Step::Try { id, seed: 1, options: TryOptions::new(5, 2, 3).keeping_writes(true), exec: b"exec" },
            Step::Commit { id, index: 6, writes, decision },
            Step::Stage { id, home: PartitionId(3), known_fence: 4, growth: 5, position: 6, writes },
            Step::Run { id, writes },
            Step::Release { id, number: ALL_HOLDS },
            Step::Resolve { id },
            Step::Forget { ids: vec![id, id], is_from_finisher: true },
            Step::KeepAlive { ids: Vec::new() },
            Step::Renew { ids: vec![id] },
        ] {
            let command = step.encode();
            assert_eq!(CommandBody::decode(&command).unwrap().first_arg(), None);
            assert_eq!(Step::decode(&command), Ok(step));
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_decode_without_panic(number in 250u16..258, bytes: Vec<u8>) {
            let _ = Step::decode(&[&number.to_le_bytes()[..], &bytes].concat());
            let _ = StepAnswer::decode(&bytes);
            assert!(Writes::new(&bytes).count() + Decision::new(&bytes).count() <= bytes.len());
        }
    }
}
