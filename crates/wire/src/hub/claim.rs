//! How the wait entry of an XREADGROUP carries the idle time of its option CLAIM: in `after`, behind the stream ID.

/// The `after` of a wait for followers that counts the leader's own disk instead: 1 once all applied entries are synced.
pub const SYNCED_LOG: &[u8] = b"sync";

/// Precedes the idle time, which has 8 bytes. Its zero byte ends the ID, also for a node that knows no CLAIM.
const MARK: &[u8] = b"\0claim";

/// Returns the `after` of a wait entry for a consumer group.
pub fn encode_group_wait(id: &[u8], claim_idle_ms: Option<u64>) -> Vec<u8> {
    // Drop what follows a zero byte in the client's ID, so that it cannot pass for the mark.
    let id = id.split(|byte| *byte == 0).next().unwrap_or_default();
    claim_idle_ms.map_or_else(|| id.to_vec(), |ms| [id, MARK, &ms.to_le_bytes()].concat())
}

/// Returns the ID and the idle time that [`encode_group_wait`] was given.
pub fn decode_group_wait(after: &[u8]) -> (&[u8], Option<u64>) {
    let marked = after.split_last_chunk().and_then(|(rest, ms)| Some((rest.strip_suffix(MARK)?, ms)));
    marked.map_or((after, None), |(id, ms)| (id, Some(u64::from_le_bytes(*ms))))
}
