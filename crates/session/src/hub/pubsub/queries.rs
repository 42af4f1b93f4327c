//! PUBSUB queries: the hub asks the leaders and combines their answers. If a leader changes meanwhile, the query starts
//! again.
//!
//! A proxy stands for the whole cluster, so its answer is the total. Cluster clients add up the answers of the nodes, so
//! each subscriber must count on exactly one of them: on its own node, or, if it uses a proxy, on the node that leads its
//! channel. A node's hub therefore counts the node's clients itself and asks only the leaders on its own node, which tell
//! such a hub only of the proxies' subscribers.

use crate::commands::pubsub::Query;
use crate::hub::{Caller, Hub, HubClients};
use crate::link::{Failure, LinkId};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Glob, Protocol, ReplyWriter, error_reply};
use ringfort_wire::frame::Reader;
use ringfort_wire::hub::{HubRequest, NAMES_BYTES_MAX, RECEIVERS, Topic};

const TOO_MANY: &str = "ERR too many channels match; use a narrower pattern";

/// The kind of port on which a query arrived, which decides whose subscribers it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Proxy,
    Node,
    /// The port of this worker, which clients see as a node of its own.
    Worker(u16),
}

#[derive(Debug, Clone, Copy)]
enum Asker {
    Client(Caller),
    /// The host, with the id of its question.
    Host(u64),
}

#[derive(Debug)]
struct PendingQuery {
    asker: Asker,
    port: Port,
    query: Query,
    /// The partitions whose leaders were asked.
    partitions: OrderedSet<u16>,
    deadline_us: u64,
}

#[derive(Debug, Default)]
struct Answers {
    missing: usize,
    counts: Vec<u64>,
    names: OrderedSet<Vec<u8>>,
    bytes: usize,
    is_cut_short: bool,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct Queries {
    unsent: Vec<PendingQuery>,
    asked: OrderedMap<u64, (PendingQuery, Answers)>,
    last_number: u64,
}

impl Queries {
    pub(in crate::hub) fn resend(&mut self, partition: u16) {
        for (number, (question, answers)) in core::mem::take(&mut self.asked) {
            if question.partitions.contains(&partition) {
                self.unsent.push(question);
            } else {
                self.asked.insert(number, (question, answers));
            }
        }
    }
}

impl Hub {
    pub(in crate::hub) fn query(&mut self, caller: Caller, query: Query, lone_worker: Option<u16>) {
        let port =
            if self.home.is_some() { lone_worker.map_or(Port::Node, Port::Worker) } else { Port::Proxy };
        self.add_query(Asker::Client(caller), port, query);
    }

    /// Starts a query for a [question](Hub::ask) of a proxy.
    pub(in crate::hub) fn query_for_host(&mut self, id: u64, query: Query) {
        self.add_query(Asker::Host(id), Port::Proxy, query);
    }

    fn add_query(&mut self, asker: Asker, port: Port, query: Query) {
        let (partitions, deadline_us) = (OrderedSet::new(), self.now_us + self.deadline_us);
        self.queries.unsent.push(PendingQuery { asker, port, query, partitions, deadline_us });
        (self.has_channels, self.has_changes) = (true, true);
    }

    /// The partitions whose leaders answer a query.
    fn partitions_for(&self, query: &Query) -> OrderedSet<u16> {
        match query {
            Query::Subscribers(topic, names) => {
                names.iter().map(|name| self.partition_of_channel(*topic, name)).collect()
            }
            Query::Receivers(topic, name) => [self.partition_of_channel(*topic, name)].into(),
            Query::Channels(Topic::Channel, _) | Query::Patterns => [self.last_partition()].into(),
            Query::Channels(..) => self.all_partitions().collect(),
        }
    }

    pub(in crate::hub) fn take_answer(&mut self, question: u64, part: u32, count: u64, names: &[u8]) {
        let Some((_, answers)) = self.queries.asked.get_mut(&question) else { return };
        answers.missing = answers.missing.saturating_sub(1);
        self.has_changes |= answers.missing == 0;
        // A count has an entry in `counts`. Any other answer is a list of channels.
        if let Some(counted) = answers.counts.get_mut(part as usize) {
            *counted = counted.saturating_add(count);
            return;
        }
        answers.bytes += names.len();
        let mut r = Reader::new(if answers.bytes <= NAMES_BYTES_MAX { names } else { &[] }, "channels");
        answers.is_cut_short |=
            !(0..count).all(|_| r.bytes().map(|name| answers.names.insert(name.to_vec())).is_ok());
    }

    pub(in crate::hub) fn settle_queries(&mut self, clients: &mut impl HubClients) {
        let mut ended = Vec::new();
        for mut question in core::mem::take(&mut self.queries.unsent) {
            // Choose the partitions only now, because they may have split while the query waited.
            question.partitions = self.partitions_for(&question.query);
            match question.partitions.iter().find(|p| self.leader(**p).is_none()) {
                None => self.send_query(question),
                Some(_) if self.now_us < question.deadline_us => self.queries.unsent.push(question),
                Some(&partition) => {
                    ended.push((question.asker, error_reply(Failure::NotExecuted.text(partition))))
                }
            }
        }
        self.queries.asked.retain(|_, (PendingQuery { asker, query, deadline_us, .. }, answers)| {
            let reply = match answers.missing {
                0 if answers.is_cut_short => error_reply(TOO_MANY),
                0 => reply(query, answers),
                _ if self.now_us < *deadline_us => return true,
                _ => error_reply("CLUSTERDOWN a node did not answer in time"),
            };
            ended.push((*asker, reply));
            false
        });
        for (asker, reply) in ended {
            match asker {
                Asker::Client(caller) => caller.answer(&reply, clients),
                Asker::Host(id) => self.replies.push((id, reply)),
            }
        }
    }

    fn send_query(&mut self, asked: PendingQuery) {
        self.queries.last_number += 1;
        let (question, port) = (self.queries.last_number, asked.port);
        let mut answers = self.own_answers(&asked);
        let links: OrderedSet<_> =
            asked.partitions.iter().filter_map(|p| self.leader_behind(port, *p)).collect();
        let to_all = |request| links.iter().map(|link| (*link, request)).collect();
        let requests: Vec<(LinkId, HubRequest<'_>)> = match &asked.query {
            Query::Channels(topic, pattern) => to_all(HubRequest::List { question, topic: *topic, pattern }),
            Query::Patterns if port == Port::Proxy => {
                to_all(HubRequest::Count { question, part: 0, topic: Topic::Pattern, name: b"" })
            }
            // A pattern counts once even if both the node's clients and those of proxies have it, so names are needed.
            Query::Patterns => to_all(HubRequest::List { question, topic: Topic::Pattern, pattern: b"*" }),
            Query::Receivers(topic, name) => {
                to_all(HubRequest::Count { question, part: RECEIVERS, topic: *topic, name })
            }
            Query::Subscribers(topic, names) => (0..)
                .zip(names)
                .filter_map(|(part, name)| {
                    let link = self.leader_behind(port, self.partition_of_channel(*topic, name))?;
                    Some((link, HubRequest::Count { question, part, topic: *topic, name }))
                })
                .collect(),
        };
        answers.missing = requests.len();
        requests.iter().for_each(|(link, request)| self.links.send(*link, request));
        self.queries.asked.insert(question, (asked, answers));
    }

    /// The link to a partition's leader, if `port` answers for that leader.
    fn leader_behind(&self, port: Port, partition: u16) -> Option<LinkId> {
        let (link, _) = self.leader(partition)?;
        let is_home = self.links.node(link) == self.home.as_ref();
        match port {
            Port::Proxy => Some(link),
            Port::Node => is_home.then_some(link),
            Port::Worker(worker) => (is_home && link.worker == worker).then_some(link),
        }
    }

    /// Starts the answers with the subscribers that a node's port counts itself.
    fn own_answers(&self, PendingQuery { query, port, .. }: &PendingQuery) -> Answers {
        let (mut answers, pushes) = (Answers::default(), self.shared.all().pushes());
        let (topic, pattern) = match query {
            Query::Subscribers(topic, names) => {
                let count = |name: &Vec<u8>| match port {
                    Port::Proxy => 0,
                    Port::Node => pushes.subscribers(*topic, name),
                    Port::Worker(_) => self.subscribed_names.subscribers(*topic, name),
                };
                return Answers { counts: names.iter().map(count).collect(), ..answers };
            }
            Query::Receivers(..) => return Answers { counts: vec![0], ..answers },
            Query::Patterns if *port == Port::Proxy => return Answers { counts: vec![0], ..answers },
            Query::Patterns => (Topic::Pattern, &b"*"[..]),
            Query::Channels(topic, pattern) => (*topic, &pattern[..]),
        };
        let names = match port {
            Port::Proxy => return answers,
            Port::Node => pushes.list(topic),
            Port::Worker(_) => self.subscribed_names.list(topic),
        };
        // Without a pattern Redis lists the empty name too.
        let glob = Glob::new(pattern);
        for name in names.iter().filter(|name| pattern == b"*" || glob.is_match(name)) {
            answers.bytes += name.len();
            answers.is_cut_short = NAMES_BYTES_MAX < answers.bytes;
            if answers.is_cut_short {
                break;
            }
            answers.names.insert(name.to_vec());
        }
        answers
    }
}

/// Encodes the reply, which is the same in both protocols.
fn reply(query: &Query, answers: &Answers) -> Vec<u8> {
    let mut reply = Vec::new();
    let mut out = ReplyWriter::new(&mut reply, Protocol::Resp2);
    match query {
        Query::Channels(..) => {
            out.array(answers.names.len());
            answers.names.iter().for_each(|name| out.bulk(name));
        }
        Query::Patterns | Query::Receivers(..) => {
            out.integer(answers.counts.first().map_or(answers.names.len() as i64, |n| n.cast_signed()))
        }
        Query::Subscribers(_, names) => {
            out.array(2 * names.len());
            for (name, count) in names.iter().zip(&answers.counts) {
                out.bulk(name);
                out.integer(count.cast_signed());
            }
        }
    }
    reply
}
