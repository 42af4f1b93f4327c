//! A command as a session gives it to its host.

use core::ops::Range;
use ringfort_resp::{Command, CommandDecoder, CommandSpec, Protocol};
use ringfort_ring::{ImpliedTags, Slot};
use ringfort_wire::carried::reports::Publishes;
use ringfort_wire::request::{CommandBody, rights_at_end};

/// A command's position among the replies of its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ticket(pub(crate) u64);

/// The slots of a command's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slots {
    /// The command has no keys (DBSIZE, FLUSHALL, KEYS).
    None,
    /// All keys are in this slot. For SCAN, it is the slot of the cursor. In an unsharded database, it is the slot of
    /// the database, also for commands without keys.
    One(Slot),
    /// The keys are in several slots (only in [`Mode::Proxy`](crate::Mode::Proxy)). The host splits the command, unless
    /// it [is distributed](ClientCommand::is_distributed).
    Many,
}

/// The arguments of a command, its name first; they borrow the session's input buffer.
#[derive(Debug, Clone, Copy)]
pub struct Args<'a> {
    pub(crate) buf: &'a [u8],
    pub(crate) ranges: &'a [Range<usize>],
    /// The database that the command's keys are in.
    pub(crate) database: u8,
    /// Whether the command is a script whose reply must list its commands for MONITOR.
    pub(crate) is_monitored: bool,
    /// Whether the command is a script that the host can run as a distributed transaction if it needs more than its slot.
    pub(crate) may_cross_slots: bool,
    /// Whether the command is a write that its leader alone may acknowledge.
    pub(crate) is_acceptable: bool,
    /// Whether the command is a script or an EXEC that [asks for a report](CommandBody::mark_for_report).
    pub(crate) wants_report: bool,
    /// Whether the command is such an EXEC, and its session has [only SPUBLISH](CommandBody::mark_unordered).
    pub(crate) is_unordered: bool,
    /// Whether the command is an EXEC that [is a batch](CommandBody::mark_batch).
    pub(crate) is_batch: bool,
    /// Whether the command is a read that [asks for its version](CommandBody::mark_for_version).
    pub(crate) wants_version: bool,
    /// See [`ClientCommand::is_large`].
    pub(crate) is_large: bool,
    /// What follows the arguments at the [end](rights_at_end) of `buf`.
    pub(crate) trailer: Trailer,
}

/// What a command carries behind its arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trailer {
    None,
    /// The rights by which a script's commands are judged.
    Rights,
    /// The time at which a flush was sent.
    FlushTime,
}

impl<'a> Args<'a> {
    pub(crate) fn new(decoder: &'a CommandDecoder, buf: &'a [u8], database: u8) -> Self {
        Self::from_ranges(decoder.source(buf), decoder.args(), database)
    }

    /// The arguments at `ranges` of `buf`, without any mark.
    #[inline(always)]
    pub(crate) fn from_ranges(buf: &'a [u8], ranges: &'a [Range<usize>], database: u8) -> Self {
        Self {
            buf,
            ranges,
            database,
            is_monitored: false,
            may_cross_slots: false,
            is_acceptable: false,
            wants_report: false,
            is_unordered: false,
            is_batch: false,
            wants_version: false,
            is_large: false,
            trailer: Trailer::None,
        }
    }

    /// Returns the size of the encoded command, in bytes.
    #[inline]
    pub fn body_bytes(&self) -> usize {
        let trailer_bytes = self.encoded_trailer().map_or(0, |trailer| trailer.len() + 4);
        7 + self.ranges[1..].iter().map(|range| 4 + range.end - range.start).sum::<usize>() + trailer_bytes
    }

    /// The encoded rights by which a script's commands are judged; `None` if its user may do everything.
    #[inline]
    pub fn rights(&self) -> Option<&'a [u8]> {
        self.encoded_trailer().filter(|_| self.trailer == Trailer::Rights)
    }

    /// The encoded [`FlushTime`](ringfort_wire::FlushTime) of a flush; `None` if it has none.
    pub fn flush_time(&self) -> Option<&'a [u8]> {
        self.encoded_trailer().filter(|_| self.trailer == Trailer::FlushTime)
    }

    #[inline]
    fn encoded_trailer(&self) -> Option<&'a [u8]> {
        (self.trailer != Trailer::None).then(|| rights_at_end(self.buf))
    }

    #[inline]
    pub(crate) fn encode(&self, spec: &CommandSpec, protocol: Protocol, out: &mut Vec<u8>) {
        let start = out.len();
        CommandBody::encode(out, spec.command as u16, protocol, self.rest());
        if self.database != 0 {
            CommandBody::mark_database(&mut out[start..], self.database);
        }
        if self.wants_version {
            CommandBody::mark_for_version(&mut out[start..]);
        }
        let has_trailer = self.trailer != Trailer::None;
        if self.is_monitored
            | self.may_cross_slots
            | self.is_acceptable
            | self.wants_report
            | self.is_batch
            | has_trailer
        {
            self.mark(out, start);
        }
    }

    fn mark(&self, out: &mut Vec<u8>, start: usize) {
        if let Some(trailer) = self.encoded_trailer() {
            CommandBody::append_rights(out, start, trailer);
        }
        let body = &mut out[start..];
        if self.is_monitored {
            CommandBody::mark_monitored(body);
        }
        if self.may_cross_slots {
            CommandBody::mark_cross_slot(body);
        }
        if self.wants_report {
            CommandBody::mark_for_report(body);
        }
        if self.is_unordered {
            CommandBody::mark_unordered(body);
        }
        if self.is_batch {
            CommandBody::mark_batch(body);
        }
        if self.is_acceptable {
            CommandBody::mark_acceptable(body);
        }
    }

    /// Returns the number of arguments including the name; never 0.
    #[expect(clippy::len_without_is_empty, reason = "a command has at least its name")]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Argument `i`; 0 is the name.
    ///
    /// # Panics
    /// There is no argument `i`.
    #[inline]
    pub fn get(&self, i: usize) -> &'a [u8] {
        &self.buf[self.ranges[i].clone()]
    }

    /// Iterates over the arguments after the name.
    #[inline]
    pub fn rest(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let buf = self.buf;
        self.ranges[1..].iter().map(move |range| &buf[range.clone()])
    }

    /// Iterates over the keys of the command, whose entry in the command table is `spec`.
    #[inline]
    pub fn keys(self, spec: &CommandSpec) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        spec.keys_among(self.len(), |i| self.get(i)).map(move |i| self.get(i))
    }

    /// Iterates over all arguments, starting with the name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let buf = self.buf;
        self.ranges.iter().map(move |range| &buf[range.clone()])
    }
}

/// Encodes a command of a proxy's or a hub's own, in the format of requests and log entries. `args` lacks the name.
pub fn encode_command(command: Command, protocol: Protocol, database: u8, args: &[&[u8]]) -> Vec<u8> {
    let mut body = Vec::with_capacity(7 + args.iter().map(|arg| 4 + arg.len()).sum::<usize>());
    CommandBody::encode(&mut body, command as u16, protocol, args.iter());
    CommandBody::mark_database(&mut body, database);
    body
}

/// A command that the host must execute, and answer by calling [`Session::answer`](crate::Session::answer) with its
/// ticket.
#[derive(Debug, Clone, Copy)]
pub struct ClientCommand<'a> {
    /// The command's position among the replies.
    pub ticket: Ticket,
    /// The command's entry in the command table. The arity has been checked.
    pub spec: &'static CommandSpec,
    /// The protocol version in which the reply must be encoded.
    pub protocol: Protocol,
    /// The slots of the command's keys.
    pub slots: Slots,
    /// Whether a follower may answer: the client has sent READONLY, and is neither watching nor tracking keys.
    pub is_readonly: bool,
    /// Whether the command must not count as an access to its keys (CLIENT NO-TOUCH).
    pub is_no_touch: bool,
    /// The command's name and arguments.
    pub args: Args<'a>,
    /// The cluster's rule for the slots of keys.
    pub implied_tags: &'a ImpliedTags,
}

impl ClientCommand<'_> {
    /// Returns the database that the command's keys are in.
    pub fn database(&self) -> u8 {
        self.args.database
    }

    /// Whether the command is a script whose reply must [list its commands](ringfort_wire::monitored) for MONITOR.
    pub fn is_monitored(&self) -> bool {
        self.args.is_monitored
    }

    /// The command as a read, if it is a script that its partition can try as one. The partition then answers
    /// [`NEEDS_LOG`](ringfort_wire::request::NEEDS_LOG) if the script would change anything.
    #[inline]
    pub fn tried_script(&self) -> Option<Self> {
        let Args { may_cross_slots, is_monitored, wants_report, .. } = self.args;
        (may_cross_slots && !is_monitored && !wants_report)
            .then(|| Self { spec: self.spec.command.spec(), ..*self })
    }

    /// Whether the command is a write that its leader alone may [acknowledge](crate::acknowledge).
    #[inline]
    pub fn is_acceptable(&self) -> bool {
        self.args.is_acceptable
    }

    /// Whether the command is a script or an EXEC that [asks for a report](CommandBody::mark_for_report).
    pub fn wants_report(&self) -> bool {
        self.args.wants_report
    }

    /// Whether the command is a read whose reply must come with its [freshness](crate::Session::takes_reply).
    #[inline]
    pub fn wants_version(&self) -> bool {
        self.args.wants_version
    }

    /// Whether the command is an EXEC that [is a batch](CommandBody::mark_batch).
    pub fn is_batch(&self) -> bool {
        self.args.is_batch
    }

    /// Whether the command or its reply exceeds one request, so that the host must [take its pieces](crate::Session::take_pieces)
    /// and execute them as one transaction.
    #[inline]
    pub fn is_large(&self) -> bool {
        self.args.is_large
    }

    /// What the session of an EXEC publishes after it, if it has asked for sequence numbers.
    pub fn publishes(&self) -> Option<Publishes> {
        (self.args.wants_report && self.spec.command == Command::Exec).then_some(if self.args.is_unordered {
            Publishes::Unordered
        } else {
            Publishes::Ordered
        })
    }

    /// Appends the command in the format of requests and log entries, which takes [`Args::body_bytes`] bytes.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        self.args.encode(self.spec, self.protocol, out);
        if self.is_no_touch {
            CommandBody::mark_no_touch(&mut out[start..]);
        }
    }
}
