//! The Redis serialization protocol (RESP2 and RESP3), the command table and the feature levels.
//!
//! This crate does no I/O: input arrives as byte slices, and replies are appended to a `Vec<u8>`.
//!
//! - [`decode`] splits a client's bytes into commands, incrementally and without copying.
//! - [`encode`] writes replies in the protocol version of the connection.
//! - [`reply`] reads replies, either as owned values or as element boundaries, which lets a proxy split and join them.
//! - [`glob`] matches the patterns of KEYS, SCAN and CONFIG GET.
//! - [`scan`] parses the arguments of SCAN and defines its cursor.
//! - [`timeout`] parses the timeout of blocking commands.
//! - [`lock`] parses the arguments of the commands on locks.
//! - [`commands`] has the name, arity, flags and key positions of every command.
//! - [`level`] defines the feature levels of a cluster, and [`Rules`] what each of them has changed in replicated code.
//! - [`rounding`] has the powers and logarithms of each level.

pub mod commands;
pub mod cost;
mod decimal;
pub mod decode;
mod effect;
pub mod encode;
mod error_class;
pub mod glob;
pub mod level;
pub mod lock;
mod platform;
mod read_only;
pub mod reply;
pub mod rounding;
mod rules;
pub mod scan;
mod sort;
pub mod timeout;

pub use commands::{Command, CommandSpec, Keys, Scope};
pub use decimal::{I64_DIGITS_MAX, counted, format_i64, parse_i64};
pub use decode::{CommandDecoder, Limits, ProtocolError, Status};
pub use effect::{Effect, EffectRule, Effects};
pub use encode::{DoubleText, Protocol, ReplyWriter, error_reply, write_command};
pub use error_class::{
    DISCARDED, ErrorClass, NOT_EXECUTED, NOTHING_CHANGED, Rejection, discard_cause, parse_moved,
    parse_redirect,
};
pub use glob::{Glob, GlobProgress};
pub use platform::is_portable;
pub use read_only::{DATABASE_LOADING, loading_error, read_only_error};
pub use reply::{FrameScanner, ReplyError, Value};
pub use rules::Rules;
pub use scan::{Cursor, ScanArgs, ScanError};
pub use sort::{SORT_IN_SCRIPT, SortOption, SortPattern, sort_leaves_slot, sort_options};
