use super::*;
use crate::log::HardState;
use crate::log::tests::{entry, open, put};
use ringfort_testing::{CrashImage, MemDisk};

/// An append thread with a clock, both of which the test drives.
#[derive(Clone, Default)]
pub(crate) struct ManualThread(pub(crate) Arc<Mutex<State>>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) now_us: u64,
    pub(crate) is_stalled: bool,
    /// How far each reading advances the clock.
    step_us: u64,
    append: Option<Box<dyn FnOnce() + Send>>,
    /// The timeouts of the waits, without the mere polls.
    waits: Vec<Option<u64>>,
}

impl std::fmt::Debug for ManualThread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ManualThread")
    }
}

impl ManualThread {
    /// Gives `log` a thread on which every append is late.
    fn stalled(log: &mut Log) -> Self {
        let thread = Self::of(log);
        thread.0.lock().is_stalled = true;
        log.appender.as_mut().unwrap().suspect_until_us = u64::MAX;
        thread
    }

    fn of(log: &mut Log) -> Self {
        let thread = Self::default();
        log.set_append_thread(Box::new(thread.clone()));
        thread
    }

    /// Runs the append in flight.
    fn run(&self) {
        self.0.lock().append.take().into_iter().for_each(|append| append());
    }

    fn take_waits(&self) -> Vec<Option<u64>> {
        std::mem::take(&mut self.0.lock().waits)
    }
}

impl AppendThread for ManualThread {
    fn now_us(&self) -> u64 {
        let mut state = self.0.lock();
        state.now_us += state.step_us;
        state.now_us
    }

    fn start(&mut self, append: Box<dyn FnOnce() + Send>) {
        assert!(self.0.lock().append.replace(append).is_none(), "two appends are in flight");
    }

    fn wait(&mut self, timeout_us: Option<u64>) -> bool {
        if timeout_us.is_none() || !self.0.lock().is_stalled {
            self.run();
        }
        let mut state = self.0.lock();
        state.waits.extend((timeout_us != Some(0)).then_some(timeout_us));
        state.append.is_none()
    }
}

fn uses_thread(log: &mut Log, thread: &ManualThread) -> bool {
    put(log, 1, &[entry(log.last_index(1) + 1, 1, "a")]).unwrap();
    assert!(!log.has_staged());
    !thread.take_waits().is_empty()
}

#[test]
fn the_thread_appends_only_while_a_sync_is_overdue() {
    let (mut log, _) = open(&MemDisk::new(), 1000);
    let thread = ManualThread::of(&mut log);
    assert!(!uses_thread(&mut log, &thread));
    let job = log.sync_job().unwrap();
    thread.0.lock().now_us += STALL_US - 1;
    assert!(!uses_thread(&mut log, &thread));
    thread.0.lock().now_us += 1;
    assert!(uses_thread(&mut log, &thread) && log.is_stalled());
    job.run().unwrap();
    assert!(!uses_thread(&mut log, &thread) && !log.is_suspect());
}

#[test]
fn the_thread_appends_for_minutes_after_an_append_has_blocked() {
    let (mut log, _) = open(&MemDisk::new(), 1000);
    let thread = ManualThread::of(&mut log);
    thread.0.lock().step_us = 1_000_000;
    assert!(!uses_thread(&mut log, &thread));
    thread.0.lock().step_us = 0;
    thread.0.lock().now_us += 299_000_000;
    assert!(uses_thread(&mut log, &thread) && log.is_suspect() && !log.is_stalled());
    thread.0.lock().now_us += 1_000_000;
    assert!(!uses_thread(&mut log, &thread));
}

#[test]
fn the_wait_grows_while_every_append_is_late() {
    let (mut log, _) = open(&MemDisk::new(), 1000);
    let thread = ManualThread::stalled(&mut log);
    for index in 1..=8 {
        thread.0.lock().is_stalled = index <= 6;
        put(&mut log, 1, &[entry(index, 1, "a")]).unwrap();
        thread.run();
    }
    assert_eq!(thread.take_waits(), [10, 20, 40, 80, 160, 160, 160, 10].map(|ms| Some(ms * 1000)));
}

#[test]
fn too_many_staged_bytes_wait_for_the_late_append() {
    let (mut log, _) = open(&MemDisk::new(), 1000);
    ManualThread::stalled(&mut log);
    put(&mut log, 1, &[entry(1, 1, "a")]).unwrap();
    assert!(!log.poll_append().unwrap());
    // Zeroed pages cost nothing until they are touched.
    let staged = std::mem::replace(&mut log.staging, vec![0; STAGED_BYTES_MAX]);
    log.staging[..staged.len()].copy_from_slice(&staged);
    assert!(log.poll_append().unwrap());
    assert_eq!(log.last_index(1), 1);
}

#[test]
fn a_late_append_that_finds_the_disk_full_is_repeated_with_the_later_records() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk, 1000);
    let thread = ManualThread::stalled(&mut log);
    let entries = [entry(1, 1, "a"), entry(2, 1, "b")];
    assert_eq!(put(&mut log, 1, &entries[..1]).unwrap(), 0);
    assert_eq!(put(&mut log, 1, &entries[1..]).unwrap(), 0);
    disk.set_capacity(Some(disk.used_bytes() + 5));
    thread.run();
    assert!(matches!(log.write(), Err(LogError::Full { .. })));
    disk.set_capacity(None);
    log.write().unwrap();
    log.end_append_thread().unwrap();
    assert_eq!(log.written(), 1);
    assert_eq!(open(&disk.written(), 1000).0.read(1, 1, 3, usize::MAX).unwrap(), entries);
}

#[test]
fn optional_records_that_find_the_disk_full_are_dropped_alone() {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk, 1000);
    let thread = ManualThread::stalled(&mut log);
    log.stage_hard_state(2, &HardState::default()).unwrap();
    log.write_or_drop().unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    thread.run();
    disk.set_capacity(None);
    put(&mut log, 1, &[entry(1, 1, "a")]).unwrap();
    log.end_append_thread().unwrap();
    assert_eq!(open(&disk.written(), 1000).1, [log.group(1).unwrap()]);
}

/// Each append is late, has records staged behind it, and overlaps a sync. Every third one starts a segment.
#[test]
fn a_crash_at_any_step_of_late_appends_loses_nothing_that_was_reported() {
    let entries: Vec<_> = (1..=12).map(|index| entry(index, 1, &format!("value {index}"))).collect();
    for ops in 0.. {
        let disk = MemDisk::new();
        let (mut log, _) = open(&disk, 270);
        let thread = ManualThread::stalled(&mut log);
        disk.power_off_after(ops);
        let result = entries.chunks(1).try_for_each(|entry| {
            assert_eq!(put(&mut log, 1, entry)?, entry[0].index - 1);
            log.check_invariants();
            let job = log.sync_job();
            if entry[0].index.is_multiple_of(2) {
                thread.run();
            }
            job.map_or(Ok(()), crate::log::SyncJob::run).inspect(|()| thread.run())
        });
        for image in CrashImage::ALL {
            let mut disk = disk.fork();
            disk.crash_to(image);
            let (recovered, _) = open(&disk, 270);
            let last = recovered.last_index(1);
            let reported = if image == CrashImage::Kept { log.written() } else { log.synced() };
            assert!(last >= reported, "{image:?} after {ops} operations");
            assert_eq!(recovered.read(1, 1, last + 1, usize::MAX).unwrap(), entries[..last as usize]);
        }
        if result.is_ok() {
            assert!(log.segments_len() > 3 && ops > 24);
            break;
        }
    }
}
