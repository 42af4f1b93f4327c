//! Applies the spooled stream of one primary to the cluster, in [stages](Schedule) of [rounds](Round).
//!
//! # Invariants
//! - A command is sent again only after an error that says that it was not executed.
//! - A round is complete before the next one starts, and before a command that concerns whole databases.
//! - The stream's applied offset passes a command only when the cluster has acknowledged it.

mod once;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_client::terminal::escape;
use ringfort_resp::commands::is_option;
use ringfort_resp::internal::{ErrorClass, Rejection};
use ringfort_resp::reply::Value;
use ringfort_resp::{Command, write_command};
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_store::VALUE_BYTES_MAX;
use ringfort_wire::following::databases_in;

use super::cluster::{RETRY_PAUSE, may_pass};
use super::deletions::count_writes;
use super::feed::{Feed, NeedsCopy, Stream};
use super::live::{Live, MOMENT, uptime};
use super::server::Server;
use super::spool::is_damage;
use super::{flush, large_keys};
use crate::cli::access::client::Client;
use crate::cli::access::find::in_parallel;
use crate::cli::data::load::Filter;
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};
use crate::replication::internal::cut_over::Writes;
use crate::replication::internal::{
    Cause, MoveHalf, Refusal, Schedule, SourceModules, StreamCommand, StreamReader,
};
use crate::replication::{Action, Round, StreamError, Write};
pub(super) use once::{Once, read_places};

/// Bytes of the stream that are read at once.
const READ_BYTES: usize = 256 << 10;
/// Longest wait for the stream, after which the thread checks whether the import has ended.
const READ_WAIT: Duration = Duration::from_millis(100);
/// Most connections for writes over several slots. A proxy runs one such write of a connection at a time.
const CONNECTIONS_MAX: usize = 8;
/// Most new copies in a row that commands may need, each within `STABLE` of the last. The source forks for every one.
const COPIES_MAX: u64 = 10;
const STABLE: Duration = Duration::from_secs(60);
/// Time between two checkpoints of `--state`. A restart reads the stream again from the last one.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// Writes that are executed wholly or not at all.
type Group = Vec<Write>;

/// The applying side of one stream.
pub(super) struct Applier<'a> {
    live: &'a Live<'a>,
    feed: &'a Feed<'a>,
    /// `None` if the source is a feed, whose commands mean the same here.
    pub(super) modules: Option<&'a SourceModules>,
    has_warned_of_filters: bool,
    schedule: Schedule,
    round: Round,
    /// The elements of the divided moves that are popped and not yet pushed, by the number of their move.
    popped: Mutex<BTreeMap<usize, Vec<u8>>>,
    /// The writes so far to keys outside the primary's slots.
    misplaced: u64,
}

impl<'a> Applier<'a> {
    pub(super) fn new(live: &'a Live<'a>, feed: &'a Feed<'a>) -> Self {
        Self {
            live,
            feed,
            modules: (!live.source.is_feed()).then_some(&live.source.modules),
            has_warned_of_filters: false,
            schedule: Schedule::new(live.loader.implied_tags()),
            round: Round::new(live.loader.implied_tags()),
            popped: Mutex::default(),
            misplaced: 0,
        }
    }

    /// Applies a stream until it or the import ends.
    ///
    /// # Errors
    /// A command cannot be applied, so that the cluster would differ from the source.
    pub(super) fn run(mut self, stream: &Stream) -> anyhow::Result<()> {
        let started = uptime();
        match self.follow(stream) {
            Err(error) if error.is::<NeedsCopy>() && !self.live.is_promoted() => {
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
            outcome => outcome,
        }
    }

    fn follow(&mut self, stream: &Stream) -> anyhow::Result<()> {
        let (mut reader, mut buffer) = (StreamReader::new(stream.start), vec![0; READ_BYTES]);
        self.live.check_no_known_loss(self.feed)?;
        let mut once = stream.kept.as_ref().map(|kept| Once::start(self.live, kept)).transpose()?;
        self.feed.set_complete_until(stream.start.source_ms);
        let (mut saved, mut saved_at) = (stream.start, uptime());
        while !self.live.is_over() {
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
                self.apply(commands, checkpoint.source_ms, once.as_mut())?;
                stream.applied.store(checkpoint.offset, SeqCst);
            }
            *stream.examined.lock().get_or_insert(stream.start.offset) += len as u64;
            // From the cut-over on, commands are passed over. If it then fails, a restart must apply them.
            if uptime() >= saved_at + CHECKPOINT_INTERVAL && !self.live.is_promoted() {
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

    /// Applies whole transactions that come from no stream, and returns once the cluster has acknowledged them.
    ///
    /// # Errors
    /// See [`Applier::run`].
    pub(super) fn apply_all(&mut self, commands: Vec<StreamCommand>) -> anyhow::Result<()> {
        self.apply(commands, 0, None)
    }

    fn apply(
        &mut self,
        mut commands: Vec<StreamCommand>,
        source_ms: u64,
        once: Option<&mut Once<'_>>,
    ) -> anyhow::Result<()> {
        let live = self.live;
        for StreamCommand { database, actions, .. } in &mut commands {
            actions.retain(|action| is_imported(&live.filter, *database, action));
            if let Some(modules) = self.modules {
                let refusals = modules.translate(actions, live.loader.feature_level);
                // From the cut-over on, commands are only counted.
                refusals
                    .iter()
                    .filter(|_| !live.is_promoted())
                    .try_for_each(|refusal| self.refuse(refusal))?;
                if modules.bloom_defaults.is_none() {
                    self.warn_of_filters(actions);
                }
            }
        }
        commands.retain(|command| !command.actions.is_empty());
        while !live.with_writes(Writes::begin_batch) {
            pause(MOMENT);
        }
        let outcome = self.apply_batch(commands, source_ms, once);
        live.with_writes(Writes::end_batch);
        outcome
    }

    /// Fails for a write that cannot be translated, unless its key may be left out.
    fn refuse(&self, Refusal { write, cause }: &Refusal) -> anyhow::Result<()> {
        match cause {
            Cause::OtherMeaning => self.need_whole_value(&format!("{write} {cause}")),
            Cause::LongNumber | Cause::FeatureLevel => self.live.skip(&format!("{write} {cause}")),
        }
    }

    /// Like [`Self::copy_again`], for a write to a document or a filter. If this succeeds, the key must be deleted.
    fn need_whole_value(&self, why: &str) -> anyhow::Result<()> {
        let options = &self.live.args.load;
        if options.skip_unsupported {
            self.live.skip(&format!("a whole key, because {why}"))
        } else if options.is_append_only {
            self.live.skip(&format!("{why}: let its server run BGREWRITEAOF with `aof-use-rdb-preamble yes`"))
        } else {
            self.copy_again(format!(
                "{why} (--scan needs no such write, and --skip-unsupported leaves its key out)"
            ))
        }
    }

    /// Warns at the first write that may create a Bloom filter with the source's defaults, which are unknown.
    fn warn_of_filters(&mut self, actions: &[Action]) {
        if let [Action::Write(write)] = actions
            && matches!(write.spec.command, Command::BfInsert | Command::BfReserve)
            && !std::mem::replace(&mut self.has_warned_of_filters, true)
        {
            self.live.progress.warn(
                "the source's bf-* settings are unknown, so new Bloom filters get Redis's default sizes here; \
                 if the source has other settings, check the filters with `ringfort compare`",
            );
        }
    }

    fn apply_batch(
        &mut self,
        commands: Vec<StreamCommand>,
        source_ms: u64,
        once: Option<&mut Once<'_>>,
    ) -> anyhow::Result<()> {
        let live = self.live;
        if live.with_writes(|writes| writes.is_counting()) {
            count_writes(live, self.feed, &commands)?;
        }
        if live.is_promoted() {
            return Ok(());
        }
        let len = commands.len() as u64;
        *self.feed.complete_until_ms.lock() = None;
        if let Some(once) = once {
            for command in commands {
                once.batches.begin_command(command.offset);
                command.actions.into_iter().try_for_each(|action| once.take(self, action))?;
            }
            once.finish(self)?;
        } else {
            commands
                .into_iter()
                .flat_map(|command| command.actions)
                .try_for_each(|action| self.take(action))?;
            self.end_schedule()?;
        }
        self.feed.set_complete_until(source_ms);
        live.commands.fetch_add(len, SeqCst);
        self.feed.keys.fetch_max(len.min(1), SeqCst);
        Ok(())
    }

    fn take(&mut self, action: Action) -> anyhow::Result<()> {
        match action {
            Action::Write(write) => return self.pieces_of(write, Self::schedule),
            Action::Unsupported(what) => {
                return self.live.skip(&format!("Ringfort lacks the command of {what}"));
            }
            _ => self.end_schedule()?,
        }
        let is_merged = self.live.args.load.merge;
        match action {
            // Every primary of a cluster gets the same functions.
            Action::Function(_) if self.feed.primary != &self.live.source.primaries[0] => Ok(()),
            Action::Function(args) => self
                .live
                .with_connection(|connection| self.live.libraries.lock().apply(self.live, connection, &args)),
            _ if is_merged => {
                anyhow::bail!("it has flushed or swapped a database, which with --merge has other keys too")
            }
            Action::Flush(database) => self
                .live
                .followed(database)
                .try_for_each(|database| flush::run(self.live, database, &self.feed.primary.slots)),
            Action::Swap(one, other) => self.swap(one, other),
            _ => Ok(()),
        }
    }

    /// Gives a write the cluster's databases, and hands it to `take` in pieces that the cluster accepts.
    fn pieces_of(
        &mut self,
        mut write: Write,
        mut take: impl FnMut(&mut Self, Write) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // A server refuses a command whose keys are in several slots, except MSETEX, which is divided by now.
        if !write.keys().all(|key| self.feed.primary.slots.serves(key)) {
            return self.leave_out(&write);
        }
        if !self.live.filter.includes(write.database) {
            return self.copy_again(format!(
                "{} has brought a key from database {}",
                write.describe(),
                write.database
            ));
        }
        if write.target().is_some_and(|target| !self.live.filter.includes(target)) {
            write = write.replaced(Command::Del, &[&write.args[1]]);
        }
        let Some(database) = self.live.database(write.database)? else { return Ok(()) };
        write.database = database.into();
        if let Some((at, target)) = write.target_at.zip(write.target()) {
            let Some(target) = self.live.database(target)? else { return Ok(()) };
            write.args[at] = target.to_string().into_bytes();
        }
        match write.split() {
            Some(pieces) => pieces.into_iter().try_for_each(|piece| take(self, piece)),
            None => take(self, write),
        }
    }

    fn schedule(&mut self, write: Write) -> anyhow::Result<()> {
        if is_plain(&write) {
            self.schedule.add(write);
            return if self.schedule.is_full() { self.end_schedule() } else { Ok(()) };
        }
        self.end_schedule()?;
        if is_apart(&write) {
            let refusal =
                self.live.with_connection(|connection| large_keys::execute(self.live, connection, &write))?;
            refusal.map_or(Ok(()), |error| self.check(&write, &Value::Error(error)))
        } else if write.fits_a_request() {
            self.live
                .with_connection(|connection| self.execute(connection, vec![std::slice::from_ref(&write)]))
        } else if write.spec.command == Command::Restore {
            large_keys::restore(self.live, &write)
        } else if write.args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) {
            self.live.skip(&format!(
                "{} has a value above {} MiB, which Ringfort cannot hold",
                write.describe(),
                VALUE_BYTES_MAX >> 20
            ))
        } else {
            self.copy_again(format!("{} is too large for one request", write.describe()))
        }
    }

    fn end_schedule(&mut self) -> anyhow::Result<()> {
        for stage in self.schedule.take() {
            for mut write in stage {
                if let Some(MoveHalf::Push(number)) = write.half {
                    // The list can be empty here only if an earlier command was skipped.
                    let Some(element) = self.popped.get_mut().remove(&number) else { continue };
                    write.args.push(element);
                }
                while let Err(refused) = self.round.add(write) {
                    self.end_round()?;
                    write = refused;
                }
            }
            self.end_round()?;
        }
        Ok(())
    }

    /// Passes over a write outside the primary's slots. No client sees its result, unless the slot is moving here.
    fn leave_out(&mut self, write: &Write) -> anyhow::Result<()> {
        self.misplaced += 1;
        self.live.left_out.keys.fetch_add(1, SeqCst);
        // The cut-over checks the slots in any case. These checks only end a doomed import sooner.
        let source = self.live.source;
        if self.misplaced.is_power_of_two()
            && let Ok(primaries) =
                Server::new(source, self.feed.servers.primary()).ask(|it| source.settled_primaries(it))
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

    fn end_round(&mut self) -> anyhow::Result<()> {
        let [of_one_slot, others] = self.round.take();
        let shares = others.chunks(others.len().div_ceil(CONNECTIONS_MAX).max(1));
        let shares: Vec<&[Group]> =
            shares.chain([&of_one_slot[..]]).filter(|share| !share.is_empty()).collect();
        let execute = |share: &&[Group]| {
            self.live.with_connection(|connection| {
                self.execute(connection, share.iter().map(|group| &group[..]).collect())
            })
        };
        match &shares[..] {
            [share] => execute(share),
            shares => in_parallel(shares, execute).into_iter().collect(),
        }
    }

    /// Executes groups that share no slot, and repeats those that are refused for now.
    fn execute(&self, connection: &mut Client, mut groups: Vec<&[Write]>) -> anyhow::Result<()> {
        let started_us = SystemClock.now().boot_us;
        loop {
            let (mut commands, mut selected) = (Vec::new(), None);
            let lens: Vec<usize> =
                groups.iter().map(|group| encode(group, &mut selected, &mut commands)).collect();
            let replies = connection.exchange(&commands, lens.iter().sum())?;
            // Only the last reply of each group is judged below, and that is a success even behind a refused SELECT.
            if let Some(error) = replies
                .iter()
                .filter_map(Value::as_error)
                .find(|error| ErrorClass::of_text(error) == ErrorClass::NoPerm)
            {
                anyhow::bail!("the cluster answers: {}", escape(error));
            }
            let mut replies = replies.into_iter();
            let mut refused = Vec::new();
            for (group, len) in groups.into_iter().zip(lens) {
                match (replies.nth(len - 1).context("a reply is missing")?, group) {
                    (Value::Error(error), _) if may_pass(&error, started_us) => refused.push(group),
                    (Value::Error(error), [write]) => self.retry(connection, write, error)?,
                    (reply, [write]) => self.check(write, &reply)?,
                    // The transaction has met a limit or was not even queued, and so has changed nothing.
                    (Value::Error(error), _) if ErrorClass::of_text(&error) == ErrorClass::ExecAbort => {
                        group.chunks(1).try_for_each(|write| self.execute(connection, vec![write]))?;
                    }
                    (Value::Array(replies), _) => self.check_all(group, &replies)?,
                    (reply, _) => {
                        anyhow::bail!("the cluster answers a transaction: {}", escape(&format!("{reply:?}")))
                    }
                }
            }
            if refused.is_empty() {
                return Ok(());
            }
            pause(RETRY_PAUSE);
            groups = refused;
        }
    }

    /// Checks the replies of a group's transaction, which has a SELECT wherever the database changes.
    fn check_all(&self, group: &[Write], replies: &[Value]) -> anyhow::Result<()> {
        let (mut replies, mut database) = (replies.iter(), group[0].database);
        group.iter().try_for_each(|write| {
            let selects = usize::from(std::mem::replace(&mut database, write.database) != write.database);
            self.check(write, replies.nth(selects).context("a reply is missing")?)
        })
    }

    fn check(&self, write: &Write, reply: &Value) -> anyhow::Result<()> {
        if let (Some(MoveHalf::Pop(number)), Value::Bulk(element)) = (write.half, reply) {
            self.popped.lock().insert(number, element.clone());
        }
        let Value::Error(error) = reply else { return Ok(()) };
        let what = format!(
            "the cluster answers {} in database {}: {}",
            write.describe(),
            write.database,
            escape(error)
        );
        if !write.spec.command.is_json()
            || is_final(error)
            || ErrorClass::of_cause(error) == ErrorClass::WrongType
        {
            return self.live.skip_refused(&what, error);
        }
        self.need_whole_value(&what)?;
        self.live.with_connection(|connection| {
            connection.call(&["SELECT", &write.database.to_string()])?;
            repeat(connection, &[b"DEL", &write.args[1]]).map(drop)
        })
    }

    /// Executes a write that the cluster has refused with `error` in another way, if there is one.
    fn retry(&self, connection: &mut Client, write: &Write, error: String) -> anyhow::Result<()> {
        let is_invalid = |error: &str| {
            matches!(
                ErrorClass::of_cause(error),
                ErrorClass::WrongType | ErrorClass::Rejected(Rejection::Syntax)
            )
        };
        let may_be_too_large = self.schedule.spans_slots(write) && !is_final(&error) && !is_invalid(&error);
        let refusal =
            if may_be_too_large { large_keys::execute(self.live, connection, write)? } else { Some(error) };
        match refusal {
            None => Ok(()),
            Some(error) if may_need_copy(write) && !is_final(&error) => {
                self.copy_again(format!("the cluster answers {}: {}", write.describe(), escape(&error)))
            }
            Some(error) => self.check(write, &Value::Error(error)),
        }
    }

    /// Gets the effect of a command that cannot be applied from a new copy, or with `--skip-unsupported` leaves it out.
    fn copy_again(&self, why: String) -> anyhow::Result<()> {
        if self.live.args.load.skip_unsupported { self.live.skip(&why) } else { Err(NeedsCopy(why).into()) }
    }

    /// The cluster's databases for two that the source has swapped.
    fn swapped(&self, one: u64, other: u64) -> anyhow::Result<[u8; 2]> {
        let needs_copy = NeedsCopy(format!("it has swapped databases {one} and {other}"));
        anyhow::ensure!(self.live.filter.includes(one) && self.live.filter.includes(other), needs_copy);
        let (Some(one), Some(other)) = (self.live.database(one)?, self.live.database(other)?) else {
            anyhow::bail!("it has swapped a database that is not imported")
        };
        anyhow::ensure!(!are_apart(one.into(), other.into()), needs_copy);
        Ok([one, other])
    }

    fn swap(&self, one: u64, other: u64) -> anyhow::Result<()> {
        let [one, other] = self.swapped(one, other)?;
        // After an error the databases may be swapped, so the command cannot be sent again.
        let swap =
            |connection: &mut Client| connection.call(&["SWAPDB", &one.to_string(), &other.to_string()]);
        self.live
            .with_connection(swap)
            .map(drop)
            .with_context(|| format!("SWAPDB {one} {other} in the cluster"))
    }
}

impl Live<'_> {
    /// Like [`Live::skip`], for a command that the cluster has answered with `error`.
    ///
    /// # Errors
    /// The error does not mean that the command is unsupported, or `--skip-unsupported` is not given.
    pub(super) fn skip_refused(&self, what: &str, error: &str) -> anyhow::Result<()> {
        anyhow::ensure!(!is_final(error), "{what}");
        self.skip(what)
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

/// Whether a write can be sent as it is, together with others.
fn is_plain(write: &Write) -> bool {
    write.fits_a_request() && !is_apart(write) && !may_need_copy(write)
}

fn is_apart(write: &Write) -> bool {
    write.target().is_some_and(|target| are_apart(write.database, target))
}

/// Whether no command may use both of these databases of the cluster.
fn are_apart(one: u64, other: u64) -> bool {
    one != other && [one, other].iter().any(|database| UNSHARDED_DATABASES.contains(&(*database as u8)))
}

/// Whether a write must run alone, and takes a new copy if the cluster refuses it. The patterns of SORT read keys that the
/// command does not name, and Ringfort lacks Valkey's search in a polygon.
fn may_need_copy(write: &Write) -> bool {
    match write.spec.command {
        Command::Sort => write.args[2..].iter().any(|arg| arg.contains(&b'*')),
        Command::GeoSearchStore => write.args[3..].iter().any(|arg| is_option(arg, "bypolygon")),
        _ => false,
    }
}

/// Appends the commands of a group, and returns their number. `selected` is the connection's database, if that is certain.
fn encode(group: &[Write], selected: &mut Option<u64>, out: &mut Vec<u8>) -> usize {
    let (mut len, mut database, is_transaction) = (0, *selected, group.len() > 1);
    let mut push = |args: &[&[u8]]| {
        write_command(args, out);
        len += 1;
    };
    for (n, write) in group.iter().enumerate() {
        if database.replace(write.database) != Some(write.database) {
            push(&[b"SELECT", write.database.to_string().as_bytes()]);
            // A SELECT inside a transaction takes effect only if that is executed.
            *selected = (n == 0).then_some(write.database);
        }
        if n == 0 && is_transaction {
            push(&[b"MULTI"]);
        }
        push(&write.args.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    if is_transaction {
        push(&[b"EXEC"]);
    }
    len
}

/// Sends an idempotent command until it succeeds.
pub(super) fn repeat(connection: &mut Client, args: &[&[u8]]) -> anyhow::Result<Value> {
    try_repeat(connection, args)?.map_err(|error| anyhow::anyhow!("the cluster answers: {}", escape(&error)))
}

/// Like [`repeat`], but returns the text of a lasting refusal.
pub(super) fn try_repeat(connection: &mut Client, args: &[&[u8]]) -> anyhow::Result<Result<Value, String>> {
    let started_us = SystemClock.now().boot_us;
    loop {
        match connection.try_call(args)? {
            Err(error) if may_pass(&error, started_us) => pause(RETRY_PAUSE),
            reply => return Ok(reply),
        }
    }
}
