//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use ringfort_resp::is_portable;
use rustix::mm::{MapFlags, ProtFlags, mmap};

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

/// The path that starts this program again, whose file is `program`. On Linux it leads to the running version even after
/// a build has replaced that file.
pub fn own_executable(program: &Path) -> &Path {
    if is_portable() { program } else { Path::new("/proc/self/exe") }
}

/// The list of this process's cgroups, which names its systemd unit. Empty if it has none.
pub(crate) fn cgroups() -> String {
    if is_portable() { String::new() } else { fs::read_to_string("/proc/self/cgroup").unwrap_or_default() }
}
