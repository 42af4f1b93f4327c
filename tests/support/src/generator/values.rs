//! Generates random bitmap, HyperLogLog and geo commands, and blocking pops that never have to block.

use super::{Generator, Words};

/// The centres around which most points lie: ordinary locations, and some at the edges of the map.
const TOWNS: [(f64, f64); 6] =
    [(13.4, 52.5), (-58.4, -34.6), (0.0, 0.0), (179.99, 67.0), (-179.99, -81.0), (20.0, 84.9)];

fn words(line: &str) -> Words {
    line.split_whitespace().map(Vec::from).collect()
}

impl Generator {
    pub(super) fn value_step(&mut self) -> Vec<Words> {
        match self.random(8) {
            0 | 1 => self.bit_step(),
            2 => self.sketch_step(),
            3 | 4 => self.blocking_step(),
            _ => self.geo_step(),
        }
    }

    /// Returns a key that no other command family uses.
    fn own_key(&mut self, kind: &str) -> String {
        let n = self.random(3);
        format!("{}{kind}-key:{n}", self.tags[self.tag])
    }

    /// Returns `usual`, or one of `odd` once in 40 calls.
    fn or_odd(&mut self, usual: impl ToString, odd: &[&str]) -> String {
        if self.random(40) == 0 { self.one_of(odd).into() } else { usual.to_string() }
    }

    fn up_to(&mut self, most: u64, mut one: impl FnMut(&mut Self) -> String) -> String {
        (0..self.random(most + 1)).map(|_| one(self) + " ").collect()
    }

    fn bit_step(&mut self) -> Vec<Words> {
        let name = self.one_of(&[
            "SETBIT",
            "GETBIT",
            "BITCOUNT",
            "BITPOS",
            "BITOP",
            "BITFIELD",
            "BITFIELD",
            "BITFIELD_RO",
        ]);
        let (key, bit) = (self.key(), self.random(2));
        let (mut command, bit) = (vec![self.cased(name), key.clone()], self.or_odd(bit, &["2", "-1", "x"]));
        match name {
            "SETBIT" => command.extend([self.bit_offset().into(), bit.into()]),
            "GETBIT" => command.push(self.bit_offset().into()),
            "BITCOUNT" | "BITPOS" => {
                let unit = self.one_of(&["BIT", "bit", "BYTE", "WORD"]);
                let range = [self.index(), self.index(), unit.into()];
                command.extend((name == "BITPOS").then(|| bit.into()));
                command.extend(range.into_iter().take(self.random(5) as usize));
            }
            "BITOP" => {
                let names = ["AND", "or", "Xor", "NOT", "NOR", "DIFF", "diff1", "AndOr", "ONE"];
                command.insert(
                    1,
                    self.one_of(if *super::VERSION >= (8, 2) { &names[..] } else { &names[..5] }).into(),
                );
                command.extend((0..self.one_of(&[1, 1, 2, 3])).map(|_| self.key()));
            }
            _ => command.extend(words(&self.bit_fields(name == "BITFIELD"))),
        }
        self.miscount(&mut command);
        vec![command, vec![b"GET".into(), key.clone()], vec![b"TTL".into(), key]]
    }

    fn bit_offset(&mut self) -> String {
        let below = self.one_of(&[16, 16, 100, 100, 2000]);
        let offset = self.random(below);
        self.or_odd(offset, &["-1", "x", "#", "4294967296", "9000"])
    }

    fn bit_fields(&mut self, is_write: bool) -> String {
        let fields = self.up_to(4, |of| {
            let kind =
                format!("{}{}", of.one_of(&["i", "u"]), of.one_of(&[1, 2, 5, 8, 8, 13, 32, 62, 63, 64]));
            let offset = if of.random(3) == 0 { format!("#{}", of.random(4)) } else { of.bit_offset() };
            let field = format!("{} {offset}", of.or_odd(kind, &["i0", "i65", "U8", "u"]));
            let number = of.random(u64::MAX) as i64 >> of.one_of(&[0, 1, 31, 55, 60, 63]);
            let mode = of.one_of(&["", "OVERFLOW wrap", "OVERFLOW SAT", "overflow FAIL"]);
            let mode = of.or_odd(mode, &["OVERFLOW never", "PUT"]);
            match of.random(if is_write { 3 } else { 30 }) {
                // Below this bound Redis's own arithmetic overflows, and saturates at the wrong end.
                0 => format!("{mode} SET {field} {}", number.max(i64::MIN / 2)),
                1 => format!("{mode} INCRBY {field} {}", of.or_odd(number, &["x"])),
                _ => format!("GET {field}"),
            }
        });
        // If every write fails, Redis does not signal WATCH although the string grew. So add a write that succeeds.
        if fields.contains("FAIL") { format!("INCRBY u1 0 0 {fields}") } else { fields }
    }

    fn sketch_step(&mut self) -> Vec<Words> {
        let (key, other) = (self.own_key("sketch"), self.own_key("sketch"));
        let copy = format!("{}counted", self.tags[self.tag]);
        let lines = match self.random(12) {
            0 => format!(
                "{} {key} HYLL; PFADD {key} a; PFCOUNT {key}; PFMERGE {other} {key}; DEL {key}",
                self.one_of(&["SET", "SADD"])
            ),
            1 => format!("DEL {key}; PFADD {key}; EXPIRE {key} {}", self.left_s()),
            2 | 3 => format!("PFMERGE {key} {}", self.up_to(3, |of| of.own_key("sketch"))),
            4 => format!("PFCOUNT {key} {other}"),
            // PFCOUNT of a single key makes Redis cache the count in the value, so count a copy.
            5 | 6 => format!("COPY {key} {copy}; PFCOUNT {copy}; DEL {copy}"),
            _ => {
                let (most, below) =
                    (self.one_of(&[3, 3, 3, 100, 300, 2500]), self.one_of(&[9, 99_999, u64::MAX]));
                format!("PFADD {key} {}", self.up_to(most, |of| of.random(below).to_string()))
            }
        };
        let lines = if lines.starts_with("SADD") { format!("DEL {key}; {lines}") } else { lines };
        format!("{lines}; GET {key}; TTL {key}").split(';').map(words).collect()
    }

    /// Returns a blocking pop whose last key was just filled or has another type, so that it never blocks.
    fn blocking_step(&mut self) -> Vec<Words> {
        let name = self.one_of(&[
            "BLPOP",
            "BRPOP",
            "BLMOVE",
            "BRPOPLPUSH",
            "BLMPOP",
            "BZPOPMIN",
            "BZPOPMAX",
            "BZMPOP",
        ]);
        let (kind, fill, ends) = if name.starts_with("BZ") {
            ("zset", "ZADD", ["MIN", "max"])
        } else {
            ("list", "RPUSH", ["LEFT", "right"])
        };
        let [other, key] = [(); 2].map(|()| self.collection(kind).escape_ascii().to_string());
        let [from, to] = [self.one_of(&ends), self.one_of(&ends)].map(|end| self.or_odd(end, &["UP"]));
        let timeout = self.one_of(&["5", "5", "5", "4.5", "0x5", "50e-1", "-1", "nan"]);
        let args = match name {
            "BLMOVE" => format!("{key} {other} {from} {to} {timeout}"),
            "BRPOPLPUSH" => format!("{key} {other} {timeout}"),
            "BLMPOP" | "BZMPOP" => {
                format!("{timeout} 2 {other} {key} {from} {}", self.one_of(&["", "", "COUNT 3", "COUNT 0"]))
            }
            _ => format!("{other} {key} {timeout}"),
        };
        vec![words(&format!("{fill} {key} 1 e{}", self.random(9))), words(&format!("{name} {args}"))]
    }

    fn geo_step(&mut self) -> Vec<Words> {
        let key = self.own_key("geo");
        let line = match self.random(16) {
            0..4 => {
                let flags = self.one_of(&["", "", "", "", "NX", "xx CH", "CH", "NX XX"]);
                let (first, len) = (self.random(9), self.one_of(&[1, 3, 9, 30, 200]));
                let places: String =
                    (first..first + len).map(|n| format!("{} p{n} ", self.geo_point())).collect();
                format!(
                    "GEOADD {key} {flags} {places} {}",
                    self.or_odd("", &["180 10 east", "5 85.05112878 north", "181 0 x", "0 x x"])
                )
            }
            4 => format!("GEOPOS {key} {}", self.up_to(3, Self::town)),
            5 => format!("GEOHASH {key} {}", self.up_to(3, Self::town)),
            6 => format!("GEODIST {key} {} {} {}", self.town(), self.town(), self.up_to(1, Self::geo_unit)),
            _ => return self.geo_search(&key),
        };
        let mut command = words(&line);
        self.miscount(&mut command);
        vec![command]
    }

    fn geo_search(&mut self, key: &str) -> Vec<Words> {
        let target = self.own_key("found");
        let key = self.or_odd(key, &[&target]);
        let (point, member) = (self.geo_point(), self.town());
        let point = self.or_odd(point, &["180 0", "-180 -85.05112878", "0 86", "x 0"]);
        let circle = format!("{} {}", self.geo_length(), self.geo_unit());
        let centre =
            if self.random(2) == 0 { format!("FROMLONLAT {point}") } else { format!("frommember {member}") };
        let shape = if self.random(2) == 0 {
            format!("BYRADIUS {circle}")
        } else {
            format!("bybox {} {circle}", self.geo_length())
        };
        let area = format!("{} {}", self.or_odd(centre, &["ASC ASC"]), self.or_odd(shape, &["ASC ASC ASC"]));
        let store = self.up_to(2, |of| format!("{} {target}", of.one_of(&["STORE", "STOREDIST"])));
        let head = match self.random(7) {
            0 => format!("GEORADIUS {key} {point} {circle} {store}"),
            1 => format!("GEORADIUS_RO {key} {point} {circle}"),
            2 => format!("GEORADIUSBYMEMBER {key} {member} {circle} {store}"),
            3 => format!("GEORADIUSBYMEMBER_RO {key} {member} {circle}"),
            4 => format!("GEOSEARCHSTORE {target} {key} {area} {}", self.one_of(&["", "STOREDIST"])),
            _ => format!("GEOSEARCH {key} {area}"),
        };
        let options = self.up_to(if head.contains("STORE") { 1 } else { 4 }, |of| {
            let option =
                of.one_of(&["ASC", "desc", "COUNT 3", "COUNT 5 ANY", "WITHDIST", "WITHHASH", "withcoord"]);
            of.or_odd(option, &["ANY", "COUNT 0", "COUNT", "BYRADIUS 1 km", "FROMLONLAT 1 1"])
        });
        if !head.contains(&target) {
            return vec![words(&format!("{head} {options}"))];
        }
        // The last digits of a stored distance depend on the server's maths library.
        let scores = if head.contains("STOREDIST") { "" } else { "WITHSCORES" };
        let seconds = self.left_s();
        let lines = format!(
            "SETEX {target} {seconds} v; {head} {options}; ZRANGE {target} 0 -1 {scores}; TTL {target}"
        );
        lines.split(';').map(words).collect()
    }

    /// Returns a point. No two are equal, because Redis defines no order for equal distances.
    fn geo_point(&mut self) -> String {
        let ((longitude, latitude), spread) = (self.one_of(&TOWNS), self.one_of(&[0.1, 3.0, 90.0]));
        let mut near = |degrees: f64, end: f64| {
            (degrees + spread * (self.random(1 << 30) as f64 / f64::from(1 << 29) - 1.0) + end)
                .rem_euclid(2.0 * end)
                - end
        };
        format!("{:.7} {:.7}", near(longitude, 180.0), near(latitude, 85.05))
    }

    fn town(&mut self) -> String {
        let member = format!("p{}", self.random(12));
        self.or_odd(member, &["east", "north"])
    }

    fn geo_length(&mut self) -> String {
        let below = self.one_of(&[20, 500, 5000, 40_000]);
        let length = self.random(below);
        self.or_odd(length, &["-1", "x", "0.5", "inf"])
    }

    fn geo_unit(&mut self) -> String {
        let unit = self.one_of(&["km", "KM", "km", "mi", "m", "ft"]);
        self.or_odd(unit, &["yd"])
    }
}
