//! Rebuilds a partition's state at a cut from a replica's snapshot and log, as a node does when it starts.

use super::{Probe, ReplayError};
use crate::log::{PinnedDecoder, PinnedError, PinnedPart, stored_id};
use crate::shard::machine::{MachineRestorer, PartitionMachine, Turns};
use crate::shard::raft::ENTRY_NORMAL;
use ringfort_resp::level;
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId};
use ringfort_wire::GroupId;
use ringfort_wire::entry::Entry;
use ringfort_wire::map::split::{splits_of, without_splits};
use ringfort_wire::request::Status;

/// Steps of freeing deleted keys for each piece, which a replica would take between its turns.
pub(super) const RECLAIM_STEPS: usize = 64;

/// The logical bytes of a piece of a partition.
const PIECE_BYTES: u64 = 2 << 20;

/// Builds a partition from the bytes that `RINGFORT BACKUP READ` returns.
#[derive(Debug)]
pub struct Replay {
    decoder: PinnedDecoder,
    /// `Some` until the snapshot has ended.
    restorer: Option<MachineRestorer>,
    machine: PartitionMachine,
    /// The number of keys in the [pieces](Self::take_piece).
    taken_keys: u64,
}

impl Replay {
    /// Starts with an empty partition. `partition` is the number in the backup's requests, which also names the splits.
    /// `snapshot_bytes` is the reply to `RINGFORT BACKUP PIN`.
    pub fn new(
        tags: &ImpliedTags,
        count: PartitionCount,
        partition: PartitionId,
        snapshot_bytes: u64,
    ) -> Self {
        let (splits, partition) = (splits_of(partition.0), PartitionId(without_splits(partition.0)));
        let (first, last) = count.slots(partition);
        let machine = PartitionMachine::new(first.0, last.0).with_implied_tags(tags);
        let decoder = PinnedDecoder::new(stored_id(GroupId::of(partition).0, splits), snapshot_bytes);
        Self { decoder, restorer: (snapshot_bytes != 0).then(|| machine.restorer()), machine, taken_keys: 0 }
    }

    /// Consumes the next bytes, which may be split anywhere.
    ///
    /// # Errors
    /// The bytes are damaged, or were written by a version that this one does not know.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), ReplayError> {
        let Self { decoder, restorer, machine, .. } = self;
        machine.reclaim(RECLAIM_STEPS);
        let mut turns = Turns::new(usize::MAX);
        let decoded = decoder.push(bytes, |part| match part {
            PinnedPart::State(state) => {
                Ok(restorer.as_mut().map_or(Ok(()), |restorer| restorer.push(state))?)
            }
            PinnedPart::SnapshotEnd => {
                let restorer =
                    restorer.take().ok_or_else(|| ReplayError::Damaged("there are two snapshots".into()))?;
                *machine = restorer.finish()?;
                Ok(())
            }
            PinnedPart::Entry { index, kind: ENTRY_NORMAL, data } => {
                apply(machine, &mut turns, index, data, |_, _| {})
                    .map_err(|error| ReplayError::Entry(index, Box::new(error)))
            }
            PinnedPart::Entry { .. } => Ok(()),
        });
        decoded.map_err(|error| match error {
            PinnedError::Part(error) => error,
            damage => ReplayError::Damaged(damage.to_string()),
        })
    }

    /// Takes the keys that have arrived, if they are many, and no entry will have to be applied to them.
    pub fn take_piece(&mut self, cut: &Probe) -> Option<PartitionMachine> {
        let is_final = self.decoder.snapshot_index() == Some(cut.index);
        let piece = self.restorer.as_mut().filter(|_| is_final)?.take_keys(PIECE_BYTES)?;
        self.taken_keys += piece.store().len() as u64;
        Some(piece)
    }

    /// Returns the partition's state at the index of `cut`, without the keys that were taken.
    ///
    /// # Errors
    /// The bytes have led to another state than the leader has reported.
    pub fn finish(self, cut: &Probe) -> Result<PartitionMachine, ReplayError> {
        let keys = self.taken_keys + self.machine.store().len() as u64;
        match self.decoder.index() {
            Some(index) if (index, keys) == (cut.index, cut.keys) => Ok(self.machine),
            Some(index) => {
                Err(ReplayError::OtherState { index, keys, wanted_index: cut.index, wanted_keys: cut.keys })
            }
            None => Err(ReplayError::NoEnd),
        }
    }
}

/// Applies one entry to its end. `answer` receives the position and the outcome of each operation.
pub(super) fn apply(
    machine: &mut PartitionMachine,
    turns: &mut Turns,
    index: u64,
    data: &[u8],
    mut answer: impl FnMut(usize, Status<'_>),
) -> Result<(), ReplayError> {
    check_level(data)?;
    loop {
        turns.begin();
        machine.apply_in_turns(turns, index, data, &mut answer)?;
        if !turns.is_stopped() {
            return Ok(());
        }
    }
}

/// Fails for an entry that this program might apply differently than the nodes did.
pub(super) fn check_level(data: &[u8]) -> Result<(), ReplayError> {
    if Entry::level_of(data) > level::NEWEST {
        return Err(ReplayError::NewerLevel(Entry::level_of(data)));
    }
    Entry::check_draft(data).map_err(ReplayError::OtherDraft)
}
