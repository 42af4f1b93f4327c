//! Whether a connection waits in a blocking command, and whether CLIENT UNBLOCK has ended that.

use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

const FREE: u8 = 0;
const BLOCKED: u8 = 1;

/// How CLIENT UNBLOCK ends a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unblock {
    Timeout = 2,
    Error = 3,
}

#[derive(Debug, Default)]
pub(crate) struct Blocking(AtomicU8);

impl Blocking {
    pub(crate) fn begin(&self) {
        // `fetch_max` keeps a CLIENT UNBLOCK that another thread has just stored.
        self.0.fetch_max(BLOCKED, Relaxed);
    }

    pub(crate) fn end(&self) {
        self.0.store(FREE, Relaxed);
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.0.load(Relaxed) == BLOCKED
    }

    /// Requests the end of the wait. Returns `false` if the connection is not blocked.
    pub(super) fn unblock(&self, how: Unblock) -> bool {
        self.0.compare_exchange(BLOCKED, how as u8, Relaxed, Relaxed).is_ok()
    }

    pub(crate) fn unblocked(&self) -> Option<Unblock> {
        let state = self.0.load(Relaxed);
        [Unblock::Timeout, Unblock::Error].into_iter().find(|how| *how as u8 == state)
    }
}
