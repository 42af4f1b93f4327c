//! Tests the proxy's shell over real sockets, against a fake node that runs on threads of the test.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use ringfort_ordered::OrderedMap;
use ringfort_proxy::server::{ProxyOptions, Running, ServerError, start};
use ringfort_resp::{Command, ReplyWriter, level};
use ringfort_ring::{NodeId, PartitionCount};
use ringfort_testing::client::Client;
use ringfort_wire::frame::clock::{ClockReply, ClockRequest};
use ringfort_wire::hello::{Channel, HelloAck, Responder};
use ringfort_wire::map::{MapGroup, MapNode, MapReplica};
use ringfort_wire::request::CommandBody;
use ringfort_wire::secret::NONCE_BYTES;
use ringfort_wire::{ClusterMap, FrameKind, MetaAnswer, Reply, Request, RequestKind, Status, frame};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// What the clocks of the nodes show, in seconds since 1970. They stand still, years before the proxy's clock.
const CLUSTER_TIME_S: u64 = 1_500_000_000;
/// How long anything may take before the test fails.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long the fake node takes to change the map. This is longer than the timeout of a handshake.
const SLOW_CHANGE: Duration = Duration::from_millis(1200);
const NODE_WORKERS: u16 = 2;

#[derive(Default)]
struct Session {
    last: u64,
    replies: OrderedMap<u64, Vec<u8>>,
}

/// Values and sessions by partition.
#[derive(Default)]
struct Data {
    values: OrderedMap<u16, OrderedMap<Vec<u8>, Vec<u8>>>,
    sessions: OrderedMap<(u16, u64), Session>,
    next_session: u64,
}

/// A fake node on loopback that holds the only replica of every partition.
struct Node {
    id: &'static str,
    /// The epoch of its map.
    epoch: u64,
    addr: SocketAddr,
    /// Each connection is closed after this many requests; 0 = never.
    requests_per_connection: AtomicU64,
    /// Requests are read but not answered.
    is_silent: AtomicBool,
    data: Mutex<Data>,
    moved: OnceLock<Moved>,
}

/// The state of a node that has lost all its partitions, and rejects requests faster than it serves the new map.
struct Moved {
    map: ClusterMap,
    refusals: Mutex<u64>,
    refused: Condvar,
}

impl Moved {
    fn refuse(&self) -> Status<'static> {
        *self.refusals.lock().unwrap() += 1;
        self.refused.notify_all();
        Status::NotHere(self.map.epoch)
    }

    /// Returns the new map after two more refusals. The second shows that the proxy has read the first.
    fn late_map(&self) -> ClusterMap {
        let refusals = self.refusals.lock().unwrap();
        let enough = *refusals + 2;
        drop(self.refused.wait_while(refusals, |refusals| *refusals < enough));
        self.map.clone()
    }
}

impl Node {
    fn start() -> Arc<Self> {
        Self::start_as("n1", 3)
    }

    fn start_as(id: &'static str, epoch: u64) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Arc::new(Self {
            id,
            epoch,
            addr: listener.local_addr().unwrap(),
            requests_per_connection: AtomicU64::new(0),
            is_silent: AtomicBool::new(false),
            data: Mutex::default(),
            moved: OnceLock::new(),
        });
        let accepting = Arc::clone(&node);
        // The threads end with the test's process.
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let node = Arc::clone(&accepting);
                std::thread::spawn(move || node.serve(stream.unwrap()));
            }
        });
        node
    }

    fn map(&self) -> ClusterMap {
        let id = NodeId(self.id.to_owned());
        let group = || MapGroup::new(vec![MapReplica { node: id.clone(), id: 1 }], id.clone());
        ClusterMap {
            cluster_id: 9,
            name: "test".to_owned(),
            epoch: self.epoch,
            partitions: PartitionCount::new(16).unwrap(),
            replicas: 1,
            fsync: false,
            nodes: vec![MapNode {
                id: id.clone(),
                client: "127.0.0.1:7001".to_owned(),
                tls_client: None,
                peer: self.addr.to_string(),
                weight: 1,
                zone: String::new(),
                store_id: 1,
                is_leaving: false,
                is_drained: false,
                is_down: false,
                memory: 0,
                machine: None,
            }],
            meta: group(),
            groups: (0..16).map(|_| group()).collect(),
            next_replica: 2,
            feature_level: level::NEWEST,
            // This node knows neither versions nor transactions.
            settings: [("pipeline-order", "key"), ("atomic-multikey", "no")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            moving: Default::default(),
            former_nodes: Default::default(),
            planned_epoch: 1,
            change: None,
        }
    }

    /// A counter's value; 0 when it is not there.
    fn number(&self, key: &str) -> usize {
        let data = self.data.lock().unwrap();
        let value = data.values.values().find_map(|values| values.get(key.as_bytes()));
        value.map_or(0, |value| String::from_utf8_lossy(value).parse().unwrap())
    }

    fn serve(&self, mut stream: TcpStream) {
        let mut input = Vec::new();
        let mut channel = None;
        let mut responder = Responder::new(None, [0; NONCE_BYTES]);
        let mut served = 0;
        loop {
            let mut out = Vec::new();
            let mut consumed = 0;
            let first = frame::next(&input, Channel::Requests).unwrap().map(|frame| frame.kind);
            // This node keeps no list of proxies.
            if first == Some(FrameKind::ProxyHello) {
                return;
            }
            // The users of this fake node never change, so one lease lasts for the whole test.
            if first == Some(FrameKind::AccessLease) {
                let grant = br#"{"epoch":0,"vouched_us":0,"lent_us":3600000000}"#;
                frame::put(&mut out, FrameKind::AccessLease, |out| out.extend(grant));
                return drop(stream.write_all(&out));
            }
            if let Ok(Some(frame)) = frame::next(&input, Channel::Control)
                && frame.kind == FrameKind::ClockRequest
            {
                let (asked_us, wall_ms) =
                    (ClockRequest::decode(frame.body).unwrap().sent_us, CLUSTER_TIME_S * 1000);
                ClockReply { asked_us, wall_ms, agreed_ms: Some(wall_ms), node: NodeId(self.id.to_owned()) }
                    .encode(&mut out);
                consumed = frame.consumed;
            }
            while let Some(frame) = frame::next(&input[consumed..], Channel::Requests).unwrap() {
                consumed += frame.consumed;
                match (frame.kind, channel) {
                    (kind, None) => {
                        let Some(hello) = responder.take(kind, frame.body, &mut out).unwrap() else {
                            continue;
                        };
                        assert!(hello.to_worker < NODE_WORKERS);
                        channel = Some((hello.channel, hello.to_worker));
                        let ack = HelloAck {
                            feature_level: level::NEWEST,
                            cluster_id: 9,
                            store_id: 1,
                            workers: NODE_WORKERS,
                            node: self.id.to_owned(),
                        };
                        responder.accept(&ack, &mut out);
                    }
                    (FrameKind::MapGet, Some((Channel::Control, _))) => {
                        let epoch = u64::from_le_bytes(frame.body[..8].try_into().unwrap());
                        let map = self.moved.get().map_or_else(|| self.map(), Moved::late_map);
                        let body = if epoch < map.epoch { map.to_json() } else { Vec::new() };
                        frame::put(&mut out, FrameKind::Map, |out| out.extend_from_slice(&body));
                    }
                    #[expect(clippy::disallowed_methods, reason = "stands for a slow disk")]
                    (FrameKind::MetaChange, Some((Channel::Control, _))) => {
                        std::thread::sleep(SLOW_CHANGE);
                        MetaAnswer::Done(self.map().to_json()).encode(&mut out);
                    }
                    (FrameKind::Request, Some((Channel::Requests, worker))) => {
                        let request = Request::decode(frame.body).unwrap();
                        assert_eq!(request.partition.0 % NODE_WORKERS, worker);
                        served += 1;
                        let mut data = self.data.lock().unwrap();
                        if self.is_silent.load(Ordering::Relaxed) {
                            continue;
                        }
                        // The last request before the disconnect is executed, but its reply is lost.
                        let status = match self.moved.get() {
                            Some(moved) => Err(moved.refuse()),
                            None => data.serve(&request),
                        };
                        if served == self.requests_per_connection.load(Ordering::Relaxed) {
                            return;
                        }
                        let status = match &status {
                            Ok(reply) => Status::Done(reply),
                            Err(status) => *status,
                        };
                        Reply { id: request.id, status }.encode(&mut out);
                    }
                    (kind, channel) => panic!("{kind:?} on {channel:?}"),
                }
            }
            input.drain(..consumed);
            if stream.write_all(&out).is_err() {
                return;
            }
            let mut buffer = [0; 4096];
            match stream.read(&mut buffer) {
                Ok(0) | Err(_) => return,
                Ok(count) => input.extend_from_slice(&buffer[..count]),
            }
        }
    }
}

impl Data {
    fn serve(&mut self, request: &Request<'_>) -> Result<Vec<u8>, Status<'static>> {
        let p = request.partition.0;
        match request.kind {
            RequestKind::Read => return Ok(self.run(p, request.command)),
            RequestKind::OpenSession => {
                self.next_session += 1;
                self.sessions.insert((p, self.next_session), Session::default());
                return Err(Status::Opened(self.next_session));
            }
            RequestKind::Write | RequestKind::Skip => {}
        }
        let key = (p, request.session);
        let Some(session) = self.sessions.get(&key) else { return Err(Status::NoSession) };
        if request.seq <= session.last {
            return Ok(session.replies[&request.seq].clone());
        }
        if session.last + 1 < request.seq {
            return Err(Status::Gap(session.last));
        }
        let reply = if request.kind == RequestKind::Skip {
            b"+OK\r\n".to_vec()
        } else {
            self.run(p, request.command)
        };
        let session = self.sessions.get_mut(&key).unwrap();
        session.last = request.seq;
        session.replies.insert(request.seq, reply.clone());
        Ok(reply)
    }

    fn run(&mut self, p: u16, command: &[u8]) -> Vec<u8> {
        let body = CommandBody::decode(command).unwrap();
        let args = body.args().unwrap();
        let values = self.values.entry(p).or_default();
        let mut out = Vec::new();
        let writer = &mut ReplyWriter::new(&mut out, body.protocol);
        let write_value = |writer: &mut ReplyWriter<'_>, value: Option<&Vec<u8>>| match value {
            Some(value) => writer.bulk(value),
            None => writer.null(),
        };
        match Command::from_u16(body.command).unwrap() {
            Command::Set | Command::MSet => {
                for pair in args.chunks(2) {
                    values.insert(pair[0].to_vec(), pair[1].to_vec());
                }
                writer.ok();
            }
            Command::Get => write_value(writer, values.get(args[0])),
            Command::MGet => {
                writer.array(args.len());
                args.iter().for_each(|key| write_value(writer, values.get(*key)));
            }
            Command::Incr => {
                let value = values.entry(args[0].to_vec()).or_insert_with(|| b"0".to_vec());
                let next = std::str::from_utf8(value).unwrap().parse::<i64>().unwrap() + 1;
                *value = next.to_string().into_bytes();
                writer.integer(next);
            }
            Command::Del => {
                writer.integer(args.iter().filter(|key| values.remove(**key).is_some()).count() as i64)
            }
            Command::Exists => {
                writer.integer(args.iter().filter(|key| values.contains_key(**key)).count() as i64)
            }
            Command::DbSize => writer.integer(values.len() as i64),
            Command::FlushAll => {
                values.clear();
                writer.ok();
            }
            other => panic!("{other:?}"),
        }
        out
    }
}

fn stop(running: Running) {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(running.finish());
}

fn options(seed: SocketAddr) -> ProxyOptions {
    let listen = (ringfort_testing::own_host(), 0).into();
    ProxyOptions { workers: 2, ..ProxyOptions::new(listen, vec![seed.to_string()]) }
}

/// A proxy in front of a node, ready to serve.
fn proxy(node: &Node) -> Running {
    let running = start(options(node.addr)).unwrap();
    wait_until_ready(&running);
    running
}

/// Waits until both workers have a map. Connections go to the workers round-robin, so two cover both.
fn wait_until_ready(running: &Running) {
    for _ in 0..2 {
        let mut client = Client::connect(running.addr());
        while client.call_raw("GET none\r\n").starts_with("-LOADING") {
            std::thread::yield_now();
        }
    }
}

#[test]
fn pipelined_commands_in_odd_splits_are_answered_in_order() {
    let node = Node::start();
    let running = proxy(&node);
    let dialogue = [
        ("FLUSHALL", "+OK\r\n"),
        ("SET a 1", "+OK\r\n"),
        ("GET a", "$1\r\n1\r\n"),
        ("INCR a", ":2\r\n"),
        ("INCR a", ":3\r\n"),
        ("MSET b x c y d z", "+OK\r\n"),
        ("PING", "+PONG\r\n"),
        ("MGET d a none b c d", "*6\r\n$1\r\nz\r\n$1\r\n3\r\n$-1\r\n$1\r\nx\r\n$1\r\ny\r\n$1\r\nz\r\n"),
        ("EXISTS a b none", ":2\r\n"),
        ("DEL b c none", ":2\r\n"),
        ("DBSIZE", ":2\r\n"),
        ("NOPE", "-ERR unknown command 'NOPE', with args beginning with: \r\n"),
        ("GET b", "$-1\r\n"),
    ];
    let commands: String = dialogue.iter().map(|(command, _)| format!("{command}\r\n")).collect();
    for piece in [1, 2, 3, 7, 16, 61, 1000] {
        let mut client = Client::connect(running.addr());
        for part in commands.as_bytes().chunks(piece) {
            client.send(part).unwrap();
        }
        for (command, expected) in dialogue {
            assert_eq!(client.reply(), expected, "{command} in pieces of {piece}");
        }
    }
    stop(running);
}

#[test]
fn time_is_that_of_the_nodes_from_the_first_command_on() {
    let node = Node::start();
    let running = proxy(&node);
    let reply = Client::connect(running.addr()).call("TIME");
    let seconds: u64 = reply.lines().nth(2).unwrap().parse().unwrap();
    assert!(seconds.abs_diff(CLUSTER_TIME_S) < 3_600, "{reply}");
}

#[test]
fn large_values_and_deep_pipelines_pass() {
    let node = Node::start();
    let running = proxy(&node);
    let mut client = Client::connect(running.addr());
    let value = "v".repeat(5 << 20);
    assert_eq!(
        client.call_raw(&format!("*3\r\n$3\r\nSET\r\n$3\r\nbig\r\n${}\r\n{value}\r\n", value.len())),
        "+OK\r\n"
    );
    assert_eq!(client.call_raw("GET big\r\n"), format!("${}\r\n{value}\r\n", value.len()));
    // Far beyond PIPELINE_MAX; a thread writes while this one reads.
    const COUNT: usize = 20_000;
    let mut writing = client.sender();
    let writer = std::thread::spawn(move || writing.write_all(&b"INCR n\r\n".repeat(COUNT)).unwrap());
    for n in 1..=COUNT {
        assert_eq!(client.reply(), format!(":{n}\r\n"));
    }
    writer.join().unwrap();
    stop(running);
}

#[test]
fn writes_are_counted_once_although_connections_break() {
    let node = Node::start();
    let running = proxy(&node);
    node.requests_per_connection.store(37, Ordering::Relaxed);
    let clients: Vec<JoinHandle<()>> = (0..4)
        .map(|i| {
            let mut client = Client::connect(running.addr());
            std::thread::spawn(move || {
                for n in 1..=200 {
                    assert_eq!(client.call_raw(&format!("INCR counter{i}\r\n")), format!(":{n}\r\n"));
                }
            })
        })
        .collect();
    clients.into_iter().for_each(|client| client.join().unwrap());
    stop(running);
}

#[test]
fn one_connection_too_many_is_told_so() {
    let node = Node::start();
    let running = start(ProxyOptions { client_connections_max: 1, ..options(node.addr) }).unwrap();
    let mut first = Client::connect(running.addr());
    assert_eq!(first.call_raw("PING\r\n"), "+PONG\r\n");
    let mut second = Client::connect(running.addr());
    assert_eq!(second.rest_until_eof(), "-ERR max number of clients reached\r\n");
    assert_eq!(first.call_raw("QUIT\r\n"), "+OK\r\n");
    assert_eq!(first.rest_until_eof(), "");
    // The connection permit is free again as soon as the worker has noticed the close.
    while !Client::connect(running.addr()).call_raw("PING\r\n").starts_with("+PONG") {}
    stop(running);
}

#[test]
fn without_a_cluster_connections_are_served() {
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap();
    let running = start(options(nobody.local_addr().unwrap())).unwrap();
    let mut client = Client::connect(running.addr());
    assert_eq!(client.call_raw("GET a\r\n"), "-LOADING Ringfort is starting: no cluster map yet\r\n");
    assert_eq!(client.call_raw("PING\r\n"), "+PONG\r\n");
    assert!(client.call_raw("INFO server\r\n").contains("redis_mode:standalone"));
    stop(running);
}

#[test]
fn protocol_error_closes_and_a_half_closed_client_gets_its_replies() {
    let node = Node::start();
    let running = proxy(&node);
    let mut client = Client::connect(running.addr());
    client.send(b"SET k v\r\nGET k\r\n*1\r\n:1\r\nGET k\r\n").unwrap();
    assert_eq!(client.rest_until_eof(), "+OK\r\n$1\r\nv\r\n-ERR Protocol error: expected '$', got ':'\r\n");
    let mut client = Client::connect(running.addr());
    client.send(b"GET k\r\nGET k\r\nGET").unwrap();
    client.sender().shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.rest_until_eof(), "$1\r\nv\r\n$1\r\nv\r\n");
    stop(running);
}

#[test]
fn silent_node_costs_an_error_in_time_and_stopping_is_bounded() {
    let node = Node::start();
    let running = start(ProxyOptions { deadline: Duration::from_millis(300), ..options(node.addr) }).unwrap();
    wait_until_ready(&running);
    let mut client = Client::connect(running.addr());
    assert_eq!(client.call_raw("SET a 1\r\n"), "+OK\r\n");
    node.is_silent.store(true, Ordering::Relaxed);
    let [write, read] = [client.call_raw("SET a 2\r\n"), client.call_raw("GET a\r\n")];
    assert!(write.starts_with("-ERR outcome unknown: "), "{write}");
    assert!(read.starts_with("-CLUSTERDOWN "), "{read}");
    node.is_silent.store(false, Ordering::Relaxed);
    while client.call_raw("SET a 3\r\n") != "+OK\r\n" {}
    assert_eq!(client.call_raw("GET a\r\n"), "$1\r\n3\r\n");
    let addr = running.addr();
    stop(running);
    assert_eq!(client.rest_until_eof(), "");
    assert!(TcpStream::connect(addr).is_err(), "nobody listens any more");
}

#[test]
fn a_stop_answers_all_that_was_read_and_executes_nothing_else() {
    // Far more than sockets hold: the client writes all of it before it reads.
    const COUNT: usize = 1 << 20;
    let node = Node::start();
    let running = proxy(&node);
    let value = "v".repeat(20_000);
    let mut busy = Client::connect(running.addr());
    assert_eq!(busy.call_raw(&format!("SET big {value}\r\n")), "+OK\r\n");
    let mut idle = Client::connect(running.addr());
    assert_eq!(idle.call_raw("PING\r\n"), "+PONG\r\n");
    let mut writing = busy.sender();
    let writer = std::thread::spawn(move || writing.write_all(&b"INCR n\r\nGET big\r\n".repeat(COUNT)));
    while node.number("n") < 20 {
        std::thread::yield_now();
    }
    let listen = running.addr();
    let stopping = std::thread::spawn(move || stop(running));
    assert_eq!(idle.rest_until_eof(), "");
    // Another proxy can take the port while this one is still answering a client.
    let next = loop {
        match start(ProxyOptions { listen, ..options(node.addr) }) {
            Ok(next) => break next,
            Err(error) => assert!(matches!(error, ServerError::Listen { .. }), "{error}"),
        }
    };
    writer.join().unwrap().expect("the proxy takes what it throws away");
    let replies = busy.rest_until_eof();
    stopping.join().unwrap();
    let mut expected = String::new();
    for n in 1..=node.number("n") {
        expected += &format!(":{n}\r\n${}\r\n{value}\r\n", value.len());
    }
    // The input may have ended between the two commands of a pair.
    let is_answered = replies == expected
        || Some(replies.as_str()) == expected.strip_suffix(&format!("${}\r\n{value}\r\n", value.len()));
    assert!(is_answered, "{} bytes of replies, {} were expected", replies.len(), expected.len());
    assert!(node.number("n") < COUNT, "all was read before the stop");
    stop(next);
}

#[test]
fn cannot_start_without_seeds_or_on_a_taken_port() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = listener.local_addr().unwrap();
    assert!(matches!(start(ProxyOptions::new(listen, Vec::new())), Err(ServerError::NoSeeds)));
    let options = ProxyOptions::new(listen, vec!["127.0.0.1:1".to_owned()]);
    assert!(matches!(start(options), Err(ServerError::Listen { addr, .. }) if addr == listen));
}

#[test]
fn a_new_map_arrives_while_requests_keep_calling_for_it() {
    let (old, new) = (Node::start_as("n1", 3), Node::start_as("n2", 4));
    let running = proxy(&old);
    old.moved.get_or_init(|| Moved { map: new.map(), refusals: Mutex::new(0), refused: Condvar::new() });
    assert_eq!(Client::connect(running.addr()).call_raw("INCR a\r\n"), ":1\r\n");
    assert_eq!((old.number("a"), new.number("a")), (0, 1));
}

/// A node that is isolated from the others still answers, but never has a newer map.
#[test]
#[expect(clippy::disallowed_methods, reason = "the deadline of a test with real threads")]
fn a_node_without_news_is_not_the_only_one_asked_for_maps() {
    // At startup, each of the proxy's two workers makes the map fetcher skip one node.
    let nodes = [Node::start(), Node::start(), Node::start(), Node::start_as("n2", 4)];
    let seeds = nodes.iter().map(|node| node.addr.to_string()).collect();
    let running = start(ProxyOptions { seeds, workers: 2, ..options(nodes[0].addr) }).unwrap();
    let (mut client, begun) = (Client::connect(running.addr()), Instant::now());
    while !client.call_raw("RINGFORT MAP\r\n").contains("\"n2\"") {
        assert!(begun.elapsed() < PATIENCE, "the proxy keeps the old map");
    }
}

#[test]
fn a_slow_change_of_the_map_is_waited_for() {
    let running = proxy(&Node::start());
    assert_eq!(Client::connect(running.addr()).call_raw("CONFIG SET timeout 7\r\n"), "+OK\r\n");
}
