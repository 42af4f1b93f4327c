//! A temporary hash table over the members of one object, which keeps work on large objects linear.
//!
//! The hash is keyed at random, so that no client can choose names that collide. Neither the order of the slots nor the
//! number of probes may therefore reach a result or a count of work.

use std::hash::{BuildHasher, RandomState};

use crate::{
    budget::{BYTES_PER_STEP, Budget, TABLE_STEPS},
    error::{DOCUMENT_BYTES_MAX, Error},
    node::{Child, Node},
};

/// The bits of a slot that hold a member's offset.
const OFFSET_MASK: u32 = 2 * DOCUMENT_BYTES_MAX.next_power_of_two() as u32 - 1;
/// The bit of a slot that [`Members::take`] sets.
const TAKEN_FLAG: u32 = OFFSET_MASK + 1;
/// The other bits are from the name's hash, and save most comparisons.
const HASH_MASK: u32 = !(OFFSET_MASK | TAKEN_FLAG);
/// Names that are hashed before any is inserted, so that the cache misses of the insertions overlap.
const BATCH_LEN: usize = 32;

/// The members of an object, by name. Of several with one name it has the last.
pub(crate) struct Members<'a> {
    object: Node<'a>,
    /// Probed linearly, and at most half full. 0 is a free slot.
    slots: Vec<u32>,
    hasher: RandomState,
    pub(crate) has_duplicates: bool,
}

impl<'a> Members<'a> {
    pub(crate) async fn of(object: Node<'a>, budget: &mut Budget<'_>) -> Result<Self, Error> {
        let slots = vec![0; (2 * object.count()).next_power_of_two()];
        let mut members = Self { object, slots, hasher: RandomState::new(), has_duplicates: false };
        let mut names = object.nodes().step_by(2);
        let mut batch = Vec::with_capacity(BATCH_LEN);
        for _ in 0..object.count().div_ceil(BATCH_LEN) {
            batch.extend(
                names.by_ref().take(BATCH_LEN).map(|name| (name, members.hasher.hash_one(name.body()))),
            );
            let mut steps = TABLE_STEPS;
            for (name, hash) in batch.drain(..) {
                let (slot, earlier) = members.probe(name.body(), hash);
                members.has_duplicates |= earlier.is_some();
                members.slots[slot] = hash as u32 & HASH_MASK | name.offset_in(object) as u32;
                steps += Self::steps(name.body());
            }
            budget.spend(steps).await?;
        }
        Ok(members)
    }

    /// The steps of one lookup.
    pub(crate) fn steps(name: &[u8]) -> usize {
        TABLE_STEPS + 2 * name.len() / BYTES_PER_STEP
    }

    /// The value of the member whose name has the JSON text `name`.
    pub(crate) fn get(&self, name: &[u8]) -> Option<Node<'a>> {
        self.probe(name, self.hasher.hash_one(name)).1
    }

    /// Like [`Members::get`], but returns each member only once.
    pub(crate) fn take(&mut self, name: &[u8]) -> Option<Node<'a>> {
        let (slot, value) = self.probe(name, self.hasher.hash_one(name));
        value.filter(|_| self.slots[slot] & TAKEN_FLAG == 0).inspect(|_| self.slots[slot] |= TAKEN_FLAG)
    }

    /// Returns the slot and the value of a name, or the free slot where it belongs.
    fn probe(&self, name: &[u8], hash: u64) -> (usize, Option<Node<'a>>) {
        let mask = self.slots.len() - 1;
        let mut slot = hash as usize & mask;
        while self.slots[slot] != 0 {
            if (self.slots[slot] ^ hash as u32) & HASH_MASK == 0
                && let Some(member) =
                    self.object.nodes_from((self.slots[slot] & OFFSET_MASK) as usize).next_child(true)
                && member.name == name
            {
                return (slot, Some(member.value));
            }
            slot = (slot + 1) & mask;
        }
        (slot, None)
    }
}

/// Whether a quick test without a table proves that all names differ. It succeeds for most small objects.
pub(crate) fn are_clearly_distinct(object: Node<'_>) -> bool {
    const COUNT_MAX: usize = 128;
    const COLLISIONS_MAX: usize = 8;
    let mut seen = [0u64; 32];
    let mut collisions = 0;
    let is_new = |(index, Child { name, .. }): (usize, Child<'_>)| {
        let word = match (name.first_chunk(), name.last_chunk()) {
            (Some(first), Some(last)) => {
                u64::from_be_bytes(*first).rotate_left(29) ^ u64::from_be_bytes(*last)
            }
            _ => name.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
        };
        let bit = (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 53) as usize;
        if seen[bit / 64] & 1 << (bit % 64) == 0 {
            seen[bit / 64] |= 1 << (bit % 64);
            return true;
        }
        collisions += 1;
        collisions <= COLLISIONS_MAX && object.children().take(index).all(|earlier| earlier.name != name)
    };
    object.count() <= COUNT_MAX && object.children().enumerate().all(is_new)
}
