//! The invariants of distributed transactions, and the observations that they need.

use super::{CheckResult, require};
use ringfort_engine::shard::machine::{HoldView, PartitionMachine};
use ringfort_engine::shard::{Group, Machine};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::distributed::{AttemptId, HoldName};

/// The slots that `hold` has whole or in part, ascending.
pub(crate) fn held_slots(hold: &HoldView) -> Vec<u16> {
    let mut slots: Vec<u16> = hold.names.iter().map(|name| name.slot()).collect();
    slots.dedup();
    slots
}

/// The number of writes that wait for held slots.
pub(crate) fn waiting_writes(machine: &PartitionMachine) -> usize {
    machine.waiting_len() - machine.holds().iter().filter(|hold| hold.granted_ms.is_none()).count()
}

/// The digest of the keys that a hold has in `slot`, in all databases.
pub(crate) fn held_digest(machine: &PartitionMachine, hold: &HoldView, slot: u16) -> u64 {
    let has = |name| hold.names.binary_search(&name).is_ok();
    machine
        .store()
        .digest_keys(slot, |key| has(HoldName::of_slot(slot)) || has(HoldName::of_key(Slot(slot), key)))
}

/// While a hold is granted, only its `Run` changes its keys and slots. `before` and `now` are their digests. The deletion
/// of what had expired at the grant does not count.
///
/// # Errors
/// A slot has changed.
pub(crate) fn held_slots_rest(hold: &HoldView, before: u64, now: u64) -> CheckResult {
    require("only its Run changes a held slot", before == now, || {
        format!("digests {before:016x} and {now:016x} under hold {} of {}", hold.number, hold.attempt)
    })
}

/// A committed attempt runs exactly once in each of its partitions, and is held there until then. Any other attempt runs
/// nowhere. `is_aborted` says whether the home has answered "aborted" while a partition had yet to run. `runs` and `is_held`
/// describe one partition, where one run frees all the attempt's holds.
///
/// # Errors
/// The attempt has both outcomes, or the partition has not followed its outcome.
pub(crate) fn one_outcome(is_committed: bool, is_aborted: bool, runs: u32, is_held: bool) -> CheckResult {
    let holds = if is_committed { !is_aborted && runs + u32::from(is_held) == 1 } else { runs == 0 };
    require("an attempt runs once everywhere, or nowhere", holds, || {
        format!("committed: {is_committed}, aborted: {is_aborted}, runs: {runs}, held: {is_held}")
    })
}

/// A partition runs the batches of a home in the order of that home's log. `place` and `last` ascend with that order, and are
/// those of the batch that runs and of the one before it.
///
/// # Errors
/// A batch has run behind a later one.
pub(crate) fn order_of_home(last: Option<u64>, place: u64) -> CheckResult {
    require("batches run in the order of their home", last < Some(place), || {
        format!("{place} has run after {last:?}")
    })
}

/// Two granted holds have a key that one of them may write only if both are shared and have one home. Returns whether two do.
///
/// # Errors
/// Nothing orders two holds of a key.
pub(crate) fn sharing_needs_one_home(holds: &[HoldView]) -> Result<bool, super::Violation> {
    let meets = |writer: &HoldView, other: &HoldView| {
        let written = writer.written.as_ref().unwrap_or(&writer.names);
        written.iter().any(|name| other.names.iter().any(|held| held.conflicts_with(*name)))
    };
    let granted = holds.iter().filter(|hold| hold.granted_ms.is_some());
    let mut is_any_shared = false;
    for batch in granted.clone().filter(|hold| hold.written.is_some()) {
        for other in
            granted.clone().filter(|other| *other != batch && (meets(batch, other) || meets(other, batch)))
        {
            require(
                "only the batches of one home share a key",
                other.written.is_some() && other.home == batch.home,
                || format!("{batch:?} and {other:?}"),
            )?;
            is_any_shared = true;
        }
    }
    Ok(is_any_shared)
}

/// A batch takes a few commits, however many others want its keys. It needs three, each of which may find a sync under way,
/// and may have to wait for the group before it.
///
/// # Errors
/// The batch has taken turns with others, or has started again.
pub(crate) fn few_commits(waited_us: u64, sync_us: u64) -> CheckResult {
    require("a batch takes a few commits", waited_us <= 12 * sync_us, || {
        format!("it took {waited_us} µs, and a sync {sync_us}")
    })
}

/// A load regains its rate soon after a pause. `before` and `after` count its requests in equal times.
///
/// # Errors
/// The load has collapsed, or has never run.
pub(crate) fn regained_rate(before: u64, after: u64) -> CheckResult {
    require("a load regains its rate", before != 0 && 4 * after >= 3 * before, || {
        format!("{before} requests, and then {after}")
    })
}

/// Each write of a `Run` replies as it did in its `Try`. Pass [`PartitionMachine::differing_writes`].
///
/// # Errors
/// A client got a reply that is not that of the executed write.
pub(crate) fn run_as_tried(differing_writes: u64) -> CheckResult {
    require("a Run does what its Try did", differing_writes == 0, || {
        format!("{differing_writes} writes have replied differently")
    })
}

/// A script that answers that it crosses slots has changed nothing, because its proxy runs it again. `before` and `now` are digests
/// of the partition's keys.
///
/// # Errors
/// A write of the script has stayed.
pub(crate) fn unchanged_elsewhere(before: u64, now: u64) -> CheckResult {
    require("a script that crosses slots leaves its partition unchanged", before == now, || {
        format!("digests {before:016x} and {now:016x}")
    })
}

/// An element that moves between keys is never in both or in neither. `places` counts where one transaction has found it.
/// `may_be_absent` says that the element may not have been added yet, or may have been popped.
///
/// # Errors
/// The element was doubled or lost.
pub(crate) fn one_place(places: usize, may_be_absent: bool) -> CheckResult {
    require("a moved element is in one place", places == 1 || places == 0 && may_be_absent, || {
        format!("it is in {places}")
    })
}

/// An attempt waits only above all partitions in which it keeps a hold, which excludes deadlock. Call this when a hold in
/// `kept` runs, with the lowest partition in which another hold of its attempt has waited meanwhile.
///
/// # Errors
/// The attempt has waited beside or below a hold that it did not release.
pub(crate) fn ascending_waits(kept: PartitionId, waited: Option<PartitionId>) -> CheckResult {
    require("an attempt waits only above its holds", waited.is_none_or(|waited| waited > kept), || {
        format!("it has waited in {waited:?} and kept {kept:?}")
    })
}

/// No slot of a living attempt is stuck. Call this after an entry with a `Renew` of `attempt`.
///
/// # Errors
/// A hold of the attempt would be stuck before the next `Renew` is overdue.
pub(crate) fn renewed_holds_live(machine: &PartitionMachine, attempt: AttemptId) -> CheckResult {
    require("a renewed hold is not stuck", !machine.is_stuck_before_renewal(attempt), || {
        format!("a hold of {attempt} was renewed in vain at {}", machine.log_time_ms())
    })
}

/// Some time after the last fault and the last transaction, a replica has no queue, decision or unanswered step. An overlay is
/// part of its hold, so there is none either.
///
/// # Errors
/// Something is left.
pub(crate) fn nothing_left(group: &Group) -> CheckResult {
    let Machine::Partition(machine) = group.machine() else { return Ok(()) };
    require("every transaction ends", !group.has_transactions(), || {
        format!("{} has a decision, or the holds {:?}", group.id(), machine.holds())
    })
}

/// A key that any command has found expired is absent for every later one, also for a `Try` at the time of its grant.
///
/// # Errors
/// The key `was_gone` and `is_there`, although nobody has written it again.
pub(crate) fn nothing_returns(was_gone: bool, is_there: bool) -> CheckResult {
    require("an expired key does not return", !(was_gone && is_there), || "it is there again".to_owned())
}

/// A transaction judges expiry at one moment. Pass the latest expiry among the keys that it has found expired, and the
/// earliest among those that it has found alive.
///
/// # Errors
/// No moment lies between the two.
pub(crate) fn one_moment(last_gone_ms: u64, first_alive_ms: u64) -> CheckResult {
    require("a transaction sees one moment", last_gone_ms < first_alive_ms, || {
        format!(
            "a key that expires at {first_alive_ms} is alive, and one that expires at {last_gone_ms} is gone"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn held_slots_rest_refuses_a_change() {
        let hold = HoldView {
            attempt: AttemptId::new(1, 2),
            number: 1,
            names: vec![HoldName::of_slot(3)],
            granted_ms: Some(4),
            home: PartitionId(0),
            written: None,
        };
        refuses(held_slots_rest(&hold, 5, 5), &[held_slots_rest(&hold, 5, 6)]);
    }

    #[test]
    fn one_outcome_refuses_a_lost_a_repeated_and_an_undecided_run() {
        let wrong = [
            one_outcome(true, false, 0, false),
            one_outcome(true, false, 2, false),
            one_outcome(true, false, 1, true),
            one_outcome(true, true, 0, true),
            one_outcome(false, false, 1, false),
        ];
        refuses(one_outcome(true, false, 0, true), &wrong);
        refuses(one_outcome(true, false, 1, false), &[]);
        refuses(one_outcome(false, true, 0, true), &[]);
    }

    #[test]
    fn run_as_tried_refuses_another_reply() {
        refuses(run_as_tried(0), &[run_as_tried(1)]);
    }

    #[test]
    fn unchanged_elsewhere_refuses_a_change() {
        refuses(unchanged_elsewhere(5, 5), &[unchanged_elsewhere(5, 6)]);
    }

    #[test]
    fn one_place_refuses_a_doubled_and_a_lost_element() {
        refuses(one_place(1, false), &[one_place(2, true), one_place(0, false)]);
        refuses(one_place(0, true), &[]);
    }

    #[test]
    fn ascending_waits_refuses_a_wait_beside_or_below_a_hold() {
        let waits_in = |p| ascending_waits(PartitionId(5), Some(PartitionId(p)));
        refuses(waits_in(6), &[waits_in(5), waits_in(4)]);
    }

    #[test]
    fn one_moment_refuses_a_key_that_outlives_a_later_one() {
        refuses(one_moment(5, 6), &[one_moment(5, 5), one_moment(6, 5)]);
    }

    #[test]
    fn nothing_returns_refuses_a_key_that_was_gone() {
        refuses(nothing_returns(false, true), &[nothing_returns(true, true)]);
    }
}
