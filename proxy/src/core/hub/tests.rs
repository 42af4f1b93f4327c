//! Tests a proxy's hub against three fake nodes, whose hub events the tests supply.

mod accepted;
mod caches;
mod order;
mod questions;
mod routing;
mod scans;
mod splits;
mod transactions;
mod waits;

use crate::{ClientId, Proxy, testing};
use ringfort_resp::level;
use ringfort_session::clients::{Address, Clients};
use ringfort_session::link::LinkId;
use ringfort_wire::hello::Channel;
use ringfort_wire::hub::{HubEvent, HubRequest};
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::{
    ClusterMap, FrameKind, Reply, Request, RequestKind, SequenceNumber, Status, carried, frame,
};
use std::sync::Arc;

/// The partition of the slot of `c`.
const P: u16 = 7;
/// The partition through which PUBLISH goes.
const LAST: u16 = 15;
/// The id of a hub's first subscription.
const FIRST: &[[u8; 8]] = &[(1u64 << 32).to_le_bytes()];
const SECOND_US: u64 = 1_000_000;

struct Bench {
    proxy: Proxy,
    clients: Arc<Clients>,
    now_us: u64,
    /// For each node, the frames that it has not read yet.
    unread: [Vec<(FrameKind, Vec<u8>)>; 3],
    /// A client subscribed to `c`. Node 0 leads [`P`] and [`LAST`] in term 1.
    subscriber: ClientId,
}

fn link(node: usize) -> LinkId {
    LinkId { node, worker: 0 }
}

fn new_term(partition: u16, term: u64, previous_term: u64, has_told: bool) -> HubEvent<'static> {
    HubEvent::LeaderTerm {
        partition,
        leader_term: LeaderTerm { incarnation: 1, term },
        previous_term,
        has_told,
    }
}

fn message(publisher: u64, number: u64, payload: &[u8]) -> HubEvent<'_> {
    HubEvent::Message { partition: LAST, publisher, number, ids: FIRST, channel: b"c", payload }
}

fn published(number: u64) -> HubEvent<'static> {
    HubEvent::Published { partition: LAST, number, subscribers: 1, hubs: &[[9; 8]] }
}

impl Bench {
    fn new() -> Self {
        let clients = Clients::new(1, Default::default());
        let mut proxy = Proxy::new(1, 2 * SECOND_US, clients.worker(0));
        proxy.update_map(ClusterMap {
            // The nodes of these tests know only exclusive holds.
            feature_level: level::SHARED_HOLDS - 1,
            settings: [].into(),
            ..testing::map(3, 16)
        });
        (0..3).for_each(|node| assert!(proxy.link_up(link(node), 1, 0)));
        let mut bench =
            Self { proxy, clients, now_us: 0, unread: Default::default(), subscriber: ClientId(0) };
        bench.subscriber = bench.open("SUBSCRIBE c");
        (0..3).for_each(|node| drop(bench.serve(node)));
        bench.send_events(0, &[P, LAST].map(|partition| new_term(partition, 1, 0, false)));
        assert_eq!(bench.received(), "subscribe c :1");
        bench
    }

    fn unordered() -> Self {
        let mut bench = Self::new();
        assert!(bench.proxy.update_map(testing::unordered(bench.proxy.map().unwrap())));
        bench
    }

    /// Announces a node as the first leader of every partition but [`P`] and [`LAST`].
    fn lead_the_rest(&mut self, node: usize) {
        let rest = (0..LAST).filter(|partition| *partition != P);
        self.send_events(node, &rest.map(|partition| new_term(partition, 1, 0, false)).collect::<Vec<_>>());
    }

    fn turn(&mut self) {
        self.proxy.turn(self.now_us);
        for (node, unread) in self.unread.iter_mut().enumerate() {
            let mut bytes = Vec::new();
            self.proxy.take_link_output(link(node), &mut bytes);
            while let Some(frame) = frame::next(&bytes, Channel::Requests).unwrap() {
                unread.push((frame.kind, frame.body.to_vec()));
                bytes.drain(..frame.consumed);
            }
        }
    }

    fn open(&mut self, lines: &str) -> ClientId {
        let client = self.proxy.client_open(self.clients.accept(100).unwrap(), &Address::default());
        self.send(client, lines);
        client
    }

    fn send(&mut self, client: ClientId, lines: &str) {
        self.proxy.client_data(client, format!("{lines}\n").as_bytes());
        self.turn();
    }

    fn send_events(&mut self, node: usize, events: &[HubEvent<'_>]) {
        for event in events {
            let mut bytes = Vec::new();
            event.encode(&mut bytes);
            self.proxy.link_hub_event(link(node), &bytes[frame::FRAME_HEADER_BYTES..], self.now_us).unwrap();
        }
        self.turn();
    }

    fn take(&mut self, node: usize, kind: FrameKind) -> Vec<Vec<u8>> {
        self.unread[node].extract_if(.., |(of, _)| *of == kind).map(|(_, body)| body).collect()
    }

    /// Reads a node's hub requests and answers each `Sync`. Returns the publications and sequence numbers among them.
    fn serve(&mut self, node: usize) -> Vec<String> {
        let mut seen = Vec::new();
        for body in self.take(node, FrameKind::HubRequest) {
            match HubRequest::decode(&body).unwrap() {
                HubRequest::Sync { serial } => self.send_events(node, &[HubEvent::Synced { serial }]),
                HubRequest::Publish { number, payload, .. } => {
                    seen.push(format!("{number} {}", payload.escape_ascii()))
                }
                HubRequest::Await { sequence_numbers, .. } => {
                    seen.extend(
                        SequenceNumber::decode_all(sequence_numbers)
                            .map(|sequence_number| format!("await {}", sequence_number.number)),
                    );
                }
                HubRequest::Delivered { sequence_numbers, .. } => {
                    seen.extend(
                        SequenceNumber::decode_all(sequence_numbers)
                            .map(|sequence_number| format!("delivered {}", sequence_number.number)),
                    );
                }
                _ => {}
            }
        }
        seen
    }

    /// Answers the writes that the lane has sent to the preferred leader.
    fn commit(&mut self, reply: &[u8]) {
        while let Some(body) = self.take(1, FrameKind::Request).pop() {
            let Request { id, kind, .. } = Request::decode(&body).unwrap();
            let status =
                if kind == RequestKind::OpenSession { Status::Opened(1) } else { Status::Done(reply) };
            self.proxy.link_reply(link(1), &Reply { id, status }, self.now_us);
            self.turn();
        }
    }

    /// Advances time, with heartbeats from the nodes in `alive`.
    fn wait(&mut self, us: u64, alive: &[usize]) {
        for _ in 0..us / 100_000 {
            self.now_us += 100_000;
            alive.iter().for_each(|node| self.send_events(*node, &[HubEvent::Beat {}]));
        }
    }

    /// Takes a client's output, without RESP's length lines. Appends `cut` if the client is disconnected.
    fn read(&mut self, client: ClientId) -> String {
        let text = String::from_utf8(self.proxy.client_output(client).to_vec()).unwrap();
        self.proxy.client_sent(client, text.len());
        let words = text.lines().filter(|line| !line.starts_with(['*', '>', '$']));
        words.chain(self.proxy.client_is_over(client).then_some("cut")).collect::<Vec<_>>().join(" ")
    }

    fn received(&mut self) -> String {
        self.read(self.subscriber)
    }
}

#[test]
fn a_subscription_is_confirmed_when_the_leader_has_it() {
    let mut bench = Bench::new();
    let second = bench.open("SUBSCRIBE c\nPING");
    bench.serve(1);
    bench.send_events(0, &[message(5, 1, b"early")]);
    assert_eq!(bench.read(second), "");
    bench.serve(0);
    assert_eq!(bench.read(second), "subscribe c :1 pong ");
    let third = bench.open("SSUBSCRIBE leaderless\nPING");
    bench.wait(2 * SECOND_US, &[0]);
    assert_eq!(bench.read(third), "");
    // After an error, a library would not subscribe again.
    bench.wait(30 * SECOND_US, &[0]);
    assert_eq!(bench.read(third), "cut");
}

#[test]
fn what_a_leader_has_counted_follows_the_confirmation_unless_there_is_a_gap() {
    let lost = HubEvent::Lost { partition: LAST, ages_us: &[[0; 8]; 64] };
    for (between, first) in [(HubEvent::Beat {}, " message c b"), (lost, "")] {
        let mut bench = Bench::new();
        let client = bench.open("SUBSCRIBE c __key");
        bench.send_events(0, &[message(5, 1, b"uncounted")]);
        bench.serve(0);
        bench.send_events(0, &[message(5, 2, b"b"), between, message(5, 4, b"d")]);
        assert_eq!(bench.read(client), "");
        // The channel `__key` needs a leader for every partition.
        bench.lead_the_rest(0);
        bench.serve(0);
        assert_eq!(bench.read(client), format!("subscribe c :1 subscribe __key :2{first} message c d"));
    }
}

#[test]
fn names_that_wait_for_a_leader_count_among_what_clients_hold() {
    let mut bench = Bench::new();
    let client = bench.open(&format!("SUBSCRIBE {{c}}{}", "x".repeat(50_000)));
    assert!(50_000 < bench.clients.held());
    bench.serve(0);
    bench.read(client);
    assert_eq!(bench.clients.held(), 0);
}

#[test]
fn a_new_leader_neither_overtakes_nor_repeats() {
    let mut bench = Bench::new();
    bench.send_events(1, &[new_term(LAST, 3, 1, false), message(5, 2, b"b"), message(6, 1, b"c")]);
    bench.send_events(0, &[message(5, 1, b"a"), message(5, 2, b"b"), HubEvent::Farewell { partition: LAST }]);
    assert_eq!(bench.received(), "message c a message c b message c c");
    // A paused leader sends no `Farewell`, and may have acknowledged more than it has sent.
    bench.send_events(2, &[new_term(LAST, 4, 3, false), message(5, 3, b"d")]);
    bench.wait(600_000, &[2]);
    assert_eq!(bench.received(), "cut");
}

#[test]
fn a_subscriber_that_may_have_missed_a_message_is_disconnected() {
    let table: [(bool, &[HubEvent<'_>], u64, &str); 8] = [
        (true, &[new_term(LAST, 2, 1, false)], 6, ""),
        (false, &[new_term(LAST, 2, 1, false)], 0, "cut"),
        (false, &[new_term(LAST, 1, 0, false)], 6, ""),
        (false, &[new_term(LAST, 1, 0, true)], 0, "cut"),
        (true, &[new_term(LAST, 2, 1, true)], 0, "cut"),
        (true, &[new_term(LAST, 3, 2, false)], 1, "cut"),
        (false, &[], 4, ""),
        (false, &[], 5, "cut"),
    ];
    for (has_farewell, events, seconds, expected) in table {
        let mut bench = Bench::new();
        bench.send_events(0, has_farewell.then_some(HubEvent::Farewell { partition: LAST }).as_slice());
        bench.proxy.link_down(link(0), 0);
        bench.send_events(1, events);
        bench.wait(seconds * SECOND_US, &[1]);
        assert_eq!(bench.received(), expected, "{events:?}");
    }
    let mut bench = Bench::new();
    let newer = bench.open("SUBSCRIBE {c}2");
    bench.serve(0);
    bench.send_events(0, &[HubEvent::Farewell { partition: LAST }]);
    bench.send_events(1, &[new_term(LAST, 2, 1, false)]);
    assert_eq!([bench.received(), bench.read(newer)], ["", "cut"], "the term began without the subscriber");
}

#[test]
fn a_pause_disconnects_only_a_subscriber_whose_leader_may_have_dropped_it() {
    let farewell = HubEvent::Farewell { partition: LAST };
    for (last_event, has_successor, expected) in
        [(HubEvent::Beat {}, false, ""), (farewell, true, ""), (HubEvent::Beat {}, true, "cut")]
    {
        let mut bench = Bench::new();
        bench.now_us += 60 * SECOND_US;
        bench.send_events(0, &[last_event]);
        bench.send_events(1, has_successor.then(|| new_term(LAST, 2, 1, false)).as_slice());
        bench.wait(2 * SECOND_US, &[usize::from(has_successor)]);
        assert_eq!(bench.received(), expected, "{last_event:?}");
        bench.wait(6 * SECOND_US, &[2]);
        assert_eq!(bench.received(), "cut", "silence after the pause counts");
    }
}

#[test]
fn the_crash_of_a_leader_spares_the_subscribers_for_which_it_published_nothing() {
    let (mut bench, keyspace) = Bench::with("PSUBSCRIBE __key*");
    let shard = bench.open("SSUBSCRIBE c");
    (0..3).for_each(|node| drop(bench.serve(node)));
    bench.read(shard);
    bench.send_events(0, &[new_term(P, 3, 2, false)]);
    bench.wait(1_100_000, &[0, 1]);
    assert_eq!([bench.received(), bench.read(keyspace), bench.read(shard)], ["", "", "cut"]);
}

#[test]
fn a_subscriber_of_keyspace_events_survives_a_crash_unless_it_gets_messages_too() {
    let (ids, channel) = (&[(1u64 << 32 | 1).to_le_bytes()], b"__keyevent@0__:del");
    let message = HubEvent::Message { partition: LAST, publisher: 5, number: 1, ids, channel, payload: b"m" };
    for (event, is_cut) in [(HubEvent::Beat {}, false), (message, true)] {
        let (mut bench, client) = Bench::with("SUBSCRIBE __keyevent@0__:del");
        bench.send_events(1, &[event]);
        bench.send_events(0, &[new_term(LAST, 3, 2, false)]);
        bench.wait(1_100_000, &[0, 1]);
        assert_eq!(bench.read(client).ends_with("cut"), is_cut);
    }
}

#[test]
fn subscriptions_are_sent_again_when_a_node_has_forgotten_them() {
    let mut bench = Bench::new();
    bench.send_events(1, &[HubEvent::Forgot {}]);
    let is_set = |(_, body): &(FrameKind, Vec<u8>)| {
        matches!(HubRequest::decode(body), Ok(HubRequest::Subscribe { name: b"c", .. }))
    };
    assert!(bench.unread[1].iter().any(is_set));
}

#[test]
fn the_next_leader_gets_what_is_unanswered() {
    let mut bench = Bench::new();
    let publisher = bench.open("PUBLISH c a\nPUBLISH c b");
    assert_eq!(bench.serve(0), ["1 a", "2 b"]);
    bench.send_events(0, &[published(1), HubEvent::Farewell { partition: LAST }]);
    bench.send_events(2, &[new_term(LAST, 2, 1, false)]);
    assert_eq!(bench.serve(2), ["2 b"]);
    bench.wait(2 * SECOND_US, &[2]);
    assert!(bench.read(publisher).starts_with(":1 -ERR outcome unknown"));
}

#[test]
fn a_publication_follows_its_write_even_when_the_client_is_gone() {
    let (mut list, mut wrapped) = (Vec::new(), b"+OK\r\n".to_vec());
    carried::put(&mut list, false, b"c", b"a");
    carried::wrap(&list, &mut wrapped, 0);
    let table: [(_, &[u8], _); 3] = [
        ("SET c v\nPUBLISH c a", b"+OK\r\n", "+OK :1"),
        ("MULTI\nPUBLISH c a\nSET c v\nEXEC", b"*1\r\n+OK\r\n", "+OK +QUEUED +QUEUED :1 +OK"),
        ("SET c v", &wrapped, "+OK"),
    ];
    for ((lines, reply, expected), is_gone) in table.into_iter().flat_map(|row| [(row, false), (row, true)]) {
        let mut bench = Bench::new();
        let client = bench.open(lines);
        if is_gone {
            bench.proxy.client_close(client);
        }
        assert!(bench.serve(0).is_empty());
        bench.commit(reply);
        assert_eq!(bench.serve(0), ["1 a"], "{lines}");
        bench.send_events(0, &[published(1)]);
        assert_eq!(bench.read(client), if is_gone { "cut" } else { expected });
        assert_eq!(bench.proxy.clients(), if is_gone { 1 } else { 2 });
    }
}

#[test]
fn what_a_reply_carries_keeps_its_place_among_the_publications() {
    let (mut list, mut wrapped) = (Vec::new(), b"+OK\r\n".to_vec());
    carried::put(&mut list, false, b"c", b"b");
    carried::wrap(&list, &mut wrapped, 0);
    let mut bench = Bench::unordered();
    let client = bench.open("SET c 0");
    bench.commit(b"+OK\r\n");
    bench.send(client, "SET c 1\nPUBLISH c a\nSET c 2\nPUBLISH c c");
    for (body, reply) in bench.take(1, FrameKind::Request).iter().zip([&b"+OK\r\n"[..], &wrapped[..]]) {
        let id = Request::decode(body).unwrap().id;
        bench.proxy.link_reply(link(1), &Reply { id, status: Status::Done(reply) }, 0);
    }
    bench.turn();
    assert_eq!(bench.serve(0), ["1 a", "2 b", "3 c"]);
    bench.send_events(0, &[1, 2, 3].map(published));
    assert_eq!(bench.read(client), "+OK +OK :1 +OK :1");
}

#[test]
fn a_push_passes_a_reply_that_waits_and_splits_none() {
    let mut bench = Bench::new();
    let client = bench.open("HELLO 3\nSUBSCRIBE c\nMULTI\nSET c v\nPUBLISH c b\nEXEC");
    bench.serve(0);
    bench.read(client);
    bench.send_events(0, &[message(5, 1, b"a")]);
    bench.commit(b"*1\r\n+OK\r\n");
    bench.send_events(0, &[message(1, 1, b"b"), published(1)]);
    assert_eq!(bench.read(client), "message c a +OK :1 message c b");
}

#[test]
fn a_slow_subscriber_is_disconnected_at_either_limit() {
    let payload = vec![b'x'; 9 << 20];
    for (messages, seconds, is_cut) in [(3, 59, false), (4, 0, true), (1, 61, true)] {
        let mut bench = Bench::new();
        (1..=messages).for_each(|number| bench.send_events(0, &[message(5, number, &payload)]));
        bench.wait(seconds * SECOND_US, &[0]);
        assert_eq!(bench.proxy.client_is_over(bench.subscriber), is_cut, "{messages} messages, {seconds} s");
    }
}

#[test]
fn a_subscribers_limits_follow_the_setting() {
    let payload = vec![b'x'; 20 << 20];
    for (limits, messages, seconds, is_cut) in [
        ("256mb 0 0", 3, 100, false),
        ("30mb 0 0", 2, 0, true),
        ("30mb 64mb 60", 2, 0, true),
        ("0 1mb 10", 2, 9, false),
        ("0 1mb 10", 1, 11, true),
        ("0 0 0", 17, 0, false),
    ] {
        let mut bench = Bench::new();
        let mut map = bench.proxy.map().unwrap().clone();
        map.epoch += 1;
        map.settings.insert("client-output-buffer-limit".to_owned(), format!("pubsub {limits}"));
        assert!(bench.proxy.update_map(map));
        (1..=messages).for_each(|number| bench.send_events(0, &[message(5, number, &payload)]));
        bench.wait(seconds * SECOND_US, &[0]);
        let session = &bench.proxy.clients.get(bench.subscriber.0).unwrap().session;
        assert_eq!(session.is_over() || session.is_dismissed(), is_cut, "{limits}");
    }
}

#[test]
fn a_subscriber_gets_the_reply_to_its_publish_before_the_message() {
    let mut bench = Bench::new();
    let client = bench.open("HELLO 3\nSUBSCRIBE c");
    bench.serve(0);
    bench.read(client);
    bench.send(client, "PUBLISH c own");
    bench.send_events(0, &[message(1, 1, b"own")]);
    // The message is already encoded, so it must not be overtaken by a change of the protocol.
    bench.send(client, "RESET");
    assert_eq!(bench.read(client), "");
    bench.send_events(0, &[published(1)]);
    assert_eq!(bench.read(client), ":1 message c own +RESET");
}

#[test]
fn many_subscribers_are_written_to_at_once_except_just_after_a_burst() {
    let mut bench = Bench::new();
    (1..10).for_each(|_| _ = bench.open("SUBSCRIBE c"));
    bench.serve(0);
    bench.proxy.take_touched();
    let written_after = |bench: &mut Bench, numbers: core::ops::Range<u64>| {
        bench.send_events(0, &numbers.map(|number| message(5, number, b"m")).collect::<Vec<_>>());
        bench.proxy.take_touched().len()
    };
    assert_eq!([1..2, 2..3, 3..9, 9..10].map(|numbers| written_after(&mut bench, numbers)), [10, 10, 10, 0]);
    bench.now_us = bench.proxy.next_wakeup_us().unwrap();
    assert_eq!(bench.now_us, 250);
    assert_eq!([10..10, 10..11].map(|numbers| written_after(&mut bench, numbers)), [10, 10]);
    assert_eq!(bench.received(), ["message c m"; 10].join(" "));
}
