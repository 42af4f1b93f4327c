//! Describes what the clients send: commands, keys and values.

use std::fmt;

use serde::{Serialize, Serializer};

use super::mix::Mix;
use super::ycsb::Ycsb;

pub use super::keys::Distribution;

/// Maximum number of keys. Their numbers have twelve digits, so that all names have the same length.
pub(crate) const KEYS_MAX: u64 = 1_000_000_000_000;
/// Default number of elements in a collection: the number of fields in a YCSB record.
pub const ELEMENTS: u32 = 10;
/// Maximum number of elements in one collection. Their numbers have five digits.
pub const ELEMENTS_MAX: u32 = 100_000;
/// Maximum length of a value: that of a string in Redis.
pub(crate) const VALUE_BYTES_MAX: u64 = 512 << 20;

/// What a client sends.
#[derive(Debug, Clone, Serialize)]
pub struct Workload {
    /// The commands to send.
    #[serde(flatten)]
    pub commands: Commands,
    /// How keys are chosen.
    #[serde(serialize_with = "serialize_text")]
    pub distribution: Distribution,
    /// Number of keys, `1..=KEYS_MAX`.
    pub keys: u64,
    /// The text before every key.
    pub key_prefix: String,
    /// Length of values in bytes; for YCSB, of each field.
    pub value_bytes: Span,
    /// The expiry of written keys in milliseconds; `None` sets none.
    pub ttl_ms: Option<Span>,
    /// Number of distinct elements per collection, `1..=ELEMENTS_MAX`.
    pub elements: u32,
    /// Keys in one MGET or MSET.
    pub multi_keys: usize,
    /// The random seed. The same seed gives the same commands.
    pub seed: u64,
}

/// Which commands a client sends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Commands {
    /// Commands by weight.
    Mix(Mix),
    /// A workload of YCSB.
    Ycsb(Ycsb),
}

impl Commands {
    /// How keys are chosen unless the user says otherwise.
    pub fn default_distribution(&self) -> Distribution {
        match self {
            Self::Mix(_) => Distribution::Uniform,
            Self::Ycsb(ycsb) => ycsb.letter.distribution(),
        }
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mix(mix) => mix.fmt(f),
            Self::Ycsb(ycsb) => ycsb.fmt(f),
        }
    }
}

/// The numbers from `min` to `max`, which are all equally likely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Span {
    /// The lowest number.
    pub min: u64,
    /// The highest number, at least `min`.
    pub max: u64,
}

impl Span {
    /// The span of one number.
    pub const fn of(number: u64) -> Self {
        Self { min: number, max: number }
    }

    /// The number, if there is only one.
    pub(super) fn only(self) -> Option<u64> {
        (self.min == self.max).then_some(self.min)
    }

    /// The number that 64 random bits choose.
    pub(super) fn at(self, random: u64) -> u64 {
        self.min + ((u128::from(random) * (u128::from(self.max - self.min) + 1)) >> 64) as u64
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.only() {
            Some(number) => write!(f, "{number}"),
            None => write!(f, "{}-{}", self.min, self.max),
        }
    }
}

/// Writes a value as the command line takes it.
pub(super) fn serialize_text<S: Serializer>(
    value: &impl fmt::Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}
