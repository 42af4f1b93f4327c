//! Decides which commands a proxy executes as distributed transactions.
//!
//! The steps of such a transaction are not ordered with other commands. So the session hands it to the host only when the
//! client's earlier commands are answered, and later ones wait for it. The exception is a [series](super::series).

use crate::dispatch::Dispatch;
use crate::{Args, ClientCommand, Host, Session, Slots};
use ringfort_resp::{Command, CommandSpec, sort_leaves_slot};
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
        Command::FlushDb | Command::FlushAll => host.map().is_some_and(|map| map.has_feed()),
        _ => false,
    }
}

/// Whether a command is a SORT whose patterns the host must follow into other slots.
pub(crate) fn sorts_over_slots(spec: &CommandSpec, args: Args<'_>, tags: &ImpliedTags) -> bool {
    sort_leaves_slot(spec.command, args.rest(), |key| tags.slot_of(key))
        && tags.only_slot(args.database).is_none()
}

/// Whether a blocking command needs its keys together, so that the hub cannot claim them one by one.
fn needs_keys_together(command: Command) -> bool {
    matches!(command, Command::BLMove | Command::BRPopLPush | Command::XReadGroup)
}

/// Whether a command outside MULTI is a distributed transaction. For a blocking command, that is true of its claim.
#[inline]
pub(crate) fn is_distributed(spec: &CommandSpec, slots: Slots, args: Args<'_>, host: &dyn Host) -> bool {
    if slots != Slots::Many {
        false
    } else if spec.can_split(args.len(), |i| args.get(i)) {
        host.is_multikey_atomic() && spec.command != Command::Watch
    } else {
        !spec.is_blocking || needs_keys_together(spec.command)
    }
}

impl ClientCommand<'_> {
    /// Whether the host must execute the command as a transaction over several slots. Any other command with
    /// [`Slots::Many`] is split among its partitions.
    #[inline]
    pub fn is_distributed(&self, host: &dyn Host) -> bool {
        is_distributed(self.spec, self.slots, self.args, host)
    }
}

impl Session {
    /// Whether the command may begin a distributed transaction, and so must wait for all earlier commands.
    #[inline]
    pub(crate) fn begins_distributed(&self, dispatch: &Dispatch, args: Args<'_>, host: &dyn Host) -> bool {
        match (dispatch, &self.multi) {
            (Dispatch::Host(spec, slots), None) => is_distributed(spec, *slots, args, host),
            (Dispatch::Transaction(spec), Some(multi)) => {
                spec.command == Command::Exec && multi.may_span_slots(&self.watched, &self.connection.tags)
            }
            _ => false,
        }
    }
}
