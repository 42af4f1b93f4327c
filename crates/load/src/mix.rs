//! A mix: built-in commands and the user's own, each with a weight.

use std::fmt;
use std::str::FromStr;

use ringfort_ordered::OrderedSet;
use serde::Serialize;

use super::LoadError;
use super::program::{Builder, Kind, Operation};

/// A command that `--mix` knows by name.
struct BuiltIn {
    name: &'static str,
    /// The command's name, and its key if it has only one.
    head: &'static str,
    /// The remaining arguments. They are repeated for each key of MGET and MSET, and for each element in a fill.
    tail: &'static str,
    /// The `fill --type` that writes what the command looks for. `None` for a command that creates its key.
    needs: Option<&'static str>,
}

const fn built_in(
    name: &'static str,
    head: &'static str,
    tail: &'static str,
    needs: Option<&'static str>,
) -> BuiltIn {
    BuiltIn { name, head, tail, needs }
}

const GET: &str = "get";
const SET: BuiltIn = built_in("set", "SET key:__rand_1st__", "__data__", None);

/// INCR and APPEND have their own keys, because the values of `key:N` are no numbers, and must not grow.
const BUILT_INS: [BuiltIn; 19] = [
    built_in(GET, "GET __key__", "", Some("string")),
    SET,
    built_in("incr", "INCR counter:__rand_1st__", "", None),
    built_in("append", "APPEND append:__rand_1st__", "__data__", None),
    built_in("mget", "MGET", "__key__", Some("string")),
    built_in("mset", "MSET", "__key__ __data__", None),
    built_in("del", "DEL __key__", "", Some("string")),
    built_in("hset", "HSET hash:__rand_1st__", "field:__element__ __data__", None),
    built_in("hget", "HGET hash:__rand_1st__", "field:__element__", Some("hash")),
    built_in("hgetall", "HGETALL hash:__rand_1st__", "", Some("hash")),
    built_in("sadd", "SADD set:__rand_1st__", "__member__", None),
    built_in("srem", "SREM set:__rand_1st__", "__member__", Some("set")),
    built_in("sismember", "SISMEMBER set:__rand_1st__", "__member__", Some("set")),
    built_in("smembers", "SMEMBERS set:__rand_1st__", "", Some("set")),
    built_in("lpush", "LPUSH list:__rand_1st__", "__member__", None),
    built_in("lpop", "LPOP list:__rand_1st__", "", Some("list")),
    built_in("lrange", "LRANGE list:__rand_1st__", "0 99", Some("list")),
    built_in("zadd", "ZADD zset:__rand_1st__", "__score__ __member__", None),
    built_in("zrange", "ZRANGE zset:__rand_1st__", "0 99", Some("zset")),
];

/// Commands and their weights, such as `get=90,set=10`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Mix {
    /// The commands.
    #[serde(rename = "mix")]
    pub entries: Vec<Entry>,
    /// Number of commands between MULTI and EXEC; 0 sends single commands.
    #[serde(rename = "transaction")]
    pub transaction_commands: u16,
    /// Whether a GET that misses is followed by a SET of its key.
    #[serde(rename = "write_on_miss")]
    pub has_write_on_miss: bool,
}

/// A command of a [`Mix`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// The name of a built-in command, or else the text of the user's own.
    pub command: String,
    /// The command's share is its weight divided by the sum of all weights.
    pub weight: u32,
}

impl Mix {
    /// Nine GETs for each SET.
    pub fn usual() -> Self {
        "get=90,set=10".parse().expect("both commands are built in")
    }

    /// The mix of one command.
    pub fn only(command: &str) -> Self {
        Self { entries: vec![Entry { command: command.to_owned(), weight: 1 }], ..Self::default() }
    }

    /// The types that the built-in commands look for, as `fill --type` names them.
    pub fn types_needed(&self) -> OrderedSet<&'static str> {
        self.used().filter_map(|entry| find(&entry.command)?.needs).collect()
    }

    pub(super) fn has_own_commands(&self) -> bool {
        self.used().any(|entry| find(&entry.command).is_none())
    }

    pub(super) fn operations(&self, builder: &Builder<'_>) -> Result<Vec<Operation>, LoadError> {
        if self.has_write_on_miss && self.has_own_commands() && !self.used().any(|entry| entry.command == GET)
        {
            return Err(LoadError::Usage(
                "--write-on-miss acts on the get of --mix, not on your own commands",
            ));
        }
        self.used().map(|entry| self.operation(entry, builder)).collect()
    }

    fn used(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.weight > 0)
    }

    fn operation(
        &self,
        Entry { command, weight }: &Entry,
        builder: &Builder<'_>,
    ) -> Result<Operation, LoadError> {
        let Some(built_in) = find(command) else {
            return Ok(Operation::new(command, *weight, vec![builder.compile(command)?], Kind::Plain));
        };
        let text = built_in.text(builder);
        let template =
            if built_in.needs.is_some() { builder.compile(&text)? } else { builder.compile_write(&text)? };
        let kind = match built_in.name {
            GET if self.has_write_on_miss => Kind::WriteOnMiss(builder.compile_write(&SET.text(builder))?),
            "del" | "srem" => Kind::Plain,
            _ if self.has_write_on_miss && built_in.needs.is_some() => {
                return Err(LoadError::Usage("--write-on-miss needs a mix whose only read is get"));
            }
            _ => Kind::Plain,
        };
        Ok(Operation::new(command, *weight, vec![template], kind))
    }
}

impl BuiltIn {
    fn text(&self, builder: &Builder<'_>) -> String {
        let times = if self.tail.contains("__key__") {
            builder.workload.multi_keys
        } else if builder.is_fill && (self.tail.contains("__element__") || self.tail.contains("__member__")) {
            builder.workload.elements as usize
        } else {
            1
        };
        format!("{}{}", self.head, format!(" {}", self.tail).repeat(times))
    }
}

fn find(name: &str) -> Option<&'static BuiltIn> {
    BUILT_INS.iter().find(|built_in| built_in.name == name)
}

/// Parses the names of built-in commands with their weights.
impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let entry = |part: &str| {
            let (name, weight) = part.split_once('=').unwrap_or((part, "1"));
            if find(name).is_none() {
                let known = BUILT_INS.map(|built_in| built_in.name).join(", ");
                return Err(format!(
                    "unknown command {name:?}: use {known}, or give your own with --command"
                ));
            }
            let weight =
                weight.parse().map_err(|_| format!("{weight:?} is not a weight: use get=90,set=10"))?;
            Ok(Entry { command: name.to_owned(), weight })
        };
        Ok(Self { entries: text.split(',').map(entry).collect::<Result<_, _>>()?, ..Self::default() })
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, Entry { command, weight }) in self.entries.iter().enumerate() {
            let quote = if find(command).is_some() { "" } else { "'" };
            write!(f, "{}{quote}{command}{quote}={weight}", if n > 0 { "," } else { "" })?;
        }
        if self.has_write_on_miss {
            f.write_str(" with a write on miss")?;
        }
        if self.transaction_commands > 0 {
            write!(f, " in transactions of {}", self.transaction_commands)?;
        }
        Ok(())
    }
}
