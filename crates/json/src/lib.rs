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
//! | `splice` | changing a large document in place |
//! | `budget` | counting work, and pausing |
//!
//! # Invariants
//! - Results and counts of work are the same on every machine, because they are replicated.
//! - Every recursion is bounded by the depth of a document, a path or a pattern.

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
mod splice;
mod string;

pub use budget::{Budget, Pace, at_once};
pub use builder::{Builder, Document};
pub use cbor::parse_cbor;
pub use compare::{Numbers, is_equal};
pub use difference::Difference;
pub use digits::for_long_numbers;
pub use edit::{Change, Edited, Edits};
pub use error::{DOCUMENT_BYTES_MAX, Error};
pub use integers::IntegerArrays;
pub use node::{Node, Nodes, Type, check, check_paced};
pub use number::{Number, Operation};
pub use parse::{parse, parse_elements, stored_len_max};
pub use path::imported::{Meaning, PathOptions};
pub use path::prefixes::check_prefixes;
pub use path::select::Matcher;
pub use path::{Path, Syntax};
pub use print::{Format, Printer, print};
pub use splice::Splice;
#[cfg(test)]
mod tests;
