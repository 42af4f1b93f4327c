//! The values that the crossing gives to each argument, and the keys that it gives to each command.
//!
//! `A` and `B` are the two keys that hold fixtures, and `D` is absent. [`super::words`] explains the other capitals.

use super::fixtures::Kind;

const ELEMENTS: &str = "one|1|none|two|LONG";
const INDEXES: &str = "0 -1|1 2|-2 100|2 1|-100 0";
const SCORE_RANGES: &str = "-inf +inf|(1 2.5|2 (4|3 1|+inf -inf|2.5 (1";
const LEX_RANGES: &str = "- +|[10 (three|(one [two|+ -|[three (1";
const ANY_RANGES: &str = "1 3|0 -1|-2 100|-inf +inf|(1 2.5|+inf -inf|2.5 (1|- +|[10 (three|+ -|[three (1";

/// Rows of commands or groups (`*` for all), tokens or names of arguments, and values that are separated by `|`.
///
/// The first row that matches counts. A value may have several words, and then also stands for the next argument, whose
/// own value is empty. The first value should be an ordinary one, because most combinations use it.
const SAMPLES: &[(&str, &str, &str)] = &[
    // Keys.
    ("sort sort_ro", "BY", "nosort|B*|B*->one|B*->gone"),
    ("sort sort_ro", "GET", "#|B*|B*->two|B*->none"),
    ("*", "STORE STOREDIST destination destkey dst newkey", "D|A|B"),
    ("mset msetnx msetex", "key_value data", "A two|B 5|D LONG"),
    ("xread", "STREAMS", "A 0|A F-2|A $|A +|A B F-1 0|A B + $"),
    ("xreadgroup", "STREAMS", "A >|A 0|A F-1|A B > >|A B 0 >"),
    ("*", "key2", "B|A"),
    ("*", "key key1 source src sourcekey", "A"),
    ("*", "db DB", "1|0"),
    // Times. Fixtures expire at 4102444800.
    ("restore", "ttl", "0|4200000000000|-1"),
    ("*", "IDLETIME FREQ", "5"),
    ("*", "BLOCK timeout", "1"),
    ("xclaim", "IDLE", "7200000"),
    ("xclaim", "TIME", "1000000000000"),
    ("*", "min-idle-time", "0|3600000"),
    ("*", "seconds", "7200|4000000000|0"),
    ("*", "milliseconds", "7200000|4000000000000|0"),
    ("*", "unix-time-seconds", "4000000000|4102444800|4200000000|1"),
    ("*", "unix-time-milliseconds", "4000000000000|4102444800000|4200000000000|1"),
    // Strings and bitmaps.
    ("restore", "serialized-value", "PAYLOAD"),
    ("*", "IFEQ IFNE", "two|10|HUGE"),
    ("*", "IFDEQ IFDNE", "DIGESTED|0000000000000000"),
    ("bitop", "operation", "AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE"),
    ("setbit", "value", "1|0"),
    ("bitmap", "bit", "1|0"),
    ("bitmap", "encoding", "u8|i5|i64"),
    ("bitmap", "offset", "3|#1|900"),
    ("bitmap", "value increment", "100|-300"),
    ("bitmap", "start", "0|1|-9"),
    ("bitmap", "end", "-1|9|0"),
    ("setrange", "offset", "0|1|200"),
    ("lcs", "MINMATCHLEN", "2"),
    ("incrbyfloat hincrbyfloat", "increment", "0.5|-10"),
    ("increx", "BYINT", "5|-20"),
    ("increx", "BYFLOAT", "0.5"),
    ("increx", "LBOUND UBOUND", "3|12"),
    ("string", "value", "two|10|''|LONG"),
    // Ranges.
    ("zrange zrangestore", "start min", ANY_RANGES),
    ("zcount zrangebyscore zremrangebyscore", "min", SCORE_RANGES),
    ("zrevrangebyscore", "max", SCORE_RANGES),
    ("zlexcount zrangebylex zremrangebylex", "min", LEX_RANGES),
    ("zrevrangebylex", "max", LEX_RANGES),
    ("xautoclaim", "start", "0|F-2"),
    ("stream", "start", "-|(F-1|F-4"),
    ("stream", "end", "+|F-4"),
    ("*", "start", INDEXES),
    ("*", "stop end min max", ""),
    ("*", "offset_count", "1 2|0 -1|3 0"),
    // Geo.
    ("*", "longitude", "13.4 38.1|15 37"),
    ("*", "latitude", ""),
    ("*", "radius width height", "200|9000"),
    ("geodist", "member1 member2", "one|two|none"),
    ("geo", "COUNT", "2|100"),
    // Streams.
    ("*", "group groupname", "group|late|none"),
    ("*", "consumer consumername", "alice|carol"),
    ("xadd xtrim", "threshold", "2|0|F-3|F-120"),
    ("xadd xtrim", "LIMIT", "0|120"),
    ("xadd", "id", "F-500|9000000000001-*|F-1"),
    ("xadd", "field_value data", "f 1"),
    ("xsetid", "last-id", "F-500|F-5|F-1"),
    ("*", "ENTRIESADDED ENTRIESREAD RETRYCOUNT", "200|2"),
    ("*", "LASTID MAXDELETEDID", "F-5"),
    ("stream", "id", "F-1|F-2|F-6|0"),
    ("stream", "count", "2|0|1000"),
    // Collections.
    ("*", "cursor", "0"),
    ("*", "pattern", "*|*o*|*1"),
    ("scan", "TYPE", "string|hash|list|set|zset|stream"),
    ("scan hscan sscan zscan", "COUNT", "3|1000"),
    ("hrandfield srandmember zrandmember", "count", "2|0|100|1000|-2|-200"),
    ("lrem", "count", "0|1|-1"),
    ("lpos", "RANK", "1|2|-1"),
    ("*", "WEIGHTS", "2 -1|0 3|2"),
    ("*", "count COUNT LIMIT MAXLEN SAMPLES", "2|0|1000"),
    ("*", "index", "1|-1|100|1000"),
    ("*", "score", "2|0.5|inf"),
    ("*", "increment decrement", "5|-1"),
    ("hash", "value", "7|LONG"),
    ("*", "pivot", "1|none"),
    ("*", "field member element", ELEMENTS),
];

/// Returns the values for an argument, or `None` if there are none or if they follow from its inner arguments.
pub(super) fn find(command: &str, group: &str, token: &str, name: &str, kind: &str) -> Option<&'static str> {
    let has = |list: &str, word| list.split(' ').any(|it| it == word);
    let is_nested = matches!(kind, "block" | "oneof");
    let is_whole = matches!(name, "key_value" | "field_value" | "data" | "offset_count" | "streams");
    let row = SAMPLES.iter().find(|(commands, arguments, _)| {
        ["*", command, group].into_iter().any(|it| has(commands, it))
            && (has(arguments, token) || has(arguments, name))
    });
    row.filter(|_| is_whole || !is_nested).map(|(_, _, values)| *values)
}

/// Returns the kinds of keys that a command works on, or `None` if the store does not execute its group or Redis
/// does not have that group.
pub(super) fn kinds(command: &str, group: &str) -> Option<&'static [Kind]> {
    Some(match (group, command) {
        ("scripting" | "transactions" | "pubsub" | "lock", _) => return None,
        (_, "sort" | "sort_ro") => &[Kind::List, Kind::Set, Kind::SortedSet],
        (_, "zunion" | "zinter" | "zdiff" | "zunionstore" | "zinterstore" | "zdiffstore" | "zintercard") => {
            &[Kind::SortedSet, Kind::Set]
        }
        ("generic" | "server", _) => {
            &[Kind::String, Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream]
        }
        ("string" | "bitmap", _) => &[Kind::String],
        ("hyperloglog", _) => &[Kind::HyperLogLog],
        ("hash", _) => &[Kind::Hash],
        ("list", _) => &[Kind::List],
        ("set", _) => &[Kind::Set],
        ("sorted-set" | "sorted_set", _) => &[Kind::SortedSet],
        ("geo", _) => &[Kind::Geo],
        ("stream", _) => &[Kind::Stream],
        _ => panic!("the group `{group}` of {command} needs fixtures"),
    })
}
