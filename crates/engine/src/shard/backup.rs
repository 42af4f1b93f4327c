//! What a backup needs of the partitions (`docs/internals/backup.md`).
//!
//! A backup is the state of each partition at one log index. Those indexes together are the *cut*. The tool finds a cut
//! that divides no transaction by reading a [`Probe`] from every leader until [`is_cut`] holds, and then rebuilds each
//! state from a replica's files with a [`Replay`]. Nothing of this is logged or replicated.

mod cut;
mod error;
mod pause;
mod replay;
mod stored;

pub use cut::{Probe, is_cut};
pub use error::{FileError, ReplayError};
pub(super) use pause::CommitPause;
pub use replay::Replay;
pub use stored::{LogPlace, LoggedFlush, StoredCut, StoredLog, StoredPartitions, StoredReplica};

use ringfort_resp::Command;

/// Whether an encoded command is `RINGFORT BACKUP`. No other subcommand of RINGFORT is sent to a partition.
#[inline]
pub(crate) fn is_backup_request(command: &[u8]) -> bool {
    command.starts_with(&(Command::Ringfort as u16).to_le_bytes())
}
