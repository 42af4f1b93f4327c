//! Lets a test wait until no other test has a cluster.

use parking_lot::{RwLock, RwLockReadGuard};
use std::cell::Cell;

/// Each cluster holds this lock for reading, except those of the one test that holds it for writing.
static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    static IS_ALONE: Cell<bool> = const { Cell::new(false) };
}

/// What a cluster holds for as long as it exists.
pub(super) type Share = Option<RwLockReadGuard<'static, ()>>;

/// Waits while another test runs alone.
pub(super) fn share() -> Share {
    // A test's second cluster must not queue behind a writer that waits for its first.
    (!IS_ALONE.get()).then(|| MACHINE.read_recursive())
}

/// Runs `test` while no other test has a cluster. It must prepare its clusters on the calling thread.
pub(crate) fn alone(test: fn()) {
    let _machine = MACHINE.write();
    IS_ALONE.set(true);
    test();
    IS_ALONE.set(false);
}
