//! Draws and encodes the operations of the list-append workload, and decodes their replies. It does no I/O.

use ringfort_resp::reply::Value;
use ringfort_resp::write_command;

use super::{LISTS, Round};
use crate::check::client::is_refusal;
use crate::rng::Rng;
use crate::serial::{Operation, Outcome, Step};

/// Maximum number of commands on lists in one transaction.
const COMMANDS_MAX: usize = 5;

/// A transaction, or one plain command.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) is_transaction: bool,
    commands: Vec<Command>,
}

#[derive(Debug, Clone, Copy)]
enum Command {
    Select(u8),
    /// RPUSH of a value to the list with this index in [`LISTS`].
    Append(usize, u64),
    Read(usize),
    Delete(usize),
}

impl Request {
    /// Draws a plain RPUSH or LRANGE, a transaction that only reads, or a transaction that mixes both commands.
    pub(super) fn draw(round: &mut Round, rng: &mut Rng) -> Self {
        let (is_transaction, appends_percent) = match rng.below(6) {
            0 | 1 => (false, 50),
            2 => (true, 0),
            _ => (true, 60),
        };
        let count = if is_transaction { 2 + rng.index(COMMANDS_MAX - 1) } else { 1 };
        let commands = (0..count).map(|_| {
            let list = rng.index(LISTS.len());
            if rng.below(100) >= appends_percent {
                return Command::Read(list);
            }
            round.last_value += 1;
            Command::Append(list, round.last_value)
        });
        Self::new(is_transaction, commands)
    }

    /// A plain LRANGE of the list with this index in [`LISTS`].
    pub(super) fn read(list: usize) -> Self {
        Self::new(false, [Command::Read(list)].into_iter())
    }

    /// A plain DEL of the list with this index in [`LISTS`].
    pub(super) fn delete(list: usize) -> Self {
        Self::new(false, [Command::Delete(list)].into_iter())
    }

    /// Adds the SELECTs that the commands need. The request ends in database 0, where the other workloads run.
    fn new(is_transaction: bool, on_lists: impl Iterator<Item = Command>) -> Self {
        let (mut commands, mut selected) = (Vec::new(), 0);
        for command in on_lists {
            if let Command::Append(list, _) | Command::Read(list) | Command::Delete(list) = command
                && LISTS[list].0 != selected
            {
                selected = LISTS[list].0;
                commands.push(Command::Select(selected));
            }
            commands.push(command);
        }
        commands.extend((selected != 0).then_some(Command::Select(0)));
        Self { is_transaction, commands }
    }

    pub(super) fn is_write(&self) -> bool {
        self.commands.iter().any(|command| matches!(command, Command::Append(..)))
    }

    /// Number of replies that the request gets.
    pub(super) fn replies(&self) -> usize {
        self.commands.len() + if self.is_transaction { 2 } else { 0 }
    }

    pub(super) fn encode(&self, round: &Round, out: &mut Vec<u8>) {
        let key = |list: usize| format!("{}:{}", round.prefix, LISTS[list].1).into_bytes();
        if self.is_transaction {
            write_command(&["MULTI"], out);
        }
        for &each in &self.commands {
            match each {
                Command::Select(database) => write_command(&["SELECT", &database.to_string()], out),
                Command::Append(list, value) => {
                    write_command(&[b"RPUSH".as_slice(), &key(list), value.to_string().as_bytes()], out);
                }
                Command::Read(list) => write_command(&[b"LRANGE".as_slice(), &key(list), b"0", b"-1"], out),
                Command::Delete(list) => write_command(&[b"DEL".as_slice(), &key(list)], out),
            }
        }
        if self.is_transaction {
            write_command(&["EXEC"], out);
        }
    }

    /// Turns the replies into an operation of the history. `replies` is empty if the connection broke.
    ///
    /// # Errors
    /// The replies do not fit the commands. The text describes them.
    pub(super) fn decode(&self, replies: &[Value], invoked: u64, now: u64) -> Result<Operation, String> {
        let deciding = if self.is_transaction {
            replies.last()
        } else {
            replies.iter().find(|r| r.as_error().is_some())
        };
        let results = match deciding {
            None if replies.is_empty() => return Ok(self.unanswered(invoked, Outcome::Unknown)),
            Some(Value::Null) => return Ok(self.unanswered(invoked, Outcome::NotExecuted)),
            Some(Value::Error(text)) => {
                let outcome =
                    if is_refusal(text.as_bytes()) { Outcome::NotExecuted } else { Outcome::Unknown };
                return Ok(self.unanswered(invoked, outcome));
            }
            Some(exec) => exec.elements().unwrap_or_default(),
            None => replies,
        };
        let steps = self.steps(results).ok_or_else(|| format!("{:?} got {results:?}", self.commands))?;
        Ok(Operation::new(invoked, Outcome::Done(now), steps))
    }

    /// The operation of a request that has no results. Only its appends matter.
    pub(super) fn unanswered(&self, invoked: u64, outcome: Outcome) -> Operation {
        let appends = self.commands.iter().filter_map(|command| match *command {
            Command::Append(list, value) => Some(Step::Append { key: name(list), value, length: None }),
            _ => None,
        });
        Operation::new(invoked, outcome, appends.collect())
    }

    fn steps(&self, results: &[Value]) -> Option<Vec<Step>> {
        let number = |value: &Value| std::str::from_utf8(value.as_bytes()?).ok()?.parse().ok();
        let mut steps = Vec::new();
        for (&command, result) in self.commands.iter().zip(results) {
            match (command, result) {
                (Command::Select(_), Value::Simple(_)) | (Command::Delete(_), Value::Integer(_)) => {}
                (Command::Append(list, value), Value::Integer(length)) => {
                    let length = Some(usize::try_from(*length).ok()?);
                    steps.push(Step::Append { key: name(list), value, length });
                }
                (Command::Read(list), Value::Array(values)) => {
                    let values = values.iter().map(number).collect::<Option<_>>()?;
                    steps.push(Step::Read { key: name(list), values });
                }
                _ => return None,
            }
        }
        (results.len() == self.commands.len()).then_some(steps)
    }
}

/// The name of a list in the history, such as `db1:a`.
fn name(list: usize) -> String {
    let (database, name) = LISTS[list];
    format!("db{database}:{name}")
}
