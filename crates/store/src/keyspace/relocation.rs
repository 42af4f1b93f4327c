//! Moves long strings and large collections to new allocations, so that the allocator can free its sparse pages.
//!
//! The allocator keeps blocks of one size class together in a page of up to 4 MiB, and one value that stays keeps the whole
//! page resident. It does not say which pages are sparse, so a *pass* copies every block. The copies fill a few pages, and
//! the others become empty. That pays only while many pages are sparse, which the caller judges by the process's memory.
//!
//! A block that a reply, a snapshot or an undo log shares stays where it is, because a copy would free nothing.

use super::databases::Databases;

/// A larger block has pages of its own, which the allocator frees with it.
pub(crate) const MOVED_BYTES_MAX: usize = 512 << 10;
/// The bytes that one step copies, unless a single block has more.
const STEP_BYTES: u64 = 64 << 10;
/// What a visit of a record or a leaf counts as, besides the bytes that it copies.
const VISIT_BYTES: u64 = 256;

/// How far a pass has come. Writes between its steps may make it miss a block or move one twice, which does no harm.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Relocation {
    stripe: usize,
    /// Counts the stripe's boxed records, and then its large collections.
    pub(super) value: usize,
    /// The next entry of a large collection.
    pub(super) entry: u64,
}

impl Relocation {
    /// Moves some blocks, and returns whether any may remain.
    pub(super) fn step(&mut self, databases: &mut Databases) -> bool {
        let Some(stripe) = databases.stripes_mut().nth(self.stripe) else { return false };
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some(moved) = stripe.tables.relocate(self) else {
                *self = Self { stripe: self.stripe + 1, ..Self::default() };
                break;
            };
            bytes += moved + VISIT_BYTES;
        }
        true
    }
}

#[cfg(test)]
mod tests;
