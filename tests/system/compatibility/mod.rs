//! What released versions wrote and offered still works: data folders, interfaces and public Rust paths.

pub(crate) mod data;
mod promises;
// The list includes the failpoints, which exist only with debug assertions.
#[cfg(debug_assertions)]
mod tools;
mod upgrade;
