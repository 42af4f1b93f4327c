//! Paths: JSONPath (RFC 9535), with the legacy paths and the further forms of Redis.
//!
//! `parse` makes the tree that is defined here. `select` finds its matches, with `filter` for the expressions, `pattern` for
//! regular expressions, and `lookup` for children by name or index. `imported` and `prefixes` have the rules of other servers.

mod filter;
pub(crate) mod imported;
mod lookup;
mod parse;
mod pattern;
pub(crate) mod prefixes;
pub(crate) mod select;

use crate::{builder::Document, error::Error};
use imported::PathOptions;

/// A parsed path.
#[derive(Debug)]
pub struct Path {
    query: Query,
    is_legacy: bool,
    syntax: Syntax,
    options: PathOptions,
}

/// The paths that a feature level accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// The RFC's, and those of Redis 8.8.
    Basic,
    /// Also `in`, `nin` and `size` of Redis 8.10, and the marks of all [meanings](imported::Meaning).
    Extended,
}

#[derive(Debug)]
struct Query {
    segments: Vec<Segment>,
    /// Whether it has only single names and indexes, and so at most one match.
    is_singular: bool,
    /// Identifies a query in a filter that starts at `$`. `None` if it starts at the current node.
    absolute_id: Option<usize>,
}

#[derive(Debug)]
struct Segment {
    selectors: Vec<Selector>,
    is_descendant: bool,
}

#[derive(Debug)]
enum Selector {
    /// Holds the name's JSON text, as documents do.
    Name(Vec<u8>),
    Index(i64),
    Wildcard,
    Slice(Slice),
    Filter(Box<Expression>),
}

#[derive(Debug, Clone, Copy)]
struct Slice {
    start: Option<i64>,
    end: Option<i64>,
    step: i64,
}

#[derive(Debug)]
enum Expression {
    Or(Vec<Self>),
    And(Vec<Self>),
    Not(Box<Self>),
    Exists(Query),
    Relation(Operand, Relation, Operand),
}

/// A test of two values. The parser expresses `!=`, `>` and `>=` by these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relation {
    Equal,
    Less,
    LessOrEqual,
    /// Valkey's `!=`.
    LessOrGreater,
    /// The right value is an array that has the left one.
    In,
    Pattern(pattern::Mode),
}

#[derive(Debug)]
enum Operand {
    Literal(Document),
    Query(Query),
    Length(Box<Self>),
    Count(Query),
    Value(Query),
}

impl Path {
    /// Parses a modern or a legacy path, which may be [marked](PathOptions::mark).
    pub fn parse(text: &[u8], syntax: Syntax) -> Result<Self, Error> {
        let (options, text) =
            PathOptions::split(text, syntax).unwrap_or_else(|| (PathOptions::default(), text));
        let path = parse::path(text, syntax, options)?;
        imported::check(&path, text).map(|()| path)
    }

    /// Whether a command answers with one value, instead of one for each match.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether the path is `$` or `.`.
    pub fn is_root(&self) -> bool {
        self.query.segments.is_empty()
    }

    /// Whether the path has only single names and indexes.
    pub fn is_singular(&self) -> bool {
        self.query.is_singular
    }

    /// Whether the path has a `..`.
    pub fn has_descendants(&self) -> bool {
        self.query.segments.iter().any(|segment| segment.is_descendant)
    }

    /// The JSON text of the name in which the path ends, if it does.
    pub fn last_name(&self) -> Option<&[u8]> {
        match self.query.segments.last()?.selectors.as_slice() {
            [Selector::Name(name)] => Some(name),
            _ => None,
        }
    }

    /// The options with which the path was marked.
    pub fn options(&self) -> PathOptions {
        self.options
    }
}
