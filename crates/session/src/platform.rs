//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).

use crate::Usage;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use ringfort_resp::is_portable;
use rustix::time::{ClockId, clock_gettime};

/// Milliseconds per tick in `/proc/self/stat` (`USER_HZ` is 100 on every Linux).
const TICK_MS: u64 = 10;

/// Reads the process's memory and CPU use. A value that the system does not report is 0.
pub fn process_usage() -> Usage {
    if is_portable() {
        return portable_usage();
    }
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    parse_usage(&read("/proc/self/status"), &read("/proc/self/stat"))
}

/// All CPU time counts as user time, and the peak of the memory is the highest value that was read.
fn portable_usage() -> Usage {
    static PEAK_BYTES: AtomicU64 = AtomicU64::new(0);
    let rss_bytes = memory_stats::memory_stats().map_or(0, |stats| stats.physical_mem as u64);
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    Usage {
        rss_bytes,
        rss_peak_bytes: PEAK_BYTES.fetch_max(rss_bytes, Relaxed).max(rss_bytes),
        cpu_user_ms: cpu.as_millis() as u64,
        cpu_system_ms: 0,
    }
}

fn parse_usage(status: &str, stat: &str) -> Usage {
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_ascii_whitespace().next()?.parse::<u64>().ok().map(|kib| kib << 10)
    };
    // The second field, the name in parentheses, may contain spaces.
    let fields: Vec<&str> =
        stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_ascii_whitespace().collect();
    let ticks = |field: usize| fields.get(field - 3).and_then(|ticks| ticks.parse::<u64>().ok());
    Usage {
        rss_bytes: bytes("VmRSS:").unwrap_or(0),
        rss_peak_bytes: bytes("VmHWM:").unwrap_or(0),
        cpu_user_ms: ticks(14).unwrap_or(0) * TICK_MS,
        cpu_system_ms: ticks(15).unwrap_or(0) * TICK_MS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_read_from_procfs() {
        let status = "Name:\ta\nVmHWM:\t     300 kB\nVmRSS:\t     200 kB\n";
        let stat = "1 (a ) b) S 0 1 1 0 -1 4194560 1 2 3 4 7 9 0 0 20 0 1 0 1 2 3";
        let usage = Usage { rss_bytes: 204_800, rss_peak_bytes: 307_200, cpu_system_ms: 90, cpu_user_ms: 70 };
        assert_eq!((parse_usage(status, stat), parse_usage("", "")), (usage, Usage::default()));
    }

    #[test]
    fn both_forms_report_the_memory() {
        for usage in [process_usage(), portable_usage()] {
            assert!((1 << 20..=usage.rss_peak_bytes).contains(&usage.rss_bytes), "{usage:?}");
        }
    }
}
