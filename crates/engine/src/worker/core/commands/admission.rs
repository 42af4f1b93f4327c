//! Passes the writes of proxies to their groups, once their link [has room](crate::worker::replies::admission) for the replies.

use super::Commands;
use crate::shard::backpressure::may_return_data;
use crate::shard::{Group, Origin, Ports as _, Submission};
use crate::worker::core::{Context, Storage};
use crate::worker::replies::admission::DelayedWrite;
use ringfort_wire::GroupId;
use ringfort_wire::entry::OpKind;
use ringfort_wire::request::Status;

impl Commands {
    /// Submits or delays a write or skip that has arrived on a link.
    #[inline]
    pub(super) fn admit_write(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        group: GroupId,
        kind: OpKind,
        write: Submission<'_>,
    ) {
        // The steps that end a hold have no session. They never wait, because other clients wait for them.
        let (Origin::Link { link, id }, 1..) = (write.origin, write.session) else {
            return self.submit_write(cx, storage, group, kind, write);
        };
        let Some(replies) = cx.ports.links.get(link).map(|state| &state.replies) else { return };
        let has_delayed = replies.admission.has_delayed();
        // A write that overtook an earlier one of its lane would only be answered with a gap.
        if !has_delayed || replies.admission.delayed_groups().all(|other| other != group) {
            if kind != OpKind::Command
                || !may_return_data(write.body)
                || !cx.groups.get(group.0).is_some_and(|group| group.raft().is_leader())
            {
                return self.submit_write(cx, storage, group, kind, write);
            }
            let would_expire = |group: &Group| {
                group.is_stalled()
                    && replies
                        .admission
                        .expects_large_reply(group.returnable_bytes(write.body), &cx.ports.limits)
            };
            if !has_delayed
                && cx.ports.admits_writes(link)
                && !cx.groups.get(group.0).is_some_and(would_expire)
            {
                return self.submit_with_reservation(cx, storage, link, group, write);
            }
        }
        let Submission { session, seq, acked, .. } = write;
        let delayed = DelayedWrite { id, kind, session, seq, acked, body: write.body.to_vec() };
        if !cx.ports.links.get_mut(link).is_some_and(|state| state.replies.admission.delay(group, delayed)) {
            cx.ports.reply(write.origin, Status::Busy);
        }
        self.admit_delayed_writes(cx, storage, link);
    }

    /// Ends the reservations of a link's answered writes, and submits the delayed writes that have room now.
    #[inline(never)]
    pub(super) fn admit_delayed_writes(&mut self, cx: &mut Context, storage: &Storage, link: u64) {
        let Some(state) = cx.ports.links.get_mut(link) else { return };
        let is_done = |id: GroupId, batch| cx.groups.get(id.0).is_none_or(|group| group.is_batch_done(batch));
        state.replies.admission.end_reservations(is_done);
        while cx.ports.admits_writes(link)
            && let Some(state) = cx.ports.links.get_mut(link)
            && let Some((group, writes)) =
                state.replies.admission.take_delayed(|id| cx.groups.get(id.0).is_some_and(Group::is_stalled))
        {
            cx.time.mark_active();
            for DelayedWrite { id, kind, session, seq, acked, body } in writes {
                let origin = Origin::Link { link, id };
                let write = Submission { origin, session, seq, acked, is_after_queued: false, body: &body };
                match kind == OpKind::Command && may_return_data(&body) {
                    true => self.submit_with_reservation(cx, storage, link, group, write),
                    false => self.submit_write(cx, storage, group, kind, write),
                }
            }
        }
    }

    #[inline(never)]
    fn submit_with_reservation(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        link: u64,
        id: GroupId,
        write: Submission<'_>,
    ) {
        self.submit_write(cx, storage, id, OpKind::Command, write);
        // Behind an overdue script the write was refused.
        let group = cx.groups.get(id.0).filter(|group| group.overdue_script().is_none());
        if let Some((state, group)) = cx.ports.links.get_mut(link).zip(group) {
            let key_bytes = group.returnable_bytes(write.body);
            state.replies.admission.reserve(id, group.last_batch(), key_bytes, &cx.ports.limits);
        }
    }
}
