//! What released versions wrote and offered still works: data folders, interfaces and public Rust paths.

pub(crate) mod data;
mod promises;
mod tools;
mod upgrade;
