//! The LRU and LFU policies: a CLOCK that weighs a key's uses against its size.
//!
//! A hand cycles over the tables, and counts in each key's [mark](super::memory::Usage) the turns since its last use. It
//! evicts a key whose idle turns have reached `life × mean size / size`, where the life grows with the key's uses.
//! A key that was used since the hand last passed is evicted only by a forced move.

use super::memory::{IDLE_TURNS_MAX, SAMPLES_MAX, idle_seconds, idle_turns, passed_mark, uses};
use super::{Evictor, Victim};
use crate::keyspace::{databases::NamedRecord, slots::ClockHand};
use crate::{Store, record::Record};
use core::cmp::Reverse;

/// Keys that a forced move examines for a victim, as a multiple of `maxmemory-samples`.
const EXAMINED_PER_SAMPLE: u32 = 16;
/// A used key of more than this many times the mean size has a longer shortest life. Such keys raise the mean, so the
/// hand turns several times before any other key goes.
const HUGE_RATIO: u64 = 64;
/// Number of keys at which the sums of [`Passed`] are halved, so that they follow a change of the data.
const PASSED_KEYS_MAX: u64 = 4096;

/// A move of the hand. It ends when either of its counts is used up.
#[derive(Debug, Clone, Copy, Default)]
pub struct HandMove {
    /// Keys that are still to be examined.
    pub keys: usize,
    /// Logical bytes that are still to be freed.
    pub bytes: u64,
    /// The mean size of the keys that compete for the memory.
    pub mean_bytes: u64,
    /// The bytes that eviction keeps free, if it does.
    pub headroom: Option<u64>,
    /// Whether all keys have their shortest life.
    pub is_urgent: bool,
    /// Whether the least used keys are chosen if none has reached the end of its life.
    pub is_forced: bool,
    /// Whether there is no time for turns, so that the least used of every `maxmemory-samples` keys is chosen, as in Redis.
    /// Keys in use still need a forced move.
    pub is_behind: bool,
}

/// Sums over the keys that the hand has passed lately.
#[derive(Debug, Default)]
pub(super) struct Passed {
    keys: u64,
    bytes: u64,
    idle_seconds: u64,
}

impl Passed {
    fn add(&mut self, bytes: u64, idle_seconds: u64) {
        let shift = u32::from(self.keys == PASSED_KEYS_MAX);
        self.keys = (self.keys >> shift) + 1;
        self.bytes = (self.bytes >> shift) + bytes;
        self.idle_seconds = (self.idle_seconds >> shift) + idle_seconds;
    }
}

impl Store {
    /// The mean size of the keys that the policy may evict. Under a volatile policy it is that of the keys which the
    /// hand has passed, because an exact sum would slow down every write. `None` without any such key.
    pub fn mean_evictable_bytes(&self, evictor: &Evictor) -> Option<u64> {
        match self.limit().policy.is_volatile() {
            true => evictor.passed.bytes.checked_div(evictor.passed.keys),
            false => self.logical_bytes().checked_div(self.candidates_len() as u64),
        }
    }

    /// Continues a move until it ends or has `max` victims, each of which must be passed to [`Evictor::forget`]. A
    /// policy that does not go by use chooses as many keys as the move would examine.
    pub fn move_hand(&self, evictor: &mut Evictor, due: &mut HandMove, max: usize) -> Vec<Victim> {
        if !self.limit().policy.goes_by_use() {
            let keys = due.keys.min(max);
            due.keys -= keys;
            return self.victims(evictor, u64::MAX, keys);
        }
        let mut victims = Vec::new();
        while due.keys != 0 && due.bytes != 0 && victims.len() < max {
            let Some(named) = self.next_unused(evictor, due) else { continue };
            due.bytes = due.bytes.saturating_sub(named.record.logical_bytes());
            victims.push(evictor.choose(named));
            // The least used of the last few keys may be a much used one.
            due.is_forced &= due.keys >= EXAMINED_PER_SAMPLE as usize;
        }
        victims
    }

    /// Moves the hand to the next victim, over a limited number of keys.
    pub(super) fn next_unused(&self, evictor: &mut Evictor, due: &mut HandMove) -> Option<NamedRecord<'_>> {
        self.usage.has_hand.set(true);
        let per_sample = if due.is_behind { 1 } else { EXAMINED_PER_SAMPLE };
        let examined_max = self.limit().samples.clamp(1, SAMPLES_MAX) * per_sample;
        let mut least = None;
        for _ in 0..due.keys.min(examined_max as usize) {
            due.keys -= 1;
            let Some(named) = self.walk(evictor) else { continue };
            if evictor.spares(named.name(), self.implied_tags()) {
                // All keys of a segment are in one slot. They keep their marks, and a large slot is passed quickly.
                evictor.hand.leave_segment();
                continue;
            }
            let mark = named.record.mark();
            if self.pass(named.record, &mut evictor.passed, due) {
                if self.is_candidate(evictor, named) {
                    return Some(named);
                }
            } else if due.is_forced || due.is_behind && (uses(mark) == 0 || idle_turns(mark) != 0) {
                let rank = (idle_turns(mark) == 0, uses(mark), Reverse(idle_turns(named.record.mark())));
                if least.is_none_or(|(least, _)| rank < least) && self.is_candidate(evictor, named) {
                    least = Some((rank, named));
                }
            }
        }
        least.map(|(_, named)| named)
    }

    /// Counts an idle turn of a record, and returns whether its life had ended before that.
    fn pass(&self, record: Record<'_>, passed: &mut Passed, due: &HandMove) -> bool {
        let (mark, bytes, is_lfu) = (record.mark(), record.logical_bytes(), self.limit().policy.is_lfu());
        let (uses, idle) = (uses(mark), idle_turns(mark));
        let seconds = if is_lfu { 0 } else { idle_seconds(mark, self.usage.log_time_ms).into() };
        passed.add(bytes, seconds);
        // A hand that starts finds no idle turns, and would evict at random. So the older half of the keys gets one more.
        // A difference of one second may be a matter of rounding.
        let is_old = idle == 0 && seconds.saturating_sub(1) * passed.keys > passed.idle_seconds;
        record.set_mark(passed_mark(mark, 1 + u32::from(is_old)));

        let life = u64::from(if is_lfu { 1 + 8 * uses } else { 2 + 4 * uses });
        // Uses protect a key for some turns, because its clients may be waiting for this very eviction.
        // Under LRU, a new key must also outlast the eviction that its own write has caused.
        let is_protected = bytes > HUGE_RATIO * due.mean_bytes
            && (uses != 0 || !is_lfu && due.headroom.is_some_and(|headroom| bytes > headroom));
        let life_min = if is_protected { 4 + uses } else { 1 + uses.div_ceil(2) };
        // The life is rounded to the nearest turn, or keys just above and below the mean would differ by a whole one.
        let has_ended = || u64::from(2 * idle + 1) * bytes >= 2 * life * due.mean_bytes;
        idle >= life_min && (due.is_urgent || idle == IDLE_TURNS_MAX || has_ended())
    }

    /// The next key at the clock hand. The hand finishes one stripe before the next, so it visits all keys equally
    /// often.
    fn walk(&self, evictor: &mut Evictor) -> Option<NamedRecord<'_>> {
        let (databases, policy) = (self.databases(), self.limit().policy);
        let step = |Evictor { stripe: (database, stripe), hand, .. }: &mut Evictor| {
            let record = databases.stripe(*database, *stripe)?.tables.walk(hand, policy.is_volatile())?;
            Some(NamedRecord { database: *database, record })
        };
        let has_candidates = |&(database, stripe): &(u8, usize)| {
            databases.stripe(database, stripe).is_some_and(|keys| keys.totals.candidates(policy) != 0)
                && !self.is_following(database)
        };
        if has_candidates(&evictor.stripe) {
            let next = step(evictor);
            if !evictor.hand.has_wrapped {
                return next;
            }
        }
        let stripes = || {
            databases
                .iter()
                .flat_map(|(database, keys)| (0..keys.stripes.len()).map(move |stripe| (database, stripe)))
        };
        let current = evictor.stripe;
        evictor.stripe =
            stripes().filter(|stripe| *stripe > current).chain(stripes()).find(has_candidates)?;
        evictor.hand = ClockHand::default();
        step(evictor)
    }
}

#[cfg(test)]
mod tests;
