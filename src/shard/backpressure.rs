//! Pauses a leader's writes while the proxy that sent them is far behind with their replies.
//!
//! A small write such as LPOP or EVAL can have a reply of 48 MiB, so a leader can produce replies much faster than a link
//! carries them. The writes are in the log before their replies' sizes are known, so refusing them is no option, and a dropped
//! reply would lose the popped data. The leader therefore stops applying in front of such a write until the link has room.
//! A pause changes no outcome, so followers apply at their own pace.

use super::machine::{Turns, parse};
use super::{Group, Origin, Ports};
use ringfort_resp::Command;

impl Group {
    /// Whether applying has paused in front of a write, or inside one, whose link still has no room for its reply.
    pub(crate) fn waits_for_link(&self, ports: &impl Ports) -> bool {
        let turns = &self.long.turns;
        if let Some(id) = turns.waits_to_answer {
            return self.transactions.waiting.get(&id).is_some_and(|origin| ports.is_congested(*origin));
        }
        turns.waits_for_link.zip(self.inflight.front()).is_some_and(|(position, entry)| {
            entry.origins.get(position).is_some_and(|&origin| must_wait(turns, position, origin, ports))
        })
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
#[cold]
pub(super) fn may_return_data(command: &[u8]) -> bool {
    parse(command).is_some_and(|(_, command, args)| match command {
        Command::Set => args.iter().skip(2).any(|option| option.eq_ignore_ascii_case(b"get")),
        _ => command.may_return_data(),
    })
}
