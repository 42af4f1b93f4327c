//! An ordered map and set that compile to little code, with the methods and results of `BTreeMap` and `BTreeSet`.
//!
//! Cores iterate only ordered maps, so that they are deterministic, and they have hundreds of types of them. Each type of
//! `BTreeMap` is compiled again in each crate that uses it, which took a quarter of the whole build. These types are sorted
//! vectors instead, cut into chunks of about 4 KiB so that a large one never shifts all its entries.
//!
//! A search takes logarithmic time. An insertion or removal also shifts part of a chunk, and now and then the list of
//! chunks. Up to ten thousand entries that is about as fast as a B-tree, and with a million it takes two or three times as
//! long. **A map that grows with the number of stored keys must stay a `BTreeMap`**, because the list of chunks would get too long to shift.
#![forbid(unsafe_code)]

pub mod map;
pub mod set;
pub mod sort;

pub use map::OrderedMap;
pub use set::OrderedSet;
