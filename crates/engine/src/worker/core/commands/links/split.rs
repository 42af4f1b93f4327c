//! The node's end of request links when the partitions split (`docs/internals/splits.md#proxies`).
//!
//! # Invariants
//! - A request is executed only by a group of the count that it names.

use crate::clock::Now;
use crate::shard::split::LateRequest;
use crate::shard::{Origin, Ports as _, Submission};
use crate::worker::core::{Commands, Context, Hubs, Reporting};
use ringfort_ring::PartitionId;
use ringfort_session::Host as _;
use ringfort_wire::entry::OpKind;
use ringfort_wire::map::split::{children_of, splits_of, without_splits};
use ringfort_wire::request::{Request, RequestKind, Status};
use ringfort_wire::{ClusterMap, GroupId, WireError};

impl Commands {
    /// Rejects the requests that have not reached their groups, whose ids are about to name other partitions.
    pub(crate) fn split_links(
        &mut self,
        cx: &mut Context,
        hubs: &mut Hubs,
        reporting: &mut Reporting,
        new: &ClusterMap,
        now: Now,
    ) {
        self.decline_many(cx, now);
        let mut origins = self.batch.take_reads_of_links();
        for link in cx.ports.links.keys() {
            let waiting = cx.ports.links.get_mut(link).map(|state| state.replies.take_waiting());
            origins.extend(waiting.into_iter().flatten().map(|id| Origin::Link { link, id }));
        }
        origins.into_iter().for_each(|origin| cx.ports.reply(origin, Status::NotHere(new.epoch)));
        hubs.forget_steps();
        reporting.announcements().forget_sizes();
    }
}

/// Whether the other end of every link has nothing open, and starts nothing until this attempt has ended.
pub(crate) fn are_links_quiet(cx: &Context, attempt: u64) -> bool {
    cx.ports.links.values().all(|link| link.quiet_attempt >= attempt)
}

pub(super) fn handle_quiet(cx: &mut Context, link: u64, body: &[u8]) -> Result<(), WireError> {
    let attempt = body.try_into().map_err(|_| WireError::Malformed("number of a split"))?;
    if let Some(state) = cx.ports.links.get_mut(link) {
        state.quiet_attempt = u64::from_le_bytes(attempt);
    }
    Ok(())
}

/// Answers a request that names none of this worker's count of partitions.
///
/// A request of a newer count needs no queue here: its lane resends it as soon as the child's leader announces itself.
#[cold]
pub(super) fn answer_other_count(cx: &mut Context, origin: Origin, request: &Request<'_>) {
    let Request { partition: PartitionId(number), kind, session, seq, acked, command: body, .. } = *request;
    let first_child = cx.view.map().and_then(|map| first_child(number, map));
    let Some(group) = first_child.and_then(|child| cx.groups.get(GroupId::of(child).0)) else {
        return cx.ports.reply(origin, Status::NotHere(cx.shared.epoch()));
    };
    let late = match kind {
        RequestKind::Read => LateRequest::Read,
        RequestKind::Write => LateRequest::Write(OpKind::Command),
        RequestKind::OpenSession => LateRequest::Write(OpKind::OpenSession),
        RequestKind::Skip => LateRequest::Write(OpKind::Skip),
    };
    let submission = Submission { origin, session, seq, acked, is_after_queued: false, body };
    group.answer_late(splits_of(number), late, &submission, &mut cx.ports);
}

/// The partition that has the first slot of the one that `number` names; `None` if the map has never had that one.
fn first_child(number: u16, map: &ClusterMap) -> Option<PartitionId> {
    let parent = without_splits(number);
    let count = map.partitions_after(splits_of(number)).filter(|count| parent < count.get())?;
    children_of(PartitionId(parent), count, map.partitions).next()
}
