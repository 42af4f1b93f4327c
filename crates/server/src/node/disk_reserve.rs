//! Disk space that a node sets aside, in case another program fills its disk to the last byte.
//!
//! A node must write a little to start, to vote and to compact its logs. So it allocates some blocks while there is room, and
//! frees them when there is none. They lie beyond the end of the empty lock file, so a copy of the data folder does not grow.

use ringfort_engine::worker::core::{DISK_FREE_MIN, RESERVE_END_DIVISOR};
use ringfort_net::event;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

/// Enough for the writes in flight, for elections, and for many thousand reads over several slots.
const RESERVE_BYTES: u64 = 16 << 20;
/// Time between two calls of [`adjust`].
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// Allocates or frees the reserve, as the free space requires. A file system that cannot allocate ahead gets none.
pub(super) fn adjust(lock: &File) {
    if let Err(error) = try_adjust(lock) {
        event!(TRACE, %error, "no disk space is set aside");
    }
}

fn try_adjust(lock: &File) -> io::Result<()> {
    let stat = rustix::fs::fstatvfs(lock)?;
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);
    let is_allocated = lock.metadata()?.blocks() * 512 >= RESERVE_BYTES;
    if is_allocated && free < DISK_FREE_MIN / RESERVE_END_DIVISOR {
        lock.set_len(0)?;
        event!(WARN, "the disk has no space left: using the {} MiB that were set aside", RESERVE_BYTES >> 20);
    } else if !is_allocated && free >= DISK_FREE_MIN + 2 * RESERVE_BYTES {
        ringfort_engine::preallocate(lock, 0, RESERVE_BYTES)?;
    }
    Ok(())
}
