//! WATCH in a partition, and EXEC's check of the watched keys.
//!
//! A partition does not track watching clients. WATCH returns the index of the last entry, and EXEC asks the store's
//! watch versions whether the key has changed since. These are replicated, so a failover in between is harmless. They
//! add a cost to every write, so they are kept only for a while after a `Track` operation, which the leader logs when a
//! WATCH needs one.
//!
//! A `Track` names the watched keys, and each of them gets a version of its own.

use crate::shard::machine::{MALFORMED, PartitionMachine, ReadOutcome, parse};
use ringfort_resp::{Command, ReplyWriter};
use ringfort_store::{Name, Store};
use ringfort_wire::frame::Reader;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

/// Minimum log time for which a WATCH stays valid. Watch versions are kept up to twice as long, so that few `Track`
/// operations are needed.
pub(in crate::shard::machine) const WATCH_MS: u64 = 300_000;

/// Steps charged to the turn for each name of a `Track`.
const NAME_STEPS: usize = 16;

/// Most operations that one WATCH logs to remove expired fields. Each removes up to 64 fields of one hash.
const FIELD_DELETIONS_MAX: usize = 256;

impl PartitionMachine {
    /// Most keys of one WATCH. If a new generation starts between its `Track` and its answer, the WATCH needs another
    /// `Track`. This limit leaves three quarters of that generation to other clients, so that the second attempt succeeds.
    pub(super) fn watch_keys_max(&self) -> usize {
        self.store.tracked_names_max() / 4
    }

    /// Applies a `Track` with its body. Returns the steps that it spent.
    pub(in crate::shard::machine) fn apply_track(&mut self, body: &[u8]) -> usize {
        if !self.rules.has_exact_watch() {
            self.track_all_keys();
            return 0;
        }
        // Age the names first. Otherwise the end of this entry could make the new ones old, and their WATCH would
        // need another `Track`.
        self.store.age_tracked_names(self.log_time_ms, WATCH_MS);
        NAME_STEPS * self.store.track_names(body, self.log_time_ms)
    }

    /// Drops the watch versions that no WATCH has needed for a while.
    #[inline(always)]
    pub(in crate::shard::machine) fn forget_idle_watch_versions(&mut self) {
        self.forget_shared_versions();
        self.store.age_tracked_names(self.log_time_ms, WATCH_MS);
    }

    /// What the leader must log before it executes `command`, if that is a WATCH.
    /// `is_retry` says that deletions were logged for this read already.
    #[inline]
    pub(in crate::shard) fn prepare_watch(
        &self,
        now_ms: u64,
        is_retry: bool,
        command: &[u8],
    ) -> Option<ReadOutcome> {
        if !command.starts_with(&(Command::Watch as u16).to_le_bytes()) {
            return None;
        }
        // Remove expired fields only once, or a hash whose fields expire one after another could starve the WATCH. A
        // field that expires later has changed the hash after the client sent the command.
        if is_retry { None } else { self.find_expired_fields(now_ms, command) }
    }

    /// The deletions of the expired fields of a WATCH's keys, if there are any. Other reads only hide such fields.
    #[cold]
    fn find_expired_fields(&self, now_ms: u64, command: &[u8]) -> Option<ReadOutcome> {
        let (body, _, keys) = parse(command).filter(|_| self.store.has_expiries())?;
        let names = keys.iter().map(|key| Name { key, database: body.database() });
        let deletions = names.flat_map(|name| self.store.field_deletions(name, now_ms.max(self.log_time_ms)));
        let deletions: Vec<_> = deletions.take(FIELD_DELETIONS_MAX).collect();
        (!deletions.is_empty()).then_some(ReadOutcome::Expired(deletions))
    }

    /// The body of the `Track` that the WATCH `command` needs.
    pub(in crate::shard) fn track_body(command: &[u8]) -> Vec<u8> {
        let Some((body, _, keys)) = parse(command) else { return Vec::new() };
        let names = keys.iter().map(|key| Name { key, database: body.database() });
        Store::encode_tracked_names(names)
    }

    /// Executes WATCH.
    pub(in crate::shard::machine) fn watch(
        &self,
        now_ms: u64,
        database: u8,
        keys: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> ReadOutcome {
        let max = self.watch_keys_max();
        if keys.len() > max {
            reply.error(&format!(
                "ERR WATCH takes at most {max} keys of one partition; use several WATCH commands"
            ));
            return ReadOutcome::Done;
        }
        // The watch versions must outlive this WATCH; otherwise the log needs a new `Track` first.
        if !keys.iter().all(|key| self.store.is_name_tracked(Name { key, database })) {
            return ReadOutcome::Untracked;
        }
        // Delete expired keys first, or their later deletion would count as a change.
        let mut expired = Vec::new();
        self.find_expired(now_ms, database, keys, &mut expired);
        if !expired.is_empty() {
            return ReadOutcome::Expired(expired);
        }
        reply.array(keys.len());
        for key in keys {
            let exists = self.store.exists_at(Name { key, database }, now_ms);
            reply.integer(WatchedVersion { index: self.index, exists }.number().cast_signed());
        }
        ReadOutcome::Done
    }

    /// Whether none of an EXEC's encoded watched keys has changed, or the error for malformed ones.
    pub(super) fn is_unchanged(
        &self,
        watched_keys: &[u8],
        is_logged: bool,
        now_ms: u64,
    ) -> Result<bool, &'static str> {
        let mut reader = Reader::new(watched_keys, "watched keys");
        while !reader.is_empty() {
            let WatchedKey { seen, database, key } =
                WatchedKey::decode(&mut reader).map_err(|_| MALFORMED)?;
            if is_logged && !self.has_database(database) {
                return Err(MALFORMED);
            }
            // A group that restarted with a new incarnation may have lost the state that the client read.
            let is_of_this_log = self.descends_from(seen.index);
            if !is_of_this_log
                || self.store.has_changed(Name { key, database }, seen.index, seen.exists, now_ms)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
