//! Storage for a record that is too long for the arena: a boxed slice whose length word also holds a 32-bit tag. The
//! handle stays two words, and the tag can be accessed without touching the bytes. Long slices are reference-counted,
//! so that a value of megabytes can be sent without copying it.
#![expect(unsafe_code, reason = "a slice's length in half a word; Box<[u8]> cannot give the other half away")]

use core::{cell::Cell, mem::ManuallyDrop, ops::Deref, ptr::NonNull};
use std::sync::Arc;

/// Minimum length of bytes that can be shared.
pub(crate) const SHARED_BYTES_MIN: usize = 64 << 10;

/// Shareable bytes keep spare capacity of up to their length divided by this, so that growing byte by byte rarely
/// copies them.
const SPARE_RATIO: usize = 8;

/// Bytes that can be shared.
type Shared = Arc<Vec<u8>>;

/// Up to `u32::MAX` bytes and a 32-bit tag, in two words.
///
/// # Invariants
/// - With fewer than [`SHARED_BYTES_MIN`] bytes, `start` points to a `Box<[u8]>` of `len` bytes that this value owns.
/// - Otherwise `start` is from `Arc::into_raw` of a [`Shared`] with `len` bytes, and this value holds one strong count.
pub(crate) struct Packed {
    start: NonNull<u8>,
    len: u32,
    tag: Cell<u32>,
}

// SAFETY: the bytes are either owned exclusively, as by a `Box`, or shared through an `Arc`.
unsafe impl Send for Packed {}

/// The allocation that a [`Packed`] owns.
enum Owned {
    Alone(Box<[u8]>),
    Shared(Shared),
}

impl Packed {
    /// Takes ownership of at most `u32::MAX` bytes.
    pub(crate) fn new(mut bytes: Vec<u8>, tag: u32) -> Self {
        let len = u32::try_from(bytes.len()).expect("a record is far shorter than 4 GiB");
        let start = match bytes.len() < SHARED_BYTES_MIN {
            true => NonNull::from(Box::leak(bytes.into_boxed_slice())).cast(),
            false => {
                bytes.shrink_to(bytes.len() + bytes.len() / SPARE_RATIO);
                Self::start_of(Arc::new(bytes))
            }
        };
        Self { start, len, tag: Cell::new(tag) }
    }

    fn start_of(bytes: Shared) -> NonNull<u8> {
        NonNull::new(Arc::into_raw(bytes).cast_mut()).expect("an Arc is never null").cast()
    }

    /// Converts into a vector. The allocation is reused unless it is currently shared.
    pub(crate) fn into_vec(self) -> Vec<u8> {
        let this = ManuallyDrop::new(self);
        // SAFETY: `this` is never used again nor dropped, so what it owns has one owner.
        match unsafe { this.owned() } {
            Owned::Alone(bytes) => bytes.into_vec(),
            Owned::Shared(bytes) => Arc::unwrap_or_clone(bytes),
        }
    }

    /// The bytes, for changing them in place. They are copied first if they are currently shared.
    #[inline]
    pub(crate) fn make_mut(&mut self) -> &mut [u8] {
        if !self.is_shared() {
            // SAFETY: by the type's invariant it owns them alone, and `&mut self` excludes all others.
            return unsafe { core::slice::from_raw_parts_mut(self.start.as_ptr(), self.len as usize) };
        }
        // SAFETY: by the type's invariant; the count goes back into `self` below, and stays there on a panic.
        let mut bytes = ManuallyDrop::new(unsafe { Arc::from_raw(self.start.as_ptr().cast::<Vec<u8>>()) });
        Arc::make_mut(&mut bytes);
        self.start = Self::start_of(ManuallyDrop::into_inner(bytes));
        // SAFETY: `self` has the only count now, and nobody gets another one while it is borrowed.
        unsafe { self.start.cast::<Vec<u8>>().as_mut() }
    }

    /// Another reference to the bytes; `None` if they are too short to be shared.
    pub(crate) fn share(&self) -> Option<Shared> {
        if !self.is_shared() {
            return None;
        }
        // SAFETY: by the type's invariant; `self` keeps its own count.
        let bytes = ManuallyDrop::new(unsafe { Arc::from_raw(self.start.as_ptr().cast::<Vec<u8>>()) });
        Some(Arc::clone(&bytes))
    }

    /// A copy that shares the bytes; `None` if they are too short to be shared.
    pub(crate) fn shared_clone(&self) -> Option<Self> {
        Some(Self { start: Self::start_of(self.share()?), len: self.len, tag: self.tag.clone() })
    }

    /// Whether a reference from [`Packed::share`] is still alive.
    #[inline]
    pub(crate) fn has_other_owner(&self) -> bool {
        // One count is that of `self`, and one is that of `bytes`.
        self.share().is_some_and(|bytes| Arc::strong_count(&bytes) > 2)
    }

    /// The tag.
    pub(crate) fn tag(&self) -> u32 {
        self.tag.get()
    }

    /// The cell that holds the tag.
    pub(crate) fn tag_cell(&self) -> &Cell<u32> {
        &self.tag
    }

    fn is_shared(&self) -> bool {
        SHARED_BYTES_MIN <= self.len as usize
    }

    /// Reconstructs the owned allocation.
    ///
    /// # Safety
    /// `self` must not be used afterwards.
    unsafe fn owned(&self) -> Owned {
        if self.is_shared() {
            // SAFETY: by the type's invariant; the caller ensures that the count is not released a second time.
            return Owned::Shared(unsafe { Arc::from_raw(self.start.as_ptr().cast::<Vec<u8>>()) });
        }
        let slice = NonNull::slice_from_raw_parts(self.start, self.len as usize);
        // SAFETY: by the type's invariant this is the box; the caller ensures that it is not freed a second time.
        Owned::Alone(unsafe { Box::from_raw(slice.as_ptr()) })
    }
}

/// Reserves `more` bytes in a vector that will be packed. Long vectors get spare capacity, so that growing takes
/// amortised O(`more`).
pub(crate) fn reserve_more(bytes: &mut Vec<u8>, more: usize) {
    let len = bytes.len() + more;
    if bytes.capacity() < len {
        bytes.reserve_exact(more + if len < SHARED_BYTES_MIN { 0 } else { len / SPARE_RATIO });
    }
}

/// The size of the block that an allocation takes. Both mimalloc and jemalloc have four size classes
/// per doubling.
#[inline]
pub(crate) fn size_class(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

/// Appends `more` zero bytes to a vector that will be packed. Amortised O(`more`) for long vectors.
pub(crate) fn lengthen(bytes: &mut Vec<u8>, more: usize) {
    reserve_more(bytes, more);
    bytes.resize(bytes.len() + more, 0);
}

impl Deref for Packed {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        if self.is_shared() {
            // SAFETY: by the type's invariant; the vector lives as long as `self` and is not changed meanwhile.
            return unsafe { self.start.cast::<Vec<u8>>().as_ref() };
        }
        // SAFETY: by the type's invariant; the bytes live as long as `self` and are not changed meanwhile.
        unsafe { core::slice::from_raw_parts(self.start.as_ptr(), self.len as usize) }
    }
}

impl Drop for Packed {
    fn drop(&mut self) {
        // SAFETY: nothing uses a value after its drop.
        drop(unsafe { self.owned() });
    }
}

impl Default for Packed {
    fn default() -> Self {
        Self::new(Vec::new(), 0)
    }
}

impl Clone for Packed {
    fn clone(&self) -> Self {
        Self::new((**self).into(), self.tag())
    }
}

impl core::fmt::Debug for Packed {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Packed").field("bytes", &&**self).field("tag", &self.tag()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_bytes_and_tag_in_two_words() {
        assert_eq!(size_of::<Packed>(), 16);
        assert_eq!(size_of::<Option<Packed>>(), 16);
        for len in [0, 1, SHARED_BYTES_MIN - 1, SHARED_BYTES_MIN, 100_000] {
            let bytes = vec![7; len];
            let packed = Packed::new(bytes.clone(), 1);
            packed.tag_cell().set(u32::MAX);
            let copy = packed.clone();
            assert_eq!((&*packed, packed.tag()), (&bytes[..], u32::MAX));
            assert_eq!(packed.into_vec(), bytes);
            assert_eq!((&*copy, copy.tag()), (&bytes[..], u32::MAX));
        }
        assert_eq!(&*Packed::default(), b"");
    }

    #[test]
    fn shared_bytes_outlive_their_owner_unchanged() {
        assert!(Packed::new(vec![7; SHARED_BYTES_MIN - 1], 0).share().is_none());
        let packed = Packed::new(vec![7; SHARED_BYTES_MIN], 0);
        let (first, second) = (packed.share().unwrap(), packed.share().unwrap());
        assert!(Arc::ptr_eq(&first, &second));
        let mut bytes = packed.into_vec();
        bytes[0] = 8;
        assert_eq!((first[0], bytes[0]), (7, 8));
        drop(second);
        // Bytes that are no longer shared are changed without being copied.
        let packed = Packed::new(bytes, 0);
        drop(packed.share());
        let start = packed.as_ptr();
        let bytes = packed.into_vec();
        assert_eq!(bytes.as_ptr(), start);
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
