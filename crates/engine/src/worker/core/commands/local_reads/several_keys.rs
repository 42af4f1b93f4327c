//! Answers an MGET or EXISTS of several keys as one GET or EXISTS for each key, and joins the replies.
//!
//! Each key thus passes the same checks as a read of its own. A worker executes its reads of a batch one after the other,
//! without applying an entry and at one time. So the keys of one partition are read from one state, as in a bundle.

use super::{LocalReads, Read, other_owner};
use crate::shard::Group;
use crate::worker::core::{Context, Storage};
use ringfort_resp::{Command, ReplyWriter};
use ringfort_ring::Slot;
use ringfort_session::{Args, ClientCommand, OUTPUT_PAUSE_BYTES};
use ringfort_store::{Lookups, Name};
use ringfort_wire::request::CommandBody;
use smallvec::SmallVec;
use std::iter::once;

/// The hits and misses that a group had before each of a command's reads.
type EarlierLookups = SmallVec<[(u16, Lookups); 64]>;

impl LocalReads {
    /// Adds a read for each key to the open batch, or none.
    pub(super) fn add_several_keys(
        &mut self,
        cx: &Context,
        storage: &Storage,
        read: &ClientCommand<'_>,
        slots: &[Slot],
    ) -> bool {
        // GET declines a key of another type, for which MGET returns nil. The leader then answers the command.
        let command = if read.spec.command == Command::MGet { Command::Get } else { Command::Exists };
        let (open, database) = (&self.open, read.database());
        let (first, awaited_len) = (open.reads.len(), open.awaited_groups.len());
        let keys = || read.args.rest().zip(slots.iter().copied());
        let (mut is_added, mut crosses) = (true, false);
        // Go on after a key that is declined: a follower asks its leader only about partitions that were read lately.
        for (key, slot) in keys() {
            let is_other = other_owner(cx, slot).is_some();
            crosses |= is_other;
            is_added &= match is_other {
                true => self.add_other_read(cx, slot),
                false => self.add_own_read(cx, storage, command.spec(), slot, Name { key, database }),
            };
        }
        if !is_added {
            self.open.reads.truncate(first);
            self.open.awaited_groups.truncate(awaited_len);
        } else if crosses {
            for (index, (key, slot)) in (first..).zip(keys()) {
                let Some(owner) = other_owner(cx, slot) else { continue };
                self.crossing.add(owner, index, |out| {
                    let start = out.len();
                    CommandBody::encode(out, command as u16, read.protocol, once(key));
                    CommandBody::mark_database(&mut out[start..], database);
                    if read.wants_version() {
                        CommandBody::mark_for_version(&mut out[start..]);
                    }
                });
            }
        }
        is_added
    }

    /// Answers a command whose reads start at `first` in the first ready batch. If any is declined, it takes back the
    /// reply and this worker's hits and misses.
    pub(super) fn answer_several_keys(
        &mut self,
        cx: &mut Context,
        first: usize,
        command: Command,
        args: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let (start, mut earlier) = (reply.len(), EarlierLookups::new());
        let is_answered = self.join_replies(cx, first, command, args, reply, &mut earlier).is_some();
        if !is_answered {
            reply.truncate(start);
            // Go backwards, so that a group with several keys ends with its first reading.
            for (group, lookups) in earlier.into_iter().rev() {
                cx.groups.get(group).and_then(Group::store).inspect(|store| store.set_lookups(lookups));
            }
        }
        is_answered
    }

    /// Writes the reply. Returns `None`, and leaves a part of it, if a key is declined or the reply gets too large.
    fn join_replies(
        &mut self,
        cx: &mut Context,
        first: usize,
        command: Command,
        args: Args<'_>,
        reply: &mut ReplyWriter<'_>,
        earlier: &mut EarlierLookups,
    ) -> Option<()> {
        let (start, mut found) = (reply.len(), 0);
        if command == Command::MGet {
            reply.array(args.rest().len());
        }
        for (index, key) in (first..).zip(args.rest()) {
            if let Read::Here(read) = self.ready.front()?.reads.get(index)? {
                earlier.push((read.group, cx.groups.get(read.group)?.store()?.lookups()));
            }
            // The whole reply gets the room of any other local read. A lane can wait until the client has room for more.
            if !self.answer_ready_read(cx, index, once(key), reply)
                || reply.len() - start > OUTPUT_PAUSE_BYTES
            {
                return None;
            }
            if command == Command::Exists {
                found += ringfort_resp::reply::integer(&reply.buffer()[start..])?;
                reply.truncate(start);
            }
        }
        if command == Command::Exists {
            reply.integer(found);
        }
        Some(())
    }
}
