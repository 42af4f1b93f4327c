//! Applies the spooled stream of one primary to the cluster: reads it, gives its actions the cluster's databases, and has
//! them [executed](executor).
//!
//! # Invariants
//! - A command is sent again only if it certainly was not executed.
//! - The stream's applied offset passes a command only when the cluster has acknowledged it.

mod executor;
mod transactions;

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_resp::reply::Value;
use ringfort_resp::{Command, ErrorClass, Rejection};
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::following::databases_named;
use ringfort_wire::following::databases_in;

use super::cluster::{RETRY_PAUSE, may_pass};
use super::deletions::count_writes;
use super::feed::{Feed, NeedsCopy, Stream};
use super::live::{Live, MOMENT, uptime};
use super::pool::{Batch, Visibility};
use super::server::Server;
use super::spool::is_damage;
use crate::import::core::cut_over::Writes;
use crate::import::core::{
    Action, Cause, Change, Entry, Refusal, SourceModules, Steps, StreamCommand, StreamError, StreamReader,
    Write, batch_of, sets_by_batch,
};
use crate::load::Filter;
use executor::{Executor, may_need_copy};
pub(super) use transactions::{Transactions, read_places};

/// Bytes of the stream that are read at once.
const READ_BYTES: usize = 256 << 10;
/// Longest wait for the stream, after which the thread checks whether the import has ended.
const READ_WAIT: Duration = Duration::from_millis(100);
/// Most new copies in a row that commands may need, each within `STABLE` of the last. The source forks for every one.
const COPIES_MAX: u64 = 10;
const STABLE: Duration = Duration::from_secs(60);
/// Time between two checkpoints of `--state`. A restart reads the stream again from the last one.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// The applying side of one stream.
pub(super) struct Applier<'a> {
    live: &'a Live<'a>,
    feed: &'a Feed<'a>,
    /// `None` if the source is a feed, whose commands mean the same here.
    pub(super) modules: Option<&'a SourceModules>,
    has_warned_of_filters: bool,
    steps: Steps,
    executor: Executor<'a>,
    /// The writes so far to keys outside the primary's slots.
    misplaced: u64,
    /// The present batch, if the source is a pool.
    pool: Option<Batch<'a>>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(live: &'a Live<'a>, feed: &'a Feed<'a>) -> Self {
        Self {
            live,
            feed,
            modules: (!live.source.is_feed()).then_some(&feed.primary.modules),
            has_warned_of_filters: false,
            steps: Steps::default(),
            executor: Executor::new(live, feed, None),
            misplaced: 0,
            pool: None,
        }
    }

    /// Applies a stream until it or the import ends.
    ///
    /// # Errors
    /// A command cannot be applied, so that the cluster would differ from the source.
    pub(super) fn run(mut self, stream: &'a Stream) -> anyhow::Result<()> {
        let started = uptime();
        match self.follow(stream) {
            Err(error) if error.is::<NeedsCopy>() && !self.live.promotion.is_done() => {
                anyhow::ensure!(
                    !self.live.args.load.merge,
                    "{error:#}; that takes a new copy, which --merge forbids"
                );
                let copies =
                    if uptime() < started + STABLE { self.feed.needed_copies.load(SeqCst) + 1 } else { 1 };
                anyhow::ensure!(
                    copies <= COPIES_MAX,
                    "{error:#}; that takes a new copy, and happens too often"
                );
                self.feed.needed_copies.store(copies, SeqCst);
                self.live
                    .progress
                    .warn(&format!("copying the source {} again: {error:#}", self.feed.servers.primary()));
                stream.has_ended.store(true, SeqCst);
                Ok(())
            }
            Err(error) if self.executor.hidden() != 0 => anyhow::bail!(
                "{error:#}; reads of {} get LOADING, because a transaction is applied in part",
                databases_named(self.executor.hidden())
            ),
            outcome => outcome,
        }
    }

    fn follow(&mut self, stream: &'a Stream) -> anyhow::Result<()> {
        let (mut reader, mut buffer) = (StreamReader::new(stream.start), vec![0; READ_BYTES]);
        self.live.check_no_known_loss(self.feed)?;
        if let Some(kept) = &stream.kept {
            self.executor = Executor::new(self.live, self.feed, Some(kept));
            kept.places.lock().iter().for_each(|(database, step)| self.steps.note_applied(*database, *step));
        }
        self.feed.set_complete_until(stream.start.source_ms);
        let (mut saved, mut saved_at) = (stream.start, uptime());
        while !self.live.threads.is_over() {
            // A stream that has ended is still applied to its end, in case the new copy is refused.
            let has_ended = stream.has_ended.load(SeqCst);
            let len = match stream.spool().read(&mut buffer, READ_WAIT) {
                Err(error) if is_damage(&error) => {
                    // An earlier process may have applied the start of a transaction from the damaged part.
                    *self.feed.complete_until_ms.lock() = None;
                    anyhow::bail!(NeedsCopy(format!("its spool is damaged ({error})")))
                }
                len => len.context("cannot read the spooled stream")?,
            };
            if len == 0 && has_ended {
                break;
            }
            // Redis before 7.0 sends relative expiries, which count from about the time of their arrival.
            let now_ms = SystemClock.now().wall_ms.saturating_sub(stream.lag().1 / 1000);
            let commands = reader.read(&buffer[..len], now_ms)?;
            let checkpoint = reader.checkpoint();
            if !commands.is_empty() {
                let last_write = commands.iter().rfind(|command| !command.actions.is_empty());
                stream.written.fetch_max(last_write.map_or(0, |command| command.offset), SeqCst);
                self.apply(commands, checkpoint.source_ms)?;
                stream.applied.store(checkpoint.offset, SeqCst);
            }
            *stream.examined.lock().get_or_insert(stream.start.offset) += len as u64;
            // From the cut-over on, commands are passed over. If it then fails, a restart must apply them.
            if uptime() >= saved_at + CHECKPOINT_INTERVAL && !self.live.promotion.is_done() {
                self.live.check_no_known_loss(self.feed)?;
                if std::mem::replace(&mut saved, checkpoint) != checkpoint {
                    self.live.save_checkpoint(stream, checkpoint)?;
                }
                saved_at = uptime();
            }
            anyhow::ensure!(
                !reader.is_full(),
                NeedsCopy("it has executed a transaction of over 1 GiB".to_owned())
            );
        }
        Ok(())
    }

    /// Applies whole transactions, and returns once the cluster has acknowledged them. `source_ms` is 0 if it is unknown.
    pub(super) fn apply(&mut self, mut commands: Vec<StreamCommand>, source_ms: u64) -> anyhow::Result<()> {
        let live = self.live;
        for StreamCommand { database, actions, .. } in &mut commands {
            actions.retain(|action| is_imported(&live.filter, *database, action));
            if let Some(modules) = self.modules {
                let refusals = modules.translate(actions);
                // From the cut-over on, commands are only counted.
                refusals
                    .iter()
                    .filter(|_| !live.promotion.is_done())
                    .try_for_each(|refusal| self.refuse(refusal))?;
                if modules.bloom_defaults.is_none() {
                    self.warn_of_filters(actions);
                }
            }
        }
        commands.retain(|command| !command.actions.is_empty());
        while !live.promotion.with_writes(Writes::begin_batch) {
            pause(MOMENT);
        }
        self.pool = Batch::begin(live, live.index_of(self.feed));
        let mut outcome = self.apply_batch(commands, source_ms);
        if let Some(batch) = self.pool.take() {
            outcome = batch.end(outcome);
        }
        live.promotion.with_writes(Writes::end_batch);
        outcome
    }

    /// Fails for a write that cannot be translated, unless its key may be left out.
    fn refuse(&self, Refusal { write, cause }: &Refusal) -> anyhow::Result<()> {
        match cause {
            Cause::OtherMeaning => self.live.need_whole_value(&format!("{write} {cause}")),
            Cause::LongNumber => self.live.skip(&format!("{write} {cause}")),
        }
    }

    /// Warns at the first write that may create a Bloom filter with the source's defaults, which are unknown.
    fn warn_of_filters(&mut self, actions: &[Action]) {
        if let [Action::Write(write)] = actions
            && matches!(write.spec.command, Command::BfInsert | Command::BfReserve)
            && !std::mem::replace(&mut self.has_warned_of_filters, true)
        {
            self.live.progress.warn(
                "the source's bf-* settings are unknown, so new Bloom filters get this cluster's default sizes; \
                 if the source has other settings, check the filters with `ringfort compare`",
            );
        }
    }

    fn apply_batch(&mut self, commands: Vec<StreamCommand>, source_ms: u64) -> anyhow::Result<()> {
        let live = self.live;
        if live.promotion.with_writes(|writes| writes.is_counting()) {
            count_writes(live, self.feed, &commands)?;
        }
        if live.promotion.is_done() {
            return Ok(());
        }
        let len = commands.len() as u64;
        *self.feed.complete_until_ms.lock() = None;
        let mut entries = Vec::new();
        let translated = commands.into_iter().try_for_each(|command| self.add(command, &mut entries));
        // The transactions before one that cannot be applied still count.
        self.executor.run(&entries)?;
        // An earlier process may have applied the start of a transaction that this one has yet to read.
        if self.steps.has_caught_up() {
            self.executor.reveal()?;
        }
        translated?;
        self.feed.set_complete_until(source_ms);
        live.counts.commands.fetch_add(len, SeqCst);
        self.feed.keys.fetch_max(len.min(1), SeqCst);
        Ok(())
    }

    /// Adds the changes of a command that the cluster lacks. After an error, `entries` has none of its transaction.
    fn add(&mut self, command: StreamCommand, entries: &mut Vec<Entry>) -> anyhow::Result<()> {
        let transaction = command.transaction;
        self.steps.begin_command(command.offset);
        for action in command.actions {
            if let (Action::Flush(database), Some(batch), false) =
                (&action, &self.pool, self.live.args.load.merge)
            {
                // A later write must find the owners as the flush has left them, so the flush cannot wait among the entries.
                self.executor.hide(self.live.cluster.databases())?;
                self.executor.run(&std::mem::take(entries))?;
                self.live.followed(*database).try_for_each(|database| batch.flush(database))?;
                continue;
            }
            let is_flush = matches!(action, Action::Flush(_));
            let changes =
                self.translate(action).inspect_err(|_| entries.retain(|it| it.transaction != transaction))?;
            // A flush is one step, because the databases that follow can differ after a restart.
            let shared_step = is_flush.then(|| self.steps.next_step());
            for change in changes {
                let step = shared_step.unwrap_or_else(|| self.steps.next_step());
                if self.steps.is_new(step, change.database()) {
                    entries.push(Entry { step, transaction, change });
                }
            }
        }
        Ok(())
    }

    fn translate(&mut self, action: Action) -> anyhow::Result<Vec<Change>> {
        let live = self.live;
        Ok(match action {
            Action::Write(write) => self.pieces_of(write)?.into_iter().map(Change::Write).collect(),
            // Every primary of a cluster gets the same functions.
            Action::Function(_) if live.source.is_cluster() && live.index_of(self.feed) != 0 => Vec::new(),
            Action::Function(args) => vec![Change::Function(args)],
            Action::Flush(_) | Action::Swap(..) if live.args.load.merge => {
                anyhow::bail!("it has flushed or swapped a database, which with --merge has other keys too")
            }
            Action::Flush(database) => {
                let flush =
                    if live.source.primaries.len() == 1 { Change::Flush } else { Change::FlushPrimary };
                sets_by_batch(live.followed(database)).map(flush).collect()
            }
            Action::Swap(one, other) => vec![self.swap(one, other)?],
            Action::Unsupported(what) => {
                live.skip(&format!("Ringfort lacks the command of {what}"))?;
                Vec::new()
            }
        })
    }

    /// Gives a write the cluster's databases, and returns it in pieces that the cluster accepts.
    fn pieces_of(&mut self, mut write: Write) -> anyhow::Result<Vec<Write>> {
        // A server refuses a command whose keys are in several slots, except MSETEX, which is divided by now.
        if !write.keys().all(|key| self.feed.primary.slots.serves(key)) {
            return self.leave_out(&write).map(|()| Vec::new());
        }
        if !self.live.filter.includes(write.database) {
            let why = format!("{} has brought a key from database {}", write.describe(), write.database);
            return self.live.copy_again(why).map(|()| Vec::new());
        }
        if write.target().is_some_and(|target| !self.live.filter.includes(target)) {
            write = write.replaced(Command::Del, &[&write.args[1]]);
        }
        let Some(database) = self.live.database(write.database)? else { return Ok(Vec::new()) };
        write.database = database.into();
        if let Some((at, target)) = write.target_at.zip(write.target()) {
            let Some(target) = self.live.database(target)? else { return Ok(Vec::new()) };
            write.args[at] = target.to_string().into_bytes();
        }
        if let Some(batch) = &mut self.pool {
            if write.spec.command == Command::Sort && may_need_copy(&write) {
                let why =
                    format!("{} has patterns, which may match the keys of other servers", write.describe());
                return self.live.copy_again(why).map(|()| Vec::new());
            }
            let visibility = batch.visibility(&write)?;
            if visibility == Visibility::Mixed {
                let why = format!("{} has also used a key that twemproxy does not show", write.describe());
                self.live.copy_again(why)?;
            }
            if visibility != Visibility::Shown || !batch.admit(&mut write)? {
                return Ok(Vec::new());
            }
        }
        Ok(write.split().unwrap_or_else(|| vec![write]))
    }

    /// Passes over a write outside the primary's slots. No client sees its result, unless the slot is moving here.
    fn leave_out(&mut self, write: &Write) -> anyhow::Result<()> {
        self.misplaced += 1;
        self.live.counts.omitted_keys.fetch_add(1, SeqCst);
        // The cut-over checks the slots in any case. These checks only end a doomed import sooner.
        let source = self.live.source;
        if self.misplaced.is_power_of_two()
            && let Ok(primaries) = Server::new(&self.feed.primary.access, self.feed.servers.primary())
                .ask(|it| source.settled_primaries(it))
        {
            source.check_same_slots(&primaries.ok_or(StreamError::Resharding)?)?;
        }
        if self.misplaced == 1 {
            let (address, what) = (self.feed.servers.primary(), write.describe());
            self.live.progress.warn(&format!(
                "the source {address} has executed {what} outside its slots, hidden from clients: such writes are left out"
            ));
        }
        Ok(())
    }

    /// The change for two databases that the source has swapped.
    fn swap(&self, one: u64, other: u64) -> anyhow::Result<Change> {
        let needs_copy = NeedsCopy(format!("it has swapped databases {one} and {other}"));
        anyhow::ensure!(
            self.pool.is_none() && self.live.filter.includes(one) && self.live.filter.includes(other),
            needs_copy
        );
        let (Some(one), Some(other)) = (self.live.database(one)?, self.live.database(other)?) else {
            anyhow::bail!("it has swapped a database that is not imported")
        };
        anyhow::ensure!(batch_of(one.into()) == batch_of(other.into()), needs_copy);
        Ok(Change::Swap(one, other))
    }
}

impl Live<'_> {
    /// Gets the effect of a command that cannot be applied from a new copy, or with `--skip-unsupported` leaves it out.
    fn copy_again(&self, why: String) -> anyhow::Result<()> {
        if self.args.load.skip_unsupported { self.skip(&why) } else { Err(NeedsCopy(why).into()) }
    }

    /// Like [`Self::copy_again`], for a write to a document or a filter. If this succeeds, the key must be deleted.
    fn need_whole_value(&self, why: &str) -> anyhow::Result<()> {
        let options = &self.args.load;
        if options.skip_unsupported {
            self.skip(&format!("a whole key, because {why}"))
        } else if options.is_append_only {
            self.skip(&format!("{why}: let its server run BGREWRITEAOF with `aof-use-rdb-preamble yes`"))
        } else {
            self.copy_again(format!(
                "{why} (--scan needs no such write, and --skip-unsupported leaves its key out)"
            ))
        }
    }

    /// The cluster's databases that a flush of one of the source's concerns, or with `None` a flush of all.
    fn followed(&self, source: Option<u64>) -> impl Iterator<Item = u8> {
        let sources = *self.sources.lock();
        databases_in(self.cluster.databases())
            .filter(move |database| source.is_none() || sources[usize::from(*database)] == source)
    }
}

/// Whether the import cannot go on after this error of the cluster, whatever `--skip-unsupported` says.
pub(super) fn is_final(error: &str) -> bool {
    let is_lasting = matches!(
        ErrorClass::of_cause(error),
        ErrorClass::NoPerm
            | ErrorClass::NoAuth
            | ErrorClass::OutOfMemory { .. }
            | ErrorClass::OutcomeUnknown
            | ErrorClass::ReadOnly
            | ErrorClass::Rejected(Rejection::NotFollowing)
    );
    // An error that may pass gets here only once it has lasted too long.
    is_lasting || may_pass(error, SystemClock.now().boot_us)
}

/// Whether an action changes something that is imported. `selected` is the source's database.
fn is_imported(filter: &Filter, selected: u64, action: &Action) -> bool {
    match action {
        Action::Write(write) => {
            filter.includes(write.target().unwrap_or(selected))
                || write.spec.command == Command::Move && filter.includes(selected)
        }
        Action::Flush(database) => database.is_none_or(|database| filter.includes(database)),
        Action::Swap(one, other) => filter.includes(*one) || filter.includes(*other),
        Action::Function(_) => true,
        _ => filter.includes(selected),
    }
}

/// Sends an idempotent command until it succeeds.
pub(super) fn repeat(connection: &mut Client, args: &[&[u8]]) -> anyhow::Result<Value> {
    match try_repeat(connection, args)? {
        Value::Error(error) => anyhow::bail!("the cluster answers: {}", escape(&error)),
        reply => Ok(reply),
    }
}

/// Sends a command again while the cluster refuses it for now. A lasting refusal is returned as the reply.
pub(super) fn try_repeat(connection: &mut Client, args: &[impl AsRef<[u8]>]) -> anyhow::Result<Value> {
    let started_us = SystemClock.now().boot_us;
    loop {
        match connection.try_call(args)? {
            Value::Error(error) if may_pass(&error, started_us) => pause(RETRY_PAUSE),
            reply => return Ok(reply),
        }
    }
}
