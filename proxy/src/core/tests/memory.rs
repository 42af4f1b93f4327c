//! Replies stay within the memory of all clients, and a client that reads gets all of them.

use super::*;
use ringfort_session::TOO_MANY_LARGE;
use ringfort_session::clients::{HeldBytes, MemoryLimit};
use ringfort_wire::hello::Channel;
use ringfort_wire::many::{self, Answered, ReadMany};
use ringfort_wire::request::ReplyPart;
use std::sync::Arc;

const HELD_MAX: usize = 4 << 20;
const VALUE_BYTES: usize = 20_000;
const MGET: &str = "MGET a b c d e f g h\r\n";

/// A proxy with little memory, and three nodes whose values all show the same, ever growing version.
struct Bench {
    proxy: Proxy,
    clients: Arc<Clients>,
    now_us: u64,
    version: u64,
    /// Whether the nodes decline every bundle, so that its parts go through the lanes.
    declines_bundles: bool,
}

impl Bench {
    fn new() -> Self {
        let clients = Clients::new(1, MemoryLimit::new(HELD_MAX));
        let mut proxy = Proxy::new(1, u64::MAX / 2, clients.worker(0));
        proxy.update_map(testing::map(3, 16));
        (0..3).for_each(|node| assert!(proxy.link_up(LinkId { node, worker: 0 }, 1, 0)));
        Self { proxy, clients, now_us: 0, version: 0, declines_bundles: false }
    }

    fn open(&mut self, commands: &str) -> ClientId {
        let client = self.proxy.client_open(self.clients.accept(1000).unwrap(), &Address::default());
        self.proxy.client_data(client, commands.as_bytes());
        client
    }

    /// Uses memory as other clients would.
    fn occupy(&self, bytes: usize) -> HeldBytes {
        let mut held = HeldBytes::default();
        held.set(&self.clients, bytes);
        held
    }

    fn turn(&mut self) {
        self.now_us += SWEEP_US;
        self.proxy.turn(self.now_us);
        self.proxy.check_invariants();
    }

    fn frames(&mut self, link: LinkId) -> Vec<(FrameKind, Vec<u8>)> {
        let (mut bytes, mut frames) = (Vec::new(), Vec::new());
        self.proxy.take_link_output(link, &mut bytes);
        while let Some(frame) = frame::next(&bytes, Channel::Requests).unwrap() {
            frames.push((frame.kind, frame.body.to_vec()));
            bytes.drain(..frame.consumed);
        }
        frames
    }

    /// Runs a turn, and takes the link and the id of each request.
    fn requests(&mut self) -> Vec<(LinkId, u64)> {
        self.turn();
        let mut requests = Vec::new();
        for link in self.proxy.links_with_output() {
            let frames = self.frames(link).into_iter().filter(|(kind, _)| *kind == FrameKind::Request);
            requests.extend(frames.map(|(_, body)| (link, Request::decode(&body).unwrap().id)));
        }
        requests
    }

    fn answer(&mut self, (link, id): (LinkId, u64), status: Status<'_>) {
        self.proxy.link_reply(link, &Reply { id, status }, self.now_us);
    }

    fn execute_mget(&mut self, body: &[u8]) -> Vec<u8> {
        self.version += 1;
        let keys = CommandBody::decode(body).unwrap().args().unwrap().len();
        let value = format!("${VALUE_BYTES}\r\n{:08}{}\r\n", self.version, "v".repeat(VALUE_BYTES - 8));
        format!("*{keys}\r\n{}", value.repeat(keys)).into_bytes()
    }

    /// Runs a turn, and lets one node answer all its requests.
    fn serve(&mut self, node: usize) {
        self.turn();
        let link = LinkId { node, worker: 0 };
        for (kind, body) in self.frames(link) {
            let (id, reply) = match kind {
                FrameKind::Request => {
                    let request = Request::decode(&body).unwrap();
                    (request.id, self.execute_mget(request.command))
                }
                FrameKind::ReadMany => {
                    let (request, mut answers) = (ReadMany::decode(&body).unwrap(), Vec::new());
                    for (_, part) in
                        many::parts(request.parts).take(if self.declines_bundles { 0 } else { usize::MAX })
                    {
                        many::put_answer(
                            &mut answers,
                            Some(Answered { applied_index: 1, reply: &self.execute_mget(part) }),
                        );
                    }
                    (request.id, answers)
                }
                _ => continue,
            };
            self.answer((link, id), Status::Done(&reply));
            assert!(self.clients.held() <= HELD_MAX);
        }
    }

    fn read(&mut self, client: ClientId) -> Vec<u8> {
        let output = self.proxy.client_output(client).to_vec();
        self.proxy.client_sent(client, output.len());
        assert!(!self.proxy.client_is_over(client));
        output
    }
}

#[test]
fn split_reads_beyond_the_memory_of_all_clients_are_answered_in_order() {
    for declines_bundles in [true, false] {
        let mut bench = Bench { declines_bundles, ..Bench::new() };
        let mut clients: Vec<_> = (0..30).map(|_| (bench.open(&MGET.repeat(8)), Vec::new())).collect();
        for round in 0..600 {
            bench.serve(round % 3);
            clients.iter_mut().for_each(|(client, received)| received.extend(bench.read(*client)));
        }
        for (_, received) in clients {
            let all = [b"*8\r\n", &received[..]].concat();
            let replies = reply::array_elements(&all).expect("eight replies");
            for key in 0..8 {
                assert!(replies.iter().map(|values| reply::array_elements(values).unwrap()[key]).is_sorted());
            }
        }
        assert_eq!((bench.clients.held(), bench.proxy.gatherings.len()), (0, 0));
    }
}

#[test]
fn the_parts_of_replies_count_until_their_client_leaves() {
    let mut bench = Bench::new();
    let client = bench.open(&MGET.repeat(30));
    (0..2).for_each(|node| bench.serve(node));
    assert!(bench.clients.held() > 30 * VALUE_BYTES);
    bench.proxy.client_close(client);
    bench.turn();
    assert_eq!((bench.clients.held(), bench.proxy.gatherings.len()), (0, 0));
    assert!(bench.proxy.deferred.is_empty());
}

#[test]
fn no_later_command_overtakes_a_deferred_read() {
    let large = [b'+'; VALUE_BYTES];
    for first_reply in [Status::Done(&large), Status::Refused(TOO_MANY_LARGE)] {
        let mut bench = Bench::new();
        let client = bench.open("GET a\r\nGET a\r\nSET a newest\r\n");
        // Together with these, the client's share is smaller than the reply.
        (0..10).for_each(|_| _ = bench.open(""));
        let [first, second] = bench.requests()[..] else { panic!("the write waits") };
        let others = bench.occupy(HELD_MAX - 100_000);
        bench.answer(first, first_reply);
        bench.answer(second, Status::Done(b"+old\r\n"));
        assert_eq!(bench.requests(), []);
        drop(others);
        for _ in 0..2 {
            let [again] = bench.requests()[..] else { panic!("one read at a time") };
            bench.answer(again, Status::Done(b"+new\r\n"));
            assert_eq!(bench.read(client), b"+new\r\n");
        }
        assert_eq!(bench.requests().len(), 1);
    }
}

#[test]
fn a_large_reply_waits_at_its_leader_while_memory_is_full() {
    let mut bench = Bench::new();
    bench.open("GETDEL a\r\n");
    let open = bench.requests()[0];
    bench.answer(open, Status::Opened(1));
    let ((link, id), others) = (bench.requests()[0], bench.occupy(HELD_MAX));
    bench.proxy.link_part(link, &ReplyPart { id, whole_len: 1 << 20, bytes: b"$" }, bench.now_us).unwrap();
    bench.turn();
    assert_eq!(bench.frames(link), []);
    drop(others);
    bench.turn();
    assert_eq!(bench.frames(link), [(FrameKind::PartTaken, Vec::new())]);
}

#[test]
fn commands_in_a_full_lane_count_although_their_clients_are_gone() {
    let mut bench = Bench::new();
    bench.proxy.set_limits(Limits { lane_bytes: 1, ..Limits::default() });
    bench.proxy.update_map(ClusterMap { epoch: 99, ..testing::map(3, 16) });
    let client = bench.open(&format!("SET a {}\r\n", "v".repeat(VALUE_BYTES)));
    bench.turn();
    bench.proxy.client_close(client);
    bench.turn();
    assert!(bench.clients.held() >= VALUE_BYTES);
}

#[test]
fn the_large_reads_of_a_client_that_has_left_go_one_at_a_time_and_its_write_follows() {
    let mut bench = Bench::new();
    let client = bench.open("GET a\r\nGET a\r\nSET a newest\r\n");
    let [(link, first), second] = bench.requests()[..] else { panic!("the write waits") };
    bench.proxy.client_close(client);
    let large = vec![b'+'; 2 << 20];
    let part = |id| ReplyPart { id, whole_len: large.len() as u32, bytes: &large };
    assert_eq!(bench.proxy.link_part(link, &part(first), bench.now_us), Ok(None));
    assert!(bench.frames(link).contains(&(FrameKind::RestUnwanted, first.to_le_bytes().to_vec())));
    bench.answer(second, Status::Refused(TOO_MANY_LARGE));
    for _ in 0..2 {
        let [(_, again)] = bench.requests()[..] else { panic!("one read at a time") };
        assert!(bench.proxy.link_part(link, &part(again), bench.now_us).unwrap().is_some());
    }
    let open = bench.requests()[0];
    bench.answer(open, Status::Opened(1));
    assert_eq!(bench.requests().len(), 1);
}

#[test]
fn a_large_reply_that_has_overtaken_the_refusal_of_an_earlier_read_is_discarded() {
    let mut bench = Bench::new();
    let client = bench.open("GET a\r\nGET a\r\n");
    let [first, (link, id)] = bench.requests()[..] else { panic!("both are sent") };
    let part = |bytes| ReplyPart { id, whole_len: 6, bytes };
    bench.proxy.link_part(link, &part(b"+ol"), bench.now_us).unwrap();
    bench.answer(first, Status::Refused(TOO_MANY_LARGE));
    bench.proxy.link_part(link, &part(b"d\r\n"), bench.now_us).unwrap();
    for _ in 0..2 {
        let [again] = bench.requests()[..] else { panic!("one read at a time") };
        bench.answer(again, Status::Done(b"+new\r\n"));
        assert_eq!(bench.read(client), b"+new\r\n");
    }
}
