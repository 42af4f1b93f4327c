//! The time at which a client sent a flush, which travels with the command into the log of each partition.
//!
//! The leaders' clocks differ, so log time cannot tell which entries belong to one flush. This time can, and
//! `ringfort events` prints it. It follows the arguments, in the place of a script's rights, and `apply` ignores it.
//!
//! | size | field |
//! | --- | --- |
//! | 8 | ms since 1970, by the clock of the client's proxy or node |
//! | 1 | [`FlushReach`] |

use crate::request::CommandBody;
use ringfort_resp::Command;

/// The setting for how long a node keeps its files from before a flush.
pub const FLUSH_UNDO_SECONDS: &str = "flush-undo-seconds";

/// When a FLUSHALL, FLUSHDB or SWAPDB was sent, and to which partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlushTime {
    /// In ms since 1970.
    pub sent_ms: u64,
    /// The partitions that get this command.
    pub reach: FlushReach,
}

/// The partitions that get a flush, fewest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FlushReach {
    /// The partition of an unsharded database.
    One = 0,
    /// The partitions that one cluster port serves. A cluster client sends a separate flush to each port.
    Port = 1,
    /// All partitions.
    All = 2,
}

impl FlushTime {
    /// Whether the command with this number can carry a time.
    #[inline]
    pub fn is_carried_by(command: u16) -> bool {
        [Command::FlushAll, Command::FlushDb, Command::SwapDb].map(|flush| flush as u16).contains(&command)
    }

    /// The time that a command carries.
    pub fn of(body: &CommandBody<'_>) -> Option<Self> {
        let (ms, rest) = Self::is_carried_by(body.command).then(|| body.rights())??.split_first_chunk()?;
        let mut reaches = [FlushReach::One, FlushReach::Port, FlushReach::All].into_iter();
        Some(Self { sent_ms: u64::from_le_bytes(*ms), reach: reaches.find(|reach| rest == [*reach as u8])? })
    }

    /// The bytes for [`CommandBody::append_rights`].
    pub fn encode(self) -> Vec<u8> {
        [&self.sent_ms.to_le_bytes()[..], &[self.reach as u8]].concat()
    }
}
