//! The core workloads of YCSB, mapped to Redis commands.
//!
//! Workloads A to E are table 2 of Cooper, Silberstein, Tam, Ramakrishnan, Sears, "Benchmarking Cloud Serving Systems
//! with YCSB" (SoCC 2010); F was added later, in the YCSB distribution. A record has ten fields. A read returns all of
//! them, an update writes one, and a scan reads 1 to 100 consecutive records, with all lengths equally likely.
//!
//! Differences from YCSB:
//!
//! - A record's key is `user:` plus its number, so scans follow the numbers, whereas YCSB hashes them by default.
//!   Popular records are still scattered ([`Distribution::Scrambled`]), except in D ([`Distribution::Latest`]).
//! - Only E maintains the index that scans need. YCSB's Redis binding writes it in every workload.
//! - Only in D does the popularity of records follow the inserts of the run.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use super::LoadError;
use super::keys::{Distribution, THETA};
use super::program::{Builder, Kind, Operation};
use super::template::Template;
use super::workload::serialize_text;

/// Number of fields in a record.
const FIELDS: usize = 10;
/// Maximum number of records in a scan.
pub(super) const SCAN_RECORDS_MAX: u64 = 100;
/// Key prefix of records.
const PREFIX: &str = "user:";
/// The template of a record's key.
const RECORD: &str = "user:__rand_1st__";
/// Key of the sorted set that indexes all records. Unlike in YCSB's Redis binding, the score is the record's number.
const INDEX: &str = "ycsb:index";

/// A YCSB workload, and how its records are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Ycsb {
    /// The workload.
    #[serde(rename = "workload", serialize_with = "serialize_text")]
    pub letter: Letter,
    /// How records are stored.
    #[serde(rename = "records")]
    pub form: Form,
}

/// One of YCSB's core workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Letter {
    /// Update heavy: read 50 %, update 50 %.
    A,
    /// Read mostly: read 95 %, update 5 %.
    B,
    /// Read only.
    C,
    /// Read latest: read 95 %, insert 5 %.
    D,
    /// Short ranges: scan 95 %, insert 5 %.
    E,
    /// Read-modify-write: read 50 %, read and then update 50 %.
    F,
}

/// How a YCSB record is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Form {
    /// One string with all fields. An update is a SETRANGE, and a scan is one MGET of consecutive keys.
    #[default]
    String,
    /// A hash, as in YCSB's Redis binding. Workload E also has a sorted set of all keys, which a scan reads first.
    Hash,
}

const LETTERS: [(&str, Letter); 6] = [
    ("ycsb-a", Letter::A),
    ("ycsb-b", Letter::B),
    ("ycsb-c", Letter::C),
    ("ycsb-d", Letter::D),
    ("ycsb-e", Letter::E),
    ("ycsb-f", Letter::F),
];

impl FromStr for Letter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = LETTERS.iter().find(|(name, _)| *name == text);
        known.map(|(_, letter)| *letter).ok_or_else(|| "use ycsb-a to ycsb-f".to_owned())
    }
}

impl FromStr for Form {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "string" => Ok(Self::String),
            "hash" => Ok(Self::Hash),
            _ => Err("use string or hash".to_owned()),
        }
    }
}

impl fmt::Display for Ycsb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let form = match self.form {
            Form::String => "strings",
            Form::Hash => "hashes",
        };
        write!(f, "{} ({form})", self.letter)
    }
}

impl fmt::Display for Letter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(LETTERS.iter().find(|(_, known)| known == self).map_or("", |(name, _)| name))
    }
}

impl Letter {
    pub(super) fn distribution(self) -> Distribution {
        match self {
            Self::D => Distribution::Latest(THETA),
            _ => Distribution::Scrambled(THETA),
        }
    }
}

impl Ycsb {
    pub(super) fn operations(self, builder: &Builder<'_>) -> Result<Vec<Operation>, LoadError> {
        let updates = self.updates(builder)?;
        let insert = |percent, kind| {
            self.insert(builder).map(|insert| Operation::new("insert", percent, vec![insert], kind))
        };
        let read = |name, percent, kind| {
            let command = if self.form == Form::String { "GET" } else { "HGETALL" };
            builder
                .compile(&format!("{command} {RECORD}"))
                .map(|read| Operation::new(name, percent, vec![read], kind))
        };
        Ok(match self.letter {
            _ if builder.is_fill => vec![insert(100, Kind::Plain)?],
            Letter::A => {
                vec![read("read", 50, Kind::Plain)?, Operation::new("update", 50, updates, Kind::Plain)]
            }
            Letter::B => {
                vec![read("read", 95, Kind::Plain)?, Operation::new("update", 5, updates, Kind::Plain)]
            }
            Letter::C => vec![read("read", 100, Kind::Plain)?],
            Letter::D => vec![read("read", 95, Kind::Plain)?, insert(5, Kind::Insert)?],
            Letter::E => vec![self.scan(builder, 95)?, insert(5, Kind::Insert)?],
            Letter::F => {
                vec![
                    read("read", 50, Kind::Plain)?,
                    read("read-modify-write", 50, Kind::ReadModifyWrite(updates))?,
                ]
            }
        })
    }

    /// One template for each field.
    fn updates(self, builder: &Builder<'_>) -> Result<Vec<Template>, LoadError> {
        let update = |field| match (self.form, builder.workload.value_bytes.only()) {
            (Form::Hash, _) => builder.compile_write(&format!("HSET {RECORD} field{field} __data__")),
            (Form::String, Some(bytes)) => {
                builder.compile_write(&format!("SETRANGE {RECORD} {} __data__", field * bytes))
            }
            (Form::String, None) => Err(LoadError::Usage("fields of different sizes need --records hash")),
        };
        (0..FIELDS as u64).map(update).collect()
    }

    fn insert(self, builder: &Builder<'_>) -> Result<Template, LoadError> {
        if self.form == Form::String {
            return builder.compile_write(&format!("SET {RECORD} {}", "__data__".repeat(FIELDS)));
        }
        let mut words = vec![format!("HSET {RECORD}")];
        words.extend((0..FIELDS).map(|field| format!("field{field} __data__")));
        if self.letter == Letter::E {
            words.push(format!("; ZADD {INDEX} __rand_1st__ __prefix__{RECORD}"));
        }
        builder.compile_write(&words.join(" "))
    }

    fn scan(self, builder: &Builder<'_>, percent: u32) -> Result<Operation, LoadError> {
        if self.form == Form::String {
            let kind = Kind::ScanStrings(format!("{}{PREFIX}", builder.workload.key_prefix));
            return Ok(Operation::new("scan", percent, Vec::new(), kind));
        }
        let scan = |len| builder.compile(&format!("ZRANGEBYSCORE {INDEX} __rand_1st__ +inf LIMIT 0 {len}"));
        let scans = (1..=SCAN_RECORDS_MAX).map(scan).collect::<Result<_, _>>()?;
        Ok(Operation::new("scan", percent, scans, Kind::ScanHashes))
    }
}
