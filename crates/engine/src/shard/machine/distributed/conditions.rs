//! What a command's result depends on, besides its keys and its seed.

use crate::shard::machine::PartitionMachine;
use ringfort_resp::Rules;
use ringfort_store::{BloomDefaults, MemoryLimit, Store, Thresholds};
use ringfort_wire::distributed::{StepAnswer, put_grant_time};
use ringfort_wire::frame::{Reader, WireError, put_bytes};

/// The conditions under which a hold was granted. Its `Try` and its `Run` both execute under them, and so do the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// Log time, ms since 1970.
    pub(in crate::shard::machine) time_ms: u64,
    pub(in crate::shard::machine) rules: Rules,
    thresholds: Thresholds,
    bloom: BloomDefaults,
    command_bytes: u32,
    /// Whether the hold is that of an import.
    pub(in crate::shard::machine) is_import: bool,
}

impl PartitionMachine {
    /// The conditions of a command that is applied now.
    pub(in crate::shard::machine) fn conditions(&self) -> Conditions {
        Conditions {
            time_ms: self.log_time_ms,
            rules: self.rules,
            thresholds: *self.store.thresholds(),
            bloom: self.store.limit().bloom,
            command_bytes: self.store.limit().command_bytes,
            is_import: false,
        }
    }

    /// Appends the answer to a hold that is granted now.
    pub(super) fn answer_grant(&self, reply: &mut Vec<u8>) {
        StepAnswer::Granted(self.index).encode(reply);
        if self.rules.judges_expiry_at_grant() {
            put_grant_time(reply, self.log_time_ms);
        }
    }
}

impl Conditions {
    /// Calls `execute` with the store set to these conditions, and then sets it back to `present`.
    pub(in crate::shard::machine) fn during<T>(
        self,
        store: &mut Store,
        present: Self,
        execute: impl FnOnce(&mut Store) -> T,
    ) -> T {
        self.set(store);
        let result = execute(store);
        present.set(store);
        result
    }

    pub(super) fn set(self, store: &mut Store) {
        store.set_log_time(self.time_ms);
        store.set_rules(self.rules);
        store.set_importing(self.is_import);
        store.set_limit(self.applied_to(*store.limit()));
    }

    fn applied_to(self, limit: MemoryLimit) -> MemoryLimit {
        MemoryLimit {
            thresholds: self.thresholds,
            bloom: self.bloom,
            command_bytes: self.command_bytes,
            ..limit
        }
    }

    /// Appends the time (8), the level (2), and the length (4) and the bytes of a default limit with these sizes.
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.time_ms.to_le_bytes());
        out.extend_from_slice(&self.rules.level().to_le_bytes());
        put_bytes(out, &self.applied_to(MemoryLimit::default()).encode());
    }

    pub(super) fn decode(r: &mut Reader<'_>, is_import: bool) -> Result<Self, WireError> {
        let (time_ms, rules) = (r.u64()?, Rules::at(r.u16()?));
        let limit = MemoryLimit::decode(r.bytes()?).ok_or_else(|| r.malformed())?;
        let MemoryLimit { thresholds, bloom, command_bytes, .. } = limit;
        Ok(Self { time_ms, rules, thresholds, bloom, command_bytes, is_import })
    }
}
