//! Bounds what a JSON write adds to its document, for eviction. It runs on the leader without a pause.
//!
//! Matches that take too long to count are only estimated: a bound for them is often the largest document, and would evict
//! keys for nothing. If the write adds more, eviction catches up with the next entry, as it does after a script.

use ringfort_json::{DOCUMENT_BYTES_MAX, Matcher, Node, Path, Syntax, at_once, stored_len_max};
use ringfort_resp::Command;

/// Most bytes by which a number grows.
const NUMBER_BYTES: usize = 24;
/// Most bytes by which the headers around one change grow: up to 43 nested short containers get long ones.
const HEADERS_BYTES: usize = 43 * 6;
/// Most steps for counting the matches of a path: about one slice.
const COUNTING_STEPS: usize = 8192;
/// Bytes for the matches that an estimate misses.
const MARGIN_BYTES: usize = 16 << 10;

/// The bytes that a write may add to the document `old`. `args` are those after the key, and for
/// JSON.MSET those of one part.
pub(crate) fn growth(command: Command, old: Option<&[u8]>, args: &[&[u8]]) -> u64 {
    let (path, added): (&[u8], usize) = match (command, args) {
        (Command::JsonStrAppend, [value]) => (b".", value.len()),
        (Command::JsonStrAppend, [path, value, ..]) => (path, value.len()),
        (Command::JsonSet | Command::JsonMSet | Command::JsonMerge, [path, value, ..]) => {
            (path, stored_len(value))
        }
        (Command::JsonArrAppend, [path, values @ ..]) | (Command::JsonArrInsert, [path, _, values @ ..]) => {
            (path, values.iter().copied().map(stored_len).sum())
        }
        (Command::JsonNumIncrBy | Command::JsonNumMultBy | Command::JsonNumPowBy, [path, ..]) => {
            (path, NUMBER_BYTES)
        }
        (Command::JsonToggle, [path]) => (path, 1),
        _ => return 0,
    };
    let Some(old) = old else { return added.min(DOCUMENT_BYTES_MAX) as u64 };
    let bytes = match (command, path) {
        (Command::JsonSet | Command::JsonMSet, b"$" | b".") => added.saturating_sub(old.len()),
        _ => growth_at(command, path, old, added),
    };
    bytes.min(DOCUMENT_BYTES_MAX.saturating_sub(old.len())) as u64
}

/// Bounds the stored size of `text`. That of a long text is estimated, because a pass over 32 MiB would delay heartbeats.
fn stored_len(text: &[u8]) -> usize {
    const SAMPLES_MAX: usize = 16;
    const SAMPLE_BYTES: usize = 16 << 10;
    let stride = text.len().div_ceil(SAMPLES_MAX * SAMPLE_BYTES);
    if stride <= 1 {
        return stored_len_max(text);
    }
    let added = |sample: &[u8]| stored_len_max(sample) - sample.len();
    text.len() + stride * text.chunks(SAMPLE_BYTES).step_by(stride).map(added).sum::<usize>()
}

/// The growth of `document` if each match of the path `text` gets up to `added` bytes.
fn growth_at(command: Command, text: &[u8], document: &[u8], added: usize) -> usize {
    let bound = |matches: usize| {
        // The path may hold a new member's name, in which a control character takes six bytes.
        let overhead = (matches * HEADERS_BYTES).min(2 * document.len() + 3) + 6 * text.len() + 3;
        matches.saturating_mul(added).saturating_add(overhead)
    };
    if !b"*?,:".iter().any(|sign| text.contains(sign)) && !text.windows(2).any(|pair| pair == b"..") {
        return bound(1);
    }
    // A node takes at least two bytes.
    let estimate = |matches: usize| {
        matches.saturating_mul(added).saturating_add(bound(1) + MARGIN_BYTES).min(bound(document.len() / 2))
    };
    // JSON.MSET may have too many parts to count the matches of each.
    if command == Command::JsonMSet || text.len() > COUNTING_STEPS / 2 {
        return estimate(0);
    }
    let Ok(path) = Path::parse(text, Syntax::Extended) else { return 0 };
    let matches = at_once(async |budget| {
        budget.limit(COUNTING_STEPS);
        Matcher::new(Node::new(document)).select(&path, budget).await
    });
    match matches {
        Ok(matches) => bound(matches.len().max(1)),
        // A filter mostly picks a few of many values.
        Err(_) if text.contains(&b'?') => estimate(0),
        Err(_) => estimate(path.last_name().map_or(COUNTING_STEPS, |name| occurrences(name, document))),
    }
}

/// Estimates from evenly spread samples how often the JSON text `name` occurs in `document`.
fn occurrences(name: &[u8], document: &[u8]) -> usize {
    const SAMPLES_MAX: usize = 32;
    const SAMPLE_BYTES: usize = 1 << 10;
    let stride = 1 + document.len() / (SAMPLES_MAX * SAMPLE_BYTES);
    let samples = document.chunks(SAMPLE_BYTES).step_by(stride);
    stride * samples.flat_map(|sample| sample.windows(name.len())).filter(|text| *text == name).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_samples_of_a_long_text_give_about_its_bound() {
        let text = ["[1e9],".repeat(100_000), "0,".repeat(300_000)].concat().into_bytes();
        let bound = stored_len_max(&text);
        assert!(stored_len(&text).abs_diff(bound) < bound / 10);
    }
}
