//! The errors of a client's commands in a following database.

use crate::Rules;
use crate::commands::READ_ONLY_ERROR;

/// A partition cannot tell a fence from a second site. Neither should be promoted because of one client's error.
const READ_ONLY_CLUSTER: &str = "READONLY You can't write against a cluster that is fenced by a cut-over, or is a second site; see `ringfort status`.";

/// The start of every [`loading_error`].
pub const DATABASE_LOADING: &str = "LOADING Ringfort is loading";

/// Returns the error of a command in a loading database. A script can store it, so it depends on the feature level.
#[cold]
pub fn loading_error(rules: Rules) -> &'static str {
    if rules.has_restore_claims() {
        "LOADING Ringfort is loading this database by a restore or an import; if that has died, run it again as `ringfort status` says"
    } else {
        "LOADING Ringfort is loading a new copy of this database from the source of its import"
    }
}

/// Returns the error of a write, for the set of `following` databases. A script can store it, so it depends on the feature level.
#[cold]
pub fn read_only_error(following: u32, rules: Rules) -> &'static str {
    if following == u32::MAX && rules.has_fences() { READ_ONLY_CLUSTER } else { READ_ONLY_ERROR }
}
