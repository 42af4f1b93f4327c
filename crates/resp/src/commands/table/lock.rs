//! The rows of the commands on locks, which Redis does not have.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::LockAcquire, "lock.acquire", -4, Scope::Slot)
        .flags(&["write", "denyoom", "noscript", "blocking"])
        .key(&[&["RW", "access", "update"]])
        .level(7)
        .about("lock", "0.3.0", "Take a lock and get its fencing token, optionally waiting until it is free")
        .complexity("O(1)")
        .arguments("name#0 owner:string ttl-ms:integer ms:integer=WAIT?"),
    row(Command::LockFence, "lock.fence", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .key(&[&["RO", "access"]])
        .level(7)
        .about("lock", "0.3.0", "Fail, and discard the transaction, unless a token holds a lock")
        .complexity("O(1)")
        .arguments("name#0 token:integer"),
    row(Command::LockInfo, "lock.info", 2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(7)
        .about("lock", "0.3.0", "Get the owner, the token and the remaining lease of a lock")
        .complexity("O(1)")
        .arguments("name#0"),
    row(Command::LockRelease, "lock.release", 3, Scope::Slot)
        .flags(&["write", "fast"])
        .key(&[&["RW", "delete"]])
        .level(7)
        .about("lock", "0.3.0", "Free a lock if a token holds it")
        .complexity("O(1)")
        .arguments("name#0 token:integer"),
    row(Command::LockRenew, "lock.renew", 4, Scope::Slot)
        .flags(&["write", "fast"])
        .key(&[&["RW", "update"]])
        .level(7)
        .about("lock", "0.3.0", "Give a lock a new lease if a token holds it")
        .complexity("O(1)")
        .arguments("name#0 token:integer ttl-ms:integer"),
];
