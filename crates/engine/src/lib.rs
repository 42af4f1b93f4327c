//! The engine of a node.
//!
//! - [`shard`] and [`log`]: the Raft groups, and their log on disk.
//! - [`worker`]: one thread that drives many groups.
//! - [`folder`] and [`files`]: the other files of a data folder.
//! - [`clock`] and [`failpoint`]: the source of time, and the steps at which a test can inject a fault.

pub mod clock;
pub mod failpoint;
pub mod files;
pub mod folder;
pub mod log;
mod platform;
pub mod shard;
pub mod worker;

// The unit tests check the simulator's laws too. The laws name this crate as the simulator does.
#[cfg(test)]
extern crate self as ringfort_engine;
#[cfg(test)]
#[path = "../../../tests/sim/laws/mod.rs"]
#[expect(
    clippy::allow_attributes,
    reason = "the compiler never sees an expectation of dead code fulfilled here"
)]
#[allow(dead_code, unused_imports, reason = "only the simulator checks all laws")]
mod laws;

pub use platform::{memory_file, preallocate};
