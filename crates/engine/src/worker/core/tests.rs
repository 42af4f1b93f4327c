//! Runs the workers of several nodes on one thread. The tests deliver messages and finish disk jobs by hand.

mod bounds;
mod bulk;
mod clients;
mod clocks;
mod disk_space;
mod divergence;
mod durability;
mod feeds;
mod hubs;
mod large;
mod leader_wait;
mod local_reads;
mod many;
mod raise;
mod replay;
mod rest;
mod scans;
mod settings_report;
mod slow_nodes;
mod split_elections;
mod split_ports;
mod stalls;

use super::*;
use crate::clock::{Clock, Now};
use crate::log::{LastStop, Log, LogOptions};
use crate::shard::limits::Limits;
use crate::shard::{Group, Origin, Submission};
use ringfort_disk::Disk;
use ringfort_ordered::OrderedSet;
use ringfort_resp::level::{self, OLDEST_SERVED};
use ringfort_samples::sample_map;
use ringfort_testing::MemDisk;
use ringfort_wire::entry::OpKind;
use ringfort_wire::hello::Channel;
use ringfort_wire::{FrameKind, GroupId, MetaAnswer, MetaChange, frame, settings};
use std::sync::Arc;

/// A clock that stands still.
pub(super) struct Still;

impl Clock for Still {
    fn now(&self) -> Now {
        Now { boot_us: 1_000_000, wall_ms: 1_000_000 }
    }
}

/// Steps that tests take without a client or a tick.
impl Core {
    fn submit_write(&mut self, id: GroupId, kind: OpKind, write: Submission<'_>) {
        self.commands.submit_write(&mut self.cx, &self.storage, id, kind, write);
    }

    /// Applies all that the logs of the partitions hold as committed, and writes nothing.
    fn replay(&mut self, now: Now) -> anyhow::Result<()> {
        while self.rounds.is_replaying() {
            self.rounds.resume_long_work(&mut self.cx, &self.storage, &mut self.hubs, &At(now), now)?;
        }
        self.reporting.publish(&self.cx);
        Ok(())
    }

    pub(super) fn sync(&mut self) {
        self.storage.sync(&mut self.cx);
    }
}

/// The first worker of node `n`, counted from 1, with links to all others.
pub(super) fn start(n: u64, map: &ClusterMap, disk: &MemDisk, has_run: bool) -> Core {
    start_adjusted(n, map, disk, has_run, |_| {})
}

fn start_adjusted(
    n: u64,
    map: &ClusterMap,
    disk: &MemDisk,
    has_run: bool,
    adjust: fn(&mut WorkerOptions),
) -> Core {
    let node = NodeId(format!("n{n}"));
    let store_id = map.node(&node).unwrap().store_id;
    thread_local!(static RESTARTS: std::cell::Cell<u128> = const { std::cell::Cell::new(0) });
    let run = if has_run { 2 + RESTARTS.replace(RESTARTS.get() + 1) } else { 1 };
    let shared = Arc::new(Shared::new(node, store_id, 1, run, 7000, 10));
    shared.set_map(map);
    let mut options = options_of(n, has_run);
    adjust(&mut options);
    let mut core = Core::new(options, shared, map, Arc::new(disk.clone())).unwrap();
    map.nodes.iter().for_each(|node| core.peer_up(node.id.clone(), 1, level::NEWEST));
    core
}

fn options_of(n: u64, has_run: bool) -> WorkerOptions {
    WorkerOptions {
        worker: 0,
        node: NodeId(format!("n{n}")),
        log: LogOptions { last_stop: LastStop::Process, ..LogOptions::default() },
        is_restart: has_run,
        has_run,
        is_suspect: false,
        seed: n,
        compact_bytes_min: 1 << 20,
        disk_free_min: 0,
        limits: Limits::default(),
    }
}

/// Delivers the frames that `from` has for `to`, and drops those for other nodes.
fn deliver(from: &mut Core, to: &mut Core) {
    from.send_raft_output(|node, _, bytes| {
        let mut rest = bytes;
        while let Some(frame) =
            frame::next(rest, Channel::Raft).unwrap().filter(|_| *node == to.cx.options.node)
        {
            to.handle_peer_frame(frame.kind, frame.body, Still.now()).unwrap();
            rest = &rest[frame.consumed..];
        }
    });
}

fn finish(core: &mut Core, jobs: Vec<Job>) {
    for job in jobs {
        core.job_done(job.run()).unwrap();
    }
    core.turn(&Still).unwrap();
}

#[test]
fn an_answer_that_waits_for_a_sync_is_sent_though_nothing_is_written_after_it() {
    let map = ClusterMap { fsync: true, ..sample_map() };
    let [mut n1, mut n2] = [1, 2].map(|n| start(n, &map, &MemDisk::new(), false));
    // Hold back the syncs of n2, so that its votes wait and n1 asks again.
    let mut held = Vec::new();
    let mut has_more = false;
    while !has_more {
        n1.tick(1, Still.now()).unwrap();
        n1.turn(&Still).unwrap();
        let jobs = n1.take_jobs();
        finish(&mut n1, jobs);
        deliver(&mut n1, &mut n2);
        n2.turn(&Still).unwrap();
        deliver(&mut n2, &mut n1);
        held.extend(n2.take_jobs());
        let pending = n2.storage.pending_groups();
        has_more = OrderedSet::from_iter(&pending).len() < pending.len();
        assert!(n1.cx.time.ticks() < 1000, "n1 asks for votes until it has them");
    }
    while !held.is_empty() {
        finish(&mut n2, std::mem::take(&mut held));
        held = n2.take_jobs();
    }
    assert_eq!(n2.storage.pending_groups(), [0; 0]);
}

/// A clock that always shows the given time.
struct At(Now);

impl Clock for At {
    fn now(&self) -> Now {
        self.0
    }
}

fn at(boot_us: u64) -> Now {
    Now { boot_us, wall_ms: boot_us / 1000 }
}

#[test]
fn ticks_are_those_that_have_passed_and_never_burst() {
    let mut n1 = start(1, &sample_map(), &MemDisk::new(), false);
    let mut ticks_after = |us: u64| {
        let before = n1.cx.time.ticks();
        n1.pass_time(at(us));
        n1.cx.time.ticks() - before
    };
    assert_eq!([1_000_000, 1_009_999, 1_010_000, 1_025_000].map(&mut ticks_after), [1, 0, 1, 1]);
    assert_eq!(ticks_after(1_030_000), 1, "a wake that is late does not put off the next tick");
    assert_eq!(ticks_after(9_000_000), 1, "a stall is none of its ticks");
    assert_eq!([9_009_999, 9_010_000].map(ticks_after), [0, 1]);
}

#[test]
fn leaving_idle_mode_loses_no_ticks() {
    let mut cluster = Cluster::new(&sample_map(), 1_000_000);
    cluster.run(5_000_000, |_| false);
    let (n1, at_us) = (&mut cluster.nodes[0], cluster.now_us);
    n1.pass_time(at(at_us));
    let before = n1.cx.time.ticks();
    assert!(at_us + 20_000 < n1.next_tick_us(), "it rests");
    n1.cx.time.mark_active();
    let woken_us = n1.next_tick_us() + 10_000;
    assert!(woken_us < at_us + 25_000, "it wakes for the next tick");
    n1.pass_time(at(woken_us));
    assert_eq!(n1.cx.time.ticks() - before, 2, "those that have passed are counted");
    assert!(n1.next_tick_us() <= woken_us + 10_000, "and now each by itself");
}

/// Nodes with instant links. Each wakes at its next tick, or when it receives a message.
struct Cluster {
    nodes: Vec<Core>,
    now_us: u64,
    /// How far the wall clock is ahead of the time since boot.
    wall_ahead_ms: u64,
    /// How far each node's wall clock is off that.
    errors_ms: [i64; 3],
    /// How often each node has been woken.
    wakes: Vec<u64>,
    /// A node whose disk is stalled, and the jobs that wait for it.
    stalled: Option<(usize, Vec<Job>)>,
    /// How long the jobs of each node take, such as its syncs.
    job_us: [u64; 3],
    /// The jobs that take time, with their node and their end.
    slow_jobs: Vec<(usize, u64, Job)>,
    /// Most turns that a node runs per wake-up. With 1, long work takes simulated time.
    turns_max: usize,
}

impl Cluster {
    /// Creates the nodes of a map that have just started.
    fn new(map: &ClusterMap, now_us: u64) -> Self {
        let nodes = (1..=map.nodes.len() as u64).map(|n| start(n, map, &MemDisk::new(), false)).collect();
        Self {
            nodes,
            now_us,
            wall_ahead_ms: 0,
            errors_ms: [0; 3],
            wakes: vec![0; map.nodes.len()],
            stalled: None,
            job_us: [0; 3],
            slow_jobs: Vec::new(),
            turns_max: usize::MAX,
        }
    }

    /// What the clocks of node `n` show.
    fn now(&self, n: usize) -> Now {
        let wall_ms = (self.now_us / 1000 + self.wall_ahead_ms).saturating_add_signed(self.errors_ms[n % 3]);
        Now { boot_us: self.now_us, wall_ms }
    }

    /// Advances time by `us`. Nodes for which `is_off` holds neither run nor receive messages.
    fn run(&mut self, us: u64, is_off: impl Fn(usize) -> bool) {
        let until_us = self.now_us + us;
        while self.now_us < until_us {
            self.now_us += 1_000;
            for n in (0..self.nodes.len()).filter(|n| !is_off(*n)) {
                let now = self.now(n);
                if self.nodes[n].next_tick_us() <= self.now_us {
                    self.nodes[n].pass_time(now);
                    self.wakes[n] += 1;
                    self.settle(n, now);
                } else if self.turns_max == 1 {
                    self.settle(n, now);
                }
            }
            for from in (0..self.nodes.len()).filter(|n| !is_off(*n)) {
                let mut sent = Vec::new();
                let number = |node: &NodeId| usize::from(node.0.as_bytes()[1] - b'1');
                self.nodes[from].send_raft_output(|to, _, bytes| sent.push((number(to), bytes.to_vec())));
                for (to, bytes) in sent.into_iter().filter(|(to, _)| !is_off(*to)) {
                    self.wakes[to] += 1;
                    let (now, mut rest) = (self.now(to), &bytes[..]);
                    while let Some(frame) = frame::next(rest, Channel::Raft).unwrap() {
                        self.nodes[to].handle_peer_frame(frame.kind, frame.body, now).unwrap();
                        rest = &rest[frame.consumed..];
                    }
                    self.settle(to, now);
                }
            }
        }
    }

    fn settle(&mut self, n: usize, now: Now) {
        // A tick may have started a sync, although the node wants no turn.
        self.run_jobs(n);
        for _ in 0..self.turns_max {
            if !self.nodes[n].wants_turn() {
                break;
            }
            self.nodes[n].turn(&At(now)).unwrap();
            self.run_jobs(n);
        }
    }

    fn run_jobs(&mut self, n: usize) {
        let jobs = self.nodes[n].take_jobs();
        match &mut self.stalled {
            Some((stalled, held)) if *stalled == n => held.extend(jobs),
            _ => {
                self.slow_jobs.extend(jobs.into_iter().map(|job| (n, self.now_us + self.job_us[n % 3], job)))
            }
        }
        for (_, _, job) in
            self.slow_jobs.extract_if(.., |(node, end_us, _)| *node == n && *end_us <= self.now_us)
        {
            self.nodes[n].job_done(job.run()).unwrap();
        }
    }

    /// The terms of all groups that one of `nodes` leads, in order of group id.
    fn led_terms(&self, nodes: &[usize]) -> Vec<u64> {
        let groups = || nodes.iter().flat_map(|n| self.nodes[*n].groups());
        let mut terms: Vec<_> =
            groups().filter(|g| g.raft().is_leader()).map(|g| (g.id(), g.raft().term())).collect();
        terms.sort_unstable();
        terms.into_iter().map(|(_, term)| term).collect()
    }
}

#[test]
fn idle_nodes_wake_rarely_keep_their_leaders_and_detect_one_that_is_gone() {
    let map = sample_map();
    let mut cluster = Cluster::new(&map, 1_000_000);
    cluster.run(5_000_000, |_| false);
    let terms = cluster.led_terms(&[0, 1, 2]);
    assert_eq!(terms.len(), map.groups.len() + 1, "all groups are led");
    cluster.wakes.fill(0);
    cluster.run(10_000_000, |_| false);
    assert_eq!(cluster.led_terms(&[0, 1, 2]), terms, "nobody campaigned");
    // Each node wakes ten times a second by itself, and also for the messages of the other two.
    assert!(cluster.wakes.iter().all(|wakes| (100..450).contains(wakes)), "{:?}", cluster.wakes);
    let led = cluster.led_terms(&[1, 2]).len();
    assert!(led < terms.len(), "the first node leads some");
    cluster.run(1_000_000, |n| n == 0);
    assert_eq!(cluster.led_terms(&[1, 2]).len(), terms.len(), "within a second the others lead all");
}

#[test]
fn a_leader_with_long_turns_sends_its_heartbeats_in_time() {
    let mut cluster = Cluster::new(&sample_map(), 1_000_000);
    cluster.run(500_000, |_| false);
    let terms = cluster.led_terms(&[0, 1, 2]);
    for _ in 0..15 {
        cluster.nodes.iter_mut().for_each(|node| node.cx.time.mark_active());
        cluster.run(198_000, |n| n == 0);
        cluster.run(2_000, |_| false);
    }
    assert_eq!(cluster.led_terms(&[0, 1, 2]), terms);
}

#[test]
fn idle_nodes_wake_at_the_same_time_whenever_they_were_started() {
    let mut cluster = Cluster::new(&sample_map(), 1_003_000);
    cluster.run(34_000, |n| n > 0);
    cluster.run(71_000, |n| n > 1);
    cluster.run(7_000_000, |_| false);
    for _ in 0..50 {
        cluster.run(100_000, |_| false);
        let next_us = |n: usize| cluster.nodes[n].next_tick_us();
        assert_eq!(next_us(0) % 100_000, 0, "at a multiple of 100 ms");
        assert_eq!([next_us(1), next_us(2)], [next_us(0); 2]);
    }
}

#[test]
fn a_wall_clock_that_jumps_puts_no_heartbeat_off_for_long() {
    let mut cluster = Cluster::new(&sample_map(), 1_000_000);
    cluster.run(5_000_000, |_| false);
    let terms = cluster.led_terms(&[0, 1, 2]);
    cluster.wakes.fill(0);
    let mut random = 1_u64;
    for _ in 0..1_000 {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        cluster.wall_ahead_ms = random >> 33;
        cluster.run(10_000, |_| false);
    }
    assert_eq!(cluster.led_terms(&[0, 1, 2]), terms, "nobody campaigned");
    // The nodes also wake to compare their clocks, but not for every jump.
    assert!(cluster.wakes.iter().all(|wakes| (90..1_000).contains(wakes)), "{:?}", cluster.wakes);
}

#[test]
fn a_leader_whose_disk_stalls_has_others_lead_and_leads_again_when_it_is_quick() {
    let map = ClusterMap { fsync: true, ..sample_map() };
    let mut cluster = Cluster::new(&map, 1_000_000);
    cluster.run(10_000_000, |_| false);
    let (all, own) = (map.groups.len() + 1, cluster.led_terms(&[0]).len());
    assert!(0 < own && cluster.led_terms(&[0, 1, 2]).len() == all, "{own} of {all}");
    cluster.stalled = Some((0, Vec::new()));
    cluster.run(2_000_000, |_| false);
    assert_eq!(cluster.led_terms(&[0]).len(), own, "nothing waits for the disk");
    write_to_first_node(&mut cluster);
    cluster.run(1_000_000, |_| false);
    assert_eq!(cluster.led_terms(&[1, 2]).len(), all, "within a second the others lead all");
    let (_, held) = cluster.stalled.take().unwrap();
    finish(&mut cluster.nodes[0], held);
    cluster.run(30_000_000, |_| false);
    assert_eq!(cluster.led_terms(&[0]).len(), own);
}

/// A cluster under `fsync` whose first node has begun a sync that does not end.
fn with_an_endless_sync() -> Cluster {
    let mut cluster = Cluster::new(&ClusterMap { fsync: true, ..sample_map() }, 1_000_000);
    cluster.run(1_000_000, |_| false);
    cluster.stalled = Some((0, Vec::new()));
    write_to_first_node(&mut cluster);
    cluster
}

/// Submits a write that changes nothing: the key does not exist.
fn write_to_first_node(cluster: &mut Cluster) {
    let led = cluster.nodes[0].groups().find(|group| group.raft().is_leader()).unwrap().id();
    let body = [&[0; 8][..], b"k"].concat();
    cluster.nodes[0].submit_write(led, OpKind::Expire, Submission::without_session(Origin::None, &body));
    let now = at(cluster.now_us);
    cluster.settle(0, now);
}

#[test]
fn a_leader_whose_disk_stalls_its_turns_too_has_others_lead() {
    let mut cluster = with_an_endless_sync();
    let all = cluster.led_terms(&[0, 1, 2]).len();
    // The heartbeats come in time, so nobody campaigns.
    for _ in 0..20 {
        cluster.run(95_000, |n| n == 0);
        cluster.run(5_000, |_| false);
    }
    assert_eq!(cluster.led_terms(&[1, 2]).len(), all);
}

#[test]
fn leaders_are_elected_although_each_vote_waits_longer_than_the_timeout() {
    for job_us in [[0, 700_000, 0], [0, 700_000, 700_000], [0, 2_000_000, 2_000_000]] {
        let mut cluster = Cluster::new(&ClusterMap { fsync: true, ..sample_map() }, 1_000_000);
        cluster.run(1_000_000, |_| false);
        let all = cluster.led_terms(&[0, 1, 2]).len();
        cluster.job_us = job_us;
        let is_led = (0..60).any(|_| {
            cluster.run(1_000_000, |n| n == 0);
            cluster.led_terms(&[1, 2]).len() == all
        });
        assert!(is_led, "{job_us:?}: {:?}", cluster.led_terms(&[1, 2]));
    }
}

#[test]
fn pauses_of_the_process_during_a_sync_are_not_blamed_on_the_disk() {
    let mut cluster = with_an_endless_sync();
    for pause in 1..=3 {
        cluster.nodes[0].pass_time(at(cluster.now_us + pause * 5_000_000));
    }
    assert!(!cluster.nodes[0].storage.is_disk_slow());
}

#[test]
fn the_level_rises_when_every_node_and_every_proxy_knows_it() {
    let (old_level, new_level) = (OLDEST_SERVED, OLDEST_SERVED + 1);
    let map = ClusterMap { feature_level: old_level, ..sample_map() };
    let mut cluster = Cluster::new(&map, 1_000_000);
    cluster.run(5_000_000, |_| false);
    let leads = |n: &usize| cluster.nodes[*n].group(GroupId::META).unwrap().raft().is_leader();
    let leader = (0..3).find(leads).expect("somebody leads the meta group");
    let ask = |cluster: &mut Cluster| {
        cluster.nodes[leader].meta_write(1, &MetaChange::Level(new_level).to_json());
        cluster.run(1_000_000, |_| false);
        match &cluster.nodes[leader].take_meta_answers()[..] {
            [(1, MetaAnswer::Done(_))] => String::new(),
            [(1, MetaAnswer::Refused(error))] => error.clone(),
            other => panic!("{other:?}"),
        }
    };
    let other = NodeId(format!("n{}", (leader + 1) % 3 + 1));
    let link = cluster.nodes[leader].link_open(old_level);
    let old = format!("knows feature levels up to {old_level}");
    assert!(ask(&mut cluster).starts_with(&format!("ERR a proxy that is linked {old}")));
    cluster.nodes[leader].link_close(link);
    cluster.nodes[leader].peer_worker_down(&other, 0);
    assert!(ask(&mut cluster).starts_with(&format!("ERR node {other} cannot be reached")));
    cluster.nodes[leader].peer_up(other.clone(), 1, old_level);
    assert!(ask(&mut cluster).starts_with(&format!("ERR node {other} {old}")));
    assert_eq!(cluster.nodes[leader].shared().admit("it", old_level), Ok(()));
    cluster.nodes[leader].peer_up(other, 1, new_level);
    assert_eq!(ask(&mut cluster), "");
    assert!(
        cluster.nodes[leader].shared().admit("it", old_level).is_err(),
        "who does not know it takes part no more"
    );
}
