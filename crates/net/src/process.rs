//! This process's use of memory and CPU, as the system reports it.

use ringfort_session::Usage;

/// Reads the process's memory and CPU use. A value that the system does not report is 0.
pub fn usage() -> Usage {
    ringfort_session::process_usage()
}

/// The bytes of memory that this process may use: the machine's total, or the lowest limit of its cgroups if that is
/// lower. Returns `None` if the system does not report it.
pub fn machine_memory() -> Option<u64> {
    crate::platform::machine_memory()
}

/// Who shares the [`machine_memory`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryScope {
    /// All processes of the machine: no cgroup has a lower limit.
    Machine,
    /// The processes of a cgroup.
    Container,
    /// Nobody: this process is alone in the cgroup that has the limit.
    Process,
}

/// Finds out who shares the [`machine_memory`].
pub fn memory_scope() -> MemoryScope {
    crate::platform::memory_scope()
}

/// The resident memory of this process without the pages of files: what counts when the kernel runs out of memory.
pub fn anonymous_bytes() -> u64 {
    crate::platform::anonymous_bytes()
}
