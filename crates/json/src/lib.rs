//! JSON documents as flat byte strings, and the paths of RFC 9535 over them. The crate knows nothing of the store.
//!
//! | module | content |
//! | --- | --- |
//! | `node`, `builder` | the stored format: reading, checking and writing it |
//! | `parse`, `print` | from and to JSON text |
//! | `cbor` | from the format in which Redis 8.8 saves a document |
//! | `string`, `number`, `integers`, `digits` | escapes; the forms, the arithmetic and the precision of numbers |
//! | `members`, `compare` | finding a member of a large object; equality |
//! | `path` | parsing paths, and finding their matches |
//! | `edit`, `merge`, `difference` | making a changed copy of a document, and telling where it differs |
//! | `budget` | counting work, and pausing |
//!
//! # Invariants
//! - Results and counts of work are the same on every machine, because they are replicated.
//! - Every recursion is bounded by the depth of a document, a path or a pattern.
//!
//! All items serve Ringfort's own crates. They are not offered to other programs, and may change in any release.

mod budget;
mod builder;
mod cbor;
mod compare;
mod difference;
mod digits;
mod edit;
mod error;
mod integers;
mod members;
mod merge;
mod node;
mod number;
mod parse;
mod path;
mod print;
mod string;
#[cfg(test)]
mod tests;

/// What Ringfort's other crates need, and other programs are not offered.
#[doc(hidden)]
pub mod internal {
    pub use crate::budget::{Budget, Pace, at_once};
    pub use crate::builder::{Builder, Document};
    pub use crate::cbor::parse_cbor;
    pub use crate::compare::{Numbers, is_equal};
    pub use crate::difference::Difference;
    pub use crate::digits::for_long_numbers;
    pub use crate::edit::{Change, Edited, Edits};
    pub use crate::error::{DEPTH_MAX, DOCUMENT_BYTES_MAX, Error, MATCHES_MAX};
    pub use crate::integers::IntegerArrays;
    pub use crate::node::{Child, Node, Nodes, Type, check, check_paced};
    pub use crate::number::{Number, Operation};
    pub use crate::parse::{parse, parse_elements, stored_len_max};
    pub use crate::path::{
        Path, Syntax,
        imported::{Meaning, PathOptions},
        prefixes::check_prefixes,
        select::Matcher,
    };
    pub use crate::print::{Format, Printer, print};
}
