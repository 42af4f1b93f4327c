//! The rows of the transaction commands.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::Discard, "discard", 1, Scope::Connection)
        .flags(&["noscript", "loading", "stale", "fast", "allow_busy"])
        .acl(&["transaction"])
        .level(5)
        .about("transactions", "2.0.0", "Discard all commands issued after MULTI")
        .complexity("O(N), when N is the number of queued commands"),
    row(Command::Exec, "exec", 1, Scope::Slot)
        .flags(&["noscript", "loading", "stale", "skip_slowlog"])
        .acl(&["transaction"])
        .level(5)
        .about("transactions", "1.2.0", "Execute all commands issued after MULTI")
        .complexity("Depends on commands in the transaction"),
    row(Command::Multi, "multi", 1, Scope::Connection)
        .flags(&["noscript", "loading", "stale", "fast", "allow_busy"])
        .acl(&["transaction"])
        .level(5)
        .about("transactions", "1.2.0", "Mark the start of a transaction block")
        .complexity("O(1)"),
    row(Command::Unwatch, "unwatch", 1, Scope::Connection)
        .flags(&["noscript", "loading", "stale", "fast", "allow_busy"])
        .acl(&["transaction"])
        .level(5)
        .about("transactions", "2.2.0", "Forget about all watched keys")
        .complexity("O(1)"),
    row(Command::Watch, "watch", -2, Scope::Split)
        .flags(&["noscript", "loading", "stale", "fast", "allow_busy"])
        .acl(&["transaction"])
        .keys_at(1, -1, 1, &[&["RO"]])
        .level(5)
        .about("transactions", "2.2.0", "Watch the given keys to determine execution of the MULTI/EXEC block")
        .complexity("O(1) for every key.")
        .arguments("key#0*"),
];
