//! The clients of a node's own port while the leader of their partition changes.

use super::*;
use ringfort_ring::PartitionCount;
use ringfort_session::clients::Address;
use ringfort_testing::slot_of;
use ringfort_wire::MetaChange;
use ringfort_wire::map::split::SplitStep;

const MISSED: &str =
    "-ERR a partition has changed its leader and was left out; repeat the command on all primaries";

/// Three nodes that sync every write, and their roles in the partition of the key `k`.
struct Transfer {
    cluster: Cluster,
    group: u16,
    old: usize,
    new: usize,
    third: usize,
}

/// A node's number, and a client's id there.
type Client = (usize, u64);

impl Transfer {
    fn new() -> Self {
        let mut map =
            ClusterMap { fsync: true, partitions: PartitionCount::new(16).unwrap(), ..sample_map() };
        map.groups.truncate(16);
        let group = GroupId::of(map.partitions.of(slot_of(b"k")));
        let mut cluster = Cluster::new(&map, 1_000_000);
        cluster.run(200_000, |_| false);
        let old =
            cluster.nodes.iter().position(|node| node.group(group).unwrap().raft().is_leader()).unwrap();
        Self { cluster, group: group.0, old, new: (old + 1) % 3, third: (old + 2) % 3 }
    }

    fn replica(&mut self, n: usize) -> &mut Group {
        self.cluster.nodes[n].cx.groups.get_mut(self.group).unwrap()
    }

    fn start(&mut self) {
        let transferee = self.replica(self.new).raft().replica();
        assert!(self.replica(self.old).transfer(Some(transferee)));
        self.cluster.nodes[self.old].cx.run_queue.push(self.group);
        self.cluster.settle(self.old, at(self.cluster.now_us));
    }

    /// Runs all nodes but those that are `off`, with the turns that a shell would give them.
    fn run(&mut self, ms: u64, off: &[usize]) {
        for _ in 0..ms / 10 {
            let now = at(self.cluster.now_us);
            for n in (0..3).filter(|n| !off.contains(n)) {
                self.cluster.nodes[n].take_touched_clients(now);
                self.cluster.nodes[n].turn(&At(now)).unwrap();
            }
            self.cluster.run(10_000, |n| off.contains(&n));
        }
    }

    fn end_stall(&mut self) {
        let (n, jobs) = self.cluster.stalled.take().unwrap();
        jobs.into_iter().for_each(|job| self.cluster.nodes[n].job_done(job.run()).unwrap());
        self.run(100, &[]);
    }

    fn send(&mut self, n: usize, lines: &str) -> Client {
        let node = &mut self.cluster.nodes[n];
        let client = node.client_open(node.cx.shared.clients.accept(100).unwrap(), &Address::default());
        node.client_data(client, format!("{lines}\n").as_bytes(), at(self.cluster.now_us));
        (n, client)
    }

    fn output(&mut self, (n, client): Client) -> String {
        let (bytes, _) = self.cluster.nodes[n].client_output(client).unwrap();
        String::from_utf8_lossy(bytes).trim_end().replace("\r\n", " ")
    }

    fn call(&mut self, n: usize, lines: &str, off: &[usize]) -> String {
        let client = self.send(n, lines);
        self.run(10, off);
        self.output(client)
    }

    /// Starts the transfer while the old leader has an INCR that only the transferee has stored.
    fn start_with_uncommitted_write(&mut self) -> Client {
        self.cluster.stalled = Some((self.old, Vec::new()));
        let writer = self.send(self.old, "INCR k");
        self.run(10, &[self.third]);
        self.start();
        self.run(10, &[self.third]);
        assert!(!self.replica(self.old).raft().is_leader());
        writer
    }
}

#[test]
fn commands_wait_in_order_for_the_election_of_the_transferee() {
    let mut t = Transfer::new();
    t.cluster.stalled = Some((t.new, Vec::new()));
    t.start();
    // This read is in the turn's batch already when the campaign starts.
    let early = t.send(t.new, "MULTI\nEXISTS {k}other\nEXEC");
    t.cluster.nodes[t.new].run_fast_path(at(t.cluster.now_us));
    let [old, new] = t.cluster.nodes.get_disjoint_mut([t.old, t.new]).unwrap();
    deliver(old, new);
    let writer = t.send(t.new, "INCR k\nINCR k\nFLUSHALL\nGET k");
    let counter = t.send(t.old, "DEL k\nDBSIZE");
    t.run(150, &[]);
    assert_eq!(t.output(writer), "");
    t.end_stall();
    assert_eq!([t.output(early), t.output(writer)], ["+OK +QUEUED *1 :0", ":1 :2 +OK $-1"]);
    let redirection = t.call(t.old, "GET k", &[]);
    assert_eq!(t.output(counter), format!("{redirection} {MISSED}"));
}

#[test]
fn a_voter_redirects_once_it_knows_the_next_leader() {
    let mut t = Transfer::new();
    t.cluster.stalled = Some((t.third, Vec::new()));
    t.start();
    let [old, new] = t.cluster.nodes.get_disjoint_mut([t.old, t.new]).unwrap();
    deliver(old, new);
    t.run(10, &[t.old]);
    let client = t.send(t.third, "GET k");
    t.run(150, &[t.old]);
    t.end_stall();
    assert_eq!(t.output(client), t.call(t.old, "GET k", &[]));
    assert!(t.output(client).starts_with("-MOVED"));
}

#[test]
fn a_leader_that_has_handed_over_answers_the_writes_in_its_log() {
    let mut t = Transfer::new();
    let writer = t.start_with_uncommitted_write();
    t.end_stall();
    assert_eq!(t.output(writer), ":1");
}

#[test]
fn no_command_waits_long_for_a_leader_that_does_not_come() {
    let mut t = Transfer::new();
    let writer = t.start_with_uncommitted_write();
    let (waiter, off) = (t.send(t.new, "INCR k"), [t.third]);
    t.run(2600, &off);
    assert!(t.output(writer).starts_with("-ERR outcome unknown"), "{}", t.output(writer));
    for reply in [t.output(waiter), t.call(t.new, "GET k", &off)] {
        assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    }
}

#[test]
fn no_command_on_all_keys_leaves_out_the_children_that_another_node_leads() {
    let mut t = Transfer::new();
    assert_eq!(t.call(t.old, "INCR k", &[]), ":1");
    t.start();
    t.run(20, &[]);
    let cursor = ringfort_resp::Cursor::slot_start((t.group - 1) * 1024).number();
    let scan = format!("SCAN {}", ringfort_resp::scan::CursorFormat::SHORT.encode(cursor));
    // The reads of the node that leads in place of the preferred one are under way at the seal.
    let step = SplitStep::Announce { number: 1, partitions: PartitionCount::new(32).unwrap() };
    let announcement = MetaChange::Split(step).to_json();
    t.cluster.nodes.iter_mut().for_each(|node| node.meta_write(1, &announcement));
    while !t.replica(t.new).is_sealed() {
        t.cluster.run(1_000, |_| false);
        t.cluster.nodes.iter_mut().for_each(|node| node.turn(&At(at(t.cluster.now_us))).unwrap());
        assert!(t.cluster.now_us < 3_000_000, "the partition is sealed");
    }
    let send_unpaused = |t: &mut Transfer, line: &str| {
        t.cluster.nodes[t.new].cx.clients.pause_for_split(false);
        let client = t.send(t.new, line);
        t.cluster.nodes[t.new].run_fast_path(at(t.cluster.now_us));
        client
    };
    let [scanner, counter, flusher] = [&scan, "DBSIZE", "FLUSHALL"].map(|line| send_unpaused(&mut t, line));
    t.run(50, &[]);
    let late_scanner = send_unpaused(&mut t, "SCAN 0");
    t.cluster.nodes.iter().for_each(|node| node.cx.shared.set_kept(node.cx.shared.epoch()));
    t.run(100, &[]);
    for reply in [t.output(counter), t.output(scanner)] {
        assert_eq!(reply, MISSED);
    }
    let reply = t.output(late_scanner);
    assert!(reply.starts_with("*2 ") && reply.ends_with(" *0"), "{reply}");
    // The key is left, so OK would be false. So might be the OK of the one port that a redirection names.
    assert_eq!(t.output(flusher), MISSED);
}
