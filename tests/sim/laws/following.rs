//! The invariants of databases that follow an import.

use super::{CheckResult, require};
use core::ops::RangeInclusive;
use core::time::Duration;
use ringfort_engine::shard::{Group, Machine};
use ringfort_wire::following::Following;

/// Only its import changes a following database. A counter that is long past its expiry therefore has a value in
/// `increments`, which reaches from the import's acknowledged increments to all that it has sent.
///
/// # Errors
/// The counter has expired, or a client has changed it.
pub(crate) fn changed_by_import_alone(counter: u64, increments: RangeInclusive<u64>) -> CheckResult {
    require("only its import changes a following database", increments.contains(&counter), || {
        format!("the counter is {counter} after {increments:?} increments")
    })
}

/// A partition that has been healthy for a while has the following databases of the cluster map.
///
/// # Errors
/// The partition has another set.
pub(crate) fn follows_as_mapped(group: &Group, mapped: &Following) -> CheckResult {
    let Machine::Partition(machine) = group.machine() else { return Ok(()) };
    let logged = (machine.following_version(), machine.store().following());
    require("partitions follow as the map says", logged == (mapped.version(), mapped.databases()), || {
        format!("group {} has {logged:?}, and the map {mapped:?}", group.id())
    })
}

/// A running import keeps its databases, whatever other imports claim.
///
/// # Errors
/// The import with this id is not listed with `databases`, or may not write.
pub(crate) fn keeps_its_databases(mapped: &Following, id: u32, databases: u32) -> CheckResult {
    let is_kept =
        mapped.import(id).is_some_and(|import| import.databases == databases && !import.is_replaced);
    require("a running import keeps its databases", is_kept, || format!("import {id} in {mapped:?}"))
}

/// Clients see all keys of a restore or none. Each restore writes one value of its own into all keys, so the `values` that
/// a client reads at once are equal.
///
/// # Errors
/// The values are those of several restores, or some are missing.
pub(crate) fn whole_restore(values: &[Option<&[u8]>]) -> CheckResult {
    let is_whole = values.windows(2).all(|pair| pair[0] == pair[1]);
    require("clients see a restore whole", is_whole, || format!("one has read {values:?}"))
}

/// A restarted feed notices that it has forgotten a reader's stream exactly if its folder ends before the reader's offset.
///
/// # Errors
/// The feed would give that offset other bytes, or doubts a reader without a cause.
pub(crate) fn known_history(reader_offset: u64, folder_offset: u64, is_noticed: bool) -> CheckResult {
    require(
        "a feed knows a reader that is ahead of it",
        is_noticed == (reader_offset > folder_offset),
        || format!("the reader is at {reader_offset}, and the folder at {folder_offset}"),
    )
}

/// An import that succeeds has every write that its source has acknowledged until the end of the hold. The exception is
/// a write whose server has ended before it sent that write.
///
/// # Errors
/// Writes are `missing` in the cluster.
pub(crate) fn complete_import(missing: usize) -> CheckResult {
    require("an import succeeds only with every write", missing == 0, || format!("{missing} are missing"))
}

/// When an import promotes behind a pause or a fence, no server of its source takes writes.
///
/// # Errors
/// Some servers are `writable`.
pub(crate) fn one_side_writes(writable: usize) -> CheckResult {
    require("only one side takes writes", writable == 0, || format!("{writable} servers of the source do"))
}

/// An import promotes only between the batches of its streams, which would otherwise stay partly applied.
///
/// # Errors
/// Some batches are `unfinished`.
pub(crate) fn whole_batches(unfinished: usize) -> CheckResult {
    require("an import promotes between batches", unfinished == 0, || format!("{unfinished} are unfinished"))
}

/// An import that refuses ends its pause. If it dies or cannot reach the source, the pause runs out.
///
/// # Errors
/// More of a pause is `left` than is `allowed`.
pub(crate) fn source_resumes(left: Duration, allowed: Duration) -> CheckResult {
    require("the source goes on without a cut-over", left <= allowed, || format!("it waits for {left:?}"))
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn changed_by_import_alone_refuses_lost_and_foreign_increments() {
        let check = |counter| changed_by_import_alone(counter, 5..=7);
        refuses(check(6), &[check(1), check(8)]);
    }

    #[test]
    fn whole_restore_refuses_missing_and_mixed_values() {
        let check = |second| whole_restore(&[Some(b"1"), second]);
        refuses(check(Some(b"1")), &[check(None), check(Some(b"2"))]);
    }

    #[test]
    fn a_reader_that_is_ahead_must_be_noticed_and_no_other() {
        assert!(known_history(5, 5, false).is_ok() && known_history(6, 5, true).is_ok());
        assert!(known_history(6, 5, false).is_err() && known_history(5, 5, true).is_err());
    }

    #[test]
    fn the_laws_of_a_cut_over_allow_no_exception() {
        for law in [complete_import, one_side_writes, whole_batches] {
            refuses(law(0), &[law(1)]);
        }
        let check = |left_s| source_resumes(Duration::from_secs(left_s), Duration::ZERO);
        refuses(check(0), &[check(1)]);
    }
}
