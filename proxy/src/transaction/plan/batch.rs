//! Divides the commands of an EXEC among its partitions, and joins their replies.

use super::{
    Part, Plan, is_about_all_keys, key_slots, needs_all_databases, slot_of_pattern, sorts_over_slots,
};
use crate::gather::{Gather, Join};
use crate::route::{self, Route};
use crate::transaction::stamps::Stamper;
use ringfort_resp::{Command, ReplyWriter, reply};
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId, SLOTS, Slot};
use ringfort_session::{ClientCommand, QueuedCommands, Slots};
use ringfort_wire::carried::reports;
use ringfort_wire::distributed::{HELD_KEYS_MAX, HoldName, needs_whole_slots};
use ringfort_wire::frame::Reader;
use ringfort_wire::transaction::WatchedKey;
use ringfort_wire::{carried, monitored};

/// Where the reply to one command comes from.
#[derive(Debug)]
pub(super) enum Source {
    Whole(PartitionId),
    Split(Box<(Join, Vec<PartitionId>)>),
}

impl Plan {
    /// Divides an EXEC among its partitions, as far as it is a batch. Returns whether it has scripts.
    pub(super) fn divide(&mut self, exec: &ClientCommand<'_>) -> bool {
        let (mut parts, partitions) =
            (Parts { stamper: self.strategy.stamper.clone(), ..Parts::default() }, self.partition_count);
        let mut watched_keys = Reader::new(exec.args.get(1), "watched keys");
        while let Ok(watched_key) = WatchedKey::decode(&mut watched_keys) {
            let slot = exec.implied_tags.slot_in(watched_key.database, watched_key.key);
            let part = parts.of(partitions.of(slot));
            part.add_key(slot, watched_key.key, exec.implied_tags);
            watched_key.encode(&mut part.watched_keys);
        }
        let (mut queued, mut has_scripts, mut needs_all) = (QueuedCommands::of(exec), false, false);
        let mut may_hold_keys = true;
        while let Some((command, encoded)) = queued.take() {
            let has_keys = parts.add_keys(&command, partitions);
            may_hold_keys &= has_keys && !needs_whole_slots(command.spec.command);
            let is_script = command.spec.command.is_script();
            has_scripts |= is_script;
            self.has_import_place |= command.spec.command == Command::ImportPlace;
            if is_about_all_keys(&command) && self.is_plain {
                self.sources.push(parts.add_everywhere(&command, encoded, partitions));
                continue;
            }
            if is_about_all_keys(&command) {
                let slot = slot_of_pattern(&command);
                (self.is_interactive, needs_all) = (true, needs_all || slot.is_none());
                self.met_slots.extend(slot);
            }
            self.is_interactive |= is_script && command.slots == Slots::Many;
            if needs_all_databases(&command) {
                self.require_all_databases();
            }
            self.is_interactive |= self.has_all_databases || sorts_over_slots(&command);
            if !self.is_interactive {
                let source = parts.add(&command, encoded, exec, partitions);
                self.is_interactive = source.is_none();
                self.sources.extend(source);
            }
        }
        self.met_slots.extend((0..if needs_all { SLOTS } else { 0 }).map(Slot));
        self.parts = parts.finish();
        if !may_hold_keys {
            self.hold_whole_slots();
        }
        has_scripts
    }

    /// Joins the arrays that the parts' `Try` steps have answered into the reply to EXEC; `None` if one is malformed.
    pub(in crate::transaction) fn join<'a>(&self, arrays: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        let elements = |array: &'a [u8]| reply::item(array, 0).ok()?.map(|(_, head)| &array[head..]);
        let mut rests = arrays.map(elements).collect::<Option<Vec<_>>>()?;
        let (mut out, mut published) = (Vec::new(), Vec::new());
        if !self.is_plain {
            ReplyWriter::new(&mut out, self.protocol).array(self.sources.len());
        }
        out.reserve(rests.iter().map(|rest| rest.len()).sum());
        // Takes a partition's next reply, together with the list that follows a monitored script.
        let has_own_messages = self.exec_publishes().is_some();
        let mut take = |place, partition| {
            let rest = &mut rests[self.position(partition)?];
            if let Some((messages, reply)) = carried::split(rest) {
                match has_own_messages {
                    true => reports::put_script(&mut published, place, messages),
                    false => published.extend_from_slice(messages),
                }
                *rest = reply;
            }
            // A part of a plain command has one reply, which need not be parsed for its end.
            let len = rest.len() - if self.is_plain { 0 } else { monitored::split(rest).2.len() };
            rest.split_off(..len).filter(|reply| !reply.is_empty())
        };
        for (place, source) in self.sources.iter().enumerate() {
            match source {
                Source::Whole(partition) => out.extend_from_slice(take(place, *partition)?),
                Source::Split(split) => {
                    let (join, partitions) = &**split;
                    let mut gather = Gather::new(join.clone(), self.protocol, partitions.len());
                    for partition in partitions {
                        out.extend(gather.push(take(place, *partition)?).unwrap_or_default());
                    }
                }
            }
        }
        carried::wrap(&published, &mut out, 0);
        Some(out)
    }
}

impl Part {
    fn add_key(&mut self, slot: Slot, key: &[u8], tags: &ImpliedTags) {
        // Keys with one tag are mostly used together, so their slot is as good a name as they are, and cheaper.
        let has_tag = tags.is_tagged(key);
        self.names.push(if has_tag { HoldName::of_slot(slot.0) } else { HoldName::of_key(slot, key) });
        self.slots.push(slot);
    }
}

/// The parts of a plan that is being made.
#[derive(Default)]
pub(super) struct Parts {
    parts: Vec<Part>,
    /// The position of each partition in `parts`, counted from 1; 0 if it has no part. It grows on demand.
    positions: Vec<u16>,
    of_first_key: Option<PartitionId>,
    stamper: Option<Stamper>,
}

impl From<Vec<Part>> for Parts {
    fn from(parts: Vec<Part>) -> Self {
        let mut all = Self::default();
        for part in parts {
            let place = all.of(part.partition);
            *place = part;
        }
        all
    }
}

impl Parts {
    /// The parts by ascending partition, each with its slots and names in order.
    pub(super) fn finish(self) -> Vec<Part> {
        let mut parts = self.parts;
        parts.retain(|part| !part.slots.is_empty());
        parts.sort_unstable_by_key(|part| part.partition);
        for part in &mut parts {
            part.slots.sort_unstable();
            part.slots.dedup();
            HoldName::normalize(&mut part.names);
            if part.names.len() > HELD_KEYS_MAX || !part.names.iter().any(|name| name.is_key()) {
                part.names = Vec::new();
            }
        }
        parts
    }

    pub(super) fn of(&mut self, partition: PartitionId) -> &mut Part {
        let p = usize::from(partition.0);
        if self.positions.len() <= p {
            self.positions.resize((p + 1).next_power_of_two(), 0);
        }
        if self.positions[p] == 0 {
            self.parts.push(Part::new(partition));
            self.positions[p] = self.parts.len() as u16;
        }
        &mut self.parts[usize::from(self.positions[p]) - 1]
    }

    /// Adds the keys and slots of a command to their parts. Returns whether it has keys.
    fn add_keys(&mut self, command: &ClientCommand<'_>, partitions: PartitionCount) -> bool {
        let mut has_keys = false;
        for key in command.args.keys(command.spec) {
            let slot =
                if let Slots::One(slot) = command.slots { slot } else { command.implied_tags.slot_of(key) };
            self.of(partitions.of(slot)).add_key(slot, key, command.implied_tags);
            has_keys = true;
        }
        if !has_keys && let Slots::One(slot) = command.slots {
            self.of(partitions.of(slot)).slots.push(slot);
        }
        has_keys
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
                    let mut part = route::encode_part(command, keys, Vec::new());
                    self.stamper.iter().for_each(|stamper| stamper.stamp_part(&mut part, keys));
                    self.of(keys[0].partition()).add(command, &part);
                }
                self.stamper.iter_mut().for_each(|stamper| stamper.pass(command.args.len()));
                let each = route::parts(&keys).map(|keys| keys[0].partition()).collect();
                return Some(Source::Split(Box::new((route::join_of(command, &keys), each))));
            }
            Route::One(partition) if command.slots != Slots::None => partition,
            _ => self.of_first_key(exec, partitions)?,
        };
        let stamped = self.stamper.as_mut().map(|stamper| {
            let mut stamped = encoded.to_vec();
            stamper.stamp(&mut stamped);
            stamped
        });
        self.of(partition).add(command, stamped.as_deref().unwrap_or(encoded));
        Some(Source::Whole(partition))
    }

    /// Adds a read of all keys to every partition, together with all slots.
    fn add_everywhere(
        &mut self,
        command: &ClientCommand<'_>,
        encoded: &[u8],
        partitions: PartitionCount,
    ) -> Source {
        (0..SLOTS).map(Slot).for_each(|slot| self.of(partitions.of(slot)).slots.push(slot));
        partitions.iter().for_each(|partition| self.of(partition).add(command, encoded));
        Source::Split(Box::new((
            Join::everywhere(command.spec.command, 0, false),
            partitions.iter().collect(),
        )))
    }

    /// The partition in which a script without keys runs: that of the transaction's first key, or else of a watched key.
    fn of_first_key(&mut self, exec: &ClientCommand<'_>, partitions: PartitionCount) -> Option<PartitionId> {
        let mut queued = QueuedCommands::of(exec);
        while self.of_first_key.is_none()
            && let Some((command, _)) = queued.take()
        {
            self.of_first_key = key_slots(&command).next().map(|slot| partitions.of(slot));
        }
        self.of_first_key = self.of_first_key.or_else(|| self.parts.iter().map(|part| part.partition).min());
        self.of_first_key
    }
}
