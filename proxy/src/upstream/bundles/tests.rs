//! Tests bundles on a proxy with one link, whose replies the test supplies. The keys `b`, `c` and `a` are in three
//! different partitions, in ascending order.

use super::*;
use crate::limits::Limits;
use crate::{ClientId, Proxy, testing};
use ringfort_session::clients::{Address, Clients};
use ringfort_wire::hello::Channel;
use ringfort_wire::many::Answered;
use ringfort_wire::request::CommandBody;
use ringfort_wire::{FrameKind, Request, frame};

const LINK: LinkId = LinkId { node: 0, worker: 0 };
const DEADLINE_US: u64 = 5_000_000;

struct Rig {
    proxy: Proxy,
    client: ClientId,
    now_us: u64,
    /// The ids of all requests so far.
    ids: Vec<u64>,
}

fn text(body: &[u8]) -> String {
    let Ok(body) = CommandBody::decode(body) else { return "open".to_owned() };
    let name = Command::from_u16(body.command).unwrap().spec().name;
    let mut text = format!("{name} {}", body.args().unwrap().join(&b' ').escape_ascii());
    if body.is_no_touch {
        text += &format!(" untouched in {}", body.database());
    }
    text
}

impl Rig {
    fn new() -> Self {
        let clients = Clients::new(1, Default::default());
        let mut proxy = Proxy::new(1, DEADLINE_US, clients.worker(0));
        assert!(proxy.update_map(testing::map(1, 16)));
        assert!(proxy.link_up(LINK, 1, 0));
        let client = proxy.client_open(clients.accept(1).unwrap(), &Address::default());
        Self { proxy, client, now_us: 0, ids: Vec::new() }
    }

    /// Runs a turn in which the client sends `input`, and returns the requests. A bundle is shown in brackets.
    fn turn(&mut self, input: &str) -> Vec<String> {
        self.proxy.client_data(self.client, input.as_bytes());
        self.proxy.turn(self.now_us);
        self.proxy.check_invariants();
        let (mut bytes, mut requests) = (Vec::new(), Vec::new());
        self.proxy.take_link_output(LINK, &mut bytes);
        let mut rest = &bytes[..];
        while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
            rest = &rest[frame.consumed..];
            if frame.kind == FrameKind::ReadMany {
                let request = ReadMany::decode(frame.body).unwrap();
                let parts: Vec<_> = many::parts(request.parts).map(|(_, body)| text(body)).collect();
                self.ids.push(request.id);
                requests.push(format!("[{}]", parts.join(", ")));
            } else {
                let request = Request::decode(frame.body).unwrap();
                self.ids.push(request.id);
                requests.push(text(request.command));
            }
        }
        requests
    }

    fn reply(&mut self, request: usize, status: Status<'_>) {
        self.proxy.link_reply(LINK, &Reply { id: self.ids[request], status }, self.now_us);
    }

    /// Answers a bundle. An empty reply declines its part.
    fn answer(&mut self, request: usize, replies: &[&str]) {
        let mut bytes = Vec::new();
        for reply in replies.iter().map(|reply| reply.as_bytes()) {
            many::put_answer(&mut bytes, (!reply.is_empty()).then_some(Answered { applied_index: 1, reply }));
        }
        self.reply(request, Status::Done(&bytes));
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(self.proxy.client_output(self.client)).into()
    }
}

#[test]
fn the_keys_of_one_worker_are_one_request() {
    let mut rig = Rig::new();
    assert_eq!(rig.turn("MGET a b {a}2 c\n"), ["[mget b, mget c, mget a {a}2]"]);
    rig.answer(0, &["*1\r\n+b\r\n", "", "*2\r\n+a\r\n$-1\r\n"]);
    assert_eq!(rig.turn(""), ["mget c"]);
    rig.reply(1, Status::Done(b"*1\r\n+c\r\n"));
    assert_eq!(rig.output(), "*4\r\n+a\r\n+b\r\n$-1\r\n+c\r\n");
    assert_eq!(rig.proxy.unanswered(), 0);
    let requests = rig.turn("SELECT 3\nCLIENT NO-TOUCH ON\nMGET a b\n");
    assert_eq!(requests, ["[mget b untouched in 3, mget a untouched in 3]"]);
}

#[test]
fn a_part_stays_behind_the_write_that_it_must_see() {
    let mut rig = Rig::new();
    assert_eq!(rig.turn("SET a 1\nMGET a b c\n"), ["[mget b, mget c]", "open"]);
    rig.reply(1, Status::Opened(7));
    assert_eq!(rig.turn(""), ["set a 1", "mget a"]);
}

#[test]
fn no_read_overtakes_a_part_that_is_asked_again() {
    let mut rig = Rig::new();
    let requests = rig.turn("EXISTS a b\nTOUCH a b\nSTRLEN a\n");
    assert_eq!(requests, ["[exists b, exists a]", "[touch b, touch a]", "strlen a"]);
    rig.answer(0, &[":0\r\n", ""]);
    assert_eq!(rig.turn("TTL a\n"), [""; 0]);
    rig.answer(1, &[":0\r\n", ":0\r\n"]);
    rig.reply(2, Status::Done(b":0\r\n"));
    assert_eq!(rig.turn(""), ["exists a", "touch a", "strlen a", "ttl a"]);
    (3..7).for_each(|request| rig.reply(request, Status::Done(b":1\r\n")));
    assert_eq!(rig.output(), ":1\r\n".repeat(4));
    assert_eq!(rig.turn("EXISTS a b\n"), ["[exists b, exists a]"]);
}

#[test]
fn no_part_overtakes_a_read_of_its_client_in_the_lane() {
    let mut rig = Rig::new();
    assert_eq!(rig.turn("GET a\nEXISTS a b\n"), ["get a", "[exists b]", "exists a"]);
}

#[test]
fn the_lanes_take_over_whatever_goes_wrong_and_keep_the_deadline() {
    let faults: [fn(&mut Rig); 4] = [
        |rig| rig.reply(0, Status::Busy),
        |rig| rig.reply(0, Status::Done(b"\x01cut")),
        |rig| rig.now_us = SILENCE_US,
        |rig| {
            rig.proxy.link_down(LINK, 0);
            rig.proxy.link_up(LINK, 1, 0);
        },
    ];
    for fault in faults {
        let mut rig = Rig::new();
        assert_eq!(rig.turn("EXISTS a b\n").len(), 1);
        fault(&mut rig);
        assert_eq!(rig.turn(""), ["exists b", "exists a"]);
        rig.answer(0, &[":1\r\n", ":1\r\n"]);
        rig.now_us = DEADLINE_US;
        rig.turn("");
        assert!(rig.output().starts_with("-CLUSTERDOWN"), "{}", rig.output());
        assert_eq!(rig.proxy.unanswered(), 0);
    }
}

#[test]
fn bundles_leave_most_credit_to_the_lanes() {
    let mut rig = Rig::new();
    rig.proxy.set_limits(Limits { credit_requests: 4, ..Limits::default() });
    assert_eq!(rig.turn("EXISTS a b\nTOUCH a b\n"), ["[exists b, exists a]", "touch b", "touch a"]);
}
