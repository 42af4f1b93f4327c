//! Finds the keys and slots that a command must wait for.

use crate::shard::machine::parse;
use ringfort_resp::Command;
use ringfort_ring::{ImpliedTags, UNSHARDED_DATABASES};
use ringfort_wire::distributed::{HoldName, needs_whole_slots};
use ringfort_wire::frame::Reader;
use ringfort_wire::script::named_slot;
use ringfort_wire::transaction::{Commands, WatchedKey};
use smallvec::SmallVec;

/// The queue of a partition's unsharded databases. A transaction holds it only together with all slots.
pub(super) const UNSHARDED: u16 = ringfort_wire::distributed::UNSHARDED_SLOT.0;

/// The names of one command. Those of most commands need no allocation.
pub(super) type CommandNames = SmallVec<[HoldName; 4]>;

/// How much a command may read or change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Extent {
    Keys,
    Slots,
    Partition,
}

/// The slots of a command's [names](names_of), ascending.
pub(in crate::shard) fn slots_of(
    command: &[u8],
    range: (u16, u16),
    tags: &ImpliedTags,
) -> SmallVec<[u16; 8]> {
    slots_among(&names_of(command, range, tags)).collect()
}

/// The slots of ascending `names`, each once.
pub(super) fn slots_among(names: &[HoldName]) -> impl Iterator<Item = u16> {
    names.chunk_by(|a, b| a.slot() == b.slot()).map(|of_slot| of_slot[0].slot())
}

/// The names of the whole slots of ascending `names`.
pub(super) fn whole_slots(names: &[HoldName]) -> Vec<HoldName> {
    slots_among(names).map(HoldName::of_slot).collect()
}

/// What an encoded command may read or change in the partition of the slots `first..=last`, ascending.
///
/// A command that only looks at all keys, such as KEYS, has no names. A script has the whole slots of its KEYS.
pub(super) fn names_of(command: &[u8], (first, last): (u16, u16), tags: &ImpliedTags) -> CommandNames {
    let mut names = CommandNames::new();
    let extent = if command.starts_with(&(Command::Exec as u16).to_le_bytes())
        && let Some((_, _, args)) = parse(command)
        && let [watched_keys, commands] = args[..]
    {
        let mut reader = Reader::new(watched_keys, "watched keys");
        while let Ok(WatchedKey { database, key, .. }) = WatchedKey::decode(&mut reader) {
            let is_unsharded = UNSHARDED_DATABASES.contains(&database);
            names.push(if is_unsharded { HoldName::of_slot(UNSHARDED) } else { name_of(key, tags) });
        }
        Commands(commands).map(|command| add_names(command, tags, &mut names)).max().unwrap_or(Extent::Keys)
    } else {
        add_names(command, tags, &mut names)
    };
    if extent != Extent::Keys {
        names.iter_mut().for_each(|name| *name = name.whole_slot());
    }
    if extent == Extent::Partition {
        names.extend((first..=last).map(HoldName::of_slot));
    }
    names.sort_unstable();
    names.dedup();
    names
}

/// The name of a key in databases 0 to 15.
pub(super) fn name_of(key: &[u8], tags: &ImpliedTags) -> HoldName {
    HoldName::of_key(tags.slot_of(key), key)
}

/// Adds the names of a command that is no EXEC.
fn add_names(command: &[u8], tags: &ImpliedTags, names: &mut CommandNames) -> Extent {
    let Some((body, command, args)) = parse(command) else { return Extent::Keys };
    if matches!(command, Command::FlushAll | Command::Follow)
        || UNSHARDED_DATABASES.contains(&body.database())
    {
        names.push(HoldName::of_slot(UNSHARDED));
        let is_in_all = matches!(command, Command::FlushAll | Command::Follow | Command::SwapDb);
        return if is_in_all { Extent::Partition } else { Extent::Slots };
    }
    let arg = |i: usize| i.checked_sub(1).and_then(|i| args.get(i)).copied().unwrap_or_default();
    let len_before = names.len();
    if command == Command::PutBack {
        names.push(name_of(arg(2), tags));
    } else if command.is_script()
        && let Some(slot) = tags.shared_slot().or_else(|| named_slot(arg(2)))
    {
        names.push(HoldName::of_slot(slot.0));
    } else {
        let spec = command.spec().subcommand(arg(1)).unwrap_or_else(|| command.spec());
        names.extend(spec.keys_among(args.len() + 1, arg).map(|key| name_of(arg(key), tags)));
    }
    match command {
        Command::FlushDb | Command::SwapDb => Extent::Partition,
        // A command without keys may look at any key in the slots of its EXEC.
        _ if needs_whole_slots(command) || names.len() == len_before => Extent::Slots,
        _ => Extent::Keys,
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::command;
    use super::*;

    #[test]
    fn a_script_without_keys_waits_for_the_slot_of_an_unsharded_cluster() {
        let names = names_of(&command("EVAL return 0"), (0, 255), &ImpliedTags::unsharded());
        assert_eq!(names[..], [HoldName::of_slot(0)]);
    }
}
