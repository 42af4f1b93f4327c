//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "some portable forms do nothing"))]

use std::ffi::CStr;
use std::io;

use ringfort_net::sysctl;
use ringfort_resp::is_portable;

/// The limit of open files that every version of macOS grants (`OPEN_MAX`).
const PORTABLE_OPEN_FILES: u64 = 10_240;

/// Names a process that was started from `/proc/self/exe`, which Linux would call `exe`.
pub fn set_process_name(name: &CStr) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        rustix::thread::set_name(name)?;
    }
    Ok(())
}

/// The most files that a process can open under `hard_limit`; `None` is no limit. On macOS the hard limit is usually
/// unlimited, but the kernel has one of its own.
pub(crate) fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    if !is_portable() {
        return hard_limit;
    }
    let of_kernel = sysctl("kern.maxfilesperproc").and_then(|files| files.parse().ok());
    Some(hard_limit.unwrap_or(u64::MAX).min(of_kernel.unwrap_or(PORTABLE_OPEN_FILES)))
}
