//! Writes the [stored format](crate::node) from front to back.
//!
//! A node of unknown length starts with a long header, and is moved only if it turns out to be short. So nesting never
//! causes large copies.

use crate::{
    budget::{Budget, PARSED_BYTES_PER_STEP, PIECE_BYTES},
    error::{DEPTH_MAX, DOCUMENT_BYTES_MAX, Error},
    members::{Members, are_clearly_distinct},
    node::{LONG_FLAG, Node, SHORT_MAX, Type},
    number::Number,
    string,
};

/// Bytes of a long length or count.
pub(crate) const LONG_BYTES: usize = 4;
/// Bytes before the children of a long container.
const HEADER_BYTES: usize = 2 * LONG_BYTES + 1;
/// Most bytes of an unfinished document, whose open headers may still shrink.
const UNFINISHED_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + (DEPTH_MAX + 1) * HEADER_BYTES;

/// A document that owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    bytes: Vec<u8>,
    /// The most containers inside each other.
    pub(crate) depth: usize,
}

/// Builds a document from its values in the order of their text. In an object, names and values alternate.
///
/// Each method fails if the document would be malformed or pass a limit. The builder must then be dropped.
#[derive(Debug, Default)]
pub struct Builder {
    bytes: Vec<u8>,
    /// The innermost open container, or the place of the root.
    current: Open,
    outer: Vec<Open>,
    deepest: usize,
    /// The containers around what is built, if that is a part of a document.
    outside: usize,
}

#[derive(Debug, Default)]
struct Open {
    start: usize,
    /// The names and values so far.
    nodes: usize,
    is_object: bool,
}

impl Document {
    /// The outermost value.
    pub fn root(&self) -> Node<'_> {
        Node::new(&self.bytes)
    }

    /// The stored form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The stored form, without a copy.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// The scalar that prints as `text`.
    pub(crate) fn scalar(text: &[u8]) -> Result<Self, Error> {
        let mut builder = Builder::default();
        builder.text(text)?;
        builder.finish()
    }
}

impl Builder {
    /// Adds `null`.
    pub fn null(&mut self) -> Result<(), Error> {
        self.text(b"null")
    }

    /// Adds `true` or `false`.
    pub fn boolean(&mut self, is_true: bool) -> Result<(), Error> {
        self.text(if is_true { b"true" } else { b"false" })
    }

    /// Adds an integer, or the nearest double if it fits neither `i64` nor `u64`.
    pub fn integer(&mut self, value: i128) -> Result<(), Error> {
        self.number(Number::from_integer(value))
    }

    /// Adds a double, which must be finite.
    pub fn double(&mut self, value: f64) -> Result<(), Error> {
        self.number(Number::from_double(value)?)
    }

    /// Adds a string or a name, given as UTF-8 without escapes.
    pub async fn string(&mut self, raw: &[u8], budget: &mut Budget<'_>) -> Result<(), Error> {
        string::count_chars(raw, budget).await?;
        let start = self.begin_string();
        for piece in raw.chunks(PIECE_BYTES) {
            self.extend_escaping(piece)?;
            budget.spend(piece.len() / PARSED_BYTES_PER_STEP).await?;
        }
        self.end_string(start)
    }

    /// Opens an array, until [`Builder::end`].
    pub fn begin_array(&mut self) -> Result<(), Error> {
        self.begin(Type::Array)
    }

    /// Opens an object, until [`Builder::end`].
    pub fn begin_object(&mut self) -> Result<(), Error> {
        self.begin(Type::Object)
    }

    /// Ends the innermost container. A name that occurs several times keeps its first place and its last value.
    pub async fn end(&mut self, budget: &mut Budget<'_>) -> Result<(), Error> {
        let Open { start, is_object, .. } = self.current;
        self.end_distinct()?;
        if is_object && !are_clearly_distinct(Node::new(&self.bytes[start..])) {
            Box::pin(self.remove_duplicates(start, budget)).await?;
        }
        Ok(())
    }

    /// Returns the document, which must be exactly one complete value.
    pub fn finish(self) -> Result<Document, Error> {
        if !self.outer.is_empty() || self.current.nodes != 1 {
            return Err(Error::Malformed);
        }
        if self.bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        Ok(Document { bytes: self.bytes, depth: self.deepest })
    }

    /// A builder with room for somewhat more than `bytes`.
    pub(crate) fn for_about(bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity((bytes + bytes / 4 + 64).min(UNFINISHED_BYTES_MAX)),
            ..Self::default()
        }
    }

    /// A builder for a value that will lie within so many `containers`.
    pub(crate) fn inside(containers: usize) -> Self {
        Self { outside: containers, ..Self::default() }
    }

    /// The bytes so far.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The number of open containers.
    pub(crate) fn depth(&self) -> usize {
        self.outside + self.outer.len()
    }

    pub(crate) fn is_in_object(&self) -> bool {
        self.current.is_object
    }

    pub(crate) fn expects_name(&self) -> bool {
        self.current.is_object && self.current.nodes.is_multiple_of(2)
    }

    /// Fails unless a value with `depth` levels of containers fits here.
    pub(crate) fn check_depth(&self, depth: usize) -> Result<(), Error> {
        if self.depth() + depth > DEPTH_MAX { Err(Error::TooDeep) } else { Ok(()) }
    }

    pub(crate) fn number(&mut self, number: Number) -> Result<(), Error> {
        number.with_text(|text| self.text(text))
    }

    /// Adds a scalar or a name, given exactly as it is printed.
    #[inline(always)]
    pub(crate) fn text(&mut self, text: &[u8]) -> Result<(), Error> {
        if !text.starts_with(b"\"") && self.expects_name() {
            return Err(Error::Malformed);
        }
        match text.len() {
            len @ ..=SHORT_MAX => self.bytes.push(len as u8),
            len => self.bytes.extend(long(len)),
        }
        self.nodes(text, 1)
    }

    /// Copies a node, whose depth the caller has checked.
    pub(crate) async fn copy(&mut self, node: Node<'_>, budget: &mut Budget<'_>) -> Result<(), Error> {
        self.nodes(node.as_bytes(), 1)?;
        budget.spend_on(node.as_bytes()).await
    }

    /// Copies the bytes of `count` nodes, whose depth the caller has checked.
    #[inline(always)]
    pub(crate) fn nodes(&mut self, stored: &[u8], count: usize) -> Result<(), Error> {
        self.current.nodes += count;
        self.extend(stored)
    }

    /// Removes the last node, which begins at `start`, and returns its bytes.
    pub(crate) fn take_last(&mut self, start: usize) -> Vec<u8> {
        self.current.nodes -= 1;
        self.bytes.split_off(start)
    }

    /// Opens a string, and returns its start for [`Builder::end_string`].
    pub(crate) fn begin_string(&mut self) -> usize {
        let start = self.bytes.len();
        self.bytes.extend([0; LONG_BYTES]);
        self.bytes.push(b'"');
        start
    }

    /// Appends bytes as they are.
    #[inline(always)]
    pub(crate) fn extend(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.check_room(bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends a short part of the open string.
    pub(crate) fn extend_escaping(&mut self, raw: &[u8]) -> Result<(), Error> {
        string::escape(raw, &mut self.bytes);
        self.check_room(0)
    }

    pub(crate) fn end_string(&mut self, start: usize) -> Result<(), Error> {
        self.nodes(b"\"", 1)?;
        match self.bytes.len() - start - LONG_BYTES {
            len @ ..=SHORT_MAX => self.shorten_header(start, LONG_BYTES, [len as u8]),
            len => self.bytes[start..][..LONG_BYTES].copy_from_slice(&long(len)),
        }
        Ok(())
    }

    pub(crate) fn begin(&mut self, container: Type) -> Result<(), Error> {
        if self.expects_name() {
            return Err(Error::Malformed);
        }
        self.check_depth(1)?;
        let open = Open { start: self.bytes.len(), nodes: 0, is_object: container == Type::Object };
        self.nodes(&[0; HEADER_BYTES], 1)?;
        self.outer.push(core::mem::replace(&mut self.current, open));
        self.deepest = self.deepest.max(self.depth());
        Ok(())
    }

    /// Ends a container without looking for duplicate names.
    pub(crate) fn end_distinct(&mut self) -> Result<(), Error> {
        let parent = self.outer.pop().ok_or(Error::Malformed)?;
        let Open { start, nodes, is_object } = core::mem::replace(&mut self.current, parent);
        let (bracket, count) = match is_object {
            true if nodes.is_multiple_of(2) => (b'{', nodes / 2),
            true => return Err(Error::Malformed),
            false => (b'[', nodes),
        };
        let node = &mut self.bytes[start..];
        let short_len = node.len() - HEADER_BYTES + 2;
        if short_len <= SHORT_MAX {
            self.shorten_header(start, HEADER_BYTES, [short_len as u8, bracket, count as u8]);
        } else {
            let (len, body) = node.split_at_mut(LONG_BYTES);
            len.copy_from_slice(&long(body.len()));
            body[0] = bracket;
            body[1..=LONG_BYTES].copy_from_slice(&long(count));
        }
        Ok(())
    }

    fn shorten_header<const N: usize>(&mut self, start: usize, long_bytes: usize, header: [u8; N]) {
        self.bytes[start..][..N].copy_from_slice(&header);
        self.bytes.drain(start + N..start + long_bytes);
    }

    #[inline]
    fn check_room(&self, bytes: usize) -> Result<(), Error> {
        if self.bytes.len() + bytes > UNFINISHED_BYTES_MAX { Err(Error::TooLarge) } else { Ok(()) }
    }

    async fn remove_duplicates(&mut self, start: usize, budget: &mut Budget<'_>) -> Result<(), Error> {
        let object = Node::new(&self.bytes[start..]);
        let mut members = Members::of(object, budget).await?;
        if !members.has_duplicates {
            return Ok(());
        }
        let mut distinct = Self::default();
        distinct.begin_object()?;
        for member in object.children() {
            budget.spend(Members::steps(member.name)).await?;
            if let Some(last) = members.take(member.name) {
                distinct.text(member.name)?;
                distinct.copy(last, budget).await?;
            }
        }
        distinct.end_distinct()?;
        self.bytes.truncate(start);
        self.extend(&distinct.bytes)
    }
}

pub(crate) fn long(len: usize) -> [u8; LONG_BYTES] {
    (len as u32 | LONG_FLAG).to_be_bytes()
}
