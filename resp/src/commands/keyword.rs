//! Keys that stand behind a word among a command's options.

use core::ops::Range;

/// The word, and the argument from which on Redis's key specification looks for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keyword {
    /// The first half of what follows STREAMS.
    Streams { from: u8 },
    /// What follows the last STORE or STOREDIST.
    Store { from: u8 },
}

impl Keyword {
    /// Indexes of those keys among `argc` arguments.
    pub(super) fn keys<'a>(self, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
        match self {
            Self::Streams { .. } => streams(argc, arg),
            Self::Store { from } => geo_target(from.into(), argc, arg),
        }
    }

    /// How the command uses them.
    pub(super) fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Streams { .. } => &["RO", "access"],
            Self::Store { .. } => &["OW", "update"],
        }
    }

    /// Each has a key specification.
    pub(super) fn words(self) -> &'static [&'static str] {
        match self {
            Self::Streams { .. } => &["STREAMS"],
            Self::Store { .. } => &["STORE", "STOREDIST"],
        }
    }
}

/// As in Redis, a zero byte ends an option.
fn is_option(arg: &[u8], name: &str) -> bool {
    arg.split(|byte| *byte == 0).next().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
}

fn streams<'a>(argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
    let mut at = 1;
    while at < argc {
        let is = |name| is_option(arg(at), name);
        if is("streams") {
            let rest = argc - at - 1;
            return if rest.is_multiple_of(2) { at + 1..at + 1 + rest / 2 } else { 0..0 };
        }
        at += 1 + usize::from(is("count") || is("block")) + 2 * usize::from(is("group"));
    }
    0..0
}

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

/// The index of the destination of SORT, if it has one: what stands behind the last STORE.
pub(super) fn sort_target<'a>(argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
    let (mut at, mut target) = (2, 0..0);
    while at + 1 < argc {
        let is = |name| is_option(arg(at), name);
        if is("store") {
            target = at + 1..at + 2;
        }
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
