//! Reads the stored format. A document is one *node*: the length of a body, then the body, whose first byte tells its type.
//!
//! | type | body |
//! | --- | --- |
//! | null, boolean, number, string | its JSON text, exactly as it is printed |
//! | array | `[`, the number of elements, their nodes |
//! | object | `{`, the number of members, and the nodes of each one's name and value |
//!
//! The length and the number take one byte each if the body then has fewer than 128 bytes. Otherwise they take four,
//! big-endian and with the highest bit set.
//!
//! # Invariants
//! - Equal strings have equal bytes, and the names in an object differ.
//! - A node is longer than its text, so the text of every document fits into a request or a reply.

use std::borrow::Cow;

use crate::{
    budget::{Budget, at_once},
    error::{DEPTH_MAX, DOCUMENT_BYTES_MAX, Error},
    number::{self, Number},
    string,
};

/// The largest length that takes one byte.
pub(crate) const SHORT_MAX: usize = 127;
/// Marks a length that takes four bytes.
pub(crate) const LONG_FLAG: u32 = 1 << 31;

/// The type of a JSON value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of RFC 8259")]
pub enum Type {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// A value inside a stored document, or the whole document.
#[derive(Debug, Clone, Copy)]
pub struct Node<'a>(&'a [u8]);

/// An element of an array, or a member of an object.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Child<'a> {
    /// The JSON text of a member's name, with its quotes. Empty for an element.
    pub name: &'a [u8],
    /// The element, or the member's value.
    pub value: Node<'a>,
}

/// Iterates over nodes that follow each other.
#[derive(Debug, Clone)]
pub struct Nodes<'a>(pub(crate) &'a [u8]);

impl<'a> Node<'a> {
    /// The document `null`.
    pub const NULL: Self = Self(b"\x04null");

    /// The root of a document that was built here, or has passed [`check`].
    #[inline]
    pub fn new(stored: &'a [u8]) -> Self {
        Self(stored)
    }

    /// The stored bytes, which are a document of their own.
    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    #[inline]
    /// The type of the value.
    pub fn json_type(self) -> Type {
        match self.body().first() {
            Some(b'{') => Type::Object,
            Some(b'[') => Type::Array,
            Some(b'"') => Type::String,
            Some(b't' | b'f') => Type::Boolean,
            Some(b'n') | None => Type::Null,
            Some(_) => Type::Number,
        }
    }

    #[inline]
    /// Whether this is an array or an object.
    pub(crate) fn is_container(self) -> bool {
        matches!(self.body().first(), Some(b'[' | b'{'))
    }

    /// Whether this is the boolean `true`.
    pub fn is_true(self) -> bool {
        self.body() == b"true"
    }

    /// The value of a number, or `None` for another type.
    pub fn number(self) -> Option<Number> {
        (self.json_type() == Type::Number).then(|| Number::parse(self.body()))?
    }

    /// The UTF-8 bytes of a string, without quotes and escapes.
    pub async fn string(self, budget: &mut Budget<'_>) -> Result<Cow<'a, [u8]>, Error> {
        string::unescape(string::unquoted(self.body()), budget).await
    }

    /// The number of elements or members; 0 for a scalar.
    #[inline]
    pub fn count(self) -> usize {
        self.contents().map_or(0, |(count, _)| count)
    }

    /// The elements of an array, or the names and values of an object in turn.
    #[inline]
    pub fn nodes(self) -> Nodes<'a> {
        Nodes(self.contents().unwrap_or_default().1)
    }

    /// The elements or members; none for a scalar.
    #[inline]
    pub(crate) fn children(self) -> impl Iterator<Item = Child<'a>> {
        let has_names = self.json_type() == Type::Object;
        let mut nodes = self.nodes();
        core::iter::from_fn(move || nodes.next_child(has_names))
    }

    #[inline]
    pub(crate) fn body(self) -> &'a [u8] {
        split_len(self.0).unwrap_or_default().1
    }

    /// Where this node starts in the bytes of `ancestor`.
    #[inline]
    pub(crate) fn offset_in(self, ancestor: Node<'_>) -> usize {
        self.0.as_ptr().addr() - ancestor.0.as_ptr().addr()
    }

    /// Where this node ends in the bytes of `ancestor`.
    #[inline]
    pub(crate) fn end_in(self, ancestor: Node<'_>) -> usize {
        self.offset_in(ancestor) + self.0.len()
    }

    /// The nodes from `offset` to the end of this container.
    #[inline]
    pub(crate) fn nodes_from(self, offset: usize) -> Nodes<'a> {
        Nodes(self.0.get(offset..).unwrap_or_default())
    }

    #[inline]
    fn contents(self) -> Option<(usize, &'a [u8])> {
        if let [b'[' | b'{', rest @ ..] = self.body() { split_len(rest) } else { None }
    }
}

impl<'a> Nodes<'a> {
    #[inline]
    pub(crate) fn next_child(&mut self, has_name: bool) -> Option<Child<'a>> {
        let name = if has_name { self.next()?.body() } else { &[] };
        Some(Child { name, value: self.next()? })
    }
}

impl<'a> Iterator for Nodes<'a> {
    type Item = Node<'a>;

    #[inline]
    fn next(&mut self) -> Option<Node<'a>> {
        let (len, body) = split_len(self.0)?;
        let (node, rest) = self.0.split_at_checked(self.0.len() - body.len() + len)?;
        self.0 = rest;
        Some(Node(node))
    }
}

#[inline]
fn split_len(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    if usize::from(*first) <= SHORT_MAX {
        return Some((usize::from(*first), rest));
    }
    let (long, rest) = bytes.split_first_chunk()?;
    Some(((u32::from_be_bytes(*long) & !LONG_FLAG) as usize, rest))
}

/// Whether `stored` is a document within the limits that prints as JSON. It does not look for duplicate names.
pub fn check(stored: &[u8]) -> bool {
    at_once(async |budget| check_paced(stored, budget).await).is_ok()
}

/// Like [`check`], but it can pause.
pub async fn check_paced(stored: &[u8], budget: &mut Budget<'_>) -> Result<(), Error> {
    let require = |is_valid| if is_valid { Ok(()) } else { Err(Error::Malformed) };
    require(stored.len() <= DOCUMENT_BYTES_MAX)?;
    // For the root's place and each open container: the remaining nodes, their number, and whether they have names.
    let mut open = vec![(Nodes(stored), 1, false)];
    while let Some((nodes, count, has_names)) = open.last_mut() {
        budget.spend(1).await?;
        if *count == 0 {
            require(nodes.0.is_empty())?;
            open.pop();
            continue;
        }
        *count -= 1;
        let Child { name, value } = nodes.next_child(*has_names).ok_or(Error::Malformed)?;
        if *has_names {
            string::check(name, budget).await?;
        }
        let body = value.body();
        match value.json_type() {
            Type::Null | Type::Boolean => require(matches!(body, b"null" | b"true" | b"false"))?,
            Type::Number => require(number::is_valid(body))?,
            Type::String => string::check(body, budget).await?,
            container => {
                require(open.len() <= DEPTH_MAX)?;
                let (count, nodes) = value.contents().ok_or(Error::Malformed)?;
                open.push((Nodes(nodes), count, container == Type::Object));
            }
        }
    }
    Ok(())
}
