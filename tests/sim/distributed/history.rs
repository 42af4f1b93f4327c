//! Checks the replies to the workload's requests: each as it arrives, and all of them at the end of the run.

use super::Tags;
use super::moments::Expiries;
use super::moves::{Elements, NO_SUCH_KEY, View};
use super::request::{ACCOUNTS, Action, List, Request, Role};
use crate::client::classify_reply;
use crate::laws;
use ringfort_loadgen::serial::{self, Operation, Outcome, Step};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::reply::Value;

/// A request that has been sent.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) request: Request,
    connection: u64,
    invoked: u64,
    /// The role of each command.
    roles: Vec<Role>,
    pub(crate) replies: Vec<Value>,
}

impl Sent {
    pub(crate) fn is_answered(&self) -> bool {
        self.replies.len() == self.roles.len()
    }

    /// Whether one of the replies is an error with this code.
    pub(crate) fn has_error(&self, code: &str) -> bool {
        self.replies.iter().filter_map(Value::as_error).any(|error| error.contains(code))
    }

    fn reply(&self, role: Role) -> Option<&Value> {
        self.replies.get(self.roles.iter().position(|other| *other == role)?)
    }

    /// The reply to each action, or else how the request has failed.
    fn results(&self, now: u64) -> Result<(Outcome, Vec<&Value>), String> {
        let last = self.reply(if self.request.is_transaction { Role::Exec } else { Role::Action });
        let outcome = match last {
            None => Outcome::Unknown,
            Some(Value::Error(_)) if matches!(self.request.actions[..], [Action::Unchecked(_)]) => {
                Outcome::Unknown
            }
            Some(Value::Error(error)) if error.starts_with("CROSSSLOT") => Outcome::NotExecuted,
            Some(Value::Error(error))
                if error.starts_with("NOSCRIPT")
                    && matches!(&self.request.actions[..], [Action::Script(script)] if script.is_sent_by_name()) =>
            {
                Outcome::NotExecuted
            }
            Some(reply @ Value::Error(error)) if error == NO_SUCH_KEY => {
                return Ok((Outcome::Done(now), vec![reply]));
            }
            Some(error @ Value::Error(_)) => match classify_reply(error)? {
                crate::history::Outcome::Failed => Outcome::NotExecuted,
                _ => Outcome::Unknown,
            },
            Some(Value::Null) if self.request.watched.is_some() => Outcome::NotExecuted,
            Some(reply) if !self.request.is_transaction => return Ok((Outcome::Done(now), vec![reply])),
            Some(reply) => {
                let queued = self.roles.iter().skip_while(|role| **role != Role::Multi).skip(1);
                let replies = reply.elements().filter(|replies| replies.len() + 1 == queued.clone().count());
                let replies = replies.ok_or("EXEC has not answered each command")?.iter().zip(queued);
                let replies = replies.filter_map(|(reply, role)| (*role == Role::Action).then_some(reply));
                return Ok((Outcome::Done(now), replies.collect()));
            }
        };
        Ok((outcome, Vec::new()))
    }
}

/// What is known of an expiring key.
#[derive(Debug)]
struct Expiring {
    /// When its creation was answered.
    created: u64,
    /// When the first request that began after that found it absent.
    gone: Option<u64>,
}

/// What the clients have sent and received.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Counts sends and answers, and so orders them exactly.
    clock: u64,
    operations: Vec<Operation>,
    /// The length that each connection's last answered command has left each list with.
    lengths: OrderedMap<(u64, List), usize>,
    expiring: OrderedMap<usize, Expiring>,
    expiries: Expiries,
    /// The values of conditional appends in scripts with an unknown outcome.
    conditional: OrderedSet<u64>,
    pub(crate) elements: Elements,
    /// Whether keys may be evicted, so that the bank does not balance.
    pub(crate) evicts: bool,
}

impl History {
    pub(crate) fn send(&mut self, request: Request, connection: u64, tags: &Tags) -> Sent {
        self.clock += 1;
        for (action, _) in request.calls() {
            if let Action::Pool(action) = action {
                self.elements.send(*action);
            }
        }
        let roles = request.commands_with_roles(tags).into_iter().map(|(_, role)| role).collect();
        Sent { request, connection, invoked: self.clock, roles, replies: Vec::new() }
    }

    /// Records a request that is answered, or whose connection is gone. Returns whether it is known to be executed.
    pub(crate) fn record(&mut self, sent: &Sent, tags: &Tags) -> Result<bool, String> {
        self.clock += 1;
        self.add_operation(sent, tags).map_err(|error| format!("transactions: {error}; {sent:?}"))
    }

    fn add_operation(&mut self, sent: &Sent, tags: &Tags) -> Result<bool, String> {
        let (outcome, replies) = sent.results(self.clock)?;
        let mut steps = Vec::new();
        // EXEC succeeds only over an unchanged list, so the earlier read counts as one of the transaction.
        if let (Outcome::Done(_), Some(list), Some(Value::Simple(_)), Some(read @ Value::Array(_))) =
            (outcome, sent.request.watched, sent.reply(Role::Watch), sent.reply(Role::ReadWatched))
        {
            steps.push(Step::Read { key: list.name(tags), values: numbers(read)? });
        }
        let mut view = View::new(sent.invoked, self.clock);
        let executed = executed(&sent.request, &replies)?;
        self.expiries
            .check(&executed, sent.invoked, self.clock)
            .map_err(|violation| violation.to_string())?;
        for (action, reply) in executed {
            self.check_reply(sent, action, reply)?;
            match action {
                Action::Append { list, value, .. } => {
                    steps.push(Step::Append {
                        key: list.name(tags),
                        value: *value,
                        length: Some(number(reply)?),
                    });
                }
                Action::Read(list) => {
                    steps.push(Step::Read { key: list.name(tags), values: numbers(reply)? })
                }
                Action::Pool(action) => self.elements.check_reply(*action, reply, &mut view, tags)?,
                _ => {}
            }
        }
        for (action, is_conditional) in sent.request.calls() {
            match (action, outcome) {
                (Action::Append { list, value, .. }, Outcome::Unknown | Outcome::NotExecuted) => {
                    steps.push(Step::Append { key: list.name(tags), value: *value, length: None });
                    self.conditional.extend(is_conditional.then_some(value));
                }
                (Action::Pool(action), Outcome::Done(_) | Outcome::NotExecuted) => {
                    self.elements.settle(*action)
                }
                _ => {}
            }
        }
        self.operations.push(Operation::new(sent.invoked, outcome, steps).on_connection(sent.connection));
        Ok(matches!(outcome, Outcome::Done(_)))
    }

    fn check_reply(&mut self, sent: &Sent, action: &Action, reply: &Value) -> Result<(), String> {
        let mut follows = |list: &List, before: usize, after: usize| {
            laws::client_order(self.lengths.insert((sent.connection, *list), after).unwrap_or(0), before)
        };
        let law = match action {
            Action::Unchecked(_) => Ok(()),
            Action::Pool(_) if reply.as_error() == Some(NO_SUCH_KEY) => Ok(()),
            _ if reply.as_error().is_some() => {
                return Err(format!("{action:?} has failed within its transaction"));
            }
            Action::Append { list, .. } => follows(list, number::<usize>(reply)? - 1, number(reply)?),
            Action::Read(list) => follows(list, numbers::<u64>(reply)?.len(), numbers::<u64>(reply)?.len()),
            Action::Audit if !self.evicts => audit(&numbers(reply)?),
            Action::Create { key, .. } => {
                self.expiring.insert(*key, Expiring { created: self.clock, gone: None });
                Ok(())
            }
            Action::Exists(key) | Action::Prolong { key, .. } => {
                let (is_there, known) = (*reply == Value::Integer(1), self.expiring.get_mut(key));
                let Some(known) = known.filter(|known| known.created < sent.invoked) else { return Ok(()) };
                if !is_there {
                    known.gone.get_or_insert(self.clock);
                }
                laws::nothing_returns(known.gone.is_some_and(|gone| gone < sent.invoked), is_there)
            }
            Action::CreateTimed { .. }
            | Action::Expiry(_)
            | Action::Add { .. }
            | Action::Stamp(_)
            | Action::Audit
            | Action::Pool(_)
            | Action::Script(_) => Ok(()),
        };
        law.map_err(|violation| violation.to_string())
    }

    /// Fails unless one serial order that keeps real time explains all replies.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        // A conditional append that no read shows was skipped, even if the rest of its script took effect.
        for step in self.operations.iter().flat_map(|operation| &operation.steps) {
            if let Step::Read { values, .. } = step {
                self.conditional.retain(|value| !values.contains(value));
            }
        }
        let is_skipped =
            |step: &Step| matches!(step, Step::Append { value, .. } if self.conditional.contains(value));
        self.operations.iter_mut().for_each(|operation| operation.steps.retain(|step| !is_skipped(step)));
        let violation = serial::check(&self.operations).into_iter().next();
        violation.map_or(Ok(()), |violation| Err(format!("strict serializability: {violation}")))
    }
}

/// Pairs the replies of a request with its actions, and those of a script with the calls that it has made.
fn executed<'a>(request: &'a Request, replies: &[&'a Value]) -> Result<Vec<(&'a Action, &'a Value)>, String> {
    let mut executed = Vec::new();
    for (action, reply) in request.actions.iter().zip(replies) {
        match action {
            Action::Script(script) => executed.extend(script.executed(reply)?),
            _ => executed.push((action, *reply)),
        }
    }
    Ok(executed)
}

fn audit(values: &[i64]) -> laws::CheckResult {
    let (accounts, stamps) = values.split_at(ACCOUNTS);
    let sum = |sign: i64| accounts.iter().filter(|n| n.signum() == sign).map(|n| n.unsigned_abs()).sum();
    laws::whole_transactions(sum(1), sum(-1))?;
    stamps
        .iter()
        .try_for_each(|stamp| laws::whole_transactions(stamps[0].unsigned_abs(), stamp.unsigned_abs()))
}

/// Parses a reply as a number. Nil counts as 0.
pub(super) fn number<T: std::str::FromStr>(reply: &Value) -> Result<T, String> {
    let text = match reply {
        Value::Null => "0".to_owned(),
        Value::Integer(n) => n.to_string(),
        _ => String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned(),
    };
    text.parse().map_err(|_| format!("{reply:?} is no number"))
}

pub(super) fn numbers<T: std::str::FromStr>(reply: &Value) -> Result<Vec<T>, String> {
    reply.elements().ok_or_else(|| format!("{reply:?} is no array"))?.iter().map(number).collect()
}
