//! The rows of the HyperLogLog commands.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::PfAdd, "pfadd", -2, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["hyperloglog"])
        .key(&[&["RW", "insert"]])
        .level(6)
        .about("hyperloglog", "2.8.9", "Adds the specified elements to the specified HyperLogLog.")
        .complexity("O(1) to add every element.")
        .arguments("key#0 element:string?*"),
    row(Command::PfCount, "pfcount", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["hyperloglog"])
        .keys_at(1, -1, 1, &[&["RW", "access"]])
        .key_notes(
            "RW because it may change the internal representation of the key, and \
             propagate to replicas",
        )
        .level(6)
        .about(
            "hyperloglog",
            "2.8.9",
            "Return the approximated cardinality of the set(s) observed by the \
             HyperLogLog at key(s).",
        )
        .complexity(
            "O(1) with a very small average constant time when called with a single \
             key. O(N) with N being the number of keys, and much bigger constant times, \
             when called with multiple keys.",
        )
        .arguments("key#0*"),
    row(Command::PfMerge, "pfmerge", -2, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["hyperloglog"])
        .keys_at(1, -1, 1, &[&["RW", "access", "insert"], &["RO", "access"]])
        .level(6)
        .about("hyperloglog", "2.8.9", "Merge N different HyperLogLogs into a single one.")
        .complexity("O(N) to merge N HyperLogLogs, but with high constant times.")
        .arguments("destkey#0 sourcekey#1*"),
];
