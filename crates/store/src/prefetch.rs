//! Prefetching of any memory, for the code around a store.

use crate::record::arena;

const CACHE_LINE_BYTES: usize = 64;

/// Prefetches the `count` values from `start` on into the CPU's cache. Any address is allowed.
#[inline(always)]
pub fn prefetch<T>(start: *const T, count: usize) {
    let (start, bytes) = (start.cast::<u8>(), count * size_of::<T>());
    for line in 0..bytes.div_ceil(CACHE_LINE_BYTES) {
        arena::prefetch(start.wrapping_add(line * CACHE_LINE_BYTES));
    }
    // The values need not start at a cache line, so they may reach into one more.
    arena::prefetch(start.wrapping_add(bytes.saturating_sub(1)));
}
