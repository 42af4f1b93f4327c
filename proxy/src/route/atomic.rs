//! Finds the one partition that can execute an atomic command over several slots, so that it needs no distributed transaction.

use ringfort_resp::{Command, Scope, level};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_session::{ClientCommand, QueuedCommands};
use ringfort_wire::ClusterMap;
use ringfort_wire::frame::Reader;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};

/// The partition with all keys of a command that [is distributed](ClientCommand::is_distributed); `None` if the command needs the
/// coordinator.
pub(crate) fn only_partition(command: &ClientCommand<'_>, map: &ClusterMap) -> Option<PartitionId> {
    let spec = command.spec;
    // A read that can be split gets here only after its partitions have failed to answer it at one moment.
    let is_torn = spec.scope == Scope::Split && !spec.is_write;
    if map.feature_level < level::ONE_PARTITION || command.is_large() || is_torn {
        return None;
    }
    let partition_of = |key| map.partitions.of(command.implied_tags.slot_of(key));
    if spec.command != Command::Exec {
        let mut partitions = command.args.keys(spec).map(partition_of);
        let first = partitions.next().filter(|_| needs_only_its_keys(spec.command))?;
        return (map.partitions == PartitionCount::ONE || partitions.all(|p| p == first)).then_some(first);
    }
    let mut only = None;
    let mut is_in_only = |partition| *only.get_or_insert(partition) == partition;
    if map.partitions != PartitionCount::ONE {
        let mut queued = QueuedCommands::of(command);
        while let Some((queued, _)) = queued.take() {
            let mut slots = queued.args.keys(queued.spec).map(|key| queued.implied_tags.slot_of(key));
            slots.all(|slot| is_in_only(map.partitions.of(slot))).then_some(())?;
        }
        let mut watched = Reader::new(command.args.get(1), "watched keys");
        while let Ok(WatchedKey { key, .. }) = WatchedKey::decode(&mut watched) {
            is_in_only(partition_of(key)).then_some(())?;
        }
    }
    let mut names =
        Commands(command.args.get(2)).map(|body| Command::from_u16(CommandBody::decode(body).ok()?.command));
    names.all(|name| name.is_some_and(needs_only_its_keys)).then(|| only.unwrap_or(PartitionId(0)))
}

/// Whether a partition can execute a command in any of its slots. A script finds out for itself.
fn needs_only_its_keys(command: Command) -> bool {
    match command {
        // The patterns of SORT name further keys, and only a dry run may show what OBJECT knows of the use of a key.
        Command::Sort | Command::SortRo | Command::Object => false,
        _ => !matches!(command.spec().scope, Scope::AllPartitions | Scope::Cursor),
    }
}
