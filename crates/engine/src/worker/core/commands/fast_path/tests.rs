use super::*;
use crate::clock::Clock;
use crate::worker::Core;
use crate::worker::core::tests::start;
use ringfort_resp::{level, write_command};
use ringfort_samples::sample_map;
use ringfort_session::clients::Address;
use ringfort_testing::{MemDisk, slot_of};
use ringfort_wire::hello::Channel;
use ringfort_wire::{ClusterMap, frame};

/// A clock that always shows the given time, in µs.
struct At(u64);

impl Clock for At {
    fn now(&self) -> Now {
        Now { boot_us: self.0, wall_ms: self.0 / 1000 }
    }
}

/// Three nodes. The first has a client, and leads the key `k` under a lease.
struct Trio {
    nodes: [Core; 3],
    client: u64,
    clock: At,
}

impl Trio {
    fn new() -> Self {
        let map = ClusterMap { feature_level: level::NEWEST, ..sample_map() };
        let mut nodes = [1, 2, 3].map(|n| start(n, &map, &MemDisk::new(), false));
        let group = GroupId::of(map.partitions.of(slot_of(b"k")));
        nodes.sort_by_key(|node| !node.group(group).unwrap().is_preferred());
        let client =
            nodes[0].client_open(nodes[0].cx.shared.clients.accept(10).unwrap(), &Address::default());
        let mut trio = Self { nodes, client, clock: At(1_000_000) };
        for _ in 0..10 {
            trio.nodes.iter_mut().for_each(|node| node.tick(1, trio.clock.now()).unwrap());
            trio.settle();
        }
        assert_eq!(trio.ask("SET k old"), "+OK\r\n");
        trio
    }

    fn settle(&mut self) {
        for from in (0..3).cycle().take(60) {
            let (node, mut sent) = (&mut self.nodes[from], Vec::new());
            node.turn(&self.clock).unwrap();
            node.take_touched_clients(self.clock.now());
            node.take_jobs().into_iter().for_each(|job| node.job_done(job.run()).unwrap());
            node.send_raft_output(|to, _, bytes| sent.push((to.clone(), bytes.to_vec())));
            for (to, bytes) in sent {
                let (node, mut rest) =
                    (self.nodes.iter_mut().find(|n| n.cx.options.node == to).unwrap(), &bytes[..]);
                while let Some(frame) = frame::next(rest, Channel::Raft).unwrap() {
                    node.handle_peer_frame(frame.kind, frame.body, self.clock.now()).unwrap();
                    rest = &rest[frame.consumed..];
                }
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) {
        self.nodes[0].client_data(self.client, bytes, self.clock.now());
    }

    fn output(&mut self) -> String {
        let output = self.nodes[0].client_output(self.client).unwrap().0.to_vec();
        self.nodes[0].client_sent(self.client, output.len(), self.clock.now());
        String::from_utf8(output).unwrap()
    }

    fn ask(&mut self, commands: &str) -> String {
        self.send(&encoded(commands));
        self.settle();
        self.output()
    }
}

/// Encodes `;`-separated commands as client libraries send them.
fn encoded(commands: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    commands
        .split(';')
        .for_each(|command| write_command(&command.split(' ').collect::<Vec<_>>(), &mut bytes));
    bytes
}

#[test]
fn reads_on_the_fast_path_are_answered_in_place() {
    let mut trio = Trio::new();
    trio.send(&encoded("GET k;gEt {k}none;STRLEN k;HGET k f"));
    trio.nodes[0].run_fast_path(trio.clock.now());
    assert!(trio.output().starts_with("$3\r\nold\r\n$-1\r\n:3\r\n-WRONGTYPE "));
}

#[test]
fn a_read_on_the_fast_path_is_of_the_selected_database() {
    let mut trio = Trio::new();
    assert_eq!(trio.ask("RINGFORT SELECT 9 0"), "+OK\r\n");
    assert_eq!(trio.ask("GET k;EXISTS k"), "$-1\r\n:0\r\n");
    assert_eq!(trio.ask("SET k ninth"), "+OK\r\n");
    assert_eq!(trio.ask("GET k;STRLEN k"), "$5\r\nninth\r\n:5\r\n");
    assert_eq!(trio.ask("SELECT 0"), "+OK\r\n");
    assert_eq!(trio.ask("GET k"), "$3\r\nold\r\n");
}

#[test]
fn the_lease_is_checked_against_a_time_after_the_read_arrived() {
    let mut trio = Trio::new();
    // Simulate a thread that was suspended between reading the clock and reading the socket.
    trio.send(&encoded("GET k"));
    trio.clock.0 += 1_000_000;
    trio.nodes[0].turn(&trio.clock).unwrap();
    assert_eq!(trio.output(), "", "another one may lead by now");
    trio.settle();
    assert_eq!(trio.output(), "$3\r\nold\r\n");
}

#[test]
fn a_pipeline_keeps_its_order_wherever_it_is_cut() {
    let mut trio = Trio::new();
    let bytes = encoded("GET k;SET k 1;GET k;INCR k;PING;GET k;SET k old");
    for cut in 0..bytes.len() {
        trio.send(&bytes[..cut]);
        trio.nodes[0].turn(&trio.clock).unwrap();
        trio.send(&bytes[cut..]);
        trio.settle();
        assert_eq!(
            trio.output(),
            "$3\r\nold\r\n+OK\r\n$1\r\n1\r\n:2\r\n+PONG\r\n$1\r\n2\r\n+OK\r\n",
            "{cut}"
        );
    }
}

#[test]
fn an_expired_key_is_deleted_by_the_log_before_it_is_gone() {
    let mut trio = Trio::new();
    trio.ask("PEXPIRE k 5");
    trio.clock.0 += 10_000;
    assert_eq!(trio.ask("GET k"), "$-1\r\n");
    assert_eq!(trio.ask("DBSIZE"), ":0\r\n");
}

#[test]
fn what_a_client_sent_before_it_left_is_done() {
    let mut trio = Trio::new();
    trio.send(&encoded("SET k new"));
    let node = &mut trio.nodes[0];
    node.client_close(trio.client);
    trio.client = node.client_open(node.cx.shared.clients.accept(10).unwrap(), &Address::default());
    trio.settle();
    assert_eq!(trio.ask("GET k"), "$3\r\nnew\r\n");
}

#[test]
fn no_read_is_answered_ahead_of_one_that_is_executed_again() {
    let mut trio = Trio::new();
    trio.send(&encoded("MGET k k;GET k"));
    let (node, now) = (&mut trio.nodes[0], trio.clock.now());
    node.run_fast_path(now);
    node.commands.execute_reads(&mut node.cx, now);
    trio.clock.0 += 1_000_000;
    node.commands.finish_reads(&mut node.cx, &mut node.rounds, trio.clock.now());
    let other = node.client_open(node.cx.shared.clients.accept(10).unwrap(), &Address::default());
    node.client_data(other, &encoded("SET k new"), trio.clock.now());
    trio.settle();
    assert_eq!(trio.output(), format!("*2\r\n{}", "$3\r\nnew\r\n".repeat(3)));
}

#[test]
fn commands_that_wait_in_the_session_are_executed_after_the_client_has_left() {
    let mut trio = Trio::new();
    trio.ask("CLIENT ORDER CONNECTION");
    trio.send(&encoded("SET k 1;GET k;INCR k;GET k;INCR k"));
    let (node, departed) = (&mut trio.nodes[0], trio.client);
    node.client_close(departed);
    trio.client = node.client_open(node.cx.shared.clients.accept(10).unwrap(), &Address::default());
    trio.settle();
    assert_eq!(trio.ask("GET k"), "$1\r\n3\r\n");
    assert!(trio.nodes[0].client_output(departed).is_none());
}

#[test]
fn reads_and_writes_of_different_keys_in_one_slot_are_in_flight_together() {
    let mut trio = Trio::new();
    let pipeline = ["SET {k}b x;GET k"; 10].join(";");
    let replies = "+OK\r\n$3\r\nold\r\n".repeat(10);
    assert_eq!(trio.ask(&pipeline), replies);
    trio.send(&encoded(&format!("{pipeline};SET k new;GET k")));
    trio.nodes[0].run_fast_path(trio.clock.now());
    let unanswered = trio.nodes[0].cx.ports.clients.get(trio.client).unwrap().session.unanswered();
    assert_eq!(unanswered, 20, "only the write of the key that is read waits");
    trio.settle();
    assert_eq!(trio.output(), format!("{replies}+OK\r\n$3\r\nnew\r\n"));
}
