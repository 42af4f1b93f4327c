//! What the store does only for log entries and snapshots of old feature levels.
//!
//! Such entries must replay as they always did, so nothing here may change. [`Rules`](ringfort_resp::Rules) says where each
//! part applies.

mod script_charges;
pub(crate) mod shared_versions;
