//! Reduces replies that are random or unordered to their properties, so that they can be compared.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_resp::{Value, reply};
use ringfort_testing::generator::Comparison;

use super::Words;

/// Tolerance for times, in seconds. The sample times are hours apart.
const SLACK_S: i64 = 600;

/// The elements of a collection, with their values or scores.
pub(super) type Entries = BTreeMap<String, String>;

pub(super) fn has_word(words: &Words, word: &str) -> bool {
    words.iter().any(|it| it == word.as_bytes())
}

pub(super) fn is_scan(words: &Words) -> bool {
    words[0].ends_with(b"SCAN")
}

/// Returns all strings and numbers of a reply, in order.
pub(super) fn texts(reply: &[u8]) -> Vec<String> {
    fn collect(value: &Value, texts: &mut Vec<String>) {
        match value {
            Value::Map(pairs) => pairs.iter().flat_map(|(a, b)| [a, b]).for_each(|it| collect(it, texts)),
            Value::Array(all) | Value::Set(all) => all.iter().for_each(|it| collect(it, texts)),
            Value::Double(number) => texts.push(number.to_string()),
            Value::Bulk(text) => texts.push(String::from_utf8_lossy(text).into_owned()),
            other => texts.push(format!("{other:?}")),
        }
    }
    let mut all = Vec::new();
    collect(&reply::parse(reply).ok().flatten().expect("a whole reply").0, &mut all);
    all
}

/// Follows a scan from its first reply to its end, and returns the set of what it found. `call` runs a command.
pub(super) fn whole_scan(
    words: &Words,
    mut reply: Vec<u8>,
    mut call: impl FnMut(&Words) -> Vec<u8>,
) -> Vec<u8> {
    let has_values = matches!(&words[0][..], b"HSCAN" | b"ZSCAN") && !has_word(words, "NOVALUES");
    let (mut next, mut found) = (words.clone(), BTreeSet::new());
    while reply.starts_with(b"*2\r\n") {
        let texts = texts(&reply);
        found.extend(texts[1..].chunks(1 + usize::from(has_values)).map(<[String]>::to_vec));
        next[if words[0] == b"SCAN" { 1 } else { 2 }] = texts[0].clone().into_bytes();
        reply = if texts[0] == "0" { Vec::new() } else { call(&next) };
        // The store has only the first slot, so its part of a SCAN ends with a cursor into another partition.
        if reply.is_empty() || reply.ends_with(b"another partition\r\n") {
            return format!("+{found:?}\r\n").into_bytes();
        }
    }
    reply
}

/// Returns what must be equal in all correct replies to a command. `entries` are those of its key before it ran.
pub(super) fn properties(words: &Words, reply: Vec<u8>, entries: &Entries) -> Vec<u8> {
    // The types of all parts, without their contents.
    let shape = || reply.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"*")).count();
    let head = || String::from_utf8_lossy(&reply[..1]).into_owned();
    if matches!(reply[..], [b'-' | b'_', ..] | [b'$' | b'*', b'-', ..]) {
        return reply;
    }
    let properties = match &words[0][..] {
        b"HRANDFIELD" | b"SRANDMEMBER" | b"ZRANDMEMBER" | b"SPOP" => {
            let texts = texts(&reply);
            let drawn: Vec<_> = texts.chunks(if words.len() == 4 { 2 } else { 1 }).collect();
            let is_member = |entry: &&[String]| {
                entries.get(&entry[0]).is_some_and(|value| entry.get(1).is_none_or(|it| it == value))
            };
            let may_repeat = words.get(2).is_some_and(|count| count[0] == b'-');
            let is_distinct = may_repeat || drawn.iter().collect::<BTreeSet<_>>().len() == drawn.len();
            format!("{} {} {} {} {is_distinct}", head(), shape(), texts.len(), drawn.iter().all(is_member))
        }
        name @ (b"HGETALL" | b"HKEYS" | b"HVALS" | b"SMEMBERS" | b"SINTER" | b"SUNION" | b"SDIFF"
        | b"KEYS") => {
            let texts = texts(&reply);
            let mut all: Vec<_> = texts.chunks(if name == b"HGETALL" { 2 } else { 1 }).collect();
            all.sort();
            format!("{} {all:?}", head())
        }
        // A generated ID has the time of the server's clock, unless the stream has a later one.
        b"XADD" if has_word(words, "*") && !texts(&reply)[0].starts_with('9') => "now".to_owned(),
        _ => return reply,
    };
    format!("+{properties}\r\n").into_bytes()
}

/// Whether the properties of two replies are equal, apart from clocks and the last digits of distances.
pub(super) fn is_equal(words: &Words, ours: &[u8], theirs: &[u8]) -> bool {
    ours == theirs
        || ours[0] != b'+'
            && theirs[0] != b'+'
            && Comparison::default().is_equal(words, ours, theirs, SLACK_S)
        || words[0] == b"ZRANGE" && are_scores_near(ours, theirs)
}

/// STOREDIST stores distances, whose last digits depend on the system's sine function in Redis.
fn are_scores_near(ours: &[u8], theirs: &[u8]) -> bool {
    let is_near = |(a, b): (&String, &String)| {
        a == b
            || a.len() > 12
                && a.parse::<f64>()
                    .ok()
                    .zip(b.parse::<f64>().ok())
                    .is_some_and(|(a, b)| (a / b - 1.0).abs() < 1e-9)
    };
    let (a, b) = (texts(ours), texts(theirs));
    ours[0] == theirs[0] && a.len() == b.len() && a.iter().zip(&b).all(is_near)
}
