//! Pauses a leader's writes while the proxy that sent them is far behind with their replies.
//!
//! A small write such as LPOP or EVAL can have a reply of 48 MiB, so a leader can produce replies much faster than a link
//! carries them. The writes are in the log before their replies' sizes are known, so refusing them is no option, and a dropped
//! reply would lose the popped data. The leader therefore stops applying in front of such a write until the link has room.
//! A pause changes no outcome, so followers apply at their own pace.

use super::machine::parse;
use super::{Group, Origin};
use ringfort_resp::Command;

impl Group {
    /// Sets whether the links have room for more large replies. If not, applying pauses before the next write that may
    /// return data, and a write that has started gets no further slice.
    #[inline]
    pub(crate) fn admit_large_replies(&mut self, is_admitted: bool) {
        self.long.turns.may_return_data = is_admitted;
    }

    /// Whether applying has stopped because a link has no room for a reply.
    pub(crate) fn waits_for_link(&self) -> bool {
        self.is_busy() && self.long.turns.waits_for_link
    }

    /// Whether a write that came over `link` is proposed and not yet answered.
    pub(crate) fn owes_reply_on(&self, link: u64) -> bool {
        let mut origins = self.inflight.iter().flat_map(|entry| &entry.origins);
        origins.any(|origin| matches!(origin, Origin::Link { link: from, .. } if *from == link))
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
