//! Generates random SORT, DUMP and RESTORE commands, which accept values of several types.

use ringfort_rdb::{Dialect, Value, dump};

use super::{Generator, VERSION, Words};

impl Generator {
    /// Returns a SORT, preceded by the commands that fill its key. No other command uses that key, because Redis
    /// changes the encoding of a sorted set that it sorts.
    pub(super) fn sort_step(&mut self) -> Vec<Words> {
        self.sort_commands(self.is_alone)
    }

    /// Like `sort_step`. The SORT has patterns and compares numbers only if no other client is active.
    pub fn sort_commands(&mut self, is_alone: bool) -> Vec<Words> {
        let key = format!("{}sorted-key:0", self.tags[self.tag]);
        let line = |line: String| line.split(' ').map(Vec::from).collect::<Words>();
        let add = self.one_of(&["RPUSH", "RPUSH", "SADD", "ZADD", "SET"]);
        let mut fill = line(format!("{add} {key}"));
        let most = self.one_of(&[2, 12, 12, 700]);
        for _ in 0..self.random(most) {
            if add == "ZADD" {
                fill.push(self.random(5).to_string().into());
            }
            fill.push(self.weight(most));
        }
        let mut commands = vec![line(format!("DEL {key}")), fill];
        let (name, target) = (self.one_of(&["SORT", "SORT", "SORT_RO"]), self.collection("list"));
        let mut words = vec![self.cased(name), key.clone().into()];
        // Only a proxy can follow patterns into other slots, and a generator that is alone may be talking to a single store.
        let is_plain = self.is_unsharded || key.contains('{') || !self.is_alone && self.random(4) != 0;
        let prefix = if is_plain { key.clone() } else { format!("{{{key}}}") };
        let pattern =
            |of: &mut Self| format!("{prefix}{}", of.one_of(&["s*", "s*", "h*->f", "h*->", "h*", "s*->f"]));
        // Redis 7.0 refuses to sort numbers while `errno` still holds a range error from an earlier number, on any
        // connection.
        let is_alpha = !is_alone || self.random(3) == 0;
        for _ in 0..self.random(4) {
            words.extend(match self.random(8) {
                0 => vec![self.cased("DESC")],
                1 => vec![self.cased("ASC")],
                2 => line(format!("LIMIT {} {}", self.random(9) as i64 - 2, self.random(9) as i64 - 2)),
                3 => vec![self.cased("STORE"), target.clone()],
                4 if add != "SADD" => line("BY nosort".into()),
                // A Redis 7.0 cluster accepts no patterns. Elements with equal sort strings have no defined order.
                5 if is_alone && !is_alpha => line(format!("BY {}", pattern(self))),
                6 if is_alone => line(format!("GET {}", pattern(self))),
                7 if is_alone => line(format!("GET {}", self.one_of(&["#", "constant"]))),
                _ => Vec::new(),
            });
        }
        words.extend(is_alpha.then(|| self.cased("ALPHA")));
        self.spoil(&mut words);
        if is_alone {
            let n = self.random(12);
            for set in [format!("SET {prefix}s{n}"), format!("HSET {prefix}h{n} f")] {
                commands.push([line(set), vec![self.weight(12)]].concat());
            }
            // Parsing a valid score clears Redis's `errno`.
            commands.push(line("ZADD none XX 1.5 member".into()));
        }
        let stored = vec![b"LRANGE".into(), target, b"0".into(), b"-1".into()];
        commands.extend([words, stored, line(format!("DEL {key}"))]);
        commands
    }

    /// Returns a RESTORE of a list, and a DUMP of any key.
    pub(super) fn dump_step(&mut self) -> Vec<Words> {
        let list = Value::List((0..self.random(9)).map(|_| self.element(9)).collect());
        let mut restore =
            vec![self.cased("RESTORE"), self.collection("list"), b"0".into(), dump(&list, Dialect::Redis)];
        restore.extend((self.random(2) == 0).then(|| self.cased("REPLACE")));
        let kind = self.one_of(&["hash", "set", "list", "zset"]);
        vec![restore, vec![self.cased("DUMP"), self.collection(kind)]]
    }

    /// Returns a sort key: usually an integer in `0..below`, sometimes a fraction or an edge case.
    fn weight(&mut self, below: u64) -> Vec<u8> {
        match self.random(2 * below) {
            0 => {
                let odd = ["", " 1", "1e-320", "1 ", "1.0", "-0", "inf", "nan", "1e400", "0x10", "x"];
                // Redis 8 refuses the first two as numbers and accepts the third, and 7.4 does the opposite.
                self.one_of(&odd[if *VERSION < (8, 0) { 0 } else { 3 }..]).into()
            }
            1..4 => format!("-{}.5", self.random(below)).into(),
            _ => self.random(below).to_string().into(),
        }
    }
}
