//! Collects the writes for an execution's commit, without the values of copies that the execution has overwritten or deleted.
//!
//! A *copy* is a `Put`, the result of a command with [copied keys](super::copied_keys). Many are temporary, as the union of which a
//! transaction reads one page. Such a `Put` stays among the writes with an empty value, so that subscribers get the same events,
//! and later writes give the same replies.
//!
//! # Invariants
//! - A copy keeps its value if a later write may read it, because the `Run` executes that write again.

use super::Stop;
use super::context::too_many_writes;
use crate::transaction::attempt::{ALL_WRITES_BYTES_MAX, COPY_SLICE_BYTES};
use core::ops::RangeInclusive;
use ringfort_ordered::OrderedMap;
use ringfort_resp::commands::is_option;
use ringfort_resp::{Command, parse_i64};
use ringfort_ring::PartitionId;
use ringfort_session::encode_command;
use ringfort_wire::distributed::copied_keys::without_value;
use ringfort_wire::distributed::{Write, WriteSource, Writes};
use ringfort_wire::request::CommandBody;

/// The writes of one execution.
#[derive(Debug, Default)]
pub(super) struct KeptWrites {
    /// The encoded writes of each partition. A copy is a piece of its own, and never the last one.
    pieces: OrderedMap<PartitionId, Vec<Vec<u8>>>,
    /// For each partition and database, the copies that no write has read: their keys, and the indexes of their pieces.
    unread: OrderedMap<(PartitionId, u8), OrderedMap<Vec<u8>, usize>>,
    bytes: usize,
}

/// What a write does with the old values of its keys.
enum Access {
    /// Replaces or deletes them, whatever they are. Each key is the first of this many arguments.
    Replaces(usize),
    /// Neither reads nor replaces them.
    Ignores,
    Reads,
}

impl KeptWrites {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends encoded writes.
    pub(super) fn add(&mut self, partition: PartitionId, writes: &[u8]) -> Result<(), Stop> {
        self.bytes += writes.len();
        for write in Writes::new(writes) {
            let copied = self.follow(partition, &write);
            let pieces = self.pieces.entry(partition).or_default();
            if copied.is_some() || pieces.last().is_none_or(|last| last.len() > COPY_SLICE_BYTES) {
                pieces.push(Vec::new());
            }
            let last = pieces.len() - 1;
            write.encode(&mut pieces[last]);
            if let Some((database, key)) = copied {
                self.unread.entry((partition, database)).or_default().insert(key.to_vec(), last);
                pieces.push(Vec::new());
            }
        }
        if self.bytes > ALL_WRITES_BYTES_MAX { Err(too_many_writes(ALL_WRITES_BYTES_MAX)) } else { Ok(()) }
    }

    /// Returns the encoded writes for each partition's `Run`, in pieces.
    pub(super) fn into_pieces(self) -> OrderedMap<PartitionId, Vec<Vec<u8>>> {
        self.pieces
    }

    /// Notes what a write does to earlier copies. Returns its database and its key if it is a copy itself.
    fn follow<'a>(&mut self, partition: PartitionId, write: &Write<'a>) -> Option<(u8, &'a [u8])> {
        let body =
            body_of(write).filter(|body| !self.unread.is_empty() || body.command == Command::Put as u16)?;
        let (command, args, database) =
            (Command::from_u16(body.command)?, body.args().ok()?, body.database());
        match (command, access_of(command, &args)) {
            (Command::FlushDb, _) => self.drop_values(partition, database..=database, None),
            (Command::FlushAll, _) => self.drop_values(partition, 0..=u8::MAX, None),
            (Command::SwapDb, _) => {
                let number = |i: usize| u8::try_from(parse_i64(args.get(i)?)?).ok();
                let (one, other) = ((partition, number(0)?), (partition, number(1)?));
                let swapped = [(other, self.unread.remove(&one)), (one, self.unread.remove(&other))];
                self.unread.extend(swapped.into_iter().filter_map(|(place, copies)| Some((place, copies?))));
            }
            // The patterns of SORT may name any key.
            (Command::Sort, _) if args.iter().any(|arg| arg.contains(&b'*')) => {
                self.keep_values(partition, None)
            }
            (_, Access::Replaces(step)) => {
                args.iter()
                    .step_by(step)
                    .for_each(|key| self.drop_values(partition, database..=database, Some(key)));
            }
            (_, Access::Ignores) => {}
            // Every argument is taken for a key of any database. One key too many only makes the commit larger.
            (_, Access::Reads) => args.iter().for_each(|arg| self.keep_values(partition, Some(arg))),
        }
        args.first().filter(|_| command == Command::Put).map(|key| (database, *key))
    }

    fn keep_values(&mut self, partition: PartitionId, key: Option<&[u8]>) {
        self.take_unread(partition, 0..=u8::MAX, key);
    }

    fn drop_values(&mut self, partition: PartitionId, databases: RangeInclusive<u8>, key: Option<&[u8]>) {
        for index in self.take_unread(partition, databases, key) {
            let piece = &mut self.pieces.entry(partition).or_default()[index];
            if let Some(emptied) = emptied(piece) {
                self.bytes = self.bytes + emptied.len() - piece.len();
                *piece = emptied;
            }
        }
    }

    /// Takes the indexes of the unread copies of `key`, or of all keys.
    fn take_unread(
        &mut self,
        partition: PartitionId,
        databases: RangeInclusive<u8>,
        key: Option<&[u8]>,
    ) -> Vec<usize> {
        let mut indexes = Vec::new();
        for (_, copies) in
            self.unread.range_mut((partition, *databases.start())..=(partition, *databases.end()))
        {
            match key {
                Some(key) => indexes.extend(copies.remove(key)),
                None => indexes.extend(core::mem::take(copies).into_values()),
            }
        }
        indexes
    }
}

fn access_of(command: Command, args: &[&[u8]]) -> Access {
    match (command, args) {
        (Command::Del | Command::Unlink, _) => Access::Replaces(1),
        (Command::MSet | Command::Put, _) | (Command::Set, [_, _]) => Access::Replaces(2),
        (Command::SetEx | Command::PSetEx, _) => Access::Replaces(3),
        (Command::Set, [_, _, unit, _]) if is_option(unit, "ex") || is_option(unit, "px") => {
            Access::Replaces(4)
        }
        (Command::Expire | Command::PExpire | Command::ExpireAt | Command::PExpireAt, [_, _]) => {
            Access::Ignores
        }
        _ => Access::Reads,
    }
}

fn body_of<'a>(write: &Write<'a>) -> Option<CommandBody<'a>> {
    let WriteSource::Command(command) = write.source else { return None };
    CommandBody::decode(command).ok()
}

/// Encodes a copy without its value; `None` if it deletes its key or is a piece.
fn emptied(copy: &[u8]) -> Option<Vec<u8>> {
    let write = Writes::new(copy).next()?;
    let body = body_of(&write)?;
    let [key, change] = body.args().ok()?[..] else { return None };
    let mut put =
        encode_command(Command::Put, body.protocol, body.database(), &[key, &without_value(change)?]);
    body.stamp().into_iter().for_each(|stamp| CommandBody::add_stamp(&mut put, stamp));
    let mut out = Vec::new();
    write.with_source(WriteSource::Command(&put)).encode(&mut out);
    Some(out)
}
