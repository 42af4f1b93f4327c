//! Generates random stream commands, and defines how their replies may differ.
//!
//! IDs lie far in the future, so that `*` does not depend on a clock. Requested idle times are either 0 or weeks.

use std::sync::LazyLock;

use ringfort_resp::Value;

use super::{Generator, VERSION, Words};

const FUTURE_MS: u64 = 9_000_000_000_000;
/// Tolerance for times reported by the two sides.
const SLACK_MS: u64 = 600_000;

/// Whether the `redis-server` in the path is older than 7.2.
pub static IS_BEFORE_7_2: LazyLock<bool> = LazyLock::new(|| *VERSION < (7, 2));

/// Command templates. [`Generator::stream_words`] fills in the lower-case words. The text from a `?` to the next `?` or
/// `!` is optional.
const LINES: &[&str] = &[
    "XADD key ? NOMKSTREAM ! new fields",
    "XADD key * fields",
    "XADD key MAXLEN ? = ! len new fields",
    "XADD key MINID id ? NOMKSTREAM ! * fields",
    "XADD key ? MAXLEN ~ 9000 ? MINID ~ 0 ? LIMIT count ! new fields",
    "XTRIM key ? MAXLEN len ? MINID = id",
    "XTRIM key ? MAXLEN ~ 0 ! LIMIT 0",
    "XDEL key id ? id id",
    "XSETID key id ? ENTRIESADDED len ? MAXDELETEDID id",
    "XLEN key",
    "XRANGE key start end ? COUNT count",
    "XREVRANGE key end start ? COUNT count",
    "XREAD ? COUNT count ! STREAMS key after",
    "XREAD ? COUNT count ! STREAMS key other after after",
    "XREAD ? NOACK ? GROUP group consumer ? BLOCK timeout ! STREAMS key after",
    "XGROUP CREATE key group after ? MKSTREAM ? ENTRIESREAD count",
    "XGROUP SETID key group after ? ENTRIESREAD count",
    "XGROUP DESTROY key group",
    "XGROUP CREATECONSUMER key group consumer",
    "XGROUP DELCONSUMER key group consumer",
    "XREADGROUP GROUP group consumer COUNT count STREAMS key >",
    "XREADGROUP GROUP group consumer COUNT 3 STREAMS key >",
    "XREADGROUP GROUP group consumer ? NOACK ? COUNT count ! STREAMS key other > >",
    "XREADGROUP ? COUNT count ! GROUP group consumer STREAMS key key > after",
    "XREADGROUP GROUP group consumer ? BLOCK 0 ? COUNT count ! STREAMS key 0",
    "XACK key group id ? id id id",
    "XPENDING key group",
    "XPENDING key group ? IDLE idle ! start end count ? consumer",
    "XCLAIM key group consumer idle id id id ? IDLE 2000000000 ? FORCE ? JUSTID",
    "XCLAIM key group consumer idle id id ? TIME count ? RETRYCOUNT count ? LASTID id",
    "XAUTOCLAIM key group consumer idle start ? COUNT few ? JUSTID",
    "XINFO STREAM key",
    "XINFO STREAM key FULL ? COUNT count",
    "XINFO GROUPS key",
    "XINFO CONSUMERS key group",
];

/// Templates that need Redis 8.8.
const REDIS_8_LINES: &[&str] = &[
    "XADD key policy MINID id * fields",
    "XADD key MAXLEN len DELREF new fields",
    "XTRIM key MINID id policy",
    // With another length, Redis may stop at the end of one of its nodes.
    "XTRIM key ACKED MAXLEN 0",
    "XDELEX key ? policy ! IDS 3 id id id",
    "XDELEX key IDS few id id ? policy",
    "XACKDEL key group ? policy ! IDS 3 id id id",
    "XNACK key group mode IDS 3 id id id ? RETRYCOUNT count ? FORCE",
    "XNACK key group mode ? FORCE ! IDS few id id",
    "XREADGROUP GROUP group consumer CLAIM idle ? COUNT count ? NOACK ! STREAMS key >",
    "XREADGROUP GROUP group consumer ? COUNT count ! CLAIM idle STREAMS key other > >",
    "XREADGROUP CLAIM idle GROUP group consumer STREAMS key after",
];

/// Templates of commands that accept keys of any type.
const COMMON_LINES: &[&str] = &[
    "TYPE key",
    "DUMP key",
    "COPY key other REPLACE",
    "RENAME key other",
    "SORT key ALPHA LIMIT 0 0",
    "STRLEN key",
];

const ODD_IDS: &[&str] = &[
    "0",
    "0-0",
    "0-1",
    "0-*",
    "-",
    "+",
    "$",
    ">",
    "",
    "(",
    "(-",
    "(0-0",
    "1-",
    "-1",
    "1--1",
    "1--01",
    "+1-+2",
    " 01- 2",
    "1-2-3",
    "1-1\0x",
    "1 ",
    "18446744073709551615",
    "18446744073709551616",
    "18446744073709551615-18446744073709551615",
    "(18446744073709551615-18446744073709551615",
    "9000000000000-18446744073709551615",
];

/// The context that the commands of one step share.
struct Scene {
    key: Vec<u8>,
    other: Vec<u8>,
    group: &'static str,
    consumer: &'static str,
}

impl Generator {
    /// Returns a few commands on one stream.
    pub(super) fn stream_step(&mut self) -> Vec<Words> {
        let (key, other, group) =
            (self.collection("stream"), self.collection("stream"), self.one_of(&["g", "g", "10"]));
        let mut scene = Scene { key, other, group, consumer: "" };
        let mut all: Vec<_> =
            self.stream_opening().iter().map(|line| self.stream_line(line, &scene)).collect();
        for _ in 0..5 {
            scene.consumer = self.one_of(&["ann", "bob", "77", ""]);
            let lines = match self.random(20) {
                0 => COMMON_LINES,
                1..8 if *VERSION >= (8, 8) => REDIS_8_LINES,
                _ => LINES,
            };
            let line = self.one_of(lines);
            if line.contains(" * ") {
                all.push(self.stream_line("XADD key first a 1", &scene));
            }
            // Before 7.2, Redis allows setting the last ID below a deleted one.
            if *IS_BEFORE_7_2 && line.starts_with("XSETID") {
                all.extend(["DEL key", "XADD key new fields"].map(|line| self.stream_line(line, &scene)));
            }
            // Before 7.2, Redis creates a consumer only if it receives an entry.
            if *IS_BEFORE_7_2 && (line.starts_with("XREADGROUP") || line.contains("CLAIM")) {
                for key in ["key", "other"].into_iter().filter(|key| line.contains(key)) {
                    all.push(
                        self.stream_line(&format!("XGROUP CREATECONSUMER {key} group consumer"), &scene),
                    );
                }
            }
            let mut words = self.stream_line(line, &scene);
            self.miscount(&mut words);
            all.push(words);
        }
        all
    }

    /// Occasionally returns commands that recreate the stream or its group.
    fn stream_opening(&mut self) -> Vec<&'static str> {
        let (add, len, end) = match self.random(400) {
            // Approximate trimming matches Redis only for a stream of short entries that has only been appended to.
            0 => (
                "XADD key * a 1",
                230,
                self.one_of(&["XTRIM key MAXLEN ~ len ? LIMIT 150", "XTRIM key MINID ~ id"]),
            ),
            1..4 => ("XADD key * fields", 80, "XGROUP CREATE key group 0"),
            4..100 => ("XADD key * fields", 5, "XGROUP CREATE key group 0"),
            100..200 => return vec!["XGROUP CREATE key group 0 MKSTREAM"],
            _ => return Vec::new(),
        };
        [vec!["DEL key", "XADD key first a 1"], vec![add; len], vec![end]].concat()
    }

    fn stream_line(&mut self, line: &str, scene: &Scene) -> Words {
        let (mut words, mut is_left_out) = (Words::new(), false);
        for word in line.split(' ') {
            match word {
                "?" | "!" => is_left_out = word == "?" && self.random(2) == 0,
                _ if is_left_out => {}
                _ => words.extend(self.stream_words(word, scene)),
            }
        }
        words
    }

    fn stream_words(&mut self, word: &str, scene: &Scene) -> Words {
        let (ms, chance) = (FUTURE_MS + self.one_of(&[0, 0, 0, 0, 0, 1, 2]), self.random(20));
        let below = self.one_of(&[8, 8, 8, 200]);
        let id = format!("{ms}-{}", self.random(below));
        let text = match (word, chance) {
            ("key", _) => return vec![scene.key.clone()],
            ("other", _) => return vec![scene.other.clone()],
            ("fields", 0..4) => return (0..2 + 2 * self.random(3)).map(|_| self.value()).collect(),
            ("fields", _) => return vec![b"a".into(), self.value(), b"12".into(), self.number()],
            ("count" | "len", 0..2) => return vec![self.number()],
            // Redis preallocates for this count, and fails if the machine lacks the memory.
            ("few", 0..2) => return vec![self.number().into_iter().take(6).collect()],
            ("count" | "few", _) => self.random(6).to_string(),
            ("len", _) => self.random(below).to_string(),
            ("group", _) => scene.group.into(),
            ("consumer", _) => scene.consumer.into(),
            ("idle", _) => self.one_of(&["0", "0", "0", "0", "-5", "1000000000", "1000000000", "x"]).into(),
            ("policy", _) => self.one_of(&["KEEPREF", "DELREF", "delref", "ACKED", "acked"]).into(),
            ("mode", 1..) => self.one_of(&["SILENT", "FAIL", "fail", "FATAL"]).into(),
            ("timeout", _) => self.one_of(&["-1", "0.5", ""]).into(),
            ("first", _) => FUTURE_MS.to_string(),
            // XREAD takes `+` since Redis 7.4.
            ("after", 0) if *VERSION < (7, 4) => self.one_of(ODD_IDS).replace('+', "-"),
            ("id" | "new" | "start" | "end" | "after", 0) => self.one_of(ODD_IDS).into(),
            ("id" | "new" | "start" | "end" | "after", 1) => ms.to_string(),
            ("new", 2..14) => format!("{ms}-*"),
            ("start" | "end", 2..5) => format!("({id}"),
            ("start", 5..14) => "-".into(),
            ("end", 5..14) => "+".into(),
            ("after", 2..9) => self.one_of(&["0", "$"]).into(),
            ("id" | "new" | "start" | "end" | "after", _) => id,
            _ => return vec![self.cased(word)],
        };
        vec![text.into_bytes()]
    }
}

/// Whether the replies to a stream command are equal, ignoring clocks, Redis's radix tree and the changes of Redis 7.2.
/// That version added active times, and corrected `entries-read` and `lag` after trimming.
pub(super) fn is_equal(name: &[u8], ours: &Value, theirs: &Value) -> bool {
    match (name, ours, theirs) {
        // When a millisecond's sequence numbers are used up, Redis may report the wrong error.
        (b"xadd", Value::Error(ours), Value::Error(theirs)) => {
            ours.contains("equal or smaller") && theirs.contains("Elements are too large")
        }
        (_, Value::Error(_), Value::Error(_)) => {
            // The text names the special IDs. Ours is that of Redis 7.2 and 7.4.
            !((7, 2)..(8, 0)).contains(&*VERSION)
                && [ours, theirs].iter().all(|error| format!("{error:?}").contains("Unbalanced"))
        }
        (b"xpending" | b"xreadgroup", ..) => are_alike(b"pending", ours, theirs),
        (b"xinfo", ..) => are_alike(b"", ours, theirs),
        _ => false,
    }
}

/// Whether two values of the reply field `field` are equivalent, with the tolerances of [`is_equal`].
fn are_alike(field: &[u8], ours: &Value, theirs: &Value) -> bool {
    if let [Some(a), Some(b)] = [ours, theirs].map(fields) {
        return core::mem::discriminant(ours) == core::mem::discriminant(theirs)
            && a.len() == b.len()
            && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && are_alike(a.0, a.1, b.1));
    }
    match (field, ours, theirs) {
        (b"radix-tree-keys" | b"radix-tree-nodes", Value::Integer(_), Value::Integer(_)) => true,
        (
            b"idle" | b"inactive" | b"seen-time" | b"active-time",
            Value::Integer(a @ 0..),
            Value::Integer(b @ 0..),
        ) => a.abs_diff(*b) <= SLACK_MS,
        (_, Value::Map(a), Value::Map(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && are_alike(field, &a.1, &b.1))
        }
        (_, Value::Array(a), Value::Array(b)) => {
            // A pending entry ends with a time and a count.
            let is_pending = field == b"pending" && matches!(a[..], [Value::Bulk(_), .., Value::Integer(_)]);
            let field_at = |n: usize| if is_pending && n + 2 == a.len() { b"idle" } else { field };
            a.len() == b.len() && a.iter().zip(b).enumerate().all(|(n, (a, b))| are_alike(field_at(n), a, b))
        }
        _ => ours == theirs,
    }
}

/// Returns the name-value pairs of a reply that describes a stream, a group or a consumer.
fn fields(value: &Value) -> Option<Vec<(&[u8], &Value)>> {
    let pairs: Vec<_> = match value {
        Value::Map(pairs) if matches!(pairs.first()?.0.as_bytes()?, b"name" | b"length") => {
            pairs.iter().map(|(name, value)| (name, value)).collect()
        }
        Value::Array(all) if matches!(all.first()?.as_bytes()?, b"name" | b"length") => {
            all.iter().zip(&all[1..]).step_by(2).collect()
        }
        _ => return None,
    };
    let pairs = pairs.into_iter().map(|(name, value)| (name.as_bytes().unwrap_or_default(), value));
    Some(
        pairs
            .filter(|(name, _)| {
                // Redis 8.6 and 8.8 added fields for idempotent producers and for XNACK.
                let is_newer =
                    [&b"idmp-"[..], b"pids-", b"iids-", b"nacked-"].iter().any(|it| name.starts_with(it));
                !(is_newer
                    || *IS_BEFORE_7_2
                        && matches!(*name, b"inactive" | b"active-time" | b"entries-read" | b"lag"))
            })
            .collect(),
    )
}

/// Returns the content of a stream payload, without its times.
pub(super) fn content(mut stream: ringfort_rdb::Stream) -> String {
    for group in &mut stream.groups {
        group.entries_read = group.entries_read.filter(|_| !*IS_BEFORE_7_2);
        group.pending.iter_mut().for_each(|pending| pending.delivered_ms = 0);
        for consumer in &mut group.consumers {
            consumer.seen_ms = 0;
            consumer.active_ms = consumer.active_ms.filter(|_| !*IS_BEFORE_7_2).map(|_| 0);
        }
    }
    format!("{stream:?}")
}
