//! Decodes a stream one [piece](Piece) at a time.

use super::stream::{read_block, skip_idempotence};
use crate::{ReadError, StreamConsumer, StreamGroup, StreamId, StreamPending, input::Input, stream::Piece};

/// The state of a partly decoded stream.
#[derive(Debug)]
pub(crate) struct Cursor {
    format: u8,
    /// Whether the caller can represent pending entries that no consumer owns.
    takes_released: bool,
    /// Whether the groups of format 1 get a count of read entries, which that format does not store.
    pub(crate) derives_entries_read: bool,
    next: Next,
    /// The number of entries read so far.
    len: u64,
    first_id: Option<StreamId>,
    /// The ID of the last entry read so far, and after the counters the greatest ID ever assigned.
    last_id: StreamId,
    groups_left: u64,
    consumers_left: u64,
}

/// The section that comes next, with the number of its items that remain.
#[derive(Debug, Clone, Copy)]
enum Next {
    Start,
    Blocks(u64),
    Pending(u64),
    Owned(u64),
    Released(u64),
    Group,
    End,
}

impl Cursor {
    pub(crate) fn new(format: u8, takes_released: bool) -> Self {
        Self {
            format,
            takes_released,
            derives_entries_read: true,
            next: Next::Start,
            len: 0,
            first_id: None,
            last_id: StreamId::MIN,
            groups_left: 0,
            consumers_left: 0,
        }
    }

    /// Whether the latest piece was the ID of a pending entry that no consumer owns.
    pub(crate) fn is_at_released(&self) -> bool {
        matches!(self.next, Next::Released(_))
    }

    /// Returns the next piece, or `None` at the end and after an error.
    pub(crate) fn read(&mut self, input: &mut Input<'_>) -> Result<Option<Piece>, ReadError> {
        loop {
            let (piece, next) = match core::mem::replace(&mut self.next, Next::End) {
                Next::Start => (None, Next::Blocks(input.len()?)),
                Next::Blocks(0) => (Some(self.counters(input)?), Next::Group),
                Next::Blocks(left) => (Some(self.entries(input)?), Next::Blocks(left - 1)),
                Next::Group if self.groups_left != 0 => {
                    (Some(self.group(input)?), Next::Pending(input.len()?))
                }
                Next::Group if 4 <= self.format => return skip_idempotence(input).map(|()| None),
                Next::Group | Next::End => return Ok(None),
                Next::Pending(0) => {
                    self.consumers_left = input.len()?;
                    (None, Next::Owned(0))
                }
                Next::Pending(left) => (Some(pending(input)?), Next::Pending(left - 1)),
                Next::Owned(0) if self.consumers_left != 0 => {
                    (Some(self.consumer(input)?), Next::Owned(input.len()?))
                }
                // Format 5 lists the pending entries that XNACK has released.
                Next::Owned(0) if self.format == 5 => (None, Next::Released(input.len()?)),
                Next::Owned(0) | Next::Released(0) => (None, Next::Group),
                // Reject the stream instead of losing these entries.
                Next::Released(_) if !self.takes_released => return Err(ReadError::Unsupported(27)),
                Next::Released(left) => {
                    (Some(Piece::Owned(StreamId::from_be_bytes(input.array()?))), Next::Released(left - 1))
                }
                Next::Owned(left) => {
                    (Some(Piece::Owned(StreamId::from_be_bytes(input.array()?))), Next::Owned(left - 1))
                }
            };
            self.next = next;
            if piece.is_some() {
                return Ok(piece);
            }
        }
    }

    fn entries(&mut self, input: &mut Input<'_>) -> Result<Piece, ReadError> {
        let entries = read_block(input, self.last_id)?;
        self.len += entries.len() as u64;
        self.first_id = self.first_id.or_else(|| entries.iter().next().map(|(id, _)| id));
        self.last_id = entries.last_id().unwrap_or(self.last_id);
        Ok(Piece::Entries(entries))
    }

    fn counters(&mut self, input: &mut Input<'_>) -> Result<Piece, ReadError> {
        if input.len()? != self.len {
            return Err(ReadError::Damaged("the length of a stream"));
        }
        let last_id = stream_id(input)?;
        if last_id < self.last_id {
            return Err(ReadError::Damaged("the last ID of a stream"));
        }
        self.last_id = last_id;
        let (mut max_deleted_id, mut entries_added) = (StreamId::MIN, self.len);
        if 2 <= self.format {
            let _first_id = stream_id(input)?;
            max_deleted_id = stream_id(input)?;
            entries_added = input.len()?;
        }
        self.groups_left = input.len()?;
        Ok(Piece::Counters { last_id, max_deleted_id, entries_added })
    }

    fn group(&mut self, input: &mut Input<'_>) -> Result<Piece, ReadError> {
        self.groups_left -= 1;
        let (name, last_delivered_id) = (input.text()?.into_vec(), stream_id(input)?);
        let entries_read = if 2 <= self.format {
            Some(input.len()?).filter(|read| *read != u64::MAX)
        } else {
            self.entries_up_to(last_delivered_id).filter(|_| self.derives_entries_read)
        };
        Ok(Piece::Group(StreamGroup { name, last_delivered_id, entries_read, ..StreamGroup::default() }))
    }

    /// The number of entries up to and including `id`. As in Redis, it is known only at the two ends of the stream.
    fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        match self.first_id {
            Some(first_id) if id != self.last_id => (id <= first_id).then(|| u64::from(id == first_id)),
            _ => Some(self.len),
        }
    }

    fn consumer(&mut self, input: &mut Input<'_>) -> Result<Piece, ReadError> {
        self.consumers_left -= 1;
        let (name, seen_ms) = (input.text()?.into_vec(), time(input)?);
        let active_ms = if 3 <= self.format { time(input)? } else { seen_ms };
        Ok(Piece::Consumer(StreamConsumer { name, seen_ms: seen_ms.unwrap_or(0), active_ms }))
    }
}

fn pending(input: &mut Input<'_>) -> Result<Piece, ReadError> {
    let (id, delivered_ms, deliveries) =
        (StreamId::from_be_bytes(input.array()?), input.u64()?, input.len()?);
    Ok(Piece::Pending(StreamPending { id, consumer: usize::MAX, delivered_ms, deliveries }))
}

pub(super) fn stream_id(input: &mut Input<'_>) -> Result<StreamId, ReadError> {
    Ok(StreamId { ms: input.len()?, seq: input.len()? })
}

/// Reads a time in milliseconds, where -1 means unknown or never.
fn time(input: &mut Input<'_>) -> Result<Option<u64>, ReadError> {
    input.u64().map(|at| (at != u64::MAX).then_some(at))
}
