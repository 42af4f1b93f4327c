//! Random commands of hashes and sets, with questions before them that make their replies comparable.

use super::{Generator, Words};

/// Hashes of each tag, and as many sets and lists.
pub(super) const COLLECTIONS_LEN: u64 = 6;
/// Fields and members that most commands name.
const FEW: u64 = 30;
/// All of them: more than any compact collection has.
const MANY: u64 = 700;
/// Longest text of a compact collection, bytes.
const SHORT_MAX: usize = 64;
/// More than any collection here has: everything comes with one call.
const SCAN_COUNT: &str = "100000";

impl Generator {
    /// The name of a hash, a set or a list, now and then of something else.
    pub(super) fn collection(&mut self, kind: &str) -> Vec<u8> {
        let kind = match self.random(60) {
            0 => return self.key(),
            1 => self.one_of(&["hash", "set", "list"]),
            _ => kind,
        };
        let n = self.random(COLLECTIONS_LEN);
        format!("{}{kind}-key:{n}", self.tags[self.tag]).into_bytes()
    }

    /// A field or a member: most of some that are met again and again, some at the edges of what is compact.
    pub(super) fn element(&mut self, below: u64) -> Vec<u8> {
        match self.random(60) {
            0 => self.number(),
            1 => self.value(),
            2 => vec![b'x'; self.one_of(&[SHORT_MAX, SHORT_MAX, SHORT_MAX + 1])],
            n if n % 2 == 0 => self.random(below).to_string().into_bytes(),
            _ => format!("e{}", self.random(below)).into_bytes(),
        }
    }

    /// Different elements of one kind, so that a set can become an `intset` of its greatest length; now and then just any.
    ///
    /// Redis 7.2 goes by the number of arguments when it chooses an encoding, 7.0 by that of the elements: so none is there
    /// twice where they are many.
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

    /// How many random elements are asked for. A large negative number would have Redis reply for ever.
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

    /// The next command of a hash or a set, between those that make its reply comparable.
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
        // A number that was meant as a value could ask for more random elements than there is time for.
        if words.len() != 2 || !matches!(name, "HRANDFIELD" | "SRANDMEMBER") {
            self.miscount(&mut words);
        }
        between_questions(words)
    }

    /// The arguments of a command that is for keys of any type.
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

/// A command, and around it the questions whose answers [`Comparison`](super::Comparison) needs.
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
    // Both have lost as many members, but not the same ones.
    let behind: &[&str] = if name == b"spop" { &["SCARD", "DEL"] } else { &[] };
    let key = if name == b"object" { words.get(2) } else { words.get(1) };
    let Some(key) = key.cloned() else { return vec![words] };
    // Redis chooses the encoding of a difference by what was taken away as well. A union is built anew.
    let anew = [b"SUNIONSTORE".to_vec(), key.clone(), key.clone()].to_vec();
    let behind =
        behind.iter().map(|question| ask(question, &key)).chain((name == b"sdiffstore").then_some(anew));
    before.iter().map(|question| ask(question, &key)).chain([words]).chain(behind).collect()
}
