//! Applies a stream exactly once across restarts, for `--state`: each [batch](Batches) is one transaction that also stores
//! its place.
//!
//! # Invariants
//! - A step that is not safe to repeat is committed with its place, or runs behind a place that is not done. A restart that
//!   finds such a place takes a new copy.

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use ringfort_resp::internal::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_resp::{Command, write_command};
use ringfort_wire::following::databases_in;

use super::{Applier, is_final, is_plain, repeat};
use crate::cli::data::import::cluster::{RETRY_PAUSE, may_pass};
use crate::cli::data::import::feed::NeedsCopy;
use crate::cli::data::import::live::Live;
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};
use crate::replication::{Action, Batches, Place, Step, Write};

/// The command that reads a place, or with one more argument stores it.
const PLACE: [&[u8]; 4] = [b"RINGFORT", b"IMPORT", b"PLACE", b"ringfort-import"];

/// A command, after its database.
type Queued<'a> = (u64, &'a [Vec<u8>]);

/// Stands in front of an [`Applier`], which it asks to execute only what fits no transaction.
pub(super) struct Once<'a> {
    live: &'a Live<'a>,
    stream: u64,
    pub(super) batches: Batches,
}

impl<'a> Once<'a> {
    /// Reads the cluster's places in a stream. They are final, because `Follow` has ended the previous process's mark in all
    /// partitions, and has waited for its transactions.
    ///
    /// # Errors
    /// The cluster fails for long, or has half of a step ([`NeedsCopy`]).
    pub(super) fn start(live: &'a Live<'a>, stream: u64) -> anyhow::Result<Self> {
        let mut batches = Batches::default();
        for database in databases_in(live.cluster.databases()) {
            let reply = live.with_connection(|connection| {
                connection.call(&["SELECT", &database.to_string()])?;
                repeat(connection, &PLACE)
            })?;
            if let Some(place) =
                reply.as_bytes().and_then(Place::decode).filter(|place| place.stream == stream)
            {
                anyhow::ensure!(place.is_done, NeedsCopy("the import has ended within a command".to_owned()));
                batches.note_applied(database.into(), place.step);
            }
        }
        Ok(Self { live, stream, batches })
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
        Place { stream: self.stream, step, is_done: true }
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
        let place: Vec<Vec<u8>> = PLACE.iter().map(|word| word.to_vec()).chain([place.encode()]).collect();
        let (request, len) = encode(&[commands, &[(database, &place[..])]].concat());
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
                        return Ok(None);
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
