//! A leaf: a copy-on-write byte buffer in a single allocation, with spare room to grow.

use core::{fmt, ops::Range};
use std::sync::Arc;

use crate::{keyspace::relocation::MOVED_BYTES_MAX, record::arena::prefetch_bytes};

/// Size of the reference counts that an `Arc` stores in front of the bytes.
const ARC_HEADER_BYTES: usize = 16;
/// Size of the field that holds the number of spare bytes.
const FREE_BYTES: usize = 2;
/// Allocations up to this size are rounded up to a size class of the allocator, and longer ones to a multiple of
/// [`LONG_STEP_BYTES`].
const CLASSED_BYTES_MAX: usize = 64 << 10;
/// The step in which long allocations grow. The number of spare bytes must fit into 16 bits.
const LONG_STEP_BYTES: usize = 16 << 10;

/// The source from which the allocation of a short leaf is initialised.
static ZEROES: [u8; 4096] = [0; 4096];

/// The bytes of a leaf. Only the tree's order interprets the content.
///
/// | offset | size | field |
/// | --- | --- | --- |
/// | 0 | 2 | number f of spare bytes at the end, little endian |
/// | 2 | | content |
/// | then | f | spare |
#[derive(Clone, Default)]
pub(crate) struct Leaf(Arc<[u8]>);

impl Leaf {
    /// Whether another tree has this leaf too.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Creates a leaf with `len` bytes of content. `write` fills them in, starting from zeroes.
    pub(crate) fn new(len: usize, write: impl FnOnce(&mut [u8])) -> Self {
        let room_len = room_for(len);
        // Safe code can create an `Arc<[u8]>` only by copying. A short leaf is copied from zeroes and then written. A
        // long leaf is written first and then copied, so that its many pages are touched as few times as possible.
        let Some(zeroes) = ZEROES.get(..room_len) else {
            let mut room = vec![0; room_len];
            set_free(&mut room, len);
            write(&mut room[FREE_BYTES..FREE_BYTES + len]);
            return Self(room.into());
        };
        let mut new = Self(zeroes.into());
        let room = Arc::make_mut(&mut new.0);
        set_free(room, len);
        write(&mut room[FREE_BYTES..FREE_BYTES + len]);
        new
    }

    /// The leaf's content, without the spare bytes.
    #[inline]
    pub(crate) fn content(&self) -> &[u8] {
        match &*self.0 {
            [] => &[],
            room @ [low, high, ..] => {
                &room[FREE_BYTES..room.len() - usize::from(u16::from_le_bytes([*low, *high]))]
            }
            [_] => unreachable!("the free bytes' number takes two"),
        }
    }

    /// Prefetches what a change of the leaf reads first, and up to `len` bytes of its content.
    #[inline]
    pub(super) fn prefetch(&self, len: usize) {
        let start = self.0.as_ptr().wrapping_sub(ARC_HEADER_BYTES);
        prefetch_bytes(start, ARC_HEADER_BYTES + self.0.len().min(FREE_BYTES + len));
    }

    /// Replaces the byte range `place` by `len` bytes, and returns the whole content. The new bytes have arbitrary
    /// values, and the caller must write them.
    pub(crate) fn splice(&mut self, place: Range<usize>, len: usize) -> &mut [u8] {
        let old = self.content();
        let old_len = old.len();
        let new_len = old_len - place.len() + len;
        let room = self.0.len();
        // Keep the allocation if the content fits, and it is at most about two size classes too large.
        let is_kept = FREE_BYTES + new_len <= room && room <= room_for(new_len) / 2 * 3;
        if !is_kept {
            *self = Self::new(new_len, |new| {
                new[..place.start].copy_from_slice(&old[..place.start]);
                new[place.start + len..].copy_from_slice(&old[place.end..]);
            });
        }
        let room = Arc::make_mut(&mut self.0);
        if is_kept && place.len() != len {
            room.copy_within(FREE_BYTES + place.end..FREE_BYTES + old_len, FREE_BYTES + place.start + len);
            set_free(room, new_len);
        }
        &mut room[FREE_BYTES..FREE_BYTES + new_len]
    }

    /// Moves the leaf to a new allocation if that can free the old one, and returns the bytes that it has copied.
    pub(super) fn relocate(&mut self) -> usize {
        if self.is_shared() || self.0.len() > MOVED_BYTES_MAX {
            return 0;
        }
        self.0 = Arc::from(&*self.0);
        self.0.len()
    }

    /// Whether content of `len` bytes fits into the current allocation.
    pub(crate) fn has_room_for(&self, len: usize) -> bool {
        FREE_BYTES + len <= self.0.len()
    }
}

impl fmt::Debug for Leaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Leaf({} of {} bytes)", self.content().len(), self.0.len())
    }
}

fn set_free(room: &mut [u8], len: usize) {
    let free = u16::try_from(room.len() - FREE_BYTES - len).expect("there is less room than a class is wide");
    room[..FREE_BYTES].copy_from_slice(&free.to_le_bytes());
}

/// The bytes to allocate for content of length `len`, not counting the `Arc`'s header, so that the allocation exactly
/// fills a size class.
fn room_for(len: usize) -> usize {
    let bytes = ARC_HEADER_BYTES + FREE_BYTES + len;
    let block =
        if CLASSED_BYTES_MAX < bytes { bytes.next_multiple_of(LONG_STEP_BYTES) } else { size_class(bytes) };
    block - ARC_HEADER_BYTES
}

/// The size of the block that an allocation takes. Both mimalloc and jemalloc have four size classes
/// per doubling.
#[inline]
fn size_class(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_fills_a_size_class() {
        let classes =
            [32, 48, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384, 448, 512, 640, 768, 896, 1024];
        let mut rooms: Vec<_> = (1..=1024 - 18).map(|len| room_for(len) + ARC_HEADER_BYTES).collect();
        rooms.dedup();
        assert_eq!(rooms, classes);
        for len in [CLASSED_BYTES_MAX - 18, CLASSED_BYTES_MAX - 17, 32 << 20] {
            assert!(room_for(len) - FREE_BYTES - len < usize::from(u16::MAX));
        }
    }

    #[test]
    fn a_splice_changes_only_its_own_copy() {
        let mut leaf = Leaf::default();
        let mut model = Vec::new();
        assert_eq!(leaf.content(), b"");
        for step in 0_usize..2000 {
            let shared = leaf.clone();
            let before = model.clone();
            let start = step * 7 % (model.len() + 1);
            let end = start + (step * 5 % 90).min(model.len() - start);
            // The leaf grows in the first half of the test, and shrinks in the second.
            let new = vec![step as u8; if step < 1000 { step % 130 } else { step % 47 }];
            leaf.splice(start..end, new.len())[start..start + new.len()].copy_from_slice(&new);
            model.splice(start..end, new);
            assert_eq!(leaf.content(), model);
            assert_eq!(shared.content(), before);
        }
    }
}
