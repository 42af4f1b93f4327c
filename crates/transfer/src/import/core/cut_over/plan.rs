//! The steps of each kind of cut-over, in their order.

use std::time::Duration;

use super::Refusal;

/// Time without a write after which a source that cannot be paused counts as stopped.
const QUIET: Duration = Duration::from_secs(1);

/// A sequence of steps. It starts over if a step takes too long, as during a failover of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    /// Prepares the cut-over from a Redis, and goes on with `Pause` or `Quiet`.
    Redis,
    /// Pauses the source once the import is close behind, and applies the last writes.
    Pause,
    /// Waits until the clients of a source that cannot be paused have stopped writing.
    Quiet,
    /// Prepares the cut-over from a feed, and goes on with `Fence`.
    Feed,
    /// Ends the writes of the feed's cluster for good.
    Fence,
    /// Applies the whole transactions that have arrived from a source that is lost.
    SourceLost,
    /// Only waits until the cluster has all that the source has now, for a look at the sample.
    CatchUp,
}

/// What the shell does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Waits for this time, or fails if another thread of the import does.
    Sleep(Duration),
    /// Like `Sleep`, for a moment in which the streams can advance.
    Wait,
    /// Waits for a moment, and cannot fail.
    WaitForBatches,
    /// Checks that all partitions answer, and that the keys fit the cluster's memory.
    CheckCluster,
    /// Checks that no partition has lost writes since the load, and otherwise refuses with this cause.
    CheckNoRecovery(Refusal),
    /// Installs the source's function libraries that others have deleted.
    RestoreLibraries,
    /// Connects to the primaries.
    Connect,
    /// Compares some keys while clients write.
    TakeSample,
    /// Tries a pause of no length, and answers `CanPause`.
    TryPause,
    /// Answers with the [checked](super::ReplicationIds::offset_of) `Offsets` of the primaries.
    ReadOffsets,
    /// Connects to the replicas, and refuses if one is a primary.
    FindReplicas {
        /// Whether each replica that could be promoted must accept a pause.
        will_pause: bool,
    },
    /// Checks that no replica has been promoted or added since they were found.
    CheckReplicas,
    /// Checks that the primaries of a cluster agree on who has which slots, and that none have moved.
    CheckSlots,
    /// Pauses the writes of the primaries for this time.
    PausePrimaries(Duration),
    /// Pauses the primaries and the replicas for [`PAUSE`](super::PAUSE).
    PauseAll,
    /// Ends the pause or the fence. If that fails, they end by their timeouts.
    Unpause,
    /// Compares the sample and the numbers of keys, which the cluster must count within this time. Answers `Difference`.
    Compare(Duration),
    /// Connects to the feed, and names this site.
    ConnectFeed,
    /// Answers with the feed's `Offsets`.
    ReadFeedOffset,
    /// Fences the feed's cluster for [`FENCE_TIMEOUT`](super::FENCE_TIMEOUT).
    Fence,
    /// Refuses if the numbers of keys differ from those that came with the feed's offset.
    CompareWithFeed,
    /// Makes the fence final. That fails unless the fence of this very connection has held without a break.
    FinalizeFence,
    /// Refuses if the source is a feed whose cluster evidently takes writes.
    CheckSourceLost,
    /// Waits until the whole transactions that have arrived are applied.
    ApplyReceived,
}

#[derive(Clone, Copy)]
pub(super) enum Step {
    Do(Action),
    Begin(Plan),
    /// Reads the primaries' offsets, and waits until the cluster has reached them.
    CatchUp(Limit),
    /// Waits until the cluster has reached the feed's offset. Before the fence, that must be quick.
    CatchUpWithFeed,
    Pause,
    RenewPause,
    Fence,
    Compare,
    CountWrites,
    /// No client has written since `CountWrites`.
    RequireQuiet,
    /// The cluster has a copy of each primary.
    RequireCopy,
    /// The cluster has no part of a copy or of a transaction.
    RequireWhole,
    /// At least half of the renewed pause is left.
    RequirePause,
    /// The comparison has found no difference.
    RequireEqual,
    /// Makes all further writes late ones, if the current batches end within the allowance.
    StopInTime,
    /// Lets no further batch be applied, and waits for the current ones.
    Suspend,
    /// Makes the streams change nothing any more.
    Stop,
}

/// How long catching up may take, or the plan starts over.
#[derive(Clone, Copy)]
pub(super) enum Limit {
    None,
    /// Half of the allowance. The step catches up in any case, so that the next attempt is closer.
    Close,
    /// The allowance, from the start of the pause.
    SincePause,
    /// The allowance, from the start of the step.
    SinceNow,
}

impl Plan {
    pub(super) fn steps(self) -> &'static [Step] {
        use Step::{CatchUp, Do};
        match self {
            Self::Redis => &[
                Step::RequireCopy,
                Do(Action::CheckCluster),
                Do(Action::Connect),
                Do(Action::TakeSample),
                Do(Action::TryPause),
            ],
            Self::Pause => &[
                CatchUp(Limit::Close),
                // Meet the refusals before any client has to wait.
                Do(Action::FindReplicas { will_pause: true }),
                Do(Action::CheckSlots),
                Step::Pause,
                CatchUp(Limit::SincePause),
                Do(Action::RestoreLibraries),
                Step::RenewPause,
                // The first pause may have run out meanwhile.
                CatchUp(Limit::SinceNow),
                Step::Compare,
                // A failover or a moved slot would explain a difference, so those are reported first.
                Do(Action::CheckReplicas),
                Do(Action::CheckSlots),
                Step::RequireEqual,
                Step::RequirePause,
                Step::StopInTime,
            ],
            Self::Quiet => &[
                CatchUp(Limit::None),
                Step::CountWrites,
                Do(Action::Sleep(QUIET)),
                Do(Action::FindReplicas { will_pause: false }),
                Do(Action::CheckSlots),
                CatchUp(Limit::None),
                Do(Action::Compare(QUIET)),
                // The outcome counts only if no client has written until after the comparison.
                CatchUp(Limit::None),
                Step::RequireQuiet,
                Step::RequireEqual,
                Do(Action::RestoreLibraries),
                Step::StopInTime,
            ],
            Self::Feed => &[Do(Action::ConnectFeed), Do(Action::CheckCluster), Step::Begin(Self::Fence)],
            Self::Fence => &[
                Do(Action::ReadFeedOffset),
                Step::CatchUpWithFeed,
                Step::Fence,
                Do(Action::ReadFeedOffset),
                Step::CatchUpWithFeed,
                Do(Action::RestoreLibraries),
                Do(Action::CheckNoRecovery(Refusal::Copying)),
                Do(Action::CompareWithFeed),
                Do(Action::FinalizeFence),
                Step::Stop,
                Step::Suspend,
            ],
            Self::SourceLost => &[
                Do(Action::CheckSourceLost),
                Do(Action::ApplyReceived),
                Step::Suspend,
                Step::RequireWhole,
                Do(Action::CheckNoRecovery(Refusal::Incomplete)),
                Step::Stop,
            ],
            Self::CatchUp => &[CatchUp(Limit::None)],
        }
    }
}
