//! Finds keys that follow a keyword among a command's options, such as STREAMS in XREAD or STORE in SORT.

use core::ops::Range;

/// A keyword that introduces keys. `from` is the argument at which Redis's key specification starts to search for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keyword {
    /// The keys are the first half of the arguments after STREAMS. The second half are their stream IDs.
    Streams { from: u8 },
    /// The key is the argument after the last STORE or STOREDIST.
    Store { from: u8 },
}

impl Keyword {
    /// Returns the indexes of the keys that this keyword introduces among `argc` arguments. `arg` returns an argument
    /// by index.
    pub(super) fn keys<'a>(self, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
        match self {
            Self::Streams { .. } => streams(argc, arg),
            Self::Store { from } => geo_target(from.into(), argc, arg),
        }
    }

    /// Returns the flags of the key specification, which say how the command uses these keys.
    pub(super) fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Streams { .. } => &["RO", "access"],
            Self::Store { .. } => &["OW", "update"],
        }
    }

    /// Returns the words to search for. COMMAND INFO lists one key specification for each.
    pub(super) fn words(self) -> &'static [&'static str] {
        match self {
            Self::Streams { .. } => &["STREAMS"],
            Self::Store { .. } => &["STORE", "STOREDIST"],
        }
    }
}

/// Whether `arg` is the option `name`, ignoring case. As in Redis, the comparison ends at the first NUL.
pub fn is_option(arg: &[u8], name: &str) -> bool {
    arg.split(|byte| *byte == 0).next().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// Returns the indexes of the keys of XREAD or XREADGROUP. The range is empty unless every key has a stream ID.
fn streams<'a>(argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
    let mut at = 1;
    while at < argc {
        let is = |name| is_option(arg(at), name);
        if is("streams") {
            let rest = argc - at - 1;
            return if rest.is_multiple_of(2) { at + 1..at + 1 + rest / 2 } else { 0..0 };
        }
        // Skip the values of options too, so that a group or consumer called "streams" is not mistaken for the keyword.
        at += 1 + usize::from(is("count") || is("block")) + 2 * usize::from(is("group"));
    }
    0..0
}

/// Returns the index of the destination of GEORADIUS or GEORADIUSBYMEMBER, searching from `at`, or an empty range.
fn geo_target<'a>(mut at: usize, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
    let mut target = 0..0;
    while at + 1 < argc {
        if is_option(arg(at), "store") || is_option(arg(at), "storedist") {
            at += 1;
            target = at..at + 1;
        }
        at += 1;
    }
    target
}

/// Returns the index of SORT's destination, the argument after the last STORE, or an empty range if there is none.
pub(super) fn sort_target<'a>(argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
    let (mut at, mut target) = (2, 0..0);
    while at + 1 < argc {
        let is = |name| is_option(arg(at), name);
        if is("store") {
            target = at + 1..at + 2;
        }
        // Skip the values of options too, so that a pattern or key called "store" is not mistaken for the keyword.
        at += 1 + usize::from(is("store") || is("by") || is("get")) + 2 * usize::from(is("limit"));
    }
    target
}

#[cfg(test)]
mod tests {
    use crate::commands::lookup;

    #[test]
    fn a_value_that_looks_like_the_word_is_not_taken_for_it() {
        for (line, expected) in [
            ("XREAD COUNT 1 STREAMS a streams 0 0", &[4, 5][..]),
            ("XREAD STREAMS a b 0", &[]),
            ("XREADGROUP NOACK GROUP streams streams STREAMS a >", &[6]),
            ("GEORADIUSBYMEMBER k store 1 km", &[1]),
            ("GEORADIUS k 0 0 1 km STORE a STOREDIST store ASC", &[1, 9]),
        ] {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let keys: Vec<_> = lookup(words[0]).unwrap().keys_among(words.len(), |i| words[i]).collect();
            assert_eq!(keys, expected, "{line}");
        }
    }
}
