//! Keeps leaders in place on a busy machine, for as long as a test has injected no fault.
//!
//! A node that gets no CPU time for 400 ms loses its leaderships, and its port then answers MOVED. So nodes start with
//! an election timeout of ten seconds, by failpoints. Any signal to a node gives the whole cluster its real timers back.

use std::fs;
use std::path::{Path, PathBuf};

const QUICK_RETURN: &str = "limit.return_ticks=50\n";
const SLOW_ELECTIONS: &str = "limit.election_ticks=1000\nlimit.slow_sync_ticks=1000\n";
/// At the default interval, reading the file is a large part of what an idle node does.
const SLOW_POLL: &str = "limit.poll_ms=50\n";

/// The control file of failpoints that the nodes of one cluster share.
#[derive(Clone)]
pub(super) struct Timers(PathBuf);

impl Timers {
    /// Creates the file in `folder`, set to keep leaders. Returns `None` in a run that uses only real timers.
    pub(super) fn create(folder: &Path) -> Option<Self> {
        let is_wanted = cfg!(debug_assertions) && !ringfort_testing::is_long_run();
        is_wanted.then(|| Self(folder.join("timers"))).inspect(Self::keep_leaders)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Makes leadership return to the preferred replicas quickly, and stay there.
    pub(super) fn keep_leaders(&self) {
        self.write(&[QUICK_RETURN, SLOW_ELECTIONS].concat());
    }

    /// Makes leadership return quickly, and leaves the other timers as they are.
    pub(super) fn return_quickly(&self) {
        self.write(&(fs::read_to_string(&self.0).unwrap_or_default() + QUICK_RETURN));
    }

    pub(super) fn use_real(&self) {
        self.write("");
    }

    fn write(&self, lines: &str) {
        // A node must never read half of the file. Errors are ignored, because a process may outlive the folder.
        let temporary = self.0.with_extension("new");
        let _ =
            fs::write(&temporary, [SLOW_POLL, lines].concat()).and_then(|()| fs::rename(&temporary, &self.0));
    }
}
