//! What the tests of several crates share. It is only a dev-dependency, and is not offered to users.

pub mod redis;
mod require;
pub mod wait;

pub use require::{require, require_program, sample_files};
pub use wait::is_long_run;
