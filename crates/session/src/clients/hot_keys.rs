//! Samples the keys of a process's commands, for HOTKEYS and for the page.
//!
//! Each worker counts its answered commands down to the next sample, which is all that the other commands pay. A sample goes
//! into the worker's own tables, and a reader merges those of all workers. The gaps between samples are random, or a client
//! that cycles through a few keys could show always the same one.
//!
//! There are two readers. HOTKEYS START begins a *tracking*, with a ratio of its own. An open page *watches*: it samples one
//! command in [`WATCH_RATIO`], or at the ratio of a tracking that runs meanwhile.
//!
//! # Invariants
//! [`HotKeys::readers`] is locked before a worker's [`Sampler::tables`], never after.

use super::top_keys::TopKeys;
use super::{Clients, WorkerClients};
use crate::random::Random;
use crate::stats::Traffic;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use parking_lot::Mutex;
use ringfort_ring::internal::ImpliedTags;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The page samples one in this many commands. A sample allocates and searches a table, and all of them must stay below 2 % of a GET.
const WATCH_RATIO: u64 = 128;
/// The page's counts are kept for two windows of this length, and sampling ends this long after its last request, ms.
const WINDOW_MS: u64 = 30_000;
/// Commands after which a worker that samples nothing checks again, in case it has overwritten a reset of its countdown.
const IDLE_GAP: u64 = 4096;

/// One sampled command.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The command's keys, as the slow log shows them.
    pub(crate) keys: Vec<Vec<u8>>,
    /// Time from decoding to reply, µs.
    pub(crate) us: u64,
    /// Bytes of the command and its reply.
    pub(crate) bytes: usize,
}

/// The options of HOTKEYS START.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) has_cpu: bool,
    pub(crate) has_net: bool,
    /// Number of keys to report.
    pub(crate) count: usize,
    /// When the tracking ends by itself, µs of the host's clock.
    pub(crate) until_us: u64,
    /// One in this many commands is sampled; 1 to 2^31.
    pub(crate) ratio: u64,
    /// The slots to track. Empty for all.
    pub(crate) slots: BTreeSet<u16>,
    /// The cluster's rule for the slots of keys.
    pub(crate) tags: ImpliedTags,
}

/// What a tracking has sampled.
#[derive(Debug, Default)]
pub(crate) struct Sampled {
    pub(crate) by_us: TopKeys,
    pub(crate) by_bytes: TopKeys,
    pub(crate) us: u64,
    pub(crate) bytes: u64,
}

/// The process's clock and counters at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    /// Time on the host's clock, µs.
    pub(crate) us: u64,
    pub(crate) traffic: Traffic,
    /// The CPU time of the process in user and in system mode, ms.
    pub(crate) cpu_ms: [u64; 2],
}

/// A running or stopped tracking.
#[derive(Debug, Clone)]
pub(crate) struct Tracking {
    pub(crate) options: Arc<Options>,
    /// When the tracking started, ms since 1970.
    pub(crate) unix_ms: u64,
    pub(crate) start: Moment,
    /// `None` while the tracking runs.
    pub(crate) end: Option<Moment>,
}

/// The times of the page's sampling, ms since 1970.
#[derive(Debug, Clone, Copy)]
struct Watch {
    earlier_since_ms: u64,
    current_since_ms: u64,
    until_ms: u64,
}

/// The process-wide state of sampling.
#[derive(Debug, Default)]
pub(super) struct HotKeys {
    readers: Mutex<Readers>,
    /// Whether a tracking runs or the page watches.
    is_sampling: AtomicBool,
}

#[derive(Debug, Default)]
struct Readers {
    tracking: Option<Tracking>,
    watch: Option<Watch>,
}

impl HotKeys {
    pub(super) fn is_sampling(&self) -> bool {
        self.is_sampling.load(Relaxed)
    }
}

/// One worker's part of sampling.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// Commands to pass over before the next sample.
    countdown: AtomicU64,
    tables: Mutex<Tables>,
}

#[derive(Debug, Default)]
struct Tables {
    /// The options of the tracking, while it runs.
    options: Option<Arc<Options>>,
    sampled: Sampled,
    /// The estimated numbers of commands in the earlier and the current window, while the page watches.
    windows: Option<[TopKeys; 2]>,
    /// The number of gaps drawn so far, which seeds the next.
    gaps: u64,
}

impl Tables {
    /// One in this many commands is sampled; `None` if none is.
    fn ratio(&self) -> Option<u64> {
        self.options
            .as_ref()
            .map(|options| options.ratio)
            .or_else(|| self.windows.as_ref().map(|_| WATCH_RATIO))
    }

    /// Draws the number of commands to pass over, whose mean is one less than the ratio.
    fn next_gap(&mut self) -> u64 {
        self.gaps += 1;
        self.ratio().map_or(IDLE_GAP, |ratio| Random::new(self.gaps).next() % (2 * ratio - 1))
    }

    fn add(&mut self, Sample { keys, us, bytes }: Sample, ratio: u64) {
        if let Some([_, current]) = &mut self.windows {
            keys.iter().for_each(|key| current.add(key, ratio));
        }
        let Some(options) = &self.options else { return };
        let is_selected =
            |key: &&Vec<u8>| options.slots.is_empty() || options.slots.contains(&options.tags.slot_of(key).0);
        // As in Redis, the keys of a command share its costs evenly. A read often ends in the turn that decoded it, and so
        // takes no measurable time.
        let [us, bytes] = [us, bytes as u64].map(|cost| (cost / keys.len().max(1) as u64).max(1));
        for key in keys.iter().filter(is_selected) {
            self.sampled.by_us.add(key, us);
            self.sampled.by_bytes.add(key, bytes);
            self.sampled.us += us;
            self.sampled.bytes += bytes;
        }
    }
}

impl WorkerClients {
    /// Counts an answered command, and returns whether [`WorkerClients::sample`] must be called for it.
    #[inline(always)]
    pub(crate) fn is_sample_due(&self) -> bool {
        let countdown = &self.me().sampler.countdown;
        let left = countdown.load(Relaxed);
        countdown.store(left.wrapping_sub(1), Relaxed);
        left == 0
    }

    /// Records the command that `sample` describes, if anybody wants samples, and restarts the countdown.
    #[cold]
    pub(crate) fn sample(&self, sample: impl FnOnce() -> Sample) {
        let sampler = &self.me().sampler;
        if sampler.tables.lock().options.as_ref().is_some_and(|options| options.until_us <= self.now_us()) {
            self.clients.end_overdue_tracking(&mut self.clients.hot_keys.readers.lock(), self.now_us());
        }
        let mut tables = sampler.tables.lock();
        if let Some(ratio) = tables.ratio() {
            tables.add(sample(), ratio);
        }
        sampler.countdown.store(tables.next_gap(), Relaxed);
    }

    /// Starts a tracking in place of a stopped one. Returns `false` if one is running.
    pub(crate) fn start_tracking(&self, options: Options) -> bool {
        let (all, mut readers) = (&self.clients, self.readers());
        if readers.is_tracking() {
            return false;
        }
        let (unix_ms, start) = (self.wall_us() / 1000, all.moment(self.now_us()));
        readers.tracking = Some(Tracking { options: Arc::new(options), unix_ms, start, end: None });
        all.each_table(|tables| tables.sampled = Sampled::default());
        all.follow_readers(&readers);
        true
    }

    /// Stops the tracking and keeps its results. Returns `false` if none is running.
    pub(crate) fn stop_tracking(&self) -> bool {
        self.clients.end_tracking(&mut self.readers(), self.now_us())
    }

    /// Forgets the results of a stopped tracking. Returns `false` if one is running.
    pub(crate) fn reset_tracking(&self) -> bool {
        let mut readers = self.readers();
        if readers.is_tracking() {
            return false;
        }
        readers.tracking = None;
        self.clients.each_table(|tables| tables.sampled = Sampled::default());
        true
    }

    /// Returns the last tracking, the moment up to which it has run, and the samples of all workers.
    pub(crate) fn tracked(&self) -> Option<(Tracking, Moment, Sampled)> {
        let readers = self.readers();
        let tracking = readers.tracking.clone()?;
        let mut sum = Sampled::default();
        self.clients.each_table(|Tables { sampled, .. }| {
            sum.by_us.add_all(&sampled.by_us);
            sum.by_bytes.add_all(&sampled.by_bytes);
            (sum.us, sum.bytes) = (sum.us + sampled.us, sum.bytes + sampled.bytes);
        });
        let end = tracking.end.unwrap_or_else(|| self.clients.moment(self.now_us()));
        Some((tracking, end, sum))
    }

    /// Locks the readers, after ending a tracking whose time is up.
    fn readers(&self) -> parking_lot::MutexGuard<'_, Readers> {
        let mut readers = self.clients.hot_keys.readers.lock();
        self.clients.end_overdue_tracking(&mut readers, self.now_us());
        readers
    }
}

impl Readers {
    fn is_tracking(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.end.is_none())
    }
}

impl Clients {
    /// Samples keys for the page for the next 30 s. Returns the `count` keys with the most commands in the last 30 to 60 s,
    /// each with its commands per second. `now_ms` is the time since 1970.
    pub fn watch_hot_keys(&self, now_ms: u64, count: usize) -> Vec<(Vec<u8>, f64)> {
        let mut readers = self.hot_keys.readers.lock();
        let is_new = readers.watch.is_none();
        let watch = readers.watch.get_or_insert(Watch {
            earlier_since_ms: now_ms,
            current_since_ms: now_ms,
            until_ms: 0,
        });
        watch.until_ms = now_ms + WINDOW_MS;
        let is_window_over = now_ms.abs_diff(watch.current_since_ms) >= WINDOW_MS;
        if is_window_over {
            watch.earlier_since_ms = core::mem::replace(&mut watch.current_since_ms, now_ms);
        }
        let seconds = now_ms.saturating_sub(watch.earlier_since_ms).max(1000) as f64 / 1000.0;
        if is_new {
            self.follow_readers(&readers);
        }
        let mut sum = TopKeys::default();
        self.each_table(|tables| {
            let Some([earlier, current]) = &mut tables.windows else { return };
            if is_window_over {
                *earlier = core::mem::take(current);
            }
            sum.add_all(earlier);
            sum.add_all(current);
        });
        // Among many keys of equal weight, some are sampled once or twice by chance.
        let hot = sum.heaviest(count).into_iter().filter(|(_, commands)| *commands >= 3 * WATCH_RATIO);
        hot.map(|(key, commands)| (key.to_vec(), commands as f64 / seconds)).collect()
    }

    /// Ends the page's sampling if it has not asked for a while, and a tracking whose time is up.
    pub(super) fn expire_sampling(&self, now_ms: u64) {
        let mut readers = self.hot_keys.readers.lock();
        if readers.watch.take_if(|watch| watch.until_ms <= now_ms).is_some() {
            self.follow_readers(&readers);
        }
        let now_us = self.workers.iter().map(|worker| worker.now_us.load(Relaxed)).max().unwrap_or(0);
        self.end_overdue_tracking(&mut readers, now_us);
    }

    fn end_overdue_tracking(&self, readers: &mut Readers, now_us: u64) {
        let until_us = readers.tracking.as_ref().map(|tracking| tracking.options.until_us);
        if let Some(until_us) = until_us.filter(|until_us| *until_us <= now_us) {
            self.end_tracking(readers, until_us);
        }
    }

    /// Returns whether a tracking was running.
    fn end_tracking(&self, readers: &mut Readers, at_us: u64) -> bool {
        let Some(tracking @ Tracking { end: None, .. }) = &mut readers.tracking else { return false };
        tracking.end = Some(self.moment(at_us));
        self.follow_readers(readers);
        true
    }

    /// Lets every worker sample what the readers want now.
    fn follow_readers(&self, readers: &Readers) {
        let running = readers.tracking.as_ref().filter(|tracking| tracking.end.is_none());
        self.hot_keys.is_sampling.store(running.is_some() || readers.watch.is_some(), Relaxed);
        for Sampler { countdown, tables } in self.workers.iter().map(|worker| &worker.sampler) {
            let mut tables = tables.lock();
            tables.options = running.map(|tracking| Arc::clone(&tracking.options));
            tables.windows = readers.watch.map(|_| tables.windows.take().unwrap_or_default());
            countdown.store(tables.next_gap().min(IDLE_GAP), Relaxed);
        }
    }

    fn each_table(&self, mut visit: impl FnMut(&mut Tables)) {
        self.workers.iter().for_each(|worker| visit(&mut worker.sampler.tables.lock()));
    }

    fn moment(&self, us: u64) -> Moment {
        let usage = crate::platform::process_usage();
        Moment { us, traffic: self.traffic(), cpu_ms: [usage.cpu_user_ms, usage.cpu_system_ms] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(worker: &WorkerClients, count: usize, key: impl Fn(usize) -> String) {
        for n in (0..count).filter(|_| worker.is_sample_due()) {
            worker.sample(|| Sample { keys: vec![key(n).into_bytes()], us: 0, bytes: 10 });
        }
    }

    #[test]
    fn the_page_sees_the_rates_of_all_workers_for_as_long_as_it_asks() {
        let clients = Clients::new(2);
        send(&clients.worker(0), 10_000, |_| panic!("nobody wants a sample"));
        assert_eq!(clients.watch_hot_keys(0, 10), []);
        // A fixed gap of 128 commands would always meet the same one of these keys.
        send(&clients.worker(0), 200_000, |n| format!("k{}", n % 2));
        send(&clients.worker(1), 100_000, |n| if n % 2 == 0 { "k1".to_owned() } else { format!("cold{n}") });
        let [(first, first_rate), (second, second_rate)] = &clients.watch_hot_keys(10_000, 10)[..] else {
            panic!("two keys are hot")
        };
        assert_eq!((&first[..], &second[..]), (&b"k1"[..], &b"k0"[..]));
        assert!((first_rate - 15_000.0).abs() < 1500.0 && (second_rate - 10_000.0).abs() < 1500.0);
        assert_eq!(
            (clients.watch_hot_keys(30_000, 10).len(), clients.watch_hot_keys(60_000, 10).len()),
            (2, 0)
        );
        clients.record_history(90);
        send(&clients.worker(0), 10_000, |_| panic!("the page has gone"));
    }

    #[test]
    fn a_tracking_ends_at_its_time() {
        let worker = Clients::new(1).worker(0);
        let slots = BTreeSet::from([ringfort_testing::slot_of(b"k0").0]);
        assert!(worker.start_tracking(Options {
            has_cpu: true,
            has_net: true,
            count: 9,
            until_us: 50,
            tags: ImpliedTags::default(),
            ratio: 1,
            slots
        }));
        send(&worker, 6, |n| format!("k{}", n % 2));
        worker.set_now(70);
        send(&worker, 6, |_| "k0".to_owned());
        let (tracking, end, sampled) = worker.tracked().unwrap();
        assert_eq!((tracking.end.is_some(), end.us), (true, 50));
        assert_eq!(sampled.by_bytes.heaviest(9), [(&b"k0"[..], 30)]);
        assert!(!worker.stop_tracking() && worker.reset_tracking() && worker.tracked().is_none());
    }
}
