//! Finds out how much memory this process may use.

use ringfort_resp::is_portable;
use std::path::Path;

/// The machine's memory in bytes, or the lowest limit of this process's cgroups; `None` if it is unknown.
pub(crate) fn machine_memory() -> Option<u64> {
    if is_portable() {
        return super::sysctl("hw.memsize")?.parse().ok();
    }
    linux_memory(|path| std::fs::read_to_string(path).ok())
}

/// Whether a cgroup gives this process less than the machine's memory.
pub(crate) fn has_memory_limit() -> bool {
    let total =
        || linux_memory(|path| std::fs::read_to_string(path).ok().filter(|_| path.ends_with("meminfo")));
    !is_portable() && machine_memory() < total()
}

fn linux_memory(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let mut bytes = total.split_ascii_whitespace().next()?.parse::<u64>().ok()? << 10;
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_else(|| "0::/".to_owned());
    for (controllers, cgroup) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        // Version 2 has one hierarchy, which names no controllers.
        let (mount, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        // The limit of each parent holds too. A container may see only its own cgroup, at the top of the mount.
        let folders = Path::new(cgroup.trim_start_matches('/')).ancestors();
        let limits =
            folders.filter_map(|folder| read(&Path::new(mount).join(folder).join(file))?.trim().parse().ok());
        bytes = limits.fold(bytes, u64::min);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(cgroups: &str, limits: &[(&str, &str)]) -> Option<u64> {
        linux_memory(|path| match path.to_str()? {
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
        assert_eq!(linux_memory(|_| None), None);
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
    }

    #[test]
    fn this_machine_has_memory() {
        assert!(machine_memory() > Some(crate::process::usage().rss_bytes));
    }
}
