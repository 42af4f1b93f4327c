//! The shell of the [`SourcePause`]s: a thread for each replica set, with the connections to its servers.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::output::{counted, grouped};
use ringfort_toolkit::terminal::progress::Total;
use serde_json::json;

use super::cluster::TakenAway;
use super::cut_over::for_all;
use super::feed::Feed;
use super::live::{Live, uptime};
use super::members::{Member, Members};
use super::server::Server;
use super::way_back::OwnFeeds;
use crate::import::core::Info;
use crate::import::core::cut_over::{PAUSE, POLL, PauseAction, Renewal, SourcePause};

struct Shell<'a> {
    live: &'a Live<'a>,
    feed: &'a Feed<'a>,
    core: SourcePause,
    /// In the order of the core's servers.
    servers: Vec<Held<'a>>,
    is_paused: bool,
    /// Empty unless a server has lost the source's history.
    own_feeds: OwnFeeds,
}

struct Held<'a> {
    server: Server<'a>,
    is_failing: bool,
}

/// Keeps the source paused during `promote`, and then until the time of `--hold` is over or all its servers have gone.
///
/// # Errors
/// `promote` fails, or the source has or may have taken a write.
pub(super) fn run<'a>(
    live: &'a Live<'a>,
    sets: Vec<Members<'a>>,
    is_paused: bool,
    promote: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut holds: Vec<_> = sets.into_iter().map(|set| Shell::new(live, set, is_paused)).collect();
    // The uptime at which the hold ends, once the promotion is over.
    let end = OnceLock::new();
    let (promoted, held) = std::thread::scope(|threads| {
        let holding = threads.spawn(|| for_all(&mut holds, |hold| hold.run(&end)));
        let promoted = promote();
        let seconds = if promoted.is_ok() { live.args.hold } else { 0 };
        live.progress.phase("holding", Total::Unknown);
        end.get_or_init(|| uptime() + Duration::from_secs(seconds.into()));
        (promoted, holding.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    if is_paused && promoted.as_ref().is_err_and(anyhow::Error::is::<TakenAway>) {
        for held in holds.iter_mut().flat_map(|hold| &mut hold.servers) {
            drop(held.server.call(&["CLIENT", "UNPAUSE"]));
        }
    }
    promoted?;
    live.promotion.check_no_late_writes()?;
    held.into_iter().collect::<anyhow::Result<()>>()?;
    // The failure of another thread has not ended the hold, but still fails the import.
    live.threads.check()?;
    let [commands, skipped] = [&live.counts.commands, &live.counts.skipped].map(|count| count.load(SeqCst));
    let mut text = format!("followed {}", counted(commands, "command", "commands"));
    text.extend((skipped != 0).then(|| format!(", of which {} were skipped", grouped(skipped))));
    let has_released = holds.iter().any(|hold| hold.core.infos().any(|info| info.is_none()));
    let follows = has_released && holds.iter().all(|hold| hold.core.are_gone(uptime()));
    text.extend(follows.then_some("; the source follows this cluster now"));
    let is_paused = is_paused && !follows;
    text.extend(is_paused.then_some("; if the source still runs, it takes writes again in 30 s"));
    text.extend((is_paused && live.args.load.only.is_none()).then_some(", so shut it down"));
    live.finish(&text);
    Ok(())
}

impl<'a> Shell<'a> {
    fn new(live: &'a Live<'a>, set: Members<'a>, is_paused: bool) -> Self {
        let members = [set.primary].into_iter().chain(set.replicas);
        let (infos, servers) = members
            .map(|Member { server, info }| {
                ((server.address.clone(), info), Held { server, is_failing: false })
            })
            .unzip();
        let core =
            SourcePause::new(uptime(), live.index_of(set.feed), infos, is_paused, set.failover.is_some());
        Self { live, feed: set.feed, core, servers, is_paused, own_feeds: OwnFeeds::default() }
    }

    fn run(&mut self, end: &OnceLock<Duration>) -> anyhow::Result<()> {
        let Self { live, feed, .. } = *self;
        while let Some(action) = live
            .promotion
            .with_writes(|writes| self.core.step(uptime(), end.get().copied(), &feed.view(), writes))?
        {
            match action {
                PauseAction::Wait => {
                    if let Some(end) = end.get() {
                        let left_s = end.saturating_sub(uptime()).as_secs();
                        let text =
                            format!("watching the source for {left_s} s more, or until it is shut down");
                        live.progress.detail(text, json!({ "hold_seconds_left": left_s }));
                    }
                    pause(POLL / 10);
                }
                PauseAction::Round => {
                    self.add_new_servers();
                    self.renew();
                    self.release_followers();
                }
                PauseAction::Probe(addresses) => {
                    let may_run = |address: &String| {
                        !Server::new(&feed.primary.access, address.clone()).refuses_connections()
                    };
                    self.core.handle_probe(addresses.into_iter().find(may_run));
                }
            }
        }
        Ok(())
    }

    fn add_new_servers(&mut self) {
        let feed = self.feed;
        let addresses = self
            .core
            .take_new_addresses(&feed.view(), feed.servers.others(), |info| self.own_feeds.may_serve(info));
        let answers =
            in_parallel(&addresses, |address| Member::connect(&feed.primary.access, address.clone()).ok());
        for (address, answer) in addresses.into_iter().zip(answers) {
            let (server, info) = answer.map(|member| (member.server, member.info)).unzip();
            if self.core.handle_new_server(uptime(), address, info, &feed.view()) {
                self.servers.extend(server.map(|server| Held { server, is_failing: false }));
            }
        }
    }

    fn renew(&mut self) {
        let Self { live, feed, is_paused, .. } = *self;
        let servers = self.servers.iter_mut().zip(self.core.infos());
        let mut servers: Vec<_> = servers.filter_map(|(held, info)| Some((held, info?))).collect();
        let renewals = for_all(&mut servers, |(held, before)| held.renew(live, feed, before, is_paused));
        live.promotion.with_writes(|writes| self.core.handle_renewals(renewals, &feed.view(), writes));
    }

    /// Ends the hold of the servers whose data has been replaced by that of this cluster.
    fn release_followers(&mut self) {
        let progress = self.live.progress;
        let unrelated = self.core.unrelated(uptime(), &self.feed.view());
        self.own_feeds = if unrelated.is_empty() { OwnFeeds::default() } else { OwnFeeds::ask(self.live) };
        for (index, info) in unrelated.into_iter().filter(|(_, info)| self.own_feeds.have_filled(info)) {
            let server = &mut self.servers[index].server;
            // Without an answer, the next round tries again. After a refusal the pause runs out, since it is not renewed.
            if self.is_paused && server.call(&["CLIENT", "UNPAUSE"]).is_err() {
                continue;
            }
            self.core.release(index);
            let text = format!("the source {} follows this cluster, so its hold has ended", server.address);
            progress.say("released", &text, json!({ "address": server.address }));
            if info.get("slave_read_only") == Some("0") {
                progress.warn(
                    "that replica takes writes, which do not reach the cluster: set replica-read-only yes",
                );
            }
        }
    }
}

impl Held<'_> {
    fn renew(&mut self, live: &Live<'_>, feed: &Feed<'_>, before: &Info, is_paused: bool) -> Renewal {
        let server = &mut self.server;
        let asked_at = uptime();
        let paused = if is_paused { server.try_pause(PAUSE) } else { Ok(None) };
        let (failure, info) = match paused.and_then(|refusal| Ok((refusal, server.info("all")?))) {
            Ok((refusal, info)) => (refusal, Some(info)),
            Err(error) => (Some(format!("{error:#}")), None),
        };
        let is_down = info.is_none() && (feed.servers.is_stopping(before) || server.refuses_connections());
        let was_failing = std::mem::replace(&mut self.is_failing, failure.is_some());
        if let Some(failure) = failure.filter(|_| !was_failing && !is_down) {
            live.progress.warn(&format!("{failure}; trying again"));
        }
        Renewal { asked_at, info, is_down }
    }
}
