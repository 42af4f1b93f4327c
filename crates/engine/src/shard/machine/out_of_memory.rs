//! Which commands a partition refuses with `OOM`, and the text of that refusal. Both follow from the log alone.

use super::{PartitionMachine, legacy};
use ringfort_resp::{Command, Rules};
use ringfort_store::{MemoryLimit, VALUE_BYTES_MAX};
use ringfort_wire::entry::Op;
use ringfort_wire::request::CommandBody;

/// The answer to a command that may need memory when there is none left; the text is Redis's.
pub(super) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The start of the answer to a transaction that is refused for lack of memory.
pub(super) const EXEC_OUT_OF_MEMORY: &str =
    "EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.";

/// Logical bytes by which a script or transaction that has all the room to itself may exceed the quota. Any single write
/// may exceed it by as much.
pub(in crate::shard) const OVERDRAFT_BYTES: u64 = VALUE_BYTES_MAX as u64;
/// The overdraft of a run that cannot be [deferred](super::deferred) unnoticed, because it has no session or memory is
/// full. All partitions may take it at once.
pub(super) const SMALL_OVERDRAFT_BYTES: u64 = 8 << 20;
/// What a run may add when its partition is past even that overdraft, so that the consumers of a queue can still drain it.
pub(super) const FULL_GROWTH_BYTES: u64 = 64 << 10;
/// Logical bytes above the quota at which eviction counts as too far behind.
pub(super) const EVICTION_LAG_BYTES: u64 = 256 << 20;

/// How far a script or transaction may let its partition grow.
#[derive(Debug, Clone, Copy)]
pub(super) struct GrowthLimit {
    /// The largest logical size of the partition; at least its size when the run starts.
    pub(super) bytes_max: u64,
    /// Whether that size is only what the leader has reserved, and the nodes may have more room.
    pub(super) is_reservation: bool,
}

impl GrowthLimit {
    pub(super) const NONE: Self = Self { bytes_max: u64::MAX, is_reservation: false };
}

/// Commands that can store megabytes for a few bytes of log, so that one entry could add more than eviction frees. A
/// filter allocates a whole layer, and a write to a document stores its value once for each match.
pub(super) const PADDING: [Command; 14] = [
    Command::SetRange,
    Command::SetBit,
    Command::BitField,
    Command::BfAdd,
    Command::BfInsert,
    Command::BfLoadChunk,
    Command::BfMAdd,
    Command::BfReserve,
    Command::JsonArrAppend,
    Command::JsonArrInsert,
    Command::JsonMerge,
    Command::JsonMSet,
    Command::JsonSet,
    Command::JsonStrAppend,
];

/// Commands whose arguments do not reveal how much they store; see [`ringfort_store::Store::is_overfull`].
pub(super) const COPYING_COMMANDS: [Command; 14] = [
    Command::Copy,
    Command::SUnionStore,
    Command::SInterStore,
    Command::SDiffStore,
    Command::ZUnionStore,
    Command::ZInterStore,
    Command::ZDiffStore,
    Command::ZRangeStore,
    Command::Sort,
    Command::Restore,
    Command::BitOp,
    Command::GeoSearchStore,
    Command::GeoRadius,
    Command::GeoRadiusByMember,
];

/// The other commands that can store much more than their own size. `Commit` and `Run` are here because their size misleads
/// too: their hold has already been counted.
const EXPANDING: [Command; 16] = [
    Command::Exec,
    Command::Hold,
    Command::Commit,
    Command::Run,
    Command::Put,
    Command::Eval,
    Command::EvalSha,
    Command::FCall,
    Command::PfAdd,
    Command::PfMerge,
    Command::IncrByFloat,
    Command::IncrEx,
    Command::JsonNumIncrBy,
    Command::JsonNumMultBy,
    Command::JsonNumPowBy,
    Command::JsonToggle,
];

/// For each command number, whether it is in one of the three lists above.
static AMPLIFIES: [bool; 512] = {
    let (mut table, lists): (_, [&[Command]; 3]) = ([false; 512], [&PADDING, &COPYING_COMMANDS, &EXPANDING]);
    let mut list = 0;
    while list < lists.len() {
        let mut i = 0;
        while i < lists[list].len() {
            table[lists[list][i] as usize] = true;
            i += 1;
        }
        list += 1;
    }
    table
};

/// Whether a command may store far less than [`ringfort_store::Store::growth_max`] allows for, as an intersection may.
pub(in crate::shard) fn has_loose_bound(command: Command) -> bool {
    COPYING_COMMANDS.contains(&command)
        && !matches!(command, Command::Copy | Command::Restore | Command::BitOp)
}

/// Whether an encoded command can store much more than its own size.
#[inline]
pub(in crate::shard) fn may_amplify(command: &[u8]) -> bool {
    let number = command.first_chunk().map(|number| u16::from_le_bytes(*number));
    number.and_then(|number| AMPLIFIES.get(usize::from(number))).is_some_and(|amplifies| *amplifies)
}

/// Whether a command is one that a full partition refuses. For XGROUP that depends on the subcommand.
pub(super) fn may_need_memory(command: Command, body: &CommandBody<'_>) -> bool {
    let subcommand = || command.spec().subcommand(body.args().ok()?.first()?);
    command.spec().may_need_memory()
        || command == Command::XGroup && subcommand().is_some_and(|spec| spec.may_need_memory())
}

/// Decodes a `Limit` operation of an entry: the limit, and the name of the node that has the least room.
/// From level 7 on, that name is the last `seq` bytes of the body, and `acked` is the size that is
/// reserved for scripts and transactions. Returns `None` if the body is malformed.
pub(in crate::shard) fn decode_limit<'a>(op: &Op<'a>, rules: Rules) -> Option<(MemoryLimit, &'a str)> {
    let name_len = if rules.has_budgets() { usize::try_from(op.seq).ok()? } else { 0 };
    let (limit, node) = op.body.split_at(op.body.len().checked_sub(name_len)?);
    let node = str::from_utf8(node).ok().filter(|node| !node.contains(['\r', '\n']))?;
    Some((MemoryLimit::decode(limit)?, node))
}

impl PartitionMachine {
    /// Whether a command must be refused with `OOM`.
    #[inline]
    pub(super) fn is_out_of_memory(&self, command: Command, body: &CommandBody<'_>) -> bool {
        let stores_copy = || self.rules.refuses_copies_when_overfull() && COPYING_COMMANDS.contains(&command);
        let pads = || {
            self.rules.refuses_padding_when_overdrawn() && PADDING.contains(&command) && self.is_overdrawn()
        };
        self.store.is_full() && may_need_memory(command, body)
            || self.store.is_overfull() && (stores_copy() || pads())
    }

    /// Whether eviction is so far behind that scripts and [padding](PADDING) commands find memory full.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.store.is_overfull()
            && EVICTION_LAG_BYTES < self.store.logical_bytes() - self.store.limit().quota_bytes
    }

    /// The limit for a logged script or transaction that starts now.
    #[inline]
    pub(super) fn growth_limit(&self, has_session: bool) -> GrowthLimit {
        let (quota, bytes) = (self.store.limit().quota_bytes, self.store.logical_bytes());
        let (bytes_max, is_reservation) = match self.reserved_bytes {
            _ if quota == 0 => return GrowthLimit::NONE,
            _ if !self.rules.undoes_runs() => {
                (quota.max(bytes).saturating_add(legacy::OVERDRAFT_BYTES), false)
            }
            _ if self.store.is_full() => {
                (quota.saturating_add(SMALL_OVERDRAFT_BYTES).max(bytes + FULL_GROWTH_BYTES), false)
            }
            0 => (quota.max(bytes).saturating_add(OVERDRAFT_BYTES), false),
            reserved if has_session => (reserved.max(bytes), true),
            reserved => (reserved.saturating_add(SMALL_OVERDRAFT_BYTES).max(bytes), true),
        };
        GrowthLimit { bytes_max, is_reservation }
    }

    /// Adds the name of the full node to an `OOM` reply, if the entry's `Limit` operation has named one.
    #[inline]
    pub(super) fn name_full_node(&self, reply: &mut Vec<u8>) {
        if !self.full_node.is_empty() {
            name_node(reply, &self.full_node);
        }
    }
}

/// Adds the name of a full node to a reply, if that is an `OOM` error and the name is not empty.
#[cold]
pub(super) fn name_node(reply: &mut Vec<u8>, node: &str) {
    let is_error =
        |text: &&str| reply.strip_prefix(b"-").is_some_and(|error| error.starts_with(text.as_bytes()));
    if let Some(text) =
        [OUT_OF_MEMORY, EXEC_OUT_OF_MEMORY].into_iter().find(is_error).filter(|_| !node.is_empty())
    {
        let end = 1 + text.len();
        reply.splice(end..end, format!(" Node {node} has used up its budget.").into_bytes());
    }
}
