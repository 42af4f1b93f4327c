//! What proxies and leaders tell each other about a transaction that executes for long (`docs/internals/long-holds.md`).
//!
//! | message | travels as | fields |
//! | --- | --- | --- |
//! | [`Announcement`] | a read | a step's header; transaction and attempt (16 each); home (2); state (1); kind (1); slots (2); age, time limit and budget (8 each); length (4) and name; client |
//! | [`HoldReport`] | a `Working` frame | a mark (16); partition (2); length (4) and ranges of slots (4 each); request ids (8 each) |

use super::{AttemptId, HEADER_BYTES};
use crate::codec::{Field as _, fields, variants};
use crate::frame::{self, FrameKind, Reader, WireError, put_bytes};
use crate::request::CommandBody;
use crate::working::Overdue;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::{PartitionId, Slot};

/// The setting for the time that a script or transaction may execute in a proxy, ms.
pub const SCRIPT_TIME_LIMIT: &str = "script-time-limit";

/// The reply to a command that would have to wait for a script that every replica runs.
pub const UNKILLABLE_BUSY: &[u8] =
    b"-BUSY Redis is busy running a script. It may write, so it cannot be stopped, \
    and ends at its budget (script-units).\r\n";

/// Most requests on one link that use no credit, because a [`HoldReport`] has named them.
pub const WAITING_REQUESTS_MAX: usize = 65_536;

/// Most bytes of a script's name, and of its client's description, that a leader keeps.
const TEXT_BYTES_MAX: usize = 200;
/// The start of a [`HoldReport`]. It is longer than the body of any other `Working` frame.
const REPORT_MARK: [u8; 16] = [u8::MAX; 16];

/// Whether an announced transaction goes on, or how it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecutionState {
    /// The transaction's client has no reply yet.
    Running = 0,
    /// The transaction has ended in neither of the two ways below.
    Ended = 1,
    /// The transaction has ended on the answer [`Announcement::KILL`], and has changed nothing.
    Killed = 2,
    /// The transaction has met a limit, and has changed nothing.
    Exhausted = 3,
}

variants!(ExecutionState { 0 Running, 1 Ended, 2 Killed, 3 Exhausted });

/// Tells a leader of a transaction that executes in a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// Names the transaction throughout its attempts.
    pub transaction: AttemptId,
    /// The present attempt.
    pub attempt: AttemptId,
    /// The partition that shows and kills the script.
    pub home: PartitionId,
    /// Whether the transaction goes on.
    pub state: ExecutionState,
    /// The kind of its first script; `None` if it has none.
    pub kind: Option<Overdue>,
    /// The number of slots that it holds in all partitions.
    pub slots: u16,
    /// How long it has executed.
    pub age_ms: u64,
    /// The setting [`SCRIPT_TIME_LIMIT`].
    pub time_limit_ms: u64,
    /// The setting `script-units`.
    pub units: u64,
    /// The script's SHA1, or the function's name.
    pub name: String,
    /// Describes the client. It ends the encoding, so it can be appended later.
    pub client: String,
}

impl Announcement {
    /// The answer that lets the transaction go on.
    pub const CONTINUE: &[u8] = b"+OK\r\n";
    /// The answer after SCRIPT KILL or FUNCTION KILL.
    pub const KILL: &[u8] = b"+KILL\r\n";
    /// The answer that ends a script because an earlier one has held such slots in vain.
    pub const STOP: &[u8] = b"+STOP\r\n";

    /// Encodes the announcement as a command.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        CommandBody::encode(
            &mut out,
            Command::Announce as u16,
            Protocol::Resp2,
            core::iter::empty::<&[u8]>(),
        );
        self.transaction.encode(&mut out);
        self.attempt.encode(&mut out);
        out.extend(self.home.0.to_le_bytes());
        out.extend([self.state as u8, self.kind.map_or(0, |kind| kind as u8)]);
        out.extend(self.slots.to_le_bytes());
        out.extend([self.age_ms, self.time_limit_ms, self.units].into_iter().flat_map(u64::to_le_bytes));
        put_bytes(&mut out, self.name.as_bytes());
        out.extend_from_slice(self.client.as_bytes());
        out
    }

    /// Decodes an `Announce` command.
    ///
    /// # Errors
    /// The command is malformed.
    pub fn decode(command: &[u8]) -> Result<Self, WireError> {
        let r = &mut Reader::new(command, "announcement of a transaction");
        r.array::<HEADER_BYTES>()?;
        Ok(Self {
            transaction: AttemptId::decode(r)?,
            attempt: AttemptId::decode(r)?,
            home: PartitionId(r.u16()?),
            state: ExecutionState::get(r)?,
            kind: match r.u8()? {
                0 => None,
                1 => Some(Overdue::Script),
                2 => Some(Overdue::Function),
                _ => return Err(r.malformed()),
            },
            slots: r.u16()?,
            age_ms: r.u64()?,
            time_limit_ms: r.u64()?,
            units: r.u64()?,
            name: Self::text(r.bytes()?),
            client: Self::text(r.rest()),
        })
    }

    /// Makes a client's bytes short and printable.
    pub fn text(bytes: &[u8]) -> String {
        let shown = |byte: &u8| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '?' };
        bytes.iter().take(TEXT_BYTES_MAX).map(shown).collect()
    }
}

/// Tells a proxy which slots of a partition announced transactions hold, and which of its requests wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HoldReport {
    /// The partition.
    pub partition: PartitionId,
    /// The first and the last slot of each held range, ascending. Empty once all are free again.
    pub ranges: Vec<(Slot, Slot)>,
    /// Requests that no earlier report has named. Each write among them stands in the partition's replicated queues.
    pub waiting: Vec<u64>,
}

fields!(HoldReport { partition, ranges; ..waiting });

impl HoldReport {
    /// Whether the body of a `Working` frame is such a report.
    #[inline]
    pub fn is_in(body: &[u8]) -> bool {
        body.starts_with(&REPORT_MARK)
    }

    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::Working, |out| {
            out.extend(REPORT_MARK);
            self.put(out);
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed: drop the link.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let r = &mut Reader::new(body, "report of held slots");
        r.array::<{ REPORT_MARK.len() }>()?;
        Self::get(r)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::Channel;

    #[test]
    fn a_report_round_trips() {
        let report =
            HoldReport { partition: PartitionId(3), ranges: vec![(Slot(1), Slot(9))], waiting: vec![7] };
        let mut out = Vec::new();
        report.encode(&mut out);
        let body = frame::next(&out, Channel::Requests).unwrap().unwrap().body;
        assert!(HoldReport::is_in(body));
        assert_eq!(HoldReport::decode(body), Ok(report));
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_decode_without_panic(bytes: Vec<u8>) {
            let _ = (HoldReport::decode(&bytes), Announcement::decode(&bytes));
        }
    }
}
