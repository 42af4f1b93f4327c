//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).
//!
//! Syncs need no second form: on macOS, `File::sync_all` and `File::sync_data` use `F_FULLFSYNC`, which also empties the
//! drive's cache.
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "some portable forms do nothing"))]

mod alarm;

use std::fs::File;
use std::io;

pub(crate) use alarm::Alarm;
pub(crate) use ringfort_net::system::time_since_boot;

/// Has a socket accept only about `bytes` that it cannot send at once. Elsewhere, or if this fails, it accepts more.
pub(crate) fn limit_unsent(socket: &tokio::net::TcpStream, bytes: u32) {
    #[cfg(target_os = "linux")]
    if !ringfort_resp::is_portable() {
        let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
    }
}

/// The time for which the calling thread was ready to run and had no CPU, µs. It is 0 where the system does not tell.
pub(crate) fn thread_wait_us() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    text.split(' ').nth(1).and_then(|nanos| nanos.parse::<u64>().ok()).unwrap_or(0) / 1000
}

/// Allocates disk space for a range of a file, without changing the file's size.
///
/// # Errors
/// The disk is full, or the system cannot do that.
pub fn preallocate(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if !ringfort_resp::is_portable() {
        return Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, offset, bytes)?);
    }
    // On macOS, rustix's `fallocate` also sets the size, which could cut off records of a log.
    Err(io::ErrorKind::Unsupported.into())
}

/// Creates a file in memory. Elsewhere it is a temporary file without a name.
pub fn memory_file(name: &str) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    #[cfg(target_os = "linux")]
    if !ringfort_resp::is_portable() {
        return Ok(rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC)?.into());
    }
    let path = std::env::temp_dir().join(format!("ringfort-{:016x}-{name}", ringfort_net::system::random()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path).map(|()| file)
}

/// Sends the changed pages of a file to the device, and waits for it. On Linux this makes nothing durable: it skips the file
/// system's journal and the device's cache, for which the syncs of other files would have to wait.
pub(crate) fn write_back(file: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if !ringfort_resp::is_portable() {
        use std::os::fd::{AsFd as _, BorrowedFd};
        /// `SYNC_FILE_RANGE_WAIT_BEFORE`, `_WRITE` and `_WAIT_AFTER`.
        const WRITE_AND_WAIT: u32 = 1 | 2 | 4;
        // SAFETY: This is the signature in glibc and musl, and the call touches no memory of the process.
        #[expect(unsafe_code, reason = "neither rustix nor nix wraps this system call")]
        unsafe extern "C" {
            safe fn sync_file_range(file: BorrowedFd<'_>, offset: i64, bytes: i64, flags: u32) -> i32;
        }
        // A length of 0 means the rest of the file.
        if sync_file_range(file.as_fd(), 0, 0, WRITE_AND_WAIT) == 0 {
            return Ok(());
        }
        // A sandbox may refuse the call. Any other error must be returned, because no later sync reports it again.
        let error = io::Error::last_os_error();
        if !matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied) {
            return Err(error);
        }
    }
    file.sync_data()
}
