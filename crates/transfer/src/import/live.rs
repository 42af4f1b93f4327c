//! A live import from start to end: copies the source, follows it, and cuts over (`docs/internals/following.md`).
//!
//! Each primary has a thread that [receives](super::receive), one that [applies](super::apply), and one that
//! [looks out for a failover](super::replica_set). One more shows the lag and watches the map for `ringfort promote`. The main
//! thread loads the copies and cuts over.

mod promotion;
mod threads;

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::Scope as ThreadScope;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedSet;
use ringfort_store::DATABASES;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::following::{databases_named, set_of};
use ringfort_toolkit::terminal::output::{bytes, counted};
use ringfort_toolkit::terminal::progress::{Progress, Total};
use ringfort_wire::following::databases_in;
use serde_json::json;

use super::apply::Applier;
use super::claim::Claims;
use super::cluster::{Cluster, Promotion, TakenAway};
use super::cluster_history::ClusterHistory;
use super::feed::{Feed, Stream};
use super::lag::{self, Lag};
use super::libraries::Libraries;
use super::pool::{Pool, REPORT_INTERVAL};
use super::receive::Receiver;
use super::source::Source;
use super::source_history::{self, SourceLoss};
use super::state::State;
use super::{Args, cut_over, receive, reload, replica_set};
use crate::import::core::cut_over::{POLL, Plan as CutOverPlan, Refusal};
use crate::load::{self, Expired, Filter, Input, Loader, Plan, Scope};
use promotion::PromotionState;
use threads::Threads;

/// Time between two looks at what other threads have done.
pub(super) const MOMENT: Duration = Duration::from_millis(2);
/// Most skipped commands that are listed.
const LISTED_MAX: u64 = 20;

/// What the threads of a live import share.
pub(super) struct Live<'a> {
    pub(super) args: &'a Args,
    pub(super) source: &'a Source,
    pub(super) progress: &'a Progress,
    pub(super) state: Option<&'a State>,
    pub(super) cluster: Cluster,
    pub(super) cluster_history: Mutex<ClusterHistory>,
    /// Whether `--accept-loss` still counts. It ends once a stream continues or a copy is taken.
    pub(super) accepts_loss: AtomicBool,
    pub(super) feeds: Vec<Feed<'a>>,
    /// `None` unless the source is a pool.
    pub(super) pool: Option<Pool<'a>>,
    pub(super) loader: Loader<'a>,
    claims: Mutex<Claims>,
    pub(super) libraries: Mutex<Libraries>,
    pub(super) filter: Filter,
    /// For each database of the cluster that is ready for the stream, the source's database. The lock is held while a
    /// database is being prepared.
    pub(super) sources: Mutex<[Option<u64>; DATABASES as usize]>,
    pub(super) counts: Counts,
    pub(super) promotion: PromotionState<'a>,
    pub(super) threads: Threads,
}

/// What an import has applied, and what it has left out on purpose.
#[derive(Default)]
pub(super) struct Counts {
    /// Commands of the stream that were applied.
    pub(super) commands: AtomicU64,
    /// Commands of the stream that were skipped.
    pub(super) skipped: AtomicU64,
    /// An upper bound on the unsupported keys of the copies, and on the keys outside their primaries' slots.
    pub(super) omitted_keys: AtomicU64,
    /// Whether an earlier process may have skipped something.
    pub(super) is_incomplete: AtomicBool,
}

/// Runs a live import until its cut-over has been held for long enough.
///
/// # Errors
/// The source or the cluster refuses or fails. The message says in which state that leaves the cluster.
pub(super) fn run(
    args: &Args,
    source: &Source,
    state: Option<&State>,
    progress: &Progress,
) -> anyhow::Result<()> {
    let live = connect(args, source, state, progress)?;
    let outcome = std::thread::scope(|scope| {
        let outcome = live.import(scope);
        live.threads.end();
        outcome
    });
    outcome.map_err(|error| live.explain(&error))?;
    live.claims.lock().finish();
    Ok(())
}

/// For `--check`: takes the steps of [`run`] up to the first change, and prints what the source holds.
///
/// # Errors
/// The import would be refused.
pub(super) fn check(args: &Args, source: &Source, progress: &Progress) -> anyhow::Result<()> {
    let live = connect(args, source, None, progress)?;
    let sources = live.announce()?;
    let mut files = receive::copy(source, progress)?;
    live.pool.iter().try_for_each(|pool| pool.add_first_copies(&mut files, Expired::Write))?;
    load::check_files(files, &args.load, progress, |files| live.prepare_first(sources, files).map(drop))
}

/// Lists a new import in the cluster map unless it only checks, and connects it to the cluster. It does not contact the source.
///
/// # Errors
/// The cluster refuses, or fails for long.
pub(super) fn connect<'a>(
    args: &'a Args,
    source: &'a Source,
    state: Option<&'a State>,
    progress: &'a Progress,
) -> anyhow::Result<Live<'a>> {
    let claims = match args.check {
        true => Claims::unlisted(&args.target, args.load.merge)?,
        false => Claims::register(&args.target, args.load.merge, state.map(State::saved).as_ref())?,
    };
    let id = claims.id();
    let loader = Loader::connect(&args.target, &args.load, progress, Some(id))?;
    let filter = loader.filter()?;
    if args.load.merge {
        progress.warn("with --merge, a key that the source creates later is changed on top of the cluster's key of that name");
    }
    Ok(Live {
        args,
        source,
        progress,
        state,
        cluster: Cluster::connect(args, id)?,
        cluster_history: Mutex::default(),
        accepts_loss: args.accept_loss.into(),
        feeds: source.primaries.iter().map(Feed::new).collect(),
        pool: Pool::of(source, args, progress),
        loader,
        claims: Mutex::new(claims),
        libraries: Mutex::default(),
        filter,
        sources: Mutex::default(),
        counts: Counts::default(),
        promotion: PromotionState::new(progress),
        threads: Threads::default(),
    })
}

impl<'a> Live<'a> {
    fn import<'s>(&'s self, scope: &'s ThreadScope<'s, '_>) -> anyhow::Result<()> {
        // The import is listed already, and others would take it for dead if it did not answer during the copy.
        self.spawn(scope, || self.watch())?;
        self.spawn(scope, || lag::report(self))?;
        let mut announced = if self.take_over()? { None } else { Some(self.announce()?) };
        self.spawn(scope, || self.watch_cluster())?;
        if self.source.is_feed() {
            self.spawn(scope, || source_history::follow_state_ids(self))?;
        }
        self.progress.phase("receiving", Total::Unknown);
        if let Some(offset) = self.feeds[0].applied() {
            self.counts.is_incomplete.store(self.args.load.skip_unsupported, SeqCst);
            self.start_applying(scope, &self.feeds[0], self.feeds[0].stream())?;
            self.say_following(&format!("continuing at offset {offset}"), 0);
        }
        for feed in &self.feeds {
            self.spawn(scope, move || Receiver::new(self.source, feed, self.progress, Some(self)).run())?;
            self.spawn(scope, move || {
                replica_set::monitor(self, feed);
                Ok(())
            })?;
        }
        loop {
            // The first copies are loaded together.
            let wanted = if announced.is_some() { self.feeds.len() } else { 1 };
            let can_load = || self.feeds.iter().filter(|feed| feed.can_load()).count() >= wanted;
            let mut promotion = None;
            self.threads.wait_until(|| {
                if self.needs_copy() && self.progress.is_in("following") {
                    self.progress.phase("receiving", Total::Unknown);
                }
                // The watching thread keeps the lock while the cluster is away.
                promotion = self.promotion.requested.try_lock().and_then(|requested| *requested);
                promotion.take_if(|promotion| *promotion == Promotion::Planned && self.needs_copy());
                can_load() || promotion.is_some()
            })?;
            let plan = match promotion {
                _ if can_load() => {
                    self.load(scope, announced.take())?;
                    continue;
                }
                None => continue,
                Some(Promotion::SourceLost) => CutOverPlan::SourceLost,
                Some(_) if self.source.is_feed() && !self.args.no_pause => CutOverPlan::Feed,
                Some(_) => CutOverPlan::Redis,
            };
            let Err(error) = cut_over::run(self, plan) else { return Ok(()) };
            let Some(&refusal) = error.downcast_ref() else { return Err(error) };
            self.refuse(&mut self.promotion.requested.lock(), refusal, &error)?;
        }
    }

    /// Answers the request for the cut-over with no.
    fn refuse(
        &self,
        requested: &mut Option<Promotion>,
        refusal: Refusal,
        why: &dyn Display,
    ) -> anyhow::Result<()> {
        if requested.take().is_none() {
            return Ok(());
        }
        self.progress.warn(&format!("no cut-over: {why:#}"));
        self.cluster.refuse(refusal)
    }

    /// Refuses what is known now, before the source forks for nothing, and announces what `--replace` deletes. Returns the
    /// source's databases that this was done for.
    fn announce(&self) -> anyhow::Result<OrderedSet<u64>> {
        let mut sources = self.source.databases()?;
        // A second site takes no write at all, and keeps no key that the first site lacks.
        if self.is_second_site() {
            sources.extend(0..u64::from(DATABASES));
        }
        if self.filter.databases(&sources).is_empty() {
            if let Some(only) = self.args.load.only {
                anyhow::bail!("database {only} needs --database {only}:TO");
            }
            // Even an empty source needs a database to promote, which is the one that its clients probably use.
            sources.insert(self.args.load.databases.iter().map(|mapping| mapping.from).min().unwrap_or(0));
        }
        let databases = self.filter.databases(&sources);
        self.claims.lock().check(set_of(&databases), self.progress)?;
        self.loader.announce(&databases, Scope::Written)?;
        Ok(sources)
    }

    pub(super) fn is_second_site(&self) -> bool {
        let is_whole = self.args.load.only.is_none() && self.args.load.databases.is_empty();
        self.source.is_feed() && self.state.is_some() && is_whole
    }

    /// Loads the copies that are complete, and starts to apply their streams. `announced` has the source's databases if these
    /// are the first copies.
    fn load<'s>(
        &'s self,
        scope: &'s ThreadScope<'s, '_>,
        announced: Option<OrderedSet<u64>>,
    ) -> anyhow::Result<()> {
        let ready = self.feeds.iter().filter(|feed| feed.can_load());
        let ready = ready.inspect(|feed| feed.is_applying.store(true, SeqCst));
        let copies: Vec<_> = ready.filter_map(|feed| Some((feed, feed.copy.lock().take()?))).collect();
        let files =
            copies.iter().map(|(feed, copy)| copy.file.try_clone().map(|file| feed.primary.input(file)));
        let mut files: Vec<Input> = files.collect::<Result<_, _>>()?;
        self.claims.lock().check_epoch(&self.cluster.map()?)?;
        // The other streams of a pool could otherwise drop a key that is about to be loaded.
        let _stopped = self.pool.as_ref().map(Pool::stop_batches);
        let plan = match announced {
            Some(sources) => {
                self.pool.iter().try_for_each(|pool| pool.add_first_copies(&mut files, Expired::Write))?;
                let plan = self.prepare_first(sources, &mut files)?;
                self.begin_load(&copies, &plan)?;
                plan
            }
            None => reload::prepare(self, &copies, &mut files)?,
        };
        self.counts.omitted_keys.fetch_add(plan.survey.omitted_keys(), SeqCst);
        self.loader.set_up_memory(&plan)?;
        self.progress.phase("loading", Total::Keys(plan.survey.keys()));
        let keys = files.into_iter().map(|file| self.loader.load(file)).sum::<anyhow::Result<u64>>()?;
        self.check_cluster()?;
        // This comes before the load is recorded, because only a load ends that state.
        self.cluster.set_loading(copies.iter().map(|(feed, _)| self.index_of(feed)), 0)?;
        self.loader.finish_setup(&plan)?;
        for ((feed, copy), keys) in copies.into_iter().zip(&plan.survey.keys_by_file) {
            feed.keys.store(*keys, SeqCst);
            self.end_load(feed, &copy.stream)?;
            self.start_applying(scope, feed, copy.stream)?;
        }
        self.say_following(
            &format!("copied {}{}", plan.survey.contents(keys), plan.overwritten_clause()),
            keys,
        );
        Ok(())
    }

    fn start_applying<'s>(
        &'s self,
        scope: &'s ThreadScope<'s, '_>,
        feed: &'s Feed<'a>,
        stream: Arc<Stream>,
    ) -> anyhow::Result<()> {
        feed.is_applying.store(true, SeqCst);
        stream.is_loaded.store(true, SeqCst);
        self.spawn(scope, move || {
            let failed = || format!("cannot follow the source {}", feed.servers.primary());
            Applier::new(self, feed).run(&stream).with_context(failed)?;
            feed.is_applying.store(false, SeqCst);
            Ok(())
        })
    }

    /// Says that the import follows, after `what` it has done and the `keys` that it has copied.
    fn say_following(&self, what: &str, keys: u64) {
        self.promotion.has_followed.store(true, SeqCst);
        self.progress.phase("following", Total::Unknown);
        let named = databases_named(self.cluster.databases());
        let text = format!("{what}; following the source in {named}: `ringfort promote` cuts over");
        let databases: Vec<u8> = databases_in(self.cluster.databases()).collect();
        self.progress.say("following", &text, json!({ "keys": keys, "databases": databases }));
    }

    /// Checks the first copies, and makes their databases and the source's databases `sources` follow.
    pub(super) fn prepare_first(
        &self,
        mut sources: OrderedSet<u64>,
        files: &mut [Input],
    ) -> anyhow::Result<Plan> {
        let plan = self.loader.check(files, Scope::Written)?;
        sources.extend(plan.survey.source_databases());
        self.prepare(&sources, &mut self.sources.lock(), || {
            let scope = if self.is_second_site() { Scope::Cluster } else { Scope::Written };
            let before = self.loader.install_functions(&plan, &self.filter.databases(&sources), scope)?;
            self.libraries.lock().start(self, plan.codes(), &before)
        })?;
        Ok(plan)
    }

    /// Makes the cluster's databases for some of the source's follow, and refuses or deletes their keys. `before_deleting`
    /// may still refuse, and `--check` ends after that.
    fn prepare(
        &self,
        new: &OrderedSet<u64>,
        sources: &mut [Option<u64>; DATABASES as usize],
        before_deleting: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut prepared = *sources;
        for &source in new {
            let Some(database) = self.filter.database(source) else { continue };
            let known = *prepared[usize::from(database)].get_or_insert(source);
            anyhow::ensure!(
                known == source,
                "databases {known} and {source} would both go into database {database}: move one elsewhere with --database"
            );
        }
        let databases = self.filter.databases(new);
        let mut claims = self.claims.lock();
        // A refusal must not leave a database of other clients read-only.
        claims.check(set_of(&databases), self.progress)?;
        self.loader.check_announced(&databases)?;
        before_deleting()?;
        if self.args.check {
            return Ok(());
        }
        claims.claim(set_of(&databases), self.progress)?;
        self.save(|saved| saved.has_claimed = true)?;
        self.cluster.follow(set_of(&databases))?;
        // Count again, since clients could write until now.
        let existing = self.loader.check_announced(&databases)?;
        if sources.iter().all(Option::is_none) {
            self.cluster.set_loading([0], set_of(&databases))?;
        }
        self.loader.delete_keys(&existing)?;
        *sources = prepared;
        self.save(|saved| saved.sources = prepared)
    }

    /// The cluster's database for one of the source, which follows from now on. `None` if its commands are skipped.
    ///
    /// # Errors
    /// The cluster has no such database, or has keys or another import in it.
    pub(super) fn database(&self, source: u64) -> anyhow::Result<Option<u8>> {
        let Some(database) = self.filter.database(source) else {
            return self.skip(&format!("its database {source} needs --database {source}:TO")).map(|()| None);
        };
        let mut sources = self.sources.lock();
        if sources[usize::from(database)] != Some(source) {
            self.prepare(&[source].into(), &mut sources, || Ok(()))
                .with_context(|| format!("the source has begun to write database {source}"))?;
            // An import that has died may have left the database loading.
            self.cluster.set_loading([], 0)?;
            self.progress.phase("following", Total::Unknown);
        }
        Ok(Some(database))
    }

    /// Passes over a command of the stream that cannot be applied, for the reason `what`.
    ///
    /// # Errors
    /// `--skip-unsupported` is not given.
    pub(super) fn skip(&self, what: &str) -> anyhow::Result<()> {
        anyhow::ensure!(self.args.load.skip_unsupported, "{what}; --skip-unsupported would leave that out");
        if self.counts.skipped.fetch_add(1, SeqCst) < LISTED_MAX {
            self.progress.warn(&format!("skipped: {what}"));
        }
        Ok(())
    }

    pub(super) fn index_of(&self, feed: &Feed<'_>) -> usize {
        self.feeds.iter().take_while(|other| other.primary != feed.primary).count()
    }

    /// Prints the last line of an import that has succeeded.
    pub(super) fn finish(&self, text: &str) {
        let Counts { commands, skipped, .. } = &self.counts;
        let counts = json!({ "commands": commands.load(SeqCst), "skipped": skipped.load(SeqCst) });
        self.progress.finish(text, counts);
    }

    /// Whether the cluster waits for a copy of some primary.
    pub(super) fn needs_copy(&self) -> bool {
        self.feeds.iter().any(|feed| feed.applied().is_none())
    }

    /// Shows the lag, and answers probes and `ringfort promote`, until the import ends.
    fn watch(&self) -> anyhow::Result<()> {
        while !self.threads.is_over() {
            match self.cluster.check_listed().and_then(|()| self.answer()) {
                Ok(()) => {}
                Err(_) if self.promotion.is_done() => {}
                Err(error) => return Err(error),
            }
            self.pool.iter().for_each(|pool| pool.report_dropped(REPORT_INTERVAL));
            let lag = Lag::of(&self.feeds);
            let (commands, lag_s) = (self.counts.commands.load(SeqCst), lag.time_us as f64 / 1e6);
            if self.progress.is_in("following") {
                let text = format!(
                    "{} applied, {lag_s:.1} s behind ({})",
                    counted(commands, "command", "commands"),
                    if lag.is_connected { bytes(lag.bytes) } else { "not connected".to_owned() }
                );
                let fields = json!({ "commands": commands, "lag_seconds": lag_s, "lag_bytes": lag.bytes });
                self.progress.detail(text, fields);
            }
            pause(POLL);
        }
        Ok(())
    }

    /// Takes a request for the cut-over. While a new copy is needed, it refuses for the main thread, which may be loading.
    fn answer(&self) -> anyhow::Result<()> {
        let mut requested = self.promotion.requested.lock();
        let earlier = *requested;
        *requested = self.cluster.answer()?.or(earlier);
        if *requested == Some(Promotion::Planned)
            && self.promotion.has_followed.load(SeqCst)
            && self.needs_copy()
            && !self.promotion.is_done()
        {
            self.refuse(&mut requested, Refusal::Copying, &Refusal::Copying)?;
        }
        Ok(())
    }

    /// Starts a thread whose error ends the import.
    fn spawn<'s>(
        &'s self,
        scope: &'s ThreadScope<'s, '_>,
        work: impl FnOnce() -> anyhow::Result<()> + Send + 's,
    ) -> anyhow::Result<()> {
        // With a box, the large code that starts a thread is compiled once.
        let run: Box<dyn FnOnce() + Send + 's> = Box::new(move || {
            if let Err(error) = work() {
                self.threads.fail(error);
                // The main thread may be loading, and must not go on writing for an import that has failed.
                self.loader.abandon();
            }
        });
        let spawned = std::thread::Builder::new().name("import".to_owned()).spawn_scoped(scope, run);
        spawned.map(drop).context("cannot start a thread")
    }

    /// Adds the state of the cluster, and its cure, to the error that has ended the import.
    fn explain(&self, error: &anyhow::Error) -> anyhow::Error {
        // If another thread has failed, the main thread knows only that it was stopped.
        let cause = self.threads.take_error();
        let error = cause.as_ref().unwrap_or(error);
        match self.cluster.databases() {
            _ if error.is::<TakenAway>() => anyhow::anyhow!("{error:#}"),
            0 if self.promotion.is_done() => anyhow::anyhow!("{error:#}"),
            0 => anyhow::anyhow!("{error:#}; no key was changed"),
            databases if self.state.is_some() && error.is::<SourceLoss>() => anyhow::anyhow!(
                "{error:#}\nthe keys in {} stay, and may be the only good copy: `ringfort promote --force` lets clients write them, \
                 and `ringfort import` with --accept-loss replaces them by the source's",
                databases_named(databases)
            ),
            databases if self.state.is_some() => anyhow::anyhow!(
                "{error:#}\nclients cannot write to {}: the same command continues, and one with a new folder and --replace \
                 starts over",
                databases_named(databases)
            ),
            databases => anyhow::anyhow!(
                "{error:#}\nclients cannot write to {}: import again with --replace, which deletes all keys there first, \
                 or keep the incomplete data by `ringfort promote --force`",
                databases_named(databases)
            ),
        }
    }
}

/// The time since the machine booted.
pub(crate) fn uptime() -> Duration {
    Duration::from_micros(SystemClock.now().boot_us)
}
