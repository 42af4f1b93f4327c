//! What a partition answers to a [step](super::Step): a letter and its fields, or an error in RESP.
//! `moment.rs` adds times to `Granted` and `Tried`, and has the letter `M`. `known_blocks.rs` has the letter `H`.

use super::Writes;
use crate::frame::Reader;
use ringfort_ring::Slot;

/// The answer to a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepAnswer<'a> {
    /// `G`, index (8): the hold was granted at this log index.
    Granted(u64),
    /// `B`, slot (2): the hold may not wait, and this slot has a queue. Nothing is kept.
    Busy(Slot),
    /// `F`, fence (8): the home has aborted some attempt since the proxy learned its fence. Nothing is kept.
    Fenced(u64),
    /// `L`: the attempt has no such hold any more.
    Lost,
    /// `T`, reply, writes, length of the writes (4), work (8): the commands of a `Try` were executed and undone.
    /// The answer to `RunShared` has only the reply.
    Tried {
        /// The array of their replies. A script's element may [carry messages](crate::carried).
        reply: &'a [u8],
        /// The commands that `Run` must execute.
        writes: Writes<'a>,
        /// The work of the commands, in the steps that count towards the setting `script-units`.
        work: u64,
    },
    /// `W`: a watched key has changed.
    WatchedKeyChanged,
    /// `E`: a script among the commands needs more than its slot. Nothing is kept.
    Elsewhere,
    /// `R`, bytes (8): the commands add at least these logical bytes, which is more than their hold has announced.
    /// To `Share` it says that the commands read values of so many bytes, which the replicas will not store.
    NeedsRoom(u64),
    /// `D`: the `Try` was not executed, because the partition is applying a long write.
    Delayed,
    /// `S`, and perhaps a slot (2): the batch must take exclusive holds, because of a key in that slot or else because of the
    /// whole partition. Nothing is kept.
    Unshared(Option<Slot>),
    /// `C`: the attempt is committed.
    Committed,
    /// `A`: the attempt is not committed, and never will be.
    Aborted,
    /// `U`: the home may have forgotten that it committed the attempt.
    Unknown,
    /// `K`: the step was executed, and has no result.
    Done,
    /// The step was refused. Holds the error reply.
    Error(&'a [u8]),
}

impl<'a> StepAnswer<'a> {
    /// Appends the answer.
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        if let Self::Tried { reply, writes, .. } = self {
            out.reserve(1 + reply.len() + writes.as_bytes().len() + size_of::<u32>() + size_of::<u64>());
        }
        let mut put = |letter: u8, field: &[u8]| {
            out.push(letter);
            out.extend_from_slice(field);
        };
        match self {
            Self::Granted(index) => put(b'G', &index.to_le_bytes()),
            Self::Busy(slot) => put(b'B', &slot.0.to_le_bytes()),
            Self::Fenced(fence) => put(b'F', &fence.to_le_bytes()),
            Self::Lost => put(b'L', &[]),
            Self::Tried { reply, writes, work } => {
                put(b'T', reply);
                out.extend_from_slice(writes.as_bytes());
                out.extend_from_slice(&(writes.as_bytes().len() as u32).to_le_bytes());
                out.extend_from_slice(&work.to_le_bytes());
            }
            Self::WatchedKeyChanged => put(b'W', &[]),
            Self::Elsewhere => put(b'E', &[]),
            Self::NeedsRoom(bytes) => put(b'R', &bytes.to_le_bytes()),
            Self::Delayed => put(b'D', &[]),
            Self::Unshared(None) => put(b'S', &[]),
            Self::Unshared(Some(slot)) => put(b'S', &slot.0.to_le_bytes()),
            Self::Committed => put(b'C', &[]),
            Self::Aborted => put(b'A', &[]),
            Self::Unknown => put(b'U', &[]),
            Self::Done => put(b'K', &[]),
            Self::Error(error) => out.extend_from_slice(error),
        }
    }

    /// The encoded answer.
    pub fn to_vec(self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    /// Decodes an answer; `None` if it is malformed.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (letter, fields) = super::moment::split_first_expiry(bytes).1.split_first()?;
        let mut r = Reader::new(fields, "answer to a step");
        Some(match letter {
            b'G' => Self::Granted(r.u64().ok()?),
            b'B' => Self::Busy(Slot(r.u16().ok()?)),
            b'F' => Self::Fenced(r.u64().ok()?),
            b'L' => Self::Lost,
            b'T' => {
                let (fields, work) = fields.split_last_chunk()?;
                let (fields, len) = fields.split_last_chunk()?;
                let (reply, writes) =
                    fields.split_at(fields.len().checked_sub(u32::from_le_bytes(*len) as usize)?);
                Self::Tried { reply, writes: Writes::new(writes), work: u64::from_le_bytes(*work) }
            }
            b'W' => Self::WatchedKeyChanged,
            b'E' => Self::Elsewhere,
            b'R' => Self::NeedsRoom(r.u64().ok()?),
            b'D' => Self::Delayed,
            b'S' => Self::Unshared(r.u16().ok().map(Slot)),
            b'C' => Self::Committed,
            b'A' => Self::Aborted,
            b'U' => Self::Unknown,
            b'K' => Self::Done,
            b'-' => Self::Error(bytes),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::StepAnswer::*;
    use super::*;

    #[test]
    fn a_try_passes_on_the_reply_of_a_script_that_crosses_slots() {
        assert_eq!(StepAnswer::decode(crate::script::CROSSES_SLOTS), Some(Elsewhere));
    }

    #[test]
    fn every_answer_round_trips_and_carries_no_messages() {
        let tried = Tried { reply: b"*0\r\n", writes: Writes::new(b"writes"), work: 5 };
        let with_fields = [Granted(1), Busy(Slot(2)), Fenced(3), tried, NeedsRoom(4), Error(b"-ERR no\r\n")];
        for answer in with_fields.into_iter().chain([
            Lost,
            WatchedKeyChanged,
            Elsewhere,
            Delayed,
            Committed,
            Aborted,
            Unknown,
            Done,
        ]) {
            let bytes = answer.to_vec();
            assert_eq!(StepAnswer::decode(&bytes), Some(answer));
            assert!(!crate::carried::is_wrapped(&bytes));
        }
    }
}
