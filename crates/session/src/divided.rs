//! Executes a command that is too large for one request as a series of smaller ones, such as a DEL of five million keys.
//!
//! One request is one log entry, which is copied and applied in one piece. At hundreds of megabytes that would stall every
//! replica for longer than an election timeout. So the session keeps the command, and puts one *piece* at a time at the front
//! of its input. Each piece is checked, ordered and routed like any command of the client. The replies to the pieces are
//! empty, except that the last one is the reply of the whole command.
//!
//! # Invariants
//! - Nothing is executed before the whole command has arrived.
//! - A piece starts only after the previous one has succeeded, and no later command starts before the last one is answered.

mod join;
pub(crate) mod layout;

use crate::clients::ClientMemory;
use crate::session::Pending;
use crate::{Answer, Session, Ticket};
use core::ops::Range;
use join::JoinedReply;
use layout::Layout;
use ringfort_resp::{CommandDecoder, CommandSpec, Limits, Protocol, ReplyWriter};

/// Most arguments of any command. Each takes 16 bytes besides its text.
pub(crate) const ARGS_MAX: usize = 1 << 24;
/// Most bytes of any command: half of the memory of all clients.
pub(crate) const COMMAND_BYTES_MAX: usize = 512 << 20;
/// Most bytes of the joined reply, which leaves room below [`OUTPUT_BYTES_MAX`](crate::OUTPUT_BYTES_MAX) for earlier ones.
const JOINED_BYTES_MAX: usize = 256 << 20;
/// Most elements of a piece. Looking up so many keys takes a few milliseconds.
const PIECE_ELEMENTS_MAX: usize = 8192;
/// Most bytes of a piece's elements, unless it has only one.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// A command whose pieces are being executed.
#[derive(Debug)]
pub(crate) struct Divided {
    spec: &'static CommandSpec,
    layout: Layout,
    /// The command as it was received.
    bytes: Vec<u8>,
    /// The decoder that has found the arguments in `bytes`.
    decoder: CommandDecoder,
    /// The arguments that are the elements of the current piece.
    piece: Range<usize>,
    reply: JoinedReply,
    /// Whether the reply is dropped. CLIENT REPLY SKIP applies only to the first piece.
    is_silent: bool,
}

/// Whether a command with so many arguments and bytes can be sent to a partition as it is.
#[inline]
pub(crate) fn fits_a_request(args: usize, bytes: usize) -> bool {
    let limits = Limits::default();
    args <= limits.args_max && bytes <= limits.command_bytes_max
}

impl Session {
    /// Replaces the command just decoded, which starts at `start`, by its first piece, or refuses it.
    #[cold]
    pub(crate) fn divide(&mut self, start: usize) {
        let args = self.input.args(start, 0);
        let spec = self.connection.look_up(args.get(0));
        let layout = spec.and_then(|spec| Layout::of(spec, args.len(), |i| args.get(i)));
        // A piece is too large if one of its elements is.
        let Some((spec, layout)) = spec.zip(layout).filter(|_| self.divided.is_none()) else {
            return self.reject_large(spec, "");
        };
        if self.multi.is_open() {
            return self.reject_large(Some(spec), " inside MULTI");
        }
        // The invalidation of an early piece's key could reach the client before the value, which it would then keep.
        if !spec.is_write && self.connection.is_tracking() {
            return self.reject_large(Some(spec), " under CLIENT TRACKING");
        }
        let (bytes, decoder) = self.input.take_command(start);
        let (piece, reply) = (layout.start..layout.start, JoinedReply::default());
        self.start_piece(Box::new(Divided { spec, layout, bytes, decoder, piece, reply, is_silent: false }));
    }

    /// Records that the current piece has been handed to the host.
    #[cold]
    pub(crate) fn await_piece(&mut self, ticket: Ticket) {
        if let Some(divided) = &mut self.divided {
            divided.is_silent |= self.is_silent;
            self.pending.insert(ticket, Pending::Piece);
            self.awaited.begin(ticket);
        }
    }

    /// Takes the host's reply to the current piece, and starts the next piece or answers the whole command.
    #[cold]
    pub(crate) fn answer_piece(&mut self, ticket: Ticket, reply: &[u8]) {
        // A session that is closing has dropped the command.
        let Some(mut divided) = self.divided.take() else { return self.answer(ticket, b"") };
        let (Layout { width, join, .. }, is_silent) = (divided.layout, divided.is_silent);
        let bytes_max =
            ClientMemory(self.connection.clients.all()).collected_bytes_max().min(JOINED_BYTES_MAX);
        let outcome = match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error.trim_ascii_end()).into_owned()),
            None if divided.reply.bytes + reply.len() > bytes_max => {
                Err(format!("ERR the reply is too large; the limit is {} MiB", bytes_max >> 20))
            }
            None => Ok(divided.reply.push(join, reply, divided.piece.len() / width)),
        };
        match outcome {
            Ok(true) if divided.piece.end < divided.decoder.args().len() => {
                self.start_piece(divided);
                self.answer(ticket, b"");
            }
            _ if is_silent => self.answer(ticket, b""),
            Ok(_) => self.answer_with(ticket, Answer::Shared(divided.reply.finish(join))),
            Err(error) => self.answer_error(ticket, &divided.failure(&error)),
        }
    }

    /// Answers the whole command, because the session itself has refused the current piece.
    #[cold]
    pub(crate) fn refuse_piece(&mut self, divided: &Divided, error: &str) {
        if !self.is_silent && !divided.is_silent {
            self.replies.write(self.connection.protocol(), |w| w.error(&divided.failure(error)));
        }
    }

    fn start_piece(&mut self, mut divided: Box<Divided>) {
        self.input.prepend(divided.next_piece());
        self.divided = Some(divided);
        // A client that has closed its connection gets the whole command executed, however long that takes.
        self.ending.restart_departure(self.connection.clients.now_us());
        // A host that answers at once would otherwise execute all pieces in one turn.
        self.yield_before_next_command();
    }

    fn reject_large(&mut self, spec: Option<&'static CommandSpec>, circumstance: &str) {
        let Limits { args_max, command_bytes_max, .. } = Limits::default();
        let mib = command_bytes_max >> 20;
        self.is_silent = self.connection.take_silence();
        self.reject(
            spec,
            &format!("ERR this command may have at most {args_max} arguments and {mib} MiB{circumstance}"),
        );
    }
}

impl Divided {
    /// The memory of the command and of its replies so far, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.decoder.args()) + self.reply.bytes
    }

    /// Advances to the next piece, and encodes it as a client would.
    fn next_piece(&mut self) -> Vec<u8> {
        let (Layout { start, width, is_counted, .. }, ranges) = (self.layout, self.decoder.args());
        let first = self.piece.end;
        let elements = ranges[first..].chunks(width).take(PIECE_ELEMENTS_MAX);
        let fitting =
            elements.take_while(|element| element[width - 1].end - ranges[first].start <= PIECE_BYTES_MAX);
        let count = fitting.count().max(1);
        self.piece = first..first + count * width;

        let mut out = Vec::new();
        let writer = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
        writer.array(start + self.piece.len());
        for i in (0..start).chain(self.piece.clone()) {
            match is_counted && i == start - 1 {
                true => writer.bulk(count.to_string().as_bytes()),
                false => writer.bulk(self.decoder.arg(&self.bytes, i)),
            }
        }
        out
    }

    /// The error of the whole command. A client would take that of a later piece, such as MOVED or OOM, for a promise that
    /// nothing has changed.
    fn failure(&self, error: &str) -> String {
        let done = (self.piece.start - self.layout.start) / self.layout.width;
        match self.spec.is_write && done > 0 {
            true => {
                format!("ERR outcome unknown: the command failed after its first {done} elements: {error}")
            }
            false => error.to_owned(),
        }
    }
}
