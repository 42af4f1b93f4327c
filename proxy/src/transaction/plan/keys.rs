//! What a command's arguments tell about the slots and the memory that it needs.

use ringfort_resp::{Command, ScanArgs, Scope, sort_leaves_slot};
use ringfort_ring::{Slot, unsharded_slot};
use ringfort_session::ClientCommand;

/// Whether a command may add to the memory of a partition.
pub(super) fn may_grow(command: &ClientCommand<'_>) -> bool {
    command.spec.may_need_memory()
        || matches!(command.spec.command, Command::Eval | Command::EvalSha | Command::FCall)
}

/// Whether a command that a transaction may contain is KEYS, SCAN, DBSIZE, RANDOMKEY, a flush or SWAPDB.
pub(in crate::transaction) fn is_about_all_keys(command: &ClientCommand<'_>) -> bool {
    matches!(command.spec.scope, Scope::AllPartitions | Scope::Cursor)
}

/// Whether a command needs the unsharded databases, which a transaction holds only together with all slots.
pub(in crate::transaction) fn needs_all_databases(command: &ClientCommand<'_>) -> bool {
    command.spec.command == Command::FlushAll || unsharded_slot(command.database()).is_some()
}

/// Whether a command of a sharded database is a SORT whose patterns may name keys of other slots.
pub(in crate::transaction) fn sorts_over_slots(command: &ClientCommand<'_>) -> bool {
    sort_leaves_slot(command.spec.command, command.args.rest(), |key| command.implied_tags.slot_of(key))
        && command.implied_tags.is_sharded()
}

/// The slot of all keys that a read such as KEYS or SCAN can find; `None` if they may be in any.
pub(in crate::transaction) fn slot_of_pattern(command: &ClientCommand<'_>) -> Option<Slot> {
    if let Some(slot) = command.implied_tags.shared_slot() {
        return (!command.spec.is_write).then_some(slot);
    }
    let args: Vec<_> = command.args.rest().collect();
    let pattern = match command.spec.command {
        Command::Keys => *args.first()?,
        Command::Scan => ScanArgs::parse(&args).ok()?.pattern?,
        _ => return None,
    };
    ringfort_ring::slot_of_pattern(pattern)
}

/// The slot of each key of a command, in the order of the arguments.
pub(in crate::transaction) fn key_slots<'a>(
    command: &ClientCommand<'a>,
) -> impl Iterator<Item = Slot> + use<'a> {
    let tags = command.implied_tags;
    command.args.keys(command.spec).map(|key| tags.slot_of(key))
}
