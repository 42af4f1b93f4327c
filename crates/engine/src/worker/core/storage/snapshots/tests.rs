use super::*;
use crate::clock::{Clock, Now};
use crate::shard::memory::resident::{Governor, Sample};
use crate::shard::raft::TICK_MS;
use crate::shard::{Origin, Submission};
use crate::worker::Core;
use ringfort_disk::Disk as _;
use ringfort_resp::{Command, Protocol};
use ringfort_samples::sample_map;
use ringfort_testing::MemDisk;
use ringfort_wire::entry::OpKind;
use ringfort_wire::hello::Channel;
use ringfort_wire::request::CommandBody;
use ringfort_wire::{ClusterMap, frame};

const GROUP: GroupId = GroupId(5);
/// A value that tests can search for in files.
const VALUE: &[u8] = b"a value to be found in files";
/// Ticks to wait for a condition before a test fails (5 s).
const TICKS_MAX: usize = 500;

#[derive(Clone, Copy)]
struct At(Now);

impl Clock for At {
    fn now(&self) -> Now {
        self.0
    }
}

/// Three nodes with one worker each, and instant disks and links. One of them may be disconnected.
struct Trio {
    map: ClusterMap,
    disks: Vec<MemDisk>,
    cores: Vec<Core>,
    cut: Option<usize>,
    /// Whether every snapshot is sent twice at once.
    is_doubled: bool,
    /// How many of the next transfers are corrupted in transit.
    damaged_transfers: usize,
    now: Now,
}

impl Trio {
    fn new() -> Self {
        let map = sample_map();
        let disks: Vec<_> = (0..3).map(|_| MemDisk::new()).collect();
        let cores = (0..3).map(|n| start(&map, n, &disks[n], false)).collect();
        let now = Now { boot_us: 1_000_000, wall_ms: 1_000_000 };
        let mut trio = Self { map, disks, cores, cut: None, is_doubled: false, damaged_transfers: 0, now };
        trio.until("a leader", |trio| trio.leader().is_some());
        trio
    }

    fn group(&self, n: usize) -> &Group {
        self.cores[n].group(GROUP).expect("each node has a replica")
    }

    fn leader(&self) -> Option<usize> {
        let leads = |n: &usize| self.group(*n).raft().is_leader() && Some(*n) != self.cut;
        (0..3).find(|n| leads(n) && self.group(*n).raft().is_own_term_applied())
    }

    /// Advances time by one tick, and runs the turns that follow from it.
    fn tick(&mut self) {
        self.now.boot_us += TICK_MS * 1000;
        self.now.wall_ms += TICK_MS;
        for core in &mut self.cores {
            core.pass_time(self.now);
        }
        for _ in 0..4 {
            for n in 0..3 {
                self.turn(n);
            }
        }
    }

    fn turn(&mut self, n: usize) {
        let core = &mut self.cores[n];
        core.turn(&At(self.now)).unwrap();
        for job in core.take_jobs() {
            core.job_done(job.run()).unwrap();
        }
        let mut sent = Vec::new();
        core.send_raft_output(|to, _, bytes| sent.push((number(to), bytes.to_vec())));
        for (to, bytes) in sent {
            let mut start = 0;
            while let Some(frame) = frame::next(&bytes[start..], Channel::Raft).unwrap() {
                if ![Some(n), Some(to)].contains(&self.cut) {
                    self.cores[to].handle_peer_frame(frame.kind, frame.body, self.now).unwrap();
                }
                start += frame.consumed;
            }
        }
        for send in self.cores[n].take_snapshot_sends() {
            self.send_snapshot(n, send);
        }
    }

    fn send_snapshot(&mut self, n: usize, mut send: SnapshotSend) {
        let (to, replica, index) = (number(&send.to), send.message.to(), send.reader.header().index);
        let is_cut = [Some(n), Some(to)].contains(&self.cut);
        let mut message = Vec::new();
        send.message.encode(&mut message);
        let receiver = &mut self.cores[to];
        let receive = receiver.receive_snapshot(send.group.0, send.incarnation, &message).unwrap();
        let Some(mut receive) = receive.filter(|_| !is_cut) else {
            return self.cores[n].snapshot_sent(send.group, replica, false);
        };
        let again =
            self.is_doubled.then(|| receiver.receive_snapshot(send.group.0, send.incarnation, &message));
        let mut again = again.and_then(|again| again.unwrap());
        let is_damaged = self.damaged_transfers > 0;
        for piece in 0.. {
            let mut bytes = Vec::new();
            match send.reader.next_raw(50, &mut bytes) {
                Ok(0) => break,
                Ok(_) => {
                    // Corrupt the middle of the state, when part of it has been restored already.
                    if is_damaged && piece == 4 {
                        bytes[0] ^= 1;
                    }
                    if let Err(error) = receive.write(&bytes) {
                        assert!(is_damaged, "only what is good is sent: {error:#}");
                        self.damaged_transfers -= 1;
                        return self.cores[n].snapshot_sent(send.group, replica, false);
                    }
                    again.iter_mut().for_each(|again| again.write(&bytes).unwrap());
                }
                Err(error) => {
                    self.cores[n].snapshot_unreadable(send.group, index, &error);
                    return self.cores[n].snapshot_sent(send.group, replica, false);
                }
            }
        }
        assert!(!is_damaged, "a damaged snapshot was taken in");
        receiver.snapshot_received(receive).unwrap();
        if let Some(again) = again {
            assert_eq!(receiver.snapshot_received(again).unwrap(), None, "one at a time");
        }
        self.cores[n].snapshot_sent(send.group, replica, true);
    }

    #[track_caller]
    fn until(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) {
        for _ in 0..TICKS_MAX {
            if is_so(self) {
                return;
            }
            self.tick();
        }
        let groups: Vec<_> = (0..3).map(|n| self.group(n).status()).collect();
        panic!("{what}: not within {TICKS_MAX} ticks: {groups:#?}");
    }

    /// Writes one entry per key, and waits until all connected nodes have applied them.
    fn write(&mut self, keys: std::ops::Range<u8>) {
        self.write_keys(keys.map(|key| vec![key]));
    }

    fn write_keys(&mut self, keys: impl Iterator<Item = Vec<u8>>) {
        self.until("a leader", |trio| trio.leader().is_some());
        let leader = self.leader().expect("it was awaited");
        for key in keys {
            let mut body = Vec::new();
            let args: [&[u8]; 2] = [&key, VALUE];
            CommandBody::encode(&mut body, Command::Set as u16, Protocol::Resp2, args.iter());
            let write = Submission::without_session(Origin::None, &body);
            let core = &mut self.cores[leader];
            let group = core.cx.groups.get_mut(GROUP.0).expect("it leads");
            group.write(OpKind::Command, write, &mut core.cx.ports);
            core.cx.run_queue.push(GROUP.0);
            self.tick();
        }
        self.until("the others have it", Self::is_equal);
    }

    /// Whether all connected nodes have applied the whole log and have the same state.
    fn is_equal(&self) -> bool {
        let applied = |n: usize| (self.group(n).raft().applied_index(), self.group(n).digest());
        let last = (0..3).map(|n| self.group(n).raft().last_index()).max();
        let mut others = (0..3).filter(|n| Some(*n) != self.cut).map(applied);
        let first = others.next();
        first.map(|(index, _)| index) == last && others.all(|other| Some(other) == first)
    }

    fn restart(&mut self, n: usize) {
        self.disks[n].kill();
        self.cores[n] = start(&self.map, n, &self.disks[n], true);
    }

    /// Flips a bit in the last file whose name starts with `kind`, at the offset that `choose` finds in its bytes.
    fn damage(&self, n: usize, kind: &str, choose: impl Fn(&[u8]) -> usize) {
        let disk = &self.disks[n];
        let names = disk.list().unwrap();
        let name = names.iter().rfind(|name| name.starts_with(kind)).expect("there is a file");
        let file = disk.open(name).unwrap();
        let mut all = vec![0; usize::try_from(file.bytes().unwrap()).unwrap()];
        file.read_at(0, &mut all).unwrap();
        assert!(disk.flip(name, choose(&all) as u64, 0x10));
    }
}

fn number(node: &NodeId) -> usize {
    node.0.trim_start_matches('n').parse::<usize>().unwrap() - 1
}

fn start(map: &ClusterMap, n: usize, disk: &MemDisk, has_run: bool) -> Core {
    crate::worker::core::tests::start(n as u64 + 1, map, disk, has_run)
}

#[test]
fn a_follower_that_needs_an_entry_that_decayed_gets_a_snapshot() {
    // Three cases: no snapshot on disk, a snapshot that the follower is already past, and a snapshot sent twice at
    // once.
    for (has_snapshot, is_doubled) in [(false, false), (true, false), (true, true)] {
        let mut trio = Trio { is_doubled, ..Trio::new() };
        if has_snapshot {
            trio.write(0..3);
            (0..3).for_each(|n| trio.cores[n].storage.snapshots.wanted.push_back(GROUP.0));
            trio.until("snapshots", |trio| (0..3).all(|n| trio.group(n).raft().mark_index() > 0));
            trio.write(3..4);
        }
        let absent = (trio.leader().expect("it wrote") + 1) % 3;
        trio.cut = Some(absent);
        trio.write(10..14);
        // After a restart, the other two have these entries only on disk.
        let others: Vec<usize> = (0..3).filter(|n| *n != absent).collect();
        others.iter().for_each(|&n| trio.restart(n));
        trio.until("a new leader", |trio| trio.leader().is_some() && trio.is_equal());
        let last_value = |log: &[u8]| log.windows(VALUE.len()).rposition(|bytes| bytes == VALUE).unwrap();
        others.iter().for_each(|&n| trio.damage(n, "log-", last_value));
        trio.cut = None;
        trio.until("the follower has caught up", |trio| trio.leader().is_some() && trio.is_equal());
        assert!(trio.group(absent).raft().mark_index() > 0, "by a snapshot");
        trio.write(20..22);
    }
}

#[test]
fn a_follower_without_memory_for_two_states_replaces_its_state_at_the_installation() {
    let mut trio = Trio::new();
    let partitions = trio.map.partitions;
    let keys = (0..u32::MAX).map(|number| number.to_le_bytes().to_vec());
    let mut keys = keys.filter(|key| GroupId::of(partitions.of(ringfort_testing::slot_of(key))) == GROUP);
    trio.write_keys(keys.by_ref().take(3));
    let absent = (trio.leader().expect("it wrote") + 1) % 3;
    trio.cut = Some(absent);
    trio.write_keys(keys.take(4));
    let others: Vec<usize> = (0..3).filter(|n| *n != absent).collect();
    others.iter().for_each(|&n| trio.cores[n].storage.snapshots.wanted.push_back(GROUP.0));
    trio.until("snapshots", |trio| others.iter().all(|&n| trio.group(n).raft().mark_index() > 0));
    let full = Sample { now_ms: 0, resident: 1 << 30, limit: 1 << 30 };
    assert!(has_memory_for(&trio.cores[absent].cx, trio.group(absent), 1));
    trio.cores[absent].cx.shared.observe_memory(&mut Governor::default(), full);
    assert!(!has_memory_for(&trio.cores[absent].cx, trio.group(absent), 1));
    trio.cut = None;
    trio.until("the follower has caught up", Trio::is_equal);
    assert!(trio.group(absent).raft().mark_index() > 0, "by a snapshot");
    trio.restart(absent);
    trio.until("the follower has its state again", Trio::is_equal);
}

#[test]
fn a_snapshot_given_up_while_a_piece_is_written_ends_with_that_piece() {
    let mut trio = Trio::new();
    trio.write(0..3);
    let core = &mut trio.cores[0];
    core.storage.snapshots.wanted.push_back(GROUP.0);
    core.storage.build_snapshot(&mut core.cx).unwrap();
    let jobs = core.take_jobs();
    assert!(jobs.iter().any(|job| matches!(job, Job::Write { .. })));
    assert!(!core.has_background_work(), "turns go on when the piece is in the file");
    core.storage.snapshots.give_up_building(GROUP.0);
    core.cx.groups.get_mut(GROUP.0).unwrap().snapshot_abort();
    for job in jobs {
        core.job_done(job.run()).unwrap();
    }
    assert!(core.take_jobs().is_empty(), "nothing is made durable");
    let names = trio.disks[0].list().unwrap();
    assert!(names.iter().all(|name| !name.starts_with("snap-")), "{names:?}");
    trio.cores[0].storage.snapshots.wanted.push_back(GROUP.0);
    trio.until("the next one", |trio| trio.group(0).raft().mark_index() > 0);
}

#[test]
fn a_damaged_snapshot_is_not_sent_but_rebuilt() {
    // The header is needed to open the file, and the rest is only read while sending. The receiver finds damage at the
    // start of the state before the sender has reached the checksum.
    let start_of_state = |file: &[u8]| {
        let (header, membership, chunk_header) = (44, usize::from(file[20]), 8);
        header + membership + chunk_header
    };
    for tenths in (0..10).map(Some).chain([None]) {
        let offset = |file: &[u8]| tenths.map_or_else(|| start_of_state(file), |n| file.len() * n / 10);
        let mut trio = Trio::new();
        let absent = (trio.leader().expect("it wrote") + 1) % 3;
        trio.cut = Some(absent);
        trio.write(0..4);
        let others: Vec<usize> = (0..3).filter(|n| *n != absent).collect();
        for &n in &others {
            trio.cores[n].storage.snapshots.wanted.push_back(GROUP.0);
        }
        trio.until("snapshots", |trio| others.iter().all(|&n| trio.group(n).raft().mark_index() > 0));
        others.iter().for_each(|&n| trio.damage(n, "snap-5-", offset));
        let index = trio.group(others[0]).raft().applied_index();
        trio.cut = None;
        trio.until("the follower has caught up", |trio| trio.leader().is_some() && trio.is_equal());
        let at = trio.group(absent).raft().mark_index();
        assert!(index <= at, "by a snapshot at {at}, not before {index}");
        trio.write(20..22);
    }
}

#[test]
fn a_snapshot_that_is_damaged_on_its_way_is_refused_and_the_next_one_serves() {
    // Restore the snapshot either as it arrives, or from its file once it is complete.
    for restores_at_once in [4, 0] {
        let mut trio = Trio::new();
        trio.cores.iter_mut().for_each(|core| core.cx.options.limits.restores_at_once = restores_at_once);
        let absent = (trio.leader().expect("a leader") + 1) % 3;
        trio.cut = Some(absent);
        trio.write(0..40);
        let others: Vec<usize> = (0..3).filter(|n| *n != absent).collect();
        others.iter().for_each(|&n| trio.cores[n].storage.snapshots.wanted.push_back(GROUP.0));
        trio.until("snapshots", |trio| others.iter().all(|&n| trio.group(n).raft().mark_index() > 0));
        trio.damaged_transfers = 2;
        trio.cut = None;
        trio.until("the follower has caught up", |trio| trio.leader().is_some() && trio.is_equal());
        assert_eq!(trio.damaged_transfers, 0);
        assert!(trio.group(absent).raft().mark_index() > 0, "by a snapshot");
        assert_eq!(
            Arc::strong_count(&trio.cores[absent].storage.snapshots.restoring),
            1,
            "all places are free again"
        );
    }
}

#[test]
fn only_snapshots_with_a_permit_are_restored_as_they_arrive() {
    let mut trio = Trio::new();
    let core = &mut trio.cores[0];
    let group = core.group(GROUP).unwrap();
    let (incarnation, replica) = (group.incarnation(), group.raft().replica());
    let mut message = Vec::new();
    Message::of_snapshot(replica, 9).encode(&mut message);
    let most = core.cx.options.limits.restores_at_once;
    let mut receive = || core.receive_snapshot(GROUP.0, incarnation, &message).unwrap().unwrap();
    let mut receives: Vec<_> = (0..most).map(|_| receive()).collect();
    assert!(receives.iter().all(|receive| receive.restore.is_some()));
    assert!(receive().restore.is_none(), "it waits in its file");
    receives.pop();
    assert!(receive().restore.is_some(), "a place that is free is taken");
}

#[test]
fn a_late_piece_of_a_snapshot_is_larger() {
    let count_pieces = |late_us: u64| {
        let mut trio = Trio::new();
        let partitions = trio.map.partitions;
        let keys = (0..u32::MAX).map(|number| number.to_le_bytes().to_vec());
        trio.write_keys(
            keys.filter(|key| GroupId::of(partitions.of(ringfort_testing::slot_of(key))) == GROUP).take(50),
        );
        let core = &mut trio.cores[0];
        core.cx.options.limits.snapshot_step_bytes = 64;
        core.storage.snapshots_mut().request(GROUP.0);
        let mut pieces = 0;
        while core.has_background_work() {
            core.cx.ports.now_us += late_us;
            core.storage.build_snapshot(&mut core.cx).unwrap();
            core.take_jobs().into_iter().for_each(|job| core.job_done(job.run()).unwrap());
            pieces += 1;
        }
        pieces
    };
    let late_us = PIECE_STEPS_MAX as u64 * STEP_US;
    assert!(count_pieces(late_us) < count_pieces(STEP_US));
    assert_eq!(count_pieces(100 * late_us), count_pieces(late_us), "a piece is bounded");
}
