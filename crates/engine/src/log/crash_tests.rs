//! Runs one scripted workload on a log and its snapshots, and crashes it after every disk operation with every
//! [`CrashImage`]. Recovery is then crashed after each of its own operations too.
//!
//! The script does what a worker does. It appends for several groups in one write, stores hard states, replaces
//! conflicting entries, starts new segments, takes and receives snapshots, rewrites and deletes old segments, and
//! removes a replica.

use super::tests::{Model, entry, maintain, options};
use super::*;
use ringfort_testing::{CrashImage, MemDisk};
use std::sync::Arc;

/// Number of groups in the script.
const GROUPS: u16 = 3;
/// Small, so that many segments are started, die and are rewritten.
const SEGMENT_BYTES: u64 = 500;
/// Rounds of the script. Later rounds run on what the earlier ones left.
const ROUNDS: u64 = 3;

/// A log, its snapshots, and the expected state after each of its writes.
struct Workload {
    log: Log,
    files: SnapshotFiles,
    staged: Model,
    /// The state after each write, by its number.
    history: Vec<Model>,
    /// The last write that a finished sync made durable.
    durable: u64,
    /// The index of the last durable snapshot of each group that still exists.
    snapshots: OrderedMap<u16, u64>,
}

fn snapshot_data(group: u16, index: u64) -> String {
    format!("state of group {group} at {index} ").repeat(20)
}

impl Workload {
    fn start(disk: &MemDisk) -> Result<Self, LogError> {
        let (log, _) = Log::open(Arc::new(disk.clone()), options(SEGMENT_BYTES))?;
        let files = SnapshotFiles::load(Arc::new(disk.clone()))?;
        let history = vec![Model::new()];
        Ok(Self { log, files, staged: Model::new(), history, durable: 0, snapshots: OrderedMap::new() })
    }

    fn append(&mut self, group: u16, first: u64, count: u64, term: u64) -> Result<(), LogError> {
        let entries: Vec<_> = (first..first + count)
            .map(|index| entry(index, term, &format!("{group}/{index}/{term}").repeat(3)))
            .collect();
        self.log.stage_entries(group, &entries)?;
        let model = self.staged.entry(group).or_default();
        model.entries.split_off(&first);
        model.entries.extend(entries.into_iter().map(|entry| (entry.index, entry)));
        Ok(())
    }

    fn hard_state(&mut self, group: u16, term: u64, commit: u64) -> Result<(), LogError> {
        let state = HardState { term, vote: 1, commit };
        self.log.stage_hard_state(group, &state)?;
        self.staged.entry(group).or_default().hard_state = state;
        Ok(())
    }

    fn write(&mut self) -> Result<(), LogError> {
        let before = self.log.written();
        self.log.set_padding(before % 16 < 8);
        if self.log.write()? != before {
            self.history.push(self.staged.clone());
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), LogError> {
        if let Some(job) = self.log.sync_job() {
            let through = job.through();
            job.run()?;
            self.durable = self.durable.max(through);
        }
        Ok(())
    }

    /// Runs the maintenance that a worker does ten times a second.
    fn maintain(&mut self) -> Result<(), LogError> {
        let before = self.log.written();
        let result = maintain(&mut self.log);
        if self.log.written() != before {
            self.history.push(self.staged.clone());
        }
        result?;
        self.sync()
    }

    /// Takes or receives a snapshot of `group` at `index`, then writes the snapshot point that relies on it.
    fn snapshot(&mut self, group: u16, index: u64, is_received: bool) -> Result<(), LogError> {
        let term = self.staged[&group].entries.get(&index).map_or(9, |entry| entry.term);
        let conf = Bytes::from_static(b"members");
        let header =
            SnapshotHeader { group, feature_level: 1, incarnation: 1, index, term, conf: conf.clone() };
        let job = if is_received {
            let mut other = SnapshotFiles::load(Arc::new(MemDisk::new()))?;
            let mut writer = other.create(header)?;
            writer.chunk(snapshot_data(group, index).as_bytes())?;
            writer.finish()?.run()?;
            other.complete(group, index)?;
            let mut bytes = Vec::new();
            other.open(group)?.expect("just made").next_raw(usize::MAX, &mut bytes)?;
            let mut incoming = self.files.create_incoming(group)?;
            bytes.chunks(100).try_for_each(|piece| incoming.write(piece, |_| {}))?;
            self.files.finish_incoming(incoming)?
        } else {
            let mut writer = self.files.create(header)?;
            for piece in snapshot_data(group, index).as_bytes().chunks(100) {
                writer.chunk(piece)?;
            }
            writer.finish()?
        };
        job.run()?;
        self.snapshots.insert(group, index);
        self.files.complete(group, index)?;
        let mark = SnapshotPoint { index, term, conf };
        self.log.stage_mark(group, &mark, !is_received)?;
        let model = self.staged.entry(group).or_default();
        model.entries = if is_received { OrderedMap::new() } else { model.entries.split_off(&(index + 1)) };
        model.mark = mark;
        self.write()
    }

    fn remove(&mut self, group: u16) -> Result<(), LogError> {
        self.log.stage_remove_group(group)?;
        self.staged.remove(&group);
        self.write()?;
        self.sync()?;
        self.snapshots.remove(&group);
        self.files.remove(group)
    }

    fn run(&mut self) -> Result<(), LogError> {
        for round in 0..ROUNDS {
            let term = 1 + 2 * round;
            for group in 1..=GROUPS {
                if !self.staged.contains_key(&group) {
                    let identity = Identity {
                        replica: u64::from(group) + 10 * round,
                        incarnation: 1,
                        ..Identity::default()
                    };
                    self.log.stage_identity(group, &identity)?;
                    self.staged.entry(group).or_default().identity = identity;
                }
                let next = self.staged[&group].last() + 1;
                self.append(group, next, 3, term)?;
                self.hard_state(group, term, next)?;
            }
            self.write()?;
            self.sync()?;
            // Make two unsynced writes in two segments, with entries that replace others.
            let last = self.staged[&1].last();
            self.append(1, last, 4, term + 1)?;
            self.write()?;
            self.append(2, self.staged[&2].last() + 1, 6, term)?;
            self.hard_state(1, term + 1, last)?;
            self.write()?;
            self.snapshot(1, self.staged[&1].last() - 1, false)?;
            self.maintain()?;
            self.snapshot(3, self.staged[&3].last() + 5, true)?;
            self.sync()?;
            self.maintain()?;
            self.maintain()?;
            if round == 1 {
                self.remove(2)?;
            }
            self.maintain()?;
        }
        self.free_all_segments()?;
        (1..=GROUPS).try_for_each(|group| self.remove(group))?;
        self.free_all_segments()
    }

    /// Replaces every segment, as a worker does when disk space is short.
    fn free_all_segments(&mut self) -> Result<(), LogError> {
        self.log.seal(0);
        self.log.set_freeing_sealed(true);
        for _ in 0..3 * (self.log.segments_len() + 1) {
            self.maintain()?;
        }
        assert!(!self.log.has_sealed(), "a sealed segment is left");
        Ok(())
    }

    /// Recovers `disk` after a crash and asserts every guarantee. Returns the number of the last recovered write.
    fn check(&self, disk: &MemDisk, context: &str) -> u64 {
        let (log, recovered) = match Log::open(Arc::new(disk.clone()), options(SEGMENT_BYTES)) {
            Ok(opened) => opened,
            Err(error) => panic!("{context}: {error}"),
        };
        let now = log.written();
        assert!(self.durable <= now, "{context}: of {} durable writes {now} are left", self.durable);
        let model = self.history.get(usize::try_from(now).expect("small"));
        let model = model.unwrap_or_else(|| panic!("{context}: write {now} was never made"));
        let expected: Vec<_> = model.iter().map(|(&id, group)| group.recovered(id)).collect();
        assert_eq!(recovered, expected, "{context}: a state that write {now} did not leave");
        for (&id, group) in model {
            let entries = log.read(id, group.mark.index + 1, group.last() + 1, usize::MAX);
            let entries = entries.unwrap_or_else(|error| panic!("{context}: {error}"));
            assert!(entries.iter().eq(group.entries.values()), "{context}: entries of group {id}");
        }
        log.check_invariants();
        let files = SnapshotFiles::load(Arc::new(disk.clone())).expect("the snapshots can be listed");
        for (&id, group) in model {
            let needed = group.mark.index.max(self.snapshots.get(&id).copied().unwrap_or(0));
            let found = files.open(id).unwrap_or_else(|error| panic!("{context}: {error}"));
            let index = found.as_ref().map_or(0, |reader| reader.header().index);
            assert!(needed <= index, "{context}: group {id} relies on a snapshot at {needed}, not {index}");
            let Some(mut reader) = found else { continue };
            let mut data = Vec::new();
            while let Some(chunk) = reader.next_chunk().unwrap_or_else(|e| panic!("{context}: {e}")) {
                data.extend_from_slice(&chunk);
            }
            assert_eq!(data, snapshot_data(id, index).as_bytes(), "{context}: group {id}");
        }
        let temporary = disk.list().expect("a list").into_iter().find(|name| name.ends_with(".tmp"));
        assert_eq!(temporary, None, "{context}: what was left unfinished stays");
        drop(log);
        Self::check_next_write(disk.fork(), now, context);
        now
    }
}

impl Workload {
    /// Checks that the log survives one more write and a restart, so that nothing left over from the crash is mistaken
    /// for valid data.
    fn check_next_write(mut disk: MemDisk, now: u64, context: &str) {
        let (mut log, _) =
            Log::open(Arc::new(disk.clone()), options(SEGMENT_BYTES)).expect("it has opened before");
        log.stage_entries(9, &[entry(1, 1, "")]).expect("a new group");
        log.write().unwrap_or_else(|error| panic!("{context}: {error}"));
        disk.kill();
        let process = LogOptions { last_stop: LastStop::Process, ..options(SEGMENT_BYTES) };
        match Log::open(Arc::new(disk), process) {
            Ok((log, _)) => assert_eq!(log.written(), now + 1, "{context}: one more write"),
            Err(error) => panic!("{context}: after one more write: {error}"),
        }
    }
}

/// Runs the script until the power fails after `ops` operations. The flag tells whether it failed before the script
/// ended.
fn run_until(ops: u64) -> (Option<Workload>, MemDisk, bool) {
    let disk = MemDisk::new();
    disk.power_off_after(ops);
    let Ok(mut workload) = Workload::start(&disk) else { return (None, disk, true) };
    let result = workload.run();
    let is_cut = result.is_err();
    // A failed `write` may or may not have reached the file, so recovery may return its state too.
    workload.history.push(workload.staged.clone());
    (Some(workload), disk, is_cut)
}

#[test]
fn a_crash_after_any_operation_in_any_way_loses_nothing_durable() {
    let (mut crashes, mut lossy, mut again) = (0, 0, 0);
    for ops in 0.. {
        let (workload, disk, is_cut) = run_until(ops);
        for image in CrashImage::ALL {
            let mut disk = disk.fork();
            disk.crash_to(image);
            let context = format!("crash after {ops} operations to {image:?}");
            crashes += 1;
            let Some(workload) = &workload else {
                let opened = Log::open(Arc::new(disk), options(SEGMENT_BYTES));
                assert!(opened.is_ok_and(|(_, groups)| groups.is_empty()), "{context}");
                continue;
            };
            // Interrupt recovery after each of its operations, by a kill and by a power loss, then let it finish.
            // A short run takes every seventh step, and starts at another one after each operation of the workload.
            let stride = ringfort_testing::short_or_long(7, 1);
            for steps in (ops % stride..).step_by(stride as usize) {
                let mut cut = disk.fork();
                cut.power_off_after(steps);
                let result = Log::open(Arc::new(cut.clone()), options(SEGMENT_BYTES))
                    .and_then(|_| SnapshotFiles::load(Arc::new(cut.clone())));
                if result.is_ok() {
                    break;
                }
                let mut kept = cut.fork();
                kept.kill();
                workload.check(&kept, &format!("{context}, recovery killed after {steps}"));
                cut.crash_to(CrashImage::Lost);
                workload.check(&cut, &format!("{context}, recovery crashed after {steps}"));
                again += 2;
            }
            let now = workload.check(&disk, &context);
            let mut twice = disk.fork();
            twice.crash_to(CrashImage::Lost);
            assert_eq!(workload.check(&twice, &context), now, "{context}: what was recovered is durable");
            lossy += u64::from(now < workload.log.written());
        }
        // A process crash alone loses no write.
        if let Some(workload) = &workload {
            let mut killed = disk.fork();
            killed.kill();
            let now = workload.check(&killed, &format!("kill after {ops} operations"));
            assert!(workload.log.written() <= now, "a kill after {ops} operations lost a write");
        }
        if !is_cut {
            break;
        }
    }
    println!("{crashes} crashes, {lossy} of them lost unsynced writes, {again} crashes of recovery");
    assert!(1000 < crashes && 100 < lossy && 1000 < again, "the script reaches what it tests");
}

/// A sync fails and the process exits. The next process reads data that the kernel still caches but never wrote.
#[test]
fn what_a_restart_reads_after_a_failed_sync_is_durable_before_it_counts() {
    let (mut failures, mut rescued) = (0, 0);
    for syncs in 0.. {
        let mut disk = MemDisk::new();
        disk.fail_sync_after(syncs);
        let Ok(mut workload) = Workload::start(&disk) else {
            // Nothing was written yet, so the next process starts with whatever is there.
            disk.kill();
            let mut workload = Workload::start(&disk).expect("the disk works again");
            workload.append(1, 1, 3, 1).and_then(|()| workload.write()).expect("the disk works");
            workload.sync().expect("the disk works");
            disk.crash_to(CrashImage::Lost);
            workload.check(&disk, &format!("failure of sync {syncs}"));
            continue;
        };
        if workload.run().is_ok() {
            break;
        }
        failures += 1;
        workload.history.push(workload.staged.clone());
        for image in CrashImage::ALL {
            // Also cover a next process whose first sync reports the failure again, so that it exits too.
            for fails_again in [false, true] {
                let context = format!("failure of sync {syncs}, {image:?}, {fails_again}");
                let mut disk = disk.fork();
                disk.kill();
                if fails_again {
                    disk.fail_next_sync();
                    assert!(Log::open(Arc::new(disk.clone()), options(SEGMENT_BYTES)).is_err(), "{context}");
                    disk.kill();
                }
                let (log, _) =
                    Log::open(Arc::new(disk.clone()), options(SEGMENT_BYTES)).expect("all is there");
                let now = log.synced();
                drop(log);
                disk.crash_to(image);
                assert_eq!(workload.check(&disk, &context), now, "{context}: it counted as durable");
                rescued += u64::from(workload.durable < now);
            }
        }
    }
    println!("{failures} failed syncs, {rescued} times the next process found more than was synced");
    assert!(20 < failures && 100 < rescued, "the script reaches what it tests");
}
