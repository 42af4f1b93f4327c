//! A key as the loader takes it. Unlike the record of [`ringfort_rdb`], it can hold a JSON document or a Bloom filter.

use std::borrow::Cow;

use ringfort_rdb::payload::restore_extended;
use ringfort_rdb::{Dialect, ModuleType, PayloadError, Value};
use ringfort_store::restored_len;

use super::{commands, records};

/// A key with its value.
#[derive(Debug)]
pub(crate) struct KeyRecord {
    pub(crate) database: u64,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Content,
    /// Unix time in milliseconds, which may be in the past.
    pub(crate) expires_ms: Option<u64>,
}

/// A value of any type.
#[derive(Debug)]
pub(crate) enum Content {
    Plain(Value),
    /// A value that always goes as one RESTORE.
    Module {
        module: ModuleType,
        payload: Vec<u8>,
        /// The value's bytes in a store, or the error with which a store refuses the payload.
        stored_len: Result<usize, String>,
    },
}

impl From<ringfort_rdb::KeyRecord> for KeyRecord {
    fn from(record: ringfort_rdb::KeyRecord) -> Self {
        let ringfort_rdb::KeyRecord { database, key, value, expires_ms, .. } = record;
        Self { database, key, value: Content::Plain(value), expires_ms }
    }
}

impl Content {
    /// Decodes a payload of DUMP.
    pub(crate) fn decode(payload: &[u8]) -> Result<Self, PayloadError> {
        Ok(match ModuleType::of(payload) {
            Some(module) => {
                Self::Module { module, stored_len: restored_len(payload), payload: payload.to_vec() }
            }
            None => Self::Plain(restore_extended(payload, records::VALUE_BYTES_MAX)?),
        })
    }

    /// The argument for RESTORE.
    pub(super) fn payload(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Plain(value) => Cow::Owned(ringfort_rdb::dump(value, Dialect::Redis)),
            Self::Module { payload, .. } => Cow::Borrowed(payload),
        }
    }

    /// The value, if it must be written in pieces.
    pub(super) fn large(&self) -> Option<&Value> {
        match self {
            Self::Plain(value) if commands::is_large(value) => Some(value),
            _ => None,
        }
    }
}
