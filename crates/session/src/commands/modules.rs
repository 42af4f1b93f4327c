//! The built-in types that Redis has as modules. Clients look for them in MODULE LIST, HELLO and INFO.

use crate::{Args, Host};
use ringfort_rdb::ModuleType;
use ringfort_resp::{Command, ReplyWriter, level};

/// The version of Redis's modules whose replies Ringfort gives, 8.8.0.
pub(super) const VERSION: i64 = 80800;

/// The reply to RESTORE below the level of these types. The partition's own error cannot name the cure, because it must
/// be that of older replicas.
pub(crate) const NOT_RESTORED: &str = "ERR the feature level of the cluster has no JSON documents or Bloom filters; run `ringfort upgrade --finish`";

const JSON: &str = "ReJSON";
const BLOOM: &str = "bf";

/// The names of the modules that the cluster's feature level has.
pub(super) fn names(host: &dyn Host) -> &'static [&'static str] {
    let has_modules = host.map().is_some_and(|map| map.feature_level >= level::JSON_AND_BLOOM);
    if has_modules { &[JSON, BLOOM] } else { &[] }
}

/// Whether the command, or the value that it restores, belongs to a module that the cluster's feature level lacks.
///
/// The session must refuse it, because a leader checks only the outer command before it logs one. An EXEC that has it would
/// wait for a held key only on the replicas that know its keys. JSON.MSET over several slots would reach the log as
/// records, which older replicas cannot read.
#[inline]
pub(crate) fn is_unavailable(command: Command, args: Args<'_>, host: &dyn Host) -> bool {
    let is_too_early = || host.map().is_some_and(|map| map.feature_level < level::JSON_AND_BLOOM);
    match command {
        Command::Restore => is_too_early() && args.rest().nth(2).and_then(ModuleType::of).is_some(),
        _ => command.is_of_module() && is_too_early(),
    }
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
