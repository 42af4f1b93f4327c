//! The invariant of a change of `durability`.

use super::{CheckResult, Group, require, term_in};
use crate::log::Recovered;
use ringfort_wire::ClusterMap;

/// A map says `fsync` only while a power loss would take nothing that one of its replicas has acknowledged.
///
/// That holds for the map in the replica's data folder, by which its next start trusts the log, and for the newest
/// map, by which clients are promised `fsync`. `disk` is the replica's log as a power loss would leave it now.
///
/// # Errors
/// The replica would run on without an entry that it has acknowledged.
pub fn synced_under_fsync(map: &ClusterMap, replica: &Group, disk: Option<&Recovered>) -> CheckResult {
    let (id, raft) = (replica.id(), replica.raft());
    let is_listed = map.group(id).is_some_and(|group| group.node_of(raft.replica()).is_some());
    let index = raft.persisted_index();
    let is_on = |disk: &Recovered| {
        // The engine gives term 0 for an entry that a received snapshot is about to replace.
        let terms = term_in(disk, index).zip(raft.term_at(index).filter(|&term| term != 0));
        index <= disk.last_index && terms.is_none_or(|(synced, own)| synced == own)
    };
    let holds = !map.fsync || !is_listed || index == 0 || disk.is_some_and(is_on);
    require("what is acknowledged under fsync is synced", holds, || {
        let synced = disk.map_or(0, |disk| disk.last_index);
        format!(
            "map {} says fsync, {id} has acknowledged entry {index}, and its synced log ends at {synced}",
            map.epoch
        )
    })
}
