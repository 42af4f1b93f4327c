//! Answers an MGET or EXISTS of several keys as one GET or EXISTS for each key, and joins the replies.
//!
//! Each key thus passes the same checks as a read of its own. A worker executes its reads of a batch one after the other,
//! without applying an entry and at one time. So the keys of one partition are read from one state, as in a bundle.

use super::{Core, Read};
use crate::shard::Group;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_ring::Slot;
use ringfort_session::{Args, ClientCommand, OUTPUT_PAUSE_BYTES};
use ringfort_store::{Lookups, Name};
use ringfort_wire::request::CommandBody;
use smallvec::SmallVec;
use std::iter::once;

/// The hits and misses that a group had before each of a command's reads.
type EarlierLookups = SmallVec<[(u16, Lookups); 64]>;

impl Core {
    /// Adds a read for each key to the open batch, or none.
    pub(super) fn add_several_keys(&mut self, read: &ClientCommand<'_>, slots: &[Slot]) -> bool {
        // GET declines a key of another type, for which MGET returns nil. The leader then answers the command.
        let command = if read.spec.command == Command::MGet { Command::Get } else { Command::Exists };
        let (open, database) = (&self.local_reads.open, read.database());
        let (first, awaited_len) = (open.reads.len(), open.awaited_groups.len());
        let keys = || read.args.rest().zip(slots.iter().copied());
        let (mut is_added, mut crosses) = (true, false);
        // Go on after a key that is declined: a follower asks its leader only about partitions that were read lately.
        for (key, slot) in keys() {
            let is_other = self.other_owner(slot).is_some();
            crosses |= is_other;
            is_added &= match is_other {
                true => self.add_other_read(slot),
                false => self.add_own_read(command.spec(), slot, Name { key, database }),
            };
        }
        if !is_added {
            self.local_reads.open.reads.truncate(first);
            self.local_reads.open.awaited_groups.truncate(awaited_len);
        } else if crosses {
            for (index, (key, slot)) in (first..).zip(keys()) {
                let Some(owner) = self.other_owner(slot) else { continue };
                self.local_reads.crossing.add(owner, index, |out| {
                    let start = out.len();
                    CommandBody::encode(out, command as u16, read.protocol, once(key));
                    CommandBody::mark_database(&mut out[start..], database);
                });
            }
        }
        is_added
    }

    /// Answers a command whose reads start at `first` in the first ready batch. If any is declined, it takes back the
    /// reply and this worker's hits and misses.
    pub(super) fn answer_several_keys(
        &mut self,
        first: usize,
        command: Command,
        args: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let (start, mut earlier) = (reply.len(), EarlierLookups::new());
        let is_answered = self.join_replies(first, command, args, reply, &mut earlier).is_some();
        if !is_answered {
            reply.truncate(start);
            // Go backwards, so that a group with several keys ends with its first reading.
            for (group, lookups) in earlier.into_iter().rev() {
                self.groups.get(group).and_then(Group::store).inspect(|store| store.set_lookups(lookups));
            }
        }
        is_answered
    }

    /// Writes the reply. Returns `None`, and leaves a part of it, if a key is declined or the reply gets too large.
    fn join_replies(
        &mut self,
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
            if let Read::Here(read) = self.local_reads.ready.front()?.reads.get(index)? {
                earlier.push((read.group, self.groups.get(read.group)?.store()?.lookups()));
            }
            // The whole reply gets the room of any other local read. A lane can wait until the client has room for more.
            if !self.answer_ready_read(index, once(key), reply) || reply.len() - start > OUTPUT_PAUSE_BYTES {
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
