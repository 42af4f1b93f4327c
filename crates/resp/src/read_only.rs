//! The error of a client's write to a following database.

use crate::commands::READ_ONLY_ERROR;
use crate::level;

/// A partition cannot tell a fence from a second site. Neither should be promoted because of one client's error.
const READ_ONLY_CLUSTER: &str = "READONLY You can't write against a cluster that is fenced by a cut-over, or is a second site; see `ringfort status`.";

/// Returns the error for the set of `following` databases. A script can store it, so it depends on the feature level.
#[cold]
pub fn read_only_error(following: u32, feature_level: u16) -> &'static str {
    if following == u32::MAX && feature_level >= level::internal::FENCES {
        READ_ONLY_CLUSTER
    } else {
        READ_ONLY_ERROR
    }
}
