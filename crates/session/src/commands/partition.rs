//! `RINGFORT SELECT index partition`, with which `ringfort restore` and `ringfort import` write straight to a
//! partition's leader.
//!
//! A node's own port has only database 0, and refuses keys in several slots. After this command it has any database,
//! MSET takes any keys of the partition, and DBSIZE and FLUSHDB concern that partition alone. So a node that does not
//! lead the partition redirects them, instead of leaving it out. SELECT and RESET end the selection.
//!
//! SCAN reads one batch of the partition that its cursor names, and is redirected likewise. Its cursors are not shortened.
//! `ringfort compare` thus lists every key, even while leaders move.
//!
//! Transactions, scripts, blocking commands and other commands over all keys are refused meanwhile, because a node executes
//! them only for database 0 and for one slot.

use crate::connection::integer;
use crate::dispatch::{Dispatch, slots_of};
use crate::session::NO_MAP;
use crate::{Args, Host, Slots};
use ringfort_resp::{Command, CommandSpec, Scope};
use ringfort_ring::{PartitionCount, PartitionId, unsharded_slot};
use ringfort_wire::request::DATABASES;

/// A selected partition, with the count that its number refers to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection {
    partition: PartitionId,
    partitions: PartitionCount,
}

/// Parses the database and the partition. The error is the text of the error reply.
pub(crate) fn parse(args: Args<'_>, host: &dyn Host) -> Result<(u8, Selection), String> {
    let map = host.map().ok_or(NO_MAP)?;
    let below = |i, end: u16| integer(args.get(i)).filter(|number| (0..i64::from(end)).contains(number));
    let database = below(2, DATABASES.into()).ok_or("ERR DB index is out of range")?;
    let partition = below(3, map.partitions.get()).ok_or("ERR the partition is out of range")?;
    Ok((database as u8, Selection { partition: PartitionId(partition as u16), partitions: map.partitions }))
}

/// Classifies a command of a connection that has selected a partition. Returns `None` if the usual rules apply.
#[cold]
pub(crate) fn classify(
    selection: Selection,
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
) -> Option<Dispatch> {
    let is_transaction = matches!(spec.command, Command::Multi | Command::Watch);
    if matches!(spec.scope, Scope::Connection | Scope::Cursor) && !is_transaction {
        return None;
    }
    let (partitions, tags) = host.map().map(|map| (map.partitions, map.implied_tags()))?;
    let is_refused =
        is_transaction || spec.is_blocking || spec.command.is_script() || spec.command.is_function_call();
    let selected = selection.partition;
    // Tools count each partition by itself, also if one of them has all keys.
    let is_of_partition = spec.scope == Scope::AllPartitions && unsharded_slot(args.database).is_none();
    let slots = if is_of_partition { Slots::None } else { slots_of(spec, args, tags) };
    let slot = match (spec.command, slots) {
        (_, Slots::One(_)) if !is_refused => return None,
        // After a split, the selected partition number names other slots.
        _ if selection.partitions != partitions => {
            let error = "ERR the partitions have split since RINGFORT SELECT";
            return Some(Dispatch::error(spec, error));
        }
        (Command::DbSize | Command::FlushDb, _) => Some(partitions.slots(selected).0),
        (Command::MSet, _) => {
            let is_selected = args.rest().step_by(2).all(|key| partitions.of(tags.slot_of(key)) == selected);
            is_selected.then(|| tags.slot_of(args.get(1)))
        }
        _ => None,
    };
    Some(match slot {
        Some(slot) => Dispatch::Host(spec, Slots::One(slot)),
        None => {
            let error =
                "ERR after RINGFORT SELECT, only plain commands on the keys of that partition are allowed";
            Dispatch::error(spec, error)
        }
    })
}
