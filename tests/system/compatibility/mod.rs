//! What released versions wrote and offered still works: data folders and interfaces.

pub(crate) mod data;
mod gate;
mod interrupted;
mod promises;
mod tools;
mod upgrade;
