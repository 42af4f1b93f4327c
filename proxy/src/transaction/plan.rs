//! Divides a transaction among its partitions, and joins their replies.

use crate::gather::{Gather, Join};
use crate::route::{self, Route};
use ringfort_resp::{Command, Protocol, ReplyWriter, reply};
use ringfort_ring::{PartitionCount, PartitionId, Slot, slot_of};
use ringfort_session::{ClientCommand, QueuedCommands, Slots};
use ringfort_wire::distributed::{WriteSource, Writes};
use ringfort_wire::frame::{Reader, put_bytes};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};
use ringfort_wire::{carried, monitored};
use std::collections::BTreeMap;

/// Logical bytes that a write is expected to add for each argument, besides the argument itself.
const ARG_BYTES: usize = 32;
/// The most growth that a first attempt announces for one partition. Large writes often replace what is there, and nodes would
/// evict or refuse other writes for all that is announced. A `Try` finds the real growth.
const FIRST_GROWTH_BYTES_MAX: u64 = 16 << 10;
/// A later attempt announces the growth that was found, and that divided by this, because keys change between attempts.
const GROWTH_MARGIN_RATIO: u64 = 8;
/// A `Try` may have stopped early, so the size of the commands is believed up to this many times the growth that it found.
const UNSEEN_GROWTH_FACTOR: u64 = 8;

/// A transaction, divided among its partitions.
#[derive(Debug)]
pub(super) struct Plan {
    protocol: Protocol,
    /// By ascending partition; never empty.
    pub(super) parts: Vec<Part>,
    /// Where the reply of each command comes from.
    sources: Vec<Source>,
    /// Whether attempts take their holds one by one from the start.
    pub(super) holds_one_by_one: bool,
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
    /// Plans an EXEC whose session has checked that each command lies in one partition or can be split.
    pub(super) fn of(exec: &ClientCommand<'_>, partitions: PartitionCount) -> Self {
        let (mut parts, mut sources) = (Parts::default(), Vec::new());
        let mut watched_keys = Reader::new(exec.args.get(1), "watched keys");
        while let Ok(watched_key) = WatchedKey::decode(&mut watched_keys) {
            let slot = slot_of(watched_key.key);
            let part = parts.of(partitions.of(slot));
            part.slots.push(slot);
            watched_key.encode(&mut part.watched_keys);
        }
        let mut queued = QueuedCommands::of(exec);
        while let Some((command, encoded)) = queued.take() {
            let source = match route::route(&command, partitions) {
                Route::Split(keys) => {
                    for keys in route::parts(&keys) {
                        parts
                            .of(keys[0].partition())
                            .add(&command, &route::encode_part(&command, keys, Vec::new()));
                    }
                    let each = route::parts(&keys).map(|keys| keys[0].partition()).collect();
                    Source::Split(Box::new((route::join_of(&command, &keys), each)))
                }
                route => {
                    let partition = match route {
                        Route::One(partition) if command.slots != Slots::None => partition,
                        _ => parts.of_first_key(exec, partitions),
                    };
                    parts.of(partition).add(&command, encoded);
                    Source::Whole(partition)
                }
            };
            sources.push(source);
            match command.slots {
                Slots::One(slot) => parts.of(partitions.of(slot)).slots.push(slot),
                _ => key_slots(&command).for_each(|slot| parts.of(partitions.of(slot)).slots.push(slot)),
            }
        }
        let mut parts: Vec<Part> = parts.by_partition.into_values().collect();
        for part in &mut parts {
            part.slots.sort_unstable();
            part.slots.dedup();
        }
        Self { protocol: exec.protocol, parts, sources, holds_one_by_one: false }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.parts.iter().map(|part| part.partition)
    }

    /// The partition that logs the decision. It is the lowest, whose hold an attempt never releases to wait elsewhere.
    pub(super) fn home(&self) -> PartitionId {
        self.parts[0].partition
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
        let mut writes = Vec::new();
        for write in tried {
            let source = match write.source {
                WriteSource::Offset(offset) => {
                    WriteSource::Command(Commands(self.commands.get(offset as usize..)?).next()?)
                }
                source => source,
            };
            write.with_source(source).encode(&mut writes);
        }
        Some(writes)
    }
}

/// The parts of a plan that is being made.
#[derive(Default)]
struct Parts {
    by_partition: BTreeMap<PartitionId, Part>,
    of_first_key: Option<PartitionId>,
}

impl Parts {
    fn of(&mut self, partition: PartitionId) -> &mut Part {
        self.by_partition.entry(partition).or_insert_with(|| Part {
            partition,
            slots: Vec::new(),
            growth: 0,
            written_bytes: 0,
            watched_keys: Vec::new(),
            commands: Vec::new(),
        })
    }

    /// The partition in which a script without keys runs: that of the transaction's first key, or else of a watched key.
    fn of_first_key(&mut self, exec: &ClientCommand<'_>, partitions: PartitionCount) -> PartitionId {
        *self.of_first_key.get_or_insert_with(|| {
            let mut queued = QueuedCommands::of(exec);
            while let Some((command, _)) = queued.take() {
                if let Some(slot) = key_slots(&command).next() {
                    return partitions.of(slot);
                }
            }
            self.by_partition.keys().next().copied().unwrap_or(PartitionId(0))
        })
    }
}

fn key_slots<'a>(command: &ClientCommand<'a>) -> impl Iterator<Item = Slot> + use<'a> {
    let args = command.args;
    command.spec.keys_among(args.len(), |i| args.get(i)).map(move |i| slot_of(args.get(i)))
}
