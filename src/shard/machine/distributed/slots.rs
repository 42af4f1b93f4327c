//! Finds the queues in which a command must stand.

use crate::shard::machine::parse;
use ringfort_resp::Command;
use ringfort_ring::{SLOTS, UNSHARDED_DATABASES, slot_of};
use ringfort_wire::frame::Reader;
use ringfort_wire::script::named_slot;
use ringfort_wire::transaction::{Commands, WatchedKey};

/// The queue of a partition's unsharded databases. No transaction holds it, so their commands wait only for a FLUSHALL that
/// is itself waiting.
const UNSHARDED: u16 = SLOTS;

/// The slots that an encoded command may read or change in the partition of the slots `first..=last`, ascending.
///
/// A command that only looks at all keys, such as KEYS, has none. A script can touch only the slot of its keys.
pub(in crate::shard) fn slots_of(command: &[u8], (first, last): (u16, u16)) -> Vec<u16> {
    let mut slots = Vec::new();
    let mut is_in_all = false;
    match parse(command) {
        Some((_, Command::Exec, args)) if let [watched_keys, commands] = args[..] => {
            let mut reader = Reader::new(watched_keys, "watched keys");
            while let Ok(WatchedKey { database, key, .. }) = WatchedKey::decode(&mut reader) {
                slots.push(if UNSHARDED_DATABASES.contains(&database) { UNSHARDED } else { slot_of(key).0 });
            }
            Commands(commands).for_each(|command| is_in_all |= add_slots(command, &mut slots));
        }
        _ => is_in_all = add_slots(command, &mut slots),
    }
    if is_in_all {
        slots.extend(first..=last);
    }
    slots.sort_unstable();
    slots.dedup();
    slots
}

/// Adds the slots of a command that is no EXEC. Returns whether the command also changes all slots of its partition.
fn add_slots(command: &[u8], slots: &mut Vec<u16>) -> bool {
    let Some((body, command, args)) = parse(command) else { return false };
    if matches!(command, Command::FlushAll | Command::Follow)
        || UNSHARDED_DATABASES.contains(&body.database())
    {
        slots.push(UNSHARDED);
        return matches!(command, Command::FlushAll | Command::Follow | Command::SwapDb);
    }
    let arg = |i: usize| i.checked_sub(1).and_then(|i| args.get(i)).copied().unwrap_or_default();
    if command == Command::PutBack {
        slots.push(slot_of(arg(2)).0);
    } else if command.is_script()
        && let Some(slot) = named_slot(arg(2))
    {
        slots.push(slot.0);
    } else {
        let spec = command.spec().subcommand(arg(1)).unwrap_or_else(|| command.spec());
        slots.extend(spec.keys_among(args.len() + 1, arg).map(|key| slot_of(arg(key)).0));
    }
    matches!(command, Command::FlushDb | Command::SwapDb)
}
