//! The rows of the blocking pops and moves of lists and sorted sets.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::BLMove, "blmove", 6, Scope::Slot)
        .flags(&["write", "denyoom", "noscript", "blocking"])
        .acl(&["list"])
        .keys_at(1, 2, 1, &[&["RW", "access", "delete"], &["RW", "insert"]])
        .level(6)
        .about(
            "list",
            "6.2.0",
            "Pop an element from a list, push it to another list and return it; or \
             block until one is available",
        )
        .complexity("O(1)")
        .arguments(
            "source#0 destination#1 wherefrom:oneof(left=LEFT right=RIGHT) \
             whereto:oneof(left=LEFT right=RIGHT) timeout:double",
        ),
    row(Command::BLMPop, "blmpop", -5, Scope::Slot)
        .flags(&["write", "blocking", "movablekeys"])
        .acl(&["list"])
        .counted_keys(2, &[&["RW", "access", "delete"]])
        .level(6)
        .about("list", "7.0.0", "Pop elements from a list, or block until one is available")
        .complexity(
            "O(N+M) where N is the number of provided keys and M is the number of \
             elements returned.",
        )
        .arguments(
            "timeout:double numkeys:integer key#0* where:oneof(left=LEFT right=RIGHT) \
             count:integer=COUNT?",
        ),
    row(Command::BLPop, "blpop", -3, Scope::Slot)
        .flags(&["write", "noscript", "blocking"])
        .acl(&["list"])
        .keys_at(1, -2, 1, &[&["RW", "access", "delete"]])
        .level(6)
        .about(
            "list",
            "2.0.0",
            "Remove and get the first element in a list, or block until one is \
             available",
        )
        .complexity("O(N) where N is the number of provided keys.")
        .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
        .arguments("key#0* timeout:double"),
    row(Command::BRPop, "brpop", -3, Scope::Slot)
        .flags(&["write", "noscript", "blocking"])
        .acl(&["list"])
        .keys_at(1, -2, 1, &[&["RW", "access", "delete"]])
        .level(6)
        .about("list", "2.0.0", "Remove and get the last element in a list, or block until one is available")
        .complexity("O(N) where N is the number of provided keys.")
        .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
        .arguments("key#0* timeout:double"),
    row(Command::BRPopLPush, "brpoplpush", 4, Scope::Slot)
        .flags(&["write", "denyoom", "noscript", "blocking"])
        .acl(&["list"])
        .keys_at(1, 2, 1, &[&["RW", "access", "delete"], &["RW", "insert"]])
        .level(6)
        .about(
            "list",
            "2.2.0",
            "Pop an element from a list, push it to another list and return it; or \
             block until one is available",
        )
        .complexity("O(1)")
        .deprecated("6.2.0", "`BLMOVE` with the `RIGHT` and `LEFT` arguments")
        .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
        .arguments("source#0 destination#1 timeout:double"),
    row(Command::BZMPop, "bzmpop", -5, Scope::Slot)
        .flags(&["write", "blocking", "movablekeys"])
        .acl(&["sortedset"])
        .counted_keys(2, &[&["RW", "access", "delete"]])
        .level(6)
        .about(
            "sorted-set",
            "7.0.0",
            "Remove and return members with scores in a sorted set or block until one \
             is available",
        )
        .complexity(
            "O(K) + O(M*log(N)) where K is the number of provided keys, N being the \
             number of elements in the sorted set, and M being the number of elements \
             popped.",
        )
        .arguments(
            "timeout:double numkeys:integer key#0* where:oneof(min=MIN max=MAX) \
             count:integer=COUNT?",
        ),
    row(Command::BZPopMax, "bzpopmax", -3, Scope::Slot)
        .flags(&["write", "noscript", "blocking", "fast"])
        .acl(&["sortedset"])
        .keys_at(1, -2, 1, &[&["RW", "access", "delete"]])
        .level(6)
        .about(
            "sorted-set",
            "5.0.0",
            "Remove and return the member with the highest score from one or more \
             sorted sets, or block until one is available",
        )
        .complexity("O(log(N)) with N being the number of elements in the sorted set.")
        .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
        .arguments("key#0* timeout:double"),
    row(Command::BZPopMin, "bzpopmin", -3, Scope::Slot)
        .flags(&["write", "noscript", "blocking", "fast"])
        .acl(&["sortedset"])
        .keys_at(1, -2, 1, &[&["RW", "access", "delete"]])
        .level(6)
        .about(
            "sorted-set",
            "5.0.0",
            "Remove and return the member with the lowest score from one or more sorted \
             sets, or block until one is available",
        )
        .complexity("O(log(N)) with N being the number of elements in the sorted set.")
        .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
        .arguments("key#0* timeout:double"),
];
