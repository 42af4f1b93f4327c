//! What a process shows of its clients' commands on the page and in RINGFORT SLOWLOG, as JSON.

use super::Clients;
use super::load::Sender;
use super::slow_log::SlowEntry;
use core::cmp::Reverse;
use core::fmt::Write as _;
use ringfort_ordered::OrderedMap;
use ringfort_wire::ClusterMap;
use serde_json::{Value, json};

/// Number of newest and of slowest commands, of hot keys and of kinds of error that the page gets from each port.
const SHOWN: usize = 10;
/// The page gets a slow command's name and its first argument, which is usually the key. It never shows a value.
const SHOWN_WORDS: usize = 2;

impl Clients {
    /// Returns a JSON object with the `history`, the `errors` and the `slow` commands of these clients, and the lists
    /// of `ringfort top`. Keeps sampling keys. `now_ms` is the time since 1970.
    pub fn activity_json(&self, map: Option<&ClusterMap>, now_ms: u64) -> String {
        let mut lists = self.watch_load(now_ms).json(now_ms, SHOWN, map.map(|map| map.partitions));
        lists["connections"] = self.connections_json();
        let slow = self.slow_log.lock().newest_and_slowest(SHOWN, now_ms / 1000);
        lists["slow"] = slow_json(&slow, SHOWN_WORDS);
        let errors = self.history.lock().errors_by_kind();
        lists["errors"] = errors.iter().take(SHOWN).map(|errors| json!(errors)).collect();
        // Write the history straight to text: as a `Value`, each interval would be an allocation.
        let history = serde_json::to_string(&self.history.lock().intervals).expect("it has only numbers");
        format!(r#"{{"history":{history},{}"#, &lists.to_string()[1..])
    }

    /// Lists the hosts and users with the most connections, each with its commonest client name and its number of `names`.
    fn connections_json(&self) -> Value {
        let mut holders = OrderedMap::<_, OrderedMap<String, usize>>::new();
        for sender in self.records().iter().map(|record| Sender::of(record)) {
            *holders
                .entry((sender.host().to_owned(), sender.user))
                .or_default()
                .entry(sender.name)
                .or_default() += 1;
        }
        let mut holders = Vec::from_iter(holders);
        holders.sort_by_cached_key(|(_, names)| Reverse(names.values().sum::<usize>()));
        let rows = holders.iter().take(SHOWN).map(|((host, user), names)| {
            let name = names.iter().max_by_key(|(_, count)| **count).map(|(name, _)| name);
            let count: usize = names.values().sum();
            json!({ "host": host, "user": user, "name": name, "names": names.len(), "count": count })
        });
        rows.collect()
    }

    /// Returns the newest `count` entries of the slow log.
    pub(crate) fn slow_log_json(&self, count: usize) -> Value {
        let entries = self.slow_log.lock().newest(count);
        slow_json(&entries, usize::MAX)
    }
}

/// Describes slow commands, each with at most `words` of its command.
fn slow_json(entries: &[SlowEntry], words: usize) -> Value {
    let json = |entry: &SlowEntry| {
        json!({
            "id": entry.id, "unix_s": entry.unix_s, "us": entry.us, "client": entry.addr, "name": entry.name,
            "command": entry.args.iter().take(words).map(|arg| printable(arg)).collect::<Vec<_>>(),
            "waits": entry.trace.as_ref().map(|trace| trace.waits(entry)),
        })
    };
    entries.iter().map(json).collect()
}

/// Turns bytes that a client has chosen into text. Backslashes, characters that do not print, and bytes that are not UTF-8
/// are escaped.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\'' => text.push(c),
                _ => text.extend(c.escape_debug()),
            }
        }
        write!(text, "{}", chunk.invalid().escape_ascii()).expect("a String takes every write");
    }
    text
}

/// The inverse of [`printable`]. `None` if `text` has an escape which that function does not write.
pub(crate) fn parse_printable(mut text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escaped)) = text.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let (letter, digits);
        (letter, text) = escaped.split_at_checked(1)?;
        match letter {
            "0" => bytes.push(0),
            "t" => bytes.push(b'\t'),
            "r" => bytes.push(b'\r'),
            "n" => bytes.push(b'\n'),
            "\\" => bytes.push(b'\\'),
            "x" => {
                (digits, text) = text.split_at_checked(2)?;
                bytes.push(u8::from_str_radix(digits, 16).ok()?);
            }
            "u" => {
                (digits, text) = text.strip_prefix('{')?.split_once('}')?;
                let c = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
                bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
            _ => return None,
        }
    }
    bytes.extend_from_slice(text.as_bytes());
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_bytes_are_parsed_back() {
        for bytes in (0..=u16::MAX).map(u16::to_le_bytes) {
            assert_eq!(parse_printable(&printable(&bytes)), Some(bytes.to_vec()));
        }
    }

    #[test]
    fn only_what_does_not_print_is_escaped() {
        assert_eq!(printable("<b id='é\"'>".as_bytes()), "<b id='é\"'>");
        assert_eq!(printable(b"a\n\\\xff\xe2\x80\xae"), r"a\n\\\xff\u{202e}");
    }
}
