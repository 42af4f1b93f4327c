//! CLIENT PAUSE: commands wait, for all workers of the process, until it ends by itself or by CLIENT UNPAUSE.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Whether commands wait, which, and until when.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// End of the pause, µs on the host's clock; 0 if there is no pause.
    until_us: AtomicU64,
    /// Whether all commands wait, not only writes.
    is_all: AtomicBool,
    /// Whether writes wait for SHUTDOWN SAVE. That pause neither ends the one of CLIENT PAUSE nor ends with it.
    is_for_shutdown: AtomicBool,
}

impl Pause {
    /// Starts a pause. One that is already in effect can only become longer or stricter.
    pub(crate) fn begin(&self, now_us: u64, until_us: u64, is_all: bool) {
        let is_in_flight = now_us < self.until_us.load(Relaxed);
        if is_in_flight {
            self.is_all.fetch_or(is_all, Relaxed);
            self.until_us.fetch_max(until_us, Relaxed);
        } else {
            self.is_all.store(is_all, Relaxed);
            self.until_us.store(until_us, Relaxed);
        }
    }

    pub(crate) fn end(&self) {
        self.until_us.store(0, Relaxed);
    }

    pub(crate) fn set_for_shutdown(&self, is_paused: bool) {
        self.is_for_shutdown.store(is_paused, Relaxed);
    }

    #[inline]
    pub(crate) fn is_for_shutdown(&self) -> bool {
        self.is_for_shutdown.load(Relaxed)
    }

    pub(crate) fn until_us(&self) -> Option<u64> {
        if self.is_for_shutdown() {
            return Some(u64::MAX);
        }
        Some(self.until_us.load(Relaxed)).filter(|&until_us| until_us > 0)
    }

    /// Whether the pause holds back a command of this kind at `now_us`.
    pub(crate) fn holds(&self, is_write: bool, now_us: u64) -> bool {
        now_us < self.until_us.load(Relaxed) && (is_write || self.is_all.load(Relaxed))
            || is_write && self.is_for_shutdown()
    }
}
