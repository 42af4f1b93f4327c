//! Divides the effects of an entry into [units](ringfort_wire::feed::Unit), one for each operation, and adds the entry to
//! the replica's [`Recording`].
//!
//! The store writes effects straight into the encoded entry. So the header of a plain unit is written ahead of each
//! operation, and is replaced, completed or reused once the operation's outcome is known.
//!
//! # Invariants
//! - The store has the log of effects only while an entry is applied, so a `Try` records nothing.
//! - Each grant has a unit, and each committed attempt has exactly one part in each of its partitions.

use super::{PartitionMachine, Turns};
use crate::shard::recording::{Recording, RecordingAccount};
use ringfort_ring::PartitionId;
use ringfort_store::{EffectLog, Name};
use ringfort_wire::distributed::{AttemptId, Decision, HoldName};
use ringfort_wire::feed::{RecordedEntry, UnitKind};
use std::sync::Arc;

/// The kind and the length of a plain unit without effects.
const PLAIN_HEADER: [u8; 5] = [0; 5];

/// What a machine needs while it records. It is local to the replica.
#[derive(Debug)]
pub(super) struct Recorder {
    recording: Recording,
    /// The log of effects, while the store does not have it.
    spare: Option<Box<EffectLog>>,
    /// Where the current unit starts in the log's bytes.
    unit_start: usize,
    /// Where its effects start.
    effects_start: usize,
    /// Whether it is kept even without effects.
    is_unit_needed: bool,
}

impl Recorder {
    #[inline]
    fn begin_unit(&mut self, bytes: &mut Vec<u8>) {
        self.unit_start = bytes.len();
        bytes.extend_from_slice(&PLAIN_HEADER);
        self.effects_start = bytes.len();
        self.is_unit_needed = false;
    }
}

impl PartitionMachine {
    /// Records from the next entry on, unless the machine does so already. `applied` is the index of its state.
    pub(crate) fn start_recording(&mut self, applied: u64, account: &Arc<RecordingAccount>) {
        // Entries after the machine's own index were empty. The oldest snapshots do not have that index, though.
        let start = if self.index == 0 { applied } else { self.index };
        self.recorder.get_or_insert_with(|| {
            let recording = Recording::new(start, Arc::clone(account));
            Box::new(Recorder {
                recording,
                spare: None,
                unit_start: 0,
                effects_start: 0,
                is_unit_needed: false,
            })
        });
    }

    /// Stops recording, and returns the finished entries.
    pub(crate) fn stop_recording(&mut self) -> Option<Recording> {
        self.store.end_effects();
        self.recorder.take().map(|recorder| recorder.recording)
    }

    pub(crate) fn recording(&self) -> Option<&Recording> {
        self.recorder.as_ref().map(|recorder| &recorder.recording)
    }

    pub(crate) fn recording_mut(&mut self) -> Option<&mut Recording> {
        self.recorder.as_mut().map(|recorder| &mut recorder.recording)
    }

    /// The memory of the effects of an entry that is partly applied.
    pub(crate) fn unfinished_effect_bytes(&mut self) -> usize {
        self.store.effect_log().map_or(0, |log| log.held_bytes())
    }

    /// Gives up recording the entry that is being applied, which leaves a gap.
    #[cold]
    pub(crate) fn abandon_recorded_entry(&mut self) {
        if let (Some(_), Some(recorder)) = (self.store.end_effects(), &mut self.recorder) {
            recorder.recording.restart_after(self.index);
            ringfort_net::event!(
                WARN,
                first_slot = self.slots.0,
                index = self.index,
                "the changes of one log entry do not fit in repl-backlog-size, so the readers of a feed may need a new copy"
            );
        }
    }

    #[inline(never)]
    pub(super) fn begin_recorded_entry(&mut self) {
        let Some(recorder) = &mut self.recorder else { return };
        let mut log = recorder.spare.take().unwrap_or_default();
        log.bytes_max = recorder.recording.entry_bytes_max();
        log.bytes.extend_from_slice(&[0; RecordedEntry::HEADER_BYTES]);
        recorder.begin_unit(&mut log.bytes);
        self.store.begin_effects(log);
    }

    /// Ends the unit of the last operation, if that is still to be done. Returns `false` if it needs another turn.
    #[inline(always)]
    pub(super) fn end_unit(&mut self, turns: &mut Turns) -> bool {
        self.recorder.is_none() || self.end_recorded_unit(turns)
    }

    #[inline(never)]
    fn end_recorded_unit(&mut self, turns: &mut Turns) -> bool {
        let is_unusual =
            self.store.effect_log().is_some_and(|log| log.has_deferred() || log.has_overflowed());
        if (is_unusual || turns.deferred_effects.is_some()) && !self.complete_effects(turns) {
            return false;
        }
        let (Some(recorder), Some(log)) = (&mut self.recorder, self.store.effect_log()) else { return true };
        let (start, bytes) = (recorder.effects_start, &mut log.bytes);
        match bytes.len() - start {
            0 if !recorder.is_unit_needed => bytes.truncate(recorder.unit_start),
            len => bytes[start - 4..start].copy_from_slice(&(len as u32).to_le_bytes()),
        }
        recorder.begin_unit(bytes);
        true
    }

    /// Writes a slice of the deferred effects, and abandons an entry that is too large. Returns whether nothing is left.
    #[cold]
    fn complete_effects(&mut self, turns: &mut Turns) -> bool {
        let task = turns.deferred_effects.take();
        if self.store.effect_log().is_some_and(|log| !log.has_overflowed()) {
            let mut task = task.unwrap_or_else(|| self.store.complete_effects(turns.steps));
            if self.resume(&mut task).is_none() {
                turns.deferred_effects = Some(task);
                return false;
            }
            turns.spent = turns.spent.saturating_add(turns.steps);
        }
        if self.store.effect_log().is_some_and(|log| log.has_overflowed()) {
            self.abandon_recorded_entry();
        }
        true
    }

    /// Adds the entry to the recording. Its last unit must have ended.
    #[inline(never)]
    pub(super) fn end_recorded_entry(&mut self) {
        let (Some(recorder), Some(mut log)) = (&mut self.recorder, self.store.end_effects()) else { return };
        debug_assert_eq!(log.bytes.len(), recorder.effects_start, "no effect is outside a unit");
        log.bytes.truncate(recorder.unit_start);
        if let Some((header, units @ [_, ..])) = log.bytes.split_first_chunk_mut()
            && self.index > recorder.recording.start()
        {
            *header = RecordedEntry::header(self.index, self.log_time_ms, units.len());
            recorder.recording.push(self.index, self.log_time_ms, &mut log.bytes);
        } else {
            Recording::recycle(&mut log.bytes);
        }
        recorder.spare = Some(log);
    }

    /// Makes the current operation the grant of a hold.
    pub(super) fn record_grant(&mut self, attempt: AttemptId) {
        self.set_unit_kind(&UnitKind::Granted(attempt));
    }

    /// Makes the current operation the part of an attempt. Only its home has the `decision`, and only shared holds name their
    /// `home`.
    pub(super) fn record_part(
        &mut self,
        attempt: AttemptId,
        decision: Option<Decision<'_>>,
        home: Option<PartitionId>,
    ) {
        if self.recorder.is_some() {
            let others = decision.map(|decision| decision.map(|(partition, _)| partition).collect());
            self.set_unit_kind(&UnitKind::Part { attempt, others, home });
        }
    }

    /// Ties the current operation, an expiry, to the attempt that holds its key. A feed may send that attempt's part early,
    /// and must then send the expiry first.
    pub(super) fn record_expiry(&mut self, name: Name<'_>) {
        if self.recorder.is_some() {
            match self.holder_of(name) {
                Some(attempt) => self.set_unit_kind(&UnitKind::Expired(attempt)),
                None => self.record_among_batches(self.hold_name(name)),
            }
        }
    }

    /// Ties the current operation, which changes `name`, to the batches that share it, for the same reason.
    pub(super) fn record_among_batches(&mut self, name: HoldName) {
        if self.recorder.is_some()
            && let Some((holder, home)) = self.queues.first_sharer(name)
        {
            self.set_unit_kind(&UnitKind::Shared { holder, home });
        }
    }

    fn set_unit_kind(&mut self, kind: &UnitKind) {
        let (Some(recorder), Some(log)) = (&mut self.recorder, self.store.effect_log()) else { return };
        debug_assert_eq!(
            log.bytes[recorder.unit_start..],
            PLAIN_HEADER,
            "a unit gets its kind first, and once"
        );
        log.bytes.truncate(recorder.unit_start);
        kind.encode(&mut log.bytes);
        log.bytes.extend_from_slice(&[0; 4]);
        recorder.effects_start = log.bytes.len();
        recorder.is_unit_needed = !matches!(kind, UnitKind::Expired(_) | UnitKind::Shared { .. });
    }
}
