//! The invariants of splits.

use super::{CheckResult, require};

/// At most one unsealed group serves a slot: from the decision of `attempt` on, every parent has that attempt's seal.
///
/// # Errors
/// The parent may serve the slots of its children.
pub(crate) fn one_owner(attempt: u64, parent_seal: Option<u64>) -> CheckResult {
    require("one group serves a slot", parent_seal == Some(attempt), || {
        format!("attempt {attempt} is decided, but a parent has the seal {parent_seal:?}")
    })
}

/// The children's keys together are the parent's. Takes the digests of their stores, which are sums over keys.
///
/// # Errors
/// A key was lost, doubled or changed.
pub(crate) fn whole_children(parent: u64, children: impl Iterator<Item = u64>) -> CheckResult {
    let sum = children.fold(0, u64::wrapping_add);
    require("the children have their parent's keys", sum == parent, || {
        format!("their digests add up to {sum:x}, not to {parent:x}")
    })
}

/// A node's durable files can rebuild every child that it runs: the stored map has the child, and there is a snapshot of the
/// child or a log of the parent that reaches the seal.
///
/// # Errors
/// A power loss would lose the child's state.
pub(crate) fn durable_child(
    is_in_stored_map: bool,
    has_snapshot: bool,
    has_sealed_parent: bool,
) -> CheckResult {
    require("durable files rebuild a child", is_in_stored_map && (has_snapshot || has_sealed_parent), || {
        format!("map: {is_in_stored_map}, snapshot: {has_snapshot}, sealed parent: {has_sealed_parent}")
    })
}

/// Some time after the last fault, no replica is sealed and no file of a parent is left.
///
/// # Errors
/// A split has neither finished nor been cancelled.
pub(crate) fn split_ends(sealed_replicas: usize, parent_files: usize) -> CheckResult {
    require("a split ends", sealed_replicas == 0 && parent_files == 0, || {
        format!(
            "{sealed_replicas} replicas are sealed, and {parent_files} logs or snapshots of parents are left"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_law_has_a_violation() {
        assert!(one_owner(2, Some(2)).is_ok());
        assert!(one_owner(2, Some(1)).is_err() && one_owner(2, None).is_err());
        assert!(whole_children(1, [u64::MAX, 2].into_iter()).is_ok());
        assert!(whole_children(1, [1, 1].into_iter()).is_err());
        assert!(durable_child(true, false, true).is_ok() && durable_child(true, true, false).is_ok());
        assert!(durable_child(false, true, true).is_err() && durable_child(true, false, false).is_err());
        assert!(split_ends(0, 0).is_ok() && split_ends(1, 0).is_err() && split_ends(0, 1).is_err());
    }
}
