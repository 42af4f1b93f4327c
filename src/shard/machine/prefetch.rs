//! Prefetches the keys of upcoming operations, so that their cache misses overlap. Each key's location is computed
//! once, and reused when the operation is applied.

use super::{PartitionMachine, Turns, locate_key, parse};
use ringfort_resp::Command;
use ringfort_store::{KeyLocation, PrefetchStage, Store, prefetch};
use ringfort_wire::entry::{Op, OpKind};

/// Number of operations whose records are prefetched together.
const PREFETCH_OPS: usize = 16;

/// The key locations of upcoming operations, in log order.
#[derive(Debug, Default)]
pub(super) struct PrefetchedKeys {
    locations: Vec<UpcomingOp>,
    /// Number of `locations` already consumed.
    taken: usize,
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
        self.taken = 0;
    }

    /// Adds up to [`PREFETCH_OPS`] operations of an entry from `position` on, and prefetches the first step of each
    /// lookup.
    #[inline]
    pub(super) fn add<'a>(
        &mut self,
        store: &Store,
        (index, position): (u64, usize),
        ops: impl Iterator<Item = Op<'a>>,
        mut visit: impl FnMut(KeyLocation),
    ) {
        for (position, op) in (position..position + PREFETCH_OPS).zip(ops) {
            let location = if op.kind == OpKind::Command { locate_key(store, op.body) } else { None };
            if let Some(location) = location {
                store.prefetch(location, PrefetchStage::Slot);
                visit(location);
            }
            let needs_collection = changes_collection(op.body) && location.is_some();
            self.locations.push(UpcomingOp { at: (index, position), location, needs_collection });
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
pub fn fetch_records<'a>(locations: impl Iterator<Item = (&'a Store, KeyLocation)> + Clone) {
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Segment));
    locations.clone().for_each(|(store, location)| store.prefetch(location, PrefetchStage::Bucket));
    locations.for_each(|(store, location)| store.prefetch(location, PrefetchStage::Record));
}
