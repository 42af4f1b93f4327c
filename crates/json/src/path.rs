//! Paths: JSONPath (RFC 9535), with the legacy paths and the further forms of Redis.
//!
//! `parse` makes the tree that is defined here. `select` finds its matches, with `filter` for the expressions, `pattern` for
//! regular expressions, and `lookup` for children by name or index.

mod filter;
mod lookup;
mod parse;
mod pattern;
pub(crate) mod select;

use crate::{builder::Document, error::Error};

/// Starts a path that carries [`PathOptions`] in its second byte. No other path does, because it is not UTF-8.
const OPTIONS_MARK: u8 = 0xff;

/// A parsed path.
#[derive(Debug)]
pub struct Path {
    query: Query,
    is_legacy: bool,
    options: PathOptions,
}

/// Makes an imported write do what it did on its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathOptions {
    /// Follows Redis where it departs from the RFC: an index before the start means 0, two missing values are unequal,
    /// `false` is less than `true`, and a quoted name loses its leading blanks.
    pub has_redis_meaning: bool,
    /// JSON.DEL keeps a root that it has emptied, as in Valkey, and in Redis before 8.0.
    pub keeps_empty_root: bool,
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
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        match text {
            [OPTIONS_MARK, flags @ 0..4, text @ ..] => parse::path(
                text,
                PathOptions { has_redis_meaning: flags & 1 != 0, keeps_empty_root: flags & 2 != 0 },
            ),
            _ => parse::path(text, PathOptions::default()),
        }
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

impl PathOptions {
    /// Returns an argument that means `path` under these options.
    pub fn mark(self, path: &[u8]) -> Vec<u8> {
        [&[OPTIONS_MARK, u8::from(self.has_redis_meaning) | u8::from(self.keeps_empty_root) << 1], path]
            .concat()
    }
}
