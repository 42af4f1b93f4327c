//! Names of earlier releases, kept so that old callers still compile.

use crate::check::history::{History, Violations};

/// Old names in `check::history`.
pub(crate) mod history {
    #[doc(no_inline)]
    pub use crate::check::history::Violations as Tally;
}

impl History {
    /// The violations found so far, over all keys.
    #[deprecated(since = "0.3.0", note = "renamed to `violations`")]
    pub fn tally(&self) -> Violations {
        self.violations()
    }
}
