//! Checks the invariants of [`crate::laws`] during a run, and keeps the earlier state that they compare
//! against.
//!
//! [`Invariants::check`] runs after every turn, on the replicas of the worker that took it.

mod disk;
mod replies;

pub(crate) use disk::recover;

use crate::distributed::logs::Logs;
use crate::laws::{self, Committed, View};
use crate::order::PrimaryOrder;
use crate::recorded::Recorder;
use ringfort_engine::shard::membership::{Change, Membership};
use ringfort_engine::shard::raft::ENTRY_CHANGE;
use ringfort_engine::shard::{Group, Machine};
use ringfort_ordered::OrderedMap;
use ringfort_testing::Rng;
use ringfort_wire::{ClusterMap, GroupId};
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// Digests and sessions are compared only at multiples of this index, because they cost more than all other checks.
const DIGEST_EVERY: u64 = 16;

/// Most members at which every node's map is compared with the newest one.
const COMPARED_NODES_MAX: usize = 8;

/// A replica's state at its last check.
#[derive(Debug)]
struct Seen {
    view: View,
    /// Term of the replica's last log entry.
    last_term: u64,
    /// Index up to which the replica's committed entries have been compared.
    compared: u64,
    members: Membership,
    sessions: OrderedMap<u64, u64>,
}

/// What has been observed of one incarnation of a group.
#[derive(Debug, Default)]
struct Known {
    /// The leader's replica id, by term.
    leaders: OrderedMap<u64, u64>,
    committed: OrderedMap<u64, Committed>,
    order: PrimaryOrder,
    digests: OrderedMap<u64, u64>,
    /// Hash of the reply of each (session, seq), as stored.
    replies: OrderedMap<(u64, u64), u64>,
    /// Each replica's state at its last check, by node.
    replicas: Vec<Option<Seen>>,
}

/// The history that the invariant checks compare against.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// Keyed by group and incarnation, because a restarted group may have lost committed entries.
    groups: OrderedMap<(GroupId, u32), Known>,
    /// Each replica's view at its last check, by node and group. It lets most checks return early.
    checked: Vec<Vec<Option<View>>>,
    /// The number of reads that each replica had answered as a leader at its last check, by node and group.
    leader_reads: Vec<Vec<u64>>,
    /// The newest map.
    map: Option<Arc<ClusterMap>>,
    /// For each node, its map and the newest map at their last comparison.
    compared: Vec<Option<[Arc<ClusterMap>; 2]>>,
    /// Unanswered writes of proxies: (connection, life, request id) to (group, session, seq).
    asked: OrderedMap<(usize, u64, u64), (GroupId, u64, u64)>,
    /// Hash of the reply to each (group, session, seq), as a proxy received it.
    told: OrderedMap<(GroupId, u64, u64), u64>,
    /// Number of outgoing batches of Raft messages so far.
    promising: u64,
    /// Checks each committed entry, in runs with distributed transactions or splits.
    pub(crate) logs: Option<Logs>,
    /// Set in a run that is recorded.
    pub(crate) recorder: Option<Recorder>,
    /// Elections seen.
    pub(crate) elections: u64,
    /// Number of committed Raft configuration changes.
    pub(crate) member_steps: u64,
    /// Times that a replica's term or role changed in the middle of an entry.
    pub(crate) busy_changes: u64,
    /// Times that a replica appended entries while it replayed its log.
    pub(crate) replay_appends: u64,
    /// Number of replica exchanges that were redirected midway.
    pub(crate) turned: u64,
    /// Number of times that a node was declared down.
    pub(crate) downs: u64,
    /// Changes of a partition's number of replicas, by the old and the new number.
    pub(crate) resizes: OrderedMap<(usize, usize), u64>,
}

impl Invariants {
    pub(crate) fn new(logs: Option<Logs>) -> Self {
        Self { logs, ..Self::default() }
    }

    /// Forgets a node's replicas when its process ends. Even a term may go back, if it was neither on disk nor sent to
    /// anyone.
    pub(crate) fn forget(&mut self, node: usize) {
        for known in self.groups.values_mut() {
            *at(&mut known.replicas, node) = None;
        }
        at(&mut self.checked, node).clear();
        at(&mut self.leader_reads, node).clear();
    }

    /// Checks one replica, and returns whether it changed since the last check. `splits` is that of its worker.
    pub(crate) fn check(&mut self, node: usize, group: &Group, splits: u8) -> Result<bool, String> {
        let now = View::of(group);
        // A read or a heartbeat leaves the view as it was, so it must be checked before the early return.
        laws::no_false_divergence(group).map_err(|v| format!("n{}: {v}", node + 1))?;
        let reads = laws::leader_reads(group);
        if reads > std::mem::replace(at(at(&mut self.leader_reads, node), usize::from(now.group.0)), reads)
            && let Some(known) = self.groups.get(&(now.group, now.incarnation))
        {
            laws::served_read(&now).map_err(|v| format!("n{}: {v}", node + 1))?;
            known.order.check_read(&now).map_err(|v| format!("n{}: {v}", node + 1))?;
        }
        let checked = at(at(&mut self.checked, node), usize::from(now.group.0));
        if *checked == Some(now) {
            return Ok(false);
        }
        *checked = Some(now);
        let known = self.groups.entry((now.group, now.incarnation)).or_default();
        // A new replica of the same group may have replaced the one seen before.
        let seen = at(&mut known.replicas, node).take().filter(|seen| seen.view.replica == now.replica);
        let told = |law: Result<(), laws::Violation>| law.map_err(|v| format!("n{}: {v}", node + 1));
        told(laws::ordered_indices(&now))?;
        told(laws::replay_before_leading(&now, group.is_replaying()))?;
        let raft = group.raft();
        if let Some(attempt) = self.logs.as_ref().and_then(|logs| logs.after(splits).divided_by())
            && now.group != GroupId::META
            && now.is_leader
            && raft.is_own_term_applied()
        {
            told(laws::one_owner(attempt, group.seal().map(|seal| seal.number)))?;
        }
        if let Some(Seen { view: before, last_term, members, .. }) = &seen {
            told(laws::growing_state(before, &now))?;
            told(laws::one_vote(before, &now))?;
            told(laws::growing_log_time(before, &now))?;
            told(laws::known_level(before, &now))?;
            told(laws::whole_entries(before, &now))?;
            self.replay_appends += u64::from(group.is_replaying() && before.last < now.last);
            self.busy_changes +=
                u64::from(before.is_busy && (before.term, before.is_leader) != (now.term, now.is_leader));
            if before.is_leader && now.is_leader {
                let there = raft.term_at(before.last).filter(|_| raft.mark_index() < before.last);
                told(laws::leader_append_only(before, *last_term, &now, there))?;
            }
            // Check the quorum only if the leader itself advanced the commit index, and the configuration did not
            // change in this turn.
            let decided = before.is_leader && before.term == now.term && before.commit < now.commit;
            if now.is_leader && decided && members == raft.membership() {
                told(laws::commit_quorum(members, &raft.held(), now.commit))?;
            }
        }
        let is_new_leader = !seen.as_ref().is_some_and(|s| s.view.is_leader && s.view.term == now.term);
        if now.is_leader && is_new_leader {
            self.elections += 1;
            let first = *known.leaders.entry(now.term).or_insert(now.replica);
            told(laws::election_safety(&now, first))?;
            // A new leader must hold every entry committed in earlier terms. By Log Matching, checking the last one is
            // enough.
            let earlier = known.committed.values().rev().find(|entry| entry.known_in < now.term);
            if let Some(entry) = earlier {
                let own = raft.term_at(entry.index).filter(|_| raft.mark_index() < entry.index);
                told(laws::leader_completeness(&now, entry, own))?;
            }
        }
        if now.is_leader {
            known.order.record_proposals(group, seen.as_ref().map_or(now.commit, |seen| seen.view.last));
        }
        let is_new_child = seen.is_none() && splits > 0;
        let mut seen = seen.unwrap_or_else(|| Seen {
            view: now,
            last_term: 0,
            compared: 0,
            members: Membership::default(),
            sessions: OrderedMap::new(),
        });
        seen.compared = seen.compared.max(raft.mark_index());
        while seen.compared < now.commit {
            seen.compared += 1;
            let is_news = !known.committed.contains_key(&seen.compared);
            let is_change = Self::check_committed(node, group, known, seen.compared)?;
            self.member_steps += u64::from(is_news && is_change);
            if let Some(recorder) = &mut self.recorder {
                recorder.follow(group, seen.compared);
            }
            if let Some(logs) = self.logs.as_mut().filter(|_| is_news) {
                Self::follow_log(logs.after_mut(splits), group, known, seen.compared)?;
            }
        }
        if is_new_child && now.applied > 0
            || now.applied != seen.view.applied && now.applied.is_multiple_of(DIGEST_EVERY)
        {
            Self::check_state(node, group, known, &mut seen)?;
        }
        seen.view = now;
        seen.last_term = raft.term_at(now.last).unwrap_or(0);
        if seen.members != *raft.membership() {
            seen.members.clone_from(raft.membership());
        }
        known.replicas[node] = Some(seen);
        Ok(true)
    }

    /// Checks that a committed entry is the same on every replica and after every restart. Returns whether it is a
    /// configuration change.
    fn check_committed(node: usize, group: &Group, known: &mut Known, index: u64) -> Result<bool, String> {
        let (id, raft) = (group.id(), group.raft());
        let Some(entry) = raft.entry(index) else {
            return Err(format!("n{}: entry {index} of {id} is committed but cannot be read", node + 1));
        };
        let hash = XxHash3_64::oneshot(&entry.data);
        let mine = Committed { index, term: entry.term, hash, known_in: raft.term() };
        if !known.committed.contains_key(&index) {
            known
                .order
                .check_commit(group, &entry, hash)
                .map_err(|v| format!("n{}: {v} in {id}", node + 1))?;
        }
        let theirs = known.committed.entry(index).or_insert(mine);
        laws::state_machine_safety(theirs, &mine).map_err(|v| format!("n{}: {v} in {id}", node + 1))?;
        theirs.known_in = theirs.known_in.min(mine.known_in);
        if entry.kind == ENTRY_CHANGE && index == raft.applied_index() + 1 {
            let (change, epoch) =
                Change::decode(&entry.data).map_err(|e| format!("a change of {id}: {e}"))?;
            laws::legal_change(raft.membership(), &change, epoch)
                .map_err(|v| format!("n{}: {v}", node + 1))?;
        }
        Ok(entry.kind == ENTRY_CHANGE)
    }

    /// Passes a newly committed entry to `logs`. Their copy of the partition executes no `Try`, and must equal the replicas.
    fn follow_log(logs: &mut Logs, group: &Group, known: &mut Known, index: u64) -> Result<(), String> {
        let (Some(p), Some(entry)) = (group.id().partition(), group.raft().entry(index)) else {
            return Ok(());
        };
        let told = |v: laws::Violation| format!("{v}, at entry {index} of {}", group.id());
        logs.apply(p, index, if entry.kind == ENTRY_CHANGE { &[] } else { &entry.data }).map_err(told)?;
        if index.is_multiple_of(DIGEST_EVERY) {
            known.digests.insert(index, logs.machine(p).digest());
        }
        Ok(())
    }

    /// Checks that replicas have equal state at equal indexes, and that stored replies never change.
    fn check_state(node: usize, group: &Group, known: &mut Known, seen: &mut Seen) -> Result<(), String> {
        if group.is_busy() {
            return Ok(());
        }
        let applied = group.raft().applied_index();
        let digest = group.digest();
        let theirs = *known.digests.entry(applied).or_insert(digest);
        let told = |law: Result<(), laws::Violation>| {
            law.map_err(|v| format!("n{}: {v} in {}", node + 1, group.id()))
        };
        told(laws::equal_states(applied, theirs, digest))?;
        let Machine::Partition(machine) = group.machine() else { return Ok(()) };
        told(laws::run_as_tried(machine.differing_writes()))?;
        let sessions: OrderedMap<u64, u64> = machine.sessions().collect();
        for (session, last) in &sessions {
            let before = seen.sessions.get(session).copied().unwrap_or(0);
            told(laws::growing_session(*session, before, *last))?;
        }
        seen.sessions = sessions;
        told(laws::bounded_replies(&machine.session_bytes()))?;
        for (session, seq, hash) in machine.reply_hashes() {
            let first = *known.replies.entry((session, seq)).or_insert(hash);
            told(laws::stable_reply(session, seq, first, hash))?;
        }
        Ok(())
    }

    /// Checks that an idle replica of a partition has removed its expired keys.
    pub(crate) fn check_expired(group: &Group) -> laws::CheckResult {
        let view = View::of(group);
        laws::expired_keys_removed(
            &view,
            group.store().map_or(0, |store| store.due(view.log_time_ms, 16).len()),
        )
    }

    /// Compares a replica's state with the others' right now, whatever its applied index.
    pub(crate) fn check_digest(&mut self, node: usize, group: &Group) -> Result<(), String> {
        let known = self.groups.entry((group.id(), group.incarnation())).or_default();
        let Some(mut seen) = at(&mut known.replicas, node).take() else { return Ok(()) };
        let result = Self::check_state(node, group, known, &mut seen);
        known.replicas[node] = Some(seen);
        result
    }

    /// Checks that two replicas' leases are exclusive. Each is paired with whether its lease covers reads at this
    /// instant.
    pub(crate) fn check_leases(a: (&Group, bool), b: (&Group, bool)) -> Result<(), String> {
        for ((holder, covers), (other, other_covers)) in [(a, b), (b, a)] {
            if covers {
                let has_committed = other.raft().is_own_term_committed();
                laws::exclusive_lease(&View::of(holder), &View::of(other), other_covers, has_committed)
                    .map_err(|v| v.to_string())?;
            }
        }
        Ok(())
    }

    /// The newest map that a worker has had after a turn.
    pub(crate) fn map(&self) -> Option<Arc<ClusterMap>> {
        self.map.clone()
    }

    /// Checks a node's map against the newest one seen. If it is newer, returns the groups that changed.
    pub(crate) fn check_map(&mut self, node: usize, map: &Arc<ClusterMap>) -> Result<Vec<GroupId>, String> {
        let newest = self.map.get_or_insert_with(|| Arc::clone(map));
        let compared = at(&mut self.compared, node);
        if let Some([own, other]) = compared
            && Arc::ptr_eq(own, map)
            && Arc::ptr_eq(other, newest)
        {
            return Ok(Vec::new());
        }
        // In a large cluster the comparison is too slow to repeat for each node.
        if map.nodes.len() > COMPARED_NODES_MAX && map.epoch <= newest.epoch {
            return Ok(Vec::new());
        }
        let (before, now) = if newest.epoch <= map.epoch { (&*newest, map) } else { (map, &*newest) };
        laws::growing_map(before, now).map_err(|v| v.to_string())?;
        laws::minted_once(before, now).map_err(|v| v.to_string())?;
        if let Some(logs) = self.logs.as_mut().filter(|logs| logs.splits() < map.splits()) {
            logs.divide(map).map_err(|v| v.to_string())?;
            for (p, group) in map.partitions.iter().zip(&map.groups) {
                let known = self.groups.entry((GroupId::of(p), group.incarnation)).or_default();
                known.digests.insert(logs.index(p), logs.machine(p).digest());
            }
        }
        let mut news = Vec::new();
        if newest.epoch < map.epoch {
            let pairs = || newest.all_groups().zip(map.all_groups());
            news.extend(pairs().filter(|(before, now)| before != now).map(|(_, (id, _))| id));
            let turned = pairs().filter(|((_, before), (_, now))| before.turned_epoch < now.turned_epoch);
            self.turned += turned.count() as u64;
            let sizes =
                pairs().skip(1).map(|((_, before), (_, now))| (before.replicas.len(), now.replicas.len()));
            sizes
                .filter(|(old, new)| old != new)
                .for_each(|sizes| *self.resizes.entry(sizes).or_default() += 1);
            let was_down = |id| newest.node(id).is_some_and(|node| node.is_down);
            let downs = map.nodes.iter().filter(|node| node.is_down && !was_down(&node.id));
            self.downs += downs.count() as u64;
            *newest = Arc::clone(map);
        }
        *compared = Some([Arc::clone(map), Arc::clone(newest)]);
        Ok(news)
    }

    /// Checks Log Matching (Raft, figure 3) for two replicas at a random index: equal index and term imply the same
    /// entry, and the same term before it.
    pub(crate) fn check_log_matching(a: &Group, b: &Group, rng: &mut Rng) -> Result<(), String> {
        let (ra, rb) = (a.raft(), b.raft());
        let first = ra.mark_index().max(rb.mark_index()) + 1;
        let last = ra.last_index().min(rb.last_index());
        if last < first {
            return Ok(());
        }
        // Pick an index near the end, where logs are most likely to differ.
        let index = last - rng.below((last - first + 1).min(64));
        // An accepted snapshot that is not installed yet makes the old log unreadable.
        let (Some(ea), Some(eb)) = (ra.entry(index), rb.entry(index)) else { return Ok(()) };
        let before =
            |raft: &ringfort_engine::shard::raft::Raft| raft.term_at(index - 1).filter(|_| first < index);
        laws::log_matching((&ea, before(ra)), (&eb, before(rb))).map_err(|v| format!("{v} in {}", a.id()))
    }
}

/// Returns the element at `number`, growing the list with defaults if necessary.
fn at<T: Default>(list: &mut Vec<T>, number: usize) -> &mut T {
    if list.len() <= number {
        list.resize_with(number + 1, T::default);
    }
    &mut list[number]
}
