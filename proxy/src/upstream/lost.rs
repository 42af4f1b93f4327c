//! Notices the partitions that are silent or have restarted empty, under `lost_partitions = "empty"`.

use super::{Origin, Upstream};
use crate::lane::Call;
use ringfort_session::link::Failure;
use ringfort_wire::map::split::INCARNATION_SHIFT;

/// How long a partition must be silent before its reads miss, in µs. A transfer or an election takes less.
const MISS_AFTER_US: u64 = 1_000_000;

/// Interval at which all lanes are searched for calls that have waited that long, in µs.
const SEARCH_US: u64 = 50_000;

/// Which partitions have no leader, or one that does not answer.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// By partition, since when that is so.
    since_us: Vec<Option<u64>>,
    /// The partitions that had been silent for [`MISS_AFTER_US`] at the last sweep.
    pub(super) missing: Vec<u16>,
    /// When the calls of the other partitions are next searched for late ones, in µs.
    next_search_us: u64,
}

impl Upstream {
    pub(super) fn sweep_silence(&mut self) {
        let Silence { since_us, missing, .. } = &mut self.silence;
        missing.clear();
        let Some(map) = self.map.as_ref().filter(|map| map.empties_lost_partitions()) else {
            return since_us.clear();
        };
        since_us.resize(map.groups.len(), None);
        for ((p, group), since_us) in (0..).zip(&map.groups).zip(since_us) {
            let leader = self.announcements.leader_link(p, group.incarnation);
            *since_us = match leader.and_then(|id| self.nodes.get(id.node)?.links.get(usize::from(id.worker)))
            {
                Some(link) => (link.used.requests > 0).then_some(link.silent_since_us),
                None => since_us.or(Some(self.now_us)),
            };
            missing.extend(since_us.is_some_and(|us| us + MISS_AFTER_US <= self.now_us).then_some(p));
        }
    }

    /// Abandons the sessions that were lost with their partitions, and returns their writes in doubt. The next writes under
    /// such a session would all have an unknown outcome.
    pub(super) fn end_lost_sessions(&mut self) -> Vec<(u16, Origin, Failure)> {
        let Some(map) = self.map.as_ref().filter(|map| map.empties_lost_partitions()) else {
            return Vec::new();
        };
        let lost = (0..).zip(map.groups.iter().zip(&self.partitions)).filter(|(_, (group, partition))| {
            group.recovery.as_ref().is_some_and(|recovery| recovery.from.is_none())
                && partition.lane.session().is_some_and(|session| is_older(session, group.incarnation))
        });
        let mut unknown = Vec::new();
        for p in lost.map(|(p, _)| p).collect::<Vec<u16>>() {
            unknown.extend(self.lose_session(p).into_iter().map(|origin| (p, origin, Failure::Unknown)));
        }
        unknown
    }

    #[inline]
    pub(crate) fn has_silent_partitions(&self) -> bool {
        !self.silence.missing.is_empty()
    }

    /// Returns replies for the calls of silent partitions: those that `reply_to` gives to reads, which are dropped, and to
    /// writes, which are still retried until their deadline.
    ///
    /// A key of another partition may be held by a transaction that only a silent one can decide. So while any partition is
    /// silent, all calls that have waited as long get the same replies.
    pub(crate) fn take_misses(
        &mut self,
        reply_to: impl Fn(Origin, &[u8]) -> Option<Vec<u8>>,
    ) -> Vec<(Origin, Vec<u8>)> {
        // A leader may have answered since the last sweep, and a client must then be able to read what it has written.
        self.sweep_silence();
        let mut misses = Vec::new();
        let mut searched = self.silence.missing.clone();
        if !searched.is_empty() && self.silence.next_search_us <= self.now_us {
            self.silence.next_search_us = self.now_us + SEARCH_US;
            searched = (0..self.partition_count()).collect();
        }
        for p in searched {
            let is_silent = self.silence.missing.contains(&p);
            let late_us = (self.now_us + self.deadline_us).saturating_sub(MISS_AFTER_US);
            let mut answer = |call: &Call<Origin>| {
                let reply =
                    (is_silent || call.deadline_us <= late_us).then(|| reply_to(call.origin, &call.body));
                reply.flatten().map(|reply| misses.push((call.origin, reply))).is_some()
            };
            let (lane, mut dropped) = (&mut self.partitions[usize::from(p)].lane, 0);
            lane.drop_reads(|call| answer(call).then(|| dropped += 1).is_some());
            for call in
                lane.open_writes_mut().take_while(|call| !is_silent || call.origin != Origin::Abandoned)
            {
                if answer(call) {
                    call.origin = Origin::Abandoned;
                }
            }
            // A full lane would stop the clients that write to it, and so their commands for other partitions.
            dropped += lane.drop_excess_writes(|origin| *origin == Origin::Abandoned);
            self.calls -= dropped;
            if dropped != 0 {
                self.make_ready(p);
            }
        }
        misses
    }
}

/// Whether a session was opened before `incarnation`. Its id is a log index followed by 16 bits, so its top byte counts the
/// earlier incarnations, modulo 256.
fn is_older(session: u64, incarnation: u32) -> bool {
    let earlier = (session >> (INCARNATION_SHIFT + u16::BITS)) as u8;
    (incarnation as u8).wrapping_sub(earlier).cast_signed() > 1
}
