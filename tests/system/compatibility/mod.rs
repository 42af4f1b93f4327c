//! What released versions wrote and offered still works: data folders and interfaces.

pub(crate) mod data;
mod interrupted;
mod gate;
mod promises;
mod tools;
mod upgrade;
