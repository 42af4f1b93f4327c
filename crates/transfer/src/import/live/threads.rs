//! Ends all threads of a live import once one of them has failed, or the main thread is done.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::{MOMENT, uptime};

/// What each thread knows of the others.
#[derive(Default)]
pub(in crate::import) struct Threads {
    is_over: AtomicBool,
    /// The first error of any thread.
    error: Mutex<Option<anyhow::Error>>,
    has_failed: Condvar,
}

impl Threads {
    /// Whether the main thread is done, so that the others must end.
    pub(in crate::import) fn is_over(&self) -> bool {
        self.is_over.load(SeqCst)
    }

    /// Fails if another thread has.
    pub(in crate::import) fn check(&self) -> anyhow::Result<()> {
        self.wait_until(|| true)
    }

    /// Like [`Threads::wait_until`], for a time.
    pub(in crate::import) fn wait_for(&self, time: Duration) -> anyhow::Result<()> {
        let until = uptime() + time;
        self.wait_until(|| uptime() >= until)
    }

    /// Waits until `is_done`, which is checked every two milliseconds.
    ///
    /// # Errors
    /// Another thread has failed.
    pub(in crate::import) fn wait_until(&self, mut is_done: impl FnMut() -> bool) -> anyhow::Result<()> {
        loop {
            let mut error = self.error.lock();
            anyhow::ensure!(error.is_none(), "another thread has failed");
            if is_done() {
                return Ok(());
            }
            self.has_failed.wait_for(&mut error, MOMENT);
        }
    }

    pub(super) fn end(&self) {
        self.is_over.store(true, SeqCst);
    }

    pub(super) fn fail(&self, error: anyhow::Error) {
        self.error.lock().get_or_insert(error);
        self.has_failed.notify_all();
    }

    pub(super) fn take_error(&self) -> Option<anyhow::Error> {
        self.error.lock().take()
    }
}
