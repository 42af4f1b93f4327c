//! Pauses a leader's writes while the proxy that sent them is far behind with their replies.
//!
//! A small write such as LPOP or EVAL can have a reply of 48 MiB, so a leader can produce replies much faster than a link
//! carries them. The writes are in the log before their replies' sizes are known, so refusing them is no option, and a dropped
//! reply would lose the popped data. The leader therefore stops applying in front of such a write until the link has room.
//! A pause changes no outcome, so followers apply at their own pace.
//!
//! A pause delays all clients of the partition, so it is the last resort. The worker proposes a write only when the link
//! has room for the reply that it expects (`crates/engine/src/worker/replies/admission.rs`), and ends a pause for a slow link
//! if another client waits.

use super::machine::{Turns, parse};
use super::{Group, Origin, Ports};
use ringfort_resp::Command;
use ringfort_store::{Name, REPLY_BYTES_MAX, Store, returnable_bytes};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

/// Most commands of an EXEC, and most keys of a command, whose sizes are looked up. The others count with their mean.
const EXAMINED_MAX: usize = 64;

impl Group {
    /// About the most bytes that an encoded write would return from its keys now; 0 if the whole partition is small.
    pub(crate) fn returnable_bytes(&self, command: &[u8]) -> usize {
        let is_large = |store: &&Store| store.logical_bytes() > self.cx.limits.large_reply_bytes as u64;
        let Some(store) = self.cx.store().filter(is_large) else { return 0 };
        if command.starts_with(&(Command::Exec as u16).to_le_bytes())
            && let Some((_, _, args)) = parse(command)
            && let [_, commands] = args[..]
        {
            estimated_sum(Commands(commands), |command| key_bytes(store, command))
        } else {
            key_bytes(store, command)
        }
    }

    /// The number of the batch that holds the write which was queued last.
    pub(crate) fn last_batch(&self) -> u64 {
        self.cx.writes.queue.last_batch()
    }

    /// Whether applying has paused in front of a write, or inside one, whose link still has no room for its reply.
    pub(crate) fn waits_for_link(&self, ports: &impl Ports) -> bool {
        self.awaited_origin(ports).is_some()
    }

    /// The origin of the write at which applying [waits](Self::waits_for_link).
    pub(crate) fn awaited_origin(&self, ports: &impl Ports) -> Option<Origin> {
        let turns = &self.cx.long.turns;
        if let Some(id) = turns.waits_to_answer {
            return self.transactions.origin_of(id).filter(|origin| ports.is_congested(*origin));
        }
        let position = turns.waits_for_link?;
        let origin = *self.cx.writes.inflight.front()?.origins.get(position)?;
        must_wait(turns, position, origin, ports).then_some(origin)
    }

    /// Whether a request waits in this partition that has not come over a congested link itself.
    pub(crate) fn has_bystanders(&self, ports: &impl Ports) -> bool {
        let writes = &self.cx.writes;
        let proposed = writes.inflight.iter().flat_map(|entry| entry.origins.iter().copied());
        let mut origins = proposed.chain(writes.queue.origins()).chain(self.reads.origins());
        origins.any(|origin| !matches!(origin, Origin::None) && !ports.is_congested(origin))
    }
}

/// Records which operations of the entry that is applied next came over a link without room. `origins` is empty unless
/// this replica proposed the entry.
#[cold]
pub(super) fn find_congested(turns: &mut Turns, origins: &[Origin], ports: &impl Ports) {
    let positions = 0..origins.len();
    turns.congested = positions.filter(|&at| must_wait(turns, at, origins[at], ports)).collect();
}

fn must_wait(turns: &Turns, position: usize, origin: Origin, ports: &impl Ports) -> bool {
    // A write that has started pauses only at a higher bound. Otherwise a stream of new writes could take all the room
    // that the link frees, and leave a long script one slice for each reply that is sent.
    match turns.running_position() == Some(position) {
        true => ports.is_full(origin),
        false => ports.is_congested(origin),
    }
}

/// Whether an encoded write may have a reply that is far larger than its arguments.
#[inline]
pub(crate) fn may_return_data(command: &[u8]) -> bool {
    let Ok(body) = CommandBody::decode(command) else { return false };
    if body.command != Command::Set as u16 {
        return Command::from_u16(body.command).is_some_and(Command::may_return_data);
    }
    body.two_args().is_none()
        && body.args().is_ok_and(|args| args.iter().skip(2).any(|option| option.eq_ignore_ascii_case(b"get")))
}

/// About the most bytes that an encoded command other than EXEC returns from its keys.
fn key_bytes(store: &Store, command: &[u8]) -> usize {
    let Some((body, command, args)) = parse(command) else { return 0 };
    let arg = |i: usize| i.checked_sub(1).and_then(|i| args.get(i)).copied().unwrap_or_default();
    let keys = command.spec().keys_among(args.len() + 1, arg);
    estimated_sum(keys, |key| returnable_bytes(store, Name { key: arg(key), database: body.database() }))
}

/// The sum of `bytes` over all items, extrapolated from the first [`EXAMINED_MAX`] and limited to the largest reply.
fn estimated_sum<T>(items: impl Iterator<Item = T>, bytes: impl Fn(T) -> usize) -> usize {
    let mut items = items.fuse();
    let examined: usize = items.by_ref().take(EXAMINED_MAX).map(bytes).sum();
    (examined / EXAMINED_MAX).saturating_mul(items.count()).saturating_add(examined).min(REPLY_BYTES_MAX)
}
