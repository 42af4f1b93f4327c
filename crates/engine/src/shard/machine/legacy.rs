//! What a partition does only for log entries below feature level 7, which must replay as they always did.

use super::PartitionMachine;
use super::out_of_memory::COPYING_COMMANDS;
use super::transaction::watch::WATCH_MS;
use ringfort_resp::Command;
use ringfort_store::Store;

/// The logical bytes by which a run may pass the quota. It is not undone then, but its further writes are refused.
pub(super) const OVERDRAFT_BYTES: u64 = 256 << 20;

/// The reply of a transaction whose replies are too large, and which cannot be undone.
pub(super) const REPLIES_LOST: &str =
    "ERR the transaction was executed, but its replies are too large; ask for less at once";

/// The error of a load that finds no room, and cannot evict another script.
pub(super) const TOO_MANY_SCRIPTS: &str =
    "ERR the loaded scripts have reached 8 MiB; run SCRIPT FLUSH, and pass values as arguments";

impl PartitionMachine {
    /// Applies a `Track` without names, which turns on the watch versions that all keys share.
    pub(super) fn track_all_keys(&mut self) {
        if self.rules.has_watch() {
            self.tracked_until_ms = self.log_time_ms.saturating_add(2 * WATCH_MS);
            self.store.track();
        }
    }

    /// Drops the shared watch versions once no WATCH can rely on them. They outlast a rise of the level.
    #[inline(always)]
    pub(super) fn forget_shared_versions(&mut self) {
        if (1..self.log_time_ms).contains(&self.tracked_until_ms) {
            self.tracked_until_ms = 0;
            self.store.untrack();
        }
    }
}

/// Whether a script finds memory full for a command that stores a copy. Later levels bound the growth of the run instead,
/// because a refusal would tear a transaction whose own earlier commands have made the store overfull.
pub(super) fn refuses_copy(store: &Store, command: Command) -> bool {
    store.is_overfull() && COPYING_COMMANDS.contains(&command)
}

/// The error for a script's XREAD or XREADGROUP with BLOCK.
pub(super) fn refusal_of_block(command: Command, args: &[&[u8]]) -> Option<&'static str> {
    has_block(args).then_some(match command {
        Command::XRead => "ERR xread command is not allowed with BLOCK option from scripts",
        _ => "ERR xreadgroup command is not allowed with BLOCK option from scripts",
    })
}

/// Whether XREAD or XREADGROUP has the option BLOCK.
fn has_block(mut args: &[&[u8]]) -> bool {
    while let [option, rest @ ..] = args {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("block") || is("streams") {
            return is("block");
        }
        args = rest.get(2 * usize::from(is("group")) + usize::from(is("count"))..).unwrap_or_default();
    }
    false
}
