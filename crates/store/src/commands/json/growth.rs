//! Bounds what a JSON write adds to its document, for eviction. It runs on the leader without a pause.

use ringfort_json::internal::{DOCUMENT_BYTES_MAX, Matcher, Node, Path, at_once, stored_len_max};
use ringfort_resp::Command;

/// Most bytes by which a number grows.
const NUMBER_BYTES: usize = 24;
/// Most bytes by which the headers around one change grow: up to 43 nested short containers get long ones.
const HEADERS_BYTES: usize = 43 * 6;
/// Most steps for counting the matches of a path: about one slice.
const COUNTING_STEPS: usize = 8192;

/// An upper bound of the bytes that a write adds to the document `old`. `args` are those after the key, and for
/// JSON.MSET those of one part.
pub(crate) fn growth(command: Command, old: Option<&[u8]>, args: &[&[u8]]) -> u64 {
    let stored_len = |texts: &[&[u8]]| texts.iter().copied().map(stored_len_max).sum();
    let (path, added): (&[u8], usize) = match (command, args) {
        (Command::JsonStrAppend, [value]) => (b".", value.len()),
        (Command::JsonStrAppend, [path, value, ..]) => (path, value.len()),
        (Command::JsonSet | Command::JsonMSet | Command::JsonMerge, [path, value, ..]) => {
            (path, stored_len_max(value))
        }
        (Command::JsonArrAppend, [path, values @ ..]) | (Command::JsonArrInsert, [path, _, values @ ..]) => {
            (path, stored_len(values))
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
        _ => {
            let matches = matches_max(command, path, old);
            // The path may hold a new member's name, in which a control character takes six bytes.
            let overhead = (matches * HEADERS_BYTES).min(2 * old.len() + 3) + 6 * path.len() + 3;
            matches.saturating_mul(added).saturating_add(overhead)
        }
    };
    bytes.min(DOCUMENT_BYTES_MAX.saturating_sub(old.len())) as u64
}

/// Counts the matches if that is quick, because a loose bound evicts keys for nothing. At least 1, for a new member.
fn matches_max(command: Command, path: &[u8], document: &[u8]) -> usize {
    if !b"*?,:".iter().any(|sign| path.contains(sign)) && !path.windows(2).any(|pair| pair == b"..") {
        return 1;
    }
    // A match takes at least two bytes, and those of the name in which the path ends.
    let by_size = |name: &[u8]| document.len() / (2 + name.len());
    // JSON.MSET may have too many parts to spend that much on each.
    if command == Command::JsonMSet || path.len() > COUNTING_STEPS / 2 {
        return by_size(b"");
    }
    let Ok(path) = Path::parse(path) else { return 1 };
    let matches = at_once(async |budget| {
        budget.limit(COUNTING_STEPS);
        Matcher::new(Node::new(document)).select(&path, budget).await
    });
    matches.map_or_else(|_| by_size(path.last_name().unwrap_or_default()), |matches| matches.len()).max(1)
}
