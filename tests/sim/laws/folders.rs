//! The invariants of data folders that were put back from a copy, or that are another cluster's.

use super::{CheckResult, require};
use ringfort_ordered::OrderedSet;

/// A partition's replica never runs again once its folder has gone back, because it may have forgotten votes and entries.
///
/// # Errors
/// The running `replica` is among those that were `forgotten`.
pub(crate) fn no_forgotten_replica(replica: u64, forgotten: &OrderedSet<u64>) -> CheckResult {
    require("a replica that has gone back never runs", !forgotten.contains(&replica), || {
        format!("replica {replica} runs, although its folder was put back")
    })
}

/// A node starts only on a folder of the cluster that its config file describes.
///
/// # Errors
/// The node starts on a folder of the cluster `of_folder`, and its file is that of the cluster `of_file`.
pub(crate) fn own_folder(of_folder: u128, of_file: u128) -> CheckResult {
    require("a node runs on a folder of its cluster", of_folder == of_file, || {
        format!("the folder is of cluster {of_folder:x}, and the file of cluster {of_file:x}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_replica_or_a_foreign_folder_is_a_violation() {
        assert!(
            no_forgotten_replica(4, &[3].into()).is_ok() && no_forgotten_replica(3, &[3].into()).is_err()
        );
        assert!(own_folder(7, 7).is_ok() && own_folder(8, 7).is_err());
    }
}
