//! An allocator for records and buckets. It has a few size classes in pages of 4 KiB, and its references take 31 bits.
//!
//! Each stripe of a database has its own arena, and a database has up to 1024 of them, so the overhead per arena must be
//! small. A page holds objects of one size, and each size in use leaves half a page unused on average. An empty arena
//! has no pages.
//!
//! For example, take 64 stripes with 15,000 keys each, with keys of 16 bytes and values of 32. Each stripe has 205 pages
//! of 56-byte records and about 30 pages of buckets in about three sizes. That leaves 6 KiB of 960 unused, or 0.4 bytes
//! per key. Values of 16 to 64 bytes need seven sizes, and waste 14 KiB more. Pages of 64 KiB would waste 16 times as
//! much: 6 or 14 bytes per key. One arena for all stores of a worker would waste less, but a store could then no longer
//! be built, moved to another thread or dropped on its own.
//!
//! Pages come from chunks of 256 KiB, which are mapped at once and consume memory only as their pages are used. An
//! empty page can be reused for another size, and all but a few empty pages are returned to the system. The arena
//! cannot move objects by itself: to defragment it, the owner of the references uses [`Arena::choose`],
//! [`Arena::is_sparse`] and [`Arena::relocate`].
//!
//! A page of the kernel may hold several of these pages: AArch64 kernels also have 16 and 64 KiB. That size decides only
//! when memory is returned, and never where an object is placed or what it counts as.
#![expect(unsafe_code, reason = "records of any length and marks that reads change, in one piece of memory")]

use core::{cell::Cell, ptr::NonNull};

use crate::keyspace::bucket::Bucket;

/// Size of a page of the arena, and of the smallest page that a kernel has.
const PAGE_BYTES: usize = 4096;
/// Pages of a chunk.
const CHUNK_PAGES: usize = if cfg!(test) { 16 } else { 64 };
pub(crate) const CHUNK_BYTES: usize = CHUNK_PAGES * PAGE_BYTES;
/// Alignment of objects, and the unit in which references count.
const UNIT: usize = 8;
const PAGE_UNITS: u32 = (PAGE_BYTES / UNIT) as u32;
/// Number of pages that references can address: 16 GiB.
const PAGES_MAX: usize = 1 << (31 - PAGE_UNITS.trailing_zeros());

/// Size classes of records: multiples of 8 bytes up to 256, then the largest sizes that fit into a page 15, 14, ..., 4
/// times.
const RECORD_SIZES: [u16; 43] = record_sizes();
/// Maximum number of buckets in one object.
pub(crate) const RUN_MAX: usize = 10;
const CLASSES: usize = RECORD_SIZES.len() + RUN_MAX;
/// Bytes that precede a record's body: the usage mark (4) and the body's length (2).
const HEAD_BYTES: usize = 6;
/// Maximum length of a record's body in the arena.
pub(crate) const BODY_BYTES_MAX: usize = RECORD_SIZES[RECORD_SIZES.len() - 1] as usize - HEAD_BYTES;

/// Ends a page's free list.
const NONE: u16 = u16::MAX;
/// The `listed` of a page that is not in its class's list of open pages.
const UNLISTED: u32 = u32::MAX;
/// The class of an empty page.
const NO_CLASS: u8 = u8::MAX;

/// Empty pages that are not returned to the system: this many, plus one per [`EMPTY_KEPT_RATIO`] pages. A lone key that
/// comes and goes, as in an idle queue, needs a page for its record and one for its bucket.
const EMPTY_KEPT: usize = 2;
const EMPTY_KEPT_RATIO: usize = 128;
/// Most pages that an arena has used if its chunk is kept for the thread's next one.
const SPARE_PAGES_MAX: usize = 8;
/// Defragmentation does not start for fewer free bytes than this.
const WASTE_BYTES_MIN: usize = if cfg!(test) { 2 } else { 4 } * PAGE_BYTES;
/// Number of writes that do not check again after defragmentation was found not to be worthwhile. The check visits every
/// size class, and an arena with few records of many sizes would otherwise repeat it for each write.
const SKIPPED_CHECKS: u8 = 32;

const fn record_sizes() -> [u16; 43] {
    let mut sizes = [0; 43];
    let mut i = 0;
    while i < sizes.len() {
        // 16, 24, ..., 256, then 4096 / 15, ..., 4096 / 4 rounded down to a multiple of 8.
        sizes[i] = if i < 31 { 8 * (i as u16 + 2) } else { 4096 / (15 - (i as u16 - 31)) / 8 * 8 };
        i += 1;
    }
    sizes
}

/// A reference to an object of an arena: its offset in units of 8 bytes, below 2^31.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ref(u32);

impl Ref {
    /// The reference as a number below 2^31.
    pub(crate) fn number(self) -> u32 {
        self.0
    }

    /// The inverse of [`Ref::number`].
    pub(crate) fn from_number(number: u32) -> Self {
        Self(number)
    }

    fn page(self) -> usize {
        (self.0 / PAGE_UNITS) as usize
    }

    /// Offset within the page, in bytes.
    fn offset(self) -> usize {
        (self.0 % PAGE_UNITS) as usize * UNIT
    }
}

/// Decides the share of free space at which defragmentation starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DefragMode {
    /// While commands are running: one sixth of an arena.
    Busy,
    /// While the worker is idle: one part in 32 of an arena.
    Idle,
}

/// An allocator of objects in fixed size classes.
///
/// # Invariants
/// - A chunk is initialised memory of [`CHUNK_BYTES`] bytes, aligned to [`PAGE_BYTES`] and owned by the arena.
/// - A page is either empty, or has a class and holds an array of objects of that class's size.
/// - A page is *open* if it has room and is not sparse. Exactly the open pages are in their class's list, at index
///   `listed`.
/// - Callers use a reference from [`Arena::alloc_record`] or [`Arena::alloc_run`] only until they free it, and only as
///   the type that it was allocated as. A stale reference addresses other bytes of the arena, but never memory outside
///   it.
#[derive(Debug)]
pub(crate) struct Arena {
    chunks: Vec<Chunk>,
    pages: Vec<Page>,
    classes: [Class; CLASSES],
    /// Empty pages. The last `kept` of them have not been passed to [`Arena::release`].
    empty: Vec<u32>,
    kept: usize,
    /// Size of a page of the kernel, a power of two.
    kernel_page_bytes: usize,
    /// Bytes of all allocated objects.
    live_bytes: usize,
    /// Bytes of the free cells in pages that have a class.
    free_bytes: usize,
    /// The next page that [`Arena::choose`] examines.
    choosing: usize,
    /// Number of calls of [`Arena::start_defrag`] in busy mode that return at once.
    skipped_checks: u8,
}

#[derive(Debug, Clone, Copy)]
struct Page {
    class: u8,
    /// Whether the page is being evacuated. No new objects are allocated in it.
    is_sparse: bool,
    /// Number of allocated objects.
    live: u16,
    /// Index of the first cell that has never been used.
    fresh: u16,
    /// Head of the free list. Each free cell stores the index of the next one.
    free: u16,
    listed: u32,
}

#[derive(Debug, Default)]
struct Class {
    open: Vec<u32>,
    pages: u32,
    live: u32,
    /// Number of pages that may still be chosen as sparse: as many as the other pages can take the objects of.
    excess: u32,
}

impl Default for Arena {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            pages: Vec::new(),
            classes: [const { Class { open: Vec::new(), pages: 0, live: 0, excess: 0 } }; CLASSES],
            empty: Vec::new(),
            kept: 0,
            kernel_page_bytes: page_size::get(),
            live_bytes: 0,
            free_bytes: 0,
            choosing: 0,
            skipped_checks: 0,
        }
    }
}

/// The size class for a record with a body of `body_len` bytes.
fn class_of(body_len: usize) -> usize {
    let size = body_len + HEAD_BYTES;
    if size <= 256 {
        size.div_ceil(8).saturating_sub(2)
    } else {
        RECORD_SIZES.partition_point(|s| usize::from(*s) < size)
    }
}

fn size_of_class(class: usize) -> usize {
    match RECORD_SIZES.get(class) {
        Some(size) => usize::from(*size),
        None => (class - RECORD_SIZES.len() + 1) * size_of::<Bucket>(),
    }
}

fn capacity_of_class(class: usize) -> usize {
    PAGE_BYTES / size_of_class(class)
}

thread_local! {
    /// The chunk of a small arena that has been dropped. A scratch store lives for one command, and would otherwise spend more
    /// time on mapping its memory than on its keys.
    static SPARE: Cell<Option<Chunk>> = const { Cell::new(None) };
}

impl Drop for Arena {
    fn drop(&mut self) {
        if self.chunks.len() == 1 && self.pages.len() <= SPARE_PAGES_MAX {
            _ = SPARE.try_with(|spare| spare.set(self.chunks.pop()));
        }
    }
}

impl Arena {
    /// Allocates a record, which the caller then fills with [`Arena::write`]. `None` if the body is longer than
    /// [`BODY_BYTES_MAX`], or the arena's address space is exhausted.
    pub(crate) fn alloc_record(&mut self, body_len: usize) -> Option<Ref> {
        if BODY_BYTES_MAX < body_len {
            return None;
        }
        self.alloc(class_of(body_len))
    }

    /// Allocates a run of 1 to [`RUN_MAX`] empty buckets; `None` if the arena's address space is exhausted.
    pub(crate) fn alloc_run(&mut self, buckets: usize) -> Option<Ref> {
        assert!(0 < buckets && buckets <= RUN_MAX, "a run has 1 to {RUN_MAX} buckets");
        let run = self.alloc(RECORD_SIZES.len() + buckets - 1)?;
        self.run_mut(run, buckets).fill(Bucket::default());
        Some(run)
    }

    /// Frees an object.
    pub(crate) fn free(&mut self, object: Ref) {
        let id = object.page();
        let class = usize::from(self.pages[id].class);
        let (size, capacity) = (size_of_class(class), capacity_of_class(class));
        let place = (object.offset() / size) as u16;
        let next = self.pages[id].free;
        self.bytes_mut(object, 2).copy_from_slice(&next.to_ne_bytes());
        let page = &mut self.pages[id];
        page.free = place;
        page.live -= 1;
        self.classes[class].live -= 1;
        self.live_bytes -= size;
        self.free_bytes += size;
        if page.live == 0 {
            self.close(id);
        } else if !page.is_sparse && usize::from(page.live) + 1 == capacity {
            // The page was full, and has room again.
            self.list(id);
        }
    }

    /// Whether a record with a body of `body_len` bytes has the same size class as `object`, and can replace it in
    /// place.
    #[inline]
    pub(crate) fn fits(&self, object: Ref, body_len: usize) -> bool {
        // The caller has just read the record, whereas its page's entry is rarely in the cache.
        let old_len = self.record(object).1.len();
        body_len == old_len || body_len <= BODY_BYTES_MAX && class_of(body_len) == class_of(old_len)
    }

    /// The mark and the body of a record.
    #[inline]
    pub(crate) fn record(&self, object: Ref) -> (&Cell<u32>, &[u8]) {
        let start = self.start(object);
        // SAFETY: the address is a multiple of 8 within a page, in memory that lives as long as `self`. Any bytes are a
        // valid `u32`, and they change only through this cell or through `&mut self`. The body starts after them.
        let mark = unsafe { &*start.cast::<Cell<u32>>() };
        let mut len = [0; 2];
        len.copy_from_slice(self.bytes(object, 4, 2));
        (mark, self.bytes(object, HEAD_BYTES, usize::from(u16::from_ne_bytes(len))))
    }

    /// The body of a record, for changing it in place.
    pub(crate) fn body_mut(&mut self, object: Ref) -> &mut [u8] {
        let len = self.record(object).1.len();
        &mut self.bytes_mut(object, HEAD_BYTES + len)[HEAD_BYTES..]
    }

    /// Writes a record: its mark, and a body of the length for which it was allocated.
    pub(crate) fn write(&mut self, object: Ref, mark: u32, body_len: usize, body: impl FnOnce(&mut [u8])) {
        debug_assert_eq!(
            usize::from(self.pages[object.page()].class),
            class_of(body_len),
            "a record is as long as its place"
        );
        let bytes = self.bytes_mut(object, HEAD_BYTES + body_len);
        let (head, rest) = bytes.split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&mark.to_ne_bytes());
        head[4..].copy_from_slice(&(body_len as u16).to_ne_bytes());
        body(rest);
    }

    /// The buckets of a run.
    #[inline]
    pub(crate) fn run(&self, object: Ref, buckets: usize) -> &[Bucket] {
        let start = self.run_start(object, buckets);
        // SAFETY: `run_start` checked that the run lies within one page and is aligned to 64 bytes. Any bytes are valid
        // buckets, and they change only through `&mut self`.
        unsafe { core::slice::from_raw_parts(start, buckets) }
    }

    /// The buckets of a run, for changing them.
    pub(crate) fn run_mut(&mut self, object: Ref, buckets: usize) -> &mut [Bucket] {
        let start = self.run_start(object, buckets);
        // SAFETY: `run_start` checked bounds and alignment, any bytes are valid buckets, and `&mut self` excludes other
        // access.
        unsafe { core::slice::from_raw_parts_mut(start, buckets) }
    }

    /// Prefetches the first two cache lines of a record.
    #[inline]
    pub(crate) fn prefetch_record(&self, object: Ref) {
        let start = self.start(object);
        prefetch(start);
        prefetch(start.wrapping_add(size_of::<Bucket>()));
    }

    /// Prefetches one bucket of a run.
    #[inline]
    pub(crate) fn prefetch_bucket(&self, object: Ref, bucket: usize) {
        prefetch(self.start(object).wrapping_add(bucket * size_of::<Bucket>()));
    }

    /// Starts the search for sparse pages if enough space is free to make defragmentation worthwhile. Returns whether
    /// it did.
    pub(crate) fn start_defrag(&mut self, mode: DefragMode) -> bool {
        let part = match mode {
            DefragMode::Busy => 5,
            DefragMode::Idle => 31,
        };
        if self.free_bytes < WASTE_BYTES_MIN || self.free_bytes * part <= self.live_bytes {
            return false;
        }
        if mode == DefragMode::Busy && self.skipped_checks > 0 {
            self.skipped_checks -= 1;
            return false;
        }
        let mut excess = 0;
        for (i, class) in self.classes.iter_mut().enumerate() {
            let capacity = capacity_of_class(i) as u32;
            class.excess = (class.pages * capacity - class.live) / capacity;
            excess += class.excess as usize;
        }
        self.choosing = 0;
        // Worthwhile only if at least half of the free bytes can be regained as whole pages.
        let is_worthwhile = excess * PAGE_BYTES * 2 >= self.free_bytes;
        self.skipped_checks = if is_worthwhile { 0 } else { SKIPPED_CHECKS };
        is_worthwhile
    }

    /// Examines the next `max` pages, and marks the sparse ones for evacuation. Returns whether all pages have been
    /// examined.
    ///
    /// A page is sparse if it has no more objects than its class's mean, as long as the remaining pages have room for
    /// all objects.
    pub(crate) fn choose(&mut self, max: usize) -> bool {
        let end = self.pages.len().min(self.choosing + max);
        for id in self.choosing..end {
            let page = self.pages[id];
            if page.class == NO_CLASS || page.is_sparse {
                continue;
            }
            let class = &mut self.classes[usize::from(page.class)];
            if class.excess != 0 && u64::from(page.live) * u64::from(class.pages) <= u64::from(class.live) {
                class.excess -= 1;
                self.pages[id].is_sparse = true;
                self.unlist(id);
            }
        }
        self.choosing = end;
        end == self.pages.len()
    }

    /// Whether an object is in a page that is being evacuated.
    #[inline]
    pub(crate) fn is_sparse(&self, object: Ref) -> bool {
        self.pages[object.page()].is_sparse
    }

    /// Moves an object to another page, and returns its new reference. If nothing can be allocated, the object stays.
    pub(crate) fn relocate(&mut self, object: Ref) -> Ref {
        let class = usize::from(self.pages[object.page()].class);
        let Some(new) = self.alloc(class) else { return object };
        let size = size_of_class(class);
        let (from, to) = (self.start_of(object, size), self.start_of(new, size));
        // SAFETY: both were checked to lie in the arena; they are two objects of this size, one of them new.
        unsafe { core::ptr::copy_nonoverlapping(from, to, size) };
        self.free(object);
        new
    }

    /// Frees one chunk of an arena that is no longer in use. Returns `false` if none was left.
    pub(crate) fn drop_chunk(&mut self) -> bool {
        self.chunks.pop().is_some()
    }

    /// Whether any page is still being evacuated.
    pub(crate) fn has_sparse_pages(&self) -> bool {
        self.pages.iter().any(|page| page.is_sparse)
    }

    /// Bytes of all allocated objects.
    #[cfg(test)]
    pub(crate) fn live_bytes(&self) -> usize {
        self.live_bytes
    }

    /// Number of pages that are not empty.
    #[cfg(test)]
    pub(crate) fn pages_in_use(&self) -> usize {
        self.pages.len() - self.empty.len()
    }

    /// Checks every invariant of the type.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        let (mut live_bytes, mut free_bytes) = (0, 0);
        let mut classes = [(0_u32, 0_u32, 0_usize); CLASSES];
        for (id, page) in self.pages.iter().enumerate() {
            if page.class == NO_CLASS {
                assert_eq!(
                    (page.live, page.listed, page.is_sparse),
                    (0, UNLISTED, false),
                    "an empty page is that"
                );
                continue;
            }
            let class = usize::from(page.class);
            let (size, capacity) = (size_of_class(class), capacity_of_class(class));
            assert!(
                page.live != 0 && usize::from(page.live) <= capacity,
                "a page has as many objects as fit"
            );
            let is_open = !page.is_sparse && usize::from(page.live) < capacity;
            assert_eq!(page.listed != UNLISTED, is_open, "a page with room is open");
            if is_open {
                assert_eq!(self.classes[class].open[page.listed as usize] as usize, id, "it is listed there");
            }
            let (mut free, mut free_len) = (page.free, capacity - usize::from(page.fresh));
            while free != NONE {
                free_len += 1;
                assert!(free < page.fresh && free_len <= capacity, "the free places are a list");
                let object = Ref(id as u32 * PAGE_UNITS + (usize::from(free) * size / UNIT) as u32);
                let mut next = [0; 2];
                next.copy_from_slice(self.bytes(object, 0, 2));
                free = u16::from_ne_bytes(next);
            }
            assert_eq!(usize::from(page.live) + free_len, capacity, "a place is free or in use");
            live_bytes += usize::from(page.live) * size;
            free_bytes += free_len * size;
            classes[class].0 += 1;
            classes[class].1 += u32::from(page.live);
            classes[class].2 += usize::from(is_open);
        }
        let sums = self.classes.iter().map(|class| (class.pages, class.live, class.open.len()));
        assert!(sums.eq(classes), "the counts of a class are the sums over its pages");
        assert_eq!((self.live_bytes, self.free_bytes), (live_bytes, free_bytes), "bytes are counted");
        let empty = self.pages.iter().filter(|page| page.class == NO_CLASS).count();
        assert_eq!(self.empty.len(), empty, "empty pages are known");
        assert!(self.kept <= empty, "only empty pages are kept");
        assert!(self.pages.len() <= self.chunks.len() * CHUNK_PAGES, "a page lies in a chunk");
    }

    fn alloc(&mut self, class: usize) -> Option<Ref> {
        let (size, capacity) = (size_of_class(class), capacity_of_class(class));
        let id = match self.classes[class].open.last() {
            Some(id) => *id,
            None => self.open(class)?,
        };
        let free = self.pages[id as usize].free;
        let place = if free == NONE { self.pages[id as usize].fresh } else { free };
        let object = Ref(id * PAGE_UNITS + (usize::from(place) * size / UNIT) as u32);
        let next = if free == NONE {
            NONE
        } else {
            let mut next = [0; 2];
            next.copy_from_slice(self.bytes(object, 0, 2));
            u16::from_ne_bytes(next)
        };
        let page = &mut self.pages[id as usize];
        page.fresh += u16::from(free == NONE);
        page.free = next;
        page.live += 1;
        if usize::from(page.live) == capacity {
            self.unlist(id as usize);
        }
        self.classes[class].live += 1;
        self.live_bytes += size;
        self.free_bytes -= size;
        Some(object)
    }

    /// Opens a page for a class, reusing an empty page if there is one.
    fn open(&mut self, class: usize) -> Option<u32> {
        let id = match self.empty.pop() {
            Some(id) => {
                self.kept = self.kept.saturating_sub(1);
                id as usize
            }
            None if self.pages.len() == PAGES_MAX => return None,
            None => {
                if self.pages.len() == self.chunks.len() * CHUNK_PAGES {
                    self.chunks.push(SPARE.try_with(Cell::take).ok().flatten().unwrap_or_else(Chunk::new));
                }
                self.pages.push(Page::EMPTY);
                self.pages.len() - 1
            }
        };
        self.pages[id] = Page { class: class as u8, ..Page::EMPTY };
        self.classes[class].pages += 1;
        self.free_bytes += capacity_of_class(class) * size_of_class(class);
        self.list(id);
        Some(id as u32)
    }

    /// Takes a page whose last object was freed away from its class, and adds it to the empty pages.
    fn close(&mut self, id: usize) {
        self.unlist(id);
        let class = usize::from(self.pages[id].class);
        self.classes[class].pages -= 1;
        self.free_bytes -= capacity_of_class(class) * size_of_class(class);
        self.pages[id] = Page::EMPTY;
        self.empty.push(id as u32);
        self.kept += 1;
        // Keep a few empty pages for reuse, and return the memory of the oldest one beyond that.
        if EMPTY_KEPT + self.pages.len() / EMPTY_KEPT_RATIO < self.kept {
            let oldest = self.empty[self.empty.len() - self.kept] as usize;
            self.release(oldest);
            self.kept -= 1;
        }
    }

    /// Returns the kernel's page around the empty page `id` to the system, unless another part of it is in use.
    fn release(&mut self, id: usize) {
        // The kernel rounds a length up to its own pages, so releasing less would zero live objects. A chunk is a
        // mapping, and therefore starts at a page of the kernel.
        let count = self.kernel_page_bytes.div_ceil(PAGE_BYTES);
        let first = id - id % count;
        if count <= CHUNK_PAGES && self.pages[first..].iter().take(count).all(|page| page.class == NO_CLASS) {
            self.chunks[first / CHUNK_PAGES].release_pages(first % CHUNK_PAGES, count);
        }
    }

    fn list(&mut self, id: usize) {
        let open = &mut self.classes[usize::from(self.pages[id].class)].open;
        self.pages[id].listed = open.len() as u32;
        open.push(id as u32);
    }

    fn unlist(&mut self, id: usize) {
        let at = core::mem::replace(&mut self.pages[id].listed, UNLISTED);
        if at == UNLISTED {
            return;
        }
        let open = &mut self.classes[usize::from(self.pages[id].class)].open;
        open.swap_remove(at as usize);
        if let Some(moved) = open.get(at as usize) {
            self.pages[*moved as usize].listed = at;
        }
    }

    /// The address of an object. It is always within a chunk, and a multiple of 8.
    #[inline]
    fn start(&self, object: Ref) -> *mut u8 {
        let page = object.page();
        let chunk = &self.chunks[page / CHUNK_PAGES];
        chunk.start.as_ptr().wrapping_add(page % CHUNK_PAGES * PAGE_BYTES + object.offset())
    }

    /// The address of an object, after checking that `len` bytes from there lie within its page.
    #[inline]
    fn start_of(&self, object: Ref, len: usize) -> *mut u8 {
        assert!(object.offset() + len <= PAGE_BYTES, "an object lies in one page");
        self.start(object)
    }

    #[inline]
    fn run_start(&self, object: Ref, buckets: usize) -> *mut Bucket {
        assert!(object.offset().is_multiple_of(align_of::<Bucket>()), "buckets are cache lines");
        self.start_of(object, buckets * size_of::<Bucket>()).cast()
    }

    #[inline]
    fn bytes(&self, object: Ref, from: usize, len: usize) -> &[u8] {
        let start = self.start_of(object, from + len).wrapping_add(from);
        // SAFETY: checked to lie in one page, whose memory is initialised and lives as long as `self`. Apart from the
        // usage mark, nothing changes without `&mut self`.
        unsafe { core::slice::from_raw_parts(start, len) }
    }

    fn bytes_mut(&mut self, object: Ref, len: usize) -> &mut [u8] {
        let start = self.start_of(object, len);
        // SAFETY: checked to lie in one page of initialised memory, and `&mut self` excludes other access.
        unsafe { core::slice::from_raw_parts_mut(start, len) }
    }
}

impl Page {
    const EMPTY: Self =
        Self { class: NO_CLASS, is_sparse: false, live: 0, fresh: 0, free: NONE, listed: UNLISTED };
}

/// Prefetches a cache line. Any address is allowed.
#[inline]
pub(crate) fn prefetch<T>(address: *const T) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch reads nothing that the program could notice.
    unsafe {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    let _ = address;
}

/// Prefetches all cache lines of `len` bytes. Any address is allowed.
#[inline]
pub(crate) fn prefetch_bytes(start: *const u8, len: usize) {
    const LINE_BYTES: usize = 64;
    let (mut line, end) = (start.map_addr(|address| address & !(LINE_BYTES - 1)), start.wrapping_add(len));
    while line < end {
        prefetch(line);
        line = line.wrapping_add(LINE_BYTES);
    }
}

/// Returns the memory of the kernel's pages that lie wholly within `bytes`. They may read as zero afterwards.
pub(crate) fn release_pages_in(bytes: &mut [u8]) {
    let page_bytes = page_size::get();
    let start = bytes.as_ptr().align_offset(page_bytes).min(bytes.len());
    let len = (bytes.len() - start) / page_bytes * page_bytes;
    let pages = &mut bytes[start..start + len];
    if cfg!(miri) {
        return pages.fill(0);
    }
    // SAFETY: nobody else uses the pages, and zeros are valid bytes. The call is only a hint, so it may fail.
    let _ = unsafe {
        rustix::mm::madvise(pages.as_mut_ptr().cast(), len, crate::platform::unused_pages_advice())
    };
}

/// A mapping of [`CHUNK_BYTES`] zeroed bytes. Each page consumes memory only once it is written.
#[derive(Debug)]
pub(super) struct Chunk {
    start: NonNull<u8>,
}

// SAFETY: a chunk is the sole owner of its memory.
unsafe impl Send for Chunk {}
// SAFETY: a shared chunk gives out only its address.
unsafe impl Sync for Chunk {}

#[cfg(not(miri))]
impl Chunk {
    pub(super) fn new() -> Self {
        use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
        // SAFETY: a new mapping at an address that the system chooses touches no other memory.
        let start = unsafe {
            mmap_anonymous(
                core::ptr::null_mut(),
                CHUNK_BYTES,
                ProtFlags::READ | ProtFlags::WRITE,
                MapFlags::PRIVATE,
            )
        };
        let start = start.ok().and_then(|start| NonNull::new(start.cast()));
        // Fail like any other allocation.
        Self { start: start.unwrap_or_else(|| std::alloc::handle_alloc_error(Self::LAYOUT)) }
    }
}

#[cfg(not(miri))]
impl Drop for Chunk {
    fn drop(&mut self) {
        // SAFETY: the mapping is that of `new`, and nobody uses it any more.
        let _ = unsafe { rustix::mm::munmap(self.start.as_ptr().cast(), CHUNK_BYTES) };
    }
}

/// Miri does not support these mappings, so chunks come from the global allocator there.
#[cfg(miri)]
impl Chunk {
    pub(super) fn new() -> Self {
        // SAFETY: the layout's size is not zero.
        let start = NonNull::new(unsafe { std::alloc::alloc_zeroed(Self::LAYOUT) });
        Self { start: start.unwrap_or_else(|| std::alloc::handle_alloc_error(Self::LAYOUT)) }
    }
}

#[cfg(miri)]
impl Drop for Chunk {
    fn drop(&mut self) {
        // SAFETY: it was allocated with this layout, and nobody uses it any more.
        unsafe { std::alloc::dealloc(self.start.as_ptr(), Self::LAYOUT) };
    }
}

impl Chunk {
    const LAYOUT: core::alloc::Layout = match core::alloc::Layout::from_size_align(CHUNK_BYTES, PAGE_BYTES) {
        Ok(layout) => layout,
        Err(_) => panic!("sizes are powers of two"),
    };

    pub(super) fn as_ptr(&self) -> *mut u8 {
        self.start.as_ptr()
    }

    /// Returns the memory of `count` pages, which make up whole pages of the kernel. They may read as zero afterwards.
    fn release_pages(&mut self, first: usize, count: usize) {
        // SAFETY: the chunk is initialised, and `&mut self` excludes other access.
        let bytes = unsafe { core::slice::from_raw_parts_mut(self.as_ptr(), CHUNK_BYTES) };
        release_pages_in(&mut bytes[first * PAGE_BYTES..][..count * PAGE_BYTES]);
    }
}

#[cfg(test)]
mod tests;
