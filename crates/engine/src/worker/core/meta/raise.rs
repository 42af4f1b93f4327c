//! Raises a cluster that is below [`OLDEST_SERVED`], where its partitions get no leader of this version.
//!
//! A raise ends the way back, so it waits while a member runs an older version. Unlike `ringfort upgrade --finish`, it does
//! not wait for a member that is down: a cluster with one dead node would then never open.

use super::reports::queue_meta_write;
use crate::clock::Now;
use crate::shard::raft::TICK_MS;
use crate::worker::core::Context;
use ringfort_resp::level::OLDEST_SERVED;
use ringfort_wire::{GroupId, MetaChange};
use std::sync::atomic::Ordering;

/// How long there must be no sign of an older node. One that runs tries to connect every 500 ms.
const QUIET_MS: u64 = 2_000;

/// On the meta group's leader, proposes [`OLDEST_SERVED`] if the map is below it and no older node runs.
pub(crate) fn raise_old_level(cx: &mut Context, now: Now) {
    let Some(map) = cx.ports.map.as_ref().filter(|map| map.feature_level < OLDEST_SERVED) else {
        return;
    };
    let Some(meta) = cx.groups.get(GroupId::META.0) else { return };
    let mut has_silent_member = false;
    for node in map.nodes.iter().filter(|node| node.id != cx.options.node && node.store_id != 0) {
        match cx.ports.peers.level(&node.id) {
            Some(known) if known < cx.options.limits.feature_level => cx.shared.note_older_node(now),
            Some(_) => {}
            None => has_silent_member = true,
        }
    }
    // An older node may not have tried to connect since this process started.
    let is_too_early = has_silent_member && cx.time.ticks() < QUIET_MS / TICK_MS;
    let seen_us = cx.shared.older_node_seen_us.load(Ordering::Relaxed);
    let has_older_node = seen_us != 0 && now.boot_us < seen_us + QUIET_MS * 1000;
    // Wait for the entries of earlier leaders, one of which may be the raise.
    let is_idle = meta.raft().is_own_term_applied() && !meta.has_inflight() && !meta.has_proposable();
    if is_idle && !is_too_early && !has_older_node {
        queue_meta_write(cx, &MetaChange::Level(OLDEST_SERVED).to_json());
    }
}
