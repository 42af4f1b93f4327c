//! Generates random commands on hash fields that expire.
//!
//! Redis 7.0 lacks these commands, and Redis 8 answers some others differently. They therefore have a separate run:
//! `ONLY=fields`, with the `redis-server` of Redis 8.8 in the path.

use std::sync::LazyLock;

use super::{Generator, VERSION, Words, collections::between_questions};

const NAMES: [&str; 12] = [
    "hexpire",
    "hpexpire",
    "hexpireat",
    "hpexpireat",
    "httl",
    "hpttl",
    "hexpiretime",
    "hpexpiretime",
    "hpersist",
    "hgetex",
    "hsetex",
    "hgetdel",
];

/// Other commands that are mixed in with the field expiry commands.
const OTHERS: [&str; 16] = [
    "hset",
    "hset",
    "hset",
    "hsetnx",
    "hincrby",
    "hdel",
    "hget",
    "hlen",
    "hgetall",
    "hrandfield",
    "hscan",
    "dump",
    "copy",
    "rename",
    "del",
    "setnx",
];

/// Whether this is the `ONLY=fields` run.
pub static IS_FIELDS_RUN: LazyLock<bool> =
    LazyLock::new(|| std::env::var("ONLY").is_ok_and(|only| only == "fields"));

/// Whether a command belongs to this run.
pub fn is_of_this_run(name: &str) -> bool {
    NAMES.contains(&name) == *IS_FIELDS_RUN
        // No Redis has the commands on locks.
        && !name.starts_with("lock.")
        && !super::is_of_a_module(name)
        && (*VERSION >= (8, 4) || !matches!(name, "delex" | "digest" | "msetex"))
        && (*VERSION >= (8, 8) || !matches!(name, "increx" | "xackdel" | "xdelex" | "xnack"))
}

impl Generator {
    pub(super) fn field_step(&mut self) -> Vec<Words> {
        let name = if self.random(3) == 0 { self.one_of(&OTHERS) } else { self.one_of(&NAMES) };
        let mut words = vec![self.cased(name), self.collection("hash")];
        match name {
            "hset" => words.extend(self.pairs()),
            "hsetnx" | "hincrby" => words.extend([self.element(30), self.number()]),
            "hdel" | "hget" => words.push(self.element(30)),
            "hrandfield" => words.push(self.one_of(&["1", "-5", "50"]).into()),
            "hscan" => words.extend(["0", "COUNT", "100000"].map(Vec::from)),
            "copy" | "rename" => words.push(self.collection("hash")),
            "setnx" => words.insert(1, self.key()),
            "hlen" | "hgetall" | "dump" | "del" => {}
            _ => self.field_arguments(name, &mut words),
        }
        between_questions(words)
    }

    fn field_arguments(&mut self, name: &str, words: &mut Words) {
        words.extend(self.field_time(name));
        let options: &[&str] = match name {
            "hgetex" => &["EX", "PX", "EXAT", "PXAT", "PERSIST", "PERSIST", "FNX"],
            "hsetex" => &["EX", "PX", "EXAT", "PXAT", "KEEPTTL", "FNX", "FXX", "PERSIST"],
            _ if words.len() == 3 => &["NX", "XX", "GT", "LT"],
            _ => &[],
        };
        let (fields, width) =
            if name == "hsetex" { (self.pairs(), 2) } else { (self.elements(&[200, 600]), 1) };
        let len =
            if self.random(40) == 0 { self.number() } else { (fields.len() / width).to_string().into() };
        let mut parts = vec![[vec![self.cased("FIELDS"), len], fields].concat()];
        for _ in 0..self.one_of(&[0, 0, 1, 1, 1, 2]).min(options.len()) {
            let option = self.one_of(options);
            let at = if self.random(10) == 0 { parts.len() } else { 0 };
            parts.insert(at, [self.cased(option)].into_iter().chain(self.field_time(option)).collect());
        }
        words.extend(parts.concat());
        self.spoil(words);
        if self.random(40) == 0 {
            words.truncate(2 + self.random(6) as usize);
        }
    }

    /// Returns a time argument for the command or option `word`, or `None` if it takes none.
    fn field_time(&mut self, word: &str) -> Option<Vec<u8>> {
        match word {
            "hexpire" | "EX" => Some(self.relative(1)),
            "hpexpire" | "PX" => Some(self.relative(1000)),
            "hexpireat" | "EXAT" => Some(self.absolute(1)),
            "hpexpireat" | "PXAT" => Some(self.absolute(1000)),
            _ => None,
        }
    }
}
