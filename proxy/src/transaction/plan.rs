//! Finds the slots that a transaction holds from its start, and the memory that it announces.
//!
//! Most EXECs are a *batch*: no command depends on a reply from another partition, so each partition gets all its commands
//! in one `Try`. The plan divides a batch and joins its replies. Everything else is [interactive](super::interactive).

use crate::gather::{Gather, Join};
use crate::route::{self, Route};
use ringfort_resp::{Command, Protocol, ReplyWriter, ScanArgs, Scope, reply};
use ringfort_ring::{PartitionCount, PartitionId, SLOTS, Slot, slot_of};
use ringfort_session::{ClientCommand, OwnedCommand, QueuedCommands, Slots};
use ringfort_wire::distributed::{WriteSource, Writes};
use ringfort_wire::frame::{Reader, put_bytes};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};
use ringfort_wire::{carried, monitored};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Logical bytes that a write is expected to add for each argument, besides the argument itself.
const ARG_BYTES: usize = 32;
/// The most growth that a first attempt announces for one partition. Large writes often replace what is there, and nodes would
/// evict or refuse other writes for all that is announced. A `Try` finds the real growth.
const FIRST_GROWTH_BYTES_MAX: u64 = 16 << 10;
/// A later attempt announces the growth that was found, and that divided by this, because keys change between attempts.
const GROWTH_MARGIN_RATIO: u64 = 8;
/// A `Try` may have stopped early, so the size of the commands is believed up to this many times the growth that it found.
const UNSEEN_GROWTH_FACTOR: u64 = 8;
/// An interactive attempt stops at the first command that needs room, so the next one announces this many times as much.
const INTERACTIVE_GROWTH_FACTOR: u64 = 4;
/// Logical bytes that each hold of an interactive transaction announces, besides its share of the arguments.
const HOLD_GROWTH_BYTES: u64 = 256;

/// The start of the error of an EXEC that has changed nothing.
const DISCARDED: &[u8] = b"-EXECABORT Transaction discarded because of: ";

/// A transaction, divided among its partitions.
#[derive(Debug)]
pub(super) struct Plan {
    protocol: Protocol,
    partition_count: PartitionCount,
    /// By ascending partition. Only an interactive transaction can have none.
    pub(super) parts: Vec<Part>,
    /// Where the reply of each command comes from.
    sources: Vec<Source>,
    /// Whether attempts take their holds one by one from the start.
    pub(super) holds_one_by_one: bool,
    /// The client's command; `None` for a batch without scripts, which never becomes interactive.
    command: Option<Arc<OwnedCommand>>,
    is_interactive: bool,
    /// The logical bytes that every hold announces at least.
    pub(super) growth_min: u64,
    /// The slots that the present attempt has needed besides those of `parts`.
    met_slots: Vec<Slot>,
}

/// What one partition does for a transaction.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) partition: PartitionId,
    /// The slots of its keys and watched keys, ascending.
    pub(super) slots: Vec<Slot>,
    /// The logical bytes that its hold announces.
    pub(super) growth: u64,
    /// The logical bytes that its writes add if they store their arguments and replace nothing.
    written_bytes: u64,
    watched_keys: Vec<u8>,
    commands: Vec<u8>,
}

#[derive(Debug)]
enum Source {
    Whole(PartitionId),
    Split(Box<(Join, Vec<PartitionId>)>),
}

impl Plan {
    /// Plans an EXEC, a script or any other command.
    pub(super) fn of(command: &ClientCommand<'_>, partitions: PartitionCount) -> Self {
        let mut plan = Self {
            protocol: command.protocol,
            partition_count: partitions,
            parts: Vec::new(),
            sources: Vec::new(),
            holds_one_by_one: false,
            command: None,
            is_interactive: command.spec.command != Command::Exec,
            growth_min: 0,
            met_slots: Vec::new(),
        };
        let has_scripts = if plan.is_interactive {
            plan.met_slots.extend(key_slots(command));
            false
        } else {
            plan.divide(command)
        };
        plan.adopt_met_slots();
        // The session sends the scripts of a single slot to their partition first, so these scripts have roamed.
        plan.is_interactive |=
            has_scripts && plan.parts.iter().map(|part| part.slots.len()).sum::<usize>() <= 1;
        plan.command = (plan.is_interactive || has_scripts).then(|| Arc::new(OwnedCommand::copy(command)));
        if plan.is_interactive {
            plan.make_interactive();
        }
        plan
    }

    /// Divides an EXEC among its partitions, as far as it is a batch. Returns whether it has scripts.
    fn divide(&mut self, exec: &ClientCommand<'_>) -> bool {
        let (mut parts, partitions) = (Parts::default(), self.partition_count);
        let mut watched_keys = Reader::new(exec.args.get(1), "watched keys");
        while let Ok(watched_key) = WatchedKey::decode(&mut watched_keys) {
            let slot = slot_of(watched_key.key);
            let part = parts.of(partitions.of(slot));
            part.slots.push(slot);
            watched_key.encode(&mut part.watched_keys);
        }
        let (mut queued, mut has_scripts, mut needs_all) = (QueuedCommands::of(exec), false, false);
        while let Some((command, encoded)) = queued.take() {
            match command.slots {
                Slots::One(slot) => parts.of(partitions.of(slot)).slots.push(slot),
                _ => key_slots(&command).for_each(|slot| parts.of(partitions.of(slot)).slots.push(slot)),
            }
            let is_script = command.spec.command.is_script();
            has_scripts |= is_script;
            if is_about_all_keys(&command) {
                let slot = slot_of_pattern(&command);
                (self.is_interactive, needs_all) = (true, needs_all || slot.is_none());
                self.met_slots.extend(slot);
            }
            self.is_interactive |= is_script && command.slots == Slots::Many;
            if !self.is_interactive {
                let source = parts.add(&command, encoded, exec, partitions);
                self.is_interactive = source.is_none();
                self.sources.extend(source);
            }
        }
        self.met_slots.extend((0..if needs_all { SLOTS } else { 0 }).map(Slot));
        self.parts = parts.by_partition.into_values().filter(|part| !part.slots.is_empty()).collect();
        self.parts.iter_mut().for_each(Part::sort_slots);
        has_scripts
    }

    /// Lets later attempts execute the transaction command by command. Returns `false` if it has only its batch.
    pub(super) fn make_interactive(&mut self) -> bool {
        let Some(owned) = &self.command else { return false };
        let (command, holds) = (owned.command(), self.parts.len().max(1));
        let mut may_grow = may_grow(&command);
        if command.spec.command == Command::Exec {
            let mut queued = QueuedCommands::of(&command);
            while !may_grow && let Some((command, _)) = queued.take() {
                may_grow = self::may_grow(&command);
            }
        }
        // The text of a script is not stored in any key.
        let script_bytes = if command.spec.command.is_script() { command.args.get(1).len() } else { 0 };
        let share = ((command.args.body_bytes() - script_bytes) / holds) as u64 + HOLD_GROWTH_BYTES;
        self.growth_min = if may_grow { share.min(FIRST_GROWTH_BYTES_MAX) } else { 0 };
        (self.is_interactive, self.sources) = (true, Vec::new());
        self.parts.iter_mut().for_each(|part| (part.commands, part.watched_keys) = Default::default());
        true
    }

    /// The command of an interactive transaction; `None` for a batch.
    pub(super) fn interactive_command(&self) -> Option<&Arc<OwnedCommand>> {
        self.command.as_ref().filter(|_| self.is_interactive)
    }

    /// Notes slots that the present attempt needs. Later attempts take them in order with the others, and so may wait for them.
    pub(super) fn meet(&mut self, slots: impl IntoIterator<Item = Slot>) {
        self.met_slots.extend(slots);
    }

    /// Adds the slots that the last attempt has [met](Self::meet) to the parts.
    pub(super) fn adopt_met_slots(&mut self) {
        if self.met_slots.is_empty() {
            return;
        }
        let by_partition = self.parts.drain(..).map(|part| (part.partition, part)).collect();
        let mut parts = Parts { by_partition, of_first_key: None };
        for slot in core::mem::take(&mut self.met_slots) {
            parts.of(self.partition_count.of(slot)).slots.push(slot);
        }
        self.parts = parts.by_partition.into_values().collect();
        self.parts.iter_mut().for_each(Part::sort_slots);
    }

    /// Announces more memory from the next attempt on, because an interactive one has added at least `bytes` to a partition.
    pub(super) fn needs_room(&mut self, needs: &[(PartitionId, u64)]) {
        self.adopt_met_slots();
        let with_margin = |bytes: u64| bytes.saturating_add(bytes / GROWTH_MARGIN_RATIO);
        for &(partition, bytes) in needs {
            if let Some(i) = self.position(partition) {
                let announced = self.parts[i].growth.max(self.growth_min);
                self.parts[i].growth =
                    with_margin(bytes).max(announced.saturating_mul(INTERACTIVE_GROWTH_FACTOR));
            }
        }
        // The other partitions may need as much, and must not cost an attempt each.
        let most = needs.iter().map(|(_, bytes)| with_margin(*bytes)).max().unwrap_or(0);
        let raised = self.growth_min.max(HOLD_GROWTH_BYTES).saturating_mul(INTERACTIVE_GROWTH_FACTOR);
        self.growth_min = self.growth_min.max(raised.min(most));
    }

    /// The reply to a transaction that `error` has ended. Only an EXEC says that it was discarded.
    pub(super) fn refusal(&self, error: Vec<u8>) -> Vec<u8> {
        let is_exec =
            self.interactive_command().is_none_or(|owned| owned.command().spec.command == Command::Exec);
        let is_limit = || [&b"-ERR "[..], b"-CROSSSLOT "].iter().any(|code| error.starts_with(code));
        match error.strip_prefix(DISCARDED) {
            Some(reason) if !is_exec => [b"-", reason].concat(),
            None if is_exec && self.is_interactive && is_limit() => [DISCARDED, &error[1..]].concat(),
            _ => error,
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.parts.iter().map(|part| part.partition)
    }

    pub(super) fn position(&self, partition: PartitionId) -> Option<usize> {
        self.parts.binary_search_by_key(&partition, |part| part.partition).ok()
    }

    /// Encodes the EXEC that a part's `Try` executes.
    pub(super) fn exec_of(&self, part: &Part) -> Vec<u8> {
        let mut exec = Vec::with_capacity(part.watched_keys.len() + part.commands.len() + 16);
        CommandBody::encode(
            &mut exec,
            Command::Exec as u16,
            self.protocol,
            [&part.watched_keys, &part.commands].iter(),
        );
        exec
    }

    /// Encodes an EXEC with the commands that name keys of a partition, for an operator's log.
    pub(super) fn exec_with_keys_of(&self, partition: PartitionId) -> Option<Vec<u8>> {
        let Some(owned) = self.interactive_command() else {
            return Some(self.exec_of(&self.parts[self.position(partition)?]));
        };
        let whole = route::encode_whole(&owned.command(), Vec::new());
        if owned.command().spec.command == Command::Exec {
            return Some(whole);
        }
        let mut part = Part::new(partition);
        put_bytes(&mut part.commands, &whole);
        Some(self.exec_of(&part))
    }

    /// The reply to an EXEC whose watched key has changed.
    pub(super) fn nil(&self) -> Vec<u8> {
        let mut reply = Vec::new();
        ReplyWriter::new(&mut reply, self.protocol).null_array();
        reply
    }

    /// Joins the arrays that the parts' `Try` steps have answered into the reply to EXEC; `None` if one is malformed.
    pub(super) fn join<'a>(&self, arrays: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        let elements = |array: &'a [u8]| reply::item(array, 0).ok()?.map(|(_, head)| &array[head..]);
        let mut rests = arrays.map(elements).collect::<Option<Vec<_>>>()?;
        let (mut out, mut published) = (Vec::new(), Vec::new());
        ReplyWriter::new(&mut out, self.protocol).array(self.sources.len());
        // Takes a partition's next reply, together with the list that follows a monitored script.
        let mut take = |partition| {
            let rest = &mut rests[self.position(partition)?];
            if let Some((messages, reply)) = carried::split(rest) {
                published.extend_from_slice(messages);
                *rest = reply;
            }
            let len = rest.len() - monitored::split(rest).2.len();
            rest.split_off(..len).filter(|reply| !reply.is_empty())
        };
        for source in &self.sources {
            match source {
                Source::Whole(partition) => out.extend_from_slice(take(*partition)?),
                Source::Split(split) => {
                    let (join, partitions) = &**split;
                    let mut gather = Gather::new(join.clone(), self.protocol, partitions.len());
                    for partition in partitions {
                        out.extend(gather.push(take(*partition)?).unwrap_or_default());
                    }
                }
            }
        }
        carried::wrap(&published, &mut out, 0);
        Some(out)
    }
}

impl Part {
    fn new(partition: PartitionId) -> Self {
        Self {
            partition,
            slots: Vec::new(),
            growth: 0,
            written_bytes: 0,
            watched_keys: Vec::new(),
            commands: Vec::new(),
        }
    }

    fn sort_slots(&mut self) {
        self.slots.sort_unstable();
        self.slots.dedup();
    }

    /// Adds the encoding of `command`, or of this partition's share of it.
    fn add(&mut self, command: &ClientCommand<'_>, encoded: &[u8]) {
        put_bytes(&mut self.commands, encoded);
        if command.spec.may_need_memory() || command.spec.command.is_script() {
            let args = CommandBody::decode(encoded).and_then(|body| body.args()).map_or(0, |args| args.len());
            self.written_bytes += (encoded.len() + ARG_BYTES * args) as u64;
            self.growth = self.written_bytes.min(FIRST_GROWTH_BYTES_MAX);
        }
    }

    /// Announces more memory, because the commands have added at least `bytes`.
    pub(super) fn needs_room(&mut self, bytes: u64) {
        let expected = self.written_bytes.min(bytes.saturating_mul(UNSEEN_GROWTH_FACTOR));
        self.growth = expected.max(bytes.saturating_add(bytes / GROWTH_MARGIN_RATIO));
    }

    /// Encodes the writes for the part's `Run`, given those that its `Try` has answered; `None` if they are malformed.
    pub(super) fn writes(&self, tried: Writes<'_>) -> Option<Vec<u8>> {
        resolve_writes(tried, &self.commands)
    }
}

/// Encodes the writes that a `Try` of `commands` has answered, each with its command; `None` if they are malformed.
pub(super) fn resolve_writes(tried: Writes<'_>, commands: &[u8]) -> Option<Vec<u8>> {
    let mut writes = Vec::new();
    for write in tried {
        let source = match write.source {
            WriteSource::Offset(offset) => {
                WriteSource::Command(Commands(commands.get(offset as usize..)?).next()?)
            }
            source => source,
        };
        write.with_source(source).encode(&mut writes);
    }
    Some(writes)
}

/// The parts of a plan that is being made.
#[derive(Default)]
struct Parts {
    by_partition: BTreeMap<PartitionId, Part>,
    of_first_key: Option<PartitionId>,
}

impl Parts {
    fn of(&mut self, partition: PartitionId) -> &mut Part {
        self.by_partition.entry(partition).or_insert_with(|| Part::new(partition))
    }

    /// Adds a command of a batch to its partitions; `None` if it lies in several and cannot be split.
    fn add(
        &mut self,
        command: &ClientCommand<'_>,
        encoded: &[u8],
        exec: &ClientCommand<'_>,
        partitions: PartitionCount,
    ) -> Option<Source> {
        let partition = match route::route(command, partitions) {
            Route::Split(_) if !command.spec.can_split(command.args.len(), |i| command.args.get(i)) => {
                return None;
            }
            Route::Split(keys) => {
                for keys in route::parts(&keys) {
                    self.of(keys[0].partition()).add(command, &route::encode_part(command, keys, Vec::new()));
                }
                let each = route::parts(&keys).map(|keys| keys[0].partition()).collect();
                return Some(Source::Split(Box::new((route::join_of(command, &keys), each))));
            }
            Route::One(partition) if command.slots != Slots::None => partition,
            _ => self.of_first_key(exec, partitions)?,
        };
        self.of(partition).add(command, encoded);
        Some(Source::Whole(partition))
    }

    /// The partition in which a script without keys runs: that of the transaction's first key, or else of a watched key.
    fn of_first_key(&mut self, exec: &ClientCommand<'_>, partitions: PartitionCount) -> Option<PartitionId> {
        let mut queued = QueuedCommands::of(exec);
        while self.of_first_key.is_none()
            && let Some((command, _)) = queued.take()
        {
            self.of_first_key = key_slots(&command).next().map(|slot| partitions.of(slot));
        }
        self.of_first_key = self.of_first_key.or_else(|| self.by_partition.keys().next().copied());
        self.of_first_key
    }
}

/// Whether a command may add to the memory of a partition.
fn may_grow(command: &ClientCommand<'_>) -> bool {
    command.spec.may_need_memory()
        || matches!(command.spec.command, Command::Eval | Command::EvalSha | Command::FCall)
}

/// Whether a command that a transaction may contain is KEYS, SCAN, DBSIZE or RANDOMKEY.
pub(super) fn is_about_all_keys(command: &ClientCommand<'_>) -> bool {
    matches!(command.spec.scope, Scope::AllPartitions | Scope::Cursor)
}

/// The slot of all keys that the pattern of KEYS or SCAN can match; `None` if they may be in any.
pub(super) fn slot_of_pattern(command: &ClientCommand<'_>) -> Option<Slot> {
    let args: Vec<_> = command.args.rest().collect();
    let pattern = match command.spec.command {
        Command::Keys => *args.first()?,
        Command::Scan => ScanArgs::parse(&args).ok()?.pattern?,
        _ => return None,
    };
    let fixed = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
    let tag = fixed.strip_prefix(b"{")?.iter().position(|byte| *byte == b'}')?;
    (tag != 0).then(|| slot_of(fixed))
}

pub(super) fn key_slots<'a>(command: &ClientCommand<'a>) -> impl Iterator<Item = Slot> + use<'a> {
    let args = command.args;
    command.spec.keys_among(args.len(), |i| args.get(i)).map(move |i| slot_of(args.get(i)))
}
