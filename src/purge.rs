//! Has the allocator return its free memory to the system.
//!
//! By itself, mimalloc does that only when a thread later fills or empties one of its pages. After a deletion of large
//! values or collections, a lightly loaded process may not do so for hours.

use std::time::Duration;

/// Twice the time for which mimalloc keeps free memory for reuse.
const INTERVAL: Duration = Duration::from_secs(2);

// SAFETY: This is the signature in `mimalloc.h`, and any thread may call the function at any time.
#[expect(unsafe_code, reason = "the mimalloc crate does not wrap this function")]
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Starts a thread that runs until the process ends. A worker cannot do its work, which may take 0.1 s for a gibibyte.
#[expect(clippy::disallowed_methods, reason = "the allocator offers no condition to wait on")]
pub(crate) fn start() {
    let purge = || {
        loop {
            std::thread::sleep(INTERVAL);
            // mimalloc ignores the call on a thread that has never allocated.
            drop(std::hint::black_box(Box::new(0_u8)));
            mi_collect(false);
        }
    };
    // Without the thread, memory only returns later.
    let _ = std::thread::Builder::new().name("purge".into()).spawn(purge);
}
