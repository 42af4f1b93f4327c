//! A partition's snapshot format: a head with the machine's own state, followed by the store's keys.

use super::awaited::AwaitedKeys;
use super::unconfirmed_runs::UnconfirmedRuns;
use super::{Decisions, LastNumbers, PartitionMachine, Purpose, Queues, Scripts, Sessions, SplitState};
use crate::shard::SnapshotError;
use bytes::Bytes;
use core::ops::Range;
use ringfort_resp::{Rules, level};
use ringfort_ring::ImpliedTags;
use ringfort_store::{LockTokens, MemoryLimit, PartialDigest, Restorer, Store};
use ringfort_wire::feed::History;
use ringfort_wire::frame::{Reader, WireError, put_bytes};

/// Least bytes of the head that one call writes. Only large replies and transactions make a head longer.
const HEAD_PIECE_BYTES_MIN: usize = 64 << 10;

impl PartitionMachine {
    /// Starts a snapshot of the current state. Writes may continue while it is being produced.
    ///
    /// Layout: length of the head (4 bytes, never 0), the head, the keys. Above the first feature level, a 0 (4) and
    /// the level (2) come first.
    pub fn snapshot_begin(&mut self) {
        let head = self.encode_head(Purpose::Snapshot);
        let mut framing = Vec::new();
        if self.rules.marks_formats() {
            framing.extend_from_slice(&[0; 4]);
            framing.extend_from_slice(&self.rules.level().to_le_bytes());
        }
        framing.extend_from_slice(&(head.iter().map(Bytes::len).sum::<usize>() as u32).to_le_bytes());
        self.snapshot_head = std::iter::once(framing.into()).chain(head).collect();
        self.store.snapshot_begin(self.rules);
    }

    /// Appends roughly `bytes` bytes of the snapshot to `out`. Returns `true` when it is complete.
    pub fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        let mut room = bytes.max(HEAD_PIECE_BYTES_MIN);
        while let Some(mut piece) = self.snapshot_head.pop_front() {
            if piece.len() > room {
                out.extend_from_slice(&piece.split_to(room));
                self.snapshot_head.push_front(piece);
                return false;
            }
            out.extend_from_slice(&piece);
            room -= piece.len();
        }
        self.store.snapshot_next(bytes, out)
    }

    /// Aborts the snapshot.
    pub(crate) fn snapshot_abort(&mut self) {
        self.snapshot_head.clear();
        self.store.snapshot_abort();
    }

    /// Computes [`PartitionMachine::digest`] in slices; see [`Store::digest_next`].
    pub(crate) fn digest_next(&self, partial: &mut PartialDigest, steps: &mut usize) -> Option<u64> {
        Some(self.store.digest_next(partial, steps)? ^ self.head_digest())
    }

    pub(super) fn head_digest(&self) -> u64 {
        let pieces = self.encode_head(Purpose::Digest);
        pieces.iter().fold(0, |digest, piece| twox_hash::XxHash3_64::oneshot_with_seed(digest, piece))
    }

    /// Encodes the head in pieces, so that the commands of transactions are not copied. They hold, in this order:
    ///
    /// - from level 7 on, the length (4) and the bytes of the waiting writes and of the decisions;
    /// - log time (8 bytes);
    /// - from level 2 on, the part of it that is due to clock jumps (8);
    /// - from level 10 on, the latest log time from which the partition has returned (8);
    /// - the sessions ([`Sessions::encode`]);
    /// - from level 5 on, the last index (8), the time until which watch versions are kept (8),
    ///   their length (4) and the watch versions;
    /// - from level 6 on, the scripts ([`Scripts::encode`]);
    /// - from level 7 on, the size that is reserved for scripts and transactions (8), the
    ///   version (8), the set (4) and the writers (8) of the following databases, the [places of imports](Self::encode_import_places), the
    ///   tokens of locks ([`LockTokens::encode`]), the queues ([`Queues::encode`]) and the decisions ([`Decisions::encode`]);
    /// - from level 11 on, the staged pieces of very large writes;
    /// - from level 8 on, the seal and the remains ([`SplitState::encode`]);
    /// - from level 9 on, the history ([`History::encode`]) and the set of loading databases (4);
    /// - from level 9 on, the numbers of the runs that have published ([`LastNumbers::encode`]);
    /// - from level 10 on, those that are not confirmed ([`UnconfirmedRuns::encode`]);
    /// - from level 10 on, the set of databases that are being restored (4), and the awaited keys ([`AwaitedKeys::encode`]);
    /// - the memory limit, unless it is the default.
    fn encode_head(&self, purpose: Purpose) -> Vec<Bytes> {
        let (mut pieces, mut fields) = (Vec::new(), Vec::new());
        let out = &mut fields;
        out.extend_from_slice(&self.log_time_ms.to_le_bytes());
        if self.rules.ignores_clock_jumps() {
            out.extend_from_slice(&self.clock_jumps_ms.to_le_bytes());
        }
        if self.rules.returns_time() {
            out.extend_from_slice(&self.returned_from_ms.to_le_bytes());
        }
        self.sessions.encode(self.rules, purpose, out);
        if self.rules.has_watch() {
            out.extend_from_slice(&self.index.to_le_bytes());
            out.extend_from_slice(&self.tracked_until_ms.to_le_bytes());
            let mut watch_versions = Vec::new();
            self.store.encode_watch_versions(&mut watch_versions);
            put_bytes(out, &watch_versions);
        }
        if self.rules.has_scripts() {
            self.scripts.encode(self.rules, out);
        }
        if self.rules.stores_coordination() {
            out.extend_from_slice(&self.reserved_bytes.to_le_bytes());
            out.extend_from_slice(&self.following_version.to_le_bytes());
            out.extend_from_slice(&self.store.following().to_le_bytes());
            out.extend_from_slice(&self.import_writers.to_le_bytes());
            self.encode_import_places(out);
            self.store.lock_tokens().encode(out);
            self.queues.encode(out, &mut pieces);
            self.decisions.encode(self.rules, out, &mut pieces);
            if self.rules.shares_holds() {
                self.queues.staged.encode(out, &mut pieces);
            }
            let bodies_len = pieces.iter().map(Bytes::len).sum::<usize>() as u32;
            pieces.insert(0, Bytes::copy_from_slice(&bodies_len.to_le_bytes()));
        }
        if self.rules.has_splits() {
            self.split.encode(self.rules, purpose, out);
        }
        if self.rules.keeps_history() {
            self.history.encode(out);
            out.extend_from_slice(&self.store.loading().to_le_bytes());
        }
        if self.rules.orders_messages() {
            self.last_numbers.encode(out);
        }
        if self.rules.keeps_unconfirmed_runs() {
            self.unconfirmed_runs.encode(out);
        }
        if self.rules.has_restore_claims() {
            out.extend_from_slice(&self.store.restoring().to_le_bytes());
        }
        if self.rules.reserves_keys() {
            self.awaited.encode(out);
        }
        if *self.store.limit() != MemoryLimit::default() {
            out.extend_from_slice(&self.store.limit().encode());
        }
        pieces.push(fields.into());
        pieces
    }

    /// Decodes the head. Returns the encoded watch versions, which must wait until the store is restored.
    fn decode_head<'a>(&mut self, head: &'a [u8]) -> Result<&'a [u8], WireError> {
        let mut r = Reader::new(head, "snapshot head");
        let bodies = &mut if self.rules.stores_coordination() { r.bytes()? } else { &[] };
        self.log_time_ms = r.u64()?;
        if self.rules.ignores_clock_jumps() {
            self.clock_jumps_ms = r.u64()?;
        }
        if self.rules.returns_time() {
            self.returned_from_ms = r.u64()?;
        }
        // The idle clock of sessions is ahead of the log time only after a return.
        if self.returned_from_ms == 0 && self.idle_clock_ms() > self.log_time_ms {
            return Err(r.malformed());
        }
        self.sessions = Sessions::decode(&mut r, self.rules)?;
        let mut watch_versions = &[][..];
        if self.rules.has_watch() {
            (self.index, self.tracked_until_ms, watch_versions) = (r.u64()?, r.u64()?, r.bytes()?);
            self.run_index = self.index;
        }
        if self.rules.has_scripts() {
            self.scripts = Scripts::decode(self.rules, &mut r)?;
        }
        if self.rules.stores_coordination() {
            (self.reserved_bytes, self.following_version) = (r.u64()?, r.u64()?);
            self.store.set_following(r.u32()?);
            self.import_writers = r.u64()?;
            self.decode_import_places(&mut r)?;
            let tokens = LockTokens::decode(&r.array::<{ LockTokens::BYTES }>()?);
            self.store.set_lock_tokens(tokens.ok_or_else(|| r.malformed())?);
            (self.queues, self.decisions) =
                (Queues::decode(&mut r, bodies, self.index)?, Decisions::decode(&mut r, self.rules, bodies)?);
            if self.rules.shares_holds() {
                self.queues.staged = super::distributed::Staged::decode(&mut r, bodies)?;
            }
        }
        if self.rules.has_splits() {
            self.split = SplitState::decode(&mut r, self.rules)?;
        }
        if self.rules.keeps_history() {
            self.history = History::decode(&mut r)?;
            self.store.set_loading(r.u32()?);
        }
        if self.rules.orders_messages() {
            self.last_numbers = LastNumbers::decode(&mut r)?;
        }
        if self.rules.keeps_unconfirmed_runs() {
            self.unconfirmed_runs = UnconfirmedRuns::decode(&mut r)?;
        }
        if self.rules.has_restore_claims() {
            self.store.set_restoring(r.u32()?);
        }
        if self.rules.reserves_keys() {
            self.awaited = AwaitedKeys::decode(&mut r)?;
        }
        if !r.is_empty() {
            let error = r.malformed();
            self.store.set_limit(MemoryLimit::decode(r.rest()).ok_or(error)?);
        }
        Ok(watch_versions)
    }

    /// Creates a restorer that reads a snapshot into a new state for the same slots.
    pub fn restorer(&self) -> MachineRestorer {
        let tags = self.store.implied_tags().clone();
        MachineRestorer { slots: self.slots, tags, head: Vec::new(), watch_versions: Vec::new(), body: None }
    }
}

/// Restores a snapshot from chunks of any size.
#[derive(Debug)]
pub struct MachineRestorer {
    slots: (u16, u16),
    /// A snapshot does not repeat the list of the cluster map. One with a key in another slot is refused.
    tags: ImpliedTags,
    /// The bytes of the head received so far. Empty once the head is decoded.
    head: Vec<u8>,
    watch_versions: Vec<u8>,
    /// The machine without its keys, and the restorer that builds its store. `None` until the head is decoded.
    body: Option<(PartitionMachine, Restorer)>,
}

impl MachineRestorer {
    /// Consumes the next chunk.
    ///
    /// # Errors
    /// The snapshot is malformed or from a later version.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        if let Some((_, store)) = &mut self.body {
            return Ok(store.push(bytes)?);
        }
        // Buffer until the head is complete. Whatever follows it in the chunk belongs to the store.
        self.head.extend_from_slice(bytes);
        let Some((level, head)) = split_head(&self.head) else { return Ok(()) };
        if level::NEWEST < level {
            return Err(SnapshotError::NewerLevel(level));
        }
        let rules = Rules::at(level);
        let mut machine = PartitionMachine { rules, ..PartitionMachine::new(self.slots.0, self.slots.1) };
        self.watch_versions = machine.decode_head(&self.head[head.clone()])?.to_vec();
        let mut store = Store::restorer(self.slots.0, self.slots.1, rules);
        store.set_implied_tags(&self.tags);
        store.set_limit(*machine.store.limit(), machine.log_time_ms);
        store.push(&self.head[head.end..])?;
        self.body = Some((machine, store));
        self.head = Vec::new();
        Ok(())
    }

    /// Like [`Restorer::take_keys`]. Besides those keys, the result has only the log time and the loading databases.
    pub(crate) fn take_keys(&mut self, bytes_min: u64) -> Option<PartitionMachine> {
        let (machine, restorer) = self.body.as_mut()?;
        let mut store = restorer.take_keys(bytes_min)?;
        store.set_following(machine.store.following());
        store.set_loading(machine.store.loading());
        Some(PartitionMachine { store, log_time_ms: machine.log_time_ms, ..machine.emptied() })
    }

    /// Returns the restored state.
    ///
    /// # Errors
    /// The snapshot is incomplete or malformed.
    pub fn finish(self) -> Result<PartitionMachine, SnapshotError> {
        let (mut machine, store) = self.body.ok_or(SnapshotError::Truncated)?;
        let (tokens, following) = (*machine.store.lock_tokens(), machine.store.following());
        let loading = machine.store.loading();
        let restoring = machine.store.restoring();
        let import_places = machine.store.import_places().clone();
        machine.store = store.finish()?;
        machine.store.set_import_places(import_places);
        machine.store.set_lock_tokens(tokens);
        machine.store.set_following(following);
        machine.store.set_index(machine.index);
        machine.store.set_rules(machine.rules);
        machine.store.set_loading(loading);
        machine.store.set_restoring(restoring);
        machine.name_awaited_keys();
        match machine.store.decode_watch_versions(&self.watch_versions) {
            true => Ok(machine),
            false => Err(SnapshotError::WatchVersions),
        }
    }
}

/// The feature level of a snapshot and the byte range of its head; `None` until the whole head has arrived.
fn split_head(bytes: &[u8]) -> Option<(u16, Range<usize>)> {
    let number = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let (level, at) = match number(0)? {
        0 => (u16::from_le_bytes(*bytes.get(4..)?.first_chunk()?), 6),
        _ => (level::FIRST, 0),
    };
    let head = at + 4..at + 4 + number(at)?;
    (head.end <= bytes.len()).then_some((level, head))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_state_keeps_the_implied_tags() {
        let tags = ImpliedTags::new(["jobs:"]).unwrap();
        let mut machine = PartitionMachine::new(0, 0).with_implied_tags(&tags);
        machine.pass_through_snapshot();
        assert_eq!(machine.store().implied_tags(), &tags);
    }
}
