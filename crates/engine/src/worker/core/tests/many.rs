//! Tests of bundles: reads of many partitions in one request.

use super::*;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::PartitionId;
use ringfort_testing::slot_of;
use ringfort_wire::frame;
use ringfort_wire::hello::Channel;
use ringfort_wire::many::{self, ReadMany};
use ringfort_wire::map::split::with_splits;
use ringfort_wire::request::{CREDIT_REQUESTS, CommandBody, Reply, Request, RequestKind, Status};
use std::cell::Cell;

/// A link to the leader of the keys with the tag `k`.
struct Linked {
    cluster: Cluster,
    leader: usize,
    link: u64,
    partition: PartitionId,
}

fn body(command: Command, args: &[&str]) -> Vec<u8> {
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    body
}

fn request(parts: &[(PartitionId, Vec<u8>)]) -> Vec<u8> {
    let (mut bytes, mut frame) = (Vec::new(), Vec::new());
    parts.iter().for_each(|(p, body)| many::put_part(&mut bytes, *p, |out| out.extend(body)));
    ReadMany { id: 1, parts: &bytes }.encode(&mut frame);
    frame
}

impl Linked {
    fn new() -> Self {
        let map = sample_map();
        let mut cluster = Cluster::new(&map, 1_000_000);
        cluster.run(300_000, |_| false);
        let partition = map.partitions.of(slot_of(b"k"));
        let leads = |node: &Core| node.group(GroupId::of(partition)).unwrap().raft().is_leader();
        let leader = cluster.nodes.iter().position(leads).unwrap();
        let link = cluster.nodes[leader].link_open(level::NEWEST);
        let mut linked = Self { cluster, leader, link, partition };
        linked.set(&["k", "v"]);
        linked
    }

    fn set(&mut self, args: &[&str]) {
        let body = &body(Command::Set, args);
        let write = Submission::without_session(Origin::None, body);
        self.cluster.nodes[self.leader].submit_write(GroupId::of(self.partition), OpKind::Command, write);
        self.cluster.settle(self.leader, at(self.cluster.now_us));
        self.cluster.run(5_000, |_| false);
    }

    /// Sends `frames`, runs one turn with `clock`, and returns the parts' answers from the first reply. `None` is a
    /// declined part.
    fn ask_by(&mut self, frames: &[u8], clock: &dyn Clock) -> Vec<Option<String>> {
        let (node, now) = (&mut self.cluster.nodes[self.leader], at(self.cluster.now_us));
        node.link_data(self.link, frames, now).unwrap();
        assert!(node.wants_turn());
        node.turn(clock).unwrap();
        assert_eq!(node.take_touched_links(now), [self.link]);
        let output = node.link_output(self.link).0.to_vec();
        node.link_sent(self.link, output.len(), now);
        let mut rest = &output[..];
        while let Some(news) =
            frame::next(rest, Channel::Requests).unwrap().filter(|frame| frame.kind != FrameKind::Reply)
        {
            rest = &rest[news.consumed..];
        }
        let reply = Reply::decode(frame::next(rest, Channel::Requests).unwrap().unwrap().body).unwrap();
        let Reply { id: 1, status: Status::Done(answers) } = reply else { panic!("{reply:?}") };
        let applied = node.group(GroupId::of(self.partition)).unwrap().raft().applied_index();
        assert!(many::answers(answers).flatten().all(|answer| answer.applied_index == applied));
        many::answers(answers).map(|answer| Some(String::from_utf8_lossy(answer?.reply).into())).collect()
    }

    fn ask(&mut self, frames: &[u8]) -> Vec<Option<String>> {
        self.ask_by(frames, &At(at(self.cluster.now_us)))
    }

    fn exists(&self) -> Vec<u8> {
        request(&[(self.partition, body(Command::Exists, &["k"]))])
    }
}

#[test]
fn each_part_is_answered_or_declined_before_the_reads_behind_it() {
    let mut linked = Linked::new();
    linked.set(&["{k}large", &"v".repeat(Limits::USUAL.large_reply_bytes)]);
    let p = linked.partition;
    let followed = linked.cluster.nodes[linked.leader]
        .groups()
        .filter(|g| !g.raft().is_leader())
        .find_map(|g| g.id().partition())
        .unwrap();
    let mut elsewhere = body(Command::Exists, &["k"]);
    CommandBody::mark_database(&mut elsewhere, 3);
    let table = [
        (p, body(Command::MGet, &["k", "{k}none"]), Some("*2\r\n$1\r\nv\r\n$-1\r\n")),
        (p, body(Command::MGet, &["{k}large"]), None),
        (p, body(Command::Touch, &["k", "{k}large"]), Some(":2\r\n")),
        (p, elsewhere, Some(":0\r\n")),
        (p, body(Command::Keys, &["*"]), None),
        (p, Vec::new(), None),
        (followed, body(Command::Exists, &["k"]), None),
        (PartitionId(with_splits(p.0, 1)), body(Command::Exists, &["k"]), None),
        (PartitionId(1000), body(Command::Exists, &["k"]), None),
        (PartitionId(u16::MAX), body(Command::Exists, &["k"]), None),
    ];
    let mut frames = request(&table.clone().map(|(p, body, _)| (p, body)));
    let command = &body(Command::Get, &["k"]);
    Request { id: 2, partition: p, kind: RequestKind::Read, session: 0, seq: 0, acked: 0, command }
        .encode(&mut frames);
    assert_eq!(linked.ask(&frames), table.map(|(.., answer)| answer.map(String::from)));
}

#[test]
fn a_part_whose_lease_ends_before_the_check_is_declined() {
    /// A clock that advances by a second each time it is read.
    struct Stalling(Cell<u64>);
    impl Clock for Stalling {
        fn now(&self) -> Now {
            at(self.0.replace(self.0.get() + 1_000_000))
        }
    }
    let mut linked = Linked::new();
    assert!(linked.ask(&linked.exists())[0].is_some());
    assert_eq!(linked.ask_by(&linked.exists(), &Stalling(Cell::new(linked.cluster.now_us))), [None]);
}

#[test]
fn a_part_without_a_lease_has_it_renewed() {
    let mut linked = Linked::new();
    linked.cluster.run(500_000, |_| false);
    assert_eq!(linked.ask(&linked.exists()), [None]);
    linked.cluster.run(30_000, |_| false);
    assert!(linked.ask(&linked.exists())[0].is_some());
}

#[test]
fn a_link_has_only_its_room_and_its_credit() {
    let mut linked = Linked::new();
    linked.set(&["k", &"v".repeat(60_000)]);
    let answers = linked.ask(&request(&vec![(linked.partition, body(Command::MGet, &["k"])); 200]));
    assert_eq!(answers.iter().flatten().count(), Limits::USUAL.reply_room_bytes.div_ceil(60_014));
    let (frame, now) = (linked.exists(), at(linked.cluster.now_us));
    let node = &mut linked.cluster.nodes[linked.leader];
    node.link_data(linked.link, &frame.repeat(CREDIT_REQUESTS), now).unwrap();
    assert!(node.link_data(linked.link, &frame, now).is_err());
}

#[test]
fn no_request_reaches_a_group_of_another_count() {
    let mut linked = Linked::new();
    let (mut frames, command) = (linked.exists(), &body(Command::Get, &["k"]));
    for (id, kind, splits) in [(2, RequestKind::OpenSession, 1), (3, RequestKind::Read, 0)] {
        let partition = PartitionId(with_splits(linked.partition.0, splits));
        Request { id, partition, kind, session: 0, seq: 0, acked: 0, command }.encode(&mut frames);
    }
    let (node, now, map) =
        (&mut linked.cluster.nodes[linked.leader], at(linked.cluster.now_us), sample_map());
    node.link_data(linked.link, &frames, now).unwrap();
    node.commands.split_links(&mut node.cx, &mut node.hubs, &mut node.reporting, &map, now);
    let mut expected = Vec::new();
    for (id, status) in [
        (2, Status::NotHere(node.cx.shared.epoch())),
        (1, Status::Done(&[0])),
        (3, Status::NotHere(map.epoch)),
    ] {
        Reply { id, status }.encode(&mut expected);
    }
    assert!(node.link_output(linked.link).0.ends_with(&expected));
}
