//! Limits how much a client may send, before AUTH and after it.
//!
//! Every decoder starts with the limits for unauthenticated clients. The session checks authentication only when a
//! command exceeds them, so other commands pay nothing.

use crate::divided::{ARGS_MAX, COMMAND_BYTES_MAX};
use ringfort_resp::{CommandDecoder, Limits, ProtocolError};

/// Redis's limits before AUTH: arguments of a command, and bytes of each.
const UNAUTHENTICATED_ARGS_MAX: usize = 10;
const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 << 10;

/// Redis's default limits after AUTH.
const REDIS_LIMITS: Limits = Limits {
    bulk_bytes_max: 512 << 20,
    args_max: i32::MAX as usize,
    inline_bytes_max: 64 << 10,
    command_bytes_max: 1 << 30,
};

/// The limits of a session's decoder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Allowance {
    Unauthenticated,
    /// The total size allowed to an unauthenticated client, with any number of arguments. Used for inline commands, and
    /// while it is unknown whether there is a password.
    AnyShape,
    Full,
}

impl Allowance {
    pub(crate) fn decoder(self) -> CommandDecoder {
        let full = Limits { args_max: ARGS_MAX, command_bytes_max: COMMAND_BYTES_MAX, ..Limits::default() };
        CommandDecoder::new(match self {
            Self::Unauthenticated => Limits {
                args_max: UNAUTHENTICATED_ARGS_MAX,
                bulk_bytes_max: UNAUTHENTICATED_BULK_BYTES_MAX,
                ..full
            },
            Self::AnyShape => Limits {
                command_bytes_max: UNAUTHENTICATED_ARGS_MAX * UNAUTHENTICATED_BULK_BYTES_MAX,
                ..full
            },
            Self::Full => full,
        })
    }
}

/// Names the limit of [`Allowance::Full`] that has caused a decoding error; `None` if Redis refuses `command` too.
pub(crate) fn exceeded_limit(error: &ProtocolError, command: &[u8]) -> Option<String> {
    let bulk_bytes_max = Limits::default().bulk_bytes_max;
    let is_valid_in_redis = || CommandDecoder::new(REDIS_LIMITS).decode(command).is_ok();
    // Decoding a command of almost the largest size again would stall the worker.
    let is_almost_too_large = command.len() + bulk_bytes_max >= COMMAND_BYTES_MAX;
    match error {
        ProtocolError::MultibulkLength if is_valid_in_redis() => {
            Some(format!("a command has at most {ARGS_MAX} arguments"))
        }
        ProtocolError::BulkLength if is_almost_too_large || is_valid_in_redis() => Some(format!(
            "an argument has at most {} MiB, and a command {} MiB",
            bulk_bytes_max >> 20,
            COMMAND_BYTES_MAX >> 20
        )),
        _ => None,
    }
}
