//! What a cluster should be and what it is: the [`config`] file, and the [`meta`] group's state machine over the cluster map.
//!
//! Other programs use these modules through the crate `ringfort`, which re-exports those that are offered.

pub mod config;
pub mod folders;
#[doc(hidden)]
pub mod internal;
pub mod meta;
mod samples;
