//! Prefetches the keys of upcoming operations, so that their cache misses overlap. Each key's location is computed
//! once, and reused when the operation is applied.

use super::script::is_script;
use super::{PartitionMachine, Turns, locate_key, parse};
use core::ops::Range;
use ringfort_resp::{Command, parse_i64};
use ringfort_store::{KeyLocation, Name, PrefetchStage, Store, prefetch};
use ringfort_wire::entry::{Op, OpKind};
use ringfort_wire::request::CommandBody;
use smallvec::SmallVec;

/// Number of operations whose records are prefetched together.
const PREFETCH_OPS: usize = 16;
/// Most keys of a command that are prefetched besides its first. More would push each other out of the CPU's cache.
const FURTHER_KEYS_MAX: usize = 31;

/// The key locations of upcoming operations, in log order.
#[derive(Debug, Default)]
pub(super) struct PrefetchedKeys {
    locations: Vec<UpcomingOp>,
    /// Number of `locations` already consumed.
    taken: usize,
    /// The locations of the keys that are not the first argument of their operation.
    further: Vec<KeyLocation>,
}

#[derive(Debug)]
struct UpcomingOp {
    /// The index of the operation's entry, and its position in that entry.
    at: (u64, usize),
    location: Option<KeyLocation>,
    /// Whether the operation changes a collection that has not been prefetched yet.
    needs_collection: bool,
}

impl PrefetchedKeys {
    pub(super) fn clear(&mut self) {
        self.locations.clear();
        self.further.clear();
        self.taken = 0;
    }

    /// Adds up to [`PREFETCH_OPS`] operations of an entry from `position` on, and prefetches the first step of each
    /// lookup. It adds fewer if they have many keys.
    #[inline]
    pub(super) fn add<'a>(
        &mut self,
        store: &Store,
        (index, position): (u64, usize),
        ops: impl Iterator<Item = Op<'a>>,
        mut visit: impl FnMut(KeyLocation),
    ) {
        let further_end = self.further.len() + PREFETCH_OPS;
        for (position, op) in (position..position + PREFETCH_OPS).zip(ops) {
            let location = match op.kind {
                OpKind::Command => locate_key(store, op.body),
                OpKind::Evict | OpKind::Expire => locate_removed_key(store, op.database, op.body),
                _ => None,
            };
            if let Some(location) = location {
                // With many groups most entries have one key, so the other stripes would be fetched in vain.
                if position == 0 {
                    store.prefetch_stripe(location);
                }
                store.prefetch(location, PrefetchStage::Slot);
                visit(location);
            }
            let needs_collection =
                changes_collection(op.body) && location.is_some() && op.kind == OpKind::Command;
            self.locations.push(UpcomingOp { at: (index, position), location, needs_collection });
            if has_further_keys(op.body) {
                prefetch_further_keys(store, op.body, &mut |location| {
                    self.further.push(location);
                    visit(location);
                });
                if self.further.len() >= further_end {
                    break;
                }
            }
        }
    }

    /// The key location of the first of `ops`, whose index and position are `at`. On a miss, prefetches the next group
    /// of operations.
    #[inline]
    pub(super) fn take<'a>(
        &mut self,
        store: &Store,
        at: (u64, usize),
        ops: impl Iterator<Item = Op<'a>> + Clone,
    ) -> Option<KeyLocation> {
        match self.locations.get(self.taken) {
            Some(next) if next.at == at && !next.needs_collection => {}
            _ => self.prefetch(store, at, ops),
        }
        self.taken += 1;
        self.locations.get(self.taken - 1)?.location
    }

    /// Prefetches what is still missing for the first of `ops`, and for the operations that were added with it.
    #[inline(never)]
    fn prefetch<'a>(&mut self, store: &Store, at: (u64, usize), ops: impl Iterator<Item = Op<'a>> + Clone) {
        if self.locations.get(self.taken).is_none_or(|next| next.at != at) {
            self.refill(store, at, ops.clone());
        }
        if self.locations.get(self.taken).is_some_and(|next| next.needs_collection) {
            let writes =
                self.locations[self.taken..].iter_mut().take_while(|next| next.at.0 == at.0).zip(ops);
            store.prefetch_collections(writes.filter_map(|(next, op)| {
                let location = next.location.filter(|_| std::mem::take(&mut next.needs_collection))?;
                Some((location, move || parse(op.body).map(|(.., args)| args)))
            }));
        }
    }

    fn refill<'a>(&mut self, store: &Store, at: (u64, usize), ops: impl Iterator<Item = Op<'a>>) {
        self.clear();
        self.add(store, at, ops, |_| ());
        // A single lookup has nothing to overlap with.
        if self.locations.len() > 1 {
            fetch_records(self.locations.iter().filter_map(|next| Some((store, next.location?))));
        }
        if !self.further.is_empty() {
            fetch_records(self.further.iter().map(|location| (store, *location)));
        }
    }
}

/// The key locations of the next commands of a transaction.
#[derive(Debug, Default)]
pub(super) struct PrefetchedCommands {
    locations: [Option<KeyLocation>; PREFETCH_OPS],
    /// The indexes of the `locations` that have not been taken.
    left: Range<usize>,
}

impl PrefetchedCommands {
    /// The key location of the first of `commands`. Must be called once for each command, in their order.
    #[inline]
    pub(super) fn take<'a>(
        &mut self,
        store: &Store,
        commands: impl Iterator<Item = &'a [u8]>,
    ) -> Option<KeyLocation> {
        if self.left.is_empty() {
            self.refill(store, commands);
        }
        self.locations[self.left.next()?]
    }

    #[inline(never)]
    fn refill<'a>(&mut self, store: &Store, commands: impl Iterator<Item = &'a [u8]>) {
        let mut keys = SmallVec::<[KeyLocation; 4 * PREFETCH_OPS]>::new();
        self.left = 0..0;
        for (location, command) in self.locations.iter_mut().zip(commands) {
            *location = locate_key(store, command);
            self.left.end += 1;
            if let Some(first) = *location {
                store.prefetch(first, PrefetchStage::Slot);
                keys.push(first);
            }
            if has_further_keys(command) {
                prefetch_further_keys(store, command, &mut |location| keys.push(location));
            }
            if keys.len() >= PREFETCH_OPS {
                break;
            }
        }
        // A single lookup has nothing to overlap with.
        if keys.len() > 1 {
            fetch_records(keys.iter().map(|location| (store, *location)));
        }
    }
}

/// The location of the key in the body of an `Evict` or `Expire`.
#[inline(never)]
fn locate_removed_key(store: &Store, database: u8, body: &[u8]) -> Option<KeyLocation> {
    store.key_location(Name { key: body.get(size_of::<u64>()..)?, database })
}

/// Prefetches the first step of the lookup of each key of an encoded command, and visits the key's location. The caller
/// prefetches the rest, with [`fetch_records`].
#[inline]
pub(crate) fn prefetch_keys(store: &Store, command: &[u8], mut visit: impl FnMut(KeyLocation)) {
    if let Some(first) = locate_key(store, command) {
        store.prefetch(first, PrefetchStage::Slot);
        visit(first);
    }
    if has_further_keys(command) {
        prefetch_further_keys(store, command, &mut visit);
    }
}

/// Whether an encoded command has keys that [`locate_key`] does not find: a script, or one of those that take any number
/// of keys and do little more than look them up.
#[inline]
pub(crate) fn has_further_keys(command: &[u8]) -> bool {
    use Command::{Del, Exists, MGet, MSet, MSetNx, Touch, Unlink};
    let number = command.first_chunk().map(|number| u16::from_le_bytes(*number));
    [MGet, Exists, Touch, MSet, MSetNx, Del, Unlink].iter().any(|command| number == Some(*command as u16))
        || number.is_some_and(is_script)
}

/// Like [`prefetch_keys`] without the first argument, for a command that [`has_further_keys`].
#[inline(never)]
pub(crate) fn prefetch_further_keys(store: &Store, command: &[u8], visit: &mut dyn FnMut(KeyLocation)) {
    let Ok(body) = CommandBody::decode(command) else { return };
    let mut args = body.each_arg();
    args.next();
    let count = match is_script(body.command) {
        true => args
            .next()
            .and_then(parse_i64)
            .map_or(0, |numkeys| numkeys.clamp(0, FURTHER_KEYS_MAX as i64) as usize),
        false => FURTHER_KEYS_MAX,
    };
    let has_values = body.command == Command::MSet as u16 || body.command == Command::MSetNx as u16;
    for _ in 0..count {
        let Some(key) = args.nth(has_values.into()) else { return };
        if let Some(location) = store.key_location(Name { key, database: body.database() }) {
            store.prefetch(location, PrefetchStage::Slot);
            visit(location);
        }
    }
}

/// Whether an encoded command is one of the common writes of a hash, set, list or sorted set.
#[inline]
fn changes_collection(command: &[u8]) -> bool {
    use Command::{
        HDel, HIncrBy, HIncrByFloat, HMSet, HSet, HSetNx, LPop, LPush, LPushX, LTrim, RPop, RPush, RPushX,
        SAdd, SRem, ZAdd, ZIncrBy, ZPopMax, ZPopMin, ZRem,
    };
    let command = command.first_chunk().and_then(|number| Command::from_u16(u16::from_le_bytes(*number)));
    matches!(
        command,
        Some(HSet | HMSet | HSetNx | HDel | HIncrBy | HIncrByFloat | SAdd | SRem)
            | Some(LPush | LPushX | RPush | RPushX | LPop | RPop | LTrim)
            | Some(ZAdd | ZIncrBy | ZRem | ZPopMin | ZPopMax)
    )
}

impl PartitionMachine {
    /// Prefetches the parts of the state that every write uses, whatever its key.
    pub(in crate::shard) fn prefetch_parts(&self, turns: &Turns) {
        self.store.prefetch_database();
        prefetch(self.reply.as_ptr(), 1);
        prefetch(turns.prefetched.borrow().locations.as_ptr(), 2);
        self.sessions.prefetch();
    }
}

/// Prefetches the records at `locations`, whose slots must already have been prefetched. It goes stage by stage, so
/// that the cache misses of all keys overlap.
#[inline]
pub(crate) fn fetch_records<'a>(locations: impl Iterator<Item = (&'a Store, KeyLocation)> + Clone) {
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Segment));
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Bucket));
    locations.for_each(|(store, location)| store.prefetch(location, PrefetchStage::Record));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::machine::distributed::testing::command;

    #[test]
    fn all_keys_of_a_command_are_prefetched_up_to_a_limit() {
        let store = Store::new(0, 16_383);
        let prefetched = |text: &str| {
            let mut locations = Vec::new();
            prefetch_keys(&store, &command(text), |location| locations.push(location));
            locations
        };
        let [a, b, c] = [b"a", b"b", b"c"].map(|key| store.key_location(&key[..]).unwrap());
        for text in ["MGET a b c", "DEL a b c", "MSET a 1 b 2 c 3", "EVAL x 3 a b c d", "EVAL x 99 a b c"] {
            assert_eq!(prefetched(text), [a, b, c], "{text}");
        }
        assert_eq!(prefetched("HSET a b c"), [a]);
        assert_eq!(prefetched(&format!("EXISTS{}", " a".repeat(100))).len(), 1 + FURTHER_KEYS_MAX);
    }
}
