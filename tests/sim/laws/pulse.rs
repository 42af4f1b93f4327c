//! The invariants of the pulse, and of groups that rest.

use super::{CheckResult, require};
use ringfort_ring::NodeId;

/// A group that rests has no work: a follower of its leader has all entries, and knows that they are committed. Takes the last
/// index and the commit index of each.
///
/// # Errors
/// The follower lacks something, and no heartbeat will bring it.
pub(crate) fn no_work_at_rest(leader: (u64, u64), follower: (u64, u64)) -> CheckResult {
    require("no resting group has work", leader.0 == leader.1 && leader == follower, || {
        format!("the leader rests at {leader:?}, and a follower is at {follower:?}")
    })
}

/// Some time after the last fault, each node is vouched for, with its last notes.
///
/// # Errors
/// Another note is `known`, or none.
pub(crate) fn current_notes(node: &NodeId, posted: &[u8], known: Option<&[u8]>) -> CheckResult {
    require("every note arrives", known == Some(posted), || {
        format!("{node} has posted {posted:?}, not {known:?}")
    })
}

/// Soon after a node has fallen silent, the boards vouch for it nowhere.
///
/// # Errors
/// They do on `vouching` nodes, whose election timers would stand still.
pub(crate) fn silence_is_noticed(vouching: usize) -> CheckResult {
    require("silence is noticed", vouching == 0, || format!("{vouching} nodes still rely on a silent one"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_at_rest_and_old_knowledge_are_violations() {
        assert!(no_work_at_rest((5, 5), (5, 5)).is_ok() && no_work_at_rest((5, 5), (5, 4)).is_err());
        let node = NodeId("n1".to_owned());
        assert!(current_notes(&node, b"a", Some(b"a")).is_ok() && current_notes(&node, b"a", None).is_err());
        assert!(silence_is_noticed(0).is_ok() && silence_is_noticed(1).is_err());
    }
}
