//! What steps and answers carry so that a transaction judges expiry at one *moment*, the time of its latest grant.
//!
//! All times have 8 bytes, and are in milliseconds since 1970. They exist from feature level 8 on.
//!
//! | where | what |
//! | --- | --- |
//! | behind `Granted` | the log time of the grant |
//! | behind the [`TryOptions`], with a flag | the moment |
//! | in front of `Tried`, after the letter `M` | the earliest expiry that the `Try` has found alive, if there is any |
//! | the first writes of `Tried` | `ExpireDue key time` for each key that it has found due |

use super::{TryOptions, Write, WriteSource, Writes};
use crate::request::CommandBody;
use ringfort_resp::{Command, Protocol};

const FIRST_EXPIRY: u8 = b'M';

/// Appends the time of a grant to its encoded `Granted`.
pub fn put_grant_time(answer: &mut Vec<u8>, time_ms: u64) {
    answer.extend_from_slice(&time_ms.to_le_bytes());
}

/// The time of an encoded `Granted`; `None` if it has none, and for any other answer.
pub fn grant_time(answer: &[u8]) -> Option<u64> {
    answer.strip_prefix(b"G")?.get(size_of::<u64>()..)?.first_chunk().copied().map(u64::from_le_bytes)
}

/// Gives the options of a `Try` its transaction's moment.
pub fn with_moment(options: TryOptions, moment_ms: Option<u64>) -> TryOptions {
    TryOptions { moment_ms, ..options }
}

/// The moment of a `Try`; `None` if no grant has told its time.
pub fn moment_of(options: TryOptions) -> Option<u64> {
    options.moment_ms
}

/// Appends the earliest expiry that a `Try` has found alive. Its `Tried` must follow.
pub fn put_first_expiry(answer: &mut Vec<u8>, expiry_ms: u64) {
    answer.push(FIRST_EXPIRY);
    answer.extend_from_slice(&expiry_ms.to_le_bytes());
}

/// Splits an answer into its earliest expiry, if it has one, and the rest.
pub fn split_first_expiry(answer: &[u8]) -> (Option<u64>, &[u8]) {
    match answer.split_first_chunk::<9>() {
        Some((&[FIRST_EXPIRY, expiry @ ..], rest)) => (Some(u64::from_le_bytes(expiry)), rest),
        _ => (None, answer),
    }
}

/// Appends the write that removes a key, or those of its fields, that are due by `time_ms`.
pub fn put_removal(writes: &mut Vec<u8>, database: u8, key: &[u8], time_ms: u64) {
    let (mut command, time) = (Vec::new(), time_ms.to_le_bytes());
    CommandBody::encode(&mut command, Command::ExpireDue as u16, Protocol::Resp2, [key, &time].iter());
    CommandBody::mark_database(&mut command, database);
    Write::new(0, None, WriteSource::Command(&command)).encode(writes);
}

/// Splits the writes of a `Try` into its encoded [removals](put_removal), and the writes of its commands.
pub fn split_removals(writes: Writes<'_>) -> (&[u8], &[u8]) {
    let (mut unread, mut rest) = (writes, writes);
    while let Some(WriteSource::Command(command)) = unread.next().map(|write| write.source)
        && command.starts_with(&(Command::ExpireDue as u16).to_le_bytes())
    {
        rest = unread;
    }
    writes.as_bytes().split_at(writes.as_bytes().len() - rest.as_bytes().len())
}
