//! The payload of a stream, read little by little.

use super::Parts;
use crate::{Dialect, PayloadError, input::Input, read::pieces::Cursor, stream::Piece};

/// The pieces of a stream. Nothing follows an error.
#[derive(Debug)]
pub struct StreamPieces<'a> {
    cursor: Cursor,
    rest: &'a [u8],
    expanded_bytes_max: usize,
}

impl<'a> Parts<'a> {
    /// The pieces of its value, if that is a stream. Each may expand as far as a part.
    pub fn stream(&self) -> Option<StreamPieces<'a>> {
        let [code, rest @ .., _, _] = self.summed else { return None };
        let format = match (code, self.dialect) {
            (15, _) => 1,
            (19, _) => 2,
            (21, _) => 3,
            (26, Dialect::Redis) => 4,
            (27, Dialect::Redis) => 5,
            _ => return None,
        };
        Some(StreamPieces { cursor: Cursor::new(format), rest, expanded_bytes_max: self.expanded_bytes_max })
    }
}

impl StreamPieces<'_> {
    /// How many bytes of the value are not read yet.
    pub fn bytes_left(&self) -> usize {
        self.rest.len()
    }
}

impl Iterator for StreamPieces<'_> {
    type Item = Result<Piece, PayloadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut input = Input::new(self.rest, self.expanded_bytes_max);
        let piece = self.cursor.read(&mut input);
        self.rest = &self.rest[self.rest.len() - input.left()..];
        piece.map_err(PayloadError::Value).transpose()
    }
}
