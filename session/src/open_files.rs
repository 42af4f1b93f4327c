//! Keeps a part of the limit of open files from clients: a node that cannot open its next log segment must stop.
//!
//! The system gives each new file the lowest free descriptor. So it is enough to turn away the clients that get one of the
//! highest, on whichever port of the process, and nothing needs to be counted.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use std::os::fd::{AsFd, AsRawFd as _};

/// Fewest and most files that are kept for logs, snapshots and links. Between the two it is an eighth of the limit.
const RESERVED: (u64, u64) = (128, 4096);

/// The first descriptor that no client may keep.
static FIRST_RESERVED: AtomicU64 = AtomicU64::new(u64::MAX);

/// Reserves files of a process that may open `limit` of them.
pub fn reserve(limit: u64) {
    FIRST_RESERVED.store(limit - (limit / 8).clamp(RESERVED.0, RESERVED.1).min(limit / 2), Relaxed);
}

/// How many files are not reserved. Clients get those that the process does not use itself.
pub fn clients_max() -> u64 {
    FIRST_RESERVED.load(Relaxed)
}

/// Whether a socket has taken a reserved file, because all others are in use.
pub fn is_reserved(socket: impl AsFd) -> bool {
    clients_max() <= u64::from(socket.as_fd().as_raw_fd().unsigned_abs())
}
