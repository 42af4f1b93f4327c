//! Who waits for a shared hold, and whom it waits for (`docs/internals/shared-holds.md`).
//!
//! # Invariants
//! - No write passes a hold in its slot that was granted before the write arrived.
//! - A shared hold is granted beside a conflicting one only if they have one home.
//! - It passes a waiting write only if that waits for nothing but the batches of that home.

use super::{Due, Hold, Member, OpId, Operation, Priority, Queues, decode_names, encode_names};
use crate::shard::machine::distributed::decisions::{put_body, take_body};
use crate::shard::machine::distributed::name_index::{NameIndex, Place, Rank};
use crate::shard::machine::distributed::slots::slots_among;
use bytes::Bytes;
use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{AttemptId, HoldName};
use ringfort_wire::frame::{Reader, WireError};

/// Most bytes of a waiting write that batches may pass. A larger one could outgrow the room for their replies.
const PASSED_BYTES_MAX: usize = 64 << 10;

/// What a shared hold has besides the fields of any hold.
#[derive(Debug)]
pub(in crate::shard::machine::distributed) struct Batch {
    /// Encoded as in an EXEC.
    pub(in crate::shard::machine::distributed) commands: Bytes,
    pub(in crate::shard::machine::distributed) seed: u64,
    /// The names that the commands write, normalized.
    pub(in crate::shard::machine::distributed) written: Vec<HoldName>,
    /// The expected bytes of the replies; 0 if they are all OK, and are not kept.
    pub(in crate::shard::machine::distributed) reply_bytes: u32,
    /// Orders the grants: the index of the entry, and a number within it.
    pub(in crate::shard::machine::distributed) granted_at: (u64, u32),
}

impl Batch {
    pub(in crate::shard::machine::distributed) fn bytes(&self) -> usize {
        self.commands.len() + self.reply_bytes as usize
    }

    /// Appends the seed (8), the bytes of the replies (4), the place of the grant (12), the written names, and the length of
    /// the commands (4). The commands themselves go to `bodies`.
    pub(super) fn encode(&self, out: &mut Vec<u8>, bodies: &mut Vec<Bytes>) {
        out.extend_from_slice(&self.seed.to_le_bytes());
        out.extend_from_slice(&self.reply_bytes.to_le_bytes());
        out.extend_from_slice(&self.granted_at.0.to_le_bytes());
        out.extend_from_slice(&self.granted_at.1.to_le_bytes());
        encode_names(&self.written, out);
        put_body(&self.commands, out, bodies);
    }

    pub(super) fn decode(r: &mut Reader<'_>, bodies: &mut &[u8]) -> Result<Self, WireError> {
        Ok(Self {
            seed: r.u64()?,
            reply_bytes: r.u32()?,
            granted_at: (r.u64()?, r.u32()?),
            written: decode_names(r)?,
            commands: Bytes::copy_from_slice(take_body(r, bodies)?),
        })
    }
}

impl Hold {
    /// Whether the attempt may change a key with this name, which must conflict with the hold.
    pub(in crate::shard::machine::distributed) fn may_write(&self, name: HoldName) -> bool {
        self.batch.as_ref().is_none_or(|batch| {
            let from_slot =
                &batch.written[batch.written.partition_point(|written| written.slot() < name.slot())..];
            let mut of_slot = from_slot.iter().take_while(|written| written.slot() == name.slot());
            of_slot.any(|written| written.conflicts_with(name))
        })
    }
}

impl Member {
    fn batch(&self) -> Option<(&Hold, &Batch)> {
        self.hold().and_then(|hold| Some((hold, &**hold.batch.as_ref()?)))
    }

    /// The names under which the member stands in queues.
    pub(super) fn queued_names(&self) -> &[HoldName] {
        if self.batch().is_some() { &[] } else { &self.names }
    }

    /// Whether this is a write that can wait only in one slot. A slot's barrier is there to stop later holds.
    fn may_be_passed(&self) -> bool {
        let is_barrier = |command: &[u8]| command.starts_with(&(Command::EvalShaRo as u16).to_le_bytes());
        matches!(&self.operation, Operation::Write(command) if command.len() <= PASSED_BYTES_MAX && !is_barrier(command))
            && self.priority == Priority::Normal
            && self.names.len() == 1
    }
}

/// Finds the shared holds of a partition, granted or waiting.
#[derive(Debug, Default)]
pub(super) struct SharedHolds {
    by_name: NameIndex,
    /// The number of holds of each home. With only one home, a new hold need not look at the others.
    homes: OrderedMap<PartitionId, usize>,
    bytes: usize,
    /// The [place](Batch::granted_at) of the last grant. It matters only within its entry, so no snapshot has it.
    last_grant: (u64, u32),
}

impl SharedHolds {
    pub(super) fn add(&mut self, id: OpId, member: &Member) {
        let Some((hold, batch)) = member.batch() else { return };
        self.by_name.prefetch(&member.names);
        member.names.iter().for_each(|name| self.by_name.insert(*name, Place { rank: Rank::Granted, id }));
        *self.homes.entry(hold.home).or_default() += 1;
        self.bytes += batch.bytes();
    }

    pub(super) fn remove(&mut self, id: OpId, member: &Member) {
        let Some((hold, batch)) = member.batch() else { return };
        self.by_name.prefetch(&member.names);
        member.names.iter().for_each(|name| self.by_name.remove(*name, Place { rank: Rank::Granted, id }));
        self.homes.retain(|home, holds| {
            *holds -= usize::from(*home == hold.home);
            *holds != 0
        });
        self.bytes -= batch.bytes();
    }
}

impl Queues {
    /// The commands and the expected replies of all shared holds, in bytes.
    pub(in crate::shard::machine::distributed) fn shared_bytes(&self) -> usize {
        self.shared.bytes
    }

    pub(in crate::shard) fn has_shared_holds(&self) -> bool {
        !self.shared.homes.is_empty()
    }

    /// Whether a shared hold conflicts with `name`.
    #[inline]
    pub(in crate::shard::machine::distributed) fn is_shared(&self, name: HoldName) -> bool {
        self.shared.by_name.first_conflict(name).is_some()
    }

    pub(super) fn shared_grants_on(&self, name: HoldName) -> impl Iterator<Item = (HoldName, OpId, &Hold)> {
        self.granted_among(self.shared.by_name.conflicts(name))
    }

    /// The shared holds that wait with a name in `slot`. One with several keys there is repeated.
    pub(super) fn waiting_batches(&self, slot: u16) -> impl Iterator<Item = OpId> {
        let ids = self.shared.by_name.conflicts(HoldName::of_slot(slot)).map(|(_, id)| id);
        ids.filter(|id| self.members.get(id).is_some_and(|member| member.grant().is_none()))
    }

    /// The granted shared holds that write, with their places.
    pub(in crate::shard::machine::distributed) fn writing_batches(
        &self,
    ) -> impl Iterator<Item = (OpId, &Member)> {
        let writes = |(hold, batch): (&Hold, &Batch)| hold.grant.is_some() && !batch.written.is_empty();
        self.members
            .iter()
            .filter(move |(_, member)| member.batch().is_some_and(writes))
            .map(|(id, member)| (*id, member))
    }

    /// The place and the batch of an attempt's shared hold, if that is granted.
    pub(in crate::shard::machine::distributed) fn granted_batch(
        &self,
        attempt: AttemptId,
    ) -> Option<(OpId, &Batch)> {
        self.holds_of(attempt).find_map(|(id, hold)| Some((id, &**hold.grant.and(hold.batch.as_ref())?)))
    }

    /// Gives a shared hold that is granted in the entry at `index` its [place](Batch::granted_at).
    pub(in crate::shard::machine::distributed) fn number_grant(&mut self, id: OpId, index: u64) {
        if let Some(Member { operation: Operation::Hold(Hold { batch: Some(batch), .. }), .. }) =
            self.members.get_mut(&id)
        {
            let (last_index, number) = self.shared.last_grant;
            batch.granted_at = (index, if last_index == index { number + 1 } else { 0 });
            self.shared.last_grant = batch.granted_at;
        }
    }

    /// Lets a shared hold run nothing. It stays, because its attempt may be committed.
    pub(super) fn drop_commands(&mut self, id: OpId) {
        if let Some(Member { operation: Operation::Hold(Hold { batch: Some(batch), .. }), .. }) =
            self.members.get_mut(&id)
        {
            self.shared.bytes -= std::mem::take(&mut batch.commands).len();
        }
    }

    /// The first of `names` for which the shared `hold` with the place `id` must wait.
    pub(in crate::shard::machine::distributed) fn obstacle(
        &self,
        id: OpId,
        names: &[HoldName],
        hold: &Hold,
    ) -> Option<HoldName> {
        let has_other_home = self.shared.homes.keys().any(|home| *home != hold.home);
        let ahead = |(name, other): (HoldName, OpId)| {
            let member = self.members.get(&other)?;
            (other < id || member.grant().is_some() || member.priority == Priority::Claim)
                .then_some((name, member))
        };
        names.iter().copied().find(|&name| {
            // A write waits for its whole slot. If it were freed by a transaction that has seen this batch elsewhere, it would
            // have to come both before and after this batch.
            let passes = self.by_name.of_whole_slot(name.slot()).any(|other| other < id);
            let met = if passes { name.whole_slot() } else { name };
            let excludes = |(held, other): (HoldName, &Member)| {
                other.hold().is_some_and(|other| {
                    other.home != hold.home && (passes || hold.may_write(name) || other.may_write(held))
                })
            };
            self.by_name.conflicts(met).filter_map(ahead).any(|(_, other)| !other.may_be_passed())
                || has_other_home && self.shared.by_name.conflicts(met).filter_map(ahead).any(excludes)
        })
    }

    /// Whether a member that is first in all its queues must wait nevertheless, because it or another one is a shared hold.
    pub(in crate::shard::machine::distributed) fn is_held_up(&self, id: OpId, member: &Member) -> bool {
        if let Some((hold, _)) = member.batch() {
            return self.obstacle(id, &member.names, hold).is_some();
        }
        let mut batches = member.names.iter().flat_map(|name| self.shared.by_name.conflicts(*name));
        batches.any(|(_, other)| {
            let is_granted = self.members.get(&other).is_some_and(|other| other.grant().is_some());
            match (&member.operation, member.priority) {
                // A waiting batch may be waiting for this very claim.
                (_, Priority::Claim) => is_granted,
                (Operation::Write(_), _) => is_granted && other < id,
                (Operation::Hold(_), _) => is_granted || other < id,
            }
        })
    }

    /// Gives a turn to all that a member which has left may have [held up](Self::is_held_up).
    pub(super) fn wake_behind(&mut self, left: &Member) {
        let is_batch = left.batch().is_some();
        if !is_batch && (self.shared.homes.is_empty() || left.may_be_passed()) {
            return;
        }
        let mut batches = Vec::new();
        for slot in slots_among(&left.names) {
            if is_batch {
                self.wake(slot);
            }
            batches.extend(self.waiting_batches(slot));
        }
        batches.sort_unstable();
        batches.dedup();
        self.due.extend(batches.into_iter().map(Due::Turn));
    }

    /// The attempt and the home of the first grant since which only batches, waiting writes and expiry can have changed `name`.
    pub(in crate::shard::machine) fn first_sharer(&self, name: HoldName) -> Option<(AttemptId, PartitionId)> {
        // Behind a waiting write, those of all other keys in its slot wait too.
        let waiting = self.by_name.of_whole_slot(name.slot()).min();
        let grants = self.shared_grants_on(name.whole_slot());
        let covering = grants
            .filter(|(held, id, _)| held.conflicts_with(name) || waiting.is_some_and(|write| write < *id));
        let (.., first) =
            covering.min_by_key(|(.., hold)| hold.batch.as_ref().map(|batch| batch.granted_at))?;
        Some((first.attempt, first.home))
    }
}
