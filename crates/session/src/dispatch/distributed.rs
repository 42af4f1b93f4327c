//! Decides which commands a proxy executes as distributed transactions.
//!
//! The steps of such a transaction are not ordered with other commands. So the session hands it to the host only when the
//! client's earlier commands are answered, and later ones wait for it. The exception is a [series](super::series).

use crate::dispatch::Dispatch;
use crate::{Args, ClientCommand, Host, Mode, Session, Slots};
use ringfort_resp::{Command, CommandSpec, sort_leaves_slot};
use ringfort_wire::level;

/// Whether the host can execute a transaction over several slots.
pub(crate) fn can_distribute(host: &dyn Host) -> bool {
    is_proxy_at(host, level::DISTRIBUTED)
}

/// Whether the host can execute FLUSHDB, FLUSHALL and SWAPDB inside a transaction.
pub(crate) fn can_distribute_flushes(host: &dyn Host) -> bool {
    is_proxy_at(host, level::FLUSHES_IN_TRANSACTIONS)
}

/// Whether a command without keys is a flush or a swap that must take effect in all partitions at once. That stops all
/// other clients for a few round trips.
pub(crate) fn flushes_at_once(spec: &CommandSpec, host: &dyn Host) -> bool {
    let is_needed = match spec.command {
        // A repetition would not complete half a swap, but leave the two databases mixed.
        Command::SwapDb => true,
        // A feed sends a flush as one command.
        Command::FlushDb | Command::FlushAll => host.map().is_some_and(|map| map.has_feed()),
        _ => false,
    };
    is_needed && can_distribute_flushes(host)
}

/// Whether a command is a SORT whose patterns the host must follow into other slots.
pub(crate) fn sorts_over_slots(spec: &CommandSpec, args: Args<'_>, host: &dyn Host) -> bool {
    sort_leaves_slot(spec.command, args.rest(), |key| super::implied_tags(host).slot_of(key))
        && super::implied_tags(host).only_slot(args.database).is_none()
        && is_proxy_at(host, level::SORT_PATTERNS)
}

fn is_proxy_at(host: &dyn Host, level: u16) -> bool {
    host.my_node().is_none() && host.map().is_some_and(|map| map.feature_level >= level)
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
        !spec.is_blocking || needs_keys_together(spec.command) && can_distribute(host)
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
    /// Accepts a command whose keys are in several slots, if the host or the hub can execute it.
    pub(crate) fn allow_slots(&self, dispatch: Dispatch, host: &dyn Host) -> Dispatch {
        let Dispatch::CrossSlot(spec) = dispatch else { return dispatch };
        let is_allowed = match &self.multi {
            _ if self.mode == Mode::Node => false,
            Some(multi) => multi.can_be_distributed(),
            // At any feature level, the hub can wait for keys in several slots and claim one of them.
            None => {
                can_distribute(host)
                    || spec.is_blocking && !matches!(spec.command, Command::BLMove | Command::BRPopLPush)
            }
        };
        if is_allowed { Dispatch::Host(spec, Slots::Many) } else { dispatch }
    }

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
