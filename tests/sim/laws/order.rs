//! The order that ZAB guarantees (Junqueira, Reed and Serafini 2011), and the order of one connection.
//!
//! ZAB's primary is Raft's leader, and its epoch is Raft's term. ZAB demands integrity before a primary proposes, because
//! its entries are changes of state. Entries here are commands, so a leader may propose at once, and needs integrity only
//! before it answers from its state.

use super::{CheckResult, View, require};
use ringfort_engine::log::LogEntry;
use ringfort_engine::shard::Group;

/// The place of an entry among those that leaders have proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// The term of the leader that proposed the entry.
    pub(crate) term: u64,
    /// The entry's index in that leader's log.
    pub(crate) index: u64,
    /// Whether this is the empty entry with which a leader starts its term.
    pub(crate) is_first: bool,
    /// The number of the entry's writes in the leader's queue. Only the leader knows it, and only until it applies them.
    pub(crate) batch: Option<u64>,
}

impl Proposal {
    /// What `group` knows about an entry of its log.
    pub(crate) fn of(group: &Group, entry: &LogEntry) -> Self {
        Self {
            term: entry.term,
            index: entry.index,
            is_first: entry.data.is_empty(),
            batch: group.batch_of(entry),
        }
    }
}

/// What is committed of a term is a prefix of what its leader proposed, in the order in which the leader accepted the
/// writes. `later` is committed directly after `earlier`.
///
/// # Errors
/// A proposal was left out, or has overtaken another.
pub(crate) fn local_primary_order(earlier: &Proposal, later: &Proposal) -> CheckResult {
    let holds = if earlier.term == later.term {
        later.index == earlier.index + 1 && earlier.batch.zip(later.batch).is_none_or(|(a, b)| a <= b)
    } else {
        later.is_first
    };
    require("local primary order (ZAB)", holds, || format!("{later:?} follows {earlier:?}"))
}

/// Nothing that a leader proposed is committed after a proposal of a later leader. `later` is committed after `earlier`.
///
/// # Errors
/// A deposed leader's proposal follows that of a successor.
pub(crate) fn global_primary_order(earlier: &Proposal, later: &Proposal) -> CheckResult {
    require("global primary order (ZAB)", earlier.term <= later.term, || {
        format!("{later:?} follows {earlier:?}")
    })
}

/// How many reads `group` has answered as a leader, under its lease or after a round.
pub(crate) fn leader_reads(group: &Group) -> u64 {
    let counters = group.counters();
    counters.lease_reads + counters.round_reads
}

/// A leader answers from its state only after it has applied all that its predecessors committed. Call this when
/// [`leader_reads`] has grown, with the index of the last committed entry of an earlier term.
///
/// # Errors
/// The leader has answered from a state that lacks a committed entry.
pub(crate) fn primary_integrity(v: &View, inherited_index: u64) -> CheckResult {
    require("primary integrity (ZAB)", !v.is_leader || v.applied >= inherited_index, || {
        format!("a read was answered before entry {inherited_index} was applied: {v:?}")
    })
}

/// One connection's commands on one key take effect in the order sent, even if some wait for a slot. `earlier` is the length
/// that a command has left a growing list with, and `later` the length that a later command of the connection has found.
///
/// # Errors
/// The later command has overtaken the earlier one.
pub(crate) fn client_order(earlier: usize, later: usize) -> CheckResult {
    require("client order: a connection's commands on a key keep their order", earlier <= later, || {
        format!("a list has {earlier} elements, and then {later}")
    })
}

/// The writes of a pipeline that take effect are a prefix of it. `executed` says of each whether it has.
///
/// # Errors
/// A write has taken effect without an earlier one.
pub(crate) fn no_write_after_a_gap(executed: &[bool]) -> CheckResult {
    let is_prefix = executed.is_sorted_by(|earlier, later| *earlier || !*later);
    require("no write takes effect behind one that has failed", is_prefix, || {
        format!("executed: {executed:?}")
    })
}

/// A reply that a proxy may take for quiet is the one that the committed state gave when its read arrived. Call this if the
/// reply's version names no later change than the entries that were committed by then.
///
/// # Errors
/// The version hides a change.
pub(crate) fn quiet_means_current(reply: &[u8], committed_reply: &[u8]) -> CheckResult {
    require("a quiet reply was true when its read was sent", reply == committed_reply, || {
        format!("{} instead of {}", reply.escape_ascii(), committed_reply.escape_ascii())
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{SEEN, refuses};
    use super::*;

    const EARLIER: Proposal = Proposal { term: 2, index: 5, is_first: false, batch: Some(3) };
    const LATER: Proposal = Proposal { index: 6, ..EARLIER };

    #[test]
    fn local_primary_order_refuses_a_gap_an_older_batch_and_a_term_without_its_start() {
        let follows = |later| local_primary_order(&EARLIER, &later);
        let wrong = [
            follows(Proposal { index: 7, ..LATER }),
            follows(Proposal { batch: Some(2), ..LATER }),
            follows(Proposal { term: 3, ..LATER }),
        ];
        refuses(follows(LATER), &wrong);
        refuses(follows(Proposal { term: 3, is_first: true, batch: None, ..LATER }), &[]);
    }

    #[test]
    fn global_primary_order_refuses_an_earlier_term() {
        let follows = |term| global_primary_order(&EARLIER, &Proposal { term, ..LATER });
        refuses(follows(2), &[follows(1)]);
    }

    #[test]
    fn primary_integrity_refuses_a_leader_that_lacks_an_entry() {
        let leader = View { applied: 5, ..SEEN };
        refuses(primary_integrity(&leader, 5), &[primary_integrity(&leader, 6)]);
    }

    #[test]
    fn no_write_after_a_gap_refuses_all_but_a_prefix() {
        refuses(no_write_after_a_gap(&[true, false, false]), &[no_write_after_a_gap(&[true, false, true])]);
    }

    #[test]
    fn quiet_means_current_refuses_another_reply() {
        refuses(quiet_means_current(b":1", b":1"), &[quiet_means_current(b":2", b":1")]);
    }

    #[test]
    fn client_order_refuses_a_shorter_list() {
        refuses(client_order(3, 3), &[client_order(3, 2)]);
    }
}
