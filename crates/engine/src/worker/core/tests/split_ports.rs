//! The clients of a node's own port during a split. The tests take the meta group's steps themselves.

use super::*;
use crate::worker::WorkerMessage;
use ringfort_ring::PartitionCount;
use ringfort_session::clients::Address;
use ringfort_testing::slot_of;
use ringfort_wire::map::MapGroup;
use ringfort_wire::map::split::SplitStep;
use std::sync::Arc;

const WORKERS: u16 = 3;
const DECIDE: SplitStep = SplitStep::Decide { number: 1 };
const CANCEL: SplitStep = SplitStep::Cancel { number: 1, reason: String::new() };

/// A cluster of one node, which splits from 16 partitions into 32. Its clients are on worker 0.
struct Node {
    workers: Vec<Core>,
    map: ClusterMap,
    now_us: u64,
    /// `Some` while the messages from worker 0 to worker 1 are delayed.
    delayed: Option<Vec<WorkerMessage>>,
}

impl Node {
    fn new() -> Self {
        let mut map =
            ClusterMap { partitions: PartitionCount::new(16).unwrap(), replicas: 1, ..sample_map() };
        map.nodes.truncate(1);
        map.groups.truncate(16);
        map.settings.insert("notify-keyspace-events".to_owned(), "E$".to_owned());
        let (id, store_id) = (map.nodes[0].id.clone(), map.nodes[0].store_id);
        // The meta group keeps its other replicas, and so never has a leader that would supersede the maps of the tests.
        for group in &mut map.groups {
            *group = MapGroup::new(
                group.peers().filter(|replica| replica.node == id).cloned().collect(),
                id.clone(),
            );
        }
        let shared = Arc::new(Shared::new(id.clone(), store_id, WORKERS, 1, 7000, 100));
        shared.set_map(&map);
        shared.set_kept(map.epoch);
        let start = |worker| {
            let options = WorkerOptions { worker, ..options_of(1, false) };
            Core::new(options, shared.clone(), &map, Arc::new(MemDisk::new())).unwrap()
        };
        let workers = (0..WORKERS).map(start).collect();
        let mut node = Self { workers, map, now_us: 1_000_000, delayed: None };
        node.run(100);
        node
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.now_us += 10_000;
            self.workers.iter_mut().for_each(|worker| _ = worker.pass_time(at(self.now_us)));
            (0..4 * self.workers.len()).for_each(|round| self.turn(round % self.workers.len()));
        }
    }

    fn turn(&mut self, from: usize) {
        let (worker, now) = (&mut self.workers[from], at(self.now_us));
        worker.turn(&At(now)).unwrap();
        worker.take_jobs().into_iter().for_each(|job| worker.job_done(job.run()).unwrap());
        worker.take_touched_clients(now);
        for (to, message) in worker.take_worker_output() {
            match &mut self.delayed {
                Some(delayed) if (from, to) == (0, 1) => delayed.push(message),
                _ => self.workers[usize::from(to)].worker_message(message, now),
            }
        }
    }

    fn end_delay(&mut self) {
        for message in self.delayed.take().unwrap_or_default() {
            self.workers[1].worker_message(message, at(self.now_us));
        }
    }

    fn step(&mut self, step: &SplitStep) {
        ringfort_cluster::meta::split::apply(&mut self.map, step).unwrap();
        assert!(self.workers[0].cx.shared.set_map(&self.map));
        self.workers[0].cx.shared.set_kept(self.map.epoch);
    }

    fn announce(&mut self) {
        self.step(&SplitStep::Announce { number: 1, partitions: PartitionCount::new(32).unwrap() });
    }

    fn await_seals(&mut self) {
        self.run(50);
        let groups = self.workers.iter().flat_map(Core::groups);
        assert_eq!(groups.filter(|group| group.is_sealed()).count(), 16);
    }

    fn open(&mut self, lines: &str) -> u64 {
        let permit = self.workers[0].cx.shared.clients.accept(100).unwrap();
        let client = self.workers[0].client_open(permit, &Address::default());
        self.send(client, lines);
        client
    }

    fn send(&mut self, client: u64, lines: &str) {
        self.workers[0].client_data(client, format!("{lines}\n").as_bytes(), at(self.now_us));
        self.run(30);
    }

    /// Takes a client's output, without RESP's length lines.
    fn read(&mut self, client: u64) -> String {
        let (output, is_over) = self.workers[0].client_output(client).unwrap();
        assert!(!is_over, "the client is disconnected");
        let text = String::from_utf8(output.to_vec()).unwrap();
        self.workers[0].client_sent(client, text.len(), at(self.now_us));
        let is_length = |line: &&str| line.starts_with(['*', '>', '$']) && !line.ends_with("-1");
        text.lines().filter(|line| !is_length(line)).collect::<Vec<_>>().join(" ")
    }

    fn call(&mut self, lines: &str) -> String {
        let client = self.open(lines);
        self.read(client)
    }
}

/// A key of a child. Children 2 and 3 have their parent on worker 1, and are on workers 2 and 0.
fn key(child: u16) -> String {
    let count = PartitionCount::new(32).unwrap();
    (0..10_000).map(|n| format!("k{n}")).find(|key| count.of(slot_of(key.as_bytes())).0 == child).unwrap()
}

/// When commands from before the announcement reach their worker.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Arrival {
    WithSeal,
    WhileSealed,
    AfterPause,
}

#[test]
fn commands_under_way_are_executed_once_and_in_order() {
    use Arrival::{AfterPause, WhileSealed, WithSeal};
    let (a, b) = (key(2), key(3));
    for (arrival, end) in [
        (WithSeal, DECIDE),
        (WithSeal, CANCEL),
        (WhileSealed, DECIDE),
        (WhileSealed, CANCEL),
        (AfterPause, DECIDE),
    ] {
        let mut node = Node::new();
        assert_eq!(node.call(&format!("SET {a} 0\nSET {b} b")), "+OK +OK");
        node.delayed = Some(Vec::new());
        let writer = node.open(&format!("INCR {a}\nMULTI\nINCR {a}\nEXEC"));
        let script = format!("EVAL \"return redis.call('STRLEN', KEYS[1])\" 1 {b}");
        let others = [&format!("GET {b}"), "DBSIZE", &script].map(|line| node.open(line));
        let scanner = node.open("SCAN 0 COUNT 100");
        node.announce();
        if arrival == WithSeal {
            node.turn(1);
            node.end_delay();
        }
        node.await_seals();
        node.send(writer, &format!("INCR {a}\nGET {a}"));
        if arrival == WhileSealed {
            node.end_delay();
        }
        assert_eq!(node.call("PING"), "+PONG");
        node.step(&end);
        node.run(if arrival == AfterPause { 2100 } else { 0 });
        node.end_delay();
        node.run(100);
        assert_eq!(node.read(writer), ":1 +OK +QUEUED :2 :3 3", "{arrival:?} {end:?}");
        assert_eq!(others.map(|client| node.read(client)), ["b", ":2", ":1"], "{arrival:?} {end:?}");
        let (mut page, mut keys) = (node.read(scanner), Vec::new());
        loop {
            let mut words = page.split(' ').map(str::to_owned);
            let cursor: u64 = words.next().unwrap().parse().unwrap();
            keys.extend(words);
            if cursor == 0 {
                break;
            }
            page = node.call(&format!("SCAN {cursor} COUNT 100"));
        }
        assert_eq!(keys, [&a[..], &b], "{arrival:?} {end:?}");
    }
}

#[test]
fn a_node_reports_its_seals_only_after_a_long_read() {
    let (mut node, set) = (Node::new(), key(0));
    let members: String = (0..6000).map(|n| format!(" m{n}")).collect();
    let reader = node.open(&format!("SADD {set}{members}\nSADD {{{set}}}2{members}"));
    for _ in 0..1000 {
        node.turn(0);
    }
    assert_eq!(node.read(reader), ":6000 :6000");
    let read = format!("SINTERCARD 6{}\n", format!(" {set} {{{set}}}2").repeat(3));
    node.workers[0].client_data(reader, read.as_bytes(), at(node.now_us));
    node.turn(0);
    node.announce();
    let mut has_read_under_seal = false;
    for round in 0..30_000 {
        node.turn(round % 3);
        let parent = node.workers[0].group(GroupId(1)).unwrap();
        has_read_under_seal |= parent.is_sealed() && parent.has_long_work();
        // This returns whether the other two workers are ready.
        if node.workers[0].cx.shared.splits.sealed.record(1, 1) {
            break;
        }
    }
    node.step(&DECIDE);
    node.run(100);
    assert_eq!((node.read(reader).as_str(), has_read_under_seal), (":6000", true));
}

#[test]
fn a_parents_flush_reaches_all_its_children_and_no_other_partition() {
    let mut node = Node::new();
    assert_eq!(node.call(&[1, 2, 3].map(|child| format!("SET {} v", key(child))).join("\n")), "+OK +OK +OK");
    node.delayed = Some(Vec::new());
    let loader = node.open("RINGFORT SELECT 0 1\nFLUSHDB");
    node.announce();
    node.await_seals();
    node.step(&DECIDE);
    node.end_delay();
    node.run(100);
    node.send(loader, "FLUSHDB");
    assert_eq!(node.read(loader), "+OK +OK -ERR the partitions have split since RINGFORT SELECT");
    assert_eq!(node.call("KEYS *"), key(1));
}

#[test]
fn a_watch_lasts_unless_its_key_changes_or_leaves_the_transactions_partition() {
    let (mut node, a, b) = (Node::new(), key(2), key(3));
    let [kept, changed, parted] = [&a, &b, &b].map(|key| node.open(&format!("WATCH {key}")));
    node.delayed = Some(Vec::new());
    node.send(parted, &format!("MULTI\nINCR {a}\nEXEC"));
    node.announce();
    node.await_seals();
    node.step(&DECIDE);
    node.end_delay();
    node.run(100);
    assert_eq!(node.call(&format!("INCR {b}")), ":1");
    node.send(kept, &format!("MULTI\nINCR {a}\nEXEC"));
    node.send(changed, &format!("MULTI\nINCR {b}\nEXEC"));
    let ends = [kept, changed, parted].map(|client| node.read(client).replace("+OK +OK +QUEUED ", ""));
    assert_eq!(ends, [":1", "*-1", "*-1"]);
}

#[test]
fn a_seal_that_stays_refuses_commands_and_publishes_nothing() {
    let mut node = Node::new();
    let subscriber = node.open("SUBSCRIBE c");
    node.announce();
    node.await_seals();
    let clients = [&format!("INCR {}", key(2)), "PUBLISH c early"].map(|line| node.open(line));
    for _ in 0..40 {
        node.now_us += 190_000;
        node.run(10);
    }
    assert_eq!(node.read(clients[0]), "-TRYAGAIN The partition is being split; the command was not executed");
    assert_eq!(node.read(subscriber), "subscribe c :1");
    node.step(&CANCEL);
    node.run(50);
    assert_eq!(node.call(&format!("INCR {}", key(2))), ":1");
}

#[test]
fn subscribers_waiters_and_caches_follow_their_children_to_other_workers() {
    let (mut node, a, b) = (Node::new(), key(2), key(3));
    let clients = [
        "SUBSCRIBE c",
        "PSUBSCRIBE c*",
        &format!("SSUBSCRIBE {a}"),
        "SUBSCRIBE __keyevent@0__:set",
        &format!("XREAD BLOCK 0 STREAMS {b} $"),
        &format!("HELLO 3\nCLIENT TRACKING ON\nGET {a}"),
    ]
    .map(|lines| node.open(lines));
    clients.iter().for_each(|client| _ = node.read(*client));
    node.announce();
    node.await_seals();
    let publisher = node.open(&format!("PUBLISH c 1\nSPUBLISH {a} 2\nSET {a} v\nXADD {b} 1-1 f v"));
    node.step(&DECIDE);
    node.run(200);
    assert_eq!(node.read(publisher), ":2 :1 +OK 1-1");
    let expected = [
        "message c 1",
        "pmessage c* c 1",
        &format!("smessage {a} 2"),
        &format!("message __keyevent@0__:set {a}"),
        &format!("{b} 1-1 f v"),
        &format!("invalidate {a}"),
    ];
    assert_eq!(clients.map(|client| node.read(client)), expected);
}
