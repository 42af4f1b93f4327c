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

/// Whether [`machine_memory`] is the limit of a cgroup.
pub fn has_memory_limit() -> bool {
    crate::platform::has_memory_limit()
}
