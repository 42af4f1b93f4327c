//! Notices that two replicas have committed different entries (`docs/internals/histories.md`).
//!
//! Raft rules that out, unless a replica forgets what it has written, as in a folder that is put back from a copy. Two
//! majorities can then continue the same log, even under the same terms.
//!
//! Replicas that contradict each other exchange no votes, and a follower ignores such a leader for the rest of its term.
//! The follower does not give up at once, because the leader may be the only one that differs, and then soon steps down for
//! lack of a majority. If the leader stays, the follower is in the minority, and its worker stops it.
//!
//! A follower that gets a new leader answers no read until it has compared its earlier entries with that leader's.

use super::raft::{Fingerprint, Message};
use super::rounds::Unpersisted;
use super::{Context, Machine};
use ringfort_wire::ClusterMap;
use std::collections::VecDeque;
use std::hash::Hasher as _;

/// Ticks for which a follower that knows a leader repeats one fingerprint (1 s).
const FINGERPRINT_TICKS: u64 = 100;
/// Heartbeat periods in which an ignored leader must be heard to prove that it has a majority (2 s or more). Without a
/// majority it would step down within two election timeouts.
const MINORITY_BEATS: u32 = 40;
/// Ticks for which an ignored leader gets no vote after its last message (10 s, more than the longest election timeout).
/// That leader's log has the newest term, so it could otherwise win every election.
const NO_VOTE_TICKS: u64 = 1000;
/// Most entries of the meta group whose fingerprints a replica keeps.
const MAPS_MAX: usize = 1024;

/// Stops a node whose replica of the meta group is in the minority, or whose diverged replica would be deleted. Its folder may
/// hold the only copy of some writes.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node has diverged: the majority has committed other entries, probably because a data folder was put back from a \
     copy. `ringfort backup --data-dir` can save the keys of this node. To rejoin, start it once with --rebuild"
)]
pub struct Diverged;

/// What a replica keeps to compare itself with the others of its group.
#[derive(Debug, Default)]
pub(super) struct Divergence {
    /// Ticks until this replica's fingerprint is computed again.
    fingerprint_ticks: u64,
    was_contradicted: bool,
    ignored: Option<IgnoredLeader>,
    comparison: Comparison,
    /// The meta group has no history in its state, so it keeps the fingerprints of its last entries here.
    maps: VecDeque<Fingerprint>,
}

/// How far a follower has compared itself with its present leader.
#[derive(Debug, Default)]
struct Comparison {
    /// The follower's last index before the leader's first message. All later entries are from that leader.
    earlier_index: u64,
    /// The index up to which the follower has compared its entries, and found no difference.
    compared_index: u64,
    /// A fingerprint of the leader whose index the follower has yet to apply.
    pending: Option<Fingerprint>,
}

/// A leader that contradicts what this replica has committed.
#[derive(Debug)]
struct IgnoredLeader {
    /// The leader's replica id and term.
    leader: (u64, u64),
    /// Whether the leader has sent a message in the current heartbeat period.
    is_heard: bool,
    /// The number of heartbeat periods in which the leader has sent a message.
    beats: u32,
    /// Ticks since the leader's last message.
    silent_ticks: u64,
}

impl Divergence {
    /// Whether another replica has ever contradicted this one.
    pub(super) fn was_contradicted(&self) -> bool {
        self.was_contradicted
    }

    /// Whether a majority follows a leader that contradicts this replica, which therefore can never catch up.
    pub(super) fn is_in_minority(&self) -> bool {
        self.ignored.as_ref().is_some_and(|ignored| ignored.beats >= MINORITY_BEATS)
    }

    /// Whether this follower's state includes entries that may differ from its leader's, so that it must not be read.
    #[inline]
    pub(super) fn has_uncompared_entries(&self, cx: &Context) -> bool {
        let Comparison { earlier_index, compared_index, .. } = self.comparison;
        compared_index < earlier_index.min(cx.raft.applied_index())
    }

    /// Whether a message must be dropped, because its sender contradicts what this replica has committed.
    pub(super) fn ignores(&mut self, cx: &mut Context, unpersisted: &Unpersisted, message: &Message) -> bool {
        let leader = message.leader();
        // A leader of an older term proves nothing, because its entries may have been replaced since. Its message must still
        // reach Raft, which answers with the newer term. Otherwise a diverged replica with the highest term would never get a
        // leader to compare itself with.
        if leader.is_some_and(|(_, term)| term < cx.raft.term()) {
            return false;
        }
        if let Some(ignored) = &mut self.ignored {
            if leader == Some(ignored.leader) {
                (ignored.is_heard, ignored.silent_ticks) = (true, 0);
                return true;
            }
            if message.is_vote_request() && message.from() == ignored.leader.0 {
                return true;
            }
        }
        // If the candidate has applied more, only the vote can show a difference, so its fingerprint must be current.
        if message.is_vote_request() {
            self.refresh_fingerprint(cx, unpersisted);
        }
        let is_contradicted =
            message.fingerprint().is_some_and(|other| self.differs_from(cx, unpersisted, other))
                || leader.is_some() && cx.raft.contradicts_committed(message);
        if is_contradicted {
            self.record_contradiction(cx, message.from(), leader);
        } else if leader.is_some() {
            self.record_comparison(cx, message);
        }
        is_contradicted
    }

    fn restart_comparison(&mut self, cx: &Context) {
        self.comparison = Comparison { earlier_index: cx.raft.last_index(), ..Comparison::default() };
    }

    /// Records how much is proved by a leader's message that has not contradicted this replica.
    fn record_comparison(&mut self, cx: &Context, message: &Message) {
        if message.leader() != followed_leader(cx) {
            self.restart_comparison(cx);
        }
        if !message.is_heartbeat() {
            return;
        }
        let applied = cx.raft.applied_index();
        let comparison = &mut self.comparison;
        match message.fingerprint() {
            // The oldest fingerprint is kept, because a follower under load may never reach the newest one.
            Some(other) if other.index > applied => comparison.pending = comparison.pending.or(Some(other)),
            Some(other) => comparison.compared_index = comparison.compared_index.max(other.index),
            // A leader before 0.5.0 sends no fingerprint, and its followers must still answer reads.
            None => comparison.compared_index = applied,
        }
    }

    /// Compares the leader's fingerprint that was ahead of this follower, once the follower has applied as far.
    fn compare_pending(&mut self, cx: &mut Context, unpersisted: &Unpersisted) {
        let applied = cx.raft.applied_index();
        let Some(other) = self.comparison.pending.take_if(|other| other.index <= applied) else {
            return;
        };
        let Some(leader) = followed_leader(cx) else { return };
        if self.differs_from(cx, unpersisted, other) {
            self.record_contradiction(cx, leader.0, Some(leader));
        } else {
            let comparison = &mut self.comparison;
            comparison.compared_index = comparison.compared_index.max(other.index);
        }
    }

    #[cold]
    fn record_contradiction(&mut self, cx: &mut Context, from: u64, leader: Option<(u64, u64)>) {
        if !std::mem::replace(&mut self.was_contradicted, true) {
            let other = cx.node_of(from).map_or("", |node| &node.0);
            ringfort_net::event!(WARN,
                group = %cx.id, other,
                "another node has committed other entries than this one; they cannot form a majority together"
            );
        }
        if let Some(leader @ (_, term)) = leader {
            self.ignored = Some(IgnoredLeader { leader, is_heard: false, beats: 0, silent_ticks: 0 });
            // A read may still wait for an index that this leader has confirmed.
            self.restart_comparison(cx);
            // Without a leader, this replica asks for no further read index, and the fast path takes no entry.
            cx.raft.forget_leader(term);
            // The leader's lease may still rely on an earlier answer.
            cx.raft.withhold_vote();
        }
    }

    fn differs_from(&self, cx: &Context, unpersisted: &Unpersisted, other: Fingerprint) -> bool {
        other != cx.raft.fingerprint()
            && self.fingerprint_at(cx, unpersisted, other.index).is_some_and(|own| own != other)
    }

    /// Returns `None` if this replica has not applied the entry at `index`, or no longer knows its state there.
    fn fingerprint_at(&self, cx: &Context, unpersisted: &Unpersisted, index: u64) -> Option<Fingerprint> {
        let applied = cx.raft.applied_index();
        // While a snapshot is being installed, the state is ahead of the applied index.
        if applied < index || unpersisted.has_snapshot() {
            return None;
        }
        let digest = match &cx.machine {
            Machine::Partition(machine) => machine.history().digest_at(index),
            Machine::Meta(machine) if index == applied => machine.map().map(digest_of_map),
            Machine::Meta(_) => return self.maps.iter().rfind(|map| map.index == index).copied(),
        }?;
        Some(Fingerprint { index, digest })
    }

    /// In the meta group, remembers the state after the entry at `index`, which has just been applied.
    #[inline]
    pub(super) fn remember_map(&mut self, cx: &Context, index: u64) {
        if let Machine::Meta(machine) = &cx.machine
            && let Some(map) = machine.map()
        {
            let maps = &mut self.maps;
            if maps.len() == MAPS_MAX {
                maps.pop_front();
            }
            maps.push_back(Fingerprint { index, digest: digest_of_map(map) });
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context, unpersisted: &Unpersisted, ticks: u64, is_beat: bool) {
        self.compare_pending(cx, unpersisted);
        if let Some(ignored) = &mut self.ignored {
            // Heartbeats that were queued somewhere and arrive together count once.
            ignored.beats += u32::from(is_beat && std::mem::take(&mut ignored.is_heard));
            ignored.silent_ticks += ticks;
            self.ignored.take_if(|ignored| ignored.silent_ticks > NO_VOTE_TICKS);
        }
        self.fingerprint_ticks = self.fingerprint_ticks.saturating_sub(ticks);
        // An election needs a current fingerprint, above all after the replay at a start. So does a heartbeat, for which the
        // reads of a new follower wait.
        let is_needed = cx.raft.leader().is_none() || is_beat && cx.raft.is_leader();
        if is_needed || self.fingerprint_ticks == 0 {
            self.refresh_fingerprint(cx, unpersisted);
        }
    }

    fn refresh_fingerprint(&mut self, cx: &mut Context, unpersisted: &Unpersisted) {
        let applied = cx.raft.applied_index();
        if applied != cx.raft.fingerprint().index {
            self.fingerprint_ticks = FINGERPRINT_TICKS;
            cx.raft.set_fingerprint(self.fingerprint_at(cx, unpersisted, applied).unwrap_or_default());
        }
    }
}

/// The replica id and the term of the leader that this replica follows.
fn followed_leader(cx: &Context) -> Option<(u64, u64)> {
    cx.raft.leader().filter(|_| !cx.raft.is_leader()).map(|leader| (leader, cx.raft.term()))
}

/// Digests the parts of a map that every version stores alike. The map's JSON may differ between versions.
fn digest_of_map(map: &ClusterMap) -> u64 {
    let mut hasher = twox_hash::XxHash3_64::new();
    [map.epoch, map.next_replica].iter().for_each(|number| hasher.write(&number.to_le_bytes()));
    map.settings
        .iter()
        .flat_map(|(name, value)| [name, value])
        .for_each(|text| hasher.write(text.as_bytes()));
    for name in map.user_names() {
        hasher.write(name.as_bytes());
        hasher.write(map.user_line(name).unwrap_or_default().as_bytes());
    }
    map.functions().libraries.iter().for_each(|library| hasher.write(&library.code));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::sample_map;
    use ringfort_wire::acl::Request;
    use ringfort_wire::functions::Library;

    #[test]
    fn the_digest_of_a_map_covers_its_functions() {
        let digest = |code: &[u8]| {
            let mut map = sample_map();
            let library =
                Library { name: b"a"[..].into(), code: code.into(), functions: Vec::new(), version: 1 };
            map.functions_mut().libraries.push(library);
            digest_of_map(&map)
        };
        assert_ne!(digest(b"return 1"), digest(b"return 2"));
    }

    #[test]
    fn the_digest_of_a_map_covers_the_default_user() {
        let digest = |rule: &[u8]| {
            let mut map = sample_map();
            let change = Request::set(b"default", [rule].into_iter()).unwrap().to_change(&map).unwrap();
            map.change_users(&change, 0).unwrap();
            digest_of_map(&map)
        };
        assert_ne!(digest(b">one"), digest(b">other"));
    }
}
