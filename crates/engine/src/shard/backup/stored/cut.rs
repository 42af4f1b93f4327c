//! Chooses an index for each log of a stopped node, so that every transaction is in all its partitions or in none.
//!
//! The cut starts at the commit indexes. A decided attempt is completed if each partition that has not run it holds its
//! slots, because only then do its writes find the keys that its `Try` saw. Otherwise the cut moves back to before its
//! runs. That may take the holds of another attempt away, so the search repeats until nothing moves.

use super::history::{Attempt, History, Holds, LogSummary, LoggedRun, Part};
use super::order::LogOrder;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::AttemptId;

/// Most log time that a partition gives up to keep transactions whole. One replica that is hours behind must not cost the
/// other partitions those hours.
const GIVEN_UP_MS_MAX: u64 = 5_000;

/// What a backup takes from the logs of a stopped node.
#[derive(Debug, Default)]
pub struct StoredCut {
    /// The last entry that is applied in each partition.
    pub indexes: OrderedMap<PartitionId, u64>,
    /// The decided attempts that must still run, with the partitions in which they must.
    pub completed: OrderedSet<(AttemptId, PartitionId)>,
    /// The attempts that are in only some of their partitions.
    pub divided: OrderedSet<AttemptId>,
    /// The attempts of which it is unknown whether a snapshot has their writes.
    pub unverified: OrderedSet<AttemptId>,
}

/// How far a partition has come with an attempt at the cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The entry at this index has run the writes, and the cut may move to before it.
    Ran(u64),
    /// The writes have run, in the snapshot or too long ago to be left out.
    RanForGood,
    /// The partition holds the slots, and the writes are known.
    Ready,
    /// The partition has not run the writes, and cannot.
    Behind,
    /// The log does not show the attempt, which may lie before its start or after its end.
    Unknown,
}

impl StoredCut {
    pub(super) fn of(history: &History, skew_ms: u64) -> Self {
        let mut indexes: OrderedMap<_, _> =
            history.logs.iter().map(|(p, log)| (*p, log.commit_index)).collect();
        let order = &LogOrder::of(history);
        loop {
            let mut cut = Self { indexes: indexes.clone(), ..Self::default() };
            history
                .attempts
                .iter()
                .for_each(|(id, attempt)| cut.settle(*id, attempt, history, order, skew_ms));
            if cut.indexes == indexes {
                return cut;
            }
            indexes = cut.indexes;
        }
    }

    /// Completes an attempt, or moves the cut to before it.
    fn settle(
        &mut self,
        id: AttemptId,
        attempt: &Attempt,
        history: &History,
        order: &LogOrder,
        skew_ms: u64,
    ) {
        let parts = attempt.parts.iter().filter_map(|part| Some((part, history.logs.get(&part.partition)?)));
        // A `Run` is sent only after the decision, so it proves the decision even where it is not committed itself.
        // But one that follows the time of the backup does not prove that the decision preceded that time.
        let is_decided = parts.clone().any(|(part, log)| {
            let is_proof = part.partition != attempt.home && !log.is_stopped_early;
            part.run.is_some_and(|run| is_proof || run.index <= log.commit_index)
        });
        // A `Commit` that only a deposed leader has logged may have lost against an abort, of which a snapshot shows nothing.
        let may_be_aborted = parts.clone().all(|(part, log)| {
            part.run.is_none_or(|run| part.partition == attempt.home && run.index > log.known_commit_index)
        });
        let progress: Vec<_> = parts
            .filter(|(part, _)| part.writes.as_ref().is_none_or(|writes| writes.last_hold.is_some()))
            .map(|(part, log)| {
                let unseen = || match order.is_in_snapshot(attempt, part.partition, history) {
                    Some(true) => Progress::RanForGood,
                    Some(false) => Progress::Behind,
                    None => progress_by_time(attempt, log, skew_ms),
                };
                let unseen = || match unseen() {
                    Progress::RanForGood if may_be_aborted => Progress::Unknown,
                    progress => progress,
                };
                (part.partition, progress(attempt, part, log, self.indexes[&part.partition], unseen))
            })
            .collect();
        let has = |wanted| progress.iter().any(|(_, progress)| *progress == wanted);
        let is_open = attempt.parts.iter().any(|part| {
            part.holds
                .zip(self.indexes.get(&part.partition))
                .is_some_and(|(holds, index)| holds.last_index >= *index)
        });
        // A replica may have stood still while another one ran the attempt and compacted its log.
        if is_open
            && (!is_decided || has(Progress::Behind))
            && may_be_in_a_snapshot(attempt, history, order, skew_ms)
        {
            self.unverified.insert(id);
        }
        if !is_decided {
            return;
        }
        let is_left_out = has(Progress::Behind) && !has(Progress::RanForGood);
        for &(partition, progress) in &progress {
            match progress {
                Progress::Ran(index) if is_left_out => _ = self.indexes.insert(partition, index - 1),
                Progress::Ready if !is_left_out => _ = self.completed.insert((id, partition)),
                Progress::Behind if !is_left_out => _ = self.divided.insert(id),
                Progress::Unknown => _ = self.unverified.insert(id),
                _ => {}
            }
        }
    }
}

/// `unseen` places an attempt that the log does not show.
fn progress(
    attempt: &Attempt,
    part: &Part,
    log: &LogSummary,
    cut_index: u64,
    unseen: impl Fn() -> Progress,
) -> Progress {
    match (part.run, part.holds) {
        (Some(LoggedRun { index, time_ms }), _) if index <= cut_index => {
            let end_ms = if log.is_stopped_early { log.at_commit.time_ms } else { log.end_ms };
            // If all logs show the attempt, no replica is behind: the leaders' clocks differ.
            let is_by_clocks = log.is_stopped_early && attempt.parts.iter().all(|part| part.holds.is_some());
            let can_leave_out = index > log.snapshot_index
                && (is_by_clocks || end_ms.saturating_sub(time_ms) <= GIVEN_UP_MS_MAX);
            if can_leave_out { Progress::Ran(index) } else { Progress::RanForGood }
        }
        (_, Some(holds)) if holds.are_granted_at(cut_index) && can_run(attempt, part, holds) => {
            Progress::Ready
        }
        (_, Some(_)) => Progress::Behind,
        (_, None) if log.snapshot_index == 0 => Progress::Behind,
        (_, None) => unseen(),
    }
}

/// Whether a log that does not show an attempt may have it in its snapshot. Only the decision names all partitions of an
/// attempt, so without it every log counts.
fn may_be_in_a_snapshot(attempt: &Attempt, history: &History, order: &LogOrder, skew_ms: u64) -> bool {
    let part_in = |partition: PartitionId| attempt.parts.iter().find(|part| part.partition == partition);
    let has_decision = part_in(attempt.home).is_some_and(|home| home.run.is_some());
    history.logs.iter().any(|(partition, log)| {
        part_in(*partition).map_or(!has_decision, |part| part.holds.is_none() && part.run.is_none())
            && log.snapshot_index != 0
            && order
                .is_in_snapshot(attempt, *partition, history)
                .unwrap_or_else(|| progress_by_time(attempt, log, skew_ms) != Progress::Behind)
    })
}

/// Whether the writes of `part` are known, and `holds` are those under which they were tried.
fn can_run(attempt: &Attempt, part: &Part, holds: Holds) -> bool {
    match part.writes.as_ref().and_then(|writes| writes.last_hold) {
        None => false,
        // The batches before this one in its home's order may be left out, or unknown.
        Some(_) if attempt.sharing.is_some() && part.partition == attempt.home => false,
        Some(_) if part.run.is_some() => true,
        // An attempt that finds a partition busy releases its holds above, and asks that partition and those above again
        // with the next number. So a hold with a lower number than one below it was released, and its keys may have changed.
        Some(0) => {
            let below = attempt.parts.iter().take_while(|other| other.partition < part.partition);
            below.filter_map(|other| other.holds).all(|other| other.first_number <= holds.first_number)
        }
        Some(further) => further <= holds.last_number,
    }
}

/// Places an attempt that a log does not show before the log's snapshot or after its end. All grants of an attempt come
/// before all its runs.
fn progress_by_time(attempt: &Attempt, log: &LogSummary, skew_ms: u64) -> Progress {
    let granted_ms = attempt.parts.iter().filter_map(|part| Some(part.holds?.granted_ms)).max();
    let run_ms = attempt.parts.iter().filter_map(|part| Some(part.run?.time_ms)).min();
    let may_be_before = granted_ms.is_none_or(|ms| ms.saturating_sub(skew_ms) <= log.snapshot_ms);
    let may_be_after = run_ms.is_none_or(|ms| ms >= log.end_ms.saturating_sub(skew_ms));
    match (may_be_before, may_be_after) {
        (true, false) => Progress::RanForGood,
        (false, true) => Progress::Behind,
        _ => Progress::Unknown,
    }
}

impl Holds {
    fn are_granted_at(self, index: u64) -> bool {
        (self.first_index..=self.last_index).contains(&index)
    }
}
