//! The workload's keys and requests, and the history of what clients did and saw, by key.

use crate::check::ephemeral::Ephemeral;
use crate::check::register::Register;
use crate::check::sequence::{List, Sequence, Token};
use crate::check::{NEVER, Span};
use crate::transaction::{Pair, Step};
use ringfort_loadgen::linear::{self, Call, Fault, Op};
use ringfort_ordered::OrderedMap;
use ringfort_ring::UNSHARDED_DATABASES;

/// Bytes of one token in a list.
const TOKEN_BYTES: usize = 12;

pub(crate) const REGISTERS: u64 = 5;
pub(crate) const COUNTERS: u64 = 3;
pub(crate) const LISTS: u64 = 3;
pub(crate) const MIXED: u64 = 3;
pub(crate) const FIELDS: u64 = 5;
pub(crate) const FIELD_COUNTERS: u64 = 3;
/// Number of hashes that hold the field registers and field counters.
const HASHES: u64 = 2;

/// A key of the workload. Its kind determines the commands that it gets and how its history is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Register(u64),
    /// A register in an unsharded database.
    Unsharded(u8, u64),
    Counter(u64),
    List(u64),
    Ephemeral(u64),
    /// A key that gets a mix of all string commands.
    Mixed(u64),
    /// A register that is a field of a hash.
    Field(u64),
    /// A counter that is a field of a hash.
    FieldCounter(u64),
    /// A hash field that is written once and expires. It shares its hash with the field registers and counters.
    EphemeralField(u64),
    /// A collection whose members change at random. Its history is not checked, only that the replicas agree.
    Churn(u64),
    /// The keys of transactions.
    Pair(Pair),
    /// Only written, to see whether a partition serves.
    Probe(u64),
}

impl Key {
    /// Returns the key's name. In a hot workload, all keys of sharded databases but the probes share a partition.
    pub(crate) fn name(self, is_hot: bool) -> String {
        let hot = if is_hot && !self.is_unsharded() { "{hot}" } else { "" };
        match self {
            Self::Register(n) | Self::Unsharded(_, n) => format!("{hot}register:{n}"),
            Self::Counter(n) => format!("{hot}counter:{n}"),
            Self::List(n) => format!("{hot}list:{n}"),
            Self::Ephemeral(n) => format!("{hot}ephemeral:{n}"),
            Self::Mixed(n) => format!("{hot}mixed:{n}"),
            Self::Field(n) | Self::FieldCounter(n) | Self::EphemeralField(n) => {
                format!("{hot}hash:{}", n % HASHES)
            }
            Self::Churn(n) if is_hot => format!("{hot}churn:{n}"),
            Self::Churn(n) => format!("{{churn}}:{n}"),
            Self::Pair(pair) if self.is_unsharded() => format!("pair:{}", pair.number),
            Self::Pair(pair) => format!("{hot}{{pair:{}}}", pair.number),
            Self::Probe(n) => format!("probe:{n}"),
        }
    }

    pub(crate) fn database(self) -> u8 {
        match self {
            Self::Unsharded(database, _) | Self::Pair(Pair { database, .. }) => database,
            _ => 0,
        }
    }

    pub(crate) fn is_unsharded(self) -> bool {
        UNSHARDED_DATABASES.contains(&self.database())
    }

    /// Returns the field's name, if this is a field of a hash.
    fn field(self) -> Option<String> {
        match self {
            Self::Field(n) => Some(format!("field:{n}")),
            Self::FieldCounter(n) => Some(format!("tally:{n}")),
            Self::EphemeralField(n) => Some(format!("ephemeral:{n}")),
            _ => None,
        }
    }
}

/// An operation that a client sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Request {
    Get(Key),
    /// Reads a list. The token is the last one that this connection appended to it.
    GetOwn(Key, Option<Token>),
    /// Reads a register and then a list with one MGET. The token is as in `GetOwn`.
    MGetOwn([Key; 2], Option<Token>),
    Set(Key, u64),
    SetExpiring(Key, u64),
    Incr(Key),
    Append(Key, Token),
    MGet(Vec<Key>),
    MSet(Vec<(Key, u64)>),
    /// Any command on a mixed key.
    Mixed(Key, Op),
    /// Any command on collections: the words before the first key, that key, and the remaining arguments.
    Churn(&'static str, Key, Vec<Word>),
    /// A transaction, or a step that prepares one.
    Pair(Pair, Step),
}

/// An argument of [`Request::Churn`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Word {
    Key(Key),
    /// A pattern for the keys whose names start with this key's name.
    Pattern(Key),
    Text(String),
}

impl Request {
    /// Formats the request for the trace.
    pub(crate) fn text(&self) -> String {
        self.commands(false).iter().map(|args| args.join(" ")).collect::<Vec<_>>().join("; ")
    }

    /// Number of replies that the request gets.
    pub(crate) fn replies_len(&self) -> usize {
        if matches!(self.key(), Key::Pair(_) | Key::Unsharded(..)) { self.commands(false).len() } else { 1 }
    }

    /// Returns the arguments of each of the request's commands. They leave the connection in database 0.
    pub(crate) fn commands(&self, is_hot: bool) -> Vec<Vec<String>> {
        let select = |database: u8| vec![vec!["SELECT".to_owned(), database.to_string()]];
        match self.key().database() {
            0 => self.commands_in_database(is_hot),
            database => [select(database), self.commands_in_database(is_hot), select(0)].concat(),
        }
    }

    fn commands_in_database(&self, is_hot: bool) -> Vec<Vec<String>> {
        let mut args = Vec::new();
        match self {
            Self::Pair(pair, step) => return pair.commands(*step, is_hot),
            Self::Get(key) if let Some(field) = key.field() => {
                args.extend(["HGET".to_owned(), key.name(is_hot), field]);
            }
            Self::Set(key, value) if let Some(field) = key.field() => {
                args.extend(["HSET".to_owned(), key.name(is_hot), field, value.to_string()]);
            }
            Self::SetExpiring(key, ms) if let Some(field) = key.field() => {
                let line = format!("HSETEX {} PX {ms} FIELDS 1 {field} x", key.name(is_hot));
                args.extend(line.split(' ').map(str::to_owned));
            }
            Self::Incr(key) if let Some(field) = key.field() => {
                args.extend(["HINCRBY".to_owned(), key.name(is_hot), field, "1".to_owned()]);
            }
            Self::Get(key) | Self::GetOwn(key, _) => args.extend(["GET".to_owned(), key.name(is_hot)]),
            Self::Set(key, value) => args.extend(["SET".to_owned(), key.name(is_hot), value.to_string()]),
            Self::SetExpiring(key, ms) => {
                args.extend([
                    "SET".to_owned(),
                    key.name(is_hot),
                    "x".to_owned(),
                    "PX".to_owned(),
                    ms.to_string(),
                ]);
            }
            Self::Incr(key) => args.extend(["INCR".to_owned(), key.name(is_hot)]),
            Self::Append(key, token) => {
                args.extend(["APPEND".to_owned(), key.name(is_hot), token_text(*token)])
            }
            Self::MGet(keys) => {
                args.push("MGET".to_owned());
                args.extend(keys.iter().map(|k| k.name(is_hot)));
            }
            Self::MGetOwn(keys, _) => {
                args.push("MGET".to_owned());
                args.extend(keys.map(|k| k.name(is_hot)));
            }
            Self::MSet(pairs) => {
                args.push("MSET".to_owned());
                args.extend(pairs.iter().flat_map(|(k, v)| [k.name(is_hot), v.to_string()]));
            }
            Self::Mixed(key, op) => {
                let (command, words) = op.words();
                args.extend([command.to_owned(), key.name(is_hot)]);
                args.extend(words.iter().map(|word| String::from_utf8_lossy(word).into_owned()));
            }
            Self::Churn(command, key, words) => {
                args.extend(command.split(' ').map(str::to_owned).chain([key.name(is_hot)]));
                args.extend(words.iter().map(|word| match word {
                    Word::Pattern(key) => format!("{}:*", key.name(is_hot)),
                    Word::Key(key) => key.name(is_hot),
                    Word::Text(text) => text.clone(),
                }));
            }
        }
        vec![args]
    }

    /// Returns the request's first key.
    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Get(k)
            | Self::GetOwn(k, _)
            | Self::MGetOwn([k, _], _)
            | Self::Set(k, _)
            | Self::SetExpiring(k, _)
            | Self::Incr(k)
            | Self::Append(k, _)
            | Self::Mixed(k, _)
            | Self::Churn(_, k, _) => *k,
            Self::Pair(pair, _) => Key::Pair(*pair),
            Self::MGet(keys) => keys[0],
            Self::MSet(pairs) => pairs[0].0,
        }
    }

    /// Whether a part of the request may have been executed even though it failed.
    pub(crate) fn is_split(&self) -> bool {
        matches!(self, Self::MSet(_)) && !self.key().is_unsharded()
    }
}

fn token_text(token: Token) -> String {
    format!("{:05}.{:05};", token.0, token.1)
}

fn parse_tokens(bytes: &[u8]) -> Result<Vec<Token>, String> {
    let bad = || format!("a list holds {:?}", bytes.escape_ascii().to_string());
    if !bytes.len().is_multiple_of(TOKEN_BYTES) {
        return Err(bad());
    }
    bytes
        .chunks(TOKEN_BYTES)
        .map(|chunk| {
            let text = std::str::from_utf8(chunk).map_err(|_| bad())?;
            let (a, b) = text.trim_end_matches(';').split_once('.').ok_or_else(bad)?;
            Ok((a.parse().map_err(|_| bad())?, b.parse().map_err(|_| bad())?))
        })
        .collect()
}

/// The reply to an operation that was executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Ok,
    Integer(i64),
    /// A value, or none; several for MGET.
    Values(Vec<Option<Vec<u8>>>),
    /// INCR of a value that is not a number. Nothing changed.
    NotInteger,
}

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done(Answer),
    /// The operation certainly was not executed.
    Failed,
    /// The operation may or may not have been executed.
    Unknown,
}

/// The histories of all keys.
#[derive(Debug, Default)]
pub(crate) struct History {
    registers: OrderedMap<Key, Register>,
    counters: OrderedMap<Key, Sequence>,
    lists: OrderedMap<Key, List>,
    ephemerals: OrderedMap<Key, Ephemeral>,
    mixed: OrderedMap<Key, Vec<Call>>,
    pub(crate) done: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
}

impl History {
    /// Records an operation that has ended. Fails if the reply does not fit the request.
    pub(crate) fn record(
        &mut self,
        ask: &Request,
        outcome: &Outcome,
        invoke: u64,
        now: u64,
    ) -> Result<(), String> {
        let answer = match outcome {
            Outcome::Done(answer) => {
                self.done += 1;
                Some(answer)
            }
            Outcome::Failed if !ask.is_split() => {
                self.failed += 1;
                return Ok(());
            }
            Outcome::Failed | Outcome::Unknown => {
                self.unknown += 1;
                None
            }
        };
        let span = Span { invoke, ret: if answer.is_some() { now } else { NEVER } };
        let strange = || format!("{ask:?} was answered {answer:?}");
        match (ask, answer) {
            (Request::Get(_) | Request::GetOwn(..) | Request::MGet(_) | Request::MGetOwn(..), None) => {}
            (Request::GetOwn(key, token), Some(Answer::Values(values))) if values.len() == 1 => {
                self.record_own_read(*key, *token, values[0].as_deref(), span)?;
            }
            (Request::MGetOwn([register, list], token), Some(Answer::Values(values)))
                if values.len() == 2 =>
            {
                self.record_read(*register, values[0].as_deref(), span)?;
                self.record_own_read(*list, *token, values[1].as_deref(), span)?;
            }
            (Request::Get(key), Some(Answer::Values(values))) if values.len() == 1 => {
                self.record_read(*key, values[0].as_deref(), span)?;
            }
            (Request::MGet(keys), Some(Answer::Values(values))) if values.len() == keys.len() => {
                for (key, value) in keys.iter().zip(values) {
                    self.record_read(*key, value.as_deref(), span)?;
                }
            }
            (Request::Set(key @ (Key::Register(_) | Key::Unsharded(..)), value), None | Some(Answer::Ok)) => {
                self.registers.entry(*key).or_default().writes.push((*value, span));
            }
            (Request::Set(key @ Key::Field(_), value), None | Some(Answer::Integer(0 | 1))) => {
                self.registers.entry(*key).or_default().writes.push((*value, span));
            }
            (Request::Set(..), None | Some(Answer::Ok)) | (Request::Churn(..), _) => {}
            (Request::MSet(pairs), None | Some(Answer::Ok)) => {
                for (key, value) in pairs {
                    self.registers.entry(*key).or_default().writes.push((*value, span));
                }
            }
            (Request::SetExpiring(key, _), None) => {
                self.ephemerals.entry(*key).or_default();
            }
            (Request::SetExpiring(key, _), Some(Answer::Ok | Answer::Integer(1))) => {
                self.ephemerals.entry(*key).or_default().write = Some(span);
            }
            (Request::Incr(key), None) => self.counters.entry(*key).or_default().unknown.push(invoke),
            (Request::Incr(key), Some(Answer::Integer(n))) if 0 < *n => {
                self.counters.entry(*key).or_default().additions.push((*n as u64, span));
            }
            (
                Request::Pair(
                    _,
                    Step::Exec { is_write: true, .. }
                    | Step::Script { is_write: true }
                    | Step::Limited { .. },
                ),
                None,
            ) => {
                self.counters.entry(ask.key()).or_default().unknown.push(invoke);
            }
            (
                Request::Pair(_, Step::Exec { is_write, .. } | Step::Script { is_write }),
                Some(Answer::Integer(n)),
            ) => {
                let Sequence { additions, reads, .. } = self.counters.entry(ask.key()).or_default();
                let calls = if *is_write { additions } else { reads };
                calls.push((*n as u64, span));
            }
            (Request::Pair(_, Step::Limited { .. }), Some(Answer::Integer(n))) => {
                self.counters.entry(ask.key()).or_default().additions.push((*n as u64, span));
            }
            (Request::Pair(..), _) => {}
            (Request::Append(key, token), None) => {
                self.lists.entry(*key).or_default().appends.push((*token, None, span));
            }
            (Request::Append(key, token), Some(Answer::Integer(n)))
                if (*n as usize).is_multiple_of(TOKEN_BYTES) =>
            {
                let place = *n as u64 / TOKEN_BYTES as u64;
                self.lists.entry(*key).or_default().appends.push((*token, Some(place), span));
            }
            (Request::Mixed(key, op), answer) => {
                let answer = answer.map(|answer| linear_answer(answer).ok_or_else(strange)).transpose()?;
                let call = Call { op: op.clone(), begin: invoke, end: answer.map(|answer| (now, answer)) };
                self.mixed.entry(*key).or_default().push(call);
            }
            _ => return Err(strange()),
        }
        Ok(())
    }

    /// Records the read of a list, which must show the `token` that its connection has appended before.
    fn record_own_read(
        &mut self,
        key: Key,
        token: Option<Token>,
        value: Option<&[u8]>,
        span: Span,
    ) -> Result<(), String> {
        self.record_read(key, value, span)?;
        let list = self.lists.entry(key).or_default();
        let seen = list.reads.last().map_or(0, |r| r.0.len());
        list.own.extend(token.map(|token| (token, seen)));
        Ok(())
    }

    fn record_read(&mut self, key: Key, value: Option<&[u8]>, span: Span) -> Result<(), String> {
        let number = |bytes: &[u8]| {
            let text = std::str::from_utf8(bytes).ok();
            text.and_then(|t| t.parse::<u64>().ok())
                .ok_or_else(|| format!("{key:?} holds {:?}", bytes.escape_ascii().to_string()))
        };
        match key {
            Key::Register(_) | Key::Unsharded(..) | Key::Field(_) => {
                let value = value.map(number).transpose()?;
                self.registers.entry(key).or_default().reads.push((value, span));
            }
            Key::Counter(_) | Key::FieldCounter(_) => {
                let value = value.map(number).transpose()?;
                self.counters.entry(key).or_default().reads.push((value.unwrap_or(0), span));
            }
            Key::List(_) => {
                let tokens = parse_tokens(value.unwrap_or_default())?;
                self.lists.entry(key).or_default().reads.push((tokens, span));
            }
            Key::Ephemeral(_) | Key::EphemeralField(_) => {
                self.ephemerals.entry(key).or_default().reads.push((value.is_some(), span));
            }
            // Read by `Request::Mixed` or `Request::Pair`, or not at all.
            Key::Mixed(_) | Key::Pair(_) | Key::Churn(_) | Key::Probe(_) => {}
        }
        Ok(())
    }

    /// Checks every key's history. Returns the number of keys left undecided, because too many operations overlapped.
    pub(crate) fn check(&self) -> Result<u64, String> {
        let registers = self.registers.iter().map(|(k, h)| (k, h.check()));
        let counters = self.counters.iter().map(|(k, h)| (k, h.check()));
        let lists = self.lists.iter().map(|(k, h)| (k, h.check()));
        let ephemerals = self.ephemerals.iter().map(|(k, h)| (k, h.check()));
        for (key, result) in registers.chain(counters).chain(lists).chain(ephemerals) {
            result.map_err(|e| format!("{} in database {}: {e}", key.name(false), key.database()))?;
        }
        let mut undecided = 0;
        for (key, calls) in &self.mixed {
            match linear::check(calls) {
                Ok(()) => {}
                Err(Fault::TooHard { .. }) => undecided += 1,
                Err(fault) => return Err(format!("{}: {fault}", key.name(false))),
            }
        }
        Ok(undecided)
    }
}

fn linear_answer(answer: &Answer) -> Option<linear::Answer> {
    Some(match answer {
        Answer::Ok => linear::Answer::Ok,
        Answer::Integer(n) => linear::Answer::Integer(*n),
        Answer::NotInteger => linear::Answer::NotInteger,
        Answer::Values(values) => match &values[..] {
            [value] => linear::Answer::Value(value.clone()),
            _ => return None,
        },
    })
}
