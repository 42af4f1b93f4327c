//! What the store does only for log entries and snapshots of old feature levels.
//!
//! Such entries must replay as they always did, so nothing here may change. [`Rules`](ringfort_resp::Rules) says where each
//! part applies.

mod script_charges;
pub(crate) mod shared_versions;
mod snapshot;

pub(crate) use snapshot::OldFormat;

use crate::VALUE_BYTES_MAX;
use crate::error::CommandError;

/// Most cells in the table of LCS below level 7.
pub(crate) const LCS_CELLS_MAX: usize = VALUE_BYTES_MAX / 4;

/// Maximum number of calls in which a SCAN below level 7 covers one slot, whatever its COUNT.
pub(crate) const SCAN_SLOT_CALLS_MAX: usize = 256;

/// The error of RESTORE below level 6 for a hash whose fields expire.
pub(crate) const NO_EXPIRING_FIELDS: CommandError = CommandError::NotRestored("fields that expire");
