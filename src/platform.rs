//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "some portable forms do nothing"))]

use std::ffi::CStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use ringfort_net::sysctl;
use ringfort_resp::is_portable;
use rustix::fs::{AtFlags, CWD};
use rustix::mm::{MapFlags, ProtFlags, mmap};

/// The limit of open files that every version of macOS grants (`OPEN_MAX`).
const PORTABLE_OPEN_FILES: u64 = 10_240;

/// A text that changes with each boot of the machine. `None` if the system hides it, as some containers do.
pub(crate) fn boot_id() -> Option<String> {
    if is_portable() {
        return sysctl(if cfg!(target_os = "linux") {
            "kernel.random.boot_id"
        } else {
            "kern.bootsessionuuid"
        });
    }
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty())
}

/// A folder for small files that outlast a process, and that are on no data volume.
pub(crate) fn shared_memory_folder() -> PathBuf {
    if is_portable() { std::env::temp_dir() } else { "/dev/shm".into() }
}

/// Maps a whole file for the rest of the process. A store to it needs no system call, and survives a kill.
#[expect(unsafe_code, reason = "mmap has no safe wrapper")]
pub(crate) fn map_words(file: &File) -> io::Result<&'static [AtomicU64]> {
    let bytes = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    // SAFETY: The kernel chooses a free range that is aligned to a page, and it is never unmapped. Any bits are a valid
    // atomic, and atomics may change behind a shared reference.
    unsafe {
        let start =
            mmap(std::ptr::null_mut(), bytes, ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED, file, 0)?;
        Ok(std::slice::from_raw_parts(start.cast(), bytes / size_of::<u64>()))
    }
}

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

/// The path that starts this program again, whose file is `program`. On Linux it leads to the running version even after
/// a build has replaced that file.
pub(crate) fn own_executable(program: &Path) -> &Path {
    if is_portable() { program } else { Path::new("/proc/self/exe") }
}

/// Names a process that was started from [`own_executable`], which Linux would call `exe`.
pub(crate) fn set_process_name(name: &CStr) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        rustix::thread::set_name(name)?;
    }
    Ok(())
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

/// The most files that a process can open under `hard_limit`; `None` is no limit. On macOS the hard limit is usually
/// unlimited, but the kernel has one of its own.
pub(crate) fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    if !is_portable() {
        return hard_limit;
    }
    let of_kernel = sysctl("kern.maxfilesperproc").and_then(|files| files.parse().ok());
    Some(hard_limit.unwrap_or(u64::MAX).min(of_kernel.unwrap_or(PORTABLE_OPEN_FILES)))
}

/// The list of this process's cgroups, which names its systemd unit. Empty if it has none.
pub(crate) fn cgroups() -> String {
    if is_portable() { String::new() } else { fs::read_to_string("/proc/self/cgroup").unwrap_or_default() }
}
