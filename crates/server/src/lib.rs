//! What a server process runs around its workers.
//!
//! - [`node`]: the process that starts and connects the workers of [`ringfort_engine`].
//! - [`page`]: the status page that nodes and proxies serve.
//! - [`memory`]: the threads that return and watch the process's memory.

#[cfg(target_os = "linux")]
mod allocator;
pub mod memory;
pub mod node;
pub mod page;
mod platform;

pub use platform::own_executable;

#[cfg(target_os = "linux")]
use allocator::Allocator;
#[cfg(not(target_os = "linux"))]
use mimalloc::MiMalloc as Allocator;

/// Each worker makes millions of small allocations per second on its own thread. The system allocator takes several
/// times as long for that (`scripts/bench`). It is declared here because the program's own crate is not optimised.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;
