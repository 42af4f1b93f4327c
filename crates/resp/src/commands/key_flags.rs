//! The flags that `COMMAND GETKEYSANDFLAGS` shows for a key. They say how the command uses that key.

use super::describe::write_simple_set;
use super::keyword::{Keyword, is_option};
use super::{Command, CommandSpec};
use crate::ReplyWriter;

/// Writes the result of [`key_flags_among`].
pub fn write_key_flags_among<'a>(
    spec: &CommandSpec,
    nth: usize,
    argc: usize,
    arg: impl Fn(usize) -> &'a [u8],
    out: &mut ReplyWriter<'_>,
) {
    write_simple_set(key_flags_among(spec, nth, argc, arg), out);
}

/// Returns the flags of the `nth` key, counted from 0, of a command with `argc` arguments including the name.
///
/// `arg` returns an argument by its index. The arguments matter where the key specification has `variable_flags`.
pub fn key_flags_among<'a>(
    spec: &CommandSpec,
    nth: usize,
    argc: usize,
    arg: impl Fn(usize) -> &'a [u8],
) -> &'static [&'static str] {
    let has =
        |from: usize, names: &[&str]| (from..argc).any(|i| names.iter().any(|name| is_option(arg(i), name)));
    match spec.command {
        Command::Set if has(3, &["get"]) => &["RW", "access", "update"],
        Command::Set if has(3, COMPARISONS) => &["RW", "update"],
        Command::Set => &["OW", "update"],
        Command::DelEx if has(2, COMPARISONS) => &["RW", "delete"],
        Command::DelEx => &["RM", "delete"],
        Command::BitField if only_reads_fields(argc, &arg) => &["RO", "access"],
        Command::BitField => &["RW", "access", "update"],
        _ => key_flags(spec, nth),
    }
}

fn key_flags(spec: &CommandSpec, nth: usize) -> &'static [&'static str] {
    spec.key_flags
        .get(nth)
        .copied()
        .or_else(|| spec.keyword.map(Keyword::flags))
        .or_else(|| spec.hidden_keys.last().map(|keys| keys.flags))
        .or_else(|| spec.key_flags.last().copied())
        .unwrap_or_default()
}

/// The options that compare a key's current value.
const COMPARISONS: &[&str] = &["ifeq", "ifne", "ifdeq", "ifdne"];

/// Whether the arguments of BITFIELD are only complete GET and OVERFLOW operations.
fn only_reads_fields<'a>(argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> bool {
    let mut at = 2;
    while at < argc {
        at += match arg(at) {
            name if is_option(name, "get") => 3,
            name if is_option(name, "overflow") => 2,
            _ => return false,
        };
    }
    at == argc
}
