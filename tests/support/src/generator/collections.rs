//! Generates random hash and set commands, with the extra queries that make their replies comparable.

use super::{Generator, Words};

/// Number of keys of each collection type, per tag.
pub(super) const COLLECTIONS_LEN: u64 = 6;
/// Number of distinct fields or members that most commands use.
const FEW: u64 = 30;
/// Total number of distinct fields or members: more than any compact collection holds.
const MANY: u64 = 700;
/// Maximum length of an element in a compact collection, in bytes.
const SHORT_MAX: usize = 64;
/// A COUNT above the size of any collection here, so that one call returns everything.
const SCAN_COUNT: &str = "100000";

impl Generator {
    /// Returns the key of a collection of type `kind` or, occasionally, of another type.
    pub(super) fn collection(&mut self, kind: &str) -> Vec<u8> {
        let kind = match self.random(60) {
            0 => return self.key(),
            1 => self.one_of(&["hash", "set", "list"]),
            _ => kind,
        };
        let n = self.random(COLLECTIONS_LEN);
        format!("{}{kind}-key:{n}", self.tags[self.tag]).into_bytes()
    }

    /// Returns a field or member: usually one that recurs, sometimes one at the limits of the compact encodings.
    pub(super) fn element(&mut self, below: u64) -> Vec<u8> {
        match self.random(60) {
            0 => self.number(),
            1 => self.value(),
            2 => vec![b'x'; self.one_of(&[SHORT_MAX, SHORT_MAX, SHORT_MAX + 1])],
            n if n % 2 == 0 => self.random(below).to_string().into_bytes(),
            _ => format!("e{}", self.random(below)).into_bytes(),
        }
    }

    /// Returns distinct elements of one kind, so that a set can become an `intset` of maximum length. Occasionally
    /// returns arbitrary ones.
    ///
    /// Long lists have no duplicates, because Redis 7.2 chooses the encoding by the number of arguments, and 7.0 by the
    /// number of elements.
    pub(super) fn elements(&mut self, many: &[u64]) -> Words {
        let (len, below) = match self.random(20) {
            0 => (self.one_of(many), MANY),
            1 => (self.random(140), MANY),
            _ => (1 + self.random(4), FEW),
        };
        if len < 5 && self.random(2) == 0 {
            return (0..len).map(|_| self.element(below)).collect();
        }
        let (prefix, start) = (self.one_of(&["", "", "-", "e"]), self.random(below));
        (start..start + len).map(|n| format!("{prefix}{}", 1 + n % below).into_bytes()).collect()
    }

    pub(super) fn pairs(&mut self) -> Words {
        let fields = self.elements(&[400, 511, 512, 513, 600]);
        fields.into_iter().flat_map(|field| [field, self.field_value()]).collect()
    }

    fn field_value(&mut self) -> Vec<u8> {
        match self.random(20) {
            0 => self.value(),
            1 => self.float(),
            2 => vec![b'x'; self.one_of(&[SHORT_MAX, SHORT_MAX, SHORT_MAX + 1])],
            3..=9 => self.number(),
            _ => self.random(100_000).to_string().into_bytes(),
        }
    }

    /// Returns a count of random elements. Avoids large negative numbers, for which Redis would reply endlessly.
    pub(super) fn count(&mut self) -> Vec<u8> {
        match self.random(12) {
            0 => self.one_of(&["x", "", "1.5", "-9223372036854775808", "9223372036854775808"]).into(),
            1 => self.one_of(&["9223372036854775807", "4611686018427387904", "100000"]).into(),
            2 | 3 => format!("-{}", self.random(300)).into_bytes(),
            4 => self.random(700).to_string().into_bytes(),
            _ => self.random(12).to_string().into_bytes(),
        }
    }

    pub(super) fn element_scan_options(&mut self, words: &mut Words) {
        let count = if self.random(20) == 0 { self.number() } else { SCAN_COUNT.into() };
        words.extend([self.cased("COUNT"), count]);
        if self.random(3) == 0 {
            let pattern = self.one_of(&["*", "e*", "*1*", "?", "[0-9]*", "nosuch"]);
            words.extend([self.cased("MATCH"), pattern.into()]);
        }
        if self.random(30) == 0 {
            words.extend([self.cased("TYPE"), b"hash".to_vec()]);
        }
        self.spoil(words);
    }

    /// Returns the next hash or set command, surrounded by the commands that make its reply comparable.
    pub(super) fn collection_step(&mut self) -> Vec<Words> {
        if self.random(3) == 0 {
            return between_questions(self.sorted_set_command());
        }
        let name = self.one_of(&[
            "HSET",
            "HSET",
            "HSET",
            "HSET",
            "HSETNX",
            "HMSET",
            "HGET",
            "HMGET",
            "HGETALL",
            "HKEYS",
            "HVALS",
            "HLEN",
            "HSTRLEN",
            "HEXISTS",
            "HDEL",
            "HDEL",
            "HINCRBY",
            "HINCRBYFLOAT",
            "HRANDFIELD",
            "HSCAN",
            "SADD",
            "SADD",
            "SADD",
            "SADD",
            "SADD",
            "SREM",
            "SREM",
            "SCARD",
            "SISMEMBER",
            "SMISMEMBER",
            "SMEMBERS",
            "SPOP",
            "SRANDMEMBER",
            "SMOVE",
            "SMOVE",
            "SINTER",
            "SUNION",
            "SDIFF",
            "SINTERSTORE",
            "SUNIONSTORE",
            "SDIFFSTORE",
            "SINTERCARD",
            "SSCAN",
            "OBJECT",
            "TYPE",
            "MEMORY",
            "EXPIRE",
            "TTL",
            "DEL",
            "COPY",
            "RENAME",
        ]);
        let kind = match name.as_bytes()[0] {
            b'H' => "hash",
            b'S' => "set",
            _ => self.one_of(&["hash", "set"]),
        };
        let key = self.collection(kind);
        let mut words = vec![self.cased(name)];
        match name {
            "HSET" | "HMSET" => {
                words.push(key);
                words.extend(self.pairs());
            }
            "HSETNX" => words.extend([key, self.element(FEW), self.field_value()]),
            "HGET" | "HSTRLEN" | "HEXISTS" | "SISMEMBER" => words.extend([key, self.element(FEW)]),
            "HMGET" | "HDEL" | "SADD" | "SREM" | "SMISMEMBER" => {
                words.push(key);
                words.extend(self.elements(&[127, 128, 129, 500, 511, 512, 513, 600]));
            }
            "HINCRBY" => words.extend([key, self.element(FEW), self.number()]),
            "HINCRBYFLOAT" => words.extend([key, self.element(FEW), self.float()]),
            "HRANDFIELD" | "SRANDMEMBER" | "SPOP" => {
                words.push(key);
                if self.random(3) != 0 {
                    words.push(self.count());
                    if name == "HRANDFIELD" && self.random(2) == 0 {
                        words.push(self.cased("WITHVALUES"));
                    }
                }
                self.spoil(&mut words);
            }
            "HSCAN" | "SSCAN" => {
                let cursor = if self.random(10) == 0 { self.number() } else { b"0".to_vec() };
                words.extend([key, cursor]);
                self.element_scan_options(&mut words);
            }
            "SMOVE" => words.extend([key, self.collection("set"), self.element(FEW)]),
            "SINTER" | "SUNION" | "SDIFF" | "SINTERSTORE" | "SUNIONSTORE" | "SDIFFSTORE" => {
                let others = self.random(4);
                words.push(key);
                words.extend((0..others).map(|_| self.collection("set")));
            }
            "SINTERCARD" => {
                let others = self.random(3);
                let announced =
                    if self.random(10) == 0 { self.number() } else { (1 + others).to_string().into() };
                words.extend([announced, key]);
                words.extend((0..others).map(|_| self.collection("set")));
                if self.random(3) == 0 {
                    let limit =
                        if self.random(5) == 0 { self.number() } else { self.random(20).to_string().into() };
                    words.extend([self.cased("LIMIT"), limit]);
                }
                self.spoil(&mut words);
            }
            _ => self.common_arguments(name, kind, key, &mut words),
        }
        // An extra argument would become the count, and could ask for more elements than there is time for.
        if words.len() != 2 || !matches!(name, "HRANDFIELD" | "SRANDMEMBER") {
            self.miscount(&mut words);
        }
        between_questions(words)
    }

    /// Appends the arguments of a command that accepts keys of any type.
    pub(super) fn common_arguments(&mut self, name: &str, kind: &str, key: Vec<u8>, words: &mut Words) {
        match name {
            "OBJECT" => words.extend([self.cased("ENCODING"), key]),
            "MEMORY" => words.extend([self.cased("USAGE"), key]),
            "EXPIRE" => {
                words.extend([key, self.relative(1)]);
                self.expire_options(words);
            }
            "COPY" => {
                words.extend([key, self.collection(kind)]);
                self.copy_options(words);
            }
            "RENAME" => words.extend([key, self.collection(kind)]),
            _ => words.push(key),
        }
    }
}

/// Surrounds a command with the queries whose replies [`Comparison`](super::Comparison) needs.
pub(super) fn between_questions(words: Words) -> Vec<Words> {
    let ask = |question: &str, key: &[u8]| {
        let at_end = if question.contains("KEY") { None } else { Some("KEY") };
        let word = |word: &str| if word == "KEY" { key.to_vec() } else { word.as_bytes().to_vec() };
        question.split(' ').chain(at_end).map(word).collect::<Words>()
    };
    let name = words[0].to_ascii_lowercase();
    let before: &[&str] = match name.as_slice() {
        b"object" => &["TYPE"],
        b"hgetall" | b"hkeys" | b"hvals" | b"smembers" | b"hscan" | b"sscan" | b"zscan" => {
            &["TYPE", "OBJECT ENCODING"]
        }
        b"hrandfield" => &["TYPE", "OBJECT ENCODING", "HGETALL"],
        b"zrandmember" => &["TYPE", "OBJECT ENCODING", "ZRANGE KEY 0 -1 WITHSCORES"],
        b"srandmember" | b"spop" => &["TYPE", "OBJECT ENCODING", "SMEMBERS"],
        _ => &[],
    };
    // After SPOP both sides have the same size but different members, so compare the size and delete the key.
    let behind: &[&str] = if name == b"spop" { &["SCARD", "DEL"] } else { &[] };
    let key = if name == b"object" { words.get(2) } else { words.get(1) };
    let Some(key) = key.cloned() else { return vec![words] };
    // Redis's encoding of a difference also depends on the removed members. A union with itself rebuilds the set.
    let anew = [b"SUNIONSTORE".to_vec(), key.clone(), key.clone()].to_vec();
    let behind =
        behind.iter().map(|question| ask(question, &key)).chain((name == b"sdiffstore").then_some(anew));
    before.iter().map(|question| ask(question, &key)).chain([words]).chain(behind).collect()
}
