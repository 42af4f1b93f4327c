//! The allocator of the `ringfort` binary on Linux: mimalloc, and a mapping of its own for each huge block.
//!
//! mimalloc copies a block in order to grow it, where `mremap` only moves its pages. For the tables of a large script, that
//! copy would stop a worker for longer than an election timeout.
//!
//! mimalloc also keeps a free block resident until all others of its page are free, and its pages of large blocks have 4 MiB.
//! Buffers of all sizes thus keep some tens of megabytes for each thread. So while memory is tight, a large block gives its
//! memory back when it is freed, although its next user then pays for a page fault in each 4 KiB.
#![expect(unsafe_code, reason = "an allocator cannot be written without it")]

use mimalloc::MiMalloc;
use rustix::mm::{Advice, MapFlags, MremapFlags, ProtFlags, madvise, mmap_anonymous, mremap, munmap};
use std::alloc::{GlobalAlloc, Layout};
use std::ptr::null_mut;

/// The size from which a block has its own mapping.
const HUGE_BYTES: usize = 32 << 20;
/// The size from which mimalloc puts blocks into pages of 4 MiB, or into one of their own.
const LARGE_BYTES: usize = (80 << 10) + 1;
/// The alignment that every mapping has.
const PAGE_BYTES_MIN: usize = 4096;

pub(crate) struct Allocator;

#[inline(always)]
fn is_huge(layout: Layout) -> bool {
    HUGE_BYTES <= layout.size() && layout.align() <= PAGE_BYTES_MIN
}

/// Whether a block of mimalloc must be [released](release) before it is freed.
fn is_released(layout: Layout) -> bool {
    LARGE_BYTES <= layout.size() && crate::memory::is_tight()
}

/// Returns the whole pages of a block to the system.
///
/// # Safety
/// The caller owns the block, and no longer needs its content.
#[cold]
unsafe fn release(block: *mut u8, bytes: usize) {
    let page_bytes = page_size::get();
    let start = block.align_offset(page_bytes).min(bytes);
    // SAFETY: The range lies within the block. The call is only a hint, so it may fail.
    let _ = unsafe {
        madvise(block.add(start).cast(), (bytes - start) / page_bytes * page_bytes, Advice::LinuxDontNeed)
    };
}

/// Returns zeroed memory, or null.
#[cold]
fn map(bytes: usize) -> *mut u8 {
    // SAFETY: The kernel chooses an address that nothing else uses.
    let mapped =
        unsafe { mmap_anonymous(null_mut(), bytes, ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE) };
    mapped.unwrap_or_default().cast()
}

// SAFETY: A block's layout alone decides where it comes from, and every call states that layout.
unsafe impl GlobalAlloc for Allocator {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller's guarantees are passed on.
        if is_huge(layout) { map(layout.size()) } else { unsafe { MiMalloc.alloc(layout) } }
    }

    #[inline(always)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller's guarantees are passed on.
        if is_huge(layout) { map(layout.size()) } else { unsafe { MiMalloc.alloc_zeroed(layout) } }
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: The caller gives the block up, and it goes back to where it came from.
        unsafe {
            if layout.size() < LARGE_BYTES {
                MiMalloc.dealloc(block, layout);
            } else if is_huge(layout) {
                _ = munmap(block.cast(), layout.size());
            } else {
                if is_released(layout) {
                    release(block, layout.size());
                }
                MiMalloc.dealloc(block, layout);
            }
        }
    }

    #[inline(always)]
    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        // SAFETY: The caller guarantees that `size` forms a layout with the old alignment. Both blocks have room for the
        // copied bytes, and the old one stays valid if the result is null.
        unsafe {
            let new = Layout::from_size_align_unchecked(size, old.align());
            match (is_huge(old), is_huge(new)) {
                (false, false) if !is_released(old) => MiMalloc.realloc(block, old, size),
                (true, true) => {
                    mremap(block.cast(), old.size(), size, MremapFlags::MAYMOVE).unwrap_or_default().cast()
                }
                _ => {
                    let moved = self.alloc(new);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, size.min(old.size()));
                        self.dealloc(block, old);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::HUGE_BYTES;

    #[test]
    fn a_block_keeps_its_bytes_on_both_sides_of_the_limit() {
        let mut block = b"content".to_vec();
        for capacity in [HUGE_BYTES, 3 * HUGE_BYTES + 1, HUGE_BYTES + 1, 100] {
            block.reserve_exact(capacity - block.len());
            block.shrink_to(capacity);
            assert_eq!((block.capacity(), &block[..]), (capacity, &b"content"[..]));
        }
    }
}
