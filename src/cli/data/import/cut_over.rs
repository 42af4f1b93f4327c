//! The cut-over: pauses the source's writes, applies the last of them, and promotes the databases.
//!
//! The pause begins only when the import is close behind. If catching up takes too long all the same, as during a failover of
//! the cluster, the source's writes go on and the import tries again.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use serde_json::json;

use super::cluster::TakenAway;
use super::inspect::Info;
use super::live::{Live, uptime};
use crate::cli::access::client::Client;
use crate::cli::terminal::output::grouped;
use crate::cli::terminal::progress::Total;

/// How long the source stays paused unless that is renewed. So a tool that dies does not block it for good.
pub(in crate::cli) const PAUSE_S: u64 = 30;
const RENEWAL: Duration = Duration::from_secs(1);
/// How long catching up may take during the pause. The promotion comes on top.
const ALLOWANCE: Duration = Duration::from_millis(500);
/// Attempts after which the allowance doubles, up to four times, because a busy source may never let the import get closer.
const ATTEMPTS_PER_DOUBLING: u32 = 20;
/// Time without a write after which a source that cannot be paused counts as stopped.
const QUIET: Duration = Duration::from_secs(1);

/// A connection to each primary.
struct Primaries<'a> {
    live: &'a Live<'a>,
    connections: Vec<Client>,
}

/// Cuts over, and keeps the source paused for the time of `--hold`.
///
/// # Errors
/// The source or the cluster fails, or the source is written after the cut-over.
pub(super) fn run<'a>(live: &'a Live<'a>) -> anyhow::Result<()> {
    let connections = live.source.primaries.iter().map(|primary| live.source.ask(&primary.address, Ok));
    let mut primaries = Primaries { live, connections: connections.collect::<anyhow::Result<_>>()? };
    // An error before the promotion leaves the source in charge, so its clients must go on.
    let paused_at = primaries.catch_up().inspect_err(|_| primaries.unpause())?;
    let restore =
        || live.with_connection(|connection| live.libraries.lock().restore_missing(live, connection));
    primaries.while_paused(paused_at.is_some(), restore).inspect_err(|_| primaries.unpause())?;
    let databases = live.cluster.databases();
    live.is_promoted.store(true, SeqCst);
    primaries.while_paused(paused_at.is_some(), || live.cluster.promote()).inspect_err(|error| {
        if error.is::<TakenAway>() {
            primaries.unpause();
        }
    })?;
    live.check_no_late_writes()?;
    let pause_ms = paused_at.map(|at| (uptime() - at).as_millis() as u64);
    let pause = pause_ms.map_or_else(String::new, |ms| format!("; the cut-over paused writes for {ms} ms"));
    let except = match live.skipped.load(SeqCst) {
        0 => String::new(),
        skipped => format!(" except {} that were skipped", grouped(skipped)),
    };
    live.progress.say(
        "switch",
        &format!(
            "switch now: the cluster has every write of the source{except}, and takes those of clients{pause}"
        ),
        json!({ "pause_ms": pause_ms }),
    );
    primaries.while_paused(paused_at.is_some(), || live.cluster.complete(databases, live.args.hold))?;
    primaries.hold(paused_at.is_some())
}

impl Live<'_> {
    fn check_no_late_writes(&self) -> anyhow::Result<()> {
        let late = self.late.load(SeqCst);
        anyhow::ensure!(
            late == 0,
            "the cluster lacks the writes that the source has executed after the cut-over: {} in all",
            grouped(late)
        );
        Ok(())
    }
}

impl Primaries<'_> {
    /// Returns once the cluster has all writes of a source that writes no more. Holds the start of the pause, or `None` if
    /// the source has refused it and has stopped by itself.
    fn catch_up(&mut self) -> anyhow::Result<Option<Duration>> {
        for attempt in 0.. {
            let allowance = ALLOWANCE * (1 << (attempt / ATTEMPTS_PER_DOUBLING).min(4));
            let started = uptime();
            self.reach_offsets(Duration::MAX)?;
            if uptime() - started > allowance / 2 {
                continue;
            }
            let paused_at = uptime();
            if let Some(refusal) = self.pause()? {
                self.unpause();
                let text =
                    format!("the source refuses CLIENT PAUSE ({refusal}): stop its writers to cut over");
                self.live.progress.warn(&text);
                break;
            }
            if self.reach_offsets(paused_at + allowance)? {
                self.live.source.check_unchanged()?;
                return Ok(Some(paused_at));
            }
            self.unpause();
        }
        loop {
            let (commands, until) = (self.live.commands.load(SeqCst), uptime() + QUIET);
            self.live.wait_until(|| uptime() >= until)?;
            self.reach_offsets(Duration::MAX)?;
            if self.live.commands.load(SeqCst) == commands {
                return self.live.source.check_unchanged().map(|()| None);
            }
        }
    }

    /// Waits until all that the primaries have executed by now is applied, but not beyond the uptime `until`. Returns
    /// whether it is.
    fn reach_offsets(&mut self, until: Duration) -> anyhow::Result<bool> {
        let live = self.live;
        let mut offsets = Vec::new();
        for (connection, feed) in self.connections.iter_mut().zip(&live.feeds) {
            // A primary may have closed the connection while it was idle.
            let info = Info::of(connection, "replication").or_else(|_| {
                *connection = live.source.connect(&feed.primary.address)?;
                Info::of(connection, "replication")
            });
            let offset = info.and_then(|info| {
                // After a restart the offset is small again, and would count as reached.
                let is_same =
                    info.get("master_replid").is_none_or(|id| feed.id.lock().as_deref() == Some(id));
                anyhow::ensure!(is_same, "it has restarted or failed over");
                info.primary_offset()
            });
            offsets.push(offset.with_context(|| format!("the source {}", feed.primary.address))?);
        }
        let is_reached =
            || live.feeds.iter().zip(&offsets).all(|(feed, offset)| feed.applied.load(SeqCst) >= *offset);
        live.wait_until(|| is_reached() || uptime() >= until)?;
        Ok(is_reached())
    }

    /// Pauses the writes of all primaries, or renews that. Returns the error of one that refuses.
    fn pause(&mut self) -> anyhow::Result<Option<String>> {
        for connection in &mut self.connections {
            if let Err(error) = pause_writes(connection)? {
                return Ok(Some(escape(&error)));
            }
        }
        Ok(None)
    }

    /// Lets the primaries write again. One that does not get the command does so when its pause ends.
    fn unpause(&mut self) {
        self.connections.iter_mut().for_each(|connection| drop(connection.try_call(&["CLIENT", "UNPAUSE"])));
    }

    /// Renews the pause of each primary that is still there.
    fn renew(&mut self) {
        self.connections.retain_mut(|connection| pause_writes(connection).is_ok());
    }

    /// Calls `work`, and renews the pause for as long as that takes.
    fn while_paused(
        &mut self,
        is_paused: bool,
        work: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<()> {
        let (done, outcome) = std::sync::mpsc::channel();
        std::thread::scope(|threads| {
            std::thread::Builder::new().spawn_scoped(threads, move || done.send(work()))?;
            loop {
                match outcome.recv_timeout(RENEWAL) {
                    Err(std::sync::mpsc::RecvTimeoutError::Timeout) if is_paused => self.renew(),
                    Err(std::sync::mpsc::RecvTimeoutError::Timeout) => {}
                    received => return received?,
                }
            }
        })
    }

    /// Keeps the source paused while its clients switch, until the time of `--hold` is over or all primaries have gone.
    fn hold(&mut self, is_paused: bool) -> anyhow::Result<()> {
        let live = self.live;
        let (seconds, started) = (live.args.hold, uptime());
        let (until, has_gone) = (started + Duration::from_secs(seconds.into()), || {
            live.gone.load(SeqCst) == live.feeds.len() as u64
        });
        live.progress.phase("holding", Total::Unknown);
        while uptime() < until && !has_gone() {
            let left_s = until.saturating_sub(uptime()).as_secs();
            let text = format!("watching the source for {left_s} s more, or until it is shut down");
            live.progress.detail(text, json!({ "hold_seconds_left": left_s }));
            let renew_at = until.min(uptime() + RENEWAL);
            live.wait_until(|| uptime() >= renew_at || has_gone())?;
            if is_paused {
                self.renew();
            }
        }
        live.check_no_late_writes()?;
        let [commands, skipped] = [&live.commands, &live.skipped].map(|count| count.load(SeqCst));
        let mut text = format!("followed {} commands", grouped(commands));
        text.extend((skipped != 0).then(|| format!(", of which {} were skipped", grouped(skipped))));
        text.extend(
            is_paused.then_some("; if the source still runs, it takes writes again in 30 s, so shut it down"),
        );
        live.progress.finish(&text, json!({ "commands": commands, "skipped": skipped }));
        Ok(())
    }
}

/// Pauses the writes of one primary. Returns the text of a refusal.
fn pause_writes(connection: &mut Client) -> anyhow::Result<Result<(), String>> {
    Ok(connection.try_call(&["CLIENT", "PAUSE", &(PAUSE_S * 1000).to_string(), "WRITE"])?.map(drop))
}
