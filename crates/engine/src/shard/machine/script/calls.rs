//! `redis.call` in a partition: confines a script's commands to its slots, and executes them on the store.

use super::super::transaction::is_usage;
use super::super::undo::{self, Abort, Limit};
use super::super::{OUT_OF_MEMORY, next_seed};
use super::cross_slot::{cross_slots, needs_log, sees_other_slots};
use super::effects::Effects;
use super::{FirstSlot, Grant, NO_SLOT, OtherSlots, ScriptContext};
use crate::shard::machine::{legacy, unchanged};
use ringfort_lua::{Answered, Exceeded, Host, LogLevel};
use ringfort_ordered::OrderedSet;
use ringfort_resp::scan::{CursorFormat, check_cursor};
use ringfort_resp::{
    Command, CommandSpec, Cursor, Protocol, ReplyWriter, ScanArgs, Scope, parse_i64, reply, sort_leaves_slot,
};
use ringfort_ring::{ImpliedTags, SLOTS, Slot, UNSHARDED_DATABASES};
use ringfort_session::script_client::{NOT_ALLOWED, STEPS_PER_UNIT, ScriptClient, TOO_MANY_MESSAGES};
use ringfort_store::{ApplyContext, ExpiredKey, Moment, Name, ReadContext, Store, Task};
use ringfort_wire::Sequence;
use ringfort_wire::carried::reports;
use ringfort_wire::monitored::ListBuilder;

/// Logical bytes of growth for which a script is charged a unit. That bounds what a run adds without `maxmemory`: COPY of a large
/// collection is next to no work, but every snapshot has to write the copy.
const GROWN_BYTES_PER_UNIT: u64 = 64;

/// Key bytes charged as one step for computing the key's slot.
const KEY_BYTES_PER_STEP: usize = 16;

/// Cap on one command's charge for work, and on its charge for growth, so that their sum fits a `u32`. About a minute
/// of work.
const CHARGE_MAX: u64 = u32::MAX as u64 / 2;

/// Reply bytes charged as one step for copying.
const REPLY_BYTES_PER_STEP: usize = 64;

const OTHER_SLOT: &str = "CROSSSLOT Script attempted to access keys that do not hash to the same slot; give them one hash tag, and pass one in KEYS";
const NO_PARTITION: &str = "CROSSSLOT A script sees only the partition of its keys; pass one in KEYS, or send this command outside of the script";
/// Appended to both CROSSSLOT errors from level 7 on.
const CROSSSLOT_CURE: &str = "; or use database 16 through a proxy, which keeps all its keys in one slot";
const PARTIAL_SCAN: &str = "CROSSSLOT On a cluster port a script sees only the slot of its keys; give KEYS or SCAN a pattern with their hash tag, send this command outside of the script, or use a proxy";
const NO_FLUSHALL: &str =
    "ERR FLUSHALL concerns other partitions, and is not allowed from script; use FLUSHDB";
const TOO_MANY_WRITES: &[u8] = b"ERR a script writes too much for a transaction over several slots";
const NO_USAGE: &str = "ERR OBJECT FREQ and IDLETIME are not known in a script that may write; use EVAL_RO";

/// A script's access to the store: mutable for a logged script, shared for a read.
pub(in crate::shard::machine) enum Keyspace<'a> {
    Logged(&'a mut Store),
    /// A read, with a list that collects the expired keys that it finds.
    Read(&'a Store, ReadContext, &'a mut Vec<ExpiredKey>),
}

impl Keyspace<'_> {
    pub(in crate::shard::machine) fn store(&self) -> &Store {
        match self {
            Self::Logged(store) => store,
            Self::Read(store, ..) => store,
        }
    }

    pub(super) fn read_context(&self) -> Option<ReadContext> {
        match self {
            Self::Logged(_) => None,
            Self::Read(_, context, _) => Some(*context),
        }
    }
}

/// Why a script's command was not answered at once.
pub(super) enum Wait {
    /// The command needs more turns.
    Task(Task),
    /// The command used up the slice. Holds its reply until the next one.
    Turn(Vec<u8>),
    /// The script's first key is in this slot, which belongs to another partition or may be held. The run ends, even inside `pcall`.
    Elsewhere(u16),
    /// The script has published a message. It [cannot go on](super::cross_slot::for_count) if it uses the count, which only the engine knows.
    Count,
    /// The command has met a limit. The run ends, even inside `pcall`.
    Abort(Box<Abort>),
}

/// The state that a run's commands accumulate.
pub(super) struct Calls {
    /// Updated as the run proceeds: `seed` is that of the last command, and `slot` that of the first key.
    script_context: ScriptContext,
    pub(super) grant: Grant,
    pub(super) client: ScriptClient,
    other_slots: OtherSlots,
    /// The slots that the script has used or declared, unless it has only the one that it started with.
    pub(super) used_slots: OrderedSet<u16>,
    /// Once set, full memory no longer refuses commands, so that the script does not stop halfway.
    has_written: bool,
    /// Logical bytes of the partition before the last command.
    bytes: u64,
    /// The work that the last command has done and is not charged for yet.
    work: usize,
    /// The commands so far, if MONITOR shows them. They are not charged, so that a monitor changes no outcome.
    pub(super) monitored: Option<Box<ListBuilder>>,
    /// The writes so far, in a dry run.
    pub(super) effects: Option<Box<Effects>>,
    pub(super) wait: Option<Wait>,
}

/// The engine's [`Host`] for one slice of a run.
pub(super) struct Slice<'a, 'k> {
    pub(super) calls: &'a mut Calls,
    keyspace: &'a mut Keyspace<'k>,
    /// Steps that commands may spend in this slice.
    steps: usize,
    /// Steps that commands have spent in this slice.
    pub(super) spent: usize,
    /// Units to charge for the last command.
    units: u64,
}

/// What a started command waits for, if anything, or the error that refuses it.
type CallStart = Result<Option<Wait>, &'static str>;

impl Calls {
    pub(super) fn new(
        script_context: ScriptContext,
        grant: Grant,
        client: ScriptClient,
        store: &Store,
    ) -> Self {
        Self {
            script_context,
            grant,
            client,
            other_slots: OtherSlots::None,
            used_slots: OrderedSet::new(),
            has_written: false,
            bytes: store.logical_bytes(),
            work: 0,
            monitored: None,
            effects: None,
            wait: None,
        }
    }

    /// Lets a script with these KEYS use more than its first slot.
    #[inline]
    pub(super) fn allow(&mut self, other_slots: OtherSlots, keys: &[&[u8]], store: &Store) {
        if other_slots == OtherSlots::Declared && keys.len() > 1 {
            let declared = keys.iter().map(|key| store.implied_tags().slot_of(key).0);
            self.used_slots
                .extend(declared.filter(|slot| (store.first_slot()..=store.last_slot()).contains(slot)));
        }
        self.other_slots = other_slots;
    }

    /// Lets the script use a slot other than its first. Returns what ends the run if it may not.
    fn enter(&mut self, slot: u16, keyspace: &Keyspace<'_>) -> CallStart {
        let context = &mut self.script_context;
        match (&self.other_slots, context.slot) {
            (OtherSlots::AllBut(busy), _) if busy.binary_search(&slot).is_ok() => {
                let wait = || Wait::Abort(Abort::new(Limit::BusySlot(slot), b""));
                return Ok(Some(keyspace.read_context().map_or_else(wait, |_| needs_log())));
            }
            (OtherSlots::AllBut(_), first) => {
                context.slot = first.filter(|first| *first != NO_SLOT).or(Some(slot));
                self.used_slots.insert(slot);
            }
            _ if self.used_slots.contains(&slot) => {}
            (_, Some(_)) if context.may_cross_slots => return Ok(Some(cross_slots())),
            (_, Some(_)) => return Err(OTHER_SLOT),
            (_, None) if self.may_adopt(slot, keyspace.store()) => self.script_context.slot = Some(slot),
            (_, None) => return Ok(Some(Wait::Elsewhere(slot))),
        }
        Ok(None)
    }

    /// Steps per slice.
    pub(super) fn steps(&self) -> usize {
        self.script_context.steps
    }

    pub(super) fn script_context(&self) -> &ScriptContext {
        &self.script_context
    }

    /// Runs one slice of the command that the script waits for. Returns the command's charge when it has finished or has
    /// passed `units_left`; the script then waits for its reply or for its abort.
    pub(super) fn resume_task(&mut self, store: &mut Store, units_left: u64) -> Option<u32> {
        let Some(Wait::Task(task)) = &mut self.wait else { return None };
        // Reads use the store between two slices, so each slice is measured by itself.
        let work_before = store.work();
        let reply = task.resume(store);
        self.work += store.work().wrapping_sub(work_before);
        let wait = if let Some(reply) = reply {
            self.check_command(store, &reply).map_or_else(Wait::Abort, |()| Wait::Turn(reply))
        } else {
            let work = self.work + task.unfinished_work();
            if !self.script_context.rules.charges_work() || (work as u64).min(CHARGE_MAX) <= units_left {
                return None;
            }
            // The engine writes the error, as it does on a replica that finishes the command.
            self.work = work;
            Wait::Abort(Abort::new(Limit::Engine(Exceeded::Units), b""))
        };
        self.wait = Some(wait);
        Some(self.take_charge() as u32)
    }

    /// Checks the limits after a command that has finished with `reply`.
    #[inline]
    fn check_command(&self, store: &Store, reply: &[u8]) -> Result<(), Box<Abort>> {
        undo::check_command(store, self.script_context.growth, self.grant.undo_bytes_max, reply)
    }

    /// Bytes of the effects so far, and of a reply that waits for the script's next slice.
    pub(super) fn held_bytes(&self) -> usize {
        let effects_bytes = self.effects.as_ref().map_or(0, |effects| effects.writes.len());
        effects_bytes + if let Some(Wait::Turn(reply)) = &self.wait { reply.len() } else { 0 }
    }

    /// Takes the charge for a finished command's work. It is charged in one piece, so that every replica checks the
    /// budget at the same point, wherever the command paused.
    #[inline]
    fn take_charge(&mut self) -> u64 {
        let work = std::mem::take(&mut self.work) as u64;
        if self.script_context.rules.charges_work() { work.min(CHARGE_MAX) } else { 0 }
    }

    pub(super) fn slice<'a, 'k>(&'a mut self, keyspace: &'a mut Keyspace<'k>, steps: usize) -> Slice<'a, 'k> {
        Slice { calls: self, keyspace, steps, spent: 0, units: 0 }
    }

    /// Lets the reply of a script that has ended get a sequence number, if it has published. A dry run is sequenced by its proxy.
    #[cold]
    pub(super) fn ask_for_sequence_number(&mut self) {
        if self.effects.is_none()
            && let Some(publishes) = reports::Publishes::of(&self.client.published)
            && publishes.is_sequenced(self.script_context.rules)
            && let Some(sequence) = Sequence::of(self.client.database, self.script_context.slot.map(Slot))
        {
            reports::put_sequence(&mut self.client.published, publishes.sequence(sequence), false);
            reports::put_further_sequences(&mut self.client.published, self.used_slots.iter().copied());
        }
    }

    /// Checks whether there is memory for a write command.
    fn admit(&self, spec: &CommandSpec, store: &Store) -> Result<(), &'static str> {
        let context = &self.script_context;
        let was_full =
            || context.is_full || !context.rules.undoes_runs() && legacy::refuses_copy(store, spec.command);
        // From level 7 on, the command that passes the growth limit has already aborted the run.
        let is_full = || !self.has_written && was_full() || context.growth.bytes_max < store.logical_bytes();
        if spec.may_need_memory() && is_full() { Err(OUT_OF_MEMORY) } else { Ok(()) }
    }

    /// Whether a script that has no slot yet may take `slot`.
    fn may_adopt(&self, slot: u16, store: &Store) -> bool {
        (store.first_slot()..=store.last_slot()).contains(&slot)
            && [FirstSlot::Any, FirstSlot::Named(Some(slot))].contains(&self.script_context.first_slot)
    }

    /// Whether the script runs in an unsharded database, and so sees all of it.
    fn is_unsharded(&self) -> bool {
        UNSHARDED_DATABASES.contains(&self.client.database)
    }

    /// Whether the script's partition alone can execute a command that may use any key.
    #[cold]
    fn has_all_keys_for(&self, command: Command, tags: &ImpliedTags) -> bool {
        let has_one_slot = !tags.is_sharded();
        match command {
            Command::Keys | Command::Scan | Command::DbSize => has_one_slot || self.other_slots.are_all(),
            Command::RandomKey => has_one_slot,
            // A `Try` can flush or swap only if the proxy sends that command by itself.
            Command::FlushDb => has_one_slot && self.effects.is_none(),
            // Without the mark, the script is in database 16 or above, or comes from a cluster port.
            Command::SwapDb => has_one_slot && self.effects.is_none() && self.script_context.may_cross_slots,
            _ => false,
        }
    }

    /// Executes a command that needs no key.
    fn execute_connection_command(
        &mut self,
        tags: &ImpliedTags,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> CallStart {
        let (ScriptContext { rules, may_cross_slots, .. }, start) = (self.script_context, reply.len());
        match (command, self.client.execute(tags, command, args, reply)) {
            (Command::Info | Command::PubSub, _) if may_cross_slots => Ok(Some(cross_slots())),
            (Command::Publish | Command::SPublish, _) if self.script_context.is_tried => {
                Ok(Some(needs_log()))
            }
            // No replica knows the subscribers, so the count is true only if the script discards it.
            (Command::Publish | Command::SPublish, Ok(()))
                if may_cross_slots || rules.checks_publish_counts() =>
            {
                reply.truncate(start);
                Ok(Some(Wait::Count))
            }
            (_, Err(TOO_MANY_MESSAGES)) if rules.undoes_runs() => {
                Ok(Some(Wait::Abort(Abort::new(Limit::Messages, TOO_MANY_MESSAGES.as_bytes()))))
            }
            (_, executed) => executed.map(|()| None),
        }
    }
}

impl Host for Slice<'_, '_> {
    fn call(&mut self, words: &[&[u8]], is_resp3: bool, reply: &mut Vec<u8>) -> Answered {
        let writer = &mut ReplyWriter::new(reply, if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        if self.calls.client.deny(words, writer) {
            return Answered::Now;
        }
        let (start, work_before) = (writer.len(), self.keyspace.store().work());
        let begun = self.begin(words, writer);
        self.calls.work += self.keyspace.store().work().wrapping_sub(work_before);
        if let (Some(list), Ok(_)) = (&mut self.calls.monitored, &begun) {
            list.push(self.calls.client.database, words);
        }
        match begun {
            Ok(None) => {}
            Ok(wait) => {
                self.calls.wait = wait;
                return Answered::Later;
            }
            Err(error @ (OTHER_SLOT | NO_PARTITION))
                if self.calls.script_context.rules.has_unsharded_databases() =>
            {
                writer.error(&[error, CROSSSLOT_CURE].concat());
            }
            Err(error) => writer.error(error),
        }
        self.units += self.calls.take_charge();
        self.spent += self.keyspace.store().take_spent();
        if let Err(abort) = self.calls.check_command(self.keyspace.store(), &writer.buffer()[start..]) {
            self.calls.wait = Some(Wait::Abort(abort));
            return Answered::Later;
        }
        if self.spent <= self.steps {
            return Answered::Now;
        }
        // The slice is used up. Hold the reply back, which suspends the script until the next turn.
        self.calls.wait = Some(Wait::Turn(writer.split_off(start)));
        Answered::Later
    }

    fn take_units(&mut self) -> u32 {
        u32::try_from(std::mem::take(&mut self.units) + self.calls.client.take_judging_steps())
            .unwrap_or(u32::MAX)
    }

    fn may_call(&mut self, words: &[&[u8]]) -> Option<bool> {
        self.calls.client.may_call(words)
    }

    fn log(&mut self, level: LogLevel, text: &[u8]) {
        self.calls.client.log(level, text);
    }
}

impl Slice<'_, '_> {
    #[inline]
    fn begin(&mut self, words: &[&[u8]], reply: &mut ReplyWriter<'_>) -> CallStart {
        let (calls, store) = (&mut *self.calls, self.keyspace.store());
        let spec = calls.client.accept(words)?;
        let (command, args) = (spec.command, &words[1..]);
        if spec.is_write {
            calls.admit(spec, store)?;
        }
        match (spec.scope, command) {
            (Scope::Connection, _) => {
                return calls.execute_connection_command(store.implied_tags(), command, args, reply);
            }
            (_, Command::XRead | Command::XReadGroup)
                if !calls.script_context.rules.answers_waits_in_scripts()
                    && let Some(error) = legacy::refusal_of_block(command, args) =>
            {
                return Err(error);
            }
            (_, Command::Object) if self.keyspace.read_context().is_none() && is_usage(args[0]) => {
                return Err(NO_USAGE);
            }
            (_, Command::Sort | Command::SortRo)
                if calls.script_context.may_cross_slots
                    && calls.script_context.rules.sorts_across_slots()
                    && store.implied_tags().is_sharded()
                    && sort_leaves_slot(command, args.iter().copied(), |key| {
                        store.implied_tags().slot_in(calls.client.database, key)
                    }) =>
            {
                return Ok(Some(cross_slots()));
            }
            (Scope::Slot | Scope::Split, _) => {}
            _ if calls.has_all_keys_for(command, store.implied_tags()) => {}
            (_, Command::Keys | Command::Scan | Command::DbSize | Command::RandomKey)
                if calls.script_context.may_cross_slots
                    && sees_other_slots(command, args, calls.script_context.slot) =>
            {
                return Ok(Some(cross_slots()));
            }
            (_, Command::Keys | Command::Scan | Command::DbSize) => {
                calls.script_context.slot.filter(|slot| *slot < SLOTS).ok_or(NO_PARTITION)?;
                if calls.script_context.rules.refuses_partial_scans()
                    && !calls.is_unsharded()
                    && sees_other_slots(command, args, calls.script_context.slot)
                {
                    return Err(PARTIAL_SCAN);
                }
            }
            (_, Command::RandomKey | Command::FlushDb) if calls.is_unsharded() => {}
            // A script of an unsharded database is not marked, but always comes from a proxy.
            (_, Command::FlushDb | Command::FlushAll | Command::SwapDb)
                if (calls.script_context.may_cross_slots || calls.is_unsharded())
                    && calls.script_context.rules.flushes_in_transactions() =>
            {
                return Ok(Some(cross_slots()));
            }
            (_, Command::FlushAll) if calls.is_unsharded() => return Err(NO_FLUSHALL),
            _ => return Err(NOT_ALLOWED),
        }
        let mut first_slot = None;
        for key in spec.keys_among(words.len(), |i| words[i]) {
            let slot = store.implied_tags().slot_in(calls.client.database, words[key]).0;
            calls.work += words[key].len() / KEY_BYTES_PER_STEP;
            first_slot = first_slot.or(Some(slot));
            if calls.script_context.slot != Some(slot)
                && let Some(end) = calls.enter(slot, self.keyspace)?
            {
                return Ok(Some(end));
            }
        }
        if spec.is_write
            && let Keyspace::Read(store, context, expired) = self.keyspace
        {
            let write = (calls.client.database, command, args);
            return Ok((!unchanged::answer(store, write, context, reply, expired)).then(needs_log));
        }
        let store = self.keyspace.store();
        // A `Try` removes due keys before its first command. The proxy names this one in a `Try` of its own.
        if calls.effects.is_some() && Moment::finds_due(store, calls.client.database, command, args) {
            return Ok(Some(cross_slots()));
        }
        // Charge the previous command's growth now, since a long command is unfinished when it returns.
        let grown =
            store.logical_bytes().saturating_sub(std::mem::replace(&mut calls.bytes, store.logical_bytes()));
        self.units = match grown / GROWN_BYTES_PER_UNIT {
            units if calls.script_context.rules.charges_work() => (units * STEPS_PER_UNIT).min(CHARGE_MAX),
            units => units + store.estimated_work(calls.client.database, command, words),
        };
        calls.client.record_reads(store.implied_tags(), spec, words);
        calls.has_written |= spec.is_write;
        if spec.scope == Scope::AllPartitions && calls.script_context.rules.reports_flushes() {
            calls.client.report_flush(command);
        }
        calls.script_context.seed = next_seed(calls.script_context.seed);
        if let Some(effects) = calls.effects.as_mut().filter(|_| spec.is_write) {
            effects.add(calls.script_context.seed, calls.client.database, command, args);
            if effects.is_too_large() {
                return Ok(Some(Wait::Abort(Abort::new(Limit::Writes, TOO_MANY_WRITES))));
            }
        }
        if command == Command::Scan {
            self.scan(args, reply);
            return Ok(None);
        }
        if matches!(command, Command::Sort | Command::SortRo)
            && let Some(args) = calls.client.mark_sort(args)
        {
            return Ok(self.execute(spec, &args, first_slot, reply).map(Wait::Task));
        }
        Ok(self.execute(spec, args, first_slot, reply).map(Wait::Task))
    }

    /// Executes a command, whose first key is in `slot`.
    fn execute(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        slot: Option<u16>,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let ScriptContext { now_ms, seed, steps, .. } = self.calls.script_context;
        let (command, database) = (spec.command, self.calls.client.database);
        match self.keyspace {
            Keyspace::Logged(store) => {
                let context = ApplyContext { log_time_ms: now_ms, seed };
                let slot = slot.filter(|_| spec.keys.first == 1);
                store.select(database);
                match slot.and_then(|slot| store.key_location_in(slot, Name { key: args[0], database })) {
                    Some(location)
                        if command == Command::Get
                            && store.get_at(location, args[0], now_ms, usize::MAX, reply) =>
                    {
                        None
                    }
                    Some(location) => store.apply_at(location, &context, command, args, steps, reply),
                    None => store.apply_begin(&context, command, args, steps, reply),
                }
            }
            Keyspace::Read(store, context, expired) => {
                let known = expired.len();
                let mut begun = store.read_begin(database, context, command, args, reply, expired);
                // Repeat the command with the expired keys hidden, so that the script continues and finds any others
                // too.
                if known < expired.len() {
                    let hiding = ReadContext { is_replica: true, ..*context };
                    begun = store.read_begin(database, &hiding, command, args, reply, expired);
                }
                if let Some(value) = begun.0 {
                    store.count_spent(value.as_ref().len() / REPLY_BYTES_PER_STEP);
                    reply.raw(value.as_ref());
                    reply.raw(b"\r\n");
                }
                begun.1
            }
        }
    }

    #[cold]
    fn scan(&mut self, args: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        let count = self.calls.client.read_ahead(args);
        let mut args = args.to_vec();
        args.extend(count.iter().flat_map(|count| [b"count", count.as_bytes()]));
        if self.keyspace.store().implied_tags().only_slot(self.calls.client.database).is_none() {
            return self.scan_sharded(&args, reply);
        }
        let task = self.execute(Command::Scan.spec(), &args, None, reply);
        debug_assert!(task.is_none(), "a step of a scan is short");
    }

    /// SCAN of a sharded database within the partition: cursor 0 stands for both its start and its end. The store takes and
    /// returns full cursors, and the script sees them in the format of its level.
    fn scan_sharded(&mut self, args: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        let (store, format) = (self.keyspace.store(), CursorFormat::of(self.calls.script_context.rules));
        let [first, end] =
            [store.first_slot(), store.last_slot() + 1].map(|slot| Cursor::slot_start(slot).number());
        // A cursor that is invalid stays as it is, so that the store refuses it.
        let is_valid = !self.calls.script_context.rules.bounds_scans() || check_cursor(args).is_ok();
        let cursor = ScanArgs::parse(args).ok().filter(|_| is_valid).and_then(|scan| scan.cursor).map(
            |sent| match sent.number() {
                0 => first.to_string(),
                _ => format.decode(sent).map_or(u64::MAX, Cursor::number).to_string(),
            },
        );
        let (mut args, start) = (args.to_vec(), reply.len());
        if let Some(cursor) = &cursor {
            args[0] = cursor.as_bytes();
        }
        let task = self.execute(Command::Scan.spec(), &args, None, reply);
        debug_assert!(task.is_none(), "a step of a scan is short");
        let whole = reply.split_off(start);
        let batch = reply::array_elements(&whole).and_then(|parts| {
            let [next, keys] = parts[..] else { return None };
            let (next, _) = reply::parse(next).ok()??;
            Some((parse_i64(next.as_bytes()?)?.cast_unsigned(), keys))
        });
        let Some((next, keys)) = batch else { return reply.raw(&whole) };
        reply.array(2);
        reply.bulk(if next == end { 0 } else { format.encode(next) }.to_string().as_bytes());
        reply.raw(keys);
    }
}
