//! Large entries and catch-up, on a second connection that the tests control.

use super::*;
use crate::laws::{steady_terms, within_window};

/// The smallest window, with messages of 1 KiB.
const WINDOW: usize = 32 << 10;
/// The most that a test's first connection carries in a turn.
const ORDINARY_BYTES_MAX: usize = 8 << 10;

/// Three nodes, of which the first has its bulk held back.
struct Bench {
    cluster: Cluster,
    /// The groups that the first node leads.
    led: Vec<GroupId>,
    /// For each node, the frames of bulk on their way to it.
    held: [Vec<Vec<u8>>; 3],
    /// Whether the held frames count as not yet sent.
    is_link_slow: bool,
}

fn frames(mut bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    std::iter::from_fn(move || {
        bytes.split_off(..frame::next(bytes, Channel::Raft).unwrap()?.consumed).map(Vec::from)
    })
}

impl Bench {
    fn new() -> Self {
        let map = sample_map();
        let start = |n| start_adjusted(n, &map, &MemDisk::new(), false, |o| o.limits.message_bytes = 1 << 10);
        let mut cluster = Cluster { nodes: (1..=3).map(start).collect(), ..Cluster::new(&map, 1_000_000) };
        cluster.run(200_000, |_| false);
        let leads = |group: &&Group| group.raft().is_leader() && group.store().is_some();
        let led = cluster.nodes[0].groups().filter(leads).map(Group::id).collect();
        Self { cluster, led, held: Default::default(), is_link_slow: false }
    }

    /// Has the first node log an entry of about `bytes` in the group that is number `led` of its own.
    fn write(&mut self, led: usize, bytes: usize) {
        let body = vec![0; bytes];
        let skip = Submission::without_session(Origin::None, &body);
        let skip = Submission { session: 1, seq: 1, ..skip };
        self.cluster.nodes[0].submit_write(self.led[led], OpKind::Skip, skip);
        self.run(1, &[]);
    }

    /// Runs for so many steps of 2 ms. Only the nodes in `open` get their bulk.
    fn run(&mut self, steps: usize, open: &[usize]) {
        let number = |node: &NodeId| usize::from(node.0.as_bytes()[1] - b'1');
        for from in (0..3).cycle().take(3 * steps) {
            self.cluster.now_us += if from == 0 { 2_000 } else { 0 };
            let (now, node, mut sent) = (at(self.cluster.now_us), &mut self.cluster.nodes[from], Vec::new());
            node.pass_time(now);
            node.turn(&At(now)).unwrap();
            node.send_ordinary_output(|to, _, bytes| {
                assert!(bytes.len() < ORDINARY_BYTES_MAX, "heartbeats wait behind {} bytes", bytes.len());
                sent.extend(frames(bytes).map(|frame| (number(to), frame)));
            });
            node.send_bulk_output(|to, _, bytes| {
                self.held[number(to)].extend(frames(&std::mem::take(bytes)));
                self.held[number(to)].iter().filter(|_| self.is_link_slow).map(Vec::len).sum()
            });
            open.iter().for_each(|&to| sent.extend(self.held[to].drain(..).map(|frame| (to, frame))));
            for (to, bytes) in sent {
                let frame = frame::next(&bytes, Channel::Raft).unwrap().unwrap();
                self.cluster.nodes[to].handle_peer_frame(frame.kind, frame.body, now).unwrap();
            }
            self.cluster.run_jobs(from);
        }
    }

    /// Leaves the third node behind by several windows, in four groups.
    fn fall_behind(&mut self) {
        for led in (0..4).cycle().take(80) {
            self.write(led, 4_000);
            self.run(1, &[1]);
        }
    }

    fn raft(&self, node: usize, led: usize) -> &crate::shard::raft::Raft {
        self.cluster.nodes[node].group(self.led[led]).unwrap().raft()
    }

    fn has_all(&self, node: usize) -> bool {
        (0..self.led.len()).all(|led| self.raft(node, led).last_index() == self.raft(0, led).last_index())
    }

    fn sizes_for(&self, node: usize) -> Vec<usize> {
        self.held[node].iter().map(Vec::len).collect()
    }
}

#[test]
fn a_large_value_on_a_slow_link_is_sent_once_and_delays_no_other_group() {
    let mut bench = Bench { is_link_slow: true, ..Bench::new() };
    let terms = bench.cluster.led_terms(&[0, 1, 2]);
    bench.write(0, 100_000);
    // While the leader has no further entry, each heartbeat response asks for an empty append.
    bench.run(150, &[]);
    bench.write(0, 10);
    bench.write(1, 10);
    bench.run(700, &[]);
    assert_eq!(bench.raft(0, 1).commit_index(), bench.raft(0, 1).last_index());
    assert!(bench.raft(0, 0).awaits_bulk(), "the proxies are told to wait");
    assert_eq!(bench.held.each_ref().map(Vec::len), [0, 1, 1]);
    bench.run(1, &[1, 2]);
    bench.run(5, &[]);
    assert!(bench.has_all(1) && bench.has_all(2), "the small entry follows on the first connection");
    steady_terms(&terms, &bench.cluster.led_terms(&[0, 1, 2])).unwrap();
}

#[test]
fn the_groups_share_one_window_which_grows_with_the_round_trip() {
    let mut bench = Bench::new();
    bench.fall_behind();
    within_window(&bench.sizes_for(2), WINDOW).unwrap();
    bench.run(1, &[1, 2]);
    bench.run(2, &[1]);
    assert!(4 * WINDOW < bench.sizes_for(2).iter().sum());
    bench.run(5, &[1, 2]);
    assert!(bench.has_all(2));
    assert!(bench.cluster.nodes[0].rounds.bulk_mut().is_empty());
}

#[test]
fn lost_bulk_frees_its_window_after_a_timeout_or_a_reconnection() {
    for (is_reported, steps) in [(true, 100), (false, 700)] {
        let mut bench = Bench::new();
        bench.fall_behind();
        bench.held[2].clear();
        if is_reported {
            bench.cluster.nodes[0].bulk_link_down(&NodeId("n3".into()), 0);
        }
        bench.run(steps, &[1, 2]);
        assert!(bench.has_all(2), "{is_reported}");
    }
}

#[test]
fn followers_that_store_nothing_do_not_keep_the_proxies_waiting() {
    let mut bench = Bench::new();
    bench.write(0, 100_000);
    bench.run(700, &[]);
    assert!(!bench.raft(0, 0).awaits_bulk());
}

#[test]
fn a_new_term_frees_the_window_once_the_old_frames_have_left() {
    let mut bench = Bench { is_link_slow: true, ..Bench::new() };
    bench.write(0, 100_000);
    bench.run(5, &[1]);
    assert!(bench.cluster.nodes[0].cx.groups.get_mut(bench.led[0].0).unwrap().transfer(None));
    bench.run(20, &[1]);
    // The new leader sends the first value too, so the second is known by its size.
    bench.write(1, 200_000);
    bench.run(5, &[1]);
    assert!(bench.sizes_for(2).iter().all(|bytes| *bytes < 200_000), "the window is still full");
    bench.run(20, &[1, 2]);
    assert!(bench.has_all(2));
    assert!(bench.cluster.nodes[0].rounds.bulk_mut().is_empty());
}
