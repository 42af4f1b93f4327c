//! The *time index* of a group: its pending entries in the order in which XREADGROUP CLAIM takes them. Released entries
//! come first, then the others by the time of their last delivery.
//!
//! A group gets the index with its first CLAIM, so that other groups do not pay for it. An entry that was deleted while
//! pending leaves the index when a CLAIM meets it. Otherwise every CLAIM would pass over it again, and it would wake
//! blocked consumers for ever.

use super::{BY_TIME, Group, Groups, Pending, StreamId, key};

impl Groups {
    /// Number of entries in a group's time index that have been idle for at least `idle_ms`. As in Redis, a released entry
    /// counts as delivered at time 0. O(log n).
    pub(crate) fn idle_len(&self, group: &Group, idle_ms: u64, now_ms: u64) -> usize {
        let Some(until_ms) = now_ms.checked_sub(idle_ms) else { return 0 };
        let rank = |time: u64| {
            let first = key(&[BY_TIME, group.number], &time.to_be_bytes());
            self.rows.rank(|key| *key < *first)
        };
        (rank(indexed_time(until_ms).saturating_add(1)) - rank(0)) as usize
    }

    /// The first entry of a group's time index.
    pub(crate) fn longest_idle(&self, group: &Group) -> Option<Pending> {
        let (tail, _) = self.under(&[BY_TIME, group.number], &[]).1.next()?;
        self.pending(group, StreamId::from_be_bytes(*tail.last_chunk()?))
    }

    /// Takes an entry that the stream no longer has out of the time index. It stays pending.
    pub(crate) fn mark_deleted(&mut self, group: &Group, pending: &Pending) {
        self.put_pending(group, &Pending { is_deleted: true, ..*pending });
    }

    /// Replaces the row of a pending entry in the time index.
    pub(crate) fn update_time_index(&mut self, group: &Group, old: Option<&Pending>, new: Option<&Pending>) {
        if let Some(old) = old {
            self.rows.swap(&key_of(group, old), None, |_| ());
        }
        if let Some(new) = new.filter(|new| !new.is_deleted) {
            self.rows.swap(&key_of(group, new), Some(&[]), |_| ());
        }
    }
}

fn key_of(group: &Group, pending: &Pending) -> Vec<u8> {
    let time = if pending.is_released() { 0 } else { indexed_time(pending.delivered_ms) };
    let tail = [time, pending.serial, pending.id.ms, pending.id.seq].map(u64::to_be_bytes);
    key(&[BY_TIME, group.number], tail.as_flattened())
}

/// The time of a delivery in the index, where 0 is kept for released entries.
fn indexed_time(delivered_ms: u64) -> u64 {
    delivered_ms.saturating_add(1)
}
