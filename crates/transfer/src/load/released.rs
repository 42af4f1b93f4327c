//! Recognises the pending entries that XNACK had released when a backup was written.
//!
//! Servers before Redis 8.8 need an owner for each pending entry, so a backup gives these to a last consumer of their
//! group that was never seen.

use ringfort_rdb::{StreamGroup, StreamPending, Value};
use ringfort_store::VALUE_BYTES_MAX;

use super::Content;
use super::commands::{PENDING_BYTES, skeleton_bytes};

/// Removes such consumers from a stream, and releases their entries. If the entries are too many for one RESTORE they keep
/// their owner, and still are the first that any claim takes.
pub(super) fn restore(value: &mut Content) {
    let Content::Plain(Value::Stream(stream)) = value else { return };
    let owned = |group: &StreamGroup| {
        added_owner(group).map_or(0, |owner| group.pending.iter().filter(|it| it.consumer == owner).count())
    };
    let len: usize = stream.groups.iter().map(owned).sum();
    if len == 0 || skeleton_bytes(stream) + len * PENDING_BYTES > VALUE_BYTES_MAX {
        return;
    }
    for group in &mut stream.groups {
        let Some(owner) = added_owner(group) else { continue };
        group.consumers.pop();
        for pending in group.pending.iter_mut().filter(|pending| pending.consumer == owner) {
            pending.consumer = StreamPending::RELEASED;
        }
    }
}

/// The index of the consumer that a backup has added to a group.
fn added_owner(group: &StreamGroup) -> Option<usize> {
    let (last, others) = group.consumers.split_last()?;
    (last.seen_ms == 0 && last.name.starts_with(b"released")).then_some(others.len())
}
