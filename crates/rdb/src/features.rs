//! The features of a value that decide which servers can read it.

use crate::{Backlen, ModuleType, Value};

/// What a value has that not every server can read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Features {
    /// It is a hash with a field that expires.
    pub has_expiring_fields: bool,
    /// It is a stream with a pending entry that no consumer owns.
    pub has_released: bool,
    /// It is a stream whose encoding differs between the widths of backlens.
    pub depends_on_backlen: bool,
    /// It is a JSON document or a Bloom filter.
    pub module: Option<ModuleType>,
}

impl Features {
    /// Examines a value.
    pub fn of(value: &Value) -> Self {
        match value {
            Value::Hash(hash) => Self { has_expiring_fields: hash.has_expiries(), ..Self::default() },
            Value::Stream(stream) => {
                let mut texts = stream.entries.iter().flat_map(|(_, texts)| texts);
                let depends_on_backlen = texts.any(|text| Backlen::matters_for(text.len()));
                Self { has_released: stream.has_released(), depends_on_backlen, ..Self::default() }
            }
            _ => Self::default(),
        }
    }
}
