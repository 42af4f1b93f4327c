//! Finds the columns of a trace by the names in its header.

/// Words in the name of the key's column. An earlier one takes precedence.
const KEY_WORDS: [&str; 8] = ["key", "obj", "url", "uri", "path", "item", "name", "id"];
const SIZE_WORDS: [&str; 3] = ["size", "bytes", "len"];
const OPERATION_WORDS: [&str; 8] =
    ["op", "optype", "operation", "command", "cmd", "method", "verb", "action"];

/// The positions of the columns that a replay needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Columns {
    pub(super) count: usize,
    pub(super) key: usize,
    pub(super) size: usize,
    pub(super) operation: Option<usize>,
    pub(super) ttl: Option<usize>,
}

impl Columns {
    /// Reads a header. Returns `None` unless it names one column for the key, and one for the size of the value.
    pub(super) fn of(header: &[Vec<u8>]) -> Option<Self> {
        let names: Vec<_> = header.iter().map(|name| String::from_utf8_lossy(name).to_lowercase()).collect();
        let only = |fits: &dyn Fn(&str) -> bool| {
            let mut found = (0..names.len()).filter(|&at| fits(&names[at]));
            found.next().filter(|_| found.next().is_none())
        };
        let is_size = |name: &str| {
            SIZE_WORDS
                .iter()
                .any(|size| words(name).any(|word| word.starts_with(size) || word.ends_with(size)))
        };
        let size = only(&|name| is_size(name) && !name.contains("key"))
            .or_else(|| only(&|name| is_size(name) && (name.contains("val") || name.contains("obj"))))?;
        let key_word =
            KEY_WORDS.iter().find(|word| names.iter().any(|name| name.contains(*word) && !is_size(name)));
        let key = match key_word {
            Some(word) => {
                only(&|name| name == *word).or_else(|| only(&|name| name.contains(word) && !is_size(name)))?
            }
            // The first of two columns may have any name.
            None => (names.len() == 2 && size == 1).then_some(0)?,
        };
        let operation = names.iter().position(|name| words(name).any(|word| OPERATION_WORDS.contains(&word)));
        let ttl = names.iter().position(|name| words(name).any(|word| word == "ttl"));
        Some(Self { count: names.len(), key, size, operation, ttl })
    }

    /// Whether the columns are those of the plain form or of Twitter's, which need no header.
    pub(super) fn is_usual(self) -> bool {
        matches!(
            self,
            Self { count: 2, key: 0, .. }
                | Self { count: 7, key: 1, size: 3, operation: None | Some(5), ttl: None | Some(6) }
        )
    }
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    name.split(|letter: char| !letter.is_alphabetic())
}
