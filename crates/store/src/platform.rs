//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).

use rustix::mm::Advice;

/// How to tell the kernel that pages are unused. Linux frees them at once; other systems page them out first when
/// memory is short.
pub(crate) fn unused_pages_advice() -> Advice {
    #[cfg(target_os = "linux")]
    if !ringfort_resp::is_portable() {
        return Advice::LinuxDontNeed;
    }
    Advice::DontNeed
}
