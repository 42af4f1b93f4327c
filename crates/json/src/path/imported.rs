//! The paths of imported writes, which must do here what they did on their source.
//!
//! An import marks each path with the source's [`Meaning`]. For every server but a recent Redis, a path is accepted only if
//! all its forms are on that server's list below. Any other fails with [`Error::OtherMeaning`].

use super::{Expression, Operand, Path, Query, Relation, Segment, Selector, Syntax};
use crate::error::Error;

/// Starts a path that carries [`PathOptions`] in its second byte. No other path does, because it is not UTF-8.
const OPTIONS_MARK: u8 = 0xff;
/// The bit of that byte for [`PathOptions::keeps_empty_root`]. The others hold the [`Meaning`].
const KEEPS_EMPTY_ROOT: u8 = 2;

/// Makes an imported write do what it did on its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathOptions {
    /// Whose rules apply.
    pub meaning: Meaning,
    /// JSON.DEL keeps a root that it has emptied, as in Valkey, and in Redis before 8.0.
    pub keeps_empty_root: bool,
}

/// The rules by which a write is executed. The last three need [`Syntax::Extended`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Meaning {
    /// RFC 9535, for Ringfort's own clients.
    #[default]
    Rfc = 0,
    /// Redis from 8.8. An index before the start means 0, two missing values are unequal, `false` is less than `true`, and a
    /// quoted string loses its leading blanks.
    Redis = 1,
    /// Redis before 8.8. Only the rules that all such versions share with [`Self::Redis`] apply.
    OlderRedis = 4,
    /// valkey-json. A filter tests an object itself instead of its members, and `!=` holds only between values of one type.
    Valkey = 8,
    /// Only what all these servers do alike.
    Unknown = 12,
}

impl Meaning {
    /// Whether the write may come from a Redis.
    pub(crate) fn may_be_redis(self) -> bool {
        matches!(self, Self::Redis | Self::OlderRedis | Self::Unknown)
    }
}

impl PathOptions {
    /// Returns an argument that means `path` under these options.
    pub fn mark(self, path: &[u8]) -> Vec<u8> {
        let root_flag = if self.keeps_empty_root { KEEPS_EMPTY_ROOT } else { 0 };
        [&[OPTIONS_MARK, self.meaning as u8 | root_flag], path].concat()
    }

    /// Splits a marked argument into its options and its path.
    pub(super) fn split(argument: &[u8], syntax: Syntax) -> Option<(Self, &[u8])> {
        let [OPTIONS_MARK, flags, path @ ..] = argument else { return None };
        let known: &[Meaning] = match syntax {
            Syntax::Basic => &[Meaning::Rfc, Meaning::Redis],
            Syntax::Extended => {
                &[Meaning::Rfc, Meaning::Redis, Meaning::OlderRedis, Meaning::Valkey, Meaning::Unknown]
            }
        };
        let meaning = *known.iter().find(|meaning| **meaning as u8 == flags & !KEEPS_EMPTY_ROOT)?;
        Some((Self { meaning, keeps_empty_root: flags & KEEPS_EMPTY_ROOT != 0 }, path))
    }
}

/// Fails unless the source is known to read `text` as the parsed `path`.
pub(super) fn check(path: &Path, text: &[u8]) -> Result<(), Error> {
    let is_allowed = match path.options.meaning {
        Meaning::Rfc | Meaning::Redis => true,
        Meaning::OlderRedis => fits_older_redis(path, text),
        Meaning::Valkey => fits_valkey(path, text),
        Meaning::Unknown => {
            let has_leading_blank = text.windows(2).any(|pair| matches!(pair, [b'"' | b'\'', b' ']));
            let is_plain = path.is_singular() && !has_leading_blank && !text.contains(&b'/');
            is_plain && fits_older_redis(path, text) && fits_valkey(path, text)
        }
    };
    if is_allowed { Ok(()) } else { Err(Error::OtherMeaning) }
}

fn fits_older_redis(path: &Path, text: &[u8]) -> bool {
    // Redis takes this `$` for a name.
    !text.starts_with(b"$ ") && filters(&path.query).all(has_only_singular_queries)
}

/// An older Redis treats a query with several matches as one without any.
fn has_only_singular_queries(expression: &Expression) -> bool {
    match expression {
        Expression::Or(terms) | Expression::And(terms) => terms.iter().all(has_only_singular_queries),
        Expression::Not(term) => has_only_singular_queries(term),
        Expression::Exists(query) => query.is_singular,
        Expression::Relation(left, _, right) => [left, right].iter().all(|operand| {
            matches!(operand, Operand::Literal(_) | Operand::Query(Query { is_singular: true, .. }))
        }),
    }
}

fn filters(query: &Query) -> impl Iterator<Item = &Expression> {
    query.segments.iter().flat_map(|segment| &segment.selectors).filter_map(|selector| match selector {
        Selector::Filter(expression) => Some(&**expression),
        _ => None,
    })
}

fn fits_valkey(path: &Path, text: &[u8]) -> bool {
    // Valkey decodes `~` in some names, knows few escapes between single quotes, and skips the `$` of `$name`.
    let has_decoded_name = text.iter().any(|byte| byte.is_ascii_control() || *byte == b'~');
    let has_quoted_escape = text.contains(&b'\\') && text.contains(&b'\'');
    let has_skipped_dollar = path.is_legacy && text.starts_with(b"$");
    let has_plain_text = !(has_decoded_name || has_quoted_escape || has_skipped_dollar);
    let segments = &path.query.segments;
    let fits = |(index, segment): (usize, &Segment)| match &segment.selectors[..] {
        // Where a path has branched, Valkey may take a `$` for the root.
        [Selector::Name(name)] => path.is_singular() || !name.starts_with(b"\"$"),
        [Selector::Index(_) | Selector::Wildcard] => true,
        [Selector::Slice(slice)] => slice.step > 0,
        // Valkey ignores a wildcard in front of a filter.
        [Selector::Filter(expression)] => {
            let follows_wildcard =
                index > 0 && matches!(segments[index - 1].selectors[..], [Selector::Wildcard]);
            !follows_wildcard && is_valkey_filter(expression)
        }
        // If the path goes on, Valkey ends a union at the first element without a match.
        union => {
            index + 1 == segments.len()
                && union.iter().all(|it| matches!(it, Selector::Name(_) | Selector::Index(_)))
        }
    };
    has_plain_text && segments.iter().enumerate().all(fits)
}

/// Whether a filter only looks for members, and compares `@` or its members with literals.
fn is_valkey_filter(expression: &Expression) -> bool {
    let is_member = |query: &Query| match &query.segments[..] {
        [segment] => query.is_singular && matches!(segment.selectors[..], [Selector::Name(_)]),
        _ => false,
    };
    match expression {
        Expression::Or(terms) | Expression::And(terms) => terms.iter().all(is_valkey_filter),
        Expression::Exists(query) => query.absolute_id.is_none() && is_member(query),
        Expression::Relation(Operand::Query(query), relation, Operand::Literal(_))
        | Expression::Relation(Operand::Literal(_), relation, Operand::Query(query)) => {
            matches!(
                relation,
                Relation::Equal | Relation::LessOrGreater | Relation::Less | Relation::LessOrEqual
            ) && query.absolute_id.is_none()
                && (query.segments.is_empty() || is_member(query))
        }
        _ => false,
    }
}
