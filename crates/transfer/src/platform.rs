//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "some portable forms do nothing"))]

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
use ringfort_resp::is_portable;
use rustix::fs::{AtFlags, CWD};

/// Creates a file in `folder` that has no name until [`link_unnamed`]. `None` if that is not possible.
pub(crate) fn create_unnamed(folder: &Path, options: &OpenOptions) -> Option<File> {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        use std::os::unix::fs::OpenOptionsExt as _;
        let file =
            options.clone().custom_flags(rustix::fs::OFlags::TMPFILE.bits().cast_signed()).open(folder);
        return file.ok().filter(|file| descriptor_path(file).exists());
    }
    None
}

/// Gives a file of [`create_unnamed`] its name.
pub(crate) fn link_unnamed(file: &File, path: &Path) -> io::Result<()> {
    Ok(rustix::fs::linkat(CWD, descriptor_path(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?)
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Raises the nice value of the calling thread to `nice`, where threads have their own.
pub(crate) fn lower_thread_priority(nice: i32) {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        let thread = Some(rustix::thread::gettid());
        if rustix::process::getpriority_process(thread).is_ok_and(|current| current < nice) {
            // A failure only leaves the priority as it is.
            let _ = rustix::process::setpriority_process(thread, nice);
        }
    }
}
