//! The option CLAIM of XREADGROUP, which delivers idle pending entries before new ones.

use super::{
    group::{Visit, count_delivery},
    replies::entry_steps,
};
use crate::{
    task::{CHANGE, Call, Pace, SEARCH},
    types::stream::{Group, Groups, Stream, StreamId},
};

/// Steps to find the entry that has been idle longest, and to assign it to a consumer.
const CLAIM: usize = 7 * CHANGE;
/// Steps to find a pending entry and add it to the time index.
const INDEXING: usize = 3 * SEARCH + CHANGE;

/// Estimates the steps of [`claim`]. COUNT does not bound them, because any number of idle entries may have been deleted.
pub(super) fn steps(stream: &Stream, group: &Group, idle_ms: u64, count: usize, now_ms: u64) -> usize {
    let len = stream.claimable_len(group, idle_ms, now_ms);
    len * (CLAIM + if group.has_time_index { 0 } else { INDEXING }) + len.min(count) * entry_steps(stream)
}

/// Claims and writes up to `count` entries that have been idle for `idle_ms`, the longest idle first. Returns their number.
pub(super) async fn claim(
    stream: &mut Stream,
    visit: &mut Visit<'_>,
    idle_ms: u64,
    count: usize,
    call: &mut Call<'_>,
) -> usize {
    if !visit.group.has_time_index {
        build_time_index(&mut stream.groups, &mut visit.group, &mut call.pace).await;
    }
    call.pace.spend(2 * SEARCH).await;
    let (now_ms, mut len) = (visit.now_ms(), 0);
    // Count the entries first: a claimed one moves behind them, where it would be idle enough for `CLAIM 0` again.
    for _ in 0..stream.groups.idle_len(&visit.group, idle_ms, now_ms) {
        let Some(pending) = stream.groups.longest_idle(&visit.group).filter(|_| len < count) else { break };
        call.pace.spend(CLAIM).await;
        let Some(entry) = stream.entries.entry(pending.id) else {
            stream.groups.mark_deleted(&visit.group, &pending);
            continue;
        };
        if !call.has_room_for(entry.reply_bytes_max()) {
            break;
        }
        visit.take(&mut stream.groups, pending.id, now_ms, count_delivery(pending.deliveries, visit.rules));
        call.write_entry_with_history(&entry, pending.idle_ms(now_ms).min(now_ms), pending.deliveries).await;
        len += 1;
    }
    len
}

async fn build_time_index(groups: &mut Groups, group: &mut Group, pace: &mut Pace) {
    let mut from = Some(StreamId::MIN);
    while let Some(pending) = from.and_then(|from| groups.pending_from(group, None, from).1.next()) {
        groups.update_time_index(group, None, Some(&pending));
        from = pending.id.successor();
        pace.spend(INDEXING).await;
    }
    group.has_time_index = true;
}
