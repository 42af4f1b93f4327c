//! The file `skips.json`, which lists what replicas must skip in their logs. `ringfort recover --skip` writes it, and
//! the node reads it at startup.

use crate::files::{self, Readers, ReplaceOptions};
use crate::folder::checksum;
use crate::folder::layout::{NODE_FILE, SKIPS_FILE};
use crate::shard::skip::{LogPosition, Skip};
use anyhow::Context as _;
use ringfort_cluster::meta::recover::INCARNATION_SHIFT;
use ringfort_ring::NodeId;
use ringfort_wire::map::MapGroup;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Maximum number of skips in the file. The oldest are dropped first.
const SKIPS_MAX: usize = 1024;

/// Reads the skips of a data folder.
pub fn read(folder: &Path) -> anyhow::Result<Vec<Skip>> {
    let advice = "remove it, and repeat `ringfort recover --skip`";
    Ok(checksum::read(&folder.join(SKIPS_FILE), advice, |json| serde_json::from_slice(json))?
        .unwrap_or_default())
}

/// Records that this folder's replica of `group` must skip the log position `place`. Returns the folder's node.
///
/// # Errors
/// The node has no replica with that entry, or the folder cannot be read or written.
pub fn record(folder: &Path, group: &MapGroup, place: LogPosition) -> anyhow::Result<NodeId> {
    let node = crate::folder::owner(folder)?
        .with_context(|| format!("{} is missing", folder.join(NODE_FILE).display()))?;
    // A recovery source has no replica while it applies the log of the previous incarnation.
    let recovery_source =
        group.recovery.iter().filter(|recovery| recovery.is_awaited).flat_map(|recovery| &recovery.from);
    let is_present = (place.index >> INCARNATION_SHIFT) + 1 == u64::from(group.incarnation);
    let mut replicas: Vec<_> = if is_present { group.peers().collect() } else { recovery_source.collect() };
    replicas.retain(|mapped| mapped.node == node);
    anyhow::ensure!(
        !replicas.is_empty(),
        "node {node} has no replica with that entry, so it needs no --skip"
    );
    let mut skips = read(folder)?;
    for skip in replicas.iter().map(|mapped| Skip { replica: mapped.id, place }) {
        skips.retain(|other| *other != skip);
        skips.push(skip);
    }
    write(folder, &skips[skips.len().saturating_sub(SKIPS_MAX)..])?;
    Ok(node)
}

fn write(folder: &Path, skips: &[Skip]) -> io::Result<()> {
    let temporary = folder.join(format!("{SKIPS_FILE}.{}.tmp", std::process::id()));
    // The node may run as a different user than the operator.
    let user = folder.join(NODE_FILE).metadata()?.uid();
    let options = ReplaceOptions { readers: Readers::User(user), ..ReplaceOptions::default() };
    files::replace(
        &folder.join(SKIPS_FILE),
        &temporary,
        &checksum::append(serde_json::to_vec_pretty(skips)?),
        options,
    )
}
