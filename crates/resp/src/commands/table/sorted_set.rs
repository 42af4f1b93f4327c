//! The rows of the sorted set commands that do not block.

use super::{Command, CommandSpec, Scope, row};

pub(super) const ROWS: &[CommandSpec] = &[
    row(Command::ZAdd, "zadd", -4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RW", "update"]])
        .level(4)
        .about(
            "sorted-set",
            "1.2.0",
            "Add one or more members to a sorted set, or update its score if it already \
             exists",
        )
        .complexity(
            "O(log(N)) for each item added, where N is the number of elements in the \
             sorted set.",
        )
        .history(&[
            ("2.4.0", "Accepts multiple elements."),
            ("3.0.2", "Added the `XX`, `NX`, `CH` and `INCR` options."),
            ("6.2.0", "Added the `GT` and `LT` options."),
        ])
        .arguments(
            "key#0 condition:oneof@3.0.2?(nx=NX xx=XX) comparison:oneof@6.2.0?(gt=GT \
             lt=LT) change=CH@3.0.2? increment=INCR@3.0.2? \
             score_member:block*(score:double member:string)",
        ),
    row(Command::ZCard, "zcard", 2, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO"]])
        .level(4)
        .about("sorted-set", "1.2.0", "Get the number of members in a sorted set")
        .complexity("O(1)")
        .arguments("key#0"),
    row(Command::ZCount, "zcount", 4, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "2.0.0", "Count the members in a sorted set with scores within the given values")
        .complexity("O(log(N)) with N being the number of elements in the sorted set.")
        .arguments("key#0 min:double max:double"),
    row(Command::ZDiff, "zdiff", -3, Scope::Slot)
        .flags(&["readonly", "movablekeys"])
        .acl(&["sortedset"])
        .counted_keys(1, &[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "6.2.0", "Subtract multiple sorted sets")
        .complexity(
            "O(L + (N-K)log(N)) worst case where L is the total number of elements in \
             all the sets, N is the size of the first set, and K is the size of the \
             result set.",
        )
        .arguments("numkeys:integer key#0* withscores=WITHSCORES?"),
    row(Command::ZDiffStore, "zdiffstore", -4, Scope::Slot)
        .flags(&["write", "denyoom", "movablekeys"])
        .acl(&["sortedset"])
        .target_and_counted_keys(&[&["OW", "update"], &["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "6.2.0",
            "Subtract multiple sorted sets and store the resulting sorted set in a new \
             key",
        )
        .complexity(
            "O(L + (N-K)log(N)) worst case where L is the total number of elements in \
             all the sets, N is the size of the first set, and K is the size of the \
             result set.",
        )
        .arguments("destination#0 numkeys:integer key#1*"),
    row(Command::ZIncrBy, "zincrby", 4, Scope::Slot)
        .flags(&["write", "denyoom", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RW", "access", "update"]])
        .level(4)
        .about("sorted-set", "1.2.0", "Increment the score of a member in a sorted set")
        .complexity("O(log(N)) where N is the number of elements in the sorted set.")
        .arguments("key#0 increment:integer member:string"),
    row(Command::ZInter, "zinter", -3, Scope::Slot)
        .flags(&["readonly", "movablekeys"])
        .acl(&["sortedset"])
        .counted_keys(1, &[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "6.2.0", "Intersect multiple sorted sets")
        .complexity(
            "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, \
             K being the number of input sorted sets and M being the number of elements \
             in the resulting sorted set.",
        )
        .arguments(
            "numkeys:integer key#0* weight:integer=WEIGHTS?* \
             aggregate:oneof=AGGREGATE?(sum=SUM min=MIN max=MAX count=COUNT@8.8.0) withscores=WITHSCORES?",
        ),
    row(Command::ZInterCard, "zintercard", -3, Scope::Slot)
        .flags(&["readonly", "movablekeys"])
        .acl(&["sortedset"])
        .counted_keys(1, &[&["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "7.0.0",
            "Intersect multiple sorted sets and return the cardinality of the result",
        )
        .complexity(
            "O(N*K) worst case with N being the smallest input sorted set, K being the \
             number of input sorted sets.",
        )
        .arguments("numkeys:integer key#0* limit:integer=LIMIT?"),
    row(Command::ZInterStore, "zinterstore", -4, Scope::Slot)
        .flags(&["write", "denyoom", "movablekeys"])
        .acl(&["sortedset"])
        .target_and_counted_keys(&[&["OW", "update"], &["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "2.0.0",
            "Intersect multiple sorted sets and store the resulting sorted set in a new \
             key",
        )
        .complexity(
            "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, \
             K being the number of input sorted sets and M being the number of elements \
             in the resulting sorted set.",
        )
        .arguments(
            "destination#0 numkeys:integer key#1* weight:integer=WEIGHTS?* \
             aggregate:oneof=AGGREGATE?(sum=SUM min=MIN max=MAX count=COUNT@8.8.0)",
        ),
    row(Command::ZLexCount, "zlexcount", 4, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "2.8.9",
            "Count the number of members in a sorted set between a given \
             lexicographical range",
        )
        .complexity("O(log(N)) with N being the number of elements in the sorted set.")
        .arguments("key#0 min:string max:string"),
    row(Command::ZMPop, "zmpop", -4, Scope::Slot)
        .flags(&["write", "movablekeys"])
        .acl(&["sortedset"])
        .counted_keys(1, &[&["RW", "access", "delete"]])
        .level(4)
        .about("sorted-set", "7.0.0", "Remove and return members with scores in a sorted set")
        .complexity(
            "O(K) + O(M*log(N)) where K is the number of provided keys, N being the \
             number of elements in the sorted set, and M being the number of elements \
             popped.",
        )
        .arguments("numkeys:integer key#0* where:oneof(min=MIN max=MAX) count:integer=COUNT?"),
    row(Command::ZMScore, "zmscore", -3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "6.2.0", "Get the score associated with the given members in a sorted set")
        .complexity("O(N) where N is the number of members being requested.")
        .arguments("key#0 member:string*"),
    row(Command::ZPopMax, "zpopmax", -2, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RW", "access", "delete"]])
        .level(4)
        .about("sorted-set", "5.0.0", "Remove and return members with the highest scores in a sorted set")
        .complexity(
            "O(log(N)*M) with N being the number of elements in the sorted set, and M \
             being the number of elements popped.",
        )
        .arguments("key#0 count:integer?"),
    row(Command::ZPopMin, "zpopmin", -2, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RW", "access", "delete"]])
        .level(4)
        .about("sorted-set", "5.0.0", "Remove and return members with the lowest scores in a sorted set")
        .complexity(
            "O(log(N)*M) with N being the number of elements in the sorted set, and M \
             being the number of elements popped.",
        )
        .arguments("key#0 count:integer?"),
    row(Command::ZRandMember, "zrandmember", -2, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "6.2.0", "Get one or multiple random elements from a sorted set")
        .complexity("O(N) where N is the number of elements returned")
        .arguments("key#0 options:block?(count:integer withscores=WITHSCORES?)"),
    row(Command::ZRange, "zrange", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "1.2.0", "Return a range of members in a sorted set")
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements returned.",
        )
        .history(&[("6.2.0", "Added the `REV`, `BYSCORE`, `BYLEX` and `LIMIT` options.")])
        .arguments(
            "key#0 start:string stop:string sortby:oneof@6.2.0?(byscore=BYSCORE \
             bylex=BYLEX) rev=REV@6.2.0? offset_count:block=LIMIT@6.2.0?(offset:integer \
             count:integer) withscores=WITHSCORES?",
        ),
    row(Command::ZRangeByLex, "zrangebylex", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "2.8.9", "Return a range of members in a sorted set, by lexicographical range")
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements being returned. If M is constant (e.g. always \
             asking for the first 10 elements with LIMIT), you can consider it \
             O(log(N)).",
        )
        .deprecated("6.2.0", "`ZRANGE` with the `BYLEX` argument")
        .arguments(
            "key#0 min:string max:string offset_count:block=LIMIT?(offset:integer \
             count:integer)",
        ),
    row(Command::ZRangeByScore, "zrangebyscore", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "1.0.5", "Return a range of members in a sorted set, by score")
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements being returned. If M is constant (e.g. always \
             asking for the first 10 elements with LIMIT), you can consider it \
             O(log(N)).",
        )
        .deprecated("6.2.0", "`ZRANGE` with the `BYSCORE` argument")
        .history(&[("2.0.0", "Added the `WITHSCORES` modifier.")])
        .arguments(
            "key#0 min:double max:double withscores=WITHSCORES@2.0.0? \
             offset_count:block=LIMIT?(offset:integer count:integer)",
        ),
    row(Command::ZRangeStore, "zrangestore", -5, Scope::Slot)
        .flags(&["write", "denyoom"])
        .acl(&["sortedset"])
        .keys_at(1, 2, 1, &[&["OW", "update"], &["RO", "access"]])
        .level(4)
        .about("sorted-set", "6.2.0", "Store a range of members from sorted set into another key")
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements stored into the destination key.",
        )
        .arguments(
            "dst#0 src#1 min:string max:string sortby:oneof?(byscore=BYSCORE \
             bylex=BYLEX) rev=REV? offset_count:block=LIMIT?(offset:integer \
             count:integer)",
        ),
    row(Command::ZRank, "zrank", -3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "2.0.0", "Determine the index of a member in a sorted set")
        .complexity("O(log(N))")
        .history(&[("7.2.0", "Added the optional `WITHSCORE` argument.")])
        .arguments("key#0 member:string withscore=WITHSCORE?"),
    row(Command::ZRem, "zrem", -3, Scope::Slot)
        .flags(&["write", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RW", "delete"]])
        .level(4)
        .about("sorted-set", "1.2.0", "Remove one or more members from a sorted set")
        .complexity(
            "O(M*log(N)) with N being the number of elements in the sorted set and M \
             the number of elements to be removed.",
        )
        .history(&[("2.4.0", "Accepts multiple elements.")])
        .arguments("key#0 member:string*"),
    row(Command::ZRemRangeByLex, "zremrangebylex", 4, Scope::Slot)
        .flags(&["write"])
        .acl(&["sortedset"])
        .key(&[&["RW", "delete"]])
        .level(4)
        .about(
            "sorted-set",
            "2.8.9",
            "Remove all members in a sorted set between the given lexicographical range",
        )
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements removed by the operation.",
        )
        .arguments("key#0 min:string max:string"),
    row(Command::ZRemRangeByRank, "zremrangebyrank", 4, Scope::Slot)
        .flags(&["write"])
        .acl(&["sortedset"])
        .key(&[&["RW", "delete"]])
        .level(4)
        .about("sorted-set", "2.0.0", "Remove all members in a sorted set within the given indexes")
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements removed by the operation.",
        )
        .arguments("key#0 start:integer stop:integer"),
    row(Command::ZRemRangeByScore, "zremrangebyscore", 4, Scope::Slot)
        .flags(&["write"])
        .acl(&["sortedset"])
        .key(&[&["RW", "delete"]])
        .level(4)
        .about("sorted-set", "1.2.0", "Remove all members in a sorted set within the given scores")
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements removed by the operation.",
        )
        .arguments("key#0 min:double max:double"),
    row(Command::ZRevRange, "zrevrange", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "1.2.0",
            "Return a range of members in a sorted set, by index, with scores ordered \
             from high to low",
        )
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements returned.",
        )
        .deprecated("6.2.0", "`ZRANGE` with the `REV` argument")
        .arguments("key#0 start:integer stop:integer withscores=WITHSCORES?"),
    row(Command::ZRevRangeByLex, "zrevrangebylex", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "2.8.9",
            "Return a range of members in a sorted set, by lexicographical range, \
             ordered from higher to lower strings.",
        )
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements being returned. If M is constant (e.g. always \
             asking for the first 10 elements with LIMIT), you can consider it \
             O(log(N)).",
        )
        .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYLEX` arguments")
        .arguments(
            "key#0 max:string min:string offset_count:block=LIMIT?(offset:integer \
             count:integer)",
        ),
    row(Command::ZRevRangeByScore, "zrevrangebyscore", -4, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "2.2.0",
            "Return a range of members in a sorted set, by score, with scores ordered \
             from high to low",
        )
        .complexity(
            "O(log(N)+M) with N being the number of elements in the sorted set and M \
             the number of elements being returned. If M is constant (e.g. always \
             asking for the first 10 elements with LIMIT), you can consider it \
             O(log(N)).",
        )
        .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYSCORE` arguments")
        .history(&[("2.1.6", "`min` and `max` can be exclusive.")])
        .arguments(
            "key#0 max:double min:double withscores=WITHSCORES? \
             offset_count:block=LIMIT?(offset:integer count:integer)",
        ),
    row(Command::ZRevRank, "zrevrank", -3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "2.0.0",
            "Determine the index of a member in a sorted set, with scores ordered from \
             high to low",
        )
        .complexity("O(log(N))")
        .history(&[("7.2.0", "Added the optional `WITHSCORE` argument.")])
        .arguments("key#0 member:string withscore=WITHSCORE?"),
    row(Command::ZScan, "zscan", -3, Scope::Slot)
        .flags(&["readonly"])
        .acl(&["sortedset"])
        .tips(&["nondeterministic_output"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "2.8.0", "Incrementally iterate sorted sets elements and associated scores")
        .complexity(
            "O(1) for every call. O(N) for a complete iteration, including enough \
             command calls for the cursor to return back to 0. N is the number of \
             elements inside the collection..",
        )
        .arguments("key#0 cursor:integer pattern:pattern=MATCH? count:integer=COUNT?"),
    row(Command::ZScore, "zscore", 3, Scope::Slot)
        .flags(&["readonly", "fast"])
        .acl(&["sortedset"])
        .key(&[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "1.2.0", "Get the score associated with the given member in a sorted set")
        .complexity("O(1)")
        .arguments("key#0 member:string"),
    row(Command::ZUnion, "zunion", -3, Scope::Slot)
        .flags(&["readonly", "movablekeys"])
        .acl(&["sortedset"])
        .counted_keys(1, &[&["RO", "access"]])
        .level(4)
        .about("sorted-set", "6.2.0", "Add multiple sorted sets")
        .complexity(
            "O(N)+O(M*log(M)) with N being the sum of the sizes of the input sorted \
             sets, and M being the number of elements in the resulting sorted set.",
        )
        .arguments(
            "numkeys:integer key#0* weight:integer=WEIGHTS?* \
             aggregate:oneof=AGGREGATE?(sum=SUM min=MIN max=MAX count=COUNT@8.8.0) withscores=WITHSCORES?",
        ),
    row(Command::ZUnionStore, "zunionstore", -4, Scope::Slot)
        .flags(&["write", "denyoom", "movablekeys"])
        .acl(&["sortedset"])
        .target_and_counted_keys(&[&["OW", "update"], &["RO", "access"]])
        .level(4)
        .about(
            "sorted-set",
            "2.0.0",
            "Add multiple sorted sets and store the resulting sorted set in a new key",
        )
        .complexity(
            "O(N)+O(M log(M)) with N being the sum of the sizes of the input sorted \
             sets, and M being the number of elements in the resulting sorted set.",
        )
        .arguments(
            "destination#0 numkeys:integer key#1* weight:integer=WEIGHTS?* \
             aggregate:oneof=AGGREGATE?(sum=SUM min=MIN max=MAX count=COUNT@8.8.0)",
        ),
];
