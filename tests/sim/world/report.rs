//! Counters of what happened in a run.

use super::Step;
use super::splits::SplitCounts;
use crate::distributed::logs::Counts;
use crate::options::{Fault, SECOND};
use crate::pipelines::PipelineCounts;
use ringfort_ordered::OrderedMap;

/// A host's role in a replica move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The host leads a group whose configuration is changing.
    Leader,
    /// The host leads the meta group.
    MetaLeader,
    /// The host is receiving a replica.
    Joining,
    /// The host is giving up a replica.
    Leaving,
    Proxy,
    Other,
}

/// Counters of one run, or their sums over several runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    pub(crate) hash: u64,
    pub(crate) events: u64,
    pub(crate) virtual_us: u64,
    pub(crate) done: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
    /// Transactions that committed without WATCH. The next two count those that committed with it, and that it aborted.
    pub(crate) commits: u64,
    pub(crate) watched_commits: u64,
    pub(crate) conflicts: u64,
    /// What distributed transactions have done.
    pub(crate) distributed: Counts,
    pub(crate) splits: SplitCounts,
    pub(crate) elections: u64,
    /// Faults drawn, by kind. Some have no effect, because there is nothing to break at that moment.
    pub(crate) faults: OrderedMap<Fault, u64>,
    pub(crate) snapshots: u64,
    pub(crate) restarts: u64,
    pub(crate) wipes: u64,
    /// Old copies that were put back, and nodes that started to complete a bare majority.
    pub(crate) reverted_folders: u64,
    pub(crate) bare_majorities: u64,
    /// Starts that a foreign folder has held up.
    pub(crate) foreign_folders: u64,
    /// Membership changes that the meta group accepted.
    pub(crate) changes: u64,
    /// Raft configuration changes that groups committed: every step of adding or removing a replica.
    pub(crate) member_steps: u64,
    /// Times that a replica's term or role changed in the middle of an entry.
    pub(crate) busy_changes: u64,
    /// Times that a replica appended entries while it replayed its log.
    pub(crate) replay_appends: u64,
    /// Replica exchanges that were redirected midway.
    pub(crate) turned: u64,
    /// Nodes that were declared down.
    pub(crate) downs: u64,
    /// Partitions that restarted empty, and the old replicas that were still running then.
    pub(crate) replacements: u64,
    pub(crate) outlived_replicas: u64,
    /// Nodes that disappeared permanently.
    pub(crate) vanished: u64,
    /// Faults that hit a host during a membership change, by the host's role in it.
    pub(crate) victims: OrderedMap<(Fault, Role), u64>,
    /// Processes that were replaced by another version.
    pub(crate) installs: u64,
    /// Successful requests to raise the feature level to the newest.
    pub(crate) raises: u64,
    /// Nodes that died while an old cluster raised its level.
    pub(crate) deaths_in_raise: u64,
    /// Seconds for which a member stayed dead until an old cluster had raised its level.
    pub(crate) absences_in_raise: u64,
    /// Nodes that left the cluster.
    pub(crate) left: u64,
    /// Machines that crashed in `buffered`.
    pub(crate) suspects: u64,
    /// Times that two nodes together lost their power or their folders, or stayed broken.
    pub(crate) double_losses: u64,
    /// Changes of a partition's number of replicas, by the old and the new number.
    pub(crate) resizes: OrderedMap<(usize, usize), u64>,
    /// Power losses during changes of the durability, by step. The next field counts those that hit all nodes.
    pub(crate) power_losses: OrderedMap<Step, u64>,
    pub(crate) blackouts: u64,
    /// Nodes that were killed for good while they led every group.
    pub(crate) sole_leaders_lost: u64,
    /// Damaged logs or snapshots with which a node refused to start.
    pub(crate) damages: u64,
    /// Packets that were read after their connection had broken.
    pub(crate) late: u64,
    /// Keys evicted by the processes still running at the end.
    pub(crate) evicted: u64,
    /// Writes refused with OOM.
    pub(crate) refused: u64,
    /// Follower reads answered by the processes still running at the end.
    pub(crate) follower_reads: u64,
    /// Steps of `clocks.rs` with a wrong clock, and runs in which a partition's time has returned.
    pub(crate) wrong_clocks: u64,
    pub(crate) time_returns: u64,
    /// Reads of a proxy that its node answered as a follower, that another worker answered, and that were declined.
    pub(crate) local_follower_reads: u64,
    pub(crate) local_reads_crossed: u64,
    pub(crate) local_reads_declined: u64,
    /// Reads of several keys that a proxy's node answered. The next field counts those that it declined.
    pub(crate) local_mgets: u64,
    pub(crate) local_mgets_declined: u64,
    /// Parts of bundles that were answered. The next field counts those that were declined.
    pub(crate) parts_answered: u64,
    pub(crate) parts_declined: u64,
    /// Times that a worker went idle for more than one tick.
    pub(crate) rests: u64,
    /// Turns after which a leader rested, counted for each group.
    pub(crate) resting_leaders: u64,
    /// Appends for which their worker did not wait.
    pub(crate) late_appends: u64,
    /// Jobs delivered to blocking commands.
    pub(crate) jobs: u64,
    /// Elements that a blocked client got although a later command would have taken them.
    pub(crate) signals: u64,
    /// Cuts of backups that needed a pause of commits.
    pub(crate) paused_cuts: u64,
    /// Pins of backups that began with a snapshot.
    pub(crate) pinned_snapshots: u64,
    /// Partitions that a backup has rebuilt.
    pub(crate) rebuilt: u64,
    /// Cuts at which a feed's reader was compared with the cluster.
    pub(crate) feed_cuts: u64,
    /// Restarts after which a feed continued its stream.
    pub(crate) feed_restarts: u64,
    /// Restarts with an older folder than the reader's offset.
    pub(crate) reverted_feeds: u64,
    /// Splits that a feed's reader followed without a new copy.
    pub(crate) feed_splits: u64,
    /// Streams of a feed that ended.
    pub(crate) feed_gaps: u64,
    /// Cut-overs of a feed.
    pub(crate) feed_cut_overs: u64,
    /// Parts of transactions that the backup of a folder has completed.
    pub(crate) completed_offline: u64,
    /// Writes that passed the fence of a lock.
    pub(crate) fenced_writes: u64,
    /// Writes that a fence refused, and that were sent after a later grant.
    pub(crate) old_tokens: u64,
    /// Reads by other connections of a write under `acknowledge leader` that was not known to be committed.
    pub(crate) accepted_reads: u64,
    /// Reads of such a write with an election in between.
    pub(crate) accepted_failovers: u64,
    /// WAITs that confirmed such a write.
    pub(crate) accepted_waits: u64,
    /// Transactions of an import, and clients' writes that its database refused.
    pub(crate) imported_writes: u64,
    pub(crate) read_only_writes: u64,
    /// Reads that a restore has refused, and reads of what one has written.
    pub(crate) loading_reads: u64,
    pub(crate) restored_reads: u64,
    /// Reads answered from a client's cache. The next field counts keyspace events received.
    pub(crate) cache_hits: u64,
    pub(crate) key_events: u64,
    /// Messages that subscribers received. The next field counts subscribers that were disconnected.
    pub(crate) messages: u64,
    pub(crate) subscribers_cut: u64,
    /// Received messages of scripts and transactions whose order was checked.
    pub(crate) numbered_messages: u64,
    /// Transactions that committed after a WATCH of keys that nobody writes.
    pub(crate) unwritten_commits: u64,
    /// Scripts and transactions that were answered with a limit's error.
    pub(crate) undone_runs: u64,
    /// Acknowledged writes to registers of unsharded databases.
    pub(crate) unsharded_writes: u64,
    pub(crate) pipelines: PipelineCounts,
    /// Checks of a full node's budget. The next field counts those for which the law was suspended.
    pub(crate) budget_checks: u64,
    pub(crate) budget_checks_suspended: u64,
    /// Runs in which one partition got most of a node's budget.
    pub(crate) shares_exceeded: u64,
    /// Keys whose history was too complex to check.
    pub(crate) undecided: u64,
}

impl Report {
    /// Returns the counters that `scripts/sim` adds up, by name.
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
            ("distributed_commits", self.distributed.commits),
            ("distributed_restarts", self.distributed.restarts),
            ("distributed_waiting_writes", self.distributed.waiting_writes),
            ("distributed_finisher_aborts", self.distributed.finisher_aborts),
            ("distributed_deliveries", self.distributed.deliveries),
            ("distributed_snapshots", self.distributed.snapshots),
            ("distributed_crosses_slots", self.distributed.crosses_slots),
            ("distributed_busy_holds", self.distributed.busy_holds),
            ("distributed_batches", self.distributed.batches),
            ("distributed_shared_keys", self.distributed.shared_keys),
            ("distributed_shared_slots", self.distributed.shared_slots),
            ("distributed_lost_overlays", self.distributed.lost_overlays),
            ("distributed_announcements", self.distributed.announcements),
            ("distributed_moves", self.distributed.moves),
            ("distributed_searches", self.distributed.searches),
            ("elections", self.elections),
            ("restarts", self.restarts),
            ("snapshots_sent", self.snapshots),
            ("packets_late", self.late),
            ("folders_lost", self.wipes),
            ("folders_put_back", self.reverted_folders),
            ("bare_majorities", self.bare_majorities),
            ("foreign_folders", self.foreign_folders),
            ("folders_damaged", self.damages),
            ("member_changes", self.changes),
            ("member_steps", self.member_steps),
            ("busy_changes", self.busy_changes),
            ("replay_appends", self.replay_appends),
            ("moves_turned", self.turned),
            ("nodes_down", self.downs),
            ("replacements", self.replacements),
            ("outlived_replicas", self.outlived_replicas),
            ("nodes_vanished", self.vanished),
            ("nodes_left", self.left),
            ("versions_installed", self.installs),
            ("levels_raised", self.raises),
            ("deaths_in_raise", self.deaths_in_raise),
            ("absences_in_raise", self.absences_in_raise),
            ("machines_suspect", self.suspects),
            ("double_losses", self.double_losses),
            ("blackouts", self.blackouts),
            ("sole_leaders_lost", self.sole_leaders_lost),
            ("follower_reads", self.follower_reads),
            ("wrong_clocks", self.wrong_clocks),
            ("time_returns", self.time_returns),
            ("local_follower_reads", self.local_follower_reads),
            ("local_reads_crossed", self.local_reads_crossed),
            ("local_reads_declined", self.local_reads_declined),
            ("local_mgets", self.local_mgets),
            ("local_mgets_declined", self.local_mgets_declined),
            ("parts_answered", self.parts_answered),
            ("parts_declined", self.parts_declined),
            ("rests", self.rests),
            ("resting_leaders", self.resting_leaders),
            ("late_appends", self.late_appends),
            ("jobs", self.jobs),
            ("signals", self.signals),
            ("paused_cuts", self.paused_cuts),
            ("pinned_snapshots", self.pinned_snapshots),
            ("rebuilt", self.rebuilt),
            ("feed_cuts", self.feed_cuts),
            ("feed_restarts", self.feed_restarts),
            ("feed_put_backs", self.reverted_feeds),
            ("feed_splits", self.feed_splits),
            ("feed_gaps", self.feed_gaps),
            ("feed_cut_overs", self.feed_cut_overs),
            ("completed offline", self.completed_offline),
            ("fenced_writes", self.fenced_writes),
            ("old_tokens", self.old_tokens),
            ("accepted_reads", self.accepted_reads),
            ("accepted_failovers", self.accepted_failovers),
            ("accepted_waits", self.accepted_waits),
            ("imported_writes", self.imported_writes),
            ("read_only_writes", self.read_only_writes),
            ("loading_reads", self.loading_reads),
            ("restored_reads", self.restored_reads),
            ("cache_hits", self.cache_hits),
            ("key_events", self.key_events),
            ("messages", self.messages),
            ("subscribers_cut", self.subscribers_cut),
            ("numbered_messages", self.numbered_messages),
            ("exec_unwritten_commits", self.unwritten_commits),
            ("undone_runs", self.undone_runs),
            ("unsharded_writes", self.unsharded_writes),
            ("budget_checks", self.budget_checks),
            ("budget_checks_suspended", self.budget_checks_suspended),
            ("shares_exceeded", self.shares_exceeded),
            ("keys_undecided", self.undecided),
        ];
        let counts = counts.into_iter().map(|(name, count)| (name.to_owned(), count));
        let faults =
            self.faults.iter().map(|(fault, count)| (format!("fault_{fault:?}").to_lowercase(), *count));
        let victims = self
            .victims
            .iter()
            .map(|((fault, role), count)| (format!("moving_{fault:?}_{role:?}").to_lowercase(), *count));
        let resizes =
            self.resizes.iter().map(|((old, new), count)| (format!("seats_{old}_to_{new}"), *count));
        let power_losses = self
            .power_losses
            .iter()
            .map(|(step, count)| (format!("power_loss_{step:?}").to_lowercase(), *count));
        counts
            .chain(faults)
            .chain(victims)
            .chain(resizes)
            .chain(power_losses)
            .chain(self.splits.sums())
            .chain(self.pipelines.sums())
            .collect()
    }

    /// Adds another run's counters to these.
    pub(crate) fn add(&mut self, other: &Self) {
        self.events += other.events;
        self.virtual_us += other.virtual_us;
        self.done += other.done;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.commits += other.commits;
        self.watched_commits += other.watched_commits;
        self.conflicts += other.conflicts;
        self.distributed.commits += other.distributed.commits;
        self.distributed.restarts += other.distributed.restarts;
        self.distributed.waiting_writes += other.distributed.waiting_writes;
        self.distributed.finisher_aborts += other.distributed.finisher_aborts;
        self.distributed.deliveries += other.distributed.deliveries;
        self.distributed.snapshots += other.distributed.snapshots;
        self.distributed.crosses_slots += other.distributed.crosses_slots;
        self.distributed.busy_holds += other.distributed.busy_holds;
        self.distributed.batches += other.distributed.batches;
        self.distributed.shared_keys += other.distributed.shared_keys;
        self.distributed.shared_slots += other.distributed.shared_slots;
        self.distributed.lost_overlays += other.distributed.lost_overlays;
        self.distributed.announcements += other.distributed.announcements;
        self.distributed.moves += other.distributed.moves;
        self.distributed.searches += other.distributed.searches;
        self.splits.add(&other.splits);
        self.elections += other.elections;
        for (&fault, count) in &other.faults {
            *self.faults.entry(fault).or_default() += count;
        }
        self.snapshots += other.snapshots;
        self.restarts += other.restarts;
        self.wipes += other.wipes;
        self.reverted_folders += other.reverted_folders;
        self.bare_majorities += other.bare_majorities;
        self.foreign_folders += other.foreign_folders;
        self.changes += other.changes;
        self.busy_changes += other.busy_changes;
        self.replay_appends += other.replay_appends;
        self.member_steps += other.member_steps;
        self.turned += other.turned;
        self.downs += other.downs;
        self.replacements += other.replacements;
        self.outlived_replicas += other.outlived_replicas;
        self.vanished += other.vanished;
        for (&victim, count) in &other.victims {
            *self.victims.entry(victim).or_default() += count;
        }
        self.installs += other.installs;
        self.raises += other.raises;
        self.deaths_in_raise += other.deaths_in_raise;
        self.absences_in_raise += other.absences_in_raise;
        self.left += other.left;
        self.suspects += other.suspects;
        self.double_losses += other.double_losses;
        for (&sizes, count) in &other.resizes {
            *self.resizes.entry(sizes).or_default() += count;
        }
        for (&step, count) in &other.power_losses {
            *self.power_losses.entry(step).or_default() += count;
        }
        self.blackouts += other.blackouts;
        self.sole_leaders_lost += other.sole_leaders_lost;
        self.damages += other.damages;
        self.late += other.late;
        self.evicted += other.evicted;
        self.refused += other.refused;
        self.follower_reads += other.follower_reads;
        self.wrong_clocks += other.wrong_clocks;
        self.time_returns += other.time_returns;
        self.local_follower_reads += other.local_follower_reads;
        self.local_reads_crossed += other.local_reads_crossed;
        self.local_reads_declined += other.local_reads_declined;
        self.local_mgets += other.local_mgets;
        self.local_mgets_declined += other.local_mgets_declined;
        self.parts_answered += other.parts_answered;
        self.parts_declined += other.parts_declined;
        self.rests += other.rests;
        self.resting_leaders += other.resting_leaders;
        self.late_appends += other.late_appends;
        self.jobs += other.jobs;
        self.signals += other.signals;
        self.paused_cuts += other.paused_cuts;
        self.pinned_snapshots += other.pinned_snapshots;
        self.rebuilt += other.rebuilt;
        self.feed_cuts += other.feed_cuts;
        self.feed_restarts += other.feed_restarts;
        self.reverted_feeds += other.reverted_feeds;
        self.feed_splits += other.feed_splits;
        self.feed_gaps += other.feed_gaps;
        self.feed_cut_overs += other.feed_cut_overs;
        self.completed_offline += other.completed_offline;
        self.fenced_writes += other.fenced_writes;
        self.old_tokens += other.old_tokens;
        self.accepted_reads += other.accepted_reads;
        self.accepted_failovers += other.accepted_failovers;
        self.accepted_waits += other.accepted_waits;
        self.imported_writes += other.imported_writes;
        self.read_only_writes += other.read_only_writes;
        self.loading_reads += other.loading_reads;
        self.restored_reads += other.restored_reads;
        self.cache_hits += other.cache_hits;
        self.key_events += other.key_events;
        self.messages += other.messages;
        self.subscribers_cut += other.subscribers_cut;
        self.numbered_messages += other.numbered_messages;
        self.unwritten_commits += other.unwritten_commits;
        self.undone_runs += other.undone_runs;
        self.unsharded_writes += other.unsharded_writes;
        self.pipelines.add(&other.pipelines);
        self.budget_checks += other.budget_checks;
        self.budget_checks_suspended += other.budget_checks_suspended;
        self.shares_exceeded += other.shares_exceeded;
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
        )?;
        let Counts {
            commits,
            restarts,
            waiting_writes,
            finisher_aborts,
            deliveries,
            crosses_slots,
            moves,
            ..
        } = self.distributed;
        write!(
            f,
            "; {commits} distributed transactions committed, {restarts} started again, {finisher_aborts} aborted by \
             finishers, {deliveries} deliveries, {waiting_writes} writes waited, {crosses_slots} scripts crossed slots, {moves} elements moved"
        )
    }
}
