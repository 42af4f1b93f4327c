//! Decides which partitions a command goes to, and encodes the part that each one gets.

mod atomic;

pub(crate) use atomic::only_partition;

use crate::gather::Join;
use ringfort_resp::{Command, Protocol, Scope, parse_i64};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_session::{ClientCommand, Slots, encode_command};
use ringfort_wire::request::CommandBody;

/// Where a command goes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The whole command goes to one partition.
    One(PartitionId),
    /// The command is split among several partitions. Holds its keys, sorted by partition; see [`parts`].
    Split(Vec<Key>),
    /// The whole command goes to every partition.
    All,
}

/// A key of a split command: its partition in the upper 32 bits and its argument index in the lower, so that sorting
/// groups keys by partition and keeps their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(u64);

impl Key {
    pub(crate) fn partition(self) -> PartitionId {
        PartitionId((self.0 >> 32) as u16)
    }

    pub(crate) fn arg(self) -> usize {
        self.0 as u32 as usize
    }
}

/// Routes a command; the parts are ordered by partition.
#[inline(always)]
pub(crate) fn route(command: &ClientCommand<'_>, partitions: PartitionCount) -> Route {
    match command.slots {
        Slots::One(slot) => Route::One(partitions.of(slot)),
        Slots::None if command.spec.scope == Scope::AllPartitions => Route::All,
        // The session itself answers other commands without keys. If one gets here, any partition can refuse it.
        Slots::None => Route::One(PartitionId(0)),
        Slots::Many => split(command, partitions),
    }
}

#[inline(never)]
fn split(command: &ClientCommand<'_>, partitions: PartitionCount) -> Route {
    let keys = sort_keys(command, |key| partitions.of(command.implied_tags.slot_of(key)));
    match keys[..] {
        // Keys in different slots may still share a partition, and then need no split.
        [first, .., last] if first.partition() == last.partition() => Route::One(first.partition()),
        _ => Route::Split(keys),
    }
}

/// Returns a command's keys, sorted by the partition that `partition_of` names for each.
#[inline(always)]
pub(crate) fn sort_keys(
    command: &ClientCommand<'_>,
    mut partition_of: impl FnMut(&[u8]) -> PartitionId,
) -> Vec<Key> {
    let mut keys = Vec::with_capacity(command.args.len());
    for arg in command.spec.keys_among(command.args.len(), |i| command.args.get(i)) {
        keys.push(Key(u64::from(partition_of(command.args.get(arg)).0) << 32 | arg as u64));
    }
    keys.sort_unstable();
    keys
}

/// Groups sorted keys by partition. No group is empty.
pub(crate) fn parts(keys: &[Key]) -> impl Iterator<Item = &[Key]> {
    keys.chunk_by(|a, b| a.partition() == b.partition())
}

/// Returns how the replies to the parts of a split command become one.
pub(crate) fn join_of(command: &ClientCommand<'_>, keys: &[Key]) -> Join {
    match command.spec.command {
        Command::MGet | Command::JsonMGet | Command::Watch => Join::Elements(key_order(keys)),
        Command::MSet | Command::MSetEx => Join::AllOk,
        _ => Join::Sum,
    }
}

/// For each key, in argument order, the index of its part and its index within that part. The keys must come first.
pub(crate) fn key_order(keys: &[Key]) -> Vec<(u32, u32)> {
    let mut order = vec![(0, 0); keys.len()];
    for (part, number) in parts(keys).zip(0..) {
        for (key, index) in part.iter().zip(0..) {
            order[key.arg() - 1] = (number, index);
        }
    }
    order
}

/// Encodes the whole command as a request body into `buffer`, which must be empty.
#[inline(always)]
pub(crate) fn encode_whole(command: &ClientCommand<'_>, mut buffer: Vec<u8>) -> Vec<u8> {
    buffer.reserve_exact(command.args.body_bytes());
    command.encode(&mut buffer);
    buffer
}

/// Encodes RANDOMKEY as a request body. It carries a random number, because a partition has no randomness of its own.
pub fn encode_random_key(protocol: Protocol, random: u64) -> Vec<u8> {
    encode_command(Command::RandomKey, protocol, 0, &[&random.to_le_bytes()])
}

/// Encodes RANDOMKEY like [`encode_random_key`], but for the client's selected database.
pub(crate) fn encode_random(command: &ClientCommand<'_>, random: u64) -> Vec<u8> {
    let mut out = Vec::new();
    encode(command, [&random.to_le_bytes()[..]].into_iter(), &mut out);
    out
}

/// Encodes one part of a split command into `buffer`, which must be empty. Each key is followed by its own arguments,
/// such as the value in MSET.
pub(crate) fn encode_part(command: &ClientCommand<'_>, keys: &[Key], mut buffer: Vec<u8>) -> Vec<u8> {
    if command.spec.command == Command::MSetEx {
        return encode_msetex_part(command, keys, buffer);
    }
    match command.spec.keys.step {
        _ if command.spec.command == Command::JsonMGet => put_keys_and_path(command, keys, &mut buffer),
        0 | 1 => put_with_step::<1>(command, keys, &mut buffer),
        step => {
            debug_assert_eq!(step, 2, "a key of a split command has at most one value");
            put_with_step::<2>(command, keys, &mut buffer);
        }
    }
    if command.is_acceptable() {
        CommandBody::mark_acceptable(&mut buffer);
    }
    buffer
}

/// Appends a part in which each key and its own arguments are `STEP` arguments. The constant spares each a division.
fn put_with_step<const STEP: usize>(command: &ClientCommand<'_>, keys: &[Key], out: &mut Vec<u8>) {
    let args = (0..keys.len() * STEP).map(|i| command.args.get(keys[i / STEP].arg() + i % STEP));
    out.reserve_exact(7 + args.clone().map(|arg| 4 + arg.len()).sum::<usize>());
    encode(command, args, out);
}

/// Appends one part of JSON.MGET: its keys, and the path that ends the whole command.
fn put_keys_and_path(command: &ClientCommand<'_>, keys: &[Key], out: &mut Vec<u8>) {
    let path = command.args.len() - 1;
    let args = (0..keys.len() + 1).map(|i| command.args.get(keys.get(i).map_or(path, |key| key.arg())));
    encode(command, args, out);
}

/// Encodes one part of MSETEX: its own number of keys, its pairs, and the options of the whole command.
fn encode_msetex_part(command: &ClientCommand<'_>, keys: &[Key], mut buffer: Vec<u8>) -> Vec<u8> {
    let (argc, arg, count) = (command.args.len(), |i| command.args.get(i), keys.len().to_string());
    // The options follow the name, the number of keys and all pairs.
    let all_keys = parse_i64(arg(1)).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
    let indexes = keys.iter().flat_map(|key| [key.arg(), key.arg() + 1]).chain(2 + 2 * all_keys..argc);
    let args: Vec<_> = core::iter::once(count.as_bytes()).chain(indexes.map(arg)).collect();
    encode(command, args.into_iter(), &mut buffer);
    buffer
}

/// Appends one part of a command whose arguments all are keys.
pub(crate) fn put_keys(command: &ClientCommand<'_>, keys: &[Key], out: &mut Vec<u8>) {
    encode(command, keys.iter().map(|key| command.args.get(key.arg())), out);
}

fn encode<'a>(command: &ClientCommand<'_>, args: impl ExactSizeIterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    let start = out.len();
    CommandBody::encode(out, command.spec.command as u16, command.protocol, args);
    CommandBody::mark_database(&mut out[start..], command.database());
    if command.wants_version() {
        CommandBody::mark_for_version(&mut out[start..]);
    }
    if command.is_no_touch {
        CommandBody::mark_no_touch(&mut out[start..]);
    }
}
