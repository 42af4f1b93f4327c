//! What a shell takes from the operating system and passes to its core: the time, seeds, and an event loop with its tasks.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::pin::Pin;
use std::thread;
use std::time::Instant;
use tokio::task::JoinHandle;

pub use crate::platform::boot_time::time_since_boot;

/// Reads the monotonic clock.
#[inline]
#[expect(clippy::disallowed_methods, reason = "shells read the monotonic clock here")]
pub fn now() -> Instant {
    Instant::now()
}

/// [`time_since_boot`] in µs.
#[inline]
pub fn boot_us() -> u64 {
    let time = time_since_boot();
    time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_nsec as u64 / 1000
}

/// The wall-clock time in µs since 1970; 0 if the clock is before that.
#[expect(clippy::disallowed_methods, reason = "shells read the time of day here")]
#[inline]
pub fn wall_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// The time until the wall clock shows the next multiple of `period`. Tasks that sleep so long wake their thread together, and so
/// do the messages of other machines.
pub fn until_next(period: core::time::Duration) -> core::time::Duration {
    period.saturating_sub(core::time::Duration::from_micros(wall_us() % period.as_micros().max(1) as u64))
}

/// Reads the environment variable `RINGFORT_name` in a debug build, where a test may have set it.
pub fn test_variable(name: &str) -> Option<String> {
    cfg!(debug_assertions).then(|| std::env::var(format!("RINGFORT_{name}")).ok()).flatten()
}

/// A number that differs from process to process and from call to call.
pub fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Builds the single-threaded runtime of one worker or acceptor thread.
///
/// # Errors
/// The system refuses an event queue.
pub fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// Starts a named thread. Its work is boxed, so that the code for that is not compiled again for each closure.
///
/// # Errors
/// The system refuses a thread.
pub fn spawn_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<thread::JoinHandle<T>> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    thread::Builder::new().name(name.to_owned()).spawn(work)
}

/// Calls [`tokio::task::spawn_local`] with a boxed future, so that tokio's code is not compiled again for each type of future.
pub fn spawn_local<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T>>> = Box::pin(task);
    tokio::task::spawn_local(task)
}
