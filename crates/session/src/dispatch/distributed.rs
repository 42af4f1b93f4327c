//! Decides which commands a proxy executes as distributed transactions.
//!
//! The steps of such a transaction are not ordered with other commands. So it is part of a [batch](crate::batch) under
//! either order of its connection.

use crate::dispatch::Dispatch;
use crate::{Args, ClientCommand, Host, Slots};
use ringfort_resp::{Command, CommandSpec, Scope, sort_leaves_slot};
use ringfort_ring::ImpliedTags;

/// Whether the host can execute a transaction over several slots.
pub(crate) fn can_distribute(host: &dyn Host) -> bool {
    host.my_node().is_none()
}

/// Whether a command without keys is a flush or a swap that must take effect in all partitions at once. That stops all
/// other clients for a few round trips.
pub(crate) fn flushes_at_once(spec: &CommandSpec, host: &dyn Host) -> bool {
    match spec.command {
        // A repetition would not complete half a swap, but leave the two databases mixed.
        Command::SwapDb => true,
        // A feed sends a flush as one command.
        Command::FlushDb | Command::FlushAll => {
            host.is_multikey_atomic() || host.map().is_some_and(|map| map.has_feed())
        }
        _ => false,
    }
}

/// Whether a command is a SORT whose patterns the host must follow into other slots.
pub(crate) fn sorts_over_slots(spec: &CommandSpec, args: Args<'_>, tags: &ImpliedTags) -> bool {
    sort_leaves_slot(spec.command, args.rest(), |key| tags.slot_of(key))
        && tags.only_slot(args.database).is_none()
}

/// Whether a blocking command needs its keys together, so that the hub cannot claim them one by one.
pub(crate) fn needs_keys_together(command: Command) -> bool {
    matches!(command, Command::BLMove | Command::BRPopLPush | Command::XReadGroup)
}

/// Whether a command outside MULTI must not be overtaken, because it may take several requests to take effect at one moment.
pub(crate) fn needs_order(dispatch: &Dispatch, args: Args<'_>, host: &dyn Host) -> bool {
    match *dispatch {
        Dispatch::Host(spec, Slots::Many) if spec.is_blocking => needs_keys_together(spec.command),
        Dispatch::Host(spec, Slots::Many) => !is_split(spec, args, host),
        Dispatch::Host(spec, Slots::None) if can_distribute(host) => {
            matches!(spec.command, Command::Keys | Command::DbSize | Command::RandomKey)
                && host.is_multikey_atomic()
        }
        _ => false,
    }
}

/// Whether each partition executes its part of a command with keys in several slots by itself.
#[inline]
pub(crate) fn is_split(spec: &CommandSpec, args: Args<'_>, host: &dyn Host) -> bool {
    spec.can_split(args.len(), |i| args.get(i))
        && (!host.is_multikey_atomic() || spec.command == Command::Watch)
}

impl ClientCommand<'_> {
    /// Whether the host must execute the command in several slots at one moment: as one operation if they are in one partition,
    /// and else as a distributed transaction. Any other command with [`Slots::Many`] is split among its partitions.
    #[inline]
    pub fn is_distributed(&self, host: &dyn Host) -> bool {
        let is_partly_lost = || self.spec.scope == Scope::Split && self.needs_lost_partition(host);
        self.slots == Slots::Many
            && !self.args.wants_version
            && (self.args.is_large || !is_split(self.spec, self.args, host) && !is_partly_lost())
    }

    /// Whether one of the command's keys is in a [lost partition](Host::lost_partitions).
    #[inline]
    pub(crate) fn needs_lost_partition(&self, host: &dyn Host) -> bool {
        let lost = host.lost_partitions();
        let Some(map) = (!lost.is_empty()).then(|| host.map()).flatten() else { return false };
        let is_lost = |slot| lost.contains(&map.partitions.of(slot).0);
        match self.slots {
            Slots::One(slot) => is_lost(slot),
            _ => self.args.keys(self.spec).any(|key| is_lost(self.implied_tags.slot_of(key))),
        }
    }
}
