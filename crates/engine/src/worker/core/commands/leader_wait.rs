//! Lets the commands of the node's own port wait while their partition is between two leaders.
//!
//! Every leadership transfer has a moment in which a node can name no leader, and so has the start of a new node. The
//! commands are [deferred](crate::worker::deferred) until they can be executed or redirected. A partition that has long
//! had no leader refuses them at once, because each would hold up the later replies of its connection.

use crate::shard::backup::is_backup_request;
use crate::shard::{Access, Group, Origin, Submission};
use crate::worker::core::Context;
use crate::worker::deferred::{DeferredCommand, Destination};
use ringfort_wire::GroupId;
use ringfort_wire::leads::LeaderTerm;

/// Whether a command for one of this worker's groups should wait for the next leader.
#[inline]
pub(super) fn awaits_leader(cx: &Context, id: GroupId, access: Access) -> bool {
    let group = cx.groups.get(id.0);
    !group.is_some_and(|group| group.can_serve_or_redirect(access)) && expects_leader(cx, id, group)
}

#[cold]
fn expects_leader(cx: &Context, id: GroupId, group: Option<&Group>) -> bool {
    let (Some(partition), Some(map)) = (id.partition(), &cx.ports.map) else { return false };
    let term = group.map(|group| LeaderTerm { incarnation: group.incarnation(), term: group.raft().term() });
    cx.shared.leaders.is_changing(partition, term, map)
}

/// Defers a read whose group has lost its leader since the read joined the turn's batch. Returns whether it did.
#[inline]
pub(super) fn defer_leaderless_read(
    cx: &mut Context,
    id: GroupId,
    read: &Submission<'_>,
    access: Access,
) -> bool {
    let must_wait = matches!(read.origin, Origin::Client { .. } | Origin::Gather { .. })
        && awaits_leader(cx, id, access)
        && !is_backup_request(read.body);
    if must_wait {
        let to = Destination { splits: cx.splits, group: id };
        let command = DeferredCommand::new(read.origin, access, read.body, cx.ports.now_us);
        cx.ports.deferred.push_returned(to, command);
    }
    must_wait
}
