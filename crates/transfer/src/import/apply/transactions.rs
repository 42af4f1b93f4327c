//! Executes the transactions of one stream, each exactly once.
//!
//! A transaction ends by storing its [`Place`] in the stream. The cluster discards such a transaction if any of its commands
//! fails. The place also tells whether it was committed: after a lost answer, and with `--state` after a restart.
//!
//! # Invariants
//! - With `--state`, each transaction finds the place of the one before, or else the cluster has gone back.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, write_command};
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::process::pause;
use ringfort_wire::following::databases_in;

use super::repeat;
use crate::import::cluster::{DEADLINE, RETRY_PAUSE, may_pass};
use crate::import::cluster_history::LOST_WRITES;
use crate::import::core::{Place, Step};
use crate::import::feed::NeedsCopy;
use crate::import::live::{Live, uptime};
use crate::import::state::KeptStream;

/// The key whose partition has the places that a restart reads.
const PLACE_KEY: &[u8] = b"ringfort-import";

/// The commands of one transaction.
#[derive(Default)]
pub(super) struct Request {
    bytes: Vec<u8>,
    len: usize,
    selected: Option<u64>,
}

/// How an EXEC has ended.
pub(super) enum Outcome {
    /// The replies, with one for each SELECT.
    Committed(Vec<Value>),
    /// Nothing was changed, because of this error.
    Discarded(String),
    Unknown,
}

/// The transactions of one stream.
pub(in crate::import) struct Transactions<'a> {
    live: &'a Live<'a>,
    /// The stream in the folder of `--state`, if there is one.
    kept: Option<&'a KeptStream>,
    /// The number that tells this stream's places from others.
    id: u64,
}

/// Reads the cluster's places, by database. They are final, because `Follow` has ended the previous process's mark in all
/// partitions, and has waited for its transactions.
///
/// # Errors
/// The cluster fails for long.
pub(in crate::import) fn read_places(live: &Live<'_>) -> anyhow::Result<OrderedMap<u64, Place>> {
    let mut places = OrderedMap::new();
    for database in databases_in(live.cluster.databases()).map(u64::from) {
        let place = live.cluster.with_connection(|connection| read_place(connection, database, PLACE_KEY))?;
        places.extend(place.map(|place| (database, place)));
    }
    Ok(places)
}

impl<'a> Transactions<'a> {
    pub(in crate::import) fn new(live: &'a Live<'a>, kept: Option<&'a KeptStream>) -> Self {
        Self { live, kept, id: kept.map_or_else(ringfort_net::system::random, |kept| kept.id) }
    }

    /// Stores in each database whether it has all of the stream's copy, which belongs to `offset`.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(in crate::import) fn store_copy(self, offset: u64, is_done: bool) -> anyhow::Result<()> {
        databases_in(self.live.cluster.databases())
            .try_for_each(|database| self.store(database.into(), Step { offset, number: 0 }, is_done))
    }

    /// With `--state`, stores the place of a step that runs outside any transaction.
    pub(super) fn store(&self, database: u64, step: Step, is_done: bool) -> anyhow::Result<()> {
        if self.kept.is_none() {
            return Ok(());
        }
        let place = Place { is_done, ..self.done(step) };
        let Some(error) = self.commit(Request::default(), database, None, place)? else { return Ok(()) };
        anyhow::bail!("the cluster answers: {}", escape(&error))
    }

    /// The place after a step.
    pub(super) fn done(&self, step: Step) -> Place {
        let source = self.kept.and_then(|kept| Place::pack_id(&kept.replication_id.lock()));
        Place { stream: self.id, step, is_done: true, source }
    }

    /// Executes `request`, and stores `place` in `database`. Returns the error if the transaction was discarded.
    ///
    /// Without `--state` the place goes to the partition of `key`, which the transaction needs anyway.
    pub(super) fn commit(
        &self,
        mut request: Request,
        database: u64,
        key: Option<&[u8]>,
        place: Place,
    ) -> anyhow::Result<Option<String>> {
        let live = self.live;
        let key = key.filter(|_| self.kept.is_none()).unwrap_or(PLACE_KEY);
        request.read_place(database, key);
        request.push(database, &[b"RINGFORT", &b"IMPORT"[..], b"PLACE", key, &place.encode()]);
        let _turn = live.cluster.lock_place(live.loader.implied_tags().slot_in(database as u8, key));
        let started = uptime();
        live.cluster.with_connection(|connection| {
            let found = loop {
                match request.execute(connection)? {
                    Outcome::Discarded(error) => return Ok(Some(error)),
                    Outcome::Committed(replies) => {
                        break replies.iter().nth_back(1).and_then(Value::as_bytes).and_then(Place::decode);
                    }
                    // The nodes end the transaction of a proxy that is paused or cut off, and soon forget how. After the
                    // deadline, it may still be under way.
                    Outcome::Unknown if uptime() < started + DEADLINE => {
                        if read_place(connection, database, key)? == Some(place) {
                            self.note(database, place.step);
                            return Ok(None);
                        }
                    }
                    Outcome::Unknown => {
                        anyhow::bail!("the outcome of a transaction in the cluster is unknown")
                    }
                }
            };
            let last = self.note(database, place.step);
            if last.is_some() && last != found.filter(|found| found.stream == self.id).map(|found| found.step)
            {
                live.note_lost_writes()?;
                anyhow::bail!(NeedsCopy(LOST_WRITES.to_owned()));
            }
            Ok(None)
        })
    }

    /// With `--state`, notes the step that a database has reached, and returns the one before.
    fn note(&self, database: u64, step: Step) -> Option<Step> {
        self.kept?.places.lock().insert(database, step)
    }
}

impl Request {
    /// Adds a command, behind a SELECT if that is needed.
    pub(super) fn push(&mut self, database: u64, args: &[impl AsRef<[u8]>]) {
        if self.selected.replace(database) != Some(database) {
            write_command(&["SELECT", &database.to_string()], &mut self.bytes);
            self.len += 1;
        }
        write_command(args, &mut self.bytes);
        self.len += 1;
    }

    /// Adds the command that returns the place in the partition of `key`. It counts as a write, so the transaction's reads
    /// also see the keys that are due.
    pub(super) fn read_place(&mut self, database: u64, key: &[u8]) {
        self.push(database, &[b"RINGFORT", &b"IMPORT"[..], b"PLACE", key]);
    }

    /// Sends the commands between MULTI and EXEC, and repeats that while the cluster refuses them for now.
    pub(super) fn execute(&self, connection: &mut Client) -> anyhow::Result<Outcome> {
        let bytes = [&self.bytes[..], b"*1\r\n$4\r\nEXEC\r\n"].concat();
        let started_us = SystemClock.now().boot_us;
        loop {
            // Behind a refused MULTI, the commands would run one by one.
            connection.call(&["MULTI"]).context("the cluster")?;
            let mut replies = connection.exchange(&bytes, self.len + 1)?;
            let error = match replies.pop().context("a reply is missing")? {
                Value::Array(executed) => return Ok(Outcome::Committed(executed)),
                Value::Error(error) => error,
                other => {
                    anyhow::bail!("the cluster answers a transaction: {}", escape(&format!("{other:?}")))
                }
            };
            if ErrorClass::of_cause(&error) == ErrorClass::OutcomeUnknown {
                return Ok(Outcome::Unknown);
            }
            // An error in queueing says more than that of EXEC.
            let cause = replies.iter().find_map(Value::as_error).unwrap_or(&error);
            if !may_pass(cause, started_us) {
                return Ok(Outcome::Discarded(cause.to_owned()));
            }
            pause(RETRY_PAUSE);
        }
    }
}

fn read_place(connection: &mut Client, database: u64, key: &[u8]) -> anyhow::Result<Option<Place>> {
    connection.call(&["SELECT", &database.to_string()])?;
    Ok(repeat(connection, &[b"RINGFORT", b"IMPORT", b"PLACE", key])?.as_bytes().and_then(Place::decode))
}
