//! Stops working for a client whose large reply the proxy has cancelled.
//!
//! That client has usually left or has no room, so the proxy would discard the replies to its other reads too. Those reads
//! would still be executed one large reply at a time, and hold credit that other clients wait for. So the node refuses them.
//! If the client is still there, the proxy sends them again, one command at a time.

use crate::shard::{Origin, Ports as _};
use crate::worker::core::Context;
use ringfort_session::TOO_MANY_LARGE;
use ringfort_wire::request::{Status, connection_of};

/// Drops the rest of large reply `id`, and refuses the reads of its connection that are parked with a large reply, or
/// wait in a group behind a delayed read.
#[cold]
pub(super) fn drop_unwanted(cx: &mut Context, link: u64, id: u64) {
    // This comes first, because a dropped reply no longer shows which group has reads behind it.
    refuse_delayed_reads(cx, link, id);
    cx.ports.drop_rest(link, id);
}

fn refuse_delayed_reads(cx: &mut Context, link: u64, id: u64) {
    let (Some(state), Some(connection)) = (cx.ports.links.get_mut(link), connection_of(id)) else {
        return;
    };
    let (groups, refusal) = (state.replies.delayed_groups_of(connection), Status::Refused(TOO_MANY_LARGE));
    for id in state.replies.take_parked_large_of(connection) {
        cx.ports.reply(Origin::Link { link, id }, refusal);
    }
    for group in groups {
        let Some(group) = cx.groups.get_mut(group.0) else { continue };
        for origin in group.take_reads_of_connection(Origin::Link { link, id }) {
            cx.ports.reply(origin, refusal);
        }
    }
}
