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
pub(super) static INTERNAL: [CommandSpec; 39] = [
    row(Command::PutBack, "lpush", -4, Scope::Slot).flags(&["write"]).level(6),
    row(Command::SlotCount, "cluster|countkeysinslot", 3, Scope::Slot).flags(&["stale"]),
    row(Command::SlotKeys, "cluster|getkeysinslot", 4, Scope::Slot).flags(&["stale"]),
    row(Command::Keyspace, "info", 1, Scope::AllPartitions).flags(&["stale"]).level(5),
    row(Command::ScriptKeep, "script|load", 3, Scope::AllPartitions).flags(&["write"]).level(6),
    row(Command::ScriptCount, "script|exists", -1, Scope::AllPartitions).level(6),
    row(Command::ScriptBody, "script|exists", 2, Scope::AllPartitions).level(6),
    row(Command::ScriptFlush, "script|flush", 1, Scope::AllPartitions).flags(&["write"]).level(6),
    row(Command::ScriptKill, "script|kill", 2, Scope::AllPartitions).level(6),
    row(Command::ScriptBudget, "script", 3, Scope::AllPartitions).flags(&["write"]).level(6),
    row(Command::ScriptTime, "script", 2, Scope::AllPartitions).flags(&["write"]).level(7),
    row(Command::NextSequenceNumbers, "script", 2, Scope::AllPartitions).level(9),
    row(Command::UseSequenceNumbers, "script", 2, Scope::AllPartitions).flags(&["write"]).level(9),
    row(Command::ConfirmSequenceNumbers, "script", 2, Scope::AllPartitions).flags(&["write"]).level(10),
    row(Command::FunctionKeep, "function|load", 2, Scope::AllPartitions).flags(&["write"]).level(6),
    row(Command::FunctionStats, "function|stats", 1, Scope::AllPartitions).level(6),
    row(Command::Follow, "ringfort|import", 3, Scope::AllPartitions).flags(&["write"]).level(7),
    row(Command::Seal, "ringfort", 2, Scope::AllPartitions).flags(&["write"]).level(8),
    row(Command::Unseal, "ringfort", 2, Scope::AllPartitions).flags(&["write"]).level(8),
    row(Command::ImportPlace, "ringfort|import", -4, Scope::Slot)
        .flags(&["write"])
        .keys_at(3, 3, 1, &[&["RW", "update"]])
        .level(8),
    row(Command::Hold, "exec", 1, Scope::Slot).flags(&["write"]).level(7),
    row(Command::Try, "exec", 1, Scope::Slot).level(7),
    row(Command::Commit, "exec", 1, Scope::Slot).flags(&["write"]).level(7),
    row(Command::Run, "exec", 1, Scope::Slot).flags(&["write"]).level(7),
    row(Command::Release, "exec", 1, Scope::Slot).flags(&["write"]).level(7),
    row(Command::Resolve, "exec", 1, Scope::Slot).flags(&["write"]).level(7),
    row(Command::Forget, "exec", 1, Scope::Slot).flags(&["write"]).level(7),
    row(Command::KeepAlive, "exec", 1, Scope::Slot).level(7),
    row(Command::Renew, "exec", 1, Scope::Slot).flags(&["write"]).level(8),
    row(Command::Announce, "exec", 1, Scope::Slot).level(8),
    row(Command::Order, "exec", 1, Scope::Slot).flags(&["write"]).level(11),
    row(Command::RunShared, "exec", 1, Scope::Slot).flags(&["write"]).level(11),
    row(Command::ExpireDue, "exec", 3, Scope::Slot).flags(&["write"]).key(&[&["RW", "delete"]]).level(8),
    row(Command::Export, "exec", -2, Scope::Slot).key(&[&["RO", "access"]]).level(7),
    row(Command::Unchanged, "exists", 3, Scope::Slot).key(&[&["RO"]]).level(10),
    row(Command::WithCopiedKeys, "exec", -2, Scope::Slot).level(7),
    row(Command::SortElements, "sort", -4, Scope::Slot).key(&[&["RO", "access"]]).level(8),
    row(Command::SortStore, "sort", 3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .key(&[&["OW", "update"]])
        .level(8),
    row(Command::Put, "exec", 3, Scope::Slot).flags(&["write", "denyoom"]).key(&[&["OW", "update"]]).level(7),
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
