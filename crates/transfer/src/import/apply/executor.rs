//! Executes the changes of a stream so that readers see the source's transactions whole.
//!
//! Whatever has arrived runs as one transaction for each [batch](plan). A batch that the cluster refuses is halved, and a
//! single change that it refuses runs alone, perhaps as many commands.
//!
//! # Invariants
//! - While a database has only a part of a transaction or command of the source, it answers reads with `LOADING`.
//! - With `--state`, a step that is not safe to repeat is committed with its place, or runs behind a place that is not done.
//!   A restart that finds such a place takes a new copy.

use std::cell::RefCell;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_ordered::OrderedMap;
use ringfort_resp::commands::is_option;
use ringfort_resp::reply::Value;
use ringfort_resp::{Command, ErrorClass, Rejection};
use ringfort_store::VALUE_BYTES_MAX;
use ringfort_toolkit::access::client::Client;
use ringfort_wire::following::databases_in;

use super::transactions::{Outcome, Request, Transactions};
use super::{is_final, try_repeat};
use crate::import::core::{Change, Entry, ListEnds, Task, Write, halve, plan};
use crate::import::feed::Feed;
use crate::import::live::Live;
use crate::import::state::KeptStream;
use crate::import::{flush, large_keys};

/// Most bytes of several writes in one transaction. A larger one would hold its slots for seconds, in other databases too.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Executes the changes of one primary.
pub(super) struct Executor<'a> {
    live: &'a Live<'a>,
    feed: &'a Feed<'a>,
    transactions: Transactions<'a>,
    /// For each transaction of the present run that has changed anything, the number of its complete entries.
    begun: RefCell<OrderedMap<u64, usize>>,
}

impl<'a> Executor<'a> {
    pub(super) fn new(live: &'a Live<'a>, feed: &'a Feed<'a>, kept: Option<&'a KeptStream>) -> Self {
        Self { live, feed, transactions: Transactions::new(live, kept), begun: RefCell::default() }
    }

    /// Executes whole transactions. The databases that it hides stay so until [`Executor::reveal`].
    pub(super) fn run(&self, entries: &[Entry]) -> anyhow::Result<()> {
        let was_whole = self.hidden() == 0;
        let outcome = plan(entries).into_iter().try_for_each(|task| match task {
            Task::Hide(databases) => self.hide(databases),
            Task::Batch(batch) => self.execute(&batch),
            Task::Alone(entry) => self.execute_alone(entry),
        });
        let begun = self.begun.take();
        let is_partial = |all: &[Entry]| begun.get(&all[0].transaction).is_some_and(|len| *len < all.len());
        let mut transactions = entries.chunk_by(|one, next| one.transaction == next.transaction);
        // An import that stops between two transactions leaves its databases readable.
        if outcome.is_err() && was_whole && !transactions.any(is_partial) {
            // The first error is the cause, and the one to report.
            drop(self.reveal());
        }
        outcome
    }

    /// The set of the databases that refuse reads because of this primary.
    pub(super) fn hidden(&self) -> u32 {
        self.live.cluster.loading(self.live.index_of(self.feed))
    }

    pub(super) fn reveal(&self) -> anyhow::Result<()> {
        self.set_hidden(0)
    }

    pub(super) fn hide(&self, databases: u32) -> anyhow::Result<()> {
        self.set_hidden(self.hidden() | databases)
    }

    /// Prepares for a change that takes several commands.
    fn begin_pieces(&self, entry: &Entry) -> anyhow::Result<()> {
        self.begun.borrow_mut().entry(entry.transaction).or_default();
        self.hide(entry.change.databases())
    }

    fn note_complete(&self, entry: &Entry) {
        *self.begun.borrow_mut().entry(entry.transaction).or_default() += 1;
    }

    fn set_hidden(&self, databases: u32) -> anyhow::Result<()> {
        if databases == self.hidden() {
            return Ok(());
        }
        self.live.cluster.set_loading([self.live.index_of(self.feed)], databases)
    }

    fn execute(&self, batch: &[&Entry]) -> anyhow::Result<()> {
        if self.commit(batch)? {
            batch.iter().for_each(|entry| self.note_complete(entry));
            return Ok(());
        }
        let Some(halves) = halve(batch) else { return self.execute_alone(batch[0]) };
        self.hide(halves.hidden)?;
        halves.batches.into_iter().try_for_each(|half| self.execute(half))
    }

    /// Executes a batch as one transaction. Returns `false` if it meets a limit or a command fails, so that nothing changed.
    fn commit(&self, batch: &[&Entry]) -> anyhow::Result<bool> {
        let bytes: usize = batch.iter().filter_map(|entry| write_of(entry)).map(Write::request_bytes).sum();
        if batch.len() > 1 && bytes > BATCH_BYTES_MAX {
            return Ok(false);
        }
        let mut lists = self.read_lists(batch)?;
        let mut request = Request::default();
        for Entry { change, .. } in batch {
            match (lists.follow(change), change) {
                (Some(writes), _) => {
                    writes.iter().for_each(|write| request.push(write.database, &write.args))
                }
                (_, Change::Write(write)) => request.push(write.database, &write.args),
                (_, Change::Flush(set)) => {
                    databases_in(*set).for_each(|it| request.push(it.into(), &["FLUSHDB"]))
                }
                (_, Change::Swap(one, other)) => request.push((*one).into(), &swap(*one, *other)),
                (_, Change::FlushPrimary(_) | Change::Function(_)) => unreachable!("no batch has {change:?}"),
            }
        }
        let last = batch.last().expect("a batch has a change");
        let key = write_of(last).and_then(|write| write.keys().next());
        let place = self.transactions.done(last.step);
        let Some(error) = self.transactions.commit(request, self.database_of(last), key, place)? else {
            return Ok(true);
        };
        // The halves of a batch may still fit into memory, one after the other.
        let is_full = matches!(ErrorClass::of_cause(&error), ErrorClass::OutOfMemory { .. });
        anyhow::ensure!(is_full || !is_final(&error), "the cluster answers: {}", escape(&error));
        Ok(false)
    }

    /// Reads the ends of the lists from which a batch moves elements. Without those, its moves are only slower.
    fn read_lists<'b>(&self, batch: &[&'b Entry]) -> anyhow::Result<ListEnds<'b>> {
        let mut lists = ListEnds::default();
        let wanted = ListEnds::wanted(batch, self.live.loader.implied_tags());
        let Some(&(database, key)) = wanted.keys().next() else { return Ok(lists) };
        let mut request = Request::default();
        for (&(database, key), count) in &wanted {
            request.push(database, &[b"LLEN", key]);
            request.push(database, &[b"LRANGE", key, b"0", (count - 1).to_string().as_bytes()]);
            request.push(database, &[b"LRANGE", key, format!("-{count}").as_bytes(), b"-1"]);
        }
        request.read_place(database, key);
        if let Outcome::Committed(mut replies) =
            self.live.cluster.with_connection(|it| request.execute(it))?
        {
            // Only SELECT answers with a status.
            replies.retain(|reply| !matches!(reply, Value::Simple(_)));
            for (name, [len, first, last]) in wanted.into_keys().zip(replies.as_chunks::<3>().0) {
                let ends = (large_keys::texts_of(first), large_keys::texts_of(last));
                if let (Some(len), (Ok(first), Ok(last))) = (len.as_integer(), ends) {
                    lists.insert(name, len as usize, &first, &last);
                }
            }
        }
        Ok(lists)
    }

    fn execute_alone(&self, entry: &Entry) -> anyhow::Result<()> {
        let (live, database) = (self.live, self.database_of(entry));
        // A restart repeats a step only if no later one has run.
        let is_safe_to_repeat = match &entry.change {
            Change::Write(write) => matches!(write.spec.command, Command::Set | Command::Restore),
            Change::Swap(..) => false,
            Change::Flush(_) | Change::FlushPrimary(_) | Change::Function(_) => true,
        };
        if !is_safe_to_repeat {
            self.transactions.store(database, entry.step, false)?;
        }
        match &entry.change {
            Change::Write(write) => self.write_alone(write, entry)?,
            Change::Flush(databases) | Change::FlushPrimary(databases) => {
                self.begin_pieces(entry)?;
                databases_in(*databases).try_for_each(|it| flush::run(live, it, &self.feed.primary.slots))?;
            }
            // After an error the databases may be swapped, so the command cannot be sent again.
            Change::Swap(one, other) => live
                .cluster
                .with_connection(|connection| connection.call(&swap(*one, *other)).map(drop))
                .with_context(|| format!("SWAPDB {one} {other} in the cluster"))?,
            Change::Function(args) => {
                live.cluster.with_connection(|connection| {
                    live.libraries.lock().apply(live, connection, live.index_of(self.feed), args)
                })?;
            }
        }
        self.note_complete(entry);
        self.transactions.store(database, entry.step, true)
    }

    /// Executes a write for `entry` outside any transaction, and if need be in pieces.
    fn write_alone(&self, write: &Write, entry: &Entry) -> anyhow::Result<()> {
        let (live, what) = (self.live, write.describe());
        if !write.fits_a_request() {
            return if write.spec.command == Command::Restore {
                self.begin_pieces(entry)?;
                large_keys::restore(live, write)
            } else if write.args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) {
                let mib = VALUE_BYTES_MAX >> 20;
                live.skip(&format!("{what} has a value above {mib} MiB, which Ringfort cannot hold"))
            } else {
                live.copy_again(format!("{what} is too large for one request"))
            };
        }
        let refusal = live.cluster.with_connection(|connection| {
            if !write.crosses_batches() {
                let refusal = send(connection, write)?;
                if !(write.spans_slots(live.loader.implied_tags())
                    && refusal.as_deref().is_some_and(may_be_limit))
                {
                    return Ok(refusal);
                }
            }
            self.begin_pieces(entry)?;
            large_keys::execute(live, connection, write)
        })?;
        let Some(error) = refusal else { return Ok(()) };
        let why = format!("the cluster answers {what} in database {}: {}", write.database, escape(&error));
        if is_final(&error) {
            anyhow::bail!(why)
        } else if may_need_copy(write) {
            live.copy_again(why)
        } else if write.spec.command.is_json() && ErrorClass::of_cause(&error) != ErrorClass::WrongType {
            live.need_whole_value(&why)?;
            self.write_alone(&write.replaced(Command::Del, &[&write.args[1]]), entry)
        } else {
            live.skip(&why)
        }
    }

    /// The database that stores the place of an entry.
    fn database_of(&self, entry: &Entry) -> u64 {
        entry.change.database().unwrap_or_else(|| self.live.cluster.databases().trailing_zeros().into())
    }
}

fn write_of(entry: &Entry) -> Option<&Write> {
    if let Change::Write(write) = &entry.change { Some(write) } else { None }
}

fn swap(one: u8, other: u8) -> [String; 3] {
    ["SWAPDB".to_owned(), one.to_string(), other.to_string()]
}

/// Sends a write as it is. Returns the text of a refusal.
fn send(connection: &mut Client, write: &Write) -> anyhow::Result<Option<String>> {
    connection.call(&["SELECT", &write.database.to_string()])?;
    Ok(try_repeat(connection, &write.args)?.as_error().map(str::to_owned))
}

/// Whether a write over several slots may have got this error because it copies too much between them.
fn may_be_limit(error: &str) -> bool {
    let is_invalid = matches!(
        ErrorClass::of_cause(error),
        ErrorClass::WrongType | ErrorClass::Rejected(Rejection::Syntax)
    );
    !is_invalid && !is_final(error)
}

/// Whether a write takes a new copy if the cluster refuses it. The patterns of SORT read keys that the command does not name,
/// and Ringfort lacks Valkey's search in a polygon.
pub(super) fn may_need_copy(write: &Write) -> bool {
    match write.spec.command {
        Command::Sort => write.args[2..].iter().any(|arg| arg.contains(&b'*')),
        Command::GeoSearchStore => write.args[3..].iter().any(|arg| is_option(arg, "bypolygon")),
        _ => false,
    }
}
