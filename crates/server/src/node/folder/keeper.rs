//! Decides for which flushes a node [keeps its files](ringfort_engine::folder::kept), and for how long (`docs/internals/backup.md`).
//!
//! A thread links the files shortly after a flush, syncs them and deletes them. A worker links them itself only if it is
//! about to begin a snapshot.

use super::Folder;
use crossbeam::channel::{Receiver, Sender, bounded, never};
use parking_lot::Mutex;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::folder::kept::{Flushed, KeptFiles};
use ringfort_engine::worker::core::FlushKeeper;
use ringfort_engine::worker::shared::Shared;
use ringfort_net::event;
use ringfort_ordered::OrderedMap;
use ringfort_store::AppliedFlush;
use ringfort_wire::{ClusterMap, FLUSH_UNDO_SECONDS};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The thread's pause. Within it, a flush usually reaches all partitions, and the workers measure the free space again.
const PAUSE: Duration = Duration::from_millis(200);
/// Flushes within this time count as parts of one, as when a client sends one to each cluster port.
const PARTS_MS: u64 = 60_000;
const PARTS_MAX: usize = 8;
/// The largest flush, the one that will be the largest after it, and the newest, which may get further parts.
const FLUSHES_MAX: usize = 3;

/// The flushes whose files are not linked yet, and the map at that time.
type Noted = (OrderedMap<u16, Flushed>, Arc<ClusterMap>);

#[derive(Debug)]
struct Keeper {
    shared: Weak<Shared>,
    folder: PathBuf,
    workers: Vec<PathBuf>,
    /// What the folder had at the start. A replay applies those flushes again.
    found: Vec<KeptFiles>,
    noted: Mutex<Option<Noted>>,
    /// Locked while files are linked, but never during a sync or a deletion.
    state: Mutex<State>,
    has_files: AtomicBool,
    is_space_short: AtomicBool,
    wake: Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The parts of each flush, oldest first.
    flushes: Vec<Vec<KeptFiles>>,
    unsynced: Vec<PathBuf>,
    has_warned: bool,
}

impl Folder {
    /// Starts keeping the files from before the flushes that the workers of `shared` apply.
    pub(in crate::node) fn keep_flushed_files(&self, shared: &Arc<Shared>) -> std::io::Result<()> {
        let mut found = Vec::new();
        for path in KeptFiles::paths(&self.path)? {
            match KeptFiles::read(&path) {
                Ok(Some(kept)) => found.push(kept),
                Ok(None) => remove(&path),
                Err(error) => event!(WARN, "{error:#}"),
            }
        }
        let flushes = found.chunk_by(|a, b| a.flush_ms == b.flush_ms).map(<[_]>::to_vec).collect();
        let (wake, woken) = bounded(1);
        let keeper = Arc::new(Keeper {
            shared: Arc::downgrade(shared),
            folder: self.path.clone(),
            workers: (0..self.identity.workers).map(|worker| self.worker_path(worker)).collect(),
            noted: Mutex::default(),
            state: Mutex::new(State { flushes, ..State::default() }),
            has_files: AtomicBool::new(!found.is_empty()),
            is_space_short: AtomicBool::new(false),
            found,
            wake,
        });
        let weak_keeper = Arc::downgrade(&keeper);
        shared.flush_keeper.get_or_init(|| keeper);
        let thread = std::thread::Builder::new().name("before-flush".to_owned());
        thread.spawn(move || run(&weak_keeper, &woken)).map(drop)
    }
}

/// Returns when the node has stopped.
fn run(keeper: &Weak<Keeper>, woken: &Receiver<()>) -> Option<()> {
    loop {
        if !keeper.upgrade()?.has_files.load(Relaxed) {
            woken.recv().ok()?;
        }
        let has_noted = keeper.upgrade()?.noted.lock().is_some();
        let _ = never::<()>().recv_timeout(PAUSE);
        let keeper = keeper.upgrade()?;
        if has_noted {
            keeper.keep_noted();
        }
        keeper.delete_and_sync(keeper.shared.upgrade()?.map().map_or(u64::MAX, |map| period_ms(&map)));
    }
}

impl Keeper {
    /// The cluster's time, if the node knows it. By its own clock, the node could delete the files too early.
    fn time_ms(&self) -> Option<u64> {
        self.shared.upgrade()?.time_ms(SystemClock.now())
    }

    fn delete_and_sync(&self, period_ms: u64) {
        let mut unwanted = self
            .time_ms()
            .map(|now_ms| self.state.lock().take_unwanted(now_ms, period_ms))
            .unwrap_or_default();
        if unwanted.is_empty() && self.is_space_short.load(Relaxed) {
            unwanted = self.state.lock().take_for_space();
            if !unwanted.is_empty() {
                event!(WARN, "disk space is short: deleting the files from before a flush");
            }
        }
        unwanted.iter().flatten().for_each(|kept| remove(&kept.path));
        let mut state = self.state.lock();
        // A worker may have measured the space just before this deletion, so the files count for another round.
        self.has_files.store(!state.flushes.is_empty() || !unwanted.is_empty(), Relaxed);
        let unsynced = std::mem::take(&mut state.unsynced);
        drop(state);
        if let Err(error) =
            unsynced.iter().filter(|path| path.exists()).try_for_each(|path| KeptFiles::sync(path))
        {
            event!(WARN, %error, "the files from before a flush may not survive a power loss");
        }
    }
}

impl FlushKeeper for Keeper {
    fn note(&self, group: u16, flush: AppliedFlush, is_replayed: bool, map: &Arc<ClusterMap>) {
        let is_found = |kept: &KeptFiles| kept.flushed.get(&group).is_some_and(|it| it.index >= flush.index);
        let is_old = SystemClock.now().wall_ms.saturating_sub(flush.time_ms) >= period_ms(map);
        if period_ms(map) == 0 || is_replayed && is_old || self.found.iter().any(is_found) {
            return;
        }
        let mut noted = self.noted.lock();
        let flushed =
            noted.get_or_insert_with(|| (OrderedMap::new(), Arc::clone(map))).0.entry(group).or_default();
        *flushed = Flushed { index: flush.index, bytes: flush.bytes.max(flushed.bytes) };
        let _ = self.wake.try_send(());
    }

    fn keep_noted(&self) {
        // Lock the state first, so that no snapshot begins while another thread is still linking.
        let mut state = self.state.lock();
        let Some((flushed, map)) = self.noted.lock().take() else { return };
        let now_ms = self.time_ms().unwrap_or_else(|| SystemClock.now().wall_ms);
        let Some(new) = state.admit(flushed, now_ms) else { return };
        let created = match self.is_space_short.load(Relaxed) {
            true => Err(std::io::Error::other("disk space is short")),
            false => new.create(&self.folder, &self.workers, &map),
        };
        let has_warned = std::mem::replace(&mut state.has_warned, created.is_err());
        match created {
            Ok(kept) => {
                state.add(kept);
                self.has_files.store(true, Relaxed);
            }
            Err(_) if has_warned => {}
            Err(error) => event!(WARN, %error, "the files from before a flush are not kept"),
        }
    }

    fn report_space(&self, is_short: bool) -> bool {
        self.is_space_short.store(is_short, Relaxed);
        is_short && self.has_files.load(Relaxed)
    }
}

impl State {
    /// Describes the files for a flush. `None` if it has deleted nothing, or much less than one just before it.
    fn admit(&self, flushed: OrderedMap<u16, Flushed>, now_ms: u64) -> Option<KeptFiles> {
        let open = self
            .flushes
            .last()
            .filter(|parts| parts.len() < PARTS_MAX && now_ms.abs_diff(parts[0].flush_ms) < PARTS_MS);
        let before = open.map(|parts| bytes_by_group(parts)).unwrap_or_default();
        let is_wanted = flushed.iter().any(|(group, it)| it.bytes > before.get(group).unwrap_or(&0) / 2);
        let flush_ms = open.map_or(now_ms, |parts| parts[0].flush_ms);
        is_wanted.then(|| KeptFiles { kept_ms: now_ms, flush_ms, flushed, ..KeptFiles::default() })
    }

    fn add(&mut self, kept: KeptFiles) {
        self.unsynced.push(kept.path.clone());
        match self.flushes.last_mut().filter(|parts| parts[0].flush_ms == kept.flush_ms) {
            Some(parts) => parts.push(kept),
            None => self.flushes.push(vec![kept]),
        }
    }

    /// Takes the flushes that are too old or too many.
    fn take_unwanted(&mut self, now_ms: u64, period_ms: u64) -> Vec<Vec<KeptFiles>> {
        let is_old =
            |parts: &mut Vec<KeptFiles>| parts.iter().all(|kept| now_ms.abs_diff(kept.kept_ms) >= period_ms);
        let mut unwanted: Vec<_> = self.flushes.extract_if(.., is_old).collect();
        while self.flushes.len() > FLUSHES_MAX {
            let largest = self.largest_from(0);
            let next = self.largest_from(largest + 1);
            let others = (0..self.flushes.len() - 1).filter(|at| *at != largest);
            let smallest = others
                .min_by_key(|at| (self.is_rest_of(*at, largest), *at == next, self.bytes(*at)))
                .unwrap_or(0);
            unwanted.push(self.flushes.remove(smallest));
        }
        unwanted
    }

    /// Takes all flushes but the largest and its rest, or those if they are alone.
    fn take_for_space(&mut self) -> Vec<Vec<KeptFiles>> {
        let largest = self.largest_from(0);
        let others: Vec<_> =
            (0..self.flushes.len()).filter(|at| *at != largest && !self.is_rest_of(*at, largest)).collect();
        if others.is_empty() {
            return std::mem::take(&mut self.flushes);
        }
        others.into_iter().rev().map(|at| self.flushes.remove(at)).collect()
    }

    /// Whether the flush `at` has partitions of the flush `of`. The limits on parts can divide a flush anywhere.
    fn is_rest_of(&self, at: usize, of: usize) -> bool {
        let most = bytes_by_group(&self.flushes[of]);
        self.flushes[at].iter().any(|kept| {
            self.flushes[of].iter().any(|other| other.kept_ms.abs_diff(kept.kept_ms) < PARTS_MS)
                && kept.flushed.iter().any(|(group, it)| it.bytes / 2 > *most.get(group).unwrap_or(&0))
        })
    }

    fn largest_from(&self, first: usize) -> usize {
        (first..self.flushes.len()).max_by_key(|at| self.bytes(*at)).unwrap_or(first)
    }

    fn bytes(&self, at: usize) -> u64 {
        bytes_by_group(&self.flushes[at]).into_values().fold(0, u64::saturating_add)
    }
}

/// The most that any of `parts` has deleted in each group. A sum would let many small flushes outrank a large one.
fn bytes_by_group(parts: &[KeptFiles]) -> OrderedMap<u16, u64> {
    let mut most = OrderedMap::new();
    for (group, flushed) in parts.iter().flat_map(|kept| &kept.flushed) {
        let bytes = most.entry(*group).or_default();
        *bytes = flushed.bytes.max(*bytes);
    }
    most
}

/// How long files are kept.
fn period_ms(map: &ClusterMap) -> u64 {
    map.setting_integer(FLUSH_UNDO_SECONDS).cast_unsigned().saturating_mul(1000)
}

fn remove(path: &Path) {
    if let Err(error) = KeptFiles::remove(path) {
        event!(WARN, %error, "the files from before a flush are not removed: delete them by hand");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies flushes, each as its second, group and bytes. Returns the seconds of those that are still kept.
    fn kept_after(state: &mut State, flushes: impl IntoIterator<Item = (u64, u16, u64)>) -> Vec<u64> {
        for (second, group, bytes) in flushes {
            if let Some(kept) = state.admit([(group, Flushed { index: 1, bytes })].into(), second * 1000) {
                state.add(kept);
            }
            state.take_unwanted(second * 1000, 3_600_000);
        }
        state.flushes.iter().flatten().map(|kept| kept.kept_ms / 1000).collect()
    }

    #[test]
    fn a_flush_that_is_divided_by_the_end_of_a_minute_stays_whole() {
        let state = &mut State::default();
        let flushes = [(0, 3, 5), (59, 1, 800), (61, 2, 900), (200, 3, 9), (300, 3, 5)];
        assert_eq!(kept_after(state, flushes), [0, 59, 61, 300]);
        state.take_for_space();
        assert_eq!(kept_after(state, []), [0, 59, 61]);
    }

    #[test]
    fn the_largest_flush_outlasts_a_flood_of_small_ones_with_all_its_parts() {
        let state = &mut State::default();
        assert_eq!(kept_after(state, [(0, 1, 0), (1, 1, 5), (2, 2, 900), (3, 2, 5)]), [1, 2]);
        let flood =
            |seconds: std::ops::Range<u64>| seconds.map(|at| (at, 2, if at == 999 { 500 } else { 200 }));
        let kept = kept_after(state, flood(4..3600));
        assert!(kept.starts_with(&[1, 2]) && kept.len() <= FLUSHES_MAX * PARTS_MAX, "{kept:?}");
        let kept = kept_after(state, flood(3600..3700));
        assert!(!kept.contains(&2) && kept.contains(&999), "{kept:?}");
        assert_eq!(state.take_for_space().len(), 2);
        assert!(kept_after(state, []).contains(&999));
        assert_eq!((state.take_for_space().len(), state.flushes.len()), (1, 0));
    }
}
