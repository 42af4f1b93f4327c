//! Admits a command that is too large for one request, such as a DEL of five million keys.
//!
//! One request is one log entry, which is copied and applied in one piece. At hundreds of megabytes that would stall every
//! replica for longer than an election timeout. So the session keeps the command, and puts one *piece* at a time at the front
//! of its input, where it is checked like any command of the client. With the last one the host gets the whole command, which
//! it executes as one transaction.
//!
//! # Invariants
//! - Nothing is executed before all pieces are checked and all earlier commands are answered.
//! - No later command starts before the whole command is answered.

pub(crate) mod joined;
pub(crate) mod layout;
pub(crate) mod pieces;

use crate::session::Handed;
use crate::{Host, Session, Slots, Ticket};
use layout::Layout;
use pieces::Pieces;
use ringfort_resp::{Command, CommandSpec, Limits, level, write_command};

/// Most arguments of any command. Each takes 16 bytes besides its text.
pub(crate) const ARGS_MAX: usize = 1 << 24;
/// Most bytes of any command: half of the memory of all clients.
pub const COMMAND_BYTES_MAX: usize = 512 << 20;

/// A command whose pieces are being checked.
#[derive(Debug)]
pub(crate) struct Divided {
    pub(crate) pieces: Pieces,
    /// The number of elements in the pieces so far, the one in the input included.
    checked: usize,
    /// Whether the reply is dropped. CLIENT REPLY SKIP applies only to the first piece.
    pub(crate) is_silent: bool,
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
    pub(crate) fn divide(&mut self, start: usize, host: &dyn Host) {
        let args = self.input.args(start, 0);
        let spec = self.connection.look_up(args.get(0));
        // The replicas could not keep the values that HGETDEL has deleted until its client has them.
        let divisible = spec.filter(|spec| spec.command != Command::HGetDel);
        let layout = divisible.and_then(|spec| Layout::of(spec, args.len(), |i| args.get(i)));
        // A piece is too large if one of its elements is.
        let Some((spec, layout)) = spec.zip(layout).filter(|_| self.divided.is_none()) else {
            return self.reject_large(spec, "");
        };
        if self.multi.is_open() {
            return self.reject_large(Some(spec), " inside MULTI");
        }
        // The hub would have to register millions of keys at once.
        if !spec.is_write && self.connection.is_tracking() {
            return self.reject_large(Some(spec), " under CLIENT TRACKING");
        }
        if spec.is_write && host.map().is_some_and(|map| map.feature_level < level::SHARED_HOLDS) {
            return self.reject_large(Some(spec), " until the cluster is at feature level 11");
        }
        let (bytes, decoder) = self.input.take_command(start);
        let pieces = Pieces::new(layout, bytes, decoder.into_args());
        self.start_piece(Box::new(Divided { pieces, checked: 0, is_silent: false }));
    }

    /// Goes on after the piece just decoded has passed all checks. Returns whether another one is in the input now.
    #[cold]
    pub(crate) fn pass_piece(&mut self, spec: &'static CommandSpec, slots: Slots) -> bool {
        let Some(mut divided) = self.divided.take() else { return false };
        let args = self.input.args(self.input.last_start(), self.connection.database);
        divided.pieces.note_slots(&self.client_command(Ticket::default(), spec, slots, args));
        divided.is_silent |= self.is_silent;
        self.is_silent = divided.is_silent;
        let has_more = divided.checked < divided.pieces.elements();
        match has_more {
            true => self.start_piece(divided),
            false => self.divided = Some(divided),
        }
        has_more
    }

    /// Reserves the ticket of the command whose last piece has just passed.
    #[cold]
    pub(crate) fn hand_large(&mut self, spec: &'static CommandSpec) -> Handed {
        let ticket = self.expect(spec, self.input.last_start());
        self.awaited.begin(ticket);
        Handed::Large(ticket, spec)
    }

    /// Takes the pieces of the command that [`Session::next`] has just returned, which [is large](crate::ClientCommand::is_large).
    /// `None` if only its reply is, so that the command itself has all elements.
    pub fn take_pieces(&mut self, ticket: Ticket) -> Option<Pieces> {
        self.memory.large_command = Some(ticket);
        self.divided.take_if(|_| self.awaited.ticket() == Some(ticket)).map(|divided| divided.pieces)
    }

    fn start_piece(&mut self, mut divided: Box<Divided>) {
        let (elements, mut piece) = (divided.pieces.piece_from(divided.checked, usize::MAX), Vec::new());
        divided.checked = elements.end;
        divided.pieces.with_args(elements, |args| write_command(args, &mut piece));
        self.input.prepend(piece);
        self.divided = Some(divided);
        // A client that has closed its connection gets the whole command executed, however long that takes.
        self.ending.restart_departure(self.connection.clients.now_us());
        // Checking all pieces in one turn would delay the other clients.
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
