//! The rows of the command table, with one file for each of Redis's command groups.
//!
//! Redis's own commands have the values of Redis 7.0.15, and a test compares each row with a running server.
//! Commands that 7.0.15 lacks follow the
//! documentation of the version that introduced them. Options, tips and key flags that a later version added or corrected
//! have that version's values. A command's flags stay those of 7.0.15, because Ringfort has released them.

mod bitmap;
mod blocking;
mod cluster;
mod connection;
mod fields;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
mod list;
mod lock;
mod modules;
mod pubsub;
mod scripting;
mod server;
mod set;
mod sorted_set;
mod stream;
mod string;
mod transactions;

use super::spec::row;
use super::{Command, CommandSpec, Scope, padded};
use crate::level::{
    DISTRIBUTED, IMPORT_PLACES, IMPORTS, LONG_HOLDS, MESSAGE_GAPS, MESSAGE_ORDER, ONE_MOMENT, SCRIPT_TIME,
    SCRIPTS, SORT_PATTERNS, SPLITS, TRANSACTIONS,
};

const GROUPS: &[&[CommandSpec]] = &[
    bitmap::ROWS,
    blocking::ROWS,
    cluster::ROWS,
    connection::ROWS,
    fields::ROWS,
    generic::ROWS,
    geo::ROWS,
    hash::ROWS,
    hyperloglog::ROWS,
    list::ROWS,
    lock::ROWS,
    modules::ROWS,
    pubsub::ROWS,
    scripting::ROWS,
    server::ROWS,
    set::ROWS,
    sorted_set::ROWS,
    stream::ROWS,
    string::ROWS,
    transactions::ROWS,
];

/// Internal commands, which a partition executes on behalf of a session or its leader. `lookup` does not find them, so
/// clients cannot call them.
pub(super) static INTERNAL: [CommandSpec; 37] = [
    row(Command::PutBack, "lpush", -4, Scope::Slot).flags(&["write"]).level(SCRIPTS),
    row(Command::SlotCount, "cluster|countkeysinslot", 3, Scope::Slot).flags(&["stale"]),
    row(Command::SlotKeys, "cluster|getkeysinslot", 4, Scope::Slot).flags(&["stale"]),
    row(Command::Keyspace, "info", 1, Scope::AllPartitions).flags(&["stale"]).level(TRANSACTIONS),
    row(Command::ScriptKeep, "script|load", 3, Scope::AllPartitions).flags(&["write"]).level(SCRIPTS),
    row(Command::ScriptCount, "script|exists", -1, Scope::AllPartitions).level(SCRIPTS),
    row(Command::ScriptBody, "script|exists", 2, Scope::AllPartitions).level(SCRIPTS),
    row(Command::ScriptFlush, "script|flush", 1, Scope::AllPartitions).flags(&["write"]).level(SCRIPTS),
    row(Command::ScriptKill, "script|kill", 2, Scope::AllPartitions).level(SCRIPTS),
    row(Command::ScriptBudget, "script", 3, Scope::AllPartitions).flags(&["write"]).level(SCRIPTS),
    row(Command::ScriptTime, "script", 2, Scope::AllPartitions).flags(&["write"]).level(SCRIPT_TIME),
    row(Command::NextStamps, "script", 2, Scope::AllPartitions).level(MESSAGE_ORDER),
    row(Command::UseStamps, "script", 2, Scope::AllPartitions).flags(&["write"]).level(MESSAGE_ORDER),
    row(Command::ConfirmStamps, "script", 2, Scope::AllPartitions).flags(&["write"]).level(MESSAGE_GAPS),
    row(Command::FunctionKeep, "function|load", 2, Scope::AllPartitions).flags(&["write"]).level(SCRIPTS),
    row(Command::FunctionStats, "function|stats", 1, Scope::AllPartitions).level(SCRIPTS),
    row(Command::Follow, "ringfort|import", 3, Scope::AllPartitions).flags(&["write"]).level(IMPORTS),
    row(Command::Seal, "ringfort", 2, Scope::AllPartitions).flags(&["write"]).level(SPLITS),
    row(Command::Unseal, "ringfort", 2, Scope::AllPartitions).flags(&["write"]).level(SPLITS),
    row(Command::ImportPlace, "ringfort|import", -4, Scope::Slot)
        .flags(&["write"])
        .keys_at(3, 3, 1, &[&["RW", "update"]])
        .level(IMPORT_PLACES),
    row(Command::Hold, "exec", 1, Scope::Slot).flags(&["write"]).level(DISTRIBUTED),
    row(Command::Try, "exec", 1, Scope::Slot).level(DISTRIBUTED),
    row(Command::Commit, "exec", 1, Scope::Slot).flags(&["write"]).level(DISTRIBUTED),
    row(Command::Run, "exec", 1, Scope::Slot).flags(&["write"]).level(DISTRIBUTED),
    row(Command::Release, "exec", 1, Scope::Slot).flags(&["write"]).level(DISTRIBUTED),
    row(Command::Resolve, "exec", 1, Scope::Slot).flags(&["write"]).level(DISTRIBUTED),
    row(Command::Forget, "exec", 1, Scope::Slot).flags(&["write"]).level(DISTRIBUTED),
    row(Command::KeepAlive, "exec", 1, Scope::Slot).level(DISTRIBUTED),
    row(Command::Renew, "exec", 1, Scope::Slot).flags(&["write"]).level(LONG_HOLDS),
    row(Command::Announce, "exec", 1, Scope::Slot).level(LONG_HOLDS),
    row(Command::ExpireDue, "exec", 3, Scope::Slot)
        .flags(&["write"])
        .key(&[&["RW", "delete"]])
        .level(ONE_MOMENT),
    row(Command::Export, "exec", 2, Scope::Slot).key(&[&["RO", "access"]]).level(DISTRIBUTED),
    row(Command::Unchanged, "exists", 3, Scope::Slot).key(&[&["RO"]]).level(crate::level::ONE_ORDER),
    row(Command::WithGuests, "exec", -2, Scope::Slot).level(DISTRIBUTED),
    row(Command::SortElements, "sort", -4, Scope::Slot).key(&[&["RO", "access"]]).level(SORT_PATTERNS),
    row(Command::SortStore, "sort", 3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .key(&[&["OW", "update"]])
        .level(SORT_PATTERNS),
    row(Command::Put, "exec", 3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .key(&[&["OW", "update"]])
        .level(DISTRIBUTED),
];

const LEN: usize = {
    let mut len = 0;
    let mut group = 0;
    while group < GROUPS.len() {
        len += GROUPS[group].len();
        group += 1;
    }
    len
};

/// Every command, ordered by name.
pub(super) static SPECS: [CommandSpec; LEN] = {
    let mut specs = [GROUPS[0][0]; LEN];
    let mut names = [0; LEN];
    let mut len = 0;
    let mut group = 0;
    while group < GROUPS.len() {
        let mut i = 0;
        while i < GROUPS[group].len() {
            // Insertion sort, because the standard library's sorts cannot run at compile time.
            let (name, mut at) = (padded(GROUPS[group][i].name), len);
            while at > 0 && name < names[at - 1] {
                (names[at], specs[at]) = (names[at - 1], specs[at - 1]);
                at -= 1;
            }
            (names[at], specs[at]) = (name, GROUPS[group][i]);
            len += 1;
            i += 1;
        }
        group += 1;
    }
    specs
};
