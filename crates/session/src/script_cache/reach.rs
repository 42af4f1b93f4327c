//! Guesses from a script's text whether it will need more than its slot.
//!
//! Only a run can tell, so the guess decides nothing but whether a pipeline waits behind the script. The guess matters for
//! a script that leaves its slot only now and then, such as one that finds a queue empty or else reads the job.

use core::ops::BitOrAssign;
use ringfort_lua::Flags;
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, commands};

/// Bits for each property in the integer of a `ScriptCount` reply. The integers of all partitions can then be added.
const COUNT_BITS: u32 = 15;
/// Most tokens of an expression that are searched for `..`.
const EXPRESSION_TOKENS_MAX: usize = 16;

/// What the text of a script or of a library suggests about the slots that it needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reach(u8);

impl Reach {
    /// The text may call commands.
    pub(crate) const CALLS: Self = Self(1);
    /// The text has the name of PUBLISH as a string.
    const PUBLISHES: Self = Self(2);
    /// The text uses a key that is not one of KEYS: a constant, an argument, a concatenation or part of a reply.
    const BUILDS_KEYS: Self = Self(4);
    /// The text calls a command that no single slot can answer, or declares `allow-cross-slot-keys`.
    const LEAVES_SLOT: Self = Self(8);
    const PROPERTIES: u32 = 4;

    /// Reads a text, in time that is proportional to its length.
    pub fn of(text: &[u8]) -> Self {
        let mut reach = Self::of_flags(Flags::of(text).ok().flatten().unwrap_or_default());
        // The variables that were given a value like that of a built key. `redis` and `server` begin the calls.
        let mut built = OrderedSet::from([&b"ARGV"[..], b"args", b"redis", b"server"]);
        // `before` precedes the present name, together with the names and dots that lead to it.
        let (mut tokens, mut before, mut last) = (Tokens(text), Token::Symbol(b';'), Token::Symbol(b';'));
        while let Some(token) = tokens.next() {
            match (last, token) {
                (Token::Name(name), Token::Symbol(b'=')) if is_built(tokens.clone(), &built) => {
                    built.insert(name);
                }
                (Token::Name(name), Token::Name(b"in")) if iterates_built(tokens.clone(), &built) => {
                    built.insert(name);
                }
                // A comma follows the name in `pcall(redis.call, ...)`.
                (Token::Name(name), Token::Symbol(b'(' | b',')) if name.ends_with(b"call") => {
                    reach |= Self::of_call(before, tokens.clone(), &built);
                }
                (Token::Symbol(b'.'), _) => {}
                (_, Token::Name(_)) => before = last,
                _ => {}
            }
            if matches!(token, Token::Name(name) | Token::Text(name) if name.ends_with(b"call")) {
                reach |= Self::CALLS;
            }
            if matches!(token, Token::Text(name) if name.eq_ignore_ascii_case(b"publish")) {
                reach |= Self::PUBLISHES;
            }
            last = token;
        }
        reach
    }

    pub(crate) fn of_flags(flags: Flags) -> Self {
        if flags.has(Flags::ALLOW_CROSS_SLOT_KEYS) { Self::LEAVES_SLOT } else { Self::default() }
    }

    /// The reach of a call that follows the token `before`, and whose arguments begin at `arguments`.
    fn of_call(before: Token<'_>, mut arguments: Tokens<'_>, built: &OrderedSet<&[u8]>) -> Self {
        let Some(Token::Text(name)) = arguments.next() else { return Self::default() };
        let Some(spec) = commands::lookup(name) else { return Self::default() };
        match spec.command {
            Command::Keys | Command::Scan | Command::DbSize | Command::RandomKey => Self::LEAVES_SLOT,
            Command::FlushDb | Command::FlushAll | Command::SwapDb => Self::LEAVES_SLOT,
            Command::Info | Command::PubSub => Self::LEAVES_SLOT,
            Command::Publish | Command::SPublish if before.wants_value() => Self::LEAVES_SLOT,
            Command::Publish | Command::SPublish => Self::default(),
            _ if spec.keys.first == 1 && arguments.next().is_some() && is_built(arguments, built) => {
                Self::BUILDS_KEYS
            }
            _ => Self::default(),
        }
    }

    /// Whether some run is likely to cross slots, even after others have stayed. Keys that are built from a tagged one usually have
    /// its tag, and other built keys are almost never in the script's slot.
    pub(crate) fn is_likely_to_cross_slots(self, is_tagged: bool) -> bool {
        self.has(Self::LEAVES_SLOT) || self.has(Self::BUILDS_KEYS) && !is_tagged
    }

    /// Whether the script can be trusted to stay before any run has.
    pub(crate) fn is_likely_to_stay(self, is_tagged: bool) -> bool {
        self == Self::default() || self == Self::CALLS && is_tagged
    }

    pub(crate) fn publishes(self) -> bool {
        self.has(Self::PUBLISHES)
    }

    fn has(self, property: Self) -> bool {
        self.0 & property.0 != 0
    }

    /// Encodes the reach for a `ScriptCount` reply.
    pub(crate) fn count(self) -> i64 {
        (0..Self::PROPERTIES).map(|i| i64::from(self.0 >> i & 1) << (i * COUNT_BITS)).sum()
    }

    /// Decodes the sum of the [counts](Self::count) of several partitions.
    pub(crate) fn from_count(count: i64) -> Self {
        let is_set = |i: &u32| count >> (i * COUNT_BITS) & ((1 << COUNT_BITS) - 1) != 0;
        Self((0..Self::PROPERTIES).filter(is_set).map(|i| 1 << i).sum())
    }
}

impl BitOrAssign for Reach {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

/// Whether the expression at `tokens` is `ipairs(TABLE)`, or a similar call, with a built table.
fn iterates_built(mut tokens: Tokens<'_>, built: &OrderedSet<&[u8]>) -> bool {
    tokens.nth(1) == Some(Token::Symbol(b'(')) && is_built(tokens, built)
}

/// Whether the expression at `tokens` is a string, a concatenation or a command's reply, or begins with one of the
/// variables `built`.
fn is_built(mut tokens: Tokens<'_>, built: &OrderedSet<&[u8]>) -> bool {
    match tokens.next() {
        Some(Token::Text(_)) => return true,
        Some(Token::Name(name)) if built.contains(name) || name.ends_with(b"call") => return true,
        Some(Token::Name(_)) => {}
        _ => return false,
    }
    // Skip the indexes and calls that follow the first name.
    let mut depth = 0;
    for token in tokens.take(EXPRESSION_TOKENS_MAX) {
        match token {
            Token::Symbol(b'[' | b'(') => depth += 1,
            Token::Symbol(b']' | b')') if depth > 0 => depth -= 1,
            _ if depth == 0 => return token == Token::Concat,
            _ => {}
        }
    }
    false
}

/// A token of Lua, as far as the guess needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    /// A name, a keyword or a number.
    Name(&'a [u8]),
    /// A string, without its quotes.
    Text(&'a [u8]),
    Concat,
    /// `==`, `~=`, `<=` or `>=`.
    Comparison,
    Symbol(u8),
}

impl Token<'_> {
    /// Whether an expression follows this token, rather than a statement.
    fn wants_value(self) -> bool {
        match self {
            Self::Name(name) => {
                matches!(name, b"return" | b"if" | b"elseif" | b"while" | b"until" | b"and" | b"or" | b"not")
            }
            Self::Text(_) | Self::Symbol(b')' | b']' | b'}' | b';') => false,
            Self::Concat | Self::Comparison | Self::Symbol(_) => true,
        }
    }
}

/// Iterates over the tokens of a text. Holds the unread bytes.
#[derive(Debug, Clone)]
struct Tokens<'a>(&'a [u8]);

impl<'a> Tokens<'a> {
    /// Takes the bytes before `end`, and skips `end`. A backslash in a quoted string takes the next byte with it.
    fn take_until(&mut self, end: &[u8]) -> &'a [u8] {
        let (is_quoted, mut len) = (matches!(end, b"'" | b"\""), 0);
        while len < self.0.len() && !self.0[len..].starts_with(end) {
            len += 1 + usize::from(is_quoted && self.0[len] == b'\\');
        }
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest.get(end.len()..).unwrap_or_default();
        taken
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        loop {
            let text = self.0.trim_ascii_start();
            let (token, len) = match text {
                [] => return None,
                [b'-', b'-', comment @ ..] => {
                    self.0 = comment;
                    self.take_until(if comment.starts_with(b"[[") { b"]]" } else { b"\n" });
                    continue;
                }
                [b'\'' | b'"', rest @ ..] => {
                    self.0 = rest;
                    return Some(Token::Text(self.take_until(&text[..1])));
                }
                [b'.', b'.', ..] => (Token::Concat, 2),
                [b'=' | b'~' | b'<' | b'>', b'=', ..] => (Token::Comparison, 2),
                [first, ..] => match text.iter().take_while(|byte| is_of_name(byte)).count() {
                    0 => (Token::Symbol(*first), 1),
                    len => (Token::Name(&text[..len]), len),
                },
            };
            self.0 = &text[len..];
            return Some(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_shows_what_it_may_reach() {
        let (stays, publishes) = (Reach::default(), Reach::PUBLISHES);
        let (builds, leaves) = (Reach::BUILDS_KEYS, Reach::LEAVES_SLOT);
        for (text, mut expected) in [
            ("return redis.call('GET', KEYS[1]) == ARGV[1]", stays),
            ("local key = KEYS[1] local text = a .. b redis.call('SET', key, text .. '!')", stays),
            ("for _, key in ipairs(KEYS) do redis.call('DEL', key) end", stays),
            ("local value = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], value)", stays),
            ("if key == 'a' then redis.call('GET', key) end", stays),
            ("redis.call('SELECT', ARGV[1]) redis.call('XGROUP', 'CREATE', KEYS[1])", stays),
            ("-- redis.call('KEYS', '*')\n--[[\nredis.call('DBSIZE')]] redis.call('TIME')", stays),
            ("redis.call('SET', KEYS[1], 'a \\' redis.call(\"KEYS\")')", stays),
            ("redis.call('GET', 'counter')", builds),
            ("redis.pcall(\"get\", ARGV[1])", builds),
            ("redis.call('HGET', KEYS[1] .. ':' .. id, 'data')", builds),
            ("local job = prefix .. id\nlocal key = job\nrcall('HGETALL', key)", builds),
            ("pcall(redis.call, 'GET', ARGV[1])", builds),
            ("local job = redis.call('LPOP', KEYS[1]) if job then redis.call('DEL', job) end", builds),
            ("local page = rcall('SSCAN', KEYS[1], 0) local ids = page[2] rcall('HGETALL', ids[1])", builds),
            ("for _, key in ipairs(redis.call('SMEMBERS', KEYS[1])) do redis.call('DEL', key) end", builds),
            ("redis.call('DEL', KEYS[1]) redis.call('PUBLISH', 'news', 1)", publishes),
            ("if found then redis.call('publish', 'news', 1) end", publishes),
            ("local count = redis.call('PUBLISH', 'news', 1)", Reach(leaves.0 | publishes.0)),
            ("local command = {'Publish', 'news', 1} redis.call(unpack(command))", publishes),
            ("if redis.call('SPUBLISH', 'news', 1) > 0 then end", leaves),
            ("for _, key in ipairs(redis.call('keys', ARGV[1])) do end", leaves),
            ("return server.call('SCAN', 0)", leaves),
            ("#!lua flags=allow-cross-slot-keys\nredis.call(unpack(ARGV))", leaves),
        ] {
            expected |= Reach::CALLS;
            let reach = Reach::of(text.as_bytes());
            assert_eq!((reach, Reach::from_count(1024 * reach.count())), (expected, expected), "{text}");
        }
        assert_eq!(Reach::of(b"return ARGV[1]"), stays);
    }

    #[test]
    fn a_text_may_end_anywhere() {
        let text = b"local a = b[1] .. 'c\\'' --[[ d ]] redis.call(\"GET\", a) -- e";
        let reaches: Vec<_> = (0..=text.len()).map(|len| Reach::of(&text[..len])).collect();
        assert!(reaches.is_sorted_by_key(|reach| reach.0) && reaches[text.len()].has(Reach::BUILDS_KEYS));
    }
}
