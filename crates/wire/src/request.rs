//! Requests to a partition, and their replies.
//!
//! Writes are executed exactly once (RIFL, Lee et al. 2015). A write carries its session id and a sequence number
//! (seq). The partition executes only `seq = last + 1` and keeps the replies above `acked`, so a resent write gets the
//! stored reply instead of running again.
//!
//! Request body:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | id, chosen by the sender, unique on the link; the upper 16 bits of a read's id [name its connection](connection_of) |
//! | 8 | 2 | partition; its top three bits are the number of splits in the sender's map |
//! | 10 | 1 | [`RequestKind`] |
//! | 11 | 8 | session (0 = none) |
//! | 19 | 8 | seq: for a write, its number in the session; for a read, the write that it must see (0 = none) |
//! | 27 | 8 | acked: every reply up to this seq has arrived and may be forgotten |
//! | 35 | .. | command ([`CommandBody`]), for reads and writes |
//!
//! Reply body: id (8), [`Status`] (1), and the payload of that status.
//!
//! A large reply is sent as several [`ReplyPart`]s, each with the id (8), the total length (4) and the next bytes.
//! Joined, they are the payload of `Status::Done`. The parts of one reply arrive in order, and other replies may come
//! between them.
//!
//! Command:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 2 | number of the command |
//! | 2 | 1 | bits 0 and 1: protocol of the reply, 2 or 3, or 0 or 1 for a [monitored](crate::monitored) script; bits 2 to 6: the database; bit 7: no touch |
//! | 3 | 4 | count of arguments, the name not included; bit 31: a script that [may cross slots](CommandBody::mark_cross_slot), an EXEC that [is a batch](CommandBody::mark_batch), or a [claim](CommandBody::mark_claim); bit 30: a write that [may be accepted](CommandBody::mark_acceptable), or a read that [asks for its version](CommandBody::mark_for_version); bits 24 to 29: the mark of an [import](CommandBody::mark_import); bit 23: a script with [rights](CommandBody::append_rights) |
//! | 7 | .. | each argument: length (4), bytes |
//! | .. | n + 4 | only with bit 23: the encoded [rights](crate::acl::Rights) of the script's user, then their length |
//!
//! **Credit.** A sender has at most [`CREDIT_REQUESTS`] unanswered requests on a link, totalling at most
//! [`CREDIT_BYTES`]. Each reply returns its request's credit, and a sender without credit waits. A node drops a link
//! that has too many unanswered requests; it does not check their bytes.

use crate::carried::reports::Publishes;
use crate::frame::{self, FRAME_BYTES_MAX, FrameKind, Reader, WireError, put_bytes};
use core::num::NonZeroU16;
use ringfort_resp::cost::Label;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::PartitionId;
use smallvec::SmallVec;

/// The answer to `Unchanged` if the write may change something. No client sees it.
pub const NEEDS_LOG: &[u8] = b"-ERR the write needs the log\r\n";

/// Maximum number of unanswered requests on one link.
pub const CREDIT_REQUESTS: usize = 8192;
/// Maximum bytes of unanswered requests on one link. A single request may be larger.
pub const CREDIT_BYTES: usize = 64 << 20;
/// Maximum number of unanswered writes of one session, and so of the replies that a partition keeps for it.
pub const SESSION_WINDOW: u64 = 1024;
/// Maximum number of sessions of one partition. The least recently used one is evicted.
pub const SESSIONS_MAX: usize = 4096;

/// The bits of a request id from this one upwards hold a connection number; see [`connection_of`].
pub const CONNECTION_SHIFT: u32 = 48;

/// Extracts from a read's request id the number that the proxy has given to the client's connection.
///
/// A node executes the reads of one connection and partition in order. `None` means that the read needs no ordering.
/// Connections may share a number, and their reads then wait for each other.
#[inline]
pub fn connection_of(id: u64) -> Option<NonZeroU16> {
    NonZeroU16::new((id >> CONNECTION_SHIFT) as u16)
}

/// What a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RequestKind {
    /// A command that changes nothing.
    Read = 1,
    /// A command that goes through the log.
    Write = 2,
    /// Opens a session. The answer is [`Status::Opened`].
    OpenSession = 3,
    /// Uses up a seq without a command. If the write with that seq has not been executed yet, it never will be.
    Skip = 4,
}

/// The body of a request frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    /// Chosen by the sender, unique on the link.
    pub id: u64,
    /// The partition of the command's keys.
    pub partition: PartitionId,
    /// The kind of request.
    pub kind: RequestKind,
    /// The session id; 0 for none.
    pub session: u64,
    /// For a write or skip, its number in the session. For a read, the write that it must see, or 0.
    pub seq: u64,
    /// Every reply up to this seq has arrived.
    pub acked: u64,
    /// The encoded command; empty for OpenSession and Skip.
    pub command: &'a [u8],
}

const REQUEST_HEADER_BYTES: usize = 35;

impl<'a> Request<'a> {
    /// Appends the frame.
    #[inline(always)]
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::Request, |out| {
            let mut head = [0u8; REQUEST_HEADER_BYTES];
            head[..8].copy_from_slice(&self.id.to_le_bytes());
            head[8..10].copy_from_slice(&self.partition.0.to_le_bytes());
            head[10] = self.kind as u8;
            head[11..19].copy_from_slice(&self.session.to_le_bytes());
            head[19..27].copy_from_slice(&self.seq.to_le_bytes());
            head[27..35].copy_from_slice(&self.acked.to_le_bytes());
            out.extend_from_slice(&head);
            out.extend_from_slice(self.command);
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed. The caller should drop the link.
    #[inline]
    pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "request");
        let id = r.u64()?;
        let partition = PartitionId(r.u16()?);
        let kind = match r.u8()? {
            1 => RequestKind::Read,
            2 => RequestKind::Write,
            3 => RequestKind::OpenSession,
            4 => RequestKind::Skip,
            _ => return Err(r.malformed()),
        };
        Ok(Self { id, partition, kind, session: r.u64()?, seq: r.u64()?, acked: r.u64()?, command: r.rest() })
    }
}

/// Outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status<'a> {
    /// Executed. Holds the reply for the client, in RESP.
    Done(&'a [u8]),
    /// Not executed, because this node does not lead the partition. Holds the leader's node id, or is empty if unknown.
    NotLeader(&'a str),
    /// The leader was deposed with the write in its log, so it may or may not be executed. Resend it with the same seq.
    Retry,
    /// Not executed. Holds the session's last executed seq; resend from the next one.
    ///
    /// If the request did have that next seq, the session is full of replies, which must be acknowledged first.
    Gap(u64),
    /// The session does not exist, or no longer does. Whether its unanswered writes were executed is unknown.
    NoSession,
    /// Not executed, because too much is queued on the node. Retry later.
    Busy,
    /// The new session's id.
    Opened(u64),
    /// Not executed, and it never will be. Holds the error for the client, in RESP.
    Refused(&'a [u8]),
    /// Not executed, because this node has no replica of the partition. Holds the epoch of the node's map.
    NotHere(u64),
}

/// The body of a reply frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply<'a> {
    /// The request's id.
    pub id: u64,
    /// The outcome of the request.
    pub status: Status<'a>,
}

impl<'a> Reply<'a> {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::Reply, |out| {
            out.extend_from_slice(&self.id.to_le_bytes());
            match self.status {
                Status::Done(reply) => {
                    out.push(0);
                    out.extend_from_slice(reply);
                }
                Status::NotLeader(hint) => {
                    out.push(1);
                    out.extend_from_slice(hint.as_bytes());
                }
                Status::Retry => out.push(2),
                Status::Gap(last) => {
                    out.push(3);
                    out.extend_from_slice(&last.to_le_bytes());
                }
                Status::NoSession => out.push(4),
                Status::Busy => out.push(5),
                Status::Opened(id) => {
                    out.push(6);
                    out.extend_from_slice(&id.to_le_bytes());
                }
                Status::Refused(error) => {
                    out.push(7);
                    out.extend_from_slice(error);
                }
                Status::NotHere(epoch) => {
                    out.push(8);
                    out.extend_from_slice(&epoch.to_le_bytes());
                }
            }
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed. The caller should drop the link.
    #[inline]
    pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "reply");
        let id = r.u64()?;
        let status = match r.u8()? {
            0 => Status::Done(r.rest()),
            1 => Status::NotLeader(core::str::from_utf8(r.rest()).map_err(|_| r.malformed())?),
            2 => Status::Retry,
            3 => Status::Gap(r.u64()?),
            4 => Status::NoSession,
            5 => Status::Busy,
            6 => Status::Opened(r.u64()?),
            7 => Status::Refused(r.rest()),
            8 => Status::NotHere(r.u64()?),
            _ => return Err(r.malformed()),
        };
        Ok(Self { id, status })
    }
}

/// One part of a large reply, which is split so that it does not delay the other replies on its link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyPart<'a> {
    /// The request's id.
    pub id: u64,
    /// Length of the whole reply, in bytes.
    pub whole_len: u32,
    /// The next bytes of the reply.
    pub bytes: &'a [u8],
}

impl<'a> ReplyPart<'a> {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::ReplyPart, |out| {
            out.extend_from_slice(&self.id.to_le_bytes());
            out.extend_from_slice(&self.whole_len.to_le_bytes());
            out.extend_from_slice(self.bytes);
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed. The caller should drop the link.
    pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "part of a reply");
        let part = Self { id: r.u64()?, whole_len: r.u32()?, bytes: r.rest() };
        let is_possible = !part.bytes.is_empty()
            && part.bytes.len() <= part.whole_len as usize
            && part.whole_len as usize <= FRAME_BYTES_MAX;
        if is_possible { Ok(part) } else { Err(r.malformed()) }
    }
}

/// The arguments of a command. Up to four need no allocation.
pub type Args<'a> = SmallVec<[&'a [u8]; 4]>;

/// A command in the form that requests and log entries carry. It is encoded once, by the process that parsed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandBody<'a> {
    /// Number of the command ([`ringfort_resp::Command`]).
    pub command: u16,
    /// Protocol of the reply.
    pub protocol: Protocol,
    /// Whether the command leaves the LRU and LFU data of its keys unchanged (CLIENT NO-TOUCH).
    pub is_no_touch: bool,
    is_monitored: bool,
    database: u8,
    argc: u32,
    args: &'a [u8],
}

/// Offset of the byte that holds the protocol, the database and the no-touch flag.
const PROTOCOL_AT: usize = 2;
/// The no-touch flag in the protocol byte.
const NO_TOUCH: u8 = 0x80;
/// The bit of the protocol byte that only a monitored script has cleared. The byte has no unused bit.
const UNMONITORED: u8 = 0x02;
/// Offset of the highest byte of the count of arguments.
const ARGC_TOP_AT: usize = 6;
/// The bit of the count of arguments that marks a script that may cross slots. No command has that many arguments.
const MAY_CROSS_SLOTS: u32 = 1 << 31;
/// The bit of the count of arguments that marks a write which the leader alone may acknowledge.
const ACCEPTABLE: u32 = 1 << 30;
/// The bit of the count of arguments by which a script or an EXEC asks for a report in front of its reply. It can be the
/// bit of [`ACCEPTABLE`], because a leader never acknowledges those commands alone.
const WANTS_REPORT: u32 = ACCEPTABLE;
/// The bit of the count of arguments by which an EXEC says that its session has no PUBLISH, only SPUBLISH. It can be the bit of
/// [`MAY_CROSS_SLOTS`], because only the scripts inside an EXEC have that mark.
const UNORDERED: u32 = MAY_CROSS_SLOTS;
/// The bit of the count of arguments that marks an EXEC as a batch. A batch asks for no report, and so cannot be [`UNORDERED`].
const BATCH: u32 = MAY_CROSS_SLOTS;
/// The bit of the count of arguments that marks the claim of a blocked client, which is neither a script nor an EXEC.
const CLAIM: u32 = MAY_CROSS_SLOTS;
/// The bit of the count of arguments by which a read asks for its version. No read is [`ACCEPTABLE`].
const WANTS_VERSION: u32 = ACCEPTABLE;
/// The bits of the count of arguments that hold the mark of an import.
const IMPORT_MARK: u32 = 63 << 24;
/// The bit of the count of arguments that marks a script which is followed by the rights of its user, or a flush
/// which is followed by its [time](crate::flush).
const HAS_RIGHTS: u32 = 1 << 23;
/// The bit of the count of arguments that marks a write whose arguments are followed by a [stamp](crate::stamp).
const HAS_STAMP: u32 = 1 << 22;
const ARGC_BITS: u32 = !(MAY_CROSS_SLOTS | ACCEPTABLE | IMPORT_MARK | HAS_RIGHTS | HAS_STAMP);
/// Position of the database in the protocol byte, from level 5 on.
const DATABASE_SHIFT: u8 = 2;
const DATABASE_BITS: u8 = (DATABASES - 1) << DATABASE_SHIFT;

/// The number of databases at the newest feature level.
pub const DATABASES: u8 = ringfort_resp::Rules::NEWEST.databases();

impl<'a> CommandBody<'a> {
    /// Appends a command with its arguments (the name not included).
    #[inline]
    pub fn encode<A: AsRef<[u8]>>(
        out: &mut Vec<u8>,
        command: u16,
        protocol: Protocol,
        args: impl ExactSizeIterator<Item = A>,
    ) {
        let mut head = [0; 7];
        head[..PROTOCOL_AT].copy_from_slice(&command.to_le_bytes());
        head[PROTOCOL_AT] = match protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        };
        head[PROTOCOL_AT + 1..].copy_from_slice(&(args.len() as u32).to_le_bytes());
        out.extend_from_slice(&head);
        for arg in args {
            put_bytes(out, arg.as_ref());
        }
    }

    /// Sets the no-touch flag of an encoded command.
    pub fn mark_no_touch(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(PROTOCOL_AT) {
            *byte |= NO_TOUCH;
        }
    }

    /// Marks an encoded script, so that [its commands](crate::monitored) follow its reply.
    pub fn mark_monitored(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(PROTOCOL_AT) {
            *byte &= !UNMONITORED;
        }
    }

    /// Whether the command is a script with the [mark](Self::mark_monitored) for MONITOR.
    #[inline]
    pub fn is_monitored(&self) -> bool {
        self.is_monitored
    }

    /// Marks an encoded script whose sender can run it as a distributed transaction. If the script needs more than its
    /// slot, it is undone and answers [`CROSSES_SLOTS`](crate::script::CROSSES_SLOTS).
    pub fn mark_cross_slot(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= MAY_CROSS_SLOTS.to_le_bytes()[3];
        }
    }

    /// Whether the command has the [mark](Self::mark_cross_slot) of a script that may cross slots.
    #[inline]
    pub fn may_cross_slots(&self) -> bool {
        self.argc & MAY_CROSS_SLOTS != 0
    }

    /// Marks an encoded write whose client is content with `acknowledge leader`, so that its leader may
    /// [accept](crate::working::Working::Accepted) it before the commit.
    pub fn mark_acceptable(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= ACCEPTABLE.to_le_bytes()[3];
        }
    }

    /// Whether an encoded command has the [mark](Self::mark_acceptable) of `acknowledge leader`.
    #[inline]
    pub fn is_acceptable(body: &[u8]) -> bool {
        // A step of a transaction has other fields in place of the count.
        body.get(ARGC_TOP_AT).is_some_and(|byte| byte & ACCEPTABLE.to_le_bytes()[3] != 0)
            && crate::distributed::step_of(body).is_none()
            && !body.first_chunk().is_some_and(|command| can_report(u16::from_le_bytes(*command)))
    }

    /// Marks an encoded script so that it reports the undeclared keys that it reads, or an encoded EXEC so that it gets a
    /// sequence number for the PUBLISH commands that its session keeps.
    pub fn mark_for_report(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= WANTS_REPORT.to_le_bytes()[3];
        }
    }

    /// Whether the command has the [mark](Self::mark_for_report) that asks for a report.
    #[inline]
    pub fn wants_report(&self) -> bool {
        self.argc & WANTS_REPORT != 0 && can_report(self.command)
    }

    /// Marks an encoded EXEC that [asks for a sequence number](Self::mark_for_report) as one with only SPUBLISH. Needs feature level 10.
    pub fn mark_unordered(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= UNORDERED.to_le_bytes()[3];
        }
    }

    /// What the session of an EXEC publishes after it, if it has asked for a sequence number.
    #[inline]
    pub fn publishes(&self) -> Option<Publishes> {
        (self.wants_report() && self.command == Command::Exec as u16)
            .then_some(if self.argc & UNORDERED == 0 { Publishes::Ordered } else { Publishes::Unordered })
    }

    /// Marks an encoded EXEC whose commands are those of a pipeline or of several clients, and need not be atomic.
    pub fn mark_batch(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= BATCH.to_le_bytes()[3];
        }
    }

    /// Whether the command is an EXEC with the [mark](Self::mark_batch) of a batch.
    #[inline]
    pub fn is_batch(&self) -> bool {
        self.argc & (BATCH | WANTS_REPORT) == BATCH && self.command == Command::Exec as u16
    }

    /// Marks an encoded blocking command or `Hold` as a hub's claim, which may use a key that is reserved for blocked clients.
    pub fn mark_claim(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= CLAIM.to_le_bytes()[3];
        }
    }

    /// Whether an encoded command has the [mark](Self::mark_claim) of a claim.
    pub fn is_claim(body: &[u8]) -> bool {
        CommandBody::decode(body).is_ok_and(|body| body.argc & CLAIM != 0 && !can_report(body.command))
    }

    /// Marks an encoded read that is no script or EXEC, so that its [version](crate::Version) precedes its reply. Needs
    /// feature level 10.
    #[inline]
    pub fn mark_for_version(body: &mut [u8]) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= WANTS_VERSION.to_le_bytes()[3];
        }
    }

    /// Whether a read has the [mark](Self::mark_for_version) that asks for its version.
    #[inline]
    pub fn wants_version(&self) -> bool {
        self.argc & WANTS_VERSION != 0 && !can_report(self.command)
    }

    /// Gives an encoded write or `Hold` the [mark](crate::following::mark_of) of an import, which alone may change the [following](crate::following)
    /// databases.
    pub fn mark_import(body: &mut [u8], mark: u8) {
        if let Some(byte) = body.get_mut(ARGC_TOP_AT) {
            *byte |= mark & IMPORT_MARK.to_le_bytes()[3];
        }
    }

    /// Whether the command has the [mark](Self::mark_import) of an import.
    #[inline]
    pub fn is_import(&self) -> bool {
        self.argc & IMPORT_MARK != 0
    }

    /// The command's [mark](Self::mark_import) of an import; 0 if it has none.
    #[inline]
    pub fn import_mark(&self) -> u8 {
        (self.argc & IMPORT_MARK).to_le_bytes()[3]
    }

    /// Appends the encoded [rights](crate::acl::Rights) of a restricted user to the encoded script that starts at `start`
    /// and ends `out`.
    pub fn append_rights(out: &mut Vec<u8>, start: usize, rights: &[u8]) {
        if let Some(byte) = out.get_mut(start + ARGC_TOP_AT - 1) {
            *byte |= HAS_RIGHTS.to_le_bytes()[2];
        }
        put_rights(out, rights);
    }

    /// The [rights](Self::append_rights) by which a script's commands are judged; `None` if its user may do everything.
    #[inline]
    pub fn rights(&self) -> Option<&'a [u8]> {
        (self.argc & HAS_RIGHTS != 0).then(|| rights_at_end(self.args))
    }

    /// Puts an encoded [stamp](crate::stamp) behind the arguments of an encoded write, unless it has one.
    #[cold]
    pub fn add_stamp(command: &mut Vec<u8>, stamp: &[u8]) {
        let Some(body) = CommandBody::decode(command).ok().filter(|body| body.stamp().is_none()) else {
            return;
        };
        let end = command.len() - body.rights().map_or(0, |rights| rights.len() + 4);
        command[ARGC_TOP_AT - 1] |= HAS_STAMP.to_le_bytes()[2];
        command.splice(end..end, (stamp.len() as u32).to_le_bytes().into_iter().chain(stamp.iter().copied()));
    }

    /// The encoded [stamp](Self::add_stamp) of a write.
    #[inline]
    pub fn stamp(&self) -> Option<&'a [u8]> {
        let with_stamp = || Self { argc: (self.argc & ARGC_BITS) + 1, ..*self };
        (self.argc & HAS_STAMP != 0).then(|| with_stamp().each_arg().nth(self.args_len()))?
    }

    /// Sets the database of an encoded command, which must still be 0.
    #[inline]
    pub fn mark_database(body: &mut [u8], database: u8) {
        if let Some(byte) = body.get_mut(PROTOCOL_AT) {
            *byte |= (database << DATABASE_SHIFT) & DATABASE_BITS;
        }
    }

    /// The database that the command runs in.
    pub fn database(&self) -> u8 {
        self.database
    }

    /// Decodes the header. [`CommandBody::args`] decodes the arguments.
    ///
    /// # Errors
    /// The header is malformed.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(bytes, "command");
        let command = r.u16()?;
        let byte = r.u8()?;
        let is_monitored = byte & UNMONITORED == 0;
        if is_monitored && !is_script(command) {
            return Err(r.malformed());
        }
        let protocol = if byte & 1 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };
        let (database, argc) = ((byte & DATABASE_BITS) >> DATABASE_SHIFT, r.u32()?);
        let is_no_touch = byte & NO_TOUCH != 0;
        Ok(Self { command, protocol, is_no_touch, is_monitored, database, argc, args: r.rest() })
    }

    /// The number of arguments that the header states.
    #[inline]
    pub fn args_len(&self) -> usize {
        (self.argc & ARGC_BITS) as usize
    }

    /// The first argument, which for most commands is a key; `None` if it is missing or malformed.
    #[inline]
    pub fn first_arg(&self) -> Option<&'a [u8]> {
        Reader::new(self.args, "command arguments").bytes().ok().filter(|_| self.argc & ARGC_BITS > 0)
    }

    /// The arguments, decoded one by one. A malformed one ends them.
    #[inline]
    pub fn each_arg(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut r = Reader::new(self.args, "command arguments");
        (0..self.argc & ARGC_BITS).map_while(move |_| r.bytes().ok())
    }

    /// The label of the client's command that this body executes. `None` for an EXEC, whose commands have their own.
    pub fn label(&self) -> Option<Label> {
        match Command::from_u16(self.command)? {
            Command::Exec => None,
            Command::WithCopiedKeys => Self::decode(self.first_arg()?).ok()?.own_label(),
            _ => self.own_label(),
        }
    }

    fn own_label(&self) -> Option<Label> {
        let command = Command::from_u16(self.command)?;
        // A function call carries a last argument that the client did not send.
        let sent = self.args_len().saturating_sub(command.is_function_call().into());
        Some(Label::of(command, &mut self.each_arg().take(sent)))
    }

    /// The arguments, if there are exactly two.
    #[inline(always)]
    pub fn two_args(&self) -> Option<[&'a [u8]; 2]> {
        let mut r = Reader::new(self.args, "command arguments");
        let args = [r.bytes().ok()?, r.bytes().ok()?];
        (self.argc & !(ACCEPTABLE | BATCH) == 2 && r.is_empty()).then_some(args)
    }

    /// The arguments.
    ///
    /// # Errors
    /// The arguments are malformed.
    #[inline]
    pub fn args(&self) -> Result<Args<'a>, WireError> {
        let mut args = Args::new();
        let mut r = Reader::new(self.args, "command arguments");
        for _ in 0..self.argc & ARGC_BITS {
            args.push(r.bytes()?);
        }
        if r.is_empty() || self.has_trailers_of(r.rest().len()) { Ok(args) } else { Err(r.malformed()) }
    }

    /// Whether a stamp, and a script's rights or a flush's time, take these last bytes with their lengths.
    #[cold]
    fn has_trailers_of(&self, bytes: usize) -> bool {
        let may_have_rights = is_script(self.command) || crate::flush::FlushTime::is_carried_by(self.command);
        let trailers = self.stamp().into_iter().chain(self.rights().filter(|_| may_have_rights));
        trailers.map(|trailer| trailer.len() + 4).sum::<usize>() == bytes
    }
}

/// Appends encoded rights, followed by their length.
pub fn put_rights(out: &mut Vec<u8>, rights: &[u8]) {
    out.extend_from_slice(rights);
    out.extend_from_slice(&(rights.len() as u32).to_le_bytes());
}

/// The rights that [`put_rights`] has put at the end of `bytes`. Empty, which no rights are, if they are malformed.
#[cold]
pub fn rights_at_end(bytes: &[u8]) -> &[u8] {
    let Some((before, len)) = bytes.split_last_chunk() else { return &[] };
    before.len().checked_sub(u32::from_le_bytes(*len) as usize).map_or(&[], |start| &before[start..])
}

#[inline]
fn can_report(command: u16) -> bool {
    is_script(command) || command == Command::Exec as u16
}

#[inline]
fn is_script(command: u16) -> bool {
    (Command::Eval as u16..=Command::FCallRo as u16).contains(&command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::Channel;

    #[test]
    fn only_a_script_can_be_monitored() {
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            for number in 0..2000 {
                let mut command = Vec::new();
                CommandBody::encode(&mut command, number, protocol, [&b"k"[..]].iter());
                assert!(!CommandBody::decode(&command).unwrap().is_monitored());
                CommandBody::mark_monitored(&mut command);
                let seen =
                    CommandBody::decode(&command).ok().map(|body| (body.is_monitored(), body.protocol));
                assert_eq!(
                    seen,
                    Command::from_u16(number).filter(|c| c.is_script()).map(|_| (true, protocol))
                );
            }
        }
    }

    #[test]
    fn a_command_says_whether_it_touches() {
        let mut command = Vec::new();
        CommandBody::encode(&mut command, 2, Protocol::Resp3, [&b"k"[..]].iter());
        assert!(!CommandBody::decode(&command).unwrap().is_no_touch);
        CommandBody::mark_no_touch(&mut command);
        let body = CommandBody::decode(&command).unwrap();
        assert!(body.is_no_touch && body.protocol == Protocol::Resp3);
    }

    #[test]
    fn the_mark_of_an_acceptable_write_leaves_its_arguments_alone() {
        let (mut command, args) = (Vec::new(), [&b"k"[..], b"v"]);
        CommandBody::encode(&mut command, Command::Set as u16, Protocol::Resp2, args.iter());
        assert!(!CommandBody::is_acceptable(&command));
        CommandBody::mark_acceptable(&mut command);
        let body = CommandBody::decode(&command).unwrap();
        assert!(CommandBody::is_acceptable(&command) && !body.may_cross_slots());
        assert_eq!((body.two_args(), &body.args().unwrap()[..]), (Some(args), &args[..]));
    }

    #[test]
    fn request_round_trips() {
        let mut command = Vec::new();
        CommandBody::encode(&mut command, 2, Protocol::Resp3, [&b"k"[..], b"v"].iter());
        let request = Request {
            id: 9,
            partition: PartitionId(63),
            kind: RequestKind::Write,
            session: 4,
            seq: 5,
            acked: 3,
            command: &command,
        };
        let mut out = Vec::new();
        request.encode(&mut out);
        let frame = frame::next(&out, Channel::Requests).unwrap().unwrap();
        assert_eq!(Request::decode(frame.body).unwrap(), request);
        let body = CommandBody::decode(request.command).unwrap();
        assert_eq!((body.command, body.protocol), (2, Protocol::Resp3));
        assert_eq!(body.args().unwrap()[..], [&b"k"[..], b"v"]);
        assert_eq!(body.first_arg(), Some(&b"k"[..]));
    }

    #[test]
    fn every_status_round_trips() {
        for status in [
            Status::Done(b"+OK\r\n"),
            Status::NotLeader("n2"),
            Status::Retry,
            Status::Gap(7),
            Status::NoSession,
            Status::Busy,
            Status::Opened(1 << 40),
            Status::Refused(b"-ERR no\r\n"),
            Status::NotHere(3),
        ] {
            let mut out = Vec::new();
            Reply { id: 1, status }.encode(&mut out);
            let frame = frame::next(&out, Channel::Requests).unwrap().unwrap();
            assert_eq!(Reply::decode(frame.body).unwrap(), Reply { id: 1, status });
        }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_decode_without_panic(bytes: Vec<u8>) {
            let _ = frame::next(&bytes, Channel::Requests);
            let _ = Request::decode(&bytes);
            let _ = Reply::decode(&bytes);
            if let Ok(body) = CommandBody::decode(&bytes) {
                assert!(body.args().is_err() || body.first_arg() == body.args().unwrap().first().copied());
            }
        }
    }
}
