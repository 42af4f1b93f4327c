//! Records what the clients have sent and received, and checks `no_write_after_a_gap` and `one_redis` at the end of a run.

use super::request::{Form, Request};
use super::{PipelineCounts, key_number};
use crate::client::classify_reply;
use crate::history::Outcome;
use crate::laws::no_write_after_a_gap;
use crate::laws::one_redis::{Answer, Call, Chain, KEYS, KeyHistories, Op, Prefix, one_redis};
use ringfort_resp::reply::Value;

/// A request, and what its client was told.
#[derive(Debug)]
struct Sent {
    request: Request,
    /// The same for all requests that were sent together.
    sent_at: u64,
    replies_due: usize,
    end: End,
}

#[derive(Debug)]
enum End {
    Done(Answer),
    NotExecuted,
    Unknown,
}

#[derive(Debug)]
struct Connection {
    /// A cluster port keeps the order only of the commands that succeed.
    is_to_proxy: bool,
    sent: Vec<Sent>,
    /// Number of requests that have all their replies.
    answered: usize,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Counts sends and answers, and so orders them exactly.
    clock: u64,
    connections: Vec<Connection>,
    counts: PipelineCounts,
}

impl History {
    /// Returns the number of a new connection.
    pub(crate) fn connect(&mut self, is_to_proxy: bool) -> usize {
        self.connections.push(Connection { is_to_proxy, sent: Vec::new(), answered: 0 });
        self.connections.len() - 1
    }

    pub(crate) fn unanswered(&self, connection: usize) -> usize {
        let Connection { sent, answered, .. } = &self.connections[connection];
        sent.len() - answered
    }

    pub(crate) fn send(&mut self, connection: usize, pipeline: Vec<Request>) {
        self.clock += 1;
        for request in pipeline {
            let replies_due = request.lines().len();
            self.connections[connection].sent.push(Sent {
                request,
                sent_at: self.clock,
                replies_due,
                end: End::Unknown,
            });
        }
    }

    pub(crate) fn receive(&mut self, connection: usize, reply: &Value) -> Result<(), String> {
        self.clock += 1;
        let Connection { sent, answered, .. } = &mut self.connections[connection];
        let sent = sent.get_mut(*answered).ok_or("a reply that nobody asked for")?;
        let outcome = classify_reply(reply)?;
        sent.replies_due -= 1;
        if sent.replies_due != 0 {
            return Ok(());
        }
        *answered += 1;
        let error = reply.as_error().unwrap_or_default();
        self.counts.gaps += u64::from(error.contains("an earlier write has failed"));
        sent.end = match outcome {
            Outcome::Failed => End::NotExecuted,
            Outcome::Unknown => End::Unknown,
            Outcome::Done(_) => {
                self.counts.answered += 1;
                let numbers = numbers_in(&sent.request, reply);
                let numbers = numbers.ok_or_else(|| format!("{:?} is answered {reply:?}", sent.request))?;
                End::Done(Answer { at: self.clock, numbers })
            }
        };
        Ok(())
    }

    /// Checks the whole run against the values that the keys have had in the logs.
    pub(crate) fn check(&self, histories: &KeyHistories) -> Result<PipelineCounts, String> {
        let (mut chains, mut counts) = (Vec::new(), self.counts);
        for connection in &self.connections {
            let answered = chains.len();
            chains.push(Chain::default());
            for pipeline in connection.sent.chunk_by(|a, b| a.sent_at == b.sent_at) {
                if connection.is_to_proxy {
                    let writes = pipeline.iter().filter(|sent| sent.request.is_write());
                    let executed: Vec<bool> = writes.filter_map(|sent| sent.is_executed(histories)).collect();
                    no_write_after_a_gap(&executed)
                        .map_err(|violation| format!("{violation}: {pipeline:?}"))?;
                }
                counts.unknown_writes += connection.add_calls(pipeline, histories, &mut chains, answered);
            }
        }
        one_redis(&chains, histories).map_err(|violation| violation.to_string())?;
        Ok(counts)
    }
}

impl Connection {
    /// Adds a pipeline's successful requests to the chain `answered`, and the writes that may have taken effect to new chains.
    /// Returns how many of those certainly have.
    fn add_calls(
        &self,
        pipeline: &[Sent],
        histories: &KeyHistories,
        chains: &mut Vec<Chain>,
        answered: usize,
    ) -> u64 {
        let (mut unknown, mut executed, mut is_behind_gap) = (None, 0, false);
        for sent in pipeline {
            let call =
                |answer| Call { ops: sent.request.ops.clone(), sent_at: sent.sent_at, follows: None, answer };
            match &sent.end {
                End::Done(answer) => chains[answered].calls.push(call(Some(answer.clone()))),
                _ if !sent.request.is_write() || is_behind_gap => {}
                _ if sent.is_executed(histories) == Some(false) => is_behind_gap = self.is_to_proxy,
                _ => {
                    // Later reads need not wait for such a write, but the write must wait for all that stood before it.
                    let follows = Some(Prefix { chain: answered, len: chains[answered].calls.len() });
                    let chain = unknown.filter(|_| self.is_to_proxy).unwrap_or_else(|| {
                        chains.push(Chain::default());
                        chains.len() - 1
                    });
                    chains[chain].calls.push(Call { follows, ..call(None) });
                    unknown = Some(chain);
                    executed += u64::from(sent.is_executed(histories).is_some());
                }
            }
        }
        executed
    }
}

impl Sent {
    /// Whether a write has taken effect; `None` for a deletion whose outcome is unknown, because it leaves no value of its own.
    fn is_executed(&self, histories: &KeyHistories) -> Option<bool> {
        let has_left_value = |op: &Op| match op {
            Op::Set(key, value) => Some(histories[*key].contains(value)),
            Op::MSet(keys, value) => Some(histories[keys[0]].contains(value)),
            Op::IncrBy(key, amount) => {
                Some(histories[*key].windows(2).any(|pair| pair[0] + amount == pair[1]))
            }
            _ => None,
        };
        match self.end {
            End::Done(_) => Some(true),
            End::NotExecuted => Some(false),
            End::Unknown => self.request.ops.iter().find_map(has_left_value),
        }
    }
}

/// The numbers in the reply to a request, as [`Op::execute`] gives them; `None` if the reply has another shape.
fn numbers_in(request: &Request, reply: &Value) -> Option<Vec<u64>> {
    let replies = match request.form {
        Form::Plain | Form::Leading => std::slice::from_ref(reply),
        Form::Exec | Form::Script(_) => {
            reply.elements().filter(|replies| replies.len() == request.ops.len())?
        }
    };
    let mut numbers = Vec::new();
    for (op, reply) in request.ops.iter().zip(replies) {
        match op {
            Op::Set(..) | Op::MSet(..) | Op::Flush if matches!(reply, Value::Simple(_)) => {}
            Op::MGet(_) => numbers.extend(reply.elements()?.iter().map(number).collect::<Option<Vec<_>>>()?),
            Op::Keys => {
                let mut found = [0; KEYS];
                for name in reply.elements()? {
                    found[key_number(name.as_bytes()?)?] += 1;
                }
                numbers.extend(found);
            }
            _ => numbers.push(number(reply)?),
        }
    }
    (request.form != Form::Leading || numbers.pop() == Some(0)).then_some(numbers)
}

fn number(reply: &Value) -> Option<u64> {
    match reply {
        Value::Null => Some(0),
        // GETRANGE of a missing key is empty.
        Value::Bulk(bytes) if bytes.is_empty() => Some(0),
        Value::Bulk(bytes) => str::from_utf8(bytes).ok()?.parse().ok(),
        Value::Integer(n) => u64::try_from(*n).ok(),
        _ => None,
    }
}
