//! The invariants of what is on disk when a replica acknowledges an entry.

use super::consensus::term_in;
use super::{CheckResult, require};
use ringfort_engine::log::Recovered;
use ringfort_engine::shard::Group;
use ringfort_wire::ClusterMap;

/// A map says `fsync` only while a power loss would take nothing that one of its replicas has acknowledged.
///
/// That holds for the map in the replica's data folder, by which its next start trusts the log, and for the newest
/// map, by which clients are promised `fsync`. `disk` is the replica's log as a power loss would leave it now.
///
/// # Errors
/// The replica would run on without an entry that it has acknowledged.
pub(crate) fn synced_under_fsync(map: &ClusterMap, replica: &Group, disk: Option<&Recovered>) -> CheckResult {
    let (id, raft) = (replica.id(), replica.raft());
    let is_listed = map.group(id).is_some_and(|group| group.node_of(raft.replica()).is_some());
    let index = raft.persisted_index();
    let holds = !map.fsync || !is_listed || has_acknowledged_entries(disk, replica);
    require("what is acknowledged under fsync is synced", holds, || {
        let synced = disk.map_or(0, |disk| disk.last_index);
        format!(
            "map {} says fsync, {id} has acknowledged entry {index}, and its synced log ends at {synced}",
            map.epoch
        )
    })
}

/// A replica counts towards a majority only with entries whose append has returned. Together with
/// [`commit_quorum`](super::commit_quorum), nothing is committed before the writes of a majority have returned.
///
/// `disk` is the replica's log as a crash of the process would leave it now.
///
/// # Errors
/// The file lacks an entry that the replica has acknowledged.
pub(crate) fn written_before_acknowledged(replica: &Group, disk: Option<&Recovered>) -> CheckResult {
    require("what is acknowledged is written", has_acknowledged_entries(disk, replica), || {
        let (id, index) = (replica.id(), replica.raft().persisted_index());
        format!("{id} has acknowledged entry {index}, and its file holds {disk:?}")
    })
}

fn has_acknowledged_entries(disk: Option<&Recovered>, replica: &Group) -> bool {
    let index = replica.raft().persisted_index();
    let is_on = |disk: &Recovered| {
        // The engine gives term 0 for an entry that a received snapshot is about to replace.
        let terms = term_in(disk, index).zip(replica.raft().term_at(index).filter(|&term| term != 0));
        index <= disk.last_index && terms.is_none_or(|(stored, own)| stored == own)
    };
    index == 0 || disk.is_some_and(is_on)
}
