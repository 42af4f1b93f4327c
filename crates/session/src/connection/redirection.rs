//! Answers ASK in place of MOVED for a key with an implied tag, on a node's own port.
//!
//! A cluster-aware client computes another slot for such a key. After MOVED it would look that slot up again, and come
//! back to the same node. ASK sends it on for this one command, and leaves its map alone.
//!
//! Under `sharded = false` all slots have one leader, so the answer stays MOVED, but names the slot of the client.

use super::Connection;
use crate::replies::ReplyQueue;
use crate::{Args, Mode, Ticket};
use ringfort_resp::{Command, CommandSpec, Scope, parse_moved};
use ringfort_ring::{ImpliedTags, Slot};

impl Connection {
    /// The slot that a client of a node's own port has computed for `key`, if the key has an implied tag.
    #[inline(always)]
    pub(crate) fn ask_slot_of_key(&self, mode: Mode, key: &[u8]) -> Option<Slot> {
        let is_implied = mode == Mode::Node && self.tags.implied_slot(key).is_some();
        is_implied.then(|| ImpliedTags::NONE.slot_of(key))
    }

    /// Like [`Self::ask_slot_of_key`], for the first key of a command whose arity is right.
    #[inline(always)]
    pub(crate) fn ask_slot(&self, mode: Mode, spec: &CommandSpec, args: Args<'_>) -> Option<Slot> {
        if mode != Mode::Node || self.tags.is_empty() {
            return None;
        }
        self.ask_slot_of_key(
            mode,
            match spec.command {
                Command::Get | Command::Set => args.get(1),
                _ => first_key(spec, args)?,
            },
        )
    }

    /// The error that replaces `reply`; `None` unless that is MOVED, for a command with an implied tag.
    #[cold]
    pub(crate) fn ask_in_place_of(
        &self,
        replies: &ReplyQueue,
        ticket: Ticket,
        reply: &[u8],
    ) -> Option<Vec<u8>> {
        let Slot(slot) = replies.asked(ticket)?.ask_slot?;
        let (_, address) = parse_moved(str::from_utf8(reply.strip_prefix(b"-")?).ok()?.trim_end())?;
        let word = if self.tags.is_sharded() { "ASK" } else { "MOVED" };
        // The replacement comes here too, and must not be replaced again.
        Some(format!("-{word} {slot} {address}\r\n").into_bytes()).filter(|replacement| replacement != reply)
    }
}

#[inline(never)]
fn first_key<'a>(spec: &CommandSpec, args: Args<'a>) -> Option<&'a [u8]> {
    // The command table lists shard channels as keys.
    if spec.scope == Scope::Connection {
        return None;
    }
    args.keys(spec).next()
}
