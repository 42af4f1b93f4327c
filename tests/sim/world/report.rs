//! What a run did, in numbers.

use crate::options::{Fault, SECOND};
use std::collections::BTreeMap;

/// What part a host has in a move of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// It leads a group whose members change.
    Leader,
    /// It leads the meta group.
    MetaLeader,
    /// It receives a replica.
    Joining,
    /// It gives one up.
    Leaving,
    Proxy,
    Other,
}

/// What a run did.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    pub(crate) hash: u64,
    pub(crate) events: u64,
    pub(crate) virtual_us: u64,
    pub(crate) done: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
    /// Transactions that were committed without WATCH, with it, and answered nil.
    pub(crate) commits: u64,
    pub(crate) watched_commits: u64,
    pub(crate) conflicts: u64,
    pub(crate) elections: u64,
    /// Faults drawn, by kind; some find nothing that they could break just then.
    pub(crate) faults: BTreeMap<Fault, u64>,
    pub(crate) snapshots: u64,
    pub(crate) restarts: u64,
    pub(crate) wipes: u64,
    /// Changes of the members that were accepted.
    pub(crate) changes: u64,
    /// Changes of memberships that groups committed: every single step of a replica's coming and going.
    pub(crate) member_steps: u64,
    /// Times that a replica's term or role changed in the middle of an entry.
    pub(crate) busy_changes: u64,
    /// Times that a replica appended entries while it replayed its log.
    pub(crate) replay_appends: u64,
    /// Exchanges of replicas that were turned round.
    pub(crate) turned: u64,
    /// Nodes that were judged down.
    pub(crate) downs: u64,
    /// Nodes that were gone for good.
    pub(crate) vanished: u64,
    /// Faults that fell on a host while a change of the members was under way, by its part in that.
    pub(crate) victims: BTreeMap<(Fault, Role), u64>,
    /// Processes that another version took the place of.
    pub(crate) installs: u64,
    /// Answers that the newest feature level is reached.
    pub(crate) raises: u64,
    /// Nodes that left the cluster.
    pub(crate) left: u64,
    /// Machines that crashed in `buffered`.
    pub(crate) suspects: u64,
    /// Damaged logs or snapshots that a start has refused.
    pub(crate) damages: u64,
    /// Packets that were read after their connection had broken.
    pub(crate) late: u64,
    /// Keys evicted by the last processes.
    pub(crate) evicted: u64,
    /// Writes refused for want of memory.
    pub(crate) refused: u64,
    /// Reads that followers answered, of the last processes.
    pub(crate) follower_reads: u64,
    /// Parts of reads of many partitions that were answered, and declined.
    pub(crate) parts_answered: u64,
    pub(crate) parts_declined: u64,
    /// Times that a worker lay down to rest for more than one tick.
    pub(crate) rests: u64,
    /// Jobs that blocking commands got.
    pub(crate) jobs: u64,
    /// Reads that a client's cache answered, and keyspace events that were heard.
    pub(crate) cache_hits: u64,
    pub(crate) key_events: u64,
    /// Messages that subscribers got, and subscribers that lost their connections.
    pub(crate) messages: u64,
    pub(crate) subscribers_cut: u64,
    /// Keys whose history was too hard to judge.
    pub(crate) undecided: u64,
}

impl Report {
    /// The sums that `scripts/sim` adds up, by name.
    pub(crate) fn sums(&self) -> Vec<(String, u64)> {
        let counts = [
            ("events", self.events),
            ("virtual_s", self.virtual_us / SECOND),
            ("operations_done", self.done),
            ("operations_failed", self.failed),
            ("operations_unknown", self.unknown),
            ("exec_commits", self.commits),
            ("exec_watched_commits", self.watched_commits),
            ("exec_conflicts", self.conflicts),
            ("elections", self.elections),
            ("restarts", self.restarts),
            ("snapshots_sent", self.snapshots),
            ("packets_late", self.late),
            ("folders_lost", self.wipes),
            ("folders_damaged", self.damages),
            ("member_changes", self.changes),
            ("member_steps", self.member_steps),
            ("busy_changes", self.busy_changes),
            ("replay_appends", self.replay_appends),
            ("moves_turned", self.turned),
            ("nodes_down", self.downs),
            ("nodes_vanished", self.vanished),
            ("nodes_left", self.left),
            ("versions_installed", self.installs),
            ("levels_raised", self.raises),
            ("machines_suspect", self.suspects),
            ("follower_reads", self.follower_reads),
            ("parts_answered", self.parts_answered),
            ("parts_declined", self.parts_declined),
            ("rests", self.rests),
            ("jobs", self.jobs),
            ("cache_hits", self.cache_hits),
            ("key_events", self.key_events),
            ("messages", self.messages),
            ("subscribers_cut", self.subscribers_cut),
            ("keys_undecided", self.undecided),
        ];
        let counts = counts.into_iter().map(|(name, count)| (name.to_owned(), count));
        let faults =
            self.faults.iter().map(|(fault, count)| (format!("fault_{fault:?}").to_lowercase(), *count));
        let victims = self
            .victims
            .iter()
            .map(|((fault, role), count)| (format!("moving_{fault:?}_{role:?}").to_lowercase(), *count));
        counts.chain(faults).chain(victims).collect()
    }

    /// Adds another run.
    pub(crate) fn add(&mut self, other: &Self) {
        self.events += other.events;
        self.virtual_us += other.virtual_us;
        self.done += other.done;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.commits += other.commits;
        self.watched_commits += other.watched_commits;
        self.conflicts += other.conflicts;
        self.elections += other.elections;
        for (&fault, count) in &other.faults {
            *self.faults.entry(fault).or_default() += count;
        }
        self.snapshots += other.snapshots;
        self.restarts += other.restarts;
        self.wipes += other.wipes;
        self.changes += other.changes;
        self.busy_changes += other.busy_changes;
        self.replay_appends += other.replay_appends;
        self.member_steps += other.member_steps;
        self.turned += other.turned;
        self.downs += other.downs;
        self.vanished += other.vanished;
        for (&victim, count) in &other.victims {
            *self.victims.entry(victim).or_default() += count;
        }
        self.installs += other.installs;
        self.raises += other.raises;
        self.left += other.left;
        self.suspects += other.suspects;
        self.damages += other.damages;
        self.late += other.late;
        self.evicted += other.evicted;
        self.refused += other.refused;
        self.follower_reads += other.follower_reads;
        self.parts_answered += other.parts_answered;
        self.parts_declined += other.parts_declined;
        self.rests += other.rests;
        self.jobs += other.jobs;
        self.cache_hits += other.cache_hits;
        self.key_events += other.key_events;
        self.messages += other.messages;
        self.subscribers_cut += other.subscribers_cut;
        self.undecided += other.undecided;
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} events in {} virtual s; {} operations done, {} failed, {} unknown; {} faults, {} restarts, {} data \
             folders lost, {} changes of the members in {} steps, {} moves turned round, {} nodes judged down, {} gone for good, {} nodes left, {} damaged, {} packets late, {} elections, {} snapshots sent, {} keys evicted by the last processes, {} writes refused for \
             want of memory, {} reads answered by the last processes as followers, {} rests",
            self.events,
            self.virtual_us / SECOND,
            self.done,
            self.failed,
            self.unknown,
            self.faults.values().sum::<u64>(),
            self.restarts,
            self.wipes,
            self.changes,
            self.member_steps,
            self.turned,
            self.downs,
            self.vanished,
            self.left,
            self.damages,
            self.late,
            self.elections,
            self.snapshots,
            self.evicted,
            self.refused,
            self.follower_reads,
            self.rests
        )
    }
}
