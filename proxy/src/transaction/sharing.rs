//! Decides which transactions share their holds, and under which home (`docs/internals/shared-holds.md`).
//!
//! Nothing here affects a result: a partition refuses what it cannot share, and holds of different homes exclude each other.

use super::Coordinator;
use super::attempt::Attempt;
use super::group::SlotSet;
use super::plan::Plan;
use ringfort_resp::{Command, level};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::ClusterMap;

/// How long batches take the common home after one has met another, in µs.
const CONTENDED_US: u64 = 1_000_000;
/// How long the refusals of partitions are remembered, in µs. Each costs a commit to find out again.
const REFUSED_US: u64 = 1_000_000;
/// Refusals within that time after which nothing is shared for the rest of it.
const REFUSALS_MAX: usize = 8;

/// What a worker has lately learned about sharing.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    contended_until_us: u64,
    refused_until_us: u64,
    refused_slots: SlotSet,
    refusals: usize,
}

impl Sharing {
    pub(super) fn note_contention(&mut self, now_us: u64) {
        self.contended_until_us = now_us + CONTENDED_US;
    }

    /// Records that a partition has refused to share a slot, or anything.
    pub(super) fn note_refusal(&mut self, slot: Option<Slot>, now_us: u64) {
        if self.refused_until_us <= now_us {
            *self = Self {
                contended_until_us: self.contended_until_us,
                refused_until_us: now_us + REFUSED_US,
                ..Self::default()
            };
        }
        self.refused_slots.insert(slot.as_slice());
        self.refusals += if slot.is_some() { 1 } else { REFUSALS_MAX };
    }

    /// Whether a transaction with these slots would probably be refused.
    pub(super) fn expects_refusal(&self, slots: &[Slot], now_us: u64) -> bool {
        now_us < self.refused_until_us
            && (self.refusals >= REFUSALS_MAX || self.refused_slots.first_of(slots).is_some())
    }
}

/// Whether a cluster shares holds. A home that may restart empty would forget the order of its batches. An only
/// partition executes batches without holds, and a backup relies on each of its states having all acknowledged writes.
pub(super) fn is_possible(map: &ClusterMap) -> bool {
    map.feature_level >= level::SHARED_HOLDS && !map.empties_lost_partitions() && map.partitions.get() > 1
}

/// Whether a command can do without a `Try`: it uses only the keys that it names, and stores little more than its arguments.
#[rustfmt::skip]
pub(super) fn needs_no_try(command: Command) -> bool {
    use Command as C;
    matches!(
        command,
        C::Get | C::MGet | C::GetRange | C::StrLen | C::GetBit | C::Set | C::SetNx | C::SetEx | C::PSetEx | C::MSet | C::Append
            | C::GetDel | C::GetEx | C::GetSet | C::Incr | C::IncrBy | C::IncrByFloat | C::Decr | C::DecrBy
            | C::Del | C::Unlink | C::Exists | C::Touch | C::Type | C::Ttl | C::PTtl | C::ExpireTime | C::PExpireTime
            | C::Expire | C::PExpire | C::ExpireAt | C::PExpireAt | C::Persist
            | C::HGet | C::HMGet | C::HGetAll | C::HKeys | C::HVals | C::HLen | C::HExists | C::HStrLen
            | C::HSet | C::HMSet | C::HSetNx | C::HDel | C::HIncrBy | C::HIncrByFloat | C::HExpire | C::HPExpire
            | C::LLen | C::LIndex | C::LRange | C::LPush | C::RPush | C::LPushX | C::RPushX | C::LPop | C::RPop | C::LRem
            | C::LSet | C::LTrim | C::SCard | C::SIsMember | C::SMIsMember | C::SMembers | C::SAdd | C::SRem | C::SPop
            | C::ZCard | C::ZCount | C::ZScore | C::ZMScore | C::ZRank | C::ZRevRank | C::ZRange | C::ZRevRange
            | C::ZRangeByScore | C::ZRevRangeByScore | C::ZAdd | C::ZIncrBy | C::ZRem | C::ZRemRangeByScore
            | C::ZRemRangeByRank | C::ZPopMin | C::ZPopMax | C::XLen | C::XAdd | C::XAck | C::XDel | C::XTrim
    )
}

impl Coordinator {
    /// Chooses the home for the next attempt of a plan with shared holds, none of whose own partitions is suspect.
    ///
    /// Batches that meet each other take the lowest partition that is serving. Others keep their own lowest, so that they neither
    /// pay for a further partition nor depend on it.
    pub(super) fn choose_home(&mut self, plan: &mut Plan) {
        let Some(own) = plan.partitions().next() else { return };
        let has_choice = own.0 != 0 && self.environment.has_copies();
        plan.may_change_home = has_choice && self.sharing.contended_until_us <= self.environment.now_us;
        if !has_choice || plan.may_change_home {
            return;
        }
        let is_serving =
            |p: &PartitionId| !self.partitions[usize::from(p.0)].is_suspect && !self.has_timed_out(*p);
        let home = (0..own.0).map(PartitionId).find(is_serving).unwrap_or(own);
        plan.set_home(Some(home));
        // No transaction may need the partitions below, and all workers must return to the same one.
        for p in (0..home.0).map(PartitionId) {
            if self.partitions[usize::from(p.0)].asked_us.is_none() {
                self.keep_alive(p, Vec::new());
            }
        }
    }

    /// Answers a batch that has just been committed, if its replies are known. All that uses its keys waits for its holds.
    pub(super) fn answer_early(&mut self, number: u64) {
        // A single server shows its count of changes without asking the partitions.
        let may_answer = self.environment.has_copies() && !self.has_trackers;
        let is_known = |attempt: &Attempt| attempt.is_committed() && attempt.part_without_replies().is_none();
        if may_answer
            && self.attempts.get(&number).is_some_and(|entry| is_known(&entry.1))
            && let Some(mut entry) = self.attempts.remove(&number)
        {
            let (transaction, attempt) = &mut *entry;
            self.answer_committed(transaction, attempt.joined_replies(&transaction.plan));
            transaction.is_answered = true;
            self.attempts.insert(number, entry);
        }
    }
}
