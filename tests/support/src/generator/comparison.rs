//! Decides when a reply of the store and a reply of Redis count as equal.

use std::collections::BTreeSet;

use ringfort_resp::{Value, reply};

use super::{VERSION, Words, fields::IS_FIELDS_RUN, streams};

/// Compares the replies of one connection in order, because some are interpreted using the previous reply.
#[derive(Debug, Default)]
pub struct Comparison {
    /// Redis's previous reply.
    before: Vec<u8>,
    /// The sets that may have been filled from a hash table. In Redis their order differs from one start to the next.
    unordered_sets: BTreeSet<Vec<u8>>,
}

impl Comparison {
    /// Whether two replies are equivalent. TTLs may differ by `slack_s`, unordered replies in their order, and random
    /// replies in their choice of elements.
    pub fn is_equal(&mut self, words: &Words, ours: &[u8], theirs: &[u8], slack_s: i64) -> bool {
        let before = core::mem::replace(&mut self.before, theirs.to_vec());
        self.track_unordered_sets(words, theirs);
        ours == theirs
            || is_explained(words, &before, ours, theirs, slack_s)
            || before == b"$8\r\nlistpack\r\n" && self.is_same_unordered_set(words, ours, theirs)
    }

    fn track_unordered_sets(&mut self, words: &Words, theirs: &[u8]) {
        let sets = &mut self.unordered_sets;
        match (words[0].to_ascii_lowercase().as_slice(), &words[1..]) {
            (b"sunionstore" | b"sinterstore" | b"sdiffstore", [key, ..]) => sets.insert(key.clone()),
            (b"copy" | b"rename" | b"renamenx", [from, to, ..]) if sets.contains(from) => {
                sets.insert(to.clone())
            }
            (b"type", [key]) if theirs == b"+none\r\n" => sets.remove(key),
            _ => false,
        };
    }

    fn is_same_unordered_set(&self, words: &Words, ours: &[u8], theirs: &[u8]) -> bool {
        words.get(1).is_some_and(|key| self.unordered_sets.contains(key))
            && match words[0].to_ascii_lowercase().as_slice() {
                b"smembers" => {
                    ours[0] == theirs[0]
                        && sorted(ours, 1).is_some_and(|ours| Some(ours) == sorted(theirs, 1))
                }
                b"sscan" => is_same_scan(words, ours, theirs),
                _ => false,
            }
    }
}

fn is_explained(words: &Words, before: &[u8], ours: &[u8], theirs: &[u8], slack_s: i64) -> bool {
    match words[0].to_ascii_lowercase().as_slice() {
        b"hscan" | b"sscan" | b"zscan" if ours == b"-ERR invalid cursor\r\n" => {
            is_accepted_by_redis(&words[2])
        }
        b"ttl" | b"expiretime" | b"pttl" | b"pexpiretime" | b"memory" => {
            are_numbers_near(words, ours, theirs, slack_s)
        }
        b"httl" | b"hexpiretime" => are_times_near(ours, theirs, slack_s + 1),
        b"hpttl" | b"hpexpiretime" => are_times_near(ours, theirs, slack_s * 1000),
        // Redis 7.4 shares the objects of small integers between keys, and Redis 8 does not.
        b"object" if ours == b":2147483647\r\n" => *VERSION >= (8, 0) && theirs == b":1\r\n",
        // Redis's encoding remembers that fields once had an expiry, and it orders them by expiry.
        b"object" if *IS_FIELDS_RUN => before == b"+hash\r\n" && theirs != b"$8\r\nlistpack\r\n",
        b"hgetall" if before == b"$10\r\nlistpackex\r\n" => sorted(ours, 2) == sorted(theirs, 2),
        b"hscan" if before == b"$10\r\nlistpackex\r\n" => is_same_scan(words, ours, theirs),
        b"object" => match before {
            // Redis has `listpack` for sets since 7.2.
            b"+set\r\n" => (ours, theirs) == (b"$8\r\nlistpack\r\n", b"$9\r\nhashtable\r\n"),
            // Redis has `listpack` for lists since 7.2, and converts back to it when one node is left.
            b"+list\r\n" => (ours, theirs) == (b"$8\r\nlistpack\r\n", b"$9\r\nquicklist\r\n"),
            // In Redis, a string's encoding depends on its history.
            b"+string\r\n" => ours[0] == b'$' && theirs[0] == b'$',
            _ => false,
        },
        // Compact collections have the same order as in Redis.
        b"hgetall" | b"hkeys" | b"hvals" | b"smembers" => {
            let width = if words[0].eq_ignore_ascii_case(b"hgetall") { 2 } else { 1 };
            before == b"$9\r\nhashtable\r\n" && sorted(ours, width) == sorted(theirs, width)
        }
        b"keys" => ours[0] == b'*' && sorted(ours, 1) == sorted(theirs, 1),
        b"scan" => {
            let keys = |reply| match reply::array_elements(reply)?[..] {
                [b"$1\r\n0\r\n", keys] => sorted(keys, 1),
                _ => None,
            };
            keys(ours).is_some() && keys(ours) == keys(theirs)
        }
        b"randomkey" => reply::array_elements(before).is_some_and(|keys| keys.contains(&ours)),
        b"sinter" | b"sunion" | b"sdiff" => ours[0] == theirs[0] && sorted(ours, 1) == sorted(theirs, 1),
        b"zscan" => {
            before == b"$8\r\nskiplist\r\n" && is_same_scan(words, ours, theirs)
                || are_equal_numbers(ours, theirs)
        }
        b"hscan" | b"sscan" => before == b"$9\r\nhashtable\r\n" && is_same_scan(words, ours, theirs),
        b"hrandfield" | b"srandmember" | b"spop" | b"zrandmember" => {
            let content = texts(before);
            let is_of_it = |reply: &[u8]| texts(reply).iter().all(|text| content.contains(text));
            shape(ours) == shape(theirs) && is_of_it(ours) && is_of_it(theirs)
        }
        b"dump" => {
            let [ours, theirs] = [ours, theirs].map(|reply| parsed(reply)?.as_bytes().map(content));
            ours.is_some() && ours == theirs
        }
        // Redis 7.0 answers for a missing key, or one of another type, before it checks the range.
        b"bitcount" | b"bitpos" if *VERSION < (7, 4) => {
            let is_early = matches!(theirs, b":0\r\n" | b":-1\r\n") || theirs.starts_with(b"-WRONGTYPE");
            is_early && ours.starts_with(b"-ERR")
        }
        // WITHSCORE was added in Redis 7.2.
        b"zrank" | b"zrevrank" if words.len() == 4 && *streams::IS_BEFORE_7_2 => true,
        [b'z', ..] | [b'b', b'z', ..] => are_equal_numbers(ours, theirs),
        [b'g', b'e', b'o', ..] => are_places_near(ours, theirs),
        name @ [b'x', ..] => {
            parsed(ours).zip(parsed(theirs)).is_some_and(|(a, b)| streams::is_equal(name, &a, &b))
        }
        _ => false,
    }
}

/// Whether Redis accepts a cursor that we refuse. Before 7.4 these are the empty cursor and negative numbers. Since
/// 7.4 it is a number behind a space, which C's `strtoull` skips.
fn is_accepted_by_redis(cursor: &[u8]) -> bool {
    if *VERSION < (7, 4) {
        matches!(cursor, [] | [0, ..] | [b'-', b'1'..=b'9', ..])
    } else {
        matches!(cursor, [b' ', b'0'..=b'9', ..])
    }
}

/// Whether distances differ only by the rounding of their fourth decimal, which depends on the system's sine function
/// in Redis. Coordinates have 17 decimals here and up to Redis 7.4, and their shortest form in Redis 8.
fn are_places_near(ours: &[u8], theirs: &[u8]) -> bool {
    let distance = |line: &str| {
        let (whole, decimals) = line.split_once('.').filter(|(_, decimals)| decimals.len() == 4)?;
        format!("{whole}{decimals}").parse::<u64>().ok()
    };
    let is_redis_8 = *VERSION >= (8, 0);
    let degrees = |line: &str| line.trim_start_matches(',').parse::<f64>().ok().filter(|_| is_redis_8);
    let is_near = |(a, b): (&str, &str)| {
        a == b
            || distance(a).zip(distance(b)).is_some_and(|(a, b)| a.abs_diff(b) == 1)
            || degrees(a).zip(degrees(b)).is_some_and(|(a, b)| (a - b).abs() < 1e-16)
            || is_redis_8 && [a, b].iter().all(|length| length.starts_with('$') && *length != "$-1")
    };
    let [a, b] = [ours, theirs].map(String::from_utf8_lossy);
    a.lines().count() == b.lines().count() && a.lines().zip(b.lines()).all(is_near)
}

/// Whether two replies are equal as numbers. Redis 7.0 prints scores with more digits than needed; 7.2 does not.
fn are_equal_numbers(ours: &[u8], theirs: &[u8]) -> bool {
    fn is_equal(a: &Value, b: &Value) -> bool {
        match (a, b) {
            (Value::Array(a), Value::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equal(a, b))
            }
            (Value::Double(a), Value::Double(b)) => a == b,
            (Value::Bulk(a), Value::Bulk(b)) => number(a) == number(b),
            _ => a == b,
        }
    }
    match (parsed(ours), parsed(theirs)) {
        (Some(ours), Some(theirs)) => is_equal(&ours, &theirs),
        _ => false,
    }
}

/// Normalises a number with a point or an exponent to its shortest form. Returns other strings unchanged.
fn number(text: &[u8]) -> Vec<u8> {
    let is_float = text.iter().any(|byte| matches!(byte, b'.' | b'e')) || text == b"-0" || 16 < text.len();
    let number =
        std::str::from_utf8(text).ok().filter(|_| is_float).and_then(|text| text.parse::<f64>().ok());
    number.map_or_else(|| text.to_vec(), |number| (number + 0.0).to_string().into_bytes())
}

fn are_numbers_near(words: &Words, ours: &[u8], theirs: &[u8], slack_s: i64) -> bool {
    let slack = match words[0].to_ascii_lowercase().as_slice() {
        b"ttl" | b"expiretime" => slack_s,
        b"pttl" | b"pexpiretime" => slack_s * 1000,
        // Sizes may differ freely, but both sides must agree on whether the key exists.
        _ => i64::MAX,
    };
    match (reply::integer(ours), reply::integer(theirs)) {
        (Some(a), Some(b)) if 0 <= a && 0 <= b => (a - b).abs() <= slack,
        // Redis adds half a second before dividing, which overflows here.
        (Some(a), Some(b)) if a == i64::MAX / 1000 + 1 && b < -2 => {
            words[0].eq_ignore_ascii_case(b"expiretime")
        }
        _ => false,
    }
}

/// Whether the per-field expiry times in two replies agree within `slack`.
fn are_times_near(ours: &[u8], theirs: &[u8], slack: i64) -> bool {
    let times =
        |reply| reply::array_elements(reply)?.into_iter().map(reply::integer).collect::<Option<Vec<_>>>();
    let is_near = |(a, b): (i64, i64)| a == b || 0 < a.min(b) && (a - b).abs() <= slack;
    times(ours)
        .zip(times(theirs))
        .is_some_and(|(a, b)| a.len() == b.len() && a.into_iter().zip(b).all(is_near))
}

fn parsed(reply: &[u8]) -> Option<Value> {
    reply::parse(reply).ok()?.map(|(value, _)| value)
}

/// Returns a reply's entries sorted bytewise, or `None` for an error. `width` is the number of array items per entry.
fn sorted(reply: &[u8], width: usize) -> Option<Vec<String>> {
    let mut entries: Vec<String> = match parsed(reply)? {
        Value::Array(values) | Value::Set(values) => {
            values.chunks(width).map(|entry| format!("{entry:?}")).collect()
        }
        Value::Map(pairs) => pairs.iter().map(|pair| format!("{pair:?}")).collect(),
        _ => return None,
    };
    entries.sort();
    Some(entries)
}

/// Whether two scan replies agree. Complete scans must have the same elements; partial ones need only both succeed.
fn is_same_scan(words: &Words, ours: &[u8], theirs: &[u8]) -> bool {
    let (Some(Value::Array(ours)), Some(Value::Array(theirs))) = (parsed(ours), parsed(theirs)) else {
        return false;
    };
    let is_whole = [&ours, &theirs].iter().all(|reply| reply[0].as_bytes() == Some(b"0"));
    let all = |reply: &[Value]| {
        let mut all: Vec<_> = reply[1]
            .elements()
            .unwrap_or_default()
            .iter()
            .map(|v| number(v.as_bytes().unwrap_or_default()))
            .collect();
        all.sort();
        all
    };
    !is_whole || words[2] != b"0" || all(&ours) == all(&theirs)
}

/// Returns the strings in a reply.
fn texts(reply: &[u8]) -> Vec<Vec<u8>> {
    fn collect(value: &Value, texts: &mut Vec<Vec<u8>>) {
        match value {
            Value::Map(pairs) => pairs.iter().flat_map(|(a, b)| [a, b]).for_each(|v| collect(v, texts)),
            value => match value.elements() {
                Some(values) => values.iter().for_each(|v| collect(v, texts)),
                None => texts.extend(value.as_bytes().map(number)),
            },
        }
    }
    let mut all = Vec::new();
    if let Some(value) = parsed(reply) {
        collect(&value, &mut all);
    }
    all
}

/// Returns a reply's type and its number of elements.
fn shape(reply: &[u8]) -> (u8, usize) {
    (reply[0], texts(reply).len())
}

/// Returns the content of a DUMP payload, in an order that does not depend on which side wrote it.
fn content(payload: &[u8]) -> BTreeSet<String> {
    use ringfort_rdb::Value;
    match ringfort_rdb::payload::restore_extended(payload, usize::MAX).expect("a payload") {
        Value::Set(set) => set.iter().map(|member| format!("{member:?}")).collect(),
        Value::Hash(hash) => {
            hash.iter().map(|(field, value, at)| format!("{field:?} {value:?} {}", at.is_some())).collect()
        }
        Value::SortedSet(set) => {
            set.iter().map(|(member, score)| format!("{member:?} {}", score + 0.0)).collect()
        }
        Value::Stream(stream) => [streams::content(*stream)].into(),
        ordered => [format!("{ordered:?}")].into(),
    }
}
