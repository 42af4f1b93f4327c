//! A very large command, which is cut into pieces on demand.

use super::joined::JoinedReply;
use super::layout::Layout;
use crate::{Args, ClientCommand, OwnedCommand, Slots, encode_command};
use core::ops::Range;
use ringfort_ring::{SLOTS, Slot};
use ringfort_wire::request::CommandBody;

/// Most elements of a piece. Looking up so many keys takes a few milliseconds.
pub const PIECE_ELEMENTS_MAX: usize = 8192;
/// Most bytes of a piece's elements, unless it has only one.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// A command whose elements, such as the keys of DEL or the pairs of HSET, travel in several requests.
#[derive(Debug)]
pub struct Pieces {
    layout: Layout,
    bytes: Vec<u8>,
    /// The arguments, as ranges in `bytes`.
    args: Vec<Range<usize>>,
    /// Whether each slot has a key of the pieces that were [noted](Self::note_slots).
    slots: Vec<bool>,
}

impl Pieces {
    pub(super) fn new(layout: Layout, bytes: Vec<u8>, args: Vec<Range<usize>>) -> Self {
        Self { layout, bytes, args, slots: vec![false; SLOTS.into()] }
    }

    /// Copies a command that fits a request; `None` if it cannot be cut.
    pub fn of(command: &ClientCommand<'_>) -> Option<Self> {
        let layout = Layout::of(command.spec, command.args.len(), |i| command.args.get(i))?;
        let mut pieces = Self::new(layout, command.args.buf.to_vec(), command.args.ranges.to_vec());
        pieces.note_slots(command);
        Some(pieces)
    }

    pub(super) fn note_slots(&mut self, piece: &ClientCommand<'_>) {
        let mut note = |slot: Slot| self.slots[usize::from(slot.0)] = true;
        match piece.slots {
            Slots::One(slot) => note(slot),
            _ => piece.args.keys(piece.spec).for_each(|key| note(piece.implied_tags.slot_of(key))),
        }
    }

    /// The slots of the keys, ascending.
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        (0..SLOTS).filter(|slot| self.slots[usize::from(*slot)]).map(Slot)
    }

    /// The number of elements.
    pub fn elements(&self) -> usize {
        (self.args.len() - self.layout.start) / self.layout.width
    }

    /// The command's memory, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.args[..])
    }

    /// The elements of the piece that starts with element `first`, and has at most `count`.
    pub fn piece_from(&self, first: usize, count: usize) -> Range<usize> {
        let (args, width) = (&self.args[self.layout.start + first * self.layout.width..], self.layout.width);
        let elements = args.chunks(width).take(count.min(PIECE_ELEMENTS_MAX));
        let fitting =
            elements.take_while(|element| element[width - 1].end - args[0].start <= PIECE_BYTES_MAX);
        first..first + fitting.count().max(1)
    }

    /// Calls `encode` with the arguments of the piece that has these elements, its name first.
    pub(super) fn with_args<T>(&self, elements: Range<usize>, encode: impl FnOnce(&[&[u8]]) -> T) -> T {
        let (Layout { start, width, is_counted, .. }, count) = (self.layout, elements.len().to_string());
        let all = Args::from_ranges(&self.bytes, &self.args, 0);
        let indexes = (0..start).chain(start + elements.start * width..start + elements.end * width);
        let arg = |i| if is_counted && i == start - 1 { count.as_bytes() } else { all.get(i) };
        encode(&indexes.map(arg).collect::<Vec<_>>())
    }

    /// The piece with these elements. All but its arguments are as in the command `like`.
    pub fn piece(&self, elements: Range<usize>, like: &ClientCommand<'_>) -> Option<OwnedCommand> {
        let encode =
            |args: &[&[u8]]| encode_command(like.spec.command, like.protocol, like.database(), &args[1..]);
        let mut body = self.with_args(elements, encode);
        if like.is_no_touch {
            CommandBody::mark_no_touch(&mut body);
        }
        OwnedCommand::decode(like.implied_tags, body, like.ticket)
    }

    /// Calls `check` with the arguments of each of these elements.
    ///
    /// # Errors
    /// The first error of `check`.
    pub fn check<E>(
        &self,
        elements: Range<usize>,
        check: impl FnMut(&[&[u8]]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.with_args(elements, |args| {
            args[self.layout.start..].chunks(self.layout.width).try_for_each(check)
        })
    }

    /// Starts to join the replies to the pieces.
    pub fn begin_reply(&self) -> JoinedReply {
        JoinedReply::new(self.layout.join)
    }
}
