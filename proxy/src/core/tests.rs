//! Tests a proxy worker against a model of the nodes, with a virtual clock and a seeded scheduler.
//!
//! A partition is modelled by what consensus guarantees: a single state, a leader that may change or be absent, and
//! sessions that execute only `seq = last + 1`. Links are FIFO until they break. Every APPEND writes a unique token, so
//! the model can count how often it was executed, and GET shows all tokens.

mod batches;
mod changes;
mod chaos;
mod credit;
mod failures;
mod memory;
mod order;
mod slow_replies;
mod splits;

use super::*;
use crate::lane::LANE_REQUESTS_MAX;
use crate::testing;
use ringfort_ordered::map::Entry;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Command, ReplyWriter, reply};
use ringfort_ring::PartitionId;
use ringfort_session::clients::{Address, Clients};
use ringfort_session::meta_requests::META_REQUESTS_MAX;
use ringfort_testing::{Rng, slot_of};
use ringfort_wire::hello::Channel;
use ringfort_wire::many::{self, Answered, ReadMany};
use ringfort_wire::map::MapReplica;
use ringfort_wire::map::split::{splits_of, without_splits};
use ringfort_wire::request::{CREDIT_BYTES, CREDIT_REQUESTS, CommandBody, SESSION_WINDOW};
use ringfort_wire::transaction::Commands;
use ringfort_wire::{FrameKind, Reply, Request, RequestKind, Status, Version, frame};
use std::collections::VecDeque;

const DEADLINE_US: u64 = 5_000_000;
const PARTITIONS: u16 = 16;
/// A key in the partition that the single-scenario tests use.
const KEY: &str = "k1";

/// The rates of faults. Each field is n for a chance of one in n, or 0 for never.
#[derive(Debug, Clone, Copy, Default)]
struct Chaos {
    /// Per step: a leader changes.
    leader: u64,
    /// Per step: a link breaks.
    link: u64,
    /// Per write: the leader replies `Busy`.
    busy: u64,
    /// Per write: the leader executes it, but replies `Retry`.
    retry: u64,
    /// Per write: all sessions of the partition are forgotten.
    forget: u64,
    /// Per write: the leader replies `Refused`.
    refuse: u64,
    /// Per reply: the reply is duplicated.
    twice: u64,
    /// Per step: a partition's disk is full for up to 1 s.
    full: u64,
    /// Per message: it is delayed by up to 200 ms, along with the messages behind it.
    slow: u64,
    /// Per step: a node pauses for up to 3 s, and its links stay open.
    pause: u64,
}

#[derive(Default)]
struct Session {
    last: u64,
    replies: OrderedMap<u64, Vec<u8>>,
}

#[derive(Default)]
struct Group {
    leader: Option<usize>,
    /// The leader refuses writes until this time.
    full_until_us: u64,
    /// Whether the leader never answers.
    is_stuck: bool,
    /// Whether followers never know who the leader is.
    is_hidden: bool,
    /// The commit time of the newest write, which keeps commits in order.
    commit_us: u64,
    sessions: OrderedMap<u64, Session>,
    next_session: u64,
    data: OrderedMap<Vec<u8>, Vec<u8>>,
}

#[derive(Default)]
struct LinkModel {
    /// Incremented when the link breaks. Messages of an older connection never arrive.
    connection: u64,
    is_up: bool,
    /// The arrival time of the newest message in each direction, which keeps the link FIFO.
    to_node_us: u64,
    to_proxy_us: u64,
    unanswered: usize,
}

enum Event {
    Request {
        link: LinkId,
        connection: u64,
        kind: FrameKind,
        body: Vec<u8>,
    },
    /// A write is committed. If its leader has been deposed meanwhile, it may be lost instead.
    Commit {
        link: LinkId,
        connection: u64,
        body: Vec<u8>,
    },
    Reply {
        link: LinkId,
        connection: u64,
        frame: Vec<u8>,
        is_copy: bool,
    },
    LinkUp(LinkId),
    Leader(u16),
    Map,
    Wake,
}

#[derive(Debug, Clone)]
enum Asked {
    Append { key: String, token: String },
    Get { key: String },
    MGet { keys: Vec<String> },
    Del,
    Echo(String),
    DbSize,
}

struct ClientModel {
    id: ClientId,
    asked: VecDeque<(Asked, u64)>,
    /// Every answered command, with its reply.
    history: Vec<(Asked, Vec<u8>)>,
    received: Vec<u8>,
}

struct Sim {
    random: Rng,
    chaos: Chaos,
    now_us: u64,
    proxy: Proxy,
    workers: Vec<u16>,
    paused_until_us: Vec<u64>,
    /// The nodes' map.
    map: ClusterMap,
    groups: Vec<Group>,
    /// The groups before each split.
    parents: Vec<Vec<Group>>,
    links: OrderedMap<LinkId, LinkModel>,
    events: OrderedMap<(u64, u64), Event>,
    next_event: u64,
    clients: Vec<ClientModel>,
    next_token: u64,
    /// How often each token was executed, and the reply it was given.
    executed: OrderedMap<String, (u32, Vec<u8>)>,
    /// The key and token of each executed APPEND, in the order of execution.
    appends: Vec<(String, String)>,
    slowest_us: u64,
}

impl Sim {
    fn new(seed: u64, chaos: Chaos, clients: usize) -> Self {
        let mut random = Rng::new(seed);
        let mut proxy = Proxy::new(seed, DEADLINE_US, Clients::new(1, Default::default()).worker(0));
        assert!(proxy.update_map(testing::map(3, PARTITIONS)));
        let workers: Vec<u16> = (0..3).map(|_| 1 + random.below(3) as u16).collect();
        let groups = (0..PARTITIONS).map(|p| Group {
            leader: Some(usize::from((p + random.below(2) as u16) % 3)),
            next_session: u64::from(p) * 1_000_000 + 1,
            ..Group::default()
        });
        let groups = groups.collect();
        let mut sim = Self {
            random,
            chaos,
            now_us: 1,
            proxy,
            workers,
            paused_until_us: vec![0; 3],
            map: testing::map(3, PARTITIONS),
            groups,
            parents: Vec::new(),
            links: OrderedMap::new(),
            events: OrderedMap::new(),
            next_event: 0,
            clients: Vec::new(),
            next_token: 0,
            executed: OrderedMap::new(),
            appends: Vec::new(),
            slowest_us: 0,
        };
        (0..clients).for_each(|_| sim.add_client());
        sim
    }

    fn add_client(&mut self) {
        let permit = self.proxy.shared.all().accept(u64::MAX).unwrap();
        self.clients.push(ClientModel {
            id: self.proxy.client_open(permit, &Address::default()),
            asked: VecDeque::new(),
            history: Vec::new(),
            received: Vec::new(),
        });
    }

    fn happens(&mut self, one_in: u64) -> bool {
        one_in > 0 && self.random.one_in(one_in)
    }

    fn at(&mut self, time_us: u64, event: Event) {
        self.next_event += 1;
        self.events.insert((time_us, self.next_event), event);
    }

    /// Starts connecting the links that the proxy wants and that do not exist yet.
    fn connect(&mut self) {
        for wanted in self.proxy.wanted_links() {
            if let Entry::Vacant(entry) = self.links.entry(wanted.link) {
                entry.insert(LinkModel::default());
                let delay = self.random.below(20_000);
                self.at(self.now_us + delay, Event::LinkUp(wanted.link));
            }
        }
    }

    fn cut(&mut self, link: LinkId) {
        let model = self.links.get_mut(&link).unwrap();
        if model.is_up {
            model.is_up = false;
            model.connection += 1;
            model.unanswered = 0;
            self.proxy.link_down(link, self.now_us);
            let delay = self.random.below(300_000);
            self.at(self.now_us + delay, Event::LinkUp(link));
        }
    }

    fn disturb(&mut self) {
        if self.happens(self.chaos.leader) {
            let p = self.random.below(u64::from(PARTITIONS)) as u16;
            self.groups[usize::from(p)].leader = None;
            let delay = self.random.below(600_000);
            self.at(self.now_us + delay, Event::Leader(p));
        }
        if self.happens(self.chaos.link) {
            let links: Vec<_> = self.links.keys().copied().collect();
            let link = links[self.random.below(links.len() as u64) as usize];
            self.cut(link);
        }
        if self.happens(self.chaos.full) {
            let p = self.random.below(u64::from(PARTITIONS)) as usize;
            self.groups[p].full_until_us = self.now_us + self.random.below(1_000_000);
        }
        if self.happens(self.chaos.pause) {
            let node = self.random.below(3) as usize;
            self.paused_until_us[node] = self.now_us + self.random.below(3_000_000);
            // The other nodes elect new leaders during the pause.
            for p in 0..PARTITIONS {
                if self.groups[usize::from(p)].leader == Some(node) {
                    self.groups[usize::from(p)].leader = None;
                    let delay = 400_000 + self.random.below(300_000);
                    self.at(self.now_us + delay, Event::Leader(p));
                }
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Wake => {}
            Event::Map => _ = self.proxy.update_map(self.map.clone()),
            Event::Leader(p) => {
                let up: Vec<_> = (0..3).filter(|n| self.paused_until_us[*n] <= self.now_us).collect();
                let group = &mut self.groups[usize::from(p)];
                if group.leader.is_some() {
                    return;
                }
                if up.is_empty() {
                    self.at(self.now_us + 100_000, Event::Leader(p));
                } else {
                    group.leader = Some(up[self.random.below(up.len() as u64) as usize]);
                }
            }
            Event::LinkUp(link) => {
                let workers = self.workers[link.node];
                if link.worker >= workers || self.links[&link].is_up {
                    return;
                }
                if self.proxy.link_up(link, workers, self.now_us) {
                    let model = self.links.get_mut(&link).unwrap();
                    model.is_up = true;
                    (model.to_node_us, model.to_proxy_us) = (self.now_us, self.now_us);
                }
                self.connect();
            }
            Event::Request { link, connection, kind, body } => {
                if self.links[&link].connection == connection {
                    let paused_until_us = self.paused_until_us[link.node];
                    if self.now_us < paused_until_us {
                        // Later requests are postponed to the same time in their order of arrival, so FIFO holds.
                        self.at(paused_until_us, Event::Request { link, connection, kind, body });
                    } else if kind == FrameKind::ReadMany {
                        self.serve_bundle(link, &ReadMany::decode(&body).unwrap());
                    } else {
                        self.serve(link, connection, body);
                    }
                }
            }
            Event::Commit { link, connection, body } => {
                let request = Request::decode(&body).unwrap();
                let p = usize::from(without_splits(request.partition.0));
                let is_leader = self.groups[p].leader == Some(link.node);
                let is_sealed = splits_of(request.partition.0) < self.map.splits();
                let is_deposed = is_sealed || !is_leader && self.random.one_in(2);
                let is_retry = !is_leader || self.happens(self.chaos.retry);
                // After a change of leader the write is either lost or executed, and the proxy cannot tell which.
                let answer = if is_deposed { Err(Status::Retry) } else { self.execute(p, &request) };
                if self.links[&link].connection == connection {
                    let status = match &answer {
                        _ if is_retry => Status::Retry,
                        Ok(reply) => Status::Done(reply),
                        Err(status) => *status,
                    };
                    self.send_reply(link, request.id, status);
                }
            }
            Event::Reply { link, connection, frame, is_copy } => {
                let model = self.links.get_mut(&link).unwrap();
                if model.connection == connection {
                    if !is_copy {
                        model.unanswered -= 1;
                    }
                    let frame = frame::next(&frame, Channel::Requests).unwrap().unwrap();
                    let reply = Reply::decode(frame.body).unwrap();
                    self.proxy.link_reply(link, &reply, self.now_us);
                }
            }
        }
    }

    fn delay_us(&mut self) -> u64 {
        let slow = if self.happens(self.chaos.slow) { self.random.below(200_000) } else { 0 };
        50 + self.random.below(500) + slow
    }

    fn send_reply(&mut self, link: LinkId, id: u64, status: Status<'_>) {
        let mut frame = Vec::new();
        Reply { id, status }.encode(&mut frame);
        let copies = if self.happens(self.chaos.twice) { 2 } else { 1 };
        for copy in 0..copies {
            let delay = self.delay_us();
            let model = self.links.get_mut(&link).unwrap();
            model.to_proxy_us = model.to_proxy_us.max(self.now_us + delay);
            let (time, connection) = (model.to_proxy_us, model.connection);
            self.at(time, Event::Reply { link, connection, frame: frame.clone(), is_copy: copy > 0 });
        }
    }

    /// Answers the parts of a bundle whose partitions the node serves, and declines the others.
    fn serve_bundle(&mut self, link: LinkId, bundle: &ReadMany<'_>) {
        let mut answers = Vec::new();
        for (PartitionId(number), command) in many::parts(bundle.parts) {
            let p = usize::from(without_splits(number));
            let is_served = splits_of(number) == self.map.splits()
                && self.groups[p].leader == Some(link.node)
                && !self.groups[p].is_stuck;
            let reply = is_served.then(|| self.run(p, command));
            many::put_answer(
                &mut answers,
                reply.as_deref().map(|reply| Answered { applied_index: 1, reply }),
            );
        }
        self.send_reply(link, bundle.id, Status::Done(&answers));
    }

    /// Handles a request as a node would.
    fn serve(&mut self, link: LinkId, connection: u64, body: Vec<u8>) {
        let request = Request::decode(&body).unwrap();
        if self.answer_late(link, &request) {
            return;
        }
        let p = usize::from(without_splits(request.partition.0));
        assert_eq!(
            p % usize::from(self.workers[link.node]),
            usize::from(link.worker),
            "a wrong worker was asked"
        );
        let leader = self.groups[p].leader;
        if leader != Some(link.node) {
            // A deposed or uninformed node may know the leader, or not.
            let knows = !self.groups[p].is_hidden && !self.random.one_in(3);
            let hint = leader.filter(|_| knows).map(|n| format!("n{}", n + 1));
            return self.send_reply(link, request.id, Status::NotLeader(hint.as_deref().unwrap_or("")));
        }
        if self.groups[p].is_stuck {
            return;
        }
        let is_write = request.kind == RequestKind::Write;
        if is_write && self.happens(self.chaos.forget) {
            self.groups[p].sessions.clear();
        }
        if is_write && self.happens(self.chaos.busy) {
            return self.send_reply(link, request.id, Status::Busy);
        }
        if request.kind != RequestKind::Read && self.now_us < self.groups[p].full_until_us {
            return self.send_reply(link, request.id, Status::Refused(b"-ERR disk full\r\n"));
        }
        if is_write && self.happens(self.chaos.refuse) {
            return self.send_reply(link, request.id, Status::Refused(b"-ERR disk full\r\n"));
        }
        if request.kind != RequestKind::Read {
            let delay = 100 + self.random.below(1000);
            let group = &mut self.groups[p];
            group.commit_us = group.commit_us.max(self.now_us + delay);
            let time = group.commit_us;
            return self.at(time, Event::Commit { link, connection, body });
        }
        let applied = self.groups[p].sessions.get(&request.session).map(|session| session.last);
        if applied.is_some_and(|last| last < request.seq) {
            // The read waits until the write that it must see is applied.
            return self
                .at(self.now_us + 100, Event::Request { link, connection, kind: FrameKind::Request, body });
        }
        let reply = self.run(p, request.command);
        self.send_reply(link, request.id, Status::Done(&reply));
    }

    fn execute(&mut self, p: usize, request: &Request<'_>) -> Result<Vec<u8>, Status<'static>> {
        // The steps of a transaction have no session.
        if ringfort_wire::distributed::step_of(request.command).is_some() {
            return Ok(self.run(p, request.command));
        }
        if request.kind == RequestKind::OpenSession {
            let group = &mut self.groups[p];
            let id = group.next_session;
            group.next_session += 1;
            group.sessions.insert(id, Session::default());
            return Err(Status::Opened(id));
        }
        let group = &mut self.groups[p];
        let Some(session) = group.sessions.get_mut(&request.session) else { return Err(Status::NoSession) };
        assert!(request.acked < request.seq, "an acknowledged write was sent again");
        assert!(request.seq - request.acked <= SESSION_WINDOW, "the window was passed");
        session.replies.retain(|seq, _| request.acked < *seq);
        if request.seq <= session.last {
            return match session.replies.get(&request.seq) {
                Some(reply) => Ok(reply.clone()),
                // A delayed copy from an earlier round, whose reply is already acknowledged and dropped. No answer to
                // it may do harm.
                None if request.seq.is_multiple_of(2) => Err(Status::NoSession),
                None => Err(Status::Refused(b"-ERR an old copy\r\n")),
            };
        }
        if session.last + 1 < request.seq {
            return Err(Status::Gap(session.last));
        }
        session.last = request.seq;
        let reply = if request.kind == RequestKind::Skip {
            b"+SKIPPED\r\n".to_vec()
        } else {
            self.run(p, request.command)
        };
        let session = self.groups[p].sessions.get_mut(&request.session).unwrap();
        session.replies.insert(request.seq, reply.clone());
        Ok(reply)
    }

    fn run(&mut self, p: usize, command: &[u8]) -> Vec<u8> {
        // Without holds, the writes of a batch go one by one.
        match ringfort_wire::distributed::step_of(command) {
            Some(Command::Hold) => return b"-ERR the model has no transactions\r\n".to_vec(),
            Some(_) => return ringfort_wire::distributed::StepAnswer::Done.to_vec(),
            None => {}
        }
        let body = CommandBody::decode(command).unwrap();
        let args = body.args().unwrap();
        let partitions = self.proxy.map().unwrap().partitions;
        let command = Command::from_u16(body.command).unwrap();
        for key in command.spec().keys_among(args.len() + 1, |i| args[i - 1]) {
            assert_eq!(
                partitions.of(slot_of(args[key - 1])),
                PartitionId(p as u16),
                "a key is in another partition"
            );
        }
        let mut out = Vec::new();
        if body.wants_version() {
            // All partitions count their indexes in the appends of the whole model.
            let is_read = |(key, _): &(String, String)| args.is_empty() || args.contains(&key.as_bytes());
            let changed = self.appends.iter().rposition(is_read).map_or(0, |i| i + 1);
            Version { changed: changed as u64, index: self.appends.len() as u64 }.put(&mut out);
        }
        if command == Command::Exec {
            let replies: Vec<_> = Commands(args[1]).map(|command| self.run(p, command)).collect();
            return [format!("*{}\r\n", replies.len()).into_bytes(), replies.concat()].concat();
        }
        let data = &mut self.groups[p].data;
        let writer = &mut ReplyWriter::new(&mut out, body.protocol);
        match command {
            Command::Append => {
                let value = data.entry(args[0].to_vec()).or_insert_with(|| [args[0], b"="].concat());
                value.extend_from_slice(args[1]);
                writer.integer(value.len() as i64);
                let token = String::from_utf8(args[1].to_vec()).unwrap();
                self.appends.push((String::from_utf8(args[0].to_vec()).unwrap(), token.clone()));
                self.executed.entry(token).or_insert_with(|| (0, out.clone())).0 += 1;
            }
            Command::Get => match data.get(args[0]) {
                Some(value) => writer.bulk(value),
                None => writer.null(),
            },
            Command::MGet => {
                writer.array(args.len());
                for key in &args {
                    match data.get(*key) {
                        Some(value) => writer.bulk(value),
                        None => writer.null(),
                    }
                }
            }
            Command::Del => writer.integer(args.len() as i64),
            Command::Unlink => {
                writer.integer(args.iter().filter(|key| data.remove(**key).is_some()).count() as i64)
            }
            Command::Touch => {
                writer.integer(args.iter().filter(|key| data.contains_key(**key)).count() as i64)
            }
            Command::FlushDb => {
                data.clear();
                writer.ok();
            }
            Command::DbSize => writer.integer(data.len() as i64),
            other => panic!("the model does not know {other:?}"),
        }
        out
    }

    /// Sends a random command from a client.
    fn ask(&mut self, client: usize) {
        let key = |random: &mut Rng| format!("k{}", random.below(12));
        let asked = match self.random.below(10) {
            0..=4 => {
                self.next_token += 1;
                Asked::Append { key: key(&mut self.random), token: format!("<{}>", self.next_token) }
            }
            5 | 6 => Asked::Get { key: key(&mut self.random) },
            7 => Asked::MGet { keys: (0..1 + self.random.below(8)).map(|_| key(&mut self.random)).collect() },
            8 => Asked::Echo(format!("e{}", self.random.next_u64())),
            _ => match self.random.below(8) {
                0 => Asked::DbSize,
                _ => Asked::Del,
            },
        };
        let words: Vec<String> = match &asked {
            Asked::Append { key, token } => vec!["APPEND".into(), key.clone(), token.clone()],
            Asked::Get { key } => vec!["GET".into(), key.clone()],
            Asked::MGet { keys } => core::iter::once("MGET".into()).chain(keys.iter().cloned()).collect(),
            Asked::Del => vec!["DEL".into(), "x1".into(), "x2".into(), "x3".into()],
            Asked::Echo(text) => vec!["ECHO".into(), text.clone()],
            Asked::DbSize => vec!["DBSIZE".into()],
        };
        let model = &mut self.clients[client];
        model.asked.push_back((asked, self.now_us));
        self.proxy.client_data(model.id, format!("{}\r\n", words.join(" ")).as_bytes());
    }

    /// Runs a turn of the proxy, and delivers its output to the modelled nodes and clients.
    fn turn(&mut self) {
        self.proxy.turn(self.now_us);
        self.proxy.check_invariants();
        for link in self.proxy.links_with_output() {
            let mut bytes = Vec::new();
            self.proxy.take_link_output(link, &mut bytes);
            let mut rest = &bytes[..];
            while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
                rest = &rest[frame.consumed..];
                // The model has no subscriptions and no wait queues.
                if frame.kind == FrameKind::HubRequest {
                    continue;
                }
                let delay = self.delay_us();
                let model = self.links.get_mut(&link).unwrap();
                assert!(model.is_up, "frames for a link that is down");
                model.unanswered += 1;
                assert!(model.unanswered <= CREDIT_REQUESTS, "the credit was passed");
                model.to_node_us = model.to_node_us.max(self.now_us + delay);
                let (time, connection) = (model.to_node_us, model.connection);
                self.at(
                    time,
                    Event::Request { link, connection, kind: frame.kind, body: frame.body.to_vec() },
                );
            }
            assert!(rest.is_empty());
        }
        for id in self.proxy.take_touched() {
            let output = self.proxy.client_output(id).to_vec();
            self.proxy.client_sent(id, output.len());
            let client = self.clients.iter_mut().find(|client| client.id == id).unwrap();
            client.received.extend_from_slice(&output);
            while let Some(len) = reply::frame_len(&client.received).unwrap() {
                let reply = client.received.drain(..len).collect();
                let (asked, asked_us) = client.asked.pop_front().expect("a reply answers a command");
                self.slowest_us = self.slowest_us.max(self.now_us - asked_us);
                client.history.push((asked, reply));
            }
        }
        if let Some(at) = self.proxy.next_wakeup_us() {
            self.at(at.max(self.now_us + 1), Event::Wake);
        }
    }

    /// Handles all events up to `end_us`.
    fn run_until(&mut self, end_us: u64) {
        loop {
            self.turn();
            match self.events.first_key_value() {
                Some(((at, _), _)) if *at <= end_us => {
                    self.now_us = self.now_us.max(*at);
                    // Deliver all due events before the next turn, as the shell reads all ready sockets first.
                    while let Some(entry) = self.events.first_entry()
                        && entry.key().0 <= self.now_us
                    {
                        let event = entry.remove();
                        self.handle(event);
                    }
                }
                _ => break,
            }
        }
        self.now_us = end_us;
    }

    fn is_quiet(&self) -> bool {
        self.clients.iter().all(|client| client.asked.is_empty())
    }

    /// Checks the clients' histories: each write ran at most once and as its reply says, and reads kept their order.
    fn check(&self) {
        let mut acknowledged = OrderedSet::new();
        for client in &self.clients {
            // Tokens whose append was acknowledged to this client before, by key.
            let mut own: OrderedMap<&str, Vec<&str>> = OrderedMap::new();
            // Tokens that this client appends later.
            let mut later: OrderedSet<&str> = OrderedSet::new();
            later.extend(client.history.iter().filter_map(|(asked, _)| match asked {
                Asked::Append { token, .. } => Some(&token[..]),
                _ => None,
            }));
            for (asked, reply) in &client.history {
                let text = String::from_utf8_lossy(reply).replace(ringfort_resp::NOT_EXECUTED, "");
                match asked {
                    Asked::Append { key, token } => {
                        later.remove(&token[..]);
                        let executed = self.executed.get(token);
                        let count = executed.map_or(0, |(count, _)| *count);
                        if ["-CLUSTERDOWN", "-TRYAGAIN", "-ERR disk full"]
                            .iter()
                            .any(|it| text.starts_with(it))
                        {
                            assert_eq!(count, 0, "{token} was executed but {text}");
                        } else if text.starts_with("-ERR outcome unknown") {
                            assert!(count <= 1, "{token} was executed {count} times");
                        } else {
                            assert_eq!(count, 1, "{token} was executed {count} times: {text}");
                            assert_eq!(executed.map(|(_, r)| r), Some(reply), "{token} got another's reply");
                            own.entry(key).or_default().push(token);
                            acknowledged.insert(token);
                        }
                    }
                    Asked::Get { key } => check_value(key, &text, own.get(&key[..]), &later),
                    Asked::MGet { keys } if text.starts_with('*') => {
                        let elements = reply::array_elements(reply).unwrap();
                        assert_eq!(elements.len(), keys.len());
                        for (key, element) in keys.iter().zip(elements) {
                            check_value(key, &String::from_utf8_lossy(element), own.get(&key[..]), &later);
                        }
                    }
                    Asked::MGet { .. } => assert!(is_failed_read(&text), "{text}"),
                    Asked::Echo(word) => {
                        assert!(text.contains(word), "{text} is not the reply to ECHO {word}")
                    }
                    Asked::Del => assert!(text == ":3\r\n" || text.starts_with('-'), "{text}"),
                    Asked::DbSize => {
                        assert!(text.starts_with(':') || is_failed_read(&text), "{text}")
                    }
                }
            }
        }
        for (token, (count, _)) in &self.executed {
            assert_eq!(*count, 1, "{token} was executed {count} times");
        }
        assert!(!acknowledged.is_empty(), "nothing was acknowledged");
    }
}

/// Whether a read has timed out, or was refused behind a command that has.
fn is_failed_read(text: &str) -> bool {
    text.starts_with("-CLUSTERDOWN") || text.starts_with("-TRYAGAIN") && text.contains("in time")
}

fn check_value(key: &str, text: &str, own: Option<&Vec<&str>>, later: &OrderedSet<&str>) {
    if is_failed_read(text) {
        return;
    }
    for token in own.into_iter().flatten() {
        assert!(text.contains(token), "the client's own {token} is missing in {key}: {text}");
    }
    for token in text.split_inclusive('>').filter_map(|t| t.find('<').map(|i| &t[i..])) {
        assert!(!later.contains(token), "{key} shows {token}, which its client appends later: {text}");
    }
    assert!(text == "$-1\r\n" || text.contains(&format!("{key}=")), "{text} is not the value of {key}");
}

/// A simulation without random faults, for tests of single scenarios.
struct Quiet(Sim);

impl Quiet {
    fn new(clients: usize) -> Self {
        let mut sim = Sim::new(1, Chaos::default(), clients);
        sim.connect();
        sim.run_until(100_000);
        Self(sim)
    }

    fn group(&mut self) -> &mut Group {
        let p = self.0.proxy.map().unwrap().partitions.of(slot_of(KEY.as_bytes()));
        &mut self.0.groups[usize::from(p.0)]
    }

    /// Passes a client's commands to the proxy, without running a turn.
    fn say(&mut self, client: usize, command: &str) {
        let model = &mut self.0.clients[client];
        for _ in 0..command.matches("\r\n").count() {
            model.asked.push_back((Asked::Del, self.0.now_us));
        }
        self.0.proxy.client_data(model.id, command.as_bytes());
    }

    /// Runs the simulation for `wait_us`, and returns the replies that the client has received.
    fn replies(&mut self, client: usize, wait_us: u64) -> Vec<String> {
        self.0.run_until(self.0.now_us + wait_us);
        let replies = self.0.clients[client].history.drain(..);
        replies.map(|(_, reply)| String::from_utf8(reply).unwrap()).collect()
    }
}

#[test]
fn unlink_and_touch_are_split_and_summed_and_flushdb_goes_everywhere() {
    let mut quiet = Quiet::new(1);
    let keys: Vec<String> = (0..12).map(|n| format!("k{n}")).collect();
    let partitions = quiet.0.proxy.map().unwrap().partitions;
    let used: OrderedSet<_> = keys.iter().map(|key| partitions.of(slot_of(key.as_bytes())).0).collect();
    assert!(2 <= used.len(), "the keys lie in several partitions");
    let all = keys.join(" ");
    let fill: String = keys.iter().map(|key| format!("APPEND {key} x\r\n")).collect();
    quiet.say(0, &fill);
    assert_eq!(quiet.replies(0, 300_000).len(), keys.len());
    quiet.say(0, &format!("TOUCH {all} none k0\r\nUNLINK k0 k1 k2 none\r\nTOUCH {all}\r\nUNLINK {all}\r\n"));
    assert_eq!(quiet.replies(0, 300_000), [":13\r\n", ":3\r\n", ":9\r\n", ":9\r\n"]);
    quiet.say(0, &format!("{fill}FLUSHDB\r\nTOUCH {all}\r\n"));
    assert_eq!(quiet.replies(0, 300_000)[keys.len()..], ["+OK\r\n", ":0\r\n"]);
}
