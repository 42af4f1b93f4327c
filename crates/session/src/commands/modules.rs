//! The built-in types that Redis has as modules. Clients look for them in MODULE LIST, HELLO and INFO.

use crate::Host;
use ringfort_resp::{Command, ReplyWriter, level};

/// The version of Redis's modules whose replies Ringfort gives, 8.8.0.
pub(super) const VERSION: i64 = 80800;

const JSON: &str = "ReJSON";
const BLOOM: &str = "bf";

/// The names of the modules that the cluster's feature level has.
pub(super) fn names(host: &dyn Host) -> &'static [&'static str] {
    let has_modules = host.map().is_some_and(|map| map.feature_level >= level::internal::JSON_AND_BLOOM);
    if has_modules { &[JSON, BLOOM] } else { &[] }
}

/// Whether the command belongs to a module that the cluster's feature level lacks.
///
/// The session must refuse it, because a leader checks only the outer command before it logs one. An EXEC that has it would
/// wait for a held key only on the replicas that know its keys. JSON.MSET over several slots would reach the log as
/// records, which older replicas cannot read.
#[inline]
pub(crate) fn is_unavailable(command: Command, host: &dyn Host) -> bool {
    command.is_of_module() && host.map().is_some_and(|map| map.feature_level < command.spec().feature_level)
}

/// Whether the module of this name has the command.
pub(super) fn has_command(name: &[u8], command: Command) -> bool {
    name == JSON.as_bytes() && command.is_json() || name == BLOOM.as_bytes() && command.is_bloom()
}

/// Writes the reply to MODULE LIST.
pub(crate) fn write_list(host: &dyn Host, out: &mut ReplyWriter<'_>) {
    let names = names(host);
    out.array(names.len());
    for name in names {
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
