//! Samples the keys of a process's commands, for HOTKEYS and for the page.
//!
//! Each worker counts its answered commands down to the next sample, which is all that the other commands pay. The gaps between
//! samples are random, or a client that cycles through a few keys could show always the same one.
//!
//! Every sample goes to the port's [`Load`]. A serving port samples one command in [`BACKGROUND_RATIO`], and one in
//! [`WATCH_RATIO`] while the page or `ringfort top` *watches*. HOTKEYS START begins a *tracking*, whose ratio then holds for
//! all. Its samples also go into the worker's own tables, and a reader merges those of all workers.
//!
//! # Invariants
//! [`HotKeys::readers`] is locked before a worker's [`Sampler::tables`], never after.

use super::load::{Load, Sender};
use super::top_keys::TopKeys;
use super::{Clients, WorkerClients};
use crate::connection::Connection;
use crate::random::Random;
use crate::replies::recent_args::ARG_BYTES_MAX;
use crate::stats::Traffic;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};
use parking_lot::Mutex;
use ringfort_ordered::OrderedSet;
use ringfort_ring::{ImpliedTags, Slot};
use std::sync::Arc;

/// The page samples one in this many commands. A sample allocates, and all of them must stay below 2 % of a GET.
pub(super) const WATCH_RATIO: u64 = 128;
/// One in this many commands is sampled while nobody watches.
pub(super) const BACKGROUND_RATIO: u64 = 1024;
/// A watch ends this long after its last request, ms.
const WATCH_MS: u64 = 30_000;
/// Commands after which a worker that samples nothing checks again, in case it has overwritten a reset of its countdown.
const IDLE_GAP: u64 = 4096;

/// One sampled command.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// The command's keys, as the slow log shows them.
    pub(crate) keys: Vec<Vec<u8>>,
    /// The slot of each key, if it is known.
    pub(crate) slots: Vec<Option<Slot>>,
    pub(crate) sender: Arc<Sender>,
    /// Time from decoding to reply, µs.
    pub(crate) us: u64,
    /// Bytes of the command and its reply.
    pub(crate) bytes: usize,
}

impl Sample {
    pub(crate) fn new(connection: &Connection, keys: Vec<Vec<u8>>, us: u64, bytes: usize) -> Self {
        let slot_of = |key: &[u8]| connection.tags.slot_in(connection.database, key);
        // The end of a long key is replaced by a note. Its slot is known only if the end does not matter, as with a tag.
        let known_slot = |key: &Vec<u8>| {
            Some(slot_of(key))
                .filter(|slot| key.len() <= ARG_BYTES_MAX || *slot == slot_of(&key[..ARG_BYTES_MAX]))
        };
        let slots = keys.iter().map(known_slot).collect();
        Self { keys, slots, sender: Arc::new(Sender::of(&connection.record)), us, bytes }
    }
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
    pub(crate) slots: OrderedSet<u16>,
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

/// The process-wide state of sampling.
#[derive(Debug, Default)]
pub(super) struct HotKeys {
    readers: Mutex<Readers>,
    /// Whether a tracking runs or the page watches.
    is_sampling: AtomicBool,
    load: Load,
}

#[derive(Debug, Default)]
struct Readers {
    tracking: Option<Tracking>,
    /// When the watch ends, ms since 1970.
    watched_until_ms: Option<u64>,
    samples_always: bool,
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
    /// The ratio while no tracking runs.
    load_ratio: Option<u64>,
    /// The number of gaps drawn so far, which seeds the next.
    gaps: u64,
}

impl Tables {
    /// One in this many commands is sampled; `None` if none is.
    fn ratio(&self) -> Option<u64> {
        self.options.as_ref().map(|options| options.ratio).or(self.load_ratio)
    }

    /// Draws the number of commands to pass over, whose mean is one less than the ratio.
    fn next_gap(&mut self) -> u64 {
        self.gaps += 1;
        self.ratio().map_or(IDLE_GAP, |ratio| Random::new(self.gaps).next() % (2 * ratio - 1))
    }

    fn add(&mut self, Sample { keys, us, bytes, .. }: Sample) {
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
            let sample = sample();
            self.clients.hot_keys.load.add(&sample, ratio);
            tables.add(sample);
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
    /// Samples densely for the next 30 s, and returns the samples so far.
    pub(super) fn watch_load(&self, now_ms: u64) -> &Load {
        let mut readers = self.hot_keys.readers.lock();
        if readers.watched_until_ms.replace(now_ms + WATCH_MS).is_none() {
            self.follow_readers(&readers);
        }
        &self.hot_keys.load
    }

    /// Samples from now on even while nobody watches, so that a later viewer learns when a key became hot.
    pub(crate) fn sample_always(&self, now_ms: u64) {
        self.hot_keys.load.advance(now_ms);
        let mut readers = self.hot_keys.readers.lock();
        readers.samples_always = true;
        self.follow_readers(&readers);
    }

    /// Ends the page's sampling if it has not asked for a while, and a tracking whose time is up.
    pub(super) fn expire_sampling(&self, now_ms: u64) {
        self.hot_keys.load.advance(now_ms);
        let mut readers = self.hot_keys.readers.lock();
        if readers.watched_until_ms.take_if(|until_ms| *until_ms <= now_ms).is_some() {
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
        self.hot_keys.is_sampling.store(running.is_some() || readers.watched_until_ms.is_some(), Relaxed);
        let background_ratio = readers.samples_always.then_some(BACKGROUND_RATIO);
        for Sampler { countdown, tables } in self.workers.iter().map(|worker| &worker.sampler) {
            let mut tables = tables.lock();
            tables.options = running.map(|tracking| Arc::clone(&tracking.options));
            tables.load_ratio = readers.watched_until_ms.map(|_| WATCH_RATIO).or(background_ratio);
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
            worker.sample(|| Sample { keys: vec![key(n).into_bytes()], bytes: 10, ..Sample::default() });
        }
    }

    #[test]
    fn the_page_sees_the_rates_of_all_workers_for_as_long_as_it_asks() {
        let clients = Clients::new(2, Default::default());
        send(&clients.worker(0), 10_000, |_| panic!("nobody wants a sample"));
        let hot_keys = |now_ms| -> Vec<(String, f64)> {
            let lists = clients.watch_load(now_ms).json(now_ms, 10, None);
            let rows = lists["hot"].as_array().unwrap().iter();
            rows.map(|row| (row["key"].as_str().unwrap().to_owned(), row["per_s"].as_f64().unwrap()))
                .collect()
        };
        assert_eq!(hot_keys(0), []);
        // A fixed gap of 128 commands would always meet the same one of these keys.
        send(&clients.worker(0), 200_000, |n| format!("k{}", n % 2));
        send(&clients.worker(1), 100_000, |n| if n % 2 == 0 { "k1".to_owned() } else { format!("cold{n}") });
        let [(first, first_rate), (second, second_rate)] = &hot_keys(10_000)[..] else {
            panic!("two keys are hot")
        };
        assert_eq!((&first[..], &second[..]), ("k1", "k0"));
        assert!((first_rate - 15_000.0).abs() < 1500.0 && (second_rate - 10_000.0).abs() < 1500.0);
        assert_eq!((hot_keys(30_000).len(), hot_keys(60_000).len()), (2, 0));
        clients.record_history(90);
        send(&clients.worker(0), 10_000, |_| panic!("the page has gone"));
    }

    #[test]
    fn a_tracking_ends_at_its_time() {
        let worker = Clients::new(1, Default::default()).worker(0);
        let slots = OrderedSet::from([ringfort_testing::slot_of(b"k0").0]);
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
