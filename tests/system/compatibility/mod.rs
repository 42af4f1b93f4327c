//! What released versions wrote and offered still works: data folders and interfaces.

pub(crate) mod data;
mod gate;
mod interrupted;
#[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
mod powers;
mod promises;
mod tools;
mod upgrade;
