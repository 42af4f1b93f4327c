//! One client's transaction as a member of a commit group: with whom it may run, and its share of the command and the reply.

use crate::transaction::plan::key_slots;
use crate::transaction::sharing::needs_no_try;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::Slot;
use ringfort_session::{ClientCommand, OwnedCommand, Pieces, QueuedCommands, Slots, Ticket};
use ringfort_wire::carried::reports::Publishes;
use ringfort_wire::transaction::put_command;
use ringfort_wire::{carried, monitored};
use std::sync::Arc;

/// Most commands of a group. A transaction with more runs alone.
pub(super) const COMMANDS_MAX: usize = 4096;
/// Most bytes of the commands of a group. A transaction with more runs alone.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// The members of a group are all of one kind. An EXEC has the last kind of any of its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// One `Try` in each partition executes all commands.
    Batch,
    Interactive,
    /// The transaction is the only member of its group.
    Alone,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) client: u64,
    pub(super) ticket: Ticket,
    pub(super) kind: Kind,
    /// Whether the transaction shares its holds. Either all members of a group do, or none.
    pub(super) is_shared: bool,
    /// How often it has returned to the queue from a group that has dissolved.
    pub(super) returns: u8,
    /// How often it may have been the cause. It then joins only members for which that number is the same.
    pub(super) delays: u8,
    pub(super) protocol: Protocol,
    /// The slots of the declared keys, in any order, and some repeatedly.
    pub(super) slots: Vec<Slot>,
    /// A slot for which the transaction has waited in its worker.
    pub(super) awaited: Option<Slot>,
    /// The number of commands, which is 1 for anything but an EXEC.
    pub(super) commands: usize,
    pub(super) bytes: usize,
    is_exec: bool,
    /// Whether the transaction is only a part of a pipeline.
    pub(super) is_batch: bool,
    /// What the session of an EXEC publishes afterwards, if that needs sequence numbers.
    pub(super) publishes: Option<Publishes>,
    /// `None` once the transaction has begun, if it can join no group.
    command: Option<Arc<OwnedCommand>>,
}

impl Member {
    pub(super) fn new(client: u64, owned: OwnedCommand, may_join: bool) -> Self {
        let command = &owned.command();
        let mut member = Self {
            client,
            ticket: command.ticket,
            kind: Kind::Batch,
            is_shared: true,
            returns: 0,
            delays: 0,
            protocol: command.protocol,
            slots: Vec::new(),
            awaited: None,
            commands: 0,
            bytes: command.args.body_bytes(),
            is_exec: command.spec.command == Command::Exec,
            is_batch: command.is_batch(),
            publishes: command.publishes(),
            command: None,
        };
        if member.is_exec {
            let mut queued = QueuedCommands::of(command);
            while member.commands <= COMMANDS_MAX
                && let Some((command, _)) = queued.take()
            {
                member.add(&command);
            }
        } else {
            member.add(command);
        }
        // A partition compares watched keys before the first command, and so would miss the writes of earlier members.
        let has_watched_keys = member.is_exec && !command.args.get(1).is_empty();
        let fits = (1..=COMMANDS_MAX).contains(&member.commands) && member.bytes <= BYTES_MAX;
        member.slots.extend(owned.pieces().into_iter().flat_map(Pieces::slots));
        if !may_join || has_watched_keys || !fits || owned.pieces().is_some() {
            member.kind = Kind::Alone;
        }
        // Messages need sequence numbers, which are read under exclusive holds.
        member.is_shared &= member.kind == Kind::Batch && member.publishes.is_none();
        Self { command: Some(Arc::new(owned)), ..member }
    }

    fn add(&mut self, command: &ClientCommand<'_>) {
        let (spec, args, before) = (command.spec, command.args, self.slots.len());
        match command.slots {
            Slots::One(slot) => self.slots.push(slot),
            _ => self.slots.extend(key_slots(command)),
        }
        self.commands += 1;
        self.is_shared &= needs_no_try(spec.command);
        self.kind = self.kind.max(match spec.command {
            // The scripts of an EXEC are faster in their partitions, and MONITOR's room for commands is not to be shared.
            name if name.is_script() && (self.is_exec || command.is_monitored()) => Kind::Alone,
            name if name.is_script() => Kind::Interactive,
            // A fence is checked before the first command, as watched keys are.
            Command::LockFence => Kind::Alone,
            // A command without keys needs all slots.
            _ if self.slots.len() == before => Kind::Alone,
            Command::Sort | Command::SortRo => Kind::Interactive,
            _ if command.slots != Slots::Many || spec.can_split(args.len(), |i| args.get(i)) => Kind::Batch,
            _ => Kind::Interactive,
        });
    }

    /// The slots in which the transaction takes turns with others.
    pub(super) fn exclusive_slots(&self) -> &[Slot] {
        if self.is_shared { &[] } else { &self.slots }
    }

    /// Takes this member's reply from the front of the elements of its group's reply.
    pub(super) fn take_reply(&self, elements: &mut &[u8]) -> Vec<u8> {
        let mut rest = *elements;
        for _ in 0..self.commands {
            rest = match rest.strip_prefix(b"+OK\r\n") {
                // Only a script is followed by a list, and no script of a group is monitored.
                Some(rest) => rest,
                None => monitored::split(carried::split(rest).map_or(rest, |(_, reply)| reply)).2,
            };
        }
        let own = &elements[..elements.len() - rest.len()];
        *elements = rest;
        let mut reply = Vec::with_capacity(own.len() + 8);
        if self.is_exec {
            ReplyWriter::new(&mut reply, self.protocol).array(self.commands);
        }
        reply.extend_from_slice(own);
        reply
    }
}

/// The command that executes all members: an only member's own, or else an EXEC under the first one's ticket.
pub(super) fn join(members: &mut [Member]) -> Option<Arc<OwnedCommand>> {
    if let [only] = members {
        return if only.kind == Kind::Alone { only.command.take() } else { only.command.clone() };
    }
    let mut commands = Vec::with_capacity(members.iter().map(|member| member.bytes + 4).sum());
    for member in &*members {
        let command = member.command.as_ref()?.command();
        match member.is_exec {
            true => commands.extend_from_slice(command.args.get(2)),
            false => put_command(&mut commands, |out| command.encode(out)),
        }
    }
    OwnedCommand::batch(&members.first()?.command.as_ref()?.command(), &commands).map(Arc::new)
}
