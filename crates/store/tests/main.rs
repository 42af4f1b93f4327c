//! The store's integration tests, in one binary so that they are compiled and linked once.
//!
//! `allocations` installs a counting global allocator. It counts per thread, so the other tests do not disturb it.

mod allocations;
mod differential;
mod model;
