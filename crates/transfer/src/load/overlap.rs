//! Counts the keys of files that the cluster has too, which `--merge` overwrites.

use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_ring::{PartitionCount, PartitionId, Slot};
use ringfort_toolkit::terminal::progress::Total;

use super::commands::{Batch, Sink as _};
use super::leaders::Connections;
use super::records::Item;
use super::{Existing, Input, Loader};

/// Memory for the names that are collected before the cluster is asked. One EXISTS takes only keys of one slot, so more names
/// mean fewer commands per key.
const COLLECTED_BYTES_MAX: usize = 16 << 20;
/// Most keys in one EXISTS.
const COMMAND_KEYS_MAX: usize = 1000;

/// Names of keys, by database and slot.
type Names = OrderedMap<(u8, Slot), Vec<Vec<u8>>>;

impl Loader<'_> {
    /// Counts the keys of `files` that exist in the cluster. Leaves each file at its start.
    pub(super) fn count_overlap(
        &self,
        files: &mut [Input],
        existing: &Existing,
        file_bytes: u64,
    ) -> anyhow::Result<u64> {
        self.progress.phase("measuring", Total::Bytes(file_bytes));
        let mut connections = Connections::new(self.leaders.clone());
        let databases = existing.databases();
        let mut names = Names::new();
        let mut collected_bytes = 0;
        let mut overlap = 0;
        self.read_all(files, |item| {
            if let Item::Key(database, record) = item
                && databases.contains(&database)
            {
                let slot = self.implied_tags().slot_in(database, &record.key);
                names.entry((database, slot)).or_default().push(record.key.to_vec());
                collected_bytes += record.key.len() + size_of::<Vec<u8>>();
            }
            if collected_bytes >= COLLECTED_BYTES_MAX || matches!(item, Item::End(..)) {
                overlap += connections
                    .across_splits(|connections, count| count_existing(&names, connections, count))?;
                names.clear();
                collected_bytes = 0;
            }
            Ok(())
        })?;
        Ok(overlap)
    }
}

fn count_existing(
    names: &Names,
    connections: &mut Connections,
    count: PartitionCount,
) -> anyhow::Result<u64> {
    let mut batches: OrderedMap<(u8, PartitionId), Batch> = OrderedMap::new();
    for (&(database, slot), keys) in names {
        let partition = count.of(slot);
        let batch =
            batches.entry((database, partition)).or_insert_with(|| Batch::of(database, partition, count));
        for keys in keys.chunks(COMMAND_KEYS_MAX) {
            let args: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            batch.command(Command::Exists, &args)?;
        }
    }
    let mut existing = 0;
    for ((_, partition), batch) in batches {
        let replies = connections.run(partition, &batch)?;
        existing += replies.iter().filter_map(|reply| reply.as_integer()).map(i64::unsigned_abs).sum::<u64>();
    }
    Ok(existing)
}
