//! Decides when an import may promote its databases (`docs/internals/following.md`, "The cut-over").
//!
//! A [`CutOver`] takes the steps of a [`Plan`]. Its shell carries out one [`Action`] at a time, and returns the
//! [`Answer`]. [`Writes`] tells the threads that apply the streams what to do meanwhile. From the promotion on, a [`SourcePause`]
//! looks after each replica set. The shell is in `crates/transfer/src/import/`.
//!
//! # Invariants
//! - Each write of a Redis's stream is either applied before the promotion, or counted as late.
//! - A second site promotes only after the fence is final, or without a source that is lost.
//! - A cut-over that fails ends its pause, and lets the streams be applied again.

mod plan;
mod refusal;
mod source_pause;
mod stream;
#[cfg(test)]
mod tests;
mod writes;

use std::time::Duration;

use super::info::Info;
pub use plan::{Action, Plan};
use plan::{Limit, Step};
pub use refusal::Refusal;
pub use source_pause::{PauseAction, Renewal, SourcePause};
pub(crate) use stream::SERVERS_MAX;
pub use stream::{ReplicationIds, StreamView};
pub use writes::{Deletion, Writes};

/// Time between two looks at the cluster map, or at a server of the source.
pub const POLL: Duration = Duration::from_millis(250);
/// How long the source stays paused unless that is renewed. So a tool that dies does not block it for good.
pub const PAUSE: Duration = Duration::from_secs(30);
/// Time after which the first site's nodes lift the fence, if this import dies.
pub const FENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long catching up may take during the pause. The promotion comes on top.
const ALLOWANCE: Duration = Duration::from_millis(500);
/// Attempts after which the allowance doubles, up to four times, because a busy source may never let the import get closer.
const ATTEMPTS_PER_DOUBLING: u32 = 20;
/// The fence begins once catching up has taken less than this. Each miss adds a tenth, for a source that is never that close.
const CLOSE_TO_FEED: Duration = Duration::from_millis(200);
/// How long a [brief](Refusal::is_brief) cause may last before the cut-over is refused.
const RETRY: Duration = Duration::from_secs(15);

/// One cut-over, from the request until the databases may be promoted. All times are uptimes.
pub struct CutOver {
    plan: Plan,
    /// The index of the current step, and when that step began.
    step: usize,
    step_since: Option<Duration>,
    /// How often the plan has started over.
    attempts: u32,
    /// How long catching up may take in this attempt.
    allowance: Duration,
    /// The latest offset of each primary, with the INFO that has shown it.
    offsets: Vec<(u64, Info)>,
    paused_at: Option<Duration>,
    renewed_at: Duration,
    /// The writes that the streams and the primaries had counted when the source had to be quiet.
    writes_before: (u64, Option<u64>),
    complete_until_ms: Option<u64>,
    /// Why the latest comparison has failed.
    difference: Option<anyhow::Error>,
    /// The error to return once the pause has ended.
    failure: Option<anyhow::Error>,
    failing_since: Option<Duration>,
}

/// The import at one moment.
pub struct View<'a> {
    /// The uptime.
    pub now: Duration,
    /// The stream of each primary.
    pub streams: &'a [StreamView],
    /// Whether another thread is answering `ringfort promote`, perhaps with a refusal.
    pub is_answering: bool,
}

/// The result of an [`Action`] that has not failed.
pub enum Answer {
    /// The action has no result.
    Done,
    /// Whether all primaries may be paused.
    CanPause(bool),
    /// The length of each primary's stream, with the INFO that has shown it.
    Offsets(Vec<(u64, Info)>),
    /// Why the comparison has failed, if it has.
    Difference(Option<anyhow::Error>),
}

/// What follows a look at the current step.
enum Transition {
    Next,
    NextAfter(Action),
    /// The step is looked at again after the action.
    Stay(Action),
    StartOver,
}

impl CutOver {
    /// Starts at the first step of `plan`.
    pub fn new(plan: Plan) -> Self {
        Self {
            plan,
            step: 0,
            step_since: None,
            attempts: 0,
            allowance: if plan == Plan::Fence { CLOSE_TO_FEED } else { ALLOWANCE },
            offsets: Vec::new(),
            paused_at: None,
            renewed_at: Duration::ZERO,
            writes_before: (0, None),
            complete_until_ms: None,
            difference: None,
            failure: None,
            failing_since: None,
        }
    }

    /// When the pause or the fence began, if there is one.
    pub(crate) fn paused_at(&self) -> Option<Duration> {
        self.paused_at
    }

    /// If the source is lost, the earliest [time](StreamView::complete_until_ms) that its streams have reached.
    pub(crate) fn complete_until_ms(&self) -> Option<u64> {
        self.complete_until_ms
    }

    /// Takes the answer to the previous action, or [`Answer::Done`] at first. Returns the next action, or `None` at the end.
    ///
    /// # Errors
    /// After a [`Refusal`] the source takes writes, and the import can go on. Any other error comes from an answer.
    pub fn step(
        &mut self,
        answer: anyhow::Result<Answer>,
        view: &View<'_>,
        writes: &mut Writes,
    ) -> anyhow::Result<Option<Action>> {
        let error = match self
            .failure
            .take()
            .map_or(answer, Err)
            .and_then(|answer| self.advance(answer, view, writes))
        {
            Ok(action) => return Ok(action),
            Err(error) => error,
        };
        writes.is_suspended = false;
        writes.is_counting = false;
        // The source stays in charge, so its clients must go on.
        if self.paused_at.take().is_some() {
            self.failure = Some(error);
            return Ok(Some(Action::Unpause));
        }
        if matches!(self.plan, Plan::Redis | Plan::Pause | Plan::Quiet)
            && error.downcast_ref().copied().is_some_and(Refusal::is_brief)
            && view.now < *self.failing_since.get_or_insert(view.now) + RETRY
        {
            self.begin(Plan::Redis);
            return Ok(Some(Action::Sleep(POLL)));
        }
        Err(error)
    }

    fn advance(
        &mut self,
        answer: Answer,
        view: &View<'_>,
        writes: &mut Writes,
    ) -> anyhow::Result<Option<Action>> {
        match answer {
            Answer::Done => {}
            Answer::CanPause(can_pause) => {
                writes.take_deletions();
                writes.is_counting = !can_pause;
                self.begin(if can_pause { Plan::Pause } else { Plan::Quiet });
            }
            Answer::Offsets(offsets) => self.offsets = offsets,
            Answer::Difference(difference) => self.difference = difference,
        }
        while let Some(&step) = self.plan.steps().get(self.step) {
            match self.take(step, view, writes)? {
                Transition::Next => self.go_to(self.step + 1),
                Transition::NextAfter(action) => {
                    self.go_to(self.step + 1);
                    return Ok(Some(action));
                }
                Transition::Stay(action) => return Ok(Some(action)),
                Transition::StartOver => {
                    self.start_over();
                    if self.paused_at.take().is_some() {
                        return Ok(Some(Action::Unpause));
                    }
                }
            }
        }
        writes.is_suspended = false;
        Ok(None)
    }

    fn take(&mut self, step: Step, view: &View<'_>, writes: &mut Writes) -> anyhow::Result<Transition> {
        use Transition::{Next, NextAfter, StartOver, Stay};
        let is_new = self.step_since.is_none();
        let elapsed = view.now - *self.step_since.get_or_insert(view.now);
        Ok(match step {
            Step::Do(action) => NextAfter(action),
            Step::Begin(plan) => {
                self.begin(plan);
                return self.take(plan.steps()[0], view, writes);
            }
            Step::CatchUp(_) if is_new => Stay(Action::ReadOffsets),
            Step::CatchUp(limit) => self.catch_up(limit, elapsed, view)?,
            Step::CatchUpWithFeed => self.catch_up_with_feed(elapsed, view)?,
            Step::Pause => {
                self.paused_at = Some(view.now);
                // The first pause is short, in case the import cannot end it.
                NextAfter(Action::PausePrimaries(2 * self.allowance))
            }
            Step::RenewPause => {
                self.renewed_at = view.now;
                NextAfter(Action::PauseAll)
            }
            Step::Fence => {
                self.paused_at = Some(view.now);
                NextAfter(Action::Fence)
            }
            Step::Compare => NextAfter(Action::Compare(self.allowance)),
            Step::CountWrites => {
                writes.take_deletions();
                self.writes_before = (writes.counted, self.write_calls());
                Next
            }
            Step::RequireCopy if view.needs_copy() => anyhow::bail!(Refusal::Copying),
            Step::RequirePause if view.now >= self.renewed_at + PAUSE / 2 => StartOver,
            Step::RequireCopy | Step::RequirePause => Next,
            Step::RequireWhole => {
                self.complete_until_ms =
                    view.streams.iter().map(|stream| stream.complete_until_ms).min().flatten();
                anyhow::ensure!(self.complete_until_ms.is_some(), Refusal::Incomplete);
                Next
            }
            Step::RequireQuiet => {
                let (counted, calls) = self.writes_before;
                let are_expiries =
                    writes.take_deletions() == 0 || calls.is_some() && self.write_calls() == calls;
                if are_expiries && writes.counted == counted { Next } else { StartOver }
            }
            Step::RequireEqual => self.difference.take().map_or(Ok(Next), Err)?,
            Step::StopInTime => self.stop_in_time(elapsed, view, writes),
            Step::Suspend => {
                writes.is_suspended = true;
                if writes.batches == 0 { Next } else { Stay(Action::WaitForBatches) }
            }
            Step::Stop => {
                writes.is_stopped = true;
                Next
            }
        })
    }

    fn catch_up(&self, limit: Limit, elapsed: Duration, view: &View<'_>) -> Result<Transition, Refusal> {
        if view.needs_copy() {
            return Err(Refusal::Copying);
        }
        let mut primaries = view.streams.iter().zip(&self.offsets);
        if primaries.clone().any(|(stream, (_, info))| !stream.is_connected || !stream.ids.is_followed(info))
        {
            return Err(Refusal::Unavailable);
        }
        let is_reached = primaries.all(|(stream, (offset, _))| stream.applied >= *offset);
        Ok(match limit {
            Limit::Close if is_reached && elapsed > self.allowance / 2 => Transition::StartOver,
            _ if is_reached => Transition::Next,
            Limit::SincePause if self.paused_at.is_some_and(|at| view.now >= at + self.allowance) => {
                Transition::StartOver
            }
            Limit::SinceNow if elapsed >= self.allowance => Transition::StartOver,
            _ => Transition::Stay(Action::Wait),
        })
    }

    fn catch_up_with_feed(&self, elapsed: Duration, view: &View<'_>) -> Result<Transition, Refusal> {
        let stream = &view.streams[0];
        let (offset, info) = &self.offsets[0];
        let is_fenced = self.paused_at.is_some();
        // A stream of another id may begin at any moment, and its offsets mean nothing here.
        if stream.needs_copy || !stream.ids.is_followed(info) {
            Err(Refusal::Copying)
        } else if stream.applied >= *offset {
            Ok(if is_fenced || elapsed <= self.allowance { Transition::Next } else { Transition::StartOver })
        } else if !stream.is_connected || is_fenced && elapsed > FENCE_TIMEOUT {
            Err(Refusal::Unavailable)
        } else {
            Ok(Transition::Stay(Action::Wait))
        }
    }

    fn stop_in_time(&self, elapsed: Duration, view: &View<'_>, writes: &mut Writes) -> Transition {
        // A batch that has begun is not counted, and would not be applied after the promotion.
        let is_idle = writes.batches == 0 && !view.is_answering;
        writes.is_suspended = !is_idle && elapsed < self.allowance;
        if writes.is_suspended {
            return Transition::Stay(Action::WaitForBatches);
        } else if !is_idle || view.needs_copy() {
            return Transition::StartOver;
        }
        writes.is_counting = true;
        writes.is_stopped = true;
        Transition::Next
    }

    fn write_calls(&self) -> Option<u64> {
        self.offsets.iter().map(|(_, info)| info.write_calls()).sum()
    }

    fn begin(&mut self, plan: Plan) {
        *self = Self { failing_since: self.failing_since, ..Self::new(plan) };
    }

    fn start_over(&mut self) {
        self.go_to(0);
        self.attempts += 1;
        self.allowance = match self.plan {
            Plan::Pause => ALLOWANCE * (1 << (self.attempts / ATTEMPTS_PER_DOUBLING).min(4)),
            Plan::Fence => self.allowance + self.allowance / 10,
            _ => self.allowance,
        };
    }

    fn go_to(&mut self, step: usize) {
        self.step = step;
        self.step_since = None;
    }
}

impl View<'_> {
    fn needs_copy(&self) -> bool {
        self.streams.iter().any(|stream| stream.needs_copy)
    }
}
