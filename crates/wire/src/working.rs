//! The frame [`FrameKind::Working`], by which a node tells a proxy to keep waiting.
//!
//! A proxy treats a silent node as dead, and times a command out after a few seconds. A node that is merely slow
//! therefore repeats this frame every 100 ms. The length of the body determines its form:
//!
//! | size | body |
//! | --- | --- |
//! | 2 | partition |
//! | 3 | partition (2), [`Overdue`] (1) |
//! | 3 | partition (2), then 3 (1): [`Working::Unkillable`] |
//! | 8 | id of a request |
//! | 9 | id of an [accepted](Working::Accepted) write (8), then 1 (1); sent once |
//! | 9 | id of a request whose reply is [late](Working::Late) (8), then 2 (1) |
//! | 12 | [`Cost`]: command (2), digest (4), starts (2), steps (4); only to a proxy that knows level 11 |
//! | 15 | [`Timing`]: a turn (0), reads (1) or writes (2); partition (2); queue, commit and execution, µs (4 each); sent once |
//! | over 16 | a report of held slots; see `distributed/long_holds.rs` |

use crate::frame::{self, FrameKind, Reader, WireError};
use ringfort_resp::cost::{Cost, Label};
use ringfort_ring::PartitionId;

/// Size of the body of a [`Cost`].
const COST_BYTES: usize = 12;
/// Size of the body of a [`Timing`].
const TIMING_BYTES: usize = 15;

/// What a node is working on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Working {
    /// The partition runs a long command, or its reads wait for other replies on the link.
    Partition(PartitionId),
    /// The partition runs a script that has passed `busy-reply-threshold`, and refuses new writes.
    Overdue(PartitionId, Overdue),
    /// The large reply to this request is being sent, or waits for its turn on the link. Or the request waits
    /// for a slot that a transaction holds.
    Request(u64),
    /// Like [`Working::Request`], if the link has more large replies than it will carry in a few tenths of a second. Only
    /// proxies that know feature level 11 get it.
    Late(u64),
    /// The leader has this [marked](crate::request::CommandBody::mark_acceptable) write in its log, and expects the reply
    /// OK. The proxy may answer its client now. The request's reply still follows, and returns its credit.
    Accepted(u64),
    /// The requests that were just answered took long.
    Timing(Timing),
    /// A command has done much work. The frame precedes the replies of its turn.
    Cost(Cost),
    /// Like [`Working::Overdue`], for a script that cannot be killed.
    Unkillable(PartitionId),
}

/// Where the requests that a worker has just answered spent their time. It follows their replies, because a worker reads
/// its clock only after it has written those.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The requests that the times apply to.
    pub subject: Subject,
    /// Time spent waiting for other commands, for a lease or for a held slot, µs.
    pub queue_us: u32,
    /// Time from the proposal of a write's entry to its commit, µs.
    pub commit_us: u32,
    /// Time from the start of the turn that began to execute the requests to the end of the turn that answered them, µs.
    pub execution_us: u32,
}

/// The requests that a [`Timing`] describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// All requests of the worker's last turn. Those that arrived meanwhile have waited for it.
    Turn,
    /// The reads of a partition.
    Reads(PartitionId),
    /// The writes of a partition.
    Writes(PartitionId),
}

impl Timing {
    /// Creates a timing from the µs in queue, commit and execution. Each is capped at 71 minutes.
    #[inline]
    pub fn new(subject: Subject, times_us: [u64; 3]) -> Self {
        let [queue_us, commit_us, execution_us] = times_us.map(|us| u32::try_from(us).unwrap_or(u32::MAX));
        Self { subject, queue_us, commit_us, execution_us }
    }

    /// The sum of the three times, µs.
    pub fn total_us(self) -> u64 {
        u64::from(self.queue_us) + u64::from(self.commit_us) + u64::from(self.execution_us)
    }

    fn encode(self, out: &mut Vec<u8>) {
        let (kind, PartitionId(partition)) = match self.subject {
            Subject::Turn => (0, PartitionId(0)),
            Subject::Reads(partition) => (1, partition),
            Subject::Writes(partition) => (2, partition),
        };
        out.push(kind);
        out.extend(partition.to_le_bytes());
        out.extend([self.queue_us, self.commit_us, self.execution_us].into_iter().flat_map(u32::to_le_bytes));
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, WireError> {
        let subject = match (r.u8()?, PartitionId(r.u16()?)) {
            (0, PartitionId(0)) => Subject::Turn,
            (1, partition) => Subject::Reads(partition),
            (2, partition) => Subject::Writes(partition),
            _ => return Err(r.malformed()),
        };
        Ok(Self { subject, queue_us: r.u32()?, commit_us: r.u32()?, execution_us: r.u32()? })
    }
}

/// The kind of script that has passed `busy-reply-threshold`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Overdue {
    /// A script started by EVAL or EVALSHA.
    Script = 1,
    /// A function started by FCALL.
    Function = 2,
}

impl Overdue {
    /// The reply to a command that would have to wait for the script; the texts are Redis's.
    pub fn error(self) -> &'static [u8] {
        match self {
            Self::Script => {
                b"-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"
            }
            Self::Function => {
                b"-BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.\r\n"
            }
        }
    }
}

impl Working {
    /// Appends the frame.
    pub fn encode(self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::Working, |out| match self {
            Self::Partition(partition) => out.extend_from_slice(&partition.0.to_le_bytes()),
            Self::Overdue(partition, overdue) => {
                out.extend_from_slice(&partition.0.to_le_bytes());
                out.push(overdue as u8);
            }
            Self::Request(id) => out.extend_from_slice(&id.to_le_bytes()),
            Self::Accepted(id) => {
                out.extend_from_slice(&id.to_le_bytes());
                out.push(1);
            }
            Self::Late(id) => {
                out.extend_from_slice(&id.to_le_bytes());
                out.push(2);
            }
            Self::Timing(timing) => timing.encode(out),
            Self::Cost(Cost { label, starts, steps }) => {
                out.extend_from_slice(&label.command.to_le_bytes());
                out.extend_from_slice(&label.digest.to_le_bytes());
                out.extend_from_slice(&starts.to_le_bytes());
                out.extend_from_slice(&steps.to_le_bytes());
            }
            Self::Unkillable(partition) => {
                out.extend_from_slice(&partition.0.to_le_bytes());
                out.push(3);
            }
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed: drop the link.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "frame that reports work");
        match body {
            [_, _] => Ok(Self::Partition(PartitionId(r.u16()?))),
            [_, _, 1] => Ok(Self::Overdue(PartitionId(r.u16()?), Overdue::Script)),
            [_, _, 2] => Ok(Self::Overdue(PartitionId(r.u16()?), Overdue::Function)),
            [_, _, 3] => Ok(Self::Unkillable(PartitionId(r.u16()?))),
            _ if body.len() == size_of::<u64>() => Ok(Self::Request(r.u64()?)),
            [id @ .., 1] if id.len() == size_of::<u64>() => Ok(Self::Accepted(r.u64()?)),
            [id @ .., 2] if id.len() == size_of::<u64>() => Ok(Self::Late(r.u64()?)),
            _ if body.len() == COST_BYTES => {
                let label = Label { command: r.u16()?, digest: r.u32()? };
                Ok(Self::Cost(Cost { label, starts: r.u16()?, steps: r.u32()? }))
            }
            _ if body.len() == TIMING_BYTES => Timing::decode(r).map(Self::Timing),
            _ => Err(r.malformed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::Channel;

    #[test]
    fn every_form_round_trips_and_no_other_is_read() {
        let partition = PartitionId(300);
        for working in [
            Working::Partition(partition),
            Working::Overdue(partition, Overdue::Script),
            Working::Overdue(partition, Overdue::Function),
            Working::Unkillable(partition),
            Working::Request(u64::MAX - 1),
            Working::Accepted(u64::MAX - 1),
            Working::Late(u64::MAX - 1),
            Working::Cost(Cost::of_start(Label { command: 300, digest: u32::MAX - 1 }, 70_000)),
            Working::Timing(Timing::new(Subject::Turn, [0, 0, 7])),
            Working::Timing(Timing::new(Subject::Reads(partition), [1, 0, 3])),
            Working::Timing(Timing::new(Subject::Writes(partition), [1, u64::MAX, 3])),
        ] {
            let mut out = Vec::new();
            working.encode(&mut out);
            assert_eq!(
                Working::decode(frame::next(&out, Channel::Requests).unwrap().unwrap().body).unwrap(),
                working
            );
        }
        for body in [&[][..], &[1], &[1, 0, 4], &[0; 9], &[3; TIMING_BYTES]] {
            assert!(Working::decode(body).is_err());
        }
    }
}
