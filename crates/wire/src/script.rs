//! Scripts as a partition gets them. EVAL and EVALSHA travel as the client sent them: as writes, or as reads if they cannot write.
//! The other [commands](crate::request::CommandBody) are internal:
//!
//! | command | arguments | reply |
//! | --- | --- | --- |
//! | `ScriptKeep` | [`LOADED`] or [`EVALUATED`], body | OK |
//! | `ScriptCount` | SHA1s | 1; then for each whether it is here, loaded, `no-writes`, `no-cluster`, and may send commands |
//! | `ScriptBody` | SHA1 | the body or nil |
//! | `ScriptFlush` | | OK |
//! | `ScriptKill` | `script` or `function` | whether one was killed; whether one runs that cannot be |
//! | `ScriptBudget` | units (8), bytes (8) | OK |
//! | `ScriptTime` | the last answer of TIME to a script of a [distributed transaction](crate::distributed), in µs (8) | OK |
//!
//! "Whether" is 0 or 1 in an array, so that the replies of partitions can be added. The last number of a script has two such
//! answers, of 15 bits each: whether its text names a call, and PUBLISH.

use ringfort_resp::parse_i64;
use ringfort_ring::{SLOTS, Slot};

/// Marks a script from SCRIPT LOAD, which is kept until it is flushed.
pub const LOADED: &[u8] = b"loaded";
/// Marks a script from EVAL, which is kept only while it is among the most recent ones.
pub const EVALUATED: &[u8] = b"evaluated";

/// Maximum size of a script in bytes. It is limited because compiling cannot pause.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// The error for a script longer than [`BODY_BYTES_MAX`].
pub const BODY_TOO_LONG: &str = "ERR a script has at most 1 MiB; pass data as arguments";

/// The error for an unknown SHA1.
pub const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// The whole reply to a script that needs more than its partition can give it, or to the EXEC that contains the script. Nothing was changed.
///
/// No reply in RESP begins like this, so a script cannot forge it. To a `Try` the same byte is
/// [`StepAnswer::Elsewhere`](crate::distributed::StepAnswer::Elsewhere).
pub const CROSSES_SLOTS: &[u8] = b"E";

/// The error of a script without KEYS whose first key belongs to another partition. The slot is appended. The script
/// has changed nothing.
pub const ELSEWHERE: &str = "CROSSSLOT Pass the keys of this script in KEYS: it did not reach slot ";

/// The slot in an [`ELSEWHERE`] error; `None` for any other reply.
pub fn elsewhere(reply: &[u8]) -> Option<Slot> {
    parse_slot(reply.strip_prefix(b"-")?.strip_prefix(ELSEWHERE.as_bytes())?.strip_suffix(b"\r\n")?)
}

/// The `numkeys` argument with which a script without KEYS is sent again, to name the slot of its first key. A partition in
/// which transactions hold slots must know that slot before the script starts. No client can send such an argument.
pub fn name_slot(slot: Slot) -> String {
    format!("@{}", slot.0)
}

/// The slot in a `numkeys` argument from [`name_slot`]; `None` for any other argument.
#[inline]
pub fn named_slot(numkeys: &[u8]) -> Option<Slot> {
    parse_slot(numkeys.strip_prefix(b"@")?)
}

fn parse_slot(digits: &[u8]) -> Option<Slot> {
    u16::try_from(parse_i64(digits)?).ok().filter(|slot| *slot < SLOTS).map(Slot)
}

/// Parses the `numkeys` argument, which is followed by `following` arguments.
///
/// # Errors
/// The count is invalid. The text is Redis's.
#[inline]
pub fn count_keys(numkeys: &[u8], following: usize) -> Result<usize, &'static str> {
    let count = parse_i64(numkeys).ok_or("ERR value is not an integer or out of range")?;
    match usize::try_from(count) {
        Ok(count) if count <= following => Ok(count),
        Ok(_) => Err("ERR Number of keys can't be greater than number of args"),
        Err(_) => Err("ERR Number of keys can't be negative"),
    }
}
