//! Decodes the payload of a stream incrementally.

use super::Parts;
use crate::{Dialect, PayloadError, input::Input, read::pieces::Cursor, stream::Piece};

/// An iterator over the pieces of a stream. It ends after an error.
#[derive(Debug)]
pub struct StreamPieces<'a> {
    pub(crate) cursor: Cursor,
    rest: &'a [u8],
    expanded_bytes_max: usize,
    takes_short_backlens: bool,
}

impl<'a> Parts<'a> {
    /// Returns an iterator over the stream's pieces, or `None` if the value is not a stream. The limit on expansion
    /// applies to each piece separately.
    pub fn stream(&self) -> Option<StreamPieces<'a>> {
        let [code, rest @ ..] = self.value else { return None };
        let format = match (code, self.dialect) {
            (15, _) => 1,
            (19, _) => 2,
            (21, _) => 3,
            (26, Dialect::Redis) => 4,
            (27, Dialect::Redis) => 5,
            _ => return None,
        };
        Some(StreamPieces {
            cursor: Cursor::new(format, self.is_extended),
            rest,
            expanded_bytes_max: self.expanded_bytes_max,
            takes_short_backlens: self.takes_short_backlens,
        })
    }
}

impl StreamPieces<'_> {
    /// Returns the number of bytes of the value that have not been read.
    pub fn bytes_left(&self) -> usize {
        self.rest.len()
    }

    /// Whether the latest [`Piece::Owned`] names a pending entry that XNACK has released, so that no consumer owns it.
    /// Such pieces follow the consumers of their group, and occur only after [`Parts::extended`].
    pub fn is_at_released(&self) -> bool {
        self.cursor.is_at_released()
    }

    /// Sets whether the groups of a stream from before Redis 7.0 get a count of read entries, as they do by default.
    pub fn derive_entries_read(&mut self, derives: bool) {
        self.cursor.derives_entries_read = derives;
    }
}

impl Iterator for StreamPieces<'_> {
    type Item = Result<Piece, PayloadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut input = Input::new(self.rest, self.expanded_bytes_max);
        input.takes_short_backlens = self.takes_short_backlens;
        let piece = self.cursor.read(&mut input);
        self.rest = &self.rest[self.rest.len() - input.left()..];
        piece.map_err(PayloadError::Value).transpose()
    }
}
