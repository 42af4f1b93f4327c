//! Generates random list commands.

use super::{Generator, Words, collections::between_questions};

/// Number of distinct elements that most commands use. Small, so that elements recur.
const FEW: u64 = 12;
/// Element sizes, in bytes, at which the encoding changes here or in Redis.
const EDGES: [usize; 10] = [0, 63, 64, 125, 126, 239, 240, 255, 256, 4000];
/// The approximate size in bytes at which a list becomes a `quicklist`, and half of that.
const LISTPACK: [usize; 2] = [8192, 4096];

impl Generator {
    fn item(&mut self) -> Vec<u8> {
        match self.random(40) {
            0 => self.number(),
            1 => self.value(),
            2 => vec![b'x'; self.one_of(&EDGES)],
            n if n % 2 == 0 => (self.random(FEW) * 99).to_string().into_bytes(),
            _ => format!("e{}", self.random(FEW)).into_bytes(),
        }
    }

    /// Returns elements to push. Sometimes they make a list large, as one long element or as many short ones.
    fn items(&mut self) -> Words {
        match self.random(25) {
            0 => vec![vec![b'x'; self.one_of(&LISTPACK) - 20 + self.random(40) as usize]],
            1 => {
                let len = self.one_of(&[1, 2, 10, 60, 100]);
                let count = self.one_of(&LISTPACK) / (len + 2) + self.random(8) as usize;
                vec![vec![b'y'; len]; count]
            }
            2 => (0..self.random(900)).map(|_| self.item()).collect(),
            _ => (0..1 + self.random(4)).map(|_| self.item()).collect(),
        }
    }

    /// Returns a list index: from the head, from the tail, or far out of range.
    fn place(&mut self) -> Vec<u8> {
        match self.random(20) {
            0 => self.number(),
            1..=4 => (self.random(1400) as i64 - 700).to_string().into_bytes(),
            _ => (self.random(24) as i64 - 12).to_string().into_bytes(),
        }
    }

    /// Returns an index for LSET. Redis 8.8 cuts it to 32 bits, and so overwrites an element where 7.0 refuses.
    fn lset_index(&mut self) -> Vec<u8> {
        let index = self.place();
        match String::from_utf8_lossy(&index).parse::<i64>() {
            Ok(number) if *super::VERSION >= (8, 0) && i32::try_from(number).is_err() => {
                i32::MIN.to_string().into_bytes()
            }
            _ => index,
        }
    }

    /// Returns a number other than `i64::MIN`, for which Redis 7.0 lacks the check that 7.2 has.
    fn long(&mut self) -> Vec<u8> {
        loop {
            let number = if self.random(10) == 0 { self.number() } else { self.place() };
            if number != i64::MIN.to_string().as_bytes() {
                return number;
            }
        }
    }

    fn end(&mut self) -> Vec<u8> {
        let end = self.one_of(&["LEFT", "RIGHT", "LEFT", "RIGHT", "LEFT", "RIGHT", "LEFT", "RIGHT", "UP"]);
        self.cased(end)
    }

    /// Returns the next list command, preceded by any commands that make its reply comparable.
    pub(super) fn list_step(&mut self) -> Vec<Words> {
        let name = self.one_of(&[
            "LPUSH",
            "LPUSH",
            "LPUSH",
            "RPUSH",
            "RPUSH",
            "RPUSH",
            "LPUSHX",
            "RPUSHX",
            "LPOP",
            "LPOP",
            "RPOP",
            "RPOP",
            "LLEN",
            "LRANGE",
            "LRANGE",
            "LRANGE",
            "LINDEX",
            "LINDEX",
            "LSET",
            "LSET",
            "LINSERT",
            "LINSERT",
            "LREM",
            "LREM",
            "LTRIM",
            "LPOS",
            "LPOS",
            "LMOVE",
            "LMOVE",
            "RPOPLPUSH",
            "LMPOP",
            "LMPOP",
            "OBJECT",
            "TYPE",
            "MEMORY",
            "EXPIRE",
            "TTL",
            "DEL",
            "COPY",
            "RENAME",
        ]);
        let key = self.collection("list");
        let mut words = vec![self.cased(name)];
        match name {
            "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" => {
                words.push(key);
                words.extend(self.items());
            }
            "LPOP" | "RPOP" => {
                words.push(key);
                if self.random(2) == 0 {
                    words.push(self.place());
                }
            }
            "LRANGE" => words.extend([key, self.place(), self.place()]),
            // Mostly trim only a little, or lists would be empty most of the time.
            "LTRIM" if self.random(3) != 0 => {
                let stop = format!("-{}", 1 + self.random(5)).into_bytes();
                words.extend([key, self.random(5).to_string().into_bytes(), stop]);
            }
            "LTRIM" => words.extend([key, self.place(), self.place()]),
            "LINDEX" => words.extend([key, self.place()]),
            "LSET" => {
                let mut items = self.items();
                words.extend([key, self.lset_index()]);
                words.extend(items.pop());
            }
            "LINSERT" => {
                let side = self.one_of(&["BEFORE", "AFTER", "BEFORE", "AFTER", "BEFORE", "AFTER", "BESIDE"]);
                words.extend([key, self.cased(side), self.item()]);
                words.extend(self.items().pop());
            }
            "LREM" => words.extend([key, self.long(), self.item()]),
            "LPOS" => {
                words.extend([key, self.item()]);
                for _ in 0..self.random(4) {
                    let option = self.one_of(&["RANK", "COUNT", "MAXLEN"]);
                    words.extend([self.cased(option), self.long()]);
                }
                self.spoil(&mut words);
            }
            "LMOVE" => words.extend([key, self.collection("list"), self.end(), self.end()]),
            "RPOPLPUSH" => words.extend([key, self.collection("list")]),
            "LMPOP" => {
                let others = self.random(3);
                let announced =
                    if self.random(20) == 0 { self.number() } else { (1 + others).to_string().into() };
                words.extend([announced, key]);
                words.extend((0..others).map(|_| self.collection("list")));
                words.push(self.end());
                if self.random(2) == 0 {
                    words.extend([self.cased("COUNT"), self.place()]);
                }
                self.spoil(&mut words);
            }
            _ => self.common_arguments(name, "list", key, &mut words),
        }
        self.miscount(&mut words);
        between_questions(words)
    }
}
