//! Command statistics of a process: counters, and a latency histogram for each command.
//!
//! Each worker has one [`Stats`], which only its own thread writes, so the counters need no locks. Any thread may read
//! it, and [`Snapshot::add`] sums several. Counters never decrease: a reset is a snapshot that is subtracted later
//! ([`Snapshot::since`]).

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{CommandSpec, Scope, commands};

/// Powers of two of the latency histogram, from 1 µs on: the last one ends at 16.8 s.
const OCTAVES: usize = 24;
/// Buckets of each power of two.
const OCTAVE_BUCKETS: usize = 4;
/// Buckets of a latency histogram: one below 1 µs, four for each power of two, and one for everything longer.
const BUCKETS: usize = 1 + OCTAVES * OCTAVE_BUCKETS + 1;

/// Most distinct error codes that are counted. The code is an error's first word.
const ERRORS_MAX: usize = 128;
/// Longest error code, bytes. A longer one is truncated.
const ERROR_BYTES_MAX: usize = 64;

/// The bucket of a duration.
#[inline]
fn bucket_of(us: u64) -> usize {
    if us == 0 {
        return 0;
    }
    let octave = us.ilog2() as usize;
    let quarter = ((u128::from(us) << 2 >> octave) & 3) as usize;
    (1 + octave * OCTAVE_BUCKETS + quarter).min(BUCKETS - 1)
}

/// Returns a bucket's exclusive upper bound, µs; `None` for the last bucket, which is unbounded.
pub(crate) fn bucket_end_us(bucket: usize) -> Option<u64> {
    let Some(i) = bucket.checked_sub(1) else { return Some(1) };
    let (octave, quarter) = (i / OCTAVE_BUCKETS, i % OCTAVE_BUCKETS);
    (octave < OCTAVES).then(|| ((5 + quarter as u64) << octave).div_ceil(4))
}

/// The times of a command that was answered, µs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// From its decoding to its answer.
    pub(crate) latency_us: u64,
    /// The part of the latency that no other command of its connection is [charged](crate::session::charges).
    pub(crate) charged_us: u64,
}

impl Times {
    /// The times of a command that is answered as soon as it is decoded.
    pub(crate) const NONE: Self = Self::alone(0);

    /// The times of a command that no other has waited with.
    pub(crate) const fn alone(us: u64) -> Self {
        Self { latency_us: us, charged_us: us }
    }
}

/// A count that one thread writes and any thread reads.
#[derive(Debug, Default)]
struct Count(AtomicU64);

impl Count {
    /// Adds with a separate load and store, which is as cheap as a plain addition. That is correct because there is
    /// only one writer.
    #[inline]
    fn add(&self, n: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(n), Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

#[derive(Debug)]
struct CommandCounts {
    calls: Count,
    micros: Count,
    charged_us: Count,
    rejected: Count,
    failed: Count,
    buckets: [Count; BUCKETS],
}

impl Default for CommandCounts {
    fn default() -> Self {
        Self {
            calls: Count::default(),
            micros: Count::default(),
            charged_us: Count::default(),
            rejected: Count::default(),
            failed: Count::default(),
            buckets: [const { Count(AtomicU64::new(0)) }; BUCKETS],
        }
    }
}

/// The counters of one worker. Only the worker's own thread may call the methods that change them.
#[derive(Debug)]
pub struct Stats {
    /// One for each command and subcommand.
    commands: Box<[CommandCounts]>,
    proxy_requests: Count,
    bytes_in: Count,
    bytes_out: Count,
    /// Error replies by their first word.
    errors: Mutex<OrderedMap<String, u64>>,
}

impl Default for Stats {
    fn default() -> Self {
        Self {
            commands: commands::rows().map(|_| CommandCounts::default()).collect(),
            proxy_requests: Count::default(),
            bytes_in: Count::default(),
            bytes_out: Count::default(),
            errors: Mutex::default(),
        }
    }
}

impl Stats {
    /// Counts a command that was answered.
    #[inline(always)]
    pub(crate) fn answered(&self, spec: &CommandSpec, times: Times, is_error: bool) {
        let Some(counts) = self.commands.get(spec.row()) else { return };
        counts.calls.add(1);
        counts.micros.add(times.latency_us);
        counts.charged_us.add(times.charged_us);
        counts.buckets[bucket_of(times.latency_us)].add(1);
        if is_error {
            counts.failed.add(1);
        }
    }

    /// Counts a command that was refused before execution, for example for its arity or a missing password.
    pub(crate) fn rejected(&self, spec: &CommandSpec) {
        if let Some(counts) = self.commands.get(spec.row()) {
            counts.rejected.add(1);
        }
    }

    /// Counts an error reply under its first word. `text` excludes the leading minus. Once [`ERRORS_MAX`] distinct
    /// words are known, new ones are ignored.
    pub(crate) fn failed_with(&self, text: &[u8]) {
        let end = text.iter().position(|byte| byte.is_ascii_whitespace()).unwrap_or(text.len());
        let Ok(word) = core::str::from_utf8(&text[..end.min(ERROR_BYTES_MAX)]) else { return };
        let mut errors = self.errors.lock();
        if let Some(count) = errors.get_mut(word) {
            *count += 1;
        } else if errors.len() < ERRORS_MAX {
            errors.insert(word.to_owned(), 1);
        }
    }

    /// Counts a command, or one part of a split command, that a proxy sent to this node.
    pub fn asked_by_proxy(&self) {
        self.proxy_requests.add(1);
    }

    /// Returns the number of commands answered for clients or requested by proxies.
    pub fn executed(&self) -> u64 {
        self.commands.iter().map(|command| command.calls.get()).sum::<u64>() + self.proxy_requests.get()
    }

    /// Adds this worker's counters to `traffic`. Unlike [`Snapshot::add`], it reads nothing of the unused commands.
    pub(crate) fn add_to(&self, traffic: &mut Traffic) {
        for (spec, counts) in
            commands::rows().zip(&self.commands).filter(|(_, counts)| counts.calls.get() != 0)
        {
            traffic.commands += counts.calls.get();
            // Blocking commands wait on purpose, and those of the connection never reach the data.
            if !spec.is_blocking && spec.scope != Scope::Connection {
                traffic.charged_us += counts.charged_us.get();
                traffic
                    .latency
                    .buckets
                    .iter_mut()
                    .zip(&counts.buckets)
                    .for_each(|(to, from)| *to += from.get());
            }
        }
        traffic.proxy_requests += self.proxy_requests.get();
        traffic.bytes += self.bytes_in.get() + self.bytes_out.get();
    }

    /// Adds this worker's errors to `counts`, by their first word.
    pub(crate) fn add_errors_to(&self, counts: &mut OrderedMap<String, u64>) {
        let errors = self.errors.lock();
        // A redirection is part of the cluster protocol, and no failure.
        for (word, count) in errors.iter().filter(|(word, _)| *word != "MOVED" && *word != "ASK") {
            *counts.entry(word.clone()).or_default() += count;
        }
    }

    /// Counts bytes received from clients.
    pub fn received(&self, bytes: usize) {
        self.bytes_in.add(bytes as u64);
    }

    /// Counts bytes sent to clients.
    pub fn sent(&self, bytes: usize) {
        self.bytes_out.add(bytes as u64);
    }
}

/// The counters of a process, summed over all commands.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) commands: u64,
    pub(crate) proxy_requests: u64,
    /// Bytes from and to clients.
    pub(crate) bytes: u64,
    /// The times of the commands on data that do not block.
    pub(crate) latency: Histogram,
    /// The time that the commands in `latency` were charged, µs.
    pub(crate) charged_us: u64,
}

/// Latencies by bucket; see [`bucket_end_us`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Histogram {
    /// How many durations fell into each bucket.
    pub buckets: [u64; BUCKETS],
}

impl Default for Histogram {
    fn default() -> Self {
        Self { buckets: [0; BUCKETS] }
    }
}

impl Histogram {
    /// Counts a duration.
    #[inline]
    pub fn record(&mut self, us: u64) {
        self.record_many(us, 1);
    }

    /// Counts `count` durations of `us` each.
    fn record_many(&mut self, us: u64, count: u64) {
        self.buckets[bucket_of(us)] += count;
    }

    /// Returns the number of durations recorded.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns the longest duration in the bucket that holds this percentile (`0.0 < percent <= 100.0`), µs; 0 if the
    /// histogram is empty.
    pub(crate) fn percentile_us(&self, percent: f64) -> u64 {
        let rank = (self.count() as f64 * percent / 100.0).ceil() as u64;
        let mut seen = 0;
        for (i, count) in self.buckets.iter().enumerate() {
            seen += count;
            if seen >= rank.max(1) {
                return bucket_end_us(i).map_or(1 << OCTAVES, |end| end - 1);
            }
        }
        0
    }
}

/// The counts of one command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommandSnapshot {
    /// Number of calls that were answered.
    pub calls: u64,
    /// Sum of the times from decoding to answer, µs.
    pub micros: u64,
    /// Like `micros`, but a time in which several commands of a connection have waited counts for only one of them.
    pub charged_us: u64,
    /// Number of calls that were refused before execution.
    pub rejected: u64,
    /// Number of calls that were answered with an error.
    pub failed: u64,
    /// Histogram of the times from decoding to reply.
    pub latency: Histogram,
}

/// The counts at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// By the [row](commands::rows) of each command and subcommand that was called.
    pub commands: OrderedMap<usize, CommandSnapshot>,
    /// Commands, and parts of commands, that proxies sent to this node. No other counter includes them.
    pub proxy_requests: u64,
    /// Bytes that came from clients.
    pub bytes_in: u64,
    /// Bytes that went to clients.
    pub bytes_out: u64,
    /// Error replies by their first word.
    pub errors: OrderedMap<String, u64>,
    /// Connections accepted, those that were turned away included.
    pub connections: u64,
    /// Connections turned away because there were too many.
    pub rejected_connections: u64,
}

impl Snapshot {
    /// Adds the counts of a worker.
    pub fn add(&mut self, stats: &Stats) {
        // Most commands are never called, and INFO would spend its time on their empty buckets.
        let is_used = |from: &CommandCounts| from.calls.get() != 0 || from.rejected.get() != 0;
        for (row, from) in stats.commands.iter().enumerate().filter(|(_, from)| is_used(from)) {
            let to = self.commands.entry(row).or_default();
            to.calls += from.calls.get();
            to.micros += from.micros.get();
            to.charged_us += from.charged_us.get();
            to.rejected += from.rejected.get();
            to.failed += from.failed.get();
            for (to, from) in to.latency.buckets.iter_mut().zip(&from.buckets) {
                *to += from.get();
            }
        }
        self.proxy_requests += stats.proxy_requests.get();
        self.bytes_in += stats.bytes_in.get();
        self.bytes_out += stats.bytes_out.get();
        for (word, count) in &*stats.errors.lock() {
            *self.errors.entry(word.clone()).or_default() += count;
        }
    }

    /// Subtracts an earlier snapshot, leaving what was counted since `base`.
    #[must_use]
    pub fn since(mut self, base: &Self) -> Self {
        for (row, base) in &base.commands {
            let Some(now) = self.commands.get_mut(row) else { continue };
            now.calls = now.calls.saturating_sub(base.calls);
            now.micros = now.micros.saturating_sub(base.micros);
            now.charged_us = now.charged_us.saturating_sub(base.charged_us);
            now.rejected = now.rejected.saturating_sub(base.rejected);
            now.failed = now.failed.saturating_sub(base.failed);
            for (now, base) in now.latency.buckets.iter_mut().zip(&base.latency.buckets) {
                *now = now.saturating_sub(*base);
            }
        }
        self.proxy_requests = self.proxy_requests.saturating_sub(base.proxy_requests);
        self.bytes_in = self.bytes_in.saturating_sub(base.bytes_in);
        self.bytes_out = self.bytes_out.saturating_sub(base.bytes_out);
        for (word, count) in &mut self.errors {
            *count = count.saturating_sub(base.errors.get(word).copied().unwrap_or(0));
        }
        self.connections = self.connections.saturating_sub(base.connections);
        self.rejected_connections = self.rejected_connections.saturating_sub(base.rejected_connections);
        self
    }

    /// Returns the total number of commands answered.
    pub fn calls(&self) -> u64 {
        self.commands.values().map(|command| command.calls).sum()
    }

    /// The commands that were answered or refused, in the order of the table.
    pub fn used(&self) -> impl Iterator<Item = (&'static CommandSpec, &CommandSnapshot)> {
        let counted =
            commands::rows().enumerate().filter_map(|(row, spec)| Some((spec, self.commands.get(&row)?)));
        counted.filter(|(_, c)| c.calls + c.rejected > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::Command;

    #[test]
    fn buckets_join_without_gaps() {
        let mut bucket = 0;
        for us in (0..10_000).chain((13..24).flat_map(|n| [(1 << n) - 1, 1 << n, (1 << n) + 1])) {
            bucket = bucket_of(us).max(bucket);
            let is_below_end = bucket_end_us(bucket_of(us)).is_none_or(|end| us < end);
            let is_above_last = bucket_of(us) == 0 || bucket_end_us(bucket_of(us) - 1).unwrap() <= us;
            assert!(is_below_end && is_above_last, "{us} in {}", bucket_of(us));
        }
        assert_eq!((bucket_of(1 << 24), bucket_of(u64::MAX)), (BUCKETS - 1, BUCKETS - 1));
        assert_eq!((bucket_end_us(BUCKETS - 2), bucket_end_us(BUCKETS - 1)), (Some(1 << 24), None));
    }

    #[test]
    fn percentiles_are_the_ends_of_buckets() {
        let stats = Stats::default();
        for us in 1..=1000 {
            stats.answered(Command::Get.spec(), Times::alone(us), us > 990);
        }
        let mut seen = Snapshot::default();
        seen.add(&stats);
        let used: Vec<_> = seen.used().collect();
        let [(spec, get)] = used[..] else { panic!("{} commands", used.len()) };
        assert_eq!((spec.command, get.calls, get.micros, get.failed), (Command::Get, 1000, 500_500, 10));
        let percentiles = [50.0, 99.0, 99.9, 100.0].map(|p| get.latency.percentile_us(p));
        assert_eq!(percentiles, [511, 1023, 1023, 1023]);
        assert_eq!(Histogram::default().percentile_us(50.0), 0);
    }

    #[test]
    fn workers_are_added_and_a_base_is_subtracted() {
        let (one, two) = (Stats::default(), Stats::default());
        one.answered(Command::Get.spec(), Times::alone(5), false);
        one.received(10);
        two.rejected(Command::Set.spec());
        two.sent(7);
        let sum = || {
            let mut sum = Snapshot::default();
            sum.add(&one);
            sum.add(&two);
            sum
        };
        let base = sum();
        assert_eq!((base.calls(), base.used().count(), base.bytes_in, base.bytes_out), (1, 2, 10, 7));
        one.answered(Command::Get.spec(), Times::alone(6), true);
        let later = sum().since(&base);
        assert_eq!((later.calls(), later.used().count(), later.bytes_in), (1, 1, 0));
        assert_eq!(later.used().next().unwrap().1.micros, 6);
        assert_eq!(sum().since(&sum()).used().count(), 0);
    }
}
