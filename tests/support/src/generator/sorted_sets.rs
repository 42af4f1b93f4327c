//! Generates random sorted set commands.
//!
//! Lexicographic ranges get their own keys, in which all scores are equal. For other sets Redis leaves the result
//! unspecified.

use super::{Generator, Words, collections::COLLECTIONS_LEN};

/// Number of distinct members that most commands use.
const FEW: u64 = 30;

impl Generator {
    /// Returns the key of a sorted set or, occasionally, of another type.
    fn sorted_set(&mut self, kind: &str) -> Vec<u8> {
        let kind = match self.random(60) {
            0 if kind == "zset" => self.one_of(&["hash", "set", "set"]),
            _ => kind,
        };
        let n = self.random(COLLECTIONS_LEN);
        format!("{}{kind}-key:{n}", self.tags[self.tag]).into_bytes()
    }

    /// Returns a score, usually one with few digits.
    fn score(&mut self) -> Vec<u8> {
        let eighths = self.random(160) as f64 / 8.0 - 10.0;
        match self.random(30) {
            0 => self.float(),
            1 => self.number(),
            2 => self.one_of(&["inf", "-inf", "-0", "1e20", "0.1", "1e-7", "9007199254740993"]).into(),
            3..=15 => self.random(20).to_string().into_bytes(),
            _ => eighths.to_string().into_bytes(),
        }
    }

    fn score_bound(&mut self) -> Vec<u8> {
        let prefix = self.one_of(&["", "", "", "("]);
        let score = match self.random(6) {
            0 => self.one_of(&["-inf", "+inf", "inf", "", " 1", "1e999"]).into(),
            _ => self.score(),
        };
        [prefix.as_bytes(), &score].concat()
    }

    fn member_bound(&mut self) -> Vec<u8> {
        match self.random(12) {
            0 | 1 => b"-".to_vec(),
            2 | 3 => b"+".to_vec(),
            4 => self.one_of(&["", "x", "[", "(", "-1", "+\0x", "\0"]).into(),
            _ => [self.one_of(&["[", "("]).as_bytes(), &self.element(FEW)].concat(),
        }
    }

    fn rank_bound(&mut self) -> Vec<u8> {
        match self.random(20) {
            0 => self.number(),
            _ => (self.random(30) as i64 - 15).to_string().into_bytes(),
        }
    }

    /// Returns `min max` of a range by score, member or rank. The range is usually not empty.
    fn range(&mut self, by: &str, is_reversed: bool) -> [Vec<u8>; 2] {
        let mut bounds = [0; 2].map(|_| match by {
            "BYSCORE" => self.score_bound(),
            "BYLEX" => self.member_bound(),
            _ => self.rank_bound(),
        });
        let whole = match by {
            "BYSCORE" => ["-inf", "+inf"],
            "BYLEX" => ["-", "+"],
            _ => ["0", "-1"],
        };
        if self.random(4) == 0 {
            bounds = whole.map(|bound| bound.as_bytes().to_vec());
            if is_reversed && !by.is_empty() {
                bounds.reverse();
            }
        }
        bounds
    }

    fn limit(&mut self, words: &mut Words) {
        if self.random(3) == 0 {
            words.extend([self.cased("LIMIT"), self.rank_bound(), self.rank_bound()]);
        }
    }

    fn with(&mut self, option: &str, words: &mut Words) {
        if self.random(2) == 0 {
            words.push(self.cased(option));
        }
    }

    /// Appends scores and members. Many members get no options, because Redis 7.0 and 7.2 would then choose different
    /// encodings.
    fn scored(&mut self, kind: &str, words: &mut Words) {
        let members = self.elements(&[127, 128, 129, 300]);
        if members.len() < 5 && kind == "zset" {
            for option in ["NX", "XX", "GT", "LT", "CH", "INCR"] {
                if self.random(9) == 0 {
                    words.push(self.cased(option));
                }
            }
        }
        for member in members {
            words.extend([if kind == "lex" { b"0".to_vec() } else { self.score() }, member]);
        }
    }

    /// Appends `numkeys key [key ...]`, naming sorted sets and sets.
    fn several(&mut self, words: &mut Words) -> usize {
        let len = 1 + self.random(3) as usize;
        let announced = if self.random(25) == 0 { self.number() } else { len.to_string().into() };
        words.push(announced);
        for _ in 0..len {
            let kind = if self.random(6) == 0 { "set" } else { "zset" };
            words.push(self.sorted_set(kind));
        }
        len
    }

    /// Returns the next sorted set command.
    pub(super) fn sorted_set_command(&mut self) -> Words {
        const BY_MEMBER: [&str; 4] = ["ZRANGEBYLEX", "ZREVRANGEBYLEX", "ZLEXCOUNT", "ZREMRANGEBYLEX"];
        let name = self.one_of(&[
            "ZADD",
            "ZADD",
            "ZADD",
            "ZADD",
            "ZADD",
            "ZADD",
            "ZADD",
            "ZINCRBY",
            "ZINCRBY",
            "ZREM",
            "ZREM",
            "ZCARD",
            "ZSCORE",
            "ZMSCORE",
            "ZRANK",
            "ZREVRANK",
            "ZRANGE",
            "ZRANGE",
            "ZRANGE",
            "ZRANGE",
            "ZRANGESTORE",
            "ZREVRANGE",
            "ZRANGEBYSCORE",
            "ZREVRANGEBYSCORE",
            "ZRANGEBYLEX",
            "ZREVRANGEBYLEX",
            "ZCOUNT",
            "ZLEXCOUNT",
            "ZREMRANGEBYRANK",
            "ZREMRANGEBYSCORE",
            "ZREMRANGEBYLEX",
            "ZPOPMIN",
            "ZPOPMAX",
            "ZMPOP",
            "ZUNION",
            "ZINTER",
            "ZDIFF",
            "ZUNIONSTORE",
            "ZINTERSTORE",
            "ZDIFFSTORE",
            "ZINTERCARD",
            "ZRANDMEMBER",
            "ZSCAN",
            "OBJECT",
            "TYPE",
            "DEL",
            "COPY",
            "RENAME",
        ]);
        let by = match name {
            "ZRANGE" | "ZRANGESTORE" => self.one_of(&["", "BYSCORE", "BYLEX"]),
            "ZRANGEBYSCORE" | "ZREVRANGEBYSCORE" | "ZCOUNT" | "ZREMRANGEBYSCORE" => "BYSCORE",
            name if BY_MEMBER.contains(&name) => "BYLEX",
            _ => "",
        };
        let kind = match name {
            _ if by == "BYLEX" => "lex",
            "ZADD" | "ZREM" | "DEL" | "COPY" | "RENAME" => self.one_of(&["zset", "zset", "lex"]),
            _ => "zset",
        };
        let key = self.sorted_set(kind);
        let mut words = vec![self.cased(name)];
        match name {
            "ZADD" => {
                words.push(key);
                self.scored(kind, &mut words);
            }
            "ZINCRBY" => words.extend([key, self.score(), self.element(FEW)]),
            "ZREM" | "ZMSCORE" => {
                words.push(key);
                words.extend(self.elements(&[100, 300]));
            }
            "ZSCORE" | "ZRANK" | "ZREVRANK" => words.extend([key, self.element(FEW)]),
            "ZRANGE" | "ZRANGESTORE" => {
                if name == "ZRANGESTORE" {
                    words.push(self.sorted_set("zset"));
                }
                words.push(key);
                let is_reversed = self.random(3) == 0;
                words.extend(self.range(by, is_reversed));
                if !by.is_empty() {
                    words.push(self.cased(by));
                }
                if is_reversed {
                    words.push(self.cased("REV"));
                }
                if !by.is_empty() || self.random(20) == 0 {
                    self.limit(&mut words);
                }
                if (name == "ZRANGE" && by != "BYLEX") || self.random(20) == 0 {
                    self.with("WITHSCORES", &mut words);
                }
                self.spoil(&mut words);
            }
            "ZREVRANGE" | "ZRANGEBYSCORE" | "ZREVRANGEBYSCORE" | "ZRANGEBYLEX" | "ZREVRANGEBYLEX" => {
                words.push(key);
                words.extend(self.range(by, name.starts_with("ZREV")));
                if !by.is_empty() {
                    self.limit(&mut words);
                }
                if by != "BYLEX" {
                    self.with("WITHSCORES", &mut words);
                }
                self.spoil(&mut words);
            }
            "ZCOUNT" | "ZLEXCOUNT" | "ZREMRANGEBYRANK" | "ZREMRANGEBYSCORE" | "ZREMRANGEBYLEX" => {
                words.push(key);
                words.extend(self.range(by, false));
            }
            "ZPOPMIN" | "ZPOPMAX" | "ZRANDMEMBER" => {
                words.push(key);
                if self.random(3) != 0 {
                    words.push(self.count());
                    if name == "ZRANDMEMBER" {
                        self.with("WITHSCORES", &mut words);
                    }
                }
                self.spoil(&mut words);
            }
            "ZMPOP" => {
                self.several(&mut words);
                let end = self.one_of(&["MIN", "MAX"]);
                words.push(self.cased(end));
                if self.random(2) == 0 {
                    words.extend([self.cased("COUNT"), self.count()]);
                }
                self.spoil(&mut words);
            }
            "ZUNION" | "ZINTER" | "ZDIFF" | "ZUNIONSTORE" | "ZINTERSTORE" | "ZDIFFSTORE" | "ZINTERCARD" => {
                if name.ends_with("STORE") {
                    words.push(key);
                }
                let len = self.several(&mut words);
                let has_weights = name.starts_with("ZUNION") || matches!(name, "ZINTER" | "ZINTERSTORE");
                if has_weights && self.random(3) == 0 {
                    words.push(self.cased("WEIGHTS"));
                    words.extend((0..len).map(|_| self.score()));
                }
                if has_weights && self.random(3) == 0 {
                    let newest = if *super::VERSION >= (8, 8) { "COUNT" } else { "MIN" };
                    let aggregate = self.one_of(&["SUM", "MIN", "MAX", newest, "MAX", "AVG"]);
                    words.extend([self.cased("AGGREGATE"), self.cased(aggregate)]);
                }
                if name == "ZINTERCARD" && self.random(3) == 0 {
                    words.extend([self.cased("LIMIT"), self.rank_bound()]);
                }
                if matches!(name, "ZUNION" | "ZINTER" | "ZDIFF") {
                    self.with("WITHSCORES", &mut words);
                }
                self.spoil(&mut words);
            }
            "ZSCAN" => {
                let cursor = if self.random(10) == 0 { self.number() } else { b"0".to_vec() };
                words.extend([key, cursor]);
                self.element_scan_options(&mut words);
            }
            "OBJECT" => words.extend([self.cased("ENCODING"), key]),
            "COPY" => {
                words.extend([key, self.sorted_set(kind)]);
                self.copy_options(&mut words);
            }
            "RENAME" => words.extend([key, self.sorted_set(kind)]),
            _ => words.push(key),
        }
        // An extra argument would become the count, and could ask for more members than there is time for.
        if words.len() != 2 || name != "ZRANDMEMBER" {
            self.miscount(&mut words);
        }
        words
    }
}
