//! Measures how busy a worker was in the last minute, so that leaders can follow the load.

use std::collections::VecDeque;

/// Time over which the load is averaged, µs.
const WINDOW_US: u64 = 60_000_000;
/// Time between two samples, µs. Reading a thread's CPU clock is a system call.
const SAMPLE_US: u64 = 2_000_000;

/// The samples of about one minute, oldest first.
#[derive(Debug, Default)]
pub(super) struct Load(VecDeque<Sample>);

#[derive(Debug, Clone, Copy)]
struct Sample {
    boot_us: u64,
    cpu_us: u64,
}

impl Load {
    /// If a sample is due, takes it and returns the share of a CPU in percent. The time before the first one counts as idle.
    pub(super) fn sample(&mut self, boot_us: u64, cpu_us: impl FnOnce() -> u64) -> Option<u8> {
        if self.0.back().is_some_and(|last| boot_us < last.boot_us + SAMPLE_US) {
            return None;
        }
        let new = Sample { boot_us, cpu_us: cpu_us() };
        self.0.push_back(new);
        while self.0.get(1).is_some_and(|second| second.boot_us + WINDOW_US <= boot_us) {
            self.0.pop_front();
        }
        let old = self.0.front()?;
        let percent = new.cpu_us.saturating_sub(old.cpu_us) * 100 / (boot_us - old.boot_us).max(WINDOW_US);
        Some(percent.min(100) as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_the_mean_of_the_last_minute() {
        let mut load = Load::default();
        // The worker is fully busy for 90 s, and then idle.
        let by_second: Vec<_> =
            (0..=150).map(|s| load.sample(s * 1_000_000, || s.min(90) * 1_000_000)).collect();
        assert_eq!([0, 30, 60, 90, 120, 150].map(|s| by_second[s].unwrap()), [0, 50, 100, 100, 50, 0]);
        assert_eq!(by_second[1], None);
        assert_eq!(load.0.len(), 31);
    }
}
