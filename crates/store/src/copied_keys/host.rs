//! `WithCopiedKeys`: fills a scratch store, executes a command there, and answers with what the command has changed.

use core::cell::RefCell;

use ringfort_ordered::{OrderedMap, OrderedSet, map::Entry};
use ringfort_resp::{Command, ReplyWriter};

use super::record::DecodedRecord;
use super::{MOVED_BYTES_MAX, encode_change, events_by_key};
use crate::commands::CopyOptions;
use crate::error::CommandError;
use crate::keyspace::changes::Change;
use crate::record::Record;
use crate::task::{BYTES_PER_STEP, Call, Pace, SEARCH};
use crate::types::element::Malformed;
use crate::{ApplyContext, Name, Store, Task};

impl Store {
    /// Like [`Store::apply_begin`], for a command some of whose keys lie in other stores, but changes nothing.
    ///
    /// `copied_keys` has three elements for each such key: its database as one byte, the key, and the record that
    /// [`Command::Export`] has returned, which is empty if the key does not exist. A copied key hides a key of this store.
    ///
    /// The reply is an array. The command's reply comes first, as a bulk string. For each key that the command would
    /// change, its database, the key and the argument for [`Command::Put`] follow. The reply is an error instead if a
    /// copied key is malformed, if the changes are too large, or if a [limit](Store::take_refusal) refuses the command.
    #[must_use]
    pub fn apply_with_copied_keys(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        copied_keys: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let (all_args, args_len, ctx) = ([args, copied_keys].concat(), args.len(), *ctx);
        self.turn_steps = steps;
        self.prepare(&ctx, Command::WithCopiedKeys, &all_args);
        self.count_args(&all_args);
        let store = self.new_scratch();
        self.begin_task(&all_args, reply, async move |host, call| {
            let (args, copied_keys) = call.args.split_at(args_len);
            let mut scratch =
                Scratch { store, host, ctx, steps, value_versions: OrderedMap::new(), counted_work: 0 };
            let done = scratch.run(command, args, copied_keys, call).await;
            host.borrow_mut().discard_scratch(scratch.store);
            done
        })
    }
}

/// One execution of a command in a scratch store.
struct Scratch<'a> {
    store: Store,
    host: &'a RefCell<Store>,
    ctx: ApplyContext,
    /// Steps per slice.
    steps: usize,
    /// All keys that were looked for, each with the version that it had if it is a large collection.
    value_versions: OrderedMap<Name<'a>, Option<u64>>,
    /// The work of `store` that has been added to that of the whole command.
    counted_work: usize,
}

impl<'a> Scratch<'a> {
    async fn run(
        &mut self,
        command: Command,
        args: &[&'a [u8]],
        copied_keys: &[&'a [u8]],
        call: &mut Call<'_>,
    ) -> Result<(), CommandError> {
        let (copied_keys, []) = copied_keys.as_chunks() else { return Err(Malformed.into()) };
        if !command.spec().has_keys() {
            return Err(CommandError::NotServed);
        }
        // The task has just copied the arguments.
        call.pace.spend(call.args.iter().map(|arg| arg.len()).sum::<usize>() / BYTES_PER_STEP).await;
        for copied_key in copied_keys {
            self.add_copied_key(copied_key, &mut call.pace).await?;
        }
        for name in names_of(command, args, &self.store) {
            self.add_own_key(name)?;
            call.pace.spend(SEARCH + self.take_work()).await;
        }
        let answer = self.execute(command, args, call).await;
        if let refusal @ Some(_) = self.store.take_refusal() {
            // The limit aborts the whole transaction, whose error quotes the reply of this command.
            self.host.borrow().note_refusal(refusal);
            call.reply.raw(&answer);
            return Ok(());
        }
        self.write_reply(&answer, call).await
    }

    async fn add_copied_key(
        &mut self,
        copied_key: &[&'a [u8]; 3],
        pace: &mut Pace,
    ) -> Result<(), CommandError> {
        let &[&[database], key, record] = copied_key else { return Err(Malformed.into()) };
        if !self.store.has_database(database) || key.len() > self.store.key_bytes_max() && !record.is_empty()
        {
            return Err(Malformed.into());
        }
        let name = Name { key, database };
        if let Some(decoded) = DecodedRecord::decode(&[record], pace).await? {
            let place = self.store.locate(name)?;
            decoded.put(&mut self.store, place, key);
        }
        let record = self.store.record_of(name);
        // Each hold has the time of its own grant. A key that exists for the transaction's other commands must not expire
        // on its way here, so the command runs just before that expiry.
        if let Some(record) =
            record.filter(|record| !self.store.is_importing() && record.is_expired(self.ctx.log_time_ms))
        {
            let first_expiry = record.expires_at_ms().into_iter().chain(record.field_expiry()).min();
            self.ctx.log_time_ms = first_expiry.unwrap_or(0).saturating_sub(1);
        }
        self.value_versions.insert(name, value_version_of(record));
        pace.spend(SEARCH + self.take_work()).await;
        Ok(())
    }

    /// Shares a key of the host, unless it is a copied key or was added before.
    fn add_own_key(&mut self, name: Name<'a>) -> Result<(), CommandError> {
        let Entry::Vacant(value_version) = self.value_versions.entry(name) else { return Ok(()) };
        let host = self.host.borrow();
        host.count_key(name.key);
        let record = host.find(host.locate(name)?, name.key);
        let record = record.filter(|record| !record.is_expired(host.expiry_time_ms()));
        value_version.insert(value_version_of(record));
        if let Some(record) = record {
            host.count_use(record);
            let place = self.store.locate(name)?;
            self.store.share_record(place, record);
        }
        Ok(())
    }

    /// Executes the command, and returns its reply.
    async fn execute(&mut self, command: Command, args: &[&[u8]], call: &mut Call<'_>) -> Vec<u8> {
        let (ctx, steps, mut answer) = (self.ctx, self.steps, Vec::new());
        let reply = &mut ReplyWriter::new(&mut answer, call.reply.protocol());
        self.store.record_changes(u16::MAX);
        if let Some(mut task) = self.with_host(|store| store.apply_begin(&ctx, command, args, steps, reply)) {
            answer = loop {
                call.pace.pause(task.unfinished_work()).await;
                if let Some(answer) = self.with_host(|store| task.resume(store)) {
                    break answer;
                }
            };
        }
        call.pace.spend(self.take_work()).await;
        answer
    }

    async fn write_reply(&mut self, answer: &[u8], call: &mut Call<'_>) -> Result<(), CommandError> {
        let changes = self.store.take_changes();
        let changed = self.changed_keys(&changes);
        call.reply.array(1 + 3 * changed.len());
        call.reply.bulk(answer);
        let mut bytes_left = MOVED_BYTES_MAX;
        for (name, events) in changed {
            call.pace.spend(SEARCH + events.len()).await;
            let change =
                encode_change(self.store.record_of(name), &events, bytes_left, &mut call.pace).await?;
            bytes_left = bytes_left.saturating_sub(change.len());
            call.reply.integer(name.database.into());
            call.reply.bulk(name.key);
            call.reply.bulk(&change);
        }
        Ok(())
    }

    /// The keys that the command has changed, in the order of their first events, each with its encoded events.
    fn changed_keys<'b>(&'b self, changes: &'b [Change]) -> Vec<(Name<'b>, Vec<u8>)> {
        let mut changed = events_by_key(changes);
        let with_events: OrderedSet<_> = changed.iter().map(|(name, _)| *name).collect();
        // XREADGROUP changes a stream without an event, but gives it a new version.
        for (name, value_version) in &self.value_versions {
            if !with_events.contains(name) && value_version_of(self.store.record_of(*name)) != *value_version
            {
                changed.push((*name, Vec::new()));
            }
        }
        changed
    }

    fn with_host<T>(&mut self, execute: impl FnOnce(&mut Store) -> T) -> T {
        self.store.with_host(&mut self.host.borrow_mut(), execute)
    }

    /// Returns the work of the scratch store since the last call.
    fn take_work(&mut self) -> usize {
        self.store.work().wrapping_sub(core::mem::replace(&mut self.counted_work, self.store.work()))
    }
}

/// The keys of a command that `store` is about to execute.
pub(super) fn names_of<'a>(command: Command, args: &[&'a [u8]], store: &Store) -> Vec<Name<'a>> {
    let keys = command.spec().keys_among(1 + args.len(), |i| args[i - 1]);
    let mut names: Vec<_> = keys.map(|i| Name { key: args[i - 1], database: store.database }).collect();
    if let (Command::Copy, [_, target]) = (command, &mut names[..]) {
        match CopyOptions::parse(&args[2..], store.database, store.rules) {
            Ok(options) => target.database = options.database,
            // The command fails before it looks at a key, and the caller cannot know in which database that would be.
            Err(_) => names.clear(),
        }
    }
    names
}

fn value_version_of(record: Option<Record<'_>>) -> Option<u64> {
    Some(record?.large()?.value_version)
}
