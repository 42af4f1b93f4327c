//! Where panics of the engine end. One that ended the process would end all replicas, and again when they replay the log.

use core::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::OnceLock;

/// What the script gets. It tells nothing of the panic, whose text may differ from build to build.
pub(crate) const FAULT: &str = "ERR internal error in the script engine; please report it";

thread_local! {
    static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
}

static LAST_WORDS: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// Has `say` called on the thread whose panic [aborts the process](abort_on_other_panics). Only the first call counts.
pub fn before_abort(say: impl Fn() + Send + Sync + 'static) {
    LAST_WORDS.get_or_init(|| Box::new(say));
}

/// From now on a panic on any thread aborts the process before anything unwinds, unless an engine catches it.
///
/// Programs call this first. They must be built with unwinding for the engine's sake, and nothing else in them may live
/// on with a thread missing or a change half done.
pub fn abort_on_other_panics() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        if !IS_INSIDE.get() {
            LAST_WORDS.get().into_iter().for_each(|say| say());
            std::process::abort();
        }
    }));
}

/// Does work of the engine; `None` if it panicked. The caller then drops all that the work could change.
#[inline]
pub(crate) fn guard<T>(work: impl FnOnce() -> T) -> Option<T> {
    let was_inside = IS_INSIDE.replace(true);
    let done = panic::catch_unwind(AssertUnwindSafe(work));
    IS_INSIDE.set(was_inside);
    done.ok()
}
