//! The invariants of backups.

use super::{CheckResult, require};

/// A backup has a transaction in all of its partitions or in none. The transaction has `partitions` partitions, and
/// `included` of them have run it at or below their index of the cut.
///
/// # Errors
/// The cut divides the transaction.
pub(crate) fn undivided_transactions(included: usize, partitions: usize) -> CheckResult {
    require("a backup never holds half a transaction", included == 0 || included == partitions, || {
        format!("it has {included} of {partitions} partitions")
    })
}

/// A backup has a partition exactly as it was at some index that was not yet passed when the backup began.
/// `committed_before` is the partition's commit index at that time. `digests` are those of the state that the backup has
/// rebuilt and of the true state at `index`, if the backup has read the partition.
///
/// # Errors
/// An acknowledged write may be missing, or the state is wrong.
pub(crate) fn exact_backup(committed_before: u64, index: u64, digests: Option<(u64, u64)>) -> CheckResult {
    let holds = index >= committed_before && digests.is_none_or(|(rebuilt, real)| rebuilt == real);
    require("a backup has each partition as it was after the backup began", holds, || {
        format!("it is at {index} after {committed_before}, with the digests {digests:x?}")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn undivided_transactions_refuses_a_half() {
        refuses(undivided_transactions(0, 2), &[undivided_transactions(1, 2)]);
        refuses(undivided_transactions(2, 2), &[]);
    }

    #[test]
    fn exact_backup_refuses_an_old_and_a_wrong_state() {
        refuses(
            exact_backup(5, 5, Some((1, 1))),
            &[exact_backup(5, 4, None), exact_backup(5, 6, Some((1, 2)))],
        );
    }
}
