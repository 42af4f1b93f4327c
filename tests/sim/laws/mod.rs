//! The laws: the invariants of a cluster, as functions. Each takes observations, and reports whether and how its
//! invariant is violated.
//!
//! The laws are pure and stateless, and each has a test that violates it. The simulator (`tests/sim/invariants.rs`)
//! calls them on production replicas after every step, and keeps the history that they need. The engine's unit tests
//! include this module too, so it may use nothing else of the simulator.
//!
//! | invariant | source |
//! | --- | --- |
//! | [`election_safety`], [`leader_append_only`], [`log_matching`], [`leader_completeness`], [`state_machine_safety`], [`equal_states`] | Raft (Ongaro and Ousterhout 2014), figure 3 |
//! | [`ordered_indices`], [`growing_state`], [`one_vote`] | Raft, figure 2 |
//! | [`kept_promise`], `written_before_acknowledged` | Raft, figure 2: "updated on stable storage before responding to RPCs" |
//! | [`synced_under_fsync`] | our own: `docs/internals/durability.md` |
//! | [`commit_quorum`] | Raft §5.3, §5.4.2; of a joint configuration: Ongaro's thesis, 4.3 |
//! | [`legal_change`] | Ongaro's thesis, 4.1 and 4.3; our own rule of epochs ([`ringfort_engine::shard::membership`]) |
//! | [`exclusive_lease`] | Ongaro's thesis, 6.4.1; [`ringfort_engine::shard::lease`] |
//! | [`current_read`] | Ongaro's thesis, 6.4: reads on a follower |
//! | [`growing_log_time`] | our own: sessions age by a time that never falls |
//! | [`whole_entries`] | our own: [`ringfort_engine::shard::long`] |
//! | [`replay_before_leading`] | our own: a leader that replays would hold writes that another replica can serve |
//! | [`expired_keys_removed`] | our own: expired keys go although nobody reads them |
//! | [`known_level`], [`served_leader`], [`served_read`] | our own: [`ringfort_resp::level`] |
//! | [`stable_reply`], [`growing_session`] | RIFL (Lee et al. 2015), §3: a completion record is found again for every retry |
//! | [`answered_request`] | our own: a request holds its link's credit until it is answered |
//! | [`bounded_replies`] | our own: replies that a partition keeps cannot exhaust a replica |
//! | [`within_budget`] | our own: any partition may use a node's free memory, but all together keep its budget |
//! | [`whole_transactions`], [`unchanged_watch`], [`needless_abort`] | what Redis promises of EXEC and WATCH |
//! | [`undone_runs`] | a script or EXEC that meets a limit changes nothing |
//! | `busy_behind_a_script` | what Redis promises of `busy-reply-threshold` |
//! | [`local_primary_order`], [`global_primary_order`], [`primary_integrity`] | ZAB (Junqueira, Reed and Serafini 2011) |
//! | [`client_order`], `one_redis` | what Redis promises of a pipeline |
//! | `no_write_after_a_gap`, `quiet_means_current` | our own: `docs/internals/order.md` |
//! | `commit_order` | what Redis promises of PUBLISH in scripts and transactions: `docs/internals/message-order.md` |
//! | `no_unnoticed_loss` | in Redis, a message is lost only with its subscriber's connection: `docs/internals/lost-messages.md` |
//! | [`growing_token`] | fencing tokens: the sequencers of Chubby (Burrows 2006) |
//! | [`kept_acceptance`] | our own: what `acknowledge leader` promises |
//! | [`changed_by_import_alone`], [`follows_as_mapped`] | a Redis replica, which leaves expiry to its primary |
//! | `whole_restore` | Redis, which answers LOADING until it has read its file |
//! | `complete_import`, `one_side_writes`, `whole_batches`, `source_resumes` | our own: `docs/internals/following.md` |
//! | `steady_terms`, `within_window` | our own: `docs/internals/bulk.md` |
//! | `known_history`, `no_false_divergence` | our own: `docs/internals/histories.md` |
//! | [`growing_map`], [`minted_once`] | our own: the meta group's map |
//! | [`order_of_home`], [`sharing_needs_one_home`] | deterministic execution in the order of one log (Thomson et al. 2012, Calvin) |
//! | [`held_slots_rest`], [`one_outcome`], [`nothing_left`] | two-phase commit with strict two-phase locking (Bernstein et al. 1987, 3.5 and 7.3) |
//! | [`undivided_transactions`], [`exact_backup`] | our own: `docs/internals/backup.md` |
//! | `no_early_expiry`, `right_time`, `wrong_clock_leads_nothing` | our own: `docs/internals/clocks.md` |
//! | `no_work_at_rest`, `current_notes`, `silence_is_noticed` | our own: `docs/internals/pulse.md` |
//! | `lowest_tier_leads`, `transfers_end` | our own: `docs/internals/leaders.md` |
//! | `slow_node_leads_nothing`, `few_useless_moves`, `rarer_relapses`, `no_ignored_transfer` | our own: `docs/internals/slow-nodes.md` |
//! | `one_owner`, `whole_children`, `durable_child`, `split_ends` | our own: `docs/internals/splits.md` |
//! | `one_incarnation_serves`, `no_old_value`, `tokens_outlast_a_loss` | leases (Gray and Cheriton 1989): `docs/internals/lost-partitions.md` |
//! | `no_forgotten_replica`, `own_folder` | our own: `docs/internals/folders.md` |
//! | `answered_change_holds` | leases (Gray and Cheriton 1989): `docs/internals/access-leases.md` |
//! | `renewed_holds_live` | our own: `docs/internals/long-holds.md` |
//! | `no_waiter_beside_an_element`, `one_element` | what Redis promises of blocking commands: `docs/internals/blocking.md` |
//! | [`one_place`] | what Redis promises of LMOVE, SMOVE and RENAME |
//! | [`run_as_tried`], [`unchanged_elsewhere`], [`ascending_waits`], [`nothing_returns`], `one_moment` | our own: `docs/internals/distributed-transactions.md` |

mod acceptance;
mod access;
mod backups;
mod bulk;
mod clocks;
mod commands;
mod consensus;
mod distributed;
mod durability;
mod fitness;
mod folders;
mod following;
mod leaders;
mod locks;
mod lost;
mod map;
mod messages;
pub(crate) mod one_redis;
mod order;
mod pulse;
mod reads;
mod replica;
mod sessions;
mod splits;
mod waiters;

pub(crate) use acceptance::{Assurance, kept_acceptance};
pub(crate) use access::answered_change_holds;
pub(crate) use backups::{exact_backup, undivided_transactions};
pub(crate) use bulk::{steady_terms, within_window};
pub(crate) use clocks::{no_early_expiry, right_time, wrong_clock_leads_nothing};
pub(crate) use commands::{
    busy_behind_a_script, current_functions, kept_scripts, needless_abort, unchanged_watch, undone_runs,
    whole_transactions,
};
pub(crate) use consensus::{
    Committed, commit_quorum, election_safety, equal_states, exclusive_lease, kept_promise,
    leader_append_only, leader_completeness, legal_change, log_matching, state_machine_safety,
};
pub(crate) use distributed::{
    ascending_waits, few_commits, held_digest, held_slots, held_slots_rest, nothing_left, nothing_returns,
    one_moment, one_outcome, one_place, order_of_home, regained_rate, renewed_holds_live, run_as_tried,
    sharing_needs_one_home, unchanged_elsewhere, waiting_writes,
};
pub(crate) use durability::{synced_under_fsync, written_before_acknowledged};
pub(crate) use fitness::{few_useless_moves, no_ignored_transfer, rarer_relapses, slow_node_leads_nothing};
pub(crate) use folders::{no_forgotten_replica, own_folder};
pub(crate) use following::{
    changed_by_import_alone, complete_import, follows_as_mapped, keeps_its_databases, known_history,
    one_side_writes, source_resumes, whole_batches, whole_restore,
};
pub(crate) use leaders::{lowest_tier_leads, transfers_end};
pub(crate) use locks::{TokenUse, growing_token};
pub(crate) use lost::{no_old_value, one_incarnation_serves, tokens_outlast_a_loss};
pub(crate) use map::{growing_map, minted_once};
pub(crate) use messages::{commit_order, no_unnoticed_loss};
pub(crate) use order::{
    Proposal, client_order, global_primary_order, leader_reads, local_primary_order, no_write_after_a_gap,
    primary_integrity, quiet_means_current,
};
pub(crate) use pulse::{current_notes, no_work_at_rest, silence_is_noticed};
pub(crate) use reads::current_read;
pub(crate) use replica::{
    expired_keys_removed, growing_log_time, growing_state, known_level, no_false_divergence, one_vote,
    ordered_indices, replay_before_leading, served_leader, served_read, whole_entries, within_budget,
};
pub(crate) use sessions::{answered_request, bounded_replies, growing_session, stable_reply};
pub(crate) use splits::{durable_child, one_owner, split_ends, whole_children};
pub(crate) use waiters::{Taking, no_waiter_beside_an_element, one_element};

use ringfort_engine::shard::{Group, Machine};
use ringfort_wire::GroupId;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{law}: {what}")]
pub(crate) struct Violation {
    /// The invariant's name and source.
    pub(crate) law: &'static str,
    /// What was observed.
    pub(crate) what: String,
}

/// The result of checking an invariant.
pub(crate) type CheckResult = Result<(), Violation>;

fn require(law: &'static str, holds: bool, what: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(Violation { law, what: what() }) }
}

/// The observable state of one replica at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct View {
    /// The group.
    pub(crate) group: GroupId,
    /// The group's incarnation.
    pub(crate) incarnation: u32,
    /// The replica.
    pub(crate) replica: u64,
    /// Current term.
    pub(crate) term: u64,
    /// The replica that it voted for in this term; 0 if none.
    pub(crate) vote: u64,
    /// Whether it leads.
    pub(crate) is_leader: bool,
    /// Last committed entry.
    pub(crate) commit: u64,
    /// Last applied entry.
    pub(crate) applied: u64,
    /// Last entry.
    pub(crate) last: u64,
    /// Time of the last applied entry, ms since 1970.
    pub(crate) log_time_ms: u64,
    /// The clock by which sessions age, ms.
    pub(crate) idle_clock_ms: u64,
    /// Feature level of the state, and the newest that the process knows.
    pub(crate) levels: (u16, u16),
    /// Whether the entry after `applied` is partly applied.
    pub(crate) is_busy: bool,
    /// Index of the snapshot that is being written.
    pub(crate) snapshot: Option<u64>,
}

impl View {
    /// The current view of `group`.
    pub(crate) fn of(group: &Group) -> Self {
        let raft = group.raft();
        Self {
            group: group.id(),
            incarnation: group.incarnation(),
            replica: raft.replica(),
            term: raft.term(),
            vote: raft.vote(),
            is_leader: raft.is_leader(),
            commit: raft.commit_index(),
            applied: raft.applied_index(),
            last: raft.last_index(),
            log_time_ms: group.log_time_ms(),
            idle_clock_ms: match group.machine() {
                Machine::Partition(m) => m.idle_clock_ms(),
                Machine::Meta(_) => 0,
            },
            levels: (group.machine().level(), group.known_level()),
            is_busy: group.is_inside_entry(),
            snapshot: group.snapshot_in_progress(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const SEEN: View = View {
        group: GroupId(1),
        incarnation: 1,
        replica: 1,
        term: 5,
        vote: 1,
        is_leader: true,
        commit: 20,
        applied: 18,
        last: 22,
        log_time_ms: 1000,
        idle_clock_ms: 500,
        levels: (2, 3),
        is_busy: false,
        snapshot: None,
    };

    /// Asserts that an invariant holds for `right`, and is violated in each case of `wrong`.
    pub(super) fn refuses(right: CheckResult, wrong: &[CheckResult]) {
        assert_eq!(right, Ok(()));
        for (n, result) in wrong.iter().enumerate() {
            assert!(result.is_err(), "case {n} passes");
        }
    }
}
