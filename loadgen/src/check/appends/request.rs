//! Draws and encodes the operations of the list-append workload, and decodes their replies. It does no I/O.

use std::fmt;

use ringfort_resp::reply::Value;
use ringfort_resp::{counted, write_command};

use super::groups::{self, CREATED, DELETED, Verb};
use super::registers::{self, ABSENT, REGISTERS};
use super::{LISTS, Round};
use crate::check::client::is_refusal;
use crate::serial::{Operation, Outcome, Step};
use ringfort_load::rng::Rng;

/// Maximum number of commands on keys in one transaction.
const COMMANDS_MAX: usize = 5;

const UNFIT: &str = "the replies do not fit the commands";
const TORN: &str = "a read found only some keys of an MSET or DEL";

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
    /// A command on the group with this index.
    Group(Verb, usize),
    /// DEL of whatever is left of a group after its round.
    DeleteGroup(usize),
    /// SET or MSET of a value, for the register with this index in [`REGISTERS`].
    Set(usize, u64),
    /// GET or MGET of a register.
    Get(usize),
    DeleteRegister(usize),
}

/// What the commands of a request are drawn from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mix {
    pub(super) writes_percent: u64,
    /// Share of commands on groups. The others are on lists.
    pub(super) groups_percent: u64,
    /// The number of leading [`LISTS`] to use.
    pub(super) lists: usize,
}

impl Request {
    /// Draws a plain RPUSH or LRANGE, a transaction that only reads, or a transaction that mixes both commands.
    pub(super) fn draw(round: &mut Round, rng: &mut Rng) -> Self {
        let (is_transaction, writes_percent) = match rng.below(6) {
            0 | 1 => (false, 50),
            2 => (true, 0),
            _ => (true, 60),
        };
        Self::draw_from(
            Mix { writes_percent, groups_percent: 0, lists: LISTS.len() },
            is_transaction,
            round,
            rng,
        )
    }

    pub(super) fn draw_from(mix: Mix, is_transaction: bool, round: &mut Round, rng: &mut Rng) -> Self {
        let count = if is_transaction { 2 + rng.index(COMMANDS_MAX - 1) } else { 1 };
        Self::new(is_transaction, (0..count).map(|_| Command::draw(mix, round, rng)))
    }

    /// Draws a plain command on a register.
    pub(super) fn draw_on_register(writes_percent: u64, round: &mut Round, rng: &mut Rng) -> Self {
        let register = rng.index(REGISTERS.len());
        if rng.below(100) >= writes_percent {
            return Self::plain(Command::Get(register));
        }
        round.last_value += 1;
        Self::plain(Command::Set(register, round.last_value))
    }

    /// A plain read of each list, group and register.
    pub(super) fn read_all(round: &Round) -> Vec<Self> {
        let groups = (0..round.groups.count()).map(|group| Command::Group(Verb::MGet, group));
        let registers = (0..round.registers()).map(Command::Get);
        (0..LISTS.len()).map(Command::Read).chain(groups).chain(registers).map(Self::plain).collect()
    }

    /// A plain DEL of each list, group and register.
    pub(super) fn delete_all(round: &Round) -> Vec<Self> {
        let groups = (0..round.groups.count()).map(Command::DeleteGroup);
        let registers = (0..round.registers()).map(Command::DeleteRegister);
        (0..LISTS.len()).map(Command::Delete).chain(groups).chain(registers).map(Self::plain).collect()
    }

    fn plain(command: Command) -> Self {
        Self::new(false, [command].into_iter())
    }

    /// Adds the SELECTs that the commands need. The request ends in database 0, where the other workloads run.
    fn new(is_transaction: bool, on_keys: impl Iterator<Item = Command>) -> Self {
        let (mut commands, mut selected) = (Vec::new(), 0);
        for command in on_keys {
            if command.database() != selected {
                selected = command.database();
                commands.push(Command::Select(selected));
            }
            commands.push(command);
        }
        commands.extend((selected != 0).then_some(Command::Select(0)));
        Self { is_transaction, commands }
    }

    pub(super) fn is_write(&self) -> bool {
        self.commands.iter().any(|command| command.unanswered().is_some())
    }

    pub(super) fn has_group(&self) -> bool {
        self.commands.iter().any(|command| matches!(command, Command::Group(..)))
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
                Command::Group(verb, group) => encode_on_group(verb, group, round, out),
                Command::DeleteGroup(group) => encode_on_group(Verb::Del, group, round, out),
                Command::Set(register, value) => {
                    encode_on_register(["SET", "MSET"], register, Some(value), round, out)
                }
                Command::Get(register) => encode_on_register(["GET", "MGET"], register, None, round, out),
                Command::DeleteRegister(register) => {
                    encode_on_register(["DEL"; 2], register, None, round, out)
                }
            }
        }
        if self.is_transaction {
            write_command(&["EXEC"], out);
        }
    }

    /// Turns the replies into an operation of the history. `replies` is empty if the connection broke.
    ///
    /// # Errors
    /// The replies do not fit the commands, or show a part of a group. The text describes them.
    pub(super) fn decode(
        &self,
        round: &mut Round,
        replies: &[Value],
        invoked: u64,
        now: u64,
    ) -> Result<Operation, String> {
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
        let steps = self.steps(round, results, invoked).map_err(|problem| {
            format!("{problem}\n  (sent {invoked}, answered {now}) {}", self.describe(results))
        })?;
        for command in &self.commands {
            if let Command::Group(Verb::MSet, group) = *command {
                round.groups.acknowledge(group, now);
            }
        }
        Ok(self.described(Operation::new(invoked, Outcome::Done(now), steps), results))
    }

    /// The operation of a request that has no results. Only its writes matter.
    pub(super) fn unanswered(&self, invoked: u64, outcome: Outcome) -> Operation {
        let steps = self.commands.iter().filter_map(|command| command.unanswered());
        self.described(Operation::new(invoked, outcome, steps.collect()), &[])
    }

    /// Lets an operation name its real commands, if its steps only stand for them.
    fn described(&self, operation: Operation, results: &[Value]) -> Operation {
        let has_register = matches!(self.commands[..], [Command::Set(..) | Command::Get(_)]);
        Operation {
            description: (has_register || self.has_group()).then(|| self.describe(results)),
            ..operation
        }
    }

    fn describe(&self, results: &[Value]) -> String {
        let describe = |(index, command): (usize, &Command)| match results.get(index) {
            None | Some(Value::Simple(_)) => command.to_string(),
            Some(found) if matches!(command, Command::Get(_)) => {
                let show =
                    |value| number(value).map_or_else(|| "nil".to_owned(), |number| number.to_string());
                format!("{command} -> {}", values_of(found).iter().map(show).collect::<Vec<_>>().join(","))
            }
            Some(Value::Integer(number)) => format!("{command} -> {number}"),
            Some(Value::Array(values)) => format!("{command} -> {}", counted(present(values), "value")),
            Some(other) => format!("{command} -> {other:?}"),
        };
        self.commands.iter().enumerate().map(describe).collect::<Vec<_>>().join("; ")
    }

    fn steps(&self, round: &Round, results: &[Value], invoked: u64) -> Result<Vec<Step>, &'static str> {
        let mut steps = Vec::new();
        for (&command, result) in self.commands.iter().zip(results) {
            match (command, result) {
                (Command::Select(_), Value::Simple(_))
                | (
                    Command::Delete(_) | Command::DeleteGroup(_) | Command::DeleteRegister(_),
                    Value::Integer(_),
                ) => {}
                (Command::Set(register, value), Value::Simple(_)) => {
                    steps.push(registers::write(register, value))
                }
                (Command::Get(register), found) => steps.push(register_read(register, values_of(found))?),
                (Command::Append(list, value), Value::Integer(length)) => {
                    let length = Some(usize::try_from(*length).map_err(|_| UNFIT)?);
                    steps.push(Step::Append { key: name(list), value, length });
                }
                (Command::Read(list), Value::Array(values)) => {
                    let values = values.iter().map(number).collect::<Option<_>>().ok_or(UNFIT)?;
                    steps.push(Step::Read { key: name(list), values });
                }
                (Command::Group(Verb::MSet, group), Value::Simple(_)) => {
                    steps.push(group_write(group, CREATED))
                }
                (Command::Group(Verb::Del, group), Value::Integer(deleted)) => {
                    if usize::try_from(*deleted) != Ok(groups::KEYS) {
                        return Err("a DEL did not find all keys of an acknowledged MSET");
                    }
                    steps.push(group_write(group, DELETED));
                }
                (Command::Group(Verb::MGet, group), Value::Array(values)) if values.len() == groups::KEYS => {
                    steps.extend(group_read(round, group, present(values), invoked)?);
                }
                (Command::Group(Verb::Exists, group), Value::Integer(found @ 0..)) => {
                    steps.extend(group_read(round, group, *found as usize, invoked)?);
                }
                _ => return Err(UNFIT),
            }
        }
        if results.len() == self.commands.len() { Ok(steps) } else { Err(UNFIT) }
    }
}

impl Command {
    fn draw(mix: Mix, round: &mut Round, rng: &mut Rng) -> Self {
        let is_write = rng.below(100) < mix.writes_percent;
        if rng.below(100) < mix.groups_percent {
            let drawn =
                if is_write { Some(round.groups.draw_write(rng)) } else { round.groups.draw_read(rng) };
            if let Some((verb, group)) = drawn {
                return Self::Group(verb, group);
            }
        }
        let list = rng.index(mix.lists);
        if !is_write {
            return Self::Read(list);
        }
        round.last_value += 1;
        Self::Append(list, round.last_value)
    }

    fn database(self) -> u8 {
        match self {
            Self::Select(database) => database,
            Self::Append(list, _) | Self::Read(list) | Self::Delete(list) => LISTS[list].0,
            Self::Group(..)
            | Self::DeleteGroup(_)
            | Self::Set(..)
            | Self::Get(_)
            | Self::DeleteRegister(_) => 0,
        }
    }

    /// The step of a write that has no reply. `None` for any other command.
    fn unanswered(self) -> Option<Step> {
        match self {
            Self::Append(list, value) => Some(Step::Append { key: name(list), value, length: None }),
            Self::Group(Verb::MSet, group) => Some(group_write(group, CREATED)),
            Self::Group(Verb::Del, group) => Some(group_write(group, DELETED)),
            Self::Set(register, value) => Some(registers::write(register, value)),
            _ => None,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Select(database) => write!(f, "SELECT {database}"),
            Self::Append(list, value) => write!(f, "RPUSH {} {value}", name(list)),
            Self::Read(list) => write!(f, "LRANGE {}", name(list)),
            Self::Delete(list) => write!(f, "DEL {}", name(list)),
            Self::Group(verb, group) => write!(f, "{} {}", verb.name(), group_name(group)),
            Self::DeleteGroup(group) => write!(f, "DEL {}", group_name(group)),
            Self::Set(register, value) => write!(f, "SET {} {value}", registers::name(register)),
            Self::Get(register) => write!(f, "GET {}", registers::name(register)),
            Self::DeleteRegister(register) => write!(f, "DEL {}", registers::name(register)),
        }
    }
}

fn encode_on_group(verb: Verb, group: usize, round: &Round, out: &mut Vec<u8>) {
    let mut words = vec![verb.name().to_owned()];
    for key in 0..groups::KEYS {
        // The parts of a split command mostly run at once. A part in a slot that transactions hold is late, and so shows.
        let tag = if key == 0 && group.is_multiple_of(2) { "{busy}" } else { "" };
        words.push(format!("{}:group{group}:{key}{tag}", round.prefix));
        words.extend((verb == Verb::MSet).then(|| CREATED.to_string()));
    }
    write_command(&words, out);
}

fn group_write(group: usize, value: u64) -> Step {
    Step::Append { key: group_name(group), value, length: Some(value as usize) }
}

/// The step of a read that has found so many keys of a group. `None` if that does not tell when the read ran.
fn group_read(round: &Round, group: usize, found: usize, invoked: u64) -> Result<Option<Step>, &'static str> {
    let values = match found {
        0 => round.groups.list_if_absent(group, invoked),
        groups::KEYS => Some(vec![CREATED]),
        _ => return Err(TORN),
    };
    Ok(values.map(|values| Step::Read { key: group_name(group), values }))
}

/// Encodes a command on all keys of a register. It has the first of the `names` for one key, and the second for several.
fn encode_on_register(
    names: [&str; 2],
    register: usize,
    value: Option<u64>,
    round: &Round,
    out: &mut Vec<u8>,
) {
    let keys = REGISTERS[register];
    let mut words = vec![names[usize::from(keys.len() > 1)].to_owned()];
    for key in keys {
        words.push(format!("{}:{key}", round.prefix));
        words.extend(value.map(|value| value.to_string()));
    }
    write_command(&words, out);
}

/// The step of a read that has found these values in the keys of a register.
fn register_read(register: usize, found: &[Value]) -> Result<Step, &'static str> {
    let value = |found| if matches!(found, &Value::Null) { Some(ABSENT) } else { number(found) };
    let values: Vec<_> = found.iter().map(value).collect::<Option<_>>().ok_or(UNFIT)?;
    if values.len() != REGISTERS[register].len() {
        return Err(UNFIT);
    }
    if values.iter().all(|value| *value == values[0]) {
        Ok(registers::read(register, values[0]))
    } else {
        Err(TORN)
    }
}

/// The values in a reply to GET or MGET.
fn values_of(reply: &Value) -> &[Value] {
    if let Value::Array(values) = reply { values } else { std::slice::from_ref(reply) }
}

fn number(value: &Value) -> Option<u64> {
    std::str::from_utf8(value.as_bytes()?).ok()?.parse().ok()
}

fn present(values: &[Value]) -> usize {
    values.iter().filter(|value| value.as_bytes().is_some()).count()
}

/// The name of a group in the history, which is also a pattern for the ends of its keys.
fn group_name(group: usize) -> String {
    format!("group{group}:*")
}

/// The name of a list in the history, such as `db1:a`.
fn name(list: usize) -> String {
    let (database, name) = LISTS[list];
    format!("db{database}:{name}")
}
