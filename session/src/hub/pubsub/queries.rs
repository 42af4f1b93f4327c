//! PUBSUB queries: the hub asks the leaders and combines their answers. If a leader changes meanwhile, the query starts
//! again.

use crate::commands::pubsub::Query;
use crate::hub::{Caller, Hub, HubClients};
use crate::link::Failure;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_wire::frame::Reader;
use ringfort_wire::hub::{HubRequest, NAMES_BYTES_MAX, Topic};
use std::collections::{BTreeMap, BTreeSet};

const TOO_MANY: &str = "ERR too many channels match; use a narrower pattern";

#[derive(Debug)]
struct PendingQuery {
    caller: Caller,
    query: Query,
    /// The partitions whose leaders were asked.
    partitions: BTreeSet<u16>,
    deadline_us: u64,
}

#[derive(Debug, Default)]
struct Answers {
    missing: usize,
    counts: Vec<u64>,
    names: BTreeSet<Vec<u8>>,
    bytes: usize,
    is_cut_short: bool,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct Queries {
    unsent: Vec<PendingQuery>,
    asked: BTreeMap<u64, (PendingQuery, Answers)>,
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
    pub(in crate::hub) fn query(&mut self, caller: Caller, query: Query) {
        let (partitions, deadline_us) = (BTreeSet::new(), self.now_us + self.deadline_us);
        self.queries.unsent.push(PendingQuery { caller, query, partitions, deadline_us });
        (self.has_channels, self.has_changes) = (true, true);
    }

    /// The partitions whose leaders answer a query.
    fn partitions_for(&self, query: &Query) -> BTreeSet<u16> {
        match query {
            Query::Subscribers(topic, names) => {
                names.iter().map(|name| self.partition_of_channel(*topic, name)).collect()
            }
            Query::Channels(Topic::Channel, _) | Query::Patterns if !self.routing.is_by_slot() => {
                [self.last_partition()].into()
            }
            Query::Channels(..) => self.all_partitions().collect(),
            // While PUBLISH goes by slot, every worker has all patterns, so any one leader can answer.
            Query::Patterns => {
                [self.all_partitions().find(|p| self.leader(*p).is_some()).unwrap_or(0)].into()
            }
        }
    }

    pub(in crate::hub) fn take_answer(&mut self, question: u64, part: u32, count: u64, names: &[u8]) {
        let Some((_, answers)) = self.queries.asked.get_mut(&question) else { return };
        answers.missing = answers.missing.saturating_sub(1);
        self.has_changes |= answers.missing == 0;
        // A count has an entry in `counts`. Any other answer is a list of channels.
        if let Some(counted) = answers.counts.get_mut(part as usize) {
            *counted = count;
            return;
        }
        answers.bytes += names.len();
        let mut r = Reader::new(if answers.bytes <= NAMES_BYTES_MAX { names } else { &[] }, "channels");
        answers.is_cut_short |=
            !(0..count).all(|_| r.bytes().map(|name| answers.names.insert(name.to_vec())).is_ok());
    }

    pub(in crate::hub) fn settle_queries(&mut self, clients: &mut impl HubClients) {
        for mut question in core::mem::take(&mut self.queries.unsent) {
            // Choose the partitions only now, because the level may have risen while the query waited.
            question.partitions = self.partitions_for(&question.query);
            match question.partitions.iter().find(|p| self.leader(**p).is_none()) {
                None => self.send_query(question),
                Some(_) if self.now_us < question.deadline_us => self.queries.unsent.push(question),
                Some(&partition) => question.caller.fail(&Failure::NotExecuted.text(partition), clients),
            }
        }
        self.queries.asked.retain(|_, (PendingQuery { caller, query, deadline_us, .. }, answers)| {
            match answers.missing {
                0 if answers.is_cut_short => caller.fail(TOO_MANY, clients),
                0 => caller.answer(&reply(query, answers), clients),
                _ if self.now_us < *deadline_us => return true,
                _ => caller.fail("CLUSTERDOWN a node did not answer in time", clients),
            }
            false
        });
    }

    fn send_query(&mut self, asked: PendingQuery) {
        self.queries.last_number += 1;
        let question = self.queries.last_number;
        let links: BTreeSet<_> = asked.partitions.iter().filter_map(|p| Some(self.leader(*p)?.0)).collect();
        let mut send_to_all = |request| links.iter().for_each(|link| self.links.send(*link, &request));
        let (missing, counts) = match &asked.query {
            Query::Channels(topic, pattern) => {
                send_to_all(HubRequest::List { question, topic: *topic, pattern });
                (links.len(), 0)
            }
            Query::Patterns => {
                send_to_all(HubRequest::Count { question, part: 0, topic: Topic::Pattern, name: b"" });
                (1, 1)
            }
            Query::Subscribers(topic, names) => {
                for (part, name) in (0..).zip(names) {
                    if let Some((link, _)) = self.leader(self.partition_of_channel(*topic, name)) {
                        self.links.send(link, &HubRequest::Count { question, part, topic: *topic, name });
                    }
                }
                (names.len(), names.len())
            }
        };
        let answers = Answers { missing, counts: vec![0; counts], ..Answers::default() };
        self.queries.asked.insert(question, (asked, answers));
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
        Query::Patterns => out.integer(answers.counts[0].cast_signed()),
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
