//! RINGFORT BACKUP, with which `ringfort backup` reads the partitions on a node's own port, and records that it is done.

use crate::connection::integer;
use crate::dispatch::Dispatch;
use crate::session::NO_MAP;
use crate::{Args, Host, Mode, Slots};
use ringfort_resp::CommandSpec;
use ringfort_wire::backup::{LAST_BACKUP, Request};
use ringfort_wire::internal::MetaChange;

/// Sends a [`Request`] to the worker of its partition, and `RINGFORT BACKUP DONE seconds` to the meta group.
#[cold]
pub(crate) fn classify(mode: Mode, spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    let refuse = |error: &str| Dispatch::Error(Some(spec), error.to_owned());
    let Some(map) = host.map() else { return refuse(NO_MAP) };
    let words: Vec<_> = args.rest().skip(1).collect();
    if let [verb, seconds] = words[..]
        && verb.eq_ignore_ascii_case(b"done")
        && let Some(seconds @ 0..) = integer(seconds)
    {
        return Dispatch::MetaRequest(
            spec,
            MetaChange::Set([(LAST_BACKUP.to_owned(), seconds.to_string())].into()),
        );
    }
    match Request::parse(&words) {
        None => refuse("ERR syntax error; `ringfort backup` sends this command"),
        Some(_) if mode != Mode::Node => refuse("ERR this is a proxy; ask a node"),
        Some((partition, _)) if partition.0 >= map.partitions.get() => {
            refuse("ERR the partition is out of range")
        }
        Some((partition, _)) => Dispatch::Host(spec, Slots::One(map.partitions.slots(partition).0)),
    }
}
