//! How far the cut-over is, for the threads that ask for it, carry it out, and must stop writing for it.

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use ringfort_toolkit::terminal::output::grouped;
use ringfort_toolkit::terminal::progress::Progress;

use crate::import::cluster::Promotion;
use crate::import::core::cut_over::Writes;

/// The request for the cut-over, and the streams' writes that it stops.
pub(in crate::import) struct PromotionState<'a> {
    progress: &'a Progress,
    /// What `ringfort promote` waits for. Locked while the map is read or changed for that, so that no request outlives its refusal.
    pub(in crate::import) requested: Mutex<Option<Promotion>>,
    /// Whether the first copies are loaded. A request waits for those, but not for later ones.
    pub(super) has_followed: AtomicBool,
    writes: Mutex<Writes>,
}

impl<'a> PromotionState<'a> {
    pub(super) fn new(progress: &'a Progress) -> Self {
        Self { progress, requested: Mutex::default(), has_followed: false.into(), writes: Mutex::default() }
    }

    /// Calls `work`, which must not wait, and prints the late writes that it has found.
    pub(in crate::import) fn with_writes<T>(&self, work: impl FnOnce(&mut Writes) -> T) -> T {
        let mut writes = self.writes.lock();
        let outcome = work(&mut writes);
        let warnings = writes.take_warnings();
        drop(writes);
        warnings.iter().for_each(|warning| self.progress.warn(warning));
        outcome
    }

    /// Whether the streams must change nothing any more.
    pub(in crate::import) fn is_done(&self) -> bool {
        self.writes.lock().is_stopped()
    }

    pub(in crate::import) fn check_no_late_writes(&self) -> anyhow::Result<()> {
        let late = self.writes.lock().late();
        anyhow::ensure!(
            late == 0,
            "the cluster lacks the writes that the source has executed after the cut-over: {} in all",
            grouped(late)
        );
        Ok(())
    }
}
