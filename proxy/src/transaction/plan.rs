//! Finds the keys and slots that a transaction holds from its start, and the memory that it announces.
//!
//! Most EXECs are a *batch*: no command depends on a reply from another partition, so each partition gets all its commands
//! in one `Try`. Such a [batch] is divided here. Everything else is [interactive](super::interactive).

mod batch;
mod keys;

pub(super) use keys::{is_about_all_keys, key_slots, needs_all_databases, slot_of_pattern, sorts_over_slots};

use super::interactive::{Pace, Strategy};
use super::stamps::Stamper;
use crate::route;
use batch::{Parts, Source};
use keys::may_grow;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Command, DISCARDED, ErrorClass, Protocol, ReplyWriter, discard_cause};
use ringfort_ring::{PartitionCount, PartitionId, SLOTS, Slot, UNSHARDED_DATABASES};
use ringfort_session::{ClientCommand, OwnedCommand, Pieces, QueuedCommands, encode_command};
use ringfort_wire::carried::reports;
use ringfort_wire::distributed::{ARG_BYTES, HoldName, WRITES_BYTES_MAX, WriteSource, Writes};
use ringfort_wire::frame::put_bytes;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, put_command};
use ringfort_wire::{ClusterMap, Sequence};
use std::sync::Arc;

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

/// Most bytes that a write adds to the keys and values of a part of a plain command: its header, and the options of MSETEX.
const PART_BYTES_MAX: usize = 256;
/// Bytes of writes that are allowed for stamps: a rank for each key of the largest command.
const STAMPS_BYTES_MAX: usize = 5 << 20;
/// Most bytes of a batch without scripts that can become interactive if its replies are large.
const INTERACTIVE_BATCH_BYTES_MAX: usize = 1 << 20;

/// A transaction, divided among its partitions.
#[derive(Debug)]
pub(super) struct Plan {
    protocol: Protocol,
    pub(super) partition_count: PartitionCount,
    /// By ascending partition. Only an interactive transaction can have none.
    pub(super) parts: Vec<Part>,
    /// Where the reply of each command comes from.
    sources: Vec<Source>,
    /// How many attempts were given up because they kept a hold above an unanswered one.
    pub(super) out_of_order_attempts: u8,
    /// Whether attempts therefore take their planned holds one by one.
    pub(super) holds_in_turn: bool,
    /// How many attempts were given up because a key that they had found alive was due by a later grant.
    pub(super) expired_attempts: u8,
    /// The client's command.
    command: Arc<OwnedCommand>,
    /// Whether the client has sent only the one command that is in the EXEC of `command`.
    is_plain: bool,
    /// False for a large batch without scripts.
    may_become_interactive: bool,
    is_interactive: bool,
    /// Whether the next attempt shares its holds.
    pub(super) is_shared: bool,
    /// Whether the present attempt shares them under a home of its own, which was chosen for want of contention.
    pub(super) may_change_home: bool,
    pub(super) strategy: Strategy,
    /// Whether the partitions of the last attempt announce its stamp.
    pub(super) is_announced: bool,
    /// The logical bytes that every hold announces at least.
    pub(super) growth_min: u64,
    /// The slots that the present attempt has needed besides those of `parts`.
    met_slots: Vec<Slot>,
    /// Whether an attempt's holds have all slots, and the unsharded databases too.
    pub(super) has_all_databases: bool,
    /// Whether the transaction stores the place of an import.
    has_import_place: bool,
    /// The encoded sequence numbers that the last attempt has committed, by the position of their member.
    pub(super) sequence_numbers: OrderedMap<usize, Vec<u8>>,
}

/// What one partition does for a transaction.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) partition: PartitionId,
    /// The slots of its keys and watched keys, ascending.
    pub(super) slots: Vec<Slot>,
    /// What its hold takes of those slots, normalized. Empty if it takes them all whole.
    pub(super) names: Vec<HoldName>,
    /// The logical bytes that its hold announces.
    pub(super) growth: u64,
    /// The logical bytes that its writes add if they store their arguments and replace nothing.
    written_bytes: u64,
    /// Whether one of its commands is a write.
    pub(super) has_writes: bool,
    watched_keys: Vec<u8>,
    commands: Vec<u8>,
}

impl Plan {
    /// Plans an EXEC, a script or any other command.
    pub(super) fn of(command: &ClientCommand<'_>, stamper: Option<Stamper>, map: &ClusterMap) -> Self {
        match as_batch(command) {
            Some(exec) => Self::of_owned(Arc::new(exec), true, stamper, map),
            None => Self::of_owned(Arc::new(OwnedCommand::copy(command)), false, stamper, map),
        }
    }

    pub(super) fn of_owned(
        owned: Arc<OwnedCommand>,
        is_plain: bool,
        stamper: Option<Stamper>,
        map: &ClusterMap,
    ) -> Self {
        // Scripts that run at the same time would mix their ranks.
        let pace = if stamper.is_some() { Pace::Deferring } else { Pace::default() };
        let command = &owned.command();
        let mut plan = Self {
            protocol: command.protocol,
            partition_count: map.partitions,
            parts: Vec::new(),
            sources: Vec::new(),
            out_of_order_attempts: 0,
            holds_in_turn: false,
            expired_attempts: 0,
            command: Arc::clone(&owned),
            is_plain,
            may_become_interactive: false,
            strategy: Strategy {
                is_of_pipelines: command.is_batch() && !is_plain,
                pace,
                stamper,
                ..Strategy::default()
            },
            is_interactive: command.spec.command != Command::Exec,
            is_shared: false,
            may_change_home: false,
            is_announced: false,
            growth_min: 0,
            met_slots: Vec::new(),
            has_all_databases: false,
            has_import_place: false,
            sequence_numbers: OrderedMap::new(),
        };
        let has_scripts = if plan.is_interactive {
            plan.met_slots
                .extend(key_slots(command).chain(owned.pieces().into_iter().flat_map(Pieces::slots)));
            if is_about_all_keys(command) && !needs_all_databases(command) {
                plan.meet((0..SLOTS).map(Slot));
            }
            if needs_all_databases(command) {
                plan.require_all_databases();
            }
            false
        } else {
            plan.divide(command)
        };
        plan.adopt_met_slots();
        if plan.is_staged() {
            plan.is_interactive = false;
            return plan;
        }
        // The writes of a script get stamps only if the proxy executes it.
        plan.is_interactive |= has_scripts && plan.strategy.stamper.is_some();
        // The session sends the scripts of a single slot to their partition first, so these scripts have crossed slots.
        plan.is_interactive |=
            has_scripts && plan.parts.iter().map(|part| part.slots.len()).sum::<usize>() <= 1;
        let is_small = command.args.body_bytes() <= INTERACTIVE_BATCH_BYTES_MAX;
        plan.may_become_interactive = plan.is_interactive || has_scripts || is_small && !is_plain;
        if plan.is_interactive {
            plan.make_interactive();
        }
        plan
    }

    /// Plans the transaction for the partitions of `map`, with the slots and needs that its attempts have found.
    #[cold]
    pub(super) fn after_split(&self, map: &ClusterMap) -> Self {
        let mut plan = Self {
            strategy: self.strategy.clone(),
            is_shared: self.is_shared,
            ..Self::of_owned(Arc::clone(&self.command), self.is_plain, self.strategy.stamper.clone(), map)
        };
        if self.is_interactive {
            plan.meet(self.parts.iter().flat_map(|part| &part.slots).chain(&self.met_slots).copied());
            if self.has_all_databases {
                plan.require_all_databases();
            }
            plan.make_interactive();
        }
        plan
    }

    /// Lets later attempts execute the transaction command by command. Returns `false` if it has only its batch.
    pub(super) fn make_interactive(&mut self) -> bool {
        if !self.may_become_interactive {
            return false;
        }
        let (command, holds) = (self.command.command(), self.parts.len().max(1));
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
        self.hold_whole_slots();
        true
    }

    /// Gives the plan a part without keys in `home`, which must be below all others, in place of any earlier one.
    pub(super) fn set_home(&mut self, home: Option<PartitionId>) {
        self.parts.retain(|part| !part.slots.is_empty());
        if let Some(home) = home.filter(|home| self.position(*home).is_none()) {
            debug_assert!(self.partitions().all(|other| home < other), "holds are taken in ascending order");
            self.parts.insert(0, Part::new(home));
        }
    }

    fn hold_whole_slots(&mut self) {
        self.parts.iter_mut().for_each(|part| part.names = Vec::new());
    }

    /// The pieces of a very large command.
    pub(super) fn pieces(&self) -> Option<&Pieces> {
        self.command.pieces()
    }

    /// Whether the transaction is a very large write, whose pieces are staged before it takes its holds.
    pub(super) fn is_staged(&self) -> bool {
        self.pieces().is_some() && self.command.command().spec.is_write
    }

    /// The client's command.
    pub(super) fn command(&self) -> &Arc<OwnedCommand> {
        &self.command
    }

    /// The command of an interactive transaction; `None` for a batch.
    pub(super) fn interactive_command(&self) -> Option<&Arc<OwnedCommand>> {
        self.is_interactive.then_some(&self.command)
    }

    /// Most bytes of the encoded writes in a `Commit`. The parts of the largest plain command are a little larger than it is.
    pub(super) fn commit_bytes_max(&self) -> usize {
        let stamps = self.strategy.stamper.as_ref().map_or(0, |_| STAMPS_BYTES_MAX);
        WRITES_BYTES_MAX + stamps + if self.is_plain { PART_BYTES_MAX * self.parts.len() } else { 0 }
    }

    /// Whether the transaction is a commit [group](super::group) of several members.
    pub(super) fn is_group(&self) -> bool {
        !self.strategy.members.is_empty()
    }

    /// What the session publishes afterwards, if the transaction is one client's EXEC that needs sequence numbers for that.
    pub(super) fn exec_publishes(&self) -> Option<reports::Publishes> {
        self.command.command().publishes()
    }

    /// The sequences of all that the present attempt holds.
    pub(super) fn held_sequences(&self) -> OrderedSet<Sequence> {
        let slots = self.parts.iter().flat_map(|part| &part.slots).chain(&self.met_slots);
        let unsharded = UNSHARDED_DATABASES
            .filter(|_| self.has_all_databases)
            .filter_map(|database| Sequence::of(database, None));
        slots.map(|slot| Sequence(slot.0)).chain(unsharded).collect()
    }

    /// Adds a member's sequence numbers to its reply, if it has any.
    pub(super) fn sequenced(&self, member: usize, mut reply: Vec<u8>) -> Vec<u8> {
        if let Some(sequence_numbers) = self.sequence_numbers.get(&member) {
            reports::add_sequence_numbers(&mut reply, sequence_numbers);
        }
        reply
    }

    /// Notes slots that the present attempt needs. Later attempts take them in order with the others, and so may wait for them.
    pub(super) fn meet(&mut self, slots: impl IntoIterator<Item = Slot>) {
        self.met_slots.extend(slots);
    }

    /// Lets later attempts hold all slots, and the unsharded databases too.
    pub(super) fn require_all_databases(&mut self) {
        if !core::mem::replace(&mut self.has_all_databases, true) {
            self.meet((0..SLOTS).map(Slot));
        }
    }

    /// Adds the slots that the last attempt has [met](Self::meet) to the parts.
    pub(super) fn adopt_met_slots(&mut self) {
        if self.met_slots.is_empty() {
            return;
        }
        self.hold_whole_slots();
        let mut parts = Parts::from(core::mem::take(&mut self.parts));
        for slot in core::mem::take(&mut self.met_slots) {
            parts.of(self.partition_count.of(slot)).slots.push(slot);
        }
        self.parts = parts.finish();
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
        let is_exec = !self.is_plain && self.command.command().spec.command == Command::Exec;
        let is_limit = || {
            matches!(
                ErrorClass::of(&error),
                Some(ErrorClass::Rejected(_) | ErrorClass::OutcomeUnknown | ErrorClass::CrossSlot)
            )
        };
        match discard_cause(&error) {
            Some(reason) if !is_exec => [b"-", reason].concat(),
            None if is_exec && self.is_interactive && is_limit() => {
                [b"-", DISCARDED.as_bytes(), &error[1..]].concat()
            }
            _ => error,
        }
    }

    /// The error for a transaction that must not commit with this `reply`. Its place would make a restarted import skip a
    /// command that has failed.
    pub(super) fn refusal_of_import(&self, reply: &[u8]) -> Option<Vec<u8>> {
        let replies = self.has_import_place.then(|| ringfort_resp::reply::array_elements(reply))??;
        let error = replies.iter().find_map(|reply| reply.strip_prefix(b"-"))?;
        Some([b"-", DISCARDED.as_bytes(), error].concat())
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.parts.iter().map(|part| part.partition)
    }

    /// The number of slots that the present attempt holds or has asked for.
    pub(super) fn slots_len(&self) -> usize {
        self.parts.iter().map(|part| part.slots.len()).sum::<usize>() + self.met_slots.len()
    }

    pub(super) fn position(&self, partition: PartitionId) -> Option<usize> {
        self.parts.binary_search_by_key(&partition, |part| part.partition).ok()
    }

    /// Encodes the EXEC that a part's `Try` executes.
    pub(super) fn exec_of(&self, part: &Part) -> Vec<u8> {
        let mut exec = encode_command(Command::Exec, self.protocol, 0, &[&part.watched_keys, &part.commands]);
        if self.command.command().is_batch() {
            CommandBody::mark_batch(&mut exec);
        }
        exec
    }

    /// Encodes an EXEC with the commands that name keys of a partition, for an operator's log. `None` for pipelines, to which
    /// the advice in that log does not apply.
    pub(super) fn exec_with_keys_of(&self, partition: PartitionId) -> Option<Vec<u8>> {
        if self.strategy.is_of_pipelines {
            return None;
        }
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
}

impl Part {
    fn new(partition: PartitionId) -> Self {
        Self {
            partition,
            slots: Vec::new(),
            names: Vec::new(),
            growth: 0,
            written_bytes: 0,
            has_writes: false,
            watched_keys: Vec::new(),
            commands: Vec::new(),
        }
    }

    /// Adds the encoding of `command`, or of this partition's share of it.
    fn add(&mut self, command: &ClientCommand<'_>, encoded: &[u8]) {
        put_bytes(&mut self.commands, encoded);
        self.has_writes |= command.spec.is_write;
        if command.spec.may_need_memory() || command.spec.command.is_script() {
            let args = CommandBody::decode(encoded).map_or(0, |body| body.args_len());
            self.written_bytes += (encoded.len() + ARG_BYTES * args) as u64;
            self.growth = self.written_bytes.min(FIRST_GROWTH_BYTES_MAX);
        }
    }

    /// Makes a piece of a very large write the command that is tried, unless there is one.
    pub(super) fn try_piece(&mut self, piece: &[u8]) {
        if self.commands.is_empty() {
            put_bytes(&mut self.commands, piece);
        }
    }

    /// The growth and the commands for a shared hold. No `Try` will measure that growth, so all of it is announced.
    pub(super) fn batch(&self) -> (u64, &[u8]) {
        (self.written_bytes, &self.commands)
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

/// Puts a command of which each partition can execute a part by itself into an EXEC of its own; `None` for any other command.
/// One `Try` in each partition then executes it, and meets no limit that the plain command lacks.
fn as_batch(command: &ClientCommand<'_>) -> Option<OwnedCommand> {
    let ClientCommand { spec, args, .. } = command;
    if !spec.can_split(args.len(), |i| args.get(i))
        && !matches!(spec.command, Command::Keys | Command::DbSize)
    {
        return None;
    }
    let mut commands = Vec::with_capacity(args.body_bytes() + size_of::<u32>());
    put_command(&mut commands, |out| command.encode(out));
    OwnedCommand::batch(command, &commands)
}

/// Encodes the writes that a `Try` of `commands` has answered, each with its command; `None` if they are malformed.
pub(super) fn resolve_writes(tried: Writes<'_>, commands: &[u8]) -> Option<Vec<u8>> {
    let mut writes = Vec::with_capacity(tried.as_bytes().len() + commands.len());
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
