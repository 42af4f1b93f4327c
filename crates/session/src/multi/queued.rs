//! Turns encoded commands back into [`ClientCommand`]s, so that a proxy can route each command of a transaction or a script
//! as it would route a client's.

use crate::client_command::Trailer;
use crate::dispatch::slots_of;
use crate::{Args, ClientCommand, Pieces, Slots, Ticket, encode_command};
use core::ops::Range;
use ringfort_resp::{Command, CommandSpec};
use ringfort_ring::ImpliedTags;
use ringfort_wire::FlushTime;
use ringfort_wire::carried::reports::Publishes;
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::named_slot;
use ringfort_wire::transaction::Commands;

/// The commands of an EXEC that have not been taken yet.
#[derive(Debug)]
pub struct QueuedCommands<'a> {
    exec: ClientCommand<'a>,
    commands: Commands<'a>,
    /// The arguments of the last command, as ranges in its encoding.
    ranges: Vec<Range<usize>>,
}

impl<'a> QueuedCommands<'a> {
    /// Starts at the first command of `exec`, which must be an EXEC from a session.
    pub fn of(exec: &ClientCommand<'a>) -> Self {
        Self { exec: *exec, commands: Commands(exec.args.get(2)), ranges: Vec::new() }
    }

    /// Returns the next command, and its encoding. The command's name, argument 0, is left empty.
    pub fn take(&mut self) -> Option<(ClientCommand<'_>, &'a [u8])> {
        let buf = self.commands.next()?;
        let (body, spec) = decode_command(buf, &mut self.ranges)?;
        let args = marked_args(&body, buf, &self.ranges);
        Some((
            ClientCommand { spec, slots: slots_of(spec, args, self.exec.implied_tags), args, ..self.exec },
            buf,
        ))
    }
}

/// A command that owns its encoding.
#[derive(Debug)]
pub struct OwnedCommand {
    bytes: Vec<u8>,
    /// The command without its arguments.
    head: ClientCommand<'static>,
    /// The arguments, as ranges in `bytes`.
    ranges: Vec<Range<usize>>,
    tags: ImpliedTags,
    pieces: Option<Box<Pieces>>,
}

impl OwnedCommand {
    /// Decodes a [`CommandBody`]; `None` if it is malformed. Its arity must be right.
    pub fn decode(tags: &ImpliedTags, bytes: Vec<u8>, ticket: Ticket) -> Option<Self> {
        let mut ranges = Vec::new();
        let (body, spec) = decode_command(&bytes, &mut ranges)?;
        let args = marked_args(&body, &[], &[]);
        let slots = slots_of(spec, Args { buf: &bytes, ranges: &ranges, ..args }, tags);
        let CommandBody { protocol, is_no_touch, .. } = body;
        let head = ClientCommand {
            ticket,
            spec,
            protocol,
            slots,
            is_readonly: false,
            is_no_touch,
            args,
            implied_tags: ImpliedTags::NONE,
        };
        Some(Self { bytes, head, ranges, tags: tags.clone(), pieces: None })
    }

    /// Decodes a command that a partition has not executed, so that it can be a distributed transaction instead. It loses
    /// what was meant for that partition alone, such as its stamp.
    pub fn distributed(tags: &ImpliedTags, bytes: Vec<u8>, ticket: Ticket) -> Option<Self> {
        let mut sent = Self::decode(tags, bytes, ticket)?;
        if sent.head.spec.command.is_script()
            && let Some(numkeys) = sent.ranges.get_mut(2)
            && named_slot(&sent.bytes[numkeys.clone()]).is_some()
        {
            numkeys.end = numkeys.start + 1;
            sent.bytes[numkeys.start] = b'0';
        }
        Some(Self::copy(&ClientCommand { slots: Slots::Many, ..sent.command() }))
    }

    /// Makes an EXEC that [is a batch](CommandBody::mark_batch) of encoded `commands`, in place of the command `first`.
    pub fn batch(first: &ClientCommand<'_>, commands: &[u8]) -> Option<Self> {
        let mut exec = encode_command(Command::Exec, first.protocol, 0, &[&[], commands]);
        CommandBody::mark_batch(&mut exec);
        Self::decode(first.implied_tags, exec, first.ticket)
    }

    /// Copies a command.
    pub fn copy(command: &ClientCommand<'_>) -> Self {
        let (mut bytes, mut ranges) = (Vec::with_capacity(command.args.body_bytes()), Vec::new());
        command.encode(&mut bytes);
        decode_command(&bytes, &mut ranges);
        let head = ClientCommand {
            args: Args { buf: &[], ranges: &[], ..command.args },
            implied_tags: ImpliedTags::NONE,
            ..*command
        };
        Self { bytes, head, ranges, tags: command.implied_tags.clone(), pieces: None }
    }

    /// Lets the command stand for these `pieces`, or else for its own elements in pieces.
    pub fn divide(&mut self, pieces: Option<Pieces>) {
        self.pieces = pieces.or_else(|| Pieces::of(&self.command())).map(Box::new);
    }

    /// What is to be executed in place of the command's own arguments.
    pub fn pieces(&self) -> Option<&Pieces> {
        self.pieces.as_deref()
    }

    /// Returns the encoding.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// The command. Its name, argument 0, is left empty.
    pub fn command(&self) -> ClientCommand<'_> {
        ClientCommand {
            args: Args { buf: &self.bytes, ranges: &self.ranges, ..self.head.args },
            implied_tags: &self.tags,
            ..self.head
        }
    }
}

impl<'a> Args<'a> {
    /// The arguments of an encoded command, whose `ranges` [`decode_command`] has found.
    #[inline]
    pub(crate) fn of_encoded(buf: &'a [u8], ranges: &'a [Range<usize>]) -> Option<Self> {
        let args = marked_args(&CommandBody::decode(buf).ok()?, buf, ranges);
        Some(Self { is_acceptable: CommandBody::is_acceptable(buf), ..args })
    }
}

/// The arguments at `ranges` of `buf`, with the marks that their encoded command has.
fn marked_args<'a>(body: &CommandBody<'_>, buf: &'a [u8], ranges: &'a [Range<usize>]) -> Args<'a> {
    let trailer = match body.rights() {
        None => Trailer::None,
        Some(_) if FlushTime::is_carried_by(body.command) => Trailer::FlushTime,
        Some(_) => Trailer::Rights,
    };
    Args {
        is_monitored: body.is_monitored(),
        may_cross_slots: body.may_cross_slots() && !body.is_batch(),
        wants_report: body.wants_report(),
        is_batch: body.is_batch(),
        is_unordered: body.publishes() == Some(Publishes::Unordered),
        trailer,
        ..Args::from_ranges(buf, ranges, body.database())
    }
}

/// Finds the spec of an encoded command, and replaces `ranges` by those of an empty name and of the arguments.
pub(crate) fn decode_command<'a>(
    buf: &'a [u8],
    ranges: &mut Vec<Range<usize>>,
) -> Option<(CommandBody<'a>, &'static CommandSpec)> {
    let body = CommandBody::decode(buf).ok()?;
    ranges.clear();
    ranges.push(0..0);
    for arg in body.args().ok()? {
        let start = arg.as_ptr().addr() - buf.as_ptr().addr();
        ranges.push(start..start + arg.len());
    }
    let spec = Command::from_u16(body.command)?.spec();
    Some((body, body.first_arg().and_then(|name| spec.subcommand(name)).unwrap_or(spec)))
}
