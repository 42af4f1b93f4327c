//! Tests of the order of a connection's reads, and of the limits that all partitions of a worker share.

mod locks;
mod overload;
mod read_order;
mod slow_links;

use super::*;
use ringfort_ordered::OrderedMap;
use ringfort_resp::lock::REFUSED_IN_CACHE;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::PartitionId;
use ringfort_session::TOO_MANY_LARGE;
use ringfort_session::clients::Address;
use ringfort_testing::slot_of;
use ringfort_wire::frame;
use ringfort_wire::hello::Channel;
use ringfort_wire::request::{CONNECTION_SHIFT, CommandBody, Reply, ReplyPart, Request, RequestKind, Status};
use ringfort_wire::working::Working;
use std::sync::atomic::Ordering;

/// Larger than one part of a reply, and than the room in a client's output.
const LARGE_BYTES: usize = 2 << 20;

/// A proxy's link to the leader of the keys with the tag `k`.
struct Leader {
    cluster: Cluster,
    n: usize,
    link: u64,
    /// The complete replies received on the link, by request id. A large reply is recorded as "large".
    replies: Vec<(u64, String)>,
    received_bytes: usize,
    reports: Vec<Working>,
}

fn partition_of(key: &str) -> PartitionId {
    sample_map().partitions.of(slot_of(key.as_bytes()))
}

fn encode(command: Command, args: &[&str]) -> Vec<u8> {
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    body
}

fn id(connection: u64, number: u64) -> u64 {
    connection << CONNECTION_SHIFT | number
}

impl Leader {
    fn new(map: &ClusterMap) -> Self {
        let mut cluster = Cluster::new(map, 1_000_000);
        cluster.run(500_000, |_| false);
        let leads = |node: &Core| node.group(GroupId::of(partition_of("k"))).unwrap().raft().is_leader();
        let n = cluster.nodes.iter().position(leads).unwrap();
        let link = cluster.nodes[n].link_open(level::NEWEST);
        Self { cluster, n, link, replies: Vec::new(), received_bytes: 0, reports: Vec::new() }
    }

    fn node(&mut self) -> &mut Core {
        &mut self.cluster.nodes[self.n]
    }

    fn now(&self) -> Now {
        at(self.cluster.now_us)
    }

    /// One key in each partition that the node leads.
    fn led_keys(&mut self) -> Vec<String> {
        let by_partition: OrderedMap<_, _> =
            (0..1000).map(|n| (partition_of(&n.to_string()), n.to_string())).collect();
        let node = self.node();
        let is_led = |p: &PartitionId| node.group(GroupId::of(*p)).unwrap().raft().is_leader();
        by_partition.into_iter().filter(|(p, _)| is_led(p)).map(|(_, key)| key).collect()
    }

    /// Sends the node a request without running a turn.
    fn send(&mut self, request: &Request<'_>) {
        let (mut frame, link, now) = (Vec::new(), self.link, self.now());
        request.encode(&mut frame);
        self.node().link_data(link, &frame, now).unwrap();
    }

    fn submit(&mut self, id: u64, key: &str, kind: RequestKind, command: &[u8]) {
        self.send(&Request { id, partition: partition_of(key), kind, session: 0, seq: 0, acked: 0, command });
    }

    fn read(&mut self, id: u64, command: Command, args: &[&str]) {
        self.submit(id, args[0], RequestKind::Read, &encode(command, args));
    }

    fn run(&mut self, us: u64) {
        self.cluster.settle(self.n, self.now());
        self.cluster.run(us, |_| false);
    }

    fn set(&mut self, args: &[&str]) {
        self.submit(0, args[0], RequestKind::Write, &encode(Command::Set, args));
        self.run(5_000);
    }

    fn open_session(&mut self, key: &str) -> u64 {
        self.submit(1, key, RequestKind::OpenSession, &[]);
        self.run(5_000);
        self.take_replies().pop().unwrap().1.parse().unwrap()
    }

    /// Reads the link until the node has nothing more to send.
    fn drain(&mut self) {
        loop {
            let (link, now) = (self.link, self.now());
            self.cluster.settle(self.n, now);
            self.node().take_touched_links(now);
            self.node().link_let_bulk(link);
            let output = self.node().link_output(link).0.to_vec();
            self.node().link_sent(link, output.len(), now);
            if output.is_empty() && !self.node().wants_turn() {
                return;
            }
            let mut rest = &output[..];
            while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
                self.take_frame(frame.kind, frame.body);
                rest = &rest[frame.consumed..];
            }
        }
    }

    fn take_frame(&mut self, kind: FrameKind, body: &[u8]) {
        match kind {
            FrameKind::Reply => match Reply::decode(body).unwrap() {
                Reply { id: 0, .. } => {}
                Reply { id, status: Status::Done(reply) } => {
                    self.replies.push((id, String::from_utf8_lossy(reply).into()))
                }
                Reply { id, status: Status::Opened(session) } => self.replies.push((id, session.to_string())),
                Reply { id, status: Status::Refused([b'-', b'B', ..]) } => {
                    self.replies.push((id, "busy".to_owned()))
                }
                Reply { id, status: Status::Refused(TOO_MANY_LARGE) } => {
                    self.replies.push((id, "refused".to_owned()))
                }
                Reply { id, status: Status::Refused(error) } if error == REFUSED_IN_CACHE.as_bytes() => {
                    self.replies.push((id, "no locks".to_owned()))
                }
                other => panic!("{other:?}"),
            },
            FrameKind::ReplyPart => {
                let (part, link) = (ReplyPart::decode(body).unwrap(), self.link);
                self.received_bytes += part.bytes.len();
                if self.received_bytes == part.whole_len as usize {
                    self.replies.push((part.id, "large".to_owned()));
                    self.received_bytes = 0;
                }
                self.node().cx.ports.part_taken(link);
            }
            FrameKind::Working => self.reports.push(Working::decode(body).unwrap()),
            _ => {}
        }
    }

    fn take_replies(&mut self) -> Vec<(u64, String)> {
        self.drain();
        std::mem::take(&mut self.replies)
    }
}

#[test]
fn a_small_read_stays_behind_the_large_reads_of_its_connection() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(LARGE_BYTES)]);
    leader.read(id(1, 1), Command::Get, &["k"]);
    leader.read(id(1, 2), Command::Get, &["k"]);
    leader.read(id(1, 3), Command::StrLen, &["k"]);
    leader.read(id(2, 4), Command::StrLen, &["k"]);
    leader.run(5_000);
    leader.set(&["k", "new"]);
    let expected =
        [(id(2, 4), ":2097152\r\n"), (id(1, 1), "large"), (id(1, 2), "$3\r\nnew\r\n"), (id(1, 3), ":3\r\n")];
    assert_eq!(leader.take_replies(), expected.map(|(id, reply)| (id, reply.to_owned())));
}

#[test]
fn a_read_stays_behind_one_that_waits_for_the_deletion_of_an_expired_key() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", "old"]);
    leader.set(&["{k}gone", "v", "PX", "10"]);
    leader.run(10_000);
    leader.submit(0, "k", RequestKind::Write, &encode(Command::Set, &["k", "new"]));
    leader.read(id(1, 1), Command::MGet, &["{k}gone", "k"]);
    leader.read(id(1, 2), Command::Get, &["k"]);
    leader.run(10_000);
    let replies: String = leader.take_replies().into_iter().map(|(_, reply)| reply).collect();
    assert_eq!(replies, "*2\r\n$-1\r\n$3\r\nnew\r\n$3\r\nnew\r\n");
}

#[test]
fn a_client_of_the_node_reads_no_older_value_behind_a_large_one() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(LARGE_BYTES)]);
    let place = leader.node().cx.shared.clients.accept(10).unwrap();
    let (client, now) = (leader.node().client_open(place, &Address::default()), leader.now());
    leader.node().client_data(client, b"GET k\r\nGET k\r\nSTRLEN k\r\n", now);
    leader.run(5_000);
    leader.set(&["k", "new"]);
    let mut received = Vec::new();
    for _ in 0..10 {
        let (output, now) = (leader.node().client_output(client).unwrap().0.to_vec(), leader.now());
        leader.node().client_sent(client, output.len(), now);
        received.extend(output);
        leader.run(10_000);
    }
    assert!(received.ends_with(b"v\r\n$3\r\nnew\r\n:3\r\n"), "{}", received[LARGE_BYTES..].escape_ascii());
}

#[test]
fn reads_wait_for_large_replies_as_long_as_it_takes_and_the_proxy_is_notified() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(LARGE_BYTES)]);
    let ids = [id(1, 1), id(2, 2), id(2, 3)];
    ids.iter().for_each(|&id| leader.read(id, Command::Get, &["k"]));
    leader.run(11_000_000);
    // The lease has ended meanwhile, so the next read needs a round.
    leader.drain();
    leader.run(5_000);
    assert_eq!(leader.take_replies(), ids.map(|id| (id, "large".to_owned())));
    for report in [Working::Late(ids[0]), Working::Partition(partition_of("k"))] {
        assert!(leader.reports.iter().filter(|told| **told == report).count() >= 100, "{report:?}");
    }
}

#[test]
fn a_worker_drops_the_oldest_replies_when_its_partitions_keep_too_many() {
    let mut leader = Leader::new(&sample_map());
    leader.cluster.nodes.iter_mut().for_each(|node| node.rounds.limit_kept_replies(250_000));
    let keys = leader.led_keys();
    for key in &keys {
        leader.set(&[key, &"v".repeat(100_000)]);
        leader.submit(1, key, RequestKind::OpenSession, &[]);
        leader.run(5_000);
        let session = leader.take_replies().pop().unwrap().1.parse().unwrap();
        let (partition, command) = (partition_of(key), &encode(Command::GetEx, &[key]));
        leader.send(&Request {
            id: 2,
            partition,
            kind: RequestKind::Write,
            session,
            seq: 1,
            acked: 0,
            command,
        });
        leader.run(200_000);
        assert_eq!(leader.take_replies(), [(2, "large".to_owned())]);
    }
    for node in &leader.cluster.nodes {
        let holds =
            |key: &&String| node.group(GroupId::of(partition_of(key))).unwrap().held_reply_bytes() != 0;
        assert!(keys.len() > 2 && keys.iter().filter(holds).eq(&keys[keys.len() - 2..]));
    }
}

/// A map without `maxmemory`, under which the first scripts of all partitions start at once.
fn map_without_limit() -> ClusterMap {
    let mut map = sample_map();
    map.settings.insert(settings::MAXMEMORY.to_owned(), "0".to_owned());
    map
}

/// A leader whose link is congested from 250,000 bytes on, after one write with a reply of 100,000 bytes was sent to each of
/// its partitions and nothing was read. Also returns the keys of these writes.
fn congested_leader(command: Command, args: impl Fn(&str) -> Vec<&str>) -> (Leader, Vec<String>) {
    let mut leader = Leader::new(&map_without_limit());
    let keys = leader.led_keys();
    keys.iter().for_each(|key| leader.set(&[key, &"v".repeat(100_000)]));
    leader.drain();
    leader.node().cx.ports.limits.reply_room_bytes = 250_000 / 32;
    for (id, key) in (1..).zip(&keys) {
        leader.submit(id, key, RequestKind::Write, &encode(command, &args(key)));
    }
    leader.run(500_000);
    (leader, keys)
}

fn paused_groups(leader: &mut Leader) -> usize {
    let node = &*leader.node();
    node.groups().filter(|group| group.waits_for_link(&node.cx.ports)).count()
}

#[test]
fn writes_that_return_data_wait_until_their_link_has_room() {
    const SLICED: &str = "for i = 1, 1e5 do end return redis.call('GETDEL', KEYS[1])";
    let cases = [
        (congested_leader(Command::GetDel, |key| vec![key]), 3),
        (congested_leader(Command::Set, |key| vec![key, "new", "get"]), 3),
        // All scripts have started before the first one replies, so they run until the link is full.
        (congested_leader(Command::Eval, |key| vec![SLICED, "1", key]), 4),
    ];
    for ((mut leader, keys), executed) in cases {
        assert!(keys.len() > executed);
        assert_eq!(paused_groups(&mut leader), keys.len() - executed);
        assert!(!leader.node().wants_turn(), "a worker that waits for a link sleeps");
        let replies = leader.take_replies();
        assert_eq!(replies.iter().filter(|(_, reply)| reply == "large").count(), keys.len());
    }
}

#[test]
fn a_congested_link_pauses_only_its_own_writes_that_return_data() {
    let (mut leader, keys) = congested_leader(Command::GetDel, |key| vec![key]);
    let node = &*leader.node();
    let is_running = |key: &&String| !node.group(GroupId::of(partition_of(key))).unwrap().is_busy();
    let key = keys.iter().find(is_running).unwrap();
    // One entry holds a script of another link, and behind it a plain SET of the congested one.
    let (congested, other) = (leader.link, leader.node().link_open(level::NEWEST));
    leader.link = other;
    let script = encode(Command::Eval, &["for i = 1, 1e5 do end return 7", "1", key]);
    leader.submit(1, key, RequestKind::Write, &script);
    leader.link = congested;
    leader.set(&[key, "new"]);
    leader.link = other;
    leader.read(id(1, 2), Command::Get, &[key]);
    leader.run(5_000);
    assert_eq!(leader.take_replies(), [(1, ":7\r\n".to_owned()), (id(1, 2), "$3\r\nnew\r\n".to_owned())]);
    assert_ne!(paused_groups(&mut leader), 0);
}

/// Gives each partition of a leader a value of 100,000 bytes, and a session whose first `warm_up` writes have small replies.
/// Then sends each session the `write` of its key and an INCR, reads nothing for a while, and checks that nobody else waits.
fn assert_slow_link_pauses_nothing(warm_up: u64, write: impl Fn(&str) -> Vec<u8>) {
    let mut leader = Leader::new(&map_without_limit());
    let mut sessions = Vec::new();
    for key in leader.led_keys() {
        leader.set(&[&key, &"v".repeat(100_000)]);
        leader.set(&[&format!("{{{key}}}small"), &"v".repeat(500)]);
        leader.submit(1, &key, RequestKind::OpenSession, &[]);
        leader.run(5_000);
        sessions.push((key, leader.take_replies().pop().unwrap().1.parse::<u64>().unwrap()));
    }
    let send_all = |leader: &mut Leader, seq: u64, write: &dyn Fn(&str) -> Vec<u8>| {
        for (id, (key, session)) in (100 * seq..).zip(&sessions) {
            let (partition, command) = (partition_of(key), &write(key));
            leader.send(&Request {
                id,
                partition,
                kind: RequestKind::Write,
                session: *session,
                seq,
                acked: 0,
                command,
            });
        }
        leader.run(100_000);
    };
    for seq in 1..=warm_up {
        send_all(&mut leader, seq, &|key| encode(Command::GetDel, &[&format!("{{{key}}}absent")]));
        leader.take_replies();
    }
    // The link is congested from 250,000 bytes on.
    leader.node().cx.ports.limits.reply_room_bytes = 250_000 / 32;
    send_all(&mut leader, warm_up + 1, &write);
    send_all(&mut leader, warm_up + 2, &|key| encode(Command::Incr, &[&format!("{{{key}}}count")]));
    let mut replies = Vec::new();
    for _ in &sessions {
        assert_eq!(paused_groups(&mut leader), 0, "{}", write("k").escape_ascii());
        replies.extend(leader.take_replies());
        leader.run(100_000);
    }
    for expected in ["large", ":1\r\n"] {
        assert_eq!(replies.iter().filter(|(_, reply)| reply == expected).count(), sessions.len());
    }
    assert!(leader.reports.contains(&Working::Partition(partition_of(&sessions.last().unwrap().0))));
}

#[test]
fn the_writes_of_a_slow_link_wait_outside_the_log() {
    assert_slow_link_pauses_nothing(6, |key| encode(Command::GetDel, &[key]));
    assert_slow_link_pauses_nothing(6, |key| encode(Command::Set, &[key, "new", "get"]));
    assert_slow_link_pauses_nothing(6, |key| {
        encode(Command::Eval, &["return redis.call('GET', KEYS[1])", "1", key])
    });
    // Only the first keys of a command are looked up, and those alone are small.
    assert_slow_link_pauses_nothing(6, |key| {
        let small = format!("{{{key}}}small");
        let head = ["return redis.call('MGET', unpack(KEYS))", "200"];
        encode(Command::Eval, &[&head[..], &[&small[..]; 200]].concat())
    });
    // No key shows the size of this reply, but the link has not had many small ones yet.
    assert_slow_link_pauses_nothing(2, |key| {
        encode(Command::Eval, &["return ('v'):rep(100000)", "1", &format!("{{{key}}}absent")])
    });
}

#[test]
fn a_leader_does_not_wait_for_a_proxy_that_has_stalled() {
    let (mut leader, _) = congested_leader(Command::GetDel, |key| vec![key]);
    assert_ne!(paused_groups(&mut leader), 0);
    leader.run(2_000_000);
    assert_eq!(paused_groups(&mut leader), 0);
}

#[test]
fn scripts_in_many_partitions_share_one_bound_on_memory() {
    const SCRIPT_BYTES: usize = 16 << 20;
    let mut map = map_without_limit();
    map.settings.insert(settings::SCRIPT_BYTES.to_owned(), SCRIPT_BYTES.to_string());
    let mut leader = Leader::new(&map);
    let (keys, script) =
        (leader.led_keys(), "local t = {} while true do t[#t + 1] = ('x'):rep(1000) .. #t end");
    for key in &keys {
        leader.submit(1, key, RequestKind::Write, &encode(Command::Eval, &[script, "1", key]));
    }
    // A follower only appends the entries, so that the leader's turns can be checked one by one.
    let (n, now, mut most_bytes) = (leader.n, leader.now(), 0);
    let [node, follower] = leader.cluster.nodes.get_disjoint_mut([n, (n + 1) % 3]).unwrap();
    node.turn(&At(now)).unwrap();
    deliver(node, follower);
    follower.turn(&At(now)).unwrap();
    deliver(follower, node);
    while node.wants_turn() {
        node.turn(&At(now)).unwrap();
        let runs = node.groups().filter_map(Group::running_script);
        most_bytes = most_bytes.max(runs.map(|run| run.bytes.load(Ordering::Relaxed)).sum());
    }
    assert!(keys.len() > 3 && (SCRIPT_BYTES..2 * SCRIPT_BYTES).contains(&most_bytes), "{most_bytes}");
    let replies = leader.take_replies();
    assert_eq!(replies.iter().filter(|(_, reply)| reply.contains("exceeded its memory")).count(), keys.len());
}

#[test]
fn the_partitions_of_a_worker_share_one_budget_for_applying() {
    let mut leader = Leader::new(&sample_map());
    let keys = leader.led_keys();
    assert!(keys.len() > 2);
    keys.iter().for_each(|key| leader.set(&[key, &"v".repeat(50_000)]));
    // Each of the following writes spends the whole budget.
    leader.node().cx.options.limits.turn_steps = 1;
    for (number, key) in (1..).zip(&keys) {
        leader.submit(number, key, RequestKind::Write, &encode(Command::GetDel, &[key]));
    }
    let (n, clock) = (leader.n, At(leader.now()));
    let [node, follower] = leader.cluster.nodes.get_disjoint_mut([n, (n + 1) % 3]).unwrap();
    node.turn(&clock).unwrap();
    deliver(node, follower);
    follower.turn(&clock).unwrap();
    deliver(follower, node);
    node.turn(&clock).unwrap();
    assert_eq!(node.cx.groups.iter().filter(|group| group.has_inflight()).count(), keys.len() - 1);
    let answered: Vec<_> = leader.take_replies().into_iter().map(|(id, _)| id).collect();
    assert_eq!(answered, Vec::from_iter(1..=keys.len() as u64));
}

#[test]
fn a_lasting_overload_postpones_each_partition_only_once() {
    let mut leader = Leader::new(&sample_map());
    let keys = leader.led_keys();
    keys.iter().for_each(|key| leader.set(&[key, &"v".repeat(50_000)]));
    leader.node().cx.options.limits.turn_steps = 1;
    let mut longest = 0;
    for _ in 0..30 {
        for key in &keys {
            let copy = encode(Command::Copy, &[key, &format!("{{{key}}}copy"), "REPLACE"]);
            leader.submit(0, key, RequestKind::Write, &copy);
        }
        let (n, clock) = (leader.n, At(leader.now()));
        let [node, follower] = leader.cluster.nodes.get_disjoint_mut([n, (n + 1) % 3]).unwrap();
        node.turn(&clock).unwrap();
        deliver(node, follower);
        follower.turn(&clock).unwrap();
        deliver(follower, node);
        longest = longest.max(node.rounds.long_work().postponed_len());
    }
    assert!((1..=keys.len()).contains(&longest), "{longest} places for {} partitions", keys.len());
}
