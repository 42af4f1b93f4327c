//! What the crossing does not compare, each with its reason.

use super::{
    Words,
    fixtures::{Fixture, Kind},
    replies::has_word,
};
use ringfort_testing::generator::VERSION;

/// Whether Redis leaves the result open, or the case would take too long.
pub(super) fn is_skipped(words: &Words, [a, b]: [&Fixture; 2]) -> bool {
    let has = |word| has_word(words, word);
    match &words[0][..] {
        // The work is the product of the two lengths.
        b"LCS" => {
            let is_long = |key: &Vec<u8>| {
                let content = &if key.ends_with(b"a") { a } else { b }.content;
                content.contains("huge") || content.contains("long")
            };
            words[1..3].iter().all(is_long) && [a, b].iter().any(|it| it.content.contains("huge"))
        }
        // A set has no order of its own, and Redis takes members that ALPHA finds equal from a hash table.
        b"SORT" | b"SORT_RO" if has("nosort") => a.kind == Kind::Set && !has("STORE"),
        b"SORT" | b"SORT_RO" => has("BY") && has("ALPHA") && a.kind != Kind::List,
        // A range by names is defined only for equal scores.
        name if name.windows(3).any(|part| part == b"LEX") || has("BYLEX") => {
            matches!(a.kind, Kind::SortedSet | Kind::Geo) && !a.content.contains("equal scores")
        }
        _ => false,
    }
}

/// Whether a command shows the encoding, so that two encodings of one content may differ.
pub(super) fn shows_encoding(words: &Words, a: &Fixture) -> bool {
    match &words[0][..] {
        b"OBJECT" | b"MEMORY" => true,
        // The payload has the expiry of the field `other`.
        b"DUMP" => a.kind == Kind::Hash,
        _ => false,
    }
}

/// Whether the reference may differ in a command, both in its reply and in its effect.
pub(super) fn may_differ(words: &Words, [a, b]: [&Fixture; 2]) -> bool {
    match &words[0][..] {
        // These depend on the server's clock, and in Redis on the history of a value.
        b"OBJECT" => words[1] != b"ENCODING" || a.encoding.starts_with('*') || *VERSION < (7, 2),
        b"BITOP" => *VERSION < (8, 2) && matches!(&words[1][..], b"DIFF" | b"DIFF1" | b"ANDOR" | b"ONE"),
        b"XREAD" => has_word(words, "+") && *VERSION < (7, 4),
        // Redis measures a key that has expired until another command meets it.
        b"MEMORY" => a.has_expired && a.kind == Kind::Absent,
        // After a stream whose history is read, Redis ignores CLAIM for the later streams too.
        b"XREADGROUP" if has_word(words, "CLAIM") => words.ends_with(&[b"0".to_vec(), b">".to_vec()]),
        // Since 7.2, these create a consumer even if it gets nothing.
        b"XREADGROUP" | b"XCLAIM" | b"XAUTOCLAIM" if *VERSION < (7, 2) => {
            let has_alice = |key: &Fixture| key.kind != Kind::Stream || !key.content.contains("empty");
            !(has_word(words, "group") && has_word(words, "alice") && has_alice(a) && has_alice(b))
        }
        // Since 7.2, an ID below a deleted one is refused.
        b"XSETID" => *VERSION < (7, 2) && a.content.contains("deleted") && words[2].ends_with(b"-1"),
        // Redis 7.4 reads an empty weight as 0, and Redis 8 refuses it.
        b"SORT" | b"SORT_RO" => *VERSION >= (8, 0) && b.content.starts_with("String, empty"),
        _ => false,
    }
}
