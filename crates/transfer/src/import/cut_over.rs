//! The shell of a [`CutOver`]: carries out its actions at the source and in the cluster, and then promotes the databases.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use parking_lot::Mutex;
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::output::grouped;
use serde_json::json;

use super::feed::Feed;
use super::live::{Live, MOMENT, uptime};
use super::members::{Members, unavailable};
use super::pool::Pool;
use super::site_switch::{self, FirstSite};
use super::{source_pause, verify};
use crate::checks::{KeyCounts, LAST_LOOK, Omission, Omissions, Sample};
use crate::import::core::cut_over::{Action, Answer, CutOver, PAUSE, Plan, Refusal, View};

struct Shell<'a> {
    live: &'a Live<'a>,
    sets: Vec<Members<'a>>,
    /// Takes the place of `sets` in the cut-over from a feed.
    first_site: Option<FirstSite>,
    /// The sample, or why there is none.
    sample: Result<Sample<'a>, Omission>,
    /// What the latest comparison has left out.
    omissions: Omissions,
}

/// Cuts over, and keeps a Redis paused for the time of `--hold`.
///
/// # Errors
/// After a [`Refusal`] the source takes writes, and the import can go on. Any other error is final: the cluster fails, or
/// the source is written after the cut-over.
pub(super) fn run<'a>(live: &'a Live<'a>, plan: Plan) -> anyhow::Result<()> {
    let mut shell = Shell {
        live,
        sets: Vec::new(),
        first_site: None,
        sample: Err(Omission::Sample),
        omissions: Omissions::default(),
    };
    let core = shell.drive(plan)?;
    let paused_at = core.paused_at();
    let Shell { sets, sample, omissions, .. } = shell;
    // The sample's connections would otherwise stay open during the hold.
    drop(sample);
    if let Some(until_ms) = core.complete_until_ms() {
        return site_switch::promote_without_source(live, until_ms);
    } else if plan == Plan::Feed {
        promote(live, paused_at, u32::MAX, omissions)?;
        live.finish("the first site refuses writes from now on");
        return Ok(());
    }
    sets.iter().flat_map(|set| &set.warnings).for_each(|warning| live.progress.warn(warning));
    if paused_at.is_some() && sets.iter().any(|set| set.has_sentinel) {
        live.progress
            .warn("Sentinel will take the paused servers for down and may fail over; they all stay paused");
    }
    source_pause::run(live, sets, paused_at.is_some(), || promote(live, paused_at, live.args.hold, omissions))
}

/// Lets clients write, and says so. The source stays paused for `hold_s` seconds.
fn promote(
    live: &Live<'_>,
    paused_at: Option<Duration>,
    hold_s: u32,
    omissions: Omissions,
) -> anyhow::Result<()> {
    let databases = live.cluster.databases();
    live.promote()?;
    live.pool.iter().for_each(|pool| pool.report_dropped(Duration::ZERO));
    live.promotion.check_no_late_writes()?;
    let pause_ms = paused_at.map(|at| (uptime() - at).as_millis() as u64);
    let pause = pause_ms.map_or_else(String::new, |ms| format!("; the cut-over paused writes for {ms} ms"));
    let except = match live.counts.skipped.load(SeqCst) {
        0 => String::new(),
        skipped => format!(" except {} that were skipped", grouped(skipped)),
    };
    live.progress.say(
        "switch",
        &omissions.append_to(&format!(
            "switch now: the cluster has every write of the source{except}, and takes those of clients{pause}"
        )),
        json!({ "pause_ms": pause_ms, "not_checked": omissions.texts() }),
    );
    live.cluster.complete(databases, hold_s, 0, omissions)
}

fn restore_libraries(live: &Live<'_>) -> anyhow::Result<()> {
    live.pool.iter().try_for_each(Pool::check_libraries)?;
    live.cluster.with_connection(|connection| live.libraries.lock().restore_missing(live, connection))
}

impl<'a> Shell<'a> {
    /// Takes all steps of `plan`.
    fn drive(&mut self, plan: Plan) -> anyhow::Result<CutOver> {
        let live = self.live;
        let mut core = CutOver::new(plan);
        let mut answer = Ok(Answer::Done);
        loop {
            // While this is locked, the watching thread cannot refuse a cut-over that the step completes.
            let requested = live.promotion.requested.try_lock();
            let action = live.promotion.with_writes(|writes| {
                let streams: Vec<_> = live.feeds.iter().map(Feed::view).collect();
                core.step(
                    answer,
                    &View { now: uptime(), streams: &streams, is_answering: requested.is_none() },
                    writes,
                )
            })?;
            drop(requested);
            let Some(action) = action else { return Ok(core) };
            answer = self.carry_out(action);
        }
    }

    fn carry_out(&mut self, action: Action) -> anyhow::Result<Answer> {
        let live = self.live;
        match action {
            Action::Sleep(time) => live.threads.wait_for(time)?,
            Action::Wait => live.threads.wait_for(MOMENT)?,
            Action::WaitForBatches => pause(MOMENT),
            Action::CheckCluster => verify::check_cluster(live)?,
            Action::CheckNoRecovery(refusal) => {
                live.check_no_recovery().map_err(|error| refusal.because(error))?;
            }
            Action::RestoreLibraries => {
                restore_libraries(live).map_err(|error| Refusal::Functions.because(error))?;
            }
            Action::Connect => {
                self.sets = live.feeds.iter().map(Members::connect).collect::<anyhow::Result<_>>()?;
            }
            Action::TakeSample => {
                verify::check_routing(live)?;
                let counts = self.count_source();
                self.sample = match verify::why_no_sample(live) {
                    Some(omission) => Err(omission),
                    None => Ok(verify::take_sample(live, counts.as_ref(), || {
                        self.drive(Plan::CatchUp).map(drop)
                    })?),
                };
            }
            Action::TryPause => {
                let Some(why) = self.why_no_pause()? else { return Ok(Answer::CanPause(true)) };
                live.progress.warn(&format!("{why}: stop its writers to cut over"));
                return Ok(Answer::CanPause(false));
            }
            Action::ReadOffsets => {
                let offsets = self.each(|set| Ok((set.offset()?, set.primary.info.clone())))?;
                return live.threads.check().map(|()| Answer::Offsets(offsets));
            }
            Action::FindReplicas { will_pause } => _ = self.each(|set| set.find_replicas(will_pause))?,
            Action::CheckReplicas => _ = self.each(Members::check_replicas)?,
            Action::CheckSlots => self.check_slots()?,
            Action::PausePrimaries(time) => {
                _ = self.each(|set| set.primary.server.pause(time).map_err(unavailable))?;
            }
            Action::PauseAll => _ = self.each(|set| set.pause_all(PAUSE))?,
            Action::Unpause => {
                for_all(&mut self.sets, Members::unpause);
                self.first_site.iter_mut().for_each(FirstSite::lift_fence);
            }
            Action::Compare(timeout) => return Ok(Answer::Difference(self.compare(timeout).err())),
            Action::ConnectFeed => self.first_site = Some(FirstSite::connect(live)?),
            Action::ReadFeedOffset => {
                let offset = self.first_site().offset(live)?;
                return live.threads.check().map(|()| Answer::Offsets(vec![offset]));
            }
            Action::Fence => self.first_site().fence()?,
            Action::CompareWithFeed => self.omissions = self.first_site().compare(live)?,
            Action::FinalizeFence => self.first_site().finalize_fence()?,
            Action::CheckSourceLost => {
                anyhow::ensure!(!site_switch::is_first_site_alive(live), Refusal::SourceAlive);
            }
            Action::ApplyReceived => site_switch::apply_received(live)?,
        }
        Ok(Answer::Done)
    }

    fn first_site(&mut self) -> &mut FirstSite {
        self.first_site.as_mut().expect("the plan connects to the feed first")
    }

    fn why_no_pause(&mut self) -> anyhow::Result<Option<String>> {
        if self.live.args.no_pause {
            return Ok(Some("--no-pause leaves the source running".to_owned()));
        }
        let refusals = self.each(|set| set.primary.server.try_pause(Duration::ZERO).map_err(unavailable))?;
        Ok(refusals.into_iter().flatten().next())
    }

    /// Compares the cluster with a source whose clients write no more, right after its offsets were reached.
    fn compare(&mut self, allowance: Duration) -> anyhow::Result<()> {
        self.omissions = verify::compare_counts(self.live, self.count_source(), allowance, || {
            self.each(|set| set.primary.server.info("default").map_err(unavailable))
        })?;
        self.omissions.add(match &mut self.sample {
            Ok(sample) => {
                sample.confirm(LAST_LOOK).map_err(|difference| Refusal::Different.because(difference))?
            }
            Err(omission) => Omissions::from(*omission),
        });
        Ok(())
    }

    /// The source's keys at the offsets that it has last shown.
    fn count_source(&self) -> Option<KeyCounts> {
        verify::count_source(self.live, self.sets.iter().map(|set| &set.primary.info))
    }

    fn check_slots(&mut self) -> anyhow::Result<()> {
        let source = self.live.source;
        if !source.is_cluster() {
            return Ok(());
        }
        let views = self.each(|set| {
            set.primary.server.ask(|connection| source.settled_primaries(connection)).map_err(unavailable)
        })?;
        let views: Vec<_> = views.into_iter().collect::<Option<_>>().ok_or(Refusal::MovingSlots)?;
        anyhow::ensure!(views.iter().all(|view| *view == views[0]), Refusal::FailingOver);
        source.check_same_slots(&views[0])
    }

    fn each<T: Send>(
        &mut self,
        work: impl Fn(&mut Members<'a>) -> anyhow::Result<T> + Sync,
    ) -> anyhow::Result<Vec<T>> {
        for_all(&mut self.sets, work).into_iter().collect()
    }
}

/// Calls `work` for all items at once, so that a silent server delays no other.
pub(super) fn for_all<I: Send, T: Send>(items: &mut [I], work: impl Fn(&mut I) -> T + Sync) -> Vec<T> {
    if let [item] = items {
        return vec![work(item)];
    }
    let items: Vec<Mutex<&mut I>> = items.iter_mut().map(Mutex::new).collect();
    in_parallel(&items, |item| work(&mut item.lock()))
}
