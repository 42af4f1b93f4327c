//! Cluster maps for tests.

#[path = "../../session/src/testing.rs"]
mod maps;

pub(crate) use maps::map;
