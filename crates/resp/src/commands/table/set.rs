//! The rows of the set commands.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::SAdd, "sadd", -3, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["set"])
        .key(&[&["RW", "insert"]])
        .level(3)
        .about("set", "1.0.0", "Add one or more members to a set")
        .complexity(
            "O(1) for each element added, so O(N) to add N elements when the command is \
             called with multiple arguments.",
        )
        .history(&[("2.4.0", "Accepts multiple `member` arguments.")])
        .arguments("key#0 member:string*"),
    row(Command::SCard, "scard", 2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["set"])
        .key(&[&["RO"]])
        .level(3)
        .about("set", "1.0.0", "Get the number of members in a set")
        .complexity("O(1)")
        .arguments("key#0"),
    row(Command::SDiff, "sdiff", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["set"])
        .tips(&["nondeterministic_output_order"])
        .keys_at(1, -1, 1, &[&["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Subtract multiple sets")
        .complexity("O(N) where N is the total number of elements in all given sets.")
        .arguments("key#0*"),
    row(Command::SDiffStore, "sdiffstore", -3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["set"])
        .keys_at(1, -1, 1, &[&["OW", "update"], &["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Subtract multiple sets and store the resulting set in a key")
        .complexity("O(N) where N is the total number of elements in all given sets.")
        .arguments("destination#0 key#1*"),
    row(Command::SInter, "sinter", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["set"])
        .tips(&["nondeterministic_output_order"])
        .keys_at(1, -1, 1, &[&["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Intersect multiple sets")
        .complexity(
            "O(N*M) worst case where N is the cardinality of the smallest set and M is \
             the number of sets.",
        )
        .arguments("key#0*"),
    row(Command::SInterCard, "sintercard", -3, Scope::Slot)
        .flags(&["readonly", "movablekeys"])
        .acl(&["set"])
        .counted_keys(1, &[&["RO", "access"]])
        .level(3)
        .about("set", "7.0.0", "Intersect multiple sets and return the cardinality of the result")
        .complexity(
            "O(N*M) worst case where N is the cardinality of the smallest set and M is \
             the number of sets.",
        )
        .arguments("numkeys:integer key#0* limit:integer=LIMIT?"),
    row(Command::SInterStore, "sinterstore", -3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["set"])
        .keys_at(1, -1, 1, &[&["OW", "update"], &["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Intersect multiple sets and store the resulting set in a key")
        .complexity(
            "O(N*M) worst case where N is the cardinality of the smallest set and M is \
             the number of sets.",
        )
        .arguments("destination#0 key#1*"),
    row(Command::SIsMember, "sismember", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["set"])
        .key(&[&["RO"]])
        .level(3)
        .about("set", "1.0.0", "Determine if a given value is a member of a set")
        .complexity("O(1)")
        .arguments("key#0 member:string"),
    row(Command::SMembers, "smembers", 2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["set"])
        .tips(&["nondeterministic_output_order"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Get all the members in a set")
        .complexity("O(N) where N is the set cardinality.")
        .arguments("key#0"),
    row(Command::SMIsMember, "smismember", -3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["set"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("set", "6.2.0", "Returns the membership associated with the given elements for a set")
        .complexity("O(N) where N is the number of elements being checked for membership")
        .arguments("key#0 member:string*"),
    row(Command::SMove, "smove", 4, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["set"])
        .keys_at(1, 2, 1, &[&["RW", "access", "delete"], &["RW", "insert"]])
        .level(3)
        .about("set", "1.0.0", "Move a member from one set to another")
        .complexity("O(1)")
        .arguments("source#0 destination#1 member:string"),
    row(Command::SPop, "spop", -2, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["set"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RW", "access", "delete"]])
        .level(3)
        .about("set", "1.0.0", "Remove and return one or multiple random members from a set")
        .complexity(
            "Without the count argument O(1), otherwise O(N) where N is the value of \
             the passed count.",
        )
        .history(&[("3.2.0", "Added the `count` argument.")])
        .arguments("key#0 count:integer@3.2.0?"),
    row(Command::SRandMember, "srandmember", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["set"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Get one or multiple random members from a set")
        .complexity(
            "Without the count argument O(1), otherwise O(N) where N is the absolute \
             value of the passed count.",
        )
        .history(&[("2.6.0", "Added the optional `count` argument.")])
        .arguments("key#0 count:integer@2.6.0?"),
    row(Command::SRem, "srem", -3, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["set"])
        .key(&[&["RW", "delete"]])
        .level(3)
        .about("set", "1.0.0", "Remove one or more members from a set")
        .complexity("O(N) where N is the number of members to be removed.")
        .history(&[("2.4.0", "Accepts multiple `member` arguments.")])
        .arguments("key#0 member:string*"),
    row(Command::SScan, "sscan", -3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["set"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(3)
        .about("set", "2.8.0", "Incrementally iterate Set elements")
        .complexity(
            "O(1) for every call. O(N) for a complete iteration, including enough \
             command calls for the cursor to return back to 0. N is the number of \
             elements inside the collection..",
        )
        .arguments("key#0 cursor:integer pattern:pattern=MATCH? count:integer=COUNT?"),
    row(Command::SUnion, "sunion", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["set"])
        .tips(&["nondeterministic_output_order"])
        .keys_at(1, -1, 1, &[&["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Add multiple sets")
        .complexity("O(N) where N is the total number of elements in all given sets.")
        .arguments("key#0*"),
    row(Command::SUnionStore, "sunionstore", -3, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["set"])
        .keys_at(1, -1, 1, &[&["OW", "update"], &["RO", "access"]])
        .level(3)
        .about("set", "1.0.0", "Add multiple sets and store the resulting set in a key")
        .complexity("O(N) where N is the total number of elements in all given sets.")
        .arguments("destination#0 key#1*"),
];
