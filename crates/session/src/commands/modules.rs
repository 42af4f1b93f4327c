//! The built-in types that Redis has as modules. Clients look for them in MODULE LIST, HELLO and INFO.

use ringfort_resp::{Command, ReplyWriter};

/// The version of Redis's modules whose replies Ringfort gives, 8.8.0.
pub(super) const VERSION: i64 = 80800;

const JSON: &str = "ReJSON";
const BLOOM: &str = "bf";

pub(super) const NAMES: [&str; 2] = [JSON, BLOOM];

/// Whether the module of this name has the command.
pub(super) fn has_command(name: &[u8], command: Command) -> bool {
    name == JSON.as_bytes() && command.is_json() || name == BLOOM.as_bytes() && command.is_bloom()
}

/// Writes the reply to MODULE LIST.
pub(crate) fn write_list(out: &mut ReplyWriter<'_>) {
    out.array(NAMES.len());
    for name in NAMES {
        out.map(4);
        out.bulk(b"name");
        out.bulk(name.as_bytes());
        out.bulk(b"ver");
        out.integer(VERSION);
        out.bulk(b"path");
        out.bulk(b"");
        out.bulk(b"args");
        out.empty_array();
    }
}
