//! Applies the spooled stream of one primary to the cluster, in [rounds](Round).
//!
//! # Invariants
//! - A command is sent again only after an error that says that it was not executed.
//! - A round is complete before the next one starts, and before a command that concerns whole databases.
//! - The feed's applied offset passes a command only when the cluster has acknowledged it.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use ringfort_resp::internal::{ErrorClass, Rejection};
use ringfort_resp::reply::Value;
use ringfort_resp::{parse_i64, write_command};
use ringfort_ring::{SLOTS, UNSHARDED_DATABASES};
use ringfort_wire::following::databases_in;

use super::cluster::{RETRY_PAUSE, may_pass};
use super::live::Live;
use super::receive::Feed;
use crate::cli::access::client::Client;
use crate::cli::access::find::in_parallel;
use crate::cli::data::load::Slots;
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};
use crate::replication::{Action, Rewriter, Round, Write};

/// Bytes of the stream that are read at once.
const READ_BYTES: usize = 256 << 10;
/// Longest wait for the stream, after which the thread checks whether the import has ended.
const READ_WAIT: Duration = Duration::from_millis(100);
/// Most connections for writes over several slots. A proxy runs one such write of a connection at a time.
const CONNECTIONS_MAX: usize = 8;
/// Slots, and keys of each, that one step of a flush removes.
const FLUSHED_SLOTS: usize = 128;
const FLUSHED_KEYS: &str = "256";
/// Most deletions that are sent before their replies are read.
const DELETIONS_MAX: usize = 1 << 15;
/// The count with which CLUSTER GETKEYSINSLOT lists a whole slot, or else fails.
const ALL_KEYS: &str = "2147483647";

/// Writes that are executed wholly or not at all.
type Group = Vec<Write>;

/// The applying side of one primary.
pub(super) struct Applier<'a> {
    live: &'a Live<'a>,
    feed: &'a Feed<'a>,
    round: Round,
    /// The writes so far to keys outside the primary's slots.
    misplaced: u64,
}

impl<'a> Applier<'a> {
    pub(super) fn new(live: &'a Live<'a>, feed: &'a Feed<'a>) -> Self {
        Self { live, feed, round: Round::new(live.loader.implied_tags()), misplaced: 0 }
    }

    /// Applies the stream until the import ends.
    ///
    /// # Errors
    /// A command cannot be applied, so that the cluster would differ from the source.
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        let (mut rewriter, mut buffer) = (Rewriter::default(), vec![0; READ_BYTES]);
        while !self.live.is_over() {
            let len =
                self.feed.spool.read(&mut buffer, READ_WAIT).context("cannot read the spooled stream")?;
            rewriter.push(&buffer[..len]);
            // Redis before 7.0 sends relative expiries, which count from about the time of their arrival.
            let (now_ms, mut commands) =
                (SystemClock.now().wall_ms.saturating_sub(self.feed.lag().1 / 1000), 0);
            while let Some(actions) = rewriter.next_command(now_ms)? {
                commands += u64::from(!actions.is_empty());
                actions.into_iter().try_for_each(|action| self.take(action))?;
            }
            self.end_round()?;
            self.live.commands.fetch_add(commands, SeqCst);
            self.feed.applied.store(self.feed.start.load(SeqCst) + rewriter.decoded_bytes(), SeqCst);
        }
        Ok(())
    }

    fn take(&mut self, action: Action) -> anyhow::Result<()> {
        if self.live.is_promoted.load(SeqCst) {
            self.live.report_late(&if let Action::Write(write) = action {
                write.describe()
            } else {
                "a command".into()
            });
            return Ok(());
        }
        match action {
            Action::Write(write) => return self.add(write),
            Action::Unsupported(what) => {
                return self.live.skip(&format!("Ringfort lacks the command of {what}"));
            }
            _ => self.end_round()?,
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
            Action::Flush(database) => {
                self.live.followed(database).try_for_each(|database| self.flush(database))
            }
            Action::Swap(one, other) => self.swap(one, other),
            _ => Ok(()),
        }
    }

    /// Gives a write the cluster's databases, and adds it to the round.
    fn add(&mut self, mut write: Write) -> anyhow::Result<()> {
        // A server refuses a command whose keys are in several slots, except MSETEX, which is divided by now.
        if !write.keys().all(|key| self.feed.primary.slots.serves(key)) {
            return self.leave_out(&write);
        }
        let Some(database) = self.live.database(write.database)? else { return Ok(()) };
        write.database = database.into();
        if let Some(at) = write.target_at {
            let target = parse_i64(&write.args[at]).unwrap_or_default().cast_unsigned();
            let Some(target) = self.live.database(target)? else { return Ok(()) };
            write.args[at] = target.to_string().into_bytes();
        }
        while let Err(refused) = self.round.add(write) {
            self.end_round()?;
            write = refused;
        }
        Ok(())
    }

    /// Passes over a write outside the primary's slots. No client sees its result, unless the slot is moving here.
    fn leave_out(&mut self, write: &Write) -> anyhow::Result<()> {
        self.misplaced += 1;
        // The cut-over checks the slots in any case. These checks only end a doomed import sooner.
        if self.misplaced.is_power_of_two() {
            self.live.source.check_unchanged()?;
        }
        if self.misplaced == 1 {
            let (address, what) = (&self.feed.primary.address, write.describe());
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
        let Value::Error(error) = reply else { return Ok(()) };
        let what = format!(
            "the cluster answers {} in database {}: {}",
            write.describe(),
            write.database,
            escape(error)
        );
        self.live.skip_refused(&what, error)
    }

    /// Removes this primary's keys from a database of the cluster.
    fn flush(&self, database: u8) -> anyhow::Result<()> {
        let is_only_primary = self.live.source.primaries.len() == 1;
        anyhow::ensure!(
            is_only_primary || !UNSHARDED_DATABASES.contains(&database),
            "it has flushed its slots, which database {database} cannot tell from those of the other primaries"
        );
        self.live.with_connection(|connection| {
            connection.call(&["SELECT", &database.to_string()])?;
            if is_only_primary {
                return repeat(connection, &[b"FLUSHDB"]).map(drop);
            }
            let own = &self.feed.primary.slots;
            let mut slots: Vec<u16> = (0..SLOTS).filter(|slot| own.contains(*slot)).collect();
            // The slot of an implied tag has keys of every primary. Those that stay would hide the rest of a partial list.
            for (prefix, shared) in self.live.loader.implied_tags().iter() {
                slots.retain(|slot| *slot != shared.0);
                empty_slots(connection, own, &[shared.0], ALL_KEYS).with_context(|| {
                    format!("it has flushed its slots, and its keys with the implied tag {prefix:?} cannot be removed")
                })?;
            }
            slots.chunks(FLUSHED_SLOTS).try_for_each(|slots| empty_slots(connection, own, slots, FLUSHED_KEYS))
        })
    }

    fn swap(&self, one: u64, other: u64) -> anyhow::Result<()> {
        let (Some(one), Some(other)) = (self.live.database(one)?, self.live.database(other)?) else {
            anyhow::bail!("it has swapped a database that is not imported")
        };
        // After an error some partitions may have swapped, so the command cannot be sent again.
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
        // After these errors the import cannot go on, whatever `--skip-unsupported` says.
        let is_final = matches!(
            ErrorClass::of_cause(error),
            ErrorClass::NoPerm
                | ErrorClass::NoAuth
                | ErrorClass::OutOfMemory { .. }
                | ErrorClass::OutcomeUnknown
                | ErrorClass::ReadOnly
                | ErrorClass::Rejected(Rejection::NotFollowing)
        );
        anyhow::ensure!(!is_final && !may_pass(error, SystemClock.now().boot_us), "{what}");
        self.skip(what)
    }

    /// The cluster's databases that a flush of one of the source's concerns, or with `None` a flush of all.
    fn followed(&self, source: Option<u64>) -> impl Iterator<Item = u8> {
        let sources = *self.sources.lock();
        databases_in(self.cluster.databases())
            .filter(move |database| source.is_none() || sources[usize::from(*database)] == source)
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

/// Removes the keys of the primary that has `own` from some slots of the selected database, listing `count` at a time.
/// SCAN would hide the keys that are due, which must go too.
fn empty_slots(connection: &mut Client, own: &Slots, slots: &[u16], count: &str) -> anyhow::Result<()> {
    let (mut lists, mut started_us) = (Vec::new(), SystemClock.now().boot_us);
    for slot in slots {
        write_command(&["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), count], &mut lists);
    }
    loop {
        let (mut replies, mut deletions, mut len) =
            (connection.exchange(&lists, slots.len())?, Vec::new(), 0);
        let keys = replies.iter().filter_map(Value::elements).flatten().filter_map(Value::as_bytes);
        for key in keys.filter(|key| own.serves(key)).take(DELETIONS_MAX) {
            write_command(&[&b"UNLINK"[..], key], &mut deletions);
            len += 1;
        }
        replies.extend(connection.exchange(&deletions, len)?);
        match replies.iter().find_map(Value::as_error) {
            None if len == 0 => return Ok(()),
            None => started_us = SystemClock.now().boot_us,
            Some(error) if may_pass(error, started_us) => pause(RETRY_PAUSE),
            Some(error) => anyhow::bail!("the cluster answers: {}", escape(error)),
        }
    }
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
