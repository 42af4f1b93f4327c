//! Applies a stream exactly once across restarts, for `--state`: each [batch](Batches) is one transaction that also stores
//! its place.
//!
//! # Invariants
//! - A step that is not safe to repeat is committed with its place, or runs behind a place that is not done. A restart that
//!   finds such a place takes a new copy.
//! - Each transaction finds the place of the one before, or else the cluster has gone back.

use std::collections::BTreeMap;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_resp::internal::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_resp::{Command, write_command};
use ringfort_wire::following::databases_in;
use ringfort_wire::level;

use super::{Applier, is_final, is_plain, repeat};
use crate::cli::data::import::cluster::{RETRY_PAUSE, may_pass};
use crate::cli::data::import::cluster_history::LOST_WRITES;
use crate::cli::data::import::feed::NeedsCopy;
use crate::cli::data::import::live::Live;
use crate::cli::data::import::state::KeptStream;
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};
use crate::replication::internal::{Batches, Place, Step};
use crate::replication::{Action, Write};

/// The command that reads a place, or with one more argument stores it.
const PLACE: [&[u8]; 4] = [b"RINGFORT", b"IMPORT", b"PLACE", b"ringfort-import"];

/// A command, after its database.
type Queued<'a> = (u64, &'a [Vec<u8>]);

/// Stands in front of an [`Applier`], which it asks to execute only what fits no transaction.
pub(in crate::cli::data::import) struct Once<'a> {
    live: &'a Live<'a>,
    stream: &'a KeptStream,
    /// Whether the cluster's level lets a place name its source.
    names_source: bool,
    pub(super) batches: Batches,
}

/// Reads the cluster's places, by database. They are final, because `Follow` has ended the previous process's mark in all
/// partitions, and has waited for its transactions.
///
/// # Errors
/// The cluster fails for long.
pub(in crate::cli::data::import) fn read_places(live: &Live<'_>) -> anyhow::Result<BTreeMap<u64, Place>> {
    let mut places = BTreeMap::new();
    for database in databases_in(live.cluster.databases()) {
        let reply = live.with_connection(|connection| {
            connection.call(&["SELECT", &database.to_string()])?;
            repeat(connection, &PLACE)
        })?;
        places.extend(reply.as_bytes().and_then(Place::decode).map(|place| (u64::from(database), place)));
    }
    Ok(places)
}

impl<'a> Once<'a> {
    /// Continues behind the places of a stream.
    ///
    /// # Errors
    /// The import's proxy does not answer.
    pub(in crate::cli::data::import) fn start(
        live: &'a Live<'a>,
        stream: &'a KeptStream,
    ) -> anyhow::Result<Self> {
        let mut batches = Batches::default();
        stream.places.lock().iter().for_each(|(database, step)| batches.note_applied(*database, *step));
        let names_source = live.cluster.map()?.feature_level >= level::internal::HISTORIES;
        Ok(Self { live, stream, names_source, batches })
    }

    /// Stores in each database whether it has all of the stream's copy, which belongs to `offset`.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(in crate::cli::data::import) fn store_copy(self, offset: u64, is_done: bool) -> anyhow::Result<()> {
        let place = Place { is_done, ..self.done(Step { offset, number: 0 }) };
        databases_in(self.live.cluster.databases())
            .try_for_each(|database| self.store(&[], database.into(), place))
    }

    pub(super) fn take(&mut self, applier: &mut Applier<'_>, action: Action) -> anyhow::Result<()> {
        match action {
            Action::Write(write) => applier.pieces_of(write, |applier, piece| self.add(applier, piece)),
            Action::Unsupported(_) => applier.take(action),
            _ => {
                let Some(step) = self.batches.next_step(None) else { return Ok(()) };
                self.finish(applier)?;
                if let Action::Swap(one, other) = action {
                    let databases = applier.swapped(one, other)?;
                    let [one, other] = databases.map(|database| database.to_string().into_bytes());
                    let swap = (databases[0].into(), &[b"SWAPDB".to_vec(), one, other][..]);
                    return self.store(&[swap], swap.0, self.done(step));
                }
                // Flushes and changes of functions are safe to repeat, as long as no later step has run.
                applier.take(action)?;
                self.store(&[], self.live.cluster.databases().trailing_zeros().into(), self.done(step))
            }
        }
    }

    /// Executes the writes that wait.
    pub(super) fn finish(&mut self, applier: &mut Applier<'_>) -> anyhow::Result<()> {
        self.batches.take().iter().try_for_each(|batch| self.execute(applier, batch))
    }

    fn add(&mut self, applier: &mut Applier<'_>, write: Write) -> anyhow::Result<()> {
        let Some(step) = self.batches.next_step(Some(write.database)) else { return Ok(()) };
        if !is_plain(&write) {
            self.finish(applier)?;
            return self.execute_alone(applier, step, write);
        }
        if self.batches.add(step, write) { self.finish(applier) } else { Ok(()) }
    }

    /// Executes a batch; in halves if it meets a limit, or if one of its commands fails.
    fn execute(&self, applier: &mut Applier<'_>, batch: &[(Step, Write)]) -> anyhow::Result<()> {
        let Some((step, last)) = batch.last() else { return Ok(()) };
        let commands: Vec<Queued<'_>> =
            batch.iter().map(|(_, write)| (write.database, &write.args[..])).collect();
        match self.transact(&commands, last.database, self.done(*step))? {
            None => Ok(()),
            Some(_) if batch.len() > 1 => {
                batch.chunks(batch.len().div_ceil(2)).try_for_each(|half| self.execute(applier, half))
            }
            Some(error) if is_final(&error) => anyhow::bail!("the cluster answers: {}", escape(&error)),
            Some(_) => self.execute_alone(applier, *step, last.clone()),
        }
    }

    fn execute_alone(&self, applier: &mut Applier<'_>, step: Step, write: Write) -> anyhow::Result<()> {
        let database = write.database;
        // These two replace their key, and so are safe to repeat.
        if !matches!(write.spec.command, Command::Set | Command::Restore) {
            self.store(&[], database, Place { is_done: false, ..self.done(step) })?;
        }
        applier.schedule(write)?;
        applier.end_schedule()?;
        self.store(&[], database, self.done(step))
    }

    fn done(&self, step: Step) -> Place {
        let source = Place::pack_id(&self.stream.replication_id.lock()).filter(|_| self.names_source);
        Place { stream: self.stream.id, step, is_done: true, source }
    }

    /// Notes that `place` has replaced the one that was `found` in a database, and fails if that was not the last one.
    fn advance(&self, database: u64, found: Option<Place>, place: Place) -> anyhow::Result<()> {
        let last = self.stream.places.lock().insert(database, place.step);
        if last.is_some()
            && last != found.filter(|found| found.stream == place.stream).map(|found| found.step)
        {
            self.live.note_lost_writes()?;
            anyhow::bail!(NeedsCopy(LOST_WRITES.to_owned()));
        }
        Ok(())
    }

    /// Like [`Self::transact`], for a transaction that must succeed.
    fn store(&self, commands: &[Queued<'_>], database: u64, place: Place) -> anyhow::Result<()> {
        let Some(error) = self.transact(commands, database, place)? else { return Ok(()) };
        anyhow::bail!("the cluster answers: {}", escape(&error))
    }

    /// Executes `commands`, and stores `place` in `database`. Returns the error if the transaction was discarded.
    fn transact(
        &self,
        commands: &[Queued<'_>],
        database: u64,
        place: Place,
    ) -> anyhow::Result<Option<String>> {
        let words: Vec<Vec<u8>> = PLACE.iter().map(|word| word.to_vec()).chain([place.encode()]).collect();
        let (request, len) =
            encode(&[commands, &[(database, &words[..PLACE.len()]), (database, &words[..])]].concat());
        let started_us = SystemClock.now().boot_us;
        self.live.with_connection(|connection| {
            loop {
                // Behind a refused MULTI, the commands would run one by one.
                connection.call(&["MULTI"]).context("the cluster")?;
                let replies = connection.exchange(&request, len)?;
                // An error in queueing says more than that of EXEC.
                let cause = replies.iter().find_map(Value::as_error);
                match replies.last().context("a reply is missing")? {
                    Value::Array(executed) if executed.iter().all(|reply| reply.as_error().is_none()) => {
                        let found =
                            executed.iter().nth_back(1).and_then(Value::as_bytes).and_then(Place::decode);
                        return self.advance(database, found, place).map(|()| None);
                    }
                    Value::Error(error) if may_pass(error, started_us) => pause(RETRY_PAUSE),
                    Value::Error(error) if ErrorClass::of_text(error) == ErrorClass::ExecAbort => {
                        return Ok(cause.map(str::to_owned));
                    }
                    _ => anyhow::bail!(
                        "the cluster answers: {}",
                        escape(cause.unwrap_or("a command has failed"))
                    ),
                }
            }
        })
    }
}

/// Encodes what follows MULTI, and counts its commands.
fn encode(commands: &[Queued<'_>]) -> (Vec<u8>, usize) {
    let mut request = Vec::new();
    let mut selects = 0;
    for of_database in commands.chunk_by(|one, next| one.0 == next.0) {
        write_command(&["SELECT", &of_database[0].0.to_string()], &mut request);
        selects += 1;
        of_database.iter().for_each(|(_, args)| write_command(args, &mut request));
    }
    write_command(&["EXEC"], &mut request);
    (request, selects + commands.len() + 1)
}
