//! Contains panics of the engine. Scripts are deterministic, so a panic that ended the process would end every replica,
//! and would end it again on each replay of the log.

use core::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::OnceLock;

/// The script's reply after a panic. It omits the panic message, which may differ between builds and so between
/// replicas.
pub(crate) const INTERNAL_ERROR: &str = "ERR internal error in the script engine; please report it";

thread_local! {
    static IS_IN_ENGINE: Cell<bool> = const { Cell::new(false) };
}

static ABORT_HOOK: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// Registers a hook that runs on the panicking thread just before a panic [aborts the process](abort_on_other_panics).
/// Only the first registration counts.
pub fn before_abort(hook: impl Fn() + Send + Sync + 'static) {
    ABORT_HOOK.get_or_init(|| Box::new(hook));
}

/// Installs a panic hook that aborts the process, without unwinding, on every panic that an engine does not catch.
///
/// Call this at the start of `main`. The program must be built with unwinding so that the engine can catch its own
/// panics, but no other code may carry on with a thread missing or a change half done.
pub fn abort_on_other_panics() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        if !IS_IN_ENGINE.get() {
            ABORT_HOOK.get().into_iter().for_each(|hook| hook());
            std::process::abort();
        }
    }));
}

/// Runs engine code, and returns `None` if it panicked. The caller must then discard all state that `work` could
/// change.
#[inline]
pub(crate) fn guard<T>(work: impl FnOnce() -> T) -> Option<T> {
    let was_inside = IS_IN_ENGINE.replace(true);
    let done = panic::catch_unwind(AssertUnwindSafe(work));
    IS_IN_ENGINE.set(was_inside);
    done.ok()
}
