//! Finds out whether the user may delete the cluster's keys and write a file's, before a load changes anything.
//!
//! ACL DRYRUN is for administrators. But a server also judges each command that is queued after MULTI, and DISCARD then
//! executes none.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_ordered::OrderedMap;
use ringfort_rdb::Value;
use ringfort_resp::{Command, ErrorClass};
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::access::find;
use ringfort_toolkit::status::{NodeState, Status};
use ringfort_toolkit::terminal::progress::Total;

use super::commands::{self, Batch, Sink};
use super::records::Item;
use super::{Content, Input, KeyRecord, Loader};

/// A key that only a pattern for all keys is likely to match.
const UNUSUAL_KEY: &[u8] = b"\x01\xfe";
/// Bytes of commands that are queued at a time.
const QUEUE_BYTES: usize = 32 << 10;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The commands that a load will send, by name, each with one of its keys.
#[derive(Default)]
pub(super) struct NeededCommands(OrderedMap<&'static str, (Command, Vec<u8>)>);

impl NeededCommands {
    /// Adds the commands that store `record`.
    pub(super) fn add(&mut self, record: &KeyRecord) -> anyhow::Result<()> {
        let Some(value) = record.value.large() else {
            return self.command(first_command(record), &[&record.key]);
        };
        commands::write(record, self)?;
        commands::length(value).map_or(Ok(()), |(length, _)| self.command(length, &[&record.key]))
    }
}

impl Sink for NeededCommands {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
        self.0.entry(command.spec().name).or_insert_with(|| (command, args[0].to_vec()));
        Ok(())
    }
}

/// The command with which the writer begins to store `record`.
fn first_command(record: &KeyRecord) -> Command {
    match &record.value {
        value if value.large().is_some() => Command::Unlink,
        Content::Plain(Value::String(_)) if record.expires_ms.is_none() => Command::MSet,
        Content::Plain(Value::String(_)) => Command::Set,
        _ => Command::Restore,
    }
}

impl Loader<'_> {
    /// Checks the right to send the `needed` commands for all keys of `files`, and FLUSHDB if the load `will_delete`. Leaves
    /// each file at its start.
    ///
    /// # Errors
    /// A right is missing, or no node answers.
    pub(super) fn check_rights(
        &self,
        status: &Status,
        needed: &NeededCommands,
        files: &mut [Input],
        will_delete: bool,
    ) -> anyhow::Result<()> {
        let mut running = status.nodes.iter().filter(|node| node.state == NodeState::Up);
        let mut client =
            running.find_map(|node| find::connect(&node.client).ok()).context("no node answers")?;
        if client.call(&["MULTI"]).and_then(|_| client.call(&["DISCARD"])).is_err() {
            let text =
                "without +multi and +discard, the right to write the keys is not checked before the deletion";
            if will_delete {
                self.progress.warn(text);
            }
            return Ok(());
        }
        let mut queue = Queue { client, batch: Batch::default() };
        if will_delete {
            // The functions are replaced before the deletion, so it must not be refused either.
            queue.batch.command(Command::FlushDb, &[])?;
            if let Some(denial) = queue.first_denial()? {
                anyhow::bail!("the existing keys could not be deleted: {denial}");
            }
        } else {
            // Queued writes would wait for the end of a CLIENT PAUSE, so only a user with key patterns sends them.
            queue.push(Command::Exists, UNUSUAL_KEY)?;
            if queue.first_denial()?.is_none() {
                return Ok(());
            }
        }
        needed.0.values().try_for_each(|(command, _)| queue.push(*command, UNUSUAL_KEY))?;
        if queue.first_denial()?.is_none() {
            return Ok(());
        }
        // The user lacks a command or has key patterns, which is rare enough to read the files once more.
        needed.0.values().try_for_each(|(command, key)| queue.push(*command, key))?;
        self.progress.phase("checking", Total::Unknown);
        self.read_all(files, |item| match item {
            Item::Key(_, record) => queue.push(first_command(record), &record.key),
            _ => Ok(()),
        })?;
        queue.check()
    }
}

/// Commands that a node is to judge without executing them.
struct Queue {
    client: Client,
    batch: Batch,
}

impl Queue {
    fn push(&mut self, command: Command, key: &[u8]) -> anyhow::Result<()> {
        let mut args = vec![key];
        args.resize(usize::from(command.spec().arity.unsigned_abs()) - 1, b"0");
        self.batch.command(command, &args)?;
        if self.batch.bytes.len() < QUEUE_BYTES { Ok(()) } else { self.check() }
    }

    fn check(&mut self) -> anyhow::Result<()> {
        self.first_denial()?.map_or(Ok(()), |denial| anyhow::bail!("the keys could not be written: {denial}"))
    }

    /// Sends and discards the commands. Errors other than a denial, such as MOVED, say nothing about rights.
    fn first_denial(&mut self) -> anyhow::Result<Option<String>> {
        // Wait for this reply: if MULTI were refused, the commands behind it would be executed.
        self.client.call(&["MULTI"])?;
        let batch = std::mem::take(&mut self.batch);
        let replies = self.client.pipeline(&batch.bytes, batch.len, REPLY_TIMEOUT)?;
        self.client.call(&["DISCARD"])?;
        Ok(replies
            .iter()
            .filter_map(|reply| reply.as_error())
            .find(|error| ErrorClass::of_text(error) == ErrorClass::NoPerm)
            .map(escape))
    }
}
