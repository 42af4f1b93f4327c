//! Prints documents as JSON text. Scalars are stored as they are printed, so this only copies them and adds punctuation.

use crate::{
    budget::{BYTES_PER_STEP, Budget, PIECE_BYTES},
    error::Error,
    node::{Node, Nodes, Type},
    string,
};

/// Appends the compact text of a stored document to `out`.
pub async fn print(stored: &[u8], out: &mut Vec<u8>, budget: &mut Budget<'_>) -> Result<(), Error> {
    Printer::new(out, usize::MAX, Format::default()).node(Node::new(stored), budget).await
}

/// The white space of a text. By default there is none.
#[derive(Debug, Clone, Copy, Default)]
pub struct Format<'a> {
    /// Starts a line, once for each level.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows a colon.
    pub space: &'a [u8],
}

/// Prints one JSON text, from nodes and from containers around them.
pub struct Printer<'a> {
    out: &'a mut Vec<u8>,
    len_max: usize,
    format: Format<'a>,
    depth: usize,
    position: Position,
    /// The length of `out` up to which the work is counted.
    counted_len: usize,
    /// Further steps that are not counted yet.
    steps: usize,
}

/// What was printed last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// A name with its colon, or nothing yet.
    Name,
    OpeningBracket,
    Value,
}

/// The children of a container that are still to be printed.
struct Remaining<'a> {
    nodes: Nodes<'a>,
    is_object: bool,
}

impl<'a> Printer<'a> {
    /// A printer that appends to `out`, and fails before that gets longer than about `len_max`.
    pub fn new(out: &'a mut Vec<u8>, len_max: usize, format: Format<'a>) -> Self {
        Self { counted_len: out.len(), out, len_max, format, depth: 0, position: Position::Name, steps: 0 }
    }

    /// Opens a container with `[` or `{`.
    pub fn open(&mut self, bracket: u8) -> Result<(), Error> {
        self.text(&[bracket])?;
        self.depth += 1;
        self.position = Position::OpeningBracket;
        Ok(())
    }

    /// Closes the innermost container with `]` or `}`.
    pub fn close(&mut self, bracket: u8) -> Result<(), Error> {
        self.depth -= 1;
        if self.position != Position::OpeningBracket {
            self.begin_line()?;
        }
        self.position = Position::Value;
        self.put(&[bracket])
    }

    /// Prints the name of the next member, given without quotes and escapes.
    pub fn name(&mut self, raw: &[u8]) -> Result<(), Error> {
        self.quoted_name(&string::quoted(raw))
    }

    /// Prints a value that is JSON text already.
    #[inline(always)]
    pub fn text(&mut self, text: &[u8]) -> Result<(), Error> {
        if self.position == Position::Value {
            self.out.push(b',');
        }
        if self.position != Position::Name {
            self.begin_line()?;
        }
        self.position = Position::Value;
        self.put(text)
    }

    /// Prints a stored value.
    pub async fn node(&mut self, node: Node<'_>, budget: &mut Budget<'_>) -> Result<(), Error> {
        self.out.reserve(node.as_bytes().len());
        let mut current = Remaining { nodes: Nodes(node.as_bytes()), is_object: false };
        let mut outer = Vec::new();
        loop {
            let is_complete = self.advance(&mut current, &mut outer)?;
            let bytes = self.out.len() - core::mem::replace(&mut self.counted_len, self.out.len());
            budget.spend(core::mem::take(&mut self.steps) + bytes / BYTES_PER_STEP).await?;
            if is_complete {
                return Ok(());
            }
        }
    }

    /// Prints a piece of a value, and returns whether that was the last.
    fn advance<'n>(
        &mut self,
        current: &mut Remaining<'n>,
        outer: &mut Vec<Remaining<'n>>,
    ) -> Result<bool, Error> {
        while self.out.len() < self.counted_len + PIECE_BYTES {
            self.steps += 1;
            let Some(child) = current.nodes.next_child(current.is_object) else {
                let Some(parent) = outer.pop() else { return Ok(true) };
                self.close(if current.is_object { b'}' } else { b']' })?;
                *current = parent;
                continue;
            };
            if current.is_object {
                self.quoted_name(child.name)?;
            }
            if child.value.is_container() && self.can_print_at_once(child.value) {
                self.text(b"")?;
                self.steps += print_compact(child.value, self.out) / 2;
            } else if child.value.is_container() {
                let is_object = child.value.json_type() == Type::Object;
                self.open(if is_object { b'{' } else { b'[' })?;
                outer.push(core::mem::replace(current, Remaining { nodes: child.value.nodes(), is_object }));
            } else {
                self.text(child.value.body())?;
            }
        }
        Ok(false)
    }

    fn can_print_at_once(&self, node: Node<'_>) -> bool {
        matches!(self.format, Format { indent: [], newline: [], space: [] })
            && node.as_bytes().len() <= PIECE_BYTES.min(self.len_max.saturating_sub(self.out.len()))
    }

    #[inline(always)]
    fn quoted_name(&mut self, text: &[u8]) -> Result<(), Error> {
        self.text(text)?;
        self.out.push(b':');
        self.position = Position::Name;
        if self.format.space.is_empty() { Ok(()) } else { self.put(self.format.space) }
    }

    #[inline(always)]
    fn begin_line(&mut self) -> Result<(), Error> {
        if self.format.newline.is_empty() && self.format.indent.is_empty() { Ok(()) } else { self.indent() }
    }

    fn indent(&mut self) -> Result<(), Error> {
        self.steps += self.depth / 4;
        self.put(self.format.newline)?;
        (0..self.depth).try_for_each(|_| self.put(self.format.indent))
    }

    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if self.out.len() + bytes.len() > self.len_max {
            return Err(Error::TextTooLong);
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }
}

/// The fast path for a small container without white space. Returns the number of its nodes.
fn print_compact(container: Node<'_>, out: &mut Vec<u8>) -> usize {
    let [opening, mut separator, mut other_separator, closing] =
        *if container.json_type() == Type::Object { b"{:,}" } else { b"[,,]" };
    let mut count = 0;
    out.push(opening);
    for node in container.nodes() {
        match node.body() {
            [b'[' | b'{', ..] => count += print_compact(node, out),
            text => out.extend_from_slice(text),
        }
        count += 1;
        out.push(separator);
        core::mem::swap(&mut separator, &mut other_separator);
    }
    out.pop_if(|last| *last == b',');
    out.push(closing);
    count
}
