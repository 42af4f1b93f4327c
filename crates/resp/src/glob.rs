//! Redis's glob-style patterns, as used by KEYS, SCAN MATCH and CONFIG GET.
//!
//! | pattern | matches |
//! | --- | --- |
//! | `*` | zero or more bytes |
//! | `?` | any one byte |
//! | `[abx-z]` | one byte in the set; a range may be written backwards |
//! | `[^ab]` | one byte that is not in the set |
//! | `\x` | the byte `x` itself, also within a set |
//!
//! The edge cases match Redis too:
//!
//! - A set without `]` ends where the pattern ends.
//! - In `[a-]`, the bracket is the end of the range and does not close the set.
//! - A trailing backslash matches itself.
//! - Only the empty pattern matches the empty text.
//! - Ranges compare bytes as *signed* values.

/// A compiled pattern.
///
/// Matching backtracks only to the most recent `*`. That is enough, because any further bytes that an earlier `*` could
/// consume can be consumed by the later one instead. A match takes O(pattern x text) steps at worst, and usually about
/// as many as the text has bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob {
    tokens: Vec<Token>,
    sets: Vec<ByteSet>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    /// Zero or more bytes. The compiler merges consecutive stars into one.
    Star,
    /// Any one byte.
    Any,
    /// Exactly this byte.
    Byte(u8),
    /// This ASCII letter in either case. It is stored in lower case.
    Letter(u8),
    /// One byte of the set with this index in `Glob::sets`.
    Set(u32),
}

/// The saved state of a paused match. Start with the default value, and pass it to [`Glob::resume`].
#[derive(Debug, Clone, Copy, Default)]
pub struct GlobProgress {
    /// Index of the next token to compare.
    token: usize,
    /// Index of the next byte of the text to compare.
    at: usize,
    /// Where to backtrack to after a mismatch: the token after the last star, and the next text position to try it at.
    /// `None` until a star has been passed.
    retry: Option<(usize, usize)>,
    comparisons: usize,
}

impl GlobProgress {
    /// Returns how many comparisons of a token with a byte the match has made so far.
    pub fn comparisons(&self) -> usize {
        self.comparisons
    }
}

/// A set of byte values, with one bit for each.
type ByteSet = [u64; 4];

impl Glob {
    /// Compiles a pattern, in time linear in its length. Every byte string is a valid pattern.
    pub fn new(pattern: &[u8]) -> Self {
        Compiler { pattern, is_nocase: false, glob: Self::empty() }.compile()
    }

    /// Compiles a pattern that ignores ASCII case. As in Redis, an escaped letter within a set stays case-sensitive.
    pub fn nocase(pattern: &[u8]) -> Self {
        Compiler { pattern, is_nocase: true, glob: Self::empty() }.compile()
    }

    /// Whether the pattern matches the whole text.
    pub fn is_match(&self, text: &[u8]) -> bool {
        self.resume(text, &mut GlobProgress::default(), usize::MAX) == Some(true)
    }

    /// Continues matching `text` for at most `comparisons_max` comparisons, so that a slow match can run in slices.
    ///
    /// Returns `None` if the match is still undecided. The caller then calls again with the same text and `progress`.
    #[inline]
    pub fn resume(&self, text: &[u8], progress: &mut GlobProgress, comparisons_max: usize) -> Option<bool> {
        // As in Redis, not even `*` matches the empty text.
        if text.is_empty() {
            return Some(self.tokens.is_empty());
        }
        let GlobProgress { mut token, mut at, mut retry, comparisons: before } = *progress;
        let mut comparisons = 0;
        let outcome = loop {
            let Some(&byte) = text.get(at) else {
                break Some(matches!(self.tokens[token..], [] | [Token::Star]));
            };
            if comparisons == comparisons_max {
                break None;
            }
            comparisons += 1;
            match self.tokens.get(token) {
                Some(Token::Star) if token + 1 == self.tokens.len() => break Some(true),
                Some(Token::Star) => {
                    // Let the star match nothing at first. Each later mismatch makes it consume one more byte.
                    token += 1;
                    retry = Some((token, at + 1));
                }
                Some(one) if self.takes(*one, byte) => (token, at) = (token + 1, at + 1),
                _ => {
                    let Some((after_star, next)) = retry else { break Some(false) };
                    (token, at) = (after_star, next);
                    retry = Some((after_star, next + 1));
                }
            }
        };
        *progress = GlobProgress { token, at, retry, comparisons: before + comparisons };
        outcome
    }

    fn empty() -> Self {
        Self { tokens: Vec::new(), sets: Vec::new() }
    }

    /// Whether `token` matches the single `byte`. Stars are handled by the caller.
    fn takes(&self, token: Token, byte: u8) -> bool {
        match token {
            Token::Star => false,
            Token::Any => true,
            Token::Byte(b) => b == byte,
            Token::Letter(b) => b == byte.to_ascii_lowercase(),
            Token::Set(i) => self.sets[i as usize][usize::from(byte / 64)] >> (byte % 64) & 1 != 0,
        }
    }
}

struct Compiler<'a> {
    /// The part of the pattern that is not yet compiled.
    pattern: &'a [u8],
    is_nocase: bool,
    glob: Glob,
}

impl Compiler<'_> {
    fn compile(mut self) -> Glob {
        while let [first, rest @ ..] = self.pattern {
            self.pattern = rest;
            let token = match first {
                b'*' => Token::Star,
                b'?' => Token::Any,
                b'[' => self.set(),
                b'\\' => {
                    let literal = rest.first().unwrap_or(first);
                    self.pattern = rest.get(1..).unwrap_or_default();
                    self.byte(*literal)
                }
                literal => self.byte(*literal),
            };
            if token != Token::Star || self.glob.tokens.last() != Some(&Token::Star) {
                self.glob.tokens.push(token);
            }
        }
        self.glob
    }

    fn byte(&self, literal: u8) -> Token {
        if self.is_nocase && literal.is_ascii_alphabetic() {
            Token::Letter(literal.to_ascii_lowercase())
        } else {
            Token::Byte(literal)
        }
    }

    /// Compiles a set. The opening bracket has already been consumed.
    fn set(&mut self) -> Token {
        let is_not = self.pattern.first() == Some(&b'^');
        if is_not {
            self.pattern = &self.pattern[1..];
        }
        let mut bits: ByteSet = [0; 4];
        loop {
            self.pattern = match self.pattern {
                [] => break,
                [b'\\', literal, rest @ ..] => {
                    insert(&mut bits, *literal);
                    rest
                }
                [b']', rest @ ..] => {
                    self.pattern = rest;
                    break;
                }
                [first, b'-', last, rest @ ..] => {
                    self.insert_range(&mut bits, *first, *last);
                    rest
                }
                [literal, rest @ ..] => {
                    insert(&mut bits, *literal);
                    if self.is_nocase {
                        insert(&mut bits, literal.to_ascii_lowercase());
                        insert(&mut bits, literal.to_ascii_uppercase());
                    }
                    rest
                }
            };
        }
        if is_not {
            bits = bits.map(|word| !word);
        }
        self.glob.sets.push(bits);
        Token::Set((self.glob.sets.len() - 1) as u32)
    }

    /// Adds a range to `bits`. Like Redis, it orders the ends before it lowercases them, so `[Z-a]` is empty if case is
    /// ignored.
    fn insert_range(&self, bits: &mut ByteSet, first: u8, last: u8) {
        let fold = |byte: u8| {
            let byte = if self.is_nocase { byte.to_ascii_lowercase() } else { byte };
            byte.cast_signed()
        };
        let (low, high) =
            if first.cast_signed() <= last.cast_signed() { (first, last) } else { (last, first) };
        for byte in 0..=u8::MAX {
            if (fold(low)..=fold(high)).contains(&fold(byte)) {
                insert(bits, byte);
            }
        }
    }
}

fn insert(bits: &mut ByteSet, byte: u8) {
    bits[usize::from(byte / 64)] |= 1 << (byte % 64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A reference matcher that is as simple as possible. It backtracks fully, in exponential time.
    fn naive(pattern: &[u8], text: &[u8], is_nocase: bool) -> bool {
        let fold = |byte: u8| if is_nocase { byte.to_ascii_lowercase() } else { byte };
        match (pattern, text) {
            (_, []) => pattern.iter().all(|byte| *byte == b'*'),
            ([], _) => false,
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|taken| naive(rest, &text[taken..], is_nocase)),
            ([b'?', rest @ ..], [_, after @ ..]) => naive(rest, after, is_nocase),
            ([b'[', set @ ..], [byte, after @ ..]) => {
                let (is_in, rest) = naive_set(set, *byte, is_nocase);
                is_in && naive(rest, after, is_nocase)
            }
            ([b'\\', literal, rest @ ..] | [literal, rest @ ..], [byte, after @ ..]) => {
                fold(*literal) == fold(*byte) && naive(rest, after, is_nocase)
            }
        }
    }

    fn naive_set(set: &[u8], byte: u8, is_nocase: bool) -> (bool, &[u8]) {
        let (is_not, mut set) = match set {
            [b'^', rest @ ..] => (true, rest),
            _ => (false, set),
        };
        let fold = |byte: u8| if is_nocase { byte.to_ascii_lowercase() } else { byte }.cast_signed();
        let mut is_in = false;
        loop {
            set = match set {
                [] => break,
                [b'\\', literal, rest @ ..] => {
                    is_in |= *literal == byte;
                    rest
                }
                [b']', rest @ ..] => {
                    set = rest;
                    break;
                }
                [a, b'-', b, rest @ ..] => {
                    let ends = [a.cast_signed().min(b.cast_signed()), a.cast_signed().max(b.cast_signed())];
                    let [low, high] = ends.map(|end| fold(end.cast_unsigned()));
                    is_in |= low <= fold(byte) && fold(byte) <= high;
                    rest
                }
                [literal, rest @ ..] => {
                    is_in |= fold(*literal) == fold(byte);
                    rest
                }
            };
        }
        (is_in != is_not, set)
    }

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![
            4 => proptest::sample::select(b"abAB".to_vec()),
            4 => proptest::sample::select(b"*?[]^-\\".to_vec()),
            1 => any::<u8>(),
        ];
        proptest::collection::vec(byte, 0..12)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn agrees_with_the_simple_rules(pattern in bytes(), text in bytes()) {
            prop_assume!(!text.is_empty());
            prop_assert_eq!(Glob::new(&pattern).is_match(&text), naive(&pattern, &text, false));
            prop_assert_eq!(Glob::nocase(&pattern).is_match(&text), naive(&pattern, &text, true));
        }
    }

    /// Each line of the data file has a pattern, a key, and whether `KEYS pattern` returned that key on a real Redis
    /// server.
    #[test]
    fn agrees_with_recorded_answers_of_redis() {
        let mut checked = 0;
        for line in include_str!("../tests/data/glob.txt").lines().filter(|line| !line.starts_with('#')) {
            let [pattern, key, answer] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("three fields: {line}")
            };
            let is_match = Glob::new(&unescaped(pattern)).is_match(&unescaped(key));
            assert_eq!(is_match, answer == "1", "{pattern} {key}");
            checked += 1;
        }
        assert!(checked > 500, "{checked}");
    }

    /// Replaces each `\xHH` with the byte that it denotes.
    fn unescaped(text: &str) -> Vec<u8> {
        let mut parts = text.split("\\x");
        let mut out = parts.next().unwrap_or_default().as_bytes().to_vec();
        for part in parts {
            out.push(u8::from_str_radix(&part[..2], 16).unwrap());
            out.extend_from_slice(&part.as_bytes()[2..]);
        }
        out
    }

    #[test]
    fn case_is_ignored_where_redis_ignores_it() {
        for (pattern, text, is_match) in [
            ("MAX*", "maxmemory", true),
            ("m?x[M-M]emory", "maxmemory", true),
            ("[Z-a]", "a", false),
            ("[\\M]axmemory", "maxmemory", false),
            ("\\Maxmemory", "maxmemory", true),
            ("[M]axmemory", "maxmemory", true),
        ] {
            assert_eq!(Glob::nocase(pattern.as_bytes()).is_match(text.as_bytes()), is_match, "{pattern}");
        }
    }

    #[test]
    fn many_stars_take_no_time() {
        let text = vec![b'a'; 65_535];
        let mut pattern = b"a*".repeat(1000);
        assert!(Glob::new(&pattern).is_match(&text));
        pattern.push(b'b');
        assert!(!Glob::new(&pattern).is_match(&text));
    }
}
