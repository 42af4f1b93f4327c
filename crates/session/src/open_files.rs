//! Reserves some file descriptors so that clients cannot use them all up: a node that cannot open its next log segment
//! must stop.
//!
//! The system gives each new file the lowest free descriptor. It is therefore enough to refuse clients that get one of
//! the highest, on any port of the process, and nothing needs counting.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use std::os::fd::{AsFd, AsRawFd as _};

/// Maximum number of client connections to one node, like Redis's `maxclients`.
pub const CLIENTS_MAX: u64 = 10_000;

/// Fewest and most files that are kept for logs, snapshots and links. Between the two it is an eighth of the limit.
const RESERVED: (u64, u64) = (128, 4096);

/// The first descriptor that no client may keep.
static FIRST_RESERVED: AtomicU64 = AtomicU64::new(u64::MAX);

/// Sets the reserve for a process that may open `limit` files.
pub fn reserve(limit: u64) {
    FIRST_RESERVED.store(limit - (limit / 8).clamp(RESERVED.0, RESERVED.1).min(limit / 2), Relaxed);
}

/// Returns the number of unreserved descriptors. Clients can have those that the process does not use itself.
pub fn clients_max() -> u64 {
    FIRST_RESERVED.load(Relaxed)
}

/// Whether a socket has a reserved descriptor, which means that all others are in use.
pub fn is_reserved(socket: impl AsFd) -> bool {
    clients_max() <= u64::from(socket.as_fd().as_raw_fd().unsigned_abs())
}
