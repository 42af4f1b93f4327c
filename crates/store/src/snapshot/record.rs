//! Parses one serialised record, up to the parts of a large collection. The format is described in `snapshot.rs`.

use super::{EXPIRES, IN_DATABASE, IN_PARTS, LONG_KEY, RECORD_HEAD_BYTES};
use crate::{
    KEY_BYTES_MAX, Name, VALUE_BYTES_MAX,
    record::{EXPIRY_MS_MAX, Kind},
    types::element::Malformed,
};

const STAMP_BYTES: usize = 8;

/// The fields of a serialised record.
pub(crate) struct ParsedRecord<'a> {
    /// The caller must check that the database exists.
    pub(crate) name: Name<'a>,
    pub(crate) kind: Kind,
    pub(crate) expires_at_ms: Option<u64>,
    /// A string or a compact collection, which the caller must [check](Kind::check). Empty if there is a version.
    pub(crate) value: &'a [u8],
    /// The version of a large collection, whose parts follow.
    pub(crate) value_version: Option<u64>,
    /// The number of bytes that were parsed.
    pub(crate) len: usize,
}

impl<'a> ParsedRecord<'a> {
    /// Parses the record at the start of `bytes`; `None` if it is incomplete.
    ///
    /// # Errors
    /// A field is invalid.
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Option<Self>, Malformed> {
        let Some(&[flags, k0, k1, v0, v1, v2, v3]) = bytes.first_chunk::<RECORD_HEAD_BYTES>() else {
            return Ok(None);
        };
        let (k2, head_len) = match bytes.get(RECORD_HEAD_BYTES) {
            _ if flags & LONG_KEY == 0 => (0, RECORD_HEAD_BYTES),
            Some(&k2) => (k2, RECORD_HEAD_BYTES + 1),
            None => return Ok(None),
        };
        let key_len = u32::from_le_bytes([k0, k1, k2, 0]) as usize;
        let value_len = u32::from_le_bytes([v0, v1, v2, v3]) as usize;
        let kind =
            Kind::from_bits(flags & !(EXPIRES | IN_PARTS | IN_DATABASE | LONG_KEY)).ok_or(Malformed)?;
        let is_in_parts = flags & IN_PARTS != 0;
        if key_len > KEY_BYTES_MAX || value_len > VALUE_BYTES_MAX || is_in_parts && value_len != 0 {
            return Err(Malformed);
        }
        let expiry_len = if flags & EXPIRES == 0 { 0 } else { 8 };
        let database_len = usize::from(flags & IN_DATABASE != 0);
        let value_version_len = if is_in_parts { STAMP_BYTES } else { 0 };
        let len = head_len + expiry_len + database_len + key_len + value_len + value_version_len;
        let Some(body) = bytes.get(head_len..len) else { return Ok(None) };
        let (expiry, body) = body.split_at(expiry_len);
        let (database, body) = body.split_at(database_len);
        let (key, body) = body.split_at(key_len);
        let (value, value_version) = body.split_at(value_len);
        let [expires_at_ms, value_version] =
            [expiry, value_version].map(|field| field.first_chunk().map(|b| u64::from_le_bytes(*b)));
        if database == [0] || expires_at_ms.is_some_and(|at| at > EXPIRY_MS_MAX) {
            return Err(Malformed);
        }
        let name = Name { key, database: database.first().copied().unwrap_or(0) };
        Ok(Some(Self { name, kind, expires_at_ms, value, value_version, len }))
    }
}
