//! Which commands a partition refuses with `OOM`, and the text of that refusal. Both follow from the log alone.

use super::{PartitionMachine, parse};
use ringfort_resp::Command;
use ringfort_store::{MemoryLimit, Store, VALUE_BYTES_MAX};
use ringfort_wire::entry::Op;
use ringfort_wire::level;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;
use std::collections::BTreeMap;

/// The answer to a command that may need memory when there is none left; the text is Redis's.
pub(super) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The start of the answer to a transaction that is refused for lack of memory.
const EXEC_OUT_OF_MEMORY: &str =
    "EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.";

/// Commands that can store megabytes for a few bytes of log, so that one entry could add more than eviction frees.
pub(super) const PADDING: [Command; 3] = [Command::SetRange, Command::SetBit, Command::BitField];

/// Commands whose arguments do not reveal how much they store; see [`Store::is_overfull`].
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

/// The other commands that can store much more than their own size.
const EXPANDING: [Command; 7] = [
    Command::Exec,
    Command::Eval,
    Command::EvalSha,
    Command::FCall,
    Command::PfAdd,
    Command::PfMerge,
    Command::IncrByFloat,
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

/// Whether a command may store far less than [`Store::growth_max`] allows for, as an intersection may.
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

/// Whether the padding and copying commands of a transaction add more than the largest value, and would exceed `room`
/// even without the largest of them. Such a transaction must be refused before it starts, because it cannot stop halfway.
pub(in crate::shard) fn is_oversized(store: &Store, commands: &[u8], room: u64) -> bool {
    let commands = Commands(commands).filter(|command| may_amplify(command));
    let mut growths = BTreeMap::new();
    for (body, command, args) in commands.filter_map(parse) {
        let target = match command {
            Command::Copy => args.get(1),
            _ => args.first().filter(|_| PADDING.contains(&command)),
        };
        if let Some(target) = target {
            let most = growths.entry((body.database(), *target)).or_insert(0);
            *most = store.growth_max_in(body.database(), command, &args).max(*most);
        }
    }
    let (sum, largest) = (growths.values().sum::<u64>(), growths.values().max().copied().unwrap_or(0));
    (VALUE_BYTES_MAX as u64) < sum && room < sum - largest
}

/// Whether a command is one that a full partition refuses. For XGROUP that depends on the subcommand.
pub(super) fn may_need_memory(command: Command, body: &CommandBody<'_>) -> bool {
    let subcommand = || command.spec().subcommand(body.args().ok()?.first()?);
    command.spec().may_need_memory()
        || command == Command::XGroup && subcommand().is_some_and(|spec| spec.may_need_memory())
}

/// Decodes a `Limit` operation of an entry at `level`: the limit, and the name of the node that has the least room.
/// From [`level::BOUNDS`] on, that name is the last `seq` bytes of the body. Returns `None` if the body is malformed.
pub(super) fn decode_limit<'a>(op: &Op<'a>, level: u16) -> Option<(MemoryLimit, &'a str)> {
    let name_len = if level < level::BOUNDS { 0 } else { usize::try_from(op.seq).ok()? };
    let (limit, node) = op.body.split_at(op.body.len().checked_sub(name_len)?);
    let node = str::from_utf8(node).ok().filter(|node| !node.contains(['\r', '\n']))?;
    Some((MemoryLimit::decode(limit)?, node))
}

impl PartitionMachine {
    /// Whether a command must be refused with `OOM`.
    #[inline]
    pub(super) fn is_out_of_memory(&self, command: Command, body: &CommandBody<'_>) -> bool {
        let stores_copy = || level::COLLECTIONS <= self.level && COPYING_COMMANDS.contains(&command);
        let pads = || level::SCRIPTS <= self.level && PADDING.contains(&command) && self.is_overdrawn();
        self.store.is_full() && may_need_memory(command, body)
            || self.store.is_overfull() && (stores_copy() || pads())
    }

    /// Whether a transaction with these encoded commands [is too large](is_oversized) for the quota.
    pub(super) fn is_oversized(&self, commands: &[u8]) -> bool {
        let quota = self.store.limit().quota_bytes;
        let room = quota.saturating_sub(self.store.logical_bytes());
        level::BOUNDS <= self.level && quota != 0 && is_oversized(&self.store, commands, room)
    }

    /// Adds the name of the full node to an `OOM` reply, if the entry's `Limit` operation has named one.
    #[inline]
    pub(super) fn name_full_node(&self, reply: &mut Vec<u8>) {
        if self.full_node.is_empty() {
            return;
        }
        let is_error =
            |text: &&str| reply.strip_prefix(b"-").is_some_and(|error| error.starts_with(text.as_bytes()));
        if let Some(text) = [OUT_OF_MEMORY, EXEC_OUT_OF_MEMORY].into_iter().find(is_error) {
            let end = 1 + text.len();
            reply.splice(end..end, format!(" Node {} has used up its budget.", self.full_node).into_bytes());
        }
    }
}
