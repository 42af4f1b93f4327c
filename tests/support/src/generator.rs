//! Generates random commands for a comparison with Redis, and defines how the replies may differ.
//!
//! The same generator tests the store alone and a whole cluster. Add each new command or option to
//! `Generator::command`.
//!
//! Two servers have different clocks, so no expiry is close to the present or to another expiry, and TTLs may differ
//! slightly.

mod collections;
mod comparison;
mod databases;
pub mod fields;
mod lists;
mod modules;
mod sort;
mod sorted_sets;
pub mod streams;
mod values;

use std::{
    process::Command,
    sync::LazyLock,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::Rng;
use collections::COLLECTIONS_LEN;
pub use comparison::Comparison;
pub use databases::UNSHARDED;
pub use modules::is_of_a_module;

/// Number of keys per tag that mostly hold strings.
const KEYS_LEN: u64 = 40;

/// The major and minor version of the `redis-server` in the path, or 0.0 if there is none.
pub static VERSION: LazyLock<(u32, u32)> = LazyLock::new(|| {
    let version = || {
        let text =
            String::from_utf8(Command::new("redis-server").arg("--version").output().ok()?.stdout).ok()?;
        let mut numbers = text.split_once(" v=")?.1.split('.').map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    };
    version().unwrap_or_default()
});

/// A command with its arguments.
pub type Words = Vec<Vec<u8>>;

/// A seeded generator of commands.
pub struct Generator {
    rng: Rng,
    /// The approximate current time, in Unix seconds.
    base_s: u64,
    made: u64,
    /// Key prefixes. All keys of one command share a prefix.
    tags: Vec<String>,
    tag: usize,
    /// Whether commands that a proxy splits may mix keys of different tags.
    is_mixed: bool,
    /// Whether this is the only client, so that commands on the whole keyspace can be generated too.
    is_alone: bool,
    /// Whether all commands run in [`UNSHARDED`]. Otherwise they stay among the sharded databases.
    is_unsharded: bool,
}

impl Generator {
    /// Creates a generator for the only client, with untagged keys.
    pub fn alone(seed: u64) -> Self {
        let base_s = wall_clock_ms() / 1000;
        Self {
            rng: Rng::new(seed),
            base_s,
            made: 0,
            tags: vec![String::new()],
            tag: 0,
            is_mixed: false,
            is_alone: true,
            is_unsharded: false,
        }
    }

    /// Creates a generator for one connection among several. Each of its keys starts with one of `tags`.
    pub fn among_others(seed: u64, tags: Vec<String>) -> Self {
        Self { tags, is_mixed: true, is_alone: false, ..Self::alone(seed) }
    }

    /// Returns the prefixes of this generator's keys.
    pub fn tags(&self) -> &[String] {
        &self.tags
    }

    /// Returns a number in `0..below`.
    pub fn random(&mut self, below: u64) -> u64 {
        self.rng.below(below)
    }

    /// Returns a random element.
    pub fn one_of<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.random(of.len() as u64) as usize]
    }

    /// Returns a key with the current tag, which usually holds a string.
    pub fn key(&mut self) -> Vec<u8> {
        let kind = match self.random(200) {
            0 => "hash-",
            1 => "set-",
            2 => "list-",
            3 => "zset-",
            _ => "",
        };
        let n = self.random(if kind.is_empty() { KEYS_LEN } else { COLLECTIONS_LEN });
        format!("{}{kind}key:{n}", self.tags[self.tag]).into_bytes()
    }

    /// Returns a command or option name in random letter case.
    pub fn cased(&mut self, name: &str) -> Vec<u8> {
        match self.random(3) {
            0 => name.to_ascii_lowercase().into_bytes(),
            1 => name.bytes().map(|b| if self.random(2) == 0 { b.to_ascii_lowercase() } else { b }).collect(),
            _ => name.as_bytes().to_vec(),
        }
    }

    /// Returns a value for a string.
    pub fn value(&mut self) -> Vec<u8> {
        match self.random(8) {
            0 => Vec::new(),
            1 | 2 => self.number(),
            3 => (0..self.random(300)).map(|_| self.random(256) as u8).collect(),
            _ => format!("value {}", self.random(1000)).into_bytes(),
        }
    }

    /// Returns an ordinary number, an edge case, or a string that only looks like a number.
    pub fn number(&mut self) -> Vec<u8> {
        const ODD: [&[u8]; 32] = [
            b"0",
            b"1",
            b"-1",
            b"-0",
            b"+1",
            b"01",
            b"-01",
            b" 1",
            b"1 ",
            b"",
            b"-",
            b"1.0",
            b"1e3",
            b"0x10",
            b"abc",
            b"1\0",
            b"\0",
            b"1\r\n",
            b"9223372036854775807",
            b"9223372036854775808",
            b"-9223372036854775808",
            b"-9223372036854775809",
            b"9223372036854775",
            b"9223372036854776",
            b"-9223372036854775",
            b"-9223372036854776",
            b"18446744073709551616",
            b"9223372036854774807",
            b"99999999999999999999999",
            b"00",
            b"nan",
            b"--1",
        ];
        match self.random(3) {
            0 => self.one_of(&ODD).to_vec(),
            1 => (self.random(2_000_000) as i64 - 1_000_000).to_string().into_bytes(),
            _ => self.random(10).to_string().into_bytes(),
        }
    }

    /// Returns a TTL in seconds that is not close to any other expiry of the run.
    fn left_s(&mut self) -> u64 {
        self.made += 1;
        100_000 + 100 * (self.made * 7919 % 100_003)
    }

    /// Returns a relative expiry, in units of 1/`per_s` seconds.
    fn relative(&mut self, per_s: u64) -> Vec<u8> {
        match self.random(10) {
            0 => self.far_number(),
            1 => format!("-{}", self.random(100_000)).into_bytes(),
            2 => b"0".to_vec(),
            _ => (self.left_s() * per_s).to_string().into_bytes(),
        }
    }

    /// Returns an absolute expiry, in units of 1/`per_s` seconds.
    fn absolute(&mut self, per_s: u64) -> Vec<u8> {
        match self.random(10) {
            0 => self.far_number(),
            1 => format!("-{}", self.random(100_000)).into_bytes(),
            2 => self.random(1_000_000_000).to_string().into_bytes(),
            _ => ((self.base_s + self.left_s() + 50) * per_s).to_string().into_bytes(),
        }
    }

    /// Returns a number that, as an expiry, is invalid, negative, or millions of years away.
    fn far_number(&mut self) -> Vec<u8> {
        loop {
            let number = self.number();
            // Small positive numbers would expire while the test runs.
            let little: Option<i64> = std::str::from_utf8(&number).ok().and_then(|text| text.parse().ok());
            if !little.is_some_and(|n| 0 < n && n < 9_000_000_000_000_000) {
                return number;
            }
        }
    }

    /// Adds `option`, and nearly always its time if it takes one.
    fn option_with_time(&mut self, option: &str, words: &mut Words) {
        words.push(self.cased(option));
        let number = match option {
            "EX" => self.relative(1),
            "PX" => self.relative(1000),
            "EXAT" => self.absolute(1),
            "PXAT" => self.absolute(1000),
            _ => return,
        };
        if self.random(50) != 0 {
            words.push(number);
        }
    }

    fn set_options(&mut self, words: &mut Words) {
        for _ in 0..self.one_of(&[0, 0, 0, 1, 1, 1, 1, 2, 2, 3]) {
            let option =
                self.one_of(&["NX", "XX", "GET", "EX", "PX", "EXAT", "PXAT", "KEEPTTL", "PERSIST", "BAD"]);
            self.option_with_time(option, words);
        }
        self.spoil(words);
    }

    /// Adds a condition of SET or DELEX. A digest is always well-formed, because Redis 8.8 otherwise replies twice.
    fn condition(&mut self, words: &mut Words) {
        let option = self.one_of(&["IFEQ", "IFNE", "IFDEQ", "IFDNE"]);
        let operand = if option.starts_with("IFD") { b"0123456789abcdef".to_vec() } else { self.value() };
        words.extend([self.cased(option), operand]);
    }

    fn expire_options(&mut self, words: &mut Words) {
        for _ in 0..self.one_of(&[0, 0, 1, 1, 1, 2, 3]) {
            let option = self.one_of(&["NX", "XX", "XX", "GT", "GT", "LT", "LT"]);
            words.push(self.cased(option));
        }
        self.spoil(words);
    }

    fn increx_options(&mut self, words: &mut Words) {
        let by = self.one_of(&["BYINT", "BYFLOAT"]);
        for (option, odds) in [("LBOUND", 4), (by, 1), ("UBOUND", 3), ("SATURATE", 2), ("ENX", 6), (by, 50)] {
            if self.random(odds) == 0 && self.random(10) != 0 {
                words.push(self.cased(option));
                if !matches!(option, "SATURATE" | "ENX") {
                    words.push(if by == "BYINT" { self.number() } else { self.float() });
                }
            }
        }
        self.getex_options(words);
    }

    fn getex_options(&mut self, words: &mut Words) {
        for _ in 0..self.one_of(&[0, 1, 1, 1, 1, 2]) {
            let option = self.one_of(&[
                "EX", "PX", "EXAT", "PXAT", "EX", "PX", "EXAT", "PXAT", "PERSIST", "KEEPTTL", "NX",
            ]);
            self.option_with_time(option, words);
        }
        self.spoil(words);
    }

    fn lcs_options(&mut self, words: &mut Words) {
        for _ in 0..self.random(4) {
            let option = self.one_of(&["LEN", "IDX", "IDX", "MINMATCHLEN", "WITHMATCHLEN"]);
            words.push(self.cased(option));
            if option == "MINMATCHLEN" && self.random(50) != 0 {
                words.push(self.number());
            }
        }
        self.spoil(words);
    }

    fn copy_options(&mut self, words: &mut Words) {
        for _ in 0..self.one_of(&[0, 0, 1, 1, 1, 2]) {
            let option = self.one_of(&["REPLACE", "REPLACE", "DB"]);
            words.push(self.cased(option));
            if option == "DB" && self.random(20) != 0 {
                words.push(if self.random(2) == 0 { b"0".to_vec() } else { self.number() });
            }
        }
        self.spoil(words);
    }

    /// Returns a pattern for KEYS or SCAN that matches some keys.
    pub fn pattern(&mut self) -> Vec<u8> {
        const PARTS: [&str; 24] = [
            "*", "*", "*", "?", "??", "key:", "key:", "{", "}", "1", "2", "[0-9]", "[^1]", "[5-2]", "[k]",
            "\\k", "\\", "[", "[^", "]", "[a-", "[\\]1]", "*1*2*", "k*y:",
        ];
        match self.random(4) {
            0 => {
                self.one_of(&["*", "**", "*key:1*", "{*}key:?", "*[0-4]", "*[^0-4]", "{0*", "*:[13]?"]).into()
            }
            1 => self.key(),
            _ => (0..1 + self.random(5)).map(|_| self.one_of(&PARTS)).collect::<String>().into_bytes(),
        }
    }

    /// Returns an index into a string: from the start, from the end, or far out of range.
    fn index(&mut self) -> Vec<u8> {
        match self.random(8) {
            0 => self.number(),
            _ => (self.random(40) as i64 - 20).to_string().into_bytes(),
        }
    }

    fn digits(&mut self, len_max: u64, of: &[u8]) -> String {
        (0..self.random(len_max + 1)).map(|_| char::from(self.one_of(of))).collect()
    }

    /// Returns a decimal or hexadecimal number of any size, an edge case of the format, or a string that only looks
    /// like a number.
    pub fn float(&mut self) -> Vec<u8> {
        const ODD: [&str; 40] = [
            "inf",
            "-inf",
            "+Infinity",
            "INF",
            "infinit",
            "nan",
            "-nan",
            "nan(1)",
            "",
            "-",
            "+",
            ".",
            "-.",
            "1e",
            "1e+",
            "1.e1",
            ".e1",
            "0x",
            "0x.",
            "0x1p",
            "0X1P1",
            "0x.8",
            " 1",
            "1 ",
            "1\0",
            "1,5",
            "--1",
            "+-1",
            "1e4932",
            "-1e4932",
            "1.2e4932",
            "1e4933",
            "1e-4950",
            "1e-4951",
            "1e-5000",
            "0e99999",
            "1e99999999999999999999",
            "-0",
            "0x1p-16445",
            "0x1p-16446",
        ];
        let sign = self.one_of(&["", "", "-", "+"]);
        let text = match self.random(12) {
            0 => return self.one_of(&ODD).as_bytes().to_vec(),
            1 => return self.number(),
            2 => {
                let (whole, rest) =
                    (self.digits(20, b"0123456789abcdefABCDEF"), self.digits(40, b"0123456789abcdef"));
                let exponent = self.random(200) as i64 - 100;
                format!("{sign}0x{whole}.{rest}p{exponent}")
            }
            3 => {
                let (whole, rest) = (self.digits(3, b"0123456789"), self.digits(30, b"0123456789"));
                let exponent = self.random(10_200) as i64 - 5100;
                format!("{sign}{whole}.{rest}e{exponent}")
            }
            4 => {
                let (whole, rest) = (self.digits(5, b"0123456789"), self.digits(5, b"0123456789"));
                let exponent = self.random(60) as i64 - 30;
                format!("{sign}{whole}.{rest}E{exponent:+}")
            }
            // Near a power of two, where the gap to the next number is twice as large on one side.
            5 => {
                let power = 1_u128 << self.random(100);
                format!("{sign}{}", power + u128::from(self.random(5)) - u128::from(self.random(2)))
            }
            // Long enough that trailing digits decide the rounding, and sometimes longer than Redis accepts.
            6 if self.random(10) == 0 => format!("{sign}{}.5", self.digits(5200, b"09")),
            6 | 7 => format!("{sign}{}.{}", self.digits(25, b"0123456789"), self.digits(25, b"0123456789")),
            8 => format!("{sign}{}.{}", self.random(10), self.digits(20, b"09")),
            _ => format!("{sign}{}.{}", self.random(1000), self.random(1000)),
        };
        text.into_bytes()
    }

    /// Occasionally appends an argument that is invalid, or valid except for a zero byte.
    fn spoil(&mut self, words: &mut Words) {
        if self.random(30) == 0 {
            let odd: [&[u8]; 9] = [
                b"",
                b"NX\0x",
                b"\0NX",
                b"xx\r\n",
                b"GT ",
                b"\r\nbad\r\nly\r\n",
                b"\xff\xfe",
                b"EX\0",
                // If this is taken as an expiry, it must not pass while the test runs.
                b"100000000",
            ];
            words.push(self.one_of(&odd).to_vec());
        }
    }

    /// Returns the next command, with the commands that make its reply comparable.
    pub fn step(&mut self) -> Vec<Words> {
        let mut all = self.step_of_any_type();
        all.iter_mut().for_each(|words| self.keep_within_border(words));
        // Redis counts and measures expired keys until it accesses them, so access all keys first.
        let sees_expired =
            |words: &Words| matches!(&words[0].to_ascii_lowercase()[..], b"dbsize" | b"memory");
        if let Some(at) = all.iter().position(sees_expired) {
            all.insert(at, self.touch(&self.tags[self.tag]));
        }
        all
    }

    fn step_of_any_type(&mut self) -> Vec<Words> {
        self.tag = self.random(self.tags.len() as u64) as usize;
        if *fields::IS_FIELDS_RUN {
            return self.field_step();
        }
        match self.random(6) {
            0 | 1 => return self.collection_step(),
            2 if self.random(8) == 0 => return self.sort_step(),
            2 if self.random(20) == 0 => return self.dump_step(),
            2 => return self.list_step(),
            5 if self.random(3) != 0 => return self.value_step(),
            3 if self.random(4) == 0 => return self.stream_step(),
            _ => {}
        }
        let words = self.command();
        let before = match words[0].to_ascii_lowercase().as_slice() {
            // In Redis, the encoding depends on the value's history.
            b"object" if 2 < words.len() => {
                let key = words[2].clone();
                Some(match self.random(10) {
                    0 => vec![b"DEL".to_vec(), key],
                    _ => {
                        let mut value = self.value();
                        // Redis 7 embeds a value of up to 44 bytes, and Redis 8.8 one of up to 41 with its key.
                        if *VERSION >= (8, 0) && key.len() + value.len() > 41 && value.len() <= 44 {
                            value.resize(45, b'.');
                        }
                        vec![b"SET".to_vec(), key, value]
                    }
                })
            }
            _ => None,
        };
        before.into_iter().chain([words]).collect()
    }

    /// Returns a command that accesses every key of a tag, which removes the expired ones.
    pub fn touch(&self, tag: &str) -> Words {
        let collections =
            ["hash-", "set-", "list-", "zset-", "lex-", "stream-"].map(|kind| (kind, COLLECTIONS_LEN));
        let kinds = [("", KEYS_LEN)].into_iter().chain(collections);
        let of_kind = |(kind, len)| (0..len).map(move |n| format!("{tag}{kind}key:{n}").into_bytes());
        std::iter::once(b"EXISTS".to_vec()).chain(kinds.flat_map(of_kind)).collect()
    }

    /// Returns keys for a command that a proxy splits.
    fn keys(&mut self) -> Vec<Vec<u8>> {
        let len = 1 + self.random(4);
        let is_mixed = self.is_mixed && self.random(2) == 0;
        let mut keys = Vec::new();
        for _ in 0..len {
            if is_mixed {
                self.tag = self.random(self.tags.len() as u64) as usize;
            }
            keys.push(self.key());
        }
        keys
    }

    fn command(&mut self) -> Words {
        let name = self.one_of(&[
            "GET",
            "GET",
            "SET",
            "SET",
            "SET",
            "SET",
            "SET",
            "SET",
            "DEL",
            "EXISTS",
            "INCR",
            "INCRBY",
            "INCRBY",
            "APPEND",
            "MGET",
            "MSET",
            "EXPIRE",
            "EXPIRE",
            "PEXPIRE",
            "PEXPIRE",
            "TTL",
            "PTTL",
            "PERSIST",
            "SET",
            "SET",
            "SETNX",
            "SETEX",
            "PSETEX",
            "GETSET",
            "GETDEL",
            "GETEX",
            "GETEX",
            "GETRANGE",
            "GETRANGE",
            "SUBSTR",
            "SETRANGE",
            "SETRANGE",
            "STRLEN",
            "DECR",
            "DECRBY",
            "INCRBYFLOAT",
            "INCRBYFLOAT",
            "MSETNX",
            "LCS",
            "LCS",
            "UNLINK",
            "TOUCH",
            "TYPE",
            "RENAME",
            "RENAMENX",
            "COPY",
            "COPY",
            "EXPIREAT",
            "PEXPIREAT",
            "EXPIRETIME",
            "PEXPIRETIME",
            "OBJECT",
            "MEMORY",
        ]);
        let name = match self.random(500) {
            0 if self.is_alone => self.one_of(&["FLUSHALL", "FLUSHDB"]),
            1..=8 if self.is_alone => "DBSIZE",
            9..=40 if *VERSION >= (8, 4) => self.one_of(&["DELEX", "DIGEST", "MSETEX", "SET IF"]),
            41..=80 if *VERSION >= (8, 8) => "INCREX",
            _ => name,
        };
        let mut words = vec![self.cased(name.trim_end_matches(" IF"))];
        match name {
            "DELEX" => {
                words.push(self.key());
                self.condition(&mut words);
            }
            "INCREX" => {
                words.push(self.key());
                self.increx_options(&mut words);
            }
            "SET IF" => {
                words.extend([self.key(), self.value()]);
                self.condition(&mut words);
                self.set_options(&mut words);
            }
            "MSETEX" => {
                let len = 1 + self.random(3);
                words.push(len.to_string().into());
                words.extend((0..len).flat_map(|_| [self.key(), self.value()]));
                self.set_options(&mut words);
                // With a time in the past, MSETEX leaves expired keys behind, which this comparison must not meet.
                let is_absolute =
                    |word: &&mut Vec<u8>| matches!(&word.to_ascii_lowercase()[..], b"exat" | b"pxat");
                words.iter_mut().filter(is_absolute).for_each(|word| word.truncate(2));
            }
            "SET" => {
                words.extend([self.key(), self.value()]);
                self.set_options(&mut words);
            }
            "SETNX" | "GETSET" => words.extend([self.key(), self.value()]),
            "SETEX" => words.extend([self.key(), self.relative(1), self.value()]),
            "PSETEX" => words.extend([self.key(), self.relative(1000), self.value()]),
            "GETEX" => {
                words.push(self.key());
                self.getex_options(&mut words);
            }
            "GETRANGE" | "SUBSTR" => words.extend([self.key(), self.index(), self.index()]),
            "SETRANGE" => {
                let offset = match self.random(10) {
                    // In a cluster the command may be part of a transaction or a script, which the limit on a
                    // value's size would undo as a whole.
                    0 if !self.is_alone => b"-1".to_vec(),
                    0 => self.far_number(),
                    1 => self.random(5000).to_string().into_bytes(),
                    _ => self.random(300).to_string().into_bytes(),
                };
                words.extend([self.key(), offset, self.value()]);
            }
            "INCRBYFLOAT" => words.extend([self.key(), self.float()]),
            "LCS" => {
                words.extend([self.key(), self.key()]);
                self.lcs_options(&mut words);
            }
            "RENAME" | "RENAMENX" => words.extend([self.key(), self.key()]),
            "COPY" => {
                words.extend([self.key(), self.key()]);
                self.copy_options(&mut words);
            }
            "OBJECT" => {
                let subcommand = self.one_of(&["ENCODING", "ENCODING", "REFCOUNT", "NOSUCH"]);
                words.extend([self.cased(subcommand), self.key()]);
            }
            "MEMORY" => {
                let subcommand = self.one_of(&["USAGE", "USAGE", "USAGE", "NOSUCH"]);
                words.extend([self.cased(subcommand), self.key()]);
                if self.random(2) == 0 {
                    words.extend([self.cased("SAMPLES"), self.number()]);
                }
                self.spoil(&mut words);
            }
            "DEL" | "EXISTS" | "MGET" | "UNLINK" | "TOUCH" => {
                let keys = self.keys();
                words.extend(keys);
            }
            "MSET" => {
                for key in self.keys() {
                    words.extend([key, self.value()]);
                }
            }
            "MSETNX" => {
                let len = 1 + self.random(4);
                words.extend((0..len).flat_map(|_| [self.key(), self.value()]));
            }
            "INCRBY" | "DECRBY" => words.extend([self.key(), self.number()]),
            "APPEND" => {
                let value = if self.random(2) == 0 { self.value() } else { b"1".to_vec() };
                words.extend([self.key(), value]);
            }
            "EXPIRE" => {
                words.extend([self.key(), self.relative(1)]);
                self.expire_options(&mut words);
            }
            "PEXPIRE" => {
                words.extend([self.key(), self.relative(1000)]);
                self.expire_options(&mut words);
            }
            "EXPIREAT" => {
                words.extend([self.key(), self.absolute(1)]);
                self.expire_options(&mut words);
            }
            "PEXPIREAT" => {
                words.extend([self.key(), self.absolute(1000)]);
                self.expire_options(&mut words);
            }
            "DBSIZE" => {}
            "FLUSHALL" | "FLUSHDB" => {
                if self.random(2) == 0 {
                    let mode = self.one_of(&["SYNC", "ASYNC", "NOW"]);
                    words.push(self.cased(mode));
                }
                self.spoil(&mut words);
            }
            _ => words.push(self.key()),
        }
        self.miscount(&mut words);
        words
    }

    /// Occasionally adds or drops an argument.
    fn miscount(&mut self, words: &mut Words) {
        match self.random(100) {
            0 => words.push(self.value()),
            1 if 1 < words.len() => words.truncate(words.len() - 1),
            _ => {}
        }
    }
}

/// Returns the current Unix time in milliseconds.
pub fn wall_clock_ms() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "the other side of the comparison reads the clock as well")]
    let now = SystemTime::now();
    now.duration_since(UNIX_EPOCH).expect("the clock is past 1970").as_millis() as u64
}

/// Formats a command for a failure report.
pub fn shown(words: &Words) -> String {
    words.iter().map(|word| format!("\"{}\" ", word.escape_ascii())).collect()
}
