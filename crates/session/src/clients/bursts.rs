//! Since when a key or a client has been about as busy as it is now, and which were busy earlier in the last hour.

use super::history::KEPT_S;
use super::hot_keys::BACKGROUND_RATIO;
use super::load::Busy;
use core::cmp::Reverse;
use core::ops::Range;
use ringfort_ordered::sort;

/// A rate that differs from a burst's mean by more than this factor does not continue the burst.
const FACTOR: u64 = 4;
/// A burst ends after this long without such a rate, ms. A failover is shorter. This also bounds the open bursts.
const GAP_MS: u64 = 20_000;
/// Commands that a few chance samples stand for. A smaller burst is not shown, and a smaller rise starts no new one.
const NOISE: u64 = 5 * BACKGROUND_RATIO;
/// Lowest rate that is shown with times, commands per second. Below it, gaps between samples would end a burst.
const PER_S_MIN: u64 = 300;
/// Number of ended bursts that are kept: those with the highest rates.
const ENDED_MAX: usize = 10;

/// The periods of a steady rate, of keys or of clients.
#[derive(Debug, Default)]
pub(super) struct Bursts {
    open: Vec<Burst>,
    ended: Vec<Burst>,
}

#[derive(Debug)]
struct Burst {
    /// Milliseconds since 1970; never empty.
    time: Range<u64>,
    commands: u64,
    intervals: u64,
    /// The row of the busiest interval.
    peak: Busy,
}

impl Bursts {
    /// Adds the busiest rows of an interval.
    pub(super) fn add(&mut self, time: Range<u64>, rows: Vec<Busy>) {
        self.ended.extend(self.open.extract_if(.., |burst| burst.time.end + GAP_MS <= time.start));
        let commands_at = |per_s: u64| per_s.saturating_mul(time.end - time.start) / 1000;
        for row in rows {
            let new = Burst { time: time.clone(), commands: commands_at(row.per_s), intervals: 1, peak: row };
            let Some(burst) = self.open.iter_mut().find(|burst| burst.is_of(&new.peak)) else {
                self.open.push(new);
                continue;
            };
            let expected = commands_at(burst.per_s());
            // A burst may have begun at the very end of its first interval, whose rate is then too low.
            let is_second = burst.intervals == 1 && burst.time.end == time.start;
            if new.commands > FACTOR * expected + NOISE && !is_second {
                self.ended.push(core::mem::replace(burst, new));
            } else if FACTOR * new.commands >= expected {
                burst.extend(new);
            }
        }
        self.ended.retain(|burst| burst.is_shown() && burst.time.end + KEPT_S * 1000 > time.end);
        sort::by_key(&mut self.ended, |burst| Reverse(burst.per_s()));
        self.ended.truncate(ENDED_MAX);
    }

    /// Gives each row the start of its open burst.
    pub(super) fn with_starts(&self, mut rows: Vec<Busy>) -> Vec<Busy> {
        for row in &mut rows {
            let burst = self.open.iter().find(|burst| burst.is_of(row) && burst.is_shown());
            row.since_s = burst.map(|burst| burst.time.start / 1000);
        }
        rows
    }

    pub(super) fn ended(&self) -> Vec<Busy> {
        let row = |burst: &Burst| Busy {
            per_s: burst.per_s(),
            since_s: Some(burst.time.start / 1000),
            until_s: Some(burst.time.end / 1000),
            ..burst.peak.clone()
        };
        self.ended.iter().map(row).collect()
    }
}

impl Burst {
    fn is_of(&self, row: &Busy) -> bool {
        self.peak.key == row.key && (row.key.is_some() || self.peak.client.id == row.client.id)
    }

    fn is_shown(&self) -> bool {
        self.commands >= NOISE && self.per_s() >= PER_S_MIN
    }

    fn per_s(&self) -> u64 {
        self.commands.saturating_mul(1000) / (self.time.end - self.time.start)
    }

    fn extend(&mut self, next: Self) {
        self.time.end = next.time.end;
        self.commands += next.commands;
        self.intervals += 1;
        if next.peak.per_s > self.peak.per_s {
            self.peak = next.peak;
        }
    }
}
