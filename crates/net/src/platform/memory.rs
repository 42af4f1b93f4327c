//! Finds out how much memory this process may use.

use crate::process::MemoryScope;
use ringfort_resp::is_portable;
use std::path::Path;

/// The machine's memory in bytes, or the lowest limit of this process's cgroups; `None` if it is unknown.
pub(crate) fn machine_memory() -> Option<u64> {
    if is_portable() {
        return super::sysctl("hw.memsize")?.parse().ok();
    }
    Some(linux_memory(&read)?.bytes)
}

/// Who else may use the [`machine_memory`].
pub(crate) fn memory_scope() -> MemoryScope {
    (!is_portable()).then(|| linux_memory(&read)).flatten().map_or(MemoryScope::Machine, |limit| limit.scope)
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
    scope: MemoryScope,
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
    let mut lowest =
        Limit { bytes: field(Path::new("/proc/meminfo"), "MemTotal:")? << 10, scope: MemoryScope::Machine };
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_else(|| "0::/".to_owned());
    for (controllers, cgroup) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let (mount, files) = match controllers {
            // Version 2 has one hierarchy, which names no controllers. Above `memory.high` the kernel stalls the process.
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };
        // The limit of each parent holds too. A container may see only its own cgroup, at the top of the mount.
        for folder in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            let folder = Path::new(mount).join(folder);
            for file in files {
                // Of equal limits the outermost counts, because the most processes share it.
                if let Some(bytes) = field(&folder.join(file), "").filter(|bytes| *bytes <= lowest.bytes) {
                    let processes = read(&folder.join("cgroup.procs")).unwrap_or_default();
                    let is_alone = processes.trim().parse() == Ok(std::process::id());
                    lowest = Limit {
                        bytes,
                        scope: if is_alone { MemoryScope::Process } else { MemoryScope::Container },
                    };
                }
            }
            // Under version 1, only this file shows a container the limit of a parent, which its siblings share.
            let of_parent = field(&folder.join("memory.stat"), "hierarchical_memory_limit ");
            if let Some(bytes) = of_parent.filter(|bytes| *bytes < lowest.bytes) {
                lowest = Limit { bytes, scope: MemoryScope::Container };
            }
        }
    }
    Some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(cgroups: &str, limits: &[(&str, &str)]) -> Option<u64> {
        limit(cgroups, limits).map(|limit| limit.bytes)
    }

    fn limit(cgroups: &str, limits: &[(&str, &str)]) -> Option<Limit> {
        linux_memory(&|path| match path.to_str()? {
            "/proc/meminfo" => Some("MemTotal:    1000 kB\nMemFree:   5 kB\n".to_owned()),
            "/proc/self/cgroup" => Some(cgroups.to_owned()),
            path => {
                let name = path.strip_prefix("/sys/fs/cgroup/")?;
                limits.iter().find(|(file, _)| *file == name).map(|(_, limit)| format!("{limit}\n"))
            }
        })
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
    fn a_limit_is_shared_unless_its_cgroup_has_only_this_process() {
        let scope = |limits: &[(&str, &str)]| limit("4:memory:/a/b", limits).unwrap().scope;
        let own = std::process::id().to_string();
        let (leaf, alone) = (("memory/a/b/memory.limit_in_bytes", "7"), ("memory/a/b/cgroup.procs", &*own));
        assert_eq!(scope(&[alone]), MemoryScope::Machine);
        assert_eq!(scope(&[leaf, alone]), MemoryScope::Process);
        assert_eq!(scope(&[leaf, ("memory/a/b/cgroup.procs", &format!("1\n{own}"))]), MemoryScope::Container);
        for parent in [
            ("memory/a/memory.limit_in_bytes", "7"),
            ("memory/a/b/memory.stat", "hierarchical_memory_limit 5"),
        ] {
            assert_eq!(scope(&[leaf, alone, parent]), MemoryScope::Container);
        }
    }

    #[test]
    fn this_machine_has_memory() {
        assert!(machine_memory() > Some(anonymous_bytes()) && anonymous_bytes() > 0);
    }
}
