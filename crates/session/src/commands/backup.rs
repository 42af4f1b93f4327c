//! RINGFORT BACKUP, with which `ringfort backup` reads the partitions on a node's own port, and records that it is done.

use crate::connection::integer;
use crate::dispatch::Dispatch;
use crate::session::NO_MAP;
use crate::{Args, Host, Mode, Slots};
use ringfort_resp::CommandSpec;
use ringfort_ring::PartitionId;
use ringfort_wire::MetaChange;
use ringfort_wire::backup::{LAST_BACKUP, LAST_RESTORE, Request};
use ringfort_wire::map::split::{splits_of, without_splits};

/// Sends a [`Request`] to the worker of its partition, and `RINGFORT BACKUP DONE seconds` or `RESTORED ms` to the meta group.
#[cold]
pub(crate) fn classify(mode: Mode, spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    let Some(map) = host.map() else { return Dispatch::error(spec, NO_MAP) };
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
    if let [verb, ms] = words[..]
        && verb.eq_ignore_ascii_case(b"restored")
        && let Some(ms @ 0..) = integer(ms)
    {
        // The number must grow even if the sender's clock is behind.
        let number = ms.unsigned_abs().max(map.last_restore().saturating_add(1));
        return Dispatch::MetaRequest(
            spec,
            MetaChange::Set([(LAST_RESTORE.to_owned(), number.to_string())].into()),
        );
    }
    match Request::parse(&words) {
        None if super::events::describe_report(args).is_some() => Dispatch::Connection(spec),
        None => Dispatch::error(spec, "ERR syntax error; `ringfort backup` sends this command"),
        Some(_) if mode != Mode::Node => Dispatch::error(spec, "ERR this is a proxy; ask a node"),
        Some((PartitionId(number), _)) => match map.partitions_after(splits_of(number)) {
            // A parent's pins stay with its worker, which also has today's partition of the same number.
            Some(count) if without_splits(number) < count.get() => {
                Dispatch::Host(spec, Slots::One(map.partitions.slots(PartitionId(without_splits(number))).0))
            }
            _ => Dispatch::error(spec, "ERR the partition is out of range"),
        },
    }
}
