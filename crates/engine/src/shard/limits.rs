//! Limits on a replica's queues and work in flight. Replicas need not agree on them, since none affects replicated
//! state.
//!
//! A real process uses the defaults, or less if its memory is small. The simulator derives smaller ones from its seed, so that rare cases (a full
//! queue, entries that are no longer cached, a snapshot in many pieces) happen all the time.

use super::raft;

/// The bounds of one replica, and of the links of its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The newest feature level that the process knows.
    pub feature_level: u16,
    /// Most entries that a leader has proposed and not yet seen committed.
    pub inflight_entries: usize,
    /// Size at which queued writes are split into several entries. A single write may be larger.
    pub entry_bytes: usize,
    /// Most bytes of writes that may wait to be proposed. Further writes are answered `Busy`. A link to a peer
    /// that does not read holds as many bytes of messages.
    pub queue_bytes: usize,
    /// Most entries by which a transferee may lag.
    pub behind: u64,
    /// Ticks that a replica leads before it returns leadership to the preferred replica.
    pub return_ticks: u64,
    /// Ticks between two heartbeats of a leader that rests. They carry its fingerprint, and nothing else may need them.
    pub slow_beat_ticks: u64,
    /// Most append messages in flight to one follower.
    pub inflight_messages: usize,
    /// Most bytes of entries in one append message; one entry alone may be larger.
    pub message_bytes: u64,
    /// Most bytes of committed entries that one round applies.
    pub committed_bytes: u64,
    /// Steps in one slice of a long command. A step is about the work of visiting one element.
    pub turn_steps: usize,
    /// Bytes of recent entries that are kept in memory.
    pub cache_bytes: usize,
    /// Log size up to which an empty replica is sent the log instead of a snapshot.
    pub seed_log_bytes: u64,
    /// Bytes of a snapshot that are read in one turn.
    pub snapshot_step_bytes: usize,
    /// Most incoming snapshots that a worker restores while it receives them. Others wait in their files until they are
    /// complete, and are then restored one at a time.
    pub restores_at_once: usize,
    /// Most memory for the states that they restore beside the old ones, if the node has that much free.
    pub restored_bytes: u64,
    /// Bytes of unsent small replies on a proxy's link at which its reads wait and its socket is no longer read.
    pub reply_room_bytes: usize,
    /// Size from which a reply counts as large. A link carries one large read reply at a time.
    pub large_reply_bytes: usize,
    /// Most unacknowledged parts of large replies on a link. This bounds what a small reply must queue behind.
    pub parts_ahead: usize,
}

impl Limits {
    /// The limits of a real process.
    pub(crate) const USUAL: Self = Self {
        feature_level: ringfort_resp::level::NEWEST,
        inflight_entries: super::INFLIGHT_MAX,
        entry_bytes: super::ENTRY_BYTES,
        queue_bytes: super::QUEUE_BYTES_MAX,
        behind: super::BEHIND_MAX,
        return_ticks: super::RETURN_TICKS,
        slow_beat_ticks: 10_000 / raft::TICK_MS,
        inflight_messages: raft::INFLIGHT_MESSAGES_MAX,
        message_bytes: raft::MESSAGE_BYTES_MAX,
        committed_bytes: raft::COMMITTED_BYTES_MAX,
        turn_steps: 2048,
        cache_bytes: raft::CACHE_BYTES_MAX,
        seed_log_bytes: raft::SEED_LOG_BYTES_MAX,
        snapshot_step_bytes: 64 << 10,
        restores_at_once: 4,
        restored_bytes: u64::MAX,
        reply_room_bytes: 8 << 20,
        large_reply_bytes: 64 << 10,
        parts_ahead: 3,
    };

    /// The limits of a worker that has `memory_bytes` for its data and all else. From 2 GiB on, they are the usual ones.
    pub fn within(memory_bytes: u64) -> Self {
        let memory = memory_bytes.clamp(128 << 20, 2 << 30) as usize;
        let scaled = |usual: usize| usual / 2048 * (memory >> 20);
        Self {
            queue_bytes: scaled(Self::USUAL.queue_bytes),
            cache_bytes: scaled(Self::USUAL.cache_bytes),
            reply_room_bytes: scaled(Self::USUAL.reply_room_bytes),
            ..Self::USUAL
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::USUAL
    }
}
