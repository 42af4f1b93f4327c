//! Finds out how much memory this process may use.

use crate::process::MemoryScope;
use ringfort_resp::is_portable;
use std::path::{Path, PathBuf};

/// The machine's memory in bytes, or the lowest limit of this process's cgroups; `None` if it is unknown.
pub(crate) fn machine_memory() -> Option<u64> {
    if is_portable() {
        return super::sysctl("hw.memsize")?.parse().ok();
    }
    Some(linux_memory(&read)?.bytes)
}

/// Who else may use the [`machine_memory`].
pub(crate) fn memory_scope() -> MemoryScope {
    let cgroup = (!is_portable()).then(|| linux_memory(&read)?.cgroup).flatten();
    let Some(cgroup) = cgroup else { return MemoryScope::Machine };
    let processes = read(&cgroup.join("cgroup.procs")).unwrap_or_default();
    if processes.trim().parse() == Ok(std::process::id()) {
        MemoryScope::Process
    } else {
        MemoryScope::Container
    }
}

/// The bytes of this process that are in memory and that no file holds, so that the kernel cannot just drop them.
pub(crate) fn anonymous_bytes() -> u64 {
    if is_portable() {
        return crate::process::usage().rss_bytes;
    }
    let statm = read(Path::new("/proc/self/statm")).unwrap_or_default();
    let pages = |field| statm.split(' ').nth(field).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0);
    let (resident, shared) = (pages(1), pages(2));
    resident.saturating_sub(shared) * page_size::get() as u64
}

fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// The lowest limit on the memory of this process.
struct Limit {
    bytes: u64,
    /// The folder of the cgroup that shows the limit; `None` if it is the machine's memory.
    cgroup: Option<PathBuf>,
}

fn linux_memory(read: &dyn Fn(&Path) -> Option<String>) -> Option<Limit> {
    let field = |path: &Path, name: &str| {
        let text = read(path)?;
        text.lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_ascii_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    };
    let mut lowest = Limit { bytes: field(Path::new("/proc/meminfo"), "MemTotal:")? << 10, cgroup: None };
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_else(|| "0::/".to_owned());
    for (controllers, cgroup) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let (mount, limits) = match controllers {
            // Version 2 has one hierarchy, which names no controllers. Above `memory.high` the kernel stalls the process.
            "" => ("/sys/fs/cgroup", [("memory.max", ""), ("memory.high", "")]),
            // Under version 1, only `memory.stat` shows a container the limit of a parent.
            _ if controllers.split(',').any(|name| name == "memory") => (
                "/sys/fs/cgroup/memory",
                [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")],
            ),
            _ => continue,
        };
        // The limit of each parent holds too. A container may see only its own cgroup, at the top of the mount.
        for folder in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            let folder = Path::new(mount).join(folder);
            for (file, name) in limits {
                // Of equal limits the outermost counts, because the most processes share it.
                if let Some(bytes) = field(&folder.join(file), name).filter(|bytes| *bytes <= lowest.bytes) {
                    lowest = Limit { bytes, cgroup: Some(folder.clone()) };
                }
            }
        }
    }
    Some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(cgroups: &str, limits: &[(&str, &str)]) -> Option<u64> {
        linux_memory(&|path| match path.to_str()? {
            "/proc/meminfo" => Some("MemTotal:    1000 kB\nMemFree:   5 kB\n".to_owned()),
            "/proc/self/cgroup" => Some(cgroups.to_owned()),
            path => {
                let name = path.strip_prefix("/sys/fs/cgroup/")?;
                limits.iter().find(|(file, _)| *file == name).map(|(_, limit)| format!("{limit}\n"))
            }
        })
        .map(|limit| limit.bytes)
    }

    #[test]
    fn the_lowest_limit_of_the_own_cgroups_counts() {
        assert!(linux_memory(&|_| None).is_none());
        assert_eq!(memory("0::/", &[("memory.max", "99999999")]), Some(1_024_000));
        assert_eq!(memory("0::/", &[("memory.max", "7")]), Some(7));
        assert_eq!(memory("0::/a/b:c", &[("a/b:c/memory.max", "7"), ("a/memory.max", "max")]), Some(7));
        assert_eq!(
            memory("0::/a/b", &[("a/b/memory.max", "7"), ("a/memory.max", "5"), ("c/memory.max", "1")]),
            Some(5)
        );
        for file in ["memory/docker/a/memory.limit_in_bytes", "memory/memory.limit_in_bytes"] {
            assert_eq!(memory("5:cpu:/b\n4:memory:/docker/a\n0::/\n", &[(file, "7")]), Some(7));
        }
        assert_eq!(memory("0::/a/b", &[("a/b/memory.max", "7"), ("a/memory.high", "5")]), Some(5));
        let of_task = [
            ("memory/memory.limit_in_bytes", "7"),
            ("memory/memory.stat", "rss 1\nhierarchical_memory_limit 5"),
        ];
        assert_eq!(memory("4:memory:/ecs/task/container", &of_task), Some(5));
    }

    #[test]
    fn this_machine_has_memory() {
        assert!(machine_memory() > Some(anonymous_bytes()) && anonymous_bytes() > 0);
    }
}
