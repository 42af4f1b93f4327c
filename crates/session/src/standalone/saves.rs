//! SAVE and BGSAVE of a single server. Sessions ask for a save here, and a thread of the process writes the file.
//!
//! # Invariants
//! - A request is served by a save that begins after it. So the file has every write that was acknowledged before.
//! - BGSAVE is answered once its save has taken its cut. So the file has no write that is sent afterwards, as in Redis.

use super::Persistence;
use super::shutdown::ShutdownRequest;
use parking_lot::{Condvar, Mutex};

/// Readies the append-only files when CONFIG SET turns `appendonly` on, or says why it cannot.
pub type BeginAppending = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The saves of a process, numbered from 1.
#[derive(Default)]
pub struct Saves {
    state: Mutex<SaveState>,
    requested: Condvar,
    pub(super) shutdown: Mutex<Option<ShutdownRequest>>,
    /// The options in force, which CONFIG SET may change.
    pub persistence: Mutex<Persistence>,
    pub(super) begin_appending: Option<BeginAppending>,
}

/// What one save has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SaveJob {
    /// Whether it writes the RDB file.
    pub writes_dump: bool,
    /// Whether it writes the append-only files.
    pub appends: bool,
    /// Whether writes are paused, and the server stops once the save has succeeded.
    pub is_final: bool,
}

/// The numbers of the last saves that were requested, have begun, have their cut, have ended and have succeeded.
#[derive(Debug, Clone, Default)]
pub(crate) struct SaveState {
    requested: u64,
    begun: u64,
    cut: u64,
    ended: u64,
    succeeded: u64,
    /// Why the last save has failed, if it has.
    pub(crate) error: Option<String>,
    /// When the last save has succeeded, in seconds since 1970.
    pub(crate) saved_s: u64,
    /// The changes of keys, elements and functions that the RDB file may lack.
    pub(crate) unsaved_changes: u64,
    functions_version: Option<u64>,
}

impl SaveState {
    pub(crate) fn is_in_progress(&self) -> bool {
        self.ended < self.requested
    }

    pub(crate) fn has_cut(&self, number: u64) -> bool {
        self.cut >= number
    }

    /// The outcome of the save `number`, once it has ended. The file of a later one is as good.
    pub(crate) fn outcome(self, number: u64) -> Option<Result<(), String>> {
        (self.ended >= number).then(|| self.error.filter(|_| self.succeeded < number).map_or(Ok(()), Err))
    }
}

impl Saves {
    /// The saves of a server whose RDB file is from `saved_s`, in seconds since 1970, and lacks `unsaved_changes`.
    pub fn new(
        persistence: Persistence,
        saved_s: u64,
        unsaved_changes: u64,
        begin_appending: BeginAppending,
    ) -> Self {
        Self {
            state: Mutex::new(SaveState { saved_s, unsaved_changes, ..SaveState::default() }),
            persistence: Mutex::new(persistence),
            begin_appending: Some(begin_appending),
            ..Self::default()
        }
    }

    /// Counts applied `changes`, and one more if the function libraries have another version than at the last call.
    pub fn count(&self, changes: u64, functions_version: u64) {
        let mut state = self.state.lock();
        let previous = state.functions_version.replace(functions_version);
        state.unsaved_changes += changes + u64::from(previous.is_some_and(|it| it != functions_version));
    }

    /// Whether a save point is reached, so many `seconds` after the last save.
    pub fn is_due(&self, seconds: u64) -> bool {
        let changes = self.state.lock().unsaved_changes;
        self.persistence.lock().is_due(seconds, changes)
    }

    /// Waits for a request, and serves it by `save`, which returns the time in seconds since 1970.
    pub fn serve_next(&self, save: impl FnOnce() -> Result<u64, String>) {
        let mut state = self.state.lock();
        self.requested.wait_while(&mut state, |state| !state.is_in_progress());
        state.begun += 1;
        // A change during the save may miss the file, so it counts for the next one.
        let saved_changes = state.unsaved_changes;
        let outcome = parking_lot::MutexGuard::unlocked(&mut state, save);
        state.ended += 1;
        if let Ok(saved_s) = outcome {
            state.succeeded = state.ended;
            state.saved_s = saved_s;
            state.unsaved_changes -= saved_changes;
        }
        state.error = outcome.err();
    }

    /// The job of the running save.
    pub fn job(&self) -> SaveJob {
        let number = self.state.lock().begun;
        let stop = self.shutdown.lock().filter(|request| request.save_number == Some(number));
        let persistence = self.persistence.lock();
        SaveJob {
            writes_dump: stop
                .is_none_or(|request| persistence.dumps_at(request.mode) || !persistence.appends),
            appends: persistence.appends,
            is_final: stop.is_some(),
        }
    }

    /// The number of saves that have ended; `None` while another one is due or running.
    pub fn ended(&self) -> Option<u64> {
        let state = self.state.lock();
        (!state.is_in_progress()).then_some(state.ended)
    }

    /// Notes that no further write can reach the file of the running save.
    pub fn cut_taken(&self) {
        let mut state = self.state.lock();
        state.cut = state.begun;
    }

    /// Returns the number of the save that serves this request.
    pub fn request(&self) -> u64 {
        let mut state = self.state.lock();
        state.requested = state.begun + 1;
        self.requested.notify_one();
        state.requested
    }

    pub(crate) fn state(&self) -> SaveState {
        self.state.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_save_that_has_begun_serves_no_later_request() {
        let saves = Saves::default();
        let (first, mut second) = (saves.request(), 0);
        saves.serve_next(|| {
            second = saves.request();
            Ok(7)
        });
        assert_eq!(saves.state().outcome(second), None);
        saves.serve_next(|| Err("full".to_owned()));
        assert_eq!(saves.state().outcome(first), Some(Ok(())));
        assert_eq!(saves.state().outcome(second), Some(Err("full".to_owned())));
        assert!(!saves.state().is_in_progress() && saves.state().saved_s == 7);
    }

    #[test]
    fn a_change_is_unsaved_until_a_later_save_succeeds() {
        let saves = Saves::default();
        saves.count(5, 1);
        for (outcome, unsaved) in [(Err("full".to_owned()), 7), (Ok(1), 2)] {
            saves.request();
            saves.serve_next(|| {
                saves.count(2, 1);
                outcome
            });
            assert_eq!(saves.state().unsaved_changes, unsaved);
        }
    }
}
