//! The bodies of the fuzz targets.
//!
//! Each module lists its properties at the top, and has a function `run` that panics if an input violates one.
//! libFuzzer calls it from `fuzz_targets/`. `tests/fuzz/main.rs` in the main workspace calls it on the corpora and on
//! mutated copies of them.
//!
//! A target reads its input front to back with [`input::Input`]. `tests/fuzz/seeds.rs` builds seeds in the same layout
//! from real encodings, so that fuzzing starts from valid data. In the descriptions of layouts, a number in parentheses
//! is a size in bytes.

pub mod acl;
pub mod bloom;
pub mod feed;
pub mod frames;
pub mod input;
pub mod json;
pub mod log;
pub mod machine;
pub mod replication;
pub mod reply;
pub mod resp;
pub mod snapshot;
pub mod text;

/// A fuzz target: its name, which is also the folder of its corpus, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// The fuzz targets in this crate.
pub const TARGETS: [Target; 12] = [
    ("resp", resp::run),
    ("reply", reply::run),
    ("log", log::run),
    ("snapshot", snapshot::run),
    ("frames", frames::run),
    ("machine", machine::run),
    ("text", text::run),
    ("replication", replication::run),
    ("acl", acl::run),
    ("feed", feed::run),
    ("json", json::run),
    ("bloom", bloom::run),
];
