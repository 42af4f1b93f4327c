//! Decides which commands may use a key that is [reserved](crate::shard::machine::awaited) for its blocked clients.
//!
//! The clients' claims may, ahead of everything that waits. Any other command waits in the [queues](super::queues) until the
//! reservation has ended.
//!
//! A queue with idle workers would then deliver one element for each commit. So a command that takes nothing from the key
//! passes too, if it runs in the same entry as the fill. Its client has sent it before any client could know of that fill.

use super::slots::{CommandNames, UNSHARDED, name_of, names_of};
use crate::shard::machine::awaited::Reservation;
use crate::shard::machine::{PartitionMachine, parse};
use ringfort_resp::commands::is_option;
use ringfort_resp::{Command, parse_i64};
use ringfort_ring::{Slot, UNSHARDED_DATABASES};
use ringfort_store::{ListEnds, Name};
use ringfort_wire::distributed::{HoldName, needs_whole_slots};
use ringfort_wire::request::CommandBody;

/// How many options of XADD can stand before MAXLEN or MINID.
const OPTIONS_BEFORE_TRIM_MAX: usize = 5;

/// What the reservations allow a write that is no claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Passage {
    Free,
    /// The write is a script or an EXEC. It may run, but is undone and waits if it takes from a reserved key.
    Guarded,
    Closed,
}

/// Whether a command on a key with so many `fills` leaves what blocked clients would get from these `ends`.
pub(in crate::shard::machine) fn leaves_fills(
    command: Command,
    args: &[&[u8]],
    fills: usize,
    ends: ListEnds,
) -> bool {
    match command {
        Command::LPush => !ends.left,
        Command::RPush => !ends.right,
        Command::XAck => true,
        Command::XAdd => kept_entries(args) > fills,
        _ => false,
    }
}

/// The number of newest entries that an XADD certainly keeps.
fn kept_entries(args: &[&[u8]]) -> usize {
    let mut options = args.iter().enumerate().skip(1).take(OPTIONS_BEFORE_TRIM_MAX + 1);
    let trim = options.find(|(_, word)| is_option(word, "maxlen") || is_option(word, "minid"));
    let Some((at, strategy)) = trim else { return usize::MAX };
    let threshold = args[at + 1..].iter().find(|word| !matches!(**word, b"=" | b"~"));
    let len = threshold.filter(|_| is_option(strategy, "maxlen")).and_then(|len| parse_i64(len));
    len.and_then(|len| usize::try_from(len).ok()).unwrap_or(0)
}

impl PartitionMachine {
    /// The name under which a key is reserved. Unlike holds, reservations tell the keys of unsharded databases apart.
    pub(in crate::shard::machine) fn reserved_name(&self, name: Name<'_>) -> HoldName {
        match UNSHARDED_DATABASES.contains(&name.database) {
            true => HoldName::of_key(Slot(UNSHARDED), name.key),
            false => name_of(name.key, self.store.implied_tags()),
        }
    }

    /// The names by which an encoded command meets reservations.
    pub(super) fn reserved_names_of(&self, encoded: &[u8]) -> CommandNames {
        let mut names = CommandNames::new();
        if let Some((body, command, args)) = parse(encoded)
            && UNSHARDED_DATABASES.contains(&body.database())
            && !needs_whole_slots(command)
        {
            let keys = command.spec().keys_among(args.len() + 1, |i| args[i - 1]);
            names.extend(
                keys.map(|i| self.reserved_name(Name { key: args[i - 1], database: body.database() })),
            );
        }
        if names.is_empty() { names_of(encoded, self.slots, self.store.implied_tags()) } else { names }
    }

    /// The oldest reservation that an encoded command may use. `None` unless it is the claim of a reserved key.
    #[inline]
    pub(in crate::shard::machine) fn claimed_reservation(&self, command: &[u8]) -> Option<Reservation> {
        if !self.awaited.has_reservations() || !CommandBody::is_claim(command) {
            return None;
        }
        let names = self.reserved_names_of(command);
        self.awaited.reservations_on(&names).min_by_key(|reservation| reservation.index)
    }

    /// Whether any of `names` conflicts with a reservation.
    pub(in crate::shard) fn meets_reservation(&self, names: &[HoldName]) -> bool {
        self.awaited.reservations_on(names).next().is_some()
    }

    /// The passage of an encoded write, which stands in the queues of the slots `queued`.
    pub(super) fn passage_of(&self, write: &[u8], queued: &[HoldName]) -> Passage {
        if !self.awaited.has_reservations() {
            return Passage::Free;
        }
        let mut names = self.reserved_names_of(write);
        if self.may_use_any_slot(write, self.rules) {
            names.extend_from_slice(queued);
        }
        let mut most_fills = None;
        for reservation in self.awaited.reservations_on(&names) {
            if reservation.index != self.index {
                return Passage::Closed;
            }
            most_fills = most_fills.max(Some(reservation.fills));
        }
        let Some((fills, (_, command, args))) = most_fills.zip(parse(write)) else { return Passage::Free };
        match command {
            _ if command == Command::Exec || command.is_script() => Passage::Guarded,
            // Either push could have come first, so it does not matter which one a client gets.
            _ if command == Command::ZAdd || leaves_fills(command, &args, fills, ListEnds::default()) => {
                Passage::Free
            }
            _ => Passage::Closed,
        }
    }

    /// Ends the reservations on `names`. Returns whether there were any.
    pub(super) fn end_reservations_on(&mut self, names: &[HoldName]) -> bool {
        let reserved: Vec<_> = self.awaited.reserved_among(names).collect();
        reserved.iter().for_each(|id| self.end_reservation(*id));
        !reserved.is_empty()
    }
}
