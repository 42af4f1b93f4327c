//! Has the allocator return its free memory to the system, and samples the memory that a server really uses.
//!
//! By itself, mimalloc returns memory only when a thread later fills or empties one of its pages. After a deletion of large
//! values or collections, a lightly loaded process may not do so for hours.
#![expect(clippy::disallowed_methods, reason = "the allocator and the kernel offer no condition to wait on")]

use ringfort_engine::shard::memory::resident::Sample;
use ringfort_net::process::anonymous_bytes;
use ringfort_net::system::{boot_us, spawn_thread};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

/// Twice the time for which mimalloc keeps free memory for reuse.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// The fastest growth of a process that the samples keep up with: 2 GB/s.
const BYTES_PER_MS: u64 = 2_000_000;
/// The shortest time between two samples is one tick of the workers, ms.
const SAMPLE_MS_MIN: u64 = 10;
const SAMPLE_MS_MAX: u64 = 500;
const CALM_SAMPLE_MS: u64 = 2000;
/// Memory is tight while less than this is left, and less than a quarter. More than that the allocator seldom wastes.
const TIGHT_BYTES: u64 = 256 << 20;

static IS_TIGHT: AtomicBool = AtomicBool::new(false);
static IS_CALM: AtomicBool = AtomicBool::new(false);
static SAMPLER: OnceLock<thread::Thread> = OnceLock::new();

// SAFETY: This is the signature in `mimalloc.h`, and any thread may call the function at any time.
#[expect(unsafe_code, reason = "the mimalloc crate does not wrap this function")]
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Whether the allocator should save memory rather than time.
#[inline]
pub fn is_tight() -> bool {
    IS_TIGHT.load(Relaxed)
}

/// Makes the samples rare while no worker has work, unless memory is tight. The end of that takes a sample at once.
pub(crate) fn set_calm(is_calm: bool) {
    IS_CALM.store(is_calm, Relaxed);
    SAMPLER.get().into_iter().for_each(thread::Thread::unpark);
}

/// Starts a thread that runs until the process ends. A worker cannot do its work, which may take 0.1 s for a gibibyte.
pub fn start_purging() {
    let purge = || {
        loop {
            thread::sleep(PURGE_INTERVAL);
            purge(false);
        }
    };
    // Without the thread, memory only returns later.
    let _ = spawn_thread("purge", purge);
}

/// Passes samples to `observe` until the process ends, and the more often the less is left of the bytes that `limit` returns.
///
/// # Errors
/// The thread cannot start.
pub fn watch(
    mut limit: Box<dyn FnMut() -> u64 + Send>,
    mut observe: Box<dyn FnMut(Sample) + Send>,
) -> std::io::Result<()> {
    let watch = move || {
        SAMPLER.get_or_init(thread::current);
        loop {
            let mut sample = Sample { now_ms: boot_us() / 1000, resident: anonymous_bytes(), limit: limit() };
            IS_TIGHT.store(sample.spare() < TIGHT_BYTES.min(sample.limit / 4).cast_signed(), Relaxed);
            // No key may be evicted for memory that the allocator merely keeps.
            if sample.is_short() {
                purge(true);
                sample.resident = anonymous_bytes();
            }
            observe(sample);
            let full_in_ms = u64::try_from(sample.spare()).unwrap_or(0) / BYTES_PER_MS;
            let is_calm = IS_CALM.load(Relaxed) && !is_tight();
            let ms = if is_calm { CALM_SAMPLE_MS } else { full_in_ms.clamp(SAMPLE_MS_MIN, SAMPLE_MS_MAX) };
            thread::park_timeout(Duration::from_millis(ms));
        }
    };
    spawn_thread("memory", watch).map(drop)
}

/// Returns the free memory that has not been used for a second, or with `is_urgent` all of it.
fn purge(is_urgent: bool) {
    // mimalloc ignores the call on a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0_u8)));
    mi_collect(is_urgent);
}
